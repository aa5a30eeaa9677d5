"""`threefold patterns`: the kinds of the messages that match a query."""

import math
import sys
from collections.abc import Sequence

import click
from rich.table import Column, Table
from rich.text import Text

from common.process import printable
from scripts.client import Patterns
from scripts.client.search import Parameters
from scripts.client.summaries import PATTERNS
from scripts.commands import corrections
from scripts.commands.search import SearchCommand, SearchProgress, notify, notify_about_query, query, time_options
from scripts.commands.terminal import Terminal, form_option, read_topics_option
from scripts.shared import output

BARS = "·▁▂▃▄▅▆▇█"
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
    with SearchProgress():
        document = terminal.client().find_patterns({**search, **query((), top=str(top), **given)})
    summary = Patterns.of(document)
    if not summary.messages:
        corrections.run_instead(summary.suggestion, summary.hint)
    if terminal.form == "table":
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


def _print(summary: Patterns, *, with_queries: bool) -> None:
    """A row for each pattern. On a terminal, its example and its query stand below it."""
    rows = []
    for kind in summary.patterns:
        example = kind.example[:EXAMPLE_CHARACTERS] + "…" * (len(kind.example) > EXAMPLE_CHARACTERS)
        texts = [kind.pattern, " ".join(example.split()), *([kind.query] if with_queries else [])]
        first = f"{kind.first.astimezone():%Y-%m-%d %H:%M:%S}"
        rows.append(
            [str(kind.messages), kind.level, _bars(kind.trend), first, *(printable(text, sys.stdout) for text in texts)]
        )
    if not sys.stdout.isatty():
        output.rows(["messages", "level", "trend", "first", "pattern", "example", *["query"] * with_queries], rows)
        return
    columns = Column("messages", justify="right"), "level", "trend", Column("pattern", overflow="fold", ratio=1)
    table = Table(*columns, box=None, pad_edge=False, expand=True)
    for messages, level, bars, first, pattern, *details in rows:
        below = Text("".join(f"\n{text}" for text in details), "dim")
        table.add_row(messages, level, Text.assemble(bars, (f"\n{first[5:]}", "dim")), Text(pattern) + below)
    output.PlainConsole().print(table)


def _bars(trend: Sequence[int]) -> str:
    """A trend in at most TREND_COLUMNS characters."""
    width = math.ceil(len(trend) / TREND_COLUMNS)
    sums = [sum(trend[start : start + width]) for start in range(0, len(trend), width)]
    return "".join(BARS[math.ceil((len(BARS) - 1) * number / max(sums))] for number in sums)
