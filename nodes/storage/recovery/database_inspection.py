"""Describes and checks the database of a journal or a backup of any version, without opening it as a journal."""

import contextlib
import errno
import os
import sqlite3
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import msgspec

from common.cluster.cluster_ids import NO_ID, ClusterId
from common.errors import DamagedError, StoreError
from nodes.storage.db import (
    checksums,
    metadata_tables,
    packed_erasure_records,
    raw_sqlite_file_parser,
    schema,
    stale_wal,
)
from nodes.storage.db.connections import (
    UnusableError,
    connect_without_room,
    is_full,
    snapshot,
    suspecting_damage,
)
from nodes.storage.db.disk_reserve import reserve_of
from nodes.storage.db.locking_and_opening import approval_of, segments_of
from nodes.storage.db.segment_folder import Folder
from nodes.storage.log import message_totals
from nodes.storage.log.verification import MessageCheck
from nodes.storage.maintenance.damage import sqlite_integrity_check
from nodes.storage.segments import catalog
from nodes.storage.value_types import Absences, covers

DATABASE = "journal.sqlite"  # the name of the database in the folder of a snapshot
PARTIAL = "partial.sqlite"  # the database of a partial backup beside an earlier backup, whose segments it shares
LABEL = "backup_label"  # in the table `meta` of a backup


class BackupLabel(msgspec.Struct, frozen=True):
    """What a backup says about itself. Those of earlier versions have the defaults.

    Attributes:
        time_ms: when it began.
        archive_url: the bucket of its host.
        is_full: it has the archived messages as files of its own.
        is_partial: it lists files that it could not save.
        data_folder: the folder of its journal, as a file URL, because a path need not be valid UTF-8.
        copy_id: the newest of that folder's `Home.copy_ids`; "" if its files were never copied.
        missing_nodes: the nodes without which its log may have been incomplete.
    """

    time_ms: int = 0
    archive_url: str = ""
    is_full: bool = False
    is_partial: bool = False
    data_folder: str = ""
    copy_id: str = ""
    missing_nodes: tuple[str, ...] = ()


class Gap(NamedTuple):
    """A listed file or object that cannot be read: a sentence that says why, and the messages that it holds."""

    reason: str
    topic: str
    messages: int
    first_id: str
    last_id: str


class Manifest(NamedTuple):
    """What a database holds: the name of its cluster, its version vector, its messages, and its local segments by name.

    Archived segments are not part of a snapshot: `archived` is the number of messages that need the bucket.
    Internal records are in neither number, but `needs_archive` also covers them. `objects` names those segments.
    """

    cluster: str
    vector: dict[int, int]
    messages: int
    segments: list[str]
    archived: int = 0
    cluster_id: ClusterId = NO_ID
    needs_archive: bool = False
    objects: tuple[str, ...] = ()

    def includes(self, other: "Manifest") -> bool:
        """Return True if this is a later state of the same log."""
        return covers(self.vector, other.vector) and self.cluster == other.cluster


def manifest_of(database: Path) -> Manifest:
    """Describe a journal or a snapshot."""
    with connected(database) as connection, snapshot(connection):
        return read_manifest(connection)


def absences_of(database: Path) -> Absences:
    """Return whose acknowledged records a journal may lack."""
    with connected(database) as connection:
        return metadata_tables.absences(connection)


def meta_of(database: Path) -> dict[str, str]:
    with connected(database) as connection:
        return metadata_tables.meta(connection)


def cluster_id_of(database: Path) -> ClusterId:
    """Return the cluster id in a journal or a snapshot of any format."""
    with connected(database) as connection:
        return metadata_tables.cluster_id(schema.format_of(connection)[1])


def nodes_of(database: Path) -> set[str]:
    """Return the host:port of the node that held the cluster id of a journal, and of those in its last in-sync set."""
    with connected(database) as connection:
        in_sync = metadata_tables.in_sync_set(connection)
        holder = metadata_tables.meta(connection).get(metadata_tables.HOLDER)
    addresses = {member.address for member in in_sync.members} if in_sync else set()
    if holder:
        addresses.add(holder)
    return addresses


def has_vanished(journal: Path) -> bool:
    """Check whether a database is missing or empty, although its other files show that a node has used it."""
    was_used = reserve_of(journal).exists() and Path(f"{journal}.lock").exists()
    return was_used and not (journal.exists() and journal.stat().st_size)


def has_orphaned_log(journal: Path) -> bool:
    """Check whether a database is missing or empty while its write-ahead log has commits. Only a repair reads those."""
    return not (journal.exists() and journal.stat().st_size) and raw_sqlite_file_parser.has_commits(journal.resolve())


def check_log(journal: Path) -> None:
    """Raise DamagedError if a closed journal's write-ahead log has commits that SQLite would ignore."""
    if has_orphaned_log(journal):
        raise DamagedError("it is missing or empty, but its write-ahead log has messages")
    if raw_sqlite_file_parser.is_log_damaged(journal.resolve()):
        raise DamagedError("its write-ahead log is damaged")
    if stale_wal.is_stale(journal.resolve()):
        raise DamagedError(stale_wal.REASON)


def may_have_messages(journal: Path) -> bool:
    """Return False only if no file of a closed journal has a record. Raises OSError."""
    if segment_names(journal) or approval_of(journal).exists():
        return True
    try:
        check_log(journal)
        return journal.exists() and bool(manifest_of(journal).vector)
    except (StoreError, sqlite3.Error):
        return True


def segment_names(database: Path) -> set[str]:
    """Return the names of the files and of the copies of objects beside a database, whether it lists them or not."""
    folder = Folder(segments_of(database))
    return {*folder.names(), *folder.names(f"{catalog.HISTORY}/")}


def label_of(database: Path) -> BackupLabel:
    try:
        return msgspec.json.decode(meta_of(database).get(LABEL, "{}"), type=BackupLabel)
    except msgspec.DecodeError as error:
        raise DamagedError(f"the label of {database} is damaged") from error


def sizes_of(database: Path) -> dict[str, int]:
    """Return the size of each listed file and object, by name."""
    with connected(database) as connection:
        return catalog.file_sizes(connection) | catalog.object_sizes(connection)


def gaps_in(database: Path, reasons: Mapping[str, str]) -> list[Gap]:
    """Describe those of some unreadable files that a database lists; `reasons` has a sentence for each name."""
    with connected(database) as connection:
        return [
            Gap(reason, catalog.topic_of(name), *row)
            for name, reason in reasons.items()
            if (row := catalog.extent_of(connection, name))
        ]


def has_erased_text(database: Path) -> bool:
    """Return True if a block or a local file may still have the bytes of an erased message."""
    with connected(database) as connection:
        if catalog.has_urgent_on_disk(connection):
            return True
        query = "SELECT 1 FROM unresolved WHERE is_erased"
        return bool(schema.columns(connection, "unresolved") and connection.execute(query).fetchone())


def local_name(name: str) -> str:
    """Return the name under which a full backup stores an archived object as a local file.

    The folder and the upload's number are replaced by zeros; the set, the hash and the topic stay. The name of a local
    file is returned unchanged.
    """
    if not name.startswith(catalog.HISTORY):
        return name
    start, _, ending = name.partition("-")
    _, in_set, run_set = start.partition(catalog.IN_SET)
    return f"{0:012}{in_set}{run_set}-{ending}"


def read_manifest(connection: sqlite3.Connection) -> Manifest:
    """Describe the database behind a connection. Raises DamagedError if a node has recorded damage in it."""
    meta = metadata_tables.meta(connection)
    if "damage" in meta:
        raise DamagedError(meta["damage"])
    vector = metadata_tables.vector(connection)
    segments, archived = list(catalog.file_sizes(connection)), catalog.archived_messages(connection)
    return Manifest(
        cluster=meta.get("cluster", ""),
        vector=vector,
        messages=message_totals.message_count(connection),
        segments=segments,
        archived=archived - message_totals.internal_counts(connection)[catalog.Tier.OBJECT],
        cluster_id=metadata_tables.cluster_id(meta),
        needs_archive=archived > 0,
        objects=tuple(catalog.object_sizes(connection)),
    )


def check(database: Path) -> None:
    """Run all integrity checks that the database's release supports.

    Raises DamagedError on damage, or StoreError if the database has the format of a later release.
    """
    try:
        with suspecting_damage(), connected(database) as connection:
            (verdict,) = connection.execute("PRAGMA quick_check(1)").fetchone()
            if verdict != "ok":
                raise DamagedError(f"the database is damaged: {verdict.splitlines()[-1]}")
            version, _ = schema.format_of(connection)
            if version not in schema.FORMATS:
                raise StoreError(f"the database has format {version}, which needs another version of Threefold")
            if not checksums.has_checksums(connection):  # Early versions have other columns.
                return
            # Verify the checksum of every message. A database of an earlier release then gets only the checks of the
            # tables that it has.
            messages = MessageCheck()
            while messages.step(connection):
                pass
            if schema.is_current(connection):
                sqlite_integrity_check.check_structure(connection)
            else:
                checksums.check_tables(connection, checksums.SUMMED)
                packed_erasure_records.check(connection)
    except UnusableError as error:
        raise DamagedError(str(error)) from error


def connected(database: Path, mode: str = "ro") -> contextlib.closing[sqlite3.Connection]:
    """Open a database of any release. Raises sqlite3.Error, or OSError if this user may not read it."""
    database = database.resolve()
    for file in filter(Path.exists, (database, Path(f"{database}-wal"))):
        if not os.access(file, os.R_OK, effective_ids=True):  # SQLite's error would look like damage.
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(file))
    if database.exists() and has_orphaned_log(database):  # Even a connection that only reads would delete the log.
        raise sqlite3.DatabaseError(f"{database} is empty, but its write-ahead log has messages")

    # SQLite opens the file lazily, so a first statement is needed to find out whether it can be read.
    uri = f"{database.as_uri()}?mode={mode}"
    connection = sqlite3.connect(uri, uri=True, isolation_level=None)
    try:
        connection.execute("PRAGMA schema_version").fetchone()
    except sqlite3.Error as error:
        connection.close()
        if mode == "ro" and getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_READONLY_ROLLBACK:
            # Only a writer can undo a transaction that was killed outside WAL mode, such as a change of the page size.
            return connected(database, "rw")
        if not is_full(error):
            raise
        connection = connect_without_room(database)
    return contextlib.closing(connection)
