"""Prepares a message for display on a terminal, either as a brief row like that of the web page, or in full.

The result is a `ShownMessage`: a text, the *spans* in it that match the query and are highlighted, and fields.
"""

import json
import re
from typing import Any

from common.formats.ansi_colours import without_colours
from common.formats.collection_metadata_fields import is_bookkeeping
from common.formats.timestamps import without_timestamp
from common.formats.unwrap_inner_message import TIME_NAMES, unwrapped
from common.query.error_tracking.exceptions import escaped_newlines
from common.query.levels.log_levels import level_fields, level_of
from scripts.client.printing import ShownMessage, as_stored
from scripts.client.rows import fitted_row, main_line, spans_in

BRIEF_EXTRAS = ("error", "level", "record", "service")  # what `brief` needs in the parameter `with`


def whole(message: dict[str, Any]) -> ShownMessage:
    """Return a message in full: its text, any stack traces with real line breaks, and its fields.

    Bookkeeping fields, such as `_BOOT_ID`, come last.
    """
    shown = _unwrapped(message)
    fields = dict(sorted(shown.fields.items(), key=lambda field: is_bookkeeping(*field)))
    text = _readable_trace(shown.text) or shown.text
    for name, value in shown.fields.items():
        if isinstance(value, str) and (trace := _readable_trace(value)):
            text += f"\n  {name}={trace}"
            del fields[name]
    spans = shown.spans if text == shown.text else spans_in(text, as_stored(message))
    return ShownMessage(text, spans, fields)


def brief(message: dict[str, Any]) -> ShownMessage:
    """Return a message as one row: level, service, root cause, one line of the text, and the most useful fields.

    The message must have been requested with BRIEF_EXTRAS. Fields that only repeat the level or the service are left
    out.
    """
    stored = as_stored(message)
    shown = _unwrapped(message)
    level = message.get("level", "")
    service = message.get("service", "")

    repeated = _fields_stating_level(shown.fields, level)
    if service:
        repeated |= {name for name, value in shown.fields.items() if value == service}
    fields = {name: value for name, value in shown.fields.items() if name not in repeated}

    # Choose one line of the text. JSON whose members are stored as fields is left out, because the fields show it.
    lines = without_colours(_readable_trace(shown.text) or shown.text).strip().splitlines() or [""]
    text = _summary(lines, stored, level)
    if text.startswith("{") and _is_stored_as_fields(lines[0], stored.fields):
        text = ""
    return fitted_row(message, text, fields, level=level, service=service, lines=lines)


def _fields_stating_level(fields: dict[str, Any], level: str) -> set[str]:
    """Return the names of the fields that only repeat the message's `level`.

    For example, {"severity": "ERROR", "user": "ann"} with the level "error" gives {"severity"}.
    """
    if not level:
        return set()
    # Test each field that can hold a level in isolation, as the only field of a message without text.
    candidates = level_fields(tuple(fields))
    return {name for name in candidates if level_of("", {name: fields[name]}) == level}


def _readable_trace(text: str) -> str:
    """A text with a stack trace, with its line breaks restored if they are escaped; "" for any other text."""
    if not any(line_break in text for line_break in ("\n", "\\n", "#012")):
        return ""
    _, trace = escaped_newlines.trace_in(text) or (None, "")
    return trace


def _unwrapped(message: dict[str, Any]) -> ShownMessage:
    """Unwrap a message whose text is JSON such as `{"msg": "disk full", "host": "a"}`; others stay as stored.

    The text becomes "disk full", and the other properties become fields.
    """
    stored = as_stored(message)
    text, properties = unwrapped(stored.text)
    if text == stored.text:
        return stored
    # A property such as `http` is shown already if it was stored as fields such as `http.status`.
    shown_names = {*stored.fields, *(name.partition(".")[0] for name in stored.fields)}
    hidden_names = shown_names.union(TIME_NAMES)
    further = {name: value for name, value in properties.items() if name not in hidden_names and value is not None}
    return ShownMessage(text, spans_in(text, stored), stored.fields | further)


def _summary(lines: list[str], stored: ShownMessage, level: str) -> str:
    """Return the main line of a text without its leading time and level, unless that would remove a match."""
    line = main_line(lines)
    bare = without_timestamp(line)
    if level:
        # For the level warn, this removes "WARN ", "WARNING: " or "[warning] ".
        bare = re.sub(rf"^(?:{level.upper()}(?:ING)?|(?i:\[{level}(?:ing)?\]))[:\s]+", "", bare)
    if bare and len(spans_in(bare, stored)) == len(spans_in(line, stored)):
        return bare
    return line


def _is_stored_as_fields(line: str, fields: dict[str, Any]) -> bool:
    """True for a JSON object, such as a line of an access log, that says no more than the fields do."""
    try:
        members = json.loads(line)
    except (ValueError, RecursionError):
        return False
    names = {*TIME_NAMES, *fields, *(name.partition(".")[0] for name in fields)}
    return bool(fields) and isinstance(members, dict) and names.issuperset(members)
