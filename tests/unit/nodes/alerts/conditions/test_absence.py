"""When a group of an `absent` rule fires."""

import msgspec
import pytest
from msgspec.structs import replace

from common.alerts.rules import Retirement
from common.errors import CostlyQueryError, TableLimitError, UnavailableError
from nodes.alerts.conditions import absence
from nodes.alerts.conditions.state import ConditionState, GroupState, Sighting
from nodes.alerts.state_encoding import state_to_continue
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import (
    DB,
    HOUR,
    MINUTE,
    SECOND,
    START,
    WEB,
    LastMatches,
    condition,
    rule_of,
    tally,
)

RULE = rule_of(absent_ms=10 * MINUTE)


async def watching(*groups, rule=RULE):
    """A condition whose groups have had a match at START."""
    watcher = condition(rule)
    await watcher.query(LastMatches())
    read(watcher, START, *(tally(group, START) for group in groups))
    return watcher


def read(watcher, now_ms, *tallies, serving_ms=0):
    watcher.observe(tallies)
    watcher.advance(now_ms, serving_ms, is_last=False)


def beat(watcher, group, now_ms):
    read(watcher, now_ms)
    read(watcher, now_ms, tally(group, now_ms))


def firing(watcher):
    return [group.group for group in watcher.groups.values() if group.is_firing]


def assert_fires_at(watcher, due_ms, group=DB):
    read(watcher, due_ms - 1)
    assert group not in firing(watcher), "it fires too early"
    read(watcher, due_ms)
    assert group in firing(watcher), "it does not fire in time"


@in_virtual_time
async def test_a_group_fires_after_the_time_of_the_rule_plus_its_delay():
    watcher = await watching(DB, rule=replace(RULE, delay_ms=MINUTE))
    assert_fires_at(watcher, START + 11 * MINUTE)

    read(watcher, START + HOUR)
    assert START + 11 * MINUTE == watcher.firing_since_ms(watcher.groups[DB])


@in_virtual_time
async def test_an_outage_of_ours_does_not_count_as_silence():
    watcher = await watching(DB)
    read(watcher, START + MINUTE)
    read(watcher, START + 4 * MINUTE, serving_ms=START + 4 * MINUTE)

    assert_fires_at(watcher, START + 13 * MINUTE)


@in_virtual_time
async def test_after_an_outage_shippers_get_as_long_to_retry_but_at_most_a_minute():
    for outage_ms, retry_ms in ((20 * SECOND, 20 * SECOND), (HOUR, MINUTE)):
        watcher = await watching(DB)
        down_ms = START + 10 * MINUTE - SECOND
        read(watcher, down_ms)
        read(watcher, down_ms + outage_ms, serving_ms=down_ms + outage_ms)

        assert_fires_at(watcher, down_ms + outage_ms + retry_ms)


@in_virtual_time
async def test_an_outage_of_ours_resolves_no_group():
    watcher = await watching(DB)
    read(watcher, START + 10 * MINUTE)
    read(watcher, START + HOUR, serving_ms=START + HOUR)

    assert [DB] == firing(watcher)


@in_virtual_time
async def test_a_match_ends_the_silence_of_its_group_only_and_starts_the_time_again():
    watcher = await watching(DB, WEB)
    beat(watcher, DB, START + HOUR)

    assert [WEB] == firing(watcher)
    assert 1 == watcher.groups[DB].ending.messages
    assert_fires_at(watcher, START + HOUR + 10 * MINUTE)


@in_virtual_time
async def test_a_gap_in_a_backlog_is_reported_although_it_has_ended():
    watcher = await watching(DB, WEB)
    steady = [tally(WEB, START + minutes * MINUTE) for minutes in (9, 18, 27)]
    read(watcher, START + 27 * MINUTE, tally(DB, START + MINUTE), tally(DB, START + 27 * MINUTE), *steady)

    assert [] == firing(watcher)
    assert not watcher.groups[WEB].has_unreported
    assert watcher.groups[DB].has_unreported
    assert START + MINUTE == watcher.groups[DB].from_ms
    assert START + 27 * MINUTE == watcher.groups[DB].to_ms


@in_virtual_time
async def test_a_longer_time_resolves_a_group_until_it_has_passed_too():
    watcher = await watching(DB)
    read(watcher, START + 10 * MINUTE)
    watcher.amend(watcher.entry, replace(RULE, absent_ms=HOUR))

    assert_fires_at(watcher, START + HOUR)


@in_virtual_time
async def test_a_jump_of_our_clock_neither_hastens_nor_delays_an_absence():
    for jump_ms in (HOUR, -HOUR):
        watcher = await watching(DB)
        watcher.shift_clock(jump_ms)
        read(watcher, START + jump_ms)

        assert_fires_at(watcher, START + jump_ms + 10 * MINUTE)


@in_virtual_time
async def test_a_rule_without_any_match_fires_as_a_whole_until_a_group_appears():
    watcher = await watching()
    assert_fires_at(watcher, START + 10 * MINUTE, group=())

    beat(watcher, DB, START + HOUR)
    read(watcher, START + 2 * HOUR)
    assert [DB] == firing(watcher)


@in_virtual_time
async def test_one_old_match_makes_no_group_but_a_sender_with_a_wrong_clock_does():
    watcher = await watching(WEB)
    read(watcher, START, tally(DB, START - 5 * HOUR))
    assert DB not in watcher.groups

    read(watcher, START + MINUTE)
    read(watcher, START + MINUTE, tally(DB, START + MINUTE - 5 * HOUR))
    assert_fires_at(watcher, START + 11 * MINUTE)


@in_virtual_time
async def test_a_new_rule_watches_the_groups_of_the_recent_log_and_gives_them_five_minutes():
    watcher = condition(RULE)
    await watcher.query(LastMatches({DB: START - 14 * MINUTE, WEB: START - MINUTE, ("gone",): START - HOUR}))

    assert {DB, WEB} == set(watcher.groups)
    assert_fires_at(watcher, START + 5 * MINUTE)
    assert_fires_at(watcher, START + 9 * MINUTE, group=WEB)


@in_virtual_time
async def test_a_successor_finds_the_recent_groups_in_the_log_and_the_others_in_the_state(monkeypatch):
    monkeypatch.setattr(absence, "STORED_GROUPS", 0)
    watcher = await watching(DB, WEB)
    beat(watcher, WEB, START + 8 * MINUTE)
    state = watcher.stored()
    assert [DB] == [group.group for group in state.groups if group.group]

    successor = condition(RULE, state)
    assert successor.needs_query
    await successor.query(LastMatches({WEB: START + 8 * MINUTE}))
    assert_fires_at(successor, START + 10 * MINUTE)
    assert_fires_at(successor, START + 18 * MINUTE, group=WEB)


@in_virtual_time
async def test_an_edit_keeps_a_dead_host_whose_last_match_retention_has_removed():
    watcher = await watching(DB)
    read(watcher, START + HOUR)
    edited = condition(RULE, replace(watcher.stored(), condition="earlier"))
    await edited.query(LastMatches())

    assert [DB] == firing(edited)


@in_virtual_time
async def test_a_retirement_spares_a_group_that_has_had_a_match_since():
    watcher = await watching(DB, WEB)
    beat(watcher, WEB, START + 2 * MINUTE)
    for group in (DB, WEB):
        watcher.retire(Retirement("r", "1", "", group, "2", at_ms=START + MINUTE))

    assert DB not in watcher.groups
    assert WEB in watcher.groups


@in_virtual_time
async def test_the_state_is_stored_each_minute_while_a_group_may_yet_fire():
    watcher = await watching(DB)
    watcher.must_store = False
    read(watcher, START + MINUTE - 1)
    assert not watcher.must_store
    read(watcher, START + MINUTE)
    assert watcher.must_store

    watcher.must_store = False
    read(watcher, START + HOUR)
    assert not watcher.must_store, "all groups fire, so an idle cluster writes nothing"


@in_virtual_time
async def test_a_state_is_not_stored_between_a_match_and_its_evaluation():
    watcher = await watching(DB)
    watcher.observe([tally(DB, START)])

    assert not watcher.is_storable
    assert not watcher.is_settled


@in_virtual_time
async def test_an_edit_drops_a_group_whose_last_match_is_in_the_log_but_no_longer_matches():
    watcher = await watching(DB, WEB)
    read(watcher, START + HOUR)
    edited = condition(RULE, replace(watcher.stored(), condition="earlier"), START + HOUR)
    await edited.query(LastMatches({WEB: START}, has_other_messages=True))
    read(edited, START + HOUR)

    assert DB not in edited.groups
    assert [WEB] == firing(edited)


@in_virtual_time
async def test_a_group_that_fires_is_retired_whenever_its_last_match_was():
    watcher = await watching(DB)
    read(watcher, START + HOUR)
    watcher.retire(Retirement("r", "1", "", DB, "2", at_ms=START - HOUR))

    assert DB not in watcher.groups


@pytest.mark.parametrize(("match_ms", "is_watched"), [(START - MINUTE, False), (START - MINUTE + 1, True)])
@in_virtual_time
async def test_the_log_brings_back_a_retired_group_only_with_a_later_match(match_ms, is_watched):
    watcher = condition(RULE)
    watcher.retirements = {DB: Retirement("r", "1", "", DB, "2", at_ms=START - MINUTE)}
    await watcher.query(LastMatches({DB: match_ms}))

    assert is_watched == (DB in watcher.groups)
    assert_fires_at(watcher, match_ms + 10 * MINUTE if is_watched else START + 10 * MINUTE, DB if is_watched else ())


@pytest.mark.parametrize(
    "known",
    [
        {"is_firing": True},
        {"has_unreported": True},
        {"fired_ms": START},
        {"lag_ms": HOUR},
        {"sighting": Sighting(1, START, START, is_lone=True)},
        {"told_as": WEB},
        {"since_ms": START + MINUTE},
    ],
    ids=str,
)
@in_virtual_time
async def test_a_recent_group_is_stored_if_its_last_match_does_not_tell_all_about_it(known, monkeypatch):
    monkeypatch.setattr(absence, "STORED_GROUPS", 0)
    watcher = await watching(DB)
    watcher.groups[DB] = replace(watcher.groups[DB], **known)

    assert DB in [group.group for group in watcher.stored().groups]


@in_virtual_time
async def test_a_successor_that_stops_before_its_query_leaves_that_query_to_the_next_one():
    watcher = await watching(DB)
    successor = condition(RULE, replace(watcher.stored(), is_partial=True))

    assert condition(RULE, successor.stored()).needs_query


@pytest.mark.parametrize(("gap_ms", "is_reported"), [(10 * MINUTE, False), (10 * MINUTE + 1, True)])
@in_virtual_time
async def test_a_match_that_is_just_in_time_is_no_gap(gap_ms, is_reported):
    watcher = await watching(DB)
    read(watcher, START + gap_ms, tally(DB, START + gap_ms))

    assert is_reported == watcher.groups[DB].has_unreported


@in_virtual_time
async def test_a_match_that_is_dated_in_the_future_counts_from_its_arrival_and_its_lag_is_stored():
    watcher = await watching(DB)
    watcher.must_store = False
    read(watcher, START + SECOND, tally(DB, START + HOUR))

    assert watcher.must_store
    assert_fires_at(watcher, START + SECOND + 10 * MINUTE)


@in_virtual_time
async def test_an_edit_does_not_revive_a_group_by_a_match_from_when_its_clock_was_ahead():
    watcher = await watching(DB)
    read(watcher, START + 9 * MINUTE)
    state = replace(watcher.stored(), is_edited=True)
    state.groups[-1].sources += (tally(DB, START + HOUR).ids[0],)
    edited = condition(RULE, state)
    await edited.query(LastMatches({DB: START + HOUR}))

    assert_fires_at(edited, START + 10 * MINUTE)


@in_virtual_time
async def test_at_its_limit_a_rule_warns_of_new_groups_and_goes_on_watching_the_others(monkeypatch):
    watcher = await watching(DB)
    monkeypatch.setattr(absence, "GROUPS", len(watcher.groups))
    read(watcher, START + MINUTE, tally(WEB, START + MINUTE), tally(DB, START + MINUTE))

    assert watcher.warning
    assert WEB not in watcher.groups
    assert_fires_at(watcher, START + 11 * MINUTE)


@in_virtual_time
async def test_a_state_of_release_0_3_0_goes_on_from_the_last_matches_of_its_groups():
    """Its `count` is that of the matches which have ended a silence."""
    groups = [GroupState(DB, since_ms=START), GroupState(WEB, count=2, is_firing=True, since_ms=START + MINUTE)]
    new = condition(RULE)
    stored = ConditionState(kind=RULE.kind, by=RULE.by, condition=new.state.condition, groups=groups)
    watcher = condition(RULE, state_to_continue(msgspec.json.encode(stored), new.entry, RULE))

    assert 2 == watcher.groups[WEB].ending.messages
    assert [] == firing(watcher)
    assert_fires_at(watcher, START + 10 * MINUTE)


@in_virtual_time
async def test_an_outage_is_stored_and_a_match_from_before_it_does_not_shorten_the_time_to_retry():
    watcher = await watching(DB, rule=replace(RULE, absent_ms=10 * SECOND))
    watcher.must_store = False
    read(watcher, START + 5 * SECOND, serving_ms=START + 5 * SECOND)
    assert watcher.must_store

    read(watcher, START + HOUR, tally(DB, START + HOUR), serving_ms=START + HOUR)
    assert_fires_at(watcher, START + HOUR + MINUTE)


@in_virtual_time
async def test_one_old_match_puts_off_an_absence_by_two_of_its_usual_pauses_unless_a_live_one_follows():
    """It may be the first heartbeat after the clock of its sender was set back."""
    for is_followed, due_ms in ((False, START + 12 * MINUTE + 4 * SECOND), (True, START + 20 * MINUTE)):
        watcher = await watching(DB)
        beat(watcher, DB, START + MINUTE)
        read(watcher, START + 10 * MINUTE)
        read(watcher, START + 10 * MINUTE, tally(DB, START - 5 * HOUR))
        if is_followed:
            beat(watcher, DB, START + 10 * MINUTE)
            assert watcher.groups[DB].sighting is None

        assert_fires_at(watcher, due_ms)


@in_virtual_time
async def test_after_a_jump_of_our_clock_a_backlog_is_dated_by_the_new_time():
    watcher = await watching(DB)
    watcher.shift_clock(HOUR)
    read(watcher, START + HOUR + 9 * MINUTE, tally(DB, START + MINUTE))

    assert_fires_at(watcher, START + HOUR + 11 * MINUTE)


@in_virtual_time
async def test_a_rule_that_fires_as_a_whole_resolves_when_its_changed_query_finds_a_group():
    watcher = await watching()
    read(watcher, START + HOUR)
    edited = condition(RULE, replace(watcher.stored(), condition="earlier"), START + HOUR)
    await edited.query(LastMatches({DB: START + HOUR - MINUTE}))

    assert [] == firing(edited)


@in_virtual_time
async def test_a_new_rule_whose_only_match_is_long_overdue_fires_after_five_minutes_and_is_stored():
    watcher = condition(rule_of(by=(), absent_ms=26 * HOUR))
    await watcher.query(LastMatches({(): START - 72 * HOUR}))

    assert watcher.must_store
    assert_fires_at(watcher, START + 5 * MINUTE, group=())
    assert START - 72 * HOUR == watcher.groups[()].from_ms


@pytest.mark.parametrize("error", [UnavailableError("log", "down"), CostlyQueryError("slow"), TableLimitError("big")])
@in_virtual_time
async def test_a_new_rule_whose_older_log_cannot_be_read_counts_from_its_start(error):
    class RecentMatches(LastMatches):
        async def counts(self, rule, _span):
            if not rule.by:
                raise error
            return {}

    watcher = condition(RULE)
    await watcher.query(RecentMatches())

    assert_fires_at(watcher, START + 10 * MINUTE, group=())


@in_virtual_time
async def test_a_rule_neither_advances_nor_is_settled_until_it_knows_its_groups():
    watcher = condition(RULE)
    read(watcher, START + HOUR)
    assert START == watcher.state.checked_ms

    await watcher.query(LastMatches({DB: START}))
    assert not watcher.is_settled
    read(watcher, START)
    assert watcher.is_settled
    assert tally(DB, START).ids == watcher.groups[DB].sources


@in_virtual_time
async def test_the_first_group_ends_the_firing_of_the_whole_rule_even_if_only_the_log_has_it():
    watcher = await watching()
    read(watcher, START + HOUR)
    watcher.groups[DB] = GroupState(DB, since_ms=START + HOUR)
    read(watcher, START + HOUR)

    assert [] == firing(watcher)


@in_virtual_time
async def test_the_end_of_a_silence_has_the_range_of_its_matches():
    watcher = await watching(DB)
    read(watcher, START + HOUR)
    read(watcher, START + HOUR, tally(DB, START + HOUR - 5, START + HOUR))

    assert START + HOUR - 5 == watcher.groups[DB].ending.from_ms
    assert START + HOUR + 1 == watcher.groups[DB].ending.to_ms


@in_virtual_time
async def test_a_silence_keeps_its_start_and_its_identity_across_an_outage_of_ours():
    plain, interrupted = await watching(DB), await watching(DB)
    read(interrupted, START + MINUTE, serving_ms=START + MINUTE)
    for watcher in (plain, interrupted):
        read(watcher, START + HOUR)

    assert START == interrupted.groups[DB].from_ms
    assert plain.groups[DB].event_id == interrupted.groups[DB].event_id


@in_virtual_time
async def test_an_outage_counts_only_as_far_as_the_log_has_been_read():
    watcher = await watching(DB)
    read(watcher, START + MINUTE, serving_ms=START + HOUR)

    assert START + MINUTE == watcher.groups[DB].since_ms


@in_virtual_time
async def test_the_lag_of_a_sender_is_stored_when_it_appears_and_not_with_each_change():
    watcher = await watching(DB)
    for lag_ms, must_store in ((0, False), (-HOUR, True), (-2 * HOUR, False), (0, False)):
        watcher.must_store = False
        read(watcher, START, tally(DB, START - lag_ms))

        assert lag_ms == watcher.groups[DB].lag_ms
        assert must_store == watcher.must_store


@in_virtual_time
async def test_a_jump_of_our_clock_is_stored_and_voids_the_sightings_and_the_time_to_retry():
    watcher = await watching(DB, rule=replace(RULE, absent_ms=10 * SECOND))
    read(watcher, START + HOUR, serving_ms=START + HOUR)
    read(watcher, START + HOUR, tally(DB, START - 5 * HOUR))
    assert watcher.groups[DB].sighting
    watcher.must_store = False
    watcher.shift_clock(-MINUTE)
    read(watcher, START + HOUR - MINUTE)

    assert watcher.must_store
    assert watcher.groups[DB].sighting is None
    beat(watcher, WEB, START + HOUR - MINUTE)
    assert_fires_at(watcher, START + HOUR - 50 * SECOND, group=WEB)


@in_virtual_time
async def test_a_change_that_is_dated_before_the_last_evaluation_is_no_jump_of_the_clock():
    watcher = await watching(DB)
    watcher.advance(START - MINUTE, 0, is_last=True)

    assert START == watcher.state.checked_ms == watcher.groups[DB].since_ms


@in_virtual_time
async def test_a_commit_starts_the_minute_until_the_next_one_and_a_small_rule_is_stored_whole():
    watcher = await watching(DB)
    read(watcher, START + MINUTE)
    assert not watcher.stored().is_partial

    watcher.must_store = False
    read(watcher, START + 2 * MINUTE - 1)
    assert not watcher.must_store


@in_virtual_time
async def test_a_successor_takes_only_missing_groups_of_the_last_five_minutes_from_the_log():
    watcher = await watching(DB)
    read(watcher, START + MINUTE)
    successor = condition(RULE, replace(watcher.stored(), is_partial=True))
    await successor.query(LastMatches({DB: START + MINUTE, WEB: START - 5 * MINUTE}))

    assert WEB not in successor.groups
    assert START == successor.groups[DB].since_ms


@in_virtual_time
async def test_the_retirement_of_an_unknown_group_changes_nothing():
    watcher = await watching(DB)
    watcher.retire(Retirement("r", "1", "", WEB, "2", at_ms=START))

    assert DB in watcher.groups


@pytest.mark.parametrize("is_waiting", [False, True])
@in_virtual_time
async def test_a_state_of_release_0_3_0_keeps_the_empty_group_only_if_it_stands_for_the_rule(is_waiting):
    groups = [GroupState((), since_ms=START - MINUTE), *([] if is_waiting else [GroupState(DB, since_ms=START)])]
    new = condition(RULE)
    stored = replace(new.state, checked_ms=0, is_edited=False, is_waiting=is_waiting, groups=groups)
    watcher = condition(RULE, state_to_continue(msgspec.json.encode(stored), new.entry, RULE))

    assert [() if is_waiting else DB] == [*watcher.groups]
    assert groups[-1].since_ms == watcher.state.checked_ms


@in_virtual_time
async def test_an_edit_drops_an_unmatched_group_whose_last_message_is_unknown():
    watcher = await watching(DB, WEB)
    watcher.groups[DB].sources = ()
    edited = condition(RULE, replace(watcher.stored(), condition="earlier"))
    await edited.query(LastMatches())

    assert DB not in edited.groups
    assert WEB in edited.groups


@in_virtual_time
async def test_an_edit_counts_a_silence_from_a_later_match_of_the_new_query():
    watcher = await watching(DB)
    read(watcher, START + HOUR)
    edited = condition(RULE, replace(watcher.stored(), condition="earlier"), START + HOUR)
    await edited.query(LastMatches({DB: START + HOUR - 9 * MINUTE}))

    assert START + HOUR - 9 * MINUTE == edited.groups[DB].dated_ms
    assert_fires_at(edited, START + HOUR + MINUTE)


@in_virtual_time
async def test_the_oldest_group_that_was_only_sighted_is_forgotten_first(monkeypatch):
    monkeypatch.setattr(absence, "MAX_UNCONFIRMED_GROUPS", 1)
    watcher = await watching(("mail",))
    read(watcher, START, tally(DB, START - 5 * HOUR), tally(WEB, START - 5 * HOUR))
    read(watcher, START + MINUTE)
    read(watcher, START + MINUTE, *(tally(group, START + MINUTE - 5 * HOUR) for group in (WEB, DB)))

    assert WEB in watcher.groups
    assert DB not in watcher.groups
