"""What a terminal shows of a message: a brief row like that of the web page, or all of it.

The text, the level and the service are derived here, because a server of an earlier release refuses `with=text`.
"""

import json
import re
from typing import Any

from common.formats.causes import root_cause
from common.formats.colours import without_colours
from common.formats.timestamps import without_timestamp
from common.formats.wrappers import TIME_NAMES, unwrapped
from common.query.levels import level_fields, level_of
from common.query.sources import source_of
from common.query.tree import Builtin
from scripts.client.printing import ShownMessage, as_stored
from scripts.client.rows import TEXT_CHARACTERS, excerpt_of, fitted_row, main_line, spans_in


def whole(message: dict[str, Any]) -> ShownMessage:
    """All of a message. Of a wrapper such as `{"msg": "disk full", "host": "a"}`, other properties become fields."""
    stored = as_stored(message)
    text, properties = unwrapped(stored.text)
    if text == stored.text:
        return stored
    # A property such as `http` is shown already if it was stored as fields such as `http.status`.
    shown_names = {*stored.fields, *(name.partition(".")[0] for name in stored.fields)}
    hidden_names = shown_names.union(TIME_NAMES)
    further = {name: value for name, value in properties.items() if name not in hidden_names and value is not None}
    return ShownMessage(text, spans_in(text, stored), stored.fields | further)


def brief(message: dict[str, Any]) -> ShownMessage:
    """The level, the service, the root cause, one line of the text, and the most telling fields."""
    stored = as_stored(message)
    shown = whole(message)
    level = level_of(stored.text, stored.fields)
    source = source_of(Builtin.SERVICE, stored.text, stored.fields)
    service = next(iter(source.values()), "")
    repeated = {
        name
        for name in level_fields(tuple(shown.fields))
        if level and level_of("", {name: shown.fields[name]}) == level
    }
    fields = {name: value for name, value in shown.fields.items() if name not in repeated and name not in source}

    lines = without_colours(shown.text).strip().splitlines() or [""]
    text = _summary(lines, stored, level)
    if text.startswith("{") and _is_stored_as_fields(lines[0], stored.fields):
        text = ""
    if cause := root_cause(stored.text, stored.fields):
        message = message | {"error": {"line": cause.line, "summary": cause.summary}}
    return fitted_row(message, text, fields, level=level, service=service, lines=len(lines))


def _summary(lines: list[str], stored: ShownMessage, level: str) -> str:
    """The main line, without the time and the level at its start."""
    line = main_line(lines, stored)
    bare = without_timestamp(line)
    if level:
        bare = re.sub(rf"^(?:{level.upper()}(?:ING)?|(?i:\[{level}(?:ing)?\]))[:\s]+", "", bare)
    if bare and len(spans_in(bare, stored)) == len(spans_in(line, stored)):
        line = bare
    spans = spans_in(line, stored)
    return excerpt_of(line, spans[0][0] if spans else 0, TEXT_CHARACTERS)


def _is_stored_as_fields(line: str, fields: dict[str, Any]) -> bool:
    """True for a JSON object, such as a line of an access log, that says no more than the fields do."""
    try:
        members = json.loads(line)
    except (ValueError, RecursionError):
        return False
    names = {*TIME_NAMES, *fields, *(name.partition(".")[0] for name in fields)}
    return bool(fields) and isinstance(members, dict) and names.issuperset(members)
