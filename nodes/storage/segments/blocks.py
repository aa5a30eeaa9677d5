"""Blocks: batches of records that are stored as one compressed SQLite value each, until they are sealed.

A block takes a fifth of the time of a row for each record. The catalog lists it like a segment, so that reads, erasure
and retention treat both alike. Its rows are numbered in id order, as in a segment.
"""

import bisect
import itertools
import sqlite3
import zlib
from array import array
from collections.abc import Iterator, Sequence, Set
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from common.protocol.packed import Packed
from common.protocol.replication import PackedRecords, Record
from nodes.storage import hours
from nodes.storage.database import UnusableError
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.store import Segments
from nodes.storage.tables import BLOCK_FORMAT, draw_arrivals, raise_format
from nodes.storage.values import Stored, checksum, checksums_of

if TYPE_CHECKING:
    import pyarrow as pa

RECORD_BYTES = 280  # memory for a decoded record, besides its content
ID_CHARACTERS = 36
FEW = 50  # up to this many values are found by binary search; for more, one pass over the hashes is quicker


class Header(NamedTuple):
    """The members of a block's records that a packed batch lacks, as columns. None stands for the usual values.

    Attributes:
        origin, first: the incarnation of all records, and the sequence number of the first one.
        sequences: None if they are consecutive.
        keys, terms, arrivals_ms: None if no record has a key.
    """

    origin: int
    first: int
    sequences: Sequence[int] | None = None
    keys: Sequence[str | None] | None = None
    terms: Sequence[int] | None = None
    arrivals_ms: Sequence[int] | None = None


def split(origin: int, records: Sequence[Record]) -> tuple[Packed, Header]:
    """The two parts of a block, for at least one record."""
    if isinstance(records, PackedRecords):
        return records.packed, Header(origin, records.first)
    sequences, message_ids, texts, keys, terms, fields, arrivals_ms = zip(*records, strict=True)
    keyed = (keys, terms, arrivals_ms) if any(keys) else ()
    return Packed.of(message_ids, texts, fields), Header(origin, sequences[0], sequences, *keyed)


def write(connection: sqlite3.Connection, packed: Packed, header: Header, last_key_ms: int) -> Segment:
    """Store and list records whose ids and keys are new and distinct."""
    message_ids, texts, fields = packed.columns
    encoded, keys = msgspec.msgpack.encode(header), list(filter(None, header.keys or ()))
    arrivals, crc = draw_arrivals(connection, len(packed)), zlib.crc32(packed.data, zlib.crc32(encoded))
    block = Segment(
        name=f"{catalog.BLOCK}{arrivals[0]:012}-{crc:08x}",
        size_bytes=len(packed.data) + len(encoded),
        footer_crc=crc,
        length=len(packed),
        content_bytes=packed.content_bytes,
        first_id=min(message_ids),
        last_id=max(message_ids),
        first_arrival=arrivals[0],
        last_arrival=arrivals[-1],
        first_key=min(keys, default=""),
        last_key=max(keys, default=""),
        keyed=len(keys),
        last_key_ms=last_key_ms,
        messages=len(packed),
    )
    raise_format(connection, BLOCK_FORMAT)
    connection.execute("INSERT INTO blocks VALUES (?, ?, ?)", (block.name, encoded, packed.data))
    sequences = header.sequences or (header.first, header.first + len(packed) - 1)
    catalog.add(connection, block, [Span(header.origin, min(sequences) - 1, max(sequences))])
    sums = hours.sums_of(zip(message_ids, checksums_of(message_ids, texts, fields), strict=True))
    catalog.add_hours(connection, block.name, sums)
    hours.add(connection, sums)
    return block


def read(connection: sqlite3.Connection, block: Segment) -> tuple[Packed, Header]:
    """The two parts of a block; raises UnusableError if they are missing or damaged."""
    query = "SELECT header, packed FROM blocks WHERE name = ?"
    header, data = connection.execute(query, (block.name,)).fetchone() or (None, None)
    if type(header) is bytes and type(data) is bytes and zlib.crc32(data, zlib.crc32(header)) == block.footer_crc:
        return Packed(data), Header(*msgspec.msgpack.decode(header))
    raise UnusableError(
        f"a message with an arrival number from {block.first_arrival} to {block.last_arrival} is damaged"
    )


class _Content(NamedTuple):
    """A decoded block.

    Attributes:
        columns: one for each member of Record, by name, in the order of arrival.
        order: the index in the columns of each row.
    """

    origin: int
    columns: dict[str, Sequence[Any]]
    order: list[int]


class BlockReader:
    """A block as one snapshot lists it. It can stand in for a `nodes.storage.segments.reader.Reader` in a `Log`."""

    def __init__(self, connection: sqlite3.Connection, segments: Segments, block: Segment) -> None:
        self._connection, self._segments, self.segment = connection, segments, block

    # Finding visible rows

    def visible_between(self, after: str, before: str) -> list[int]:
        """The rows with ids between two exclusive bounds."""
        rows = range(self.segment.length)
        start, stop = bisect.bisect_right(rows, after, key=self._id), bisect.bisect_left(rows, before, key=self._id)
        return list(itertools.compress(rows[start:stop], self._visible[start:stop]))

    def by_id(self, after: str, before: str, *, newest_first: bool) -> Iterator[tuple[str, int]]:
        """The ids between two exclusive bounds, each with its row."""
        rows = self.visible_between(after, before)
        return ((self._id(row), row) for row in (reversed(rows) if newest_first else rows))

    def by_number(self, origin: int | None, after: int, upto: int) -> Iterator[tuple[int, int]]:
        """An origin's sequence numbers in (after, upto], each with its row; without an origin, the arrival numbers."""
        content = self._content
        if origin not in (None, content.origin):
            return iter(())
        numbers = self._arrivals if origin is None else content.columns["sequence"]
        pairs = itertools.compress(zip(map(numbers.__getitem__, content.order), itertools.count()), self._visible)
        return iter(sorted(pair for pair in pairs if after < pair[0] <= upto))

    def covered(self, origin: int, upto: int, before: str) -> Iterator[tuple[str, int]]:
        """The ids below `before` of an origin's records up to a sequence number, each with its row."""
        rows = sorted(row for _, row in self.by_number(origin, -1, upto))
        return ((self._id(row), row) for row in rows if self._id(row) < before)

    def find(self, name: str, wanted: Set[int]) -> list[tuple[str, int]]:
        """The values in the column "id" or "key" whose `hash` is wanted, each with its row."""
        known = self._hashes(name)
        if len(wanted) > FEW:
            is_absent = wanted.isdisjoint(known)
        else:
            is_absent = all(known[bisect.bisect(known, number) - 1] != number for number in wanted)
        if is_absent:
            return []
        pairs = zip(self.values(name, range(self.segment.length)), itertools.count())
        return [(value, row) for value, row in pairs if hash(value) in wanted and self._visible[row]]

    # Reading rows

    def stored(self, rows: Sequence[int]) -> list[Stored]:
        """The records in some rows."""
        origin, columns, order = self._content
        indices = list(map(order.__getitem__, rows))
        members = (map(column.__getitem__, indices) for column in columns.values())
        records = map(Record._make, zip(*members, strict=True))
        return list(map(Stored, records, itertools.repeat(origin), map(self._arrivals.__getitem__, indices)))

    def checksums(self, after: str, before: str) -> Iterator[tuple[int, int]]:
        """The number of messages between two exclusive ids, and the sum of their checksums."""
        messages = self.stored(self.visible_between(after, before))
        yield len(messages), sum(checksum(stored.record) for stored in messages)

    def records(self) -> "Iterator[pa.RecordBatch]":
        """All visible rows as RECORDS."""
        from nodes.storage.segments.writer import records_of  # noqa: PLC0415 (imports pyarrow)

        origin, columns, order = self._decode()  # the block is about to be dropped, so it is not cached
        records = records_of([*columns.values(), [origin] * len(order), self._arrivals])
        is_unchanged = not self.segment.mask and order == list(range(len(order)))
        if self.segment.messages:
            yield records if is_unchanged else records.take(list(itertools.compress(order, self._visible)))

    def values(self, name: str, rows: Sequence[int]) -> Iterator[Any]:
        """One member of the records in some rows."""
        _, columns, order = self._content
        return map(columns[name].__getitem__, map(order.__getitem__, rows))

    # Sizes and bounds

    def row_bytes(self, _row: int | None = None) -> int:
        """The average uncompressed size of a row."""
        return 1 + self.segment.content_bytes // self.segment.length

    def group_ends(self, *, newest_first: bool) -> Sequence[str]:
        """The id at which a read of the block ends: it is like one row group."""
        return [self.segment.first_id if newest_first else self.segment.last_id]

    # Internals

    @cached_property
    def _visible(self) -> bytes:
        return self.segment.visible()

    @cached_property
    def _arrivals(self) -> range:
        return range(self.segment.first_arrival, self.segment.last_arrival + 1)

    def _id(self, row: int) -> str:
        return self._ids[row * ID_CHARACTERS : (row + 1) * ID_CHARACTERS]

    # Hundreds of blocks may overlap, so what a search needs of each is cached in a compact form.

    @cached_property
    def _ids(self) -> str:
        """The ids of all rows as one text."""
        size = ID_CHARACTERS * self.segment.length
        rows = range(self.segment.length)
        return self._segments.hashes.get(self.segment.name, lambda: ("".join(self.values("id", rows)), size))

    def _hashes(self, name: str) -> Sequence[int]:
        """The hashes of a column, in ascending order."""

        def load() -> tuple[Sequence[int], int]:
            hashes = array("q", sorted(map(hash, self._content.columns[name])))
            return hashes, hashes.itemsize * len(hashes)

        return self._segments.hashes.get((self.segment.name, name), load)

    @property
    def _content(self) -> _Content:
        size = self.segment.content_bytes + RECORD_BYTES * self.segment.length
        return self._segments.decoded.get(self.segment.name, lambda: (self._decode(), size))

    def _decode(self) -> _Content:
        packed, header = read(self._connection, self.segment)
        (message_ids, texts, fields), count = packed.columns, self.segment.length
        columns: dict[str, Sequence[Any]] = {
            "sequence": header.sequences or range(header.first, header.first + count),
            "id": message_ids,
            "msg": texts,
            "key": header.keys or [None] * count,
            "term": header.terms or [0] * count,
            "fields": fields,
            "arrived_ms": header.arrivals_ms or [0] * count,
        }
        return _Content(header.origin, columns, sorted(range(count), key=message_ids.__getitem__))
