"""Shares the facade's only thread between a long request and all others.

Code that loops over a body calls `checkpoint`. The state is in a context variable, so that formats remain plain
functions of bytes, which also work outside of a request.
"""

import time
from collections.abc import Callable
from contextvars import ContextVar

from common.errors import TooLargeError
from facade.scheduler import Scheduler

TURN_S, SHORT_TURN_S = 0.005, 0.0005  # turns are short beside single posts, which wait for about four of them
PAUSE_S = 0.002  # limit on the pause after a turn, so that a batch advances on a facade that is never idle
CHECKPOINTS = 2_000_000  # limit for one body, several times what the largest real batch needs


class Turns:
    """A context manager in which `checkpoint` lets other requests run; sooner while `is_contended` returns True."""

    def __init__(self, scheduler: Scheduler, is_contended: Callable[[], bool]) -> None:
        self._scheduler = scheduler
        self._is_contended = is_contended
        self.ends_s = time.perf_counter() + TURN_S
        self.checkpoints = 0

    def pause(self) -> None:
        """Wait until the other requests have nothing to do, and start the next turn."""
        idle = self._scheduler.event()
        self._scheduler.when_idle(idle.set, PAUSE_S)
        idle.wait()
        self.ends_s = time.perf_counter() + (SHORT_TURN_S if self._is_contended() else TURN_S)

    def __enter__(self) -> None:
        self._token = _current.set(self)

    def __exit__(self, *_error: object) -> None:
        _current.reset(self._token)


_current: ContextVar[Turns | None] = ContextVar("turns", default=None)


def checkpoint() -> None:
    """Pause if this request's turn is over; raises TooLargeError after CHECKPOINTS calls."""
    if (turns := _current.get()) is None:
        return
    turns.checkpoints += 1
    if turns.checkpoints > CHECKPOINTS:
        raise TooLargeError(f"the body is over the limit of {CHECKPOINTS} elements; send smaller batches")
    if time.perf_counter() >= turns.ends_s:
        turns.pause()
