"""Finds the times at which the typical number of a group changes by a large factor."""

import math
import statistics
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from scripts.client import Group, Step

FACTOR = 3  # a smaller change is not reported
NUMBERS = 30  # that each side of a change needs, so that chance is not reported
COMPARED_STEPS = 10  # limit on the earlier steps with which a step is compared


class Shift(NamedTuple):
    """A statistic of a group is `after` instead of `before`, from a step until another or the end."""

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


class _Point(NamedTuple):
    time: datetime
    value: float
    numbers: float


def groups_of(step: Step) -> Sequence[Group]:
    """The groups of a step, whether `by` or `group` has made them."""
    return step.groups or [Group((value,), count, step.stats_by.get(value, {})) for value, count in step.by.items()]


def shifts(steps: Sequence[Step]) -> list[Shift]:
    """The changes of the median, or without one of the mean, the largest first."""
    name = "p50" if any("p50" in step.stats for step in steps) else "mean"
    series = _series(steps, name).items()
    found = [Shift(values, name, *change) for values, points in series for change in _changes(points)]
    return sorted(found, key=lambda shift: -shift.factor)


def onset(shift: Shift, shorter: Sequence[Step]) -> datetime:
    """Locate the start of a shift in `shorter` steps, because a median moves only once most of a step has changed."""
    middle, sign = math.sqrt(shift.before * shift.after), 1 if shift.after > shift.before else -1
    time, best, changed = shift.time, 0.0, 0.0
    for point in reversed(_series(shorter, shift.statistic).get(shift.values, [])):
        changed += point.numbers * (sign if point.value > middle else -sign)
        if changed > best:
            time, best = point.time, changed
    return time


def _series(steps: Sequence[Step], name: str) -> dict[tuple[str | None, ...], list[_Point]]:
    """The positive values of a statistic in each group."""
    is_grouped = any(step.groups or step.by for step in steps)
    series = defaultdict(list)
    for step in steps:
        for group in groups_of(step) if is_grouped else [Group((), step.messages, step.stats)]:
            if step.time and group.stats.get(name, 0) > 0:
                series[group.values].append(_Point(step.time, group.stats[name], group.stats["count"]))
    return series


def _changes(points: Sequence[_Point]) -> Iterator[tuple[datetime, datetime | None, float, float]]:
    """The start and end of each run of points that are all far above, or all far below, the points before them."""
    usual: list[_Point] = []
    start = 0
    while start < len(points):
        end, before = start, _typical(usual[-COMPARED_STEPS:] or points[:1])
        if sum(point.numbers for point in usual) >= NUMBERS:
            sign = 1 if points[start].value > before else -1
            while end < len(points) and (points[end].value / before) ** sign >= FACTOR:
                end += 1
        if sum(point.numbers for point in points[start:end]) >= NUMBERS:
            yield (
                points[start].time,
                points[end].time if end < len(points) else None,
                before,
                _typical(points[start:end]),
            )
            start = end
        else:
            usual.append(points[start])
            start += 1


def _typical(points: Sequence[_Point]) -> float:
    return statistics.median(point.value for point in points)
