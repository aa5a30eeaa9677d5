"""The jobs of the one node that writes to the bucket. Two at once are safe: only one can create each manifest.

A job's manifest is created only if no other process has created one since the job began. A sweeper creates one between
seeing an unlisted object and deleting it. So a paused uploader can never list an object that was swept.
"""

import asyncio
import itertools
import math
import secrets
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common.errors import DamagedError
from common.protocol.replication import Record
from common.telemetry import logs
from common.topics import is_internal
from nodes.storage.archive import copies, manifest, slots, spool, uploads
from nodes.storage.archive.bucket import PAGE_NAMES, Bucket
from nodes.storage.archive.manifest import (
    FORMAT,
    MERGE_FORMAT,
    SPOOL,
    TOPICS_FORMAT,
    ArchiveManifest,
    Head,
    NewObject,
    Slot,
)
from nodes.storage.engine import StorageEngine
from nodes.storage.log.reader import Log
from nodes.storage.maintenance.compaction import merge_policy
from nodes.storage.maintenance.compaction.compactor import EXPIRED_S, WASTE
from nodes.storage.maintenance.compaction.indexing import UnindexedSegments
from nodes.storage.maintenance.compaction.merge_planner import MergePlanner
from nodes.storage.maintenance.compaction.merge_policy import Merge
from nodes.storage.maintenance.pace import URGENT_REST, LargeMergePace, Pace, RewritePace
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, Segment, Tier
from nodes.storage.values import IdRange

logger = structlog.get_logger()

LIST_S = 3_600.0  # interval for listing the bucket, which finds the orphans of failed uploads
PAGE_S = 15.0  # pause after each full page of that listing
REPAIR_S = 30.0  # for which uploads wait for the repair of a damaged file, before they leave it out
REMOVED = 1_000  # limit on the expired objects that one manifest removes
AT_ONCE = 4  # limit on the objects that are put or deleted at a time, so that reads and erasures get their turn


class Uploader:
    """Creates manifests. All jobs raise StoreError; all but `publish` need a catalog that matches the manifests.

    Args:
        engine, bucket: where the messages are, and where they go.
        grace_s: how long an object stays after a manifest has replaced it, for nodes that still read it.
        clock: returns seconds from any start.
        has_all_peers: returns whether every node of the cluster is in sync.

    Attributes:
        head: of the last manifest that the archiver has read between two jobs, or that was created here since.
        lock: is held while `head` may change.
        held_up: the slots in which damage keeps the catalog from matching. Jobs leave their messages alone.
    """

    def __init__(
        self,
        engine: StorageEngine,
        bucket: Bucket,
        grace_s: float,
        clock: Callable[[], float],
        has_all_peers: Callable[[], bool],
    ) -> None:
        self._has_all_peers = has_all_peers
        self._engine, self._bucket, self._grace_s, self._clock = engine, bucket, grace_s, clock
        self._rest = Pace(engine.last_arrival, engine.sleep).rest
        self._urgent_rest = Pace(engine.last_arrival, engine.sleep, factor=URGENT_REST).rest
        self._rewrite_pace = RewritePace(lambda: len(engine.erased))
        self._garbage: dict[str, float] = {}  # since when each object is known to be in no manifest
        self._list_at_s, self._purged_s = -math.inf, clock()
        self._listing: Iterator[list[str]] | None = None
        self._examined: dict[str, tuple[int, int]] = {}  # segments in which `rewrite` has found nothing to remove
        self._examined_spool: object = None  # its name, and the removals that it is known to lack
        self._cached_spool: tuple[str, spool.Spooled] = "", {}  # the name and records of the last one read or written
        self._completed_without: set[str] | None = None  # the damaged files at `_complete_spool`; None if it is due
        self._planner = MergePlanner(engine, Tier.OBJECT, self._may_merge)
        self._unindexed = UnindexedSegments(engine, Tier.OBJECT)
        self._large_pace = LargeMergePace(engine.last_arrival, clock)
        self._unlisted: set[str] = set()  # objects of failed jobs, and of the listing, that may be orphans
        self._sent_twins: dict[str, str] = {}
        self._damaged_since_s: dict[str, float] = {}  # by the name of a local file
        self.held_up: list[slots.PendingSlot] = []
        self.head, self.lock = Head(), asyncio.Lock()

    def replaced(self, names: Iterable[str]) -> None:
        """Note that a manifest has replaced some objects."""
        self._garbage = dict.fromkeys(names, self._clock()) | self._garbage

    def step_down(self) -> None:
        """Note that another node uploads. Whichever node takes over lists the bucket to find the garbage."""
        self._garbage, self._listing, self._list_at_s = {}, None, -math.inf
        self._cached_spool, self._completed_without = ("", {}), None

    async def upload(
        self,
        settled: Mapping[int, int],
        times: Callable[[Mapping[int, int]], int],
        *,
        only_full: bool,
        quiet: Collection[str] = (),
    ) -> bool:
        """Add the oldest messages up to a vector; False if no object is due.

        Args:
            settled: the confirmed records.
            times: returns the last time, in ms since 1970, at which a vector included all records of this journal.
            only_full: wait for more if the objects would not fill half a segment.
            quiet: the topics whose messages go into the spool.
        """
        engine, limits, head = self._engine, self._engine.sizes, self.head
        left_out, spooled = self._unrepaired(), await self._read_spool()
        with engine.segments.pinned():  # the readers outlive their snapshot
            choose = partial(
                uploads.oldest,
                head=head,
                settled=settled,
                limits=limits,
                quiet=quiet,
                spooled=spooled,
                only_full=only_full,
                left_out=left_out,
                spools_unresolved=bool(left_out or engine.segments.lost),
                unadopted=[change.slot for change in self.held_up],
            )
            if not (upload := await engine.in_background(choose)):
                return False
            added = await self._put(uploads.encode_upload(upload, head.number + 1, limits, self._rest))
        await self._commit(
            added,
            vector=upload.vector,
            until_ms=head.until_ms if left_out else max(times(upload.vector), head.until_ms),
            uploaded_ms=head.uploaded_ms if quiet else times(settled),  # so quiet topics become overdue
            spooled=upload.spooled,
        )
        return True

    async def publish(self) -> bool:
        """Add new erasures to the archive, so that a restore applies them; False if there are none.

        It may run beside another job.
        """
        if self.head.number and await self._engine.in_background(
            partial(uploads.has_erasures, after=self.head.removals)
        ):
            await self._commit([])
            return True
        return False

    async def rewrite(self, *, flushed_at: int | None = None) -> bool:
        """Remove the objects that have expired, or take the removed messages out of one; False if none is due.

        It waits for the end of a bulk erasure. A flush does not, but leaves out the objects that were added after
        `flushed_at`, the number of the manifest at its start. So it ends while erasures go on.
        """
        is_purge, erased = self._clock() - self._purged_s >= EXPIRED_S, len(self._engine.erased)

        if await self._rewrite_spool(erased) or await self._complete_spool():
            return True

        def find(log: Log) -> tuple[list[Segment], list[Slot]]:
            due = catalog.wasteful(log.sql, [Tier.OBJECT], 0 if is_purge else WASTE)
            due = [segment for segment in due if not self._must_stay(segment)]
            expired = [segment for segment in due[:REMOVED] if uploads.has_expired(log, segment)]
            if flushed_at is not None:
                due = [
                    segment for segment in due if slots.number_of(log.sql, segment.name) // manifest.SLOTS <= flushed_at
                ]
            return due, [Slot(slots.number_of(log.sql, segment.name), None) for segment in expired]

        due, emptied = await self._engine.in_background(find)
        if due:
            await self._engine.require_checked_catalog()
        if emptied:
            await self._commit(emptied)
            return True
        self._examined = {
            segment.name: self._examined[segment.name] for segment in due if segment.name in self._examined
        }
        for segment in filter(self._is_replaceable, due):
            if segment.urgent and flushed_at is None and self._rewrite_pace.must_wait(self._clock()):
                continue
            if self._examined.get(segment.name) != (segment.messages, erased):
                if await self._replace(merge_policy.rewrite_of(segment, self._engine.sizes)):
                    return True
                self._examined[segment.name] = segment.messages, erased
        self._purged_s = self._clock() if is_purge else self._purged_s
        return False

    async def merge(self, *, eager: bool) -> bool:
        """Merge objects that overlap or are small, or make a large one; False if no merge is worth it now."""
        if not (merge := await self._planner.next(eager=eager)):
            return False
        if merge.is_large and not eager and not self._large_pace.allows(len(merge.inputs)):
            return False
        return await self._replace(merge, only_wasteful=False)

    async def add_index(self) -> bool:
        """Rewrite an object of an earlier version, which gives it a search index; False if none is left."""
        if (segment := await self._unindexed.next()) and self._is_replaceable(segment):
            return await self._replace(merge_policy.rewrite_of(segment, self._engine.sizes), only_wasteful=False)
        return False

    async def sweep(self) -> bool:
        """Delete the objects that no manifest lists or can still list; True if that needed a new manifest."""
        engine = self._engine
        if self.head.number and self._clock() >= self._list_at_s:
            await self._list_next_page()
        if self.head.number and self._unlisted:
            names = set(self._unlisted)
            orphans = await engine.in_background(lambda log: slots.unlisted(log.sql, names))
            orphans -= self._garbage.keys()
            if not orphans or await self._commit([]):
                self.replaced(sorted(orphans - {self.head.spool}))  # `publish` may have listed it in this round
                self._unlisted -= names
            if orphans:
                return True
        in_use = {change.listed.name for change in self.held_up if change.listed}  # their successors may be damaged
        due = [
            name
            for name, since_s in self._garbage.items()
            if self._clock() - since_s >= self._grace_s and name not in in_use
        ]
        for start in range(0, len(due), AT_ONCE):
            some = due[start : start + AT_ONCE]
            await copies.all_of(engine, [partial(self._bucket.delete, name) for name in some])
            for name in some:
                del self._garbage[name]
        return False

    def _may_merge(self, segment: Segment) -> bool:
        """False in a topic with a held-up slot, because the merged object could overlap it and be held up, too."""
        topics = {other.topic for change in self.held_up for other in change.segments}
        return segment.topic not in topics and self._is_replaceable(segment)

    def _is_replaceable(self, segment: Segment) -> bool:
        return not (self._engine.segments.is_damaged(segment.name) or self._must_stay(segment))

    def _must_stay(self, segment: Segment) -> bool:
        """True if an object may not be replaced or removed now.

        A node that has missed a compaction of an internal topic lacks the copies, so it still needs the originals.
        """
        return (is_internal(segment.topic) and not self._has_all_peers()) or self._is_held_up(segment)

    def _is_held_up(self, segment: Segment) -> bool:
        """True if an object overlaps a slot that cannot be adopted because of damage."""
        others = (other for change in self.held_up for other in change.segments if other.topic == segment.topic)
        return any(
            IdRange(other.first_id, other.last_id).overlaps(segment.first_id, segment.last_id) for other in others
        )

    def _unrepaired(self) -> set[str]:
        """The local files that have been damaged for REPAIR_S."""
        now_s = self._clock()
        self._damaged_since_s = {name: self._damaged_since_s.get(name, now_s) for name in self._engine.segments.damaged}
        return {name for name, since_s in self._damaged_since_s.items() if now_s - since_s >= REPAIR_S}

    async def _rewrite_spool(self, erased: int) -> bool:
        """Take the erased messages out of the spool, and the expired ones each EXPIRED_S; False if it has none."""
        head, state = self.head, (self.head.spool, erased, self._clock() // EXPIRED_S)
        if not head.spool or state == self._examined_spool:
            return False
        damaged, present = self._engine.segments.damaged, await self._read_spool()

        def examine(log: Log) -> tuple[spool.Spooled, bool]:
            spooled = spool.collect(log, head.vector, lambda _topic: True, present, damaged)
            ahead = set(spool.collect_ahead(log, head.vector, present, damaged))
            return spooled, spooled == spool.up_to_vector(present) and ahead.issuperset(present.get(spool.AHEAD, ()))

        spooled, is_current = await self._engine.in_background(examine)
        if present and is_current:
            self._examined_spool = state
            return False
        await self._commit([], spooled=spooled)
        return True

    async def _complete_spool(self) -> bool:
        """After a takeover or a repair, add the messages of compacted topics to the spool; False if it has them.

        The cut-off of a compaction is archived without its copies by 0.3.0, and while they are in a damaged file.
        """
        head, damaged = self.head, set(self._engine.segments.damaged)
        if not head.number or damaged == self._completed_without:
            return False
        present = await self._read_spool()
        ahead = await self._engine.in_background(lambda log: spool.collect_ahead(log, head.vector, present, damaged))
        is_complete = set(ahead).issubset(present.get(spool.AHEAD, ()))
        if is_complete or await self._commit([], spooled=spool.up_to_vector(present)):
            self._completed_without = damaged
        return not is_complete

    async def _read_spool(self) -> spool.Spooled:
        """The records of the present spool; none if it is missing or damaged."""
        if not (name := self.head.spool):
            return {}
        if name != self._cached_spool[0]:
            self._cached_spool = name, await self._engine.request(partial(spool.read_if_intact, self._bucket, name))
        return self._cached_spool[1]

    async def _put_spool(self, spooled: spool.Spooled) -> str | UnsetType:
        """Store a spool and read it back, unless it is empty or the present one; returns `Head.spool`."""
        if not spooled:
            return UNSET
        if spooled == await self._read_spool():
            return self.head.spool
        data = await self._engine.in_thread(partial(spool.encode, spooled))
        self._unlisted.add(name := spool.new_name(self.head.number + 1, data))
        await self._engine.request(partial(self._bucket.create, name, data))
        await self._engine.request(partial(spool.download, self._bucket, name))
        self._cached_spool = name, spooled
        return name

    async def _list_next_page(self) -> None:
        pages = (page for folder in (SPOOL, HISTORY) for page in self._bucket.pages(folder) if page)
        listing, self._listing = self._listing or pages, None  # after an error it begins again
        while names := await self._engine.request(partial(next, listing, list[str]())):
            self._unlisted.update(filter(manifest.is_object_name, names))
            if len(names) >= PAGE_NAMES:
                self._listing, self._list_at_s = listing, self._clock() + PAGE_S
                return
        self._list_at_s = self._clock() + LIST_S

    async def _replace(self, merge: Merge, *, only_wasteful: bool = True) -> bool:
        """Replace objects by new ones without their removed messages; False if that is pointless for a single one."""
        engine, old = self._engine, merge.inputs
        await engine.require_checked_catalog()
        try:
            fetched = await copies.read(engine, self._bucket, old)
        except DamagedError:
            return True  # the damage is noted, so the next round takes other objects
        readers = await engine.in_background(
            lambda log: [uploads.without_removed(log, segment) for segment in old], fetched
        )
        if only_wasteful and len(old) == 1 and not readers[0].segment.mask:
            return False
        readers = [reader for reader in readers if reader.segment.messages]
        number = self.head.number + 1
        rest = self._urgent_rest if any(segment.urgent for segment in old) else self._rest
        added = await self._put(uploads.encode_merge(merge, readers, number, engine.sizes, rest))
        numbers = await engine.in_background(lambda log: [slots.number_of(log.sql, segment.name) for segment in old])
        await self._commit([*added, *(Slot(number, None) for number in numbers)], is_merge=bool(added))
        return True

    async def _put(self, objects: Iterator[NewObject | None]) -> list[Slot]:
        """Encode objects, store them, and read them back."""

        def put(new: NewObject) -> Slot:
            self._bucket.create(new.slot.name, new.data)
            manifest.download(self._bucket, new.slot.name)
            return new.slot

        added = list[Slot]()
        while steps := await self._engine.in_thread(lambda: list(itertools.islice(objects, AT_ONCE))):
            some = list(filter(None, steps))
            self._unlisted.update(new.slot.name for new in some)
            added += await copies.all_of(self._engine, [partial(put, new) for new in some])
        return added

    async def _commit(
        self, changed: Sequence[Slot], *, is_merge: bool = False, spooled: spool.Spooled | None = None, **progress: Any
    ) -> bool:
        """Create the manifest after `head`; False if another node was faster.

        Args:
            changed: its slots.
            is_merge: messages move between these slots.
            spooled: the spool's records up to the new vector; by default the present ones.
            progress: the attributes of the head that change.
        """
        async with self.lock:
            head, present = replace(self.head, **progress), await self._read_spool()
            if (damaged := set(self._engine.segments.damaged)) != self._completed_without:
                self._completed_without = None

            def read(log: Log) -> tuple[dict[int, int], list[Record], dict[str, str], spool.Spooled | None]:
                """One snapshot, so that the cut-off of a compaction never comes without its copies."""
                removals, records = uploads.removals(log, head.removals, log.vector), spooled
                is_lost = head.spool and not present  # restores must keep failing until `rewrite` has replaced it
                if records is None and not is_lost and any(is_internal(removal.topic) for removal in removals):
                    records = spool.up_to_vector(present)
                if records is not None:
                    ahead = spool.collect_ahead(log, head.vector, present, damaged)
                    records = records | {spool.AHEAD: ahead} if ahead else records
                return log.vector, removals, uploads.twins(log.sql), records

            vector, removals, twins, new_spool = await self._engine.in_background(read)
            spool_name = head.spool if new_spool is None else await self._put_spool(new_spool)
            new = ArchiveManifest(
                format=MERGE_FORMAT if is_merge else FORMAT,
                cluster=self._engine.cluster_name,
                family=self._engine.cluster_id.family,
                head=replace(
                    head, number=head.number + 1, token=secrets.token_hex(8), removals=vector, spool=spool_name
                ),
                slots=list(changed),
                removals=removals,
                twins=dict(twins.items() - self._sent_twins.items()),
            )
            new = replace(new, format=TOPICS_FORMAT) if new.has_topics else new
            if not await self._engine.request(partial(manifest.commit, self._bucket, new)):
                return False
            self.head, self._sent_twins = new.head, twins
        self._unlisted.difference_update([new.head.spool, *(slot.name for slot in changed)])
        if logs.shows_writes():  # if this line is shipped, it is archived, too
            logger.info("archived", manifest=new.head.number, objects=[slot.name for slot in changed if slot.name])
        return True
