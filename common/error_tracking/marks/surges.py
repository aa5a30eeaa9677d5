"""Defines the *surge* that ends an ignore: an hour with ten times as many lines as the busiest hour of the week before.

The number is fixed when the mark is made, so neither retention nor a slow growth of the error changes it. An hour may
begin at any minute. `nodes.alerts.error_tracking.surge_watch` does the counting afterwards.
"""

from collections import Counter, deque
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from common.error_tracking.marks.error_states import Occurrences

STEP_MS = 60_000
HOUR_MS = 3_600_000
WEEK_MS = 7 * 24 * HOUR_MS
FACTOR = 10
LEAST_LINES = 100


class Hour(NamedTuple):
    """The number of lines in an hour, and the time of the first one."""

    lines: int
    first_ms: int


def surge_lines_after(past_week: Iterable[Occurrences]) -> int:
    """Return how many lines in an hour are a surge, given an error's lines in steps of STEP_MS."""
    busiest = max((hour.lines for hour in hours_of(past_week)), default=0)
    return max(FACTOR * busiest, LEAST_LINES)


def hours_of(occurrences: Iterable[Occurrences]) -> Iterator[Hour]:
    """Yield the hour that ends with each step that has lines, the oldest first. No row may cross a step of STEP_MS."""
    counts = Counter[int]()
    first_ms: dict[int, int] = {}
    for lines in occurrences:
        step = lines.first_ms // STEP_MS
        counts[step] += lines.messages
        first_ms[step] = min(first_ms.get(step, lines.first_ms), lines.first_ms)

    window = deque[int]()
    total = 0
    for step in sorted(counts):
        window.append(step)
        total += counts[step]
        while window[0] <= step - HOUR_MS // STEP_MS:
            total -= counts[window.popleft()]
        yield Hour(total, first_ms[window[0]])
