"""`threefold count` and `threefold fields` print summaries of the messages that match a query.

A count is divided into *steps*, which are the intervals of time that `--step` asks for; without that option there is a
single step. Each step is divided into *groups* by the values of the *dimensions*, the fields in `--by` or `--group`. A
*shift* is a large change of a group's median or mean from some step on.
"""

import json
import re
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime, tzinfo
from functools import cache, partial
from typing import NamedTuple

import click
from rich.bar import Bar
from rich.table import Column, Table

from common import ids
from common.query.grouping.group_by_dimensions import is_field
from common.query.grouping.time_buckets import EXAMPLES, parse_step, step_at
from common.query.values.value_shapes import shape_of
from common.runtime.process_setup import printable
from common.text.times import zone_of
from scripts.client import Counts, Fields, Step
from scripts.client.search import Parameters
from scripts.client.summaries import GROUPS, VALUES, WHOLE_RANGE, count_parameters, without_bookkeeping
from scripts.client.zones import machine_zone
from scripts.command_line.commands import query_corrections
from scripts.command_line.commands.count_jump_detection import groups_of, onset, shifts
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
from scripts.shared.shown_numbers import number_text
from scripts.shared.terminal import BAR_COLUMNS, PlainConsole

NAMED_SHIFTS = 5  # limit on the notes about changes
OPTIONAL_STATISTICS = (
    "min",
    "sum",
    "p90",
    "mean",
    "max",
)  # statistics that a narrow terminal leaves out, in this order
DAY_S = 86_400
SHORTEST_BAR = 4  # columns
SHORTER_STEPS = 60  # A step is divided into this many to find the start of a shift.


class _GroupRow(NamedTuple):
    """One row of a count's table: the group's value in each dimension, its number of messages, and its statistics."""

    labels: list[str]
    messages: int
    stats: Mapping[str, float]


@click.command(cls=SearchCommand)
@click.option("--by", metavar="FIELD", default="", help="Count each value of a field, such as level or '@shape(path)'.")
@click.option("--group", metavar="LIST", default="", help="Count each combination of values, such as host,status.")
@click.option("--top", type=click.IntRange(1, 1_000), default=GROUPS, show_default=True, help="Number of groups.")
@click.option("--sort", metavar="NAME", default="", help="Choose the groups by sum, mean, min, max or p95 of --of.")
@click.option("--step", metavar="LENGTH", default=WHOLE_RANGE, help=f"Count each time step, such as {EXAMPLES}.")
@click.option("--tz", metavar="ZONE", help="Time zone of the steps, such as Europe/Berlin; by default the local one.")
@click.option("--of", metavar="FIELD", default="", help="Show the sum, mean, maximum and percentiles of this field.")
@click.option("--percentiles", metavar="LIST", default="", help="Percentiles for --of, such as 50,99.9.")
@click.option("--bins", type=click.IntRange(2, 100), help="Show the distribution of --of, in this many bins at most.")
@time_options
@read_topics_option
@form_option
@click.pass_obj
def count(terminal: Terminal, /, search: Parameters, top: int, tz: str | None, bins: int | None, **given: str) -> None:
    """Count the messages that match QUERY.

    To see which endpoint has become slow, and when: count --by '@shape(path)' --of rt --step 10m
    """
    # The docstring is the command's help. `given` has the remaining options by name, such as --step, --by and --of.
    has_steps = given["step"] != WHOLE_RANGE
    # `local_zone` warns if it has to guess the zone. Without steps the zone hardly matters, so skip the warning.
    zone_name = tz or (local_zone() if has_steps else machine_zone().name)
    bounds = query(since=given.pop("since"), until=given.pop("until"))
    parameters = {**search, **bounds, **count_parameters(top=top, tz=zone_name, bins=bins or 0, **given)}

    with SearchProgress() as progress:
        document = terminal.client().find_counts(parameters, progress.update)
    counts = Counts.of(document)
    if not counts.messages:
        # Nothing matched, so the server may have suggested a corrected query. If that is to run instead, this call
        # raises an exception, which ends this attempt. Otherwise the empty result is printed.
        query_corrections.run_instead(counts.suggestion, counts.hint)

    dimensions = []  # what the messages are grouped by
    if given["by"]:
        dimensions = [given["by"]]
    elif given["group"]:
        dimensions = given["group"].split(",")
    numeric_field = given["of"]

    # Print JSON, or a table if the count is broken down in any way, or else just the number.
    if terminal.form != "table":
        output.listing(document, "counts", terminal.form)
    elif dimensions or numeric_field or has_steps:
        zone = zone_of(zone_name)
        _print_steps(counts.steps, dimensions, document.get("sort", ""), zone, tz)
        _print_distributions(counts.steps, numeric_field, zone)

        # Point out where a group's median or mean has changed sharply. `count_around` finds the time more exactly.
        count_around = partial(_count_around, terminal, parameters, given["step"], zone)
        _report_shifts(counts.steps, numeric_field, zone, count_around)
    else:
        click.echo(counts.messages)

    _print_notes(counts, dimensions, numeric_field, top=top, sort=document.get("sort"))


def _print_notes(counts: Counts, dimensions: Sequence[str], numeric_field: str, *, top: int, sort: str | None) -> None:
    """Say on stderr what the numbers of a count leave out, or why they may mislead.

    `numeric_field` is the value of `--of`. `sort` is the statistic by which the server has sorted the groups, if any.
    """
    notify_about_query(counts.hint, counts.unmatched, counts.suggestion)
    if any(step.more_values for step in counts.steps):
        chosen = "most frequent values" if sort is None else f"values with the highest {sort}"
        notify("note", f"only the {top} {chosen} are listed; --top raises the limit")
    _report_groups(counts.steps, dimensions)
    if any(step.approximate_percentiles for step in counts.steps):
        notify("note", "the percentiles may be up to 1 % off, because there are too many different numbers")
    approximate_statistics = dict.fromkeys(name for step in counts.steps for name in step.approximate_stats)
    notify_about_values(counts.skipped, list(approximate_statistics))
    if any(step.approximate for step in counts.steps):
        notify("note", "the counts of the values are approximate; `threefold query` counts exactly")
    has_statistics = any(step.stats for step in counts.steps)
    if numeric_field and counts.messages and not has_statistics:
        notify("note", f"no matching message has a number in the field {numeric_field}")


@click.command(cls=SearchCommand)
@click.option("--name", metavar="FIELD", help="Only this field.")
@click.option("--top", type=click.IntRange(1, 1_000), default=VALUES, show_default=True, help="Values of each field.")
@click.option("--full", is_flag=True, help="Also list bookkeeping fields such as _BOOT_ID.")
@time_options
@read_topics_option
@form_option
@click.pass_obj
def fields(terminal: Terminal, /, search: Parameters, top: int, *, full: bool, **given: str | None) -> None:
    """List the fields of the messages that match QUERY, with their most frequent values."""
    parameters = {**search, **query((), top=str(top), **given)}
    with SearchProgress():
        document = terminal.client().find_fields(parameters)
    if not full:
        document = without_bookkeeping(document, parameters)
    summary = Fields.of(document)
    if not summary.messages:
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(summary.suggestion, summary.hint)
    if terminal.form == "table":
        _print_fields(summary)
    else:
        output.listing(document, "fields", terminal.form)
    if summary.hidden:
        notify("note", f"--full also lists the bookkeeping fields ({summary.hidden})")
    notify_about_query(summary.hint, summary.unmatched, summary.suggestion)
    if summary.approximate:
        notify("note", f"approximate: these are the most frequent fields of the newest {summary.messages:,} matches")


def _print_fields(summary: Fields) -> None:
    """Print a row for each field with its most frequent values."""
    rows = []
    for name, field in summary.fields.items():
        # The values read like "GET (120), POST (~30), …", where "~" means an estimate.
        tilde = "~" if field.approximate else ""
        values = [f"{cell(value)} ({tilde}{number})" for value, number in field.values.items()]
        has_further_values = sum(field.values.values()) < field.messages
        if has_further_values:
            values.append("…")
        rows.append([cell(name), str(field.messages), ", ".join(values)])
    output.rows(("field", "messages", "top values"), rows)


def notify_about_values(skipped: Mapping[str, int], approximate: Sequence[str]) -> None:
    """Print how many values were skipped in each field, and which results are only approximate."""
    if skipped:
        notify("note", f"skipped values: {', '.join(f'{values:,} in {name}' for name, values in skipped.items())}")
    if approximate:
        notify("note", f"approximate: {', '.join(approximate)}")


def _print_steps(steps: Sequence[Step], dimensions: Sequence[str], sort: str, zone: tzinfo, tz: str | None) -> None:
    """Print a row for each step and group: its labels, its number of messages, its statistics, and a bar.

    `tz` is the name of the zone if the user has chosen it.
    """
    # The columns are the labels (the time and the dimensions), the count, and each statistic that some step has.
    has_times = any(step.time for step in steps)
    statistics = list(dict.fromkeys(name for step in steps for name in step.stats if name != "count"))
    labels = [cell(dimension) for dimension in dimensions]
    if has_times:
        labels.insert(0, "time")
    header = [*labels, "messages", *statistics]

    # The bars show what the groups are sorted by, or else how the median changes. With "" they show the messages.
    charted = sort
    if not charted and has_times and "p50" in statistics:
        charted = "p50"

    cells = []
    bar_lengths = []
    for step in steps:
        time = [step.time.astimezone(zone).isoformat()] if step.time else []
        for row in _group_rows(step, len(dimensions)):
            figures = [_format_statistic(name, row.stats.get(name)) for name in statistics]
            cells.append([*time, *row.labels, str(row.messages), *figures])
            bar_lengths.append(row.stats.get(charted, 0) if charted else row.messages)

    # On a terminal, statistics that do not fit are removed from `header` and `cells`, and named in a note.
    omitted = []
    if sys.stdout.isatty():
        omitted = _fit_to_terminal(header, cells, first_statistic=len(labels) + 1, has_times=has_times, kept=sort)
    _print_table(labels, header[len(labels) :], cells, bar_lengths, charted)
    if has_times:
        note_zone(tz)
    if omitted:
        notify("note", f"a wider terminal, or -o json, also shows {', '.join(omitted)}")


def _fit_to_terminal(
    header: list[str], cells: list[list[str]], *, first_statistic: int, has_times: bool, kept: str
) -> list[str]:
    """Narrow a table in place: first shorten its times, then leave out statistics other than `kept`, one by one.

    Returns the names of the statistics that were left out.
    """
    if has_times and _is_too_wide(header, cells):
        for row in cells:
            # 2026-11-24T08:30:00+01:00 becomes 2026-11-24 08:30.
            row[0] = row[0][:19].replace("T", " ").removesuffix(":00")
    omitted = []
    for name in OPTIONAL_STATISTICS:
        # Only the columns from `first_statistic` on count, because a field among the labels may have the same name.
        if name in header[first_statistic:] and name != kept and _is_too_wide(header, cells):
            column = header.index(name, first_statistic)
            omitted.append(name)
            for row in (header, *cells):
                del row[column]
    return omitted


def _is_too_wide(header: list[str], cells: list[list[str]]) -> bool:
    widths = (max(map(len, column)) + 2 for column in zip(header, *cells, strict=True))
    return sum(widths) + SHORTEST_BAR > shutil.get_terminal_size().columns


def _print_distributions(steps: Sequence[Step], field: str, zone: tzinfo) -> None:
    """Print the histogram of a numeric field, with a row for each step and bin. Without bins, print nothing."""
    cells = []
    lengths = []
    for step in steps:
        time = [step.time.astimezone(zone).isoformat()] if step.time else []
        for bucket in step.distribution:
            cells.append([*time, f"{bucket.start:.15g}", f"{bucket.end:.15g}", str(bucket.messages)])
            lengths.append(bucket.messages)
    if cells:
        click.echo()
        _print_table(["time"] if steps[0].time else [], [f"{cell(field)} from", "below", "messages"], cells, lengths)


def _print_table(
    labels: Sequence[str], figures: Sequence[str], cells: list[list[str]], lengths: Sequence[float], charted: str = ""
) -> None:
    """Print a table whose header is `labels` (aligned left) followed by `figures` (aligned right).

    On a terminal, each row ends with a bar in proportion to its entry in `lengths`. `charted` is the title of the bars.
    """
    if not sys.stdout.isatty():
        output.rows([*labels, *figures], cells)
        return
    columns = [Column(name, overflow="fold") for name in labels]
    columns += [Column(name, justify="right", no_wrap=True) for name in figures]
    table = Table(*columns, Column(charted, ratio=1), box=None, pad_edge=False, expand=True)
    longest = max(lengths, default=0)
    for row, length in zip(cells, lengths, strict=True):
        table.add_row(*row, Bar(longest, 0, length, width=BAR_COLUMNS, color="blue"))
    PlainConsole().print(table)


def _count_around(
    terminal: Terminal, parameters: Parameters, step: str, zone: tzinfo, time: datetime
) -> Sequence[Step]:
    """Count again in much shorter steps of time around `time`, to find more exactly when a statistic jumped.

    The new count covers the step that begins at `time`, and the step before it. For example, if `step` (the value of
    `--step`) is "1h" and `time` is 14:00, it counts each minute from 13:00 to 15:00.
    """
    length = parse_step(step)  # the server has accepted it
    begin_ms, end_ms = step_at(round(time.timestamp() * 1_000), length, zone)
    # The previous step is the one that contains the millisecond before this one begins.
    previous_begin_ms, _ = step_at(max(begin_ms - 1, 0), length, zone)
    shorter_s = (end_ms - begin_ms) // SHORTER_STEPS // 1_000
    shorter_s = min(max(shorter_s, 1), DAY_S)  # from a second to a day
    overrides = {"from": ids.text_of_ms(previous_begin_ms), "to": ids.text_of_ms(end_ms), "step": f"{shorter_s}s"}
    return Counts.of(terminal.client().find_counts({**parameters, **overrides})).steps


def _report_groups(steps: Sequence[Step], dimensions: Sequence[str]) -> None:
    """Print advice about dimensions that were probably not meant as given.

    These are a list of fields in `--by`, a field that no message has, and paths whose ids make too many groups.
    """
    if not steps:
        return
    groups = [group for step in steps for group in groups_of(step)]
    has_more = any(step.more_values for step in steps)  # than --top allows
    for index, name in enumerate(dimensions):
        values = {group.values[index] for group in groups}
        texts = [value for value in values if value]
        if "," in name:
            notify("note", f"--by takes the first of these fields that a message has; for all, use --group {name}")
        if not texts and not has_more:
            notify("note", f"no matching message has a value for {name}; `threefold fields` lists the fields")
        # The shape of a path has `*` for its ids, as in /orders/*.
        elif has_more and is_field(name) and any("/*" in shape_of(text) for text in texts):
            notify("note", f"'@shape({name})' counts paths that differ only in an id together")


def _report_shifts(
    steps: Sequence[Step], field: str, zone: tzinfo, around: Callable[[datetime], Sequence[Step]]
) -> None:
    """Print a note for each of the largest shifts of a numeric field, because they are hard to see in a long table.

    `around` returns the count in shorter steps around a time, from which the start of a shift is estimated.
    """
    changes = shifts(steps)
    around = cache(around)  # Each call is a request, and several groups often change in the same step.

    # A note reads like "rt of /cart is 5 times higher since about TIME (p50 1.5, before 0.3)".
    for shift in changes[:NAMED_SHIFTS]:
        group = f" of {', '.join(map(_label, shift.values))}" if shift.values else ""
        direction = "higher" if shift.after > shift.before else "lower"
        times = f"{shift.factor:.0f} times {direction}"
        since = onset(shift, around(shift.time)).astimezone(zone).isoformat()
        until = f" until the step at {shift.until.astimezone(zone).isoformat()}" if shift.until else ""
        figures = f"{shift.statistic} {_format_number(shift.after)}, before {_format_number(shift.before)}"
        notify("note", f"{field}{group} is {times} since about {since}{until} ({figures})")
    if len(changes) > NAMED_SHIFTS:
        notify("note", f"{len(changes) - NAMED_SHIFTS} smaller changes are not named")


def _group_rows(step: Step, dimension_count: int) -> Iterator[_GroupRow]:
    """Yield a row for each group of a step, and then one for any messages that are in none of these groups.

    `dimension_count` is the number of fields that the messages are grouped by. With 0, the whole step is one row.
    """
    if not dimension_count:
        yield _GroupRow([], step.messages, step.stats)
        return
    groups = groups_of(step)
    for group in groups:
        labels = [_label(value) for value in group.values]
        yield _GroupRow(labels, group.messages, group.stats)

    remaining_messages = step.messages - sum(group.messages for group in groups)
    if remaining_messages > 0:
        # If the list of groups is incomplete, the remaining messages may have other values. Otherwise they have none.
        label = "(other)" if step.more_values or step.approximate else "(none)"
        remaining_stats = step.rest.stats if step.rest else {}
        yield _GroupRow([label] * dimension_count, remaining_messages, remaining_stats)


def _label(value: str | None) -> str:
    return "(none)" if value is None else cell(value)


def _format_statistic(name: str, number: float | None) -> str:
    """Format a statistic. On a terminal, a sum, a minimum or a maximum keeps all its decimals. None becomes ""."""
    if number is None:
        return ""
    if name in ("sum", "min", "max") and sys.stdout.isatty():
        return number_text(number, "exact")
    return _format_number(number)


def _format_number(number: float) -> str:
    """Format a number with two decimals, or with three significant digits if it is below 1."""
    return f"{number:.3g}" if abs(number) < 1 else str(round(number, 2)).removesuffix(".0")


def cell(text: str) -> str:
    """Make a text safe for a table cell. It is quoted as JSON if it is empty or has control characters."""
    if not text or (not text.isprintable() and re.search(r"[\x00-\x1f\x7f-\x9f]", text)):
        return json.dumps(text)
    return text if text.isascii() else printable(text, sys.stdout)
