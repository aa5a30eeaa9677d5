"""Tests of facade.server.waitress_server on loopback; tests/interface/http/test_servers.py has the HTTP contract."""

import http.client
import json
import socket
import threading
from contextlib import ExitStack

import pytest

from common.settings import Limits
from facade.feature_wiring import ROUTES
from facade.greenlet_scheduler import Scheduler
from facade.server.waitress_server import WaitressServer
from tests.support.waiting import eventually

GET = b"GET %s HTTP/1.1\r\nHost: x\r\n\r\n"
POST = b"POST /v1/messages HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n"


class Served:
    """A server with one thread. Its application echoes the body, at /hold only after `release` is set."""

    def __init__(self, stack, drain_s=60.0, **limits):
        self.stack = stack
        self.scheduler = Scheduler()
        self.stop = self.scheduler.event()
        self.release = self.scheduler.event()
        self.stopping = threading.Event()
        self.requests = []
        self.listening = socket.create_server(("127.0.0.1", 0))
        self.address = self.listening.getsockname()
        self.thread = threading.Thread(target=self.run, args=(drain_s, Limits(**limits)))
        self.thread.start()
        stack.callback(self.scheduler.close)
        stack.callback(self.thread.join)
        stack.callback(self.set, self.stop)
        stack.callback(self.set, self.release)

    def run(self, drain_s, limits):
        self.server = WaitressServer(
            self.scheduler, self.application, self.listening, routes=ROUTES, requests=1, limits=limits
        )
        self.server.run(self.stop, drain_s=drain_s, on_stop=self.stopping.set)

    def application(self, environ, start_response):
        self.requests.append(environ)
        if environ["PATH_INFO"] == "/hold":
            self.release.wait()
        start_response("200 OK", [])
        return [environ["wsgi.input"].read()]

    def set(self, event):
        self.scheduler.loop.call_soon_threadsafe(event.set)

    def send(self, data):
        connection = self.stack.enter_context(socket.create_connection(self.address, timeout=30.0))
        connection.sendall(data)
        return connection

    def hold(self):
        connection = self.send(GET % b"/hold")
        eventually(lambda: self.requests)
        return connection


def response_of(connection):
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        response.body = response.read()
        return response


@pytest.fixture
def stack():
    with ExitStack() as opened:
        yield opened


def test_waitress_answers_and_passes_on_the_headers_of_a_proxy(stack):
    served = Served(stack)
    response = response_of(served.send(b"GET / HTTP/1.1\r\nHost: x\r\nX-Forwarded-Proto: https\r\n\r\n"))

    assert "waitress" == response.headers["Server"]
    assert "https" == served.requests[0]["HTTP_X_FORWARDED_PROTO"]


@pytest.mark.parametrize(
    ("sent", "status", "words"),
    [
        (b"nonsense\r\n\r\n", 400, "not valid HTTP"),
        (GET % b"http://[", 400, "not valid HTTP"),
        (b"GET / HT", 408, "within 0.2 s"),
        (POST % 9 + b"half", 408, "bytes per second"),
        (POST % 1_025 + b"x" * 1_025, 413, "1024 bytes"),
        (POST % 1_000_000, 413, "1024 bytes"),
        (b"POST /api/1/envelope/ HTTP/1.1\r\nHost: x\r\nContent-Length: 2049\r\n\r\n", 413, "2048 bytes"),
    ],
    ids=["no HTTP", "bad URL", "slow head", "slow body", "large body", "announced body", "large envelope"],
)
def test_a_bad_request_gets_a_problem_document(stack, sent, status, words):
    served = Served(stack, batch_bytes=1_024, receive_s=0.2)
    response = response_of(served.send(sent))

    assert status == response.status
    assert words in json.loads(response.body)["detail"]
    assert [] == served.requests


@pytest.mark.parametrize("target", [b"/loki/api/v1/push", b"/v1/messages?msg_field=log"])
def test_a_slow_shipper_gets_a_status_after_which_it_retries(stack, target):
    served = Served(stack, receive_s=0.2)
    response = response_of(served.send(b"POST %s HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf" % target))

    assert 503 == response.status
    assert b"bytes per second" in response.body


def test_an_upload_earns_time_by_its_bytes(stack):
    served = Served(stack, receive_s=0.2, body_bytes_per_s=1)
    upload = served.send(POST % 101 + b"x" * 100)
    assert 408 == response_of(served.send(b"GET")).status  # so `receive_s` is over
    upload.sendall(b"x")

    assert b"x" * 101 == response_of(upload).body


def test_a_full_queue_refuses_requests_but_no_health_check(stack):
    served = Served(stack, queued=1)
    running = served.hold()
    queued = served.send(GET % b"/")
    eventually(lambda: served.server.queue)

    refusal = response_of(served.send(GET % b"/"))
    assert 503 == refusal.status
    assert "Retry-After" in refusal.headers
    assert 1 == served.server.refused
    assert 200 == response_of(served.send(GET % b"/livez")).status
    served.set(served.release)
    assert 200 == response_of(running).status
    assert 200 == response_of(queued).status


def test_idle_connections_make_room_at_the_limit(stack):
    served = Served(stack, connections=8, receive_s=0.2)
    idle = [served.send(b"") for _ in range(8)]

    assert 200 == response_of(served.send(GET % b"/")).status
    assert b"" == idle[0].recv(1)


def test_a_server_that_stops_answers_running_queued_arriving_and_unaccepted_requests(stack):
    served = Served(stack, connections=8, receive_s=60.0)
    running = served.hold()
    arriving = served.send(POST % 2 + b"h")
    waiting = [served.send(GET % b"/") for _ in range(10)]  # The kernel holds the last four.
    served.set(served.stop)
    assert served.stopping.wait(30.0)
    eventually(lambda: served.listening.fileno() == -1)

    served.thread.join(0.4)
    served.set(served.release)
    for response in map(response_of, [running, *waiting]):
        assert 200 == response.status
        assert "close" == response.headers["Connection"]
    served.thread.join(0.4)
    arriving.sendall(b"i")
    assert b"hi" == response_of(arriving).body


def test_a_stalled_client_cannot_keep_the_server_from_stopping(stack):
    served = Served(stack, drain_s=0.3, receive_s=60.0)
    served.send(POST % 2)
    served.set(served.stop)
    served.thread.join(30.0)

    assert not served.thread.is_alive()
