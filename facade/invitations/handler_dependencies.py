"""The dependencies of the invitation handlers: the usual `Services`, plus a rate limit on wrong codes."""

import math
import time
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from common.errors import RateError
from facade.api.handler_dependencies import Services

if TYPE_CHECKING:
    from limits import RateLimitItem
    from limits.strategies import RateLimiter

WRONG_CODES = 10  # per minute and address


class WrongCodes:
    """Counts refused codes by address, so that one client cannot lock out the others."""

    def count(self, address: str) -> None:
        limiter, rate = self._limit
        limiter.hit(rate, address)

    def check(self, address: str) -> None:
        """Raise RateError if this IP address has sent too many wrong codes in the current minute."""
        limiter, rate = self._limit
        if not limiter.test(rate, address):
            reset_s, _ = limiter.get_window_stats(rate, address)
            wait_s = max(1, math.ceil(reset_s - time.time()))
            raise RateError(f"{address} has sent too many wrong codes: wait {wait_s} s", wait_s)

    @cached_property
    def _limit(self) -> "tuple[RateLimiter, RateLimitItem]":
        import limits  # noqa: PLC0415 (takes 30 ms, and most servers never see a code)

        limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.MemoryStorage())
        return limiter, limits.RateLimitItemPerMinute(WRONG_CODES)


@dataclass(frozen=True, kw_only=True)
class InvitationServices(Services):
    """The services of `/v1/join`."""

    wrong_codes: WrongCodes = field(default_factory=WrongCodes)
