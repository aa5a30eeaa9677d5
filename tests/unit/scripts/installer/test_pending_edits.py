"""Each command that restarts a host names the pending edits, and a revert leads back to the last good start.

The hosts are imitated, but write their files as `threefold serve` does. tests/systemd/restarts.py uses real ones.
"""

from pathlib import Path

import pytest
from click.testing import CliRunner

from common import config
from common.cluster.host_roster import Roster, write_roster
from common.errors import ConfigError
from common.protocol.roster_exchange import HostEntry
from scripts.client.errors import UnavailableError
from scripts.installer.host import setup_command
from scripts.installer.invitation_codes import parse_code
from scripts.installer.invitations import invite_command, shared_settings
from scripts.installer.invitations.config_editing import edited
from scripts.installer.invitations.rollback import REJECTED, REJECTED_VARIABLES
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.installer.secret_rotation import rotate_command
from scripts.launcher import cluster_secret, lock_and_config_files
from scripts.launcher.last_good_copies import GOOD_CONFIG, GOOD_SERVED, LastGoodCopies
from scripts.launcher.reload_alert_destinations import NotifyRelay
from scripts.machine.files_programs_systemd import UNITS
from scripts.serve.network_exposure import Exposure
from scripts.serve.processes_config import host_settings
from scripts.shared.local_systemd_service import CONFIG, DATA, SECRETS, UNIT, LocalHost
from tests.support.scripts import invited_hosts
from tests.support.scripts.invited_hosts import FIRST, PORT, SHARED, HostMachine, assert_is_locked_out

site = invited_hosts.site
two_hosts = invited_hosts.hosts

SERVED = f"{DATA}/serve.toml"
LOOPBACK = "127.0.0.1:5000"  # the default, which serve.toml leaves out
DROP = '[storage]\ndrop = ["canary"]\n'
LOSS = "this can lose messages: a new drop in the topic default: canary"
FATAL = "[limits]\nqueued = 13\n"  # No host becomes ready with it.
CHAT = '[notify.chat]\nkind = "webhook"\nurl = "https://chat.example/leaked"\n'
COMMANDS = {"setup": setup_command, "invite": invite_command, "rotate": rotate_command}


def serve(machine, *peers):
    """Imitate a start. It writes serve.toml even if it then fails, but the copies only if it does not."""
    host = LocalHost(machine, "")
    address = f"{host.flags.get('host', '127.0.0.1')}:{PORT}"
    source, folder = machine.path(CONFIG), machine.path(DATA)
    environ = shared_settings.service_environ(machine, machine.read(VARIABLES))
    roster = host.roster()
    peers = peers or [peer for peer in roster.active if peer != roster.own] if roster else peers
    write_roster(folder, Roster(address).merged(map(HostEntry, (address, *peers))))
    try:
        given = config.load(source, environ)
    except ConfigError:
        fails = True
    else:
        files = {"secrets": Path(SECRETS), "tokens": Path(f"{SECRETS}/tokens.toml")}
        options = {"has_secrets": True, "allows_plain_http": False, "is_insecure": False}
        exposure = Exposure(address=address, peers=(), folder=folder, **options)
        given = exposure.with_safe_defaults(given, lambda *key: config.is_set(source, environ, *key))
        settings = host_settings(given, source, address, folder, engine="embedded", **files)
        lock_and_config_files.write_config(folder, settings)
        fails = given.limits.queued == 13
    if not fails:
        LastGoodCopies(folder, source).check()
    machine.write("/proc/running/environ", "".join(f"{k}={v}\0" for k, v in (environ | {"INVOCATION_ID": "1"}).items()))
    # The clock of files is coarse, and a later edit must be seen as later.
    while machine.path("/proc/running/environ").stat().st_mtime_ns <= machine.path(SERVED).stat().st_mtime_ns:
        machine.path("/proc/running/environ").touch()
    machine.dead_unit = UNIT if fails else None
    machine.client.position.side_effect = UnavailableError("down") if fails else None


@pytest.fixture(autouse=True)
def imitation(site, monkeypatch):
    run = HostMachine.run

    def run_and_serve(machine, *words, **options):
        if words[1:] in (("start", UNIT), ("try-restart", UNIT)):
            machine.serve()
        return run(machine, *words, **options)

    monkeypatch.setattr(HostMachine, "serve", serve)
    monkeypatch.setattr(HostMachine, "run", run_and_serve)
    monkeypatch.setattr("scripts.installer.invitations.settings_transfer._check_named_files", lambda *_: None)
    site.first.client.cluster.return_value |= {"one_copy": False, "warnings": []}
    for node in site.first.nodes:
        node["state"] = "ready"
    site.first.serve()


@pytest.fixture
def host(site, monkeypatch):
    """A host that is open to other machines, with plain HTTP on loopback."""
    site.invite("collector")
    cluster_secret.write_secret(site.first.path(SECRETS))
    site.first.rewrite(CONFIG, edited(site.first.read(CONFIG), {("facade", "address"): LOOPBACK}))
    site.first.serve()
    monkeypatch.setattr(rotate_command, "Machine", lambda: site.current)
    return site.first


def command(line, exit_code=0):
    name, _, arguments = line.partition(" ")
    result = CliRunner().invoke(COMMANDS[name].main, arguments, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def running(machine):
    return LocalHost(machine, "").load(SERVED)


def as_left_by_0_9_0(machine):
    machine.path(SERVED).write_text(machine.read(SERVED).replace(GOOD_SERVED, ""))
    machine.delete(f"{DATA}/{GOOD_CONFIG}")
    machine.delete(f"{DATA}/{GOOD_SERVED}")


# The plans


@pytest.mark.parametrize(("file", "edit"), [(CONFIG, DROP), (VARIABLES, "THREEFOLD_STORAGE__DROP=canary\n")])
def test_a_plan_names_a_pending_edit_and_its_loss(host, file, edit):
    lines = ("rotate", "setup --restart", "invite settings --allow-data-loss", "invite host")
    for line in lines:
        assert "edit" not in command(f"{line} --dry-run"), line
    host.append(file, edit)

    for line in lines:
        plan = command(f"{line} --dry-run")
        assert '[storage] drop: [] -> ["canary"]' in plan, line
        assert LOSS in plan, line


def test_the_first_invitation_names_a_pending_edit(site):
    site.current = site.first
    site.first.append(CONFIG, DROP)

    assert LOSS in command(f"invite collector --host {FIRST} --yes")
    assert running(site.first).storage.drop == ("canary",)


def test_setup_names_a_pending_edit_only_if_it_starts_the_host(host):
    host.append(CONFIG, DROP)
    assert LOSS not in command("setup --dry-run")

    host.dead_unit = UNIT
    assert LOSS in command("setup --dry-run")


def test_plain_http_stays_local_when_the_file_is_deleted(host):
    host.delete(CONFIG)

    assert f'[facade] address: "{LOOPBACK}" -> "127.0.0.1:{PORT}"' in command("setup --dry-run")


def test_a_plan_names_an_edit_of_the_address_or_the_unit(host):
    host.rewrite(CONFIG, edited(host.read(CONFIG), {("facade", "address"): "0.0.0.0:80"}))
    host.write(f"{UNITS}/{UNIT}.d/mine.conf", "[Service]\n")

    for line in ("rotate", "setup --restart", "invite settings"):
        plan = command(f"{line} --dry-run")
        assert f'[facade] address: "{LOOPBACK}" -> "0.0.0.0:80"' in plan, line
        assert "mine.conf was edited" in plan, line


def test_a_plan_mentions_an_edit_that_serve_toml_cannot_show(host):
    host.append(CONFIG, "[security]\nrequire_token = true\n")

    assert f"applies what was edited in {CONFIG}" in command("setup --restart --dry-run")


def test_an_edit_stays_pending_after_a_start_that_has_failed(host):
    host.append(CONFIG, DROP + FATAL)
    host.serve()

    assert LOSS in command("rotate --dry-run")
    assert "--allow-data-loss" in command("invite settings --yes", 1)


def test_settings_of_a_later_release_do_not_stop_a_restart(host):
    host.append(SERVED, "[future]\nkey = 1\n")

    assert "the last start are unreadable" in command("setup --restart --yes")


# The reverts


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("has_tried_it", [False, True])
def test_a_revert_restores_the_bytes_of_the_last_good_start(host, encoding, has_tried_it):
    text = f"# café\n{host.read(CONFIG)}".replace("\n", "\r\n")
    host.path(CONFIG).write_bytes(text.encode(encoding))
    host.path(CONFIG).chmod(0o644)
    host.serve()
    before = running(host)
    host.path(CONFIG).write_bytes((text + FATAL).encode(encoding))
    if has_tried_it:
        host.serve()

    assert "running with its earlier settings" in command("invite settings --yes", 1)

    assert host.path(CONFIG).read_bytes() == text.encode(encoding)
    assert host.path(CONFIG).stat().st_mode & 0o777 == 0o644
    assert host.path(REJECTED).read_bytes() == (text + FATAL).encode(encoding)
    assert running(host) == before


@pytest.mark.parametrize("line", ["invite settings --yes", "rotate --dry-run"])
def test_the_rejected_edit_is_mentioned_until_the_next_edit(host, line):
    host.append(CONFIG, FATAL)
    command("invite settings --yes", 1)
    assert REJECTED in command(line)

    host.rewrite(CONFIG, f"{host.read(CONFIG)}[limits]\nqueued = 14\n")
    assert REJECTED not in command(line)


@pytest.mark.parametrize(
    ("destinations", "keeps_comments"),
    [
        (CHAT.replace("leaked", "new"), True),
        (f'[notify.chat]\nkind = "slack"\nurl_file = "{SECRETS}/chat-url"\n', True),
        (CHAT.replace("leaked", "new") + '[notify.pager]\nkind = "webhook"\nurl = "https://pager.example/"\n', True),
        ("", False),
    ],
)
def test_a_revert_keeps_the_destinations_that_were_edited_beside_the_mistake(host, destinations, keeps_comments):
    """They were in effect already, and the earlier URL may have been replaced because it has leaked."""
    host.write(f"{SECRETS}/chat-url", "https://chat.example/new")
    text = f"# why\n{host.read(CONFIG)}"
    host.rewrite(CONFIG, text + CHAT)
    host.serve()
    relay = NotifyRelay(running(host), host.path(DATA), host.path(CONFIG))
    host.rewrite(CONFIG, text + destinations + FATAL)
    relay.check()
    in_effect = running(host).notify

    assert "running with its earlier settings" in command("invite settings --yes", 1)

    assert "leaked" not in host.read(CONFIG)
    assert running(host).notify == in_effect
    assert ("# why" in host.read(CONFIG)) == keeps_comments


def test_a_revert_does_not_respell_a_destination_that_is_unchanged(host):
    host.write(f"{SECRETS}/chat-url", "https://chat.example/new")
    host.append(CONFIG, '[notify.chat]\nkind="slack"\nurl_file="secrets/chat-url"\nurl=""\n')
    host.serve()
    host.path(SERVED).write_text(host.read(SERVED).replace(str(host.path("/")), ""))  # as on a real machine
    text = host.read(CONFIG)
    host.append(CONFIG, FATAL)

    command("invite settings --yes", 1)

    assert host.read(CONFIG) == text


@pytest.mark.parametrize(
    "settings", ["", "[logs]\ntexts = true\nwrites = false\n", "[topics.web]\n[storage]\ndrop = ['a']\n"]
)
def test_a_host_without_copies_gets_its_settings_back_and_keeps_plain_http_local(host, settings):
    host.append(CONFIG, settings)
    host.serve()
    before = running(host)
    as_left_by_0_9_0(host)
    host.append(CONFIG, FATAL)

    assert "running with its earlier settings" in command("invite settings --yes", 1)

    assert running(host).facade.address == LOOPBACK
    assert running(host) == before


@pytest.mark.parametrize("is_stopped", [False, True])
def test_copies_from_before_a_downgrade_are_not_restored(host, is_stopped):
    host.append(CONFIG, "[storage]\nretention_days = 1\n")
    host.serve()
    copies = {name: host.read(name) for name in host.glob(f"{DATA}/last-good-*")}
    host.rewrite(CONFIG, edited(host.read(CONFIG), {("storage", "retention_days"): 90}))
    host.serve()
    as_left_by_0_9_0(host)
    host.add(copies)
    host.client.position.side_effect = UnavailableError("down") if is_stopped else None
    host.append(CONFIG, FATAL)

    command("invite settings --yes", 1)

    assert running(host).storage.retention_days == 90


def test_a_revert_gives_the_variables_their_values_back(host):
    host.write(VARIABLES, "# mine\nAWS_REGION=eu\nKEPT=1\n")
    host.serve()
    failing = "# mine\nKEPT=1\nTHREEFOLD_LIMITS__QUEUED=13\n"
    host.write(VARIABLES, failing)

    assert "running with its earlier settings" in command("invite settings --yes", 1)

    assert host.read(VARIABLES) == '# mine\nKEPT=1\nAWS_REGION="eu"\n'
    assert host.read(REJECTED_VARIABLES) == failing


def test_a_revert_that_leaves_other_settings_says_so(host):
    host.delete("/proc")  # The host is stopped, so its earlier variables are unknown.
    host.write(VARIABLES, "THREEFOLD_STORAGE__MASK_KEYS=pin\n")
    host.append(CONFIG, FATAL)

    output = command("invite settings --yes", 1)

    assert "other settings than before" in output
    assert "earlier settings" not in output


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_first_invitation_that_fails_reverts_the_pending_edit_and_the_address(site, is_interrupted):
    machine = site.first
    before, text = running(machine), machine.read(CONFIG)
    machine.append(CONFIG, DROP + FATAL)
    if is_interrupted:
        machine.rewrite(
            f"{UNITS}/{UNIT}", machine.read(f"{UNITS}/{UNIT}").replace(" serve ", f" serve --host {FIRST} ")
        )

    assert "running with its earlier settings" in site.invite("collector", exit_code=1)

    assert running(machine) == before
    assert machine.read(CONFIG) == text
    assert "canary" in machine.read(REJECTED)


def test_a_restart_that_fails_leaves_the_edit_as_it_has_said(host):
    host.append(CONFIG, FATAL)

    assert "it stays down" in command("setup --restart --yes", 1)
    assert FATAL in host.read(CONFIG)


# The lock-out


@pytest.mark.slow
def test_a_lock_out_applies_a_pending_drop_that_it_has_named_on_each_host(two_hosts):
    for machine in (two_hosts.first, two_hosts.second):
        machine.append(CONFIG, DROP)

    result = two_hosts.run(two_hosts.first)
    two_hosts.site.open("collector")

    assert LOSS in result.stderr
    assert LOSS in two_hosts.join(result.stdout)
    assert running(two_hosts.second).storage.drop == ("canary",)


@pytest.mark.parametrize("edit", [FATAL, pytest.param("[storage\n", marks=pytest.mark.slow)])
def test_a_lock_out_reverts_an_edit_that_fails_but_no_secret(two_hosts, edit):
    first, second = two_hosts.first, two_hosts.second
    old_files = first.files()
    first.append(CONFIG, edit)
    second.append(CONFIG, edit)

    result = two_hosts.run(first, exit_code=1)
    assert parse_code(result.stdout)
    two_hosts.site.open("collector")

    for machine, output in ((first, result.stderr), (second, two_hosts.join(result.stdout, exit_code=1))):
        assert "running with its earlier settings" in output
        assert "refuses the old ones" in output
        assert machine.read(CONFIG) == old_files[CONFIG]
        assert_is_locked_out(machine, old_files)
    assert [first.read(name) for name in SHARED] == [second.read(name) for name in SHARED]


def test_a_revert_does_not_bring_back_the_setting_for_a_revoked_admin_token(two_hosts):
    first = two_hosts.first
    without_token = first.read(CONFIG)
    first.append(CONFIG, '[security]\nadmin_token_file = "old-token"\n')
    first.serve()
    first.rewrite(CONFIG, without_token + FATAL)

    assert "running with its earlier settings" in two_hosts.run(first, exit_code=1).stderr
    assert "old-token" not in first.read(CONFIG)


def test_a_revert_keeps_the_listeners_local_if_the_user_has_given_the_unit_an_address(site, monkeypatch):
    machine = site.current = site.first
    monkeypatch.setattr(rotate_command, "Machine", lambda: machine)
    machine.rewrite(f"{UNITS}/{UNIT}", machine.read(f"{UNITS}/{UNIT}").replace(" serve ", f" serve --host {FIRST} "))
    machine.append(CONFIG, f'[facade]\naddress = "127.0.0.1:{PORT}"\n{FATAL}')

    assert "other settings than before" in command("rotate --yes", 1)

    assert running(machine).facade.address == f"127.0.0.1:{PORT}"
    assert running(machine).metrics.loopback
