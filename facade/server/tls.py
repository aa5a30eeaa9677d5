"""Adds TLS to a connection of the built-in HTTP server: it decrypts what arrives and encrypts what is sent.

The TLS transports of asyncio and uvloop are not used. They hide a connection until its handshake is done, and also the
bytes that the kernel has not taken, so the limits on connections and on slow readers would not apply. They also cannot
answer a half-closed connection or plain HTTP.
"""

import asyncio
import ssl
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus

import structlog

from common.settings import Limits
from common.telemetry import logs
from facade.greenlet_scheduler import PACE_S
from facade.server.connection import Connection, ConnectionOwner
from facade.server.parser import Parser, Rejection

log = structlog.get_logger()

HANDSHAKE = 0x16  # the first byte that a TLS client sends
# One TLS record has at most this much text. OpenSSL gets no more at a time, because its buffers never shrink.
RECORD_BYTES = 16_384


class HttpsRequired(Rejection):
    """The rejection of a request that is not encrypted."""

    def message(self, _limits: Limits) -> str:
        return "this port serves HTTPS, and the request was not encrypted: use a URL that begins with https://"


class HandshakeQueue:
    """Runs the steps of handshakes in order, for about PACE_S in each turn of the loop.

    A signature takes up to several milliseconds, so a thousand clients that connect at once would else delay all
    requests by seconds. Each connection has at most one step in the queue.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._steps: deque[Callable[[], None]] = deque()

    def add(self, step: Callable[[], None]) -> None:
        if not self._steps:
            self._loop.call_soon(self._run)
        self._steps.append(step)

    def _run(self) -> None:
        """Run queued steps for up to PACE_S, and leave the rest to the next iteration of the loop."""
        ends_s = time.perf_counter() + PACE_S
        try:
            while self._steps and time.perf_counter() < ends_s:
                self._steps.popleft()()
        finally:
            if self._steps:
                self._loop.call_soon(self._run)


class TlsConnection(Connection):
    """A connection with TLS. Its handshake must be complete `receive_s` after it was accepted.

    Args:
        context: has the certificate, which this connection keeps when the files change.
        handshakes: the queue that all connections share.
        server, limits, clock: see Connection.
    """

    scheme = "https"

    def __init__(
        self,
        context: ssl.SSLContext,
        handshakes: HandshakeQueue,
        server: ConnectionOwner,
        limits: Limits,
        *,
        clock: Callable[[], float],
    ) -> None:
        super().__init__(server, limits, clock=clock)
        self._handshakes = handshakes
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._first_byte: int | None = None
        self._established = False
        self._undecrypted = 0  # bytes that have arrived since the last text, as part of an incomplete record
        self._lingering = False  # the last response is sent, and what still arrives is discarded

    # Receiving

    def buffer_updated(self, size: int) -> None:
        """Pass received bytes to the handshake, or decrypt and parse them."""
        data = self.server.received[:size]
        if self._first_byte is None:
            self._first_byte = data[0]
        if self._established:
            self._decrypt(data)
        elif self._first_byte == HANDSHAKE:
            # Handshakes cost much processor time, so they take turns in a queue. Read no more until this one has run.
            self._incoming.write(data)
            self._transport.pause_reading()
            self._handshakes.add(self._continue_handshake)
        else:
            super().buffer_updated(size)  # This is plain HTTP. It is parsed only to be refused with an explanation.

    def _continue_handshake(self) -> None:
        """Advance the TLS handshake with the bytes received so far. It then waits for more, fails, or is complete."""
        if self._transport.is_closing():
            return
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            self._update_reading()
        except ssl.SSLError as error:
            self._fail("TLS handshake failed", error)
        else:
            self._established = True
            self._active_s = self.clock()
            self._decrypt(memoryview(b""))  # a request may have arrived with the end of the handshake

    def _decrypt(self, data: memoryview) -> None:
        """Decrypt received bytes, and pass the plaintext of all complete TLS records to the HTTP parser.

        `_undecrypted` counts the bytes of a record that is still incomplete. Bytes are discarded once the client has
        ended its side with close_notify (`_half_closed`), or the last response has been sent (`_lingering`).
        """
        if self._lingering or self._half_closed:
            return
        parts: list[bytes] = []
        try:
            is_open = self._read_records(data, parts)
        except ssl.SSLError as error:
            self._fail("TLS connection failed", error)
            return

        # Reading can make TLS produce bytes of its own, such as the answer to a key update.
        self._flush()
        # The time for a request begins with its first encrypted byte, even if that gives no text yet.
        if not (self._undecrypted or self._request or self.spare):
            self._began_s = self.clock()
        self._undecrypted = 0 if parts else self._undecrypted + len(data)
        self._parse(b"".join(parts))
        if not is_open:
            has_requests_to_answer = self.eof_received()
            if not has_requests_to_answer:
                self.close()

    def _read_records(self, data: memoryview, parts: list[bytes]) -> bool:
        """Decrypt `data`, appending each record's plaintext to `parts`.

        Return False after the client's close_notify.
        """
        for start in range(0, len(data) or 1, RECORD_BYTES):  # Even without data, OpenSSL may still hold a record.
            self._incoming.write(data[start : start + RECORD_BYTES])
            with suppress(ssl.SSLWantReadError):
                while self._incoming.pending:
                    part = self._tls.read(RECORD_BYTES)
                    if not part:
                        return False
                    parts.append(part)
        return True

    def _completed(self, request: Parser) -> None:
        if not self._established:
            request.error = HttpsRequired(HTTPStatus.BAD_REQUEST, headers=(("X-Https-Required", "true"),))
        super()._completed(request)

    def _fail(self, event: str, error: ssl.SSLError) -> None:
        """Send OpenSSL's alert, which tells the client what is wrong, and close the connection."""
        if logs.should_log_failure(event):
            log.info(event, client=self.client[0], reason=error.reason)
        self._flush()
        self._transport.close()

    # Sending

    def _send(self, data: bytes) -> None:
        """Encrypt and send bytes. Without a handshake they are sent as they are, to refuse a plain HTTP request."""
        if not self._established:
            super()._send(data)
        elif not self._transport.is_closing():  # OpenSSL cannot write after an alert
            text = memoryview(data)
            records = []
            for start in range(0, len(text), RECORD_BYTES):
                self._tls.write(text[start : start + RECORD_BYTES])
                records.append(self._outgoing.read())
            super()._send(b"".join(records))

    def _flush(self) -> None:
        """Send the records that OpenSSL has generated itself, such as handshake messages and alerts."""
        if self._outgoing.pending:
            super()._send(self._outgoing.read())

    def close(self) -> None:
        """Send close_notify, and close the connection without waiting for that of the client.

        After a body that is too large, the client gets `receive_s` to finish sending it. Closing earlier resets the
        connection, and Python's clients then report a TLS error instead of the 413.
        """
        if not self._established or self._lingering or self._transport.is_closing():
            super().close()
            return
        with suppress(ssl.SSLError):  # It writes close_notify, and then fails because the client's has not arrived.
            self._tls.unwrap()
        self._flush()

        error = self.requests[0].error if self.requests else None
        was_too_large = error is not None and error.code == HTTPStatus.REQUEST_ENTITY_TOO_LARGE
        if was_too_large and not self._half_closed:
            # Stop sending, but keep reading and discarding. The deadline in `_is_late` closes the connection.
            self._lingering = True
            self._drop_requests()
            self._transport.write_eof()
            self._update_reading()
        else:
            super().close()

    # Deadlines

    @property
    def busy(self) -> bool:
        """True also during a handshake, because a request follows it."""
        return super().busy or bool(self._undecrypted) or (self._first_byte == HANDSHAKE and not self._established)

    def _is_late(self, now_s: float) -> bool:
        """Check whether the handshake or the incoming request has exceeded its time to arrive.

        The bytes of an incomplete TLS record extend that time, as those of a body do.
        """
        # Turning the clock back by the time that these bytes may take extends every deadline below.
        now_s -= min(self._undecrypted, RECORD_BYTES) / self.limits.body_bytes_per_s
        if self._request or self.spare:
            return super()._is_late(now_s)

        # Between requests, the client still owes something if a record is incomplete, if it is finishing a refused
        # upload (`_lingering`), or if its handshake is not done.
        is_due = bool(self._undecrypted) or self._lingering or not self._established
        return is_due and now_s - self._began_s > self.limits.receive_s
