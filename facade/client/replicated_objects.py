"""Reads and writes small replicated objects, such as alert rules and saved searches, on behalf of a request.

Each change of an object is an *entry* in an internal topic, and the latest entry for a name wins (see
`common.client.replicated_objects`). The functions here raise ServiceError if no node answers. They ignore the client's
topic restriction, so the caller must decide what a token may see and change.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from functools import cache, partial

import msgspec
import structlog

from common import ids
from common.client.replicated_objects import (
    CompactedTopic,
    EntryType,
    ObjectKind,
    ObjectTable,
    VersionedEntry,
    is_mostly_outdated,
    stored_bytes,
)
from common.errors import OverloadError, ServiceError, TooLargeError
from common.protocol.log_message import MESSAGE_BYTES, Message
from common.telemetry.metrics import Timing
from facade.client.client import Client
from facade.client.cluster_connection import run
from facade.client.followed_topics import FollowedTopics
from facade.client.write_outcomes import acknowledged

log = structlog.get_logger()

TURN_S = 10  # A change waits this long for the one before it.


class FollowedTable(ObjectTable[EntryType]):
    """The objects of one kind as a view for FollowedTopics. It also knows when their topic is mostly outdated."""

    def __init__(self, kind: ObjectKind[EntryType]) -> None:
        super().__init__(kind)
        self._text_hashes: set[int] = set()
        self._topic_bytes = 0
        self._live_bytes = 0  # as they were last counted

    def add_messages(self, messages: Iterable[Message]) -> None:
        for message in messages:
            self.add_message(message)

    def add_message(self, message: Message) -> EntryType | None:
        """Add a message, and return its entry if that has become the latest of its name."""
        # Ignore duplicates. Otherwise the copies made by concurrent compactions would trigger new ones endlessly.
        if hash(message.msg) not in self._text_hashes:
            self._text_hashes.add(hash(message.msg))
            self._topic_bytes += stored_bytes([message.msg])
        for entry, text in self._kind.decode([message.msg]):
            self.put(entry, text)
            if self.entries[entry.name] is entry:
                return entry
        return None

    def needs_compaction(self) -> bool:
        # Counting the live entries takes a pass over all of them, so it waits until the topic has doubled.
        if is_mostly_outdated(self._topic_bytes, self._live_bytes):
            self._live_bytes = stored_bytes(self.live_texts(ids.now_ms()))
        return is_mostly_outdated(self._topic_bytes, self._live_bytes)


def read(client: Client, kind: ObjectKind[EntryType], timing: Timing) -> dict[str, EntryType]:
    """The latest entry of each name, including tombstones."""
    return _followed(kind).read(client, timing).entries.copy()


def write(client: Client, kind: ObjectKind[EntryType], entry: EntryType, timing: Timing) -> None:
    """Store an entry, and compact its topic if that is due. Raises TooLargeError if it does not fit a message."""
    client.append(_message(kind.topic, entry.name, kind.encode(entry)), timing)
    if kind.writers_compact:
        compact_after_write(client, kind, timing)


def write_together(client: Client, entries: Iterable[tuple[ObjectKind[EntryType], EntryType]], timing: Timing) -> None:
    """Store a few entries with one request, in their order. The caller must see to `compact_after_write`."""
    messages = [_message(kind.topic, entry.name, kind.encode(entry)) for kind, entry in entries]
    for outcome in client.batches.outcomes_of(messages, timing, fresh=True):
        acknowledged(outcome)


@contextmanager
def exclusively(client: Client) -> Iterator[None]:
    """Let one request at a time at this host read an object, check it and change it. Raises OverloadError."""
    turns = client.connection.object_changes
    if not turns.acquire(TURN_S):
        raise OverloadError(f"another change has been running for {TURN_S} s, so nothing was changed; try again")
    try:
        yield
    finally:
        turns.release()


def compact_after_write(
    client: Client, kind: ObjectKind[EntryType], timing: Timing, table: FollowedTable[EntryType] | None = None
) -> None:
    """Compact a topic if most of its bytes are outdated. A failure is only logged, because the next write tries again.

    A caller that follows the topic itself passes its `table`.
    """
    try:
        if (table or _followed(kind).read(client, timing)).needs_compaction():
            compact(client, kind)
    except ServiceError as error:
        log.warning("objects were not compacted", topic=kind.topic, reason=error)


def compact(client: Client, kind: ObjectKind[EntryType]) -> None:
    """Remove all outdated entries of a topic now."""
    table = ObjectTable(kind)
    topic = CompactedTopic(kind.topic, client.connection.log, ids.now_ms)
    # Read the topic by position, because only a position says exactly which messages may be removed.
    run(topic.read(table.add))
    run(topic.compact(table.live_texts(ids.now_ms())))


def append(client: Client, topic: str, entry: VersionedEntry, timing: Timing) -> None:
    """Store an entry that is not an object, such as the mute of a group. Raises TooLargeError like `write`."""
    client.append(_message(topic, entry.name, msgspec.json.encode(entry).decode()), timing)


@cache
def _followed(kind: ObjectKind[EntryType]) -> FollowedTopics[FollowedTable[EntryType]]:
    return FollowedTopics((kind.topic,), partial(FollowedTable, kind))


def _message(topic: str, name: str, text: str) -> Message:
    if len(text.encode()) > MESSAGE_BYTES:
        raise TooLargeError(f"{name} takes over {MESSAGE_BYTES:,} bytes, which is the limit")
    return Message(ids.new_id(), text, topic=topic)
