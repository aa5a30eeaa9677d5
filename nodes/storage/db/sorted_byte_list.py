"""A sorted collection of byte strings of one length, without a Python object for each.

The entries are concatenated into *chunks*, in ascending order. A list of each chunk's last entry finds the right chunk.
"""

import bisect
import itertools
from collections.abc import Iterable, Iterator

CHUNK_ENTRIES = 64  # A chunk is split at twice as many. A look-up searches one chunk, and an insertion copies it.


class SortedBytes:
    """Entries of `width` bytes. One thread at a time may add some while others read."""

    def __init__(self, width: int) -> None:
        self._width = width
        self._state: tuple[list[bytes], list[bytes]] = [], []  # the last entry of each chunk, and the chunks

    def add(self, entries: Iterable[bytes]) -> None:
        """Insert entries. It works on copies of the two lists, so readers see either all of the entries or none."""
        last_entries, chunks = map(list, self._state)
        new = sorted(entries)
        while new:
            # Work from the highest new entry down. It belongs in the first chunk that does not end below it, or else in
            # the last chunk. So do all new entries above the end of the previous chunk, which are `new[start:]`.
            chunk_index = min(bisect.bisect_left(last_entries, new[-1]), max(len(last_entries) - 1, 0))
            start = bisect.bisect_right(new, last_entries[chunk_index - 1]) if chunk_index else 0
            old_entries = split(chunks[chunk_index], self._width) if chunks else []
            merged = sorted(old_entries + new[start:])
            del new[start:]
            pieces = _divided(merged)
            chunks[chunk_index : chunk_index + 1] = [b"".join(piece) for piece in pieces]
            last_entries[chunk_index : chunk_index + 1] = [piece[-1] for piece in pieces]
        self._state = last_entries, chunks

    def since(self, lowest: bytes) -> Iterator[bytes]:
        """Yield the entries from `lowest` on, in ascending order."""
        last_entries, chunks = self._state
        for chunk_index in range(bisect.bisect_left(last_entries, lowest), len(chunks)):
            yield from filter(lowest.__le__, split(chunks[chunk_index], self._width))

    def suffixes(self, prefix: bytes) -> list[bytes]:
        """Find all entries that begin with `prefix`, and return them without that prefix."""
        last_entries, chunks = self._state
        suffixes = []

        # Begin at the first chunk whose last entry is not below the prefix, and search the bytes of each chunk.
        for chunk_index in range(bisect.bisect_left(last_entries, prefix), len(chunks)):
            chunk = chunks[chunk_index]
            start = chunk.find(prefix)
            while start >= 0:
                if start % self._width == 0:  # Otherwise the bytes have matched in the middle of an entry.
                    suffixes.append(chunk[start + len(prefix) : start + self._width])
                start = chunk.find(prefix, start + 1)
            if not last_entries[chunk_index].startswith(prefix):  # The matches do not continue in the next chunk.
                break
        return suffixes


def _divided(entries: list[bytes]) -> list[list[bytes]]:
    """Divide entries into chunks of about equal length, each with at least CHUNK_ENTRIES unless there is only one.

    If CHUNK_ENTRIES were 100, then 199 entries would stay in one chunk, and 250 would give two chunks of 125.
    """
    count = max(len(entries) // CHUNK_ENTRIES, 1)
    cuts = [len(entries) * number // count for number in range(count + 1)]
    return [entries[start:end] for start, end in itertools.pairwise(cuts)]


def split(data: bytes, width: int) -> list[bytes]:
    """Cut data into entries of one length."""
    return [data[start : start + width] for start in range(0, len(data), width)]
