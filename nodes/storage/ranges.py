"""Stores and loads ranges of records, the unit of replication."""

import heapq
from collections.abc import Sequence

import msgspec

from common.errors import StoreError
from common.protocol.content import content_bytes
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.replication import CUTOFF, ERASURE, InSyncSet, PackedRecords, Record
from nodes.storage import cutoffs, erasures, keys, reads, rows
from nodes.storage.contents import Change, Contents
from nodes.storage.log import Log
from nodes.storage.segments import blocks, catalog
from nodes.storage.tables import Version, add_incarnation, advance, set_meta, vector
from nodes.storage.values import LOAD_BYTES, Range, Sizes, key_time_bounds, records_after

SHORT_RECORDS = 64  # limit on the records of a commit in the event loop's thread
SHORT_CHARACTERS = 65_536  # limit on their texts and fields

_NAME_NODE = """INSERT INTO incarnations (address, incarnation, guard) VALUES (?, ?, ?)
    ON CONFLICT (incarnation) DO UPDATE SET address = excluded.address"""
_IN_RANGE = """r.origin = (SELECT number FROM incarnations WHERE incarnation = :origin)
    AND r.sequence > :after AND r.sequence <= :upto"""
_ERASURES = f"SELECT sequence, id FROM erasures AS r WHERE {_IN_RANGE} ORDER BY 1"  # noqa: S608 (constants)
# A cut-off is sent twice: as a record of the node that decided, and in place of the last record that it removed.
# The second copy ensures that a replica which receives the gap can report it to readers as truncation.
_CUTOFFS = f"""SELECT sequence, target, upto, bound FROM cutoffs AS r WHERE {_IN_RANGE} UNION ALL
    SELECT upto, target, upto, bound FROM cutoffs WHERE target = :origin AND upto > :after AND upto <= :upto
    ORDER BY 1, 4 DESC"""  # noqa: S608


def store(
    log: Log,
    cache: Contents,
    ranges: Sequence[Range],
    in_sync: InSyncSet | None,
    now_s: float,
    *,
    sizes: Sizes | None = None,
) -> Change:
    """Insert records, advance the version vector, and write the in-sync set. The caller provides the transaction.

    A journal that seals passes its `sizes`. Then a long range of new messages is stored as a block, and the claims of
    new keys are not written; see nodes.storage.keys.
    """
    commit = _Commit(log, cache, now_s, sizes)
    for part in ranges:
        commit.add(part)
    commit.store_rows()
    change = commit.change
    advance(log.sql, change.versions.values())
    _store_in_sync(log, in_sync)
    if change.erased:
        catalog.mark_urgent(log.sql, change.erased)
    if change.expired and not log.segments.last_archived_id:  # see SqliteJournal.apply_cutoffs
        cutoffs.apply(log, change)
    return change


class _Commit:
    """Stores the records of one transaction. Messages that get rows are collected, and inserted together."""

    def __init__(self, log: Log, cache: Contents, now_s: float, sizes: Sizes | None) -> None:
        self._log, self._cache, self._now_s, self._sizes = log, cache, now_s, sizes
        self._new: list[rows.Numbered] = []
        self.change = Change(cache.last_arrival, cache.expiring)

    def add(self, part: Range) -> None:
        """Take the records of a range that the journal lacks."""
        log, cache, change = self._log, self._cache, self.change
        known = change.versions.get(part.origin) or cache.versions.get(part.origin)
        number, upto = known or add_incarnation(log.sql, part.origin)
        change.versions[part.origin] = Version(number, max(upto, part.upto))
        unseen = records_after(part.records, upto)
        if upto < cache.expired.get(part.origin, 0):
            unseen = cutoffs.surviving(log.sql, part.origin, unseen)
        if self._store_block(part.origin, unseen):
            return
        if len(erased := [record.id for record in unseen if record.term == ERASURE]) > 1:
            log.unseal(erased)
        last_twin = max(cache.last_twin, change.last_twin)
        for record in unseen:
            if record.term == ERASURE:
                erasures.store(log, change, number, record)
            elif record.term == CUTOFF:
                cutoffs.store(log.sql, change, number, record)
            elif record.id not in cache.superseded or _can_merge(log, record):
                self._new.append((number, record if record.key else _keyless(log, record, last_twin)))

    def store_rows(self) -> None:
        """Insert the messages that were collected."""
        new, self._new = self._new, []
        if new and (self.change.erased or self._cache.erased):
            new = _not_erased(self._log, self._cache, self.change, new)
        if new:
            keys.store(self._log, self.change, new, self._now_s, imply=self._sizes is not None)

    def _store_block(self, origin: int, records: Sequence[Record]) -> bool:
        """Store enough records as a block if all are new messages with unused keys, or none; else return False."""
        if not (self._sizes and self._sizes.block_rows <= len(records) <= self._sizes.segment_rows):
            return False
        if type(records) is not PackedRecords and not all(map(_is_message, records)):
            return False
        self.store_rows()  # an origin's records must arrive in their order, and the checks must see these messages
        log, (packed, header) = self._log, blocks.split(origin, records)
        new_ids = reads.unknown(log, packed.columns.ids)
        if len(new_ids) < len(records) or new_ids & self._cache.erased or new_ids & self.change.erased:
            return False
        last_ms = 0
        if new_keys := list(filter(None, header.keys or ())):
            first_ms, last_ms = key_time_bounds([record for record in records if record.key])
            if not keys.are_unused(log, new_keys, first_ms, self._now_s) or erasures.traced(log, new_keys):
                return False
        block = blocks.write(log.sql, packed, header, last_ms)
        log.segments.note(block)
        self.change.last_arrival = block.last_arrival
        return True


def _is_message(record: Record) -> bool:
    """False for erasures, cut-offs, and keyless records with a term or an arrival time, which `_keyless` resets."""
    return record.term >= 0 if record.key else not (record.term or record.arrived_ms)


def _store_in_sync(log: Log, in_sync: InSyncSet | None) -> None:
    if in_sync:
        set_meta(log.sql, {"in_sync": msgspec.json.encode(in_sync).decode()})
        log.sql.executemany(_NAME_NODE, [(*member.identity, member.incarnation) for member in in_sync.members])


def _can_merge(log: Log, record: Record) -> bool:
    """True if the key of a record links it with a stored or erased message."""
    return bool(record.key and (log.with_keys([record.key], 0) or erasures.traced(log, [record.key])))


def _keyless(log: Log, record: Record, last_twin: str) -> Record:
    """The form in which a record without a key is stored."""
    if record.term or record.arrived_ms:  # from a broken peer; a check would take them for damage
        record = record._replace(term=0, arrived_ms=0)
    return keys.restored(log, record) if record.id <= last_twin else record


def _not_erased(log: Log, cache: Contents, change: Change, new: list[rows.Numbered]) -> list[rows.Numbered]:
    """The records that carry no erased message. Each one that does may reveal another id or the key of that message."""
    while True:
        traced, kept = erasures.traced(log, (record.key for _, record in new if record.key)), []
        for number, record in new:
            is_erased = record.id in cache.erased or record.id in change.erased
            if not ((is_erased or record.key in traced) and erasures.absorbs(log, change, record, is_erased=is_erased)):
                kept.append((number, record))
        if len(kept) == len(new):
            return kept
        new = kept


def is_short(ranges: Sequence[Range], last_sealed_id: str = "") -> bool:
    """True for a few small, plain records. Keys and removals may delete many rows; old ids read segments."""
    if sum(len(part.records) for part in ranges) > SHORT_RECORDS:
        return False
    records = [record for part in ranges for record in part.records]
    if any(record.key or record.term or record.id <= last_sealed_id for record in records):
        return False
    return sum(len(record.msg) + len(record.fields) for record in records) <= SHORT_CHARACTERS


def load(log: Log, origin: int, after: int, upto: int) -> Range:
    """The first records of an origin in (after, upto], within PAGE_MESSAGES and LOAD_BYTES.

    The range ends where the snapshot's version vector does, because the receiver takes a missing record as removed.
    """
    if (stored := vector(log.sql).get(origin, 0)) <= after < upto:
        raise StoreError(f"the journal has no records of origin {origin} after number {after}")
    upto = min(upto, max(stored, after))
    bounds = {"origin": origin, "after": after, "upto": upto}
    records: list[Record] = []
    used_bytes = 0
    messages = (record for record, _ in rows.of_origin(log, origin, after, upto))
    erasing = (
        erasures.repeated(log.sql, message_id)._replace(sequence=sequence)
        for sequence, message_id in log.sql.execute(_ERASURES, bounds)
    )
    cutting = (cutoffs.record_of(*row) for row in log.sql.execute(_CUTOFFS, bounds))
    for record in heapq.merge(messages, erasing, cutting, key=lambda record: record.sequence):
        if records and record.sequence == records[-1].sequence:
            continue
        used_bytes += content_bytes(record)
        if records and (used_bytes > LOAD_BYTES or len(records) == PAGE_MESSAGES):
            return Range(origin, after, records[-1].sequence, tuple(records))
        records.append(record)
    return Range(origin, after, upto, tuple(records))
