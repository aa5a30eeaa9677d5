"""Compresses and decompresses HTTP bodies, with "content codings" such as gzip.

It also parses the headers Content-Type, Content-Encoding and Accept-Encoding. This module does no I/O.
"""

import contextlib
import itertools
import re
import zlib
from collections.abc import Generator, Iterator

import cramjam

from common.errors import MediaTypeError, RequestError, TooLargeError

JSON = "application/json"
NDJSON = "application/x-ndjson"
TEXT = "text/plain"
PROTOBUF = "application/x-protobuf"

# The codings of request bodies.
GZIP, DEFLATE, ZSTD, SNAPPY, LZ4, BROTLI = SUPPORTED = ("gzip", "deflate", "zstd", "snappy", "lz4", "br")
_SYNONYMS = {"x-gzip": GZIP, "zlib": DEFLATE, "x-snappy-framed": SNAPPY}
_SNAPPY_FRAMES = b"\xff\x06\0\0sNaPpY"  # the start of the framed format; the block format has no signature
_SIGNATURES = {b"\x1f\x8b": GZIP, b"\x28\xb5\x2f\xfd": ZSTD, _SNAPPY_FRAMES: SNAPPY, b"\x04\x22\x4d\x18": LZ4}
_LARGE_WINDOW = (b"\x11", b"\x91")  # the first byte of a variant of Brotli whose decoder may take a gigabyte
MEMBERS = 16  # A body has at most this many gzip members, because zlib copies the rest of the body after each.
PIECE_BYTES = 65_536  # A stream is decompressed in pieces of this size, each of which takes well under a millisecond.
# These values of `wbits` choose zlib's two formats: gzip, and zlib, which HTTP calls deflate.
_GZIP_BITS = 31
_ZLIB_BITS = 15
_LEVEL = 5  # At this level a page of log lines is 7 % larger than at level 9, and takes a third of the time.
_PARAMETER = re.compile(r';((?:[^;"\\]+|\\"?|"(?:\\"|[^"])*"?)*)')  # a quoted value may contain semicolons
_WEIGHT = re.compile(r"q=(0(\.[0-9]{0,3})?|1(\.0{0,3})?)", re.IGNORECASE)


def type_and_charset(content_type: str | None) -> tuple[str, str]:
    """Split a Content-Type header into its lower-case media type and its charset. A missing part is "".

    For example, `Text/Plain; charset="UTF-8"` gives ("text/plain", "UTF-8").
    """
    # Split at the semicolons outside quotes. The added one lets the same pattern find the media type as the first
    # piece.
    media_type, *parameters = _PARAMETER.findall(f";{content_type or ''}")
    charset = ""
    for parameter in parameters:
        name, equals, value = parameter.partition("=")
        if equals and name.strip().lower() == "charset":
            charset = value.strip()
    if len(charset) > 1 and charset.startswith('"') and charset.endswith('"'):
        charset = charset[1:-1].strip()
    return media_type.strip().lower(), charset


def accepts(accept_encoding: str | None, coding: str) -> bool:
    """Check whether an Accept-Encoding header allows a coding, by name or by `*`, with a weight above 0.

    RFC 9110 says that a missing header allows every coding. It counts as False here, because most such clients cannot
    decompress.
    """
    weights: dict[str, float] = {}
    for part in (accept_encoding or "").split(","):
        name, *parameters = (item.strip() for item in part.split(";"))
        weights[_canonical(name)] = _weight(parameters)
    return weights.get(coding, weights.get("*", 0.0)) > 0


def detected(body: bytes) -> str | None:
    """Recognise a compressed body by its magic bytes, for senders that omit Content-Encoding. None if it is not."""
    return next((name for signature, name in _SIGNATURES.items() if body.startswith(signature)), None)


def decoded(body: bytes, content_encoding: str | None, limit_bytes: int) -> bytes:
    """Decompress a body according to its Content-Encoding header.

    Raises:
        MediaTypeError: the coding is unknown, or there is more than one.
        TooLargeError: the decompressed body exceeds `limit_bytes`.
        RequestError: the body is not valid in its coding.
    """
    return _decoded(body, _codings(content_encoding), limit_bytes)


def decoded_pieces(
    start: bytes, rest: Iterator[bytes], content_encoding: str | None, buffer_bytes: int
) -> Iterator[bytes]:
    """Decompress as much as possible of a body that is too large for memory, or of which only the `start` is known.

    The pieces end without an error where the body is truncated or invalid. Only gzip and deflate can be decompressed as
    a stream. Any other coding yields just what `start` contains, up to `buffer_bytes`.
    """
    match _codings(content_encoding):
        case []:
            yield start
            yield from rest
        case [name] if name in (GZIP, DEFLATE):
            bits = _GZIP_BITS if name == GZIP else _deflate_bits(start)
            # zlib copies its remaining input after each piece, so the input must be in small pieces, too.
            first_pieces = (start[offset : offset + PIECE_BYTES] for offset in range(0, len(start), PIECE_BYTES))
            with contextlib.suppress(zlib.error):
                yield from _inflated_pieces(itertools.chain(first_pieces, rest), bits)
        case [name] if name in SUPPORTED and not (name == BROTLI and start.startswith(_LARGE_WINDOW)):
            is_raw_snappy = name == SNAPPY and not start.startswith(_SNAPPY_FRAMES)
            decoder = cramjam.brotli if name == BROTLI else getattr(cramjam, name)
            decompress = cramjam.snappy.decompress_raw_into if is_raw_snappy else decoder.decompress_into
            buffer = bytearray(buffer_bytes)
            # The decoder fails when the buffer is full or the input ends, and does not say how much it has written.
            with contextlib.suppress(cramjam.DecompressionError):
                decompress(start, buffer)
            yield bytes(buffer).rstrip(b"\0")


def snappy_decoded(body: bytes, content_encoding: str | None, limit_bytes: int) -> bytes:
    """Decompress a body whose format always uses snappy, whether or not its Content-Encoding says so.

    Any other coding in the header is removed first. Raises the same errors as `decoded`.
    """
    body = _decoded(body, [name for name in _codings(content_encoding) if name != SNAPPY], limit_bytes)
    try:
        return _decompressed(body, SNAPPY, limit_bytes)
    except cramjam.DecompressionError as error:
        raise RequestError(f"the body is not valid {SNAPPY}; for JSON, send `Content-Type: {JSON}`") from error


def compressed(chunks: Generator[bytes, None, None]) -> Generator[bytes, None, None]:
    """Gzip a stream of chunks, flushing after each so that the client can decompress it immediately."""
    compressor = zlib.compressobj(_LEVEL, wbits=_GZIP_BITS)
    try:
        for chunk in chunks:
            yield compressor.compress(chunk) + compressor.flush(zlib.Z_SYNC_FLUSH)
        yield compressor.flush()
    finally:
        chunks.close()


def _codings(content_encoding: str | None) -> list[str]:
    names = (_canonical(part.strip()) for part in (content_encoding or "").split(","))
    return [name for name in names if name not in ("", "identity")]


def _decoded(body: bytes, names: list[str], limit_bytes: int) -> bytes:
    """Decompress a body with the single coding in `names`, if there is one. Raises the errors of `decoded`."""
    if not names:
        return body
    if len(names) > 1 or names[0] not in SUPPORTED:  # each further coding would cost as much work as the first
        reason = f"Content-Encoding must be one of {', '.join(SUPPORTED)}, not {', '.join(names)[:40]!r}"
        raise MediaTypeError(reason, codings=SUPPORTED)
    try:
        return _decompressed(body, names[0], limit_bytes)
    except (cramjam.DecompressionError, zlib.error) as error:
        raise RequestError(f"the body is not valid {names[0]}: {error}") from error


def _decompressed(body: bytes, name: str, limit_bytes: int) -> bytes:
    """Decompress a body with the coding `name`. Raises TooLargeError if the result exceeds `limit_bytes`.

    Each decoder stops at the limit, so a decompression bomb takes no more memory than a valid body.
    """
    with contextlib.suppress(cramjam.OutputLimitExceededError):
        if name in (GZIP, DEFLATE):
            inflated = _inflated(body, name, limit_bytes)
            if len(inflated) <= limit_bytes:
                return inflated
        # Snappy has a framed format and a raw one, and shippers use one name for both.
        elif name == SNAPPY and not body.startswith(_SNAPPY_FRAMES):
            return bytes(cramjam.snappy.decompress_raw(body, max_output_size=limit_bytes))
        elif name == BROTLI:
            return _decompressed_brotli(body, limit_bytes)
        else:
            return bytes(getattr(cramjam, name).decompress(body, max_output_size=limit_bytes))
    raise TooLargeError(f"the decompressed body is over the limit of {limit_bytes} bytes")


def _decompressed_brotli(body: bytes, limit_bytes: int) -> bytes:
    """Decompress a Brotli body. Raises RequestError, or the errors of cramjam."""
    if body.startswith(_LARGE_WINDOW):
        raise RequestError(f"the body is not valid {BROTLI}: HTTP allows a window of at most 16 MiB")

    # The decoder ignores bytes after the end of the stream, but we refuse them. To detect them, first decode without
    # the last byte: that must fail for a correct body, and succeeds only if the stream ends earlier.
    try:
        cramjam.brotli.decompress(body[:-1], max_output_size=limit_bytes)
    except cramjam.DecompressionError:
        return bytes(cramjam.brotli.decompress(body, max_output_size=limit_bytes))
    raise RequestError(f"the body is not valid {BROTLI}: other bytes follow its end")


def _inflated(body: bytes, name: str, limit_bytes: int) -> bytes:
    """Decompress a deflate body, or a gzip body, which may consist of several concatenated members.

    It stops one byte beyond `limit_bytes`, so the caller can tell that the result is too large.
    """
    inflated = b""
    rest = body
    bits = _GZIP_BITS if name == GZIP else _deflate_bits(body)
    for _ in range(MEMBERS):
        decompressor = zlib.decompressobj(wbits=bits)
        inflated += decompressor.decompress(rest, limit_bytes + 1 - len(inflated))
        if len(inflated) > limit_bytes:
            return inflated
        if not decompressor.eof:
            raise RequestError(f"the body is not valid {name}: it is truncated")
        rest = decompressor.unused_data
        if not rest:
            return inflated
        if name != GZIP:
            raise RequestError(f"the body is not valid {name}: {len(rest)} bytes follow its end")
    raise RequestError(f"the body has over {MEMBERS} gzip members")


def _inflated_pieces(pieces: Iterator[bytes], bits: int) -> Iterator[bytes]:
    """Decompress a stream of up to MEMBERS members into pieces of at most PIECE_BYTES. Raises zlib.error."""
    pending = b""
    for _ in range(MEMBERS):
        decompressor = zlib.decompressobj(wbits=bits)
        while not decompressor.eof:
            pending = pending or next(pieces, b"")
            inflated = decompressor.decompress(pending, PIECE_BYTES)
            if not inflated and not pending:
                return
            yield inflated
            pending = decompressor.unconsumed_tail
        pending = decompressor.unused_data


def _deflate_bits(body: bytes) -> int:
    """Return zlib's `wbits` for a deflate body. Some clients send it raw, without zlib's header and checksum."""
    # A zlib header names method 8 in its low four bits, and its first two bytes are a multiple of 31 (RFC 1950).
    is_zlib = len(body) > 1 and body[0] & 15 == 8 and int.from_bytes(body[:2], "big") % 31 == 0  # noqa: PLR2004
    return _ZLIB_BITS if is_zlib else -_ZLIB_BITS


def _canonical(name: str) -> str:
    """The usual name of a coding, in lower case."""
    lowered = name.lower()
    return _SYNONYMS.get(lowered, lowered)


def _weight(parameters: list[str]) -> float:
    """The weight among the parameters of a header's part; 1 without one, 0 for one that is not valid."""
    for parameter in parameters:
        if parameter.lower().startswith("q"):
            return float(parameter[2:]) if _WEIGHT.fullmatch(parameter) else 0.0
    return 1.0
