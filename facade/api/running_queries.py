"""The queries that this facade is answering, so that an operator can see which of them keep the nodes busy.

Alert rules run on messages nodes, so their queries are not listed.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager

import falcon

from facade.status.schema import RunningQuery

LONG_S = 1.0  # A query is listed once it has run for this time.
LISTED = 20  # limit on the list; the oldest come first
TEXT_CHARACTERS = 500


class RunningQueries:
    """Tracks the read requests whose handlers are currently running.

    A handler that takes its query from the body sets `request.context.parameters`, so that the query can be shown.
    """

    def __init__(self) -> None:
        self._began_s: dict[falcon.Request, float] = {}

    @contextmanager
    def tracking(self, request: falcon.Request) -> Iterator[None]:
        """Count the request as running for the duration of the `with` block."""
        self._began_s[request] = time.monotonic()
        try:
            yield
        finally:
            del self._began_s[request]

    def longest(self) -> list[RunningQuery]:
        """Return the queries that have been running for at least LONG_S, oldest first, and at most LISTED of them.

        Their text may reveal data of any topic, so only an admin without a topic restriction may see them.
        """
        now_s = time.monotonic()
        queries = [
            RunningQuery(
                seconds=round(now_s - began_s, 1),
                client=request.context.client or request.remote_addr,
                route=str(request.uri_template),
                query=_query_text(request),
            )
            for request, began_s in self._began_s.copy().items()
            if now_s - began_s >= LONG_S and "wait" not in request.params  # A long poll is idle.
        ]
        return queries[:LISTED]


def _query_text(request: falcon.Request) -> str:
    """Return the start of a request's query, or "". Our API calls it `q`, and Loki's `query` or `match[]`."""
    # A handler that reads its parameters from the body has put them into the context.
    parameters = request.context.get("parameters") or request.params
    given = parameters.get("q") or parameters.get("query") or parameters.get("match[]") or ""
    text = given if isinstance(given, str) else " ".join(given)
    return text[:TEXT_CHARACTERS]
