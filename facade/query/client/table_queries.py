"""Runs a table query on one node, and fetches all pages of its result."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from common.client.discovery import LOGGING
from common.errors import UnavailableError
from common.query.protocol.collecting_table_pages import TablePages
from common.query.protocol.tables import Answer, Tabulate, Tabulated
from common.telemetry.metrics import Timing
from facade.client.client import Client


@contextmanager
def tabulate(client: Client, request: Tabulate, timing: Timing, must_end: Callable[[], bool]) -> Iterator[Answer]:
    """Compute a table with `fetch_table`, and keep the memory for its pages reserved during the `with` block."""
    with ExitStack() as held:

        def reserve(size_bytes: int) -> None:
            held.enter_context(client.answers.reserved(size_bytes, must_end))

        yield fetch_table(client, request, timing, must_end, reserve)


def fetch_table(
    client: Client, request: Tabulate, timing: Timing, must_end: Callable[[], bool], reserve: Callable[[int], None]
) -> Answer:
    """Have a node, preferably an idle one, compute a table, and return all its pages, however long that takes.

    If the node fails, another one starts over. For a table of several pages, `reserve` is called with their estimated
    size in bytes before the second page is fetched.

    Raises:
        TableLimitError, CostlyQueryError: the table is too large or too costly for its node, or for this facade.
        OverloadError: other answers do not release their memory.
        UnavailableError: no node has finished it, or `must_end` returned True.
    """
    load = client.scan_load
    node = next(iter(load.idle(client.listed_nodes())), "")
    load.running[node] += 1
    try:
        answer = _fetch_pages(client, request, node, timing, must_end, reserve=reserve)
    finally:
        load.running[node] -= 1

    # The request has failed over, so later scans should try that node last.
    if answer.node != node:
        load.prefer_last(node)
    return answer


def _fetch_pages(
    client: Client,
    request: Tabulate,
    node: str,
    timing: Timing,
    must_end: Callable[[], bool],
    *,
    reserve: Callable[[int], None],
) -> Answer:
    """Request the table's pages one after another, starting at `node`, until the table is complete.

    `reserve` is called at most once, with the estimated size of a table of several pages, to reserve memory for it.
    """
    table = TablePages(request)
    is_memory_reserved = False
    while True:
        reply = client.ask(LOGGING, table.request, Tabulated, timing=timing, first=node, must_end=must_end)
        table.add(reply)
        if table.is_complete:
            return table.answer
        if must_end():
            raise UnavailableError(LOGGING, "the request was ended before the table was complete")
        # `reply.pages` is 0 while the node is computing, and then the number of pages. Reserve memory for all, assuming
        # that they have the size of the first, whose `rows` are still encoded bytes.
        if reply.pages and not is_memory_reserved:
            page_bytes = len(reply.rows)
            reserve(reply.pages * page_bytes)
            is_memory_reserved = True
        # Stay with the node that has answered, because another would have to compute the table again.
        node = reply.node
