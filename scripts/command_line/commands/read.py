"""`threefold read`, `tail` and `get` print stored messages: the matches of a query, the newest ones, or one by id."""

import contextlib
import itertools
import sys
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any

import click
from click.core import ParameterSource

from common.config import expanded
from common.protocol.read_position import NOW
from scripts.client import Client
from scripts.client.client import stored_before
from scripts.client.flags import CONTEXT_MESSAGES
from scripts.client.printing import Format, cut_note, read_limit
from scripts.client.search import PAGE_MESSAGES, Parameters, Search, arriving_context, stored_context
from scripts.client.suggestions import Suggestion
from scripts.command_line.commands import position_file, query_corrections
from scripts.command_line.commands.query_command_base import (
    SearchCommand,
    SearchProgress,
    from_option,
    notify,
    notify_about_query,
    query,
    time_options,
)
from scripts.command_line.commands.shared_options import Terminal, form_option, full_option, read_topics_option
from scripts.shared import output
from scripts.shared.message_display import BRIEF_EXTRAS

FOLLOW_S = 10.0  # How long `tail -f` retries an unreachable server, which is as long as a restart may take.


context_option = click.option(
    "-C",
    "--context",
    type=click.IntRange(0, CONTEXT_MESSAGES),
    default=0,
    metavar="N",
    help="Show N messages around each match.",
)
position_option = click.option(
    "--position-file",
    "file",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Only messages that have arrived since the last run, whose position FILE stores.",
)


@click.command(cls=SearchCommand)
@click.option("--limit", type=click.IntRange(min=1), help="Maximum number; by default 100 at a terminal, else all.")
@click.option("--all", "everything", is_flag=True, help="Print all, also at a terminal.")
@click.option("--after", help="Only messages after the one with this id.")
@position_option
@context_option
@time_options
@click.option(
    "--order", type=click.Choice(["asc", "desc"]), default="asc", show_default=True, help="Sort order by time."
)
@read_topics_option
@full_option
@form_option
@click.pass_obj
def read(
    terminal: Terminal,
    /,
    *,
    search: Parameters,
    limit: int | None,
    everything: bool,
    context: int,
    file: Path | None,
    **given: str | None,
) -> None:
    """Print the messages that match QUERY, sorted by time.

    With --position-file, print all that are new since the last run, in the order of their arrival.
    """
    client = terminal.client()
    search = _with_extras(search, terminal)
    if file:
        _refuse_with_position_file("--after", "--from", "--to", "--order", "-C")
        # A terminal's default limit does not apply here, because each run is meant to catch up with the log.
        has_more = position_file.print_new(
            client,
            expanded(file),
            search,
            terminal.form,
            limit=None if everything else limit,
            report=notify_about_query,
            is_brief=terminal.is_brief,
        )
        if has_more:
            notify("note", f"output was cut at the limit of {limit}; run the command again for more")
        return

    # The matches are printed as they are fetched, each with the surrounding messages that -C asks for.
    limit = read_limit(limit, wants_all=everything)
    with SearchProgress() as progress:
        matches = client.find({**search, **query((), **given)}, limit, progress.update)
        messages = stored_context(
            partial(_find_context, client, terminal), matches, context, newest_first=given["order"] == "desc"
        )
        output.messages(
            progress.before_each(messages),
            terminal.form,
            with_context=context > 0,
            is_brief=terminal.is_brief,
            flushes_each=context > 0,  # Otherwise `progress.update` flushes, before each further request.
        )
    if not matches.count:
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(matches.suggestion, matches.hint)
    notify_about_query(matches.hint, matches.unmatched, matches.suggestion)
    if limit and matches.has_more():
        notify("note", cut_note(limit))


@click.command(cls=SearchCommand)
@click.option(
    "-n", "count", type=click.IntRange(0, 1_000), default=10, show_default=True, help="Number of newest messages."
)
@click.option("-f", "--follow", is_flag=True, help="Print new messages as they arrive, until Ctrl-C.")
@position_option
@context_option
@from_option
@read_topics_option
@full_option
@form_option
@click.pass_obj
def tail(
    terminal: Terminal,
    *,
    search: Parameters,
    count: int,
    follow: bool,
    context: int,
    file: Path | None,
    since: str | None = None,
) -> None:
    """Print the newest messages that match QUERY. With -f, also print new ones as they arrive."""
    search = _with_extras(search, terminal)
    # A JSON array would never end.
    form: Format = "ndjson" if follow and terminal.form == "json" else terminal.form
    if file:
        _refuse_with_position_file("-n", "-C", "--from")
        with contextlib.suppress(KeyboardInterrupt):
            position_file.print_new(
                terminal.client(FOLLOW_S),
                expanded(file),
                search,
                form,
                follow=follow,
                report=notify_about_query,
                is_brief=terminal.is_brief,
            )
        return

    wants_whole_range = since and not _is_given("count")
    if wants_whole_range and not sys.stdout.isatty():
        _print_whole_range(terminal, search, query(since=since), form, context=context, follow=follow)
        return

    client = terminal.client()
    # The position is taken before the search, which may take long, so that nothing that arrives meanwhile is missed.
    position = client.position() if follow else ""

    # First fetch the newest stored matches. With --from and without -n, that is as many as one page holds.
    if wants_whole_range:
        count = PAGE_MESSAGES
    limit = count if follow else max(count, 1)  # Without -f, even `-n 0` sends a request, which checks the query.
    with SearchProgress() as progress:
        matches = client.find({"order": "desc", **search, **query(since=since)}, limit, progress.update)
        oldest_first = list(matches)[:count][::-1]
        newest = list(
            stored_context(partial(_find_context, client, terminal), oldest_first, context, newest_first=False)
        )

    # Pass on the server's advice about the query. `run_instead` ends this command by an exception if a corrected query
    # is to run in its place, and otherwise returns.
    if not matches.count:
        query_corrections.run_instead(matches.suggestion, matches.hint)
    hint = matches.hint
    suggestion = matches.suggestion
    if limit == 0 and search.get("q"):  # No request was sent, so the hint about the query needs one of its own.
        page = client.page_since(NOW, search)
        hint = page.get("hint", "")
        suggestion = Suggestion.of(page)
        if page.get("run_suggestion"):
            query_corrections.run_instead(suggestion, hint)
    notify_about_query(hint, matches.unmatched, suggestion)
    if wants_whole_range and matches.has_more():
        notify("note", f"these are the newest {count:,} matches; `read --all` prints all")

    # Print the stored matches, and with -f continue with those that arrive after `position`.
    arriving = _arriving_matches(terminal, search, position, context) if follow else ()
    # A message that arrived during the search may be in both parts.
    shown = {message["id"] for message in newest}
    with contextlib.suppress(KeyboardInterrupt):
        messages = itertools.chain(newest, (message for message in arriving if message["id"] not in shown))
        output.messages(messages, form, with_context=context > 0, is_brief=terminal.is_brief)


def _print_whole_range(
    terminal: Terminal, search: Parameters, bounds: Parameters, form: Format, *, context: int, follow: bool
) -> None:
    """Print all matches within `bounds` as they are fetched, and with `follow` continue with those that arrive."""
    client = terminal.client()
    position = client.position() if follow else ""
    matches = client.find({**search, **bounds})
    stored = stored_before(client, position, matches, search) if follow else matches
    messages = stored_context(partial(_find_context, client, terminal), stored, context, newest_first=False)
    # Ctrl-C is the normal end of -f. Without it, the output is incomplete, so the command must fail.
    with contextlib.suppress(KeyboardInterrupt) if follow else contextlib.nullcontext():
        output.messages(messages, form, with_context=context > 0)
        notify_about_query(matches.hint, matches.unmatched, matches.suggestion)
        if follow:
            output.messages(_arriving_matches(terminal, search, position, context), form, with_context=context > 0)


def _arriving_matches(terminal: Terminal, search: Parameters, position: str, context: int) -> Iterable[dict[str, Any]]:
    """Return the endless stream of matches that arrive after `position`, each with `context` messages around it."""
    client = terminal.client(FOLLOW_S)
    if context:

        def page_since(start: str, selection: Parameters) -> dict[str, Any]:
            return client.page_since(start, _with_extras(selection, terminal))

        return arriving_context(page_since, position, search, context)
    return client.events(search=search, position=position)


@click.command()
@click.argument("message_id", metavar="ID")
@read_topics_option
@form_option
@click.pass_obj
def get(terminal: Terminal, message_id: str) -> None:
    """Print the message with this ID."""
    output.messages([terminal.client().message(message_id)], terminal.form)


def _with_extras(search: Parameters, terminal: Terminal) -> Parameters:
    """Return the search parameters, and also ask for what a terminal shows: highlights, and the parts of a row."""
    extras = ["matches"] if "q" in search else []
    if terminal.is_brief:
        extras += BRIEF_EXTRAS
    is_for_people = terminal.form == "table" and sys.stdout.isatty()
    return {**search, "with": ",".join(extras)} if extras and is_for_people else search


def _find_context(client: Client, terminal: Terminal, selection: Parameters, limit: int) -> Search:
    return client.find(_with_extras(selection, terminal), limit)


def _is_given(name: str) -> bool:
    return click.get_current_context().get_parameter_source(name) is not ParameterSource.DEFAULT


def _refuse_with_position_file(*names: str) -> None:
    """Raise UsageError if the user has given one of these options, which conflict with `--position-file`."""
    for option in click.get_current_context().command.params:
        if option.opts[0] in names and _is_given(str(option.name)):
            raise click.UsageError(f"--position-file continues from its position, so leave out {option.opts[0]}")
