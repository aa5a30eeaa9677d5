"""Prints the results of commands as tables, JSON or NDJSON.

`form` is the output format that `-o` has selected. A `status` is the response of `GET /v1/cluster`.
"""

import json
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any

import click
from rich import filesize

from common.formats.lossless_values import Numeral
from common.runtime.process_setup import discard_output, printable
from common.text.durations import rough_duration
from scripts.client.printing import Format, MessageFormatter
from scripts.client.sending import failure_text
from scripts.shared import message_display

NODE_COLUMNS = ("address", "state", "in_sync", "term", "served", "errors", "p50_ms", "p99_ms")
_TOPIC_COLUMNS = ("topic", "messages", "bytes", "oldest", "retention_days", "retention_gb", "erasable")


def messages(
    items: Iterable[dict[str, Any]],
    form: Format,
    *,
    with_context: bool = False,
    is_brief: bool = False,
    flushes_each: bool = True,
) -> None:
    """Print messages as they arrive. `with_context` marks the matches.

    With `is_brief`, a terminal gets one short row for each message. A caller that turns `flushes_each` off for speed
    must flush stdout itself before it waits for more messages.
    """
    formatter = _BRIEF_FORMATTER if is_brief else _FORMATTER
    for piece in formatter.pieces(items, form, with_context=with_context):
        sys.stdout.write(piece)
        if flushes_each:
            sys.stdout.flush()
    sys.stdout.flush()


def outcomes(records: Iterable[dict[str, Any]], form: Format) -> None:
    """Print the records of a dry run: messages with an `outcome`, or the `message` of why one is rejected."""
    if form != "table":
        messages(records, form)
        return
    for record in records:
        text = printable(record["message"], sys.stdout) if "message" in record else _FORMATTER.row(record)
        click.echo(f"{record['outcome']:<8} {text}", color=True)

        # A second, indented line says how the record was read. A pipe gets it only if the chosen format did not fit.
        if "format" in record and (sys.stdout.isatty() or "unmatched" in record):
            remarks = (f"{name}: {record[name]}" for name in ("format", "level", "unmatched") if name in record)
            click.echo(printable(f"{'':<8} {'; '.join(remarks)}", sys.stdout))


def listing(document: dict[str, Any], member: str, form: Format) -> None:
    """Print a document as JSON, or as NDJSON each item of one of its members."""
    for item in document[member] if form == "ndjson" else [document]:
        print_json(item)


def results(items: Iterable[dict[str, Any]], form: Format) -> None:
    """Print the results of sent messages. `items` is consumed to its end, even if the output pipe is closed."""
    if form == "json":
        print_json(list(items))
        return
    for result in items:
        with while_read():
            if form == "ndjson":
                print_json(result)
            elif "message" in result:
                reason = printable(result["message"], sys.stderr)
                click.echo(failure_text(result["index"], reason), err=True)
            else:
                click.echo(result["id"])


@contextmanager
def while_read() -> Iterator[None]:
    """End the block when nobody reads the output any more, as after `head -1`; the command goes on."""
    try:
        yield
    except BrokenPipeError:
        discard_output()


def cluster(status: dict[str, Any], form: Format) -> None:
    """Print whether the cluster is safe, a row for each node, and one for each topic if there are any."""
    if form != "table":
        print_json(status)
        return
    click.secho(safety(status), fg="green" if is_healthy(status) else "red")
    warnings(status["warnings"])
    rows(NODE_COLUMNS, [cells_of(node, NODE_COLUMNS) for node in status["logging_nodes"]])
    for summary in filter(None, (_log_summary(status), map_summary(status), _overhead(status["logging_nodes"]))):
        click.echo(summary, err=not sys.stdout.isatty())  # in a pipe, programs take each further line for a node
    if topics := status.get("topics"):
        click.echo()
        rows(_TOPIC_COLUMNS, list(map(_topic_cells, topics)))


def _log_summary(status: dict[str, Any]) -> str:
    """Lines with the size of the log, its retention and its last backup; "" if no logging node has answered."""
    log = status.get("log")
    if not log:
        return ""
    units = {"retention_days": "days", "retention_gb": "GB"}
    limits = " or ".join(f"{log[key]:g} {unit}" for key, unit in units.items() if log[key])
    retention = "retention of the topic default" if status.get("topics") else "retention"
    backup = "none is known" if log["backup_age_s"] is None else f"{rough_duration(log['backup_age_s'])} ago"
    size = f"{log['messages']:,} messages, {filesize.decimal(log['bytes'])}"
    return f"log: {size}; {retention}: {limits or 'no limit'}\nlast backup: {backup}"


def _overhead(nodes: Sequence[dict[str, Any]]) -> str:
    """Return a line with the most space that any node uses for idempotency keys and erasures, or "" if none does."""
    parts = []
    for name, purpose in (("key_bytes", "recognise repeated writes"), ("erasure_bytes", "remember erasures")):
        if size := max((node.get(name) or 0 for node in nodes), default=0):
            parts.append(f"{filesize.decimal(size)} to {purpose}")
    return f"overhead per node: up to {' and '.join(parts)}" if parts else ""


def _topic_cells(topic: dict[str, Any]) -> list[str]:
    """A topic of `/v1/cluster` as a row; a terminal gets units and whole seconds."""
    values = {**topic, "topic": topic["name"], "erasable": "yes" if topic["erasable"] else "no"}
    for key in ("retention_days", "retention_gb"):
        values[key] = f"{topic[key]:g}" if topic[key] else "none"
    if sys.stdout.isatty():
        values["bytes"] = filesize.decimal(topic["bytes"])
        values["oldest"], _, _fraction = topic["oldest"].partition(".")
    return cells_of(values, _TOPIC_COLUMNS)


def map_summary(status: dict[str, Any]) -> str:
    """Return a line with the number of messages in the Hazelcast map and on each member, or "" if that is unknown."""
    hazelcast = status.get("hazelcast", {})
    if not (summary := hazelcast.get("summary")):
        return ""
    members = [member for member in hazelcast["members"] if member["entries"] is not None]
    shares = ", ".join(f"{member['entries']:,} on {member['address']}" for member in members)
    return f"{summary}: {shares}" if shares else str(summary)


def warnings(texts: Iterable[str]) -> None:
    """Print each warning about a cluster as a line on standard error."""
    for text in texts:
        click.secho(f"warning: {printable(text, sys.stderr)}", fg="yellow", err=True)


def catching_up(nodes: Sequence[dict[str, Any]]) -> Iterator[str]:
    """Yield a line of progress for each logging node that is still catching up with the others."""
    most = max((node["messages"] for node in nodes if node["state"] == "ready"), default=0)
    for node in nodes:
        if node["state"] == "joining" and most:
            yield f"{node['address']} is catching up: {node['messages']} of {most} messages"


def is_healthy(status: dict[str, Any]) -> bool:
    """True if a cluster is safe, or is a single host with nothing wrong."""
    return bool(status["safe"] or status["one_copy"])


def safety(status: dict[str, Any]) -> str:
    if status["safe"]:
        word = "safe"
    elif status["one_copy"]:
        word = "one copy"
    else:
        word = "NOT SAFE"
    return f"{word}: {status['reason']}"


def cells_of(node: dict[str, Any], columns: Iterable[str]) -> list[str]:
    """The values of a row as text; for a list, its length."""
    values = (node[column] for column in columns)
    return ["" if value is None else str(len(value) if isinstance(value, list) else value) for value in values]


def record(values: dict[str, Any], form: Format) -> None:
    if form == "table":
        rows(("what", "value"), [[name, str(value)] for name, value in values.items()])
    else:
        print_json(values)


def outcome(form: Format, sentence: str, document: dict[str, Any]) -> None:
    """Print what a command has done: a sentence for people, or else a JSON object."""
    if form == "table":
        click.echo(printable(sentence, sys.stdout))
    else:
        print_json(document)


def rows(columns: Iterable[str], cells: list[list[str]]) -> None:
    """Print a table: drawn on a terminal, separated by tabs elsewhere."""
    if sys.stdout.isatty():
        from scripts.shared.terminal import PlainConsole, table_of  # noqa: PLC0415 (rich is slow to import)

        PlainConsole().print(table_of(columns, cells))
    else:
        for line in (columns, *cells):
            click.echo("\t".join(line))


def print_json(value: object) -> None:
    click.echo(_FORMATTER.document(value))


def _json(value: Any, *, ensure_ascii: bool = True) -> str:
    """Encode like `json.dumps`, but keep the spelling of numbers in the fields of messages, so that 19.90 stays 19.90.

    Such a number is a `Numeral`. Only the containers that may lead to one are encoded by hand, for speed.
    """
    if isinstance(value, Numeral):
        return value.text
    encode = partial(_json, ensure_ascii=ensure_ascii)
    if isinstance(value, dict):
        # A message whose fields have a Numeral, or such a dictionary of fields itself.
        fields = value["fields"] if isinstance(value.get("fields"), dict) else value
        if Numeral in map(type, fields.values()):
            return "{" + ", ".join(f"{encode(name)}: {encode(member)}" for name, member in value.items()) + "}"
    elif isinstance(value, list) and value and isinstance(value[0], dict) and "id" in value[0]:  # a list of messages
        return f"[{', '.join(map(encode, value))}]"
    return (_ASCII_ENCODER if ensure_ascii else _ENCODER).encode(value)


_ASCII_ENCODER = json.JSONEncoder()  # `json.dumps` would make an encoder for each call.
_ENCODER = json.JSONEncoder(ensure_ascii=False)
_FORMATTER = MessageFormatter(to_json=_json, for_terminal=message_display.whole)
_BRIEF_FORMATTER = MessageFormatter(to_json=_json, for_terminal=message_display.brief)
