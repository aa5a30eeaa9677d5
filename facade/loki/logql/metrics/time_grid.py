"""Computes the points in time at which a metric query is evaluated, and the time window that each one covers."""

from typing import NamedTuple

from common import ids
from common.errors import RequestError
from common.query.grouping.time_buckets import ALL_MS
from common.text.durations import NS_PER_MS

POINTS = 11_000  # A range has at most this many steps.


class Grid(NamedTuple):
    """The points of a query, in milliseconds since 1970. A single point may lie `fraction_ns` after its millisecond."""

    times_ms: range
    fraction_ns: int = 0

    @classmethod
    def instant(cls, time_ms: int, fraction_ns: int = 0) -> "Grid":
        return cls(range(time_ms, time_ms + 1), fraction_ns)

    @classmethod
    def covering(cls, start_ms: int, end_ms: int, step_ms: int) -> "Grid":
        """Return the grid of the multiples of `step_ms` that covers a range.

        Raises RequestError for too many points.

        For 25 to 47 with the step 10, the points are 20, 30, 40 and 50.
        """
        if (end_ms - start_ms) // step_ms > POINTS:
            example_s = (end_ms - start_ms) // (1_000 * POINTS) + 1
            raise RequestError(f"the range has over {POINTS:,} points; choose a longer step, such as step={example_s}s")
        return cls(range(start_ms - start_ms % step_ms, end_ms + step_ms, step_ms))

    def windows(self, range_ms: int, offset_ms: int) -> "RangeWindows":
        """Return the window of each point for `[range] offset ...`. Raises RequestError for an absurd duration.

        The window of the point T runs from T - offset - range to T - offset.
        """
        points = len(self.times_ms)
        first_ms = self.times_ms.start - offset_ms - range_ms

        # An instant between two milliseconds has a window that touches one more of them.
        length_ms = range_ms + 1 if self.fraction_ns else range_ms

        # A single point has no step. Using the window's length says that windows do not overlap.
        step_ms = self.times_ms.step if points > 1 else length_ms
        if max(step_ms, range_ms, abs(offset_ms)) > ALL_MS:
            raise RequestError("a step, range or offset must be at most 1000y, such as 5m")
        return RangeWindows(range(first_ms, first_ms + points * step_ms, step_ms), length_ms, self.fraction_ns)


class RangeWindows(NamedTuple):
    """The window of a range function for each point. It includes its end, but not its start.

    A single window that starts `fraction_ns` late is widened to whole milliseconds. Its `bounds` are exact.
    """

    starts_ms: range
    length_ms: int
    fraction_ns: int = 0

    @property
    def overlap(self) -> bool:
        return self.length_ms > self.starts_ms.step

    @property
    def phases_ms(self) -> tuple[int, ...]:
        """The times within a step at which a window starts or ends."""
        first_ms = self.starts_ms.start
        step_ms = self.starts_ms.step
        return tuple({first_ms % step_ms, (first_ms + self.length_ms) % step_ms})

    def bounds(self) -> tuple[str, str]:
        """Return the message ids `after` and `before`, both exclusive, of a scan that covers all windows.

        Ids sort by time. A window excludes its start and includes its end, so both bounds come from the first id after
        those times.
        """
        end_ms = self.starts_ms[-1] + self.length_ms
        if self.fraction_ns:
            end_ms -= 1  # Take back the millisecond by which the window was widened.
        first = _first_id_after(self.starts_ms[0] * NS_PER_MS + self.fraction_ns)
        before = _first_id_after(end_ms * NS_PER_MS + self.fraction_ns)
        return ids.previous(first), before


def millisecond_of(message_id: str) -> int:
    """The start of a message's 1 ms bucket. Like a window, a bucket excludes its start and includes its end."""
    return (ids.time_ns(message_id) - 1) // NS_PER_MS


def _first_id_after(time_ns: int) -> str:
    return ids.first_id_at(min(max(time_ns + 1, 0), ids.HIGHEST_MS * NS_PER_MS))
