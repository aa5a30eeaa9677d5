"""Stores the idempotency keys of messages that have left SQLite, so that a late retry is still recognised.

A *claim* is a key together with the message that owns it. Claims are stored in compressed pages of the table
`claim_pages`, apart from their messages. So retention and the archive need not care about keys, and a look-up reads no
segment. `ClaimIndex` is a hash table in memory that tells which pages may contain a key.

Keys that count up take about 12 bytes each, and random UUIDs 32. A token's keys take more, because they are SHA-256
hashes.
"""

import bisect
import itertools
import sqlite3
import zlib
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import cramjam
import msgspec

from common.protocol.replication import Record
from common.topics import key_prefix
from nodes.storage.db.connections import UnusableError
from nodes.storage.db.metadata_tables import meta_number, raise_meta_number
from nodes.storage.value_types import Claim

PAGE_CLAIMS = 512  # A page is small, because each retry decodes one.
ZSTD_LEVEL = 1  # On ids and hashes, the default of 3 is both slower and larger.
SLACK_BYTES = 450  # SQLite leaves this much unused for each page, on average.
FORGOTTEN_PAGES = 50  # One transaction deletes at most this many pages.
SHARD_BITS = 16  # These bits of a key's hash choose its shard. 20 million keys make shards of 2 kB, searched in 0.2 us.
# An entry in a shard is a tag, which has further bits of the key's hash, followed by the number of its page.
TAG_BYTES = 3
NUMBER_BYTES = 4
PRUNED_SHARE = 1 / 16  # The index is pruned when more than this share of it names deleted pages.

_FORGOTTEN_MS = "forgotten_claims_ms"  # in `meta`
_PAGE = "SELECT crc, data FROM claim_pages WHERE number = ?"
_ENTRY_BYTES = TAG_BYTES + NUMBER_BYTES
_SHARD_MASK, _TAG_MASK = 2**SHARD_BITS - 1, 2 ** (8 * TAG_BYTES) - 1


class ClaimPage(NamedTuple):
    """The keys of a page, when the last of them arrived, and the encoded page.

    If all keys are of one topic other than `default`, it has that topic, and the highest id of their messages.
    """

    keys: Sequence[str]
    last_ms: int
    data: bytes
    topic: str = ""
    last_id: str = ""


def pages_of(records: Iterable[Record]) -> list[ClaimPage]:
    """Encode the claims of those records that have a key."""
    claims = [(record.key, Claim.implied_by(record)) for record in records if record.key]
    return [_encode(claims[start : start + PAGE_CLAIMS]) for start in range(0, len(claims), PAGE_CLAIMS)]


def pages_of_columns(keys: Sequence[str], *claims: Sequence[Any]) -> list[ClaimPage]:
    """Encode claims that are given as their keys, and a column for each attribute of Claim."""
    starts = range(0, len(keys), PAGE_CLAIMS)
    return [_encode_page([column[start : start + PAGE_CLAIMS] for column in (keys, *claims)]) for start in starts]


class ClaimIndex:
    """Stores claims, and finds them by key. Any thread may read it.

    The index may point to pages that a reader's snapshot lacks, but it never omits a page that has the key.
    """

    def __init__(self) -> None:
        self._shards: dict[int, bytearray] = defaultdict(bytearray)
        self._first = self._last = 0  # the numbers of the pages that it covers
        self._highest = ""  # of its keys; those of our clients ascend, so new ones need no look-up

    def load(self, connection: sqlite3.Connection) -> None:
        """Index the stored pages, which takes 1 to 2 s for a million keys."""
        for number, crc, data in connection.execute("SELECT number, crc, data FROM claim_pages ORDER BY number"):
            self._index(number, _decode_page(crc, data)[0])

    def add(self, connection: sqlite3.Connection, pages: Iterable[ClaimPage]) -> None:
        """Store pages, in a transaction."""
        for page in pages:
            self._index(self._last + 1, page.keys)
            _write(connection, self._last, page)

    def find(self, connection: sqlite3.Connection, keys: Collection[str]) -> list[tuple[str, Claim]]:
        """Return all claims of some keys, the oldest first."""
        numbers = self._pages_with(keys)
        wanted = set(keys) if numbers else ()
        return [pair for number in numbers for pair in _read(connection, number, wanted)]

    def erase(self, connection: sqlite3.Connection, keys: Iterable[str], message_ids: Collection[str]) -> None:
        """Delete the content hashes that are stored with the idempotency keys of erased messages.

        A short text could be guessed from its hash. The keys stay, and so does the hash of a key whose owner is not
        among `message_ids`, the erased messages.
        """
        for number in self._pages_with(keys):
            # The index may name a page that has been deleted. A page is a list of columns; `owners` are message ids.
            if row := connection.execute(_PAGE, (number,)).fetchone():
                page_keys, owners, digests, *other_columns = _decode_page(*row)
                new_digests = ["" if owner in message_ids else old for owner, old in zip(owners, digests, strict=True)]
                if new_digests != digests:
                    _write(connection, number, _encode_page([page_keys, owners, new_digests, *other_columns]))

    def prune(self, connection: sqlite3.Connection) -> None:
        """Remove the entries of deleted pages from the index, once those are more than PRUNED_SHARE of its pages."""
        # All pages below `first` are gone, but the index still has entries for the numbers from `_first` on.
        first, last = connection.execute("SELECT min(number), max(number) FROM claim_pages").fetchone()
        if first is None or first - self._first <= PRUNED_SHARE * (last - self._first):
            return
        self._first = first
        lowest = first.to_bytes(NUMBER_BYTES)
        for shard in list(self._shards.values()):  # The entries of a shard are in the order of their pages.
            # An entry is a tag followed by a page number. Count the entries with numbers below `first`, and cut them
            # off. The numbers are big-endian, so their bytes compare as they do.
            starts = range(TAG_BYTES, len(shard), _ENTRY_BYTES)
            count = bisect.bisect_left(starts, lowest, key=lambda start: shard[start : start + NUMBER_BYTES])
            del shard[: count * _ENTRY_BYTES]

    def _index(self, number: int, keys: Sequence[str]) -> None:
        """Add an entry for each key of the page `number` to the in-memory hash table.

        The lowest SHARD_BITS of a key's hash select a *shard*, which is a byte array of entries. An entry has the next
        3 bytes of that hash, its *tag*, followed by the page number in 4 bytes.
        """
        self._last = number
        self._highest = max(self._highest, *keys)
        shards = self._shards
        for key_hash in map(hash, keys):
            entry = (key_hash >> SHARD_BITS & _TAG_MASK) << 8 * NUMBER_BYTES | number
            shards[key_hash & _SHARD_MASK] += entry.to_bytes(_ENTRY_BYTES)

    def _pages_with(self, keys: Iterable[str]) -> list[int]:
        """Return the ascending numbers of the pages that may contain any of the keys.

        Hash collisions add a few more.
        """
        numbers: set[int] = set()

        # A key above the highest one is in no page. For the others, the lowest bits of the hash select a shard (a byte
        # array of entries), and the next bits are the tag with which the key's entry begins.
        for key_hash in map(hash, filter(self._highest.__ge__, keys)):
            tag = (key_hash >> SHARD_BITS & _TAG_MASK).to_bytes(TAG_BYTES)
            if (shard := self._shards.get(key_hash & _SHARD_MASK)) and tag in shard:
                numbers.update(_page_numbers(bytes(shard), tag))  # a copy, because other threads change the shard
        return sorted(numbers)


def forget(connection: sqlite3.Connection, before_ms: int) -> int:
    """Delete up to FORGOTTEN_PAGES pages whose keys all arrived before a time; returns their number."""
    query = "SELECT number, last_ms FROM claim_pages WHERE last_ms < ? ORDER BY last_ms LIMIT ?"
    if expired := connection.execute(query, (before_ms, FORGOTTEN_PAGES)).fetchall():
        delete(connection, (number for number, _ in expired))
        note_forgotten(connection, expired[-1][1])
    return len(expired)


def surplus_pages(connection: sqlite3.Connection, topic: str, below_id: str, above_bytes: float) -> list[int]:
    """Choose the pages of a topic to delete so that its claims take less space, and return their numbers.

    Only pages whose messages all have ids below `below_id` are candidates, and the newest `above_bytes` of those are
    spared. At most the FORGOTTEN_PAGES oldest are returned.
    """
    query = """SELECT number, size_bytes + ? FROM claim_pages INDEXED BY claim_pages_by_topic
        WHERE topic = ? AND topic <> '' AND last_id < ? ORDER BY last_id DESC"""
    pages = connection.execute(query, (SLACK_BYTES, topic, below_id)).fetchall()

    # The pages are newest first. Those beyond `above_bytes` in the running total are surplus, the oldest last.
    sums = itertools.accumulate(size for _, size in pages)
    return [number for (number, _), size in zip(pages, sums, strict=True) if size > above_bytes][-FORGOTTEN_PAGES:]


def delete(connection: sqlite3.Connection, numbers: Iterable[int]) -> None:
    """Delete pages, in a transaction."""
    connection.executemany("DELETE FROM claim_pages WHERE number = ?", [(number,) for number in numbers])


def note_forgotten(connection: sqlite3.Connection, until_ms: int) -> None:
    """Record that this index may lack the idempotency keys that arrived up to and including `until_ms`."""
    # The stored value is the first millisecond from which the index is complete; see `complete_since_ms`.
    raise_meta_number(connection, _FORGOTTEN_MS, until_ms + 1)


def complete_since_ms(connection: sqlite3.Connection) -> int:
    """Return the time from which no claim has been forgotten, in milliseconds since 1970."""
    return meta_number(connection, _FORGOTTEN_MS)


def size_bytes(connection: sqlite3.Connection) -> int:
    """Return the space that the pages take in SQLite."""
    query = "SELECT total(size_bytes + ?) FROM claim_pages INDEXED BY claim_pages_by_age"
    return int(connection.execute(query, (SLACK_BYTES,)).fetchone()[0])


def check(connection: sqlite3.Connection) -> None:
    """Raise UnusableError if a page is damaged."""
    for crc, data in connection.execute("SELECT crc, data FROM claim_pages"):
        _verified(crc, data)


def _page_numbers(shard: bytes, tag: bytes) -> Iterator[int]:
    """Yield the numbers of the pages that may contain a key, from one shard of the hash table of keys.

    A shard is a series of entries of _ENTRY_BYTES each: a *tag*, which is a few bytes of a key's hash, and then the
    number of the page with that key. This finds the entries that begin with `tag`.
    """
    start = shard.find(tag)
    while start >= 0:
        if start % _ENTRY_BYTES == 0:  # Otherwise the bytes have matched in the middle of an entry.
            yield int.from_bytes(shard[start + TAG_BYTES : start + _ENTRY_BYTES])
        start = shard.find(tag, start + 1)


def _encode(claims: Sequence[tuple[str, Claim]]) -> ClaimPage:
    return _encode_page([[key for key, _ in claims], *zip(*(claim for _, claim in claims), strict=True)])


def _encode_page(columns: Sequence[Sequence[Any]]) -> ClaimPage:
    """Compress idempotency keys, and what is known of the messages that own them (their *claims*), into one page.

    `columns` has the keys, and then one column for each attribute of Claim, from the message's id to the key's time.
    """
    data = bytes(cramjam.zstd.compress(msgspec.msgpack.encode(columns), level=ZSTD_LEVEL))
    keys, message_ids, *_, times_ms = columns
    # Outside `default`, a key begins with its topic and a space. If the lowest and the highest key share that prefix,
    # all do. The page then notes its topic and last id, so that it can be deleted after the topic's messages.
    topic, has_topic, _ = keys[0].partition(" ")
    if has_topic and min(keys).startswith(key_prefix(topic)) and max(keys).startswith(key_prefix(topic)):
        return ClaimPage(keys, max(times_ms), data, topic, max(message_ids))
    return ClaimPage(keys, max(times_ms), data)


def _write(connection: sqlite3.Connection, number: int, page: ClaimPage) -> None:
    values = (number, page.last_ms, len(page.data), zlib.crc32(page.data), page.data, page.topic, page.last_id)
    connection.execute("INSERT OR REPLACE INTO claim_pages VALUES (?, ?, ?, ?, ?, ?, ?)", values)


def _read(connection: sqlite3.Connection, number: int, wanted: Collection[str] | None) -> list[tuple[str, Claim]]:
    """Return the claims of some keys in a page, or all of its claims."""
    row = connection.execute(_PAGE, (number,)).fetchone()
    entries = zip(*_decode_page(*row), strict=True) if row else ()
    return [(entry[0], Claim(*entry[1:])) for entry in entries if wanted is None or entry[0] in wanted]


def _decode_page(crc: int, data: bytes) -> list[list[Any]]:
    """Return the columns that `_encode_page` has stored, the keys first. Raises UnusableError on damage."""
    return msgspec.msgpack.decode(cramjam.zstd.decompress(_verified(crc, data)), type=list)


def _verified(crc: int, data: bytes) -> bytes:
    if type(data) is not bytes or zlib.crc32(data) != crc:
        raise UnusableError("a page of idempotency keys is damaged")
    return data
