"""Tests of delivery: an outbox gets notifications from the test, and stores them in a model log."""

import itertools
import math
from asyncio import sleep

import pytest
from msgspec.structs import replace

from common.alerts.destinations.catalog import limits_of, services, settings_type
from common.alerts.evaluator_protocol import RuleReport
from common.alerts.notifications import Notification, Occasion
from common.client.log_client import loop_time
from common.config import NotifySettings
from common.errors import DeliveryError, FailureScope
from common.protocol.log_message import Message
from nodes.alerts import delivery_backlog, delivery_queue
from nodes.alerts.outbox import RECONCILE_S, STOP_S
from tests.support.alert_world import new_id
from tests.support.outbox import heard, mute, notify, report, term, world_with_rule
from tests.support.selection.cases import quick_only
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.usefixtures("one_host")

ABSENT = {"absent_ms": 60_000}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "delay_s", "hosts"),
    [(NotifySettings(kind="slack"), 0.1, 3_000), (settings_type()(kind="webhook", summaries=True), 0.5, 500)],
)
@in_virtual_time
async def test_a_flood_arrives_whole_in_few_requests(settings, delay_s, hosts):
    world = world_with_rule(**ABSENT)
    world.receivers.pace, world.receivers.delay_s = limits_of(settings), delay_s
    async with term(world) as outbox:
        notify(world, outbox, range(hosts))
        await sleep(14)

    pauses_ms = [later - first for first, later in itertools.pairwise(world.receivers.attempts["ops"])]
    assert hosts == len(heard(world)) == len(set(heard(world)))
    assert min(pauses_ms, default=math.inf) >= 1_000 * limits_of(settings).interval_s


@pytest.mark.parametrize(("delay_s", "hosts"), [(0.5, 50), pytest.param(0.01, 1_100, marks=pytest.mark.slow)])
@in_virtual_time
async def test_a_webhook_gets_a_request_for_each_group(delay_s, hosts):
    """However slow it is, and however many groups fire. The states of a group stay in order."""
    world = world_with_rule(**ABSENT)
    world.receivers.pace, world.receivers.delay_s = limits_of(NotifySettings(kind="webhook")), delay_s
    async with term(world) as outbox:
        notify(world, outbox, range(hosts))
        notify(world, outbox, range(10), "resolved")
        await sleep(40)

    firing = [(str(host), "firing") for host in range(hosts)]
    assert heard(world) == [*firing, *((str(host), "resolved") for host in range(10))]
    assert len(world.receivers.attempts["ops"]) == hosts + 10


@pytest.mark.slow
@in_virtual_time
async def test_a_mute_stops_a_flood_of_single_requests_at_once():
    world = world_with_rule(**ABSENT)
    world.receivers.delay_s = 2
    async with term(world) as outbox:
        notify(world, outbox, range(200))
        await sleep(3)
        mute(world, 60)
        await sleep(30)

    assert 1 <= len(heard(world)) <= 3


@pytest.mark.sampled
@pytest.mark.parametrize("scope", [FailureScope.MESSAGE, FailureScope.UNKNOWN])
@pytest.mark.parametrize("refused", quick_only(["57"], ["0", "57"]))
@in_virtual_time
async def test_one_refused_notification_does_not_hold_back_its_summary(scope, refused):
    world = world_with_rule()
    world.receivers.pace = services()["slack"].limits
    world.receivers.refusal = lambda made: made.group == (refused,) and DeliveryError("bad text", 0, scope)
    async with term(world) as outbox:
        notify(world, outbox, range(100))
        await sleep(30)

        assert 99 == len(heard(world))
        assert 1 == report(outbox).pending
        assert "ops: bad text" == report(outbox).error


@in_virtual_time
async def test_a_refused_state_is_passed_and_never_arrives_after_the_later_one():
    world = world_with_rule(**ABSENT)
    world.receivers.refusal = lambda made: made.count == 7 and DeliveryError("bad text", 0, FailureScope.MESSAGE)
    async with term(world) as outbox:
        notify(world, outbox, "a", count=7)
        notify(world, outbox, "a", "resolved")
        await sleep(1)
        world.receivers.refusal = lambda _: None
        await sleep(40)

        assert [("a", "resolved")] == heard(world)
        assert 1 == report(outbox).failed


@pytest.mark.slow
@in_virtual_time
async def test_a_state_outlasts_the_day_of_retries(monkeypatch):
    monkeypatch.setattr(delivery_queue, "RETRY_S", 20)
    world = world_with_rule(**ABSENT)
    world.receivers.down["ops"] = 0
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(40)
        world.receivers.down.clear()
        await sleep(30)

        assert [("a", "firing")] == heard(world)
        assert 1 == report(outbox).failed


@pytest.mark.slow
@in_virtual_time
async def test_a_mute_holds_what_already_waits_and_uses_up_no_retries(monkeypatch):
    monkeypatch.setattr(delivery_queue, "RETRY_S", 20)
    world = world_with_rule()
    world.receivers.down["ops"] = 0
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(1.5)
        mute(world, 30)
        await sleep(1)
        notify(world, outbox, "aaa")
        await sleep(28)
        assert 2 == len(world.receivers.attempts["ops"])
        await sleep(4)
        world.receivers.down.clear()
        await sleep(10)

    assert [1, 3] == sorted(content.notification.count for content in world.receivers.received["ops"])


@in_virtual_time
async def test_an_absence_that_ends_within_a_mute_is_not_reported():
    world = world_with_rule(**ABSENT)
    mute(world, 5)
    async with term(world) as outbox:
        notify(world, outbox, "ab")
        notify(world, outbox, "a", "resolved")
        await sleep(20)

    assert [("b", "firing")] == heard(world)


@in_virtual_time
async def test_many_groups_wait_in_a_bounded_queue_and_lose_no_count(monkeypatch):
    monkeypatch.setattr(delivery_backlog, "GATHER_GROUPS", 12)
    world = world_with_rule()
    async with term(world) as outbox:
        notify(world, outbox, range(60))
        await sleep(1)

    assert 13 == len(heard(world))
    assert 60 == world.receivers.counted()


@in_virtual_time
async def test_a_new_destination_learns_what_fires_and_that_the_rule_is_removed():
    world = world_with_rule(**ABSENT)
    async with term(world) as outbox:
        notify(world, outbox, "ab")
        notify(world, outbox, "b", "resolved")
        await sleep(1)
        world.put("r", by=("host",), notify=("ops", "chat"), **ABSENT)
        await sleep(RECONCILE_S + 2)
    world.put("r", "")
    async with term(world):
        await sleep(3)

    assert [("a", "firing"), ("a", "unwatched")] == heard(world, "chat")
    assert [("a", "firing"), ("b", "firing"), ("b", "resolved"), ("a", "unwatched")] == heard(world)


@pytest.mark.slow
@in_virtual_time
async def test_alertmanager_keeps_hearing_what_fires_after_a_takeover_and_during_a_mute():
    world = world_with_rule(**ABSENT)
    world.receivers.pace = services()["alertmanager"].limits
    async with term(world) as outbox:
        notify(world, outbox, "ab")
        notify(world, outbox, "b", "resolved")
        await sleep(1)
    world.receivers.received.clear()
    mute(world, 600)
    async with term(world):
        await sleep(1.5 * world.receivers.pace.resend_s)

    assert [("a", "firing")] * 2 == heard(world)


@pytest.mark.slow
@in_virtual_time
async def test_the_state_is_repeated_once_if_two_evaluators_have_contradicted_each_other():
    world = world_with_rule(**ABSENT)
    async with term(world, reads=False) as first, term(world, reads=False) as second:
        notify(world, first, "a")
        notify(world, first, "a", "resolved")
        await sleep(2)
        notify(world, second, "a")
        await sleep(2)
    for _ in range(2):
        async with term(world):
            await sleep(RECONCILE_S + 2)

    assert [("a", "firing"), ("a", "resolved")] * 2 == heard(world)


@in_virtual_time
async def test_a_state_that_always_gets_an_internal_error_does_not_hold_back_its_group():
    world = world_with_rule(**ABSENT)
    world.receivers.refusal = lambda made: made.count == 7 and DeliveryError("500", 0, FailureScope.UNKNOWN)
    async with term(world) as outbox:
        notify(world, outbox, "a", count=7)
        notify(world, outbox, "a", "resolved")
        notify(world, outbox, "a")
        await sleep(20)

        assert [("a", "resolved"), ("a", "firing")] == heard(world)
        assert 1 == report(outbox).failed


@pytest.mark.sampled
@pytest.mark.parametrize("outage_s", quick_only([1.5, 8.5, 15.5], [1.5, 7.5, 8.5, 15.5, 25]))
@in_virtual_time
async def test_an_outage_with_internal_errors_loses_no_firing(outage_s):
    world = world_with_rule(**ABSENT)
    world.receivers.refusal = lambda _: DeliveryError("500", 0, FailureScope.UNKNOWN)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        notify(world, outbox, "a", "resolved")
        await sleep(outage_s)
        world.receivers.refusal = lambda _: None
        await sleep(RECONCILE_S + 3)

    assert [("a", "firing"), ("a", "resolved")] == heard(world)[-2:]


@pytest.mark.slow
@in_virtual_time
async def test_a_destination_that_is_taken_off_a_rule_hears_the_end_of_its_groups_once():
    world = world_with_rule(notify=("ops", "chat"), **ABSENT)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(1)
        world.receivers.down["chat"] = 0
        world.put("r", by=("host",), **ABSENT)
        await sleep(RECONCILE_S + 2)
        assert "" == report(outbox).error
        assert 0 == report(outbox).pending
    world.receivers.down.clear()
    async with term(world):
        await sleep(RECONCILE_S + 2)
        world.put("r", by=("host",), notify=("ops", "chat"), **ABSENT)
        await sleep(RECONCILE_S + 2)

    assert [("a", "firing"), ("a", "unwatched"), ("a", "firing")] == heard(world, "chat")
    assert [("a", "firing")] == heard(world)


@in_virtual_time
async def test_a_changed_destination_does_not_inherit_the_pause_of_the_old_one():
    world = world_with_rule()
    world.receivers.down["ops"] = 3_600
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(5)
        world.receivers.down.clear()
        world.receivers.settings = lambda _name: "another URL"
        await sleep(2)

    assert [("a", "firing")] == heard(world)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "status", "attempts"),
    [("webhook", 503, 7), ("webhook", 500, 7), ("webhook", 400, 12), ("ntfy", 429, 3), ("discord", 404, 1)],
)
@in_virtual_time
async def test_a_destination_that_refuses_everything_gets_one_growing_pause(kind, status, attempts):
    """However many groups wait. They arrive at once when it is repaired."""
    world = world_with_rule()
    world.receivers.pace = services()[kind].limits
    error = DeliveryError("no", scope=services()[kind].scope_of(status, ""), status=status)
    world.receivers.refusal = lambda _: error
    async with term(world) as outbox:
        notify(world, outbox, range(30))
        await sleep(65)
        assert len(world.receivers.attempts["ops"]) == attempts
        world.receivers.refusal = lambda _: None
        world.receivers.revision = lambda _name: "a new secret"
        await sleep(6)

    assert len(heard(world)) == 30


@in_virtual_time
async def test_a_rule_shows_the_error_of_a_destination_that_another_rule_has_paused():
    world = world_with_rule()
    world.put("other")
    world.receivers.down["ops"] = 3_600
    async with term(world) as outbox:
        other = world.rules()["other"]
        made = Notification(id="1", rule="other", kind=other.rule.kind, occasion=Occasion.FIRING, made_ms=0)
        outbox.add(made, other.origin, other.rule)
        await sleep(3)
        notify(world, outbox, "a")
        await sleep(3)

        assert len(world.receivers.attempts["ops"]) == 1
        assert report(outbox).pending == 1
        assert report(outbox).error == "ops: it is down"


@in_virtual_time
async def test_one_message_that_always_gets_an_internal_error_does_not_lengthen_the_pause():
    world = world_with_rule()
    world.receivers.refusal = lambda made: made.group == ("a",) and DeliveryError("500", 0, FailureScope.UNKNOWN)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(35)
        notify(world, outbox, "b")
        await sleep(2)

    assert heard(world) == [("b", "firing")]


@pytest.mark.slow
@pytest.mark.parametrize(("scope", "groups"), [(FailureScope.MESSAGE, 3), (FailureScope.UNKNOWN, 3)])
@in_virtual_time
async def test_refused_messages_are_retried_in_one_pause_which_does_not_hold_a_new_one(scope, groups):
    world = world_with_rule()
    world.receivers.refusal = lambda made: made.group != ("new",) and DeliveryError("refused", 0, scope)
    async with term(world) as outbox:
        notify(world, outbox, range(groups))
        await sleep(40)
        world.receivers.attempts.clear()
        await sleep(30)
        assert len(world.receivers.attempts["ops"]) == 1
        world.receivers.refusal = lambda _: None
        notify(world, outbox, ["new"])
        await sleep(5)

    assert len(heard(world)) == groups + 1


def refuse_bad(world, scope):
    world.receivers.refusal = lambda made: made.group[0].startswith("bad") and DeliveryError("no", 0, scope)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "status"), [("telegram", 400), ("pagerduty", 413), ("alertmanager", 422)])
@in_virtual_time
async def test_a_run_of_refusals_pauses_new_notifications_too(kind, status):
    world = world_with_rule()
    world.receivers.pace = services()[kind].limits
    refuse_bad(world, services()[kind].scope_of(status, ""))
    async with term(world) as outbox:
        for second in range(0, 66, 2):
            if second == 36:
                world.receivers.attempts.clear()
            notify(world, outbox, [f"bad{second % 5}"])
            await sleep(2)

        assert 1 <= len(world.receivers.attempts["ops"]) <= 2
        assert report(outbox).error == "ops: no"


@pytest.mark.sampled
@pytest.mark.parametrize("scope", [FailureScope.MESSAGE, FailureScope.UNKNOWN])
@in_virtual_time
async def test_good_messages_behind_a_run_of_bad_ones_wait_for_one_pause(scope):
    world = world_with_rule()
    refuse_bad(world, scope)
    async with term(world) as outbox:
        notify(world, outbox, [f"bad{number}" for number in range(50)])
        await sleep(40)
        notify(world, outbox, "abc")
        notify(world, outbox, ["bad0"])
        await sleep(31)

    assert len(heard(world)) == 3


@pytest.mark.parametrize(("hosts", "revision"), [(1, "a new secret"), (6, None)])
@in_virtual_time
async def test_a_destination_that_has_refused_everything_gets_each_state_in_order(hosts, revision):
    world = world_with_rule(**ABSENT)
    world.receivers.refusal = lambda _: DeliveryError("no", 0, FailureScope.MESSAGE)
    async with term(world) as outbox:
        notify(world, outbox, range(hosts))
        notify(world, outbox, range(hosts), "resolved")
        await sleep(10)
        world.receivers.refusal = lambda _: None
        world.receivers.revision = lambda _name: revision
        await sleep(25)

        assert report(outbox).failed == 0
    assert [occasion for host, occasion in heard(world) if host == "0"] == ["firing", "resolved"]


@pytest.mark.slow
@in_virtual_time
async def test_a_trickle_of_refused_messages_delays_no_good_one():
    world = world_with_rule()
    refuse_bad(world, FailureScope.MESSAGE)
    async with term(world) as outbox:
        for number in range(15):
            notify(world, outbox, [f"bad{number}", number])
            await sleep(2)
            assert len(heard(world)) == number + 1


@pytest.mark.slow
@in_virtual_time
async def test_open_alerts_are_sent_again_during_a_run_of_refusals():
    world = world_with_rule(**ABSENT)
    world.receivers.pace = services()["alertmanager"].limits
    refuse_bad(world, FailureScope.MESSAGE)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(2)
        notify(world, outbox, [f"bad{number}" for number in range(50)])
        world.receivers.received.clear()
        await sleep(95)

    assert heard(world) == [("a", "firing")]


@in_virtual_time
async def test_a_refusal_that_asks_for_a_pause_holds_new_messages():
    world = world_with_rule()
    world.receivers.refusal = lambda _: DeliveryError("no", 20, FailureScope.MESSAGE)
    async with term(world) as outbox:
        notify(world, outbox, "ab")
        await sleep(19)

    assert len(world.receivers.attempts["ops"]) == 1


@in_virtual_time
async def test_an_absence_that_ends_within_a_mute_is_not_reported_by_a_successor():
    world = world_with_rule(**ABSENT)
    mute(world, 10)
    for occasion in ("firing", "resolved"):
        async with term(world) as outbox:
            notify(world, outbox, "a", occasion)
    async with term(world):
        await sleep(12)

    assert heard(world) == []


@in_virtual_time
async def test_a_mute_does_not_hold_the_end_of_what_was_announced():
    world = world_with_rule(above=1, window_ms=60_000)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(2)
        mute(world, 20)
        await sleep(2)
        for occasion in ("reminder", "resolved", "firing", "resolved"):
            notify(world, outbox, "a", occasion)
        await sleep(5)
        assert heard(world) == [("a", "firing"), ("a", "resolved")]
        await sleep(20)

    assert heard(world) == [("a", "firing"), ("a", "resolved")] * 2


@in_virtual_time
async def test_a_successor_knows_which_recipients_have_a_deferred_notification():
    world = world_with_rule()
    world.receivers.refusal = lambda _: DeliveryError("mailbox full", 0, FailureScope.RECIPIENT, ("a@example.org",))
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(2)
    world.receivers.refusal = lambda _: None
    async with term(world):
        await sleep(2)

    assert [("a@example.org",)] == [content.delivered_to for content in world.receivers.received["ops"]]


def firing_of(entry, **members):
    """A notification of the host `a`, with a new id unless one is given."""
    rule = entry.rule
    made = Notification(id=new_id(), rule=rule.name, kind=rule.kind, occasion=Occasion.FIRING, made_ms=0, group=("a",))
    return replace(made, **members)


def add(world, outbox, rule="r", **members):
    entry = world.rules()[rule]
    outbox.add(firing_of(entry, **members), entry.origin, entry.rule)


@in_virtual_time
async def test_a_repeated_notification_is_sent_only_if_it_changes_the_state_of_its_group():
    world = world_with_rule(**ABSENT)
    async with term(world) as outbox:
        add(world, outbox, id="same")
        add(world, outbox, id="same")
        notify(world, outbox, "a", "resolved")
        add(world, outbox, id="same")
        await sleep(2)

    assert [("a", "firing"), ("a", "resolved"), ("a", "firing")] == heard(world)
    assert 3 == len({content.notification.id for content in world.receivers.received["ops"]})


@in_virtual_time
async def test_the_mute_of_a_group_holds_only_that_group_until_it_ends():
    world = world_with_rule()
    world.mute("r", 4, ("a",))
    async with term(world) as outbox:
        notify(world, outbox, "ab")
        await sleep(3)
        assert [("b", "firing")] == heard(world)
        await sleep(3)

    assert [("b", "firing"), ("a", "firing")] == heard(world)


@in_virtual_time
async def test_the_mute_of_a_group_does_not_hold_the_same_values_of_earlier_dimensions():
    world = world_with_rule()
    earlier = world.rules()["r"]
    world.put("r", by=("site",))
    world.mute("r", 60, ("a",))
    async with term(world) as outbox:
        outbox.add(firing_of(earlier), earlier.origin, earlier.rule)
        await sleep(2)

    assert [("a", "firing")] == heard(world)


@pytest.mark.parametrize("is_made_anew", [False, True])
@in_virtual_time
async def test_a_removed_rule_sends_only_the_ends_of_its_groups_and_shows_in_no_new_rule(is_made_anew):
    world = world_with_rule(**ABSENT)
    mute(world, 60)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        world.put("r", "")
        if is_made_anew:
            world.put("r", "bang", by=("host",))
        await sleep(4)

        assert () == report(outbox).history
    assert [("a", "unwatched")] == heard(world)
    assert ["boom"] == [content.rule.query for content in world.receivers.received["ops"]]


@in_virtual_time
async def test_a_waiting_notification_reaches_each_destination_once_however_its_rule_is_routed_meanwhile():
    world = world_with_rule(notify=("ops", "chat"))
    world.receivers.down["ops"] = 0
    async with term(world) as outbox:
        notify(world, outbox, "a")
        for destinations in (("ops",), ("ops", "chat"), ("chat",)):
            await sleep(1.5)
            world.put("r", by=("host",), notify=destinations)
        await sleep(1.5)
        world.receivers.down.clear()
        await sleep(5)

    assert [("a", "firing")] == heard(world, "chat")
    assert [] == heard(world)


@in_virtual_time
async def test_a_waiting_notification_returns_to_a_destination_that_its_rule_names_again():
    world = world_with_rule()
    mute(world, 5)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        for destination in ("chat", "ops"):
            world.put("r", by=("host",), notify=(destination,))
            await sleep(1.5)
    async with term(world):
        await sleep(4)

    assert [("a", "firing")] == heard(world)
    assert [] == heard(world, "chat")


@in_virtual_time
async def test_a_destination_that_returns_to_a_rule_before_it_has_heard_the_end_keeps_its_alert():
    world = world_with_rule(notify=("ops", "chat"), **ABSENT)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(1)
        world.receivers.down["chat"] = 0
        world.put("r", by=("host",), **ABSENT)
        await sleep(RECONCILE_S + 1)
        world.put("r", by=("host",), notify=("ops", "chat"), **ABSENT)
        await sleep(1.5)
        world.receivers.down.clear()
        await sleep(5)

    assert [("a", "firing")] == heard(world, "chat")


@in_virtual_time
async def test_the_destinations_of_a_rule_get_lines_only_from_the_topics_that_it_reads_now():
    world = world_with_rule()
    lines = [Message(new_id(), topic, topic=topic) for topic in ("audit", "payroll")]
    world.logs["c"].append(lines)
    earlier = world.rules()["r"]
    world.put("r", by=("host",), topics=("audit",))
    async with term(world) as outbox:
        ids = tuple(line.id for line in lines)
        outbox.add(firing_of(earlier, group=(), ids=ids), earlier.origin, earlier.rule, is_earlier=True)
        await sleep(2)

    (content,) = world.receivers.received["ops"]
    assert ["audit"] == [line.msg for line in content.lines]


@in_virtual_time
async def test_a_notification_waits_two_seconds_for_its_commit_and_is_stored_when_the_log_has_room_again():
    world = world_with_rule()
    world.is_full = True
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(1.9)
        assert [] == heard(world)
        await sleep(8)
        assert [("a", "firing")] == heard(world)
        assert outbox.problem

        world.is_full = False
        await sleep(9)
        assert not outbox.problem
    async with term(world) as successor:
        assert ["delivered"] == [entry.deliveries[0].state for entry in report(successor).history]


@in_virtual_time
async def test_a_summary_has_only_groups_of_the_same_dimensions():
    world = world_with_rule()
    world.receivers.pace = services()["slack"].limits
    entry = world.rules()["r"]
    async with term(world) as outbox:
        notify(world, outbox, "abc")
        outbox.add(firing_of(entry, group=("d",)), entry.origin, replace(entry.rule, by=("site",)))
        await sleep(4)

    assert 2 == len(world.receivers.attempts["ops"])


@in_virtual_time
async def test_a_refused_match_is_not_given_up_when_a_later_one_of_its_group_arrives():
    world = world_with_rule()
    world.receivers.refusal = lambda made: made.count == 7 and DeliveryError("bad text", 0, FailureScope.MESSAGE)
    async with term(world) as outbox:
        notify(world, outbox, "a", count=7)
        notify(world, outbox, "a")
        await sleep(2)
        world.receivers.refusal = lambda _: None
        await sleep(5)

    assert [1, 7] == [content.notification.count for content in world.receivers.received["ops"]]


@in_virtual_time
async def test_a_rule_does_not_show_what_a_destination_has_said_of_the_messages_of_another_rule():
    world = world_with_rule()
    world.put("other")
    world.receivers.refusal = lambda _: DeliveryError("cannot take 'private'", 0, FailureScope.UNKNOWN)
    async with term(world) as outbox:
        for host in "abcd":
            add(world, outbox, "other", group=(host,))
        await sleep(6)
        notify(world, outbox, "a")

        assert "were refused" in report(outbox).error
        assert "private" not in report(outbox).error


@in_virtual_time
async def test_a_rule_shows_an_invalid_configuration_before_a_missing_destination():
    world = world_with_rule(notify=("ops", "gone"))
    async with term(world) as outbox:
        assert "[notify.gone]" in report(outbox).error

        world.receivers.config_error = "invalid"
        assert "invalid" == report(outbox).error


@in_virtual_time
async def test_a_rule_warns_while_its_open_alerts_cannot_be_sent_again():
    world = world_with_rule(**ABSENT)
    world.receivers.pace = services()["alertmanager"].limits._replace(resend_s=2)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(1.5)
        world.receivers.down["ops"] = 0
        await sleep(2.2)
        assert "ops: it is down" == report(outbox).error

        world.receivers.down.clear()
        await sleep(4)
        assert "" == report(outbox).error


@in_virtual_time
async def test_an_alert_is_not_sent_again_to_a_destination_that_its_rule_no_longer_names():
    world = world_with_rule(**ABSENT)
    world.receivers.pace = services()["alertmanager"].limits._replace(resend_s=3)
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(1.5)
        world.put("r", by=("host",), notify=("chat",), **ABSENT)
        await sleep(6)

    assert [("a", "firing")] == heard(world)


@in_virtual_time
async def test_an_erasure_ends_only_its_group_and_removes_it_from_the_topic_with_its_mute():
    world = world_with_rule(**ABSENT)
    async with term(world) as outbox:
        notify(world, outbox, ["private", "b"])
        await sleep(1)
        world.mute("r", 3_600, ("private",))
        await sleep(1.5)
        assert any("private" in message.msg for message in world.logs["c"].between(internal=True))
        outbox.forget({("r", ("private",))})
        await sleep(3)

        assert [(("host",), ("b",))] == [*outbox.firing("r")]
    assert not any("private" in message.msg for message in world.logs["c"].between(internal=True))


@in_virtual_time
async def test_an_orderly_stop_waits_for_the_request_under_way_so_that_a_successor_does_not_repeat_it():
    world = world_with_rule(**ABSENT)
    world.receivers.delay_s = 1
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(0.5)
    assert 1 == len(heard(world))

    async with term(world):
        await sleep(0.5)
    assert 1 == len(world.receivers.attempts["ops"])


@pytest.mark.parametrize(("saves", "took_s"), [(True, STOP_S), (False, 0)])
@in_virtual_time
async def test_a_stop_is_held_up_neither_by_a_hung_destination_nor_by_a_full_log(saves, took_s):
    world = world_with_rule(**ABSENT)
    world.receivers.delay_s = 60
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(0.5)
        world.is_full = True
        notify(world, outbox, "b")
        began_s = loop_time()
        await outbox.close(saves=saves)

        assert pytest.approx(took_s, abs=0.1) == loop_time() - began_s


@in_virtual_time
async def test_a_full_log_is_a_problem_only_after_five_seconds_and_until_a_commit_succeeds():
    world = world_with_rule()
    async with term(world, reads=False) as outbox:
        world.is_full = True
        notify(world, outbox, "a")
        await sleep(4)
        assert not outbox.problem
        await sleep(4)
        assert outbox.problem

        world.is_full = False
        await sleep(9)
        assert not outbox.problem


@in_virtual_time
async def test_a_report_has_a_history_only_on_request_and_nothing_for_an_unknown_rule():
    world = world_with_rule(**ABSENT)
    async with term(world) as outbox:
        notify(world, outbox, "a")

        assert report(outbox).history
        assert not outbox.report(RuleReport(name="r"), has_history=False).history
        assert RuleReport(name="other") == outbox.report(RuleReport(name="other"), has_history=True)


@pytest.mark.parametrize(("is_earlier", "query"), [(True, "earlier"), (False, "boom")])
@in_virtual_time
async def test_a_notification_of_an_earlier_rule_is_worded_by_it_but_goes_to_the_present_destinations(
    is_earlier, query
):
    world = world_with_rule()
    entry = world.rules()["r"]
    match = firing_of(entry)
    async with term(world) as outbox:
        for _ in range(2):
            outbox.add(
                match, entry.origin, replace(entry.rule, query="earlier", notify=("chat",)), is_earlier=is_earlier
            )
        await sleep(0.5)

    assert [query] == [content.rule.query for content in world.receivers.received["ops"]]


@pytest.mark.slow
@in_virtual_time
async def test_an_unwatched_group_is_reported_up_to_the_present_and_without_its_count():
    world = world_with_rule(**ABSENT)
    async with term(world) as outbox:
        notify(world, outbox, "a", count=5)
        outbox.unwatch("r", [(("host",), ("a",)), (("host",), ("quiet",))])
        await sleep(0.5)
    _, ending = (content.notification for content in world.receivers.received["ops"])

    assert ending.made_ms == ending.to_ms > 0
    assert 0 == ending.count


@pytest.mark.slow
@in_virtual_time
async def test_a_slow_destination_that_is_taken_off_a_rule_gets_one_sign_off_also_if_the_rule_is_then_removed():
    world = world_with_rule(**ABSENT, notify=("ops", "chat"))
    async with term(world) as outbox:
        notify(world, outbox, "a")
        await sleep(0.5)
        world.put("r", by=("host",), **ABSENT)
        world.receivers.down["chat"] = 2 * RECONCILE_S + 1
        await sleep(2 * RECONCILE_S + 2)
        world.put("r", "")
        world.receivers.down.clear()
        await sleep(RECONCILE_S + 2)

    assert [("a", "firing"), ("a", "unwatched")] == heard(world, "chat") == heard(world)
