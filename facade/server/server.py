"""The facade's built-in HTTP server: it accepts connections, limits concurrent requests, and shuts down cleanly.

A request runs at once if a slot is free, otherwise waits in a queue, and gets a 503 if that is full. Health and status
requests bypass the limit. A small *reserve* of extra slots lets reads through while writes occupy most of the others.
"""

import asyncio
import socket
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import structlog

from common.errors import OverloadError
from common.security.tokens import Scope
from common.settings import Limits
from common.telemetry import logs
from facade.api.route_types import PathRuleTable, Routes, unqueued_paths
from facade.greenlet_scheduler import Event, Scheduler
from facade.server.connection import Connection
from facade.server.low_priority_queue import LowPriorityQueue
from facade.server.parser import BODY_SLOTS, DEFAULT, Rejection
from facade.server.tls import HandshakeQueue, TlsConnection

log = structlog.get_logger()

BACKLOG = 2_048  # The kernel holds this many connections until they are accepted.
SPARE = 32  # This many connections are accepted above the limit, only for health and status requests.
UNREAD_BYTES = 67_108_864  # If unread responses take more memory than this, their requests count as still running.
POST_PATHS = ("/facade", "/v1/messages")  # Clients post single messages at these paths.
RESERVE_ONE_IN = 4  # while mostly writes are running, a quarter as many reads may run in addition
TOO_MANY_REQUESTS = "too many requests are queued; this one was not processed"
TOO_MANY_CONNECTIONS = "too many connections are open; the request was not processed"
CHECK_S = 0.1  # The server checks this often for clients that are too slow.
CALM_FACTOR = 5  # Multiplies the check interval while the server has room and no new client connects.
QUIET_S = 0.2  # A draining server stops only after this long without a request, so that one in transit is answered.


class HttpServer:
    """Serves an application on listening sockets, while the loop of its scheduler runs.

    Args:
        listening: the socket; other processes may share it.
        routes: those of the application. They say which requests wait, and the format of errors.
        requests: limit on the requests that run at once.
        tls: returns the context for a new connection; None: plain HTTP.
        on_lone_post: called just before a plain post starts while no other write runs. It must not wait.
        refusal_of_batch: gets the length of a batch, and whether it is compressed. If the application would refuse
            it as an overload, this returns the error, which the server can send at a fraction of the cost.

    Attributes:
        connections: those that are open.
        accepting: False once the server stops.
        crowded: the limit on connections was exceeded since the last check, which then closes idle ones.
        queue: the connections whose requests wait.
        refused: the number of requests that were refused because too many waited.
        received: the buffer into which all connections read, because each takes its bytes out at once.
        body_slots: see `Parser`.
        handshakes: the TLS handshakes that wait for their turn.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        application: Callable[..., Any],
        listening: socket.socket,
        *,
        routes: Routes,
        requests: int,
        limits: Limits = DEFAULT,
        tls: Callable[[], ssl.SSLContext] | None = None,
        on_lone_post: Callable[[], object] = lambda: None,
        refusal_of_batch: Callable[[int, bool], OverloadError | None] = lambda _length, _is_compressed: None,
    ) -> None:
        self.scheduler = scheduler
        self.application = application
        self.routes = routes
        self.rules = PathRuleTable(routes)
        self._unqueued_paths = unqueued_paths(routes)
        # At these paths, even a POST only reads.
        self._query_paths = frozenset(path for path, route in routes.items() if route.scope("post") is Scope.READ)
        self._batch_paths = frozenset(path for path, route in routes.items() if route.takes_batches)

        self.connections: set[Connection] = set()
        self.accepting = True
        self.crowded = False
        self.queue: deque[Connection] = deque()
        self.refused = 0
        self.received = memoryview(bytearray(262_144))
        self.body_slots = threading.Semaphore(BODY_SLOTS)
        self.handshakes = HandshakeQueue(scheduler.loop)

        self._on_lone_post = on_lone_post
        self._refusal_of_batch = refusal_of_batch
        self._low_priority = LowPriorityQueue(scheduler)
        self._listeners: dict[socket.socket, Callable[[], ssl.SSLContext] | None] = {}
        self._free_slots = requests  # how many more requests may run
        self._max_requests = requests
        self._running_writes = 0  # the number of writes that are running

        # The extra slots that only reads may use, while writes occupy most of the others.
        self._free_reserve = requests // RESERVE_ONE_IN
        self._limits = limits
        self._connecting: set[asyncio.Task[None]] = set()
        self._is_calm = False  # The next check was scheduled with CALM_FACTOR.
        self._next_check: asyncio.TimerHandle | None = None
        self.listen(listening, tls)

    # Connections

    def listen(self, listening: socket.socket, tls: Callable[[], ssl.SSLContext] | None) -> None:
        """Serve on a further socket. All sockets share the limits and the queue."""
        self._listeners[listening] = tls
        listening.setblocking(False)
        self.scheduler.loop.add_reader(listening, partial(self._accept, listening))

    def _accept(self, listening: socket.socket) -> None:
        """Accept all pending connections up to the limit. The kernel holds the rest until `_check` finds room again.

        A server that is stopping ignores the limit, because those clients may already have sent their requests.
        """
        self._schedule_check()
        while self._has_room() or not self.accepting:
            try:
                accepted, _ = listening.accept()
            except BlockingIOError:
                return
            except OSError as error:  # there is no descriptor left, or the client has gone
                log.warning("a connection was not accepted", reason=error.strerror)
                break
            connecting = self.scheduler.loop.create_task(self._connect(accepted, self._listeners[listening]))
            self._connecting.add(connecting)
            connecting.add_done_callback(self._connecting.discard)

        # The server is full, or accepting has failed. Stop watching the socket, or the loop would call this again at
        # once.
        self.scheduler.loop.remove_reader(listening)

    def _has_room(self) -> bool:
        return len(self.connections) + len(self._connecting) < self._limits.connections + SPARE

    async def _connect(self, accepted: socket.socket, tls: Callable[[], ssl.SSLContext] | None) -> None:
        with suppress(OSError):  # the client has gone
            await self.scheduler.loop.connect_accepted_socket(partial(self._new_connection, tls), accepted)

    def _new_connection(self, tls: Callable[[], ssl.SSLContext] | None) -> Connection:
        if tls:
            return TlsConnection(tls(), self.handshakes, self, self._limits, clock=self.scheduler.time)
        return Connection(self, self._limits, clock=self.scheduler.time)

    def opened(self, connection: Connection) -> bool:
        """Note a new connection; True if it exceeds the limit."""
        self.connections.add(connection)
        over_limit = len(self.connections) > self._limits.connections
        self.crowded |= over_limit
        return over_limit

    def closed(self, connection: Connection) -> None:
        self.connections.discard(connection)

    def unread_is_large(self) -> bool:
        """True if responses that nobody reads take much memory; then each of their requests keeps its place."""
        return sum(connection.unsent for connection in self.connections if connection.unread) > UNREAD_BYTES

    def _schedule_check(self, *, is_calm: bool = False) -> None:
        """Schedule the next `_check` unless one is pending. With `is_calm` it comes later, to save CPU time."""
        if self._next_check and self._is_calm:  # A new client ends the long wait.
            self._next_check.cancel()
            self._next_check = None
        if not self._next_check:
            self._is_calm = is_calm
            delay_s = CALM_FACTOR * CHECK_S if is_calm else CHECK_S
            self._next_check = self.scheduler.loop.call_later(delay_s, self._check)

    def _check(self) -> None:
        """Apply the timeouts of all connections, and resume accepting new ones if there is room."""
        self._next_check = None
        if self.connections or self._connecting:  # a server without clients sleeps
            # While no client is connecting and there is room, checks can be rarer.
            self._schedule_check(is_calm=not self._connecting and len(self.connections) <= self._limits.connections)
        for connection in tuple(self.connections):
            connection.check()
        self.crowded = len(self.connections) > self._limits.connections
        if self.accepting and self._has_room():
            for listening in self._listeners:
                self.scheduler.loop.add_reader(listening, partial(self._accept, listening))

    # Requests

    def start(self, connection: Connection) -> None:
        """Admit a connection's next request. One that anybody may have sent waits until the others had their turn."""
        path = connection.requests[0].path
        if path in self._batch_paths and self._refuse_batch(connection):
            self.refused += 1
        elif public_prefix := self.rules.of(path).public_prefix:
            self._low_priority.add(public_prefix(path), partial(self._admit, connection))
        else:
            self._admit(connection)

    def _refuse_batch(self, connection: Connection) -> bool:
        """Answer a batch with 503 if the application has no room for it. Return False if it remains to be answered."""
        request = connection.requests[0]
        refusal = self._refusal_of_batch(request.body_received, "CONTENT_ENCODING" in request.headers)
        if refusal is None or request.error or not connection.refuse_at_once(str(refusal), refusal.retry_after_s):
            return False
        if logs.should_log_failure(OverloadError):
            log.error("request failed", status=503, reason=refusal)
        return True

    def _admit(self, connection: Connection) -> None:
        """Decide what happens to a connection's next request: run it now, queue it, or refuse it with 503.

        Errors, health and status are answered at once under any load, unless the client is not reading its responses,
        because a further one would only fill its buffer.
        """
        if not connection.requests:  # A shutdown has dropped the request while it waited.
            return
        request = connection.requests[0]
        needs_no_slot = request.error or request.path in self._unqueued_paths
        client_is_reading = not connection.unread
        is_over_connection_limit = connection.spare
        if needs_no_slot and client_is_reading:
            self.scheduler.spawn(connection.answer)
        elif not self._free_slots and not is_over_connection_limit and self._has_reserve_for(connection):
            # All slots are taken, but this request may use the reserve.
            self._free_reserve -= 1
            self.scheduler.spawn(self._serve_from_reserve, connection)
        elif is_over_connection_limit or len(self.queue) >= self._limits.queued:
            self._refuse(connection)
        elif self._free_slots:
            self._free_slots -= 1
            self._spawn(connection)
        else:
            self.queue.append(connection)

    def _refuse(self, connection: Connection) -> None:
        """Answer the first request of a connection with 503, in the cheapest way that is possible."""
        self.refused += 1

        # A client that does not read its responses would not read this one either, so just disconnect it.
        if connection.unread:
            connection.abort()
            for dropped in connection.requests:  # Nothing answers them, so their bodies are released here.
                dropped.close()
        elif connection.spare or not connection.refuse_at_once(TOO_MANY_REQUESTS):
            reason = TOO_MANY_CONNECTIONS if connection.spare else TOO_MANY_REQUESTS
            connection.requests[0].error = Rejection(503, reason)
            self.scheduler.spawn(connection.answer)

    def _has_reserve_for(self, connection: Connection) -> bool:
        """Check whether a request may use a reserve slot: it is a read, and writes hold at least half of the slots."""
        has_mostly_writes = 2 * self._running_writes >= self._max_requests
        return (
            has_mostly_writes
            and self._free_reserve > 0
            and _is_read(connection, self._query_paths)
            and not connection.unread
        )

    def _spawn(self, connection: Connection) -> None:
        """Start a greenlet for a connection's request, which already has a slot, and count it if it is a write."""
        is_write = not _is_read(connection, self._query_paths)
        if is_write and not self._running_writes and _is_plain_post(connection):
            self._on_lone_post()
        if is_write:
            self._running_writes += 1
        self.scheduler.spawn(self._serve, connection, is_write)

    def _serve(self, connection: Connection, is_write: bool) -> None:
        """Answer a request, then pass its slot to the next queued request, or free it."""
        try:
            connection.answer()
        finally:
            if is_write:
                self._running_writes -= 1
            if self.queue:
                self._spawn(self.queue.popleft())
            else:
                self._free_slots += 1

    def _serve_from_reserve(self, connection: Connection) -> None:
        try:
            connection.answer()
        finally:
            self._free_reserve += 1

    # Life

    def run(self, stop: Event, *, drain_s: float, on_stop: Callable[[], object] = lambda: None) -> None:
        """Serve until `stop` is set; then call `on_stop`, and answer accepted requests for at most `drain_s`."""
        stop.wait()
        on_stop()

        # Stop listening.
        self.accepting = False
        for listening in self._listeners:
            self._accept(listening)  # The kernel may still hold connections whose requests have been sent.
            self.scheduler.loop.remove_reader(listening)
            listening.close()

        # Keep serving until no connection has been busy for QUIET_S, or until `drain_s` is over.
        ends_s = time.monotonic() + drain_s
        quiet_since_s = time.monotonic()
        while time.monotonic() < min(ends_s, quiet_since_s + QUIET_S):
            self.scheduler.sleep(QUIET_S / 20)
            if any(connection.busy for connection in self.connections):
                quiet_since_s = time.monotonic()  # read anew, because a request may have stalled the loop

        for connection in tuple(self.connections):
            connection.close()
        self.scheduler.sleep(0.0)  # The loop closes their sockets in its next turn.


def _is_read(connection: Connection, query_paths: frozenset[str]) -> bool:
    """Check whether a connection's next request only reads. False if it is invalid or its client has left."""
    if not connection.requests or connection.requests[0].error:
        return False
    request = connection.requests[0]
    return request.command in ("GET", "HEAD") or request.path in query_paths


def _is_plain_post(connection: Connection) -> bool:
    """Check whether a connection's next request goes to POST_PATHS without a request id or trace from its client.

    Only such a request may have its node lookup started early. That lookup is logged without the request's id, so a
    client that sent one would not find it in the logs.
    """
    if not connection.requests:
        return False
    request = connection.requests[0]
    has_id = "X_REQUEST_ID" in request.headers or "TRACEPARENT" in request.headers
    return request.path in POST_PATHS and not has_id
