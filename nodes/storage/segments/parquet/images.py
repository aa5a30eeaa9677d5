"""Memory in which a few byte ranges of a file have their original offsets, so that Arrow can read it as that file.

The first write to a page of memory takes about as long as decompressing it. So an image is a slice of a reused mapping,
placed so that the ranges of every read fall on the same pages.
"""

import contextlib
import mmap
from collections import deque
from collections.abc import Iterator

import pyarrow as pa

FILE_BYTES = 64_000_000  # limit on a file in a reused mapping; only written pages take memory
SPAN_BYTES = 4_000_000  # limit on the distance from its first to its last needed byte
KEPT_MAPPINGS = 4

_idle = deque[mmap.mmap](maxlen=KEPT_MAPPINGS)

# Once glibc has freed a block of this size, it reuses the memory of decoded row groups too; see mallopt(3).
pa.allocate_buffer(SPAN_BYTES)


@contextlib.contextmanager
def borrowed(size: int, start: int, end: int) -> Iterator[memoryview]:
    """An image of `size` bytes with arbitrary content. The caller may write to [start, end) until the block ends."""
    if size > FILE_BYTES or end - start > SPAN_BYTES:
        yield memoryview(mmap.mmap(-1, size, mmap.MAP_PRIVATE))
        return
    try:
        mapping = _idle.pop()
    except IndexError:
        mapping = mmap.mmap(-1, 2 * FILE_BYTES, mmap.MAP_PRIVATE)
    try:
        yield memoryview(mapping)[FILE_BYTES - start :][:size]
    finally:
        _idle.append(mapping)
