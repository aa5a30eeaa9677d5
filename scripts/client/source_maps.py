"""Sends the requests to `/v1/source-maps` with which `Client` lists and deletes source maps."""

from typing import Any
from urllib.parse import quote

from .connection import Connection
from .search import path_of


def list_all(connection: Connection, service: str) -> dict[str, Any]:
    return connection.answer("GET", _path("source-maps", service))[0]


def delete(connection: Connection, debug_id: str, service: str) -> dict[str, Any]:
    return connection.answer("DELETE", _path(f"source-maps/{quote(debug_id, safe='')}", service))[0]


def _path(resource: str, service: str) -> str:
    return path_of(resource, {"service": service} if service else {})
