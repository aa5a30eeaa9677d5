"""Assigns a column of timestamps to the *steps* of a count or a table; see `common.query.grouping.time_buckets`."""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import InvalidMessageError
from common.query.grouping.time_buckets import StepLength, even_ms, step_at
from common.text.times import zone_of

SEARCHED_TIMES = 16  # With more times than this in a step, searching for its end is faster than dividing each time.
FEW_TIMES = 2_000  # For this few timestamps, plain division is faster than setting up another method.


class Steps:
    """The steps of a request; raises InvalidMessageError for an unknown time zone."""

    def __init__(self, step: StepLength, tz: str) -> None:
        try:
            self._step, self._zone = step, zone_of(tz) if tz else None
        except ValueError as error:
            raise InvalidMessageError(str(error)) from error

    def at(self, time_ms: int) -> tuple[int, int]:
        """The start and end of the step that contains a time."""
        return step_at(time_ms, self._step, self._zone)

    def starts(self, times: pa.Array) -> pa.Array:
        """Return the start of the step (time bucket) of each time. The times must ascend, and there is at least one."""
        # For few times and UTC steps of a fixed length, simply round down: with steps of 1,000 ms, 2,500 gives 2,000.
        if len(times) <= FEW_TIMES and self._zone is None and (length_ms := even_ms(self._step, None)):
            length = pa.scalar(length_ms, pa.int64())
            return pc.multiply(pc.divide(times, length), length)
        return pc.run_end_decode(self.encoded_starts(times))

    def encoded_starts(self, times: pa.Array) -> pa.RunEndEncodedArray:
        """Return the start of each time's step, run-end encoded: one run for each step that contains a time.

        With steps of 10 ms, the times [11, 12, 35] give the starts [10, 30] with the run ends [2, 3]. The times must
        ascend, and there must be at least one.
        """
        length_ms = even_ms(self._step, self._zone)
        if length_ms is None:
            return self._uneven_starts(times)
        # `at` reports a start before 1970 as 0, so the true start of the first step is computed from its end.
        _, first_end_ms = self.at(times[0].as_py())
        first_ms = first_end_ms - length_ms
        last_ms = times[-1].as_py()
        has_few_steps = (last_ms - first_ms) // length_ms < len(times) / SEARCHED_TIMES
        if has_few_steps:
            starts, ends = _runs_by_search(times, first_ms, last_ms, length_ms)
        else:
            starts, ends = _runs_by_division(times, first_ms, length_ms)
        if first_ms < 0:
            starts = pc.max_element_wise(starts, 0)
        return pa.RunEndEncodedArray.from_arrays(ends, starts)

    def _uneven_starts(self, times: pa.Array) -> pa.RunEndEncodedArray:
        """Like `encoded_starts`, for steps of varying length such as months. It searches for the end of each step."""
        starts, ends = list[int](), [0]
        while ends[-1] < len(times):
            begin_ms, end_ms = self.at(times[ends[-1]].as_py())
            starts.append(begin_ms)
            ends.append(pc.search_sorted(times, end_ms).as_py())
        return pa.RunEndEncodedArray.from_arrays(ends[1:], starts)


def _runs_by_search(times: pa.Array, first_ms: int, last_ms: int, length_ms: int) -> tuple[pa.Array, pa.Array]:
    """Return the start time and the end row of each step that has times, by a binary search for each step.

    `times` is ascending and ends with `last_ms`. The steps begin at `first_ms`, and each lasts `length_ms`. With steps
    of 10 from 0, the times [1, 4, 25] give the starts [0, 20] and the exclusive end rows [2, 3].
    """
    bounds = pa.arange(first_ms, last_ms + length_ms + 1, length_ms)
    rows = pc.search_sorted(times, bounds).cast(pa.int32())
    first_rows = rows[:-1]
    end_rows = rows[1:]
    has_times = pc.less(first_rows, end_rows)
    return bounds[:-1].filter(has_times), end_rows.filter(has_times)


def _runs_by_division(times: pa.Array, first_ms: int, length_ms: int) -> tuple[pa.Array, pa.Array]:
    """Return the start time and the end row of each step that has times, by computing the step of every time.

    `times` is ascending. The steps begin at `first_ms`, and each lasts `length_ms`. With steps of 10 from 0, the times
    [1, 4, 25] give the starts [0, 20] and the exclusive end rows [2, 3].
    """
    first = pa.scalar(first_ms, pa.int64())
    length = pa.scalar(length_ms, pa.int64())
    step_numbers = pc.run_end_encode(pc.divide(pc.subtract(times, first), length))
    starts = pc.add(pc.multiply(step_numbers.values, length), first)
    return starts, step_numbers.run_ends


class PhasedSteps:
    """Like Steps, but a step starts at each of some phases within a period, so their lengths may alternate."""

    def __init__(self, period: StepLength, phases_ms: Sequence[int]) -> None:
        _, period_ms = step_at(0, period)
        self._period_ms, self._periods = period_ms, Steps(period_ms, "")
        self._shifts_ms = [-phase_ms % period_ms for phase_ms in phases_ms]  # each moves a phase to a period's start

    def at(self, time_ms: int) -> tuple[int, int]:
        elapsed_ms = [(time_ms + shift_ms) % self._period_ms for shift_ms in self._shifts_ms]
        return time_ms - min(elapsed_ms), time_ms - max(elapsed_ms) + self._period_ms

    def starts(self, times: pa.Array) -> pa.Array:
        shifts = [pa.scalar(shift_ms, pa.int64()) for shift_ms in self._shifts_ms]
        return pc.max_element_wise(*(pc.subtract(self._periods.starts(pc.add(times, by)), by) for by in shifts))
