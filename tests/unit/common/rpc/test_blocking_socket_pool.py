"""Tests of the pool for threads, with scripted clients instead of sockets."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import zmq

from common.errors import DisconnectedError, TimedOutError, UnreachableError
from common.rpc import blocking_socket_pool
from common.rpc.blocking_socket_pool import POOL_SOCKETS, BlockingPool
from common.rpc.client_socket import Dialer
from common.rpc.dns_resolver import REFRESH_S
from common.rpc.sockets import UP


def client_with(*events, reply=(b"reply",), host="192.0.2.1"):
    client, pending = Mock(ip="", host=host, server_key=None), iter(events)
    client.next_event = lambda: next(pending, None)
    client.connect = lambda ip: setattr(client, "ip", ip)
    client.receive.return_value = reply
    return client


@pytest.fixture
def pool_of(monkeypatch):
    """Makes a pool that opens these clients, and whose polls have these results. Its clock stands still."""

    def make(*clients, polls=None, resolver=None):
        monkeypatch.setattr(blocking_socket_pool, "ClientSocket", Mock(side_effect=clients))
        monkeypatch.setattr(blocking_socket_pool, "zmq", Mock(**{"Poller.return_value.poll.side_effect": polls}))
        monkeypatch.setattr(blocking_socket_pool, "time", SimpleNamespace(monotonic=lambda: 100.0))
        return BlockingPool(Dialer(None, resolver=resolver), "node.test:5002")

    return make


def test_an_idle_socket_that_has_lost_its_connection_is_replaced(pool_of):
    lost, new = client_with(UP, zmq.EVENT_DISCONNECTED), client_with(UP)
    pool = pool_of(lost, new)
    for _ in range(POOL_SOCKETS + 1):
        assert b"reply" == pool.call(b"ping", 0.01)
    assert 1 == lost.send.call_count
    lost.close.assert_called_once_with()
    new.close.assert_not_called()
    pool.close()
    new.close.assert_called_once_with()


@pytest.mark.parametrize(
    ("events", "polls", "error"),
    [
        ([UP], [False], UnreachableError),
        ([zmq.EVENT_CONNECT_RETRIED], [True], UnreachableError),
        ([UP], [True, False], TimedOutError),
        ([UP, None, zmq.EVENT_DISCONNECTED], [True, True], DisconnectedError),
    ],
)
def test_a_failure_closes_the_socket_and_tells_whether_the_request_was_sent(pool_of, events, polls, error):
    client = client_with(*events, reply=None)
    with pytest.raises(error):
        pool_of(client, polls=polls).call(b"ping", 1.0)
    assert (error is not UnreachableError) == client.send.called
    client.close.assert_called_once_with()


@pytest.mark.parametrize(("timeout_s", "waited_s"), [(0.25, 0.125), (8.0, REFRESH_S)])
def test_a_slow_name_server_delays_a_request_to_a_known_name_only_briefly(pool_of, timeout_s, waited_s):
    client, lookup = client_with(UP, host="node.test"), Mock(**{"result.side_effect": TimeoutError})
    resolver = SimpleNamespace(known=lambda _name: ("192.0.2.1", "192.0.2.2"), refresh=lambda _name: lookup)
    pool_of(client, resolver=resolver).call(b"ping", timeout_s)
    lookup.result.assert_called_once_with(waited_s)
    assert "192.0.2.1" == client.ip
