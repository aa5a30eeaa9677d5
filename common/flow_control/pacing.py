"""Computes how to slow work down: rests between its steps, limits on a rate, and the measurement of a rate.

Nothing here reads a clock or sleeps, so threads, the event loop and the simulator use it alike. The caller decides when
work must yield. Pauses after failures are in `common.flow_control.backoff`.
"""

import math
from dataclasses import dataclass


@dataclass(frozen=True)
class Pacer:
    """Limits the share of time that background work takes: each step is followed by a rest in proportion to it.

    Attributes:
        factor: the rest as a multiple of the step's duration. With 3, the work takes a quarter of the time.
        shortest_s, longest_s: the limits on one rest.
    """

    factor: float
    shortest_s: float = 0.0
    longest_s: float = math.inf

    def rest_s(self, worked_s: float) -> float:
        """The seconds to rest after a step that took `worked_s`."""
        return min(max(self.factor * worked_s, self.shortest_s), self.longest_s)


@dataclass(frozen=True)
class RateLimit:
    """Allows `burst` operations at once, and one more for each `interval_s`."""

    burst: int
    interval_s: float


class TokenBucket:
    """The state of a RateLimit. It starts full. The limit is an argument, because a new configuration may change it."""

    def __init__(self) -> None:
        self._full_s = -math.inf  # when the bucket is full again

    def ready_s(self, limit: RateLimit, tokens: int = 1) -> float:
        """The time from which the bucket has so many tokens. For more than the burst, it is never reached."""
        if tokens > limit.burst:
            return math.inf
        return self._full_s - (limit.burst - tokens) * limit.interval_s

    def take(self, limit: RateLimit, now_s: float, tokens: int = 1, *, longest_debt_s: float = math.inf) -> None:
        """Take tokens, also those that the bucket lacks. It repays that debt within `longest_debt_s`."""
        full_s = max(self._full_s, now_s) + tokens * limit.interval_s
        self._full_s = min(full_s, now_s + limit.burst * limit.interval_s + longest_debt_s)


class RateMeter:
    """Measures how fast a counter grows, over intervals of at least `interval_s`.

    Args:
        now_s, count: the first reading. Without one, the first call of `per_second` starts the measurement.
    """

    def __init__(self, interval_s: float, now_s: float = -math.inf, count: int = 0) -> None:
        self._interval_s = interval_s
        self._measured_s, self._count = now_s, count
        self._rate = 0.0

    def per_second(self, now_s: float, count: int) -> float:
        """Take a reading, and return the rate in the last complete interval; 0 until there is one."""
        elapsed_s = now_s - self._measured_s
        if elapsed_s >= self._interval_s:
            self._rate = (count - self._count) / elapsed_s
            self._measured_s, self._count = now_s, count
        return self._rate
