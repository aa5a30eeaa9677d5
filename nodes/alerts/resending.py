"""Sends the firing groups again and again, for a destination that ends an alert unless it hears of it. No I/O."""

import math
from collections.abc import Callable, Mapping

from nodes.alerts.deliveries import StoredDelivery, Subject
from nodes.alerts.destinations import DeliveryLimits


class Resending:
    """The rounds through the open alerts of one destination.

    Args:
        told: the last delivery of each subject that the destination has accepted.
        still_fires: True for such a delivery if its alert must stay open.

    Attributes:
        errors: by rule, why a request of the last round has failed.
    """

    def __init__(self, told: Mapping[Subject, StoredDelivery], still_fires: Callable[[StoredDelivery], bool]) -> None:
        self.errors: dict[str, str] = {}
        self._told = told
        self._still_fires = still_fires
        self._remaining: dict[str, list[Subject]] = {}  # of this round, by rule
        self._began_s = -math.inf

    def hurry(self) -> None:
        """Let the next round begin at once."""
        self._began_s = -math.inf

    def next_batch(self, limits: DeliveryLimits, now_s: float) -> list[StoredDelivery]:
        """The next firing groups of one rule; an empty list between two rounds."""
        if limits.resend_s and not self._remaining and now_s >= self._began_s + limits.resend_s:
            self._began_s = now_s
            self.errors = {}
            for subject in self._told:
                self._remaining.setdefault(subject.rule, []).append(subject)
        for rule, subjects in list(self._remaining.items()):
            told = (self._told[subject] for subject in subjects if subject in self._told)
            if firing := [*filter(self._still_fires, told)]:
                self._remaining[rule] = [delivery.subject for delivery in firing]
                return firing[: limits.batch]
            del self._remaining[rule]
        return []

    def advance(self, rule: str, count: int) -> None:
        """Note that the first groups of the last batch have had their request."""
        del self._remaining[rule][:count]
