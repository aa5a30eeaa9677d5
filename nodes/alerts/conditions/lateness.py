"""Learns how late the matches of each group arrive, so that missing data does not end a firing.

A match is as late as its own time is before its arrival. Two kinds of lateness count:

- That of a group's *newest* matches, which is the delay of its shipper. If the shipper sends batches, the oldest match
  of a batch counts, because the next batch takes that long to come. Matches that are hours late may be an import, so
  they count only briefly, unless more follow at the pace of the clock.
- That of *stragglers*, which arrive behind newer matches, as from a second and slower shipper. It counts only while
  they keep coming, and only up to a limit. So neither one retry nor an import holds up the end of an incident.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from common.protocol.alert_rules import Group
from nodes.alerts.conditions.signs_of_life import is_too_soon, keeps_pace
from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.state import Sighting

MEMORY_MS = 30_000  # the greatest lateness counts for this long, and then gives way to that of the next match
LONGEST_BATCH_MS = 900_000  # a match that is this much later than the newest one belongs to a backlog or an import
MARGIN_MS = (2_000, 30_000)  # bounds of the tenth that is added, because a shipper's delay varies
SPARE_GROUPS = 10_000  # this many are followed beside those that the rule remembers


@dataclass(slots=True)
class _Sender:
    """What is known of the lateness of one group. `_at_ms` and `_until_ms` are by our clock."""

    newest_ms: int = 0
    late_ms: int = 0
    late_at_ms: int = 0
    sighting: Sighting | None = None  # its newest matches may be an import
    is_steady: bool = False  # they have been very late, and have kept pace
    straggle_ms: int = 0
    straggle_at_ms: int = 0
    straggle_until_ms: int = 0

    def add_newest(self, own: Span, arrived_ms: int, window_ms: int) -> None:
        first_ms, last_ms = own
        late_ms = arrived_ms - max(first_ms, self.newest_ms)
        is_after_gap = first_ms - self.newest_ms > window_ms  # the earlier matches are part of no burst with these
        if late_ms >= self.late_ms or is_after_gap or arrived_ms - self.late_at_ms > MEMORY_MS:
            self.late_ms = late_ms
            self.late_at_ms = arrived_ms
        self.late_ms = min(self.late_ms, arrived_ms - last_ms + LONGEST_BATCH_MS)
        self.newest_ms = last_ms

    def check_pace(self, sighting: Sighting) -> None:
        if sighting.from_ms - sighting.dated_ms <= LONGEST_BATCH_MS:
            self.sighting, self.is_steady = None, False
        elif self.is_steady or (self.sighting and keeps_pace(self.sighting, sighting)):
            self.sighting, self.is_steady = None, True
        elif not (self.sighting and is_too_soon(self.sighting, sighting)):
            self.sighting = sighting

    def add_straggler(self, own: Span, arrived_ms: int) -> None:
        late_ms = arrived_ms - own[0]
        if late_ms > max(self.late_ms, 0) + LONGEST_BATCH_MS:
            return
        pause_ms = arrived_ms - self.straggle_at_ms
        if pause_ms and arrived_ms >= self.straggle_until_ms:
            self.straggle_ms = 0
        if 0 < pause_ms <= LONGEST_BATCH_MS:  # they have come twice, so more may follow after a similar pause
            self.straggle_until_ms = max(self.straggle_until_ms, arrived_ms + max(pause_ms * 3 // 2, MEMORY_MS))
        self.straggle_ms = max(self.straggle_ms, late_ms)
        self.straggle_at_ms = arrived_ms

    def shipper_ms(self, now_ms: int) -> int:
        is_import = self.sighting and now_ms - self.sighting.to_ms > MEMORY_MS
        return 0 if is_import else max(self.late_ms, 0)

    def lateness_ms(self, now_ms: int) -> int:
        return max(self.shipper_ms(now_ms), self.straggle_ms if now_ms < self.straggle_until_ms else 0)


class Lateness:
    """The lateness of the groups of one rule. That of the group () holds for every group.

    Args:
        ignored_ms: every window waits this long anyway.
    """

    def __init__(self, window_ms: int, ignored_ms: int) -> None:
        self._window_ms = window_ms
        self._ignored_ms = ignored_ms
        self._senders: dict[Group, _Sender] = {}

    def add(self, matches: Iterable[tuple[Group, Span]], arrival: Span) -> None:
        """Take in the first and last own times of matches that have arrived within a span."""
        arrived_ms = arrival[0]  # the span is long when nobody has evaluated, which makes no match late
        advanced: dict[Group, _Sender] = {}
        for group, own in sorted(matches, key=lambda pair: pair[1]):
            sender = self._senders.setdefault(group, _Sender())
            if own[1] >= sender.newest_ms:
                sender.add_newest(own, arrived_ms, self._window_ms)
                advanced[group] = sender
            else:
                sender.add_straggler(own, arrived_ms)
        for sender in advanced.values():
            sender.check_pace(Sighting(sender.newest_ms, *arrival, is_lone=False))

    def wait_ms(self, group: Group, now_ms: int) -> int:
        """For how long after its end a window may still get matches of a group; 0 if they arrive promptly."""
        senders = [self._senders[key] for key in (group, ()) if key in self._senders]
        return self._with_margin(max((sender.lateness_ms(now_ms) for sender in senders), default=0))

    def shipper_wait_ms(self, group: Group, now_ms: int) -> int:
        """Like `wait_ms`, without stragglers."""
        return self._with_margin(self.stored(group, now_ms)[1])

    def stored(self, group: Group, now_ms: int) -> tuple[int, int]:
        """The own time of a group's newest match and its lateness, for `restore`."""
        sender = self._senders.get(group) or self._senders.get(()) or _Sender()
        return sender.newest_ms, sender.shipper_ms(now_ms)

    def restore(self, group: Group, newest_ms: int, late_ms: int) -> None:
        self._senders[group] = _Sender(newest_ms, late_ms, is_steady=late_ms > LONGEST_BATCH_MS)

    def shift(self, step_ms: int) -> None:
        """Our clock was set. If it was set back, matches are less late than they seemed, and may be older."""
        if step_ms < 0:
            late = {group: sender.late_ms + step_ms for group, sender in self._senders.items()}
            self._senders = {group: _Sender(late_ms=late_ms) for group, late_ms in late.items()}

    def is_crowded(self, remembered: int) -> bool:
        return len(self._senders) > 2 * remembered + SPARE_GROUPS

    def keep_only(self, groups: Collection[Group]) -> None:
        self._senders = {group: sender for group, sender in self._senders.items() if group in groups or not group}

    def _with_margin(self, late_ms: int) -> int:
        if late_ms <= self._ignored_ms:
            return 0
        least_ms, most_ms = MARGIN_MS
        return late_ms + min(max(late_ms // 10, least_ms), most_ms)
