"""Reads the records of one origin from local segment files, in the order of their sequence numbers.

Files are ordered by id and divided by service, so consecutive records lie in several of them. A merge in Python would
cost more than decoding does. So Arrow selects and sorts a *span*, a range of sequence numbers, at once. That has a
fixed cost for each file, so long reads decode a whole *chunk*, an aligned span of SEQUENCES_PER_CHUNK, and cache it for
their next pages. This module imports pyarrow.
"""

import contextlib
import itertools
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import StoreError
from nodes.storage.log.ordered_merge import READ_AHEAD
from nodes.storage.segments.cache import Cache
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.file_reader import OBJECT_BYTES, FileReader
from nodes.storage.segments.parquet.columns import RECORDS, stored_of
from nodes.storage.value_types import LOAD_BYTES, Stored

SEQUENCES_PER_CHUNK = 8_192
CHUNK_BYTES = 4_000_000  # Only about this much of a chunk is cached.
CONVERTED_ROWS = 251  # This many records become Python objects at once. Four times that is a page and a look beyond.

_NO_RECORDS = pa.RecordBatch.from_pylist([], schema=RECORDS)


class SnapshotFiles(NamedTuple):
    """The access to the files of a snapshot that this module needs.

    Attributes:
        within: lists the segments of a span, as `catalog.of_origin` does.
        reader: opens one; None for a block, and for a segment that is only in the bucket.
        cache: keeps the decoded chunks.
    """

    within: Callable[[Span], Iterator[tuple[int, Segment]]]
    reader: Callable[[Segment], FileReader | None]
    cache: Cache


def read(files: SnapshotFiles, span: Span, count: int) -> tuple[Iterator[Stored], int]:
    """Read the first records of a span from local files. The caller expects to use about `count` of them.

    It stops before any block or remote segment, and ignores the rows in SQLite. Returns the records, and the sequence
    number up to which they are all that the segments have.
    """
    # A long read is usually followed by one for the next page. So it decodes a whole chunk (the SEQUENCES_PER_CHUNK
    # sequence numbers around its start), which is cached.
    records, upto = _NO_RECORDS, span.after
    if min(count, span.upto - span.after) >= READ_AHEAD:
        with contextlib.suppress(StoreError):  # The damage may be in a file that the caller does not reach.
            records, upto = _cached_chunk(files, span)
    # Read directly if the read is short, if the chunk has not got past the start of the span, or if it has only a few
    # records, as in a rare topic.
    if upto <= span.after or len(records) < READ_AHEAD:
        records, upto = _first_records(files, span, count, LOAD_BYTES)

    # A chunk may reach beyond the span at both ends, so cut it to (after, upto].
    upto = min(upto, span.upto)
    first_row = _count_upto(records["sequence"], span.after)
    end_row = _count_upto(records["sequence"], upto)
    records = records[first_row:end_row]

    # Convert the records to Python objects lazily, a few at a time.
    pieces = (records.slice(start, CONVERTED_ROWS) for start in range(0, len(records), CONVERTED_ROWS))
    return itertools.chain.from_iterable(map(stored_of, pieces)), upto


def _cached_chunk(files: SnapshotFiles, span: Span) -> tuple[pa.RecordBatch, int]:
    """Return the records of the chunk in which a span begins, and the sequence number up to which they are complete.

    Chunks have fixed bounds, so that consecutive pages find the same one in the cache: a span that begins at 10,000
    lies in the chunk (8,192, 16,384]. This module reads only local files. So the result has no records if the chunk
    reaches into a *block* (a compressed batch inside SQLite), or into a segment that is only in the bucket.
    """
    start = span.after - span.after % SEQUENCES_PER_CHUNK
    chunk = Span(span.origin, start, start + SEQUENCES_PER_CHUNK)
    # A file never changes; a removal only changes its mask, which says which rows are visible. So the names and the
    # masks make a cache key under which a result is never outdated.
    names_and_masks = []
    for _, segment in files.within(chunk):
        reader = files.reader(segment)
        if not reader:
            return _NO_RECORDS, start
        names_and_masks.append((segment.name, reader.segment.mask))

    def load() -> tuple[tuple[pa.RecordBatch, int], int]:
        """Decode the chunk on a cache miss. The cache expects (value, size in bytes), and returns only the value."""
        records, upto = _first_records(files, chunk, SEQUENCES_PER_CHUNK, CHUNK_BYTES)
        value = (records, upto)
        value_bytes = records.nbytes + OBJECT_BYTES * records.num_columns
        key_bytes = sum(OBJECT_BYTES + len(mask) for _, mask in names_and_masks)
        return value, value_bytes + key_bytes

    # When a file is deleted, the cache drops each key that has its name as an element. So add the bare names, too.
    names = [name for name, _ in names_and_masks]
    return files.cache.get((chunk, *names, *names_and_masks), load)


def _first_records(files: SnapshotFiles, span: Span, count: int, size_bytes: int) -> tuple[pa.RecordBatch, int]:
    """Decode the first records of a span: at most `count`, and about `size_bytes` in all.

    Returns them in order, with the sequence number up to which they are all that the segments have. A first pass looks
    only at the sequence numbers and sizes in each file, and lowers `upto` until the records up to it fit the limits.
    The second pass decodes those records.
    """
    origin, after, upto = span
    candidates: list[tuple[FileReader, pa.RecordBatch]] = []
    earliest: list[pa.RecordBatch] = []  # one batch with the first records among all candidates, once there are any
    for first_sequence, segment in files.within(span):
        if first_sequence > upto:
            break
        reader = files.reader(segment)

        # A block or a remote segment cannot be read here, so the result ends before it.
        if not reader:
            upto = max(after, first_sequence - 1)
            break

        # A large file has several parts. They come in the order of their `lowest` sequence numbers.
        for lowest, part in reader.parts_by_number(origin, after, upto):
            if lowest > upto:
                break
            # `order` has the sequence number, the row and the size of this part's first records, by number.
            order = reader.number_order(part, origin, after, upto).slice(0, count)
            if len(order):
                candidates.append((reader, order))
                merged = _sorted([*earliest, order], "number")
                # Take the records whose running size fits, and one more, so that there is always progress. If a limit
                # is reached, the last of them is the new end.
                running_bytes = pc.cumulative_sum(merged["bytes"].cast(pa.int64()))
                fitting = min(count, 1 + _count_upto(running_bytes, size_bytes))
                if fitting <= len(merged):
                    upto = merged["number"][fitting - 1].as_py()
                earliest = [merged.slice(0, fitting)]

    return _decode_upto(candidates, upto), upto


def _decode_upto(candidates: list[tuple[FileReader, pa.RecordBatch]], upto: int) -> pa.RecordBatch:
    """Decode the records up to the sequence number `upto` from several files, and sort them by that number.

    Each reader comes with a table of its records, sorted by the column "number". The column "row" says where each one
    is in the file.
    """
    pieces = []
    for reader, rows_by_number in candidates:
        count = _count_upto(rows_by_number["number"], upto)
        rows = rows_by_number["row"].slice(0, count).to_pylist()
        if rows:
            pieces.append(reader.records_in(sorted(rows)))
    return _sorted(pieces, "sequence") if pieces else _NO_RECORDS


def _sorted(batches: list[pa.RecordBatch], column: str) -> pa.RecordBatch:
    joined = pa.concat_batches(batches)
    return joined.take(pc.array_sort_indices(joined[column]))


def _count_upto(ascending: pa.Array, highest: int) -> int:
    return int(pc.search_sorted(ascending, pa.scalar(highest, pa.int64()), side="right").as_py())
