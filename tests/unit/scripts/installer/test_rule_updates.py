"""The commands with which `setup` offers to update the rules of an earlier release."""

import shlex

import pytest

from scripts.command_line.commands.alerts import add
from scripts.installer.host.default_alert_rules import RULES, TITLES
from scripts.installer.migrations.alert_rule_updates import WORST_ENVIRONMENTS, settings_of, update_of
from scripts.installer.migrations.earlier_alert_rules import RULES_OF_0_8, earlier_defaults


def update(name, **changes):
    """The update of a rule of 0.8.0 that the user has changed."""
    previous = settings_of(*RULES_OF_0_8[name])
    alert = {"name": name, "notify": ["chat", "mail"], "computed": "window" in previous, **previous, **changes}
    return update_of(alert, settings_of(RULES[name], TITLES[name]), [previous])


def parsed(arguments):
    return add.make_context("add", [*arguments]).params


@pytest.mark.parametrize("name", RULES_OF_0_8)
def test_an_unchanged_rule_becomes_todays_with_its_destinations_and_is_then_left_alone(name):
    arguments, remark = update(name)

    todays = [name, *shlex.split(RULES[name]), "--title", TITLES[name], "--notify=chat", "--notify=mail"]
    assert parsed(todays) == parsed(arguments)
    assert not remark
    assert update(name, **settings_of(RULES[name], TITLES[name])) is None


def test_the_changes_of_the_user_are_kept_and_named():
    changes = {"query": "-noise level>=warn", "labels": {"team": "a b"}, "severity": "info", "title": "{error}"}

    arguments, remark = update("new-errors", **changes, by=["@host"], topic=["web"])

    options = parsed(arguments)
    assert changes.items() <= options.items()
    assert ("@host", "@record(environment)") == options["by"]
    assert "--topic web" in shlex.join(arguments)
    assert "changed its query, by, topic, severity, labels, title" in remark


def test_a_threshold_is_kept_but_another_table_is_replaced_with_a_warning():
    query = settings_of(*RULES_OF_0_8["failed-requests"])["query"]

    stricter = update("failed-requests", query=query.replace("0.05", "0.01"))
    other = update("failed-requests", query="status=* | stats count() as n", title="{n}")

    assert shlex.split(RULES["failed-requests"])[0].replace("0.05", "0.01") == parsed(stricter.arguments)["query"]
    assert TITLES["failed-requests"] == parsed(other.arguments)["title"]
    assert "repeat your changes" in other.remark


@pytest.mark.parametrize(
    ("old", "new", "is_offered"),
    [
        ("", "", True),
        ("0.05", "0.01", True),
        ("= * |", "= * -path=/health |", True),
        ("failed>=5", "failed>=5 | limit 50", False),
        ("failed", "bad", False),
        (", @record(environment)", "", False),
    ],
    ids=["unchanged", "threshold", "filter", "own limit", "other columns", "no environments"],
)
def test_failed_requests_of_0_9_gets_a_limit_for_each_service_and_keeps_the_edits_of_its_query(old, new, is_offered):
    current = settings_of(RULES["failed-requests"], TITLES["failed-requests"])
    query = current["query"].removesuffix(WORST_ENVIRONMENTS).replace(old, new)

    def offer(stored_query):
        alert = {"name": "failed-requests", "notify": ["ops"], "computed": True, **current, "query": stored_query}
        return update_of(alert, current, earlier_defaults("failed-requests"))

    assert is_offered == bool(offer(query))
    if is_offered:
        assert query + WORST_ENVIRONMENTS == parsed(offer(query).arguments)["query"]
        assert offer(query + WORST_ENVIRONMENTS) is None


def test_a_rule_of_another_type_under_the_same_name_is_left_alone():
    assert update("new-errors", new=None) is None
    assert update("collectors", by=["site"]) is None
    assert update("collectors", by=[]) is None
