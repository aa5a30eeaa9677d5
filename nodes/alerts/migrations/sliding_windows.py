"""Converts the state of a threshold without `every` from the fixed windows of release 0.10.0 to sliding ones.

That release evaluated such a rule once in each *period*, which is as long as the window.
"""

from common.alerts import minimum_duration
from common.alerts.rules import Rule
from nodes.alerts.conditions import time_range_sets
from nodes.alerts.conditions.state import ConditionState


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
