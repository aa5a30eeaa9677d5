"""Sends the requests to `/v1/dsn-keys` with which `Client` manages the keys of Sentry's SDKs."""

import hashlib
import json
import re
import secrets
from collections.abc import Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, urlsplit

from .connection import Connection, checked_url, split_credentials
from .search import path_of

KEY_BYTES = 16  # Sentry's own keys have 32 hexadecimal digits, so every SDK parses that form.
MAX_NAME_CHARACTERS = 64
_KEY = "[0-9a-f]{32}"
_DSN = re.compile(rf"(?P<scheme>https?://)(?P<key>{_KEY})@(?P<address>[^@\s]+)/(?P<project>[0-9]{{1,20}})/?")


class DsnParts(NamedTuple):
    """The parts of the DSN `https://KEY@HOST/PROJECT`. `url` and `project` are "" if only the key is known."""

    key: str
    url: str = ""
    project: str = ""


def add(
    connection: Connection, name: str, settings: Mapping[str, Any], public_url: str, existing: str | None
) -> dict[str, Any]:
    """Register the hash of a DSN key and its `settings` at the server under `name`.

    The key is random, unless `existing` has a key or a whole DSN. Returns the server's response, with the whole DSN
    added as `dsn`. The DSN names `public_url`, or else the address in `existing`, or else the server that has answered.
    Raises ValueError for an invalid URL or key.
    """
    if public_url:  # Validate it first, because a key whose DSN cannot be built would be lost.
        public_url, _ = split_credentials(checked_url(public_url), "Authorization")
    parts = DsnParts(secrets.token_hex(KEY_BYTES)) if existing is None else parse(existing)
    body = {**settings, "sha256": hashlib.sha256(parts.key.encode()).hexdigest()}
    if parts.project:
        body["project"] = parts.project
    response = connection.answer("PUT", _path(name), json.dumps(body).encode(), {"Content-Type": "application/json"})[0]

    server = urlsplit(public_url or parts.url or connection.url)
    project = response["keys"][0]["project"]
    return {**response, "dsn": f"{server.scheme}://{parts.key}@{server.netloc}{server.path}/{project}"}


def parse(key_or_dsn: str) -> DsnParts:
    """Read a key or a whole DSN. Raises ValueError if it is neither; the error does not repeat the key."""
    text = key_or_dsn.strip()
    if re.fullmatch(_KEY, text):
        return DsnParts(text)
    if dsn := _DSN.fullmatch(text):
        return DsnParts(dsn["key"], checked_url(dsn["scheme"] + dsn["address"]), dsn["project"])
    raise ValueError(
        "give a key of 32 characters 0-9 and a-f, or a whole DSN such as https://KEY@errors.example/123456"
    )


def revoke(connection: Connection, name: str) -> dict[str, Any]:
    return connection.answer("DELETE", _path(name))[0]


def list_all(connection: Connection) -> dict[str, Any]:
    return connection.answer("GET", path_of("dsn-keys", {}))[0]


def default_name(service: str) -> str:
    """Derive a key's name from its service, with a hyphen for each character that a name may not have."""
    return re.sub(r"[^A-Za-z0-9._-]", "-", service)[:MAX_NAME_CHARACTERS]


def _path(name: str) -> str:
    return path_of(f"dsn-keys/{quote(name, safe='')}", {})
