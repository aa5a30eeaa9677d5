"""When a window is evaluated, and when a burst is over."""

import pytest
from msgspec.structs import replace

from common.query.protocol.tables import encoded_plan
from common.query.syntax.parser import parse_table
from nodes.alerts.conditions import time_range_sets, windows_to_requery
from nodes.alerts.conditions.incomplete_windows import FillingWindows
from nodes.alerts.conditions.state import ConditionState, GroupState, StoredWindows
from nodes.alerts.conditions.window_timing import WindowTiming
from nodes.alerts.conditions.windows_to_requery import StaleSteps
from tests.unit.nodes.alerts.conditions.rules import DB, HOUR, MINUTE, SECOND, START, WEB, rule_of, tally


def with_plan(rule):
    return replace(rule, plan=encoded_plan(parse_table(rule.query).plan)) if rule.above is None else rule


def timing_of(*, needs_full_windows=True, stored=None, groups=None, **options):
    """The timing of a rule whose windows have been evaluated up to START."""
    state = ConditionState(checked_ms=START, windows=stored or StoredWindows())
    query = "| stats count() by host" if options.get("by", True) else "| stats count()"
    rule = with_plan(rule_of(**{"query": query, "window_ms": MINUTE, **options}))
    return WindowTiming(rule, state, groups or {}, needs_full_windows=needs_full_windows)


def read(timing, now_ms, *tallies, serving_ms=0):
    timing.observe(tallies)
    timing.advance(now_ms, serving_ms, is_last=False)


def assert_closes_at(timing, end_ms, due_ms):
    read(timing, due_ms - 1)
    assert timing.closed_ms < end_ms, "the window is evaluated too early"
    read(timing, due_ms)
    assert end_ms <= timing.closed_ms, "the window is not evaluated in time"


@pytest.mark.parametrize(("window_ms", "wait_ms"), [(MINUTE, 2 * SECOND), (5 * SECOND, 500)])
def test_a_window_waits_two_seconds_or_a_tenth_of_its_step(window_ms, wait_ms):
    assert_closes_at(timing_of(window_ms=window_ms), START + window_ms, START + window_ms + wait_ms)


def test_a_computed_window_waits_for_the_delay_and_a_threshold_does_not():
    end_ms = START + MINUTE
    assert_closes_at(timing_of(delay_ms=HOUR), end_ms, end_ms + HOUR + 2 * SECOND)
    assert_closes_at(timing_of(delay_ms=HOUR, needs_full_windows=False), end_ms, end_ms + 2 * SECOND)


def test_a_rule_that_fires_for_an_empty_window_waits_for_its_late_shipper_also_after_a_takeover():
    timing = timing_of(by=())
    read(timing, START, tally((), START - 100 * SECOND))
    assert 0 == timing.hold_ms

    for each in (timing, timing_of(by=(), stored=timing.store([]))):
        each.fires_when_empty = True
        assert 110 * SECOND == each.hold_ms


def test_after_an_outage_windows_and_ends_wait_for_retries_also_after_a_takeover():
    timing = timing_of()
    read(timing, START + HOUR, tally(WEB, START - HOUR), serving_ms=START + HOUR)

    for each in (timing, timing_of(stored=timing.store([]))):
        assert not each.is_over(DB, START - MINUTE)
        assert [] == each.due_late_steps()
        assert START == each.first_open_ms(START + HOUR)
        assert_closes_at(each, START + MINUTE, START + HOUR + MINUTE)
        assert each.is_over(DB, START - MINUTE)


@pytest.mark.parametrize(("for_ms", "quiet_ms"), [(0, MINUTE), (3 * MINUTE, 4 * MINUTE)])
def test_a_burst_is_over_when_the_windows_that_could_continue_it_are_evaluated(for_ms, quiet_ms):
    timing = timing_of(for_ms=for_ms)

    assert timing.is_over(DB, START - quiet_ms)
    assert not timing.is_over(DB, START - quiet_ms + MINUTE)


def test_the_end_of_a_burst_waits_for_the_delay_and_for_its_stale_windows():
    timing = timing_of(delay_ms=HOUR)
    read(timing, START + HOUR)
    assert not timing.is_over(DB, START - MINUTE)
    read(timing, START + HOUR + 2 * SECOND)
    assert timing.is_over(DB, START - MINUTE)

    timing.make_stale([(DB, START)])
    assert not timing.is_over(DB, START - MINUTE)


def test_the_lateness_of_a_firing_group_outlasts_a_takeover_and_an_edit():
    timing, group = timing_of(), GroupState(DB, is_firing=True, since_ms=START)
    read(timing, START, tally(DB, START - 100 * SECOND))
    successor, edited = timing_of(stored=timing.store([group]), groups={DB: group}), timing_of()
    edited.inherit(timing)

    assert 110 * SECOND == successor.wait_ms(DB, START)
    assert 110 * SECOND == edited.wait_ms(DB, START)


def test_the_lateness_of_a_group_that_waits_out_its_for_outlasts_a_takeover():
    timing, group = timing_of(for_ms=5 * MINUTE), GroupState(DB, bursts=[(START - MINUTE, START)])
    read(timing, START, tally(DB, START - 100 * SECOND))
    successor = timing_of(for_ms=5 * MINUTE, stored=timing.store([group]), groups={DB: group})

    assert 110 * SECOND == successor.wait_ms(DB, START)


def test_a_match_makes_all_windows_that_contain_it_stale_for_its_group():
    timing = timing_of(window_ms=3 * MINUTE, every_ms=MINUTE)
    read(timing, START, tally(DB, START + SECOND))

    assert [(START, START + 3 * MINUTE)] == timing.stale.all
    assert timing.concerns(DB, (START + 2 * MINUTE, START + 3 * MINUTE))
    assert not timing.concerns(WEB, (START, START + 3 * MINUTE))
    assert (START - 2 * MINUTE, START + MINUTE) == timing.windows_of((START, START + MINUTE))


def test_an_import_of_last_year_makes_no_window_stale():
    timing = timing_of()
    read(timing, START, tally(DB, START - 365 * 24 * HOUR))

    assert [] == timing.stale.all
    assert 0 == timing.wait_ms(DB, START)


def test_a_late_computed_window_waits_while_it_fills_also_after_a_takeover():
    late_step = START - HOUR, START - HOUR + MINUTE
    timing, threshold = timing_of(), timing_of(needs_full_windows=False)
    for each in (timing, threshold):
        read(each, START, tally(DB, START - HOUR + 10 * SECOND))
    assert [late_step] == threshold.due_late_steps()

    for each in (timing, timing_of(stored=timing.store([]))):
        read(each, START)
        read(each, START + 29 * SECOND)
        assert [] == each.due_late_steps()
        read(each, START + 30 * SECOND)
        assert [late_step] == each.due_late_steps()


def test_a_window_is_full_when_its_sender_can_have_reached_its_end():
    filling = FillingWindows(MINUTE, MINUTE)
    filling.add([START + 50 * SECOND, START + SECOND], START + HOUR)

    assert [(START, START + MINUTE)] == filling.steps(START + HOUR + 9 * SECOND)
    assert [] == filling.steps(START + HOUR + 10 * SECOND)


def test_the_last_window_of_a_changed_rule_ends_at_the_change():
    timing = timing_of()
    timing.advance(START + 10 * SECOND, 0, is_last=True)

    assert (START, START + 10 * SECOND + 1) == timing.windows_of((START, START + MINUTE))


def test_a_step_that_gets_a_match_during_its_query_stays_stale():
    stale = StaleSteps([], step_ms=10)
    stale.add([(10, 30)])
    stale.begin_query()
    stale.add([(20, 30)])
    stale.remove((10, 30))

    assert [(20, 30)] == stale.all


def test_stored_steps_are_widened_to_the_new_step_and_concern_every_group():
    stale = StaleSteps([(15, 21)], step_ms=10)

    assert [(10, 30)] == stale.all
    assert stale.concerns(DB, (20, 30))


def test_old_steps_that_stay_stale_do_not_starve_newer_ones():
    stale = StaleSteps([], step_ms=10)

    assert [[10, 20], [30], [10, 20]] == [stale.next_of([(10, 40)], 2)[0] for _ in range(3)]


def test_causes_are_kept_while_their_steps_are_stale_and_widened_beyond_their_limit(monkeypatch):
    monkeypatch.setattr(windows_to_requery, "CAUSE_RANGES", 2)
    stale = StaleSteps([], step_ms=10)
    for from_ms in (10, 30, 50):
        stale.note_cause(DB, (from_ms, from_ms + 10))
    stale.add([(30, 40)])
    stale.forget_causes(100)

    assert not stale.concerns(DB, (10, 20))
    assert stale.concerns(DB, (30, 40))
    assert stale.concerns(DB, (50, 60))


def test_a_span_excludes_its_end():
    assert time_range_sets.contains([(10, 20)], 10)
    assert not time_range_sets.contains([(10, 20)], 20)
    assert not time_range_sets.overlaps([(10, 20), (30, 40)], (20, 30))
    assert [(10, 12), (18, 20)] == time_range_sets.without([(10, 20)], (12, 18))


def test_a_delay_counts_for_an_empty_window_too_if_the_shipper_is_prompt():
    timing = timing_of(by=(), delay_ms=HOUR)
    timing.fires_when_empty = True

    assert HOUR == timing.hold_ms


def test_an_edit_of_the_grouping_does_not_give_its_lateness_to_a_group_with_the_same_values():
    timing, edited = timing_of(), timing_of(query="| stats count() by site")
    read(timing, START, tally(DB, START - 100 * SECOND))
    edited.inherit(timing)

    assert 0 == edited.wait_ms(DB, START)


def test_a_clock_that_was_set_back_ends_the_wait_for_retries_and_the_lateness_that_it_had_caused():
    timing = timing_of()
    read(timing, START + HOUR, serving_ms=START + HOUR)
    read(timing, START + HOUR, tally(DB, START))
    read(timing, START)

    assert timing.is_over(WEB, START - MINUTE)
    assert 0 == timing.wait_ms(DB, START + HOUR)


def test_beyond_the_limit_of_groups_a_late_match_concerns_all_of_them(monkeypatch):
    monkeypatch.setattr(windows_to_requery, "GROUPS", 1)
    stale = StaleSteps([], step_ms=10)
    stale.note_cause(DB, (10, 20))
    stale.note_cause(WEB, (30, 40))

    assert stale.concerns(WEB, (30, 40))
    assert stale.concerns(DB, (30, 40))
    assert not stale.concerns(WEB, (10, 20))


def test_the_last_window_of_a_changed_rule_includes_its_newest_match_and_what_was_evaluated():
    timing, earlier = timing_of(), timing_of()
    timing.observe([tally(DB, START + 20 * SECOND), tally(DB, START)])
    timing.advance(START + 10 * SECOND, 0, is_last=True)
    earlier.advance(START - HOUR, 0, is_last=True)

    assert (START, START + 20 * SECOND + 1) == timing.windows_of((START, START + MINUTE))
    assert (START, START + 1) == earlier.windows_of((START, START + MINUTE))


def test_a_jump_of_our_clock_is_no_outage():
    timing = timing_of()
    timing.shift_clock(HOUR)
    read(timing, START + HOUR + 2 * SECOND, serving_ms=START + MINUTE)

    assert START + HOUR == timing.closed_ms


def test_after_an_outage_a_threshold_is_evaluated_without_waiting_for_retries():
    timing = timing_of(needs_full_windows=False)
    read(timing, START + HOUR + 2 * SECOND, tally(DB, START - MINUTE), serving_ms=START + HOUR)

    assert START + HOUR == timing.closed_ms == timing.first_open_ms(START + HOUR)
    assert [(START - MINUTE, START)] == timing.due_late_steps()


@pytest.mark.parametrize(("is_edited", "open_ms"), [(False, START), (True, START - MINUTE)])
def test_only_an_edited_rule_takes_over_the_window_that_has_just_ended(is_edited, open_ms):
    rule = rule_of(query="| stats count() by host", window_ms=MINUTE)
    timing = WindowTiming(
        with_plan(rule), ConditionState(checked_ms=START, is_edited=is_edited), {}, needs_full_windows=True
    )

    assert open_ms == timing.first_open_ms(START + SECOND)


def test_a_successor_goes_on_from_the_stored_time_and_ignores_the_old_lateness_of_a_quiet_group():
    quiet = GroupState(DB, dated_ms=START, lag_ms=MINUTE)
    timing = timing_of(stored=StoredWindows(read_ms=START + SECOND), groups={DB: quiet})

    assert START + SECOND == timing.read_ms
    assert 0 == timing.wait_ms(DB, START)


def test_a_window_that_is_made_stale_concerns_only_its_group():
    timing = timing_of()
    timing.make_stale([(DB, START)])

    assert timing.concerns(DB, (START - MINUTE, START))
    assert not timing.concerns(WEB, (START - MINUTE, START))


def test_late_matches_count_for_a_whole_day():
    assert START - 24 * HOUR - MINUTE == timing_of().oldest_ms


@pytest.mark.parametrize(("pause_ms", "due"), [(SECOND, []), (30 * SECOND, [(START - HOUR, START - HOUR + MINUTE)])])
def test_after_a_long_pause_only_the_newest_late_window_of_a_group_waits_to_fill(pause_ms, due):
    timing = timing_of()
    read(timing, START + pause_ms, *(tally(DB, START - HOUR + minutes * MINUTE + 10 * SECOND) for minutes in (0, 5)))

    assert due == timing.due_late_steps()


def test_a_step_stays_stale_when_a_query_begins_and_one_before_the_last_is_not_skipped():
    stale = StaleSteps([], step_ms=10)
    stale.add([(10, 40)])
    stale.begin_query()
    assert [(10, 40)] == stale.all

    stale.next_of(stale.all, 2)
    assert [10] == stale.next_of([(10, 20)], 2)[0]
