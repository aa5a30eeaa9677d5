"""Builds the table queries (*plans*) with which the nodes aggregate lines for a range function such as `rate`.

A node groups the lines by series and by *bucket*: the time between two moments at which a window starts or ends. Like a
window, a bucket includes its end. Each row has the start of its bucket in milliseconds, the values of the labels, a
number, and finally its *weight*, which is how many lines it stands for. `measured` is the value to aggregate from each
line, or None to count the lines.
"""

from collections.abc import Sequence

from common.query.conditions.condition_tree import Compare
from common.query.functions.base import AggregateFunction
from common.query.grouping.time_buckets import ALL_MS
from common.query.pipelines.column_types import TIME
from common.query.pipelines.expressions import Aggregate, Arithmetic, Dimension, Value
from common.query.pipelines.pipeline_plans import Plan, WindowPlan
from common.query.stages.base import Stage
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from facade.loki.logql.metrics.time_grid import RangeWindows

LINE_COUNT = Plan((Stats((Aggregate("lines", "count"),)),))

# The names of computed fields begin with a NUL, so that they do not replace stored ones.
_NUMBER = "\0number"
_BIN = "\0bin"
_HIGHEST = Aggregate("number", "max", Value(_NUMBER))


def results(
    windows: RangeWindows, labels: Sequence[Value], measured: Value | None, function: str, parameter: str
) -> Plan:
    """A table with the result of a function for each bucket. Without `measured`, it counts the lines."""
    return _plan(
        windows, labels, measured, Aggregate("number", function, measured and Value(_NUMBER), parameter=parameter)
    )


def partials(
    windows: RangeWindows, labels: Sequence[Value], measured: Value | None, function: AggregateFunction
) -> Plan:
    """A plan for partial aggregates, which the facade merges. For a quantile, each distinct value has a row."""
    if not function.takes_partials:
        # Group by the number too. Its maximum is then just that number, and the weight says how often it occurs.
        return _plan(windows, [*labels, Value(_NUMBER)], measured, _HIGHEST)
    return results(windows, labels, measured, function.partial or function.name, "")


def sketches(windows: RangeWindows, labels: Sequence[Value], measured: Value | None) -> Plan:
    """Like `partials` for a quantile, with a row for each bucket of `common.query.grouping.percentile_sketch`."""
    binning = Math(_BIN, Arithmetic("coarse", (Value(_NUMBER),)))
    return _plan(windows, [*labels, Value(_BIN)], measured, _HIGHEST, binning)


def _plan(
    windows: RangeWindows, keys: Sequence[Value], measured: Value | None, number: Aggregate, *fields: Math
) -> Plan:
    """Build a table query whose rows are (start of a time bucket in ms, the values of `keys`, a number, a weight).

    A *bucket* is the time between two edges of windows. `number` is the aggregate of each row, and the weight counts
    the lines behind it. `measured` is the value to take from each line, or None to count lines. `fields` are further
    values to compute for each line before the grouping.
    """
    by = [Dimension("start", Value(TIME)), *(Dimension(f"key{index}", key) for index, key in enumerate(keys))]
    stages: list[Stage] = [Stats((number, Aggregate("weight", "count", number.value)), tuple(by))]

    # Put each line's value into the field _NUMBER first, and finally drop the rows in which no line had a value.
    if measured:
        stages = [Math(_NUMBER, measured), *fields, *stages, Where(Compare("weight", ">", "0"))]

    # Computing the column from itself turns the time into a number of milliseconds.
    in_milliseconds = Math("start", Value("start"))
    if len(windows.starts_ms) == 1:
        # The range of the scan is the only bucket, which gets the start 0. Such a plan is the same at any time, so
        # nodes can reuse their results when a dashboard refreshes.
        return Plan((*stages, in_milliseconds), ALL_MS)
    return WindowPlan((*stages, in_milliseconds), windows.starts_ms.step, phases_ms=windows.phases_ms)
