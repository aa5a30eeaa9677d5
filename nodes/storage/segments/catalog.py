"""The list of segments, in the journal's tables. A file that is not listed is garbage.

It also lists the blocks, which are like small segments inside of SQLite; see nodes.storage.segments.blocks.

A segment never changes, but its rows can be hidden: when they are erased or expired, or while SQLite holds them.
"""

import hashlib
import sqlite3
import zlib
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from nodes.storage.hours import Sums
from nodes.storage.tables import SEGMENT_FORMAT, raise_format

HISTORY = "history"  # the folder of archived segments in the bucket and on the disk; their names begin with it
KEYS = ".keys"  # added to the name of an archived segment for the file with only its idempotency keys
BLOCK = "+"  # begins the name of a block; the name of a local file begins with a digit
# SQL conditions. LOCAL are the BLOCKS and the FILES.
BLOCKS, FILES, LOCAL, ARCHIVED = "name < '0'", "name BETWEEN '0' AND 'a'", "name < 'a'", "name > 'a'"


class Segment(NamedTuple):
    """A row of the table `segments`. All bounds are inclusive, and include hidden rows.

    Attributes:
        name, size_bytes: of the file.
        footer_crc: the checksum of a file's footer, which Parquet's page checksums do not cover, or of a whole block.
        length, content_bytes: the number of its rows, and their uncompressed size.
        first_id, last_id, first_arrival, last_arrival, first_key, last_key: bounds for pruning.
        keyed, last_key_ms: the number of rows with an idempotency key, and when the last key arrived.
        messages: the number of visible rows.
        mask: see `visible`; compressed, and empty if all rows are visible.
        urgent: a hidden row may be erased, so the file must be rewritten soon.
    """

    name: str
    size_bytes: int
    footer_crc: int
    length: int
    content_bytes: int
    first_id: str
    last_id: str
    first_arrival: int
    last_arrival: int
    first_key: str
    last_key: str
    keyed: int
    last_key_ms: int
    messages: int
    mask: bytes = b""
    urgent: bool = False

    @property
    def is_archived(self) -> bool:
        """True if the file is in the bucket; the disk may have a copy."""
        return self.name.startswith(HISTORY)

    @property
    def is_block(self) -> bool:
        """True if its records are in the table `blocks`, and not in a file."""
        return self.name.startswith(BLOCK)

    def visible(self) -> bytes:
        """One byte for each row: 1 if it is visible, else 0."""
        return zlib.decompress(self.mask) if self.mask else b"\1" * self.length

    def hidden(self) -> "Segment":
        """The same segment with all rows hidden, to be rewritten soon unless they are shown."""
        return self._replace(messages=0, mask=zlib.compress(bytes(self.length), 1), urgent=True)


class Span(NamedTuple):
    """A range (after, upto] of an origin's sequence numbers, in which a segment has records."""

    origin: int
    after: int
    upto: int


_COLUMNS = ", ".join(Segment._fields)
_ADD_HOUR = """INSERT INTO segment_hours VALUES (?, ?, ?, ?) ON CONFLICT (segment, hour)
    DO UPDATE SET messages = messages + excluded.messages, digest = digest + excluded.digest"""


def name_of(first_arrival: int, data: bytes) -> str:
    """The name of a segment's file. It includes a hash of the content."""
    return f"{max(first_arrival, 0):012}-{hash_of(data)}.parquet"


def hash_of(data: bytes) -> str:
    """The hash of a file, as its name has it."""
    return hashlib.sha256(data).hexdigest()[:16]


def is_intact(name: str, data: bytes) -> bool:
    """True if a file has the content that its name promises."""
    return name.partition("-")[2] == f"{hash_of(data)}.parquet"


def listed(connection: sqlite3.Connection) -> list[Segment]:
    """The local segment files in the order of their arrival; none in the journal of an earlier version."""
    has_table = connection.execute("SELECT 1 FROM sqlite_master WHERE name = 'segments'").fetchone()
    return list(select(connection, f"{FILES} ORDER BY +last_arrival")) if has_table else []


def select(connection: sqlite3.Connection, condition: str, *values: object) -> Iterator[Segment]:
    """The segments that meet an SQL condition, which may end with ORDER BY."""
    return map(Segment._make, connection.execute(f"SELECT {_COLUMNS} FROM segments WHERE {condition}", values))  # noqa: S608


def find(connection: sqlite3.Connection, name: str) -> Segment | None:
    """The segment with this name, if it is listed."""
    return next(select(connection, "name = ?", name), None)


def of_origin(connection: sqlite3.Connection, span: Span, scope: str = "1") -> Iterator[tuple[int, Segment]]:
    """The segments with records in a span, each with a lower bound of its sequence numbers, in that order."""
    query = f"""SELECT min(after), segment AS name FROM spans WHERE origin = ? AND upto > ? AND after < ? AND {scope}
        GROUP BY segment ORDER BY 1"""  # noqa: S608
    for after, name in connection.execute(query, span):  # lazily: a long log has many, and a page needs few
        yield from ((after + 1, segment) for segment in select(connection, "name = ?", name))


def spans(connection: sqlite3.Connection, name: str) -> list[Span]:
    """The spans of a segment."""
    return [
        Span(*row) for row in connection.execute("SELECT origin, after, upto FROM spans WHERE segment = ?", (name,))
    ]


def totals(connection: sqlite3.Connection, scope: str) -> tuple[int, int, int]:
    """The number of segments that meet a condition, of their visible messages, and of their bytes."""
    query = f"SELECT count(*), sum(messages), sum(size_bytes) FROM segments WHERE {scope}"  # noqa: S608
    count, messages, size = connection.execute(query).fetchone()
    return count, messages or 0, size or 0


def last_ids(connection: sqlite3.Connection) -> tuple[str, str]:
    """The highest id in any segment, and in an archived one; "" if there is none."""
    query = f"SELECT coalesce(max(last_id), ''), coalesce(max(last_id) FILTER (WHERE {ARCHIVED}), '') FROM segments"  # noqa: S608
    sealed, archived = connection.execute(query).fetchone()
    return sealed, archived


def add(connection: sqlite3.Connection, segment: Segment, covered: Iterable[Span]) -> None:
    """List a segment whose file is durable."""
    raise_format(connection, SEGMENT_FORMAT)
    connection.execute(f"INSERT INTO segments VALUES ({', '.join('?' * len(segment))})", segment)  # noqa: S608
    connection.executemany("INSERT INTO spans VALUES (?, ?, ?, ?)", [(*span, segment.name) for span in covered])


def drop(connection: sqlite3.Connection, name: str) -> list[Sums]:
    """Remove a segment from the list, or delete a block; returns the hourly sums of its visible messages."""
    query = "SELECT hour, messages, digest FROM segment_hours WHERE segment = ? AND messages"
    sums = connection.execute(query, (name,)).fetchall()
    connection.execute("DELETE FROM segments WHERE name = ?", (name,))
    connection.execute("DELETE FROM blocks WHERE name = ?", (name,))
    connection.execute("DELETE FROM spans WHERE segment = ?", (name,))
    connection.execute("DELETE FROM segment_hours WHERE segment = ?", (name,))
    return sums


def set_visible(
    connection: sqlite3.Connection, name: str, rows: Iterable[int], *, visible: bool, urgent: bool = False
) -> None:
    """Show or hide rows of a segment. The caller also updates its hours."""
    (segment,) = select(connection, "name = ?", name)
    mask = bytearray(segment.visible())
    for row in rows:
        mask[row] = visible
    messages = mask.count(1)
    state = (zlib.compress(mask, 1), segment.urgent or urgent) if messages < len(mask) else (b"", False)
    connection.execute(
        "UPDATE segments SET messages = ?, mask = ?, urgent = ? WHERE name = ?", (messages, *state, name)
    )


def mark_urgent(connection: sqlite3.Connection, erased: Iterable[str]) -> None:
    """Mark each segment that may have a hidden row with one of these ids, also one that was hidden earlier."""
    update = "UPDATE segments SET urgent = 1 WHERE last_id >= ? AND first_id <= ? AND messages < length AND NOT urgent"
    connection.executemany(update, [(message_id, message_id) for message_id in erased])


def add_hours(connection: sqlite3.Connection, name: str, sums: Sequence[Sums]) -> None:
    """Add to a segment's share of the hourly sums."""
    connection.executemany(_ADD_HOUR, [(name, *hour) for hour in sums])
