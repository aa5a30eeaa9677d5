"""A stream is what a program wrote into one file between two rotations. It may move on to a copy of that file."""

import secrets
import zlib
from dataclasses import dataclass, field

from .content import SAMPLE_BYTES, OpenFile

RECENT_MARKS = 4


@dataclass
class Context:
    """What a server must know about a stream besides its bytes. It is no part of Stream, so 0.4.0 can read the state.

    Attributes:
        id: the stream's id.
        backlog_end: the bytes before this offset were not seen arriving. None until a stream of 0.4.0 has a file.
        is_history: no server has found a recent record in the backlog yet.
        cut, cut_offset: what a server needs for the rest of a record, and where that rest starts.
    """

    id: str
    backlog_end: int | None = None
    is_history: bool = False
    cut: object = None
    cut_offset: int = 0


@dataclass(eq=False)
class Stream:
    """The saved position in a stream, and what recognises its content.

    Attributes:
        label: the path that its records get.
        start, head: the offset of its first text, and a sample of that in Latin-1.
        offset: all bytes before it are stored.
        created_ns: the creation time of its first file.
        marks: [start, end, CRC-32] of samples of the stored bytes: at each power of two, and the latest ones.
        length: the bytes that it had when it was last seen.
        path, family, identity, version, is_compressed: of its file then. A truncation clears the identity.
        is_refused: a server refused it as not being text, so it is skipped.
        is_finished: its file has left the patterns, and was read to the end.
        gone_at: when the search for its file was given up, in seconds since 1970; else 0.
    """

    label: str
    start: int
    head: str
    offset: int
    created_ns: int = 0
    id: str = field(default_factory=lambda: secrets.token_hex(8))
    fields: dict[str, str] = field(default_factory=dict)
    marks: list[list[int]] = field(default_factory=list)
    length: int = 0
    path: str = ""
    family: str = ""
    identity: list[int] = field(default_factory=list)
    version: list[int] = field(default_factory=list)
    is_compressed: bool = False
    is_refused: bool = False
    is_finished: bool = False
    gone_at: float = 0.0

    def advance(self, data: bytes) -> None:
        """Move the offset past stored bytes."""
        start, self.offset = self.offset, self.offset + len(data)
        powers = (1 << bits for bits in range(max(start, SAMPLE_BYTES).bit_length(), self.offset.bit_length()))
        for end in (*powers, self.offset) if data else ():
            sample = data[max(0, end - start - SAMPLE_BYTES) : end - start]
            self.marks.append([end - len(sample), end, zlib.crc32(sample)])
        self.marks[:-RECENT_MARKS] = [mark for mark in self.marks[:-RECENT_MARKS] if mark[1].bit_count() == 1]

    def end_with(self, file: OpenFile) -> None:
        """Shorten the stream to a copy that lacks its last bytes."""
        if self.offset > file.length():
            self.offset = max(0, file.length() - SAMPLE_BYTES)
            self.marks = [mark for mark in self.marks if mark[1] <= self.offset]
            self.advance(file.read(self.offset, file.length() - self.offset))
        self.head = file.head()[1].decode("latin-1")

    def agrees_with(self, file: OpenFile) -> bool:
        """True if a file has the content of this stream, as far as both reach."""
        (start, head), own = file.head(), self.head.encode("latin-1")
        if start != self.start or not head or not (head.startswith(own) or own.startswith(head)):
            return False
        return _has_marks(file, [mark for mark in self.marks if mark[1] <= file.length()])

    def is_all_in(self, file: OpenFile) -> bool:
        """True if a file has all that is known of this stream."""
        return self.agrees_with(file) and file.length() >= self.length

    def is_still_in(self, file: OpenFile) -> bool:
        """False if its own file was truncated or overwritten. It reads the disk, so it vouches for earlier reads."""
        head = self.head.encode("latin-1")
        return file.read(self.start, len(head)) == head and _has_marks(file, self.marks[-RECENT_MARKS:])


def _has_marks(file: OpenFile, marks: list[list[int]]) -> bool:
    try:
        return all(zlib.crc32(file.read(start, end - start)) == checksum for start, end, checksum in marks)
    finally:
        file.release()
