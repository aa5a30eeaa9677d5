"""Tests of `threefold alerts` and of the client's methods for alerts, on a facade with nodes in memory."""

import json
from datetime import timedelta
from types import SimpleNamespace

import pytest
from click.testing import CliRunner
from structlog.testing import capture_logs

from common import ids
from common.alerts.evaluator_protocol import Delivery
from common.protocol.log_message import Message
from scripts.client import Client, RefusedError, UnavailableError
from scripts.command_line import program
from scripts.command_line.commands.alerts import alerts as alerts_command
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.commands import objects, table
from tests.support.facade import MemorySystem
from tests.support.servers import serving_http
from tests.unit.scripts.fakes import run_scripted, scripted_client
from tests.unit.scripts.screens import run_on_screen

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
            ended = CliRunner().invoke(program.main, ["alerts", *map(str, arguments), "--url", facade[0]])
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
@pytest.mark.usefixtures("client")
def test_add_refuses_a_query_whose_text_shows_a_mistake(run):
    code, *output = run("add", "a", "service:billing", "--notify", "ops")

    assert code == 1
    assert "service=billing" in "".join(output)
    assert run("show", "a")[0] == 1


@pytest.mark.slow
@pytest.mark.usefixtures("client")
@pytest.mark.parametrize(("query", "hint"), [("sevice=billing", "No message has a field sevice"), ("disk", "")])
def test_add_warns_of_a_query_that_looks_mistyped(run, query, hint):
    """Otherwise its silence would look like good news."""
    code, _, error = run("add", "a", query, "--notify", "ops")

    assert 0 == code
    assert bool(hint) == error.startswith("hint: ")
    assert hint in error


@pytest.mark.slow
@pytest.mark.usefixtures("client")
def test_add_names_the_jobs_that_an_absence_watches_and_those_that_have_stopped(run):
    printed = run("add", "a", "finished", "--absent", "26h", "--by", "job", "--notify", "ops")[1]

    assert "watched: 1\n  job=daily  last seen" in printed
    assert "until they return: 1\n  job=dead  last seen" in printed
    assert "not watched: 1\n  job=dead  last seen" in run("show", "a")[1]
    assert "stopped groups: 1" in run("list")[1]
    assert "already stopped" in run("add", "b", "job=dead", "--absent", "26h", "--notify", "ops")[1]


@pytest.mark.slow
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


PREVIEW = {
    "from": "2026-01-01T00:00:00Z",
    "to": "2026-01-02T00:00:00Z",
    "notifications": 0,
    "matches": 0,
    "approximate": False,
}
NO_SENDERS = {"count": 0, "groups": []}


def added(rule=(), **preview):
    """What `add` prints for a stored rule and its preview."""
    stored = QUIET | {"change": "created"} | dict(rule)
    ended = run_scripted(alerts_command, ["add", "a", "x"], stored, PREVIEW | preview)
    assert 0 == ended.exit_code, ended.exception
    return ended


def senders(count, *, overdue=False):
    groups = [{"group": {"job": str(job)}, "last_seen": "noon", "overdue": overdue} for job in range(count)]
    return {"count": count, "groups": groups}


def absence(by, **changes):
    """The lines about the senders of an absence rule."""
    listed = dict.fromkeys(("watched", "stopped", "unwatched"), NO_SENDERS) | {"from": "dawn", "complete": True}
    return added({"kind": "absent", "absent": "1h", "by": by}, senders=listed | changes).stdout.splitlines()[2:]


@pytest.mark.parametrize(("until", "is_whole"), [("2026-01-02T00:00:00Z", True), ("2026-01-01T23:59:59Z", False)])
def test_a_preview_of_less_than_a_day_names_its_range(until, is_whole):
    printed = added(to=until, notifications=2, matches=3).stdout
    assert is_whole == ("in the last day" in printed)
    assert is_whole != (until in printed)
    assert "fired 2 times, with 3 matches" in printed


@pytest.mark.parametrize(("total", "heading"), [(10, []), (11, ["the last 10:"])])
def test_a_preview_lists_the_last_ten_firings(total, heading):
    firings = [{"from": f"t{number}", "to": f"t{number}", "group": {}, "values": {}} for number in range(total)]
    lines = added(firings=firings, notifications=total).stdout.splitlines()[2:]
    assert heading + [f"  t{number}" for number in range(total - 10, total)] == lines


def test_a_firing_has_its_range_its_group_and_rounded_values():
    firing = {"from": "noon", "to": "dusk", "group": {"host": "a"}, "values": {"rate": 1 / 3}}
    assert "noon to dusk  host=a rate=0.333333\n" in added(firings=[firing], notifications=1).stdout


@pytest.mark.parametrize(("new", "notifications", "learns"), [("30d", 1, True), ("30d", 0, False), (None, 1, False)])
def test_a_rule_for_new_kinds_says_that_those_of_its_preview_will_not_fire(new, notifications, learns):
    assert learns == ("learns these kinds" in added({"new": new}, notifications=notifications).stdout)


def test_the_warning_of_a_preview_replaces_that_of_the_stored_rule():
    assert "warning: newer\n" == added({"warning": "older"}, warning="newer").stderr


def test_an_absence_without_matches_or_with_a_cut_search_says_so():
    assert ["nothing has matched since dawn"] == absence([])
    assert "cut short" in absence([], complete=False)[-1]


def test_an_absence_without_groups_names_its_last_match():
    assert ["watched: last seen noon"] == absence([], watched=senders(1))


@pytest.mark.parametrize(("count", "last"), [(10, "  job=9  last seen noon, overdue"), (11, "  and 1 more")])
def test_an_absence_lists_ten_groups_of_each_kind_that_it_has(count, last):
    lines = absence(["job"], watched=senders(count, overdue=True))
    assert f"watched: {count}" == lines[0]
    assert last == lines[-1]
    assert 1 + count == len(lines)


def test_show_has_each_fact_that_is_set_and_who_muted_or_retired_a_group():
    rule = QUIET | {
        "topic": ["web", "db"],
        "last_fired": "dawn",
        "labels": {"team": "shop"},
        "runbook": "http://wiki",
        "changed_by": "ada",
        "firing": 1,
        "groups": [{"since": "noon", "group": {"host": "a"}, "values": {"n": 2}}],
        "muted_groups": [{"until": "dusk", "muted_by": "bob", "group": {"host": "b"}}],
        "retired_groups": [{"retired": "night", "retired_by": "eve", "group": {"host": "c"}}],
    }
    assert [
        "fires: on any match, topic web,db",
        "notify: ops",
        "last fired: dawn",
        "problems: muted groups: 1",
        "labels: team=shop",
        "runbook: http://wiki",
        "changed by: ada",
        "firing since noon  host=a n=2",
        "muted until dusk by bob  host=b",
        "retired at night by eve  host=c",
    ] == run_scripted(alerts_command, ["show", "a"], rule).stdout.splitlines()[3:]
    assert rule == json.loads(run_scripted(alerts_command, ["show", "a"], rule, form="json").stdout)


def test_a_firing_rule_without_groups_counts_none():
    ended = run_scripted(alerts_command, ["show", "a"], QUIET | {"firing": 1})
    assert 0 == ended.exit_code
    assert "more" not in ended.stdout


def test_the_list_says_until_when_a_rule_is_muted():
    ended = run_scripted(alerts_command, ["list"], {"alerts": [QUIET | {"muted_until": "dusk"}]})
    assert "muted until dusk" == table(ended)[1][1]
    assert "" == ended.stderr


def test_the_list_checks_no_further_rule_after_three_seconds(monkeypatch):
    monkeypatch.setattr(
        "scripts.command_line.commands.alerts.time", SimpleNamespace(monotonic=iter([0, 2.9, 3, 4]).__next__)
    )
    rule = QUIET | {"kind": "absent", "absent": "1h"}
    ended = run_scripted(alerts_command, ["list"], {"alerts": [rule] * 3}, rule | {"warning": "odd"})
    assert ["odd", "-", "-"] == [row[-1] for row in table(ended)[1:]]
    assert "stopped groups: 2" in ended.stderr


@pytest.mark.parametrize(
    ("line", "outcome"), [("mute a 2h", "muted host=b of a until dusk"), ("retire a", "retired host=b of a")]
)
def test_muting_or_retiring_a_group_sends_it_and_passes_on_the_hint(line, outcome):
    muted = [{"group": {"host": "bb"}, "until": "noon"}, {"group": {"host": "b"}, "until": "dusk"}]
    rule = QUIET | {"muted_groups": muted, "hint": "odd"}
    ended = run_scripted(alerts_command, [*line.split(), "--group", "host=b"], rule)
    assert {"host": "b"} == json.loads(ended.requests[0].body)["group"]
    assert f"{outcome}\n" == ended.stdout
    assert "hint: odd\n" == ended.stderr


def test_a_script_gets_the_outcome_of_a_removal_and_of_a_failed_test():
    removed = run_scripted(alerts_command, ["remove", "a"], {}, form="json")
    assert {"name": "a", "change": "removed"} == json.loads(removed.stdout)
    deliveries = [{"destination": "ops", "state": "delivered"}, {"destination": "mail", "state": "failed"}]
    tested = run_scripted(alerts_command, ["test", "a"], {"deliveries": deliveries}, form="ndjson")
    assert deliveries == objects(tested.stdout)
    assert str(tested.exception).endswith("reach mail")


@pytest.mark.parametrize(
    ("stored", "options", "is_noted"), [("ab", [], True), ("a", [], False), ("ab", ["--prune"], False)]
)
def test_a_dry_run_changes_nothing_and_names_warnings_and_the_rules_that_are_kept(tmp_path, stored, options, is_noted):
    (file := tmp_path / "rules.toml").write_text(f"[alerts.a]\n{RULE}")
    responses = {"change": "changed", "warning": "odd"}, {"alerts": [{"name": name} for name in stored]}
    ended = run_scripted(alerts_command, ["apply", file, "--dry-run", *options], *responses)
    assert 0 == ended.exit_code
    assert ended.stdout.startswith("changed a (dry run)\n")
    assert bool(options) == ("removed b" in ended.stdout)
    assert "warning: a: odd" in ended.stderr
    assert is_noted == ("without --prune" in ended.stderr)


def test_a_value_beside_the_rules_of_a_file_is_refused(tmp_path):
    (file := tmp_path / "rules.toml").write_text(f'[alerts]\nquery = "x"\n[alerts.a]\n{RULE}')
    assert "not a file of rules" in str(run_scripted(alerts_command, ["apply", file]).exception)


@pytest.mark.slow
def test_all_mistakes_of_a_file_are_named_and_a_refusal_is_their_cause(tmp_path):
    (file := tmp_path / "rules.toml").write_text(f'[alerts.a]\n{RULE}[alerts."b/c"]\n{RULE}')
    refusal = RefusedError(401, "no token")
    error = run_scripted(alerts_command, ["apply", file], refusal).exception
    assert "[alerts.a] 401" in str(error)
    assert "[alerts.b/c]" in str(error)
    assert refusal is error.__cause__


@pytest.mark.slow
def test_a_terminal_gets_the_last_match_and_each_warning_in_one_piece():
    warning = "Try: > level>=error | where provider=northpay"
    rule = QUIET | {"last_matched": ids.text_of_ms(ids.now_ms() - 300_000), "warning": warning}
    shown = run_on_screen(alerts_command, ["list"], {"alerts": [rule]}).stdout

    assert "5 min" in shown
    assert warning in shown


def test_a_file_with_retired_flags_still_loads(run, tmp_path):
    run("add", "a", "x", "--notify", "ops", "--new", "1d")
    flags = "per_kind = true\nper_frame = false\nregressions = true\nskip_ignored = true"
    digest = '[alerts.b]\nnotify = "ops"\nchanges = "08:00"\nranked = true'
    file = tmp_path / "rules.toml"
    file.write_text(f'[alerts.a]\n{RULE}new = "1d"\n{flags}\n{digest}')

    assert "unchanged a\ncreated b\n" == run("apply", file)[1]


def test_only_a_digest_needs_no_query_and_it_has_the_local_zone(run, client, tmp_path, monkeypatch):
    monkeypatch.setattr("scripts.command_line.commands.alerts.local_zone", lambda: "Asia/Tokyo")
    assert 2 == run("add", "a", "--notify", "ops")[0]
    assert "has changed" in run("add", "a", "--notify", "ops", "--changes", "08:00")[1]
    assert "it would have sent" in run("add", "a", "--notify", "ops", "--changes", "08:00")[1]
    assert "daily at 08:00 Asia/Tokyo" in run("list")[1]
    assert "" == client.alert("a")["query"]

    file = tmp_path / "rules.toml"
    file.write_text('[alerts.a]\nnotify = "ops"\nchanges = 08:00:00\ntz = "Asia/Tokyo"')
    assert "unchanged a\n" == run("apply", file)[1]
