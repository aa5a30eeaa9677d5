"""Adapts a waitress server that hosts the facade to long-lived streams and to clients that disconnect.

WSGI has no interface for either, so this uses waitress' own objects.
"""

import contextlib
import socket
import threading
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any
from wsgiref.types import WSGIEnvironment

from common import hostport
from facade.client_disconnects import PEER, HttpPeer


class WaitressHost:
    """Keeps streams from using up the threads of waitress, which has four by default. Does nothing on other servers.

    Args:
        streams: the limit on open streams; each occupies a thread, so waitress gets this many additional ones.
        stalled_s: a client that reads nothing for this long is disconnected (Linux only).
        on_address: called with each host:port at which waitress listens, on the first request there.
    """

    def __init__(self, streams: int, stalled_s: float, *, on_address: Callable[[str], None]) -> None:
        self._streams = streams
        self._stalled_ms = round(1_000 * stalled_s)
        self._on_address = on_address
        self._servers: set[Any] = set()  # one for each address; they share their threads
        self._lock = threading.Lock()

    def watch_client(self, environ: WSGIEnvironment) -> Callable[[], bool]:
        """Return a function that tells whether this request's client has disconnected.

        This also puts the request's `HttpPeer` into the environment, and sets a timeout on its socket.
        """
        # Waitress puts a bound method of its channel into the environment, which is the only way to that channel.
        channel = getattr(environ.get("waitress.client_disconnected"), "__self__", None)
        if channel is None:
            return lambda: False  # This is another server.
        self._adopt(channel.server)
        connection = channel.socket
        if connection is None:  # The channel is closed already.
            environ[PEER] = HttpPeer(lambda: -1, lambda _: None)
            return lambda: True
        if PEER not in vars(channel):  # The requests of a connection share its peer.
            vars(channel)[PEER] = _new_peer(weakref.proxy(channel), connection)
        environ[PEER] = vars(channel)[PEER]
        with contextlib.suppress(OSError, AttributeError):  # a Unix socket, or another system
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, self._stalled_ms)
        return partial(_has_left, connection)

    def _adopt(self, server: Any) -> None:
        """On the first request to each of waitress' addresses, report that address.

        The very first also adds threads.
        """
        with self._lock:
            if server in self._servers:
                return
            if not self._servers:
                server.task_dispatcher.set_thread_count(server.adj.threads + self._streams)
            self._servers.add(server)
        if server.effective_host != "unix":
            self._on_address(hostport.join(server.effective_host, int(server.effective_port)))


def _new_peer(channel: Any, connection: socket.socket) -> HttpPeer:
    """Create the HttpPeer for a waitress channel, and patch the channel to send its output through it.

    The peer may send a response's first byte early, which the channel must then leave out.
    """

    def send(data: bytes) -> None:
        if channel.total_outbufs_len:  # an earlier response is not sent yet
            raise BlockingIOError
        connection.send(data, socket.MSG_DONTWAIT)

    peer = HttpPeer(connection.fileno, send)
    channel.write_soon = lambda data: channel.__class__.write_soon(channel, peer.unsent(data))
    return peer


def _has_left(connection: socket.socket) -> bool:
    """True if the peer has closed a connection. By default, waitress only notices that when a write fails."""
    try:
        return not connection.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
