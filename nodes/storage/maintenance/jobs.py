"""What background jobs need of the journal."""

import sqlite3
from collections.abc import Callable
from typing import Protocol, TypeVar

from nodes.storage.db.cache import WriterCache
from nodes.storage.log.snapshot import Log
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.changes import ChangeSignal
from nodes.storage.segments.store import Segments
from nodes.storage.values import SegmentLimits

T = TypeVar("T")


class JobHost(Protocol):
    """The part of nodes.storage.journal.SqliteJournal that jobs use. Its methods raise StoreError."""

    sealing: bool
    needs_scrub: bool
    segments: Segments
    sizes: SegmentLimits
    cache: WriterCache
    changes: ChangeSignal

    def last_arrival(self) -> int:
        """The arrival number of the last message."""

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
