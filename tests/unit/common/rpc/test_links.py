"""Tests of a pool and a pipeline on virtual time, with channels that a test connects, answers and breaks."""

import asyncio
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.errors import DisconnectedError, TimedOutError, UnreachableError
from common.rpc import pipelined_requests, socket_pool
from common.rpc.client_socket import CONNECT_WAIT_S, Dialer
from common.rpc.socket_pool import GROW_PAUSE_S, LANE_SOCKETS, SHRINK_S, Lane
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

    monkeypatch.setattr(socket_pool, "Channel", open_channel)
    monkeypatch.setattr(pipelined_requests, "Channel", open_channel)
    monkeypatch.setattr(socket_pool, "time", SimpleNamespace(monotonic=lambda: asyncio.get_running_loop().time()))
    return opened


def new_pool():
    return socket_pool.RequestPool(asyncio.get_running_loop(), Dialer(None), ADDRESS)


def new_pipeline():
    loop = asyncio.get_running_loop()
    return pipelined_requests.Pipeline(loop, Dialer(None), ADDRESS, watch=lambda *_: None, replace=lambda _: None)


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


@in_virtual_time
async def test_a_pool_keeps_one_socket_while_its_server_is_down_and_works_when_it_is_back(channels):
    sockets = new_pool()
    sent, queued = (sockets.send(b"ping", 60.0, Lane.CONTROL) for _ in range(2))
    channels[0].change(up=True)
    await asyncio.sleep(0.05)
    channels[0].change(up=False)
    assert isinstance(sent.exception(), DisconnectedError)
    assert isinstance(queued.exception(), UnreachableError)
    assert [False, True] == [channel.is_closed for channel in channels]
    with pytest.raises(UnreachableError):
        sockets.send(b"down", 60.0, Lane.CONTROL)
    channels[0].change(up=True)
    reply = sockets.send(b"back", 60.0, Lane.CONTROL)
    channels[0].answer()
    assert b"back" == reply.result()


@in_virtual_time
async def test_a_pool_pauses_before_it_replaces_a_socket_that_was_refused(channels):
    sockets = new_pool()
    for _ in range(2):
        sockets.send(b"ping", 60.0, Lane.CONTROL)
    channels[0].change(up=True)
    await asyncio.sleep(0.05)
    channels[1].change(up=False)
    await asyncio.sleep(GROW_PAUSE_S / 2)
    assert [False, True] == [channel.is_closed for channel in channels]
    await asyncio.sleep(GROW_PAUSE_S)
    assert [False, True, False] == [channel.is_closed for channel in channels]


@in_virtual_time
async def test_a_socket_that_was_just_used_is_not_spare(channels):
    sockets = new_pool()
    for _ in range(2):
        sockets.send(b"ping", 60.0, Lane.CONTROL)
    await connect_all(channels)
    await asyncio.sleep(SHRINK_S - 0.2)
    for channel in channels:
        channel.answer()
    await asyncio.sleep(0.2)
    assert not any(channel.is_closed for channel in channels)


@in_virtual_time
async def test_a_timeout_frees_the_socket_for_the_next_request_and_tells_if_one_was_sent(channels):
    sockets = new_pool()
    sent, unsent, _ = (
        sockets.send(frame, seconds, Lane.CONTROL) for frame, seconds in ((b"a", 2), (b"b", 1), (b"c", 9))
    )
    channels[0].change(up=True)
    await asyncio.sleep(3)
    assert isinstance(sent.exception(), TimedOutError)
    assert isinstance(unsent.exception(), UnreachableError)
    assert [(b"a",), (b"c",)] == channels[0].sent


@in_virtual_time
async def test_a_pooled_request_waits_only_briefly_for_the_first_connection(channels):
    with pytest.raises(UnreachableError):
        await new_pool().send(b"post", 60.0, Lane.CONTROL)
    assert CONNECT_WAIT_S == asyncio.get_running_loop().time()
    channels[0].change(up=True)
    assert [] == channels[0].sent


@pytest.mark.parametrize("kind", ["pool", "pipeline"])
@in_virtual_time
async def test_a_request_that_the_socket_does_not_take_was_not_sent(channels, kind):
    reply = new_pool().send(b"post", 60.0, Lane.CONTROL) if kind == "pool" else new_pipeline().send(b"post", 60.0)
    channels[0].send = Mock(side_effect=channels[0].unreachable)
    channels[0].change(up=True)
    assert isinstance(reply.exception(), UnreachableError)


@pytest.mark.parametrize(("is_up", "error"), [(True, DisconnectedError), (False, UnreachableError)])
@in_virtual_time
async def test_closing_fails_each_request_by_whether_it_was_sent(channels, is_up, error):
    sockets, line = new_pool(), new_pipeline()
    replies = [sockets.send(b"post", 60.0, Lane.CONTROL), line.send(b"post", 60.0)]
    for channel in channels if is_up else ():
        channel.change(up=True)
    sockets.close()
    line.close()
    assert [error, error] == [type(reply.exception()) for reply in replies]
    assert all(channel.is_closed for channel in channels)


@in_virtual_time
async def test_a_second_reply_to_a_pipelined_request_is_ignored(channels):
    reply = new_pipeline().send(b"post", 60.0)
    channels[0].change(up=True)
    for _ in range(2):
        channels[0].answer()
    assert b"post" == reply.result()


@in_virtual_time
async def test_the_reply_to_a_cancelled_request_frees_its_socket(channels):
    sockets = new_pool()
    channels[0].change(up=True)
    cancelled, waiting = (sockets.send(frame, 60.0, Lane.CONTROL) for frame in (b"cancelled", b"next"))
    cancelled.cancel()
    for _ in range(2):
        channels[0].answer()
    assert b"next" == waiting.result()


@in_virtual_time
async def test_no_timer_of_a_finished_request_or_a_closed_pool_fails_later(channels):
    asyncio.get_running_loop().set_exception_handler(errors := Mock())
    sockets = new_pool()
    reply = sockets.send(b"ping", 1.0, Lane.CONTROL)
    channels[0].change(up=True)
    channels[0].answer()
    sockets.close()
    await asyncio.sleep(2)
    assert b"ping" == reply.result()
    errors.assert_not_called()


@in_virtual_time
async def test_a_pool_out_of_descriptors_grows_again_after_a_pause(channels, monkeypatch):
    sockets = new_pool()
    channels[0].change(up=True)
    for _ in range(2):
        sockets.send(b"ping", 60.0, Lane.CONTROL)
    with monkeypatch.context() as patched:
        patched.setattr(socket_pool, "Channel", Mock(side_effect=channels[0].unreachable))
        await asyncio.sleep(GROW_PAUSE_S / 2)
    sockets.send(b"ping", 60.0, Lane.CONTROL)
    await asyncio.sleep(GROW_PAUSE_S / 4)
    assert 1 == len(channels)
    await asyncio.sleep(GROW_PAUSE_S)
    assert 3 == len(channels)
