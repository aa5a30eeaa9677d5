"""Converts the values that a line format has parsed from a line (a `LineFit`) into the fields and level of a record.

Ingestion applies these rules to a new record. `query_time_line_parsing` applies them at query time, to a record that
was stored without the format.
"""

from collections.abc import Callable, Mapping
from functools import lru_cache
from typing import Any

from common.formats.key_value_pairs import pairs_among_words, pairs_at_end, typed
from common.formats.line_joiner import from_logged_line
from common.formats.lines.compile_and_parse import CompiledFormat, LineFit
from common.formats.lines.format_schema import FORMAT_FIELD
from common.formats.lossless_values import leaves_of
from common.query.levels.log_level_from_fields import NAMES, is_read, may_state, spelling, stated_by
from common.query.levels.log_levels import level_of
from common.query.values.text_normalisation import EXTRACTED

CONTAINERS = ("msg", "message", "pairs", "json")  # These names give no field themselves, but what they hold does.
OWN_PREFIX = "threefold."  # It begins the names of notes: the fields in which we say something about a record.
_SMALL_NUMBERS = {str(number): number for number in range(-1, 1_000)}  # a shortcut for statuses and most durations

Spell = Callable[[Any], str]  # gives the text that a value would have as a label


def named_fields(fit: LineFit) -> dict[str, Any]:
    """The fields that a format names, with its level."""
    fields = typed_fields(fit.values)
    if level := _level_in(fit.format, fit.values):
        fields["level"] = level
    return fields


def inner_fields(fit: LineFit, decode_json: Callable[[str], object]) -> dict[str, Any]:
    """Return the fields whose names the line itself supplies: in `<pairs>`, in `<json>`, and at the end of `<msg>`."""
    values = fit.values
    message = values.get("msg") or values.get("message", "")
    fields = logged_pairs(message) if "=" in message else {}

    # Later sources override earlier ones. A comma after a value is a separator, as in `a=1, b=2`.
    if "pairs" in values:
        for name, value in pairs_among_words(values["pairs"]).items():
            field = typed(name, value[:-1]) if isinstance(value, str) and value.endswith(",") else value
            if field != "":
                fields[name] = field
    if "json" in values and isinstance(members := decode_json(values["json"]), dict):
        fields.update(leaves_of(members))
    return fields


def typed_fields(values: Mapping[str, str]) -> dict[str, Any]:
    """Convert the texts that a line format has captured into fields, with numbers as numbers.

    It leaves out `-`, which logs write for no value, and CONTAINERS such as `msg` and `json`, which are not fields.
    """
    return {
        name: _SMALL_NUMBERS[text] if text in _SMALL_NUMBERS else typed(name, text)
        for name, text in values.items()
        if text != "-" and name not in CONTAINERS
    }


def level_correction(line_format: CompiledFormat, known: Mapping[str, Any], *, has_level: bool) -> dict[str, Any]:
    """Return the fields to add to a record whose format has no pattern, and only maps its levels.

    These are the format's name and the mapped level. The level goes into `level` if that name is free, and otherwise
    into `levelname`, which outranks it. The original value is kept, because JSON or CSV leaves no copy of it in the
    text. `known` has the record's fields, and `has_level` says that `level` is taken, if only by an object.
    """
    added: dict[str, Any] = {FORMAT_FIELD: line_format.name}
    if level := _level_in(line_format, known):
        if known.get("levelname", level) != level:
            added["levelname" + EXTRACTED] = known["levelname"]
        is_taken = "levelname" in known or "level" in known or has_level
        added["levelname" if is_taken else "level"] = level
    return added


def logged_pairs(text: str) -> dict[str, Any]:
    """The pairs at the end of the line that a program has logged."""
    return pairs_at_end(from_logged_line(text) if "\n" in text else text)


def pairs_beside(text: str, known: dict[str, Any], pairs: dict[str, Any], room: int, spell: Spell) -> dict[str, Any]:
    """Choose which `name=value` pairs from a record's text to add to its `known` fields, and under which names.

    At most `room` pairs are returned. A pair that repeats a known field is left out, and one that contradicts it is
    renamed to NAME_extracted. If the pairs would change the record's level, those concerned are renamed to NAME_2.
    `spell` gives a value's text, by which it is compared with a label.
    """
    # Usually all pairs can be added. Go through them only if there are too many, or a name is taken or reserved.
    added = pairs
    if len(pairs) > room or not known.keys().isdisjoint(pairs) or OWN_PREFIX in "".join(pairs):
        added = _pairs_with_free_names(known, pairs, room, spell)
    if _has_level_names(tuple(added)) and _changes_level(text, known, added):  # as in "battery low level=3"
        added = {f"{name}_2" if is_read(name) else name: value for name, value in added.items()}
        added = {name: value for name, value in added.items() if name not in known}
    return added


def _pairs_with_free_names(
    existing: dict[str, Any], pairs: dict[str, Any], limit: int, to_text: Spell
) -> dict[str, Any]:
    """Choose at most `limit` of a line's `name=value` pairs to add to a record, keeping its `existing` fields.

    If the record has status=200, the pair status=500 is renamed to `status_extracted`, and status=200 is left out. So
    is any name that begins with OWN_PREFIX, which Threefold reserves. `to_text` converts a value to text, so that 200
    also counts as equal to a stored "200".
    """
    added: dict[str, Any] = {}
    taken = dict(existing)
    for name, value in pairs.items():
        if len(added) >= limit or name.startswith(OWN_PREFIX):
            continue
        new_name = free_name(taken, name, value, to_text)
        if new_name not in taken:  # `free_name` returns a taken name only if that already has this value.
            added[new_name] = value
            taken[new_name] = value
    return added


def free_name(known: Mapping[str, Any], name: str, value: object, spell: Spell) -> str:
    """The first of NAME, NAME_extracted and so on that is free, or that has this value already."""
    while name in known and known[name] not in (value, spell(value)):  # a label is always a text
        name += EXTRACTED
    return name


def _level_in(line_format: CompiledFormat, fields: Mapping[str, Any]) -> str:
    """Return the level that a format's keys `levels` and `level_field` assign to some fields, or "".

    `levels` maps logged values to levels, as in {"E": "error"}. Without a `level_field`, every field that may state a
    level is tried, except those of a carrier such as syslog, whose numbers are not the program's own.
    """
    level_field = line_format.description.level_field
    if not level_field and not line_format.description.levels:
        return ""
    names = [level_field]
    if not level_field:
        names = [name for name in fields if may_state(name) and not _is_of_carrier(name)]
    if line_format.reads_status:
        names.insert(0, "status")
    for name in filter(fields.__contains__, names):
        if level := line_format.level_for(fields[name]):
            return level

    # The value is not in `levels`, but it may be a usual name of a level, such as "WARNING".
    logged_level = str(fields.get(level_field, ""))[:40]
    return NAMES.get(spelling(logged_level), "")


def _is_of_carrier(name: str) -> bool:
    """True for the levels of syslog, the journal and OTLP, whose numbers are not those of the program."""
    return name in ("syslog.severity", "PRIORITY", "severity_number")


@lru_cache(maxsize=256)
def _has_level_names(names: tuple[str, ...]) -> bool:
    return any(map(is_read, names))


def _changes_level(text: str, known: dict[str, Any], added: dict[str, Any]) -> bool:
    extended = known | added
    return stated_by(known) != stated_by(extended) and level_of(text, known) != level_of(text, extended)
