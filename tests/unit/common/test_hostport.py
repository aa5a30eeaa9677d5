"""Tests of common.hostport."""

import socket

import pytest

from common import hostport


@pytest.mark.parametrize(
    ("address", "host", "port"),
    [("127.0.0.1:5000", "127.0.0.1", 5_000), ("node-1.example:80", "node-1.example", 80), ("[::1]:5000", "::1", 5_000)],
)
def test_an_address_is_a_host_and_a_port(address, host, port):
    """Splitting and joining are inverse; only an IPv6 address has brackets."""
    assert hostport.ADDRESS.fullmatch(address)
    assert (host, port) == hostport.split(address)
    assert address == hostport.join(host, port)
    assert (socket.AF_INET6 if ":" in host else socket.AF_INET) is hostport.family(host)
    assert host.startswith("node") is hostport.is_name(host)


@pytest.mark.parametrize("wrong", ["::1:5000", "[::1]", "host", "host:0", "[host]:1", "a b:1", "host:123456"])
def test_other_texts_are_no_addresses(wrong):
    """An IPv6 address needs its brackets, and a port is a number from 1 on."""
    assert not hostport.ADDRESS.fullmatch(wrong)


@pytest.mark.parametrize(
    ("host", "beyond_this_machine", "public"),
    [
        ("127.8.8.8", False, False),
        ("localhost", False, False),
        ("10.0.0.1", True, False),
        ("0.0.0.0", True, True),
        ("8.8.8.8", True, True),
        ("facade.example", True, True),
        ("localhost.example", True, True),
        ("127.0.0.1.example", True, True),
    ],
)
def test_a_server_that_others_reach_is_warned_about(host, beyond_this_machine, public):
    """Unless it has tokens or keys; a member of Hazelcast has neither, so it must not be public."""
    address = f"{host}:5000"
    facade = hostport.facade_warnings(address, authenticates=False)
    server = hostport.server_warnings(address, keys=False)

    assert [beyond_this_machine] * 2 == [bool(facade), bool(server)]
    assert public is bool(hostport.member_warnings(address))
    assert all(address in one and "[security] tokens" in one for one in facade)
    assert all(address in one and "[security] keys" in one for one in server)
    assert () == hostport.facade_warnings(address, authenticates=True) == hostport.server_warnings(address, keys=True)


@pytest.mark.parametrize(
    ("listener", "tls", "url"),
    [
        ("0.0.0.0:80", False, "http://127.0.0.1:80/"),
        ("[::]:80", False, "http://[::1]:80/"),
        ("logs.test:443", True, "https://logs.test:443/"),
    ],
)
def test_the_local_url_of_a_listener_is_one_that_can_be_reached(listener, tls, url):
    assert url == hostport.local_url(listener, tls=tls)


def test_a_mapped_ipv4_address_is_as_local_as_the_plain_one():
    assert hostport.is_loopback("[::ffff:127.0.0.1]:1")
    assert not hostport.is_loopback("[::ffff:192.0.2.1]:1")
