"""The tables of an SQLite journal: their schema, and functions that run statements on a connection.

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
from common.ids import last_id, time_ms
from common.protocol.content import Message, canonical, content_bytes
from common.protocol.messages import PAGE_BYTES, PAGE_MESSAGES
from common.protocol.replication import ERASURE, HourDigest, InSyncSet, Record
from common.protocol.search import Search, matcher
from nodes.storage.database import UnusableError
from nodes.storage.values import HOUR_MS, KEY_S, LOAD_BYTES, Claim, Matches, Range, checksum, decide, digest, hour_of

SHORT_RECORDS = 64  # limits of a commit in the event loop's thread, and:
SHORT_CHARACTERS = 65_536  # characters of its records
EXPIRE_MESSAGES = 1_000  # limits of messages that one transaction removes, so that commits get in between, and:
EXPIRE_CHARACTERS = 1_000_000  # characters of their texts
KEPT_KEY_S = 7 * KEY_S  # how long a key is kept while a replica is away, whose records may have the same key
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
    # is its entry of the version vector.
    """CREATE TABLE IF NOT EXISTS incarnations (number INTEGER PRIMARY KEY, incarnation INTEGER NOT NULL UNIQUE,
        address TEXT NOT NULL DEFAULT '', upto INTEGER NOT NULL DEFAULT 0)""",
    # A column for each member of Record. AUTOINCREMENT: arrival numbers are never reused after deletions, because
    # followers remember the last one that they have read.
    """CREATE TABLE IF NOT EXISTS messages (arrival INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL UNIQUE,
        msg TEXT NOT NULL, key TEXT, origin INTEGER NOT NULL, sequence INTEGER, crc INTEGER NOT NULL,
        term INTEGER NOT NULL DEFAULT 0, fields TEXT NOT NULL DEFAULT '')""",
    "CREATE INDEX IF NOT EXISTS messages_by_origin ON messages (origin, sequence)",
    # Records whose message was already stored by another record.
    """CREATE TABLE IF NOT EXISTS aliases (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        term INTEGER NOT NULL, PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS aliases_by_id ON aliases (id)",
    """CREATE TABLE IF NOT EXISTS keys (key TEXT PRIMARY KEY, id TEXT, digest TEXT, made_s REAL,
        term INTEGER NOT NULL DEFAULT 0) WITHOUT ROWID""",
    "CREATE INDEX IF NOT EXISTS keys_by_age ON keys (made_s)",
    # Ids of messages that were removed because another message owns their key.
    "CREATE TABLE IF NOT EXISTS superseded (id TEXT PRIMARY KEY) WITHOUT ROWID",
    # Records that erase a message. Retention keeps them, because a backup of any age may have the message.
    """CREATE TABLE IF NOT EXISTS erasures (origin INTEGER, sequence INTEGER, id TEXT NOT NULL,
        PRIMARY KEY (origin, sequence)) WITHOUT ROWID""",
    # The digest is the sum of the checksums: below 2**63 for up to 2**31 messages.
    """CREATE TABLE IF NOT EXISTS hours (hour INTEGER PRIMARY KEY, messages INTEGER NOT NULL,
        digest INTEGER NOT NULL)""",
)

# Columns in the order of the members of Record, and of Message; readers do not get the key of a message.
_RECORD = ", ".join(Record._fields)
_ALIAS = ", ".join(f"a.{name}" if name in ("sequence", "term") else f"m.{name}" for name in Record._fields)
_ERASURE = ", ".join(
    {"sequence": "sequence", "id": "id", "key": "NULL", "term": str(ERASURE)}.get(name, "''") for name in Record._fields
)
MESSAGE = ", ".join({"key": "''", "node": "coalesce(address, '')"}.get(name, name) for name in Message._fields)

_SET_META = "INSERT OR REPLACE INTO meta VALUES (?, ?)"
_ADVANCE = "UPDATE incarnations SET upto = ? WHERE number = ?"
_NAME_NODE = """INSERT INTO incarnations (address, incarnation) VALUES (?, ?)
    ON CONFLICT (incarnation) DO UPDATE SET address = excluded.address"""
_INSERT = f"""INSERT INTO messages ({_RECORD}, origin, crc) VALUES ({"?, " * len(Record._fields)} ?, ?)
    ON CONFLICT (id) DO NOTHING"""  # noqa: S608 (the names are those of our types, also below)
_INSERTED = "SELECT id, origin, sequence, crc FROM messages WHERE arrival > ?"
_COMPLETE_KEY = "UPDATE messages SET key = ?, term = ? WHERE id = ? AND key IS NULL"
_ADD_HOUR = """INSERT INTO hours VALUES (?, ?, ?)
    ON CONFLICT (hour) DO UPDATE SET messages = messages + excluded.messages, digest = digest + excluded.digest"""
_REMEMBER_KEY = "INSERT OR REPLACE INTO keys VALUES (?, ?, ?, ?, ?)"
_KEY_OF = "SELECT key FROM keys WHERE made_s = ? AND id = ?"
_FORGET_DIGEST = "UPDATE keys SET digest = '' WHERE id = :id AND key = (SELECT key FROM messages WHERE id = :id)"
_FIND_KEY = "SELECT id, digest, term FROM keys WHERE key = ? AND made_s >= ?"
_LOAD = f"""WITH found AS (SELECT number FROM incarnations WHERE incarnation = :origin)
    SELECT {_RECORD}, crc FROM messages
    WHERE origin = (SELECT number FROM found) AND sequence > :after AND sequence <= :upto UNION ALL
    SELECT {_ALIAS}, crc FROM aliases AS a JOIN messages AS m USING (id)
    WHERE a.origin = (SELECT number FROM found) AND a.sequence > :after AND a.sequence <= :upto UNION ALL
    SELECT {_ERASURE}, NULL FROM erasures
    WHERE origin = (SELECT number FROM found) AND sequence > :after AND sequence <= :upto
    ORDER BY sequence LIMIT :limit"""  # noqa: S608
_YIELD_ALIASES = "UPDATE aliases SET id = ?, term = ? WHERE id = ?"
_YIELD = """INSERT OR IGNORE INTO aliases SELECT origin, sequence, ?, ? FROM messages
    WHERE id = ? AND sequence IS NOT NULL"""
_ALIAS_OF_OWNER = "INSERT OR IGNORE INTO aliases SELECT ?, ?, id, term FROM keys WHERE key = ?"
_HOURS = """SELECT hour, messages, digest FROM hours WHERE hour >= :first AND hour <= :last UNION ALL
    SELECT :last, -count(*), -coalesce(sum(crc), 0) FROM messages WHERE id > :until AND id <= :end"""
_KNOWN = """SELECT id FROM messages WHERE id >= :first AND id <= :last UNION ALL
    SELECT id FROM superseded WHERE id >= :first AND id <= :last"""
_SUPERSEDED = "SELECT id FROM superseded WHERE id >= ? AND id <= ?"
_USED_BYTES = """SELECT (page_count - freelist_count) * page_size
    FROM pragma_page_count, pragma_freelist_count, pragma_page_size"""
_KEY_BYTES = """SELECT (SELECT count(*) FROM keys) * coalesce(avg(50 + length(id || digest || key || key)), 0)
    FROM (SELECT * FROM keys LIMIT 1000)"""
_OLDEST = "SELECT id, crc, length(msg) FROM messages WHERE id <= ? ORDER BY id LIMIT ?"
_READ = f"SELECT {MESSAGE}, crc, arrival FROM messages LEFT JOIN incarnations ON number = origin WHERE "  # noqa: S608
NEWEST = f"SELECT {_RECORD}, crc, arrival FROM messages WHERE arrival < ? ORDER BY arrival DESC"  # noqa: S608
END_OF_WINDOW = "SELECT id FROM messages WHERE id > ? AND id < ? ORDER BY id {} LIMIT 1 OFFSET ?"
_NO_TEXT = re.compile(r"true|false|-?[0-9.e+-]+")  # a folded value that may stand for a boolean or a number

_IN_SYNC = msgspec.json.Decoder(InSyncSet)

Content = TypeVar("Content", Message, Record)


class Version(NamedTuple):
    """The number of an incarnation in this file, and its entry of the version vector."""

    number: int
    upto: int


class Change(NamedTuple):
    """The effect of a transaction: messages inserted or removed, and new values for Contents."""

    messages: int
    versions: Mapping[int, Version] = {}
    last_arrival: int = 0
    floor: str = ""
    superseded: str = ""
    in_sync: InSyncSet | None = None
    erased: frozenset[str] = frozenset()
    removed: Sequence[str] = ()


@dataclass(slots=True)
class Contents:
    """The part of the tables that the writer caches in memory; updated after a commit, never before.

    Attributes:
        versions: the incarnations.
        last_arrival: the highest arrival number that was given.
        floor: the highest id that retention removed.
        superseded: no id in the table `superseded` is higher.
        listed: the number of listed replicas in the last in-sync set that was committed since the opening.
        erased: the ids of all erased messages.
    """

    versions: dict[int, Version]
    last_arrival: int
    floor: str
    superseded: str = ""
    listed: int = 0
    erased: set[str] = field(default_factory=set)

    def apply(self, change: Change) -> None:
        """Update the cache after a commit."""
        self.versions.update(change.versions)
        self.last_arrival = max(change.last_arrival, self.last_arrival)
        self.floor = max(change.floor, self.floor)
        self.superseded = max(change.superseded, self.superseded)
        self.erased |= change.erased
        if change.in_sync:
            self.listed = len(change.in_sync.listed)


def contents(connection: sqlite3.Connection) -> Contents:
    """Read the part of the tables that the writer caches."""
    rows = connection.execute("SELECT incarnation, number, upto FROM incarnations")
    versions = {incarnation: Version(number, upto) for incarnation, number, upto in rows}
    last = connection.execute("SELECT seq FROM sqlite_sequence WHERE name = 'messages'").fetchone()
    (superseded,) = connection.execute("SELECT coalesce(max(id), '') FROM superseded").fetchone()
    erased = {message_id for (message_id,) in connection.execute("SELECT id FROM erasures")}
    return Contents(versions, last[0] if last else 0, meta(connection).get("floor", ""), superseded, erased=erased)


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


def store(
    connection: sqlite3.Connection,
    cache: Contents,
    ranges: Sequence[Range],
    in_sync: InSyncSet | None,
    now_s: float,
    *,
    key_s: float = KEY_S,
) -> Change:
    """Insert records, advance the vector, and write the in-sync set; see SqliteJournal.commit.

    If any record has a key, all keys are forgotten that were made `key_s` before it, and before `now_s`: a clock that
    is wrong, or records that are old, must not make a journal forget a key that is still in use.
    """
    versions: dict[int, Version] = {}
    new: list[tuple[int, Record]] = []  # each record with the number of its origin
    for part in ranges:
        number, upto = (
            versions.get(part.origin) or cache.versions.get(part.origin) or add_incarnation(connection, part.origin)
        )
        new += [(number, record) for record in part.records if record.sequence > upto]
        versions[part.origin] = Version(number, max(upto, part.upto))
    connection.executemany(_ADVANCE, [(upto, number) for number, upto in versions.values()])
    erased = frozenset(_erase(connection, number, record) for number, record in new if record.term == ERASURE)
    if erased or cache.erased:
        new = [one for one in new if one[1].id not in erased and one[1].id not in cache.erased]
    superseded: dict[str, Claim] = {}
    yielding: list[tuple[int, Record]] = []
    if keyed := [record for _, record in new if record.key]:
        oldest_s = min(now_s, *(time_ms(record.id) / 1_000 for record in keyed))
        connection.execute("DELETE FROM keys WHERE made_s < ?", (oldest_s - key_s,))
        superseded = _claim(connection, keyed)
    if superseded or any(record.id <= cache.superseded for _, record in new):
        bounds = (min(record.id for _, record in new), max(record.id for _, record in new))
        removed = {message_id for (message_id,) in connection.execute(_SUPERSEDED, bounds)}
        yielding = [one for one in new if one[1].id in removed]
        new = [one for one in new if one[1].id not in removed]
    if in_sync:
        set_meta(connection, {"in_sync": msgspec.json.encode(in_sync).decode()})
        connection.executemany(_NAME_NODE, [(one.address, one.incarnation) for one in in_sync.members])
    messages, last_arrival = _insert(connection, cache, new)
    connection.executemany(_ALIAS_OF_OWNER, [(number, record.sequence, record.key) for number, record in yielding])
    return Change(
        messages,
        versions,
        last_arrival,
        superseded=max(superseded, default=""),
        in_sync=in_sync,
        erased=erased,
        removed=[*erased, *superseded],
    )


def add_incarnation(connection: sqlite3.Connection, incarnation: int, address: str = "") -> Version:
    """Add an incarnation if it is missing; return its number and entry of the version vector."""
    connection.execute(
        "INSERT OR IGNORE INTO incarnations (incarnation, address) VALUES (?, ?)", (incarnation, address)
    )
    query = "SELECT number, upto FROM incarnations WHERE incarnation = ?"
    return Version(*connection.execute(query, (incarnation,)).fetchone())


def _claim(connection: sqlite3.Connection, keyed: Iterable[Record]) -> dict[str, Claim]:
    """Store the keys of records, and remove messages whose key belongs to another one.

    Returns, by the id of each removed message, the claim that stays.
    """
    superseded: dict[str, Claim] = {}
    for record in keyed:
        row = connection.execute(_FIND_KEY, (record.key, 0)).fetchone()
        claim = Claim(record.id, digest(record), record.term)
        claim, loser = decide(Claim(*row) if row else None, claim)
        if claim != row:
            made_s = time_ms(claim.message_id) / 1_000
            connection.execute(_REMEMBER_KEY, (record.key, claim.message_id, claim.digest, made_s, claim.term))
        if loser:
            superseded.pop(claim.message_id, None)
            superseded[loser] = claim
            connection.execute("DELETE FROM superseded WHERE id = ?", (claim.message_id,))
    for message_id, owner in superseded.items():
        _supersede(connection, message_id, owner)
    return superseded


def _supersede(connection: sqlite3.Connection, message_id: str, owner: Claim) -> None:
    """Remove a message permanently, because another one owns its key; its records become aliases of that one."""
    connection.execute(_YIELD_ALIASES, (owner.message_id, owner.term, message_id))
    connection.execute(_YIELD, (owner.message_id, owner.term, message_id))
    _remove(connection, message_id)
    connection.execute("INSERT OR IGNORE INTO superseded VALUES (?)", (message_id,))


def _erase(connection: sqlite3.Connection, origin: int, record: Record) -> str:
    """Store an erasure, and remove its message; returns its id.

    The key of the message stays taken, so that a retry stores nothing, but loses the hash from which a short text could
    be guessed.
    """
    connection.execute("INSERT INTO erasures VALUES (?, ?, ?)", (origin, record.sequence, record.id))
    made_s = time_ms(record.id) / 1_000
    connection.execute(_FORGET_DIGEST, {"id": record.id})
    if record.key:
        connection.execute("INSERT OR IGNORE INTO keys VALUES (?, ?, '', ?, 0)", (record.key, record.id, made_s))
    connection.execute("DELETE FROM aliases WHERE id = ?", (record.id,))
    _remove(connection, record.id)
    set_meta(connection, {"format": ERASURE_FORMAT})
    return record.id


def _remove(connection: sqlite3.Connection, message_id: str) -> None:
    _count(connection, connection.execute("SELECT id, crc FROM messages WHERE id = ?", (message_id,)).fetchall(), -1)
    connection.execute("DELETE FROM messages WHERE id = ?", (message_id,))


def _insert(connection: sqlite3.Connection, cache: Contents, new: Sequence[tuple[int, Record]]) -> tuple[int, int]:
    """Insert records above the floor, or aliases if their ids exist.

    Returns: the number of inserted messages, and the number of the last arrival.
    """
    new = [one for one in new if one[1].id > cache.floor] if cache.floor else new
    rows = [record + (number, checksum(record)) for number, record in new]  # noqa: RUF005 (a fifth faster)
    count = connection.executemany(_INSERT, rows).rowcount if rows else 0
    if count == len(rows):
        _count(connection, [(record.id, row[-1]) for (_, record), row in zip(new, rows, strict=True)])
    else:  # a message whose id exists keeps its content, but one that was stored without its key gets it
        inserted = connection.execute(_INSERTED, (cache.last_arrival,)).fetchall()
        _count(connection, [(message_id, crc) for message_id, _, _, crc in inserted])
        stored = {(origin, sequence) for _, origin, sequence, _ in inserted}
        known = [(number, record) for number, record in new if (number, record.sequence) not in stored]
        aliases = [(number, record.sequence, record.id, record.term) for number, record in known]
        connection.executemany("INSERT OR IGNORE INTO aliases VALUES (?, ?, ?, ?)", aliases)
        keys = [(record.key, record.term, record.id) for _, record in known if record.key]
        connection.executemany(_COMPLETE_KEY, keys)
    if count <= 0:
        return 0, cache.last_arrival
    return count, connection.execute("SELECT max(arrival) FROM messages").fetchone()[0]


def _count(connection: sqlite3.Connection, found: Iterable[tuple[str, int]], sign: int = 1) -> None:
    """Add (id, checksum) pairs to the digests of their hours, or subtract them (`sign` -1)."""
    by_time: dict[str, list[int]] = {}
    for message_id, crc in found:  # computes the hour once for all ids of a millisecond
        sums = by_time.setdefault(message_id[:13], [0, 0])
        sums[0] += sign
        sums[1] += sign * crc
    connection.executemany(_ADD_HOUR, [(hour_of(begin), *sums) for begin, sums in by_time.items()])


def load(connection: sqlite3.Connection, origin: int, after: int, upto: int) -> Range:
    """See SqliteJournal.load."""
    bounds = {"origin": origin, "after": after, "upto": upto, "limit": PAGE_MESSAGES}
    records: list[Record] = []
    used_bytes = 0
    for row in connection.execute(_LOAD, bounds):
        record = Record._make(row[:-1])
        if record.term == ERASURE:  # a replica that never gets the message learns its key from this
            found = connection.execute(_KEY_OF, (time_ms(record.id) / 1_000, record.id)).fetchone()
            record = record._replace(key=found[0] if found else None)
        else:
            checked(record, row[-1])
        used_bytes += content_bytes(record)
        if records and used_bytes > LOAD_BYTES:
            return Range(origin, after, records[-1].sequence, tuple(records))
        records.append(record)
    return Range(origin, after, records[-1].sequence if len(records) == PAGE_MESSAGES else upto, tuple(records))


def find_key(connection: sqlite3.Connection, key: str, now_s: float) -> Claim | None:
    """See SqliteJournal.find_key."""
    row = connection.execute(_FIND_KEY, (key, now_s - KEY_S)).fetchone()
    return Claim(*row) if row else None


def hours(connection: sqlite3.Connection, from_hour: int, until: str, floor: str) -> dict[int, HourDigest]:
    """See SqliteJournal.hours; messages above `until` in its hour are subtracted, in the same snapshot."""
    first, last = max(from_hour, hour_of(floor) + 1 if floor else 0), hour_of(until)
    bounds = {"first": first, "last": last, "until": until, "end": last_id((last + 1) * HOUR_MS - 1)}
    found: dict[int, HourDigest] = {}
    for hour, messages, crcs in connection.execute(_HOURS, bounds):
        sums = found.get(hour, HourDigest(hour, 0, 0))
        found[hour] = HourDigest(hour, sums.messages + messages, sums.digest + crcs)
    return {hour: sums for hour, sums in found.items() if sums.messages > 0}


def key_bytes(connection: sqlite3.Connection) -> int:
    """About the bytes that the table `keys` takes with its index."""
    return int(connection.execute(_KEY_BYTES).fetchone()[0])


def message_count(connection: sqlite3.Connection) -> int:
    """The number of messages."""
    return int(connection.execute("SELECT coalesce(sum(messages), 0) FROM hours").fetchone()[0])


def lacking(connection: sqlite3.Connection, floor: str, entries: Sequence[Message]) -> list[Message]:
    """See SqliteJournal.lacking."""
    ids = [entry.id for entry in entries]
    bounds = {"first": min(ids, default=""), "last": max(ids, default="")}
    known = {message_id for (message_id,) in connection.execute(_KNOWN, bounds)}
    return [entry for entry in entries if entry.id > floor and entry.id not in known]


def expire(connection: sqlite3.Connection, until: str, above_bytes: int = 0) -> Change:
    """Remove the first messages up to the id `until`, if the file uses more than `above_bytes`."""
    if above_bytes and connection.execute(_USED_BYTES).fetchone()[0] <= above_bytes:
        return Change(0)
    old: list[tuple[str, int]] = []
    characters = 0
    for message_id, crc, length in connection.execute(_OLDEST, (until, EXPIRE_MESSAGES)):
        old.append((message_id, crc))
        characters += length
        if characters >= EXPIRE_CHARACTERS:
            break
    if not old:
        return Change(0)
    floor = old[-1][0]
    connection.execute("DELETE FROM messages WHERE id <= ?", (floor,))
    connection.execute("DELETE FROM aliases WHERE id <= ?", (floor,))
    connection.execute("DELETE FROM superseded WHERE id <= ?", (floor,))
    _count(connection, old, -1)
    connection.execute("DELETE FROM hours WHERE messages = 0")
    set_meta(connection, {"floor": floor})
    return Change(len(old), floor=floor, removed=[message_id for message_id, _ in old])


def is_short(ranges: Sequence[Range]) -> bool:
    """True for a few small records without keys: storing a key also deletes all expired keys, maybe many."""
    records = [record for one in ranges for record in one.records]
    if len(records) > SHORT_RECORDS or any(record.key for record in records):
        return False
    return sum(len(record.msg) + len(record.fields) for record in records) <= SHORT_CHARACTERS


# Reads of messages


def checked(content: Content, crc: int) -> Content:
    """Return a message or record that was read; raises UnusableError when its checksum is wrong."""
    if crc != checksum(content):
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
