"""Sends requests to one server over a bounded pool of ZeroMQ REQ sockets, each of which carries one at a time."""

import asyncio
import enum
import time
from collections import deque
from dataclasses import dataclass, field

import zmq

from common.errors import DisconnectedError, PeerError, TimedOutError, UnreachableError
from common.protocol.codec import Request
from common.protocol.requests_and_replies import Read, ReadSince, Tail
from common.rpc.client_socket import BROKEN, CONNECT_WAIT_S, Channel, Dialer

LANE_SOCKETS = 16  # sockets that each lane may occupy; a socket takes four descriptors
SHRINK_S = 1.7  # interval at which spare sockets are closed, out of step with status calls
SPARE_S = 0.5  # a socket is spare after this time without use; its heartbeats would only cost CPU
SECOND_SOCKET_S = 0.01  # wait before a second socket is opened: one is enough for the status calls of an idle facade
GROW_PAUSE_S = 0.1  # no socket is added for this time after one has failed: the server may be at its limit


class Lane(enum.IntEnum):
    """A class of requests with its own share of a pool, so that slow requests cannot starve quick ones."""

    CONTROL = 0  # posts, lookups, pings and everything else
    READ = 1
    SCAN = 2
    LONG_POLL = 3


def lane_of(request: Request) -> Lane:
    if isinstance(request, (Read, ReadSince)):
        return Lane.SCAN if request.search else Lane.READ
    if isinstance(request, Tail):
        return Lane.LONG_POLL
    return Lane.SCAN if request.SCANS else Lane.CONTROL


@dataclass(slots=True, eq=False)
class _PooledCall:
    frame: bytes
    lane: Lane
    reply: "asyncio.Future[bytes]"
    timer: asyncio.TimerHandle = field(init=False)
    channel: Channel | None = None  # None while the call is queued


class RequestPool:
    """The REQ sockets to one server. The pool grows while requests are queued, and shrinks when it is idle.

    While the server is down, one socket keeps reconnecting, and requests fail at once.

    Args:
        loop, dialer: the event loop and the connection settings of the transport.
        address: host:port of the server.

    Raises:
        UnreachableError: see ClientSocket.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, dialer: Dialer, address: str) -> None:
        self._loop = loop
        self._dialer = dialer
        self._address = address
        self._channels: list[Channel] = []  # idle, busy and connecting; empty only after `close`
        self._idle: dict[Channel, float] = {}  # with the time of the last use, the most recent one last
        self._busy: dict[Channel, _PooledCall] = {}
        self._queues = [deque[_PooledCall]() for _ in Lane]
        self._free_slots = [LANE_SOCKETS for _ in Lane]  # how many more sockets each lane may occupy
        self._calls = 0
        self._grow_pause: asyncio.TimerHandle | None = None
        self._shrinking: asyncio.TimerHandle | None = None
        self.server_key = dialer.key_of(address)
        self._open()

    @property
    def given_up(self) -> bool:
        """True if the pool must be replaced; see Channel.given_up."""
        return self._channels[0].given_up

    def send(self, frame: bytes, timeout_s: float, lane: Lane) -> "asyncio.Future[bytes]":
        """Send a frame as soon as a socket is free, and return the reply as a future.

        The timeout includes the wait for a socket. The future raises UnreachableError if the frame was not sent, and
        DisconnectedError or TimedOutError if it was.

        Raises:
            UnreachableError: there is no connection, or too many requests are unanswered; nothing was sent.
        """
        if self._channels[0].up is False:
            raise self._channels[0].unreachable
        if self._calls >= self._dialer.in_flight:
            raise UnreachableError(self._address, f"{self._calls} requests are unanswered")
        call = _PooledCall(frame, lane, self._loop.create_future())
        call.timer = self._loop.call_later(timeout_s, self._time_out, call, timeout_s)
        self._calls += 1
        self._queues[lane].append(call)
        if self._calls == 1 and self._idle:  # no other request competes for the socket
            self._transmit(call)
            return call.reply
        if not self._connected:
            self._loop.call_later(CONNECT_WAIT_S, self._fail_if_unconnected, call)
        self._dispatch()
        return call.reply

    def fail(self, error: PeerError) -> None:
        """Fail all requests: those that were sent with `error`, the others with UnreachableError."""
        self._fail_queued()
        for call in list(self._busy.values()):
            self._finish(call, error)

    def close(self) -> None:
        """Close all sockets; unanswered requests fail with DisconnectedError."""
        self.fail(DisconnectedError(self._address, "the connection was closed"))
        for timer in filter(None, (self._grow_pause, self._shrinking)):
            timer.cancel()
        for channel in list(self._channels):
            self._discard(channel)

    # Requests

    def _dispatch(self, *, has_waited: bool = False) -> None:
        """Send queued requests on idle sockets, and open more for the rest. `has_waited`: growth was just paused."""
        sockets_needed = 0
        for lane, queue in enumerate(self._queues):
            while queue and self._idle and self._free_slots[lane]:
                self._transmit(queue[0])
            if queue:
                sockets_needed += min(len(queue), self._free_slots[lane])
        if sockets_needed and self._connected and not self._grow_pause:
            if has_waited or len(self._channels) > 1:
                self._grow(len(self._busy) + sockets_needed)
            else:
                self._pause_growth(SECOND_SOCKET_S)

    def _transmit(self, call: _PooledCall) -> None:
        """Send the first call of a lane's queue on the most recently used idle socket."""
        if call.reply.cancelled():
            self._finish(call, b"")
            return
        self._queues[call.lane].popleft()
        self._free_slots[call.lane] -= 1
        call.channel, _ = self._idle.popitem()
        self._busy[call.channel] = call
        try:
            call.channel.send(call.frame)
        except UnreachableError as error:
            self._finish(call, error)

    def _finish(self, call: _PooledCall, outcome: bytes | PeerError) -> None:
        """Complete a call, and release its socket or its place in the queue."""
        call.timer.cancel()
        self._calls -= 1
        if call.channel:
            del self._busy[call.channel]
            self._idle[call.channel] = time.monotonic()
            self._free_slots[call.lane] += 1
        else:
            self._queues[call.lane].remove(call)
        if call.reply.cancelled():
            return
        if isinstance(outcome, bytes):
            call.reply.set_result(outcome)
        else:
            call.reply.set_exception(outcome)

    def _on_reply(self, channel: Channel, frames: list[bytes]) -> None:
        if call := self._busy.get(channel):  # else its request has timed out
            self._finish(call, frames[0])
            if self._calls:
                self._dispatch()

    def _time_out(self, call: _PooledCall, timeout_s: float) -> None:
        """Fail a call whose time is up. If it was still queued, the error says that it was never sent."""
        if call.channel:
            self._finish(call, TimedOutError(self._address, f"no reply in {timeout_s:.3g} s"))
            self._dispatch()
        else:
            self._finish(call, UnreachableError(self._address, f"no connection was available in {timeout_s:.3g} s"))

    def _fail_if_unconnected(self, call: _PooledCall) -> None:
        if not call.reply.done() and not self._connected:
            self._finish(call, self._channels[0].unreachable)

    def _fail_queued(self) -> None:
        for queue in self._queues:
            while queue:
                self._finish(queue[0], self._channels[0].unreachable)

    # Sockets

    @property
    def _connected(self) -> bool:
        return bool(self._idle or self._busy)

    def _open(self) -> None:
        channel = Channel(
            self._loop, self._dialer, zmq.REQ, self._address, on_reply=self._on_reply, on_change=self._on_change
        )
        self._channels.append(channel)

    def _on_change(self, channel: Channel) -> None:
        """Use a socket that has connected, or drop one that has broken. The last one is kept, and reconnects."""
        if channel.up:
            self._idle[channel] = time.monotonic()
        else:
            if call := self._busy.get(channel):
                self._finish(call, DisconnectedError(self._address, BROKEN))
            self._idle.pop(channel, None)
            if self._connected:
                self._discard(channel)
                self._pause_growth(GROW_PAUSE_S)
            else:  # the server is down
                for other in set(self._channels) - {channel}:
                    self._discard(other)
                self._fail_queued()
        self._dispatch()

    def _grow(self, size: int) -> None:
        """Open sockets until there are `size`, and start the timer that later closes the unused ones."""
        try:
            while len(self._channels) < size:
                self._open()
        except UnreachableError:  # out of descriptors: the requests share the existing sockets
            self._pause_growth(GROW_PAUSE_S)
        self._shrinking = self._shrinking or self._loop.call_later(SHRINK_S, self._shrink)

    def _pause_growth(self, seconds: float) -> None:
        def resume() -> None:
            self._grow_pause = None
            self._dispatch(has_waited=True)

        self._grow_pause = self._grow_pause or self._loop.call_later(seconds, resume)

    def _shrink(self) -> None:
        for channel, used_s in list(self._idle.items())[:-1]:
            if time.monotonic() - used_s >= SPARE_S:
                self._discard(channel)
        self._shrinking = self._loop.call_later(SHRINK_S, self._shrink) if len(self._channels) > 1 else None

    def _discard(self, channel: Channel) -> None:
        self._channels.remove(channel)
        self._idle.pop(channel, None)
        channel.close()
