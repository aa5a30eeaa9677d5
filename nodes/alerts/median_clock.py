"""The time by which rules are evaluated: the median of the messages nodes' clocks, so that a wrong one is outvoted.

A clock is given by its *epoch*: the milliseconds since 1970 that it would have shown at the event loop's time 0.
"""

import statistics
from collections.abc import Callable, Iterable

from common.client.log_client import loop_time

TOLERANCE_MS = 2_000  # clocks agree if they differ by at most this much; the reply of a node may take half of it


class MedianClock:
    """Runs with the event loop's time, and is set only by `adjust`."""

    def __init__(self, local_ms: Callable[[], int]) -> None:
        self.local_ms = local_ms
        self._epoch_ms: int | None = None

    def now_ms(self) -> int:
        return self.local_ms() if self._epoch_ms is None else self._epoch_ms + round(1_000 * loop_time())

    def adjust(self, other_epochs: Iterable[int]) -> None:
        """Set this clock to the median of the local clock and those of the other nodes.

        Each clock is given by its *epoch*, its offset from the event loop's time. With an even number of clocks, the
        middle one that is nearer to this clock's present time wins.
        """
        local, current = epoch_of(self.local_ms()), epoch_of(self.now_ms())
        epochs = [local, *other_epochs]
        medians = statistics.median_low(epochs), statistics.median_high(epochs)
        median = min(medians, key=lambda epoch: abs(epoch - current))
        # A reading of another node's clock varies with the network's delay. So if the local clock or the present
        # setting is close enough to the median, use that instead.
        self._epoch_ms = next(epoch for epoch in (local, current, median) if abs(epoch - median) <= TOLERANCE_MS)


def epoch_of(now_ms: int) -> int:
    """The epoch of a clock that shows this time now."""
    return now_ms - round(1_000 * loop_time())
