"""Turns what a line format has found into the fields and the level of a record."""

from collections.abc import Mapping
from typing import Any

from common.formats.lines.description import FORMAT_FIELD
from common.formats.lines.matching import CompiledFormat, LineFit
from common.formats.plain import pairs_among_words, typed
from common.query.level_fields import NAMES, may_state, spelling
from common.query.text import EXTRACTED
from facade.ingest.jsontext import json_in
from facade.ingest.members import leaves_of
from facade.ingest.parsing.pairs import pairs_in
from facade.ingest.records import LogRecord

_CONTAINERS = ("msg", "message", "pairs", "json")  # These names give no field themselves, but what they hold does.
_SMALL_NUMBERS = {str(number): number for number in range(-1, 1_000)}  # a shortcut for statuses and most durations


def named_fields(fit: LineFit) -> dict[str, Any]:
    """The fields that a format names, with its level."""
    fields = typed_fields(fit.values)
    if level := _level_in(fit.format, fit.values):
        fields["level"] = level
    return fields


def inner_fields(fit: LineFit) -> dict[str, Any]:
    """The fields that a line names itself: in <pairs>, in <json>, and at the end of <msg>."""
    values = fit.values
    message = values.get("msg") or values.get("message", "")
    fields = pairs_in(message) if "=" in message else {}
    if "pairs" in values:
        for name, value in pairs_among_words(values["pairs"]).items():
            field = typed(name, value[:-1]) if isinstance(value, str) and value.endswith(",") else value
            if field != "":
                fields[name] = field
    if "json" in values and isinstance(members := json_in(values["json"]), dict):
        fields.update(leaves_of(members))
    return fields


def uncontradicted(pairs: dict[str, Any], fit: LineFit) -> dict[str, Any]:
    """The pairs at the end of a line, without those that its format reads otherwise, such as `user=<ann>`."""
    named = typed_fields(fit.values) if pairs else {}
    return {name: value for name, value in pairs.items() if name == "level" or named.get(name, value) == value}


def typed_fields(values: Mapping[str, str]) -> dict[str, Any]:
    """Captured texts as fields. Logs write `-` for no value."""
    return {
        name: _SMALL_NUMBERS[text] if text in _SMALL_NUMBERS else typed(name, text)
        for name, text in values.items()
        if text != "-" and name not in _CONTAINERS
    }


def correct_level(record: LogRecord, line_format: CompiledFormat) -> None:
    """Note a format without a pattern in a record that was read as usual, and add the level that it gives.

    The original value stays, because the text of JSON or CSV has no copy of it. `levelname` outranks `level`.
    """
    known = dict(leaves_of(record.shared)) | dict(leaves_of(record.fields))
    added: dict[str, Any] = {FORMAT_FIELD: line_format.name}
    if level := _level_in(line_format, known):
        if known.get("levelname", level) != level:
            added["levelname" + EXTRACTED] = known["levelname"]
        is_taken = "levelname" in known or "level" in known or "level" in record.fields
        added["levelname" if is_taken else "level"] = level
    record.fields = {**record.fields, **added}


def _level_in(line_format: CompiledFormat, fields: Mapping[str, Any]) -> str:
    """The level that the keys `levels` and `level_field` give some fields; "" for none."""
    level_field = line_format.description.level_field
    if not level_field and not line_format.description.levels:
        return ""
    names = [level_field] if level_field else [name for name in fields if may_state(name) and not _is_of_carrier(name)]
    if line_format.reads_status:
        names.insert(0, "status")
    for name in filter(fields.__contains__, names):
        if level := line_format.level_for(fields[name]):
            return level
    return NAMES.get(spelling(str(fields.get(level_field, ""))[:40]), "")


def _is_of_carrier(name: str) -> bool:
    """True for the levels of syslog, the journal and OTLP, whose numbers are not those of the program."""
    return name in ("syslog.severity", "PRIORITY", "severity_number")
