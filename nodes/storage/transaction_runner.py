"""Runs the reads and transactions of a journal in their threads, and handles a full or failing disk.

`SqliteJournal` is the public face, and delegates to `StorageEngine`. A read gets a `Log`, which is one snapshot of all
messages. A transaction gets a `LogWriter`. A *range* is consecutive records of one origin. The *reserve* is disk space
that is held back so that messages can still be removed on a full disk.
"""

import asyncio
import contextlib
import errno
import math
import sqlite3
import sys
import time
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence, Set
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TypeVar

import structlog

from common import ids
from common.errors import FatalError, StoreError
from common.file_helpers import explained
from common.flow_control.pacing import Pacer
from common.protocol.replication import InSyncSet, PackedRecords
from common.runtime.memory_budget import MemoryShares
from common.topics import URGENT_TOPICS, Topics
from nodes.storage.db import checksums, metadata_tables, schema
from nodes.storage.db.connections import (
    ConnectionPool,
    Database,
    UnusableError,
    free_pages,
    in_transaction,
    is_damage,
    is_final,
    is_full,
    reason_of,
    snapshot,
    suspecting_damage,
)
from nodes.storage.db.disk_reserve import Reserve, reserve_of
from nodes.storage.db.locking_and_opening import Files, FilesInMemory
from nodes.storage.db.repair_advice import repair_advice
from nodes.storage.db.slow_disk import DiskWatch
from nodes.storage.db.stalled_reads import StallWatch
from nodes.storage.db.writer_cache import Change
from nodes.storage.log.reader import Log
from nodes.storage.log.verification import MessageCheck
from nodes.storage.log.writer import LogWriter
from nodes.storage.maintenance.compaction.compactor import Compactor
from nodes.storage.maintenance.damage import sqlite_integrity_check
from nodes.storage.maintenance.damage.repair import Repairs
from nodes.storage.maintenance.job_interface import ChangeSignal
from nodes.storage.maintenance.journal_startup import open_tables, remember_damage
from nodes.storage.maintenance.seal.sealer import Sealer
from nodes.storage.migrations.embedded_engine_import import EMBEDDED, left_by_embedded
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import Downloads, Fetched, NotFetchedError, Remote
from nodes.storage.value_types import (
    EVERY_TOPIC,
    Range,
    SegmentLimits,
)
from nodes.storage.write import commit, duplicate_screening

logger = structlog.get_logger()

START_MESSAGES = 10_000  # The opening verifies this many of the newest messages, which a crash most likely damages.
START_S = 0.05  # It takes at most this long for them.
START_BYTES = 2_000_000  # Up to this size, the opening also checks the structure of the file.
START_SEGMENTS = 1_000  # Up to this many segments, it checks the catalog, which takes 5 ms.
# While the disk is fast, short commits run in the event loop's thread, which saves a hand-over to the writer's thread.
# The disk counts as fast if one of the last RECENT_COMMITS took at most SHORT_S, and the very last one took at most
# LATE_FACTOR times that. One fast commit is enough, because on a busy machine many wait for a core, not for the disk.
SHORT_S = 0.002
RECENT_COMMITS = 8
LATE_FACTOR = 10
# A commit in the loop that takes STALL_FACTOR times SHORT_S makes the node look dead. A disk that has stalled tends to
# stall again, so only the writer's thread commits for STALL_MEMORY_S.
STALL_FACTOR = 100
STALL_MEMORY_S = 300.0
ROOM_S = 0.5  # While the journal is only a copy in memory, it looks for room on the disk at this interval.
REOPEN_S = 60.0  # The next attempt waits this long if the disk has room, but too little for the upgrade.
MESSAGES_SHARE = 0.5  # Messages may take this share of the reserve. The rest is for removing them.
DISK_FULL = "disk full"

T = TypeVar("T")
Turn = Callable[[], contextlib.AbstractAsyncContextManager[None]]


class StorageEngine:
    """An open SQLite file with its segments and their background jobs. Only storage uses it.

    `SqliteJournal` describes the arguments, and when a call that raised StoreError may be repeated.

    Attributes:
        opened, name, changes: see `SqliteJournal`.
        broken, why, is_in_memory, disk: see `JournalHealth`.
        client_pages, local_bytes, needs_scrub: see `JournalMaintenance`.
        on_removed, on_expired: see `SqliteJournal.watch_removals`.
        files: the database, and its pools of connections.
        meta_at_opening: the table `meta` as it was when the journal was opened.
        cluster_id: the stored id of the cluster.
        segments, sealer, compactor, repairs: the segment files, and the jobs that write them.
        stalls: tells whether reads make progress.
        cache: what the writer keeps of the tables in memory.
        flushed_ms: the time of the last flush, in milliseconds since 1970; 0 before the first.
    """

    def __init__(
        self,
        path: Path,
        cluster_name: str,
        address: str,
        *,
        on_commit: Callable[[float], object],
        draw: Callable[[Collection[int]], int],
        clock: Callable[[], float],
        short_s: float,
        sizes: SegmentLimits,
        memory: MemoryShares,
        remote: Remote | None,
        files: Callable[[Path, contextlib.ExitStack], Files],
        keeps_reserve: bool,
    ) -> None:
        self._path = path
        self._address = address
        self._on_commit = on_commit
        self._draw = draw
        self._clock = clock
        self._short_s = short_s
        self.cluster_name = cluster_name
        self.sizes = sizes.within(memory.merges)
        self.changes = ChangeSignal()
        self._is_sealing = False
        self._damaged: Mapping[str, str] = {}  # the damaged segments when `changes` last counted them
        self._is_catalog_checked = False
        self._checking_catalog = asyncio.Lock()
        self.client_pages = 0
        self.local_bytes = math.inf
        self.flushed_ms = 0
        self._checks_structure = False  # SQLite's integrity check is running, and holds a long snapshot
        self._commit_s = math.inf  # duration of the last transaction; infinite if it failed
        self._slow_commits = RECENT_COMMITS  # transactions since the last one that took at most `short_s`
        self._stalled_s = -math.inf  # when a commit last stalled the event loop, by `time.perf_counter`
        self._checkpoint: asyncio.Future[None] | None = None
        self.broken = asyncio.Event()
        self.why = ""
        self.on_removed: Callable[[Collection[str]], object] = lambda _ids: None
        self.on_expired: Callable[[str], object] = lambda _bound: None
        self._fetches: dict[Hashable, asyncio.Future[Fetched]] = {}  # downloads from the bucket, which reads share
        self.stalls = StallWatch()
        self.disk = DiskWatch(path.parent)
        self._must_wake_compactor = False
        self._reserve = Reserve(reserve_of(path) if keeps_reserve else None, self._database_bytes)
        self.is_in_memory = False
        self._open_or_copy(files, remote, memory, keeps_reserve=keeps_reserve)
        self.sealer = Sealer(self)
        self.compactor = Compactor(self, self.sealer)
        self.repairs = Repairs(self, self.compactor)

    def _open_or_copy(
        self,
        files: Callable[[Path, contextlib.ExitStack], Files],
        remote: Remote | None,
        memory: MemoryShares,
        *,
        keeps_reserve: bool,
    ) -> None:
        """Open the journal's files, or on a full disk a read-only copy of them in memory; raises FatalError.

        Opening has to write. On a full disk it is therefore repeated with the space of the *reserve*, a placeholder
        file that is shrunk for the purpose. The copy is used only if that fails too.
        """
        path = self._path

        def open_with(opener: Callable[[Path, contextlib.ExitStack], Files]) -> None:
            # If the opening fails, the stack closes what is open so far. Otherwise `pop_all` keeps it open.
            with contextlib.ExitStack() as stack, suspecting_damage():
                self._open(opener(path, stack), self.cluster_name)
                self.segments.remote = remote
                self.segments.cache_budget.limit_bytes = memory.caches
                self._stack = stack.pop_all()

        # `cover` makes the second attempt with the reserve.
        try:
            try:
                self._reserve.cover(partial(open_with, files))
            except (OSError, sqlite3.Error) as error:
                can_use_copy = is_full(error) and keeps_reserve and path.exists() and FilesInMemory.IS_SUPPORTED
                # If the embedded engine has left a database here, opening imports its messages and renames that file.
                # They would be lost with a copy that is only in memory.
                if not can_use_copy or path.with_name(EMBEDDED).exists():
                    raise
                logger.warning(f"{DISK_FULL}: serving reads from a copy in memory until there is room", path=str(path))
                self.is_in_memory = True
                open_with(FilesInMemory)
            else:
                self.segments.reserve = self._reserve
            self._reserve.refill()
        except (OSError, sqlite3.Error, UnusableError) as error:
            raise FatalError(f"cannot use {path} as a journal: {self._reason_with_advice(error)}") from error

    def _reason_with_advice(self, error: OSError | sqlite3.Error | UnusableError) -> str:
        """Say why the journal could not be opened and, for damage or a full disk, what the operator can do."""
        advice = ""
        if is_damage(error):
            advice = f"; {repair_advice(self.folder)}"
        elif is_full(error):
            advice = f"; {DISK_FULL}: free some space"
        reason = explained(error) if isinstance(error, OSError) else reason_of(error)
        return f"{reason}{advice}"

    def _open(self, files: Files, cluster_name: str) -> None:
        """Create or upgrade the tables, load the journal's state, and make the checks that take little time."""
        self.files = files
        self._path = files.path
        self._wal = files.log
        self._writer = files.writer
        self._readers = files.readers
        self._scanners = files.scanners
        writer = self._writer.connection

        # `left` is the path of a database of the embedded engine whose messages are to be imported, or None.
        with left_by_embedded(self._path.parent, cluster_name) as left:
            self.name, self.segments, self.cache, self.opened = in_transaction(
                writer, lambda sql: open_tables(sql, files, cluster_name, self._address, self._draw, left=left)
            )
        # Statements with triggers keep undo data in temporary files, which is slow, so keep those in memory. This must
        # come after the upgrade, which may sort a large index in such files, and before `maintain`, because changing
        # the setting drops temporary triggers.
        writer.execute("PRAGMA temp_store = MEMORY")
        checksums.maintain(writer)

        # Load the journal's state.
        meta = metadata_tables.meta(writer)
        self.meta_at_opening = meta
        self.cluster_id = metadata_tables.cluster_id(meta)
        self._had_sealed = meta["format"] >= schema.SEGMENT_FORMAT
        # The in-sync set lists the replicas that have all acknowledged records. The disk had no room for its last
        # change, so the stored members may be wrong. Keep its term, but report no members.
        if files.is_outdated():
            last = self.opened.in_sync or InSyncSet(1, ())
            self.opened = replace(self.opened, in_sync=last._replace(members=()))

        # The last run may have ended before it cleared the removed messages from free pages and the write-ahead log.
        self.needs_scrub = bool(self.cache.erased or self.cache.expired)
        if not self.is_in_memory:
            self._wal.checkpoint(writer)

        self._check_briefly()

    def _check_briefly(self) -> None:
        """Run those checks for damage that are quick enough not to delay the start.

        They cover the catalog if it is small, and the first messages. If those were all messages, and the file is
        small, they also cover SQLite's own structure.
        """
        writer = self._writer.connection
        if catalog.count(writer) <= START_SEGMENTS:
            sqlite_integrity_check.check_catalog(writer)
            self._is_catalog_checked = True
        check = MessageCheck()
        deadline_s = time.perf_counter() + START_S
        while check.step(self._scanners.connection):
            if check.messages > START_MESSAGES or time.perf_counter() > deadline_s:
                return  # The check in the background does the rest.
        if self.files.size_bytes() <= START_BYTES:
            sqlite_integrity_check.check_structure(self._scanners.connection)

    def close(self) -> None:
        """Finish the work that was started, and close the file."""
        self._stack.close()
        self._reserve.refill()  # with the space of the write-ahead log, which the next start needs again

    @property
    def sealing(self) -> bool:
        """Set it to allow segments, after which a copy of the SQLite file alone is not a backup."""
        return self._is_sealing

    @sealing.setter
    def sealing(self, is_allowed: bool) -> None:
        if is_allowed != self._is_sealing:
            self._is_sealing = is_allowed
            self.changes.note()

    @property
    def has_sealed(self) -> bool:
        """True if the journal has, or once had, segments."""
        return self._had_sealed or bool(self.segments.last_id)

    @property
    def folder(self) -> Path:
        """The folder that has the journal."""
        return self._path.parent

    @property
    def erased(self) -> Set[str]:
        """The ids of all erased messages."""
        return self.cache.erased

    def last_arrival(self) -> int:
        """Return the arrival number of the last message that was committed."""
        return self.cache.last_arrival

    # Snapshots and threads

    async def look_up(self, work: Callable[[Log], T], topics: Topics = EVERY_TOPIC) -> T:
        """Run `work` on a snapshot of some topics, in a thread that no scan occupies."""
        view = None if topics == EVERY_TOPIC else lambda log: log.within(topics)
        return await self.read(self._readers, partial(self._watched, work), view=view)

    async def scan(
        self, work: Callable[[Log], T], view: Callable[[Log], Log] | None = None, turn: Turn = contextlib.nullcontext
    ) -> T:
        """Run a scan on a snapshot; see `read`."""
        return await self.read(self._scanners, partial(self._watched, work), view=view, turn=turn)

    def _watched(self, work: Callable[[Log], T], log: Log) -> T:
        with self.stalls.step():
            return work(log)

    async def in_background(self, work: Callable[[Log], T], fetched: Fetched | None = None) -> T:
        """Run `work` on a snapshot, in a thread for which no request waits; `fetched` has objects that it needs."""
        return await self.read(self.files.jobs, work, fetched)

    async def in_writer(self, work: Callable[[Log], T]) -> T:
        """Run `work` on a snapshot, after all transactions that were started."""
        return await self.read(self._writer, work)

    async def in_thread(self, work: Callable[[], T]) -> T:
        """Run `work` in a thread for jobs, without a snapshot."""
        return await self._run(self.files.jobs, lambda _: work())

    async def measure(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` in a thread for scans with a read-only connection, without a snapshot."""
        return await self._run(self._scanners, work)

    async def unpinned(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` in a thread for jobs with a read-only connection, without keeping any file from being deleted."""
        return await self._run(self.files.jobs, work)

    def request(self, call: Callable[[], T]) -> "asyncio.Future[T]":
        """Run a call to the bucket in a thread that has no connection."""
        return self.files.request(call)

    def sleep(self, seconds: float) -> None:
        """Block the calling thread."""
        self.files.sleep(seconds)

    async def read(
        self,
        pool: Database | ConnectionPool,
        work: Callable[[Log], T],
        fetched: Fetched | None = None,
        *,
        view: Callable[[Log], Log] | None = None,
        turn: Turn = contextlib.nullcontext,
    ) -> T:
        """Run `work` on one snapshot of the log, in a thread of `pool`, and return its result.

        A thread never waits for the bucket. If `work` needs archived bytes, it raises NotFetchedError. They are then
        downloaded while the connection is free, and `work` starts again on a new snapshot.

        Args:
            pool: the connections and their threads.
            work: the read, which must be safe to repeat.
            fetched: archived bytes that the caller has downloaded already.
            view: narrows the snapshot, for example to some topics.
            turn: a context manager that is entered for each attempt, and left during downloads.
        """
        downloads = Downloads(self.request, self._fetches)
        downloads.fetched.update(fetched or {})

        def attempt(whole: Log) -> T:
            """Run `work` once. If it needs the bucket, add the downloads that it will probably need next."""
            log = view(whole) if view else whole
            try:
                return work(log)
            except NotFetchedError as miss:
                from nodes.storage.log import bucket_read_ahead  # noqa: PLC0415 (imports pyarrow)

                miss.ahead = bucket_read_ahead.plan(log, miss, downloads.missed)
                raise

        while True:
            try:
                async with turn():
                    return await self._run(
                        pool, lambda connection: self._on_snapshot(connection, attempt, downloads.fetched)
                    )
            except NotFetchedError as miss:
                with self.stalls.download():
                    # Drop the traceback, whose frames would keep the decoded data in memory during the download.
                    await downloads.complete(miss.with_traceback(None))

    def _on_snapshot(
        self, connection: sqlite3.Connection, work: Callable[[Log], T], fetched: Fetched | None = None
    ) -> T:
        with self.segments.pinned(), self.segments.results.reading(), snapshot(connection) as sql:
            return work(Log(sql, self.segments, fetched))

    async def _run(self, database: Database | ConnectionPool, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` in a thread of `database`, and convert its errors to StoreError.

        If it has changed the set of damaged segments, those who wait for `changes` are woken.
        """
        self._require_usable()
        try:
            return await database.start(work)
        except (UnusableError, OSError, sqlite3.Error) as error:
            raise self._failure(error) from error
        finally:
            if self._damaged != self.segments.damaged:
                self._damaged = self.segments.damaged
                self.changes.note()

    # Transactions

    async def commit(self, new: Sequence[Range], in_sync: InSyncSet | None, listed: Collection[int]) -> None:
        """Store ranges in the writer's thread, after checking which of their ids and keys sealed segments may have.

        See `SqliteJournal.commit` for the arguments.
        """

        def screen_and_store(connection: sqlite3.Connection) -> None:
            suspects = duplicate_screening.NO_SUSPECTS

            # `last_id` is "" while there are no segments. Sealing commits in this same thread, so no segment can gain
            # messages between this check and the transaction.
            if new and self.segments.last_id:
                suspects = self._on_snapshot(connection, lambda log: duplicate_screening.screen(log, new, listed))
            self._store(connection, new, in_sync, suspects)

        await self._write(screen_and_store)

    def commit_now(self, new: Sequence[Range], in_sync: InSyncSet | None) -> bool:
        """Commit a few records directly in the event loop's thread, if that will be quick, and return True.

        That saves the hand-over to the writer's thread. It returns False, having done nothing, if the disk has been
        slow, the last checkpoint has failed, the records are many or need more than an insert, or the writer is busy.
        The caller then uses `commit`.
        """
        if not self._is_disk_fast() or self._wal.error or not commit.is_short(new, self.segments.last_id):
            return False
        self._require_usable()
        try:
            # `is_short` has ruled out keys, and ids that a segment may have, so no record is a suspected duplicate.
            done = self._writer.run_here(
                lambda connection: self._store(connection, new, in_sync, duplicate_screening.NO_SUSPECTS)
            )
        except (UnusableError, OSError, sqlite3.Error) as error:
            raise self._failure(error) from error
        if done:
            # This commit has blocked the event loop for long. Noting the time keeps commits out of it for a while.
            if self._commit_s > STALL_FACTOR * self._short_s:
                self._stalled_s = time.perf_counter()
            self._checkpoint_if_due()
            self.changes.note()
        return done

    def _is_disk_fast(self) -> bool:
        """Return True if the recent commits allow one in the event loop's thread; see SHORT_S and STALL_FACTOR."""
        if time.perf_counter() - self._stalled_s < STALL_MEMORY_S:
            return False

        # One of the recent commits must have been fast, and the very last one not far too slow.
        return self._slow_commits < RECENT_COMMITS and self._commit_s <= LATE_FACTOR * self._short_s

    def _store(
        self,
        connection: sqlite3.Connection,
        new: Sequence[Range],
        in_sync: InSyncSet | None,
        suspects: duplicate_screening.Suspects,
    ) -> None:
        """Commit new records and the in-sync set (the replicas that must confirm each record) in one transaction.

        `suspects` are the ids and keys that a sealed segment may already have. If the disk is full and there is only an
        in-sync set to store, the stored set is flagged as outdated instead, and no error is raised.
        """
        limits = self.sizes if self.sealing else None  # Without limits, all messages become rows, and none a block.

        # On a full disk, new messages may use only part of the reserved space, so that removals still find room.
        has_messages = not _only_removals(new)
        reserve_share = MESSAGES_SHARE if has_messages else 1.0
        if has_messages and not self._reserve.may_replicate():
            raise OSError(errno.ENOSPC, "the rest of the disk is left to other programs")

        def store(log: LogWriter) -> Change:
            return commit.store(log, self.cache, new, in_sync, self._clock(), limits=limits, suspects=suspects)

        try:
            self._change(connection, store, share=reserve_share)
        except (OSError, sqlite3.Error) as error:
            # The flag is an empty file, so it needs no room. It tells the next start to distrust the stored set.
            is_only_in_sync_set = in_sync and not new
            if not (is_only_in_sync_set and is_full(error) and self.files.flag_outdated()):
                raise
            logger.warning(
                "there is no room for the in-sync set: the journal is marked as outdated", path=str(self._path)
            )
        else:
            if in_sync:
                self.files.clear_outdated_flag()

    async def new_incarnation(self) -> int:
        return await self.update(partial(metadata_tables.new_incarnation, address=self._address, draw=self._draw))

    async def update(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` in a transaction that changes no messages."""
        return await self._write(partial(self._transact, work=work))

    async def in_transaction(self, work: Callable[[LogWriter], T]) -> T:
        """Run `work` in a transaction. If that changes what `cache` has, it must return its Change."""
        return await self._write(partial(self._change, work=work))

    async def _write(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` in the writer's thread, then start the jobs that it has made due."""
        try:
            result = await self._run(self._writer, work)
        finally:
            self.changes.note()
        self._checkpoint_if_due()
        self.compactor.packer.wake()
        if self._must_wake_compactor:
            self._must_wake_compactor = False
            self.compactor.wake()
        return result

    def _change(self, connection: sqlite3.Connection, work: Callable[[LogWriter], T], share: float = 1.0) -> T:
        """Run `work` in a transaction. If it returns a Change, update the caches and notify the watchers of removals.

        On a full disk, the transaction may use the fraction `share` of the reserved disk space. `needs_scrub` is set
        when something was deleted, because free pages and the write-ahead log still contain it.
        """
        result = self._transact(connection, lambda _: work(LogWriter(connection, self.segments)), share)
        if isinstance(result, Change):
            self._publish_committed_change(connection, result)
        return result

    def _publish_committed_change(self, connection: sqlite3.Connection, change: Change) -> None:
        """Update the caches with the effects of a committed transaction, and notify the watchers of its removals."""
        if change.packed:  # Erasures have moved from rows into a page. Index it before the cache drops their ids.
            self.segments.erasures.load(connection)
            self.needs_scrub = True  # A scrub later clears deleted rows out of the SQLite file and its log.
        self.cache.apply(change)
        if change.erased:  # Cached query results may quote the erased messages.
            self.segments.results.discard_erased(change.erased)
        self._must_wake_compactor |= change.is_deferred  # The transaction has left work for the compactor.
        if change.removed:
            self.needs_scrub = True
            self.on_removed(change.removed)
        if change.expired_until:  # Retention has removed messages of the topic `default` up to this id.
            self.on_expired(change.expired_until)

    def _transact(
        self, connection: sqlite3.Connection, work: Callable[[sqlite3.Connection], T], share: float = 1.0
    ) -> T:
        """Run `work` in a transaction, and record how long that took.

        The durations decide whether the disk is fast enough for `commit_now`. On a full disk, the transaction may use
        the fraction `share` of the reserve, which is disk space that the journal holds back.
        """
        if not self._writer.in_place():
            raise UnusableError("the file is gone or was replaced")

        # The last checkpoint of the write-ahead log has failed. Repeat it first, with the reserve if the disk is full.
        # If it fails again, so does this transaction.
        if self._wal.error:
            self._reserve.cover(partial(self._wal.require, connection))
        began_s = time.perf_counter()
        self._commit_s = math.inf  # It stays so if the transaction fails.
        with self.disk.write():
            result = self._with_room(connection, partial(in_transaction, work=work), share)
        self._commit_s = time.perf_counter() - began_s
        self._slow_commits = 0 if self._commit_s <= self._short_s else self._slow_commits + 1
        self._on_commit(self._commit_s)
        self.flushed_ms = ids.now_ms()
        return result

    def _checkpoint_if_due(self) -> None:
        """Start a checkpoint in the writer's thread if one is due; do not wait for it."""
        if self._wal.is_due() and (self._checkpoint is None or self._checkpoint.done()):
            self._checkpoint = self._writer.start(self._timed_checkpoint)
            self._checkpoint.add_done_callback(self._checkpointed)

    def _timed_checkpoint(self, connection: sqlite3.Connection) -> None:
        with self.disk.write():
            self._wal.checkpoint(connection)

    def _checkpointed(self, checkpoint: "asyncio.Future[None]") -> None:
        """Log a failed checkpoint. Earlier commits are safe; the next write repeats it, and fails if it fails again."""
        if not checkpoint.cancelled() and (error := checkpoint.exception()):
            logger.warning("the journal's log could not be copied into its file", reason=str(error))
            self._failure(error)

    # Disk space

    def _database_bytes(self) -> int:
        return self.files.size_bytes()

    def why_full(self) -> str:
        """Return why clients should not add messages, or "" if there is room.

        Removals and peers may still use some of the headroom, and the reserve.
        """
        if not (self.is_in_memory or self._reserve.is_disk_full() or self._reserve.lacks_headroom()):
            return ""
        # With an archive, a lower retention would empty the bucket before it frees any of the disk.
        setting = "[archive] local_gb on this host" if self.segments.remote else "retention_gb on every host"
        return f"{DISK_FULL}: free space in {self._path.parent}, or set a lower {setting} and restart"

    async def wait_for_room(self) -> None:
        """Wait until the disk may have room to open the real journal instead of this copy in memory.

        If this journal is not such a copy, it waits forever.
        """
        if not self.is_in_memory:
            await asyncio.Future()

        # The disk seems to have room already, yet the opening has failed. An upgrade may need more, so do not retry at
        # once.
        if not self._reserve.is_disk_full():
            await asyncio.sleep(REOPEN_S)
        while self._reserve.is_disk_full():
            await asyncio.sleep(ROOM_S)

    async def scrub(self) -> bool:
        """Remove what the files still have of removed messages: free pages, and the write-ahead log.

        Returns: False if a long read, such as a backup, keeps the log from being emptied.
        """
        # Clear the flag first, so that a removal during this scrub can set it again.
        self.needs_scrub = done = False
        try:
            await self._shrink()
            # The check of the file's structure holds a long snapshot, during which the write-ahead log cannot be
            # emptied. Trying would only make commits wait.
            done = not self._checks_structure and await self._run(self._writer, self._empty_log)
        finally:
            if not done:
                self.needs_scrub = True
        return done

    def _empty_log(self, connection: sqlite3.Connection) -> bool:
        return self._reserve.cover(partial(self._wal.empty, connection))

    async def _shrink(self) -> None:
        """Give the database's free pages back to the file system, a few at a time so that commits get in between.

        It stops when none is left or a step frees none, as in a file that was created without auto-vacuum.
        """
        previously_free = sys.maxsize
        while 0 < (still_free := await self._write(partial(self._with_room, work=free_pages))) < previously_free:
            previously_free = still_free

    def _with_room(
        self, connection: sqlite3.Connection, work: Callable[[sqlite3.Connection], T], share: float = 1.0
    ) -> T:
        """Write to the database. On a full disk, empty the write-ahead log, and repeat with a share of the reserve."""
        if self.is_in_memory:
            raise OSError(errno.ENOSPC, "it is open for reads only")
        try:
            return work(connection)
        except sqlite3.Error as error:
            if not (is_full(error) and self._reserve.is_kept):
                raise
        self._empty_log(connection)
        with self._reserve.lent(share):
            return work(connection)

    # Damage

    async def check_database(self, *, share: float = 1.0) -> None:
        """Verify all messages in SQLite, and then the structure of the file. Raises StoreError on damage.

        It pauses between steps, so that verifying the messages takes only the fraction `share` of the elapsed time.
        """
        pacer = Pacer(1 / share - 1)  # the ratio of rest to work: with a share of 1/4, it rests 3 times as long
        check = MessageCheck()
        began_s = time.perf_counter()
        try:
            with self.files.checker() as checker, suspecting_damage():
                while await checker.start(check.step):
                    await asyncio.sleep(pacer.rest_s(time.perf_counter() - began_s))
                    began_s = time.perf_counter()
                # This check holds one long snapshot, so `scrub` must not try to empty the write-ahead log meanwhile.
                self._checks_structure = True
                await checker.start(sqlite_integrity_check.check_structure)
        except (UnusableError, OSError, sqlite3.Error) as error:
            raise self._failure(error) from error
        finally:
            self._checks_structure = False

    async def require_checked_catalog(self) -> None:
        """Verify the catalog of segments once, if it was too long to be verified when the journal was opened.

        Callers do this before any step by which damage in the catalog could spread, such as sending records to a peer.
        """

        def check(log: Log) -> None:
            with suspecting_damage():
                sqlite_integrity_check.check_catalog(log.sql)

        if not self._is_catalog_checked:
            async with self._checking_catalog:
                if not self._is_catalog_checked:
                    await self.in_background(check)
                    self._is_catalog_checked = True

    def _require_usable(self) -> None:
        if self.broken.is_set():
            raise StoreError(f"the journal is broken: {self.why}")

    def _failure(self, error: BaseException) -> StoreError:
        """Convert an error to a StoreError, and declare the journal broken if the error is final.

        An error is *final* if the file cannot be trusted after it, such as damage or a failed flush. A full disk or a
        lock fails only the one call.
        """
        if not is_final(error):
            cause = f"{DISK_FULL}, so " if is_full(error) and self.why_full() else ""
            return StoreError(f"{cause}the journal failed: {error}")
        if not self.why:  # Only the first final error is reported as the reason.
            self.why = f"{self._path}: {reason_of(error)}"

            # Note damage in the file itself, so that the next start knows of it. A file that has been deleted or
            # replaced meanwhile needs no repair.
            if is_damage(error) and self._writer.in_place():
                self.why += f"; {repair_advice(self.folder)}"
                self._writer.start(partial(remember_damage, reason=reason_of(error)))
        self.broken.set()
        return StoreError(f"the journal is broken: {self.why}")


def _only_removals(new: Sequence[Range]) -> bool:
    """Return True if all records are erasures, cut-offs, or messages of the URGENT_TOPICS."""
    for received in new:
        # A packed batch never has erasures or cut-offs, and is not unpacked to look at its topics.
        if type(received.records) is PackedRecords:
            return False
        for record in received.records:
            # Erasures and cut-offs have negative terms.
            if record.term >= 0 and record.topic not in URGENT_TOPICS:
                return False
    return True
