"""Defines `Stream`: what a program wrote into one file between two rotations, and how much of that is stored.

A rotation may rename, copy or compress the file, so a stream is recognised by a fingerprint of its content. That
consists of its first bytes (`prefix`), the checksums of samples at various offsets (`marks`, a name that the saved
state fixes), and one checksum from its start (`digest`).
"""

import secrets
import zlib
from dataclasses import dataclass, field
from typing import NamedTuple

from .content_uniqueness import is_unique
from .fields_from_path import fields_of
from .plain_or_compressed_reader import BLOCK_BYTES, COMPARED_BYTES, PREFIX_BYTES, SAMPLE_BYTES, OpenFile, prefix_bytes

RECENT_SAMPLES = 4  # This many of the latest samples are kept, besides those at powers of two.
DIGEST_BYTES = 16 * 2**20  # The digest covers all of a plain file up to this size.
# A growing file is compared with its digest only after it has been idle for one second per this many bytes. A busy log
# thus costs little, while the pause between two runs of a job is long enough.
CHECKED_BYTES_PER_S = 2**20


class RangeChecksum(NamedTuple):
    """The CRC-32 of the bytes from `start` to `end`."""

    start: int
    end: int
    checksum: int

    @property
    def is_lasting(self) -> bool:
        """A sample that ends at a power of two, such as 4096, is kept however much the file grows."""
        return self.end.bit_count() == 1

    def is_in(self, file: OpenFile) -> bool:
        return _matches_checksums(file, [self])


class Gap(NamedTuple):
    """The end of a stream that no file has any more. How much is lost is known once no request is under way.

    Attributes:
        start: the length to which the stream was shortened to fit a file; 0 if it has no file at all.
        end: the length that the stream was seen to have.
        cause: a sentence about what happened to its file.
        may_be_longer: the file was in use, so it may have had further lines that were never seen.
    """

    start: int
    end: int
    cause: str
    may_be_longer: bool = False

    @property
    def has_copy(self) -> bool:
        return self.start > 0


@dataclass(eq=False)
class Stream:
    """The saved position in a stream, and the fingerprint that recognises it in any file.

    Attributes:
        label: the path that its records get.
        start, head: the offset of its first text, and a sample of that in Latin-1.
        pieces: the rest of `OpenFile.prefix`.
        digest: the checksum of all its bytes; of an archive or a file over DIGEST_BYTES, at least COMPARED_BYTES.
        offset: all bytes before it are stored.
        length: the bytes that it had when it was last seen.
        marks: samples of the bytes that were seen: at each power of two, and the latest ones.
        pattern: decides its topic and its further fields.
        path, is_compressed: of its file when that was last seen.
        identity: the inode and generation of that file. A truncation clears it.
        created_ns: the `birth_ns` of that file, or 0.
        version: the size and `mtime_ns` of that file.
        is_moved: it has left the file or the name at which it was written.
        is_copied: its file is a copy.
        is_frozen: further bytes of that copy are not read, because they may belong to another log.
        first_mtime_ns: the last write before it was first seen; 0 if that is unknown.
        is_passed_over: it is from an old rotated file, and none of it is stored, although its offset is at the end.
        is_refused: a server refused it as not being text, so it is skipped.
        is_finished: its file has left the patterns, and was read to the end.
        gone_at: when the search for its file was given up, in seconds since 1970; else 0.
        gap: a loss or a doubt that is not reported yet.
        backlog_end: the bytes before this offset were not seen arriving. None until the stream is assigned a file.
        is_history: no server has found a recent record in the backlog yet.
        cut, cut_offset: what a server needs for the rest of a record, and where that rest starts.
        preamble: what a server needs to know about the bytes before `offset`, as members of the next chunks.
    """

    label: str
    start: int
    head: str
    offset: int
    id: str = field(default_factory=lambda: secrets.token_hex(8))
    fields: dict[str, str] = field(default_factory=dict)
    length: int = 0
    marks: list[RangeChecksum] = field(default_factory=list)
    pieces: str = ""
    digest: RangeChecksum = RangeChecksum(0, 0, 0)  # noqa: RUF009 (immutable)
    first_mtime_ns: int = 0
    pattern: str = ""
    path: str = ""
    identity: list[int] = field(default_factory=list)
    created_ns: int = 0
    version: list[int] = field(default_factory=list)
    is_compressed: bool = False
    is_moved: bool = False
    is_copied: bool = False
    is_frozen: bool = False
    is_passed_over: bool = False
    is_refused: bool = False
    is_finished: bool = False
    gone_at: float = 0.0
    gap: Gap | None = None
    backlog_end: int | None = None
    is_history: bool = False
    cut: object = None
    cut_offset: int = 0
    preamble: dict[str, str | int] = field(default_factory=dict)

    @property
    def mtime_ns(self) -> int:
        """When its file was last written, as far as the collector has seen."""
        _size, mtime_ns = self.version
        return mtime_ns

    @property
    def was_truncated(self) -> bool:
        """Its last file still exists, with other content."""
        return not self.identity

    @property
    def prefix(self) -> str:
        return self.head + self.pieces

    @property
    def unsent_bytes(self) -> int:
        return 0 if self.is_refused else max(0, self.length - self.offset)

    def set_label(self, label: str) -> None:
        """Give its records another path, with the fields that follow from that path."""
        self.label, self.fields = label, fields_of(label)

    def note_truncation(self) -> None:
        self.identity = []

    def may_have_unseen_lines(self, idle_s: float, unseen_s: float, recent_s: float) -> bool:
        """True if its writer may have gone on during the `unseen_s` before the file was lost.

        `idle_s` is how long the file had been idle when it was last seen. Below `recent_s`, it counts as in use.
        """
        return not self.is_moved and idle_s < max(unseen_s, recent_s)

    def grow_with(self, file: OpenFile) -> bool:
        """Extend the length and the fingerprint of this stream with the bytes that its file has gained.

        Returns False, and changes nothing, if the file no longer holds the stream.
        """
        if file.length() < self.length:
            return False
        if self.is_frozen and not file.name.is_matched:
            return self.is_still_in(file)  # the further bytes of this copy may belong to another log

        length = max(self.length, file.arrived_length(max(self.start, self.length, self.offset)))

        # The fingerprint has three parts: the first bytes (`prefix`), which grow up to PREFIX_BYTES; one checksum from
        # the start (`digest`); and checksums of samples (`marks`). They are computed first, and kept only at the end.
        prefix = file.prefix() if prefix_bytes(self.prefix) < PREFIX_BYTES else self.prefix
        digest = self._digest_of(file, length)
        ends = _new_sample_ends(self.length, length)
        new_samples = _sample_checksums(file, ends)
        # The file may be truncated at any moment. This check comes last, so that it vouches for the samples.
        if len(new_samples) < len(ends) or not self.is_still_in(file):
            return False

        self.length = length
        self._set_prefix(max(self.prefix, prefix, key=len))
        self.digest = digest

        self.marks = _thinned_samples(self.marks + new_samples)
        return True

    def shorten_to(self, file: OpenFile, length: int) -> None:
        """Cut the length and the fingerprint of this stream down to a file that has only its first `length` bytes."""
        self.length = length
        self._set_prefix(file.prefix())
        self.digest = RangeChecksum(0, 0, 0)  # `grow_with` computes it again
        self.marks = [sample for sample in self.marks if sample.end < self.length] + _sample_checksums(
            file, [self.length]
        )

    def starts_like(self, file: OpenFile) -> bool:
        prefix = file.prefix()
        agrees = prefix.startswith(self.prefix) or self.prefix.startswith(prefix)
        return bool(prefix) and agrees and file.first_sample().start == self.start

    def agrees_with(self, file: OpenFile) -> bool:
        """True if a file has the content of this stream, as far as both reach."""
        return self.starts_like(file) and _matches_checksums(
            file, [sample for sample in self.marks if sample.end <= file.length()]
        )

    def is_all_in(self, file: OpenFile) -> bool:
        """True if a file has all that is known of this stream."""
        return file.length() >= self.length and self.agrees_with(file) and _matches_checksums(file, [self.digest])

    def sampled_length(self, file: OpenFile) -> int:
        """How far `agrees_with` compares a file. The bytes after the last sample that it reaches may differ."""
        prefix_end = self.start + prefix_bytes(min(self.prefix, file.prefix(), key=len))
        return max([prefix_end, *(sample.end for sample in self.marks if sample.end <= file.length())])

    def is_archived_in(self, file: OpenFile) -> bool:
        """True if its own compressed file is unchanged, which spares a start from decompressing every archive."""
        return self.is_compressed and (self.identity, self.version) == (file.identity, file.version)

    def is_still_in(self, file: OpenFile) -> bool:
        """Check that the stream's file was not truncated or overwritten, by its first bytes and its latest samples.

        This reads the disk, so calling it after a read shows that those bytes belonged to this stream.
        """
        first_bytes = self.head.encode("latin-1")
        return file.read(self.start, len(first_bytes)) == first_bytes and _matches_checksums(
            file, self.marks[-RECENT_SAMPLES:]
        )

    def is_rewritten_in(self, file: OpenFile) -> bool:
        """Check whether the stream's file was written anew, as by `job > log`, even if the samples still agree.

        Comparing the digest means reading the whole file, so a file that has changed its size is compared only after a
        pause in writing that is long enough for that size.
        """
        # A version is a size and a modification time. The digest is a checksum of the stream's known bytes.
        if file.version == self.version:
            return False

        # Where the file system has no generation numbers for inodes, only the creation time reveals a new file.
        _inode, generation = file.identity
        if not generation and self.created_ns and file.birth_ns > self.created_ns:
            return True  # a new file has reused the inode
        size, _mtime_ns = self.version
        may_have_filled_nuls = self.length < size and not file.compression
        if file.size == size and not may_have_filled_nuls:
            # Same size, but a new time: a job may have printed the very same text again, which must be stored again.
            # But `touch -m` looks the same, so that is ruled out if the lines have timestamps that no run would repeat.
            is_repeated = file.was_written() and not is_unique(file, self.length)
            return is_repeated or not _matches_checksums(file, [self.digest])

        # The longer the pause between the two writes, the more bytes may be read to compare the digest.
        pause_s = abs(file.mtime_ns - self.mtime_ns) / 10**9
        is_worth_comparing = self.digest.end <= BLOCK_BYTES + pause_s * CHECKED_BYTES_PER_S
        return is_worth_comparing and size <= DIGEST_BYTES and not _matches_checksums(file, [self.digest])

    def _set_prefix(self, prefix: str) -> None:
        self.head, self.pieces = prefix[:SAMPLE_BYTES], prefix[SAMPLE_BYTES:]

    def _digest_of(self, file: OpenFile, length: int) -> RangeChecksum:
        covers_all = not file.compression and length <= DIGEST_BYTES
        return _extend_checksum(self.digest, file, length if covers_all else min(length, COMPARED_BYTES))


def _new_sample_ends(old_length: int, new_length: int) -> list[int]:
    """Choose where to take new samples of a file that has grown, and return the offset at which each sample ends.

    A sample is a short range of bytes whose checksum helps to recognise the file later. One ends at each power of two
    that the file has passed, and one at its new end. So growth from 3,000 to 10,000 bytes gives [4096, 8192, 10000].
    """
    if new_length <= old_length:
        return []
    # `n.bit_length()` is the exponent of the first power of two above n. Powers up to SAMPLE_BYTES are skipped.
    exponents = range(max(old_length, SAMPLE_BYTES).bit_length(), new_length.bit_length())
    powers_of_two = {2**exponent for exponent in exponents}
    return sorted(powers_of_two | {new_length})


def _thinned_samples(samples: list[RangeChecksum]) -> list[RangeChecksum]:
    """Drop most of a file's older samples, so that their number stays small while the file grows.

    This keeps the last RECENT_SAMPLES, and the lasting ones.
    """
    older = samples[:-RECENT_SAMPLES]
    latest = samples[-RECENT_SAMPLES:]
    return [sample for sample in older if sample.is_lasting] + latest


def _extend_checksum(covered: RangeChecksum, file: OpenFile, end: int) -> RangeChecksum:
    """Continue a CRC-32 over more of a file, such as from bytes 0 to 100 (`covered`) to bytes 0 to 250 (`end`).

    If the file ends before `end`, the returned range ends there too.
    """
    while covered.end < end and (block := file.read(covered.end, min(BLOCK_BYTES, end - covered.end))):
        covered = RangeChecksum(covered.start, covered.end + len(block), zlib.crc32(block, covered.checksum))
    return covered


def _sample_checksums(file: OpenFile, ends: list[int]) -> list[RangeChecksum]:
    """Return the checksum of the SAMPLE_BYTES before each offset in `ends` that the file still reaches."""
    checksums = []
    for end in ends:
        start = max(0, end - SAMPLE_BYTES)
        sample = file.read(start, end - start)
        if len(sample) == end - start:
            checksums.append(RangeChecksum(start, end, zlib.crc32(sample)))
    file.free_decompressor()  # The file stays open, and would otherwise hold on to that memory.
    return checksums


def _matches_checksums(file: OpenFile, checksums: list[RangeChecksum]) -> bool:
    """Check whether the file's bytes match all of these checksums."""
    try:
        for expected in checksums:
            empty = RangeChecksum(expected.start, expected.start, 0)
            if _extend_checksum(empty, file, expected.end) != expected:
                return False
        return True
    finally:
        file.free_decompressor()  # The file stays open, and would otherwise hold on to that memory.
