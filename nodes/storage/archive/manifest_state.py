"""Keeps a node's copy of the archive's manifests in SQLite, and tracks which of their changes are still to be adopted.

The manifests list each object of the bucket in a numbered entry, a *slot*. A slot is *pending* while the node's catalog
of segments does not reflect its latest change. The *head* is the state of the archive after the latest manifest.
"""

import sqlite3
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from nodes.storage.archive.manifest import MERGE_FORMAT, ArchiveManifest, Head, Slot
from nodes.storage.db.metadata_tables import as_list, meta, raise_format, set_meta
from nodes.storage.db.schema import DEFERRED_FORMAT
from nodes.storage.log.reader import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment

_HEAD = "archive"  # in the table `meta`
_NOTE = """INSERT INTO slots (number, name, pending) VALUES (?, ?, ?)
    ON CONFLICT (number) DO UPDATE SET name = excluded.name, pending = excluded.pending"""


class PendingSlot(NamedTuple):
    """A slot with which the catalog does not agree yet, and the object that the catalog lists for it."""

    slot: Slot
    listed: Segment | None

    @property
    def segments(self) -> list[Segment]:
        """The listed object and the new one, as far as they exist."""
        return [segment for segment in (self.listed, self.slot.segment) if segment]


def head(connection: sqlite3.Connection) -> Head:
    """Return the head of the last manifest that was read."""
    return msgspec.json.decode(meta(connection).get(_HEAD, "{}"), type=Head)


def note(log: Log, manifest: ArchiveManifest) -> list[str]:
    """Store the next manifest in SQLite, with its changes as pending: the catalog does not reflect them yet.

    Each slot of a manifest adds, replaces or removes one object. Returns the names of the objects that are no longer
    listed, including the previous spool (the shared file with the newest messages of small topics) if that has changed.
    """
    # Look up the objects that these slots have held so far, before the slots are overwritten.
    query = "SELECT name FROM slots WHERE number = ? AND name <> ''"
    replaced: list[str] = []
    for slot in manifest.slots:
        replaced += [name for (name,) in log.sql.execute(query, (slot.number,))]
    rows = [(slot.number, slot.name, msgspec.msgpack.encode(slot.portable())) for slot in manifest.slots]
    log.sql.executemany(_NOTE, rows)
    previous_spool = head(log.sql).spool
    if previous_spool and previous_spool != manifest.head.spool:
        replaced.append(previous_spool)
    set_meta(log.sql, {_HEAD: msgspec.json.encode(manifest.head).decode()})

    # Raise the journal's own format, so that a program which knows no merged objects does not open it.
    if manifest.format >= MERGE_FORMAT:
        raise_format(log.sql, DEFERRED_FORMAT)
    return replaced


def forget(connection: sqlite3.Connection) -> bool:
    """Delete all stored manifests, so that the node can start with another archive.

    Returns False and deletes nothing if the node has already adopted an object of this archive.
    """
    if connection.execute("SELECT 1 FROM slots WHERE listed <> ''").fetchone():
        return False
    connection.execute("DELETE FROM slots")
    connection.execute("DELETE FROM meta WHERE name = ?", (_HEAD,))
    return True


def pending(log: Log) -> list[PendingSlot]:
    """Return the pending slots, in the order of their numbers."""
    rows = log.sql.execute("SELECT pending, listed FROM slots WHERE pending IS NOT NULL ORDER BY number").fetchall()
    return [
        PendingSlot(msgspec.msgpack.decode(slot, type=Slot), catalog.find(log.sql, listed)) for slot, listed in rows
    ]


def followed(connection: sqlite3.Connection) -> dict[int, tuple[str, bytes]]:
    """Return the name of the object and `Slot.kept` of each slot that is not pending, by number."""
    rows = connection.execute("SELECT number, listed, kept FROM slots WHERE pending IS NULL")
    return {number: (name, kept or b"") for number, name, kept in rows}


def in_groups(changes: Iterable[PendingSlot]) -> list[list[PendingSlot]]:
    """Divide the pending changes of objects into groups, each of which must be applied in one transaction.

    A merge moves messages from old objects to new ones. If only part of it were applied, messages would vanish or
    appear twice. Its objects have one topic and overlap in time, so such changes are grouped by overlap, and come
    first. A plain upload is a group of its own.
    """

    def start(change: PendingSlot) -> tuple[str, str]:
        return min(((segment.topic, segment.first_id) for segment in change.segments), default=("", ""))

    uploads: list[list[PendingSlot]] = []
    merges: list[list[PendingSlot]] = []
    group_end = ("", "")  # the topic and the highest id of the last group of `merges`
    for change in sorted(changes, key=start):
        # Only an upload sets `kept`. A slot without a segment removes its object. `listed` is the object that this
        # node's catalog has for the slot; without one, an upload or a removal takes no messages from another object.
        is_upload = bool(change.slot.kept)
        is_emptied = not change.slot.segment
        if not change.listed and (is_upload or is_emptied):
            uploads.append([change])
            continue

        # The changes are sorted by their start, so one that begins after the end of the last group opens a new group.
        if start(change) > group_end:
            merges.append([])
        merges[-1].append(change)
        for segment in change.segments:
            group_end = max(group_end, (segment.topic, segment.last_id))
    return [*merges, *sorted(uploads, key=lambda group: group[0].slot.number)]


def unlisted(connection: sqlite3.Connection, names: Iterable[str]) -> set[str]:
    """Return the object names that no manifest lists."""
    spool = head(connection).spool
    query = "SELECT value FROM json_each(?) WHERE NOT EXISTS (SELECT 1 FROM slots WHERE name = value)"
    return {name for (name,) in connection.execute(query, (as_list(names),)) if name != spool}


def number_of(connection: sqlite3.Connection, name: str) -> int:
    """Return the number of the slot whose object the catalog lists under a name."""
    return int(connection.execute("SELECT number FROM slots WHERE listed = ?", (name,)).fetchone()[0])


def mark_slot_applied(connection: sqlite3.Connection, slot: Slot) -> None:
    """Record that this node has applied a manifest's change of one slot to its catalog, so it is no longer pending.

    A slot is the numbered entry of one archived object. The column `listed` gets the name of the object that the
    catalog now has for it. A slot without a segment stands for a removed object, and its row is deleted.
    """
    if slot.segment:
        # This release never reads the column `moving`. `kept` has the row flags that the archive's format 1 needs.
        update = "UPDATE slots SET pending = NULL, moving = 0, listed = ?, kept = ? WHERE number = ?"
        connection.execute(update, (slot.name, slot.kept, slot.number))
    else:
        connection.execute("DELETE FROM slots WHERE number = ?", (slot.number,))
