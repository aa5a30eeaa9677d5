"""Tells the evaluator whether the log has changed, and whether it grows fast."""

import asyncio

from common.client.log import LogClient
from common.pacing import RateMeter
from common.protocol.messages import Tail, Tailed

RATE_S = 1.0  # least time over which the rate of arrivals is measured
FAST_RATE = 2_000  # records a second; at a higher rate the evaluator leaves the processor to the writers


class Arrivals:
    """Follows the end of the log with Tail, and measures how fast it grows.

    Attributes:
        count: the messages that have arrived; a change of the node counts as one.
        is_idle: the last poll found no new message.
        is_fast: more than FAST_RATE messages arrive each second.
    """

    def __init__(self, client: LogClient) -> None:
        self.count = 0
        self.is_fast = False
        self._client = client
        self._end = "", 0
        self.is_idle = False
        self._meter = RateMeter(RATE_S, asyncio.get_running_loop().time())

    async def poll(self, *, may_wait: bool) -> bool:
        """True if the log has changed since the last call. Only an idle log is waited for, for up to TAIL_S."""
        journal, after = self._end
        request = Tail(journal=journal if may_wait and self.is_idle else "", after=after, topics=())
        reply = await self._client.ask(request, Tailed)
        self.is_idle = (reply.journal, reply.next) == self._end and not reply.more
        self._end = reply.journal, reply.next
        self.count += max(reply.next - after, 0) if reply.journal == journal else bool(journal)
        self.is_fast = self._meter.per_second(asyncio.get_running_loop().time(), self.count) > FAST_RATE
        return not self.is_idle
