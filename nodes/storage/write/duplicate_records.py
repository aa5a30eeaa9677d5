"""Keeps track of messages that are carried by more than one record, because they were sent or stored twice.

One of those records, the *holder*, is stored in the message's row, and the others are *aliases*. A *twin* is an alias
with an id of its own: replicas that were apart stored one idempotency key and content twice. `number` is the short
number by which the tables refer to a record's origin.

Records keep their identity, so which messages a journal shows depends only on the records that it has, not on their
order. The records of a duplicate stay as aliases, because a replica may get them before the holder. Without them, it
would have neither message for a moment, and a facade could read less than before.

A retention cut-off between the ids of two twins leaves the message under the later id. An import carries no keys, so a
message that is imported after retention removed it is not merged with its twin.
"""

import heapq
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any

from common.protocol.replication import Record
from nodes.storage.db.metadata_tables import IN_LIST, as_list, insert_many, select_among
from nodes.storage.db.writer_cache import Change
from nodes.storage.log.ordered_merge import READ_AHEAD
from nodes.storage.log.pending_removals import ALIAS_TOPIC
from nodes.storage.log.reader import Log
from nodes.storage.log.writer import LogWriter, Numbered
from nodes.storage.segments.catalog import Span
from nodes.storage.value_types import ALL_IDS, Cutoff, IdRange, Stored

_ALIAS = "INSERT OR IGNORE INTO aliases"
_ALIASES = """SELECT origin, sequence, term, twins.id, arrived_ms
    FROM aliases LEFT JOIN twins USING (origin, sequence) WHERE aliases.id = ?"""
_ALIASES_OF_ORIGIN = """SELECT sequence, aliases.id, term, twins.id, arrived_ms
    FROM aliases LEFT JOIN twins USING (origin, sequence)
    WHERE origin = ? AND sequence > ? AND sequence <= ? ORDER BY sequence LIMIT 100"""
_SHOWN_AS = "SELECT aliases.id FROM twins JOIN aliases USING (origin, sequence) WHERE twins.id = ?"
_DROP_TWINS = "DELETE FROM twins WHERE (origin, sequence) IN (SELECT origin, sequence FROM aliases WHERE id = ?)"


def insert(log: LogWriter, change: Change, new: Sequence[Numbered]) -> list[Record]:
    """Insert records as messages, or as aliases if a row or a block has their ids; returns the aliases.

    A message keeps its content, but one that was stored without its key gets that of an alias.
    """
    repeated, last_arrival = log.insert_rows(new)
    change.last_arrival = last_arrival or change.last_arrival
    if repeated:
        add(log, repeated)
        log.complete_keys([record for _, record in repeated if record.key])
    return [record for _, record in repeated]


def add(log: LogWriter, records: Sequence[Numbered]) -> None:
    """Store records as aliases of the messages with their ids."""
    insert_many(log.sql, _ALIAS, [(number, record.sequence, record.id, record.term) for number, record in records])
    if topics := [(number, record.sequence, record.topic) for number, record in records if record.topic]:
        insert_many(log.sql, "INSERT OR IGNORE INTO alias_topics", topics)


def add_to_twin(log: LogWriter, number: int, record: Record) -> bool:
    """If the record's id is that of a known twin, store the record as one more twin of that message, and return True.

    This is for records without an idempotency key, such as those of imports and repairs, which only their id can link.
    """
    query = "SELECT aliases.id, arrived_ms FROM twins JOIN aliases USING (origin, sequence) WHERE twins.id = ?"
    twin = log.sql.execute(query, (record.id,)).fetchone()
    if not twin:
        return False
    shown_id, arrived_ms = twin
    _add_twin(log, number, record._replace(term=0, arrived_ms=arrived_ms), shown_id)
    return True


def swap(log: LogWriter, old_holder: Stored, new_holder: Stored) -> None:
    """Update the aliases after a message's content has moved from the record `old_holder` to the record `new_holder`.

    An alias is a record that is stored without content. The new holder stops being one, and the old holder becomes one,
    unless both are the same record.
    """
    record_key = (log.number(new_holder.origin), new_holder.record.sequence)
    log.sql.execute("DELETE FROM aliases WHERE origin = ? AND sequence = ?", record_key)
    if (old_holder.origin, old_holder.record.sequence) != (new_holder.origin, new_holder.record.sequence):
        add(log, [(log.number(old_holder.origin), old_holder.record._replace(topic=new_holder.record.topic))])


def shown_id_of(log: Log, message_id: str) -> str:
    """Return the id under which a message is shown. It differs only for a duplicate that was merged into another."""
    (shown,) = log.sql.execute(_SHOWN_AS, (message_id,)).fetchone() or (message_id,)
    return str(shown)


def ids_of(log: Log, message_id: str) -> list[str]:
    """Return all ids of a message: first the one under which it is shown, then its twins'. Any of them may be given."""
    shown = shown_id_of(log, message_id)
    twin_ids = [twin_id for _, _, _, twin_id, _ in log.sql.execute(_ALIASES, (shown,)) if twin_id]
    return list(dict.fromkeys([shown, *twin_ids]))


def merged_between(log: Log, first: str, last: str) -> list[str]:
    """Return the ids within two inclusive bounds that were merged into other messages."""
    query = """SELECT id FROM twins WHERE id BETWEEN :first AND :last UNION SELECT id FROM superseded
        WHERE id BETWEEN :first AND :last AND id NOT IN (SELECT id FROM aliases)"""
    return [row[0] for row in log.sql.execute(query, {"first": first, "last": last})]


def records_of(log: Log, message_id: str) -> list[Numbered]:
    """Return all records that carry one message, each with its origin's number; [] if the log lacks the message.

    A message that was sent twice has two records. The first in the list is the *holder*, which is stored with the
    content. The others are *aliases*. An alias with another id is a *twin*, and `message_id` may also be such an id.
    """
    messages = log.get([message_id])
    if not messages:  # The id may be that of a twin, whose message is stored under another id.
        shown_id = shown_id_of(log, message_id)
        if shown_id != message_id:
            messages = log.get([shown_id])
    if not messages:
        return []
    (holder,) = messages.values()
    records = [(log.number(holder.origin), holder.record)]

    # An alias is stored without content, so its record is a copy of the holder's with the differences filled in.
    for number, sequence, term, twin_id, arrived_ms in log.sql.execute(_ALIASES, (holder.record.id,)):
        alias = holder.record._replace(sequence=sequence, term=term)
        if twin_id:
            alias = alias._replace(id=twin_id, arrived_ms=arrived_ms)
        records.append((number, alias))
    return records


def of_origin(
    log: Log, origin: int, after: int, upto: int, *, read_ahead: int = READ_AHEAD, needed: IdRange = ALL_IDS
) -> Iterator[tuple[Record, Stored]]:
    """Iterate over (record, stored message) for the records of an origin in (after, upto], by sequence number.

    Erasures and cut-offs are left out. Normally the message is stored with this very record, its *holder*. If it was
    sent twice, the record may be an *alias*, and then comes with the message as it was stored the other time. Messages
    outside of the `needed` ids may be left out.
    """

    def alias_rows_after(sequence: int) -> list[Any]:
        return log.sql.execute(_ALIASES_OF_ORIGIN, (log.number(origin), sequence, upto)).fetchall()

    def alias_records(page: list[Any]) -> Iterator[tuple[Record, Stored]]:
        """Rebuild the records of this page of aliases and of all later ones. Only their holders have the content."""
        while page:
            needed_ids = {message_id for _, message_id, _, _, _ in page if needed.overlaps(message_id, message_id)}
            holders = log.get(needed_ids)
            for sequence, message_id, term, twin_id, arrived_ms in page:
                if holder := holders.get(message_id):
                    alias = holder.record._replace(sequence=sequence, term=term)
                    if twin_id:  # This duplicate had the same key and content, but an id of its own.
                        alias = alias._replace(id=twin_id, arrived_ms=arrived_ms)
                    yield alias, holder
            page = alias_rows_after(sequence)  # That is the last number on this page.

    # Merge the records that hold messages with those that are aliases.
    messages = log.of_origin(origin, after, upto, read_ahead=read_ahead, needed=needed)
    holder_records = ((stored.record, stored) for stored in messages)
    first_page = alias_rows_after(after)
    if not first_page:  # Most ranges have no aliases, and so need no merge.
        return holder_records
    return iter(heapq.merge(holder_records, alias_records(first_page), key=lambda pair: pair[0].sequence))


def replace(log: LogWriter, change: Change, message_ids: Sequence[str], records: Sequence[Numbered]) -> None:
    """Replace the stored messages with `message_ids` by a single message that is carried by all of `records`.

    This merges duplicates, and also rebuilds a message after retention has removed some of its records. Readers see the
    id of the record with the highest term (the number of the in-sync set that accepted its key), or among equal terms
    the lowest id, so that all replicas choose alike. The first record with that id becomes the *holder*, which is
    stored with the content. The others become *aliases*, and those with another id are called *twins*.
    """
    # Negating the term makes `min` choose the highest term, and then the lowest id.
    _, shown_id = min((-record.term, record.id) for _, record in records)
    record_ids = [record.id for _, record in records]
    holder = records[record_ids.index(shown_id)]

    # Remove the other messages, and store the holder under the shown id.
    remove(log, change, [message_id for message_id in message_ids if message_id != shown_id])
    if shown_id in message_ids:  # Its row exists, and stays.
        _drop_aliases(log, [shown_id])
        log.set_holder(*holder)
    else:
        insert(log, change, [holder])

    # Attach the other records to it.
    for numbered in records:
        if numbered is holder:
            continue
        number, record = numbered
        if record.id == shown_id:
            add(log, [numbered])
        else:
            _add_twin(log, number, record, shown_id)
            change.last_twin = max(change.last_twin, record.id)


def remove_covered(log: LogWriter, cutoff: Cutoff, message_ids: Collection[str]) -> None:
    """Remove the aliases of these messages that the cut-off covers."""
    query = f"""SELECT origin, sequence FROM aliases AS a LEFT JOIN twins USING (origin, sequence)
        WHERE a.id {IN_LIST} AND +origin = ? AND +sequence <= ? AND coalesce(twins.id, a.id) <= ?
        AND {ALIAS_TOPIC} = ?"""  # noqa: S608
    values = (as_list(message_ids), log.number(cutoff.origin), cutoff.upto, cutoff.bound, cutoff.topic)
    covered = log.sql.execute(query, values).fetchall()
    for table in ("aliases", "twins"):
        log.sql.executemany(f"DELETE FROM {table} WHERE origin = ? AND sequence = ?", covered)  # noqa: S608


def remove(log: LogWriter, change: Change, message_ids: Sequence[str]) -> None:
    """Remove messages from rows and blocks, and all their aliases."""
    _drop_aliases(log, aliased(log, message_ids))
    log.remove(message_ids)
    change.removed += message_ids


def aliased(log: Log, message_ids: Iterable[str]) -> set[str]:
    """Return the subset of the ids whose messages have more than one record."""
    return {row[0] for row in log.sql.execute(f"SELECT id FROM aliases WHERE id {IN_LIST}", (as_list(message_ids),))}  # noqa: S608


def with_several_records(log: Log, message_ids: Collection[str]) -> set[str]:
    """Return the subset of the ids that are `aliased`, or are the own ids of twins."""
    twins = select_among(log.sql, "SELECT id FROM twins WHERE id", message_ids)
    return aliased(log, message_ids).union(message_id for (message_id,) in twins)


def exist(log: Log) -> bool:
    """Return True if any message has more than one record."""
    return bool(log.sql.execute("SELECT 1 FROM aliases").fetchone())


def exist_within(log: Log, span: Span) -> bool:
    """Return True if one of the records in a span is an alias."""
    query = "SELECT 1 FROM aliases WHERE origin = ? AND sequence > ? AND sequence <= ?"
    return bool(log.sql.execute(query, (log.number(span.origin), span.after, span.upto)).fetchone())


def exist_between(log: Log, first: str, last: str) -> bool:
    """Return True if a message within two inclusive ids has more than one record."""
    return bool(log.sql.execute("SELECT 1 FROM aliases WHERE id BETWEEN ? AND ?", (first, last)).fetchone())


def with_id(log: Log, message_id: str) -> list[tuple[int, int]]:
    """Return the origin and the sequence of each alias of a message, except for its twins."""
    query = """SELECT incarnation, sequence FROM aliases JOIN incarnations ON number = aliases.origin
        LEFT JOIN twins USING (origin, sequence) WHERE aliases.id = ? AND twins.id IS NULL"""
    return log.sql.execute(query, (message_id,)).fetchall()


def message_of(log: Log, origin: int, sequence: int) -> str:
    """Return the id of the message of which a record is an alias, or "" if it is none."""
    query = "SELECT id FROM aliases WHERE origin = ? AND sequence = ?"
    row = log.sql.execute(query, (log.number(origin), sequence)).fetchone()
    return str(row[0]) if row else ""


def _add_twin(log: LogWriter, number: int, record: Record, shown_as: str) -> None:
    add(log, [(number, record._replace(id=shown_as))])
    twin = (number, record.sequence, record.id, record.arrived_ms)
    log.sql.execute("INSERT OR REPLACE INTO twins VALUES (?, ?, ?, ?)", twin)


def _drop_aliases(log: Log, message_ids: Iterable[str]) -> None:
    for message_id in message_ids:
        log.sql.execute(_DROP_TWINS, (message_id,))
        log.sql.execute("DELETE FROM aliases WHERE id = ?", (message_id,))
