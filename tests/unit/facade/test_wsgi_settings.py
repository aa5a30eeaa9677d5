"""Tests of facade.wsgi: which settings a facade takes. Its parts are mocks; test_wsgi.py has real ones."""

import json
from unittest.mock import MagicMock, Mock

import pytest

from common import config
from common.cluster.host_roster import Roster, ports_of, write_roster
from common.config import data_folder_lookup
from facade import wsgi

LISTED, UNLISTED = "127.0.0.1:5000", "127.0.0.1:6000"  # The default configuration has the registry of the first.


class Machine:
    """A machine with a config.toml, and the facade that is started on it."""

    def __init__(self, folder, monkeypatch):
        self.path = folder / "config.toml"
        self.path.write_text("# defaults")
        self.running, self.has_registry = set(), False
        self.assembly, self.bridge, self.scheduler = Mock(), Mock(), Mock()
        self.scheduler.wait = lambda result: result
        self.scheduler.loop.run_in_executor = lambda _executor, call: call()
        parts = {
            "Assembly": self.assembly,
            "Bridge": self.bridge,
            "Scheduler": lambda: self.scheduler,
            "WaitressHost": Mock(),
            "logs": Mock(),
            "tracing": Mock(),
        }
        for name, part in parts.items():
            monkeypatch.setattr(wsgi, name, part)
        monkeypatch.setattr(data_folder_lookup, "folders_of", lambda *_: sorted(self.running))
        monkeypatch.setattr(data_folder_lookup, "is_running", lambda _folder: True)
        monkeypatch.setattr(data_folder_lookup, "has_registry", lambda _settings: self.has_registry)
        monkeypatch.setenv(config.CONFIG_FILE, str(self.path))

    def start_host(self, name, address=LISTED, more=""):
        folder = self.path.parent / name
        write_roster(folder, Roster(address).joined())
        path = folder / data_folder_lookup.CONFIG
        path.write_text(
            f'[serve]\nhost = "{address}"\n[registry]\naddresses = ["{ports_of(address).registry}"]\n{more}'
        )
        self.running.add(folder)
        return path

    def look_again(self):
        _interval_s, follow, _stop = self.scheduler.repeat.call_args.args
        follow()

    @property
    def used_paths(self):
        return [call.kwargs["path"] for call in self.assembly.call_args_list]


@pytest.fixture
def machine(tmp_path, monkeypatch):
    return Machine(tmp_path, monkeypatch)


def status_of(app, path):
    start_response = Mock()
    app({"PATH_INFO": path, "REQUEST_METHOD": "GET"}, start_response)
    return start_response.call_args.args[0]


def test_a_facade_takes_the_settings_of_a_host_that_starts_later_and_follows_them(machine):
    wsgi.create()
    machine.look_again()
    assert [machine.path] == machine.used_paths
    host = machine.start_host("a")
    machine.look_again()
    assert [machine.path, host] == machine.used_paths
    machine.assembly.return_value.subscriptions.stop.assert_called_once()
    machine.start_host("a", more="# the same settings\n")
    machine.look_again()
    assert [machine.path, host] == machine.used_paths
    machine.start_host("a", more="[facade]\nstreams = 7\n")
    machine.look_again()
    assert 7 == machine.assembly.call_args.args[1].facade.streams
    assert 2 == machine.bridge.return_value.replace.call_count


def test_an_edit_of_a_file_that_belongs_to_no_host_is_not_followed(machine):
    wsgi.create()
    machine.path.write_text("[facade]\nstreams = 7\n")
    machine.look_again()
    assert [machine.path] == machine.used_paths


def test_a_facade_prefers_the_host_whose_registry_it_lists_and_stays_with_it(machine):
    machine.start_host("a", UNLISTED)
    listed = machine.start_host("b")
    wsgi.create()
    machine.start_host("b", more="# it has stopped\n")
    machine.running.remove(listed.parent)
    machine.look_again()
    assert [listed] == machine.used_paths


def test_a_cluster_that_is_configured_by_hand_goes_before_another_host(machine):
    machine.start_host("a", UNLISTED)
    machine.has_registry = True
    wsgi.create()
    assert [machine.path] == machine.used_paths
    machine.scheduler.repeat.assert_not_called()


def test_a_facade_does_not_guess_among_several_hosts(machine):
    machine.start_host("a", UNLISTED)
    machine.start_host("b", "127.0.0.1:7000")
    with pytest.raises(SystemExit, match="several hosts"):
        wsgi.create()


def test_a_facade_does_not_serve_in_clear_text_what_should_be_encrypted(machine):
    machine.path.write_text('[facade]\ntls_cert = "cert.pem"\ntls_key = "key.pem"\n')
    with pytest.raises(SystemExit, match="a WSGI server would not use it"):
        wsgi.create()


def test_a_facade_refuses_requests_while_the_settings_of_its_host_cannot_be_used(machine, logged):
    host = machine.start_host("a")
    wsgi.create()
    machine.start_host("a", more='[security]\ntokens = "missing.toml"\n')
    for _ in range(2):
        machine.look_again()
    app = machine.bridge.return_value.replace.call_args.args[0]
    assert "503 Service Unavailable" == status_of(app, "/v1/messages")
    assert "200 OK" == status_of(app, "/livez")
    assert 1 == sum(line["log_level"] == "warning" for line in logged)
    machine.start_host("a")
    machine.look_again()
    assert [host, host] == machine.used_paths


def test_a_facade_waits_for_the_settings_of_a_host_that_it_was_given(machine, monkeypatch):
    monkeypatch.setenv(config.CONFIG_FILE, str(machine.path.parent / "a" / data_folder_lookup.CONFIG))
    wsgi.create()
    assert "503 Service Unavailable" == status_of(machine.bridge.call_args.args[1], "/v1/messages")
    host = machine.start_host("a")
    machine.look_again()
    assert [host] == machine.used_paths


def test_a_facade_takes_the_new_key_of_its_host(machine, monkeypatch):
    monkeypatch.setattr(
        wsgi.process_setup, "keyring_of", lambda _settings, folder, _own: Mock(secret=[*folder.glob("keys")])
    )
    host = machine.start_host("a", more='[security]\nkeys = "keys"\n')
    wsgi.create()
    machine.look_again()
    assert [host] == machine.used_paths
    (host.parent / "keys").mkdir()
    machine.look_again()
    assert [host, host] == machine.used_paths


def test_a_facade_serves_again_when_a_missing_token_file_appears(machine):
    host = machine.start_host("a")
    wsgi.create()
    machine.start_host("a", more='[security]\ntokens = "tokens.toml"\n')
    machine.look_again()
    (host.parent / "tokens.toml").write_text("# no tokens")
    machine.look_again()
    assert machine.assembly.call_args.kwargs["tokens"] is not None


def test_a_facade_goes_on_serving_if_its_own_file_becomes_invalid(machine):
    wsgi.create()
    machine.path.write_text("[broken")
    machine.look_again()
    machine.bridge.return_value.replace.assert_not_called()


def test_the_status_warns_of_a_server_that_is_open_to_the_network(machine):
    wsgi.create()
    wsgi.WaitressHost.call_args.kwargs["on_address"]("0.0.0.0:8080")
    (warning,) = machine.assembly.call_args.kwargs["warnings"]
    assert "0.0.0.0:8080" in warning


def test_the_limits_of_a_host_reach_the_server_and_the_previous_facade_retires(machine):
    wsgi.create()
    machine.start_host("a", more="[facade]\nstreams = 7\n[limits]\nstalled_s = 9\n")
    machine.look_again()
    replaced = machine.bridge.return_value.replace.call_args
    assert replaced.args[0] is machine.assembly.return_value.app
    assert replaced.args[1].stalled_s == 9
    assert replaced.kwargs["watch_client"] is wsgi.WaitressHost.return_value.watch_client
    assert wsgi.WaitressHost.call_args.args == (7, 9)
    first, second = machine.assembly.call_args_list
    assert first.kwargs["hosts"] is None
    assert second.kwargs["hosts"].roster.own == LISTED
    assert second.kwargs["own"] is None
    first.args[2].set.assert_called_once()
    deadline_s = config.Config().facade.deadline_s
    machine.scheduler.loop.call_later.assert_called_once_with(2 * deadline_s, machine.assembly.return_value.pools.close)
    wsgi.logs.set_shows_writes.assert_called_with(shown=False, with_texts=False)


def test_a_refusal_says_whether_the_host_is_missing_or_its_settings_are_wrong(machine, monkeypatch, logged):
    monkeypatch.setenv(config.CONFIG_FILE, str(machine.path.parent / "a" / data_folder_lookup.CONFIG))
    wsgi.create()
    app = machine.bridge.call_args.args[1]

    def body(method="GET"):
        return b"".join(app({"PATH_INFO": "/v1/messages", "REQUEST_METHOD": method}, Mock()))

    machine.look_again()
    assert "threefold serve" in json.loads(body())["message"]
    assert body("HEAD") == b""
    for more in ("[broken", "", "[broken"):
        machine.start_host("a", more=more)
        machine.look_again()
    assert "see the log" in json.loads(body())["message"]
    assert sum(line["log_level"] == "warning" for line in logged) == 2, "a mistake that returns is logged again"
    machine.assembly.return_value.subscriptions.stop.assert_called_once()


def test_a_facade_stops_looking_for_hosts_once_a_cluster_that_is_configured_by_hand_answers(machine):
    wsgi.create()
    machine.has_registry = True
    machine.look_again()
    machine.start_host("a")
    machine.look_again()
    assert machine.used_paths == [machine.path]
    machine.scheduler.repeat.call_args.args[2].set.assert_called_once()


def test_a_host_whose_registry_is_listed_is_followed_although_that_registry_answers(machine, monkeypatch):
    monkeypatch.setattr(wsgi.process_setup, "keyring_of", Mock(return_value=None))
    machine.has_registry = True
    host = machine.start_host("a", more='[facade]\naddress = "0.0.0.0:5000"\n')
    wsgi.create()
    assert machine.used_paths == [host]
    assert wsgi.process_setup.keyring_of.call_args.args[2] == LISTED
    assert machine.bridge.call_args.kwargs["watch_client"] is wsgi.WaitressHost.return_value.watch_client
    wsgi.logs.configure.assert_called_once_with("facade")


def test_a_host_in_another_container_is_not_followed(machine, monkeypatch):
    monkeypatch.setattr(wsgi.process_setup, "keyring_of", Mock(return_value=None))
    monkeypatch.setattr(wsgi, "socket", MagicMock(**{"socket.return_value.__exit__.return_value": False}))
    wsgi.socket.socket.return_value.__enter__.return_value.bind.side_effect = OSError
    machine.start_host("a")
    wsgi.create()
    assert machine.used_paths == [machine.path]
    assert wsgi.process_setup.keyring_of.call_args.args[2] == config.Config().facade.address
