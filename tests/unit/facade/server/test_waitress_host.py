"""Tests of facade.server.waitress_host, with stand-ins for the objects of waitress."""

import socket
from unittest.mock import Mock

import pytest

from facade.server.waitress_host import WaitressHost


@pytest.fixture
def sockets():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        yield ours, theirs


def environ(server, connection):
    return {"waitress.client_disconnected": Mock(__self__=Mock(server=server, socket=connection))}


def server_at(port):
    return Mock(adj=Mock(threads=4), effective_host="127.0.0.1", effective_port=str(port))


def test_waitress_gets_a_thread_for_each_stream_once_and_each_address_is_reported_once(sockets):
    addresses = []
    host = WaitressHost(10, 1.0, on_address=addresses.append)
    first, second = server_at(1), server_at(2)
    for server in (first, first, second):
        host.watch_client(environ(server, sockets[0]))
    first.task_dispatcher.set_thread_count.assert_called_once_with(14)
    second.task_dispatcher.set_thread_count.assert_not_called()
    assert ["127.0.0.1:1", "127.0.0.1:2"] == addresses


def test_a_client_has_left_only_when_it_has_closed_its_connection(sockets):
    ours, theirs = sockets
    host = WaitressHost(10, 1.0, on_address=Mock())
    has_left = host.watch_client(environ(server_at(1), ours))
    assert not has_left()
    theirs.close()
    assert has_left()
    assert not host.watch_client({})(), "another server tells nothing of its clients"
