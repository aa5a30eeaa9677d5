"""Each live log of a machine is collected, or left out on evidence, or listed in Sources."""

import json
import os
import shlex
import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from scripts.client import Client, UnavailableError
from scripts.collector import uncollected_log_search
from scripts.collector.file_listing import is_excluded, matches_path
from scripts.collector.options import Settings
from scripts.collector.problem_reports import Reports
from scripts.collector.source_settings import plan_of
from scripts.light_cli.program import main as light_main
from scripts.machine.files_programs_systemd import SOURCES
from tests.support.commands import threefold
from tests.support.facade import MemorySystem
from tests.support.scripts import setup_machine
from tests.support.scripts.setup_machine import ALONE, ORDERS, RSYSLOG, SNAP, VISITS, run, toml
from tests.support.servers import serving_http
from tests.unit.scripts.collector.fakes import MemoryState

machine = setup_machine.machine
REDIS = "/var/log/redis/redis-server.log"
MAIL = "/var/log/mail.log"
CONFIG = {"/etc/rsyslog.conf": f"mail.* -{MAIL}"}
SENT = [f"mail {n} is sent" for n in range(10)]


@pytest.fixture(autouse=True)
def _has_journalctl(monkeypatch):
    monkeypatch.setattr("shutil.which", lambda name: name)


@pytest.fixture
def system():
    return MemorySystem()


def syslog(messages, age_s=60):
    written = datetime.fromtimestamp(time.time() - age_s, UTC)
    return "".join(f"{written.isoformat()} web postfix[7]: {message}\n" for message in messages)


def journal(messages):
    return "\n".join(f"{time.time() - 3_600:.6f} web postfix[7]: {message}" for message in ["booted", *messages])


def is_collected(machine, file):
    return any(
        matches_path(pattern, file) and not is_excluded(file, source.get("exclude", []))
        for source in toml(machine, SOURCES)["source"]
        for pattern in source.get("patterns", [])
    )


def discovery_of(machine, *, once=True, clock=time.monotonic):
    plan = plan_of({"sources": str(machine.path(SOURCES)), "once": once, "field": ["collector.host=web"]})
    plan = plan._replace(general=replace(plan.general, sources=SOURCES))
    return uncollected_log_search.Discovery(plan, Reports(MemoryState()), machine, clock)


def search(machine, system):
    """The answer of Sources after a collector's search."""
    http = system.http()

    def post(query, body):
        assert 200 == http.simulate_post("/v1/collect", query_string=query, json=json.loads(body)).status_code

    discovery_of(machine).send_if_due(post)
    return http.simulate_get("/v1/sources").json


def listed(machine, system):
    return [log["file"] for log in search(machine, system)["uncollected"]]


@pytest.mark.parametrize(
    ("today", "tomorrow"),
    [
        ("cron.log", "cron.log"),
        ("xferlog", "xferlog"),
        ("apt/history.log", "apt/term.log"),
        ("samba/log.smbd", "samba/log.192.0.2.7"),
        ("exim4/mainlog", "exim4/paniclog"),
        ("tomcat10/localhost_access_log.2027-01-31.txt", "tomcat10/localhost_access_log.2027-02-01.txt"),
        ("httpd/access_log.20270131", "httpd/access_log.20270201"),
        ("shop-2027-01-31.log", "shop-2028-02-01.log"),
        ("shop-Mon.log", "shop-Tue.log"),
        ("php8.2-fpm.log", "php8.4-fpm.log"),
        ("shop/2027/01/31/app.log", "shop/2028/02/01/app.log"),
    ],
)
def test_a_log_of_any_name_is_collected_with_its_successors(machine, today, tomorrow):
    machine.add({f"/var/log/{today}": ORDERS})

    run("--yes --no-start")

    assert is_collected(machine, f"/var/log/{today}")
    assert is_collected(machine, f"/var/log/{tomorrow}")
    assert not is_collected(machine, "/var/log/syslog")


@pytest.mark.parametrize(
    "file",
    [
        "/home/ann/.pm2/logs/bot-error.log",
        "/root/.pm2/logs/bot-out.log",
        "/var/www/html/wp-content/debug.log",
        "/var/www/vhosts/blog.example/httpdocs/wp-content/debug.log",
        "/home/ann/public_html/wp-content/debug.log",
        "/home/ann/domains/blog.example/public_html/wp-content/debug.log",
        "/srv/www/blog/current/web/app/debug.log",
        "/var/www/crm/writable/logs/log-2027-01-02.log",
        "/srv/www/crm/application/logs/log-2027-01-02.php",
        "/var/www/till/shared/log/production.log",
        "/home/deploy/apps/till/shared/log/sidekiq.log",
    ],
)
def test_a_frameworks_log_is_named_and_listed_until_it_is_added(machine, system, file):
    machine.add({file: ORDERS, f"{file.rpartition('/')[0]}/index.html": "<p>Forbidden</p>\n"})

    assert file in run("--yes --no-start")
    (log,) = search(machine, system)["uncollected"]
    assert file == log["file"]

    run(f"--yes --no-start --add {shlex.quote(log['pattern'])}")
    assert is_collected(machine, file)


def test_a_capistrano_log_is_listed_once_under_the_path_that_outlives_a_release(machine, system):
    log = "/var/www/till/shared/log/production.log"
    machine.add({log: ORDERS, "/var/www/till/releases/20270102/Gemfile": ""})
    machine.path("/var/www/till/releases/20270102/log").symlink_to("../../shared/log")
    machine.path("/var/www/till/current").symlink_to("releases/20270102")

    run("--yes --no-start")

    assert [log] == listed(machine, system)


@pytest.mark.parametrize(
    ("files", "in_file", "age_s", "in_journal", "outcome"),
    [
        pytest.param(CONFIG | RSYSLOG, SENT, 60, SENT, "left out", id="a copy"),
        pytest.param(CONFIG | RSYSLOG, ["a#011b#012c"], 60, ["a    b\n   c"], "left out", id="escapes"),
        pytest.param(CONFIG | RSYSLOG, SENT, 9_000, SENT[-1:], "left out", id="older than the journal"),
        pytest.param(CONFIG | {"/proc/7/comm": "rsyslogd\n"}, [], 60, [], "left out", id="only the configuration"),
        pytest.param({}, SENT, 60, SENT, "left out", id="only the lines"),
        pytest.param(CONFIG, [], 60, [], "collected", id="a stopped daemon"),
        pytest.param({}, SENT, 60, [], "collected", id="only the name"),
        pytest.param(CONFIG | RSYSLOG, SENT, 60, [], "collected", id="contradicted"),
        pytest.param(CONFIG | RSYSLOG, SENT, 60, SENT[:5], "listed", id="two writers"),
    ],
)
def test_a_file_is_left_out_only_on_evidence(machine, system, files, in_file, age_s, in_journal, outcome):
    machine.add(files | {MAIL: syslog(in_file, age_s)})
    machine.journal = journal(in_journal)

    assert MAIL in run("--yes --no-start")

    assert (outcome == "collected") == is_collected(machine, MAIL)
    assert (outcome == "listed") == (MAIL in listed(machine, system))


@pytest.mark.parametrize(
    "file",
    [
        REDIS,
        "/var/log/it's [a] $(b)/new\nline",
        "/opt/shop/logs/out.txt",
        "/data/shop/orders",
        f"{SNAP}/containers/ab/ab-json.log",
        "/var/log/pods/a_b_c/d/0.log",
    ],
)
def test_a_later_log_is_listed_until_its_command_has_added_it(machine, system, file):
    run(ALONE)
    machine.add({file: ORDERS, "/etc/logrotate.d/shop": '"/data/shop/*" {\n daily\n}'})
    machine.started_s = time.monotonic() - 60

    [log] = search(machine, system)["uncollected"]
    assert ("web", file) == (log["host"], log["file"])
    assert 0 == light_main(shlex.split(log["command"])[2:])

    assert "systemctl try-restart threefold-collect.service" in machine.commands
    assert [] == listed(machine, system)


def test_excluded_old_binary_and_rotated_files_are_not_listed(machine, system):
    run("--yes")
    machine.write(SOURCES, f'exclude = ["secret.*"]\n{machine.read(SOURCES)}exclude = ["slow.log"]\n')
    names = ["secret.log", "old.log", "nginx/slow.log", "nginx/access.log.1", "nginx/access.log-20270101", "a.log.2.gz"]
    machine.add({f"/var/log/{name}": ORDERS for name in names} | {"/var/log/tc.log": "\1\0a" * 99, REDIS: ORDERS})
    os.utime(machine.path("/var/log/old.log"), (0, 0))
    os.mkfifo(machine.path("/var/log/pipe.log"))

    assert [REDIS] == listed(machine, system)


def test_an_added_wildcard_leaves_out_the_copies_of_the_journal(machine):
    assert "without --add" in run("--yes --add /var/log/shop/*.log", 1)
    run("--yes --add", 2)
    run("--yes")
    machine.add({"/var/log/shop/app.log": ORDERS, "/var/log/shop/access.log": VISITS})
    machine.journal = ORDERS

    run("--yes --add /var/log/shop/*.log")

    assert is_collected(machine, "/var/log/shop/access.log")
    assert not is_collected(machine, "/var/log/shop/app.log")


@pytest.mark.parametrize("content", [ORDERS, "\1\0a" * 99], ids=["a copy of the journal", "not text"])
def test_a_file_that_setup_has_excluded_is_listed_once_the_reason_is_gone(machine, system, content):
    file = "/var/log/shop/app.log"
    machine.add({file: content, "/var/log/shop/access.log": VISITS})
    machine.journal = ORDERS
    run(ALONE)
    assert not is_collected(machine, file)
    assert [] == listed(machine, system)

    machine.add({file: ORDERS.splitlines(keepends=True)[-1]})  # as after a rotation
    assert [] == listed(machine, system)

    machine.add({file: "only in the file\n"})
    [log] = search(machine, system)["uncollected"]
    assert 0 == light_main(shlex.split(log["command"])[2:])

    assert is_collected(machine, file)
    assert [] == listed(machine, system)


def test_a_quiet_copy_stays_unlisted_beside_a_busy_journal(machine, system, monkeypatch):
    def journalctl(*command, **_):
        options = dict(word.split("=@") for word in command if "=@" in word)
        return ORDERS if options and int(options["--since"]) < written_s < int(options["--until"]) else VISITS

    machine.add({REDIS: ORDERS})
    machine.journal = ORDERS
    run("--yes")
    written_s = time.time() - 86_400
    os.utime(machine.path(REDIS), (written_s, written_s))
    monkeypatch.setattr(machine, "run", journalctl)

    assert not is_collected(machine, REDIS)
    assert [] == listed(machine, system)


def test_an_added_wildcard_keeps_the_users_exclusion_unlisted(machine, system):
    run("--yes")
    machine.append(SOURCES, '[[source]]\npatterns = "/var/log/shop/a*"\nexclude = "app.log"\n')
    machine.add({"/var/log/shop/app.log": ORDERS})

    run("--yes --add /var/log/shop/*.log")

    assert "recheck" not in machine.read(SOURCES)
    assert not is_collected(machine, "/var/log/shop/app.log")
    assert [] == listed(machine, system)


def test_many_files_are_counted_and_hide_no_other_program(machine, system):
    run("--yes")
    machine.add({REDIS: "a\n"} | {f"/var/log/jobs/{'a' * 200}{n}.log": "a\n" for n in range(200)})

    answer = search(machine, system)

    assert REDIS == answer["uncollected"][-1]["file"]
    assert f": {201 - len(answer['uncollected'])}." in answer["notes"][-1]


def test_a_report_is_sent_after_a_failure_a_change_and_an_hour(machine):
    def post(*_):
        sent_s.append(now_s)
        if not now_s:
            raise UnavailableError("outage")

    run("--yes")
    sent_s = []
    discovery = discovery_of(machine, once=False, clock=lambda: now_s)
    for now_s in (0, 1, 60, 120, 180, 240, 3_800):
        if now_s == 180:
            machine.add({REDIS: ORDERS})
        discovery.send_if_due(post)
        discovery._thread.join()
        discovery.send_if_due(post)

    assert [0, 60, 180, 3_800] == sent_s


def test_the_client_and_the_command_list_each_host_and_no_rule_matches_the_reports(machine, system, monkeypatch):
    run("--yes")
    machine.add({"/var/log/shop/error.log": ORDERS})
    sources = machine.path(SOURCES)
    sources.write_text('discover = "1m"\n[[source]]\npatterns = "none.log"')
    monkeypatch.setattr(uncollected_log_search, "Machine", lambda: machine)
    monkeypatch.setattr(uncollected_log_search, "SOURCES", str(sources))
    collectors = {"web": [f"--sources={sources}"], "by-hand": ["--discover=1h", str(machine.path("none.log"))]}
    wrong = {"logs": [{"file": "/a", "pattern": "--collector=a"}], "more": 0, "is_set_up": True}

    with serving_http(system.http().app, scheduler=system.scheduler) as server:
        with Client(url := f"http://{server.address}") as client:
            for host, flags in collectors.items():
                identity = [f"--state={machine.path(host)}", f"--field=collector.host={host}"]
                assert 0 == light_main(["collect", "--once", f"--url={url}", *identity, *flags])
            client.send("a report", service=uncollected_log_search.NAME, host="wrong", uncollected=json.dumps(wrong))
            answer = client.sources()
            assert 2 == len(list(client.read("level=info -@service=threefold-heartbeat")))
        output = threefold("--url", url, "sources").stdout

    by_hand, web = answer.uncollected
    assert ("by-hand", "/var/log/shop/*.log", "") == (by_hand.host, by_hand.pattern, by_hand.command)
    assert "cannot be read: 1" in answer.notes[-1]
    assert not any(source.remedy for source in answer.sources)
    assert web.file in output
    assert "sudo threefold setup --yes --add '/var/log/shop/*.log'" in output


@pytest.mark.parametrize("interval", ["often", "0s", "2d"])
def test_a_wrong_interval_is_refused(interval):
    with pytest.raises(ValueError, match="--discover"):
        Settings(patterns=["/a.log"], discover=interval)
