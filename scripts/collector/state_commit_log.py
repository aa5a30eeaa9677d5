"""An append-only file, `state.recent`, that saves small commits of the collector's state with very little disk I/O.

Each request needs two commits, and each commit of SQLite flushes at least one page. Here a commit is appended to a file
without a flush. It survives a kill at once, and a power failure once the kernel has flushed it, by default within 35 s.
`request_keys` explains why the loss of the last commits repeats no line.

The file is allocated in advance, so that it can be written while the disk is full. Each frame has a length, a CRC-32
and the next piece of one deflate stream, which shrinks a value to its difference from the previous one. Each CRC
continues the previous one, starting from a seed, so a new seed invalidates all frames without a write.

A large commit, a start and a stop move everything into `state.sqlite`.
"""

import os
import struct
import time
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

CAPACITY = 1_048_576
FLUSH_S = 300.0  # limit on the wait for the kernel's flush; flushing as often as it does would double the writes
_HEADER = struct.Struct("<II")
_RAW_DEFLATE = -zlib.MAX_WBITS  # has no header, so the next run can continue the stream


class RecentChanges:
    """A file of entries, which are bytes. Call `read` first. Raises OSError."""

    def __init__(self, path: Path, seed: int) -> None:
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        self._flush_at_s: float | None = None
        self._checksum, self._end = seed, 0  # of the last frame
        self._earlier_pieces: list[bytes] = []
        self.clear(seed)

    def earlier_entries(self) -> Iterator[bytes]:
        """Yield the entries that `read` has found once more, even after `clear`. They are kept compressed."""
        return map(zlib.decompressobj(_RAW_DEFLATE).decompress, self._earlier_pieces)

    def read(self) -> list[bytes]:
        """The entries that earlier runs have written with this seed. Further ones are appended after them."""
        data = os.pread(self._descriptor, CAPACITY, 0)

        # `_end` is where the valid frames end. Stop at unused space, or at a frame that is torn or has an older seed.
        while self._end + _HEADER.size <= len(data):
            start = self._end + _HEADER.size
            length, checksum = _HEADER.unpack_from(data, self._end)
            piece = data[start : start + length]
            if not length or zlib.crc32(piece, self._checksum) != checksum:
                break
            self._earlier_pieces.append(piece)
            self._checksum = checksum
            self._end = start + length
        return list(self.earlier_entries())

    def clear(self, seed: int) -> None:
        """Discard all entries by starting again at offset 0 with this checksum seed, and reserve disk space."""
        self._checksum, self._end = seed, 0
        self._flush_at_s = None
        self._compressor = zlib.compressobj(wbits=_RAW_DEFLATE)
        with suppress(OSError):  # while the disk is full, what was allocated before must do
            os.posix_fallocate(self._descriptor, 0, CAPACITY)
        self._capacity = os.fstat(self._descriptor).st_size

    def append(self, entry: bytes) -> bool:
        """Compress an entry and append it as one frame, without flushing. Return False if there is no room for it."""
        # The sync flush makes the compressor emit the whole entry, but keep its history for the next one.
        piece = self._compressor.compress(entry) + self._compressor.flush(zlib.Z_SYNC_FLUSH)
        checksum = zlib.crc32(piece, self._checksum)
        frame = _HEADER.pack(len(piece), checksum) + piece

        written = 0
        if self._end + len(frame) <= self._capacity:
            with suppress(OSError):  # a file system that copies on write has not kept the space
                written = os.pwrite(self._descriptor, frame, self._end)
        if written < len(frame):
            self._compressor = zlib.compressobj(wbits=_RAW_DEFLATE)  # later pieces must not refer to this one
            return False

        self._checksum = checksum
        self._end += written
        if not self._flush_at_s:  # No flush is scheduled yet.
            self._flush_at_s = time.monotonic() + FLUSH_S
        return True

    @property
    def is_flushed(self) -> bool:
        return not self._flush_at_s

    def flush(self, *, only_if_due: bool) -> None:
        """Write any unflushed entries to the disk; with `only_if_due`, only if the first is FLUSH_S old."""
        if self._flush_at_s and (not only_if_due or time.monotonic() >= self._flush_at_s):
            os.fdatasync(self._descriptor)
            self._flush_at_s = None

    def close(self) -> None:
        os.close(self._descriptor)
