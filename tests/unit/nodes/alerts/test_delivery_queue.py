"""When the queue of one destination makes its requests, and what it records of their outcomes."""

import contextlib
from asyncio import create_task, sleep, wait

import pytest
from msgspec.structs import replace

from common.alerts.destinations.catalog import services
from common.alerts.notifications import LabelSet, Occasion
from common.alerts.rules import RuleKind
from common.client.log_client import loop_time
from common.errors import DeliveryError, FailureScope
from nodes.alerts import delivery_queue
from nodes.alerts.delivery_ledger import Ledger
from nodes.alerts.delivery_queue import COMMIT_S, DeliveryQueue
from nodes.alerts.destinations import DeliveryLimits
from nodes.alerts.network_side import NetworkSide
from nodes.alerts.split_review import SplitReview
from tests.support.nodes.alert_state import delivery
from tests.support.notifications import NOW_MS, content_of
from tests.support.virtual_time import in_virtual_time

SINGLE, SUMMARIES = DeliveryLimits(batch=1), DeliveryLimits(flood=2)
PAGERDUTY, ALERTMANAGER = services()["pagerduty"].limits, services()["alertmanager"].limits
RULE = content_of(severity="info").rule
MOMENT_S = 0.1


class ScriptedCourier:
    """Stands for the courier of one queue. A request takes 10 ms.

    Attributes:
        failures: the scope of the failure of each request with the delivery of this sequence.
        requests, times_s: the sequences in each request, and its time rounded to seconds.
        sent: the deliveries of all requests.
        delivered_to: the recipients that a failed request has reached.
    """

    def __init__(self, pace):
        self.pace, self.table, self.is_mute = pace, None, False
        self.failures, self.requests, self.times_s, self.sent = {}, [], [], []
        self.delivered_to = ()
        self.ledger = Ledger()
        review = SplitReview("ops", NetworkSide(), None, self.ledger, self, now_ms=lambda: NOW_MS)
        self.queue = DeliveryQueue("ops", self.ledger, self, lambda: NOW_MS, NOW_MS, review=review)

    async def add(self, *deliveries, wait_s=MOMENT_S):
        """Queue deliveries whose commit succeeds at once."""
        for each in deliveries:
            self.queue.add(each)
            self.queue.release(each)
        await sleep(wait_s)

    def limits(self, _destination):
        return self.pace

    def settings(self, _destination):
        return self.table

    def revision(self, _destination):
        return "unchanged"

    def rule(self, _delivery):
        return RULE

    find_rule = rule

    def is_routed(self, _delivery):
        return True

    def is_muted(self, _delivery):
        return self.is_mute

    def fitting(self, deliveries):
        return len(deliveries)

    async def send(self, deliveries):
        self.requests.append([each.sequence for each in deliveries])
        self.times_s.append(round(loop_time()))
        self.sent += deliveries
        await sleep(0.01)
        for each in deliveries:
            if scope := self.failures.get(each.sequence):
                raise DeliveryError(f"no {each.sequence}", scope=scope, delivered_to=self.delivered_to)
        return ""


@contextlib.asynccontextmanager
async def running(pace=SINGLE, failures=()):
    courier = ScriptedCourier(pace)
    courier.failures.update(failures)
    task = create_task(courier.queue.run())
    await sleep(0)
    yield courier
    courier.queue.close()
    await wait([task], timeout=MOMENT_S)
    assert task.result() is None, "a closed queue ends at once"


def hosts(*numbers, **attributes):
    return [delivery(number, host=str(number), **attributes) for number in numbers]


def changed(stored, **members):
    return replace(stored, notification=replace(stored.notification, **members))


def end(number, **attributes):
    return delivery(number, Occasion.RESOLVED, **attributes)


@in_virtual_time
async def test_a_delivery_is_sent_as_soon_as_it_is_stored_and_then_recorded_as_delivered():
    firing = delivery(1)
    async with running() as ops:
        ops.queue.add(firing)
        await sleep(MOMENT_S)
        assert [] == ops.requests
        ops.queue.release(firing)
        await sleep(MOMENT_S)

        assert "delivered" == firing.state
        assert 1 == firing.attempts
        assert not ops.queue.has(firing.subject)


@in_virtual_time
async def test_a_delivery_that_another_evaluator_has_finished_is_not_sent():
    async with running() as ops:
        ops.queue.add(delivery(1))
        ops.queue.adopt(delivery(1, state="delivered"))
        await sleep(COMMIT_S + 1)

    assert [] == ops.requests


@pytest.mark.parametrize(
    ("is_mute", "kind", "was_muted"),
    [(True, RuleKind.ABSENT, True), (True, RuleKind.ANY, False), (False, RuleKind.ABSENT, False)],
)
@in_virtual_time
async def test_only_a_state_that_is_made_during_a_mute_is_stored_as_muted(is_mute, kind, was_muted):
    ops, stored = ScriptedCourier(SINGLE), delivery(1, kind=kind)
    ops.is_mute = is_mute
    ops.queue.add(stored)

    assert was_muted == stored.was_muted


@pytest.mark.parametrize(
    ("attributes", "is_mute", "state"),
    [
        ({"was_muted": True}, True, "gathered"),
        ({}, True, "pending"),
        ({"was_muted": True, "attempts": 1}, True, "pending"),
        ({"was_muted": True}, False, "pending"),
    ],
    ids=str,
)
@in_virtual_time
async def test_a_successor_drops_a_muted_absence_with_its_end_only_if_nobody_can_have_sent_it(
    attributes, is_mute, state
):
    ops, firing = ScriptedCourier(SINGLE), delivery(1, **attributes)
    ops.is_mute = is_mute
    ops.queue.adopt(firing)
    ops.is_mute = True
    ops.queue.add(end(2))

    assert state == firing.state


@in_virtual_time
async def test_an_absence_that_was_attempted_keeps_its_end_within_a_mute():
    resolved = end(2)
    async with running(failures={1: FailureScope.DESTINATION}) as ops:
        await ops.add(delivery(1))
        ops.is_mute = True
        await ops.add(resolved)

    assert "pending" == resolved.state


@in_virtual_time
async def test_an_outage_shows_on_every_delivery_that_it_holds_up_until_a_request_succeeds():
    first, waiting, new, muted, later = hosts(1, 2, 3, 4, 5)
    async with running(failures={1: FailureScope.DESTINATION}) as ops:
        await ops.add(first, waiting)
        await ops.add(new)
        ops.is_mute = True
        await ops.add(muted)
        assert "no 1" == first.error == waiting.error == new.error
        assert "" == muted.error

        ops.is_mute, ops.failures = False, {}
        await sleep(2)
        ops.queue.add(later)
        assert "" == later.error


@pytest.mark.parametrize("scope", [FailureScope.DESTINATION, FailureScope.MESSAGE])
@in_virtual_time
async def test_a_delivery_is_retried_after_growing_pauses_until_its_time_is_over(scope, monkeypatch):
    monkeypatch.setattr(delivery_queue, "RETRY_S", 6)
    firing = delivery(1)
    async with running(failures={1: scope}) as ops:
        await ops.add(firing, wait_s=16)

    assert [0, 1, 3, 7] == ops.times_s
    assert "failed" == firing.state
    assert NOW_MS == firing.failed_ms
    assert pytest.approx(7, abs=0.2) == firing.tried_s


@in_virtual_time
async def test_the_time_of_a_mute_does_not_count_as_tried():
    firing = delivery(1)
    async with running(failures={1: FailureScope.MESSAGE}) as ops:
        await ops.add(firing)
        ops.is_mute = True
        await sleep(5)
        ops.is_mute = False
        await sleep(1)

    assert 2 == firing.attempts
    assert 0 == firing.tried_s


@in_virtual_time
async def test_new_settings_end_the_pause_within_a_second_and_their_limits_apply():
    async with running(failures={1: FailureScope.DESTINATION}) as ops:
        await ops.add(delivery(1), wait_s=8)
        await ops.add(*hosts(2, 3))
        ops.table, ops.pace, ops.failures = "new", SUMMARIES, {}
        await sleep(1)

    assert [1, 2, 3] == sorted(ops.requests[-1])


@in_virtual_time
async def test_a_successful_retry_ends_the_pause_of_the_other_retries_but_a_new_success_does_not():
    async with running(failures=dict.fromkeys((1, 2), FailureScope.MESSAGE)) as ops:
        await ops.add(*hosts(1), wait_s=4)
        await ops.add(*hosts(3))
        assert [3] == ops.requests[-1]

        await ops.add(*hosts(2))
        ops.failures = {}
        await sleep(2)
        assert [[2], [1]] == ops.requests[-2:]


@pytest.mark.parametrize(("count", "requests"), [(2, [[1], [2]]), (3, [[1, 2, 3]])])
@in_virtual_time
async def test_only_a_flood_is_sent_as_a_summary(count, requests):
    async with running(SUMMARIES) as ops:
        await ops.add(*hosts(*range(1, count + 1)))

    assert requests == ops.requests


@pytest.mark.parametrize(
    ("scope", "second"),
    [(FailureScope.MESSAGE, [1, 2]), (FailureScope.UNKNOWN, [1, 2]), (FailureScope.DESTINATION, [1, 2, 3, 4])],
)
@in_virtual_time
async def test_a_summary_is_halved_only_if_one_of_its_messages_may_be_to_blame(scope, second):
    async with running(SUMMARIES, {4: scope}) as ops:
        await ops.add(*hosts(1, 2, 3, 4), wait_s=1.5)

    assert second == ops.requests[1]


@in_virtual_time
async def test_a_refused_delivery_is_retried_alone_and_not_in_the_summary_of_new_ones():
    async with running(SUMMARIES, {1: FailureScope.MESSAGE}) as ops:
        await ops.add(*hosts(1))
        ops.is_mute = True
        await ops.add(*hosts(2, 3, 4), wait_s=2)
        ops.is_mute = False
        await sleep(1)

    assert [[1], [2, 3, 4], [1]] == ops.requests[:3]


@pytest.mark.parametrize(("scope", "state"), [(FailureScope.MESSAGE, "failed"), (FailureScope.UNKNOWN, "pending")])
@in_virtual_time
async def test_a_state_is_overtaken_and_given_up_at_once_only_if_it_is_certainly_refused(scope, state):
    firing = delivery(1)
    async with running(failures={1: scope}) as ops:
        await ops.add(firing, end(2), wait_s=2)

    assert state == firing.state
    assert (state == "failed") == ([2] in ops.requests)


@pytest.mark.parametrize(("first", "attempts"), [(Occasion.FIRING, 5), (Occasion.RESOLVED, 4)])
@in_virtual_time
async def test_after_four_internal_errors_the_next_state_is_tried_and_only_a_firing_gets_a_last_attempt(
    first, attempts
):
    failing = delivery(1, first)
    async with running(failures={1: FailureScope.UNKNOWN}) as ops:
        await ops.add(failing, delivery(2, Occasion.UNWATCHED), wait_s=12)

    assert [[1], [1], [1], [1], [2]] == ops.requests[:5]
    assert attempts == failing.attempts
    assert "failed" == failing.state


@in_virtual_time
async def test_after_three_internal_errors_the_newest_delivery_is_tried_and_no_other_shows_their_reason():
    deliveries = hosts(1, 2, 3, 4, 5, 6)
    async with running(failures=dict.fromkeys((1, 2, 3), FailureScope.UNKNOWN)) as ops:
        await ops.add(*deliveries, wait_s=4)
        assert "no 1" == deliveries[0].error
        assert "3 requests" in deliveries[3].error
        await sleep(4)

    assert [[1], [2], [3], [6], [5], [4]] == ops.requests[:6]


@in_virtual_time
async def test_a_pager_gets_no_end_past_a_refused_firing_but_the_present_state():
    async with running(PAGERDUTY, {1: FailureScope.MESSAGE}) as ops:
        await ops.add(delivery(1))
        await ops.add(end(2), wait_s=1.5)

    assert [[1], [1]] == ops.requests
    assert ops.sent[-1].notification.is_over


@pytest.mark.parametrize(("pace", "is_held"), [(PAGERDUTY, True), (SINGLE, False)], ids=["pager", "webhook"])
@in_virtual_time
async def test_only_a_pager_waits_for_the_commit_of_the_last_state_of_a_group(pace, is_held):
    async with running(pace) as ops:
        ops.queue.add(end(2))
        await ops.add(delivery(1))

    assert is_held == (ops.requests == [])


@in_virtual_time
async def test_a_pager_gets_each_match_of_a_group_by_itself():
    async with running(PAGERDUTY) as ops:
        ops.queue.add(delivery(3, kind=RuleKind.ANY))
        await ops.add(delivery(1, kind=RuleKind.ANY), delivery(2, kind=RuleKind.ANY))

    assert [[1], [2]] == ops.requests


@pytest.mark.parametrize(("pace", "requests"), [(PAGERDUTY, [[1]]), (SINGLE, [[1], [2]])], ids=["pager", "webhook"])
@in_virtual_time
async def test_during_a_mute_only_a_pager_is_spared_the_end_of_a_group_that_fires_again(pace, requests):
    async with running(pace) as ops:
        await ops.add(delivery(1))
        ops.is_mute = True
        await ops.add(end(2), delivery(3))

    assert requests == ops.requests


@pytest.mark.parametrize(
    ("pace", "is_over", "count"),
    [(PAGERDUTY, True, 1), (PAGERDUTY, False, 0), (ALERTMANAGER, True, 0), (SINGLE, True, 0)],
)
@in_virtual_time
async def test_only_the_event_for_a_past_burst_at_a_pager_without_expiry_is_ended_later(pace, is_over, count):
    async with running(pace) as ops:
        await ops.add(changed(delivery(1), is_over=is_over))
    expiries = [each for each in ops.ledger.deliveries() if each.is_expiry]

    assert ["1"] * count == [each.alert_key for each in expiries]
    assert all(each.earlier == RULE and each.sequence for each in expiries)


@pytest.mark.parametrize(("from_ms", "requests"), [(NOW_MS - 1, [[1], [2]]), (NOW_MS, [[1]])])
@in_virtual_time
async def test_a_pager_gets_the_end_of_a_past_burst_only_if_a_predecessor_may_have_announced_it(from_ms, requests):
    async with running(PAGERDUTY) as ops:
        await ops.add(changed(delivery(1), from_ms=from_ms), end(2))

    assert requests == ops.requests


@pytest.mark.parametrize(
    ("pace", "kind", "label_sets"),
    [
        (ALERTMANAGER, RuleKind.ABSENT, (LabelSet("info", ()),)),
        (ALERTMANAGER, RuleKind.ANY, ()),
        (PAGERDUTY, RuleKind.ABSENT, ()),
    ],
)
@in_virtual_time
async def test_labels_are_stored_only_with_an_alert_that_they_identify(pace, kind, label_sets):
    stored = delivery(1, kind=kind)
    async with running(pace) as ops:
        await ops.add(stored)

    assert label_sets == stored.label_sets


@in_virtual_time
async def test_only_open_alerts_are_sent_again_with_their_labels_and_a_new_receipt():
    firing, *_, ending = told = [
        *hosts(1),
        changed(*hosts(2), is_over=True),
        *hosts(3, had_values=True, alert_key="key"),
        *hosts(4, 5),
    ]
    async with running(ALERTMANAGER) as ops:
        for each in told:
            ops.ledger.confirm(each, "")
        ops.ledger.record(end(6, host="4"))
        ops.queue.add(end(7, host="5", is_sign_off=True))
        ops.queue.resending.hurry()
        await sleep(1.5)

    assert [[1]] == ops.requests
    assert firing.label_sets
    assert firing.receipt.sequence > ending.receipt.sequence


@in_virtual_time
async def test_open_alerts_are_sent_again_at_once_after_an_unwatched_group_and_after_new_settings():
    async with running(ALERTMANAGER) as ops:
        await ops.add(*hosts(1, 2))
        await ops.add(delivery(3, Occasion.UNWATCHED, host="2"))
        assert [[1, 2], [3], [1]] == ops.requests

        ops.table = "new"
        await sleep(1)
        assert [[1]] == ops.requests[3:]


@in_virtual_time
async def test_a_failure_to_send_open_alerts_again_pauses_the_destination():
    async with running(ALERTMANAGER) as ops:
        await ops.add(delivery(1))
        ops.failures = {1: FailureScope.DESTINATION}
        ops.queue.resending.hurry()
        await sleep(5)

    assert [0, 1, 3] == ops.times_s


@pytest.mark.parametrize(("pace", "group"), [(ALERTMANAGER, ("db",)), (PAGERDUTY, ())])
@in_virtual_time
async def test_the_end_of_an_erased_group_has_its_values_only_if_they_identify_the_alert(pace, group):
    erased = {("r", ("db",))}
    async with running(pace) as ops:
        await ops.add(delivery(1))
        ops.queue.add(unwatched := delivery(2, Occasion.UNWATCHED))
        ops.queue.keep_labels(erased)
        ops.ledger.forget(erased)
        ops.queue.regroup()
        ops.queue.release(unwatched)
        await sleep(MOMENT_S)

    assert [[1], [2]] == ops.requests
    assert group == ops.sent[-1].notification.group


@in_virtual_time
async def test_rules_take_turns_within_the_rate_of_the_destination():
    async with running(DeliveryLimits(batch=1, interval_s=2)) as ops:
        await ops.add(*hosts(1, 2), changed(delivery(3), rule="other"), wait_s=5)

    assert [[1], [3], [2]] == ops.requests
    assert [0, 2, 4] == ops.times_s


@in_virtual_time
async def test_refused_deliveries_share_one_growing_pause_for_their_retries():
    async with running(failures=dict.fromkeys((1, 2), FailureScope.MESSAGE)) as ops:
        await ops.add(*hosts(1, 2), wait_s=7)

    assert [0, 0, 2, 6] == ops.times_s


@in_virtual_time
async def test_an_outage_lets_no_state_overtake_another():
    async with running(failures={1: FailureScope.DESTINATION}) as ops:
        await ops.add(delivery(1), end(2), wait_s=16)

    assert [[1]] * 5 == ops.requests


@in_virtual_time
async def test_the_next_state_gets_one_attempt_for_each_failure_of_the_one_before_it():
    async with running(failures=dict.fromkeys((1, 2), FailureScope.UNKNOWN)) as ops:
        await ops.add(delivery(1), end(2), wait_s=14)

    assert [[1], [1], [1], [1], [2]] == ops.requests


@in_virtual_time
async def test_the_recipients_that_have_a_delivery_are_not_forgotten_in_a_later_outage():
    firing = delivery(1)
    async with running(failures={1: FailureScope.RECIPIENT}) as ops:
        ops.delivered_to = ("a@example.org",)
        await ops.add(firing)
        ops.failures, ops.delivered_to = {1: FailureScope.DESTINATION}, ()
        await sleep(2)

    assert 2 == firing.attempts
    assert ("a@example.org",) == firing.delivered_to


@in_virtual_time
async def test_during_a_mute_a_pager_gets_the_end_of_its_open_alert_and_nothing_after_it():
    async with running(PAGERDUTY) as ops:
        await ops.add(delivery(1))
        ops.is_mute = True
        await ops.add(end(2), delivery(3), end(4))

    assert [[1], [2]] == ops.requests


@in_virtual_time
async def test_a_pager_gets_only_the_last_state_of_a_group_that_has_ended_and_fires_again():
    async with running(PAGERDUTY) as ops:
        await ops.add(delivery(1))
        await ops.add(end(2), delivery(3))

    assert [[1], [3]] == ops.requests


@in_virtual_time
async def test_the_end_of_a_firing_that_another_evaluator_has_refuted_is_not_sent():
    async with running() as ops:
        ops.queue.adopt(delivery(1, state="gathered", is_refuted=True))
        ops.queue.adopt(delivery(2, host="web", state="gathered", is_refuted=True, may_have_arrived=True))
        await ops.add(end(3), end(4, host="web"))

        assert [[4]] == ops.requests
