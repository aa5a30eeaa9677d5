"""The tables of an SQLite journal: their schema and format, and access to the small ones."""

import functools
import itertools
import sqlite3
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

import msgspec

from common.protocol.content import Message
from common.protocol.replication import InSyncSet, Record
from nodes.storage.database import UnusableError
from nodes.storage.values import checksum_of

# A journal names the lowest format whose programs can read it. A new table does not raise it, nor does a new column,
# which `migrations` has to add to existing journals.
FORMAT = "3"
ERASURE_FORMAT = "4"  # of a journal with an erasure: programs of format 3 would store its message again
SEGMENT_FORMAT = "5"  # of one with segments or implied claims: earlier programs would miss messages or keys
BLOCK_FORMAT = "6"  # of one with blocks, which earlier programs would take for missing segments

SCHEMA = (
    "CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID",
    # `number` represents the incarnation in the other tables; `address` is the node that drew it, "" if unknown; `upto`
    # is its entry of the version vector; `guard` is `incarnation - upto` unless the row is damaged.
    """CREATE TABLE IF NOT EXISTS incarnations (number INTEGER PRIMARY KEY, incarnation INTEGER NOT NULL UNIQUE,
        address TEXT NOT NULL DEFAULT '', upto INTEGER NOT NULL DEFAULT 0, guard INTEGER)""",
    # A column for each member of Record. AUTOINCREMENT: arrival numbers are never reused after deletions, because
    # followers remember the last one that they have read.
    """CREATE TABLE IF NOT EXISTS messages (arrival INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL UNIQUE,
        msg TEXT NOT NULL, key TEXT, origin INTEGER NOT NULL, sequence INTEGER, crc INTEGER NOT NULL,
        term INTEGER NOT NULL DEFAULT 0, fields TEXT NOT NULL DEFAULT '', arrived_ms INTEGER NOT NULL DEFAULT 0)""",
    "CREATE INDEX IF NOT EXISTS messages_by_origin ON messages (origin, sequence)",
    # Records whose message was already stored by another record.
    """CREATE TABLE IF NOT EXISTS aliases (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        term INTEGER NOT NULL, PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS aliases_by_id ON aliases (id)",
    """CREATE TABLE IF NOT EXISTS keys (key TEXT PRIMARY KEY, id TEXT, digest TEXT, made_s REAL,
        term INTEGER NOT NULL DEFAULT 0) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS keys_by_age ON keys (made_s)",
    # The ids of aliases that were merged into a message with the same key and content.
    """CREATE TABLE IF NOT EXISTS twins (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        arrived_ms INTEGER NOT NULL, PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS twins_by_id ON twins (id)",
    # Ids that earlier versions merged into another message, without noting which. It may have been erased since.
    "CREATE TABLE IF NOT EXISTS superseded (id TEXT PRIMARY KEY) WITHOUT ROWID",
    # Records that erase a message. Retention keeps them, because a backup of any age may have the message.
    """CREATE TABLE IF NOT EXISTS erasures (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    # The digest is the sum of the checksums: below 2**63 for up to 2**31 messages.
    """CREATE TABLE IF NOT EXISTS hours (hour INTEGER PRIMARY KEY, messages INTEGER NOT NULL,
        digest INTEGER NOT NULL)""",
    """CREATE TABLE IF NOT EXISTS erased_keys (id TEXT PRIMARY KEY, key TEXT NOT NULL, made_ms INTEGER NOT NULL,
        fingerprint TEXT NOT NULL) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS erased_by_key ON erased_keys (key)",
    # `target` is the incarnation whose records are removed; `pending` is 1 until all of them are.
    """CREATE TABLE IF NOT EXISTS cutoffs (origin INTEGER, sequence INTEGER, target INTEGER NOT NULL,
        upto INTEGER NOT NULL, bound TEXT NOT NULL, pending INTEGER NOT NULL, PRIMARY KEY (origin, sequence))
        WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS cutoffs_by_target ON cutoffs (target)",
    "CREATE TABLE IF NOT EXISTS checksums (name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS messages_by_key ON messages (key, term, arrived_ms) WHERE key IS NOT NULL",
    # See nodes.storage.segments.catalog. `origin` is the incarnation here, as in the files.
    """CREATE TABLE IF NOT EXISTS segments (name TEXT PRIMARY KEY, size_bytes INTEGER, footer_crc INTEGER,
        length INTEGER, content_bytes INTEGER, first_id TEXT, last_id TEXT, first_arrival INTEGER, last_arrival INTEGER,
        first_key TEXT, last_key TEXT, keyed INTEGER, last_key_ms INTEGER, messages INTEGER, mask BLOB,
        urgent INTEGER)""",
    "CREATE INDEX IF NOT EXISTS segments_by_first_id ON segments (first_id, last_id)",
    "CREATE INDEX IF NOT EXISTS segments_by_last_id ON segments (last_id, first_id)",
    "CREATE INDEX IF NOT EXISTS segments_by_arrival ON segments (last_arrival)",
    "CREATE INDEX IF NOT EXISTS segments_by_key_time ON segments (last_key_ms)",
    """CREATE TABLE IF NOT EXISTS spans (origin INTEGER, after INTEGER, upto INTEGER, segment TEXT,
        PRIMARY KEY (origin, upto, segment)) WITHOUT ROWID""",
    """CREATE TABLE IF NOT EXISTS segment_hours (segment TEXT, hour INTEGER, messages INTEGER, digest INTEGER,
        PRIMARY KEY (segment, hour)) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS segment_hours_by_hour ON segment_hours (hour)",
    # See nodes.storage.segments.blocks.
    "CREATE TABLE IF NOT EXISTS blocks (name TEXT PRIMARY KEY, header BLOB, packed BLOB)",
    # See nodes.storage.archive.slots. `name` is the object in the last manifest, and `listed` the one in `segments`.
    """CREATE TABLE IF NOT EXISTS slots (number INTEGER PRIMARY KEY, name TEXT NOT NULL, pending BLOB,
        listed TEXT NOT NULL DEFAULT '', kept BLOB, moving INTEGER NOT NULL DEFAULT 0)""",
    "CREATE INDEX IF NOT EXISTS pending_slots ON slots (number) WHERE pending IS NOT NULL",
    # No query needs these two. They are second copies, by which SQLite's integrity check finds damage.
    "CREATE INDEX IF NOT EXISTS meta_copy ON meta (value)",
    "CREATE INDEX IF NOT EXISTS addresses_copy ON incarnations (address)",
)
# Columns of SCHEMA that journals of earlier versions lack: table, name and type.
ADDED_COLUMNS = (("messages", "arrived_ms", "INTEGER NOT NULL DEFAULT 0"), ("incarnations", "guard", "INTEGER"))

ARCHIVED_ARRIVAL = "archived_arrival"  # in `meta`: the highest arrival number of a message that moved to the archive
RECORD = ", ".join(Record._fields)  # columns in the order of the members of Record
IN_LIST = "IN (SELECT value FROM json_each(?))"  # for any number of values; see `as_list`
NEAR_ROWS = 50  # see `select_among`

_SET_META = "INSERT OR REPLACE INTO meta VALUES (?, ?)"
_ADVANCE = "UPDATE incarnations SET upto = ?, guard = incarnation - ? WHERE number = ?"
_ROWS_AT_ONCE = (100, 10, 1)  # few distinct statements; old versions of SQLite take 999 parameters

_IN_SYNC = msgspec.json.Decoder(InSyncSet)

Content = TypeVar("Content", Message, Record)


class Version(NamedTuple):
    """The number of an incarnation in this file, and its entry of the version vector."""

    number: int
    upto: int


def meta(connection: sqlite3.Connection) -> dict[str, str]:
    """Read the table meta."""
    return dict(connection.execute("SELECT name, value FROM meta").fetchall())


def set_meta(connection: sqlite3.Connection, values: Mapping[str, str]) -> None:
    """Write into the table meta."""
    connection.executemany(_SET_META, values.items())


def raise_format(connection: sqlite3.Connection, needed: str) -> None:
    """Keep programs that cannot read a format from opening the journal."""
    connection.execute("UPDATE meta SET value = ? WHERE name = 'format' AND value < ?", (needed, needed))


def in_sync_set(connection: sqlite3.Connection) -> InSyncSet | None:
    """Read the last in-sync set that was stored, or None."""
    text = meta(connection).get("in_sync")
    return _IN_SYNC.decode(text) if text else None


def vector(connection: sqlite3.Connection) -> dict[int, int]:
    """Read the version vector."""
    return dict(connection.execute("SELECT incarnation, upto FROM incarnations WHERE upto"))


def add_incarnation(connection: sqlite3.Connection, incarnation: int, address: str = "") -> Version:
    """Add an incarnation if it is missing; return its number and entry of the version vector."""
    connection.execute(
        "INSERT OR IGNORE INTO incarnations (incarnation, guard, address) VALUES (?, ?, ?)",
        (incarnation, incarnation, address),
    )
    query = "SELECT number, upto FROM incarnations WHERE incarnation = ?"
    return Version(*connection.execute(query, (incarnation,)).fetchone())


def new_incarnation(connection: sqlite3.Connection, address: str, draw: Callable[[Collection[int]], int]) -> int:
    """Draw an incarnation that is not in the file yet, and store it."""
    known = {incarnation for (incarnation,) in connection.execute("SELECT incarnation FROM incarnations")}
    while (incarnation := draw(known)) in known:
        pass
    add_incarnation(connection, incarnation, address)
    return incarnation


def advance(connection: sqlite3.Connection, versions: Iterable[Version]) -> None:
    """Write entries of the version vector."""
    connection.executemany(_ADVANCE, [(upto, upto, number) for number, upto in versions])


def last_arrival(connection: sqlite3.Connection) -> int:
    """Read the highest arrival number that was given."""
    row = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = 'messages'").fetchone()
    return int(row[0]) if row else 0


def draw_arrivals(connection: sqlite3.Connection, count: int) -> range:
    """Take the next arrival numbers for messages that get no rows."""
    last = last_arrival(connection) + count
    if not connection.execute("UPDATE sqlite_sequence SET seq = ? WHERE name = 'messages'", (last,)).rowcount:
        connection.execute("INSERT INTO sqlite_sequence VALUES ('messages', ?)", (last,))
    return range(last - count + 1, last + 1)


def checked(content: Content, crc: int) -> Content:
    """Return a message or record that was read; raises UnusableError when its checksum is wrong."""
    # The checksum does not tell an empty text from an empty value of another type.
    if crc != checksum_of(content.id, content.msg, content.fields) or type(content.fields) is not str:
        raise UnusableError(f"the message {content.id} is damaged")
    return content


def as_list(values: Iterable[str]) -> str:
    """The parameter of IN_LIST."""
    return msgspec.json.encode(list(values)).decode()


def select_among(connection: sqlite3.Connection, query: str, values: Collection[str]) -> list[Any]:
    """Select the rows whose column has one of the values. `query` selects it first, and ends with `WHERE column`.

    New ids and keys ascend, so few rows lie within their range. A range scan is then quicker than a lookup per value.
    """
    if len(values) > NEAR_ROWS:
        near = connection.execute(f"{query} BETWEEN ? AND ? LIMIT ?", (min(values), max(values), NEAR_ROWS)).fetchall()
        if len(near) < NEAR_ROWS:
            wanted = set(values) if near else ()
            return [row for row in near if row[0] in wanted]
    return connection.execute(f"{query} {IN_LIST}", (as_list(values),)).fetchall()


def insert_many(connection: sqlite3.Connection, insert: str, rows: Sequence[Sequence[object]]) -> tuple[int, int]:
    """Complete an INSERT statement with the VALUES of some rows; returns how many were inserted, and the last rowid.

    Each statement takes many rows, because Python has to regain the interpreter lock after it.
    """
    inserted = start = last_rowid = 0
    for count in _ROWS_AT_ONCE:
        while start + count <= len(rows):
            values = list(itertools.chain.from_iterable(rows[start : start + count]))
            cursor = connection.execute(_with_values(insert, len(rows[0]), count), values)
            if cursor.rowcount:
                inserted, last_rowid = inserted + cursor.rowcount, cursor.lastrowid or 0
            start += count
    return inserted, last_rowid


@functools.cache
def _with_values(insert: str, width: int, count: int) -> str:
    return f"{insert} VALUES " + ", ".join([f"({', '.join('?' * width)})"] * count)
