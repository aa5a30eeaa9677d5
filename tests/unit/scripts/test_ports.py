"""Tests of scripts.launcher.ports."""

import socket

from common import config, hostport
from scripts.launcher.ports import free_addresses, is_free, write_config


def test_a_port_is_taken_while_a_socket_listens_there():
    """Once the socket is closed the port is free."""
    (address,) = free_addresses(1)
    with socket.create_server(hostport.split(address)):
        assert not is_free(address)
    assert is_free(address)


def test_a_port_is_given_away_once():
    """Until RESERVED_S have passed no caller gets it again, even if nothing listens there yet."""
    given = [address for _ in range(20) for address in free_addresses(100)]

    assert len(given) == len({*given})


def test_a_written_configuration_is_valid(tmp_path):
    """It has what was asked for; loading it checks that no address stands twice."""
    write_config(tmp_path / "config.toml", nodes=5, registries=2, more='[storage]\nengine = "embedded"\n')
    settings = config.load(tmp_path / "config.toml")

    assert 5 == len(settings.service_ips.logging_service)
    assert 2 == len(settings.registry.addresses)
    assert "embedded" == settings.storage.engine
