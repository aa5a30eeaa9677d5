"""Decides which firing windows of a threshold are reported, if its rule `reports_each_window`.

Sliding windows share their matches, so a notification for each one would report a single blip many times. Instead, time
is divided into *periods* as long as the window, such as 08:00 to 08:05, and each period is reported at most once. The
evaluator and the preview of a rule share this.
"""

from collections.abc import Sequence

from common.alerts.rules import Rule


def is_reported(rule: Rule, step_ms: int, bursts: Sequence[tuple[int, int]]) -> bool:
    """Check whether the firing window of the step that begins at `step_ms` needs a notification.

    `bursts` are the ranges (from_ms, to_ms) of the steps that were found to fire before this one.
    """
    start_ms = step_ms - step_ms % rule.window_ms
    end_ms = start_ms + rule.window_ms

    # If a burst reaches into the period, only the period's last window is free of the matches that were reported.
    if any(from_ms < start_ms <= to_ms for from_ms, to_ms in bursts):
        return step_ms + rule.step_ms == end_ms
    return not any(start_ms <= from_ms < end_ms for from_ms, _ in bursts)
