"""Leaves out the lines that a collector sends again because a power cut has rolled back its read positions.

The collector has forgotten its last requests, the *lost* ones, and where each of them began and ended. But it knows
their keys (see `scripts.collector.request_keys`). So the messages under these keys are read back, and each of their
lines cancels one equal line of the same file. Equal lines therefore stay as many as they were. Lines are compared, and
not records, because a stack trace that a pause had split now arrives in one piece.

A line that matches nothing is stored. That matters because a power cut can also take the end of a log file, whose
program then writes other lines at the same offsets. So the first new record of a file also ends the comparison for that
file: whatever follows it was written later, even if it equals a lost line.
"""

import itertools
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator
from typing import Annotated, NamedTuple

from msgspec import Meta, Struct

from common import ids
from common.formats.entry_parts import PART
from common.protocol.log_message import Message, fields_of
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.text.durations import NS_PER_MS
from common.topics import key_prefix
from facade.client.client import Client
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.message_maker import EncodedBatch
from facade.ingest.pipeline import Encoded
from facade.ingest.protocols.collector_chunks import KEY_TIME, PATH, ChunkReader, LostRequests, record_keys
from facade.ingest.record_types import Dated, ParsedBatch
from facade.ingest.sending.idempotency_key_conflicts import fields_without_times

# These limits are above what a collector sends between two flushes. Lines beyond them would be stored twice.
MAX_MESSAGES = 65_536
MAX_LOOKUPS = 2_000_000  # of keys


class LostResult(Struct):
    """How far the lines of the lost requests have come again."""

    matched: Annotated[str, Meta(description="To be sent with the next request")]
    unmatched: Annotated[int, Meta(description="Number of their records that have not come again yet")]


class _StoredLine(NamedTuple):
    """A line of a stored message. Only its first line has a time and a hash of the fields."""

    number: int  # of the message, among all of the lost requests
    time_ns: int | None = None
    fields_hash: int | None = None


class LostLines:
    """The lines that the lost requests have stored, and that have not come again yet.

    Raises ServiceError if they cannot be read, and NotUpgradedError if no node can look up keys.

    Attributes:
        has_left_out_lines: `without_repeats` has found a line that is stored.
    """

    def __init__(self, client: Client, topic: str, lost: LostRequests) -> None:
        self._chunk_indexes = set(lost.chunks)
        self._matched = int(f"0{lost.matched}", 16)  # a bit for each message that is no longer waited for
        self._lines = defaultdict[int, deque[_StoredLine]](deque)  # by the hash of the file's path and the line
        self._waiting_lines: dict[int, int] = {}  # by the number of their message
        self._numbers_by_path = defaultdict[object, list[int]](list)  # of the messages of each file
        self._erased = defaultdict[int, list[int]](list)  # the numbers of the erased messages, by their time
        # By key, for each record that may be a repeat: its own time or 0, or None if it is plain text.
        self._structured_times: dict[str, int | None] = {}
        self.has_left_out_lines = False

        for number, (message_id, message) in enumerate(_stored_messages(client, topic, lost)):
            checkpoint()
            if self._matched >> number & 1:
                continue
            if message:
                self._add(number, message)
            else:
                self._erased[ids.time_ns(message_id)].append(number)
                self._waiting_lines[number] = 1

    def noted(self, batches: Iterable[ParsedBatch], reader: ChunkReader) -> Iterator[ParsedBatch]:
        """Pass on the batches of a reader, and note which of their records `without_repeats` must compare."""
        for batch in batches:
            if reader.chunk_index in self._chunk_indexes:
                for key, dated, time_ns in zip(batch.keys, batch.dated, batch.ns(), strict=True):
                    self._structured_times[key] = None if dated is Dated.GUESSED else time_ns
            yield batch

    def without_repeats(self, items: Iterable[Encoded]) -> Iterator[Encoded]:
        """Yield the items, with None in place of each message that is stored, or without its lines that are."""
        for item in items:
            if not isinstance(item, EncodedBatch) or not self._waiting_lines:
                yield item
                continue
            for row, message in enumerate(item.messages()):
                checkpoint()
                new_text = self._new_text(message)
                yield None if new_text is None else item.rows(slice(row, row + 1))._replace(texts=[new_text])

    def result(self) -> LostResult:
        return LostResult(f"{self._matched:x}", len(self._waiting_lines))

    def _add(self, number: int, message: Message) -> None:
        path = fields_of(message.fields).get(PATH)
        if path:
            self._numbers_by_path[path].append(number)
        stored = _StoredLine(number, ids.time_ns(message.id), _fields_hash(message))
        for line in filter(str.strip, message.msg.split("\n")):
            self._lines[hash((path, line))].append(stored)
            self._waiting_lines[number] = self._waiting_lines.get(number, 0) + 1
            stored = _StoredLine(number)

    def _new_text(self, message: Message) -> str | None:
        """Return the text of a message without its first lines that are stored; None if all are."""
        key = message.key.removeprefix(key_prefix(message.topic))
        if key not in self._structured_times:
            return message.msg
        own_ns = self._structured_times[key]

        path = fields_of(message.fields).get(PATH)
        lines = message.msg.split("\n")
        is_first = True
        for index, line in enumerate(lines):
            if not line.strip():
                continue
            candidates = self._lines.get(hash((path, line)), deque())
            if is_first and own_ns is not None:
                stored = _same_event(message, own_ns, candidates)
            else:
                stored = next(iter(candidates), None)
            if not stored or stored.number not in self._waiting_lines:
                return self._unless_erased(message, path) if is_first else "\n".join(lines[index:])
            candidates.remove(stored)
            self._count_match(stored.number)
            is_first = False
        return message.msg if is_first else None

    def _unless_erased(self, message: Message, path: object) -> str | None:
        """Return the text of a message that matches no line, or None if an erased one had its time.

        Nothing else is left of an erased message. So while one is unmatched, this message may still be a repeat, and
        the comparison of its file goes on.
        """
        if numbers := self._erased.get(ids.time_ns(message.id)):
            self._count_match(numbers.pop())
            return None
        if not any(self._erased.values()):
            for number in self._numbers_by_path.pop(path, ()):
                self._waiting_lines.pop(number, None)
                self._matched |= 1 << number
        return message.msg

    def _count_match(self, number: int) -> None:
        self.has_left_out_lines = True
        self._waiting_lines[number] -= 1
        if not self._waiting_lines[number]:
            del self._waiting_lines[number]
            self._matched |= 1 << number


def _stored_messages(client: Client, topic: str, lost: LostRequests) -> Iterator[tuple[str, Message | None]]:
    """Yield the id of each message that the lost requests have stored, with that message unless it is erased."""
    client = client.reusing_lookups()
    ids_by_key = dict(itertools.islice(_used_keys(client, key_prefix(topic), lost), MAX_MESSAGES))
    while ids_by_key:
        later_parts: list[str] = []
        pairs = list(ids_by_key.items())
        for start in range(0, len(pairs), PAGE_MESSAGES):
            page = pairs[start : start + PAGE_MESSAGES]
            messages = {message.id: message for message in client.find_all([message_id for _, message_id in page])}
            for key, message_id in page:
                message = messages.get(message_id)
                yield message_id, message
                # The parts of a long record have the keys "KEY", "KEY.2", "KEY.3" and so on.
                if message and PART in fields_of(message.fields):
                    record_key, _, number = key.partition(".")
                    later_parts.append(f"{record_key}.{int(number or 1) + 1}")
        ids_by_key = client.find_keys(later_parts)


def _used_keys(client: Client, prefix: str, lost: LostRequests) -> Iterator[tuple[str, str]]:
    """Yield the keys of the lost requests' records with their ids. The first request without any ends the series."""
    time_ms = int(lost.key[:KEY_TIME], 16)
    keys = record_keys(lost.key)
    has_records = False
    for _ in range(MAX_LOOKUPS // lost.width):
        wanted = [prefix + key for key in itertools.islice(keys, lost.width)]
        used = client.find_keys(wanted)
        yield from used.items()
        has_records = has_records or bool(used)
        if wanted[-1] in used:  # A line can make several records, so the request may be wider.
            continue
        if not has_records:
            return
        time_ms += 1
        keys = record_keys(f"{time_ms:0{KEY_TIME}x}{lost.key[KEY_TIME:]}")
        has_records = False


def _same_event(message: Message, own_ns: int, candidates: Iterable[_StoredLine]) -> _StoredLine | None:
    """Choose among the stored lines that have the text of a record of JSON or the journal, where many texts are equal.

    Its own time (`own_ns`) decides. If the message has got the time of its arrival instead, its fields do.
    """
    if ids.time_ms(message.id) == own_ns // NS_PER_MS:
        time_ns = ids.time_ns(message.id)
        return next((line for line in candidates if line.time_ns in (time_ns, None)), None)
    fields_hash = _fields_hash(message)
    return next((line for line in candidates if line.fields_hash in (fields_hash, None)), None)


def _fields_hash(message: Message) -> int:
    return hash(frozenset(fields_without_times(message.fields)))
