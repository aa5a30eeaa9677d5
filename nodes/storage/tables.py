"""The tables of an SQLite journal: their schema, the writer's cache of them, and reads of messages.

A search is a scan of the messages in the order of their ids, in windows, with a deadline. Each window is filtered
twice. SQLite first drops the messages that cannot match, which it does faster than Python. Then
`common.protocol.search` compares the others, because SQLite ignores the case of ASCII letters only.
"""

import re
import sqlite3
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

import msgspec

from common import ids
from common.ids import last_id
from common.protocol.content import Message, canonical, content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES
from common.protocol.replication import HourDigest, InSyncSet, Record
from common.protocol.search import Search, matcher
from nodes.storage.database import UnusableError
from nodes.storage.values import HOUR_MS, Matches, checksum, hour_of

FIRST_WINDOW = 64  # messages; 64 of the longest texts in another alphabet take 0.1 s
LARGEST_WINDOW = 8_192  # messages; bounds the time that a sudden change of their lengths can cost
WINDOW_S = 0.02  # time for one window: between two looks at the clock

# A journal names the lowest format whose programs can read it. A new table does not raise it, nor does a new column,
# which `opening` has to add to existing journals.
FORMAT = "3"
ERASURE_FORMAT = "4"  # of a journal with an erasure: programs of format 3 would store its message again

SCHEMA = (
    "CREATE TABLE IF NOT EXISTS meta (name TEXT PRIMARY KEY, value TEXT) WITHOUT ROWID",
    # `number` represents the incarnation in the other tables; `address` is the node that drew it, "" if unknown; `upto`
    # is its entry of the version vector; `seal` is `incarnation - upto` unless the row is damaged.
    """CREATE TABLE IF NOT EXISTS incarnations (number INTEGER PRIMARY KEY, incarnation INTEGER NOT NULL UNIQUE,
        address TEXT NOT NULL DEFAULT '', upto INTEGER NOT NULL DEFAULT 0, seal INTEGER)""",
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
    # No query needs these two. They are second copies, by which SQLite's integrity check finds damage.
    "CREATE INDEX IF NOT EXISTS meta_copy ON meta (value)",
    "CREATE INDEX IF NOT EXISTS addresses_copy ON incarnations (address)",
)
# Columns of SCHEMA that journals of earlier versions lack: table, name and type.
ADDED_COLUMNS = (("messages", "arrived_ms", "INTEGER NOT NULL DEFAULT 0"), ("incarnations", "seal", "INTEGER"))

# Columns in the order of the members of Record, and of Message; readers do not get the key of a message.
RECORD = ", ".join(Record._fields)
MESSAGE = ", ".join({"key": "''", "node": "coalesce(address, '')"}.get(name, name) for name in Message._fields)

_SET_META = "INSERT OR REPLACE INTO meta VALUES (?, ?)"
_ADVANCE = "UPDATE incarnations SET upto = ?, seal = incarnation - ? WHERE number = ?"
_HOURS = """SELECT hour, messages, digest FROM hours WHERE hour >= :first AND hour <= :last UNION ALL
    SELECT :last, -count(*), -coalesce(sum(crc), 0) FROM messages WHERE id > :until AND id <= :end"""
_KNOWN = """SELECT id FROM messages WHERE id >= :first AND id <= :last UNION ALL
    SELECT id FROM superseded WHERE id >= :first AND id <= :last UNION ALL
    SELECT id FROM twins WHERE id >= :first AND id <= :last"""
_READ = f"SELECT {MESSAGE}, crc, arrival FROM messages LEFT JOIN incarnations ON number = origin WHERE "  # noqa: S608
END_OF_WINDOW = "SELECT id FROM messages WHERE id > ? AND id < ? ORDER BY id {} LIMIT 1 OFFSET ?"
_NO_TEXT = re.compile(r"true|false|-?[0-9.e+-]+")  # a folded value that may stand for a boolean or a number

_IN_SYNC = msgspec.json.Decoder(InSyncSet)

Content = TypeVar("Content", Message, Record)


class Version(NamedTuple):
    """The number of an incarnation in this file, and its entry of the version vector."""

    number: int
    upto: int


@dataclass(slots=True)
class Change:
    """The effect of a transaction on the Contents.

    Attributes:
        removed: the ids of messages that left the log.
        announced: the ids in erasure records that were stored.
    """

    last_arrival: int
    expiring: bool
    swept: str = ""
    versions: dict[int, Version] = field(default_factory=dict)
    last_twin: str = ""
    expired: dict[int, int] = field(default_factory=dict)
    erased: set[str] = field(default_factory=set)
    announced: set[str] = field(default_factory=set)
    removed: list[str] = field(default_factory=list)


@dataclass(slots=True)
class Contents:
    """The part of the tables that the writer caches in memory; updated after a commit, never before.

    Attributes:
        versions: the incarnations.
        last_arrival: the highest arrival number that was given.
        last_twin: no id in the table `twins` is higher.
        expired: for each origin, the last sequence number that retention has removed.
        expiring: a cut-off is pending.
        erased: the ids of all erased messages.
        unannounced: those that were erased by their key, and that no erasure record names yet.
        superseded: the ids that earlier versions merged into other messages.
        old_floor: the highest id that the local retention of an earlier version has removed.
        swept: the id at which a pending cut-off continues, so that it does not scan the messages that stay again.
    """

    versions: dict[int, Version]
    last_arrival: int
    last_twin: str
    expired: dict[int, int]
    expiring: bool
    erased: set[str]
    unannounced: set[str]
    superseded: frozenset[str]
    old_floor: str
    swept: str = ""

    def apply(self, change: Change) -> None:
        """Update the cache after a commit."""
        self.versions.update(change.versions)
        self.last_arrival, self.expiring, self.swept = change.last_arrival, change.expiring, change.swept
        self.last_twin = max(change.last_twin, self.last_twin)
        for origin, upto in change.expired.items():
            self.expired[origin] = max(upto, self.expired.get(origin, 0))
        if change.erased:
            self.unannounced = (self.unannounced | (change.erased - self.erased)) - change.announced
            self.erased |= change.erased


def contents(connection: sqlite3.Connection) -> Contents:
    """Read the part of the tables that the writer caches."""
    rows = connection.execute("SELECT incarnation, number, upto FROM incarnations")
    last = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = 'messages'").fetchone()
    announced = {message_id for (message_id,) in connection.execute("SELECT id FROM erasures")}
    keyed = {message_id for (message_id,) in connection.execute("SELECT id FROM erased_keys")}
    return Contents(
        versions={incarnation: Version(number, upto) for incarnation, number, upto in rows},
        last_arrival=last[0] if last else 0,
        last_twin=connection.execute("SELECT coalesce(max(id), '') FROM twins").fetchone()[0],
        expired=dict(connection.execute("SELECT target, max(upto) FROM cutoffs GROUP BY target")),
        expiring=bool(connection.execute("SELECT 1 FROM cutoffs WHERE pending").fetchone()),
        erased=announced | keyed,
        unannounced=keyed - announced,
        superseded=frozenset(message_id for (message_id,) in connection.execute("SELECT id FROM superseded")),
        old_floor=meta(connection).get("old_floor", ""),
    )


def meta(connection: sqlite3.Connection) -> dict[str, str]:
    """Read the table meta."""
    return dict(connection.execute("SELECT name, value FROM meta").fetchall())


def set_meta(connection: sqlite3.Connection, values: Mapping[str, str]) -> None:
    """Write into the table meta."""
    connection.executemany(_SET_META, values.items())


def in_sync_set(connection: sqlite3.Connection) -> InSyncSet | None:
    """Read the last in-sync set that was stored, or None."""
    text = meta(connection).get("in_sync")
    return _IN_SYNC.decode(text) if text else None


def add_incarnation(connection: sqlite3.Connection, incarnation: int, address: str = "") -> Version:
    """Add an incarnation if it is missing; return its number and entry of the version vector."""
    connection.execute(
        "INSERT OR IGNORE INTO incarnations (incarnation, seal, address) VALUES (?, ?, ?)",
        (incarnation, incarnation, address),
    )
    query = "SELECT number, upto FROM incarnations WHERE incarnation = ?"
    return Version(*connection.execute(query, (incarnation,)).fetchone())


def advance(connection: sqlite3.Connection, versions: Iterable[Version]) -> None:
    """Write entries of the version vector."""
    connection.executemany(_ADVANCE, [(upto, upto, number) for number, upto in versions])


def hours(connection: sqlite3.Connection, from_hour: int, until: str) -> dict[int, HourDigest]:
    """See SqliteJournal.hours; messages above `until` in its hour are subtracted, in the same snapshot."""
    last = hour_of(until)
    bounds = {"first": from_hour, "last": last, "until": until, "end": last_id((last + 1) * HOUR_MS - 1)}
    found: dict[int, HourDigest] = {}
    for hour, messages, crcs in connection.execute(_HOURS, bounds):
        sums = found.get(hour, HourDigest(hour, 0, 0))
        found[hour] = HourDigest(hour, sums.messages + messages, sums.digest + crcs)
    return {hour: sums for hour, sums in found.items() if sums.messages > 0}


def message_count(connection: sqlite3.Connection) -> int:
    """The number of messages."""
    return int(connection.execute("SELECT coalesce(sum(messages), 0) FROM hours").fetchone()[0])


def lacking(connection: sqlite3.Connection, entries: Sequence[Message]) -> list[Message]:
    """See SqliteJournal.lacking."""
    ids = [entry.id for entry in entries]
    bounds = {"first": min(ids, default=""), "last": max(ids, default="")}
    known = {message_id for (message_id,) in connection.execute(_KNOWN, bounds)}
    return [entry for entry in entries if entry.id not in known]


# Reads of messages


def checked(content: Content, crc: int) -> Content:
    """Return a message or record that was read; raises UnusableError when its checksum is wrong."""
    # The checksum does not tell an empty text from an empty value of another type.
    if crc != checksum(content) or type(content.fields) is not str:
        raise UnusableError(f"the message {content.id} is damaged")
    return content


def read(connection: sqlite3.Connection, after: str, before: str, limit: int, *, newest_first: bool) -> Matches:
    """See SqliteJournal.read."""
    order = "DESC" if newest_first else "ASC"
    rows = connection.execute(f"{_READ} id > ? AND id < ? ORDER BY id {order} LIMIT ?", (after, before, limit))
    found, _, full = _page(rows)
    return Matches(found, found[-1].id if full or len(found) == limit else None)


def get(connection: sqlite3.Connection, message_ids: Sequence[str]) -> list[Message]:
    """The stored messages with these ids, in id order."""
    rows = connection.execute(f"{_READ} id IN ({', '.join('?' * len(message_ids))}) ORDER BY id", message_ids)
    return [checked(Message._make(row[:-2]), row[-2]) for row in rows]


def newest_bound(connection: sqlite3.Connection, count: int) -> str:
    """The id of the message just below the newest `count` ones, or ""."""
    row = connection.execute("SELECT id FROM messages ORDER BY id DESC LIMIT 1 OFFSET ?", (count,)).fetchone()
    return str(row[0]) if row else ""


def arrivals(connection: sqlite3.Connection, after: int, upto: int) -> tuple[list[Message], int]:
    """See SqliteJournal.arrivals."""
    query = f"{_READ} arrival > ? AND arrival <= ? ORDER BY arrival LIMIT ?"
    found, last, full = _page(connection.execute(query, (after, upto, PAGE_MESSAGES)))
    return found, last if full or len(found) == PAGE_MESSAGES else upto


def _page(rows: Iterable[tuple[Any, ...]]) -> tuple[list[Message], int, bool]:
    """The messages up to the one that reaches PAGE_BYTES, the arrival of the last one, and whether one reached it."""
    found, used_bytes, arrival = list[Message](), 0, 0
    for row in rows:
        message, arrival = checked(Message._make(row[:-2]), row[-2]), row[-1]
        found.append(message)
        used_bytes += content_bytes(message)
        if used_bytes >= PAGE_BYTES:
            return found, arrival, True
    return found, arrival, False


def search(
    connection: sqlite3.Connection,
    wanted: Search,
    after: str,
    before: str,
    limit: int,
    *,
    ends_s: float,
    newest_first: bool,
    clock: Callable[[], float] = time.monotonic,
) -> Matches:
    """See SqliteJournal.read.

    Args:
        connection: to the journal.
        wanted: the search.
        after: exclusive lower bound of the ids.
        before: exclusive upper bound.
        limit: limit on the messages that are found.
        ends_s: when to end, in the time of `clock`; the first window is always read.
        newest_first: descending order.
        clock: seconds from any start.
    """
    order = "DESC" if newest_first else "ASC"
    condition, values = condition_of(wanted)
    query, found, used_bytes = f"{_READ} id > ? AND id < ? AND {condition} ORDER BY id {order}", list[Message](), 0
    size, now_s = FIRST_WINDOW, clock()
    while True:
        row = connection.execute(END_OF_WINDOW.format(order), (after, before, size - 1)).fetchone()
        end = row[0] if row else None
        rows = connection.execute(query, (*_bounds(after, before, end, order), *values))
        for entry in filter(matcher(wanted).matches, (checked(Message._make(row[:-2]), row[-2]) for row in rows)):
            found.append(entry)
            used_bytes += content_bytes(entry)
            if len(found) == limit or used_bytes >= PAGE_BYTES:
                return Matches(found, entry.id)
        began_s, now_s = now_s, clock()
        if end is None or now_s > ends_s:
            return Matches(found, end)
        after, before = (after, end) if newest_first else (end, before)
        size = next_size(size, now_s - began_s)


def next_size(size: int, took_s: float) -> int:
    """The size of the next window, so that it takes about WINDOW_S: long texts and other alphabets take longer."""
    likely = int(size * WINDOW_S / max(took_s, 1e-6))
    return min(max(min(likely, 4 * size), 1), LARGEST_WINDOW)


def _bounds(after: str, before: str, end: str | None, order: str) -> tuple[str, str]:
    """The exclusive bounds of a window up to the id `end`, or of the last one."""
    if end is None:
        return after, before
    return (ids.previous(end), before) if order == "DESC" else (after, f"{end}~")  # ~ is above all of an id


def condition_of(wanted: Search) -> tuple[str, list[str]]:
    """An SQL condition that holds for every message that can match, and its parameters."""
    folded = matcher(wanted)
    parts, values = ["1"], list[str]()
    if folded.contains:
        parts.append(_may_have("msg", [folded.contains], values))
    for name, value in folded.fields:
        start = f"{canonical(name)}:".lower()  # the whole column is compared in lower case, and names exactly below
        forms = [start + canonical(value)]
        if _NO_TEXT.fullmatch(value):  # so JSON may also have it without quotes
            forms.append(start + value)
        parts.append(_may_have("fields", forms, values))
    return " AND ".join(parts), values


def _may_have(column: str, parts: Sequence[str], values: list[str]) -> str:
    """A condition that holds if a column can contain one of some folded texts; adds its parameters to `values`.

    Case folding equals `lower` for ASCII text only, so any other column may match. SQLite counts characters up to the
    first NUL, so a column is ASCII text without NUL if it has as many characters as bytes.
    """
    conditions = [f"length({column}) <> length(CAST({column} AS BLOB))"]
    for part in parts:
        if part.isascii():
            conditions.append(f"instr(lower({column}), ?)")  # LIKE takes a thousand times longer for a repetitive text
            values.append(part)
    return f"({' OR '.join(conditions)})"
