"""Retention removes what the size limits require, and no more; see tests.simulation.limits."""

from functools import partial

import pytest

from tests.simulation import limits, mutants


@pytest.mark.parametrize("step", limits.STEPS)
def test_no_more_is_removed_than_the_limit_requires(step):
    """The log is at two thirds of its limit when the step begins."""
    assert [] == limits.run_steps(2, [step], has_topics=True, restarts_alone=True).problems


def test_a_log_without_topics_keeps_what_fits_after_a_flood_and_a_typo():
    assert [] == limits.run_steps(2, ["flood", "restart_with_typo"], has_topics=False, restarts_alone=True).problems


def test_random_steps_break_no_promise():
    """With topics and an archive. `python -m tests.simulation.run --retention` runs many seeds."""
    assert [] == limits.run(3, count=3).problems


@mutants.shown_by(
    {
        "unsealed messages count as they are stored": partial(test_no_more_is_removed_than_the_limit_requires, "burst"),
        "one node's measure decides": partial(
            test_no_more_is_removed_than_the_limit_requires, "rejoin_without_sealing"
        ),
        "one host's limit applies": partial(test_no_more_is_removed_than_the_limit_requires, "restart_with_typo"),
    }
)
def test_a_broken_rule_is_found(rule, schedule):
    mutants.assert_shown(rule, schedule)
