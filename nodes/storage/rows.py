"""Maps records to the rows of messages.

Several records may carry one message. One of them is stored in the message's row, and the others are aliases. A *twin*
is an alias with an id of its own: replicas that were apart stored one idempotency key and content twice. Records keep
their identity, so which messages a journal shows depends only on the records that it has, not on their order.
"""

import heapq
from collections.abc import Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any

from common.protocol.replication import Record
from nodes.storage import hours
from nodes.storage.contents import Change
from nodes.storage.log import READ_AHEAD, Log
from nodes.storage.tables import IN_LIST, as_list, insert_many
from nodes.storage.values import Stored, checksum_of

Numbered = tuple[int, Record]  # a record with the number of its origin in the table `incarnations`

_COLUMNS = ("crc", "origin", *Record._fields)
_KEYLESS_COLUMNS = ("crc", "origin", "sequence", "id", "msg", "fields")  # binding the defaults costs a tenth
_INSERT, _INSERT_KEYLESS = (
    f"INSERT OR IGNORE INTO messages ({', '.join(names)})" for names in (_COLUMNS, _KEYLESS_COLUMNS)
)
_KEY, _ID_AND_CRC, _KEYLESS = (
    itemgetter(*map(_COLUMNS.index, names)) for names in (["key"], ["id", "crc"], _KEYLESS_COLUMNS)
)
_INSERTED = "SELECT id, origin, sequence, crc FROM messages ORDER BY arrival DESC LIMIT ?"
_ALIAS = "INSERT OR IGNORE INTO aliases"
_COMPLETE_KEY = "UPDATE messages SET key = ?, arrived_ms = ? WHERE id = ? AND key IS NULL"
_ALIASES = """SELECT origin, sequence, term, twins.id, arrived_ms
    FROM aliases LEFT JOIN twins USING (origin, sequence) WHERE aliases.id = ?"""
_ALIASES_OF_ORIGIN = """SELECT sequence, aliases.id, term, twins.id, arrived_ms
    FROM aliases LEFT JOIN twins USING (origin, sequence)
    WHERE origin = ? AND sequence > ? AND sequence <= ? ORDER BY sequence LIMIT 100"""
_SHOWN_AS = "SELECT aliases.id FROM twins JOIN aliases USING (origin, sequence) WHERE twins.id = ?"
_DROP_TWINS = "DELETE FROM twins WHERE (origin, sequence) IN (SELECT origin, sequence FROM aliases WHERE id = ?)"


def insert(log: Log, change: Change, new: Sequence[Numbered]) -> list[Record]:
    """Insert records as messages, or as aliases if their ids exist; returns the aliases."""
    sealed = log.sealed([record.id for _, record in new])
    unsealed = [pair for pair in new if pair[1].id not in sealed] if sealed else new
    rows = [(checksum_of(record.id, record.msg, record.fields), number, *record) for number, record in unsealed]
    if any(map(_KEY, rows)):
        count, last_arrival = insert_many(log.sql, _INSERT, rows)
    else:
        count, last_arrival = insert_many(log.sql, _INSERT_KEYLESS, list(map(_KEYLESS, rows)))
    known = []
    if count == len(new):
        hours.add(log.sql, hours.sums_of(map(_ID_AND_CRC, rows)))
    else:
        inserted = log.sql.execute(_INSERTED, (count,)).fetchall()
        hours.add(log.sql, hours.sums_of((message_id, crc) for message_id, _, _, crc in inserted))
        stored = {(origin, sequence) for _, origin, sequence, _ in inserted}
        known = [(number, record) for number, record in new if (number, record.sequence) not in stored]
        insert_many(log.sql, _ALIAS, [(number, record.sequence, record.id, record.term) for number, record in known])
        _complete_keys(log, [record for _, record in known if record.key])
    if count > 0:
        change.last_arrival = last_arrival
    return [record for _, record in known]


def _complete_keys(log: Log, aliases: Sequence[Record]) -> None:
    """A message keeps its content, but one that was stored without its key gets that of an alias."""
    holders = log.get([record.id for record in aliases])
    log.unseal([message_id for message_id, stored in holders.items() if not stored.record.key])
    log.sql.executemany(_COMPLETE_KEY, [(record.key, record.arrived_ms, record.id) for record in aliases])


def records_of(log: Log, message_id: str) -> list[Numbered]:
    """All records of the message that has this id or a twin with it, the one in its row first; [] if there is none."""
    found = log.get([message_id]) or log.get(log.sql.execute(_SHOWN_AS, (message_id,)).fetchone() or ())
    if not found:
        return []
    ((first, origin, _),) = found.values()
    records = [(log.number(origin), first)]
    for number, sequence, term, twin_id, arrived_ms in log.sql.execute(_ALIASES, (first.id,)):
        alias = first._replace(sequence=sequence, term=term)
        records.append((number, alias._replace(id=twin_id, arrived_ms=arrived_ms) if twin_id else alias))
    return records


def of_origin(
    log: Log, origin: int, after: int, upto: int, *, read_ahead: int = READ_AHEAD
) -> Iterator[tuple[Record, Stored]]:
    """The records of an origin in (after, upto] that carry messages, in their order, each with its message."""

    def aliases(part: list[Any]) -> Iterator[tuple[Record, Stored]]:
        while part:
            holders = log.get({row[1] for row in part})
            for sequence, message_id, term, twin_id, arrived_ms in part:
                if holder := holders.get(message_id):
                    alias = holder.record._replace(sequence=sequence, term=term)
                    yield alias._replace(id=twin_id, arrived_ms=arrived_ms) if twin_id else alias, holder
            part = next_part(part[-1][0])

    def next_part(start: int) -> list[Any]:
        return log.sql.execute(_ALIASES_OF_ORIGIN, (log.number(origin), start, upto)).fetchall()

    own = ((stored.record, stored) for stored in log.of_origin(origin, after, upto, read_ahead=read_ahead))
    first = next_part(after)
    return iter(heapq.merge(own, aliases(first), key=lambda pair: pair[0].sequence)) if first else own


def replace(log: Log, change: Change, message_ids: Sequence[str], records: Sequence[Numbered]) -> None:
    """Replace some messages by one with these records. It has the id with the highest term, then the lowest id."""
    winner = min((-record.term, record.id) for _, record in records)[1]
    origin, first = holder = next(numbered for numbered in records if numbered[1].id == winner)
    remove(log, change, [message_id for message_id in message_ids if message_id != winner])
    if winner in message_ids:  # it keeps its arrival number, so that followers do not get it again
        _drop_aliases(log, [winner])
        log.unseal([winner])
        values = (origin, first.sequence, first.term, winner)
        log.sql.execute("UPDATE messages SET origin = ?, sequence = ?, term = ? WHERE id = ?", values)
    else:
        insert(log, change, [holder])
    for number, record in (numbered for numbered in records if numbered is not holder):
        insert_many(log.sql, _ALIAS, [(number, record.sequence, winner, record.term)])
        if record.id != winner:
            twin = (number, record.sequence, record.id, record.arrived_ms)
            log.sql.execute("INSERT OR REPLACE INTO twins VALUES (?, ?, ?, ?)", twin)
            change.last_twin = max(change.last_twin, record.id)


def remove(log: Log, change: Change, message_ids: Sequence[str]) -> None:
    """Remove messages with all their records."""
    _drop_aliases(log, aliased(log, message_ids))
    log.remove(message_ids)
    change.removed += message_ids


def aliased(log: Log, message_ids: Iterable[str]) -> set[str]:
    """Those messages that have more than one record."""
    return {row[0] for row in log.sql.execute(f"SELECT id FROM aliases WHERE id {IN_LIST}", (as_list(message_ids),))}  # noqa: S608


def _drop_aliases(log: Log, message_ids: Iterable[str]) -> None:
    for message_id in message_ids:
        log.sql.execute(_DROP_TWINS, (message_id,))
        log.sql.execute("DELETE FROM aliases WHERE id = ?", (message_id,))
