"""Collapses the queued notifications of an alert group into one message for a pager, such as PagerDuty.

A pager keeps one alert for each group, so it needs the current state, and not the changes before it. One message
therefore *settles* (finishes) several deliveries. They stay unchanged in the ledger until the pager has accepted it. An
alert is *open* while the pager believes that it fires.

    the alert is   the last delivery is   the message is          it settles
    any            a firing               that firing             all
    open           an end                 the first end           those up to that end
    not open       an end                 one event, which pages  all

The *event* reports a burst that was over before it could be sent. It has a key of its own, because Alertmanager drops
an alert that ends within its `group_wait`, and PagerDuty stops calling when an alert is resolved.

A request that failed may still have arrived. If it has opened an alert and the burst ends before the retry, the event
pages again. Alertmanager identifies an alert by its labels, so a group keeps the labels of its first attempt until it
ends. If they are edited during a network partition, Alertmanager may have a second alert until that expires.
"""

import functools
import itertools
import secrets
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from common.alerts.notifications import Notification, Occasion
from common.alerts.rules import RuleKind
from nodes.alerts.delivery_backlog import QueuedDelivery, merged, until_first_end
from nodes.alerts.delivery_record import StoredDelivery


class Dispatch(NamedTuple):
    """One message of a request.

    Attributes:
        settled: the deliveries that are done when it is accepted. The first one has the schedule of the attempts.
        source: the one whose rule and labels it is sent with.
        notification: what it says; None if there is nothing to say.
    """

    settled: Sequence[QueuedDelivery]
    source: StoredDelivery
    notification: Notification | None

    @classmethod
    def of(cls, waiting: QueuedDelivery) -> "Dispatch":
        """A delivery as it is."""
        return cls([waiting], waiting.delivery, waiting.delivery.notification)


def present_state(queued: Sequence[QueuedDelivery], *, is_open: bool) -> Dispatch:
    """Collapse a group's queued deliveries (oldest first) into the next message for a pager.

    A pager keeps one alert for each group, so "fires, ended, fires" becomes just "fires". `is_open` says that the pager
    believes the group to fire. The result has the deliveries that the message finishes, the one whose rule and labels
    it uses, and what it says.
    """
    # Consider only the leading deliveries that belong to the same alert as the first.
    first = queued[0]
    queued = [*itertools.takewhile(lambda waiting: _is_same_alert(first.delivery, waiting.delivery), queued)]
    last = queued[-1].delivery

    # The group fires now, so the changes before that do not matter.
    if _fires_now(last):
        is_reminder = last.notification.occasion is Occasion.REMINDER
        return Dispatch(queued, last, last.notification if is_reminder else _merged_firing(queued))

    # It does not fire now, and the pager has, or may have, an open alert. Send the first end, and leave the rest
    # queued.
    if (is_open or not first.delivery.is_firing) and (ending := until_first_end(queued)):
        return Dispatch(ending, ending[-1].delivery, ending[-1].delivery.notification)
    # It fired and ended before the pager was told. That should still page, so it becomes a one-off event. The pager
    # knows an event by its id, and that of the first delivery stays the same in a retry, even if more have been queued.
    event = replace(_merged_firing(queued), id=first.delivery.notification.id, occasion=Occasion.FIRING, is_over=True)
    if not first.is_unsent and not last.is_firing:
        queued = queued[:-1]  # an earlier attempt may have opened the group's alert, so the last end is sent too
    return Dispatch(queued, first.delivery, event)


def fires_again(queued: Sequence[QueuedDelivery]) -> bool:
    """True if the waiting states of a group leave its alert open, whichever ends are among them."""
    if not queued or not _fires_now(queued[-1].delivery):
        return False
    return all(_is_same_alert(queued[0].delivery, waiting.delivery) for waiting in queued)


def with_erased_values(end: Dispatch) -> Dispatch:
    """Put an erased group's values back into the message that ends its alert, for a pager that needs them.

    The values are only in the memory of the evaluator that saw the erasure. Any other evaluator sends nothing, and the
    alert expires, because it is no longer sent again.
    """
    group = end.settled[-1].erased_group
    return end._replace(notification=replace(end.source.notification, group=group) if group else None)


def expiry_of(event: Dispatch, now_ms: int) -> StoredDelivery:
    """Build the delivery that will later close a one-off event, for a pager whose alerts do not expire.

    Such an event reports a group that had already stopped firing, so no ordinary resolution follows it. The pager knows
    it by its notification's id, which becomes `alert_key`. `is_sign_off` says that this concerns only that destination.
    """
    source = event.source
    ending = Notification(
        id=secrets.token_hex(16),
        rule=source.notification.rule,
        kind=RuleKind.ANY,  # so that it is not taken for the state of a group
        occasion=Occasion.RESOLVED,
        made_ms=now_ms,
        topics=source.notification.topics,
    )
    return StoredDelivery(
        notification=ending,
        origin=source.origin,
        destination=source.destination,
        is_sign_off=True,
        alert_key=source.notification.id,
    )


def _fires_now(last: StoredDelivery) -> bool:
    """True if the last delivery of a group is a firing that has neither ended nor been erased."""
    return last.is_firing and not (last.notification.is_over or last.had_values)


def _is_same_alert(first: StoredDelivery, other: StoredDelivery) -> bool:
    """False if the rule has got another kind of condition between them, or was removed and made anew."""
    return first.notification.kind is other.notification.kind and first.origin == other.origin


def _merged_firing(queued: Sequence[QueuedDelivery]) -> Notification:
    """Combine the queued notifications which say that a group fires into one, with their total count.

    For example, "fires with 3 matches", "resolved" and "fires with 2 matches" give "fires with 5 matches". Reminders
    are not counted. If there are only reminders, the result is the last of them.
    """
    firings_and_reminders = [waiting.delivery.notification for waiting in queued if waiting.delivery.is_firing]
    firings = [notification for notification in firings_and_reminders if notification.occasion is Occasion.FIRING]
    return functools.reduce(merged, firings or firings_and_reminders[-1:])
