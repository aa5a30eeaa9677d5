"""`threefold send --dry-run` shows what a server would store, mask, drop or reject, and sends nothing.

It runs the server's own ingest pipeline in this process, with the settings of a configuration file.
"""

import os
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import click

from common import config
from common.errors import RequestError
from common.formats.lines.catalog import FormatCatalog
from common.query.syntax.ingestion_drop_queries import parse_drop
from common.topics import shown_name, stored_name
from facade.ingest.local import FormatChoice, FormatReport, MemberNames, RecordPreview
from scripts.client.log_record_json import KEY, MSG, TIME
from scripts.client.printing import Format
from scripts.command_line.commands.send_parse import format_choice
from scripts.shared import output

OUTCOMES = ("stored", "masked", "dropped", "rejected")  # a masked record is stored, too
SUGGESTIONS = 3


class DryRun:
    """Takes the place of a client, and sends nothing.

    Args:
        topic: the name of the topic whose settings apply.
        drop: further drop queries.

    Raises:
        ConfigError, click.UsageError: the configuration, the topic or a query is not valid.
    """

    def __init__(self, topic: str, drop: Sequence[str]) -> None:
        # Load the configuration, and validate the topic and the drop queries against it.
        path = config.expanded(os.environ.get(config.CONFIG_FILE) or config.default_path(os.environ))
        settings = config.load(path, os.environ)
        self._file, self._topic = config.readable(path, os.environ), stored_name(topic)
        if self._topic not in settings.all_topics:
            raise click.UsageError(f"{self._file} has no [topics.{topic}]; choose another file with --config FILE")
        try:
            conditions = tuple(parse_drop(query, has_topics=bool(settings.topics)) for query in drop)
        except RequestError as error:
            raise click.UsageError(f"--drop: {error}") from error
        self._has_filters = bool(drop) or self._topic in settings.filters

        self._preview = RecordPreview(settings, self._topic, conditions)
        self._counts = Counter[str]()
        self._catalog = FormatCatalog(settings.formats, detects=settings.storage.detect_formats)
        self._formats: FormatReport | None = None

    def choose_formats(self, name: str | None, fields: Mapping[str, str]) -> FormatChoice:
        """Return the line formats that `--format` and `--field` select.

        Later results then name their record's format.
        """
        choice = format_choice(self._catalog, name, fields)
        self._formats = FormatReport(choice)
        return choice

    def store(
        self, lines: Iterable[bytes], *, are_records: bool = False, **_retries: object
    ) -> Iterator[dict[str, Any]]:
        """Yield a result for each JSON line, like `Client.store`, but store nothing."""
        member_names = MemberNames(MSG, TIME, KEY) if are_records else None
        return (self._preview.result(line, member_names) for line in lines)

    def print(self, results: Iterable[dict[str, Any]], form: Format) -> None:
        """Print each record with its outcome. Then print the totals, and advice about the configuration, on stderr."""
        output.outcomes(map(self._counted, results), form)
        stored, masked, dropped, rejected = (self._counts[outcome] for outcome in OUTCOMES)
        summary = f"{stored + masked} stored ({masked} of them masked), {dropped} dropped, {rejected} rejected"
        click.echo(f"dry run, nothing is sent: {summary}", err=True)
        what = "has these settings for" if self._has_filters else "drops and masks nothing in"
        click.echo(f"note: {self._file} {what} the topic {shown_name(self._topic)}", err=True)

        for name, count in self._preview.spared.items():
            advice = f"name it with --format {name}, or list your services in a table [formats.{name}]"
            click.echo(f"note: {count} more would be dropped by the fields of the format {name}; {advice}", err=True)
        for note in _format_notes(self._formats) if self._formats else ():
            click.echo(f"note: {note}", err=True)

    def _counted(self, result: dict[str, Any]) -> dict[str, Any]:
        """Count a result's outcome, and return the result as it is printed: without an id, and with its line format."""
        # The result of an invalid record has no outcome of its own.
        result = {"outcome": "rejected"} | result
        result.pop("id", None)  # no message will have it
        self._counts[result["outcome"]] += 1
        if self._formats and "msg" in result:
            result |= self._formats.explain(result["msg"], result.get("fields", {}))
        return result


def _format_notes(report: FormatReport) -> Iterator[str]:
    """Yield the closing summary: the number of records by format, and the formats that are worth trying."""
    if report.used:
        yield "records by format: " + ", ".join(f"{name} {count}" for name, count in report.used.most_common())
    for name, count in report.fitting.most_common(SUGGESTIONS):
        yield f"try --format {name}, which fits {count} of {report.tried} records that no description has read"
