"""What is recorded and reported of deliveries, and when a destination is paused or told again."""

import pytest
from msgspec.structs import replace

from common.alerts.evaluator_protocol import Delivery, RuleReport
from common.alerts.notifications import LabelSet, Occasion
from common.alerts.rules import RuleKind
from common.errors import DeliveryError, FailureScope
from common.flow_control.backoff import Backoff
from nodes.alerts.delivery_ledger import HISTORY, Ledger
from nodes.alerts.delivery_record import FAILED_MS, Receipt
from nodes.alerts.delivery_report import history, with_deliveries
from nodes.alerts.destination_backoff import STREAK_FAILURES, DestinationPause
from nodes.alerts.destinations import DeliveryLimits
from nodes.alerts.repeat_schedule import Resending
from tests.support.nodes.alert_state import delivery
from tests.support.notifications import NOW_MS, content_of


def kept(ledger):
    return [each.sequence for each in ledger.of_rule("r")]


def test_a_finished_delivery_stays_finished_and_a_pending_one_keeps_its_furthest_copy():
    ledger = Ledger()
    ledger.adopt([delivery(1, state="delivered"), delivery(2, tried_s=5), delivery(3, delivered_to=("a",))])

    assert [] == ledger.adopt([delivery(1, tried_s=9), delivery(2, tried_s=4), delivery(3, tried_s=9)])
    assert [6] == [each.tried_s for each in ledger.adopt([delivery(2, tried_s=6)])]


def test_an_older_state_does_not_replace_a_newer_one_and_new_ones_follow_all_that_was_read():
    ledger = Ledger()
    ledger.adopt([delivery(5, Occasion.RESOLVED, state="delivered", receipt=Receipt(9, "other"))])
    ledger.adopt([delivery(4)])

    assert {} == ledger.firing["r"]
    assert 10 == ledger.next_sequence()


def test_a_sign_off_at_one_destination_does_not_end_the_group_and_counts_even_if_it_is_given_up():
    ledger, firing, sign_off = Ledger(), delivery(1), delivery(2, Occasion.UNWATCHED, is_sign_off=True)
    ledger.confirm(firing, "")
    ledger.give_up(sign_off, NOW_MS)

    assert [firing.notification] == [*ledger.firing["r"].values()]
    assert not ledger.is_open("ops", firing.subject)


def test_an_end_that_is_given_up_leaves_the_alert_open():
    ledger, firing = Ledger(), delivery(1)
    ledger.confirm(firing, "")
    ledger.give_up(delivery(2, Occasion.RESOLVED), NOW_MS)

    assert ledger.is_open("ops", firing.subject)
    assert not ledger.is_informed("ops", firing.subject)


@pytest.mark.parametrize(("seen", "is_open"), [(2, True), (3, False)])
def test_a_firing_may_have_arrived_last_unless_the_sender_of_the_end_knew_of_it(seen, is_open):
    ledger, firing = Ledger(), delivery(1, state="delivered", receipt=Receipt(3, "a"))
    ledger.adopt([firing, delivery(2, Occasion.RESOLVED, state="delivered", receipt=Receipt(4, "b", seen))])

    assert is_open == ledger.is_open("ops", firing.subject)


def test_a_state_gets_the_labels_of_its_open_alert_or_else_those_of_the_rule():
    ledger, edited = Ledger(), content_of(severity="info").rule
    end, again = delivery(2, Occasion.RESOLVED), delivery(3)
    ledger.confirm(delivery(1, label_sets=(LabelSet("critical", ()),)), "")
    ledger.pin_labels(end, edited)
    ledger.confirm(end, "")
    ledger.pin_labels(again, edited)

    assert (LabelSet("critical", ()),) == end.label_sets
    assert (LabelSet("info", ()),) == again.label_sets


def test_pruning_keeps_what_is_pending_open_lately_failed_or_in_the_history():
    ledger = Ledger()
    ledger.confirm(delivery(1, host="web"), "")
    ledger.record(delivery(2, kind=RuleKind.ANY))
    ledger.give_up(delivery(3, kind=RuleKind.ANY), NOW_MS - FAILED_MS + 1)
    ledger.give_up(delivery(4, kind=RuleKind.ANY), NOW_MS - FAILED_MS)
    for number in range(5, 6 + HISTORY):
        ledger.confirm(delivery(number, kind=RuleKind.ANY), "")
    ledger.prune((), NOW_MS)
    assert [1, 2, 3, *range(6, 6 + HISTORY)] == kept(ledger)

    ledger.prune({"1"}, NOW_MS)
    assert [2, 3] == kept(ledger), "a removed rule keeps no history and no alert"
    assert not ledger.knows("1")


def test_an_erased_group_loses_its_values_at_once_and_its_key_when_its_end_is_sent():
    ledger, firing, end = Ledger(), delivery(1), delivery(2, Occasion.RESOLVED)
    ledger.confirm(firing, "")
    ledger.record(end)
    ledger.forget({("r", ("db",))})
    ledger.prune((), NOW_MS)
    assert () == firing.notification.group
    assert end.alert_key == firing.alert_key != ""

    ledger.confirm(end, "")
    ledger.prune((), NOW_MS)
    assert end.alert_key == firing.alert_key == ""


def test_a_report_counts_what_waits_at_a_failing_destination_and_the_failures_of_a_day():
    deliveries = [
        delivery(1, state="failed", failed_ms=NOW_MS - FAILED_MS),
        delivery(2, state="failed", failed_ms=NOW_MS),
        delivery(3, error="down"),
        delivery(4, topics=("earlier",)),
        delivery(5, destination="healthy"),
    ]
    report = with_deliveries(RuleReport(name="r"), deliveries, None, NOW_MS)

    assert RuleReport(name="r", pending=2, hidden_pending=1, failed=1, error="ops: down") == report


def test_a_report_shows_the_error_of_the_rule_or_the_oldest_pending_or_the_newest_failed_delivery():
    failed = [delivery(number, state="failed", failed_ms=NOW_MS, error=f"failed {number}") for number in (1, 2)]
    pending = [delivery(number, error=f"pending {number}") for number in (3, 4)]

    def error(deliveries, of_rule=""):
        return with_deliveries(RuleReport(name="r", error=of_rule), deliveries, None, NOW_MS).error

    assert "broken" == error(failed + pending, "broken")
    assert "ops: pending 3" == error(failed + pending)
    assert "ops: failed 2" == error(failed)


def test_the_history_has_the_newest_notifications_first_each_with_all_its_destinations():
    deliveries = [delivery(number) for number in range(HISTORY + 1)]
    shown = history([*deliveries, replace(deliveries[-1], destination="mail"), delivery(99, state="gathered")])

    assert [*range(HISTORY, 0, -1)] == [int(each.notification.id) for each in shown]
    assert ["ops", "mail"] == [each.destination for each in shown[0].deliveries]


def pauses_s(scope, count, *, is_new=True, **error):
    pause, limits, result = DestinationPause(), DeliveryLimits(pauses={429: Backoff(60, 600)}), []
    for _ in range(count):
        pause.note_failure(DeliveryError("no", scope=scope, **error), limits, 0, is_new=is_new)
        result.append(pause.until_s)
    return result


def test_the_pause_of_a_destination_depends_on_the_scope_of_its_failures():
    assert [1, 2, 4, 8, 16, 30] == pauses_s(FailureScope.DESTINATION, 6, is_new=False)
    assert [1, 2, 4] == pauses_s(FailureScope.UNKNOWN, 3)
    assert [1, 1, 1] == pauses_s(FailureScope.UNKNOWN, 3, is_new=False)
    assert [0] * (STREAK_FAILURES - 1) + [1, 2] == pauses_s(FailureScope.MESSAGE, STREAK_FAILURES + 1)
    assert not any(pauses_s(FailureScope.RECIPIENT, STREAK_FAILURES + 1))


def test_the_time_in_a_response_replaces_the_general_pause_of_its_service():
    assert [60] == pauses_s(FailureScope.DESTINATION, 1, status=429)
    assert [5] == pauses_s(FailureScope.DESTINATION, 1, status=429, retry_after_s=5)


def test_open_alerts_are_sent_again_in_batches_once_in_each_interval():
    told = {each.subject: each for each in (delivery(number, host=str(number)) for number in range(4))}
    resending, limits = Resending(told, lambda each: each.sequence != 1), DeliveryLimits(batch=2, resend_s=60)

    def sent(now_s):
        batch = resending.next_batch(limits, now_s)
        if batch:
            resending.advance("r", len(batch))
        return [each.sequence for each in batch]

    assert [] == resending.next_batch(DeliveryLimits(), 0)
    assert [[0, 2], [3], [], [], [0, 2], [3], []] == [sent(now_s) for now_s in (0, 1, 2, 59, 60, 61, 62)]
    resending.hurry()
    assert [0, 2] == sent(63)


def test_an_erasure_spares_the_other_groups_and_an_old_copy_does_not_bring_its_values_back():
    ledger = Ledger()
    for number, host in enumerate(("db", "web"), 1):
        ledger.confirm(delivery(number, host=host), "")
    ledger.forget({("r", ("db",))})
    ledger.adopt([delivery(1, state="delivered")])

    assert [(("host",), ("web",))] == [*ledger.firing["r"]]
    assert {(), ("web",)} == {subject.group for subject in ledger.told["ops"]}


def test_the_next_commit_stores_the_furthest_copy_of_a_delivery():
    ledger = Ledger()
    ledger.record(delivery(1))
    ledger.adopt([delivery(1, state="delivered")])

    assert ["delivered"] == [each.state for each in ledger.changed.values()]


@pytest.mark.parametrize(("occasion", "is_reopened"), [(Occasion.FIRING, True), (Occasion.RESOLVED, False)])
def test_the_alert_of_an_erased_group_is_open_again_only_after_a_later_firing(occasion, is_reopened):
    ledger = Ledger()
    ledger.confirm(delivery(2, occasion), "")

    assert is_reopened == bool(ledger.reopened("ops", [delivery(1, had_values=True)]))
    assert not ledger.reopened("ops", [delivery(3, had_values=True)])


def test_refused_messages_are_retried_after_a_pause_that_a_success_ends():
    pause = DestinationPause()
    for _ in range(3):
        pause.note_failure(DeliveryError("no", scope=FailureScope.MESSAGE), DeliveryLimits(), 100, is_new=True)
    assert 104 == pause.retries_until_s

    pause.end()
    assert 0 == pause.retries_until_s


def test_only_three_messages_that_fail_for_an_unknown_cause_call_for_a_probe():
    pause, unknown = DestinationPause(), [FailureScope.UNKNOWN] * 3
    probes = []
    for scope in (*unknown, FailureScope.RECIPIENT, *unknown, FailureScope.DESTINATION):
        pause.note_failure(DeliveryError("no", scope=scope), DeliveryLimits(), 0, is_new=True)
        probes.append(pause.needs_probe)

    assert [False, False, True, False] * 2 == probes


def test_the_pause_that_a_service_asks_for_in_general_applies_only_to_its_outages():
    assert [1] == pauses_s(FailureScope.UNKNOWN, 1, status=429)


def test_a_round_of_resending_skips_dropped_alerts_and_keeps_its_errors_until_the_next_one():
    first, dropped, last = alerts = [delivery(number, host=str(number)) for number in range(3)]
    told = {each.subject: each for each in alerts}
    resending, limits = Resending(told, lambda _: True), DeliveryLimits(batch=1, resend_s=60)
    assert [first] == resending.next_batch(limits, 0)
    resending.advance("r", 1)
    resending.errors["r"] = "down"
    del told[dropped.subject]

    assert [last] == resending.next_batch(limits, 100)
    assert resending.errors
    resending.advance("r", 1)
    assert [] == resending.next_batch(limits, 100)
    assert [first] == resending.next_batch(limits, 100)
    assert not resending.errors


def test_a_gathered_delivery_is_not_listed():
    ledger = Ledger()
    ledger.adopt([delivery(1, state="gathered"), delivery(2)])

    assert [2] == kept(ledger)


def test_what_was_accepted_last_counts_whichever_was_made_last():
    ledger, firing = Ledger(), delivery(1)
    ledger.adopt([firing, end := delivery(2, Occasion.RESOLVED)])
    ledger.confirm(end, "")
    ledger.confirm(firing, "slow")

    assert ledger.is_open("ops", firing.subject)
    assert "slow" == firing.error


def test_a_repeated_firing_is_newer_than_an_end_that_is_read_later():
    ledger, firing = Ledger(), delivery(1)
    ledger.confirm(firing, "")
    for _ in range(3):
        ledger.note_resent(firing)
    ledger.adopt([delivery(2, Occasion.RESOLVED, state="delivered", receipt=Receipt(3, "other", seen=1))])

    assert ledger.is_open("ops", firing.subject)


def test_only_a_state_that_has_arrived_opens_an_alert():
    ledger = Ledger()
    ledger.adopt([delivery(1), delivery(2, kind=RuleKind.ANY, state="delivered")])
    ledger.adopt(
        [delivery(3, host="web", is_sign_off=True), delivery(4, host="mail", had_values=True, state="delivered")]
    )

    assert {} == ledger.told["ops"]


def test_a_retry_keeps_the_labels_of_its_first_attempt_which_are_stored_once():
    ledger, firing = Ledger(), delivery(1)
    ledger.pin_labels(firing, content_of(severity="info").rule)
    assert [firing] == [*ledger.changed.values()]

    ledger.changed.clear()
    ledger.pin_labels(firing, content_of(severity="critical").rule)
    assert (LabelSet("info", ()),) == firing.label_sets
    assert not ledger.changed


def test_a_delivery_of_release_0_3_0_gets_the_next_sequence_and_keeps_it():
    ledger = Ledger()
    ledger.adopt([delivery(0), delivery(5, host="web")])
    assert [6] == [each.sequence for each in ledger.changed.values()]

    ledger.adopt([delivery(0, state="delivered")])
    assert [5, 6] == kept(ledger)


def test_an_alert_is_reopened_by_a_firing_with_values_after_the_oldest_erased_delivery():
    ledger, erased = Ledger(), [delivery(1, had_values=True), delivery(3, had_values=True)]
    ledger.confirm(delivery(2), "")
    assert ledger.reopened("ops", erased)
    assert not ledger.reopened("ops", [delivery(1)])

    ledger.forget({("r", ("db",))})
    assert not ledger.reopened("ops", erased)


def test_an_erasure_leaves_the_alert_of_a_state_open_under_its_key_and_gives_a_match_none():
    ledger, firing, match = Ledger(), delivery(1), delivery(2, kind=RuleKind.ANY)
    for each in (firing, match):
        ledger.confirm(each, "")
    ledger.forget({("r", ("db",))})

    assert ledger.is_open("ops", firing.subject)
    assert "" == match.alert_key


def test_pruning_keeps_an_alert_that_is_open_at_a_destination_although_its_group_has_ended():
    ledger, firing, end = Ledger(), delivery(1), delivery(2, Occasion.RESOLVED, state="gathered")
    ledger.confirm(firing, "")
    ledger.record(end)
    for number in range(3, 4 + HISTORY):
        ledger.confirm(delivery(number, host="web", kind=RuleKind.ANY), "")
    ledger.prune((), NOW_MS)

    assert ledger.is_open("ops", firing.subject)
    assert [1, 2, *range(4, 4 + HISTORY)] == [each.sequence for each in ledger.changed.values()]


@pytest.mark.parametrize("other", [{}, {"is_sign_off": True, "state": "delivered"}], ids=["pending", "sign-off"])
def test_only_finished_notifications_push_another_out_of_the_history(other):
    ledger = Ledger()
    ledger.confirm(delivery(1, kind=RuleKind.ANY), "")
    ledger.adopt([delivery(number, kind=RuleKind.ANY, **other) for number in range(2, 3 + HISTORY)])
    ledger.prune((), NOW_MS)

    assert 1 in kept(ledger)


def test_pruning_keeps_the_key_of_an_expiry_that_waits_and_the_end_that_a_history_lists():
    ledger, end = Ledger(), delivery(1, Occasion.RESOLVED)
    expiry = delivery(2, Occasion.RESOLVED, kind=RuleKind.ANY, alert_key="key", had_values=True, is_sign_off=True)
    ledger.confirm(end, "")
    ledger.record(expiry)
    ledger.prune((), NOW_MS)

    assert "key" == expiry.alert_key
    assert end is ledger.latest[end.subject]


def test_only_the_sign_off_of_an_event_is_an_expiry():
    assert delivery(1, kind=RuleKind.ANY, is_sign_off=True).is_expiry
    assert not delivery(1, kind=RuleKind.ANY).is_expiry
    assert not delivery(1, is_sign_off=True).is_expiry


def test_the_history_has_the_dimensions_and_the_outcome_of_a_notification():
    (shown,) = history([delivery(1, state="failed", attempts=3, error="down")])

    assert ("host",) == shown.by
    assert (Delivery(destination="ops", state="failed", attempts=3, error="down"),) == shown.deliveries
