"""The snapshot: one state of the log, as a query sees it. It is the first part of the read interface.

`SqliteJournal.short_read` and `long_read` call a function with a snapshot, in one of the journal's threads:

    def count_texts(snapshot: Snapshot) -> int:
        portions = snapshot.portions("", ABOVE_ALL)
        return sum(len(batch.texts()) for portion in portions for batch in portion.batches)

    count = await journal.long_read(count_texts)

A snapshot hides whether a message is a row, or in a block, a file or the bucket, and it applies all committed removals.
It returns the messages as batches (`nodes.storage.arrow_batch_exports`), some of which have an index
(`nodes.storage.search_index_exports`).

If a read needs data from the bucket, it raises an exception that the function must let pass. The journal fetches the
data, and calls the function again with a new snapshot. So the function must be safe to repeat, and must not keep the
snapshot or its batches. This module imports pyarrow only when batches or files are read.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Protocol, cast

from common.protocol.log_message import Message
from nodes.storage.log import message_totals
from nodes.storage.log.ordered_merge import READ_AHEAD
from nodes.storage.log.reader import Log
from nodes.storage.read import new_records_in_order as records
from nodes.storage.segments.catalog import Segment
from nodes.storage.value_types import ArrivedRecord, Stored
from nodes.storage.write import duplicate_records as aliases

if TYPE_CHECKING:
    from nodes.storage.segments.arrow_batch import RecordChunk, ScanPortion
    from nodes.storage.segments.index.part_index_reader import PartTests

__all__ = ["SegmentExtent", "Snapshot"]


class SegmentExtent(Protocol):
    """A group of messages that are stored together. Extents may overlap."""

    @property
    def first_id(self) -> str:
        """An inclusive lower bound of their ids."""

    @property
    def last_id(self) -> str:
        """An inclusive upper bound of their ids."""

    @property
    def messages(self) -> int:
        """Their number, which may include removed ones."""


class Snapshot:
    """The messages of some topics at one moment. Its methods raise StoreError if data is damaged or unreachable.

    Attributes:
        shows: tells whether it has the messages of a topic.
        message: converts the message of an `ArrivedRecord` to the form that clients get.
    """

    def __init__(self, log: Log) -> None:
        self._log = log
        self._has_aliases: bool | None = None
        # These two are called for each batch or record, so no method wraps them.
        self.shows: Callable[[str], bool] = log.shows
        self.message: Callable[[Stored], Message] = log.message

    # Views

    def within(self, topics: Collection[str] | None) -> "Snapshot":
        """Return a view that is limited to `topics`; see `common.topics.Topics`."""
        return Snapshot(self._log.within(topics))

    def narrowed(self, keeps: Callable[[str], bool]) -> "Snapshot":
        """Return a view without the topics that `keeps` rejects."""
        return Snapshot(self._log.narrowed(keeps))

    # Reads by id, which is the order of time

    def portions(
        self,
        after: str,
        before: str,
        *,
        newest_first: bool = False,
        cost: int = 1,
        usual_cost: int | None = None,
        reads_texts: bool = True,
        likely_end: str = "",
        reads_all: bool = False,
        shortcuts: "PartTests | None" = None,
    ) -> "Iterator[ScanPortion]":
        """Scan the messages between two exclusive ids, in portions that each take a bounded amount of work.

        Args:
            after: the lower bound.
            before: the upper bound.
            newest_first: the direction.
            cost: the worst-case work for a message, in searches for one word.
            usual_cost: a lower estimate, up to which the portions of segments grow while the caller asks for more.
            reads_texts: the scan reads most columns, so archived segments are fetched whole.
            likely_end: up to this id an ascending scan needs all, so portions start large, and one ends soon after it.
            reads_all: the scan will probably reach the end, so even its first portions avoid cutting parts.
            shortcuts: tests on a part's index, by which the scan skips that part.
        """
        from nodes.storage.log.dividing_scans import portions  # noqa: PLC0415 (imports pyarrow)

        return portions(
            self._log,
            after,
            before,
            newest_first=newest_first,
            cost=cost,
            usual_cost=usual_cost,
            reads_texts=reads_texts,
            likely_end=likely_end,
            reads_all=reads_all,
            shortcuts=shortcuts,
        )

    def count_between(self, after: str, before: str) -> int:
        """Return the number of messages between two exclusive ids."""
        return message_totals.count_between(self._log, after, before)

    def hourly_counts(self, first_hour: int, last_hour: int) -> list[tuple[int, int, int]]:
        """Return (hour since 1970, messages, their checksum) for the hours with messages within two inclusive bounds.

        It uses the stored sums instead of a scan.
        """
        return message_totals.hours(self._log, first_hour, last_hour)

    # Estimates of the work of a scan

    def extents(self, after: str, before: str, *, newest_first: bool = False) -> Iterator[SegmentExtent]:
        """Return the extents between two exclusive ids, lazily and in the order of a scan.

        Recent messages may be in none.
        """
        return self._log.overlapping(after, before, newest_first=newest_first)

    def is_remote(self, extent: SegmentExtent) -> bool:
        """Return True if one of the `extents` must be fetched from the bucket."""
        return self._log.segments.is_remote(cast("Segment", extent))

    @property
    def has_archive(self) -> bool:
        """True if the journal has a bucket."""
        return self._log.segments.remote is not None

    # Reads by position. `got` is the version vector of what the reader has, and `stored` that at which it stops.
    # `lacking` are the origins in which `got` is behind `stored`, the oldest first.

    @property
    def vector(self) -> Mapping[int, int]:
        """For each origin, the sequence number up to which this snapshot has its records. `stored` must not pass it."""
        return self._log.vector

    def next_origins(
        self, lacking: list[int], got: dict[int, int], stored: Mapping[int, int]
    ) -> tuple[list[int], float]:
        """Choose up to MERGED_ORIGINS origins for a page, and the arrival number after which it must end.

        It may advance `got` for origins that have no further message.
        """
        return records.next_origins(self._log, lacking, got, stored)

    def records(
        self, origins: Iterable[int], got: Mapping[int, int], stored: Mapping[int, int], *, expected: int | None = None
    ) -> Iterator[ArrivedRecord]:
        """Return the records of some origins that a reader lacks, in the order of arrival.

        For each origin, those lie above its sequence number in `got`, up to that in `stored`. If the caller will take
        only a few, `expected` keeps this from decoding more in advance.
        """
        return records.merged(self._log, origins, got, stored, expected or READ_AHEAD)

    def is_repeat(self, record: ArrivedRecord, got: Mapping[int, int]) -> bool:
        """Check whether a reader at the vector `got` already has this record's message, because it was sent twice."""
        # An *alias* is the second record of a message that was sent twice. Most journals have none, which is checked
        # once.
        if self._has_aliases is None:
            self._has_aliases = aliases.exist(self._log)
        is_alias = record[1]
        if not (is_alias or self._has_aliases):
            return False
        return records.is_repeat(self._log, record, got, has_aliases=self._has_aliases)

    def chunk(self, got: Mapping[int, int], stored: Mapping[int, int], size: int, *, is_exact: bool) -> "RecordChunk":
        """Return the messages of about `size` further records, as batches in no particular order, and without repeats.

        `stored` must have only the lacking origins, the oldest first. With `is_exact`, `size` is a strict limit.
        """
        from nodes.storage.read import new_messages_as_batches as chunks  # noqa: PLC0415 (imports pyarrow)

        return chunks.read(self._log, got, stored, size, is_exact=is_exact)

    def gaps_ahead(self, lacking: Sequence[int], got: Mapping[int, int]) -> list[tuple[int, int, str]]:
        """Return (origin, sequence, highest id) for each decision of retention that removed records beyond `got`."""
        return records.gaps_ahead(self._log, lacking, got)

    def ending_early(self, has_progress: Callable[[], bool]) -> AbstractContextManager[None]:
        """Leave the `with` body instead of fetching more, once this read has fetched much and has made progress."""
        return self._log.ending_early(has_progress)


def log_of(snapshot: Snapshot) -> Log:
    """Return the log behind a snapshot. Only the journal uses this."""
    return snapshot._log
