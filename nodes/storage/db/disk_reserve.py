"""Decides when a journal's disk counts as full, and holds back the space that the journal still needs then.

The *headroom* is free space that the log leaves to other programs. Clients may add messages only while all of it is
free. Replication and maintenance may use half of it, so hosts with equal disks stop together and stay in sync.

Other programs may take the headroom, but opening a journal and removing messages must write before they free anything.
The *reserve* is a placeholder file for that. It is truncated while such a write runs, and grown again afterwards.
"""

import contextlib
import os
import shutil
import sqlite3
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

from common.runtime.disk_headroom import headroom_bytes
from nodes.storage.db.connections import is_full

# The write-ahead log is copied into the database at 8 MB, one step of retention writes 2 MB, and a segment has a few.
RESERVE_BYTES = 16 << 20
DISK_SHARE = 1 / 5  # limit on a small disk
LOW_SHARE = 1 / 4  # of the reserve that bulk erasures leave for retention and for the next start
MARGIN_BYTES = 1 << 20  # free beyond what is needed before a disk stops being full, so that the state does not flap
PENDING_BYTES = 24 << 20  # what a checkpoint and a seal together write at most
STEP_BYTES = 64 << 10  # of one allocation; some file systems allocate all or nothing

T = TypeVar("T")


def reserve_of(journal: Path) -> Path:
    """Return the file that holds the reserve of a journal.

    It has no content, so its name keeps it out of `journal-*`.
    """
    journal = journal.resolve()
    return journal.with_name(f"reserve-{journal.stem}")


def borrowed(journal: Path) -> contextlib.AbstractContextManager[None]:
    """Lend the reserve of a locked journal, if it has one, to a command that must also work on a full disk."""
    path = reserve_of(journal)
    return Reserve(path if path.exists() else None).lent()


class Reserve:
    """A file whose space is lent to writes that fail on a full disk, and taken back as soon as they end.

    Other programs therefore have only a moment in which they can take the space. Any thread may call the methods.

    Args:
        path: the file; None for neither a reserve nor headroom.
        database_bytes: returns the size of the SQLite file with its write-ahead log.

    Attributes:
        is_kept: there is a path.
    """

    def __init__(self, path: Path | None, database_bytes: Callable[[], int] = lambda: 0) -> None:
        self._path = path
        self._database_bytes = database_bytes
        self.is_kept = path is not None
        self._lock = threading.Lock()
        self._borrowers = 0  # the writes that are using the space now
        self._is_short = False  # the last refill has found the disk full
        self._left_free_bytes = 0  # what a refill leaves free, until the file is whole again
        self._replication_floor_bytes: int | None = None  # None while the headroom is free
        self._wanted_bytes = RESERVE_BYTES
        if path:
            with contextlib.suppress(OSError):  # A restart must not give up what `fit` has added.
                self._wanted_bytes = max(RESERVE_BYTES, path.stat().st_size)

    def fit(self, file_bytes: int) -> None:
        """Grow, if need be, so that a file of this size can be rewritten on a full disk."""
        needed_bytes = file_bytes + RESERVE_BYTES // 2  # The second term leaves room for the database's own writes.
        if needed_bytes > self._wanted_bytes:
            with self.lent(0):  # The refill at its end then spares the headroom.
                self._wanted_bytes = needed_bytes

    def lacks_headroom(self) -> bool:
        """Return True if clients must not add messages, because the free space is needed for other programs."""
        free_bytes, wanted_bytes = self._free_and_headroom()
        # What is in SQLite will be written once more, by a checkpoint or a seal. A tiny disk's headroom is less.
        if 0 < wanted_bytes < 2 * PENDING_BYTES:
            with contextlib.suppress(OSError):
                wanted_bytes = max(wanted_bytes, wanted_bytes // 2 + min(self._database_bytes(), PENDING_BYTES))
        if self._replication_floor_bytes is None:
            if free_bytes < wanted_bytes:
                # Half of what is free now, so that a node can catch up a little even if others have filled the disk.
                self._replication_floor_bytes = free_bytes // 2
        elif free_bytes >= wanted_bytes + MARGIN_BYTES:
            self._replication_floor_bytes = None
        return self._replication_floor_bytes is not None

    def may_replicate(self) -> bool:
        """Return False once the messages that others have accepted have used up their half of the headroom."""
        return not self.lacks_headroom() or self._free_and_headroom()[0] >= (self._replication_floor_bytes or 0)

    def has_room_for(self, file_bytes: int) -> bool:
        """Return True if a new file would leave half of the headroom free."""
        free_bytes, wanted_bytes = self._free_and_headroom()
        return not wanted_bytes or free_bytes - file_bytes >= wanted_bytes // 2

    def lacking_bytes(self, file_bytes: int) -> int:
        """Return how much a full disk lacks for a new file, even with the reserve, or 0 if it fits."""
        if self._path and self.is_disk_full():
            with self._lock, contextlib.suppress(OSError):
                return max(file_bytes - self._path.stat().st_size - shutil.disk_usage(self._path.parent).free, 0)
        return 0

    def is_disk_full(self) -> bool:
        """Check whether the reserve has been used, and the disk still has no room for all of it."""
        if self._is_short:
            self.refill()
        return self._is_short

    def is_low(self) -> bool:
        """Return True if the disk is full, and less than LOW_SHARE of the reserve is left, lent or not."""
        if self._path and self.is_disk_full():
            with self._lock, contextlib.suppress(OSError):
                left_bytes = self._path.stat().st_size + shutil.disk_usage(self._path.parent).free
                return left_bytes < LOW_SHARE * self._full_size(self._path)
        return False

    def cover(self, write: Callable[[], T], file_bytes: int = 0) -> T:
        """Call `write`. If it fails because the disk is full, release the whole reserve and call it once more.

        If it makes a file of `file_bytes`, for which there is no room, the reserve is released from the start.
        """
        try:
            if not file_bytes or self.has_room_for(file_bytes):
                return write()
        except (OSError, sqlite3.Error) as error:
            if not (is_full(error) and self.is_kept):
                raise
        with self.lent():
            return write()

    @contextlib.contextmanager
    def lent(self, share: float = 1.0) -> Iterator[None]:
        """Shrink the reserve file by `share` of its full size during the `with` block, and refill it afterwards.

        The refill does not take the space that was free before, up to half of the headroom.
        """
        with self._lock, contextlib.suppress(OSError):  # The file may not exist yet.
            if not self._borrowers:
                free_bytes, wanted_bytes = self._free_and_headroom()
                self._left_free_bytes = min(free_bytes, wanted_bytes // 2)
            self._borrowers += 1
            if self._path:
                os.truncate(self._path, min(self._path.stat().st_size, int((1 - share) * self._full_size(self._path))))
        try:
            yield
        finally:
            with self._lock:
                self._borrowers -= 1
            self.refill()

    def refill(self) -> None:
        """Grow the reserve file towards its full size, unless it is lent, and note whether the disk is full."""
        with self._lock:
            if self._borrowers or not self._path or not hasattr(os, "posix_fallocate"):
                return
            try:
                size = full_size = self._full_size(self._path)
                if self._left_free_bytes:
                    present_bytes = self._path.stat().st_size if self._path.exists() else 0
                    spare_bytes = max(self._free_and_headroom()[0] - self._left_free_bytes, 0)
                    size = min(present_bytes + spare_bytes, full_size)
                _allocate(self._path, size)
            except OSError as error:  # any other error, such as a file size limit, says nothing about the disk
                self._is_short = is_full(error)
            else:
                self._is_short = size < full_size
                if not self._is_short:
                    self._left_free_bytes = 0

    def _free_and_headroom(self) -> tuple[int, int]:
        """Return the free space of the disk and its headroom, or zeros if they are unknown."""
        if self._path:
            with contextlib.suppress(OSError):
                disk = shutil.disk_usage(self._path.parent)
                return disk.free, headroom_bytes(disk.total)
        return 0, 0

    def _full_size(self, path: Path) -> int:
        return min(self._wanted_bytes, int(DISK_SHARE * shutil.disk_usage(path.parent).total))


def _allocate(path: Path, size: int) -> None:
    """Grow a file towards a size; raises OSError unless there is room for MARGIN_BYTES more.

    It tries instead of asking for the free space, which reflects neither quotas nor the blocks that only root may use.
    """
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT, 0o600)
    try:
        # Grow in small steps, so that a nearly full disk gives what it has. Some file systems allocate all or nothing.
        for offset in range(min(os.fstat(descriptor).st_size, size), size, STEP_BYTES):
            os.posix_fallocate(descriptor, offset, min(STEP_BYTES, size - offset))

        # Test for the margin by allocating it, and give it back at once. This also shortens a file that was too long.
        try:
            os.posix_fallocate(descriptor, size, MARGIN_BYTES)
        finally:
            os.ftruncate(descriptor, size)
    finally:
        os.close(descriptor)
