"""Tests of a channel on virtual time, with scripted events and name lookups instead of sockets."""

import asyncio
from concurrent.futures import Future
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import zmq

from common.errors import UnreachableError
from common.rpc import client_socket
from common.rpc.client_socket import RECHECK_S, REPLACE_S, UNRESOLVED, Channel, Dialer
from common.rpc.dns_resolver import REFRESH_S
from common.rpc.sockets import UP
from tests.support.virtual_time import in_virtual_time

FIRST, SECOND = "192.0.2.1", "192.0.2.2"


class ScriptedChannel(Channel):
    """A channel without sockets, whose host name has the addresses `ips`."""

    def __init__(self, ips, address="node.test:5002"):
        self.ips, self.events, self.changes, self.lookups, self.give_ups = ips, [], [], 0, Mock()
        running, self.readers = asyncio.get_running_loop(), []
        loop = Mock(wraps=running, add_reader=lambda _fd, read: self.readers.append(read), remove_reader=Mock())
        context = Mock(**{"socket.return_value": Mock(closed=False, getsockopt=lambda _option: 0)})
        loop.call_soon_threadsafe = running.call_soon
        dialer = Dialer(context, resolver=SimpleNamespace(known=lambda _name: self.ips, refresh=self.refresh))
        super().__init__(
            loop,
            dialer,
            zmq.REQ,
            address,
            on_reply=print,
            on_change=lambda _channel: self.changes.append(self.up),
            on_give_up=self.give_ups,
        )

    def refresh(self, _name):
        self.lookups += 1
        lookup = Future()
        lookup.set_result(None)
        return lookup

    def next_event(self):
        return self.events.pop(0) if self.events else None

    def receive(self):
        return None

    def report(self, *events):
        self.events += events
        for read in self.readers:
            read()


@pytest.fixture(autouse=True)
def without_sockets(monkeypatch):
    monkeypatch.setattr(client_socket, "sockets", Mock(**{"monitor_of.return_value.getsockopt.return_value": 1}))
    monkeypatch.setattr(client_socket, "time", SimpleNamespace(monotonic=lambda: asyncio.get_running_loop().time()))


@in_virtual_time
async def test_each_change_is_reported_once_and_a_channel_that_reconnects_is_kept():
    link = ScriptedChannel((), f"{FIRST}:65535")
    link.report(UP, zmq.EVENT_DISCONNECTED, zmq.EVENT_CONNECT_RETRIED, zmq.EVENT_CONNECT_RETRIED)
    await asyncio.sleep(10 * REPLACE_S)
    assert [True, False] == link.changes
    assert not link.given_up
    link.give_ups.assert_not_called()
    assert 0 == link.lookups


@in_virtual_time
async def test_a_channel_is_given_up_if_no_attempt_follows_a_failure():
    link = ScriptedChannel((FIRST,))
    link.report(zmq.EVENT_HANDSHAKE_FAILED_AUTH)
    assert not link.given_up
    await asyncio.sleep(3 * REPLACE_S)
    assert link.given_up
    link.give_ups.assert_called_once_with()


@in_virtual_time
async def test_an_unresolved_name_fails_requests_until_it_is_resolved():
    link = ScriptedChannel(())
    await asyncio.sleep(REFRESH_S / 2)
    assert [False] == link.changes
    assert UNRESOLVED == link.unreachable.reason
    link.ips = (FIRST, SECOND)
    await asyncio.sleep(REFRESH_S)
    assert FIRST == link.ip
    assert UNRESOLVED != link.unreachable.reason


@pytest.mark.parametrize(
    ("event", "ips", "has_moved"),
    [(UP, (SECOND,), True), (UP, (SECOND, FIRST), False), (zmq.EVENT_CONNECT_RETRIED, (SECOND, FIRST), True)],
)
@in_virtual_time
async def test_a_channel_keeps_a_working_address_as_long_as_its_name_has_it(event, ips, has_moved):
    link = ScriptedChannel((FIRST,))
    link.report(event)
    link.ips = ips
    await asyncio.sleep(1)
    assert has_moved == link.given_up
    assert has_moved == link.give_ups.called
    assert has_moved != link.up


@in_virtual_time
async def test_a_name_is_looked_up_rarely_while_connected_at_once_after_a_failure_and_never_after_closing():
    link = ScriptedChannel((FIRST,))
    link.report(UP)
    await asyncio.sleep(1.5 * RECHECK_S)
    assert 2 == link.lookups
    link.report(zmq.EVENT_CONNECT_RETRIED)
    assert 3 == link.lookups
    await asyncio.sleep(REFRESH_S / 2)
    link.close()
    await asyncio.sleep(RECHECK_S)
    assert 3 == link.lookups


@pytest.mark.parametrize("address", ["node.test", "node.test:65536"])
@in_virtual_time
async def test_an_invalid_address_is_unreachable(address):
    with pytest.raises(UnreachableError, match="expected an address"):
        ScriptedChannel((), address)


@in_virtual_time
async def test_a_known_name_is_used_at_once_and_a_closed_channel_reports_nothing():
    link = ScriptedChannel((FIRST,))
    assert FIRST == link.ip
    link.close()
    link.socket.closed = True
    link.ips = (SECOND,)
    await asyncio.sleep(1)
    assert [] == link.changes
    assert 1 == link.lookups


@in_virtual_time
async def test_a_silent_name_server_fails_requests_after_the_timeout_of_a_connection(monkeypatch):
    monkeypatch.setattr(ScriptedChannel, "refresh", lambda _self, _name: Future())
    link = ScriptedChannel(())
    await asyncio.sleep(1)
    assert [False] == link.changes
