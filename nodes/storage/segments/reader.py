"""Reads one segment file. Rows are numbered from 0 in the order of their ids."""

import bisect
import contextlib
import itertools
import zlib
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, partial
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from common.protocol.content import Message
from common.protocol.replication import Record
from nodes.storage.batch import Batch
from nodes.storage.members import Members
from nodes.storage.segments import columns
from nodes.storage.segments.catalog import KEYS, Segment
from nodes.storage.segments.columns import FIELD, FOOTER_KEY, HASHES, UNCHANGED, Footer
from nodes.storage.segments.remote import Part
from nodes.storage.segments.store import Segments
from nodes.storage.values import Stored, checksum_of

STEP = 128  # values that an iterator converts to Python objects at once
CHUNK_METADATA_BYTES = 1_000  # memory for the metadata of one column in one row group
VOCABULARY_BYTES = 65_536  # limit on the distinct values of a column that stay cached
OBJECT_BYTES = 600  # memory for a decoded record or a cached array, besides its content
TAIL_BYTES = 32_768  # fetched from the end of an archived file, in the hope that this is its whole footer

_FOOTER = msgspec.json.Decoder(Footer)


class _Metadata(NamedTuple):
    parquet: pq.FileMetaData
    footer: Footer
    leaves: dict[str, list[int]]  # the numbers of the physical columns of each column


class Reader:
    """A segment as one snapshot lists it. Every method raises StoreError if the file is damaged.

    Of an archived segment without a copy, it fetches only the column chunks that it needs; see `Segments.fetch`.
    """

    def __init__(self, segments: Segments, segment: Segment, *, may_wait: bool = True) -> None:
        if reason := segments.damaged.get(segment.name):
            raise segments.report(segment.name, reason)
        self._segments, self.segment, self._may_wait = segments, segment, may_wait

    # Finding visible rows

    def rows_between(self, after: str, before: str) -> range:
        """The rows, also hidden ones, with ids between two exclusive bounds."""
        return range(self._first_row_from(f"{after}\0"), self._first_row_from(before))

    def by_id(self, after: str, before: str, *, newest_first: bool) -> Iterator[tuple[str, int]]:
        """The ids between two exclusive bounds, each with its row."""
        rows, direction = self.rows_between(after, before), -1 if newest_first else 1
        for group in self.groups_of(rows)[::direction]:
            base, end = self.footer.starts[group : group + 2]
            for start in range(max(base, rows.start), min(end, rows.stop), STEP)[::direction]:
                stop = min(start + STEP, end, rows.stop)
                if 1 in (visible := self._visible[start:stop]):
                    ids = self._ids(group)[start - base : stop - base].to_pylist()
                    yield from list(itertools.compress(zip(ids, itertools.count(start)), visible))[::direction]

    def by_number(self, origin: int | None, after: int, upto: int) -> Iterator[tuple[int, int]]:
        """An origin's sequence numbers in (after, upto], each with its row; without an origin, the arrival numbers."""

        def sort() -> pa.RecordBatch:
            numbers = self.column("arrival" if origin is None else "sequence")
            index = pa.record_batch({"number": numbers, "row": pa.arange(0, len(numbers))})
            if origin is not None:
                index = index.filter(pc.equal(self.column("origin"), origin))
            return index.take(pc.sort_indices(index["number"]))

        index = self._cached(("order", origin), sort)
        start, stop = pc.search_sorted(index["number"], pa.array([after, upto], pa.int64()), side="right").to_pylist()
        index = index[start:stop]
        if self.segment.mask:
            index = index.filter(self.mask().take(index["row"]))
        for start in range(0, len(index), STEP):
            yield from _tuples(index.slice(start, STEP))

    def covered(self, origin: int, upto: int, before: str) -> Iterator[tuple[str, int]]:
        """The ids below `before` of an origin's records up to a sequence number, each with its row."""
        stop = self._first_row_from(before)
        for group in self.groups_of(range(stop)):
            base, end = self.footer.starts[group], min(self.footer.starts[group + 1], stop)
            if 1 in self._visible[base:end]:
                part = self._whole_group(group)[: end - base]
                is_covered = pc.and_(pc.equal(part["origin"], origin), pc.less_equal(part["sequence"], upto))
                rows = pc.indices_nonzero(pc.and_(is_covered, self.mask()[base:end]))
                yield from zip(part["id"].take(rows).to_pylist(), pc.add(rows, base).to_pylist(), strict=True)

    def find(self, name: str, wanted: "Probe") -> list[tuple[str, int]]:
        """Those wanted values that the column "id" or "key" has, each with its row."""
        known = self._hashes(f"{name}_hashes")
        nearest = known.take(pc.search_sorted(known[:-1], wanted.hashes))
        if not (is_likely := pc.equal(nearest, wanted.hashes)).true_count:
            return []
        likely, found = wanted.values.filter(is_likely), list[tuple[str, int]]()
        if name == "id":
            groups = {bisect.bisect_left(self.footer.last_ids[:-1], message_id) for message_id in likely.to_pylist()}
            parts = [(self.footer.starts[group], self._ids(group)) for group in sorted(groups)]
        else:
            parts = [(0, self._cached(name, self._keys))]
        for base, values in parts:
            rows = pc.indices_nonzero(pc.is_in(values, likely))
            found += zip(values.take(rows).to_pylist(), (base + row for row in rows.to_pylist()), strict=True)
        return [(value, row) for value, row in found if self._visible[row]]

    def may_have(self, name: str, value: str) -> bool:
        """False if the index of a field shows that no row has a folded value."""
        if HASHES + name not in self._metadata.leaves:
            return True
        return bool(pc.equal(self._hashes(HASHES + name), columns.hashes([value])[0]).true_count)

    # Reading rows

    def stored(self, rows: Sequence[int]) -> list[Stored]:
        """The records in some rows, at least one."""

        def load() -> tuple[list[Stored], int]:
            records = columns.decode(self._take(rows), self.footer.fields)
            stored = [Stored(Record._make(row[:-2]), *row[-2:]) for row in _tuples(records)]
            return stored, records.nbytes + OBJECT_BYTES * len(rows)

        return self._segments.decoded.get((self.segment.name, tuple(rows)), load)

    def identities(self, rows: Sequence[int]) -> list[tuple[str, int, int]]:
        """The id, origin and sequence number of some rows, also of hidden ones."""
        return list(_tuples(self._take(rows).select(["id", "origin", "sequence"])))

    def key_file(self) -> bytes:
        """A Parquet file with only the column `key`, which stands in for an archived segment in lookups of keys."""
        sink = pa.BufferOutputStream()
        options = {"use_dictionary": False, "column_encoding": "DELTA_BYTE_ARRAY", "write_statistics": False}
        pq.write_table(pa.table({"key": self._keys()}), sink, compression="zstd", write_page_checksum=True, **options)
        return bytes(sink.getvalue())

    def checksums(self, after: str, before: str) -> Iterator[tuple[int, int]]:
        """The number of messages between two exclusive ids and the sum of their checksums, for each row group."""

        def compute(group: int) -> pa.Array:
            records = columns.decode(self._read_group(group), self.footer.fields).select(["id", "msg", "fields"])
            return pa.array(itertools.starmap(checksum_of, _tuples(records)), pa.uint32())

        rows = self.rows_between(after, before)
        for group in self.groups_of(rows):
            base, end = self.footer.starts[group : group + 2]
            start, stop = max(base, rows.start), min(end, rows.stop)
            crcs = self._cached(("crc", group), partial(compute, group))[start - base : stop - base]
            crcs = crcs.filter(self.mask()[start:stop])
            yield len(crcs), pc.sum(crcs, min_count=0).as_py()

    def records(self) -> Iterator[pa.RecordBatch]:
        """All visible rows as RECORDS."""
        for group, (start, stop) in enumerate(itertools.pairwise(self.footer.starts)):
            yield columns.decode(self._read_group(group), self.footer.fields).filter(self.mask()[start:stop])

    def column(self, name: str, groups: Sequence[int] | None = None) -> pa.Array:
        """A column of some row groups, by default of all, with hidden rows."""
        groups = range(len(self.footer.first_ids)) if groups is None else groups
        chunks = self._read(groups, [name]).column(0)
        return chunks.chunk(0) if chunks.num_chunks == 1 else chunks.combine_chunks()

    def vocabulary(self, name: str) -> pa.Array | None:
        """The distinct values of a column, with those of hidden rows; None if they are too many to keep in memory."""

        def read() -> pa.Array:
            values = self.column(name).dictionary
            return values if values.nbytes <= VOCABULARY_BYTES else pa.nulls(0)

        return self._cached(("vocabulary", name), read) or None if name in self.footer.dictionaries else None

    def mask(self) -> pa.Array:
        """Whether each row is visible."""
        return pa.Array.from_buffers(pa.uint8(), self.segment.length, [None, pa.py_buffer(self._visible)]).cast("bool")

    def batch(self, after: str, before: str, message: Callable[[Stored], Message]) -> Batch:
        """The visible rows between two exclusive ids, for a scan."""
        return _SegmentBatch(self, self.rows_between(after, before), message)

    # The structure of the file

    @cached_property
    def footer(self) -> Footer:
        """The description of the file."""
        return self._metadata.footer

    def row_bytes(self, row: int | None = None) -> int:
        """The average uncompressed size of a row in the row group of `row`; without one, the largest such average."""
        return max(self.footer.row_bytes) if row is None else self.footer.row_bytes[self.group_of(row)]

    def group_ends(self, *, newest_first: bool) -> Sequence[str]:
        """The ids at which the row groups end, in the direction of a read."""
        return self.footer.first_ids[::-1] if newest_first else self.footer.last_ids

    def group_of(self, row: int) -> int:
        """The row group of a row."""
        return bisect.bisect_right(self.footer.starts, row) - 1

    def groups_of(self, rows: range) -> range:
        """The row groups of consecutive rows."""
        return range(self.group_of(rows[0]), self.group_of(rows[-1]) + 1) if rows else rows

    @cached_property
    def _visible(self) -> bytes:
        return self.segment.visible()

    @cached_property
    def _metadata(self) -> _Metadata:
        def load() -> tuple[_Metadata, int]:
            with self._open(self._footer_parts) as file:
                data = columns.footer_bytes(file)
            if zlib.crc32(data) != self.segment.footer_crc:
                raise self._segments.report(self.segment.name, "the checksum of its footer is wrong")
            parquet = pq.ParquetReader()
            parquet.open(pa.BufferReader(b"PAR1" + data))
            metadata, leaves = parquet.metadata, dict[str, list[int]]()
            for number, path in enumerate(parquet.column_paths):
                leaves.setdefault(path[0], []).append(number)
            size = CHUNK_METADATA_BYTES * metadata.num_columns * (metadata.num_row_groups + 1)
            return _Metadata(metadata, _FOOTER.decode(metadata.metadata[FOOTER_KEY]), leaves), size

        return self._segments.footers.get(self.segment.name, load)

    def _first_row_from(self, bound: str) -> int:
        group = bisect.bisect_left(self.footer.last_ids, bound)
        if group == len(self.footer.last_ids) or bound <= self.footer.first_ids[group]:
            return self.footer.starts[group]
        return self.footer.starts[group] + int(pc.search_sorted(self._ids(group), bound).as_py())

    def _take(self, rows: Sequence[int]) -> pa.RecordBatch:
        ordered = sorted(rows)
        parts = [
            self._whole_group(group).take(pa.array([row - self.footer.starts[group] for row in within], pa.int64()))
            for group, within in itertools.groupby(ordered, self.group_of)
        ]
        taken = pa.concat_batches(parts) if len(parts) > 1 else parts[0]
        return taken if ordered == rows else taken.take(pc.index_in(pa.array(rows), pa.array(ordered)))

    def _hashes(self, name: str) -> pa.Array:
        def load() -> tuple[pa.Array, int]:
            if name == "key_hashes" and self._has_key_file():
                hashes = columns.hashes(self._keys().drop_null().to_pylist()).sort()
            else:
                hashes = self.column(name).drop_null()
            return hashes, hashes.nbytes + OBJECT_BYTES

        return self._segments.hashes.get((self.segment.name, name), load)

    def _has_key_file(self) -> bool:
        return self.segment.is_archived and self._segments.has_copy(self.segment.name + KEYS)

    def _keys(self) -> pa.Array:
        if not self._has_key_file():
            return self.column("key")
        try:
            with pq.ParquetFile(
                self._segments.folder.source(self.segment.name + KEYS), page_checksum_verification=True
            ) as file:
                keys = file.read(use_threads=False).column(0).combine_chunks()
        except (OSError, pa.ArrowException) as error:
            raise self._segments.report(self.segment.name + KEYS, error) from error
        if len(keys) != self.segment.length:
            raise self._segments.report(self.segment.name + KEYS, "a page header is damaged")
        return keys

    def _ids(self, group: int) -> pa.Array:
        return self._cached(("id", group), lambda: self.column("id", [group]))

    def _whole_group(self, group: int) -> pa.RecordBatch:
        return self._cached(group, lambda: self._read_group(group))

    def _read_group(self, group: int) -> pa.RecordBatch:
        """The columns that `columns.decode` needs. Even an empty one takes time to read."""
        ids = self._ids(group)
        known = {"id": ids}
        if not self.segment.keyed:
            zeros = pa.repeat(0, len(ids))
            known |= {"key": pa.nulls(len(ids), pa.string()), "term": zeros, "arrived_ms": zeros}
        if not self.footer.has_overflow:
            known["overflow"] = pa.nulls(len(ids), columns.OVERFLOW_TYPE)
        names = [*UNCHANGED, *(FIELD + name for name in self.footer.fields), "layout", "verbatim", "overflow"]
        (rest,) = self._read([group], [name for name in names if name not in known]).combine_chunks().to_batches()
        return pa.record_batch([*known.values(), *rest.columns], [*known, *rest.column_names])

    def _cached(self, key: object, read: Callable[[], Any]) -> Any:
        def load() -> tuple[Any, int]:
            value = read()
            return value, value.get_total_buffer_size() + OBJECT_BYTES * getattr(value, "num_columns", 1)

        return self._segments.decoded.get((self.segment.name, key), load)

    def _read(self, groups: Sequence[int], names: Sequence[str]) -> pa.Table:
        metadata, footer, leaves = self._metadata
        dictionaries = [leaves[name][0] for name in names if name in footer.dictionaries]
        numbers = [number for name in names for number in leaves[name]]
        with self._open(lambda: [_chunk_of(metadata, group, number) for group in groups for number in numbers]) as file:
            parquet = pq.ParquetReader()
            parquet.open(file, metadata=metadata, read_dictionary=dictionaries, page_checksum_verification=True)
            table = parquet.read_row_groups(groups, column_indices=numbers, use_threads=False)
        if len(table) != sum(footer.starts[group + 1] - footer.starts[group] for group in groups):
            raise self._segments.report(self.segment.name, "a page header is damaged")  # it has no checksum
        return table

    @contextlib.contextmanager
    def _open(self, needed: Callable[[], Sequence[Part]]) -> Iterator[pa.NativeFile]:
        try:
            with self._file(needed) as file:
                yield file
        except (OSError, pa.ArrowException) as error:
            raise self._segments.report(self.segment.name, error) from error

    def _file(self, needed: Callable[[], Sequence[Part]]) -> pa.NativeFile:
        """The file on the disk, or else one in memory that has only the needed parts of the bucket's object."""
        try:
            source = self._segments.folder.source(self.segment.name)
            return pa.BufferReader(source) if isinstance(source, bytes) else pa.OSFile(str(source))
        except FileNotFoundError:
            if not self.segment.is_archived:
                raise
        parts, sparse = needed(), bytearray(self.segment.size_bytes)
        for (start, end), data in zip(parts, self._fetch(parts), strict=True):
            sparse[start:end] = data
        return pa.BufferReader(pa.py_buffer(sparse))

    def _footer_parts(self) -> list[Part]:
        size = self.segment.size_bytes
        tail = (max(size - TAIL_BYTES, 0), size)
        start = max(size - 8 - int.from_bytes(self._fetch([tail])[0][-8:-4], "little"), 0)
        return [tail] if start >= tail[0] else [(start, tail[0]), tail]

    def _fetch(self, parts: Sequence[Part]) -> list[bytes]:
        return self._segments.fetch(self.segment, parts, may_wait=self._may_wait)


class Probe:
    """Ids or keys that are looked up in several segments."""

    def __init__(self, values: Sequence[str]) -> None:
        hashes = columns.hashes(values)
        order = pc.sort_indices(hashes)  # binary searches in ascending order hit the processor's cache
        self.values, self.hashes = pa.array(values, pa.string()).take(order), hashes.take(order)


class _SegmentBatch(Batch):
    """The visible ones among consecutive rows of a segment."""

    def __init__(self, reader: Reader, rows: range, message: Callable[[Stored], Message]) -> None:
        self._reader, self._rows, self._message = reader, rows, message
        self._mask = reader.mask().slice(rows.start, len(rows)) if reader.segment.mask else None
        self._arrays: dict[str, pa.Array] = {}
        self.columns = reader.footer.fields

    def __len__(self) -> int:
        return len(self._rows) if self._mask is None else int(self._mask.true_count)

    def ids(self) -> pa.Array:
        return self._column("id")

    def times(self) -> pa.Array:
        return self._column("time").view(pa.int64())

    def texts(self) -> pa.Array:
        return self._column("msg")

    def levels(self) -> pa.Array:
        return self._column("level")

    def field(self, name: str) -> pa.Array | None:
        return self._column(FIELD + name) if name in self.columns else super().field(name)

    def vocabulary(self, name: str) -> pa.Array | None:
        return self._reader.vocabulary(FIELD + name)

    def may_have(self, name: str, value: str) -> bool:
        return self._reader.may_have(name, value)

    def is_text(self, name: str) -> pa.Array:
        layout, code = self._column("layout"), 2 * self._reader.footer.fields.index(name) + 1
        return pc.match_substring(layout.dictionary, bytes([code])).take(layout.indices)

    def overflow(self) -> Members:
        return self._overflow

    def messages(self, rows: Sequence[int]) -> list[Message]:
        return list(map(self._message, self._reader.stored(self._in_file(rows)))) if rows else []

    @cached_property
    def _overflow(self) -> Members:
        lists = self._column("overflow") if self._reader.footer.has_overflow else pa.array([], columns.OVERFLOW_TYPE)
        names, values, is_text = lists.flatten().flatten()
        return Members(lists.value_parent_indices(), names.dictionary_encode(), values.dictionary_encode(), is_text)

    def _in_file(self, rows: Sequence[int]) -> list[int]:
        if self._mask is not None:
            rows = pc.indices_nonzero(self._mask).take(pa.array(rows, pa.int64())).to_pylist()
        return [self._rows[row] for row in rows]

    def _column(self, name: str) -> pa.Array:
        if name not in self._arrays:
            groups = self._reader.groups_of(self._rows)
            skipped = self._rows.start - self._reader.footer.starts[groups[0]]
            array = self._reader.column(name, groups).slice(skipped, len(self._rows))
            self._arrays[name] = array if self._mask is None else array.filter(self._mask)
        return self._arrays[name]


def _chunk_of(metadata: pq.FileMetaData, group: int, column: int) -> Part:
    chunk = metadata.row_group(group).column(column)
    start = chunk.dictionary_page_offset if chunk.has_dictionary_page else chunk.data_page_offset
    return start, start + chunk.total_compressed_size


def _tuples(batch: pa.RecordBatch) -> Iterator[Any]:
    return zip(*(column.to_pylist() for column in batch.columns), strict=True)
