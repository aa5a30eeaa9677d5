"""`threefold marks` ignores and resolves kinds of errors, and lists, removes and undoes those decisions.

A *kind* is a class of similar messages, and a *mark* is a person's decision to hide one. An ignored kind stays hidden;
a resolved one is hidden until it occurs again. The user selects kinds by a query that matches their messages.
"""

import sys
from collections.abc import Callable, Sequence
from functools import partial
from http import HTTPStatus

import click

from common.error_tracking.marks.mark_limits import DIMENSION_OF
from common.runtime.process_setup import printable
from scripts.client import Client, RefusedError
from scripts.client.marks import MadeMarks
from scripts.client.search import Json, Parameters
from scripts.command_line.commands.count import cell
from scripts.command_line.commands.error_tracking import message_kind_tables
from scripts.command_line.commands.error_tracking.find_message_kinds import MATCHING_KINDS, find_kinds
from scripts.command_line.commands.query_command_base import QueryCommand, SearchProgress, notify, query, time_options
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.shared import output
from scripts.shared.click_help_group import CommandGroup
from scripts.shared.client_calls import ApiError

NAMED_KINDS = 10  # An error names this many of the kinds that match.
CHANGES_PER_REQUEST = 1_000  # The server undoes at most this many at once.

_query_argument = click.argument("words", nargs=-1, required=True, metavar="QUERY")
_all_option = click.option("--all", "takes_all", is_flag=True, help="Mark every kind that matches, and not just one.")


def _parse_limit(_context: click.Context, _option: click.Parameter, text: str | None) -> dict[str, str] | None:
    if text is None:
        return None
    name, _, value = text.partition("=")
    if name not in DIMENSION_OF or not value:
        raise click.BadParameter(f"give NAME=VALUE, such as route=/cart; the names are {', '.join(DIMENSION_OF)}")
    return {name: value}


_only_option = click.option(
    "--only",
    metavar="NAME=VALUE",
    callback=_parse_limit,
    help="Only for one caller, route, remote_host or host, such as route=/cart.",
)


@click.group(cls=CommandGroup)
def marks() -> None:
    """Ignore and resolve kinds of errors."""


@marks.command(cls=QueryCommand)
@_query_argument
@click.option("--for", "duration", metavar="DURATION", help="Only for this long, such as 7d; by default indefinitely.")
@click.option(
    "--until-surge",
    is_flag=True,
    help="Reopen it if an hour has ten times as many lines as the past week's busiest hour, and at least 100.",
)
@_only_option
@_all_option
@time_options
@read_topics_option
@form_option
@click.pass_obj
def ignore(
    terminal: Terminal,
    /,
    words: tuple[str, ...],
    duration: str | None,
    *,
    until_surge: bool,
    only: dict[str, str] | None,
    takes_all: bool,
    **given: str | None,
) -> None:
    """Hide the kind that QUERY finds from errors, changes and their digest.

    Example: threefold marks ignore @service=cron MTA --for 7d

    If QUERY names an environment, as in env=staging, the kind is hidden only there.
    """
    post = partial(Client.ignore_kind, duration=duration, until_surge=until_surge, only=only)
    _mark(terminal, words, query((), **given), post, takes_all=takes_all)


@marks.command(cls=QueryCommand)
@_query_argument
@click.option("--next-release", is_flag=True, help="Reopen it only if it occurs in a release not yet affected.")
@_only_option
@_all_option
@time_options
@read_topics_option
@form_option
@click.pass_obj
def resolve(
    terminal: Terminal,
    /,
    words: tuple[str, ...],
    *,
    next_release: bool,
    only: dict[str, str] | None,
    takes_all: bool,
    **given: str | None,
) -> None:
    """Hide the kind that QUERY finds from errors, until it occurs again.

    Example: threefold marks resolve @service=shop KeyError --next-release

    If QUERY names an environment, as in env=staging, the kind is hidden only there.
    """
    post = partial(Client.resolve_kind, next_release=next_release, only=only)
    _mark(terminal, words, query((), **given), post, takes_all=takes_all)


@marks.command("list")
@click.option("--check", is_flag=True, help="Find all marks that match nothing, which reads the log.")
@read_topics_option
@form_option
@click.pass_obj
def list_marks(terminal: Terminal, *, check: bool) -> None:
    """List the marks. They keep no text; `threefold errors --marks hidden` shows their kinds."""
    listed = terminal.client().marks(check=check)
    if terminal.form != "table":
        output.listing({"marks": listed}, "marks", terminal.form)
        return
    texts = ("id", "state", "topic", "service", "author")
    times = ("time", "until")
    columns = [*texts, *times]
    rows = []
    for mark in listed:
        row = [mark[name] or "" for name in texts]
        row += [message_kind_tables.minute_of(mark[name]) for name in times]
        rows.append(row)
    # Programs may rely on the columns above, so the others appear only once some mark needs them.
    if any(message_kind_tables.environment_of(mark) or mark.get("next_release") for mark in listed):
        columns += ["environment", "next_release"]
        for row, mark in zip(rows, listed, strict=True):
            row += [message_kind_tables.environment_of(mark), "yes" if mark["next_release"] else "no"]
    if any(mark.get("only") or mark.get("surge_lines") for mark in listed):
        columns += ["only", "surge"]
        for row, mark in zip(rows, listed, strict=True):
            row += [message_kind_tables.limit_of(mark), message_kind_tables.surge_of(mark)]
    if any(mark.get("matches_nothing") for mark in listed):
        columns.append("matches")
        for row, mark in zip(rows, listed, strict=True):
            row.append("nothing" if mark.get("matches_nothing") else "")
        notify("note", "A mark matches nothing if its lines are gone or its kind has changed. Mark the error again.")
    # A tab or a line break in a name would break its row apart. A missing value stays an empty cell.
    output.rows(columns, [[cell(text) if text else "" for text in row] for row in rows])


@marks.command()
@click.argument("mark_ids", nargs=-1, required=True, metavar="ID...")
@read_topics_option
@click.pass_obj
def remove(terminal: Terminal, mark_ids: tuple[str, ...]) -> None:
    """Remove marks, so that their kinds are listed as before."""
    client = terminal.client()
    changes: list[str] = []
    try:
        for mark_id in mark_ids:
            changes += client.remove_mark(mark_id)
            click.echo(f"removed {mark_id}")
    finally:
        _offer_undo(changes)


@marks.command()
@click.argument("changes", nargs=-1, required=True, metavar="CHANGE...")
@read_topics_option
@click.pass_obj
def undo(terminal: Terminal, changes: tuple[str, ...]) -> None:
    """Undo ignore, resolve or remove, and put back the earlier marks. A colleague's newer mark stays.

    At a terminal, those commands print the undo command with each CHANGE. In a script, give -o json to ignore or
    resolve, and read the list "undo".
    """
    if not all("-" in change for change in changes):
        raise click.UsageError("a CHANGE looks like 5f0c2a91d47be836-9b1e04c7; for a mark's id, use `marks remove`")
    client = terminal.client()
    failures = []
    for start in range(0, len(changes), CHANGES_PER_REQUEST):
        part = changes[start : start + CHANGES_PER_REQUEST]
        reasons = {failed["index"]: failed["message"] for failed in client.undo_marks(part)["failed"]}
        for index, change in enumerate(part):
            if index in reasons:
                failures.append(printable(f"{change} was not undone: {reasons[index]}", sys.stderr))
            else:
                click.echo(f"undone {change}")
    if failures:
        raise ApiError("\n".join(failures))


def _mark(
    terminal: Terminal, words: tuple[str, ...], bounds: Parameters, post: Callable[..., MadeMarks], *, takes_all: bool
) -> None:
    """Mark each kind that the query `words` finds, once for each topic and service in which it has matched.

    `bounds` is the time range, and `post` is the client's method that creates the mark. If several kinds match,
    ApiError is raised unless `takes_all` (`--all`) is set.
    """
    client = terminal.client()
    text = " ".join(words)
    with SearchProgress():
        matching = _matching_kinds(client, text, bounds, takes_all=takes_all)
    if len(matching) > 1 and not takes_all:
        lines = [f"{len(matching)} kinds match, so nothing was marked; add words to the query, or give --all"]
        lines += [printable(f"  {', '.join(kind['services'])}  {kind['kind']}", sys.stderr) for kind in matching]
        raise ApiError("\n".join(lines[: NAMED_KINDS + 1]))

    # Create the marks. A source is a pair of a topic and a service.
    made: list[Json] = []
    changes: list[str] = []
    refusals = []
    try:
        for kind in matching:
            title = kind.get("headline") or kind["title"]

            # The server takes the mark's environment from the query.
            extent = {"excepted": kind["except"], "query": text}
            for source in kind["sources"]:
                try:
                    stored = post(client.in_topic(source["topic"]), kind["kind"], service=source["service"], **extent)
                except RefusedError as error:
                    if error.status not in (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN):
                        raise
                    # Go on with the others. For example, only some of the services may log their release.
                    refusals.append(printable(f"{title} in {source['service'] or 'no service'}: {error}", sys.stderr))
                    continue
                made += stored
                changes += stored.undo
                _report(terminal, title, stored)
    finally:
        _offer_undo(changes)

    if terminal.form != "table" and (made or not refusals):
        output.listing({"marks": made, "undo": changes}, "marks", terminal.form)
    if refusals:
        raise ApiError("\n".join(refusals))


def _offer_undo(changes: Sequence[str]) -> None:
    """Show a person at a terminal the command that undoes these changes."""
    if changes and sys.stderr.isatty():
        notify("undo", f"threefold marks undo {' '.join(changes)}")


def _report(terminal: Terminal, title: str, stored: MadeMarks) -> None:
    """Tell the user which marks (decisions to ignore or resolve) were just stored for the error named `title`.

    They are printed only if the output is a table. Any note from the server goes to stderr in every format.
    """
    if terminal.form == "table":
        for mark in stored:
            click.echo(printable(f"{title}: {message_kind_tables.mark_text(mark)}", sys.stdout))
    if stored.note:
        notify("note", f"{title}: {stored.note}")


def _matching_kinds(client: Client, text: str, bounds: Parameters, *, takes_all: bool) -> list[Json]:
    """Return the kinds whose messages match the query `text`, or raise ApiError if there are none or too many.

    Errors are searched first, and all other messages only if no error matches. In both searches, kinds that are already
    hidden count only if no open one matches. A query that names the kind of one row finds only that row, unless
    `takes_all` is set.
    """
    document = find_kinds(client, {**bounds, "q": text}, "" if takes_all else text)
    if document["left_out"]:
        raise ApiError(f"over {MATCHING_KINDS} kinds match, so nothing was marked; add words to the query")
    notify("note", document.get("note", ""))
    if document["errors"]:
        return list(document["errors"])
    notify("hint", document.get("hint", ""))
    raise ApiError(
        "no message matches, so nothing was marked; `threefold errors --queries` shows a query for each kind"
    )
