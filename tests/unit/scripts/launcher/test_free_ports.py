"""Tests of scripts.launcher.free_ports."""

import socket
from types import SimpleNamespace

from common import config, hostport
from scripts.launcher import free_ports
from scripts.launcher.free_ports import free_addresses, is_free, write_config


def test_a_port_is_taken_while_a_socket_listens_there():
    """Once the socket is closed the port is free."""
    (address,) = free_addresses(1)
    with socket.create_server(hostport.split(address)):
        assert not is_free(address)
    assert is_free(address)


def test_a_port_is_given_away_once_a_minute_and_only_if_it_is_free(tmp_path, monkeypatch):
    """Until RESERVED_S have passed no caller gets it again, even if nothing listens there yet."""

    def port_at(now_s):
        """The search begins at the same port at all of these times."""
        [address] = free_addresses(1, clock=lambda: now_s)
        return hostport.split(address)[1]

    monkeypatch.setattr(free_ports, "tempfile", SimpleNamespace(gettempdir=lambda: tmp_path))
    monkeypatch.setattr(free_ports, "is_free", lambda address: address != "127.0.0.1:10001")

    assert [10_000, 10_002, 10_003, 10_000] == [port_at(now_s) for now_s in (0, 11, 55, 66)]


def test_a_written_configuration_is_valid(tmp_path):
    """It has what was asked for; loading it checks that no address stands twice."""
    write_config(tmp_path / "config.toml", nodes=5, registries=2, more='[storage]\nengine = "embedded"\n')
    settings = config.load(tmp_path / "config.toml")

    assert 5 == len(settings.service_ips.logging_service)
    assert 2 == len(settings.registry.addresses)
    assert "embedded" == settings.storage.engine
