"""Finds the times at which a statistic jumps or drops by a large factor, for the notes of `threefold count`.

For example, if the median response time of /checkout goes 20, 22, 19, 95, 90 over five steps (intervals of time), there
is a *shift* from about 20 to about 92 at the fourth step. Each group of the count is examined separately.
"""

import math
import statistics
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from scripts.client import Group, Step

FACTOR = 3  # a smaller change is not reported
NUMBERS = 30  # Each side of a shift needs this many measurements, so that chance is not reported.
COMPARED_STEPS = 10  # limit on the earlier steps with which a step is compared


class Shift(NamedTuple):
    """A period in which a statistic of one group was far from its usual level.

    Attributes:
        values: the field values that identify the group.
        statistic: "p50" or "mean".
        time: the start of the first step at the new level.
        until: the start of the first step after the period; None if it lasts to the end.
        before, after: the usual level, and the level in the period.
    """

    values: tuple[str | None, ...]
    statistic: str
    time: datetime
    until: datetime | None
    before: float
    after: float

    @property
    def factor(self) -> float:
        """How many times higher or lower it is."""
        return max(self.before / self.after, self.after / self.before)


class _LevelChange(NamedTuple):
    """The fields of a Shift that follow from the points alone."""

    time: datetime
    until: datetime | None
    before: float
    after: float


class _Point(NamedTuple):
    """The `value` of a statistic in the step that begins at `time`, and from how many `numbers` it was computed."""

    time: datetime
    value: float
    numbers: float


def groups_of(step: Step) -> Sequence[Group]:
    """The groups of a step, whether `by` or `group` has made them."""
    return step.groups or [Group((value,), count, step.stats_by.get(value, {})) for value, count in step.by.items()]


def shifts(steps: Sequence[Step]) -> list[Shift]:
    """Return the shifts of each group's median, the largest first. The mean is used if the steps have no median."""
    name = "p50" if any("p50" in step.stats for step in steps) else "mean"
    all_shifts = []
    for group_values, points in _series(steps, name).items():
        all_shifts += [Shift(group_values, name, *change) for change in _changes(points)]
    return sorted(all_shifts, key=lambda shift: -shift.factor)


def onset(shift: Shift, shorter: Sequence[Step]) -> datetime:
    """Estimate when a shift began, from the same count in `shorter` steps.

    `shift.time` is only rough, because the median of a step moves only once most of that step has changed.
    """
    threshold = math.sqrt(shift.before * shift.after)  # Both are the same factor away from it.
    has_risen = shift.after > shift.before
    points = _series(shorter, shift.statistic).get(shift.values, [])
    # Walk back from the end. Each step counts with its number of measurements: for the shift if its value is at the new
    # level, and otherwise against it. The shift starts where this running `lead` is highest.
    start = shift.time
    lead = 0.0
    best_lead = 0.0
    for point in reversed(points):
        is_high = point.value > threshold
        lead += point.numbers if is_high == has_risen else -point.numbers
        if lead > best_lead:
            start = point.time
            best_lead = lead
    return start


def _series(steps: Sequence[Step], name: str) -> dict[tuple[str | None, ...], list[_Point]]:
    """Return the time series of the statistic `name` for each group. Steps without a positive value are left out."""
    is_grouped = any(step.groups or step.by for step in steps)
    series = defaultdict(list)
    for step in steps:
        groups = groups_of(step) if is_grouped else [Group((), step.messages, step.stats)]
        for group in groups:
            value = group.stats.get(name, 0)
            if step.time and value > 0:
                series[group.values].append(_Point(step.time, value, group.stats["count"]))
    return series


def _changes(points: Sequence[_Point]) -> Iterator[_LevelChange]:
    """Yield each streak of points that are all far above, or all far below, the usual points before them.

    A point is the value of a statistic in one step of time, and its `numbers` are how many measurements it is based on.
    Far means by FACTOR or more. For example, 20, 22, 19, 95, 90, 21 has one streak: 95, 90.
    """
    usual: list[_Point] = []  # the points so far that belong to no change
    start = 0
    while start < len(points):
        # Compare with the latest usual points, but only once all usual points together rest on enough numbers.
        before = _typical(usual[-COMPARED_STEPS:] or points[:1])
        end = start  # The streak is points[start:end].
        if sum(point.numbers for point in usual) >= NUMBERS:
            end = _end_of_streak(points, start, before)

        # A streak that rests on too few numbers may be chance. Its first point then counts as usual.
        streak = points[start:end]
        if sum(point.numbers for point in streak) >= NUMBERS:
            until = points[end].time if end < len(points) else None
            yield _LevelChange(points[start].time, until, before, after=_typical(streak))
            start = end
        else:
            usual.append(points[start])
            start += 1


def _end_of_streak(points: Sequence[_Point], start: int, usual_value: float) -> int:
    """Return the index at which a run of unusually high, or unusually low, points that begins at `start` ends.

    Unusual means at least FACTOR times above or below `usual_value`, and the first point decides the direction. With
    the values 20, 95, 90, 21, a `start` of 1 and a usual value of 20, the result is 3. It is `start` itself if that
    point is not unusual, and len(points) if the run lasts to the end.
    """
    # The divisions are safe, because only positive values become points.
    is_rise = points[start].value > usual_value
    for index in range(start, len(points)):
        ratio = points[index].value / usual_value
        factor = ratio if is_rise else ratio**-1
        is_far = factor >= FACTOR
        if not is_far:
            return index
    return len(points)


def _typical(points: Sequence[_Point]) -> float:
    return statistics.median(point.value for point in points)
