"""Runs the jobs that change segments, one at a time: settling, rewriting, indexing, merging, and deleting files."""

import asyncio
import contextlib
import math
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

import structlog

from common.errors import StoreError
from nodes.storage.log.writer import ChangedError, LogWriter
from nodes.storage.maintenance import merge_policy, patrol, settling
from nodes.storage.maintenance.indexing import Preloader, UnindexedSegments
from nodes.storage.maintenance.jobs import JobHost
from nodes.storage.maintenance.merge_planner import MergePlanner
from nodes.storage.maintenance.merge_policy import Merge
from nodes.storage.maintenance.pace import LargeMergePace, Pace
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
HELD_BACK_S = 0.25  # pause after which a large merge looks again whether ingestion is still heavy
RETRY_LARGE_S = 60.0  # pause before the next large merge after one has failed, as on a full disk
RELEASE_S = 30.0  # time for which `compact` waits for reads that keep space in use


class _LargeMerge(NamedTuple):
    """A merge that is under way. Its result is only in memory."""

    sources: Sequence[Segment]
    steps: "Iterator[NewSegment | None]"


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
        self._blocked_by = ""
        self.lock, self.error = asyncio.Lock(), ""
        self._planner = MergePlanner(journal, Tier.FILE, self._may_merge)
        self._large_pace = LargeMergePace(journal.last_arrival, lambda: asyncio.get_running_loop().time())
        self._large: _LargeMerge | None = None
        self._large_due_s, self._was_interrupted = -math.inf, False
        self._unindexed, self._indexed = UnindexedSegments(journal, Tier.FILE), 0
        self._preloader = Preloader()
        self._compactions: list[int] = []  # the last arrival that each running `compact` covers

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
        await self._settle_what_is_readable()
        await self._sealer.seal_all()
        await self._settle_what_is_readable()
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
            await self._journal.require_checked_catalog()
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
        """Do one merge, or one part of a large one; False if none is worth it. See `merge_policy`.

        Other jobs run between the parts, and under heavy ingestion other merges. If one of them changes a source, the
        large merge is given up, and the next one runs without pauses, as an eager one does.
        """
        is_held_back = bool(self._large) and not eager and not self._large_pace.allows(1)
        async with self.lock:
            with contextlib.suppress(ChangedError):  # the sealer has just finished one of the sources
                if self._large and not is_held_back:
                    if not await self._continue_large(self._large):
                        return True
                elif not (merge := await self._planner.next(eager=eager, allows_large=not is_held_back)):
                    await asyncio.sleep(HELD_BACK_S if is_held_back else 0)
                    return is_held_back
                elif merge.is_large:
                    if not eager and asyncio.get_running_loop().time() < self._large_due_s:
                        return False
                    self._large = _LargeMerge(merge.sources, await self._steps(merge))
                    if not (eager or self._was_interrupted):
                        return True
                    while self._large:  # with the lock, so that a trickle of erasures cannot undo it again and again
                        await self._continue_large(self._large)
                else:
                    await self._replace(merge.sources, await self._steps(merge))
        await self.sweep()
        return True

    async def add_index(self) -> bool:
        """Rewrite a file of an earlier version, which gives it a search index; False if none is left."""
        if not (segment := await self._unindexed.next()):
            return False
        self._indexed += 1
        await self._rewrite([segment.name], only_wasteful=False)
        await self.sweep()
        return True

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
        await self._journal.in_background(self._preloader.run)
        return True

    async def _index_claims(self) -> bool:
        async with self.lock:
            with contextlib.suppress(StoreError):  # the damage or the failure of the bucket is reported elsewhere
                return await settling.index_next_claims(self._journal)
        return False

    def _may_merge(self, segment: Segment) -> bool:
        """A compaction that merged each new segment would never end under steady writes."""
        return self._is_replaceable(segment) and segment.first_arrival <= max(self._compactions, default=math.inf)

    def _is_replaceable(self, segment: Segment) -> bool:
        is_damaged = segment.messages and segment.name in self._segments.damaged
        return not is_damaged and segment.name not in self._segments.unfinished

    async def _rewrite(self, names: Sequence[str], *, only_wasteful: bool = True) -> None:
        async with self.lock:
            entries = await self._journal.in_background(lambda log: [catalog.find(log.sql, name) for name in names])
            if sources := [
                segment
                for segment in entries
                if segment and (segment.mask or not only_wasteful) and self._is_replaceable(segment)
            ]:
                with contextlib.suppress(ChangedError):  # the sealer has just finished one of them
                    merge = merge_policy.rewrite_of(sources[0], self._journal.sizes)._replace(sources=sources)
                    await self._replace(sources, await self._steps(merge))

    async def _steps(self, merge: Merge) -> "Iterator[NewSegment | None]":
        """The steps that encode the visible rows of some files, for a thread. They need no snapshot."""
        journal = self._journal
        await journal.require_checked_catalog()
        if not (sources := [segment for segment in merge.sources if segment.messages]):
            return iter(())
        await self._sealer.load_pyarrow()
        from nodes.storage.maintenance import rewriting  # noqa: PLC0415
        from nodes.storage.segments import ordering  # noqa: PLC0415

        for segment in sources:  # damage must not be copied under a new checksum
            await journal.in_thread(partial(self._segments.verify, segment.name))
        readers = await journal.in_background(lambda log: list(map(log.file_reader, sources)))
        if merge.is_large:
            return rewriting.encode_large(readers, journal.sizes, self._rest)
        return rewriting.encode(ordering.in_segments(readers, journal.sizes), journal.sizes, self._rest)

    async def _continue_large(self, large: "_LargeMerge") -> bool:
        """Do the next step of the large merge; True if that has replaced its sources. Any error ends the merge."""
        (sources, steps), self._large = large, None
        entries = await self._journal.in_background(lambda log: [catalog.find(log.sql, old.name) for old in sources])
        self._was_interrupted = any(not now or now.mask != old.mask for now, old in zip(entries, sources, strict=True))
        if self._was_interrupted:
            return False
        try:
            if new := await self._journal.in_thread(partial(next, steps)):
                await self._replace(sources, iter([new]))
            else:
                self._large = large
        except StoreError:
            self._large_due_s = asyncio.get_running_loop().time() + RETRY_LARGE_S
            raise
        return bool(new)

    async def _replace(self, old: Sequence[Segment], steps: "Iterator[NewSegment | None]") -> None:
        """Replace files by the results of some steps. It holds one new file at a time."""
        journal, written = self._journal, list["NewSegment"]()
        while (new := await journal.in_thread(lambda: next(steps, False))) is not False:
            if isinstance(new, tuple):
                await journal.in_thread(partial(self._segments.write, new.segment.name, new.data))
                written.append(new._replace(data=b""))
        await journal.in_transaction(partial(_swap, old=old, written=written))


def _swap(log: LogWriter, old: Sequence[Segment], written: Sequence["NewSegment"]) -> None:
    entries = log.require_unchanged(old)
    for segment in entries:
        log.drop(segment.name)
    stale, has_claims = max(segment.stale for segment in entries), all(segment.has_claims for segment in entries)
    for _, segment, spans, sums in written:
        log.add(segment._replace(stale=stale, has_claims=has_claims), spans, sums)
