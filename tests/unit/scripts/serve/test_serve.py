"""Tests of what `threefold serve` refuses before it starts a process; tests/cluster/test_serve.py starts them."""

import errno
import json
import signal
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from common import config
from common.cluster.host_roster import Roster, ports_of, write_roster
from common.cluster.settings_comparison import ARCHIVE_URL, NO_ARCHIVE
from common.config.data_folder_lookup import CONFIG, EARLIER_LIMITS
from common.errors import FatalError
from common.protocol.cluster_identity import Profile
from common.protocol.roster_exchange import HostEntry
from common.rpc.dns_resolver import Resolver
from common.rpc.sockets import public_half
from common.security.curve_keyring import Keyring
from common.security.tokens import Tokens
from scripts.command_line import program
from scripts.launcher import cluster_secret, lock_and_config_files, loopback_address_check
from scripts.launcher.free_ports import write_config
from scripts.launcher.peer_cluster_check import check_own_archive
from scripts.serve import address_validation, listen_address_checks, main_loop, membership, processes_config
from scripts.serve.migrations.earlier_limits import keep_earlier_limits

A, B = "127.0.0.1:5000", "127.0.0.2:5000"


@pytest.fixture
def run(tmp_path):
    """Runs `threefold`, and returns its exit code and its output or error."""
    write_config(tmp_path / "config.toml")
    handlers = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)}

    def invoke(*arguments, **environ):
        environ = {"THREEFOLD_CONFIG": str(tmp_path / "config.toml")} | environ
        result = CliRunner().invoke(program.main, map(str, arguments), env=environ)
        return result.exit_code, str(result.exception) if isinstance(result.exception, FatalError) else result.output

    yield invoke
    for number, handler in handlers.items():
        signal.signal(number, handler)


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("serve --peers 10.0.0.1", "--peers needs the address of this host"),
        ("serve --host 0.0.0.0", "THREEFOLD_FACADE__ADDRESS"),
        ("serve --host ::", "not an address that others can connect to"),
        ("serve --host http://10.0.0.1", "such as 10.0.0.1"),
        ("serve --host 10.0.0.256", "such as 10.0.0.1"),
        ("serve --host 10.0.0.1:65000", "such as 10.0.0.1"),
        (f"serve --host {'a' * 60}", "up to 58 characters"),
        ("serve --host 10.0.0.1 --peers 10.0.0.1;10.0.0.2", "--peers has"),
        ("serve --host 127.0.0.1 --peers 10.0.0.2", "loopback"),
        ("serve --host 10.0.0.1 --peers localhost,10.0.0.2", "cannot reach localhost:5000"),
        ("serve --host ::1 --peers fd00::2", "cannot reach [::1]:5000"),
        ("serve --host ::ffff:127.0.0.1 --peers 10.0.0.2", "loopback"),
        ("--engine embedded status", "--engine applies to"),
        ("--data x keys list", "--data does not apply"),
    ],
)
def test_wrong_usage_is_explained(run, line, text):
    """The exit code is 2."""
    code, output = run(*line.split())

    assert 2 == code, output
    assert text in output, output


@pytest.mark.parametrize(
    ("roster", "text"),
    [
        (Roster(B, (HostEntry(A), HostEntry(B))), f"start with --host {B}"),
        (Roster(A, (HostEntry(A, removed=True), HostEntry(B))), "this host was removed"),
    ],
)
def test_a_data_folder_belongs_to_its_host(run, tmp_path, roster, text):
    """`--data` works before the command, too."""
    write_roster(tmp_path / "host", roster)

    assert text in run("--data", tmp_path / "host", "serve")[1]


@pytest.fixture
def debian(monkeypatch):
    """The names of a machine whose own name means loopback. 203.0.113.0/24 is reserved, so no machine has these."""
    names = {"logs1": "127.0.1.1", "alias": "127.0.1.2", "logs2": "203.0.113.2", "logs3": "203.0.113.3"}

    def lookup(name):
        if name not in names:
            raise OSError("unknown name")
        return (names[name],)

    monkeypatch.setattr(
        loopback_address_check, "resolve", partial(loopback_address_check.resolve, resolver=Resolver(lookup))
    )


@pytest.mark.usefixtures("debian")
@pytest.mark.parametrize(
    "options",
    [
        "--host logs1 --peers logs1,logs2,logs3",
        "--host logs1 --peers 203.0.113.2",
        "--host logs1 --peers 2001:db8::2",
        "--host logs1 --peers starts-later,logs3",
        "--host 203.0.113.1 --peers logs1,logs2,logs3",
    ],
)
def test_a_name_that_means_loopback_is_refused_beside_other_machines(run, options):
    """The host would acknowledge alone, and the others could never reach it."""
    code, output = run("serve", *options.split())

    assert 2 == code
    assert "logs1:5000 (127.0.1.1 on this machine), which is a loopback address" in output


@pytest.mark.usefixtures("debian")
def test_remembered_peers_count_like_given_ones(run, tmp_path):
    """The name of the host has changed its meaning since the last start."""
    write_roster(tmp_path / "host", Roster("logs1:5000", (HostEntry("logs1:5000"), HostEntry("logs2:5000"))))

    assert "logs2:5000 cannot reach logs1:5000" in run("serve", "--host", "logs1", "--data", tmp_path / "host")[1]


@pytest.mark.usefixtures("debian")
@pytest.mark.parametrize(
    ("hosts", "known", "warned"),
    [
        ("logs1", "", ["127.0.1.1"]),
        ("logs1 alias localhost 127.0.0.3 [::1]", "", ["127.0.1.1"]),
        ("localhost logs1", "", []),
        ("logs1 starts-later", "", ["127.0.1.1"]),
        ("logs2 logs3 starts-later", "", []),
        ("logs2 logs1 logs3", "logs1:5000", ["127.0.1.1"]),
    ],
)
def test_hosts_that_may_reach_each_other_start(hosts, known, warned):
    """A single host, a cluster on one machine, peers without an address so far, and a known peer with a wrong one."""
    own, *peers = loopback_address_check.resolve([f"{host}:5000" for host in hosts.split()])
    with capture_logs() as lines:
        loopback_address_check.warn_of_loopback_names(own, peers)

    assert "" == loopback_address_check.why_unreachable(own, peers, known.split())
    assert warned == [line["ip"] for line in lines]


def test_the_journals_of_another_layout_are_not_ignored(run, tmp_path):
    """An empty log in their place would look like success."""
    (tmp_path / "journal-5003.sqlite").touch()

    assert "journal-5003.sqlite, which belongs to another --port" in run("serve", "--data", tmp_path)[1]


def test_a_log_that_was_restored_for_another_port_is_not_given_up(run, tmp_path):
    """The advice to use another folder would leave the restored messages behind."""
    (tmp_path / "journal-5002.sqlite").touch()
    (tmp_path / "restored").touch()

    error = run("serve", "--data", tmp_path, "--port", "6000")[1]

    assert "replace journal-5002.sqlite with journal-6002.sqlite" in error


@pytest.mark.slow
def test_a_chosen_engine_is_not_replaced(run):
    """Whether an option before or after the command or a setting chooses it."""
    serve = ("serve", "--host", "localhost")
    for arguments, environ in (
        (("--engine", "hazelcast", *serve), {}),
        ((*serve, "--engine=hazelcast"), {}),
        (serve, {"THREEFOLD_STORAGE__ENGINE": "hazelcast"}),
    ):
        assert "Hazelcast needs an IP address" in run(*arguments, **environ)[1]


def test_commands_say_when_they_find_no_host(run, tmp_path):
    """They do not fall back to another cluster."""
    assert "--data must be the data folder" in run("export", "--data", tmp_path)[1]
    assert "found no running `threefold serve`" in run("cluster", "remove", "10.0.0.1")[1]


def test_the_effective_configuration_keeps_every_setting(tmp_path):
    """Also texts with quotes and letters beyond ASCII."""
    settings = config.check({"storage": {"directory": '/dätä/"😀"\\', "retention_gb": 1e-7, "seal": False}})

    assert settings == config.load(lock_and_config_files.write_config(tmp_path, settings))
    assert (
        "tls_cert" not in (tmp_path / lock_and_config_files.CONFIG).read_text()
    )  # earlier releases reject unknown keys


def test_hosts_with_one_secret_know_the_keys_of_each_other(run, tmp_path):
    """`keys init` makes the secret and an admin token, and never replaces them. A new secret leaves no old key."""
    folder = tmp_path / "secrets"
    token = run("keys", "init", folder)[1].split()[0]
    assert "already exists" in run("keys", "init", folder)[1]
    assert "admin" == Tokens(folder / cluster_secret.TOKENS).find(token).name
    for own, other in ((A, B), (B, A)):
        cluster_secret.write_keys(tmp_path / own, cluster_secret.read_secret(folder), own, [other])
    one, two = Keyring(tmp_path / A, A), Keyring(tmp_path / B, B)
    assert public_half(two.secret) == one.key_of(B) != one.public
    assert not (tmp_path / A / f"{B}.key").exists()

    cluster_secret.write_keys(tmp_path / A, b"another secret", A, [])
    assert not Keyring(tmp_path / A, A).has_key_of(B)


def test_keys_that_a_volume_made_readable_are_private_again(tmp_path):
    """Kubernetes gives the group access to the files of a volume."""
    cluster_secret.write_keys(tmp_path, b"secret", A, [])
    (tmp_path / f"{A}.key").chmod(0o660)
    cluster_secret.write_keys(tmp_path, b"secret", A, [])

    assert Keyring(tmp_path, A).secret


def test_a_bad_secret_is_refused(run, tmp_path):
    """One that is missing, public or cut off."""
    serve, file = ("serve", "--secrets", tmp_path), tmp_path / cluster_secret.FILE
    assert "threefold keys init" in run(*serve)[1]
    file.write_text("abc")
    file.chmod(0o644)
    assert "chmod 600" in run(*serve)[1]
    file.chmod(0o640)

    assert "is damaged" in run(*serve)[1]


def test_every_spelling_of_a_host_is_one_address():
    this_host, peers = address_validation.own_and_peer_addresses(
        "Logs1", " LOGS1:6000,[fd00:0::1], fd00::1,logs2:7000,", 6000
    )
    assert "logs1:6000" == this_host
    assert ["logs1:6000", "[fd00::1]:6000", "logs2:7000"] == peers


@pytest.mark.parametrize(
    ("host", "facade", "security", "engine", "expected"),
    [
        (A, A, {}, "hazelcast", []),
        (A, "0.0.0.0:5000", {}, "embedded", ["without keys and tokens"]),
        (A, "0.0.0.0:5000", {"tokens": "file"}, "embedded", []),
        ("192.0.2.1:5000", A, {"tokens": "file"}, "embedded", ["without keys:"]),
        ("192.0.2.1:5000", A, {"tokens": "file", "keys": "folder"}, "hazelcast", ["Hazelcast port"]),
    ],
)
def test_each_listener_that_others_can_use_without_authentication_is_a_warning(
    host, facade, security, engine, expected
):
    tables = {
        "serve": {"host": host},
        "facade": {"address": facade},
        "security": security,
        "storage": {"engine": engine},
    }
    with capture_logs() as warnings:
        listen_address_checks.warn_if_open(config.check(tables))
    for text, warning in zip(expected, warnings, strict=True):
        assert text in warning["event"]


@pytest.mark.parametrize(
    ("cluster_id", "theirs", "ours", "is_refused"),
    [
        ("a", "s3://x", "s3://x", True),
        ("b", "s3://x", "s3://x", False),
        ("a", "s3://x", "s3://y", False),
        ("a", NO_ARCHIVE, NO_ARCHIVE, False),
    ],
)
def test_a_copy_may_not_share_the_archive_of_its_running_original(cluster_id, theirs, ours, is_refused):
    original = Profile(name="logs", cluster_id=cluster_id, settings={ARCHIVE_URL: theirs})
    with pytest.raises(FatalError, match="its archive") if is_refused else nullcontext():
        check_own_archive("a", {ARCHIVE_URL: ours}, {B: original})


@pytest.mark.parametrize(
    ("is_removed", "lack", "events", "outcome"),
    [(True, "", ["pause"], True), (False, "", ["pause", "resume"], False), (True, "behind", ["pause"], "keep")],
)
def test_a_removed_host_stops_its_facade_and_ends_only_when_another_has_its_messages(is_removed, lack, events, outcome):
    happened = []
    supervisor = SimpleNamespace(pause=lambda _: happened.append("pause"), resume=lambda _: happened.append("resume"))
    cluster = SimpleNamespace(folder="data", hosts_client=lambda _: SimpleNamespace(why_not_handed_over=lambda _: lack))
    watch = SimpleNamespace(roster=lambda: SimpleNamespace(is_removed=is_removed))
    with capture_logs(), pytest.raises(FatalError, match=outcome) if lack else nullcontext():
        assert outcome == main_loop._hand_over(cluster, supervisor, watch, [signal.SIGTERM])
    assert events == happened


def test_removed_and_awaited_hosts_have_keys_too(monkeypatch):
    hosts = []
    monkeypatch.setattr(cluster_secret, "write_keys", lambda _folder, _key, _own, addresses: hosts.extend(addresses))
    assert main_loop._write_keys(
        Path(), b"key", Roster(A, (HostEntry(A), HostEntry(B, removed=True)), invited=("c:5000",))
    )
    assert {A, B, "c:5000"} == set(hosts)


def test_a_restart_needs_room_on_the_disk_only_if_its_hosts_have_changed(tmp_path, monkeypatch):
    def fail(*_):
        raise FatalError("disk full")

    write_roster(tmp_path, Roster(A, (HostEntry(A),)))
    monkeypatch.setattr(membership, "write_roster", fail)
    membership.store_roster(tmp_path, Roster(A, (HostEntry(A),), invited=(B,)))
    with pytest.raises(FatalError, match="disk full"):
        membership.store_roster(tmp_path, Roster(A, (HostEntry(A), HostEntry(B))))


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT, errno.EACCES])
def test_only_a_full_disk_gets_a_file_rewritten_in_place(tmp_path, monkeypatch, number):
    def fail(*_):
        raise FatalError("cannot write") from OSError(number, "failed")

    (file := tmp_path / "file").write_text("a longer text\n")
    monkeypatch.setattr(lock_and_config_files, "write_private", fail)
    with pytest.raises(FatalError) if number == errno.EACCES else nullcontext():
        lock_and_config_files.update(file, "short")
        assert "short\n" == file.read_text()
        assert 0o600 == file.stat().st_mode & 0o777


@pytest.mark.parametrize("is_earlier", [True, False])
def test_only_the_limits_of_an_earlier_release_count_for_the_other_hosts(tmp_path, is_earlier):
    default = "hot_messages = 1\n" if is_earlier else ""
    (tmp_path / CONFIG).write_text(
        f"[storage]\n{default}retention_days = 3\nretention_gb = 0\n[topics.a]\nretention_gb = 1"
    )
    keep_earlier_limits(tmp_path, Roster(A, (HostEntry(A), HostEntry(B))))
    assert is_earlier == (tmp_path / EARLIER_LIMITS).exists()
    if is_earlier:
        limits = {"": {"retention_days": 3, "retention_gb": 0}, "a": {"retention_gb": 1}}
        assert {ports_of(B).node: limits} == json.loads((tmp_path / EARLIER_LIMITS).read_text())


def test_a_host_keeps_the_users_facade_address_and_finds_its_keys_beside_the_configuration(tmp_path, logged):
    path = tmp_path / "own.toml"
    path.write_text('[facade]\naddress = "0.0.0.0:80"\n[security]\nkeys = "keys"\n[registry]\naddresses = ["a:1"]')
    given = config.load(path, {})

    def settings(secrets):
        return processes_config.host_settings(
            given, path, B, tmp_path / "data", engine="embedded", secrets=secrets, tokens=None
        )

    assert "0.0.0.0:80" == settings(None).facade.address
    assert ["[registry] addresses"] == [line["key"] for line in logged if "key" in line]
    assert [ports_of(B).registry] == list(settings(None).registry.addresses)
    assert str(tmp_path / "keys") == settings(None).security.keys
    assert str(tmp_path / "data" / cluster_secret.KEYS) == settings(tmp_path).security.keys


@pytest.mark.parametrize(("needs_archive", "merges"), [(False, True), (True, False)])
def test_a_host_with_an_archive_of_its_own_does_not_merge(monkeypatch, needs_archive, merges):
    changed = []
    monkeypatch.setattr(membership.recovery, "manifest_of", lambda _: SimpleNamespace(needs_archive=needs_archive))
    monkeypatch.setattr(membership.recovery, "make_cluster_id_provisional", changed.append)
    with nullcontext() if merges else pytest.raises(FatalError, match="two archives"):
        membership._prepare_merge(Path("journal"))
    assert merges == bool(changed)


def test_under_nohup_a_hangup_does_not_stop_the_host(monkeypatch):
    for action, stops in ((signal.SIG_IGN, False), (signal.SIG_DFL, True)):
        monkeypatch.setattr(signal, "getsignal", lambda _number, action=action: action)
        assert stops == (signal.SIGHUP in main_loop.stop_signals())


def test_cluster_https_names_what_it_lacks_before_the_host_joins(run, tmp_path):
    secrets = tmp_path / "secrets"
    start = partial(
        run, "serve", "--engine", "embedded", "--data", tmp_path / "host", THREEFOLD_FACADE__CLUSTER_HTTPS="true"
    )

    assert "remove cluster_https" in start("--server", "waitress")[1]
    assert "--secrets FOLDER" in start()[1]
    assert "threefold keys init" in run("keys", "ca", secrets)[1]
    run("keys", "init", secrets)
    for file in secrets.glob("cluster-ca.*"):
        file.unlink()
    assert "threefold keys ca" in start("--secrets", secrets)[1]
    assert run("keys", "ca", secrets) == (0, (secrets / "cluster-ca.pem").read_text())
    assert "another port" in start("--secrets", secrets, THREEFOLD_FACADE__ADDRESS="127.0.0.1:5443")[1]
    assert not (tmp_path / "host" / "hosts.json").exists()
