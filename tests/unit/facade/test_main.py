"""Tests of facade.__main__: a facade in a process of its own."""

import contextlib
import http.client
import json
import signal
import socket
import subprocess
import sys
import time

import pytest

from common.hostport import split
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses, write_config
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow  # each test starts programs


def test_a_facade_with_few_descriptors_survives_more_clients_than_it_has(tmp_path):
    """It accepts fewer connections, logs that, and refuses further ones with a response."""
    (address,) = free_addresses(1)
    write_config(tmp_path / "config.toml")
    port = address.partition(":")[2]
    command = f"ulimit -n 200 && exec {sys.executable} -m facade --port {port} --config {tmp_path / 'config.toml'}"
    log = tmp_path / "log"
    with log.open("w") as errors, subprocess.Popen(["sh", "-c", command], cwd=ROOT, stderr=errors) as facade:
        try:
            eventually(lambda: get_response(address, "/livez") == (200, b'{"status":"alive"}'))
            assert 100 == json.loads(get_response(address, "/v1/limits")[1])["connections"]
            with contextlib.ExitStack() as stack:
                silent = [socket.create_connection(split(address), timeout=10.0) for _ in range(100)]
                refusal = get_response(address, "/facade")[1]
                silent += [socket.create_connection(split(address), timeout=10.0) for _ in range(200)]
                for one in silent:
                    stack.enter_context(one)
                eventually(lambda: get_response(address, "/livez")[0] == 200)
        finally:
            facade.terminate()
            assert 0 == facade.wait(20.0)
    assert b"too many connections" in refusal
    assert "accepting fewer connections" in log.read_text()


def get_response(address, path):
    """The status and body of the response to a GET; (0, b"") if there is none."""
    connection = http.client.HTTPConnection(address, timeout=5.0)
    with contextlib.closing(connection):
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()
        except OSError:
            return 0, b""


@pytest.mark.parametrize("after_s", [0.0, 0.08, 0.16])
def test_a_facade_that_has_just_started_can_be_stopped(tmp_path, after_s):
    """A signal that comes before its loop runs is not lost."""
    write_config(tmp_path / "config.toml")
    command = [sys.executable, "-m", "facade", "--config", str(tmp_path / "config.toml")]
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE) as facade:
        try:
            assert b"listening" in facade.stderr.readline()
            time.sleep(after_s)
            facade.terminate()
            assert facade.wait(20.0) in (0, -signal.SIGTERM)
        finally:
            facade.kill()
