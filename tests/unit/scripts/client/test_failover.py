"""A client leaves a silent server for one that answers, and stays with a slow one. One server at a time is asked."""

import contextlib
import socket
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from scripts.client import UnavailableError, failover
from scripts.client.connection import ANSWER_S, Connection
from tests.support.certificates import issue
from tests.support.waiting import eventually

HEAD_START_S = 0.02


class Handler(BaseHTTPRequestHandler):
    """Also acts as a proxy that never reaches the host `silent.test`."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        self.server.checks += 1
        self.answer(self.server.readiness if self.path == "/readyz" else 200)

    def do_POST(self):
        self.server.is_on.wait()
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.posts += 1
        self.server.work()
        self.answer(self.server.status)

    def do_CONNECT(self):
        self.answer(504)

    def answer(self, status):
        self.server.is_on.wait()
        if "silent.test" in self.path:
            self.server.has_ended.wait()
        self.wfile.write(b"HTTP/1.1 %d -\r\nContent-Length: 2\r\n\r\n{}" % status)


class Server(ThreadingHTTPServer):
    """Counts its posts and health checks."""

    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.posts = self.checks = 0
        self.status = self.readiness = 200
        self.work = lambda: None
        self.has_ended = threading.Event()
        self.is_on = threading.Event()
        self.is_on.set()
        threading.Thread(target=self.serve_forever, args=(0.005,)).start()

    def hang(self):
        """Only the kernel still accepts connections."""
        self.is_on.clear()
        self.shutdown()
        return self

    def switch_off(self):
        """Linux drops each SYN while the backlog is full."""
        self.hang()
        self.socket.listen(0)
        socket.create_connection(self.server_address).close()
        return self

    def handle_error(self, *_):
        """Clients abandon their connections."""

    def server_close(self):
        self.shutdown()
        self.is_on.set()
        self.has_ended.set()
        super().server_close()


@pytest.fixture
def serve(monkeypatch):
    for name in ("HEAD_START_S", "PROMPT_S", "ACCEPT_S"):
        monkeypatch.setattr(failover, name, HEAD_START_S)
    began_s = time.monotonic()
    with contextlib.ExitStack() as stack:
        yield lambda tls=None: stack.enter_context(Server(tls))
    assert time.monotonic() - began_s < ANSWER_S, "an attempt has waited for its timeout"


@pytest.fixture
def slow_name(monkeypatch):
    """`slow.test` resolves to loopback after ten head starts, and `stuck.test` when the returned event is set."""
    resolve = socket.getaddrinfo
    may_answer = threading.Event()

    def slowly(host, *arguments):
        may_answer.wait({"slow.test": 10 * HEAD_START_S, "stuck.test": ANSWER_S}.get(host, 0))
        return resolve("127.0.0.1", *arguments)

    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    yield may_answer
    may_answer.set()


def client_of(*servers, retry_s=0, **options):
    urls = [getattr(server, "url", server) for server in servers]
    return Connection(urls, retry_s=retry_s, pause_s=0.001, proxy_loopback=False, **options)


def post(client, body=b"x", **options):
    client.answer("POST", "/", body, **options)


def connected_to(first, *others, **options):
    """A client with a kept-alive connection. On a busy machine, even a sound server can miss so short a head start."""
    client = client_of(first, *others, **options)
    client._head_start_s = ANSWER_S
    post(client)
    return client


def test_a_prompt_server_gets_only_the_request(serve):
    first, second = serve(), serve()
    connected_to(first, second)

    assert 1 == first.posts
    assert 0 == second.posts
    assert 0 == first.checks + second.checks


@pytest.mark.parametrize("may_repeat", [True, False])
def test_two_silent_machines_are_passed_over(serve, may_repeat):
    last = serve()
    client = client_of(serve().switch_off(), serve().switch_off(), last)
    post(client, may_repeat=may_repeat)

    assert 1 == last.posts
    assert last.url == client.url


@pytest.mark.parametrize("size", [1, 20_000_000], ids=["waiting", "sending"])
def test_a_kept_alive_connection_to_a_silent_machine_is_abandoned(serve, size):
    first, second = serve(), serve()
    client = connected_to(first, second)
    first.switch_off()
    post(client, bytes(size))

    assert 1 == second.posts


def test_a_request_that_cannot_be_repeated_avoids_an_idle_connection(serve):
    first, second = serve(), serve()
    client = connected_to(first, second)
    first.switch_off()
    time.sleep(2 * HEAD_START_S)
    post(client, may_repeat=False)

    assert 1 == second.posts


def test_a_request_that_cannot_be_repeated_stays_where_it_was_sent(serve):
    first, second = serve(), serve()
    client = client_of(first, second)
    second.is_on.clear()
    first.work = lambda: (first.switch_off(), second.is_on.set())
    with pytest.raises(UnavailableError) as raised:
        post(client, may_repeat=False, timeout_s=10 * HEAD_START_S, is_patient=False)

    assert raised.value.may_be_stored
    assert 0 == second.posts


def test_a_slow_server_that_passes_its_health_checks_keeps_the_request(serve):
    first, second = serve(), serve()
    client = connected_to(first, second)
    first.work = lambda: eventually(lambda: first.checks >= 3)
    post(client)

    assert 2 == first.posts
    assert 0 == second.posts


def test_a_server_gets_fewer_health_checks_the_longer_a_request_waits(serve):
    """The checks of many waiting clients would make an overloaded server slower still."""
    first, second = serve(), serve()
    client = connected_to(first, second)
    first.work = lambda: time.sleep(25 * HEAD_START_S)
    began_s = time.monotonic()
    post(client)
    head_starts = (time.monotonic() - began_s) / HEAD_START_S

    assert first.checks < head_starts / 2


def test_a_process_that_hangs_is_abandoned_and_may_have_stored_the_request(serve, monkeypatch):
    monkeypatch.setattr(failover, "HEALTH_S", 10 * HEAD_START_S)
    first, second = serve(), serve()
    client = connected_to(first, second)
    first.hang()
    second.status = 503
    with pytest.raises(UnavailableError, match="503") as raised:
        post(client)

    assert raised.value.may_be_stored


@pytest.mark.needs("openssl")
def test_tls_is_abandoned_after_its_handshake_and_within_it(serve, tmp_path):
    pair = issue(tmp_path)
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(pair.certificate, pair.key)
    first, second = serve(tls), serve(tls)
    client = connected_to(first, second, ca_file=pair.certificate)
    first.switch_off()

    post(client)
    post(client_of(serve(tls).hang(), second, ca_file=pair.certificate), may_repeat=False)

    assert 2 == second.posts


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_silent_machine_behind_a_proxy_is_passed_over(serve, monkeypatch, scheme):
    monkeypatch.setenv(f"{scheme}_proxy", serve().url)
    second = serve()
    post(client_of(f"{scheme}://silent.test", second))

    assert 1 == second.posts


def test_a_connection_that_comes_too_late_gets_no_request(serve, slow_name):
    first, second = serve(), serve()
    closed = []
    first.shutdown_request = lambda connection: closed.append(connection.close())
    post(client_of(f"http://stuck.test:{first.server_port}", second), may_repeat=False)
    slow_name.set()
    eventually(lambda: closed)

    assert 0 == first.posts
    assert 1 == second.posts


@pytest.mark.usefixtures("slow_name")
def test_a_slow_link_works_beside_a_silent_machine_and_beside_a_server_that_fails(serve):
    far, failing = serve(), serve()
    failing.status = 503
    url = f"http://slow.test:{far.server_port}"

    post(client_of(url, serve().switch_off()))
    post(client_of(url, failing, retry_s=ANSWER_S))
    post(client_of(url, failing), may_repeat=False)  # as `threefold send`, which has no retries

    assert 3 == far.posts


@pytest.mark.parametrize("is_finalizing", [False, True])
def test_an_exiting_program_fails_over_without_threads(serve, monkeypatch, is_finalizing):
    last = serve()
    client = client_of(serve().switch_off(), serve().switch_off(), last)
    with monkeypatch.context() as patch:
        patch.setattr(failover, "_start", lambda _work: False)
        patch.setattr("sys.is_finalizing", lambda: is_finalizing)
        post(client, may_repeat=False)

    assert 1 == last.posts


def test_a_command_gives_up_on_a_silent_machine_beside_a_server_that_fails(serve, monkeypatch):
    monkeypatch.setattr(failover, "SLOW_LINK_S", 2 * HEAD_START_S)
    failing = serve()
    failing.status = 503
    with pytest.raises(UnavailableError, match="503"):
        post(client_of(serve().switch_off(), failing))

    assert 1 == failing.posts


@pytest.mark.parametrize("has_threads", [True, False])
def test_a_cluster_is_ready_if_any_server_says_so(serve, monkeypatch, has_threads):
    if not has_threads:
        monkeypatch.setattr(failover, "_start", lambda _work: False)
    starting = serve()
    starting.readiness = 503

    assert not client_of(serve().switch_off(), serve().hang(), starting).is_any_ready(0.1)
    assert client_of(starting, serve()).is_any_ready(ANSWER_S)
