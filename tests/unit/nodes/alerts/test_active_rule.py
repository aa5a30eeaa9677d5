"""How a rule in evaluation follows the log and its own changes."""

from msgspec.structs import replace

from common import ids
from common.protocol.alert_rules import Retirement, RuleEntry
from common.protocol.alerts import Watched
from nodes.alerts.active_rule import ActiveRule
from nodes.alerts.conditions.state import ConditionState, GroupState
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, HOUR, MINUTE, START, rule_of, tally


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
    active.join(FIRST.version, "unreported", ConditionState(groups=[GroupState(DB, count=1)]))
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
