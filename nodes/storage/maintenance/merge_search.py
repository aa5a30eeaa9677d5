"""Shows the merge policy a long catalog in parts: the newest segments after each change, and the others in turn."""

import itertools
from collections.abc import Callable, Sequence

from nodes.storage.db.tables import RECENT_AFTER, meta_number
from nodes.storage.log.snapshot import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier
from nodes.storage.values import ABOVE_ALL

PART = 700  # neighbours in time that the policy sees at once, which takes about 10 ms
STEP = 300  # between two parts; the rest overlaps, because the policy may spare the newest segments of each
SKIPS = 11  # calls that look at no old part, after one has had nothing to merge


class MergeSearch:
    """Searches the segments of one tier for merges. One thread uses it at a time."""

    def __init__(self, tier: Tier) -> None:
        self._tier = tier
        self._state: object = None  # in which the newest part had nothing to merge
        self._before = ABOVE_ALL  # where the next old part ends
        self._parts_left = self._skips = 0

    @property
    def is_finished(self) -> bool:
        """True if it has seen all parts since the last change."""
        return not self._parts_left

    def next(
        self, log: Log, choose: Callable[[list[Segment]], Sequence[Segment]], inputs: object, *, eager: bool
    ) -> Sequence[Segment]:
        """The sources of a merge, or none.

        Args:
            log: the snapshot.
            choose: the policy.
            inputs: whatever else than the catalog the policy depends on.
            eager: return none only if no part has any.
        """
        totals = catalog.totals(log.sql, self._tier)
        if (state := (totals, meta_number(log.sql, RECENT_AFTER), inputs, eager)) != self._state:
            is_short = totals.segments <= PART
            if sources := choose(
                list(catalog.in_tier(log.sql, self._tier)) if is_short else self._part(log, ABOVE_ALL)
            ):
                return sources
            self._state, self._parts_left = state, 0 if is_short else totals.segments // STEP + 2
        self._skips = max(self._skips - 1, 0)
        while self._parts_left and (eager or not self._skips):
            if sources := choose(part := self._part(log, self._before)):
                return sources
            first_ids = sorted((segment.first_id for segment in part), reverse=True)
            self._before = first_ids[STEP] if len(part) == PART else ABOVE_ALL
            self._parts_left, self._skips = self._parts_left - 1, SKIPS + 1
        return ()

    def _part(self, log: Log, before: str) -> list[Segment]:
        segments = catalog.overlapping(log.sql, "", before, newest_first=True, tiers=[self._tier])
        return list(itertools.islice(segments, PART))
