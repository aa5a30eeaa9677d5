"""When thresholds and computed rules fire and resolve."""

import pytest
from msgspec.structs import replace

from common.alerts.rules import Retirement
from common.errors import UnavailableError
from common.protocol.requests_and_replies import Code, Failure
from common.query.hints.result_warnings import Caveats
from common.query.protocol.tables import Tabulated
from nodes.alerts.conditions import table_query_condition, threshold
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, HOUR, MINUTE, SECOND, START, WEB
from tests.unit.nodes.alerts.evaluation import Evaluation

pytestmark = pytest.mark.usefixtures("one_host")

COUNT = "boom | stats count() as n by host"
THRESHOLD = {"by": "host", "above": 2, "window": "1m"}


def after(minutes):
    """When the window that ends so many minutes after START has had time to receive its records."""
    return START + minutes * MINUTE + 2 * SECOND


async def firing(query=COUNT, **members):
    """A rule with windows of a minute, for which `db` has fired in the first one."""
    rule = Evaluation(query, **{"window": "1m", **members})
    rule.post(START + SECOND, count=3)
    assert ["firing"] == await rule.at(after(1))
    return rule


@pytest.mark.slow
@in_virtual_time
async def test_a_threshold_fires_with_the_match_that_exceeds_it_and_shows_the_lines_of_its_window():
    rule = Evaluation("boom", **THRESHOLD | {"above": 3})
    rule.post(START - MINUTE)
    for number in range(1, 4):
        rule.post(START + number * SECOND)
        assert [] == await rule.at(START + number * SECOND)
    rule.post(START + 4 * SECOND)

    assert ["firing"] == await rule.at(START + 4 * SECOND)
    assert 4 == rule.sent[0].count
    assert 4 == len(rule.sent[0].ids)


@in_virtual_time
async def test_a_threshold_fires_at_once_for_a_group_beyond_those_that_it_counts_apart(monkeypatch):
    monkeypatch.setattr(threshold, "TALLIED_GROUPS", 1)
    rule = Evaluation("boom", **THRESHOLD | {"above": 9})
    rule.post(START, count=9)
    await rule.at(START + SECOND)
    rule.post(START + SECOND, host="web")
    await rule.at(START + 2 * SECOND)
    rule.post(START + 2 * SECOND)

    assert ["firing"] == await rule.at(START + 3 * SECOND)


@pytest.mark.slow
@pytest.mark.parametrize(("query", "members"), [("boom", THRESHOLD), (f"{COUNT} | where n>2", {"window": "1m"})])
@in_virtual_time
async def test_only_the_topics_of_a_rule_count_and_give_it_lines(query, members):
    rule = Evaluation(query, topics=("audit",), **members)
    other = rule.post(START + SECOND, count=1, topic="payroll")
    rule.post(START + 2 * SECOND, count=3, topic="audit")

    assert ["firing"] == await rule.at(after(1))
    assert 3 == rule.sent[0].count
    assert other not in rule.sent[0].ids


@pytest.mark.slow
@in_virtual_time
async def test_with_for_a_threshold_waits_for_the_end_of_its_window_and_an_edit_does_not_restart_its_time():
    rule = Evaluation("boom", **THRESHOLD, every="1m", lasting="1m")
    rule.post(START + SECOND, count=3)
    assert [] == await rule.at(after(1))
    rule.edit(after(1), "boom OR bang", **THRESHOLD, every="1m", lasting="1m")
    rule.post(after(1), count=3)

    assert [] == await rule.at(after(1) + SECOND)
    assert ["firing"] == await rule.at(after(2))
    assert START == rule.condition.firing_since_ms(rule.condition.groups[DB])


@pytest.mark.slow
@in_virtual_time
async def test_a_rule_for_too_few_matches_fires_for_an_idle_log_without_querying_it():
    rule = Evaluation("boom | stats count() as n | where n<1", window="1m")
    rule.post(START + SECOND)
    rule.post(START + MINUTE + SECOND)
    assert [] == await rule.at(after(2))
    rule.table_count = 0

    assert ["firing"] == await rule.at(after(3))
    assert [] == await rule.at(after(60))
    assert 0 == rule.table_count


@pytest.mark.slow
@in_virtual_time
async def test_a_group_does_not_resolve_while_its_tables_are_refused():
    rule = await firing()
    rule.post(after(1))
    rule.table_reply = Tabulated(rows=b"[]", refusal="too many groups")
    assert [] == await rule.at(after(3))
    assert "too many groups" in rule.condition.warning

    rule.table_reply = None
    rule.post(after(3), host="web")
    assert ["resolved", "firing"] == await rule.at(after(4))
    assert not rule.condition.warning


@pytest.mark.slow
@in_virtual_time
async def test_a_group_that_a_full_table_leaves_out_goes_on_firing(monkeypatch):
    rule = await firing()
    monkeypatch.setattr(table_query_condition, "GROUPS", 1)
    rule.post(after(1), host="web")

    assert ["firing"] == await rule.at(after(2))
    assert rule.condition.groups[DB].is_firing
    assert rule.condition.warning
    assert not rule.condition.covers(("mail",))


@pytest.mark.slow
@in_virtual_time
async def test_an_end_whose_count_has_failed_is_counted_by_the_next_query():
    rule = await firing("boom", **THRESHOLD, every="1m", delay="1m")
    assert [] == await rule.at(after(3) - 1)
    rule.table_reply = Failure(code=Code.STARTING, reason="joining")
    with pytest.raises(UnavailableError):
        await rule.at(after(3))
    rule.table_reply = None

    assert ["resolved"] == await rule.at(after(3))
    assert 3 == rule.sent[-1].count


@in_virtual_time
async def test_a_backlog_of_windows_is_worked_off_in_steps_and_shows_as_lag(monkeypatch):
    monkeypatch.setattr(table_query_condition, "QUERIED_STEPS", 2)
    rule = Evaluation(COUNT, window="1m")
    for minute in range(3):
        rule.post(after(minute))

    assert ["firing"] == await rule.at(after(3))
    assert not rule.condition.is_settled
    assert 2 * SECOND == rule.condition.lag_ms
    assert [] == await rule.at(after(3))
    assert 0 == rule.condition.lag_ms


@pytest.mark.slow
@in_virtual_time
async def test_a_late_burst_that_takes_several_queries_is_reported_once_with_all_its_matches(monkeypatch):
    monkeypatch.setattr(table_query_condition, "QUERIED_STEPS", 1)
    rule = Evaluation("boom", **THRESHOLD | {"window": "2m", "every": "1m"})
    rule.post(START - HOUR, count=3)
    rule.post(START)

    assert [] == await rule.at(START + 40 * SECOND)
    assert [] == await rule.at(START + 45 * SECOND)
    assert ["firing", "resolved"] == await rule.at(START + 50 * SECOND)
    assert 3 == rule.sent[-1].count


@pytest.mark.slow
@in_virtual_time
async def test_a_burst_of_stragglers_waits_a_moment_and_stays_open_if_more_follow():
    rule = Evaluation("boom", **THRESHOLD)
    rule.post(START)
    await rule.at(START + SECOND)
    rule.post(START - 5 * MINUTE, count=3)
    assert [] == await rule.at(START + 2 * SECOND)
    rule.post(START - 5 * MINUTE + SECOND)

    assert ["firing"] == await rule.at(START + 3 * SECOND)
    assert not rule.sent[0].is_over


@pytest.mark.slow
@in_virtual_time
async def test_a_late_record_repeats_a_burst_neither_after_a_takeover_nor_after_an_edit():
    rule = await firing("boom", **THRESHOLD)
    assert ["resolved"] == await rule.at(after(2))
    rule.take_over()
    rule.edit(after(2), "boom OR bang", **THRESHOLD)
    rule.post(after(2))
    rule.post(START + 2 * SECOND)

    assert [] == await rule.at(after(2) + SECOND)
    assert [] == await rule.at(after(4))


@pytest.mark.slow
@in_virtual_time
async def test_a_group_is_forgotten_a_day_after_its_burst():
    rule = await firing()
    await rule.at(after(24 * 60))
    assert DB in rule.condition.groups

    await rule.at(after(24 * 60 + 2))
    assert DB not in rule.condition.groups


@pytest.mark.sampled
@pytest.mark.parametrize("is_noticed", [True, False], ids=["by this evaluator", "before a takeover"])
@in_virtual_time
async def test_after_the_clock_was_set_back_a_burst_ends_and_new_ones_fire(is_noticed):
    rule = await firing()
    if is_noticed:
        rule.condition.shift_clock(-HOUR)
    await rule.at(after(1) - HOUR)
    rule.post(after(1) - HOUR, host="web")
    await rule.at(after(2) - HOUR)

    assert [WEB] == [group.group for group in rule.condition.groups.values() if group.is_firing]


@in_virtual_time
async def test_a_retired_group_fires_only_for_a_match_after_its_retirement():
    rule = Evaluation(COUNT, window="1m")
    rule.post(START + SECOND)
    rule.post(START + SECOND + 1, host="web")
    rule.condition.retirements = {group: Retirement("r", "1", "", group, "2", START + SECOND) for group in (DB, WEB)}
    await rule.at(after(1))

    assert [WEB] == [notification.group for notification in rule.sent]


@in_virtual_time
async def test_a_group_that_receivers_know_but_the_state_lacks_is_resolved():
    """As when the state of the other side of a split has won."""
    rule = await firing()
    rule.take_over(groups=[])

    assert ["resolved"] == await rule.at(after(1))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "members"),
    [
        ("boom | stats count() by @level", {"window": "1m"}),
        ("boom", THRESHOLD | {"by": "@level"}),
        ("boom", {"absent": "10s", "by": "@level"}),
    ],
)
@in_virtual_time
async def test_after_an_upgrade_a_stored_group_gets_the_values_that_its_last_match_has_now(query, members):
    rule = Evaluation(query, **members)
    await rule.at(START)
    rule.post(START + SECOND, "ERROR boom", count=3)
    await rule.at(after(1))
    (present,) = [group for group in rule.condition.groups.values() if group.is_firing]
    spelling, present.group = present.group, ("old spelling",)
    rule.take_over(release="0.1.0")
    await rule.condition.query(rule.tables)

    assert ("old spelling",) == rule.condition.groups[spelling].told_as
    assert rule.condition.must_store


@pytest.mark.slow
@in_virtual_time
async def test_late_records_end_a_burst_whose_last_window_they_make_quiet():
    rule = await firing(f"{COUNT} | where n<4")
    rule.post(START + MINUTE - 1)
    await rule.at(after(1))
    await rule.at(after(1) + 10 * SECOND)

    assert ["firing", "resolved"] == [notification.occasion for notification in rule.sent]


@in_virtual_time
async def test_a_late_record_does_not_bring_up_the_earlier_burst_of_another_group():
    rule = Evaluation("boom", **THRESHOLD)
    rule.post(START - HOUR, count=3)
    rule.skip_log()
    rule.post(START - HOUR, host="web", count=3)
    await rule.at(START + SECOND)

    assert [WEB] == [notification.group for notification in rule.sent]


@pytest.mark.slow
@in_virtual_time
async def test_a_group_fires_on_until_its_retirement_is_applied_so_that_it_does_not_resolve():
    rule = await firing()
    rule.post(after(1))
    rule.condition.retirements = {DB: Retirement("r", "1", "", DB, "2", after(2))}

    assert [] == await rule.at(after(2))


@pytest.mark.slow
@in_virtual_time
async def test_a_new_delay_applies_at_once_and_its_end_needs_no_further_window():
    rule = await firing("boom", **THRESHOLD)
    rule.condition.amend(rule.condition.entry, replace(rule.condition.rule, delay_ms=30 * SECOND))

    assert [] == await rule.at(after(2))
    assert ["resolved"] == await rule.at(after(2) + 30 * SECOND)


@pytest.mark.slow
@in_virtual_time
async def test_a_group_that_an_edit_keeps_fires_on_and_one_that_it_drops_is_unwatched():
    rule = Evaluation("boom", **THRESHOLD)
    rule.post(START, count=5)
    rule.post(START, host="web", count=3)
    await rule.at(START + SECOND)
    rule.edit(START + SECOND, "boom", **THRESHOLD | {"above": 4})

    assert ["unwatched"] == await rule.at(START + 2 * SECOND)
    assert [DB] == [*rule.condition.groups]
    assert rule.condition.must_store


@pytest.mark.slow
@in_virtual_time
async def test_a_threshold_fires_at_once_again_for_a_group_whose_earlier_burst_it_remembers():
    rule = await firing("boom", **THRESHOLD)
    rule.post(after(2), count=2)
    assert ["resolved"] == await rule.at(after(2) + SECOND)
    rule.post(after(2) + SECOND)

    assert ["firing"] == await rule.at(after(2) + 2 * SECOND)


@pytest.mark.slow
@in_virtual_time
async def test_a_threshold_whose_matches_are_erased_no_longer_fires_in_its_open_window():
    rule = Evaluation("boom", **THRESHOLD)
    last = rule.post(START, count=3)
    await rule.at(START + SECOND)
    rule.log.append(await rule.log.journal.plan_erasure(last))
    rule.condition.recheck()

    assert ["resolved"] == await rule.at(START + 2 * SECOND)


@in_virtual_time
async def test_an_edited_rule_for_too_few_matches_goes_on_waiting_for_its_late_shipper():
    query = "boom | stats count() as n | where n<1"
    rule = Evaluation(query, window="1m")
    for minute in (-5, -4):
        rule.post(after(minute))
        await rule.at(after(minute + 5))
    rule.edit(after(1), f"bang OR {query}", window="1m")
    await rule.at(after(1))

    assert [] == rule.sent
    assert rule.condition.state.checked_ms < START


@pytest.mark.parametrize(("query", "members"), [("boom", THRESHOLD), (COUNT, {"window": "1m"})])
@in_virtual_time
async def test_a_rule_is_not_settled_and_needs_no_query_before_it_has_read_the_log(query, members):
    watcher = Evaluation(query, **members).condition

    assert not watcher.is_settled
    assert not watcher.needs_query


@pytest.mark.slow
@in_virtual_time
async def test_a_threshold_asks_again_only_when_new_matches_could_take_a_further_group_over_it():
    rule = Evaluation("boom", **THRESHOLD | {"above": 9})
    rule.post(START, count=10)
    rule.post(START, host="web", count=7)
    await rule.at(START + SECOND)
    rule.table_count = 0
    for host, count in (("db", 9), ("web", 2), ("mail", 5)):
        rule.post(START + SECOND, host=host, count=count)
    assert [] == await rule.at(START + 2 * SECOND)
    assert 0 == rule.table_count

    rule.post(START + 2 * SECOND, host="web")
    assert ["firing"] == await rule.at(START + 3 * SECOND)


@in_virtual_time
async def test_a_new_threshold_finds_the_lines_of_matches_that_are_older_than_itself():
    rule = Evaluation("boom", **THRESHOLD)
    posted = tuple(rule.post(START + number) for number in range(3))
    rule.skip_log()
    await rule.at(START + SECOND)

    assert [posted] == [notification.ids for notification in rule.sent]


@in_virtual_time
async def test_a_rule_stays_settled_when_its_next_window_ends_but_may_then_fire():
    watcher = (await firing()).condition
    assert not watcher.may_fire
    watcher.advance(after(2), 0, is_last=False)

    assert watcher.is_settled
    assert watcher.may_fire


@in_virtual_time
async def test_a_rule_covers_its_firing_groups_and_quiet_ones_with_its_dimensions():
    watcher = (await firing()).condition
    assert watcher.covers(WEB)
    assert not watcher.covers(("web", "eu"))

    watcher.state.has_dropped = True
    assert watcher.covers(DB)
    assert not watcher.covers(WEB)


@in_virtual_time
async def test_at_its_limit_a_rule_forgets_finished_bursts_but_not_firing_ones(monkeypatch):
    watcher = (await firing()).condition
    finished = replace(watcher.groups[DB], is_firing=False, unfinished=[])
    assert watcher.remembers(finished)

    monkeypatch.setattr(table_query_condition, "GROUPS", 1)
    assert not watcher.remembers(finished)
    assert watcher.remembers(watcher.groups[DB])


@pytest.mark.slow
@in_virtual_time
async def test_a_burst_of_release_0_3_0_goes_on_and_ends_with_its_count():
    rule = await firing("boom", **THRESHOLD)
    rule.take_over(checked_ms=0, groups=[replace(rule.condition.groups[DB], bursts=[], unfinished=[])])

    assert ["resolved"] == await rule.at(after(2))
    assert 3 == rule.sent[-1].count


@in_virtual_time
async def test_an_end_whose_count_is_refused_is_reported_without_it():
    rule = await firing("boom", **THRESHOLD, every="1m", delay="1m")
    await rule.at(after(3) - 1)
    rule.table_reply = Tabulated(rows=b"[]", refusal="too many groups")

    assert ["resolved"] == await rule.at(after(3))
    assert 0 == rule.sent[-1].count


@pytest.mark.slow
@in_virtual_time
async def test_a_window_with_matches_is_evaluated_among_empty_ones_and_keeps_its_caveats():
    rule = Evaluation("| stats max(took) as slowest | where slowest>1", window="1m")
    rule.post(after(5), took="unreadable")
    rule.post(after(5), took=2)
    assert ["firing", "resolved"] == await rule.at(after(9))
    assert START + 5 * MINUTE == rule.sent[0].from_ms
    assert ["slowest"] == [name for name, _ in rule.sent[0].values]

    rule.condition.recheck()
    await rule.at(after(10))
    assert Caveats() != rule.condition.caveats


@pytest.mark.slow
@in_virtual_time
async def test_an_incident_behind_a_late_shipper_ends_once_and_delays_no_other_end():
    rule = Evaluation("boom", **THRESHOLD)
    for minute in range(5):
        if minute < 3:
            rule.post(after(minute - 5), count=3)
        if minute < 1:
            rule.post(after(minute), host="web", count=3)
        await rule.at(after(minute) + SECOND)
        ended = [notification.group for notification in rule.sent if not notification.occasion.is_firing]
        assert (minute >= 2) == (WEB in ended), minute
        assert (minute >= 4) == (DB in ended), minute

    assert [WEB, DB] == ended
