"""`setup --restart`, `--refill` and `--remove` in a folder. tests/systemd/lifecycle.py uses a real systemd."""

import os
import re
import socket
import sys
from contextlib import closing
from types import SimpleNamespace

import pytest

from common import ids
from common.cluster.host_roster import Roster, write_roster
from common.data_folder import last_backup_record
from common.protocol.roster_exchange import HostEntry
from scripts.client.errors import RefusedError, UnavailableError
from scripts.collector.position_backups import read_positions
from scripts.collector.receipts import RECEIPTS_SINCE
from scripts.collector.state import State
from scripts.installer import collector_service
from scripts.installer.collector_restart_remove import REMOVED_UNITS
from scripts.installer.collector_service import ENVIRONMENT
from scripts.installer.host import daily_backup_timer, default_alert_rules, resend_after_restore
from scripts.installer.host import setup_command as setup
from scripts.installer.host.collector_after_restore import reconnect_collector
from scripts.light_cli.program import main as light_main
from scripts.machine.files_programs_systemd import UNITS, SetupError
from scripts.machine.setup_plan import ERASE_LINE
from scripts.recovery import last_restore_record
from scripts.shared import local_systemd_service
from tests.support.incomplete_log import ISOLATED_HOST
from tests.support.scripts import setup_machine
from tests.support.scripts.setup_machine import ALONE, EVERYTHING, run

machine = setup_machine.machine

BACKUP = "/mnt/disk/threefold"
OWN, PEER = "127.0.0.1:5002", "10.0.0.2:5002"


def status(in_sync_by_node):
    nodes = [
        {"address": address, "state": "ready" if in_sync else "down", "listed": True, "in_sync": in_sync}
        for address, in_sync in in_sync_by_node.items()
    ]
    return {"logging_nodes": nodes, "safe": False, "one_copy": len(nodes) == 1, "reason": "the reason"}


@pytest.fixture
def installed(machine, monkeypatch):
    monkeypatch.setattr(local_systemd_service, "WAIT_S", 4)
    monkeypatch.setattr(local_systemd_service, "PEERS_S", 2)
    run(EVERYTHING)
    machine.add({f"{local_systemd_service.DATA}/journal-5002.sqlite": "log", f"{BACKUP}/journal.sqlite": "backup"})
    machine.client.cluster.return_value = status({OWN: [OWN]})
    machine.commands.clear()
    return machine


def add_peer(machine):
    roster = Roster("127.0.0.1:5000").joined().merged([HostEntry("10.0.0.2:5000")])
    write_roster(machine.path(local_systemd_service.DATA), roster)


def restarted(machine):
    return [command.split()[-1] for command in machine.commands if command.startswith("systemctl restart")]


def collect_up_to(machine, offset):
    with closing(State(machine.path(collector_service.STATE))) as state:
        state.set("offset", offset)
        state.finish()


def offset(machine):
    return read_positions(machine.path(collector_service.STATE))["offset"]


def save_positions(machine, monkeypatch, *times_ms):
    """Each has its time as the offset."""
    for time_ms in times_ms:
        collect_up_to(machine, time_ms)
        monkeypatch.setattr(ids, "now_ms", lambda time_ms=time_ms: time_ms)
        resend_after_restore.save_positions(machine, BACKUP)


def restore(machine, backup_ms, restored_ms=9_000):
    last_restore_record.write(
        machine.path(local_systemd_service.DATA), last_restore_record.LastRestore(BACKUP, backup_ms, restored_ms)
    )


def test_a_restart_reaches_the_collector_only_once_the_host_is_in_sync(installed):
    installed.client.cluster.return_value = status({OWN: [OWN], PEER: [PEER]})
    assert "not in sync" in run("--restart --yes", 1)
    assert [local_systemd_service.UNIT] == restarted(installed)

    add_peer(installed)
    installed.client.cluster.return_value = status({OWN: [OWN, PEER], PEER: [OWN, PEER]})
    assert "not safe: the reason" in run("--restart --yes")  # Two hosts are never safe.
    assert [local_systemd_service.UNIT, local_systemd_service.UNIT, collector_service.UNIT] == restarted(installed)


def test_a_wait_counts_seconds_even_if_each_poll_is_slow(installed, monkeypatch):
    def hang():
        clock.now_s += 15
        raise UnavailableError("no answer")

    clock = SimpleNamespace(now_s=0)
    monkeypatch.setattr(local_systemd_service, "WAIT_S", 180)
    monkeypatch.setattr(installed, "now_s", lambda: clock.now_s)
    installed.client.cluster.side_effect = hang

    output = run("--restart --yes", 1)

    assert clock.now_s == 180
    assert output.count("waiting for up to 180 s") == 1


def test_a_restart_prints_the_warnings_of_the_status(installed):
    installed.client.cluster.return_value["warnings"] = ["[notify.ops] url differs"]

    assert "warning: [notify.ops] url differs" in run("--restart --yes")


def test_a_restart_is_completed_but_fails_while_a_peer_is_down(installed):
    add_peer(installed)
    installed.client.cluster.return_value = status({OWN: [OWN], PEER: []})

    assert f"not in sync with {PEER}" in run("--restart --yes", 1)
    assert [local_systemd_service.UNIT, collector_service.UNIT] == restarted(installed)


def test_a_restart_updates_the_backup_of_0_7_0_and_leaves_a_stopped_collector(installed):
    current = installed.read(daily_backup_timer.UNIT_FILE)
    installed.write(
        daily_backup_timer.UNIT_FILE, re.sub(r"ExecStartPre.*\n| --field host=%H", "", current) + "# edited\n"
    )
    installed.stopped_units.add(collector_service.UNIT)

    run("--restart --yes")

    assert sorted([*current.splitlines(), "# edited"]) == sorted(
        installed.read(daily_backup_timer.UNIT_FILE).splitlines()
    )
    assert [local_systemd_service.UNIT] == restarted(installed)


def test_a_refill_asks_and_rewinds_once_for_each_restore_to_the_positions_before_its_backup(installed, monkeypatch):
    save_positions(installed, monkeypatch, 1_000, 2_000, 3_000)
    assert "was not restored" in run("--refill --yes", 1)
    restore(installed, 500)
    assert "no backup has positions" in run("--refill --yes", 1)
    restore(installed, 2_500)
    assert "erased lines may return" in run("--refill", 1, typed="n")
    assert 3_000 == offset(installed)

    run("--refill", typed="y")
    assert 2_000 == offset(installed)

    collect_up_to(installed, 4_000)
    run("--refill --yes")
    assert 4_000 == offset(installed)

    restore(installed, 2_500, restored_ms=10_000)
    installed.journal = "threefold collect: error: at least 9 bytes are lost"
    assert "9 bytes" in run("--refill --yes", 1)
    assert 2_000 == offset(installed)


def test_a_collector_with_receipts_from_before_the_backup_is_not_rewound_but_fills_its_gap(installed, monkeypatch):
    save_positions(installed, monkeypatch, 1_000, 3_000)
    with closing(State(installed.path(collector_service.STATE))) as state:
        state.set(RECEIPTS_SINCE, 2)
        state.finish()
    restore(installed, 2_500)
    installed.journal = "threefold collect: 7 records stored"
    assert "7 records stored" in run("--refill --yes")
    assert 3_000 == offset(installed)
    assert installed.commands[-1].endswith(f"collect --refill --state {collector_service.STATE}")

    restore(installed, 1_500)
    run("--refill --yes")
    assert 1_000 == offset(installed)


def test_the_first_host_of_a_restored_cluster_is_rewound_because_it_cannot_check_receipts_alone(installed, monkeypatch):
    add_peer(installed)
    with closing(State(installed.path(collector_service.STATE))) as state:
        state.set(RECEIPTS_SINCE, 0)
        state.finish()
    save_positions(installed, monkeypatch, 1_000, 3_000)
    restore(installed, 2_500)
    installed.stopped_units.add(local_systemd_service.UNIT)

    for _ in range(2):
        run("--refill --yes")
        installed.stopped_units.clear()
        assert 1_000 == offset(installed)
    assert not any("collect --refill" in command for command in installed.commands)


def test_a_refill_names_the_command_for_the_other_hosts_before_it_waits_for_them(installed, monkeypatch):
    add_peer(installed)
    save_positions(installed, monkeypatch, 1_000)
    restore(installed, 1_500)
    installed.client.cluster.return_value = status({OWN: [], PEER: []})

    assert "--backup-time 1970-01-01T00:00:01.500Z" in run("--refill --yes", 1)


def test_a_refill_waits_until_the_host_has_read_the_clusters_tokens(installed, monkeypatch):
    save_positions(installed, monkeypatch, 1_000)
    restore(installed, 1_500)
    unknown = RefusedError(401, "the token is unknown")
    installed.client.cluster.side_effect = [unknown, unknown, status({OWN: [OWN]})]
    installed.client.position.side_effect = [UnavailableError("no node is ready"), "position"]
    run("--refill --yes")

    installed.client.cluster.side_effect = installed.client.position.side_effect = unknown
    assert "401" in run("--refill --yes", 1)


@pytest.mark.parametrize("is_token_known", [True, False])
def test_a_refill_drops_the_urls_of_lost_hosts_and_replaces_an_unknown_token(installed, monkeypatch, is_token_known):
    def send_test_line(*_connection):
        if not is_token_known:
            raise SetupError("refused") from RefusedError(401, "the token is unknown")

    add_peer(installed)
    local, peer = "http://127.0.0.1:5000", "https://10.0.0.2:5443"
    urls = f"{local},https://10.0.0.9:5443,{peer}"
    installed.write(ENVIRONMENT, collector_service.environment_text(urls, "old", collector_service.CERTIFICATES))
    monkeypatch.setattr(collector_service, "send_test_line", send_test_line)
    host = local_systemd_service.LocalHost(installed, "threefold")
    installed.write(host.served, '[facade]\naddress = "127.0.0.1:5000"\ncluster_https = true\n')
    host.threefold = lambda *_arguments: "new"

    reconnect_collector(installed, host)

    variables = collector_service.read_variables(installed)
    assert f"{local},{peer}" == variables["FACADE_URL"]
    assert ("old" if is_token_known else "new") == variables["FACADE_TOKEN"]
    assert collector_service.CERTIFICATES == variables["FACADE_CA_FILE"]


def test_the_note_of_a_restore_is_not_written_through_a_link(machine):
    machine.add({"/etc/other": "kept", f"{local_systemd_service.DATA}/lost+found": ""})
    machine.path(f"{local_systemd_service.DATA}/{last_restore_record.FILE}").symlink_to(machine.path("/etc/other"))

    restore(machine, 500)

    assert "kept" == machine.read("/etc/other")


def test_only_a_new_machine_takes_the_positions_of_another(installed, monkeypatch):
    save_positions(installed, monkeypatch, 1_000)
    monkeypatch.setattr(socket, "gethostname", lambda: "another")
    arguments = "--refill --yes --backup-time 1970-01-01T00:00:01.500Z"
    assert "no backup has positions of another" in run(arguments, 1)

    installed.delete(collector_service.STATE)
    run(arguments)
    assert 1_000 == offset(installed)


def test_the_positions_of_the_last_good_backup_outlast_failing_backups(installed, monkeypatch):
    monkeypatch.setattr(resend_after_restore, "KEPT_POSITIONS", 1)
    os.utime(installed.path(f"{BACKUP}/journal.sqlite"), (2.5, 2.5))

    save_positions(installed, monkeypatch, 1_000, 2_000, 3_000, 4_000)

    assert ["2000", "4000"] == re.findall(r"positions/(\d+)", str(installed.glob(f"{BACKUP}-positions/*")))


def test_a_removal_keeps_the_log_the_secrets_and_the_backups_and_names_them(installed):
    installed.add(
        {
            f"{UNITS}/{local_systemd_service.UNIT}.d/own.conf": "edited",
            f"{collector_service.STATE}/state.sqlite": "positions",
        }
    )
    kept = (local_systemd_service.DATA, "/etc/threefold", BACKUP, collector_service.STATE)
    before = {name: text for name, text in installed.files().items() if name.startswith(kept)}

    summary = run("--remove --yes").partition("This is kept")[2]
    run("--remove --yes")

    assert set(kept) <= set(summary.split())
    assert before.items() <= installed.files().items()
    assert [] == installed.glob(f"{UNITS}/*")
    assert "edited" == installed.read(f"{REMOVED_UNITS}/{local_systemd_service.UNIT}.d/own.conf")


def test_a_host_is_removed_only_after_it_has_left_its_cluster(installed):
    add_peer(installed)
    installed.client.alerts = lambda: [{"name": "collectors", "by": ["@host"]}]
    installed.client.retire_alert.side_effect = [UnavailableError("no answer"), {}]
    before = installed.files()
    run("--remove --yes", 1)
    assert before == installed.files()
    assert f"systemctl start {collector_service.UNIT}" in installed.commands

    assert "sudo threefold rotate" in run("--remove --yes"), "the machine keeps the secrets"

    assert "cluster remove 127.0.0.1:5000" in str(installed.commands)
    assert [collector_service.SOURCES] == installed.glob("/etc/threefold/*")
    assert installed.glob("/etc/threefold-removed-*/secrets/tokens.toml")
    assert installed.glob(f"{local_systemd_service.DATA}-removed-*/journal-5002.sqlite")


def test_a_dead_host_is_retired_under_the_name_that_it_has_logged(machine, capsys):
    machine.add(setup_machine.LOG)
    machine.client.alerts = lambda: [{"name": name, "by": ["@host"]} for name in ("collectors", "a-users-rule")]
    machine.client.read.side_effect = [[], [SimpleNamespace(fields={"collector.host": "logs-2"})]]

    default_alert_rules.retire_dead_host(local_systemd_service.LocalHost(machine, "threefold"), "10.0.0.2:5000")
    assert "@host=NAME" in capsys.readouterr().out

    default_alert_rules.retire_dead_host(local_systemd_service.LocalHost(machine, "threefold"), "10.0.0.2:5000")
    machine.client.retire_alert.assert_called_once_with("collectors", {"@host": "logs-2"})


def test_a_new_admin_token_on_a_host_with_peers_is_one_of_the_whole_cluster(installed):
    add_peer(installed)
    installed.delete(local_systemd_service.ADMIN_TOKEN)

    run("--yes")

    # The imitated command prints its own number as the token.
    number = int(installed.read(local_systemd_service.ADMIN_TOKEN).removeprefix("SECRET-"))
    assert "--scope admin --cluster" in installed.commands[number - 1]


def test_a_new_admin_token_stays_in_the_token_file_while_hosts_are_missing(installed):
    """A host that has restarted alone would refuse a token of the cluster, and so lock its operator out."""
    add_peer(installed)
    installed.delete(local_systemd_service.ADMIN_TOKEN)
    installed.client.on_incomplete = lambda note: note("the log may be incomplete")

    output = run("--yes")

    number = int(installed.read(local_systemd_service.ADMIN_TOKEN).removeprefix("SECRET-"))
    assert "--scope admin --secrets" in installed.commands[number - 1]
    assert "rotate --admin-token" in output
    assert 1 == output.count("warning: the log may be incomplete")


@pytest.mark.parametrize("arguments", ["--yes", "--restart --yes"])
def test_a_host_that_has_restarted_alone_and_refuses_the_admin_token_is_not_waited_for(installed, arguments):
    add_peer(installed)
    installed.client.cluster.side_effect = installed.client.position.side_effect = ISOLATED_HOST

    assert str(ISOLATED_HOST) in run(arguments, 1)


def test_a_stopped_host_stays_in_its_cluster(installed):
    add_peer(installed)
    installed.stopped_units.add(local_systemd_service.UNIT)

    assert "cluster remove 127.0.0.1:5000 --force" in run("--remove --yes")
    assert installed.has(f"{local_systemd_service.DATA}/hosts.json")


def test_the_light_client_restarts_and_removes_its_collector(machine):
    assert 1 == light_main(["setup", "--restart", "--yes"])
    run(ALONE)

    assert 0 == light_main(["setup", "--restart", "--yes"])
    assert 0 == light_main(["setup", "--remove", "--yes"])

    assert [collector_service.UNIT] == restarted(machine)
    assert [] == machine.glob(f"{UNITS}/*")
    assert machine.has(collector_service.ENVIRONMENT)


@pytest.mark.parametrize("arguments", ["--remove /a.log", "--remove --restart", "--restart --retention-days 0"])
def test_a_task_takes_no_other_arguments(machine, arguments):
    assert "other arguments" in run(f"{arguments} --yes", 2)
    assert [] == machine.commands


def test_a_cluster_gets_the_rules_about_its_hosts(installed):
    add_peer(installed)

    run("--yes")

    assert ["health", *default_alert_rules.RULES, "hosts"] == installed.rules


@pytest.mark.parametrize("is_own", [True, False])
def test_a_host_does_not_back_up_over_the_backup_of_another(machine, is_own):
    machine.add({f"{BACKUP}/journal.sqlite": "", f"{local_systemd_service.DATA}/lost+found": ""})
    if is_own:
        last_backup_record.write(machine.path(local_systemd_service.DATA), last_backup_record.LastBackup(BACKUP, 1))

    run(f"{EVERYTHING} --no-start")
    run(f"{EVERYTHING} --no-start")

    target = BACKUP if is_own else f"{BACKUP}-{socket.gethostname()}"
    assert {target, f"{target}-settings"} == set(re.findall(r"/mnt/\S+", machine.read(daily_backup_timer.UNIT_FILE)))


@pytest.mark.usefixtures("machine")
def test_a_terminal_shows_each_step_once(monkeypatch, capsys):
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)

    setup.main(["--yes", "--backup", "/backups"], standalone_mode=False)

    screen = "\n".join(line.rpartition(ERASE_LINE)[2] for line in capsys.readouterr().out.split("\n"))
    assert 1 == screen.count(f"start {local_systemd_service.UNIT}")
    assert 1 == screen.count(UNITS)
