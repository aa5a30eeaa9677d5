"""Commands on a host of `threefold setup`: which find it, and where its admin token is sent."""

import os
import sys
from contextlib import ExitStack
from types import SimpleNamespace
from unittest import mock

import pytest

from common import config
from common.cluster.host_roster import Roster, write_roster
from common.config import data_folder_lookup
from common.protocol.roster_exchange import HostEntry
from common.security import tokens
from common.security.tokens import Scope, Token, digest_of
from scripts.client import Client, RefusedError, connection
from scripts.launcher import lock_and_config_files
from scripts.launcher.free_ports import free_addresses
from scripts.machine.files_programs_systemd import Machine
from scripts.shared import data_folder_selection, installed_host_lookup
from tests.support.commands import threefold


class Installation(Machine):
    """The files of a running host with a port and a data folder of its own. `received` has each Authorization."""

    def __init__(self, root, serve):
        super().__init__(root)
        self.data = self.path("/srv/log")
        self.token_file = self.path("/etc/threefold/secrets/tokens.toml")
        self.received = []
        self.write("/etc/threefold/admin-token", "sesame\n")
        tokens.write(self.token_file, [Token("admin", (Scope.ADMIN,), digest_of("sesame"))])
        self.address = serve(self._answer)
        self.data.mkdir(parents=True)
        self.listen_at(self.address)
        self.running = ExitStack()
        self.running.enter_context(lock_and_config_files.locked(self.data))

    def command_of(self, _unit):
        return "/opt/threefold/bin/threefold serve --data /srv/log"

    def listen_at(self, address, **facade):
        tables = {
            "serve": {"host": "10.0.0.1:6000"},
            "facade": {"address": address, **facade},
            "security": {"tokens": str(self.token_file)},
        }
        lock_and_config_files.write_config(self.data, config.check(tables), self.path("/etc/threefold/config.toml"))

    def _answer(self, environ, start_response):
        self.received.append(environ.get("HTTP_AUTHORIZATION"))
        start_response("200 OK" if self.received[-1] == "Bearer sesame" else "401 Unauthorized", [])
        return [b'{"tokens": [], "alerts": [], "destinations": []}']


@pytest.fixture
def machine(tmp_path, serve, monkeypatch):
    """Commands run as those of an installed program do, without a config.toml, and write to a terminal."""
    made = Installation(tmp_path, serve)
    for name in list(os.environ):
        if name.startswith(("THREEFOLD_", "FACADE_")) or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for module in (config, config.loading):
        monkeypatch.setattr(module, "default_path", lambda environ: config.state_folder(environ) / config.NAME)
    monkeypatch.setattr(installed_host_lookup, "Machine", lambda: made)
    monkeypatch.setattr(connection, "ADMIN_TOKEN", str(made.path(connection.ADMIN_TOKEN)))
    made.is_terminal = True
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: made.is_terminal, raising=False)
    with made.running:
        yield made


@pytest.mark.parametrize(
    "line", ["alerts list", "tokens list --cluster", "alerts list --data {data}", "--url http://{address}/ alerts list"]
)
def test_a_command_at_a_terminal_finds_the_host_and_its_token(machine, line):
    ended = threefold(*line.format_map(vars(machine)).split())

    assert 0 == ended.returncode, ended.stderr
    assert {"Bearer sesame"} == set(machine.received)


def test_a_script_and_the_python_client_send_no_token_and_learn_its_file(machine):
    machine.is_terminal = False

    assert "/etc/threefold/admin-token" in threefold("alerts", "list", "--data", machine.data).stderr
    with Client(machine.address) as client, pytest.raises(RefusedError, match="/etc/threefold/admin-token"):
        client.alerts()
    assert {None} == set(machine.received)


def test_the_collector_sends_no_token_even_at_a_terminal(machine, tmp_path):
    (tmp_path / "app.log").write_text("a line\n")

    ended = threefold("collect", "--once", "--data", machine.data, "--state", tmp_path / "read", tmp_path / "app.log")

    assert "/etc/threefold/admin-token" in ended.stderr
    assert {None} == set(machine.received)


def test_the_mcp_server_sends_no_token_even_at_a_terminal(machine, monkeypatch):
    server = SimpleNamespace(LogServer=lambda client: client.alerts())
    monkeypatch.setitem(sys.modules, "scripts.mcp_server.server", server)

    assert "/etc/threefold/admin-token" in threefold("mcp", "--data", machine.data).stderr
    assert [None] == machine.received


@pytest.mark.parametrize(("token", "sent"), [("mine", "Bearer mine"), ("", None)])
def test_a_given_token_is_never_replaced(machine, token, sent):
    threefold("alerts", "list", FACADE_TOKEN=token)
    threefold("alerts", "list", "--token", token)
    threefold("--token", token, "alerts", "list")

    assert [sent] * 3 == machine.received


def test_no_option_or_variable_leads_the_token_to_another_server(machine, tmp_path):
    own, other = free_addresses(1)[0], machine.address
    machine.listen_at(own)
    (tmp_path / "other.toml").write_text(f'[facade]\naddress = "{other}"\n')

    threefold("alerts", "list", "--url", other)
    threefold("alerts", "list", FACADE_URL=f"{own} {other}")
    threefold("alerts", "list", THREEFOLD_CONFIG=str(tmp_path / "other.toml"))
    threefold("alerts", "list", "--data", machine.data, THREEFOLD_FACADE__ADDRESS=other)

    assert [None] * 4 == machine.received


def test_an_opened_host_gets_the_token_at_its_https_port_and_its_peers_do_not(machine):
    machine.listen_at(machine.address, cluster_https=True)
    host = installed_host_lookup.find()

    assert "sesame" == host.token_for([machine.address, "https://10.0.0.1:6443"])
    assert "" == host.token_for(["https://10.0.0.2:6443"])
    assert "" == host.token_for(["http://10.0.0.1:6443"])


def test_a_proxy_does_not_get_the_token(machine, monkeypatch):
    machine.listen_at("10.0.0.1:6000")
    assert "sesame" == installed_host_lookup.find().token_for(["10.0.0.1:6000"])

    monkeypatch.setenv("http_proxy", f"http://{machine.address}")

    assert "" == installed_host_lookup.find().token_for(["10.0.0.1:6000"])


def test_a_program_at_the_port_of_a_stopped_host_does_not_get_the_token(machine):
    machine.running.close()

    threefold("alerts", "list", "--url", machine.address)

    assert [None] == machine.received


def test_nobody_is_told_to_start_a_removed_host(machine):
    machine.listen_at(free_addresses(1)[0])
    machine.running.close()
    hosts = Roster("10.0.0.1:6000").joined().merged([HostEntry("10.0.0.2:6000")])
    write_roster(machine.data, hosts)
    assert "systemctl start" in threefold("status").stderr

    write_roster(machine.data, hosts.without(hosts.own))
    assert "removed from its cluster" in threefold("status").stderr


def test_tokens_acts_on_the_host_only_at_a_terminal(machine):
    config_file = machine.path("/etc/threefold/config.toml")
    config_file.write_text("[storage]\n")
    typed = threefold("tokens", "add", "ada", "--scope", "edit", THREEFOLD_CONFIG=str(config_file))
    assert "" == typed.stderr
    threefold("tokens", "add", "eve", "--scope", "edit", "--token", "lost", THREEFOLD_CONFIG=str(config_file))
    machine.is_terminal = False
    piped = threefold("tokens", "add", "ci", "--scope", "read", THREEFOLD_CONFIG=str(config_file))

    assert ["Bearer sesame", "Bearer lost"] == machine.received
    assert ["admin", "eve"] == [token.name for token in tokens.read(machine.token_file)]
    assert f"--data {machine.data}" in piped.stderr


@pytest.mark.parametrize("line", ["config check", "config show", "config check --data {data}"])
def test_config_reads_the_file_of_the_host_at_a_terminal_and_names_it_to_a_script(machine, line):
    words = line.format(data=machine.data).split()
    machine.write("/etc/threefold/config.toml", "[storage]\nretention_dayz = 3\n")
    typed = threefold(*words)
    machine.is_terminal = False
    piped = threefold(*words)

    assert 1 == typed.returncode
    assert "retention_dayz" in typed.stderr
    assert 0 == piped.returncode
    assert "/etc/threefold/config.toml" in piped.stderr


def test_config_checks_the_token_file_of_the_running_host(machine):
    machine.write("/etc/threefold/config.toml", "[storage]\n")
    os.utime(machine.path("/etc/threefold/config.toml"), (0, 0))  # It has not been edited since the start.
    assert 0 == threefold("config", "check").returncode

    machine.token_file.write_text("[[token")
    ended = threefold("config", "check")

    assert 1 == ended.returncode
    assert "tokens.toml" in ended.stderr


@pytest.mark.parametrize(("command", "finds"), [("cluster verify", True), ("cluster wipe", False), ("restore", False)])
def test_a_command_that_deletes_files_does_not_choose_the_host(machine, monkeypatch, command, finds):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    with mock.patch.dict(os.environ):
        data_folder_selection.select(config.default_path(os.environ), None, command)

        assert finds == (os.environ.get(config.CONFIG_FILE) == str(machine.data / data_folder_lookup.CONFIG))


def test_a_trial_of_the_user_stays_the_default_while_it_runs(machine, monkeypatch):
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    path = config.default_path(os.environ)
    trial = data_folder_lookup.default_folder(path, os.environ)
    trial.mkdir(parents=True)
    (trial / data_folder_lookup.CONFIG).touch()

    with lock_and_config_files.locked(trial):
        assert data_folder_selection.installed_data(path) is None
    assert machine.data == data_folder_selection.installed_data(path)
