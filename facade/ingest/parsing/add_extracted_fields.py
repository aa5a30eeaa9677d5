"""Adds the fields that a line format extracts to a new record.

The rules are in `common.query.records.line_format_to_record`, because queries apply formats to stored lines too.
"""

from collections.abc import Mapping
from typing import Any

from common.formats.lines.compile_and_parse import CompiledFormat, LineFit
from common.formats.lines.format_schema import FORMAT_FIELD
from common.query.records import line_format_to_record as line_fields
from common.query.records.line_format_to_record import named_fields, typed_fields
from common.query.values.text_normalisation import GUESS_END
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.json_decoding import json_in
from facade.ingest.record_types import LogRecord

__all__ = ["correct_level", "inner_fields", "named_fields", "typed_fields", "uncontradicted", "without_guessed_fields"]


def inner_fields(fit: LineFit) -> dict[str, Any]:
    """The fields that a line names itself: in <pairs>, in <json>, and at the end of <msg>."""
    return line_fields.inner_fields(fit, json_in)


def uncontradicted(pairs: dict[str, Any], fit: LineFit) -> dict[str, Any]:
    """The pairs at the end of a line, without those that its format reads otherwise, such as `user=<ann>`."""
    named = typed_fields(fit.values) if pairs else {}
    return {name: value for name, value in pairs.items() if name == "level" or named.get(name, value) == value}


def correct_level(record: LogRecord, line_format: CompiledFormat) -> None:
    """Apply a format that has no pattern to an already parsed record: add its name, and the level that it gives."""
    known = dict(leaves_of(record.shared)) | dict(leaves_of(record.fields))
    added = line_fields.level_correction(line_format, known, has_level="level" in record.fields)
    record.fields = {**record.fields, **added}


def without_guessed_fields(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Leave out the fields that a guessed format has added, which stand from FORMAT_FIELD to GUESS_END."""
    certain = dict(fields)
    if FORMAT_FIELD in fields and GUESS_END in fields:
        names = list(fields)
        for name in names[names.index(FORMAT_FIELD) : names.index(GUESS_END) + 1]:
            del certain[name]
    return certain
