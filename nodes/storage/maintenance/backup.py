"""Works on the files of a journal without opening it: snapshots for backups and joining nodes, restores and removal.

A snapshot has the layout of a journal: a copy of the database, and beside it the segments that this copy lists.
Segments are immutable and named after their content, so one that the target already has is not copied again. The
database is put in place last, so an interrupted copy leaves the target as it was.

All functions block. They raise OSError, sqlite3.Error or StoreError, and FatalError if the target is locked.
"""

import contextlib
import os
import shutil
import sqlite3
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from common.cluster.ids import NO_ID, ClusterId, are_of_different_families
from common.errors import StoreError
from common.files import flush_folder
from common.protocol.identity import Certainty
from nodes.storage.db import checksums, erasure_pages, schema, tables
from nodes.storage.db.connections import UnusableError, connect_without_room, exclusive, is_full, snapshot
from nodes.storage.db.files import segments_of
from nodes.storage.db.folder import Folder
from nodes.storage.db.reserve import reserve_of
from nodes.storage.log import totals
from nodes.storage.log.verification import MessageCheck
from nodes.storage.maintenance.migrations import ADOPTED, EMBEDDED
from nodes.storage.segments import catalog
from nodes.storage.values import covers

DATABASE = "journal.sqlite"  # the name of the database in the folder of a snapshot
EMBEDDED_FILES = (EMBEDDED, EMBEDDED + ADOPTED)  # the names of the database of 0.0.1, which a node adopts at its start
LATE_SEGMENTS = 8  # This many may be copied inside the read transaction, during which the write-ahead log grows.
ATTEMPTS = 50  # A copy tries this often to get all listed segments before the node merges or rewrites one of them.
VERIFIED_BYTES = 500_000_000  # Each update verifies this much of the segments that a backup already has.
VERIFIED = "verified"  # In a larger backup, this file has the name of the last segment that was verified.
SUFFIXES = ("", "-wal", "-shm", ".lock", ".outdated", ".draft", ".segments", ".snapshots")  # of a journal's files


class Manifest(NamedTuple):
    """What a database holds: the name of its cluster, its version vector, its messages, and its local segments by name.

    Archived segments are not part of a snapshot: `archived` is the number of messages that need the bucket.
    Internal records are in neither number, but `needs_archive` also covers them.
    """

    cluster: str
    vector: dict[int, int]
    messages: int
    segments: list[str]
    archived: int = 0
    cluster_id: ClusterId = NO_ID
    needs_archive: bool = False

    def includes(self, other: "Manifest") -> bool:
        """True if this is a later state of the same log."""
        return covers(self.vector, other.vector) and self.cluster == other.cluster


def manifest_of(database: Path) -> Manifest:
    """Describe a journal or a snapshot."""
    with _connected(database) as connection, snapshot(connection):
        return _manifest(connection)


def cluster_id_of(database: Path) -> ClusterId:
    """The cluster id in a journal or a snapshot of any format."""
    with _connected(database) as connection:
        return tables.cluster_id(schema.format_of(connection)[1])


def nodes_of(database: Path) -> set[str]:
    """The host:port of the node that held the cluster id of a journal, and of those in its last in-sync set."""
    with _connected(database) as connection:
        in_sync = tables.in_sync_set(connection)
        holder = tables.meta(connection).get(tables.HOLDER)
    addresses = {member.address for member in in_sync.members} if in_sync else set()
    if holder:
        addresses.add(holder)
    return addresses


def must_be_converted(path: Path) -> bool:
    """True if opening the journal would convert it, so that the version which wrote it could not open it again."""
    try:
        with contextlib.closing(sqlite3.connect(f"{path.resolve().as_uri()}?mode=rw", uri=True)) as connection:
            return schema.format_of(connection)[0] == schema.FORMAT_1
    except sqlite3.Error:  # there is none, or the opening says what is wrong
        return False


def make_cluster_id_provisional(journal: Path) -> None:
    """Make the cluster id of a closed journal provisional, so that its node adopts a running cluster's id.

    It also forgets its in-sync set, by which it could serve alone before it has that cluster's messages.
    """
    with exclusive(journal), _connected(journal, "rw") as connection:
        connection.execute("DELETE FROM meta WHERE name = 'in_sync'")
        tables.set_meta(connection, {tables.CERTAINTY: str(Certainty.PROVISIONAL.value)})


def back_up(journal: Path, folder: Path) -> tuple[Manifest, int]:
    """Create or update the backup in a folder, while the journal may be in use.

    Returns: what the backup holds, and the number of segments that were copied.
    """
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    target = folder / DATABASE
    copied: list[str] = []

    def copy_segment(name: str) -> None:
        if name not in trusted and _copy_segment(journal, target, name):
            copied.append(name)

    with drafted(target) as draft:
        if target.exists():
            _check_replaces(manifest_of(journal), manifest_of(target), folder)
        trusted, last_verified = _trusted(target)
        manifest = _copy(journal, draft, copy_segment)
        _check(draft)
        _put_in_place(draft, target)
        _remove_unlisted(target, manifest)
        if last_verified:
            (folder / VERIFIED).touch(mode=0o600)
            (folder / VERIFIED).write_text(last_verified)
    return manifest, len(copied)


def restore(folder: Path, journal: Path) -> Manifest:
    """Make a journal from the backup in a folder. The backup is only read."""
    journal.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    source = folder / DATABASE
    with drafted(journal) as draft:
        manifest = _copy(source, draft, lambda name: _copy_segment(source, journal, name))
        _check(draft)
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
        draft.unlink(missing_ok=True)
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
        raise StoreError(f"the segment {name} is damaged")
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
        with _connected(journal, "rw") as connection:
            connection.execute("PRAGMA journal_mode = DELETE").fetchone()  # This empties and removes the log.
            old_meta = tables.meta(connection)
    with _connected(draft, "rw") as connection:
        connection.execute("DELETE FROM meta WHERE name IN ('journal', 'address', 'in_sync')")
        if "in_sync" in old_meta:
            tables.set_meta(connection, {"in_sync": old_meta["in_sync"]})
        if tables.HOLDER in old_meta:
            has_same_cluster_id = tables.cluster_id(old_meta).text == tables.cluster_id(tables.meta(connection)).text
            if has_same_cluster_id:
                tables.set_meta(connection, {tables.HOLDER: old_meta[tables.HOLDER]})
    for suffix in ("-wal", "-shm"):  # SQLite would apply the log of a deleted database to the new one
        Path(f"{journal}{suffix}").unlink(missing_ok=True)
    _put_in_place(draft, journal)


def remove(journal: Path) -> list[Path]:
    """Remove the files and folders of a closed journal, the database first; return those that existed."""
    databases = dict.fromkeys((journal.resolve(), journal))  # most files lie beside the target of a symbolic link
    paths = [Path(f"{database}{suffix}") for database in databases for suffix in SUFFIXES]
    reserve_of(journal).unlink(missing_ok=True)
    removed = []
    for path in filter(os.path.lexists, paths):
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
        removed.append(path)
    return removed


def _check_replaces(new: Manifest, old: Manifest, folder: Path) -> None:
    """Raise StoreError unless a journal may replace the backup in a folder."""
    if not new.includes(old):
        raise StoreError(f"the backup in {folder} has records that this journal lacks, so use another folder")
    if are_of_different_families(new.cluster_id.family, old.cluster_id.family):
        raise StoreError(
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
    with _connected(backup) as connection:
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


def _copy(source: Path, draft: Path, copy_segment: Callable[[str], object]) -> Manifest:
    """Copy one state of a database to `draft`, after `copy_segment` has been called for each segment of that state.

    The node may merge segments meanwhile, so this repeats until a snapshot lists only a few that are not copied yet.
    """
    copied: set[str] = set()
    vanished: set[str] = set()

    def copy_all(names: list[str]) -> bool:
        for name in names:
            if name in vanished:  # It is still listed, although a node deletes only files that it no longer lists.
                raise StoreError(f"the segment {segments_of(source) / name} is missing")
            try:
                copy_segment(name)
                copied.add(name)
            except FileNotFoundError:
                vanished.add(name)
        return copied.issuperset(names)

    with _connected(source) as connection:
        for _ in range(ATTEMPTS):
            with snapshot(connection):
                manifest = _manifest(connection)
                missing = [name for name in manifest.segments if name not in copied]
                if len(missing) <= LATE_SEGMENTS and copy_all(missing):
                    with _connected(draft, "rwc") as copy:
                        connection.backup(copy)
                        copy.execute("PRAGMA journal_mode = DELETE").fetchone()  # one file, readable on any medium
                    return manifest
            if len(missing) > LATE_SEGMENTS:  # So many are copied outside the read transaction.
                copy_all(missing)
    raise StoreError("the segments change faster than they can be copied")


def _copy_segment(source: Path, target: Path, name: str) -> bool:
    """Copy a segment from one database's folder to another's; False if it was there already."""
    file = segments_of(target) / name
    if file.exists() and catalog.is_intact(name, file.read_bytes()):
        return False
    write_segment(target, name, (segments_of(source) / name).read_bytes())
    return True


def _remove_unlisted(database: Path, manifest: Manifest) -> None:
    """Remove the segments that were merged, have expired, or were rewritten without their erased messages."""
    folder = Folder(segments_of(database))
    for name in set(folder.names()).difference(manifest.segments):
        folder.remove(name)


def _manifest(connection: sqlite3.Connection) -> Manifest:
    meta = tables.meta(connection)
    if "damage" in meta:
        raise StoreError(meta["damage"])
    vector = tables.vector(connection)
    segments, archived = list(catalog.file_sizes(connection)), catalog.archived_messages(connection)
    return Manifest(
        cluster=meta.get("cluster", ""),
        vector=vector,
        messages=totals.message_count(connection),
        segments=segments,
        archived=archived - totals.internal_counts(connection)[catalog.Tier.OBJECT],
        cluster_id=tables.cluster_id(meta),
        needs_archive=archived > 0,
    )


def _check(database: Path) -> None:
    """Verify the pages of a database and the checksums of its messages."""
    with _connected(database) as connection:
        (verdict,) = connection.execute("PRAGMA quick_check(1)").fetchone()
        if verdict != "ok":
            raise StoreError(f"the database is damaged: {verdict.splitlines()[-1]}")
        check = MessageCheck()
        try:
            while checksums.has_checksums(connection) and check.step(connection):  # earlier versions have other columns
                pass
            erasure_pages.check(connection)
        except UnusableError as error:
            raise StoreError(str(error)) from error


def _connected(database: Path, mode: str = "ro") -> contextlib.closing[sqlite3.Connection]:
    uri = f"{database.resolve().as_uri()}?mode={mode}"
    connection = sqlite3.connect(uri, uri=True, isolation_level=None)
    try:
        connection.execute("PRAGMA schema_version").fetchone()
    except sqlite3.Error as error:
        connection.close()
        if not is_full(error):
            raise
        connection = connect_without_room(database)
    return contextlib.closing(connection)


def _put_in_place(draft: Path, target: Path) -> None:
    with draft.open("rb") as file:
        os.fsync(file.fileno())
    draft.replace(target)
    flush_folder(target.parent)
