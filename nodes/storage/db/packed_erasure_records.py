"""Stores old erasure records compactly in immutable pages, and indexes them in memory by id and by idempotency key.

A journal keeps a *tombstone* for each erased message forever, so that the message cannot come back. New erasures are
rows, and a background job later packs them into pages, each with the erasures of one origin. A page has 16 bytes for
each id, and compresses everything else. The ids are not compressed, so that SQL can still list them: with the first
page, `erasures` becomes a view of rows and pages.
"""

import bisect
import itertools
import sqlite3
import threading
import zlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

import cramjam
import msgspec

from common.ids import time_ms
from nodes.storage.db import checksums, schema
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.metadata_tables import meta_number, raise_format, set_meta
from nodes.storage.db.sorted_byte_list import SortedBytes, split

# An index entry is an id or the hash of a key, followed by the number of its page.
ID_BYTES = 16
HASH_BYTES = 4
NUMBER_BYTES = 4
LOADED_PAGES = 100  # The start sorts at least this many pages into the index at once.


class Tombstone(NamedTuple):
    """What is kept of an erased message.

    If it had an idempotency key, `made_ms` is when that arrived, and `fingerprint` is 8 bits of the hash of its text.
    """

    id: str
    topic: str = ""
    key: str | None = None
    made_ms: int = 0
    fingerprint: str = ""


class _Details(NamedTuple):
    """The compressed part of a page.

    Attributes:
        new_ids: the number of distinct ids that no earlier page has.
        steps: the difference between each sequence number and the one before.
        delays_ms: the difference between the arrival of each key and the time in its id.
    """

    new_ids: int
    steps: list[int]
    topics: list[str]
    keys: list[str | None]
    delays_ms: list[int]
    fingerprints: list[str]

    def tombstone(self, position: int, message_id: str) -> Tombstone:
        """Rebuild the tombstone at an index of this page, given its id."""
        made_ms = time_ms(message_id) + self.delays_ms[position] if self.keys[position] else 0
        return Tombstone(message_id, self.topics[position], self.keys[position], made_ms, self.fingerprints[position])


_DETAILS = msgspec.msgpack.Decoder(_Details)


class ErasureIndex:
    """Finds packed erasures by id and by key. Any thread may use it; a damaged page raises UnusableError.

    Methods that take a connection answer for its snapshot. The others cover the pages that `load` has seen.

    Attributes:
        pages, distinct_ids, size_bytes: the number of those pages, of their ids, and their size.
        last_id: the highest of those ids. New ids are higher as a rule, so they need no look-up.
    """

    def __init__(self) -> None:
        self._ids = SortedBytes(ID_BYTES + NUMBER_BYTES)
        self._keys = SortedBytes(HASH_BYTES + NUMBER_BYTES)
        self._loading = threading.Lock()
        self.pages = self.distinct_ids = self.size_bytes = 0
        self.last_id = self._last_key = ""

    def __contains__(self, message_id: str) -> bool:
        """Check whether a page has this id. Any text that is not a well-formed id is simply absent."""
        try:
            raw = _id_to_bytes(message_id) if message_id <= self.last_id else b""
        except ValueError:  # the Hazelcast map may have any key
            return False

        # Converting back rejects other spellings of the same bytes, such as upper case.
        return len(raw) == ID_BYTES and bool(self._ids.suffixes(raw)) and _id_from_bytes(raw) == message_id

    def __iter__(self) -> Iterator[str]:
        return self._ids_from("", self.pages)

    def load(self, connection: sqlite3.Connection) -> int:
        """Index the new pages of a snapshot; returns the number of all its pages."""
        count = meta_number(connection, schema.ERASURE_PAGES)
        if count > self.pages:
            with self._loading:
                # Each step may copy the whole index, so the steps grow with it: a quarter of its pages, at least.
                while self.pages < count:
                    self._index(connection, min(self.pages + max(LOADED_PAGES, self.pages // 4), count))
        return count

    def add(self, connection: sqlite3.Connection, origin: int, erasures: Sequence[tuple[int, Tombstone]]) -> None:
        """Store a new page with (sequence number, tombstone) pairs of one origin, which must be in ascending order.

        The transaction must not use the index afterwards, which would load a page that may be rolled back.
        """
        number = self.load(connection) + 1
        if number == 1:  # The first page changes the schema, which earlier versions can then no longer read.
            for statement in schema.PACK_ERASURES:
                connection.execute(statement)
            checksums.replace_definitions(connection)
            raise_format(connection, schema.PACKED_FORMAT)
        sequences = [sequence for sequence, _ in erasures]
        tombstones = [tombstone for _, tombstone in erasures]

        # Numbers and times are stored as differences, which are small and compress well. For example, the sequence
        # numbers 7, 8, 12 become the steps 7, 1, 4.
        # Likewise, the arrival time of an idempotency key is stored as its delay after the time in the message's id.
        details = _Details(
            new_ids=len({tombstone.id for tombstone in tombstones if tombstone.id not in self}),
            steps=[later - earlier for earlier, later in itertools.pairwise([0, *sequences])],
            topics=[tombstone.topic for tombstone in tombstones],
            keys=[tombstone.key for tombstone in tombstones],
            delays_ms=[tombstone.made_ms - time_ms(tombstone.id) if tombstone.key else 0 for tombstone in tombstones],
            fingerprints=[tombstone.fingerprint for tombstone in tombstones],
        )

        # Store the page with a checksum, and note the new number of pages.
        raw_ids = b"".join(_id_to_bytes(tombstone.id) for tombstone in tombstones)
        compressed = bytes(cramjam.zstd.compress(msgspec.msgpack.encode(details)))
        row = (number, origin, sequences[0], sequences[-1], raw_ids, compressed)
        connection.execute("INSERT INTO erasure_pages VALUES (?, ?, ?, ?, ?, ?, ?)", (*row, _crc(row)))
        set_meta(connection, {schema.ERASURE_PAGES: str(number)})

    def ids_from(self, connection: sqlite3.Connection, first: str) -> Iterator[str]:
        """Return the distinct ids from an id on, or all for "", in ascending order."""
        return self._ids_from(first, self.load(connection))

    def with_ids(self, connection: sqlite3.Connection, message_ids: Iterable[str]) -> Iterator[Tombstone]:
        """Yield the packed tombstones of the given ids, in the order of their pages. Other ids are skipped."""
        page_count = self.load(connection)
        if not page_count:
            return

        # An entry of `_ids` is an id followed by the number of its page, so the suffix after an id names that page.
        ids_by_page = defaultdict[int, list[str]](list)
        for message_id in filter(self.last_id.__ge__, message_ids):  # An id above `last_id` is in no page.
            for suffix in self._ids.suffixes(_id_to_bytes(message_id)):
                ids_by_page[int.from_bytes(suffix)].append(message_id)
        for number in sorted(ids_by_page):
            if number > page_count:  # The index may already have pages that this snapshot lacks.
                continue
            raw_ids, details = _read(connection, number)
            for message_id in ids_by_page[number]:
                yield details.tombstone(_index_of(raw_ids, message_id), message_id)

    def with_keys(self, connection: sqlite3.Connection, keys: Collection[str]) -> Iterator[Tombstone]:
        """Yield the packed tombstones that have any of these idempotency keys.

        The index has only hashes of keys, so each candidate page is read, and its real keys are compared.
        """
        # Keys above the highest packed key cannot be in a page, so they are not hashed.
        page_count = self.load(connection)
        wanted = set(filter(self._last_key.__ge__, keys)) if self._last_key else set()

        # An index entry is a key's hash followed by a page number. Pages beyond `page_count` are not in this snapshot.
        page_numbers = {int.from_bytes(suffix) for key in wanted for suffix in self._keys.suffixes(_hash(key))}
        for number in sorted(page_numbers):
            if number > page_count:
                break
            raw_ids, details = _read(connection, number)
            is_wanted = map(wanted.__contains__, details.keys)  # With `compress`, this avoids a slow Python loop.
            for position in itertools.compress(itertools.count(), is_wanted):
                raw_id = raw_ids[position * ID_BYTES : (position + 1) * ID_BYTES]
                yield details.tombstone(position, _id_from_bytes(raw_id))

    def _ids_from(self, first: str, count: int) -> Iterator[str]:
        """Yield the distinct ids from `first` on that are in the first `count` pages, in ascending order."""
        last_page = count.to_bytes(NUMBER_BYTES)
        raw_ids = (entry[:ID_BYTES] for entry in self._ids.since(_id_to_bytes(first)) if entry[ID_BYTES:] <= last_page)
        return (_id_from_bytes(raw) for raw, _ in itertools.groupby(raw_ids))

    def _index(self, connection: sqlite3.Connection, upto: int) -> None:
        """Load the pages that are not indexed yet, up to the number `upto`, into the in-memory index.

        Pages are numbered from 1 without gaps, so `self.pages` is also the last one that was loaded. The caller holds
        the lock `_loading`.
        """
        # An entry is an id, or the hash of a key, followed by the number of its page.
        id_entries: list[bytes] = []
        key_entries: list[bytes] = []
        new_ids = 0
        for number in range(self.pages + 1, upto + 1):
            raw_ids, details = _read(connection, number)
            suffix = number.to_bytes(NUMBER_BYTES)
            keys = list(filter(None, details.keys))
            id_entries += [raw + suffix for raw in split(raw_ids, ID_BYTES)]
            key_entries += [_hash(key) + suffix for key in keys]
            new_ids += details.new_ids
            self._last_key = max([self._last_key, *keys])

        # Add the entries, and update the totals.
        query = "SELECT sum(length(ids) + length(details)) FROM erasure_pages WHERE number > ? AND number <= ?"
        self.size_bytes += connection.execute(query, (self.pages, upto)).fetchone()[0]
        self._ids.add(id_entries)
        self._keys.add(key_entries)
        self.last_id = max(self.last_id, _id_from_bytes(max(id_entries)[:ID_BYTES]))
        self.distinct_ids += new_ids
        # This comes last: a thread that sees the new count assumes that the index is complete, and takes no lock.
        self.pages = upto


def of_origin(connection: sqlite3.Connection, origin: int, after: int, upto: int) -> Iterator[tuple[int, str]]:
    """Yield (sequence number, id) for each packed erasure of an origin in (after, upto], in ascending order.

    `origin` is the short number by which the tables refer to the run of a node that accepted the records.

    Each page is sorted, but pages may overlap, as [3, 9] and [5, 12] do, because the old record of a merged duplicate
    can become an erasure at any time. So the erasures of a page wait until no later page can precede them: here 3 is
    yielded before the second page is read, and 9 only after it.
    """
    if not meta_number(connection, schema.ERASURE_PAGES):
        return

    # The pages come in the order of their lowest sequence numbers.
    query = "SELECT lowest, number FROM erasure_pages WHERE origin = ? AND upto > ? AND lowest <= ? ORDER BY 1"
    waiting: list[tuple[int, str]] = []  # sorted erasures, which one of a later page may still precede
    for lowest, number in connection.execute(query, (origin, after, upto)):
        due = bisect.bisect_left(waiting, (lowest, ""))  # No later page has a sequence number below `lowest`.
        yield from waiting[:due]

        # A page stores the differences between its sequence numbers, so their running sum restores them.
        raw_ids, details = _read(connection, number)
        pairs = zip(itertools.accumulate(details.steps), split(raw_ids, ID_BYTES), strict=True)
        wanted = [(sequence, _id_from_bytes(raw)) for sequence, raw in pairs if after < sequence <= upto]
        waiting = sorted(waiting[due:] + wanted)
    yield from waiting


def check(connection: sqlite3.Connection) -> None:
    """Raise UnusableError if a page is damaged or missing."""
    check_count(connection)
    for number in range(meta_number(connection, schema.ERASURE_PAGES)):
        _read(connection, number + 1)


def check_count(connection: sqlite3.Connection) -> None:
    """Raise UnusableError unless the table `meta` has the number of pages."""
    has_pages = schema.columns(connection, "erasure_pages")
    count = connection.execute("SELECT max(number) FROM erasure_pages").fetchone()[0] if has_pages else 0
    if count != meta_number(connection, schema.ERASURE_PAGES):
        raise UnusableError("the list of pages of erasures is damaged")


def salvage(number: int, values: Sequence[object]) -> list[tuple[int, int, Tombstone]]:
    """Try to decode a raw row from a damaged database as a page of erasures, for a repair.

    `number` is its rowid, and `values` may come from any table. Returns (origin, sequence number, tombstone) for each
    erasure, or nothing unless the row has the columns and the checksum of a page.
    """
    match values:
        # The columns are number, origin, lowest, upto, ids, details and crc. SQLite stores NULL for the first, because
        # it is the rowid, so `number` takes its place in the checksum.
        case [None, int(origin), _, _, bytes(raw_ids), bytes(packed), crc] if crc == _crc([number, *values[1:-1]]):
            details = _DETAILS.decode(cramjam.zstd.decompress(packed))
            pairs = enumerate(zip(itertools.accumulate(details.steps), split(raw_ids, ID_BYTES), strict=True))
            return [
                (origin, sequence, details.tombstone(position, _id_from_bytes(raw)))
                for position, (sequence, raw) in pairs
            ]
    return []


def _read(connection: sqlite3.Connection, number: int) -> tuple[bytes, _Details]:
    """Read and verify a page. Returns its concatenated binary ids, and its other details."""
    row = connection.execute("SELECT * FROM erasure_pages WHERE number = ?", (number,)).fetchone()
    if not row or _crc(row[:-1]) != row[-1]:
        raise UnusableError("a page of erasures is damaged")
    *_, raw_ids, details, _ = row
    return raw_ids, _DETAILS.decode(cramjam.zstd.decompress(details))


def _index_of(raw_ids: bytes, message_id: str) -> int:
    """Return the position of an id in `raw_ids`, where the ids of a page are concatenated with ID_BYTES bytes each."""
    raw = _id_to_bytes(message_id)
    start = raw_ids.index(raw)
    # The same bytes may occur by chance across two neighbouring ids. A real match starts at the start of an id.
    while start % ID_BYTES:
        start = raw_ids.index(raw, start + 1)
    return start // ID_BYTES


def _crc(row: Sequence[object]) -> int:
    return zlib.crc32(msgspec.msgpack.encode(row))


def _hash(key: str) -> bytes:
    return zlib.crc32(key.encode()).to_bytes(HASH_BYTES)


def _id_to_bytes(message_id: str) -> bytes:
    return bytes.fromhex(message_id.replace("-", ""))


def _id_from_bytes(raw: bytes) -> str:
    digits = raw.hex()
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"
