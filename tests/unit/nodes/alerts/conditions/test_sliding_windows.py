"""The windows of a threshold slide by default, and take over from the fixed ones of release 0.10.0."""

import msgspec
import pytest

from common.alerts.straddling_bursts import exact_times_plan
from common.errors import TableLimitError
from nodes.alerts.conditions.log_queries import Tables
from nodes.alerts.state_encoding import state_to_continue
from tests.support.virtual_time import in_virtual_time
from tests.unit.nodes.alerts.conditions.rules import SECOND, START, condition
from tests.unit.nodes.alerts.evaluation import Evaluation, parsed_rule

OPTIONS = {"above": 10, "window": "10s"}
FIXED = {"every": "10s"}  # the windows of 0.10.0
FIRING, RESOLVED = "firing", "resolved"
# The matches in each second, the rule's `for`, and the notifications
CASES = {
    "a flood of three periods": (dict.fromkeys(range(10, 40), 3), None, [FIRING, FIRING, FIRING, RESOLVED]),
    "two blips": ({13: 30, 45: 30}, None, [FIRING, RESOLVED, FIRING, RESOLVED]),
    "too few": (dict.fromkeys(range(10, 22), 1), None, []),
    "a blip with for": ({18: 30, 19: 30}, "5s", []),
    "a flood with for": (dict.fromkeys(range(10, 40), 3), "5s", [FIRING, RESOLVED]),
}


def upgrade(run, **options):
    rule = parsed_rule("boom", **OPTIONS, **options)
    stored = msgspec.json.encode(run.condition.stored())
    run.condition = condition(rule, state_to_continue(stored, run.condition.entry, rule))


def take_over(run, **_options):
    run.take_over()


async def notifications(matches, *, handover=None, at_s=-1, **options):
    run = Evaluation("boom", **OPTIONS, **(FIXED if handover is upgrade else {}), **options)
    for second in range(75):
        if second == at_s:
            handover(run, **options)
        if second in matches:
            run.post(START + second * SECOND, count=matches[second])
        await run.at(START + second * SECOND + 500)
    return [str(notification.occasion) for notification in run.sent]


@pytest.mark.parametrize("case", CASES)
@in_virtual_time
async def test_fixed_windows_notify_as_often_as_sliding_ones(case):
    """The test of takeovers has the sliding ones."""
    matches, lasting, expected = CASES[case]

    assert await notifications(matches, lasting=lasting, **FIXED) == expected


@in_virtual_time
async def test_a_burst_across_the_edge_of_a_period_fires_unless_the_windows_are_fixed():
    assert await notifications({19: 8, 20: 8}) == [FIRING, RESOLVED]
    assert await notifications({19: 8, 20: 8}, **FIXED) == []


@in_virtual_time
async def test_a_blip_across_the_edge_of_a_period_does_not_satisfy_for():
    assert await notifications({19: 30, 20: 30}, lasting="2s") == []


@pytest.mark.slow
@in_virtual_time
async def test_a_count_near_the_threshold_does_not_flap():
    assert await notifications({10: 1, 12: 1, 15: 9, 21: 1, 23: 1}) == [FIRING, RESOLVED]


@pytest.mark.parametrize("lasting", [None, "5s"])
@in_virtual_time
async def test_a_late_record_that_lengthens_a_finished_burst_does_not_report_it_again(lasting):
    run = Evaluation("boom", **OPTIONS, lasting=lasting)
    for second in range(90):
        if second in range(10, 34):
            run.post(START + second * SECOND, count=2)
        if second == 70:
            sent = [*run.sent]
            run.post(START + 14 * SECOND)
            run.post(START + 33 * SECOND)
        await run.at(START + second * SECOND + 500)

    assert sent[-1].occasion == RESOLVED
    assert run.sent == sent


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("handover", "at_s"), [(upgrade, 16), (take_over, 16), pytest.param(upgrade, 23, marks=pytest.mark.slow)]
)
@pytest.mark.parametrize("case", CASES)
@in_virtual_time
async def test_an_upgrade_or_a_takeover_adds_no_notification_and_loses_none(case, at_s, handover):
    matches, lasting, expected = CASES[case]

    assert await notifications(matches, handover=handover, at_s=at_s, lasting=lasting) == expected


@pytest.mark.parametrize(("until_s", "expected"), [(32, [FIRING, RESOLVED]), (18, [])])
@in_virtual_time
async def test_an_upgrade_does_not_shorten_an_incident_that_waits_for_its_duration(until_s, expected):
    flood = dict.fromkeys(range(10, until_s), 12)

    assert await notifications(flood, handover=upgrade, at_s=23, lasting="20s") == expected


def spread(first_ms, span_ms, count=11):
    return [START + first_ms + span_ms * number // (count - 1) for number in range(count)]


async def sent_for(times_ms, *, arrives_s=None, **options):
    """Post each match at its time, or at the second that `arrives_s` has for its index."""
    run = Evaluation("boom", above=10, window="20s", **options)
    for second in range(0, 84, 2):
        for index, time_ms in enumerate(times_ms):
            if second == (arrives_s or {}).get(index, (time_ms - START) // (2 * SECOND) * 2):
                run.post(time_ms)
        await run.at(START + second * SECOND + 1_999)
    return run


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("first_ms", "span_ms", "options"),
    [
        (1_500, 19_000, {}),
        (1_500, 19_999, {"by": "host"}),
        (1_999, 18_002, {}),
        (4_500, 19_000, {"every": "5s"}),
        (3_500, 19_000, {"every": "3s"}),
        (1_500, 19_000, {"arrives_s": {0: 22}}),
        (1_500, 19_000, {"arrives_s": dict.fromkeys(range(11), 40)}),
    ],
)
@in_virtual_time
async def test_a_burst_within_its_window_fires_wherever_the_steps_fall(first_ms, span_ms, options):
    times_ms = spread(first_ms, span_ms)

    firing, resolved = (await sent_for(times_ms, **options)).sent

    assert firing.count == 11
    assert firing.from_ms <= times_ms[0]
    assert firing.to_ms > times_ms[-1]
    assert resolved.count == 11


@pytest.mark.parametrize("span_ms", [20_000, 20_400])
@in_virtual_time
async def test_matches_that_only_just_miss_the_window_do_not_fire(span_ms):
    assert (await sent_for(spread(1_500, span_ms))).sent == []


@pytest.mark.parametrize(("count", "span_ms"), [(10, 19_000), (11, 17_000)])
@in_virtual_time
async def test_exact_times_are_not_read_if_the_steps_decide(monkeypatch, count, span_ms):
    monkeypatch.delattr(Tables, "exact_times")

    run = await sent_for(spread(1_500, span_ms, count))

    assert bool(run.sent) == (count > 10)


@in_virtual_time
async def test_exact_times_that_do_not_fit_one_table_are_read_in_parts(monkeypatch):
    table = Tables._table

    async def limited(tables, rule, span, plan):
        if plan == exact_times_plan(rule.by) and span[1] - span[0] > SECOND:
            raise TableLimitError("too many rows")
        return await table(tables, rule, span, plan)

    monkeypatch.setattr(Tables, "_table", limited)

    assert [notification.count for notification in (await sent_for(spread(1_500, 19_000))).sent] == [11, 11]
