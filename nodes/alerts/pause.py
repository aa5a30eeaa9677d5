"""The pause of a destination that fails. No I/O."""

from common.backoff import Backoff
from common.errors import DeliveryError, FailureScope
from nodes.alerts.destinations import DeliveryLimits

BACKOFF = Backoff(1.0, 30.0)  # of a destination, unless its service asks for more, and of one refused delivery


class DestinationPause:
    """One pause for all rules of a destination. It doubles with each failure, until a request succeeds.

    Attributes:
        until_s: no request begins before this time of the monotonic clock.
        failures: how many have lengthened it.
        retries_until_s: the same for the messages that it has refused. New ones do not wait for that, because nothing
            tells a destination that refuses everything from one that has had only bad messages.
    """

    def __init__(self) -> None:
        self.until_s = 0.0
        self.failures = 0
        self.retries_until_s = 0.0
        self._refusals = 0

    def begin(self, error: DeliveryError, limits: DeliveryLimits, now_s: float, *, grows: bool) -> None:
        """Pause after a failure. A time that the response asks for replaces the general rule of its service."""
        if grows:
            self.failures += 1
        backoff = BACKOFF
        if error.scope is FailureScope.DESTINATION and not error.retry_after_s:
            backoff = limits.pauses.get(error.status, BACKOFF)
        self.until_s = now_s + max(error.retry_after_s, backoff.pause_s(max(self.failures, 1)))

    def hold_retries(self, error: DeliveryError, now_s: float) -> None:
        """After a message was refused, pause the retries of all such messages."""
        self._refusals += 1
        self.retries_until_s = now_s + max(error.retry_after_s, BACKOFF.pause_s(self._refusals))

    def end(self) -> None:
        self.until_s = self.retries_until_s = 0.0
        self.failures = self._refusals = 0
