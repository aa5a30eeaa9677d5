"""Reads and converts the databases of format 1, which release 0.0.1 wrote."""

import hashlib
import sqlite3

from nodes.storage.db.metadata_tables import Version, add_incarnation, advance
from nodes.storage.db.schema import SCHEMA
from nodes.storage.value_types import hour_of

_COPY = """INSERT INTO messages (arrival, id, msg, key, origin, sequence, crc)
    SELECT seq, id, msg, key, ?, row_number() OVER (ORDER BY seq), crc FROM messages_1 ORDER BY seq"""
_COUNT = "INSERT INTO hours SELECT hour_of(id) AS hour, count(*), sum(crc) FROM messages GROUP BY hour"


def convert(connection: sqlite3.Connection, name: str) -> int:
    """Convert a journal of format 1 to the present tables, and return the number of its messages.

    Format 1 numbered messages only by arrival. Now each needs an origin (an *incarnation*, one run of a node) and a
    sequence number. So all become the records 1, 2, 3, ... of one made-up incarnation. That is derived from the
    journal's `name` and its content, because copies of a journal may have diverged. Arrival numbers are kept, because
    followers remember them. It takes 5 s for 1,000,000 messages.
    """
    incarnation = derived_incarnation(connection, name)
    connection.execute("ALTER TABLE messages RENAME TO messages_1")
    connection.execute("ALTER TABLE keys ADD COLUMN term INTEGER NOT NULL DEFAULT 0")
    for statement in SCHEMA:
        connection.execute(statement)

    # Copy the messages, enter them in the version vector, and compute the count and the checksum of each hour.
    number = add_incarnation(connection, incarnation).number
    count = connection.execute(_COPY, (number,)).rowcount
    advance(connection, [Version(number, count)])
    connection.create_function("hour_of", 1, hour_of, deterministic=True)
    connection.execute(_COUNT)
    # Take over the old table's AUTOINCREMENT counter. It is above the highest copied arrival number if the newest
    # messages were removed, and their numbers must not be given out again.
    last = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = 'messages_1'").fetchone()
    connection.execute("DELETE FROM sqlite_sequence WHERE name = 'messages'")
    connection.execute("INSERT INTO sqlite_sequence VALUES ('messages', ?)", last or (0,))
    connection.execute("DROP TABLE messages_1")
    connection.execute("DROP TABLE IF EXISTS cursors")
    return count


def derived_incarnation(connection: sqlite3.Connection, name: str) -> int:
    """Return the incarnation of the messages of a journal of format 1 with this name."""
    count, crcs, last = connection.execute("SELECT count(*), sum(crc), max(seq) FROM messages").fetchone()
    digest = hashlib.sha256(f"{name} {count} {crcs} {last}".encode()).digest()
    return int.from_bytes(digest[:8], "big") >> 1 | 1  # like a drawn one: 63 bits, never 0


def messages(connection: sqlite3.Connection) -> sqlite3.Cursor:
    """Return the id, text, key and checksum of each message of a file of format 1, in order of arrival."""
    return connection.execute("SELECT id, msg, key, crc FROM messages ORDER BY seq")
