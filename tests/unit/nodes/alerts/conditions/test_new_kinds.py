"""When a rule with `new` reports a kind of message."""

import pytest

from common.errors import UnavailableError
from common.protocol.messages import Code, Failure
from nodes.alerts.conditions import new_kinds, notifier, past_forms
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import DB, HOUR, MINUTE, SECOND, START
from tests.unit.nodes.alerts.evaluation import Evaluation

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


@in_virtual_time
async def test_a_kind_is_new_again_only_after_it_was_away_for_the_duration():
    rule = await watching()
    for minute, expected in ((1, ["disk full"]), (60, []), (119, []), (180, ["disk full"])):
        rule.post(START + minute * MINUTE, "disk full")

        assert expected == await reported(rule, START + minute * MINUTE), minute


@in_virtual_time
async def test_a_message_that_is_dated_in_the_future_does_not_hide_its_kind_for_longer():
    rule = await watching()
    for dated_ms, now_ms in ((START + 5 * HOUR, START), (START + 2 * HOUR, START + 2 * HOUR)):
        rule.post(dated_ms, "disk full")

        assert ["disk full"] == await reported(rule, now_ms)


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
    monkeypatch.setattr(new_kinds, "CANDIDATES", 1)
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


@in_virtual_time
async def test_a_successor_that_knows_all_kinds_waits_at_most_half_a_minute_for_the_past(monkeypatch):
    rule = await watching()
    rule.take_over()
    monkeypatch.setattr(past_forms, "SLICE_S", 0)  # so it reads nothing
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
    notifier.forget(rule.condition, {DB}, START)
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


@in_virtual_time
async def test_a_kind_that_keeps_coming_is_reported_two_seconds_after_its_first_message():
    rule = await watching()
    for second in range(3):
        rule.post(START + second * SECOND, "disk full")
        await rule.at(START + second * SECOND)

    assert [3] == [notification.count for notification in rule.sent]


@in_virtual_time
async def test_a_full_summary_names_the_troubles_first_and_counts_the_others_once(monkeypatch):
    monkeypatch.setattr(new_kinds, "NAMED_KINDS", 1)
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
