"""Writes and reads blocks: large batches of records that are stored as one compressed SQLite value until sealing.

Committing a block takes a fifth of the time of inserting a row for each record. A block has two pieces: the *packed*
ids, texts and fields, as they travel between nodes, and a *header* with the other attributes of the records.

The catalog lists a block like a segment file, so that reads, erasure and retention treat both alike. Its rows are
numbered in id order, as in a file, although they are stored in the order of their arrival. `Reader` documents the
methods of `BlockReader`.
"""

import bisect
import itertools
import re
import sqlite3
import zlib
from array import array
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from common.formats.entry_parts import may_have_part
from common.protocol.packed_batch import Packed
from common.protocol.replication import PackedRecords, Record
from common.topics import STORED_NAME
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.metadata_tables import insert_many
from nodes.storage.db.schema import INDEX_VERSION
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Entry, Segment, Span
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.hourly_checksums import sums_of
from nodes.storage.segments.reader_interface import Probe, Reader
from nodes.storage.value_types import (
    OPTIONAL_COLUMNS,
    RECORD_COLUMNS,
    Cutoff,
    Stored,
    checksums_of,
    hour_of,
    just_above,
    key_time_bounds,
    with_keys,
)

if TYPE_CHECKING:
    import pyarrow as pa

    from nodes.storage.segments.arrow.json_field_conversion import FieldArrays

RECORD_BYTES = 280  # A decoded record takes about this much memory besides its content.
ID_CHARACTERS = 36
FLAG_BYTES = 200  # A cached boolean takes so much memory, with its key.
MAX_BINARY_SEARCHES = (
    50  # Up to this many values are found by binary search. For more, one pass over the hashes is quicker.
)
_HEADER_COLUMNS = tuple(name for name in OPTIONAL_COLUMNS if name != "topic")  # The topic is in the block's name.


class Header(NamedTuple):
    """The columns of a block that a packed batch lacks.

    Attributes:
        origin, first: the incarnation of all records, and the sequence number of the first one.
        sequences: None if they are consecutive.
        optional: those OPTIONAL_COLUMNS in which a record differs from the default, by name.
    """

    origin: int
    first: int
    sequences: Sequence[int] | None
    optional: Mapping[str, Sequence[Any]]

    @property
    def keys(self) -> list[str]:
        """The idempotency keys."""
        return list(filter(None, self.optional.get("key", ())))


def split(origin: int, records: Sequence[Record]) -> tuple[Packed, Header]:
    """Split records into the two pieces that a block stores: the packed messages and the header.

    There must be at least one record, and all must have the same topic.
    """
    # A batch that arrived packed is stored as it is. Its sequence numbers are consecutive, so the header lists none.
    if isinstance(records, PackedRecords):
        keys = records.packed.keys

        # Either all of its messages have idempotency keys or none, and the keys share one term.
        keyed = {"key": keys, "term": [records.term] * len(keys), "arrived_ms": records.arrivals} if keys else {}
        return records.packed, Header(origin, records.first, None, _non_default_columns(keyed))

    # Otherwise transpose the records into one tuple for each column.
    columns = dict(zip(RECORD_COLUMNS, zip(*records, strict=True), strict=True))
    packed = Packed.of(columns["id"], columns["msg"], columns["fields"], topic=records[0].topic)
    return packed, Header(origin, records[0].sequence, columns["sequence"], _non_default_columns(columns))


def _non_default_columns(columns: Mapping[str, Sequence[Any]]) -> dict[str, Sequence[Any]]:
    """Select the columns of some records that a block's header must store.

    These are the columns in _HEADER_COLUMNS, except any in which all records have the default value.
    """
    return {
        name: values
        for name, values in columns.items()
        if name in _HEADER_COLUMNS and values.count(RECORD_COLUMNS[name].default) < len(values)
    }


def write(
    connection: sqlite3.Connection, segments: Segments, origin: int, batches: Iterable[Sequence[Record]], arrival: int
) -> list[Entry]:
    """Insert each batch of records into the table `blocks`, and return the catalog entries, which the caller must add.

    The ids and keys of the records must be new and distinct. `arrival` is the arrival number of the first record; the
    others follow consecutively.
    """
    entries = []
    rows = []
    for batch in batches:
        # Encode the header. One checksum covers it and the packed messages.
        packed, header = split(origin, batch)
        message_ids = packed.columns.ids
        keys = header.keys
        data = packed.data
        optional_columns = [header.optional.get(name) for name in _HEADER_COLUMNS]
        encoded_header = msgspec.msgpack.encode([header.origin, header.first, header.sequences, *optional_columns])
        count = len(message_ids)
        crc = zlib.crc32(data, zlib.crc32(encoded_header))

        # Describe the block for the catalog.
        topic_suffix = f".{packed.topic}.block" if packed.topic else ""
        last_key_ms = 0
        if keys:
            _, last_key_ms = key_time_bounds(with_keys(batch))
        block = Segment(
            name=f"{catalog.BLOCK}{arrival:012}-{crc:08x}{topic_suffix}",
            size_bytes=len(data) + len(encoded_header),
            footer_crc=crc,
            length=count,
            content_bytes=packed.content_bytes,
            first_id=min(message_ids),
            last_id=max(message_ids),
            first_arrival=arrival,
            last_arrival=arrival + count - 1,
            first_key=min(keys, default=""),
            last_key=max(keys, default=""),
            keyed=len(keys),
            last_key_ms=last_key_ms,
            messages=count,
            has_claims=True,  # Its keys need no entry in the index of keys until it is sealed.
            has_index=INDEX_VERSION,  # A block needs no search index, so no job shall try to add one.
        )

        # Add its span of sequence numbers, and its hourly sums. A header lists no numbers if they are consecutive.
        sequences = header.sequences or (header.first, header.first + count - 1)
        checksums = checksums_of(*packed.columns)
        hour = hour_of(block.first_id)
        if hour == hour_of(block.last_id):  # In this usual case, the hour of each id need not be computed.
            sums = [(hour, count, sum(checksums))]
        else:
            sums = sums_of(zip(message_ids, checksums, strict=True))
        entries.append(Entry(block, [Span(origin, min(sequences) - 1, max(sequences))], sums))
        rows.append((block.name, encoded_header, data))
        # The next commits will check whether this block has their ids or keys, because the batches of concurrent
        # senders overlap. Cache the hashes now, so that they need not decode it.
        for column, values in (("id", message_ids), ("key", keys)):
            if values:
                segments.hashes.put((block.name, column), *_compact_hashes(map(hash, values)))
        arrival += count
    insert_many(connection, "INSERT INTO blocks", rows)
    return entries


def uncache(segments: Segments, name: str) -> None:
    """Remove everything about a deleted block from the caches."""
    segments.decoded.discard(name)
    segments.decoded.discard((name, "members"))
    segments.hashes.discard(name)
    for column in ("id", "key"):
        segments.hashes.discard((name, column))
        segments.hashes.discard((name, column, "sorted"))


def _compact_hashes(numbers: Iterable[int]) -> tuple[Sequence[int], int]:
    """Pack hashes into an array of 64-bit integers for the cache, and return it with its size in bytes."""
    hashes = array("q", list(numbers))
    return hashes, hashes.itemsize * len(hashes)


def read(connection: sqlite3.Connection, block: Segment) -> tuple[Packed, Header]:
    """Load a block from SQLite and verify its checksum. Raises UnusableError if it is missing or damaged."""
    query = "SELECT header, packed FROM blocks WHERE name = ?"
    header, data = connection.execute(query, (block.name,)).fetchone() or (None, None)
    if type(header) is bytes and type(data) is bytes and zlib.crc32(data, zlib.crc32(header)) == block.footer_crc:
        return Packed(data).in_topic(block.topic), _header_of(header)
    raise UnusableError(
        f"a message with an arrival number from {block.first_arrival} to {block.last_arrival} is damaged"
    )


def salvage(name: str, header: bytes, data: bytes) -> list[Stored]:
    """Decode a row of the table `blocks` without the catalog, for the repair of a damaged database.

    A name such as "+000000000042-1a2b3c4d.audit.block" has the block's first arrival number, its checksum, and its
    topic unless that is `default`. If the checksum does not match the content, the result is empty.
    """
    crc = zlib.crc32(data, zlib.crc32(header))
    parts = re.fullmatch(rf"\{catalog.BLOCK}(\d+)-{crc:08x}(\.{STORED_NAME}\.block)?", name)
    if not parts:
        return []
    origin, columns = _unpacked(Packed(data).in_topic(catalog.topic_of(name)), _header_of(header))
    records = map(Record, *(columns[column] for column in RECORD_COLUMNS))
    return [Stored(record, origin, arrival) for arrival, record in enumerate(records, int(parts[1]))]


def _header_of(data: bytes) -> Header:
    origin, first, sequences, *optional = msgspec.msgpack.decode(data)
    named = {name: column for name, column in zip(_HEADER_COLUMNS, optional, strict=False) if column}
    return Header(origin, first, sequences, named)


def joined_records(connection: sqlite3.Connection, whole: Iterable[Segment]) -> "pa.RecordBatch":
    """Return all rows of some blocks as `columns.RECORDS`, in any order; raises UnusableError if one is damaged."""
    from nodes.storage.segments.parquet.columns import records_of  # noqa: PLC0415 (imports pyarrow)

    lists = defaultdict[str, list[Any]](list)
    for block in whole:
        origin, columns = _columns(connection, block)
        lists["origin"] += [origin] * block.length
        lists["arrival"] += range(block.first_arrival, block.last_arrival + 1)
        for name, values in columns.items():
            lists[name] += values
    return records_of(lists)


class _Content(NamedTuple):
    """A decoded block.

    Attributes:
        columns: the RECORD_COLUMNS, in the order of arrival.
        order: the index in the columns of each row.
    """

    origin: int
    columns: dict[str, Sequence[Any]]
    order: list[int]


class BlockReader(Reader):
    """Reads one block, with the visible rows that one snapshot of the catalog gives it."""

    def __init__(self, connection: sqlite3.Connection, segments: Segments, block: Segment) -> None:
        super().__init__(block)
        self._connection, self._segments = connection, segments

    def rows_between(self, after: str, before: str) -> range:
        rows = range(self.segment.length)
        return rows[bisect.bisect_right(rows, after, key=self.id_of) : bisect.bisect_left(rows, before, key=self.id_of)]

    def by_id(self, after: str, before: str, *, newest_first: bool) -> Iterator[tuple[str, int]]:
        rows = self.visible_between(after, before)
        return ((self.id_of(row), row) for row in (reversed(rows) if newest_first else rows))

    def by_number(self, origin: int | None, after: int, upto: int) -> Iterator[tuple[int, int]]:
        """Return (number, row) for the visible rows with numbers in (after, upto], in ascending order.

        The numbers are the sequence numbers of `origin`, or arrival numbers if `origin` is None. All records of a block
        have the same origin, so any other origin has no rows here.
        """
        content = self._content
        if origin not in (None, content.origin):
            return iter(())
        numbers = self._arrivals if origin is None else content.columns["sequence"]

        # Rows are counted in id order, and `order` gives each row's index in the columns. Pair each row with its
        # number, and keep the visible ones.
        pairs = itertools.compress(zip(map(numbers.__getitem__, content.order), itertools.count()), self.visible)
        return iter(sorted(pair for pair in pairs if after < pair[0] <= upto))

    def find(self, column: str, wanted: Probe) -> list[tuple[str, int]]:
        """Return (value, row) for the wanted ids or keys. The block is decoded only if it has one of their hashes."""
        # Many wanted hashes are compared with all of the block's. For a few, a binary search in a sorted, cached copy
        # is quicker: if a hash is there, it is just before the position that `bisect` returns.
        values, hashes = wanted.for_blocks
        if len(hashes) > MAX_BINARY_SEARCHES:
            is_absent = hashes.isdisjoint(self._hashes(column))
        else:
            key = (self.segment.name, column, "sorted")
            sorted_hashes = self._segments.hashes.get(key, lambda: _compact_hashes(sorted(self._hashes(column))))
            is_absent = all(sorted_hashes[bisect.bisect(sorted_hashes, number) - 1] != number for number in hashes)
        if is_absent:
            return []

        pairs = zip(self.values(column, range(self.segment.length)), itertools.count())
        return [(value, row) for value, row in pairs if value in values and self.visible[row]]

    def covered(self, cutoff: Cutoff) -> list[int]:
        """Return the visible rows that a retention cut-off removes, in ascending order."""
        stop = self.rows_between("", just_above(cutoff.bound)).stop
        return sorted(row for _, row in self.by_number(cutoff.origin, -1, cutoff.upto) if row < stop)

    def last_sequences(self, before: str) -> dict[int, int]:
        rows = self.visible_between("", before)
        return {self._content.origin: max(self.values("sequence", rows))} if rows else {}

    def stored(self, rows: Sequence[int]) -> list[Stored]:
        """Return the records in the given rows, each with its origin and arrival number."""
        # Rows are counted in id order, but the columns are in the order of arrival. `order` translates.
        origin, columns, order = self._content
        indices = list(map(order.__getitem__, rows))
        attributes = (map(columns[name].__getitem__, indices) for name in RECORD_COLUMNS)
        records = map(Record._make, zip(*attributes, strict=True))
        return list(map(Stored, records, itertools.repeat(origin), map(self._arrivals.__getitem__, indices)))

    def records(self) -> "Iterator[pa.RecordBatch]":
        """Yield the visible rows as one record batch in id order, without adding the block to the cache."""
        if self.segment.messages:
            yield self.unordered_records().sort_by("id")

    def unordered_records(self) -> "pa.RecordBatch":
        """Return the visible rows as `columns.RECORDS`, in any order."""
        from nodes.storage.segments.parquet.columns import records_of  # noqa: PLC0415 (imports pyarrow)

        origin, columns = _columns(self._connection, self.segment)
        records = records_of(columns | {"origin": [origin] * self.segment.length, "arrival": self._arrivals})
        if not self.segment.mask:
            return records

        # The mask counts rows in id order, but the records are in the order of arrival.
        return records.take(list(itertools.compress(_id_order(columns["id"]), self.visible)))

    def values(self, name: str, rows: Sequence[int]) -> Iterator[Any]:
        """Return one attribute of the records in some rows."""
        _, columns, order = self._content
        return map(columns[name].__getitem__, map(order.__getitem__, rows))

    def members(self) -> "FieldArrays":
        """Return the parsed fields of all rows, also of hidden ones.

        They are cached, because most scans read all blocks.
        """
        import pyarrow as pa  # noqa: PLC0415

        from nodes.storage.segments.arrow.json_field_conversion import split  # noqa: PLC0415 (imports pyarrow)

        def load() -> "tuple[FieldArrays, int]":
            members, _ = split(pa.array(list(self.values("fields", range(self.segment.length))), pa.string()))
            return members, sum(array.get_total_buffer_size() for array in members)

        return self._segments.decoded.get((self.segment.name, "members"), load)

    def may_have_parts(self) -> bool:
        """Return False if no row is a part of a long entry. The result is cached."""

        def load() -> tuple[bool, int]:
            return may_have_part(self._content.columns["fields"]), FLAG_BYTES

        return self._segments.decoded.get((self.segment.name, "parts"), load)

    def columns_within(self, spans: Iterable[Span], names: Sequence[str]) -> list[Sequence[Any]]:
        """Return the named columns of the visible records in `spans`, in the order of arrival.

        Does not cache the block.
        """
        origin, columns = _columns(self._connection, self.segment)
        # A block has one origin. If `spans` lacks that, an empty span selects nothing.
        _, after, upto = next((span for span in spans if span.origin == origin), Span(origin, 0, 0))
        sequences = columns["sequence"]
        # If the sequence numbers are consecutive and no row is hidden, the wanted records are one slice.
        if isinstance(sequences, range) and not self.segment.mask:
            within = slice(bisect.bisect(sequences, after), bisect.bisect(sequences, upto))
            return [columns[name][within] for name in names]

        # The mask counts rows in id order. Translate the visible ones into indices in the order of arrival.
        visible = sorted(itertools.compress(_id_order(columns["id"]), self.visible))
        indices = [index for index in visible if after < sequences[index] <= upto]
        return [list(map(columns[name].__getitem__, indices)) for name in names]

    def id_of(self, row: int) -> str:
        return self._ids[row * ID_CHARACTERS : (row + 1) * ID_CHARACTERS]

    def row_bytes(self, row: int | None = None) -> int:  # noqa: ARG002
        """Return the average size of a row in the whole block."""
        return 1 + self.segment.content_bytes // self.segment.length

    def group_ends(self, *, newest_first: bool) -> Sequence[str]:
        """Return the id at which a read leaves the block, which counts as a single row group."""
        return [self.segment.first_id if newest_first else self.segment.last_id]

    # Internals

    @cached_property
    def _arrivals(self) -> range:
        return range(self.segment.first_arrival, self.segment.last_arrival + 1)

    # Hundreds of blocks may overlap, so what a search needs of each is cached in a compact form.

    @cached_property
    def _ids(self) -> str:
        """The ids of all rows as one text."""
        size = ID_CHARACTERS * self.segment.length
        rows = range(self.segment.length)
        return self._segments.hashes.get(self.segment.name, lambda: ("".join(self.values("id", rows)), size))

    def _hashes(self, name: str) -> Sequence[int]:
        return self._segments.hashes.get(
            (self.segment.name, name), lambda: _compact_hashes(map(hash, self._content.columns[name]))
        )

    @property
    def _content(self) -> _Content:
        size = self.segment.content_bytes + RECORD_BYTES * self.segment.length
        return self._segments.decoded.get(self.segment.name, lambda: (self._decode(), size))

    def _decode(self) -> _Content:
        origin, columns = _columns(self._connection, self.segment)
        return _Content(origin, columns, _id_order(columns["id"]))


def _columns(connection: sqlite3.Connection, block: Segment) -> tuple[int, dict[str, Sequence[Any]]]:
    """Return the origin of a block, and its RECORD_COLUMNS in the order of arrival."""
    return _unpacked(*read(connection, block))


def _unpacked(packed: Packed, header: Header) -> tuple[int, dict[str, Sequence[Any]]]:
    """Combine the two pieces of a block. Returns its origin, and a sequence of values for each attribute of Record."""
    message_ids, texts, fields = packed.columns
    count = len(message_ids)

    # The header omits sequence numbers that are consecutive, and columns in which every record has the default.
    columns: dict[str, Sequence[Any]] = {
        "sequence": header.sequences or range(header.first, header.first + count),
        "id": message_ids,
        "msg": texts,
        "fields": fields,
        **{name: header.optional.get(name) or [RECORD_COLUMNS[name].default] * count for name in _HEADER_COLUMNS},
        "topic": [packed.topic] * count,
    }
    return header.origin, columns


def _id_order(message_ids: Sequence[str]) -> list[int]:
    return sorted(range(len(message_ids)), key=message_ids.__getitem__)
