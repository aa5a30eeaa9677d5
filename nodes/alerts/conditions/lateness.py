"""Learns how late the matches of each group arrive, so that missing data does not end a firing.

A match is as late as its own time is before its arrival. A *front* is how far a shipper has come, and how late it is.
If it sends batches, the oldest match of a batch counts, because the next batch takes that long to come. Matches that
are hours late may be an import, so they count only briefly, unless more follow at the pace of the clock.

| what is late | whose end it holds up |
| --- | --- |
| the front of a group's newest matches | every burst |
| a front of *stragglers*, which arrive behind newer matches | the bursts that it has reached, and may continue |
| recent stragglers, while equally late ones keep coming | every burst, because a shipper's delay may vary |

So a second and slower shipper keeps its own incident open, but neither it nor an import holds up the end of another.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace

from common.protocol.alert_rules import Group
from nodes.alerts.conditions.signs_of_life import is_too_soon, keeps_pace
from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.state import Sighting, StoredFront

MEMORY_MS = 30_000  # the greatest lateness counts for this long, and then gives way to that of the next match
LONGEST_BATCH_MS = 900_000  # a match that is this much later than the newest one belongs to a backlog or an import
MARGIN_MS = (2_000, 30_000)  # bounds of the tenth that is added, because a shipper's delay varies
JITTER_MS = 2_000  # a smaller change of lateness means nothing
SPARE_GROUPS = 10_000  # this many are followed beside those that the rule remembers


@dataclass(slots=True)
class _Front:
    """The progress of one shipper. `newest_ms` is by its clock, and `_at_ms` by ours."""

    newest_ms: int = 0
    late_ms: int = 0
    late_at_ms: int = 0
    least_ms: int = 0  # the least lateness since then
    fed_at_ms: int = 0
    is_recurring: bool = False  # its matches have not all come at once
    sighting: Sighting | None = None  # its newest matches may be an import
    is_steady: bool = False  # they have been very late, and have kept pace

    def add(self, own: Span, arrived_ms: int, window_ms: int) -> None:
        first_ms, last_ms = own
        is_newest = last_ms >= self.newest_ms
        late_ms = arrived_ms - (max(first_ms, self.newest_ms) if is_newest else first_ms)
        is_after_gap = first_ms - self.newest_ms > window_ms  # the earlier matches are part of no burst with these
        if late_ms >= self.late_ms or is_after_gap or arrived_ms - self.late_at_ms > MEMORY_MS:
            self.late_ms = self.least_ms = late_ms
            self.late_at_ms = arrived_ms
        elif late_ms < self.least_ms - JITTER_MS:  # a large batch takes a while to arrive
            self.least_ms = late_ms
            self.late_at_ms = arrived_ms
        self.late_ms = min(self.late_ms, arrived_ms - last_ms + LONGEST_BATCH_MS)
        self.newest_ms = max(self.newest_ms, last_ms)
        if arrived_ms != self.fed_at_ms:
            self.is_recurring = arrived_ms - self.fed_at_ms <= LONGEST_BATCH_MS
            self.fed_at_ms = arrived_ms

    def check_pace(self, sighting: Sighting) -> None:
        if sighting.from_ms - sighting.dated_ms <= LONGEST_BATCH_MS:
            self.sighting, self.is_steady = None, False
        elif self.is_steady or (self.sighting and keeps_pace(self.sighting, sighting)):
            self.sighting, self.is_steady = None, True
        elif not (self.sighting and is_too_soon(self.sighting, sighting)):
            self.sighting = sighting

    @property
    def batch_ms(self) -> int:
        """The time that its last batch covers, after which the next is due; 0 if that is too long for a batch."""
        batch_ms = self.late_ms - (self.fed_at_ms - self.newest_ms)
        return max(batch_ms, 0) if batch_ms < LONGEST_BATCH_MS else 0

    def lateness_ms(self, now_ms: int) -> int:
        is_import = self.sighting and now_ms - self.fed_at_ms > self.batch_ms + MEMORY_MS
        return 0 if is_import else max(self.late_ms, 0)


@dataclass(slots=True)
class _Stragglers:
    """Stragglers that are about equally late. Further ones are expected until `until_ms`."""

    late_ms: int = 0
    at_ms: int = 0
    until_ms: int = 0

    def add(self, late_ms: int, arrived_ms: int) -> None:
        pause_ms = arrived_ms - self.at_ms
        if pause_ms and arrived_ms >= self.until_ms:
            self.late_ms = 0
        if 0 < pause_ms <= LONGEST_BATCH_MS:  # they have come twice, so more may follow after a similar pause
            self.until_ms = max(self.until_ms, arrived_ms + max(pause_ms * 3 // 2, MEMORY_MS))
        self.late_ms = max(self.late_ms, late_ms)
        self.at_ms = arrived_ms


@dataclass(slots=True)
class _Sender:
    """What is known of the lateness of one group.

    Attributes:
        slower: the fronts of its stragglers, by `_band`.
        stragglers: by the power of two of their lateness. A busy group always has slightly late ones, and these must
            not keep a very late one in memory.
    """

    front: _Front = field(default_factory=_Front)
    slower: dict[int, _Front] = field(default_factory=dict)
    stragglers: dict[int, _Stragglers] = field(default_factory=dict)

    def add(self, own: Span, arrived_ms: int, window_ms: int) -> _Front:
        """Take in some matches, and return the front to which they belong."""
        front = self.front
        if own[1] < front.newest_ms:
            self._add_straggler(arrived_ms - own[0], arrived_ms)
            front = self.slower.setdefault(_band(arrived_ms - own[1]), _Front())
        elif front.late_ms > JITTER_MS and own[0] - front.newest_ms > min(window_ms, MEMORY_MS):
            # These matches may be from a faster shipper. A burst that has waited for the slow one goes on waiting.
            self.keep_as_slower(front, is_recurring=front.is_recurring or front.fed_at_ms < arrived_ms)
        front.add(own, arrived_ms, window_ms)
        return front

    def keep_as_slower(self, front: _Front, *, is_recurring: bool) -> None:
        band = _band(front.late_ms - front.batch_ms)
        if band not in self.slower or self.slower[band].newest_ms < front.newest_ms:
            self.slower[band] = replace(front, is_recurring=is_recurring)

    def recent_ms(self, now_ms: int) -> int:
        """The lateness that holds for all windows."""
        expected = (stragglers.late_ms for stragglers in self.stragglers.values() if now_ms < stragglers.until_ms)
        return max([self.front.lateness_ms(now_ms), *expected])

    def _add_straggler(self, late_ms: int, arrived_ms: int) -> None:
        if 0 < late_ms <= max(self.front.late_ms, 0) + LONGEST_BATCH_MS:
            self.stragglers.setdefault(late_ms.bit_length(), _Stragglers()).add(late_ms, arrived_ms)


class Lateness:
    """The lateness of the groups of one rule. That of the group () holds for every group.

    A burst is given by `end_ms`, the end of its last window.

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
        fed: dict[int, _Front] = {}
        for group, own in sorted(matches, key=lambda pair: pair[1]):
            front = self._sender(group).add(own, arrived_ms, self._window_ms)
            fed[id(front)] = front
        for front in fed.values():
            front.check_pace(Sighting(front.newest_ms, *arrival, is_lone=False))

    def wait_ms(self, group: Group, end_ms: int, now_ms: int) -> int:
        """For how long after their end the windows after a burst may get matches; 0 if these arrive promptly."""
        late_ms = self.stored(group, end_ms, now_ms).late_ms
        if late_ms <= self._ignored_ms:
            return 0
        least_ms, most_ms = MARGIN_MS
        return late_ms + min(max(late_ms // 10, least_ms), most_ms)

    def may_recur(self, group: Group, end_ms: int, now_ms: int) -> bool:
        """True for a moment after the first stragglers of a burst, because the next would show that it goes on."""
        return any(
            not front.is_recurring and now_ms - front.fed_at_ms < min(front.batch_ms + 2 * JITTER_MS, MEMORY_MS)
            for front in self._slower_at(group, end_ms)
        )

    def stored(self, group: Group, end_ms: int, now_ms: int) -> StoredFront:
        """The front for which a burst waits longest, for `restore`."""
        fronts = [StoredFront(sender.front.newest_ms, sender.recent_ms(now_ms)) for sender in self._senders_of(group)]
        recurring = (front for front in self._slower_at(group, end_ms) if front.is_recurring)
        fronts += (StoredFront(front.newest_ms, front.lateness_ms(now_ms)) for front in recurring)
        return max(fronts, key=lambda front: front.late_ms, default=StoredFront(0, 0))

    def restore(self, group: Group, stored: StoredFront, read_ms: int) -> None:
        newest_ms, late_ms = stored
        front = _Front(newest_ms, late_ms, late_at_ms=read_ms, fed_at_ms=read_ms, is_steady=late_ms > LONGEST_BATCH_MS)
        sender = self._sender(group)
        if late_ms > JITTER_MS:
            sender.keep_as_slower(front, is_recurring=True)
        if newest_ms > sender.front.newest_ms:
            sender.front = front

    def shift(self, step_ms: int) -> None:
        """Our clock was set. If it was set back, matches are less late than they seemed, and may be older."""
        if step_ms < 0:
            late = {group: sender.front.late_ms + step_ms for group, sender in self._senders.items()}
            self._senders = {group: _Sender(_Front(late_ms=late_ms)) for group, late_ms in late.items()}

    def is_crowded(self, remembered: int) -> bool:
        return len(self._senders) > 2 * remembered + SPARE_GROUPS

    def keep_only(self, groups: Collection[Group]) -> None:
        self._senders = {group: sender for group, sender in self._senders.items() if group in groups or not group}

    def _sender(self, group: Group) -> _Sender:
        if group not in self._senders:
            self._senders[group] = _Sender()
        return self._senders[group]

    def _senders_of(self, group: Group) -> list[_Sender]:
        return [self._senders[key] for key in {group, ()} if key in self._senders]

    def _slower_at(self, group: Group, end_ms: int) -> list[_Front]:
        """The fronts of stragglers that have reached the last window of a burst."""
        fronts = (front for sender in self._senders_of(group) for front in sender.slower.values())
        return [front for front in fronts if end_ms <= front.newest_ms + self._window_ms]


def _band(late_ms: int) -> int:
    """Stragglers are taken to be from one shipper if they are under 15 minutes late, under 30, under 60, and so on."""
    return (max(late_ms, 0) // LONGEST_BATCH_MS).bit_length()
