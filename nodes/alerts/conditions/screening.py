"""Plans the tables that rule out many windows at once. Pure.

A backlog of a day makes 1,440 windows stale for a rule with steps of a minute, and nearly all of them have no row.
Windows that follow each other without overlap are the steps of one table, which lists those that may have rows.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence

from common.query.expressions import Aggregate, Dimension, Value
from common.query.plan import STAGES, Plan
from common.query.schema import INTERNAL, NOW, TIME
from common.query.stages.base import RowStage, Stage
from common.query.stages.limit import Limit
from common.query.stages.math import Math
from common.query.stages.sort import Sort
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from nodes.alerts.conditions.spans import Span

LEAST_WINDOWS = 3  # Fewer are not worth a table of their own.
SPARSEST = 4  # A table covers at most so many times the time of its windows.

_WINDOW = f"{INTERNAL}window"


def series_of(windows: Iterable[Span]) -> list[list[Span]]:
    """Group some ascending windows into those that one table can screen. The others are left out."""
    by_phase = defaultdict[tuple[int, int], list[Span]](list)
    for from_ms, to_ms in windows:
        if (length_ms := to_ms - from_ms) > 0:
            by_phase[length_ms, from_ms % length_ms].append((from_ms, to_ms))
    return [
        series
        for (length_ms, _), series in by_phase.items()
        if len(series) >= LEAST_WINDOWS and series[-1][1] - series[0][0] <= SPARSEST * len(series) * length_ms
    ]


def plan_of(stages: Sequence[Stage], window: Span) -> Plan | None:
    """A table whose rows begin with the start of each window of a series in which the stages may leave a row.

    It omits the windows without messages. Returns None if a stage depends on the time, or combines several groups.
    """
    place = next(index for index, stage in enumerate(stages) if not isinstance(stage, RowStage))
    stats = stages[place]
    later = [stage for stage in stages[place + 1 :] if not isinstance(stage, Sort | Limit)]  # These add no row.
    if not isinstance(stats, Stats) or not all(isinstance(stage, Math | Where) for stage in later):
        return None
    reads_time = any(stage.uses_range() or {NOW, TIME}.intersection(stage.reads()) for stage in stages)
    if reads_time or any(stage.changes(TIME) for stage in stages[:place]):
        return None
    by_window = Stats(stats.aggregates, (Dimension(_WINDOW, Value(TIME)), *stats.by))
    starts = Stats((Aggregate("rows", "count"),), (Dimension("start", Value(_WINDOW)),))
    in_milliseconds = Math("start", Value("start"))
    from_ms, to_ms = window
    length_ms = to_ms - from_ms
    screened = (*stages[:place], by_window, *later, starts, in_milliseconds)
    if len(screened) > STAGES:
        return None
    try:
        return Plan(screened, length_ms, phases_ms=(from_ms % length_ms,))
    except ValueError:  # It has no room for a further column.
        return None
