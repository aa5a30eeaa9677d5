"""When the windows of a group are announced as a burst."""

import pytest

from nodes.alerts.conditions import burst_state_machine
from nodes.alerts.conditions.burst_state_machine import BurstEvent, BurstPhase, FiringWindow, phase_of
from nodes.alerts.conditions.state import GroupState, MatchRange
from nodes.alerts.conditions.tracing_rows_to_messages import Row
from tests.unit.nodes.alerts.conditions.rules import DB, MINUTE, rule_of

COMPUTED = rule_of(window_ms=MINUTE)
THRESHOLD = rule_of(window_ms=MINUTE, every_ms=MINUTE, above=0)
LASTING = rule_of(window_ms=MINUTE, for_ms=3 * MINUTE)


def announced(group, rule, *minutes, event=BurstEvent.FIRES):
    """Let the windows of some minutes fire, each with that many matches. Returns those that are announced."""
    result = []
    for minute in minutes:
        steps = minute * MINUTE, (minute + 1) * MINUTE
        burst_state_machine.add_window(
            group, rule, FiringWindow(steps, steps, Row(minute, (), (("n", minute),))), event
        )
        if group.has_unreported:
            result.append(minute)
        group.clear_unreported()
    return result


def finish(group):
    burst_state_machine.end_burst(group)
    burst_state_machine.finish_burst(group, MatchRange(1, (), 0, 1))


def test_a_burst_is_announced_once_and_shows_its_latest_window():
    group = GroupState(DB)

    assert [10] == announced(group, COMPUTED, 10, 12, 11)
    assert {"n": 12} == dict(group.values)
    assert 13 * MINUTE == group.since_ms


def test_a_threshold_reports_each_window_once_unless_its_windows_overlap():
    assert [10, 11] == announced(GroupState(DB), THRESHOLD, 10, 10, 11)
    assert [10] == announced(GroupState(DB), rule_of(window_ms=2 * MINUTE, every_ms=MINUTE, above=0), 10, 11)


def test_with_for_an_episode_is_announced_when_it_has_lasted_in_spite_of_short_gaps():
    assert [13] == announced(GroupState(DB), LASTING, 10, 11, 12, 13, 14)
    assert [14] == announced(GroupState(DB), LASTING, 10, 14)
    assert [] == announced(GroupState(DB), LASTING, 10, 15)


def test_a_late_record_in_a_finished_burst_does_not_announce_it_again():
    group = GroupState(DB)
    announced(group, COMPUTED, 10, 12)
    finish(group)

    assert [] == announced(group, COMPUTED, 10, 11, event=BurstEvent.FIRED)
    assert BurstPhase.QUIET is phase_of(group)
    assert [5] == announced(group, COMPUTED, 5, event=BurstEvent.FIRED)
    assert BurstPhase.ENDING is phase_of(group)


def test_an_earlier_burst_does_not_end_the_present_one():
    group = GroupState(DB)
    announced(group, COMPUTED, 10)
    announced(group, COMPUTED, 5, event=BurstEvent.FIRED)

    assert group.is_firing
    assert 10 == group.latest.messages


def test_a_burst_whose_end_is_not_counted_yet_goes_on_with_an_adjoining_window_only():
    for minute, expected in ((11, []), (12, [12])):
        group = GroupState(DB)
        announced(group, COMPUTED, 10)
        burst_state_machine.end_burst(group)

        assert expected == announced(group, COMPUTED, minute)
        assert group.is_firing


def test_the_oldest_bursts_are_forgotten_first(monkeypatch):
    monkeypatch.setattr(burst_state_machine, "REMEMBERED_BURSTS", 2)
    group = GroupState(DB)
    announced(group, THRESHOLD, 10, 20, 30)

    assert [10] == announced(group, THRESHOLD, 30, 20, 10)


def test_a_burst_ends_earlier_if_its_last_window_no_longer_fires():
    group = GroupState(DB)
    announced(group, COMPUTED, 10, 11)
    burst_state_machine.remove_window(group, (11 * MINUTE, 12 * MINUTE))

    assert 11 * MINUTE == group.since_ms


def test_a_burst_goes_on_unannounced_under_a_changed_rule():
    group = GroupState(DB, is_firing=True)
    burst_state_machine.keep_firing(group, (10 * MINUTE, 11 * MINUTE))

    assert [] == announced(group, THRESHOLD, 10)
    assert 11 * MINUTE == group.since_ms


def test_a_window_that_is_evaluated_again_is_shown_only_if_it_is_the_latest_of_a_firing_group():
    group = GroupState(DB)
    announced(group, COMPUTED, 10, 11)

    def shown_after(minute, source):
        steps = minute * MINUTE, (minute + 1) * MINUTE
        burst_state_machine.add_window(
            group, COMPUTED, FiringWindow(steps, steps, Row(1, (source,), (), (("n", source),))), BurstEvent.FIRES
        )
        return dict(group.text_sources).get("n")

    assert shown_after(10, "earlier") is None
    assert "latest" == shown_after(11, "latest")
    finish(group)
    assert "latest" == shown_after(11, "ended")
    assert ("latest", "ended") == group.sources


@pytest.mark.parametrize(
    ("rule", "event", "expected"),
    [(THRESHOLD, BurstEvent.FIRED, [11]), (COMPUTED, BurstEvent.FIRES, [11]), (COMPUTED, BurstEvent.FIRED, [])],
)
def test_a_gap_in_a_finished_burst_is_reported_if_each_window_counts_or_if_it_may_go_on(rule, event, expected):
    group = GroupState(DB)
    announced(group, rule, 3, 10, 12)
    finish(group)

    assert expected == announced(group, rule, 11, event=event)


def test_a_late_window_within_an_unfinished_burst_is_counted_with_it():
    group = GroupState(DB)
    announced(group, COMPUTED, 10, 12)
    announced(group, COMPUTED, 11, event=BurstEvent.FIRED)

    assert [(10 * MINUTE, 13 * MINUTE)] == group.unfinished


def test_with_for_a_gap_is_known_only_within_an_episode_that_has_lasted():
    group = GroupState(DB)
    assert [] == announced(group, LASTING, 1, 10, 12, event=BurstEvent.FIRED)
    assert [14] == announced(group, LASTING, 14)
    finish(group)

    assert [] == announced(group, LASTING, 11, event=BurstEvent.FIRED)
    assert BurstPhase.QUIET is phase_of(group)


def test_with_for_a_threshold_is_announced_once_and_any_later_window_extends_it():
    group, rule = GroupState(DB), rule_of(window_ms=MINUTE, every_ms=MINUTE, above=0, for_ms=MINUTE)

    assert [11] == announced(group, rule, 10, 11, 12, 20)
    assert 21 * MINUTE == group.since_ms


def test_an_earlier_burst_after_a_finished_one_shows_its_own_window_and_needs_its_own_end():
    group = GroupState(DB)
    announced(group, COMPUTED, 10)
    finish(group)
    announced(group, COMPUTED, 5, event=BurstEvent.FIRED)

    assert 5 == group.latest.messages
    assert group.ending is None


def test_under_a_changed_rule_a_burst_is_counted_up_to_the_window_that_still_fires():
    group = GroupState(DB)
    announced(group, COMPUTED, 9, 12)
    burst_state_machine.keep_firing(group, (10 * MINUTE, 11 * MINUTE))

    assert [(9 * MINUTE, 11 * MINUTE)] == group.unfinished == group.bursts
