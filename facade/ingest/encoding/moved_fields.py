"""Describes the fields that have moved into the text of a long entry, so that the original record can be restored.

Each such field is written as `name: value` after the entry's own text. A value may have lines that look the same, so
the last part has the hidden field MOVED, a *note* such as `1*40,3001 89abcdef`. It has the number of lines of each
field, here 40 fields of one line and one of 3,001, and a checksum of their names. A number is followed by a colon for
each `: ` within the field's name. The word `parsed` at the end says that further fields were left out, because the text
is JSON or logfmt that has them already.

The note counts lines, because the masks of an import change lengths but rarely lines. If they do, the checksum fails.
"""

import itertools
import re
import zlib
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from common.formats.unwrap_inner_message import as_unicode, layers
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import json_of
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.json_decoding import json_in

AFTER_NAME = ": "

_PARSED = " parsed"
_COUNT = r"[1-9][0-9]{0,6}:*(?:\*[1-9][0-9]{0,6})?"
_NOTE = re.compile(rf"(?P<counts>(?:{_COUNT}(?:,{_COUNT})*)?) (?P<checksum>[0-9a-f]{{8}})(?P<parsed>{_PARSED})?")


class MovedFields(NamedTuple):
    """The fields at the end of a text.

    Attributes:
        start: the index at which the first of them begins.
        values: by their names.
        is_parsed: the `fields_in` of the text before them are fields of the record too.
    """

    start: int
    values: dict[str, str]
    is_parsed: bool


def as_value(value: object) -> str:
    """Return the value of a field as it is written into a text."""
    return value if isinstance(value, str) else json_of(value)


def fields_in(text: str) -> list[tuple[str, str]]:
    """Return the dotted names and the values that parsing finds in a text of JSON or logfmt."""
    fields = []
    for layer in layers(text, json_in):  # A layer is one level of wrapping, such as a JSON object.
        for name, value in leaves_of(layer.members):
            checkpoint()
            fields.append((name, as_value(value)))
    return fields


def note_of(lines: Sequence[tuple[str, str]], *, is_parsed: bool = False, earlier: str = "") -> str:
    """Return the note for some fields, each given as its name and its whole line. They follow any `earlier` note's."""
    shapes = (str(line.count("\n") + 1) + ":" * name.count(AFTER_NAME) for name, line in lines)
    runs = ((shape, len(list(equal))) for shape, equal in itertools.groupby(shapes))
    counts = [f"{shape}*{fields}" if fields > 1 else shape for shape, fields in runs]
    checksum = 0
    if before := _NOTE.fullmatch(earlier):
        counts[:0] = filter(None, [before["counts"]])
        checksum = int(before["checksum"], 16)
        is_parsed = bool(before["parsed"])
    checksum = _checksum((name for name, _ in lines), checksum)
    return f"{','.join(counts)} {checksum:08x}{_PARSED if is_parsed else ''}"


def described_by(note: str, texts: Sequence[str]) -> MovedFields | None:
    """Find the fields at the end of some texts that add up to an entry. Return None if the note does not fit them."""
    match = _NOTE.fullmatch(note)
    if not match:
        return None
    text = "".join(texts)
    runs = [
        (int(count), len(colons), int(fields or 1))
        for count, colons, fields in re.findall(r"(\d+)(:*)\*?(\d*)", match["counts"])
    ]
    if not runs:
        return MovedFields(len(text), {}, bool(match["parsed"]))

    total = sum(count * fields for count, _, fields in runs)
    lines = text.rsplit("\n", total)[-total:]
    if len(lines) < total:
        return None
    remaining = iter(lines)
    (first, first_colons), *later = (
        ("\n".join(itertools.islice(remaining, count)), colons) for count, colons, fields in runs for _ in range(fields)
    )
    later_fields = [_name_and_value(written, colons) for written, colons in later]

    # The first field begins a line, or else a part, which needs no line break after a text that ends with a blank.
    line_start = len(text) - len("\n".join(lines))
    part_starts = itertools.accumulate(map(len, texts))
    for skipped in (0, *(start - line_start for start in part_starts if 0 < start - line_start < len(lines[0]))):
        pairs = [_name_and_value(first[skipped:], first_colons), *later_fields]
        if _checksum(name for name, _ in pairs) == int(match["checksum"], 16):
            return MovedFields(line_start + skipped, dict(pairs), bool(match["parsed"]))
    return None


def _name_and_value(written: str, colons_in_name: int) -> tuple[str, str]:
    *pieces_of_name, value = written.split(AFTER_NAME, colons_in_name + 1)
    return AFTER_NAME.join(pieces_of_name), value


def _checksum(names: Iterable[str], earlier: int = 0) -> int:
    return zlib.crc32(as_unicode("".join(f"{name}\n" for name in names)).encode(), earlier)
