"""Tests of a server on virtual time, with scripted requests and monitor events instead of sockets."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import zmq

from common.protocol import codec
from common.protocol.requests_and_replies import Ping, State, Status
from common.rpc import server
from common.rpc.server import GARBAGE, GATHER_REFUSED_S, RECEIVE_FRAMES, REFUSED_LOG_S, SURPLUS, Server
from tests.support.virtual_time import in_virtual_time

READY = Status(service="test", state=State.READY)


class ScriptedSockets:
    """The socket and the monitor of a server, which read from lists."""

    def __init__(self, monkeypatch):
        self.requests, self.events, self.replies, self.readers = [], [], [], {}
        self.stop, self.shut_down = asyncio.Event(), Mock()
        monitor = Mock(queue=self.events, getsockopt=lambda _option: 2)
        router = Mock(queue=self.requests, getsockopt=lambda _option: 1, get_monitor_socket=lambda _events: monitor)
        router.getsockopt_string.return_value = "tcp://192.0.2.1:5002"
        self.context = Mock(socket=lambda _kind: router)
        frames = Mock(
            receive_frames=lambda _: self.requests.pop(0), send_frames=lambda _, reply: self.replies.append(reply)
        )
        monkeypatch.setattr(server, "zmq", SimpleNamespace(**vars(zmq) | {"Context": lambda: self.context}))
        monkeypatch.setattr(server, "sockets", frames)
        monkeypatch.setattr(server, "readable", lambda socket: bool(socket.queue))
        monkeypatch.setattr(server, "recv_monitor_message", lambda _monitor: self.events.pop(0))
        monkeypatch.setattr(server, "shut_down", self.shut_down)

    async def start(self, handler=None, **limits):
        loop = asyncio.get_running_loop()
        loop.add_reader, loop.remove_reader = self.readers.__setitem__, self.readers.pop
        self.server = Server("192.0.2.1:5002", handler or AsyncMock(return_value=READY), **limits)
        self.serving = asyncio.create_task(self.server.serve(self.stop))
        await asyncio.sleep(0.01)

    def add_requests(self, count):
        self.requests += [[b"peer%d" % number, b"", codec.encode(Ping())] for number in range(count)]

    def report(self, event, value=0):
        self.events.append({"event": event, "value": value})
        self.readers[2]()


@pytest.fixture
def scripted(monkeypatch):
    return ScriptedSockets(monkeypatch)


@in_virtual_time
async def test_a_backlog_is_received_before_any_of_it_is_answered(scripted):
    scripted.add_requests(2 * RECEIVE_FRAMES + 1)
    await scripted.start(lambda _request: asyncio.sleep(1, READY))
    assert [] == scripted.requests
    await asyncio.sleep(1)
    assert 2 * RECEIVE_FRAMES + 1 == len({reply[0] for reply in scripted.replies})
    assert READY == codec.decode_reply(scripted.replies[0][-1])


@pytest.mark.parametrize(("is_stopping", "replies"), [(False, 2), (True, 1)])
@in_virtual_time
async def test_after_a_reply_a_server_looks_for_waiting_requests_unless_it_stops(scripted, is_stopping, replies):
    """Sending a reply may clear the socket's signal that a request has arrived."""
    scripted.add_requests(1)
    await scripted.start(lambda _request: asyncio.sleep(1, READY))
    scripted.add_requests(1)
    if is_stopping:
        scripted.stop.set()
    await asyncio.sleep(3)
    assert replies == len(scripted.replies)
    assert is_stopping == bool(scripted.requests)


@in_virtual_time
async def test_a_stopped_server_leaves_nothing_behind(scripted):
    await scripted.start()
    scripted.stop.set()
    await scripted.serving
    assert {} == scripted.readers
    assert {asyncio.current_task()} == asyncio.all_tasks()
    scripted.context.term.assert_called_once_with()


@in_virtual_time
async def test_a_closed_connection_makes_room_for_the_next_one(scripted, logged):
    await scripted.start(connections=1)
    scripted.report(zmq.EVENT_ACCEPTED, 7)
    scripted.report(zmq.EVENT_DISCONNECTED, 7)
    scripted.report(zmq.EVENT_ACCEPTED, 8)
    scripted.report(zmq.EVENT_ACCEPTED, 9)
    scripted.shut_down.assert_called_once_with(9, 5002)
    await asyncio.sleep(2 * GATHER_REFUSED_S)
    assert 1 == logged[-1][SURPLUS]


@in_virtual_time
async def test_refused_connections_are_logged_rarely_with_the_numbers_since_the_last_line(scripted, logged):
    await scripted.start()
    logged.clear()
    scripted.report(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
    scripted.report(zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL, zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH)
    await asyncio.sleep(2 * GATHER_REFUSED_S)
    scripted.report(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
    scripted.report(zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL)
    await asyncio.sleep(REFUSED_LOG_S / 2)
    assert 1 == len(logged)
    await asyncio.sleep(3 * REFUSED_LOG_S)
    first, second = ({key: line[key] for key in scripted.server.refused if key in line} for line in logged)
    assert {"unknown key": 1, "no key": 1} == first
    assert {"unknown key": 1, GARBAGE: 1} == second
