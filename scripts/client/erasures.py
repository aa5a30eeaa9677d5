"""Sends the requests to `/v1/erasures` with which `Client` erases messages permanently, by query or by id."""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from .connection import LINES, Connection
from .errors import BrokenStreamError
from .search import Time, path_of, time_parameters

PATH = "/v1/erasures"
COUNT_S = 600.0  # timeout for the first response, before which a server counts all matches
IDS_AT_ONCE = 1_000  # limit of the server on one request
MESSAGE_ID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_HEADERS = {"Content-Type": "application/json"}


def selection(
    query: str, topics: Mapping[str, str], since: Time, until: Time, at_most: int | None = None
) -> dict[str, Any]:
    """The properties of a request that select messages."""
    limit = {} if at_most is None else {"at_most": at_most}
    return {"query": query, **topics, **time_parameters(since, until), **limit}


def preview(connection: Connection, selected: dict[str, Any]) -> dict[str, Any]:
    """The response to an unconfirmed request."""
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
    remarks: dict[str, str] = {}
    for start in range(0, len(wanted), IDS_AT_ONCE):
        batch = wanted[start : start + IDS_AT_ONCE]
        response, _ = connection.answer("POST", path, json.dumps({"ids": batch}).encode(), _HEADERS, timeout_s=COUNT_S)
        unknown += response["unknown"]
        remarks |= {name: response[name] for name in ("warning", "state") if name in response}
        if on_progress:
            on_progress(start + len(batch), len(wanted))
    return {"erased": len(wanted) - len(unknown), "unknown": unknown, **remarks}


def records(connection: Connection, topics: Mapping[str, str]) -> Iterator[dict[str, Any]]:
    """Yield the record of each past erasure, fetching one page after another."""
    after = ""
    while after is not None:
        page, _ = connection.answer("GET", path_of("erasures", {**topics, "after": after, "limit": "1000"}))
        yield from page["erasures"]
        after = page["next"]
