"""Puts records in the order of time, and cuts them into the contents of segments."""

import itertools
import math
from collections.abc import Callable, Iterator, Sequence
from operator import itemgetter
from typing import TypeVar

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.batch import times_of
from nodes.storage.segments.reader import Reader
from nodes.storage.segments.writer import content_sizes
from nodes.storage.values import SegmentLimits

# A straggler is further from the densest quarter of the records than MARGIN times its duration, plus LATE_MS.
MARGIN = 6  # evenly spread records need 3
LATE_MS = 10_000  # shippers buffer for some seconds
DENSE_RECORDS = 32  # the densest quarter of fewer records is a matter of chance
ROUNDS = 2  # stragglers are separated from each other once more, which makes at most seven parts

R = TypeVar("R", bound=Reader)


def straggler_cuts(records: pa.RecordBatch) -> list[int]:
    """The indices at which records in id order are cut so that stragglers widen no part; from 0 to their number."""
    times = times_of(records["id"])

    def cuts(start: int, stop: int, rounds: int) -> list[int]:
        part = times[start:stop]
        dense = min(len(part) // 2 + 1, max(len(part) // 4 + 1, DENSE_RECORDS))
        if not rounds or len(part) <= dense:
            return [start, stop]
        durations = pc.subtract(part[dense - 1 :], part[: len(part) - dense + 1])
        shortest = pc.min(durations)
        first_ms, margin_ms = part[durations.index(shortest).as_py()].as_py(), MARGIN * shortest.as_py() + LATE_MS
        bounds = pa.array([first_ms - margin_ms, first_ms + shortest.as_py() + margin_ms])
        low, high = (start + index for index in pc.search_sorted(part, bounds).to_pylist())
        return [*cuts(start, low, rounds - 1), *cuts(high, stop, rounds - 1)]

    return sorted(set(cuts(0, len(records), ROUNDS)))


def in_segments(readers: Sequence[Reader], limits: SegmentLimits) -> Iterator[pa.RecordBatch]:
    """The result of `in_parts`, with each part as one batch."""
    return (pa.concat_batches(list(part)) for part in in_parts(readers, limits))


def in_parts(readers: Sequence[Reader], limits: SegmentLimits) -> Iterator[Iterator[pa.RecordBatch]]:
    """The visible records of some segments in id order, in about equal parts that fit a segment each.

    Each part must be read before the next. It holds one row group of each source that overlaps the current id. Of
    records with one id it keeps the last to arrive.
    """
    rows = sum(reader.segment.messages for reader in readers)
    size = sum(reader.segment.share(reader.segment.content_bytes) for reader in readers)
    target = math.ceil(rows / math.ceil(max(rows / limits.segment_rows, size / limits.segment_bytes, 1)))

    def numbered() -> Iterator[tuple[int, pa.RecordBatch]]:
        number = free_rows = free_bytes = 0
        for records in ascending(readers, lambda reader: reader.records()):
            start = 0
            while start < len(records):
                if not free_rows or free_bytes <= 0:
                    number, free_rows, free_bytes = number + 1, target, int(1.25 * limits.segment_bytes)
                totals = pc.cumulative_sum(content_sizes(records.slice(start, free_rows)))
                length = min(len(totals), pc.search_sorted(totals, free_bytes).as_py() + 1)
                yield number, records.slice(start, length)
                start, free_rows = start + length, free_rows - length
                free_bytes -= totals[length - 1].as_py()

    return (map(itemgetter(1), part) for _, part in itertools.groupby(numbered(), itemgetter(0)))


def ascending(readers: Sequence[R], read: Callable[[R], Iterator[pa.RecordBatch]]) -> Iterator[pa.RecordBatch]:
    """A merge of the row groups that `read` yields, with at least the columns `id` and `arrival`.

    Each step yields the records up to the first id at which a source needs its next group.
    """
    unopened = sorted(readers, key=lambda reader: reader.segment.first_id, reverse=True)
    sources: list[tuple[pa.RecordBatch, Iterator[pa.RecordBatch]]] = []

    def advance(groups: Iterator[pa.RecordBatch]) -> None:
        if (group := next(filter(len, groups), None)) is not None:
            sources.append((group, groups))

    while sources or unopened:
        bound = min((group["id"][-1].as_py() for group, _ in sources), default="")
        if unopened and (not sources or unopened[-1].segment.first_id <= bound):
            advance(read(unopened.pop()))
            continue
        taken, previous, sources = [], sources, []
        for group, groups in previous:
            length = pc.search_sorted(group["id"], bound, side="right").as_py()
            taken.append(group[:length])
            if length < len(group):
                sources.append((group[length:], groups))
            else:
                advance(groups)
        if len(taken) == 1:
            yield taken[0]
            continue
        records = pa.concat_batches(taken).sort_by([("id", "ascending"), ("arrival", "ascending")])
        is_last = pa.concat_arrays([pc.not_equal(records["id"][:-1], records["id"][1:]), pa.array([True])])
        yield records.filter(is_last) if is_last.false_count else records
