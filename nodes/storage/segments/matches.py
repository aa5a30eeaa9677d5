"""The cache for which rows of a file a search finds. It holds bitmaps, and no value of a message."""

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
        packed = self.cache.peek((self.file, self.rows, digest))
        if packed is None:
            return _NOTHING_KNOWN
        size = self._bitmap_bytes
        both = _CODEC.decompress(packed, 2 * size, asbytes=True)
        return KnownMatches(int.from_bytes(both[:size], "little"), int.from_bytes(both[size:], "little"))

    def remember(self, digest: bytes, known: KnownMatches) -> None:
        self._store(digest, b"".join(bitmap.to_bytes(self._bitmap_bytes, "little") for bitmap in known))

    def remember_all(self, digest: bytes, mask: pa.Array) -> None:
        """Like `remember`, for a mask over all rows. It spares the slow conversions of long integers."""
        whole_bytes, odd_bits = divmod(len(self.rows), 8)
        last_searched = (1 << odd_bits) - 1
        aligned = pa.concat_arrays([mask]) if mask.offset else mask
        bits = aligned.buffers()[1].to_pybytes() + b"\0"
        searched = b"\xff" * whole_bytes + last_searched.to_bytes()
        self._store(digest, searched + bits[:whole_bytes] + (bits[whole_bytes] & last_searched).to_bytes())

    def bitmap_of(self, rows: range) -> int:
        """The bitmap of some consecutive rows of the file."""
        return ((1 << len(rows)) - 1) << (rows.start - self.rows.start)

    def _store(self, digest: bytes, bitmaps: bytes) -> None:
        packed = _CODEC.compress(bitmaps, asbytes=True)
        key = self.file, self.rows, digest
        self.cache.discard(key)
        self.cache.put(key, packed, len(packed) + ENTRY_BYTES)

    @property
    def _bitmap_bytes(self) -> int:
        return len(self.rows) // 8 + 1
