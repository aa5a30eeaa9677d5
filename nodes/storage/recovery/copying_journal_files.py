"""Copies a journal's files without opening it, and installs such a copy: for backups, restores and joining nodes.

A snapshot has the layout of a journal: a copy of the database, and beside it the segments that this copy lists.
Segments are immutable and named after their content, so one that the target already has is not copied again. The
database is put in place last, so an interrupted copy leaves the target as it was.
"""

import contextlib
import errno
import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from common.errors import DamagedError, StoreError
from common.file_helpers import flush_folder
from common.protocol.cluster_identity import Certainty
from common.protocol.replication import InSyncSet
from nodes.storage.db import metadata_tables
from nodes.storage.db.connections import exclusive, is_full, snapshot
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.db.repair_advice import repair_advice
from nodes.storage.db.segment_folder import Folder
from nodes.storage.recovery.database_inspection import (
    DATABASE,
    LABEL,
    Manifest,
    check,
    check_log,
    connected,
    manifest_of,
    read_manifest,
)
from nodes.storage.segments import catalog

LATE_SEGMENTS = 8  # This many may be copied inside the read transaction, during which the write-ahead log grows.
ATTEMPTS = 50  # A copy tries this often to get all listed segments before the node merges or rewrites one of them.


def link(journal: Path, folder: Path) -> Manifest:
    """Make a snapshot in a new folder on the journal's disk. Its segments are hard links, which take no space."""
    target = folder / DATABASE
    segments_of(target).mkdir(mode=0o700, parents=True)
    if shutil.disk_usage(folder).free < 2 * journal.stat().st_size:
        raise StoreError("the disk has too little free space for a copy of the database")
    return copy_state(journal, target, lambda name: os.link(segments_of(journal) / name, segments_of(target) / name))


def copy_to_journal(folder: Path, journal: Path) -> Manifest:
    """Make a journal from the files in a folder as they are. Unlike a restore, it ignores the bucket and erasures."""
    journal.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    source = folder / DATABASE
    with drafted(journal) as draft:
        manifest = copy_state(
            source, draft, lambda name: write_segment(journal, name, read_segment(segments_of(source), name))
        )
        check(draft)
        install(draft, journal)
    return manifest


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


def install(draft: Path, journal: Path) -> None:
    """Make a copied database the closed, locked journal, whose folder already has the copy's segments.

    The journal gets a new name, because followers remember arrival numbers by name. If it exists, it keeps its own
    in-sync set: founders of the next set rely on what each replica remembers.
    """
    try:
        check_log(journal)
    except DamagedError as error:
        raise DamagedError(f"{journal} is kept, because {error}: {repair_advice(journal.parent)}") from error

    # An existing journal is replaced only if the copy has all of its records.
    old_meta: dict[str, str] = {}
    if journal.exists():
        if not manifest_of(draft).includes(manifest_of(journal)):
            raise StoreError("the copy lacks records that this journal has")
        with connected(journal, "rw") as connection:
            connection.execute("PRAGMA journal_mode = DELETE").fetchone()  # This empties and removes the log.
            old_meta = metadata_tables.meta(connection)

    _replace_identity(draft, old_meta)
    for suffix in ("-wal", "-shm", "-journal"):  # SQLite would apply the log of a deleted database to the new one
        Path(f"{journal}{suffix}").unlink(missing_ok=True)
    put_in_place(draft, journal)


def _replace_identity(draft: Path, old_meta: dict[str, str]) -> None:
    """Make a copied database, `draft`, this node's own, by replacing the entries that describe where it came from.

    The name and address of the source journal, its in-sync set and the label of a backup are deleted. `old_meta` is the
    table `meta` of the journal that the copy replaces, or {} if there is none. This node keeps its in-sync set from
    there.
    """
    with connected(draft, "rw") as connection:
        # Each statement would take several flushes. A crash discards the draft, and `put_in_place` flushes it once.
        connection.execute("PRAGMA synchronous = OFF")
        connection.execute("DELETE FROM meta WHERE name IN ('journal', 'address', 'in_sync', ?)", (LABEL,))
        if "in_sync" in old_meta:
            metadata_tables.set_meta(connection, {"in_sync": old_meta["in_sync"]})

        # The holder is the address that last used the cluster id. Keep ours if the id stays the same, so that the node
        # does not take the journal for a copy from another cluster.
        if metadata_tables.HOLDER in old_meta:
            old_cluster_id = metadata_tables.cluster_id(old_meta)
            new_cluster_id = metadata_tables.cluster_id(metadata_tables.meta(connection))
            if old_cluster_id.text == new_cluster_id.text:
                metadata_tables.set_meta(connection, {metadata_tables.HOLDER: old_meta[metadata_tables.HOLDER]})


def make_cluster_id_provisional(journal: Path) -> None:
    """Make the cluster id of a closed journal provisional, so that its node adopts a running cluster's id.

    It also forgets its in-sync set, by which it could serve alone before it has that cluster's messages.
    """
    with exclusive(journal), connected(journal, "rw") as connection:
        connection.execute("DELETE FROM meta WHERE name = 'in_sync'")
        metadata_tables.set_meta(connection, {metadata_tables.CERTAINTY: str(Certainty.PROVISIONAL.value)})


def mark_as_former_member(journal: Path) -> None:
    """Give a closed journal an in-sync set with unknown members, so that its node waits only `assemble_s` for peers.

    Without any set, a host that has joined its cluster takes itself for a newcomer, and waits for all of them.
    """
    with exclusive(journal), connected(journal, "rw") as connection:
        metadata_tables.set_meta(connection, {"in_sync": msgspec.json.encode(InSyncSet(1, ())).decode()})


def copy_state(
    source: Path, draft: Path, copy_segment: Callable[[str], object], lost: dict[str, str] | None = None
) -> Manifest:
    """Copy a database that may be in use to `draft`, and call `copy_segment` for each segment that the copy lists.

    The node may merge segments meanwhile, so this repeats until a snapshot lists only a few that are not copied yet. An
    unreadable segment raises DamagedError. A backup passes the dict `lost` instead, which then gets the reason for each
    unreadable one. In that case, archived objects count as segments, too.
    """
    copied: set[str] = set()
    suspects: set[str] = set()

    def copy_all(names: list[str]) -> bool:
        """Copy the named segments, and return whether all are dealt with.

        A segment may fail once without consequence.
        """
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

    # The database is copied in the same read transaction as its last few segments, so that they match.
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


def put_in_place(draft: Path, target: Path) -> None:
    with draft.open("rb") as file:
        os.fsync(file.fileno())
    draft.replace(target)
    flush_folder(target.parent)


def segment_path(database: Path, name: str) -> Path:
    """Return the file of one of the segments of a journal or a snapshot."""
    return segments_of(database) / name


def write_segment(database: Path, name: str, data: bytes) -> None:
    """Verify a segment, and store it durably beside a database."""
    if Path(name).name != name or not catalog.is_intact(name, data):
        raise DamagedError(f"the segment {name} is damaged")
    Folder(segments_of(database)).write(name, data)


def read_segment(folder: Path, name: str) -> bytes:
    """Return the verified content of a file in a folder of segments. Raises FileNotFoundError or DamagedError."""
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
    """Return True if a folder of segments has an intact file of this name."""
    try:
        read_segment(folder, name)
    except (FileNotFoundError, DamagedError):
        return False
    return True


def require_room(folder: Path, needed_bytes: int) -> None:
    """Raise OSError unless the disk of a folder has some free space. Some network file systems report no size."""
    usage = shutil.disk_usage(folder)
    if usage.total and usage.free < needed_bytes:
        sizes = f"it needs {needed_bytes / 1e6:,.1f} MB, but only {usage.free / 1e6:,.1f} MB are free"
        raise OSError(errno.ENOSPC, sizes)


def is_disk_full(error: BaseException | None) -> bool:
    """Return True if an error, or one of its causes, is a write that had no room."""
    return error is not None and (is_full(error) or is_disk_full(error.__cause__))
