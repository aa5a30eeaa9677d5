"""`invite settings` and `setup --settings` between imitated hosts. `make systemd` uses real ones."""

import itertools
import tomllib
from dataclasses import replace

import pytest
from click.testing import CliRunner

from common import config
from facade.invitations import routes
from scripts.client.errors import UnavailableError
from scripts.installer import collector_service
from scripts.installer.host import setup_command as setup
from scripts.installer.invitation_codes import parse_code
from scripts.installer.invitations import settings_diff, shared_settings
from scripts.installer.invitations.config_editing import edited
from scripts.installer.invitations.restart_with_rollback import (
    LOSS_FLAG,
    PENDING,
    REPLACED,
)
from scripts.installer.invitations.rollback import REJECTED
from scripts.installer.invitations.shared_settings import IDENTITY_FILES, VARIABLES
from scripts.installer.join_requests import Inviter
from scripts.machine.files_programs_systemd import SetupError
from scripts.shared.local_systemd_service import CONFIG, DATA, NOTIFY_URL, SECRETS, UNIT, LocalHost
from tests.support.scripts import invited_hosts
from tests.support.scripts.invited_hosts import HostMachine, Killed

site = invited_hosts.site

CLUSTER_SECRET = f"{SECRETS}/cluster.secret"
PAGER_URL = f"{SECRETS}/pager-url"
MASK = '[storage]\nmask_keys = ["pin"]\n'
PAGER = f'[notify.pager]\nkind = "webhook"\nurl_file = "{PAGER_URL}"\n'
FATAL = "[limits]\nqueued = 13\n"  # A host whose `fails_with` is this does not start with it.


class Hosts:
    """Two hosts. The first one is edited."""

    def __init__(self, site):
        self.site = site
        self.first, self.second = site.first, site.new
        self.first.write(CLUSTER_SECRET, "ab" * 32 + "\n", 0o600)
        self.first.write(NOTIFY_URL, "https://chat.example/SECRET-old\n")
        site.join(site.open())
        for machine in (self.first, self.second):
            for node in machine.nodes:
                node["state"] = "ready"
            machine.client.cluster.return_value |= {"one_copy": False, "warnings": []}
            machine.commands.clear()

    def invite(self, arguments="", exit_code=0, yes="--yes"):
        return self.site.invite(f"settings {arguments}", exit_code, yes, address="")

    def edit(self, text, arguments=""):
        """Add a text to the first host's configuration, and return the code for that."""
        self.first.append(CONFIG, text)
        return self.invite(arguments)

    def take(self, code, arguments="--yes", exit_code=0):
        self.site.current = self.second
        result = CliRunner().invoke(setup.main, f"--settings {arguments}", input=code, catch_exceptions=False)
        assert result.exit_code == exit_code, result.output
        return result.output

    def refusal(self, code, arguments="--yes"):
        """The output of a command that must fail, and change nothing."""
        before = self.second.files()
        self.second.commands.clear()
        output = self.take(code, arguments, 1)
        assert self.second.files() == before
        assert restarts(self.second) == 0
        return output


@pytest.fixture
def hosts(site, monkeypatch):
    serve = HostMachine.serve

    def start(machine, *peers):
        """A host writes its copy of the settings even if it then fails."""
        serve(machine, *peers)
        fails = getattr(machine, "fails_with", None) in (line + "\n" for line in machine.read(CONFIG).splitlines())
        machine.dead_unit = UNIT if fails else None
        machine.client.position.side_effect = UnavailableError("down") if fails else None

    monkeypatch.setattr(HostMachine, "serve", start)
    monkeypatch.setattr("scripts.installer.invitations.settings_transfer.tls_settings.check", lambda *_: None)
    # The imitated root folder is not `/`, so the absolute paths in the settings need it as a prefix.
    monkeypatch.setattr(
        "nodes.alerts.destinations.secrets.read_text", lambda path: site.current.path(str(path)).read_text()
    )
    return Hosts(site)


def running(machine):
    return LocalHost(machine, "").load(f"{DATA}/serve.toml")


def restarts(machine):
    return machine.commands.count(f"systemctl restart {UNIT}")


def test_a_mask_and_a_destination_reach_the_other_host_and_no_secret_is_shown(hosts):
    hosts.first.add({PAGER_URL: "https://pager.example/SECRET\n", NOTIFY_URL: "https://chat.example/SECRET-new\n"})
    code = hosts.edit(f"# why we mask\n{MASK}{PAGER}")
    hosts.second.client.cluster.return_value["warnings"] = ["a third host differs"]

    output = hosts.take(code)

    for machine in (hosts.first, hosts.second):
        assert running(machine).storage.mask_keys == ("pin",)
        assert restarts(machine) == 1
        assert not machine.has(PENDING)
    for name in (PAGER_URL, NOTIFY_URL):
        assert hosts.second.read(name) == hosts.first.read(name)
        assert hosts.second.path(name).stat().st_mode & 0o077 == 0
    assert "# why we mask" in hosts.second.read(CONFIG)
    assert "pin" not in hosts.second.read(REPLACED)
    assert '[storage] mask_keys: [] -> ["pin"]' in output
    assert "[notify.ops] url: (hidden) -> (hidden)" in output
    assert "[notify.pager] is new" in output
    assert "starttls" not in output
    assert "timeout_s" not in output
    assert "warning: a third host differs" in output
    assert "SECRET" not in output


@pytest.mark.slow
def test_one_code_serves_every_host_and_a_repeat_restarts_nothing(hosts):
    code = hosts.edit(MASK)
    hosts.take(code)

    assert "already has" in hosts.take(code)
    assert "already has" in hosts.take(hosts.invite())
    assert restarts(hosts.first) == 1
    assert restarts(hosts.second) == 1


def test_a_host_keeps_its_own_settings_and_its_identity(hosts):
    own = {("facade", "tls_cert"): "secrets/cert.pem", ("facade", "tls_key"): "key.pem", ("memory", "budget_mb"): 900}
    hosts.second.rewrite(CONFIG, edited(hosts.second.read(CONFIG), own))
    hosts.second.append(f"{SECRETS}/tokens.toml", "# only here\n")
    hosts.second.write(invited_hosts.ADMIN_TOKEN, "SECRET-other\n")
    hosts.second.serve()
    kept = (*IDENTITY_FILES, collector_service.SOURCES, collector_service.ENVIRONMENT)
    before = [hosts.second.read(name) for name in kept]
    address = running(hosts.second).facade.address
    hosts.first.rewrite(CONFIG, edited(hosts.first.read(CONFIG), {("facade", "workers"): 4}))
    code = hosts.edit(f"{MASK}[memory]\nbudget_mb = 5000\n")

    hosts.take(code)

    settings = running(hosts.second)
    assert settings.storage.mask_keys == ("pin",)
    assert settings.facade.address == address
    assert settings.facade.tls_cert == "secrets/cert.pem"
    assert settings.facade.cluster_https
    assert settings.facade.workers == 1
    assert settings.memory.budget_mb == 900
    assert [hosts.second.read(name) for name in kept] == before


def test_the_bundle_has_no_identity_even_if_a_setting_names_such_a_file(hosts):
    hosts.first.append(
        CONFIG, f'[security]\nadmin_token_file = "admin-token"\n{PAGER}'.replace(PAGER_URL, CLUSTER_SECRET)
    )

    assert set(shared_settings.settings_for_existing_hosts(hosts.first)) == {CONFIG, NOTIFY_URL}


def test_no_bundle_replaces_a_token_a_secret_or_a_file_elsewhere(hosts, monkeypatch):
    hosts.second.path(f"{SECRETS}/link").symlink_to("tokens.toml")
    files = shared_settings.settings_for_existing_hosts(hosts.first)

    for name in (*IDENTITY_FILES, f"{SECRETS}/../job", f"{SECRETS}/./tokens.toml", f"{SECRETS}/link"):
        monkeypatch.setattr(shared_settings, "settings_for_existing_hosts", lambda _, name=name: files | {name: "NEW"})
        assert name in hosts.refusal(hosts.invite())


@pytest.mark.slow
def test_a_unit_that_overrides_a_shared_setting_is_refused(hosts, monkeypatch):
    variable = "THREEFOLD_STORAGE__MASK_KEYS"
    run = hosts.second.run
    monkeypatch.setattr(
        hosts.second, "run", lambda *words: f"{variable}=a" if "--property=Environment" in words else run(*words)
    )

    assert variable in hosts.refusal(hosts.edit(MASK))


def test_variables_are_updated_and_those_of_the_machine_stay(hosts):
    hosts.second.add({VARIABLES: "# mine\nhttps_proxy=http://proxy\nKEY=old\nTHREEFOLD_LIMITS__FIELDS=5\nSAME='a $b'"})
    hosts.first.add({VARIABLES: 'KEY="SECRET new"\nSAME="a \\$b"\nTHREEFOLD_MEMORY__BUDGET_MB=5000\n'})

    output = hosts.take(hosts.invite())

    assert hosts.second.read(VARIABLES) == "# mine\nhttps_proxy=http://proxy\nSAME='a $b'\nKEY=\"SECRET new\"\n"
    assert "the variable KEY changes" in output
    assert "SECRET" not in output


def test_a_loss_needs_its_flag_on_each_host(hosts):
    hosts.first.append(CONFIG, "[storage]\nretention_days = 3\n")
    assert LOSS_FLAG in hosts.invite(exit_code=1)
    assert restarts(hosts.first) == 0
    code = hosts.invite(LOSS_FLAG)

    assert "a lower retention" in hosts.refusal(code)

    hosts.take(code, f"--yes {LOSS_FLAG}")
    assert running(hosts.second).storage.retention_days == 3


@pytest.mark.slow
def test_an_edit_that_was_never_applied_does_not_replace_the_flag(hosts):
    hosts.second.append(CONFIG, '[storage]\ndrop = ["healthz"]\n')

    assert LOSS_FLAG in hosts.refusal(hosts.edit('[storage]\ndrop = ["healthz"]\n', LOSS_FLAG))


@pytest.mark.parametrize(
    ("old", "new", "is_loss"),
    [
        ("storage.retention_days = 30", "storage.retention_days = 3", True),
        ("storage.retention_days = 30", "storage.retention_days = 60", False),
        ("storage.retention_days = 30", "", False),
        ("", "storage.retention_gb = 500", True),
        ("topics.web.retention_gb = 5", "topics.web.retention_gb = 4.5", True),
        ("", "topics.web.retention_days = 5", True),
        ("", "topics.web = {}", False),
        ("topics.web.retention_days = 5", "", False),
        ("topics.web.erasable = false", "topics.web = {}", True),
        ('storage.drop = ["a"]', 'storage.drop = ["a", "b"]', True),
        ('storage.drop = ["a", "b"]', 'storage.drop = ["b"]', False),
        ('storage.drop = ["a"]', 'topics.web.drop = ["a"]', True),
        ('archive.url = "s3://a"', 'archive.url = "s3://b"', True),
        ('archive.url = "s3://a"', 'archive.url = "s3://a/"', False),
        ('archive.url = "s3://a"', "", True),
        ("storage.mask_secrets = false", "", False),
    ],
)
def test_which_changes_can_lose_messages(old, new, is_loss):
    losses = settings_diff.losses(config.check(tomllib.loads(old)), config.check(tomllib.loads(new)))

    assert bool(list(losses)) == is_loss


@pytest.mark.slow
def test_without_a_yes_nothing_changes(hosts):
    code = hosts.edit(MASK)
    assert "nothing was changed" in hosts.refusal(code, "")
    before = hosts.second.files()

    assert "mask_keys" in hosts.take(code, "--dry-run")
    assert hosts.second.files() == before

    hosts.take(f"{code}y\n", "")
    assert running(hosts.second).storage.mask_keys == ("pin",)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mistake", "reason"),
    [
        ("[storage\n", "not valid TOML"),
        ("[storage]\nmask_key = []\n", "mask_keys"),
        ('[storage]\nmask_patterns = ["("]\n', "mask_patterns"),
        ("[storage]\nmin_in_sync = 4\n", "min_in_sync"),
        (PAGER, "missing"),
        (PAGER.replace(PAGER_URL, f"{SECRETS}/tokens.toml"), "the URL of [notify.pager]"),
    ],
)
def test_a_mistake_in_the_edit_restarts_nothing_and_makes_no_code(hosts, mistake, reason):
    hosts.first.append(CONFIG, mistake)

    assert reason in hosts.invite(exit_code=1)
    assert restarts(hosts.first) == 0


def test_the_edited_host_goes_back_to_the_settings_with_which_it_ran(hosts):
    hosts.edit(MASK)
    before = running(hosts.first)
    hosts.first.fails_with = "queued = 13\n"
    hosts.first.append(CONFIG, FATAL)

    assert "running with its earlier settings" in hosts.invite(exit_code=1)

    assert running(hosts.first) == before
    assert hosts.first.dead_unit is None
    assert FATAL in hosts.first.read(REJECTED)


def settings_files(machine):
    return {name: machine.read(name) for name in (CONFIG, VARIABLES, *machine.glob(f"{SECRETS}/*"))}


def big_edit(hosts, text):
    files = {PAGER_URL: "https://pager.example/\n", NOTIFY_URL: "https://chat.example/new\n", VARIABLES: "A=1\n"}
    hosts.first.add(files)
    return hosts.edit(text + PAGER)


def test_a_host_that_does_not_start_gets_all_its_files_back(hosts):
    hosts.second.fails_with = "queued = 13\n"
    before = settings_files(hosts.second)

    assert "running with its earlier settings" in hosts.take(big_edit(hosts, FATAL), exit_code=1)

    assert settings_files(hosts.second) == before
    assert hosts.second.dead_unit is None
    assert not hosts.second.has(PENDING)


@pytest.mark.slow
@pytest.mark.parametrize("starts", [True, False])
def test_after_a_kill_at_each_step_a_rerun_completes_or_goes_back(hosts, starts):
    machine = hosts.second
    machine.fails_with = None if starts else "queued = 13\n"
    before = settings_files(machine)
    code = big_edit(hosts, FATAL)
    exit_code = 0 if starts else 1

    for step in itertools.count(1):
        machine.fatal_change = step
        try:
            hosts.take(code, exit_code=exit_code)
            break
        except Killed:
            hosts.take(code, exit_code=exit_code)

        assert machine.dead_unit is None
        assert not machine.has(PENDING)
        assert (running(machine).limits.queued == 13) == starts
        assert (settings_files(machine) == before) != starts
        machine.delete(PAGER_URL)
        for name, text in before.items():
            machine.rewrite(name, text)
        machine.serve()
    assert step > 8


@pytest.mark.slow
@pytest.mark.parametrize("starts", [True, False])
def test_after_a_kill_at_each_step_on_the_edited_host_it_runs(hosts, starts):
    machine = hosts.first
    machine.fails_with = None if starts else "queued = 13\n"
    before = machine.read(CONFIG)

    for step in itertools.count(1):
        machine.append(CONFIG, FATAL)
        machine.fatal_change = step
        try:
            hosts.invite(exit_code=0 if starts else 1)
            break
        except Killed:
            is_restored = FATAL not in machine.read(CONFIG)
            hosts.invite(exit_code=0 if starts or is_restored else 1)

        assert machine.dead_unit is None
        assert (running(machine).limits.queued == 13) == starts
        machine.rewrite(CONFIG, before)
        machine.serve()
    assert step > 4


@pytest.mark.slow
def test_the_files_of_an_interrupted_change_are_forgotten_once_the_host_has_started(hosts):
    hosts.second.write(PENDING, '{"/etc/threefold/config.toml": "[storage]\\nretention_days = 1\\n"}')
    hosts.second.serve()
    hosts.second.fails_with = "queued = 13\n"

    hosts.take(hosts.edit(FATAL), exit_code=1)

    assert running(hosts.second).storage.retention_days == 0


def test_a_code_is_useless_outside_the_hosts_of_its_cluster(hosts):
    code = hosts.edit(MASK)
    with pytest.raises(SetupError, match="does not know the code"):
        Inviter(parse_code(code), "k" * 32).redeem()
    assert "setup --settings" in hosts.site.refusal(code)
    assert "a different CA" in hosts.refusal(replace(parse_code(code), fingerprint="ab" * 32).text())

    hosts.second.write(CLUSTER_SECRET, "cd" * 32, 0o600)
    assert "does not know the code" in hosts.refusal(code)


@pytest.mark.slow
def test_other_codes_and_altered_settings_are_refused(hosts, monkeypatch):
    assert "first line of stdin" in hosts.refusal("")
    assert "invite settings" in hosts.refusal(hosts.site.invite("host"))
    assert "has expired" in hosts.refusal(hosts.invite("--expires 1ms"))
    monkeypatch.setattr(routes, "JoinGrant", lambda **fields: fields | {"files": {CONFIG: MASK}})
    assert "do not match the code" in hosts.refusal(hosts.invite())


def test_a_text_that_is_no_code_gets_the_advice_for_settings(hosts):
    for text in ("", "oops", "threefold1-", "threefold1-abc def", "threefold2-abc", "é"):
        output = hosts.refusal(f"{text}\n")

        assert "threefold invite settings" in output, text
        assert "invite host" not in output, text
        assert "--join" not in output, text


def test_a_list_of_several_lines_can_be_replaced():
    text = '[facade]\nhosts = [\n  "a",  # first\n  "b",\n]\nworkers = 2\n'

    assert edited(text, {("facade", "hosts"): ["c"]}) == '[facade]\nhosts = ["c"]\nworkers = 2\n'
