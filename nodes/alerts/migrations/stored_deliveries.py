"""Fills in what the deliveries of earlier releases lack, before the evaluator's ledger takes them over."""

import msgspec
from msgspec.structs import replace

from common.alerts.daily_digest_rows import DigestRow
from common.alerts.migrations.earlier_rules import upgraded_rule
from common.alerts.notifications import DIGEST_NOTES, Notification
from common.alerts.rules import Rule
from common.error_tracking.headline_from_line import headline_of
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
    if notification.is_digest:
        delivery.notification = _with_headlines(notification)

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


def _with_headlines(digest: Notification) -> Notification:
    """Shorten the titles of a digest's rows. Up to release 0.10.0, they could be whole lines, with time and level.

    A stored digest does not say which release has made it, so this applies to all. A headline usually stays the same.
    """
    values = dict(digest.values)
    for name in values.keys() - {DIGEST_NOTES}:
        row = msgspec.json.decode(str(values[name]), type=DigestRow)
        values[name] = msgspec.json.encode(replace(row, title=headline_of(row.title))).decode()
    return replace(digest, values=tuple(values.items()))
