"""Splits the bytes of a log file into lines of text, which may end in LF, CRLF or CR.

It rejects compressed and binary files with an error that says what to send instead.
"""

import codecs
import itertools
import re
from collections.abc import Iterable, Iterator

from common import file_helpers
from common.errors import RequestError
from common.formats import journalctl_output
from common.text.bytes_to_text import AS_WINDOWS_1252, without_nuls

LINE_BYTES = 1_048_576  # the rest of a longer line is dropped; an entry keeps less, and so is flagged as cut

_ARCHIVE = re.compile(rb"\x1f\x8b|PK\x03\x04|\x28\xb5\x2f\xfd|\xfd7zXZ|BZh\d1AY")
_BINARY = re.compile(  # the signatures of binary logs, and of other files that lie beside logs
    rb"LPKSHHRH|ElfFile\0|\xd4\xc3\xb2\xa1|\n\r\r\n....M<\+\x1a|SQLite format 3\0|PAR1\x15|.{257}ustar[\0 ][0 ][0\0]"
    rb"|\x7fELF|\x89PNG|\xff\xd8\xff|%PDF-\d|\xd0\xcf\x11\xe0",
    re.DOTALL,
)
_SPECIAL_BYTES = b"\0\r\x1a"  # Only a line with one of these needs to be stripped.
_QUOTED_CELL = re.compile(rb'"[^"]*+"')  # a spreadsheet keeps LF inside of quotes, whatever ends its rows


def text_lines(chunks: Iterable[bytes], *, verbatim: bool = False) -> Iterator[list[str]]:
    """Yield the lines that are complete after each chunk. Bytes that are not valid UTF-8 are read as Windows-1252.

    Unless the lines are wanted `verbatim`, their NULs are dropped, and the entries of a journal's export become JSON.

    Raises:
        RequestError: the input is compressed, is a binary file, or is in UTF-32.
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

    source = itertools.chain([first], source)
    if _ends_lines_with_cr(first):
        source = (chunk.replace(b"\r", b"\n") for chunk in source)
    for lines in file_helpers.arriving_lines(source, longest=LINE_BYTES, needs_bom=False):
        yield _decoded_lines(lines, verbatim=verbatim)


def lines_within(data: bytes, *, verbatim: bool = False) -> list[str]:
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
    batches = text_lines([b"-\n", data.removeprefix(codecs.BOM_UTF8)], verbatim=verbatim)
    _our_line, *lines = itertools.chain.from_iterable(batches)
    return lines


def may_end_lines_with_cr(first_bytes: bytes) -> bool:
    """True if the start of a file has a CR, unless it begins with one, as a progress bar does."""
    return first_bytes.find(b"\r", 0, -1) > 0  # a CR at the very end may be half of a CRLF


def _decoded_lines(lines: list[bytes], *, verbatim: bool) -> list[str]:
    """Decode at least one line, all in a single call."""
    joined = b"\n".join(lines)
    if any(byte in joined for byte in _SPECIAL_BYTES):
        if not verbatim and b"\0" in joined:
            lines = list(map(without_nuls, lines))
        # Leading NULs are the hole that logrotate's copytruncate leaves, and \x1a is the end-of-file byte of DOS.
        joined = b"\n".join(line.lstrip(b"\0").rstrip(b"\r\x1a") for line in lines)
    return joined.decode("utf-8", AS_WINDOWS_1252).split("\n")


def _ends_lines_with_cr(first_chunk: bytes) -> bool:
    """Check whether the lines of a file end with CR alone. Quoted spreadsheet cells may still contain LF."""
    # The caller would replace each byte CR by LF, but in UTF-16 that byte may be half of another character.
    may_be_utf_16 = b"\0" in first_chunk
    if not may_end_lines_with_cr(first_chunk) or may_be_utf_16:
        return False
    outside_cells = _QUOTED_CELL.sub(b"", first_chunk)
    return b"\n" not in outside_cells
