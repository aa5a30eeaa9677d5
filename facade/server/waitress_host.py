"""Adapts a waitress server to long-lived streams. WSGI has no interface for this, so it uses waitress' own objects."""

import contextlib
import socket
import threading
from collections.abc import Callable
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary
from wsgiref.types import WSGIEnvironment

from common import hostport
from facade.peer import PEER, HttpPeer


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
        self._peers = WeakKeyDictionary[Any, HttpPeer]()  # by channel
        self._lock = threading.Lock()

    def watch_client(self, environ: WSGIEnvironment) -> Callable[[], bool]:
        """Give a request its PEER, and return a function that tells whether its client has left."""
        channel = getattr(environ.get("waitress.client_disconnected"), "__self__", None)
        if channel is None:
            return lambda: False
        self._adopt(channel.server)
        if (connection := channel.socket) is None:
            environ[PEER] = HttpPeer(lambda: -1)
            return lambda: True
        environ[PEER] = self._peers.setdefault(channel, HttpPeer(connection.fileno))
        with contextlib.suppress(OSError, AttributeError):  # a Unix socket, or another system
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, self._stalled_ms)
        return partial(_has_left, connection)

    def _adopt(self, server: Any) -> None:
        with self._lock:
            if server in self._servers:
                return
            if not self._servers:
                server.task_dispatcher.set_thread_count(server.adj.threads + self._streams)
            self._servers.add(server)
        if server.effective_host != "unix":
            self._on_address(hostport.join(server.effective_host, int(server.effective_port)))


def _has_left(connection: socket.socket) -> bool:
    """True if the peer has closed a connection. By default, waitress only notices that when a write fails."""
    try:
        return not connection.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
