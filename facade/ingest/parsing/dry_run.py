"""Parses single texts without storing them, to show how they are read and what another line format would add.

`threefold sources`, `send --dry-run` and the collector's notices all use this, so that they give the same advice.
"""

from collections.abc import Container, Iterator, Mapping
from typing import Any, NamedTuple

from common.formats.lines.builtin.access import access_line
from common.formats.lines.catalog import FormatCatalog, builtins
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.timestamps import Timestamps
from common.formats.unwrap_inner_message import PLAIN, layers, unwrapped
from common.query.levels.log_levels import level_of
from common.query.values.text_normalisation import NOTES
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import LogRecord

PLAIN_TEXT = "auto"  # stands for plain text, and for the text that remains of JSON or CSV
FIELDS_PER_LEVEL = 5  # A level or a time is worth as much as so many fields.


class LineReading(NamedTuple):
    """What ingestion finds in a text. `level` is "" if it finds none, and `time_ns` is 0."""

    format: str
    level: str
    time_ns: int
    fields: Mapping[str, Any]

    @property
    def has_time(self) -> bool:
        return self.time_ns > 0

    def gain(self, known_fields: Container[str], *, has_level: bool, has_time: bool) -> "Gain":
        """Compare this result with a record that has `known_fields`, and return what this one would add to it."""
        # Our own fields (NOTES and FORMAT_FIELD) tell the user nothing new, and the level is reported separately.
        added = (name for name in self.fields if name not in known_fields and name not in NOTES)
        return Gain(
            level=bool(self.level) and not has_level,
            time=self.has_time and not has_time,
            fields=[name for name in added if name not in (FORMAT_FIELD, "level")],
            states_level="level" in self.fields,
        )


class Gain(NamedTuple):
    """What a format extracts from a line beyond what its record has: a level, a time, and the names of fields.

    `states_level` says that the format finds a level, even if the record already has one.
    """

    level: bool
    time: bool
    fields: list[str]
    states_level: bool

    @property
    def score(self) -> int:
        """0 if the format adds nothing."""
        return FIELDS_PER_LEVEL * (self.level + self.time) + len(self.fields)

    @property
    def identifies_format(self) -> bool:
        """True if it shows the format to be the right one. A single field, such as an address, is in many logs."""
        return self.score > 1 or (self.score == 1 and self.states_level)


def read_text(text: str, source_fields: Mapping[str, Any], formats: FormatChoice) -> LineReading:
    """Read a text as ingestion does, given the fields that name its service, its file and its image."""
    checkpoint()
    record = LineReader(formats=formats).read(LogRecord(text, {}, shared=source_fields))
    fields = record.fields
    return LineReading(format_name(text, fields), level_of(record.text, fields), max(ns_of(record.time), 0), fields)


def format_name(text: str, fields: Mapping[str, Any]) -> str:
    """Return the name of the line format that parsed a record, or else of its syntax, such as `logfmt`."""
    if name := fields.get(FORMAT_FIELD):
        return str(name)
    innermost = layers(text, json_in, skips_colours=True)[-1]
    if innermost.syntax is not PLAIN:
        return innermost.syntax.name.lower()
    return "access" if access_line(innermost.source.partition("\n")[0]) else PLAIN_TEXT


def fitting_formats(catalog: FormatCatalog, text: str) -> Iterator[CompiledFormat]:
    """Yield the configured and built-in formats whose pattern matches a text, or the message wrapped in it."""
    forms = dict.fromkeys((text, unwrapped(text)[0]))
    timestamps = Timestamps()
    for line_format in map(catalog.named, {**catalog.configured, **builtins()}):
        checkpoint()
        if any(line_format.fit(form, timestamps) for form in forms):
            yield line_format
