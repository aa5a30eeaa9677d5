"""Sorts records by id, which is their order in time, and cuts them into pieces that fit segments or row groups."""

import math
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.arrow_batch import times_of
from nodes.storage.segments.parquet.columns import SIZE
from nodes.storage.value_types import SegmentLimits

# A straggler is a record whose time lies far from most others, so that it would widen the range of their segment.
# Precisely, it is further from the densest quarter of the records than MARGIN times that quarter's duration + LATE_MS.
MARGIN = 6  # evenly spread records need 3
LATE_MS = 10_000  # shippers buffer for some seconds
DENSE_RECORDS = 32  # the densest quarter of fewer records is a matter of chance
ROUNDS = 2  # stragglers are separated from each other once more, which makes at most seven parts


class OrderedSource(NamedTuple):
    """Batches with ascending ids, of which none is below `first_id`."""

    first_id: str
    batches: Iterator[pa.RecordBatch]


def straggler_cuts(records: pa.RecordBatch) -> list[int]:
    """Return the indices at which to cut records in id order, so that the stragglers get segments of their own.

    A *straggler* is a record whose time lies far from most others, such as one from yesterday among those of the last
    minute. It would widen the segment's range of time, so that many more queries had to open it. The list begins with 0
    and ends with the number of records: 2 old records before 998 new ones give [0, 2, 1000].
    """
    times = times_of(records["id"])

    def cuts(start: int, stop: int, rounds: int) -> list[int]:
        """Find the densest stretch in [start, stop), and return the cuts that set the outliers apart from it."""
        part = times[start:stop]
        # The size of the dense stretch: a quarter of the records, but at least DENSE_RECORDS, and at most half.
        dense_count = min(len(part) // 2 + 1, max(len(part) // 4 + 1, DENSE_RECORDS))
        if not rounds or len(part) <= dense_count:
            return [start, stop]

        # Subtracting from each time the one that is `dense_count - 1` places earlier gives the duration of each stretch
        # of that size. The shortest one is the densest.
        durations = pc.subtract(part[dense_count - 1 :], part[: len(part) - dense_count + 1])
        shortest = pc.min(durations)
        dense_start_ms = part[durations.index(shortest).as_py()].as_py()
        dense_end_ms = dense_start_ms + shortest.as_py()

        # Records within a margin around it are not stragglers.
        margin_ms = MARGIN * shortest.as_py() + LATE_MS
        bounds = pa.array([dense_start_ms - margin_ms, dense_end_ms + margin_ms])
        low, high = (start + index for index in pc.search_sorted(part, bounds).to_pylist())
        # The records from `low` to `high` stay together. Each call returns its own bounds, which adds both as cuts, and
        # may divide the stragglers on its side once more.
        return [*cuts(start, low, rounds - 1), *cuts(high, stop, rounds - 1)]

    return sorted(set(cuts(0, len(records), ROUNDS)))


def in_parts(
    batches: Iterable[pa.RecordBatch], length: int, content_bytes: int, limits: SegmentLimits
) -> Iterator[list[pa.RecordBatch]]:
    """Split a stream of rows into lists of batches of about equal size, each small enough for one segment.

    `length` and `content_bytes` estimate the total rows and bytes of the stream.
    """
    part_count = math.ceil(max(length / limits.segment_rows, content_bytes / limits.segment_bytes, 1))
    most_rows = math.ceil(length / part_count)
    most_bytes = int(1.25 * limits.segment_bytes)  # rows differ in size, and a strict limit would add a tiny part
    return cut(batches, most_rows, most_bytes)


def cut(batches: Iterable[pa.RecordBatch], most_rows: int, most_bytes: int) -> Iterator[list[pa.RecordBatch]]:
    """Regroup a stream of batches into lists of slices that have at most `most_rows` rows and about `most_bytes` bytes.

    The column SIZE has the bytes of each row. A list ends with the row that reaches the limit on bytes, so it may
    exceed that limit by one row.
    """
    slices = list[pa.RecordBatch]()
    free_rows, free_bytes = most_rows, most_bytes
    for batch in batches:
        start = 0
        while start < len(batch):
            # Take as many rows as the list has room for. A batch that fits whole is not sliced.
            rows = batch if not start and len(batch) <= free_rows else batch.slice(start, free_rows)
            size = pc.sum(rows[SIZE]).as_py()
            if size >= free_bytes:  # Take rows up to and including the first one that reaches the limit.
                last = pc.search_sorted(pc.cumulative_sum(rows[SIZE]), free_bytes).as_py()
                rows = rows.slice(0, last + 1)
            slices.append(rows)
            start += len(rows)
            free_rows -= len(rows)
            free_bytes -= size
            # The list is full, so begin the next one.
            if not free_rows or free_bytes <= 0:
                yield slices
                slices = []
                free_rows, free_bytes = most_rows, most_bytes
    if slices:
        yield slices


def in_groups(batches: Iterable[pa.RecordBatch], most_rows: int, most_bytes: int) -> Iterator[pa.RecordBatch]:
    """Like `cut`, with each list as one batch."""
    return map(joined, cut(batches, most_rows, most_bytes))


def joined(batches: Sequence[pa.RecordBatch]) -> pa.RecordBatch:
    """Return some batches as one. A single one is not copied."""
    return batches[0] if len(batches) == 1 else pa.concat_batches(batches)


def ascending(sources: Iterable[OrderedSource]) -> Iterator[pa.RecordBatch]:
    """Merge sorted sources into one stream of batches in id order.

    Of rows with the same id, the last to arrive is kept.

    All batches must have the same columns. To bound the memory, a source is opened only when the merge reaches its
    first id, and only one of its batches is held at a time.
    """
    unopened = sorted(sources, key=attrgetter("first_id"), reverse=True)
    opened: list[tuple[pa.RecordBatch, Iterator[pa.RecordBatch]]] = []  # the current batch, and the later ones

    def advance(batches: Iterator[pa.RecordBatch]) -> None:
        """Put the next non-empty batch of a source among the opened ones, unless the source has ended."""
        batch = next(filter(len, batches), None)
        if batch is not None:
            opened.append((batch, batches))

    while opened or unopened:
        # `bound` is the lowest of the current batches' last ids, so no later batch has a row below it. But an unopened
        # source may, and is then opened first. `unopened` is in descending order, so its last one begins first.
        bound = min((batch["id"][-1].as_py() for batch, _ in opened), default="")
        if unopened and (not opened or unopened[-1].first_id <= bound):
            advance(unopened.pop().batches)
            continue

        # Take the rows up to `bound` from each batch. At least one batch is used up, and its source advances.
        taken = []
        previous = opened.copy()
        opened.clear()
        for batch, later in previous:
            length = pc.search_sorted(batch["id"], bound, side="right").as_py()
            taken.append(batch[:length])
            if length < len(batch):
                opened.append((batch[length:], later))
            else:
                advance(later)
        yield taken[0] if len(taken) == 1 else _sorted_and_distinct(pa.concat_batches(taken))


def _sorted_and_distinct(rows: pa.RecordBatch) -> pa.RecordBatch:
    """Sort rows by id, and keep only the row with the highest arrival number for each id."""
    rows = rows.sort_by([("id", "ascending"), ("arrival", "ascending")])
    is_last = pa.concat_arrays([pc.not_equal(rows["id"][:-1], rows["id"][1:]), pa.array([True])])
    return rows.filter(is_last) if is_last.false_count else rows
