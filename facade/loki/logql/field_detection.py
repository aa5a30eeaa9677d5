"""Describes the labels of streams and the fields in lines, for Loki's `detected_labels` and `detected_fields`.

Grafana uses these to suggest filters.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, NamedTuple

from common.query.loki import parsers
from common.query.loki.logql_syntax_tree import FieldParser
from common.query.loki.run_pipeline_on_line import ERROR_LABELS, LabelledLine
from common.query.values import number_and_unit_parsing
from common.query.values.text_normalisation import EXTRACTED
from facade.greenlet_scheduler import connection_closed
from facade.loki.logql.fetch_log_lines import LABEL_BYTES
from facade.loki.logql.node_access import LogSource
from facade.loki.logql.pipeline import StoredLine
from facade.regex_thread import offloaded

FieldType = Literal["string", "int", "float", "boolean", "duration", "bytes"]

_LOCATION_LABELS = (
    "cluster",
    "instance",
    "namespace",
    "pod",
)  # labels that are useful even if their values are numbers
_UUID = re.compile("[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}")
_INTEGER = re.compile("[-+]?[0-9]{1,19}")
_BOOLEANS = ("true", "True", "TRUE", "t", "T", "false", "False", "FALSE", "f", "F")


@dataclass
class DetectedField:
    """What a sample of lines shows of a field.

    Attributes:
        values: in the order of the lines.
        parsers: the stages that give the field; none for structured metadata.
        json_path: the keys that lead to it in a JSON line.
    """

    values: dict[str, None] = field(default_factory=dict)
    parsers: set[str] = field(default_factory=set)
    json_path: tuple[str, ...] = ()

    @property
    def type(self) -> FieldType:
        """The type that all values have, apart from an empty one."""
        types = {_type_of(value) for value in self.values if value}
        if types == {"int", "float"}:
            return "float"
        return types.pop() if len(types) == 1 else "string"


def label_cardinalities(streams: Iterable[Mapping[str, str]]) -> dict[str, int]:
    """The number of values of each label, ascending by name. As in Loki, labels that hold only ids are left out."""
    values = defaultdict[str, set[str]](set)
    for stream in streams:
        for name, value in stream.items():
            values[name].add(value)

    # Ids are numbers or UUIDs. A label such as `pod` or `instance` is useful even with those, so it is always kept.
    return {
        name: len(values[name]) for name in sorted(values) if name in _LOCATION_LABELS or not _are_ids(values[name])
    }


def fields(source: LogSource, lines: Iterable[LabelledLine]) -> dict[str, DetectedField]:
    """Collect the fields of some lines by name, with their values and the parsers that would extract them.

    They include structured metadata, the labels that the query's pipeline made, and those that `json` or `logfmt`
    would.
    """
    detected = defaultdict[str, DetectedField](DetectedField)
    for line in source.paced(lines):
        # Parsing a long line takes a while, so it may run in another thread.
        line_fields = offloaded(
            source.scheduler, len(line.text), partial(_fields_of_line, line), connection_closed.get()
        )
        for name, value, parser, json_path in source.paced(line_fields):
            entry = detected[name]
            # `values` is a dict that serves as an ordered set.
            if value not in entry.values:
                source.memory.add(LABEL_BYTES + len(name) + len(value))
                entry.values[value] = None
            if parser:
                entry.parsers.add(parser)
            entry.json_path = entry.json_path or json_path
    return dict(detected)


class _FoundField(NamedTuple):
    name: str
    value: str
    parser: str = ""
    json_path: tuple[str, ...] = ()


def _fields_of_line(line: LabelledLine) -> list[_FoundField]:
    """Return the fields that Grafana may offer as filters for one line: its labels, and those in its text.

    The labels of its stream are left out, and so are those that report a parser's error.
    """
    # Take the labels that the query's parsers have added, and the structured metadata, which is not in the stream.
    line_fields = [
        _FoundField(name, value)
        for name, value in line.labels.items()
        if (name in line.parsed or name not in line.stream) and name not in ERROR_LABELS
    ]
    if isinstance(line, StoredLine):  # It did not come through Loki's API, so all its fields are labels already.
        return line_fields

    return line_fields + _fields_in_text(line)


def _fields_in_text(line: LabelledLine) -> list[_FoundField]:
    """Return the fields that LogQL's `| json` would extract from a line, or `| logfmt` if it is not valid JSON."""
    members, json_error = parsers.parse_json(line.text)
    if json_error:
        parser = FieldParser("logfmt")
        json_paths = {}
    else:
        parser = FieldParser("json")
        # Map each label name to its JSON path, as in `{"user_id": ("user", "id")}`. The order is reversed, so that the
        # first member wins if two paths give the same name.
        json_paths = {parsers.name_of_path(member.path): member.path for member in reversed(members)}

    # Run that parser on a copy of the line without its parsed labels, to see which ones it would add.
    sent_labels = {name: value for name, value in line.labels.items() if name not in line.parsed}
    reparsed = LabelledLine(line.text, sent_labels, {})
    reparsed.apply(parser)

    line_fields = []
    for name, value in reparsed.labels.items():
        if name in reparsed.parsed and name not in ERROR_LABELS:
            # A parsed name that collides with an existing label has the suffix EXTRACTED.
            json_path = json_paths.get(name) or json_paths.get(name.removesuffix(EXTRACTED), ())
            line_fields.append(_FoundField(name, value, parser.kind, json_path))
    return line_fields


def _are_ids(values: Collection[str]) -> bool:
    if all(value in ("0", "1") for value in values):  # a flag
        return False
    return all(number_and_unit_parsing.number(value) is not None or _UUID.fullmatch(value) for value in values)


def _type_of(value: str) -> FieldType:
    """Return the first of Loki's field types that a value can be parsed as, or "string"."""
    if _INTEGER.fullmatch(value) and -(2**63) <= int(value) < 2**63:
        return "int"
    if number_and_unit_parsing.number(value) is not None:
        return "float"
    if value in _BOOLEANS:
        return "boolean"
    if number_and_unit_parsing.seconds(value) is not None:
        return "duration"
    return "string" if number_and_unit_parsing.size(value) is None else "bytes"
