"""Tests of `/v1/alerts`."""

import copy
import json
import random
import shlex
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import Delivery, FiringGroup, Notified, RuleCaveats, RuleReport
from common.alerts.notifications import Notification, Occasion
from common.alerts.rule_encoding import RULES
from common.alerts.rules import Retirement, RuleEntry, RuleKind
from common.client.replicated_objects import next_version
from common.errors import CostlyQueryError, UnavailableError
from common.protocol.log_message import Message
from common.protocol.search import NO_SEARCH
from common.telemetry.metrics import Timing
from facade.alerts import evaluator_client as alerts
from facade.alerts import handlers, new_message_kinds_preview, preview, preview_query_budget, senders_of_absence_rule
from facade.alerts import query_advice as advisor
from facade.alerts.senders_of_absence_rule import WatchFacts
from facade.auth.cross_site_protection import Origins
from facade.client import replicated_objects
from facade.query.advisor.field_and_value_lookups import StoredLog
from scripts.installer.host.default_alert_rules import CLUSTER_RULES
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.facade import MESSAGES
from tests.support.facades.alert_routes import Api

RULE = {"query": "level>=error", "notify": ["ops"]}
ERROR_RATE = """service=api | stats count() as n, count() if (status>=500) as bad by customer
    | math bad / n as rate | where rate>0.05 n>1"""
COMPUTED = {"query": ERROR_RATE, "window": "10m", "every": "1m"}
MINUTE_MS, HOUR_MS = 60_000, 3_600_000


@pytest.fixture
def api(tmp_path):
    """A facade without rules."""
    yield (made := Api(tmp_path))
    made.system.scheduler.close()


@pytest.fixture
def _few_ranges(monkeypatch):
    """Previews and searches for senders read the log in about half as many tables."""
    monkeypatch.setattr(preview_query_budget, "GROWTH", 64)


@pytest.mark.slow
def test_a_rule_starts_when_it_is_made_and_keeps_its_position_until_it_is_removed(api):
    """An identical PUT stores nothing, and after DELETE the name starts anew."""

    def unread(member="position"):
        page = api.system.client.since(getattr(api.entries()["a"], member), 10, NO_SEARCH, each=False, timing=Timing())
        return [message.msg for message in page.entries]

    api.system.store_message("before")
    assert 201 == api("PUT", "/a", RULE | {"cooldown": "90m"}).status_code
    api.system.store_message("after")
    first = api.entries()["a"]
    same = api("PUT", "/a", RULE | {"cooldown": 5_400, "notify": "ops"})
    assert 200 == same.status_code
    assert "unchanged" == same.json["change"]
    assert first == api.entries()["a"]
    assert "changed" == api("PUT", "/a?dry_run=true", RULE).json["change"]
    assert first == api.entries()["a"]

    api("PUT", "/a", RULE | {"above": 0, "window": "1h30m", "by": "host, @level"})
    shown = api("GET", "/a").json
    assert ["above", 0, "90m", ["host", "@level"]] == [shown[name] for name in ("kind", "above", "window", "by")]
    assert first.origin == api.entries()["a"].origin
    assert ["after"] == unread()
    changed = api.entries()["a"]
    api.system.store_message("changed")
    api("PUT", "/a", RULE | {"above": 0, "window": "90m", "by": "host, @level", "notify": "mail"})
    assert changed.version == api.entries()["a"].revision
    assert ["changed"] == unread("changed_at")

    assert [204, 404, 404] == [api(method, "/a").status_code for method in ("DELETE", "DELETE", "GET")]
    assert [] == api("GET").json["alerts"]
    assert 201 == api("PUT", "/a", RULE).status_code
    assert [] == unread()
    assert first.origin != api.entries()["a"].origin


@pytest.mark.slow
def test_a_change_replaces_the_entry_of_a_clock_that_is_ahead(api):
    """So does a mute, and a removal."""
    api("PUT", "/a", RULE)
    replicated_objects.write(
        api.system.client, RULES, replace(api.entries()["a"], version=ids.last_id(ids.now_ms() + HOUR_MS)), Timing()
    )

    api("POST", "/a/mute", {"for": "2h"})
    api("PUT", "/a", RULE | {"query": "new"})
    assert ["new", "muted"] == [api("GET", "/a").json[name] for name in ("query", "state")]
    assert api("POST", "/a/mute", {"for": "0s"}).json["muted_until"] is None
    api("DELETE", "/a")
    assert 404 == api("GET", "/a").status_code


def test_a_mute_does_not_bring_back_a_rule_that_was_removed_meanwhile(api, monkeypatch):
    """Its facade has read the rule before the removal, and writes after it."""
    api("PUT", "/a", RULE)
    earlier = replace(api.entries()["a"], version=ids.first_id(ids.now_ms() - 1_000))
    api("DELETE", "/a")
    with monkeypatch.context() as patch:
        patch.setattr(replicated_objects, "read", lambda *_: {"a": earlier})
        assert 404 == api("POST", "/a/mute", {"for": "2h"}).status_code

    assert 404 == api("GET", "/a").status_code


def test_an_invalid_rule_is_refused_with_the_reason(api):
    """Nothing is stored, and a URL is not quoted."""
    mistakes = [
        ({"notify": ["opps"]}, "known: ops, mail"),
        ({"notify": []}, "known: ops, mail"),
        ({"notify": ["http://127.0.0.1/secret"]}, "never a URL"),
        ({"url": "http://127.0.0.1/secret"}, "unknown field `url`"),
        ({"above": 5}, "needs a window"),
        ({"window": "5m"}, "needs above"),
        ({"above": -1, "window": "5m"}, "from 0"),
        ({"above": 5, "window": "2d"}, "from 1s to 1d"),
        ({"above": 5, "window": "5m", "absent": "1h"}, "either absent"),
        ({"absent": 0}, "from 1s"),
        ({"cooldown": "soon"}, "such as 30s"),
        ({"cooldown": 1e308}, "to 366d"),
        ({"by": "a,b,c,d,e"}, "up to 4"),
        ({"by": "@shape()"}, "@shape(path)"),
        ({"topic": "_alerts"}, "no topic"),
        ({"topic": []}, "no topic"),
        ({"query": "(a"}, ")"),
        ({"query": 'msg~"user.{1,300}denied"'}, "too costly"),
        ({"query": ERROR_RATE}, "needs a window"),
        (COMPUTED | {"above": 5}, "use where"),
        (COMPUTED | {"query": "| stats by (host) count()"}, "a function"),
        (COMPUTED | {"by": "host"}, "in the query"),
        (COMPUTED | {"every": "1h"}, "from 1s to 10m"),
        (COMPUTED | {"query": "| stats count() as n by a | math n as a"}, "names the group"),
        (COMPUTED | {"query": "> x=* | sort x desc | limit 5"}, "needs stats"),
        (COMPUTED | {"query": "| stats count() as n by a | fields n"}, "names the group"),
        (COMPUTED | {"query": "| stats count() as n | where m>1"}, "column"),
        ({"every": "1m"}, "needs a window"),
        ({"remind": "1h"}, "condition that lasts"),
        ({"delay": "5m"}, "needs a window or absent"),
        ({"absent": "1h", "delay": "2d"}, "to 1d"),
        ({"for": "5m"}, "for needs a window"),
        ({"for": "5m", "absent": "1h"}, "lengthen it"),
        ({"new": 0}, "from 1s"),
        ({"new": "30d", "absent": "1h"}, "either new or absent"),
        ({"new": "30d", "for": "5m"}, "without for"),
        ({"new": "30d", "by": "@service,@pattern"}, "leave @pattern out"),
        (COMPUTED | {"new": "30d"}, "without stats"),
        ({"severity": "bad"}, "critical, error"),
        ({"labels": {"a b": "c"}}, "such as team"),
        ({"labels": {"host": "c"}, "by": "host"}, "use another"),
        ({"labels": {"team": "a\nb"}}, "one line"),
        ({"runbook": "javascript:alert(1)"}, "https://"),
    ]
    for members, expected in mistakes:
        response = api("PUT", "/a", RULE | members)
        assert 400 == response.status_code, response.text
        assert expected in response.text, response.text
        assert "secret" not in response.text
    assert 400 == api("PUT", "/-a", RULE).status_code
    assert 400 == api("PUT", "/a?dry_run=yes", RULE).status_code
    assert 413 == api("PUT", "/a", RULE | {"query": "x" * 70_000}).status_code
    assert {} == api.entries()


@pytest.mark.parametrize("members", [{"new": "30d"}, {"absent": "1h", "delay": "5m"}, COMPUTED | {"for": "5m"}])
def test_a_mute_keeps_the_options_of_a_rule(api, members):
    api("PUT", "/a", RULE | members)
    api("POST", "/a/mute", {"for": "1h"})

    shown = api("PUT", "/a", RULE | members).json
    assert shown == shown | members | {"change": "unchanged", "state": "muted"}


def test_the_number_and_the_size_of_rules_are_limited(api, monkeypatch):
    """A rule can still be changed at the limit."""
    monkeypatch.setattr(handlers, "MOST_RULES", 1)
    monkeypatch.setattr(handlers, "RULE_BYTES", 500)

    assert [201, 400, 200] == [api("PUT", f"/{name}", RULE | {"query": name}).status_code for name in "aba"]
    assert "shorten" in api("PUT", "/a", RULE | {"query": "x" * 500}).json["detail"]


def test_a_limited_token_has_only_the_rules_within_its_topics(api):
    """Its own rules read only these topics, and it cannot take the name of another rule."""
    for name, topic in {"all": None, "both": "audit,payroll", "inside": ["audit"]}.items():
        api("PUT", f"/{name}", RULE | {"topic": topic})
    before = api.entries()

    assert ["inside"] == [alert["name"] for alert in api("GET", user="auditor").json["alerts"]]
    assert [403, 403] == [api("PUT", f"/{name}", RULE, "auditor").status_code for name in ("all", "both")]
    assert 400 == api("PUT", "/own", RULE | {"topic": "payroll"}, "auditor").status_code
    changes = [("PUT", "/all"), ("DELETE", "/all"), ("POST", "/all/mute"), ("POST", "/all/test")]
    assert {403} == {api(*change, RULE, "reader").status_code for change in changes}
    assert before == api.entries()
    assert ["audit"] == api("PUT", "/own", RULE, "auditor").json["topic"]


def test_the_scope_edit_manages_a_rule_but_not_from_another_site(api):
    api.evaluator.rules = [RuleReport(name="a")]
    foreign = {"Authorization": "Bearer auditor", "Origin": "https://app.example"}
    http = api.system.http(access=api.access, origins=Origins(allowed=["https://app.example"]))

    assert 201 == api("PUT", "/a", RULE, "auditor").status_code
    assert "changed" == api("PUT", "/a", RULE | {"cooldown": "7m"}, "auditor").json["change"]
    assert 403 == http.simulate_post("/v1/alerts/a/mute", json={"for": "1h"}, headers=foreign).status_code
    assert "muted" == api("POST", "/a/mute", {"for": "1h"}, "auditor").json["state"]
    assert 200 == api("POST", "/a/test", user="auditor").status_code
    assert 204 == api("DELETE", "/a", user="auditor").status_code


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_lagging_evaluator_shows_a_limited_token_no_values_of_the_earlier_rule_with_that_name(api, is_removed):
    api("PUT", "/a", RULE | {"by": "host", "topic": "payroll"})
    groups, caveats = (FiringGroup(group=("salary",)),), RuleCaveats(warning="it skips the value salary")
    api.evaluator.rules = [RuleReport(name="a", firing=1, groups=groups, caveats=caveats)]
    assert "salary" in api("GET", "/a").text

    if is_removed:
        api("DELETE", "/a")
    api("PUT", "/a", RULE | {"by": "host", "topic": "audit"})

    for path in ("", "/a"):
        response = api("GET", path, user="auditor")
        assert 200 == response.status_code
        assert "salary" not in response.text


def test_a_limited_token_sees_no_deliveries_about_earlier_topics(api):
    """It sees neither their number nor their error."""
    api("PUT", "/a", RULE | {"topic": "audit"})
    api.evaluator.rules = [RuleReport(name="a", pending=2, failed=3, hidden_pending=2, hidden_failed=1, error="503")]
    answers = api("GET", "/a").json, api("GET", "/a", user="auditor").json

    assert [(2, 3, "503"), (0, 2, None)] == [(rule["pending"], rule["failed"], rule["error"]) for rule in answers]


@pytest.mark.slow
def test_a_rule_shows_what_the_evaluator_reports(api):
    """A limited token learns neither the traffic of other topics, nor the history from when the rule read those."""
    api("PUT", "/a", RULE | {"by": "host"})
    api("PUT", "/a", RULE | {"by": "host", "topic": "audit"})
    made_ms = ids.now_ms()  # after the change, from matches that were gathered before it
    sent = Notification(id="n", rule="a", kind=RuleKind.ANY, occasion=Occasion.FIRING, made_ms=made_ms, group=("h",))
    history = (
        Notified(
            notification=sent, by=("host",), deliveries=(Delivery(destination="ops", state="pending", error="503"),)
        ),
    )
    assert 503 == api("POST", "/a/test").status_code
    api.evaluator.rules = [RuleReport(name="a", firing=1, behind=7, history=history)]

    alert, limited = (api("GET", "/a", user=user).json for user in ("root", "auditor"))
    (entry,) = alert["history"]
    assert "firing" == alert["state"]
    assert 7 == alert["behind"]
    assert {"host": "h"} == entry["group"]
    assert "503" == entry["deliveries"][0]["error"]
    assert [] == limited["history"]
    assert 0 == limited["behind"]
    assert 200 == api("POST", "/a/test").status_code
    assert ["a"] == api.evaluator.tested
    own = Notified(notification=replace(sent, topics=("audit",), made_ms=1_000), deliveries=())
    api.evaluator.rules = [RuleReport(name="a", history=(own,))]
    assert 1 == len(api("GET", "/a", user="auditor").json["history"])
    api("PUT", "/a", RULE | {"by": "path"})
    assert {} == api("GET", "/a").json["history"][0]["group"]
    assert MESSAGES == api("GET").json["evaluator"]

    api.system.transport.kill(MESSAGES)
    listed = api("GET").json
    assert listed["evaluator"] is None
    assert "unknown" == listed["alerts"][0]["state"]
    assert listed["alerts"][0]["error"]


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_the_preview_tells_how_often_a_rule_would_have_fired(api):
    """It covers the last day, and stores nothing."""
    start_ms = ids.now_ms() // HOUR_MS * HOUR_MS - 10 * HOUR_MS
    hosts = {-1_200: "a", 0: "a", 1: "a", 2: "b", 3: "a", 300: "b"}  # by minute
    api.system.store(
        [Message(ids.first_id(start_ms + at * MINUTE_MS), "x", json.dumps({"host": it})) for at, it in hosts.items()]
    )
    cases = [
        ({}, 5),
        ({"cooldown": "10m"}, 3),
        ({"cooldown": "10m", "by": "host"}, 4),
        ({"above": 3, "window": "5m"}, 1),
        ({"above": 3, "window": "5m", "by": "host"}, 0),
        ({"above": 0, "window": "2m"}, 3),
        ({"absent": "4h"}, 3),
        ({"absent": "12h"}, 1),
        ({"absent": "26h"}, 0),
    ]
    for members, expected in cases:
        answer = api("POST", "/a/preview", RULE | {"query": "x"} | members, "reader").json
        assert expected == answer["notifications"], members
        assert ("absent" in members) == ("senders" in answer), members
        assert "hint" not in answer, members
        assert 5 == answer["matches"], members
    assert 1 == api("POST", "/a/preview", {"query": "never", "absent": "1h"}).json["notifications"]
    assert 0 == api("POST", "/a/preview", {"query": "x", "topic": "audit"}).json["matches"]
    assert {} == api.entries()


@pytest.mark.slow
def test_the_preview_lists_the_kinds_that_were_new_in_the_last_day(api):
    texts = {80: "lost 1", 40: "slow 1", 5: "slow 2", 4: "lost 2", 3: "lost 3"}  # by their age in hours
    api.system.store([Message(ids.first_id(ids.now_ms() - age * HOUR_MS), text) for age, text in texts.items()])

    answer = api("POST", "/a/preview", {"query": "lost OR slow", "new": "2d"}).json

    assert 3 == answer["matches"]
    assert [{"pattern": "lost <*>"}] == [firing["values"] for firing in answer["firings"]]
    assert "by takes up to 3" in api("POST", "/a/preview", {"query": "x", "new": "2d", "by": "a,b,c,d"}).text


@pytest.mark.slow
def test_the_preview_warns_of_grouping_by_a_field_that_no_message_has(api, monkeypatch):
    """Computed and extracted dimensions need no field, and a hint about the query comes first."""
    monkeypatch.setattr(preview, "DAY_MS", 2 * MINUTE_MS)
    api.system.store([Message(ids.first_id(ids.now_ms() - MINUTE_MS), "took 5ms", '{"host":"a"}')])
    cases = [
        ({"by": ["host", "Host"]}, "No message has a field Host. Did you mean @host?"),
        ({"by": "hots", "query": ""}, "No message has a field hots. Did you mean @host?"),
        ({"by": "@shape(path)"}, "No message has a field path."),
        ({"by": "host", "topic": "audit"}, "No message has a field host."),
        ({"by": "hots", "query": "app=web"}, "No message has a field app."),
        ({"by": ["host", "@level", "@topic", "@shape(msg)"]}, ""),
        ({"by": "ms", "query": 'took | extract "took <ms>ms"'}, ""),
    ]
    for members, expected in cases:
        response = api("POST", "/a/preview", {"query": "took"} | members)
        hint = response.json.get("hint", "")
        assert 200 == response.status_code, members
        assert bool(expected) == bool(hint), members
        assert hint.startswith(expected), members


@pytest.mark.slow
def test_a_preview_that_stops_early_says_how_far_it_came(api, monkeypatch):
    """It covers the latest part of the day, and is exact there."""
    start_ms = ids.now_ms() // 1_000 * 1_000 - 1_100_000
    api.system.store([Message(ids.first_id(start_ms + 1_000 * second), "x") for second in range(1_100)])
    monkeypatch.setattr(preview, "MOST_ROWS", 500)

    answer = api("POST", "/a/preview", {"query": "x", "above": 0, "window": "1s", "every": "1s"}).json
    assert answer["approximate"]
    assert answer["from"] == ids.text_of_ms(start_ms + 1_000 * (1_100 - answer["notifications"]))
    assert 100 == len(answer["firings"]) < answer["notifications"] == answer["matches"]


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_the_preview_shows_when_a_burst_across_an_edge_and_a_gap_would_have_fired(api):
    edge_ms = ids.now_ms() // HOUR_MS * HOUR_MS - 2 * HOUR_MS
    api.system.store([Message(ids.first_id(edge_ms + 1_000 * at), "x", '{"host":"a"}') for at in range(-57, 57)])

    def firings(**rule):
        answer = api("POST", "/a/preview", {"query": "x", "by": "host", **rule}).json
        return [(firing["from"], firing["to"], firing["group"], firing["values"]) for firing in answer["firings"]]

    burst = ids.text_of_ms(edge_ms), ids.text_of_ms(edge_ms + 5 * MINUTE_MS), {"host": "a"}, {"count": 114}
    assert [(ids.text_of_ms(edge_ms + 30_000), *burst[1:])] == firings(above=100, window="5m")
    assert [] == firings(above=100, window="5m", every="5m")
    assert [burst] == firings(above=100, window="5m", every="1m")
    assert [(ids.text_of_ms(edge_ms + 86_000), None, {"host": "a"}, {})] == firings(absent="30s")


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ({"above": 0, "for": "5m"}, [(26, 34.1)]),
        ({"above": 0, "for": "5m", "delay": "2m"}, [(26, 36.1)]),
        ({"above": 0, "for": "9m"}, []),
        ({"query": "| stats count() as n | where n>0", "for": "5m", "delay": "2m"}, [(29, 37)]),
    ],
)
@pytest.mark.usefixtures("_few_ranges")
@pytest.mark.slow
def test_in_the_preview_a_blip_does_not_fire_and_a_flapping_rate_fires_once(api, rule, expected):
    start_ms = ids.now_ms() // HOUR_MS * HOUR_MS - 2 * HOUR_MS
    api.system.store([Message(ids.first_id(start_ms + at * MINUTE_MS), "x") for at in (0, 20, 22, 24, 26, 28)])

    firings = api("POST", "/a/preview", {"query": "x", "window": "1m"} | rule).json["firings"]

    times = [[ids.text_of_ms(start_ms + round(minute * MINUTE_MS)) for minute in span] for span in expected]
    assert times == [[firing["from"], firing["to"]] for firing in firings]


@pytest.mark.parametrize(
    "query",
    [
        ERROR_RATE,
        "| stats count() as n | where n<2",
        "| stats count() as n by customer | math n / total(n) as share | where share>0.5",
        "| rename customer as c | stats rate() as r, values(status) by c | rename c as customer | fields r, customer",
        "| stats max(@time) as last by customer | where now() - last > 1h",
        "| stats count() as n by customer | sort n desc | limit 1",
        "| stats count() as n by customer | where n>1 | stats count() as busy | where busy=0",
    ],
)
@pytest.mark.slow
def test_the_preview_of_a_computed_rule_agrees_with_a_table_for_each_window(api, monkeypatch, query):
    now_ms, seeded = ids.now_ms() // HOUR_MS * HOUR_MS, random.Random(1)
    fields = [{"service": "api", "customer": customer, "status": status} for customer in "ab" for status in (200, 500)]
    times_ms = [now_ms - 10 * MINUTE_MS * at for at in seeded.sample(range(1, 100), 20)]
    api.system.store([Message(ids.first_id(at), "x", json.dumps(seeded.choice(fields))) for at in times_ms])
    monkeypatch.setattr(ids, "now_ms", lambda: now_ms)
    firings = api("POST", "/a/preview", {"query": query, "window": "150m", "every": "1h"}).json["firings"]

    assert firings
    for end_ms in range(now_ms - 24 * HOUR_MS, now_ms + 1, HOUR_MS):
        end = ids.text_of_ms(end_ms)
        asked = {"q": query.replace("now()", str(end_ms)), "from": ids.text_of_ms(end_ms - 150 * MINUTE_MS), "to": end}
        table = api.http.simulate_post("/v1/table", json=asked, headers={"Authorization": "Bearer root"}).json
        rows = [dict(zip(table["columns"], row, strict=True)) for row in table["rows"]]
        active = [firing for firing in firings if firing["from"] <= end and (not firing["to"] or end < firing["to"])]
        assert {row.get("customer") for row in rows} == {firing["group"].get("customer") for firing in active}
        assert all(firing["group"] | firing["values"] in rows for firing in active if firing["from"] == end)


@pytest.mark.slow
def test_a_computed_rule_is_returned_as_it_can_be_stored_again(api):
    """A quoted `stats` is text."""
    on_call = {"severity": "critical", "labels": {"team": "pay"}, "runbook": "https://wiki.example/a", "remind": "4h"}
    rule = RULE | COMPUTED | on_call | {"title": "{customer}: {rate:%} fail"}
    api("PUT", "/a", rule)
    groups = (FiringGroup(group=("acme",), values=(("rate", 0.5),)),)
    api.evaluator.rules = [RuleReport(name="a", firing=1, groups=groups)]
    shown = api("GET", "/a").json

    assert shown == shown | rule | {"kind": "any", "computed": True, "by": ["customer"], "firing": 1}
    (group,) = shown["groups"]
    assert group.pop("link").endswith("customer%3Dacme")
    assert {"group": {"customer": "acme"}, "since": None, "values": {"rate": 0.5}, "title": "acme: 50% fail"} == group
    assert "unchanged" == api("PUT", "/a", rule | {"by": shown["by"]}).json["change"]
    assert "any" == api("PUT", "/b", RULE | {"query": '"a | stats count()"'}).json["kind"]


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_one_group_is_muted_or_retired_until_the_dimensions_change(api):
    api("PUT", "/a", RULE | {"absent": "1m", "by": "host,port"})
    api.evaluator.rules = [RuleReport(name="a", firing=1, groups=(FiringGroup(group=("a", "80")),))]
    firing, other = {"port": 80, "host": "a"}, {"host": "A", "port": None}
    answers = [api("POST", "/a/mute", {"for": "1h", "group": group}).json for group in (firing, other)]
    assert [("firing", False), ("firing", True)] == [(answer["state"], "hint" in answer) for answer in answers]
    api("POST", "/a/mute", {"for": 0, "group": other})
    assert "hint" in api("POST", "/a/retire", {"group": other}).json

    assert [{"host": "a", "port": "80"}] == [mute["group"] for mute in api("GET", "/a").json["muted_groups"]]
    assert "port=VALUE" in api("POST", "/a/retire", {"group": {"host": "a"}}).json["detail"]
    assert [] == api("PUT", "/a", RULE | {"absent": "1m", "by": "a,b"}).json["muted_groups"]
    assert [] == api("GET", "/a").json["groups"]  # the evaluator has not read the change yet


def test_the_mute_of_a_group_outlasts_a_further_dimension_and_is_ended_by_its_earlier_name(api):
    api("PUT", "/a", RULE | {"by": "host"})
    api("POST", "/a/mute", {"for": "1h", "group": {"host": "a"}})

    subdivided = api("PUT", "/a", RULE | {"by": "host,port"}).json

    assert [{"host": "a"}] == [mute["group"] for mute in subdivided["muted_groups"]]
    assert "wider group" in api("POST", "/a/mute", {"for": 0, "group": {"host": "a", "port": 80}}).json["hint"]
    assert "port=VALUE" in api("POST", "/a/mute", {"for": "1h", "group": {"host": "b"}}).json["detail"]
    assert [] == api("POST", "/a/mute", {"for": 0, "group": {"host": "a"}}).json["muted_groups"]


def test_only_an_absence_by_host_can_skip_hosts_that_are_down(api):
    rule = RULE | {"absent": "3m", "by": ["@host"], "skip_down_hosts": True}

    assert api("PUT", "/a", rule).json["skip_down_hosts"]
    for mistake in ({"absent": None}, {"by": ["@host", "job"]}, {"by": []}):
        assert "skip_down_hosts needs absent" in api("PUT", "/b", rule | mistake).json["detail"]


def test_simultaneous_mutes_of_groups_all_count(api, monkeypatch):
    api("PUT", "/a", RULE | {"by": "host"})
    before = copy.deepcopy(handlers._read_rules(api.system.client, Timing()))
    with monkeypatch.context() as patch:
        patch.setattr(handlers, "_read_rules", lambda *_: before)
        for host in "abc":
            api("POST", "/a/mute", {"for": "1h", "group": {"host": host}})
        api("PUT", "/a", RULE | {"by": "host", "cooldown": "1m"})

    assert 3 == len(api("GET", "/a").json["muted_groups"])


def beat(api, **hours_ago):
    """Store a match for each host."""
    times_ms = {host: ids.now_ms() - round(hours * HOUR_MS) for host, hours in hours_ago.items()}
    api.system.store([Message(ids.first_id(at), "alive", json.dumps({"host": host})) for host, at in times_ms.items()])


def hosts_in(listed):
    return [sender["group"]["host"] for sender in listed["groups"]]


ABSENCE = {"query": "alive", "notify": "ops", "absent": "26h", "by": "host"}


@pytest.mark.slow
def test_the_preview_of_an_absence_names_what_it_watches_and_what_has_stopped(api, monkeypatch):
    beat(api, well=1, slow=25, dead=72, last_week=190, forgotten=200, quarterly=1_000)

    def survey(**members):
        return api("POST", "/a/preview", ABSENCE | members).json["senders"]

    daily, weekly = survey(), survey(absent="7d")
    assert daily["complete"]
    assert ["slow", "well"] == hosts_in(daily["watched"])
    assert ["dead", "last_week"] == hosts_in(daily["stopped"])
    assert ["dead", "slow", "well"] == hosts_in(weekly["watched"])
    assert ["quarterly"] == hosts_in(survey(absent="100d")["unwatched"])
    assert 0 == survey(topic="audit")["stopped"]["count"]

    monkeypatch.setattr(senders_of_absence_rule, "LISTED_GROUPS", 1)
    monkeypatch.setattr(senders_of_absence_rule, "MOST_ROWS", 2)
    cut_short = survey()
    assert not cut_short["complete"]
    assert 2 == cut_short["watched"]["count"]
    assert ["slow"] == hosts_in(cut_short["watched"])


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_a_group_that_had_stopped_is_a_warning_until_it_returns_or_is_retired(api, monkeypatch):
    beat(api, well=1, returning=50, gone=60, dead=72)
    assert "host=dead (last seen " in api("PUT", "/a", ABSENCE).json["warning"]
    api.evaluator.rules = [RuleReport(name="a")]

    beat(api, returning=0)
    assert "hint" not in api("POST", "/a/retire", {"group": {"host": "gone"}}).json
    later_ms = ids.now_ms() + 30 * 24 * HOUR_MS
    monkeypatch.setattr(ids, "now_ms", lambda: later_ms)

    shown = api("GET", "/a").json
    assert ["dead"] == hosts_in(shown["stopped"])
    assert "host=dead" in shown["warning"]
    minimal = {"Authorization": "Bearer root", "Prefer": "return=minimal"}
    assert "warning" not in api.http.simulate_get("/v1/alerts/a", headers=minimal).json


@pytest.mark.slow
def test_a_search_that_is_cut_short_calls_no_healthy_group_stopped(api, monkeypatch):
    beat(api, a=72)
    beat(api, a=2, b=2.1, c=2.2)
    monkeypatch.setattr(senders_of_absence_rule, "MOST_ROWS", 2)

    assert api("PUT", "/a", ABSENCE).json["warning"].startswith("The search for stopped groups was cut short")


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_a_group_that_fires_stays_watched_when_its_rule_changes(api):
    beat(api, dead=72)
    api("PUT", "/a", ABSENCE)
    api.evaluator.rules = [RuleReport(name="a", firing=1, groups=(FiringGroup(group=("dead",)),))]
    changed = ABSENCE | {"query": "alive OR well"}

    assert ["dead"] == hosts_in(api("POST", "/a/preview", changed).json["senders"]["watched"])
    assert "warning" not in api("PUT", "/a", changed).json


@pytest.mark.slow
def test_a_longer_absence_looks_for_groups_again(api):
    api("PUT", "/a", ABSENCE | {"absent": "5m"})
    api("PUT", "/a", ABSENCE)

    assert api.entries()["a"].revision


@pytest.mark.slow
@pytest.mark.parametrize(("hours_ago", "warning"), [(1, ""), (72, "Already overdue"), (999, "Nothing has matched")])
@pytest.mark.usefixtures("_few_ranges")
def test_a_new_absence_without_groups_warns_if_its_job_has_stopped(api, hours_ago, warning):
    beat(api, job=hours_ago)
    api("PUT", "/a", ABSENCE | {"by": None})

    shown = api("GET", "/a").json.get("warning", "")

    assert shown.startswith(warning)
    assert bool(shown) == bool(warning)


@pytest.mark.slow
def test_a_retirement_is_listed_for_a_week(api, monkeypatch):
    api("PUT", "/hosts", {"query": "alive", "notify": ["ops"], "absent": "1h", "by": "host"})
    api("POST", "/hosts/retire", {"group": {"host": "old"}})
    later_ms = ids.now_ms() + 8 * 24 * HOUR_MS
    monkeypatch.setattr(ids, "now_ms", lambda: later_ms)
    api("POST", "/hosts/retire", {"group": {"host": "new"}})

    assert [{"host": "new"}] == [row["group"] for row in api("GET", "/hosts").json["retired_groups"]]


def test_a_rule_names_who_changed_and_who_muted_it(api):
    rule = {"query": "login", "notify": ["ops"], "topic": "audit"}
    api("PUT", "/logins", rule, user="auditor")
    api("PUT", "/logins", rule)
    muted = api("POST", "/logins/mute", {"for": "1h"}).json

    assert "auditor" == muted["changed_by"]
    assert "root" == muted["muted_by"]
    assert "root" == api("PUT", "/logins", rule | {"query": "logout"}).json["changed_by"]


@pytest.mark.parametrize("topic", ["audit", "default"])
@pytest.mark.usefixtures("_few_ranges")
def test_readers_of_its_topics_learn_who_muted_or_retired_a_group_and_who_removed_a_rule(api, topic):
    rule = {"query": "login", "notify": ["ops"], "topic": topic, "absent": "1h", "by": "host"}
    for name in ("/kept", "/removed"):
        api("PUT", name, rule)
    api("POST", "/kept/mute", {"for": "1h", "group": {"host": "a"}})
    api("POST", "/kept/retire", {"group": {"host": "b"}})
    api("PUT", "/kept", rule | {"topic": "audit"})
    api("DELETE", "/removed")

    kept, removed = (api("GET", name, user="auditor").json for name in ("/kept", "/removed"))

    authors = ["root"] if topic == "audit" else []
    assert authors == [row["muted_by"] for row in kept["muted_groups"]]
    assert authors == [row["retired_by"] for row in kept.get("retired_groups", [])]
    assert bool(authors) == ("root removed it" in removed["detail"])


@pytest.mark.parametrize(
    "rule",
    [
        {"query": "upstream_time>1"},
        {"query": "upstream_time>1", "above": 3, "window": "1m"},
        {"query": "| stats count() if (upstream_time>1) as slow | where slow>0", "window": "1m"},
        {"query": "> | math upstream_time * 1000 as ms | where ms>1000"},
    ],
)
def test_a_rule_warns_of_recent_values_that_it_cannot_compare(api, rule):
    api("PUT", "/a", rule | {"notify": "ops"})
    assert "warning" not in api("GET", "/a").json

    api.system.store([Message(ids.first_id(ids.now_ms()), "retried", '{"upstream_time":"3.000, 0.020"}')])

    assert '"3.000, 0.020"' in api("GET", "/a").json["warning"]


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_a_preview_warns_of_values_that_its_table_skips(api):
    api.system.store([Message(ids.first_id(ids.now_ms() - HOUR_MS), "retried", '{"upstream_time":"3.000, 0.020"}')])

    preview = api("POST", "/a/preview", {"query": "| stats max(upstream_time) as m | where m>1", "window": "1m"}).json

    assert "The column m skips values" in preview["warning"]


@pytest.mark.slow
def test_a_rule_warns_of_a_field_that_no_recent_message_has(api):
    api("PUT", "/a", {"query": "| stats max(upstram_time) as m | where m>1", "window": "1m", "notify": "ops"})
    assert "warning" not in api("GET", "/a").json

    api.system.store([Message(ids.first_id(ids.now_ms()), "served", '{"upstream_time":2}')])

    assert "field upstram_time" in api("GET", "/a").json["warning"]


def test_a_removed_rule_leaves_room_for_another(api, monkeypatch):
    monkeypatch.setattr(handlers, "MOST_RULES", 1)
    api("PUT", "/a", RULE)
    api("DELETE", "/a")
    assert 201 == api("PUT", "/b", RULE).status_code


def test_only_other_groups_that_are_still_muted_count_for_the_limit(api, monkeypatch):
    def mute(host, duration):
        return api("POST", "/a/mute", {"for": duration, "group": {"host": host}}).status_code

    monkeypatch.setattr(handlers, "MOST_MUTES", 1)
    api("PUT", "/a", RULE | {"by": "host"})
    assert 200 == mute("first", "1h")
    assert 200 == mute("first", "2h")
    assert 400 == mute("second", "1h")
    assert 200 == mute("second", "0s")
    assert 200 == mute("first", "0s")
    assert 200 == mute("second", "1h")


def test_a_mute_warns_of_a_typo_only_if_its_group_certainly_does_not_fire(api):
    def has_hint(host, duration="1h", firing=1):
        api.evaluator.rules = [RuleReport(name="a", firing=firing, groups=(FiringGroup(group=("web",), since_ms=1),))]
        return "hint" in api("POST", "/a/mute", {"for": duration, "group": {"host": host}}).json

    api("PUT", "/a", RULE | {"by": "host"})
    assert has_hint("Web")
    assert not has_hint("web")
    assert not has_hint("Web", "0s")
    assert not has_hint("unlisted", firing=2)


def test_the_groups_of_an_earlier_revision_are_not_shown(api):
    def groups(revision):
        firing = (FiringGroup(group=("web",), since_ms=1),)
        api.evaluator.rules = [RuleReport(name="a", firing=1, groups=firing, revision=revision)]
        return api("GET", "/a").json["groups"]

    api("PUT", "/a", RULE | {"by": "host"})
    earlier = api.entries()["a"].revision
    api("PUT", "/a", RULE | {"by": "customer"})
    assert [] == groups(earlier)
    assert 1 == len(groups(api.entries()["a"].revision))


def test_a_test_is_sent_once_when_the_evaluator_has_read_the_rule(system, monkeypatch):
    evaluator = ScriptedEvaluator(system, "other")
    monkeypatch.setattr(system.scheduler, "sleep", lambda _s: evaluator.rules.append(RuleReport(name="a")))
    assert evaluator.deliveries == alerts.send_test(system.client, "a")
    assert 2 == len(evaluator.rules)
    assert ["a"] == evaluator.tested


def test_a_watch_starts_at_the_last_revision_unless_some_firing_groups_are_not_listed():
    entry = RuleEntry(
        name="a", version="", rule=None, origin=ids.first_id(1), revision=ids.first_id(3), by_changed_ms=2
    )
    assert 3 == WatchFacts.of(entry, RuleReport(name="a"), {}).start_ms
    assert 2 == WatchFacts.of(entry, RuleReport(name="a", firing=1), {}).start_ms


def test_a_group_is_retired_until_it_has_a_later_match():
    watch = WatchFacts(0, set(), {("web",): Retirement("a", "", "", ("web",), "", 5)})
    assert watch.is_retired(("web",), 5)
    assert not watch.is_retired(("web",), 6)
    assert not watch.is_retired(("db",), 5)


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_a_preview_lists_the_latest_firings_in_order_and_counts_all(api, monkeypatch):
    monkeypatch.setattr(preview, "LISTED_FIRINGS", 2)
    now_ms = ids.now_ms()
    api.system.store(
        [Message(ids.first_id(now_ms - hours * HOUR_MS), "ERROR", f'{{"h":{hours}}}') for hours in (1, 2, 3)]
    )
    answer = api("POST", "/a/preview", RULE | {"by": "h"}).json
    assert ["2", "1"] == [firing["group"]["h"] for firing in answer["firings"]]
    assert 3 == answer["notifications"]


def test_a_dry_run_says_what_would_change_and_stores_nothing(api):
    assert "created" == api("PUT", "/a?dry_run=true", RULE).json["change"]
    assert 400 == api("PUT", "/a?dry_run=yes", RULE).status_code
    assert {} == api.entries()


@pytest.mark.slow
def test_a_preview_reports_a_flood_of_new_kinds_once(api, monkeypatch):
    monkeypatch.setattr(new_message_kinds_preview, "FLOOD_KINDS", 1)
    time_ms = ids.now_ms() - HOUR_MS
    message_ids = ids.first_id(time_ms), ids.last_id(time_ms)
    api.system.store([*map(Message, message_ids, ("ERROR disk full", "ERROR the fan has stopped turning"))])
    (firing,) = api("POST", "/a/preview", RULE | {"new": "1d"}).json["firings"]
    assert {"new_kinds": 2} == firing["values"]


@pytest.mark.slow
@pytest.mark.parametrize("stages", ["| where n>0", "| sort n desc | limit 1"])
def test_the_preview_of_a_table_computes_each_window_by_itself(api, monkeypatch, stages):
    """Also where `limit` would keep only one row of windows that share a scan."""
    monkeypatch.setattr(preview, "DAY_MS", 6 * HOUR_MS)
    hour_ms = ids.now_ms() // HOUR_MS * HOUR_MS
    ages = {"a": 4, "b": 3}
    api.system.store(
        [Message(ids.first_id(hour_ms - ages[host] * HOUR_MS), "x", f'{{"host":"{host}"}}') for host in ages]
    )
    rule = RULE | {"query": f"x | stats count() as n by host {stages}", "window": "1h"}
    firings = api("POST", "/a/preview", rule).json["firings"]
    assert [{"host": "a"}, {"host": "b"}] == [firing["group"] for firing in firings]
    assert ids.text_of_ms(hour_ms - 3 * HOUR_MS) == firings[0]["from"]


@pytest.mark.slow
def test_a_rule_shows_the_caveats_of_its_last_window_and_the_range_of_a_notification(api):
    api("PUT", "/a", ABSENCE)
    caveats = RuleCaveats(warning="It skips values.", skipped={"m": 2}, approximate=("p",), unmatched=3)
    sent = Notification(id="n", rule="a", kind=RuleKind.ANY, occasion=Occasion.FIRING, made_ms=3, from_ms=1, to_ms=2)
    history = (Notified(notification=sent, deliveries=()),)
    api.evaluator.rules = [RuleReport(name="a", caveats=caveats, history=history, last_fired_ms=4, missed_ms=5)]
    shown = api("GET", "/a").json

    assert "It skips values." == shown["warning"]
    assert {"m": 2} == shown["skipped"]
    assert ["p"] == shown["approximate"]
    assert 3 == shown["unmatched"]
    assert ids.text_of_ms(1) == shown["history"][0]["from"]
    assert ids.text_of_ms(2) == shown["history"][0]["to"]
    assert ids.text_of_ms(4) == shown["last_fired"]
    assert ids.text_of_ms(5) == shown["missed"]


@pytest.mark.usefixtures("_few_ranges")
def test_a_limited_token_can_neither_see_nor_use_a_rule_with_one_topic_too_many(api):
    beat(api, secret=0)
    api("PUT", "/a", ABSENCE | {"topic": "audit,payroll"})
    api.evaluator.rules = [RuleReport(name="a", firing=1, groups=(FiringGroup(group=("dead",)),))]
    api.system.store([Message(ids.first_id(ids.now_ms() - 72 * HOUR_MS), "alive", '{"host":"dead"}', topic="audit")])
    requests = [("GET", "", None), ("DELETE", "", None), ("POST", "/test", None), ("POST", "/mute", {"for": "1h"})]
    for method, path, body in [*requests, ("POST", "/retire", {"group": {"host": "dead"}})]:
        assert 404 == api(method, f"/a{path}", body, "auditor").status_code, path

    watched = api("POST", "/a/preview", ABSENCE, "auditor").json["senders"]["watched"]
    assert [] == hosts_in(watched), "neither another topic nor the state of the hidden rule shows"


def test_a_rule_for_any_match_has_no_group_to_retire(api):
    api("PUT", "/a", RULE | {"by": "host"})

    assert 400 == api("POST", "/a/retire", {"group": {"host": "a"}}).status_code


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_a_dry_run_does_not_warn_of_a_group_that_fires(api):
    beat(api, dead=72)
    api("PUT", "/a", ABSENCE)
    api.evaluator.rules = [RuleReport(name="a", firing=1, groups=(FiringGroup(group=("dead",)),))]

    assert "warning" not in api("PUT", "/a?dry_run=true", ABSENCE | {"query": "alive OR well"}).json


@pytest.mark.slow
@pytest.mark.usefixtures("_few_ranges")
def test_the_preview_of_an_absence_leaves_out_a_retired_group_and_allows_for_the_delay(api):
    beat(api, gone=1, late=27)
    api("PUT", "/a", ABSENCE | {"delay": "2h"})
    api("POST", "/a/retire", {"group": {"host": "gone"}})
    (sender,) = api("POST", "/a/preview", ABSENCE | {"delay": "2h"}).json["senders"]["watched"]["groups"]

    assert {"host": "late"} == sender["group"]
    assert not sender["overdue"]


@pytest.mark.usefixtures("_few_ranges")
def test_a_job_without_groups_is_watched_however_overdue_and_is_no_warning_once_it_fires(api):
    beat(api, job=72)
    whole = ABSENCE | {"by": None}
    (sender,) = api("POST", "/a/preview", whole).json["senders"]["watched"]["groups"]
    assert sender["overdue"]

    api("PUT", "/a", whole)
    api.evaluator.rules = [RuleReport(name="a", firing=1, groups=(FiringGroup(group=()),))]
    assert "warning" not in api("GET", "/a").json


def test_a_warning_names_three_stopped_groups_and_counts_the_others(api):
    beat(api, a=70, b=71, c=72, d=73, e=74)

    assert "and 2 more" in api("PUT", "/a", ABSENCE).json["warning"]


def test_a_rule_warns_only_of_the_values_in_its_topics(api):
    api("PUT", "/a", {"query": "took>1", "notify": "ops", "topic": "audit"})
    api.system.store([Message(ids.first_id(ids.now_ms()), "retried", '{"took":"3.0, 0.2"}')])

    assert "warning" not in api("GET", "/a").json


@pytest.mark.slow
def test_a_preview_that_has_no_time_says_that_it_is_incomplete(api, monkeypatch):
    api.system.store([Message(ids.first_id(ids.now_ms() - HOUR_MS), "ERROR disk full")])
    monkeypatch.setattr(new_message_kinds_preview, "COMPARING_S", -1)
    assert "had no time" in api("POST", "/a/preview", RULE | {"new": "1d"}).json["warning"]

    monkeypatch.setattr(preview, "PREVIEW_S", -1)
    assert "read back only" in api("POST", "/a/preview", RULE | {"new": "1d"}).json["warning"]
    answer = api("POST", "/a/preview", RULE | {"absent": "1h"}).json
    assert answer["approximate"]
    assert answer["from"] == answer["to"]
    assert 0 == answer["notifications"]


def test_a_preview_leaves_out_a_notification_whose_cooldown_has_not_ended(api):
    api.system.store([Message(ids.first_id(ids.now_ms() - hours * HOUR_MS), "x") for hours in (1, 2)])
    answer = api("POST", "/a/preview", {"query": "x", "above": 0, "window": "1m", "cooldown": "3h"}).json

    assert 1 == answer["notifications"]
    assert answer["approximate"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "stages",
    [
        "stats count() as n by host | where n>1 | stats count() as busy | where busy=0",
        "stats max(@time) as last | where now() - last > 30m",
        "stats rate() as r | where r>0.0002",
    ],
)
def test_the_preview_of_a_table_gives_each_window_its_own_end_length_and_empty_row(api, monkeypatch, stages):
    hour_ms = ids.now_ms() // HOUR_MS * HOUR_MS
    monkeypatch.setattr(ids, "now_ms", lambda: hour_ms)
    monkeypatch.setattr(preview, "DAY_MS", 3 * HOUR_MS)
    api.system.store([Message(ids.first_id(hour_ms - age * HOUR_MS), "x", '{"host":"a"}') for age in (1, 2, 3, 4)])
    (firing,) = api("POST", "/a/preview", {"query": f"x | {stages}", "window": "1h"}).json["firings"]

    assert ids.text_of_ms(hour_ms - 3 * HOUR_MS) == firing["from"]
    assert firing["to"] is None


def test_every_route_refuses_an_unknown_parameter_and_a_preview_an_unknown_destination(api):
    for method, path in [("GET", ""), ("GET", "/a"), ("PUT", "/a"), ("POST", "/a/preview")]:
        assert 400 == api(method, f"{path}?dryrun=true", RULE).status_code, path
    assert 400 == api("POST", "/a/preview", RULE | {"notify": "opps"}).status_code


def test_a_plain_rule_has_no_optional_members(api):
    api("PUT", "/a", RULE)

    assert not api("GET", "/a").json.keys() & {"retired_groups", "stopped", "warning", "hint"}


def test_without_tokens_a_removed_rule_is_just_missing(system):
    http = system.http(destinations=DESTINATIONS)
    http.simulate_put("/v1/alerts/a", json=RULE)
    http.simulate_delete("/v1/alerts/a")

    missing = http.simulate_get("/v1/alerts/a")
    assert 404 == missing.status_code
    assert "removed" not in missing.text
    assert 404 == http.simulate_get("/v1/alerts/never").status_code


def test_the_same_query_changes_a_rule_if_it_has_come_to_mean_something_else(api):
    api("PUT", "/a", RULE)
    entry = api.entries()["a"]
    outdated = replace(entry, version=next_version(entry), rule=replace(entry.rule, search=NO_SEARCH))
    replicated_objects.write(api.system.client, RULES, outdated, Timing())

    assert "changed" == api("PUT", "/a", RULE).json["change"]
    assert entry.rule.search == api.entries()["a"].rule.search


@pytest.mark.slow
def test_a_retirement_warns_of_a_typo_only_if_its_group_is_not_among_those_that_fire(api):
    api.system.store([Message(ids.first_id(ids.now_ms() - 72 * HOUR_MS), "ERROR", '{"host":"old"}')])
    api("PUT", "/a", RULE | {"above": 0, "window": "1m", "by": "host"})
    api.evaluator.rules = [
        RuleReport(name="a", firing=2, groups=(FiringGroup(group=("a",)), FiringGroup(group=("b",))))
    ]

    assert "hint" not in api("POST", "/a/retire", {"group": {"host": "b"}}).json
    assert "hint" in api("POST", "/a/retire", {"group": {"host": "old"}}).json


def test_a_rule_is_shown_although_the_search_for_its_warnings_fails(api, monkeypatch):
    api("PUT", "/a", {"query": "| stats max(took) as m", "window": "1m", "notify": "ops"})
    for error in (UnavailableError(MESSAGES, "down"), CostlyQueryError("slow")):
        monkeypatch.setattr(advisor, "DividedScan", Mock(side_effect=error))

        assert 200 == api("GET", "/a").status_code


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        pytest.param("staus>=500", "status>=500", marks=pytest.mark.slow),
        ("zebra=1", None),
    ],
)
def test_a_mistaken_rule_has_a_warning_everywhere_until_it_matches(api, monkeypatch, typed, meant):
    monkeypatch.setattr("facade.query.advisor.field_and_value_lookups.CHECK_S", float("inf"))

    def shown():
        rule = RULE | {"query": typed}
        stored = [api("PUT", path, rule).json for path in ("/a?dry_run=true", "/a")]
        return [*stored, api("GET", "/a").json, *api("GET").json["alerts"]]

    message = {"msg": "failed", "fields": {"status": 502}}
    api.http.simulate_post("/v1/messages", json=message, headers={"Authorization": "Bearer root"})
    for alert in shown():
        assert typed == alert["query"]
        assert meant == alert.get("suggestion")
        assert (meant or "zebra") in alert["warning"]

    api.evaluator.rules = [RuleReport(name="a", last_matched_ms=4, revision=api.entries()["a"].revision)]
    for alert in shown():
        assert ids.text_of_ms(4) == alert["last_matched"]
        assert "warning" not in alert


@pytest.mark.parametrize("query", ["user not in sudoers", "could not connect"])
def test_a_rule_that_waits_for_a_sentence_has_no_warning(api, query):
    assert "warning" not in api("PUT", "/a", RULE | {"query": query}).json


def test_saving_a_sound_rule_does_not_ask_whether_the_log_is_empty(api, monkeypatch):
    searches = []
    finds = StoredLog.finds
    monkeypatch.setattr(StoredLog, "finds", lambda log, search: searches.append(search) or finds(log, search))

    assert api("PUT", "/a", RULE | {"query": "declined"}).status_code == 201
    assert "*" not in searches

    # In an empty log, an unknown field is not a mistake.
    assert "warning" not in api("PUT", "/b", RULE | {"query": "zebra=1"}).json
    assert "*" in searches


def test_the_list_checks_a_rule_that_another_facade_has_stored(api):
    api.http.simulate_post("/v1/messages", json={"msg": "a", "status": 502}, headers={"Authorization": "Bearer root"})
    api("PUT", "/a", RULE | {"query": "status=5xx"})
    other = api.system.http(destinations=DESTINATIONS)

    assert "warning" not in other.simulate_get("/v1/alerts", headers={"Prefer": "return=minimal"}).json["alerts"][0]
    assert "status=5*" == other.simulate_get("/v1/alerts").json["alerts"][0]["suggestion"]


def test_a_digest_needs_no_query_and_its_preview_stays_within_its_topics(api):
    for hours, topic in enumerate(("audit", "payroll"), 1):
        times_ms = range(ids.now_ms() - hours * HOUR_MS, ids.now_ms())[:20]
        api.system.store([Message(ids.first_id(times_ms[0] - 20 * HOUR_MS), "started", topic=topic)])
        api.system.store(
            [Message(ids.first_id(ms), f"{topic} failed", '{"level":"error"}', topic=topic) for ms in times_ms]
        )
    body = {"changes": "8:00", "notify": "ops"}

    made = api("PUT", "/digest", body, "auditor").json
    assert made.items() >= {"changes": "08:00", "tz": "UTC", "query": "", "topic": ["audit"]}.items()
    assert "08:00" == api("POST", "/digest/mute", {"for": "1h"}).json["changes"]
    for user, topic in (("auditor", None), ("root", "audit")):
        shown = api("POST", "/digest/preview", body | {"topic": topic}, user).json
        assert ["audit failed"] == [firing["values"]["title"] for firing in shown["firings"]]


def test_an_invalid_digest_is_refused(api, monkeypatch):
    monkeypatch.setitem(DESTINATIONS, "oncall", "pagerduty")
    mistakes = {
        "is a pager": {"notify": "ops,oncall"},
        "time of day": {"changes": "24:00"},
        "time zone": {"tz": "Mars/Olympus"},
        "without by": {"by": "host"},
        "without new": {"new": "1d"},
        "without stats": {"query": "| stats count()"},
        "needs a query": {"changes": None},
        "needs changes": {"changes": None, "query": "x", "tz": "UTC"},
    }
    for reason, members in mistakes.items():
        response = api("PUT", "/digest", {"changes": "08:00", "notify": "ops"} | members)
        assert 400 == response.status_code
        assert reason in response.text


def test_the_rule_hosts_of_setup_ignores_the_warnings_of_applications(api):
    def store(minutes_ago, text, level, **fields):
        fields |= {"level": level, "cluster_host": "10.0.0.2:5000"}
        api.system.store([Message(ids.first_id(ids.now_ms() - minutes_ago * MINUTE_MS), text, json.dumps(fields))])

    rule = RULE | {"query": shlex.split(CLUSTER_RULES["hosts"])[0]}
    store(4, "this host is in a cluster", "info")
    store(3, "slow shard", "warning")

    assert 201 == api("PUT", "/hosts", rule).status_code
    assert "warning" not in api("GET", "/hosts").json
    assert 0 == api("POST", "/hosts/preview", rule).json["matches"]

    store(2, "a host of the cluster is down", "warning")
    store(1, "{}", "warning", event="a host of the cluster is down")
    assert 2 == api("POST", "/hosts/preview", rule).json["matches"]
