"""Keeps a query from killing every node.

A node may die of a query, for example if the kernel ends it for lack of memory. Failover would then pass that query to
one node after the other. One death is far more likely a coincidence, so the next node is still tried.
"""

from collections.abc import Callable, Hashable

from common.protocol.codec import Request
from common.protocol.messages import BaseScan

DEATHS = 2  # a query is given up when so many nodes have died while they worked on it
QUARANTINE_S = 60.0  # it is then refused for this long, which outlasts the retries of clients


class Quarantine:
    """The queries that a client does not send for a while. `clock` returns seconds from any start."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._refusals: dict[Hashable, tuple[float, str]] = {}  # when each ends, and its reason

    def note_deaths(self, request: Request, nodes: list[str]) -> None:
        """Record the nodes that have died while they worked on one request."""
        if len(nodes) < DEATHS or (query := _query_of(request)) is None:
            return
        now_s = self._clock()
        self._refusals = {other: refusal for other, refusal in self._refusals.items() if refusal[0] > now_s}
        reason = (
            f"nodes have died twice while they worked on this query ({', '.join(nodes)}), so no node gets the query "
            f"for {QUARANTINE_S:g} s. If they ran out of memory, lower [memory] budget_mb, or narrow the query"
        )
        self._refusals[query] = (now_s + QUARANTINE_S, reason)

    def refusal(self, request: Request) -> str:
        """Why a request must not be sent now; "" if it may."""
        if not self._refusals:
            return ""
        ends_s, reason = self._refusals.get(_query_of(request), (float("-inf"), ""))
        return reason if self._clock() < ends_s else ""


def _query_of(request: Request) -> Hashable | None:
    """What a scan asks, without its range, which moves with the clock. None for any other request."""
    if not isinstance(request, BaseScan) or not request.needs_scan:
        return None
    options = [getattr(request, name, None) for name in ("plan", "by", "group", "of", "name")]
    return type(request), request.search, request.topics, *options
