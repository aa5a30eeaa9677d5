"""Tests of stored_rule_entries and views: what a change of a rule keeps, and what a response shows of it."""

from types import SimpleNamespace

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import AlertReport, Notified, RuleReport
from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import GroupMute, Retirement, Rule, RuleKind
from common.protocol.search import NO_SEARCH
from facade.alerts import response_builders, stored_rule_entries

RULE = Rule(name="r", query="", search=NO_SEARCH, notify=("ops",), by=("host",), absent_ms=60_000)
MADE, CHANGED = ids.first_id(1_000), ids.first_id(2_000)
ENTRY = stored_rule_entries.with_rule(None, RULE, MADE, "start", 1_000)
FUTURE_MS = 4_000_000_000_000


def changed(old=ENTRY, **options):
    return stored_rule_entries.with_rule(old, replace(old.rule, **options), CHANGED, "later", 2_000)


def shown(entry=ENTRY, topics=None, mutes=None, problem="", **state):
    request = SimpleNamespace(context=SimpleNamespace(topics=topics))
    report = AlertReport(node="n", is_evaluating=True, rules=(RuleReport(name="r", **state),), problem=problem)
    return response_builders.alert_in_detail(request, entry, RULE, mutes or {}, report)


@pytest.mark.parametrize("options", [{"notify": ("mail",)}, {"cooldown_ms": 5}, {"absent_ms": 30_000}])
def test_a_change_that_watches_the_same_keeps_the_revision_and_the_mute(options):
    entry = changed(stored_rule_entries.with_mute(ENTRY, 500, 1_000), **options)
    assert ENTRY.revision == entry.revision
    assert 0 == entry.by_changed_ms
    assert 1_500 == entry.muted_until_ms


@pytest.mark.parametrize("options", [{"topics": ("web",)}, {"by": ("app",)}, {"absent_ms": 90_000}])
def test_a_change_of_what_a_rule_watches_is_a_revision_from_the_present_position(options):
    entry = changed(**options)
    assert CHANGED == entry.revision
    assert "later" == entry.changed_at
    assert MADE == entry.origin
    assert (2_000 if "by" in options else 0) == entry.by_changed_ms


def test_a_longer_absence_without_groups_is_no_revision():
    whole = stored_rule_entries.with_rule(None, replace(RULE, by=()), MADE, "start", 1_000)
    assert whole.revision == changed(whole, absent_ms=90_000).revision


def test_a_removed_rule_starts_afresh():
    removed = replace(ENTRY, rule=None, muted_until_ms=5)
    entry = stored_rule_entries.with_rule(removed, RULE, CHANGED, "later", 2_000)
    assert CHANGED == entry.origin
    assert "later" == entry.position
    assert 0 == entry.muted_until_ms


def test_a_mute_hides_the_state_only_until_it_ends():
    assert "muted" == shown(replace(ENTRY, muted_until_ms=FUTURE_MS), firing=1).state
    expired = shown(replace(ENTRY, muted_until_ms=1, muted_by="ada"), firing=1)
    assert "firing" == expired.state
    assert expired.muted_until is None
    assert expired.muted_by is UNSET


def test_only_the_groups_that_are_still_muted_are_listed():
    mutes = {
        (host,): GroupMute("r", MADE, "", (host,), MADE, until_ms)
        for host, until_ms in {"a": 1, "b": FUTURE_MS}.items()
    }
    assert [{"host": "b"}] == [mute.group for mute in shown(mutes=mutes).muted_groups]


def test_the_error_of_a_rule_precedes_the_problem_of_its_evaluator():
    assert "own" == shown(problem="general", error="own").error
    assert "general" == shown(problem="general").error


def test_a_limited_token_sees_no_counts_of_other_topics():
    state = {"behind": 9, "pending": 3, "hidden_pending": 1, "failed": 5, "hidden_failed": 4}
    limited = shown(topics=("web",), **state)
    assert 0 == limited.behind
    assert 2 == limited.pending
    assert 1 == limited.failed
    assert 9 == shown(**state).behind


@pytest.mark.parametrize(
    ("state", "is_shown"),
    [
        ({"pending": 2, "hidden_pending": 2}, False),
        ({"pending": 2, "hidden_pending": 1}, True),
        ({"failed": 2, "hidden_failed": 2}, False),
        ({"failed": 2, "hidden_failed": 1}, True),
        ({"pending": 1, "failed": 2, "hidden_failed": 2}, True),
        ({"pending": 2, "hidden_pending": 2, "is_broken": True}, True),
        ({}, True),
    ],
)
def test_a_limited_token_sees_an_error_unless_it_can_only_be_about_hidden_deliveries(state, is_shown):
    assert ("refused" if is_shown else None) == shown(topics=("web",), error="refused", **state).error


def test_a_change_stores_its_rule_under_a_new_version():
    entry = changed(cooldown_ms=5)
    assert 5 == entry.rule.cooldown_ms
    assert CHANGED == entry.version


@pytest.mark.parametrize(("duration_ms", "until_ms"), [(500, 1_500), (0, 0)])
def test_an_ended_mute_has_no_time_that_a_slow_clock_could_still_await(duration_ms, until_ms):
    assert until_ms == stored_rule_entries.with_mute(ENTRY, duration_ms, 1_000).muted_until_ms
    assert until_ms == stored_rule_entries.group_mute(ENTRY, ("a",), None, duration_ms, 1_000).until_ms


@pytest.mark.parametrize("author", ["ada", ""])
def test_authors_are_shown_only_if_there_are_any(author):
    entry = replace(stored_rule_entries.with_author(ENTRY, author, 7), muted_until_ms=FUTURE_MS, muted_by=author)
    alert = shown(entry, mutes={("a",): GroupMute("r", MADE, "", ("a",), MADE, FUTURE_MS, author)})
    request = SimpleNamespace(context=SimpleNamespace(topics=None))
    [retired] = response_builders.retired_groups(
        request, RULE, {("a",): Retirement("r", MADE, "", ("a",), MADE, FUTURE_MS, author)}
    )

    expected = author or UNSET
    assert expected == alert.changed_by
    assert expected == alert.muted_by
    assert expected == alert.muted_groups[0].muted_by
    assert expected == retired.retired_by
    assert (ids.text_of_ms(7) if author else UNSET) == alert.changed


@pytest.mark.parametrize("member", ["warning", "skipped", "approximate", "unmatched"])
def test_a_rule_without_caveats_omits_them(member):
    assert getattr(shown(), member) is UNSET


def test_a_rule_gets_only_its_own_state():
    report = AlertReport(node="n", is_evaluating=True, rules=(RuleReport(name="other"), RuleReport(name="r")))
    assert "r" == response_builders.state_of(report, "r").name
    assert response_builders.state_of(report, "new") is None


def test_a_notification_without_a_range_is_about_the_time_when_it_was_made():
    sent = Notification(id="n", rule="r", kind=RuleKind.ANY, occasion=Occasion.FIRING, made_ms=3)
    [notification] = shown(history=(Notified(notification=sent, deliveries=()),)).history
    assert ids.text_of_ms(3) == notification.since
    assert ids.text_of_ms(3) == notification.until


def test_a_mute_is_over_at_its_end(monkeypatch):
    monkeypatch.setattr(ids, "now_ms", lambda: 5)
    alert = shown(replace(ENTRY, muted_until_ms=5), mutes={("a",): GroupMute("r", MADE, "", ("a",), MADE, 5)})
    assert "ok" == alert.state
    assert [] == alert.muted_groups
