"""Slows background jobs down while clients would notice them."""

import math
import time
from collections.abc import Callable

LIGHT_RATE = 2_000  # messages a second with which the sealer keeps up although it rests
REST = 3  # duration of a rest, as a multiple of the work before it
LONGEST_S = 0.04  # limit on one rest, because steps take long on a busy machine
MEASURE_S = 0.5  # interval in which the rate is measured
HEAVY_RATE = 10_000  # messages a second from which large merges leave the processor to ingestion
HEAVY_PAUSE_S = 10.0  # between two of their parts then, so that even an endless load does not stop them


class Pace:
    """Rests between the steps of a job under light load. Without writes, or with many, jobs run at full speed.

    Args:
        last_arrival: returns the number of messages that have arrived so far.
        sleep, clock: block the calling thread, and return the time, in seconds.
    """

    def __init__(
        self,
        last_arrival: Callable[[], int],
        sleep: Callable[[float], object],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._last_arrival, self._sleep, self._clock = last_arrival, sleep, clock
        self._arrival, self._rate = last_arrival(), 0.0
        self._measured_s = self._rested_s = clock()

    def rest(self) -> None:
        """Call this in the sealer's thread after each step."""
        now_s, arrival = self._clock(), self._last_arrival()
        if now_s - self._measured_s >= MEASURE_S:
            self._rate = (arrival - self._arrival) / (now_s - self._measured_s)
            self._arrival, self._measured_s = arrival, now_s
        if 0 < self._rate < LIGHT_RATE:
            self._sleep(min(REST * (now_s - self._rested_s), LONGEST_S))
        self._rested_s = self._clock()


class LargeMergePace:
    """Holds large merges back during heavy ingestion. The arguments are those of Pace."""

    def __init__(self, last_arrival: Callable[[], int], clock: Callable[[], float]) -> None:
        self._last_arrival, self._clock = last_arrival, clock
        self._arrival, self._rate = 0, 0.0
        self._measured_s = self._allowed_s = -math.inf

    def allows(self, parts: int) -> bool:
        """True if some parts may be merged now; the caller then does so."""
        now_s, arrival = self._clock(), self._last_arrival()
        if now_s - self._measured_s >= MEASURE_S:
            self._rate = (arrival - self._arrival) / (now_s - self._measured_s)
            self._arrival, self._measured_s = arrival, now_s
        if self._rate >= HEAVY_RATE and now_s - self._allowed_s < parts * HEAVY_PAUSE_S:
            return False
        self._allowed_s = now_s
        return True
