"""Fixtures of the tests of scripts."""

import signal
from types import SimpleNamespace

import pytest

from tests.support.facade import MemorySystem
from tests.support.incident import store_spread
from tests.support.servers import serving_http
from tests.unit.scripts.hosts import Host


@pytest.fixture(scope="module")
def serve():
    """Lets one HTTP server answer with an application from then on; returns its host:port.

    The tests of a file share the server, because it takes 0.2 s to stop.
    """
    current = []

    def answer(environ, start_response):
        return current[-1](environ, start_response)

    with serving_http(answer) as server:

        def start(application):
            current.append(application)
            return server.address

        yield start


@pytest.fixture(scope="module")
def shop():
    """The URL of a facade with nodes in memory. Its log has the messages `request 0` to `request 11`.

    They are a minute apart from 2024-01-01T00:00Z on, and alternate between the hosts `a` and `b`. Request N took
    10 * N ms. The last three are errors, and read `payment N failed` instead. Tests may write to the topic `other`.
    """
    records = [
        {"_msg": f"request {number}", "level": "info", "host": "ab"[number % 2], "took": 10 * number}
        for number in range(12)
    ]
    for number in (9, 10, 11):
        records[number] |= {"_msg": f"payment {number} failed", "level": "error"}
    system = MemorySystem()
    with serving_http(system.http(topics=["other"]).app, scheduler=system.scheduler) as server:
        url = f"http://{server.address}"
        store_spread(url, records, first_s=1_704_067_200, interval_s=60)
        yield url


@pytest.fixture
def host(tmp_path, monkeypatch):
    """A host of `threefold serve` that starts no process, and asks only its stand-in peers."""
    made = Host(tmp_path)
    monkeypatch.setattr(signal, "signal", made.signal_handlers.__setitem__)
    monkeypatch.setattr("scripts.serve.command.Forks", lambda _count: made.forks)
    monkeypatch.setattr(
        "scripts.serve.main_loop.SignalPause", lambda: SimpleNamespace(wait=made.wait, close=lambda: None)
    )
    monkeypatch.setattr("scripts.serve.membership.HostsClient", lambda *_: made.peers.client)
    monkeypatch.setattr("scripts.serve.command.Cluster.hosts_client", lambda *_: made.peers.client)
    monkeypatch.setattr("scripts.serve.command.Cluster.all_are_ready", lambda _: made.is_ready)
    monkeypatch.setattr("scripts.launcher.background_processes.running", list)
    monkeypatch.setattr("scripts.launcher.background_processes.why_taken", lambda _address: "")
    # Its ports are the default ones, on which a developer's own host may be running.
    monkeypatch.setattr("scripts.recovery.repairing.free_ports.is_free", lambda _address: True)
    monkeypatch.setattr("common.config.data_folder_lookup.has_registry", lambda _settings: False)
    return made
