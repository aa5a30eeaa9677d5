"""`threefold compare` prints the field values and patterns that set the matches of a query apart.

The server compares the matches with the other messages, and with the time before. Each difference is a *finding*.
"""

import sys

import click
from rich.table import Column, Table

from common.runtime.process_setup import printable
from scripts.client.comparisons import FINDINGS, Comparison, Period
from scripts.client.search import Parameters
from scripts.command_line.commands import query_corrections
from scripts.command_line.commands.display_time_zone import note_zone
from scripts.command_line.commands.error_tracking import message_kind_tables
from scripts.command_line.commands.query_command_base import (
    SearchCommand,
    SearchProgress,
    notify,
    notify_about_query,
    query,
)
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.shared import output
from scripts.shared.terminal import PlainConsole

NUMBERS = ("matches", "share", "of others", "before", "rate", "rate before")


@click.command(cls=SearchCommand)
@click.option("--since", "--from", "since", metavar="TIME", help="When the change began: 1h ago, 14:30 or 2026-11-24.")
@click.option("--until", "--to", "until", metavar="TIME", help="Only messages before this time.")
@click.option(
    "--against",
    type=click.Choice(["both", "others"]),
    help="With `others`, ignore the time before, and also list what has always gone with the matches.",
)
@click.option("--top", type=click.IntRange(1, 1_000), default=FINDINGS, show_default=True, help="Number of findings.")
@click.option("--queries", is_flag=True, help="At a terminal too, print each finding as the terms of a query.")
@click.option("--full", is_flag=True, help="Also compare bookkeeping fields such as _PID.")
@message_kind_tables.by_option
@read_topics_option
@form_option
@click.pass_obj
def compare(
    terminal: Terminal,
    /,
    search: Parameters,
    top: int,
    by: str,
    *,
    queries: bool,
    full: bool,
    **given: str | None,
) -> None:
    """Rank the field values and patterns that stand out in the matches of QUERY.

    Each has its share of the matches, of the other messages, and of the matches before --since. Its rate is the share
    of its own messages that match. Differences that may be due to chance are not listed.
    """
    parameters = {**search, **query((), top=str(top), by=by, **given), "bookkeeping": str(full).lower()}

    with SearchProgress():
        document = terminal.client().find_comparison(parameters)
    comparison = Comparison.of(document)
    if not (comparison.range and comparison.range.matches):
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(comparison.suggestion, comparison.hint)
    if terminal.form != "table":
        output.listing(document, "findings", terminal.form)
    else:
        _print_periods(comparison)
        if comparison.findings:
            _print_findings(comparison, in_words=sys.stdout.isatty() and not queries)
        else:
            uses_both = comparison.against == "both"
            advice = "; if the trouble began before the range, add --against others" if uses_both else ""
            notify("note", f"nothing stands out beyond chance{advice}")
        if comparison.findings and not any(search.values()):
            # Without a query, everything matches, so the findings only say whose share of all messages has grown.
            notify("note", "these are shares, which also grow when others fall silent; try `threefold changes`")

    _print_notes(comparison, top)


def _print_notes(comparison: Comparison, top: int) -> None:
    """Print the server's hints and notes on stderr, and say whether findings were left out."""
    notify_about_query(comparison.hint, 0, comparison.suggestion)
    for note in comparison.notes:
        notify("note", note)
    if comparison.more_findings:
        advice = "--top raises the limit" if len(comparison.findings) == top else "a narrower query may show them"
        notify("note", f"weaker candidates were left out; {advice}")


def _print_periods(comparison: Comparison) -> None:
    """Print on stderr the two periods that were compared, with their numbers of messages."""
    for name, period in (("range", comparison.range), ("before", comparison.before)):
        if period:
            click.echo(f"{name}: {_describe_period(period)}", err=True)
    if comparison.range or comparison.before:
        note_zone()


def _print_findings(comparison: Comparison, *, in_words: bool) -> None:
    """Print the findings as a table. With `in_words`, each is shown by its title instead of its query.

    The aliases of a finding are other conditions that select the same messages. A terminal shows them as dimmed rows;
    otherwise they go to stderr as notes.
    """
    rows = []
    for finding in comparison.findings:
        shares = finding.share, finding.share_others, finding.share_before, finding.rate, finding.rate_before
        headline = finding.title if in_words and finding.title else finding.query
        rows.append([printable(headline, sys.stdout), finding.kind, str(finding.matches), *map(_percent, shares)])

    if sys.stdout.isatty():
        _print_for_terminal(comparison, rows, in_words=in_words)
        return
    output.rows(["finding", "kind", *NUMBERS], rows)
    for finding in comparison.findings:
        if finding.aliases:
            notify("note", f"{finding.query} has the same messages as {', '.join(finding.aliases)}")


def _print_for_terminal(comparison: Comparison, rows: list[list[str]], *, in_words: bool) -> None:
    """Print an aligned table of `rows`, one for each finding, with the finding's aliases dimmed below it.

    An alias is another condition that selects the same messages. `in_words` shows its title instead of its query.
    """
    # The headings of the numbers have one word per line, to keep the columns narrow.
    numbers = (Column(name.replace(" ", "\n"), justify="right", no_wrap=True) for name in NUMBERS)
    table = Table(Column("finding", overflow="fold"), Column("kind", no_wrap=True), *numbers, box=None, pad_edge=False)
    for finding, row in zip(comparison.findings, rows, strict=True):
        table.add_row(*row)
        aliases = finding.alias_titles if in_words and finding.title else finding.aliases
        for alias in aliases:
            table.add_row(f"  also {printable(alias, sys.stdout)}", style="dim")
    PlainConsole().print(table)


def _describe_period(period: Period) -> str:
    """Describe a period, as in "START to END, 1,000 messages, 50 match (5.0%)". The last part is omitted at 100%."""
    messages = period.matches + period.others
    times = " to ".join(f"{moment.astimezone():%Y-%m-%d %H:%M:%S}" for moment in (period.since, period.until))
    matches = f", {period.matches:,} match ({_percent(period.matches / messages)})" if period.others else ""
    return f"{times}, {messages:,} messages{matches}"


def _percent(share: float | None) -> str:
    if share is None:
        return "-"
    return f"{100 * share:.2g}%" if 100 * share < 1 else f"{share:.1%}"
