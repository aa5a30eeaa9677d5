"""`threefold send` and `bench`: store messages."""

import os
import re
import shlex
import sys
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import click

from common import files
from scripts import load, output
from scripts.api import LINE_BYTES, ApiError, field_options, stored
from scripts.client.client import BATCH_MESSAGES
from scripts.commands.terminal import NAME, Terminal, form_option


class Duration(click.ParamType[float]):
    """A time such as `60`, `60s`, `1.5m` or `2h`, in seconds without a unit."""

    name = "duration"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """The seconds of a text."""
        found = re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m|h)?", str(value))
        if found is None:
            self.fail(f"{value!r} is not a duration such as 60s or 2m", param, ctx)
        return float(found[1]) * {"ms": 0.001, "m": 60.0, "h": 3_600.0}.get(found[2], 1.0)


@click.command()
@click.argument("texts", nargs=-1)
@click.option(
    "--retry",
    "retry_s",
    type=Duration(),
    default=0.0,
    help="Wait so long for a facade that cannot be reached, such as 60s; no message is stored twice.",
)
@click.option("--field", "fields", metavar="NAME=VALUE", multiple=True, help="A field of each message.")
@form_option
@click.pass_obj
def send(terminal: Terminal, texts: tuple[str, ...], retry_s: float, fields: tuple[str, ...]) -> None:
    """Store each of TEXTS as a message. Without TEXTS, or with `-`, store each line of stdin as it arrives."""
    if texts and all(map(os.path.isfile, texts)):  # Path.is_file raises for a long text
        hint = f"to store the lines of the file: {NAME} send < {shlex.quote(texts[0])}"
        click.echo(f"note: the text {texts[0]!r} is stored; {hint}", err=True)
    sent, failed, of_each = 0, 0, field_options(fields)
    client = terminal.client(retry_s)

    def results() -> Iterator[dict[str, Any]]:
        nonlocal sent, failed
        lines: Iterable[list[bytes]] = [[os.fsencode(text) for text in texts]]
        if texts in ((), ("-",)):
            arriving = files.arriving_lines(files.chunks_of(sys.stdin), longest=LINE_BYTES)
            lines = ([line for line in some if line.strip()] for some in arriving)
        for batch in lines:
            for result in stored(client, batch, of_each, may_repeat=retry_s > 0):
                failed += "message" in result
                yield result | ({"index": sent} if "message" in result else {})
                sent += 1
            if sys.stderr.isatty() and not sys.stdout.isatty():
                click.echo(f"\r{sent} messages", nl=False, err=True)

    output.results(results(), terminal.form)
    if failed:
        raise ApiError(f"{failed} of {sent} messages were not stored")


@click.command()
@click.option("--clients", type=click.IntRange(1, 128), default=8, show_default=True, help="Concurrent connections.")
@click.option("--seconds", type=click.FloatRange(0.1, 600), default=5.0, show_default=True, help="Duration.")
@click.option(
    "--batch", type=click.IntRange(1, BATCH_MESSAGES), default=1, show_default=True, help="Messages per request."
)
@form_option
@click.pass_obj
def bench(terminal: Terminal, clients: int, seconds: float, batch: int) -> None:
    """Store messages of 60 characters as fast as one Python process can. The messages stay in the log."""
    with output.time_progress(seconds, "storing messages"):
        found = load.measure(partial(terminal.new_client, 0.0), clients=clients, seconds=seconds, batch=batch)
    output.record(found, terminal.form)
    if found["errors"]:
        raise ApiError(f"{found['errors']} errors, the first: {found['first error']}")
