"""Keeps a node in step with the archive: reads manifests, adopts their objects, and uploads if this node leads.

The work is done in *rounds*. A *manifest* lists one change to the bucket's objects, each in a numbered entry called a
*slot*. The *head* is the state of the archive after the latest manifest. To *adopt* an object is to show its messages
from it instead of from the node's own files. To *trim* is to delete local copies of objects. A *version vector* has the
highest sequence number of each origin, and so names a set of records. A bucket is *in doubt* if it may belong to
another data folder; nothing is written to it then.
"""

import asyncio
import contextlib
import itertools
import math
import sys
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import NamedTuple

import structlog

from common import ids
from common.errors import DamagedError, StoreError
from common.flow_control.batches import batched
from common.protocol.admin import ArchiveReport
from common.protocol.requests_and_replies import REASON_CHARACTERS
from nodes.storage.archive import local_segment_copies, manifest, manifest_checkpoints, manifest_state, upload_plans
from nodes.storage.archive.adopting_archived_segments import Adoption
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.archive.manifest_state import PendingSlot
from nodes.storage.archive.recent_messages_file import Unarchived
from nodes.storage.archive.uploader import Uploader
from nodes.storage.db.repair_advice import repair_advice
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import ChangedError
from nodes.storage.maintenance.compaction.merge_policy import FAN_IN
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Tier
from nodes.storage.value_types import DiskUsage, covers

logger = structlog.get_logger()

POLL_S = 3.0  # Rounds without work are this far apart, because each costs two requests.
ERASURE_S = 0.25  # New erasures are noticed at most this often. They end the pause between two rounds.
COPY_S = 0.2  # While nothing changes, two listings of the copies on the disk are this far apart for each copy.
CHECKPOINT_S = 600.0  # The next attempt waits this long after a checkpoint could not be made.
RECHECK_S = 15.0  # The next download waits this long after an object was found to be still damaged.
GRACE_S = 30.0  # A replaced object stays in the bucket for many rounds, so that all nodes have its successor.
SETTLE_S = 3.0  # Records move into the archive only at this age, so that the feeder of the map has read them.
BEHIND_S = 30.0  # It is a problem if the archive and this node lack records or erasures of each other for longer.
LATE_S = 300.0  # It is a problem if an upload is overdue by more than this.
WAVE_BYTES = 48_000_000  # An adoption downloads objects in waves of at most this size.
SMALL_BYTES = 100_000  # A smaller `local_bytes` than this does not make uploads more frequent.
SAMPLES = 2_400  # This many version vectors are remembered. At one for each round, they cover two hours.


class ArchiveLimits(NamedTuple):
    """How much a node keeps on its disk, and times in seconds; see the constants of this module.

    Attributes:
        local_bytes: limit on the segment files of a node.
        interval_s: between two uploads while too few messages arrive to fill a segment.
    """

    local_bytes: int
    interval_s: float
    grace_s: float = GRACE_S
    settle_s: float = SETTLE_S


class ArchiveRole(NamedTuple):
    """The place of a node in its cluster.

    Attributes:
        is_in_sync: returns whether it has every acknowledged message.
        leads: takes a version vector; returns whether the node is the uploader, once those records are confirmed.
        has_all_peers: returns whether every node of the cluster is in sync.
    """

    is_in_sync: Callable[[], bool]
    leads: Callable[[Mapping[int, int]], Awaitable[bool]]
    has_all_peers: Callable[[], bool] = lambda: True


class _Sample(NamedTuple):
    """The version vector of the journal at a moment.

    Attributes:
        taken_s: since when the journal has had it, by the monotonic clock.
        complete_ms: the last time at which it covered the whole log, in ms since 1970; 0 if the node was not in sync.
    """

    taken_s: float
    complete_ms: int
    vector: dict[int, int]


class Archiver:
    """Runs the archive's jobs of one node, one at a time.

    Args:
        journal: the journal of this node, which was opened with `bucket`.
        bucket, limits: the archive. If the bucket is in doubt, the node only follows its manifests.
        clock, now_ms: return seconds from any start, and milliseconds since 1970.
    """

    def __init__(
        self,
        journal: SqliteJournal,
        bucket: Bucket,
        limits: ArchiveLimits,
        role: ArchiveRole,
        *,
        clock: Callable[[], float] = time.monotonic,
        now_ms: Callable[[], int] = ids.now_ms,
    ) -> None:
        if bucket.doubt:  # The bucket's owner may delete any object, so all copies stay on the disk.
            limits = limits._replace(local_bytes=sys.maxsize)
        self._engine = journal.engine
        self._bucket = bucket
        self._limits = limits
        self._role = role
        self._clock = clock
        self._now_ms = now_ms
        journal.engine.local_bytes = limits.local_bytes
        self._uploader = Uploader(journal.engine, bucket, limits.grace_s, clock, role.has_all_peers)
        self._round = asyncio.Lock()
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES)
        self._turns = itertools.count()  # picks the uploader's next job, in rotation
        self._is_probed = False  # The bucket has passed the test of conditional puts.
        self._is_archive_lost = False  # The bucket no longer has the manifests on which this node's history relies.
        self._is_uploader = False
        self._erased = 0  # the number of erased ids that a round or `_publish_erasures` has handled
        # Since this time, a replaced object has been waiting for removals that this node lacks.
        self._behind_since_s: float | None = None
        self._covered_s = clock()  # when the journal last had all records of the archive
        self._current_ms = now_ms()  # when the archive last had all messages of the journal
        self._unpublished_since_s: float | None = None  # since when erasures have waited for a manifest
        # If an object was dropped before this node had the erasures behind that: the vector that includes them.
        self._unexplained: dict[int, int] = {}
        # A vector that includes the archive's last removal. `Head.removals` also grows with every ordinary message.
        self._last_removal: dict[int, int] | None = None
        self._objects_at_trim: catalog.Totals | None = None  # the size of all objects at the last trim
        self._next_trim_s = 0.0  # when a trim is due although nothing has changed
        self._error = ""  # why the last round failed
        self._recheck_at_s = -math.inf  # when damaged objects are next downloaded, to see if they were repaired
        self._flushed_at: int | None = None  # the number of the last manifest in the first round of the last flush

    @property
    def is_in_doubt(self) -> bool:
        return bool(self._bucket.doubt)

    async def run(self) -> None:
        """Run rounds until cancelled, with two side tasks that publish erasures and make checkpoints."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._publish_erasures())
            tasks.create_task(self._make_checkpoints())
            while True:
                erased_count = len(self._engine.erased)
                is_busy = False
                with contextlib.suppress(StoreError):  # `step` has logged it, and keeps it for the report.
                    is_busy = await self.step()
                await self._pause(0 if is_busy else POLL_S, erased_count)

    async def _pause(self, duration_s: float, erased_count: int) -> None:
        """Wait for `duration_s` between two rounds. A new erasure ends the wait, because it must reach the bucket soon.

        `erased_count` is the number of erased ids when the last round began. A different number shows a new erasure.
        """
        ends_s = self._clock() + duration_s
        while self._clock() < ends_s and erased_count == len(self._engine.erased):
            # Sleep for ERASURE_S, and then until the journal has changed. Waking at every commit would be costly.
            seen_changes = self._engine.changes.count
            await asyncio.sleep(ERASURE_S)
            if erased_count == len(self._engine.erased):
                await self._engine.changes.wait(seen_changes, ends_s - self._clock())

    async def _make_checkpoints(self) -> None:
        """Checkpoint the manifests periodically while this node is the uploader, without blocking its rounds."""
        last: int | None = None
        while True:
            seen = self._engine.changes.count
            await asyncio.sleep(POLL_S)
            try:
                if self._is_uploader:
                    last = await self.checkpoint(last)
            except StoreError as error:
                logger.warning("the manifests could not be summed up in a checkpoint", reason=str(error))
                await asyncio.sleep(CHECKPOINT_S)

            # An idle node sleeps here until its journal changes, which storing a new manifest also does.
            await self._engine.changes.wait(seen)

    async def checkpoint(self, last: int | None = None) -> int | None:
        """Write a checkpoint if enough manifests were added since the last one. Return the latest one's number.

        A checkpoint is one file with the combined content of all manifests up to its number, so that a new node need
        not read each. `last` is the previous result, or None. It saves listing the bucket while no checkpoint can be
        due.
        """
        engine, bucket = self._engine, self._bucket
        head_number = self._uploader.head.number
        object_count = await engine.in_background(lambda log: catalog.totals(log.sql, Tier.OBJECT).segments)
        interval = manifest_checkpoints.interval(object_count)
        if head_number - (last or 0) < interval:
            return last

        # One seems due, but another node may have written it. So look up the latest one in the bucket.
        stored_numbers = await engine.request(partial(manifest_checkpoints.numbers, bucket))
        last = max((number for number in stored_numbers if number <= head_number), default=0)
        if head_number - last < interval:
            return last

        combined = await local_segment_copies.read_sum(engine, bucket, head_number)
        await engine.request(partial(manifest_checkpoints.store, bucket, combined))
        return head_number

    async def _publish_erasures(self) -> None:
        """Publish new erasures while a round is running, so that they need not wait for a long upload."""
        while True:
            # `_erased` is how many erased ids have been dealt with. While there are no more, wait for a commit.
            if len(self._engine.erased) == self._erased:
                await self._engine.changes.wait(self._engine.changes.count)
            await asyncio.sleep(ERASURE_S)

            # The pause has let a burst of erasures gather. Between rounds (`_round` is free), the next one takes them.
            erased = len(self._engine.erased)
            if erased != self._erased and self._round.locked() and self._is_uploader:
                with contextlib.suppress(StoreError):  # the next round tries again, and reports the failure
                    self._erased = erased
                    await self._uploader.publish()

    async def flush(self) -> None:
        """Run rounds until all present messages are in the bucket, and this node shows them from there.

        Only the leading node uploads; the others just switch to the uploaded objects. Local copies are trimmed, too.
        Raises StoreError if a round fails, or if the work is incomplete because of damage or because the bucket may
        belong to another data folder (`doubt`).
        """
        sample = await self._sample()
        with contextlib.suppress(StoreError):  # the rounds report a failed bucket
            # Messages that may be duplicates cannot be uploaded until the compactor has checked them.
            await self._engine.compactor.settle()

        # The flush must end even while writes continue. So it uploads only the records in `sample`, which were here at
        # its start. It also rewrites only the objects that exist in its first round: resetting `_flushed_at` makes that
        # round store the number of the latest manifest there.
        self._flushed_at = None
        self._recheck_at_s = -math.inf  # Check damaged objects again at once, in case they have been repaired.
        while await self.step(flushed=sample.vector):  # `step` runs one round, and returns whether to run another.
            pass
        # All that could be done is done. Raise if anything was left out, so that the caller does not assume success.
        if damage := self._damage():
            raise DamagedError(damage)
        if self._bucket.doubt:
            raise StoreError(self._bucket.doubt)

        # If this node is the one that uploads, its damaged local files were left out. `require_intact` raises the error
        # for such a file.
        for name in self._engine.segments.damaged if self._is_uploader else ():
            self._engine.segments.require_intact(name)

    async def step(self, *, flushed: Mapping[int, int] | None = None) -> bool:
        """Run one round, and return whether more work may be due at once. A StoreError is logged, recorded and raised.

        During a flush, `flushed` is the journal's version vector at the start of that flush.
        """
        async with self._round:
            try:
                is_busy = await self._work(flushed)
            except StoreError as error:
                if str(error) != self._error:
                    logger.warning("the archive cannot be used", reason=str(error))
                self._error = str(error)
                raise
            self._error = ""
            return is_busy

    def report(self, size: DiskUsage) -> ArchiveReport:
        """Return the state of the archive as this node knows it, given the size of its journal."""
        waiting = size.messages - size.archived_messages
        lag_s = max(self._now_ms() - self._current_ms, 0) / 1_000 if waiting else 0.0
        return ArchiveReport(
            messages=size.archived_messages,
            size_bytes=size.archived_bytes,
            copied_bytes=self._engine.segments.history_bytes,
            waiting=waiting,
            lag_s=max(lag_s, self._unpublished_s()),
            requests=self._bucket.requests,
            received_bytes=self._bucket.received_bytes,
            problem=self._problem(lag_s)[:REASON_CHARACTERS],
            damaged_objects=len(self._engine.segments.lost),
            is_lost=self._is_archive_lost,
            doubt=self._bucket.doubt,
        )

    def _damage(self) -> str:
        """Return a sentence about one of the damaged objects, or "" if none is known."""
        lost = self._engine.segments.lost
        return lost[min(lost)] if lost else ""

    def _unpublished_s(self) -> float:
        """Return for how long the journal has had erasures that the archive lacks."""
        return 0.0 if self._unpublished_since_s is None else self._clock() - self._unpublished_since_s

    def _problem(self, lag_s: float) -> str:
        """Describe the most serious problem of the archive for the node's status, or return "" if there is none.

        `lag_s` is how far the archive is behind the journal.
        """
        if problem := self._error or self._bucket.failure or self._damage():
            return problem

        # The archive has had records that this node lacks for too long. `_unexplained` means that those records are
        # erasures or retention cut-offs, whose effect this node has already had to accept.
        if self._clock() - self._covered_s > BEHIND_S:
            if self._unexplained:
                return f"messages were removed from {self._bucket.url} without this node: does another cluster use it?"
            return (
                f"{self._bucket.url} has records that this node lacks; if no node has them, "
                f"{repair_advice(self._engine.folder)}, in a cluster with --without-peers; or use another prefix"
            )
        if self._bucket.doubt:
            return self._bucket.doubt

        # The archive is behind this node, in its messages or in its erasures.
        if lag_s > self._limits.interval_s + LATE_S or self._unpublished_s() > BEHIND_S:
            return "the first listed node does not upload" if self._engine.sealing else "this node does not seal"
        return ""

    async def _work(self, flushed: Mapping[int, int] | None) -> bool:
        """Do one round: read the new manifests, switch to their objects, trim, and run one job if this node uploads.

        A manifest lists one change to the bucket's objects, and `head` is the archive's state after the latest one. In
        a flush, `flushed` is the version vector at its start; otherwise it is None. Returns True if more work may be
        due.
        """
        is_flush = flushed is not None
        sample = await self._sample()
        try:
            async with self._uploader.lock:
                self._is_uploader = False
                head = await self._read_manifests(sample.vector)
                self._uploader.head = head
        finally:
            await self._note_progress(sample)
        self._bucket.failure = ""

        # A flush notes the manifest at its start, and does not rewrite later objects, so that it ends.
        if is_flush and self._flushed_at is None:
            self._flushed_at = head.number

        await self._probe_once()
        await self._decide_whether_to_upload(sample.vector, head)
        self._erased = len(self._engine.erased)
        has_published = self._is_uploader and await self._uploader.publish()

        # Follow the manifests, and trim the local copies. A failure is raised only at the end of the round. `settled`
        # covers the records that may move into the archive: normally those that are a few seconds old.
        settled = self._settled() if flushed is None else flushed
        await self._recheck_lost()
        # A flush adopts whatever has arrived, but uploads only up to its start, so that it ends under load.
        is_in_step, failure = await self._follow(head, None if is_flush else settled)
        try:
            await self._trim(is_flush=is_flush)
        except StoreError as error:  # Uploads go on if only the trim has failed.
            failure = failure or error

        # The uploader's jobs may run only if this node's catalog of segments agrees with the manifests.
        if self._is_uploader and is_in_step and await self._do_next_job(settled, is_flush=is_flush):
            return True
        if failure:
            raise failure
        return has_published and not is_flush

    async def _probe_once(self) -> None:
        """Test that the bucket supports create-only puts. That writes, so skip it if the bucket is in doubt."""
        if not self._is_probed and not self._bucket.doubt:
            await self._engine.request(self._bucket.probe)
            self._is_probed = True

    async def _decide_whether_to_upload(self, vector: Mapping[int, int], head: Head) -> None:
        """Decide whether this node uploads to the archive in this round, and note that in `_is_uploader`.

        Only the leading node does, and none if the bucket may belong to another data folder (`doubt`). `vector` says
        which records this node has, and `head.vector` which the archive has.
        """
        if self._bucket.doubt or not await self._role.leads(vector):
            self._uploader.step_down()  # `_is_uploader` is False already, because each round begins by resetting it.
        else:
            # Only a node with all archived records may upload. That also keeps out another cluster of the same name.
            # It must also be allowed to write segments (`sealing`).
            self._is_uploader = covers(vector, head.vector) and self._engine.sealing

    async def _recheck_lost(self) -> None:
        """Check whether the objects in `segments.lost`, which were found damaged or missing, still are.

        An object is removed from that list once neither the manifests nor the catalog name it, or once it can be
        downloaded intact, as after a repair. A few are tried each time, and a failure pauses that for RECHECK_S.
        """
        engine, segments = self._engine, self._engine.segments

        def unneeded(log: Log) -> set[str]:
            return {name for name in manifest_state.unlisted(log.sql, segments.lost) if not catalog.find(log.sql, name)}

        if segments.lost:
            segments.clear_damage(await engine.in_background(unneeded))
        if self._clock() >= self._recheck_at_s:
            try:
                for name in itertools.islice(segments.lost, local_segment_copies.AT_ONCE):
                    # A successful download removes the object from `lost`.
                    await engine.request(partial(local_segment_copies.download, engine, self._bucket, name))
            except DamagedError:
                self._recheck_at_s = self._clock() + RECHECK_S

    async def _trim(self, *, is_flush: bool) -> None:
        """Trim the copies if they exceed the limit, or if objects have changed; otherwise only from time to time."""
        engine = self._engine
        limit_bytes = self._limits.local_bytes
        files, objects = await engine.in_background(
            lambda log: (catalog.totals(log.sql, Tier.FILE), catalog.totals(log.sql, Tier.OBJECT))
        )

        # The local copies of objects (`history_bytes`) may use what the node's own files leave of the limit.
        is_full = engine.segments.history_bytes > max(limit_bytes - files.size_bytes, 0)
        if is_flush or is_full or objects != self._objects_at_trim or self._clock() >= self._next_trim_s:
            await local_segment_copies.trim(engine, self._bucket, limit_bytes)
            # A trim lists all copies, so the more there are, the longer the next one waits. Their number is estimated
            # from the share of the objects' bytes that is on this disk.
            estimated_copies = objects.segments * engine.segments.history_bytes // max(objects.size_bytes, 1)
            self._objects_at_trim = objects
            self._next_trim_s = self._clock() + estimated_copies * COPY_S

    async def _do_next_job(self, settled: Mapping[int, int], *, is_flush: bool) -> bool:
        """Run the uploader's jobs until one has done something; False if none has.

        Each call goes on with the job after the last one that ran, so a busy job cannot hold up the others. The
        DamagedError of a job is raised only if no other job had work.
        """
        jobs: list[Callable[[], Awaitable[bool]]] = [
            self._uploader.sweep,
            partial(self._upload, settled, is_flush=is_flush),
            partial(self._uploader.rewrite, flushed_at=self._flushed_at if is_flush else None),
            partial(self._uploader.merge, eager=is_flush),
            self._uploader.add_index,
        ]
        failure = None
        for _ in jobs:
            job = jobs[next(self._turns) % len(jobs)]
            try:
                if await job():
                    return True
            except DamagedError as error:
                failure = error
        if failure:
            raise failure
        return False

    async def _upload(self, settled: Mapping[int, int], *, is_flush: bool) -> bool:
        """Upload if a topic's files would fill an object, if all files take half of `local_bytes`, or if it is time.

        `settled` is the version vector of the records that may be uploaded. Returns True if it has uploaded something.
        """
        engine, limits = self._engine, self._limits
        upload = partial(self._uploader.upload, settled, self._time_of)

        # It is time: seal everything, and upload it however small it is. `abs` covers a clock that was set back.
        if is_flush or abs(self._now_ms() - self._uploader.head.uploaded_ms) >= 1_000 * limits.interval_s:
            await engine.sealer.seal_all()
            return await upload(only_full=False)

        # Otherwise, upload early only if the files take too much of the disk, or would fill an object.
        files, unarchived = await engine.in_background(
            lambda log: (catalog.totals(log.sql, Tier.FILE), Unarchived.of(log, engine.sizes))
        )
        is_urgent = 2 * files.visible_bytes > max(limits.local_bytes, SMALL_BYTES)
        if not (is_urgent or unarchived.is_full):
            return False
        # An upload must stop at the first message that is still in SQLite, so first seal the topics that lag behind.
        await engine.sealer.seal_all(unarchived.lagging)
        # Small (quiet) topics normally share one file in the bucket, the spool, instead of getting tiny objects. But
        # their messages then stay on the disk too. So if they are what fills the disk, no topic counts as quiet.
        quiet = () if is_urgent and unarchived.is_mostly_quiet else unarchived.quiet
        return await upload(only_full=not is_urgent, quiet=quiet)

    # Time

    async def _sample(self) -> _Sample:
        """Record the journal's present version vector with the time, and return that sample.

        The history of samples later tells which records are old enough to be uploaded, and how far the archive is
        behind.
        """
        taken_s = self._clock()
        taken_ms = self._now_ms()
        was_in_sync = self._role.is_in_sync()
        vector = await self._engine.in_background(lambda log: log.vector)

        # Only a node that was in sync throughout knows that the vector covered the whole log. The time 0 says it may
        # not.
        is_complete = was_in_sync and self._role.is_in_sync()
        sample = _Sample(taken_s, taken_ms if is_complete else 0, vector)
        # Nothing has arrived. Keep the old sample, whose time says how old its records are, and only extend
        # `complete_ms`.
        if self._samples and vector == self._samples[-1].vector:
            last = self._samples.pop()
            sample = last._replace(complete_ms=max(sample.complete_ms, last.complete_ms))
        self._samples.append(sample)
        return sample

    async def _note_progress(self, sample: _Sample) -> None:
        """Compare the journal with the last known manifest, and update the times that `report` uses."""
        head = await self._engine.in_background(lambda log: manifest_state.head(log.sql))

        # Track since when erasures have been waiting to be published in a manifest.
        has_unpublished = False
        if head.number:
            find_erasures = partial(upload_plans.has_erasures, after=head.removals)
            has_unpublished = await self._engine.in_background(find_erasures)
        if not has_unpublished:
            self._unpublished_since_s = None
        elif self._unpublished_since_s is None:
            self._unpublished_since_s = self._clock()

        # Track when the archive last had all messages of this journal. 0 means unknown, and keeps the old time.
        self._current_ms = max(head.until_ms, self._time_of(head.vector)) or self._current_ms

        # Track when this journal last had all records of the archive. That includes the removals in `_unexplained`, for
        # which an object was dropped before they had arrived here.
        if covers(sample.vector, self._unexplained):
            self._unexplained = {}
        if covers(sample.vector, head.vector) and not self._unexplained:
            self._covered_s = self._clock()

    def _settled(self) -> dict[int, int]:
        """Return the records that have been here for `settle_s`."""
        until_s = self._clock() - self._limits.settle_s
        return next((sample.vector for sample in reversed(self._samples) if sample.taken_s <= until_s), {})

    def _time_of(self, vector: Mapping[int, int]) -> int:
        """Return the last time at which a vector covered the whole log, or 0 if it is unknown."""
        complete = (sample for sample in reversed(self._samples) if sample.complete_ms)
        return next((sample.complete_ms for sample in complete if covers(vector, sample.vector)), 0)

    # From the manifests to the catalog

    async def _read_manifests(self, vector: Mapping[int, int]) -> Head:
        """Store the new manifests in the journal, and return the head of the last one.

        Raises:
            StoreError: the bucket is not the archive that has this node's history, or cannot be read.
        """

        async def read(number: int) -> ArchiveManifest | None:
            return await self._engine.request(partial(manifest.read, self._bucket, self._engine.cluster_name, number))

        head = await self._engine.in_background(lambda log: manifest_state.head(log.sql))
        if head.number:
            # Reading the last known manifest again reveals a replaced or unmounted archive before anything is deleted.
            known = await read(head.number)
            if not known or known.head != head:
                await self._forget_manifests(head)
                head = Head()
        self._is_archive_lost = False
        if self._last_removal is None or not head.number:  # The manifests of an earlier run may have had removals.
            self._last_removal = head.removals

        # Read the following manifests in order, until one does not exist yet.
        while new := await read(head.number + 1):
            if not head.number:  # A node without manifests skips ahead to the latest checkpoint, if there is one.
                latest = partial(manifest_checkpoints.latest, self._bucket, self._engine.cluster_name)
                new = await self._engine.request(latest) or new
            manifest.check_owner(self._bucket, new, self._engine.cluster_id.text, vector)
            if new.removals:
                self._last_removal = new.head.removals
            replaced_names = await self._engine.in_transaction(partial(manifest_state.note, manifest=new))
            self._uploader.replaced(replaced_names)
            head = new.head
        return head

    async def _forget_manifests(self, head: Head) -> None:
        """Delete this node's copies of the manifests, so that it starts afresh with the archive now in the bucket.

        The caller has found that `head`, the last manifest known here, is missing from the bucket or differs there.

        Raises:
            StoreError: messages of this node have already moved into the old archive, so it cannot start afresh.
        """
        is_forgotten = await self._engine.in_transaction(lambda log: manifest_state.forget(log.sql))
        if not is_forgotten:
            self._is_archive_lost = True
            self._bucket.failure = (
                f"{self._bucket.url} is not the archive that has this node's history: its manifest "
                f"{head.number} is missing or differs; {self._engine.segments.advice}"
            )
            raise StoreError(self._bucket.failure)

    async def _follow(self, head: Head, settled: Mapping[int, int] | None) -> tuple[bool, StoreError | None]:
        """Update this node's catalog to use the objects that the manifests list, wherever that is possible yet.

        Each pending change has a `slot`, the manifest entry that adds, replaces or removes one object, and `listed`,
        the old object that the catalog still uses for that slot, if any. Changes are adopted in groups, and a group
        must wait until this node has received all the records in its objects.

        `settled` is the version vector of the records that have been on this node for a few seconds. A newly uploaded
        object also waits until its records are among those. A flush passes None to skip that wait.

        Returns: whether the catalog now agrees with the manifests, apart from slots that are blocked by damage, and the
        first error that occurred, if any.
        """
        engine = self._engine
        is_in_step = True
        failure: StoreError | None = None
        self._uploader.held_up = []
        changes, vector = await engine.in_background(lambda log: (manifest_state.pending(log), log.vector))
        if covers(vector, head.removals) or not any(change.listed for change in changes):
            # `_may_drop` keeps a replaced object for a limited time, until this node has the archive's removals. It has
            # them all, or no object is being replaced, so reset that timer.
            self._behind_since_s = None
        for group in manifest_state.in_groups(changes):
            try:
                is_due = await self._may_adopt(group, head, vector, settled)
                is_adopted = is_due and await self._adopt(group)
                if not is_adopted:
                    is_in_step = False
            except DamagedError as error:  # The uploader goes on, and leaves the messages of these slots alone.
                self._uploader.held_up += group
                failure = failure or error
            except StoreError as error:
                is_in_step = False
                failure = failure or error
        if changes:
            await engine.compactor.sweep()
        return is_in_step, failure

    async def _may_adopt(
        self, group: list[PendingSlot], head: Head, vector: Mapping[int, int], settled: Mapping[int, int] | None
    ) -> bool:
        """Check whether this node may switch to a `group` of new archived objects, and read their messages from them.

        It must have all of their records, be allowed to use segments (`sealing`), and be able to drop the older objects
        that they replace. `vector` has the last sequence number of each origin in the journal. `settled` has those
        numbers as they were a few seconds ago, and is None if a flush skips that wait.
        """
        # `listed` is the older object that the catalog still has in a changed slot.
        replaced_names = [change.listed.name for change in group if change.listed]
        is_new_upload = not replaced_names

        # Adopting a new upload takes messages out of the node's own files, so its records must have settled. For any
        # other group, it is enough that they have arrived.
        available = vector
        if is_new_upload and settled is not None:
            available = settled
        for change in group:
            if any(available.get(span.origin, 0) < span.upto for span in change.slot.spans):
                return False
        if not self._engine.sealing:
            return False
        if is_new_upload:
            return True
        return await self._may_drop(replaced_names[0], head, vector)

    async def _may_drop(self, name: str, head: Head, vector: Mapping[int, int]) -> bool:
        """Check whether this node may stop using the object `name`, which a manifest has replaced.

        The successor may lack messages that were erased or have expired. So this returns False until the node's
        `vector` includes all removals of the archive. The wait is limited: the old object is deleted after `grace_s`,
        and the removals never arrive if the node that made them is lost.
        """
        if covers(vector, head.removals):
            return True
        if self._behind_since_s is None:
            self._behind_since_s = self._clock()
        may_wait = self._clock() - self._behind_since_s < self._limits.grace_s
        if may_wait and await self._engine.request(partial(self._bucket.size, name)) is not None:
            return False

        # The time is up, or the object is gone. The status reports a problem if the removals keep missing.
        if self._last_removal and not covers(vector, self._last_removal):
            logger.warning("the archive has removed messages before this node learned why", name=name)
            self._unexplained = self._last_removal
        return True

    async def _adopt(self, group: list[PendingSlot]) -> bool:
        """Switch to the new objects of a group, and drop those that they replace, in one transaction.

        Returns False if two attempts have failed, because the objects' messages were unsealed or were changing here.
        """
        engine = self._engine
        added = [(change.slot, change.slot.segment) for change in group if change.slot.segment]
        # Of two objects with one message, the one that is added first shows it. That must be the later upload.
        added.sort(key=lambda pair: pair[1].last_arrival, reverse=True)
        replaced = [change.listed for change in group if change.listed]
        # `is_remote` means that the disk has no copy of an object. If none of the replaced ones had a copy, their
        # successors get none either. Those in `downloaded` are verified below, which spares the trim a second download.
        keeps_copies = not replaced or not all(map(engine.segments.is_remote, replaced))
        downloaded = {segment.name for _, segment in added if engine.segments.is_remote(segment)}

        # A wave is as many new objects as are held in memory at once.
        waves = list(batched(added, lambda pair: pair[1].size_bytes, max_bytes=WAVE_BYTES, max_items=FAN_IN))
        # The first wave, usually the only one, is downloaded before the compactor's lock is taken.
        first_wave = waves[0] if waves else []
        first_content = await local_segment_copies.read(engine, self._bucket, [segment for _, segment in first_wave])

        async def switch() -> bool:
            """Prepare all new objects wave by wave, and commit the switch.

            Return False if messages must be sealed first.
            """
            adoption = Adoption(group)
            for wave in waves:
                if wave is first_wave:
                    content = first_content
                else:
                    content = await local_segment_copies.read(engine, self._bucket, [segment for _, segment in wave])
                if keeps_copies:
                    await local_segment_copies.keep(engine, content)
                for slot, segment in wave:
                    if not await engine.in_background(partial(adoption.add, slot=slot, segment=segment), content):
                        return False
            await engine.in_transaction(adoption.apply)
            return True

        # Try the switch; if it fails, seal the objects' topics and try once more.
        for _attempt in range(2):
            with contextlib.suppress(ChangedError):
                async with engine.compactor.lock:
                    if await switch():
                        break
            # An object can take over only messages that are sealed.
            await engine.sealer.seal_all({segment.topic for _, segment in added})
        else:
            return False
        # A node that was away may have found the replaced objects missing, and noted that as damage.
        engine.segments.clear_damage([segment.name for segment in replaced])
        with contextlib.suppress(StoreError):  # The compactor and the round repeat these steps, and report failures.
            await engine.compactor.expire()  # Cut-offs are applied now, while the disk has the copies.
            if keeps_copies and added:
                await engine.compactor.sweep()
                await local_segment_copies.trim(engine, self._bucket, self._limits.local_bytes, downloaded)
        return True
