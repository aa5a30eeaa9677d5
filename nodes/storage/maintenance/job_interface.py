"""Defines what background jobs use of a journal: the interface `JobHost`, and the signal that wakes them."""

import asyncio
import contextlib
import sqlite3
from collections.abc import Callable
from typing import Protocol, TypeVar

from common.flow_control.async_change_signal import Notifier
from nodes.storage.db.writer_cache import WriterCache
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.value_types import SegmentLimits

T = TypeVar("T")
LONGEST_WAIT_S = 600.0


class ChangeSignal:
    """A `Notifier` that counts the changes of a journal, in the thread of the event loop.

    A job notes `count` before it looks for work, and waits with that number. So it misses no change in between.
    """

    def __init__(self) -> None:
        self.count = 0
        self._notifier = Notifier()

    def note(self) -> None:
        """Count a change, and wake the jobs."""
        self.count += 1
        self._notifier.notify()

    async def wait(self, seen: int, timeout_s: float = LONGEST_WAIT_S) -> None:
        """Return when `count` differs from `seen`, or after a timeout."""
        if self.count == seen:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(timeout_s, LONGEST_WAIT_S)):
                    await self._notifier.wait()


class JobHost(Protocol):
    """The part of nodes.storage.transaction_runner.StorageEngine that jobs use. Its methods raise StoreError."""

    sealing: bool
    needs_scrub: bool
    client_pages: int
    segments: Segments
    sizes: SegmentLimits
    cache: WriterCache
    changes: ChangeSignal

    def last_arrival(self) -> int:
        """Return the arrival number of the last message."""

    def sleep(self, seconds: float) -> None:
        """Block the calling thread."""

    async def in_background(self, work: Callable[[Log], T]) -> T:
        """Run `work` on a snapshot; again on a new one after each fetch from the bucket."""

    async def in_thread(self, work: Callable[[], T]) -> T:
        """Run `work` in a thread for jobs, without a snapshot."""

    async def unpinned(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` with a read-only connection, without keeping any file from being deleted."""

    async def in_writer(self, work: Callable[[Log], T]) -> T:
        """Run `work` on a snapshot, after all transactions that were started."""

    async def in_transaction(self, work: Callable[[LogWriter], T]) -> T:
        """Run `work` in a transaction."""

    async def scrub(self) -> bool:
        """Return free space to the file system."""

    async def require_checked_catalog(self) -> None:
        """Check the catalog, unless that has been done since the start."""
