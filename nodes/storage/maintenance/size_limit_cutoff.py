"""Finds how many of a topic's oldest messages exceed its size limit, so that retention can remove them.

The size *from an id on* is that of all messages with that id or a higher one. It falls as the id rises, so the search
is for the highest id from which on the size still exceeds the limit. The messages up to that id are the *excess*. The
catalog gives a lower and an upper bound of that size, and messages are measured only if those two leave the answer
open.

A segment counts with the size of its file. Where only some of its rows count, they are encoded in memory, because one
message may take a thousand times the space of another. Whatever cannot be measured counts as nothing, which keeps more.
Sizes differ a little between nodes, so `nodes.topics.retention` removes only what every in-sync node finds here.
"""

import bisect
import contextlib
import itertools
from collections.abc import Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from common import ids
from common.errors import StoreError
from nodes.storage.log import messages_still_in_sqlite
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction.merge_policy import Merge, fullness
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import SEALED, Segment, Tier
from nodes.storage.segments.reader_interface import Reader
from nodes.storage.value_types import ABOVE_ALL, SegmentLimits
from nodes.storage.write.retention import EXPIRE_SEGMENTS

if TYPE_CHECKING:
    import pyarrow as pa

    from nodes.storage.segments.file_reader import FileReader

ENCODED_SEGMENTS = 32  # One measurement encodes at most this many full segments. Each takes about 0.3 s.
OLDEST_ROWS = 50_000  # One search finds at most this many rows to be in excess.
CANDIDATES = 8_192  # The bound is chosen among about this many sealed messages, which are evenly spread.
# Sealing for a measurement makes files that are mostly footer and index until they are merged. A file is tiny if it
# is among the NEWEST_FILES and has at most TINY_SHARE of a segment. Tiny files and unsealed messages count as one file.
NEWEST_FILES = 32
TINY_SHARE = 1 / 16
YOUNG_MS = 60_000  # A size limit spares the messages of this last period, so that followers can read them.

T = TypeVar("T")


class _UnsealedSizes(NamedTuple):
    """The ascending ids of the oldest unsealed messages, and a function for the size of all from an id on."""

    message_ids: list[str]
    bytes_from: Callable[[str], int]


class ExcessSearch:
    """One search for the excess of a topic, on one snapshot of the catalog.

    Args:
        log: the snapshot, which is not kept.
        journal, topic, limit_bytes: the topic and its limit.
        tolerance_bytes: so much of the excess may be missed, which saves measurements.
        seals: unsealed messages count with their size as a segment; otherwise as they are stored.
    """

    def __init__(
        self, log: Log, journal: JobHost, topic: str, limit_bytes: int, tolerance_bytes: int, *, seals: bool
    ) -> None:
        """Collect the sizes from the catalog, and settle as much of the search as they allow. `bound` does the rest."""
        self._journal = journal
        self._limit = limit_bytes
        self._tolerance = tolerance_bytes
        log = log.within([topic])
        tiers = SEALED if seals else tuple(Tier)  # The segments of these tiers count with their stored size.

        self._with_hidden_rows = _segments_with_hidden_rows(log, topic, tiers)

        # One decision of retention covers at most EXPIRE_SEGMENTS, so the search ends at the id `_until`.
        in_order = catalog.overlapping(log.sql, "", ABOVE_ALL, tiers=tiers, topic=topic)
        oldest = list(itertools.islice(in_order, EXPIRE_SEGMENTS))
        self._until = oldest[-1].first_id if len(oldest) == EXPIRE_SEGMENTS else ABOVE_ALL

        # The topic has three groups: `_segments`, which are looked at one by one; the newer segments, of which only
        # the sum matters; and the unsealed messages together with the tiny files.
        tiny = _tiny_files(log, topic, journal.sizes) if seals else []
        examined = {*oldest, *self._with_hidden_rows}.difference(tiny)
        self._segments = sorted(examined, key=lambda segment: (segment.first_id, segment.name))
        tier_bytes = {tier: sums.size_bytes for tier, sums in catalog.topic_totals(log.sql).get(topic, {}).items()}
        self._newer_bytes = sum(tier_bytes.get(tier, 0) for tier in tiers) - _file_bytes(self._segments + tiny)
        block_bytes = tier_bytes.get(Tier.BLOCK, 0) if seals else 0
        self._unsealed_bytes = messages_still_in_sqlite.row_bytes(log, topic) + block_bytes + _file_bytes(tiny)

        # Find the latest segment start from which on even the lower bound of the size exceeds the limit. Everything
        # before that id, `_start`, is in excess without any measurement.
        starts = [segment.first_id for segment in oldest]
        self._start = max((start for start in starts if self._min_bytes_from(start) > limit_bytes), default="")
        self._unsealed = None  # It stays None if the catalog has settled the question, so that nothing is measured.
        may_have_more_excess = self._max_bytes_from(self._start) > limit_bytes + tolerance_bytes
        if self._start < self._until and may_have_more_excess:
            self._unsealed = (
                _measure_as_segment(log, topic, tiny, journal.sizes) if seals else _measure_as_rows(log, topic)
            )

    async def bound(self) -> str:
        """Return the highest id up to which the messages are known to be in excess, or "" if none is.

        If the catalog has not settled that, it runs an interpolation search over a sample of ids, and measures the size
        from each tried id on.
        """
        last_in_excess = ids.previous(self._start) if self._start else ""
        if self._unsealed is None:  # The catalog has settled it.
            return last_in_excess

        # Measure from the known start. If that is within the tolerance, nothing more is in excess.
        tolerated_bytes = self._limit + self._tolerance
        low_bytes = await self._bytes_from(self._start)
        if low_bytes <= tolerated_bytes:
            return last_in_excess

        # Sample ids from the unsealed messages, and from the segments within which the limit may be reached.
        doubtful = [old for old in self._reaching(self._start) if self._max_bytes_from(old.first_id) > self._limit]
        candidates = await self._candidates(doubtful, self._unsealed.message_ids)

        # Search between two indices of `candidates`: the size from `low` on exceeds the limit, and that from `high` on
        # does not. Both begin just outside the list. Only `low` decides what is removed, and it is always measured, so
        # an estimate will do for `high_bytes`: the catalog's lower bound, or the size without all candidates if that is
        # more. (The bound alone is far too low if the last candidate lies within many overlapping files.)
        low = -1
        high = len(candidates)
        candidate_bytes = sum(old.share(old.size_bytes) for old in doubtful) + self._unsealed_bytes
        high_bytes = max(self._min_bytes_from(max(candidates, default="")), low_bytes - candidate_bytes)
        for step in itertools.count(1):
            if high - low == 1 or low_bytes <= tolerated_bytes:
                break
            # Interpolation ends at once if the messages are alike. Each third step halves, in case they are not.
            share = 0.5 if step % 3 == 0 else self._share_in_excess(low_bytes, high_bytes)
            middle = _index_between(low, high, share)
            middle_bytes = await self._bytes_from(candidates[middle])
            if middle_bytes > self._limit:
                low, low_bytes = middle, middle_bytes
                last_in_excess = candidates[middle]
            else:
                high, high_bytes = middle, middle_bytes
        return last_in_excess

    def _share_in_excess(self, bytes_if_kept: int, bytes_if_removed: int) -> float:
        """Estimate which share of an interval of ids must be removed to bring the topic down to its limit.

        The arguments are the topic's sizes with and without the interval, once everything older is removed. With 120
        and 80 bytes and a limit of 110, the share is about a quarter. It aims at the middle of the tolerance above the
        limit.
        """
        excess_bytes = bytes_if_kept - self._limit - self._tolerance / 2
        return excess_bytes / max(bytes_if_kept - bytes_if_removed, 1)

    def _is_whole(self, segment: Segment, start: str) -> bool:
        """Return True if all rows of a segment count for the size from an id on."""
        return start <= segment.first_id and segment not in self._with_hidden_rows

    def _reaching(self, start: str) -> list[Segment]:
        """Return the examined segments that may have messages from an id on."""
        return [segment for segment in self._segments if segment.messages and segment.last_id >= start]

    def _min_bytes_from(self, start: str) -> int:
        """Return a lower bound of `_bytes_from`, from the catalog."""
        return self._newer_bytes + _file_bytes(filter(partial(self._is_whole, start=start), self._segments))

    def _max_bytes_from(self, start: str) -> int:
        """Return an upper bound of `_bytes_from`, from the catalog."""
        return self._newer_bytes + _file_bytes(self._reaching(start)) + self._unsealed_bytes

    async def _bytes_from(self, start: str) -> int:
        """Measure the size of the visible messages from an id on.

        Whole segments count with their stored size. Unsealed messages and the rest of a divided segment are encoded,
        but never count for more than they take now.
        """
        journal = self._journal

        # The lower bound is the size of the segments that lie wholly from `start` on, and hide no rows.
        size = self._min_bytes_from(start)
        if self._unsealed:
            size += min(await journal.in_thread(partial(self._unsealed.bytes_from, start)), self._unsealed_bytes)

        def measure(reader: Reader) -> int:
            """Return the encoded size of a segment's visible rows from `start` on. The result is cached."""
            kept = reader.segment.hiding(reader.rows_between("", start))
            if not kept.messages:
                return 0
            cache_key = "encoded bytes", kept.name, kept.mask
            encode = partial(_rewritten_bytes, reader.showing(kept), journal.sizes)
            # The cache of footers also keeps this number, and counts 1,000 bytes for the entry.
            encoded_bytes = journal.segments.footers.get(cache_key, lambda: (encode(), 1_000))
            return min(encoded_bytes, kept.size_bytes)

        # The other segments that reach `start` count only in part, so that part is measured.
        divided = [segment for segment in self._reaching(start) if not self._is_whole(segment, start)]
        return size + sum(await self._read_each(divided, measure))

    async def _candidates(self, segments: list[Segment], unsealed_ids: list[str]) -> list[str]:
        """Return the sorted ids among which the bound is sought: a sample of `segments`, and the unsealed ids."""
        # Take every `step`-th id, for about CANDIDATES in all. Counting backwards includes each segment's last id.
        step = sum(segment.messages for segment in segments) // CANDIDATES + 1

        def sample(reader: Reader) -> list[str]:
            return [reader.id_of(row) for row in reader.visible_between("", ABOVE_ALL)[::-step]]

        message_ids = itertools.chain(unsealed_ids, *await self._read_each(segments, sample))
        return sorted(message_id for message_id in message_ids if self._start <= message_id <= self._until)

    async def _read_each(self, segments: Iterable[Segment], read: Callable[[Reader], T]) -> list[T]:
        """Call `read` for each segment that still exists and can be read, and return the results.

        To bound the work, it stops after as many rows as ENCODED_SEGMENTS full segments have. Leaving a segment out
        only makes the size seem smaller, so that retention removes less.
        """

        def read_if_listed(log: Log, segment: Segment) -> list[T]:
            if not catalog.find(log.sql, segment.name):
                return []
            if segment.is_archived:
                # Fetch the whole object in one request, instead of column by column.
                log.file_reader(segment).require(None)
            return [read(log.reader(segment))]

        results: list[T] = []
        spare_rows = ENCODED_SEGMENTS * SegmentLimits().segment_rows
        for segment in segments:
            with contextlib.suppress(StoreError):  # The status reports damage, and a bucket that fails.
                results += await self._journal.in_background(partial(read_if_listed, segment=segment))
            spare_rows -= segment.messages
            if spare_rows <= 0:
                break
        return results


def _segments_with_hidden_rows(log: Log, topic: str, tiers: tuple[Tier, ...]) -> set[Segment]:
    """Return the segments of a topic whose files may still contain messages that were removed.

    The size of such a file overstates what the topic has, so its remaining messages must be measured instead.
    """
    with_erased_or_duplicate = log.containing(log.pending.unresolved_between("", ABOVE_ALL), tiers)
    with_masked_rows = catalog.wasteful(log.sql, tiers, waste=0)  # Any share of hidden rows counts.
    # Only sealed segments wait for retention, and `tiers` always includes those, so this needs no filter by tier.
    awaiting_retention = catalog.stale(log.sql)
    segments = [*with_masked_rows, *awaiting_retention, *with_erased_or_duplicate]
    return {segment for segment in segments if segment.topic == topic}


def _index_between(low: int, high: int, share: float) -> int:
    """Return the index at a share of the way from `low` to `high`, but strictly between them."""
    guess = low + int(share * (high - low))
    return min(max(guess, low + 1), high - 1)


def sparing_newest(log: Log, until: str, limits: SegmentLimits) -> str:
    """Lower `until`, the id up to which a size limit would trim the topic `default`, so that its newest minute stays.

    Clients that follow the log need time to read new messages. If that minute has more than a full segment, only the
    newest message is spared. No file is opened, so a damaged one cannot stop retention.
    """
    # Find the last id that is more than YOUNG_MS older than the newest message. "" is the stored name of `default`.
    log = log.within([""])
    newest_segment = next(log.overlapping("", ABOVE_ALL, newest_first=True), None)
    newest_sealed_id = newest_segment.last_id if newest_segment else ""
    newest_id = max(until, messages_still_in_sqlite.newest_default_id(log), newest_sealed_id)
    last_old_id = ids.last_id(max(ids.time_ms(newest_id) - YOUNG_MS, 0))
    if until <= last_old_id:
        return until

    # The bound reaches into that minute. Spare the whole minute only if it is small enough.
    if _exceeds_a_segment(log, last_old_id, limits):
        return min(until, ids.previous(newest_id))
    return last_old_id


def _exceeds_a_segment(log: Log, after: str, limits: SegmentLimits) -> bool:
    """Check whether the messages of the topic `default` after an id are more than one full segment holds.

    If so, they are too many for `sparing_newest` to exempt from the size limit. `log` must show only that topic. So
    that no file is opened, a segment counts only if all of it lies after that id.
    """
    segments = [segment for segment in log.overlapping(after, ABOVE_ALL) if segment.first_id > after]
    messages, content_bytes = messages_still_in_sqlite.default_rows_after(log, after)
    messages += sum(segment.messages for segment in segments)
    content_bytes += sum(segment.share(segment.content_bytes) for segment in segments)
    return content_bytes > limits.segment_bytes or messages > limits.segment_rows


def _measure_as_rows(log: Log, topic: str) -> _UnsealedSizes:
    """Measure a topic's messages that are still in SQLite, by the space that they take as rows.

    Returns the ids of the oldest OLDEST_ROWS of them, and a function that takes an id, and gives the bytes that would
    remain if all messages before it were removed.
    """
    bytes_by_id = dict(itertools.islice(messages_still_in_sqlite.oldest(log, ABOVE_ALL, topic), OLDEST_ROWS))
    message_ids = list(bytes_by_id)
    total_bytes = messages_still_in_sqlite.row_bytes(log, topic)

    # Rows of 10 and 20 bytes in a total of 100 give [100, 90, 70].
    bytes_from_row = [total_bytes - older for older in itertools.accumulate(bytes_by_id.values(), initial=0)]
    # An id beyond these rows cannot be measured, and counts as nothing so that no more is removed.
    bytes_from_row[-1] = 0
    return _UnsealedSizes(message_ids, lambda start: bytes_from_row[bisect.bisect_left(message_ids, start)])


def _tiny_files(log: Log, topic: str, limits: SegmentLimits) -> list[Segment]:
    """Return the newest files of a topic that are so small that their size says little about their messages."""
    newest = catalog.overlapping(log.sql, "", ABOVE_ALL, newest_first=True, tiers=SEALED, topic=topic)
    files = (segment for segment in itertools.islice(newest, NEWEST_FILES) if not log.segments.is_remote(segment))
    # A file that is part of a large segment (a run) is never merged for being small, so it counts with its own size.
    return [file for file in files if fullness(file, limits) <= TINY_SHARE and not file.run_set]


def _measure_as_segment(log: Log, topic: str, tiny_files: list[Segment], limits: SegmentLimits) -> _UnsealedSizes:
    """Measure a topic's messages that are still in SQLite, by the space that they would take in a segment file.

    It takes the oldest ones, up to one segment of the default size. It adds those of the `tiny_files`, which are so
    small that their size says little about their messages. Returns the ids in ascending order, and a function that
    takes an id, compresses the messages from it on in memory, and gives their bytes.
    """
    import pyarrow as pa  # noqa: PLC0415

    from nodes.storage.maintenance.seal import sqlite_to_segment_steps  # noqa: PLC0415

    # The last argument would let a background job pause between steps. This one does not pause.
    sources = sqlite_to_segment_steps.read_oldest(log, topic, SegmentLimits(), lambda: None)
    batches = [source.records for source in sources]
    for file in tiny_files:
        with contextlib.suppress(StoreError):  # the status reports damage
            batches += log.reader(file).records()
    if not batches:
        return _UnsealedSizes([], lambda _: 0)
    records = pa.concat_batches(batches).sort_by("id")
    message_ids = records["id"].to_pylist()

    def bytes_from(first_id: str) -> int:
        first_row = bisect.bisect_left(message_ids, first_id)
        return _encoded_bytes([records[first_row:]], limits)

    return _UnsealedSizes(message_ids, bytes_from)


def _rewritten_bytes(reader: Reader, limits: SegmentLimits) -> int:
    """Measure how many bytes the visible rows of a segment would take if it were rewritten, by encoding them."""
    from nodes.storage.maintenance.compaction import write_surviving_rows  # noqa: PLC0415 (imports pyarrow)
    from nodes.storage.segments.file_reader import FileReader  # noqa: PLC0415

    # A block, which is a compressed batch in SQLite, is measured as the segment that it would become.
    if not isinstance(reader, FileReader):
        return _encoded_bytes(reader.records(), limits)
    segment = reader.segment
    whole_bytes = 0
    # A large segment is a set of files over the same time, so the limit cuts through all of them at once, and encoding
    # them whole would take seconds. Their untouched row groups count with their stored size instead.
    if segment.run_set:
        whole_bytes, segment = _without_whole_groups(reader)
    if not segment.messages:
        return whole_bytes
    merge = Merge([segment], run_set=segment.run_set)
    files = write_surviving_rows.encode_merge(merge, [reader.showing(segment)], limits, lambda: None)
    return whole_bytes + sum(len(new.data) for new in files if new)


def _without_whole_groups(reader: "FileReader") -> tuple[int, Segment]:
    """Separate the row groups of a file that hide no row, whose size is known, from those that must be encoded again.

    Dividing the size of a partly hidden group among its rows would misjudge uneven keys and fields.

    Returns: the untouched groups' share of the file's size in bytes, and the file's entry with those groups hidden.
    """
    visible = bytearray(reader.visible)
    whole_bytes = all_bytes = 0
    for group, (start, stop) in enumerate(itertools.pairwise(reader.footer.starts)):
        group_bytes = reader.stored_bytes(group)
        all_bytes += group_bytes
        if reader.shows_all(range(start, stop)):
            whole_bytes += group_bytes
            # The mask has one byte for each row, and zeros hide them.
            visible[start:stop] = bytes(stop - start)
    return reader.segment.size_bytes * whole_bytes // all_bytes, reader.segment.showing(visible)


def _encoded_bytes(parts: "Iterable[pa.RecordBatch]", limits: SegmentLimits) -> int:
    """Return the size of some batches of records, if each were sealed as a file."""
    from nodes.storage.segments import writer  # noqa: PLC0415 (imports pyarrow)

    return sum(len(writer.encode(records, limits, lambda: None).data) for records in parts if len(records))


def _file_bytes(segments: Iterable[Segment]) -> int:
    return sum(segment.size_bytes for segment in segments)
