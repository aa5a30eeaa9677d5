"""Wraps SQLite for a journal: connections with their own threads, transactions, snapshots, and the file lock.

It also runs the checkpoints of the write-ahead log (called "the log" here), and classifies SQLite's errors. An error is
*final* if the file cannot be trusted after it.
"""

import asyncio
import contextlib
import errno
import fcntl
import os
import sqlite3
import struct
import threading
import weakref
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar, cast

from common.errors import FatalError, StoreError
from nodes.storage.db.raw_sqlite_file_parser import NEW_PAGE_BYTES
from nodes.storage.db.thread_pool import WorkerThreads

BUSY_MS = 900  # wait for a lock that another program, such as a backup, holds; below the facade's attempt timeout
READERS_MS = 50  # wait for readers when the log must be emptied; commits wait meanwhile
FREED_BYTES = 1_024_000  # freed in one transaction, so that commits get in between
REBUILT_BYTES = 32_000_000  # limit on the content of a file that is rebuilt in one transaction
# A checkpoint is due at this length of the log. At 50 lines a second, rows are sealed first, and so are never copied.
CHECKPOINT_BYTES = 8_192_000
LOG_BYTES = 16_777_216  # size above which the log is emptied, because opening a journal reads the whole log
STATEMENTS = 256  # that stay compiled; `insert_many` has up to eleven for each table
SIZE_CHECK_COMMITS = 100  # commits between two checks of the size of the log file

# Errors after which the content of the file cannot be trusted. After a failed flush, for example, the operating system
# may report pages as written that are not on the disk, so nothing is retried.
_FINAL = (sqlite3.SQLITE_IOERR, sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_READONLY)
# Writes that failed for lack of room: quota (EDQUOT), file size limit (EFBIG), and no page for the index of the log. A
# full disk (ENOSPC) is SQLITE_FULL. Nothing was committed, and the next write may succeed.
_NO_ROOM = (sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_IOERR_SHMSIZE)

_SETTINGS = (
    f"page_size = {NEW_PAGE_BYTES}",  # an existing file keeps its own
    "auto_vacuum = INCREMENTAL",  # lets a new file shrink after deletions
    "journal_mode = WAL",
    "synchronous = FULL",
    "fullfsync = ON",  # on macOS a plain flush ends in the cache of the disk
    "secure_delete = ON",  # overwrites what is deleted
    "wal_autocheckpoint = 0",  # automatic checkpoints hide their errors
)
_NO_UTF_8 = "Could not decode to UTF-8"  # begins an error of Python's sqlite3, which has no code and quotes the text

_PRIMARY_CODE = 0xFF  # The low byte of an SQLite error code is its primary code, and the other bytes are details.

# See "WAL-mode File Format" in SQLite's documentation.
_INDEX_HEADER = struct.Struct("=14xHI")  # the page size and the number of frames, in the index of the log

T = TypeVar("T")


class UnusableError(StoreError):
    """Raised when the file is not what was written: it was removed or replaced, or is damaged."""


class Database:
    """A connection to an SQLite file in WAL mode, and the thread that uses it. Each commit is flushed to the disk.

    Args:
        path: the file; created if it is missing.
        read_only: the connection never writes, so opening it waits for no lock.
        uri: opens this database instead of the file.

    Raises:
        sqlite3.Error: the file cannot be opened, or is not a database.
    """

    def __init__(self, path: Path, *, read_only: bool = False, uri: str = "") -> None:
        self._path = str(path)

        # These are SQLite's modes: read-only, or read, write and create.
        mode = "ro" if read_only else "rwc"
        uri = uri or f"{path.absolute().as_uri()}?mode={mode}"
        self.connection = sqlite3.connect(
            uri, isolation_level=None, check_same_thread=False, uri=True, cached_statements=STATEMENTS
        )
        try:
            set_busy_ms(self.connection, BUSY_MS)
            if not read_only:
                for setting in _SETTINGS:
                    self.connection.execute(f"PRAGMA {setting}").fetchone()
        except BaseException:
            self.connection.close()
            raise

        # `in_place` compares this with what the path leads to later, to notice a file that was deleted or replaced.
        self._file = path.stat()
        self._thread = WorkerThreads(1)
        self._in_use = threading.Lock()  # held while work runs on the connection, in whichever thread
        self._waits = True  # whether statements wait BUSY_MS for a lock

    def start(self, work: Callable[[sqlite3.Connection], T]) -> "asyncio.Future[T]":
        """Run `work` in the thread, after all work started before; it runs even if nobody awaits the future."""
        return self._thread.start(partial(self._run, work))

    def _run(self, work: Callable[[sqlite3.Connection], T]) -> T:
        with self._in_use:
            self._set_waits(waits=True)
            return work(self.connection)

    def _set_waits(self, *, waits: bool) -> None:
        """Set whether statements wait for locks that other programs hold."""
        if waits != self._waits:
            self._waits = waits
            set_busy_ms(self.connection, BUSY_MS if waits else 0)

    def run_here(self, work: Callable[[sqlite3.Connection], object]) -> bool:
        """Run `work` in the calling thread, ahead of work that is queued for the connection's thread.

        Returns: True if it ran; False, with nothing done, while that thread is busy or another program holds a lock,
        and after `close`.
        """
        if not self._in_use.acquire(blocking=False):
            return False
        try:
            self._set_waits(waits=False)  # The caller is the event loop, which must not wait for a lock.
            work(self.connection)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & _PRIMARY_CODE != sqlite3.SQLITE_BUSY:
                raise
            return False
        finally:
            self._in_use.release()
        return True

    def in_place(self) -> bool:
        """Return True if the path still leads to the open file; writes to a removed file would be lost. Takes 2 us."""
        try:
            return os.path.samestat(os.stat(self._path), self._file)  # noqa: PTH116 (each commit calls this)
        except OSError:
            return False

    def abort(self) -> None:
        """Interrupt the statements of the work that runs, until it has ended."""
        while not self._in_use.acquire(timeout=0.001):
            self.connection.interrupt()
        self.connection.close()  # so that work which has not begun fails
        self._in_use.release()

    def close(self) -> None:
        """Finish the work that was started, and close the file."""
        self._thread.close()
        self._in_use.acquire()  # never released, so that `run_here` does nothing after this
        self.connection.close()


class ConnectionPool:
    """Connections for reads, each with its own thread. A read has its connection to itself.

    Args:
        databases: the connections; the caller closes them after this pool.
    """

    def __init__(self, databases: Sequence[Database]) -> None:
        self.connection = databases[0].connection  # for the opening, while no thread runs
        self._idle = [database.connection for database in databases]  # the last one has the warmest cache
        self._threads = WorkerThreads(len(databases))

    def start(self, work: Callable[[sqlite3.Connection], T]) -> "asyncio.Future[T]":
        """Run `work` in a thread, as soon as a connection is idle."""
        return self._threads.start(partial(self._run, work))

    def _run(self, work: Callable[[sqlite3.Connection], T]) -> T:
        connection = self._idle.pop()  # There is one for each thread.
        try:
            return work(connection)
        finally:
            self._idle.append(connection)

    def close(self) -> None:
        """Finish the work that was started."""
        self._threads.close()


class WriteAheadLog:
    """The write-ahead log of an SQLite file, and the checkpoints that copy it into the file.

    Args:
        path: the file, which a connection has opened in WAL mode.

    Attributes:
        error: why the last checkpoint failed; None if it succeeded.
    """

    def __init__(self, path: Path) -> None:
        self._log = Path(f"{path}-wal")
        self._index_path = f"{path}-shm"
        self._index: int | None = None
        self._unchecked = 0  # commits since the size was checked
        self.error: sqlite3.Error | None = None

    def is_due(self) -> bool:
        """Check whether a checkpoint is due, because the log has grown beyond CHECKPOINT_BYTES or LOG_BYTES.

        It reads the length from the header of SQLite's `-shm` file, which takes 1 us. That is valid after the first
        checkpoint.
        """
        try:
            if self._index is None:
                self._index = os.open(self._index_path, os.O_RDONLY)
            page_bytes, frames = _INDEX_HEADER.unpack(os.pread(self._index, _INDEX_HEADER.size, 0))
            return frames * page_bytes > CHECKPOINT_BYTES or self._is_long()
        except (OSError, struct.error):  # no descriptor is left, or the file is gone: checked after the next write
            return False

    def _is_long(self) -> bool:
        """Return True if the log's file is larger than LOG_BYTES, which happens when a long read delays checkpoints.

        To save the system call, it looks only at every SIZE_CHECK_COMMITS-th call, and otherwise returns False.
        """
        self._unchecked = (self._unchecked + 1) % SIZE_CHECK_COMMITS
        return self._unchecked == 0 and self._log.stat().st_size > LOG_BYTES

    def checkpoint(self, connection: sqlite3.Connection) -> None:
        """Copy the log into the file as far as readers allow; empty it if it exceeds LOG_BYTES and all was copied.

        Raises:
            sqlite3.Error: the checkpoint failed; `error` keeps it. Leaving pages to a later one is not a failure.
        """
        try:
            _, pages, copied = connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
            if pages == copied and self._log.stat().st_size > LOG_BYTES:
                set_busy_ms(connection, 0)  # do not wait for readers of the log: the next checkpoint is soon
                connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()
        except sqlite3.Error as error:
            self.error = error
            raise
        finally:
            set_busy_ms(connection, BUSY_MS)
        self.error = None

    def empty(self, connection: sqlite3.Connection) -> bool:
        """Copy the log into the file and empty it; False if a reader still uses it. Raises sqlite3.Error."""
        set_busy_ms(connection, READERS_MS)
        try:
            # The first column of the result is 1 if a reader has blocked the checkpoint.
            return not connection.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()[0]
        finally:
            set_busy_ms(connection, BUSY_MS)

    def require(self, connection: sqlite3.Connection) -> None:
        """Repeat a failed checkpoint, unless its error was final.

        Raises:
            sqlite3.Error: the last checkpoint failed with a final error, or failed again now.
        """
        if self.error and is_final(self.error):
            raise self.error
        if self.error:
            self.checkpoint(connection)

    def close(self) -> None:
        """Close the index. Call it after closing the connections: it releases the locks that they hold on the index."""
        if self._index is not None:
            os.close(self._index)


@contextlib.contextmanager
def exclusive(path: Path) -> Iterator[None]:
    """Lock a file against other users, by a lock on `<path>.lock` that ends with this process at the latest.

    Raises:
        FatalError: the lock is already held, in this process or in another one.
    """
    with Path(f"{path}.lock").open("w") as file:
        # Also make the database and its companion files private.
        for suffix in ("", "-wal", "-shm", ".lock"):
            part = Path(f"{path}{suffix}")
            with contextlib.suppress(OSError):  # It may be missing, or belong to somebody else.
                if part.is_file():  # A folder would become inaccessible.
                    part.chmod(0o600)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise FatalError(
                f"cannot use {path} as a journal: another logging node uses it, or a repair or restore"
            ) from error
        yield


def connect_without_room(path: Path) -> sqlite3.Connection:
    """Connect to a file that nobody else uses, on a disk that has no room for the index of the write-ahead log."""
    connection = sqlite3.connect(f"{path.resolve().as_uri()}?mode=rw", uri=True, isolation_level=None)
    connection.execute("PRAGMA locking_mode = EXCLUSIVE").fetchone()  # keeps that index in memory
    return connection


def in_transaction(connection: sqlite3.Connection, work: Callable[[sqlite3.Connection], T]) -> T:
    """Run `work` in a transaction: commit and flush it to the disk, or roll it back if it fails."""
    connection.execute("BEGIN IMMEDIATE")
    try:
        result = work(connection)
        connection.execute("COMMIT")
    except BaseException:
        if connection.in_transaction:  # after some errors SQLite has already rolled back
            connection.rollback()
        raise
    return result


class _TrackingConnection:
    """A connection that remembers the cursors of its statements."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self.cursors: list[weakref.ref[sqlite3.Cursor]] = []

    def execute(self, statement: str, values: Any = ()) -> sqlite3.Cursor:
        cursor = self._connection.execute(statement, values)
        self.cursors.append(weakref.ref(cursor))
        return cursor

    def __getattr__(self, name: str) -> Any:
        return getattr(self._connection, name)


@contextlib.contextmanager
def snapshot(connection: sqlite3.Connection) -> Iterator[sqlite3.Connection]:
    """Yield a connection whose reads all see one snapshot, which ends with the block.

    A rollback does not end a half-read query, for example one that a traceback still refers to. Such a query would keep
    all later reads of the connection on the old snapshot, so the cursors are closed.
    """
    tracked = _TrackingConnection(connection)
    connection.execute("BEGIN")
    try:
        yield cast("sqlite3.Connection", tracked)
    finally:
        for reference in tracked.cursors:
            if cursor := reference():
                cursor.close()
        connection.rollback()


def is_final(error: BaseException) -> bool:
    """Return True if the content of the file cannot be trusted after this error."""
    code = getattr(error, "sqlite_errorcode", 0)
    primary_code = code & _PRIMARY_CODE
    return is_damage(error) or (primary_code in _FINAL and code not in _NO_ROOM)


def is_damage(error: BaseException) -> bool:
    """Return True if the content of the file is wrong, though the disk may work."""
    primary_code = getattr(error, "sqlite_errorcode", 0) & _PRIMARY_CODE
    is_corrupt = primary_code in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)
    return is_corrupt or isinstance(error, UnusableError) or str(error).startswith(_NO_UTF_8)


def reason_of(error: BaseException) -> str:
    """Return the text of an error, without any stored text that it quotes."""
    return "a text is not valid UTF-8, so the file is damaged" if str(error).startswith(_NO_UTF_8) else str(error)


@contextlib.contextmanager
def suspecting_damage() -> Iterator[None]:
    """Convert errors that only a damaged file can explain, such as a value of the wrong type, to UnusableError.

    Use it only around code that takes no outside input, which could cause the same errors.
    """
    try:
        yield
    except (TypeError, ValueError, OverflowError, sqlite3.IntegrityError, sqlite3.DataError) as error:
        raise UnusableError(f"the file is damaged: a value cannot be read ({type(error).__name__})") from error
    except sqlite3.OperationalError as error:
        # This code uses only tables and columns that every journal has, so a missing one means a damaged schema.
        if not str(error).startswith(("no such ", "unsupported file format")):
            raise
        raise UnusableError(f"the file is damaged: {error}") from error


def is_full(error: BaseException) -> bool:
    """Return True if a write failed for lack of room; nothing was committed."""
    if isinstance(error, OSError):
        return error.errno in (errno.ENOSPC, errno.EDQUOT)
    code = getattr(error, "sqlite_errorcode", 0)
    return code & _PRIMARY_CODE == sqlite3.SQLITE_FULL or code in _NO_ROOM


def set_busy_ms(connection: sqlite3.Connection, busy_ms: int) -> None:
    """Set how long a statement waits for a lock, in milliseconds."""
    connection.execute(f"PRAGMA busy_timeout = {busy_ms}").fetchone()


def free_pages(connection: sqlite3.Connection) -> int:
    """Return FREED_BYTES of free pages to the file system, in a transaction of its own; returns how many are left.

    A file of the first version cannot shrink in steps. It is rebuilt once most of it is free and the rest is small.
    """
    query = """SELECT freelist_count * page_size, (page_count - freelist_count) * page_size, page_size, auto_vacuum
        FROM pragma_freelist_count, pragma_page_count, pragma_page_size, pragma_auto_vacuum"""
    free_bytes, used_bytes, page_bytes, can_shrink = connection.execute(query).fetchone()
    if can_shrink and free_bytes:
        pages = FREED_BYTES // page_bytes
        connection.executescript(f"PRAGMA incremental_vacuum({pages})")  # `execute` would free only one page
    elif used_bytes < min(free_bytes, REBUILT_BYTES):
        connection.execute("VACUUM")  # also applies auto_vacuum of _SETTINGS
    return int(connection.execute("PRAGMA freelist_count").fetchone()[0])
