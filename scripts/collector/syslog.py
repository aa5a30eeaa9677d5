"""Receives syslog on TCP and UDP. It only finds where messages end (RFC 6587); a server parses them."""

import errno
import re
import selectors
import socket
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress

from ..client.errors import Error
from .problem_reports import Reports
from .source_interface import HOST, SERVICE, Batch, QueuedSource, entries_chunk

QUEUE_BYTES = 16_777_216
MESSAGE_BYTES = 262_144  # a longer message is split between words; each connection may buffer so much
READ_BYTES = 65_536  # no datagram is longer
CONNECTIONS = 256  # one more closes the connection that has been silent for longest
KERNEL_BYTES = 4_194_304  # for bursts of datagrams; net.core.rmem_max may allow less
READS = 200  # One socket is read this often before the others get a turn.
WAIT_S = 0.25
REPORT_S = 10.0  # The time between two reports of dropped datagrams.
CROWDED_S = 600.0  # The time between two reports of too many connections.

_PRIORITY = re.compile(rb"<\d{1,3}>")
_COUNT = re.compile(rb"([1-9]\d{0,8}) (?=<\d)")
_LINE_END = re.compile(rb"[\n\0]")  # Python's SysLogHandler ends a message with NUL
# Lines without a priority, such as those of a stack trace, continue a message if they arrive with it.
_MESSAGE_END = re.compile(rb"\0|\n(?=(?:\d{1,9} )?<\d{1,3}>|\Z)")
_CONTINUATION_BYTES = bytes(range(0x80, 0xC0))  # In UTF-8, these follow the first byte of a character.
_SO_MEMINFO, _DROPS = 55, slice(32, 36)  # Linux's counters of a socket, and the place of its dropped packets


class Framer:
    """Splits the bytes of one TCP connection into messages, each of which has a length prefix or a terminator."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._remaining = 0  # bytes of the current length-prefixed message

    def add(self, data: bytes) -> Iterator[bytes]:
        """Yield the messages that are complete. No data means that the connection has ended."""
        buffer = self._buffer
        buffer += data
        while buffer:
            # A message either begins with its length, as in "57 <34>…", or ends with a terminator such as a newline.
            # `_remaining` is the number of bytes that a length prefix still promises, or 0.
            if not self._remaining and (count := _COUNT.match(buffer)):
                self._remaining = int(count[1])
                del buffer[: count.end()]
            size = self._remaining or self._terminated_size()
            # A message without a terminator so far counts as too long. It is split only when that much has arrived.
            if size > MESSAGE_BYTES and len(buffer) > MESSAGE_BYTES:
                size = self._first_piece_size()
            if data and len(buffer) < size:
                return  # the rest has yet to arrive; at the end of the connection, it is yielded as it is
            yield bytes(buffer[:size])
            del buffer[:size]
            self._remaining = max(0, self._remaining - size)

    def _terminated_size(self) -> int:
        """Return the size of the first message in the buffer, including the line break or NUL that ends it.

        If no such end is found within MESSAGE_BYTES, the result is MESSAGE_BYTES + 1. The caller then waits for more
        data, or splits the message.
        """
        # A message that starts with a priority, such as <13>, may span several lines. Any other ends with its line.
        terminator = _MESSAGE_END if _PRIORITY.match(self._buffer) else _LINE_END
        match = terminator.search(self._buffer, 0, MESSAGE_BYTES)
        return match.end() if match else MESSAGE_BYTES + 1

    def _first_piece_size(self) -> int:
        """Where to split a message that is too long: after a blank near the limit, or else between two characters."""
        last_blank = max(self._buffer.rfind(blank, MESSAGE_BYTES // 2, MESSAGE_BYTES) for blank in b" \n")
        if last_blank >= 0:
            return last_blank + 1
        # Do not split a UTF-8 character. Take the bytes up to the first one beyond the limit, and strip trailing
        # continuation bytes. The last byte is then the start of the character that must go into the next piece.
        up_to_first_byte = self._buffer[: MESSAGE_BYTES + 1].rstrip(_CONTINUATION_BYTES)
        character_start = len(up_to_first_byte) - 1
        return max(character_start, MESSAGE_BYTES - 3)  # Only invalid UTF-8 has more than 3 continuation bytes.


class Syslog(QueuedSource[str]):
    """Listens at (host, port) addresses. While its queue is full, TCP senders wait and the kernel drops datagrams.

    `query` is the query string of its requests.

    Raises:
        Error: an address cannot be bound.
    """

    def __init__(
        self, addresses: Sequence[tuple[str, int]], reports: Reports, capacity: int = QUEUE_BYTES, query: str = ""
    ) -> None:
        super().__init__(capacity, query)
        self._addresses = [list(address) for address in addresses]  # as they return from JSON
        self._reports = reports
        self._selector = selectors.DefaultSelector()
        self._listeners: list[socket.socket] = []
        self._connections: dict[socket.socket, tuple[Framer, str]] = {}  # least recently active first
        self._dropped, self._report_at_s = 0, 0.0
        self._next_warning_s = 0.0
        self._is_stopping = False
        self._thread = threading.Thread(target=self._run, daemon=True)
        for host, port in addresses:
            try:
                self._listen(host, port)
            except (OSError, UnicodeError) as error:
                self.close()
                raise Error(f"cannot listen for syslog at {host}:{port}: {error}") from error
        if addresses:
            self._thread.start()

    def poll(self, *, is_sending: bool) -> None:
        super().poll(is_sending=is_sending)
        if time.monotonic() >= self._report_at_s:
            self._report_drops()

    def has_made(self, batch: Batch) -> bool:
        """True for a batch from one of these addresses."""
        return any(address in self._addresses for address in batch.position)

    def stop(self) -> None:
        """Queue what has arrived, and close the sockets."""
        self._is_stopping = True
        if self._thread.is_alive():
            self._thread.join()
        self._report_drops()
        for connection in list(self._connections):
            self._disconnect(connection)
        while self._listeners:
            self._listeners.pop().close()
        self._selector.close()

    def close(self) -> None:
        self.stop()
        if unsent := len(self._entries) - self._in_flight_count:  # those under way are in the state
            self._reports.loss(f"at least {unsent} syslog messages are lost: no server took them before the stop")

    def _batch(self, entries: list[tuple[bytes, str]], most_bytes: int) -> Batch:
        """Build a batch with one chunk for each sender's address. A message over `most_bytes` is cut and reported."""
        by_peer: dict[str, list[bytes]] = {}
        for entry, peer in entries:
            if len(entry) > most_bytes:
                self._reports.loss(f"a syslog message is cut to the {most_bytes} bytes that a server takes")
            by_peer.setdefault(peer, []).append(entry[:most_bytes])
        chunks = [entries_chunk(messages, _fields(peer)) for peer, messages in by_peer.items()]

        # Syslog cannot be read again, so the position only says which listener the batch belongs to.
        return Batch(chunks, self._addresses, self._query)

    def _listen(self, host: str, port: int) -> None:
        """Bind a UDP socket and a TCP socket to an address, and register the handler of each with the selector."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET

        udp = socket.socket(family, socket.SOCK_DGRAM)
        self._listeners.append(udp)  # at once, so that `close` finds it after a failure
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, KERNEL_BYTES)  # a large buffer for bursts
        udp.setblocking(False)
        udp.bind((host, port))
        self._selector.register(udp, selectors.EVENT_READ, self._receive_datagrams)

        tcp = socket.socket(family, socket.SOCK_STREAM)
        self._listeners.append(tcp)
        tcp.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # to bind again right after a restart
        tcp.setblocking(False)
        tcp.bind((host, port))
        tcp.listen(CONNECTIONS)
        self._selector.register(tcp, selectors.EVENT_READ, self._accept)

    def _run(self) -> None:
        """Call the handlers of the readable sockets in the listener's thread, as long as the queue has room.

        After `stop`, it goes on until no socket is readable, but for at most READS rounds.
        """
        rounds_after_stop = READS
        while rounds_after_stop:
            is_stopping = self._is_stopping
            timeout_s = 0 if is_stopping else WAIT_S
            ready = self._selector.select(timeout_s) if self._has_room(WAIT_S) else []
            for key, _ in ready:
                with suppress(OSError):  # nothing more has arrived, or the peer has left
                    if self._has_room():
                        handler = key.data
                        handler(key.fileobj)
            if is_stopping:
                rounds_after_stop = rounds_after_stop - 1 if ready else 0

    def _accept(self, listener: socket.socket) -> None:
        """Accept a TCP connection.

        At the limit on connections, first close the one that has been silent for longest.
        """
        try:
            connection, address = listener.accept()
        except OSError as error:
            if error.errno in (errno.EMFILE, errno.ENFILE):  # the listener stays readable
                self._reports.warn("syslog connections must wait: too many files are open; raise `ulimit -n`")
                time.sleep(WAIT_S)
            return

        if len(self._connections) >= CONNECTIONS:
            self._close_longest_idle()
        connection.setblocking(False)
        self._connections[connection] = Framer(), address[0]
        self._selector.register(connection, selectors.EVENT_READ, self._receive)

    def _close_longest_idle(self) -> None:
        """Close the connection that has been silent for longest, and warn about that once per CROWDED_S."""
        if time.monotonic() >= self._next_warning_s:
            self._next_warning_s = time.monotonic() + CROWDED_S
            self._reports.doubt(
                f"over {CONNECTIONS} syslog connections: the most silent are closed, and may lose lines"
            )
        longest_idle = next(iter(self._connections))  # They are ordered by their last activity.
        self._disconnect(longest_idle)

    def _receive_datagrams(self, listener: socket.socket) -> None:
        """Queue up to READS datagrams, until the queue is full. BlockingIOError ends this when no more have arrived."""
        for _ in range(READS):
            message, address = listener.recvfrom(READ_BYTES)
            self._put(message, sys.intern(address[0]))
            if not self._has_room():
                return

    def _receive(self, connection: socket.socket) -> None:
        """Read from a TCP connection and queue its complete messages, or close it if the peer has left."""
        try:
            data = connection.recv(READ_BYTES)
        except (ConnectionError, TimeoutError):
            data = b""
        if not data:
            self._disconnect(connection)
            return

        # Reinserting the connection moves it to the end, which keeps the dictionary ordered by last activity.
        framer, peer = self._connections[connection] = self._connections.pop(connection)
        for message in framer.add(data):
            self._put(message, peer)

    def _disconnect(self, connection: socket.socket) -> None:
        """Close a TCP connection, and queue any unfinished message that it has left."""
        framer, peer = self._connections.pop(connection)
        for message in framer.add(b""):
            self._put(message, peer)
        self._selector.unregister(connection)
        connection.close()

    def _report_drops(self) -> None:
        """Report the UDP datagrams that the kernel has dropped since the last report."""
        dropped = 0
        for listener in self._listeners:
            with suppress(OSError):
                if listener.type == socket.SOCK_DGRAM:
                    # Linux's SO_MEMINFO returns an array of counters. The slice _DROPS is the total of dropped packets.
                    counters = listener.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _DROPS.stop)
                    dropped += int.from_bytes(counters[_DROPS], sys.byteorder)
        if dropped > self._dropped:
            self._reports.loss(f"{dropped - self._dropped} syslog datagrams are lost: the queue was full")
            self._dropped, self._report_at_s = dropped, time.monotonic() + REPORT_S


def _fields(peer: str) -> dict[str, str]:
    peer = peer.removeprefix("::ffff:")
    return {SERVICE: "syslog"} if peer in ("127.0.0.1", "::1") else {SERVICE: "syslog", HOST: peer}
