"""Makes or updates a backup: the entry point `save`, and the steps that need the bucket or an open journal.

It removes the text of erased messages from the copy, and checks or copies the archived objects that the backup relies
on. `incremental_file_updates` copies the files.
"""

import asyncio
import contextlib
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from common import ids
from common.data_folder import copy_detection
from common.errors import StoreError
from common.runtime.memory_budget import ROOMY, MemoryShares
from nodes.storage.archive import manifest, manifest_state
from nodes.storage.archive.bucket import LONG_S, Bucket
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.journal import SqliteJournal
from nodes.storage.log.writer import LogWriter
from nodes.storage.recovery import database_inspection
from nodes.storage.recovery.backups import incremental_file_updates, open_copied_database
from nodes.storage.recovery.backups.combine_backup_and_bucket import ArchiveError
from nodes.storage.recovery.database_inspection import BackupLabel, Gap, Manifest
from nodes.storage.segments import catalog


class Saved(NamedTuple):
    """The outcome of a backup.

    Attributes:
        copied: the number of new segments.
        gaps: what it lacks; it is partial if there are any.
        archive_problem: why the bucket on which it depends could not be confirmed.
        has_erased_text: its files may still have erased messages.
        is_archive_damaged: the problem is in what the bucket has answered, and not a failure to reach it.
    """

    manifest: Manifest
    time_ms: int
    copied: int
    gaps: list[Gap]
    archive_problem: str
    has_erased_text: bool
    is_archive_damaged: bool


class _Objects:
    """The archive's bucket as a backup uses it. A failed check is noted in `problem`, so the rest is still saved."""

    def __init__(self, url: str, saved_segments: Path) -> None:
        self.bucket = Bucket(url)
        self.problem = ""
        self.is_damaged = False
        self._saved_segments = saved_segments

    @cached_property
    def _listed(self) -> set[str]:
        return set(self.bucket.names(catalog.HISTORY))

    @property
    def remote(self) -> Bucket | None:
        return None if self.problem else self.bucket

    def lacks(self, name: str) -> bool:
        """Check whether the bucket has lost an object. If it cannot be reached, go by what an earlier backup found."""
        if not self.problem:
            try:  # An object may be newer than the listing.
                return name not in self._listed and self.bucket.size(name) is None
            except StoreError as error:
                self.problem = str(error)
        # An earlier run saved this copy because the object was lost. It stays until the bucket is seen to have it.
        return (self._saved_segments / name).exists()

    def get(self, name: str) -> bytes | None:
        try:
            return self.bucket.get(name, timeout_s=LONG_S)
        except StoreError as error:
            raise ArchiveError(str(error)) from error

    def check_head(self, draft: Path) -> None:
        """Check that the bucket is the archive that the database `draft` relies on, and set `problem` if it is not.

        It is if it has the last manifest that the database has read, with the same content. Each has a random token.
        """
        with database_inspection.connected(draft) as connection:
            head = manifest_state.head(connection)
        try:
            if manifest.require(self.bucket, database_inspection.meta_of(draft)["cluster"], head.number).head != head:
                self.problem = f"{self.bucket.url} is not the archive that has this node's history"
        except StoreError as error:
            self.problem = str(error)

        # `bucket.failure` is set if the bucket could not be reached, which is an outage and not damage.
        self.is_damaged = bool(self.problem) and not self.bucket.failure


def save(
    journal: Path,
    folder: Path,
    archive_url: str = "",
    *,
    full: bool = False,
    memory: MemoryShares = ROOMY,
    missing_nodes: tuple[str, ...] = (),
) -> Saved:
    """Create or update the backup in a folder. A `full` one also has the archived messages.

    `missing_nodes` are those without which the log may be incomplete. The backup keeps them in its label.
    """
    # The label says when and from which data folder the backup was made.
    data_folder = journal.resolve().parent
    copy_id = next(reversed(copy_detection.copy_ids_of(data_folder)), "")
    label = BackupLabel(
        ids.now_ms(),
        archive_url,
        is_full=full,
        data_folder=data_folder.as_uri(),
        copy_id=copy_id,
        missing_nodes=missing_nodes,
    )
    segments = segments_of(folder / database_inspection.DATABASE)
    objects = _Objects(archive_url, segments) if archive_url else None

    def finish(draft: Path) -> None:
        """Complete the copied database before it is put in place.

        A normal backup relies on the bucket, so check that. Open the copy as a journal only if there is work for it: a
        full backup must take in the archived objects, and no backup may keep the text of erased messages.
        """
        has_objects = bool(database_inspection.manifest_of(draft).objects)
        if has_objects and not full and objects and not objects.problem:
            objects.check_head(draft)
        if (has_objects and full) or database_inspection.has_erased_text(draft):
            with open_copied_database.opened(draft, segments, objects.bucket if objects else None, memory) as copy:
                asyncio.run(_finish(copy, full=full))

    # A partial backup is a result too: its gaps are reported, and not raised.
    try:
        backup_manifest, copied = incremental_file_updates.back_up(
            journal, folder, label, objects=objects, finish=finish, memory=memory
        )
        gaps = []
    except incremental_file_updates.PartialError as error:
        backup_manifest, copied, gaps = error.manifest, 0, error.gaps

    # A backup that relies on the archive is only as good as the bucket, so report any problem with that.
    problem = ""
    if backup_manifest.needs_archive:
        problem = objects.problem if objects else "[archive] url is not set"
    has_erased_text = database_inspection.has_erased_text(folder / database_inspection.DATABASE)
    is_archive_damaged = bool(problem and objects and objects.is_damaged)
    return Saved(backup_manifest, label.time_ms, copied, gaps, problem, has_erased_text, is_archive_damaged)


async def _finish(copy: SqliteJournal, *, full: bool) -> None:
    """Finish the copied journal: turn archived objects into local files for a `full` backup, and purge erased text.

    The node itself may be stopped, or may take minutes to get to its erasures.
    """
    if full:
        await copy.engine.in_transaction(_list_objects_as_files)
    # What cannot be read stays hidden, and `Saved.has_erased_text` reports it.
    with contextlib.suppress(StoreError):
        await copy.engine.compactor.settle()
    with contextlib.suppress(StoreError):
        await copy.engine.compactor.rewrite(waste=1)  # only the files with erased rows


def _list_objects_as_files(log: LogWriter) -> None:
    """List each archived object as a local file, and forget the archive, so that a full backup stands alone."""
    for segment in list(catalog.in_tier(log.sql, catalog.Tier.OBJECT)):
        spans = catalog.spans(log.sql, segment.name)
        sums = catalog.hours(log.sql, segment.name)
        log.drop(segment.name)
        log.add(segment._replace(name=database_inspection.local_name(segment.name)), spans, sums)
    log.sql.execute("DELETE FROM slots")
    manifest_state.forget(log.sql)
