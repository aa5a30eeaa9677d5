"""Tests of facade.server.websocket: the frames that a client gets."""

import threading
from unittest.mock import Mock

import pytest
from wsproto.connection import Connection, ConnectionType
from wsproto.events import CloseConnection, Ping, Pong, TextMessage
from wsproto.frame_protocol import CloseReason

from facade.server import websocket


class Channel:
    """A connection whose other end is a client in memory."""

    def __init__(self):
        self.closed = threading.Event()
        self.unread = False
        self.client = Connection(ConnectionType.CLIENT)
        self.socket = websocket.WebSocket(self)

    def write_soon(self, data):
        self.client.receive_data(data)

    def send(self, *events):
        self.socket.received(b"".join(map(self.client.send, events)))


@pytest.fixture
def channel(monkeypatch):
    monkeypatch.setattr(websocket, "CLOSE_S", 0)
    return Channel()


def test_an_empty_message_is_a_ping_and_the_end_tells_the_client_to_reconnect(channel):
    channel.socket.send_all([b"a", b""])
    text, ping, close = channel.client.events()
    assert TextMessage("a") == text
    assert isinstance(ping, Ping)
    assert CloseReason.GOING_AWAY == close.code


def test_an_aborted_stream_closes_with_its_reason(channel):
    def aborted():
        yield b"a"
        raise ConnectionAbortedError("no node")

    channel.socket.send_all(aborted())
    assert CloseConnection(CloseReason.INTERNAL_ERROR, "no node") == [*channel.client.events()][-1]


def test_a_close_of_the_client_is_confirmed_and_nothing_else_is_sent(channel):
    channel.send(CloseConnection(CloseReason.NORMAL_CLOSURE))
    channel.socket.send_all([b"a"])
    (close,) = channel.client.events()
    assert CloseReason.NORMAL_CLOSURE == close.code


def test_only_the_latest_ping_is_answered_and_none_of_a_client_that_does_not_read(channel):
    channel.send(Ping(b"1"), TextMessage("ignored"), Ping(b"2"))
    assert [Pong(b"2")] == [*channel.client.events()]
    channel.unread = True
    channel.send(Ping(b"3"))
    assert [] == [*channel.client.events()]


def test_a_message_of_the_client_gets_no_answer_and_neither_does_a_ping_after_the_end(channel):
    channel.send(TextMessage("ignored"))
    assert [*channel.client.events()] == []
    late_ping = channel.client.send(Ping(b"late"))
    channel.socket.send_all([])
    channel.socket.received(late_ping)
    assert [type(event) for event in channel.client.events()] == [CloseConnection]


def test_the_server_waits_for_the_confirmation_of_its_close(channel):
    channel.closed = Mock(threading.Event, **{"is_set.return_value": False})
    channel.socket.send_all([])
    channel.closed.wait.assert_called_once_with(websocket.CLOSE_S)


def test_a_ping_on_a_closed_connection_is_not_answered(channel):
    channel.closed.set()
    channel.send(Ping(b"late"))
    assert [*channel.client.events()] == []
