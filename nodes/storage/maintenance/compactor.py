"""Runs the jobs that change segments, one at a time: settling, rewriting, merging, and deleting files."""

import asyncio
import contextlib
import math
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import structlog

from common.errors import StoreError
from nodes.storage.db.tables import RECENT_AFTER, meta_number
from nodes.storage.log.snapshot import Log
from nodes.storage.log.writer import ChangedError, LogWriter
from nodes.storage.maintenance import merge_policy, patrol, settling
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.maintenance.merge_search import MergeSearch
from nodes.storage.maintenance.pace import Pace
from nodes.storage.maintenance.sealer import Sealer
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier

if TYPE_CHECKING:
    from nodes.storage.maintenance.rewriting import NewSegment

logger = structlog.get_logger()

TIDY_S = 5.0  # least pause between two looks at the segments; erasures within this time share a rewrite
ROUND_S = 0.05  # least pause between two rounds, so that the commits of this time share a look-up
BLOCKED_S = 1.0  # that pause while a segment cannot be read
WASTE = 1 / 8  # share of expired rows at which a segment is rewritten,
EXPIRED_S = 3_600.0  # and the interval in which all others with expired rows are
RELEASE_S = 30.0  # time for which `compact` waits for reads that keep space in use


class Compactor:
    """Maintains the segments of a journal. All methods but `run` raise StoreError, and may then be called again.

    Attributes:
        lock: only its holder hides, replaces or drops sealed messages. So a job need not carry changes over.
        error: why the last rewrite or merge failed; "" if it succeeded.
    """

    def __init__(self, journal: JobHost, sealer: Sealer) -> None:
        self._journal, self._segments, self._sealer = journal, journal.segments, sealer
        self._rest = Pace(journal.last_arrival, journal.sleep).rest
        self._woken = asyncio.Event()
        self._search = MergeSearch(Tier.FILE)
        self._blocked_by = ""
        self.lock, self.error = asyncio.Lock(), ""

    def wake(self) -> None:
        """Note that a commit has deferred something."""
        self._woken.set()

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._patrol())
            await self._work()

    async def _work(self) -> None:
        clock, changes = asyncio.get_running_loop().time, self._journal.changes
        tidied_s, purged_s, is_busy, seen = -math.inf, clock(), False, changes.count
        while True:
            self._woken.clear()
            await self._settle_what_is_readable()
            try:
                if clock() - tidied_s >= TIDY_S:
                    is_purge, tidied_s, seen = clock() - purged_s >= EXPIRED_S, clock(), changes.count
                    is_busy = await self._tidy(0 if is_purge else WASTE)
                    purged_s, self.error = clock() if is_purge else purged_s, ""
                is_busy = is_busy and await self._do_spare_job()
            except StoreError as error:
                if str(error) != self.error:
                    logger.warning("segments could not be rewritten", reason=str(error))
                self.error, is_busy = str(error), False
            await asyncio.sleep(BLOCKED_S if self._blocked_by and not is_busy else ROUND_S)
            if is_busy or self._blocked_by:
                continue
            has_chores = self.error or self._segments.damaged or self._segments.needs_sweep
            if self._search.is_finished and not (has_chores or self._woken.is_set()):
                await changes.wait(seen, purged_s + EXPIRED_S - clock())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(tidied_s + TIDY_S - clock()):
                    await self._woken.wait()

    async def _do_spare_job(self) -> bool:
        """Do one step of the work that can wait; False if there is none until the journal changes."""
        return await self._index_claims() or await self.merge()

    async def _patrol(self) -> None:
        while True:
            with contextlib.suppress(StoreError):  # the other jobs report a journal that cannot be read
                await patrol.look_over(self._journal, patrol.STEP_S)
            await asyncio.sleep(TIDY_S)

    async def compact(self) -> None:
        """Seal the present rows if `sealing` is set, merge and rewrite, and return when the space is free."""
        await self._settle_what_is_readable()
        await self._sealer.seal_all()
        await self._settle_what_is_readable()
        await self.rewrite()
        while await self.merge(eager=True):
            pass
        await patrol.look_over(self._journal, 0)
        for _ in range(int(RELEASE_S / 0.1)):
            if await self.sweep() and await self._journal.scrub():
                return
            await asyncio.sleep(0.1)
        raise StoreError("a long read, such as a backup, keeps the space in use; it is freed when that read ends")

    async def settle(self) -> None:
        """Apply the pending removals, and resolve duplicates. A segment that cannot be read holds up only its own."""
        try:
            if await self._journal.in_background(lambda log: log.pending.has_unresolved):
                async with self.lock:
                    await settling.resolve(self._journal)
        finally:
            await self.expire()

    async def expire(self) -> None:
        """Apply the pending cut-offs."""

        async def stale() -> list[Segment]:
            return await self._journal.in_background(lambda log: list(catalog.stale(log.sql)))

        await settling.expire_rows(self._journal)
        if await stale():
            async with self.lock:
                async with self._sealer.lock:  # so that none of them is half filled
                    segments = await stale()
                await settling.expire_segments(self._journal, segments)
            await settling.expire_rows(self._journal)

    async def rewrite(self, waste: float = 0) -> None:
        """Rewrite what has erased rows, or more than a share of expired ones."""
        await self._sealer.seal_wasteful_blocks(waste)
        wasteful = await self._journal.in_background(lambda log: catalog.wasteful(log.sql, [Tier.FILE], waste))
        if empty := [segment.name for segment in wasteful if not segment.messages]:
            for start in range(0, len(empty), settling.EXPIRED):
                await self._rewrite(empty[start : start + settling.EXPIRED])
            await self.sweep()
        for segment in (segment for segment in wasteful if segment.messages):
            await self._rewrite([segment.name])
            await self.sweep()

    async def merge(self, *, eager: bool = False) -> bool:
        """Do one merge; False if none is worth it. See nodes.storage.maintenance.merge_policy."""

        def choose(log: Log) -> Sequence[Segment]:
            sizes, recent_after = self._journal.sizes, meta_number(log.sql, RECENT_AFTER)
            return self._search.next(
                log,
                lambda files: merge_policy.choose(
                    filter(self._is_replaceable, files), sizes, recent_after, eager=eager
                ),
                (sizes, self._segments.damaged, self._segments.unfinished),
                eager=eager,
            )

        async with self.lock:
            if sources := await self._journal.in_background(choose):
                with contextlib.suppress(ChangedError):  # the sealer has just finished one of them
                    await self._replace(sources)
        if sources:
            await self.sweep()
        return bool(sources)

    async def sweep(self) -> bool:
        """Delete the files that jobs have dropped or abandoned; False if some have to wait for a read."""
        async with self.lock, self._sealer.lock:
            await self._journal.in_writer(lambda _: None)  # waits for any transaction of a job that was cancelled
            return await self._journal.unpinned(lambda sql: self._segments.sweep(partial(catalog.find, sql)))

    async def _settle_what_is_readable(self) -> None:
        try:
            await self.settle()
        except StoreError as error:
            if str(error) != self._blocked_by:
                logger.warning("removed messages stay hidden in their segments for now", reason=str(error))
            self._blocked_by = str(error)
        else:
            self._blocked_by = ""

    async def _tidy(self, waste: float) -> bool:
        """Rewrite and sweep; False if there are no segments."""
        for name in self._segments.damaged:  # an operator may have restored the file
            await self._journal.in_background(partial(patrol.verify_listed, name=name))
        if self._segments.needs_sweep:
            await self.sweep()
        if not self._segments.last_id:
            return False
        await self._sealer.load_pyarrow()  # before a commit needs it
        await self.rewrite(waste)
        await self._journal.in_background(lambda log: self._segments.claims.prune(log.sql))
        return True

    async def _index_claims(self) -> bool:
        async with self.lock:
            with contextlib.suppress(StoreError):  # the damage or the failure of the bucket is reported elsewhere
                return await settling.index_next_claims(self._journal)
        return False

    def _is_replaceable(self, segment: Segment) -> bool:
        is_damaged = segment.messages and segment.name in self._segments.damaged
        return not is_damaged and segment.name not in self._segments.unfinished

    async def _rewrite(self, names: Sequence[str]) -> None:
        async with self.lock:
            entries = await self._journal.in_background(lambda log: [catalog.find(log.sql, name) for name in names])
            if sources := [
                segment for segment in entries if segment and segment.mask and self._is_replaceable(segment)
            ]:
                with contextlib.suppress(ChangedError):  # the sealer has just finished one of them
                    await self._replace(sources)

    async def _replace(self, old: Sequence[Segment]) -> None:
        """Replace files by new ones with their visible rows. It needs no snapshot, and holds one new file at a time."""
        journal, segments, written = self._journal, self._segments, list["NewSegment"]()
        if sources := [segment for segment in old if segment.messages]:
            await self._sealer.load_pyarrow()
            from nodes.storage.maintenance import rewriting  # noqa: PLC0415
            from nodes.storage.segments import ordering  # noqa: PLC0415

            for segment in sources:  # damage must not be copied under a new checksum
                await journal.in_thread(partial(segments.verify, segment.name))
            readers = await journal.in_background(lambda log: list(map(log.file_reader, sources)))
            encoded = rewriting.encode(ordering.in_segments(readers, journal.sizes), journal.sizes, self._rest)
            while new := await journal.in_thread(lambda: next(encoded, None)):
                await journal.in_thread(partial(segments.write, new.segment.name, new.data))
                written.append(new._replace(data=b""))
        await journal.in_transaction(partial(_swap, old=old, written=written))


def _swap(log: LogWriter, old: Sequence[Segment], written: Sequence["NewSegment"]) -> None:
    entries = log.require_unchanged(old)
    for segment in entries:
        log.drop(segment.name)
    stale, has_claims = max(segment.stale for segment in entries), all(segment.has_claims for segment in entries)
    for _, segment, spans, sums in written:
        log.add(segment._replace(stale=stale, has_claims=has_claims), spans, sums)
