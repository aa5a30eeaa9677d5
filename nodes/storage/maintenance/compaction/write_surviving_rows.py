"""Encodes the visible rows of some segments as new files, for merges, rewrites, uploads and repairs.

The result is either normal segments that do not overlap, or a large segment, which is a *set* of files called *runs*.
`encode_merge` takes its rows from files, and keeps their columns as columns. `encode` takes RECORDS, whose fields are
JSON. A *part* is as many rows as fit into a normal segment. It becomes a file of its own, or one part of a run.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa

from nodes.storage.maintenance.compaction.merge_policy import Merge
from nodes.storage.maintenance.compaction.splitting_files_by_source import RunPlan
from nodes.storage.segments import writer
from nodes.storage.segments.arrow import merging, sorting_and_splitting
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.hourly_checksums import Sums, sums_of, total
from nodes.storage.segments.parquet import columns, field_columns
from nodes.storage.segments.parquet.columns import CHECKSUM
from nodes.storage.value_types import SegmentLimits

_CODEC = pa.Codec("zstd", 1)  # LZ4 is slightly faster, but the waiting rows would take 1.5 to 1.8 times the memory.

Rest = Callable[[], None]  # It is called between the steps of encoding, and may pause the thread.


class NewSegment(NamedTuple):
    """The content of a new file, and its entries for the catalog."""

    data: bytes
    segment: Segment
    spans: list[Span]
    sums: list[Sums]


class _PendingRun:
    """Holds the rows of one output file, compressed in memory, between the two passes of a large merge."""

    def __init__(self) -> None:
        self.outline = writer.Outline()
        self.sums = list[Sums]()
        self._compressed = deque[tuple[bytes, int]]()  # each batch, and its size before compression

    def add(self, rows: pa.RecordBatch) -> None:
        """Add rows to the totals, and keep them compressed. Their checksums are only needed for the sums."""
        rows = field_columns.without_empty(rows)  # A source has only some of the fields of all sources.
        self.outline.add(rows)
        self.sums += merging.sums_of_rows(rows)
        rows = rows.drop_columns(CHECKSUM)
        sink = pa.BufferOutputStream()
        with pa.ipc.new_stream(sink, rows.schema) as stream:
            stream.write_batch(rows)
        # Compress the serialised rows as a whole. Arrow's own compression would start anew for each of hundreds of
        # small buffers.
        data = sink.getvalue()
        self._compressed.append((_CODEC.compress(data, asbytes=True), len(data)))

    def take_batches(self) -> Iterator[pa.RecordBatch]:
        """Yield all rows. Each batch is forgotten when it is read."""
        while self._compressed:
            compressed, size = self._compressed.popleft()
            yield from pa.ipc.open_stream(_CODEC.decompress(compressed, size))


def encode(parts: Iterable[pa.RecordBatch], limits: SegmentLimits, rest: Rest) -> Iterator[NewSegment]:
    """Encode each part, whose RECORDS are in id order, as a normal segment."""
    for records in parts:
        sums = list[Sums]()
        for start in range(0, len(records), limits.group_rows):
            sums += sums_of(columns.checksums(records.slice(start, limits.group_rows)))
            rest()
        yield NewSegment(*writer.encode(records, limits, rest), total(sums))
    _release_memory()


def encode_merge(
    merge: Merge,
    readers: Sequence[FileReader],
    limits: SegmentLimits,
    rest: Rest,
    change: Callable[[pa.RecordBatch], pa.RecordBatch] = lambda rows: rows,
) -> Iterator[NewSegment | None]:
    """Encode the visible rows of a merge's inputs. A large merge yields None wherever the caller may pause or give up.

    Args:
        merge: says what the result is.
        readers: of the inputs that have visible rows; at least one.
        limits: the size of a segment, and the number of runs.
        rest: is called between steps.
        change: may replace the arrival numbers of some rows.
    """
    if merge.is_large:
        return _encode_large(merge, readers, limits, rest, change)
    # This is one file (a run) of a large segment that retention has begun to remove. Retention cuts through all runs at
    # once, so each is divided into pieces of only one row group, which can be dropped whole.
    if merge.run_set:
        limits = limits._replace(segment_rows=min(limits.run_group_rows, limits.segment_rows))
    parts = ([*map(change, part)] for part in parts_of(readers, limits, rest))
    return encode_parts(parts, limits, rest, merge.run_set)


def parts_of(readers: Sequence[FileReader], limits: SegmentLimits, rest: Rest) -> Iterator[list[pa.RecordBatch]]:
    """Return the visible rows of some files in id order, in about equal parts that fit a segment each."""
    length = sum(reader.segment.messages for reader in readers)
    content_bytes = sum(reader.segment.share(reader.segment.content_bytes) for reader in readers)
    return sorting_and_splitting.in_parts(
        _resting(merging.merged_rows(readers, limits), rest), length, content_bytes, limits
    )


def encode_parts(
    parts: Iterable[Sequence[pa.RecordBatch]], limits: SegmentLimits, rest: Rest, run_set: str = ""
) -> Iterator[NewSegment]:
    """Encode each part that `parts_of` has yielded as a file. With a `run_set`, the files belong to that set."""
    for part in parts:
        sums = total(hour for rows in part for hour in merging.sums_of_rows(rows))
        yield NewSegment(*writer.encode_rows(part, limits, rest, run_set), sums)
    _release_memory()


def _encode_large(
    merge: Merge,
    readers: Sequence[FileReader],
    limits: SegmentLimits,
    rest: Rest,
    change: Callable[[pa.RecordBatch], pa.RecordBatch],
) -> Iterator[NewSegment | None]:
    """Encode a large merge, in two passes. It yields None at each pause, and then the new files.

    The first pass deals the rows out to runs, which keep them compressed in memory. The second writes each run as one
    file. So only one part is decoded at a time, however many runs there are.

    The files come only after the last pause, because a sweep would delete one that is written but not yet listed.
    """
    # The rows are divided among the runs by service. `run_set` is set if just one existing run is being rewritten.
    plan = RunPlan.single() if merge.run_set else RunPlan.for_files(readers, limits, rest)
    runs = [_PendingRun() for _ in range(plan.run_count)]
    yield None

    unpaused_rows = 0

    # The first pass, with a pause after each segment's worth of rows.
    for rows in _resting(merging.merged_rows(readers, limits), rest):
        for number, rows_of_run in plan.divide(change(rows)):
            runs[number].add(rows_of_run)
        unpaused_rows += len(rows)
        if unpaused_rows >= limits.segment_rows:
            unpaused_rows = 0
            yield None
    _release_memory()

    # The second pass, with a pause after each part.
    files = list[NewSegment]()
    for run in runs:
        outline = run.outline
        if not outline.length:
            continue
        file = writer.FileWriter(outline, limits, rest, merge.run_set or merge.new_run_set)
        for part in sorting_and_splitting.in_parts(run.take_batches(), outline.length, outline.content_bytes, limits):
            file.add_part(_drained(part))
            _release_memory()
            yield None
        files.append(NewSegment(*file.finish(), total(run.sums)))
    yield from files


def _drained(batches: list[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Empty a list from its start, so that the memory of each batch can be reused as soon as it is converted."""
    while batches:
        yield batches.pop(0)


def _resting(batches: Iterable[pa.RecordBatch], rest: Rest) -> Iterator[pa.RecordBatch]:
    for batch in batches:
        rest()
        yield batch


def _release_memory() -> None:
    """Give free memory back to the system. Allocators keep it for each thread, and the next step may use another."""
    pa.default_memory_pool().release_unused()
    pa.system_memory_pool().release_unused()  # zstd and Python use this pool
