"""`threefold changes` prints what has changed in a range of time, such as lines that are new or have stopped.

The server finds the changes. This module requests them, and prints them for a person or a program.
"""

import sys
from collections.abc import Sequence
from datetime import datetime

import click
from rich.table import Column, Table
from rich.text import Text

from common.runtime.process_setup import printable
from common.text.plurals import counted
from scripts.client.changes import Change, Changes
from scripts.client.search import Parameters
from scripts.command_line.commands import query_corrections
from scripts.command_line.commands.display_time_zone import local_zone, note_zone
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

COLUMNS = ("began", "finding", "service", "lines", "numbers", "example", "query")
EXAMPLE_CHARACTERS = 300


@click.command(cls=SearchCommand)
@time_options
@click.option("--queries", is_flag=True, help="Add each row's example and query, and the findings that share the row.")
@click.option("--tz", metavar="ZONE", help="Time zone for the same hours of earlier days; by default the local one.")
@click.option("--ranked/--no-ranked", default=True, help="The most serious first (the default), or the earliest.")
@click.option("--show-ignored", is_flag=True, help="Also list the changes of ignored kinds.")
@read_topics_option
@form_option
@click.pass_obj
def changes(
    terminal: Terminal,
    /,
    search: Parameters,
    tz: str | None,
    *,
    queries: bool,
    ranked: bool,
    show_ignored: bool,
    **given: str | None,
) -> None:
    """List what has changed in all services, by default in the last hour.

    It finds lines that are new, rose, fell, stopped or became slower, and the rare lines shortly before those. It
    compares with the time before, and with the same hours of earlier days and weeks.
    """
    tz = tz or local_zone()
    parameters = {**search, **query((), tz=tz, **given), "ranked": str(ranked).lower()}
    if show_ignored:
        parameters["ignored"] = "show"

    with SearchProgress():
        document = terminal.client().find_changes(parameters)
    answer = Changes.of(document)
    if not (answer.messages or answer.changes):
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(answer.suggestion, answer.hint)

    if terminal.form != "table":
        output.listing(document, "changes", terminal.form)
    elif answer.changes:
        _print_changes(answer.changes, with_queries=queries)
    else:
        _say_why_empty(answer)
    _print_notes(answer)


def _say_why_empty(answer: Changes) -> None:
    """Explain an answer that lists no change."""
    if not answer.messages:
        notify("note", "no message matches in this range")
    elif answer.approximate:  # A limit has left out some history, or some kinds of messages.
        click.echo("no change was found in what was examined")
    elif answer.hidden:
        click.echo("only ignored kinds have changed")
    else:
        click.echo("nothing has changed")


def _print_changes(listed: Sequence[Change], *, with_queries: bool) -> None:
    """Print the changes: in detail with their queries, as a table on a terminal, or else as plain rows."""
    if with_queries:
        _print_details(listed)
        note_zone()
    elif sys.stdout.isatty():
        _print_table(listed)
        note_zone()
    else:
        rows = []
        for change in listed:
            # The rare lines that were logged shortly before a change are listed below it.
            findings = [change, *change.preceded_by]
            rows += [[*_cells(finding), _example(finding), finding.query] for finding in findings]
        output.rows(COLUMNS, rows)


def _print_notes(answer: Changes) -> None:
    """Print on stderr the hint about the query, what was hidden or left out, and the server's notes."""
    notify_about_query(answer.hint, 0, answer.suggestion)
    if answer.hidden:
        notify("note", f"{counted(answer.hidden, 'change')} of ignored kinds hidden; see --show-ignored")
    if answer.left_out:
        notify("note", f"{counted(answer.left_out, 'less important row')} left out; narrow the query or the range")
    for note in answer.notes:
        notify("note", note)


def _print_table(listed: Sequence[Change]) -> None:
    """Print the changes as a table for a terminal. The rare lines that preceded a change are dimmed below it."""
    columns = [Column(no_wrap=True), Column(no_wrap=True), *(Column(overflow="fold") for _ in range(3))]
    table = Table(*columns, box=None, pad_edge=False, show_header=False)
    for change in listed:
        began, finding, service, title, summary = map(Text, _cells(change))
        if change.important:
            finding.stylize("red")
        if change.also:
            title.append(f"  {_related_note(change)}", "dim")
        table.add_row(began, finding, service, title, summary)
        for line in change.preceded_by:
            began, _, service, title, summary = map(Text, _cells(line))
            table.add_row(began, "  rare", service, title, summary, style="dim")
    PlainConsole().print(table)


def _related_note(change: Change) -> str:
    """Summarise the related changes that are folded into a row, as in "+3 more, also in api, web"."""
    # `also` lists related changes, and `more_also` counts those that the server has left out of that list.
    note = f"+{len(change.also) + change.more_also} more"
    other_services = {other.service or "-" for other in change.also if other.service != change.service}
    if other_services:
        note += f", also in {_visible(', '.join(sorted(other_services)))}"
    return note


def _print_details(listed: Sequence[Change]) -> None:
    """Print each change with its example, its query and its related findings.

    The output is plain lines, because a table would wrap the queries, which people want to copy.
    """
    for change in listed:
        click.secho("  ".join(_cells(change)), bold=True)
        click.echo(f"  example: {_example(change)}\n  query:   {_visible(change.query)}")
        for line in change.preceded_by:
            click.echo(f"  before:  {'  '.join(_cells(line))}")
        for other in change.also:
            click.echo(f"  also:    {'  '.join(_cells(other))}")
        if change.more_also:
            click.echo(f"  also:    {change.more_also} more")


def _cells(change: Change) -> list[str]:
    """Return a change's start, finding, service, title and summary. A terminal gets no date for today's changes."""
    began = change.began.astimezone()
    omits_date = sys.stdout.isatty() and began.date() == datetime.now().astimezone().date()
    moment = f"{began:%H:%M:%S}" if omits_date else f"{began:%Y-%m-%d %H:%M:%S}"
    summary = printable(change.summary, sys.stdout)
    return [moment, change.finding, _visible(change.service or "-"), _visible(change.title), summary]


def _example(change: Change) -> str:
    return _visible(change.example.partition("\n")[0][:EXAMPLE_CHARACTERS])


def _visible(text: str) -> str:
    return printable(text.replace("\n", " ").replace("\t", " "), sys.stdout)
