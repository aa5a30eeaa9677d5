"""Idempotency keys: which message owns a key, and the merge of messages that were stored with the same key.

A key that only one message has needs no row in the table `keys`: the message *implies* the claim. That row would take
more time than the message, and seven times its sealed size. It is written when the key is used again, when the message
is removed, and as long as earlier versions may open the journal.
"""

import sqlite3
from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from common.ids import time_ms
from common.protocol.replication import Record
from nodes.storage import rows
from nodes.storage.contents import Change
from nodes.storage.log import Log
from nodes.storage.tables import SEGMENT_FORMAT, insert_many, raise_format, select_among, set_meta
from nodes.storage.values import KEY_S, SAME_USE_MS, Claim, decide, digest, is_same_use, key_time_bounds, key_time_ms

FORGOTTEN = 1_000  # limit on the keys that one transaction removes, so that commits get in between

_FORGET = "DELETE FROM keys WHERE key IN (SELECT key FROM keys WHERE made_s < ? LIMIT ?)"
_BYTES = """SELECT (SELECT count(*) FROM keys) * coalesce(avg(50 + length(id || digest || key || key)), 0) * 1.2
    FROM (SELECT * FROM keys LIMIT 1000)"""
_DROP_IMPLIED = """DELETE FROM keys WHERE key IN (SELECT key FROM messages CROSS JOIN keys USING (key, id, term)
    WHERE arrival > ? AND arrival <= ? AND digest <> '')"""


def find(log: Log, keys: Collection[str]) -> dict[str, Claim]:
    """The last claim of each known key; it may have expired."""
    claims, since_ms = _written(log, keys), horizon_ms(log.sql)
    for record, *_ in log.with_keys([key for key in keys if key not in claims], since_ms):
        if record.key and key_time_ms(record) >= since_ms:
            claims[record.key] = decide(claims.get(record.key), _claim_of(record))
    return claims


def claim(log: Log, new: Sequence[tuple[str, Claim]]) -> None:
    """Write the claims of some keys, or the known ones where those take precedence."""
    claims = find(log, {key for key, _ in new})
    for key, candidate in new:
        claims[key] = decide(claims.get(key), candidate)
    _write(log, claims.items())


def keep(log: Log, message_ids: Collection[str]) -> None:
    """Write the claims that messages imply, before they are removed."""
    since_ms, records = horizon_ms(log.sql), (stored.record for stored in log.get(message_ids).values())
    live = {record.key for record in records if record.key and key_time_ms(record) >= since_ms}
    _write(log, find(log, live - _written(log, live).keys()).items())


def drop_implied(log: Log, after: int, upto: int) -> None:
    """Delete the written claims that the rows with arrival numbers in (after, upto] imply."""
    if log.sql.execute("SELECT 1 FROM keys").fetchone():
        log.sql.execute(_DROP_IMPLIED, (after, upto))


def store(log: Log, change: Change, new: Sequence[rows.Numbered], now_s: float, *, imply: bool) -> None:
    """Insert records, claim their keys, merge their duplicates, and forget expired keys.

    A key is forgotten only if it has expired by `now_s` and by the times of the records, because either may be wrong.
    """
    if not (keyed := [(record.key, record) for _, record in new if record.key]):
        rows.insert(log, change, new)
        return
    first_ms, _ = key_time_bounds([record for _, record in keyed])
    forget(log.sql, min(now_s, first_ms / 1_000))
    counts = Counter(key for key, _ in keyed)
    shared = {stored.record.key for stored in log.with_keys(counts, first_ms - SAME_USE_MS)}
    shared.update(key for key, count in counts.items() if count > 1)
    known = _written(log, counts)
    contested = shared | known.keys() | {record.key for record in rows.insert(log, change, new)}
    if imply:
        raise_format(log.sql, SEGMENT_FORMAT)
    else:
        _write(log, [(key, _claim_of(record)) for key, record in keyed if key not in contested])
    if claims := [(key, _claim_of(record)) for key, record in keyed if key in contested]:
        claim(log, claims)
        _merge(log, change, claims, first_ms - SAME_USE_MS)


def are_unused(log: Log, keys: Sequence[str], first_ms: int, now_s: float) -> bool:
    """True if keys that arrived from `first_ms` on are distinct and unknown, so that they need no written claims."""
    forget(log.sql, min(now_s, first_ms / 1_000))
    return len(set(keys)) == len(keys) and not _written(log, keys) and not log.with_keys(keys, first_ms - SAME_USE_MS)


def uses(log: Log, key: str, made_ms: int) -> list[list[rows.Numbered]]:
    """The records of each unsealed message that arrived with a key within its lifetime around `made_ms`."""
    candidates = log.sql.execute("SELECT id, arrived_ms FROM messages WHERE key = ?", (key,)).fetchall()
    return [
        rows.records_of(log, message_id)
        for message_id, arrived_ms in candidates
        if is_same_use(made_ms, arrived_ms or time_ms(message_id))
    ]


def restored(log: Log, record: Record) -> Record:
    """Give a keyless record the key of the twin with its id, if there is one: imports and repairs carry no keys."""
    if log.sql.execute("SELECT 1 FROM twins WHERE id = ?", (record.id,)).fetchone():
        for _, twin in rows.records_of(log, record.id):
            if twin.id == record.id:
                return twin._replace(sequence=record.sequence, term=0)
    return record


def forget(connection: sqlite3.Connection, now_s: float) -> int:
    """Expire implied claims, remove up to FORGOTTEN written ones, and return the number of those."""
    if (since_ms := 1_000 * int(now_s - KEY_S)) != horizon_ms(connection):
        set_meta(connection, {"key_horizon_ms": str(since_ms)})
    return connection.execute(_FORGET, (now_s - KEY_S, FORGOTTEN)).rowcount


def horizon_ms(connection: sqlite3.Connection) -> int:
    """The time before which messages no longer imply claims, in milliseconds since 1970."""
    row = connection.execute("SELECT value FROM meta WHERE name = 'key_horizon_ms'").fetchone()
    return int(row[0]) if row else 0


def size_bytes(connection: sqlite3.Connection) -> int:
    """Estimate the size of the table `keys` with its index."""
    return int(connection.execute(_BYTES).fetchone()[0])


def sealed_size(connection: sqlite3.Connection) -> tuple[int, int]:
    """Estimate the number of sealed messages that imply a claim, and their size in bytes."""
    query = """SELECT total(keyed * messages / length), total(size_bytes * keyed / length)
        FROM segments WHERE keyed AND last_key_ms >= ?"""
    count, size = connection.execute(query, (horizon_ms(connection),)).fetchone()
    return int(count), int(size)


def _merge(log: Log, change: Change, claims: Sequence[tuple[str, Claim]], since_ms: int) -> None:
    """Merge the message of each claim with others that have the same key and content."""
    holders = [stored.record for stored in log.with_keys(dict(claims), since_ms)]
    counts = Counter(record.key for record in holders)
    log.unseal([record.id for record in holders if counts[record.key] > 1])
    for key, new in claims:
        if counts[key] > 1:
            same = [group for group in uses(log, key, new.made_ms) if digest(group[0][1]) == new.digest]
            if len(same) > 1:
                records = [numbered for group in same for numbered in group]
                rows.replace(log, change, [group[0][1].id for group in same], records)


def _claim_of(record: Record) -> Claim:
    return Claim(record.id, digest(record), record.term, key_time_ms(record))


def _written(log: Log, keys: Collection[str]) -> dict[str, Claim]:
    found = select_among(log.sql, "SELECT key, id, digest, term, made_s FROM keys WHERE key", keys)
    return {row[0]: Claim(row[1], row[2], row[3], round(1_000 * row[4])) for row in found}


def _write(log: Log, claims: Iterable[tuple[str, Claim]]) -> None:
    values = [(key, new.message_id, new.digest, new.made_ms / 1_000, new.term) for key, new in claims]
    insert_many(log.sql, "INSERT OR REPLACE INTO keys", values)
