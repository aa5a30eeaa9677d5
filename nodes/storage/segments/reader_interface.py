"""Defines `Reader`, the common interface for reading a segment, whether it is a block in SQLite or a Parquet file."""

import copy
import itertools
from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, Self

from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.hourly_checksums import Sums, sums_of
from nodes.storage.value_types import Cutoff, Stored, checksum

if TYPE_CHECKING:
    import pyarrow as pa

    from nodes.storage.segments.index.part_index_reader import PartIndex


class Probe:
    """Ids or keys that are looked up in several segments. It hashes them once for each kind of index."""

    def __init__(self, values: Collection[str]) -> None:
        self.values = values
        self._for_files: dict[str, tuple[pa.Array, pa.Array]] = {}

    @cached_property
    def for_blocks(self) -> tuple[set[str], set[int]]:
        """The values, and their `hash`."""
        return set(self.values), set(map(hash, self.values))

    def for_files(self, column: str) -> tuple["pa.Array", "pa.Array"]:
        """Return the values and their hashes as two arrays, both sorted by hash. `column` is "id" or "key".

        Binary searches in ascending order make good use of the processor's cache.
        """
        import pyarrow as pa  # noqa: PLC0415 (takes 0.3 s and 50 MB)

        from nodes.storage.segments.parquet import columns  # noqa: PLC0415

        if column not in self._for_files:
            values = pa.array(list(self.values), pa.string())
            hashes = columns.id_hashes(values) if column == "id" else columns.hashes(values)
            order = pa.compute.sort_indices(hashes)
            self._for_files[column] = values.take(order), hashes.take(order)
        return self._for_files[column]


class Reader(ABC):
    """Reads a block or a file. Rows are numbered from 0 in id order, and `segment` says which of them are visible.

    Raises:
        StoreError: the segment is damaged, or is only in a bucket that has failed.
        NotFetchedError: a part of an archived segment must be fetched first.
    """

    def __init__(self, segment: Segment) -> None:
        self.segment = segment

    @cached_property
    def visible(self) -> bytes:
        """One byte for each row: 1 if it is visible."""
        return self.segment.visible()

    def showing(self, segment: Segment) -> Self:
        """Return a reader of the same segment with other visible rows."""
        reader = copy.copy(self)
        reader.segment, reader.visible = segment, segment.visible()
        return reader

    # Finding rows

    @abstractmethod
    def rows_between(self, after: str, before: str) -> range:
        """Return the rows, also hidden ones, with ids between two exclusive bounds."""

    def visible_between(self, after: str, before: str) -> list[int]:
        """Return the visible rows with ids between two exclusive bounds."""
        rows = self.rows_between(after, before)
        return list(itertools.compress(rows, self.visible[rows.start : rows.stop]))

    def count_between(self, after: str, before: str) -> int:
        """Return the number of visible rows with ids between two exclusive bounds."""
        rows = self.rows_between(after, before)
        return self.visible.count(1, rows.start, rows.stop)

    @abstractmethod
    def by_id(self, after: str, before: str, *, newest_first: bool) -> Iterator[tuple[str, int]]:
        """Return the visible ids between two exclusive bounds, each with its row."""

    @abstractmethod
    def id_of(self, row: int) -> str:
        """Return the id of a row, also of a hidden one."""

    @abstractmethod
    def by_number(self, origin: int | None, after: int, upto: int) -> Iterator[tuple[int, int]]:
        """Return an origin's visible sequence numbers in (after, upto], each with its row.

        If `origin` is None, the numbers are arrival numbers.
        """

    @abstractmethod
    def find(self, column: str, wanted: Probe) -> list[tuple[str, int]]:
        """Return the wanted values that are visible in the column "id" or "key", each with its row."""

    @abstractmethod
    def covered(self, cutoff: Cutoff) -> list[int]:
        """Return the visible rows that a cut-off covers, in ascending order."""

    @abstractmethod
    def last_sequences(self, before: str) -> dict[int, int]:
        """Return the highest sequence number of each origin, among the visible rows with ids below `before`."""

    @property
    def indexes(self) -> "Sequence[PartIndex]":
        """The search index of each part, in the order of the rows; none if the segment has no index."""
        return ()

    def shows_all(self, rows: range) -> bool:
        return not self.segment.mask or self.visible.find(0, rows.start, rows.stop) < 0

    # Reading rows

    @abstractmethod
    def stored(self, rows: Sequence[int]) -> list[Stored]:
        """Return the records in `rows`, which must not be empty."""

    def sums(self, rows: Sequence[int]) -> list[Sums]:
        """Return the hourly sums of some rows."""
        return sums_of((record.id, checksum(record)) for record, *_ in self.stored(rows)) if rows else []

    @abstractmethod
    def records(self) -> "Iterator[pa.RecordBatch]":
        """Return all visible rows as `columns.RECORDS`, in id order."""

    # Sizes and bounds

    @abstractmethod
    def row_bytes(self, row: int | None = None) -> int:
        """Return the average uncompressed size of a row near `row`; without one, the largest such average."""

    @abstractmethod
    def group_ends(self, *, newest_first: bool) -> Sequence[str]:
        """Return the ids at which the row groups end, in the direction of a read."""
