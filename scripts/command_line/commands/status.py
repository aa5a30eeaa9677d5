"""`threefold status` prints the health of the cluster once, and `threefold top` shows its load every second."""

import contextlib
import sys
import threading
import time
from collections.abc import Callable, Iterator
from typing import Any

import click
from rich.live import Live

from common.runtime.process_setup import printable
from scripts.client import Client, Error
from scripts.client.incomplete_answers import DEGRADED
from scripts.command_line.commands.shared_options import Duration, Terminal, form_option
from scripts.shared import output, top_output
from scripts.shared.terminal import PlainConsole

NAMED_RULES = 5  # `status` prints the warnings of at most this many
REFRESH_S = 1.0  # between two updates of `top`


@click.command()
@form_option
@click.pass_obj
def status(terminal: Terminal) -> None:
    """Show the cluster as this server sees it. Exit with 3 when it is not safe."""
    client = terminal.client()
    document = client.cluster()
    with output.while_read():
        output.cluster(document, terminal.form)
    if sys.stderr.isatty():
        for line in output.catching_up(document["logging_nodes"]):
            click.echo(line, err=True)

    # The alert rules are stored in the log, so they can be checked only if some node serves.
    if terminal.form == "table" and any(node.get("state") == "ready" for node in document["logging_nodes"]):
        output.warnings(_rule_warnings(client))
    sys.exit(0 if output.is_healthy(document) else DEGRADED)


def _rule_warnings(client: Client) -> list[str]:
    """Fetch the warnings of the alert rules, shortened to NAMED_RULES. Return none if the rules cannot be read.

    They are not part of /v1/cluster, because they cost searches, and monitors poll that route.
    """
    try:
        rules = client.alerts()
    except Error:  # The token may not read rules, or the cluster is down, which the status has said.
        return []
    warnings = [f"the rule {rule['name']}: {rule['warning']}" for rule in rules if rule.get("warning")]
    if len(warnings) > NAMED_RULES:
        return [*warnings[:NAMED_RULES], f"{len(warnings)} rules have a warning; `threefold alerts list` shows all"]
    return warnings


@click.command()
@click.option("--seconds", type=Duration(0.1), help="Stop after this time instead of at Ctrl-C.")
@form_option
@click.pass_obj
def top(terminal: Terminal, seconds: float | None) -> None:
    """Show load, errors and latency of each node, and slow queries, every second. Exit codes are those of `status`."""
    client = terminal.client()
    before = client.cluster()
    before_s = time.monotonic()
    ends_s = before_s + (seconds or float("inf"))  # after the first answer: a table is shown at least once
    pause = threading.Event()

    # Each table shows the difference between two consecutive answers. Ctrl-C ends the loop normally.
    with contextlib.suppress(KeyboardInterrupt), _updating() as update:
        while (remaining_s := ends_s - time.monotonic()) > 0:
            pause.wait(min(REFRESH_S, remaining_s))
            after = client.cluster()
            after_s = time.monotonic()
            top_output.top(before, after, after_s - before_s, terminal.form, update)
            before, before_s = after, after_s
    if terminal.form == "table" and not output.is_healthy(before):  # A table in a pipe has no title that says why.
        click.echo(printable(output.safety(before), sys.stderr), err=True)
    sys.exit(0 if output.is_healthy(before) else DEGRADED)


@contextlib.contextmanager
def _updating() -> Iterator[Callable[[Any], None] | None]:
    """Yield a function that replaces the table on the terminal, or None if stdout is not a terminal."""
    if not sys.stdout.isatty():
        yield None
        return
    with Live(console=PlainConsole(), auto_refresh=False) as live:
        yield lambda table: live.update(table, refresh=True)
