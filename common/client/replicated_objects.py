"""Stores small named objects, such as alert rules, as messages in an internal topic of the log.

That way they are replicated, backed up and archived like any other message. Each change appends an *entry*, and for
each name the entry with the highest version wins. So all readers agree after concurrent changes or a network split. A
removal is an entry too, called a *tombstone*.

*Compaction* appends a copy of each winning entry, and then removes the messages up to the position that it had read. An
entry that it had not read stays, and a copy keeps its version, so any number of processes may compact at once.

A handler calls `read` and `write` of `facade.client.replicated_objects`, with a version from `new_version`. A process
that keeps objects in memory passes the pages of a CompactedTopic to an ObjectTable.
"""

import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Generic, Protocol, TypeVar

import msgspec

from common import ids
from common.client.log_client import LogClient
from common.flow_control.batches import batched
from common.protocol.log_message import Message
from common.protocol.read_position import BEGINNING
from common.protocol.requests_and_replies import PAGE_MESSAGES, Append, Appended, Arrived, Erased, Forget, ReadSince

APPEND_BYTES = 500_000  # The limit on the texts in one request.
SPARE_BYTES = 128_000  # a topic is compacted when it has this much more than twice the size of its live entries
MESSAGE_OVERHEAD = 300  # bytes that are counted for each message, so that many small ones are compacted, too
KEEP_MS = 7 * 86_400_000  # tombstones are kept for a split that lasts this long


class VersionedEntry(Protocol):
    """A msgspec Struct with a tag. Its `version` is from `new_version` or `next_version`."""

    @property
    def name(self) -> str: ...
    @property
    def version(self) -> str: ...


EntryType = TypeVar("EntryType", bound=VersionedEntry)


class ObjectKind(Generic[EntryType]):
    """Where and how one kind of object is stored.

    Args:
        topic: an internal topic that no other kind uses, so a release that lacks this kind never compacts it.
        entry_type: stored as JSON.
        is_tombstone: True for an entry that removes its object.
        writers_compact: False if the topic has other records, too. Their owner must then compact it.
        keep_ms: how long a tombstone is kept.
    """

    def __init__(
        self,
        topic: str,
        entry_type: type[EntryType],
        *,
        is_tombstone: Callable[[EntryType], bool],
        writers_compact: bool = True,
        keep_ms: int = KEEP_MS,
    ) -> None:
        self.keep_ms = keep_ms
        self.topic, self.is_tombstone, self.writers_compact = topic, is_tombstone, writers_compact
        self._decoder = msgspec.json.Decoder(entry_type)
        tag = entry_type.__struct_config__.tag  # type: ignore[attr-defined]
        if not tag:
            raise TypeError(f"{entry_type.__name__} needs a tag, by which its entries are recognised")
        self._prefix = f'{{"type":"{tag}",'  # msgspec writes the tag first

    def has_expired(self, entry: EntryType, now_ms: int) -> bool:
        """True for a tombstone that need not be kept any longer."""
        return self.is_tombstone(entry) and ids.time_ms(entry.version) < now_ms - self.keep_ms

    def encode(self, entry: EntryType) -> str:
        return msgspec.json.encode(entry).decode()

    def decode(self, texts: Iterable[str]) -> Iterator[tuple[EntryType, str]]:
        """The entries among some texts of the topic, each with its text."""
        return ((self._decoder.decode(text), text) for text in texts if text.startswith(self._prefix))


class ObjectTable(Generic[EntryType]):
    """The objects in the texts that were read so far. No I/O.

    Attributes:
        entries: the one with the highest version of each name, including tombstones.
    """

    def __init__(self, kind: ObjectKind[EntryType], texts: Iterable[str] = ()) -> None:
        self.entries: dict[str, EntryType] = {}
        self._kind = kind
        self._texts: dict[str, str] = {}  # a copy must keep the members that only a later release knows
        self.add(texts)

    def add(self, texts: Iterable[str]) -> None:
        for entry, text in self._kind.decode(texts):
            self.put(entry, text)

    def put(self, entry: EntryType, text: str) -> None:
        """Keep an entry with its stored text, if it is the newest version of its name."""
        if entry.name not in self.entries or entry.version > self.entries[entry.name].version:
            self.entries[entry.name], self._texts[entry.name] = entry, text

    def live_texts(self, now_ms: int) -> list[str]:
        """Return the text of each entry that a compaction copies. It leaves out the expired tombstones."""
        return [self._texts[name] for name, entry in self.entries.items() if not self._kind.has_expired(entry, now_ms)]

    def prune(self, now_ms: int) -> list[str]:
        """Drop the expired tombstones. Returns the texts of the remaining entries, which a compaction copies."""
        for name, entry in list(self.entries.items()):
            if self._kind.has_expired(entry, now_ms):
                del self.entries[name], self._texts[name]
        return list(self._texts.values())


class CompactedTopic:
    """Follows an internal topic, appends to it and compacts it. A method that raises UnavailableError may be repeated.

    It can follow further topics, `also_reads`, with the same position. It never writes to those.

    Attributes:
        written: the number of messages that it has stored.
    """

    def __init__(
        self, topic: str, client: LogClient, now_ms: Callable[[], int], *, also_reads: Sequence[str] = ()
    ) -> None:
        self.written = 0
        self._topic, self._client, self._now_ms = topic, client, now_ms
        self._read_topics = (topic, *also_reads)
        self._position = BEGINNING
        self._newest_ms = 0  # the highest time in an id that was read or made
        self._read_bytes = 0  # since the last compaction
        self._live_bytes = 0  # that the last compaction has copied

    @property
    def position(self) -> str:
        """The position up to which the topic has been read."""
        return self._position

    async def read(self, on_page: Callable[[Sequence[str]], None]) -> None:
        """Read to the end of the topic, and pass on the new texts page by page."""
        while True:
            request = ReadSince(position=self._position, limit=PAGE_MESSAGES, topics=self._read_topics)
            page = await self._client.ask(request, Arrived)
            on_page(texts := [message.msg for message in page.entries])
            self._newest_ms = max([self._newest_ms, *(ids.time_ms(message.id) for message in page.entries)])
            self._read_bytes += stored_bytes(texts)
            self._position = page.next
            if not page.more:
                return

    async def append(self, texts: Sequence[str]) -> None:
        for batch in batched(texts, lambda text: len(text.encode()), max_bytes=APPEND_BYTES, max_items=PAGE_MESSAGES):
            messages = tuple(Message(self.new_id(), text, topic=self._topic) for text in batch)
            await self._client.ask(Append(entries=messages, fresh=True), Appended)
            self.written += len(messages)

    @property
    def needs_compaction(self) -> bool:
        return is_mostly_outdated(self._read_bytes, self._live_bytes)

    async def compact(self, live: Sequence[str]) -> None:
        """Replace all messages that were read so far with the texts `live`: append those, then remove the old ones."""
        # Set first, so that a Forget which keeps failing does not cause a copy at every opportunity.
        self._read_bytes, self._live_bytes = 0, stored_bytes(live)
        position = self._position  # a concurrent read may pass entries that `live` lacks
        await self.append(live)
        await self._client.ask(Forget(topic=self._topic, position=position), Erased)

    def new_id(self) -> str:
        """Return an id above all that were read, even if this host's clock is a little behind that of their writer."""
        now_ms = self._now_ms()
        self._newest_ms = min(max(now_ms, self._newest_ms + 1), now_ms + ids.AHEAD_MS // 2)
        return ids.id_at(self._newest_ms * 1_000_000, secrets.randbits(62))


def new_version(replaced: VersionedEntry | None) -> str:
    """A version from the clock, but higher than the replaced entry's version."""
    return max(ids.new_id(), next_version(replaced)) if replaced else ids.new_id()


def next_version(replaced: VersionedEntry) -> str:
    """A version just above an entry's version, so that a concurrent change or removal wins."""
    return ids.id_at((ids.time_ms(replaced.version) + 1) * 1_000_000, secrets.randbits(62))


def stored_bytes(texts: Sequence[str]) -> int:
    return sum(map(len, texts)) + MESSAGE_OVERHEAD * len(texts)


def is_mostly_outdated(topic_bytes: int, live_bytes: int) -> bool:
    return topic_bytes > 2 * live_bytes + SPARE_BYTES
