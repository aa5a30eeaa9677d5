"""Runs the jobs that change segments, one at a time: settling, rewriting, indexing, merging, and deleting files."""

import asyncio
import contextlib
import math
from collections.abc import Sequence
from functools import partial

import structlog

from common.errors import DamagedError, StoreError
from nodes.storage.log.writer import ChangedError
from nodes.storage.maintenance.compaction import merge_policy, settling
from nodes.storage.maintenance.compaction.indexing import Preloader, UnindexedSegments
from nodes.storage.maintenance.compaction.merge_planner import MergePlanner
from nodes.storage.maintenance.compaction.packer import ErasurePacker
from nodes.storage.maintenance.compaction.replacing import LargeMerger, Replacement
from nodes.storage.maintenance.damage import patrol
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.maintenance.pace import URGENT_REST, Pace, RewritePace
from nodes.storage.maintenance.seal.sealer import Sealer
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier

logger = structlog.get_logger()

TIDY_S = 5.0  # least pause between two looks at the segments; erasures within this time share a rewrite
ROUND_S = 0.05  # least pause between two rounds, so that the commits of this time share a look-up
BLOCKED_S = 1.0  # that pause while a segment cannot be read
WASTE = 1 / 8  # share of expired rows at which a segment is rewritten,
EXPIRED_S = 3_600.0  # and the interval in which all others with expired rows are
HELD_BACK_S = 0.25  # pause after which a large merge looks again whether ingestion is still heavy
RELEASE_S = 30.0  # time for which `compact` waits for reads that keep space in use


class Compactor:
    """Maintains the segments of a journal. All methods but `run` raise StoreError, and may then be called again.

    Attributes:
        lock: only its holder hides, replaces or drops sealed messages. So a job need not carry changes over.
        error: why the last rewrite or merge failed; "" if it succeeded.
        packer: runs beside these jobs.
    """

    def __init__(self, journal: JobHost, sealer: Sealer) -> None:
        self._journal, self._segments, self._sealer = journal, journal.segments, sealer
        self._prepare = partial(Replacement.prepare, journal, sealer, Pace(journal.last_arrival, journal.sleep).rest)
        self._urgent_pace = Pace(journal.last_arrival, journal.sleep, factor=URGENT_REST)
        self._rewrite_pace, self._has_held_back = RewritePace(lambda: len(journal.cache.erased)), False
        self._compacting = 0  # the number of running calls of `compact`
        self._woken = asyncio.Event()
        self._sweeping = asyncio.Lock()  # two sweeps could take the other locks in opposite orders
        self._blocked_by = ""
        self._is_trimmed = False  # a topic has lost segments, which a flood cannot leave for the next TIDY_S
        self.lock, self.error = asyncio.Lock(), ""
        self._planner = MergePlanner(journal, Tier.FILE, self._may_merge)
        self._large = LargeMerger(journal, self._prepare)
        self._unindexed, self._indexed = UnindexedSegments(journal, Tier.FILE), 0
        self._preloader = Preloader()
        self.packer = ErasurePacker(journal)
        self._compactions: list[int] = []  # the last arrival that each running `compact` covers

    def wake(self) -> None:
        """Note that a commit has deferred something."""
        self._woken.set()

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._patrol())
            tasks.create_task(self.packer.run())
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
                if self._is_trimmed:
                    await self._drop_empty(WASTE)
                is_busy = is_busy and await self._do_spare_job()
            except StoreError as error:
                if str(error) != self.error:
                    logger.warning("segments could not be rewritten", reason=str(error))
                self.error, is_busy = str(error), False
            await asyncio.sleep(BLOCKED_S if self._blocked_by and not is_busy else ROUND_S)
            if is_busy or self._blocked_by:
                continue
            has_chores = self.error or self._has_held_back or self._segments.damaged or self._segments.needs_sweep
            has_chores = has_chores or (self._planner.has_unseen and self._segments.last_id)
            if not (has_chores or self._woken.is_set()):
                await changes.wait(seen, purged_s + EXPIRED_S - clock())
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(tidied_s + TIDY_S - clock()):
                    await self._woken.wait()

    async def _do_spare_job(self) -> bool:
        """Do one step of the work that can wait; False if there is none until the journal changes."""
        if self._compactions:  # the planner would begin again after each call that is not eager
            return False
        is_recent = self._indexed < self._journal.sizes.unmerged  # a large merge gives older files an index anyway
        jobs = (self.add_index, self.merge) if is_recent else (self.merge, self.add_index)
        return await self._index_claims() or await jobs[0]() or await jobs[1]()

    async def _patrol(self) -> None:
        while True:
            with contextlib.suppress(StoreError):  # the other jobs report a journal that cannot be read
                await patrol.look_over(self._journal, patrol.STEP_S)
            await asyncio.sleep(TIDY_S)

    async def compact(self) -> None:
        """Seal the present rows if `sealing` is set, merge and rewrite, and return when the space is free."""
        self._compacting += 1
        try:
            await self._compact()
        finally:
            self._compacting -= 1

    async def _compact(self) -> None:
        await self._settle_what_is_readable()
        await self._sealer.seal_all()
        await self._settle_what_is_readable()
        await self.packer.pack()
        await self.rewrite()
        self._compactions.append(arrival := self._journal.last_arrival())
        try:
            while await self.merge(eager=True) or await self.add_index():
                pass
        finally:
            self._compactions.remove(arrival)
            self._journal.changes.note()
        await patrol.look_over(self._journal, 0)
        for _ in range(int(RELEASE_S / 0.1)):
            if await self.sweep() and await self._journal.scrub():
                return
            await asyncio.sleep(0.1)
        raise StoreError("a long read, such as a backup, keeps the space in use; it is freed when that read ends")

    async def settle(self) -> None:
        """Apply the pending removals, and resolve duplicates. An unreadable segment does not block the others."""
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
            await self._journal.require_checked_catalog()
            async with self.lock:
                async with self._sealer.filling:  # so that none of them is half filled
                    segments = await stale()
                await settling.expire_segments(self._journal, segments)
            self._is_trimmed = True
            self.wake()
            await settling.expire_rows(self._journal)

    async def rewrite(self, waste: float = 0, *, is_background: bool = False) -> None:
        """Rewrite what has erased rows, or more than a share of expired ones.

        In the background, it leaves erased rows for later while more are arriving, or while a compaction would have to
        wait for each rewrite. If one fails, its error is raised after the others are done.
        """
        self._has_held_back = self._has_held_back and not is_background
        await self._sealer.seal_wasteful_blocks(waste)
        failure = None
        for segment in await self._drop_empty(waste):
            if is_background and segment.urgent:
                waits = self._rewrite_pace.must_wait(asyncio.get_running_loop().time(), is_busy=self._compacting > 0)
                if waits and not self._segments.reserve.is_disk_full():  # the next erasures need the space
                    self._has_held_back = True
                    continue
                await self._settle_what_is_readable()  # the last rewrite has kept that waiting
            try:
                await self._rewrite([segment.name])
            except StoreError as error:
                failure = error
            await self.sweep()
        if failure:
            raise failure

    async def merge(self, *, eager: bool = False) -> bool:
        """Do one merge, or one part of a large one; False if none is worth it. See `merge_policy`.

        While heavy ingestion holds a large merge back, it does other merges, or waits briefly.
        """
        is_held_back = not eager and self._large.must_wait()
        try:
            async with self.lock:
                has_merged = await self._merge_next(eager=eager, allows_large=not is_held_back)
        except (ChangedError, DamagedError):  # the sealer has just finished an input, or the next plan leaves one out
            has_merged = True
        if not has_merged:
            await asyncio.sleep(HELD_BACK_S if is_held_back else 0)
        elif self._segments.needs_sweep:
            await self.sweep()
        return has_merged or is_held_back

    async def add_index(self) -> bool:
        """Rewrite a file of an earlier version, which gives it the present search index; False if none is left.

        For a large file it only starts a large merge, and returns False until `merge` has finished that.
        """
        if self._large.is_running or not (segment := await self._unindexed.next()):
            return False
        self._indexed += 1
        if merge_policy.rewrite_of(segment, self._journal.sizes).is_large:
            await self._start_large_rewrite(segment.name)
        else:
            await self._rewrite([segment.name], only_wasteful=False)
        await self.sweep()
        return True

    async def sweep(self) -> bool:
        """Delete the files that jobs have dropped or abandoned; False if some have to wait for a read."""
        async with self._sweeping:
            async with self._sealer.lock:  # first, so that cut-offs are applied while this waits for a seal
                if not self.lock.locked():
                    async with self.lock:
                        return await self._sweep()
            async with self.lock, self._sealer.lock:  # sealing must not wait for another job, which may need the bucket
                return await self._sweep()

    async def _sweep(self) -> bool:
        await self._journal.in_writer(lambda _: None)  # waits for any transaction of a job that was cancelled
        return await self._journal.unpinned(lambda sql: self._segments.sweep(partial(catalog.find, sql)))

    async def _drop_empty(self, waste: float) -> list[Segment]:
        """Delete the files without messages; returns the other wasteful ones."""
        self._is_trimmed = False
        wasteful = await self._journal.in_background(lambda log: catalog.wasteful(log.sql, [Tier.FILE], waste))
        if empty := [segment.name for segment in wasteful if not segment.messages]:
            for start in range(0, len(empty), settling.EXPIRED):
                await self._rewrite(empty[start : start + settling.EXPIRED])
            await self.sweep()
        return [segment for segment in wasteful if segment.messages]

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
        await self.rewrite(waste, is_background=True)
        await self._journal.in_background(lambda log: self._segments.claims.prune(log.sql))
        await self._journal.in_background(self._preloader.run)
        return True

    async def _index_claims(self) -> bool:
        async with self.lock:
            with contextlib.suppress(StoreError):  # the damage or the failure of the bucket is reported elsewhere
                return await settling.index_next_claims(self._journal)
        return False

    def _may_merge(self, segment: Segment) -> bool:
        """False for a segment newer than the running compactions, which would never end under steady writes."""
        return self._is_replaceable(segment) and segment.first_arrival <= max(self._compactions, default=math.inf)

    def _is_replaceable(self, segment: Segment) -> bool:
        is_damaged = segment.messages and segment.name in self._segments.damaged
        return not is_damaged and segment.name not in self._segments.unfinished

    async def _rewrite(self, names: Sequence[str], *, only_wasteful: bool = True) -> None:
        async with self.lock:
            entries = await self._journal.in_background(lambda log: [catalog.find(log.sql, name) for name in names])
            if inputs := [
                segment
                for segment in entries
                if segment and (segment.mask or not only_wasteful) and self._is_replaceable(segment)
            ]:
                with contextlib.suppress(ChangedError):  # the sealer has just finished one of them
                    merge = merge_policy.rewrite_of(inputs[0], self._journal.sizes)._replace(inputs=inputs)
                    urgently = partial(Replacement.prepare, self._journal, self._sealer, self._urgent_pace.rest)
                    await (await (urgently if inputs[0].urgent else self._prepare)(merge)).finish()

    async def _start_large_rewrite(self, name: str) -> None:
        async with self.lock:
            segment = await self._journal.in_background(lambda log: catalog.find(log.sql, name))
            if segment and segment.messages and self._is_replaceable(segment) and not self._large.is_running:
                with contextlib.suppress(ChangedError):
                    merge = merge_policy.rewrite_of(segment, self._journal.sizes)
                    await self._large.start(merge, eager=bool(self._compactions))

    async def _merge_next(self, *, eager: bool, allows_large: bool) -> bool:
        if allows_large and self._large.is_running:
            await self._large.advance()
            return True
        if not (merge := await self._planner.next(eager=eager, allows_large=allows_large)):
            return False
        if merge.is_large:
            return await self._large.start(merge, eager=eager)
        await (await self._prepare(merge)).finish()
        return True
