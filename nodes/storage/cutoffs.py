"""Cut-offs: the replicated decisions of retention.

A cut-off is a record. It removes the records of one origin up to a sequence number whose ids are not above a bound, so
it never affects a record that is accepted later. A message stays as long as any of its records does.
"""

import itertools
import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import Annotated

import msgspec

from common.protocol.content import Incarnation
from common.protocol.replication import CUTOFF, Record
from nodes.storage import keys, rows
from nodes.storage.contents import Change
from nodes.storage.log import Log, Place, decoded
from nodes.storage.segments import catalog

# Limits on what one decision, and one transaction, removes, so that commits get in between.
EXPIRE_MESSAGES = 900
EXPIRE_BYTES = 1_000_000
ROW_BYTES = 120  # what a message takes in the file besides its text, fields and key

_BYTES = f"{ROW_BYTES} + length(CAST(msg || fields AS BLOB)) + 2 * length(coalesce(key, ''))"
_OLDEST = f"SELECT id, {_BYTES} FROM messages WHERE id <= ? ORDER BY id"  # noqa: S608 (made of constants, also below)
_USED_BYTES = f"""SELECT (page_count - freelist_count) * page_size
    + (SELECT total(size_bytes * messages / length) FROM segments)
    - (SELECT total(size_bytes) FROM segments WHERE {catalog.BLOCKS})
    FROM pragma_page_count, pragma_freelist_count, pragma_page_size"""  # noqa: S608
# Each record whose own id is not above a bound, with the id of its message.
_UP_TO = """SELECT id, origin, sequence FROM messages WHERE id > :after AND id <= :bound UNION ALL
    SELECT a.id, origin, sequence FROM aliases AS a LEFT JOIN twins USING (origin, sequence)
        WHERE a.id <= :bound AND twins.id IS NULL UNION ALL
    SELECT a.id, origin, sequence FROM twins CROSS JOIN aliases AS a USING (origin, sequence)
        WHERE twins.id <= :bound"""
_LAST = f"""SELECT incarnation, max(sequence) FROM ({_UP_TO}) CROSS JOIN incarnations ON number = origin
    GROUP BY incarnation"""  # noqa: S608
# The unary plus keeps SQLite from reading all records of the origin.
_COVERED = f"""SELECT r.id, coalesce((SELECT {_BYTES} FROM messages WHERE id = r.id), {ROW_BYTES}) FROM ({_UP_TO}) AS r
    WHERE +origin = :number AND sequence <= :upto"""  # noqa: S608
_PENDING = "SELECT origin, sequence, target, upto, bound FROM cutoffs WHERE pending"


class Extent(msgspec.Struct):
    """The text of a cut-off as JSON: the origin whose records it removes, and the number of the last of them."""

    origin: Incarnation
    upto: Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]


_EXTENT = msgspec.json.Decoder(Extent)


def record_of(sequence: int, origin: int, upto: int, bound: str) -> Record:
    """The record of a cut-off."""
    return Record(sequence, bound, msgspec.json.encode(Extent(origin, upto)).decode(), term=CUTOFF)


def plan(log: Log, until: str, above_bytes: int) -> list[Record]:
    """Unnumbered cut-offs for the oldest messages up to the id `until`, as far as the file exceeds `above_bytes`."""
    excess = log.sql.execute(_USED_BYTES).fetchone()[0] - keys.size_bytes(log.sql) - above_bytes
    merged = log.merge_by_id(log.sql.execute(_OLDEST, (until,)), "", f"{until}~")
    oldest, sealed, content_bytes = [], [], 0
    for message_id, place in itertools.islice(merged, EXPIRE_MESSAGES if excess > 0 else 0):
        oldest.append(message_id)
        if isinstance(place, Place):
            sealed.append(place)
            excess -= place.reader.segment.size_bytes / place.reader.segment.length
            content_bytes += place.content_bytes()
        else:  # the size of a row
            excess, content_bytes = excess - place, content_bytes + place
        if excess <= 0 or content_bytes >= EXPIRE_BYTES:
            break
    if not oldest:
        return []
    last = dict(log.sql.execute(_LAST, {"after": "", "bound": oldest[-1]}))
    for record, origin, _ in decoded(sealed):
        last[origin] = max(record.sequence, last.get(origin, 0))
    return [record_of(0, origin, upto, oldest[-1]) for origin, upto in last.items() if origin]


def _covered(log: Log, target: int, upto: int, after: str, bound: str) -> Iterator[tuple[str, int]]:
    """The ids and sizes of the messages with a record that a cut-off covers; those up to `after` may be left out."""
    for _, segment in list(catalog.of_origin(log.sql, catalog.Span(target, 0, upto))):
        if segment.messages and segment.first_id <= bound:
            reader = log.reader(segment)
            for message_id, row in reader.covered(target, upto, f"{bound}~"):
                yield message_id, Place(reader, row).content_bytes()
    yield from log.sql.execute(
        _COVERED, {"number": log.number(target) or None, "upto": upto, "after": after, "bound": bound}
    )


def _first(messages: Iterable[tuple[str, int]], most_bytes: int) -> list[str]:
    """The ids of the first EXPIRE_MESSAGES of some (id, size) pairs, up to the one that reaches `most_bytes`."""
    taken = []
    for message_id, size in itertools.islice(messages, EXPIRE_MESSAGES):
        if most_bytes <= 0:
            break
        taken.append(message_id)
        most_bytes -= size
    return taken


def store(connection: sqlite3.Connection, change: Change, number: int, record: Record) -> None:
    """Store a cut-off as pending, and drop earlier ones of the same origin that it includes."""
    try:
        extent = _EXTENT.decode(record.msg)
    except (msgspec.DecodeError, RecursionError):  # from a broken peer; every replica ignores it
        return
    scope = (extent.origin, extent.upto, record.id)
    connection.execute(
        "DELETE FROM cutoffs WHERE origin = ? AND target = ? AND upto <= ? AND bound <= ?", (number, *scope)
    )
    connection.execute("INSERT OR IGNORE INTO cutoffs VALUES (?, ?, ?, ?, ?, 1)", (number, record.sequence, *scope))
    change.expired[extent.origin] = max(extent.upto, change.expired.get(extent.origin, 0))
    change.expiring = True


def apply(log: Log, change: Change) -> None:
    """Remove records that pending cut-offs cover: all those of one decision, and a part of a larger backlog."""
    handled = 0
    for origin, sequence, target, upto, bound in log.sql.execute(_PENDING).fetchall():
        covered = dict.fromkeys(_first(_covered(log, target, upto, change.swept, bound), EXPIRE_BYTES))
        number, aliased, whole = log.number(target), rows.aliased(log, covered), []
        keys.keep(log, covered)
        log.unseal(aliased)
        for message_id in covered:
            records = rows.records_of(log, message_id) if message_id in aliased else ()
            if kept := [(n, r) for n, r in records if n != number or r.sequence > upto or r.id > bound]:
                rows.replace(log, change, [message_id], kept)
            else:
                whole.append(message_id)
        rows.remove(log, change, whole)
        handled += len(covered)
        change.swept = max(covered, default="")
        if any(_covered(log, target, upto, change.swept, bound)):
            return
        change.swept = ""  # a last pass from the start, because commits in between may have moved records
        if handled > EXPIRE_MESSAGES or any(_covered(log, target, upto, "", bound)):
            return
        log.sql.execute("UPDATE cutoffs SET pending = 0 WHERE origin = ? AND sequence = ?", (origin, sequence))
    log.sql.execute("DELETE FROM hours WHERE messages = 0")
    change.expiring = False


def of_origins(connection: sqlite3.Connection, origins: Collection[int]) -> dict[int, list[tuple[int, str]]]:
    """The (upto, bound) of the cut-offs for some origins, by descending `upto`, except those that another includes."""
    query = f"""SELECT target, upto, bound FROM cutoffs WHERE target IN ({", ".join(map(str, origins))})
        ORDER BY upto DESC, bound DESC"""  # noqa: S608 (integers)
    by_origin: dict[int, list[tuple[int, str]]] = defaultdict(list)
    for origin, upto, bound in connection.execute(query):
        if not by_origin[origin] or bound > by_origin[origin][-1][1]:
            by_origin[origin].append((upto, bound))
    return by_origin


def surviving(connection: sqlite3.Connection, origin: int, records: Iterable[Record]) -> list[Record]:
    """Those arriving records of an origin that no stored cut-off covers."""
    known = of_origins(connection, [origin])[origin]
    return [
        record
        for record in records
        if record.term < 0 or not any(record.sequence <= upto and record.id <= bound for upto, bound in known)
    ]
