"""Sends the requests to `/v1/alerts` with which `Client` manages alert rules."""

import json
import re
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from .connection import Connection
from .search import path_of

SLOW_S = 90.0  # timeout of a test, which waits for the destinations, and of a preview

Duration = str | float | timedelta


def request(
    connection: Connection,
    method: str,
    name: str,
    parameters: Mapping[str, str],
    body: Mapping[str, object] | None = None,
    *,
    action: str = "",
) -> dict[str, Any]:
    """Send a request about the rule `name`, and return the JSON response.

    `action` is an optional last segment of the path, such as "mute". A test is never retried once it may have arrived,
    because it sends notifications. Raises ValueError for an invalid name, which could change the path.
    """
    if not re.fullmatch("[A-Za-z0-9][A-Za-z0-9._-]{0,63}", name):
        raise ValueError(
            "the name of a rule has 1 to 64 letters, digits, `.`, `-` and `_`, and begins with a letter or a digit, "
            f"such as many-5xx, not {name[:80]!r}"
        )
    path = path_of(f"alerts/{name}/{action}".removesuffix("/"), parameters)
    data = None if body is None else _encoded(body)
    headers = {"Content-Type": "application/json"}

    # A preview reads stored messages, and a test waits for the destinations, so both get a longer timeout.
    if action in ("test", "preview"):
        answer, _ = connection.answer(method, path, data, headers, may_repeat=action != "test", timeout_s=SLOW_S)
    else:
        answer, _ = connection.answer(method, path, data, headers)
    return answer


def _encoded(body: Mapping[str, object]) -> bytes:
    """Encode a request's body as JSON, without the members that are None."""
    return json.dumps({name: value for name, value in body.items() if value is not None}, default=_plain).encode()


def _plain(value: object) -> float | str:
    return value.total_seconds() if isinstance(value, timedelta) else str(value)
