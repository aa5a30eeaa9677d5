"""A node's copy of the manifests, and the steps that make its catalog follow them. A crash may come between any two.

Adopting a slot moves messages, as sealing does: a row of the object becomes visible in the transaction that removes the
node's own copy of that message. So a node shows the same messages before and after, whatever the uploader had.
"""

import itertools
import sqlite3
import zlib
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from common.errors import StoreError
from nodes.storage import hours
from nodes.storage.archive.manifest import ArchiveManifest, Head, Slot
from nodes.storage.log import Log
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment
from nodes.storage.tables import ARCHIVED_ARRIVAL, meta, set_meta
from nodes.storage.values import Stored, checksum

_HEAD = "archive"  # in the table `meta`
_NOTE = """INSERT INTO slots (number, name, pending) VALUES (?, ?, ?)
    ON CONFLICT (number) DO UPDATE SET name = excluded.name, pending = excluded.pending"""
_PENDING = """SELECT pending, coalesce((SELECT name FROM segments WHERE name = listed), ''), moving FROM slots
    WHERE pending IS NOT NULL AND number > ? ORDER BY number LIMIT 1"""
_SWAP_ALIAS = """UPDATE aliases SET origin = ?, sequence = ?, term = ? WHERE origin = ? AND sequence = ? AND id = ?
    AND NOT EXISTS (SELECT 1 FROM twins WHERE twins.origin = aliases.origin AND twins.sequence = aliases.sequence)"""


class PendingSlot(NamedTuple):
    """A slot with which the catalog does not agree yet.

    Attributes:
        listed: the name of the slot's object in the catalog, or "".
        is_moving: the node may still have its own copies of some messages.
    """

    slot: Slot
    listed: str
    is_moving: bool


def head(connection: sqlite3.Connection) -> Head:
    """The head of the last manifest that was read."""
    return msgspec.json.decode(meta(connection).get(_HEAD, "{}"), type=Head)


def note(log: Log, manifest: ArchiveManifest) -> list[str]:
    """Store the next manifest; returns the names of the objects that it replaces."""
    query = "SELECT name FROM slots WHERE number = ? AND name <> ''"
    replaced = [name for slot in manifest.slots for (name,) in log.sql.execute(query, (slot.number,))]
    log.sql.executemany(_NOTE, [(slot.number, slot.name, msgspec.msgpack.encode(slot)) for slot in manifest.slots])
    set_meta(log.sql, {_HEAD: msgspec.json.encode(manifest.head).decode()})
    return replaced


def forget(connection: sqlite3.Connection) -> bool:
    """Forget all manifests, to start with another archive; False if messages have moved into this one."""
    if connection.execute("SELECT 1 FROM slots WHERE listed <> ''").fetchone():
        return False
    connection.execute("DELETE FROM slots")
    connection.execute("DELETE FROM meta WHERE name = ?", (_HEAD,))
    return True


def next_pending(log: Log, after: int) -> PendingSlot | None:
    """The first pending slot above a number."""
    row = log.sql.execute(_PENDING, (after,)).fetchone()
    return PendingSlot(msgspec.msgpack.decode(row[0], type=Slot), row[1], bool(row[2])) if row else None


def names(connection: sqlite3.Connection) -> set[str]:
    """The names of all objects that the manifests list."""
    return {name for (name,) in connection.execute("SELECT name FROM slots")}


def listed_as(connection: sqlite3.Connection, name: str) -> tuple[int, bytes]:
    """The number of the slot whose object the catalog lists under a name, and `Slot.kept` uncompressed."""
    number, kept = connection.execute("SELECT number, kept FROM slots WHERE listed = ?", (name,)).fetchone()
    return number, zlib.decompress(kept)


def list_object(log: Log, slot: Slot, segment: Segment) -> None:
    """Add the object of a slot to the catalog, with all rows visible."""
    catalog.add(log.sql, segment, slot.spans)
    log.sql.execute("UPDATE slots SET listed = ?, kept = ? WHERE number = ?", (slot.name, slot.kept, slot.number))
    log.segments.note(segment)


def list_hidden(log: Log, slot: Slot, segment: Segment) -> None:
    """Begin to adopt a slot: list its object with all rows hidden."""
    list_object(log, slot, segment)
    catalog.set_visible(log.sql, segment.name, range(segment.length), visible=False, urgent=True)
    log.sql.execute("UPDATE slots SET moving = 1 WHERE number = ?", (slot.number,))


def move(log: Log, name: str, rows: Sequence[int], archived: Sequence[Stored]) -> None:
    """Show those rows of an object whose messages this node has outside the archive, and remove its own copies."""
    local = log.without_archive()
    ours = local.get([stored.record.id for stored in archived])
    moved = {
        row: theirs.record
        for row, theirs in zip(rows, archived, strict=True)
        if theirs.record.id in ours and _takes_over(log, ours[theirs.record.id], theirs)
    }
    if not moved:
        return
    local.remove([record.id for record in moved.values()])
    sums = hours.sums_of((record.id, checksum(record)) for record in moved.values())
    catalog.set_visible(log.sql, name, moved, visible=True)
    catalog.add_hours(log.sql, name, sums)
    hours.add(log.sql, sums)
    last = max(int(meta(log.sql).get(ARCHIVED_ARRIVAL, 0)), *(ours[record.id].arrival for record in moved.values()))
    set_meta(log.sql, {ARCHIVED_ARRIVAL: str(last)})


def _takes_over(log: Log, ours: Stored, theirs: Stored) -> bool:
    """True if the archived row can replace the local message. If its record is a local alias, swap the two records."""
    record = ours.record
    if (ours.origin, record) == (theirs.origin, theirs.record):
        return True
    if record._replace(sequence=0, term=0) != theirs.record._replace(sequence=0, term=0):
        return False
    alias = (log.number(theirs.origin), theirs.record.sequence, record.id)
    return bool(log.sql.execute(_SWAP_ALIAS, (log.number(ours.origin), record.sequence, record.term, *alias)).rowcount)


def visible_in(log: Log, listed: str, slot: Slot) -> tuple[bytes, int]:
    """Which rows of a slot's new object are visible in the listed one, and how many visible messages it lacks."""
    (old,) = catalog.select(log.sql, "name = ?", listed)
    is_kept = itertools.compress(zlib.decompress(slot.kept), listed_as(log.sql, listed)[1]) if slot.segment else ()
    visible = bytes(itertools.compress(old.visible(), is_kept))
    return visible, old.messages - visible.count(1)


def replace(log: Log, listed: str, slot: Slot, checksums: Sequence[tuple[str, int]] | None) -> None:
    """List the new object of a slot in place of the old one, which is not read.

    Args:
        log: the journal, in a transaction.
        listed: the name of the old object.
        slot: with the new object, or with none.
        checksums: the id and checksum of each row of the new object. They are needed only if it lacks visible
            messages, whose erasures or cut-offs this node has not received yet.
    """
    visible, lacking = visible_in(log, listed, slot)
    sums = catalog.drop(log.sql, listed)
    if lacking:
        if checksums is None:
            raise StoreError(f"the segment {listed} has changed while it was replaced")
        hours.add(log.sql, hours.negated(sums))
        hours.add(log.sql, sums := hours.sums_of(itertools.compress(checksums, visible)))
    if slot.segment:
        list_object(log, slot, slot.segment)
        hidden = (row for row, is_visible in enumerate(visible) if not is_visible)
        catalog.set_visible(log.sql, slot.name, hidden, visible=False, urgent=True)
        catalog.add_hours(log.sql, slot.name, sums)


def settle(log: Log, slot: Slot) -> None:
    """Note that the catalog agrees with a slot."""
    done = "UPDATE slots SET pending = NULL, moving = 0" if slot.segment else "DELETE FROM slots"
    log.sql.execute(f"{done} WHERE number = ?", (slot.number,))
