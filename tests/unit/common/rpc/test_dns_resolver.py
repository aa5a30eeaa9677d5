"""Tests of host names in all transports, with a name server that the test controls."""

import asyncio
import contextlib
import itertools
import socket
import threading
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from common.errors import PeerError
from common.hostport import split
from common.protocol.requests_and_replies import Ping
from common.rpc.client import PipelinedTransport, PooledTransport, SingleTransport
from common.rpc.dns_resolver import REFRESH_S, Resolver
from scripts.launcher.free_ports import free_addresses
from tests.support.servers import READY, handle, serving_in_loop
from tests.support.waiting import ManualClock, becomes, eventually

all_transports = pytest.mark.parametrize("kind", [PooledTransport, PipelinedTransport, SingleTransport])


class NameServer:
    """Answers every name with `ip`, fails while that is None, and is silent while `awake` is not set."""

    def __init__(self):
        self.ip = "127.0.0.1"
        self.awake = threading.Event()
        self.awake.set()

    def __call__(self, _name):
        """Look up a name."""
        self.awake.wait()
        if self.ip is None:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return (self.ip,)


@pytest.fixture
def names():
    """A name server whose lookups end with the test."""
    server = NameServer()
    yield server
    server.awake.set()


@pytest.fixture
def port():
    """A free port."""
    return split(free_addresses(1)[0])[1]


async def ping(transport, address):
    """The reply to a ping, or the reason why there is none."""
    call = partial(transport.call, address, Ping(), timeout_s=0.6)
    try:
        return await (asyncio.to_thread(call) if isinstance(transport, SingleTransport) else call())
    except PeerError as error:
        return error.reason


@all_transports
async def test_a_restarted_server_is_reached_while_the_name_server_is_silent(kind, names, port):
    """Its last address is used. A name that was never resolved fails alone, with that reason."""
    with contextlib.closing(kind(resolver=Resolver(names))) as transport:
        async with serving_in_loop(handle, f"127.0.0.1:{port}"):
            await becomes(READY, partial(ping, transport, f"node.test:{port}"))
            names.awake.clear()
        assert "not resolved" in await ping(transport, f"other.test:{port}")
        async with serving_in_loop(handle, f"127.0.0.1:{port}"):
            await becomes(READY, partial(ping, transport, f"node.test:{port}"))


@all_transports
async def test_a_name_is_followed_when_it_appears_and_when_it_moves(kind, names, port):
    """As for a container that starts late, and is then replaced."""
    with contextlib.closing(kind(resolver=Resolver(names))) as transport:
        probe = partial(ping, transport, f"node.test:{port}")
        names.ip = None
        assert "not resolved" in await probe()
        async with serving_in_loop(handle, f"127.0.0.1:{port}"):
            names.ip = "127.0.0.2"
            await becomes("no connection", probe)
            names.ip = "127.0.0.1"
            await becomes(READY, probe)


async def test_a_dead_process_is_recognized_at_its_last_address(names, port):
    """Failover does not wait for the name server; a name without an address proves nothing."""
    with contextlib.closing(PipelinedTransport(resolver=Resolver(names))) as transport:
        refuses = partial(transport.refuses, f"node.test:{port}")
        names.ip = None
        assert not await refuses()
        names.ip = "127.0.0.1"
        await becomes(True, refuses)
        names.awake.clear()
        assert not await transport.refuses(f"other.test:{port}")
        await becomes(True, refuses)


def test_a_failed_lookup_keeps_the_last_address_and_is_logged(names, logged):
    """An operator learns that the address may be stale."""
    resolver = Resolver(names)
    resolver.refresh("node.test").result()
    names.ip = None
    eventually(lambda: resolver.refresh("node.test") and logged)
    assert ("127.0.0.1",) == resolver.known("node.test")
    assert "node.test" == logged[0]["host"]


async def test_names_are_resolved_by_the_system(transport, port):
    """That is the default."""
    async with serving_in_loop(handle, f"127.0.0.1:{port}"):
        await becomes(READY, partial(ping, transport, f"localhost:{port}"))


def test_a_name_has_one_lookup_at_a_time_and_a_pause_between_two(names, monkeypatch):
    """A silent name server does not cost a thread for each request."""
    clock, resolver = ManualClock(), Resolver(names)
    monkeypatch.setattr("common.rpc.dns_resolver.time", SimpleNamespace(monotonic=clock))
    names.awake.clear()
    first = resolver.refresh("node.test")
    clock.now_s += REFRESH_S
    assert first is resolver.refresh("node.test")
    names.awake.set()
    first.result()
    second = resolver.refresh("node.test")
    second.result()
    assert second is not first
    assert second is resolver.refresh("node.test")


def test_each_outage_of_a_known_name_is_logged_once(logged, monkeypatch):
    monkeypatch.setattr("common.rpc.dns_resolver.time", SimpleNamespace(monotonic=itertools.count().__next__))
    outcomes = [OSError, ("192.0.2.1",), OSError, UnicodeError, ("192.0.2.2",), OSError]
    cache, warnings = Resolver(Mock(side_effect=outcomes)), []
    for _ in outcomes:
        lookup = cache.refresh("node.test")
        assert not lookup.cancel(), "other callers share it"
        lookup.result(60)
        warnings.append(len(logged))
    assert [0, 0, 1, 1, 1, 2] == warnings
    assert ("192.0.2.2",) == cache.known("node.test")
