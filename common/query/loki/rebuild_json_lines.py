"""Rebuilds the original JSON line of a record that our collector has sent, so that LogQL sees what the program wrote.

Ingestion stores the message of such a line as the text, and its other members as fields. Those keep their order, after
the fields of the container runtime and before those of the collector. Any other line is stored whole.

The spaces of a line, and the name and position of its message, are not stored. So a filter that could tell the usual
spellings apart is tested on each of them. Responses and other stages get the most usual one, the *rebuilt* line. A
*template* is a spelling with placeholders for the values.
`nodes.query.evaluation.rebuild_json_lines` fills the same templates for whole columns.

A rebuilt line lacks nulls and the member that became the record's time, so no filter finds those. A pair at the end of
its message becomes a member. A row of CSV counts as JSON, and an object with only a message and a time as plain text.
"""

import functools
import itertools
import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import re2

from common.formats.ansi_colours import without_colours
from common.formats.lines.builtin import access
from common.formats.lines.format_schema import FORMAT_FIELD
from common.query.conditions.condition_tree import compiled
from common.query.loki.restoring_pushed_lines import compact
from common.query.records.service_and_host import COLLECTOR_HOST
from common.query.values.text_normalisation import EXTRACTED

MESSAGE_NAMES = ("msg", "message")
ARRAY = r'^\[(?:["{\[].*|[-\d.,]*)\]$'  # Ingestion stores an array as a string with its JSON.
BLANKS = (('":', '": '), (',"', ', "'))  # as Python and most formats of nginx have them
CHECKED_NAMES = 4  # A text that names so many of the first fields is taken to have given them all.

_ADDED = ("threefold.", "collector.", "log.file.path")  # the starts of names that no program has written
_BEFORE_MESSAGE = frozenset(("time", "ts", "timestamp", "level", "severity", "logger", "caller", "pid", "hostname"))
_OF_JOURNAL = frozenset(("_BOOT_ID", "_HOSTNAME", "_TRANSPORT", "__CURSOR"))
_SYSLOG_FIELDS = frozenset(("program", "syslog.facility"))
_ACCESS_LOG_FIELDS = frozenset(("method", "status", "bytes"))
# Compose and Heroku give these fields without naming them.
_PREFIX_END_BY_FIELD = {"container": r" \| ", "process": r"\]: "}
_SYSLOG_START = r"^(?:<\d+>|[A-Z][a-z][a-z] [ \d]?\d |\d{4}-\d\d-\d\d[T ])"


class ValuePlaceholder(NamedTuple):
    """The place of a JSON value in a template: that of a field, or with None that of the text."""

    field: str | None


JsonTemplate = list[str | ValuePlaceholder]


class JsonLayout(NamedTuple):
    """What the names of a record's fields tell about its line.

    Attributes:
        members: the fields that may have been members of a JSON line.
        signs_of_whole: RE2 expressions. A text that matches them all is the whole line, and has given these fields.
    """

    members: tuple[str, ...] = ()
    signs_of_whole: tuple[str, ...] = ()

    def is_whole(self, text: str) -> bool:
        plain = without_colours(text)
        return all(compiled(sign).search(plain) for sign in self.signs_of_whole)


class _Number(str):
    """A number as it was spelled."""

    __slots__ = ()


_decode = json.JSONDecoder(parse_float=_Number, parse_int=_Number).decode


def rebuilt(text: str, fields: str) -> str:
    """The line of a record, given its fields as they were sent, as JSON."""
    values = _decode(fields)
    layout = layout_of(tuple(values))
    return text if layout.is_whole(text) else _filled(usual_template(layout.members), text, values)


def spellings(text: str, fields: str, pattern: str) -> list[str]:
    """Return the plausible spellings of a record's original JSON line, in which to search for a regular expression.

    Ingestion has split that line into `text` and `fields` (JSON), and has lost its spaces and the position of the
    message. So the text "paid" with {"id":7} may have been `{"msg":"paid","id":7}` or `{"id": 7, "msg": "paid"}`. Only
    the variants that `pattern` could tell apart are returned. The text itself is not included.
    """
    values = _decode(fields)
    layout = layout_of(tuple(values))
    lines = []

    # A text that was stored whole, with fields parsed from it, is the original line already.
    if not layout.is_whole(text):
        lines = [_filled(template, text, values) for template in templates(layout.members, pattern)]
    if not sees_blanks(pattern):
        return lines
    objects = [*lines, text] if text.startswith("{") else lines  # An object without a message is stored compactly.
    for compacted, spaced in BLANKS:
        objects = [line.replace(compacted, spaced) for line in objects]
    return lines + objects


@functools.lru_cache(maxsize=1_024)
def layout_of(names: tuple[str, ...]) -> JsonLayout:
    """Work out from a record's field names which of them may have been members of a JSON line that the collector read.

    It removes the fields that the container runtime, a line format or the collector has added. The rest may instead
    have been parsed from a plain text, as `user` from "login user=ann". So the layout also gets *signs*: regular
    expressions that such a text would match. A record that the collector did not read from a file or a container gets
    an empty layout.
    """
    if COLLECTOR_HOST not in names or not _OF_JOURNAL.isdisjoint(names):
        return JsonLayout()

    # Fields keep their order, so cut off those that were added after the line's members, and those before them.
    names = names[: names.index(COLLECTOR_HOST)]
    if FORMAT_FIELD in names:  # A line format has taken the later ones from the text.
        names = names[: names.index(FORMAT_FIELD)]
    if names[:1] == ("stream",):  # from Docker or CRI
        names = tuple(itertools.dropwhile(lambda name: name.startswith("attrs."), names[1:]))
    members = tuple(name for name in names if not name.startswith(_ADDED))

    # Any line may leave its time as a field, so that proves nothing.
    checked_names = [name for name in members if name != "time"][:CHECKED_NAMES]
    return JsonLayout(members, tuple(_parsed_field_regex(name, members) for name in checked_names))


def _parsed_field_regex(name: str, field_names: tuple[str, ...]) -> str:
    """Build a regular expression that tells whether the field `name` may have been parsed from a record's text.

    For the field `user`, it finds `user=` or `"user":`. Some formats give fields whose names are not in the text: a
    container's prefix, syslog and access logs. If `name` or the record's other field names are typical of
    such a format, the expression also matches a text in that format.
    """
    _path, _, last_part = name.rpartition(".")
    key = re.sub(rf"(?:{EXTRACTED}|_\d)+$", "", last_part)  # without the suffixes that ingestion adds
    alternatives = [rf'{re2.escape(key)}(?:_\w+)?(?:=|"\s*:)']
    if name in _PREFIX_END_BY_FIELD:
        alternatives.append(_PREFIX_END_BY_FIELD[name])
    if not _SYSLOG_FIELDS.isdisjoint(field_names):
        alternatives.append(_SYSLOG_START)
    if not _ACCESS_LOG_FIELDS.isdisjoint(field_names):
        alternatives.append(access.DESCRIPTION.mark)
    return "|".join(alternatives)


@functools.lru_cache(maxsize=1_024)
def usual_template(members: tuple[str, ...]) -> JsonTemplate:
    """The spelling of a rebuilt line."""
    message = "message" if "msg" in members else "msg"
    return _template(members, message, _usual_place(members))


@functools.lru_cache(maxsize=1_024)
def templates(members: tuple[str, ...], pattern: str) -> list[JsonTemplate]:
    """Return the templates of a record's original JSON line in which to search for a regular expression.

    A template is compact JSON with placeholders for the values of `members` and for the message. The message's name and
    position were not stored, so there may be several.
    """
    literal = pattern.replace("\\", "")
    # The message has a name only for a pattern that quotes one. Otherwise the word "message" would find every line.
    message = next((name for name in MESSAGE_NAMES if f'{name}"' in literal and name not in members), "")

    # The position matters only to a pattern that can span members. Then try the first, the usual and the last one.
    may_span_members = re.search(r"[*+{},]", pattern)
    places = sorted({0, _usual_place(members) or 1, len(members)}) if may_span_members else [0]
    return [_template(members, message, place, literal) for place in places]


def sees_blanks(pattern: str) -> bool:
    """True if a pattern may ask for the blanks between the parts of JSON."""
    return bool(re.search(r"[:,](?:\\? |\\s)", pattern))


def _usual_place(members: tuple[str, ...]) -> int:
    """How many members most loggers write before the message."""
    return len(list(itertools.takewhile(_BEFORE_MESSAGE.__contains__, members)))


def _template(members: tuple[str, ...], message: str, place: int, literal: str = "") -> JsonTemplate:
    """Build the template of a JSON object with some fields, and the text at index `place` under the name `message`.

    Dotted names become nested objects. A name stays flat if `literal`, the searched text, contains it, or if the fields
    of its object are not adjacent.
    """
    # Count the separate runs of each top-level name. `a.x, b, a.y` has two runs of `a`, which cannot be one object.
    top_names = (field.partition(".")[0] for field in members)
    runs = Counter(top_name for top_name, _ in itertools.groupby(top_names))
    paths = []
    for field in members:
        name = field.removesuffix(EXTRACTED)
        path = name.split(".")
        is_flat = name in literal or runs[path[0]] > 1
        paths.append(([name] if is_flat else path, ValuePlaceholder(field)))

    # The placeholder without a field stands for the text.
    paths.insert(place, ([message], ValuePlaceholder(None)))
    return list(_object_template(paths))


def _object_template(members: Sequence[tuple[list[str], ValuePlaceholder]]) -> Iterator[str | ValuePlaceholder]:
    """Yield the JSON of an object in pieces: literal texts, and a placeholder for each value.

    Each of `members` is a path of keys with the placeholder of its value. The paths ["a", "x"], ["a", "y"] and ["b"]
    give `{"a":{"x":_,"y":_},"b":_}`, where `_` is a placeholder.
    """

    def first_key_and_is_nested(member: tuple[list[str], ValuePlaceholder]) -> tuple[str, bool]:
        path, _placeholder = member
        return path[0], len(path) > 1

    separator = "{"  # It precedes the next key: the opening brace at first, and then a comma.
    for (key, is_nested), group in itertools.groupby(members, first_key_and_is_nested):
        if is_nested:  # Adjacent paths with the same first key form one inner object.
            yield f"{separator}{compact(key)}:"
            yield from _object_template([(path[1:], placeholder) for path, placeholder in group])
            separator = ","
        else:
            for _path, placeholder in group:
                yield f"{separator}{compact(key)}:"
                yield placeholder
                separator = ","
    yield "}"


def _filled(template: JsonTemplate, text: str, values: Mapping[str, object]) -> str:
    return "".join(part if isinstance(part, str) else _token(part, text, values) for part in template)


def _token(placeholder: ValuePlaceholder, text: str, values: Mapping[str, object]) -> str:
    value = text if placeholder.field is None else values[placeholder.field]
    if isinstance(value, str) and (isinstance(value, _Number) or (value[:1] == "[" and compiled(ARRAY).search(value))):
        return value
    return compact(value)
