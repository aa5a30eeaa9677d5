"""A container that fails is an error under its own name, and one that is stopped or replaced is not.

The sequences of events are those of Docker 26 and of Podman 4.3 and 5.4. Each passes the collector and then a server.
"""

import json
import sqlite3
from contextlib import closing
from datetime import UTC, datetime

import pytest

from scripts.collector.container_exit_details import SAVE_S, ContainerFacts
from scripts.command_line.commands.error_tracking.message_kind_tables import description
from tests.support.facades.format_doors import SENT, SENT_NS, Doors
from tests.support.facades.unit_failures import NO_MEMORY, collect_singly, entry, failed_units

ID = "6de557ebcc45" + "0a" * 26
NOW_S = SENT_NS / 10**9
WEB = ["container web"]
DELETED = f'time="{SENT}" level=info msg="ignoring event" container={ID} module=libcontainerd topic=/tasks/delete'
ENDING = f'time="{SENT}" level=info msg="Processing signal \'terminated\'"'
KILLED = "Memory cgroup out of memory: Killed process 81 (java) total-vm:900000kB, anon-rss:800000kB"


def at(offset_s):
    return datetime.fromtimestamp(NOW_S + offset_s, UTC).strftime("%Y-%m-%dT%H:%M:%S.%f123Z")


def restarting(status, is_manual="false"):
    pairs = f'exitCode={status} exitedAt="2025-11-06 12:00:00 +0000 UTC" manualRestart={is_manual} restartCount=3'
    return f'time="{SENT}" level=info msg="restarting container" container={ID} {pairs} restartPolicy="{{always 0}}"'


def chosen(cgroup):
    return f"oom-kill:constraint=CONSTRAINT_MEMCG,oom_memcg={cgroup},task_memcg={cgroup},task=java,pid=81,uid=0"


def podman(events, **fields):
    """The entries for a text such as `died:1@7 cleanup@7`, which has each event, its status and its process."""
    entries = []
    for word in events.split():
        event, _, process = word.partition("@")
        event, _, status = event.partition(":")
        usual = {"PODMAN_TYPE": "container", "PODMAN_ID": ID, "PODMAN_NAME": "web", "_UID": "0", "_PID": process}
        usual |= {"PODMAN_EVENT": event, **({"PODMAN_EXIT_CODE": status} if status else {})}
        entries.append(entry(f"container {event} {ID} (image=shop:1, name=web)", 6, "podman", **usual | fields))
    return entries


class Machine:
    """The files of Docker and Podman, and a collector that sends to a server."""

    def __init__(self, system, folder):
        self._system = system
        self._folder = folder
        self.now_s = NOW_S
        self.while_waiting = lambda: None
        self._facts = ContainerFacts([str(folder)], {ID: "web"}.get, str(folder), lambda: self.now_s, self._sleep)

    def save_docker(self, *, name="web", is_stopped=False, restarts=0, removes=False, **state):
        usual = {"Running": False, "Restarting": False, "OOMKilled": False, "ExitCode": 1}
        state = usual | {"StartedAt": at(-100), "FinishedAt": at(-0.1)} | state
        settings = {"Name": f"/{name}", "State": state, "RestartCount": restarts, "HasBeenManuallyStopped": is_stopped}
        folder = self._folder / "containers" / ID
        folder.mkdir(parents=True, exist_ok=True)
        (folder / "config.v2.json").write_text(json.dumps(settings))
        (folder / "hostconfig.json").write_text(json.dumps({"AutoRemove": removes}))

    def save_podman(self, **state):
        with closing(sqlite3.connect(self._folder / "db.sql")) as database, database:
            database.execute("CREATE TABLE ContainerState(ID TEXT, JSON TEXT)")
            state = {"state": 6, "startedTime": at(-100)} | state
            database.execute("INSERT INTO ContainerState VALUES (?, ?)", [ID, json.dumps(state)])

    def failures(self, entries, toml=""):
        completed = [json.loads(self._facts.added_to(json.dumps(value).encode())) for value in entries]
        return failed_units(collect_singly(Doors(self._system, toml), completed))

    def _sleep(self, seconds):
        self.now_s += seconds
        self.while_waiting()


@pytest.fixture
def machine(system, tmp_path):
    return Machine(system, tmp_path)


@pytest.mark.parametrize(
    ("saved", "expected"),
    [
        pytest.param({}, WEB, id="exit 1"),
        pytest.param({"Running": True, "Restarting": True, "FinishedAt": at(0.1)}, WEB, id="about to be restarted"),
        pytest.param({"Running": True, "StartedAt": at(0.4), "ExitCode": 0, "restarts": 1}, WEB, id="restarted"),
        pytest.param({"ExitCode": 137, "OOMKilled": True}, WEB, id="out of memory"),
        pytest.param({"name": "shop_web.1.x2kqp7d9f8b6c54x2kqp7d9f8"}, ["container shop_web.1.*"], id="Swarm"),
        pytest.param({"ExitCode": 0}, [], id="finished"),
        pytest.param({"ExitCode": 143}, [], id="terminated"),
        pytest.param({"is_stopped": True}, [], id="stopped"),
        pytest.param({"is_stopped": True, "ExitCode": 137}, [], id="stopped by force"),
        pytest.param({"Running": True, "StartedAt": at(0.4), "ExitCode": 0}, [], id="docker restart"),
        pytest.param({"StartedAt": at(5), "FinishedAt": at(9)}, [], id="a later exit"),
        pytest.param({"FinishedAt": "0001-01-01T00:00:00Z"}, [], id="never started"),
        pytest.param({"removes": True}, [], id="run --rm"),
    ],
)
def test_the_files_of_docker_tell_how_a_container_has_ended(machine, saved, expected):
    machine.save_docker(**saved)

    assert expected == machine.failures([entry(DELETED, 6, "dockerd")])


def test_the_row_of_a_failure_has_the_containers_name_and_only_a_short_id(machine, system):
    machine.save_docker()
    machine.failures([entry(DELETED, 6, "dockerd")])
    params = {"q": "level>=error", "by": "kind", "with": "services", "from": "2025-11-01T00:00:00Z"}

    (kind,) = Doors(system).http.simulate_get("/v1/patterns", params=params).json["patterns"]

    row = description(kind["services"], kind.get("headline") or kind["title"], [])
    assert f"{ID[:12]}  container web failed" == row.plain


@pytest.mark.parametrize("content", [None, "{", "[]", '{"Name": "/web", "State": 7}'])
def test_an_entry_is_stored_even_if_the_file_of_its_container_is_gone_or_damaged(machine, tmp_path, content):
    if content:
        machine.save_docker()
        (tmp_path / "containers" / ID / "config.v2.json").write_text(content)

    assert [] == machine.failures([entry(DELETED, 6, "dockerd")])


def test_the_collector_waits_for_docker_to_save_an_exit_but_not_for_long(machine):
    machine.save_docker(Running=True, ExitCode=0)
    assert [] == machine.failures([entry(DELETED, 6, "dockerd")] * 2)
    assert machine.now_s - NOW_S < SAVE_S + 1

    machine.now_s = NOW_S
    machine.while_waiting = machine.save_docker
    assert WEB == machine.failures([entry(DELETED, 6, "dockerd")])


@pytest.mark.parametrize(
    "sign",
    [entry(ENDING, 6, "dockerd"), entry("Stopping libcontainer container...", 6, UNIT=f"docker-{ID}.scope")],
    ids=["Docker", "systemd"],
)
def test_a_shutdown_is_no_failure(machine, sign):
    machine.save_docker()

    assert [] == machine.failures([sign, entry(DELETED, 6, "dockerd"), entry(restarting(1), 6, "dockerd")])


@pytest.mark.parametrize(("status", "expected"), [(1, WEB), (0, [])])
def test_docker_29_logs_the_status_that_its_file_has_lost(machine, status, expected):
    machine.save_docker(Running=True, StartedAt=at(0.4), ExitCode=0, restarts=3)
    texts = [DELETED.replace("ignoring event", "received task-delete event from containerd"), restarting(status)]

    assert expected == machine.failures([entry(text, 6, "dockerd") for text in texts])


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        pytest.param("died:1@7 cleanup@7", WEB, id="exit 1"),
        pytest.param("died:1@7 restart@7 start@7 died:137@8 restart@8 start@8", WEB * 2, id="loop"),
        pytest.param("died@7 restart@7 start@7 died:0@8 cleanup@8", [], id="finished"),
        pytest.param("died:1@7 cleanup@7 cleanup@5", [], id="stopped"),
        pytest.param("stop@5 died:1@5 cleanup@5", [], id="stopped, with an event"),
        pytest.param("died:137@7 cleanup@7", [], id="stopped by force"),
        pytest.param("restart@5 died:1@7 cleanup@7 start@5", [], id="podman restart"),
        pytest.param("died:1@7 cleanup@7 remove@5", [], id="replaced"),
        pytest.param("died:1@7 remove@7", [], id="run --rm"),
        pytest.param("exec_died:1@7", [], id="podman exec"),
    ],
)
def test_the_events_of_podman_tell_a_crash_from_a_stop_across_requests(machine, events, expected):
    assert expected == machine.failures(podman(events))


def test_a_removal_long_after_a_crash_does_not_excuse_it(machine):
    later = {"__REALTIME_TIMESTAMP": str(SENT_NS // 1_000 + 5_000_000)}

    assert WEB == machine.failures([*podman("died:1@7 cleanup@7"), *podman("remove@5", **later)])


@pytest.mark.parametrize(
    ("state", "expected"),
    [({}, WEB), ({"stoppedByUser": True}, []), ({"stoppedByUser": True, "startedTime": at(5)}, WEB)],
)
def test_the_database_of_podman_5_tells_a_stop_that_has_left_no_event(machine, state, expected):
    machine.save_podman(**state)

    assert expected == machine.failures(podman("died:1@7 cleanup@7"))


@pytest.mark.parametrize(("unit", "expected"), [("web.service", []), ("podman-compose@shop.service", WEB)])
def test_a_container_of_a_service_is_left_to_systemd(machine, unit, expected):
    labels = json.dumps({"PODMAN_SYSTEMD_UNIT": unit}, separators=",:")

    assert expected == machine.failures(podman("died:1@7 cleanup@7", PODMAN_LABELS=labels))


@pytest.mark.parametrize(
    ("cgroup", "expected"),
    [
        (f"/system.slice/docker-{ID}.scope", WEB),
        (f"/docker/{ID}", WEB),
        (f"/machine.slice/libpod-{ID}.scope/container", WEB),
        (f"/system.slice/shop.service/libpod-payload-{ID}", ["shop.service"]),
        (f"/system.slice/docker-{'b' * 64}.scope", ["container bbbbbbbbbbbb"]),
    ],
)
def test_a_kill_for_lack_of_memory_names_its_container(machine, cgroup, expected):
    machine.save_docker()

    assert expected == machine.failures([entry(chosen(cgroup), 6, "kernel"), entry(KILLED, 3, "kernel")])


def test_the_line_of_systemd_about_that_kill_has_the_same_name(machine):
    machine.save_docker()

    assert WEB == machine.failures([entry(f"docker-{ID}.scope: {NO_MEMORY}", 5, UNIT=f"docker-{ID}.scope")])


@pytest.mark.parametrize("count", [1, 25])
@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"dockerd[700]: {restarting(1)}", ["container 6de557ebcc45"]),
        (f"systemd[1]: docker-{ID}.scope: {NO_MEMORY}", ["container 6de557ebcc45"]),
        (f"dockerd[700]: {restarting(0)}", []),
        (f"dockerd[700]: {restarting(1, is_manual='true')}", []),
        (f"chat[7]: {restarting(1)}", []),
    ],
    ids=["loop", "out of memory", "finished", "docker restart", "another program"],
)
def test_a_syslog_file_has_only_the_id(system, text, expected, count):
    messages = Doors(system, "", "syslog").store("file", [f"{SENT} box {text}"] * count)

    assert expected * count == failed_units(messages)
