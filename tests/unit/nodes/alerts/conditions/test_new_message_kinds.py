"""When a rule with `new` reports a kind of message."""

import pytest

from common.errors import UnavailableError
from common.protocol.requests_and_replies import Code, Failure
from nodes.alerts.conditions import notification_builder
from nodes.alerts.error_tracking import message_kind_history, new_message_kinds
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, HOUR, MINUTE, SECOND, START
from tests.unit.nodes.alerts.evaluation import Evaluation

pytestmark = pytest.mark.usefixtures("one_host")

JOINING = Failure(code=Code.STARTING, reason="joining")


async def watching(**members):
    """A rule that has read its empty past."""
    rule = Evaluation("", new="1h", by="host", **members)
    await rule.at(START)
    return rule


async def reported(rule, now_ms):
    """The patterns that are reported for the kinds that have arrived by some time, once they are gathered."""
    rule.sent.clear()
    for time_ms in (now_ms, now_ms + 2 * SECOND):
        await rule.at(time_ms)
    return [dict(notification.values).get("pattern") for notification in rule.sent]


@pytest.mark.slow
@in_virtual_time
async def test_a_kind_is_new_again_only_after_it_was_away_for_the_duration():
    rule = await watching()
    for minute, expected in ((1, ["disk full"]), (60, []), (119, []), (180, ["disk full"])):
        rule.post(START + minute * MINUTE, "disk full")

        assert expected == await reported(rule, START + minute * MINUTE), minute


@pytest.mark.slow
@in_virtual_time
async def test_a_message_that_is_dated_in_the_future_does_not_hide_its_kind_for_longer():
    rule = await watching()
    for dated_ms, now_ms in ((START + 5 * HOUR, START), (START + 2 * HOUR, START + 2 * HOUR)):
        rule.post(dated_ms, "disk full")

        assert ["disk full"] == await reported(rule, now_ms)


@pytest.mark.slow
@in_virtual_time
async def test_many_variants_are_one_kind_with_the_count_and_the_range_of_all():
    rule = await watching()
    names = ["ann", "bob", "eve", "joe", "kim", "lee", "max", "sam", "tom", "zoe"]
    for number, name in enumerate(names):
        rule.post(START - number, f"the job for {name} has finished")

    assert 1 == len(await reported(rule, START))
    assert len(names) == rule.sent[0].count
    assert START - 9 == rule.sent[0].from_ms
    assert START + 1 == rule.sent[0].to_ms


@pytest.mark.slow
@in_virtual_time
async def test_a_cooldown_holds_the_kinds_of_its_group_until_it_ends():
    rule = await watching(cooldown="1m")
    rule.post(START, "disk full")
    await reported(rule, START)
    rule.post(START + 3 * SECOND, "connection lost")
    rule.post(START + 3 * SECOND, "fan stopped", host="web")

    assert ["fan stopped"] == await reported(rule, START + 3 * SECOND)
    assert [] == await rule.at(START + MINUTE + 2 * SECOND - 1)
    assert ["firing"] == await rule.at(START + MINUTE + 2 * SECOND)


@in_virtual_time
async def test_a_changed_rule_reports_the_kinds_that_its_cooldown_holds():
    rule = await watching(cooldown="1h")
    for text in ("disk full", "connection lost"):
        rule.post(START, text)
        await reported(rule, START + len(rule.sent) * 3 * SECOND)
    rule.condition.advance(START + MINUTE, 0, is_last=True)
    assert rule.condition.needs_query
    await rule.condition.query(rule.tables)

    assert 1 == len(rule.condition.state.closing)
    assert not rule.condition.needs_query


@pytest.mark.sampled
@pytest.mark.parametrize("jump_ms", [HOUR, -HOUR])
@in_virtual_time
async def test_a_jump_of_our_clock_neither_hastens_nor_delays_a_report(jump_ms):
    rule = await watching()
    rule.post(START, "disk full")
    await rule.at(START)
    rule.condition.shift_clock(jump_ms)

    assert [] == await rule.at(START + jump_ms + SECOND)
    assert ["firing"] == await rule.at(START + jump_ms + 2 * SECOND)


@in_virtual_time
async def test_kinds_beyond_the_limit_are_counted_also_by_a_successor(monkeypatch):
    monkeypatch.setattr(new_message_kinds, "CANDIDATES", 1)
    rule = Evaluation("", new="1h")
    for text in ("disk full", "the connection was lost", "fan 3 has stopped turning"):
        rule.post(START, text)
    rule.table_reply = JOINING
    with pytest.raises(UnavailableError):
        await rule.at(START)
    assert 1 == len(rule.condition.groups), "the limit holds also while the log cannot be read"

    rule.table_reply = None
    rule.take_over()
    await reported(rule, START + SECOND)
    assert [1, 2] == [notification.new_kinds for notification in rule.sent]


@pytest.mark.slow
@in_virtual_time
async def test_a_successor_that_knows_all_kinds_waits_at_most_half_a_minute_for_the_past(monkeypatch):
    rule = await watching()
    rule.take_over()
    monkeypatch.setattr(message_kind_history, "SLICE_S", 0)  # so it reads nothing
    rule.post(START, "disk full")
    await rule.at(START)

    assert [] == await rule.at(START + 30 * SECOND - 1)
    assert 30 * SECOND - 1 == rule.condition.lag_ms
    assert not rule.condition.stored().has_reported_all
    assert ["firing"] == await rule.at(START + 30 * SECOND)


@in_virtual_time
async def test_a_kind_that_waits_for_the_outbox_loses_the_values_of_an_erased_group():
    rule = await watching()
    rule.post(START, "disk full")
    await rule.at(START)
    rule.condition.advance(START + 2 * SECOND, 0, is_last=False)
    await rule.condition.query(rule.tables)
    notification_builder.forget(rule.condition, {DB}, START)
    (waiting,) = rule.condition.state.closing

    assert () == waiting.group
    assert () == waiting.values
    assert () == waiting.sources


@in_virtual_time
async def test_the_last_day_of_an_import_is_not_new_but_a_live_message_beside_it_is():
    rule = await watching()
    rule.post(START - 48 * HOUR, "the cache was cleared")
    rule.post(START - 5 * HOUR, "connection lost")
    rule.post(START, "disk full")

    assert ["disk full"] == await reported(rule, START)


@pytest.mark.slow
@in_virtual_time
async def test_a_kind_that_keeps_coming_is_reported_two_seconds_after_its_first_message():
    rule = await watching()
    for second in range(3):
        rule.post(START + second * SECOND, "disk full")
        await rule.at(START + second * SECOND)

    assert [3] == [notification.count for notification in rule.sent]


@in_virtual_time
async def test_a_full_summary_names_the_troubles_first_and_counts_the_others_once(monkeypatch):
    monkeypatch.setattr(new_message_kinds, "NAMED_KINDS", 1)
    rule = await watching()
    rule.post(START - 1, "a backup has begun")
    rule.post(START, "write error")
    assert ["write error", None] == await reported(rule, START)

    assert [] == await rule.at(START + MINUTE)


@in_virtual_time
async def test_a_state_has_all_kinds_only_when_the_past_is_read_and_is_then_stored():
    rule = Evaluation("", new="1h")
    assert not rule.condition.stored().kinds.is_complete
    await rule.at(START)

    assert rule.condition.stored().kinds.is_complete
    assert rule.condition.must_store


@pytest.mark.parametrize(("new", "step_ms"), [("10s", MINUTE), ("1h", HOUR), ("7d", 24 * HOUR)])
@in_virtual_time
async def test_matches_are_tallied_in_steps_of_the_duration_between_a_minute_and_a_day(new, step_ms):
    assert step_ms == Evaluation("", new=new).condition.watch("").step_ms


@pytest.mark.slow
@in_virtual_time
async def test_a_rule_needs_a_query_only_after_its_first_match_and_while_a_report_is_due():
    assert not Evaluation("", new="1h").condition.needs_query
    rule = await watching()
    assert not rule.condition.needs_query
    assert 0 == rule.condition.lag_ms

    rule.post(START, "disk full")
    await rule.at(START)
    for after_ms, lag_ms in ((2 * SECOND - 1, 0), (2 * SECOND, 1), (5 * SECOND, 3 * SECOND)):
        rule.condition.advance(START + after_ms, 0, is_last=False)
        assert bool(lag_ms) == rule.condition.needs_query
        assert lag_ms == rule.condition.lag_ms


@pytest.mark.slow
@in_virtual_time
async def test_a_reported_kind_is_known_from_its_last_message_and_leaves_only_its_cooldown():
    rule = await watching(cooldown="1m")
    last = rule.post(START - 9, "disk full", count=2)
    await reported(rule, START)

    assert [START - 8] == [*rule.condition.stored().kinds.last_ms.values()]
    assert [DB] == [*rule.condition.groups]
    assert last in rule.condition.groups[DB].sources
    assert 32 == len(rule.sent[0].id)


@pytest.mark.slow
@in_virtual_time
async def test_a_stored_kind_expires_a_day_after_the_duration():
    rule = await watching()
    rule.post(START, "disk full")
    await reported(rule, START)
    for now_ms, count in ((START + 25 * HOUR, 1), (START + 25 * HOUR + 1, 0)):
        await rule.at(now_ms)

        assert count == len(rule.condition.stored().kinds.last_ms)


@pytest.mark.slow
@in_virtual_time
async def test_a_waiting_kind_has_the_range_and_the_sources_of_messages_that_arrive_out_of_order():
    rule = await watching()
    newer = rule.post(START - 5, "disk full")
    await rule.at(START)
    older = rule.post(START - 9, "disk full")
    await rule.at(START + 1)
    (candidate,) = rule.condition.groups.values()

    assert START - 9 == candidate.latest.from_ms
    assert START - 4 == candidate.latest.to_ms
    assert (newer, older) == candidate.sources


@pytest.mark.slow
@in_virtual_time
async def test_a_late_kind_is_new_if_no_import_of_its_group_has_come_within_a_minute():
    rule = await watching()
    rule.post(START - 48 * HOUR, "the cache was cleared")
    await rule.at(START)
    rule.post(START - 5 * HOUR, "connection lost")

    assert ["connection lost"] == await reported(rule, START + MINUTE)


@pytest.mark.slow
@in_virtual_time
async def test_a_third_rewording_of_what_was_just_reported_is_left_out():
    rule, texts = await watching(), ["backup job done", "backup: job done", "done (backup job)"]
    counts = []
    for number, text in enumerate(texts):
        rule.post(START + number * MINUTE, text)
        counts.append(len(await reported(rule, START + number * MINUTE)))

    assert [1, 1, 0] == counts


@pytest.mark.slow
@pytest.mark.parametrize(("changes", "is_complete"), [({}, True), ({"release": "0.1.0"}, False)], ids=str)
@in_virtual_time
async def test_a_successor_has_all_kinds_before_it_reads_the_past_only_from_its_own_release(changes, is_complete):
    rule = await watching()
    rule.take_over(**changes)

    assert is_complete == rule.condition.stored().kinds.is_complete
