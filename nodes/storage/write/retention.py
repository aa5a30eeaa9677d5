"""Cut-offs: the replicated decisions of retention.

A cut-off is a record. It removes the records of one origin and one topic up to a sequence number whose ids are not
above a bound, so it never affects a record that is accepted later. A message stays as long as any of its records does.
"""

import itertools
import sqlite3
from collections.abc import Iterable, Sequence
from typing import Annotated

import msgspec

from common.errors import StoreError
from common.ids import HIGHEST_MS, last_id
from common.protocol.content import Incarnation
from common.protocol.position import Position
from common.protocol.replication import CUTOFF, Record
from nodes.storage.db.cache import Change
from nodes.storage.db.schema import CUTOFF_COLUMNS
from nodes.storage.log import pending, unsealed
from nodes.storage.log.reader import Log, together
from nodes.storage.log.writer import LogWriter
from nodes.storage.segments import catalog
from nodes.storage.segments.catalog import Segment
from nodes.storage.values import ABOVE_ALL, Cutoff
from nodes.storage.write import aliases, keys

# Limits on the rows that one decision covers and that one transaction removes, so that commits get in between.
EXPIRE_MESSAGES = 900
EXPIRE_BYTES = 1_000_000
EXPIRE_SEGMENTS = 200  # limit on the segments that end within one decision; its commit marks each of them

_PENDING = f"SELECT origin, sequence, {CUTOFF_COLUMNS} FROM cutoffs WHERE pending"  # noqa: S608 (a constant)


class Extent(msgspec.Struct):
    """The text of a cut-off as JSON: the origin whose records it removes, and the number of the last of them."""

    origin: Incarnation
    upto: Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]


_EXTENT = msgspec.json.Decoder(Extent)


def record_of(sequence: int, origin: int, upto: int, bound: str, topic: str = "") -> Record:
    return Record(sequence, bound, msgspec.json.encode(Extent(origin, upto)).decode(), term=CUTOFF, topic=topic)


def plan(log: Log, until: str, topic: str = "") -> list[Record]:
    """Unnumbered cut-offs for the next batch of the oldest messages of a topic up to the id `until`.

    It opens only the segments within which the bound lies. It raises StoreError if all remaining messages up to the
    bound are in unreadable segments. No cut-off of the topic may be pending for rows.
    """
    if not until:
        return []
    log, failures = log.within([topic]), list[StoreError]()
    rows, is_cut_short = _first(unsealed.oldest(log, until, topic))
    bound = rows[-1][0] if is_cut_short else min(until, last_id(HIGHEST_MS))
    if len(first := list(itertools.islice(log.overlapping("", f"{bound}~"), EXPIRE_SEGMENTS))) == EXPIRE_SEGMENTS:
        bound = min(bound, max(segment.last_id for segment in first))

    def last_sequences(segment: Segment) -> Iterable[tuple[int, int]]:
        if segment.last_id <= bound:
            return [(span.origin, span.upto) for span in catalog.spans(log.sql, segment.name)]
        try:
            return log.reader(segment, with_duplicates=True).last_sequences(f"{bound}~").items()
        except StoreError as error:
            failures.append(error)
            return ()

    reached = together(last_sequences, list(log.overlapping("", f"{bound}~")))
    last = dict(sorted(itertools.chain(unsealed.last_sequences(log, bound, topic).items(), *reached)))
    if failures and not last:
        raise failures[0]
    return [record_of(0, origin, upto, bound, topic) for origin, upto in last.items() if origin]


def plan_forgetting(log: Log, topic: str, position: Position) -> list[Record]:
    """Unnumbered cut-offs for the records of a topic other than `default` that a position covers. It opens no segment.

    An origin gets one only if it may still have such records, and it includes the earlier ones, which `store` drops.
    """
    got, extents = position.vector(log.vector), unsealed.extents(log, topic)
    for segment in log.within([topic]).overlapping("", ABOVE_ALL):
        extents += [(*span, segment.last_id) for span in catalog.spans(log.sql, segment.name)]
    needed: dict[int, list[tuple[int, str]]] = {}
    for origin, after, upto, highest_id in extents:
        if origin and after < got.get(origin, 0):
            needed.setdefault(origin, []).append((min(upto, got[origin]), highest_id))
    cutoffs = []
    for origin, ends in sorted(needed.items()):
        earlier = pending.cutoffs_of_origins(log.sql, [origin], topic)
        if not all(any(upto <= old.upto and bound <= old.bound for old in earlier) for upto, bound in ends):
            ends += [(min(old.upto, got[origin]), old.bound) for old in earlier]
            cutoffs.append(record_of(0, origin, max(upto for upto, _ in ends), max(bound for _, bound in ends), topic))
    return cutoffs


def _first(messages: Iterable[tuple[str, int]]) -> tuple[list[tuple[str, int]], bool]:
    """The first batch of (id, size) pairs, and whether it has reached EXPIRE_MESSAGES or EXPIRE_BYTES."""
    taken, size = [], 0
    for message in messages:
        taken.append(message)
        size += message[1]
        if len(taken) == EXPIRE_MESSAGES or size >= EXPIRE_BYTES:
            return taken, True
    return taken, False


def store(log: LogWriter, change: Change, number: int, record: Record) -> None:
    """Store a cut-off as pending, and drop earlier ones of the same origin and topic that it includes."""
    try:
        extent = _EXTENT.decode(record.msg)
    except (msgspec.DecodeError, RecursionError):  # from a broken peer; every replica ignores it
        return
    cutoff = Cutoff(extent.origin, extent.upto, record.id, record.topic)
    included = "origin = ? AND target = ? AND upto <= ? AND bound <= ? AND topic = ?"
    log.sql.execute(f"DELETE FROM cutoffs WHERE {included}", (number, *_as_row(cutoff), cutoff.topic))  # noqa: S608
    insert = "INSERT OR IGNORE INTO cutoffs VALUES (?, ?, ?, ?, ?, 1)"
    log.sql.execute(insert, (number, record.sequence, *_as_row(cutoff)))
    log.mark_stale(cutoff)
    change.expired[cutoff.origin] = max(cutoff.upto, change.expired.get(cutoff.origin, 0))
    if not cutoff.topic:
        change.expired_until = max(change.expired_until, cutoff.bound)
    change.expiring = change.is_deferred = True


def _as_row(cutoff: Cutoff) -> tuple[int, int, str]:
    """The columns `target`, `upto` and `bound` of the table `cutoffs`."""
    return cutoff.origin, cutoff.upto, f"{cutoff.bound} {cutoff.topic}".rstrip()


def reopen(log: LogWriter, change: Change, cutoffs: Iterable[Cutoff]) -> None:
    """Make cut-offs pending again, because messages that they cover have become rows."""
    update = "UPDATE cutoffs SET pending = 1 WHERE target = ? AND upto = ? AND bound = ?"
    log.sql.executemany(update, map(_as_row, cutoffs))
    change.expiring = change.is_deferred = True


def apply(log: LogWriter, change: Change) -> None:
    """Remove what pending cut-offs cover in rows, blocks and aliases: a first part of it, if it is much."""
    handled = 0
    for origin, sequence, *extent in log.sql.execute(_PENDING).fetchall():
        cutoff = Cutoff(*extent)
        covered = dict(_first(unsealed.covered(log, cutoff, change.swept))[0])
        _remove_covered(log, change, cutoff, list(covered))
        handled += len(covered)
        change.swept = max(covered, default="")
        if any(unsealed.covered(log, cutoff, change.swept)):
            return
        change.swept = ""  # a last pass from the start, because commits in between may have moved records
        if handled > EXPIRE_MESSAGES or any(unsealed.covered(log, cutoff, "")):
            return
        log.sql.execute("UPDATE cutoffs SET pending = 0 WHERE origin = ? AND sequence = ?", (origin, sequence))
    log.finish_cutoffs()
    change.expiring = False


def _remove_covered(log: LogWriter, change: Change, cutoff: Cutoff, message_ids: Sequence[str]) -> None:
    """Remove the records of these messages that the cut-off covers, and each message that has no record left."""
    keys.keep(log, message_ids)
    number, aliased = log.number(cutoff.origin), aliases.aliased(log, message_ids)
    log.unpack(aliased)
    sealed = aliased - log.get(aliased).keys()
    aliases.remove_covered(log, cutoff, sealed)
    gone = []
    for message_id in (message_id for message_id in message_ids if message_id not in sealed):
        records = aliases.records_of(log, message_id) if message_id in aliased else ()
        if kept := [(n, r) for n, r in records if n != number or not cutoff.covers(r)]:
            aliases.replace(log, change, [message_id], kept)
        else:
            gone.append(message_id)
    aliases.remove(log, change, gone)


def highest_bound(connection: sqlite3.Connection, topic: str) -> str:
    """The highest id that a cut-off of a topic reaches; "" if the topic has none."""
    (bound,) = connection.execute("SELECT max(bound) FROM cutoffs WHERE topic = ?", (topic,)).fetchone()
    return str(bound or "").partition(" ")[0]


def surviving(connection: sqlite3.Connection, origin: int, records: Iterable[Record]) -> list[Record]:
    """The arriving records of an origin that no stored cut-off covers."""
    known = pending.cutoffs_of_origins(connection, [origin])
    return [record for record in records if record.term < 0 or not any(cutoff.covers(record) for cutoff in known)]
