"""Limits the rate at which a DSN key may send. Each facade counts by itself, and this module does no I/O.

A key has a separate budget for each category of data, so that a flood of logs or errors cannot suppress the other
categories. Every budget is a token bucket that holds one minute's worth.

One event may take a thousand times as long to process as another, so a key also has a budget of CPU time.
"""

import enum
import math
from collections.abc import Callable

from common.errors import RateError
from common.flow_control.pacing import RateLimit, TokenBucket
from common.security.sentry_dsn_keys import DsnKey

LOGS_PER_EVENT = 10  # A key may send this many times more logs than events, because logs are small and frequent.
# A tiny compressed body can expand to the size limit, which takes the facade's only large memory slot and much time. So
# this allowance does not grow with the key's rate.
OVERSIZED_PER_MINUTE = 30
# The CPU time that a key may use in a minute. Anybody can use the key of a web page, so that gets much less.
SERVER_CPU_S = 30
WEB_CPU_S = 6
_MINUTE_S = 60
_MICROSECONDS = 1_000_000  # in a second


class DataCategory(enum.StrEnum):
    """A kind of data that an SDK can be told to pause. The values are its names in `X-Sentry-Rate-Limits`."""

    ALL = ""
    ERROR = "default;error"  # Some SDKs count an event without an exception as `default`.
    LOG = "log_item"
    CHECK_IN = "monitor"


class QuotaError(RateError):
    """Raised when a DSN key has exceeded its rate limit.

    Attributes:
        rate_limits: the value for the header `X-Sentry-Rate-Limits`, which tells an SDK which data to pause.
    """

    def __init__(self, reason: str, retry_after_s: int, category: DataCategory) -> None:
        super().__init__(reason, retry_after_s)
        self.rate_limits = f"{retry_after_s}:{category}:key"
        self.response_headers = (("X-Sentry-Rate-Limits", self.rate_limits),)


class _Allowance:
    """A token bucket that holds `per_minute` tokens, and refills within a minute."""

    def __init__(self, per_minute: int, clock: Callable[[], float]) -> None:
        self.per_minute = per_minute
        self._limit = RateLimit(burst=per_minute, interval_s=_MINUTE_S / per_minute)
        self._bucket = TokenBucket()
        self._clock = clock

    def wait_s(self, tokens: int = 1) -> float:
        """Return the seconds until `tokens` can be taken, or 0 if they can be taken now.

        A request for more tokens than the bucket can hold waits only until the bucket is full.
        """
        ready_s = self._bucket.ready_s(self._limit, min(tokens, self.per_minute))
        return max(0.0, round(ready_s - self._clock(), 6))  # Rounding errors must not cost the last token.

    def take(self, tokens: int = 1) -> bool:
        """Take tokens if they are available. A full bucket grants any number, and then takes longer to refill."""
        if self.wait_s(tokens):
            return False
        self.charge(tokens)
        return True

    def charge(self, tokens: int) -> None:
        """Take tokens even if they are not available. The bucket repays that debt before it grants any more."""
        self._bucket.take(self._limit, self._clock(), tokens)


class KeyQuota:
    """The budgets of one DSN key."""

    def __init__(self, key: DsnKey, clock: Callable[[], float]) -> None:
        self._name = key.name
        self._budgets = {
            DataCategory.ERROR: _Allowance(key.rate, clock),
            DataCategory.LOG: _Allowance(key.rate * LOGS_PER_EVENT, clock),
            DataCategory.CHECK_IN: _Allowance(key.rate, clock),
        }
        # `key.rate` is the number of events per minute. The next two budgets count requests instead of records.
        self._requests_over_limit = _Allowance(key.rate, clock)  # those still read after the ERROR budget is empty
        self._oversized = _Allowance(OVERSIZED_PER_MINUTE, clock)  # those refused for their size
        self._cpu_limit_s = WEB_CPU_S if key.is_for_web else SERVER_CPU_S
        self._cpu_microseconds = _Allowance(round(self._cpu_limit_s * _MICROSECONDS), clock)

    def admit_request(self) -> None:
        """Raise QuotaError if a request should be refused without reading its body.

        That is so if the key has used up its CPU time, has sent too many oversized requests, or keeps sending after its
        budget for error events is empty. In the last case a limited number of requests is still admitted, because they
        may contain logs or check-ins, which have budgets of their own. Only the body can show that.
        """
        self.require_cpu()
        # `wait_s()` is 0 while a budget has room. `take()` uses up one unit, and returns False if none is left.
        if wait_s := self._oversized.wait_s():
            reason = f"the DSN key {self._name} has sent too many requests that exceed the size limit"
            raise QuotaError(reason, math.ceil(wait_s), DataCategory.ERROR)
        is_error_budget_empty = self._budgets[DataCategory.ERROR].wait_s() > 0
        if is_error_budget_empty and not self._requests_over_limit.take():
            raise self.refusal(DataCategory.ERROR)

    def charge_cpu(self, seconds: float) -> None:
        """Count CPU time that a request has used."""
        self._cpu_microseconds.charge(round(seconds * _MICROSECONDS))

    def require_cpu(self) -> None:
        """Raise QuotaError if the key has used up its CPU time. It tells the SDK to pause all categories of data."""
        if wait_s := self._cpu_microseconds.wait_s():
            reason = (
                f"the DSN key {self._name} has exceeded its limit of {self._cpu_limit_s} seconds of CPU time per "
                "minute; send fewer or smaller events"
            )
            raise QuotaError(reason, math.ceil(wait_s), DataCategory.ALL)

    def count_oversized(self) -> None:
        """Count a request that was refused for its size. After too many, `admit_request` refuses the key briefly."""
        self._oversized.take()

    def take(self, records: int, category: DataCategory) -> bool:
        """Charge records to the budget of their category. Return False, and charge nothing, if they exceed it."""
        return self._budgets[category].take(records)

    def refusal(self, category: DataCategory, records: int = 1) -> QuotaError:
        """Build the error that tells an SDK how long to wait until `take` will accept that many records."""
        budget = self._budgets[category]
        noun = {DataCategory.ERROR: "events", DataCategory.LOG: "logs", DataCategory.CHECK_IN: "check-ins"}[category]
        reason = f"the DSN key {self._name} has exceeded its limit of {budget.per_minute:,} {noun} per minute"
        return QuotaError(reason, max(1, math.ceil(budget.wait_s(records))), category)
