"""Tests of `/v1/alerts`."""

import json

import pytest
from msgspec.structs import replace

from common import ids
from common.client.object_kinds import RULES
from common.protocol.alert_rules import RuleKind
from common.protocol.alerts import Delivery, Notified, RuleReport
from common.protocol.content import Message
from common.protocol.notifications import Notification, Occasion
from common.protocol.search import NO_SEARCH
from common.security.tokens import Scope, Token, Tokens, digest_of
from common.telemetry.metrics import Timing
from facade.api.alerts import handlers, preview
from facade.auth.access import Access
from facade.client import objects
from scripts import tokens
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.facade import MESSAGES, MemorySystem

RULE = {"query": "level>=error", "notify": ["ops"]}
MINUTE_MS, HOUR_MS = 60_000, 3_600_000


class Api:
    """A facade in memory with the tokens `root`, `auditor` and `reader`; a call sends a request below /v1/alerts."""

    def __init__(self, folder):
        made = [
            Token("root", (Scope.ADMIN,), digest_of("root"), None),
            Token("auditor", (Scope.ADMIN,), digest_of("auditor"), ("audit",)),
            Token("reader", (Scope.READ,), digest_of("reader"), None),
        ]
        tokens.write(folder / "tokens.toml", made)
        self.system = MemorySystem()
        self.evaluator = ScriptedEvaluator(self.system)
        access = Access(Tokens(folder / "tokens.toml"))
        self.http = self.system.http(access=access, topics=("audit", "payroll"), destinations=DESTINATIONS)

    def __call__(self, method, path="", body=None, user="root"):
        """The response."""
        headers = {"Authorization": f"Bearer {user}"}
        return self.http.simulate_request(method, f"/v1/alerts{path}", json=body, headers=headers)

    def entries(self):
        """The last entry of each name."""
        return objects.read(self.system.client, RULES, Timing())


@pytest.fixture
def api(tmp_path):
    """A facade without rules."""
    yield (made := Api(tmp_path))
    made.system.scheduler.close()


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
    assert (200, "unchanged", first) == (same.status_code, same.json["change"], api.entries()["a"])
    assert ("changed", first) == (api("PUT", "/a?dry_run=true", RULE).json["change"], api.entries()["a"])

    api("PUT", "/a", RULE | {"above": 0, "window": "1h30m", "by": "host, @level"})
    shown = api("GET", "/a").json
    assert ["above", 0, "90m", ["host", "@level"]] == [shown[name] for name in ("kind", "above", "window", "by")]
    assert (first.origin, ["after"]) == (api.entries()["a"].origin, unread())
    changed = api.entries()["a"]
    api.system.store_message("changed")
    api("PUT", "/a", RULE | {"above": 0, "window": "90m", "by": "host, @level", "notify": "mail"})
    assert (changed.version, ["changed"]) == (api.entries()["a"].revision, unread("changed_at"))

    assert [204, 404, 404] == [api(method, "/a").status_code for method in ("DELETE", "DELETE", "GET")]
    assert [] == api("GET").json["alerts"]
    assert 201 == api("PUT", "/a", RULE).status_code
    assert ([], True) == (unread(), first.origin != api.entries()["a"].origin)


def test_a_change_replaces_the_entry_of_a_clock_that_is_ahead(api):
    """So does a mute, and a removal."""
    api("PUT", "/a", RULE)
    objects.write(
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
        patch.setattr(objects, "read", lambda *_: {"a": earlier})
        assert 200 == api("POST", "/a/mute", {"for": "2h"}).status_code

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
    ]
    for members, expected in mistakes:
        response = api("PUT", "/a", RULE | members)
        assert (400, True) == (response.status_code, expected in response.text), response.text
        assert "secret" not in response.text
    assert 400 == api("PUT", "/-a", RULE).status_code
    assert 400 == api("PUT", "/a?dry_run=yes", RULE).status_code
    assert 413 == api("PUT", "/a", RULE | {"query": "x" * 70_000}).status_code
    assert {} == api.entries()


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


def test_a_limited_token_sees_no_deliveries_about_earlier_topics(api):
    """It sees neither their number nor their error."""
    api("PUT", "/a", RULE | {"topic": "audit"})
    api.evaluator.rules = [RuleReport(name="a", pending=2, failed=3, hidden_pending=2, hidden_failed=1, error="503")]
    answers = api("GET", "/a").json, api("GET", "/a", user="auditor").json

    assert [(2, 3, "503"), (0, 2, None)] == [(rule["pending"], rule["failed"], rule["error"]) for rule in answers]


def test_a_rule_shows_what_the_evaluator_reports(api):
    """A limited token learns neither the traffic of other topics, nor the history from when the rule read those."""
    api("PUT", "/a", RULE | {"by": "host"})
    api("PUT", "/a", RULE | {"by": "host", "topic": "audit"})
    made_ms = ids.now_ms()  # after the change, from matches that were gathered before it
    sent = Notification(id="n", rule="a", kind=RuleKind.ANY, occasion=Occasion.FIRING, made_ms=made_ms, group=("h",))
    history = (Notified(notification=sent, deliveries=(Delivery(destination="ops", state="pending", error="503"),)),)
    assert 503 == api("POST", "/a/test").status_code
    api.evaluator.rules = [RuleReport(name="a", firing=1, behind=7, history=history)]

    alert, limited = (api("GET", "/a", user=user).json for user in ("root", "auditor"))
    (entry,) = alert["history"]
    assert ("firing", 7) == (alert["state"], alert["behind"])
    assert ({"host": "h"}, "503") == (entry["group"], entry["deliveries"][0]["error"])
    assert ([], 0) == (limited["history"], limited["behind"])
    assert (200, ["a"]) == (api("POST", "/a/test").status_code, api.evaluator.tested)
    own = Notified(notification=replace(sent, topics=("audit",), made_ms=1_000), deliveries=())
    api.evaluator.rules = [RuleReport(name="a", history=(own,))]
    assert 1 == len(api("GET", "/a", user="auditor").json["history"])
    api("PUT", "/a", RULE | {"by": "path"})
    assert {} == api("GET", "/a").json["history"][0]["group"]
    assert MESSAGES == api("GET").json["evaluator"]

    api.system.transport.kill(MESSAGES)
    listed = api("GET").json
    assert (None, "unknown") == (listed["evaluator"], listed["alerts"][0]["state"])
    assert listed["alerts"][0]["error"]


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
        assert (expected, 5) == (answer["notifications"], answer["matches"]), members
    assert 1 == api("POST", "/a/preview", {"query": "never", "absent": "1h"}).json["notifications"]
    assert 0 == api("POST", "/a/preview", {"query": "x", "topic": "audit"}).json["matches"]
    assert {} == api.entries()


def test_the_preview_warns_of_grouping_by_a_field_that_no_message_has(api):
    """Computed and extracted dimensions need no field, and a hint about the query comes first."""
    api.system.store([Message(ids.first_id(ids.now_ms() - MINUTE_MS), "took 5ms", '{"host":"a"}')])
    cases = [
        ({"by": ["host", "Host"]}, "No message has a field Host. Did you mean host? Grouping"),
        ({"by": "hots", "query": ""}, "No message has a field hots. Grouping"),
        ({"by": "@shape(path)"}, "No message has a field path."),
        ({"by": "host", "topic": "audit"}, "No message has a field host."),
        ({"by": "hots", "query": "app=web"}, "No message has a field app."),
        ({"by": ["host", "@level", "@topic", "@shape(msg)"]}, ""),
        ({"by": "ms", "query": 'took | extract "took <ms>ms"'}, ""),
    ]
    for members, expected in cases:
        response = api("POST", "/a/preview", {"query": "took"} | members)
        hint = response.json.get("hint", "")
        assert (200, bool(expected), True) == (response.status_code, bool(hint), hint.startswith(expected)), members


def test_a_preview_that_stops_early_says_how_far_it_came(api, monkeypatch):
    """One reply has at most 1,000 steps."""
    start_ms = ids.now_ms() - HOUR_MS
    api.system.store([Message(ids.first_id(start_ms + 1_000 * second), "x") for second in range(1_100)])
    monkeypatch.setattr(preview, "PREVIEW_S", 0.0)

    answer = api("POST", "/a/preview", {"query": "x", "above": 0, "window": "1s"}).json
    assert answer["approximate"]
    assert answer["to"] < ids.text_of_ms(start_ms + 1_100_000)
