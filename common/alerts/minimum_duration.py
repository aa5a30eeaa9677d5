"""Implements the `for` option of alert rules: a condition must last for some time before the rule fires.

The evaluator and the preview of a rule share this. A rule is evaluated in steps. A *burst* is a span of consecutive
steps whose windows meet the condition, from the start of the first step to the end of the last. An *episode* is a
series of bursts with short gaps between them. Both are pairs (from_ms, to_ms).
"""

from collections.abc import Iterable

from common.alerts.rules import Rule


def episodes(bursts: Iterable[tuple[int, int]], for_ms: int) -> list[tuple[int, int]]:
    """Merge the bursts that are at most `for_ms` apart, and return the resulting episodes in order of time."""
    joined: list[tuple[int, int]] = []
    for from_ms, to_ms in sorted(bursts):
        if joined and from_ms - joined[-1][1] <= for_ms:
            joined[-1] = (joined[-1][0], max(joined[-1][1], to_ms))
        else:
            joined.append((from_ms, to_ms))
    return joined


def has_lasted(episode: tuple[int, int], rule: Rule) -> bool:
    """True if the last window of an episode ends long enough after its first one."""
    from_ms, to_ms = episode
    return to_ms - (from_ms + rule.step_ms) >= rule.lasting_ms


def decided_ms(end_ms: int, rule: Rule) -> int:
    """Return the end of the last window that can continue an episode which reaches up to `end_ms`.

    A rule that `reports_each_window` waits for the end of the period, so a count near its threshold does not flap.
    """
    step_ms = rule.window_ms if rule.reports_each_window else rule.step_ms
    return (end_ms + rule.for_ms) // step_ms * step_ms + step_ms
