"""Plans a single table query that rules out many windows of an alert rule at once.

A backlog of a day leaves 1,440 windows to evaluate for a rule with steps of a minute, and in nearly all of them nothing
fires. Windows that do not overlap can be the time buckets of one query. It lists those in which a group may fire, and
only these need a query of their own.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from common.query.pipelines.column_types import INTERNAL, NOW, TIME
from common.query.pipelines.expressions import Aggregate, Dimension, Value
from common.query.pipelines.pipeline_plans import STAGES, Plan
from common.query.stages.base import RowStage, Stage
from common.query.stages.limit import Limit
from common.query.stages.math import Math
from common.query.stages.sort import Sort
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from nodes.alerts.conditions.time_range_sets import Span

LEAST_WINDOWS = 3  # Fewer are not worth a table of their own.
SPARSEST = 4  # A table covers at most so many times the time of its windows.

_WINDOW = f"{INTERNAL}window"


def series_of(windows: Iterable[Span]) -> list[list[Span]]:
    """Group ascending windows into series that can be the time buckets of one query, and leave out the others.

    The windows of a series have the same length and do not overlap. For example, windows of 2 minutes that start every
    minute make two series: those that start at even minutes, and those at odd ones. A series that is short or has large
    gaps is not worth a query.
    """
    # Windows lie on the same grid if their starts leave the same remainder when divided by their length.
    by_phase = defaultdict[tuple[int, int], list[Span]](list)
    for from_ms, to_ms in windows:
        if (length_ms := to_ms - from_ms) > 0:
            by_phase[length_ms, from_ms % length_ms].append((from_ms, to_ms))

    # Keep a series if it has enough windows, and spans at most SPARSEST times the time that they cover.
    return [
        series
        for (length_ms, _), series in by_phase.items()
        if len(series) >= LEAST_WINDOWS and series[-1][1] - series[0][0] <= SPARSEST * len(series) * length_ms
    ]


def plan_of(stages: Sequence[Stage], window: Span) -> Plan | None:
    """Return the plan of a query that lists the start of each window in which a rule's stages may yield a row.

    For example, `stats count() as n by host | where n>100` is grouped by time bucket too, and its rows are then reduced
    to the distinct buckets. `window` is any one of the windows, and gives the buckets' length and alignment. Windows
    without messages are not listed. Return None if a stage depends on the time or combines several groups, or if the
    plan would be too large.
    """
    # Split the stages at the first one that does not work row by row, which must be a `stats`. After it, only `math`
    # and `where` are allowed. `sort` and `limit` add no row, so they are left out.
    stats_index = next(index for index, stage in enumerate(stages) if not isinstance(stage, RowStage))
    stats = stages[stats_index]
    later_stages = [stage for stage in stages[stats_index + 1 :] if not isinstance(stage, Sort | Limit)]
    if not isinstance(stats, Stats) or not all(isinstance(stage, Math | Where) for stage in later_stages):
        return None

    # One query over many windows would change the result of a stage that depends on the time or the range.
    reads_time = any(stage.uses_range() or {NOW, TIME}.intersection(stage.reads()) for stage in stages)
    if reads_time or any(stage.changes(TIME) for stage in stages[:stats_index]):
        return None

    # Group by the window too, apply the later stages, and then reduce the rows to one start time for each window.
    by_window = Stats(stats.aggregates, (Dimension(_WINDOW, Value(TIME)), *stats.by))
    starts = Stats((Aggregate("rows", "count"),), (Dimension("start", Value(_WINDOW)),))

    # Passing a time through `math` turns it into a number, which the caller can compare with its windows.
    in_milliseconds = Math("start", Value("start"))
    from_ms, to_ms = window
    length_ms = to_ms - from_ms
    screened = (*stages[:stats_index], by_window, *later_stages, starts, in_milliseconds)
    if len(screened) > STAGES:
        return None
    try:
        return Plan(screened, length_ms, phases_ms=(from_ms % length_ms,))
    except ValueError:  # It has no room for a further column.
        return None
