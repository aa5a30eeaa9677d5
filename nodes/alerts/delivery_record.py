"""The stored record of a *delivery*, which is one alert notification on its way to one destination.

A failed attempt alone does not cause a commit, so the next evaluator may know of fewer attempts than were made.
"""

from typing import Literal, NamedTuple

from msgspec import Struct

from common.alerts.notifications import LabelSet, Notification
from common.alerts.rules import Group, Rule
from common.alerts.senders import Sender, sender_of

FAILED_MS = 86_400_000  # a delivery that was given up is listed for this long

DeliveryKey = tuple[str, str]  # the id of a notification, and a destination


class Subject(NamedTuple):
    """What a notification is about: one group of one rule. After an erasure, `alert_key` stands for its values."""

    rule: str
    by: tuple[str, ...]
    group: Group
    alert_key: str = ""


class Receipt(Struct, frozen=True, array_like=True):
    """When a destination accepted a delivery, in logical time.

    Attributes:
        sender: identifies the evaluator.
        seen: the highest sequence of the other evaluators' receipts that it had read.
    """

    sequence: int = 0
    sender: str = ""
    seen: int = 0

    def follows(self, earlier: "Receipt") -> bool:
        """Check whether this receipt's sender knew of `earlier`, so that this delivery certainly arrived later.

        That is not so during a network partition, when either may have arrived last.
        """
        return self.sender == earlier.sender or self.seen >= earlier.sequence


_NO_RECEIPT = Receipt()


class StoredDelivery(Struct, kw_only=True, omit_defaults=True):
    """A notification for one destination. Its `state` is "gathered" if it was merged into another one or dropped.

    Attributes:
        origin: identifies its rule among rules that have had the same name.
        by: the dimensions of its group, which the rule may no longer have.
        earlier: the rule that made it, if that had already been changed or removed.
        had_values: its group values were erased, so it is not about the group ().
        alert_key: identifies the alert that it is about, if its values were erased or it ends an event.
        is_sign_off: it ends an alert only at this destination, because the rule no longer names the destination, or
            because a one-off event has expired.
        was_muted: it is a state that was made during a mute. While that lasts, a successor knows that it is unsent.
        label_sets: the labels of each alert that its group has opened at the destination; normally there is one.
        sequence: orders the notifications. It is a logical clock: higher than any that its writer has read.
        routed: all destinations that have a delivery of this notification.
        delivered_to: the e-mail recipients that have accepted it. Retries go only to the others.
        tried_s: for how long evaluators have tried to send it.
        failed_ms: when it was given up.
        may_lack_matches: it reports an absence, and was made while a host was missing; see `split_review.py`.
        may_have_arrived: a split may have caused it, and an attempt to send it has begun.
        arrived_in_split: a split may have caused it, and a side without a majority has delivered it.
        is_refuted: it was dropped, because the log shows that only a split, or a host that is down, has caused it.
    """

    notification: Notification
    origin: str
    destination: str
    by: tuple[str, ...] = ()
    earlier: Rule | None = None
    had_values: bool = False
    alert_key: str = ""
    is_sign_off: bool = False
    was_muted: bool = False
    label_sets: tuple[LabelSet, ...] = ()
    state: Literal["pending", "delivered", "failed", "gathered"] = "pending"
    attempts: int = 0
    error: str = ""
    sequence: int = 0
    routed: tuple[str, ...] = ()
    delivered_to: tuple[str, ...] = ()
    tried_s: float = 0
    failed_ms: int = 0
    receipt: Receipt = _NO_RECEIPT
    may_lack_matches: bool = False
    may_have_arrived: bool = False
    arrived_in_split: bool = False
    is_refuted: bool = False

    @property
    def key(self) -> DeliveryKey:
        """Identifies this delivery across commits."""
        return self.notification.id, self.destination

    @property
    def subject(self) -> Subject:
        return Subject(self.notification.rule, self.by, self.notification.group, self.alert_key)

    @property
    def sender(self) -> Sender:
        """The service or the host that it is about, if its group names one."""
        return sender_of(self.by, self.notification.group)

    @property
    def is_state(self) -> bool:
        """True if it gives the state of a group, which holds until the next notification of that group."""
        return self.notification.kind.has_state and (bool(self.alert_key) or not self.had_values)

    @property
    def is_expiry(self) -> bool:
        """True if it ends the event that a pager has got for a past burst."""
        return self.is_sign_off and not self.notification.kind.has_state

    @property
    def is_firing(self) -> bool:
        return self.notification.occasion.is_firing

    @property
    def counts_as_told(self) -> bool:
        """True if it was delivered, or is a sign-off that was given up, because its destination may be gone."""
        return self.state == "delivered" or (self.is_sign_off and self.state == "failed")

    @property
    def progress(self) -> tuple[bool, int, int, bool, float, int]:
        """A key that compares two stored copies of the same delivery. The copy with the higher key is the newer."""
        return (
            self.state != "pending",
            self.receipt.sequence,
            len(self.delivered_to),
            self.may_have_arrived,
            self.tried_s,
            len(self.label_sets),
        )

    def has_failed_lately(self, now_ms: int) -> bool:
        return self.state == "failed" and now_ms < self.failed_ms + FAILED_MS

    def copy_for(self, destination: str) -> "StoredDelivery":
        """Return a new, pending delivery of the same notification to `destination`."""
        return StoredDelivery(
            notification=self.notification,
            origin=self.origin,
            destination=destination,
            by=self.by,
            earlier=self.earlier,
            had_values=self.had_values,
            alert_key=self.alert_key,
            sequence=self.sequence,
            routed=self.routed,
            may_lack_matches=self.may_lack_matches,
        )
