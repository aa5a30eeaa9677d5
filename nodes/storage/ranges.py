"""Stores and loads ranges of records, the unit of replication."""

import heapq
import sqlite3
from collections.abc import Iterator, Sequence

import msgspec

from common.protocol.content import content_bytes
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.replication import CUTOFF, ERASURE, InSyncSet, Record
from nodes.storage import cutoffs, erasures, keys, rows
from nodes.storage.database import snapshot
from nodes.storage.tables import RECORD, Change, Contents, Version, add_incarnation, advance, checked, set_meta
from nodes.storage.values import LOAD_BYTES, Range

SHORT_RECORDS = 64  # limit on the records of a commit in the event loop's thread
SHORT_CHARACTERS = 65_536  # limit on their texts and fields

_NAME_NODE = """INSERT INTO incarnations (address, incarnation, seal) VALUES (?, ?, ?)
    ON CONFLICT (incarnation) DO UPDATE SET address = excluded.address"""
_IN_RANGE = """r.origin = (SELECT number FROM incarnations WHERE incarnation = :origin)
    AND r.sequence > :after AND r.sequence <= :upto"""
_ALIAS = ", ".join(f"r.{name}" if name in ("sequence", "term") else f"m.{name}" for name in Record._fields)
_MESSAGES = f"""SELECT {RECORD}, crc, NULL, NULL FROM messages AS r WHERE {_IN_RANGE} UNION ALL
    SELECT {_ALIAS}, crc, t.id, t.arrived_ms FROM aliases AS r JOIN messages AS m ON m.id = r.id
    LEFT JOIN twins AS t ON t.origin = r.origin AND t.sequence = r.sequence
    WHERE {_IN_RANGE} ORDER BY 1"""  # noqa: S608 (made of constants, also below)
_ERASURES = f"SELECT sequence, id FROM erasures AS r WHERE {_IN_RANGE} ORDER BY 1"  # noqa: S608
# A cut-off is sent twice: as a record of the node that decided, and in place of the last record that it removed.
# The second copy ensures that a replica which receives the gap can report it to readers as truncation.
_CUTOFFS = f"""SELECT sequence, target, upto, bound FROM cutoffs AS r WHERE {_IN_RANGE} UNION ALL
    SELECT upto, target, upto, bound FROM cutoffs WHERE target = :origin AND upto > :after AND upto <= :upto
    ORDER BY 1, 4 DESC"""  # noqa: S608


def store(
    connection: sqlite3.Connection, cache: Contents, ranges: Sequence[Range], in_sync: InSyncSet | None, now_s: float
) -> Change:
    """Insert records, advance the version vector, and write the in-sync set. The caller provides the transaction."""
    change = Change(cache.last_arrival, cache.expiring)
    new: list[rows.Numbered] = []
    for part in ranges:
        known = change.versions.get(part.origin) or cache.versions.get(part.origin)
        number, upto = known or add_incarnation(connection, part.origin)
        is_cut = upto < cache.expired.get(part.origin, 0)
        unseen = [record for record in part.records if record.sequence > upto]
        for record in cutoffs.surviving(connection, part.origin, unseen) if is_cut else unseen:
            if record.term == ERASURE:
                erasures.store(connection, change, number, record)
            elif record.term == CUTOFF:
                cutoffs.store(connection, change, number, record)
            elif record.id not in cache.superseded or _can_merge(connection, record):
                new.append((number, record if record.key else _keyless(connection, cache, record)))
        change.versions[part.origin] = Version(number, max(upto, part.upto))
    advance(connection, change.versions.values())
    if in_sync:
        set_meta(connection, {"in_sync": msgspec.json.encode(in_sync).decode()})
        connection.executemany(_NAME_NODE, [(*member.identity, member.incarnation) for member in in_sync.members])
    if change.erased or cache.erased:
        new = _not_erased(connection, cache, change, new)
    rows.insert(connection, change, new)
    if keyed := [record for _, record in new if record.key]:
        keys.store(connection, change, keyed, now_s)
    if change.expired:
        cutoffs.apply(connection, change)
    return change


def _can_merge(connection: sqlite3.Connection, record: Record) -> bool:
    """True if the key of a record links it with a stored or erased message."""
    query = "SELECT 1 FROM messages WHERE key = :key UNION ALL SELECT 1 FROM erased_keys WHERE key = :key"
    return bool(connection.execute(query, {"key": record.key}).fetchone())


def _keyless(connection: sqlite3.Connection, cache: Contents, record: Record) -> Record:
    """The form in which a record without a key is stored."""
    if record.term or record.arrived_ms:  # from a broken peer; a check would take them for damage
        record = record._replace(term=0, arrived_ms=0)
    return keys.restored(connection, record) if record.id <= cache.last_twin else record


def _not_erased(
    connection: sqlite3.Connection, cache: Contents, change: Change, new: list[rows.Numbered]
) -> list[rows.Numbered]:
    """The records that carry no erased message. Each one that does may reveal another id or the key of that message."""
    while True:
        kept = [
            (number, record)
            for number, record in new
            if not erasures.absorbs(
                connection, change, record, is_erased=record.id in cache.erased or record.id in change.erased
            )
        ]
        if len(kept) == len(new):
            return kept
        new = kept


def is_short(ranges: Sequence[Range]) -> bool:
    """True for a few small, plain records. Keys, erasures and cut-offs may delete many rows."""
    records = [record for part in ranges for record in part.records]
    if len(records) > SHORT_RECORDS or any(record.key or record.term for record in records):
        return False
    return sum(len(record.msg) + len(record.fields) for record in records) <= SHORT_CHARACTERS


def load(connection: sqlite3.Connection, origin: int, after: int, upto: int) -> Range:
    """The first records of an origin in (after, upto], within PAGE_MESSAGES and LOAD_BYTES."""
    bounds = {"origin": origin, "after": after, "upto": upto}
    records: list[Record] = []
    used_bytes = 0
    with snapshot(connection):
        erasing = (
            erasures.repeated(connection, message_id)._replace(sequence=sequence)
            for sequence, message_id in connection.execute(_ERASURES, bounds)
        )
        cutting = (cutoffs.record_of(*row) for row in connection.execute(_CUTOFFS, bounds))
        for record in heapq.merge(_messages(connection, bounds), erasing, cutting, key=lambda record: record.sequence):
            if records and record.sequence == records[-1].sequence:
                continue
            used_bytes += content_bytes(record)
            if records and (used_bytes > LOAD_BYTES or len(records) == PAGE_MESSAGES):
                return Range(origin, after, records[-1].sequence, tuple(records))
            records.append(record)
    return Range(origin, after, upto, tuple(records))


def _messages(connection: sqlite3.Connection, bounds: dict[str, int]) -> Iterator[Record]:
    for row in connection.execute(_MESSAGES, bounds):
        crc, twin_id, arrived_ms = row[-3:]
        record = checked(Record._make(row[:-3]), crc)
        yield record._replace(id=twin_id, arrived_ms=arrived_ms) if twin_id else record
