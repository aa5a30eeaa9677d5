"""Writes and reads the audit records of erasures, which are stored as messages in internal topics.

An erasure by query stores a "begin" record before it erases anything, so it is on record even if its facade is killed.
An "end" record says how it finished. There may be millions of erasures by id, so their records have a topic of their
own.
"""

from collections.abc import Collection, Sequence
from typing import Literal

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from common import ids
from common.flow_control.batches import batched
from common.protocol.requests_and_replies import LIST_BYTES, PAGE_MESSAGES, Page, Read
from common.telemetry.metrics import Timing
from common.topics import ERASED_IDS_TOPIC, ERASURES_TOPIC, Topics, shown_name, stored_name
from facade.client.client import Client
from facade.query.client.parallel_scans import DividedScan
from facade.query.erasure.schema import ErasureRecord


class _ErasureBegin(Struct, tag="begin"):
    token: str
    topics: list[str]
    messages: int


class _ErasureEnd(Struct, tag="end", omit_defaults=True):
    """The end of an erasure. If it has `missing_nodes`, the log may have lacked matches, so it counts as unfinished."""

    id: str
    state: Literal["complete", "interrupted"]
    erased: int
    missing_nodes: tuple[str, ...] = ()


class _ErasureById(Struct, tag="id"):
    token: str
    topics: list[str]
    message: str


def record_begin(client: Client, token: str, stored_topics: Collection[str], messages: int) -> ErasureRecord:
    """Record that some messages of some topics will be erased; raises ServiceError."""
    entry = _ErasureBegin(token, [*map(shown_name, stored_topics)], messages)
    return replace(_record(_store(client, entry), entry), erased=0)


def record_end(client: Client, record: ErasureRecord, missing_nodes: Sequence[str]) -> ErasureRecord:
    """Record that an erasure has run to its end; raises ServiceError.

    It is complete only if no nodes were missing while it looked for its matches.
    """
    # Earlier releases know only these two states, and ignore `missing_nodes`. They must not show it as complete.
    state: Literal["complete", "interrupted"] = "interrupted" if missing_nodes else "complete"
    entry = _ErasureEnd(record.id, state, record.erased or 0, tuple(missing_nodes))
    _store(client, entry)
    return _ended(record, entry)


def record_interruption(client: Client, record: ErasureRecord) -> None:
    """Record that an erasure has stopped before its end; raises ServiceError."""
    _store(client, _ErasureEnd(record.id, "interrupted", record.erased or 0))


def why_unfinished(missing_nodes: Sequence[str]) -> str:
    """Say that an erasure cannot reach the messages of some missing nodes, and what to do."""
    return (
        f"the erasure is unfinished, because further messages may be on {', '.join(missing_nodes)}, and would return "
        "from there. Repeat it once each missing host has been started, or removed with `threefold cluster remove`"
    )


def read_by_query(client: Client, within: Topics, timing: Timing) -> list[ErasureRecord]:
    """Return the records of erasures by query, newest first, each combined with its end record if it has one.

    Only erasures that lie entirely within the topics `within` are included (None means all). Raises ServiceError.
    """
    records = list[ErasureRecord]()
    ends = dict[str, _ErasureEnd]()
    request = Read(after="", limit=1_000, newest_first=True)
    for page in DividedScan(client.internal(ERASURES_TOPIC), request, Page, timing):
        for message in page.entries:
            entry = msgspec.json.decode(message.msg, type=_ErasureBegin | _ErasureEnd)
            if isinstance(entry, _ErasureEnd):
                ends[entry.id] = entry
            elif _is_within(entry.topics, within):
                records.append(_record(message.id, entry))

    # A record without an end stays "unfinished": its erasure is still running, or could not record its end.
    for index, record in enumerate(records):
        if end := ends.get(record.id):
            records[index] = _ended(record, end)
    return records


def record_by_ids(client: Client, token: str, message_ids: Sequence[str]) -> None:
    """Store one record for each erased id, with the name of the token; raises ServiceError."""
    topics = [*map(shown_name, client.topics or ())]
    texts = [msgspec.json.encode(_ErasureById(token, topics, message_id)).decode() for message_id in message_ids]
    for batch in batched(texts, len, max_bytes=LIST_BYTES, max_items=PAGE_MESSAGES):
        client.batches.append_all_urgent(ERASED_IDS_TOPIC, batch)


def read_by_id(client: Client, before: str, limit: int, timing: Timing) -> list[ErasureRecord]:
    """Return up to `limit` records of erasures by id, newest first, that are older than the id `before` if given.

    Only erasures that lie entirely within the client's topics are included. Raises ServiceError.
    """
    records = list[ErasureRecord]()
    request = Read(after="", before=before, limit=1_000, newest_first=True)
    with DividedScan(client.internal(ERASED_IDS_TOPIC), request, Page, timing) as pages:
        for message in (message for page in pages for message in page.entries):
            entry = msgspec.json.decode(message.msg, type=_ErasureById)
            if _is_within(entry.topics, client.topics):
                record = _record(message.id, _ErasureBegin(entry.token, entry.topics, messages=1))
                records.append(replace(record, state="complete", erased=1, message=entry.message))
            if len(records) == limit:
                break
    return records


def _ended(record: ErasureRecord, end: _ErasureEnd) -> ErasureRecord:
    if end.missing_nodes:
        return replace(record, state="unfinished", erased=end.erased, reason=why_unfinished(end.missing_nodes))
    return replace(record, state=end.state, erased=end.erased)


def _is_within(topics: list[str], within: Topics) -> bool:
    """True if a record's topics are all among `within`. A record without topics covers all of them."""
    return within is None or (bool(topics) and set(map(stored_name, topics)) <= set(within))


def _store(client: Client, entry: Struct) -> str:
    """Store a record, and return its id."""
    return client.posts.append_urgent(ERASURES_TOPIC, msgspec.json.encode(entry).decode()).id


def _record(message_id: str, entry: _ErasureBegin) -> ErasureRecord:
    time = ids.time_text(message_id)
    return ErasureRecord(message_id, time, "unfinished", entry.topics, entry.messages, token=entry.token or UNSET)
