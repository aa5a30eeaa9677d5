"""Tests of scripts.cluster on a cluster none of whose processes runs; tests/cluster/test_launcher.py has real ones."""

import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from common.errors import ConfigError, FatalError
from common.protocol.admin import ConfirmLimits
from common.protocol.replication import Verified
from common.protocol.requests_and_replies import State
from scripts.command_line.admin import cluster
from scripts.launcher import background_processes
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster, ProcessSpec, ProcessStatus
from tests.support.servers import handle, serving


@pytest.fixture
def config(tmp_path, monkeypatch):
    """The configuration of a cluster of three nodes and two registries, on a machine that seems to run nothing."""
    monkeypatch.setattr(background_processes, "running", list)
    write_config(tmp_path / "config.toml", registries=2)
    (tmp_path / "data").mkdir()
    return tmp_path / "config.toml"


@pytest.fixture
def down(config):
    """That cluster, with a second facade."""
    with closing(Cluster(config, more=[ProcessSpec("facade-2", "127.0.0.1:1", ("facade",))])) as made:
        yield made


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["received"], "no logging node answers"),
        (["map", "--engine", "hazelcast"], "no Hazelcast member runs at 127.0.0.1:"),
        (["map", "--engine", "embedded"], "this cluster has no map"),
    ],
)
def test_a_table_that_cannot_be_read_is_an_error_and_not_empty(config, monkeypatch, arguments, reason):
    monkeypatch.setattr(cluster.logs, "configure", lambda *_: None)

    with pytest.raises(FatalError, match=reason):
        CliRunner().invoke(cluster.main, ["--config", str(config), *arguments], catch_exceptions=False)


def test_each_process_of_the_configuration_is_a_part(config, down):
    """In the order of their start; a part knows its address, and where its configuration is."""
    names = ["registry-1", "registry-2", "messages-1", "logging-1", "logging-2", "logging-3", "facade", "facade-2"]
    assert names == [spec.name for spec in down.specs]
    second = down.specs[4]
    assert down.settings.service_ips.logging_service[1] == second.address
    port = second.address.partition(":")[2]
    arguments = ("nodes", "logging", "--host", "127.0.0.1", "--port", port, "--engine", down.engine)
    assert (*arguments, "--config", str(config)) == second.arguments


@pytest.mark.parametrize(("engine", "members"), [("hazelcast", 3), ("embedded", 0)])
def test_a_node_starts_a_member_only_with_hazelcast(config, engine, members):
    """The option overrides the engine of the configuration, and a variable its folder."""
    environ = {"THREEFOLD_STORAGE__DIRECTORY": "elsewhere"}
    with closing(Cluster(config, engine=engine, environ=environ)) as one:
        assert list(one.settings.hazelcast.clients[:members]) == [spec.member for spec in one.specs if spec.member]
        assert engine == one.engine
        assert config.parent / "elsewhere" == one.folder


@pytest.mark.parametrize("state", ["", *State])
def test_only_a_part_that_says_so_is_ready(down, state):
    """A process that runs, but does not answer, or has another state, cannot serve yet."""
    assert (state == "ready") == ProcessStatus(down.specs[0], 1, state, 0).ready


def test_a_cluster_without_processes_is_down(down):
    """No part has a process id or is ready, nothing can be compared, and there is nothing to stop."""
    assert {(None, "", False)} == {(status.pid, status.state, status.ready) for status in down.status()}
    with pytest.raises(FatalError, match="no logging node answers"):
        down.verify()
    down.down()


def test_processes_are_known_by_their_command_lines(config, down, monkeypatch):
    """Whoever started them, also an earlier version: `wipe` must not remove the journal of a running node.

    A stand-in that only waits has the command line of a node whose engine and order of options are others.
    """
    monkeypatch.undo()  # This test needs the real processes of the machine.
    port = down.specs[3].address.partition(":")[2]
    options = ("--port", port, f"--config={config}", "--engine", "embedded")
    wait = [sys.executable, "-c", "input()", "-m", "nodes", "logging", *options]
    with subprocess.Popen(wait, stdin=subprocess.PIPE) as node, closing(Cluster(config)) as found:
        assert "embedded" == found.engine
        assert node.pid == found.status()[3].pid
        with pytest.raises(FatalError, match="logging-1 is running: stop it first"):
            found.wipe([])
        found.down()
        assert -signal.SIGTERM == node.wait(10.0)


def test_what_listens_at_the_address_of_a_node_may_use_its_journal(down):
    """It has another configuration, so it is left alone, and `down` does not say that the cluster is down."""
    part = down.specs[3]
    with serving(handle, address=part.address):
        assert down.status()[3].pid is None
        with pytest.raises(FatalError, match="logging-1 is running: stop it first"):
            down.wipe([1])
        with pytest.raises(FatalError, match=f"still running: logging-1 at {part.address}"):
            down.down()


def test_a_wipe_removes_all_files_of_the_chosen_journals(down):
    """Without numbers those of all nodes; other files in the folder stay, also backups."""
    journals = [down.journal(number) for number in (1, 2, 3)]
    files = [Path(f"{journal}{suffix}") for journal in journals for suffix in ("", "-wal", "-shm", ".lock")]
    kept = [down.folder / "tokens.toml", *(Path(f"{journals[1]}{suffix}") for suffix in (".bak", "-2026", ".gz"))]
    for file in (*files, *kept):
        file.touch()
    earlier = [down.folder / name for name in ("messages.sqlite", "messages.sqlite.adopted")]  # of db34e4d
    for file in earlier:
        file.touch()
    assert sorted(files[4:8]) == sorted(down.wipe([2]))
    assert sorted(files[:4] + files[8:] + earlier) == sorted(down.wipe([]))
    assert sorted(kept) == sorted(down.folder.iterdir())


# The commands


def run(config, *arguments, answer="", **environ):
    """Run a command on the cluster of a configuration, and answer its question."""
    return CliRunner().invoke(cluster.main, ["--config", str(config), *arguments], input=answer, env=environ)


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (("kill",), "Missing argument 'NUMBERS...'"),
        (("start",), "Missing argument 'NUMBERS...'"),
        (("kill", "one"), "'one' is not a valid integer"),
        (("--engine", "other", "status"), "'other' is not one of 'hazelcast', 'embedded'"),
    ],
)
def test_wrong_usage_is_named(config, arguments, reason):
    """The exit code is 2."""
    ended = run(config, *arguments)

    assert 2 == ended.exit_code, ended.output
    assert reason in ended.output, ended.output


def test_the_configuration_may_be_named_in_the_environment(config, tmp_path):
    """The option takes precedence; a file that is missing is an error that names it."""
    environ = {"THREEFOLD_CONFIG": str(tmp_path / "none.toml")}
    ended = CliRunner().invoke(cluster.main, ["down"], env=environ)

    assert isinstance(ended.exception, ConfigError)
    assert "none.toml" in str(ended.exception)
    assert 0 == run(config, "down", **environ).exit_code


def test_a_wipe_needs_a_yes(config, down):
    """The question says which journals would be removed; any other answer removes nothing. Scripts say `--yes`."""
    journal = down.journal(1)
    journal.touch()
    refused = run(config, "wipe", "1", answer="n\n")
    assert 1 == refused.exit_code
    assert journal.exists()
    assert "Remove every message of logging node 1 in " in refused.output
    assert "Remove every message of this cluster in " in run(config, "wipe", answer="n\n").output

    assert "removed 1 file" in run(config, "wipe", "1", answer="y\n").output
    assert not journal.exists()
    assert f"removed 0 files from {down.folder}\n" == run(config, "wipe", "--yes").output


@pytest.mark.slow
def test_the_engine_may_come_before_or_after_the_subcommand(config, down):
    """The later one counts; only with Hazelcast the table has members."""
    member = down.settings.hazelcast.clients[0]

    assert member not in run(config, "--engine", "embedded", "status").output
    assert member not in run(config, "status", "--engine", "embedded").output
    assert member in run(config, "--engine", "embedded", "status", "--engine", "hazelcast").output


def test_a_cluster_that_is_down_is_shown_as_such(config, down):
    """Each process has a row with its whole address, and the exit code is 1."""
    ended = run(config, "status")
    rows = [line for line in ended.output.splitlines() if " down " in line]

    assert 1 == ended.exit_code
    assert [(spec.name, spec.address) for spec in down.specs[:-1]] == [(row.split()[1], row.split()[3]) for row in rows]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (("kill", "1", "7"), "there is no logging node 7: they are numbered 1 to 3"),
        (("wipe", "-y", "1", "0"), "there is no logging node 0: they are numbered 1 to 3"),
        (("kill", "1"), "logging-1 is not running"),
    ],
)
def test_an_unknown_or_stopped_node_is_refused_before_anything_is_done(config, down, arguments, reason):
    """The error names the node, and the journal of the other one stays."""
    down.journal(1).touch()
    ended = run(config, *arguments)

    assert FatalError is type(ended.exception)
    assert reason == str(ended.exception)
    assert down.journal(1).exists()


def test_verify_reports_the_journals_as_they_are_after_all_repairs(down, monkeypatch):
    """The second node's repair removes a message at the first, which has reported already."""
    rows = iter([("a:1", 5, 0), ("b:1", 4, 1), ("a:1", 4, 0), ("b:1", 4, 0)])
    replies = (Verified(node=node, messages=count, digest=count, repaired=repaired) for node, count, repaired in rows)
    monkeypatch.setattr(down, "_reachable_nodes", lambda: (None, down.specs[3:5]))
    monkeypatch.setattr("scripts.launcher.local_cluster.ask", lambda *_, **__: next(replies))
    assert [(4, 0), (4, 1)] == [(row.messages, row.repaired) for row in down.verify()]


def test_down_stops_the_facade_first_and_the_registry_last_and_spares_other_clusters(down, monkeypatch):
    running = [(spec.arguments, spec.name.partition("-")[0]) for spec in down.specs[1:4] + down.specs[6:7]]
    running.append((("registry", "--config", "/another/config.toml"), "foreign"))
    signalled = []
    monkeypatch.setattr(background_processes, "running", lambda: running)
    monkeypatch.setattr(background_processes, "tree", lambda name: [name, "its child"])
    monkeypatch.setattr(
        background_processes, "end", lambda names, how: how.__name__ == "terminate" and signalled.extend(names)
    )
    down.down()
    assert ["facade", "logging", "messages", "registry"] == signalled


@pytest.mark.parametrize(("members", "have_met"), [([3, 3, 3], True), ([3, 2, 3], False)])
def test_the_members_have_met_when_every_node_sees_all(down, monkeypatch, members, have_met):
    down.engine, said = "hazelcast", []
    monkeypatch.setattr(down, "_status", lambda spec: SimpleNamespace(members=members[int(spec.name[-1]) - 1]))
    down.wait_for_members(said.append, timeout_s=-1)
    assert have_met == ("have met" in said[0])


def test_limits_are_confirmed_only_for_a_node_that_is_down(down, monkeypatch):
    running, other, absent = down.specs[3:6]
    monkeypatch.setattr(down, "_reachable_nodes", lambda: (None, [running, other]))
    monkeypatch.setattr("scripts.launcher.local_cluster.ask", lambda *_, **_options: "report")
    with pytest.raises(FatalError, match="is running"):
        down.confirm_limits(ConfirmLimits(host=running.address, limits=()))
    reports = down.confirm_limits(ConfirmLimits(host=absent.address, limits=()))
    assert {running.address: "report", other.address: "report"} == reports


@pytest.mark.parametrize(("difference", "code"), [({}, 0), ({"digest": 2}, 1), ({"messages": 2}, 1)])
def test_verify_fails_for_any_difference_and_names_the_silent_node(config, down, monkeypatch, difference, code):
    first = Verified(node=down.specs[3].address, messages=1, digest=1, repaired=0)
    monkeypatch.setattr(Cluster, "verify", lambda _: [first, replace(first, node=down.specs[4].address, **difference)])
    ended = run(config, "verify")
    assert code == ended.exit_code
    assert f"not compared: {down.specs[5].address}\n" in ended.stderr
