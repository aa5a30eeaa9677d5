"""Reads and writes the small tables of a journal, such as `meta`, and helps with statements that take many values.

An *incarnation* is a random number that identifies one run of a node, as the origin of the records that it accepts. The
*version vector* has the highest stored sequence number of each incarnation. *Arrival numbers* count the messages in the
order in which this journal stored them.
"""

import functools
import itertools
import sqlite3
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

import msgspec

from common.cluster.cluster_ids import ClusterId
from common.protocol.cluster_identity import Certainty
from common.protocol.log_message import Message
from common.protocol.replication import InSyncSet, Lineage, Record
from nodes.storage.db.connections import UnusableError
from nodes.storage.value_types import RECORD_COLUMNS, Absences, checksum_of

ARCHIVED_ARRIVAL = "archived_arrival"  # in `meta`: the highest arrival number of a message that moved to the archive
RECENT_AFTER = "recent_after"  # in `meta`: a retry can repeat only messages with a higher arrival number
CLUSTER_ID, CERTAINTY = "cluster_id", "cluster_id_certainty"  # in `meta`
HOLDER = "cluster_id_holder"  # in `meta`: the address of the node that held this id; a copy of the journal keeps it
INHERITED = "inherited"  # in `meta`: the log began without segments, so only the operator may allow them
SEALING_PEERS = "sealing_peers"  # in `meta`: the other nodes that sealed when they last reported
PEER_TOPICS = "peer_topics"  # in `meta`: the settings of topics that the other nodes have last reported
RECORD = ", ".join(RECORD_COLUMNS)  # in the order of the attributes of Record
IN_LIST = "IN (SELECT value FROM json_each(?))"  # for any number of values; see `as_list`
NEAR_ROWS = 50  # see `select_among`

_SET_META = "INSERT OR REPLACE INTO meta VALUES (?, ?)"
_ADVANCE = "UPDATE incarnations SET upto = ?, guard = incarnation - ? WHERE number = ?"
_PARAMETERS = 999  # limit of old versions of SQLite on one statement
_MANY_ROWS, _FEW_ROWS = 100, 10  # a statement inserts many rows, or up to a few, so that few statements are compiled

_LINEAGE = msgspec.json.Decoder(Lineage)
_IN_SYNC = msgspec.json.Decoder(InSyncSet)

Content = TypeVar("Content", Message, Record)


class Version(NamedTuple):
    """The number of an incarnation in this file, and its entry of the version vector."""

    number: int
    upto: int


def meta(connection: sqlite3.Connection) -> dict[str, str]:
    return dict(connection.execute("SELECT name, value FROM meta").fetchall())


def meta_number(connection: sqlite3.Connection, name: str) -> int:
    """Read a number from the table meta; 0 if it is missing."""
    row = connection.execute("SELECT value FROM meta WHERE name = ?", (name,)).fetchone()
    return int(row[0]) if row else 0


def raise_meta_number(connection: sqlite3.Connection, name: str, number: int) -> None:
    """Write a number into the table meta, unless it has a higher one."""
    if number > meta_number(connection, name):
        set_meta(connection, {name: str(number)})


def set_meta(connection: sqlite3.Connection, values: Mapping[str, str]) -> None:
    connection.executemany(_SET_META, values.items())


def raise_format(connection: sqlite3.Connection, needed: str) -> None:
    """Keep programs that cannot read a format from opening the journal."""
    connection.execute("UPDATE meta SET value = ? WHERE name = 'format' AND value < ?", (needed, needed))


def in_sync_set(connection: sqlite3.Connection) -> InSyncSet | None:
    """Read the last in-sync set that was stored, or None."""
    text = meta(connection).get("in_sync")
    return _IN_SYNC.decode(text) if text else None


def lineage(connection: sqlite3.Connection) -> Lineage:
    """Read the last lineage that was stored."""
    return _LINEAGE.decode(meta(connection).get("lineage", "[]"))


def absences(connection: sqlite3.Connection) -> Absences:
    """Read whose acknowledged records this log may lack."""
    values = meta(connection)
    return Absences(
        missing=frozenset(values.get("missing_nodes", "").split()),
        unmet=frozenset(values.get("unmet_nodes", "").split()),
        is_isolated=values.get("isolated") == "1",
    )


def set_lineage(connection: sqlite3.Connection, lineage: Lineage, absences: Absences) -> None:
    values = {
        "lineage": msgspec.json.encode(lineage).decode(),
        "missing_nodes": " ".join(sorted(absences.missing)),
        "unmet_nodes": " ".join(sorted(absences.unmet)),
        "isolated": "1" if absences.is_isolated else "0",
    }
    set_meta(connection, values)


def cluster_id(values: Mapping[str, str]) -> ClusterId:
    """Return the cluster id in the content of the table meta; NO_ID if it has none."""
    return ClusterId(values.get(CLUSTER_ID, ""), Certainty(int(values.get(CERTAINTY, 0))))


def set_cluster_id(connection: sqlite3.Connection, held: ClusterId, holder: str) -> None:
    """Write the cluster id, and the address of the node that holds it."""
    set_meta(connection, {CLUSTER_ID: held.text, CERTAINTY: str(held.certainty.value), HOLDER: holder})


def vector(connection: sqlite3.Connection) -> dict[int, int]:
    return dict(connection.execute("SELECT incarnation, upto FROM incarnations WHERE upto"))


def add_incarnation(connection: sqlite3.Connection, incarnation: int, address: str = "") -> Version:
    """Add an incarnation (one run of a node) unless it is known.

    Returns the short number that stands for it in the tables, and the sequence number up to which its records are
    stored.
    """
    # `guard` must always be `incarnation - upto`, so that damage to either is noticed. `upto` begins at 0.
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
    """Reserve the next `count` arrival numbers for messages that are stored in a block.

    Rows get theirs from the AUTOINCREMENT counter of the table `messages`, so this advances the same counter.
    """
    last = last_arrival(connection) + count

    # SQLite creates the counter only with the table's first row.
    if not connection.execute("UPDATE sqlite_sequence SET seq = ? WHERE name = 'messages'", (last,)).rowcount:
        connection.execute("INSERT INTO sqlite_sequence VALUES ('messages', ?)", (last,))
    return range(last - count + 1, last + 1)


def checked(content: Content, crc: int) -> Content:
    """Return a message or record that was read; raises UnusableError when its checksum is wrong."""
    # Damage may have turned empty fields into NULL or 0. The checksum treats those alike, so check the type, too.
    if crc != checksum_of(content.id, content.msg, content.fields) or type(content.fields) is not str:
        raise UnusableError(f"the message {content.id} is damaged")
    return content


def as_list(values: Iterable[str]) -> str:
    """Return the parameter of IN_LIST."""
    return msgspec.json.encode(list(values)).decode()


def select_among(connection: sqlite3.Connection, query: str, values: Collection[str]) -> list[Any]:
    """Return the rows of `query` whose first column has one of `values`. `query` must end with `WHERE column`.

    New ids and keys ascend, so usually few rows lie between the lowest and the highest value. For many values, one
    range scan is therefore tried first, because it is quicker than a look-up for each.
    """
    if len(values) > NEAR_ROWS:
        near = connection.execute(f"{query} BETWEEN ? AND ? LIMIT ?", (min(values), max(values), NEAR_ROWS)).fetchall()

        # If the scan ended before its limit, it has seen every row in the range. Otherwise look up each value below.
        if len(near) < NEAR_ROWS:
            wanted = set(values) if near else ()  # Usually there is no row, and building the set would be wasted.
            return [row for row in near if row[0] in wanted]
    return connection.execute(f"{query} {IN_LIST}", (as_list(values),)).fetchall()


def insert_many(connection: sqlite3.Connection, insert: str, rows: Sequence[Sequence[object]]) -> tuple[int, int]:
    """Complete an INSERT statement with the VALUES of some rows; returns how many were inserted, and the last rowid.

    Each statement takes many rows, because Python has to regain the interpreter lock after it.
    """
    inserted = 0
    last_rowid = 0
    start = 0
    while start < len(rows):
        width = len(rows[0])
        remaining = len(rows) - start
        most_rows = min(_MANY_ROWS, _PARAMETERS // width)
        # SQLite must compile a separate statement for each number of rows. To keep those few, what does not fill a
        # large statement goes in pieces of at most _FEW_ROWS: 123 rows are inserted as 100, 10, 10 and 3.
        count = most_rows if remaining >= most_rows else min(remaining, _FEW_ROWS)
        values = list(itertools.chain.from_iterable(rows[start : start + count]))
        cursor = connection.execute(_with_values(insert, width, count), values)
        if cursor.rowcount:  # If INSERT OR IGNORE has skipped all rows, `lastrowid` is that of an earlier statement.
            inserted += cursor.rowcount
            last_rowid = cursor.lastrowid or 0
        start += count
    return inserted, last_rowid


@functools.cache
def _with_values(insert: str, width: int, count: int) -> str:
    return f"{insert} VALUES " + ", ".join([f"({', '.join('?' * width)})"] * count)
