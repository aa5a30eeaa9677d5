"""Encodes a simple JSON line from a Loki push without decoding it, by copying its values into a *template*.

Lines with the same *structure*, the text around their values, share a template for their encoded fields:

    line       {"time":"2026-11-24T08:00:00.123Z","msg":"paid","order":{"id":7}}
    structure  {"time":"…","msg":"…","order":{"id":…}}
    template   ,"order.id":%s

That is exact for values that are spelled as fields store them. A line with any other value, such as an array or a
needless escape, has no template. Templates are cached between requests, and all streams share them. The terms *layout*,
*hole*, *clock* and *remainder* are explained in `fields_to_restore_lines`.
"""

import re
from itertools import compress
from typing import Any

from msgspec.json import decode

from common.formats.lossless_values import Numeral, number
from common.formats.unwrap_inner_message import TIME_NAMES, text_name
from common.protocol.log_message import NAME_CHARACTERS
from common.query.loki import rebuild_line_timestamps, restoring_pushed_lines
from common.query.loki.parsers import JsonType
from common.query.loki.rebuild_line_timestamps import Clock
from common.query.loki.restoring_pushed_lines import Hole
from common.query.values.text_normalisation import REMAINDER
from facade.ingest.bulk_json_helpers import Members
from facade.ingest.encoding.fields import by_record
from facade.ingest.json_decoding import regular_object
from facade.ingest.parsing.fast_path_lines import SPECIAL_TIME_NAMES, are_simple, is_simple_text
from facade.ingest.record_types import line_of
from facade.ingest.stream_label_caches import ENTRY_CHARACTERS, BoundedCache
from facade.loki.storing.fields_to_restore_lines import LineStructure, split_line

MOST_VALUES = 64  # limit on the values of a line, and so on the memory of a template
MOST_CLOCKS = 8  # limit on the layouts that a template keeps

_CHARACTERS = r'[^"\\\x00-\x1f]*+'
_STRING = rf'{_CHARACTERS}(?:(?=")|(?:\\["\\nrt]{_CHARACTERS})+(?="))'
_SCALAR = r"(?:-?[1-9][0-9]{0,19}+|0|-0(?=\.))(?:\.[0-9]{1,20}+|)|true|false"
# This splits as `fields_to_restore_lines` does, but is stricter.
_split = re.compile(rf'(": ?+"?+)((?<="){_STRING}|(?<!")(?:{_SCALAR}))').split


class LineTemplate:
    """How the JSON lines with one structure are stored. Raises ValueError if the names of a sample are not simple.

    Attributes:
        names: those of the members and of the fields.
        time_name: the member with the time, or "".
    """

    def __init__(self, structure: LineStructure, sample: Members) -> None:
        """Build the template from the *structure* of a line (the text around its values) and one decoded `sample`.

        For `{"time":"…","msg":"…","id":…}`, value 0 is the time, value 1 is the text, and the template of the remaining
        fields is `,"id":%s`.
        """
        names = structure.names
        time_name = next(filter(sample.__contains__, TIME_NAMES), "")

        # A template is exact only if flattening the sample gives the structure's names, in the same order.
        has_valid_names = all(0 < len(name) <= NAME_CHARACTERS and name[0] != "," for name in names)
        if not has_valid_names or structure.has_fixed_values or names != [*by_record([sample]).rows[0]]:
            raise ValueError("the fields are not those of the line")
        if time_name in SPECIAL_TIME_NAMES or not are_simple(dict.fromkeys(sample)):
            raise ValueError("a member has a special meaning")

        self.time_name = time_name
        self.names = frozenset((*names, *sample))
        self._literals = structure.literals

        # These are indexes into the values of a line.
        self._text = names.index(text_name(sample))
        self._time = names.index(time_name) if time_name else None
        self._status = names.index("status") if type(sample.get("status")) is str else None
        self._are_fields = [index not in (self._text, self._time) for index in range(len(names))]
        in_fields = list(compress(range(len(names)), self._are_fields))
        self._scalars = [index for index in in_fields if structure.json_types[index] is not JsonType.STRING]
        self._has_numeric_time = type(sample.get(time_name)) is not str

        # Build the template of the fields, such as `,"id":%s,"path":"%s"`.
        marker = "\1"  # It stands for a value while % is escaped. JSON never has it unescaped in a name.
        members = "".join(structure.member(index, marker).removesuffix(",") for index in in_fields)
        self._members = members.replace("%", "%%").replace(marker, "%s")
        self._line_parts: dict[Hole | Clock, str] = {}  # a cache for `_line_part`

    def filled(self, values: list[str]) -> tuple[str, str, Any] | None:
        """Fill the template with a line's values, and return its text, its encoded fields and its timestamp.

        Each encoded field stands behind a comma. Return None if a value needs the general code.
        """
        # The values are spelled as in the line, so a text with escapes must be decoded.
        text = values[self._text]
        if "\\" in text:
            text = decode(f'"{text}"')
        if not is_simple_text(text):
            return None

        # A status may state the level, and then needs the general code.
        if self._status is not None and not are_simple({"status": values[self._status]}):
            return None
        for index in self._scalars:
            if "." in values[index] and type(number(values[index])) is Numeral:  # such as 19.90, which needs a note
                return None

        time = None
        if self._time is not None:
            time = decode(values[self._time]) if self._has_numeric_time else values[self._time]

        # The general code would describe these lines differently in their layout, and both must give the same result.
        if time == text or text.endswith("\\n"):
            return None

        # The template takes all values but the text and the time.
        return text, self._members % tuple(compress(values, self._are_fields)), time

    def notes_end(self, values: list[str], time_ns: int, clock: Clock | None) -> str:
        """Return the end of a record's encoded fields: the rest of its layout, any remainder, and the closing brace.

        The *layout* is the hidden field from which the pushed line is restored. It has a *hole* for each of the line's
        `values`, which says where that value is stored. The hole of the timestamp is a *clock* if it can be spelled
        from `time_ns`, the record's time. Whatever the clock cannot restore is stored in a second hidden field, the
        *remainder*.

        `clock` is a clock that restores the whole timestamp, if the caller already knows one.
        """
        hole = clock or Hole.REMAINDER
        rest = ""
        if not clock and self._time is not None:
            # If no clock fits, the whole timestamp becomes the remainder.
            hole, rest = rebuild_line_timestamps.find(values[self._time], time_ns) or (hole, values[self._time])
        line_part = self._line_parts.get(hole) or self._line_part(hole)
        return f'{line_part}","{REMAINDER}":"{rest}"}}' if rest else f'{line_part}"}}'  # a time needs no escapes

    def _line_part(self, time_hole: Hole | Clock) -> str:
        """Build and cache the line with a placeholder (a *hole*) for each value, escaped for use in a JSON string.

        An example is `{"msg":"$t","id":$f}`, where `$t` stands for the record's text and `$f` for the field of that
        name. `encode_line` abbreviates this further. `time_hole` stands for the timestamp.
        """
        holes = [Hole.FIELD if is_field else time_hole for is_field in self._are_fields]
        holes[self._text] = Hole.TEXT
        line_part = restoring_pushed_lines.escaped(restoring_pushed_lines.encode_line(self._literals, holes))
        if len(self._line_parts) < MOST_CLOCKS:
            self._line_parts[time_hole] = line_part
        return line_part


_templates = BoundedCache[str, LineTemplate | bool]()  # False: the lines with this structure have none


def template_of(line: str) -> tuple[LineTemplate | None, list[str]]:
    """Return the cached template for a line that starts with `{`, or None, together with the line's values.

    The first line with a new structure only fills the cache, and gets None. So a stream whose structures never repeat
    is left to the general code.
    """
    # The parts come in threes. `{"id":7}` gives `{"id`, `":` and `7`, and then `}`. All but the values form the key.
    parts = _split(line, MOST_VALUES)
    values = parts[2::3]
    del parts[2::3]
    key = "\0".join(parts)

    # None means that the structure is new, and False that it has no template. A NUL would make the key ambiguous.
    template = _templates.get(key) if "\0" not in line else False
    if template is None:
        _cache_template(line, key, values)
    return (template if type(template) is LineTemplate else None), values


def _cache_template(line: str, line_without_values: str, values: list[str]) -> None:
    """Build and cache the template by which later JSON lines like this one are encoded without being decoded.

    The cache's key is `line_without_values`, which `{"id":7}` and `{"id":8}` share. If such lines cannot have a
    template, False is cached, to avoid trying again. Nothing is cached for a long key, or one with an array.
    """
    estimated_size = 4 * len(line_without_values)  # A template has each name several times.
    if estimated_size > ENTRY_CHARACTERS or "[" in line_without_values:
        return
    structure, all_values = split_line(line)

    # `split_line` accepts more kinds of values than the caller does. If it finds further ones, they are still part of
    # `line_without_values`, so another line is unlikely to have this key.
    if not structure or all_values != values:
        return
    try:
        template: LineTemplate | bool = LineTemplate(structure, regular_object(line_of(line)))
    except ValueError:
        template = False
    _templates.put(line_without_values, template, estimated_size)
