"""Tests of facade.api.alerts.validation: the limits of a rule, and the form in which it is stored."""

import pytest

from common.errors import RequestError
from facade.api.alerts import validation
from facade.api.alerts.schema import AlertRequest

WINDOW = {"above": 0, "window": "5m"}


def rule(topics=None, **members):
    body = AlertRequest(**{"query": "failed", "notify": "ops"} | members)
    return validation.rule("r", body, topics, has_topics=True)


def test_equal_rules_are_stored_in_one_form():
    first = rule(("web", "db"), **WINDOW, every="5m", notify="ops, ops", severity="ERROR", labels={"b": 1, "a": True})
    assert first == rule(("db", "web"), above=0, window=300, severity="error", labels={"a": "true", "b": "1"})


@pytest.mark.parametrize(
    ("valid", "invalid"),
    [
        (WINDOW | {"every": "5m"}, {"every": "301s"}),
        ({"above": 0, "window": "1d", "every": "1m"}, {"every": "59s"}),
        ({"above": 0, "window": "1s"}, {"window": "999ms"}),
        (WINDOW, {"above": -1}),
        ({"absent": "366d"}, {"absent": "367d"}),
        ({"absent": "1h", "delay": "1m", "remind": "1h"}, {"lasting": "1m"}),
        ({"absent": "1h"}, {"every": "1m"}),
        ({"absent": "1h", "remind": "1h"}, {"absent": None}),
        ({"absent": "1h", "delay": "1m"}, {"absent": None}),
        ({"new": "1d", "cooldown": "1h"}, {"absent": "1h"}),
        ({"new": "1d", "by": "host"}, {"by": "@pattern"}),
        ({"by": "host", "labels": {"team": "a"}}, {"by": "team"}),
        ({"labels": {"team": "a" * 200}}, {"labels": {"team": "a" * 201}}),
        ({"labels": {"team": "a"}}, {"labels": {"team": "a\nb"}}),
        ({"labels": {"name": "a"}}, {"labels": {"alertname": "a"}}),
        ({"runbook": "https://wiki.example/a"}, {"runbook": "https://wiki.example/a|b"}),
        ({"query": "| stats count() by host", "window": "5m", "by": "host"}, {"by": "app"}),
    ],
    ids="-".join,
)
def test_a_rule_is_accepted_and_its_near_miss_is_refused(valid, invalid):
    rule(**valid)
    with pytest.raises(RequestError):
        rule(**valid | invalid)


def test_a_group_has_its_values_in_the_order_of_by_as_the_evaluator_writes_them():
    grouped = rule(by="status,host")
    assert ("500", None) == validation.group({"host": None, "status": 500}, grouped)
    _, long_host = validation.group({"host": "h" * 5_000, "status": 500}, grouped)
    assert len(long_host) < 5_000
    for given in ({"host": "a"}, {"host": "a", "status": 500, "app": "b"}):
        with pytest.raises(RequestError, match="each dimension"):
            validation.group(given, grouped)
