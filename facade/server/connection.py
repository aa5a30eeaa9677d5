"""One client connection of the built-in HTTP server, as an asyncio protocol.

It feeds received bytes to the parser, has the requests answered in order, applies backpressure in both directions, and
disconnects clients that are too slow. A *spare* connection is one above the connection limit, which may make a single
request for health or status.
"""

import asyncio
import contextlib
import fcntl
import functools
import struct
import termios
import threading
import time
from collections import deque
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Protocol, cast

import structlog

from common.settings import Limits
from common.telemetry import logs
from facade import problem_details
from facade.api.route_types import PathRuleTable, Routes
from facade.client_disconnects import HttpPeer
from facade.greenlet_scheduler import Scheduler
from facade.server.parser import Parser, Rejection
from facade.server.response import ClientLeftError, ResponseTask

log = structlog.get_logger()

IDLE_S = 120.0  # A connection without a request is closed after this long. Load balancers reuse theirs for a minute.
SPARE_S = 1.0  # A spare connection must deliver its request within this time, so that the next client gets one.
# This many complete requests may wait behind the one being answered. Reading ahead is what notices a client that
# leaves. With more than one, a half-closed connection could stay open after a refused request.
MAX_PIPELINED = 1
READ_BYTES = 16_384  # One read takes this much, which bounds the number of requests in it.


def _fileno(transport: asyncio.BaseTransport) -> int:
    return -1 if transport.is_closing() else int(transport.get_extra_info("socket").fileno())


class ConnectionOwner(Protocol):
    """What a connection needs of the server that accepted it; `HttpServer` describes the members."""

    scheduler: Scheduler
    application: Callable[..., Any]
    routes: Routes
    rules: PathRuleTable
    accepting: bool
    crowded: bool
    received: memoryview
    body_slots: threading.Semaphore

    def opened(self, connection: "Connection") -> bool: ...
    def closed(self, connection: "Connection") -> None: ...
    def start(self, connection: "Connection") -> None: ...
    def unread_is_large(self) -> bool: ...


class Connection(asyncio.BufferedProtocol):
    """The connection of a client. A `ResponseTask` answers each of its requests.

    Args:
        server: starts the requests.
        limits: the limits on what clients send.
        clock: seconds from any start; a step of the system's clock does not move it.

    Attributes:
        client: the IP address and port of the client.
        requests: complete requests; the first one is answered.
        spare: the connection exceeds the limit, and may only request health and status.
        closed: an event that is set when the client has left, or will send nothing more (`nc -N` reads on then).
        peer: tells these two cases apart.
        upgraded: takes the received bytes once the connection has switched to another protocol.
    """

    scheme = "http"

    def __init__(self, server: ConnectionOwner, limits: Limits, *, clock: Callable[[], float] = time.monotonic) -> None:
        self.limits = limits
        self.clock = clock
        self.client = ("", 0)
        self.requests: deque[Parser] = deque()
        self.spare = False
        self.closed = server.scheduler.event()
        self.peer: HttpPeer
        self.upgraded: Callable[[bytes], None] | None = None
        self.server = server
        self._transport: asyncio.Transport
        self._request: Parser | None = None  # The request that is still arriving.
        self._half_closed = False
        self._began_s = self._active_s = clock()  # when the first byte of `_request` arrived; when anything happened
        self._writable = server.scheduler.event()  # set while the client reads its responses
        self._writable.set()
        self._unsent = 0  # the bytes that the client had not received at the last check
        self._last_read_s = self._began_s  # when the client last read some of them

    # Receiving

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set up a newly accepted connection, and learn from the server whether it is over the connection limit."""
        self._transport = cast(asyncio.Transport, transport)
        # With a limit of 0, a response pauses as soon as the kernel does not take all its bytes.
        self._transport.set_write_buffer_limits(0)
        self.client = (transport.get_extra_info("peername") or self.client)[:2]
        self.peer = HttpPeer(functools.partial(_fileno, transport), self._send)
        self.spare = self.server.opened(self)

    def get_buffer(self, _size: int) -> memoryview:
        """Room for READ_BYTES, or for more if all of it belongs to the current body."""
        size = max(self._request.body_missing, READ_BYTES) if self._request else READ_BYTES
        return self.server.received[:size]

    def buffer_updated(self, size: int) -> None:
        self._parse(bytes(self.server.received[:size]))

    def _parse(self, data: bytes) -> None:
        """Feed received bytes to the parser, which may complete several pipelined requests, and queue each of those."""
        self._active_s = self.clock()
        while not self._transport.is_closing():
            if self.upgraded:
                self.upgraded(data)
                break
            if self._request is None:
                data = data.lstrip(b"\r\n")  # some clients send a line end after a body, which begins no request
            if not data:
                break
            if self._request is None:
                self._request = Parser(self.limits, slots=self.server.body_slots, rules=self.server.rules)
                self._began_s = self._active_s
            used_bytes = self._request.received(data)
            data = data[used_bytes:]  # The rest belongs to the next request.
            if self._request.completed:
                self._completed(self._request)
            elif not self.requests:  # "100 Continue" must not get into the middle of an earlier response.
                self._send_continue()
        self._update_reading()

    def _completed(self, request: Parser) -> None:
        self._request = None
        self.requests.append(request)
        if len(self.requests) == 1:
            self.server.start(self)

    def _send_continue(self) -> None:
        """Tell a client that waits for it to send the body."""
        if self._request and self._request.expect_continue:
            self._request.expect_continue = False
            self._send(b"HTTP/1.1 100 Continue\r\n\r\n")

    def _update_reading(self) -> None:
        """Pause reading while more than MAX_PIPELINED requests are queued, and resume it otherwise."""
        if self._transport.is_closing():
            return
        if len(self.requests) <= MAX_PIPELINED:
            self._transport.resume_reading()
        else:
            self._transport.pause_reading()

    def eof_received(self) -> bool:
        """Handle the client's FIN. Return True, which keeps the connection open, if requests remain to be answered.

        Setting `closed` ends an event stream, which has no end of its own.
        """
        self._half_closed = True
        self._drop_incomplete()
        self.closed.set()
        return bool(self.requests)

    def connection_lost(self, _error: Exception | None) -> None:
        self.server.closed(self)
        self._drop_incomplete()
        self.closed.set()
        self._writable.set()

    # Sending

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def write_soon(self, data: bytes) -> None:
        """Send bytes, first waiting until the client has accepted the earlier ones. Raises ClientLeftError."""
        self._writable.wait()
        if self._transport.is_closing():
            raise ClientLeftError
        self._send(self.peer.unsent(data))

    def _send(self, data: bytes) -> None:
        self._transport.write(data)

    def refuse_at_once(self, message: str, retry_after_s: int = 0) -> bool:
        """Answer the pending request with 503 directly, without a greenlet, and keep the connection open.

        This is the cheap path under overload. It returns False, and does nothing, unless the request is the only one on
        an ordinary HTTP/1.1 keep-alive connection.
        """
        request = self.requests[0]
        # Leave it to the ordinary path if another request follows, if one is still arriving and may expect 100
        # Continue, or if the connection must close afterwards. The prepared response also suits only HTTP/1.1, and has
        # a body.
        if len(self.requests) > 1 or self._request or self.is_last or request.connection_close:
            return False
        if request.version != "1.1" or request.command == "HEAD" or self.unread:
            return False
        self.requests.popleft().close()
        retries_503 = self.server.rules.of(request.path).retries_503
        pause_s = max(retry_after_s, problem_details.RETRY_AFTER_S) if retries_503 else 0
        self._send(problem_details.refusal(request.path, request.headers, message, pause_s))
        return True

    def answer(self) -> None:
        """Answer the first queued request, then start the next one or close the connection. Run it in a greenlet."""
        request = self.requests[0]
        if self._transport.is_closing():  # the client has left meanwhile
            self.close()
            return

        # Produce the response. After any failure, the connection cannot be used again.
        task = ResponseTask(self, request)
        try:
            if request.error:
                task.refuse(request.error, self.server.routes)
            else:
                task.service(self.server.application)
            # If this client reads slowly, and many responses already wait in memory, keep occupying the request's slot
            # until this one is sent. That stops further requests from piling up more.
            if self.unread and self.server.unread_is_large():
                self._writable.wait()
        except ClientLeftError:
            if logs.should_log_failure("client left"):
                log.info("the client has left", path=self._loggable(request.path))
            task.close_on_finish = True
        except Exception:
            log.exception("unexpected exception in a response", path=self._loggable(request.path))
            task.close_on_finish = True
        self._began_s = self._active_s = self.clock()  # the time for the next request begins now
        if task.close_on_finish:
            self.close()
            return

        # Go on with the next request if one is queued. A client that has stopped sending will not make another.
        self.requests.popleft().close()
        if self.requests:
            self.server.start(self)
        elif self._half_closed:
            self.close()
        else:
            self._send_continue()
        self._update_reading()

    def close(self) -> None:
        """Close the connection when everything is sent."""
        self._drop_requests()
        self._transport.close()

    def _drop_requests(self) -> None:
        while self.requests:
            self.requests.popleft().close()
        self._drop_incomplete()

    def _drop_incomplete(self) -> None:
        if self._request:
            self._request.close()
            self._request = None

    def abort(self) -> None:
        """Close the connection now, also if the client has not read everything."""
        self._transport.abort()

    # Deadlines

    @property
    def is_last(self) -> bool:
        """True if the next response is the last one: the server drains, or the connection is spare."""
        return self.spare or not self.server.accepting

    @property
    def unread(self) -> bool:
        """True if the client does not read its responses."""
        return not self._writable.is_set()

    @property
    def unsent(self) -> int:
        """The bytes that the kernel has not taken yet."""
        return self._transport.get_write_buffer_size()

    @property
    def busy(self) -> bool:
        """True while a request is read or answered, or a response is sent."""
        return bool(self.requests or self._request or self.unread)

    def check(self) -> None:
        """Enforce the timeouts on reading a response, sending a request, and idling.

        The server calls it periodically.
        """
        now_s = self.clock()
        unsent = self._not_received()
        if unsent != self._unsent:  # The response has made progress since the last check.
            self._unsent = unsent
            self._active_s = now_s
            self._last_read_s = now_s

        # Disconnect a client that has stopped reading its response.
        if unsent and now_s - self._last_read_s > self.limits.stalled_s:
            log.warning("connection closed, its client does not read the response", unsent_bytes=unsent)
            self.abort()
            return
        if self.requests:
            return  # A request is being answered, so the client owes nothing.

        # A request that arrives too slowly gets a 408. A connection that has not begun one is just closed.
        if self._is_late(now_s):
            if self._request:
                self._request.error = Rejection(HTTPStatus.REQUEST_TIMEOUT)
                self._completed(self._request)
            else:
                self.close()
            return

        # A crowded server closes idle connections sooner. An upload that is under way has its own limits.
        is_idle = self._request is None
        allowed_s = self.limits.receive_s if is_idle and self.server.crowded else IDLE_S
        if now_s - self._active_s > allowed_s:
            self.close()

    def _not_received(self) -> int:
        """Return how many response bytes the client has not received yet, or 0 if the kernel has taken them all.

        The bytes in the kernel's buffer are counted too. It takes more only when a large part of that buffer is free,
        so a slow client would otherwise seem to make no progress for longer than `stalled_s`.
        """
        unsent = self.unsent
        with contextlib.suppress(OSError):
            if unsent:
                descriptor = self._transport.get_extra_info("socket").fileno()
                # TIOCOUTQ returns the number of bytes in the socket's send buffer that the client has not acknowledged.
                unsent += struct.unpack("i", fcntl.ioctl(descriptor, termios.TIOCOUTQ, bytes(4)))[0]
        return unsent

    def _is_late(self, now_s: float) -> bool:
        """Check whether the incoming request has exceeded its time to arrive. Received body bytes extend that time."""
        # An ordinary connection may idle between requests. A spare one, which is over the connection limit, may not.
        if not (self._request or self.spare):
            return False
        allowed_s = SPARE_S if self.spare else self.limits.receive_s
        if self._request and self._request.headers_finished:
            allowed_s += self._request.body_received / self.limits.body_bytes_per_s
        return now_s - self._began_s > allowed_s

    def _loggable(self, path: str) -> str:
        """Return a path without the part that may have a key."""
        public_prefix = self.server.rules.of(path).public_prefix
        return public_prefix(path) if public_prefix else path
