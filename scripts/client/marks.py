"""Sends the requests to `/v1/marks` with which `Client` marks a kind of error as ignored or resolved."""

import json
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any

from .alerts import Duration
from .connection import Connection

_JSON = {"Content-Type": "application/json"}


class MadeMarks(list[dict[str, Any]]):
    """The marks that a request has stored, as `GET /v1/marks` lists them.

    Attributes:
        outside_query: with `query`, the number of lines that the marks cover although that query excludes them.
        note: a warning for people, such as one about these lines; or "".
        undo: the changes that `Client.undo_marks` takes.
    """

    outside_query = 0
    note = ""
    undo: Sequence[str] = ()


def post(
    connection: Connection,
    path: str,
    kind: str,
    service: str | None,
    state: str,
    *,
    duration: Duration | None = None,
    limits: Mapping[str, object] | None = None,
) -> MadeMarks:
    """Mark a kind of error as "ignored" or "resolved" (`state`), optionally for a `duration`. Return the new marks.

    `kind` identifies a group of similar errors, as in the list of errors. `limits` has the optional properties that
    narrow the mark. Those that are None, false or empty are not sent.
    """
    seconds_or_text = duration.total_seconds() if isinstance(duration, timedelta) else duration
    body: dict[str, object] = {"kind": kind, "service": service, "state": state, "for": seconds_or_text}
    body |= {name: value for name, value in (limits or {}).items() if value not in (None, False, ())}
    answer, _headers = connection.answer("POST", path, json.dumps(body).encode(), _JSON)
    made = MadeMarks(answer["marks"])
    made.outside_query = answer.get("outside_query", 0)
    made.note = answer.get("note", "")
    made.undo = answer.get("undo", ())
    return made


def post_each(connection: Connection, path: str, name: str, items: Sequence[object]) -> dict[str, Any]:
    """Post a list as the member `name`, to a route at which each item succeeds or fails by itself."""
    return connection.answer("POST", path, json.dumps({name: list(items)}).encode(), _JSON)[0]


def kinds_of(excepted: Sequence[str]) -> tuple[str, ...]:
    """Return the kinds of errors as a tuple. A single string is one kind, and not a sequence of letters."""
    return (excepted,) if isinstance(excepted, str) else tuple(excepted)
