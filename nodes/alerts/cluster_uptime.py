"""Finds out since when the logging nodes have been up, so that alert rules do not take their outage for silence.

After a crash, the start of an outage is known only from the last commit, so the outage may seem longer than it was.
"""

import asyncio
import math

from common.client.discovery import LOGGING, Discovery
from common.client.log_client import loop_time
from common.errors import PeerError, UnavailableError
from common.protocol.requests_and_replies import Ping, State, Status
from common.rpc.client import expected

UNWATCHED_S = 3.0  # after so long without a round, the logging nodes may all have been away
PING_S = 1.0  # timeout of one node


class LogUptime:
    """Asks the logging nodes for their uptime, but only when the evaluator has not been watching them.

    Attributes:
        since_s: the earliest start among the logging nodes that serve now, by the event loop's time.
    """

    def __init__(self, discovery: Discovery) -> None:
        self.since_s = -math.inf
        self._discovery = discovery
        self._updated_s = -math.inf

    async def update(self) -> None:
        """Refresh `since_s` by pinging the logging nodes, if more than UNWATCHED_S have passed since the last call.

        Call it in each round that has read the log. Raises UnavailableError if no logging node is serving.
        """
        began_s = loop_time()
        if began_s - self._updated_s > UNWATCHED_S:
            addresses = await self._discovery.addresses(LOGGING)
            answers = await asyncio.gather(*map(self._start_s, addresses))
            starts = [start_s for start_s in answers if start_s is not None]
            if not starts:
                raise UnavailableError(LOGGING, "no logging node answers a ping")
            self.since_s = min(starts)
        self._updated_s = began_s

    async def _start_s(self, address: str) -> float | None:
        """Return when a logging node began to serve, by the event loop's time, or None if it is not serving."""
        try:
            status = expected(address, await self._discovery.transport.call(address, Ping(), timeout_s=PING_S), Status)
        except PeerError:
            return None
        if status.state is not State.READY or status.uptime_s is None:
            return None
        return loop_time() - status.uptime_s
