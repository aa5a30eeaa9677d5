"""No mutant lies idle. The files of the schedules run them; see tests.simulation.mutants."""

import ast
from pathlib import Path

from tests.simulation.mutants import MUTANTS


def test_a_schedule_shows_each_mutant():
    named = {
        rule.value
        for path in Path(__file__).parent.glob("test_*.py")
        for statement in ast.parse(path.read_text()).body
        for decorator in getattr(statement, "decorator_list", ())
        if ast.unparse(decorator).startswith("mutants.shown_by(")
        for rule in decorator.args[0].keys
    }

    assert set(MUTANTS) == named
