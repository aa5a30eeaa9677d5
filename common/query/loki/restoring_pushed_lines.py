"""Restores what a shipper has pushed through Loki's API from the stored record: labels, metadata and the line.

Ingestion turns a JSON line into a text and fields, and mixes those with the labels. Storing the line a second time
would double the disk. So a record gets two notes as its last fields (see
`facade.loki.storing.fields_to_restore_lines`):

    pushed    {app="web"}  {"ts":"2026-11-24T08:00:00Z","msg":"paid","order":{"id":7,"total":1.50}}
    text      paid
    fields    order.id=7  order.total=1.5  app=web
    LAYOUT    app;;{"ts":"${iso 0 Z}","msg":"$t","order":{"id":$f,"total":$r}}
    REMAINDER 1.50

The layout lists the stream's labels and the structured metadata, each as the name of the field that has its value, or
as a pair of name and value if no field has. Then follows the line, with a `Hole` or a `Clock` in place of each value.
Many records have the same layout, so it takes almost no space in a segment. The remainder has the values that are
stored nowhere else, one in each line. Most records have none.

Until a record is sealed, each byte of its layout costs time. So the stored form abbreviates frequent punctuation.
"""

import enum
import functools
import json
import re
from collections.abc import Container, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from common import ids
from common.protocol.log_message import FieldValue
from common.query.labels.loki_labels import DEFAULTS, DETECTED_LEVEL
from common.query.loki import parsers
from common.query.loki.parsers import JsonMember, JsonType
from common.query.loki.rebuild_line_timestamps import Clock
from common.query.records.service_and_host import LOKI_SERVICE_LABELS, SERVICE_NAME
from common.query.values.text_normalisation import CLOCK_PREFIX, EXTRACTED, LAYOUT, REMAINDER, as_text

# Loki's spellings of the levels that a shipper may send as `detected_level`. It leaves any other value as it is.
LOKI_LEVELS = {level: level for level in ("trace", "debug", "info", "warn", "error", "critical", "fatal")}
LOKI_LEVELS |= {"trc": "trace", "dbg": "debug", "inf": "info", "information": "info", "wrn": "warn", "warning": "warn"}
LOKI_LEVELS |= {"err": "error"}
CACHED_LAYOUTS = 8_192  # of lines; a logger with a dozen optional members has thousands
CACHED_CHARACTERS = 512  # few of the longer ones are kept
MARKER = "-\ue000"  # begins the value that stands for a hole in a sample; it is valid in a string and as a number

_PLAIN_NAME = re.compile("[A-Za-z0-9_.-]+")
_decode_start = json.JSONDecoder().raw_decode
_HOLE = re.compile(r"\$(\{[^}]*\}|.)")
# Each replaces a frequent text, in this order. As `$` begins a hole, none of them can occur otherwise.
_ABBREVIATIONS = (
    ('":"$f","', "$S"),
    ('":"$t","', "$T"),
    ('":$f,"', "$N"),
    ('":"$f"', "$s"),
    ('":"$t"', "$u"),
    ('":$f', "$m"),
)
_SWAPPED_QUOTES = str.maketrans("\"'", "'\"")  # a layout is stored inside JSON, where each " would need an escape


class Hole(enum.StrEnum):
    """Where a value of a line is stored. In a layout, its letter follows a `$`; the character itself is `$$`."""

    FIELD = "f"  # in the field with the dotted path of its member
    RENAMED = "x"  # the same with EXTRACTED
    ARRAY = "a"  # the same as FIELD, but that also has the brackets around the hole
    TEXT = "t"
    TEXT_AND_BREAK = "n"  # the text, which has lost its final line break, as in Docker's `log`
    REMAINDER = "r"


class HoleSource(NamedTuple):
    """The stored value that fills a hole.

    Attributes:
        hole: a clock spells the record's time, and may take its last digits from the remainder.
        field: its name, for the holes that have one.
        position: of the value in the remainder.
        is_escaped: the line has the value as the content of a JSON string.
    """

    hole: Hole | Clock
    field: str = ""
    position: int = 0
    is_escaped: bool = False


Part = str | HoleSource  # a text that is the same in all records of a layout, or where each has its own
SentLabel = str | tuple[str, str]  # the name of a field, or a name with its value


class LabelLayout(NamedTuple):
    """The first half of a layout: the value of each label, by its name in LogQL."""

    stream: dict[str, Part]
    metadata: dict[str, Part]


class LineLayout(NamedTuple):
    """The second half of a layout.

    Attributes:
        parts: of the line.
        sources: where the value of each hole is stored, in order.
        remainders: the number of values in the remainder.
        members: if the line is a JSON object with holes, the members of its sample. A hole's number follows a MARKER.
        by_label: the member from which `| json` makes each label.
    """

    parts: tuple[Part, ...]
    sources: list[HoleSource]
    remainders: int
    members: list[JsonMember] | None
    by_label: dict[str, JsonMember]


class PushedEntry(NamedTuple):
    """A line as Loki would have stored it."""

    line: str
    stream: dict[str, str]
    metadata: dict[str, str]


def restore(message_id: str, text: str, fields: Mapping[str, FieldValue], level: str) -> PushedEntry:
    """Rebuild the line, the stream labels and the metadata that were pushed through Loki's API, from a stored record.

    The field LAYOUT has the line with a *hole* for each value, as in `{"msg":"$t","id":$f}`. Each hole is filled from
    the record's text, a field, the time in its id (a `Clock`), or the field REMAINDER, which has one line for each
    value that is stored nowhere else. `level` is the record's normalised level or "", which becomes `detected_level`
    unless the shipper sent one.
    """
    labels_part, line_part = halves(as_text(fields[LAYOUT]))
    labels = decode_labels(labels_part)
    layout = decode_line(line_part)
    # The number of splits is limited, so that the last value may itself contain line breaks.
    remainders = as_text(fields.get(REMAINDER, "")).split("\n", layout.remainders - 1)

    def filled(part: Part) -> str:
        """A literal part as it is, or the stored value that belongs into a hole."""
        if isinstance(part, str):
            return part
        rest = remainders[part.position] if has_remainder(part.hole) and part.position < len(remainders) else ""
        if isinstance(part.hole, Clock):
            return part.hole.spelled(ids.time_ns(message_id), rest)
        if part.hole is Hole.REMAINDER:
            return rest
        if part.hole is Hole.TEXT:
            value = text
        elif part.hole is Hole.TEXT_AND_BREAK:
            value = f"{text}\n"
        else:
            value = as_text(fields.get(part.field, ""))
        if part.hole is Hole.ARRAY:
            return value[1:-1]  # The layout already has the brackets.
        return escaped(value) if part.is_escaped else value

    stream = {name: filled(part) for name, part in labels.stream.items()}
    metadata = {name: filled(part) for name, part in labels.metadata.items()}
    if DETECTED_LEVEL not in stream:
        metadata.setdefault(DETECTED_LEVEL, level or DEFAULTS[DETECTED_LEVEL])
    return PushedEntry("".join(map(filled, layout.parts)), stream, metadata)


def has_remainder(hole: Hole | Clock) -> bool:
    """True if a hole takes a value of the remainder."""
    return hole.has_rest if isinstance(hole, Clock) else hole is Hole.REMAINDER


def compact(value: object) -> str:
    """A value as JSON, in the spelling of stored fields."""
    return msgspec.json.encode(value).decode()


def escaped(value: str) -> str:
    """A value as the content of a JSON string."""
    return compact(value)[1:-1]


def encode_labels(stream: Sequence[SentLabel], metadata: Sequence[SentLabel]) -> str:
    """Encode a pushed line's labels for storage, as `app pod;trace_id;` if all are plain names, and else as JSON.

    A label is the name of the field that has its value, or a (name, value) pair if no field does. The two kinds of
    quotes are swapped, because the result is stored inside JSON, where each `"` would need an escape.
    """
    names = [label for label in (*stream, *metadata) if isinstance(label, str) and _PLAIN_NAME.fullmatch(label)]
    if len(names) == len(stream) + len(metadata):
        return f"{' '.join(names[: len(stream)])};{' '.join(names[len(stream) :])};"
    return compact([stream, metadata]).translate(_SWAPPED_QUOTES)


def encode_line(literals: Sequence[str], holes: Sequence[Hole | Clock]) -> str:
    """Encode the second half of a layout, which is the line with a placeholder such as `$f` for each hole.

    `literals` are the texts before, between and after the holes, so there is one more of them.
    """
    first, *others = (literal.replace("$", "$$") for literal in literals)
    placeholders = (f"{CLOCK_PREFIX}{hole}}}" if isinstance(hole, Clock) else f"${hole}" for hole in holes)
    line = first + "".join(placeholder + literal for placeholder, literal in zip(placeholders, others, strict=True))

    # Save space: abbreviate frequent punctuation, and swap the quotes, because `"` needs an escape in stored JSON.
    for text, abbreviation in _ABBREVIATIONS:
        line = line.replace(text, abbreviation)
    return line.translate(_SWAPPED_QUOTES)


def halves(layout: str) -> tuple[str, str]:
    """Split a stored layout into its part for the labels and its part for the line.

    An invalid layout is read as one with no labels, whose line is just the record's text.
    """
    return _short_halves(layout) if len(layout) <= CACHED_CHARACTERS else _halves(layout)


def _halves(layout: str) -> tuple[str, str]:
    try:
        # The labels come first, either as a JSON array or as `app pod;trace_id;`, which ends at the second ";".
        if layout.startswith("["):
            end = _decode_start(layout.translate(_SWAPPED_QUOTES))[1]
        else:
            end = layout.index(";", layout.index(";") + 1) + 1
    except (ValueError, RecursionError):
        return ";;", "$t"
    return layout[:end], layout[end:]


def sent_labels(part: str) -> tuple[dict[str, Part], dict[str, Part]]:
    """Decode the first half of a layout into the stream's labels and the metadata, under their original names.

    Each value is a text, or a reference to the field that stores it. An invalid layout gives no labels.
    """
    try:
        if part.startswith("["):
            stream, metadata = json.loads(part.translate(_SWAPPED_QUOTES))
        else:
            stream, metadata, _ = map(str.split, part.split(";"))
        return dict(_values(stream)), dict(_values(metadata))
    except (ValueError, TypeError):  # an import may bring any note
        return {}, {}


@functools.lru_cache(maxsize=1_024)
def decode_labels(part: str) -> LabelLayout:
    """Decode the labels in a record's stored layout, under their LogQL names, with the `service_name` that Loki adds.

    `part` looks like `app pod;trace_id;`, with the stream's labels and then the metadata. Each name is mapped to its
    value, or to the field that has it. As in Loki, `service_name` defaults to the first present label such as `app`.
    """
    sent_stream, sent_metadata = sent_labels(part)
    stream = {parsers.sanitised(name): value for name, value in sent_stream.items()}
    service = next(filter(stream.__contains__, LOKI_SERVICE_LABELS), None)
    stream.setdefault(SERVICE_NAME, stream[service] if service else DEFAULTS[SERVICE_NAME])
    return LabelLayout(stream, {_metadata_name(name, stream): value for name, value in sent_metadata.items()})


def decode_line(part: str) -> LineLayout:
    """The inverse of `encode_line`."""
    return _short_line(part) if len(part) <= CACHED_CHARACTERS else _long_line(part)


def sample_members(literals: Sequence[str]) -> list[JsonMember] | None:
    """Parse the structure of a JSON line that has *holes* in place of its values, given the texts between the holes.

    Each hole is filled with MARKER and its number. Return the members of that sample, or None unless it is valid JSON
    in which each hole is exactly one value. Every line with these `literals` then has the same members, because no
    value can change the structure.
    """
    if any(MARKER in literal for literal in literals):
        return None
    before_holes, *after_holes = literals
    sample = before_holes + "".join(f"{MARKER}{number}{literal}" for number, literal in enumerate(after_holes))
    members, error = parsers.parse_json(sample)
    if error:
        return None
    hole_numbers = [number for number in map(hole_number, members) if number is not None]
    return members if hole_numbers == list(range(len(after_holes))) else None


def hole_number(member: JsonMember) -> int | None:
    """The number of the hole that is the whole value of a member of a sample, or its whole array."""
    content = member.source[1:-1] if member.kind is JsonType.ARRAY else member.source
    number = content.removeprefix(MARKER)
    return int(number) if number != content and number.isdecimal() else None


def members_of_holes(members: Sequence[JsonMember]) -> list[JsonMember]:
    """The member of each hole, given `sample_members`."""
    return [member for member in members if hole_number(member) is not None]


def _decode_line(part: str) -> LineLayout:
    """Decode the stored layout of a pushed line into its literal texts, and the source of the value for each *hole*.

    In `{"msg":"$t","id":$f}`, the hole `$t` is filled from the record's text, and `$f` from the field `id`. Other holes
    take the record's time (a `Clock`), or the next line of the *remainder*, which has the values that are stored
    nowhere else. The result is not cached.
    """
    try:
        literals, holes = _split_line(part.translate(_SWAPPED_QUOTES))
    except ValueError:  # An import may bring any note. An invalid one stands for a line that is just the text.
        literals = ["", ""]
        holes = [Hole.TEXT]

    # A layout does not name the field of a hole. The JSON around the hole tells it: it is the path of that member.
    members = sample_members(literals)
    hole_members: Sequence[JsonMember | None] = [None] * len(holes) if members is None else members_of_holes(members)

    sources, remainders = _sources_of_holes(holes, hole_members)

    # Alternate the literals with the sources, and drop the empty literals.
    parts: list[Part] = [literals[0]]
    for source, literal in zip(sources, literals[1:], strict=True):
        parts += source, literal
    nonempty_parts: tuple[Part, ...] = tuple(filter(None, parts))
    return LineLayout(nonempty_parts, sources, remainders, members, parsers.members_by_label(members or ()))


def _sources_of_holes(
    holes: Sequence[Hole | Clock], members: Sequence[JsonMember | None]
) -> tuple[list[HoleSource], int]:
    """Work out where a record stores the value for each placeholder (hole) in the template of its line.

    In `{"msg":"$t","id":$f,"total":$r}`, the hole `$t` takes the record's text, and `$f` the field `id`. `$r` takes the
    next value of the remainder, a list of the values that are stored nowhere else. `members` has the JSON member of
    each hole, or None for each if the line is not JSON.

    Return the sources in the order of `holes`, and the number of values in the remainder.
    """
    sources = []
    remainder_count = 0
    for hole, member in zip(holes, members, strict=True):
        # A Clock is the hole for the timestamp, which is rebuilt from the record's time with up to six decimals. It
        # takes a value of the remainder only if the line had further digits.
        if hole is Hole.REMAINDER or isinstance(hole, Clock):
            sources.append(HoleSource(hole, position=remainder_count))
            if has_remainder(hole):
                remainder_count += 1
        elif member is None:
            sources.append(HoleSource(hole))
        else:
            field = ".".join(member.path)
            # The name was taken when the line arrived, so the field was stored as NAME_extracted.
            if hole is Hole.RENAMED:
                field += EXTRACTED
            sources.append(HoleSource(hole, field, is_escaped=member.kind is JsonType.STRING))
    return sources, remainder_count


_short_halves = functools.lru_cache(maxsize=CACHED_LAYOUTS)(_halves)
_short_line = functools.lru_cache(maxsize=CACHED_LAYOUTS)(_decode_line)
_long_line = functools.lru_cache(maxsize=256)(_decode_line)


def _values(sent: Sequence[SentLabel]) -> Iterator[tuple[str, Part]]:
    """Yield (name, value) for each encoded label. For a bare name, the value refers to the field of that name."""
    for label in sent:
        if isinstance(label, str):
            yield label, HoleSource(Hole.FIELD, label)
        else:
            name, value = label
            yield str(name), str(value)


def _metadata_name(key: str, stream: Container[str]) -> str:
    """The name that Loki gives to a key of structured metadata."""
    name = parsers.sanitised(f"key_{key}" if key[:1].isdigit() else key)
    return name + EXTRACTED if name in stream else name


def _split_line(line: str) -> tuple[list[str], list[Hole | Clock]]:
    """Split the stored layout of a pushed line into its literal texts and the holes between them.

    For example, `took $f ms` gives ["took ", " ms"] and the hole for a field. Raises ValueError for an unknown hole.
    """
    expansions = {abbreviation: text for text, abbreviation in _ABBREVIATIONS}
    expanded = _HOLE.sub(lambda hole: expansions.get(hole[0], hole[0]), line)
    first_literal, *codes_and_literals = _HOLE.split(expanded)
    codes = codes_and_literals[::2]
    literals = codes_and_literals[1::2]

    pieces = [[first_literal]]  # Each literal is a list of pieces, because `$$` may interrupt it.
    holes: list[Hole | Clock] = []
    for code, literal in zip(codes, literals, strict=True):
        if code == "$":
            pieces[-1] += "$", literal
            continue
        is_clock = len(code) > 1  # Its code is in braces, as in `{iso 0 Z}`. Other holes have a single letter.
        holes.append(Clock.parse(code[1:-1]) if is_clock else Hole(code))
        pieces.append([literal])
    return list(map("".join, pieces)), holes
