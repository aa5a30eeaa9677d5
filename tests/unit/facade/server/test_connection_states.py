"""Tests of facade.server.connection without a socket: its queue of requests, its refusals and its deadlines."""

import json
import threading
from unittest.mock import Mock

import pytest

from facade.api.websocket_handshake import UPGRADE
from facade.client_disconnects import PEER
from facade.greenlet_scheduler import Scheduler
from facade.server import websocket
from facade.server.connection import IDLE_S, READ_BYTES, SPARE_S
from facade.server.parser import BODY_BYTES
from facade.server.response import ClientLeftError
from tests.support.facades.connections import GET, LIMITS, Client
from tests.support.servers import hello

UPLOAD = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 100000\r\n\r\n"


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


def test_the_application_gets_the_request_and_its_sender(client):
    client.server.application = Mock(wraps=hello)
    client.send(b"PUT //a%20b?c=d HTTP/1.1\r\nHost: x\r\nContent-Type: a/b\r\nContent-Length: 1\r\nX-Y: z\r\n\r\n!")
    client.connection.answer()
    environ = client.server.application.call_args.args[0]
    expected = {
        "REQUEST_METHOD": "PUT",
        "REQUEST_URI": "//a%20b?c=d",
        "PATH_INFO": "/a b",
        "QUERY_STRING": "c=d",
        "SERVER_PROTOCOL": "HTTP/1.1",
        "REMOTE_ADDR": "192.0.2.1",
        "REMOTE_PORT": "1",
        "CONTENT_TYPE": "a/b",
        "CONTENT_LENGTH": "1",
        "HTTP_X_Y": "z",
        "wsgi.url_scheme": "http",
        PEER: client.connection.peer,
    }
    assert {name: environ[name] for name in expected} == expected
    assert client.received.count(b"Content-Length") == 1
    assert b"\r\nDate: " in client.received
    assert b"Keep-Alive" not in client.received


def test_an_empty_chunk_does_not_end_a_stream(client):
    client.server.application = streaming(b"a", b"", b"b" * 16)
    client.send(GET)
    client.connection.answer()
    assert client.received.endswith(b"\r\n\r\n1\r\na\r\n10\r\n" + b"b" * 16 + b"\r\n0\r\n\r\n")


def test_a_rejection_has_the_request_id_the_security_headers_and_the_form_of_its_path(client):
    client.send(b"POST /facade HTTP/1.1\r\nHost: x\r\nX-Request-ID: mine\r\nContent-Length: 999999999\r\n\r\n")
    client.server.scheduler.all([client.connection.answer])
    head, _, body = client.received.partition(b"\r\n\r\n")
    lines = head.decode().lower().split("\r\n")
    assert "x-request-id: mine" in lines
    assert "x-content-type-options: nosniff" in lines
    assert f"content-length: {len(body)}" in lines
    assert json.loads(body)["status"] == "failure"


def test_a_quick_refusal_leaves_the_connection_ready_for_the_next_request(client):
    client.send(GET)
    assert client.connection.refuse_at_once("busy")
    assert client.received.startswith(b"HTTP/1.1 503")
    client.send(GET)
    assert client.server.start.call_count == 2


def test_a_lost_connection_is_forgotten_and_wakes_its_writer(client):
    client.send(UPLOAD)
    client.connection.pause_writing()
    client.transport.is_closing.return_value = True
    client.connection.connection_lost(None)
    client.server.closed.assert_called_once_with(client.connection)
    assert client.connection.closed.is_set()
    assert client.connection.peer.is_gone()
    assert not client.connection.busy
    with pytest.raises(ClientLeftError):
        client.connection.write_soon(b"late")


@pytest.mark.parametrize("is_large", [False, True])
def test_a_request_keeps_its_place_until_its_response_is_read_only_if_memory_is_short(client, is_large):
    scheduler = client.server.scheduler
    client.server.unread_is_large.return_value = is_large
    client.transport.write.side_effect = lambda _data: client.connection.pause_writing()
    client.send(GET)
    answered = scheduler.started(client.connection.answer)
    scheduler.sleep(0.0)
    assert answered.done() != is_large
    client.connection.resume_writing()
    scheduler.wait(answered, 5)


def test_a_spare_connection_must_send_its_request_at_once(client):
    client.connection.spare = True
    client.check_after(SPARE_S)
    client.transport.close.assert_not_called()
    client.check_after(1)
    client.transport.close.assert_called_once()


def test_a_crowded_server_closes_an_idle_connection_early(client):
    client.check_after(LIMITS.receive_s + 1)
    client.transport.close.assert_not_called()
    client.server.crowded = True
    client.check_after(0)
    client.transport.close.assert_called_once()


def test_a_read_is_larger_only_while_it_belongs_to_one_body(client):
    assert len(client.connection.get_buffer(-1)) == READ_BYTES
    client.send(UPLOAD.replace(b"100000", b"%d" % (2 * READ_BYTES)))
    assert len(client.connection.get_buffer(-1)) == 2 * READ_BYTES


LARGE_UPLOAD = UPLOAD.replace(b"100000", b"%d" % BODY_BYTES)


@pytest.mark.parametrize("end", ["close", "eof_received"])
def test_an_upload_that_ends_early_gives_back_its_memory(client, end):
    client.server.body_slots = slots = threading.Semaphore(1)
    client.send(LARGE_UPLOAD)
    assert not slots.acquire(blocking=False)
    getattr(client.connection, end)()
    assert slots.acquire(blocking=False)
    assert not client.connection.busy


def test_a_half_closed_connection_ends_after_its_last_response(client):
    client.send(GET)
    assert client.connection.eof_received()
    assert client.connection.closed.is_set()
    client.connection.answer()
    client.transport.close.assert_called_once()


@pytest.mark.parametrize("error", [ConnectionAbortedError, ClientLeftError, ZeroDivisionError])
def test_a_response_of_known_length_that_breaks_off_closes_the_connection(client, error):
    def application(_environ, start_response):
        start_response("200 OK", [("Content-Length", "9")])
        yield b"begin"
        raise error

    client.server.application = application
    client.send(GET * 2)
    client.connection.answer()
    client.transport.close.assert_called_once()
    assert not client.connection.requests


@pytest.mark.parametrize("header", [("X-Name", "a\r\nSet-Cookie: b"), ("X-Name", "a\nb"), ("X\rName", "a")])
def test_a_header_with_a_line_break_is_not_sent(client, header):
    def application(_environ, start_response):
        start_response("200 OK", [header])
        return [b"body"]

    client.server.application = application
    client.send(GET)
    client.connection.answer()
    assert b"" == client.received
    client.transport.close.assert_called_once()


@pytest.mark.parametrize("body", [b"short", b"far too long"])
def test_a_body_that_differs_from_its_length_closes_the_connection(client, body):
    def application(_environ, start_response):
        start_response("200 OK", [("Content-Length", "9")])
        return [body]

    client.server.application = application
    client.send(GET * 2)
    client.connection.answer()
    client.transport.close.assert_called_once()


def test_a_response_without_a_body_has_no_framing(client):
    def application(_environ, start_response):
        start_response("304 Not Modified", [("Content-Length", "4")])
        return [b"body"]

    client.server.application = application
    client.send(GET)
    client.connection.answer()
    assert client.received.endswith(b"GMT\r\n\r\n")


def test_a_response_waits_until_the_client_has_read_the_earlier_bytes(client):
    scheduler = client.server.scheduler
    client.transport.set_write_buffer_limits.assert_called_once_with(0)
    client.connection.pause_writing()
    written = scheduler.started(lambda: client.connection.write_soon(b"later"))
    scheduler.sleep(0.0)
    assert client.received == b""
    client.connection.resume_writing()
    scheduler.wait(written, 5)
    assert client.received == b"later"


def test_a_client_that_still_reads_a_response_is_not_idle(client):
    for client.transport.get_write_buffer_size.return_value in (200, 100):
        client.check_after(IDLE_S)
    client.transport.close.assert_not_called()


def test_a_client_that_expects_it_is_told_to_continue_at_once(client):
    client.send(UPLOAD.replace(b"Host", b"Expect: 100-Continue\r\nHost"))
    assert client.received == b"HTTP/1.1 100 Continue\r\n\r\n"
