"""Tests of facade.server.connection without a socket: its queue of requests, its refusals and its deadlines."""

from unittest.mock import Mock

import pytest

from common.config import Limits
from facade.api.websocket import UPGRADE
from facade.scheduler import Scheduler
from facade.server import websocket
from facade.server.connection import IDLE_S, READ_BYTES, Connection
from tests.support.servers import hello
from tests.support.waiting import ManualClock

GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
UPLOAD = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n"
LIMITS = Limits()


class Client:
    """One connection whose server and transport are mocks. A request is answered when a test says so."""

    def __init__(self, scheduler):
        self.clock = ManualClock()
        self.server = Mock(scheduler=scheduler, application=hello, accepting=True, crowded=False, body_slots=None)
        self.server.received = memoryview(bytearray(4 * READ_BYTES))
        self.server.opened.return_value = False
        self.transport = Mock(**{"is_closing.return_value": False, "get_write_buffer_size.return_value": 0})
        extras = {"peername": ("192.0.2.1", 1), "socket": Mock(**{"fileno.side_effect": OSError})}
        self.transport.get_extra_info = extras.get
        self.connection = Connection(self.server, LIMITS, clock=self.clock)
        self.connection.connection_made(self.transport)

    def send(self, data):
        self.server.received[: len(data)] = data
        self.connection.buffer_updated(len(data))

    def check_after(self, seconds):
        self.clock.now_s += seconds
        self.connection.check()

    @property
    def received(self):
        return b"".join(call.args[0] for call in self.transport.write.call_args_list)


@pytest.fixture
def client():
    scheduler = Scheduler()
    yield Client(scheduler)
    scheduler.close()


@pytest.mark.parametrize(("sent", "is_busy"), [(b"", False), (b"GET / HT", True), (GET, True)])
def test_a_connection_is_busy_from_the_first_byte_of_a_request(client, sent, is_busy):
    """A stopping server waits for busy connections."""
    client.send(sent)
    assert is_busy == client.connection.busy


def test_a_connection_is_busy_until_its_response_is_sent(client):
    client.connection.pause_writing()
    assert client.connection.busy
    client.connection.resume_writing()
    assert not client.connection.busy


@pytest.mark.parametrize("obstacle", ["queued request", "arriving request", "stopping server", "unread response"])
def test_a_quick_refusal_is_sent_only_if_nothing_else_is_under_way(client, obstacle):
    client.send(GET + {"queued request": GET, "arriving request": b"GET"}.get(obstacle, b""))
    client.server.accepting = obstacle != "stopping server"
    if obstacle == "unread response":
        client.connection.pause_writing()
    assert not client.connection.refuse_at_once("busy")
    assert b"" == client.received


def test_reading_pauses_while_requests_pile_up(client):
    client.send(GET * 2)
    client.transport.pause_reading.assert_called_once()
    client.transport.resume_reading.assert_not_called()
    client.connection.answer()
    client.transport.resume_reading.assert_called_once()


def test_a_client_is_told_to_continue_only_after_the_earlier_response(client):
    client.send(GET + UPLOAD.replace(b"Host", b"Expect: 100-continue\r\nHost"))
    assert b"" == client.received
    client.connection.answer()
    client.send(b"x")
    assert client.received.endswith(b"helloHTTP/1.1 100 Continue\r\n\r\n")


def test_a_stopping_server_closes_a_connection_after_its_response(client):
    client.send(GET)
    client.server.accepting = False
    client.connection.answer()
    assert b"Connection: close" in client.received
    client.transport.close.assert_called_once()


def test_the_request_of_a_client_that_has_left_is_not_run(client):
    client.server.application = Mock()
    client.send(GET)
    client.transport.is_closing.return_value = True
    client.connection.answer()
    client.server.application.assert_not_called()


def streaming(*chunks):
    def application(_environ, start_response):
        start_response("200 OK", [])
        for chunk in chunks:
            if isinstance(chunk, Exception):
                raise chunk
            yield chunk

    return application


def test_a_defect_in_a_stream_closes_the_connection_without_the_last_chunk(client):
    client.server.application = streaming(b"begin", ZeroDivisionError())
    client.send(GET)
    client.connection.answer()
    assert client.received.endswith(b"5\r\nbegin\r\n")
    client.transport.close.assert_called_once()


def test_a_stream_to_a_client_of_http_1_0_has_no_chunks(client):
    client.server.application = streaming(b"text")
    client.send(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
    client.connection.answer()
    assert client.received.endswith(b"\r\n\r\ntext")
    client.transport.close.assert_called_once()


def test_a_client_of_http_1_0_can_keep_its_connection(client):
    client.send(b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
    client.connection.answer()
    assert b"Connection: Keep-Alive" in client.received
    client.transport.close.assert_not_called()


def test_a_websocket_gets_the_messages_and_then_ends_its_stream_and_connection(client, monkeypatch):
    monkeypatch.setattr(websocket, "CLOSE_S", 0)
    messages = Mock(__iter__=lambda _: iter([b"text"]))

    def upgrade(environ, start_response):
        environ[UPGRADE](messages)
        start_response("101 Switching Protocols", [])
        return []

    client.server.application = upgrade
    client.send(GET)
    client.connection.answer()
    head, _, frames = client.received.partition(b"\r\n\r\n")
    assert b"Upgrade: websocket" in head
    assert frames.startswith(b"\x81\x04text")
    messages.close.assert_called_once()
    client.transport.close.assert_called_once()
    client.send(b"\x88\x80\0\0\0\0")  # a close frame
    assert client.connection.closed.is_set()


def test_a_slow_reader_is_disconnected_only_when_it_makes_no_progress(client):
    client.send(GET)
    for client.transport.get_write_buffer_size.return_value in (300, 200, 100, 100):
        client.check_after(LIMITS.stalled_s)
    client.transport.abort.assert_not_called()
    client.check_after(1)
    client.transport.abort.assert_called_once()


def test_a_long_request_is_not_idle_and_neither_is_its_connection_afterwards(client):
    client.send(GET)
    client.check_after(2 * IDLE_S)
    client.connection.answer()
    client.check_after(IDLE_S)
    client.transport.close.assert_not_called()


def test_a_crowded_server_lets_an_upload_pause_within_its_rate(client):
    client.server.crowded = True
    client.send(UPLOAD + bytes(10 * LIMITS.body_bytes_per_s))
    client.check_after(LIMITS.receive_s + 10)
    client.transport.close.assert_not_called()
    assert not client.connection.requests
    client.check_after(1)
    assert 408 == client.connection.requests[0].error.code


def test_the_time_for_a_request_begins_with_its_first_byte(client):
    client.check_after(60)
    client.send(b"GET / HT")
    client.check_after(LIMITS.receive_s)
    assert not client.connection.requests
