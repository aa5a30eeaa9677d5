"""How a rule in evaluation follows the log and its own changes."""

import asyncio
import math

import pytest
from msgspec.structs import replace

from common import ids
from common.alerts.evaluator_protocol import Watched
from common.alerts.rules import Retirement, RuleEntry
from nodes.alerts import rule_runtime_state
from nodes.alerts.conditions.state import ConditionState, GroupState
from nodes.alerts.rule_runtime_state import CHANGE_RETRY_S, ERROR_S, ActiveRule
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, HOUR, MINUTE, SECOND, START, WEB, rule_of, tally


def entry_of(version, revision=1, **options):
    version, revision = ids.last_id(START + version), ids.last_id(START + revision)
    return RuleEntry(
        name="r", version=version, revision=revision, rule=rule_of(**options), position="start", changed_at="change"
    )


FIRST = entry_of(1)


def loaded(stored=None):
    return ActiveRule.load(FIRST, FIRST.rule, stored, START)


@in_virtual_time
async def test_position_waiting_matches_and_times_outlast_a_takeover():
    active = loaded()
    active.observe(Watched(next="next", tallies=(tally(DB, START, messages=3),), truncated=True), 0, START)
    active.last_fired_ms = START - 1
    assert active.must_store, "retention has removed records that it had not read"
    successor = loaded(active.take_progress())

    assert "next" == successor.position
    assert 3 == successor.condition.groups[DB].count
    assert START == successor.missed_ms
    assert START - 1 == successor.last_fired_ms


@in_virtual_time
async def test_a_rule_is_settled_only_at_the_end_of_the_log_and_keeps_its_position_after_an_error():
    active = loaded()
    active.observe(Watched(next="other", error="too costly"), 0, START)
    assert "start" == active.position
    assert "too costly" == active.error

    active.observe(Watched(next="next", behind=1), 0, START)
    assert not active.error
    assert not active.is_settled
    active.observe(Watched(next="end"), 0, START)
    assert active.is_settled


@in_virtual_time
async def test_a_new_query_waits_for_the_records_before_it_but_destinations_and_cooldown_change_at_once():
    active, last = loaded(), entry_of(2, revision=2, by=("site",), notify=("chat",), cooldown_ms=MINUTE)
    active.follow([FIRST, last], START)
    assert ("host",) == active.rule.by
    assert ("chat",) == active.rule.notify
    assert MINUTE == active.rule.cooldown_ms
    assert "change" == active.watch().until

    for result, has_ended in (({"behind": 1}, False), ({"missing": 1}, False), ({}, True)):
        active.observe(Watched(next="next", **result), 0, START)
        assert has_ended == active.has_ended, result


@in_virtual_time
async def test_a_change_that_watches_the_same_records_applies_at_once_and_ends_the_pause_after_an_error():
    active, edited = loaded(), entry_of(2, severity="info")
    active.observe(Watched(next="start", error="too costly"), 0, START)
    active.follow([FIRST, edited], START)

    assert edited == active.entry
    assert not active.error
    assert active.retry_s <= 0


@in_virtual_time
async def test_a_rule_that_gets_other_topics_forgets_when_it_fired_for_the_earlier_ones():
    active = loaded()
    active.last_fired_ms = active.missed_ms = START
    active.follow([FIRST, entry_of(2, revision=2, topics=("audit",))], START)

    assert 0 == active.last_fired_ms == active.missed_ms


@in_virtual_time
async def test_the_records_that_another_evaluator_has_read_are_skipped_only_if_it_has_reported_their_matches():
    active = loaded()
    active.join(FIRST.version, "unreported", ConditionState(groups=[GroupState(DB, count=1, has_unreported=True)]))
    active.join("another entry", "other", ConditionState())
    active.join(FIRST.version, "reported", ConditionState())

    assert ("reported",) == active.watch().also


@in_virtual_time
async def test_a_retirement_is_applied_once_at_the_end_of_the_log_and_never_dated_in_the_future():
    active, retirement = loaded(), Retirement("r", "", "", DB, "2", at_ms=START + HOUR)

    def ends_cooldown(each):
        active.condition.groups[DB] = GroupState(DB, fired_ms=START)
        active.retire({DB: each}, START)
        return not active.condition.groups[DB].fired_ms

    assert not ends_cooldown(retirement)
    active.observe(Watched(next="end"), 0, START)
    assert ends_cooldown(retirement)
    assert {"2": START} == active.condition.state.retirements
    assert not ends_cooldown(retirement)
    assert ends_cooldown(replace(retirement, version="3"))


@pytest.mark.parametrize(("made_ms", "start_ms"), [(START - HOUR, START - HOUR), (0, START)])
@in_virtual_time
async def test_a_new_rule_begins_when_it_was_made_or_else_now(made_ms, start_ms):
    active = ActiveRule.load(replace(FIRST, made_ms=made_ms), FIRST.rule, None, START)

    assert start_ms == active.condition.state.checked_ms


@in_virtual_time
async def test_a_match_tells_how_far_a_rule_is_behind_and_whether_it_has_something_to_store():
    active = loaded()
    active.join(FIRST.version, "other", ConditionState())
    active.observe(Watched(next="next", behind=7), 0, START + 1)
    assert 7 == active.behind
    assert START + 1 == active.condition.observed_ms
    assert () == active.watch().also
    assert not active.has_new_matches
    assert 0 == active.missed_ms

    active.observe(Watched(next="end", tallies=(tally(DB, START),)), 0, START)
    assert active.has_new_matches
    active.take_progress()
    assert not active.has_new_matches
    assert "end" == active.stored_position


@in_virtual_time
async def test_repeated_losses_to_retention_cause_a_commit_only_after_a_minute_without_one():
    active = loaded()
    for now_ms, must_store in ((START, True), (START + MINUTE - 1, False), (START + 2 * MINUTE - 1, True)):
        active.observe(Watched(next="next", truncated=True), 0, now_ms)

        assert must_store == active.must_store
        active.take_progress()


@in_virtual_time
async def test_a_change_waits_for_missing_records_and_counts_only_the_attempts_without_progress():
    active = loaded()
    active.follow([FIRST, entry_of(2, revision=2)], START)
    active.observe(Watched(next="next", missing=1), 0, START)
    assert 1 == active.failures
    assert CHANGE_RETRY_S == active.retry_s

    active.observe(Watched(next="next", behind=1), 0, START)
    active.observe(Watched(next="end"), 0, START)
    assert 0 == active.failures


@in_virtual_time
async def test_a_rule_pauses_after_an_error_and_shows_that_of_its_match_first():
    active = loaded()
    active.query_error = "no table"
    assert "no table" == active.error

    active.observe(Watched(next="start", error="too costly"), 0, START)
    assert "too costly" == active.error
    assert ERROR_S == active.retry_s


@pytest.mark.parametrize(("absent_s", "read_s", "notify_s"), [(0, 0, 1), (40, 2, 4), (600, 3, 5)])
@in_virtual_time
async def test_an_absence_reads_and_notifies_less_often_the_longer_its_time_is(absent_s, read_s, notify_s):
    active = ActiveRule.load(FIRST, rule_of(absent_ms=absent_s * SECOND), None, START)
    active.observe(Watched(next="end"), 100, START)

    assert 100 + read_s == active.retry_s
    assert notify_s == active.notify_pause_s


def recording_advances(active, monkeypatch):
    advances = []

    def advance(read_ms, serving_ms, *, is_last):
        advances.append({"read_ms": read_ms, "serving_ms": serving_ms, "is_last": is_last})

    monkeypatch.setattr(active.condition, "advance", advance)
    return advances


@in_virtual_time
async def test_a_condition_advances_only_at_the_end_of_the_log_to_the_time_of_that_request(monkeypatch):
    active = loaded()
    advances = recording_advances(active, monkeypatch)
    active.advance(START, 2)
    active.observe(Watched(next="end"), 5, START)
    active.advance(START, 2)

    assert [{"read_ms": START + 5 * SECOND, "serving_ms": START + 2 * SECOND, "is_last": False}] == advances


@pytest.mark.parametrize(("changed_ms", "read_ms"), [(SECOND, START + SECOND), (HOUR, START + MINUTE)])
@in_virtual_time
async def test_a_changed_condition_ends_at_the_change_but_not_in_the_future(changed_ms, read_ms, monkeypatch):
    active = loaded()
    active.follow([FIRST, entry_of(2, revision=changed_ms)], START)
    advances = recording_advances(active, monkeypatch)
    active.observe(Watched(next="change"), 0, START)
    await asyncio.sleep(60)
    active.advance(START, -math.inf)

    assert [{"read_ms": read_ms, "serving_ms": 0, "is_last": True}] == advances


@in_virtual_time
async def test_the_need_of_a_condition_for_a_commit_lasts_until_one_is_made():
    active = loaded()
    active.condition.must_store = True
    for _ in range(2):
        active.advance(START, 0)
        assert active.must_store

    active.take_progress()
    active.advance(START, 0)
    assert not active.must_store


@in_virtual_time
async def test_a_rule_is_not_settled_before_its_condition_is():
    active = ActiveRule.load(FIRST, rule_of(absent_ms=MINUTE), None, START)
    active.observe(Watched(next="end"), 0, START)

    assert not active.is_settled


@in_virtual_time
async def test_a_further_retirement_does_not_repeat_an_earlier_one_and_only_a_new_one_is_stored():
    active, retirements = loaded(), {DB: Retirement("r", "", "", DB, "2", at_ms=START)}
    active.observe(Watched(next="end"), 0, START)
    active.retire(retirements, START)
    active.take_progress()
    active.retire(retirements, START)
    assert retirements == active.condition.retirements
    assert not active.must_store

    active.condition.groups[DB] = GroupState(DB, fired_ms=START)
    active.retire(retirements | {WEB: Retirement("r", "", "", WEB, "3", at_ms=START)}, START)
    assert active.condition.groups[DB].fired_ms
    assert active.must_store


@in_virtual_time
async def test_a_rule_is_left_alone_by_its_own_position_and_by_an_unchanged_entry():
    active = loaded()
    active.observe(Watched(next="end"), 0, START)
    active.last_fired_ms, condition = START, active.condition
    active.join(FIRST.version, "end", ConditionState())
    active.follow([FIRST], START)

    assert active.is_settled
    assert not active.must_store
    assert START == active.last_fired_ms
    assert condition is active.condition


@in_virtual_time
async def test_a_new_entry_is_stored_and_reads_the_log_again_without_earlier_failures_or_joins():
    active = loaded()
    active.join(FIRST.version, "other", ConditionState())
    active.is_current = True
    active.fail()
    active.follow([FIRST, entry_of(2, severity="info")], START)

    assert active.must_store
    assert not active.is_settled
    assert 0 == active.failures
    assert () == active.watch().also


@pytest.mark.parametrize(("edited_ms", "start_ms"), [(SECOND, SECOND), (-HOUR, 0), (HOUR, MINUTE)])
@in_virtual_time
async def test_a_new_condition_begins_at_the_edit_and_stops_the_query_of_the_old_one(edited_ms, start_ms):
    """It begins neither within what was evaluated nor in the future."""
    active = loaded()
    query = active.query = asyncio.create_task(asyncio.sleep(1))
    active.follow([entry_of(2, revision=edited_ms, by=("site",))], START + MINUTE)
    await asyncio.wait([query])

    assert START + start_ms == active.condition.state.checked_ms
    assert query.cancelled()


@in_virtual_time
async def test_an_edited_rule_goes_on_waiting_for_the_late_shipper_of_a_quiet_group():
    first, edited = (entry_of(number, revision=number, by=(), above=number, window_ms=MINUTE) for number in (1, 2))
    active = ActiveRule.load(first, first.rule, None, START)
    active.observe(Watched(next="end", tallies=(tally((), START - MINUTE),)), 0, START)
    active.advance(START, -math.inf)
    active.follow([edited], START)

    assert MINUTE == active.condition.stored().windows.front.late_ms


@in_virtual_time
async def test_a_large_state_is_stored_less_often(monkeypatch):
    active = loaded()
    size = len(bytes(active.take_progress().state))
    assert 0 == active.store_s

    monkeypatch.setattr(rule_runtime_state, "STORED_BYTES", size // 3)
    active.take_progress()
    assert 3 == active.store_s
