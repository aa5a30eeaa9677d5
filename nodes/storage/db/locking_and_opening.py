"""Locks and opens the files of a journal, and provides its pools of SQLite connections.

This is the only part of the storage that the simulator replaces.
"""

import asyncio
import contextlib
import shutil
import sqlite3
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from common.file_helpers import flush_folder
from common.runtime.disk_headroom import usable_bytes
from nodes.storage.db import raw_sqlite_file_parser, stale_wal
from nodes.storage.db.connections import (
    ConnectionPool,
    Database,
    UnusableError,
    WriteAheadLog,
    connect_without_room,
    exclusive,
)
from nodes.storage.db.segment_folder import Folder

STAGING = ".restore"  # the suffix of the folder in which a restore prepares a journal
REPAIRING = ".repair"  # the same for a repair
WRITER_CACHE_KB = 8_000  # holds the index pages that a commit of random keys changes, so that each is written once
READERS = 4  # connections for short reads, so that one which decodes many segments holds up no other
SCANNERS = 2  # for scans; each may take a core
JOBS = 4  # for the sealer, the compactor, the archiver, and comparisons with peers
REQUESTS = 16  # limit on the calls to the bucket at a time

T = TypeVar("T")


def segments_of(path: Path) -> Path:
    """Return the folder with the segments of a journal."""
    return Path(f"{path.resolve()}.segments")


def approval_of(path: Path) -> Path:
    """Return the file that exists while `threefold repair` exchanges the files of a journal."""
    return Path(f"{path.resolve()}{REPAIRING}", "approved")


class Files:
    """Locks and opens a journal's files, and creates them and their folder if they are missing.

    Args:
        path: the database.
        stack: closes the files.

    Attributes:
        log: the write-ahead log.
        writer: the connection for transactions.
        readers, scanners, jobs: the connections for short reads, for long reads, and for background jobs.
        key_readers: the connection for idempotency keys, so that no post queues behind reads of history.
        folder: the segment files.
    """

    def __init__(self, path: Path, stack: contextlib.ExitStack) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        self.path = path.resolve()  # SQLite keeps its log beside the target of a symbolic link
        self.folder = Folder(segments_of(path))

        # This empty file exists if the disk had no room to store the latest in-sync set; see `flag_outdated`.
        self._outdated_flag_file = Path(f"{self.path}.outdated")

        # Take the lock, and refuse files whose opening by SQLite could lose messages.
        stack.enter_context(exclusive(self.path))
        if approval_of(path).exists():  # That file exists only while `threefold repair` exchanges the files.
            raise UnusableError("its repair was interrupted")
        if raw_sqlite_file_parser.is_log_damaged(self.path):
            raise UnusableError("its write-ahead log is damaged")
        if stale_wal.is_stale(self.path):
            raise UnusableError(stale_wal.REASON)
        is_empty = not self.path.exists() or not self.path.stat().st_size
        if is_empty and raw_sqlite_file_parser.has_commits(self.path):  # SQLite would delete the log.
            raise UnusableError("it is missing or empty, but its write-ahead log has messages")
        # A repair or a restore that was killed has left its working folder, with a copy of the messages. Later erasures
        # would not reach that copy, so it is deleted.
        if not is_empty:
            for suffix in (REPAIRING, STAGING):
                shutil.rmtree(f"{self.path}{suffix}", ignore_errors=True)

        # Open the write-ahead log, the connections, and the threads for requests to the bucket.
        self.log = stack.enter_context(contextlib.closing(WriteAheadLog(self.path)))
        self._stack = stack
        self.writer = self._connect(read_only=False)
        self.writer.connection.execute(f"PRAGMA cache_size = -{WRITER_CACHE_KB}")
        self.readers = self._pool(READERS)
        self.scanners = self._pool(SCANNERS)
        self.jobs = self._pool(JOBS)
        self.key_readers = self._pool(1)
        self._requests = ThreadPoolExecutor(REQUESTS, thread_name_prefix="bucket")
        stack.callback(self._requests.shutdown, cancel_futures=True)

    def _open(self, *, read_only: bool) -> Database:
        return Database(self.path, read_only=read_only)

    def _connect(self, *, read_only: bool = True) -> Database:
        return self._stack.enter_context(contextlib.closing(self._open(read_only=read_only)))

    def _pool(self, size: int) -> ConnectionPool:
        return self._stack.enter_context(contextlib.closing(ConnectionPool([self._connect() for _ in range(size)])))

    def request(self, call: Callable[[], T]) -> "asyncio.Future[T]":
        """Run a call to the bucket in a thread that has no connection."""
        return asyncio.get_running_loop().run_in_executor(self._requests, call)

    @contextlib.contextmanager
    def checker(self) -> Iterator[Database]:
        """Provide a read-only connection with an empty cache, whose work is interrupted when the block ends."""
        with contextlib.closing(self._open(read_only=True)) as database:
            try:
                yield database
            finally:
                database.abort()

    def sleep(self, seconds: float) -> None:
        """Block the thread of a connection."""
        time.sleep(seconds)

    def size_bytes(self) -> int:
        """Return the size of the database and its log."""
        return sum(file.stat().st_size for file in (self.path, Path(f"{self.path}-wal")) if file.exists())

    def free_bytes(self) -> int:
        return usable_bytes(self.path.parent)

    def is_outdated(self) -> bool:
        """Return True if the in-sync set in the journal is outdated, because there was no room for the new one."""
        return self._outdated_flag_file.exists()

    def flag_outdated(self) -> bool:
        """Tell the next start to distrust the in-sync set in the journal, because the disk had no room for the new one.

        The flag is an empty file, which needs no room. Returns False if even that cannot be created.
        """
        try:
            self._outdated_flag_file.touch(mode=0o600)
            flush_folder(self.path.parent)
        except OSError:
            return False
        return True

    def clear_outdated_flag(self) -> None:
        """Remove the flag that `flag_outdated` has set."""
        with contextlib.suppress(OSError):  # A leftover flag only makes the next start wait for all replicas.
            self._outdated_flag_file.unlink(missing_ok=True)


class FilesInMemory(Files):
    """Connects to a copy of the database in memory, which can be opened and upgraded on a disk without any room.

    The segments are the real ones. SQLite limits the copy to 1 GiB. Whatever is written to it is lost.
    """

    IS_SUPPORTED = sqlite3.sqlite_version_info >= (3, 36)  # Connections share a `memdb` since then; RHEL 9 has 3.34.

    def __init__(self, path: Path, stack: contextlib.ExitStack) -> None:
        self._uri = f"file:/{uuid.uuid4()}?vfs=memdb"
        super().__init__(path, stack)

    def _open(self, *, read_only: bool) -> Database:
        """Connect to the copy in memory. Opening the writer, which comes first, makes that copy."""
        if read_only:
            return Database(self.path, read_only=True, uri=self._uri)

        # A database in memory exists only while some connection has it open, so hold one until the journal closes.
        self._stack.enter_context(contextlib.closing(sqlite3.connect(self._uri, uri=True, check_same_thread=False)))
        with contextlib.closing(connect_without_room(self.path)) as original:
            original.execute("VACUUM INTO ?", (self._uri,))
        return Database(self.path, uri=self._uri)
