"""Works on the files of a journal without opening it: snapshots for backups and joining nodes, restores and removal.

A snapshot has the layout of a journal: a copy of the database, and beside it the segments that this copy lists.
Segments are immutable and named after their content, so one that the target already has is not copied again. The
database is put in place last, so an interrupted copy leaves the target as it was.

All functions block. They raise OSError, sqlite3.Error or StoreError, and FatalError if the target is locked.
"""

import contextlib
import errno
import os
import shutil
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Protocol

import msgspec

from common.cluster.ids import ClusterId, are_of_different_families
from common.errors import DamagedError, StoreError
from common.files import flush_folder
from common.protocol.identity import Certainty
from nodes.storage.db import pages, schema, tables
from nodes.storage.db.connections import exclusive, is_full, snapshot
from nodes.storage.db.files import REPAIRING, segments_of
from nodes.storage.db.files import STAGING as STAGING  # noqa: PLC0414 (part of the interface)
from nodes.storage.db.folder import Folder
from nodes.storage.db.reserve import reserve_of
from nodes.storage.maintenance import contents, kept_erasures
from nodes.storage.maintenance.contents import LABEL, BackupLabel, Gap, check, connected, read_manifest
from nodes.storage.maintenance.contents import Manifest as Manifest  # noqa: PLC0414 (part of the interface)
from nodes.storage.maintenance.contents import manifest_of as manifest_of  # noqa: PLC0414
from nodes.storage.maintenance.migrations import ADOPTED, EMBEDDED
from nodes.storage.segments import catalog

DATABASE = "journal.sqlite"  # the name of the database in the folder of a snapshot
PARTIAL = "partial.sqlite"  # the database of a partial backup beside an earlier backup, whose segments it shares
NO_LABEL = BackupLabel()
EMBEDDED_FILES = (EMBEDDED, EMBEDDED + ADOPTED)  # the names of the database of 0.0.1, which a node adopts at its start
LATE_SEGMENTS = 8  # This many may be copied inside the read transaction, during which the write-ahead log grows.
ATTEMPTS = 50  # A copy tries this often to get all listed segments before the node merges or rewrites one of them.
VERIFIED_BYTES = 500_000_000  # Each update verifies this much of the segments that a backup already has.
VERIFIED = "verified"  # In a larger backup, this file has the name of the last segment that was verified.
# The suffixes of a journal's files and folders.
SUFFIXES = ("", "-wal", "-shm", "-journal", ".lock", ".outdated", ".draft", ".segments", ".snapshots", REPAIRING)


class PartialError(StoreError):
    """A backup was saved, but without the files in `gaps`. `manifest` still counts their messages."""

    def __init__(self, manifest: Manifest, gaps: list[Gap]) -> None:
        super().__init__(gaps[0].reason)
        self.manifest = manifest
        self.gaps = gaps


class OccupiedError(StoreError):
    """A folder has a backup that this journal must not replace."""


class ArchivedObjects(Protocol):
    """What a backup needs of the bucket."""

    def lacks(self, name: str) -> bool: ...

    def get(self, name: str) -> bytes | None: ...


def cluster_id_of(database: Path) -> ClusterId:
    """The cluster id in a journal or a snapshot of any format."""
    with connected(database) as connection:
        return tables.cluster_id(schema.format_of(connection)[1])


def nodes_of(database: Path) -> set[str]:
    """The host:port of the node that held the cluster id of a journal, and of those in its last in-sync set."""
    with connected(database) as connection:
        in_sync = tables.in_sync_set(connection)
        holder = tables.meta(connection).get(tables.HOLDER)
    addresses = {member.address for member in in_sync.members} if in_sync else set()
    if holder:
        addresses.add(holder)
    return addresses


def has_vanished(journal: Path) -> bool:
    """True if a database is missing or empty, although a node has used it and no wipe has removed its other files."""
    was_used = reserve_of(journal).exists() and Path(f"{journal}.lock").exists()
    return was_used and not (journal.exists() and journal.stat().st_size)


def check_log(journal: Path) -> None:
    """Raise DamagedError if a copy of a closed journal would lack the commits behind damage in its write-ahead log."""
    if pages.is_log_damaged(journal.resolve()):
        raise DamagedError("its write-ahead log is damaged")


def must_be_converted(path: Path) -> bool:
    """True if opening the journal would convert it, so that the version which wrote it could not open it again."""
    try:  # A connection that may write would discard a damaged write-ahead log.
        with connected(path) as connection:
            return schema.format_of(connection)[0] == schema.FORMAT_1
    except sqlite3.Error:  # there is none, or the opening says what is wrong
        return False


def make_cluster_id_provisional(journal: Path) -> None:
    """Make the cluster id of a closed journal provisional, so that its node adopts a running cluster's id.

    It also forgets its in-sync set, by which it could serve alone before it has that cluster's messages.
    """
    with exclusive(journal), connected(journal, "rw") as connection:
        connection.execute("DELETE FROM meta WHERE name = 'in_sync'")
        tables.set_meta(connection, {tables.CERTAINTY: str(Certainty.PROVISIONAL.value)})


def back_up(
    journal: Path,
    folder: Path,
    label: BackupLabel = NO_LABEL,
    *,
    objects: ArchivedObjects | None = None,
    finish: Callable[[Path], object] = lambda _draft: None,
) -> tuple[Manifest, int]:
    """Create or update the backup in a folder, while the journal may be in use.

    `objects` is the bucket, if there is one. `finish` may change the copied database before it is put in place.

    Returns: what the backup holds, and the number of segments that were copied.

    Raises:
        PartialError: all else is saved, and the previous backup is still there.
    """
    target = folder / DATABASE
    source, saved = segments_of(journal), Folder(segments_of(target))
    copied: list[str] = []
    lost: dict[str, str] = {}

    def copy_segment(name: str) -> None:
        is_archived = name.startswith(catalog.HISTORY)
        if is_archived and not label.is_full:
            if objects and objects.lacks(name):
                if has_segment(source, name) and not has_segment(saved.path, name):  # It may be the last copy.
                    saved.write(name, read_segment(source, name))
                rescue = ", but a copy is saved for the repair" if saved.has(name) else ""
                raise DamagedError(f"the object {label.archive_url}/{name} is missing{rescue}")
            return
        saved_name = contents.local_name(name)
        if saved_name in trusted or has_segment(saved.path, saved_name):
            return
        saved.write(saved_name, _content(source, name, objects if is_archived else None))
        copied.append(name)

    with _updating(folder) as draft:
        if target.exists():
            _check_replaces(manifest_of(journal), folder)
        require_room(folder, _needed_bytes(journal, saved, is_full=label.is_full))
        trusted, last_verified = _trusted(target)
        _copy(journal, draft, copy_segment, lost)
        check(draft)
        gaps = contents.gaps_in(draft, lost)
        finish(draft)
        with connected(draft, "rw") as connection:
            marked = msgspec.structs.replace(label, is_partial=bool(gaps))
            tables.set_meta(connection, {LABEL: msgspec.json.encode(marked).decode()})
        manifest = manifest_of(draft)
        _put_in_place(draft, folder / PARTIAL if gaps and target.exists() else target)
        if gaps:
            raise PartialError(manifest, gaps)
        (folder / PARTIAL).unlink(missing_ok=True)
        _remove_unlisted(target, manifest)
        if last_verified:
            (folder / VERIFIED).touch(mode=0o600)
            (folder / VERIFIED).write_text(last_verified)
    return manifest, len(copied)


def restore(folder: Path, journal: Path) -> Manifest:
    """Make a journal from the files in a folder as they are. `backups.restore` also sees to the bucket and erasures."""
    journal.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    source = folder / DATABASE
    with drafted(journal) as draft:
        manifest = _copy(
            source, draft, lambda name: write_segment(journal, name, read_segment(segments_of(source), name))
        )
        check(draft)
        install(draft, journal)
    return manifest


def link(journal: Path, folder: Path) -> Manifest:
    """Make a snapshot in a new folder on the journal's disk. Its segments are hard links, which take no space."""
    target = folder / DATABASE
    segments_of(target).mkdir(mode=0o700, parents=True)
    if shutil.disk_usage(folder).free < 2 * journal.stat().st_size:
        raise StoreError("the disk has too little free space for a copy of the database")
    return _copy(journal, target, lambda name: os.link(segments_of(journal) / name, segments_of(target) / name))


@contextlib.contextmanager
def drafted(target: Path) -> Iterator[Path]:
    """Lock a database, and yield an empty private file for its next version. That is removed unless it was renamed."""
    with exclusive(target):
        draft = Path(f"{target}.draft")
        for suffix in ("", "-wal", "-shm", "-journal"):  # A killed command may have left them.
            Path(f"{draft}{suffix}").unlink(missing_ok=True)
        draft.touch(mode=0o600)
        try:
            yield draft
        finally:
            draft.unlink(missing_ok=True)


def segment_path(database: Path, name: str) -> Path:
    """The file of one of the segments of a journal or a snapshot."""
    return segments_of(database) / name


def write_segment(database: Path, name: str, data: bytes) -> None:
    """Verify a segment, and store it durably beside a database."""
    if Path(name).name != name or not catalog.is_intact(name, data):
        raise DamagedError(f"the segment {name} is damaged")
    Folder(segments_of(database)).write(name, data)


def install(draft: Path, journal: Path) -> None:
    """Make a copied database the closed, locked journal, whose folder already has the copy's segments.

    The journal gets a new name, because followers remember arrival numbers by name. If it exists, it keeps its own
    in-sync set: founders of the next set rely on what each replica remembers.
    """
    old_meta: dict[str, str] = {}
    if journal.exists():
        if not manifest_of(draft).includes(manifest_of(journal)):
            raise StoreError("the copy lacks records that this journal has")
        with connected(journal, "rw") as connection:
            connection.execute("PRAGMA journal_mode = DELETE").fetchone()  # This empties and removes the log.
            old_meta = tables.meta(connection)
    with connected(draft, "rw") as connection:
        connection.execute("DELETE FROM meta WHERE name IN ('journal', 'address', 'in_sync', ?)", (LABEL,))
        if "in_sync" in old_meta:
            tables.set_meta(connection, {"in_sync": old_meta["in_sync"]})
        if tables.HOLDER in old_meta:
            has_same_cluster_id = tables.cluster_id(old_meta).text == tables.cluster_id(tables.meta(connection)).text
            if has_same_cluster_id:
                tables.set_meta(connection, {tables.HOLDER: old_meta[tables.HOLDER]})
    for suffix in ("-wal", "-shm", "-journal"):  # SQLite would apply the log of a deleted database to the new one
        Path(f"{journal}{suffix}").unlink(missing_ok=True)
    _put_in_place(draft, journal)


def locked_for_removal(journal: Path) -> contextlib.AbstractContextManager[None]:
    """Keep nodes, repairs and restores away from a journal. It creates no file for a journal that nobody has used."""
    journal = journal.resolve()
    return exclusive(journal) if Path(f"{journal}.lock").exists() else contextlib.nullcontext()


def keep_erasures(journal: Path) -> bool:
    """Save the erasures of a closed journal that is about to be removed; False if some may be missing."""
    reserve_of(journal).unlink(missing_ok=True)  # This makes room on a full disk.
    try:
        return kept_erasures.save(journal)
    except OSError:
        return False


def require_room(folder: Path, needed_bytes: int) -> None:
    """Raise OSError unless the disk of a folder has some free space. Some network file systems report no size."""
    usage = shutil.disk_usage(folder)
    if usage.total and usage.free < needed_bytes:
        sizes = f"it needs {needed_bytes / 1e6:,.1f} MB, but only {usage.free / 1e6:,.1f} MB are free"
        raise OSError(errno.ENOSPC, sizes)


def is_disk_full(error: BaseException | None) -> bool:
    """True if an error, or one of its causes, is a write that had no room."""
    return error is not None and (is_full(error) or is_disk_full(error.__cause__))


def read_segment(folder: Path, name: str) -> bytes:
    """The verified content of a file in a folder of segments. Raises FileNotFoundError or DamagedError."""
    try:
        data = (folder / name).read_bytes()
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        raise DamagedError(f"the segment {folder / name} is damaged: {error.strerror}") from error
    if not catalog.is_intact(name, data):
        raise DamagedError(f"the segment {folder / name} is damaged")
    return data


def has_segment(folder: Path, name: str) -> bool:
    """True if a folder of segments has an intact file of this name."""
    try:
        read_segment(folder, name)
    except (FileNotFoundError, DamagedError):
        return False
    return True


def remove(journal: Path) -> list[Path]:
    """Remove the files and folders of a closed journal, the database first; return those that existed."""
    databases = dict.fromkeys((journal.resolve(), journal))  # most files lie beside the target of a symbolic link
    paths = [Path(f"{database}{suffix}") for database in databases for suffix in (*SUFFIXES, STAGING)]
    reserve_of(journal).unlink(missing_ok=True)
    removed = []
    for path in filter(os.path.lexists, paths):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
        removed.append(path)
    return removed


@contextlib.contextmanager
def _updating(folder: Path) -> Iterator[Path]:
    """Yield the draft of a backup's next database. A failure before it is put in place removes all new files."""
    is_new = not folder.exists()
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    target = folder / DATABASE
    segments = Folder(segments_of(target))
    with drafted(target) as draft:
        earlier = set(segments.names())
        try:
            yield draft
        except (StoreError, OSError, sqlite3.Error):
            if draft.exists():
                draft.unlink()
                for name in set(segments.names()) - earlier:
                    segments.remove(name)
                if not earlier and not target.exists():
                    remove(target)
                if is_new and not any(folder.iterdir()):
                    folder.rmdir()
            raise


def _content(source: Path, name: str, objects: ArchivedObjects | None) -> bytes:
    """A verified segment from a node's folder, or else from the bucket."""
    if not objects or has_segment(source, name):
        return read_segment(source, name)
    data = objects.get(name) or b""
    if not catalog.is_intact(name, data):
        raise DamagedError(f"the object {name} is {'damaged' if data else 'missing'}")
    return data


def _needed_bytes(journal: Path, saved: Folder, *, is_full: bool) -> int:
    """The size of a journal's database, and of the segments that its backup does not have yet."""
    with connected(journal) as connection:
        query = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
        database_bytes = int(connection.execute(query).fetchone()[0])
        sizes = catalog.file_sizes(connection)
        if is_full:
            sizes |= catalog.object_sizes(connection)
    return database_bytes + sum(size for name, size in sizes.items() if not saved.has(contents.local_name(name)))


def _check_replaces(new: Manifest, folder: Path) -> None:
    """Raise OccupiedError unless a journal may replace the backups in a folder."""
    for database in filter(Path.exists, (folder / DATABASE, folder / PARTIAL)):
        try:
            old = manifest_of(database)
        except (StoreError, sqlite3.Error) as error:
            raise OccupiedError(f"{database} cannot be read ({error}), so use another folder") from error
        if not new.includes(old):
            raise OccupiedError(f"the backup in {folder} has records that this journal lacks, so use another folder")
        if are_of_different_families(new.cluster_id.family, old.cluster_id.family):
            raise OccupiedError(
                f"the backup in {folder} is of another cluster (id {old.cluster_id.text}), so use another folder"
            )


def _trusted(backup: Path) -> tuple[set[str], str]:
    """Choose the segments of an existing backup that this update need not verify.

    Each update verifies VERIFIED_BYTES, and goes on where the last one ended. A file whose size or time has changed is
    always verified.

    Returns: the names of the segments to skip, and that of the last one to verify in turn; "" if none is skipped.
    """
    if not backup.exists():
        return set(), ""
    with connected(backup) as connection:
        sizes = catalog.file_sizes(connection)
    folder = segments_of(backup)
    backed_up_ns = backup.stat().st_mtime_ns
    cursor_file = backup.with_name(VERIFIED)
    cursor = cursor_file.read_text(errors="replace") if cursor_file.exists() else ""
    names = sorted(sizes)
    in_turn = [name for name in names if name > cursor] + [name for name in names if name <= cursor]

    trusted = set()
    last_verified = ""
    budget_bytes = VERIFIED_BYTES
    for name in in_turn:
        if budget_bytes > 0:
            last_verified = name
            budget_bytes -= sizes[name]
            continue
        with contextlib.suppress(FileNotFoundError):
            status = (folder / name).stat()
            if status.st_size == sizes[name] and status.st_mtime_ns <= backed_up_ns:
                trusted.add(name)
    return trusted, last_verified if trusted else ""


def _copy(
    source: Path, draft: Path, copy_segment: Callable[[str], object], lost: dict[str, str] | None = None
) -> Manifest:
    """Copy one state of a database to `draft`, after `copy_segment` has been called for each segment of that state.

    The node may merge segments meanwhile, so this repeats until a snapshot lists only a few that are not copied yet.
    A backup passes `lost`. Then objects count as segments, and the reason for each unreadable one is noted there.
    """
    copied: set[str] = set()
    suspects: set[str] = set()

    def copy_all(names: list[str]) -> bool:
        for name in names:
            try:
                copy_segment(name)
            except (FileNotFoundError, DamagedError) as error:
                if name not in suspects:  # The node may just have replaced it. Then the next snapshot does not list it.
                    suspects.add(name)
                    continue
                is_missing = isinstance(error, FileNotFoundError)
                reason = f"the segment {segments_of(source) / name} is missing" if is_missing else str(error)
                if lost is None:
                    raise DamagedError(reason) from error
                lost[name] = reason
            copied.add(name)
        return copied.issuperset(names)

    with connected(source) as connection:
        for _ in range(ATTEMPTS):
            with snapshot(connection):
                manifest = read_manifest(connection)
                listed = manifest.segments if lost is None else [*manifest.segments, *manifest.objects]
                missing = [name for name in listed if name not in copied]
                if len(missing) <= LATE_SEGMENTS and copy_all(missing):
                    with connected(draft, "rwc") as copy:
                        connection.backup(copy)
                        copy.execute("PRAGMA journal_mode = DELETE").fetchone()  # one file, readable on any medium
                    return manifest
            if len(missing) > LATE_SEGMENTS:  # So many are copied outside the read transaction.
                copy_all(missing)
    raise StoreError("the segments change faster than they can be copied")


def _remove_unlisted(database: Path, manifest: Manifest) -> None:
    """Remove the segments that were merged, have expired, or were rewritten without their erased messages."""
    folder = Folder(segments_of(database))
    for name in {*folder.names(), *folder.names(f"{catalog.HISTORY}/")}.difference(manifest.segments):
        folder.remove(name)


def _put_in_place(draft: Path, target: Path) -> None:
    with draft.open("rb") as file:
        os.fsync(file.fileno())
    draft.replace(target)
    flush_folder(target.parent)
