"""Derives from one parsed line, the *model*, a *plan* for cutting the fields out of similar lines by offset.

Similar lines have the same *normalised text*: they differ only in their digits and hexadecimal ids, like `took=12ms`
and `took=47ms`. The grammars of prefixes and pairs treat all digits alike, so each value has the same offsets in all
such lines. A plan must give the same result as `LineReader`, so it covers every other way in which digits matter:

- A format's regular expression may tell them apart. It then becomes a *check*, which runs on each line and must find
  its groups at the same offsets.
- Some values decide more than their own field: a level, a host, a program, a name, or a value whose name occurs twice.
  They are *pinned*: the plan applies only to lines that have the model's text there.
- Any other value is *copied*. It must be a number if and only if the model's value is; `007` is not, and `123` is.
- The time is parsed in each line.

A line gets no plan if it has further layers, or if its result may depend on earlier lines or on the level in its text.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from common.formats import crash_reports
from common.formats.ansi_colours import ESCAPE
from common.formats.key_value_pairs import typed
from common.formats.line_joiner import DatedHeader, dated_header
from common.formats.line_prefixes import PREFIX, is_unmistakable, may_lack_colon
from common.formats.lines.builtin import access, iis
from common.formats.lines.catalog import has_member_marker
from common.formats.lines.compile_and_parse import CompiledFormat, FitOffsets, LineFit, LineSearch, first_fit
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.timestamps import Timestamps, starts_with_timestamp
from common.formats.unwrap_inner_message import PLAIN, layers
from common.query.levels.log_level_from_fields import is_read
from common.query.values.text_normalisation import EXTRACTED
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing import add_extracted_fields, systemd_unit_failures
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.record_text_parser import LineReader, SlicedLine
from facade.ingest.parsing.trailing_key_value_pairs import has_special_meaning, pairs_in
from facade.ingest.record_types import Dated, LogRecord

ID_FILLER = b"\xff"  # replaces the characters of an id in a normalised text; lines with a plan are ASCII
LONGEST_NAME = 64  # A longer name of a pair may be only the end of a word.

Span = tuple[int, int]

_VARIABLE = re.compile(b"[0%b]|[aA](?=%b)" % (ID_FILLER, ID_FILLER))  # in a normalised text
_NAME_OF_PAIR = re.compile(r"(?<![\w./#@-])[\w./#@-]++=")
_NUMERAL = re.compile(r"-?\d+(?:\.\d+)?")
_PLAIN_VALUE = re.compile(r"""(?!["'\[{]|[\d.:]++, )[^ ]*+""")  # Any other value of a pair may have blanks.
_RENAMED = re.compile(rf"(?:{EXTRACTED}|_\d+)$")  # Another field may get such a name after a conflict.
_NAMES_IN_PREFIX = ("host", "program", "title", "process", "container")


class _CopiedField(NamedTuple):
    """A field whose value is copied from the same offsets of each line.

    `stored_as` is the type of the model's field. `typed_as` is the type that `typed` must give each line's text, or
    None if that text cannot be a number.
    """

    name: str
    offsets: slice
    stored_as: type
    typed_as: type | None


@dataclass(frozen=True, slots=True)
class LinePlan:
    """Instructions for reading the lines that have the same normalised text and pinned texts as a model.

    Attributes:
        fields, fit: the model's fields, and the match of its line format.
        values, time: the offsets of the format's values, and of the parts of its time.
        host: the host in an unmistakable prefix, or "".
        header: how these lines begin an entry, if that is certain.
    """

    pins: tuple[Span, ...]
    checks: list[LineSearch]
    copied: list[_CopiedField]
    fields: dict[str, Any]
    fit: LineFit | None
    values: Mapping[str, slice]
    time: list[slice]
    host: str
    header: DatedHeader | None

    def apply(self, line: str, timestamps: Timestamps) -> SlicedLine | None:
        """Cut the fields and the time out of a line. Return None if a check fails, so that it must be parsed.

        The *model* is the line that this plan was made from. `line` differs from it only in digits and hexadecimal ids,
        so its values stand at the same offsets.
        """
        # Each check is a regular expression that must find its groups at the same offsets as in the model.
        for search, start, groups in self.checks:
            if search.plain_groups_in(line[start:].encode()) != groups:
                return None

        # Start from the model's fields, and replace those whose text varies. A value that may be a number must have the
        # same type as in the model: `123` is a number, but `007` is not. `typed_as` is None if it cannot be one.
        fields = self.fields.copy()
        for name, offsets, stored_as, typed_as in self.copied:
            text = line[offsets]
            if typed_as is None:
                fields[name] = text
                continue
            value = typed(name, text)
            if type(value) is not typed_as:
                return None
            fields[name] = text if stored_as is str else value

        # Parse the time, whose parts may stand in several places of the line.
        fit = self.fit
        time_ns = None
        if fit and self.time:
            time_ns = fit.format.timestamps(timestamps).of_value(" ".join(map(line.__getitem__, self.time)))
            if not time_ns:
                return None
            if fit.has_prefix and starts_with_timestamp(line):  # The time of the prefix stands.
                time_ns = None

        # Recognising the failure of a unit needs this line's own values, not those of the model.
        failure_fit = None
        if fit and fit.format.name in systemd_unit_failures.FORMATS:
            failure_fit = fit._replace(values={name: line[offsets] for name, offsets in self.values.items()})
        return SlicedLine(fields, time_ns, self.host, failure_fit, self.header)


class _ModelReader(LineReader):
    def _add_unit_failure_fields(self, record: LogRecord, fit: LineFit) -> None:
        """Do nothing. This step depends on earlier lines, so `LineReader` does it for each sliced line."""


class Planner:
    """Makes the plans for one file. `shared` are its fields, and the other arguments are as for `LineReader`."""

    def __init__(
        self,
        timestamps: Timestamps,
        most_fields: int,
        defaults: Mapping[str, Any],
        formats: FormatChoice,
        shared: Mapping[str, Any],
    ) -> None:
        self._reader = _ModelReader(timestamps, most_fields=most_fields, defaults=defaults, formats=formats)
        self._timestamps = timestamps
        self._formats = formats
        self._shared = shared
        self._outer_names = {name for name, _ in (*leaves_of(defaults), *leaves_of(shared))}

    def plan(self, line: str, normalised: bytes) -> LinePlan | None:
        """Parse a *model* line in full, and return the plan for cutting the fields out of similar lines, or None.

        Similar lines have the same `normalised` text: the line with 0 for each digit and a filler for each hexadecimal
        id. A value that varies among them is either *copied* from its offsets in each line, or *pinned*, which
        restricts the plan to lines with the model's text there. None means that all such lines must be parsed.
        """
        # Only plain text can have a plan.
        layer, *_ = layers(line, json_in)
        if layer.syntax is not PLAIN or layer.source.lstrip().startswith("{") or not _is_plain(line):
            return None
        if crash_reports.has_marker(line):  # Whether its level is raised depends on each line's text.
            return None

        # Find the offsets of the captured values in each format that may be tried on this line: those whose telltale
        # substring it has, and those that the source's name suggests.
        catalog = self._formats.catalog
        detected = self._formats.detected_for(line)
        offsets_by_format: dict[CompiledFormat, FitOffsets] = {}
        for line_format in dict.fromkeys((*map(catalog.automatic, catalog.marked(line)), *detected)):
            offsets = line_format.offsets_in(line, self._timestamps)
            if not offsets:
                return None
            offsets_by_format[line_format] = offsets
        fit = first_fit(offsets_by_format, line, self._timestamps)
        offsets = offsets_by_format[fit.format] if fit else FitOffsets([], {}, [])

        # Read the model in full. Plans apply only to records that already have a guessed time, so any time will do.
        record = LogRecord(line, {}, time=1, shared=self._shared, dated=Dated.GUESSED)
        fields = dict(self._reader.read(record).fields)

        # Give up if the reader has used another format, or if a format is recognised by the fields' names or has JSON.
        is_as_expected = fields.get(FORMAT_FIELD) == (fit.format.name if fit else None)
        if not is_as_expected or has_member_marker(fields.keys()) or "json" in offsets.values:
            return None

        # Decide for each value with digits whether it is pinned or copied.
        pair_names = {
            *pairs_in(line),
            *pairs_in(layer.source),
            *(add_extracted_fields.inner_fields(fit) if fit else ()),
        }
        variable_parts = _VariableParts(line, normalised, fields, self._outer_names | layer.prefix.keys())
        if not variable_parts.add_pairs(pair_names, offsets) or (
            fit and not variable_parts.add_groups(fit, offsets, pair_names)
        ):
            return None

        # A format's search must be repeated for each line only if the digits or ids could change its result.
        searches = [search for format_offsets in offsets_by_format.values() for search in format_offsets.searches]
        is_confirmed = fit and catalog.is_confirmed(fit.format.name)
        return LinePlan(
            pins=tuple(sorted(variable_parts.pins)),
            checks=[check for check in searches if ID_FILLER in normalised or check.search.tells_digits_apart],
            copied=variable_parts.copied,
            fields=fields,
            fit=fit,
            values=offsets.values,
            time=offsets.time,
            host=layer.prefix.get("host", "") if is_unmistakable(line) else "",
            header=None if is_confirmed else dated_header(line, detected, fit, self._timestamps),
        )


class _VariableParts:
    """Decides which variable parts of a model line are pinned, and which are copied."""

    def __init__(self, line: str, normalised: bytes, fields: Mapping[str, Any], outer_names: set[str]) -> None:
        """Start with the parts that are always pinned: the names in the prefix, such as the host, and those of pairs.

        A part is *pinned* if other lines must have the model's exact text there, because it decides more than one
        field's value. Other varying parts are *copied* from each line. `outer_names` are the fields that the record has
        from elsewhere.
        """
        self._line = line
        self._normalised = normalised
        self._fields = fields
        self._outer_names = outer_names
        self.pins = set[Span]()
        self.copied = list[_CopiedField]()
        if prefix := PREFIX.match(line):
            for name in filter(prefix.group, _NAMES_IN_PREFIX):
                self._pin(*prefix.span(name))
        for match in _NAME_OF_PAIR.finditer(line):
            self._pin(*match.span())

    def add_groups(self, fit: LineFit, offsets: FitOffsets, pair_names: set[str]) -> bool:
        """Pin or copy each value that the line format has captured. Return False if the line cannot have a plan.

        A *copied* value is cut out of each similar line. A *pinned* one must be the same as in the model line, because
        it decides more than its own field: it gives the level, or a `name=value` pair in `pair_names` has the same
        name.
        """
        line_format = fit.format
        level_names = (line_format.description.level_field, "status" if line_format.reads_status else "")
        named = add_extracted_fields.typed_fields(fit.values)
        for name, group in offsets.values.items():
            # `is_read` is true for the other names from which a level may be derived, such as `severity`.
            if name != "level" and is_read(name):
                return False
            needs_pin = name in level_names or name in pair_names
            if not needs_pin and name in named:
                needs_pin = not self._try_plan_field(name, group.start, group.stop)
            if needs_pin:
                self._pin(group.start, group.stop)
        return True

    def add_pairs(self, names: Iterable[str], offsets: FitOffsets) -> bool:
        """Pin or copy the value of each `name=value` pair. Return False if the line cannot have a plan.

        A *copied* value is cut out of each similar line, whereas a *pinned* one must be the same as in the model line.
        The parser of pairs gives no offsets, so they are found by searching for `name=`.
        """
        line = self._line
        group_starts = {group.start for group in offsets.values.values()}
        value_starts = [match.end() for match in _NAME_OF_PAIR.finditer(line)]
        for name in names:
            # Find the values that follow `name=`, ignoring longer names that merely end with this one.
            label = f"{name}="
            starts = [start for start in value_starts if line.endswith(label, 0, start)]
            starts = [start for start in starts if _may_begin_name(line, start - len(label), group_starts)]

            # Give up if the pair is not found, if it may give the level (`is_read`), or if its name may be truncated.
            if not starts or is_read(name) or len(name) > LONGEST_NAME:
                return False

            # Copy a value that occurs once, if possible. Otherwise pin each occurrence.
            if len(starts) == 1 and name not in offsets.values and self._try_plan_pair(name, starts[0]):
                continue
            for start in starts:
                value = _PLAIN_VALUE.match(line, start)
                self._pin(start, value.end() if value else len(line))
        return True

    def _try_plan_pair(self, name: str, start: int) -> bool:
        """Locate the value of a `name=value` pair, so that similar lines can take it from the same offsets.

        `start` is the position after `name=` in the model line. Return False if the value cannot be taken that way, as
        when a string may have escapes.
        """
        value = self._fields.get(name)
        if type(value) is str:
            # Skip an opening quote. A string is as long as its text in the line, unless it has escapes.
            if self._line.startswith(('"', "'"), start):
                start += 1
            has_escapes = "\\" in self._line
            return not has_escapes and self._try_plan_field(name, start, start + len(value))

        # Any other value can be copied only if it is a number.
        numeral = _NUMERAL.match(self._line, start)
        return numeral is not None and self._try_plan_field(name, numeral.start(), numeral.end())

    def _try_plan_field(self, name: str, start: int, end: int) -> bool:
        """Record that similar lines have the field `name` at `line[start:end]`. Return False if that is unsafe.

        It is unsafe if the name has a special meaning or may collide with another field, or if the value that was
        parsed from the model line differs from that text. A value without digits or ids is the same in all similar
        lines, so it gives True without being recorded.
        """
        if name in self._outer_names or has_special_meaning(name) or _RENAMED.search(name):
            return False
        text = self._line[start:end]
        parsed_value = self._fields.get(name)
        typed_text = typed(name, text)  # `47` becomes a number, but `007` stays a string.
        if repr(parsed_value) not in (repr(text), repr(typed_text)):  # Without `repr`, 1 would equal 1.0 and True.
            return False
        if not self._has_digits_or_id(start, end):
            return True

        # If other lines may have a number here, they must check that they get the same type as the model. Even a
        # hexadecimal id can happen to have only digits. ID_FILLER marks an id from its second character on, so look
        # one character past the end.
        has_id = ID_FILLER in self._normalised[start : end + 1]
        may_be_number = has_id or _NUMERAL.fullmatch(text)
        typed_as = type(typed_text) if may_be_number else None
        # The two types differ if the parser has kept a numeral as a string, as in n="47".
        self.copied.append(_CopiedField(name, slice(start, end), stored_as=type(parsed_value), typed_as=typed_as))
        return True

    def _pin(self, start: int, end: int) -> None:
        if self._has_digits_or_id(start, end):
            self.pins.add((start, end))

    def _has_digits_or_id(self, start: int, end: int) -> bool:
        """Check whether this range of the model line may differ in similar lines."""
        # In the normalised text, ID_FILLER replaces an id from its second character on. So search past `end`, to
        # recognise an id that begins at the last character of the range.
        variable = _VARIABLE.search(self._normalised, start)
        return bool(variable and variable.start() < end)


def _is_plain(line: str) -> bool:
    """False if a line may have colours, a priority of syslog, a prefix that depends on known hosts, or a request."""
    if not line[:1].strip() or line.startswith(("<", iis.HEADER)) or may_lack_colon(line):
        return False
    return not any(marker in line for marker in (ESCAPE, access.MARKER, "\r", "\n"))


def _may_begin_name(line: str, index: int, group_starts: set[int]) -> bool:
    return index in group_starts or not line[index - 1 : index].isalpha()
