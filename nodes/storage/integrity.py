"""Finds damage in a journal. Every stored value is covered by a checksum, or by an index that SQLite compares it with.

All checks raise UnusableError or sqlite3.Error when they find damage.
"""

import itertools
import sqlite3
import time
import zlib
from collections.abc import Iterable

import msgspec

from common.ids import first_id, text_of_ms
from common.protocol.replication import Record
from nodes.storage.database import UnusableError, snapshot
from nodes.storage.segments import blocks, catalog
from nodes.storage.tables import RECORD, checked
from nodes.storage.values import ABOVE_ALL, AFTER_ARRIVALS, HOUR_MS, hour_of

STEP_S = 0.001  # duration of one step; it holds the interpreter lock, for which a commit in another thread waits

# The table `checksums` has the sum of the checksums of the rows of these tables. Damage in the first ones would remove
# messages at other replicas, so they are checked before a node joins.
REMOVING = ("erasures", "erased_keys", "cutoffs", "segments", "spans")
SUMMED = (*REMOVING, "keys", "aliases", "twins", "segment_hours", "slots")

_NEWEST = f"SELECT {RECORD}, crc, arrival FROM messages WHERE arrival < ? ORDER BY arrival DESC"  # noqa: S608
_DEFINITIONS = "SELECT 'definition of ' || name, checksum(type, name, tbl_name, sql) FROM sqlite_master"
_HOUR = """SELECT coalesce(sum(messages), 0), coalesce(sum(digest), 0) FROM (
    SELECT messages, digest FROM segment_hours WHERE hour = ? UNION ALL
    SELECT count(*), sum(crc) FROM messages WHERE id >= ? AND id < ?)"""
_TOTALS_DIFFER = """SELECT total(messages) <> (SELECT count(*) FROM messages) + (SELECT total(messages) FROM segments)
    FROM hours"""
_RULES = {  # queries that find a row only in a damaged journal
    "the version vector is damaged": "SELECT 1 FROM incarnations WHERE guard IS NOT incarnation - upto",
    "the arrival numbers are damaged": """SELECT 1 FROM messages
        WHERE arrival > coalesce((SELECT seq FROM sqlite_sequence WHERE name = 'messages'), 0)""",
}


class Check:
    """Compares the messages with their checksums in short steps: blocks, then rows, the newest of each first.

    Attributes:
        messages: the number of rows that were read.
    """

    def __init__(self) -> None:
        self._before_block = "0"  # the name of the last block that was read
        self._before = AFTER_ARRIVALS  # the arrival number of the last row that was read
        self.messages = 0

    def step(self, connection: sqlite3.Connection) -> bool:
        """Read messages for STEP_S; False if all have been read."""
        with snapshot(connection):
            return self._step(connection)

    def _step(self, connection: sqlite3.Connection) -> bool:
        ends_s = time.perf_counter() + STEP_S
        for block in catalog.select(connection, "name < ? ORDER BY name DESC", self._before_block):
            blocks.read(connection, block)
            self._before_block = block.name
            if time.perf_counter() > ends_s:
                return True
        for row in connection.execute(_NEWEST, (self._before,)):
            record, self._before = checked(Record._make(row[:-2]), row[-2]), row[-1]
            if record.key is None and (record.term, record.arrived_ms) != (0, 0):  # with a key, an index has both
                raise UnusableError(f"the message {record.id} is damaged")
            self.messages += 1
            if time.perf_counter() > ends_s:
                return True
        return False


def check_structure(connection: sqlite3.Connection) -> None:
    """Check all but the checksums of messages. It reads the whole file, mostly without the interpreter lock."""
    (verdict,) = connection.execute("PRAGMA integrity_check(1)").fetchone()
    if verdict != "ok":
        raise UnusableError(f"the file is damaged: {verdict.splitlines()[-1]}")
    with snapshot(connection):
        check_tables(connection, SUMMED)
    for (hour,) in connection.execute("SELECT hour FROM hours").fetchall():
        with snapshot(connection):
            expected = connection.execute("SELECT messages, digest FROM hours WHERE hour = ?", (hour,)).fetchone()
            end = first_id((hour + 1) * HOUR_MS) if hour < hour_of("ffffffff-ffff") else ABOVE_ALL
            if connection.execute(_HOUR, (hour, first_id(hour * HOUR_MS), end)).fetchone() != (expected or (0, 0)):
                begin = text_of_ms(max(hour, 0) * HOUR_MS)
                raise UnusableError(f"messages are gone, or another program added some, in the hour from {begin} on")
    if connection.execute(_TOTALS_DIFFER).fetchone()[0]:
        raise UnusableError("messages are gone, or another program added some")


def check_tables(connection: sqlite3.Connection, tables: Iterable[str]) -> None:
    """Check the schema, the version vector, and some of the SUMMED tables. The caller provides the transaction."""
    _define_checksum(connection)
    actual = dict(connection.execute(_DEFINITIONS)) | {table: _sum(connection, table) for table in tables}
    for name, expected in connection.execute("SELECT name, value FROM checksums"):
        if actual.get(name, expected if name in SUMMED else None) != expected:
            raise UnusableError(f"the {'table ' if name in SUMMED else ''}{name} is damaged")
    for reason, query in _RULES.items():
        if connection.execute(query).fetchone():
            raise UnusableError(reason)


def has_checksums(connection: sqlite3.Connection) -> bool:
    """False if the journal is new, or was last opened by a version that does not maintain the checksums of tables.

    Such a version leaves an incarnation without a guard each time that it opens the journal.
    """
    has_guards = bool(columns(connection, "segments"))
    return has_guards and not connection.execute("SELECT 1 FROM incarnations WHERE guard IS NULL").fetchone()


def compute_checksums(connection: sqlite3.Connection) -> None:
    """Compute the checksums of the schema, the version vector and the SUMMED tables from their present content."""
    _define_checksum(connection)
    connection.execute("UPDATE incarnations SET guard = incarnation - upto")
    connection.execute("DELETE FROM checksums")
    sums = [*connection.execute(_DEFINITIONS), *((table, _sum(connection, table)) for table in SUMMED)]
    connection.executemany("INSERT INTO checksums VALUES (?, ?)", sums)


def maintain(connection: sqlite3.Connection) -> None:
    """Update the checksums with each write of this connection. Temporary triggers leave the file usable elsewhere."""
    connection.execute("PRAGMA recursive_triggers = ON")  # else REPLACE fires no trigger for the row that it deletes
    for table in SUMMED:
        new, old = (f"checksum({_values(connection, table, row)})" for row in ("new", "old"))
        for event, difference in {"INSERT": f"+ {new}", "DELETE": f"- {old}", "UPDATE": f"+ {new} - {old}"}.items():
            connection.execute(
                f"""CREATE TEMP TRIGGER IF NOT EXISTS {table}_{event} AFTER {event} ON main.{table}
                BEGIN UPDATE checksums SET value = value {difference} WHERE name = '{table}'; END"""  # noqa: S608
            )


def columns(connection: sqlite3.Connection, table: str) -> list[str]:
    """The names of the columns of a table; [] if it does not exist."""
    return [row[1] for row in connection.execute(f"PRAGMA table_info({table})")]


def _sum(connection: sqlite3.Connection, table: str) -> int:
    rows = connection.execute(f"SELECT {_values(connection, table, table)} FROM {table}")  # noqa: S608
    return sum(itertools.starmap(_checksum, rows))


def _values(connection: sqlite3.Connection, table: str, row: str) -> str:
    """The columns of a row as SQL. Without the cast, SQLite may hand a whole REAL to a trigger as an integer."""
    described = connection.execute(f"PRAGMA table_info({table})")
    return ", ".join(
        f"CAST({row}.{name} AS REAL)" if kind == "REAL" else f"{row}.{name}" for _, name, kind, *_ in described
    )


def _define_checksum(connection: sqlite3.Connection) -> None:
    connection.create_function("checksum", -1, _checksum)


def _checksum(*values: object) -> int:
    return zlib.crc32(msgspec.msgpack.encode(values))
