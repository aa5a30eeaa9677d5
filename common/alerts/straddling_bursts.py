"""Finds the bursts that exceed a threshold within its window, but in none of the windows that end at a step.

Such a burst *straddles* two steps. With a window of 20 s and steps of 2 s, 11 matches from 0:01.5 to 0:20.5 lie neither
in the window that ends at 0:20, nor in the one that ends at 0:22. The time that these two windows cover has three
parts: the *head*, which only the earlier one has, the *middle*, which both have, and the *tail*, which only the later
one has.

The counts of the steps settle nearly all cases. Only if the three parts together exceed the threshold, but neither
window does, are the exact times in the head and the tail read. The evaluator and the preview of a rule share this.
"""

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate
from typing import NamedTuple

from common.query.pipelines.column_types import TIME
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan
from common.query.stages.math import Math
from common.query.stages.stats import Stats


class MatchesAt(NamedTuple):
    """The number of a group's matches in one millisecond."""

    time_ms: int
    messages: int


class FullestWindow(NamedTuple):
    """The number of matches in a window, and the end of that window, which is exclusive."""

    messages: int
    end_ms: int


def exact_times_plan(by: Sequence[str]) -> Plan:
    """Count the matches by group and millisecond. A row has a step, the group's values, and the items of MatchesAt."""
    dimensions = (Dimension(f"by{index}", Value(name)) for index, name in enumerate(by))
    columns = Aggregate("at", "min", Value(TIME)), Aggregate("n", "count")
    as_number = Math("at", Value("at"))
    return Plan((Stats(columns, (Dimension(TIME, Value(TIME)), *dimensions)), as_number), step_ms=1)


def fullest_window(head: Sequence[MatchesAt], tail: Sequence[MatchesAt], total: int, window_ms: int) -> FullestWindow:
    """Return the earliest of the fullest windows that end with a match of the tail. Without a tail, it is empty.

    `total` is the number of matches in the head, the middle and the tail together.
    """
    head = sorted(head)
    head_times_ms = [matches.time_ms for matches in head]
    before_index = [0, *accumulate(matches.messages for matches in head)]

    fullest = FullestWindow(0, 0)
    after_window = sum(matches.messages for matches in tail)
    for time_ms, messages in sorted(tail):
        end_ms = time_ms + 1
        after_window -= messages
        before_window = before_index[bisect_left(head_times_ms, end_ms - window_ms)]
        in_window = total - before_window - after_window
        if in_window > fullest.messages:
            fullest = FullestWindow(in_window, end_ms)
    return fullest
