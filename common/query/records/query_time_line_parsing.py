"""Applies a line format to one stored message at query time, as ingestion would have done with that format.

It serves the stage `| format NAME`. A stored message has the fields of its sender, and those that ingestion has
*guessed* from its text. The format's values replace the guesses that they contradict, but never the sender's fields. In
that case the format's value is named NAME_extracted.
"""

import itertools
import json
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from common.formats.ansi_colours import without_colours
from common.formats.line_prefixes import Hosts
from common.formats.lines.builtin.access import access_line
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.lossless_values import leaves_of, unique
from common.formats.timestamps import Timestamps
from common.formats.unwrap_inner_message import (
    CRI,
    JSON,
    LOGFMT,
    LOGFMT_TIME_NAMES,
    TIME_NAMES,
    Layer,
    as_unicode,
    layers,
)
from common.protocol.log_message import FieldValue
from common.query.levels.log_levels import level_of
from common.query.records import line_format_to_record
from common.query.records.line_format_to_record import OWN_PREFIX
from common.query.values.text_normalisation import EXTRACTED, GUESS_END, as_text, composed

MOST_PAIRS = 1_000  # limit on the fields that one line names itself

Fields = dict[str, FieldValue]

_decode = json.JSONDecoder(strict=False, parse_constant=str, object_pairs_hook=unique).decode


def given_fields(line_format: CompiledFormat, text: str, stored: Mapping[str, FieldValue]) -> Fields | None:
    """Parse a stored message with a line format, for `| format NAME`, and return the fields to add or to replace.

    `stored` has the fields that the message already has. The format's value replaces a stored one only if ingestion had
    guessed that from the text. If the sender gave it, the format's value is named NAME_extracted instead. Return None
    if the text does not match the format.
    """
    if text.isspace():
        return None
    # Unwrap the text into layers, from any wrappers such as Docker's JSON down to the message itself. The stored host
    # helps to recognise a syslog prefix.
    hosts = Hosts({as_text(stored["host"])} if "host" in stored else set())
    all_layers = layers(text, _json_in, hosts, skips_colours=True)
    if not line_format.has_pattern:
        inner = next((layer.message for layer in reversed(all_layers) if layer.message), text)
        return _without_pattern(line_format, all_layers, inner, stored)

    # Match the format against the innermost message of a container's or a JSON wrapper, or else the whole text.
    wrappers = [layer for layer in all_layers if layer.syntax in (CRI, JSON) and layer.message]
    line = as_unicode(wrappers[-1].message) if wrappers else text
    fit = line_format.fit(line, Timestamps(), hosts)
    if not fit:
        return None

    pattern_fields = line_format_to_record.named_fields(fit)
    pairs = line_format_to_record.inner_fields(fit, _json_in)  # The line names these itself, as in `user=ann`.

    # Keep all stored fields, except for the guesses that the format contradicts.
    innermost = all_layers[-1]
    contradicted = [name for name, value in (pairs | pattern_fields).items() if stored.get(name, value) != value]
    wrong_guesses = _names_from_text(contradicted, line, innermost, stored) if contradicted else ()
    kept = {name: value for name, value in stored.items() if name not in wrong_guesses}

    # If a stored field came from a prefix such as syslog's, and the format finds another value in the line, the stored
    # one moves to `prefix.NAME`.
    added: dict[str, Any] = {FORMAT_FIELD: line_format.name}
    for name, value in innermost.prefix.items():
        is_stored = stored.get(name) == value
        is_contradicted = pattern_fields.get(name, value) != value
        if name != "time" and is_stored and is_contradicted:
            added[f"prefix.{name}"] = kept.pop(name, value)

    # Add the format's values. One whose name is still taken by another value is renamed.
    added |= _new_fields(kept, pattern_fields)
    if pairs:
        added |= line_format_to_record.pairs_beside(text, kept | added, pairs, MOST_PAIRS, _as_json_text)
    return _as_stored(added)


def _access_fields(all_layers: Sequence[Layer]) -> dict[str, Any] | None:
    request = access_line(all_layers[-1].source.partition("\n")[0])
    return {name: value for name, value in request[0].items() if value is not None} if request else None


def _logfmt_fields(all_layers: Sequence[Layer]) -> dict[str, Any] | None:
    layer = all_layers[-1]
    if layer.syntax is not LOGFMT:
        return None
    return line_format_to_record.logged_pairs(layer.message) | _without_time(layer.members, LOGFMT_TIME_NAMES)


def _json_fields(all_layers: Sequence[Layer]) -> dict[str, Any] | None:
    objects = [layer.members for layer in all_layers if layer.syntax is JSON]
    return dict(leaves_of(_without_time(objects[-1], TIME_NAMES))) if objects else None


def _without_time(members: Mapping[str, Any], time_names: Sequence[str]) -> dict[str, Any]:
    """Leave out the member with the line's time, which ingestion does not store as a field either."""
    read_time = Timestamps().of_value
    time_name = next((name for name in time_names if name in members and read_time(members[name])), None)
    return {name: value for name, value in members.items() if name != time_name}


class DefaultParser(NamedTuple):
    """A parser that ingestion tries on every line, and that a built-in format uses in place of a pattern.

    Attributes:
        clue: an RE2 expression that each of its lines has, also inside a JSON wrapper.
        fields: returns the fields in the layers of a line, or None if the line has another syntax.
        names: its usual fields, which a table shows unless the query chooses others.
    """

    clue: str
    fields: Callable[[Sequence[Layer]], dict[str, Any] | None]
    names: tuple[str, ...] = ()


DEFAULT_PARSERS = {  # by the name of the format
    "access": DefaultParser(
        r'\] "|\{', _access_fields, ("client", "user", "method", "path", "status", "bytes", "referer", "agent")
    ),
    "logfmt": DefaultParser(r"[={]", _logfmt_fields),
    "nextcloud": DefaultParser(r"\{", _json_fields),
}


def default_parser(line_format: CompiledFormat) -> DefaultParser | None:
    """Return the parser of a format without a pattern, if it or its `base` has one."""
    return DEFAULT_PARSERS.get(line_format.description.base or line_format.name)


def fits_any_line(line_format: CompiledFormat) -> bool:
    """Check whether a format without a pattern also applies to the lines that its `default_parser` cannot read."""
    description = line_format.description
    return bool(description.extras or description.levels or description.level_field or not default_parser(line_format))


def _without_pattern(
    line_format: CompiledFormat, all_layers: Sequence[Layer], message: str, stored: Mapping[str, FieldValue]
) -> Fields | None:
    """Return the fields to add to a message whose format has no pattern, or None if the line does not fit.

    A message that was sent as a text, or with `parse=none`, lacks the fields of the format's default parser.
    """
    parser = default_parser(line_format)
    parsed = parser.fields(all_layers) if parser else None
    if parsed is None:
        return _extras_and_level(line_format, message, stored) if fits_any_line(line_format) else None

    allowed = (pair for pair in parsed.items() if pair[1] is not None and not pair[0].startswith(OWN_PREFIX))
    added = _as_stored(_new_fields(stored, dict(itertools.islice(allowed, MOST_PAIRS))))
    return added | _extras_and_level(line_format, message, {**stored, **added})


def _extras_and_level(line_format: CompiledFormat, message: str, stored: Mapping[str, FieldValue]) -> Fields:
    """Return the fields to add to a message whose line format has no pattern for the whole line.

    Such a format can still find single values with its `extras`, which are regular expressions, and can translate a
    logged level such as "E" to "error". `stored` has the fields that the message already has.
    """
    extras = line_format_to_record.typed_fields(line_format.extras_in(without_colours(message)))
    added = _new_fields(stored, extras)
    # `has_level` is for a `level` that holds an object. Stored fields are flat, so the mapping shows all taken names.
    level_fields = line_format_to_record.level_correction(line_format, {**stored, **added}, has_level=False)
    return _as_stored(added | level_fields)


def _new_fields(known: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return those of `fields` that add something to the `known` ones, under names that are not taken.

    A field that contradicts a known one is renamed, as in `status_extracted`. One that only repeats it is left out.
    """
    # `free_name` returns a known name only for a field that repeats the known value.
    renamed = {
        line_format_to_record.free_name(known, name, value, _as_json_text): value for name, value in fields.items()
    }
    return {name: value for name, value in renamed.items() if name not in known}


def _names_from_text(names: Sequence[str], line: str, innermost: Layer, stored: Mapping[str, FieldValue]) -> set[str]:
    """Return those of `names` whose stored values ingestion has parsed from the text, rather than got from the sender.

    A record does not say where each field came from. So the default parsers are run again, and a field counts as parsed
    if they find its stored value. The fields that a line format made at ingestion count too. `line` is the text without
    wrappers such as Docker's JSON, and `innermost` is the text's innermost layer, split into prefix and message.

    The caller lets the query's format overwrite these fields, because they were only guesses.
    """
    reparsed_fields = _parse_without_format(innermost)
    # 6 (info) is the journal's default priority, in which case ingestion takes the level from the text.
    if stored.get("PRIORITY") == "6":
        reparsed_fields["level"] = level_of(line, {})
    names_from_format = _names_added_by_format(line, stored)

    parsed_names = set()
    for name in names:
        if name + EXTRACTED in stored:  # The parsed value went there, so this field is the sender's.
            continue
        if name in names_from_format or reparsed_fields.get(name) == stored[name]:
            parsed_names.add(name)
    return parsed_names


def _parse_without_format(layer: Layer) -> dict[str, Any]:
    """Return the fields that the default parsers find in a text: those of an access log, or `name=value` pairs.

    The layer's own members are included, unless it is JSON. So `_names_from_text` does not take those of JSON for
    guesses.
    """
    first_line = layer.source.partition("\n")[0]
    request = access_line(first_line)
    if request:
        request_fields, _time = request
        fields: dict[str, Any] = dict(request_fields)
    else:
        fields = line_format_to_record.logged_pairs(layer.message or layer.source)
    if layer.syntax is not JSON:
        fields |= layer.members
    return fields


def _names_added_by_format(line: str, stored: Mapping[str, FieldValue]) -> list[str]:
    """Return the names of the stored fields that a line format made from `line` when the message was ingested.

    Fields keep their order. Those of a format begin with FORMAT_FIELD, which holds the format's name, and may be
    followed by the marker field GUESS_END. The result is empty if no format was applied.
    """
    names_since_format = list(itertools.dropwhile(lambda name: name != FORMAT_FIELD, stored))
    if GUESS_END in names_since_format:
        return names_since_format[: names_since_format.index(GUESS_END)]
    # Without the marker, the sender's fields may follow too. So keep only those whose values occur in the line, and the
    # level, which a format may have translated.
    return [name for name in names_since_format if name == "level" or as_text(stored[name]) in line]


def _as_stored(fields: Mapping[str, Any]) -> Fields:
    """Convert parsed fields to values that a message can have: numbers stay, and everything else becomes text.

    A list, for example, becomes its JSON. Halves of surrogate pairs, which JSON may escape, are replaced.
    """
    return {
        composed(as_unicode(name)): value if isinstance(value, int | float) else as_unicode(_as_json_text(value))
        for name, value in fields.items()
    }


def _as_json_text(value: object) -> str:
    """Spell a value as text, so that a parsed 200 is recognised as a repetition of the stored label "200"."""
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def _json_in(text: str) -> object:
    """Decode a text that is a JSON object. Return None for any other text."""
    if (text := text.strip()).startswith("{"):
        with suppress(ValueError, RecursionError):
            return _decode(text)
    return None
