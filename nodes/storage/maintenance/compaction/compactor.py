"""Runs the background jobs that change segments, one at a time: settling, rewriting, indexing, merging and sweeping.

- *Settling* applies committed removals, by hiding erased and expired messages in the masks of segments. A segment is
  *stale* until retention's cut-offs have been applied to it.
- A *rewrite* replaces a file by one without its hidden rows. That is *urgent* if one of them is erased. `waste` is the
  share of hidden rows above which a file is rewritten, and a *purge* rewrites every file that has any.
- A *sweep* deletes the files that the catalog no longer lists.
- *Tidying* is the periodic pass that rewrites and sweeps. Merging and indexing are *spare* jobs, which can wait.
"""

import asyncio
import contextlib
import math
from collections.abc import Sequence
from functools import partial

import structlog

from common.errors import DamagedError, StoreError
from common.topics import has_blobs
from nodes.storage.log.writer import ChangedError
from nodes.storage.maintenance.compaction import deferred_removals, merge_policy
from nodes.storage.maintenance.compaction.erasure_packer import ErasurePacker
from nodes.storage.maintenance.compaction.file_replacement import LargeMerger, Replacement
from nodes.storage.maintenance.compaction.merge_planner import MergePlanner
from nodes.storage.maintenance.compaction.old_index_upgrades import Preloader, UnindexedSegments
from nodes.storage.maintenance.damage import file_checks
from nodes.storage.maintenance.job_interface import JobHost
from nodes.storage.maintenance.seal.sealer import Sealer
from nodes.storage.maintenance.throttling import URGENT_REST, Pace, RewritePace
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment, Tier

logger = structlog.get_logger()

TIDY_S = 5.0  # The segments are looked at no more often than this. Erasures within this time share a rewrite.
ROUND_S = 0.05  # Two rounds are at least this far apart, so that the commits of this time share a look-up.
BLOCKED_S = 1.0  # They are this far apart while a segment cannot be read.
WASTE = 1 / 8  # A segment is rewritten when more than this share of its rows has expired.
EXPIRED_S = 3_600.0  # At this interval, a purge also rewrites the segments with fewer expired rows.
HELD_BACK_S = 0.25  # After this pause, a large merge checks again whether ingestion is still heavy.
FAILURE_REST = 20  # The next attempt waits this many times as long as a failed one took, as under a disk quota.
LONGEST_REST_S = 60.0
RELEASE_S = 30.0  # `compact` waits this long for reads that keep space in use.


class Compactor:
    """Maintains the segments of a journal. All methods but `run` raise StoreError, and may then be called again.

    Attributes:
        lock: only its holder hides, replaces or drops sealed messages. So a job need not carry changes over.
        error: why the last rewrite or merge failed; "" if it succeeded.
        packer: runs beside these jobs.
    """

    def __init__(self, journal: JobHost, sealer: Sealer) -> None:
        self._journal = journal
        self._segments = journal.segments
        self._sealer = sealer
        self._prepare = partial(Replacement.prepare, journal, sealer, Pace(journal.last_arrival, journal.sleep).rest)
        self._urgent_pace = Pace(journal.last_arrival, journal.sleep, factor=URGENT_REST)
        self._rewrite_pace = RewritePace(lambda: len(journal.cache.erased))
        self._has_held_back = False  # True if the last background pass has put off an urgent rewrite
        self._compacting = 0  # the number of running calls of `compact`
        self._woken = asyncio.Event()
        self._sweeping = asyncio.Lock()  # Without it, two sweeps could take the other locks in opposite orders.
        self._blocked_by = ""  # why the last settling could not read a segment
        self._is_trimmed = False  # Cut-offs have emptied files. In a flood, their deletion cannot wait for TIDY_S.
        self.lock = asyncio.Lock()
        self.error = ""
        self._planner = MergePlanner(journal, Tier.FILE, self._may_merge)
        self._large = LargeMerger(journal, self._prepare)
        self._unindexed = UnindexedSegments(journal, Tier.FILE)
        self._indexed = 0  # the number of files that `add_index` has taken
        self._preloader = Preloader()
        self.packer = ErasurePacker(journal)
        self._compactions: list[int] = []  # the last arrival that each running `compact` covers

    def wake(self) -> None:
        """Note that a commit has deferred something."""
        self._woken.set()

    async def run(self) -> None:
        """Work until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._check_files_forever())
            tasks.create_task(self.packer.run())
            await self._work()

    async def _work(self) -> None:
        """Loop forever. Each round settles the removals, tidies up if that is due, and does one spare job."""
        clock = asyncio.get_running_loop().time
        changes = self._journal.changes
        tidied_s = -math.inf
        purged_s = clock()
        has_spare_work = False
        seen_changes = changes.count
        while True:
            self._woken.clear()
            await self._settle_what_is_readable()
            began_s = clock()
            try:
                # Tidy up every TIDY_S. Once in EXPIRED_S that is a purge, which tolerates no waste.
                if clock() - tidied_s >= TIDY_S:
                    is_purge = clock() - purged_s >= EXPIRED_S
                    tidied_s = clock()
                    seen_changes = changes.count
                    has_spare_work = await self._tidy(0 if is_purge else WASTE)
                    if is_purge:
                        purged_s = clock()
                    self.error = ""
                # Retention may have emptied whole files. In a flood, their space is needed before the next tidying.
                if self._is_trimmed:
                    await self._drop_empty(WASTE)
                if has_spare_work:
                    has_spare_work = await self._do_spare_job()
            except StoreError as error:
                if str(error) != self.error:
                    logger.warning("segments could not be rewritten", reason=str(error))
                self.error = str(error)
                has_spare_work = False
                # A failure, such as a full disk, would probably repeat. So put off the next tidying.
                rest_s = min(FAILURE_REST * (clock() - began_s), LONGEST_REST_S)
                next_tidy_s = clock() + rest_s
                tidied_s = max(tidied_s, next_tidy_s - TIDY_S)

            # Pause between rounds, and longer if an unreadable segment blocks the removals (`_blocked_by`). With
            # nothing left to do, sleep until the journal changes or a timer is due.
            await asyncio.sleep(BLOCKED_S if self._blocked_by and not has_spare_work else ROUND_S)
            if not has_spare_work and not self._blocked_by:
                await self._idle(seen_changes, next_tidy_s=tidied_s + TIDY_S, next_purge_s=purged_s + EXPIRED_S)

    async def _idle(self, seen_changes: int, *, next_tidy_s: float, next_purge_s: float) -> None:
        """Sleep until the next round is needed. `seen_changes` counts the journal's changes up to the last tidy."""
        clock = asyncio.get_running_loop().time

        # Some work needs no change of the journal: a failed or postponed rewrite, damaged files to recheck, files to
        # delete, or old segments that the planner has not looked at since the start.
        has_chores = (
            self.error
            or self._has_held_back
            or self._segments.damaged
            or self._segments.needs_sweep
            or (self._planner.has_unseen and self._segments.last_id)
        )
        # Without unfinished work, do not even wake for the periodic tidying: wait for a change of the journal, or for
        # the next purge. That way an idle node uses no CPU.
        if not has_chores and not self._woken.is_set():
            await self._journal.changes.wait(seen_changes, next_purge_s - clock())
        # Then wait until tidying is due. A commit with a removal sets `_woken`, which ends that wait early.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(next_tidy_s - clock()):
                await self._woken.wait()

    async def _do_spare_job(self) -> bool:
        """Do one step of the work that can wait; False if there is none until the journal changes."""
        # An operator's `compact` is running. A background merge in between would make its planner start all over.
        if self._compactions:
            return False
        if await self._index_claims():
            return True
        # The newest files, which large merges leave alone, get their search index first. For older ones merging comes
        # first, because a large merge gives them an index anyway.
        if self._indexed < self._journal.sizes.unmerged:
            return await self.add_index() or await self.merge()
        return await self.merge() or await self.add_index()

    async def _check_files_forever(self) -> None:
        """Check the files for damage and for leftovers in the background, again and again."""
        while True:
            with contextlib.suppress(StoreError):  # the other jobs report a journal that cannot be read
                await file_checks.compare_with_folder(self._journal, file_checks.STEP_S)
            await asyncio.sleep(TIDY_S)

    async def compact(self) -> None:
        """Seal the present rows if `sealing` is set, merge and rewrite, and return when the space is free."""
        self._compacting += 1
        try:
            await self._compact()
        finally:
            self._compacting -= 1

    async def _compact(self) -> None:
        """Do all maintenance at once: settle, seal, rewrite, merge and index, and then wait until the space is free.

        Only the messages that have arrived before the merging begins are merged, so this ends under steady writes.
        """
        await self._settle_what_is_readable()
        await self._sealer.seal_all()
        await self._settle_what_is_readable()
        await self.packer.pack()
        await self.rewrite()

        # Merge and index until nothing is left. The entry in `_compactions` limits that to what has arrived so far.
        arrival = self._journal.last_arrival()
        self._compactions.append(arrival)
        try:
            while await self.merge(eager=True) or await self.add_index():
                pass
        finally:
            self._compactions.remove(arrival)
            self._journal.changes.note()

        await self._recheck_strays()
        await self._wait_until_space_is_free()

    async def _recheck_strays(self) -> None:
        """Check the files that the catalog lacks (*strays*) now, so that the next sweep deletes the redundant ones."""
        next_checks_s = self._segments.strays
        # Each known stray is skipped until the time of its next check. Move all those times into the past.
        next_checks_s.update(dict.fromkeys(next_checks_s, -math.inf))
        await file_checks.compare_with_folder(self._journal, 0)  # without pauses

    async def _wait_until_space_is_free(self) -> None:
        """Give the disk space of removed messages back, and retry for up to RELEASE_S while a read still uses it.

        `sweep` deletes the obsolete segment files, and `scrub` shrinks the SQLite file and empties its write-ahead log.
        Each returns False while a read prevents that.
        """
        pause_s = 0.1
        for _ in range(int(RELEASE_S / pause_s)):
            if await self.sweep() and await self._journal.scrub():
                return
            await asyncio.sleep(pause_s)
        raise StoreError("a long read, such as a backup, keeps the space in use; it is freed when that read ends")

    async def settle(self) -> None:
        """Apply the pending removals, and resolve duplicates. An unreadable segment does not block the others."""
        try:
            if await self._journal.in_background(lambda log: log.pending.has_unresolved):
                async with self.lock:
                    await deferred_removals.resolve(self._journal)
        finally:
            await self.expire()

    async def expire(self) -> None:
        """Apply retention's pending cut-offs: delete the expired messages in SQLite, and hide those in segments.

        A segment is *stale* while a cut-off may cover rows that it still shows.
        """

        async def stale() -> list[Segment]:
            return await self._journal.in_background(lambda log: list(catalog.stale(log.sql)))

        await deferred_removals.expire_rows(self._journal)
        if await stale():
            await self._journal.require_checked_catalog()
            async with self.lock:
                async with self._sealer.filling:  # Wait until the sealer has no half-filled segment.
                    segments = await stale()
                await deferred_removals.expire_segments(self._journal, segments)

            # Files may be empty now, so have the background loop delete them at once.
            self._is_trimmed = True
            self.wake()
            # A message that was sent twice survives if only its first record has expired. Such messages have just been
            # moved from their segments back into SQLite, so run that part again.
            await deferred_removals.expire_rows(self._journal)

    async def rewrite(self, waste: float = 0, *, is_background: bool = False) -> None:
        """Rewrite each file that has erased rows, or more than the share `waste` of hidden ones.

        In the background, it leaves erased rows for later while more erasures are arriving, or while `compact` would
        have to wait for each rewrite. If a rewrite fails, its error is raised after the others are done.
        """
        if is_background:
            self._has_held_back = False
        await self._sealer.seal_wasteful_blocks(waste)
        failure = None
        for segment in await self._drop_empty(waste):
            # An urgent file still contains the text of erased messages.
            if is_background and segment.urgent and not has_blobs(segment.topic):  # Uploads wait for those of blobs.
                waits = self._rewrite_pace.must_wait(asyncio.get_running_loop().time(), is_busy=self._compacting > 0)
                if waits and not self._segments.reserve.is_disk_full():  # On a full disk, erasures need the space.
                    self._has_held_back = True
                    continue
                await self._settle_what_is_readable()  # New removals have had to wait for the previous rewrite.
            try:
                await self._rewrite([segment.name])
            except StoreError as error:
                failure = error
            await self.sweep()
        if failure:
            raise failure

    async def merge(self, *, eager: bool = False) -> bool:
        """Do one merge, or one step of a large one. Returns whether it is worth calling this again at once.

        While heavy ingestion holds a large merge back, it does other merges, or waits briefly. `eager` merges whatever
        can be merged, and is never held back.
        """
        is_held_back = not eager and self._large.must_wait()
        try:
            async with self.lock:
                has_merged = await self._merge_next(eager=eager, allows_large=not is_held_back)
        except (ChangedError, DamagedError):
            # The sealer has just finished an input, or one is damaged. The next plan allows for that.
            has_merged = True
        if not has_merged:
            await asyncio.sleep(HELD_BACK_S if is_held_back else 0)
        elif self._segments.needs_sweep:
            await self.sweep()
        return has_merged or is_held_back

    async def add_index(self) -> bool:
        """Rewrite a file that lacks the present search index, which gives it that; False if none is left.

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
        """Delete the files that jobs have dropped or abandoned. Return False if some must wait for a read to end.

        No job may write a file meanwhile, so this needs both the sealer's lock and the compactor's. The order in which
        it takes them depends on which job is running, so that neither job waits for the other.
        """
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
        """Delete the files that have no visible message left, and return the others that are due for a rewrite."""
        self._is_trimmed = False
        wasteful = await self._journal.in_background(lambda log: catalog.wasteful(log.sql, [Tier.FILE], waste))
        empty = [segment.name for segment in wasteful if not segment.messages]
        if empty:
            for start in range(0, len(empty), deferred_removals.EXPIRED):
                await self._rewrite(empty[start : start + deferred_removals.EXPIRED])
            await self.sweep()
        return [segment for segment in wasteful if segment.messages]

    async def _settle_what_is_readable(self) -> None:
        """Call `settle`, but only log and remember a failure, so that an unreadable segment stops no other job."""
        try:
            await self.settle()
        except StoreError as error:
            if str(error) != self._blocked_by:
                # A message that has merely arrived late is unresolved too, so this need not be about a removal.
                logger.warning("segments cannot be checked for duplicates and removals for now", reason=str(error))
            self._blocked_by = str(error)
        else:
            self._blocked_by = ""

    async def _tidy(self, waste: float) -> bool:
        """Recheck damaged files, sweep, rewrite wasteful files, and refresh the indexes in memory.

        Returns False if the journal has no segments, and so no spare jobs either.
        """
        for name in self._segments.damaged:  # an operator may have restored the file
            await self._journal.in_background(partial(file_checks.verify_listed, name=name))
        if self._segments.needs_sweep:
            await self.sweep()

        # `last_id` is the highest id in any segment, and "" if there is none.
        if not self._segments.last_id:
            return False
        await self._sealer.load_pyarrow()  # The import is slow, so do it before a commit needs it.
        await self.rewrite(waste, is_background=True)

        # Drop the forgotten idempotency keys from their index in memory, and load the search indexes of new files.
        await self._journal.in_background(lambda log: self._segments.claims.prune(log.sql))
        await self._journal.in_background(self._preloader.run)
        return True

    async def _index_claims(self) -> bool:
        async with self.lock:
            with contextlib.suppress(StoreError):  # the damage or the failure of the bucket is reported elsewhere
                return await deferred_removals.index_next_claims(self._journal)
        return False

    def _may_merge(self, segment: Segment) -> bool:
        """Return False for a segment newer than the running compactions, which would never end under steady writes."""
        return self._is_replaceable(segment) and segment.first_arrival <= max(self._compactions, default=math.inf)

    def _is_replaceable(self, segment: Segment) -> bool:
        is_damaged = segment.messages and segment.name in self._segments.damaged
        return not is_damaged and segment.name not in self._segments.unfinished

    async def _rewrite(self, names: Sequence[str], *, only_wasteful: bool = True) -> None:
        """Replace the named files by ones without their hidden rows. `only_wasteful` skips those that hide none."""
        async with self.lock:
            entries = await self._journal.in_background(lambda log: [catalog.find(log.sql, name) for name in names])
            listed = [segment for segment in entries if segment and self._is_replaceable(segment)]
            inputs = [segment for segment in listed if segment.mask or not only_wasteful]
            if not inputs:
                return
            self._require_room(inputs)
            with contextlib.suppress(ChangedError):  # The sealer has just finished one of them.
                # There are several inputs only if all are empty, so the first can decide how they are rewritten.
                merge = merge_policy.rewrite_of(inputs[0], self._journal.sizes)._replace(inputs=inputs)
                # A file with erased text is rewritten with fewer pauses, so that the text leaves the disk soon.
                if inputs[0].urgent:
                    replacement = await Replacement.prepare(self._journal, self._sealer, self._urgent_pace.rest, merge)
                else:
                    replacement = await self._prepare(merge)
                await replacement.finish()

    def _require_room(self, inputs: list[Segment]) -> None:
        """Raise StoreError if the disk has no room to rewrite these files. Encoding in vain takes most of a core."""
        lacking_bytes = self._segments.reserve.lacking_bytes(_visible_bytes(inputs))
        if lacking_bytes:
            raise StoreError(
                f"disk full, so removed messages stay in {inputs[0].name}: "
                f"free {math.ceil(lacking_bytes / 1e6) + 1} MB on the disk of {self._segments.folder.path}"
            )

    async def _start_large_rewrite(self, name: str) -> None:
        """Start rewriting a large file as a merge that runs in steps, unless such a merge is running already."""
        async with self.lock:
            segment = await self._journal.in_background(lambda log: catalog.find(log.sql, name))
            if segment and segment.messages and self._is_replaceable(segment) and not self._large.is_running:
                with contextlib.suppress(ChangedError):
                    merge = merge_policy.rewrite_of(segment, self._journal.sizes)
                    await self._large.start(merge, eager=bool(self._compactions))

    async def _merge_next(self, *, eager: bool, allows_large: bool) -> bool:
        """Advance the running large merge by a step, or else do or start the next merge.

        Return False if none is due.
        """
        if allows_large and self._large.is_running:
            await self._large.advance()
            return True
        merge = await self._planner.next(eager=eager, allows_large=allows_large)
        # On a full disk, a merge can wait.
        if not merge or not self._segments.reserve.has_room_for(_visible_bytes(merge.inputs)):
            return False
        if merge.is_large:
            return await self._large.start(merge, eager=eager)
        replacement = await self._prepare(merge)
        await replacement.finish()
        return True


def _visible_bytes(segments: Sequence[Segment]) -> int:
    return sum(segment.share(segment.size_bytes) for segment in segments)
