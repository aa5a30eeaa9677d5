"""Tests of the worker processes of a facade, beside a real cluster."""

import http.client
import signal
import subprocess
import sys

import psutil
import pytest

from common.hostport import split
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import free_addresses
from tests.support.clusters import alive
from tests.support.http_client import CLIENT_ERRORS, HttpClient, client
from tests.support.waiting import eventually


@pytest.fixture
def facade(embedded_cluster):
    """A second facade of a cluster, with three workers, and its address."""
    (address,) = free_addresses(1)
    command = [sys.executable, "-m", "facade", "--config", str(embedded_cluster.path)]
    with subprocess.Popen([*command, "--port", str(split(address)[1]), "--workers", "3"], cwd=ROOT) as started:
        process = psutil.Process(started.pid)
        eventually(lambda: len(process.children()) == 3 and answers(address))
        workers = process.children()
        try:
            yield process, address
        finally:
            started.kill()
            started.wait()
            eventually(lambda: not any(map(alive, workers)))


def answers(address):
    """Whether a message is stored."""
    try:
        with client(address) as http_client:
            return http_client.post("x").status == http.HTTPStatus.OK
    except CLIENT_ERRORS:
        return False


def test_a_worker_that_dies_is_replaced_and_all_die_with_their_parent(facade):
    """The others answer until it is replaced."""
    process, address = facade
    (victim, *rest) = process.children()
    victim.kill()
    eventually(lambda: not alive(victim))  # until then it may get a connection
    assert all(answers(address) for _ in range(20))
    eventually(lambda: len(workers := process.children()) == 3 and victim not in workers)  # a zombie is a child, too
    workers = process.children()
    assert {worker.pid for worker in rest} < {worker.pid for worker in workers}

    process.kill()
    eventually(lambda: not any(map(alive, workers)))


def test_a_stop_ends_all_workers(facade):
    """Idle connections do not keep them alive, and the exit code is 0."""
    process, address = facade
    workers = process.children()
    kept = [HttpClient(address) for _ in range(12)]
    assert {200} == {one.post("x").status for one in kept}
    process.send_signal(signal.SIGTERM)
    assert 0 == process.wait(60.0)
    assert not any(map(alive, workers))
    for one in kept:
        one.close()
