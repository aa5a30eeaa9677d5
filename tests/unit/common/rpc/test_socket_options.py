"""The options on which our sockets rely to notice lost peers and to bound their memory."""

from unittest.mock import Mock

import pytest
import zmq

from common.protocol.requests_and_replies import REPLY_BYTES, REQUEST_BYTES
from common.rpc import sockets


class Options(dict):
    """Records the options of a socket."""

    setsockopt = setsockopt_string = dict.__setitem__


@pytest.fixture
def client():
    sockets.prepare_client(options := Options(), reconnect_ms=(20, 200), in_flight=10)
    return options


@pytest.fixture
def server():
    sockets.prepare_server(options := Options(), peer_in_flight=10)
    return options


def test_a_client_notices_a_lost_host_and_reconnects_soon(client):
    assert 0 < client[zmq.HEARTBEAT_IVL] < client[zmq.HEARTBEAT_TIMEOUT] <= 3_000
    assert 0 < client[zmq.CONNECT_TIMEOUT] < 1_000
    assert 20 == client[zmq.RECONNECT_IVL]
    assert 200 == client[zmq.RECONNECT_IVL_MAX]


def test_a_client_keeps_no_request_for_later_and_has_room_for_all_replies(client):
    assert client[zmq.IMMEDIATE]
    assert 0 == client[zmq.LINGER]
    assert client[zmq.RCVHWM] > 20
    assert REPLY_BYTES == client[zmq.MAXMSGSIZE]


def test_a_server_frees_the_connection_of_a_lost_host_without_heartbeats(server):
    assert zmq.HEARTBEAT_IVL not in server
    assert server[zmq.TCP_KEEPALIVE]
    silent_s = server[zmq.TCP_KEEPALIVE_IDLE] + server[zmq.TCP_KEEPALIVE_CNT] * server[zmq.TCP_KEEPALIVE_INTVL]
    assert 1_000 * silent_s == server[zmq.TCP_MAXRT]


def test_a_server_limits_what_a_peer_may_send_and_has_room_for_all_replies(server):
    assert REQUEST_BYTES == server[zmq.MAXMSGSIZE]
    assert 10 == server[zmq.RCVHWM]
    assert server[zmq.SNDHWM] > 20
    assert 0 < server[zmq.HANDSHAKE_IVL] <= 10_000
    assert server[zmq.ZAP_DOMAIN]


def test_an_encrypted_server_admits_nobody_without_an_authenticator(server):
    sockets.encrypt_server(server, Mock())
    assert server[zmq.CURVE_SERVER]
    assert server[zmq.ZAP_ENFORCE_DOMAIN]


@pytest.mark.parametrize(("address", "is_ipv6"), [("[::1]:5002", True), ("node.test:5002", False)])
def test_only_an_ipv6_address_turns_ipv6_on(address, is_ipv6):
    assert f"tcp://{address}" == sockets.endpoint(options := Options(), address)
    assert is_ipv6 == bool(options.get(zmq.IPV6))
