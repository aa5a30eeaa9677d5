"""Shortens a message to one row of a terminal, for `threefold read` in the full program and in the light client.

A row has the main line of the text, preceded by the root cause of any exception, and the most useful fields that fit. A
note such as "+12 lines, +3 fields" says what is left out.
"""

import json
import re
import shutil
from typing import Any

from .bookkeeping import is_bookkeeping
from .field_ranks import FieldRank, rank_of
from .printing import ShownMessage, as_stored

EXTRAS = "error,level,matches,record,service,text"  # what `light_row` needs in the parameter `with`
ROW_CHARACTERS = 160  # Fields fill a row up to this length, or to the width of a wider terminal.
# The characters that a row reserves for its time, level and service, and for the note of what is left out.
FRAME_CHARACTERS = 56
TEXT_CHARACTERS = 300
VALUE_CHARACTERS = 80
TRACEBACK = "Traceback (most recent call last)"  # Python names the error in the last line
LEAD_CHARACTERS = 20  # kept before a match that would be cut off


def light_row(message: dict[str, Any]) -> ShownMessage:
    """Build the row for a message in the light client, from the level, service and text that the server derived.

    The light client has no parsers, so the message must have been requested with EXTRAS.
    """
    stored = as_stored(message)
    level = message.get("level", "")
    service = message.get("service", "")

    # Remove the terminal colour codes that the program has logged.
    lines = re.sub(r"\x1b\[[\d;]*m", "", message.get("text", stored.text)).strip().splitlines() or [""]

    # The service and the level have their own columns, so drop the fields that would repeat them.
    fields = {name: value for name, value in stored.fields.items() if not service or value != service}
    if level:
        fields.pop("level", None)
    return fitted_row(message, main_line(lines), fields, level=level, service=service, lines=lines)


def fitted_row(
    message: dict[str, Any], text: str, fields: dict[str, Any], *, level: str, service: str, lines: list[str]
) -> ShownMessage:
    """Build a message's row from its main line `text`, its root cause, and the most useful `fields` that fit.

    `lines` are all lines of the message. If the search has matched only outside `text`, an excerpt is appended.
    """
    stored = as_stored(message)
    matches = message.get("matches", {}).get("fields", {})
    text = excerpt_of(text, 0, TEXT_CHARACTERS)
    hidden = _hidden_field_names(message, fields)
    fields = {name: value for name, value in fields.items() if name not in hidden}

    # Put the root cause before the text, and drop the fields that only repeat it, unless they match the search.
    useful = fields
    if cause := message.get("error"):
        text = _with_cause(text, cause)
        useful = {name: value for name, value in fields.items() if name in matches or not _repeats(cause, value)}

    # If the text shows no match, append an excerpt of the first line that does.
    if text and not spans_in(text, stored):
        matching_line = _first_match(lines, stored)
        if matching_line:
            text = f"{text.removesuffix('…')} … {matching_line.removeprefix('…')}"

    # Fill the rest of the row with fields.
    room = max(shutil.get_terminal_size().columns, ROW_CHARACTERS) - FRAME_CHARACTERS
    fitting = _choose_fields(useful, matches, room - len(text))

    omitted = _omission_note(lines=len(lines) - 1, fields=len(fields) - len(fitting))
    service = excerpt_of(service, 0, VALUE_CHARACTERS)
    status = message.get("record", {}).get("status", "")
    failed_status = status if status.startswith(("4", "5")) else ""
    return ShownMessage(text, spans_in(text, stored), fitting, level, service, omitted, failed_status)


def _omission_note(*, lines: int, fields: int) -> str:
    """Say how many lines and fields a row leaves out, as in "+12 lines, +1 field". Return "" if none."""
    parts = []
    for count, noun in ((lines, "line"), (fields, "field")):
        if count:
            plural = "" if count == 1 else "s"
            parts.append(f"+{count} {noun}{plural}")
    return ", ".join(parts)


def main_line(lines: list[str], stored: ShownMessage | None = None) -> str:
    """The line that best stands for all. With `stored`, it is the first line that matches the search, if any does."""
    if stored:
        for line in lines:
            if spans_in(line, stored):
                return line.strip()
    line = lines[-1] if lines[0].startswith(TRACEBACK) else lines[0]
    return line.strip()


def _first_match(lines: list[str], stored: ShownMessage) -> str:
    """An excerpt around the first match; "" if the lines have none."""
    for line in map(str.strip, lines):
        if spans := spans_in(line, stored):
            return excerpt_of(line, spans[0][0], VALUE_CHARACTERS)
    return ""


def _hidden_field_names(message: dict[str, Any], fields: dict[str, Any]) -> set[str]:
    """Return the names of the fields to hide because they are only bookkeeping, such as a process id.

    Such a field stays visible if nothing else shows why the message matches. For example, a search for 4711 shows the
    field `pid=4711`, unless the text or another visible field has that match too. The web UI does the same in
    `folded-fields.js`.
    """
    stored = as_stored(message)

    # The words that the search has matched in each field. A span is a pair of offsets into the field's value.
    spans_by_field = message.get("matches", {}).get("fields", {})
    matched_words: dict[str, set[str]] = {}
    for name, spans in spans_by_field.items():
        matched_words[name] = {str(stored.fields.get(name))[start:end].lower() for start, end in spans}

    # Start by hiding all bookkeeping fields, and collect the matched words that are visible without them.
    hidden = {name for name, value in fields.items() if is_bookkeeping(name, value)}
    shown_words = {stored.text[start:end].lower() for start, end in stored.spans}
    for name, words in matched_words.items():
        if name not in hidden:
            shown_words |= words

    # Reveal a field if it has a matched word that is not visible yet.
    for name, words in matched_words.items():
        is_named_in_search = not words  # A match without words comes from a term that names the field.
        if is_named_in_search or not words.issubset(shown_words):
            hidden.discard(name)
        shown_words |= words
    return hidden


def _with_cause(line: str, cause: dict[str, str]) -> str:
    """Put the summary of an exception's root cause before a line, without repeating what the line already says.

    `cause` has the `line` that states the exception, and a `summary` of it. The result is "SUMMARY · REST", where the
    rest is the given line without the exception at its end. The web UI does the same in `row-summary.js`.
    """
    summary = cause["summary"]
    if summary in line:
        return line
    rest = line.removesuffix(cause["line"]).rstrip(": ")
    return summary if rest in summary else f"{summary} · {rest}"


def _repeats(cause: dict[str, str], value: object) -> bool:
    """True for the value of a field that is the type, the message or the stack trace of a root cause."""
    line = cause["line"]
    return isinstance(value, str) and bool(line) and (line in value or value in line.split(": ", 1))


def _choose_fields(fields: dict[str, Any], matches: dict[str, list[list[int]]], room: int) -> dict[str, Any]:
    """Choose the fields to show, in the order of their rank, and shorten their values.

    Key fields, such as a path or a status, and those in `matches` are always shown. The others are added as long as
    they fit into `room` characters.
    """
    ranks = _rank_fields(fields, matches)
    fitting = {}
    for name in sorted(ranks, key=ranks.__getitem__):
        value = _shortened_value(fields[name], matches.get(name))
        length = len(f"  {name}={value}")
        is_always_shown = ranks[name] < FieldRank.ORDINARY
        if is_always_shown or length <= room:
            fitting[name] = value
            room -= length
    return fitting


def _rank_fields(fields: dict[str, Any], matches: dict[str, list[list[int]]]) -> dict[str, FieldRank]:
    """Give each field a rank that decides its place in the row. The lowest rank is printed first.

    First come the key fields: a path, a status, a duration and an error. Then come the fields that the search has
    matched, whose names are the keys of `matches`, and then all others.
    """
    ranks: dict[str, FieldRank] = {}
    for name, value in fields.items():
        rank = rank_of(name, str(value))
        is_key_field = rank < FieldRank.MATCHED
        if is_key_field and rank in ranks.values():  # A second path or status is not a key field.
            rank = FieldRank.ORDINARY
        if name in matches:
            rank = min(rank, FieldRank.MATCHED)
        ranks[name] = rank
    return ranks


def _shortened_value(value: object, spans: list[list[int]] | None) -> object:
    """Shorten a field's value to about VALUE_CHARACTERS, keeping its first search match visible.

    `spans` has the [start, end] of each match. Without any, the start of the value is kept. A short value that is not a
    string, such as a number, is returned unchanged; a long one is shortened as JSON text.
    """
    if isinstance(value, str):
        text = value
    elif len(str(value)) > VALUE_CHARACTERS:
        text = json.dumps(value, default=str)
    else:
        return value
    match_start = 0
    if spans:
        match_start, _match_end = spans[0]
    return excerpt_of(text, match_start, VALUE_CHARACTERS)


def excerpt_of(text: str, match_start: int, characters: int) -> str:
    """Cut a single line of about `characters` from a text, so that it includes the index `match_start`.

    An ellipsis shows where text was left out.
    """
    # Start at the line that has the match. If the match is far into a long text, start shortly before it instead.
    start = text.rfind("\n", 0, match_start) + 1
    if len(text) - start > characters and match_start - start > characters // 2:
        start = match_start - LEAD_CHARACTERS
    excerpt = text[start : start + characters].partition("\n")[0]
    before = "…" if start else ""
    after = "…" if start + len(excerpt) < len(text) else ""
    return before + excerpt + after


def spans_in(text: str, stored: ShownMessage) -> list[tuple[int, int]]:
    """Locate the matched words in a part of the message. The server's spans are offsets in the stored text."""
    words = sorted({stored.text[start:end] for start, end in stored.spans}, key=len, reverse=True)
    if not words:
        return []
    return [match.span() for match in re.finditer("|".join(map(re.escape, words)), text)]
