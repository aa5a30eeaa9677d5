"""Stores replicated records in SQLite: the work inside the transaction of a commit. It never opens a segment file.

A *range* is consecutive records of one origin. Each record is a message, an erasure, or a *cut-off* of retention. A
message becomes a row, or part of a compressed *block* if its range is long. A *suspect* is an id or a key that a sealed
segment may already have. It is stored anyway, and noted as *unresolved* for the compactor.
"""

import itertools
from collections.abc import Sequence
from operator import attrgetter

import msgspec

from common.protocol.replication import CUTOFF, ERASURE, InSyncSet, PackedRecords, Record
from nodes.storage.db.metadata_tables import Version, add_incarnation, advance, set_meta
from nodes.storage.db.writer_cache import Change, WriterCache
from nodes.storage.log import pending_removals
from nodes.storage.log.writer import LogWriter, Numbered
from nodes.storage.value_types import (
    Range,
    SegmentLimits,
    Unresolved,
    key_time_bounds,
    key_time_ms,
    records_after,
    with_keys,
)
from nodes.storage.write import duplicate_records, erasures, idempotency_keys, retention
from nodes.storage.write.duplicate_screening import NO_SUSPECTS, Suspects

SHORT_RECORDS = 64  # A commit in the event loop's thread has at most this many records.
SHORT_CHARACTERS = 65_536  # Their texts and fields have at most this many characters.
TOPIC_SHARE = 1 / 4  # In a range of several topics, a topic gets a block from this share of `block_rows` on.

_NAME_NODE = """INSERT INTO incarnations (address, incarnation, guard) VALUES (?, ?, ?)
    ON CONFLICT (incarnation) DO UPDATE SET address = excluded.address"""


def store(
    log: LogWriter,
    cache: WriterCache,
    ranges: Sequence[Range],
    in_sync: InSyncSet | None,
    now_s: float,
    *,
    limits: SegmentLimits | None = None,
    suspects: Suspects = NO_SUSPECTS,
) -> Change:
    """Insert records, advance the version vector, and write the in-sync set. The caller provides the transaction.

    A journal that seals passes its `limits`. Then a long range of new messages is stored as a block, and the claims of
    new keys are not written; see nodes.storage.write.idempotency_keys. The `suspects` are stored as unresolved rows.
    """
    commit = _Commit(log, cache, now_s, limits, suspects)
    for received in ranges:
        commit.add(received)
    commit.store_rows()
    change = commit.change
    advance(log.sql, change.versions.values())
    _store_in_sync(log, in_sync)
    if change.erased:
        log.flag_urgent(change.erased)
    if change.expired:
        retention.apply(log, change)
    return change


class _Commit:
    """Stores the records of one transaction. Messages that get rows are collected, and inserted together."""

    def __init__(
        self, log: LogWriter, cache: WriterCache, now_s: float, limits: SegmentLimits | None, suspects: Suspects
    ) -> None:
        self._log = log
        self._cache = cache
        self._now_s = now_s
        self._limits = limits
        self._maybe_sealed = suspects
        self._new: list[Numbered] = []  # the collected messages, each with the number of its origin
        self.change = cache.new_change()

    def add(self, received: Range) -> None:
        """Store those records of a range (consecutive records of one origin) that the journal does not have yet.

        A long range of new messages becomes compressed blocks at once. Erasures, and the cut-offs by which retention
        removes messages, are also stored at once. All other messages are queued, and `store_rows` inserts them.
        """
        log, cache, change = self._log, self._cache, self.change

        # Advance the version vector. `number` is the short number of the origin in the tables; a new origin gets one.
        version = change.versions.get(received.origin) or cache.versions.get(received.origin)
        number, stored_upto = version or add_incarnation(log.sql, received.origin)
        change.versions[received.origin] = Version(number, max(stored_upto, received.upto))

        # Skip the records that are stored already.
        unseen = records_after(received.records, stored_upto)
        if stored_upto < cache.expired.get(received.origin, 0):  # A cut-off has arrived before records that it covers.
            unseen = retention.surviving(log.sql, received.origin, unseen)
        if self._store_blocks(received.origin, number, unseen):
            return
        # Programs of format 6 must not open this journal any more. Inserting a row would see to that, but removals
        # and duplicates get no row.
        if any(record.topic for record in unseen):
            log.require_topics()

        # The special terms ERASURE and CUTOFF identify the records that are not messages. Erasures are stored together
        # first, then cut-offs and messages in their order.
        new_erasures = [record for record in unseen if record.term == ERASURE]
        if new_erasures:
            erasures.store(log, change, number, new_erasures)
        for record in unseen:
            if record.term == ERASURE:
                continue
            if record.term == CUTOFF:
                retention.store(log, change, number, record)
            # `superseded` has the ids that were merged into unknown messages. Such an id must not come back
            # as a message of its own, so its record is dropped unless its key lets it be merged again.
            elif record.id not in cache.superseded or self._can_merge(record):
                self._collect(number, record)

    def store_rows(self) -> None:
        """Insert the queued messages as rows, except for those that were erased.

        A message that a sealed segment may already have is also noted as unresolved, for the compactor to look up.
        """
        log = self._log
        new = self._new
        self._new = []
        if new and (self.change.erased or self._cache.erased):
            new = _not_erased(log, self._cache, self.change, new)
        if not new:
            return

        # This inserts all the rows, with or without idempotency keys. In a journal that seals (it has `_limits`), a new
        # key gets no row in the table `keys`, because the message itself shows that the key is taken.
        idempotency_keys.store(log, self.change, new, self._now_s, imply=self._limits is not None)

        # Suspects are the ids and keys that the check before this transaction could not rule out for the segments.
        if not self._maybe_sealed:
            return
        suspects = [record for _, record in new if self._maybe_sealed.include(record)]
        if suspects:
            # An id that a block already has was compared with the segments when that block was stored.
            in_blocks = log.places([record.id for record in suspects])
            log.defer([_unresolved(record) for record in suspects if record.id not in in_blocks])
            self.change.is_deferred = True

    def _collect(self, number: int, record: Record) -> None:
        """Queue a message for `store_rows`, unless it has no key and its id was already merged into another message."""
        if not record.key:
            # A stored row without a key must have 0 in both, or the integrity check would take it for damage.
            if record.term or record.arrived_ms:
                record = record._replace(term=0, arrived_ms=0)

            # A *twin* is an id that was merged into another message because of its key. Only ids up to the highest such
            # id need the look-up. If this is one, the record is attached to that message.
            last_twin = max(self._cache.last_twin, self.change.last_twin)
            if record.id <= last_twin and duplicate_records.add_to_twin(self._log, number, record):
                return
        self._new.append((number, record))

    def _can_merge(self, record: Record) -> bool:
        """Check whether the record has an idempotency key that a stored, suspected or erased message has, too."""
        key = record.key
        if not key:
            return False
        return bool(
            key in self._maybe_sealed.keys or self._log.unsealed_with_keys([key]) or erasures.traced(self._log, [key])
        )

    def _store_blocks(self, origin: int, number: int, records: Sequence[Record]) -> bool:
        """Try to store the records of one range as blocks, which are compressed batches.

        Returns False if it takes none.

        That needs enough records, all of which are new messages with unused keys. Each stretch of consecutive records
        of one topic becomes a block, but a short stretch is queued for rows instead. `number` is the short number that
        stands for `origin` in the tables.
        """
        # `_limits` is None while the journal may not use blocks and segments.
        if not self._limits:
            return False
        if not self._limits.block_rows <= len(records) <= self._limits.segment_rows:
            return False

        # PackedRecords is a batch in the packed form in which it was sent. It never has erasures or cut-offs.
        if type(records) is not PackedRecords and not all(map(_is_message, records)):
            return False
        batches = _by_topic(records)
        shortest = self._limits.block_rows * TOPIC_SHARE
        if max(map(len, batches)) < shortest:
            return False
        self.store_rows()  # An origin's records must be stored in their order, and `_are_new` must see these messages.
        if not self._are_new(records):
            return False

        # Keep the order of the records: the rows that were collected so far are stored before each series of blocks.
        for is_short, neighbours in itertools.groupby(batches, lambda batch: len(batch) < shortest):
            if is_short:
                self._new += [(number, record) for batch in neighbours for record in batch]
            else:
                self.store_rows()
                self.change.last_arrival = self._log.insert_blocks(origin, list(neighbours))
        return True

    def _are_new(self, records: Sequence[Record]) -> bool:
        """Check that the ids and keys of these records are distinct, and that nothing in the journal refers to them.

        Only such records may be stored in a block, because duplicates and erasures are handled in rows.
        """
        log = self._log
        keyed = with_keys(records)
        if type(records) is PackedRecords:
            new_ids = log.unknown(records.packed.columns.ids)
            new_keys = list(records.packed.keys)
        else:
            new_ids = log.unknown([record.id for record in records])
            new_keys = [str(record.key) for record in keyed]
        if len(new_ids) < len(records):  # An id is stored already, or occurs twice.
            return False

        if self._is_any_erased_or_sealed(new_ids):
            return False

        # Likewise, no key may possibly be in a segment, be in use in SQLite, or belong to an erased message (`traced`).
        if not new_keys:
            return True
        if not self._maybe_sealed.keys.isdisjoint(new_keys):
            return False
        earliest_ms, _ = key_time_bounds(keyed)
        are_unused = idempotency_keys.are_unused(log, new_keys, earliest_ms, self._now_s)
        return are_unused and not erasures.traced(log, new_keys)

    def _is_any_erased_or_sealed(self, message_ids: set[str]) -> bool:
        """Check whether one of these ids has been erased, or may be in a sealed segment.

        If so, their records cannot be stored as a block, because erasures and duplicates are handled in rows.
        """
        if self._cache.erased.has_any(message_ids) or message_ids & self.change.erased:
            return True
        if message_ids & self._maybe_sealed.ids:
            return True
        # Earlier commits have left their possibly sealed ids in the table `unresolved`.
        has_unresolved = self._log.sql.execute("SELECT 1 FROM unresolved").fetchone()
        return bool(has_unresolved and pending_removals.unresolved_among(self._log.sql, message_ids))


def _by_topic(records: Sequence[Record]) -> list[Sequence[Record]]:
    """Split records into consecutive stretches of one topic each. A packed batch stays packed."""
    if type(records) is not PackedRecords:
        return [tuple(batch) for _, batch in itertools.groupby(records, attrgetter("topic"))]
    if not records.packed.topic_counts:  # The whole batch has one topic.
        return [records]

    # A packed batch has only its first sequence number. From 10 on, stretches of 3 and 2 records begin at 10 and 13.
    firsts = itertools.accumulate((count for _, count in records.packed.topic_counts), initial=records.first)
    return list(map(PackedRecords, firsts, records.packed.by_topic()))


def _unresolved(record: Record) -> Unresolved:
    return Unresolved(record.id, record.key, key_time_ms(record) if record.key else 0)


def _is_message(record: Record) -> bool:
    """Check whether a record is a message that can go into a block as it is.

    Erasures and cut-offs are not. Neither is a record without a key that has a term or an arrival time, because a
    commit resets those.
    """
    return record.term >= 0 if record.key else not (record.term or record.arrived_ms)


def _store_in_sync(log: LogWriter, in_sync: InSyncSet | None) -> None:
    if in_sync:
        set_meta(log.sql, {"in_sync": msgspec.json.encode(in_sync).decode()})

        # Also note the address of each member's incarnation, so that reads can name the node that accepted a message.
        log.sql.executemany(_NAME_NODE, [(*member.identity, member.incarnation) for member in in_sync.members])


def _not_erased(log: LogWriter, cache: WriterCache, change: Change, new: list[Numbered]) -> list[Numbered]:
    """Return the incoming records without those whose messages have been erased.

    A message counts as erased by its id, or by having the idempotency key and content of an erased one. Dropping a
    record may erase more: one with an erased id may bring a key that was unknown here, and another record in `new` may
    have that key. So the check is repeated until it drops nothing.
    """
    while True:
        # `traced` has the keys that erased messages had. A key may be reused, so `absorbs` compares the time and the
        # text's fingerprint, too. If it returns True, it has also stored whatever else the record erases.
        traced = erasures.traced(log, (record.key for _, record in new if record.key))
        kept = []
        for number, record in new:
            is_erased = record.id in cache.erased or record.id in change.erased
            is_suspect = is_erased or record.key in traced
            if not (is_suspect and erasures.absorbs(log, change, number, record, is_erased=is_erased)):
                kept.append((number, record))
        if len(kept) == len(new):
            return kept
        new = kept


def is_short(ranges: Sequence[Range], last_sealed_id: str = "") -> bool:
    """Return True if the ranges have only a few small, plain messages, so that the event loop's thread can commit them.

    A record is not plain if it has an idempotency key or a special term (an erasure, a cut-off or a repeated message),
    because that may change many rows. Nor is it if its id is at most `last_sealed_id`, the highest id in any segment,
    because segments would have to be searched for a duplicate.
    """
    records = characters = 0
    for received in ranges:
        records += len(received.records)
        if records > SHORT_RECORDS:
            return False
        for record in received.records:
            if record.key or record.term or record.id <= last_sealed_id:
                return False
            characters += len(record.msg) + len(record.fields)
    return characters <= SHORT_CHARACTERS
