"""The jobs of the one node that writes to the bucket. Two at once are safe: only one can create each manifest."""

import asyncio
import math
import secrets
from collections.abc import Callable, Iterable, Mapping
from functools import partial

import structlog
from msgspec.structs import replace

from nodes.storage import tables
from nodes.storage.archive import manifest, slots, uploads
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head, NewObject, Slot
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import HISTORY
from nodes.storage.segments.pace import Pace
from nodes.storage.segments.sealer import EXPIRED_S, WASTE
from nodes.storage.sqlite import SqliteJournal

logger = structlog.get_logger()

LIST_S = 3_600.0  # interval for listing the bucket, which finds the orphans of failed uploads


class Uploader:
    """Creates manifests. All jobs raise StoreError; all but `publish` need a catalog that matches `head`.

    Args:
        journal, bucket: where the messages are, and where they go.
        grace_s: how long an object stays after a manifest has replaced it, for nodes that still read it.
        clock: returns seconds from any start.
    """

    def __init__(self, journal: SqliteJournal, bucket: Bucket, grace_s: float, clock: Callable[[], float]) -> None:
        self._journal, self._bucket, self._grace_s, self._clock = journal, bucket, grace_s, clock
        self._rest = Pace(journal.last_arrival, journal.sleep).rest
        self._garbage: dict[str, float] = {}  # since when each object is known to be in no manifest
        self._listed_s, self._purged_s = -math.inf, clock()
        self._examined: dict[str, tuple[int, int]] = {}  # segments in which `rewrite` has found nothing to remove
        self._sent_twins: dict[str, str] = {}

    def replaced(self, names: Iterable[str]) -> None:
        """Note that a manifest has replaced some objects."""
        self._garbage = dict.fromkeys(names, self._clock()) | self._garbage

    async def upload(self, head: Head, vector: Mapping[int, int], times: Callable[[Mapping[int, int]], int]) -> bool:
        """Add a slot with the oldest messages up to a vector; False if there are none.

        Args:
            head: of the last manifest.
            vector: the confirmed records.
            times: returns the last time, in ms since 1970, at which a vector included all records of this journal.
        """
        work = partial(
            uploads.oldest, number=head.number + 1, vector=vector, sizes=self._journal.sizes, rest=self._rest
        )
        upload, reached = await self._journal.in_archiver(work)
        if upload:
            archived = manifest.merged(head.vector, reached)
            until_ms, uploaded_ms = max(times(archived), head.until_ms), times(vector)
            await self._commit(replace(head, vector=archived, until_ms=until_ms, uploaded_ms=uploaded_ms), upload)
        return bool(upload)

    async def publish(self, head: Head) -> bool:
        """Add new erasures to the archive, so that a restore applies them; False if there are none."""
        if head.number and await self._journal.in_archiver(partial(uploads.has_erasures, after=head.removals)):
            await self._commit(head, None)
            return True
        return False

    async def rewrite(self, head: Head) -> bool:
        """Take erased and expired messages out of one object; False if none is due."""
        is_purge = self._clock() - self._purged_s >= EXPIRED_S
        condition = f"{catalog.ARCHIVED} AND (urgent OR length - messages > length * ?) ORDER BY urgent DESC, first_id"
        erased = len(self._journal.erased)
        due = await self._journal.in_archiver(
            lambda log: list(catalog.select(log.sql, condition, WASTE * (not is_purge)))
        )
        self._examined = {one.name: self._examined[one.name] for one in due if one.name in self._examined}
        rewritten = partial(uploads.rewritten, number=head.number + 1, sizes=self._journal.sizes, rest=self._rest)
        for segment in due:
            if self._examined.get(segment.name) != (segment.messages, erased):
                if change := await self._journal.in_archiver(partial(rewritten, segment=segment)):
                    await self._commit(head, change)
                    return True
                self._examined[segment.name] = segment.messages, erased
        self._purged_s = self._clock() if is_purge else self._purged_s
        return False

    async def sweep(self, head: Head) -> bool:
        """Delete the objects that no manifest lists or can still list; True if that needed a new manifest."""
        if head.number and self._clock() - self._listed_s >= LIST_S:
            names = await asyncio.to_thread(self._bucket.names, HISTORY)
            known = await self._journal.in_archiver(lambda log: slots.names(log.sql))
            self.replaced(name for name in names if name not in known and manifest.manifest_of_object(name))
            self._listed_s = self._clock()
        if not (due := [name for name, since_s in self._garbage.items() if self._clock() - since_s >= self._grace_s]):
            return False
        known = await self._journal.in_archiver(lambda log: slots.names(log.sql))
        for name in due:
            number = manifest.manifest_of_object(name) or 0
            if name not in known and number == head.number + 1:
                # Its uploader may only be paused. Once that number is taken, no manifest can list the object.
                await self._commit(head, None)
                return True
            if name not in known and number <= head.number:
                await asyncio.to_thread(self._bucket.delete, name)
                logger.debug("an archived object was deleted", name=name)
            del self._garbage[name]
        return False

    def step_down(self) -> None:
        """Note that another node uploads. Whichever node takes over lists the bucket to find the garbage."""
        self._garbage, self._listed_s = {}, -math.inf

    async def _commit(self, head: Head, change: NewObject | Slot | None) -> None:
        """Create the manifest after `head`. If another node was faster, the caller reads that node's manifest next."""
        vector, removals, twins = await self._journal.in_archiver(
            lambda log: (
                now := tables.vector(log.sql),
                uploads.removals(log.sql, head.removals, now),
                uploads.twins(log.sql),
            )
        )
        new = ArchiveManifest(
            cluster=self._journal.cluster_name,
            head=replace(
                head,
                number=head.number + 1,
                token=secrets.token_hex(8),
                removals=vector,
            ),
            slots=[change.slot if isinstance(change, NewObject) else change] if change else [],
            removals=removals,
            twins=dict(twins.items() - self._sent_twins.items()),
        )
        listed_s, self._listed_s = self._listed_s, -math.inf  # unless it succeeds, it may leave an object behind
        if isinstance(change, NewObject):
            await asyncio.to_thread(self._bucket.create, change.slot.name, change.data)
            await asyncio.to_thread(manifest.download, self._bucket, change.slot.name)
        if await asyncio.to_thread(manifest.commit, self._bucket, new):
            self._listed_s, self._sent_twins = listed_s, twins
            logger.info("archived", manifest=new.head.number, objects=[slot.name for slot in new.slots if slot.name])
