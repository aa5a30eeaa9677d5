"""Tests of facade.server.connection: one client on a real socket."""

import contextlib
import http.client
import json
import socket
import threading
from functools import partial

import psutil
import pytest

from common.config import Limits
from common.hostport import split
from facade.greenlet_scheduler import CONNECTION_CLOSED, Scheduler
from facade.server.connection import IDLE_S
from tests.support.facade import ManualScheduler
from tests.support.facades.connections import advance
from tests.support.servers import hello, respond, serving_http
from tests.support.waiting import eventually

pytestmark = pytest.mark.usefixtures("short_waits")
GET = b"GET /%b HTTP/1.1\r\nHost: x\r\n\r\n"


@pytest.fixture
def address():
    """The address of a server that answers every request."""
    with serving_http(hello) as running:
        yield running.address


def exchange(address, *sent, half_close=False):
    """All that a server sends until it closes the connection."""
    with socket.create_connection(split(address), timeout=10.0) as client:
        for part in sent:
            client.sendall(part)
        if half_close:
            client.shutdown(socket.SHUT_WR)
        return client.makefile("rb").read()


@pytest.mark.parametrize(
    ("sent", "status", "message"),
    [
        (b"nonsense\r\n\r\n", 400, "this is not valid HTTP: "),
        (b"GET / HTTP/1.0\r\nConnection: keep-alive\r\nNoColon\r\n\r\n", 400, "this is not valid HTTP: "),
        (
            b"POST / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 999999999\r\n\r\n",
            413,
            "the body is over the limit of 20971520 bytes",
        ),
    ],
)
def test_a_rejected_request_is_answered_with_a_problem_document(address, sent, status, message):
    """The response has the form of every error, and says once that the connection is closed."""
    head, _, body = exchange(address, sent).partition(b"\r\n\r\n")
    lines = head.decode().lower().split("\r\n")

    assert str(status) == lines[0].split()[1]
    assert "content-type: application/problem+json" in lines
    assert ["connection: close"] == [line for line in lines if line.startswith("connection:")]
    assert {"type", "title", "status", "detail", "message", "request_id", "traceparent"} == json.loads(body).keys()
    assert message in json.loads(body)["message"]


def test_nothing_follows_the_head_of_a_response_to_head(address):
    """Not the body of an error, and not even the end of a chunked body, which is no begin of the next response."""
    head, _, body = exchange(address, b"HEAD http://[::1 HTTP/1.1\r\nHost: x\r\n\r\n").partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 400 Bad Request")
    assert b"" == body

    def stream(_environ, start_response):
        start_response("200 OK", [])
        return iter(())

    asked = b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n" * 2 + b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
    with serving_http(stream) as running:
        *heads, body = exchange(running.address, asked, half_close=True).split(b"\r\n\r\n", 3)

    assert [True] * 3 == [head.endswith(b"Transfer-Encoding: chunked") for head in heads]
    assert b"0\r\n\r\n" == body


@pytest.mark.parametrize(
    "sent",
    [
        b"GET / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
        b"POST / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
        b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nConnection: close\r\n\r\n\n\r\n",
    ],
)
def test_a_request_in_pieces_of_one_byte_is_answered(address, sent):
    """In time, it is like any other; without a body there is nothing to continue, so the response comes at once."""
    received = exchange(address, *(bytes([byte]) for byte in sent))

    assert b"HTTP/1.1 200" == received[:12]
    assert b"hello" == received[-5:]


@pytest.mark.parametrize(
    ("sent", "answers", "closed"),
    [
        (GET % b"a", [b"HTTP/1.1 503"], False),
        (GET % b"a" * 2, [b"HTTP/1.1 503"] * 2, False),
        (b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n", [b"HTTP/1.1 503"], True),
        (b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n", [b"HTTP/1.1 503"], True),
        (b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n", [b"HTTP/1.0 503"], True),
        (b"nonsense\r\n\r\n", [b"HTTP/1.0 400"], True),
    ],
)
def test_a_request_that_is_refused_under_load_keeps_its_connection_if_it_can(sent, answers, *, closed):
    """The client gets a complete response, and may send the next request on the same connection."""
    started, scheduler = threading.Semaphore(0), Scheduler()
    may_end = scheduler.event()

    def slow(environ, start_response):
        started.release()
        may_end.wait()
        return hello(environ, start_response)

    with serving_http(slow, Limits(queued=1), scheduler) as running, contextlib.ExitStack() as stack:
        *others, connection = (
            stack.enter_context(socket.create_connection(split(running.address), timeout=10.0)) for _ in range(4)
        )
        for other in others:
            other.sendall(GET % b"held")
        assert all(started.acquire(timeout=5.0) for _ in range(2))
        eventually(lambda: len(running.server.queue) == 1)
        connection.sendall(sent)
        received = b""
        while received.count(b"HTTP/1.") < len(answers) or (closed and connection.recv(1, socket.MSG_PEEK)):
            received += connection.recv(65_536)
        scheduler.loop.call_soon_threadsafe(may_end.set)
        assert [b"HTTP/1.1 200"] * 3 == [other.recv(65_536)[:12] for other in others]
        if not closed:
            connection.sendall(GET % b"again")
            assert b"HTTP/1.1 200" == connection.recv(65_536)[:12]

    heads = [b"HTTP/1." + part[:5] for part in received.split(b"HTTP/1.")[1:]]
    assert answers == heads
    assert closed == (b"connection: close" in received.lower())
    assert not (sent.startswith(b"HEAD") and received.partition(b"\r\n\r\n")[2])


def test_a_body_that_breaks_off_does_not_look_complete():
    """If the application fails in the middle of a stream, the client notices."""

    def breaks(_environ, start_response):
        start_response("200 OK", [("Content-Type", "text/plain")])
        yield b"begin"
        raise ConnectionAbortedError("all nodes died")

    with (
        serving_http(breaks) as running,
        contextlib.closing(http.client.HTTPConnection(running.address, timeout=10.0)) as connection,
    ):
        connection.request("GET", "/")
        with pytest.raises(http.client.IncompleteRead):
            connection.getresponse().read()


@pytest.mark.parametrize("sends", [False, True])
def test_a_client_that_does_not_read_its_response_is_disconnected(sends):
    """Also if it sends a byte now and then. Two of them take both places; then a third is served."""

    def endless(environ, start_response):
        if environ["PATH_INFO"] == "/":
            yield from hello(environ, start_response)
            return
        start_response("200 OK", [])
        while True:
            yield b"x" * 100_000

    with serving_http(endless, Limits(stalled_s=0.25)) as running, contextlib.ExitStack() as stack:
        stalled = [stack.enter_context(socket.create_connection(split(running.address), 10.0)) for _ in range(2)]
        for client in stalled:
            client.sendall(GET % b"endless" + b"G")

        def are_cut():
            with contextlib.suppress(OSError):
                for client in stalled:
                    client.sendall(b"E")
                return False
            return True

        assert not sends or eventually(are_cut, timeout_s=10.0)
        assert exchange(running.address, GET % b"", half_close=True).endswith(b"hello")


def test_an_application_learns_that_its_client_has_left():
    """An event in the WSGI environment is set, so that the application does not have to poll."""
    started, left, scheduler = threading.Event(), threading.Event(), Scheduler()

    def wait(environ, start_response):
        started.set()
        if environ[CONNECTION_CLOSED].wait(5.0):
            left.set()
        return hello(environ, start_response)

    with serving_http(wait, scheduler=scheduler) as running:
        with socket.create_connection(split(running.address), timeout=10.0) as client:
            client.sendall(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
            assert started.wait(5.0)
        assert left.wait(3.0)


def echo(environ, start_response):
    """Answer with the path."""
    return respond(start_response, "200 OK", environ["PATH_INFO"].encode())


@pytest.mark.parametrize("count", [1, 2, 7, 300])
def test_a_client_that_half_closes_gets_an_answer_to_each_complete_request(count):
    """`nc -N` and many scripts send their requests, close their side, and read."""
    with serving_http(echo) as running:
        received = exchange(running.address, *(GET % b"%d" % number for number in range(count)), half_close=True)

    assert [f"/{number}" for number in range(count)] == [
        part.partition(b"\r\n\r\n")[2].decode() for part in received.split(b"HTTP/1.1 200 OK")[1:]
    ]


def test_a_slow_request_of_a_half_closed_client_is_answered():
    """The answer arrives although the client closed its side before the application was done."""

    def slow(environ, start_response):
        assert environ[CONNECTION_CLOSED].wait(5.0)  # is also set when the client will send nothing more
        return hello(environ, start_response)

    with serving_http(slow) as running:
        assert exchange(running.address, GET % b"", half_close=True).endswith(b"hello")


def test_an_incomplete_request_of_a_half_closed_client_is_not_awaited():
    """The requests before it are answered; then the connection is closed at once."""
    incomplete = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf"
    with serving_http(hello, scheduler=ManualScheduler()) as running:  # no deadline ever passes
        assert 1 == exchange(running.address, GET % b"" + incomplete, half_close=True).count(b"HTTP/1.1 ")


@pytest.mark.parametrize(
    "sent",
    [
        b"GET / HT",
        b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf",
        b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nha",
        b"\r\nGET",
        GET % b"" + b"GET",
    ],
)
def test_a_request_that_is_not_complete_in_time_is_408(sent):
    """The client reads which deadline it missed."""
    with serving_http(hello, Limits(receive_s=0.05)) as running:
        received = exchange(running.address, sent)

    assert b"HTTP/1.1 408 " in received or b"HTTP/1.0 408 " in received
    assert b"within 0.05 s, and the body at 1024 bytes per second" in received


@pytest.mark.sampled
@pytest.mark.parametrize("rest", [b"Ho", b"Host: x\r\nContent-Length: 9\r\n\r\nhalf"])
@pytest.mark.parametrize(
    "path", [b"/loki/api/v1/push", b"/v1/ingest?tz=UTC", b"/v1/logs", b"/elastic/a/_bulk", b"/v1/messages?msg_field=a"]
)
def test_a_late_request_of_a_shipper_is_503(path, rest):
    """Alloy, Docker's driver and Vector would drop their batch after a 408."""
    with serving_http(hello, Limits(receive_s=0.05)) as running:
        received = exchange(running.address, b"POST %b HTTP/1.1\r\n%b" % (path, rest))

    assert b"503" == received.split()[1]
    assert b"Retry-After" in received
    assert b"timed out" in received


@contextlib.contextmanager
def in_virtual_time(application, limits, scheduler=None):
    """A client's socket, and a function that advances the server's clock and has it check its deadlines."""
    scheduler = scheduler or ManualScheduler()

    with (
        serving_http(application, limits, scheduler) as running,
        socket.create_connection(split(running.address), timeout=10.0) as client,
    ):
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        eventually(lambda: running.server.connections)
        yield client, partial(advance, running)


@pytest.mark.parametrize("sent", [b"", b"\r\n", GET % b"", GET % b"" + b"\r\n"])
def test_an_idle_connection_stays_open_for_a_minute(sent):
    """Load balancers and browsers open connections for later, and use theirs again; a line end begins no request."""
    with in_virtual_time(hello, Limits()) as (client, pass_time):
        client.sendall(sent)
        assert not sent.strip() or b"hello" in client.recv(65_536)
        pass_time(61.0)
        client.sendall(GET % b"")
        assert b"hello" in client.recv(65_536)
        pass_time(IDLE_S + 1.0)
        assert b"" == client.recv(1)


def test_a_slow_body_is_received_as_long_as_it_keeps_the_minimum_rate():
    """A long upload over a slow line takes many times `receive_s`."""
    with in_virtual_time(hello, Limits(receive_s=2.0, body_bytes_per_s=1_024)) as (client, pass_time):
        client.sendall(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 8192\r\nConnection: close\r\n\r\n")
        for _ in range(8):
            pass_time(1.0)
            client.sendall(b"x" * 1_024)
        assert b"HTTP/1.1 200" == client.recv(12)


def test_a_request_behind_a_slow_one_has_its_full_time():
    """Its head came long before the response to the first one was done, so the client could not send its body."""
    scheduler = ManualScheduler()

    def slow(environ, start_response):
        scheduler.now_s += 10.0
        return hello(environ, start_response)

    with in_virtual_time(slow, Limits(receive_s=5.0), scheduler) as (client, pass_time):
        client.sendall(GET % b"" + b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\n\r\n")
        first = client.recv(65_536)
        pass_time(4.0)
        client.sendall(b"abc")
        assert [b"HTTP/1.1 200"] * 2 == [first[:12], client.recv(65_536)[:12]]


@pytest.mark.slow
def test_an_upload_that_breaks_off_leaves_no_file(address):
    """A large body is in a temporary file until the request ends, in whatever way."""
    files = psutil.Process().num_fds
    before = files()
    for _ in range(20):
        with socket.create_connection(split(address), timeout=10.0) as client:
            client.sendall(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9000000\r\n\r\n" + b"x" * 700_000)
    assert b"HTTP/1.1 200" in exchange(address, GET % b"", half_close=True)  # so all uploads have been accepted

    assert eventually(lambda: files() <= before + 2)


@pytest.mark.parametrize(
    ("head", "stays"), [(b"", True), (b"Connection: TE, close\r\n", False), (b"Connection: keep-alive, TE\r\n", True)]
)
def test_a_response_without_a_body_keeps_the_connection(head, stays):
    """Its end is clear; browsers ask before each request to another site in this way. A client may want it closed."""

    def nothing(_environ, start_response):
        start_response("204 No Content", [])
        return []

    with serving_http(nothing) as running, socket.create_connection(split(running.address), timeout=10.0) as client:
        for _ in range(2 if stays else 1):
            client.sendall(b"OPTIONS / HTTP/1.1\r\nHost: x\r\n%b\r\n" % head)
            assert client.recv(65_536).startswith(b"HTTP/1.1 204")
        if not stays:
            assert b"" == client.recv(1)


def test_an_oversized_otlp_request_is_answered_with_a_status(address):
    """Exporters read that, in the encoding of their request."""
    sent = b"POST /v1/logs HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-protobuf\r\nContent-Length: 99999999"
    head, _, body = exchange(address, sent, b"\r\n\r\n").partition(b"\r\n\r\n")

    assert head.startswith(b"HTTP/1.1 413")
    assert [b"Content-Type: application/x-protobuf"] == [line for line in head.split(b"\r\n") if b"t-Type:" in line]
    assert b"\x12\x2cthe body is over the limit of 20971520 bytes" == body


def test_an_oversized_bulk_request_is_answered_as_by_elasticsearch(address):
    """Also with an index in its path."""
    sent = b"POST /elastic/logs/_bulk HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999"

    assert "error" in json.loads(exchange(address, sent, b"\r\n\r\n").partition(b"\r\n\r\n")[2])
