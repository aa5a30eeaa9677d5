"""The records of erasures by query, which are messages in an internal topic.

An erasure stores one message before it erases anything, so it is on record even if its facade is killed. A second one
says how it has ended. Neither has anything of the query.
"""

from collections.abc import Collection
from typing import Literal

import msgspec
from msgspec import UNSET, Struct
from msgspec.structs import replace

from common import ids
from common.protocol.content import Message
from common.protocol.messages import Page, Read
from common.telemetry.metrics import Timing
from common.topics import ERASURES_TOPIC, Topics, shown_name, stored_name
from facade.api.schema import ErasureRecord
from facade.client.client import Client
from facade.client.posts import acknowledged
from facade.client.scans import DividedScan


class _ErasureBegin(Struct, tag="begin"):
    token: str
    topics: list[str]
    messages: int


class _ErasureEnd(Struct, tag="end"):
    id: str
    state: Literal["complete", "interrupted"]
    erased: int


def begin(client: Client, token: str, topics: Collection[str], messages: int) -> ErasureRecord:
    """Record that some messages of some topics will be erased; raises ServiceError."""
    entry = _ErasureBegin(token, [*map(shown_name, topics)], messages)
    return replace(_record(_store(client, entry), entry), erased=0)


def end(client: Client, record: ErasureRecord, *, is_complete: bool) -> ErasureRecord:
    """Record how an erasure has ended; raises ServiceError."""
    entry = _ErasureEnd(record.id, "complete" if is_complete else "interrupted", record.erased or 0)
    _store(client, entry)
    return replace(record, state=entry.state)


def read(client: Client, topics: Topics, timing: Timing) -> list[ErasureRecord]:
    """The records of the erasures that lie wholly within some topics, the newest first; raises ServiceError."""
    records, ends = list[ErasureRecord](), dict[str, _ErasureEnd]()
    for page in DividedScan(
        client.internal(ERASURES_TOPIC), Read(after="", limit=1_000, newest_first=True), Page, timing
    ):
        for message in page.entries:
            entry = msgspec.json.decode(message.msg, type=_ErasureBegin | _ErasureEnd)
            if isinstance(entry, _ErasureEnd):
                ends[entry.id] = entry
            elif topics is None or (entry.topics and set(map(stored_name, entry.topics)) <= set(topics)):
                records.append(_record(message.id, entry))
    return [
        replace(record, state=ended.state, erased=ended.erased) if (ended := ends.get(record.id)) else record
        for record in records
    ]


def _store(client: Client, entry: _ErasureBegin | _ErasureEnd) -> str:
    """Send the message alone, because a full disk refuses every request that also has a post."""
    message = Message(ids.new_id(), msgspec.json.encode(entry).decode(), topic=ERASURES_TOPIC)
    (outcome,) = client.posts.outcomes_of([message], Timing(), fresh=True)
    return acknowledged(outcome).id


def _record(message_id: str, entry: _ErasureBegin) -> ErasureRecord:
    time = ids.time_text(message_id)
    return ErasureRecord(message_id, time, "unfinished", entry.topics, entry.messages, token=entry.token or UNSET)
