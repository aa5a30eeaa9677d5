"""Loki's `tail` on a real host, read with wsproto's client."""

import base64
import json
import socket
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from urllib.parse import urlencode

import pytest
import urllib3
from wsproto import ConnectionType, WSConnection, events

from common.hostport import split
from common.security.tokens import Scope, Token, digest_of
from scripts.command_line.admin import tokens
from tests.support.servers import facade_on, metric_values
from tests.support.waiting import eventually

STREAMS = 2
SCOPES = {"admin": Scope.ADMIN, "writer": Scope.WRITE, "revoked": Scope.READ}
TOKENS = [Token(name, (scope,), digest_of(name)) for name, scope in SCOPES.items()]


class Tail:
    """A client; `status` is that of its handshake."""

    def __init__(self, connection, address, headers, given):
        self.socket, self.protocol = connection, WSConnection(ConnectionType.CLIENT)
        self.send(events.Request(address, f"/loki/api/v1/tail?{urlencode(given)}", extra_headers=[*headers.items()]))
        self.status = getattr(self.next(events.Event), "status_code", 101)

    def send(self, event):
        self.socket.sendall(self.protocol.send(event))

    def next(self, kind):
        while not (event := next((event for event in self.protocol.events() if isinstance(event, kind)), None)):
            data = self.socket.recv(65_536)
            assert data
            self.protocol.receive_data(data)
        return event

    def lines_until(self, last):
        lines, message = [], ""
        while last not in lines[-1:]:
            part = self.next(events.TextMessage)
            message += part.data
            if part.message_finished:
                lines += [line for stream in json.loads(message)["streams"] for _, line in stream["values"]]
                message = ""
        return lines


class Job:
    """Pushes and follows lines with a label of its own."""

    def __init__(self, address, stack):
        self.address, self.stack, self.name = address, stack, uuid.uuid4().hex

    def call(self, method, path, **options):
        headers = {"Authorization": "Bearer admin"}
        return urllib3.request(method, f"http://{self.address}{path}", headers=headers, timeout=60.0, **options)

    def push(self, *lines, time_ns=0):
        stream = {"stream": {"job": self.name}, "values": [[str(time_ns), line] for line in lines]}
        assert 204 == self.call("POST", "/loki/api/v1/push", json={"streams": [stream]}).status

    def collect(self, *lines):
        data = base64.b64encode("".join(f"{line}\n" for line in lines).encode()).decode()
        body = {"key": uuid.uuid4().hex, "chunks": [{"data": data, "fields": {"log.file.path": "/error.log"}}]}
        assert 200 == self.call("POST", f"/v1/collect?field.collector.host=a&field.job={self.name}", json=body).status

    def tail(self, pipeline="", bearer="admin", origin=None, flags="", **given):
        connection = self.stack.enter_context(socket.create_connection(split(self.address), timeout=60.0))
        headers = {"Authorization": f"Bearer {bearer}", "Origin": origin or f"http://{self.address}"}
        headers |= {"X-Loki-Response-Encoding-Flags": flags} if flags else {}
        return Tail(connection, self.address, headers, {"query": f'{{job="{self.name}"}} {pipeline}', **given})


@pytest.fixture(scope="module")
def token_file(tmp_path_factory):
    tokens.write(file := tmp_path_factory.mktemp("tokens") / "tokens.toml", TOKENS)
    return file


@pytest.fixture(scope="module")
def address(shared_host, token_file):
    settings = {"THREEFOLD_SECURITY__TOKENS": str(token_file), "THREEFOLD_FACADE__STREAMS": str(STREAMS)}
    with facade_on("built-in", shared_host.path, **settings) as (address, _):
        yield address


@pytest.fixture
def job(address):
    """Afterwards, every client that has left must have freed its stream."""
    with ExitStack() as stack:
        yield (job := Job(address, stack))
    eventually(lambda: not metric_values(job.call("GET", "/metrics").data.decode())["threefold_streams_open"])


def test_the_last_lines_are_followed_by_new_ones_of_any_time(job):
    job.push("one", "two", "skip", "three")
    tail = job.tail('| line_format "é {{__line__}}" != "é skip"', limit=2)
    job.push("skip", "late", time_ns=1_700_000_000 * 10**9)

    assert ["é two", "é three", "é late"] == tail.lines_until("é late")


def test_a_tail_has_the_labels_and_the_json_of_collected_lines(job):
    old, new = '{"msg":"old","order":4711}', '{"msg":"new","order":4711}'
    job.collect(old)
    tail = job.tail('|= "4711" != "error" | filename="/error.log" | host="a"')
    job.collect('{"msg":"other","order":1}', new)

    assert [old, new] == tail.lines_until(new)


def test_a_tail_that_starts_during_writes_gets_each_line_once(job):
    lines = [f"line {number}" for number in range(40)]
    with ThreadPoolExecutor(1) as writer:
        pushes = [writer.submit(job.push, line) for line in lines]
        pushes[5].result()

        assert sorted(lines) == sorted(job.tail().lines_until(lines[-1]))


def test_a_tail_takes_the_options_of_lokis_clients(job):
    """The clock of a client may be ahead, and its start in the future."""
    tail = job.tail('| regexp "(?P<word>.+)"', flags="categorize-labels", delay_for=5, start=9_000_000_000)
    job.push("new")

    message = json.loads(tail.next(events.TextMessage).data)
    [stream] = message["streams"]
    assert ["categorize-labels"] == message["encodingFlags"]
    assert {"job": job.name, "service_name": job.name} == stream["stream"]
    assert {"word": "new"} == stream["values"][0][2]["parsed"]


def test_pings_and_close_frames_are_answered(job):
    tail = job.tail()
    tail.send(events.TextMessage("ignored"))
    tail.send(events.Ping(b"there?"))
    assert b"there?" == tail.next(events.Pong).payload

    tail.send(events.CloseConnection(1_000))
    assert 1_000 == tail.next(events.CloseConnection).code
    assert b"" == tail.socket.recv(1)


def test_a_refusal_is_an_http_response(job):
    assert 400 == job.tail("| unpack").status == job.call("GET", "/loki/api/v1/tail").status
    assert 401 == job.tail(bearer="unknown").status
    assert 403 == job.tail(bearer="writer").status == job.tail(origin="https://other.example").status
    assert [101] * STREAMS + [503] == [job.tail().status for _ in range(STREAMS + 1)]


def test_a_tail_that_cannot_continue_says_why(job, token_file):
    revoked, growing = job.tail(bearer="revoked"), job.tail('| line_format "{{__line__}}{{__line__}}"' * 16)
    job.push("line")
    tokens.write(token_file, TOKENS[:-1])

    assert "line_format" in growing.next(events.CloseConnection).reason
    assert "token" in revoked.next(events.CloseConnection).reason
