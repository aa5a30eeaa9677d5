"""`threefold erase` permanently erases messages, by their ids or by a query, and lists past erasures.

An erasure by query has two steps. The server first returns a preview of the matches, and the user then confirms it.
"""

import contextlib
import shlex
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any, BinaryIO

import click

from common.text.plurals import counted
from scripts.client import Client
from scripts.client.erasures import MESSAGE_ID
from scripts.client.errors import Error
from scripts.client.printing import Format
from scripts.command_line.commands.query_command_base import notify, query, time_options
from scripts.command_line.commands.shared_options import Terminal, form_option, read_topics_option
from scripts.shared import output
from scripts.shared.client_calls import ApiError

PROGRESS_S = 2.0  # between two lines of progress outside of a terminal
SHOWN_FIELDS = 20  # in the note about where a query matches; JSON has all
_COLUMNS = ("time", "state", "token", "topics", "messages", "erased")
_BY_ID_COLUMNS = ("time", "token", "message")


@click.command()
@click.argument("message_id", metavar="[ID]", required=False)
@click.option("--query", "queries", metavar="QUERY", multiple=True, help="Erase all messages that match.")
@click.option(
    "--ids",
    "id_files",
    metavar="FILE",
    type=click.File("rb"),
    multiple=True,
    help="Erase the messages whose ids are in FILE, one per line; - is stdin.",
)
@read_topics_option
@time_options
@click.option("-y", "--yes", is_flag=True, help="Erase the matches without asking.")
@click.option(
    "--at-most", metavar="N", type=click.IntRange(min=0), help="Erase nothing if more than N messages are selected."
)
@click.option("--list", "lists", is_flag=True, help="Erase nothing; list the past erasures by query.")
@click.option("--by-id", is_flag=True, help="With --list: the erasures by ID instead.")
@form_option
@click.pass_obj
def erase(
    terminal: Terminal,
    /,
    message_id: str | None,
    queries: tuple[str, ...],
    *,
    yes: bool,
    lists: bool,
    by_id: bool = False,
    id_files: tuple[BinaryIO, ...] = (),
    at_most: int | None = None,
    **times: str | None,
) -> None:
    """Erase messages permanently, by their ids or by a query.

    Give one ID, a file of ids with --ids, or --query, which shows a preview and asks before it erases.
    """
    # Exactly one argument must say what to do.
    selections: list[object] = [*queries, *id_files]
    if message_id is not None:
        selections.append(message_id)
    if lists:
        selections.append("--list")
    if len(selections) != 1:
        raise click.UsageError(
            "give either an ID, or one --ids FILE, or one --query in quotes, such as --query 'user=ada', or --list"
        )
    # An empty time, such as a variable that is not set, would remove that bound and erase too much.
    if "" in times.values() or (not queries and any(times.values())):
        raise click.UsageError("--from and --to need a time, and apply only to --query")
    if by_id and not lists:
        raise click.UsageError("--by-id applies only to --list")
    if at_most is not None and not (queries or id_files):
        raise click.UsageError("--at-most applies only to --query and --ids, such as --query order=4711 --at-most 20")

    client = terminal.client()
    if lists:
        _print_erasures(list(client.erasures(by_id=by_id)), _BY_ID_COLUMNS if by_id else _COLUMNS, terminal.form)
        return
    if message_id is not None:
        notify("warning", client.erase(message_id) or "")
        click.echo(f"erased {message_id}")
    elif id_files:
        _erase_ids(client, _read_ids(id_files[0]), terminal.form, at_most)
    else:
        bounds = query((), **times)
        _erase_matches(
            client, queries[0], bounds.get("from", ""), bounds.get("to", ""), terminal.form, yes=yes, at_most=at_most
        )
    _warn_of_unreached_files(client)


def _warn_of_unreached_files(client: Client) -> None:
    """Warn if the cluster's status reports files that erasures do not reach, and that may still hold the messages."""
    try:
        log = client.cluster().get("log", {})
    except Error:  # The erasure has succeeded, even if this token may not read the status.
        return
    if count := log.get("unlisted_files"):
        notify(
            "warning",
            f"erasures do not reach {counted(count, 'file')} that the cluster keeps for a repair: run the "
            "`threefold repair` that `threefold status` names, and repeat this command",
        )
    if count := log.get("folders_in_doubt"):
        notify(
            "warning",
            f"erased messages may stay in the archive, because {counted(count, 'data folder')} may have been copied, "
            "and cannot write to it. If no original is in use, start each host that `threefold status` names once "
            "with `threefold serve --take-over`",
        )
    if count := log.get("set_aside_folders"):
        notify(
            "warning",
            f"erasures do not reach {counted(count, 'folder')} that a restore or a repair has set aside: "
            "delete what `threefold status` names",
        )


def _read_ids(file: BinaryIO) -> list[str]:
    """Return the distinct ids in a file. The whole file is validated first, so that a wrong file erases nothing."""
    message_ids = []
    for number, line in enumerate(file, start=1):
        text = line.decode("utf-8-sig", errors="replace").strip().lower()
        if not text:
            continue
        if not MESSAGE_ID.fullmatch(text):
            raise click.UsageError(
                f"nothing was erased: line {number} of --ids is not an id such as 01a21be3-a40a-7413-b950-8fccfa8ab842"
            )
        message_ids.append(text)
    return list(dict.fromkeys(message_ids))


def _erase_ids(client: Client, message_ids: list[str], form: Format, at_most: int | None) -> None:
    """Erase the messages with these ids and print the result, unless there are more than `at_most` ids."""
    if at_most is not None and len(message_ids) > at_most:
        raise ApiError(f"nothing was erased: --ids names {_count_text(len(message_ids))}, but --at-most is {at_most:,}")
    with _progress() as on_progress:
        result = client.erase_ids(message_ids, on_progress=on_progress)
    notify("warning", result.get("warning", ""))
    sentence = f"erased {_count_text(result['erased'])}"
    if result["unknown"]:
        sentence += f"; unknown ids: {len(result['unknown']):,}"
    output.outcome(form, sentence, {"kind": "erasure", "state": "complete", **result})


def _erase_matches(
    client: Client, text: str, since: str, until: str, form: Format, *, yes: bool, at_most: int | None
) -> None:
    """Show a preview of the matches of the query `text`, ask for confirmation, and erase them.

    `yes` skips the question. It is refused for a *broad* query, which requires nothing of a message and so may match
    nearly all.

    Raises:
        ApiError: the server refuses the erasure, or it was not confirmed in the required way.
    """
    preview = client.preview_erasure(text, since=since, until=until, at_most=at_most)
    # JSON output must be a single document, so the preview is left out if --yes goes on to print a result.
    will_print_result = yes and preview["messages"] and "refusal" not in preview
    if form != "json" or not will_print_result:
        _print_preview(preview, form)
    notify("note", _matched_fields(preview))
    if "found" in preview:
        matching = f"{preview['found']:,} {'record matches' if preview['found'] == 1 else 'records match'}"
        notify("note", f"{matching}, but a long entry is erased with all its parts")
    notify("warning", preview.get("warning", ""))
    if encoded := preview.get("url_encoded"):
        left = f"this leaves {_count_text(encoded['messages'])} with %40 in place of @, as in a URL"
        notify("note", f"{left}; to erase both forms, use --query {shlex.quote(encoded['query'])}")
    if partial := preview.get("partial"):
        left = f"this leaves {_count_text(partial['messages'])} with those digits inside a longer number"
        notify("note", f"{left}; to erase these too, use --query {shlex.quote(partial['query'])}")
    if "refusal" in preview:
        raise ApiError(preview["refusal"])
    if not preview["messages"]:
        return

    if yes and preview["broad"]:
        raise ApiError("nothing was erased: the query requires nothing of a message, so confirm it without --yes")
    if not yes:
        _ask_for_confirmation(preview)

    # With --yes this is True. Otherwise it is the server's token for the preview that the user has confirmed.
    confirm = yes or preview["confirmation"]
    with _progress() as on_progress:
        erased = client.erase_matching(
            text, confirm=confirm, since=since, until=until, at_most=at_most, on_progress=on_progress
        )
    output.outcome(form, f"erased {_count_text(erased)}", {"kind": "erasure", "state": "complete", "erased": erased})


def _ask_for_confirmation(preview: dict[str, Any]) -> None:
    """Ask whether to erase the messages of a preview, and abort unless the user agrees. That needs a terminal."""
    if not sys.stdin.isatty():
        raise ApiError("nothing was erased: confirm on a terminal, or add --yes")
    if preview["broad"]:
        notify("note", "the query requires nothing of a message, so it may match nearly all of them")
    click.confirm(f"Erase {_count_text(preview['messages'])} permanently?", abort=True, err=True)


def _print_preview(preview: dict[str, Any], form: Format) -> None:
    """Print the preview of an erasure: sample messages, and the number of matches in each topic."""
    if form == "table":
        output.messages(preview["sample"][::-1], form)  # The server lists the newest first.
        click.echo(_matches_text(preview))
    else:
        output.record(preview, form)
    notify("hint", preview.get("hint", ""))


def _matches_text(preview: dict[str, Any]) -> str:
    """Summarise a preview, as in "the query matches 12 messages: 10 in default, 2 in audit (not erasable)"."""
    by_topic = []
    for topic in preview["topics"]:
        remark = "" if topic["erasable"] else " (not erasable)"
        by_topic.append(f"{topic['messages']:,} in {topic['name']}{remark}")
    text = f"the query matches {_count_text(preview['messages'])}"
    if by_topic:
        text += f": {', '.join(by_topic)}"
    return text


def _matched_fields(preview: dict[str, Any]) -> str:
    """Return a sentence that names the fields in which the query matches, or "" if the preview lists none."""
    fields = preview.get("fields")
    if not fields:
        return ""
    parts = [f"{field['name']} ({field['messages']:,})" for field in fields[:SHOWN_FIELDS]]
    if len(fields) > SHOWN_FIELDS:
        parts.append(f"and {len(fields) - SHOWN_FIELDS:,} more")
    sentence = f"it matches in these fields: {', '.join(parts)}"
    if preview["examined"] < preview.get("found", preview["messages"]):
        sentence += f"; only the newest {_count_text(preview['examined'])} were examined"
    return sentence


@contextlib.contextmanager
def _progress() -> Iterator[Callable[[int, int], None]]:
    """Yield a callback that shows on stderr how many messages are erased, and explain an interruption by Ctrl-C.

    On a terminal it rewrites one line. Elsewhere it prints a new line at most every PROGRESS_S.
    """
    is_terminal, due_s = sys.stderr.isatty(), 0.0

    def report(erased: int, messages: int) -> None:
        nonlocal due_s
        if is_terminal or time.monotonic() >= due_s:
            line_start = "\r" if is_terminal else ""
            click.echo(f"{line_start}erasing … {erased:,} of {messages:,}", nl=not is_terminal, err=True)
            due_s = time.monotonic() + PROGRESS_S

    try:
        yield report
    except KeyboardInterrupt as error:
        raise ApiError("the erasure is incomplete; repeat the command to erase the rest") from error
    finally:
        if is_terminal and due_s:
            click.echo(err=True)


def _print_erasures(records: list[dict[str, Any]], columns: tuple[str, ...], form: Format) -> None:
    """Print the records of past erasures, as a table with these columns or as JSON."""
    if form != "table":
        output.listing({"erasures": records}, "erasures", form)
        return
    rows = []
    for record in records:
        values = record | {"topics": ",".join(record["topics"]) or "-"}
        rows.append([str(values.get(column, "-")) for column in columns])
    output.rows(columns, rows)
    for record in records:
        if "reason" in record:
            notify("note", f"{record['time']}: {record['reason']}")


def _count_text(count: int) -> str:
    return "1 message" if count == 1 else f"{count:,} messages"
