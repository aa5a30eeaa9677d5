"""Encodes the visible rows of some segments as new ones that do not overlap, or as one large one."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa

from nodes.storage.segments import writer
from nodes.storage.segments.arrow import ordering
from nodes.storage.segments.catalog import Segment, Span
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.parquet import columns
from nodes.storage.segments.parquet.columns import FIELD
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
        sums = _sums(records, limits, rest)
        yield NewSegment(*writer.encode(records, limits, rest), total(sums))
    pa.default_memory_pool().release_unused()


def encode_large(
    readers: Sequence[FileReader],
    limits: SegmentLimits,
    rest: Callable[[], None],
    change: Callable[[pa.RecordBatch], pa.RecordBatch] = lambda records: records,
) -> Iterator[NewSegment | None]:
    """Encode the visible rows of some segments, at least one row, as one segment.

    It yields None after each part, where the caller may pause or give up, and finally the segment. It holds a few row
    groups, the input of one part's index, the compressed file, and 8 bytes for each record. `change` may replace
    columns other than ids, keys and fields.
    """
    sums = list[Sums]()

    def counted(batch: pa.RecordBatch) -> pa.RecordBatch:
        records = change(batch)
        sums.extend(_sums(records, limits, rest))
        pa.default_memory_pool().release_unused()
        return records

    file = writer.FileWriter(_outline(readers, limits, rest), limits, rest)
    _release_memory()
    yield None
    for part in ordering.in_parts(readers, limits):
        file.add_part(writer.row_groups(map(counted, part), limits.group_rows, rest))
        _release_memory()
        yield None
    new = NewSegment(*file.finish(), total(sums))
    del file
    _release_memory()
    yield new


def _outline(readers: Sequence[FileReader], limits: SegmentLimits, rest: Callable[[], None]) -> writer.Outline:
    """A field keeps its column if enough visible rows have it, and its dictionary if most of those have one."""
    counts, repetitive = Counter[str](), Counter[str]()
    for reader in readers:
        rest()
        for name, count in reader.field_counts().items():
            counts[name] += count
            repetitive[name] += count * (FIELD + name in reader.footer.dictionaries)
    hashes = writer.sorted_hashes(ordering.ascending(readers, FileReader.ids_and_keys), rest)
    names = writer.frequent_fields(counts, min(len(hashes), limits.segment_rows))
    dictionaries = [name for name in names if 2 * repetitive[name] >= counts[name]]
    return writer.Outline(names, dictionaries, hashes, writer.LARGE_TEXT_LEVEL)


def _sums(records: pa.RecordBatch, limits: SegmentLimits, rest: Callable[[], None]) -> list[Sums]:
    sums = list[Sums]()
    for start in range(0, len(records), limits.group_rows):
        sums += sums_of(columns.checksums(records.slice(start, limits.group_rows)))
        rest()
    return sums


def _release_memory() -> None:
    """Allocators keep free memory for each thread, and the next step may run in another one."""
    pa.default_memory_pool().release_unused()
    pa.system_memory_pool().release_unused()  # that of zstd and of Python
