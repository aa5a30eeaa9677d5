"""The tables of range functions.

A node groups the lines by series and by *bucket*: the time between two moments at which a window starts or ends. Each
row has the start of its bucket in milliseconds, the values of the labels, and at its end a number and its weight.
"""

from collections.abc import Sequence

from common.query.expressions import Aggregate, Arithmetic, Dimension, Value
from common.query.plan import Plan
from common.query.schema import TIME
from common.query.stages.base import Stage
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from common.query.tree import Compare
from facade.logql.metrics.grid import RangeWindows

LINE_COUNT = Plan((Stats((Aggregate("lines", "count"),)),))

_NUMBER, _BIN = "\0number", "\0bin"  # computed fields, which must not replace stored ones


def results(
    windows: RangeWindows, labels: Sequence[Value], measured: Value | None, function: str, percent: str
) -> Plan:
    """A table with the result of a function for each bucket. Without `measured`, it counts the lines."""
    return _plan(
        windows, labels, measured, Aggregate("number", function, measured and Value(_NUMBER), parameter=percent)
    )


def partials(windows: RangeWindows, labels: Sequence[Value], measured: Value | None, function: str) -> Plan:
    """A table whose buckets can be merged. It has sums for a mean, and the bins of a histogram for a percentile."""
    if function != "percentile":
        return results(windows, labels, measured, "sum" if function == "mean" else function, "")
    binning = Math(_BIN, Arithmetic("coarse", (Value(_NUMBER),)))
    return _plan(windows, [*labels, Value(_BIN)], measured, Aggregate("number", "max", Value(_NUMBER)), binning)


def _plan(
    windows: RangeWindows, keys: Sequence[Value], measured: Value | None, number: Aggregate, *fields: Math
) -> Plan:
    by = [Dimension("start", Value(TIME)), *(Dimension(f"key{index}", key) for index, key in enumerate(keys))]
    stages: list[Stage] = [Stats((number, Aggregate("weight", "count", number.value)), tuple(by))]
    if measured:
        stages = [Math(_NUMBER, measured), *fields, *stages, Where(Compare("weight", ">", "0"))]
    in_milliseconds = Math("start", Value("start"))
    return Plan((*stages, in_milliseconds), windows.starts_ms.step, phases_ms=windows.phases_ms)
