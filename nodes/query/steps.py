"""The steps of time (`common.query.steps`) for whole columns."""

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import InvalidMessageError
from common.query.steps import HOUR_MS, step_at
from common.times import zone_of


class Steps:
    """The steps of a request; raises InvalidMessageError for an unknown time zone."""

    def __init__(self, step_ms: int, tz: str) -> None:
        try:
            self._step_ms, self._zone = step_ms, zone_of(tz) if tz else None
        except ValueError as error:
            raise InvalidMessageError(str(error)) from error

    def at(self, time_ms: int) -> tuple[int, int]:
        """The start and end of the step that contains a time."""
        return step_at(time_ms, self._step_ms, self._zone)

    def starts(self, times: pa.Array) -> pa.Array:
        """The start of the step of each time. There is at least one, and they ascend."""
        if self._zone is None or self._step_ms <= HOUR_MS:  # all steps have the same length
            first_ms = self.at(times[0].as_py())[1] - self._step_ms
            first, length = pa.scalar(first_ms, pa.int64()), pa.scalar(self._step_ms, pa.int64())
            starts = pc.add(pc.multiply(pc.divide(pc.subtract(times, first), length), length), first)
            return starts if first_ms >= 0 else pc.max_element_wise(starts, 0)
        runs = []
        while len(times):
            begin_ms, end_ms = self.at(times[0].as_py())
            runs.append(pa.repeat(begin_ms, pc.search_sorted(times, end_ms).as_py()))
            times = times[len(runs[-1]) :]
        return pa.concat_arrays(runs)
