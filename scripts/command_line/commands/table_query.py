"""`threefold query` runs a query with stages such as `| stats`, and prints the resulting table.

The output is aligned columns on a terminal, tab-separated values in a pipe, or JSON, NDJSON or CSV on request.
"""

import json
import sys
from collections.abc import Iterator, Mapping

import click
from rich.cells import cell_len

from common.query.grouping.time_buckets import EXAMPLES
from scripts.client import Error, Table
from scripts.client.printing import FORMATS
from scripts.client.search import Parameters
from scripts.client.tables import Cell
from scripts.command_line.commands import query_corrections
from scripts.command_line.commands.count import cell, notify_about_values
from scripts.command_line.commands.display_time_zone import local_zone
from scripts.command_line.commands.query_command_base import SearchCommand, SearchProgress, notify_about_query, query
from scripts.command_line.commands.shared_options import Terminal, read_topics_option
from scripts.shared import output, safe_csv
from scripts.shared.shown_numbers import number_text

WIDEST_COLUMN = 80  # a longer cell is printed whole, but does not widen the other rows


class _TableCommand(SearchCommand):
    def format_epilog(self, _context: click.Context, formatter: click.HelpFormatter) -> None:
        from common.query.editor import language_reference  # noqa: PLC0415 (every command would start 50 ms later)

        for sentence in language_reference.overview().splitlines():
            formatter.write_paragraph()
            formatter.write_text(sentence)


@click.command("query", cls=_TableCommand)
@click.option("--step", metavar="LENGTH", help=f"Also group by time, in steps such as 100ms, {EXAMPLES}.")
@click.option("--tz", metavar="ZONE", help="Time zone of the steps, such as Europe/Berlin; by default the local one.")
@click.option("--from", "--since", "since", metavar="TIME", help="Start time, such as 1h (ago), 14:30 or 2026-11-24.")
@click.option("--to", "--until", "until", metavar="TIME", help="Only messages before this time.")
@read_topics_option
@click.option("-o", "--output", "form", type=click.Choice([*FORMATS, "csv"]), help="Output format.")
@click.pass_obj
def table(terminal: Terminal, /, search: Parameters, form: str | None, tz: str | None, **given: str | None) -> None:
    """Compute a table from the messages that match QUERY.

    \b
    Whose error rate is the highest?
      '@service=api | stats count() as n, count() if (level>=error) as errors
       by customer | math errors / n as rate | where n>100 | sort rate desc
       | limit 10'
    """  # noqa: D301 (click keeps the lines after a backspace)
    tz = tz or local_zone()
    with SearchProgress():
        document = terminal.client().find_table({**search, **query((), tz=tz, **given)})
    result = Table.of(document)
    if not (result.messages and result.rows):
        # This raises an exception if a corrected query is to run in place of this one, and otherwise returns.
        query_corrections.run_instead(result.suggestion, result.hint)

    # Without a chosen format, a terminal gets aligned columns, and a pipe gets tab-separated exact values.
    match form or terminal.form:
        case "json":
            output.record(document, "json")
        case "ndjson":
            encode = json.JSONEncoder(ensure_ascii=sys.stdout.isatty()).encode
            sys.stdout.writelines(encode(row) + "\n" for row in result)
        case "csv":
            safe_csv.write_csv(sys.stdout, result.columns, result.rows)
        case _ if sys.stdout.isatty():
            sys.stdout.writelines(_aligned_lines(result, _precisions(terminal, search, result)))
        case _:
            sys.stdout.write("\t".join(map(cell, result.columns)) + "\n")
            sys.stdout.writelines("\t".join(map(_exact, row)) + "\n" for row in result.rows)
    sys.stdout.flush()
    notify_about_query(result.hint, result.unmatched, result.suggestion)
    notify_about_values(result.skipped, result.approximate)


def _precisions(terminal: Terminal, search: Parameters, result: Table) -> dict[str, str]:
    """Ask the server for the precision of each column, by name. A table without decimals needs no such request."""
    queries = search.get("q")
    has_decimals = any(isinstance(value, float) for row in result.rows for value in row)
    if not (queries and has_decimals):
        return {}
    try:
        outline = terminal.client().find_outline(queries if isinstance(queries, str) else queries[-1])
    except Error:  # The table is complete, so it is printed unrounded. A long query may not fit into a URL.
        return {}
    columns = outline["table"]["columns"] if outline["table"] else []
    return {column["name"]: column["precision"] for column in columns if "precision" in column}


def _aligned_lines(result: Table, precisions: Mapping[str, str]) -> Iterator[str]:
    """Return the table as lines with aligned columns: texts to the left, and numbers to the right.

    This does not use the library rich, which would take minutes for a million rows. `cell_len` is a text's width on the
    screen, which differs from its length for wide characters.
    """
    columns = []
    for index, name in enumerate(result.columns):
        precision = precisions.get(name, "exact")
        texts = [cell(name), *(_shown(row[index], precision) for row in result.rows)]
        width = min(max(map(cell_len, texts)), WIDEST_COLUMN)
        has_texts = any(isinstance(row[index], str) for row in result.rows)
        justify = str.ljust if has_texts else str.rjust

        # `justify` counts characters, so correct the width for those that take two cells on the screen, or none.
        columns.append([justify(text, width + len(text) - cell_len(text)) for text in texts])
    return ("  ".join(row).rstrip() + "\n" for row in zip(*columns, strict=True))


def _shown(value: Cell, precision: str) -> str:
    if isinstance(value, float):
        return number_text(value, precision)
    return _exact(value) or "(none)"


def _exact(value: Cell) -> str:
    return "" if value is None else cell(str(value))
