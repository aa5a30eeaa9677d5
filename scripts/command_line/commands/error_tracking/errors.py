"""`threefold errors` lists the kinds of errors in the log, with the new ones first.

A *kind* is a class of similar messages, such as one exception raised at one place. Here it is an entry in the response
of `GET /v1/patterns`. A person can *mark* a kind as ignored or resolved, which hides it; a resolved kind that occurs
again is *back*. The web UI has the same list in facade/page/errors/errors.js.
"""

import re
import sys
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta

import click
from rich.table import Column, Table
from rich.text import Text

from common.error_tracking.error_line_definition import ERRORS
from common.fair_shares import within_limit
from common.query.group_by_dimensions import ENVIRONMENT
from common.query.syntax.quoting import quoted
from scripts.client import Client, Patterns
from scripts.client.search import Json, Parameters, advice_of
from scripts.client.suggestions import PROPERTIES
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

PIPED_ERRORS = "level>=error OR status>=500 status<600 -level=*"  # Programs rely on this narrower meaning.
RANKED_KINDS = 500  # The server chooses kinds by their age and not by their count, so more are read than listed.
NEW_FOR = timedelta(days=1)  # Without a range, a kind is new for this long.
ADVICE_S = 2.0  # The search for a hint sends no further request after this time.
ENVIRONMENTS = 4  # A row at a terminal names at most this many environments.
COLUMNS = ("messages", "new", "trend", "first", "last", "services", "error", "frame")


@click.command(cls=SearchCommand)
@click.option("--top", type=click.IntRange(1, 1_000), default=PATTERNS, show_default=True, help="Number of kinds.")
@click.option("--queries", is_flag=True, help="Also print the query that finds the messages of each kind.")
@click.option(
    "--marks",
    type=click.Choice(["open", "hidden", "off"]),
    help="`open` leaves out ignored and resolved kinds, `hidden` lists them. Default: open at a terminal, else off.",
)
@click.option("--environment", metavar="NAME", help="Only the errors in this environment, such as production.")
@time_options
@read_topics_option
@form_option
@click.pass_obj
def errors(
    terminal: Terminal,
    /,
    search: Parameters,
    top: int,
    marks: str | None,
    environment: str | None,
    *,
    queries: bool,
    **given: str | None,
) -> None:
    """List what is broken and since when: the kinds of errors that match QUERY, the new ones first.

    An error has the level error or fatal, or a status of 5xx. A kind is new if it did not occur before --since, or
    without that option if it began in the last day. Output for programs omits a 5xx that has a lower level or is not in
    the field `status`, unless --marks is open or hidden.
    """
    bounds = query((), **given)
    if environment is not None:
        search = {**search, "q": [*search.get("q", []), environment_term(environment)]}

    # Build the request. It asks for at least RANKED_KINDS kinds, because they are ranked here before `top` applies.
    is_at_terminal = terminal.form == "table" and sys.stdout.isatty()
    uses_marks = marks in ("open", "hidden")
    # Scripts rely on a narrower definition of an error, so a pipe keeps that unless --marks is used.
    errors_query = ERRORS if is_at_terminal or uses_marks else PIPED_ERRORS
    parameters = {
        **search,
        **bounds,
        **message_kind_tables.BY_KIND,
        "q": [errors_query, *search.get("q", [])],
        "top": str(max(top, RANKED_KINDS)),
        "sort": "new",
        "with": "services",
    }
    if marks and uses_marks:
        parameters["marks"] = marks
    elif marks is None and is_at_terminal:
        parameters["marks"] = "open"
    if is_at_terminal:
        parameters["turns"] = "services"

    with SearchProgress():
        client = terminal.client()
        document = client.find_patterns(parameters)
        if "hint" in document:
            # The hint is about the query with our condition for errors added. Get one for what the user typed.
            document = _with_advice_for({**search, **bounds}, document, client)
    summary = Patterns.of(document)
    if not summary.messages:
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(summary.suggestion, summary.hint)

    # Print the first kinds as JSON, as plain rows in a pipe, or as a table on a terminal.
    ranked = _ranked(document["patterns"], _new_since(bounds))
    listed = _first_kinds(ranked, top) if is_at_terminal else ranked[:top]
    if terminal.form != "table":
        has_more = summary.more_patterns or len(ranked) > top
        output.listing(document | {"patterns": listed, "more_patterns": has_more}, "patterns", terminal.form)
    elif not sys.stdout.isatty():
        _print_rows(listed, with_queries=queries)
    elif listed:
        _print_for_terminal(listed, environment, with_queries=queries)
        note_zone()
    _print_notes(summary, top, lists_hidden=marks == "hidden")


def environment_term(name: str) -> str:
    """Return the query term for the value of `--environment`. An empty one, as from an unset variable, is refused."""
    if not name.strip():
        raise click.BadParameter("it needs a name, such as production", param_hint="--environment")
    return f"{ENVIRONMENT} = {quoted(name)}"


def _print_notes(summary: Patterns, top: int, *, lists_hidden: bool) -> None:
    """Print on stderr why the list is empty or incomplete. `lists_hidden` is set for `--marks hidden`."""
    notify_about_query(summary.hint, summary.unmatched, summary.suggestion)
    if summary.hidden and not lists_hidden:
        counted = "kind is" if summary.hidden == 1 else "kinds are"
        notify("note", f"{summary.hidden} ignored or resolved {counted} hidden; see --marks hidden")
    elif not summary.patterns and lists_hidden:
        notify("note", "no error is hidden")
    elif not summary.patterns:
        notify("note", "no error found; `threefold sources` shows whether the levels of your lines are read")
    if len(summary.patterns) > top:
        notify("note", f"only {top} of {len(summary.patterns)} kinds are listed; --top raises the limit")
    if summary.more_patterns:
        notify("note", "there are too many kinds, so the oldest are left out; narrow the query or the time range")
    if summary.approximate:
        notify("note", f"the answer is partial. {summary.note}")


def _with_advice_for(typed: Parameters, document: Json, client: Client) -> Json:
    """Return the response with its hint and suggestion replaced by those for the search that the user has typed.

    The original hint is about a query that includes ERRORS, which the user has never seen. So the typed search is sent
    by itself, only to get its advice.
    """
    search = client.find({**typed, "order": "desc"}, 1)
    list(search.within(ADVICE_S))
    answer = {name: value for name, value in document.items() if name not in PROPERTIES}
    return answer | advice_of(search)


def _new_since(bounds: dict[str, str]) -> datetime:
    """Return the time from which a kind counts as new: the start of the range, or else NEW_FOR before its end."""
    if "from" in bounds:
        return datetime.fromisoformat(bounds["from"])
    end = datetime.now(UTC)
    if "to" in bounds:
        end = min(end, datetime.fromisoformat(bounds["to"]))
    return end - NEW_FOR


def _ranked(listed: Sequence[Json], new_since: datetime) -> list[Json]:
    """Add the flag `new` to each kind, and sort them: those that are back, then new ones, then known ones.

    Within each class the most frequent come first, so that one-off errors do not bury an outage.
    """
    flagged = [kind | {"new": datetime.fromisoformat(kind["first_ever"]) >= new_since} for kind in listed]
    return sorted(flagged, key=lambda kind: (kind.get("back", False), kind["new"], kind["messages"]), reverse=True)


def _first_kinds(ranked: Sequence[Json], top: int) -> list[Json]:
    """Select `top` kinds, in their order. Of a long list, the services take turns, so that none hides the others."""
    if len(ranked) <= max(top, PATTERNS):
        return list(ranked[:top])
    back = [kind for kind in ranked if kind.get("back")][:top]
    others, _ = within_limit(ranked[len(back) :], top - len(back), lambda kind: frozenset(kind.get("services", ())))
    return [*back, *others]


def _print_rows(listed: Sequence[Json], *, with_queries: bool) -> None:
    """Print one plain row for each kind, for programs to read."""
    rows = []
    for kind in listed:
        times = [f"{moment:%Y-%m-%d %H:%M:%S}" for moment in _first_and_last(kind)]
        texts = [",".join(kind["services"]), kind["title"], _frame(kind)]
        if with_queries:
            texts.append(kind["query"])
        new_cell = "yes" if kind["new"] else "no"
        if kind.get("back"):  # It was marked as resolved, and has occurred again.
            new_cell = "back"
        cells = [str(kind["messages"]), new_cell, message_kind_tables.bars(kind["trend"]), *times, *texts]

        # A tab or a line break inside a cell would break the row apart.
        rows.append([re.sub(r"[\t\r\n]", " ", cell) for cell in cells])
    output.rows([*COLUMNS, "query"] if with_queries else COLUMNS, rows)


def _print_for_terminal(listed: Sequence[Json], environment: str | None, *, with_queries: bool) -> None:
    """Print the kinds as a table for a terminal, with at least two lines for each."""
    columns = Column("messages", justify="right"), "trend", "first, last", Column("error", overflow="fold", ratio=1)
    table = Table(*columns, box=None, pad_edge=False, expand=True)
    for kind in listed:
        count = Text(str(kind["messages"]))
        if kind.get("back"):
            count.append("\nBACK", "bold red")
        elif kind["new"]:
            count.append("\nNEW", "bold red")
        times = "\n".join(f"{moment:%m-%d %H:%M:%S}" for moment in _first_and_last(kind))

        # The last column has the services and the title, and below them one line for each of these details.
        details = [_place(kind), _environments(kind)]
        details += [message_kind_tables.mark_text(mark) for mark in kind.get("marks", ())]
        if with_queries:
            details.append(kind["query"])
        details.append(message_kind_tables.page_command(kind, environment))
        # The server adds a headline only if the title buries what the lines say.
        title = kind.get("headline") or kind["title"]
        description = message_kind_tables.description(kind["services"], title, details)
        table.add_row(count, message_kind_tables.bars(kind["trend"]), times, description)
    output.PlainConsole().print(table)


def _first_and_last(kind: Json) -> list[datetime]:
    return [datetime.fromisoformat(kind[name]).astimezone() for name in ("first_ever", "last")]


def _environments(kind: Json) -> str:
    """Say where a kind occurs, as in "in production, staging", or return "" if the response does not tell."""
    names = kind.get("environments", [])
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
    return "" if kind.get("category") == "request" else f"{_frame(kind)} (library)"


def _frame(kind: Json) -> str:
    example = kind["example"] or {}
    return str(example.get("error", {}).get("frame", ""))
