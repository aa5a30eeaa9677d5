"""Slows the sealer down while clients would notice it."""

import time
from collections.abc import Callable

LIGHT_RATE = 2_000  # messages a second with which the sealer keeps up although it rests
REST = 3  # duration of a rest, as a multiple of the work before it
LONGEST_S = 0.04  # limit on one rest, because steps take long on a busy machine
MEASURE_S = 0.5  # interval in which the rate is measured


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
