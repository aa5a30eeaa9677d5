"""Tests of facade.server.server, on a real socket."""

import contextlib
import http.client
import select
import socket
import threading

import pytest

from common.config import Limits
from common.errors import FatalError
from common.hostport import split
from facade.greenlet_scheduler import Scheduler
from facade.server import waitress_server
from tests.support.facade import ManualScheduler
from tests.support.servers import get, hello, raw_response, respond, serving_http
from tests.support.waiting import eventually


def test_a_request_is_answered():
    """An ordinary request reaches the application, and no header names the server."""
    with (
        serving_http(hello) as running,
        contextlib.closing(http.client.HTTPConnection(running.address, timeout=10.0)) as connection,
    ):
        connection.request("GET", "/")
        response = connection.getresponse()
        assert 200 == response.status
        assert b"hello" == response.read()
        assert response.getheader("server") is None


def test_no_work_begins_early_for_a_post_with_a_request_id():
    """Its log lines would lack the id that the client searches for."""
    early = []
    with (
        serving_http(hello, on_lone_post=lambda: early.append(True)) as running,
        contextlib.closing(http.client.HTTPConnection(running.address, timeout=10.0)) as connection,
    ):
        for headers, calls in (({"X-Request-ID": "order-7"}, 0), ({"traceparent": "00-1-2-00"}, 0), ({}, 1)):
            connection.request("POST", "/v1/messages", b"hi", headers)
            connection.getresponse().read()
            assert calls == len(early)


@pytest.mark.slow
def test_requests_over_the_limit_are_refused_at_once_and_health_is_always_answered():
    """While two requests run and one waits, the next is 503, and /livez is answered.

    A client that does not read its answers is disconnected instead.
    """
    started, scheduler = threading.Semaphore(0), Scheduler()
    may_end = scheduler.event()

    def slow(environ, start_response):
        if environ["PATH_INFO"] == "/livez":
            return respond(start_response, "200 OK", b"x" * 9_000_000)
        started.release()
        may_end.wait()
        return hello(environ, start_response)

    with serving_http(slow, Limits(queued=1), scheduler) as running, contextlib.ExitStack() as stack:
        clients = [http.client.HTTPConnection(running.address, timeout=10.0) for _ in range(5)]
        for client in clients:
            stack.callback(client.close)
        for client in clients[:2]:
            client.request("GET", "/")
            assert started.acquire(timeout=5.0)
        for client in clients[2:4]:
            client.request("GET", "/")
        answered, _, _ = select.select([client.sock for client in clients[2:4]], [], [], 5.0)
        (refused,) = [client for client in clients[2:4] if client.sock in answered]
        refusal = refused.getresponse()
        clients[4].request("GET", "/livez")
        assert 200 == clients[4].getresponse().status
        silent = stack.enter_context(socket.create_connection(split(running.address), timeout=10.0))
        silent.sendall(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n" * 2)
        eventually(lambda: running.server.refused == 2)
        scheduler.loop.call_soon_threadsafe(may_end.set)
        statuses = [client.getresponse().status for client in clients[:4] if client is not refused]

    assert [200] * 3 == statuses
    assert 503 == refusal.status
    assert "1" == refusal.headers["retry-after"]


@pytest.mark.slow
def test_health_is_answered_beside_clients_that_do_not_read_it():
    """Clients that ask for health again and again and read nothing do not hold up others."""

    def large(_environ, start_response):
        start_response("200 OK", [("Content-Length", "500000")])
        return [b"x" * 500_000]

    with serving_http(large) as running, contextlib.ExitStack() as stack:
        for _ in range(4):
            silent = stack.enter_context(socket.create_connection(split(running.address), timeout=10.0))
            silent.sendall(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n" * 100 + b"nonsense\r\n\r\n")
            assert select.select([silent], [], [], 10.0)[0]
        for _ in range(20):
            status, _, _ = raw_response(running.address, b"GET /livez HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")
            assert 200 == status


def test_health_is_answered_beyond_the_limit_of_connections():
    """A connection beyond the limit gets /livez, or 503 for other paths, and is closed then."""
    scheduler = ManualScheduler()
    with serving_http(hello, Limits(connections=8), scheduler) as running, contextlib.ExitStack() as stack:
        for _ in range(8):
            stack.enter_context(socket.create_connection(split(running.address), timeout=10.0))
        answers = [
            raw_response(running.address, f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
            for path in ("/livez", "/facade")
        ]
        silent = stack.enter_context(socket.create_connection(split(running.address), timeout=10.0))

        eventually(
            lambda: silent.getsockname() in [connection.client for connection in tuple(running.server.connections)]
        )
        scheduler.now_s += 2.0
        assert b"" == silent.recv(1)  # without a request it is closed soon

    assert [200, 503] == [status for status, _, _ in answers]
    assert b"too many connections are open" in answers[1][2]


def test_accepted_requests_are_answered_before_the_server_stops():
    """A stopping server answers the requests that run, and those that wait."""
    started, scheduler = threading.Semaphore(0), Scheduler()
    may_end = scheduler.event()

    def slow(environ, start_response):
        started.release()
        may_end.wait()
        return hello(environ, start_response)

    with contextlib.ExitStack() as stack:
        with serving_http(slow, scheduler=scheduler, on_stop=may_end.set) as running:
            connections = [http.client.HTTPConnection(running.address, timeout=10.0) for _ in range(4)]
            for connection in connections:
                stack.callback(connection.close)
                connection.request("GET", "/")
            assert all(started.acquire(timeout=5.0) for _ in range(2))
            eventually(lambda: len(running.server.queue) == 2)
        assert [b"hello"] * 4 == [connection.getresponse().read() for connection in connections]


def test_reads_are_answered_while_writes_fill_the_server_and_its_queue():
    scheduler = Scheduler()
    may_end = scheduler.event()

    def slow_writes(environ, start_response):
        if environ["PATH_INFO"] == "/v1/ingest":
            may_end.wait()
        return hello(environ, start_response)

    with (
        contextlib.ExitStack() as stack,
        serving_http(slow_writes, Limits(queued=1), scheduler, on_stop=may_end.set, requests=4) as running,
    ):

        def send(method, path):
            connection = http.client.HTTPConnection(running.address, timeout=10.0)
            stack.callback(connection.close)
            connection.request(method, path)
            return connection

        for _ in range(5):
            send("POST", "/v1/ingest")
        eventually(lambda: running.server.queue)

        assert 503 == send("POST", "/v1/ingest").getresponse().status
        assert b"hello" == send("GET", "/v1/messages").getresponse().read()
        assert b"hello" == send("POST", "/v1/table").getresponse().read()


def test_idle_connections_make_room_while_there_are_too_many():
    """So clients that send nothing do not keep others out for long."""
    scheduler = ManualScheduler()
    with serving_http(hello, Limits(connections=8), scheduler) as running, contextlib.ExitStack() as stack:
        for _ in range(8):
            stack.enter_context(socket.create_connection(split(running.address), timeout=10.0))
        eventually(lambda: len(running.server.connections) == 8)
        scheduler.now_s += 6.0

        def answer():
            with socket.create_connection(split(running.address), timeout=10.0) as client:
                return get(client)

        assert b"too many connections" in answer()
        eventually(lambda: not running.server.connections)
        assert b"hello" == answer()


def test_an_untested_version_of_waitress_is_refused():
    """Its private parts are used, and may differ in another version."""
    waitress_server.refuse_untested("3.0.2")
    with pytest.raises(FatalError, match=r"waitress 3.1.0 is installed, and only 3.0.x was tested: run `make install`"):
        waitress_server.refuse_untested("3.1.0")
