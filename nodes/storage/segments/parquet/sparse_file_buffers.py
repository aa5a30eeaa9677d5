"""Lends reusable buffers that stand in for a whole file, although only a few byte ranges of it are loaded.

Such an *image* has those ranges at their original offsets, so Arrow can read it as if it were the file. The first write
to a page of memory takes about as long as decompressing it. So an image is a slice of a reused mapping, placed so that
the ranges of every read fall on the same pages.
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
    """Lend a buffer of `size` bytes with arbitrary content, of which the caller may write [start, end).

    The first write to a page of memory is slow. So the buffer is a slice of a reused mapping, placed so that its byte
    `start` always falls on the middle of that mapping. Every read then writes the same few pages, wherever its range
    lies in the file. Large reads get a new mapping instead.
    """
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
