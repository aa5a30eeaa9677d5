"""Brings the tables of a journal of any release to today's form. The caller provides the transaction."""

import sqlite3
from collections.abc import Callable, Collection
from pathlib import Path

import structlog

from nodes.storage.db import checksums, schema
from nodes.storage.db.metadata_tables import (
    INHERITED,
    Version,
    add_incarnation,
    advance,
    meta_number,
    new_incarnation,
    set_meta,
)
from nodes.storage.log.writer import LogWriter
from nodes.storage.migrations import embedded_engine_import, format_1

logger = structlog.get_logger()

_TRACE_ERASED = "INSERT OR IGNORE INTO erased_keys SELECT id, key, round(1000 * made_s), '' FROM keys WHERE digest = ''"
_LATER_ERASURE_TABLES = {"erased_topics": "id, topic", "erased_keys": "id, key, made_ms, fingerprint"}


def upgrade_tables(connection: sqlite3.Connection, journal_format: str, name: str) -> str:
    """Check the tables of the journal `name`, give them today's schema and checksums, and return its format after that.

    A new journal gets its tables in the same way. Raises UnusableError if a table is damaged.
    """
    # What the tables looked like before is noted first.
    has_checksums = checksums.has_checksums(connection)
    is_new = not schema.columns(connection, "messages")
    if journal_format == schema.FORMAT_1:
        converted = format_1.convert(connection, name)
        logger.info("the journal was converted", messages=converted, format=schema.FORMAT)
        journal_format = schema.FORMAT

    is_current = has_checksums and schema.is_current(connection)
    if has_checksums:
        # An upgrade computes all checksums again, which would hide damage, so before one all tables are checked. A
        # normal start checks only the tables of removals, whose damage would delete messages on other replicas.
        checksums.check_tables(connection, checksums.REMOVING if is_current else checksums.SUMMED)
    if not is_current:
        schema.create_missing(connection)
        _convert_removals(connection)
        checksums.compute_checksums(connection)
    if not is_current or meta_number(connection, schema.LACKS_STATES):
        _complete_segment_states(connection)

    # A journal of a release before 0.2.0 is sealed into segments only if the operator asks for that.
    if not is_new and not has_checksums:
        set_meta(connection, {INHERITED: "1"})
    return journal_format


def upgrade_records(writer: LogWriter, embedded_file: Path | None, draw: Callable[[Collection[int]], int]) -> None:
    """Complete the records that earlier releases have left, once the tables are upgraded and the catalog is loaded.

    `embedded_file` is a database of release 0.0.1 whose messages are adopted. `draw` returns an incarnation that is not
    among the known ones.
    """
    # Format 6 did not note to which segments a retention cut-off has yet to be applied, so flag them now.
    for cutoff in writer.pending.cutoffs:
        writer.flag_stale(cutoff)
    if embedded_file:
        embedded_engine_import.adopt(writer, embedded_file)
        set_meta(writer.sql, {INHERITED: "1"})
    _number_repaired(writer.sql, draw)


def add_temporary_erasure_tables(connection: sqlite3.Connection) -> None:
    """Let a read-only connection read the erasures of a journal that is not upgraded, and lacks their tables."""
    for table, columns in _LATER_ERASURE_TABLES.items():
        if not schema.columns(connection, table):
            connection.execute(f"CREATE TEMP TABLE {table} ({columns})")


def _convert_removals(connection: sqlite3.Connection) -> None:
    """Move what earlier releases noted about erased and expired messages to where today's code reads it."""
    # They remembered the idempotency key of an erased message only as a row of `keys` with an empty digest. Copy those
    # to `erased_keys`, unless there are pages of erasures, which have these keys already.
    if not schema.columns(connection, "erasure_pages"):
        connection.execute(_TRACE_ERASED)
    # They kept in `floor` the highest id that their retention had removed.
    connection.execute("UPDATE OR REPLACE meta SET name = 'old_floor' WHERE name = 'floor'")


def _complete_segment_states(connection: sqlite3.Connection) -> None:
    """Update `segment_states` after a release that does not know this table has added or dropped segments."""
    connection.execute("DELETE FROM meta WHERE name = ?", (schema.LACKS_STATES,))
    connection.execute("DELETE FROM segment_states WHERE name NOT IN (SELECT name FROM segments)")
    connection.execute("INSERT OR IGNORE INTO segment_states SELECT name, last_arrival, 0, NOT keyed, 0 FROM segments")


def _number_repaired(connection: sqlite3.Connection, draw: Callable[[Collection[int]], int]) -> None:
    """Give an origin and sequence numbers to the messages that release 0.0.2 copied from a peer without any.

    Otherwise joining nodes and consumers by position would never get them. `draw` draws the new incarnation.
    """
    (last,) = connection.execute(
        "SELECT max(arrival) FROM messages INDEXED BY messages_by_origin WHERE origin = 0"
    ).fetchone()
    if last:
        number = add_incarnation(connection, new_incarnation(connection, "", draw)).number
        connection.execute("UPDATE messages SET origin = ?, sequence = arrival WHERE origin = 0", (number,))
        advance(connection, [Version(number, last)])
