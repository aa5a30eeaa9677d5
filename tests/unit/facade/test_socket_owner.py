"""Tests of facade.socket_owner, with real sockets."""

import os
import socket
import struct
import subprocess
import sys
from contextlib import ExitStack

import pytest

from facade.client_disconnects import HttpPeer
from facade.socket_owner import peer_uid
from scripts.launcher.background_processes import ROOT


@pytest.fixture
def connect():
    """Connects a client to a server. Returns the client's socket and the accepted one."""
    with ExitStack() as stack:

        def connected(listen_at="127.0.0.1", connect_to="127.0.0.1", source=None):
            family = socket.AF_INET6 if ":" in listen_at else socket.AF_INET
            is_mapped = listen_at.startswith("::ffff")
            with socket.create_server((listen_at, 0), family=family, dualstack_ipv6=is_mapped) as server:
                target = connect_to, server.getsockname()[1]
                client = stack.enter_context(socket.create_connection(target, source_address=source))
                return client, stack.enter_context(server.accept()[0])

        yield connected


@pytest.mark.parametrize(
    ("listen_at", "connect_to"),
    [
        ("127.0.0.1", "127.0.0.1"),
        ("127.0.0.9", "127.0.0.9"),
        ("::1", "::1"),
        ("::ffff:127.0.0.1", "127.0.0.1"),
        ("127.0.0.1", "::ffff:127.0.0.1"),
    ],
)
def test_the_account_of_a_client_is_known_even_after_it_has_finished_sending(connect, listen_at, connect_to):
    client, accepted = connect(listen_at, connect_to)
    assert os.geteuid() == peer_uid(accepted)

    client.shutdown(socket.SHUT_WR)
    assert os.geteuid() == peer_uid(accepted)


@pytest.mark.parametrize("resets", [False, True])
def test_a_client_that_has_closed_its_socket_is_unknown_and_not_root(connect, resets):
    client, accepted = connect()
    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
    client.close()

    assert peer_uid(accepted) is None


def test_a_listener_at_the_port_of_a_client_that_is_gone_is_not_taken_for_it(connect):
    # The client binds an address of its own. A port that connect() picks may be shared with other tests' connections,
    # and nobody could listen at it then.
    client, accepted = connect(source=("127.0.0.8", 0))
    address = client.getsockname()
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_LINGER2, -1)  # The kernel then forgets the socket at once.
    client.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    client.close()
    assert b"" == accepted.recv(1)

    with socket.create_server(address):
        assert peer_uid(accepted) is None


def test_the_kernel_is_asked_once_for_a_connection(connect):
    client, accepted = connect()
    peer = HttpPeer(accepted.fileno, accepted.send)
    assert os.geteuid() == peer.uid

    client.close()
    assert os.geteuid() == peer.uid


@pytest.mark.slow
def test_the_overflow_uid_is_an_account_only_outside_of_user_namespaces(connect):
    client, accepted = connect()
    os.fchown(client.fileno(), 65_534, -1)
    assert 65_534 == peer_uid(accepted)

    os.fchown(client.fileno(), 1_234, -1)
    script = "import socket; from facade.socket_owner import peer_uid; print(peer_uid(socket.socket(fileno=0)))"
    command = ["unshare", "--map-root-user", sys.executable, "-c", script]
    assert "None\n" == subprocess.check_output(command, stdin=accepted, cwd=ROOT, text=True)
