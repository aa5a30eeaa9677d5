"""The client with which alerts read the log. It waits longer for logging nodes that are slow, but can be reached."""

from typing import Any

from msgspec import structs

from common.client.discovery import ReplyType
from common.client.log_client import LogClient
from common.errors import PeerError, TimedOutError, UnavailableError
from common.protocol.codec import Request
from common.protocol.requests_and_replies import HOLD_S


class PatientLogClient(LogClient):
    """Repeats a request with a long timeout if it has timed out at a node that answers pings.

    A node holds back each answer until its running commits are confirmed, which takes seconds on slow disks. A request
    without a ticket, such as Tail, gets no PENDING meanwhile, so it would time out for as long as messages arrive. The
    first timeout stays short, so that an evaluator which is cut off from the log makes way for another one soon.
    """

    async def ask(self, request: Request, expect: type[ReplyType], *arguments: Any, **options: Any) -> ReplyType:
        if hasattr(request, "ticket") or arguments or options:
            return await super().ask(request, expect, *arguments, **options)
        failures: list[PeerError] = []
        try:
            return await super().ask(request, expect, failures=failures)
        except UnavailableError:
            # A timeout makes a node a suspect, until it answers a ping.
            timed_out = [failure.address for failure in failures if isinstance(failure, TimedOutError)]
            slow_nodes = [address for address in timed_out if address not in self._discovery.detector.suspects()]
            if not slow_nodes:
                raise
        policy = structs.replace(self._policy, attempt_timeout_s=HOLD_S)
        return await super().ask(request, expect, policy=policy, first=slow_nodes[0])
