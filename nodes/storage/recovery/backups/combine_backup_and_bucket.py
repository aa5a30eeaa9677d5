"""Combines the two sources of a restore: a backup, and the archive's bucket, which may have changed since.

A *draft* is the copied database of the backup. If the bucket has moved on, a second draft is built from the bucket, and
gets the records that only the backup has.
"""

import contextlib
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import NamedTuple

from common.errors import DamagedError, StoreError
from common.protocol.replication import ERASURE, Record
from nodes.storage.archive import local_segment_copies, manifest, manifest_state
from nodes.storage.archive.bucket import Bucket
from nodes.storage.archive.manifest import ArchiveManifest, Head
from nodes.storage.db import metadata_tables
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.recovery import database_inspection, restore_from_bucket, wiping
from nodes.storage.recovery.backups import open_copied_database
from nodes.storage.transaction_runner import StorageEngine
from nodes.storage.value_types import covers

ATTEMPTS = 4  # Each downloads only the objects that are new, so it is less likely to meet another change.


class ArchiveError(StoreError):
    """The bucket cannot be read, or does not go with the backup."""


class CheckedDraft(NamedTuple):
    """A backup together with its bucket.

    Attributes:
        draft: the database to restore.
        head: that of the bucket, if the draft continues from there.
        unreadable: a sentence for each missing or damaged object, by name.
        erasures: those that the bucket has.
    """

    draft: Path
    head: Head | None
    unreadable: dict[str, str]
    erasures: list[Record]


async def join(draft: Path, bucket: Bucket, *, tolerates_loss: bool) -> CheckedDraft:
    """Check a draft against the bucket, which is only read. If that is newer, make a second draft that has both.

    With `tolerates_loss`, a draft that cannot continue from the bucket stays as it is. A serving host may replace
    objects meanwhile, so a failed check is repeated if the bucket has got a new manifest.
    """
    verified = set[str]()
    for _ in range(ATTEMPTS - 1):
        numbers = _manifest_numbers(bucket)
        try:
            joined = await _join_once(draft, bucket, verified, tolerates_loss=tolerates_loss)
        except ArchiveError:
            if _manifest_numbers(bucket) == numbers:
                raise
        else:
            if not joined.unreadable or _manifest_numbers(bucket) == numbers:
                return joined
    return await _join_once(draft, bucket, verified, tolerates_loss=tolerates_loss)


def _manifest_numbers(bucket: Bucket) -> list[int]:
    try:
        return manifest.numbers(bucket)
    except StoreError as error:
        raise ArchiveError(str(error)) from error


async def _join_once(draft: Path, bucket: Bucket, verified: set[str], *, tolerates_loss: bool) -> CheckedDraft:
    """Make one attempt of `join`. `verified` collects the objects that were found intact, across attempts."""
    draft_manifest = database_inspection.manifest_of(draft)
    with open_copied_database.opened(draft, segments_of(draft), bucket) as saved:
        engine = saved.engine
        try:
            archive = await _sum_of(engine, bucket)
            if not archive:
                emptied = f"{bucket.url} has no manifest, so it was emptied or is not the archive of this backup"
                return CheckedDraft(draft, None, dict.fromkeys(draft_manifest.objects, emptied), [])
            manifest.check_owner(bucket, archive, draft_manifest.cluster_id.text, draft_manifest.vector)
            erasures = [record for record in archive.removals if record.term == ERASURE]
            # If the bucket has not moved on since the backup, the draft only needs a check of its objects.
            if not await _has_moved_on(engine, bucket, archive, draft_manifest):
                unreadable = await _unreadable(engine, bucket, draft_manifest.objects, verified)
                return CheckedDraft(draft, None, unreadable, erasures)

            # Otherwise build a second draft from the bucket. If damage prevents that and loss is tolerated, use the
            # first one.
            continued = draft.with_name("continued.sqlite")
            wiping.remove(continued)  # An earlier attempt may have left it.
            try:
                head = await _continue(saved, bucket, continued)
            except DamagedError:
                if not tolerates_loss:
                    raise
                unreadable = await _unreadable(engine, bucket, draft_manifest.objects, verified)
                return CheckedDraft(draft, None, unreadable, erasures)
            objects = database_inspection.manifest_of(continued).objects
            unreadable = await _unreadable(engine, bucket, objects, verified)
            return CheckedDraft(continued, head, unreadable, erasures)
        except StoreError as error:
            raise ArchiveError(str(error)) from error


async def _sum_of(engine: StorageEngine, bucket: Bucket) -> ArchiveManifest | None:
    numbers = manifest.numbers(bucket)
    return await local_segment_copies.read_sum(engine, bucket, numbers[-1]) if numbers else None


async def _has_moved_on(
    engine: StorageEngine, bucket: Bucket, archive: ArchiveManifest, held: database_inspection.Manifest
) -> bool:
    """Check whether the bucket has changed so much that a node restored from the backup could not follow it.

    That is so if it has records that the backup lacks, or no longer has the manifest or the objects on which the backup
    relies. `held` describes the backup.
    """
    if not covers(held.vector, archive.head.vector):
        return True
    if not held.objects:  # It has every message in files of its own.
        return False

    # The bucket must still have the last manifest that the backup has read, unchanged, and list all of its objects.
    head = await engine.in_background(lambda log: manifest_state.head(log.sql))
    known = manifest.read(bucket, held.cluster, head.number)
    return not known or known.head != head or not {slot.name for slot in archive.slots}.issuperset(held.objects)


async def _continue(saved: SqliteJournal, bucket: Bucket, path: Path) -> Head:
    """Make a journal from the bucket, and add the records that only the backup has, as a peer would."""
    meta = saved.engine.meta_at_opening
    with contextlib.closing(SqliteJournal(path, meta["cluster"], meta["address"], remote=bucket)) as journal:
        head = await restore_from_bucket.fill(journal, bucket, allows_missing=True)
        journal.maintenance.sealing = True
        await _copy_records_beyond(head, saved, journal)
        with contextlib.suppress(DamagedError):  # The check of the objects reports it.
            await journal.engine.compactor.settle()

        # The new journal takes over the backup's cluster id.
        identity_names = (metadata_tables.CLUSTER_ID, metadata_tables.CERTAINTY, metadata_tables.HOLDER)
        identity = {name: meta[name] for name in identity_names if name in meta}
        await journal.engine.update(partial(metadata_tables.set_meta, values=identity))
    return head


async def _copy_records_beyond(head: Head, source: SqliteJournal, target: SqliteJournal) -> None:
    """Copy the records that the archive lacks from the backup, `source`, into the restored journal, `target`.

    `head.vector` has the last archived sequence number of each origin. Whenever the copied records fill a segment, they
    are moved from SQLite into a file (sealed).
    """
    unsealed_count = 0
    for origin, upto in source.opened.vector.items():
        after = head.vector.get(origin, 0)
        while after < upto:
            page = await source.load(origin, after, upto)
            await target.commit([page], None)
            after = page.upto
            unsealed_count += len(page.records)
            if unsealed_count >= target.engine.sizes.segment_rows:
                await target.engine.sealer.seal_all()
                unsealed_count = 0


async def _unreadable(
    engine: StorageEngine, bucket: Bucket, names: Iterable[str], verified: set[str]
) -> dict[str, str]:
    """Download and verify the named objects, and return the reason for each one that is missing or damaged.

    Objects in `verified` are skipped, and intact ones are added to it.
    """
    reasons = {}

    def check(name: str) -> None:
        try:
            manifest.download(bucket, name)
            verified.add(name)
        except DamagedError as error:
            reasons[name] = f"the object {error}"

    checks = [partial(check, name) for name in names if name not in verified]
    for start in range(0, len(checks), local_segment_copies.AT_ONCE):
        await local_segment_copies.all_of(engine, checks[start : start + local_segment_copies.AT_ONCE])
    return reasons
