"""Reads an open log file at any offset, whether it is plain or compressed with gzip, bzip2, xz or zstd.

`OpenFile` also provides what the collector needs to recognise a file after a rotation: its inode, its times, and a
fingerprint of its first bytes.

A file's size can grow before its bytes arrive, as on NFS or in a preallocated log. Until then they read as NULs. If
those became part of a fingerprint, the text that replaces them would look like a rewrite of the file. So they are left
unread: see `text_length` and `arrived_length`.
"""

import bz2
import ctypes
import errno
import fcntl
import gzip
import json
import lzma
import os
import re
import struct
import subprocess
import time
import zlib
from collections.abc import Callable, Generator
from contextlib import suppress
from functools import partial
from time import sleep
from typing import Any, NamedTuple

from .file_listing import Name

SAMPLE_BYTES = 1_024  # Contents are compared by samples of this size.
BLOCK_BYTES = 65_536
COMPARED_BYTES = 262_144  # This much of a file's start is compared without gaps.
PREFIX_BYTES = 4_096  # `OpenFile.prefix` covers this much of a file's start.
PIECE_BYTES = 32  # after the first sample, the prefix has a checksum for each piece of this size
PIECE_DIGITS = 3  # hexadecimal digits of such a checksum
COMPRESSING_S = 1.0  # An archive is read only after this idle time, because each attempt decompresses all of it.
SETTLED_S = 60.0  # After this idle time, a copy counts as complete, and an archive that ends early counts as damaged.
APPEND_S = 0.05  # An append sets the file's time first, and has set its size within this many seconds.
HOLE = bytes(4)  # no text has so many NULs in a row, not even in UTF-16
HOLE_S = 10.0  # Text after a hole waits this long for the hole to be filled. One that a crash has left never is.
HOLE_SEARCH_BYTES = 4 * 2**20  # Only this much of a file's end is searched for a hole that may still be filled.
_GET_GENERATION = 0x80087601  # Linux's FS_IOC_GETVERSION, which tells a reused inode from its predecessor
_AT_EMPTY_PATH, _STATX_BTIME = 0x1000, 0x800
_STATX = struct.Struct("=I76xqI164x")  # Linux's struct statx: its mask, and the seconds and nanoseconds of creation
_LIBC = ctypes.CDLL(None)
_COMPRESSED = re.compile(rb"(?P<gz>\x1f\x8b)|(?P<bz2>BZh\d[1\x17])|(?P<xz>\xfd7zXZ)|(?P<zst>\x28\xb5\x2f\xfd)")
_SIGNATURES = (b"\x1f\x8b", b"BZh91", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd")
_OPENERS: dict[str, Callable[..., Any]] = {"gz": gzip.open, "bz2": bz2.open, "xz": lzma.open}


class FirstSample(NamedTuple):
    """The offset of a file's first text, and up to SAMPLE_BYTES from there."""

    start: int
    sample: bytes


class OpenFile:
    """A file that stays readable when it is renamed or deleted. All methods may raise OSError.

    Attributes:
        name: under which it was last listed.
        identity: its inode and the generation of that. Device numbers may change at a reboot.
        size, mtime_ns: its bytes on disk and its modification time, at the last `refresh`.
        birth_ns: when its inode was created, which no program can backdate; 0 if the file system does not tell.
        earliest_ns: the same, or when it was last modified if that is earlier.
        old_bytes: how many of its bytes on disk were there when it was opened, without NULs at the end.
        written_s: when it was last written, on the clock of `refresh`.
        inode_changed_s: the same, but no program can backdate it, and a rename counts.
        empty_s: for how long it was last seen to be empty.
        damage: why decompression ended early, or "".
        is_waiting_at_hole: the last `arrived_length` has left out some text.
    """

    def __init__(self, descriptor: int, name: Name, now_s: float) -> None:
        self._descriptor = descriptor
        self.name = name
        status = os.fstat(descriptor)

        # A file system may reuse the inode number of a deleted file. The generation tells the two files apart.
        generation = b""
        with suppress(OSError):  # not every file system has generations
            generation = fcntl.ioctl(descriptor, _GET_GENERATION, bytes(8))
        self.identity = [status.st_ino, int.from_bytes(generation)]
        self.size, self.mtime_ns = status.st_size, status.st_mtime_ns
        self._has_times_of_write = _has_times_of_write(status)
        self.birth_ns = _birth_ns(descriptor)
        self.earliest_ns = min(self.birth_ns, status.st_mtime_ns)
        # A file's times are by the wall clock. Their ages convert them to the monotonic clock of `now_s`.
        self.written_s = now_s - max(0.0, time.time() - status.st_mtime)
        self.inode_changed_s = now_s - max(0.0, time.time() - status.st_ctime)
        self.empty_s = 0.0
        self.device = status.st_dev
        self.key = status.st_dev, status.st_ino
        self.is_listed = True  # False once no pattern covers it, as after it was deleted
        self.is_closed = False

        # Caches of the content, filled on demand: the running decompressor, the decompressed length, the first bytes,
        # and the checksums of the bytes after those.
        self._blocks: Generator[bytes, None, None] | None = None
        self._length: int | None = None
        self._first_sample: FirstSample | None = None
        self._prefix_checksums = ""
        self._reset()

        self._refreshed_s = now_s
        self._text_end = self.old_bytes = self._find_text_end(self.size)
        # The holes before the offset `_hole_wait_end` are waited for until `_hole_deadline_s`.
        self._hole_wait_end, self._hole_deadline_s = 0, 0.0
        self.is_waiting_at_hole = False

    @property
    def version(self) -> list[int]:
        return [self.size, self.mtime_ns]

    def refresh(self, now_s: float) -> bool:
        """Update the size and times from the file system, and return whether the file has changed.

        `now_s` is the current monotonic time. A change discards everything that was cached about the content.
        """
        status = os.fstat(self._descriptor)
        self._refreshed_s = now_s

        # Track how long the file stays empty. A copy is filled at once, so a long time shows that it is not one.
        if not self.size and not status.st_size:
            self.empty_s = now_s - self.inode_changed_s
        # Neither NFS nor a memory map need change the modification time when text replaces NULs.
        is_same_version = [status.st_size, status.st_mtime_ns] == self.version
        if is_same_version and self._text_end == self.size:
            return False
        if is_same_version and self._find_text_end(self._text_end) == self._text_end:
            return False
        if status.st_size < self.size:
            self.empty_s = 0.0
            self._hole_wait_end = 0
        search_from = self._text_end if status.st_size == self.size else status.st_size
        self.size, self.mtime_ns = status.st_size, status.st_mtime_ns
        self._has_times_of_write = _has_times_of_write(status)
        self.written_s = self.inode_changed_s = now_s
        self._reset()
        self._text_end = self._find_text_end(search_from)

        # After a truncation, fewer bytes are left of those that the file had when it was opened.
        self.old_bytes = min(self.old_bytes, self._text_end)
        return True

    def was_written(self) -> bool:
        """Check whether the current modification time comes from a completed write, and not from `touch`.

        This tells a file that was rewritten with the same size from one that was only touched, or from one with an
        append in progress. Returns False if that cannot be determined.
        """
        # `_has_times_of_write` is False if the access time equals the modification time, as `touch` leaves them.
        capacity, free = self.file_system_bytes()
        if not self._has_times_of_write or (capacity and not free):  # a write to a full disk sets only the time
            return False
        # An append in progress has set the time but not yet the size, so it would look like a rewrite. Wait for it: it
        # holds the inode's lock, on which either this seek or the read blocks, depending on the file system. A writer
        # on the other side of a shared folder holds no lock here, so a very recent change also gets a pause.
        self.free_decompressor()  # it depends on the descriptor's position
        with suppress(OSError):
            os.lseek(self._descriptor, 0, os.SEEK_DATA)
        os.pread(self._descriptor, 1, 0)
        if os.fstat(self._descriptor).st_size == self.size and abs(time.time() - self.mtime_ns / 10**9) < APPEND_S:
            sleep(APPEND_S)

        # If the size and the time are still those of the last `refresh`, no append was in progress.
        status = os.fstat(self._descriptor)
        return [status.st_size, status.st_mtime_ns] == self.version

    def is_deleted(self) -> bool:
        with suppress(OSError):
            return not os.fstat(self._descriptor).st_nlink
        return True

    def disk_bytes(self) -> int:
        """Return the disk space that the file takes, without holes, or 0 if the file system does not answer."""
        with suppress(OSError):
            return os.fstat(self._descriptor).st_blocks * 512
        return 0

    def file_system_bytes(self) -> tuple[int, int]:
        """Return the capacity and the free space of the file's file system, or (0, 0) if they are unknown."""
        with suppress(OSError):
            status = os.fstatvfs(self._descriptor)
            return status.f_blocks * status.f_frsize, status.f_bavail * status.f_frsize
        return 0, 0

    def is_being_compressed(self, now_s: float) -> bool:
        """Check whether the file may be an archive that a compressor is still writing.

        That is so if it was written recently, and has only the first bytes of a compression signature, has been idle
        for less than COMPRESSING_S, or cannot be decompressed to its end.
        """
        idle_s = now_s - self.written_s
        if idle_s >= SETTLED_S:
            return False
        if not self.compression:
            start = os.pread(self._descriptor, min(self.size, 8), 0)
            return bool(start) and any(signature.startswith(start) for signature in _SIGNATURES)
        if idle_s < COMPRESSING_S:
            return True
        self.length()  # finds any damage
        return bool(self.damage)

    def length(self) -> int:
        """Return the length of the uncompressed content in bytes.

        A compressed file is read once to count them. That pass also keeps the samples by which a stream recognises its
        file, which end at each power of two and at the end, because reading them later would take another pass.
        """
        if not self.compression:
            return self.size
        if self._length is None:
            self.free_decompressor()
            length, recent, sample_end = 0, b"", 2 * SAMPLE_BYTES
            for block in self._decompressed():
                length, recent = length + len(block), recent[-SAMPLE_BYTES:] + block
                while sample_end <= length:
                    index = len(recent) - (length - sample_end)
                    self._samples[sample_end] = recent[index - SAMPLE_BYTES : index]
                    sample_end *= 2
            self._length = length
            self._samples[length] = recent[-SAMPLE_BYTES:]
        return self._length

    def text_length(self) -> int:
        """Return the length without the whole NUL characters at the end of an uncompressed file."""
        return self.length() if self.compression else self._text_end

    def arrived_length(self, known_length: int) -> int:
        """Return how far the file can be read: `text_length`, or up to a new hole after the first `known_length` bytes.

        On NFS, a later write can arrive before an earlier one. So the text after a hole waits for up to HOLE_S.
        """
        end = self.text_length()
        now_s = self._refreshed_s
        self.is_waiting_at_hole = False
        is_live_log = self.is_listed and self.name.is_matched and not self.compression
        if not is_live_log or now_s - self.written_s >= HOLE_S:
            return end

        start = max(known_length, end - HOLE_SEARCH_BYTES)
        if now_s >= self._hole_deadline_s:
            start = max(start, self._hole_wait_end)
        index = self.read(start, max(0, end - start)).find(HOLE)
        if index < 0:
            return end
        if start + index >= self._hole_wait_end:
            self._hole_wait_end, self._hole_deadline_s = end, now_s + HOLE_S
        self.is_waiting_at_hole = True
        return self.end_of_character(start + index)

    def _find_text_end(self, offset: int) -> int:
        """Return the offset on disk at which only whole NUL characters follow, searching from `offset`.

        The search goes forward to the first block of NULs, and then back. So a large preallocated file is read only
        once, and afterwards only around the end of its text.
        """
        if self.compression or os.pread(self._descriptor, 1, max(0, self.size - 1)).strip(b"\0"):
            return self.size
        while offset < self.size and not _is_all_nuls(os.pread(self._descriptor, BLOCK_BYTES, offset)):
            offset += BLOCK_BYTES
        offset = min(offset, self.size)
        allocated_end = 0  # It is looked up only if a whole block has no text.
        while offset:
            start = max(0, offset - BLOCK_BYTES)
            block = os.pread(self._descriptor, offset - start, start)
            if not _is_all_nuls(block):
                return self.end_of_character(start + len(block.rstrip(b"\0")))
            allocated_end = allocated_end or _end_of_allocated_data(self._descriptor, start)
            offset = min(start, allocated_end)
        return 0

    def end_of_character(self, offset: int) -> int:
        """Move an offset past the NUL that follows it, if that is the second half of a character in UTF-16."""
        if offset % 2 == 0 or offset >= self.size:
            return offset
        start = self._text_start()
        first_bytes = self.read(start, max(0, min(4, offset - start)))
        return offset + 1 if json.detect_encoding(first_bytes).startswith("utf-16") else offset

    def first_sample(self) -> FirstSample:
        """Return the first SAMPLE_BYTES of the file's text, with the offset at which they start.

        The offset is normally 0. But if a file is truncated while a program writes to it without O_APPEND, the next
        text follows a run of NUL bytes (a hole), which is skipped. The result is cached until the file changes.
        """
        if self._first_sample is None:
            start = self._text_start() if self._text_end else 0

            # Read up to PREFIX_BYTES, and stop at any further hole. `_text_end` counts the bytes on disk, so it limits
            # only the text of a plain file.
            read_size = PREFIX_BYTES if self.compression else max(0, min(PREFIX_BYTES, self._text_end - start))
            prefix = self.read(start, read_size).partition(HOLE)[0]
            self._first_sample = FirstSample(start, prefix[:SAMPLE_BYTES])
            self._prefix_checksums = _checksums_of_pieces(prefix)  # for `self.prefix()`
            self.free_decompressor()
        return self._first_sample

    def _text_start(self) -> int:
        """Return the offset of the first byte after a hole of NULs at the start of the file, or 0 if it has none."""
        if self.read(0, len(HOLE)) != HOLE:
            return 0
        start = 0
        if not self.compression:
            with suppress(OSError):  # skips whole blocks of the hole without reading them
                start = os.lseek(self._descriptor, 0, os.SEEK_DATA)
        while True:
            block = self.read(start, BLOCK_BYTES)
            leading_nuls = len(block) - len(block.lstrip(b"\0"))
            if not leading_nuls:
                return start
            start += leading_nuls

    def prefix(self) -> str:
        """Return a fingerprint of the file's start: its first sample, then short checksums of the next pieces.

        The sample is decoded as Latin-1. The checksums distinguish logs that begin with the same long banner. The
        fingerprint of a shorter copy is a prefix of the whole file's fingerprint.
        """
        return self.first_sample().sample.decode("latin-1") + self._prefix_checksums

    def read(self, offset: int, count: int) -> bytes:
        """Up to `count` bytes of its content from `offset` on.

        In a compressed file, an offset below that of the previous call starts the decompression again.
        """
        if not self.compression:
            return os.pread(self._descriptor, count, offset)

        # `length` keeps some samples, so that comparing them does not decompress the file again.
        for end, sample in self._samples.items():
            index = offset - (end - len(sample))
            if index >= 0 and (offset + count <= end or end == self._length):
                return sample[index : index + count]

        # `_buffer` has the decompressed bytes from `_offset` on. Drop those before `offset`, and add blocks.
        if self._blocks is None or offset < self._offset:
            self.free_decompressor()
            self._blocks = self._decompressed()
        while True:
            skipped = min(offset - self._offset, len(self._buffer))
            del self._buffer[:skipped]
            self._offset += skipped
            if len(self._buffer) >= count:
                break
            block = next(self._blocks, b"")
            if not block:
                break
            self._buffer += block
        return bytes(self._buffer[:count])

    def starts_with(self, other: "OpenFile") -> bool:
        """Check whether this file begins with the content of `other`.

        If `other` is large, only its first COMPARED_BYTES and its last SAMPLE_BYTES are compared.
        """
        length = other.length()
        first_blocks = range(other.first_sample().start, min(length, COMPARED_BYTES), BLOCK_BYTES)
        last_sample = max(0, length - SAMPLE_BYTES)
        offsets = [*first_blocks, last_sample]
        try:
            for offset in sorted(offsets):
                count = min(BLOCK_BYTES, length - offset)
                if self.read(offset, count) != other.read(offset, count):
                    return False
            return True
        finally:
            self.free_decompressor()
            other.free_decompressor()

    def free_decompressor(self) -> None:
        if self._blocks:
            self._blocks.close()
        self._blocks, self._buffer, self._offset = None, bytearray(), 0

    def forget_first_sample(self) -> None:
        """Drop the cached result of `first_sample` to save memory.

        A compressed file keeps it, because reading it again would be slow.
        """
        if not self.compression:
            self._first_sample = None

    def close(self) -> None:
        self.free_decompressor()
        self.is_closed = True
        os.close(self._descriptor)

    def _reset(self) -> None:
        """Discard what is cached about the content, and detect the compression from the first bytes."""
        self.free_decompressor()

        # The name of the group that matches is the format: "gz", "bz2", "xz" or "zst". A plain file gets "".
        signature = _COMPRESSED.match(os.pread(self._descriptor, 8, 0))
        self.compression = (signature and signature.lastgroup) or ""
        self._length = self._first_sample = None
        self._samples: dict[int, bytes] = {}  # by the offset at which each ends
        self.damage = ""

    def _decompressed(self) -> Generator[bytes, None, None]:
        """Yield the decompressed content in blocks. If the archive is damaged, stop early and set `damage`."""
        os.lseek(self._descriptor, 0, os.SEEK_SET)
        if self.compression == "zst":
            yield from self._from_zstd()
            return
        try:
            with os.fdopen(self._descriptor, "rb", closefd=False) as raw, _OPENERS[self.compression](raw) as file:
                yield from iter(partial(file.read1, BLOCK_BYTES), b"")
        except (OSError, EOFError, zlib.error, lzma.LZMAError) as error:
            self.damage = str(error)

    def _from_zstd(self) -> Generator[bytes, None, None]:
        """Yield the decompressed content in blocks, by running the program `zstd`.

        Python has no zstd module before 3.14, but a machine that compresses its logs with zstd has the program.
        """
        command = ["zstd", "--decompress", "--stdout"]
        try:
            process: Any = subprocess.Popen(
                command, stdin=self._descriptor, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
            )
        except FileNotFoundError:
            raise OSError("the program zstd is not installed") from None
        with process:
            yield from iter(partial(process.stdout.read, BLOCK_BYTES), b"")
        if process.returncode:
            self.damage = "zstd cannot decompress all of it"


def _is_all_nuls(block: bytes) -> bool:
    return block == bytes(len(block))  # This is much faster than stripping them.


def _end_of_allocated_data(descriptor: int, size: int) -> int:
    """Return the offset from which a sparse file has no data on disk, or `size` if the file system does not tell."""
    end = 0
    try:
        while end < size:
            end = os.lseek(descriptor, os.lseek(descriptor, end, os.SEEK_DATA), os.SEEK_HOLE)
    except OSError as error:
        return end if error.errno == errno.ENXIO else size  # ENXIO means that no data follows.
    return size


def _has_times_of_write(status: os.stat_result) -> bool:
    """Check whether a file's timestamps look like those after a write, and not after `touch`.

    `touch` makes all three times equal, and a write only mtime and ctime. After a later read, both look like a write.
    """
    return status.st_atime_ns != status.st_mtime_ns and status.st_mtime_ns == status.st_ctime_ns


def _checksums_of_pieces(prefix: bytes) -> str:
    ends = range(SAMPLE_BYTES + PIECE_BYTES, len(prefix) + 1, PIECE_BYTES)
    return "".join(f"{zlib.crc32(prefix[end - PIECE_BYTES : end]):08x}"[:PIECE_DIGITS] for end in ends)


def prefix_bytes(prefix: str) -> int:
    """The number of bytes that a result of `OpenFile.prefix` stands for."""
    piece_count = max(0, len(prefix) - SAMPLE_BYTES) // PIECE_DIGITS
    return min(len(prefix), SAMPLE_BYTES) + piece_count * PIECE_BYTES


def _birth_ns(descriptor: int) -> int:
    """Return the creation time of a file in nanoseconds since 1970, or 0 if it is unknown.

    `os.stat` lacks this time on Linux, so this calls statx(2).
    """
    if not hasattr(_LIBC, "statx"):
        return 0
    status = ctypes.create_string_buffer(_STATX.size)
    has_failed = _LIBC.statx(descriptor, b"", _AT_EMPTY_PATH, _STATX_BTIME, status)
    if has_failed:
        return 0
    mask, seconds, nanoseconds = _STATX.unpack(status.raw)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0
