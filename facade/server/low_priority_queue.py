"""Starts requests of low priority one at a time, whenever the other requests have nothing to do.

Anybody can send such requests (see `PathRules.public_prefix`). Even a refusal takes a moment of the facade's
only thread. If they all started on arrival, each step of an ordinary request would wait for one request from every
connection of a flood. Here it waits for about one. Senders take turns, so a flooded one hardly delays the others.
"""

from collections import deque
from collections.abc import Callable

from facade.greenlet_scheduler import Scheduler

LONGEST_GAP_S = 0.02  # On a facade that is never idle, the next request starts after about this much CPU time.
# A request that pauses its parsing for the others resumes within fewer turns of the loop. So the next event starts only
# when the previous one waits for the disk, and events do not pile up.
IDLE_TURNS = 4
MOST_WAITING = 256  # A further request starts at once, so that waiting ones cannot use up the connections.


class LowPriorityQueue:
    """The requests that wait for their turn. Each is a function that starts it."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._by_sender: dict[str, deque[Callable[[], None]]] = {}  # The first sender has the next turn.
        self._waiting = 0

    def add(self, sender: str, start: Callable[[], None]) -> None:
        """Queue a request of a sender, and call `start` at its turn. If the queue is full, call it now."""
        if self._waiting == MOST_WAITING:
            start()
            return
        self._by_sender.setdefault(sender, deque()).append(start)
        self._waiting += 1
        if self._waiting == 1:  # Otherwise the next turn is scheduled already.
            self._schedule_next()

    def _schedule_next(self) -> None:
        self._scheduler.when_idle(self._start_next, LONGEST_GAP_S, turns=IDLE_TURNS, in_cpu_time=True)

    def _start_next(self) -> None:
        """Start the oldest request of the first sender. Senders take turns in the order of `_by_sender`."""
        sender = next(iter(self._by_sender))
        requests = self._by_sender.pop(sender)
        start = requests.popleft()
        if requests:
            self._by_sender[sender] = requests  # Inserting the sender again moves it to the end.
        self._waiting -= 1
        if self._waiting:
            self._schedule_next()
        start()
