"""`threefold sources` shows how the lines of each service, file and container are read, and how to improve that.

Below the table it prints *remedies*: changes that the server proposes for sources whose lines lack a level or a time.
They are valid TOML with comments, so that the user can paste them into the configuration.
"""

import math
import shlex
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import click
from rich.table import Column, Table

from scripts.client.search import Parameters
from scripts.client.sources import SOURCES, DeclinedItems, Remedy, Source, Sources
from scripts.command_line.commands import query_corrections
from scripts.command_line.commands.display_time_zone import note_zone
from scripts.command_line.commands.query_command_base import (
    SearchCommand,
    SearchProgress,
    notify,
    notify_about_query,
    query,
    time_options,
)
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.command_line.commands.uncollected_files_report import uncollected_lines
from scripts.shared import output
from scripts.shared.terminal import PlainConsole

COLUMNS = ("service", "file or container", "lines", "last seen", "format", "level", "time", "remedy")
LISTED_UPLOADS = 10
STORE_AGAIN_ADVICE = 'to store them a second time, with the remedy (follow "Read files again" in the manual)'


@click.command(cls=SearchCommand)
@click.option("--top", type=click.IntRange(1, 1_000), default=SOURCES, show_default=True, help="Number of sources.")
@time_options
@read_topics_option
@form_option
@click.pass_obj
def sources(terminal: Terminal, /, search: Parameters, top: int, **given: str | None) -> None:
    """List each service with its files or containers, how their lines are read, and how to parse them better.

    `level` is the share of the lines that have a level. `time` is the estimated share that have a time of
    their own. Each remedy has been tried on the newest lines. `unchecked` means that there was no time for that.
    """
    with SearchProgress():
        document = terminal.client().find_sources({**search, **query((), top=str(top), **given)})
    answer = Sources.of(document)
    if not answer.messages:
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(answer.suggestion, answer.hint)
    if terminal.form != "table":
        output.listing(document, "sources", terminal.form)
    elif answer.sources:
        _print_table(answer.sources)
        note_zone()
        for line in _remedies(answer.sources):
            click.echo(line)
        for line in _unsolved(answer.sources):
            click.echo(line, err=not sys.stdout.isatty())  # A script that reads the table expects only rows.
    else:
        notify("note", "no message matches")

    # A script that reads the table or the JSON expects nothing else on stdout.
    is_for_person = terminal.form == "table" and sys.stdout.isatty()
    for line in (*_declined_lines(answer.declined), *_upload_lines(answer.uploads)):
        click.echo(escaped(line), err=not is_for_person)

    # List the logs that no collector reads, on stderr if stdout has JSON.
    for line in uncollected_lines(answer.uncollected):
        click.echo(escaped(line), err=terminal.form != "table")
    notify_about_query(answer.hint, 0, answer.suggestion)
    for note in answer.notes:
        notify("note", note)


def _print_table(listed: Sequence[Source]) -> None:
    """Print one row for each source: aligned for a terminal, and otherwise as plain rows."""
    rows = [_cells(source) for source in listed]
    if not sys.stdout.isatty():
        output.rows(COLUMNS, rows)
        return
    numbers = ("lines", "level", "time")
    columns = (Column(name, justify="right" if name in numbers else "left", overflow="fold") for name in COLUMNS)
    table = Table(*columns, box=None, pad_edge=False)
    for row in rows:
        table.add_row(*row)
    PlainConsole().print(table)


def _cells(source: Source) -> list[str]:
    """Return the cells of a source's row, in the order of COLUMNS."""
    without_remedy = "-" if source.sampled else "unchecked"
    return [
        escaped(source.service or "-"),
        escaped(source.file or source.container or "-"),
        str(source.lines),
        f"{source.last_seen.astimezone():%Y-%m-%d %H:%M:%S}",
        escaped(source.format or "-"),
        _percent(source.level_share),
        _percent(source.time_share),
        source.remedy.kind if source.remedy else without_remedy,
    ]


def _remedies(listed: Sequence[Source]) -> Iterator[str]:
    """Yield the lines that describe the remedies. Together they are valid TOML, because explanations are comments.

    Sources that need the same configuration are explained together, followed by that configuration once. At the end
    come the sources whose older lines were stored without their present format.
    """
    # Group the sources by the configuration that they need. That is "" for a remedy that needs none.
    by_config = defaultdict[str, list[Source]](list)
    for source in listed:
        if source.remedy:
            by_config[source.remedy.config].append(source)
    for config, group in by_config.items():
        for index, source in enumerate(group):
            if index == 0 or not config:  # Only remedies that share a table form one paragraph.
                yield ""
            if remedy := source.remedy:
                yield from _explanation(source, remedy)
        yield from config.splitlines()

    if any(by_config):
        yield "\n# Add these keys to the configuration of each host, and restart it. A table may stand only once there."
    for source in listed:
        if source.older_query:
            yield f"\n# {_title(source)}: older lines are stored without the format {escaped(source.format or '')}."
            yield from _for_stored_lines(source.older_query, source.older_command)


def _unsolved(listed: Sequence[Source]) -> Iterator[str]:
    """Yield comment lines for the sources that lack something, such as a level, and have no remedy."""
    if unsolved := [source for source in listed if source.lacks and not source.remedy]:
        yield "\n# No remedy was found for these. If their lines show what is missing, describe them in [formats]."
        for source in unsolved:
            yield f"#   {_title(source)}: many lines have no {' and no '.join(source.lacks)}"


def _declined_lines(declined: Sequence[DeclinedItems]) -> Iterator[str]:
    """Yield comment lines for the data that SDKs have sent but Threefold does not store, such as tracing spans.

    The caller must escape control characters.
    """
    if declined:
        yield ""
        yield "# Declined, because Threefold stores logs and errors. Correct any invalid or oversized items."
        yield "# Turn the others off in the SDK, or send them elsewhere:"
    for items in declined:
        last_seen = f"{items.last_seen.astimezone():%Y-%m-%d %H:%M:%S}"
        yield f"#   {items.service or 'no service'}, {items.kind}: {items.count}, last seen {last_seen}"


def _upload_lines(uploads: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield comment lines for the latest source maps. The caller must escape control characters."""
    if uploads:
        yield ""
        yield "# The latest source maps. `threefold source-maps list` shows all:"
    for upload in uploads[:LISTED_UPLOADS]:
        yield f"#   {upload['service']}, {upload['file']}: {upload['id']}, uploaded {upload['uploaded']}"


def _explanation(source: Source, remedy: Remedy) -> Iterator[str]:
    """Yield the comment lines that explain one remedy: its advice, an example, and what to do about stored lines."""
    yield f"# {_title(source)}: {escaped(remedy.advice)}"
    for line in remedy.collector_config.splitlines():  # A comment too, because a host would refuse it.
        yield f"#     {line}"
    yield f"#   example: {escaped(remedy.example)}"
    if remedy.levels:
        yield f"#   levels with it: {', '.join(f'{count} {level}' for level, count in remedy.levels.items())}"
    # A query can parse stored lines anew, but cannot correct their time zone, service or encoding.
    table_query = "" if remedy.kind in ("zone", "service", "encoding") else remedy.query
    yield from _for_stored_lines(table_query, remedy.command, needs_restart=remedy.kind == "description")


def _for_stored_lines(table_query: str, command: str, *, needs_restart: bool = False) -> Iterator[str]:
    """Yield comments on lines that are stored already: a query that reads them, and a command that stores them again.

    An empty `table_query` or `command` is left out.
    """
    when = " after the restart" if needs_restart else ""
    if table_query:
        yield f"#   to read the stored lines{when}: threefold query {escaped(shlex.quote(table_query))}"
    if command:
        yield f"#   {STORE_AGAIN_ADVICE}: {escaped(command)}"


def _title(source: Source) -> str:
    return escaped(", ".join(filter(None, (source.service, source.file, source.container))) or "no service")


def escaped(text: str) -> str:
    """Escape unprintable characters, so that a text can neither break its line nor send commands to a terminal."""
    return "".join(
        character if character.isprintable() else character.encode("unicode_escape").decode() for character in text
    )


def _percent(share: float | None) -> str:
    """Format a share such as 0.996 as "99%". It is rounded down, so that 100% really means all lines."""
    if share is None:
        return "-"
    return "<1%" if 0 < 100 * share < 1 else f"{math.floor(round(100 * share, 9))}%"
