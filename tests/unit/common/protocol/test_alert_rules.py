"""Tests of common.alerts.rules: what follows from the options of a rule."""

import pytest
from msgspec.structs import replace

from common.alerts.rules import (
    OVERDUE_LOOKBACK_MS,
    WATCH_GRACE_MS,
    WATCH_LOOKBACK_MS,
    GroupMute,
    Retirement,
    Rule,
    RuleEntry,
    first_absence_ms,
    watched_since_ms,
)
from common.protocol.search import Search

RULE = Rule(name="errors", query="", search=Search(), notify=("ops",), above=0, window_ms=50)


@pytest.mark.parametrize(("every_ms", "reach_ms"), [(0, 50), (10, 50), (20, 60)])
def test_a_window_reaches_over_whole_steps(every_ms, reach_ms):
    assert reach_ms == replace(RULE, every_ms=every_ms).reach_ms


@pytest.mark.parametrize(
    "change",
    [
        {"above": 1},
        {"above": None},
        {"window_ms": 60},
        {"every_ms": 10},
        {"by": ("host",)},
        {"topics": ("a",)},
        {"plan": "[]"},
    ],
)
def test_a_rule_watches_something_else_if_it_reads_or_counts_otherwise(change):
    assert RULE.watched != replace(RULE, **change).watched


def test_a_change_of_the_notifications_does_not_change_what_a_rule_watches():
    assert RULE.watched == replace(RULE, notify=("others",), cooldown_ms=5, remind_ms=5, severity="info").watched


def test_a_new_absence_rule_looks_back_for_its_duration_within_limits():
    rule = replace(RULE, window_ms=0, absent_ms=1_000, delay_ms=10)
    assert -1_010 - OVERDUE_LOOKBACK_MS == watched_since_ms(rule, 0)
    assert -1_010 - WATCH_GRACE_MS == watched_since_ms(replace(rule, by=("host",)), 0)
    assert 1_000 == first_absence_ms(rule, 0)
    yearly = replace(rule, by=("host",), absent_ms=10 * WATCH_LOOKBACK_MS)
    assert -10 - WATCH_LOOKBACK_MS - WATCH_GRACE_MS == watched_since_ms(yearly, 0)
    assert WATCH_GRACE_MS == first_absence_ms(yearly, 0)


def test_a_rule_watches_something_else_with_another_search_or_another_memory_of_kinds():
    assert RULE.watched != replace(RULE, search=Search("a")).watched
    assert replace(RULE, new_ms=1).watched != replace(RULE, new_ms=2).watched
    assert replace(RULE, window_ms=0).watched != replace(RULE, window_ms=0, absent_ms=1).watched


def test_the_entries_of_a_group_end_with_its_rule_or_its_dimensions_and_a_mute_also_with_its_topics():
    entry = RuleEntry(name="errors", version="1", rule=RULE, origin="1")
    moved = replace(entry, rule=replace(RULE, topics=("audit",)))

    for kind in (GroupMute, Retirement):
        assert kind.scope_of(entry) == kind.scope_of(replace(entry, version="2"))
        assert kind.scope_of(entry) != kind.scope_of(replace(entry, origin="2"))
        assert kind.scope_of(entry) != kind.scope_of(replace(entry, by_changed_ms=1))
    assert GroupMute.scope_of(entry) != GroupMute.scope_of(moved)
    assert Retirement.scope_of(entry) == Retirement.scope_of(moved)


@pytest.mark.parametrize(
    ("options", "kind"),
    [({}, "any"), ({"new_ms": 5}, "new"), ({"absent_ms": 5}, "absent")],
)
def test_a_rule_without_a_window_has_the_kind_of_its_option_and_no_reach(options, kind):
    rule = replace(RULE, above=None, window_ms=0, **options)

    assert kind == rule.kind
    assert 0 == rule.reach_ms
