"""Sends many requests to one server in order over a ZeroMQ DEALER socket, without waiting for earlier replies.

Replication needs this, because its records must arrive in order.
"""

import asyncio
import struct
from collections.abc import Callable

import zmq

from common.errors import DisconnectedError, PeerError, TimedOutError, UnreachableError
from common.rpc.client_socket import BROKEN, CONNECT_WAIT_S, Channel, Dialer

_NUMBER = struct.Struct(">I")

Watcher = Callable[[str, bool], None]


class Pipeline:
    """A DEALER socket to one server, for requests that do not wait for earlier replies.

    Each request carries a number, which the server returns with the reply. It must be created and used in one loop.

    Args:
        loop, dialer: the event loop and the connection settings of the transport.
        address: host:port of the server.
        watch: called with (address, True) when the connection is established, with (address, False) when it is lost.
        replace: called with the address when `given_up` has become true.

    Attributes:
        up: True while there is a connection; None until the first attempt to connect has ended.

    Raises:
        UnreachableError: the address is invalid, or there are too many sockets.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        dialer: Dialer,
        address: str,
        *,
        watch: Watcher,
        replace: Callable[[str], None],
    ) -> None:
        self._loop = loop
        self._address = address
        self._watch = watch
        self._in_flight = dialer.in_flight
        self._last_number = 0
        self._waiting: dict[int, asyncio.Future[bytes]] = {}
        self._unsent: dict[int, bytes] = {}
        self._channel = Channel(
            loop,
            dialer,
            zmq.DEALER,
            address,
            on_reply=self._on_reply,
            on_change=self._on_change,
            on_give_up=lambda: replace(address),
        )
        self.server_key = self._channel.server_key
        self.up: bool | None = None

    def send(self, frame: bytes, timeout_s: float) -> "asyncio.Future[bytes]":
        """Send a frame, at once or when the first connection is established, and return the reply as a future.

        Frames are sent in the order of the calls. The future raises UnreachableError if the frame was not sent, and
        DisconnectedError or TimedOutError if it was.

        Raises:
            UnreachableError: there is no connection, or too many requests are unanswered; nothing was sent.
        """
        if self.up is False:
            raise self._channel.unreachable
        if len(self._waiting) >= self._in_flight:
            raise UnreachableError(self._address, f"{self._in_flight} requests are unanswered")

        # Number the request, wrapping around at 32 bits. While the first connection is pending, hold the frame back.
        self._last_number = (self._last_number + 1) % 2**32
        number = self._last_number
        if self.up:
            self._transmit(number, frame)
        else:
            self._unsent[number] = frame
            self._loop.call_later(CONNECT_WAIT_S, self._fail_unsent, number)
        self._waiting[number] = reply = self._loop.create_future()
        timer = self._loop.call_later(timeout_s, self._time_out, number, timeout_s)

        def forget(_reply: "asyncio.Future[bytes]") -> None:
            timer.cancel()
            self._waiting.pop(number, None)
            self._unsent.pop(number, None)

        reply.add_done_callback(forget)
        return reply

    @property
    def given_up(self) -> bool:
        """True if the pipeline must be replaced; see Channel.given_up."""
        return self._channel.given_up

    def fail(self, error: PeerError) -> None:
        """Fail all requests: those that were sent with `error`, the others with UnreachableError."""
        for number in list(self._unsent):
            self._fail_unsent(number)
        for number in list(self._waiting):
            self._fail(number, error)

    def close(self) -> None:
        """Close the socket; unanswered requests fail with DisconnectedError."""
        self.fail(DisconnectedError(self._address, "the connection was closed"))
        self._channel.close()

    def _transmit(self, number: int, frame: bytes) -> None:
        """Send a request under its number, and make sure that no reply that has arrived is overlooked."""
        try:
            self._channel.send(_NUMBER.pack(number), b"", frame)
        finally:
            if self._channel.has_reply():  # the descriptor is edge-triggered, and a send may clear its edge
                self._loop.call_soon(self._channel.take_replies)

    def _fail_unsent(self, number: int) -> None:
        """Fail a request that still waits for the first connection."""
        if self._unsent.pop(number, None) is not None:
            self._fail(number, self._channel.unreachable)

    def _fail(self, number: int, error: PeerError) -> None:
        reply = self._waiting.get(number)
        if reply and not reply.done():
            reply.set_exception(error)

    def _time_out(self, number: int, timeout_s: float) -> None:
        self._fail_unsent(number)
        self._fail(number, TimedOutError(self._address, f"no reply in {timeout_s:.3g} s"))

    def _on_reply(self, _channel: Channel, frames: list[bytes]) -> None:
        """Complete the request whose number a reply carries. Malformed and late replies are ignored."""
        if len(frames) == 3 and len(frames[0]) == _NUMBER.size:  # noqa: PLR2004 (number, delimiter, frame)
            reply = self._waiting.get(_NUMBER.unpack(frames[0])[0])
            if reply and not reply.done():
                reply.set_result(frames[2])

    def _on_change(self, channel: Channel) -> None:
        """Send the queued requests when the connection comes up, or fail all when it breaks, and tell the watcher."""
        self.up = bool(channel.up)
        if self.up:
            self._transmit_unsent()
        else:
            self.fail(DisconnectedError(self._address, BROKEN))
        self._watch(self._address, self.up)

    def _transmit_unsent(self) -> None:
        """Send the requests that waited for the first connection."""
        for number, frame in tuple(self._unsent.items()):
            try:
                self._transmit(number, frame)
            except UnreachableError as error:
                self._fail(number, error)
        self._unsent.clear()
