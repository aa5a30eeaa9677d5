"""Adds the notes from which `common.query.loki.notes` restores a pushed line with its labels.

They are made last, from the text and the fields as they will be stored. A value becomes a hole only if it is found
there, so whatever parsing has renamed, converted or truncated, the line comes back byte for byte.

A value is looked for in the encoded fields, which is several times as fast as decoding them. That is exact, because
canonical JSON has `,"name":` only at the start of a member.
"""

import functools
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from msgspec.json import encode

from common import ids
from common.config import Limits
from common.formats.wrappers import as_unicode
from common.protocol.content import FIELDS_BYTES, canonical, text_bytes
from common.query.labels import DETECTED_LEVEL
from common.query.loki import clocks, notes
from common.query.loki.clocks import Clock
from common.query.loki.notes import EXTRACTED, Hole, SentLabel
from common.query.loki.parsers import JsonType
from common.query.text import LAYOUT, REMAINDER, fields_of
from facade.ingest.fields import FieldEncoder, exceeds
from facade.ingest.records import Push, line_of
from facade.ingest.turns import checkpoint

MOST_HOLES = 300  # a line with more values is kept whole, because the fields have no room for them
MOST_FIELDS = 256  # the highest value of `[limits] fields`
CACHED_CHARACTERS = 4_096  # limit on the literals of a skeleton that is kept for the next line
CACHED_NOTES = 64  # limit on the layouts that such a skeleton keeps
LONG_CHARACTERS = 200  # from which a value is left out of the remainder of a record that is too large

_NOWHERE = "\0"  # encoded fields never contain it

_CONTENT = r'(?:[^"\\\n]++|\\.)*+'
_ITEMS = rf'"{_CONTENT}"|[^"\[\]\n]++'  # of an array
_ARRAY_CONTENT = rf"(?:{_ITEMS}|\[(?:{_ITEMS}|\[(?:{_ITEMS})*+\])*+\])*+"
_SCALAR = "-?[0-9][-+.0-9eE]*+|true|false"
# The end of a key up to its value, and that value without its quotes or brackets.
_VALUE = re.compile(rf'(" *+: *+["\[]?+)((?<="){_CONTENT}(?=")|(?<=\[){_ARRAY_CONTENT}(?=\])|(?<=[: ])(?:{_SCALAR}))')
# A line filter uses the indexes of stored values. It allows for the escapes \n, \r and \t, and for no other letters.
_RARE_ESCAPE = re.compile(r"\\[ubf]")


def with_notes(
    pushes: Sequence[Push], message_ids: Sequence[str], texts: Sequence[str], all_fields: Sequence[str]
) -> list[str]:
    """The encoded fields of some messages, each with its notes. An id is "" unless its time is that of its record."""
    result = []
    stream = _Stream({})
    for push, message_id, text, fields in zip(pushes, message_ids, texts, all_fields, strict=True):
        if push.labels is not stream.labels:
            stream = _Stream(push.labels)
        line = push.line if push.line.isascii() else as_unicode(push.line)
        members = _members(fields)
        line_note, remainder = _line_note(line, message_id, text, members)
        noted = _joined(members, stream.note(members, push.metadata) + line_note, remainder)
        if len(noted) > FIELDS_BYTES // 4 and exceeds([noted], FIELDS_BYTES):
            noted = _within_limit(push, line, text, fields)
        result.append(noted)
    return result


class _Stream:
    """The labels of a stream, as the first half of a layout."""

    def __init__(self, labels: Mapping[str, Any]) -> None:
        self.labels = labels
        self._texts = _as_texts(labels)
        self._usual_members = f",{canonical(self._texts)[1:-1]}," if self._texts else ","
        self._usual_note = notes.encode_labels(list(self._texts), [])

    def note(self, members: str, metadata: Mapping[str, Any]) -> str:
        """`members` are the stored fields between commas."""
        has_usual_labels = self._usual_members in members
        if has_usual_labels and not metadata:
            return self._usual_note
        stream = tuple(self._texts) if has_usual_labels else _sent_labels(self._texts, members)
        values = _as_texts(metadata)
        if level := values.get(DETECTED_LEVEL):
            values[DETECTED_LEVEL] = notes.LEVELS.get(level.lower(), level)
        return notes.encode_labels(stream, _sent_labels(values, members))


class _Skeleton(NamedTuple):
    """What the JSON lines of one logger have in common.

    Attributes:
        literals: the texts around the values.
        kinds: the type of each value.
        keys: `,"name":` for each, as the encoded fields have it.
        starts, ends: what surrounds each there, if it is stored as it is written.
        notes: the second half of a layout, and the indices of the remainder, for the holes that have occurred.
    """

    literals: list[str]
    kinds: list[JsonType]
    keys: list[str]
    starts: list[str]
    ends: list[str]
    notes: dict[tuple[Hole | Clock, ...], tuple[str, list[int]]]

    def holes(self, values: list[str], text: str, members: str, *, has_escapes: bool) -> list[Hole]:
        """Where each value of a line is stored."""
        holes = [
            Hole.FIELD if f"{start}{value}{end}" in members else self._other_hole(key, kind, value, text, members)
            for start, value, end, key, kind in zip(self.starts, values, self.ends, self.keys, self.kinds, strict=True)
        ]
        if not has_escapes:
            return holes
        return [
            Hole.REMAINDER if _RARE_ESCAPE.search(value) else hole for hole, value in zip(holes, values, strict=True)
        ]

    def note(self, holes: Sequence[Hole | Clock], values: list[str]) -> tuple[str, str | None]:
        """The second half of a layout, and the remainder if there is one."""
        key = tuple(holes)
        if key not in self.notes:
            if len(self.notes) == CACHED_NOTES:
                self.notes.clear()
            indices = [index for index, hole in enumerate(holes) if notes.has_remainder(hole)]
            self.notes[key] = notes.encode_line(self.literals, key), indices
        note, indices = self.notes[key]
        return note, "\n".join([values[index] for index in indices]) if indices else None

    @staticmethod
    def _other_hole(key: str, kind: JsonType, value: str, text: str, members: str) -> Hole:
        """The hole for a value that is not stored as it is under its own name."""
        if kind is JsonType.ARRAY:
            return Hole.ARRAY if f"{key}{canonical(f'[{value}]')}," in members else Hole.REMAINDER
        token = f'"{value}"' if kind is JsonType.STRING else value
        if token == encode(text).decode():
            return Hole.TEXT
        is_renamed = EXTRACTED in members and f'{key[:-2]}{EXTRACTED}":{token},' in members
        return Hole.RENAMED if is_renamed else Hole.REMAINDER


def _line_note(line: str, message_id: str, text: str, members: str) -> tuple[str, str | None]:
    """The second half of a layout, and the remainder if there is one."""
    skeleton, values = _split(line)
    if not skeleton:
        return _plain_note(line, text)
    holes: list[Hole | Clock] = [*skeleton.holes(values, text, members, has_escapes="\\" in line)]
    if message_id and Hole.REMAINDER in holes:
        for index, hole in enumerate(holes):
            if hole is Hole.REMAINDER and (found := clocks.find(values[index], ids.time_ns(message_id))):
                holes[index], values[index] = found
    return skeleton.note(holes, values)


def _split(line: str) -> tuple[_Skeleton | None, list[str]]:
    """The skeleton of a line, and its values; None unless it is a regular JSON object."""
    if not line.lstrip().startswith("{"):
        return None, []
    parts = _VALUE.split(line, MOST_HOLES + 1)
    values = parts[2::3]
    del parts[2::3]
    if len(values) > MOST_HOLES:
        return None, []
    is_short = len(line) < CACHED_CHARACTERS or sum(map(len, parts)) < CACHED_CHARACTERS
    return _cached_skeleton(tuple(parts)) if is_short else _skeleton(tuple(parts)), values


def _plain_note(line: str, text: str) -> tuple[str, str | None]:
    if line == text:
        return "$t", None
    if line.startswith(text) and not line[len(text) :].strip("\r\n"):
        return notes.encode_line(["", line[len(text) :]], [Hole.TEXT]), None
    return "$r", line


def _skeleton(parts: tuple[str, ...]) -> _Skeleton | None:
    """`parts` alternate between a text and the end of a key. None if the line is no regular JSON."""
    checkpoint()
    literals = [text + key_end for text, key_end in zip(parts[::2], (*parts[1::2], ""), strict=True)]
    if (members := notes.sample_members(literals)) is None:
        return None
    skeleton = _Skeleton(literals, [], [], [], [], {})
    for member in notes.members_of_holes(members):
        key = _key(".".join(member.path))
        quote = '"' if member.kind is JsonType.STRING else ""
        skeleton.kinds.append(member.kind)
        skeleton.keys.append(key)
        skeleton.starts.append(_NOWHERE if member.kind is JsonType.ARRAY else key + quote)
        skeleton.ends.append(f"{quote},")
    return skeleton


_cached_skeleton = functools.lru_cache(maxsize=512)(_skeleton)


def _key(name: str) -> str:
    """How a member with this name begins in `_members`. After a value that ends with a comma, `,` could fake one."""
    return f'{_NOWHERE}":' if name.startswith(",") else f",{canonical(name)}:"


def _as_texts(labels: Mapping[str, Any]) -> dict[str, str]:
    """The labels with their values as texts. As in Loki, an empty one does not exist."""
    texts = {name: value if isinstance(value, str) else line_of(value) for name, value in labels.items()}
    return {
        as_unicode(name): as_unicode(text) for name, text in texts.items() if name and text and labels[name] is not None
    }


def _sent_labels(labels: Mapping[str, str], members: str) -> tuple[SentLabel, ...]:
    return tuple(
        name if f"{_key(name)}{canonical(value)}," in members else (name, value) for name, value in labels.items()
    )


def _members(fields: str) -> str:
    """Encoded fields between two commas. One with the name of a note is renamed, as for a line read from 0.4.0."""
    members = f",{fields[1:-1]}," if fields else ","
    if "threefold." in members:
        for name in (LAYOUT, REMAINDER):
            free = name
            while _key(free) in members:
                free += EXTRACTED
            members = members.replace(_key(name), _key(free))
    return members


def _joined(members: str, layout: str, remainder: str | None) -> str:
    noted = {LAYOUT: layout} if remainder is None else {LAYOUT: layout, REMAINDER: remainder}
    return f"{{{members[1:]}{encode(noted).decode()[1:]}"


def _within_limit(push: Push, line: str, text: str, fields: str) -> str:
    """The fields of a record that has no room for its notes. Its long values come back as they are stored."""
    members = _members(fields)
    stream, metadata = (
        [name for name in _as_texts(sent) if _key(name) in members] for sent in (push.labels, push.metadata)
    )
    line_note, remainder = "$t", None
    skeleton, values = _split(line)
    if skeleton:
        holes = skeleton.holes(values, text, members, has_escapes=False)
        for index, value in enumerate(values):
            if holes[index] is Hole.REMAINDER and len(value) > LONG_CHARACTERS:
                of_field = Hole.ARRAY if skeleton.kinds[index] is JsonType.ARRAY else Hole.FIELD
                holes[index] = of_field if skeleton.keys[index] in members else Hole.TEXT
        line_note, remainder = skeleton.note(holes, values)
    if text_bytes(line_note + (remainder or "")) > FIELDS_BYTES // 8:
        line_note, remainder = "$t", None
    layout = notes.encode_labels(stream, metadata) + line_note
    room = FIELDS_BYTES - text_bytes(_joined(",", layout, remainder))
    if room < FIELDS_BYTES // 4:  # hundreds of very long names
        return fields
    _, shorter = FieldEncoder(Limits(fields=MOST_FIELDS, fields_bytes=room)).encode_one(
        text, fields_of(f"{{{members[1:-1]}}}")
    )
    return _joined(_members(shorter), layout, remainder)
