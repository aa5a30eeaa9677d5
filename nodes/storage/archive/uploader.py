"""Runs the jobs of the one node that writes to the archive's bucket: upload, merge, rewrite and delete objects.

Each job ends by creating the next *manifest*, a numbered file that commits the change. That succeeds only if no other
process has created one since the job began, so two uploaders at once are safe. Before deleting an unlisted object, the
sweep creates a manifest, too. So a paused uploader can never list an object that was deleted.

- A manifest lists each object in a numbered entry, a *slot*. A slot without a segment removes its object.
- The *head* is the state of the archive after the latest manifest.
- The *spool* is the one file with the newest messages of quiet topics. Its AHEAD records are messages of internal
  topics beyond the archive's version vector.
- A *stray* is an object in the bucket that no manifest lists.
"""

import asyncio
import itertools
import math
import secrets
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Set
from functools import partial
from typing import Any, NamedTuple

import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common.errors import DamagedError
from common.protocol.replication import Record
from common.telemetry import logs
from common.topics import has_blobs, is_internal
from nodes.storage.archive import (
    local_segment_copies,
    manifest,
    manifest_state,
    recent_messages_file,
    unlisted_objects,
    upload_plans,
)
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
from nodes.storage.log.reader import Log
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.maintenance.compaction import merge_policy
from nodes.storage.maintenance.compaction.compactor import EXPIRED_S, WASTE
from nodes.storage.maintenance.compaction.merge_planner import MergePlanner
from nodes.storage.maintenance.compaction.merge_policy import Merge
from nodes.storage.maintenance.compaction.old_index_upgrades import UnindexedSegments
from nodes.storage.maintenance.throttling import URGENT_REST, LargeMergePace, Pace, RewritePace
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY, Segment, Tier
from nodes.storage.transaction_runner import StorageEngine
from nodes.storage.value_types import IdRange

logger = structlog.get_logger()

LIST_S = 3_600.0  # The bucket is listed at this interval, to find the orphans of failed uploads.
PAGE_S = 15.0  # That listing pauses this long after each full page.
REPAIR_S = 30.0  # Uploads wait this long for the repair of a damaged file, and then leave it out.
REMOVED = 1_000  # One manifest removes at most this many expired objects.
EMPTY_OBJECTS = 16  # One job removes at most this many objects whose messages are all erased.
AT_ONCE = 4  # At most this many objects are put or deleted at a time, so that reads and erasures get their turn.


class _ManifestContent(NamedTuple):
    """What a new manifest takes from one snapshot of the journal. `spooled` is None if the spool stays as it is."""

    vector: dict[int, int]
    removals: list[Record]
    twins: dict[str, str]
    spooled: recent_messages_file.Spooled | None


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
        self._engine = engine
        self._bucket = bucket
        self._grace_s = grace_s
        self._clock = clock

        # Encoding calls these to pause while clients write. The urgent one, for removing erased text, pauses less.
        self._rest = Pace(engine.last_arrival, engine.sleep).rest
        self._urgent_rest = Pace(engine.last_arrival, engine.sleep, factor=URGENT_REST).rest
        self._rewrite_pace = RewritePace(lambda: len(engine.erased))
        self._garbage_since_s: dict[str, float] = {}  # since when each object is known to be in no manifest
        self._list_at_s = -math.inf  # when the next page of the bucket's listing is searched for strays
        self._purged_s = clock()  # when even objects with only a few expired rows were last rewritten
        self._listing: Iterator[list[str]] | None = None  # the remaining pages of the listing that is under way
        # The objects in which `rewrite` found nothing to remove, each with its visible rows and the erased ids then.
        self._examined: dict[str, tuple[int, int]] = {}
        self._examined_spool: object = None  # the state in which `_rewrite_spool` last found nothing to remove
        self._cached_spool_name = ""  # of the last spool that was read or written
        self._cached_spool: recent_messages_file.Spooled = {}
        self._completed_without: set[str] | None = None  # the damaged files at `_complete_spool`; None if it is due
        self._planner = MergePlanner(engine, Tier.OBJECT, self._may_merge)
        self._unindexed = UnindexedSegments(engine, Tier.OBJECT)
        self._large_pace = LargeMergePace(engine.last_arrival, clock)
        self._orphan_candidates: set[str] = set()  # objects that may be deleted unless a manifest lists them
        self._strays: set[str] = set()  # unlisted objects of the listing that are not proven redundant yet
        self._sent_twins: dict[str, str] = {}  # the ids of merged duplicates that a manifest already has
        self._damaged_since_s: dict[str, float] = {}  # by the name of a local file
        self.held_up: list[manifest_state.PendingSlot] = []
        self.head = Head()
        self.lock = asyncio.Lock()

    def replaced(self, names: Iterable[str]) -> None:
        """Note that a manifest has replaced some objects."""
        self._garbage_since_s = dict.fromkeys(names, self._clock()) | self._garbage_since_s

    def step_down(self) -> None:
        """Note that another node uploads. Whichever node takes over lists the bucket to find the garbage."""
        self._garbage_since_s = {}
        self._forget_strays(self._strays)
        self._listing = None
        self._list_at_s = -math.inf
        self._cached_spool_name = ""
        self._cached_spool = {}
        self._completed_without = None

    async def upload(
        self,
        settled: Mapping[int, int],
        times: Callable[[Mapping[int, int]], int],
        *,
        only_full: bool,
        quiet: Collection[str] = (),
    ) -> bool:
        """Upload the oldest messages that the archive lacks, and commit them. Return False if no object is due.

        Args:
            settled: the version vector of the confirmed records. No record beyond it is uploaded.
            times: returns the last time, in ms since 1970, at which a vector included all records of this journal.
            only_full: wait for more if the objects would not fill half a segment.
            quiet: the topics whose messages go into the spool.
        """
        engine, limits, head = self._engine, self._engine.sizes, self.head

        # Local files that have stayed damaged for a while are skipped, so that they do not block all later messages.
        left_out = self._unrepaired()
        spooled = await self._read_spool()

        # Plan the upload in a snapshot of the journal, and write its objects to the bucket.
        with engine.segments.pinned():  # No file may be deleted while it is being encoded.
            choose = partial(
                upload_plans.oldest,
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
            upload = await engine.in_background(choose)
            if not upload:
                return False
            added = await self._put(upload_plans.encode_upload(upload, head.number + 1, limits, self._rest))
        # `until_ms` is the time up to which the archive has every message. It cannot advance if files were left out.
        until_ms = head.until_ms if left_out else max(times(upload.vector), head.until_ms)
        # `uploaded_ms` starts the interval until the next upload of all topics. It stays if the quiet topics only went
        # into the spool, their shared file, so that they get objects of their own when that interval ends.
        uploaded_ms = head.uploaded_ms if quiet else times(settled)
        await self._commit(
            added, vector=upload.vector, until_ms=until_ms, uploaded_ms=uploaded_ms, spooled=upload.spooled
        )
        return True

    async def publish(self) -> bool:
        """Add new erasures to the archive, so that a restore applies them; False if there are none.

        It may run beside another job.
        """
        if self.head.number and await self._engine.in_background(
            partial(upload_plans.has_erasures, after=self.head.removals)
        ):
            await self._commit([])
            return True
        return False

    async def rewrite(self, *, flushed_at: int | None = None) -> bool:
        """Take erased and expired messages out of the bucket, one job in each call. Return False if none is due.

        A job replaces the spool, or removes the objects that have expired completely, or rewrites one object. Rewrites
        wait for the end of a bulk erasure. A flush passes `flushed_at`, the number of the manifest at its start. It
        does not wait, but skips the objects of later manifests, so that it ends even while erasures go on.
        """
        # A few expired rows are not worth a rewrite. But once in EXPIRED_S, a purge takes all objects with hidden rows.
        is_purge = self._clock() - self._purged_s >= EXPIRED_S
        erased_count = len(self._engine.erased)
        if await self._rewrite_spool(erased_count) or await self._complete_spool():
            return True

        def find(log: Log) -> tuple[list[Segment], list[Slot]]:
            """Return the objects that are due for a rewrite, and an empty slot for each that has expired whole."""
            wasteful = catalog.wasteful(log.sql, [Tier.OBJECT], 0 if is_purge else WASTE)
            due = [segment for segment in wasteful if not self._must_stay(segment)]
            expired = [segment for segment in due[:REMOVED] if upload_plans.has_expired(log, segment)]
            if flushed_at is not None:
                due = [segment for segment in due if _manifest_number_of(log, segment) <= flushed_at]
            return due, _emptied_slots(log, expired)

        # Do one job in each call: remove the objects that have expired whole, or else rewrite one.
        due, emptied = await self._engine.in_background(find)
        if due:
            await self._engine.require_checked_catalog()
        if emptied:
            await self._commit(emptied)
            return True
        if await self._rewrite_first(due, erased_count, is_flush=flushed_at is not None):
            return True
        if is_purge:
            self._purged_s = self._clock()
        return False

    async def merge(self, *, eager: bool) -> bool:
        """Merge objects that overlap or are small, or make a large one; False if no merge is worth it now."""
        if not (merge := await self._planner.next(eager=eager)):
            return False
        if merge.is_large and not eager and not self._large_pace.allows(len(merge.inputs)):
            return False
        return await self._replace(merge, only_wasteful=False)

    async def add_index(self) -> bool:
        """Rewrite an object that has no search index, which gives it one; False if none is left."""
        if (segment := await self._unindexed.next()) and self._is_replaceable(segment):
            return await self._replace(merge_policy.rewrite_of(segment, self._engine.sizes), only_wasteful=False)
        return False

    async def sweep(self) -> bool:
        """Delete the objects that have been in no manifest for `grace_s`, and look for more such orphans.

        A name passes through three sets. `_strays` has those seen in the bucket's listing. They move to
        `_orphan_candidates` once their messages are proven to be stored elsewhere or removed; our own uploads are there
        until a manifest lists them. Those that no manifest lists then wait in `_garbage_since_s` for the grace period.

        Returns True if it has found orphans, and so has tried to create a manifest.
        """
        if self.head.number and self._clock() >= self._list_at_s:
            await self._list_next_page()
        if self._strays:
            await self._judge_strays()
        if self.head.number and self._orphan_candidates:
            has_found_orphans = await self._start_grace_periods()
            if has_found_orphans:
                return True
        await self._delete_garbage()
        return False

    async def _start_grace_periods(self) -> bool:
        """Schedule the deletion of the objects that no manifest lists (*orphans*), and return whether there were any.

        They are deleted after a grace period, exactly like objects that a manifest has replaced. If the commit below
        fails, the candidates stay for the next call.
        """
        candidates = set(self._orphan_candidates)
        orphans = await self._engine.in_background(lambda log: manifest_state.unlisted(log.sql, candidates))
        orphans -= self._garbage_since_s.keys()

        # Another uploader may have been paused just before it lists one of these objects. An empty manifest takes the
        # number that it would use, so its commit fails.
        if orphans:
            is_committed = await self._commit([])
            if not is_committed:
                return True  # There still are orphans.

        self.replaced(sorted(orphans - {self.head.spool}))  # `publish` may just have listed a new spool.
        self._orphan_candidates -= candidates
        return bool(orphans)

    async def _delete_garbage(self) -> None:
        """Delete the objects whose grace period is over, unless this node still shows messages from them."""
        # `held_up` has the replacements that damage has kept this node from making. It still reads their old objects.
        in_use = {change.listed.name for change in self.held_up if change.listed}
        due = [
            name
            for name, since_s in self._garbage_since_s.items()
            if self._clock() - since_s >= self._grace_s and name not in in_use
        ]
        for start in range(0, len(due), AT_ONCE):
            names = due[start : start + AT_ONCE]
            await local_segment_copies.all_of(self._engine, [partial(self._bucket.delete, name) for name in names])
            for name in names:
                del self._garbage_since_s[name]

    def _may_merge(self, segment: Segment) -> bool:
        """Check whether an object may be merged.

        `held_up` has the changes in the manifests that this node cannot apply, because a file or object is damaged.
        Nothing is merged in their topics, because the result could overlap them, and be held up too.
        """
        topics = {other.topic for change in self.held_up for other in change.segments}
        return segment.topic not in topics and self._is_replaceable(segment)

    def _is_replaceable(self, segment: Segment) -> bool:
        return not (self._engine.segments.is_damaged(segment.name) or self._must_stay(segment))

    def _must_stay(self, segment: Segment) -> bool:
        """Return True if an object may not be replaced or removed now.

        A node that has missed a compaction of an internal topic lacks the copies, so it still needs the originals.
        """
        is_compacted = is_internal(segment.topic) and not has_blobs(segment.topic)
        return (is_compacted and not self._has_all_peers()) or self._is_held_up(segment)

    def _is_held_up(self, segment: Segment) -> bool:
        """Check whether an object overlaps, in topic and ids, a slot that this node cannot adopt because of damage."""
        others = (other for change in self.held_up for other in change.segments if other.topic == segment.topic)
        return any(
            IdRange(other.first_id, other.last_id).overlaps(segment.first_id, segment.last_id) for other in others
        )

    def _unrepaired(self) -> set[str]:
        """Return the local files that have been damaged for REPAIR_S."""
        now_s = self._clock()
        self._damaged_since_s = {name: self._damaged_since_s.get(name, now_s) for name in self._engine.segments.damaged}
        return {name for name, since_s in self._damaged_since_s.items() if now_s - since_s >= REPAIR_S}

    async def _rewrite_first(self, due: Sequence[Segment], erased_count: int, *, is_flush: bool) -> bool:
        """Rewrite the first of the `due` objects that has erased or expired messages; False if none has.

        An object without messages is quickly removed, so the job goes on after it, up to EMPTY_OBJECTS times.
        Otherwise uploads could add objects faster than steady erasures remove them.
        """
        # A hidden row that is neither erased nor expired must stay, so an object may be due and yet have nothing to
        # remove. It is not read again until its mask or the erasures have changed.
        due_names = {segment.name for segment in due}
        self._examined = {name: state for name, state in self._examined.items() if name in due_names}
        replaced = 0
        for segment in filter(self._is_replaceable, due):
            # An urgent object has erased messages. If it has others too, it waits, as a bulk erasure may take them.
            may_wait = segment.urgent and segment.messages and not is_flush and not has_blobs(segment.topic)
            if may_wait and self._rewrite_pace.must_wait(self._clock()):
                continue
            state = (segment.messages, erased_count)
            if self._examined.get(segment.name) == state:
                continue
            if not await self._replace(merge_policy.rewrite_of(segment, self._engine.sizes)):
                self._examined[segment.name] = state
                continue
            replaced += 1
            if segment.messages or replaced == EMPTY_OBJECTS:
                return True
        return replaced > 0

    async def _rewrite_spool(self, erased_count: int) -> bool:
        """Replace the spool if it is lost, or has erased or expired messages. Return whether that was attempted.

        The spool is examined when it or `erased_count`, the number of erased ids, has changed, and otherwise once in
        EXPIRED_S.
        """
        head = self.head

        period = self._clock() // EXPIRED_S
        state = (head.spool, erased_count, period)
        if not head.spool or state == self._examined_spool:
            return False
        damaged = self._engine.segments.damaged
        present = await self._read_spool()

        def examine(log: Log) -> tuple[recent_messages_file.Spooled, bool]:
            """Return the records that the spool should have up to the vector, and whether it can stay as it is."""
            spooled = recent_messages_file.collect(log, head.vector, lambda _topic: True, present, damaged)
            ahead = set(recent_messages_file.collect_ahead(log, head.vector, present, damaged))

            is_same_within_vector = spooled == recent_messages_file.up_to_vector(present)
            # The AHEAD records are the messages of internal topics beyond the archive's vector.
            present_ahead = present.get(recent_messages_file.AHEAD, ())
            return spooled, is_same_within_vector and ahead.issuperset(present_ahead)

        spooled, is_current = await self._engine.in_background(examine)

        # A lost spool reads as empty, and is replaced in any case.
        if present and is_current:
            self._examined_spool = state
            return False
        await self._commit([], spooled=spooled)
        return True

    async def _complete_spool(self) -> bool:
        """Add to the spool any messages of internal topics that a restore would otherwise lose.

        Return True if it had to.

        An internal topic is compacted by copying its live messages and removing the originals with a retention cut-off.
        The archive gets the cut-off at once, so the spool must carry the copies, as its AHEAD records. An uploader
        that has them in a damaged file leaves them out. So this checks once after this node becomes the uploader, and
        again whenever the set of damaged files (`_completed_without`) changes.
        """
        head = self.head
        damaged = set(self._engine.segments.damaged)
        if not head.number or damaged == self._completed_without:
            return False
        present = await self._read_spool()
        ahead = await self._engine.in_background(
            lambda log: recent_messages_file.collect_ahead(log, head.vector, present, damaged)
        )
        is_complete = set(ahead).issubset(present.get(recent_messages_file.AHEAD, ()))
        if is_complete or await self._commit([], spooled=recent_messages_file.up_to_vector(present)):
            self._completed_without = damaged
        return not is_complete

    async def _read_spool(self) -> recent_messages_file.Spooled:
        """Return the records of the present spool, or nothing if it is missing or damaged."""
        name = self.head.spool
        if not name:
            return {}
        if name != self._cached_spool_name:
            self._cached_spool = await self._engine.request(
                partial(recent_messages_file.read_if_intact, self._bucket, name)
            )
            self._cached_spool_name = name
        return self._cached_spool

    async def _put_spool(self, spooled: recent_messages_file.Spooled) -> str | UnsetType:
        """Upload a new spool, verify it by reading it back, and return its name.

        Nothing is uploaded if it equals the present spool, whose name is returned, or if it is empty, which returns
        UNSET.
        """
        if not spooled:
            return UNSET
        if spooled == await self._read_spool():
            return self.head.spool
        data = await self._engine.in_thread(partial(recent_messages_file.encode, spooled))
        name = recent_messages_file.new_name(self.head.number + 1, data)

        # If no manifest comes to list the new file, the sweep will delete it.
        self._orphan_candidates.add(name)
        await self._engine.request(partial(self._bucket.create, name, data))
        await self._engine.request(partial(recent_messages_file.download, self._bucket, name))
        self._cached_spool_name = name
        self._cached_spool = spooled
        return name

    async def _list_next_page(self) -> None:
        """Add the names on the next full page of the bucket's listing to `_strays`, and schedule the next page."""
        # Continue the listing that is under way, or begin a new one. The generator makes no request until it is used.
        pages = (page for folder in (SPOOL, HISTORY) for page in self._bucket.pages(folder) if page)
        listing = self._listing or pages
        self._listing = None  # After an error, the listing begins again.

        # The empty list is the default of `next`, and marks the end. Short pages are taken without a pause.
        while names := await self._engine.request(partial(next, listing, list[str]())):
            self._strays.update(filter(manifest.is_object_name, names))
            if len(names) >= PAGE_NAMES:
                self._listing = listing
                self._list_at_s = self._clock() + PAGE_S
                return
        self._list_at_s = self._clock() + LIST_S

    async def _judge_strays(self) -> None:
        """Check each stray, and queue it for deletion if its messages are proven to be stored elsewhere or removed.

        The others stay, because the bucket may have lost the manifests that listed them.
        """
        engine = self._engine

        # Skip the names that are already on their way to deletion, and forget those that a manifest lists after all.
        names = self._strays - self._orphan_candidates - self._garbage_since_s.keys()
        unlisted = await engine.in_background(lambda log: manifest_state.unlisted(log.sql, names))
        self._forget_strays(self._strays - unlisted)
        for name in sorted(unlisted):
            read = partial(engine.request, partial(unlisted_objects.download, self._bucket, name))
            if await safe_to_delete_check.may_delete_stray(engine, f"{self._bucket.url}/{name}", read):
                self._strays.discard(name)
                self._orphan_candidates.add(name)

    def _forget_strays(self, names: Set[str]) -> None:
        for name in names:
            self._engine.segments.strays.pop(f"{self._bucket.url}/{name}", None)
        self._strays = self._strays - names

    async def _replace(self, merge: Merge, *, only_wasteful: bool = True) -> bool:
        """Replace the input objects of a merge by new ones without their erased and expired messages.

        Returns False only if `only_wasteful` is set, and the single input has nothing to remove.
        """
        engine = self._engine
        inputs = merge.inputs
        await engine.require_checked_catalog()
        try:
            fetched = await local_segment_copies.read(engine, self._bucket, inputs)
        except DamagedError:
            return True  # The damage is noted, so the next round takes other objects.

        # Open the inputs with only their erased and expired rows hidden.
        readers = await engine.in_background(
            lambda log: [upload_plans.without_removed(log, segment) for segment in inputs], fetched
        )
        if only_wasteful and len(inputs) == 1 and not readers[0].segment.mask:  # An empty mask hides no row.
            return False

        # Encode and upload the new objects. Erased messages must go soon, so that work rests less.
        readers = [reader for reader in readers if reader.segment.messages]
        manifest_number = self.head.number + 1
        has_erased = any(segment.urgent for segment in inputs)
        rest = self._urgent_rest if has_erased else self._rest
        added = await self._put(upload_plans.encode_merge(merge, readers, manifest_number, engine.sizes, rest))

        # One manifest lists the new objects, and empties the slots of the inputs.
        emptied = await engine.in_background(lambda log: _emptied_slots(log, inputs))
        await self._commit([*added, *emptied], is_merge=bool(added))
        return True

    async def _put(self, objects: Iterator[NewObject | None]) -> list[Slot]:
        """Upload the objects that a lazy encoder yields, a few at a time, and return their slots.

        Each object is read back to verify it.
        """

        def put(new: NewObject) -> Slot:
            self._bucket.create(new.slot.name, new.data)
            manifest.download(self._bucket, new.slot.name)
            return new.slot

        added = list[Slot]()
        while steps := await self._engine.in_thread(lambda: list(itertools.islice(objects, AT_ONCE))):
            encoded = [new for new in steps if new]  # A step of a large merge yields None instead of an object.
            self._orphan_candidates.update(new.slot.name for new in encoded)  # They are orphans if the job fails.
            added += await local_segment_copies.all_of(self._engine, [partial(put, new) for new in encoded])
        return added

    async def _commit(
        self,
        changed: Sequence[Slot],
        *,
        is_merge: bool = False,
        spooled: recent_messages_file.Spooled | None = None,
        **progress: Any,
    ) -> bool:
        """Create the manifest after `head`; False if another node was faster.

        Every manifest also gets the erasures, cut-offs and twins that the archive still lacks.

        Args:
            changed: its slots.
            is_merge: messages move between these slots.
            spooled: the spool's records up to the new vector; by default the present ones.
            progress: the attributes of the head that change.
        """
        async with self.lock:
            head = replace(self.head, **progress)
            present = await self._read_spool()
            damaged = set(self._engine.segments.damaged)
            if damaged != self._completed_without:
                self._completed_without = None  # `_complete_spool` is due again.

            def read(log: Log) -> _ManifestContent:
                """Collect the removals, twins and spool records for the new manifest.

                They come from one snapshot, so that the cut-off of a compaction never comes without the copies that it
                has made.
                """
                removals = upload_plans.removals(log, head.removals, log.vector)
                records = spooled
                # The spool is named but unreadable. Do not replace it here: restores must keep failing until `rewrite`
                # has rebuilt its content.
                is_lost = head.spool and not present
                # An internal topic is compacted by copying its live messages and cutting off the originals. A manifest
                # with such a cut-off needs a new spool with the copies (AHEAD). `records` stays None to keep the old
                # spool.
                if records is None and not is_lost and any(is_internal(removal.topic) for removal in removals):
                    records = recent_messages_file.up_to_vector(present)
                if records is not None:
                    ahead = recent_messages_file.collect_ahead(log, head.vector, present, damaged)
                    if ahead:
                        records = records | {recent_messages_file.AHEAD: ahead}
                return _ManifestContent(log.vector, removals, upload_plans.twins(log.sql), records)

            # Write the new spool first, if there is one, because the manifest names it.
            content = await self._engine.in_background(read)
            spool_name = head.spool if content.spooled is None else await self._put_spool(content.spooled)
            new_head = replace(
                head, number=head.number + 1, token=secrets.token_hex(8), removals=content.vector, spool=spool_name
            )
            new = ArchiveManifest(
                format=MERGE_FORMAT if is_merge else FORMAT,
                cluster=self._engine.cluster_name,
                family=self._engine.cluster_id.family,
                head=new_head,
                slots=list(changed),
                removals=content.removals,
                twins=dict(content.twins.items() - self._sent_twins.items()),
            )
            if new.has_topics:
                new = replace(new, format=TOPICS_FORMAT)

            # Creating the manifest commits the change. It fails if another node has taken this number.
            if not await self._engine.request(partial(manifest.commit, self._bucket, new)):
                return False
            self.head = new_head
            self._sent_twins = content.twins

        # The new objects are listed now, so the sweep must leave them alone.
        self._orphan_candidates.difference_update([new.head.spool, *(slot.name for slot in changed)])
        # If Threefold collects its own log, this line would itself cause the next upload, so it is optional.
        if logs.shows_writes():
            logger.info("archived", manifest=new.head.number, objects=[slot.name for slot in changed if slot.name])
        return True


def _manifest_number_of(log: Log, segment: Segment) -> int:
    """Return the number of the manifest that added an object to the archive."""
    return manifest_state.number_of(log.sql, segment.name) // manifest.SLOTS


def _emptied_slots(log: Log, segments: Sequence[Segment]) -> list[Slot]:
    """Return the manifest entries that remove these objects from the archive."""
    return [Slot(manifest_state.number_of(log.sql, segment.name), None) for segment in segments]
