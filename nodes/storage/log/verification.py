"""Verifies the messages in SQLite against their checksums, and against the hourly sums. Damage raises UnusableError."""

import itertools
import sqlite3
import time

from common.ids import first_id, text_of_ms
from common.protocol.replication import Record
from nodes.storage.db import schema
from nodes.storage.db.connections import UnusableError, snapshot
from nodes.storage.db.metadata_tables import checked
from nodes.storage.segments import catalog, compressed_sqlite_blocks
from nodes.storage.value_types import ABOVE_ALL, AFTER_ARRIVALS, HOUR_MS, RECORD_COLUMNS, hour_of

STEP_S = 0.001  # duration of one step; it holds the interpreter lock, for which a commit in another thread waits

_HOUR = """SELECT coalesce(sum(messages), 0), coalesce(sum(digest), 0) FROM (
    SELECT messages, digest FROM segment_hours WHERE hour = ? UNION ALL
    SELECT count(*), sum(crc) FROM messages WHERE id >= ? AND id < ?)"""
_TOTALS_DIFFER = """SELECT total(messages) <> (SELECT count(*) FROM messages) + (SELECT total(messages) FROM segments)
    FROM hours"""


class MessageCheck:
    """Compares the messages with their checksums in short steps: blocks, then rows, the newest of each first.

    Attributes:
        messages: the number of rows that were read.
    """

    def __init__(self) -> None:
        self._before_block = AFTER_ARRIVALS  # the last arrival number of the last block that was read
        self._before = AFTER_ARRIVALS  # the arrival number of the last row that was read
        self._query = ""
        self.messages = 0

    def step(self, connection: sqlite3.Connection) -> bool:
        """Read messages for STEP_S; False if all have been read."""
        with snapshot(connection) as sql:
            return self._step(sql)

    def _step(self, connection: sqlite3.Connection) -> bool:
        """Go on verifying for STEP_S: first the blocks, then the rows, the newest first. False when all are done."""
        ends_s = time.perf_counter() + STEP_S
        for block in catalog.blocks_before(connection, self._before_block):
            compressed_sqlite_blocks.read(
                connection, block
            )  # Reading it compares its checksum; the content is not needed.
            self._before_block = block.last_arrival
            if time.perf_counter() > ends_s:
                return True
        self._query = self._query or _newest_rows(connection)
        for row in connection.execute(self._query, (self._before,)):
            record = checked(Record(*row[:-2]), row[-2])  # A row ends with its checksum and its arrival number.
            self._before = row[-1]
            # The checksum does not cover `term` and `arrived_ms`. In a record without a key, both must be 0. Those of a
            # record with a key are not checked here: the index `messages_by_key` has copies of them.
            if record.key is None and (record.term, record.arrived_ms) != (0, 0):
                raise UnusableError(f"the message {record.id} is damaged")
            self.messages += 1
            if time.perf_counter() > ends_s:
                return True
        return False


def _newest_rows(connection: sqlite3.Connection) -> str:
    """Return the query for rows before an arrival number.

    A backup of an earlier release lacks the last columns of Record.
    """
    names = itertools.takewhile(schema.columns(connection, "messages").__contains__, RECORD_COLUMNS)
    return f"SELECT {', '.join(names)}, crc, arrival FROM messages WHERE arrival < ? ORDER BY arrival DESC"  # noqa: S608


def check_sums(connection: sqlite3.Connection) -> None:
    """Verify that the table `hours` has the count and the checksum total of each hour's rows and segments.

    Each hour is read in a snapshot of its own, so that no snapshot lasts long.
    """
    for (hour,) in connection.execute("SELECT hour FROM hours").fetchall():
        with snapshot(connection):
            expected = connection.execute("SELECT messages, digest FROM hours WHERE hour = ?", (hour,)).fetchone()
            # Ids begin with their time. The last possible hour has no next one, so its range is open at the end.
            has_next_hour = hour < hour_of("ffffffff-ffff")
            end = first_id((hour + 1) * HOUR_MS) if has_next_hour else ABOVE_ALL
            actual = connection.execute(_HOUR, (hour, first_id(hour * HOUR_MS), end)).fetchone()
            if actual != (expected or (0, 0)):
                begin = text_of_ms(max(hour, 0) * HOUR_MS)
                raise UnusableError(f"messages are gone, or another program added some, in the hour from {begin} on")

    # Messages in an hour that the table does not list at all show up only in the overall count.
    if connection.execute(_TOTALS_DIFFER).fetchone()[0]:
        raise UnusableError("messages are gone, or another program added some")
