"""`threefold count` and `fields`: summaries of the messages that match a query."""

import json
import os
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, tzinfo
from zoneinfo import ZoneInfo

import click
from rich.bar import Bar
from rich.table import Column, Table

from common.zones import zone_of
from scripts import output
from scripts.client import Counts, Fields, Step
from scripts.client.search import Parameters
from scripts.client.summaries import GROUPS, VALUES, WHOLE_RANGE, count_parameters
from scripts.commands.search import SearchCommand, SearchProgress, notify, notify_about_query, query, time_options
from scripts.commands.terminal import Terminal, form_option


@click.command(cls=SearchCommand)
@click.option("--by", metavar="FIELD", default="", help="Count each value of this field, such as service or level.")
@click.option("--top", type=click.IntRange(1, 1_000), default=GROUPS, show_default=True, help="Number of values.")
@click.option("--step", metavar="LENGTH", default=WHOLE_RANGE, help="Count each step of time, such as 5m, 1h or 1d.")
@click.option("--tz", metavar="ZONE", help="Time zone of the steps, such as Europe/Berlin; by default the local one.")
@click.option("--of", metavar="FIELD", default="", help="Also the sum, mean, maximum and percentiles of this field.")
@click.option("--percentiles", metavar="LIST", default="", help="Percentiles for --of, such as 50,99.9.")
@time_options
@form_option
@click.pass_obj
def count(terminal: Terminal, /, search: Parameters, top: int, tz: str | None, **given: str) -> None:
    """Count the messages that match QUERY."""
    tz = tz or _local_zone()
    bounds = query(since=given.pop("since"), until=given.pop("until"))
    parameters = {**search, **bounds, **count_parameters(top=top, tz=tz, **given)}
    with SearchProgress() as progress:
        document = terminal.client().find_counts(parameters, progress.update)
    counts = Counts.of(document)
    if terminal.form != "table":
        output.listing(document, "counts", terminal.form)
    elif given["by"] or given["of"] or given["step"] != WHOLE_RANGE:
        _print_steps(counts.steps, given["by"], zone_of(tz))
    else:
        click.echo(counts.messages)
    notify_about_query(counts.hint, counts.unmatched)
    if any(step.more_values for step in counts.steps):
        notify("note", f"only the {top} most frequent values are listed; --top raises the limit")
    if any(step.approximate for step in counts.steps):
        notify("note", "the counts of the values are approximate; narrow the query or the time range")
    if given["of"] and counts.messages and not any(step.stats for step in counts.steps):
        notify("note", f"no matching message has a number in the field {given['of']}")


@click.command(cls=SearchCommand)
@click.option("--name", metavar="FIELD", help="Only this field.")
@click.option("--top", type=click.IntRange(1, 1_000), default=VALUES, show_default=True, help="Values of each field.")
@time_options
@form_option
@click.pass_obj
def fields(terminal: Terminal, /, search: Parameters, top: int, **given: str | None) -> None:
    """List the fields of the messages that match QUERY, with their most frequent values."""
    with SearchProgress():
        document = terminal.client().find_fields({**search, **query((), top=str(top), **given)})
    summary = Fields.of(document)
    if terminal.form == "table":
        cells = []
        for name, field in summary.fields.items():
            mark = "~" if field.approximate else ""
            values = [f"{_cell(value)} ({mark}{number})" for value, number in field.values.items()]
            more = ["…"] if sum(field.values.values()) < field.messages else []
            cells.append([_cell(name), str(field.messages), ", ".join(values + more)])
        output.rows(("field", "messages", "top values"), cells)
    else:
        output.listing(document, "fields", terminal.form)
    notify_about_query(summary.hint, summary.unmatched)
    if summary.approximate:
        notify("note", f"approximate: these are the most frequent fields of the newest {summary.messages:,} matches")


def _print_steps(steps: Sequence[Step], by: str, zone: tzinfo) -> None:
    """Print a row for each step and group; on a terminal, with a bar."""
    labels = [*(["time"] if any(step.time for step in steps) else []), *([_cell(by)] if by else [])]
    statistics = list(dict.fromkeys(name for step in steps for name in step.stats if name != "count"))
    cells, numbers = [], []
    for step in steps:
        time = [step.time.astimezone(zone).isoformat()] if step.time else []
        for group, number, stats in _groups(step) if by else [("", step.messages, step.stats)]:
            figures = [_figure(stats.get(name)) for name in statistics]
            cells.append([*time, *([group] if by else []), str(number), *figures])
            numbers.append(number)
    if not sys.stdout.isatty():
        output.rows([*labels, "messages", *statistics], cells)
        return
    columns = [Column(name, overflow="fold") for name in labels]
    columns += [Column(name, justify="right", overflow="fold") for name in ("messages", *statistics)]
    table = Table(*columns, Column(ratio=1), box=None, pad_edge=False, expand=True)
    highest = max(numbers, default=0)
    for row, number in zip(cells, numbers, strict=True):
        table.add_row(*row, Bar(highest, 0, number, width=output.BAR_COLUMNS, color="blue"))
    output.PlainConsole().print(table)


def _groups(step: Step) -> Iterator[tuple[str, int, Mapping[str, float]]]:
    """Yield the label, count and statistics of each group, and last the remaining messages."""
    for value, number in step.by.items():
        yield _cell(value), number, step.stats_by.get(value, {})
    if (rest := step.messages - sum(step.by.values())) > 0:
        yield "(other)" if step.more_values or step.approximate else "(none)", rest, {}


def _figure(number: float | None) -> str:
    """A number with two decimals, or with three significant digits if it is small."""
    if number is None:
        return ""
    return f"{number:.3g}" if abs(number) < 1 else str(round(number, 2)).removesuffix(".0")


def _cell(text: str) -> str:
    """A text as a table cell: as JSON if it is empty or has control characters, which would break the row."""
    return json.dumps(text) if not text or re.search(r"[\x00-\x1f\x7f-\x9f]", text) else text


def _local_zone() -> str:
    """The name of this machine's time zone, or else its current offset."""
    name = (os.environ.get("TZ") or os.path.realpath("/etc/localtime")).removeprefix(":").rpartition("zoneinfo/")[2]
    try:
        return ZoneInfo(name).key
    except (KeyError, ValueError, OSError):
        return datetime.now().astimezone().isoformat()[-6:]
