"""Converts what earlier versions have written."""

import contextlib
import fcntl
import hashlib
import os
import sqlite3
import time
from collections.abc import Callable, Collection, Iterator
from pathlib import Path

import structlog

from common.errors import FatalError
from common.protocol.messages import PAGE_MESSAGES
from common.protocol.replication import Record
from nodes.storage import integrity
from nodes.storage.contents import contents
from nodes.storage.database import UnusableError
from nodes.storage.log import Log
from nodes.storage.ranges import store
from nodes.storage.tables import (
    ADDED_COLUMNS,
    FORMAT,
    SCHEMA,
    Version,
    add_incarnation,
    advance,
    checked,
    meta,
    new_incarnation,
)
from nodes.storage.values import Range, hour_of

log = structlog.get_logger()


FORMAT_1 = "1"  # messages numbered by arrival, without origins and sequences
EMBEDDED = "messages.sqlite"  # of format 1: all nodes of a machine shared it with the embedded engine of 0.0.1
ADOPTED = ".adopted"  # is added to its name when a node has its messages
_COPY = """INSERT INTO messages (arrival, id, msg, key, origin, sequence, crc)
    SELECT seq, id, msg, key, ?, row_number() OVER (ORDER BY seq), crc FROM messages_1 ORDER BY seq"""
_TRACE_ERASED = "INSERT OR IGNORE INTO erased_keys SELECT id, key, round(1000 * made_s), '' FROM keys WHERE digest = ''"
_COUNT = "INSERT INTO hours SELECT hour_of(id) AS hour, count(*), sum(crc) FROM messages GROUP BY hour"


@contextlib.contextmanager
def left_by_embedded(folder: Path, cluster_name: str) -> Iterator[Path | None]:
    """The file with the messages of the embedded engine of 0.0.1; None if there is none to adopt.

    Nodes that start at once wait here for the one that adopts it, and then get its messages by replication. It is put
    aside when the block has ended without an error, so what a crash interrupts is repeated at the next start.

    Raises:
        FatalError: another program uses the file, or it cannot be read.
    """
    file = folder / EMBEDDED
    if not file.exists():
        yield None
        return
    lock = os.open(folder, os.O_RDONLY)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not file.exists() or (found := _cluster_of(file)) != cluster_name:
            if file.exists():
                log.warning("a file with no messages of this cluster is not adopted", path=str(file), cluster=found)
            yield None
            return
        yield file
        file.rename(f"{file}{ADOPTED}")
        os.fsync(lock)
    finally:
        os.close(lock)


def _cluster_of(file: Path) -> str | None:
    """The cluster of a file of the embedded engine; None if it is no such file.

    This also writes its log into the file, which only its last user can.
    """
    try:
        with contextlib.closing(sqlite3.connect(file, isolation_level=None)) as connection:
            connection.execute("PRAGMA journal_mode = DELETE").fetchone()
            tables = {row[0] for row in connection.execute("SELECT name FROM sqlite_master")}
            return meta(connection).get("cluster") if {"meta", "messages", "keys"} <= tables else None
    except sqlite3.Error as error:
        raise _not_adopted(file, error) from error


def _not_adopted(file: Path, error: Exception) -> FatalError:
    cure = "stop every process of the earlier version, or move the file away to start without its messages"
    return FatalError(f"cannot adopt the messages in {file}: {error}; {cure}")


def adopt(target: Log, file: Path) -> None:
    """Store the messages of a file of format 1 as records of an incarnation that is derived from them.

    A second attempt gives them the same numbers, so it stores nothing twice. Messages that the journal has stay.
    """
    held, count = contents(target.sql), 0
    for part in _left_records(file):
        held.apply(store(target, held, [part], None, time.time()))
        count += len(part.records)
    log.info("the messages of the embedded engine were adopted", messages=count, path=str(file))


def _left_records(file: Path) -> Iterator[Range]:
    """The messages of a file of format 1, as records; an error in it is not one of the journal."""
    count = 0
    try:
        with contextlib.closing(sqlite3.connect(file)) as left:
            incarnation = _derived_incarnation(left, meta(left).get("journal", ""))
            keys = dict(left.execute("SELECT id, key FROM keys"))
            rows = left.execute("SELECT id, msg, key, crc FROM messages ORDER BY seq")
            while part := rows.fetchmany(PAGE_MESSAGES):
                records = tuple(
                    checked(Record(number, message_id, text, key or keys.get(message_id)), crc)
                    for number, (message_id, text, key, crc) in enumerate(part, count + 1)
                )
                yield Range(incarnation, count, count + len(records), records)
                count += len(records)
    except (sqlite3.Error, UnusableError) as error:
        raise _not_adopted(file, error) from error


def must_be_converted(path: Path) -> bool:
    """True if opening the journal would convert it, so that the version which wrote it could not open it again."""
    try:
        with contextlib.closing(sqlite3.connect(f"{path.resolve().as_uri()}?mode=rw", uri=True)) as connection:
            return format_of(connection)[0] == FORMAT_1
    except sqlite3.Error:  # there is none, or the opening says what is wrong
        return False


def format_of(connection: sqlite3.Connection) -> tuple[str, dict[str, str]]:
    """The format of a journal, and its table `meta`."""
    tables = {row[0] for row in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")}
    found = meta(connection) if "meta" in tables else {}
    return found.get("format") or (FORMAT_1 if "messages" in tables else FORMAT), found


def number_repaired(connection: sqlite3.Connection, draw: Callable[[Collection[int]], int]) -> None:
    """Give records to messages that 0.0.2 copied from a peer without any, so that joiners and positions get them."""
    (last,) = connection.execute(
        "SELECT max(arrival) FROM messages INDEXED BY messages_by_origin WHERE origin = 0"
    ).fetchone()
    if last:
        number = add_incarnation(connection, new_incarnation(connection, "", draw)).number
        connection.execute("UPDATE messages SET origin = ?, sequence = arrival WHERE origin = 0", (number,))
        advance(connection, [Version(number, last)])


def upgrade(connection: sqlite3.Connection) -> None:
    """Add what a new journal, or that of an earlier version, lacks. That version can still open it afterwards."""
    for table, name, kind in ADDED_COLUMNS:
        if (present := integrity.columns(connection, table)) and name not in present:
            connection.execute(f"ALTER TABLE {table} ADD COLUMN {name} {kind}")
    for statement in SCHEMA:
        connection.execute(statement)
    connection.execute(_TRACE_ERASED)
    # After a downgrade, the floor would make that version drop records which were accepted since.
    connection.execute("UPDATE OR REPLACE meta SET name = 'old_floor' WHERE name = 'floor'")
    integrity.compute_checksums(connection)


def convert(connection: sqlite3.Connection, name: str) -> None:
    """Convert tables of format 1 (5 s for 1,000,000 messages); later messages reuse the space of the old tables.

    All messages become records of one incarnation, in order of arrival. Arrival numbers are kept, because followers
    remember them. Journals that were copies of each other may have diverged, so the incarnation is derived from their
    content, too.
    """
    incarnation = _derived_incarnation(connection, name)
    connection.execute("ALTER TABLE messages RENAME TO messages_1")
    connection.execute("ALTER TABLE keys ADD COLUMN term INTEGER NOT NULL DEFAULT 0")
    for statement in SCHEMA:
        connection.execute(statement)
    number = add_incarnation(connection, incarnation).number
    count = connection.execute(_COPY, (number,)).rowcount
    advance(connection, [Version(number, count)])
    connection.create_function("hour_of", 1, hour_of, deterministic=True)
    connection.execute(_COUNT)
    # Continue the arrival numbers, also of last messages that have been removed.
    last = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = 'messages_1'").fetchone()
    connection.execute("DELETE FROM sqlite_sequence WHERE name = 'messages'")
    connection.execute("INSERT INTO sqlite_sequence VALUES ('messages', ?)", last or (0,))
    connection.execute("DROP TABLE messages_1")
    connection.execute("DROP TABLE IF EXISTS cursors")
    log.info("the journal was converted", messages=count, format=FORMAT)


def _derived_incarnation(connection: sqlite3.Connection, name: str) -> int:
    """The incarnation of the messages of a journal of format 1 with this name."""
    count, crcs, last = connection.execute("SELECT count(*), sum(crc), max(seq) FROM messages").fetchone()
    digest = hashlib.sha256(f"{name} {count} {crcs} {last}".encode()).digest()
    return int.from_bytes(digest[:8], "big") >> 1 | 1  # like a drawn one: 63 bits, never 0
