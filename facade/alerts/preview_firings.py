"""Works out, for the preview of an alert rule, when one group would have fired, given its past matches or table rows.

Time is divided into *steps*, and a rule with windows has one window for each step. An *episode* is a series of firing
windows whose gaps are no longer than the rule's `for` duration. This module does no I/O.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple

from common.alerts import repeats
from common.alerts.minimum_duration import decided_ms, episodes, has_lasted
from common.alerts.rules import Rule
from common.query.conditions import condition_tree
from common.query.pipelines.column_types import Cell
from common.query.protocol.tables import decoded_plan
from common.query.stages.base import RowStage
from common.query.stages.rename import Rename
from common.query.stages.stats import Stats
from common.query.stages.where import Where

Extreme = Callable[[list[float]], float]  # min or max


class StepMatches(NamedTuple):
    """The matches of one group in one step of time, with the times of the first and the last."""

    first_ms: int
    last_ms: int
    messages: int


class Firing(NamedTuple):
    """The time for which a group fires, its values at the start, and those of all its firing windows."""

    from_ms: int
    to_ms: int
    values: dict[str, Cell]
    windows: Sequence[dict[str, Cell]] = ()


class _Burst(NamedTuple):
    """Consecutive steps whose windows fire with the same values."""

    from_ms: int
    to_ms: int
    values: dict[str, Cell]


def of_matches(steps: Sequence[StepMatches]) -> Iterator[Firing]:
    """One firing for each step with matches."""
    return (Firing(step.first_ms, step.first_ms, {}) for step in steps)


def of_absence(rule: Rule, steps: Sequence[StepMatches], from_ms: int, to_ms: int) -> Iterator[Firing]:
    """Yield a firing for each gap between matches that is longer than the rule's `absent` and `delay` together.

    The steps must be sorted, and none may be longer than the rule's `absent`.
    """
    allowed_ms = rule.absent_ms + rule.delay_ms
    # Two artificial steps enclose the real ones, so that the gaps at both ends count. But a group of a rule with `by`
    # is known only from its first match on, so it has no gap at the start.
    start = StepMatches(first_ms=0, last_ms=from_ms - allowed_ms, messages=0)
    end = StepMatches(first_ms=to_ms, last_ms=to_ms, messages=0)
    known = steps if rule.by and steps else [start, *steps]
    for earlier, later in pairwise([*known, end]):
        due_ms = max(earlier.last_ms + allowed_ms, from_ms)
        if later.first_ms > due_ms:
            yield Firing(due_ms, later.first_ms, {})


def of_threshold(rule: Rule, steps: Sequence[StepMatches], straddling: Mapping[int, int]) -> Iterator[Firing]:
    """Return the firings of a threshold rule, by sliding its window over the counts of the steps.

    A firing begins with the last step of its window, because a threshold fires before the window has ended.
    `straddling` has the sizes of the bursts that no step's window shows, by the start of the step in which they end.
    """
    changes = _count_changes(rule, steps)

    # Between two changes the count is constant. Collect the periods in which it exceeds the threshold.
    count = 0
    windows = [_Burst(step_ms, step_ms + rule.step_ms, {"count": size}) for step_ms, size in straddling.items()]
    for begin_ms, end_ms in pairwise(sorted(changes)):
        count += changes[begin_ms]
        if count > (rule.above or 0):
            windows.append(_Burst(begin_ms, end_ms, {"count": count}))
    windows.sort(key=lambda window: window.from_ms)

    return _of_periods(rule, windows) if rule.reports_each_window else _of_episodes(rule, windows, wait_ms=0)


def undecided_steps(rule: Rule, steps: Sequence[StepMatches]) -> Iterator[tuple[int, int]]:
    """Yield the steps in which only the exact times tell whether a burst ends; see `common.alerts.straddling_bursts`.

    Each comes as its start, and the number of matches in its window and the previous one together.
    """
    if not rule.fires_between_steps:
        return
    entering = Counter[int]()
    for step in steps:
        entering[step.first_ms // rule.step_ms * rule.step_ms] += step.messages

    count = 0
    for step_ms, change in sorted(_count_changes(rule, steps).items()):
        total = count + entering[step_ms]
        if max(count, count + change) <= (rule.above or 0) < total:
            yield step_ms, total
        count += change


def _count_changes(rule: Rule, steps: Sequence[StepMatches]) -> Counter[int]:
    """The count of the sliding window changes when a step's matches enter it, and again when they leave it."""
    changes = Counter[int]()
    for step in steps:
        changes[step.first_ms // rule.step_ms * rule.step_ms] += step.messages
        changes[(step.first_ms + rule.window_ms) // rule.step_ms * rule.step_ms] -= step.messages
    return changes


def of_rows(rule: Rule, rows: Mapping[int, dict[str, Cell]]) -> Iterator[Firing]:
    """The firings of a table rule: one for each run of windows with a row. `rows` is keyed by the window's end."""
    windows = [_Burst(end_ms - rule.step_ms, end_ms, rows[end_ms]) for end_ms in sorted(rows)]
    return _of_episodes(rule, windows, wait_ms=rule.step_ms + rule.delay_ms)


def after_cooldown(firings: Iterable[Firing], cooldown_ms: int) -> Iterator[Firing]:
    """Return a group's firings, which are in order of time, as a cooldown would let them through.

    All firings that begin during a cooldown are merged into one, which is delayed until the cooldown ends. With a
    cooldown of 10 minutes, firings at 10:00, 10:03 and 10:07 become two, at 10:00 and 10:10.
    """
    # `sent_ms` is when the last reported firing is sent. This start value does not delay the first one.
    sent_ms = -cooldown_ms
    reported = []
    windows: list[dict[str, Cell]] = []  # those of the last reported firing
    for firing in firings:
        # A firing that begins before the last one is sent joins that one: `windows` is the list inside it.
        if firing.from_ms > sent_ms:
            sent_ms = max(firing.from_ms, sent_ms + cooldown_ms)
            windows = []
            reported.append(Firing(sent_ms, max(firing.to_ms, sent_ms), firing.values, windows))
        windows.extend(firing.windows)
    return iter(reported)


def extremes_of(rule: Rule) -> dict[str, Extreme]:
    """Return, for each column that the rule compares with a threshold, the function that picks its worst value.

    For `where p99>500` that is {"p99": max}. A column with both an upper and a lower bound has no worst value.
    """
    # A rule without a table query has at most a count, of which the highest is the worst.
    if not rule.plan:
        return {"count": max}
    bounds: set[tuple[str, bool]] = set()  # a column, and whether it fires above its threshold

    # Follow the comparisons through the stages. A bound is lost when `stats` or another stage replaces its column.
    for stage in decoded_plan(rule.plan).stages:
        match stage:
            case Stats():
                bounds.clear()
            case Where():
                for term, is_positive in condition_tree.terms(stage.condition):
                    if isinstance(term, condition_tree.Compare | condition_tree.CompareQuantity) and isinstance(
                        term.subject, str
                    ):
                        # A negation reverses the direction: `-p99>500` fires below the threshold.
                        bounds.add((term.subject, term.relation.startswith(">") == is_positive))
            case Rename(old=old, new=new):
                # The bounds of `old` move to `new`, and those that `new` had are lost.
                bounds = {(new if name == old else name, is_above) for name, is_above in bounds if name != new}
            case RowStage():
                bounds = {(name, is_above) for name, is_above in bounds if name not in stage.writes()}
    return {name: max if is_above else min for name, is_above in bounds if (name, not is_above) not in bounds}


def worst_values(firing: Firing, extremes: Mapping[str, Extreme]) -> dict[str, float]:
    """Return the worst number of each column in `extremes` over all windows of a firing."""
    worst = {}
    for name in firing.values:
        numbers = [cell for window in firing.windows if isinstance(cell := window[name], int | float)]
        if numbers and name in extremes:
            worst[name] = extremes[name](numbers)
    return worst


def _of_episodes(rule: Rule, bursts: Sequence[_Burst], *, wait_ms: int) -> Iterator[Firing]:
    """Yield a firing for each episode that lasts for the rule's `for` duration.

    A *burst* is a range of consecutive steps whose windows fire with the same values, and `bursts` are sorted. An
    *episode* joins those whose gaps are no longer than `for`. A window fires `wait_ms` after its step begins: that is 0
    for a threshold, which fires before its window has ended.
    """
    step_ms = rule.step_ms
    starts_ms = [burst.from_ms for burst in bursts]
    for from_ms, to_ms in episodes(((burst.from_ms, burst.to_ms) for burst in bursts), rule.for_ms):
        if not has_lasted((from_ms, to_ms), rule):
            continue

        # These are the bursts that start within the episode.
        episode = bursts[bisect_left(starts_ms, from_ms) : bisect_left(starts_ms, to_ms)]
        # The episode fires in the first step with which it has lasted, and shows the values of that step's burst.
        burst = next(burst for burst in episode if has_lasted((from_ms, burst.to_ms), rule))
        steps = range(burst.from_ms, burst.to_ms, step_ms)
        begin_ms = next(step for step in steps if has_lasted((from_ms, step + step_ms), rule))
        yield Firing(begin_ms + wait_ms, _resolved_ms(rule, to_ms), burst.values, [part.values for part in episode])


def _of_periods(rule: Rule, bursts: Sequence[_Burst]) -> Iterator[Firing]:
    """Yield a firing for each period that a threshold reports; see `common.alerts.repeats`. `bursts` are sorted."""
    # Cut the bursts at the ends of periods.
    by_period = defaultdict[int, list[_Burst]](list)
    for burst in bursts:
        for start_ms in range(burst.from_ms - burst.from_ms % rule.window_ms, burst.to_ms, rule.window_ms):
            end_ms = start_ms + rule.window_ms
            by_period[start_ms].append(_Burst(max(burst.from_ms, start_ms), min(burst.to_ms, end_ms), burst.values))

    earlier: list[tuple[int, int]] = []
    for parts in by_period.values():
        first, last = parts[0], parts[-1]
        # Only the period's first firing step can begin an alert, and only its last one can repeat it.
        for step_ms, part in ((first.from_ms, first), (last.to_ms - rule.step_ms, last)):
            if repeats.is_reported(rule, step_ms, earlier):
                yield Firing(step_ms, _resolved_ms(rule, last.to_ms), part.values, [part.values for part in parts])
                break
        earlier = [(last.from_ms, last.to_ms)]


def _resolved_ms(rule: Rule, to_ms: int) -> int:
    """The time at which an alert resolves if its last firing window ends at `to_ms`."""
    return decided_ms(to_ms, rule) + rule.delay_ms
