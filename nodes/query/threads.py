"""The threads among which one query divides its work. Arrow kernels release the interpreter lock."""

import contextlib
import os
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

THREADS = min(4, os.cpu_count() or 1)  # more would mostly wait for the interpreter lock, and delay the event loop
USES_ALL_PROCESSORS = (os.cpu_count() or 1) == THREADS

T = TypeVar("T")
R = TypeVar("R")


@contextlib.contextmanager
def pool() -> Iterator[ThreadPoolExecutor]:
    """Threads that start on demand and end with the block. They are not shared, so no query waits for a costly one."""
    executor = ThreadPoolExecutor(THREADS, thread_name_prefix="query")
    try:
        yield executor
    finally:
        executor.shutdown(cancel_futures=True)


def each(work: Callable[[T], R], items: Iterable[T]) -> list[R]:
    """Like `map`, in parallel."""
    with pool() as executor:
        return list(executor.map(work, items))
