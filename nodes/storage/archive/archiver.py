"""Keeps a node in step with the archive: reads manifests, adopts their objects, and uploads if this node leads."""

import asyncio
import contextlib
import itertools
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import NamedTuple

import structlog

from common import ids
from common.errors import StoreError
from common.protocol.admin import ArchiveReport
from common.protocol.messages import REASON_CHARACTERS
from nodes.storage import tables
from nodes.storage.archive import copies, manifest, slots, uploads
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head, Slot
from nodes.storage.archive.slots import PendingSlot
from nodes.storage.archive.uploader import Uploader
from nodes.storage.log import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.pace import Pace
from nodes.storage.segments.steps import STEP_BYTES
from nodes.storage.sqlite import SqliteJournal
from nodes.storage.values import Size, Stored, covers

logger = structlog.get_logger()

POLL_S = 3.0  # pause between two rounds without work; each costs two requests
ERASURE_S = 0.25  # interval in which that pause looks for new erasures, which end it
GRACE_S = 30.0  # for which a replaced object stays in the bucket: many rounds, so that nodes have its successor
SETTLE_S = 3.0  # minimum age of records that move into the archive, so that the feeder of the map has read them
BEHIND_S = (
    30.0  # for which the archive and this node may lack records or erasures of each other, before that is a problem
)
LATE_S = 300.0  # by which an upload may be overdue, before that is a problem
SMALL_BYTES = 100_000  # a smaller `local_bytes` does not make uploads more frequent
SAMPLES = 2_400  # version vectors that are remembered, one each round: two hours

_BACKLOG = f"""SELECT total(content_bytes * messages / length), total(size_bytes * messages / length), total(messages)
    FROM segments WHERE {catalog.LOCAL}"""  # noqa: S608 (a constant)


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
    """

    is_in_sync: Callable[[], bool]
    leads: Callable[[Mapping[int, int]], Awaitable[bool]]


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
        bucket, limits: the archive.
        role: the place of this node in its cluster.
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
        self._journal, self._bucket, self._limits, self._role = journal, bucket, limits, role
        self._clock, self._now_ms = clock, now_ms
        journal.local_bytes = limits.local_bytes
        self._uploader = Uploader(journal, bucket, limits.grace_s, clock)
        self._rest = Pace(journal.last_arrival, journal.sleep).rest
        self._round = asyncio.Lock()
        self._samples: deque[_Sample] = deque(maxlen=SAMPLES)
        self._turns = itertools.count()
        self._is_probed = False
        self._waiting_s: dict[str, float] = {}  # since when each listed object is known to be replaced
        self._covered_s = clock()  # when the journal last had all records of the archive
        self._current_ms = now_ms()  # when the archive last had all messages of the journal
        self._unpublished_since_s: float | None = None
        self._unexplained: dict[
            int, int
        ] = {}  # the records for which this node has dropped messages without having them
        self._error = ""

    async def run(self) -> None:
        """Work until cancelled."""
        while True:
            erased, is_busy = len(self._journal.erased), False
            with contextlib.suppress(StoreError):
                is_busy = await self.step()
            ends_s = self._clock() + (0 if is_busy else POLL_S)
            while self._clock() < ends_s and erased == len(self._journal.erased):
                await asyncio.sleep(ERASURE_S)

    async def flush(self) -> None:
        """Archive the present messages now if this node leads, adopt all uploads, and trim; raises StoreError."""
        sample = await self._sample()
        while await self.step(flushed=sample.vector):
            pass

    async def step(self, *, flushed: Mapping[int, int] | None = None) -> bool:
        """Do one round of work; True if there may be more at once. Raises StoreError."""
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

    def report(self, size: Size) -> ArchiveReport:
        """The state of the archive as this node knows it, given the size of its journal."""
        waiting = size.messages - size.archived_messages
        lag_s = max(self._now_ms() - self._current_ms, 0) / 1_000 if waiting else 0.0
        return ArchiveReport(
            messages=size.archived_messages,
            size_bytes=size.archived_bytes,
            copied_bytes=self._journal.segments.history_bytes,
            waiting=waiting,
            lag_s=max(lag_s, self._unpublished_s()),
            requests=self._bucket.requests,
            received_bytes=self._bucket.received_bytes,
            problem=self._problem(lag_s)[:REASON_CHARACTERS],
        )

    def _unpublished_s(self) -> float:
        """For how long the journal has had erasures that the archive lacks."""
        return 0.0 if self._unpublished_since_s is None else self._clock() - self._unpublished_since_s

    def _problem(self, lag_s: float) -> str:
        if problem := self._error or self._bucket.failure or self._journal.segments.lost:
            return problem
        if self._clock() - self._covered_s > BEHIND_S:
            if self._unexplained:
                return f"messages were removed from {self._bucket.url} without this node: does another cluster use it?"
            return (
                f"{self._bucket.url} has records that this node lacks; if no node has them, "
                "run `threefold restore` with this URL, or use another prefix"
            )
        if lag_s > self._limits.interval_s + LATE_S or self._unpublished_s() > BEHIND_S:
            return "the first listed node does not upload" if self._journal.sealing else "this node does not seal"
        return ""

    async def _work(self, flushed: Mapping[int, int] | None) -> bool:
        sample = await self._sample()
        try:
            head = await self._read_manifests()
        finally:
            await self._note_progress(sample)
        self._bucket.failure = ""
        settled = self._settled() if flushed is None else flushed
        is_in_step, is_trimmed, failure = False, True, None
        try:
            # A flush adopts whatever has arrived, but uploads only up to its start, so that it ends under load.
            is_in_step = await self._follow(head, settled if flushed is None else sample.vector)
            is_trimmed = await self._trim()
        except StoreError as error:  # erasures are still published, and uploads go on if only the trim failed
            failure = error
        if not self._is_probed:
            await asyncio.to_thread(self._bucket.probe)
            self._is_probed = True
        if not await self._role.leads(sample.vector):
            self._uploader.step_down()
        elif covers(sample.vector, head.vector) and self._journal.sealing:
            jobs = [partial(self._uploader.publish, head)]
            if is_in_step:
                jobs += [partial(self._uploader.rewrite, head), partial(self._uploader.sweep, head)]
                if flushed is not None or await self._is_due(head):
                    jobs.append(partial(self._uploader.upload, head, settled, self._time_of))
            for _ in jobs:  # in turn, so that a stream of erasures does not hold up the uploads
                if await jobs[next(self._turns) % len(jobs)]():
                    return True
        if failure:
            raise failure
        return not is_trimmed

    # Time

    async def _sample(self) -> _Sample:
        taken_s, taken_ms, was_in_sync = self._clock(), self._now_ms(), self._role.is_in_sync()
        vector = await self._journal.in_archiver(lambda log: tables.vector(log.sql))
        sample = _Sample(taken_s, taken_ms if was_in_sync and self._role.is_in_sync() else 0, vector)
        if self._samples and vector == self._samples[-1].vector:  # keep its age, and note that it still holds
            last = self._samples.pop()
            sample = last._replace(complete_ms=max(sample.complete_ms, last.complete_ms))
        self._samples.append(sample)
        return sample

    async def _note_progress(self, sample: _Sample) -> None:
        """Compare the journal with the last known manifest, for the report."""
        head = await self._journal.in_archiver(lambda log: slots.head(log.sql))
        if not head.number or not await self._journal.in_archiver(partial(uploads.has_erasures, after=head.removals)):
            self._unpublished_since_s = None
        elif self._unpublished_since_s is None:
            self._unpublished_since_s = self._clock()
        self._current_ms = max(head.until_ms, self._time_of(head.vector)) or self._current_ms
        if covers(sample.vector, self._unexplained):
            self._unexplained = {}
        if covers(sample.vector, head.vector) and not self._unexplained:
            self._covered_s = self._clock()

    def _settled(self) -> dict[int, int]:
        """The records that have been here for `settle_s`."""
        until_s = self._clock() - self._limits.settle_s
        return next((sample.vector for sample in reversed(self._samples) if sample.taken_s <= until_s), {})

    def _time_of(self, vector: Mapping[int, int]) -> int:
        """The last time at which a vector covered the whole log; 0 if it is unknown."""
        complete = (sample for sample in reversed(self._samples) if sample.complete_ms)
        return next((sample.complete_ms for sample in complete if covers(vector, sample.vector)), 0)

    async def _is_due(self, head: Head) -> bool:
        """True if the segments outside the archive would fill an object or half of the disk, or have waited long."""
        content, size, messages = await self._journal.in_archiver(lambda log: log.sql.execute(_BACKLOG).fetchone())
        sizes, limits = self._journal.sizes, self._limits
        is_full = (
            messages >= sizes.segment_rows
            or content >= sizes.segment_bytes
            or 2 * size > max(limits.local_bytes, SMALL_BYTES)
        )
        return bool(is_full or abs(self._now_ms() - head.uploaded_ms) >= 1_000 * limits.interval_s)

    # From the manifests to the catalog

    async def _read_manifests(self) -> Head:
        """Store the new manifests, after checking that the bucket still has the last known one."""

        async def read(number: int) -> ArchiveManifest | None:
            return await asyncio.to_thread(manifest.read, self._bucket, self._journal.cluster_name, number)

        head = await self._journal.in_archiver(lambda log: slots.head(log.sql))
        if head.number and not ((known := await read(head.number)) and known.head == head):
            if not await self._journal.in_transaction(lambda log: slots.forget(log.sql)):
                self._bucket.failure = f"{self._bucket.url} is not the archive that has this node's history"
                raise StoreError(f"{self._bucket.failure}: its manifest {head.number} is missing or differs")
            head = Head()
        while new := await read(head.number + 1):
            self._uploader.replaced(await self._journal.in_transaction(partial(slots.note, manifest=new)))
            head = new.head
        return head

    async def _follow(self, head: Head, vector: Mapping[int, int]) -> bool:
        """Make the catalog agree with the manifests as far as the records up to a vector allow; True if it does."""
        number, is_in_step = 0, True
        while pending := await self._journal.in_archiver(partial(slots.next_pending, after=number)):
            slot, number = pending.slot, pending.slot.number
            is_settled = await self._replace(head, pending) if pending.listed not in ("", slot.name) else True
            if is_settled and slot.segment and (pending.is_moving or not pending.listed):
                has_all = all(vector.get(span.origin, 0) >= span.upto for span in slot.spans)
                if is_settled := has_all and self._journal.sealing:
                    await self._adopt(slot, slot.segment, is_listed=bool(pending.listed))
            if is_settled:
                await self._journal.in_transaction(partial(slots.settle, slot=slot))
            is_in_step &= is_settled
        return is_in_step

    async def _adopt(self, slot: Slot, segment: Segment, *, is_listed: bool) -> None:
        """Move this node's copies of the messages of a slot into its object."""
        journal = self._journal
        await self._download(segment.name)
        async with journal.sealer.paused():  # it would rewrite the segments that are being emptied
            if not is_listed:
                await journal.in_transaction(partial(slots.list_hidden, slot=slot, segment=segment))
            row_bytes = await journal.in_archiver(lambda log: log.reader(segment).row_bytes())
            step = max(1, min(journal.sizes.step_rows, STEP_BYTES // row_bytes))
            for start in range(0, segment.length, step):
                rows = range(start, min(start + step, segment.length))
                archived = await journal.in_archiver(partial(self._read_rows, segment=segment, rows=rows))
                await journal.in_transaction(partial(slots.move, name=segment.name, rows=rows, archived=archived))
        await journal.sealer.drop_empty()
        await self._trim()

    def _read_rows(self, log: Log, segment: Segment, rows: range) -> list[Stored]:
        """Some archived messages. It also decodes this node's copies, so that the transaction finds them cached."""
        self._rest()
        archived = log.reader(segment).stored(rows)
        log.without_archive().get([stored.record.id for stored in archived])
        return archived

    async def _replace(self, head: Head, pending: PendingSlot) -> bool:
        """List the new object of a slot; False while this node waits for the erasures or cut-offs behind it."""
        journal, (slot, listed, _) = self._journal, pending
        _, lacking = await journal.in_archiver(partial(slots.visible_in, listed=listed, slot=slot))
        # It cannot apply them once the old object is deleted, and may never get them if their node is lost.
        may_wait = self._clock() - self._waiting_s.setdefault(listed, self._clock()) < self._limits.grace_s
        if lacking and may_wait and await asyncio.to_thread(self._bucket.size, listed) is not None:
            return False
        self._waiting_s.pop(listed, None)
        checksums: list[tuple[str, int]] | None = [] if lacking else None
        if segment := slot.segment:
            if journal.segments.has_copy(listed):
                await self._download(segment.name)
            if lacking:
                checksums = await journal.in_archiver(lambda log: uploads.checksums(log.file_reader(segment)))
        await journal.in_transaction(partial(slots.replace, listed=listed, slot=slot, checksums=checksums))
        if lacking:
            logger.warning("the archive has removed messages before this node learned why", messages=lacking)
            self._unexplained = head.removals
        return True

    async def _download(self, name: str) -> None:
        if not self._journal.segments.has_copy(name):
            data = await asyncio.to_thread(manifest.download, self._bucket, name)
            await self._journal.in_archiver(partial(copies.keep, name=name, data=data))

    async def _trim(self) -> bool:
        trim = partial(copies.trim, bucket=self._bucket, limit_bytes=self._limits.local_bytes)
        return await self._journal.in_archiver(trim)
