"""Detects from its socket whether an HTTP client is still waiting for its response, or has disconnected.

A client that has given up and one that has only finished sending (`nc -N`) both send a FIN. Only sending data tells
them apart: the first answers with a reset. So a client that has sent a FIN gets the first byte of its response early,
which is the same for every status. This needs Linux; elsewhere a client counts as present until its connection breaks.
"""

import fcntl
import os
import select
import socket
import struct
import termios
from collections.abc import Callable
from contextlib import suppress
from functools import cached_property

from facade.socket_owner import peer_uid

PEER = "threefold.peer"  # WSGI key of the HttpPeer of a request
FIRST_BYTE = b"H"  # Every response begins with this byte, that of "HTTP/".
PROBE_PAUSES_S = (0.001, 0.004, 0.015, 0.03, 0.05, 0.1, 0.3, 0.5)  # pauses between polls for an ACK or a reset
MIN_CLIENT_WAIT_S = 0.05  # a client that closes sooner after its request has not waited for a response

_FINISHED = getattr(select, "POLLRDHUP", 0)
_BROKEN = select.POLLERR | select.POLLHUP if _FINISHED else select.POLLERR
_TCP_IDLE_TIMES_MS = struct.Struct("52xII")  # tcpi_last_data_recv and tcpi_last_ack_recv of `struct tcp_info`


class HttpPeer:
    """The client of one connection.

    Args:
        fileno: returns the descriptor of its socket, or -1 once that is closed.
        send: sends bytes after all earlier ones without waiting, or raises OSError.
    """

    def __init__(self, fileno: Callable[[], int], send: Callable[[bytes], object]) -> None:
        self._fileno = fileno
        self._send = send
        self._sent_early = b""

    @cached_property
    def uid(self) -> int | None:
        """The client's account on this machine, or None if it is unknown. The kernel is asked once, on Linux only."""
        with suppress(OSError), self._duplicate() as connection:
            return peer_uid(connection)
        return None

    def unsent(self, data: bytes) -> bytes:
        """Strip from `data` the first byte if `probe` has already sent it.

        The server passes all output through this.
        """
        sent = self._sent_early
        self._sent_early = b""
        return data[len(sent) :] if sent else data

    def has_closed(self) -> bool:
        """True if the client will send nothing more. It may still read."""
        return bool(self._events())

    def is_gone(self) -> bool:
        """True if the connection is known to be broken."""
        return bool(self._events() & _BROKEN)

    def probe(self, sleep: Callable[[float], None]) -> bool:
        """Return True if the client is gone, actively testing a half-closed connection for up to a second.

        The test sends the response's first byte, and waits for an ACK or a reset. So call this only while a request of
        this client is running, before its response has begun.
        """
        if not self.has_closed():
            return False
        with suppress(OSError), self._duplicate() as connection:
            if not self._sent_early:
                self._send(FIRST_BYTE)
                self._sent_early = FIRST_BYTE
            for pause_s in PROBE_PAUSES_S:
                # TIOCOUTQ counts the bytes that are not acknowledged. If it is 0, the client has taken the byte.
                if self.is_gone() or not any(fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4))):
                    break
                sleep(pause_s)
        return self.is_gone()

    def is_patient(self, sleep: Callable[[float], None]) -> bool:
        """Check whether the client waited for a response, rather than closing right after it sent its request.

        Waiting means keeping the connection open for at least MIN_CLIENT_WAIT_S. This call may sleep that long to find
        out.
        """
        if not self.has_closed():
            sleep(MIN_CLIENT_WAIT_S)
        if not self.has_closed():
            return True
        # It has closed by now. The kernel knows how much time passed between its last data and its FIN.
        with suppress(OSError, AttributeError), self._duplicate() as connection:
            info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_IDLE_TIMES_MS.size)
            since_data_ms, since_fin_ms = _TCP_IDLE_TIMES_MS.unpack(info)
            return bool(since_data_ms - since_fin_ms >= 1_000 * MIN_CLIENT_WAIT_S)
        return False

    def _events(self) -> int:
        """Poll the socket without waiting, and return the event bits for a FIN or a broken connection, or 0."""
        descriptor = self._fileno()
        if descriptor < 0:
            return _BROKEN
        poll = select.poll()
        poll.register(descriptor, _FINISHED)
        ready = poll.poll(0)
        if not ready:
            return 0
        _descriptor, events = ready[0]
        return events

    def _duplicate(self) -> socket.socket:
        """Duplicate the socket, so that it stays valid if the server closes it. Raises OSError if it is closed."""
        connection = socket.socket(fileno=os.dup(self._fileno()))
        if self._fileno() < 0:  # another thread has closed it meanwhile, so the descriptor may be another client's
            connection.close()
            raise ConnectionAbortedError
        return connection
