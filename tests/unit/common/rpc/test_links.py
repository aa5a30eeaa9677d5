"""Tests of a pool and a pipeline on virtual time, with channels that a test connects, answers and breaks."""

import asyncio
from types import SimpleNamespace

import pytest

from common.errors import DisconnectedError, TimedOutError, UnreachableError
from common.rpc import pipeline, pool
from common.rpc.channel import CONNECT_WAIT_S, Dialer
from common.rpc.pool import LANE_SOCKETS, SHRINK_S, Lane
from tests.support.virtual_time import in_virtual_time

ADDRESS = "node.test:5002"


class FakeChannel:
    """Records what is sent; it has no socket."""

    up = server_key = None
    is_closed = False

    def __init__(self, on_reply, on_change):
        self.sent = []
        self.unreachable = UnreachableError(ADDRESS, "no connection")
        self._on_reply, self._on_change = on_reply, on_change

    def change(self, *, up):
        self.up = up
        self._on_change(self)

    def answer(self):
        """Send the last request back."""
        self._on_reply(self, list(self.sent[-1]))

    def send(self, *frames):
        self.sent.append(frames)

    def has_reply(self):
        return False

    def close(self):
        self.is_closed = True


@pytest.fixture
def channels(monkeypatch):
    """All channels that were opened."""
    opened = []

    def open_channel(*_, on_reply, on_change, **_options):
        opened.append(FakeChannel(on_reply, on_change))
        return opened[-1]

    monkeypatch.setattr(pool, "Channel", open_channel)
    monkeypatch.setattr(pipeline, "Channel", open_channel)
    monkeypatch.setattr(pool, "time", SimpleNamespace(monotonic=lambda: asyncio.get_running_loop().time()))
    return opened


def new_pool():
    return pool.RequestPool(asyncio.get_running_loop(), Dialer(None), ADDRESS)


def new_pipeline():
    loop = asyncio.get_running_loop()
    return pipeline.Pipeline(loop, Dialer(None), ADDRESS, watch=lambda *_: None, replace=lambda _: None)


async def connect_all(channels):
    """Connect the first channel, and those that the pool opens for its queue."""
    for _ in range(2):
        for channel in [channel for channel in channels if channel.up is None]:
            channel.change(up=True)
        await asyncio.sleep(0.05)


@in_virtual_time
async def test_scans_leave_an_idle_socket_to_other_requests(channels):
    sockets = new_pool()
    for _ in range(LANE_SOCKETS + 1):
        sockets.send(b"scan", 60.0, Lane.SCAN)
    post = sockets.send(b"post", 60.0, Lane.CONTROL)
    await connect_all(channels)
    channels[0].answer()
    assert b"post" == post.result()
    assert LANE_SOCKETS == sum(channel.sent.count((b"scan",)) for channel in channels)
    channels[1].answer()
    assert LANE_SOCKETS + 1 == sum(channel.sent.count((b"scan",)) for channel in channels)


@in_virtual_time
async def test_spare_sockets_are_closed_except_busy_ones_and_the_last(channels):
    sockets = new_pool()
    replies = [sockets.send(b"ping", 60.0, Lane.CONTROL) for _ in range(3)]
    await connect_all(channels)
    channels[1].answer()
    channels[2].answer()
    await asyncio.sleep(SHRINK_S)
    assert [False, True, False] == [channel.is_closed for channel in channels]
    channels[0].answer()
    await asyncio.sleep(SHRINK_S)
    assert [False, True, True] == [channel.is_closed for channel in channels]
    assert [b"ping"] * 3 == await asyncio.gather(*replies)


@in_virtual_time
async def test_one_broken_socket_fails_only_its_own_request(channels):
    sockets = new_pool()
    broken, answered = (sockets.send(b"ping", 60.0, Lane.CONTROL) for _ in range(2))
    await connect_all(channels)
    channels[0].change(up=False)
    channels[1].answer()
    assert isinstance(broken.exception(), DisconnectedError)
    assert b"ping" == answered.result()
    assert not sockets.send(b"next", 60.0, Lane.CONTROL).done()


@in_virtual_time
async def test_a_request_that_was_sent_after_the_first_connection_has_its_whole_timeout(channels):
    reply = new_pool().send(b"post", 10 * CONNECT_WAIT_S, Lane.CONTROL)
    channels[0].change(up=True)
    with pytest.raises(TimedOutError):
        await reply


@pytest.mark.parametrize("timeout_s", [CONNECT_WAIT_S / 2, 60.0])
@in_virtual_time
async def test_a_pipelined_request_that_finds_no_connection_is_never_sent(channels, timeout_s):
    with pytest.raises(UnreachableError):
        await new_pipeline().send(b"post", timeout_s)
    assert asyncio.get_running_loop().time() <= CONNECT_WAIT_S
    channels[0].change(up=True)
    assert [] == channels[0].sent


@in_virtual_time
async def test_waiting_requests_are_sent_once_and_in_order_without_the_cancelled_ones(channels):
    line = new_pipeline()
    first, cancelled, last = (line.send(frame, 60.0) for frame in (b"first", b"cancelled", b"last"))
    cancelled.cancel()
    await asyncio.sleep(0)
    channels[0].change(up=True)
    await asyncio.sleep(2 * CONNECT_WAIT_S)
    assert [b"first", b"last"] == [frames[-1] for frames in channels[0].sent]
    channels[0].answer()
    channels[0].change(up=False)
    assert b"last" == last.result()
    assert isinstance(first.exception(), DisconnectedError)
