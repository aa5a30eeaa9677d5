"""Scripted schedules with the verdict of the random runs. Mutants use them to prove that this verdict notices faults.

Each schedule forces its order of events, so it does not depend on the seed.
"""

import pytest

from tests.simulation import mutants
from tests.support.simulation.judged_schedules import flood, late_arrivals, problems_of, slow_member


@pytest.mark.parametrize("schedule", [slow_member, late_arrivals, flood])
def test_a_schedule_breaks_no_promise(schedule):
    assert [] == problems_of(schedule)


@mutants.shown_by(
    {
        "a member need not confirm": (slow_member, "stale"),
        "records and vector are not one transaction": (slow_member, "lost"),
        "reads show what is not confirmed": (slow_member, "missing at another"),
        "a cut-off also removes later records": (late_arrivals, "is lost"),
        "an overtaken reader is not told": (late_arrivals, "was not told"),
        "a packed batch loses its topic": (flood, "in another topic"),
        "a cut-off hits another topic": (flood, "lost"),
        "a reader is told about other topics": (flood, "but had none"),
    }
)
def test_the_verdict_names_the_problem_of_a_broken_rule(rule, schedule):
    steps, problem = schedule
    with mutants.broken(rule):
        assert problem in "; ".join(problems_of(steps))
