"""The evaluator of the previous release continues from what this one has stored, and the reverse."""

import json
import os
import subprocess
import sys
from collections import defaultdict

import pytest

from common import VERSION
from tests.support import alert_handover
from tests.support.alert_handover import RULES, evaluate
from tests.support.versions import PREVIOUS, checkout_of

pytestmark = [pytest.mark.needs("git"), pytest.mark.slow]

# What one evaluator sends in the whole story. A number stands for a firing, and is the second from which it reports.
TOLD = {
    "any": [1, 17, 33, 49, 65],
    "sliding": [5, 20, 30, 40, 50, 60, "resolved"],
    "fixed": [10, 20, 30, 40, 50, 60, "resolved"],
    "lasting": [25, "resolved"],
    "computed": [20, "resolved"],
    "absent": [4, "resolved"],
    "converted": [4, "resolved"],
    "kinds": [3, 32, 66],
}


def evaluate_in(checkout, *arguments):
    command, environment = [sys.executable, "-P", alert_handover.__file__], os.environ | {"PYTHONPATH": str(checkout)}
    output = subprocess.check_output(command, input=json.dumps(arguments), cwd=checkout, env=environment, text=True)
    return json.loads(output.splitlines()[-1])


def test_a_rollback_and_an_upgrade_restart_no_rule_repeat_no_notification_and_lose_none(tmp_path):
    first = evaluate({}, 0, 33)
    second = evaluate_in(checkout_of(PREVIOUS, tmp_path), first["backup"], 33, 67)
    third = evaluate(second["backup"], 67, 92)

    assert VERSION != second["version"]
    assert {} == first["errors"] | second["errors"] | third["errors"]
    assert sorted(RULES) == sorted(second["continued"]) == sorted(third["rules"])
    # The previous release stores the state of a digest under another id.
    assert sorted(RULES.keys() - {"digest"}) == sorted(set(third["continued"]) - {"digest"})
    for name, rule in third["rules"].items():
        assert rule.items() <= second["rules"][name].items()
    assert "per_kind" in second["rules"]["kinds"]["stored_flags"]

    told = defaultdict(list)
    for rule, occasion, from_s in first["sent"] + second["sent"] + third["sent"]:
        told[rule].append(from_s if occasion == "firing" else occasion)
    assert TOLD == told
