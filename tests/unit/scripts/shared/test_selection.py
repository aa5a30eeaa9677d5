"""Tests of the folder that the commands of `threefold` choose, and of their advice."""

import json
import os
import shutil
import socket
from contextlib import closing

import pytest
from click.testing import CliRunner

from common import config
from common.cluster.host_roster import Roster, ports_of, write_roster
from common.config import data_folder_lookup
from common.errors import FatalError
from nodes.storage.journal import SqliteJournal
from scripts.client.errors import HttpsRequiredError, RefusedError, UnavailableError
from scripts.command_line import program
from scripts.command_line.commands.http_client_setup import SYMPTOMS
from scripts.launcher import lock_and_config_files
from scripts.launcher.free_ports import free_addresses, write_config
from scripts.launcher.local_cluster import Cluster, journal_name
from scripts.shared import data_folder_selection
from scripts.shared.local_server_lookup import configured_facade
from tests.support.selection.cases import quick_only
from tests.support.waiting import eventually

COMMANDS = ["status", "read", "backup copy", "restore copy", "export", "import"]
COMMANDS += [f"cluster {words}" for words in ("wipe -y", "status", "verify", "compact", "down", "remove 10.0.0.1")]


class Machine:
    """A configuration, the files that its launchers leave, and the program."""

    def __init__(self, folder):
        self.folder, self.config = folder, folder / "config.toml"
        write_config(self.config)
        self.environ = {"THREEFOLD_CONFIG": str(self.config), "XDG_STATE_HOME": str(folder / "state")}

    def host(self, name, registry=None, tokens="", *, has_secrets=False):
        """The folder of a stopped host."""
        folder, own = self.folder / name, free_addresses(1)[0]
        write_roster(folder, Roster(own).joined())
        tables = {
            "serve": {"host": own},
            "facade": {"address": own},
            "registry": {"addresses": [registry or ports_of(own).registry]},
            "security": {"tokens": str(tokens), "keys": str(folder / "keys") if has_secrets else ""},
            "storage": {"directory": str(folder)},
            "service_ips": {"logging-service": [ports_of(own).node]},
        }
        lock_and_config_files.write_config(folder, config.check(tables), self.config)
        data_folder_lookup.remember(self.config, folder, self.environ)
        SqliteJournal(folder / journal_name(ports_of(own).node), "logs", own).close()
        return folder

    def launched(self, *, at_s):
        """The journal of a stopped `cluster up`, which last ran at a time."""
        with closing(Cluster(self.config)) as cluster:
            SqliteJournal(journal := cluster.journal(1), "logs", "a:1").close()
        (journal.parent / "logs").mkdir()
        (log := journal.parent / "logs" / "facade.log").touch()
        for file in (log, *journal.parent.glob("journal*")):
            os.utime(file, (at_s, at_s))
        return journal

    def run(self, line):
        """The exit code, and the output with the error."""
        words = line.replace("copy", str(self.folder / "copy")).split()
        unset = {"THREEFOLD_STORAGE__DIRECTORY": None, "FACADE_URL": None}  # also restored afterwards
        result = CliRunner().invoke(program.main, words, env=self.environ | unset)
        return result.exit_code, result.output + (
            str(result.exception) if isinstance(result.exception, FatalError) else ""
        )


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """A machine on which nothing has run."""
    monkeypatch.setattr("scripts.launcher.background_processes.running", list)
    return Machine(tmp_path)


@pytest.mark.parametrize("name", quick_only(["data/serve"], ["data/serve", "elsewhere"]))
def test_no_command_acts_on_an_older_folder_than_that_of_the_host(machine, name):
    """Each names the host's folder and `serve`, and nothing is removed or backed up."""
    journal, folder = machine.launched(at_s=1_000), machine.host(name)
    for line in COMMANDS:
        code, text = machine.run(line)
        assert 1 == code, (line, text)
        assert f"--data {folder}" in text, (line, text)
        assert "threefold serve" in text, (line, text)
        assert str(journal.parent) in text, line

    assert journal.exists()
    assert not (machine.folder / "copy").exists()
    assert str(journal) in machine.run(f"backup copy --data {journal.parent}")[1]


@pytest.mark.slow
def test_a_running_host_is_named_although_another_folder_is_newer(machine):
    """`--data` was forgotten."""
    folder = machine.host("elsewhere")
    machine.launched(at_s=2**32)
    with lock_and_config_files.locked(folder):
        for line in COMMANDS:
            code, text = machine.run(line)
            assert 1 == code, (line, text)
            assert f"is running in {folder}: add `--data {folder}`" in text, (line, text)
        assert "is starting or stopping" in machine.run(f"status --data {folder}")[1]


def test_a_host_at_the_configured_addresses_is_asked_but_keeps_its_files(machine):
    """That is a host on loopback, whose nodes commands reach without `--data`."""
    folder = machine.host("elsewhere", registry=config.load(machine.config).registry.addresses[0])
    with lock_and_config_files.locked(folder):
        assert f"check that `threefold serve` is running in {folder}" in machine.run("cluster verify")[1]
        assert f"add `--data {folder}`" in machine.run("backup copy")[1]


def test_a_stopped_host_gets_the_command_that_starts_it(machine):
    """Commands that need only its files work."""
    folder = machine.host("elsewhere")
    for line, expected in (
        ("status", 1),
        ("export", 1),
        ("cluster down", 1),
        ("backup copy", 0),
    ):
        code, text = machine.run(f"{line} --data {folder}")
        assert expected == code, text
        assert "`threefold serve --host 127." in text, text
        assert "cluster up" not in text, text
    assert 0 == machine.run(f"cluster wipe -y --data {folder}")[0]

    assert [] == list(folder.glob("journal*"))


@pytest.mark.slow
def test_cluster_up_keeps_its_commands_if_it_ran_last(machine):
    """They name its folder."""
    folder, journal = machine.host("data/serve"), machine.launched(at_s=2**32)
    assert "`threefold cluster up` starts it" in machine.run("status")[1]
    code, text = machine.run("cluster wipe -y")

    assert 0 == code
    assert str(journal.parent) in text
    assert not journal.exists()
    assert list(folder.glob("journal*"))


@pytest.mark.parametrize("line", ["status", "backup copy", "cluster wipe -y", "cluster verify"])
def test_an_unused_folder_is_named(machine, line):
    """The host may have been started by another account. Only a wipe succeeds, as scripts begin with one."""
    code, text = machine.run(line)

    assert code == int("wipe" not in line)
    assert str(machine.folder / "data" / "serve") in text, text
    assert "--data" in text, text


@pytest.mark.sampled
@pytest.mark.parametrize("cause", SYMPTOMS)
@pytest.mark.parametrize(
    "line", [pytest.param("bench --clients 1 --seconds 0.1", marks=pytest.mark.slow), "alerts apply copy"]
)
def test_an_error_that_a_command_rewords_keeps_the_advice(machine, monkeypatch, line, cause):
    """The facade stops after `alerts apply` has checked its rules, or its port serves HTTPS."""

    def answer(_connection, method, path, *_, **__):
        if cause is HttpsRequiredError:
            raise RefusedError(400, SYMPTOMS[cause]) from cause()
        if method == "GET" or "dry_run" in path:
            return {"alerts": [], "change": "created"}, {}
        raise UnavailableError(SYMPTOMS[cause]) from cause()

    def stop_after_a_failure(writers, *_):
        eventually(lambda: writers.failures)
        writers.stop()

    monkeypatch.setattr("scripts.client.connection.Connection.answer", answer)
    monkeypatch.setattr("scripts.shared.load_generator.Writers.__exit__", stop_after_a_failure)
    (machine.folder / "copy").write_text('[alerts.errors]\nquery = "error"\nnotify = "ops"\n')
    folder = machine.host("elsewhere")
    code, text = machine.run(line)

    assert 1 == code, text
    assert f"--data {folder}" in text, text


def test_no_command_reaches_another_cluster_at_the_address_of_a_stopped_host(machine):
    """It would report on that cluster, or erase its messages."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        folder = machine.host("elsewhere", registry=f"127.0.0.1:{other.getsockname()[1]}")
        for line in ("status", "send hello", "cluster compact"):
            code, text = machine.run(f"{line} --data {folder}")
            assert 1 == code, (line, text)
            assert "Another cluster runs at its address" in text, (line, text)


def test_a_folder_with_a_copied_journal_does_not_select_the_processes_of_another_one(machine):
    """`down` would stop them."""
    (folder := machine.folder / "other").mkdir()
    shutil.copy(machine.launched(at_s=1_000), folder)
    code, text = machine.run(f"cluster down --data {folder}")

    assert 1 == code, text
    assert f"nothing is running in {folder}" in text, text


@pytest.mark.parametrize("name", quick_only(["elsewhere"], ["data/serve", "elsewhere"]))
def test_tokens_and_config_find_the_running_host(machine, name):
    """A rotation edits the file of its `--secrets`. A check also covers the file for the next start."""
    file = machine.folder / "secrets.toml"
    folder = machine.host(name, tokens=file)
    with lock_and_config_files.locked(folder):
        for line in ("add old --scope read", "add new --scope read", "remove old"):
            code, text = machine.run(f"tokens {line}")
            assert 0 == code, text
            assert "warning" not in text
        assert '"new"' in file.read_text()
        assert '"old"' not in file.read_text()
        shown = {row["key"]: row for row in json.loads(machine.run("config show -o json")[1].splitlines()[-1])}
        assert str(file) == shown["tokens"]["value"]
        assert f"file:{folder / lock_and_config_files.CONFIG}" == shown["tokens"]["source"]
        assert "default" == shown["retention_gb"]["source"]
        assert 0 == machine.run("config check")[0]
        for broken in (file, machine.config):
            broken.write_text("[")
            code, text = machine.run("config check")
            assert 1 == code, text
            assert str(broken) in text, text


@pytest.mark.slow
def test_tokens_does_not_guess_between_the_files_of_hosts(machine):
    """`--data` decides, in any position."""
    one, two = (machine.host(name, tokens=machine.folder / f"{name}.toml") for name in ("one", "two"))
    with lock_and_config_files.locked(one), lock_and_config_files.locked(two):
        assert "add `--data" in machine.run("tokens add app --scope read")[1]
    for line in (f"--data {two} tokens add a", f"tokens --data {two} add b", f"tokens add c --data {two}"):
        assert 0 == machine.run(f"{line} --scope read")[0]

    assert {"config.toml", "two.toml"} == {file.name for file in machine.folder.glob("*.toml")}


def test_a_stopped_host_does_not_keep_tokens_from_the_file_of_the_configuration(machine):
    """A warning says how to select that host."""
    folder = machine.host("one", tokens=machine.folder / "secrets.toml")
    for line in ("add app --scope read", "list", "remove app"):
        code, text = machine.run(f"tokens {line}")
        assert 0 == code, text
        assert f"--data {folder}" in text, text

    assert {"config.toml", "tokens.toml"} == {file.name for file in machine.folder.glob("*.toml")}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "has_secrets", "expected"),
    [("other.toml", True, "next.tokens"), ("config.toml", False, "next.tokens"), ("config.toml", True, "host.tokens")],
)
def test_another_or_an_edited_configuration_is_not_taken_for_that_of_the_host(machine, name, has_secrets, expected):
    """A token for another cluster must not open this one. `--secrets` overrides the host's own configuration."""
    folder = machine.host("data/serve", tokens=machine.folder / "host.tokens", has_secrets=has_secrets)
    (file := machine.folder / name).write_text('[security]\ntokens = "next.tokens"\n')
    os.utime(folder / lock_and_config_files.CONFIG if file == machine.config else file, (1_000, 1_000))
    with lock_and_config_files.locked(folder):
        assert 0 == machine.run(f"tokens add app --scope admin --config {file}")[0]
        assert "next.tokens" in machine.run(f"config show --config {file}")[1]
        assert "host.tokens" in machine.run(f"config show --config {file} --data {folder}")[1]

    assert [expected] == [file.name for file in machine.folder.glob("*.tokens")]


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["data/serve", "elsewhere"])
def test_tokens_finds_the_host_after_its_configuration_was_linked_to_a_new_version(machine, name):
    """Deployment tools update a file in this way."""
    machine.config.symlink_to(first := machine.config.rename(machine.folder / "v1.toml"))
    folder = machine.host(name, tokens=machine.folder / "host.tokens", has_secrets=True)
    machine.config.unlink()
    machine.config.symlink_to(first.rename(machine.folder / "v2.toml"))
    with lock_and_config_files.locked(folder):
        assert 0 == machine.run("tokens add app --scope read")[0]

    assert (machine.folder / "host.tokens").exists()


def test_tokens_finds_the_host_after_the_folder_of_its_configuration_was_linked_to_a_new_version(machine):
    """As with `current` and a folder for each release."""
    for release in ("v1", "v2"):
        (machine.folder / release).mkdir()
        (machine.folder / release / "config.toml").write_text(machine.config.read_text())
    (current := machine.folder / "current").symlink_to("v1")
    machine.config = current / "config.toml"
    folder = machine.host("elsewhere", tokens=machine.folder / "host.tokens", has_secrets=True)
    current.unlink()
    current.symlink_to("v2")
    with lock_and_config_files.locked(folder):
        assert 0 == machine.run(f"tokens add app --scope read --config {machine.config}")[0]

    assert (machine.folder / "host.tokens").exists()


def test_a_restore_may_name_a_new_folder(machine, monkeypatch):
    monkeypatch.setattr(os, "environ", dict(machine.environ))
    data_folder_selection.select(machine.config, machine.folder / "new", "restore")
    assert str(machine.folder / "new") == config.load(machine.config, os.environ).storage.directory


@pytest.mark.slow
def test_the_configuration_of_two_running_hosts_is_not_taken_for_that_of_either(machine):
    one, two = machine.host("one"), machine.host("two")
    with lock_and_config_files.locked(one), lock_and_config_files.locked(two):
        assert "about the next start" in machine.run("config check")[1]


@pytest.mark.parametrize(("table", "is_ours"), [("facade", True), ("facades", False)])
def test_the_config_toml_of_another_program_is_ignored(tmp_path, monkeypatch, table, is_ours):
    monkeypatch.setattr(os, "environ", {"XDG_STATE_HOME": str(tmp_path / "state")})
    monkeypatch.setattr(config, "default_path", lambda _environ: config.NAME)
    monkeypatch.chdir(tmp_path)
    (tmp_path / config.NAME).write_text(f'[{table}]\naddress = "127.0.0.1:7777"')
    assert is_ours == (":7777" in configured_facade()[0])
