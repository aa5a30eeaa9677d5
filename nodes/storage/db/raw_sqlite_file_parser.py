"""Parses an SQLite file and its write-ahead log byte by byte, to detect damage and to salvage rows.

A repair uses this where SQLite itself would give up. "The log" is the write-ahead log, and a *frame* is one page in it.
See "Database File Format" in SQLite's documentation. All functions raise OSError.
"""

import contextlib
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

# A commit writes a whole page for each counter and index that it touches. With SQLite's smallest pages, a short one
# writes a third as much as with 4 KiB. In exchange, a block takes about 30 ms more CPU time for each MB.
NEW_PAGE_BYTES = 512
SECTOR_BYTES = 4_096  # A disk loses this much at a time. A journal may also have pages of this size.

_PAGE_SIZES = (SECTOR_BYTES, NEW_PAGE_BYTES)
_MAGIC = b"SQLite format 3\0"
_LOG_HEADER_BYTES = 32
_FRAME_HEADER = struct.Struct(">II8sII")  # page number, size of the database after a commit, salt, checksum
_TABLE_LEAF = 13  # the first byte of a page with rows
_INTEGER_BYTES = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8}  # by serial type
_CONSTANTS = {0: None, 8: 0, 9: 1}
_FLOAT, _FIRST_STRING = 7, 12


class _LogFrame(NamedTuple):
    """A page in the write-ahead log. It `is_valid` if its checksum continues the stored one of its predecessor."""

    page: int
    offset: int
    is_commit: bool
    is_valid: bool
    page_bytes: int = 0


def is_log_damaged(database: Path) -> bool:
    """Check whether the write-ahead log has an intact commit after a damaged one. SQLite would silently drop both.

    Damage in the last transaction looks like a write that a crash has cut short, and so does not count.
    """
    frames = _frames(database)
    first_invalid = next((index for index, frame in enumerate(frames) if not frame.is_valid), len(frames))

    # The first of these commits ends the damaged transaction itself. A crash cannot explain an intact one after it.
    commits = [frame for frame in frames[first_invalid:] if frame.is_commit]
    return any(frame.is_valid for frame in commits[1:])


def has_commits(database: Path) -> bool:
    """Return True if the write-ahead log has a whole transaction."""
    return any(frame.is_commit and frame.is_valid for frame in _frames(database))


def apply_log(database: Path, copy: Path) -> None:
    """Write the committed pages in a database's write-ahead log into the file `copy`.

    Unlike SQLite, it does not stop at a damaged frame. It even writes that frame if its page number is plausible.
    """
    # Ignore the frames after the last intact commit.
    frames = _frames(database)
    while frames and not (frames[-1].is_commit and frames[-1].is_valid):
        frames.pop()
    if not frames:
        return

    # A damaged frame may have any page number, and writing it far beyond the end would make the copy huge. Each frame
    # adds at most one page, so allowing for twice as many is generous.
    page_bytes = frames[-1].page_bytes
    last_page = copy.stat().st_size // page_bytes + 2 * len(frames)
    with Path(f"{database}-wal").open("rb") as log, copy.open("r+b") as target:
        for frame in frames:
            if frame.is_valid or 0 < frame.page <= last_page:  # Most rows of a damaged page are intact.
                log.seek(frame.offset)
                target.seek((frame.page - 1) * page_bytes)
                target.write(log.read(page_bytes))


def reset_header(copy: Path) -> None:
    """Give a copy of a database a header with which SQLite reads its tables, and takes its length from the file."""
    header = bytearray(100)

    # After the page size come: write and read version 1 (no write-ahead log), no reserved bytes in a page, and three
    # constants of the format. The page count stays 0, which makes SQLite use the file's length.
    header[:24] = _MAGIC + _page_bytes(copy).to_bytes(2) + bytes([1, 1, 0, 64, 32, 32])
    header[47] = 4  # the format of the schema
    header[59] = 1  # UTF-8
    with copy.open("r+b") as file:
        file.write(header)


def rows(database: Path) -> Iterator[tuple[int, list[Any]]]:
    """Return the rowid and the values of each readable row, of whichever table. The caller must verify them."""
    return _rows(database, _page_bytes(database))


def _stated_page_bytes(database: Path) -> int:
    """Return the page size in the header, or 0 if the file has no header."""
    with database.open("rb") as file:
        return int.from_bytes(file.read(2)) if file.read(len(_MAGIC)) == _MAGIC else 0


def _page_bytes(database: Path) -> int:
    """Return the page size in the header. If that is damaged, it is the size with which most rows can be read."""
    if (stated := _stated_page_bytes(database)) in _PAGE_SIZES:
        return stated
    return max(_PAGE_SIZES, key=lambda size: sum(1 for _, values in _rows(database, size) if values))


def _rows(database: Path, page_bytes: int) -> Iterator[tuple[int, list[Any]]]:
    """Yield (rowid, values) for each cell that can be decoded on any table leaf page, without following the B-trees."""
    with database.open("rb") as file:
        for number in range(2, database.stat().st_size // page_bytes + 1):  # The first page has the schema.
            page = _page(file, number, page_bytes)
            if page[0] != _TABLE_LEAF:
                continue
            # A leaf page has an 8-byte header, with the number of its cells (rows) in bytes 3 and 4. A 2-byte offset
            # for each cell follows. A damaged count is limited to the offsets that fit on the page.
            cells = min(int.from_bytes(page[3:5]), (page_bytes - 8) // 2)
            for start in struct.unpack_from(f">{cells}H", page, 8):
                try:
                    rowid, payload = _cell(file, page, start)
                    values = _values(payload)
                except (IndexError, ValueError, struct.error):
                    continue  # This cell is damaged, but the others may be intact.
                yield rowid, values


def _frames(database: Path) -> list[_LogFrame]:
    """Return the frames since the log was last restarted. Older ones may follow them, with another salt."""
    # The header with the page size may be the damaged part. With a wrong size, no frame is valid.
    readings = (_frames_of_size(database, size) for size in _PAGE_SIZES)
    return max(readings, key=lambda frames: sum(frame.is_valid for frame in frames))


def _frames_of_size(database: Path, page_bytes: int) -> list[_LogFrame]:
    """Parse the write-ahead log on the assumption that its pages have `page_bytes`, and check each frame.

    The *salt* is a random value in the log's header that each frame repeats. SQLite changes it when it starts to
    overwrite the log from the beginning, so a frame with another salt is a leftover. Such a frame is listed as invalid,
    like one with a wrong checksum.
    """
    frame_bytes = _FRAME_HEADER.size + page_bytes
    frames = []
    with contextlib.suppress(FileNotFoundError), Path(f"{database}-wal").open("rb") as file:
        header = file.read(_LOG_HEADER_BYTES)
        data = file.read(frame_bytes)
        if len(data) < frame_bytes:
            return []

        # The header has its salt in bytes 16 to 23. If it is damaged, the salt of the first frame is used.
        previous_checksum = struct.unpack(">II", header[24:])
        byte_order = _checksum_byte_order(header)
        present_salt = header[16:24] if byte_order else data[8:16]
        # SQLite ignores all frames behind a damaged header. So list the header as if it were a damaged commit, which
        # makes `is_log_damaged` report the intact commits after it.
        if not byte_order:
            frames.append(_LogFrame(0, 0, is_commit=True, is_valid=False))

        while len(data) == frame_bytes:
            page, database_pages, salt, *checksum_words = _FRAME_HEADER.unpack_from(data)
            stored_checksum = tuple(checksum_words)
            if salt == present_salt:
                # The checksum continues that of the previous frame, and covers 8 bytes of the header, and the page.
                checksum = _checksum(data[:8] + data[-page_bytes:], previous_checksum, byte_order or "=")
                is_valid = checksum == stored_checksum
                is_commit = database_pages > 0  # Only a commit frame has the size of the database.
                frames.append(_LogFrame(page, file.tell() - page_bytes, is_commit, is_valid, page_bytes))
            else:
                frames.append(_LogFrame(0, 0, is_commit=False, is_valid=False))
            previous_checksum = stored_checksum
            data = file.read(frame_bytes)
    return frames


def _checksum_byte_order(header: bytes) -> str:
    """Return the byte order, "<" or ">", in which the checksum of a log's header is right; "" if it is damaged."""
    # The 32-byte header of a write-ahead log ends with the checksum of its first 24 bytes, always big-endian.
    content, stored_checksum = header[:24], struct.unpack(">II", header[24:])
    for byte_order in "<>":
        if _checksum(content, (0, 0), byte_order) == stored_checksum:
            return byte_order
    return ""


def _checksum(data: bytes, start: tuple[int, ...], byte_order: str) -> tuple[int, int]:
    """Continue SQLite's checksum of the write-ahead log over `data`, from the pair of numbers `start`."""
    first, second = start
    for even, odd in struct.iter_unpack(f"{byte_order}II", data):
        first = (first + even + second) & 0xFFFFFFFF
        second = (second + odd + first) & 0xFFFFFFFF
    return first, second


def _page(file: BinaryIO, number: int, page_bytes: int) -> bytes:
    file.seek((number - 1) * page_bytes)
    return file.read(page_bytes)


def _cell(file: BinaryIO, page: bytes, start: int) -> tuple[int, bytes]:
    """Decode the table leaf cell at the offset `start` of a page, and return its rowid and its whole payload.

    A long payload continues in a chain of overflow pages. The formulas for the split are those of SQLite's file format.
    """
    length, position = _varint(page, start)
    rowid, position = _varint(page, position)
    page_bytes = len(page)
    most_local_bytes = page_bytes - 35  # A longer row continues in overflow pages.
    least_local_bytes = (page_bytes - 12) * 32 // 255 - 23
    if length <= most_local_bytes:
        return rowid, page[position : position + length]

    # The cell holds as much as lets the rest fill whole overflow pages, or the minimum if that would be too much.
    local_bytes = least_local_bytes + (length - least_local_bytes) % (page_bytes - 4)
    end = position + (local_bytes if local_bytes <= most_local_bytes else least_local_bytes)
    payload = bytearray(page[position:end])

    # The 4 bytes after it are the number of the first overflow page. Each of those begins with the number of the next
    # one, or with 0.
    next_page = int.from_bytes(page[end : end + 4])
    seen = set[int]()  # Damage may have made the chain a loop.
    while len(payload) < length and next_page and next_page not in seen:
        seen.add(next_page)
        overflow = _page(file, next_page, page_bytes)
        payload += overflow[4:]
        next_page = int.from_bytes(overflow[:4])
    return rowid, bytes(payload[:length])


def _values(payload: bytes) -> list[Any]:
    """Decode a row: a header with the serial type of each value, and then the values."""
    # `position` moves through the header, and `start` through the values behind it.
    header_end, position = _varint(payload, 0)
    start = header_end
    values: list[Any] = []
    while position < header_end:
        serial_type, position = _varint(payload, position)

        # NULL, 0 and 1 have types of their own, and take no bytes after the header.
        if serial_type in _CONSTANTS:
            values.append(_CONSTANTS[serial_type])
        elif serial_type in _INTEGER_BYTES:
            length = _INTEGER_BYTES[serial_type]
            values.append(int.from_bytes(payload[start : start + length], signed=True))
            start += length
        elif serial_type == _FLOAT:
            values += struct.unpack(">d", payload[start : start + 8])
            start += 8
        else:
            # The type encodes the length n: it is 12 + 2n for a BLOB, and 13 + 2n for a text.
            length = (serial_type - _FIRST_STRING) // 2
            is_text = serial_type % 2 == 1
            string = payload[start : start + length]
            values.append(string.decode() if is_text else string)
            start += len(string)
    return values


def _varint(data: bytes, start: int) -> tuple[int, int]:
    """Decode SQLite's variable-length integer at `start`, and return it with the position after it.

    Each of the first eight bytes gives 7 bits, the highest first, and has its top bit set if another byte follows. For
    example, 0x81 0x02 is 1 * 128 + 2 = 130.
    """
    number = 0
    for position in range(start, start + 8):
        number = number << 7 | data[position] & 0x7F
        if not data[position] & 0x80:
            return number, position + 1

    # A ninth byte gives all its 8 bits. That makes 64, which are read as two's complement and may be negative.
    return int.from_bytes((number << 8 | data[start + 8]).to_bytes(8), signed=True), start + 9
