"""`threefold errors` lists the kinds of errors in the log, with the new ones first."""

import re
import sys
from collections.abc import Sequence
from datetime import datetime

import click
from rich.table import Column, Table
from rich.text import Text

from common.text.plurals import counted
from scripts.client import Errors
from scripts.client.error_lists import SORTS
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

MOST_KINDS = 1_000
ENVIRONMENTS = 4  # A row at a terminal names at most this many environments.
HIDDEN_STATES = ("ignored", "resolved")
COLUMNS = ("messages", "new", "trend", "first", "last", "services", "error", "frame")


@click.command(cls=SearchCommand)
@click.option("--top", type=click.IntRange(1, MOST_KINDS), default=PATTERNS, show_default=True, help="Number of kinds.")
@click.option("--queries", is_flag=True, help="Also print the query that finds the messages of each kind.")
@click.option(
    "--marks",
    type=click.Choice(["open", "hidden", "off"]),
    default="open",
    show_default=True,
    help="`open` leaves out ignored and resolved kinds, `hidden` lists only these, and `off` lists all.",
)
@click.option(
    "--sort",
    type=click.Choice(SORTS),
    default="priority",
    show_default=True,
    help="`priority` puts kinds that are back or new first. The others go by last seen, first seen, count or users.",
)
@message_kind_tables.environment_option
@time_options
@read_topics_option
@form_option
@click.pass_obj
def errors(
    terminal: Terminal,
    /,
    search: Parameters,
    top: int,
    marks: str,
    environment: str | None,
    *,
    sort: str,
    queries: bool,
    **given: str | None,
) -> None:
    """List what is broken and since when: the kinds of errors that match QUERY, the new ones first.

    An error has the level error or fatal, or a status of 5xx. A kind is new if it did not occur before --since, or
    without that option if it began in the last day.
    """
    parameters = {**search, **query((), top=str(top), marks=marks, sort=sort, environment=environment, **given)}
    with SearchProgress():
        document = terminal.client().find_errors(parameters)
    summary = Errors.of(document)
    if not summary.messages:
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(summary.suggestion, summary.hint)

    # Print the kinds as JSON, as plain rows in a pipe, or as a table on a terminal.
    listed = document.pop("errors")
    if terminal.form != "table":
        output.listing(
            document | {"patterns": listed, "more_patterns": summary.left_out > 0}, "patterns", terminal.form
        )
    elif not sys.stdout.isatty():
        _print_rows(listed, with_queries=queries)
    elif listed:
        _print_for_terminal(listed, environment, with_queries=queries)
        note_zone()
    _print_notes(summary, top, lists_hidden=marks == "hidden")


def _print_notes(summary: Errors, top: int, *, lists_hidden: bool) -> None:
    """Print on stderr why the list is empty or incomplete. `lists_hidden` is set for `--marks hidden`."""
    notify_about_query(summary.hint, summary.unmatched, summary.suggestion)
    if summary.hidden and not lists_hidden:
        subject = "kind is" if summary.hidden == 1 else "kinds are"
        notify("note", f"{summary.hidden} ignored or resolved {subject} hidden; see --marks hidden")
    elif not summary.errors and lists_hidden:
        notify("note", "no error is hidden")
    elif not summary.errors:
        notify("note", "no error found; `threefold sources` shows whether the levels of your lines are read")
    if summary.left_out:
        remedy = "--top raises the limit" if top < MOST_KINDS else "narrow the query for the others"
        notify("note", f"only {top} of {top + summary.left_out} kinds are listed; {remedy}")
    if summary.approximate:
        notify("note", f"the answer is partial. {summary.note}")


def _print_rows(listed: Sequence[Json], *, with_queries: bool) -> None:
    """Print one plain row for each kind, for programs to read."""
    # Programs may rely on the usual columns, so these appear only if marks hide a part of some row.
    states = HIDDEN_STATES if any(map(_hidden_part, listed)) else ()
    rows = []
    for kind in listed:
        times = [f"{moment:%Y-%m-%d %H:%M:%S}" for moment in _first_and_last(kind)]
        texts = [",".join(kind["services"]), kind["title"], _frame(kind)]
        if with_queries:
            texts.append(kind["query"])
        new_cell = "yes" if kind["new"] else "no"
        if kind["back"]:  # It was marked as resolved, and has occurred again.
            new_cell = "back"
        cells = [str(kind["messages"]), new_cell, message_kind_tables.bars(kind["trend"]), *times, *texts]
        cells += [str(kind["occurrences"]), str(kind["users"] or ""), *(str(kind[state]) for state in states)]

        # A tab or a line break inside a cell would break the row apart.
        rows.append([re.sub(r"[\t\r\n]", " ", cell) for cell in cells])
    columns = [*COLUMNS, "query"] if with_queries else COLUMNS
    output.rows([*columns, "occurrences", "users", *states], rows)


def _print_for_terminal(listed: Sequence[Json], environment: str | None, *, with_queries: bool) -> None:
    """Print the kinds as a table for a terminal, with at least two lines for each."""
    columns = Column("count", justify="right"), "trend", "first, last", Column("error", overflow="fold", ratio=1)
    table = Table(*columns, box=None, pad_edge=False, expand=True)
    for kind in listed:
        count = Text(str(kind["occurrences"]))
        if kind["back"]:
            count.append("\nBACK", "bold red")
        elif kind["new"]:
            count.append("\nNEW", "bold red")
        times = "\n".join(f"{moment:%m-%d %H:%M:%S}" for moment in _first_and_last(kind))

        # The last column has the services and the title, and below them one line for each of these details.
        users = counted(kind["users"], "user") if kind["users"] else ""
        details = [_place(kind), " ".join(filter(None, [users, _environments(kind)])), _hidden_part(kind)]
        details += [message_kind_tables.mark_text(mark) for mark in kind["marks"]]
        details += map(message_kind_tables.note_text, kind.get("error_notes", ()))
        if with_queries:
            details.append(kind["query"])
        details.append(message_kind_tables.page_command(kind, environment))
        # The server adds a headline only if the title buries what the lines say.
        title = kind.get("headline") or kind["title"]
        description = message_kind_tables.description(kind["services"], title, details)
        trend = message_kind_tables.bars(kind.get("occurrence_trend") or kind["trend"])
        table.add_row(count, trend, times, description)
    PlainConsole().print(table)


def _first_and_last(kind: Json) -> list[datetime]:
    return [datetime.fromisoformat(kind[name]).astimezone() for name in ("first_ever", "last")]


def _hidden_part(kind: Json) -> str:
    """Say how many occurrences marks hide from a row, as in "5 more ignored", or return "" for none."""
    return ", ".join(f"{kind[state]:,} more {state}" for state in HIDDEN_STATES if kind[state])


def _environments(kind: Json) -> str:
    """Say where a kind occurs, as in "in production, staging", or return "" if its lines do not tell."""
    names = kind["environments"]
    more = f" and {len(names) - ENVIRONMENTS} more" if len(names) > ENVIRONMENTS else ""
    return f"in {', '.join(names[:ENVIRONMENTS])}{more}" if names else ""


def _place(kind: Json) -> str:
    """Return the stack frame of a kind's example, for display on a terminal.

    A frame in a library gets the label "(library)". For a failed request it is left out instead, because the library
    has only logged that request.
    """
    example = kind["example"] or {}
    is_in_library = example.get("error", {}).get("in_library")
    if not is_in_library:
        return _frame(kind)
    return "" if kind["category"] == "request" else f"{_frame(kind)} (library)"


def _frame(kind: Json) -> str:
    example = kind["example"] or {}
    return str(example.get("error", {}).get("frame", ""))
