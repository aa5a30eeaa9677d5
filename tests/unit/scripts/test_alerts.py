"""Tests of `threefold alerts` and of the client's methods for alerts, on a facade with nodes in memory."""

import json
from datetime import timedelta

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from common import ids
from common.protocol.alerts import Delivery
from common.protocol.content import Message
from scripts import cli
from scripts.client import Client, UnavailableError
from scripts.commands.alerts import alerts as alerts_command
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http
from tests.unit.scripts.fakes import run_scripted, scripted_client

RULE = 'query = "x"\nnotify = ["ops"]\n'


@pytest.fixture(scope="module")
def facade():
    """The URL of a facade, and its evaluator, which knows the rule `a`."""
    system = MemorySystem()
    system.store_message("disk full")
    jobs = {"daily": 1, "dead": 72}  # with the hours since their last run
    for job, hours in jobs.items():
        system.store([Message(ids.first_id(ids.now_ms() - hours * 3_600_000), "finished", json.dumps({"job": job}))])
    evaluator = ScriptedEvaluator(system, "a")
    with serving_http(system.http(destinations=DESTINATIONS).app, scheduler=system.scheduler) as server:
        yield f"http://{server.address}", evaluator


@pytest.fixture
def client(facade):
    """A client of that facade, which has no rules."""
    with Client(facade[0], retry_s=0) as made:
        yield made
        for alert in made.alerts():
            made.remove_alert(alert["name"])


@pytest.fixture
def run(facade):
    """Runs `threefold alerts`; returns the exit code, the output and the error."""

    def invoke(*arguments):
        with capture_logs():  # else the facade would log into the output
            ended = CliRunner().invoke(cli.main, ["alerts", *map(str, arguments), "--url", facade[0]])
        return ended.exit_code, ended.stdout, f"{ended.stderr}{ended.exception or ''}"

    return invoke


def test_a_rule_is_added_listed_muted_and_removed(run, client):
    """`add` shows the preview, and what fails exits with 1."""
    code, printed, _ = run("add", "a", "disk", "--notify", "ops", "--notify", "mail", "--cooldown", "5m")
    assert 0 == code
    assert printed.startswith("created a")
    assert "about 1 time, with 1 match" in printed
    assert ["a", "ok", "disk", "on any match, cooldown 5m", "ops,mail"] == run("list")[1].split("\n")[1].split("\t")[:5]
    added = json.loads(run("add", "a", "disk", "--notify", "ops", "--above", "0", "--window", "1m", "-o", "json")[1])
    assert "changed" == added["change"]
    assert 1 == added["preview"]["notifications"]

    assert "muted a until" in run("mute", "a", "2h")[1]
    assert ["muted"] == [alert["state"] for alert in json.loads(run("list", "-o", "json")[1])["alerts"]]
    client.mute_alert("a", timedelta(0))
    assert "ok" == client.alert("a")["state"]

    assert "known: ops, mail" in run("add", "b", "disk")[2]
    assert [1, 1, 0, 1] == [run("remove", name)[0] for name in ("a/mute", "..", "a", "a")]


def test_a_computed_rule_is_previewed_and_its_groups_are_muted_and_retired(run, client):
    options = "--window 10m --every 1m --notify ops --severity error --label team=a=b --remind 1h"
    assert " to now  n=0" in run("add", "a", "no | stats count() as n\n  | where n<1", *options.split())[1]
    assert {"team": "a=b"} == client.alert("a")["labels"]

    run("add", "a", "| stats count() by host, port", *options.split())
    group = "--group", "host=a", "--group", "port"
    assert run("mute", "a", "2h", *group)[1].startswith("muted host=a port=(none) of a until")
    long_group = ("--group", "host=" + "a" * 2_000, "--group", "port")
    assert [True, False] == [run("mute", "a", time, *long_group)[1].startswith("muted") for time in ("2h", "0s")]
    assert "host=a port=(none)" in run("show", "a")[1]
    assert [0, 1, 2] == [run("retire", "a", *given)[0] for given in (group, group[:2], ())]


@pytest.mark.usefixtures("client")
def test_for_delay_and_new_mean_the_same_as_options_and_in_a_file(run, tmp_path):
    options = "--notify ops --above 0 --window 1m --for 5m --delay 2m"
    lasting = run("add", "a", "x", *options.split())
    run("add", "b", "x", "--notify", "ops", "--new", "30d")
    keys = 'above = 0\nwindow = "1m"\nfor = "5m"\ndelay = "2m"\n'
    (file := tmp_path / "rules.toml").write_text(f'[alerts.a]\n{RULE}{keys}[alerts.b]\n{RULE}new = "30d"\n')

    assert "above 0 in 1m, for 5m, delay 2m\nin the last day" in lasting[1]
    assert "not seen for 30d" in run("show", "b")[1]
    assert "unchanged a\nunchanged b\n" == run("apply", file)[1]


@pytest.mark.usefixtures("client")
@pytest.mark.parametrize(
    ("query", "hint"),
    [("service:billing", "write service=billing"), ("sevice=billing", "No message has a field sevice"), ("disk", "")],
)
def test_add_warns_of_a_query_that_looks_mistyped(run, query, hint):
    """Otherwise its silence would look like good news."""
    code, _, error = run("add", "a", query, "--notify", "ops")

    assert 0 == code
    assert bool(hint) == error.startswith("hint: ")
    assert hint in error


@pytest.mark.usefixtures("client")
def test_add_names_the_jobs_that_an_absence_watches_and_those_that_have_stopped(run):
    printed = run("add", "a", "finished", "--absent", "26h", "--by", "job", "--notify", "ops")[1]

    assert "watched: 1\n  job=daily  last seen" in printed
    assert "until they return: 1\n  job=dead  last seen" in printed
    assert "not watched: 1\n  job=dead  last seen" in run("show", "a")[1]
    assert "stopped groups: 1" in run("list")[1]
    assert "already stopped" in run("add", "b", "job=dead", "--absent", "26h", "--notify", "ops")[1]


def test_the_query_of_a_rule_may_begin_with_a_minus(run, client):
    """As that of a search may."""
    assert 0 == run("add", "a", "-cron level>=error", "--notify", "ops")[0]
    assert "-cron level>=error" == client.alert("a")["query"]


def test_a_test_fails_unless_every_destination_gets_it(run, client, facade):
    """It says why."""
    client.put_alert("a", "x", notify="ops")
    assert (0, "ops: delivered\n") == run("test", "a")[:2]

    facade[1].deliveries += (Delivery(destination="mail", state="failed", error="connection refused"),)
    assert (1, "ops: delivered\nmail: failed: connection refused\n") == run("test", "a")[:2]
    assert 1 == run("test", "a", "-o", "json")[0]


def test_apply_sets_the_rules_of_a_file(run, client, tmp_path):
    """It is idempotent, and removes other rules only with --prune."""
    client.put_alert("a", "old", notify="ops")
    client.put_alert("other", "x", notify="ops")
    (file := tmp_path / "rules.toml").write_text(f'[alerts.a]\n{RULE}[alerts.b]\n{RULE}absent = "26h"\n')

    planned = json.loads(run("apply", file, "--prune", "--dry-run", "-o", "json")[1])["changes"]
    assert ["changed", "created", "removed"] == [change["change"] for change in planned]
    assert (0, "changed a\ncreated b\n") == run("apply", file)[:2]
    assert (0, "unchanged a\nunchanged b\nremoved other\n") == run("apply", file, "--prune")[:2]
    assert [("a", None), ("b", "26h")] == [(alert["name"], alert["absent"]) for alert in client.alerts()]


def test_apply_changes_nothing_if_the_file_has_a_mistake(run, client, tmp_path):
    """Not even with --prune."""
    client.put_alert("kept", "x", notify="ops")
    file, good = tmp_path / "rules.toml", f"[alerts.good]\n{RULE}"
    mistakes = {
        f"{good}[alerts.b]\n{RULE}above = 5": "needs a window",
        f"{good}[alerts.b]\n{RULE}cooldwn = 5": "did you mean 'cooldown'",
        f'{good}[alerts.b]\nnotify = "ops"': "needs a query",
        f'{good}[alerts."a b"]\n{RULE}': "the name of a rule",
        f"{good}[alert.b]\n{RULE}": "not a rule",
        "": "not a file of rules",
        "[alerts": "cannot be read",
    }
    for text, expected in mistakes.items():
        file.write_text(text)
        code, _, error = run("apply", file, "--prune")
        assert 1 == code, error
        assert expected in error, error
    assert ["kept"] == [alert["name"] for alert in client.alerts()]


QUIET = {
    "name": "a",
    "state": "ok",
    "query": "x",
    "kind": "any",
    "by": [],
    "topic": None,
    "notify": ["ops"],
    "lag_s": 0.9,
    "pending": 0,
    "failed": 0,
    "missed": None,
    "error": None,
    "muted_until": None,
    "last_fired": None,
}


@pytest.mark.parametrize(
    ("state", "problem"),
    [
        ({}, "-"),
        ({"lag_s": 1}, "1 s behind"),
        ({"pending": 2, "failed": 3}, "2 pending; 3 failed"),
        ({"missed": "noon"}, "retention removed unread records at noon"),
        ({"muted_groups": [{}]}, "muted groups: 1"),
        ({"error": "a\nb", "warning": "c"}, "a b; c"),
    ],
)
def test_the_list_names_each_problem_of_a_rule(state, problem):
    assert run_scripted(alerts_command, ["list"], {"alerts": [QUIET | state]}).stdout.endswith(f"\t{problem}\n")


def test_a_rule_that_cannot_be_checked_or_previewed_is_still_shown():
    listed = run_scripted(
        alerts_command,
        ["list"],
        {"alerts": [QUIET | {"kind": "absent", "absent": "1h"}, QUIET]},
        UnavailableError("outage"),
    )
    assert "not checked for stopped groups: 1" in listed.stderr
    added = run_scripted(
        alerts_command, ["add", "a", "x"], QUIET | {"change": "created", "warning": "odd"}, UnavailableError("outage")
    )
    assert 0 == added.exit_code
    assert "no preview" in added.stderr
    assert "warning: odd" in added.stderr


def test_show_counts_the_firing_groups_that_are_not_listed():
    rule = QUIET | {"firing": 3, "groups": [{"since": None, "group": {"host": "a"}, "values": {}}]}
    assert "host=a\nand 2 more" in run_scripted(alerts_command, ["show", "a"], rule).stdout


def test_an_apply_that_fails_midway_tells_a_script_what_it_has_changed(tmp_path):
    (tmp_path / "rules.toml").write_text("".join(f"[alerts.{name}]\n{RULE}" for name in "abc"))
    plan = [{"change": change} for change in ("unchanged", "created", "created")]
    ended = run_scripted(
        alerts_command,
        ["apply", tmp_path / "rules.toml"],
        *plan,
        {"alerts": []},
        {},
        UnavailableError("outage"),
        form="json",
    )
    assert 1 == ended.exit_code
    assert ["a", "b"] == [change["name"] for change in json.loads(ended.stdout)["changes"]]


@pytest.mark.parametrize("options", [["--label", "team"], ["--label", "a=1", "--label", "a=2"]])
def test_a_label_has_exactly_one_value(options):
    assert 2 == run_scripted(alerts_command, ["add", "a", "x", *options]).exit_code


def test_a_test_notification_is_never_repeated_and_unused_members_are_not_sent():
    client, requests = scripted_client({"deliveries": []}, {})
    client.test_alert("a")
    client.put_alert("a", "x", notify="ops", above=0, window=timedelta(days=1))
    assert not requests[0].options["may_repeat"]
    assert {"query": "x", "notify": "ops", "above": 0, "window": 86_400} == json.loads(requests[1].body)
