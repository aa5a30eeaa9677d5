"""A small thread pool that runs blocking calls, such as SQLite queries, for an asyncio event loop.

`run_in_executor` does the same, but it chains two futures and takes half a dozen locks for each call. That costs about
as much as a small read itself. Here a call passes through one queue, and its result goes straight to the loop.
"""

import asyncio
import contextlib
import queue
import threading
import weakref
from collections.abc import Callable
from typing import Any, TypeVar

T = TypeVar("T")
_Job = tuple[asyncio.Future[Any], Callable[[], Any]]


class WorkerThreads:
    """Up to `limit` threads, which start when they are needed. They begin the calls in the order of `start`."""

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._jobs = queue.SimpleQueue[_Job | None]()  # None tells one thread to end
        self._unfinished: set[asyncio.Future[Any]] = set()  # the futures of the queued and running calls
        self._threads: list[threading.Thread] = []

        # `start` and `close` take this lock, so that no job is queued after the threads were told to end.
        self._lock = threading.Lock()

        # If `close` is never called, this ends the threads when the pool is garbage-collected or Python exits.
        self._finalizer = weakref.finalize(self, _end_threads, self._jobs, self._threads)

    def start(self, call: Callable[[], T]) -> "asyncio.Future[T]":
        """Run a call in a thread, unless its future is cancelled first. Raises RuntimeError after `close`."""
        future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        with self._lock:
            if not self._finalizer.alive:  # `close` has detached it.
                raise RuntimeError("the threads have been closed")
            are_all_busy = len(self._unfinished) >= len(self._threads)
            if are_all_busy and len(self._threads) < self._limit:
                # It must be a daemon. At exit, Python waits for all other threads before it runs the finalizer that
                # would tell them to end, so it would hang.
                thread = threading.Thread(
                    target=_work, args=(self._jobs, self._unfinished), name="journal", daemon=True
                )
                thread.start()
                self._threads.append(thread)
            self._unfinished.add(future)
            self._jobs.put((future, call))
        return future

    def close(self) -> None:
        """Finish the calls that were started, and end the threads."""
        with self._lock:
            self._finalizer.detach()
        _end_threads(self._jobs, self._threads)


def _work(jobs: queue.SimpleQueue[_Job | None], unfinished: set[asyncio.Future[Any]]) -> None:
    """Run the queued jobs in this thread, one after another, until the queue gives None."""
    while job := jobs.get():
        _run(*job, unfinished)
        del job  # An idle thread must not keep a large batch or page alive.


def _run(future: asyncio.Future[T], call: Callable[[], T], unfinished: set[asyncio.Future[Any]]) -> None:
    """Make one call in this thread, and hand its result or its exception to the future's event loop."""
    result = None
    failure: BaseException | None = None
    try:
        if not future.cancelled():
            result = call()
    except StopIteration as error:  # A future refuses this error, so its caller would wait forever.
        failure = RuntimeError("a call in a thread raised StopIteration")
        failure.__cause__ = error
    except BaseException as error:
        failure = error
    unfinished.discard(future)
    with contextlib.suppress(RuntimeError):  # The loop has been closed.
        future.get_loop().call_soon_threadsafe(_complete, future, result, failure)
    del future, failure  # The traceback refers to this frame, and a cycle would keep its data until a collection.


def _complete(future: asyncio.Future[Any], result: object, failure: BaseException | None) -> None:
    """Give a future its result or exception, unless it was cancelled. This runs in the event loop's thread."""
    if future.cancelled():
        return
    if failure is None:
        future.set_result(result)
    else:
        future.set_exception(failure)


def _end_threads(jobs: queue.SimpleQueue[_Job | None], threads: list[threading.Thread]) -> None:
    """Tell each thread to end after the queued jobs, and wait for them."""
    for _ in threads:
        jobs.put(None)
    for thread in threads:
        if thread is not threading.current_thread():  # The garbage collector may call this in any thread.
            thread.join()
