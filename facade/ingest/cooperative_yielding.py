"""Lets a long write request share the facade's only thread with other requests, by cooperative multitasking.

Code that loops over a body calls `checkpoint`, which pauses when the request has used up its *turn* of a few
milliseconds. The state is in a context variable, so that decoders remain plain functions, which also work outside a
request.
"""

import itertools
import math
import time
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, TypeVar

from common.errors import TooLargeError

if TYPE_CHECKING:  # the command line uses the parsers, and needs no event loop
    from facade.greenlet_scheduler import Scheduler

TURN_S, SHORT_TURN_S = 0.008, 0.001  # turns are short beside single posts, which wait for about four of them
PAUSE_S = 0.002  # limit on the pause after a turn, so that a batch advances on a facade that is never idle
CHECKPOINTS = 2_000_000  # limit for one body, several times what the largest real batch needs
SLICE_ITEMS = 500
CHECKPOINT_CHARACTERS = 1_000  # a longer line may take long, so others get a turn after it

T = TypeVar("T")


class Turns:
    """A context manager in which `checkpoint` lets other requests run; sooner while `is_contended` returns True.

    `check` is called after each pause, and raises an error to end the work.
    """

    def __init__(
        self, scheduler: "Scheduler", is_contended: Callable[[], bool], check: Callable[[], None] = lambda: None
    ) -> None:
        self._check = check
        self._scheduler = scheduler
        self._is_contended = is_contended
        self.length_s = SHORT_TURN_S if is_contended() else TURN_S
        self.ends_s = time.perf_counter() + SHORT_TURN_S
        self.checkpoints = 0

    def pause(self) -> None:
        """Wait until the other requests have nothing to do, and start the next turn."""
        idle = self._scheduler.event()
        self._scheduler.when_idle(idle.set, PAUSE_S)
        idle.wait()
        self._check()
        self.length_s = SHORT_TURN_S if self._is_contended() else TURN_S
        self.ends_s = time.perf_counter() + self.length_s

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


def has_long_turns() -> bool:
    """False while this request should work in small steps, because others wait for it."""
    return (turns := _current.get()) is None or turns.length_s >= TURN_S


def short_lists(values: list[T]) -> Iterator[list[T]]:
    """Split a non-empty list into lists of nearly equal length, each with at most SLICE_ITEMS values."""
    step = math.ceil(len(values) / math.ceil(len(values) / SLICE_ITEMS))
    return (values[start : start + step] for start in range(0, len(values), step))


def slices(items: Iterable[T]) -> Iterator[list[T]]:
    """Yield the items in short lists, and let other requests run between the lists.

    A *turn* is the few milliseconds for which a request may keep the facade's only thread. A list ends at SLICE_ITEMS
    items, or when producing it has taken half a turn, which leaves the other half for processing it. That also bounds
    its memory, whatever the size of the items.
    """
    remaining = iter(items)
    clock = time.perf_counter

    # This is None outside a request, for example on the command line.
    turns = _current.get()
    while True:
        taken = []
        ends_s = clock() + (turns.length_s if turns else TURN_S) / 2
        for item in itertools.islice(remaining, SLICE_ITEMS):
            taken.append(item)
            if clock() > ends_s:
                break
        if not taken:
            return
        yield taken
        checkpoint()
