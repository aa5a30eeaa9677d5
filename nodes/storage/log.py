"""The one interface to a journal's messages: by id, by key, by origin and sequence, by arrival, and as a scan.

A message is either a row in SQLite or a visible row of one segment. Segments overlap, so ordered reads merge lazily:
one is opened only when the read reaches its bound, and only the rows that are returned are decoded.

In this module, a block counts as a segment, and its messages as sealed.
"""

import bisect
import heapq
import itertools
import sqlite3
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from common.protocol.content import Message
from common.protocol.replication import Record
from nodes.storage import hours
from nodes.storage.segments import catalog
from nodes.storage.segments.blocks import BlockReader
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.store import Segments
from nodes.storage.tables import IN_LIST, RECORD, as_list, checked, select_among
from nodes.storage.values import ABOVE_ALL, LOAD_BYTES, Stored, checksum

if TYPE_CHECKING:
    from nodes.storage.segments.reader import Reader
    from nodes.storage.windows import ScanWindow

    AnyReader = Reader | BlockReader

READ_AHEAD = 501  # sealed records that an iterator decodes at once: twice that is a full page and a look beyond it

_ROWS = f"""SELECT {RECORD}, crc, coalesce(incarnation, 0), arrival
    FROM messages LEFT JOIN incarnations ON number = origin WHERE """  # noqa: S608 (made of constants, also below)
_new = tuple.__new__  # makes a named tuple in half the time of its constructor


class Place(NamedTuple):
    """Where a sealed message is."""

    reader: "AnyReader"
    row: int

    def content_bytes(self) -> int:
        """Estimate the uncompressed size of the message."""
        return self.reader.row_bytes(self.row)


Entry = tuple[Any, Stored | Place]  # a message with the value by which it is ordered


class Log:
    """The messages in one snapshot or transaction, which the caller provides.

    Args:
        sql: the connection, also for the other tables.
        segments: the files.
        may_wait: False in threads that other requests share: a read that needs the bucket raises NotFetchedError.

    Raises:
        StoreError: a read needs a segment that is missing or damaged, or the bucket, which has failed.
    """

    def __init__(self, sql: sqlite3.Connection, segments: Segments, *, may_wait: bool = True) -> None:
        self.sql, self.segments, self._may_wait = sql, segments, may_wait
        self._origins: dict[int, tuple[int, str]] = {}
        self._scope = "1"

    def without_archive(self) -> "Log":
        """The same log, in which lookups and removals leave out archived segments."""
        local = Log(self.sql, self.segments)
        local._scope = catalog.LOCAL
        return local

    # Lookups

    def get(self, message_ids: Collection[str]) -> dict[str, Stored]:
        """The messages that have one of these ids."""
        found = {stored.record.id: stored for stored in self._rows(f"id {IN_LIST}", as_list(message_ids))}
        places = self.sealed([message_id for message_id in message_ids if message_id not in found])
        return found | dict(zip(places, decoded(places.values()), strict=True))

    def sealed(self, message_ids: Collection[str]) -> dict[str, Place]:
        """The places of those messages that are sealed."""
        if not message_ids or min(message_ids) > self.segments.last_id:
            return {}
        ordered = sorted(message_ids)
        near = catalog.select(self.sql, f"last_id >= ? AND first_id <= ? AND {self._scope}", ordered[0], ordered[-1])
        segments = (one for one in near if ordered[bisect.bisect_left(ordered, one.first_id)] <= one.last_id)
        return dict(self.find(segments, "id", ordered))

    def with_keys(self, keys: Collection[str], since_ms: int, before: str = ABOVE_ALL) -> list[Stored]:
        """The messages with these idempotency keys, by arrival.

        Those whose keys arrived before `since_ms`, and those from the id `before` on, may be left out.
        """
        in_rows = [key for (key,) in select_among(self.sql, "SELECT key FROM messages WHERE key", keys)]
        found = list(self._rows(f"key {IN_LIST}", as_list(in_rows))) if in_rows else []
        if keys and self.segments.last_id:
            condition = "last_key_ms >= ? AND last_key >= ? AND first_key <= ? AND +first_id < ?"
            condition += f" AND {self._scope}"
            segments = catalog.select(self.sql, condition, since_ms, min(keys), max(keys), before)
            found += decoded(place for _, place in self.find(segments, "key", keys))
        return sorted(found, key=lambda stored: stored.arrival)

    def find(self, segments: Iterable[Segment], column: str, values: Collection[str]) -> list[tuple[str, Place]]:
        """Look up values of the column "id" or "key" in some segments."""
        segments = list(segments)
        found: list[tuple[str, Place]] = []
        if blocks := [BlockReader(self.sql, self.segments, one) for one in segments if one.is_block]:
            wanted, hashes = set(values), set(map(hash, values))
            for block in blocks:
                found += [(value, Place(block, row)) for value, row in block.find(column, hashes) if value in wanted]
        if files := [segment for segment in segments if not segment.is_block]:
            from nodes.storage.segments.reader import Probe  # noqa: PLC0415 (imports pyarrow)

            probe = Probe(list(values))
            for reader in map(self.file_reader if column == "id" else self._unchecked_reader, files):
                found += [(value, Place(reader, row)) for value, row in reader.find(column, probe)]
        return found

    # Ordered reads

    def between(
        self, after: str, before: str, *, newest_first: bool = False, read_ahead: int = READ_AHEAD
    ) -> Iterator[Stored]:
        """The messages between two exclusive ids, in id order."""
        rows = self._rows(f"id > ? AND id < ? ORDER BY id {'DESC' if newest_first else 'ASC'}", after, before)
        if after >= self.segments.last_id:
            return rows
        entries = self.merge_by_id(((row.record.id, row) for row in rows), after, before, newest_first=newest_first)
        return decoded((message for _, message in entries), read_ahead)

    def merge_by_id(
        self, rows: Iterator[tuple[str, Any]], after: str, before: str, *, newest_first: bool = False
    ) -> Iterator[tuple[str, Any]]:
        """Merge ordered (id, anything) pairs with the (id, Place) of each sealed message between two exclusive ids."""
        sources = (
            (
                segment.last_id if newest_first else segment.first_id,
                self._places(segment, lambda reader: reader.by_id(after, before, newest_first=newest_first)),
            )
            for segment in self.overlapping(after, before, newest_first=newest_first)
        )
        return merge(rows, sources, descending_id if newest_first else str)

    def of_origin(self, origin: int, after: int, upto: int, *, read_ahead: int = READ_AHEAD) -> Iterator[Stored]:
        """The messages that are stored with an origin's records in (after, upto], in their order; without aliases."""
        # sqlite3 caches one statement for each text, and several origins are read at once.
        condition = f"origin = ? AND sequence > ? AND sequence <= ? ORDER BY sequence -- {origin % 8}"
        rows = self._rows(condition, self.number(origin) or None, after, upto)
        segments = catalog.of_origin(self.sql, Span(origin, after, upto), self._scope) if self.segments.last_id else ()
        if not (first := next(iter(segments), None)):
            return rows
        sources = (
            (bound, self._places(segment, lambda reader: reader.by_number(origin, after, upto)))
            for bound, segment in itertools.chain([first], segments)
        )
        entries = merge(((row.record.sequence, row) for row in rows), sources, int)
        return decoded((message for _, message in entries), read_ahead)

    def arrivals(self, after: int, upto: int) -> Iterator[Stored]:
        """The messages with arrival numbers in (after, upto], in their order."""
        rows = self._rows("arrival > ? AND arrival <= ? ORDER BY arrival", after, upto)
        condition = "last_arrival > ? AND first_arrival <= ? ORDER BY first_arrival"
        sources = [
            (segment.first_arrival, self._places(segment, lambda reader: reader.by_number(None, after, upto)))
            for segment in catalog.select(self.sql, condition, after, upto)
        ]
        entries = merge(((row.arrival, row) for row in rows), sources, int)
        return decoded(message for _, message in entries) if sources else rows

    def windows(self, after: str, before: str, *, newest_first: bool = False, cost: int = 1) -> "Iterator[ScanWindow]":
        """The messages between two exclusive ids as Arrow batches, in ranges of ids that shrink with `cost`."""
        from nodes.storage.windows import windows  # noqa: PLC0415 (imports pyarrow)

        return windows(self, after, before, newest_first=newest_first, cost=cost)

    # Changes

    def remove(self, message_ids: Collection[str]) -> None:
        """Delete rows and hide sealed messages."""
        listed = (as_list(message_ids),)
        crcs = dict(self.sql.execute(f"SELECT id, crc FROM messages WHERE id {IN_LIST}", listed))  # noqa: S608
        self.sql.execute(f"DELETE FROM messages WHERE id {IN_LIST}", listed)  # noqa: S608
        hours.add(self.sql, hours.negated(hours.sums_of(crcs.items())))
        places = self.sealed([message_id for message_id in message_ids if message_id not in crcs])
        for reader, rows in _by_reader(places.values()).items():
            messages = decoded(Place(reader, row) for row in rows)
            sums = hours.negated(hours.sums_of((record.id, checksum(record)) for record, *_ in messages))
            catalog.set_visible(self.sql, reader.segment.name, rows, visible=False)
            catalog.add_hours(self.sql, reader.segment.name, sums)
            hours.add(self.sql, sums)

    def unseal(self, message_ids: Collection[str]) -> None:
        """Turn sealed messages back into rows with their arrival numbers, so that they can be updated.

        It also pays before handling many messages one by one, which takes milliseconds for each sealed one.
        """
        query = "SELECT value FROM json_each(?) WHERE value NOT IN (SELECT id FROM messages)"
        if places := self.sealed([row[0] for row in self.sql.execute(query, (as_list(message_ids),))]):
            messages = list(decoded(places.values()))
            self.remove(places)
            # A repair guesses arrival numbers. If one is taken, NULL draws a new one.
            insert = f"""INSERT INTO messages (arrival, {RECORD}, origin, crc) VALUES
                (nullif(?, (SELECT arrival FROM messages WHERE arrival = ?)), {"?, " * len(Record._fields)} ?, ?)"""  # noqa: S608
            for record, origin, arrival in messages:
                self.sql.execute(insert, (arrival, arrival, *record, self.number(origin), checksum(record)))
            hours.add(self.sql, hours.sums_of((record.id, checksum(record)) for record, *_ in messages))

    # Origins and segments

    def message(self, stored: Stored) -> Message:
        """A message as readers get it: with the node that accepted it, and without its key."""
        record = stored.record
        return _new(Message, (record.id, record.msg, record.fields, "", self._origin(stored.origin)[1]))

    def number(self, origin: int) -> int:
        """The number that represents an incarnation in the tables; 0 if it is unknown."""
        return self._origin(origin)[0]

    def overlapping(self, after: str, before: str, *, newest_first: bool = False) -> Iterator[Segment]:
        """The segments that may have messages between two exclusive ids, in the order in which a read reaches them."""
        order = "last_id DESC" if newest_first else "first_id"
        return catalog.select(self.sql, f"last_id > ? AND first_id < ? AND messages ORDER BY {order}", after, before)

    def reader(self, segment: Segment) -> "AnyReader":
        """The reader of a block or a file."""
        return BlockReader(self.sql, self.segments, segment) if segment.is_block else self.file_reader(segment)

    def file_reader(self, segment: Segment) -> "Reader":
        """The reader of a file. Raises if it needs a failed bucket, even if cached, so that all nodes fail alike."""
        self.segments.require_source(segment)
        return self._unchecked_reader(segment)

    def _unchecked_reader(self, segment: Segment) -> "Reader":
        from nodes.storage.segments.reader import Reader  # noqa: PLC0415 (pyarrow takes 0.3 s and 50 MB)

        return Reader(self.segments, segment, may_wait=self._may_wait)

    def _origin(self, origin: int) -> tuple[int, str]:
        if origin not in self._origins:
            query = "SELECT number, address FROM incarnations WHERE incarnation = ?"
            self._origins[origin] = self.sql.execute(query, (origin,)).fetchone() or (0, "")
        return self._origins[origin]

    def _rows(self, condition: str, *values: object) -> Iterator[Stored]:
        for row in self.sql.execute(_ROWS + condition, values):
            yield _new(Stored, (checked(_new(Record, row[:-3]), row[-3]), row[-2], row[-1]))

    def _places(self, segment: Segment, find: "Callable[[AnyReader], Iterable[tuple[Any, int]]]") -> Iterator[Entry]:
        reader = self.reader(segment)
        for value, row in find(reader):
            yield value, Place(reader, row)


def descending_id(message_id: str) -> int:
    """A sort key that reverses the order of ids."""
    return -int(message_id.replace("-", ""), 16)


def merge(
    first: Iterator[tuple[Any, Any]],
    others: Iterable[tuple[Any, Iterator[tuple[Any, Any]]]],
    key: Callable[[Any], Any],
) -> Iterator[tuple[Any, Any]]:
    """Merge iterators of pairs that are ordered by the `key` of their first element.

    `others` come with, and are ordered by, a bound that none of their pairs precedes. Each is started when needed.
    """
    heap: list[tuple[Any, int, tuple[Any, Any], Iterator[tuple[Any, Any]]]] = []
    tiebreaks = itertools.count()

    def push(source: Iterator[tuple[Any, Any]]) -> None:
        if pair := next(source, None):
            heapq.heappush(heap, (key(pair[0]), next(tiebreaks), pair, source))

    def pop_before(limit: Any) -> Iterator[tuple[Any, Any]]:
        while heap and (limit is None or heap[0][0] < limit):
            _, _, pair, source = heapq.heappop(heap)
            yield pair
            push(source)

    push(first)
    for bound, source in others:
        yield from pop_before(key(bound))
        push(source)
    yield from pop_before(None)


def decoded(messages: Iterable[Stored | Place], read_ahead: int = READ_AHEAD) -> Iterator[Stored]:
    """Replace places by their messages, decoding up to `read_ahead` or LOAD_BYTES of them at once."""
    messages = iter(messages)
    for first in messages:
        if isinstance(first, Stored):
            yield first
            continue
        chunk, size = [], 0
        for message in itertools.chain([first], messages):
            chunk.append(message)
            if isinstance(message, Stored):
                size += len(message.record.msg) + len(message.record.fields)
            else:
                size += message.content_bytes()
            if len(chunk) >= read_ahead or size > LOAD_BYTES:
                break
        places = _by_reader(message for message in chunk if isinstance(message, Place))
        records = {reader: iter(reader.stored(rows)) for reader, rows in places.items()}
        yield from [next(records[message.reader]) if isinstance(message, Place) else message for message in chunk]


def _by_reader(places: Iterable[Place]) -> "dict[AnyReader, list[int]]":
    rows = defaultdict(list)
    for reader, row in places:
        rows[reader].append(row)
    return rows
