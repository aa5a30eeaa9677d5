"""Encodes the visible rows of some segments as new ones that do not overlap."""

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

import pyarrow as pa

from nodes.storage.segments import columns, writer
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.sums import Sums, sums_of, total
from nodes.storage.values import SegmentLimits


class NewSegment(NamedTuple):
    """The content of a new file, and its entries for the catalog."""

    data: bytes
    segment: Segment
    spans: list[Span]
    sums: list[Sums]


def encode(parts: Iterable[pa.RecordBatch], limits: SegmentLimits, rest: Callable[[], None]) -> Iterator[NewSegment]:
    """Encode each part, whose records are in id order, as a segment."""
    for records in parts:
        sums = list[Sums]()
        for start in range(0, len(records), limits.group_rows):
            sums += sums_of(columns.checksums(records.slice(start, limits.group_rows)))
            rest()
        yield NewSegment(*writer.encode(records, limits.group_rows, rest), total(sums))
    pa.default_memory_pool().release_unused()
