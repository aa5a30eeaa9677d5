"""What a terminal shows of a message: a brief row like that of the web page, or all of it.

The text, the level and the service are derived here, because a server of an earlier release refuses `with=text`.
"""

import json
import re
import shutil
from typing import Any

from common.formats.causes import cause_of
from common.formats.colours import without_colours
from common.formats.timestamps import without_timestamp
from common.formats.wrappers import TIME_NAMES, unwrapped
from common.query.levels import level_fields, level_of
from common.query.sources import source_of
from common.query.tree import Builtin
from scripts.client.printing import ShownMessage, as_stored
from scripts.shared.field_ranks import FieldRank, rank_of

ROW_CHARACTERS = 160  # Fields fill a row up to this length, or to the width of a wider terminal.
FRAME_CHARACTERS = 56  # of a row, for its time, level and service, and the note of what is left out
TEXT_CHARACTERS = 300
VALUE_CHARACTERS = 80
LEAD_CHARACTERS = 20  # kept before a match that would be cut off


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
    return ShownMessage(text, _spans_in(text, stored), stored.fields | further)


def brief(message: dict[str, Any]) -> ShownMessage:
    """The level, the service, one line of the text, and the most telling fields."""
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
    cause = cause_of(shown.text, fields)
    matches = message.get("matches", {}).get("fields", {})
    room = max(shutil.get_terminal_size().columns, ROW_CHARACTERS) - FRAME_CHARACTERS
    names_error = any(
        rank_of(name, str(value)) is FieldRank.ERROR and "\n" not in str(value) for name, value in fields.items()
    )
    if cause not in text and not names_error:
        text = f"{text} … {_excerpt(cause, 0, TEXT_CHARACTERS)}"
    fitting = _fitting(fields, matches, room - len(text))

    counts = {"line": len(lines) - 1, "field": len(fields) - len(fitting)}
    omitted = ", ".join(f"+{count} {noun}{'' if count == 1 else 's'}" for noun, count in counts.items() if count)
    return ShownMessage(text, _spans_in(text, stored), fitting, level, _excerpt(service, 0, VALUE_CHARACTERS), omitted)


def _summary(lines: list[str], stored: ShownMessage, level: str) -> str:
    """The first line that has a match, or else the first one, without the time and the level at its start."""
    line = next((line for line in lines if _spans_in(line, stored)), lines[0]).strip()
    bare = without_timestamp(line)
    if level:
        bare = re.sub(rf"^(?:{level.upper()}(?:ING)?|(?i:\[{level}(?:ing)?\]))[:\s]+", "", bare)
    if bare and len(_spans_in(bare, stored)) == len(_spans_in(line, stored)):
        line = bare
    spans = _spans_in(line, stored)
    return _excerpt(line, spans[0][0] if spans else 0, TEXT_CHARACTERS)


def _is_stored_as_fields(line: str, fields: dict[str, Any]) -> bool:
    """True for a JSON object, such as a line of an access log, that says no more than the fields do."""
    try:
        members = json.loads(line)
    except (ValueError, RecursionError):
        return False
    names = {*TIME_NAMES, *fields, *(name.partition(".")[0] for name in fields)}
    return bool(fields) and isinstance(members, dict) and names.issuperset(members)


def _fitting(fields: dict[str, Any], matches: dict[str, list[list[int]]], room: int) -> dict[str, Any]:
    """The key fields, the matched ones, and as many others as fit into `room` characters."""
    ranks: dict[str, FieldRank] = {}
    for name, value in fields.items():
        rank = rank_of(name, str(value))
        if rank < FieldRank.MATCHED and rank in ranks.values():  # a row has one key field of each kind
            rank = FieldRank.ORDINARY
        ranks[name] = min(rank, FieldRank.MATCHED) if name in matches else rank

    fitting = {}
    for name in sorted(ranks, key=ranks.__getitem__):
        value = fields[name]
        if isinstance(value, str) or len(str(value)) > VALUE_CHARACTERS:
            spelling = value if isinstance(value, str) else json.dumps(value, default=str)
            value = _excerpt(spelling, matches[name][0][0] if matches.get(name) else 0, VALUE_CHARACTERS)
        length = len(f"  {name}={value}")
        if ranks[name] < FieldRank.ORDINARY or length <= room:
            fitting[name] = value
            room -= length
    return fitting


def _excerpt(text: str, match_start: int, characters: int) -> str:
    """One line of at most about so many characters, in which the position `match_start` is in sight."""
    start = text.rfind("\n", 0, match_start) + 1
    if len(text) - start > characters and match_start - start > characters // 2:
        start = match_start - LEAD_CHARACTERS
    excerpt = text[start : start + characters].partition("\n")[0]
    before = "…" if start else ""
    after = "…" if start + len(excerpt) < len(text) else ""
    return before + excerpt + after


def _spans_in(text: str, stored: ShownMessage) -> list[tuple[int, int]]:
    """Locate the matched words in a part of the message. The server's spans are offsets in the stored text."""
    words = sorted({stored.text[start:end] for start, end in stored.spans}, key=len, reverse=True)
    if not words:
        return []
    return [match.span() for match in re.finditer("|".join(map(re.escape, words)), text)]
