"""The HTTP contract on the built-in server, on `--server waitress`, and on `waitress-serve` with its defaults."""

import contextlib
import gzip
import http.client
import json
import socket
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
import urllib3

from common.hostport import split
from common.security.tokens import Scope, Token, digest_of
from facade.openapi import OPERATIONS
from scripts.command_line.admin import tokens
from tests.support.clusters import fill
from tests.support.dsn import Dsn
from tests.support.host import running_host
from tests.support.sentry import envelope, event
from tests.support.servers import facade_on, metric_values
from tests.support.waiting import eventually

STREAMS = 12  # more than waitress has threads by default
ADMIN, READER = (Token(scope.value, (scope,), digest_of(scope.value)) for scope in (Scope.ADMIN, Scope.READ))
TEXT, LINES = {"Content-Type": "text/plain"}, {"Content-Type": "application/x-ndjson"}


class Served:
    """A client of a facade that checks tokens."""

    def __init__(self, address, token_file):
        self.address, self.token_file = address, token_file
        self.pool = urllib3.HTTPConnectionPool(*split(address), maxsize=32, timeout=60.0, retries=False)

    def __call__(self, method, path, headers=None, **options):
        """The response to a request, by default with the token of an administrator."""
        return self.pool.request(method, path, headers={"Authorization": "Bearer admin"} | (headers or {}), **options)

    @contextlib.contextmanager
    def events(self, query="", bearer="admin"):
        """An event stream that has begun."""
        headers = {"Accept": "text/event-stream", "Authorization": f"Bearer {bearer}"}
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=60.0)) as connection:
            connection.request("GET", f"/v1/messages{query}", headers=headers)
            with connection.getresponse() as stream:
                assert 200 == stream.status
                assert b"retry: 1000\n" == stream.readline()
                yield stream

    def wait_for_streams(self, count):
        """Wait until so many streams are open."""
        eventually(lambda: count == metric_values(self("GET", "/metrics").data.decode())["threefold_streams_open"])


@pytest.fixture(scope="module", params=["built-in", "--server waitress", "waitress"])
def server(request):
    return request.param


@pytest.fixture(scope="module")
def module_host(server, tmp_path_factory):
    """An empty host for each server, because many routes read the whole log."""
    del server
    with running_host(tmp_path_factory.mktemp("servers")) as running:
        yield running


@pytest.fixture(scope="module")
def call(server, module_host, tmp_path_factory):
    """A facade on each server."""
    file = tmp_path_factory.mktemp("tokens") / "tokens.toml"
    tokens.write(file, [ADMIN, READER, Token("revoked", (Scope.READ,), digest_of("revoked"))])
    settings = {
        "THREEFOLD_SECURITY__TOKENS": str(file),
        "THREEFOLD_FACADE__STREAMS": str(STREAMS),
        "THREEFOLD_LIMITS__BATCH_BYTES": "2000000",
        "THREEFOLD_LIMITS__STALLED_S": "3",
    }
    with facade_on(server, module_host.path, **settings) as (address, _):
        served = Served(address, file)
        with served.pool:
            eventually(lambda: served("GET", "/readyz").status == 200)
            yield served


def test_every_route_answers_get_head_and_options(call):
    """So do the pages."""
    stored = call("POST", "/v1/messages", json={"msg": "routes"}).json()
    routes = [path for path, methods in OPERATIONS.items() if "get" in map(str.lower, methods)]
    routes.remove("/v1/alerts/{name}")  # this cluster has no destination, and so no rule
    for route in ("/v1/ca", "/v1/hosts"):  # nor has it a CA
        routes.remove(route)
        assert 404 == call("GET", route).status
    call("PUT", "/v1/searches/saved", json={"query": "routes"})
    assert "/facade" in routes
    for route in (*routes, "/", "/cluster", "/api"):
        path = route.format(message_id=stored["id"], label="job", search_name="saved")
        path += f"?at={stored['id']}" if route == "/v1/error" else ""
        path += "?query=vector(1)" if "/query" in route else ""
        path += '?query={job="a"}' if "/volume" in route or "/detected_field" in route else ""
        get, head = call("GET", path), call("HEAD", path)
        assert 200 == get.status, path
        assert 200 == head.status, path
        assert bool(get.data), path
        assert get.headers["Content-Type"] == head.headers["Content-Type"]
        assert "GET" in call("OPTIONS", path).headers["Allow"]


def test_messages_are_stored_in_every_form_searched_and_erased(call):
    """One message, a keyed retry, a chunked and compressed batch, and an OTLP record."""
    mark = uuid.uuid4().hex
    first = call("POST", "/facade", json={"msg": f"{mark}é"}).json()["uuid"]
    keyed = [call("POST", "/v1/messages", TEXT | {"Idempotency-Key": mark}, body=f"{mark} keyed") for _ in range(2)]
    batch = gzip.compress(f'{{"msg":"{mark} batch"}}\n'.encode() * 1_500)
    call("POST", "/v1/messages", LINES | {"Content-Encoding": "gzip"}, body=iter([batch[:9], batch[9:]]))
    record = {"body": {"stringValue": f"{mark} otlp"}}
    call("POST", "/v1/logs", json={"resourceLogs": [{"scopeLogs": [{"logRecords": [record]}]}]})
    call("POST", "/v1/traces", json={"resourceSpans": []})
    call("POST", "/v1/metrics", json={"resourceMetrics": []})

    expected = sorted([f"{mark}é", f"{mark} keyed", f"{mark} otlp", *[f"{mark} batch"] * 1_500])
    assert [None, "true"] == [response.headers.get("Idempotent-Replayed") for response in keyed]
    assert expected == sorted(text for text in call("GET", "/facade").json()["logs"] if mark in text)
    lines = call("GET", f"/v1/messages?contains={mark}", {"Accept": "application/x-ndjson", "Accept-Encoding": "gzip"})
    assert "gzip" == lines.headers["Content-Encoding"]
    assert expected == sorted(json.loads(line)["msg"] for line in lines.data.splitlines() if line)
    assert [first] == [found["id"] for found in call("GET", f"/v1/messages?contains={mark}%C3%A9").json()["messages"]]
    assert 400 == call("GET", f"/v1/messages?contains={mark}%E9").status
    assert [204, 404] == [call(method, f"/v1/messages/{first}").status for method in ("DELETE", "GET")]


def test_an_envelope_may_be_chunked_and_compressed(call):
    """Node's SDK sends it so. A tunnel does too, and has the key only in the envelope."""
    key = uuid.uuid4().hex
    added = call("PUT", f"/v1/dsn-keys/sdk-{key[:8]}", json={"service": "shop", "sha256": digest_of(key)})
    dsn = Dsn(key, added.json()["keys"][0]["project"])
    direct = gzip.compress(envelope(event(f"{key} direct")))
    tunnelled = envelope(event(f"{key} tunnelled"), dsn=f"http://{key}@{call.address}/{dsn.project}")

    headers = dsn.headers | {"Content-Encoding": "gzip"}
    assert 200 == call.pool.request("POST", dsn.path(), headers=headers, body=iter([direct[:9], direct[9:]])).status
    assert 200 == call.pool.request("POST", dsn.path(), body=iter([tunnelled[:9], tunnelled[9:]])).status

    # The server keeps only the start of a body over its limit.
    for name, framing in (("sized", bytes), ("chunked", lambda body: iter([body]))):
        oversized = envelope(event(f"{key} {name}"), ("attachment", bytes(2_100_000)))
        assert 200 == call.pool.request("POST", dsn.path(), headers=dsn.headers, body=framing(oversized)).status

    messages = call("GET", f"/v1/messages?contains={key}").json()["messages"]
    assert [f"{key} {name}" for name in ("direct", "tunnelled", "sized", "chunked")] == [
        message["msg"] for message in messages
    ]


def test_errors_and_limits_are_problem_documents(call):
    """Each has its status and the id of its request."""
    for status, method, path, headers, body in (
        (400, "POST", "/facade", {"Content-Type": "application/json"}, "{"),
        (401, "GET", "/facade", {"Authorization": "Bearer wrong"}, None),
        (403, "POST", "/v1/messages", TEXT | {"Authorization": "Bearer read"}, "x"),
        (404, "GET", "/no%ffwhere", {}, None),
        (405, "PATCH", "/facade", {}, None),
        (413, "POST", "/v1/messages", TEXT, "x" * 70_000),
        (413, "POST", "/v1/messages", LINES, "\n" * 2_000_001),
        (414, "GET", "/livez?" + "x" * 9_000, {}, None),
        (415, "POST", "/facade", {"Content-Type": "image/png"}, "x"),
        (431, "GET", "/livez", {"X-Long": "x" * 17_000}, None),
    ):
        response = call(method, path, headers, body=body)
        assert status == response.status
        assert "application/problem+json" == response.headers["Content-Type"]
        assert response.headers["X-Request-ID"] == response.json()["request_id"]


def test_concurrent_requests_get_their_own_responses(call):
    """Neither bodies nor request ids are mixed up."""

    def round_trip(name):
        stored = call("POST", "/v1/messages", TEXT | {"X-Request-ID": name}, body=name)
        return stored.headers["X-Request-ID"], call("GET", stored.headers["Location"]).json()["msg"]

    names = [f"request-{number}" for number in range(64)]
    with ThreadPoolExecutor(32) as threads:
        assert [(name, name) for name in names] == list(threads.map(round_trip, names))


@pytest.mark.parametrize("query", ["", "?position=now"])
def test_streams_up_to_the_limit_leave_room_for_posts(call, query):
    """All followers get the message, one more is refused, and those that leave free their places."""
    call.wait_for_streams(0)
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(call.events(query)) for _ in range(STREAMS)]
        assert 503 == call("GET", "/v1/messages", {"Accept": "text/event-stream"}).status
        stored = call("POST", "/v1/messages", json={"msg": "followed"}).json()
        for stream in streams:
            assert any(line.startswith(b"data:") and stored["id"].encode() in line for line in stream)
    call.wait_for_streams(0)


def test_a_long_poll_returns_the_next_message(call):
    """It waits without blocking the post."""
    call.wait_for_streams(0)
    with ThreadPoolExecutor(1) as thread:
        waiting = thread.submit(call, "GET", "/v1/messages?position=now&wait=50")
        call.wait_for_streams(1)
        call("POST", "/v1/messages", json={"msg": "awaited"})
        assert ["awaited"] == [found["msg"] for found in waiting.result().json()["messages"]]


def test_a_stream_ends_when_its_token_is_revoked(call):
    """The response ends normally, and a new request with the token is refused."""
    with call.events(bearer="revoked") as stream:
        tokens.write(call.token_file, [ADMIN, READER])
        assert b"data:" not in stream.read()
    assert 401 == call("GET", "/v1/messages", {"Authorization": "Bearer revoked"}).status


def test_a_client_that_reads_nothing_loses_its_stream(call, module_host):
    """The response is larger than all buffers: JSON takes six bytes for each control character."""
    fill(module_host, ["\x01" * 65_000] * 80)
    call.wait_for_streams(0)
    with socket.create_connection(split(call.address), timeout=60.0) as silent:
        silent.sendall(
            b"GET /v1/messages?position= HTTP/1.1\r\nHost: x\r\n"
            b"Authorization: Bearer admin\r\nAccept: text/event-stream\r\n\r\n"
        )
        assert b"HTTP/1.1 200" == silent.recv(12)
        call.wait_for_streams(0)


def test_only_the_paths_of_loki_take_urls_of_64_kib(call):
    url = "/loki/api/v1/query?query=vector(1)".ljust(65_535, "+")

    assert 200 == call("GET", url).status
    assert "limit of 65535 bytes" in call("GET", f"{url}+").json()["message"]
    assert 414 == call("GET", "/v1/messages?q=".ljust(9_000, "+")).status
