"""Reads one segment file, from the disk or from byte ranges that were fetched from the archive's bucket.

A file is ordered by id, and divided into Parquet row groups, called `group` here. A *chunk* is one column of one row
group. A *part* is a range of row groups with one search index. A normal file is one part, and its `footer.parts` is
empty. A large file lists its parts there, and is read part by part, so a read costs about what it does in a normal
file. Rows that were erased or have expired stay in the file, but are *hidden* by a mask in the catalog.

A read never waits for the bucket. It raises NotFetchedError, and the caller fetches the bytes and repeats the read.

No byte is decoded unless a checksum covers it: the catalog has that of the footer, and the footer those of the column
chunks. Arrow gets only the copy in memory that was verified, never the file.
"""

import bisect
import contextlib
import heapq
import itertools
import sys
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property, lru_cache, partial
from operator import attrgetter
from typing import Any, NamedTuple, cast

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from common import ids
from common.errors import DamagedError, StoreError
from nodes.storage.segments.arrow.json_field_conversion import narrowed
from nodes.storage.segments.bucket_range_reads import (
    CHECKSUMS,
    DAMAGED,
    FAILED,
    ByteRange,
    Fetch,
    Fetched,
    NotFetchedError,
    extent_of,
    in_reads,
)
from nodes.storage.segments.catalog import Segment, Span, is_intact
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.hourly_checksums import Sums, sums_of
from nodes.storage.segments.index.loading import parts_of
from nodes.storage.segments.index.part_index_reader import PartIndex
from nodes.storage.segments.parquet import (
    chunk_checksums,
    columns,
    dictionaries,
    field_columns,
    footers,
    pages,
    sparse_file_buffers,
)
from nodes.storage.segments.parquet.columns import FIELD, RECORDS, UNCHANGED, Footer, tuples
from nodes.storage.segments.reader_interface import Probe, Reader
from nodes.storage.segments.search_match_cache import PartMatches
from nodes.storage.value_types import OPTIONAL_COLUMNS, RECORD_COLUMNS, Cutoff, Stored, just_above

STEP = 128  # An iterator converts this many values to Python objects at once.
CHUNK_METADATA_BYTES = 1_000  # The metadata of one chunk take about this much memory.
OBJECT_BYTES = 600  # A decoded record or a cached array takes about this much memory besides its content.
FEW_ROWS = 200  # The checksums of more rows than this are computed and cached by row group.
RARE_ROWS = 8  # So few matches are cached apart from the row groups that a search decodes, which would evict them.
STRETCH_ROWS = 1_024  # A stretch has this many consecutive rows, which are decoded and cached together.
FEW_GROUPS = 8  # Ids in so many row groups are looked up there, because hashing all ids of a file takes longer.
CACHED_TEXT_GROUPS = 4  # A read of more texts is part of a long scan, which would only flush the cache.
# The end of an object is fetched in one request, as the least of these shares that is expected to have what is needed.
FOOTER_SHARE = 1 / 50
INDEX_SHARE = 1 / 4
TAIL_SHARES = (FOOTER_SHARE, INDEX_SHARE, 1 / 2, 1)
TAIL_BYTES = 32_768  # Such a request fetches at least this much.

_KEY_COLUMNS = ("key", "term", "arrived_ms")  # have their defaults in a record without a key
_FOOTER = msgspec.json.Decoder(Footer)


class _Metadata(NamedTuple):
    parquet: pq.FileMetaData | bytes  # of a large file it is not parsed
    footer: Footer
    leaves: dict[str, list[int]]  # the numbers of the physical columns of each column


class FileReader(Reader):
    """A file or an object as one snapshot lists it. It needs no connection.

    Args:
        segments: the files and caches.
        segment: the entry in the catalog.
        fetched: parts of objects that the caller has fetched.
    """

    def __init__(self, segments: Segments, segment: Segment, fetched: Fetched) -> None:
        segments.require_intact(segment.name)
        super().__init__(segment)
        self._segments, self._fetched = segments, fetched
        self._mask: tuple[Segment, pa.Array] | None = None

    # Finding rows

    def rows_between(self, after: str, before: str) -> range:
        """Return the rows, hidden ones included, whose ids lie between two exclusive bounds."""
        return range(self._first_row_from(f"{after}\0"), self._first_row_from(before))

    def by_id(self, after: str, before: str, *, newest_first: bool) -> Iterator[tuple[str, int]]:
        """Yield (id, row) for the visible rows between two exclusive ids. A row group is read when it is reached."""
        rows = self.rows_between(after, before)
        direction = -1 if newest_first else 1
        for group in self.groups_of(rows)[::direction]:
            # Go through the wanted rows of this group STEP at a time, so that a short read converts few ids to Python.
            group_start, group_stop = self.footer.starts[group : group + 2]
            for start in range(max(group_start, rows.start), min(group_stop, rows.stop), STEP)[::direction]:
                stop = min(start + STEP, group_stop, rows.stop)
                visible = self.visible[start:stop]
                if 1 in visible:
                    # The group's ids are indexed from its first row. `compress` keeps the pairs whose byte in `visible`
                    # is 1.
                    message_ids = self._ids(group)[start - group_start : stop - group_start].to_pylist()
                    pairs = list(itertools.compress(zip(message_ids, itertools.count(start)), visible))
                    yield from pairs[::direction]

    def times_in(self, group: int) -> pa.Array:
        """Return the times of one row group, in milliseconds. They are cached."""
        return self._cached(("time", group), lambda: self.column("time", [group]).view(pa.int64()))

    def id_of(self, row: int) -> str:
        """Return the id in a row. This decodes and caches the ids of its whole row group."""
        group = self.group_of(row)
        return str(self._ids(group)[row - self.footer.starts[group]].as_py())

    def by_number(self, origin: int | None, after: int, upto: int) -> Iterator[tuple[int, int]]:
        """Iterate over (number, row) for the visible rows with numbers in (after, upto], in ascending order.

        The numbers are the sequence numbers of `origin`, or the arrival numbers if that is None. A part is sorted when
        it is reached, and its order is cached.
        """
        # Only a large file lists parts in its footer. A normal file is a single one.
        if not self.footer.parts:
            return self._by_number(self.parts[0], origin, after, upto)
        # The merge takes the first pair of every source at once. A placeholder with the row -1 keeps it from reading a
        # part before it has reached the part's lowest number.
        sources = [
            itertools.chain([(lowest, -1)], self._by_number(part, origin, after, upto))
            for lowest, part in self.parts_by_number(origin, after, upto)
        ]
        return (pair for pair in heapq.merge(*sources) if pair[1] >= 0)

    def parts_by_number(self, origin: int | None, after: int, upto: int) -> list[tuple[int, range]]:
        """Return the parts that may have visible rows with numbers in (after, upto]; see `by_number` for the numbers.

        The result has (lower bound of the part's numbers, its row groups) pairs, sorted by that bound.
        """
        if not self.footer.parts:  # A normal file is one part, and its footer has no bounds that could rule it out.
            return [(after + 1, self.parts[0])]
        reached = []
        for groups, part in zip(self.parts, self.footer.parts, strict=True):
            bounds = part.arrivals if origin is None else part.sequences.get(origin)
            if not bounds:  # This part has no records of the origin.
                continue
            lowest, highest = bounds
            if after < highest and lowest <= upto and self._shows_any(groups):
                reached.append((lowest, groups))
        return sorted(reached, key=lambda pair: pair[0])

    def number_order(self, part: range, origin: int | None, after: int, upto: int) -> pa.RecordBatch:
        """Return the visible rows of one part whose numbers lie in (after, upto], sorted by number.

        The numbers are the sequence numbers of `origin`, or the arrival numbers if that is None. The result has the
        columns `number`, `row` and `bytes`, which is the estimated size of the row.
        """

        def sort() -> pa.RecordBatch:
            """Build the table of (number, row, bytes) for all rows of the part and the origin, sorted by number."""
            self.require(["arrival"] if origin is None else ["origin", "sequence"], part)
            numbers = self.column("arrival" if origin is None else "sequence", part)
            rows = self.rows_of(part)
            starts = self.footer.starts

            # The footer has one estimated row size for each row group, which is repeated for all of its rows.
            sizes = pa.array(self.footer.row_bytes, pa.int32())
            sizes = pa.concat_arrays([pa.repeat(sizes[group], starts[group + 1] - starts[group]) for group in part])
            row_numbers = pa.arange(rows.start, rows.stop).cast(pa.int32())
            index = pa.record_batch({"number": numbers, "row": row_numbers, "bytes": sizes})
            if origin is not None:
                index = index.filter(pc.equal(self.column("origin", part), origin))
            return index.take(pc.sort_indices(index["number"]))

        # The sorted table is cached with its hidden rows. Cut it to (after, upto], and then drop those.
        index = self._cached(("order", origin, part), sort)
        start, stop = pc.search_sorted(index["number"], pa.array([after, upto], pa.int64()), side="right").to_pylist()
        index = index[start:stop]
        return index.filter(self.mask().take(index["row"])) if self.segment.mask else index

    def within(self, spans: Sequence[Span]) -> bytes:
        """Select the visible rows whose records lie in any of `spans`, which are ranges of origins' sequence numbers.

        Returns one byte for each row of the file: 1 if it is selected, and otherwise 0. It works one *part* (a series
        of row groups) at a time, and does not read a part whose bounds in the footer rule out every span.
        """

        def reaches(span: Span, bounds: tuple[int, int] | None) -> bool:
            if not bounds:
                return False
            lowest, highest = bounds
            return span.after < highest and lowest <= span.upto

        flags = bytearray(self.segment.length)
        for groups, part in itertools.zip_longest(self.parts, self.footer.parts or ()):
            # Only a large file has bounds for each part, which can rule spans out. In a normal one, `part` is None.
            reaching = [span for span in spans if not part or reaches(span, part.sequences.get(span.origin))]
            if not (reaching and self._shows_any(groups)):
                continue

            # Flag the rows of this part that lie in any of the spans.
            self.require(["origin", "sequence"], groups)
            origins = self.column("origin", groups)
            sequences = self.column("sequence", groups)
            is_in_span = pa.repeat(pa.scalar(value=False), len(sequences))
            for origin, after, upto in reaching:
                is_between = pc.and_(pc.greater(sequences, after), pc.less_equal(sequences, upto))
                is_in_span = pc.or_(is_in_span, pc.and_(pc.equal(origins, origin), is_between))

            # Copy the flags of the visible ones into the result, as one byte for each row.
            rows = self.rows_of(groups)
            is_selected = pc.and_(is_in_span, self.mask()[rows.start : rows.stop])
            as_bytes = is_selected.fill_null(fill_value=False).cast(pa.uint8())
            _, values = as_bytes.buffers()  # The first buffer flags the nulls.
            flags[rows.start : rows.stop] = values.slice(as_bytes.offset, len(as_bytes)).to_pybytes()
        return bytes(flags)

    def covered(self, cutoff: Cutoff) -> list[int]:
        """Return the visible rows that a retention cut-off removes.

        Those are the rows of the cut-off's origin with an id up to `cutoff.bound` and a sequence number up to
        `cutoff.upto`.
        """
        rows = list[int]()

        # `start` is the row at which each part begins.
        for start, numbers in self._numbers_before(just_above(cutoff.bound)):
            is_covered = pc.and_(
                pc.equal(numbers["origin"], cutoff.origin), pc.less_equal(numbers["sequence"], cutoff.upto)
            )
            within = pc.indices_nonzero(pc.and_(is_covered, self.mask().slice(start, len(numbers))))
            rows += pc.add(within.cast(pa.int64()), start).to_pylist()
        return rows

    def last_sequences(self, before: str) -> dict[int, int]:
        """Return the highest sequence number of each origin among the visible rows with ids below `before`."""
        pairs = list[tuple[int, int]]()
        for start, numbers in self._numbers_before(before):
            visible = pa.table(numbers.filter(self.mask().slice(start, len(numbers))))
            pairs += tuples(visible.group_by("origin", use_threads=False).aggregate([("sequence", "max")]))
        return dict(sorted(pairs))

    def candidates(self, column: str, wanted: Probe) -> list[str]:
        """Narrow the wanted ids or keys down to those that the file may have. There may be false positives.

        It compares hashes. Those of the keys are stored in the file, but those of the ids must be computed by reading
        all ids. If that is not worth it, this only drops the ids that are outside the bounds of every row group.
        """
        if column == "id" and self._segments.hashes.peek((self.segment.name, column)) is None:
            by_group = self._ids_by_group(wanted.values)

            # Searching a few row groups directly is cheaper than hashing all ids, unless the file is small and many ids
            # are wanted. For a file in the bucket, hashing would also download all its ids.
            is_few = len(by_group) <= FEW_GROUPS and (len(self.parts) > 1 or len(wanted.values) <= FEW_ROWS)
            if is_few or self._segments.is_remote(self.segment):
                return list(itertools.chain.from_iterable(by_group.values()))

        # Look up each wanted hash among the file's sorted hashes, and keep the values whose hash is there.
        values, hashes = wanted.for_files(column)
        file_hashes = self.hashes(column)
        if not len(file_hashes):
            return []
        positions = pc.search_sorted(file_hashes[:-1], hashes)  # Without the last hash, no position is beyond the end.
        return list(values.filter(pc.equal(file_hashes.take(positions), hashes)).to_pylist())

    def find(self, column: str, wanted: Probe) -> list[tuple[str, int]]:
        """Return (value, row) for each wanted id or key that a visible row has. `column` is "id" or "key"."""
        if not (likely := self.candidates(column, wanted)):
            return []
        pairs = self._find_ids(likely) if column == "id" else self._find_keys(likely)
        return [(value, row) for value, row in pairs if not self.segment.mask or self.visible[row]]

    @cached_property
    def indexes(self) -> Sequence[PartIndex]:
        """The search index of each part; empty if the file has no usable one. Its sections are read on demand."""
        return self.stored_indexes() or []

    def stored_indexes(self) -> Sequence[PartIndex] | None:
        """Like `indexes`, but None if the file has no index at all, and empty if the format of its index is too old."""
        # With a method of this reader, the indexes would form a cycle, and a later query would have to collect it.
        separate = FileReader(self._segments, self.segment, self._fetched)
        indexes = parts_of(self._segments, self.segment, separate._read_end)
        if indexes is None and self.footer.has_index:
            raise self._segments.report(self.segment.name, "the end of its index is damaged")
        return indexes

    # Reading rows

    def stored(self, rows: Sequence[int]) -> list[Stored]:
        """Decode the records in the given rows, and cache the result."""

        def load() -> tuple[list[Stored], int]:
            records = self.records_in(rows)
            return columns.stored_of(records), records.nbytes + OBJECT_BYTES * len(rows)

        # Decoded records normally go into the cache `decoded`. But a request for only a few rows is probably for the
        # matches of a search, and the row groups that the search decodes would soon evict them from there. So those are
        # kept in the cache `columns` instead.
        cache = self._segments.columns if len(rows) <= RARE_ROWS else self._segments.decoded
        return cache.get((self.segment.name, tuple(rows)), load)

    def without_texts(self, rows: Sequence[int]) -> list[Stored]:
        """Return the records in some ascending rows, with empty texts. The column of the texts is not read."""
        stored = []
        for group, within in self._rows_by_group(rows):
            empty_texts = pa.repeat(pa.scalar("", RECORDS.field("msg").type), len(within))
            batch = self._read_group(group, {"msg": empty_texts}, within=within)
            stored += columns.stored_of(field_columns.decode(batch, self.footer.fields))
        return stored

    def rare_texts(self, rows: Sequence[int]) -> pa.Array:
        """Return the texts of a few ascending rows, at most RARE_ROWS.

        Each text is cached separately, because a search that has matched these rows will soon ask for their whole
        messages.
        """
        texts = {row: self._rare_text(row) for row in rows}
        if missing := [row for row, text in texts.items() if text is None]:
            for row, text in zip(missing, self.cells(missing, ["msg"])[0].to_pylist(), strict=True):
                texts[row] = text
                size = sys.getsizeof(text) + OBJECT_BYTES
                self._segments.columns.put((self.segment.name, "text of", row), text, size)
        return pa.array(texts.values(), pa.string())

    def records_in(self, rows: Sequence[int]) -> pa.RecordBatch:
        """Decode the given rows, at least one, into a batch with the schema RECORDS, in the given order.

        The result is not cached, so that a long read does not evict its own row groups.
        """
        ordered = sorted(rows)
        pieces = [piece for group, within in self._rows_by_group(ordered) for piece in self._decode(group, within)]
        records = pa.concat_batches(pieces) if len(pieces) > 1 else pieces[0]

        # They were decoded in ascending order. Put them back into the caller's order if that differs.
        return records if ordered == rows else records.take(pc.index_in(pa.array(rows), pa.array(ordered)))

    def sums(self, rows: Sequence[int]) -> list[Sums]:
        """Return (hour, number of messages, sum of their checksums) for the given rows.

        For many rows, it computes and caches the checksums of their whole row groups. An hour may occur more than once.
        """
        if len(rows) <= FEW_ROWS:
            return super().sums(rows)

        def checksums(group: int) -> pa.Array:
            records = field_columns.decode(self._read_group(group, {"id": self._ids(group)}), self.footer.fields)
            return pa.array([crc for _, crc in columns.checksums(records)], pa.uint32())

        sums = []
        for group, within in self._rows_by_group(sorted(rows)):
            crcs = self._cached(("crc", group), partial(checksums, group)).take(within)
            sums += sums_of(zip(self._ids(group).take(within).to_pylist(), crcs.to_pylist(), strict=True))
        return sums

    def identities(self, rows: range) -> pa.RecordBatch:
        """Return the columns that identify the visible records among `rows`, without their texts and fields.

        The columns are `id`, `origin`, `sequence`, `key`, `arrival` and `row`.
        """
        groups = self.groups_of(rows)

        # Read the whole row groups, and cut `rows` out of them. Then add the row numbers, and drop the hidden rows.
        table = self.table(groups, ["id", "origin", "sequence", "key", "arrival"]).combine_chunks()
        part = table.to_batches()[0].slice(rows.start - self.footer.starts[groups[0]], len(rows))
        return part.append_column("row", pa.arange(rows.start, rows.stop)).filter(self.mask()[rows.start : rows.stop])

    def records(self) -> Iterator[pa.RecordBatch]:
        """Yields one row group at a time."""
        return (field_columns.decode(rows, self.footer.fields) for rows in self.visible_rows())

    def visible_rows(self) -> Iterator[pa.RecordBatch]:
        """Yield the visible rows of each row group that has some, in the columns of the file. Nothing is cached."""
        for group, (start, stop) in enumerate(itertools.pairwise(self.footer.starts)):
            if 1 in self.visible[start:stop]:
                rows = self._read_group(group, {}, ["time", "level"])
                yield rows.filter(self.mask()[start:stop]) if self.segment.mask else rows

    def table(self, groups: Sequence[int], names: Sequence[str]) -> pa.Table:
        """Return some columns of some row groups, with hidden rows."""
        tables = list(self._tables(groups, names))
        return tables[0] if len(tables) == 1 else pa.concat_tables(tables)

    def column(self, name: str, groups: Sequence[int] | None = None) -> pa.Array:
        """Read one column of some row groups, by default of all, as a single array. It includes the hidden rows."""
        groups = range(len(self.footer.first_ids)) if groups is None else groups
        arrays = self.table(groups, [name]).column(0)
        if arrays.num_chunks == 1:
            return arrays.chunk(0)
        return arrays.unify_dictionaries().combine_chunks()  # Alone, the second step takes twice as long with nulls.

    def scanned_column(self, name: str, groups: Sequence[int]) -> pa.Array:
        """Read a column for a query, like `column`. Dictionary-encoded columns are small, so those are cached.

        So are the times of a normal segment. It has all services, so every panel of a dashboard reads it.
        """
        if name == "time" and not self.segment.run_set and len(groups) > 1:
            return self._cached((name, *groups), partial(self.column, name, groups))
        if name not in self.footer.dictionaries:
            return self.column(name, groups)

        def decode() -> pa.Array:
            # `EncodedField` is a faster decoder for the columns of fields. It gives None for chunks that it cannot
            # handle.
            field = dictionaries.EncodedField.of(self.stored_chunks(name, groups)) if name.startswith(FIELD) else None
            return field.cells() if field else self.column(name, groups)

        return self.cached_column((self.segment.name, name, *groups), decode)

    def cached_column(self, key: tuple[object, ...], decode: Callable[[], pa.Array]) -> pa.Array:
        """Return the cached array for `key`, or call `decode` and cache its result in compact form.

        The key must contain the names of the files that the array comes from, so that it is discarded with them.
        """

        def load() -> tuple[pa.Array, int]:
            array = decode()
            if isinstance(array, pa.DictionaryArray):
                array = narrowed(array)
            return array, array.get_total_buffer_size() + 2 * OBJECT_BYTES

        return self._segments.columns.get(key, load)

    def stored_chunks(self, name: str, groups: Sequence[int]) -> list[dictionaries.ColumnChunk]:
        """Return the compressed bytes of a column in each of the row groups, verified but not decoded."""
        starts = self.footer.starts

        # `image` is a buffer with the file's layout, and `places` has the byte range of each row group's chunk in it.
        with self._verified(groups, [name]) as (image, places):
            return [
                dictionaries.ColumnChunk(starts[group + 1] - starts[group], bytes(image[start:end]))
                for group, (start, end) in zip(groups, places, strict=True)
            ]

    def texts(self, groups: Sequence[int], *, may_cache: bool = True) -> Iterator[pa.Array]:
        """Return the texts of each row group, decoded on demand.

        A few are cached, because a page decodes its matches next.
        """
        if may_cache and len(groups) <= CACHED_TEXT_GROUPS:
            return (self._cached(("msg", group), partial(self.column, "msg", [group])) for group in groups)
        return (table.column(0).chunk(0) for table in self._tables(groups, ["msg"], by_group=True))

    def groups_lacking(self, name: str, groups: Sequence[int], word: bytes) -> list[int]:
        """Return row groups in which no value of the column `name` contains `word`. The list need not be complete.

        It searches the decompressed pages without decoding their values. It skips cached groups, and gives up as soon
        as most groups turn out to have the word.
        """
        lacking: list[int] = []
        uncached = [group for group in groups if not self._is_cached((name, group))]
        if not uncached:
            return lacking
        with self._verified(uncached, [name]) as (image, byte_ranges):
            for tried, (start, end) in enumerate(byte_ranges):
                # Give up if most groups so far have the word. The caller must decompress those again, so searching them
                # here only adds work.
                if 2 * len(lacking) < tried:
                    break
                if not pages.may_contain(image[start:end], word):
                    lacking.append(uncached[tried])
        return lacking

    def forget_texts(self, group: int) -> None:
        """Remove what `texts` has cached for a row group."""
        self._segments.decoded.discard((self.segment.name, ("msg", group)))

    def cells(self, rows: Sequence[int], names: Sequence[str]) -> pa.Table:
        """Return some columns of a few ascending rows."""
        by_group = dict(self._rows_by_group(rows))
        self.require(names, list(by_group))  # in one round trip to the bucket
        return pa.concat_tables(self._read_rows(group, within, names) for group, within in by_group.items())

    def matches(self, rows: range) -> PartMatches:
        return PartMatches(self._segments.matches, self.segment.name, rows)

    def corrected_levels(self, group: int) -> pa.Array | None:
        """Return what `keep_levels` has cached for a row group, or None."""
        return self._segments.indexes.peek((self.segment.name, group, "levels"))

    def keep_levels(self, group: int, levels: pa.Array) -> None:
        """Cache the present levels of a row group of other rules; an empty array if they are the stored ones."""
        self._segments.indexes.put((self.segment.name, group, "levels"), levels, levels.nbytes + OBJECT_BYTES)

    def mask(self) -> pa.Array:
        """Return a boolean array that says for each row of the file whether it is visible."""
        # `Reader.showing` gives a copy of this reader another `segment`, and the cached mask is then outdated.
        if self._mask is None or self._mask[0] is not self.segment:
            # The catalog has a mask only if some rows are hidden. `visible` is that mask with one byte for each row.
            if self.segment.mask:
                mask = pa.Array.from_buffers(pa.uint8(), self.segment.length, [None, pa.py_buffer(self.visible)])
            else:
                mask = pa.repeat(pa.scalar(value=True), self.segment.length)
            self._mask = self.segment, mask.cast("bool")
        return self._mask[1]

    def hashes(self, column: str) -> pa.Array:
        """Return the sorted hashes of the column "id" or "key". They stay in a cache of their own.

        The hashes of ids are computed on demand, because stored ones would take a tenth of a file.
        """

        def load() -> tuple[pa.Array, int]:
            if column == "id":
                hashes = pa.concat_arrays([columns.id_hashes(self.column("id", part)) for part in self.parts]).sort()
            else:
                # The file stores these already sorted, and padded with nulls to its number of rows.
                hashes = self.column("key_hashes").drop_null()
            return hashes, hashes.nbytes + OBJECT_BYTES

        return self._segments.hashes.get((self.segment.name, column), load)

    # Fetching

    @property
    def is_local(self) -> bool:
        return not self._segments.is_remote(self.segment)

    def require(self, names: Sequence[str] | None, groups: Sequence[int] | None = None) -> None:
        """Raise NotFetchedError unless the columns `names` of the row groups `groups` are on the disk or were fetched.

        None stands for all columns, or all groups. Calling this before several reads fetches their bytes in one round
        trip.
        """
        if self.is_local:
            return
        if names is None and groups is None:
            self._require_fetched([(0, self.segment.size_bytes)], ())
            return

        # Fill in the defaults, and leave out the columns that this file lacks.
        leaves = self._metadata.leaves
        if groups is None:
            groups = range(len(self.footer.first_ids))
        names = list(leaves) if names is None else [name for name in names if name in leaves]

        # If the footer has no checksums, computing them needs the whole object. This call asks for that download if
        # necessary. It is skipped for large files (those with parts), because a read-ahead must not download many of
        # them at once.
        if groups and not self.footer.parts:
            self._checksums(names, min(groups))
        self._require_fetched(self._chunks(groups, names), names, min(groups, default=None))

    def require_parts(self, rows: range) -> None:
        """Raise NotFetchedError unless all columns of the parts that contain `rows` are on the disk or were fetched."""
        if self._segments.is_remote(self.segment):
            groups = self.groups_of(rows)
            parts = range(self.part_of(groups[0]).start, self.part_of(groups[-1]).stop)
            self.require(None, parts if self.footer.parts else None)

    # The structure of the file

    @cached_property
    def footer(self) -> Footer:
        return self._metadata.footer

    @cached_property
    def parts(self) -> list[range]:
        """The row groups of each part."""
        counts = [part.groups for part in self.footer.parts] or [len(self.footer.first_ids)]
        return list(itertools.starmap(range, itertools.pairwise(itertools.accumulate(counts, initial=0))))

    def part_of(self, group: int) -> range:
        """Return the element of `parts` that contains a row group."""
        return self.parts[bisect.bisect_right(self.parts, group, key=attrgetter("start")) - 1]

    def rows_of(self, groups: range) -> range:
        """Return the rows of consecutive row groups."""
        return range(self.footer.starts[groups.start], self.footer.starts[groups.stop])

    def row_bytes(self, row: int | None = None) -> int:
        """Return the average row size in the row group of `row`.

        Without a row, return the largest average of any group.
        """
        return max(self.footer.row_bytes) if row is None else self.footer.row_bytes[self.group_of(row)]

    def stored_bytes(self, group: int) -> int:
        """Return the compressed size of a row group."""
        return sum(end - start for start, end in self._chunks([group], list(self._metadata.leaves)))

    def group_ends(self, *, newest_first: bool) -> Sequence[str]:
        """Return the id at which a read leaves each row group, in the order in which it reads them."""
        return self.footer.first_ids[::-1] if newest_first else self.footer.last_ids

    def group_of(self, row: int) -> int:
        return bisect.bisect_right(self.footer.starts, row) - 1

    def groups_of(self, rows: range) -> range:
        """Return the row groups of consecutive rows."""
        return range(self.group_of(rows[0]), self.group_of(rows[-1]) + 1) if rows else rows

    @cached_property
    def _metadata(self) -> _Metadata:
        """The verified and parsed footer, from the shared cache if it is there."""

        def load() -> tuple[_Metadata, int]:
            """Read the footer from the end of the file, verify and parse it, and estimate its size in memory."""
            # A Parquet file ends with its footer, four bytes for the footer's length, and four of magic.
            end = self.segment.size_bytes
            length = int.from_bytes(self._read_end(end - 8, end - 4, FOOTER_SHARE), "little") + 8
            data = self._read_end(end - length, end, FOOTER_SHARE) if length <= end else b""
            if zlib.crc32(data) != self.segment.footer_crc:
                raise self._segments.report(self.segment.name, "the checksum of its footer is wrong")

            # `Footer` is this project's own description of the file, which is stored as JSON within Parquet's footer.
            footer = _FOOTER.decode(footers.description(data))
            # A large file has a long Parquet footer. Keep it as bytes, and parse only the schema, to number the
            # physical columns (`leaves`). `_parquet` parses the row groups of one part when they are needed.
            if footer.parts:
                leaves = _leaves_in_schema(footers.schema_only(data, footer.offsets))
                return _Metadata(data, footer, leaves), len(data) + OBJECT_BYTES * (len(footer.starts) + len(leaves))
            parquet, size = _parse(data)
            return _Metadata(parquet.metadata, footer, _leaves_of(parquet)), size

        return self._segments.footers.get(self.segment.name, load)

    def _parquet(self, part: range) -> pq.FileMetaData:
        """Return the Parquet metadata of one part, in which its row groups are numbered from 0.

        The footer of a large file is kept as bytes, and only the piece for this part is parsed and cached.
        """
        data = self._metadata.parquet
        if not isinstance(data, bytes):
            return data

        def load() -> tuple[pq.FileMetaData, int]:
            parquet, size = _parse(footers.only(data, self.footer.offsets, part))
            return parquet.metadata, size

        return self._segments.footers.get((self.segment.name, part), load)

    def _shows_any(self, groups: range) -> bool:
        rows = self.rows_of(groups)
        return not self.segment.mask or self.visible.find(1, rows.start, rows.stop) >= 0

    def _by_number(self, part: range, origin: int | None, after: int, upto: int) -> Iterator[tuple[int, int]]:
        """`by_number` for one part."""
        index = self.number_order(part, origin, after, upto).select(["number", "row"])
        for start in range(0, len(index), STEP):
            yield from tuples(index.slice(start, STEP))

    def _find_ids(self, message_ids: Iterable[str]) -> Iterator[tuple[str, int]]:
        """Yield (id, row) for each of the ids that the file has, whether or not its row is visible."""
        by_group = self._ids_by_group(message_ids)
        self.require(["id"], [group for group in by_group if not self._is_cached(("id", group))])
        for group, wanted in by_group.items():
            # For a single id, first try to rule the group out by its times, which decode faster than its ids.
            if len(wanted) == 1 and self._lacks_time_of(wanted[0], group):
                continue

            # Find where each id would be among the group's sorted ids, and keep the places where it really is.
            stored = self._ids(group)
            sought = pa.array(sorted(set(wanted)), pa.string())
            rows = pc.search_sorted(stored, sought)  # each is within the bounds of the group
            rows = rows.filter(pc.equal(stored.take(rows), sought))
            first_row = self.footer.starts[group]
            yield from zip(stored.take(rows).to_pylist(), (first_row + row for row in rows.to_pylist()), strict=True)

    def _lacks_time_of(self, message_id: str, group: int) -> bool:
        """Check cheaply whether a row group of a run has no message in the millisecond of an id. False means unknown.

        The files of a large segment (runs) overlap in time, so most of them lack a given id. Times decode faster than
        ids.
        """
        if not self.segment.run_set or self._is_cached(("id", group)) or self._segments.is_remote(self.segment):
            return False
        return bool(self.times_in(group).index(ids.time_ms(message_id)).as_py() < 0)

    def _find_keys(self, keys: Sequence[str]) -> Iterator[tuple[str, int]]:
        """Yield (key, row) for each row, visible or not, that has one of the idempotency keys."""
        self.require(["key"], [group for part in self.parts if not self._is_cached(("key", part)) for group in part])
        for part in self.parts:
            stored = self._cached(("key", part), partial(self.column, "key", part))
            rows = pc.indices_nonzero(pc.is_in(stored, pa.array(keys, pa.string())))
            first_row = self.footer.starts[part.start]
            yield from zip(stored.take(rows).to_pylist(), (first_row + row for row in rows.to_pylist()), strict=True)

    def _ids_by_group(self, message_ids: Iterable[str]) -> dict[int, list[str]]:
        """Group the ids by the row group whose bounds contain them. Other ids are dropped."""
        first_ids = self.footer.first_ids
        last_ids = self.footer.last_ids
        by_group: dict[int, list[str]] = {}
        for message_id in message_ids:
            group = bisect.bisect_left(last_ids, message_id)
            if group < len(last_ids) and first_ids[group] <= message_id:
                by_group.setdefault(group, []).append(message_id)
        return dict(sorted(by_group.items()))

    def _first_row_from(self, bound: str) -> int:
        """Return the first row whose id is at least `bound`, or the number of rows if there is none."""
        # Find the first row group that reaches the bound. Only if the bound lies inside it must its rows be searched.
        group = bisect.bisect_left(self.footer.last_ids, bound)
        if group == len(self.footer.last_ids) or bound <= self.footer.first_ids[group]:
            return self.footer.starts[group]

        # If the bound lies between two milliseconds, the column of times gives the same answer as that of ids.
        time_ms = _time_beginning_at(bound)
        if time_ms is not None and self.is_local and not self._is_cached(("id", group)):  # Times decode faster.
            return self.footer.starts[group] + int(pc.search_sorted(self.times_in(group), time_ms).as_py())
        return self.footer.starts[group] + int(pc.search_sorted(self._ids(group), bound).as_py())

    def _decode(self, group: int, within: Sequence[int]) -> Iterator[pa.RecordBatch]:
        """Yield the records in some ascending rows of a row group. `within` counts from the start of that group.

        There are three ways, because decoding has a high fixed cost, but filling a cache takes time too:

        - Most row groups are read only once, so the first read decodes just these rows, and caches nothing.
        - A second read suggests that somebody is paging, so the group's columns are cached. Scattered rows are picked
          from those, and only they are turned into records.
        - For rows that lie close together, a whole *stretch* of STRETCH_ROWS is turned into records, and is cached for
          the next pages.
        """
        names = self.footer.fields

        # The first read: decode only these rows, and remember that the group was read.
        if not (self._is_cached(group) or self._is_cached(("was read", group))):
            rows = self._read_group(group, self._cached_cells(group, within), within=within)
            self._segments.decoded.put((self.segment.name, ("was read", group)), value=True, size=OBJECT_BYTES)
            yield field_columns.decode(rows, names)
            return

        # A later read. Decoding a whole stretch pays off only if the next page reads it too. That is unlikely if this
        # page wants a single row, or rows that are more than STRETCH_ROWS apart.
        span = within[-1] - within[0] + 1
        if span == 1 or span > STRETCH_ROWS:
            yield field_columns.decode(self._whole_group(group).take(pa.array(within, pa.int64())), names)
            return

        def decode_stretch(start: int) -> pa.RecordBatch:
            records = field_columns.decode(self._whole_group(group).slice(start, STRETCH_ROWS), names)
            return pa.concat_batches([records])  # A copy, because a slice would keep the whole row group in memory.

        # A stretch can serve many pages. Mark the row group as used, so that it is still cached for the next stretch.
        if self._is_cached(group):
            self._whole_group(group)

        # The rows lie in one or two stretches, which are decoded whole and cached.
        for start, rows_of_stretch in itertools.groupby(within, lambda row: row - row % STRETCH_ROWS):
            wanted = list(rows_of_stretch)
            stretch = self._cached(("stretch", group, start), partial(decode_stretch, start))
            are_consecutive = wanted[-1] - wanted[0] + 1 == len(wanted)
            if are_consecutive:
                yield stretch.slice(wanted[0] - start, len(wanted))
            else:
                yield stretch.take(pa.array([row - start for row in wanted], pa.int64()))

    def _rows_by_group(self, rows: Sequence[int]) -> Iterator[tuple[int, list[int]]]:
        """Split ascending rows of the file by row group, and yield each group with its rows, counted from its start.

        With groups of 100 rows, [5, 7, 230] gives (0, [5, 7]) and (2, [30]). `rows` must not be empty.
        """
        for group in self.groups_of(range(rows[0], rows[-1] + 1)):
            start, stop = self.footer.starts[group : group + 2]
            rows_in_group = rows[bisect.bisect_left(rows, start) : bisect.bisect_left(rows, stop)]
            if rows_in_group:
                yield group, [row - start for row in rows_in_group]

    def _numbers_before(self, bound: str) -> Iterator[tuple[int, pa.RecordBatch]]:
        """Yield the columns `origin` and `sequence` of the rows with ids below `bound`, one part at a time.

        Each batch comes as (number of its first row, batch), and includes hidden rows. Parts without a visible row are
        skipped.
        """

        def read(part: range) -> pa.RecordBatch:
            return self.table(part, ["origin", "sequence"]).combine_chunks().to_batches()[0]

        # Fetch the columns of all parts that are not cached in one round trip.
        stop = self._first_row_from(bound)
        parts = [part for part in self.parts if self.rows_of(part).start < stop and self._shows_any(part)]
        missing = [group for part in parts if not self._is_cached(("numbers", part)) for group in part]
        self.require(["origin", "sequence"], missing)
        for part in parts:
            start = self.rows_of(part).start
            yield start, self._cached(("numbers", part), partial(read, part))[: stop - start]

    def _ids(self, group: int) -> pa.Array:
        return self._cached(("id", group), lambda: self.column("id", [group]))

    def _whole_group(self, group: int) -> pa.RecordBatch:
        return self._cached(group, lambda: self._read_group(group, {"id": self._ids(group)}))

    def _rare_text(self, row: int) -> str | None:
        return cast("str | None", self._segments.columns.peek((self.segment.name, "text of", row)))

    def _cached_cells(self, group: int, within: Sequence[int]) -> dict[str, pa.Array]:
        """Return the columns "id" and "msg" for the rows `within` a row group, but only those that are cached already.

        The search that found these rows has often decoded them, so they need not be read again.
        """
        known = {}
        for name in ("id", "msg"):
            if (column := self._segments.decoded.peek((self.segment.name, (name, group)))) is not None:
                known[name] = column.take(pa.array(within, pa.int64()))

        # The texts of a few matches may have been cached one by one, by `rare_texts`.
        if len(within) <= RARE_ROWS:
            texts = [self._rare_text(self.footer.starts[group] + row) for row in within]
            if None not in texts:
                known["msg"] = pa.array(texts, pa.string())
        return known

    def _read_group(
        self, group: int, known: dict[str, pa.Array], further: Sequence[str] = (), within: Sequence[int] = ()
    ) -> pa.RecordBatch:
        """Read the stored columns that are needed to rebuild whole records from one row group.

        Even an empty column takes time to read, so those that are known to be empty are made here instead.

        Args:
            group: the row group.
            known: the columns that the caller already has, by name. They are not read again. This dict is modified.
            further: other columns to read as well.
            within: the rows to read, counted from the start of the group. If it is empty, all rows are read.
        """
        # Add to `known` what needs no read: cached texts, and columns that have only their default value.
        length = len(within) or self.footer.starts[group + 1] - self.footer.starts[group]
        if not within and self._is_cached(("msg", group)):
            known["msg"] = next(self.texts([group]))
        for name in OPTIONAL_COLUMNS:
            # The file lacks the column, as one of `default` lacks `topic`. Or it concerns idempotency keys, and no row
            # of this file has one.
            has_only_defaults = name not in self._metadata.leaves or (name in _KEY_COLUMNS and not self.segment.keyed)
            if has_only_defaults:
                known[name] = pa.repeat(pa.scalar(RECORD_COLUMNS[name].default, RECORDS.field(name).type), length)
        if not self.footer.has_overflow:
            known["overflow"] = pa.nulls(length, columns.OVERFLOW_TYPE)

        # Read the other columns, and join both. The last three complete the JSON of the fields: `layout` has their
        # order and types, `verbatim` the JSON that cannot be rebuilt exactly, and `overflow` the fields without a
        # column.
        fields = [FIELD + name for name in self.footer.fields]
        names = [*further, *UNCHANGED, *fields, "layout", "verbatim", "overflow"]
        names = [name for name in names if name not in known]
        table = self._read_rows(group, within, names) if within else self.table([group], names)
        (rest,) = table.combine_chunks().to_batches()
        return pa.record_batch([*known.values(), *rest.columns], [*known, *rest.column_names])

    def _read_rows(self, group: int, within: Sequence[int], names: Sequence[str]) -> pa.Table:
        """Return some columns of some ascending rows of a row group. Decoding stops after the last of these rows."""
        part = self.part_of(group)
        length = within[-1] + 1

        # Arrow cannot skip rows, so it decodes the first `length` rows, and the wanted ones are picked from those. The
        # reader is opened for one part of the file, and numbers the row groups from the start of that part.
        with self._verified([group], names) as (image, _):
            parquet = self._open(image, part, names)
            unread = parquet.iter_batches(length, [group - part.start], self._leaves(names), use_threads=False)
            batches = [next(unread)]
            while sum(map(len, batches)) < length:  # Arrow does not promise full batches.
                batches.append(next(unread))
        return pa.Table.from_batches(batches).take(pa.array(within, pa.int64()))

    def _is_cached(self, key: object) -> bool:
        return self._segments.decoded.peek((self.segment.name, key)) is not None

    def _cached(self, key: object, read: Callable[[], Any]) -> Any:
        """Return the Arrow value that is cached for this file under `key`, or call `read` and cache that."""

        def load() -> tuple[Any, int]:
            value = read()
            return value, value.get_total_buffer_size() + OBJECT_BYTES * getattr(value, "num_columns", 1)

        return self._segments.decoded.get((self.segment.name, key), load)

    def _tables(self, groups: Sequence[int], names: Sequence[str], *, by_group: bool = False) -> Iterator[pa.Table]:
        """Read the columns `names` of some row groups, as a table for each part or, with `by_group`, for each group.

        A *part* is a series of row groups. Only large files have several, and each has its own Parquet metadata, in
        which its row groups are numbered from 0.
        """
        numbers = self._leaves(names)
        with self._verified(groups, names) as (image, _):
            for part, its_groups in itertools.groupby(groups, self.part_of):
                parquet = self._open(image, part, names)
                indices = [group - part.start for group in its_groups]
                if by_group:
                    for index in indices:
                        yield parquet.read_row_groups([index], column_indices=numbers, use_threads=False)
                else:
                    yield parquet.read_row_groups(indices, column_indices=numbers, use_threads=False)

    def _open(self, image: memoryview, part: range, names: Sequence[str]) -> pq.ParquetReader:
        """Open a Parquet reader on the file's verified bytes in `image`, for one part. Its row groups count from 0."""
        encoded = self._leaves(name for name in names if name in self.footer.dictionaries)
        parquet = pq.ParquetReader()
        parquet.open(pa.BufferReader(pa.py_buffer(image)), metadata=self._parquet(part), read_dictionary=encoded)
        return parquet

    def _leaves(self, names: Iterable[str]) -> list[int]:
        """Return the numbers of the physical columns of some columns."""
        return [leaf for name in names for leaf in self._metadata.leaves[name]]

    @contextlib.contextmanager
    def _verified(self, groups: Sequence[int], names: Sequence[str]) -> Iterator[tuple[memoryview, list[ByteRange]]]:
        """Load and verify the chunks of some columns and row groups, and provide (buffer, their byte ranges).

        The buffer has the size of the file, with each chunk at its original offset, so Arrow can read it as that file.
        Its other bytes are arbitrary. An I/O or Arrow error, also one in the caller's `with` body, is reported as
        damage of the segment.
        """
        name = self.segment.name
        size = self.segment.size_bytes
        checksums = self._checksums(names, min(groups))
        needed = self._chunks(groups, names)
        reads = [extent_of(read) for read in in_reads(needed)]
        try:
            with sparse_file_buffers.borrowed(size, *extent_of(reads)) as image:
                try:
                    if not self._segments.folder.read_into(name, reads, image):
                        raise self._segments.report(name, "it has the wrong size")
                except FileNotFoundError:
                    if not self.segment.is_archived:
                        raise
                    # The disk has no copy of this object. Either the chunks were fetched, or the whole object was.
                    contents = self._require_fetched(needed, names, min(groups))
                    for start, end in needed:
                        image[start:end] = contents.get((start, end)) or memoryview(contents[0, size])[start:end]
                # Verify each chunk before Arrow sees it.
                for (start, end), number in needed.items():
                    if not chunk_checksums.is_intact(checksums, number, image[start:end]):
                        raise self._segments.report(name, "the checksum of a column is wrong")
                yield image, list(needed)
        except (OSError, pa.ArrowException) as error:
            raise self._segments.report(name, error) from error

    def _checksums(self, names: Sequence[str], group: int) -> bytes:
        """Return the checksums of all column chunks of the file.

        They are optional in the footer. Without them, the first search after a start reads and verifies the whole
        file, even from the bucket, and caches the computed checksums. `names` and `group` only describe the current
        read in the NotFetchedError.
        """
        if self.footer.checksums:
            return self.footer.checksums
        segments = self._segments
        name = self.segment.name
        whole = (0, self.segment.size_bytes)

        def download() -> Fetched:
            """Fetch the object, but return only its checksums, because a read keeps all that it has fetched."""
            checksums = chunk_checksums.checksums_of(segments.fetch(self.segment, [whole])[name, whole])
            segments.checksums.put(name, checksums, len(checksums) + OBJECT_BYTES)
            return {(name, CHECKSUMS): checksums}

        def load() -> tuple[bytes, int]:
            """Compute the checksums from the whole file, which must be on the disk or fetched."""
            data = self._fetched_range(whole) or self._from_disk([whole]).get(whole)
            if data is None:
                raise self._not_fetched_error(Fetch((name, CHECKSUMS), download), names, group)
            if not is_intact(name, data):
                raise segments.report(name, "its checksum is wrong")
            checksums = chunk_checksums.checksums_of(data)
            return checksums, len(checksums) + OBJECT_BYTES

        return self._fetched.get((name, CHECKSUMS)) or segments.checksums.get(name, load)

    def _chunks(self, groups: Sequence[int], names: Sequence[str]) -> dict[ByteRange, int]:
        """Locate the chunks of the columns `names` in some row groups, and return {byte range: number of the chunk}.

        Chunks are numbered by row group and then by physical column, like their checksums.
        """
        leaves = self._leaves(names)
        data, footer, all_leaves = self._metadata

        # A large file keeps its footer as unparsed bytes. To locate one field's chunks, searching those bytes is much
        # quicker than parsing the metadata of all columns. If that finds nothing, the normal way below is taken.
        if isinstance(data, bytes) and len(names) == 1 and names[0].startswith(FIELD):
            byte_ranges = footers.dictionary_chunks(data, footer.offsets, groups, names[0])
            if byte_ranges:
                width = sum(map(len, all_leaves.values()))  # the number of chunks in a row group
                return {
                    byte_range: group * width + leaves[0] for group, byte_range in zip(groups, byte_ranges, strict=True)
                }

        # Otherwise use the parsed metadata of each part, in which the row groups are numbered from 0.
        numbers: dict[ByteRange, int] = {}
        for part, its_groups in itertools.groupby(groups, self.part_of):
            parquet = self._parquet(part)
            for group in its_groups:
                metadata = parquet.row_group(group - part.start)
                first_number = group * parquet.num_columns
                numbers |= {chunk_checksums.range_of(metadata, leaf): first_number + leaf for leaf in leaves}
        return numbers

    def _from_disk(self, ranges: Iterable[ByteRange]) -> dict[ByteRange, bytes]:
        """Read byte ranges of the file without verifying them; empty if the file is only in the bucket."""
        try:
            return {byte_range: self._segments.folder.read_at(self.segment.name, *byte_range) for byte_range in ranges}
        except OSError as error:
            if isinstance(error, FileNotFoundError) and self.segment.is_archived:
                return {}
            raise self._segments.report(self.segment.name, error) from error

    def _read_end(self, start: int, end: int, least_share: float = INDEX_SHARE) -> bytes:
        """Read a byte range of the index or the footer. The caller verifies it."""
        contents = self._from_disk([(start, end)]) or self._require_fetched([self._tail(start, least_share)], ())
        (((first, _), data),) = contents.items()
        return data[start - first : end - first]

    def _tail(self, start: int, least_share: float) -> ByteRange:
        """Choose the byte range at the end of an archived file to download for a read that begins at the byte `start`.

        The index and the footer lie there. Only a few lengths are ever requested (TAIL_SHARES of the file's size), so
        that later reads find the same range in the cache. A range that was already fetched is preferred. Otherwise it
        is the shortest that covers `start` and the fraction `least_share` of the file.
        """
        size = self.segment.size_bytes

        # Compute the (start, end) of each allowed length, and keep those that reach back to `start`.
        tails = {share: (max(size - max(TAIL_BYTES, int(size * share)), 0), size) for share in TAIL_SHARES}
        tails = {share: tail for share, tail in tails.items() if tail[0] <= max(start, 0)}
        wanted = (tail for share, tail in tails.items() if share >= least_share)
        return next(itertools.chain(filter(self._fetched_range, tails.values()), wanted))

    def _require_fetched(
        self, ranges: Collection[ByteRange], column_names: Sequence[str], row_group: int | None = None
    ) -> dict[ByteRange, bytes]:
        """Return the downloaded bytes of an archived file for each of the `ranges`, without waiting for the bucket.

        If the whole file has been downloaded, the result has that as its only range instead. If a range is missing,
        NotFetchedError asks the caller to download it. `column_names` and `row_group` only go into that error.
        """
        whole_file = self._fetched_range((0, self.segment.size_bytes))
        if whole_file:
            return {(0, len(whole_file)): whole_file}
        fetched = {}
        for byte_range in ranges:
            data = self._fetched_range(byte_range)
            if data is not None:
                fetched[byte_range] = data
        missing = tuple(byte_range for byte_range in ranges if byte_range not in fetched)
        if missing:
            fetch = Fetch((self.segment.name, missing), partial(self._segments.fetch, self.segment, missing))
            raise self._not_fetched_error(fetch, column_names, row_group)
        return fetched

    def _not_fetched_error(self, fetch: Fetch, column_names: Sequence[str], row_group: int | None) -> NotFetchedError:
        """Return the NotFetchedError that asks the caller to run `fetch` and to repeat the read.

        Raises StoreError instead if a fetch of this object has already failed, or if the bucket is unavailable.
        """
        # A failed fetch has left its reason in `_fetched`, under the key DAMAGED or FAILED in place of a byte range.
        for key, error_type in ((DAMAGED, DamagedError), (FAILED, StoreError)):
            if (reason := self._fetched.get((self.segment.name, key))) is not None:
                raise error_type(reason.decode())
        self._segments.require_remote()
        return NotFetchedError(self.segment.name, column_names, [fetch], row_group)

    def _fetched_range(self, byte_range: ByteRange) -> bytes | None:
        """Return a range of this archived file's bytes if it was fetched for this read or is cached, else None."""
        name = self.segment.name
        return self._fetched.get((name, byte_range)) or self._segments.cached(name, byte_range)


def fetch_for(segments: Segments, segment: Segment, read: Callable[[FileReader], object]) -> Fetched:
    """Call `read` on a segment repeatedly, fetching what it lacks from the bucket each time, until it succeeds.

    Returns all the fetched bytes. It blocks, and raises StoreError if the bucket fails.
    """
    fetched: Fetched = {}
    while True:
        try:
            read(FileReader(segments, segment, fetched))
        except NotFetchedError as miss:
            for fetch in miss.needed:
                fetched.update(fetch.call())
        else:
            return fetched


@lru_cache(maxsize=64)
def _leaves_in_schema(footer: bytes) -> dict[str, list[int]]:
    """`_leaves_of` a footer without row groups. Most files of a service have the same one."""
    parquet, _ = _parse(footer)
    return _leaves_of(parquet)


def _leaves_of(parquet: pq.ParquetReader) -> dict[str, list[int]]:
    """Map each top-level column to the numbers of its physical (leaf) columns. A nested column has several."""
    leaves: dict[str, list[int]] = {}
    for number, path in enumerate(parquet.column_paths):
        leaves.setdefault(path[0], []).append(number)
    return leaves


def _parse(footer: bytes) -> tuple[pq.ParquetReader, int]:
    """Return a reader of a Parquet footer alone, and the memory that its metadata take."""
    parquet = pq.ParquetReader()
    parquet.open(pa.BufferReader(b"PAR1" + footer))
    return parquet, CHUNK_METADATA_BYTES * parquet.metadata.num_columns * (parquet.metadata.num_row_groups + 1)


def _time_beginning_at(bound: str) -> int | None:
    """Return the millisecond t for which "id >= bound" means the same as "time >= t", or None if there is no such t.

    There is one if `bound` is the lowest possible id of a millisecond, or lies just above the highest.
    """
    try:
        time_ms = ids.time_ms(bound)
    except ValueError:
        return None
    if bound == ids.first_id(time_ms):
        return time_ms
    if bound == f"{ids.last_id(time_ms)}\0":  # This is how `rows_between` excludes its lower bound.
        return time_ms + 1
    return None
