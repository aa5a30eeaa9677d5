"""When one group of a rule would have fired, given its matches or its rows. No I/O."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from common.protocol.alert_rules import Rule
from common.query.schema import Cell


class StepMatches(NamedTuple):
    """The matches of one group in one step of time, with the times of the first and the last."""

    first_ms: int
    last_ms: int
    messages: int


class Firing(NamedTuple):
    """The time for which a group fires, and its values at the start."""

    from_ms: int
    to_ms: int
    values: dict[str, Cell]


def of_matches(steps: Sequence[StepMatches]) -> Iterator[Firing]:
    """One firing for each step with matches."""
    return (Firing(step.first_ms, step.first_ms, {}) for step in steps)


def of_absence(rule: Rule, steps: Sequence[StepMatches], from_ms: int, to_ms: int) -> Iterator[Firing]:
    """The gaps between the steps, which must be in order and no longer than the absence."""
    start = StepMatches(0, from_ms - rule.absent_ms, 0)
    known = steps if rule.by and steps else [start, *steps]  # a group is known only from its first match on
    for earlier, later in pairwise([*known, StepMatches(to_ms, to_ms, 0)]):
        if later.first_ms > (due_ms := max(earlier.last_ms + rule.absent_ms, from_ms)):
            yield Firing(due_ms, later.first_ms, {})


def of_threshold(rule: Rule, steps: Sequence[StepMatches]) -> Iterator[Firing]:
    """The windows above the threshold, each from the start of its last step, because an open window fires at once."""
    changes = Counter[int]()
    for step in steps:
        changes[step.first_ms // rule.step_ms * rule.step_ms] += step.messages
        changes[(step.first_ms + rule.window_ms) // rule.step_ms * rule.step_ms] -= step.messages
    count, windows = 0, []
    for begin_ms, end_ms in pairwise(sorted(changes)):
        count += changes[begin_ms]
        if count > (rule.above or 0):
            windows.append(Firing(begin_ms, end_ms + rule.step_ms, {"count": count}))
    return _joined(windows, rule.step_ms) if rule.every_ms else iter(windows)


def of_rows(rule: Rule, rows: Mapping[int, dict[str, Cell]]) -> Iterator[Firing]:
    """The runs of windows that have a row. `rows` has the values by the end of their window."""
    return _joined((Firing(end_ms, end_ms + rule.step_ms, rows[end_ms]) for end_ms in sorted(rows)), 0)


def after_cooldown(firings: Iterable[Firing], cooldown_ms: int) -> Iterator[Firing]:
    """The firings as they are reported: the first one in a cooldown waits for its end, and includes the others."""
    sent_ms = -cooldown_ms
    for firing in firings:
        if firing.from_ms > sent_ms:
            sent_ms = max(firing.from_ms, sent_ms + cooldown_ms)
            yield Firing(sent_ms, max(firing.to_ms, sent_ms), firing.values)


def _joined(firings: Iterable[Firing], overlap_ms: int) -> Iterator[Firing]:
    """Join the firings of consecutive windows, which overlap by `overlap_ms`."""
    bursts: list[Firing] = []
    for firing in firings:
        if bursts and bursts[-1].to_ms - overlap_ms == firing.from_ms:
            bursts[-1] = bursts[-1]._replace(to_ms=firing.to_ms)
        else:
            bursts.append(firing)
    return iter(bursts)
