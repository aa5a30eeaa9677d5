"""Summarises the deliveries of an alert rule for its status report: retries, failures and recent notifications."""

from collections import defaultdict
from collections.abc import Sequence

from msgspec.structs import replace

from common.alerts.evaluator_protocol import Delivery, Notified, RuleReport
from common.alerts.notifications import Notification
from common.protocol.requests_and_replies import REASON_CHARACTERS
from common.topics import Topics
from nodes.alerts.delivery_ledger import HISTORY
from nodes.alerts.delivery_record import StoredDelivery


def with_deliveries(
    report: RuleReport, deliveries: Sequence[StoredDelivery], topics: Topics, now_ms: int
) -> RuleReport:
    """Add the counts of retried and failed deliveries to the report of a rule, and an error if it has none.

    `deliveries` are those of the rule, the oldest first, and `topics` are those that it reads now. The `hidden_` counts
    are of deliveries from before the rule's topics were changed. The facade subtracts them for a token that may read
    only some topics.
    """
    pending = [delivery for delivery in deliveries if delivery.state == "pending"]
    # A delivery counts as retried also if it only waits for a destination at which another one has failed.
    failing_destinations = {delivery.destination for delivery in pending if delivery.error}
    retried = [delivery for delivery in pending if delivery.destination in failing_destinations]
    failed = [delivery for delivery in deliveries if delivery.has_failed_lately(now_ms)]

    error = report.error
    if not error:
        for delivery in (*pending, *reversed(failed)):  # the oldest pending one, or else the newest failed one
            if delivery.error:
                error = f"{delivery.destination}: {delivery.error}"
                break
    return replace(
        report,
        pending=len(retried),
        failed=len(failed),
        hidden_pending=sum(delivery.notification.topics != topics for delivery in retried),
        hidden_failed=sum(delivery.notification.topics != topics for delivery in failed),
        error=error[:REASON_CHARACTERS],
    )


def history(deliveries: Sequence[StoredDelivery]) -> tuple[Notified, ...]:
    """Return a rule's last notifications, the newest first, each with its outcome at every destination."""
    # Group the deliveries by notification, the oldest first. Merged or dropped ones ("gathered") are not shown.
    outcomes: dict[tuple[Notification, tuple[str, ...]], list[Delivery]] = defaultdict(list)
    for delivery in deliveries:
        if delivery.state != "gathered":
            outcomes[delivery.notification, delivery.by].append(
                Delivery(
                    destination=delivery.destination,
                    state=delivery.state,
                    attempts=delivery.attempts,
                    error=delivery.error,
                )
            )
    newest = reversed(list(outcomes)[-HISTORY:])
    return tuple(
        Notified(notification=notification, by=by, deliveries=tuple(outcomes[notification, by]))
        for notification, by in newest
    )
