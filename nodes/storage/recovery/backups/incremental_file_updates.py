"""Creates or incrementally updates the files in a backup's folder. `saving` adds what needs the bucket.

The new database is written as a *draft*, and replaces the previous one last. A backup is *partial* if some segments
could not be read. It is then stored beside the previous backup instead of replacing it.
"""

import contextlib
import sqlite3
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Protocol

import msgspec

from common.cluster.cluster_ids import are_of_different_families
from common.errors import DamagedError, StoreError
from common.runtime.memory_budget import ROOMY, MemoryShares
from nodes.storage.db import metadata_tables, raw_sqlite_file_parser
from nodes.storage.db.locking_and_opening import STAGING, segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.maintenance import safe_to_delete_check
from nodes.storage.recovery import database_inspection, wiping
from nodes.storage.recovery.backups import loss_check
from nodes.storage.recovery.copying_journal_files import (
    copy_state,
    drafted,
    has_segment,
    put_in_place,
    read_segment,
    require_room,
)
from nodes.storage.recovery.database_inspection import (
    DATABASE,
    LABEL,
    PARTIAL,
    BackupLabel,
    Gap,
    Manifest,
    check,
    connected,
    manifest_of,
)
from nodes.storage.segments import catalog
from nodes.storage.segments.bucket_range_reads import Remote

NO_LABEL = BackupLabel()
VERIFIED_BYTES = 500_000_000  # Each update verifies this much of the segments that a backup already has.
VERIFIED = "verified"  # In a larger backup, this file has the name of the last segment that was verified.


class PartialError(StoreError):
    """A backup was saved, but without the files in `gaps`. `manifest` still counts their messages."""

    def __init__(self, manifest: Manifest, gaps: list[Gap]) -> None:
        super().__init__(gaps[0].reason)
        self.manifest = manifest
        self.gaps = gaps


class OccupiedError(StoreError):
    """A folder has a backup that this journal must not replace."""


class BehindError(OccupiedError):
    """The backup has later records of the same log, which a repair can take."""


class ArchivedObjects(Protocol):
    """What a backup needs of the bucket."""

    @property
    def remote(self) -> Remote | None:
        """The bucket itself; None if it has failed."""

    def lacks(self, name: str) -> bool: ...

    def get(self, name: str) -> bytes | None: ...


def back_up(
    journal: Path,
    folder: Path,
    label: BackupLabel = NO_LABEL,
    *,
    objects: ArchivedObjects | None = None,
    finish: Callable[[Path], object] = lambda _draft: None,
    memory: MemoryShares = ROOMY,
) -> tuple[Manifest, int]:
    """Create or update the backup in a folder, while the journal may be in use.

    `objects` is the bucket, if there is one. `finish` may change the copied database before it is put in place.
    An unlisted file stays in the folder unless it is proven to be redundant.

    Returns: what the backup holds, and the number of segments that were copied.

    Raises:
        PartialError: all else is saved, and the previous backup is still there.
        OccupiedError, UnprovenError: the previous backup has messages that the journal lacks, or may lack.
    """
    _check_is_no_journal(folder, journal)
    _check_is_not_outdated(journal)
    target = folder / DATABASE
    source, saved = segments_of(journal), Folder(segments_of(target))
    copied: list[str] = []
    lost: dict[str, str] = {}

    def copy_segment(name: str) -> None:
        """Copy one segment unless the backup has it.

        For an object in a backup that is not full, only check the bucket.
        """
        is_archived = name.startswith(catalog.HISTORY)
        if is_archived and not label.is_full:
            if objects and objects.lacks(name):
                if has_segment(source, name) and not has_segment(saved.path, name):  # It may be the last copy.
                    saved.write(name, read_segment(source, name))
                rescue = ", but a copy is saved for the repair" if saved.has(name) else ""
                raise DamagedError(f"the object {label.archive_url}/{name} is missing{rescue}")
            return
        saved_name = database_inspection.local_name(name)
        if saved_name in trusted or has_segment(saved.path, saved_name):
            return
        saved.write(saved_name, _content(source, name, objects if is_archived else None))
        copied.append(name)

    with _updating(folder) as (draft, earlier):
        _check_replaces(manifest_of(journal), folder)
        require_room(folder, _needed_bytes(journal, saved, is_full=label.is_full))

        # Copy the database into the draft, and with it each segment that the backup lacks. The `trusted` segments of
        # the backup are not read again in this run. `lost` gets the reason for each segment that cannot be read.
        trusted, last_verified = _segments_to_skip(target)
        copy_state(journal, draft, copy_segment, lost)
        check(draft)
        gaps = database_inspection.gaps_in(draft, lost)
        finish(draft)

        # A draft with gaps goes beside the previous backup. Before anything is replaced, prove that no message is lost.
        destination = folder / PARTIAL if gaps and target.exists() else target
        replaced = [database for database in dict.fromkeys([destination, folder / PARTIAL]) if database.exists()]
        unneeded = _unneeded(draft, replaced, earlier, lost=lost if gaps else (), objects=objects, memory=memory)

        _store_label(draft, msgspec.structs.replace(label, is_partial=bool(gaps)))
        manifest = manifest_of(draft)
        put_in_place(draft, destination)
        if gaps:
            raise PartialError(manifest, gaps)

        # Only a complete backup deletes old files, and notes where the next verification continues.
        (folder / PARTIAL).unlink(missing_ok=True)
        for name in unneeded:
            saved.remove(name)
        if last_verified:
            (folder / VERIFIED).touch(mode=0o600)
            (folder / VERIFIED).write_text(last_verified)
    return manifest, len(copied)


def _store_label(database: Path, label: BackupLabel) -> None:
    """Write the description of a backup into its database."""
    with connected(database, "rw") as connection:
        metadata_tables.set_meta(connection, {LABEL: msgspec.json.encode(label).decode()})


def unlisted_files(database: Path) -> list[Path]:
    """Return the files in the folder of a whole backup that it does not list.

    Its updates have kept them for a repair.
    """
    names = database_inspection.segment_names(database).difference(manifest_of(database).segments)
    return [segments_of(database) / name for name in sorted(names) if name.endswith(".parquet")]


@contextlib.contextmanager
def _updating(folder: Path) -> Iterator[tuple[Path, set[str]]]:
    """Yield the draft of a backup's next database, and the names of its present files.

    A failure before the draft is put in place removes all new files.
    """
    is_new = not folder.exists()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    target = folder / DATABASE
    segments = Folder(segments_of(target))
    with drafted(target) as draft:
        earlier = database_inspection.segment_names(target)
        try:
            yield draft, earlier
        except (StoreError, OSError, sqlite3.Error):
            # The draft was not put in place, so undo this run: remove the draft, the new segments, the lock file of a
            # first backup, and the folders that are empty again.
            if draft.exists():
                draft.unlink()
                for name in database_inspection.segment_names(target) - earlier:
                    segments.remove(name)
                if not target.exists():
                    Path(f"{target}.lock").unlink()
                folders = [segments.path / catalog.HISTORY, segments.path]
                if is_new:
                    folders.append(folder)
                for emptied in folders:
                    with contextlib.suppress(OSError):  # It has other files.
                        emptied.rmdir()
            raise


def _check_is_no_journal(folder: Path, journal: Path) -> None:
    """Raise OccupiedError if a backup in a folder would replace the files of a node, or be removed with them."""
    target, journal = (folder / DATABASE).resolve(), journal.resolve()
    if any(target.is_relative_to(f"{journal}{suffix}") for suffix in (*wiping.SUFFIXES, STAGING)):
        raise OccupiedError(f"{target} belongs to the files of this journal, so use another folder")
    if raw_sqlite_file_parser.has_commits(
        target
    ):  # A backup has no such log, and SQLite would apply it to the new database.
        raise OccupiedError(f"{target} has a write-ahead log, as the journal of a node has, so use another folder")


def _check_is_not_outdated(journal: Path) -> None:
    """Raise DamagedError if a database is older than its segments, so that its copy would lack their messages."""
    folder = Folder(segments_of(journal))
    names = set(folder.names())  # before the snapshot, because a running node goes on sealing
    held = manifest_of(journal)
    if name := safe_to_delete_check.newer_file(folder, sorted(names.difference(held.segments)), held.vector):
        raise DamagedError(f"it is older than its segments, such as {folder.path / name}")


def _unneeded(
    draft: Path,
    replaced: Sequence[Path],
    earlier: set[str],
    *,
    lost: Collection[str],
    objects: ArchivedObjects | None,
    memory: MemoryShares,
) -> set[str]:
    """Return the files in the backup that may be deleted once `draft` has replaced the databases `replaced`.

    `earlier` names the files that the backup had before this run. Only they need a proof that their messages are safe.
    Raises OccupiedError if the draft lacks messages of a replaced database.
    """
    draft_manifest = manifest_of(draft)
    unlisted = database_inspection.segment_names(draft.with_name(DATABASE)).difference(draft_manifest.segments)
    # `copies` are archived objects that were saved here because the bucket had lost them. While it still has, the
    # backup has a gap, and `back_up` deletes nothing. Other old files need a proof, which is skipped if there are gaps.
    copies = unlisted.intersection(draft_manifest.objects)
    doubtful = set() if lost else (unlisted & earlier) - copies
    remote = objects.remote if objects else None
    try:
        redundant = loss_check.redundant_files(draft, replaced, doubtful, lost=lost, remote=remote, memory=memory)
    except loss_check.LackingError as error:
        raise OccupiedError(f"{error}, so use another folder") from error

    written_in_this_run = unlisted - earlier  # These need no proof.
    unneeded = redundant | written_in_this_run
    if objects:  # Copies of objects may go only if there is a bucket.
        unneeded |= copies
    return unneeded


def _content(source: Path, name: str, objects: ArchivedObjects | None) -> bytes:
    """Return a verified segment from a node's folder, or else from the bucket."""
    if not objects or has_segment(source, name):
        return read_segment(source, name)
    data = objects.get(name) or b""
    if not catalog.is_intact(name, data):
        raise DamagedError(f"the object {name} is {'damaged' if data else 'missing'}")
    return data


def _needed_bytes(journal: Path, saved: Folder, *, is_full: bool) -> int:
    """Return the size of a journal's database, and of the segments that its backup does not have yet."""
    with connected(journal) as connection:
        query = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
        database_bytes = int(connection.execute(query).fetchone()[0])
        sizes = catalog.file_sizes(connection)
        if is_full:
            sizes |= catalog.object_sizes(connection)
    return database_bytes + sum(
        size for name, size in sizes.items() if not saved.has(database_inspection.local_name(name))
    )


def _check_replaces(new: Manifest, folder: Path) -> None:
    """Raise OccupiedError unless a journal may replace the backups in a folder."""
    for database in filter(Path.exists, (folder / DATABASE, folder / PARTIAL)):
        try:
            old = manifest_of(database)
        except (StoreError, sqlite3.Error) as error:
            raise OccupiedError(f"{database} cannot be read ({error}), so use another folder") from error
        if not new.includes(old):
            # Without a common origin the backup is of another log. With one, this journal is just older than it.
            refusal = OccupiedError if new.vector.keys().isdisjoint(old.vector) else BehindError
            raise refusal(f"the backup in {folder} has records that this journal lacks, so use another folder")
        if are_of_different_families(new.cluster_id.family, old.cluster_id.family):
            raise OccupiedError(
                f"the backup in {folder} belongs to another cluster (id {old.cluster_id.text}), so use another folder"
            )


def _segments_to_skip(backup: Path) -> tuple[set[str], str]:
    """Choose the segments of an existing backup that this update need not verify.

    Each update verifies VERIFIED_BYTES, and goes on where the last one ended. A file whose size or time has changed is
    always verified.

    Returns: the names of the segments to skip, and the name after which the next update goes on verifying. That name is
    "" if nothing is skipped.
    """
    if not backup.exists():
        return set(), ""
    with connected(backup) as connection:
        sizes = catalog.file_sizes(connection)
    folder = segments_of(backup)
    backed_up_ns = backup.stat().st_mtime_ns

    in_turn = _in_order_of_verification(backup, sorted(sizes))

    # The first ones, up to the budget, are verified. The others are skipped if they look unchanged.
    skipped = set()
    last_verified = ""
    budget_bytes = VERIFIED_BYTES
    for name in in_turn:
        if budget_bytes > 0:
            last_verified = name
            budget_bytes -= sizes[name]
            continue
        with contextlib.suppress(FileNotFoundError):
            file_status = (folder / name).stat()
            if file_status.st_size == sizes[name] and file_status.st_mtime_ns <= backed_up_ns:
                skipped.add(name)
    if not skipped:
        return set(), ""
    return skipped, last_verified


def _in_order_of_verification(backup: Path, names: list[str]) -> list[str]:
    """Rotate the sorted names of a backup's segments, so that they begin after the one that was verified last."""
    cursor_file = backup.with_name(VERIFIED)
    last_verified = cursor_file.read_text(errors="replace") if cursor_file.exists() else ""
    later = [name for name in names if name > last_verified]
    earlier = [name for name in names if name <= last_verified]
    return later + earlier
