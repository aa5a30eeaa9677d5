"""`invite` and `setup --join` between imitated machines, over real TLS to a facade whose nodes are in memory."""

import io
import itertools
import os
import socket
import ssl
import time
import tomllib
from contextlib import ExitStack, suppress
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest
from click.testing import CliRunner

from common import hostport
from common.cluster.host_roster import Roster, https_address, https_url, ports_of, write_roster
from common.errors import FatalError
from common.protocol.cluster_identity import Profile
from common.protocol.roster_exchange import HostEntry
from common.security import certificate_authority
from common.security.join_codes import FOLDER, KEPT_S, LONGEST_S, Invitation, InvitationStore, content_digest
from common.security.tokens import Scope
from facade.invitations import routes
from facade.invitations.handler_dependencies import WRONG_CODES
from facade.server.host_certificate import HostCertificate
from nodes.hazelcast import java_and_jar_lookup
from scripts.client.connection import proxy_for
from scripts.client.errors import RefusedError, UnavailableError
from scripts.installer import collector_service
from scripts.installer.host import setup_command as setup
from scripts.installer.host.daily_backup_timer import BACKUP_TIMER, BACKUP_UNIT
from scripts.installer.host.default_alert_rules import ADDED_RULES
from scripts.installer.invitation_codes import InvitationCode, parse_code
from scripts.installer.invitations import (
    address_and_port_checks,
    enable_cluster_https,
    invite_command,
    join_as_new_host,
    shared_settings,
    sync_progress,
)
from scripts.installer.invitations.shared_settings import VARIABLES
from scripts.installer.join_requests import Inviter
from scripts.installer.setup_join import PROGRESS, Enrollment
from scripts.installer.unit_templates import template
from scripts.light_cli.program import main as light_main
from scripts.machine.files_programs_systemd import SETTINGS, UNITS, SetupError
from scripts.shared.local_systemd_service import ADMIN_TOKEN, CONFIG, DATA, SECRETS, UNIT, LocalHost
from tests.support.scripts import invited_hosts
from tests.support.scripts.invited_hosts import (
    ADDRESS,
    AS_HOST,
    FIRST,
    NETWORK,
    PORT,
    SECOND,
    SET_UP,
    Killed,
)

site = invited_hosts.site  # a fixture

DEAD = f"{NETWORK}.9:{PORT}"


def assert_is_open(machine):
    served = LocalHost(machine, "").load(f"{DATA}/serve.toml")
    assert ADDRESS == served.serve.host
    assert f"127.0.0.1:{PORT}" == served.facade.address
    assert served.facade.cluster_https
    assert served.hazelcast.loopback
    assert served.metrics.loopback
    variables = collector_service.read_variables(machine)
    assert f"http://127.0.0.1:{PORT},{https_url(ADDRESS)}" == variables["FACADE_URL"]
    assert "SECRET-write" == variables["FACADE_TOKEN"]
    assert machine.path(collector_service.ENVIRONMENT).stat().st_mode & 0o077 == 0
    assert certificate_authority.read_authority(machine.path(SECRETS)).pem == machine.read(variables["FACADE_CA_FILE"])


def assert_has_joined(site):
    for name in (ADMIN_TOKEN, *site.first.glob(f"{SECRETS}/*")):
        assert site.first.read(name) == site.new.read(name)
        assert 0o600 == site.new.path(name).stat().st_mode & 0o777
    assert f"--host {SECOND} --port {PORT} --peers {ADDRESS} " in site.new.command_of(UNIT)
    assert (Scope.WRITE,) == site.tokens.find(collector_service.read_variables(site.new)["FACADE_TOKEN"]).scopes
    assert ["hosts"] == site.new.rules
    assert f"systemctl start {BACKUP_UNIT}" in site.new.commands


def test_a_removed_host_is_told_how_to_join_again(site):
    code = site.open()
    site.join(code)
    site.new.add({f"{DATA}/journal-5002.sqlite": "messages"})
    own = f"{SECOND}:{PORT}"
    write_roster(site.new.path(DATA), Roster(own).merged([HostEntry(ADDRESS)]).joined().without(own))

    assert "setup --remove" in site.refusal(code)


def test_a_host_joins_and_the_code_is_stored_nowhere(site):
    site.new.add({CONFIG: "# its own"})
    code = site.open()
    site.join(code, f"{AS_HOST} --dry-run")

    output = site.join(code)

    assert_is_open(site.first)
    assert_has_joined(site)
    settings = LocalHost(site.new, "").load(CONFIG)
    assert settings.facade.cluster_https
    assert settings.facade.address == f"{join_as_new_host.LOOPBACK}:{PORT}", "plain HTTP must not leave the machine"
    assert settings.metrics.loopback
    assert settings.hazelcast.loopback
    for name in (CONFIG, SECRETS, PROGRESS, collector_service.ENVIRONMENT):
        assert site.new.path(name).stat().st_mode & 0o007 == 0, name
    assert f"chgrp threefold {CONFIG}" in site.new.commands
    assert set(site.new.read(ADDED_RULES).split()) >= set(SET_UP[ADDED_RULES].split())
    assert https_url(ADDRESS) in collector_service.read_variables(site.new)["FACADE_URL"]
    assert "# a comment" in site.new.read(CONFIG)
    assert "# its own" == site.new.read(f"{CONFIG}.before-join-1")
    traces = str([output, site.first.files(), site.first.commands, site.new.files(), site.new.commands])
    assert parse_code(code).secret not in traces
    assert code.strip() not in traces
    assert "SECRET" not in output + str([site.first.read(file) for file in site.first.glob(f"{DATA}/**")])


def test_named_files_and_variables_travel_but_the_certificate_stays(site):
    site.first.append(CONFIG, 'ca_file = "/srv/chat.pem"\n[facade]\ntls_cert = "cert.pem"\ntls_key = "key.pem"\n')
    variables = 'AWS_REGION="eu 1"\nSSL_CERT_FILE=/srv/chat.pem\nTHREEFOLD_FACADE__ADDRESS=0.0.0.0:80\n'
    site.first.add({"/srv/chat.pem": "chat\n", "/etc/threefold/key.pem": "OWN-KEY", VARIABLES: variables})

    site.join(site.open())

    settings = LocalHost(site.new, "").load(CONFIG)
    assert "chat\n" == site.new.read(settings.notify["ops"].ca_file)
    assert f'AWS_REGION="eu 1"\nSSL_CERT_FILE={SECRETS}/ssl_cert_file\n' == site.new.read(VARIABLES)
    assert not settings.facade.has_tls
    assert "OWN-KEY" not in str(site.new.files())
    assert LocalHost(site.first, "").load(CONFIG).facade.has_tls


def test_the_light_client_gets_only_a_write_token_and_the_ca(site, monkeypatch, capsys):
    monkeypatch.setattr("sys.stdin", io.StringIO(site.open() + 2 * site.invite("collector")))
    site.current = site.new

    assert [1, 0, 0] == [light_main(["setup", "--join", "--yes"]) for _ in range(3)]

    assert "needs the full program" in capsys.readouterr().err
    assert (Scope.WRITE,) == site.tokens.find(collector_service.read_variables(site.new)["FACADE_TOKEN"]).scopes
    assert 1 == site.paths.count("/v1/join")
    assert {} == Inviter(parse_code(site.invite("collector")), "k" * 32).redeem()["files"]


def test_the_test_lines_ignore_the_proxy_of_the_user(site, monkeypatch):
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:3128")
    monkeypatch.setenv("no_proxy", "other.test")
    proxies = []
    monkeypatch.setattr(
        collector_service, "send_test_line", lambda url, *_: proxies.append(proxy_for(url, loopback=True))
    )

    site.join(site.open("collector"), "")

    assert ["", ""] == proxies
    assert proxy_for(https_url(ADDRESS), loopback=True)
    assert os.environ["no_proxy"] == "other.test"


def test_a_wrong_code_gets_nothing(site):
    used = site.open()
    owner = Inviter(parse_code(used), "k" * 32)
    assert owner.redeem() == owner.redeem()
    collector = site.invite("collector")
    wrong = {
        "another machine has used": used,
        "has expired": site.invite("host --expires 1ms"),
        "does not know the code": replace(parse_code(used), secret="s" * 43).text(),
        "refuses: the code invites a collector": replace(parse_code(collector), role="host").text(),
    }
    for reason, code in wrong.items():
        assert reason in site.refusal(code)
        with pytest.raises(SetupError, match=reason):
            Inviter(parse_code(code), "o" * 32).redeem()

    assert "not a host" in site.refusal(collector)
    assert "first line of stdin" in site.refusal("")
    assert "sudo logs arguments" in site.refusal("", used)
    site.invite("cancel")
    assert "does not know the code" in site.refusal(collector, "")


def test_a_code_is_not_taken_for_a_pattern(site):
    code = InvitationCode("host", ADDRESS, "ab" * 32, "s" * 43).text()
    before = site.new.files()

    assert "sudo logs arguments" in CliRunner().invoke(setup.main, ["--yes", "--port", str(PORT), code]).output

    assert before == site.new.files()


def test_the_inviting_server_cannot_add_variables_or_lines_of_the_unit(site, monkeypatch):
    code = site.open()
    changes = [
        ("JoinOffer", {"hosts": [f"{ADDRESS}\nADDED=1"]}, "invalid address"),
        ("JoinGrant", {"files": {CONFIG: "", VARIABLES: "ADDED=1"}}, "do not match the code"),
        ("JoinGrant", {"token": "token\nADDED=1"}, "line break"),
    ]
    for name, change, reason in changes:
        with monkeypatch.context() as patches:
            patches.setattr(routes, name, lambda change=change, **fields: fields | change)
            assert reason in site.join(code, exit_code=1)
        assert "ADDED" not in str(site.new.files())


def test_the_inviting_server_cannot_change_the_terms(site, monkeypatch):
    """An archive folder would become writable for the service of the new host."""
    code = site.open()

    def altered_offer(terms, **fields):
        return fields | {"terms": msgspec.structs.replace(terms, archive_folder="/var/log")}

    monkeypatch.setattr(routes, "JoinOffer", altered_offer)

    assert "do not match the code" in site.join(code, exit_code=1)
    assert not site.new.has(f"{UNITS}/{UNIT}")


def test_the_hash_in_a_code_covers_the_name_and_the_text_of_each_file():
    variants = [{}, {"a": "1"}, {"a": "2"}, {"b": "1"}, {"a": "1", "b": "1"}]
    digests = {content_digest(None, files) for files in variants}

    assert len(digests) == len(variants)
    assert min(map(len, digests)) >= 32


def test_a_code_does_not_show_its_secret_in_a_traceback():
    assert "s" * 43 not in repr(InvitationCode("host", ADDRESS, "ab" * 32, "s" * 43))


def test_only_the_certificate_that_the_code_names_is_trusted(site, tmp_path, monkeypatch):
    """The CA is fetched without verification, so anybody in between may append another."""
    code = parse_code(site.open("collector"))
    own = certificate_authority.read_authority(site.first.path(SECRETS)).pem
    padded = (own + certificate_authority.ensure_authority(tmp_path / "other").pem).encode()
    monkeypatch.setattr("http.client.HTTPResponse.read", lambda *_: padded)

    with suppress(SetupError):
        assert Inviter(code, "k" * 32).ca_pem == own


@pytest.mark.parametrize("name", [f"{SECRETS}/../../cron.d/job", f"{SECRETS}-other/job"])
def test_a_join_writes_no_file_outside_the_settings_even_if_the_code_vouches_for_it(site, monkeypatch, name):
    monkeypatch.setattr(shared_settings, "shared_files", lambda *_: {CONFIG: "", name: "ADDED"})

    assert "not one of a host's settings" in site.join(site.open(), exit_code=1)
    assert "ADDED" not in str(site.new.files())


def test_a_code_expires_after_an_hour_or_the_given_time(site):
    store = InvitationStore(site.first.path(DATA))
    for arguments, valid_s in (("host", 3_600), ("collector --expires 7d", LONGEST_S)):
        began_s = time.time()
        code = parse_code(site.invite(arguments))

        invitation = store.find(code.secret, code.role, "machine", began_s)
        assert began_s <= invitation.expires_s - valid_s <= time.time()


@pytest.mark.parametrize("options", ["--expires 169h", "--expires 0s", "--expires soon", "--replace 127.0.0.1"])
def test_an_invalid_option_makes_no_code(site, options):
    assert options.split()[0] in site.invite(f"collector {options}", exit_code=2)


def test_a_dry_run_neither_opens_the_host_nor_makes_or_cancels_a_code(site):
    site.first.add({f"{DATA}/{FOLDER}/{'0' * 64}": "an earlier invitation"})
    before = site.first.files()

    assert site.invite("host --dry-run") == ""
    assert site.invite("cancel --dry-run") == ""
    assert site.first.files() == before


def test_the_plan_warns_of_a_public_address_and_of_the_port_of_the_map(site, monkeypatch):
    assert "from the internet" not in site.invite(exit_code=1, yes="")
    monkeypatch.setattr(hostport, "is_public", lambda _: True)

    plan = site.invite("host --open-map-port", exit_code=1, yes="")

    assert "from the internet" in plan
    assert "has no protection" in plan


def test_a_dead_host_is_removed_only_after_confirmation(site):
    site.invite()
    site.first.serve(DEAD)

    site.invite(f"host --replace {DEAD}", exit_code=1, yes="")

    assert "cluster remove" not in str(site.first.commands)


def test_a_host_that_others_know_keeps_its_address(site):
    site.invite()

    assert f"this host has the address {FIRST}" in site.invite(f"host --host {SECOND}", exit_code=1)


def test_hosts_that_were_joined_by_hand_do_not_get_a_ca_each(site, monkeypatch):
    site.first.add({f"{UNITS}/{UNIT}": template(UNIT).replace(" serve ", f" serve --host {FIRST} ")})
    site.first.append(CONFIG, "[hazelcast]\nloopback = true\n")
    site.first.serve(DEAD)
    assert f"{DEAD} is down" in site.invite(exit_code=1)
    assert "to share the map now" in site.invite("host --open-map-port", exit_code=1)

    profiles = {ADDRESS: site.profile, DEAD: Profile(name="-", settings={enable_cluster_https.CLUSTER_HTTPS: "true"})}
    monkeypatch.setattr(enable_cluster_https, "profiles_of", lambda *_: profiles)
    assert "has a CA already" in site.invite(exit_code=1)


def test_a_join_refuses_a_machine_that_does_not_fit_the_cluster(site, monkeypatch):
    site.first.append(CONFIG, '[archive]\nurl = "file:///mnt/archive"\n')
    code = site.open()
    assert "mount it here" in site.refusal(code)
    assert "cannot connect to 127.0.0.1" in site.refusal(code, "--host 127.0.0.1")
    assert "leave out --open-map-port" in site.refusal(code, f"{AS_HOST} --open-map-port")

    monkeypatch.setattr(routes, "JoinOffer", lambda **fields: fields | {"sender": f"{NETWORK}.7"})
    assert "without NAT" in site.refusal(code)

    site.new.add({f"{UNITS}/{UNIT}.d/own.conf": "ExecStart=threefold serve"})
    assert "a command of its own" in site.refusal(code)


def test_a_new_host_takes_over_the_engine_the_archive_and_the_warning_of_its_cluster(site, monkeypatch):
    monkeypatch.setattr(java_and_jar_lookup, "is_installed", lambda: True)
    site.first.append(CONFIG, '[storage]\nengine = "embedded"\n[archive]\nurl = "file:///mnt/archive"\n')
    site.new.add({"/mnt/archive/file": ""})
    code = site.open()

    assert "not safe yet" in site.join(code)

    assert "--engine embedded" in site.new.command_of(UNIT)
    assert 'ReadWritePaths="/mnt/archive"' in site.new.read(f"{UNITS}/{UNIT}")
    assert f"has joined as {SECOND}:{PORT}" in site.refusal(code, f"--host {NETWORK}.4")
    assert "this machine runs a host" in site.refusal(site.invite("collector"), "")


def test_a_new_host_does_not_back_up_to_its_own_disk_in_place_of_a_missing_one(site, monkeypatch):
    host_terms = shared_settings.host_terms
    with_disk = {"backup_folder": "/mnt/disk", "is_backup_mounted": True}
    monkeypatch.setattr(
        shared_settings, "host_terms", lambda *given: msgspec.structs.replace(host_terms(*given), **with_disk)
    )
    code = site.open()
    assert "which this machine lacks" in site.join(code, f"{AS_HOST} --dry-run")

    site.new.add({"/mnt/disk/file": ""})
    assert "which this machine lacks" not in site.join(code, f"{AS_HOST} --dry-run")


def test_the_wait_for_a_copy_ends_if_the_host_stops_or_is_never_listed(site, monkeypatch):
    monkeypatch.setattr(sync_progress, "STALLED_S", 3)
    site.current = site.first
    site.first.nodes[0]["listed"] = False
    with pytest.raises(SetupError, match="not in sync"):
        sync_progress.wait_until_in_sync(site.first, LocalHost(site.first, ""), ADDRESS)

    site.first.dead_unit = UNIT
    with pytest.raises(SetupError, match="has stopped"):
        sync_progress.wait_until_in_sync(site.first, LocalHost(site.first, ""), ADDRESS)


def test_a_machine_does_not_continue_the_join_of_another_cluster(site):
    code = InvitationCode("host", ADDRESS, "ab" * 32, "s" * 43)
    Enrollment(site.new, code).finish({"address": ADDRESS})

    assert Enrollment(site.new, code).is_finished
    assert not Enrollment(site.new, replace(code, secret="t" * 43)).is_finished
    assert not Enrollment(site.new, replace(code, secret="t" * 43, fingerprint="cd" * 32)).saved


def test_a_collector_whose_token_belongs_to_another_cluster_keeps_its_settings(site, monkeypatch):
    def refuse(*_):
        raise SetupError("refused") from RefusedError(401, "unknown token")

    monkeypatch.setattr(collector_service, "send_test_line", refuse)

    site.invite()

    assert site.first.read(collector_service.ENVIRONMENT) == SET_UP[collector_service.ENVIRONMENT]


def test_an_invitation_restarts_the_host_and_the_collector_with_their_new_settings(site):
    site.first.add({f"{UNITS}/{collector_service.UNIT}": template(collector_service.UNIT)})
    site.first.started_s = 0

    site.invite()

    commands = site.first.commands
    assert "systemctl daemon-reload" in commands[: commands.index(f"systemctl restart {UNIT}")]
    assert f"systemctl try-restart {collector_service.UNIT}" in commands


def test_the_variables_of_the_unit_travel_as_text(site, monkeypatch):
    run = site.first.run
    shown = "'NOTE=a \"b\" $HOME' XDG_CACHE_HOME=/cache"
    monkeypatch.setattr(site.first, "run", lambda *words: shown if "--property=Environment" in words else run(*words))

    files = shared_settings.shared_files(site.first, LocalHost(site.first, ""))

    assert files[VARIABLES] == 'NOTE="a \\"b\\" \\$HOME"\n'


@pytest.mark.parametrize(
    ("interfaces", "chosen"),
    [
        ({"lo": "127.0.0.1", "eth0": "192.0.2.1", "eth1": "169.254.0.9", "docker0": "172.17.0.1"}, "192.0.2.1"),
        ({"eth0": "192.0.2.1", "eth1": "10.0.0.1"}, None),
    ],
)
def test_an_address_is_chosen_only_if_there_is_no_other(monkeypatch, interfaces, chosen):
    addresses = {name: [SimpleNamespace(family=socket.AF_INET, address=ip)] for name, ip in interfaces.items()}
    monkeypatch.setattr("psutil.net_if_addrs", lambda: addresses)

    if chosen:
        assert address_and_port_checks.choose_host(may_ask=False) == chosen
    else:
        with pytest.raises(SetupError, match=r"--host 192.0.2.1 or --host 10.0.0.1"):
            address_and_port_checks.choose_host(may_ask=False)


def test_an_invitation_deletes_only_old_invitations_and_follows_no_link(tmp_path):
    store = InvitationStore(tmp_path)
    folder = tmp_path / FOLDER
    invitation = Invitation("collector", 0)
    store.bind(store.add(invitation, time.time()), "host", "machine")
    old = set(folder.iterdir())
    (folder / "other").touch()

    store.add(invitation, time.time() + 2 * KEPT_S)

    assert old.isdisjoint(folder.iterdir())
    assert (folder / "other").exists()
    folder.symlink_to(folder.rename(tmp_path / "elsewhere"))
    with pytest.raises(FatalError, match="is a link"):
        store.add(invitation, time.time())


def test_every_altered_or_cut_code_is_noticed():
    code = InvitationCode("host", "[fd00::1]:5443", "ab" * 32, "s" * 43)
    text = code.text()
    assert code == parse_code(f" {text}\r\n")
    for index, character in enumerate(text):
        for wrong in (text[:index], text[:index] + chr(ord(character) ^ 1) + text[index + 1 :]):
            with pytest.raises(SetupError):
                parse_code(wrong)


def test_wrong_codes_are_limited_for_their_sender_alone(site):
    code = site.open()
    stranger = Inviter(replace(parse_code(code), secret="s" * 43), "k" * 32)
    for reason in [*WRONG_CODES * ["does not know"], "too many wrong codes"]:
        with pytest.raises(SetupError, match=reason):
            stranger.check()

    site.join(code, f"{AS_HOST} --dry-run")


def test_a_server_with_another_certificate_never_sees_the_code(site, tmp_path):
    code = site.open()
    other = certificate_authority.ensure_authority(tmp_path / "other")
    assert "a different certificate" in site.refusal(replace(parse_code(code), fingerprint=other.fingerprint).text())

    site.context = HostCertificate(other, [FIRST]).context()  # It still hands out the right CA, which is public.
    assert "a different certificate" in site.refusal(code)

    assert {"/v1/ca"} == set(site.paths)


def test_each_check_names_its_fault_and_leaves_the_code_unused(site, monkeypatch):
    code = site.open()
    faults = {
        "the cluster runs 9.9.9": (routes, "VERSION", "9.9.9"),
        "s behind": (routes, "time", SimpleNamespace(time=lambda: time.time() + 600)),
        "s ahead of": (routes, "time", SimpleNamespace(time=lambda: time.time() - 600)),
        f"the inviting host cannot connect to {SECOND}:{PORT + 1}": (
            address_and_port_checks,
            "listening",
            lambda _: ExitStack(),
        ),
    }
    for reason, patch in faults.items():
        with monkeypatch.context() as patches:
            patches.setattr(*patch)
            assert reason in site.refusal(code)
    with address_and_port_checks.listening([f"{SECOND}:{PORT + 2}"]):
        assert f"cannot listen at {SECOND}:{PORT + 2}" in site.refusal(code)
    site.ports.close()
    assert f"this machine cannot connect to {FIRST}:{PORT + 1}" in site.refusal(code)
    site.new.add({f"{DATA}/journal-5002.sqlite": "messages"})
    assert "a log of its own" in site.refusal(code)

    assert "/v1/join" not in site.paths


def test_the_port_of_the_map_needs_the_option_on_each_machine(site):
    code = site.open("host --open-map-port")
    assert "add --open-map-port" in site.refusal(code)

    site.join(code, f"{AS_HOST} --open-map-port")

    assert not any(LocalHost(machine, "").load(CONFIG).hazelcast.loopback for machine in (site.first, site.new))


def test_a_host_that_serves_alone_is_not_in_sync_and_a_rerun_needs_no_inviter(site, monkeypatch):
    monkeypatch.setattr(sync_progress, "STALLED_S", 3)
    code = site.open()
    with monkeypatch.context() as patches:
        patches.setitem(site.new.nodes[0], "in_sync", [])
        assert "not in sync" in site.join(code, exit_code=1)
    site.invite("cancel")

    site.join(code)

    assert_has_joined(site)


def test_a_long_copy_is_no_failure_while_files_arrive(site, monkeypatch):
    monkeypatch.setattr(sync_progress, "STALLED_S", 3)
    site.first.nodes[0]["listed"] = False
    seconds = itertools.count()

    def copy_a_file(_seconds):
        second = next(seconds)
        site.first.write(f"{DATA}/copy/{second}.parquet", "messages")
        site.first.nodes[0]["listed"] = second == 9

    site.first.sleep = copy_a_file
    site.current = site.first

    sync_progress.wait_until_in_sync(site.first, LocalHost(site.first, ""), ADDRESS)

    assert 10 == next(seconds)


@pytest.mark.parametrize(
    ("files", "arguments", "reason"),
    [
        ({}, "", "nothing was changed"),
        ({f"{UNITS}/{UNIT}": f"ExecStart=threefold serve --data {DATA}"}, "--yes", "only with tokens and secrets"),
        ({CONFIG: '[facade]\nserver = "waitress"\n'}, "--yes", "waitress cannot"),
        ({CONFIG: '[alerts]\nheartbeat_url_file = "gone"\n'}, "--yes", "/etc/threefold/gone"),
        ({CONFIG: '[alerts]\nheartbeat_url_env = "PING"\n'}, "--yes", "would lack the variable"),
        ({}, "--yes --host 127.0.0.1", "cannot connect to"),
        ({}, "--yes --host 0.0.0.0", "cannot connect to"),
        ({}, "--yes --host 127.0.0.1:80", "without a port"),
        ({CONFIG: '[storage]\nengine = "embedded"\n'}, "--yes --open-map-port", "runs without the map"),
        ({ADMIN_TOKEN: ""}, "--yes", "there is no"),
        ({}, "--yes --replace 127.0.0.1", "still answers"),
        ({}, "--yes --replace typo", "needs one of the hosts"),
    ],
)
def test_a_refused_invitation_changes_nothing(site, files, arguments, reason):
    site.first.add(files)
    site.first.serve()
    before = site.first.files()

    assert reason in site.invite(f"host {arguments}", 1, yes="")

    assert before == site.first.files()


def test_only_root_invites_and_only_after_the_upgrade(site):
    site.first.nodes.append({"address": ports_of(f"127.0.0.1:{PORT}").node, "version": "0.0.1"})
    assert "still runs 0.0.1" in site.invite(exit_code=1)
    site.first.nodes.pop()
    site.first.is_root = lambda: False
    assert "only root" in site.invite(exit_code=1)


def test_a_host_that_does_not_start_gets_its_earlier_settings_back(site):
    site.first.client.position.side_effect = ["p1", SetupError("it has stopped"), "p1"]

    assert "earlier settings" in site.invite(exit_code=1)

    assert SET_UP.items() <= site.first.files().items()


def test_a_later_invitation_neither_asks_nor_restarts_and_removes_only_a_named_host(site):
    site.invite()
    site.first.serve(DEAD)
    site.first.commands.clear()

    site.invite(yes="")
    assert "cluster remove" not in str(site.first.commands)
    assert "sudo threefold rotate" in site.invite(f"host --replace {NETWORK}.9", exit_code=1, yes="")
    site.invite(f"host --replace {NETWORK}.9")

    assert f"cluster remove {DEAD} --force" in str(site.first.commands)
    assert DEAD in site.first.client.read.call_args.args[0], "its alerts are retired, too"
    assert f"systemctl restart {UNIT}" not in site.first.commands


def set_interfaces(monkeypatch, *ips):
    addresses = [SimpleNamespace(family=hostport.family(ip), address=ip) for ip in ips]
    monkeypatch.setattr("psutil.net_if_addrs", lambda: {"eth0": addresses})


def test_invite_needs_neither_an_address_nor_a_config_file(site, monkeypatch):
    monkeypatch.setattr(address_and_port_checks, "_local_ip_addresses", lambda _: [FIRST])
    site.first.path(CONFIG).unlink()

    assert parse_code(site.invite(address="")).address == https_address(ADDRESS)
    assert_is_open(site.first)

    monkeypatch.setattr(address_and_port_checks, "_local_ip_addresses", lambda _: [FIRST, SECOND])
    assert parse_code(site.invite(address="")).address == https_address(ADDRESS), "an open host keeps its address"


def test_invite_continues_with_the_address_that_an_interrupted_run_has_written(site, monkeypatch):
    set_interfaces(monkeypatch)
    site.first.add({f"{UNITS}/{UNIT}": template(UNIT).replace(" serve ", f" serve --host {FIRST} ")})

    assert parse_code(site.invite(address="")).address == https_address(ADDRESS)
    assert site.first.command_of(UNIT).count("--host") == 1


@pytest.mark.parametrize(
    ("ips", "chosen"), [(["fe80::1", "fd00::1"], "fd00::1"), (["fd00::1", "10.0.0.1"], "10.0.0.1")]
)
def test_an_ipv6_address_is_chosen_only_without_an_ipv4_address(monkeypatch, ips, chosen):
    set_interfaces(monkeypatch, *ips)

    assert address_and_port_checks.choose_host(may_ask=False) == chosen


def test_a_terminal_is_asked_for_the_address_only_if_there_is_a_choice(monkeypatch, capsys):
    typed = io.StringIO("10.0.0.2\n")
    typed.isatty = lambda: True
    monkeypatch.setattr("sys.stdin", typed)
    set_interfaces(monkeypatch)
    with pytest.raises(SetupError, match=r"as in --host \d"):
        address_and_port_checks.choose_host(may_ask=True)
    set_interfaces(monkeypatch, "10.0.0.1", "10.0.0.2")
    with pytest.raises(SetupError, match="name the address"):
        address_and_port_checks.choose_host(may_ask=False)

    assert address_and_port_checks.choose_host(may_ask=True) == "10.0.0.2"
    assert "The address" not in capsys.readouterr().out, "a pipe gets only the code"


def test_a_host_keeps_its_name_in_place_of_the_address_behind_it(monkeypatch):
    monkeypatch.setattr(hostport, "is_loopback", lambda _: False)

    assert address_and_port_checks.checked_host("LocalHost") == "localhost"


@pytest.mark.parametrize(
    "name", ["localhost --open", "localhost\nADDED=1", "a" * (address_and_port_checks.NAME_CHARACTERS + 1)]
)
def test_a_malformed_host_is_refused_before_it_is_looked_up(monkeypatch, name):
    monkeypatch.setattr(address_and_port_checks, "socket", None)

    with pytest.raises(SetupError, match=r"^--host needs"):
        address_and_port_checks.checked_host(name)


def test_only_a_host_with_a_unit_and_valid_settings_invites(site):
    site.first.append(CONFIG, "[storage]\nretention_dais = 3\n")
    before = site.first.files()
    site.current = site.first
    result = CliRunner().invoke(invite_command.main, f"collector --yes --host {FIRST}")
    assert "retention_dais" in f"{result.output}{result.exception}"
    assert site.first.files() == before

    site.first.path(f"{UNITS}/{UNIT}").unlink()
    assert "runs as a service" in site.invite("collector", exit_code=1)


def test_an_invitation_waits_for_a_host_that_is_restarting(site, monkeypatch):
    run = site.first.run
    states = iter(["deactivating"])
    monkeypatch.setattr(
        site.first, "run", lambda *words: next(states, "active") if "--property=ActiveState" in words else run(*words)
    )
    starting = UnavailableError("it is starting")
    site.first.client.position.side_effect = ["p1", starting, starting, "p1"]

    site.invite("collector")

    assert site.first.commands.count(f"systemctl start {UNIT}") == 1
    assert site.first.client.position.call_count == 4


def test_a_host_without_a_config_file_can_start_again_after_a_failed_invitation(site):
    site.first.path(CONFIG).unlink()
    site.first.client.position.side_effect = ["p1", SetupError("it has stopped"), "p1"]

    assert "earlier settings" in site.invite("collector", exit_code=1)

    assert not LocalHost(site.first, "").load(CONFIG).facade.cluster_https
    assert LocalHost(site.first, "").load(CONFIG).facade.address == f"127.0.0.1:{PORT}"
    assert site.first.read(CONFIG).startswith("#")


def test_an_open_host_can_share_its_map_later_and_keeps_its_own_listeners(site):
    site.first.add({f"{UNITS}/{UNIT}": template(UNIT).replace(" serve ", f" serve --host {FIRST} ")})
    site.first.append(CONFIG, "[hazelcast]\nloopback = true\n")
    site.first.serve()
    with address_and_port_checks.listening([https_address(ADDRESS)]):
        assert "cannot listen at" in site.invite("collector", exit_code=1)
    site.invite("collector")

    with address_and_port_checks.listening([https_address(ADDRESS)]):  # The host itself has this port by now.
        site.invite("collector --open-map-port")

    settings = tomllib.loads(site.first.read(CONFIG))
    assert settings["hazelcast"] == {"loopback": False}
    assert settings["facade"] == {"cluster_https": True}
    assert "metrics" not in settings


def test_an_invitation_needs_each_port_that_the_host_will_open(site):
    with address_and_port_checks.listening([ports_of(ADDRESS).node]):
        assert "cannot listen at" in site.invite("collector", exit_code=1)


def test_the_first_of_the_hosts_that_were_joined_by_hand_makes_the_ca(site, monkeypatch):
    site.first.add({f"{UNITS}/{UNIT}": template(UNIT).replace(" serve ", f" serve --host {FIRST} ")})
    site.first.serve(DEAD)
    monkeypatch.setattr(enable_cluster_https, "profiles_of", lambda *_: dict.fromkeys((ADDRESS, DEAD), site.profile))

    plan = site.invite("collector --open-map-port", exit_code=1, yes="")

    assert f"cluster-ca.* to {DEAD}, and invite once there" in plan


def test_a_collector_that_is_refused_for_another_reason_than_its_token_is_an_error(site, monkeypatch):
    def refuse(*_):
        raise SetupError("the disk is full") from RefusedError(507, "no space")

    monkeypatch.setattr(collector_service, "send_test_line", refuse)

    assert "the disk is full" in site.invite("collector", exit_code=1)


def test_a_file_that_a_variable_names_may_be_quoted_and_has_a_limit_on_its_size(site, monkeypatch):
    monkeypatch.setattr(shared_settings, "MAX_FILE_BYTES", 1_000)
    site.first.add({VARIABLES: 'KEY_FILE="/srv/key"\n', "/srv/key": "k" * 1_000})
    local = LocalHost(site.first, "")
    assert shared_settings.shared_files(site.first, local)[f"{SECRETS}/key_file"].strip() == "k" * 1_000

    site.first.add({"/srv/key": "k" * 1_001})
    with pytest.raises(SetupError, match="/srv/key, which is missing or over"):
        shared_settings.shared_files(site.first, local)


@pytest.mark.parametrize("settings", ['[storage]\nengine = "embedded"\n', "[hazelcast]\nlaunch = false\n"])
def test_the_terms_name_no_map_and_no_backup_folder_that_the_host_lacks(site, settings):
    site.first.append(CONFIG, settings)
    site.first.serve()

    terms = shared_settings.host_terms(site.first, LocalHost(site.first, ""), "/mnt/gone/threefold")

    assert not terms.has_open_map
    assert terms.backup_folder == ""


def test_only_a_machine_that_has_started_its_log_continues_its_join_with_another_code(site, monkeypatch):
    monkeypatch.setattr(java_and_jar_lookup, "is_installed", lambda: True)
    code = site.open()
    site.join(code)
    assert "--engine" not in site.new.command_of(UNIT)
    other = site.invite()
    site.new.path(f"{UNITS}/{BACKUP_TIMER}").unlink()
    site.paths.clear()

    assert f"continues as {SECOND}:{PORT}" in site.join(other, "")

    assert site.paths == []
    assert site.new.has(f"{UNITS}/{BACKUP_TIMER}"), "an interrupted run may have written only the backup's unit"
    assert "has joined as" in site.refusal(other, f"--port {PORT + 100}")

    site.new.delete(DATA)
    assert "continues as" in site.join(code, "--dry-run")
    assert "get the settings and secrets" in site.join(other, f"{AS_HOST} --dry-run")


def test_a_host_of_another_cluster_does_not_join(site):
    code = site.open()
    site.new = site.machine(SET_UP | {f"{DATA}/journal-5002.sqlite": "messages"})

    assert "a log of its own" in site.refusal(code)


def test_a_collector_is_not_told_that_it_runs_after_a_dry_run_or_without_a_start(site):
    code = site.open("collector")

    assert "collector is running" not in site.join(code, "--dry-run")
    assert collector_service.NOT_STARTED in site.join(code, "--no-start")
    assert f"sync --file-system {SETTINGS}" in site.new.commands


def test_a_join_names_the_clocks_if_the_certificate_is_not_valid_yet(site, monkeypatch):
    def refuse(_connection):
        error = ssl.SSLCertVerificationError()
        error.verify_code, error.verify_message = 9, "certificate is not yet valid"
        raise error

    monkeypatch.setattr("http.client.HTTPSConnection.connect", refuse)

    assert "Check the clocks" in site.refusal(InvitationCode("collector", ADDRESS, "ab" * 32, "s" * 43).text(), "")


def is_killed(machine, change, run, *arguments):
    machine.fatal_change = change
    try:
        run(*arguments)
    except Killed:
        return True
    return False


def test_invite_completes_after_a_kill_at_each_step(site):
    change = 1
    while is_killed(site.first, change, site.invite):
        assert https_address(ADDRESS) == parse_code(site.invite()).address
        assert_is_open(site.first)
        site.first = site.machine(SET_UP)
        change += 1
    assert change > 7


@pytest.mark.parametrize("stride", [11, pytest.param(1, marks=pytest.mark.slow)])
def test_a_join_completes_after_a_kill_at_each_step(site, stride):
    code = site.open()
    change = stride
    while is_killed(site.new, change, site.join, code):
        site.join(code)
        assert_has_joined(site)
        assert [] == site.new.glob("/etc/**/*.before-join*")
        assert change // stride == len(site.tokens.current())
        code = site.invite()
        site.new = site.machine()
        change += stride
    assert change > 25
