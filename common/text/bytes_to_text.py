"""Turns bytes into text. This is the only module that guesses an encoding.

Input is UTF-8, unless its start shows that it is UTF-16, or its sender names a charset. Bytes that are not valid UTF-8
are treated in one of two ways. Logs must not be lost, so they are decoded with the error handler AS_WINDOWS_1252.
Settings and verbatim messages must be exact, so they are refused with the reason from `why_no_text`.
"""

import codecs
import contextlib
import encodings
import itertools
import json
import pkgutil
import re
from collections.abc import Iterable, Iterator
from encodings import aliases
from functools import cache
from typing import cast

from common.errors import MediaTypeError, RequestError

UTF_8 = "utf-8"
WINDOWS_1252 = "cp1252"
AS_WINDOWS_1252 = "threefold.windows-1252"  # the `errors` for decoding UTF-8; unlike "replace", it loses no byte
NAME_CHARACTERS = 40  # The name of a character set has at most this length. Python's longest has 25.
START_BYTES = 4  # So many bytes decide the encoding.
SAMPLE_BYTES = 256  # UTF-16 has several NULs within so many bytes, if only in its spaces and line ends.

# These Python codecs are not character sets, and so are rejected.
_NO_CHARSETS = ("idna", "punycode", "raw-unicode-escape", "undefined", "unicode-escape")
_WINDOWS_1252 = {0xDC00 + byte: bytes([byte]).decode(WINDOWS_1252, "ignore") or chr(byte) for byte in range(128, 256)}


def encoding_of(data: bytes, *, needs_bom: bool = False) -> str:
    """Return "utf-8", "utf-16-le" or "utf-16-be" for the input that begins with `data`.

    UTF-16 is recognised by its byte order mark (BOM). Unless that is required by `needs_bom`, the NULs of its first
    characters suffice.

    Raises:
        RequestError: the input begins like UTF-32, as many binary files do. This is not checked with `needs_bom`.
    """
    # This looks only at BOMs and NULs, so it suits any text.
    detected = json.detect_encoding(data[:START_BYTES])
    if detected == "utf-16":
        return "utf-16-le" if data.startswith(codecs.BOM_UTF16_LE) else "utf-16-be"
    if needs_bom or detected.startswith(UTF_8):
        return UTF_8

    # NULs may also be the hole that logrotate's copytruncate leaves, or a stray byte.
    if data.startswith(bytes(START_BYTES)) or data.count(0, 0, SAMPLE_BYTES) == 1:
        return UTF_8
    if detected.startswith("utf-32"):
        raise RequestError("the input is a binary file, or is in UTF-32: send text in UTF-8")
    return detected


def chunks_in_utf8(chunks: Iterable[bytes], *, needs_bom: bool) -> Iterator[bytes]:
    """Convert a stream of chunks to UTF-8. Invalid input stays invalid. Raises as `encoding_of`."""
    first_bytes = b""
    source = iter(chunks)
    for chunk in source:
        first_bytes += chunk
        # A pipe may deliver a BOM byte by byte. Any other short line must not wait for the next one.
        if len(first_bytes) >= START_BYTES or first_bytes[:1] not in codecs.BOM_UTF16:
            break
    encoding = encoding_of(first_bytes, needs_bom=needs_bom)
    source = itertools.chain([first_bytes], source)
    if encoding == UTF_8:
        yield from source
        return
    decoder = codecs.getincrementaldecoder(encoding)("surrogatepass")
    for chunk in source:
        yield decoder.decode(chunk).encode(UTF_8, "surrogatepass")
    if decoder.getstate()[0]:
        yield b"\xff"  # The stream ended within a character. This byte is never valid in UTF-8.


def codec_of_lines(name: str) -> str:
    """Return the codec for the encoding that a user has named for a log. Raises RequestError if it cannot be used.

    The result is "" for UTF-8 and for UTF-16 of either byte order, which are recognised without a name.
    """
    with contextlib.suppress(MediaTypeError, UnicodeError):
        codec = codec_of(name)
        if codec.startswith((UTF_8, "utf-16")):
            return ""
        if b"\n".decode(codec) == "\n":  # Lines are split before they are decoded.
            return codec
    raise RequestError(f"encoding must name a code page, such as gbk, shift_jis or cp1251, not {name[:40]!r}")


def recoded(data: bytes, codec: str) -> bytes:
    """Convert text in a named encoding to UTF-8. A byte that is invalid in it is kept as an escape sequence."""
    return data.decode(codec, "backslashreplace").encode(UTF_8, "backslashreplace")


def recoded_chunks(chunks: Iterable[bytes], codec: str) -> Iterator[bytes]:
    """Like `recoded`, for a stream whose chunks may end within a character."""
    return (text.encode(UTF_8, "backslashreplace") for text in codecs.iterdecode(chunks, codec, "backslashreplace"))


def whole_characters(data: bytes, codec: str) -> int:
    """Return the length of `data` without an incomplete last character."""
    decoder = codecs.getincrementaldecoder(codec)("replace")
    decoder.decode(data)
    return len(data) - len(decoder.getstate()[0])


def guessed_characters(data: bytes) -> set[str]:
    """Return the characters that AS_WINDOWS_1252 makes of the bytes which are not UTF-8; none for valid text."""
    if data.isascii():
        return set()
    try:
        data.decode()
    except UnicodeDecodeError:
        characters = set(data.decode(errors="surrogateescape"))
        return {_WINDOWS_1252[code] for code in map(ord, characters) if code in _WINDOWS_1252}
    return set()


def without_nuls(line: bytes) -> bytes:
    """Drop the NULs of a line, and a byte order mark before it. They are not text, and hide words from masks.

    Windows PowerShell's `>>` puts a NUL after each Latin letter, because it appends UTF-16 to any file.
    """
    return line.replace(b"\0", b"").removeprefix(codecs.BOM_UTF16_LE).removeprefix(codecs.BOM_UTF16_BE)


def as_utf8(body: bytes, charset: str) -> bytes:
    """Convert a body of JSON or log lines to UTF-8 without a BOM. Raises as `encoding_of` and `text_of`.

    Senders often declare a wrong `charset`, so it is used only if the body is neither UTF-16 nor valid UTF-8.
    """
    codec = codec_of(charset)
    if codec == UTF_8:
        codec = encoding_of(body)
    elif 0 not in body[:START_BYTES]:
        with contextlib.suppress(UnicodeDecodeError):
            body.decode()
            codec = UTF_8
    elif not codec.startswith("utf-32"):
        codec = encoding_of(body)
    if codec.startswith(UTF_8):
        return body.removeprefix(codecs.BOM_UTF8)
    return text_of(body, codec).encode(UTF_8, "surrogatepass")


def text_of(body: bytes, charset: str = "") -> str:
    """Decode a body with the given charset, and remove a leading BOM. "" means UTF-8, or UTF-16 after its BOM.

    Raises:
        MediaTypeError: the charset is unknown.
        RequestError: the body is not valid in it.
    """
    codec = codec_of(charset) if charset else encoding_of(body, needs_bom=True)
    if not charset and codec == UTF_8 and (reason := why_no_text(body)):
        raise RequestError(f"the body {reason}: name its charset, such as `Content-Type: text/plain; charset=utf-16le`")
    try:
        return body.decode(codec).removeprefix("\N{BYTE ORDER MARK}")
    except UnicodeDecodeError as error:
        raise RequestError(f"the body is not valid {codec.upper()}: {error.reason} at {error.start}") from error


def codec_of(charset: str) -> str:
    """Return the name of Python's codec for a charset, or "utf-8" for "". Raises MediaTypeError if it is unknown."""
    if not charset:
        return UTF_8
    alias = re.sub("[^a-z0-9]+", "_", charset.lower()[:NAME_CHARACTERS])
    codec = ""
    if alias in _codec_names():  # Look up known names only, because Python caches every name that it is asked for.
        with contextlib.suppress(LookupError):
            with contextlib.suppress(UnicodeError):
                b"x".decode(alias)  # Raises LookupError if this is not a text codec, such as base64.
            codec = codecs.lookup(alias).name
    if not codec or codec in _NO_CHARSETS:
        raise MediaTypeError(f"the charset {charset[:40]!r} of Content-Type is not known; send UTF-8")
    return codec


def why_no_text(line: bytes) -> str:
    """Return why a line is not valid text, such as "is not UTF-8 (byte 0xe9 after 'caf')", or "" if it is."""
    every_other_byte_is_zero = not (any(line[::2]) and any(line[1::2]))  # as with ASCII text in UTF-16
    if every_other_byte_is_zero and (line.count(b"\0") > 1 or line[-1:] == b"\0"):
        return "looks like UTF-16 without a byte order mark"
    try:
        line.decode()
    except UnicodeDecodeError as error:
        before = line[max(0, error.start - 20) : error.start].decode(errors="ignore")
        return f"is not UTF-8 (byte {line[error.start]:#04x} after {before!r})"
    return ""


@cache
def _codec_names() -> set[str]:
    return {*aliases.aliases, *(module.name for module in pkgutil.iter_modules(encodings.__path__))} - {"aliases"}


def _as_windows_1252(error: UnicodeError) -> tuple[str, int]:
    """Decode all the rest of the line, because a call for each byte would be slow."""
    data, start = cast("UnicodeDecodeError", error).object, cast("UnicodeDecodeError", error).start
    end = data.find(b"\n", start) + 1 or len(data)
    return data[start:end].decode(errors="surrogateescape").translate(_WINDOWS_1252), end


codecs.register_error(AS_WINDOWS_1252, _as_windows_1252)
