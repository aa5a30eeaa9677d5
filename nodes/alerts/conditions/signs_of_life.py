"""Decides which matches show that the sender of a group is alive. Pure.

A match of last month comes either from an import or from a sender whose clock is wrong, and by itself it does not
tell which. So it is only a *sighting*. The next one decides: the times of a live sender advance at the pace of our
clock, and those of an import do not.
"""

from typing import NamedTuple

from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.state import GroupState, Sighting

PACE_MS = 2_000  # the pace of a sender's times is judged when they have advanced by this much
LONE_MS = 10_000  # matches that arrive together and span more than this are no single heartbeat
UNDECIDED_MS = 3_600_000  # limit on the time by which one old match puts off an absence


class ArrivalSpan(NamedTuple):
    """Matches have arrived between `from_ms` and `to_ms`. A group may be silent for `allowed_ms`."""

    from_ms: int
    to_ms: int
    allowed_ms: int
    tolerance_ms: int

    def is_on_time(self, arrived_ms: int) -> bool:
        return self.from_ms - self.tolerance_ms <= arrived_ms <= self.to_ms + self.tolerance_ms


def live_runs(group: GroupState, runs: list[Span], reading: ArrivalSpan) -> list[Span]:
    """The series of matches that are signs of life. If there is none, the group keeps a sighting."""
    live = [run for run in runs if _is_live(group, run, reading)]
    if live:
        return live
    earlier = group.sighting
    usual_ms = min(max(LONE_MS, group.period_ms), reading.allowed_ms)
    is_brief = runs[-1][1] - runs[0][0] <= usual_ms + reading.to_ms - reading.from_ms
    sighting = Sighting(runs[-1][1], reading.from_ms, reading.to_ms, is_lone=is_brief and not earlier)
    if earlier and keeps_pace(earlier, sighting):
        return runs[-1:]
    if not (earlier and is_too_soon(earlier, sighting)):
        group.sighting = sighting
    elif abs(sighting.dated_ms - earlier.dated_ms) > usual_ms:
        group.sighting = earlier._replace(is_lone=False)
    return []


def undecided_until_ms(group: GroupState, allowed_ms: int) -> int:
    """A lone sighting may be the first heartbeat after a clock was set back. Until then, the next one may show that."""
    sighting = group.sighting
    if not (sighting and sighting.is_lone):
        return 0
    # The sender has to show its pace, and may miss a beat.
    needed_ms = 2 * (group.period_ms + PACE_MS) + sighting.to_ms - sighting.from_ms if group.period_ms else allowed_ms
    return sighting.to_ms + min(needed_ms, allowed_ms, UNDECIDED_MS)


def keeps_pace(earlier: Sighting, later: Sighting) -> bool:
    """True if the own times of two sightings are about as far apart as their arrivals."""
    advanced_ms = later.dated_ms - earlier.dated_ms
    slack_ms = advanced_ms // 4
    least_ms, most_ms = later.from_ms - earlier.to_ms, later.to_ms - earlier.from_ms  # between their arrivals
    if is_too_soon(earlier, later):
        return False
    return advanced_ms >= PACE_MS and least_ms - slack_ms <= advanced_ms <= most_ms + slack_ms


def is_too_soon(earlier: Sighting, later: Sighting) -> bool:
    """True if the later sighting is too near to show a pace, so the earlier one is kept."""
    # Their arrivals are known only roughly, which would let a slow import pass for the pace of the clock.
    uncertain_ms = earlier.to_ms - earlier.from_ms + later.to_ms - later.from_ms
    if later.from_ms - earlier.to_ms <= (0 if earlier.is_lone else min(2 * uncertain_ms, LONE_MS)):
        return True
    return 0 <= later.dated_ms - earlier.dated_ms < PACE_MS and later.from_ms - earlier.to_ms < PACE_MS


def _is_live(group: GroupState, run: Span, reading: ArrivalSpan) -> bool:
    first_ms, last_ms = run
    if last_ms >= reading.from_ms - reading.tolerance_ms:  # its time is the present
        return True
    is_replay = first_ms < last_ms == group.dated_ms  # a single equal time may be from a clock that stands still
    if is_replay:
        return False
    if not group.is_firing and group.dated_ms <= last_ms and first_ms - group.dated_ms <= reading.allowed_ms:
        return True  # it goes on where the group has left off, as when a shipper catches up
    if last_ms <= group.dated_ms:
        return False
    earliest_ms = reading.from_ms - reading.allowed_ms
    return last_ms >= earliest_ms or earliest_ms <= last_ms + group.lag_ms <= reading.to_ms + reading.allowed_ms
