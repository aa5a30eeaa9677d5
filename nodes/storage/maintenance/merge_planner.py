"""Finds the next merge of a tier. It reads the catalog only around what has changed, and not at all if nothing has."""

import asyncio
import itertools
import math
from collections.abc import Callable, Iterable
from functools import partial

from nodes.storage.db.tables import RECENT_AFTER, meta_number
from nodes.storage.log.snapshot import Log
from nodes.storage.maintenance import merge_policy
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.maintenance.merge_policy import LONGEST_RUN, Merge
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier
from nodes.storage.values import ABOVE_ALL, ALL_IDS, IdRange, SegmentLimits

WINDOW = 512  # limit on the segments of a changed range that are compared at once
UNSEEN_S = 30.0  # pause between two windows of the pass after a start
MARGIN = LONGEST_RUN + 1  # neighbours on each side of them; a run and the segment that ends it


class MergePlanner:
    """Keeps the ranges of ids in which a merge may be due. One task at a time may use it.

    After a start, it also goes through all ids once, at a rate that does not depend on the length of the log.

    Args:
        journal, tier: whose segments are merged.
        is_replaceable: False for a segment that cannot be merged for now.
    """

    def __init__(self, journal: JobHost, tier: Tier, is_replaceable: Callable[[Segment], bool] = bool) -> None:
        self._journal, self._tier, self._is_replaceable = journal, tier, is_replaceable
        self._ranges: list[IdRange] = []  # the last is examined first
        self._unseen: IdRange | None = ALL_IDS  # since the start
        self._unseen_due_s = -math.inf
        self._skipped: dict[str, Segment] = {}  # those that were not replaceable
        self._awaited: list[IdRange] = []  # ranges with recent segments, which the policy may merge once they are not
        self._recent_after = 0
        self._history: IdRange | None = None
        self._is_eager = False

    @property
    def has_unseen(self) -> bool:
        """True if `next` should be called again later, even if nothing changes."""
        return self._unseen is not None

    async def next(self, *, eager: bool, allows_large: bool = True) -> Merge | None:
        """The next merge; None if none is worth it. It is returned again until it is done. Raises StoreError.

        Large merges that are passed over are found again when a neighbour changes, as by the one that is under way.
        """
        journal = self._journal
        if eager and not self._is_eager:
            self._ranges, self._unseen = [ALL_IDS], None
        self._is_eager = eager
        changed = [*await self._next_unseen(), *journal.segments.changed[self._tier].take()]
        for segment in list(filter(self._is_replaceable, self._skipped.values())):
            changed.append(IdRange(segment.first_id, segment.last_id))
            del self._skipped[segment.name]
        self._add(changed)
        if not (self._ranges or self._awaited):
            return None
        # Changes are noted before their commit, for which this waits.
        recent_after = await journal.in_writer(lambda log: meta_number(log.sql, RECENT_AFTER))
        if recent_after != self._recent_after:
            self._add(self._awaited)
            self._recent_after, self._awaited = recent_after, []
        if not self._ranges:
            return None
        earlier, history = self._history, await journal.in_background(self._find_history)
        if earlier and earlier.last < history.last and ALL_IDS not in self._ranges:
            self._add([IdRange(earlier.last, history.last)])
        self._history, history = history, history if allows_large else IdRange("", "")
        while self._ranges:
            window, rest = await journal.in_background(partial(self._window, ids=self._ranges[-1]))
            self._skipped |= {segment.name: segment for segment in window if not self._is_replaceable(segment)}
            segments = [segment for segment in window if segment.name not in self._skipped]
            choose = partial(merge_policy.choose, segments, journal.sizes, recent_after, history, eager=eager)
            if merge := await journal.in_thread(choose):
                return merge
            self._ranges[-1:] = [rest] if rest else []
            recent = (IdRange(one.first_id, one.last_id) for one in window if one.newest_arrival > recent_after)
            self._awaited = _joined([*self._awaited, *recent])
        return None

    async def _next_unseen(self) -> list[IdRange]:
        now_s = asyncio.get_running_loop().time()
        if not (ids := self._unseen) or now_s < self._unseen_due_s:
            return []
        _, self._unseen = await self._journal.in_background(partial(self._window, ids=ids))
        self._unseen_due_s = now_s + UNSEEN_S
        return [IdRange(ids.first, self._unseen.first) if self._unseen else ids]

    def _add(self, ranges: Iterable[IdRange]) -> None:
        new = _joined(ranges)
        self._ranges = [old for old in self._ranges if not any(_contains(one, old) for one in new)] + new

    def _window(self, log: Log, ids: IdRange) -> tuple[list[Segment], IdRange | None]:
        """The first segments of a range with their neighbours, and the rest of the range if they are not all."""

        def overlapping(after: str, before: str, count: int, *, newest_first: bool = False) -> list[Segment]:
            segments = catalog.overlapping(log.sql, after, before, newest_first=newest_first, tiers=[self._tier])
            return list(itertools.islice(segments, count))

        window, within = overlapping("", ids.first, MARGIN, newest_first=True) if ids.first else [], list[Segment]()
        beyond = 0
        for segment in catalog.overlapping(log.sql, ids.first[:-1], ABOVE_ALL, tiers=[self._tier]):
            window.append(segment)
            if segment.first_id > ids.last or len(within) > WINDOW:
                if (beyond := beyond + 1) == MARGIN:
                    break
            elif segment.first_id > ids.first:
                within.append(segment)
        return list(dict.fromkeys(window)), IdRange(within[-1].first_id, ids.last) if len(within) > WINDOW else None

    def _find_history(self, log: Log) -> IdRange:
        """The ids that may be in new large segments."""
        limits, tiers = self._journal.sizes, [self._tier]
        first, last = "", ABOVE_ALL
        if self._tier is Tier.FILE and self._journal.segments.remote:  # these files are about to be uploaded
            return IdRange("", "")
        if self._journal.cache.expired:  # retention divides the oldest large segment, and removes the parts next
            oldest = _after(catalog.overlapping(log.sql, "", ABOVE_ALL, tiers=tiers), limits.large_parts, limits)
            first = oldest.first_id if oldest else ABOVE_ALL
        if not self._is_eager:
            segments = catalog.overlapping(log.sql, "", ABOVE_ALL, newest_first=True, tiers=tiers)
            last = newest.last_id if (newest := _after(segments, limits.unmerged, limits)) else ""
        return IdRange(first, last)


def _after(segments: Iterable[Segment], count: int, limits: SegmentLimits) -> Segment | None:
    """The segment that follows the content of `count` full ones, or eight times as many small ones."""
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
