"""Runs ordinary blocking code as greenlets on an asyncio loop: while one waits for a future, the others run.

That lets Falcon, which is synchronous, serve many requests in one thread. facade/DESIGN.md has the reasons. The module
also has the synchronisation tools for such greenlets: `Event`, `Semaphore` and `SingleFlight`.

The greenlet that runs the loop is the *hub*. To wait, a greenlet registers a callback with the future and switches to
the hub; the callback switches back. A *turn* is one iteration of the loop.
"""

import asyncio
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import Context, ContextVar
from typing import Any, Generic, TypeVar

import structlog
import uvloop
from greenlet import error as GreenletError  # noqa: N812 (it is a class)
from greenlet import getcurrent, greenlet

log = structlog.get_logger()

CONNECTION_CLOSED = "threefold.connection_closed"  # WSGI key of an Event that is set when the client has left
PACE_S = 0.002  # A computation lets the loop take a turn after this long. A post needs several turns.
IDLE_GREENLETS = 64  # At most this many idle greenlets are kept for reuse, because a new one costs 8 us.

T = TypeVar("T")
Result = TypeVar("Result")


# Of the request that the current greenlet serves: the Event of CONNECTION_CLOSED.
connection_closed: "ContextVar[Event | None]" = ContextVar("connection_closed", default=None)


def is_abandoned() -> bool:
    """True if the client of the current request has left."""
    closed = connection_closed.get()
    return closed is not None and closed.is_set()


class CpuMeter:
    """A context manager that measures the CPU time of the current greenlet, without that of the others.

    It calls `charge` with the seconds since the last call, whenever the greenlet begins to wait and at the end.
    """

    def __init__(self, charge: Callable[[float], None]) -> None:
        self._charge = charge

    def __enter__(self) -> None:
        self._token = _cpu_meter.set(self)
        self.start()

    def __exit__(self, *_error: object) -> None:
        self.stop()
        _cpu_meter.reset(self._token)

    def start(self) -> None:
        self._started_s = time.thread_time()

    def stop(self) -> None:
        self._charge(time.thread_time() - self._started_s)


_cpu_meter: ContextVar[CpuMeter | None] = ContextVar("cpu_meter", default=None)


class Event:
    """Like threading.Event, for the greenlets of one thread."""

    def __init__(self, scheduler: "Scheduler") -> None:
        self._scheduler = scheduler
        self._set: asyncio.Future[None] = scheduler.create_future()

    def is_set(self) -> bool:
        return self._set.done()

    def set(self) -> None:
        if not self._set.done():
            self._set.set_result(None)

    def then(self, callback: Callable[[], object]) -> None:
        """Call back when the event is set, or soon if it is set already."""
        self._set.add_done_callback(lambda _: callback())

    @contextmanager
    def calling(self, callback: Callable[[], object]) -> Iterator[None]:
        """Call `callback` if the event is set, or becomes set, while the `with` block runs."""

        def call(_: object) -> None:
            callback()

        self._set.add_done_callback(call)
        try:
            yield
        finally:
            self._set.remove_done_callback(call)

    def clear(self) -> None:
        """Reset the event; later waits end at the next `set`."""
        if self._set.done():
            self._set = self._scheduler.create_future()

    def wait(self, timeout_s: float | None = None) -> bool:
        """Return True as soon as the event is set, and False after `timeout_s`."""
        try:
            self._scheduler.wait(self._set, timeout_s)
        except TimeoutError:
            return False
        return True


class Semaphore:
    """Lets at most `limit` greenlets run a block at once; up to `queue` others wait in the order of arrival."""

    def __init__(self, scheduler: "Scheduler", limit: int, *, queue: int | None = None) -> None:
        self._scheduler = scheduler
        self._queue = queue
        self._free = limit
        self._handoffs = 0  # How many slots have been handed to waiters, which shows whether the queue moves.
        self._waiting: dict[Event, float] = {}  # when each waiter arrived, the earliest first

    @property
    def longest_wait_s(self) -> float:
        """For how long the first in line has waited; 0 if nobody waits."""
        since_s = next(iter(self._waiting.values()), None)
        return 0.0 if since_s is None else self._scheduler.time() - since_s

    @property
    def waiting(self) -> int:
        return len(self._waiting)

    @property
    def is_taken(self) -> bool:
        """True if no slot is free."""
        return not self._free

    @property
    def is_queue_half_full(self) -> bool:
        return self._queue is not None and 2 * len(self._waiting) >= self._queue

    @contextmanager
    def held(self, timeout_s: float) -> Iterator[None]:
        """Hold a slot during the `with` block. Raises TimeoutError if `acquire` fails."""
        if not self.acquire(timeout_s):
            raise TimeoutError
        try:
            yield
        finally:
            self.release()

    def acquire(self, timeout_s: float, *, is_total: bool = False) -> bool:
        """Take a slot, waiting in line if none is free. Return False if the queue is full or stalls for `timeout_s`.

        With `is_total`, the wait ends after `timeout_s` even if the queue moves.
        """
        if self._free:
            self._free -= 1
            return True
        if len(self._waiting) == self._queue:
            return False
        granted = self._scheduler.event()
        self._waiting[granted] = self._scheduler.time()
        handoffs_before = self._handoffs
        while not granted.wait(timeout_s):
            has_stalled = self._handoffs == handoffs_before
            # The slot may have been granted between the timeout and this moment, and must not be lost.
            if has_stalled or (is_total and not granted.is_set()):
                del self._waiting[granted]
                return False
            handoffs_before = self._handoffs
        return True

    def release(self) -> None:
        if self._waiting:
            self._handoffs += 1
            granted = next(iter(self._waiting))
            del self._waiting[granted]
            granted.set()
        else:
            self._free += 1


class Scheduler:
    """The greenlets of one thread, and their loop, which runs while somebody outside of it waits.

    Attributes:
        loop: the asyncio loop; its callbacks may not wait.
    """

    time = staticmethod(time.monotonic)

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
        self.loop.set_exception_handler(_log_loop_exception)
        self.create_future = self.loop.create_future
        self._hub: greenlet | None = None  # the greenlet that runs the loop, while it runs
        self._unfinished: set[greenlet] = set()

        # Greenlets that have finished their call are kept for the next one. `_unfinished` has these and the busy ones.
        self._idle: list[greenlet] = []
        self._switches = 0  # How often a greenlet has run. If it stays the same for a turn, the loop is idle.
        self._turn = 0
        self._is_turn_end_scheduled = False

    def spawn(self, work: Callable[..., object], *arguments: Any) -> None:
        """Run `work` in a greenlet of its own, soon."""
        self.loop.call_soon(self.begin, work, *arguments)

    def begin(self, work: Callable[..., object], *arguments: Any) -> None:
        """Start `work` immediately in a greenlet, reusing an idle one if possible.

        Call it only from a loop callback.
        """
        self._switches += 1
        if self._idle:
            worker = self._idle.pop()
            worker.gr_context = Context()  # It must not see the context variables of its previous call.
        else:
            worker = greenlet(self._run)
            self._unfinished.add(worker)
            worker.switch()  # It runs up to the point at which it waits for work, as an idle one does.
        worker.switch(work, arguments)

    def _run(self) -> None:
        """Run one piece of work after another, as the main function of a worker greenlet.

        Between them it waits in the idle pool, or ends if that is full.
        """
        worker = getcurrent()
        try:
            while hub := self._hub:
                work, arguments = hub.switch()  # This returns when `begin` has work for this greenlet.
                try:
                    work(*arguments)
                except Exception:
                    log.exception("unexpected exception in a greenlet")  # a defect of ours; the others go on
                del work, arguments  # else an idle greenlet would keep a connection or a page alive
                if len(self._idle) == IDLE_GREENLETS:
                    break
                self._idle.append(worker)
        finally:
            self._unfinished.discard(worker)

    def started(self, call: Callable[[], T]) -> "asyncio.Future[T]":
        """Run a call in a greenlet of its own; the future gets its result or its error."""
        future: asyncio.Future[T] = self.create_future()
        self.spawn(set_from_call, future, call)
        return future

    def repeat(
        self,
        interval_s: float | Callable[[], float],
        work: Callable[[], object],
        stop: Event,
        *,
        needed: Event | None = None,
    ) -> None:
        """Call `work` in the background every `interval_s` until `stop` is set. Its exceptions are only logged.

        `interval_s` may be a function that returns each pause. With `needed`, it sleeps while that event is clear.
        """
        if needed:
            stop.then(needed.set)  # Otherwise the greenlet might wait for `needed` for ever.
        pause_s = interval_s if callable(interval_s) else lambda: interval_s

        def run() -> None:
            while not stop.is_set():
                if needed:
                    needed.wait()
                if stop.wait(pause_s()):
                    return
                try:
                    work()
                except Exception:
                    log.exception("unexpected exception in the background")

        self.spawn(run)

    def all(self, calls: "Iterable[Callable[[], T]]") -> list[T]:
        """Run calls concurrently, and return their results in order.

        Raises: the first error in this order; the calls after it go on.
        """
        futures = [self.started(call) for call in calls]
        return [self.wait(future) for future in futures]

    def event(self) -> Event:
        return Event(self)

    def wait(self, future: "asyncio.Future[T]", timeout_s: float | None = None) -> T:
        """Wait for a future while other greenlets run, and return its result.

        Raises: the error of the future, or TimeoutError after `timeout_s`.
        """
        if not future.done():
            if meter := _cpu_meter.get():
                meter.stop()
            if self._hub:
                self._switch_until(future, timeout_s)
            else:
                self._run_until(future, timeout_s)
            if meter:
                meter.start()
            if not future.done():
                raise TimeoutError
        return future.result()

    def sleep(self, seconds: float) -> None:
        with suppress(TimeoutError):
            self.wait(self.create_future(), seconds)

    def paced(self, items: Iterable[T]) -> Iterator[T]:
        """Yield the items, and let other greenlets run whenever the caller has worked on them for PACE_S."""
        return TimeSlices(self).paced(items)

    def _switch_until(self, future: "asyncio.Future[Any]", timeout_s: float | None) -> None:
        """Suspend the calling greenlet until the future is done or `timeout_s` has passed. The loop runs meanwhile."""
        caller = getcurrent()
        hub = self._hub
        if hub is None or caller is hub:
            raise RuntimeError("a callback of the loop may not wait")
        is_waiting = True

        def resume(*_: object) -> None:
            nonlocal is_waiting
            if is_waiting:  # only once: future and timer may both be due
                is_waiting = False
                self._switches += 1
                caller.switch()

        future.add_done_callback(resume)
        timer = None if timeout_s is None else self.loop.call_later(timeout_s, resume)
        try:
            hub.switch()  # This returns when `resume` switches back.
        finally:
            is_waiting = False
            future.remove_done_callback(resume)
            if timer:
                timer.cancel()

    def _run_until(self, future: "asyncio.Future[Any]", timeout_s: float | None) -> None:
        """Start the loop and run it until the future is done or `timeout_s` has passed. The caller becomes the hub."""
        is_over = False

        def end(*_: object) -> None:
            nonlocal is_over
            is_over = True
            self.loop.stop()

        future.add_done_callback(end)
        timer = None if timeout_s is None else self.loop.call_later(timeout_s, end)
        self._hub = getcurrent()
        try:
            while not is_over:  # an earlier caller may have left a call of `stop` behind
                self.loop.run_forever()
        finally:
            self._hub = None
            future.remove_done_callback(end)
            if timer:
                timer.cancel()

    def when_idle(
        self, callback: Callable[[], object], at_most_s: float, *, turns: int = 1, in_cpu_time: bool = False
    ) -> None:
        """Call back once: after that many turns in a row in which no greenlet ran, or after about `at_most_s`.

        With `in_cpu_time`, that limit does not count the time in which the system runs other threads.
        """
        clock = time.thread_time if in_cpu_time else self.time
        due_s = clock() + at_most_s

        def check_if_idle(switches_a_turn_ago: int | None, idle_turns: int) -> None:
            """Run once per iteration (turn) of the loop, until it has been idle for `turns` turns or time is up.

            A turn was idle if `_switches`, which counts the runs of greenlets, has not changed. `idle_turns` is the
            number of consecutive idle turns so far. The first call has no earlier count, and gets None.
            """
            idle_turns = idle_turns + 1 if switches_a_turn_ago == self._switches else 0
            if idle_turns == turns or clock() >= due_s:
                callback()
            else:
                self.loop.call_soon(check_if_idle, self._switches, idle_turns)

        self.loop.call_soon(check_if_idle, None, 0)

    @property
    def turn(self) -> int | None:
        """A number that stays the same within one iteration of the loop; None while the loop is not running.

        It advances only after it was read, so an idle loop does no counting.
        """
        if self._hub is None:
            return None
        if not self._is_turn_end_scheduled:
            self._is_turn_end_scheduled = True
            self.loop.call_soon(self._end_turn)
        return self._turn

    def _end_turn(self) -> None:
        self._turn += 1
        self._is_turn_end_scheduled = False

    def close(self) -> None:
        """End all unfinished greenlets now; else the garbage collector ends them in the middle of unrelated code."""
        for unfinished in tuple(self._unfinished):
            with suppress(GreenletError):  # the greenlet belongs to a thread that has ended
                unfinished.throw()
        self._idle.clear()
        self.loop.close()


def _log_loop_exception(_loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Log an exception of a callback, or one that nobody retrieved from a future."""
    if "future" in context:
        log.debug("error of a call that nobody waited for", error=repr(context.get("exception")))
    else:
        log.error("unexpected exception in the loop", reason=context.get("message"), exc_info=context.get("exception"))


def set_from_call(future: "asyncio.Future[T]", call: Callable[[], T]) -> None:
    """Set the result of a future to what a call returns, or to the error that it raises."""
    try:
        future.set_result(call())
    except Exception as error:
        future.set_exception(error)


class SingleFlight(Generic[Result]):
    """Lets concurrent callers share one execution of a call, and caches its result briefly.

    The error of a failed call is shared only by those that already wait for it.

    Args:
        scheduler: runs the callers, which are greenlets.
        call: produces the result.
        clock: measures ages, in seconds or in turns of the loop.
    """

    def __init__(
        self, scheduler: Scheduler, call: Callable[[], Result], *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._scheduler = scheduler
        self._call = call
        self._clock = clock
        self._began = 0.0
        self._last: asyncio.Future[Result] | None = None

    def get(self, *, max_age: float) -> Result:
        """Return the result of the last call if it began at most `max_age` ago, and otherwise make a new call.

        A call that is still running is waited for. Raises whatever the call raises.
        """
        last = self._last
        now = self._clock()
        if last and now - self._began <= max_age:
            has_failed = last.done() and last.exception()
            if not has_failed:
                return self._scheduler.wait(last)
        result: asyncio.Future[Result] = self._scheduler.create_future()
        self._began = now
        self._last = result
        set_from_call(result, self._call)
        return result.result()


class TimeSlices:
    """Lets other greenlets run after each PACE_S of a computation. All loops that use one object share its slices."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._ends_s = time.perf_counter() + PACE_S

    def paced(self, items: Iterable[T], check: Callable[[], object] = lambda: None) -> Iterator[T]:
        """Yield the items. `check` is called between two slices, and raises to end the computation."""
        for item in items:
            if time.perf_counter() > self._ends_s:
                self._scheduler.sleep(0.0)
                check()
                self._ends_s = time.perf_counter() + PACE_S
            yield item
