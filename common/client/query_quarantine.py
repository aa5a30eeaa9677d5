"""Stops sending a query for a while after it seems to have crashed two nodes, so that it cannot crash them all.

A query can kill a node, for example by using so much memory that the kernel ends the process. Failover would then pass
that query to one node after the other. A single death is more likely a coincidence, so the next node is still tried.
"""

from collections.abc import Callable, Hashable

from common.protocol.codec import Request
from common.protocol.requests_and_replies import BaseScan

DEATHS = 2  # a query is given up when so many nodes have died while they worked on it
QUARANTINE_S = 60.0  # it is then refused for this long, which outlasts the retries of clients


class Quarantine:
    """The queries that a client does not send for a while. `clock` returns seconds from any start."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._refusals: dict[Hashable, tuple[float, str]] = {}  # when each ends, and its reason

    def note_deaths(self, request: Request, nodes: list[str]) -> None:
        """Quarantine a request's query if at least DEATHS of the `nodes` have died while they were working on it."""
        if len(nodes) < DEATHS or (query := _query_of(request)) is None:
            return
        now_s = self._clock()

        # Each refusal is (when it ends, reason). Drop those that have ended.
        self._refusals = {other: refusal for other, refusal in self._refusals.items() if refusal[0] > now_s}
        reason = (
            f"nodes have died twice while they worked on this query ({', '.join(nodes)}), so no node gets the query "
            f"for {QUARANTINE_S:g} s. If they ran out of memory, lower [memory] budget_mb, or narrow the query"
        )
        self._refusals[query] = (now_s + QUARANTINE_S, reason)

    def refusal(self, request: Request) -> str:
        """Return the reason why a request must not be sent now, or "" if it may be sent."""
        if not self._refusals:
            return ""
        ends_s, reason = self._refusals.get(_query_of(request), (float("-inf"), ""))
        return reason if self._clock() < ends_s else ""


def _query_of(request: Request) -> Hashable | None:
    """Return a key that identifies the query of a scan, or None for any other request.

    The key leaves out the time range, because a retry of "the last hour" has a slightly different one.
    """
    if not isinstance(request, BaseScan) or not request.needs_scan:
        return None
    options = [getattr(request, name, None) for name in ("plan", "by", "group", "of", "name")]
    return type(request), request.search, request.topics, *options
