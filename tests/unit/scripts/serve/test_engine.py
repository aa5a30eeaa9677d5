"""Which engine `threefold serve` runs. Each start stops where it would run the processes."""

import signal

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from common import config
from common.cluster.host_roster import Roster
from common.errors import FatalError
from common.protocol.roster_exchange import HostEntry
from nodes.hazelcast import java_and_jar_lookup
from scripts.launcher import cluster_secret
from scripts.serve import command

PEERS = "--host 127.0.0.1 --peers 127.0.0.2"


class Machine:
    """A machine with a data folder."""

    def __init__(self, folder):
        self.folder, self.warnings = folder, []
        self.has_extra = self.has_java = False
        self.config = folder / "config.toml"
        self.config.write_text("[memory]\nbudget_mb = 700")

    def prepare(self, _progress):
        if not self.has_java:
            raise FatalError("no Java")

    def enter(self, settings, folder, peers, stored, key, **_):
        own = settings.serve.host
        cluster_secret.write_keys(folder / cluster_secret.KEYS, key, own, peers)
        return (stored or Roster(own)).merged(HostEntry(host) for host in (own, *peers))

    def start(self, options=""):
        """The engine of a start."""
        arguments = [*options.split(), "--config", str(self.config), "--data", str(self.folder / "data")]
        with capture_logs() as lines:
            CliRunner().invoke(
                command.main, arguments, env={"XDG_STATE_HOME": str(self.folder)}, catch_exceptions=False
            )
        self.warnings = [line["event"] for line in lines if line["log_level"] == "warning"]
        return config.load(self.folder / "data" / "serve.toml").storage.engine


@pytest.fixture
def machine(tmp_path, monkeypatch):
    made = Machine(tmp_path)
    monkeypatch.setattr(command.main_loop, "run_until_stopped", lambda *_: None)
    monkeypatch.setattr(command.listen_address_checks, "check_listeners", lambda *_: None)
    monkeypatch.setattr(command, "PROCESSES", 0)
    monkeypatch.setattr(command.listen_address_checks.background_processes, "running", list)
    monkeypatch.setattr(command, "prepare", made.prepare)
    monkeypatch.setattr(command.membership, "enter_cluster", made.enter)
    monkeypatch.setattr(java_and_jar_lookup, "is_installed", lambda: made.has_extra)
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    return made


@pytest.mark.parametrize("has_java", [False, True])
def test_a_plain_installation_runs_embedded_without_a_warning(machine, has_java):
    """Also in a checkout, whose config.toml lists the addresses of the demo."""
    machine.has_java, machine.config = has_java, config.CHECKOUT

    for _ in range(2):
        assert "embedded" == machine.start()
        assert [] == machine.warnings


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", PEERS])
def test_hazelcast_comes_with_the_extra_unless_the_other_engine_is_named(machine, options):
    """Each start chooses anew, alone or in a cluster, as in 0.4.0."""
    assert "embedded" == machine.start(options)
    machine.has_extra = machine.has_java = True

    assert "hazelcast" == machine.start(options)
    assert "embedded" == machine.start(f"{options} --engine embedded")
    assert "hazelcast" == machine.start(options)


def test_a_host_keeps_hazelcast_without_the_extra(machine):
    """It has run on the machine's Java, with a jar from the cache."""
    machine.has_java = True
    machine.start("--engine hazelcast")

    assert "hazelcast" == machine.start()


def test_a_host_whose_java_was_missing_returns_to_hazelcast(machine):
    """Meanwhile it serves the log, and warns at each start."""
    machine.has_extra = machine.has_java = True
    assert "hazelcast" == machine.start()
    machine.has_extra = machine.has_java = False
    for _ in range(2):
        assert "embedded" == machine.start()
        assert 1 == len(machine.warnings)
    machine.has_java = True

    assert "hazelcast" == machine.start()


@pytest.mark.slow
def test_a_host_that_was_told_to_run_embedded_no_longer_waits_for_java(machine):
    machine.has_extra = True
    machine.start()
    machine.has_extra = False
    machine.start("--engine embedded")
    machine.start()
    assert [] == machine.warnings


@pytest.mark.parametrize(
    ("settings", "engine"),
    [("[memory]\nbudget_mb = 400", "embedded"), ("[hazelcast]\nlaunch = false", "hazelcast")],
    ids=["too small for a member", "the members of the operator"],
)
def test_only_a_member_of_its_own_needs_the_memory_and_java_of_a_host(machine, settings, engine):
    machine.has_extra = machine.has_java = engine == "embedded"
    machine.config.write_text(settings)
    assert engine == machine.start()
