"""Decides how long the end of a burst must wait for late matches, so that missing data does not resolve an alert.

A *burst* is a series of consecutive windows in which a group fires. `shipper_lateness_estimates.py` estimates how late
the log shippers of each group are. Not every shipper matters for every burst:

| what is late | which bursts must wait |
| --- | --- |
| the main shipper, which sends a group's newest matches | every burst |
| a slower shipper, whose matches (*stragglers*) arrive after newer ones | those that it has reached, and may continue |
| recent stragglers, while equally late ones keep coming | every burst, because a shipper's delay may vary |

So a second, slower shipper keeps its own incident open, but neither it nor an import delays the end of another. If a
late sender's clock is set back together with ours, its burst ends only when that clock has caught up again.
"""

from collections.abc import Collection, Iterable

from common.alerts.rules import Group
from nodes.alerts.conditions.shipper_lateness_estimates import (
    JITTER_MS,
    LONGEST_BATCH_MS,
    MEMORY_MS,
    GroupShippers,
    ShipperProgress,
)
from nodes.alerts.conditions.state import Sighting, StoredShipper
from nodes.alerts.conditions.time_range_sets import Span

# A tenth of the lateness is added as a margin, within these bounds, because a shipper's delay varies.
MARGIN_MS = (2_000, 30_000)
SPARE_GROUPS = 10_000  # This many groups are tracked in addition to those that the rule remembers.


class Lateness:
    """The lateness of the groups of one rule. What is learnt for the group () holds for every group.

    A burst is given by its group and by `end_ms`, the end of its last window.

    Args:
        window_ms: how far the windows that contain a match reach beyond its step.
        ignored_ms: every window waits this long anyway.
    """

    def __init__(self, window_ms: int, ignored_ms: int) -> None:
        self._window_ms = window_ms
        self._ignored_ms = ignored_ms
        self._groups: dict[Group, GroupShippers] = {}

    def add(self, matches: Iterable[tuple[Group, Span]], arrival: Span) -> None:
        """Update the estimates of how late each group's shippers are, with matches that have just been read.

        Each item of `matches` has a group, and the first and last timestamp of its matches. All have arrived between
        the two reads of the log whose times are in `arrival`.
        """
        # Assume the earliest possible arrival. Otherwise a time without an evaluator would make every match seem late.
        arrived_ms = arrival[0]
        updated: dict[int, ShipperProgress] = {}  # by `id`, so that each shipper is listed once
        for group, time_range in sorted(matches, key=lambda pair: pair[1]):
            shipper = self._group(group).add(time_range, arrived_ms, self._window_ms)
            updated[id(shipper)] = shipper

        # Check whether each one's timestamps advance in real time, which tells a slow shipper from an import.
        for shipper in updated.values():
            shipper.check_pace(Sighting(shipper.newest_ms, *arrival, is_lone=False))

    def wait_ms(self, group: Group, end_ms: int, now_ms: int) -> int:
        """Return how long to wait for late matches before a burst of firing windows that ends at `end_ms` is over.

        That is the lateness of the slowest shipper that matters for it, plus a margin: 66 s for a shipper that is 60 s
        late. It is 0 if the lateness is within the time that every window waits anyway (`_ignored_ms`).
        """
        late_ms = self.slowest(group, end_ms, now_ms).late_ms
        if late_ms <= self._ignored_ms:
            return 0
        least_ms, most_ms = MARGIN_MS
        margin_ms = min(max(late_ms // 10, least_ms), most_ms)
        return late_ms + margin_ms

    def may_recur(self, group: Group, end_ms: int, now_ms: int) -> bool:
        """Check whether a slow shipper has sent one late batch for a burst, and may be about to send a second one.

        A single late batch may be an import of old logs, so `wait_ms` ignores its shipper. But if a second batch
        follows, the burst that ends at `end_ms` may go on. So this is True until that second batch is overdue.
        """
        for shipper in self._slower_at(group, end_ms):
            if shipper.is_recurring:  # It has sent several batches, so `wait_ms` allows for it.
                continue
            # A batch that covered 10 s should be followed by the next one after 10 s, apart from some jitter.
            next_batch_timeout_ms = min(shipper.batch_ms + 2 * JITTER_MS, MEMORY_MS)
            since_last_batch_ms = now_ms - shipper.fed_at_ms
            if since_last_batch_ms < next_batch_timeout_ms:
                return True
        return False

    def slowest(self, group: Group, end_ms: int, now_ms: int) -> StoredShipper:
        """Return the progress of the most delayed shipper that could still continue a burst which ends at `end_ms`.

        A shipper that is not known at all counts as punctual: `StoredShipper(0, 0)`.
        """
        # The main shipper, which sends the group's newest matches, matters for every burst.
        candidates = [
            StoredShipper(shippers.main.newest_ms, shippers.recent_lateness_ms(now_ms))
            for shippers in self._applying_to(group)
        ]

        # A slower one matters only if it has reached this burst, and has sent more than one batch.
        recurring = (shipper for shipper in self._slower_at(group, end_ms) if shipper.is_recurring)
        candidates += (StoredShipper(shipper.newest_ms, shipper.lateness_ms(now_ms)) for shipper in recurring)
        return max(candidates, key=lambda shipper: shipper.late_ms, default=StoredShipper(0, 0))

    def restore(self, group: Group, stored: StoredShipper, read_ms: int) -> None:
        """Rebuild the estimate of a group's most delayed shipper from what the previous evaluator has stored.

        `stored` has the timestamp of that shipper's newest match, and how late its matches arrive. The shipper
        continues as if its last matches had arrived at `read_ms`. A lateness above LONGEST_BATCH_MS would normally
        suggest an import of old logs, but a stored shipper is trusted to be live (`is_steady`).
        """
        newest_ms, late_ms = stored
        shipper = ShipperProgress(
            newest_ms, late_ms, late_at_ms=read_ms, fed_at_ms=read_ms, is_steady=late_ms > LONGEST_BATCH_MS
        )
        shippers = self._group(group)
        # The state does not say whether it sent the group's newest matches (`main`) or lagged behind another shipper
        # (`slower`), so it may become both.
        if late_ms > JITTER_MS:
            shippers.keep_as_slower(shipper, is_recurring=True)
        if newest_ms > shippers.main.newest_ms:
            shippers.main = shipper

    def inherit(self, earlier: "Lateness") -> None:
        """Take over the estimates that `earlier` has made for its groups."""
        self._groups = earlier._groups

    def shift(self, jump_ms: int) -> None:
        """Correct the estimates after this host's clock has jumped by `jump_ms`. A jump forward changes nothing.

        If the clock was set back by 60 s (`jump_ms` is -60,000), matches that seemed 70 s late were only 10 s late.
        Each group then keeps only that corrected lateness, for the shipper of its newest matches (`main`).
        """
        if jump_ms < 0:
            self._groups = {
                group: GroupShippers(ShipperProgress(late_ms=shippers.main.late_ms + jump_ms))
                for group, shippers in self._groups.items()
            }

    def is_crowded(self, remembered: int) -> bool:
        """True if so many more groups are tracked than the `remembered` ones of the rule that `keep_only` pays off."""
        return len(self._groups) > 2 * remembered + SPARE_GROUPS

    def keep_only(self, groups: Collection[Group]) -> None:
        """Forget the estimates of all but these groups. Those of the group (), which hold for every group, stay."""
        self._groups = {group: shippers for group, shippers in self._groups.items() if group in groups or not group}

    def _group(self, group: Group) -> GroupShippers:
        """Return what is known about the shippers of a group, and create that entry if it is missing."""
        if group not in self._groups:
            self._groups[group] = GroupShippers()
        return self._groups[group]

    def _applying_to(self, group: Group) -> list[GroupShippers]:
        """Return the shippers that matter for a group: its own, and those of the group (), which hold for all."""
        return [self._groups[key] for key in {group, ()} if key in self._groups]

    def _slower_at(self, group: Group, end_ms: int) -> list[ShipperProgress]:
        """Return the slower shippers of a group that have reached the last window of a burst.

        The burst is a series of firing windows that ends at `end_ms`. A match lies in the windows that end up to
        `_window_ms` after it, so a shipper has reached the burst if its newest match is that close to the end, or
        later.
        """
        slower = (shipper for shippers in self._applying_to(group) for shipper in shippers.slower.values())
        return [shipper for shipper in slower if end_ms <= shipper.newest_ms + self._window_ms]
