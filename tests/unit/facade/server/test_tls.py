"""Tests of facade.server.tls: clients on real sockets."""

import asyncio
import contextlib
import hashlib
import socket
import ssl
import subprocess
import threading
import time
from functools import partial

import pytest

from common.config import Limits
from common.hostport import split
from facade.greenlet_scheduler import CONNECTION_CLOSED, PACE_S, Scheduler
from facade.server.certificate import load
from facade.server.tls import HandshakeQueue
from scripts.client import Client, RefusedError
from scripts.client.errors import Error, HttpsRequiredError
from scripts.shared.certificate_pinning import unverified_context
from tests.support.certificates import issue
from tests.support.facade import ManualScheduler
from tests.support.facades.connections import Records, advance
from tests.support.receiver import Receiver
from tests.support.servers import get, hello, raw_response, respond, serving_http
from tests.support.waiting import becomes, eventually

pytestmark = [pytest.mark.needs("openssl"), pytest.mark.usefixtures("short_waits")]
GET = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"


@pytest.fixture(scope="module")
def pair(tmp_path_factory):
    """A self-signed certificate."""
    return issue(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def serving(pair):
    """Like `serving_http`, with TLS."""
    context = load(pair.certificate, pair.key).context
    return partial(serving_http, tls=lambda: context)


def tcp(running):
    """A connection without TLS."""
    return socket.create_connection(split(running.address), timeout=30.0)


def connect(running, version=ssl.TLSVersion.TLSv1_3):
    """A connection after its handshake, for which an end without close_notify is an error."""
    context = unverified_context()
    context.maximum_version = version
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    return context.wrap_socket(tcp(running), suppress_ragged_eofs=False)


@pytest.mark.parametrize(
    "version", [pytest.param(ssl.TLSVersion.TLSv1_2, marks=pytest.mark.slow), ssl.TLSVersion.TLSv1_3]
)
def test_large_bodies_and_pipelined_requests_arrive_whole(serving, version):
    """In both directions, after 100 Continue. The server ends with close_notify."""
    body = hashlib.shake_128().digest(5_000_000)

    def echo(environ, start_response):
        return respond(start_response, "200 OK", environ["wsgi.input"].read() or environ["wsgi.url_scheme"].encode())

    with serving(echo) as running, connect(running, version) as client:
        client.sendall(b"POST / HTTP/1.1\r\nHost: x\r\nExpect: 100-continue\r\nContent-Length: 5000000\r\n\r\n")
        assert b"HTTP/1.1 100" in client.recv(100)
        client.sendall(body + GET * 99 + b"GET / HTTP/1.0\r\n\r\n")
        with client.makefile("rb") as file:
            first, *others = (part.partition(b"\r\n\r\n")[2] for part in file.read().split(b"HTTP/1.")[1:])

    assert first == body
    assert [b"https"] * 100 == others


@pytest.mark.slow
def test_older_versions_of_tls_get_an_alert(serving):
    """So the client can say what is wrong."""
    with serving(hello) as running:
        command = ["openssl", "s_client", "-connect", running.address, "-tls1_1", "-cipher", "ALL:@SECLEVEL=0"]
        ended = subprocess.run(command, input="", capture_output=True, text=True, check=False, timeout=60)

    assert 1 == ended.returncode
    assert "alert protocol version" in ended.stderr


@pytest.mark.parametrize(
    "sent",
    [GET, b"POST /v1/messages HTTP/1.1\r\nHost: x\r\nContent-Length: 900000\r\n\r\n" + b"x" * 900_000, b"\0\r\n\r\n"],
    ids=["get", "upload", "nonsense"],
)
def test_plain_http_is_told_to_use_https(serving, sent):
    """The application never sees the request."""
    with serving(lambda *_: pytest.fail("not encrypted")) as running:
        status, _, body = raw_response(running.address, sent)

    assert 400 == status
    assert b"https://" in body


def test_a_client_tells_the_mistakes_with_tls_apart(serving):
    with serving(hello) as running, Receiver() as plain:
        errors = []
        for url in (f"http://{running.address}", f"https://{running.address}", f"https://127.0.0.1:{plain.port}"):
            with Client(url, retry_s=0) as client, pytest.raises(Error) as raised:
                client.send("text")
            errors.append(raised.value)

    assert isinstance(errors[0].__cause__, HttpsRequiredError)
    assert "FACADE_CA_FILE" in str(errors[1])
    assert "use http://" in str(errors[2])
    assert not any(error.may_be_stored for error in errors)


@pytest.mark.slow
def test_a_client_learns_that_its_body_is_too_large(serving, pair):
    """The server refuses it while the client still sends."""
    limits = Limits(message_bytes=1_024, body_bytes=1_024, batch_bytes=1_024)
    with (
        serving(hello, limits) as running,
        Client(f"https://{running.address}", ca_file=pair.certificate, retry_s=0) as client,
        pytest.raises(RefusedError, match="over the limit"),
    ):
        client.send("x" * 15_000_000)


def test_a_refused_upload_is_discarded_for_a_limited_time(serving):
    """A client cannot keep its connection by sending on."""
    with serving(hello, scheduler=ManualScheduler()) as running, connect(running) as client:
        client.sendall(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 999999999\r\n\r\n")
        assert b"HTTP/1.1 413" in client.recv(65_536)
        advance(running, 4.0)
        client.sendall(GET * 10_000)
        advance(running, 2.0)
        eventually(lambda: not running.server.connections)


def test_a_damaged_record_ends_only_its_connection(serving, logged):
    """It is no defect of the server."""
    with serving(hello) as running, tcp(running) as raw, connect(running) as other:
        client = Records(raw)
        raw.sendall(client.encrypted(GET)[:-4] + b"oops")
        with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
            client.read()
        assert b"hello" == get(other)

    assert ["TLS connection failed"] == [line["event"] for line in logged]


@pytest.mark.sampled
@pytest.mark.parametrize("sent_bytes", [0, 1, 100, None])
def test_a_handshake_has_the_time_of_a_request_head(serving, sent_bytes):
    """Silent clients, and those that send slowly or stop halfway, are disconnected; an idle one may stay."""
    with serving(hello, scheduler=ManualScheduler()) as running, connect(running) as idle, tcp(running) as slow:
        eventually(lambda: len(running.server.connections) == 2)
        advance(running, 4.0)
        slow.sendall(Records(slow).hello()[:sent_bytes])
        advance(running, 0.5)
        assert 2 == len(running.server.connections)
        advance(running, 1.0)
        eventually(lambda: len(running.server.connections) == 1)
        advance(running, 55.0)
        assert b"hello" == get(idle)


def test_an_incomplete_record_has_the_deadline_of_a_request(serving):
    """An upload at the minimum rate succeeds, although its first record takes longer than `receive_s`."""
    with serving(hello, scheduler=ManualScheduler()) as running, tcp(running) as raw:
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client = Records(raw)
        upload = client.encrypted(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 40000\r\n\r\n" + b"x" * 40_000)
        for start in range(0, len(upload), 1_100):
            raw.sendall(upload[start : start + 1_100])
            advance(running, 1.0)
        assert client.read().endswith(b"hello")

        raw.sendall(client.encrypted(GET)[:10])
        advance(running, 6.0)
        assert b"" == client.read()


@pytest.mark.slow
def test_handshakes_count_as_connections(serving):
    """Above the limit, only health is served."""
    with serving(hello, Limits(connections=8), ManualScheduler()) as running, contextlib.ExitStack() as stack:
        for _ in range(8):
            stack.enter_context(tcp(running)).sendall(b"\x16")
        eventually(lambda: len(running.server.connections) == 8)
        assert b"too many connections" in get(stack.enter_context(connect(running)))
        (health := stack.enter_context(connect(running))).sendall(GET.replace(b"/", b"/livez", 1))
        assert health.recv(1_000).endswith(b"hello")
        advance(running, 6.0)
        eventually(lambda: not running.server.connections)


async def test_many_handshakes_leave_turns_for_requests():
    """They run in order, and the loop does other work between them."""
    loop, done = asyncio.get_running_loop(), []
    queue = HandshakeQueue(loop)
    for number in range(5):
        queue.add(lambda number=number: (time.sleep(PACE_S), done.append(number)))
    loop.call_soon(done.append, "request")

    async def handshakes():
        return [item for item in done if item != "request"]

    await becomes([0, 1, 2, 3, 4], handshakes)
    assert done.index("request") <= 1


def test_a_stream_waits_for_its_reader_and_ends_if_nothing_is_read(serving):
    """Only the kernel's buffers are filled meanwhile."""
    made, ended = [], threading.Event()

    def endless(_environ, start_response):
        start_response("200 OK", [])
        try:
            while True:
                made.append(100_000)
                yield b"x" * 100_000
        finally:
            ended.set()

    with serving(endless, Limits(stalled_s=0.3)) as running, connect(running) as client:
        client.sendall(GET)
        assert ended.wait(30.0)

    assert 100_000 < sum(made) < 50_000_000


@pytest.mark.parametrize("notifies", [True, False])
def test_a_half_closed_client_gets_its_response(serving, notifies):
    """With close_notify or without, the application learns that nothing more will arrive."""

    def slow(environ, start_response):
        assert environ[CONNECTION_CLOSED].wait(30.0)
        return hello(environ, start_response)

    with serving(slow) as running, tcp(running) as raw:
        client = Records(raw)
        raw.sendall(client.encrypted(GET))
        if notifies:
            with contextlib.suppress(ssl.SSLWantReadError):
                client.tls.unwrap()
            raw.sendall(client.outgoing.read())
        else:
            raw.shutdown(socket.SHUT_WR)
        assert client.read().endswith(b"hello")
        eventually(lambda: not running.server.connections)


def test_a_stopping_server_waits_for_a_handshake(serving, monkeypatch):
    """The request that follows it is answered."""
    monkeypatch.setattr("facade.server.server.QUIET_S", 0.3)  # A busy machine may stall for longer than the short wait.
    stopping, replies = threading.Event(), []

    def finish(raw, client):
        stopping.wait(30.0)
        time.sleep(0.5)  # longer than a server without work would stay
        raw.sendall(client.encrypted(GET))
        replies.append(client.read())

    with contextlib.ExitStack() as stack:
        with serving(hello, Limits(receive_s=60.0), Scheduler(), on_stop=stopping.set) as running:
            client = Records(raw := stack.enter_context(tcp(running)))
            raw.sendall(client.hello())
            assert raw.recv(1, socket.MSG_PEEK)  # The server has begun the handshake.
            (thread := threading.Thread(target=finish, args=(raw, client))).start()
        thread.join()

    assert [True] == [reply.endswith(b"hello") for reply in replies]


def test_a_client_that_says_goodbye_without_a_request_is_closed_at_once(serving):
    with serving(hello, scheduler=ManualScheduler()) as running, connect(running) as client:
        client.unwrap()
        eventually(lambda: not running.server.connections)


def test_a_connection_is_busy_during_a_record_or_a_request_and_not_between_requests(serving):
    """A stopping server waits for busy connections."""
    with serving(hello, scheduler=ManualScheduler()) as running, tcp(running) as raw:
        raw.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client = Records(raw)
        raw.sendall(client.encrypted(GET))
        client.read()
        (connection,) = running.server.connections
        eventually(lambda: not connection.busy)
        record = client.encrypted(GET[:5])
        for part in (record[:10], record[10:]):
            raw.sendall(part)
            advance(running, 0.0)
            eventually(lambda: connection.busy)
