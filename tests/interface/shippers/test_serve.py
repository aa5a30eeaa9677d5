"""A real `threefold serve` and waitress beside it: abandoned requests on real sockets, and the host's own log."""

import base64
import http.client
import json
import os
import socket
import sys
import uuid
from contextlib import closing, contextmanager

import psutil
import pytest

from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.pushes import PUSHES
from tests.support.served import Foreground
from tests.support.servers import facade_on
from tests.support.waiting import eventually


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """The address and the command of a host with the config.toml of the checkout."""
    folder = tmp_path_factory.mktemp("served")
    address = f"127.78.{os.getpid() % 250}.1:{free_addresses(1)[0].partition(':')[2]}"
    options = ("--host", address, "--engine", "embedded", "--data", folder, "--config", ROOT / "config.toml")
    command, environ = [sys.executable, "-m", "scripts.cli", "serve", *options], {"XDG_STATE_HOME": str(folder)}
    serve = Foreground(command, folder / "serve.log", cwd=ROOT, env=os.environ | environ)
    try:
        serve.wait_for("ready")
        yield address, serve
    finally:
        serve.kill()


@pytest.fixture(scope="module", params=["built-in", "waitress"])
def facade(request, served):
    """The address and the process of a facade."""
    address, serve = served
    if request.param == "built-in":
        yield address, next(child for child in serve.descendants() if "facade" in child.cmdline())
    else:
        with facade_on("waitress", serve.log.with_name("serve.toml")) as running:
            yield running


@contextmanager
def paused(process):
    process.suspend()
    try:
        eventually(lambda: process.status() == psutil.STATUS_STOPPED)
        yield
    finally:
        process.resume()


def send(address, path, body=None):
    connection = http.client.HTTPConnection(address, timeout=60)
    connection.request("POST" if body else "GET", path, body, {"Content-Type": "application/json"})
    return connection


def answer(connection):
    with closing(connection), connection.getresponse() as response:
        return response.status, response.read()


def copies(address, text):
    return len(json.loads(answer(send(address, f"/v1/messages?contains={text}"))[1])["messages"])


def test_writes_add_nothing_to_the_log_of_serve(served):
    """So shipping that log comes to an end. Of many refusals, one is logged."""
    address, serve = served
    writes = {path: push(["a", "b"]) for path, push in PUSHES.items()}
    writes |= {"/facade": '{"msg":"a"}', "/v1/messages": '{"msg":"a","key":"k"}'}
    for path, body in writes.items():
        assert all(answer(connection)[0] < 300 for connection in [send(address, path, body) for _ in range(3)])
        assert 400 == answer(send(address, "/v1/ingest?tz=nowhere", body))[0]

    assert [] == serve.events("stored") + serve.events("sent together")
    assert ["request refused"] == [line["event"] for line in serve.events("request")]


@pytest.mark.parametrize("path", PUSHES)
def test_a_paused_facade_finds_an_abandoned_request_in_its_socket(facade, path):
    """Its repeat adds nothing, and the next equal request does. test_repeats.py has the other orders of attempts."""
    (address, process), text = facade, uuid.uuid4().hex
    body = PUSHES[path]([text] * 2)
    with paused(process):
        send(address, path, body).close()
    eventually(lambda: copies(address, text))

    for expected in (2, 4):
        assert answer(send(address, path, body))[0] < 300
        assert expected == copies(address, text)


def abandon_and_retry(facade, path, body, text):
    """Return the JSON of the response to the retry, and whether a node has worked for that."""
    address, process = facade
    with paused(process):
        send(address, path, body).close()
    eventually(lambda: copies(address, text))

    def retry():
        with closing(send(address, path, body)) as connection, connection.getresponse() as response:
            has_asked_node = "node;dur=0.000" not in response.headers["Server-Timing"]
            return response.status == 200 and (json.load(response), has_asked_node)

    return eventually(retry)


@pytest.mark.parametrize("has_keys", [True, False])
def test_the_retry_of_an_abandoned_batch_needs_no_node_if_it_has_keys(facade, has_keys):
    text = uuid.uuid4().hex
    batch = [{"msg": text * 100} | ({"key": uuid.uuid4().hex} if has_keys else {}) for _ in range(2)]

    document, has_asked_node = abandon_and_retry(facade, "/v1/messages", json.dumps(batch), text)

    assert has_asked_node != has_keys
    assert ["replayed" in result for result in document["results"]] == [has_keys, has_keys]
    assert copies(facade[0], text) == (2 if has_keys else 4)


def test_the_retry_of_an_abandoned_request_of_the_collector_needs_no_node(facade):
    text = uuid.uuid4().hex
    chunk = {"data": base64.b64encode(f"{text * 100}\n".encode() * 2).decode(), "final": True}
    body = json.dumps({"key": uuid.uuid4().hex, "chunks": [chunk]})

    document, has_asked_node = abandon_and_retry(facade, "/v1/collect", body, text)

    assert not has_asked_node
    assert document["stored"] == copies(facade[0], text) == 2


def test_a_client_that_has_only_finished_sending_has_abandoned_nothing(facade):
    """Each of its requests counts. Its response has no urgent data, at which a proxy with splice(2) would stop."""
    address, text, path = facade[0], uuid.uuid4().hex, "/loki/api/v1/push"
    for concurrent in (1, 2):
        with paused(facade[1]):
            connections = [send(address, path, PUSHES[path]([text])) for _ in range(concurrent)]
            for connection in connections:
                connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_OOBINLINE, 1)
                connection.sock.shutdown(socket.SHUT_WR)
        assert {(204, b"")} == set(map(answer, connections))

    assert 3 == copies(address, text)
