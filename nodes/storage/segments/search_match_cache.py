"""Caches which rows of a file a search has matched, so that a repeated search need not read them again.

The cache holds only bitmaps of rows, and no value of a message.
"""

from typing import NamedTuple

import pyarrow as pa
from msgspec import Struct

from nodes.storage.segments.cache import Cache

ENTRY_BYTES = 500  # memory for an entry, besides its bitmaps

_CODEC = pa.Codec("lz4_raw")


class KnownMatches(NamedTuple):
    """The rows that were searched, and the matches among them. Bit `i` stands for row `i` of a part."""

    searched: int = 0
    matches: int = 0


_NOTHING_KNOWN = KnownMatches()


class PartMatches(Struct, frozen=True):
    """The cached matches in the `rows` of a part, or of a file without an index, by the digest of a search."""

    cache: Cache
    file: str
    rows: range

    def recall(self, digest: bytes) -> KnownMatches:
        """Return the cached bitmaps for the search with this digest. Both are empty if nothing is cached."""
        packed = self.cache.peek((self.file, self.rows, digest))
        if packed is None:
            return _NOTHING_KNOWN
        size = self._bitmap_bytes
        both = _CODEC.decompress(packed, 2 * size, asbytes=True)
        return KnownMatches(int.from_bytes(both[:size], "little"), int.from_bytes(both[size:], "little"))

    def remember(self, digest: bytes, known: KnownMatches) -> None:
        self._store(digest, b"".join(bitmap.to_bytes(self._bitmap_bytes, "little") for bitmap in known))

    def remember_all(self, digest: bytes, mask: pa.Array) -> None:
        """Cache the result of a search that has covered every row. `mask` is a boolean array of the matches.

        An entry is two bitmaps, of the rows that were searched and of those that matched. This builds them directly as
        bytes, because converting to the long integers that `remember` takes is slow.
        """
        # Each bitmap ends with a byte for the remaining 0 to 7 rows. For 11 rows, `last_searched` is 0b111.
        whole_bytes, odd_bits = divmod(len(self.rows), 8)
        last_searched = (1 << odd_bits) - 1

        # A slice may begin in the middle of a byte, so copy it. Arrow's bits beyond the last row are arbitrary.
        aligned = pa.concat_arrays([mask]) if mask.offset else mask
        bits = aligned.buffers()[1].to_pybytes() + b"\0"
        searched = b"\xff" * whole_bytes + last_searched.to_bytes()
        self._store(digest, searched + bits[:whole_bytes] + (bits[whole_bytes] & last_searched).to_bytes())

    def bitmap_of(self, rows: range) -> int:
        """Return the bitmap of some consecutive rows of the file."""
        return ((1 << len(rows)) - 1) << (rows.start - self.rows.start)

    def _store(self, digest: bytes, bitmaps: bytes) -> None:
        packed = _CODEC.compress(bitmaps, asbytes=True)
        key = self.file, self.rows, digest
        self.cache.discard(key)
        self.cache.put(key, packed, len(packed) + ENTRY_BYTES)

    @property
    def _bitmap_bytes(self) -> int:
        return len(self.rows) // 8 + 1
