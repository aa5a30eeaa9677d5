"""A facade beside a messages node of release 0.6.0."""

import pytest

from common import VERSION
from tests.support.alert_api import DESTINATIONS, ScriptedEvaluator
from tests.support.facade import MemorySystem


def statuses(rule):
    """Store a rule beside a messages node of 0.6.0, and again after its upgrade."""
    system = MemorySystem()
    evaluator = ScriptedEvaluator(system)
    http = system.http(destinations=DESTINATIONS)
    for version in ("0.6.0", VERSION):
        evaluator.version = version
        yield http.simulate_put("/v1/alerts/rule", json={"query": "failed", "notify": "ops"} | rule).status_code


@pytest.mark.parametrize(
    "rule",
    [
        {"new": "1d", "per_kind": True},
        {"changes": "08:00"},
        {"by": "@record(kind)"},
        {"query": '@record(kind) = "GET / 500"'},
        {"query": "| stats count() as n by @record(kind)", "window": "1m"},
        {"query": '| stats count() if (@record(kind) = "GET / 500") as n | where n>1', "window": "1m"},
        {"query": "> | format redis | where pid=7"},
        {"query": "> | math len(@record(kind)) as n | where n>7"},
        {"query": "| rename a as b | format redis | stats count() as n by pid", "window": "1m"},
    ],
)
def test_a_rule_with_a_new_feature_is_refused_until_the_upgrade_is_complete(rule):
    assert [400, 201] == list(statuses(rule))


def test_other_rules_are_stored_during_the_upgrade():
    assert [201, 200] == list(statuses({"query": "format | stats count() as n by @error(kind)", "window": "1m"}))
