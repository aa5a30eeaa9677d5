"""The aggregate `rate`, which gives a count or a sum per second."""

from common.query.arrow.lazy_imports import Column, pa, pc
from common.query.functions.base import Accumulator, Finishing, State
from common.query.functions.sum import Sum
from common.query.pipelines.column_types import NUMBERS, ColumnType, Precision, Timeframe


class Rate(Sum):
    """A count or a sum, divided by the seconds of its step or of the range.

    A step that `from`, `to` or the present cuts counts only with its part in the range, or its rate would be too low.
    """

    name = "rate"
    usage = "rate(), rate(x)"
    summary = "rows per second, or the sum of `x` per second, in the step or else in the range"
    example = "| stats rate() as per_second, rate(bytes(size)) as bytes_per_second by host"
    foreign_names = ("rate_sum", "per_second")
    needs_value = False
    needs_range = True
    counts_rows = True
    without_values = 0
    precision = Precision.ROUNDED
    accumulator = Accumulator  # that of Sum does not know the seconds

    def result_type(self, _value: ColumnType) -> ColumnType:
        return NUMBERS

    def add(self, values: Column) -> State:
        return {"whole": values.is_valid()} if values.type == pa.bool_() else super().add(values)

    def finish(self, state: State, finishing: Finishing) -> Column:
        """Divide each group's total by the seconds of its time step, or of the whole range if there are no steps."""
        timeframe = finishing.timeframe
        totals = super().finish(state, finishing)
        if finishing.step_starts is None:
            end_ms = timeframe.now_ms if timeframe.to_ms is None else timeframe.to_ms
            return pc.divide(totals, _seconds_in_range(0, end_ms, timeframe))

        # The first and the last step may be cut short, so steps differ in length. Compute that once for each distinct
        # step, and then look it up for each group.
        starts = finishing.step_starts.dictionary_encode()
        steps = (timeframe.step_at(int(start_ms)) for start_ms in starts.dictionary.to_pylist())
        seconds = pa.array([_seconds_in_range(*step, timeframe) for step in steps], pa.float64())
        return pc.divide(totals, seconds.take(starts.indices))


def _seconds_in_range(start_ms: int, end_ms: int, timeframe: Timeframe) -> float:
    """Return how many seconds of a span lie within the query's range and are not in the future; at least 0.001."""
    if timeframe.from_ms is not None:
        start_ms = max(start_ms, timeframe.from_ms)
    if timeframe.to_ms is not None:
        end_ms = min(end_ms, timeframe.to_ms)
    elif start_ms < timeframe.now_ms < end_ms:
        end_ms = timeframe.now_ms
    return max(end_ms - start_ms, 1) / 1_000
