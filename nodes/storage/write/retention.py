"""Plans, stores and applies cut-offs, which are the replicated decisions of retention to remove old messages.

A cut-off is a record. It *covers* the records of one origin and one topic up to a sequence number whose ids are not
above a bound, so it never affects a record that is accepted later. It is *pending* until it has been applied to
everything in SQLite. A message with several records (*aliases*) stays as long as any of them does.
"""

import itertools
import sqlite3
from collections.abc import Iterable, Mapping, Sequence
from typing import Annotated

import msgspec

from common.errors import StoreError
from common.ids import HIGHEST_MS, last_id
from common.protocol.log_message import Incarnation
from common.protocol.read_position import Position
from common.protocol.replication import CUTOFF, Record
from nodes.storage.db.schema import CUTOFF_COLUMNS
from nodes.storage.db.writer_cache import Change
from nodes.storage.log import messages_still_in_sqlite, pending_removals
from nodes.storage.log.reader import Log, together
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment
from nodes.storage.value_types import ABOVE_ALL, Cutoff, just_above
from nodes.storage.write import duplicate_records, idempotency_keys

# Limits on the rows that one decision covers and that one transaction removes, so that commits get in between.
EXPIRE_MESSAGES = 900
EXPIRE_BYTES = 1_000_000
EXPIRE_SEGMENTS = 200  # At most this many segments end within one decision, because its commit flags each of them.

_PENDING = f"SELECT origin, sequence, {CUTOFF_COLUMNS} FROM cutoffs WHERE pending"  # noqa: S608 (a constant)


class Extent(msgspec.Struct):
    """The text of a cut-off as JSON: the origin whose records it removes, and the number of the last of them."""

    origin: Incarnation
    upto: Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]


_EXTENT = msgspec.json.Decoder(Extent)


def record_of(sequence: int, origin: int, upto: int, bound: str, topic: str = "") -> Record:
    return Record(sequence, bound, msgspec.json.encode(Extent(origin, upto)).decode(), term=CUTOFF, topic=topic)


def plan(log: Log, until: str, topic: str = "") -> list[Record]:
    """Make the cut-off records that remove the next batch of a topic's oldest messages, up to the id `until` at most.

    A cut-off says "remove this origin's records up to sequence number N whose ids are at most `bound`". This chooses
    one bound, and finds N for each origin that has messages up to it. The records get their own sequence numbers later.
    Only the segments that the bound divides are opened. The topic's earlier cut-offs must have been applied to the
    rows.

    Raises:
        StoreError: all remaining messages up to the bound are in unreadable segments.
    """
    if not until:
        return []
    log = log.within([topic])

    bound = _end_of_first_batch(log, until, topic)

    failures: list[StoreError] = []

    def last_sequences(segment: Segment) -> Iterable[tuple[int, int]]:
        """Pairs of an origin and its last sequence number among the segment's messages up to the bound."""
        if segment.last_id <= bound:  # The whole segment expires, and the catalog knows its sequence numbers.
            return [(span.origin, span.upto) for span in catalog.spans(log.sql, segment.name)]
        try:
            return log.reader(segment, with_duplicates=True).last_sequences(just_above(bound)).items()
        except StoreError as error:
            failures.append(error)
            return ()

    # Each cut-off must reach the last sequence number of its origin among the messages up to the bound.
    in_segments = together(last_sequences, list(log.overlapping("", just_above(bound))))
    in_unsealed = messages_still_in_sqlite.last_sequences(log, bound, topic).items()
    # The pairs are sorted, so the dictionary keeps the highest number of each origin.
    last_by_origin = dict(sorted(itertools.chain(in_unsealed, *in_segments)))
    if failures and not last_by_origin:
        raise failures[0]

    # The origin 0 stands for an unknown one, which a cut-off cannot name.
    return [record_of(0, origin, upto, bound, topic) for origin, upto in last_by_origin.items() if origin]


def _end_of_first_batch(log: Log, until: str, topic: str) -> str:
    """Return the id up to which one step of retention removes a topic's messages. It is `until` at most.

    To keep the step short, it ends after one batch of the messages in SQLite, or after EXPIRE_SEGMENTS segments,
    whichever comes first. `log` must show only this topic.
    """
    oldest_ids, is_full_batch = _first_batch(messages_still_in_sqlite.oldest(log, until, topic))
    # `until` may be a bound above all ids. `last_id(HIGHEST_MS)` is the highest real id, which a cut-off can store.
    bound = oldest_ids[-1] if is_full_batch else min(until, last_id(HIGHEST_MS))
    oldest_segments = list(itertools.islice(log.overlapping("", just_above(bound)), EXPIRE_SEGMENTS))
    if len(oldest_segments) == EXPIRE_SEGMENTS:
        bound = min(bound, max(segment.last_id for segment in oldest_segments))
    return bound


def plan_forgetting(log: Log, topic: str, position: Position) -> list[Record]:
    """Make the cut-off records that remove all of a topic's records which a reader at `position` has passed.

    A cut-off removes an origin's records up to a sequence number and an id. The position gives the number, and the id
    is the highest that the stored records may have. An origin gets none if it has no such records, or if earlier
    cut-offs remove them already. No segment is opened. The topic must not be `default`.
    """
    forgotten = position.vector(log.vector)  # the last sequence number to remove for each origin
    ends_by_origin = _cutoff_bounds_by_origin(log, topic, forgotten)

    # An origin needs a new cut-off unless each of its ends is reached by an earlier one.
    cutoffs = []
    for origin, ends in sorted(ends_by_origin.items()):
        earlier = pending_removals.cutoffs_of_origins(log.sql, [origin], topic)
        is_covered = all(any(upto <= old.upto and bound <= old.bound for old in earlier) for upto, bound in ends)
        if is_covered:
            continue
        # The new cut-off includes the earlier ones as far as the position allows, so that `store` can drop them.
        ends += [(min(old.upto, forgotten[origin]), old.bound) for old in earlier]
        highest_sequence = max(upto for upto, _ in ends)
        highest_id = max(bound for _, bound in ends)
        cutoffs.append(record_of(0, origin, highest_sequence, highest_id, topic))
    return cutoffs


def _cutoff_bounds_by_origin(log: Log, topic: str, remove_upto: Mapping[int, int]) -> dict[int, list[tuple[int, str]]]:
    """Find how far cut-offs must reach to remove a topic's records up to a sequence number for each origin.

    A cut-off is limited by a sequence number and by an id. So for each origin, the result has one such pair for each
    place that stores records to remove. If `remove_upto` is {7: 50}, and a segment has the records 1 to 80 of origin 7,
    that segment gives the pair (50, its last id).
    """
    # An extent describes some stored records of the topic, whose sequence numbers lie in (after, upto].
    extents = messages_still_in_sqlite.extents(log, topic)
    for segment in log.within([topic]).overlapping("", ABOVE_ALL):
        extents += [(*span, segment.last_id) for span in catalog.spans(log.sql, segment.name)]

    bounds_by_origin: dict[int, list[tuple[int, str]]] = {}
    for origin, after, upto, highest_id in extents:
        # The origin 0 stands for an unknown one, which a cut-off cannot name.
        if origin and after < remove_upto.get(origin, 0):
            last_sequence = min(upto, remove_upto[origin])
            bounds_by_origin.setdefault(origin, []).append((last_sequence, highest_id))
    return bounds_by_origin


def _first_batch(messages: Iterable[tuple[str, int]]) -> tuple[list[str], bool]:
    """Take (id, size) pairs up to EXPIRE_MESSAGES or EXPIRE_BYTES; returns their ids, and whether a limit was hit."""
    message_ids = []
    total_bytes = 0
    for message_id, size_bytes in messages:
        message_ids.append(message_id)
        total_bytes += size_bytes
        if len(message_ids) == EXPIRE_MESSAGES or total_bytes >= EXPIRE_BYTES:
            return message_ids, True
    return message_ids, False


def store(log: LogWriter, change: Change, number: int, record: Record) -> None:
    """Store a cut-off record, by which retention removes old messages, as pending, so that `apply` carries it out.

    Two origins are involved. `number` stands for the one that has made the decision, and `cutoff.origin` (the column
    `target`) is the one whose records are removed. The record's text has that origin and the last sequence number, and
    its id is the highest id to remove.
    """
    try:
        extent = _EXTENT.decode(record.msg)
    except (msgspec.DecodeError, RecursionError):  # It comes from a broken peer, and every replica ignores it.
        return
    cutoff = Cutoff(extent.origin, extent.upto, record.id, record.topic)

    # Delete the earlier cut-offs of the same two origins and topic that this one makes redundant.
    included = "origin = ? AND target = ? AND upto <= ? AND bound <= ? AND topic = ?"
    log.sql.execute(f"DELETE FROM cutoffs WHERE {included}", (number, *_as_row(cutoff), cutoff.topic))  # noqa: S608
    insert = "INSERT OR IGNORE INTO cutoffs VALUES (?, ?, ?, ?, ?, 1)"
    log.sql.execute(insert, (number, record.sequence, *_as_row(cutoff)))
    log.flag_stale(cutoff)  # This flags the segments that it reaches, for the compactor.

    # Update the writer's cache, and have the compactor woken. Watchers are told only about `default`, which is "".
    change.expired[cutoff.origin] = max(cutoff.upto, change.expired.get(cutoff.origin, 0))
    if not cutoff.topic:
        change.expired_until = max(change.expired_until, cutoff.bound)
    change.expiring = change.is_deferred = True


def _as_row(cutoff: Cutoff) -> tuple[int, int, str]:
    """Return the columns `target`, `upto` and `bound` of the table `cutoffs`."""
    return cutoff.origin, cutoff.upto, f"{cutoff.bound} {cutoff.topic}".rstrip()


def reopen(log: LogWriter, change: Change, cutoffs: Iterable[Cutoff]) -> None:
    """Make cut-offs pending again, because messages that they cover have become rows."""
    update = "UPDATE cutoffs SET pending = 1 WHERE target = ? AND upto = ? AND bound = ?"
    log.sql.executemany(update, map(_as_row, cutoffs))
    change.expiring = change.is_deferred = True


def apply(log: LogWriter, change: Change) -> None:
    """Remove from SQLite the messages that pending cut-offs of retention cover, or one batch of them if they are many.

    An early return leaves the rest to a later transaction, so that commits get in between. That one continues after the
    id `change.swept`. `change.expiring` becomes False when no cut-off is pending any more.
    """
    handled = 0
    for origin, sequence, *extent in log.sql.execute(_PENDING).fetchall():
        cutoff = Cutoff(*extent)
        batch, _ = _first_batch(messages_still_in_sqlite.covered(log, cutoff, change.swept))
        covered_ids = list(dict.fromkeys(batch))  # A message with several records may be listed more than once.
        _remove_covered(log, change, cutoff, covered_ids)
        handled += len(covered_ids)
        change.swept = max(covered_ids, default="")
        if any(
            messages_still_in_sqlite.covered(log, cutoff, change.swept)
        ):  # One batch was not enough for this cut-off.
            return
        # Before the cut-off counts as done, check once more from the start, because a commit between two batches may
        # have put a covered record below `swept`. Also stop if this transaction has done enough.
        change.swept = ""
        if handled > EXPIRE_MESSAGES or any(messages_still_in_sqlite.covered(log, cutoff, "")):
            return
        log.sql.execute("UPDATE cutoffs SET pending = 0 WHERE origin = ? AND sequence = ?", (origin, sequence))
    log.finish_cutoffs()
    change.expiring = False


def _remove_covered(log: LogWriter, change: Change, cutoff: Cutoff, message_ids: Sequence[str]) -> None:
    """Remove the records of these messages that the cut-off covers, and each message that has no record left.

    Most messages have one record, and simply expire. One that was sent twice has further records (*aliases*), and stays
    as long as any of them is not covered.
    """
    idempotency_keys.keep(log, message_ids)  # Their keys must stay taken, so that a retry does not store them again.
    number = log.number(cutoff.origin)
    aliased = duplicate_records.aliased(log, message_ids)
    log.unpack(aliased)  # Only a row can be given another record, so these leave their blocks.
    # In a transaction, `get` does not see segments, so the ids that it misses are sealed. Only their aliases are
    # removed here. The compactor applies the cut-off to the segments.
    sealed = aliased - log.get(aliased).keys()
    duplicate_records.remove_covered(log, cutoff, sealed)

    # Rebuild each other message from its records that survive, or remove it if there are none.
    expired_ids = []
    for message_id in message_ids:
        if message_id in sealed:
            continue
        surviving_records = []
        if message_id in aliased:
            surviving_records = [
                (origin_number, record)
                for origin_number, record in duplicate_records.records_of(log, message_id)
                if origin_number != number or not cutoff.covers(record)
            ]
        if surviving_records:
            duplicate_records.replace(log, change, [message_id], surviving_records)
        else:
            expired_ids.append(message_id)
    duplicate_records.remove(log, change, expired_ids)


def highest_bound(connection: sqlite3.Connection, topic: str) -> str:
    """Return the highest id that a cut-off of a topic reaches, or "" if the topic has none."""
    (bound,) = connection.execute("SELECT max(bound) FROM cutoffs WHERE topic = ?", (topic,)).fetchone()
    return str(bound or "").partition(" ")[0]


def surviving(connection: sqlite3.Connection, origin: int, records: Iterable[Record]) -> list[Record]:
    """Return the arriving records of an origin that no stored cut-off covers."""
    known = pending_removals.cutoffs_of_origins(connection, [origin])
    return [record for record in records if record.term < 0 or not any(cutoff.covers(record) for cutoff in known)]
