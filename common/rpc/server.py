"""Receives requests on a ZeroMQ socket, passes them to a handler, and sends the replies.

Each request gets exactly one reply, which is a Failure if the request is invalid or its handler raises. The server also
limits the connections and concurrent requests, and checks the callers' keys if the cluster uses them.
"""

import asyncio
import contextlib
import socket
import sys
import time
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import structlog
import zmq
from zmq.utils.monitor import recv_monitor_message

from common.errors import FatalError, InvalidMessageError, ThreefoldError
from common.protocol import codec
from common.protocol.codec import Reply, Request
from common.protocol.replication import Admit, Bootstrap, Fence, Heartbeat, Join, Renew, Replicate
from common.protocol.requests_and_replies import Code, Deregister, Failure, Register, failure
from common.rpc import sockets
from common.rpc.sockets import HANDSHAKE_FAILED, PEER_IN_FLIGHT, endpoint, readable
from common.security.curve_keyring import Keyring
from common.telemetry import logs, request_context, tracing
from common.telemetry.request_context import RequestContext

log = structlog.get_logger()

Handler = Callable[[Request], Awaitable[Reply]]
CONNECTIONS = 4_096  # open connections of a server; a node has one, a facade up to 64, a tool up to 16
IN_FLIGHT = 1_024  # concurrent requests of a server; a logging node keeps a quarter of it for replication
DRAIN_S = 5.0  # time to finish the requests in flight when a server stops
DRAIN_PAUSE_S = 0.01  # interval between two checks whether all requests are answered
RECEIVE_FRAMES = 64  # requests received in a row, before other tasks of the event loop run
RECEIVE_S = 0.005  # time limit for these requests: 64 of the largest take 0.3 s to decode
LAST_REPLIES_S = 0.1  # pause before a server closes: libzmq drops replies that arrive together with a disconnect
LINGER_MS = 500  # time to send the replies that are queued in the socket when a server closes
GATHER_REFUSED_S = 1.0  # from a refused connection to its log line, which also counts those that follow
REFUSED_LOG_S = 10.0  # interval between two log lines about refused connections

REFUSALS: dict[int, str] = {  # reasons, by the event or protocol error of libzmq; any other is GARBAGE
    zmq.EVENT_HANDSHAKE_FAILED_AUTH: "unknown key",
    zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH: "no key",
    zmq.PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC: "another key of this process",
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL: "no handshake",
}
GARBAGE, SURPLUS = "not ZeroMQ", "too many connections"


class DirectHandler(NamedTuple):
    """A handler that needs no task of its own for each request.

    Attributes:
        kinds: the types of requests that it handles.
        take: handles one request, and calls the given callback exactly once with the reply, at once or later.
    """

    kinds: tuple[type[Request], ...]
    take: Callable[[Request, Callable[[Reply], None]], None]


NO_DIRECT_HANDLER = DirectHandler((), lambda _request, _reply: None)


async def answer_request(handler: Handler, request: Request, source: RequestContext | None) -> Reply:
    """Run a handler and return its reply, turning any exception into a Failure.

    `source` is the context of the client request that has caused this one, for logs and traces.
    """
    with request_context.use(source), tracing.server_span(type(request).__name__):
        try:
            return await handler(request)
        except InvalidMessageError as error:
            return failure(Code.INVALID, str(error), error.cause)
        except ThreefoldError as error:
            return failure(Code.FAILED, str(error))
        except Exception:
            return defect()


def defect() -> Failure:
    """Log the exception that is being handled, a defect in our code; the reply does not contain the traceback."""
    if logs.should_log_failure("handler", sys.exc_info()[0]):
        log.exception("unexpected exception in a handler")  # noqa: LOG004 (its callers handle an exception)
    return Failure(code=Code.FAILED, reason="internal error")


class Server:
    """A ROUTER socket in an asyncio loop. Each request is answered by a task of its own, or by `direct`.

    Args:
        address: host:port to bind.
        handler: answers one valid request; an exception that it raises becomes a Failure.
        keyring: the keys that are admitted, each for its own address; None: no authentication.
        direct: handles requests of its kinds instead of `handler`.
        in_flight, peer_in_flight: limits on concurrent requests, in total and of one connection; one more is answered
            OVERLOADED at once.
        connections: limit on open connections; one more is closed at once.

    Attributes:
        refused: the number of refused connections by reason.

    Raises:
        FatalError: the address cannot be bound.
    """

    def __init__(
        self,
        address: str,
        handler: Handler,
        keyring: Keyring | None = None,
        *,
        direct: DirectHandler = NO_DIRECT_HANDLER,
        in_flight: int = IN_FLIGHT,
        peer_in_flight: int = PEER_IN_FLIGHT,
        connections: int = CONNECTIONS,
    ) -> None:
        self._address = address
        self._handler = handler
        self._keyring = keyring
        self._direct = direct
        self._in_flight = in_flight
        self._peer_in_flight = peer_in_flight
        self._connections = connections
        self._open_connections = 0
        self.refused = dict.fromkeys([*REFUSALS.values(), GARBAGE, SURPLUS], 0)
        self._has_refused = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()
        self._unanswered = 0
        self._unanswered_by_peer: dict[bytes, int] = {}
        self._receive_scheduled = False
        self._stopping = False

        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        self._admission = sockets.admission(self._context, keyring) if keyring else None
        self._socket = self._context.socket(zmq.ROUTER)
        sockets.prepare_server(self._socket, peer_in_flight)
        self._socket.setsockopt(zmq.LINGER, LINGER_MS)
        if keyring:
            sockets.encrypt_server(self._socket, keyring)
        self._monitor = self._socket.get_monitor_socket(zmq.EVENT_ACCEPTED | zmq.EVENT_DISCONNECTED | HANDSHAKE_FAILED)
        try:
            self._socket.bind(endpoint(self._socket, address))
        except zmq.ZMQError as error:
            self._close()
            reason = "the port is taken" if error.errno == zmq.EADDRINUSE else error.strerror
            raise FatalError(f"cannot listen at {address}: {reason}") from error
        self._port = int(self._socket.getsockopt_string(zmq.LAST_ENDPOINT).rpartition(":")[2])

    async def serve(self, stop: asyncio.Event) -> None:
        """Serve until `stop` is set, then finish the requests in flight, for at most DRAIN_S, and close."""
        log.info("listening", address=self._address)
        loop = asyncio.get_running_loop()

        # Watch both sockets, and read what has arrived before that.
        requests, events = int(self._socket.getsockopt(zmq.FD)), int(self._monitor.getsockopt(zmq.FD))
        loop.add_reader(requests, self._receive)
        loop.add_reader(events, self._take_events)
        logging_refused = asyncio.create_task(self._log_refused())
        self._take_events()
        self._receive()
        try:
            await stop.wait()
        finally:
            logging_refused.cancel()
            for descriptor in (requests, events):
                loop.remove_reader(descriptor)

            # Take no further requests, and give those in flight time to finish.
            self._stopping = True
            ends_s = loop.time() + DRAIN_S
            while self._unanswered and loop.time() < ends_s:
                await asyncio.sleep(DRAIN_PAUSE_S)
            # Cancel the unfinished handlers, or they would go on using a journal that is closed next.
            for task in self._tasks:
                task.cancel()

            # libzmq drops replies that arrive together with a disconnect, so pause before closing.
            await asyncio.sleep(LAST_REPLIES_S)
            self._close()

    def _close(self) -> None:
        """Send the queued replies, for at most LINGER_MS, and close."""
        self._socket.disable_monitor()
        self._monitor.close(linger=0)
        self._socket.close()
        if self._admission:
            self._admission.stop()
        self._context.term()

    # Connections

    def _take_events(self) -> None:
        """Read the monitor events: count open and refused connections, and close those over the limit."""
        while readable(self._monitor):
            message = recv_monitor_message(self._monitor)
            match message["event"]:
                case zmq.EVENT_ACCEPTED:
                    self._open_connections += 1
                    if self._open_connections > self._connections:
                        self.refused[SURPLUS] += 1
                        self._has_refused.set()
                        shut_down(message["value"], self._port)
                case zmq.EVENT_DISCONNECTED:
                    self._open_connections -= 1
                case event:
                    # Any other event is a failed handshake. For a protocol error, its value tells the reason.
                    reason = message["value"] if event == zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL else event
                    self.refused[REFUSALS.get(reason, GARBAGE)] += 1
                    self._has_refused.set()

    async def _log_refused(self) -> None:
        """Log refused connections, at most one line each REFUSED_LOG_S, so that unknown clients cannot fill the log."""
        logged = dict.fromkeys(self.refused, 0)
        while True:
            await self._has_refused.wait()
            await asyncio.sleep(GATHER_REFUSED_S)
            self._has_refused.clear()
            new_refusals = {
                reason: count - logged[reason] for reason, count in self.refused.items() if count != logged[reason]
            }
            log.warning("connections refused", address=self._address, **new_refusals)
            logged = self.refused.copy()
            await asyncio.sleep(REFUSED_LOG_S - GATHER_REFUSED_S)

    # Requests

    def _receive(self) -> None:
        """Receive and dispatch the waiting requests, but only a limited number, so that other tasks can run between."""
        self._receive_scheduled = False
        ends_s = time.perf_counter() + RECEIVE_S
        for _ in range(RECEIVE_FRAMES):
            if self._stopping or not readable(self._socket):  # takes a third of the time of a failed receive
                return

            # With keys, ZeroMQ attaches the client's public key to each frame as "User-Id". The caller is the name of
            # that key, "" if it has been removed, and None if the cluster uses no keys.
            if self._keyring is None:
                frames, caller = sockets.receive_frames(self._socket), None
            else:
                parts = self._socket.recv_multipart(zmq.NOBLOCK, copy=False)
                frames = [frame.bytes for frame in parts]
                caller = sockets.name_of(self._keyring, str(parts[-1].get("User-Id"))) or ""
            end = frames.index(b"") + 1 if b"" in frames else 1  # the envelope of a REQ ends with an empty frame
            self._accept(frames[:end], frames[end:], caller)
            if time.perf_counter() > ends_s:
                break
        self._schedule_receive()

    def _schedule_receive(self) -> None:
        """Receive in the next iteration of the loop."""
        if not self._receive_scheduled:
            self._receive_scheduled = True
            asyncio.get_running_loop().call_soon(self._receive)

    def _accept(self, envelope: list[bytes], body: list[bytes], caller: str | None) -> None:
        """Decode a request and start its handler, or refuse it if it is invalid, forbidden or over a limit.

        Args:
            envelope: the frames that address the reply; the first one identifies the connection.
            body: the frames of the request; a valid request has one.
            caller: the key name of the client, "" if its key has been removed; None without keys.
        """
        peer = envelope[0]
        refusal = self._overload(peer)
        if not refusal:
            try:
                request, source = codec.decode_request(body[0] if len(body) == 1 else b"")
                refusal = _forbidden(caller, request)
            except InvalidMessageError as error:
                refusal = failure(Code.INVALID, str(error))
        if refusal:
            self._send(envelope, refusal)
            return
        self._unanswered += 1
        self._unanswered_by_peer[peer] = self._unanswered_by_peer.get(peer, 0) + 1

        def reply(message: Reply) -> None:
            """Send the reply, and release the request's slots in the limits on concurrent requests."""
            self._unanswered -= 1
            self._unanswered_by_peer[peer] -= 1
            if not self._unanswered_by_peer[peer]:
                del self._unanswered_by_peer[peer]
            self._send(envelope, message)

        async def answer() -> None:
            try:
                reply(await answer_request(self._handler, request, source))
            finally:
                self._tasks.discard(task)  # A callback of the task would take another turn of the loop.

        # The direct handler is called at once, without a task, and calls `reply` itself.
        if isinstance(request, self._direct.kinds):
            try:
                self._direct.take(request, reply)
            except Exception:
                reply(defect())
        else:
            task = asyncio.get_running_loop().create_task(answer())
            self._tasks.add(task)

    def _overload(self, peer: bytes) -> Failure | None:
        """Return a refusal if the server, or this connection, has too many requests in flight, else None."""
        if self._unanswered >= self._in_flight:
            return failure(Code.OVERLOADED, f"{self._in_flight} requests are in flight")
        if self._unanswered_by_peer.get(peer, 0) >= self._peer_in_flight:
            return failure(Code.OVERLOADED, f"{self._peer_in_flight} requests of yours are in flight")
        return None

    def _send(self, envelope: list[bytes], reply: Reply) -> None:
        """Send a reply, without waiting; drop it if the peer does not receive: its request times out then."""
        try:
            sockets.send_frames(self._socket, [*envelope, codec.encode(reply)])
        except zmq.ZMQError as error:
            log.warning("reply dropped", reason=error.strerror)
        # ZeroMQ's descriptor signals only changes, and a send may consume that signal. So check for waiting requests
        # here, or the event loop would not be woken for them.
        if not (self._receive_scheduled or self._stopping) and readable(self._socket):
            self._schedule_receive()


def _forbidden(caller: str | None, request: Request) -> Failure | None:
    """Return a refusal if the caller's key was removed, or if the request claims to come from another address.

    `caller` is the name of the client's key: "" if that key was removed, and None if the cluster uses no keys.
    """
    if caller is None:
        return None
    if caller == "":
        return Failure(code=Code.FORBIDDEN, reason="your public key has been removed from this host")
    if isinstance(request, Register | Deregister):
        sender = request.address
    elif isinstance(request, Join | Heartbeat | Replicate | Renew | Fence | Admit | Bootstrap):
        sender = request.node
    else:
        return None
    if sender == caller:
        return None
    return Failure(code=Code.FORBIDDEN, reason=f"the key of {caller} cannot be used for {sender}")


def shut_down(descriptor: int, port: int) -> None:
    """Disconnect a client by the file descriptor of its connection, which a library owns and will then close.

    The library may already have closed the descriptor, and the number may have been reused. So the socket is shut down
    only if it belongs to the local `port`. At worst, that disconnects another client of the same server.
    """
    with contextlib.suppress(OSError):
        borrowed = socket.socket(fileno=descriptor)
        try:
            if borrowed.getsockname()[1:2] == (port,):  # the address of a Unix socket is a text
                borrowed.shutdown(socket.SHUT_RDWR)
        finally:
            borrowed.detach()
