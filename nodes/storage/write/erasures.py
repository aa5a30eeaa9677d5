"""Erasures: records that remove a message for good, under all of its ids.

A replica that was away may hold the message under an id that nobody else knows. So the erasure of a keyed message also
applies to each message with the same key, time of arrival and fingerprint. The record of such a message
becomes an erasure of its id, because a gap would not tell that id to the replicas that copy it.
"""

import hashlib
import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from common.ids import time_ms
from common.protocol.content import canonical
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.replication import ERASURE, Record
from common.protocol.search import fields_of
from common.topics import includes
from nodes.storage.db.cache import Change
from nodes.storage.db.schema import ERASURE_FORMAT
from nodes.storage.db.tables import insert_many, raise_format, select_among
from nodes.storage.log.snapshot import Log
from nodes.storage.log.writer import LogWriter, Numbered
from nodes.storage.values import Unresolved, is_same_use, key_time_ms
from nodes.storage.write import aliases, keys

_TRACES = "SELECT key, made_ms, fingerprint FROM erased_keys WHERE "
_ERASED = "SELECT id FROM (SELECT id FROM erasures UNION ALL SELECT id FROM erased_keys) WHERE id"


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


def plan(log: Log, message_ids: Sequence[str], topics: Collection[str] | None) -> list[Record]:
    """An unnumbered erasure for each id of some stored or erased messages, as far as they are in some Topics."""
    log = log.within(topics)
    erased = {message_id for (message_id,) in select_among(log.sql, _ERASED, message_ids)}
    planned = {message_id: repeated(log.sql, message_id) for message_id in sorted(erased)}
    wanted = set(message_ids) - erased
    merged = aliases.with_several_records(log, wanted)
    for message_id, (reader, _) in log.places(sorted(wanted - merged)).items():
        if not (reader.segment.is_block or reader.segment.keyed):  # it has no key, so it need not be decoded
            planned[message_id] = _erasure(message_id, None, reader.segment.topic)
    records = [stored.record for stored in log.get(sorted(wanted - merged - planned.keys())).values()]
    records += [record for message_id in sorted(merged) for _, record in aliases.records_of(log, message_id)]
    for record in records:
        planned[record.id] = _erasure(record.id, Trace.of(record) if record.key else None, record.topic)
    return [erasure for erasure in planned.values() if includes(topics, erasure.topic)]


def repeated(connection: sqlite3.Connection, message_id: str) -> Record:
    """An unnumbered erasure for an id that is erased already."""
    row = connection.execute(f"{_TRACES} id = ?", (message_id,)).fetchone()
    (topic,) = connection.execute("SELECT topic FROM erased_topics WHERE id = ?", (message_id,)).fetchone() or ("",)
    return _erasure(message_id, Trace(*row) if row else None, topic)


def page(connection: sqlite3.Connection, after: str) -> list[Record]:
    """Unnumbered erasures for the first PAGE_MESSAGES erased ids above `after`."""
    query = "SELECT DISTINCT id FROM erasures WHERE id > ? ORDER BY id LIMIT ?"
    return [repeated(connection, row[0]) for row in connection.execute(query, (after, PAGE_MESSAGES)).fetchall()]


def _erasure(message_id: str, trace: Trace | None, topic: str) -> Record:
    if not trace:
        return Record(0, message_id, "", term=ERASURE, topic=topic)
    arrived_ms = 0 if trace.made_ms == time_ms(message_id) else trace.made_ms
    fields = canonical({"fingerprint": trace.fingerprint})
    return Record(0, message_id, "", trace.key, ERASURE, fields, arrived_ms, topic)


def store(log: LogWriter, change: Change, number: int, erasures: Sequence[Record]) -> None:
    """Store some erasures of one origin, remove their messages from rows and blocks, and hide them in segments."""
    message_ids = [erasure.id for erasure in erasures]
    rows = [(number, erasure.sequence, erasure.id) for erasure in erasures]
    insert_many(log.sql, "INSERT OR IGNORE INTO erasures", rows)
    _note_topics(log, [(erasure.id, erasure.topic) for erasure in erasures])
    raise_format(log.sql, ERASURE_FORMAT)
    change.erased.update(message_ids)
    change.announced.update(message_ids)
    # A key or an alias may link a message with others. Those without are removed together, which is much faster.
    merged, unsealed = aliases.with_several_records(log, message_ids), log.get(message_ids)
    linked = merged | {erasure.id for erasure in erasures if erasure.key}
    linked.update(message_id for message_id, (record, *_) in unsealed.items() if record.key)
    if single := [message_id for message_id in message_ids if message_id not in linked]:
        aliases.remove(log, change, single)
        _hide_sealed(log, change, [Unresolved(message_id, is_erased=True) for message_id in single])
    if len(linked) > 1:
        log.unpack(linked)  # one by one, each would decode its block
    by_key = list[tuple[str, Record]]()
    for erasure in (erasure for erasure in erasures if erasure.id in linked):
        stored = aliases.records_of(log, erasure.id) if erasure.id in unsealed or erasure.id in merged else []
        if keyed := next((record for _, record in [*stored, (0, erasure)] if record.key), None):
            by_key.append((erasure.id, keyed))
            continue
        # If a sealed message has twins, it also has a key. Its aliases stay until the compactor has read that key.
        own_ids = aliases.ids_of(log, erasure.id)
        if stored or len(own_ids) == 1:
            aliases.remove(log, change, [erasure.id])
        _hide_sealed(log, change, [Unresolved(message_id, is_erased=True) for message_id in own_ids])
    erase_by_key(log, change, by_key)


def between(connection: sqlite3.Connection, first: str, last: str) -> list[str]:
    """The erased ids within two inclusive bounds."""
    query = """SELECT id FROM erasures WHERE id BETWEEN :first AND :last
        UNION SELECT id FROM erased_keys WHERE id BETWEEN :first AND :last"""
    return [row[0] for row in connection.execute(query, {"first": first, "last": last})]


def traced(log: Log, wanted: Iterable[str]) -> set[str]:
    """Those keys that an erased message had."""
    return {row[0] for row in select_among(log.sql, f"{_TRACES} key", list(wanted))}


def has_trace(log: Log, record: Record) -> bool:
    """True if a record has the key, the time and the fingerprint of an erased message."""
    traces = log.sql.execute(f"{_TRACES} key = ?", (record.key,)).fetchall() if record.key else ()
    return any(Trace(*trace).matches(record) for trace in traces)


def absorbs(log: LogWriter, change: Change, number: int, record: Record, *, is_erased: bool) -> bool:
    """True if a record of an origin carries an erased message; then its id and its key count as erased, too."""
    if record.key and (is_erased or has_trace(log, record)):
        erase_by_key(log, change, [(record.id, record)])
        if not is_erased:
            _replace_by_erasures(log, [(number, record)])
        return True
    return is_erased


def erase_by_key(log: LogWriter, change: Change, wanted: Sequence[tuple[str, Record]]) -> None:
    """Remove some messages, given as id and keyed record, and all that match their traces. The keys stay taken."""
    if not wanted:
        return
    holders = defaultdict[str | None, list[Record]](list)
    for holder, *_ in log.unsealed_with_keys({str(keyed.key) for _, keyed in wanted}):
        holders[holder.key].append(holder)
    uses, new, topics = list[tuple[str, int, list[str]]](), list[Unresolved](), list[tuple[str, str]]()
    for message_id, keyed in wanted:
        trace = Trace.of(keyed)
        shown = [message_id, *(holder.id for holder in holders[trace.key] if trace.matches(holder))]
        erased = [message_id, *(own_id for one in dict.fromkeys(shown) for own_id in aliases.ids_of(log, one))]
        if unnamed := {*erased} - {message_id} - change.announced:
            records = [numbered for holder in dict.fromkeys(shown) for numbered in aliases.records_of(log, holder)]
            _replace_by_erasures(log, [(number, record) for number, record in records if record.id in unnamed])
        uses.append((trace.key, trace.made_ms, list(dict.fromkeys(erased))))
        for erased_id in dict.fromkeys(erased):
            if log.sql.execute("INSERT OR IGNORE INTO erased_keys VALUES (?, ?, ?, ?)", (erased_id, *trace)).rowcount:
                new.append(Unresolved(erased_id, trace.key, trace.made_ms, is_erased=True))
                topics.append((erased_id, keyed.topic))
    erased = list(dict.fromkeys(erased_id for *_, erased_ids in uses for erased_id in erased_ids))
    keys.blank(log, uses)
    aliases.remove(log, change, erased)
    _note_topics(log, topics)
    change.erased.update(erased)
    _hide_sealed(log, change, new)


def _replace_by_erasures(log: LogWriter, records: Sequence[Numbered]) -> None:
    """Store an erasure under the origin and the sequence number of each record."""
    rows = [(number, record.sequence, record.id) for number, record in records]
    insert_many(log.sql, "INSERT OR IGNORE INTO erasures", rows)


def _note_topics(log: LogWriter, topics_by_id: Iterable[tuple[str, str]]) -> None:
    insert_many(log.sql, "INSERT OR IGNORE INTO erased_topics", [pair for pair in topics_by_id if pair[1]])


def _hide_sealed(log: LogWriter, change: Change, entries: list[Unresolved]) -> None:
    if log.last_id and (entries := [entry for entry in entries if entry.key or entry.id <= log.last_id]):
        log.defer(entries)
        change.is_deferred = True
