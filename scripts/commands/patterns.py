"""`threefold patterns`: the kinds of the messages that match a query."""

import math
import sys
from collections.abc import Sequence
from http import HTTPStatus

import click
from rich.table import Column, Table
from rich.text import Text

from common.process import printable
from scripts.client import Client, Pattern, Patterns, RefusedError
from scripts.client.search import Json, Parameters
from scripts.client.summaries import PATTERNS
from scripts.commands import corrections
from scripts.commands.search import SearchCommand, SearchProgress, notify, notify_about_query, query, time_options
from scripts.commands.terminal import Terminal, form_option, read_topics_option
from scripts.shared import output

BARS = "·▁▂▃▄▅▆▇█"
SERVICES = 3  # that a row names
TREND_COLUMNS = 15
EXAMPLE_CHARACTERS = 200


@click.command(cls=SearchCommand)
@click.option("--new-since", metavar="TIME", help="Only patterns that did not occur before 1h ago, 14:30 or a date.")
@click.option("--top", type=click.IntRange(1, 1_000), default=PATTERNS, show_default=True, help="Number of patterns.")
@click.option("--queries", is_flag=True, help="Also print the query that finds the messages of each pattern.")
@time_options
@read_topics_option
@form_option
@click.pass_obj
def patterns(terminal: Terminal, /, search: Parameters, top: int, *, queries: bool, **given: str | None) -> None:
    """List the kinds of the messages that match QUERY, with count, level, trend and an example."""
    parameters = {**search, **query((), top=str(top), **given)}
    is_for_people = terminal.form == "table" and sys.stdout.isatty()
    with SearchProgress():
        client = terminal.client()
        document = _with_services(client, parameters) if is_for_people else client.find_patterns(parameters)
    summary = Patterns.of(document)
    if not summary.messages:
        corrections.run_instead(summary.suggestion, summary.hint)
    if is_for_people:
        _show(summary, [listed.get("services", []) for listed in document["patterns"]], with_queries=queries)
    elif terminal.form == "table":
        _print(summary, with_queries=queries)
    else:
        output.listing(document, "patterns", terminal.form)
    notify_about_query(summary.hint, summary.unmatched, summary.suggestion)
    if given["new_since"] and summary.messages and not summary.patterns:
        notify("note", f"none of {summary.messages:,} messages is of a new kind; numbers and paths are not compared")
    elif given["new_since"] and not summary.messages:
        notify("note", f"no message matches since {given['new_since']}")
    if summary.more_patterns:
        notify("note", f"only {top} patterns are listed; --top raises the limit")
    if summary.approximate:
        notify("note", f"the answer is partial. {summary.note}")


def _with_services(client: Client, parameters: Parameters) -> Json:
    try:
        return client.find_patterns({**parameters, "with": "services"})
    except RefusedError as error:
        if error.status != HTTPStatus.BAD_REQUEST or error.suggestion:
            raise
        return client.find_patterns(parameters)  # A server of an earlier release refuses `with`.


def _print(summary: Patterns, *, with_queries: bool) -> None:
    """A row for each pattern, for programs."""
    rows = []
    for kind in summary.patterns:
        first = f"{kind.first.astimezone():%Y-%m-%d %H:%M:%S}"
        texts = [kind.pattern, _example(kind), *([kind.query] if with_queries else [])]
        rows.append([str(kind.messages), kind.level, _bars(kind.trend), first, *texts])
    output.rows(["messages", "level", "trend", "first", "pattern", "example", *["query"] * with_queries], rows)


def _show(summary: Patterns, services: Sequence[Sequence[str]], *, with_queries: bool) -> None:
    """A table for a terminal. A pattern has its services before it, and its example and its query below it."""
    columns = Column("messages", justify="right"), "level", "trend", Column("pattern", overflow="fold", ratio=1)
    table = Table(*columns, box=None, pad_edge=False, expand=True)
    for kind, names in zip(summary.patterns, services, strict=True):
        text = Text()
        if names:
            more = f" +{len(names) - SERVICES}" if len(names) > SERVICES else ""
            text.append(printable(f"{', '.join(names[:SERVICES])}{more}  ", sys.stdout), "cyan")
        text.append(printable(kind.title, sys.stdout))
        for detail in [kind.example_cause or _example(kind), *([kind.query] if with_queries else [])]:
            text.append(f"\n{printable(detail, sys.stdout)}", "dim")
        trend = Text.assemble(_bars(kind.trend), (f"\n{kind.first.astimezone():%m-%d %H:%M:%S}", "dim"))
        table.add_row(str(kind.messages), kind.level, trend, text)
    output.PlainConsole().print(table)


def _example(kind: Pattern) -> str:
    ellipsis = "…" if len(kind.example) > EXAMPLE_CHARACTERS else ""
    return " ".join(f"{kind.example[:EXAMPLE_CHARACTERS]}{ellipsis}".split())


def _bars(trend: Sequence[int]) -> str:
    """A trend in at most TREND_COLUMNS characters."""
    width = math.ceil(len(trend) / TREND_COLUMNS)
    sums = [sum(trend[start : start + width]) for start in range(0, len(trend), width)]
    return "".join(BARS[math.ceil((len(BARS) - 1) * number / max(sums))] for number in sums)
