"""Applies backpressure to large batches: they queue in the facade, so nodes get only what they finish promptly.

A queue at a node would delay single posts and the node's answers to its peers, which would then exclude it from
replication. The limit on the batches in flight adapts like TCP's congestion control: it grows slowly while replies are
fast, and is halved after a slow one.
"""

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

from common.client.progress_deadlines import Progress
from facade.greenlet_scheduler import Event, Scheduler

# The limit is measured in full lists of messages. Four keep three nodes and a facade busy.
MIN_IN_FLIGHT = 1.0
LARGEST_WINDOW = 4.0
GROWTH = 0.25  # The limit grows by this share of each request that was answered promptly.
SLOW_S = 0.5  # A slower answer halves the limit. Replicas exclude a peer that is usually this slow.


class _QueuedBatch(NamedTuple):
    size: float
    admitted: Event


class Throttle:
    """An adaptive limit on the batches that a facade has in flight. Batches are admitted in order of arrival.

    Args:
        patience_s: a queued batch gives up when those in flight have made no progress for this long.
        clock: a monotonic clock, in seconds.

    Attributes:
        progress: tracks the progress of the batches in flight. Whoever sends one reports to it.
    """

    def __init__(self, scheduler: Scheduler, patience_s: float, clock: Callable[[], float]) -> None:
        self._scheduler = scheduler
        self._patience_s = patience_s
        self._clock = clock
        self._limit = LARGEST_WINDOW
        self._in_flight: list[float] = []
        self._queue: deque[_QueuedBatch] = deque()
        self.progress = Progress(clock)

    @contextmanager
    def turn(self, size: float) -> Iterator[None]:
        """Wait until there is room for a batch, then run the `with` block, which sends it.

        The duration of the block adjusts the limit for later batches.

        Args:
            size: the size of the batch, as a multiple of a full list of messages; a packed batch may exceed 1.

        Raises:
            TimeoutError: the nodes made no progress for `patience_s` while this batch waited.
        """
        if self._queue or sum(self._in_flight) >= self._limit:
            self._wait_for_admission(size)
        else:
            self._in_flight.append(size)

        sent_s = self._clock()
        try:
            yield
        finally:
            # As in TCP, halve the limit after a slow reply, and raise it a little after a fast one.
            was_slow = self._clock() - sent_s > SLOW_S
            limit = self._limit / 2 if was_slow else self._limit + GROWTH * size
            self._limit = min(max(limit, MIN_IN_FLIGHT), LARGEST_WINDOW)
            self._in_flight.remove(size)
            self._admit()

    def _wait_for_admission(self, size: float) -> None:
        """Queue a batch, and block until `_admit` lets it in. Raises TimeoutError if the nodes stop making progress."""
        batch = _QueuedBatch(size, self._scheduler.event())
        stalled_s = partial(self.progress.stalled_s, self._clock())
        self._queue.append(batch)
        # Progress of the batches in flight extends the wait, so check again after each timeout.
        while not batch.admitted.wait(max(self._patience_s - stalled_s(), 0.0)):
            if stalled_s() >= self._patience_s:
                self._queue.remove(batch)
                raise TimeoutError

    def _admit(self) -> None:
        while self._queue and sum(self._in_flight) < self._limit:
            batch = self._queue.popleft()
            self._in_flight.append(batch.size)
            batch.admitted.set()
