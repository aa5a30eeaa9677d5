"""Sends blocking requests to one server over a bounded pool of ZeroMQ REQ sockets, for command-line tools.

Unlike `common.rpc.socket_pool`, it needs no event loop, and each call makes its own attempt to connect.
"""

import contextlib
import math
import threading
import time

import zmq

from common import hostport
from common.errors import DisconnectedError, TimedOutError, UnreachableError
from common.rpc.client_socket import BROKEN, UNRESOLVED, ClientSocket, Dialer
from common.rpc.dns_resolver import REFRESH_S
from common.rpc.sockets import UP

POOL_SOCKETS = 16  # to one address; further threads wait for a socket
_NO_RECONNECT_MS = (86_400_000, 86_400_000)  # nobody reads an idle monitor; with -1, libzmq would not report a refusal


class BlockingPool:
    """The REQ sockets to one server. A socket is reused after a reply, and closed after any failure.

    Args:
        dialer: the connection settings of the transport.
        address: host:port of the server.
    """

    def __init__(self, dialer: Dialer, address: str) -> None:
        self._dialer = dialer
        self._address = address
        self._slots = threading.Semaphore(POOL_SOCKETS)
        self._idle: list[ClientSocket] = []

    def call(self, frame: bytes, timeout_s: float) -> bytes:
        """Send a frame and return the reply. The timeout includes the wait for a socket and for its connection.

        Raises:
            UnreachableError: the frame was not sent.
            DisconnectedError, TimedOutError: it was sent, and there is no reply.
        """
        ends_s = time.monotonic() + timeout_s
        if not self._slots.acquire(timeout=timeout_s):
            raise UnreachableError(self._address, f"no connection was available in {timeout_s:.3g} s")
        try:
            # A REQ socket that has missed a reply cannot send again, so any failure closes it.
            with contextlib.ExitStack() as on_failure:
                client = self._take_idle() or ClientSocket(self._dialer, zmq.REQ, self._address, _NO_RECONNECT_MS)
                on_failure.callback(client.close)
                # A new socket has no IP address until it is connected.
                if not client.ip:
                    self._connect(client, ends_s)
                client.send(frame)
                # Wait for the reply. An event on the socket in the meantime means that the connection has broken.
                while not (frames := client.receive()):
                    if client.next_event():
                        raise DisconnectedError(self._address, BROKEN)
                    if not _poll(client, ends_s):
                        raise TimedOutError(self._address, f"no reply in {timeout_s:.3g} s")
                on_failure.pop_all()  # it has succeeded, so the socket stays open
            self._idle.append(client)
            return frames[0]
        finally:
            self._slots.release()

    def close(self) -> None:
        while self._idle:
            self._idle.pop().close()

    def _take_idle(self) -> ClientSocket | None:
        """Take an idle socket that is still connected and has the server's current key, and close stale ones."""
        key = self._dialer.key_of(self._address)
        with contextlib.suppress(IndexError):
            while client := self._idle.pop():
                if client.server_key == key and not client.next_event():
                    return client
                client.close()
        return None

    def _connect(self, client: ClientSocket, ends_s: float) -> None:
        client.connect(self._resolve(client.host, ends_s) if hostport.is_name(client.host) else client.host)
        if not _poll(client, ends_s) or client.next_event() != UP:
            raise UnreachableError(self._address, "no connection")
        client.receive()  # makes the socket notice the new connection

    def _resolve(self, name: str, ends_s: float) -> str:
        """Return an IP address of a host name. If an earlier answer is cached, wait only briefly for a new one."""
        resolver = self._dialer.resolver
        remaining_s = ends_s - time.monotonic()
        with contextlib.suppress(TimeoutError):
            lookup = resolver.refresh(name)
            lookup.result(min(REFRESH_S, remaining_s / 2) if resolver.known(name) else remaining_s)
        if not (known := resolver.known(name)):
            raise UnreachableError(self._address, UNRESOLVED)
        return known[0]


def _poll(client: ClientSocket, ends_s: float) -> bool:
    """Wait for a reply or a monitor event; False if the deadline comes first."""
    poller = zmq.Poller()
    poller.register(client.socket, zmq.POLLIN)
    poller.register(client.monitor, zmq.POLLIN)
    left_ms = math.ceil(1_000 * (ends_s - time.monotonic()))
    return left_ms > 0 and bool(poller.poll(left_ms))
