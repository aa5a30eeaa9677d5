"""Prints the refreshes of `threefold top`. A *status* is the response of `GET /v1/cluster`."""

import sys
from collections.abc import Callable
from typing import Any

from rich.console import Group

from common.runtime.process_setup import printable
from scripts.client.printing import Format
from scripts.shared.output import NODE_COLUMNS, cells_of, print_json, rows, safety
from scripts.shared.terminal import PlainConsole, table_of

WIDE_COLUMNS = 100  # width of a terminal from which on `top` shows all columns

_QUERY_COLUMNS = ("seconds", "client", "route", "query")


def top(
    before: dict[str, Any], after: dict[str, Any], seconds: float, form: Format, update: Callable[[Group], None] | None
) -> None:
    """Print one refresh of `threefold top`, from two statuses of the cluster that were taken `seconds` apart.

    Their difference gives each node's requests per second. On a terminal, `update` replaces the previous table.
    """
    nodes = _nodes_with_rates(before, after, seconds)
    if form != "table":
        print_json({**after, "logging_nodes": nodes})
        return

    columns: tuple[str, ...] = ("address", "state", "rate", *NODE_COLUMNS[2:])
    if sys.stdout.isatty() and PlainConsole().width < WIDE_COLUMNS:
        columns = ("address", "state", "rate", "errors", "p50_ms", "p99_ms")  # so that addresses are whole
    cells = [cells_of(node, columns) for node in nodes]
    if update:
        title = "\n".join([safety(after), *(f"warning: {text}" for text in after["warnings"])])
        tables = [table_of(columns, cells, title=title)]
        if queries := after.get("queries"):
            lines = [[printable(cell, sys.stdout) for cell in cells_of(query, _QUERY_COLUMNS)] for query in queries]
            tables.append(table_of(_QUERY_COLUMNS, lines, title="queries that run long"))
        update(Group(*tables))
    else:
        rows(columns, cells)


def _nodes_with_rates(before: dict[str, Any], after: dict[str, Any], seconds: float) -> list[dict[str, Any]]:
    """Return the logging nodes of the status `after`, each with its requests per second since `before` as "rate"."""
    # "served" is the running total of requests that a node has answered for the server that reports the status.
    served_before = {node["address"]: node["served"] for node in before["logging_nodes"]}
    nodes = []
    for node in after["logging_nodes"]:
        requests = node["served"] - served_before.get(node["address"], 0)
        nodes.append({**node, "rate": round(requests / seconds, 1)})
    return nodes
