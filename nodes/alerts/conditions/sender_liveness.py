"""Decides, for absence rules, which matches are *signs of life*: evidence that a sender is alive now.

A match that is dated last month comes either from an import or from a sender whose clock is wrong, and by itself it
does not tell which. So it is only recorded as a *sighting*, and the next one decides; see `live_or_backfill.py`.

Matches are judged in *streaks*, which are series without a gap that the rule would report. The first row that fits
applies:

| the streak | is a sign of life |
| --- | --- |
| ends at the present, or in the future | yes |
| ends with the group's last match, and has earlier ones | no, it is a replay |
| continues where a group that does not fire has left off | yes, a shipper is catching up |
| is not newer than the group's last match | no |
| ends within the rule's time | yes |
| is about as late as the group's earlier matches | yes, its clock is known to be wrong |
| any other | no |

If no streak is a sign of life, the last one still counts if its timestamps have advanced in real time since the group's
sighting.
"""

from typing import NamedTuple

from nodes.alerts.conditions.live_or_backfill import PACE_MS, is_too_soon, keeps_pace
from nodes.alerts.conditions.state import GroupState, Sighting
from nodes.alerts.conditions.time_range_sets import Span

LONE_MS = 10_000  # matches that arrive together and span more than this are not a single heartbeat
UNDECIDED_MS = 3_600_000  # limit on the time by which one old match puts off an absence


class ArrivalSpan(NamedTuple):
    """When some matches have arrived, and the times of the rule that judges them.

    Attributes:
        from_ms, to_ms: the two reads of the log between which they have arrived.
        allowed_ms: for how long a group may be silent.
        tolerance_ms: by how much the lag of a sender may vary.
    """

    from_ms: int
    to_ms: int
    allowed_ms: int
    tolerance_ms: int

    @property
    def uncertain_ms(self) -> int:
        return self.to_ms - self.from_ms

    def is_on_time(self, arrived_ms: int) -> bool:
        """True if a match can have arrived at this time."""
        return self.from_ms - self.tolerance_ms <= arrived_ms <= self.to_ms + self.tolerance_ms


def live_streaks(group: GroupState, streaks: list[Span], arrival: ArrivalSpan) -> list[Span]:
    """Return those streaks of a group's new matches which show that its sender is alive now.

    A *streak* is the first and last timestamp of a series of matches without a long gap. Old timestamps mean either
    an import or a live sender with a wrong clock. To tell which, they are noted in `group.sighting` with
    their time of arrival, and the next ones show whether they advance in real time.
    """
    if live := [streak for streak in streaks if _is_live(group, streak, arrival)]:
        return live

    # All are too old to count by themselves. If they are the first such matches, and span no more than one heartbeat
    # would, they are *lone*: the sender's clock may just have been set back, so the absence waits for the next ones.
    earlier = group.sighting
    oldest_ms, _ = streaks[0]
    _, newest_ms = streaks[-1]
    heartbeat_ms = min(max(LONE_MS, group.period_ms), arrival.allowed_ms)
    is_brief = newest_ms - oldest_ms <= heartbeat_ms + arrival.uncertain_ms
    sighting = Sighting(newest_ms, arrival.from_ms, arrival.to_ms, is_lone=is_brief and not earlier)
    if earlier and keeps_pace(earlier, sighting):  # its times advance with the clock: a live sender with a wrong clock
        return streaks[-1:]

    # The new sighting replaces the earlier one, unless too little time has passed between them to judge the pace.
    if not (earlier and is_too_soon(earlier, sighting)):
        group.sighting = sighting
    elif abs(newest_ms - earlier.dated_ms) > heartbeat_ms:  # the earlier one was the start of an import
        group.sighting = earlier._replace(is_lone=False)
    return []


def undecided_until_ms(group: GroupState, allowed_ms: int) -> int:
    """Return the time before which a silent group must not fire, because its sender may only have a wrong clock.

    If one heartbeat with an old timestamp has arrived (a lone `sighting`), the sender's clock may have been set back,
    and only its next heartbeat can show that. The wait for it is at most `allowed_ms`, the silence that the rule
    allows. Return 0 if there was no such heartbeat.
    """
    sighting = group.sighting
    if not (sighting and sighting.is_lone):
        return 0
    needed_ms = allowed_ms
    if group.period_ms:  # its usual interval is known, so wait for two of those, in case it misses one
        uncertain_ms = sighting.to_ms - sighting.from_ms
        needed_ms = 2 * (group.period_ms + PACE_MS) + uncertain_ms
    return sighting.to_ms + min(needed_ms, allowed_ms, UNDECIDED_MS)


def _is_live(group: GroupState, streak: Span, arrival: ArrivalSpan) -> bool:
    """Check whether a streak of matches, given by its first and last timestamp, shows that its sender is alive now.

    `group.dated_ms` is the timestamp of the group's last such match, and `group.lag_ms` is how far its timestamps are
    usually behind our clock. `arrival` has the range in which the streak arrived, and the silence that the rule allows.
    """
    first_ms, last_ms = streak
    is_present = last_ms >= arrival.from_ms - arrival.tolerance_ms
    if is_present:
        return True

    # A file that is sent again ends with the known last match. But a single equal time may be a clock that stands
    # still.
    is_replay = first_ms < last_ms == group.dated_ms
    if is_replay:
        return False

    # A shipper that works off its buffer continues where the group left off, without a gap that would fire.
    is_catching_up = group.dated_ms <= last_ms and first_ms - group.dated_ms <= arrival.allowed_ms
    if is_catching_up and not group.is_firing:
        return True

    # Otherwise the streak must be newer than the last match, and recent either as it is or after adding the usual lag.
    if last_ms <= group.dated_ms:
        return False
    earliest_ms = arrival.from_ms - arrival.allowed_ms
    is_recent = last_ms >= earliest_ms
    has_known_lag = earliest_ms <= last_ms + group.lag_ms <= arrival.to_ms + arrival.allowed_ms
    return is_recent or has_known_lag
