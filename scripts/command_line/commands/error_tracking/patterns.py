"""`threefold patterns` groups the messages that match a query into kinds, and prints one row for each.

A pattern is a message's text with `<*>` for the parts that vary, such as `user <*> logged in`.
"""

import sys
from collections.abc import Sequence

import click
from rich.table import Column, Table
from rich.text import Text

from scripts.client import Pattern, Patterns
from scripts.client.search import Json, Parameters
from scripts.client.summaries import PATTERNS
from scripts.command_line.commands import query_corrections
from scripts.command_line.commands.display_time_zone import note_zone
from scripts.command_line.commands.error_tracking import message_kind_tables
from scripts.command_line.commands.query_command_base import (
    SearchCommand,
    SearchProgress,
    notify,
    notify_about_query,
    query,
    time_options,
)
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.shared import output
from scripts.shared.terminal import PlainConsole

EXAMPLE_CHARACTERS = 200


@click.command(cls=SearchCommand)
@click.option("--new-since", metavar="TIME", help="Only patterns first seen since TIME, such as 1h (ago) or 14:30.")
@click.option("--top", type=click.IntRange(1, 1_000), default=PATTERNS, show_default=True, help="Number of patterns.")
@click.option("--queries", is_flag=True, help="Also print the query that finds the messages of each pattern.")
@message_kind_tables.by_option
@time_options
@read_topics_option
@form_option
@click.pass_obj
def patterns(
    terminal: Terminal, /, search: Parameters, top: int, by: str, *, queries: bool, **given: str | None
) -> None:
    """List the kinds of the messages that match QUERY, with count, level, trend and an example."""
    parameters = {**search, **query((), top=str(top), by=by, **given), "with": "services"}

    with SearchProgress():
        document = terminal.client().find_patterns(parameters)
    summary = Patterns.of(document)
    if not summary.messages:
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(summary.suggestion, summary.hint)
    if terminal.form == "table" and sys.stdout.isatty():
        _print_for_terminal(summary, document["patterns"], with_queries=queries)
    elif terminal.form == "table":
        _print_rows(summary, with_queries=queries)
    else:
        output.listing(document, "patterns", terminal.form)

    _print_notes(summary, top, given["new_since"])


def _print_notes(summary: Patterns, top: int, new_since: str | None) -> None:
    """Print on stderr why the list is empty or incomplete. `top` and `new_since` are the values of those options."""
    notify_about_query(summary.hint, summary.unmatched, summary.suggestion)
    if new_since and not summary.messages:
        notify("note", f"no message matches since {new_since}")
    elif new_since and not summary.patterns:
        notify("note", f"none of {summary.messages:,} messages is of a new kind; values in texts are not compared")
    if summary.more_patterns:
        notify("note", f"only {top} patterns are listed; --top raises the limit")
    if summary.approximate:
        notify("note", f"the answer is partial. {summary.note}")


def _print_rows(summary: Patterns, *, with_queries: bool) -> None:
    """Print one plain row for each pattern, for programs to read."""
    rows = []
    for kind in summary.patterns:
        first = f"{kind.first.astimezone():%Y-%m-%d %H:%M:%S}"
        row = [
            str(kind.messages),
            kind.level,
            message_kind_tables.bars(kind.trend),
            first,
            kind.pattern,
            _example(kind),
        ]
        if with_queries:
            row.append(kind.query)
        rows.append(row)
    header = ["messages", "level", "trend", "first", "pattern", "example"]
    if with_queries:
        header.append("query")
    output.rows(header, rows)


def _print_for_terminal(summary: Patterns, documents: Sequence[Json], *, with_queries: bool) -> None:
    """Print the patterns as a table for a terminal, each with its services, its example and optionally its query.

    `documents` are the same patterns as raw JSON, which has the services and headlines that `summary` lacks.
    """
    columns = Column("messages", justify="right"), "level", "trend", Column("pattern", overflow="fold", ratio=1)
    table = Table(*columns, box=None, pad_edge=False, expand=True)
    for kind, document in zip(summary.patterns, documents, strict=True):
        details = [kind.example_cause or _example(kind)]
        if with_queries:
            details.append(kind.query)
        # An exception's title would only repeat its example, so its pattern is shown instead.
        title = kind.pattern if kind.category == "exception" else kind.title
        headline = document.get("headline", title)
        description = message_kind_tables.description(document.get("services", []), headline, details)

        # The trend is a sparkline, with the time of the first message below it.
        trend = Text(message_kind_tables.bars(kind.trend))
        trend.append(f"\n{kind.first.astimezone():%m-%d %H:%M:%S}", style="dim")
        table.add_row(str(kind.messages), kind.level, trend, description)
    PlainConsole().print(table)
    if summary.patterns:
        note_zone()


def _example(kind: Pattern) -> str:
    ellipsis = "…" if len(kind.example) > EXAMPLE_CHARACTERS else ""
    return " ".join(f"{kind.example[:EXAMPLE_CHARACTERS]}{ellipsis}".split())
