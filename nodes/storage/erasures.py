"""Erasures: records that remove a message for good, under all of its ids.

A replica that was away may hold the message under an id that nobody else knows. So the erasure of a keyed message also
applies to each message with the same key, time of arrival and fingerprint.
"""

import hashlib
import sqlite3
from collections.abc import Iterable
from typing import NamedTuple

from common.ids import HIGHEST_MS, first_id, time_ms
from common.protocol.content import canonical
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.replication import ERASURE, Record
from common.protocol.search import fields_of
from nodes.storage import keys, rows
from nodes.storage.contents import Change
from nodes.storage.log import Log
from nodes.storage.tables import ERASURE_FORMAT, IN_LIST, as_list, raise_format, select_among
from nodes.storage.values import KEY_S, SAME_USE_MS, Claim, is_same_use, key_time_ms

_TRACES = "SELECT key, made_ms, fingerprint FROM erased_keys WHERE "


class Trace(NamedTuple):
    """What is kept of an erased message with an idempotency key.

    Attributes:
        key, made_ms: the key, and when it arrived.
        fingerprint: 8 bits of the hash of the text. They tell 255 of 256 other texts apart, and are too few to recover
            the text. Erasures of wire version 5 have "", which matches any text.
    """

    key: str
    made_ms: int
    fingerprint: str

    @classmethod
    def of(cls, record: Record) -> "Trace":
        """The trace of a keyed message, or the one that an erasure carries."""
        if record.term == ERASURE:
            fingerprint = ascii(fields_of(record.fields).get("fingerprint", "")).strip("'")[:2]
        else:
            fingerprint = hashlib.sha256(f"{record.key} {record.msg}".encode()).hexdigest()[:2]
        return cls(str(record.key), key_time_ms(record), fingerprint)

    def matches(self, record: Record) -> bool:
        """True if a record with the same key carries the erased message."""
        other = Trace.of(record)
        return is_same_use(self.made_ms, other.made_ms) and self.fingerprint in ("", other.fingerprint)


def plan(log: Log, message_id: str) -> list[Record]:
    """An unnumbered erasure for each id of a stored message; [] if no message has this id."""
    by_id = {record.id: record for _, record in rows.records_of(log, message_id)}
    return [_erasure(record.id, Trace.of(record) if record.key else None) for record in by_id.values()]


def repeated(connection: sqlite3.Connection, message_id: str) -> Record:
    """An unnumbered erasure for an id that is erased already."""
    row = connection.execute(f"{_TRACES} id = ?", (message_id,)).fetchone()
    return _erasure(message_id, Trace(*row) if row else None)


def page(connection: sqlite3.Connection, after: str) -> list[Record]:
    """Unnumbered erasures for the first PAGE_MESSAGES erased ids above `after`."""
    query = "SELECT DISTINCT id FROM erasures WHERE id > ? ORDER BY id LIMIT ?"
    return [repeated(connection, row[0]) for row in connection.execute(query, (after, PAGE_MESSAGES)).fetchall()]


def _erasure(message_id: str, trace: Trace | None) -> Record:
    if not trace:
        return Record(0, message_id, "", term=ERASURE)
    arrived_ms = 0 if trace.made_ms == time_ms(message_id) else trace.made_ms
    return Record(0, message_id, "", trace.key, ERASURE, canonical({"fingerprint": trace.fingerprint}), arrived_ms)


def store(log: Log, change: Change, number: int, erasure: Record) -> None:
    """Store an erasure, and remove its message."""
    log.sql.execute("INSERT OR IGNORE INTO erasures VALUES (?, ?, ?)", (number, erasure.sequence, erasure.id))
    raise_format(log.sql, ERASURE_FORMAT)
    change.erased.add(erasure.id)
    change.announced.add(erasure.id)
    stored = rows.records_of(log, erasure.id)
    if keyed := next((record for _, record in [*stored, (0, erasure)] if record.key), None):
        # Archived copies of a stored message were merged into it on arrival, so the bucket need not be searched.
        log.unseal([record.id for _, record in stored[:1]])
        _erase_by_key(log, change, erasure.id, Trace.of(keyed), searched=log.without_archive() if stored else log)
    else:
        rows.remove(log, change, [erasure.id])


def among(connection: sqlite3.Connection, message_ids: Iterable[str]) -> set[str]:
    """Those of some ids that were erased."""
    query = f"SELECT id FROM (SELECT id FROM erasures UNION ALL SELECT id FROM erased_keys) WHERE id {IN_LIST}"  # noqa: S608
    return {row[0] for row in connection.execute(query, (as_list(message_ids),))}


def traced(log: Log, wanted: Iterable[str]) -> set[str]:
    """Those keys that an erased message had."""
    return {row[0] for row in select_among(log.sql, f"{_TRACES} key", list(wanted))}


def absorbs(log: Log, change: Change, record: Record, *, is_erased: bool) -> bool:
    """True if an arriving record carries an erased message; then its id and its key count as erased, too."""
    if not record.key:
        return is_erased
    traces = map(Trace._make, log.sql.execute(f"{_TRACES} key = ?", (record.key,)).fetchall())
    if is_erased or any(trace.matches(record) for trace in traces):
        _erase_by_key(log, change, record.id, Trace.of(record), searched=log)
        return True
    return False


def _erase_by_key(log: Log, change: Change, message_id: str, trace: Trace, *, searched: Log) -> None:
    """Remove all messages that match a trace, and remember their ids.

    The key stays taken, so that a retry stores nothing, but loses the hash from which a short text could be guessed.
    """
    last_ms = trace.made_ms + 2_000 * KEY_S  # far beyond the key's lifetime; later segments need not be fetched
    holders = searched.with_keys([trace.key], trace.made_ms - SAME_USE_MS, first_id(min(last_ms, HIGHEST_MS)))
    log.unseal([record.id for record, *_ in holders if trace.matches(record)])
    groups = [group for group in keys.uses(log, trace.key, trace.made_ms) if trace.matches(group[0][1])]
    keys.claim(log, [(trace.key, Claim(message_id, "", 0, trace.made_ms))])
    rows.remove(log, change, [message_id, *(group[0][1].id for group in groups)])
    for erased_id in {message_id, *(record.id for group in groups for _, record in group)}:
        log.sql.execute("INSERT OR IGNORE INTO erased_keys VALUES (?, ?, ?, ?)", (erased_id, *trace))
        log.sql.execute("UPDATE keys SET digest = '' WHERE key = ? AND id = ?", (trace.key, erased_id))
        change.erased.add(erased_id)
