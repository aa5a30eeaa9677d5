"""Describes the labels of streams and the fields of lines, for editors that suggest filters."""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal

from common.query import quantities
from common.query.loki.line import LabelledLine
from facade.logql.lines import LABEL_BYTES
from facade.logql.source import LogSource

FieldType = Literal["string", "int", "float", "boolean", "duration", "bytes"]

_PLACES = ("cluster", "instance", "namespace", "pod")  # labels that are useful even if their values are numbers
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
        """The type that all values have."""
        types = set(map(_type_of, self.values))
        if types == {"int", "float"}:
            return "float"
        return types.pop() if len(types) == 1 else "string"


def label_cardinalities(streams: Iterable[Mapping[str, str]]) -> dict[str, int]:
    """The number of values of each label, ascending by name. As in Loki, labels that hold only ids are left out."""
    values = defaultdict[str, set[str]](set)
    for stream in streams:
        for name, value in stream.items():
            values[name].add(value)
    return {name: len(values[name]) for name in sorted(values) if name in _PLACES or not _are_ids(values[name])}


def fields(source: LogSource, lines: Iterable[LabelledLine]) -> dict[str, DetectedField]:
    """The structured metadata of some lines, and the labels that their pipeline has made or that a parser would."""
    detected = defaultdict[str, DetectedField](DetectedField)
    for line in source.paced(lines):
        for name, value, parser, json_path in source.paced(_fields_of(line)):
            entry = detected[name]
            if value not in entry.values:
                source.memory.add(LABEL_BYTES + len(value))
                entry.values[value] = None
            if parser:
                entry.parsers.add(parser)
            entry.json_path = entry.json_path or json_path
    return dict(detected)


def _fields_of(line: LabelledLine) -> Iterator[tuple[str, str, str, tuple[str, ...]]]:
    for name, value in line.labels.items():
        if name in line.parsed or name not in line.stream:
            yield name, value, "", ()


def _are_ids(values: Collection[str]) -> bool:
    if all(value in ("0", "1") for value in values):  # a flag
        return False
    return all(quantities.number(value) is not None or _UUID.fullmatch(value) for value in values)


def _type_of(value: str) -> FieldType:
    if _INTEGER.fullmatch(value) and -(2**63) <= int(value) < 2**63:
        return "int"
    if quantities.number(value) is not None:
        return "float"
    if value in _BOOLEANS:
        return "boolean"
    if quantities.seconds(value) is not None:
        return "duration"
    return "string" if quantities.size(value) is None else "bytes"
