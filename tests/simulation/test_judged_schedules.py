"""Scripted schedules with the verdict of the random runs. Mutants use them to prove that this verdict notices faults.

Each schedule forces its order of events, so it does not depend on the seed.
"""

import pytest

from tests.support.simulation.judged_schedules import flood, late_arrivals, problems_of, slow_member


@pytest.mark.parametrize("schedule", [slow_member, late_arrivals, flood])
def test_a_schedule_breaks_no_promise(schedule):
    assert [] == problems_of(schedule)
