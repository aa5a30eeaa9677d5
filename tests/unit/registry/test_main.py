"""Tests of registry.__main__."""

import pytest

from common.protocol.requests_and_replies import Lookup, LookupResult, State
from common.rpc.client import ask
from scripts.launcher.free_ports import free_addresses, write_config
from tests.support.processes import run_program, started, wait_for


@pytest.mark.slow
def test_wrong_options_are_named_in_the_error(tmp_path):
    """A service that does not exist, and a port out of range, are named."""
    write_config(tmp_path / "config.toml")
    file = ("--config", str(tmp_path / "config.toml"))
    unknown = run_program("registry", "--service-ips", "loging-service 127.0.0.1:5002", *file)
    impossible = run_program("registry", "--port", "70000", *file)

    assert 1 == unknown.returncode
    assert 2 == impossible.returncode
    assert "unknown service 'loging-service'; did you mean 'logging-service'?" in unknown.stderr
    assert "70000 is not in the range 1<=x<=65535" in impossible.stderr


@pytest.mark.slow
def test_the_registry_answers_from_its_options(tmp_path, transport):
    """--port and --service-ips replace what config.toml says."""
    write_config(tmp_path / "config.toml")
    (address,) = free_addresses(1)
    port, ips = address.partition(":")[2], "logging-service 127.0.0.1:7002,logging-service 127.0.0.1:7003"
    with started("registry", "--port", port, "--service-ips", ips, "--config", str(tmp_path / "config.toml")):
        wait_for(transport, address, State.READY)
        known = ask(transport, address, Lookup(name="configured-logging-service"), LookupResult, timeout_s=1.0)

    assert ("127.0.0.1:7002", "127.0.0.1:7003") == known.values
