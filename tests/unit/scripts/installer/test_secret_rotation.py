"""`threefold rotate` between two imitated hosts. The code is redeemed over real TLS; see `test_invitations`."""

import itertools
import shutil
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from common import ids
from common.client import token_cache_file
from common.cluster.host_roster import read_roster, write_roster
from common.security import certificate_authority, tokens
from common.security.join_codes import FOLDER, TOKEN_AUTHOR
from common.security.tokens import TokenEntry, Tokens, digest_of
from facade.invitations import routes
from scripts.installer import collector_service
from scripts.installer.invitation_codes import parse_code
from scripts.installer.invitations import untrust_replaced_ca
from scripts.installer.invitations.config_editing import edited
from scripts.installer.join_requests import Inviter
from scripts.installer.secret_rotation import rotate_command
from scripts.machine.files_programs_systemd import SETTINGS, SetupError
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, DATA, SECRETS, UNIT, LocalHost
from tests.support.scripts import invited_hosts
from tests.support.scripts.invited_hosts import (
    ADDRESS,
    COPY,
    IN_FILE,
    INVITED,
    PORT,
    SECOND,
    SHARED,
    TOKEN_FILE,
    Killed,
    accepts,
    assert_is_locked_out,
    collector_token,
    entry_of,
    site,  # noqa: F401 (a fixture)
)

hosts = invited_hosts.hosts  # a fixture


def test_both_hosts_get_the_same_new_secrets_and_refuse_the_old_ones(hosts):
    old_files = hosts.first.files()
    old_codes = hosts.first.glob(f"{DATA}/{FOLDER}/*")

    code = hosts.rotate()
    output = hosts.join(code)

    for machine in (hosts.first, hosts.second):
        assert_is_locked_out(machine, old_files)
        assert not any(map(machine.has, old_codes))
    for name in (*SHARED, TOKEN_FILE):
        assert hosts.first.read(name) == hosts.second.read(name), name
    assert certificate_authority.read_authority(hosts.first.path(SECRETS)).fingerprint == parse_code(code).fingerprint
    assert hosts.first.read(ADMIN_TOKEN).strip() not in output + str(hosts.first.commands + hosts.second.commands)
    assert "have no valid token: collector-stolen-222222." in output
    for task in ("destinations at their services: ops", "admin-ann (admin)", "collector-web-202401", "backup"):
        assert task in output


def test_a_collector_keeps_the_name_to_which_its_idempotency_keys_belong(hosts):
    hosts.join(hosts.rotate())

    assert Tokens(hosts.first.path(TOKEN_FILE)).find(collector_token(hosts.first)).name == "collector-0a1b2c"
    added = token_cache_file.load(hosts.second.path(COPY))[f"added/{digest_of(collector_token(hosts.second))}"]
    assert added.token.name == "collector-second-111111"


def test_a_joining_host_revokes_the_collectors_that_it_has_admitted_during_the_split(hosts):
    def admit(name):
        entries = token_cache_file.load(hosts.second.path(COPY)).values()
        token_cache_file.save(hosts.second.path(COPY), [*entries, entry_of(name, f"SECRET-{name}", TOKEN_AUTHOR)])

    code = hosts.rotate()
    admit("during")
    hosts.join(code)
    assert not accepts(hosts.second, "SECRET-during")

    admit("afterwards")
    hosts.second.stopped_units.add(UNIT)
    hosts.join(code)
    assert accepts(hosts.second, "SECRET-afterwards")


def test_a_host_can_join_after_it_has_made_secrets_of_its_own_by_mistake(hosts):
    code = hosts.rotate()
    hosts.run(hosts.second)

    hosts.join(code)

    assert hosts.first.read(TOKEN_FILE) == hosts.second.read(TOKEN_FILE)
    assert accepts(hosts.second, collector_token(hosts.second))


def test_a_code_from_a_host_with_the_old_secrets_is_not_reported_as_a_rotation(hosts):
    hosts.site.open("collector")

    output = hosts.join(hosts.run(hosts.first, "--code").stdout)

    assert "already had the same secrets" in output
    assert "refuses the old" not in output


@pytest.mark.parametrize("step", ["save_admin_token", "wait_until_serving"])
def test_the_rerun_of_a_killed_join_lists_what_is_left_to_do_after_a_theft(hosts, monkeypatch, step):
    def kill(*_):
        raise Killed

    code = hosts.rotate()
    with monkeypatch.context() as patches:
        patches.setattr(rotate_command.RotatingHost, step, kill)
        with pytest.raises(Killed):
            hosts.join(code)

    assert "have no valid token: collector-stolen-222222." in hosts.join(code)
    assert "already had the same secrets" in hosts.join(code)


def test_an_invited_collector_gets_its_name_again_only_after_its_revocation(site):  # noqa: F811
    earlier = Inviter(parse_code(site.open("collector")), "k" * 32).redeem()["token"]
    name = site.tokens.find(earlier).name

    def name_after_joining():
        secret = Inviter(parse_code(site.invite("collector")), "k" * 32).redeem(earlier)["token"]
        return site.tokens.find(secret).name

    assert name_after_joining() != name
    revocation = TokenEntry(site.tokens.find(earlier), ids.new_id(), "admin", is_revoked=True)
    site.cluster.entries[revocation.name] = revocation
    site.tokens.apply(site.cluster.entries.values())
    assert name_after_joining() == name


def test_the_admin_token_alone_changes_nothing_else_and_restarts_no_host(hosts):
    old_files = hosts.first.files()

    hosts.join(hosts.rotate("--admin-token --yes"))

    for machine in (hosts.first, hosts.second):
        assert [ADMIN_TOKEN] == [name for name in SHARED if old_files[name] != machine.read(name)]
        assert accepts(machine, hosts.first.read(ADMIN_TOKEN))
        assert not accepts(machine, "SECRET-admin")
        assert accepts(machine, "SECRET-stolen")
        assert f"systemctl stop {UNIT}" not in machine.commands
    assert hosts.first.read(TOKEN_FILE) == hosts.second.read(TOKEN_FILE)


def test_a_new_admin_token_cancels_the_earlier_invitations_of_each_host(hosts):
    """Whoever had the old token as root may have made a code, which would hand out all secrets."""
    earlier = parse_code(hosts.site.open("host"))
    codes_of_second = hosts.second.glob(f"{DATA}/{FOLDER}/*")
    assert codes_of_second
    Inviter(earlier, "k" * 32).check()

    hosts.join(hosts.run(hosts.first, "--admin-token --yes").stdout)

    with pytest.raises(SetupError, match="does not know the code"):
        Inviter(earlier, "k" * 32).redeem()
    assert not any(map(hosts.second.has, codes_of_second))


@pytest.mark.parametrize(("setting", "effect"), [("", "writes do not pause"), ("min_in_sync = 2", "writes pause")])
def test_the_plan_tells_the_effects_and_changes_nothing_without_consent(hosts, setting, effect):
    hosts.first.append(CONFIG, f"[storage]\n{setting}\n")
    hosts.first.serve(f"{SECOND}:{PORT}")
    before = hosts.first.files()

    assert not hosts.run(hosts.first, "--dry-run").stdout
    plan = hosts.run(hosts.first, "", typed="n\n", exit_code=1).stderr

    assert effect in plan
    assert "only the new admin token may read" in plan
    assert ", ".join(["admin", "collector-0a1b2c", *INVITED]) in plan
    assert before == hosts.first.files()


def test_a_joining_host_hands_over_the_searches_if_the_first_could_not_write(hosts):
    hosts.second.append(CONFIG, "[storage]\nmin_in_sync = 2\n")
    hosts.second.serve(ADDRESS)

    hosts.join(hosts.rotate())

    admin = Tokens(hosts.second.path(TOKEN_FILE)).find(hosts.second.read(ADMIN_TOKEN).strip())
    hosts.second.client.hand_over_searches.assert_called_once_with("admin", admin.name)


def test_the_list_names_the_heartbeat_and_a_certificate_of_the_operator(hosts):
    keys = {
        ("alerts", "heartbeat_url"): "https://beat.example/",
        ("facade", "tls_cert"): "a",
        ("facade", "tls_key"): "b",
    }
    hosts.first.rewrite(CONFIG, edited(hosts.first.read(CONFIG), keys))
    hosts.first.serve()

    output = hosts.run(hosts.first).stderr

    assert "heartbeat" in output
    assert "tls_key" in output


def test_a_single_host_prints_no_code(hosts):
    old_files = hosts.first.files()
    hosts.first.serve()

    assert not hosts.run(hosts.first).stdout

    assert_is_locked_out(hosts.first, old_files)


def test_a_host_that_would_not_start_again_is_not_stopped(hosts):
    hosts.first.append(CONFIG, '[security]\nadmin_token_file = "admin-token"\n')

    assert "admin_token_file" in hosts.run(hosts.first, exit_code=1).stderr
    assert f"systemctl stop {UNIT}" not in hosts.first.commands


def test_a_wrong_code_changes_no_secret(hosts, monkeypatch):
    old_ca = certificate_authority.read_authority(hosts.first.path(SECRETS))
    code = hosts.rotate()

    assert "needs a code from `threefold rotate`" in hosts.refusal(hosts.site.invite("host"))
    assert "that `threefold rotate` printed" in hosts.refusal(code[:-9])
    assert "a different certificate" in hosts.refusal(replace(parse_code(code), fingerprint=old_ca.fingerprint).text())
    assert "rotate --join" in hosts.site.join(code, "", exit_code=1)
    with monkeypatch.context() as patches:
        patches.setattr(routes, "JoinGrant", lambda **fields: fields | {"files": {"secrets.json": "{}"}})
        assert "tampered" in hosts.refusal(code)

    used = hosts.run(hosts.first, "--code").stdout
    Inviter(parse_code(used), "o" * 32).redeem()
    assert "it has the cluster's secrets" in hosts.refusal(used)


def test_a_host_takes_neither_older_secrets_nor_those_of_another_cluster(hosts):
    hosts.site.open("collector")
    hosts.run(hosts.second)
    assert "older secrets" in hosts.refusal(hosts.run(hosts.first, "--code").stdout)

    for machine, cluster_id in ((hosts.first, "a" * 32), (hosts.second, "b" * 32)):
        write_roster(machine.path(DATA), replace(read_roster(machine.path(DATA)), cluster_id=cluster_id))
    assert "not in the cluster" in hosts.refusal(hosts.run(hosts.first, "--code").stdout)


def kills(machine, run, monkeypatch):
    """Kill `run` before each of its changes in turn, on the same files. Yields after each kill."""
    saved = machine.path("/").with_name("saved")
    shutil.copytree(machine.path("/"), saved)
    replace_file = Path.replace

    def counted_replace(path, target):
        if path.is_relative_to(machine.path("/")):
            machine._count_change()
        return replace_file(path, target)

    monkeypatch.setattr(Path, "replace", counted_replace)
    for fatal_change in itertools.count(1):
        for folder in (SETTINGS, DATA):
            machine.delete(folder)
            shutil.copytree(saved / folder.lstrip("/"), machine.path(folder))
        machine.fatal_change = fatal_change
        with suppress(Killed):
            run()
            assert fatal_change > 4
            return
        yield


@pytest.mark.slow
def test_a_rerun_completes_after_a_kill_at_each_step_on_the_first_host(hosts, monkeypatch):
    old_files = hosts.first.files()
    for _ in kills(hosts.first, lambda: hosts.run(hosts.first), monkeypatch):
        assert parse_code(hosts.run(hosts.first).stdout)
        assert_is_locked_out(hosts.first, old_files)


@pytest.mark.slow
def test_a_rerun_completes_after_a_kill_at_each_step_of_a_join(hosts, monkeypatch):
    old_files = hosts.first.files()
    hosts.rotate()
    codes = []

    def join_with_a_new_code():
        codes.append(hosts.run(hosts.first, "--code").stdout)
        hosts.join(codes[-1])

    for _ in kills(hosts.second, join_with_a_new_code, monkeypatch):
        if hosts.second.read(ADMIN_TOKEN) != old_files[ADMIN_TOKEN]:  # Then `rotate --code` would work here.
            assert all(hosts.first.read(name) == hosts.second.read(name) for name in SHARED)
        hosts.join(codes[-1])
        assert_is_locked_out(hosts.second, old_files)
        assert hosts.first.read(TOKEN_FILE) == hosts.second.read(TOKEN_FILE)


@pytest.mark.slow
def test_a_rerun_completes_after_a_kill_at_each_step_for_the_admin_token(hosts, monkeypatch):
    first = hosts.first
    for _ in kills(first, lambda: hosts.run(first, "--admin-token --yes"), monkeypatch):
        hosts.run(first, "--admin-token --yes")
        assert not accepts(first, "SECRET-admin")
        assert accepts(first, first.read(ADMIN_TOKEN))
        assert len(IN_FILE) == len(tokens.read(first.path(TOKEN_FILE)))


def test_a_replaced_ca_is_dropped_but_other_certificates_and_other_clusters_are_kept(hosts, tmp_path):
    first = hosts.first
    current = certificate_authority.read_authority(first.path(SECRETS))
    earlier = certificate_authority.ensure_authority(tmp_path / "earlier").pem
    issued = current.issue(["proxy.test"], certificate_authority.BEGINS, certificate_authority.NEVER)
    of_proxy = issued.removesuffix(current.pem).partition("-----END PRIVATE KEY-----\n")[2]
    first.write(collector_service.CERTIFICATES, earlier + of_proxy)

    untrust_replaced_ca.replace_cluster_ca(first, LocalHost(first, ""))
    assert current.pem + of_proxy == first.read(collector_service.CERTIFICATES)

    first.write(collector_service.CERTIFICATES, earlier)
    first.write(collector_service.ENVIRONMENT, "FACADE_URL=https://elsewhere.test:5443\n")
    untrust_replaced_ca.replace_cluster_ca(first, LocalHost(first, ""))
    assert earlier == first.read(collector_service.CERTIFICATES)
