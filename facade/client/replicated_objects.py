"""Reads and writes small replicated objects, such as alert rules and saved searches, on behalf of a request.

Each change of an object is an *entry* in an internal topic, and the latest entry for a name wins (see
`common.client.replicated_objects`). The functions here raise ServiceError if no node answers. They ignore the client's
topic restriction, so the caller must decide what a token may see and change.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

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

log = structlog.get_logger()

TURN_S = 10  # A change waits this long for the one before it.


def read(client: Client, kind: ObjectKind[EntryType], timing: Timing) -> dict[str, EntryType]:
    """The latest entry of each name, including tombstones."""
    return ObjectTable(kind, client.scheduler.paced(read_texts(client, kind.topic, timing))).entries


def read_each(client: Client, kinds: Sequence[ObjectKind[EntryType]], timing: Timing) -> list[dict[str, EntryType]]:
    """Like `read` for each of several kinds, but with one scan of all their topics."""
    messages = _read_messages(client, [kind.topic for kind in kinds], timing)
    paced = client.scheduler.paced
    return [
        ObjectTable(kind, (message.msg for message in paced(messages) if message.topic == kind.topic)).entries
        for kind in kinds
    ]


def write(
    client: Client, kind: ObjectKind[EntryType], entry: EntryType, timing: Timing, *, compacts: bool = True
) -> None:
    """Store an entry, and compact its topic if that is due. Raises TooLargeError if it does not fit a message.

    Compacting reads the whole topic. So a request with many entries turns it off, and calls `compact_after_write` once.
    """
    _append_text(client, kind.topic, entry.name, kind.encode(entry), timing)
    if compacts and kind.writers_compact:
        compact_after_write(client, kind, timing)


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


def compact_after_write(client: Client, kind: ObjectKind[EntryType], timing: Timing) -> None:
    """Compact a topic if that is due. A failure is only logged, because the next write tries again."""
    try:
        _compact_if_due(client, kind, timing)
    except ServiceError as error:
        log.warning("objects were not compacted", topic=kind.topic, reason=error)


def compact(client: Client, kind: ObjectKind[EntryType]) -> None:
    """Remove all outdated entries of a topic now."""
    table = ObjectTable(kind)
    topic = CompactedTopic(kind.topic, client.connection.log, ids.now_ms)
    # Read the topic by position, because only a position says exactly which messages may be removed.
    run(topic.read(table.add))
    run(topic.compact(table.prune(ids.now_ms())))


def append(client: Client, topic: str, entry: VersionedEntry, timing: Timing) -> None:
    """Store an entry that is not an object, such as the mute of a group. Raises TooLargeError like `write`."""
    _append_text(client, topic, entry.name, msgspec.json.encode(entry).decode(), timing)


def read_texts(client: Client, topic: str, timing: Timing) -> list[str]:
    """Return the texts of all messages in an internal topic, oldest first."""
    return [message.msg for message in _read_messages(client, [topic], timing)]


def _read_messages(client: Client, topics: Sequence[str], timing: Timing) -> list[Message]:
    """Return all messages in some internal topics, oldest first.

    The order matters: compaction appends a copy before it removes an entry, so a scan in any other order could miss
    both.
    """
    client = client.internal(*topics)
    messages = list[Message]()
    after: str | None = ""
    while after is not None:
        page = client.page(after, timing=timing)
        messages += page.entries
        after = page.next
    return messages


def _append_text(client: Client, topic: str, name: str, text: str, timing: Timing) -> None:
    if len(text.encode()) > MESSAGE_BYTES:
        raise TooLargeError(f"{name} takes over {MESSAGE_BYTES:,} bytes, which is the limit")
    client.append(Message(ids.new_id(), text, topic=topic), timing)


def _compact_if_due(client: Client, kind: ObjectKind[EntryType], timing: Timing) -> None:
    """Compact the topic of an object type if most of its bytes belong to outdated entries.

    Each change of an object appends an entry, so old versions pile up. `table.prune` returns the texts that must be
    kept, and compacting appends copies of those and removes everything that was read.
    """
    # Ignore duplicate texts. Otherwise the copies made by concurrent compactions would trigger new ones endlessly.
    texts = list(dict.fromkeys(read_texts(client, kind.topic, timing)))
    table = ObjectTable(kind, client.scheduler.paced(texts))
    if is_mostly_outdated(stored_bytes(texts), stored_bytes(table.prune(ids.now_ms()))):
        compact(client, kind)
