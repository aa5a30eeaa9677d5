"""Decodes the bytes of a log file into lines of text, whatever its encoding and line endings are.

It reads UTF-8, Windows-1252 and UTF-16, with lines that end in LF, CRLF or CR. It rejects compressed and binary files
with an error that says what to send instead.
"""

import codecs
import itertools
import re
from collections.abc import Iterable, Iterator

from common import file_helpers
from common.errors import RequestError
from common.formats import journalctl_output
from common.formats.lossless_values import AS_WINDOWS_1252

LINE_BYTES = 1_048_576  # the rest of a longer line is dropped; a message keeps far less, and is flagged as cut

_ARCHIVE = re.compile(rb"\x1f\x8b|PK\x03\x04|\x28\xb5\x2f\xfd|\xfd7zXZ|BZh\d1AY")
_BINARY = re.compile(  # the signatures of binary logs, and of other files that lie beside logs
    rb"LPKSHHRH|ElfFile\0|\xd4\xc3\xb2\xa1|\n\r\r\n....M<\+\x1a|SQLite format 3\0|PAR1\x15|.{257}ustar[\0 ][0 ][0\0]"
    rb"|\x7fELF|\x89PNG|\xff\xd8\xff|%PDF-\d|\xd0\xcf\x11\xe0",
    re.DOTALL,
)
_UTF_16_WITHOUT_BOM = {  # UTF-16 without a byte order mark, recognised by four Latin characters
    re.compile(rb"(?:[^\0]\0){4}"): codecs.BOM_UTF16_LE,
    re.compile(rb"(?:\0[^\0]){4}"): codecs.BOM_UTF16_BE,
}
_SPECIAL_BYTES = b"\0\r\x1a"  # only a line with one of these needs `_decode_special_line`
_QUOTED_CELL = re.compile(rb'"[^"]*+"')  # a spreadsheet keeps LF inside of quotes, whatever ends its rows
_UTF_16 = re.compile(rb"(?:[^\0]\0){4}|\xff\xfe.\0|\xfe\xff\0")  # a line that PowerShell's >> has added to another file


def text_lines(chunks: Iterable[bytes], *, verbatim: bool = False) -> Iterator[list[str]]:
    """Yield the lines that are complete after each chunk. Bytes that are not valid UTF-8 are read as Windows-1252.

    Unless they are wanted `verbatim`, the entries of a journal's export become lines of JSON.

    Raises:
        RequestError: the input is compressed, or is a binary file.
    """
    source = iter(chunks)
    first = next(source, b"")
    if _ARCHIVE.match(first):
        raise RequestError("the input is compressed: send its text, such as the output of zcat, zstdcat or unzip -p")
    if _BINARY.match(first):
        raise RequestError("the input is a binary file: send text, such as the output of `journalctl -o json`")
    if not verbatim and journalctl_output.is_export(first):
        yield from journalctl_output.json_lines(itertools.chain([first], source))
        return

    # `arriving_lines` recognises UTF-16 only by a byte order mark, so a missing one is added.
    source = itertools.chain([_missing_bom(first) + first], source)
    if _ends_lines_with_cr(first):
        source = (chunk.replace(b"\r", b"\n") for chunk in source)
    try:
        for lines in file_helpers.arriving_lines(source, longest=LINE_BYTES):
            yield _decoded_lines(lines)
    except UnicodeDecodeError as error:
        raise RequestError(f"the input is not valid {error.encoding}: save it as UTF-8") from error


def lines_within(data: bytes) -> list[str]:
    """Decode bytes from the middle of a file into lines.

    Unlike `text_lines`, it does not take the first bytes for the signature of an archive or a binary file.
    """
    # Without NUL, CR, DOS's end-of-file byte or a byte order mark, the data can be decoded and split in one go.
    is_plain = not any(byte in data for byte in _SPECIAL_BYTES)
    if is_plain and codecs.BOM_UTF8[0] in data:  # One byte is found much faster than three.
        is_plain = codecs.BOM_UTF8 not in data
    if is_plain:
        lines = data.decode("utf-8", AS_WINDOWS_1252).split("\n")
        return lines if lines[-1] else lines[:-1]
    # A first line of our own keeps `text_lines` from looking for a signature.
    batches = text_lines([b"-\n", data.removeprefix(codecs.BOM_UTF8)])
    _our_line, *lines = itertools.chain.from_iterable(batches)
    return lines


def _decoded_lines(lines: list[bytes]) -> list[str]:
    """Decode at least one line. Unless one has _SPECIAL_BYTES, a single call decodes them all."""
    joined = b"\n".join(lines)
    if any(byte in joined for byte in _SPECIAL_BYTES):
        return list(map(_decode_special_line, lines))
    return joined.decode("utf-8", AS_WINDOWS_1252).split("\n")


def _missing_bom(first_chunk: bytes) -> bytes:
    """Return the byte order mark to assume for a file that looks like UTF-16 but has none, or else empty bytes."""
    for pattern, bom in _UTF_16_WITHOUT_BOM.items():
        if pattern.match(first_chunk):
            return bom
    return b""


def _ends_lines_with_cr(first_chunk: bytes) -> bool:
    """Check whether the lines of a file end with CR alone. Quoted spreadsheet cells may still contain LF."""
    has_cr = b"\r" in first_chunk[:-1]  # a CR at the very end may be half of a CRLF
    # The caller would replace each byte CR by LF, but in UTF-16 that byte may be half of another character.
    may_be_utf_16 = b"\0" in first_chunk
    if not has_cr or may_be_utf_16:
        return False
    outside_cells = _QUOTED_CELL.sub(b"", first_chunk)
    return b"\n" not in outside_cells


def _decode_special_line(line: bytes) -> str:
    """Decode one line that contains NUL, CR or DOS's end-of-file byte.

    The line may be UTF-16 in a file that otherwise is not, as when PowerShell appends to a log. Splitting at the byte
    LF has then cut a two-byte character in half, so the byte order has to be guessed.
    """
    # Leading NULs are the hole that logrotate's copytruncate leaves, and \x1a is the end-of-file byte of DOS.
    line = line.lstrip(b"\0").rstrip(b"\r\x1a")

    # Latin text in UTF-16 has a NUL in every other byte, so demand NULs in over a third of the line.
    is_utf_16 = 0 in line and _UTF_16.match(line) and 3 * line.count(0) > len(line)
    if not is_utf_16:
        return line.decode("utf-8", AS_WINDOWS_1252)
    return _decode_utf_16_line(line).removesuffix("\r")


def _decode_utf_16_line(line: bytes) -> str:
    r"""Decode one line of UTF-16 text whose byte order is unknown, and which may have lost a byte at either end.

    The file was split at the single byte LF, and the caller has stripped leading NULs. So "hi" arrives as `h\0i\0` in
    both byte orders: in big-endian, it has lost its first NUL and gained the NUL of its newline.
    """
    # A big-endian byte order mark has kept the caller from stripping the first NUL, so that is removed with it.
    data = line.removeprefix(codecs.BOM_UTF16_LE).removeprefix(codecs.BOM_UTF16_BE + b"\0")
    # Complete a last character that has only one of its two bytes.
    if len(data) % 2:
        data += b"\0"
    little_endian = data.decode("utf-16-le", "replace")
    if not data.endswith(b"\0"):
        return little_endian

    # The final NUL may belong to a big-endian newline. So also try the line with that NUL moved to the front, and keep
    # the reading with more ASCII characters.
    big_endian = (b"\0" + data[:-1]).decode("utf-16-be", "replace")
    return max(little_endian, big_endian, key=lambda reading: len(reading.encode("ascii", "ignore")))
