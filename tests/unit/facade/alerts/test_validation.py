"""Tests of facade.alerts.validation: the limits of a rule, and the form in which it is stored."""

import pytest

from common.errors import RequestError
from common.protocol.log_message import NAME_CHARACTERS
from facade.alerts import validation
from tests.support.facades.alert_routes import rule

WINDOW = {"above": 0, "window": "5m"}


def test_equal_rules_are_stored_in_one_form():
    first = rule(("web", "db"), **WINDOW, notify="ops, ops", severity="ERROR", labels={"b": 1, "a": True})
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
        ({"query": "| stats count()", "window": "5m"}, {"above": 0}),
        ({"by": "a" * NAME_CHARACTERS}, {"by": "a" * (NAME_CHARACTERS + 1)}),
        ({"by": "a,b"}, {"by": "a,,b"}),
        ({"by": "a"}, {"by": 'a"'}),
        ({"labels": {f"l{n}": n for n in range(20)}}, {"labels": {f"l{n}": n for n in range(21)}}),
        ({"labels": {"team": "a"}}, {"labels": {"team": ""}}),
        ({"labels": {"team": "a"}}, {"labels": {"severity": "a"}}),
        ({"runbook": "https://w/".ljust(500, "a")}, {"runbook": "https://w/".ljust(501, "a")}),
        ({"runbook": "https://w/a"}, {"runbook": "https://w/a\x07"}),
        ({"by": "@shape(path)"}, {"by": "@shape()"}),
        ({"above": 10**12, "window": "1m"}, {"above": 10**12 + 1}),
        ({"new": "1d"}, {"above": 0, "window": "1m"}),
        (WINDOW | {"lasting": "1d"}, {"lasting": "25h"}),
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


def test_a_rule_without_by_has_no_group():
    with pytest.raises(RequestError, match="no groups"):
        validation.group({}, rule())


def test_a_rule_has_up_to_ten_destinations_which_are_all_configured():
    names = [f"d{number}" for number in range(11)]
    validation.check_destinations(names[:10], names)
    for refused in (names, ["d0", "d"], ["d0", "D1"]):
        with pytest.raises(RequestError):
            validation.check_destinations(refused, names)


@pytest.mark.parametrize(
    ("members", "advice"),
    [
        ({"query": "| stats count()", "absent": "1h"}, "use where"),
        ({"absent": "1h", "above": 1}, "two rules"),
        ({"absent": "1h", "window": "1m"}, "two rules"),
        ({"query": "| stats count() as n by host, app | fields host, n", "window": "1m"}, "remove app"),
    ],
)
def test_a_refusal_names_what_to_change(members, advice):
    with pytest.raises(RequestError, match=advice):
        rule(**members)


def test_without_any_destination_the_refusal_says_how_to_add_one():
    with pytest.raises(RequestError, match=r"\[notify.NAME\]"):
        validation.check_destinations(["ops"], [])
