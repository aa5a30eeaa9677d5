"""Restores the text and the fields that a long entry had before it was split, for an erasure to test.

Fields that were too large have moved into the text. A note says where they are; see `moved_fields`. Older entries have
no note, and neither have those that were copied without their hidden fields. There, a line such as `user: ann` may
begin a field, or be a line of the field before. So such an entry has several *readings*, which end its fields at
different lines. An erasure takes it only if all of them match, and warns if only some do.
"""

import itertools
import re
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from common.formats.entry_parts import MOVED
from common.protocol.log_message import FieldValue, Message, fields_of, text_bytes
from facade.ingest.encoding import moved_fields
from facade.ingest.encoding.moved_fields import AFTER_NAME
from facade.ingest.encoding.record_splitting import SMALL_BYTES, with_line_ends
from facade.query import long_entries

_LABEL = re.compile(rf"^([^\s:]{{1,255}}){AFTER_NAME}", re.MULTILINE)  # how a moved field usually begins


class OriginalRecord(NamedTuple):
    """What a record may have been."""

    text: str
    fields: Mapping[str, FieldValue]


def readings(parts: Sequence[Message], tested_names: Collection[str]) -> list[OriginalRecord]:
    """Return the record that some parts were made of, or the readings of it that differ in the tested fields."""
    texts = with_line_ends([part.msg for part in parts])
    if noted := _by_note(parts, texts):
        return [noted]

    fields = fields_of(long_entries.joined(parts).fields)  # An excerpt shows exactly where its stack trace is.
    text = "".join(texts)
    missing = set(tested_names) - fields.keys()
    if not missing:
        return [OriginalRecord(text, fields)]
    narrow, likely, wide = _guessed(_moved_text(parts, texts), missing)

    # If the text was parsed, its small members are fields. If it has no small ones, that cannot be seen.
    members = dict(moved_fields.fields_in(text)) if any(name.rpartition(".")[2] in text for name in missing) else {}
    left_out = {name: members[name] for name in missing & members.keys() if text_bytes(members[name]) > SMALL_BYTES}
    wide |= left_out
    if not members.keys().isdisjoint(fields):
        narrow |= left_out
        likely |= left_out
    guesses = (guess for guess, _ in itertools.groupby((narrow, likely, wide)))  # without equal ones
    return [OriginalRecord(text, {**fields, **guess}) for guess in guesses]


def _by_note(parts: Sequence[Message], texts: Sequence[str]) -> OriginalRecord | None:
    """Restore a record by its note. Return None if it has none that fits. `texts` add up to the entry."""
    notes = [fields_of(part.fields).get(MOVED) for part in parts]
    last = max((index for index, note in enumerate(notes) if note), default=None)
    if last is None:
        return None
    up_to_note = [*texts[:last], parts[last].msg]
    moved = moved_fields.described_by(str(notes[last]), up_to_note)
    if not moved:
        return None

    # The line break before the fields is not the text's own, unless it is stored at the end of a part.
    text = "".join(up_to_note)[: moved.start]
    ends = itertools.accumulate(map(len, texts))
    is_own_end = any(end == moved.start and part.msg.endswith("\n") for end, part in zip(ends, parts, strict=True))
    if not is_own_end and moved.values:
        text = text.removesuffix("\n")
    parsed = dict(moved_fields.fields_in(text)) if moved.is_parsed else {}
    rest = "".join(texts[last + 1 :])  # from further requests of the collector
    return OriginalRecord(text + rest, {**parsed, **fields_of(parts[0].fields), **moved.values})


def _moved_text(parts: Sequence[Message], texts: Sequence[str]) -> str:
    """Return the end of an entry from its first moved field on, or "". That field begins a part of its own."""
    for index in range(1, len(parts)):
        # The entry's own text has ended if the previous part needs a line break, or is too short to have been cut.
        previous = parts[index - 1].msg
        has_ended = texts[index - 1] != previous or 2 * text_bytes(previous) < text_bytes(parts[index].msg)
        if has_ended and _LABEL.match(texts[index]):
            return "".join(texts[index:])
    return ""


def _guessed(moved_text: str, names: Collection[str]) -> tuple[dict[str, str], dict[str, str], dict[str, str]]:
    """Return three guesses at the fields with some names.

    In the narrow one, each line that looks like a field begins one. In the likely one, only a large value does, and a
    small one is a line of the field before. The wide one has the same fields, but each runs to the end of the text.
    """
    labels = list(_LABEL.finditer(moved_text))
    ends = [*(label.start() - 1 for label in labels[1:]), len(moved_text)]
    narrow: dict[str, str] = {}
    large_labels = []
    wide: dict[str, str] = {}
    for label, end in zip(labels, ends, strict=False):
        value = moved_text[label.end() : end]
        is_large = not label.start() or text_bytes(value) > SMALL_BYTES
        if is_large:
            large_labels.append(label)
        if label[1] in names and label[1] not in wide:
            narrow[label[1]] = value
            if is_large:
                wide[label[1]] = moved_text[label.end() :]

    likely: dict[str, str] = {}
    for label, following in itertools.zip_longest(large_labels, large_labels[1:]):
        if label[1] in names:
            likely.setdefault(label[1], moved_text[label.end() : following.start() - 1 if following else None])
    return narrow, likely, wide
