"""`threefold error` shows the page of one error, which `GET /v1/error` computes.

The user names the error by the id of one of its messages, by a query that matches only one kind, or by the kind itself.
"""

import re
import shlex
import textwrap
from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import partial
from itertools import groupby
from urllib.parse import urlencode

import click

from common.error_tracking.marks.search_conditions import service_term
from common.protocol.log_message import UUID
from scripts.client import Client
from scripts.client.client import connection_of
from scripts.client.printing import Format
from scripts.client.rows import TRACEBACK
from scripts.client.search import Json
from scripts.command_line.commands.display_time_zone import note_zone
from scripts.command_line.commands.error_tracking import message_kind_tables
from scripts.command_line.commands.error_tracking.find_message_kinds import find_kinds
from scripts.command_line.commands.error_tracking.message_kind_tables import visible
from scripts.command_line.commands.query_command_base import QueryCommand, SearchProgress, notify
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.shared import output
from scripts.shared.client_calls import ApiError

NAMED = 10  # At most this many kinds, or values such as hosts, are named.
BREADCRUMBS = 10  # Without --full, only the last ones are printed.
RELATED_CHARACTERS = 200  # of the text of a related line


@click.command(cls=QueryCommand)
@click.argument("words", nargs=-1, metavar="ID|QUERY")
@click.option("--kind", help="Name the error by its kind, which may contain <*>, instead of by a query.")
@click.option("--service", metavar="NAME", help="Only this service. An empty name selects the lines without one.")
@click.option("--except", "excepted", multiple=True, metavar="KIND", help="Leave out a kind that fits --kind.")
@message_kind_tables.environment_option
@click.option("--markdown", is_flag=True, help="Print the page as Markdown, for a ticket or a coding agent.")
@click.option("--full", is_flag=True, help="Also print library frames and all fields.")
@read_topics_option
@form_option
@click.pass_obj
def error(
    terminal: Terminal,
    /,
    words: tuple[str, ...],
    *,
    kind: str | None,
    service: str | None,
    excepted: tuple[str, ...],
    environment: str | None,
    markdown: bool,
    full: bool,
) -> None:
    """Show one error: its state, its extent, a stack trace, and the lines of the same request.

    Give the ID of one of its messages, or a QUERY that matches only one kind of error. `threefold errors` shows the
    command for each error. A line that repeats a Sentry event is shown as that event.

    Example: threefold error @service=shop KeyError --markdown
    """
    # The argument is either the id of the occurrence to show (`occurrence_id`), or a query.
    text = " ".join(words).strip()
    occurrence_id = text if re.fullmatch(UUID, text.lower()) else ""
    query = "" if occurrence_id else text
    if not (text or kind):
        raise click.UsageError("give the id of a message, a query or --kind; `threefold errors` lists all errors")
    if query and (kind or excepted):
        raise click.UsageError("a query picks the kind, so it cannot be combined with --kind or --except")
    if markdown and terminal.form != "table":
        raise click.UsageError(f"choose either --markdown or -o {terminal.form}")

    client = terminal.client()
    with SearchProgress():
        # The server looks up a page by a kind or an id, so first find the one kind that the query matches.
        if query:
            service_filter = "" if service is None else service_term(service or None)
            row = only_kind(client, query, service_filter, environment or "", offers_pages=True)
            kind = row["kind"]
            excepted = row["except"]
            service = message_kind_tables.only_service(row)
            occurrence_id = row["example"]["id"] if row["example"] else ""
        read_page = partial(client.error, kind or "", service=service, excepted=excepted, environment=environment or "")
        page = read_page(at=occurrence_id)
        # A row's example is often a logged copy, but only its event has variables and breadcrumbs.
        if event_id := (page["occurrence"] or {}).get("copy_of"):
            page = read_page(at=event_id)

    if markdown:
        page["markdown"] += f"\n[Open the error](<{_link_to(page, client, terminal.topics)}>)\n"
    _print(page, terminal.form, as_markdown=markdown, is_full=full)


def _link_to(page: Json, client: Client, topics: Sequence[str]) -> str:
    """Return the URL of an error's page in the web UI. The server cannot know under which address it is reached."""
    parameters = {
        "view": "error",
        "kind": page["kind"],
        "except": page["except"],
        "service": page["service"],  # An empty name means the lines without one.
        "environment": page["environment"] or None,
        "at": page["occurrence"]["message"]["id"] if page["occurrence"] else None,
        "topic": ",".join(topics) or None,
    }
    given = {name: value for name, value in parameters.items() if value is not None}
    return f"{connection_of(client).url}/?{urlencode(given, doseq=True)}"


def _print(page: Json, form: Format, *, as_markdown: bool, is_full: bool) -> None:
    """Print the page in the chosen form, and its notes on stderr."""
    if as_markdown:
        click.echo(page["markdown"], nl=False)
    elif form == "table":
        click.echo("\n".join(_page_lines(page, is_full=is_full)))
        note_zone()
    else:
        output.record(page, form)
    for note in page["notes"]:
        notify("note", note)


def only_kind(
    client: Client, query: str, further_terms: str = "", environment: str = "", *, offers_pages: bool = False
) -> Json:
    """Find the one kind of error that the user's query matches, and return its row from `GET /v1/errors`.

    A kind is a class of similar messages, such as one exception raised at one place. Raises ApiError if none matches,
    or several. `further_terms` narrow the search, such as to one service. Open errors are searched first, then ignored
    and resolved ones, and finally the messages of lower levels. With `offers_pages`, the error for several kinds has
    the command that shows each.
    """
    queries = [further_terms, query]  # The server's hints are about the last one.
    document = find_kinds(client, {"q": queries, "environment": environment}, query)
    notify("note", document.get("note", ""))
    rows: list[Json] = document["errors"]
    if not rows:
        notify("hint", document.get("hint", ""))
        raise ApiError("no message matches; `threefold errors` lists all errors")
    if len(rows) > 1:
        raise ApiError(_ambiguity_text(rows, count=len(rows) + document["left_out"], offers_pages=offers_pages))
    return rows[0]


def _ambiguity_text(rows: Sequence[Json], *, count: int, offers_pages: bool) -> str:
    """Return the error text for a query that matches several kinds. It lists the first ones."""
    lines = [f"{count} kinds match; add words to the query{', or choose one' if offers_pages else ''}:"]
    for row in rows[:NAMED]:
        lines.append(f"  {visible(row['title'])}")
        if offers_pages:
            lines.append(f"    {visible(message_kind_tables.page_command(row))}")
    return "\n".join(lines)


def _page_lines(page: Json, *, is_full: bool) -> Iterator[str]:
    """Yield the page for people to read. Click removes the styles unless it prints to a terminal."""
    yield click.style(visible(page["title"]), bold=True)
    yield from _facts(_overview(page))
    occurrence = page["occurrence"]
    if occurrence:
        yield from _occurrence_lines(page, occurrence, is_full=is_full)
        yield from _related_lines(page["related"], occurrence["message"]["id"])


def _overview(page: Json) -> dict[str, str | None]:
    """Return the summary at the top of an error's page, such as {"state": "open", "services": "shop, api", ...}.

    A fact that is unknown has an empty text, and is then not printed.
    """
    marks = [message_kind_tables.mark_text(mark) for mark in page["marks"][:NAMED]]
    services = dict.fromkeys(source["service"] for source in page["sources"] if source["service"])
    times = f", from {_time(page['first'])} to {_time(page['last'])}" if page["messages"] else ""
    trend = page["trend"]["occurrences"] if page["trend"] else []
    facts: dict[str, str | None] = {
        "state": "; ".join([page["state"], *marks]),
        "note": "; ".join(map(message_kind_tables.note_text, page["error_notes"][:NAMED])),
        "services": _listed(list(services)),
        "occurrences": f"{page['occurrences']:,}{times}",
        "trend": message_kind_tables.bars(trend) if any(trend) else "",
        "users": "" if page["users"] is None else f"{page['users']:,}",
    }
    for name in ("releases", "environments", "hosts", "callers", "routes", "remote_hosts", "browsers"):
        counted = [f"{entry['value']} ({entry['occurrences']:,})" for entry in page[name]]
        facts[name.replace("_", " ")] = _listed(counted)
    facts["query"] = page["query"]
    return facts


def _occurrence_lines(page: Json, occurrence: Json, *, is_full: bool) -> Iterator[str]:
    """Yield the section of an error's page that shows one of its messages (the occurrence) in full.

    It has the message's id and values, the commands that show the next older and newer occurrence, the text, the stack
    trace, and any breadcrumbs. `is_full` is the option `--full`.
    """
    message = occurrence["message"]
    stack = occurrence["stack"]
    yield _heading(f"Occurrence at {_time(message['time'])}")
    facts = {"id": message["id"], **occurrence["values"]}
    for neighbour in ("older", "newer"):
        neighbour_id = occurrence[neighbour]
        if neighbour_id:
            facts[neighbour] = _command_for(page, neighbour_id)
    yield from _facts(facts)
    yield ""

    # If "msg" is only a wrapper, the server also returns the message inside it as "text".
    text = message.get("text", message["msg"])
    has_frames = bool(stack) and any(exception["frames"] for exception in stack["exceptions"])
    if has_frames:
        text = _text_above_frames(text, trace_field=stack["field"])
    yield from _indented(text, 0)
    if is_full:
        for name, value in message.get("fields", {}).items():
            yield visible(f"  {name}={value}")

    if stack:
        yield from _exception_lines(stack["exceptions"], has_frames=has_frames, is_full=is_full)
    if occurrence["breadcrumbs"]:
        yield from _breadcrumb_lines(occurrence["breadcrumbs"], is_full=is_full)
    if occurrence["shortened"]:
        yield ""
        yield visible(f"This event was shortened to fit. It has lost some of: {', '.join(occurrence['shortened'])}")


def _text_above_frames(text: str, *, trace_field: str | None) -> str:
    """Return the part of a message's text that is worth printing above its parsed stack trace, or "".

    `trace_field` names the field that holds the stack trace. If there is none, the trace is in the text itself, and so
    only the first line is kept.
    """
    if not trace_field:
        text, _, _trace = text.partition("\n")
    # Python's heading "Traceback (most recent call last)" would mislead, because our frames begin with the most recent.
    is_only_heading = text.startswith(TRACEBACK) and "\n" not in text
    return "" if is_only_heading else text


def _breadcrumb_lines(breadcrumbs: Sequence[Json], *, is_full: bool) -> Iterator[str]:
    """Yield what a program did before a Sentry event: the last few steps, or all of them if `is_full` is set."""
    yield _heading("Breadcrumbs")
    shown = breadcrumbs if is_full else breadcrumbs[-BREADCRUMBS:]
    hidden_count = len(breadcrumbs) - len(shown)
    if hidden_count:
        yield click.style(f"  … {hidden_count} earlier (--full shows them)", dim=True)
    for breadcrumb in shown:
        time = _time(breadcrumb["time"]) if breadcrumb["time"] else ""
        details = [f"{detail['name']}={detail['value']}" for detail in breadcrumb["data"]]
        parts = [time, breadcrumb["category"], breadcrumb["message"], *details]
        line = "  ".join(part for part in parts if part)
        yield visible(f"  {line}")


def _exception_lines(exceptions: Sequence[Json], *, has_frames: bool, is_full: bool) -> Iterator[str]:
    """Yield the lines for a chain of exceptions, from the root cause on, each with its stack frames.

    `has_frames` says whether any of them has frames. With `is_full`, each one's original text is added.
    """
    for number, exception in enumerate(exceptions):
        if exception["beside"]:  # It is not part of the chain of causes.
            label = "Also: "
        elif len(exceptions) == 1:
            label = ""
        elif number == 0:
            label = "Root cause: "
        else:
            label = "Which led to "
        title = ": ".join(filter(None, (exception["type"], exception["message"])))
        yield ""
        for line in _indented(label + title, 0):
            yield click.style(line, fg="red")
        yield from _frame_lines(exception["frames"], is_full=is_full)

        # With neither frames nor a title, the original text is all that can be shown.
        was_parsed = has_frames or title
        if is_full or not was_parsed:
            for line in _indented(exception["text"], 2):
                yield click.style(line, dim=True)


def _frame_lines(frames: Sequence[Json], *, is_full: bool) -> Iterator[str]:
    """Yield the lines of a stack trace's frames, with those from libraries dimmed.

    Consecutive library frames are replaced by one line such as "… 5 frames of libraries". With `is_full`, all frames
    are shown, each with its local variables.
    """
    # Each run has consecutive frames that are all the application's, or all from libraries.
    for in_app, group in groupby(frames, key=lambda frame: frame["in_app"]):
        run = list(group)
        is_library = not in_app
        if is_library and len(run) > 1 and not is_full:
            yield click.style(f"  … {len(run)} frames of libraries (--full shows them)", dim=True)
            continue
        for frame in run:
            for line in _lines_of_one_frame(frame, with_variables=is_full):
                yield click.style(line, dim=is_library)


def _lines_of_one_frame(frame: Json, *, with_variables: bool) -> list[str]:
    """Format one stack frame: its first line, and below it, indented further, its source code and local variables."""
    first_line, _, source_code = frame["text"].partition("\n")
    lines = list(_indented(first_line.strip(), columns=2))
    # The lines keep their relative indentation, because Python's carets point at the line above them.
    lines += _indented(textwrap.dedent(source_code).rstrip(), columns=6)
    if with_variables:
        for variable in frame["variables"]:
            lines.append(visible(f"        {variable['name']} = {variable['value']}"))
    return lines


def _related_lines(related: Json, occurrence_id: str) -> Iterator[str]:
    """Yield the section with the messages that were logged around an error, one line for each.

    These are either the messages of the same request, found by its trace id, or the preceding ones from the
    same source. An arrow marks the error's own message, whose id is `occurrence_id`.
    """
    scope = "page view, which may be from other requests" if related.get("is_page_view") else "request"
    yield _heading(f"Lines of the same {scope}" if related["by"] == "trace" else "Lines before it from the same source")
    for message in related["messages"]:
        text = _one_line_summary(message)

        # Cutting three digits turns the microseconds into milliseconds.
        clock = f"{datetime.fromisoformat(message['time']).astimezone():%H:%M:%S.%f}"[:-3]
        is_occurrence = message["id"] == occurrence_id
        line = f"{clock} {message.get('level', '-'):<5} {message.get('service', '-')}  {text}"
        arrow = ">" if is_occurrence else " "
        yield click.style(f"{arrow} {visible(line)}", bold=is_occurrence)
    if related["more"]:
        yield visible(f"  There are more: threefold read -- {shlex.quote(related['query'])}")


def _one_line_summary(message: Json) -> str:
    """Return the start of a message's first line, followed by its exception unless that is already visible."""
    whole_text = str(message.get("text", message["msg"]))
    text, _, _further_lines = whole_text.strip().partition("\n")
    if len(text) > RELATED_CHARACTERS:
        text = f"{text[:RELATED_CHARACTERS]}…"
    # "line" is the exception's type and message as they were logged. "summary" also names its stack frame.
    if "error" in message and message["error"]["line"] not in text:
        text += f"  [{message['error']['summary']}]"
    return text


def _command_for(page: Json, message_id: str) -> str:
    """Return the command that shows this page's error again, with the message `message_id` as its occurrence."""
    # "except" lists the kinds that the page leaves out, as with `--except`.
    return message_kind_tables.error_command(
        message_id, page["kind"], page["service"], page["except"], page["environment"]
    )


def _facts(facts: dict[str, str | None]) -> Iterator[str]:
    """Yield an aligned line with the label and the text of each fact that is not empty."""
    return (f"  {click.style(f'{name:<12}', dim=True)} {visible(text)}" for name, text in facts.items() if text)


def _heading(text: str) -> str:
    return "\n" + click.style(text, bold=True)


def _listed(items: list[str]) -> str:
    """Join the first NAMED items with commas, and say how many more there are."""
    more = f", and {len(items) - NAMED} more" if len(items) > NAMED else ""
    return ", ".join(items[:NAMED]) + more


def _time(text: str) -> str:
    """Convert an ISO 8601 time to local time, in the form "2026-11-24 08:30:00"."""
    return f"{datetime.fromisoformat(text).astimezone():%Y-%m-%d %H:%M:%S}"


def _indented(text: str, columns: int) -> Iterator[str]:
    """Yield each line of a text, indented by `columns` spaces and with control characters escaped."""
    return (" " * columns + visible(line.removesuffix("\r")) for line in text.split("\n") if text)
