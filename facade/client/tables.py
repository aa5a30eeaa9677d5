"""Asks one node for a whole table: polls until it is computed, and fetches its pages."""

import secrets
from collections.abc import Callable

from msgspec.structs import replace

from common.client.discovery import LOGGING
from common.errors import TableLimitError, UnavailableError
from common.protocol.tables import Tabulate, Tabulated
from common.telemetry.metrics import Timing
from facade.client.client import Client

RUNS = 6  # limit on the computations of one table; each failover starts one


def tabulate(client: Client, request: Tabulate, timing: Timing, must_end: Callable[[], bool]) -> list[Tabulated]:
    """All pages of one computation, however long it takes. If its node fails, another one starts over.

    Raises:
        TableLimitError, CostlyQueryError: every node would refuse the table.
        UnavailableError: no node has finished it, or it `must_end`.
    """
    load = client.scan_load
    node = next(iter(load.idle(client.listed_nodes())), "")
    load.running[node] += 1
    try:
        pages = _poll(client, replace(request, job=secrets.randbits(63)), node, timing, must_end)
    finally:
        load.running[node] -= 1
    if pages[0].node != node:
        load.prefer_last(node)
    return pages


def _poll(
    client: Client, request: Tabulate, node: str, timing: Timing, must_end: Callable[[], bool]
) -> list[Tabulated]:
    pages, runs = list[Tabulated](), 0
    while True:
        reply = client.ask(LOGGING, request, Tabulated, timing=timing, first=node)
        if reply.refusal:
            raise TableLimitError(reply.refusal)
        if reply.run != request.run:
            pages, runs = [], runs + 1
        if reply.pages:
            pages.append(reply)
            if len(pages) == reply.pages:
                return pages
        if runs > RUNS:
            raise UnavailableError(LOGGING, f"{RUNS} attempts at the table have failed; see the logs of the nodes")
        if must_end():
            raise UnavailableError(LOGGING, "the request was ended before the table was complete")
        request, node = replace(request, run=reply.run, page=len(pages)), reply.node
