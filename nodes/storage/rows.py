"""Maps records to the rows of messages.

Several records may carry one message. One of them is stored in the message's row, and the others are aliases. A *twin*
is an alias with an id of its own: replicas that were apart stored one idempotency key and content twice. Records keep
their identity, so which messages a journal shows depends only on the records that it has, not on their order.
"""

import sqlite3
from collections.abc import Iterable, Sequence

from common.protocol.replication import Record
from nodes.storage.tables import RECORD, Change, checked
from nodes.storage.values import checksum, hour_of

Numbered = tuple[int, Record]  # a record with the number of its origin in the table `incarnations`

_INSERT = f"""INSERT INTO messages ({RECORD}, origin, crc) VALUES ({"?, " * len(Record._fields)} ?, ?)
    ON CONFLICT (id) DO NOTHING"""  # noqa: S608 (the names are those of our types, also below)
_INSERTED = "SELECT id, origin, sequence, crc FROM messages WHERE arrival > ?"
_ALIAS = "INSERT OR IGNORE INTO aliases VALUES (?, ?, ?, ?)"
_COMPLETE_KEY = "UPDATE messages SET key = ?, arrived_ms = ? WHERE id = ? AND key IS NULL"
_ADD_HOUR = """INSERT INTO hours VALUES (?, ?, ?)
    ON CONFLICT (hour) DO UPDATE SET messages = messages + excluded.messages, digest = digest + excluded.digest"""
_ROW = f"SELECT {RECORD}, origin, crc FROM messages WHERE id = ?"  # noqa: S608
_ALIASES = """SELECT origin, sequence, term, twins.id, arrived_ms
    FROM aliases LEFT JOIN twins USING (origin, sequence) WHERE aliases.id = ?"""
_SHOWN_AS = "SELECT aliases.id FROM twins JOIN aliases USING (origin, sequence) WHERE twins.id = ?"
_DROP_TWINS = "DELETE FROM twins WHERE (origin, sequence) IN (SELECT origin, sequence FROM aliases WHERE id = ?)"


def insert(connection: sqlite3.Connection, change: Change, new: Sequence[Numbered]) -> None:
    """Insert records as messages, or as aliases if their ids exist."""
    rows = [record + (number, checksum(record)) for number, record in new]  # noqa: RUF005 (a fifth faster)
    count = connection.executemany(_INSERT, rows).rowcount if rows else 0
    if count == len(rows):
        _count(connection, [(record.id, row[-1]) for (_, record), row in zip(new, rows, strict=True)])
    else:  # a message whose id exists keeps its content, but one that was stored without its key gets it
        inserted = connection.execute(_INSERTED, (change.last_arrival,)).fetchall()
        _count(connection, [(message_id, crc) for message_id, _, _, crc in inserted])
        stored = {(origin, sequence) for _, origin, sequence, _ in inserted}
        known = [(number, record) for number, record in new if (number, record.sequence) not in stored]
        connection.executemany(_ALIAS, [(number, record.sequence, record.id, record.term) for number, record in known])
        keys = [(record.key, record.arrived_ms, record.id) for _, record in known if record.key]
        connection.executemany(_COMPLETE_KEY, keys)
    if count > 0:
        (change.last_arrival,) = connection.execute("SELECT max(arrival) FROM messages").fetchone()


def records_of(connection: sqlite3.Connection, message_id: str) -> list[Numbered]:
    """All records of the message that has this id or a twin with it, the one in its row first; [] if there is none."""
    row = connection.execute(_ROW, (message_id,)).fetchone()
    if not row and (shown_as := connection.execute(_SHOWN_AS, (message_id,)).fetchone()):
        row = connection.execute(_ROW, shown_as).fetchone()
    if not row:
        return []
    first = checked(Record._make(row[:-2]), row[-1])
    records = [(row[-2], first)]
    for number, sequence, term, twin_id, arrived_ms in connection.execute(_ALIASES, (first.id,)):
        alias = first._replace(sequence=sequence, term=term)
        records.append((number, alias._replace(id=twin_id, arrived_ms=arrived_ms) if twin_id else alias))
    return records


def replace(
    connection: sqlite3.Connection, change: Change, message_ids: Sequence[str], records: Sequence[Numbered]
) -> None:
    """Replace some messages by one with these records. It has the id with the highest term, then the lowest id."""
    winner = min((-record.term, record.id) for _, record in records)[1]
    origin, first = holder = next(numbered for numbered in records if numbered[1].id == winner)
    remove(connection, change, [message_id for message_id in message_ids if message_id != winner])
    if winner in message_ids:  # it keeps its arrival number, so that followers do not get it again
        _drop_aliases(connection, [winner])
        values = (origin, first.sequence, first.term, winner)
        connection.execute("UPDATE messages SET origin = ?, sequence = ?, term = ? WHERE id = ?", values)
    else:
        insert(connection, change, [holder])
    for number, record in (numbered for numbered in records if numbered is not holder):
        connection.execute(_ALIAS, (number, record.sequence, winner, record.term))
        if record.id != winner:
            twin = (number, record.sequence, record.id, record.arrived_ms)
            connection.execute("INSERT OR REPLACE INTO twins VALUES (?, ?, ?, ?)", twin)
            change.last_twin = max(change.last_twin, record.id)


def remove(connection: sqlite3.Connection, change: Change, message_ids: Sequence[str]) -> None:
    """Remove up to a thousand messages with all their records."""
    listed = f"WHERE id IN ({', '.join('?' * len(message_ids))})"
    aliased = connection.execute(f"SELECT DISTINCT id FROM aliases {listed}", message_ids).fetchall()  # noqa: S608
    _drop_aliases(connection, [message_id for (message_id,) in aliased])
    _count(connection, connection.execute(f"SELECT id, crc FROM messages {listed}", message_ids), -1)  # noqa: S608
    connection.execute(f"DELETE FROM messages {listed}", message_ids)  # noqa: S608
    change.removed += message_ids


def _drop_aliases(connection: sqlite3.Connection, message_ids: Iterable[str]) -> None:
    for message_id in message_ids:
        connection.execute(_DROP_TWINS, (message_id,))
        connection.execute("DELETE FROM aliases WHERE id = ?", (message_id,))


def _count(connection: sqlite3.Connection, messages: Iterable[tuple[str, int]], sign: int = 1) -> None:
    """Add (id, checksum) pairs to the digests of their hours, or subtract them (`sign` -1)."""
    by_time: dict[str, list[int]] = {}
    for message_id, crc in messages:  # computes the hour once for all ids of a millisecond
        sums = by_time.setdefault(message_id[:13], [0, 0])
        sums[0] += sign
        sums[1] += sign * crc
    connection.executemany(_ADD_HOUR, [(hour_of(begin), *sums) for begin, sums in by_time.items()])
