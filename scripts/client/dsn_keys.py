"""Sends the requests to `/v1/dsn-keys` with which `Client` manages the keys of Sentry's SDKs."""

import hashlib
import json
import re
import secrets
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, urlsplit

from .connection import Connection, checked_url, split_credentials
from .search import path_of

KEY_BYTES = 16  # Sentry's own keys have 32 hexadecimal digits, so every SDK parses that form.
MAX_NAME_CHARACTERS = 64


def add(connection: Connection, name: str, settings: Mapping[str, Any], public_url: str) -> dict[str, Any]:
    """Create a random DSN key, and register its hash and `settings` at the server under `name`.

    Returns the server's response, with the whole DSN added as `dsn`. The DSN names `public_url`, or else the server
    that has answered. Raises ValueError for an invalid URL.
    """
    if public_url:  # Validate it first, because a key whose DSN cannot be built would be lost.
        public_url, _ = split_credentials(checked_url(public_url), "Authorization")
    key = secrets.token_hex(KEY_BYTES)
    body = json.dumps({**settings, "sha256": hashlib.sha256(key.encode()).hexdigest()}).encode()
    response = connection.answer("PUT", _path(name), body, {"Content-Type": "application/json"})[0]

    server = urlsplit(public_url or connection.url)
    project = response["keys"][0]["project"]
    return {**response, "dsn": f"{server.scheme}://{key}@{server.netloc}{server.path}/{project}"}


def revoke(connection: Connection, name: str) -> dict[str, Any]:
    return connection.answer("DELETE", _path(name))[0]


def list_all(connection: Connection) -> dict[str, Any]:
    return connection.answer("GET", path_of("dsn-keys", {}))[0]


def default_name(service: str) -> str:
    """Derive a key's name from its service, with a hyphen for each character that a name may not have."""
    return re.sub(r"[^A-Za-z0-9._-]", "-", service)[:MAX_NAME_CHARACTERS]


def _path(name: str) -> str:
    return path_of(f"dsn-keys/{quote(name, safe='')}", {})
