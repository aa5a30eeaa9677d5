"""Converts the state of a threshold without `every` between sliding windows and the fixed ones of release 0.10.0.

That release evaluates such a rule once in each *period*, which is as long as the window. It may take over during an
upgrade or after a rollback. So a stored state has whole periods in its usual members, and the exact steps in the member
`sliding`, which that release ignores and drops.
"""

from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import asdict, replace

from common.alerts import minimum_duration
from common.alerts.rules import Rule
from nodes.alerts.conditions import time_range_sets
from nodes.alerts.conditions.state import ConditionState, GroupState
from nodes.alerts.conditions.time_range_sets import Span


class ExactSteps(Struct, array_like=True):
    """The times of a state before they were rounded. `groups` has `since_ms`, `bursts` and `unfinished` of each."""

    checked_ms: int
    stale: list[Span]
    groups: list[tuple[int, list[Span], list[Span]]]


class StoredState(ConditionState, omit_defaults=True):
    """A state as it is stored."""

    sliding: ExactSteps | None = None


def in_periods(state: ConditionState, rule: Rule) -> StoredState:
    """Round a state to whole periods, and keep its exact steps beside them."""
    stored = StoredState(**asdict(state))
    groups = [(group.since_ms, group.bursts, group.unfinished) for group in state.groups]
    stored.sliding = ExactSteps(state.checked_ms, state.windows.stale, groups)
    stored.groups = [_group_in_periods(group, rule) for group in state.groups]
    if state.checked_ms:
        stored.checked_ms -= state.checked_ms % rule.window_ms
        open_period = stored.checked_ms, stored.checked_ms + rule.window_ms
        stored.windows = replace(state.windows, stale=time_range_sets.joined([*state.windows.stale, open_period]))
    return stored


def restore_steps(state: ConditionState, exact: ExactSteps) -> None:
    """Undo `in_periods`, in place."""
    state.checked_ms = exact.checked_ms
    state.windows.stale = exact.stale
    for group, times in zip(state.groups, exact.groups, strict=True):
        group.since_ms, group.bursts, group.unfinished = times


def begin_to_slide(state: ConditionState, rule: Rule) -> None:
    """Convert a state that has only periods, in place. A period that has fired counts as reported for all its steps."""
    if not state.checked_ms:
        return

    # The matches of each period are also in the sliding windows that end in the following one.
    pending = time_range_sets.without(state.windows.stale, (0, state.checked_ms))
    following = [(from_ms, to_ms + rule.window_ms) for from_ms, to_ms in pending]
    open_period = state.checked_ms, state.checked_ms + rule.window_ms
    state.windows.stale = time_range_sets.joined([*state.windows.stale, *following, open_period])

    for group in state.groups if rule.for_ms else ():
        for from_ms, to_ms in minimum_duration.episodes(group.bursts, rule.for_ms):
            was_announced = to_ms - from_ms - rule.window_ms >= rule.for_ms
            if was_announced:  # It needs one more step to count as announced now.
                group.bursts = time_range_sets.joined([*group.bursts, (from_ms - rule.step_ms, from_ms)])
                continue

            # Of its first period, only the last step is known to fire. If it can still go on, query the others.
            unknown_steps = from_ms, from_ms + rule.window_ms - rule.step_ms
            group.bursts = time_range_sets.without(group.bursts, unknown_steps)
            if to_ms + rule.for_ms >= state.checked_ms:
                state.windows.stale = time_range_sets.joined([*state.windows.stale, unknown_steps])


def _group_in_periods(group: GroupState, rule: Rule) -> GroupState:
    unfinished = _periods(group.unfinished, rule.window_ms, were_reported=True)
    bursts = _periods(group.bursts, rule.window_ms, were_reported=not rule.for_ms)
    since_ms = unfinished[-1][1] if unfinished else group.since_ms - group.since_ms % rule.window_ms
    return replace(group, since_ms=since_ms, bursts=bursts, unfinished=unfinished)


def _periods(bursts: Iterable[Span], window_ms: int, *, were_reported: bool) -> list[Span]:
    """Return the periods whose last window has fired. For reported bursts, add those in which one has begun."""
    periods = []
    for from_ms, to_ms in bursts:
        start_ms = from_ms - from_ms % window_ms
        end_ms = to_ms - to_ms % window_ms
        if were_reported:
            end_ms = max(end_ms, start_ms + window_ms)
        if start_ms < end_ms:
            periods.append((start_ms, end_ms))
    return time_range_sets.joined(periods)
