"""Parses HTTP requests with llhttp, enforces the size limits, and rejects ambiguous requests.

llhttp accepts some requests that other servers and proxies interpret differently, which enables request smuggling.
`make fuzz` compares this parser with h11: it must reject what h11 rejects, and end each request at the same byte.

The *header section* of a request is its request line and headers, up to the blank line.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from io import BytesIO
from tempfile import TemporaryFile
from threading import Semaphore
from typing import Any
from urllib.parse import unquote_to_bytes

import httptools

from common.settings import Limits
from facade.api.route_types import PathRuleTable, Route

_TOKEN = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
_REQUEST_LINE = re.compile(_TOKEN + rb" [!-~]+ HTTP/1\.[01]")
DEFAULT = Limits()
_NO_RULES = PathRuleTable({})
BODY_BYTES = 262_144  # A larger body is kept in a temporary file instead of memory, unless it gets a slot.
# A server keeps this many bodies of up to this size in memory. A file would add 5 % to the work for an ordinary batch.
BODY_SLOTS = 8
SLOT_BYTES = 2_097_152
_HEADERS_END = b"\r\n\r\n"
_NON_ASCII = re.compile(rb"[\x80-\xff]")  # These are the bytes of letters outside of ASCII.


@dataclass(frozen=True, slots=True)
class Rejection:
    """Why a request is rejected, with the attributes of waitress' own errors.

    Attributes:
        code: the HTTP status.
        body: details in addition to the status; "" for none.
        headers: further headers of the response.
        body_factor: with 413, the body was over this multiple of the limit for a batch; see `PathRules.body_factor`.
    """

    code: int
    body: str = ""
    headers: tuple[tuple[str, str], ...] = ()
    body_factor: int = 1

    @property
    def reason(self) -> str:
        """The reason phrase of the status line."""
        return HTTPStatus(self.code).phrase

    def message(self, limits: Limits) -> str:
        """The error message for the client: what is wrong, or which limit the request exceeds."""
        match self.code:
            case HTTPStatus.SERVICE_UNAVAILABLE:
                return self.body
            case HTTPStatus.REQUEST_TIMEOUT:
                return (
                    f"the request timed out: the headers must arrive within {limits.receive_s:g} s, and the body "
                    f"at {limits.body_bytes_per_s} bytes per second or faster"
                )
            case HTTPStatus.REQUEST_URI_TOO_LONG:
                return f"the URL is over the limit of {limits.url_bytes} bytes"
            case HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                return f"the body is over the limit of {self.body_factor * limits.batch_bytes} bytes"
            case HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE:
                return f"the headers are over the limit of {limits.header_bytes} bytes"
            case _:
                hint = "; write a space in a URL as %20" if self.body.startswith("Expected HTTP/") else ""
                return f"this is not valid HTTP: {self.body}{hint}"

    def for_route(self, route: Route, query: str, limits: Limits) -> "Rejection":
        """Replace 408 with 503 for a log shipper, because many shippers drop their batch after a 408."""
        if self.code == HTTPStatus.REQUEST_TIMEOUT and route.serves_shipper(query):
            return Rejection(HTTPStatus.SERVICE_UNAVAILABLE, self.message(limits))
        return self


def ambiguities(request_line: bytes, headers: Mapping[str, str], hosts: int) -> Iterator[str]:
    """Yield an error message for each part of a request that servers and proxies may interpret differently.

    Args:
        request_line: the first line, without its line end.
        headers: headers by name, as in `Parser.headers`.
        hosts: number of Host headers.
    """
    if not _REQUEST_LINE.fullmatch(request_line):  # llhttp also accepts more blanks, RTSP, ICE, HTTP/0.9 and 2.0
        yield "the first line must be METHOD URL HTTP/1.1 or HTTP/1.0, separated by single spaces"
    if request_line.startswith(b"CONNECT "):  # servers disagree whether it has a body
        yield "CONNECT is not supported, because this is not a proxy"
    if hosts > 1:  # llhttp accepts several
        yield "host is given more than once"
    if not hosts and request_line.endswith(b"1.1"):
        yield "HTTP/1.1 needs a host header"
    coding = headers.get("TRANSFER_ENCODING")
    if coding is None:
        return
    if request_line.endswith(b"1.0"):  # llhttp accepts chunks here, which an HTTP/1.0 proxy does not know
        yield "HTTP/1.0 does not support transfer-encoding"
    if coding.lower() != "chunked":  # llhttp accepts "gzip, chunked"; this server does not decompress
        yield f"transfer-encoding may only be chunked, not {coding[:40]!r}"


class Parser:
    """Parses one HTTP request incrementally.

    llhttp does not report where a request ends, so it must not get bytes beyond that end. It first gets the header
    section. For a chunked body it then gets either a part of one chunk or one line between two chunks at a time. A body
    with a Content-Length does not pass through llhttp. Letters such as é in a URL are escaped for it, because people
    type them and curl sends them as they are.

    Args:
        limits: the limits on URL, headers and body.
        new_llhttp: creates an llhttp parser, which calls the `on_…` methods of its argument.
        slots: shared by all parsers; with one of them, a body of up to SLOT_BYTES stays in memory until `close`.
        rules: those of the routes, which may raise the limits for some paths.

    Attributes:
        headers: values by name, in capitals and with `_` for `-`; repeated headers are joined by commas. A header with
            `_` in its name is dropped, because it would look like the same name with `-`.
        limits: those that apply to this request; see `PathRules.limits`.
        completed: the request is complete or rejected.
        error: why the request is rejected; None if it is not.
    """

    completed = headers_finished = expect_continue = connection_close = False
    error: Rejection | None = None
    version = "1.0"
    command = path = query = request_uri = ""

    def __init__(
        self,
        limits: Limits = DEFAULT,
        *,
        new_llhttp: Callable[["Parser"], Any] = httptools.HttpRequestParser,
        slots: Semaphore | None = None,
        rules: PathRuleTable = _NO_RULES,
    ) -> None:
        self.headers: dict[str, str] = {}
        self._configured = self.limits = limits
        self._rules = rules
        self._new_llhttp = new_llhttp
        self._llhttp: Any = new_llhttp(self)
        self._header_section = self._url = b""
        self._host_headers = 0
        self._body: Any = BytesIO()
        self._slots = slots
        self._has_slot = False
        self._header_bytes_received = 0  # bytes, including blank lines before the request
        self._received = 0  # bytes of the body
        self._length = 0  # the Content-Length of a body that is not chunked
        self._chunked = self._ended = False
        self._line = b""  # the current line between two chunks or after the last chunk
        self._has_size = False  # the current line has the size of a chunk
        self._chunk_left = 0
        self._framing_bytes = 0  # of lines since the last byte of the body

    def received(self, data: bytes) -> int:
        """Parse more bytes. Returns how many of them belong to this request; all of them if it is rejected."""
        taken = 0
        while taken < len(data) and not self.completed:
            if not self.headers_finished:
                taken += self._take_header_section(data[taken:])
            elif self._chunked:
                taken += self._take_chunks(data, taken)
            else:
                taken += self._take_body(data[taken : taken + self._length - self._received])
        if self.completed:
            self._llhttp = None  # breaks the reference cycle between the two parsers
            self.expect_continue = False  # no body is expected any more
        return len(data) if self.error else taken

    @property
    def body_received(self) -> int:
        """The bytes of the body that have arrived."""
        return self._received

    @property
    def body_missing(self) -> int:
        """The bytes that are certain to follow in the body, or in its current chunk."""
        return self._chunk_left if self._chunked else self._length - self._received

    @property
    def target(self) -> tuple[str, str]:
        """The path and the query, as far as they have arrived."""
        path, _, query = self._url.decode("latin-1").partition("?")
        return self.path or path, query

    def get_body_stream(self) -> Any:
        self._body.seek(0)
        return self._body

    def close(self) -> None:
        """Delete the body, which may be in a file."""
        self._llhttp = None
        with suppress(OSError):  # A full disk may refuse the last buffered bytes, which are not needed any more.
            self._body.close()
        if self._slots and self._has_slot:
            self._has_slot = False
            self._slots.release()

    def _take_header_section(self, data: bytes) -> int:
        """Consume the part of `data` that belongs to the request line and headers, and return its length.

        Those bytes are added to `_header_section` and passed to the parser llhttp. The request is rejected if its
        headers or its URL are too long. Once the headers are complete, the body begins.
        """
        end = _end_of_headers(data, self._header_section)

        # Percent-encode any letters such as é in the URL, which is in the first line. `new` says that the request has
        # not begun yet, so that any blank lines before it are not mistaken for that line.
        piece = data[:end]
        if not piece.isascii() and b"\n" not in self._header_section:  # The first line was not complete before.
            piece = _with_escapes(piece, new=not self._header_section)
        self._header_section = (self._header_section + piece).lstrip(b"\r\n")  # blank lines may precede a request
        self._header_bytes_received += end

        # The limits depend on how the URL begins, and must be known before llhttp gets a long one.
        _method, _, url_start = self._header_section[:64].partition(b" ")
        self.limits = self._rules.of(url_start.decode("latin-1")).limits(self._configured)

        # Unless the headers are too long, parse the piece with `_feed`. That extends `_url`, and sets
        # `headers_finished` at the blank line. If the piece is invalid, it rejects the request and returns False.
        if self._header_bytes_received > self.limits.header_bytes:
            self._reject(431)
        elif self._feed(piece) and len(self._url) > self.limits.url_bytes:
            self._reject(414)
        elif self.headers_finished and not self.error:
            self._begin_body()
        return end

    def _begin_body(self) -> None:
        """Validate the complete header section, and find out whether the body is chunked, sized or absent."""
        headers = self.headers
        self.command = self._llhttp.get_method().decode()
        self.version = self._llhttp.get_http_version()

        # Reject a request that a proxy might read differently.
        request_line, _, _ = self._header_section.partition(b"\r\n")
        ambiguity = next(ambiguities(request_line, headers, self._host_headers), None)
        if ambiguity:
            self._reject(400, ambiguity)
            return
        self._read_url()

        # HTTP/1.1 keeps the connection open unless the client says `close`, and HTTP/1.0 only if it says `keep-alive`.
        options = {part.strip() for part in headers.get("CONNECTION", "").lower().split(",")}
        self.connection_close = "close" in options or (self.version == "1.0" and "keep-alive" not in options)
        self.expect_continue = self.version == "1.1" and headers.get("EXPECT", "").lower() == "100-continue"

        # The application gets the body without its chunks, so it must not see this header.
        self._chunked = headers.pop("TRANSFER_ENCODING", None) is not None
        if self._chunked and "UPGRADE" in headers:
            # After an Upgrade header, llhttp expects another protocol instead of the body. The upgrade is ignored, so
            # the chunks are read by a new parser that is primed with headers without it.
            self._llhttp = self._new_llhttp(self)
            self._ended = False
            self._feed(b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n")

        # Check the announced length. A request without a body is already complete.
        self._length = 0 if self._chunked else int(headers.get("CONTENT_LENGTH", "0"))
        if self._is_too_large(self._length):
            self._reject_large_body()
        elif self._chunked or self._length:
            # A body over BODY_BYTES normally goes to a temporary file. A few of medium size may stay in memory at once.
            if self._slots and BODY_BYTES <= self._length <= SLOT_BYTES:
                self._has_slot = self._slots.acquire(blocking=False)
        else:
            self.completed = True

    def _is_too_large(self, body_bytes: int) -> bool:
        # The first comparison spares ordinary requests the look at their path.
        limit_bytes = self.limits.batch_bytes
        return body_bytes > limit_bytes and body_bytes > limit_bytes * self._rules.of(self.path).body_factor

    def _read_url(self) -> None:
        """Split the request's URL into `path` and `query`, or reject the request if the URL is invalid."""
        try:
            url = httptools.parse_url(self._url)
        except httptools.HttpParserInvalidURLError:
            self._reject(400, "the URL is not valid")
        else:
            self.request_uri = self._url.decode("latin-1")
            self.path = unquote_to_bytes(url.path or b"").decode("latin-1")
            self.query = (url.query or b"").decode("latin-1")

    def _take_body(self, piece: bytes) -> int:
        self.on_body(piece)
        self.completed = self._received == self._length
        return len(piece)

    def _take_chunks(self, data: bytes, begin: int) -> int:
        """Consume the next piece of a chunked body from `data[begin:]`, check the limits, and return its length.

        A piece is either chunk data or at most one framing line. So llhttp never sees bytes beyond the request's end.
        """
        # Take the rest of the current chunk, or else one line, as far as they have arrived.
        is_in_chunk = self._chunk_left > 0
        if is_in_chunk:
            end = begin + self._chunk_left
        else:
            line_end = data.find(b"\n", begin)
            end = len(data) if line_end < 0 else line_end + 1
        piece = data[begin:end]
        if not self._feed(piece):  # Parsing adds chunk data to the body, and sets `_ended` after the last chunk.
            return len(piece)

        # `_framing_bytes` counts the bytes since the last chunk data, so that endless framing lines hit a limit.
        if is_in_chunk:
            self._chunk_left -= len(piece)
            self._framing_bytes = 0
        else:
            self._take_line(piece)
        if self._is_too_large(self._received):
            self._reject_large_body()
        elif self._framing_bytes > self.limits.header_bytes:
            self._reject(400, f"chunk extensions or trailers are over the limit of {self.limits.header_bytes} bytes")
        elif self._ended:
            # The application sees the body as if it had been sent with its length.
            self.headers["CONTENT_LENGTH"] = str(self._received)
            self.completed = True
        return len(piece)

    def _take_line(self, piece: bytes) -> None:
        """Count a line that llhttp has accepted between two chunks, and read the size of the next chunk from it."""
        self._framing_bytes += len(piece)
        self._line += piece
        if piece.endswith(b"\n"):
            if self._has_size:
                self._has_size = False
                # The line has the size in hexadecimal, perhaps followed by an extension, as in `1f4;name=value`.
                self._chunk_left = int(self._line.partition(b";")[0], 16)
            self._line = b""

    def _feed(self, piece: bytes) -> bool:
        """Let llhttp parse bytes, which calls the `on_…` methods below. Return False if the request is rejected."""
        try:
            self._llhttp.feed_data(piece)
        except httptools.HttpParserUpgrade:
            pass  # the request for an upgrade is ignored
        except httptools.HttpParserError as error:
            self._reject(400, str(error))
        return not self.error

    def _reject(self, code: int, why: str = "") -> None:
        self.error = Rejection(code, why)
        self.completed = True

    def _reject_large_body(self) -> None:
        self.error = Rejection(413, body_factor=self._rules.of(self.path).body_factor)
        self.completed = True

    # Callbacks of llhttp

    def on_url(self, part: bytes) -> None:
        self._url += part

    def on_header(self, name: bytes, value: bytes) -> None:
        """Store a header; trailers after the last chunk are dropped."""
        # In WSGI, `X_Token` would look like `X-Token`, so a client could use it to bypass a proxy that strips the
        # latter.
        if self.headers_finished or b"_" in name:
            return
        key = name.decode("ascii").upper().replace("-", "_")
        text = value.strip(b" \t").decode("latin-1")
        if key == "HOST":
            self._host_headers += 1
        self.headers[key] = f"{self.headers[key]}, {text}" if key in self.headers else text

    def on_headers_complete(self) -> None:
        self.headers_finished = True

    def on_chunk_header(self) -> None:
        """Note that the current line has the size of a chunk."""
        self._has_size = True

    def on_body(self, part: bytes) -> None:
        """Append a part of the body, moving it to a temporary file once it is too large to stay in memory."""
        room_bytes = max(self.limits.batch_bytes + 1 - self._received, 0)  # See `PathRules.body_factor`.
        self._received += len(part)
        part = part[:room_bytes]
        if self._received >= BODY_BYTES and not self._has_slot and type(self._body) is BytesIO:
            part = self._body.getvalue() + part
            self._body = TemporaryFile()  # noqa: SIM115 (see `close`)
        self._body.write(part)

    def on_message_complete(self) -> None:
        """Note the end of the request; the end of a body with a Content-Length is counted in `_take_body`."""
        self._ended = True


def _end_of_headers(data: bytes, received_before: bytes) -> int:
    """Return the index in `data` just after the CR LF CR LF that ends the headers, or `len(data)` if it has none.

    Up to three of those four bytes may be at the end of `received_before`. For example, the result is 1 if that ends
    with CR LF CR, and `data` begins with LF.
    """
    overlap = received_before[-3:]
    position = (overlap + data).find(_HEADERS_END)
    if position < 0:
        return len(data)
    return position + len(_HEADERS_END) - len(overlap)


def _with_escapes(piece: bytes, *, new: bool) -> bytes:
    """Percent-encode the non-ASCII bytes in the request line, so that `GET /é` becomes `GET /%C3%A9`.

    The headers after that line stay as they are. `new` is True if `piece` starts the request, in which case blank lines
    may come before the request line.
    """
    start = len(piece) - len(piece.lstrip(b"\r\n")) if new else 0
    line, newline, rest = piece[start:].partition(b"\n")
    return piece[:start] + _NON_ASCII.sub(lambda match: b"%%%02X" % ord(match[0]), line) + newline + rest
