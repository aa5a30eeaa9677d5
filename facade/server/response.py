"""Answers one request of a connection: calls the WSGI application, and writes its response as HTTP/1.1."""

import contextlib
import functools
import sys
import time
from collections.abc import Callable
from email.utils import formatdate
from http import HTTPStatus
from typing import Any, Protocol

import structlog

from common.telemetry import logs, request_context
from facade import problem_details
from facade.api.responses import Stream
from facade.api.route_types import Routes, error_response, route_of
from facade.api.websocket_handshake import UPGRADE
from facade.client_disconnects import PEER, HttpPeer
from facade.greenlet_scheduler import CONNECTION_CLOSED, Event
from facade.server.parser import Parser, Rejection

log = structlog.get_logger()

_ENVIRONMENT = {
    "SCRIPT_NAME": "",
    "SERVER_NAME": "threefold",
    "SERVER_PORT": "80",
    "wsgi.errors": sys.stderr,
    "wsgi.input_terminated": True,
    "wsgi.multiprocess": False,
    "wsgi.multithread": False,
    "wsgi.run_once": False,
    "wsgi.version": (1, 0),
}
_WITHOUT_BODY = ("1", "204", "304")  # Statuses that begin like this have no body.
_PLAIN_HEADERS = ("CONTENT_LENGTH", "CONTENT_TYPE")  # those without HTTP_ before their names


@functools.lru_cache(maxsize=256)
def _title(name: str) -> str:
    """The name of a header in title case: Content-Type for content-type."""
    return "-".join(part.capitalize() for part in name.split("-"))


@functools.lru_cache(maxsize=2)
def _date(second: int) -> str:
    return formatdate(second, usegmt=True)


class ClientLeftError(Exception):
    """The client has closed the connection, so the response cannot be sent."""


class ResponseChannel(Protocol):
    """What a task needs of its connection; `Connection` describes the members."""

    client: tuple[str, int]
    scheme: str
    closed: Event
    peer: HttpPeer
    upgraded: Callable[[bytes], None] | None

    @property
    def is_last(self) -> bool: ...
    @property
    def unread(self) -> bool: ...
    def write_soon(self, data: bytes) -> None: ...


class ResponseTask:
    """Runs the application for one request, and sends its response.

    Attributes:
        close_on_finish: the connection must be closed after this response.
    """

    close_on_finish = False
    _status = ""
    _length: int | None = None  # of the body; None if it is not known in advance
    _has_body = True
    _has_sent_headers = _is_chunked = False
    _websocket_messages: Stream | None = None  # of the WebSocket that the application has accepted

    def __init__(self, channel: ResponseChannel, request: Parser) -> None:
        self._channel = channel
        self._request = request
        self._headers: list[tuple[str, str]] = []

    def service(self, application: Callable[..., Any]) -> None:
        """Call the WSGI application and send its response, or serve the WebSocket that it has accepted.

        If a stream breaks off, the connection is closed, so that the response does not look complete.
        """
        try:
            chunks = application(self._environment(), self._start_response)
            self._send_body(chunks)
            if self._websocket_messages:
                self._serve_websocket(self._websocket_messages)
                return

            # The headers go out with the first chunk, so an empty body has not sent them yet.
            if not self._has_sent_headers:
                self._write(b"")
            if self._is_chunked:
                # A chunk of length 0 ends the body.
                self._channel.write_soon(b"0\r\n\r\n")
        except OSError:  # a stream cannot go on
            self.close_on_finish = True

    def refuse(self, error: Rejection, routes: Routes) -> None:
        """Answer a rejected request in the error format of its route, and have the connection closed."""
        self.close_on_finish = True
        request = self._request
        headers = request.headers

        # The middleware does not run for this request, so give it its id here.
        context = request_context.from_headers(
            headers.get("X_REQUEST_ID"), headers.get("TRACEPARENT"), headers.get("TRACESTATE")
        )
        request_context.set_current(context)
        # Under overload these lines would flood the log.
        if error.code != HTTPStatus.SERVICE_UNAVAILABLE and logs.should_log_failure("status", error.code):
            log.info("request refused", status=error.code, reason=error.body)

        # Word the error for the route, and send it.
        path, query = request.target
        error = error.for_route(route_of(routes, path), query, request.limits)
        message = error.message(request.limits)
        body_headers, body = error_response(routes, request.path, headers.get("CONTENT_TYPE"), error.code, message)
        further_headers = [("X-Request-ID", context.request_id), *problem_details.SECURITY, *error.headers]
        self._start_response(f"{error.code} {error.reason}", [*body_headers, *further_headers])
        self._length = len(body)
        self._write(b"" if request.command == "HEAD" else body)

    def _start_response(self, status: str, headers: list[tuple[str, str]]) -> None:
        """Record the status and headers, as WSGI's `start_response`. They are sent with the first part of the body."""
        self._status = status
        self._has_body = not status.startswith(_WITHOUT_BODY)
        for name, value in headers:
            title = _title(name)
            if title == "Content-Length":
                # `_add_framing_headers` adds this header back, if the status allows a body.
                self._length = int(value)
            else:
                self._headers.append((title, value))

    def _send_body(self, chunks: Any) -> None:
        """Write the chunks that the application returned, and close their iterator.

        If they do not add up to the declared Content-Length, the connection is closed afterwards.
        """
        sent_bytes = 0
        try:
            # A body that is a single chunk has a known length, even if the application has not declared it.
            if self._length is None and type(chunks) is list and len(chunks) == 1:
                self._length = len(chunks[0])
            for chunk in filter(None, chunks):
                self._write(chunk)
                sent_bytes += len(chunk)
        finally:
            if hasattr(chunks, "close"):
                chunks.close()
        has_wrong_length = self._length is not None and self._length != sent_bytes
        if has_wrong_length and self._request.command != "HEAD":
            self.close_on_finish = True  # Otherwise the client would take the next response for a part of this one.

    def _upgrade(self, messages: Stream) -> None:
        """Accept a WebSocket that will send `messages`. The application finds this method in its environment."""
        self._websocket_messages = messages

    def _serve_websocket(self, messages: Stream) -> None:
        """Send the 101 response, switch the connection to the WebSocket protocol, and send the messages."""
        from facade.server.websocket import WebSocket  # noqa: PLC0415 (most facades never need wsproto)

        # WSGI does not let the application set these headers.
        self._headers += [("Upgrade", "websocket"), ("Connection", "Upgrade")]
        with contextlib.closing(messages):
            self._write(b"")  # This sends the status line and the headers.
            self.close_on_finish = True
            websocket = WebSocket(self._channel)
            self._channel.upgraded = websocket.received
            websocket.send_all(messages)

    def _environment(self) -> dict[str, Any]:
        """Build the request's WSGI environment, with our own keys for disconnects and WebSocket upgrades."""
        request = self._request
        connection = self._channel
        client_host, client_port = connection.client
        path = request.path
        if path.startswith("/"):
            path = f"/{path.lstrip('/')}"  # Several leading slashes count as one.
        environ = {
            **_ENVIRONMENT,
            "PATH_INFO": path,
            "QUERY_STRING": request.query,
            "REMOTE_ADDR": client_host,
            "REMOTE_PORT": str(client_port),
            "REQUEST_METHOD": request.command,
            "REQUEST_URI": request.request_uri,
            "SERVER_PROTOCOL": f"HTTP/{request.version}",
            "wsgi.input": request.get_body_stream(),
            "wsgi.url_scheme": connection.scheme,
            CONNECTION_CLOSED: connection.closed,
            PEER: connection.peer,
            UPGRADE: self._upgrade,
        }
        for name, value in request.headers.items():
            environ[name if name in _PLAIN_HEADERS else f"HTTP_{name}"] = value
        return environ

    def _add_framing_headers(self) -> None:
        """Add the headers that say where the body ends, and whether the connection stays open.

        This also decides to close the connection afterwards: if the body has an unknown length, if this is the last
        response that the server allows, or if the client asks for that.
        """
        request = self._request
        headers = self._headers
        is_http_1_1 = request.version == "1.1"
        is_head = request.command == "HEAD"  # Its response has no body.

        # A response is delimited if the client can tell where it ends from its headers alone.
        is_delimited = is_head or self._length is not None or not self._has_body
        if not is_delimited or self._channel.is_last or request.connection_close:
            self.close_on_finish = True
        # The response that accepts a WebSocket already has `Connection: Upgrade`.
        if self.close_on_finish and not self._websocket_messages:
            headers.append(("Connection", "close"))

        # Say how the body ends. HTTP/1.0 has no chunks, so there a body of unknown length ends with the connection.
        if self._has_body and self._length is not None:
            headers.append(("Content-Length", str(self._length)))
        elif self._has_body and is_http_1_1:
            headers.append(("Transfer-Encoding", "chunked"))
            self._is_chunked = not is_head
        if not is_http_1_1 and not self.close_on_finish:
            headers.append(("Connection", "Keep-Alive"))

    def _encode_headers(self) -> bytes:
        """Encode the status line and the headers. Raises ValueError if any of them contains a line break."""
        version = "1.1" if self._request.version == "1.1" else "1.0"
        lines = [f"HTTP/{version} {self._status}", f"Date: {_date(int(time.time()))}", *map(": ".join, self._headers)]
        all_text = "".join(lines)
        if "\n" in all_text or "\r" in all_text:  # It would let a value add headers or a response of its own.
            raise ValueError("a header of the response has a line break")

        # The two empty items end the last header, and add the blank line.
        return "\r\n".join((*lines, "", "")).encode("latin-1")

    def _write(self, data: bytes) -> None:
        """Send a part of the body, as a chunk if needed. The first call also sends the status line and the headers."""
        header_bytes = b""
        if not self._has_sent_headers:
            self._add_framing_headers()
            header_bytes = self._encode_headers()
            self._has_sent_headers = True

        if not self._has_body:
            data = b""
        elif data and self._is_chunked:
            data = b"%X\r\n%b\r\n" % (len(data), data)  # A chunk begins with its length in hexadecimal.
        if header_bytes or data:
            self._channel.write_soon(header_bytes + data)
