"""Finds the next merge of a tier. It reads the catalog only around what has changed, and not at all if nothing has."""

import asyncio
import itertools
import math
from collections import defaultdict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

from nodes.storage.db.tables import RECENT_AFTER, meta_number
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction import merge_policy
from nodes.storage.maintenance.compaction.merge_policy import LONGEST_SERIES, NO_IDS, Merge
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier
from nodes.storage.values import ABOVE_ALL, ALL_IDS, IdRange, SegmentLimits

WINDOW = 512  # limit on the segments of a changed range that are compared at once
MOST_NEAR = 2_000  # limit on the catalog entries that are read to complete the sets in a window
UNSEEN_S = 30.0  # pause between two windows of the pass after a start
MARGIN = LONGEST_SERIES + 1  # neighbours on each side of them; a series and the segment that ends it


@dataclass(slots=True)
class _TopicRanges:
    """The ranges of ids in which a merge may be due in one topic.

    Attributes:
        due: the last is examined first.
        awaited: ranges with recent segments, which the policy may merge once they are not.
        history: the ids that could be in new large segments when the topic was last examined.
    """

    due: list[IdRange] = field(default_factory=list)
    awaited: list[IdRange] = field(default_factory=list)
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
        self._journal, self._tier, self._is_replaceable = journal, tier, is_replaceable
        self._topics = defaultdict[str, _TopicRanges](_TopicRanges)  # in the order of their turns
        self._unseen: IdRange | None = ALL_IDS  # since the start
        self._unseen_due_s = -math.inf
        self._skipped: dict[str, Segment] = {}  # those that were not replaceable
        self._recent_after = 0
        self._is_eager = False

    @property
    def has_unseen(self) -> bool:
        """True if `next` should be called again later, even if nothing changes."""
        return self._unseen is not None

    async def next(self, *, eager: bool, allows_large: bool = True) -> Merge | None:
        """The next merge; None if none is worth it. It is returned again until it is done. Raises StoreError.

        Topics take turns. Large merges that are passed over are found again when a neighbour changes, as by the one
        that is under way.
        """
        journal, topics = self._journal, self._topics
        if eager and not self._is_eager:
            for topic in await journal.in_background(lambda log: catalog.topic_totals(log.sql)):
                topics[topic].due = [ALL_IDS]
            self._unseen = None
        self._is_eager = eager
        await self._add_unseen()
        for topic, changed in journal.segments.changed[self._tier].take().items():
            topics[topic].add(changed)
        for segment in list(filter(self._is_replaceable, self._skipped.values())):
            topics[segment.topic].add([IdRange(segment.first_id, segment.last_id)])
            del self._skipped[segment.name]
        if not any(ranges.due or ranges.awaited for ranges in topics.values()):
            return None
        # Changes are noted before their commit, for which this waits.
        recent_after = await journal.in_writer(lambda log: meta_number(log.sql, RECENT_AFTER))
        if recent_after != self._recent_after:
            self._recent_after = recent_after
            for ranges in topics.values():
                ranges.add(ranges.awaited)
                ranges.awaited = []
        for topic in [topic for topic, ranges in topics.items() if ranges.due]:
            topics[topic] = topics.pop(topic)
            if merge := await self._next_in(topic, allows_large=allows_large):
                return merge
        return None

    async def _next_in(self, topic: str, *, allows_large: bool) -> Merge | None:
        journal, ranges, recent_after = self._journal, self._topics[topic], self._recent_after
        earlier, history = ranges.history, await journal.in_background(partial(self._find_history, topic=topic))
        if earlier and earlier.last < history.last and ALL_IDS not in ranges.due:
            ranges.add([IdRange(earlier.last, history.last)])
        ranges.history, history = history, history if allows_large else NO_IDS
        while ranges.due:
            window, rest = await journal.in_background(partial(self._window, ids=ranges.due[-1], topic=topic))
            self._skipped |= {segment.name: segment for segment in window if not self._is_replaceable(segment)}
            held_sets = {segment.run_set for segment in self._skipped.values()} - {""}  # a set is merged only whole
            segments = [file for file in window if file.name not in self._skipped and file.run_set not in held_sets]
            choose = partial(merge_policy.choose, segments, journal.sizes, recent_after, history, eager=self._is_eager)
            if merge := await journal.in_thread(choose):
                return merge
            ranges.due[-1:] = [rest] if rest else []
            recent = (
                IdRange(segment.first_id, segment.last_id)
                for segment in window
                if segment.newest_arrival > recent_after
            )
            ranges.awaited = _joined([*ranges.awaited, *recent])
        return None

    async def _add_unseen(self) -> None:
        now_s = asyncio.get_running_loop().time()
        if not (ids := self._unseen) or now_s < self._unseen_due_s:
            return
        window, self._unseen = await self._journal.in_background(partial(self._window, ids=ids, topic=None))
        self._unseen_due_s = now_s + UNSEEN_S
        for topic in sorted({segment.topic for segment in window}):
            self._topics[topic].add([IdRange(ids.first, self._unseen.first) if self._unseen else ids])

    def _window(self, log: Log, ids: IdRange, topic: str | None) -> tuple[list[Segment], IdRange | None]:
        """The first segments of a range with their neighbours, and the rest of the range if they are not all."""
        overlapping = partial(catalog.overlapping, log.sql, tiers=[self._tier], topic=topic)
        window = list(itertools.islice(overlapping("", ids.first, newest_first=True), MARGIN)) if ids.first else []
        within, beyond = list[Segment](), 0
        for segment in overlapping(ids.first[:-1], ABOVE_ALL):
            window.append(segment)
            if segment.first_id > ids.last or len(within) > WINDOW:
                if (beyond := beyond + 1) == MARGIN:
                    break
            elif segment.first_id > ids.first:
                within.append(segment)
        if runs := [segment for segment in window if segment.run_set]:  # the margins may end within a set
            sets = {run.run_set for run in runs}
            near = overlapping(min(run.first_id for run in runs)[:-1], f"{max(run.last_id for run in runs)}~")
            window += [segment for segment in itertools.islice(near, MOST_NEAR) if segment.run_set in sets]
        return list(dict.fromkeys(window)), IdRange(within[-1].first_id, ids.last) if len(within) > WINDOW else None

    def _find_history(self, log: Log, topic: str) -> IdRange:
        """The ids that may be in new large segments."""
        limits, first, last = self._journal.sizes, "", ABOVE_ALL
        segments = partial(catalog.overlapping, log.sql, "", ABOVE_ALL, tiers=[self._tier], topic=topic)
        if self._tier is Tier.FILE and self._journal.segments.remote:  # these files are about to be uploaded
            return NO_IDS
        if self._journal.cache.expired:  # retention divides the oldest large segment, and removes the parts next
            first = oldest.first_id if (oldest := _after(segments(), limits.large_parts, limits)) else ABOVE_ALL
        if not self._is_eager:
            last = newest.last_id if (newest := _after(segments(newest_first=True), limits.unmerged, limits)) else ""
        return IdRange(first, last)


def _after(segments: Iterable[Segment], count: int, limits: SegmentLimits) -> Segment | None:
    """The first segment after `count` full segments of content. Each segment counts as at least an eighth."""
    passed = 0.0
    for segment in segments:
        if passed >= count:
            return segment
        passed += max(merge_policy.fullness(segment, limits), 1 / 8)
    return None


def _contains(outer: IdRange, inner: IdRange) -> bool:
    return outer.first <= inner.first and inner.last <= outer.last


def _joined(ranges: Iterable[IdRange]) -> list[IdRange]:
    """Ascending ranges that do not overlap, and cover the same ids."""
    joined = list[IdRange]()
    for ids in sorted(ranges):
        if joined and ids.first <= joined[-1].last:
            joined[-1] = IdRange(joined[-1].first, max(joined[-1].last, ids.last))
        else:
            joined.append(ids)
    return joined
