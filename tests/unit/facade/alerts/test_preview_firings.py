"""Tests of facade.alerts.preview_firings and bounded: when a preview says that a rule would have fired."""

from common.alerts.rules import Rule
from common.protocol.search import NO_SEARCH
from facade.alerts import preview_firings
from facade.alerts.preview_firings import Firing, StepMatches
from facade.alerts.preview_query_budget import ranges


def rule(**options):
    return Rule(name="r", query="", search=NO_SEARCH, notify=("ops",), **options)


def at(time_ms, messages=1):
    return StepMatches(time_ms, time_ms, messages)


def starts(fired):
    return [firing.from_ms for firing in fired]


def test_an_absence_lasts_from_the_last_match_of_a_step_to_the_first_of_the_next():
    steps = [StepMatches(0, 5, 2), StepMatches(40, 45, 2)]
    fired = preview_firings.of_absence(rule(absent_ms=10, delay_ms=2), steps, 0, 70)
    assert [Firing(17, 40, {}), Firing(57, 70, {})] == [*fired]


def test_a_match_just_in_time_is_no_absence():
    assert [] == starts(preview_firings.of_absence(rule(absent_ms=10), [at(0), at(10)], 0, 20))


def test_a_group_is_not_absent_before_its_first_match_but_a_whole_rule_is():
    assert [] == starts(preview_firings.of_absence(rule(absent_ms=10, by=("host",)), [at(50)], 0, 55))
    assert [0] == starts(preview_firings.of_absence(rule(absent_ms=10), [at(50)], 0, 55))


def test_a_threshold_must_be_exceeded_and_resolves_after_a_quiet_window_and_the_delay():
    fired = preview_firings.of_threshold(rule(above=2, window_ms=10, delay_ms=3), [at(1, 2), at(25, 3)], {})
    assert [Firing(25, 43, {"count": 3}, [{"count": 3}])] == [*fired]


def test_a_threshold_is_repeated_once_in_each_further_period():
    steps = [at(time_ms, 3) for time_ms in (5, 10, 15, 20, 25)]
    assert [5, 15, 25] == starts(preview_firings.of_threshold(rule(above=2, window_ms=10), steps, {}))


def test_a_sliding_window_adds_its_steps_and_forgets_earlier_ones():
    sliding = rule(above=2, window_ms=20, every_ms=10)
    assert [10] == starts(preview_firings.of_threshold(sliding, [at(1, 2), at(11, 1)], {}))
    assert [] == starts(preview_firings.of_threshold(sliding, [at(1, 2), at(21, 1)], {}))


def test_a_rule_with_for_fires_when_it_has_lasted_with_the_values_of_that_window():
    lasting = rule(above=0, window_ms=10, every_ms=10, for_ms=20)
    assert [] == starts(preview_firings.of_threshold(lasting, [at(0), at(10)], {}))
    [firing] = preview_firings.of_threshold(lasting, [at(0), at(10), at(20, 7), at(30)], {})
    assert Firing(20, 70, {"count": 7}) == firing._replace(windows=())


def test_a_computed_rule_fires_after_its_window_and_the_delay():
    fired = preview_firings.of_rows(rule(window_ms=10, delay_ms=3), {30: {"p99": 2}, 20: {"p99": 1}})
    assert [Firing(23, 43, {"p99": 1}, [{"p99": 1}, {"p99": 2}])] == [*fired]


def test_the_firings_within_a_cooldown_are_reported_once_at_its_end():
    matches = preview_firings.of_matches([at(100), at(103), at(107), at(112), at(150)])
    reported = [*preview_firings.after_cooldown(matches, 10)]
    assert [100, 110, 120, 150] == starts(reported)
    assert all(firing.to_ms >= firing.from_ms for firing in reported)


def test_a_preview_reads_growing_ranges_from_the_newest_without_gaps():
    assert [(90, 105), (50, 90), (3, 50)] == [*ranges(3, 105, 10)]


def test_an_absence_that_began_before_the_preview_starts_with_it():
    assert [50] == starts(preview_firings.of_absence(rule(absent_ms=10, by=("host",)), [at(0)], 50, 70))


def test_a_rule_with_for_fires_in_the_middle_of_a_long_window():
    lasting = rule(above=0, window_ms=50, every_ms=10, for_ms=20)
    assert [20] == starts(preview_firings.of_threshold(lasting, [at(0)], {}))


def test_a_firing_at_the_end_of_a_cooldown_joins_the_notification_of_that_moment():
    assert [100, 110] == starts(
        preview_firings.after_cooldown(preview_firings.of_matches([at(100), at(103), at(110)]), 10)
    )


def test_a_rule_with_groups_but_no_match_at_all_is_absent():
    assert [0] == starts(preview_firings.of_absence(rule(absent_ms=10, by=("host",)), [], 0, 55))


def test_overlapping_windows_above_the_threshold_are_one_firing():
    assert [0] == starts(preview_firings.of_threshold(rule(above=0, window_ms=20, every_ms=10), [at(1), at(11)], {}))
