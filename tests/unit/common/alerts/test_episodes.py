"""Tests of common.alerts.minimum_duration: what `for` means in an alert rule."""

from common.alerts.minimum_duration import episodes, has_lasted
from tests.unit.nodes.alerts.conditions.rules import rule_of


def test_bursts_are_joined_up_to_a_gap_of_for():
    assert [(0, 30), (41, 50)] == episodes([(41, 50), (0, 10), (20, 30)], for_ms=10)


def test_a_burst_within_another_does_not_shorten_the_episode():
    assert [(0, 30)] == episodes([(0, 30), (10, 20)], for_ms=0)


def test_an_episode_lasts_from_the_end_of_its_first_window():
    assert has_lasted((0, 30), rule_of(window_ms=10, for_ms=20))
    assert not has_lasted((0, 30), rule_of(window_ms=10, for_ms=21))
