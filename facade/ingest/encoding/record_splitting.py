"""Splits a record that is too large for one message into several *parts*, instead of truncating it.

The first part has the start of the text. The rest of the text follows, and then each field that is too large, written
as `name: value`. All parts have the time of the record and its small fields, so a search by service finds each of them.
`common.formats.entry_parts` says what ties them together, and `moved_fields` how those fields are found again. A *leaf*
is a flattened field: a dotted name and a value.
"""

import hashlib
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Annotated, Any

import msgspec

from common.config import Limits
from common.formats.entry_parts import ENTRY, MOVED, PART, number_of, total_of
from common.formats.lossless_values import Numeral, unique
from common.formats.unwrap_inner_message import as_unicode
from common.protocol.log_message import NAME_CHARACTERS, canonical
from common.query.error_tracking.root_cause_exception import root_cause
from common.query.levels.log_levels import level_of
from facade.ingest.bulk_json_helpers import rows_with
from facade.ingest.cooperative_yielding import checkpoint, slices
from facade.ingest.encoding import moved_fields
from facade.ingest.encoding.fields import (
    CUT,
    DROPPED,
    IMPORTANT,
    LONG_CHARACTERS,
    NOTES_BYTES,
    REST,
    FieldEncoder,
    json_of,
    scalar,
    truncated,
)
from facade.ingest.field_name_collisions import Leaf, leaves_of
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import Dated, LogRecord, ParsedBatch, Reading

SMALL_BYTES = 1_024  # fields up to this size are kept in their order, and larger ones from the smallest on
SPARE_FIELDS, SPARE_BYTES = 4, 256  # for PART, ENTRY, CUT or a level, and a time that cannot be stored
EXCERPT_BYTES = 16_384  # The first part keeps so much of a stack trace that is too large for its field.
SHORTEST_CUT_WORD = 12  # bytes; a part that ends in a shorter word was not cut within that word
STEM_CHARACTERS = NAME_CHARACTERS - 4  # a longer name has no room for a suffix such as _2


class CutRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the rest of a record takes over from its start, which has filled an earlier request."""

    parts: Annotated[int, msgspec.Meta(ge=1, le=2**31, description="Number of its parts so far")]
    time_ns: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1, description="Its time; 0 means its arrival time")]
    fields: Annotated[str, msgspec.Meta(description="Its small fields, as JSON")]
    is_in_line: Annotated[bool, msgspec.Meta(description="The cut is within a line")]
    is_dropped: Annotated[bool, msgspec.Meta(description="Its rest is not stored")] = False
    entry: Annotated[str, msgspec.Meta(max_length=64, description="The hash that its parts share")] = ""

    def continue_with(self, record: LogRecord) -> None:
        """Turn `record`, which has not been parsed, into the continuation of this one, with its time and fields."""
        fields = json_in(self.fields)
        record.fields = {**(fields if isinstance(fields, dict) else {}), **record.fields}
        record.time = self.time_ns or None
        record.nearby_time = None
        record.reading = Reading.VERBATIM
        record.dated = Dated.LOGGED


class Divider:
    """Splits parsed records that exceed the limits of a message.

    Args:
        limits: the size limits of a message's text and fields.
        shared, defaults: the further fields of all records, as for FieldEncoder.
        drops: returns True for a record that a drop query matches. It is called before a record is split, so that
            either all parts are stored or none.
        entry_bytes: the limit on the texts of all parts of a record. The field CUT names what has lost its end.
    """

    def __init__(
        self,
        limits: Limits,
        shared: Mapping[str, Any],
        defaults: Mapping[str, Any],
        drops: Callable[[LogRecord], bool] = lambda _: False,
        entry_bytes: int = sys.maxsize,
    ) -> None:
        self._entry_bytes = entry_bytes
        self._limits = limits
        self._drops = drops
        self._encoder = FieldEncoder(limits, shared, defaults)
        self._free_fields = limits.fields - len({**defaults, **shared}) - SPARE_FIELDS
        self._free_bytes = limits.fields_bytes - len(self._encoder.shared_json.encode()) - SPARE_BYTES

    def divided(self, batches: Iterable[ParsedBatch]) -> Iterator[ParsedBatch]:
        """Yield the batches, with each oversized record replaced by its parts."""
        for batch in batches:
            # Encoding is the test of size: the result is empty if any record does not fit. It is kept for later steps.
            batch.encoded = batch.encoded or self._encoder.encode_ordinary(batch.texts, batch.fields)

            # A record that arrives with the field PART also goes through `parts`. It would pass for a part of a split
            # record, which later steps do not test against the drop queries.
            if batch.encoded and not rows_with(batch.fields, PART):
                yield batch
            else:
                yield from map(
                    ParsedBatch.of, slices(part for record in batch.records() for part in self.parts(record))
                )

    def parts(
        self, record: LogRecord, before: int = 0, *, is_cut: bool = False, entry: str | None = None
    ) -> Iterator[LogRecord]:
        """The parts of a record, each of which fits a message; only the record if it fits, and none if it is dropped.

        Args:
            record: a record whose line has been read.
            before: how many of its parts an earlier request has stored.
            is_cut: it continues in a later request, so the number of its parts is not known yet.
            entry: the hash of those earlier parts, if there are any.
        """
        checkpoint()
        is_whole = not before and not is_cut
        # Drop queries are normally applied later, but not to messages with the field PART, which numbers the parts. So
        # a record that arrives with such a field must be tested here.
        if is_whole and PART in record.fields and self._drops(record):
            return

        # An ordinary record fits as it is.
        if is_whole and self._encoder.encode_ordinary([record.text], [record.fields]):
            yield record
            return

        # The text is cut into pieces. The fields that do not fit follow it as further text.
        most_bytes = self._limits.message_bytes
        leaves = list(_paced(leaves_of(record.fields)))  # the fields with their dotted names
        first_fields, lines, is_parsed = self._fields_and_lines(record, leaves)
        kept_text, lines, cut_names = _within(self._entry_bytes, record.text, lines)
        moved_text = "\n".join(line for _, line in lines).encode()
        texts = [*_pieces(kept_text, most_bytes), *_pieces(moved_text, most_bytes)] or [""]
        if lines and len(texts) == 1:  # The record has no text. Its moved fields need a later part for their note.
            texts.insert(0, "")
        if cut_names:
            first_fields = {**first_fields, CUT: truncated(",".join(cut_names), NOTES_BYTES // 3)}
        if is_whole and len(texts) == 1:
            yield msgspec.structs.replace(record, text=texts[0], fields=first_fields)
            return

        # Test the whole record against the drop queries, unless some of its parts are stored already. Then yield the
        # parts.
        if not before and self._drops(record):
            return

        # A part that has arrived again and is too long becomes several, which are numbered from its own number on.
        if is_whole and (own_number := number_of(record.fields)):
            before = own_number - 1
            is_cut = total_of(record.fields) != str(own_number)
            entry = str(record.fields.get(ENTRY, ""))

        # The later parts repeat only the small fields, so that a search by service finds them too.
        note = str(record.fields.get(MOVED, ""))  # A part that has arrived again may have one.
        if lines or is_parsed:
            note = moved_fields.note_of(lines, is_parsed=is_parsed, earlier=note)
        repeated_fields = self._repeated_fields(record, leaves)
        last_fields = self._repeated_fields(record, leaves, note) if note else repeated_fields
        entry = hash_of(record) if entry is None else entry
        link = {ENTRY: entry} if entry else {}  # If the earlier parts have no hash, these must not have one either.
        total = "?" if is_cut else before + len(texts)
        for number, text in enumerate(texts, 1):
            checkpoint()
            # The first part keeps the key, and no other record's key depends on how many parts there are.
            key = record.key if number == 1 else f"{record.key}.{number}"
            later_fields = last_fields if number == len(texts) else repeated_fields
            fields = first_fields if number == 1 else later_fields
            with_number = {**fields, PART: f"{before + number}/{total}", **link}
            part = msgspec.structs.replace(record, fields=with_number, key=key)
            part.join(text)  # A protocol that keeps the original line now keeps the part instead.
            yield part

    def without_excess_fields(self, record: LogRecord) -> tuple[Mapping[str, Any], list[tuple[str, str]]]:
        """Return the fields of a record that fit a message, and the name and a line of text for each of the others."""
        if self._encoder.encode_ordinary(["-"], [record.fields]):
            return record.fields, []
        fields, lines, _ = self._fields_and_lines(record, list(_paced(leaves_of(record.fields))))
        return fields, lines

    def cut_record(self, record: LogRecord, parts: int, *, is_in_line: bool, entry: str | None = None) -> CutRecord:
        """Return the state that a later request needs to continue a record of which `parts` parts are stored.

        If `parts` is 0, the record was dropped, and its rest will be dropped too. `entry` is the hash of the
        parts in earlier requests, or None if the record begins in this one.
        """
        if not parts:
            return CutRecord(1, 0, "{}", is_in_line, is_dropped=True)
        fields = json_of(self._repeated_fields(record, list(_paced(leaves_of(record.fields)))))
        entry = hash_of(record) if entry is None else entry
        return CutRecord(parts, max(ns_of(record.time), 0), as_unicode(fields), is_in_line, entry=entry)

    def _fields_and_lines(
        self, record: LogRecord, leaves: list[Leaf]
    ) -> tuple[Mapping[str, Any], list[tuple[str, str]], bool]:
        """Return the fields that a record's first part keeps, and the names and lines of those that become text.

        The third result is True if some are in neither, because they were parsed from the text, which still has them.
        """
        # If the shared fields alone fill a message, fields are not moved into the text, or every line would be split.
        has_room = self._free_fields > 0 and self._free_bytes > 0
        if not has_room or self._are_stored_whole(record.fields, leaves):
            return record.fields, [], False
        fields, too_large = self._choose_fitting_fields(leaves, self._free_bytes)
        lines = _as_lines(too_large, record.text)
        if lines and len(fields) < self._free_fields:
            fields |= self._excerpt_of_trace(too_large, fields)
        return fields, lines, len(lines) < len(too_large)

    def _repeated_fields(self, record: LogRecord, leaves: list[Leaf], note: str = "") -> dict[str, Any]:
        """Choose the fields that are repeated in each later message when an oversized record is split into several.

        These are its level, and as many fields as fit into an eighth of a message's size limit, so that a search by
        service finds every part. `leaves` are the record's fields as (dotted name, value). A `note` becomes the field
        MOVED, unless it is larger than all fields may be.
        """
        room = self._free_bytes - _encoded_bytes(MOVED, note)
        has_note = bool(note) and room >= 0
        max_bytes = min(room if has_note else self._free_bytes, self._limits.message_bytes // 8)
        repeated, _ = self._choose_fitting_fields([leaf for leaf in leaves if leaf[0] != MOVED], max_bytes)
        if has_note:
            if repeated and len(repeated) >= self._free_fields:
                repeated.popitem()
            repeated[MOVED] = note

        # The level may be stated only at the start of the text, or on some scale. Later parts get it by its name.
        if level := level_of(record.text, {**record.shared, **dict(leaves)}):
            repeated["level"] = level
        return repeated

    def _excerpt_of_trace(self, too_large: list[Leaf], kept: Mapping[str, Any]) -> dict[str, str]:
        """Return both ends of a stack trace among the fields that move into the text, or {} if they have none.

        The first part keeps this excerpt under the field's name, because the kind of an error is read from that part.
        """
        room = min(EXCERPT_BYTES, self._free_bytes - sum(_encoded_bytes(*leaf) for leaf in kept.items()))
        for name, value in too_large:
            if isinstance(value, str) and len(value) > room > SMALL_BYTES and len(name) <= STEM_CHARACTERS:
                checkpoint()
                excerpt = {name: truncated(as_unicode(value), room, partial(_encoded_bytes, name))}
                if root_cause("", excerpt):
                    return excerpt
        return {}

    def _are_stored_whole(self, fields: Mapping[str, Any], leaves: list[Leaf]) -> bool:
        """Check whether one message can hold all of these fields without loss, even with the part number added.

        `leaves` are the same fields flattened, as (dotted name, value).
        """
        # The encoder truncates long names, and has only limited room to record them in full. So too much data under
        # such names counts as a loss.
        below_long_names = sum(len(name) + len(json_of(value)) for name, value in leaves if len(name) > STEM_CHARACTERS)
        if below_long_names > LONG_CHARACTERS // 2:
            return False

        # Encode the fields as a trial, with a dummy text and generous room for PART. The encoder adds CUT if it has
        # truncated a value, and DROPPED if it has left fields out. The latter is harmless if REST holds those as JSON.
        _, encoded = self._encoder.encode_one("-", {**fields, PART: " " * SMALL_BYTES, ENTRY: ""})
        stored = json_in(encoded)
        if not stored or CUT in stored:
            return False
        return DROPPED not in stored or REST in stored

    def _choose_fitting_fields(self, leaves: list[Leaf], free_bytes: int) -> tuple[dict[str, Any], list[Leaf]]:
        """Divide (name, value) pairs into those that fit into `free_bytes` of JSON and the others. Return both.

        Fields of up to SMALL_BYTES are chosen first, beginning with the IMPORTANT ones such as the level. Larger fields
        follow, smallest first. Both results keep the original order.
        """
        # Measure each field as it would be encoded. A field whose name is too long is never kept.
        candidates = []
        for index, (name, value) in enumerate(leaves):
            checkpoint()
            if len(name) > STEM_CHARACTERS:
                continue
            size = _encoded_bytes(name, value)

            # Lower sorts first. All small fields count as equally large, so that importance decides among them.
            importance_rank = 0 if IMPORTANT.fullmatch(name) else 1
            priority = (max(size, SMALL_BYTES), importance_rank)
            candidates.append((priority, index, size))

        # Take the fields in that order, skipping any that no longer fits.
        kept_indexes = set[int]()
        for _, index, size in sorted(candidates):
            if size <= free_bytes and len(kept_indexes) < self._free_fields:
                kept_indexes.add(index)
                free_bytes -= size
        left_out = [leaf for index, leaf in enumerate(leaves) if index not in kept_indexes]
        return unique([leaves[index] for index in sorted(kept_indexes)]), left_out


def hash_of(record: LogRecord) -> str:
    """Return the value of ENTRY. It depends only on the record, so a retry gives its missing parts the same one."""
    content = as_unicode(f"{record.key} {record.text} {json_of(dict(record.fields))} {json_of(dict(record.shared))}")
    return hashlib.sha256(content.encode()).hexdigest()[:16]


def _encoded_bytes(name: str, value: object) -> int:
    """Return the most bytes that one field can take in the JSON of a message."""
    encoded = as_unicode(canonical(as_unicode(name)) + json_of(scalar(value))).encode()
    size = len(encoded) + len(":,_99")  # the punctuation, and a suffix in case its name is taken
    if type(value) is Numeral:  # a hidden field repeats its spelling
        size *= 2
    return size


def word_end(data: bytes) -> int:
    """Return a good position at which to cut UTF-8 text that continues after `data`.

    The best is after the last line break in its second half, then after a space or a comma there. Otherwise the cut is
    before the last character, which may be incomplete.
    """
    half = len(data) // 2
    for line_end in (b"\n", rb"\n"):  # the second is that within JSON
        if (start := data.rfind(line_end, half)) >= 0:
            return start + len(line_end)
    separator = max(data.rfind(byte, half) for byte in b" ,")
    if separator >= 0:
        return separator + 1
    continuation_bytes = bytes(range(0x80, 0xC0))  # a character of UTF-8 ends with up to three of them
    last_character = len(data.rstrip(continuation_bytes)) - 1
    return max(1, len(data) - 4, last_character)


def with_line_ends(texts: Sequence[str]) -> list[str]:
    """Return the texts of consecutive parts so that they add up to their entry.

    `word_end` cuts after a line break, a blank or a comma, or else within a word that fills half of a part. Any other
    part has ended a line, as before the fields that follow the entry's text, and gets a line break.
    """
    longest = max(len(text.encode(errors="replace")) for text in texts)
    word_bytes = min(max(longest // 2 - 4, SHORTEST_CUT_WORD), SMALL_BYTES)
    ended = []
    tail = b""  # It spans parts, because the last one of a collector's request may be only a few bytes of a long word.
    for text in texts[:-1]:
        tail = (tail + text[-word_bytes:].encode(errors="replace"))[-word_bytes:]
        ends_in_word = len(tail) == word_bytes and not any(separator in tail for separator in b"\n ,")
        if ends_in_word or text.endswith(("\n", "\\n", " ", ",")):
            ended.append(text)
        else:
            ended.append(f"{text}\n")
            tail = b""
    return [*ended, texts[-1]]


def with_carried_over(texts: Sequence[str], most_bytes: int) -> list[str]:
    """Move the end of each part that has over `most_bytes` to the start of the next. The last one may stay too long."""
    ended = [as_unicode(text).encode() for text in with_line_ends(texts)]
    data = b"".join(ended)
    results = []
    start = own_start = 0
    for text, with_end in zip(texts[:-1], ended, strict=False):
        end = own_start + len(as_unicode(text).encode())
        own_start += len(with_end)
        if end - start <= most_bytes:
            results.append(data[start:end])
            start = own_start
        else:
            size = word_end(data[start : start + most_bytes])
            results.append(data[start : start + size])
            start += size
    return [piece.decode(errors="replace") for piece in (*results, data[start:])]


def piece_count(text: str, most_bytes: int) -> int:
    """Return the number of parts that a text needs."""
    return sum(1 for _ in _pieces(as_unicode(text).encode(), most_bytes)) or 1


def _within(most_bytes: int, text: str, lines: list[tuple[str, str]]) -> tuple[bytes, list[tuple[str, str]], list[str]]:
    """Cut off what exceeds `most_bytes` in a record's text and the lines of its moved fields together.

    `lines` has each field's name with its line. Return the encoded text, what remains of the lines, and the names of
    what has lost its end, where "msg" is the text.
    """
    kept = []
    cut_names = []
    room = most_bytes
    for name, whole in [("msg", text), *lines]:
        data = as_unicode(whole).encode()
        if len(data) > room:
            data = data[:room].decode(errors="ignore").encode()
            cut_names.append(as_unicode(name))
            room = 0
        room = max(room - len(data), 0)
        kept.append(data)
    kept_lines = [(name, data.decode()) for (name, _), data in zip(lines, kept[1:], strict=True) if data]
    return kept[0], kept_lines, cut_names


def _pieces(data: bytes, most_bytes: int) -> Iterator[str]:
    """Cut a text in UTF-8 into pieces of at most so many bytes, between lines or words if possible."""
    start = 0
    while piece := data[start : start + most_bytes]:
        size = word_end(piece) if start + most_bytes < len(data) else len(piece)
        yield piece[:size].decode(errors="replace")
        start += size


def _paced(leaves: Iterable[Leaf]) -> Iterator[Leaf]:
    """The same leaves, with turns for other requests, because a record that is divided may have very many."""
    for leaf in leaves:
        checkpoint()
        yield leaf


def _as_lines(leaves: list[Leaf], text: str) -> list[tuple[str, str]]:
    """Return the name of each field with a line `name: value`, so that a large field can be stored as text.

    If the record's `text` is JSON or logfmt, a field that was parsed from it is left out, because the text already has
    it.
    """
    in_text = set(moved_fields.fields_in(text))
    written = ((name, moved_fields.as_value(value)) for name, value in leaves)
    return [
        (name, f"{name}{moved_fields.AFTER_NAME}{value}") for name, value in written if (name, value) not in in_text
    ]
