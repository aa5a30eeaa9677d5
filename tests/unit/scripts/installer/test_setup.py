"""`threefold setup` in a folder, with imitations of systemd and the server. `make systemd` tests the real ones."""

import io
import time
from unittest.mock import MagicMock
from urllib.parse import parse_qsl

import pytest

from common import config
from scripts.client.errors import Error
from scripts.collector.source_settings import plan_of
from scripts.installer import collector_service
from scripts.installer.host import daily_backup_timer, default_alert_rules
from scripts.installer.host import setup_command as setup
from scripts.installer.host.daily_backup_timer import BACKUP_CRON_JOB
from scripts.installer.migrations.alert_rule_updates import settings_of
from scripts.installer.migrations.earlier_alert_rules import RULES_OF_0_8
from scripts.installer.unit_templates import template
from scripts.light_cli.program import main as light_main
from scripts.machine.files_programs_systemd import UNITS
from scripts.machine.service_installation import PROGRAM
from scripts.machine.setup_plan import SetupPlan
from scripts.shared import local_systemd_service
from tests.support.scripts import setup_machine
from tests.support.scripts.setup_machine import (
    ALONE,
    EVERYTHING,
    IN_HOME,
    LOG,
    ORDERS,
    RSYSLOG,
    SNAP,
    VISITS,
    run,
    toml,
)

machine = setup_machine.machine  # a fixture

TRIAL = {"/root/.local/state/threefold-collect/state.sqlite": "positions"}


def test_a_new_host_gets_everything_and_its_secrets_stay_private(machine):
    machine.add({f"{setup.DATA}/lost+found": ""})

    output = run(EVERYTHING)

    assert machine.read(setup.ADMIN_TOKEN) in output
    assert 30 == toml(machine, setup.CONFIG)["storage"]["retention_days"]
    assert ["health", *default_alert_rules.RULES] == machine.rules
    assert "alerts test" in machine.commands[-1]
    assert "--verify /mnt/disk/threefold" in machine.read(f"{UNITS}/{daily_backup_timer.BACKUP_UNIT}")
    assert collector_service.SOURCES in machine.command_of(collector_service.UNIT)
    modes = [machine.path(name).stat().st_mode & 0o777 for name, text in machine.files().items() if "SECRET" in text]
    assert [0o600] * 3 == modes
    assert "SECRET" not in str(machine.commands) + run(f"{EVERYTHING} --dry-run")


@pytest.mark.parametrize("has_log", [False, True])
def test_a_host_masks_secrets(machine, has_log):
    machine.add(LOG if has_log else {})

    run("--yes")

    assert config.check(toml(machine, setup.CONFIG)).storage.mask_secrets


def test_a_dry_run_prints_the_files_and_changes_nothing(machine):
    before = machine.files()
    output = run(f"{EVERYTHING} --retention-gb 1 --dry-run")
    assert before == machine.files()

    run(f"{EVERYTHING} --retention-gb 1 --no-start")

    lines = [line for text in machine.files().values() for line in text.splitlines() if "SECRET" not in line]
    assert [] == [line for line in lines if line not in output]
    assert "systemctl enable" not in str(machine.commands)


def test_a_second_run_keeps_edits_and_names_new_sources(machine):
    run(EVERYTHING)
    for name in (setup.CONFIG, collector_service.SOURCES, collector_service.ENVIRONMENT, *machine.glob(f"{UNITS}/*")):
        machine.append(name, "# edited\n")
    machine.rules.remove("digest")
    machine.add({"/var/log/redis/redis.log": ""})
    before = machine.files()

    assert "/var/log/redis/*.log" in run(EVERYTHING)
    assert before == machine.files()
    assert "digest" not in machine.rules


def test_a_later_run_adds_a_given_pattern_once(machine):
    run("--yes")
    before = toml(machine, collector_service.SOURCES)["source"]

    run("--yes /srv/*.log")
    run("--yes /srv/*.log")

    assert [*before, {"patterns": ["/srv/*.log"]}] == toml(machine, collector_service.SOURCES)["source"]


def test_a_failure_names_its_cause_and_a_rerun_continues(machine, monkeypatch):
    monkeypatch.setattr(local_systemd_service, "WAIT_S", 2)
    machine.dead_unit = setup.UNIT
    assert "the last lines" in run(EVERYTHING, 1)
    token = machine.read(setup.ADMIN_TOKEN)

    machine.dead_unit = None
    machine.client.page_since.return_value = page = {"messages": [], "next": ""}
    assert "no line has arrived" in run(EVERYTHING, 1)

    page["messages"] = [{}]
    assert token in run(EVERYTHING)


@pytest.mark.parametrize(
    ("files", "days", "since", "positions"),
    [
        (LOG, 0, "now", ""),
        (LOG | {f"{collector_service.STATE}/lock": ""}, 0, "now", ""),
        (LOG | TRIAL, 0, "30d", "positions"),
        (TRIAL, 30, "30d", ""),
    ],
)
def test_an_existing_log_loses_and_repeats_no_line(machine, files, days, since, positions):
    machine.add(files)

    run("--yes")

    storage = toml(machine, setup.CONFIG)["storage"]
    assert days == storage["retention_days"]
    assert bool(days) == bool(storage["retention_gb"])
    web_topic = {"browser": {"retention_days": days, "retention_gb": 1}}
    assert (web_topic if files == TRIAL else None) == toml(machine, setup.CONFIG).get("topics")
    assert since == toml(machine, collector_service.SOURCES).get("since")
    assert positions == machine.read(f"{collector_service.STATE}/state.sqlite")
    assert (files != TRIAL) == ("--port 7000" in machine.command_of(setup.UNIT))


@pytest.mark.parametrize("added", ["new-errors\n", ""])
def test_an_older_set_up_is_only_offered_the_rule_for_failed_units(machine, added):
    run(EVERYTHING)
    machine.rules.remove("failed-units")
    machine.write(default_alert_rules.ADDED_RULES, added)

    output = run("--yes")

    assert "failed-units" not in machine.rules
    assert f"alerts add failed-units {default_alert_rules.RULES['failed-units']} --notify ops" in output
    machine.rules.append("failed-units")
    assert "alerts add" not in run("--yes")


def test_an_older_set_up_is_only_offered_the_rule_on_the_status(machine):
    run(EVERYTHING)
    machine.rules.remove("health")
    assert "alerts add" not in run("--yes"), "the user has removed it"
    machine.write(default_alert_rules.ADDED_RULES, "\n".join(default_alert_rules.RULES))

    output = run("--yes")

    assert "health" not in machine.rules
    assert "alerts add health --status 2m --notify ops" in output
    machine.rules.append("health")
    assert "alerts add" not in run("--yes")


def test_an_existing_set_up_is_shown_the_update_of_a_rule_which_yes_does_not_run(machine):
    run(EVERYTHING)
    stored = {
        "name": "new-errors",
        "notify": ["ops", "mail"],
        **settings_of(*RULES_OF_0_8["new-errors"]),
    }
    machine.client.alerts = lambda: [stored, {"name": "failed-units", "notify": ["ops"]}]
    machine.commands.clear()

    output = run("--yes")

    assert "--new 30d --by @service --by '@record(environment)'" in output
    assert "--notify ops --notify mail" in output
    assert not any("alerts add" in command for command in machine.commands)


def test_a_cluster_with_two_rules_on_backups_is_shown_how_to_keep_one(machine):
    run(EVERYTHING)
    stored = {"name": "log-backup", "notify": ["ops"], **settings_of(*RULES_OF_0_8["log-backup"])}
    machine.client.alerts = lambda: [stored, {"name": "host-backups", "notify": ["ops"]}]

    output = run("--yes")

    assert "--absent 26h --by @host" in output
    assert "alerts remove host-backups" in output


@pytest.mark.parametrize(("by", "is_added"), [([], True), (["@host"], False)])
def test_a_joining_host_gets_a_rule_for_its_backups_if_the_stored_one_has_no_groups(machine, by, is_added):
    machine.client.alerts = lambda: [{"name": "log-backup", "notify": ["ops"], "by": by}]
    host = MagicMock(local_systemd_service.LocalHost, client=lambda: machine.client)
    plan = SetupPlan(machine, is_dry_run=False)
    rules = default_alert_rules.SetupRules(plan, host, {"ops": "slack"})

    rules.plan_additions(has_backup=True, is_joining=True, added=[*default_alert_rules.RULES, "hosts"])
    plan.carry_out(is_confirmed=True)

    assert is_added == any("host-backups" in call.args for call in host.threefold.call_args_list)


def test_a_host_that_was_set_up_by_hand_gets_only_the_missing_rules_that_apply(machine):
    files = {f"{UNITS}/{unit}": template(unit) for unit in (setup.UNIT, collector_service.UNIT)}
    files[setup.CONFIG] = '[notify.pager]\nkind = "alertmanager"\nurl = "http://pager.example"\n'
    machine.add(files | LOG | {BACKUP_CRON_JOB: "threefold backup /backups/threefold"})
    machine.path("/var/log/nginx/access.log").unlink()
    machine.rules = ["collectors"]

    run("--yes --backup /backups")

    assert ["collectors", "health", "failed-units", "new-errors", "log-backup"] == machine.rules
    assert any("log-backup @service=threefold-backup --absent 26h --title" in command for command in machine.commands)
    assert files.items() <= machine.files().items()
    assert not machine.has(collector_service.SOURCES)
    assert not machine.has(f"{UNITS}/{daily_backup_timer.BACKUP_TIMER}")


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"/var/log/btmp": "", "/var/log/lastlog": "\0" * 99, "/var/log/audit/audit.log": ""}, []),
        ({"/var/log/a.log": "", "/etc/rsyslog.d/a.conf": "local0.* -/var/log/a.log"}, []),
        ({"/var/log/by/a.log": "", "/etc/rsyslog.conf": '$template T,"/var/log/by/%programname%.log"'}, []),
        (
            {
                "/var/log/a.log": "",
                "/etc/rsyslog.conf": '# /var/log/a.log\ninput(type="imfile"\nFile="/var/log/a.log")',
            },
            [{"patterns": ["/var/log/a.log"]}],
        ),
        (
            {"/var/log/a/own.log": "", "/var/log/a/all.log": "", "/etc/rsyslog.conf": "*.* /var/log/a/all.log"},
            [{"patterns": ["/var/log/a/*.log"], "exclude": ["/var/log/a/all.log"], "recheck": ["/var/log/a/all.log"]}],
        ),
        ({"/var/log/folder.log/a": ""}, []),
        ({"/var/lib/docker/a": ""}, [{"docker": True}]),
        ({f"{SNAP}/a": ""}, [{"docker_dir": SNAP}]),
        ({"/var/lib/docker/a": "", "/etc/docker/daemon.json": '{"log-driver": "journald"}'}, []),
        ({"/srv/d/a": "", "/etc/docker/daemon.json": '{"data-root": "/srv/d"}'}, [{"docker_dir": "/srv/d"}]),
    ],
)
def test_each_line_has_one_source(machine, files, expected):
    machine.add(files | RSYSLOG)

    run("--yes --no-start")

    sources = toml(machine, collector_service.SOURCES)["source"]
    assert [{"journal": True}, *expected, {"patterns": ["/var/log/nginx/*.log"]}] == sources


PINO = "".join(f'{{"time":17987616{n}0417,"msg":"paid"}}\n' for n in range(6))
CHECKS = "".join(f'[01/Jan/2027:10:0{n}:00 +0000] "GET /health" 200\n' for n in range(9))
BANNER = "".join(f"10:00:00 loading {name}\n" for name in "abcdef")


@pytest.mark.parametrize(
    ("text", "journal", "is_left_out"),
    [
        pytest.param(ORDERS, f"started\n{ORDERS}", True, id="milliseconds"),
        pytest.param(PINO, PINO, True, id="Unix times"),
        pytest.param(VISITS, VISITS, True, id="different words"),
        pytest.param(ORDERS * 300 + "unfinished", ORDERS, True, id="cut lines"),
        pytest.param(f"its own\n{ORDERS}", ORDERS, False, id="one line more"),
        pytest.param(BANNER + CHECKS, BANNER + CHECKS, False, id="two idle workers"),
        pytest.param("", ORDERS, False, id="empty"),
    ],
)
def test_a_file_is_left_out_only_if_the_journal_has_its_lines(machine, text, journal, is_left_out):
    machine.add({"/var/log/shop.log": text})
    machine.journal = journal

    output = run("--yes --no-start")

    assert is_left_out == ("/var/log/shop.log" not in machine.read(collector_service.SOURCES))
    assert is_left_out == ("left out, because the journal" in output)


@pytest.mark.parametrize("further", ["", VISITS], ids=["equal", "a part"])
def test_a_file_that_repeats_another_is_named_but_collected(machine, further):
    machine.add({"/var/log/shop/all.log": ORDERS + further, "/var/log/shop/error.log": ORDERS})

    output = run("--yes --no-start")

    assert "excludes /var/log/shop/error.log" in output
    assert "excludes /var/log/shop/all.log" not in output
    assert {"patterns": ["/var/log/shop/*.log"]} in toml(machine, collector_service.SOURCES)["source"]


def test_the_folder_of_a_file_that_is_left_out_is_still_watched(machine):
    machine.add({"/var/log/shop/app.log": ORDERS})
    machine.journal = ORDERS

    run("--yes --no-start")

    shop = toml(machine, collector_service.SOURCES)["source"][-1]
    copies = ["/var/log/shop/app.log"]
    assert {"patterns": ["/var/log/shop/*.log"], "exclude": copies, "recheck": copies} == shop
    assert "app.log" not in run("--dry-run")
    assert "stored twice" in run("--dry-run /var/log/shop/app.log")


@pytest.mark.parametrize(
    ("sources", "is_noted"),
    [
        ('[[source]]\npatterns = "/var/log/shop/*.log"\nexclude = ["b.log"]', False),
        ('exclude = "a.*"\n[[source]]\npatterns = "/var/log/shop/*.log"', False),
        ('[[source]]\npatterns = "/var/log/shop/*.log"\n[[source]]\npatterns = "/srv/*"\nexclude = "b.log"', True),
    ],
)
def test_two_equal_files_are_noted_until_one_is_excluded(machine, sources, is_noted):
    machine.add({"/var/log/shop/a.log": ORDERS, "/var/log/shop/b.log": ORDERS, collector_service.SOURCES: sources})

    assert is_noted == ("stored twice" in run("--dry-run"))


def test_a_given_or_configured_file_is_not_said_to_be_left_out(machine):
    machine.add({"/var/log/shop.log": ORDERS})
    machine.journal = ORDERS

    for output in (run("--yes --no-start /var/log/shop.log"), run("--dry-run")):
        assert "stored twice" in output
        assert "left out" not in output
    assert {"patterns": ["/var/log/shop.log"]} in toml(machine, collector_service.SOURCES)["source"]


def test_a_link_to_the_current_file_is_no_duplicate(machine):
    machine.add({"/var/log/shop/monday.log": ORDERS})
    machine.path("/var/log/shop/current.log").symlink_to("monday.log")

    assert "recent lines" not in run("--dry-run")


@pytest.mark.parametrize(
    ("arguments", "prepare", "advice"),
    [
        ("", None, "--yes"),
        (
            "--yes --backup /b",
            lambda m: m.add({BACKUP_CRON_JOB: "backup /a/b/threefold"}),
            "another folder",
        ),
        (
            "--yes /a",
            lambda m: m.add({f"{UNITS}/{collector_service.UNIT}": "ExecStart=c /a.log --exclude /a"}),
            "ExecStart",
        ),
        ("--yes", lambda m: m.add({collector_service.SOURCES: "[[source"}), "TOML"),
        ("--yes --port 6000", None, "port 6002"),
        ("--yes --backup /var/lib/threefold/b", None, "outside"),
        ("--yes", lambda m: m.path("/run/systemd/system").unlink(), "threefold serve"),
        ("--yes", lambda m: setattr(m, "is_root", lambda: False), "sudo"),
        ("--yes", lambda m: m.path("/opt/threefold").chmod(0o700), "chmod"),
        ("--yes", lambda m: setattr(m, "installation", IN_HOME._replace(python="/root/.pyenv/python")), "-m venv"),
        ("--yes", lambda m: m.add({"/proc/7/cmdline": "python\0/bin/threefold\0collect\0"}), "process 7"),
        ("--yes", lambda m: m.add({f"{UNITS}/{setup.UNIT}": "ExecStart=threefold serve"}), "--collector"),
        ("--yes --retention-days 3", lambda m: m.add({setup.CONFIG: "[storage]"}), "different retention"),
    ],
)
def test_a_refusal_comes_before_any_change_and_says_what_to_do(machine, arguments, prepare, advice):
    if prepare:
        prepare(machine)
    before = machine.files()

    assert advice in run(arguments, 1, typed="n").partition("Error:")[2]
    assert before == machine.files()


def test_the_services_run_a_copy_of_a_program_in_a_home_folder(machine):
    machine.installation = IN_HOME
    machine.path(PROGRAM).unlink()
    machine.add({f"{IN_HOME.packages}/{name}": "" for name in ("urllib3", "pipx_shared.pth")})

    run("", typed="y")

    [copy] = [command for command in machine.commands if command.startswith("cp ")]
    assert "urllib3" in copy
    assert "pipx_shared" not in copy
    assert machine.command_of(setup.UNIT).startswith(PROGRAM)


def test_the_light_client_saves_only_a_token_that_works(machine, monkeypatch):
    arguments = ["setup", "--yes", "--collector", "https://logs.example", "/srv/*.log"]
    monkeypatch.setattr("sys.stdin", io.StringIO("wrong\nright\n"))
    machine.client.send.side_effect = [Error("unknown token"), "id"]

    assert 1 == light_main(arguments)
    assert 0 == light_main(arguments)

    assert "right" == collector_service.read_variables(machine)["FACADE_TOKEN"]
    assert [f"{UNITS}/{collector_service.UNIT}"] == machine.glob(f"{UNITS}/*")
    assert {"patterns": ["/srv/*.log"]} in toml(machine, collector_service.SOURCES)["source"]


def test_a_later_pattern_gets_its_history_even_if_another_contains_its_name(machine):
    machine.add(LOG)
    run("--yes /var/log/messages.log")

    run("--yes /var/log/messages")

    assert {"patterns": ["/var/log/messages"], "since": "30d"} in toml(machine, collector_service.SOURCES)["source"]


def test_a_further_machine_does_not_adopt_the_positions_of_a_trial(machine):
    machine.add(TRIAL)

    assert "cp -a /root/.local/state/threefold-collect" in run(ALONE)
    assert not machine.has(collector_service.STATE)


@pytest.mark.parametrize("text", ['module(load="imudp")', "source s { network(); };", '#module(load="imtcp")'])
def test_the_plan_names_syslog_from_the_network(machine, text):
    machine.add({"/etc/rsyslog.conf": text} | RSYSLOG)

    assert text.startswith("#") != ("from the network" in run("--dry-run"))


def test_a_collector_that_cannot_deliver_is_a_failure(machine):
    machine.journal = "threefold collect: warning: no answer; retrying"
    assert "cannot deliver" in run(ALONE, 1)

    machine.journal += "\nthreefold collect: records are stored again"
    run(ALONE)


@pytest.mark.parametrize(
    ("files", "has_journal"),
    [
        ({f"{UNITS}/{collector_service.UNIT}": template(collector_service.UNIT)}, True),
        ({collector_service.SOURCES: "[[source]]\njournal=true"}, True),
        ({collector_service.SOURCES: "[[source]]\njournal=false\ndocker=true"}, False),
    ],
)
def test_a_heartbeat_is_proof_only_without_the_journal(machine, files, has_journal):
    machine.add(files)

    run("--yes")

    assert has_journal == ("-@service=threefold-heartbeat" in str(machine.client.page_since.call_args))


def test_a_destination_that_no_rule_notifies_is_a_failure(machine):
    machine.rules = list(default_alert_rules.RULES)
    machine.notified = "mail"

    assert "no rule notifies ops" in run(EVERYTHING, 1)


def test_another_url_or_certificate_is_not_overwritten(machine):
    files = {setup.NOTIFY_URL: "old", collector_service.CERTIFICATES: "old", "/ca.pem": "new"}
    machine.add(files)

    assert "different content" in run(EVERYTHING, 1)
    assert "different content" in run(f"{ALONE} --ca-file {machine.path('/ca.pem')}", 1)
    assert files.items() <= machine.files().items()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "starts"),
    [
        ([], True),
        ([daily_backup_timer.BACKUP_TIMER_STAMP], False),
        ([daily_backup_timer.BACKUP_TIMER_STAMP, daily_backup_timer.BACKUP_TIMER_LINK], True),
    ],
)
def test_a_rerun_starts_the_timer_unless_it_was_disabled(machine, files, starts):
    run(f"{EVERYTHING} --no-start")
    machine.add(dict.fromkeys(files, ""))

    run("--yes")
    assert starts == (f"systemctl enable --now {daily_backup_timer.BACKUP_TIMER}" in machine.commands)

    run(EVERYTHING)
    assert f"systemctl enable --now {daily_backup_timer.BACKUP_TIMER}" in machine.commands


def test_a_folder_or_another_url_is_refused_and_changes_nothing(machine):
    run(EVERYTHING)
    machine.add({"/srv/shop/a.log": "", setup.NOTIFY_URL: "https://chat.example/other"})
    before = machine.files()

    assert "/srv/shop/*.log" in run("--yes /srv/shop", 1)
    assert "has a different URL" in run(EVERYTHING, 1)
    assert before == machine.files()


def test_a_host_with_https_saves_only_a_connection_that_works(machine):
    machine.add(LOG)
    machine.append(f"{setup.DATA}/serve.toml", '[facade]\ntls_cert = "/cert.pem"\ntls_key = "/key.pem"\n')
    machine.client.send.side_effect = [Error("wrong name"), "id"]
    assert "public_url" in run("--yes", 1)

    machine.append(setup.CONFIG, '[alerts]\npublic_url = "https://logs.example"\n')
    run("--yes")

    assert "https://logs.example" == collector_service.read_variables(machine)["FACADE_URL"]
    assert "FACADE_CA_FILE" not in collector_service.read_variables(machine)


def test_after_a_change_to_https_the_summary_has_the_connection_that_works(machine):
    run("--yes")
    machine.append(f"{setup.DATA}/serve.toml", '[facade]\ntls_cert = "/cert.pem"\ntls_key = "/key.pem"\n')
    assert "serves only HTTPS" in run("--yes", 1)

    machine.write(collector_service.ENVIRONMENT, "FACADE_URL=https://logs.example\nFACADE_CA_FILE=/ca.pem\n")
    output = run("--yes")

    assert "export FACADE_URL=https://logs.example " in output
    assert "FACADE_CA_FILE=/ca.pem" in output


def test_a_long_wait_shows_what_the_collector_has_logged(machine):
    machine.journal = "certificate verify failed"
    pages = [{"messages": [], "next": ""}] * local_systemd_service.SILENT_S
    machine.client.page_since.side_effect = [*pages, {"messages": [{}], "next": ""}]

    assert "certificate verify failed" in run("--yes")


@pytest.mark.parametrize(
    ("start_after_edit_s", "flag", "restarts"), [(-60, "", 1), (60, "", 0), (-60, "--no-start", 0)]
)
def test_a_second_run_restarts_a_collector_that_is_older_than_its_files(machine, start_after_edit_s, flag, restarts):
    run("--yes")
    machine.started_s = time.monotonic() + start_after_edit_s

    run(f"--yes {flag} /srv/*.log")

    assert restarts == machine.commands.count(f"systemctl try-restart {collector_service.UNIT}")


def environments_of_sources(machine):
    """The environment that the collector sends for each source of files."""
    text = machine.read(collector_service.SOURCES).replace("journal = true", 'patterns = ["/none"]')
    machine.write("/checked.toml", text)
    sources = plan_of({"sources": str(machine.path("/checked.toml"))}).sources.values()
    return [dict(parse_qsl(source.source_query())).get("field.collector.environment") for source in sources]


@pytest.mark.parametrize("arguments", ["--yes", ALONE])
@pytest.mark.parametrize("is_set_up", [False, True])
def test_the_environment_applies_to_all_sources_and_is_not_replaced(machine, arguments, is_set_up):
    if is_set_up:
        run(arguments)

    for _ in range(2):
        run(f"{arguments} --environment staging")
    refusal = run(f"{arguments} --environment production", code=1)
    run("--yes --add /srv/live.log --environment production")

    assert ["staging", "staging", "production"] == environments_of_sources(machine)
    assert "has the environment staging" in refusal
    assert "collected already" in run("--yes --add /srv/live.log --environment test", code=1)


@pytest.mark.parametrize("name", ["", "a b", 'a"\nx = "1', "x" * 65])
def test_an_invalid_environment_is_refused_before_anything_is_written(machine, name):
    assert "such as staging" in run(["--yes", "--environment", name], code=1)
    assert not machine.has(collector_service.SOURCES)


def test_the_light_client_sets_the_environment(machine, monkeypatch):
    monkeypatch.setenv("FACADE_TOKEN", "SECRET")
    assert 0 == light_main(["setup", *ALONE.split(), "--environment", "staging"])
    assert {"staging"} == set(environments_of_sources(machine))
