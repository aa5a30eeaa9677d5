"""Fills in what the deliveries of earlier releases lack, before the evaluator's ledger takes them over."""

from msgspec.structs import replace

from common.alerts.migrations.earlier_rules import upgraded_rule
from common.alerts.rules import Rule
from nodes.alerts.delivery_record import StoredDelivery

GIVEN_UP_MS = 86_400_000  # Release 0.3.0 gave up a delivery after a day, and did not store when.


def upgrade_delivery(delivery: StoredDelivery, rule: Rule | None, *, is_for_pager: bool) -> None:
    """Convert a delivery that was just read, in place. `rule` is the last version of its rule, if that is known."""
    notification = delivery.notification
    if delivery.earlier:
        delivery.earlier = upgraded_rule(delivery.earlier)
    if delivery.state == "failed" and not delivery.failed_ms:
        delivery.failed_ms = notification.made_ms + GIVEN_UP_MS
    if delivery.state != "pending":
        return

    # Release 0.3.0 did not store `routed`. Without it, all destinations of the rule would count as added.
    if rule and not delivery.routed and delivery.destination in rule.notify:
        delivery.routed = rule.notify

    # With the values of an erased group, release 0.4.0 also erased the key by which a pager knows its alert. So a
    # firing becomes a one-off event, and an end cannot be sent.
    if is_for_pager and notification.kind.has_state and delivery.had_values and not delivery.alert_key:
        if delivery.is_firing:
            delivery.notification = replace(notification, is_over=True)
        else:
            delivery.state = "gathered"
