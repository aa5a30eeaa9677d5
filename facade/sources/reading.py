"""The dry run on single texts: how they are read, and which formats fit them. `send --dry-run` uses it too."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from common.formats.lines.builtin.access import access_line
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.description import FORMAT_FIELD
from common.formats.lines.matching import CompiledFormat
from common.formats.timestamps import Timestamps
from common.formats.wrappers import PLAIN, layers, unwrapped
from common.query.levels import level_of
from facade.ingest.jsontext import json_in
from facade.ingest.parsing.choice import FormatChoice
from facade.ingest.parsing.lines import LineReader
from facade.ingest.records import LogRecord
from facade.ingest.turns import checkpoint

PLAIN_TEXT = "auto"  # stands for plain text, and for the text that remains of JSON or CSV


class LineReading(NamedTuple):
    """What ingestion finds in a text. `level` is "" if it finds none."""

    format: str
    level: str
    has_time: bool
    fields: Mapping[str, Any]


def read_text(text: str, source_fields: Mapping[str, Any], formats: FormatChoice) -> LineReading:
    """Read a text as ingestion does, given the fields that name its service, its file and its image."""
    checkpoint()
    record = LineReader(formats=formats).read(LogRecord(text, {}, shared=source_fields))
    fields = record.fields
    return LineReading(format_name(text, fields), level_of(record.text, fields), bool(record.time), fields)


def format_name(text: str, fields: Mapping[str, Any]) -> str:
    """The line format that has read a record, or else its syntax, such as `logfmt`."""
    if name := fields.get(FORMAT_FIELD):
        return str(name)
    innermost = layers(text, json_in, skips_colours=True)[-1]
    if innermost.syntax is not PLAIN:
        return innermost.syntax.name.lower()
    return "access" if access_line(innermost.source.partition("\n")[0]) else PLAIN_TEXT


def fitting_formats(catalog: FormatCatalog, text: str) -> Iterator[CompiledFormat]:
    """The configured and built-in formats whose patterns fit a text, or the message inside it."""
    forms = dict.fromkeys((text, unwrapped(text)[0]))
    timestamps = Timestamps()
    for line_format in map(catalog.named, {**catalog.configured, **builtins()}):
        checkpoint()
        if any(line_format.fit(form, timestamps) for form in forms):
            yield line_format
