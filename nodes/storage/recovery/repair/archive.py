"""The part of `threefold repair` that finds lost objects and manifests in the archive's bucket, and mends it.

The *draft* is the repaired journal that is being built. A manifest lists each object in a numbered *slot*, and its
*head* is the state of the archive after it. Lost manifests are replaced by a checkpoint with the head that the journal
knows. One more manifest empties the slots of lost objects. Their recovered messages are in local files, and are
uploaded again.
"""

import gzip
import secrets
import zlib
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from msgspec.structs import replace

from common.errors import DamagedError, StoreError
from common.text.plurals import counted
from nodes.storage.archive import (
    local_segment_copies,
    manifest,
    manifest_checkpoints,
    manifest_state,
    unlisted_objects,
    upload_plans,
)
from nodes.storage.archive.bucket import LONG_S, Bucket
from nodes.storage.archive.manifest import CHECKPOINTS, MANIFESTS, SPOOL, TOPICS_FORMAT, ArchiveManifest, Head, Slot
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log.reader import Log
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.recovery.repair import segments
from nodes.storage.recovery.repair.replacement_journal import DraftJournal
from nodes.storage.recovery.repair.report import RepairReport
from nodes.storage.recovery.repair.salvage import Salvage
from nodes.storage.segments import catalog, read_without_catalog
from nodes.storage.segments.catalog import HISTORY, Segment
from nodes.storage.value_types import IdRange, covers


def is_ahead(bucket: Bucket, cluster: str, known: Head, vector: Mapping[int, int]) -> bool:
    """Return True if the bucket is the archive of a journal, and has records beyond that journal's version `vector`.

    `known` is the last manifest that the journal has read. `ArchiveRepair.examine` reports a damaged or foreign bucket.
    """
    try:
        numbers = manifest.numbers(bucket)
        if not numbers or (known.number and manifest.require(bucket, cluster, known.number).head != known):
            return False
        archived = manifest.require(bucket, cluster, numbers[-1]).head.vector
    except StoreError:
        # An outage is raised. Damaged manifests are not, because `examine` deals with those.
        if bucket.failure:
            raise
        return False

    # Without a common origin the archive belongs to another log, and is not a later state of this one.
    return bool(vector.keys() & archived.keys()) and not covers(vector, archived)


class ArchiveRepair:
    """Compares a bucket with a draft. `examine` only reads. All methods raise StoreError.

    Attributes:
        emptied: the numbers of the slots whose objects are permanently gone.
    """

    def __init__(self, draft: DraftJournal, bucket: Bucket, report: RepairReport) -> None:
        self._draft = draft
        self._bucket = bucket
        self._report = report
        self._cluster = draft.engine.cluster_name
        self._archive = ArchiveManifest(cluster=self._cluster, head=Head())  # the sum of all manifests
        self._rebuilt: ArchiveManifest | None = None  # the journal's copy of that, if manifests are lost
        self._latest: ArchiveManifest | None = None  # a later sum, if a peer has changed the bucket since
        self._restorable: list[str] = []  # the lost objects of which the draft has a copy
        self._damaged_strays: list[str] = []
        self._known_number = 0  # of the last manifest that the journal has read
        self.emptied: set[int] = set()

    @property
    def changes_bucket(self) -> bool:
        return bool(self._restorable or self.emptied or self._rebuilt or self._damaged_strays)

    async def examine(self, backups: Sequence[Salvage], *, downloads: bool) -> list[Segment]:
        """Check the manifests and objects in the bucket, and note the damage in the report.

        A lost object is put back later if this host or one of the `backups` has a copy. Otherwise its slot is emptied.
        With `downloads`, objects are verified instead of only listed. Returns the draft's objects whose messages must
        be recovered in another way.
        """
        draft, bucket = self._draft, self._bucket
        known = await draft.engine.in_background(self._from_journal)
        if not known.head.number:
            return []
        self._known_number = known.head.number
        await self._read_manifests(known)
        # An interrupted repair may have dropped objects from the catalog, but not yet written the manifest that removes
        # them. Their slots count as applied (`followed`) but have no segment, and must still be emptied.
        if self._archive.head == known.head:
            followed = await draft.engine.in_background(lambda log: manifest_state.followed(log.sql))
            self.emptied = {slot.number for slot in known.slots if not slot.segment and slot.number in followed}
        gone = await self._check_objects(backups, downloads=downloads)
        if self._restorable:
            self._report.remedies.append(
                f"{counted(len(self._restorable), 'object')} will be uploaded again from copies"
            )
        if self.emptied and not self._report.damage:
            self._report.damage.append(f"an earlier repair of {bucket.url} was interrupted")

        # Return the draft's objects that leave the archive and overlap a lost one. Those are the lost objects
        # themselves, and the inputs of a merge whose result is lost, which the node would otherwise drop in exchange
        # for nothing.
        staying = {slot.name for slot in self._archive.slots if slot.number not in self.emptied}
        listed = await draft.listed()
        leaving = [old for old in listed.values() if old.is_archived and old.name not in staying]
        return [old for old in leaving if _overlaps_any(old, gone)]

    async def _check_objects(self, backups: Sequence[Salvage], *, downloads: bool) -> list[Segment]:
        """Report each missing or damaged object of the archive, and return those with no copy here or in `backups`.

        With `downloads`, each object is downloaded and verified; otherwise it is enough that the bucket lists it. For
        the later steps of the repair, `_restorable` gets the names of the bad objects with a copy, and `emptied` the
        slot numbers of those without one. A copy that only a backup has is written into the draft.
        """
        draft, bucket = self._draft, self._bucket
        names_in_bucket = set(bucket.names(HISTORY))

        def is_intact(name: str) -> bool:
            if name not in names_in_bucket:
                return False
            return not downloads or catalog.is_intact(name, self.download(name))

        lost = []
        for start in range(0, len(self._archive.slots), local_segment_copies.AT_ONCE):
            batch = self._archive.slots[start : start + local_segment_copies.AT_ONCE]
            are_intact = await local_segment_copies.all_of(
                draft.engine, [partial(is_intact, slot.name) for slot in batch]
            )
            bad_slots = [slot for slot, is_slot_intact in zip(batch, are_intact, strict=True) if not is_slot_intact]
            # A serving peer may have replaced and deleted an object meanwhile, which is not damage.
            for slot in await self._in_newest_manifest(bad_slots):
                state = "damaged" if slot.name in names_in_bucket else "missing"
                self._report.damage.append(f"{bucket.url}/{slot.name} is {state}")
                has_copy = draft.folder.has(slot.name)
                if not has_copy:
                    has_copy = segments.copy_from_backup(draft, slot.name, backups, self._report)
                if has_copy:
                    self._restorable.append(slot.name)
                elif slot.segment:
                    lost.append(slot.segment)
                    self.emptied.add(slot.number)
        return lost

    async def add_strays(self, *, has_peers: bool) -> None:
        """Read the objects that no manifest lists, and add to the draft those of their messages that it lacks.

        The uploader later deletes those objects. One that cannot be read is noted for `move_damaged_strays`. With
        `has_peers`, objects that a peer may still be uploading are skipped.
        """
        draft, bucket = self._draft, self._bucket

        # A journal that has never read a manifest has nothing to do with this bucket.
        if not self._known_number:
            return
        listed = {self._archive.head.spool, *(slot.name for slot in self._archive.slots), *await draft.listed()}
        # An object's name has the number of the manifest for which it was uploaded. Skip those from after the journal's
        # last manifest, up to the next one to come: a peer may be working on them, and will send their messages anyway.
        recent = range(self._known_number + 1, self._archive.head.number + 2) if has_peers else ()
        names = [*bucket.names(HISTORY), *bucket.names(SPOOL)]
        # If a further manifest has appeared, a serving peer may just have listed some of these names, so give up.
        if not self._is_manifest_lost(self._archive.head.number + 1):
            return

        for name in filter(manifest.is_object_name, names):
            if name not in listed and manifest.number_in(name) not in recent:
                await self._rescue_unlisted_object(name)

    async def _rescue_unlisted_object(self, name: str) -> None:
        """Rescue the messages of an object that no manifest lists, by appending those that the repaired journal lacks.

        The report gets their number, and says so if the object is damaged.
        """
        draft, bucket = self._draft, self._bucket
        rescued_count = 0
        try:
            for batch in draft.in_batches(unlisted_objects.download(bucket, name)):
                lacking = await draft.engine.in_background(partial(safe_to_delete_check.lacking, messages=batch))
                if lacking:
                    # `append` gives them a new origin. Under their own, they would leave holes in the version vector.
                    rescued_count += await draft.append(stored.record for stored in lacking)
        except DamagedError:
            # If the object itself is intact, the damage is in the log, and the object stays for now.
            if unlisted_objects.is_intact(name, self.download(name)):
                return
            self._damaged_strays.append(name)
            self._report.damage.append(f"{bucket.url}/{name} is damaged, and no manifest lists it")
        if rescued_count:
            self._report.damage.append(
                f"{bucket.url}/{name} is in no manifest, and has {counted(rescued_count, 'record')} that the log lacks"
            )

    def move_damaged_strays(self, aside: Path) -> None:
        """Move the unlisted objects that cannot be read from the bucket into a folder."""
        for name in self._damaged_strays:
            Folder(aside / "archive").write(name, self.download(name))
            self._bucket.delete(name)

    def download(self, name: str) -> bytes:
        """Return an object, damaged or not, or an empty result if it is missing."""
        return self._bucket.get(name, timeout_s=LONG_S) or b""

    def put_back(self) -> int:
        """Upload the draft's copies of lost objects; returns their number."""
        for name in self._restorable:
            data = self._draft.folder.read(name)
            self._bucket.delete(name)
            self._bucket.create(name, data)
            manifest.download(self._bucket, name)
        return len(self._restorable)

    def write_manifests(self) -> None:
        """Write the lost manifests again, and then one that removes the lost objects.

        Call this after the draft has been installed. If it is interrupted, the next repair finds the remaining steps.
        """
        if self._rebuilt:
            self._replace_lost_manifests(self._rebuilt)
        if self.emptied:
            self._remove_lost_objects()

    def _replace_lost_manifests(self, rebuilt: ArchiveManifest) -> None:
        """Make the archive readable again after manifests were lost, from `rebuilt`, the state that this journal knows.

        One *checkpoint*, which lists all objects at once, stands in for the lost manifests. Only the first and the last
        manifest must also exist themselves, so those are written again if they are lost.
        """
        # Leave out the objects that are lost permanently (`emptied`). A manifest describes whole objects, so the
        # entries must also count the rows that this node hides.
        kept = [self._with_all_rows_visible(slot) for slot in rebuilt.slots if slot.number not in self.emptied]
        checkpoint = manifest_checkpoints.combined([replace(rebuilt, slots=kept)])
        self._overwrite(checkpoint, CHECKPOINTS)
        # A new node reads manifest 1 before it looks for a checkpoint. An empty one is enough.
        if checkpoint.head.number > 1 and self._is_manifest_lost(1):
            first_head = replace(checkpoint.head, number=1)
            self._overwrite(replace(checkpoint, head=first_head, slots=[], removals=[]))
        # Nodes recognise their archive by the head of the last manifest, and the checkpoint has the same head.
        if self._is_manifest_lost(checkpoint.head.number):
            self._overwrite(checkpoint)

    def _remove_lost_objects(self) -> None:
        """Append a manifest that tells all nodes to drop the objects that could not be recovered.

        `self.emptied` has the numbers of their slots. A manifest removes an object by listing its slot with no segment.
        """
        head = replace(self._archive.head, number=self._archive.head.number + 1, token=secrets.token_hex(8))
        emptied = [Slot(number, None) for number in sorted(self.emptied)]
        # `_archive` is the sum of all manifests. A new one lists only changes, so it repeats no removals or twins.
        removal = replace(self._archive, head=head, slots=emptied, removals=[], twins={})
        if not manifest.commit(self._bucket, removal):
            raise StoreError(f"another node has changed {self._bucket.url} meanwhile: repeat this command")

    async def _in_newest_manifest(self, suspects: list[Slot]) -> list[Slot]:
        """Return those of the missing or damaged objects (`suspects`) that the archive still lists.

        A serving peer may have replaced the others since the manifests were read. This check is skipped if manifests
        are lost (`_rebuilt`). `_latest` caches the archive's newest state between calls.
        """
        if not suspects or self._rebuilt:
            return suspects

        self._latest = self._latest or self._archive
        has_newer_manifest = not self._is_manifest_lost(self._latest.head.number + 1)
        if has_newer_manifest:
            last_number = manifest.numbers(self._bucket)[-1]
            self._latest = await local_segment_copies.read_sum(self._draft.engine, self._bucket, last_number)
        listed = {slot.name for slot in self._latest.slots}
        return [slot for slot in suspects if slot.name in listed]

    async def _read_manifests(self, known: ArchiveManifest) -> None:
        """Combine the bucket's manifests into `_archive`. If some are lost, start from `known`, the journal's copy.

        Raises StoreError if the bucket is another archive, or belongs to another cluster.
        """
        bucket, number = self._bucket, known.head.number
        last = max([number, *manifest.numbers(bucket)])

        # Make sure that this is the journal's archive, as far as the remaining manifests can show that.
        if not self._is_manifest_lost(number) and manifest.require(bucket, self._cluster, number).head != known.head:
            raise StoreError(f"{bucket.url} is not this journal's archive: correct [archive] url")
        if not self._is_manifest_lost(1):
            first = manifest.require(bucket, self._cluster, 1)
            manifest.check_owner(bucket, first, self._draft.engine.cluster_id.text, known.head.vector)

        # If the first manifest and the journal's last one both exist, try to read the archive in the usual way.
        if not (self._is_manifest_lost(1) or self._is_manifest_lost(number)):
            try:
                self._archive = await local_segment_copies.read_sum(self._draft.engine, bucket, last)
            except StoreError:
                if bucket.failure:  # An outage is not damage.
                    raise
            else:
                return

        # Some manifests are lost. The journal's copy stands in for all up to its own, and the later ones are added.
        later = [manifest.require(bucket, self._cluster, following) for following in range(number + 1, last + 1)]
        self._rebuilt = known
        self._archive = manifest_checkpoints.combined([known, *later])
        self._report.damage.append(
            f"{bucket.url} has lost manifests. If it is not mounted, or [archive] url is wrong, correct that instead"
        )
        self._report.remedies.append("the manifests are written again from the journal")

    def _from_journal(self, log: Log) -> ArchiveManifest:
        """Rebuild the combined content of all manifests that the journal has read, from its own tables.

        The segments in the result still have this node's masks of hidden rows.
        """
        followed = [
            Slot(number, catalog.find(log.sql, name), catalog.spans(log.sql, name), catalog.hours(log.sql, name), kept)
            for number, (name, kept) in manifest_state.followed(log.sql).items()
        ]
        return ArchiveManifest(
            format=TOPICS_FORMAT,
            cluster=self._cluster,
            family=self._draft.engine.cluster_id.family,
            head=manifest_state.head(log.sql),
            slots=[*followed, *(change.slot for change in manifest_state.pending(log))],
            removals=upload_plans.removals(log, {}, log.vector),
            twins=upload_plans.twins(log.sql),
        )

    def _with_all_rows_visible(self, slot: Slot) -> Slot:
        """Return a slot as a manifest must have it: describing the whole object, even the rows that this node hides.

        The catalog has counts only for the visible rows. So if some are hidden (`mask`), the entry is computed again
        from the object itself. Otherwise only `urgent`, this node's note that a rewrite is due, is cleared.
        """
        if slot.segment and slot.segment.mask and catalog.is_intact(slot.name, data := self.download(slot.name)):
            segment, _, sums = read_without_catalog.entry_of(slot.name, data)
            return replace(slot, segment=segment, hours=list(sums))
        return replace(slot, segment=slot.segment and slot.segment._replace(urgent=False))

    def _is_manifest_lost(self, number: int) -> bool:
        """Return True if a manifest is missing or damaged. One of another cluster or a later release is neither."""
        data = self.download(manifest.name_of(number))
        try:
            return not gzip.decompress(data)  # A missing manifest gives b"", which decompresses to b"".
        except (OSError, EOFError, zlib.error):
            return True

    def _overwrite(self, new: ArchiveManifest, folder: str = MANIFESTS) -> None:
        self._bucket.delete(manifest.name_of(new.head.number, folder))
        manifest.commit(self._bucket, new, folder)
        manifest.read(self._bucket, self._cluster, new.head.number, folder)


def _overlaps_any(segment: Segment, others: Sequence[Segment]) -> bool:
    """Check whether a segment's range of ids overlaps that of any of the others."""
    id_range = IdRange(segment.first_id, segment.last_id)
    return any(id_range.overlaps(other.first_id, other.last_id) for other in others)
