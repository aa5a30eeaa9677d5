"""Sends the requests to `/v1/erasures` with which `Client` erases messages permanently, by query or by id."""

import contextlib
import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from .connection import LINES, Connection
from .errors import BrokenStreamError, RefusedError
from .search import Time, path_of, time_parameters

PATH = "/v1/erasures"
COUNT_S = 600.0  # timeout for the first response, before which a server counts all matches
IDS_AT_ONCE = 1_000  # limit of the server on one request
MESSAGE_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_WHOLE_NUMBERS = "whole_numbers"
_QUOTED = re.compile(r'"(?:[^"\\]|\\.)*"', re.DOTALL)
_BARE_NUMBER = re.compile(r'(?<![^\s()"])-?[0-9]+(?![^\s)|])')  # It also finds some values, as in `n > 5`.
_HEADERS = {"Content-Type": "application/json"}


def selection(
    query: str, topics: Mapping[str, str], since: Time, until: Time, at_most: int | None = None
) -> dict[str, Any]:
    """The properties of a request that select messages."""
    limit = {} if at_most is None else {"at_most": at_most}
    # A server on which `1001` also finds `41001` does not know this property, so it refuses and erases nothing.
    guard = {_WHOLE_NUMBERS: True} if _BARE_NUMBER.search(_QUOTED.sub('""', query)) else {}
    return {"query": query, **topics, **time_parameters(since, until), **limit, **guard}


def preview(connection: Connection, selected: dict[str, Any]) -> dict[str, Any]:
    """The response to an unconfirmed request."""
    with _explaining_refused_numbers():
        return connection.answer("POST", PATH, json.dumps(selected).encode(), _HEADERS, timeout_s=COUNT_S)[0]


def erase(
    connection: Connection,
    selected: dict[str, Any],
    confirm: bool | str,
    on_progress: Callable[[int, int], object] | None,
) -> int:
    """Erase the messages that `selected` describes, and return how many were erased.

    `confirm` is True, or the confirmation that a preview has returned. `on_progress` gets the number of messages erased
    so far, and their total. Raises BrokenStreamError unless the server says that the erasure is complete.
    """
    if not confirm:
        raise ValueError("confirm must be True, or the confirmation of a preview; preview_erasure() only counts")
    body = json.dumps(selected | {"confirm": confirm}).encode()
    record: dict[str, Any] = {}  # The server streams the erasure's record as it changes. The last line counts.
    reason = "the response ended early"
    try:
        with _explaining_refused_numbers():
            for line in connection.lines(PATH, _HEADERS | {"Accept": LINES}, body=body, timeout_s=COUNT_S):
                record = json.loads(line)
                if on_progress:
                    on_progress(record["erased"], record["messages"])
    except BrokenStreamError as error:
        reason = str(error)
    if record.get("state") != "complete":
        reason = record.get("reason") or f"the erasure is incomplete, repeat it to erase the rest: {reason}"
        raise BrokenStreamError(f"{reason} (at least {record.get('erased', 0):,} messages are erased)")
    return int(record["erased"])


@contextlib.contextmanager
def _explaining_refused_numbers() -> Iterator[None]:
    """Say what it means if a server does not know the property that `selection` adds for a number."""
    try:
        yield
    except RefusedError as error:
        if f"`{_WHOLE_NUMBERS}`" not in str(error):
            raise
        reason = (
            "nothing was erased, because this server also finds a number inside longer ones. Upgrade it, or erase at "
            'an upgraded host. To erase those matches too, put each number in quotes, such as "1001"'
        )
        raise RefusedError(error.status, reason) from error


def erase_ids(
    connection: Connection, path: str, message_ids: Iterable[str], on_progress: Callable[[int, int], object] | None
) -> dict[str, Any]:
    """Validate all ids, erase them in batches, and add up the responses."""
    wanted = list(dict.fromkeys(message_id.lower() for message_id in message_ids))
    for message_id in wanted:
        if not MESSAGE_ID.fullmatch(message_id):
            raise ValueError(
                f"{message_id!r} is not an id; give a list such as ['01a21be3-a40a-7413-b950-8fccfa8ab842']"
            )
    unknown: list[str] = []
    warning = {}
    for start in range(0, len(wanted), IDS_AT_ONCE):
        batch = wanted[start : start + IDS_AT_ONCE]
        response, _ = connection.answer("POST", path, json.dumps({"ids": batch}).encode(), _HEADERS, timeout_s=COUNT_S)
        unknown += response["unknown"]
        if "warning" in response:
            warning = {"warning": response["warning"]}
        if on_progress:
            on_progress(start + len(batch), len(wanted))
    return {"erased": len(wanted) - len(unknown), "unknown": unknown, **warning}


def records(connection: Connection, topics: Mapping[str, str]) -> Iterator[dict[str, Any]]:
    """Yield the record of each past erasure, fetching one page after another."""
    after = ""
    while after is not None:
        page, _ = connection.answer("GET", path_of("erasures", {**topics, "after": after, "limit": "1000"}))
        yield from page["erasures"]
        after = page["next"]
