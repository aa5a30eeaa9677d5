"""The steps of a rule whose windows have new matches, and so must be queried."""

import itertools
from collections.abc import Iterable

from common import ids
from common.protocol.alert_rules import Group
from nodes.alerts.conditions import spans
from nodes.alerts.conditions.spans import Span
from nodes.alerts.conditions.state import GROUPS

FILLING_MS = 30_000  # a late window is taken to be full when it has had no newer match for this long
CAUSE_RANGES = 16  # limit on the ranges of stale steps that are kept apart for one group


class StaleSteps:
    """A set of steps. Those before the rule's latest window are *late*, and are taken in passes."""

    def __init__(self, stored: list[Span], step_ms: int, reach_ms: int) -> None:
        self._step_ms = step_ms
        self._reach_ms = reach_ms
        # A change of the rule may have changed the length of a step.
        self._steps = spans.joined((from_ms - from_ms % step_ms, to_ms + -to_ms % step_ms) for from_ms, to_ms in stored)
        self._added: list[Span] = []  # kept apart, because a query under way may lack their matches
        self._cursor_ms = 0  # the pass over the late steps goes on here
        self._fronts: dict[int, tuple[int, int]] = {}  # by step: the own time of its newest match, and its arrival
        self._causes: dict[Group, list[Span]] = {}  # the steps that each group has made stale; () stands for all
        for steps in self._steps:
            self.note_cause((), steps)

    @property
    def all(self) -> list[Span]:
        return spans.joined([*self._steps, *self._added])

    def add(self, steps: Iterable[Span], oldest_ms: int = 0) -> None:
        self._added = spans.without(spans.joined([*self._added, *steps]), (0, oldest_ms))

    def note_cause(self, group: Group, steps: Span) -> None:
        """The matches of a group in these steps have changed."""
        if group not in self._causes and len(self._causes) >= GROUPS:
            group = ()
        ranges = spans.joined([*self._causes.get(group, ()), steps])
        self._causes[group] = ranges if len(ranges) <= CAUSE_RANGES else [(ranges[0][0], ranges[-1][1])]

    def concerns(self, group: Group, steps: Span) -> bool:
        """False if these steps are stale only because of other groups."""
        return any(spans.overlaps(self._causes.get(key, ()), steps) for key in (group, ()))

    def forget_causes(self, before_ms: int) -> None:
        """Drop the causes before a time, as far as their steps are no longer stale."""
        before_ms = min([before_ms, *(from_ms for from_ms, _ in self.all)])
        causes = ((group, spans.without(ranges, (0, before_ms))) for group, ranges in self._causes.items())
        self._causes = {group: ranges for group, ranges in causes if ranges}

    def begin_query(self) -> list[Span]:
        """Returns `all`. A step that is added after this call stays stale in spite of `remove`."""
        self._steps, self._added = self.all, []
        return self._steps

    def remove(self, steps: Span) -> None:
        self._steps = spans.without(self._steps, steps)

    def note_filling(self, own_times: Iterable[int], now_ms: int) -> None:
        """Let late windows wait for the rest of their matches, given the own times of some that have just arrived."""
        for own_ms in own_times:
            step_ms = own_ms - own_ms % self._step_ms
            if own_ms > self._fronts.get(step_ms, (0, 0))[0]:
                self._fronts[step_ms] = own_ms, now_ms
        self._fronts = {step: front for step, front in self._fronts.items() if 0 <= now_ms - front[1] < FILLING_MS}

    @property
    def filling_times(self) -> list[int]:
        """What a successor passes to `note_filling`."""
        return [own_ms for own_ms, _ in self._fronts.values()]

    def late(self, before_ms: int, now_ms: int) -> list[Span]:
        """The steps before a time whose windows have had time to fill."""
        late = spans.without(self.all, (before_ms, ids.HIGHEST_MS))
        for filling in self._filling(now_ms) if late else ():
            late = spans.without(late, filling)
        return late

    def next_late(self, before_ms: int, now_ms: int, count: int) -> tuple[list[int], int | None]:
        """Up to `count` of the `late` steps, and the one that follows them, if any."""
        late = self.late(before_ms, now_ms)
        # A pass ends before the next begins. Otherwise a sender that keeps old steps stale would starve the newer ones.
        late = spans.without(late, (0, self._cursor_ms)) or late
        ordered = (step_ms for span in late for step_ms in range(*span, self._step_ms))
        steps = [*itertools.islice(ordered, count)]
        following_ms = next(ordered, None)
        self._cursor_ms = following_ms or 0
        return steps, following_ms

    def _filling(self, now_ms: int) -> list[Span]:
        """The steps whose windows have a front, but end after the time that its sender can have reached by now."""
        filling = []
        for step_ms, (own_ms, arrived_ms) in self._fronts.items():
            reached_ms = own_ms + now_ms - arrived_ms
            steps = reached_ms - reached_ms % self._step_ms, step_ms + self._reach_ms
            if steps[0] < steps[1]:
                filling.append(steps)
        return spans.joined(filling)
