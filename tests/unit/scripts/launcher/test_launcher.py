"""The commands of `threefold cluster` on running processes. These are stand-ins, so nothing gets a signal."""

from contextlib import closing
from types import SimpleNamespace
from unittest import mock

import pytest
from click.testing import CliRunner

from common import ids
from common.errors import FatalError, RefusedError, UnreachableError
from common.protocol.admin import Compacted, ConfirmedLimit, ConfirmLimits, Report, TopicReport
from common.protocol.replication import Verified
from common.protocol.requests_and_replies import Code, Ping, State, Status
from scripts.command_line.admin import cluster as commands
from scripts.launcher import background_processes, confirm_retention_options, free_ports
from scripts.launcher import local_cluster as launcher
from tests.unit.scripts.hosts import Peers, founded

NO_PID = 2**22 + 1  # above the highest process id of Linux
NAMES = ["registry-1", "messages-1", "logging-1", "logging-2", "logging-3", "facade"]


class Machine:
    """The processes of a cluster by name. `states` has those that run, and `reply` answers requests to nodes."""

    def __init__(self, path):
        self.path = path
        self.specs, self.states, self.events = {}, {}, []
        self.state_at_start, self.reply = State.READY, None

    def running(self):
        return [(self.specs[name].arguments, SimpleNamespace(name=name, pid=NO_PID)) for name in self.states]

    def start(self, _arguments, log, **_options):
        self.events.append(f"start {log.stem}")
        if self.state_at_start:
            self.states[log.stem] = self.state_at_start
        return NO_PID

    def end(self, victims, how):
        for victim in victims:
            if self.states.pop(victim.name, None):
                self.events.append(f"{how.__name__} {victim.name}")

    def ask(self, _transport, address, request, *_, **_options):
        name = next(name for name, spec in self.specs.items() if spec.address == address)
        if name not in self.states:
            raise UnreachableError(address, "no connection")
        if isinstance(request, Ping):
            return Status(service="test", state=self.states[name])
        return self.reply(address, request)

    def run(self, *arguments):
        return CliRunner().invoke(commands.main, ["--config", str(self.path), *arguments])


@pytest.fixture
def machine(tmp_path, monkeypatch):
    """All its processes are ready."""
    made = Machine(tmp_path / "config.toml")
    free_ports.write_config(made.path, more='[storage]\nengine = "embedded"\nmin_in_sync = 2')
    for name in ("running", "start", "end"):
        monkeypatch.setattr(background_processes, name, getattr(made, name))
    monkeypatch.setattr(background_processes, "tree", lambda process: [process])
    monkeypatch.setattr(background_processes, "gone", lambda process: process.name not in made.states)
    monkeypatch.setattr(launcher, "ask", made.ask)
    monkeypatch.setattr(launcher, "ask_facade", lambda address, *_, **_options: made.ask(None, address, Ping()))
    with closing(launcher.Cluster(made.path)) as made.cluster:
        made.specs = {spec.name: spec for spec in made.cluster.specs}
        made.states = dict.fromkeys(NAMES, State.READY)
        yield made


def test_up_starts_only_the_processes_that_do_not_run(machine):
    del machine.states["logging-2"]
    assert "ready in" in machine.run("up").stdout
    assert "up already" in machine.run("up").stdout
    assert ["start logging-2"] == machine.events


def test_only_the_named_node_is_killed_and_started(machine):
    machine.run("kill", "2")
    assert "logging-1 is running already" in str(machine.run("start", "1", "2").exception)
    machine.run("start", "2")
    assert ["kill logging-2", "start logging-2"] == machine.events


def test_nothing_is_killed_if_one_of_the_nodes_is_down(machine):
    del machine.states["logging-3"]
    assert 1 == machine.run("kill", "1", "3").exit_code
    assert not machine.events


@pytest.mark.parametrize(("state", "reason"), [(None, "logging-1 ended"), (State.JOINING, "logging-1 is not ready")])
def test_a_start_fails_if_a_process_ends_or_does_not_become_ready(machine, monkeypatch, state, reason):
    monkeypatch.setattr(launcher, "UP_S", -1)
    del machine.states["logging-1"]
    machine.state_at_start = state
    assert reason in str(machine.run("up").exception)


def test_nothing_is_started_if_the_port_of_any_process_is_taken(machine, monkeypatch):
    monkeypatch.setattr(
        background_processes, "why_taken", lambda address: "taken" * (address == machine.specs["facade"].address)
    )
    machine.states.clear()
    assert "facade cannot start" in str(machine.run("up").exception)
    assert not machine.events


def test_an_interrupted_start_ends_only_the_processes_that_it_has_started(machine):
    def interrupt(text):
        said.append(text)
        if not machine.events[-1].startswith("kill"):
            raise KeyboardInterrupt

    said = []
    del machine.states["logging-1"]
    with pytest.raises(KeyboardInterrupt):
        machine.cluster.up(interrupt)
    assert ["start logging-1", "kill logging-1"] == machine.events
    assert said[-1].startswith("interrupted")


def test_down_also_stops_a_node_that_the_configuration_no_longer_lists_and_keeps_the_folder(machine):
    machine.specs["earlier"] = launcher.ProcessSpec("", "", ("nodes", "logging", "--config", str(machine.path)))
    machine.states["earlier"] = State.READY
    assert 0 == machine.run("down").exit_code
    assert "terminate earlier" in machine.events
    assert machine.path.exists()


@pytest.mark.parametrize(("state", "is_ready"), [(State.READY, True), (State.JOINING, False)])
def test_the_cluster_is_ready_only_if_each_process_is(machine, monkeypatch, state, is_ready):
    status = SimpleNamespace(collect=lambda: SimpleNamespace(warnings=["a disk is full"]))
    monkeypatch.setattr(commands, "StatusCollector", lambda *_, **_options: status)
    machine.states["logging-2"] = state
    ended = machine.run("status")
    assert is_ready == (ended.exit_code == 0)
    assert "a disk is full" in ended.stderr
    assert is_ready == machine.cluster.all_are_ready()
    assert is_ready == machine.cluster.is_ready(2)


@pytest.mark.parametrize(("differs", "repaired"), [(False, 1), (True, 0)])
def test_journals_are_compared_once_unless_a_repair_has_left_them_different(machine, differs, repaired):
    def reply(address, request):
        requests.append(request)
        return Verified(node=address, messages=len(requests) if differs else 1, digest=1, repaired=repaired)

    requests, machine.reply = [], reply
    machine.cluster.verify()
    assert 3 == len(requests)
    assert requests[0].until <= ids.last_id(ids.now_ms() - 30_000), "younger messages may be in flight"


def test_compact_names_the_node_that_is_down(machine):
    del machine.states["logging-1"]
    machine.reply = lambda address, _: Compacted(node=address, before_bytes=9 * 10**6, journal_bytes=10**6, segments=1)
    ended = machine.run("compact")
    assert 2 == ended.stdout.count("9.0")
    assert f"not compacted: {machine.specs['logging-1'].address}\n" in ended.stderr


def test_a_confirmation_that_no_node_has_stored_is_a_failure(machine):
    def refuse(address, _request):
        raise RefusedError(address, "no", Code.FAILED)

    del machine.states["logging-1"]
    machine.reply = refuse
    ended = machine.run("confirm-retention", machine.specs["logging-1"].address, "retention_gb=1")
    assert "safe to repeat" in str(ended.exception)


@pytest.mark.parametrize(("in_force", "is_applied"), [(3, True), (7, False), (0, False)])
def test_a_confirmation_says_if_another_host_keeps_more(monkeypatch, in_force, is_applied):
    monkeypatch.setattr(
        confirm_retention_options.topics, "combined", lambda _: [TopicReport(topic="", retention_days=in_force)]
    )
    request = ConfirmLimits(host="a:1", limits=(ConfirmedLimit("", "retention_days", 3),))
    [line] = confirm_retention_options.outcome(request, {"b:1": Report(service="logging-service", state=State.READY)})
    assert is_applied != ("another host keeps more" in line)


@pytest.mark.parametrize("arguments", [["up"], ["down"], ["kill", "1"], ["start", "1"]])
def test_the_processes_of_serve_are_left_to_it(machine, arguments):
    machine.path.write_text(machine.path.read_text() + '\n[serve]\nhost = "127.0.0.1:5000"')
    assert "starts and stops the processes" in str(machine.run(*arguments).exception)
    assert not machine.events


@pytest.mark.parametrize(
    ("count", "options", "outcome"),
    [(3, [], "does not answer"), (3, ["--force"], "removed 10.0.0.2"), (2, ["--force"], "min_in_sync is 2")],
)
def test_a_host_that_is_down_is_removed_only_by_force_and_within_min_in_sync(
    machine, monkeypatch, count, options, outcome
):
    hosts = [f"10.0.0.{number + 1}:5000" for number in range(count)]
    peers = Peers(*hosts)
    del peers.replies["10.0.0.2:5002"]
    monkeypatch.setattr(commands.RosterFile, "of", lambda *_: SimpleNamespace(roster=founded(hosts[0], *hosts)))
    monkeypatch.setattr(launcher.Cluster, "hosts_client", lambda *_: peers.client)
    ended = machine.run("remove", "10.0.0.2", *options)
    assert outcome in (str(ended.exception) if isinstance(ended.exception, FatalError) else ended.stdout)


def test_up_with_hazelcast_prepares_java_and_waits_for_the_members_only_after_a_start(machine, monkeypatch):
    monkeypatch.setattr(commands, "prepare", lambda _progress: machine.events.append("prepare"))
    monkeypatch.setattr(launcher.Cluster, "wait_for_members", lambda *_: machine.events.append("meet"))
    monkeypatch.setattr(launcher.Cluster, "up", lambda *_: machine.events.append("up"))
    machine.states.clear()
    with closing(launcher.Cluster(machine.path, engine="hazelcast")) as cluster:
        machine.specs = {spec.name: spec for spec in cluster.specs}
    machine.run("--engine", "hazelcast", "up")
    assert ["prepare", "up", "meet"] == machine.events

    machine.states = dict.fromkeys(NAMES, State.READY)
    machine.run("up")
    assert ["prepare", "up"] == machine.events[3:], "a running cluster keeps its engine"


def test_the_engine_of_another_cluster_does_not_count(machine):
    arguments = ("nodes", "logging", "--engine", "hazelcast", "--config", "/another/config.toml")
    machine.specs, machine.states = {"foreign": launcher.ProcessSpec("", "", arguments)}, {"foreign": State.READY}
    with closing(launcher.Cluster(machine.path)) as cluster:
        assert "embedded" == cluster.engine


def test_no_member_is_started_for_the_hazelcast_of_the_operator(machine):
    machine.states.clear()
    environ = {"THREEFOLD_HAZELCAST__LAUNCH": "false"}
    with closing(launcher.Cluster(machine.path, engine="hazelcast", environ=environ)) as cluster:
        assert {None} == {spec.member for spec in cluster.specs}


def test_a_process_gets_its_environment_and_prefix_and_its_end_is_explained_by_its_log(machine, monkeypatch):
    start = mock.Mock(return_value=NO_PID)
    monkeypatch.setattr(background_processes, "start", start)
    monkeypatch.setattr(background_processes, "exit_status", {NO_PID: 7}.get)
    del machine.states["logging-2"]
    with closing(launcher.Cluster(machine.path, environ={"A": "b"}, within=lambda spec: (spec.name,))) as cluster:
        (cluster.folder / "logs").mkdir(parents=True)
        (cluster.folder / "logs" / "logging-2.log").write_text("starting\nno disk\n")
        with pytest.raises(FatalError, match=r"no disk \(exit status 7, see .*logging-2\.log"):
            cluster.start([2], print)
        assert "exit status" not in cluster.last_line("facade")
    assert {"environ": {"A": "b"}, "within": ("logging-2",)} == start.call_args.kwargs


def test_a_process_that_has_ended_is_no_longer_found(machine):
    assert machine.cluster.process(machine.specs["facade"])
    del machine.states["facade"]
    assert machine.cluster.process(machine.specs["facade"]) is None


def test_down_kills_what_ignores_its_stop_and_spares_other_programs_with_the_same_file(machine, monkeypatch):
    def end(victims, how):
        if how.__name__ == "kill":
            machine.end(victims, how)

    monkeypatch.setattr(background_processes, "end", end)
    machine.specs["other"] = launcher.ProcessSpec("", "", ("nodes", "backup", "--config", str(machine.path)))
    machine.states = dict.fromkeys(["facade", "other"], State.READY)
    assert 0 == machine.run("down").exit_code
    assert ["kill facade"] == machine.events


def test_a_foreign_program_at_a_port_does_not_keep_the_cluster_from_being_down(machine, monkeypatch):
    monkeypatch.setattr(free_ports, "is_free", lambda _address: False)
    assert 0 == machine.run("down").exit_code


def test_down_removes_only_the_folder_of_a_demo(machine):
    machine.run("down")
    assert machine.path.exists()

    (machine.path.parent / commands.DEMO).touch()
    machine.run("down")
    assert not machine.path.parent.exists()


def test_status_tells_a_silent_server_from_one_that_is_down_and_still_has_warnings(machine, monkeypatch):
    status = SimpleNamespace(collect=lambda: SimpleNamespace(warnings=["a disk is full"]))
    monkeypatch.setattr(commands, "StatusCollector", lambda *_, **_options: status)
    monkeypatch.setattr(launcher, "ask_facade", ask_facade := mock.Mock(side_effect=FatalError("503")))
    monkeypatch.setenv("COLUMNS", "40")
    del machine.states["logging-1"]
    machine.states["logging-2"] = State.JOINING
    ended = machine.run("status")
    rows = [[cell.strip() for cell in line.split("│")] for line in ended.stdout.splitlines() if "│" in line]
    assert ["ready", "ready", "down", "joining", "ready", "no answer"] == [row[4] for row in rows]
    assert [spec.address for spec in machine.specs.values()] == [row[2] for row in rows]
    assert "a disk is full" in ended.stderr
    ask_facade.assert_called_once_with(machine.specs["facade"].address, "/readyz", tls=False)


def test_verify_has_a_row_for_each_node_and_no_warning_if_all_answer(machine):
    machine.reply = lambda address, _: Verified(node=address, messages=12, digest=255, repaired=3)
    ended = machine.run("verify")
    rows = [line.replace("│", " ").split() for line in ended.stdout.splitlines() if "│" in line]
    assert [[address, "12", "ff", "3"] for address in machine.cluster.logging_nodes()] == rows
    assert "" == ended.stderr


@pytest.mark.parametrize(("command", "least_s"), [("verify", 3_600), ("compact", 86_400)])
def test_long_work_has_a_long_timeout_and_fails_with_the_reason_of_its_node(machine, monkeypatch, command, least_s):
    def ask(transport, address, request, *more, timeout_s):
        if isinstance(request, Ping):
            return machine.ask(transport, address, request, *more)
        assert timeout_s >= least_s
        raise RefusedError(address, "no disk", Code.FAILED)

    monkeypatch.setattr(launcher, "ask", ask)
    error = machine.run(command).exception
    assert isinstance(error, FatalError)
    assert "no disk" in str(error)


def test_a_confirmation_succeeds_at_one_node(machine, monkeypatch):
    def reply(_address, _request):
        return Report(service="logging-service", state=State.READY)

    monkeypatch.setattr(confirm_retention_options.topics, "combined", lambda _: [TopicReport(topic="", retention_gb=1)])
    absent, *_ = machine.cluster.logging_nodes()
    del machine.states["logging-1"]
    machine.reply = reply
    ended = machine.run("confirm-retention", absent, "retention_gb=1")
    confirmed, limit = ended.stdout.splitlines()
    assert absent in confirmed
    assert "retention_gb" in limit


def test_a_removal_needs_a_host_of_serve(machine):
    assert "no running `threefold serve`" in str(machine.run("remove", "10.0.0.2").exception)


def test_up_does_not_report_success_for_a_server_that_it_has_not_started(machine):
    assert "up already" in machine.run("up", "--server", "built-in").stdout
    for arguments in (["--server", "waitress", "up"], ["up", "--server", "waitress"]):
        assert "runs on the built-in server" in str(machine.run(*arguments).exception)
    assert "--server applies to up" in machine.run("--server", "waitress", "status").output


@pytest.mark.parametrize(
    ("arguments", "setting", "variable", "expected"),
    [
        ([], "", None, "waitress"),
        (["--server", "built-in"], "", None, "built-in"),
        ([], 'server = "built-in"', None, "built-in"),
        ([], "", "built-in", "built-in"),
        ([], 'tls_cert = "cert.pem"\ntls_key = "key.pem"', None, "built-in"),
        (["--server", "waitress"], 'server = "built-in"', None, "waitress"),
    ],
)
def test_up_uses_waitress_unless_a_server_or_https_is_chosen(
    machine, monkeypatch, arguments, setting, variable, expected
):
    machine.path.write_text(machine.path.read_text().replace("[facade]", f"[facade]\n{setting}"))
    if variable:
        monkeypatch.setenv("THREEFOLD_FACADE__SERVER", variable)
    monkeypatch.setattr(background_processes, "start", start := mock.Mock(side_effect=machine.start))
    del machine.states["facade"]

    assert 0 == machine.run("up", *arguments).exit_code
    assert (expected == "waitress") == ("waitress" in start.call_args.args[0])
