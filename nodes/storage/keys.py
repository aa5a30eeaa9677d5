"""Idempotency keys: which message owns a key, and the merge of messages that were stored with the same key."""

import sqlite3
from collections.abc import Sequence

from common.protocol.replication import Record
from nodes.storage import rows
from nodes.storage.tables import Change
from nodes.storage.values import KEY_S, Claim, decide, digest, is_same_use, key_time_ms

FORGOTTEN = 1_000  # limit on the keys that one transaction removes, so that commits get in between
AT_ONCE = 199  # keys in one statement; old versions of SQLite take 999 parameters

_FORGET = "DELETE FROM keys WHERE key IN (SELECT key FROM keys WHERE made_s < ? LIMIT ?)"
_BYTES = """SELECT (SELECT count(*) FROM keys) * coalesce(avg(50 + length(id || digest || key || key)), 0)
    FROM (SELECT * FROM keys LIMIT 1000)"""


def find(connection: sqlite3.Connection, key: str) -> Claim | None:
    """The last claim of a key, which may have expired."""
    row = connection.execute("SELECT id, digest, term, made_s FROM keys WHERE key = ?", (key,)).fetchone()
    return Claim(row[0], row[1], row[2], round(1_000 * row[3])) if row else None


def claim(connection: sqlite3.Connection, key: str, new: Claim) -> None:
    """Store a claim, unless the known claim of the key takes precedence."""
    known = find(connection, key)
    if decide(known, new) != known:
        connection.execute("INSERT OR REPLACE INTO keys VALUES (?, ?, ?, ?, ?)", _row(key, new))


def _row(key: str, new: Claim) -> tuple[str, str, str, float, int]:
    return key, new.message_id, new.digest, new.made_ms / 1_000, new.term


def store(connection: sqlite3.Connection, change: Change, keyed: Sequence[Record], now_s: float) -> None:
    """Claim the keys of records that were just inserted, merge their duplicates, and forget expired keys.

    A key is forgotten only if it has expired by `now_s` and by the times of the records, because either may be wrong.
    """
    claims = [(str(record.key), Claim(record.id, digest(record), record.term, key_time_ms(record))) for record in keyed]
    forget(connection, min(now_s, *(new.made_ms / 1_000 for _, new in claims)))
    for begin in range(0, len(claims), AT_ONCE):
        part = claims[begin : begin + AT_ONCE]
        insert = f"INSERT OR IGNORE INTO keys VALUES {', '.join(['(?, ?, ?, ?, ?)'] * len(part))}"  # noqa: S608
        if connection.execute(insert, [value for pair in part for value in _row(*pair)]).rowcount < len(part):
            for key, new in part:
                claim(connection, key, new)
        _merge(connection, change, part)


def _merge(connection: sqlite3.Connection, change: Change, claims: Sequence[tuple[str, Claim]]) -> None:
    """Merge the message of each claim with others that have the same key and content."""
    marks = ", ".join("?" * len(claims))
    query = f"SELECT key FROM messages WHERE key IN ({marks}) GROUP BY key HAVING count(*) > 1"  # noqa: S608
    shared = {key for (key,) in connection.execute(query, [key for key, _ in claims])}
    for key, new in claims:
        if key in shared:
            same = [group for group in uses(connection, key, new.made_ms) if digest(group[0][1]) == new.digest]
            if len(same) > 1:
                records = [numbered for group in same for numbered in group]
                rows.replace(connection, change, [group[0][1].id for group in same], records)


def uses(connection: sqlite3.Connection, key: str, made_ms: int) -> list[list[rows.Numbered]]:
    """The records of each message that arrived with a key within its lifetime around `made_ms`."""
    candidates = connection.execute("SELECT id, arrived_ms FROM messages WHERE key = ?", (key,)).fetchall()
    return [
        rows.records_of(connection, message_id)
        for message_id, arrived_ms in candidates
        if is_same_use(made_ms, key_time_ms(Record(0, message_id, "", arrived_ms=arrived_ms)))
    ]


def restored(connection: sqlite3.Connection, record: Record) -> Record:
    """Give a keyless record the key of the twin with its id, if there is one: imports and repairs carry no keys."""
    if connection.execute("SELECT 1 FROM twins WHERE id = ?", (record.id,)).fetchone():
        for _, twin in rows.records_of(connection, record.id):
            if twin.id == record.id:
                return twin._replace(sequence=record.sequence, term=0)
    return record


def forget(connection: sqlite3.Connection, now_s: float) -> int:
    """Remove up to FORGOTTEN expired keys, and return their number."""
    return connection.execute(_FORGET, (now_s - KEY_S, FORGOTTEN)).rowcount


def size_bytes(connection: sqlite3.Connection) -> int:
    """Estimate the size of the table `keys` with its index."""
    return int(connection.execute(_BYTES).fetchone()[0])
