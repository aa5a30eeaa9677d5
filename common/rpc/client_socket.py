"""Wraps one ZeroMQ client socket, and tracks whether it is connected to its server.

ZeroMQ reports connections and disconnections only on a separate *monitor* socket. `ClientSocket` bundles the two, and
`Channel` watches both in an event loop. A channel is *given up* when it will not reconnect and must be replaced.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass

import zmq
from zmq.utils.monitor import recv_monitor_message

from common import hostport
from common.errors import UnreachableError
from common.rpc import sockets
from common.rpc.dns_resolver import REFRESH_S, SYSTEM_RESOLVER, Resolver
from common.rpc.sockets import CONNECT_MS, DOWN, UP, readable
from common.security.curve_keyring import Keyring

IN_FLIGHT = 64  # default limit on the unanswered requests to one address
RECONNECT_MS, RECONNECT_MAX_MS = 20, 200  # a restarted server is reached within 0.2 s; at most 50 attempts a second
CONNECT_WAIT_S = 0.25  # longest wait of a request for the first connection; on a LAN it takes less than 5 ms
REPLACE_S = 0.5  # a socket is replaced if libzmq announces no reconnect within once or twice this time
# The time between two lookups of a connected host name: its address may belong to another host by now.
RECHECK_S = 10.0
BROKEN = "the connection broke before the reply"
UNRESOLVED = "no connection: the host name is not resolved"


@dataclass(frozen=True, slots=True)
class Dialer:
    """What all client connections of a transport share.

    Attributes:
        keyring: the keys of this process and of the servers; None: neither encryption nor authentication.
        in_flight: limit on the unanswered requests to one address.
    """

    context: "zmq.Context[zmq.Socket[bytes]]"
    keyring: Keyring | None = None
    resolver: Resolver = SYSTEM_RESOLVER
    in_flight: int = IN_FLIGHT

    def key_of(self, address: str) -> str | None:
        """The public key of a server, None without a keyring; raises UnreachableError if it is unknown."""
        return sockets.key_of_server(self.keyring, address) if self.keyring else None


class ClientSocket:
    """A REQ or DEALER socket for one server, and the monitor that reports its connections and disconnections.

    Attributes:
        host, port: the parts of the server's address.
        ip: the IP address that was passed to `connect`; empty before.

    Raises:
        UnreachableError: the address is invalid, its key is unknown, or there are too many sockets.
    """

    def __init__(self, dialer: Dialer, socket_type: int, address: str, reconnect_ms: tuple[int, int]) -> None:
        if not hostport.ADDRESS.fullmatch(address) or hostport.split(address)[1] > hostport.HIGHEST_PORT:
            raise UnreachableError(address, "no connection: expected an address like 127.0.0.1:5002")
        self.address = address
        self.host, self.port = hostport.split(address)
        self.ip = ""
        self.server_key = dialer.key_of(address)
        try:
            with contextlib.ExitStack() as undo:
                self.socket = dialer.context.socket(socket_type)
                undo.callback(self.socket.close, linger=0)
                sockets.prepare_client(self.socket, reconnect_ms, dialer.in_flight)
                if socket_type == zmq.REQ:  # after a timeout it may send again, and libzmq discards the late reply
                    self.socket.setsockopt(zmq.REQ_RELAXED, 1)
                    self.socket.setsockopt(zmq.REQ_CORRELATE, 1)
                if dialer.keyring and self.server_key:
                    sockets.encrypt_client(self.socket, dialer.keyring, self.server_key)
                self.monitor = sockets.monitor_of(self.socket, UP | DOWN)
                undo.pop_all()
        except zmq.ZMQError as error:
            raise UnreachableError(address, f"no connection: {error.strerror}") from error

    def connect(self, ip: str) -> None:
        """Start to connect to an IP address of the server; the monitor reports the outcome."""
        self.ip = ip
        self.socket.connect(sockets.endpoint(self.socket, hostport.join(ip, self.port)))

    def next_event(self) -> int | None:
        """The next event of the monitor; None if there is none."""
        if self.monitor.closed or not readable(self.monitor):
            return None
        return int(recv_monitor_message(self.monitor)["event"])

    def send(self, *frames: bytes) -> None:
        """Send a message without waiting; raises UnreachableError if it was not sent."""
        try:
            sockets.send_frames(self.socket, frames)
        except zmq.ZMQError as error:
            raise UnreachableError(self.address, "the connection is not ready to send") from error

    def has_reply(self) -> bool:
        return not self.socket.closed and readable(self.socket)

    def receive(self) -> list[bytes] | None:
        """The frames of the next reply; None if none has arrived."""
        if not self.has_reply():
            return None
        try:
            return sockets.receive_frames(self.socket)
        except zmq.Again:  # a REQ socket has discarded a late reply
            return None

    def close(self) -> None:
        self.socket.disable_monitor()
        self.monitor.close(linger=0)
        self.socket.close(linger=0)


class Channel(ClientSocket):
    """A client socket in an event loop. It reconnects by itself until it is `given_up`.

    Args:
        loop, dialer: the event loop and the connection settings of the transport.
        socket_type: zmq.REQ or zmq.DEALER.
        address: host:port of the server.
        on_reply: called with the frames of each reply.
        on_change: called when `up` has changed.
        on_give_up: called when the channel must be replaced.

    Attributes:
        up: True while there is a connection; None until the first attempt to connect has ended.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dialer: Dialer,
        socket_type: int,
        address: str,
        *,
        on_reply: "Callable[[Channel, list[bytes]], None]",
        on_change: "Callable[[Channel], None]",
        on_give_up: Callable[[], None] = lambda: None,
    ) -> None:
        super().__init__(dialer, socket_type, address, (RECONNECT_MS, RECONNECT_MAX_MS))
        self.up: bool | None = None
        self._loop = loop
        self._resolver = dialer.resolver
        self._on_reply, self._on_change, self._on_give_up = on_reply, on_change, on_give_up
        self._idle_since_s = float("inf")  # since when libzmq is neither connected nor has announced another attempt
        self._has_new_address = False
        self._next_lookup: asyncio.TimerHandle | None = None

        # Let the event loop watch the socket for replies, and its monitor for connections.
        self._descriptors = [int(socket.getsockopt(zmq.FD)) for socket in (self.socket, self.monitor)]
        for descriptor, read in zip(self._descriptors, (self.take_replies, self._take_events), strict=True):
            loop.add_reader(descriptor, read)
        loop.call_soon(self._take_events)

        # Connect at once to an IP address, or to the known address of a name. A name is looked up in either case.
        if not hostport.is_name(self.host):
            self.connect(self.host)
            return
        if known := self._resolver.known(self.host):
            self.connect(known[0])
        else:
            loop.call_later(CONNECT_MS / 1_000, self._fail_if_unresolved)
        self._look_up()

    @property
    def given_up(self) -> bool:
        """True if the host has a new address, or libzmq will not reconnect, as after a refused handshake."""
        return self._has_new_address or time.monotonic() - self._idle_since_s > REPLACE_S

    @property
    def unreachable(self) -> UnreachableError:
        """The error of a request that found no connection."""
        return UnreachableError(self.address, "no connection" if self.ip else UNRESOLVED)

    def take_replies(self) -> None:
        while frames := self.receive():
            self._on_reply(self, frames)

    def close(self) -> None:
        """Close the sockets; no callback is called afterwards."""
        if self._next_lookup:
            self._next_lookup.cancel()
        for descriptor in self._descriptors:
            self._loop.remove_reader(descriptor)
        super().close()

    def _take_events(self) -> None:
        """Read the monitor's events and update `up`.

        After a failure, check later whether libzmq has stopped retrying.
        """
        while event := self.next_event():
            self.take_replies()  # they arrived before the event; this also makes the socket notice a new connection
            self._idle_since_s = float("inf")
            # The connection is down. libzmq normally announces another attempt next, and if it does not, the channel is
            # given up.
            if event not in (UP, zmq.EVENT_CONNECT_RETRIED):
                self._idle_since_s = time.monotonic()
                self._loop.call_later(2 * REPLACE_S, self._report_if_given_up)
            self._set_connected(up=event == UP)

    def _set_connected(self, *, up: bool) -> None:
        """Record that the connection is up or down, and report a change. After a loss, resolve the host name again."""
        if up is self.up or self.socket.closed:
            return
        self.up = up
        # The server may have moved to another address. So if a DNS lookup is scheduled for later, do it now.
        # `_next_lookup` is None while one is already running.
        if self._next_lookup and not up:
            self._next_lookup.cancel()
            self._look_up()
        self._on_change(self)

    def _report_if_given_up(self) -> None:
        if self.given_up and not self.socket.closed:
            self._on_give_up()

    # Host names

    def _look_up(self) -> None:
        """Resolve the host name in a background thread, and then call `_looked_up` in the event loop."""

        def wake_loop(_lookup: object) -> None:
            with contextlib.suppress(RuntimeError):  # the loop was closed meanwhile
                self._loop.call_soon_threadsafe(self._looked_up)

        self._next_lookup = None
        self._resolver.refresh(self.host).add_done_callback(wake_loop)

    def _looked_up(self) -> None:
        """Act on a finished lookup of the host name, and schedule the next one.

        The first answer starts the connection. The channel is given up if the name no longer has its IP address, or if
        the connection is down and the name now prefers another address.
        """
        if self.socket.closed:
            return
        known = self._resolver.known(self.host)
        if known and not self.ip:
            self.connect(known[0])
        elif known and self.ip not in (known[:1] if self.up is False else known):
            # Any of the name's addresses will do, but after a failure to connect, only the first one does.
            self._has_new_address = True
            self._set_connected(up=False)
            self._report_if_given_up()
            return
        self._next_lookup = self._loop.call_later(RECHECK_S if self.up else REFRESH_S, self._look_up)
        self._fail_if_unresolved()

    def _fail_if_unresolved(self) -> None:
        if not self.ip:
            self._set_connected(up=False)
