"""Finds the next segments to merge. It reads the catalog only around what has changed, and not at all if nothing has.

For each topic it keeps the ranges of ids in which segments have changed. It reads such a range one *page* of segments
at a time, and lets `merge_policy` choose among them. A large segment consists of several files, its *runs*, which
together are a *set*. A segment is *recent* while a client may still retry one of its messages.
"""

import asyncio
import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from common.topics import has_blobs
from nodes.storage.db.metadata_tables import RECENT_AFTER, meta_number
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction import merge_policy
from nodes.storage.maintenance.compaction.merge_policy import LONGEST_SERIES, NO_IDS, Merge
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier
from nodes.storage.value_types import ABOVE_ALL, ALL_IDS, IdRange, SegmentLimits, just_above, just_below

PAGE_SEGMENTS = 512  # About this many segments of a changed range are compared at once.
MOST_NEAR = 2_000  # At most this many catalog entries are read to complete the sets in a page.
UNSEEN_S = 30.0  # The pass after a start pauses this long between two pages.
TINY_BLOB_SHARE = 1 / 16  # of a full segment. Larger files of blobs are never merged.
MARGIN = LONGEST_SERIES + 1  # A page has so many neighbours on each side: a series, and the segment that ends it.


@dataclass(slots=True)
class _TopicRanges:
    """The ranges of ids in which a merge may be due in one topic.

    Attributes:
        due: the ranges to examine. The last one comes first.
        postponed: ranges with recent segments, which the policy may merge once they are no longer recent.
        history: the ids that could be in new large segments when the topic was last examined.
    """

    due: list[IdRange] = field(default_factory=list)
    postponed: list[IdRange] = field(default_factory=list)
    history: IdRange | None = None

    def add(self, ranges: Iterable[IdRange]) -> None:
        new = _joined(ranges)
        self.due = [old for old in self.due if not any(_contains(bounds, old) for bounds in new)] + new


class MergePlanner:
    """Finds merges, each within one topic; it never compares segments of two topics. One task at a time may use it.

    After a start, it also goes through all ids once, at a rate that does not depend on the length of the log.

    Args:
        journal, tier: whose segments are merged.
        is_replaceable: False for a segment that cannot be merged for now.
    """

    def __init__(self, journal: JobHost, tier: Tier, is_replaceable: Callable[[Segment], bool] = bool) -> None:
        self._journal = journal
        self._tier = tier
        self._is_replaceable = is_replaceable
        self._ranges_by_topic = defaultdict[str, _TopicRanges](_TopicRanges)  # in the order of their turns
        self._unseen: IdRange | None = ALL_IDS  # the ids that the pass after the start has not reached
        self._unseen_due_s = -math.inf
        self._unmergeable: dict[str, Segment] = {}  # the segments that were not replaceable when they were examined
        self._recent_after = 0
        self._is_eager = False

    @property
    def has_unseen(self) -> bool:
        """True if `next` should be called again later, even if nothing changes."""
        return self._unseen is not None

    async def next(self, *, eager: bool, allows_large: bool = True) -> Merge | None:
        """Return the next merge, or None if none is worth it. It is returned again until it is done. Raises StoreError.

        Topics take turns. Without `allows_large`, large merges are passed over. They are found again when a neighbour
        changes, which the large merge that is under way will cause.
        """
        journal, topics = self._journal, self._ranges_by_topic
        if eager and not self._is_eager:  # The eager policy merges more, so everything must be examined again.
            for topic in await journal.in_background(lambda log: catalog.topic_totals(log.sql)):
                topics[topic].due = [ALL_IDS]
            self._unseen = None
        self._is_eager = eager

        await self._add_unseen()
        self._queue_changed_ranges()
        if not any(ranges.due or ranges.postponed for ranges in topics.values()):
            return None

        await self._queue_postponed_ranges()

        due_topics = [topic for topic, ranges in topics.items() if ranges.due]
        for topic in due_topics:
            topics[topic] = topics.pop(topic)  # The topic moves to the end of the queue.
            merge = await self._next_in(topic, allows_large=allows_large)
            if merge:
                return merge
        return None

    def _queue_changed_ranges(self) -> None:
        """Queue the ranges of ids in which a merge may have become possible since the last call.

        These are the ranges of the segments that have changed, and of those that could not be merged earlier, but can
        now.
        """
        for topic, changed in self._journal.segments.changed[self._tier].take().items():
            self._ranges_by_topic[topic].add(changed)
        for segment in list(filter(self._is_replaceable, self._unmergeable.values())):
            self._ranges_by_topic[segment.topic].add([IdRange(segment.first_id, segment.last_id)])
            del self._unmergeable[segment.name]

    async def _queue_postponed_ranges(self) -> None:
        """Queue again the ranges of ids whose merge was postponed, if their segments may be old enough now.

        A merge can be postponed for a *recent* segment, one with a message that a client may still retry. The journal
        stores the arrival number above which messages are recent. As long as that is unchanged, no segment has aged.
        """
        # Read it in the writer's thread, and so after any running commit. A commit announces its change before it ends,
        # so another thread might still see the old number.
        recent_after = await self._journal.in_writer(lambda log: meta_number(log.sql, RECENT_AFTER))
        if recent_after == self._recent_after:
            return
        self._recent_after = recent_after
        for ranges in self._ranges_by_topic.values():
            ranges.add(ranges.postponed)
            ranges.postponed = []

    async def _next_in(self, topic: str, *, allows_large: bool) -> Merge | None:
        """Examine the due ranges of a topic, page by page, and return the first merge, or None.

        The range with the merge stays due, so it is examined again afterwards.
        """
        journal = self._journal
        ranges = self._ranges_by_topic[topic]
        recent_after = self._recent_after

        # `history` is the range of ids that are old enough for a merge into large segments. As the log grows it extends
        # to segments that have not changed, so the added range must be examined too.
        earlier_history = ranges.history
        history = await journal.in_background(partial(self._find_history, topic=topic))
        if earlier_history and earlier_history.last < history.last and ALL_IDS not in ranges.due:
            ranges.add([IdRange(earlier_history.last, history.last)])
        ranges.history = history
        ids_for_large = history if allows_large else NO_IDS

        while ranges.due:
            # Take the last due range, and let the policy choose among the replaceable segments of its first page.
            page, rest = await journal.in_background(partial(self._read_page, ids=ranges.due[-1], topic=topic))
            mergeable = self._set_aside_unmergeable(page)
            if has_blobs(topic):  # They are only looked up by id, so a merge merely has to keep tiny files rare.
                limits = journal.sizes.of_topic(topic)
                mergeable = [file for file in mergeable if merge_policy.fullness(file, limits) < TINY_BLOB_SHARE]
            choose = partial(
                merge_policy.choose, mergeable, journal.sizes, recent_after, ids_for_large, eager=self._is_eager
            )
            merge = await journal.in_thread(choose)
            if merge:
                return merge

            # This page has no merge, so only the rest of the range stays due. Ranges with recent segments are examined
            # again when those are no longer recent.
            ranges.due.pop()
            if rest:
                ranges.due.append(rest)
            last_id = max((file.last_id for file in page), default="")  # A recent segment also delays later ones.
            recent = [IdRange(file.first_id, last_id) for file in page if file.newest_arrival > recent_after]
            ranges.postponed = _joined(ranges.postponed + recent)
        return None

    def _set_aside_unmergeable(self, page: list[Segment]) -> list[Segment]:
        """Note the segments of a page that cannot be merged now in `_unmergeable`, and return those that can."""
        self._unmergeable |= {segment.name: segment for segment in page if not self._is_replaceable(segment)}
        # The files of a large segment (a set of runs) are merged only together, so one skipped file holds back all.
        held_sets = {segment.run_set for segment in self._unmergeable.values() if segment.run_set}
        return [file for file in page if file.name not in self._unmergeable and file.run_set not in held_sets]

    async def _add_unseen(self) -> None:
        """Continue the slow pass over all ids that follows a start: make the ids of the next page of segments due."""
        now_s = asyncio.get_running_loop().time()

        # `_unseen` is the range of ids that the pass has not reached yet, or None once it is complete.
        ids = self._unseen
        if not ids or now_s < self._unseen_due_s:
            return
        page, rest = await self._journal.in_background(partial(self._read_page, ids=ids, topic=None))
        self._unseen = rest
        self._unseen_due_s = now_s + UNSEEN_S
        passed_ids = IdRange(ids.first, rest.first) if rest else ids
        for topic in sorted({segment.topic for segment in page}):
            self._ranges_by_topic[topic].add([passed_ids])

    def _read_page(self, log: Log, ids: IdRange, topic: str | None) -> tuple[list[Segment], IdRange | None]:
        """Read the next segments among which to look for a merge: about PAGE_SEGMENTS from the start of `ids`.

        A merge may reach beyond them, so MARGIN neighbours on each side are added, and the other files of any large
        segment among them. Returns those segments, and the range for the next call, or None if `ids` is done.
        """
        overlapping = partial(catalog.overlapping, log.sql, tiers=[self._tier], topic=topic)
        page: list[Segment] = []
        if ids.first:  # These are the neighbours before the range.
            page += itertools.islice(overlapping("", ids.first, newest_first=True), MARGIN)

        # Read on until MARGIN segments beyond the end of the range or of the page have been taken. The lower bound is
        # exclusive, and an id without its last character sorts just before that id.
        starts_in_range: list[str] = []
        later_neighbours = 0
        for segment in overlapping(just_below(ids.first), ABOVE_ALL):
            page.append(segment)
            is_beyond_range = segment.first_id > ids.last
            is_page_full = len(starts_in_range) > PAGE_SEGMENTS
            if is_beyond_range or is_page_full:
                later_neighbours += 1
                if later_neighbours == MARGIN:
                    break
            elif segment.first_id > ids.first:  # Only these count, so that the rest always begins at a higher id.
                starts_in_range.append(segment.first_id)

        page += self._complete_run_sets(log, page, topic)

        # If the page was full, the next one begins at the last segment that it has counted.
        remaining_ids = None
        if len(starts_in_range) > PAGE_SEGMENTS:
            remaining_ids = IdRange(starts_in_range[-1], ids.last)
        distinct_segments = list(dict.fromkeys(page))
        return distinct_segments, remaining_ids

    def _complete_run_sets(self, log: Log, page: list[Segment], topic: str | None) -> list[Segment]:
        """Return all files of each large segment of which `page` has one, because they are merged only together.

        A large segment consists of several files, its *runs*, which cover the same time and have the same `run_set`.

        Only the first MOST_NEAR catalog entries that overlap the page's runs are searched, so a set can stay
        incomplete.
        """
        runs = [segment for segment in page if segment.run_set]
        if not runs:
            return []
        run_sets = {run.run_set for run in runs}
        after = just_below(min(run.first_id for run in runs))
        before = just_above(max(run.last_id for run in runs))
        overlapping = catalog.overlapping(log.sql, after, before, tiers=[self._tier], topic=topic)
        return [segment for segment in itertools.islice(overlapping, MOST_NEAR) if segment.run_set in run_sets]

    def _find_history(self, log: Log, topic: str) -> IdRange:
        """Return the range of a topic's ids in which segments may be merged into new large ones.

        It leaves out the oldest segments if retention is removing them, and the newest ones unless the merge is eager.
        """
        # With an archive, local files are uploaded soon anyway.
        if self._tier is Tier.FILE and self._journal.segments.remote:
            return NO_IDS
        limits = self._journal.sizes
        segments = partial(catalog.overlapping, log.sql, "", ABOVE_ALL, tiers=[self._tier], topic=topic)

        # ABOVE_ALL sorts after every id and "" before. If there are too few segments, the bounds cross: the range is
        # empty.
        first_id = ""
        if self._journal.cache.expired:
            # Retention cuts the oldest large segment into pieces and removes them next, so they are not merged again.
            oldest = _segment_after(segments(), limits.large_parts, limits)
            first_id = oldest.first_id if oldest else ABOVE_ALL
        last_id = ABOVE_ALL
        if not self._is_eager:  # The newest segments stay as they are, because pages and followers read them.
            newest = _segment_after(segments(newest_first=True), limits.unmerged, limits)
            last_id = newest.last_id if newest else ""
        return IdRange(first_id, last_id)


def _segment_after(segments: Iterable[Segment], count: int, limits: SegmentLimits) -> Segment | None:
    """Skip segments until their content adds up to `count` full segments, and return the next one, or None.

    With a `count` of 2 and half-full segments, that is the fifth. A tiny segment counts as an eighth of a full one, so
    that not too many are read.
    """
    skipped_fullness = 0.0
    for segment in segments:
        if skipped_fullness >= count:
            return segment
        skipped_fullness += max(merge_policy.fullness(segment, limits), 1 / 8)
    return None


def _contains(outer: IdRange, inner: IdRange) -> bool:
    return outer.first <= inner.first and inner.last <= outer.last


def _joined(ranges: Iterable[IdRange]) -> list[IdRange]:
    """Return ascending ranges that do not overlap, and cover the same ids."""
    joined = list[IdRange]()
    for ids in sorted(ranges):
        if joined and ids.first <= joined[-1].last:
            joined[-1] = IdRange(joined[-1].first, max(joined[-1].last, ids.last))
        else:
            joined.append(ids)
    return joined
