"""Plans and stores erasures: records that permanently remove a message, under all of its ids.

A replica that was away may hold the message under an id that nobody else knows, as a *twin*. So the erasure of a
message with an idempotency key also applies to each message with the same *trace*: the key, its time of arrival, and a
short fingerprint. The record of such a message becomes an erasure of its id, because a gap would not tell that id to
the replicas that copy it.

A commit never opens a segment. It notes the ids as *unresolved*, which hides their sealed copies until the compactor
gets to them. `number` is the short number by which the tables refer to an origin.
"""

import hashlib
import itertools
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from common.ids import time_ms
from common.protocol.log_message import canonical, fields_of
from common.protocol.replication import ERASURE, Record
from common.protocol.requests_and_replies import PAGE_MESSAGES
from common.topics import includes
from nodes.storage.db.metadata_tables import insert_many, raise_format
from nodes.storage.db.packed_erasure_records import Tombstone
from nodes.storage.db.schema import ERASURE_FORMAT, erasure_rows
from nodes.storage.db.writer_cache import Change
from nodes.storage.log import tombstones
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter, Numbered
from nodes.storage.value_types import Unresolved, is_same_use, key_time_ms
from nodes.storage.write import duplicate_records, idempotency_keys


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
        """Return the trace of a keyed message, or the one that an erasure carries."""
        if record.term == ERASURE:
            # An erasure has it in a field. `ascii` makes a harmless text of whatever a peer has sent there.
            fingerprint = ascii(fields_of(record.fields).get("fingerprint", "")).strip("'")[:2]
        else:
            fingerprint = hashlib.sha256(f"{record.key} {record.msg}".encode()).hexdigest()[:2]
        return cls(str(record.key), key_time_ms(record), fingerprint)

    def matches(self, record: Record) -> bool:
        """Return True if a record with the same key carries the erased message."""
        other = Trace.of(record)
        return is_same_use(self.made_ms, other.made_ms) and self.fingerprint in ("", other.fingerprint)


def plan(log: Log, message_ids: Sequence[str], topics: Collection[str] | None) -> list[Record]:
    """Make an erasure record, still without a sequence number, for every id of these messages.

    A message that is erased already gets its erasure again. Unknown messages and those outside `topics` are skipped.
    """
    # Repeat the erasures of those that are erased already.
    log = log.within(topics)
    erased = tombstones.find(log, message_ids)
    planned = {message_id: record_of(erased[message_id]) for message_id in sorted(erased)}
    wanted = set(message_ids) - erased.keys()

    # These messages were sent or stored twice, so they may have further ids, each of which needs an erasure.
    multi_record_ids = duplicate_records.with_several_records(log, wanted)
    # If a message has an idempotency key, its erasure carries a *trace* (the key, its time and a short hash of the
    # text), by which replicas find copies under other ids. A file without any keys need not be decoded for that.
    for message_id, (reader, _) in log.places(sorted(wanted - multi_record_ids)).items():
        if not (reader.segment.is_block or reader.segment.keyed):
            planned[message_id] = _erasure(message_id, None, reader.segment.topic)

    # The others are read, to learn their keys and further ids.
    undecided = sorted(wanted - multi_record_ids - planned.keys())
    records = [stored.record for stored in log.get(undecided).values()]
    for message_id in sorted(multi_record_ids):  # The records of its twins have further ids.
        records += [record for _, record in duplicate_records.records_of(log, message_id)]
    for record in records:
        trace = Trace.of(record) if record.key else None
        planned[record.id] = _erasure(record.id, trace, record.topic)
    return [erasure for erasure in planned.values() if includes(topics, erasure.topic)]


def page(log: Log, after: str) -> list[Record]:
    """Return unnumbered erasures for the first PAGE_MESSAGES erased ids above `after`."""
    erased = tombstones.find(log, tombstones.announced(log, after, PAGE_MESSAGES))
    return [record_of(erased[message_id]) for message_id in sorted(erased)]


def of_origin(log: Log, origin: int, after: int, upto: int) -> Iterator[Record]:
    """Yield the erasures of an origin in (after, upto], by sequence number."""
    numbered = tombstones.of_origin(log, origin, after, upto)
    batch_size = 1  # It begins small, because a caller that loads a range of messages needs only the first erasure.
    while batch := list(itertools.islice(numbered, batch_size)):
        erased = tombstones.find(log, [message_id for _, message_id in batch])
        yield from (record_of(erased[message_id])._replace(sequence=sequence) for sequence, message_id in batch)
        batch_size = min(2 * batch_size, PAGE_MESSAGES)


def record_of(tombstone: Tombstone) -> Record:
    """Rebuild the erasure record of an id that is already erased."""
    message_id, topic, key, made_ms, fingerprint = tombstone
    return _erasure(message_id, Trace(key, made_ms, fingerprint) if key else None, topic)


def _erasure(message_id: str, trace: Trace | None, topic: str) -> Record:
    """Build an erasure record, without a sequence number, that carries the trace of the message if it had a key."""
    if not trace:
        return Record(0, message_id, "", term=ERASURE, topic=topic)

    # As in a message's record, 0 means that the key arrived at the time in the id.
    arrived_ms = 0 if trace.made_ms == time_ms(message_id) else trace.made_ms
    fields = canonical({"fingerprint": trace.fingerprint})
    return Record(0, message_id, "", trace.key, ERASURE, fields, arrived_ms, topic)


def store(log: LogWriter, change: Change, number: int, erasures: Sequence[Record]) -> None:
    """Store erasure records, remove their messages from SQLite, and have reads hide any copies in sealed segments.

    `number` stands for the origin of the records in the tables. Most erasures concern one id and nothing else. But a
    message is *linked* to others if it has an idempotency key or several records: it may then also be stored under
    other ids (its *twins*), which must be erased with it.
    """
    message_ids = [erasure.id for erasure in erasures]
    _insert(log, change, [(number, erasure) for erasure in erasures])
    _note_topics(log, [(erasure.id, erasure.topic) for erasure in erasures])
    raise_format(log.sql, ERASURE_FORMAT)
    change.erased.update(message_ids)
    change.announced.update(message_ids)

    # Remove the messages that are not linked all at once, which is much faster.
    multi_record_ids = duplicate_records.with_several_records(log, message_ids)
    unsealed = log.get(message_ids)  # A LogWriter looks only in rows and blocks.
    linked = multi_record_ids | {erasure.id for erasure in erasures if erasure.key}
    linked.update(message_id for message_id, stored in unsealed.items() if stored.record.key)
    unlinked = [message_id for message_id in message_ids if message_id not in linked]
    if unlinked:
        duplicate_records.remove(log, change, unlinked)
        _hide_copies_in_segments(log, change, [Unresolved(message_id, is_erased=True) for message_id in unlinked])

    if len(linked) > 1:
        log.unpack(linked)  # Turn them into rows first, or each removal would decode a whole block again.

    # A linked message whose key is known, from its own records or from the erasure, is erased by that key below.
    with_known_key: list[tuple[str, Record]] = []
    for erasure in erasures:
        if erasure.id not in linked:
            continue
        local_records = []
        if erasure.id in unsealed or erasure.id in multi_record_ids:
            local_records = [record for _, record in duplicate_records.records_of(log, erasure.id)]
        keyed = next((record for record in [*local_records, erasure] if record.key), None)
        if keyed:
            with_known_key.append((erasure.id, keyed))
        else:
            _erase_without_key(log, change, erasure.id, is_in_sqlite=bool(local_records))
    erase_by_key(log, change, with_known_key)


def _erase_without_key(log: LogWriter, change: Change, message_id: str, *, is_in_sqlite: bool) -> None:
    """Erase a message that was stored more than once, and for which no idempotency key is known.

    Its copies in segments are hidden under all of its ids. Its entries in SQLite are removed, with one exception. A
    message with several ids must have a key. If SQLite has no record of it, that key is in a segment, which a commit
    does not read. The entries then stay until the compactor has read the key.
    """
    all_ids = duplicate_records.ids_of(log, message_id)
    has_several_ids = len(all_ids) > 1
    if is_in_sqlite or not has_several_ids:
        duplicate_records.remove(log, change, [message_id])
    _hide_copies_in_segments(log, change, [Unresolved(erased_id, is_erased=True) for erased_id in all_ids])


def traced(log: Log, wanted: Iterable[str]) -> set[str]:
    """Return the subset of the keys that belonged to erased messages."""
    return {key for key, _, _ in tombstones.traces(log, list(wanted))}


def has_trace(log: Log, record: Record) -> bool:
    """Return True if a record has the key, the time and the fingerprint of an erased message."""
    traces = tombstones.traces(log, [record.key]) if record.key else ()
    return any(Trace(*trace).matches(record) for trace in traces)


def absorbs(log: LogWriter, change: Change, number: int, record: Record, *, is_erased: bool) -> bool:
    """Check whether an incoming record carries an erased message, so that the caller must not store it.

    It does if `is_erased` says that its id is erased, or if it has the *trace* of an erased message: the same
    idempotency key, about the same time, and the same short hash of the text. If such a record has a key, its id and
    all other messages with its trace are erased, too. `number` stands for the record's origin.
    """
    if record.key and (is_erased or has_trace(log, record)):
        erase_by_key(log, change, [(record.id, record)])

        # No erasure names this id yet. Store the record as one, so that it tells the replicas which copy it.
        if not is_erased:
            _insert(log, change, [(number, record)])
        return True
    return is_erased


def erase_by_key(log: LogWriter, change: Change, wanted: Sequence[tuple[str, Record]]) -> None:
    """Erase messages that have idempotency keys, together with their copies under other ids.

    Replicas that were apart may each have stored the same request under an id of their own. Such copies are recognised
    by their *trace*: the key, the time when it arrived, and a short hash of the text. The trace is stored, so that
    copies which arrive later are erased too. The keys stay taken, so that a retry stores nothing.

    `wanted` has pairs of an id and a record with its key, which is the message itself or its erasure. Copies in sealed
    segments are only noted here, and the compactor hides them later.
    """
    if not wanted:
        return

    # Find the messages in SQLite that have any of the keys.
    holders_by_key = defaultdict[str | None, list[Record]](list)
    for holder, *_ in log.unsealed_with_keys({str(keyed.key) for _, keyed in wanted}):
        holders_by_key[holder.key].append(holder)

    # Collect all ids to erase: those of the messages with the same trace, and those that were merged into them.
    erased_keys: list[idempotency_keys.ErasedKey] = []
    trace_and_topic: dict[str, tuple[Trace, str]] = {}  # by erased id
    for message_id, keyed in wanted:
        trace = Trace.of(keyed)
        matching_ids = [holder.id for holder in holders_by_key[trace.key] if trace.matches(holder)]
        shown_ids = dict.fromkeys([message_id, *matching_ids])
        all_ids = [message_id]
        for shown_id in shown_ids:
            all_ids += duplicate_records.ids_of(log, shown_id)
        # Other replicas may not know that these further ids are erased, because no erasure record names them. So the
        # records that carried them are turned into erasures, under the same origins and sequence numbers.
        unannounced = set(all_ids) - {message_id} - change.announced
        if unannounced:
            records = [numbered for shown_id in shown_ids for numbered in duplicate_records.records_of(log, shown_id)]
            _insert(log, change, [(number, record) for number, record in records if record.id in unannounced])
        erased_keys.append(idempotency_keys.ErasedKey(trace.key, trace.made_ms, list(dict.fromkeys(all_ids))))
        for erased_id in all_ids:
            trace_and_topic.setdefault(erased_id, (trace, keyed.topic))

    _store_traces_and_remove(log, change, trace_and_topic, erased_keys)


def _store_traces_and_remove(
    log: LogWriter,
    change: Change,
    trace_and_topic: dict[str, tuple[Trace, str]],
    erased_keys: list[idempotency_keys.ErasedKey],
) -> None:
    """Remove erased messages that have idempotency keys, and remember enough to erase copies that arrive later.

    What is remembered is the *trace*: the key, its time of arrival, and a short hash of the text. `trace_and_topic` has
    it for each id to erase, and `erased_keys` has the same ids grouped by key.
    """
    erased_ids = list(trace_and_topic)

    # Store the new traces. An id has a trace already if its tombstone, the stored note of its erasure, has a key.
    traced_ids = {tombstone.id for tombstone in tombstones.find(log, erased_ids).values() if tombstone.key}
    new_traces: dict[str, Trace] = {}
    new_topics: dict[str, str] = {}
    for erased_id, (trace, topic) in trace_and_topic.items():
        if erased_id not in traced_ids:
            new_traces[erased_id] = trace
            new_topics[erased_id] = topic
    insert_many(log.sql, "INSERT INTO erased_keys", [(erased_id, *trace) for erased_id, trace in new_traces.items()])

    # Remove the messages from SQLite, and note which topics they were in.
    idempotency_keys.blank(log, erased_keys)  # This deletes the hashes of the texts that are stored with the keys.
    duplicate_records.remove(log, change, erased_ids)
    _note_topics(log, new_topics.items())
    change.erased.update(erased_ids)

    # A commit cannot change segment files, so any copies there are only hidden for now.
    hidden = [
        Unresolved(erased_id, trace.key, trace.made_ms, is_erased=True) for erased_id, trace in new_traces.items()
    ]
    _hide_copies_in_segments(log, change, hidden)


def _insert(log: LogWriter, change: Change, records: Sequence[Numbered]) -> None:
    """Store an erasure under the origin and the sequence number of each record."""
    rows = [(number, record.sequence, record.id) for number, record in records]
    change.erasure_rows += insert_many(log.sql, f"INSERT OR IGNORE INTO {erasure_rows(log.sql)}", rows)[0]


def _note_topics(log: LogWriter, topics_by_id: Iterable[tuple[str, str]]) -> None:
    rows = [(message_id, topic) for message_id, topic in topics_by_id if topic]  # The topic `default` is not noted.
    insert_many(log.sql, "INSERT OR IGNORE INTO erased_topics", rows)


def _hide_copies_in_segments(log: LogWriter, change: Change, entries: list[Unresolved]) -> None:
    """Note erased ids as unresolved if a segment may have them. From then on, reads hide their sealed copies."""
    if not log.last_id:  # There are no segments.
        return
    # An id above all segments is not sealed, but a twin with the same key may be.
    entries = [entry for entry in entries if entry.key or entry.id <= log.last_id]
    if entries:
        log.defer(entries)
        change.is_deferred = True
