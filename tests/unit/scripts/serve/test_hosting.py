"""How `threefold serve` joins, moves, runs and ends. Its processes and the other hosts are stand-ins."""

from types import SimpleNamespace

import pytest

from common import config
from common.cluster.cluster_ids import ClusterId
from common.cluster.host_roster import Roster, ports_of, read_roster, write_roster
from common.cluster.settings_comparison import ARCHIVE_URL
from common.config import data_folder_lookup
from common.errors import FatalError
from common.protocol.cluster_identity import Certainty, Profile
from common.security.tokens import Scope, load
from scripts.command_line.admin.tokens import append
from scripts.launcher import admin_token, cluster_secret, lock_and_config_files
from scripts.launcher.local_cluster import journal_name
from scripts.serve import listen_address_checks, membership
from tests.unit.scripts.hosts import Peers, founded

A, B, C = (f"127.0.0.{number}:5000" for number in (1, 2, 3))
PROGRAMS = ["registry", "nodes logging", "nodes messages", "facade"]
SUPPLIED = "0123456789abcdef"


def test_the_processes_start_with_the_registry_and_stop_with_it_after_a_signal(host):
    host.start()
    assert [f"start {name}" for name in PROGRAMS] + [f"stop {name}" for name in PROGRAMS[::-1]] == host.forks.events


@pytest.mark.parametrize("is_ready", [False, True])
def test_the_error_of_a_process_ends_the_host_only_before_it_was_ready(host, is_ready):
    host.is_ready = is_ready
    host.meanwhile = [lambda: setattr(host.forks.processes["facade"], "status", 1)]
    assert is_ready != ("facade could not start" in host.run("serve"))
    assert "stop registry" == host.forks.events[-1]


def test_a_host_that_is_removed_while_it_runs_ends_by_itself(host):
    host.peers = Peers(A, B)
    host.meanwhile = [lambda: write_roster(host.data, founded(A, A, B).without(A)), pytest.fail]
    write_roster(host.data, founded(A, A, B))
    host.start()
    assert "stop registry" == host.forks.events[-1]


@pytest.mark.slow
def test_a_running_host_gets_the_keys_of_one_that_joins(host):
    cluster_secret.write_secret(host.folder)
    host.meanwhile = [lambda: write_roster(host.data, founded(A, A, B))]
    host.start("--secrets", host.folder, admin_token=SUPPLIED)
    assert (host.data / cluster_secret.KEYS / f"{ports_of(B).node}.pub").exists()
    assert host.tokens().find(SUPPLIED), "with an admin token, the folder needs no token file"


def test_a_running_host_passes_on_an_edit_of_its_destinations(host):
    edited = '[storage]\nengine = "embedded"\n[notify.ops]\nkind = "webhook"\nurl = "http://ops.invalid"'
    host.meanwhile = [lambda: (host.folder / "config.toml").write_text(edited)]
    host.start()
    assert ["ops"] == list(config.load(host.data / "serve.toml").notify)


def test_only_a_host_on_waitress_stores_the_key_that_earlier_releases_do_not_know(host):
    host.start("--server", "waitress")
    assert "waitress" == config.load(host.data / "serve.toml").facade.server
    host.start()
    assert "server" not in config.tables_in(host.data / "serve.toml").get("facade", {})


def test_a_host_with_https_does_not_start_on_waitress(host):
    assert "cannot serve HTTPS" in host.run("serve", "--server", "waitress", "--tls-cert", "c", "--tls-key", "k")
    assert [] == host.forks.events


def test_secrets_without_any_token_do_not_make_an_open_host(host):
    cluster_secret.write_secret(host.folder)
    assert cluster_secret.TOKENS in host.run("serve", "--secrets", host.folder)
    assert not host.forks.events


def test_the_token_file_of_the_operator_is_used_if_it_has_the_supplied_token(host):
    cluster_secret.write_secret(host.folder)
    token = append(host.folder / cluster_secret.TOKENS, "root", [Scope.ADMIN])
    host.start("--secrets", host.folder, admin_token=token)
    assert "root" == host.tokens().find(token).name
    assert not (host.data / admin_token.FILE).exists()


def test_a_supplied_token_is_the_only_one_of_a_first_start(host):
    assert [] == host.start("--host", A, "--peers", f"{A},{B}", admin_token=SUPPLIED)
    assert host.tokens().find(SUPPLIED)


def test_a_host_of_several_does_not_make_a_token_at_a_restart_without_peers(host):
    write_roster(host.data, founded(A, A, B))
    assert "need the same admin token" in host.run("serve", "--require-token")


def test_new_tokens_keep_the_positions_of_readers_valid_and_replace_a_foreign_one(host):
    append(file := host.data / admin_token.FILE, "auditor", [Scope.READ], ["audit"])
    key = load(file).position_key
    (host.folder / "token").write_text("of another host")
    host.start("--collector-token", host.folder / "token", admin_token=SUPPLIED)
    assert key == load(file).position_key
    assert host.tokens().find((host.folder / "token").read_text().strip())


def test_a_collector_token_needs_a_host_that_checks_tokens(host):
    assert "--require-token" in host.run("serve", "--collector-token", host.folder / "token")


def test_a_new_host_is_known_to_its_peer_before_its_processes_start(host):
    host.peers = Peers(B).with_id("a")
    host.start("--host", A, "--peers", B)
    assert (B, A) == host.peers.rosters[ports_of(B).registry].active
    assert "a" == read_roster(host.data).cluster_id


def test_a_host_whose_port_is_taken_does_not_join(host, monkeypatch):
    monkeypatch.setattr(
        listen_address_checks.background_processes,
        "why_taken",
        lambda address: "taken" if address == ports_of(A).node else "",
    )
    host.peers = Peers(B).with_id("a")
    assert "another --port" in host.run("serve", "--host", A, "--peers", B)
    assert (B,) == host.peers.rosters[ports_of(B).registry].active


@pytest.mark.parametrize(
    ("hosts", "options", "expected"), [((A, B), ["--moved-from", A], (B, C)), ((A,), [], (C,))], ids=["moved", "single"]
)
def test_a_host_changes_its_address_and_keeps_its_journal(host, hosts, options, expected):
    write_roster(host.data, founded(A, *hosts))
    (host.data / journal_name(ports_of(A).node)).touch()
    host.start("--host", C, *options)
    assert C == read_roster(host.data).own
    assert expected == read_roster(host.data).active


def test_a_move_with_an_empty_folder_does_not_found_a_cluster(host):
    assert "use the data folder of" in host.run("serve", "--host", C, "--moved-from", A)


def test_the_configuration_that_a_host_has_written_is_no_input(host):
    host.start()
    assert "was written by" in host.run("serve", "--config", host.data / "serve.toml")


@pytest.fixture
def journal_of_b(monkeypatch):
    """The journal has the id `b` and knows the host B. The list has it once it has given up that id."""
    provisional = []
    monkeypatch.setattr(membership.recovery, "cluster_id_of", lambda _: ClusterId("b", Certainty.FINAL))
    monkeypatch.setattr(membership.recovery, "nodes_of", lambda _: {ports_of(B).node})
    monkeypatch.setattr(membership.recovery, "manifest_of", lambda _: membership.recovery.Manifest("logs", {}, 0, []))
    monkeypatch.setattr(membership.recovery, "make_cluster_id_provisional", provisional.append)
    return provisional


def test_a_journal_gives_up_its_id_only_when_its_host_returns_to_an_older_cluster(host, journal_of_b):
    write_roster(host.data, Roster(A, cluster_id="b").joined())
    host.start()
    assert not journal_of_b
    host.peers = Peers(A, B).with_id("a")
    host.start("--host", A, "--peers", B)
    assert journal_of_b


@pytest.mark.usefixtures("journal_of_b")
def test_a_copied_folder_does_not_start_with_the_archive_of_its_running_original(host):
    (host.folder / "config.toml").write_text('[storage]\nengine = "embedded"\n[archive]\nurl = "s3://logs/a"')
    host.peers.profiles[ports_of(B).node] = Profile(
        name="logs", cluster_id="b", settings={ARCHIVE_URL: '"s3://logs/a"'}
    )
    assert "would change its archive" in host.run("serve")


def test_a_folder_has_one_host_at_a_time(tmp_path, monkeypatch):
    monkeypatch.setattr(lock_and_config_files, "LOCK_S", -1)
    with (
        lock_and_config_files.locked(tmp_path),
        pytest.raises(FatalError, match="another"),
        lock_and_config_files.locked(tmp_path),
    ):
        pass


def test_another_secret_gives_other_keys(tmp_path):
    for name in "ab":
        cluster_secret.write_keys(tmp_path / name, name.encode(), A, [])
    assert (tmp_path / "a" / f"{A}.key").read_text() != (tmp_path / "b" / f"{A}.key").read_text()


def test_no_process_inherits_the_admin_token(host):
    host.start(admin_token=SUPPLIED)
    assert admin_token.VARIABLE not in host.forks.environ


def test_other_commands_can_find_the_folder_of_a_host(host):
    host.start()
    assert host.data in data_folder_lookup.folders_of(host.folder / "config.toml", {"XDG_STATE_HOME": str(host.folder)})


def test_a_host_that_anyone_can_use_says_so_at_its_start(host):
    (host.folder / "config.toml").write_text('[storage]\nengine = "embedded"\n[facade]\naddress = "0.0.0.0:5000"')
    host.start("--insecure")
    assert any("without keys and tokens" in line["event"] for line in host.logged)


def test_a_host_without_the_archive_of_a_cluster_does_not_join_it(host):
    host.peers = Peers(B)
    host.peers.profiles[ports_of(B).node] = Profile(name="logs", cluster_id="a", settings={ARCHIVE_URL: '"s3://a"'})
    assert "cannot join" in host.run("serve", "--host", A, "--peers", B)


def test_the_first_start_after_an_upgrade_keeps_the_earlier_limits(host):
    write_roster(host.data, founded(A, A, B))
    (host.data / data_folder_lookup.CONFIG).write_text(
        "[storage]\nhot_messages = 1\nretention_days = 3\nretention_gb = 0"
    )
    host.start()
    assert (host.data / data_folder_lookup.EARLIER_LIMITS).exists()


@pytest.mark.parametrize(
    ("mounts", "expected"),
    [
        ([(".", "autofs"), (".", "nfs4")], ["nfs4"]),
        ([("data", "cifs")], ["cifs"]),
        ([(".", "nfs"), ("data", "ext4")], []),
        ([("dat", "nfs"), ("data/backups", "nfs")], []),
    ],
)
def test_a_host_warns_of_a_data_folder_on_a_network_file_system(host, monkeypatch, mounts, expected):
    table = [SimpleNamespace(mountpoint=str(host.folder / path), fstype=kind) for path, kind in mounts]
    monkeypatch.setattr("psutil.disk_partitions", lambda **options: table if options["all"] else [])
    host.start()
    assert expected == [line["file_system"] for line in host.logged if "NFS" in line["event"]]
