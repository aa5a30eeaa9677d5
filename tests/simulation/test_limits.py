"""Retention removes what the size limits require, and no more; see tests.simulation.limits."""

import pytest

from tests.simulation import limits


@pytest.mark.parametrize("step", limits.STEPS)
def test_no_more_is_removed_than_the_limit_requires(step):
    """The log is at two thirds of its limit when the step begins."""
    assert [] == limits.run_steps(2, [step], has_topics=True, restarts_alone=True).problems


@pytest.mark.parametrize("seed", [2, 3])
def test_random_steps_break_no_promise(seed):
    """Without topics, and with topics and an archive."""
    assert [] == limits.run(seed).problems
