"""The data that the detectors of changes work on: counts of lines over time, and the findings about them.

A `LineSeries` counts some lines of one service in each step (time bucket) of several periods. A `Deviation` is a
finding, which says that a series differs from its history.
"""

import enum
from array import array
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from common.analysis.changes.baseline_periods import SteppedPeriod, Timeline

COLLAPSE_FACTOR = 10  # A holiday takes less of a service's traffic away.

ChangeType = Literal["new", "rose", "fell", "stopped", "slower", "rare"]


class Severity(enum.IntEnum):
    """How worrying some lines are."""

    HARMLESS = 0
    TROUBLE = 1  # a warning, a text such as "refused", or a 4xx for a path that otherwise works
    ERROR = 2  # an error, an exception or a 5xx


class ActiveSteps(NamedTuple):
    """A sparse histogram. For each non-empty step, in order: the times of its first and last line, and its count."""

    firsts_ms: Sequence[int] = ()
    lasts_ms: Sequence[int] = ()
    lines: Sequence[int] = ()

    @classmethod
    def of(cls, *columns: Iterable[int]) -> "ActiveSteps":
        """Build it from the three columns, stored as arrays, which take a fifth of the memory of lists."""
        return cls(*[array("Q", column) for column in columns])  # Unsigned arrays fill much faster than signed ones.


_NO_STEPS = ActiveSteps()

StepsByPeriod = dict[SteppedPeriod, ActiveSteps]


@dataclass(slots=True, eq=False)
class LineSeries:
    """Some lines of one service over time.

    Attributes:
        service: None for the lines that have none.
        key: the key or template of their kind (`common.query.error_tracking`); None for all kinds.
        host: None for all hosts.
        condition: further terms or stages that select them, such as `level>=error`.
        variants: for a template, those of its kinds that are also judged by themselves.
        members: for a template, all of its kinds.
        has_parts: other series have kinds that add details to this one.
    """

    service: str | None
    steps: StepsByPeriod
    key: str | None = None
    severity: Severity = Severity.HARMLESS
    host: str | None = None
    condition: str = ""
    variants: Sequence["LineSeries"] = ()
    members: Sequence["LineSeries"] = ()
    has_parts: bool = False

    def within(self, period: SteppedPeriod) -> ActiveSteps:
        return self.steps.get(period, _NO_STEPS)

    def total(self, *periods: SteppedPeriod) -> int:
        return sum(sum(self.within(period).lines) for period in periods)

    def lines_between(self, period: SteppedPeriod, start_ms: int, end_ms: int) -> float:
        """Estimate the number of lines in a part of a period, as if those of each step were evenly spread."""
        return sum(
            lines * max(0, min(last_ms + 1, end_ms) - max(first_ms, start_ms)) / (last_ms + 1 - first_ms)
            for first_ms, last_ms, lines in zip(*self.within(period), strict=True)
        )

    def counts(self, period: SteppedPeriod) -> list[int]:
        """Return the number of lines in each step of a period, with 0 for the empty steps."""
        counts = [0] * (len(period.edges_ms) - 1)
        active = self.within(period)
        step_ms = period.step_ms
        first_step = period.start_ms // step_ms
        for first_ms, lines in zip(active.firsts_ms, active.lines, strict=True):
            counts[first_ms // step_ms - first_step] = lines
        return counts

    def counts_before(self, timeline: Timeline) -> list[int]:
        """The lines per time bucket in the period just before the range, from the service's first line on.

        The time before a service existed would make its usual counts look too low. But enough empty buckets are kept to
        cover half the length of the range, so that there is always something to compare with.
        """
        start_ms = min(timeline.first_seen_ms, timeline.before.end_ms - 1 - timeline.range.length_ms // 2)
        return self.counts(timeline.before)[max(0, timeline.before.step_at(start_ms)) :]

    def first_ms(self) -> int:
        """The time of the oldest line in any period."""
        return min(active.firsts_ms[0] for active in self.steps.values())

    def last_ms_before(self, time_ms: int) -> int:
        """The time of the newest line that is known to be earlier; 0 if there is none."""
        return max((last for active in self.steps.values() for last in active.lasts_ms if last < time_ms), default=0)


class Slowdown(NamedTuple):
    """The durations of a `slower` finding. Its lines are those above `limit`. `unit_s` is None for an unknown unit."""

    limit: float
    worst: float
    usual: float
    unit_s: float | None


@dataclass(slots=True, eq=False)
class Deviation:
    """A finding about a series.

    Attributes:
        start_ms, end_ms: the span in which it has `lines`, where `usual` were expected.
        began_ms, uncertainty_ms: when it began, and by how much that may have been later.
        example_ms: the time of one of its lines.
        strength: how much a fall, the schedule of a job or a rare line stands out.
        is_missed_run: the lines are those of a job that has not run.
        copies: how many of its `lines` only repeat a failure that another reports; set once it is listed.
        others: the findings that share its row.
        is_minor, preceded_by: set by ranking: nobody needs to be told of it; the rare lines shortly before it.
    """

    type: ChangeType
    series: LineSeries
    start_ms: int
    end_ms: int
    lines: int
    usual: float
    began_ms: int
    example_ms: int
    strength: float = 0
    uncertainty_ms: int = 0
    is_missed_run: bool = False
    slowdown: Slowdown | None = None
    others: list["Deviation"] = field(default_factory=list)
    copies: int = 0
    is_minor: bool = False
    preceded_by: list["Deviation"] = field(default_factory=list)

    @property
    def is_fall(self) -> bool:
        return self.type in ("fell", "stopped")

    @property
    def is_collapse(self) -> bool:
        return self.is_fall and COLLAPSE_FACTOR * self.lines <= self.usual

    @property
    def is_important(self) -> bool:
        """True if something may be broken."""
        if self.is_minor:
            return False
        return self.is_fall or (self.type != "rare" and self.series.severity > Severity.HARMLESS)

    def overlaps(self, other: "Deviation") -> bool:
        return self.start_ms <= other.end_ms and other.start_ms <= self.end_ms


def sum_steps(members: Iterable[StepsByPeriod]) -> StepsByPeriod:
    """Sum several series, step by step."""
    members = list(members)
    if len(members) == 1:
        return dict(members[0])
    by_period = defaultdict[SteppedPeriod, list[ActiveSteps]](list)
    for member in members:
        for period, active in member.items():
            by_period[period].append(active)
    return {period: _sum_active_steps(actives, period.step_ms) for period, actives in by_period.items()}


def _sum_active_steps(actives: Sequence[ActiveSteps], step_ms: int) -> ActiveSteps:
    """Merge histograms of one period. Each step gets the earliest time, the latest time and the sum of the counts."""
    if len(actives) == 1:
        return actives[0]

    # For each step's number, this holds [first_ms, last_ms, lines].
    by_step: dict[int, list[int]] = {}
    for active in actives:
        for first_ms, last_ms, lines in zip(*active, strict=True):
            merged = by_step.get(first_ms // step_ms)
            if merged is None:
                by_step[first_ms // step_ms] = [first_ms, last_ms, lines]
                continue
            if first_ms < merged[0]:  # noqa: PLR1730 (calls of `min` and `max` would double the time)
                merged[0] = first_ms
            if last_ms > merged[1]:  # noqa: PLR1730
                merged[1] = last_ms
            merged[2] += lines

    # Sort the steps by time, and transpose them into three columns.
    return ActiveSteps.of(*zip(*sorted(by_step.values()), strict=True))
