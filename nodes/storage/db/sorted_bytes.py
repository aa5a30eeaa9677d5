"""A sorted collection of byte strings of one length, without a Python object for each."""

import bisect
import itertools
from collections.abc import Iterable, Iterator

CHUNK_ENTRIES = 64  # a chunk is split at twice as many; a look-up searches one chunk, and an insertion copies it


class SortedBytes:
    """Entries of `width` bytes. One thread at a time may add some while others read."""

    def __init__(self, width: int) -> None:
        self._width = width
        self._state: tuple[list[bytes], list[bytes]] = [], []  # the last entry of each chunk, and the chunks

    def add(self, entries: Iterable[bytes]) -> None:
        (lasts, chunks), new = map(list, self._state), sorted(entries)
        while new:
            place = min(bisect.bisect_left(lasts, new[-1]), max(len(lasts) - 1, 0))
            start = bisect.bisect_right(new, lasts[place - 1]) if place else 0
            merged = sorted(split(chunks[place] if chunks else b"", self._width) + new[start:])
            del new[start:]
            count = max(len(merged) // CHUNK_ENTRIES, 1)
            cuts = [len(merged) * number // count for number in range(count + 1)]
            chunks[place : place + 1] = [b"".join(merged[first:end]) for first, end in itertools.pairwise(cuts)]
            lasts[place : place + 1] = [merged[end - 1] for end in cuts[1:]]
        self._state = lasts, chunks

    def since(self, lowest: bytes) -> Iterator[bytes]:
        """The entries from `lowest` on, in ascending order."""
        (lasts, chunks), width = self._state, self._width
        for place in range(bisect.bisect_left(lasts, lowest), len(chunks)):
            yield from filter(lowest.__le__, split(chunks[place], width))

    def suffixes(self, prefix: bytes) -> list[bytes]:
        """The rest of each entry that begins with a prefix."""
        (lasts, chunks), suffixes = self._state, []
        for place in range(bisect.bisect_left(lasts, prefix), len(chunks)):
            chunk, start = chunks[place], -1
            while (start := chunk.find(prefix, start + 1)) >= 0:
                if start % self._width == 0:
                    suffixes.append(chunk[start + len(prefix) : start + self._width])
            if not lasts[place].startswith(prefix):
                break
        return suffixes


def split(data: bytes, width: int) -> list[bytes]:
    """Cut data into entries of one length."""
    return [data[start : start + width] for start in range(0, len(data), width)]
