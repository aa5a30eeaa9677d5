"""Tests of facade.wsgi without a cluster; tests/interface/http/test_servers.py has the HTTP contract."""

import pytest
import urllib3

from common import config
from common.cluster.host_roster import Roster, write_roster
from common.config import data_folder_lookup
from common.hostport import split
from scripts.launcher import lock_and_config_files
from scripts.launcher.free_ports import free_addresses, write_config
from tests.support.processes import run_program
from tests.support.servers import facade_on
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow  # each test starts programs


def test_waitress_serves_the_facade_with_its_configuration(tmp_path):
    """The limits are those of the file in THREEFOLD_CONFIG, and pages of unknown hosts are refused."""
    write_config(tmp_path / "config.toml", more='[limits]\nfields = 7\nclient_rate = "1/day"\n')
    with (
        facade_on("waitress", tmp_path / "config.toml") as (address, _),
        urllib3.HTTPConnectionPool(*split(address), retries=False) as pool,
    ):
        assert 7 == pool.request("GET", "/v1/limits").json()["fields"]
        assert 421 == pool.request("GET", "/facade", headers={"Host": "other.test", "Accept-Language": "en"}).status
        assert [400, 429] == [pool.request("GET", "/v1/messages?limit=0").status for _ in range(2)]


@pytest.mark.parametrize("file", ["config.toml", "host/serve.toml"])
def test_waitress_takes_the_settings_of_a_host_that_starts_later(tmp_path, file):
    """It is not ready before, and follows each restart of the host, and closes if it cannot use the tokens."""
    write_config(tmp_path / "config.toml")
    folder, own, state = tmp_path / "host", free_addresses(1)[0], {"XDG_STATE_HOME": str(tmp_path)}
    with (
        facade_on("waitress", tmp_path / file, **state) as (address, _),
        urllib3.HTTPConnectionPool(*split(address), retries=False) as pool,
    ):
        assert 503 == pool.request("GET", "/readyz").status
        for fields in (7, 8):
            with lock_and_config_files.locked(folder):
                write_roster(folder, Roster(own).joined())
                data_folder_lookup.remember(tmp_path / "config.toml", folder, state)
                lock_and_config_files.write_config(
                    folder, config.check({"serve": {"host": own}, "limits": {"fields": fields}})
                )
                eventually(lambda fields=fields: pool.request("GET", "/v1/limits").json().get("fields") == fields)
        lock_and_config_files.write_config(
            folder, config.check({"serve": {"host": own}, "security": {"tokens": "missing.toml"}})
        )
        eventually(lambda: pool.request("GET", "/v1/limits").status == 503)


def test_waitress_does_not_serve_in_clear_text_what_should_be_encrypted(tmp_path):
    """It cannot use the certificate, so it does not start."""
    write_config(path := tmp_path / "config.toml")
    environ = {"THREEFOLD_FACADE__TLS_CERT": "cert.pem", "THREEFOLD_FACADE__TLS_KEY": "key.pem"}
    arguments = ("--listen=127.0.0.1:0", "--call", "facade.wsgi:create")
    ended = run_program("waitress", *arguments, THREEFOLD_CONFIG=str(path), **environ)
    assert 1 == ended.returncode
    assert "terminate TLS in a proxy" in ended.stderr


def test_a_missing_configuration_is_one_sentence(tmp_path):
    """The server does not start."""
    path = str(tmp_path / "missing.toml")
    ended = run_program("waitress", "--listen=127.0.0.1:0", "--call", "facade.wsgi:create", THREEFOLD_CONFIG=path)
    assert 1 == ended.returncode
    assert path in ended.stderr
    assert "Traceback" not in ended.stderr
