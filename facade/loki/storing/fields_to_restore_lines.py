"""Adds hidden fields (*notes*) to a record, from which the original line of a Loki push can be restored exactly.

Loki's clients expect to read back what they pushed, but a JSON line is stored as a text and separate fields. To get it
back without storing it twice, a record has two notes, which `common.query.loki.restoring_pushed_lines` reads:

    pushed    {app="web"}  {"msg":"paid","id":7,"total":1.50}
    layout    app;;{"msg":"$t","id":$f,"total":$r}
    remainder 1.50

The *layout* has two halves: the *labels part*, and the *line part*, which is the line with a *hole* in place of each
value. A hole says where its value is stored: in the text (`$t`), in a field (`$f`), in the *remainder* (`$r`), or in
the record's time. The last type is a *clock*, which also says how to spell that time. The *structure* of a line is the
text around its values, and a *filling* is its list of holes.

The notes are made last, from the text and the fields as they will be stored. A value is left out of the remainder only
if it is found there. So the line comes back byte for byte, whatever parsing has renamed, converted or truncated.

A value is searched in the encoded fields, which is several times as fast as decoding them. That is exact, because
canonical JSON has `,"name":` only at the start of a member; `with_commas` makes that true of the first member too.
Lines with the same *signature* differ only in their values, so only one of them is examined. `json_line_signatures`
finds the signatures when it parses a batch.

A regular expression for each layout would be faster for a logger with few of them. But each takes a millisecond to
compile, and many loggers have thousands.
"""

import functools
import re
from collections.abc import Hashable, Mapping, Sequence
from itertools import count, repeat
from operator import attrgetter, not_
from typing import Any

from msgspec.json import encode

from common.config import Limits
from common.formats.unwrap_inner_message import as_unicode
from common.protocol.log_message import FIELDS_BYTES, MOST_FIELDS, canonical, fields_of, text_bytes
from common.query.labels.loki_labels import DETECTED_LEVEL
from common.query.loki import rebuild_line_timestamps, restoring_pushed_lines
from common.query.loki.parsers import JsonMember, JsonType
from common.query.loki.rebuild_line_timestamps import Clock
from common.query.loki.restoring_pushed_lines import Hole, SentLabel
from common.query.records.service_and_host import LOKI_SERVICE_LABELS, SERVICE_NAME
from common.query.values.text_normalisation import EXTRACTED, LAYOUT, REMAINDER
from facade.ingest.bulk_json_helpers import picked, rows_by_notation, rows_where, signature_of
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import SHORTEST_BYTES, FieldEncoder, exceeds, truncated
from facade.ingest.encoding.hidden_fields import NoteWriter, member_start, with_commas
from facade.ingest.json_decoding import RARE_ESCAPE
from facade.ingest.record_types import LogRecord, line_of
from facade.ingest.stream_label_caches import BoundedCache, LabelCache
from facade.loki.storing.pushed_record_types import DecodedStream, LineSignature, ParsedStream, Push, PushedRecord

MOST_HOLES = 300  # a line with more values is kept whole, because the fields have no room for them
CACHED_CHARACTERS = 4_096  # limit on the literals of a structure that is kept for the next line
CACHED_FILLINGS = 16  # limit on the fillings that such a structure keeps
CACHED_SIGNATURES = 1_024
SAFE_CHARACTERS = FIELDS_BYTES // 4  # Shorter fields certainly fit, because a character has at most four bytes.
# Limits for a record that is too large for its usual notes.
LABELS_BYTES, LINE_PART_BYTES = 40_960, 4_096  # Loki allows 15 labels of 2,048 bytes
SHORT_CHARACTERS = 200  # a longer label does not name a service

Pairs = list[tuple[str, str]]

_template_cache: dict[Hashable, str] = {}  # by the signatures of a line and of its fields
_labels_parts = BoundedCache[Hashable, str]()  # by the names of the labels and of the metadata
_WITHOUT_VALUE = (JsonType.NULL, JsonType.OBJECT)

_CONTENT = r'(?:[^"\\\n]++|\\.)*+'
_ITEMS = rf'"{_CONTENT}"|[^"\[\]\n]++'  # of an array
_ARRAY_CONTENT = rf"(?:{_ITEMS}|\[(?:{_ITEMS}|\[(?:{_ITEMS})*+\])*+\])*+"
_SCALAR = "-?[0-9][-+.0-9eE]*+|true|false"
# The end of a key up to its value, and that value without its quotes or brackets.
_VALUE = re.compile(rf'(" *+: *+["\[]?+)((?<="){_CONTENT}(?=")|(?<=\[){_ARRAY_CONTENT}(?=\])|(?<=[: ])(?:{_SCALAR}))')


class LayoutWriter(NoteWriter):
    """Adds the notes to the fields of pushed records. A text changes only if its record has no room for them."""

    def __init__(self) -> None:
        self._labels: Mapping[str, Any] | None = None  # those of the previous record
        self._stream: StreamLabels

    def batch_of(self, records: list[LogRecord]) -> ParsedStream:
        return DecodedStream.of(records).as_parsed()

    def of_batch(
        self, batch: ParsedStream, texts: list[str], all_fields: list[str], times_ns: list[int] | None, /
    ) -> tuple[list[str], list[str]]:
        """Return the texts of a batch, and its encoded fields with the *notes* that restore the pushed lines.

        `times_ns` are the records' own times, or None if their ids have the time of arrival instead.
        """
        stream = self._stream_of(batch.pushes[0].labels)  # only records without labels can be of several streams
        # Lines with the same signature differ only in their values, so they get their notes together. But signatures
        # are valid only for the fields that the parser itself has encoded. "" stands for a line without notes yet.
        has_signatures = batch.signatures and all_fields is batch.encoded
        noted = _noted_by_signature(batch, stream) if has_signatures else [""] * len(texts)

        # The lines that have no notes yet are examined one by one. If a result may be too large, all of them are.
        may_be_too_large = max(map(len, noted)) > SAFE_CHARACTERS
        rows = range(len(texts)) if may_be_too_large else rows_where(map(not_, noted))
        texts = list(texts)
        for row in rows:
            time_ns = times_ns[row] if times_ns else None
            texts[row], noted[row] = stream.noted(batch.pushes[row], texts[row], all_fields[row], time_ns)
        return texts, noted

    def of_record(self, record: PushedRecord, text: str, fields: str, time_ns: int, /) -> tuple[str, str]:
        return self._stream_of(record.push.labels).noted(record.push, text, fields, time_ns)

    def _stream_of(self, labels: Mapping[str, Any]) -> "StreamLabels":
        """Return the StreamLabels for some labels.

        The last result is kept, because large ones skip the shared cache.
        """
        if labels is not self._labels:
            self._stream = _streams.get(labels)
            self._labels = labels
        return self._stream


class StreamLabels:
    """The labels of a stream, as the first half of a layout.

    Attributes:
        usual_part: that half for a record without metadata, whose fields have the labels as they are.
    """

    def __init__(self, labels: Mapping[str, Any]) -> None:
        """Prepare what all lines of the stream need: the labels as JSON, and the list of their names for the layout."""
        self._texts = _as_texts(labels)
        if len(canonical(self._texts)) > LABELS_BYTES // 8:  # cut once, instead of for each line
            self._texts = dict(_fitting(self._texts, {})[0])

        # This is how the labels appear in a record's encoded fields if none was changed, such as `,"app":"web",`.
        self._usual_members = f",{canonical(self._texts)[1:-1]}," if self._texts else ","
        self.usual_part = restoring_pushed_lines.encode_labels(list(self._texts), [])
        self._names = tuple(self._texts)

    def noted(self, push: Push, text: str, fields: str, time_ns: int | None) -> tuple[str, str]:
        """Return one record's text, and its encoded fields with the notes from which its pushed line is restored.

        The *layout* lists the labels, and then gives the line with a placeholder for each value (the line part). The
        *remainder* holds the values that are stored nowhere else. `time_ns` is the record's own time, or None if its id
        has the time of arrival. If the notes do not fit, the fields are truncated, and the text may change.
        """
        line = push.line if push.line.isascii() else as_unicode(push.line)
        encoded = with_commas(fields)
        line_part, remainder = _line_part(line, time_ns, text, encoded)
        noted = _joined(encoded, self.labels_part(encoded, push) + line_part, remainder)
        if len(noted) > SAFE_CHARACTERS and exceeds([noted], FIELDS_BYTES):
            return _within_limit(self.part_with_values(push), line, fields)
        return text, noted

    def ends_each(self, all_fields: list[str]) -> bool:
        """True if the encoded fields of each record end with the labels as they are."""
        end = self._usual_members[:-1] + "}"
        return all(map(str.endswith, all_fields, repeat(end)))

    def labels_part(self, encoded: str, push: Push) -> str:
        """Return the list of a record's labels and metadata, for the hidden field (*layout*) that restores its push.

        If the fields contain them unchanged, their names are enough, as in `app pod;trace_id;`. Any other is listed
        with its value. `encoded` are the fields as JSON, with commas in place of the outer braces.
        """
        has_usual_labels = self._usual_members in encoded
        if has_usual_labels and not push.metadata:
            return self.usual_part

        # If the metadata is stored unchanged too, the result depends only on the names, so it is cached.
        if has_usual_labels and _is_stored_as_it_is(push.metadata, encoded):
            key = self.usual_part, tuple(push.metadata)
            part = _labels_parts.get(key)
            if part is None:
                part = restoring_pushed_lines.encode_labels(self._names, tuple(push.metadata))
                _labels_parts.put(key, part, len(part))
            return part

        # Something is stored differently, so check each label and each entry of the metadata.
        stream = self._names if has_usual_labels else _sent_labels(self._texts, encoded)
        return restoring_pushed_lines.encode_labels(stream, _sent_labels(_metadata_of(push), encoded))

    def part_with_values(self, push: Push) -> str:
        """Like `labels_part`, but within LABELS_BYTES. It needs no field, because each may yet be truncated."""
        return restoring_pushed_lines.encode_labels(*_fitting(self._texts, _metadata_of(push)))


_streams = LabelCache(StreamLabels)


class _ValueLocations:
    """Where the values of a line are stored. The next line with the same structure usually has them in the same places.

    Attributes:
        line_part: the second half of a layout.
    """

    def __init__(self, structure: "LineStructure", holes: Sequence[Hole | Clock]) -> None:
        """Prepare the checks of `try_apply_to` for JSON lines with this structure (the text around their values).

        `holes` has an item for each value of the line, which says where it is stored: in the record's text, in a field,
        in the record's time (a `Clock`), or else in the hidden field called the *remainder*.
        """
        self.line_part = restoring_pushed_lines.encode_line(structure.literals, holes)
        self._in_remainder = [index for index, hole in enumerate(holes) if restoring_pushed_lines.has_remainder(hole)]
        self._indexes_in_text = [index for index, hole in enumerate(holes) if hole is Hole.TEXT]
        in_fields = [index for index, hole in enumerate(holes) if hole is Hole.FIELD]
        self._time_slot = next(((index, hole) for index, hole in enumerate(holes) if isinstance(hole, Clock)), None)

        # `try_apply_to` can verify only fields, the text and one clock.
        verifiable = len(in_fields) + len(self._indexes_in_text)
        if self._time_slot:
            verifiable += 1
        self._is_verifiable = verifiable == len(holes)

        self._fields_template = _format_string_of_fields(structure, in_fields)

    def try_apply_to(
        self, structure: "LineStructure", values: list[str], time_ns: int, text: str, encoded: str
    ) -> bool:
        """Check whether another JSON line has each value stored in the same place as the line that this describes.

        A value is stored in a field, in the record's text, or (for a timestamp) as the record's time. Checking the
        known places is faster than searching for each value.

        `values` are those of the other line, which must have no rare escapes, such as those for Unicode. `time_ns`,
        `text` and `encoded` are its record's time, text and JSON fields.

        On success this changes `values`: the timestamp is replaced by those digits that `time_ns` cannot give back.
        """
        if not self._is_verifiable:  # Some value is stored in another way, such as in the remainder.
            return False
        expected_fields = self._fields_template.format(*values)  # such as `,"id":7,"path":"/",`
        if expected_fields not in encoded:
            return False

        # `structure.hole` says where a value is stored. Hole.REMAINDER means neither in the text nor in a field.
        for index in self._indexes_in_text:
            if structure.hole(index, values[index], text, encoded) is not Hole.TEXT:
                return False

        # The other line's timestamp must have the same format, and must likewise be stored only as the record's time.
        # `rest_of` returns None if the format does not fit.
        if self._time_slot:
            index, time_format = self._time_slot
            is_in_text_or_field = structure.hole(index, values[index], text, encoded) is not Hole.REMAINDER
            if is_in_text_or_field:
                return False
            extra_digits = time_format.rest_of(values[index], time_ns)
            if extra_digits is None:
                return False
            values[index] = extra_digits
        return True

    def remainder(self, values: list[str]) -> str | None:
        return "\n".join([values[index] for index in self._in_remainder]) if self._in_remainder else None


class LineStructure:
    """The text around the values of a JSON line, which all lines from the same logging call share.

    Attributes:
        literals: the pieces of text between the values.
        json_types: the JSON type of each value.
        names: the field name for each value.
        keys: `,"name":` for each value, as it appears in the encoded fields.
        has_fixed_values: the literals contain a value other than null, such as an array that is nested too deeply.
        latest: the filling of the previous line.
    """

    def __init__(self, literals: list[str], members: list[JsonMember]) -> None:
        """Describe a line from the `literals` between its values, and the `members` of a sample with those literals."""
        # A *hole* is a gap between two literals, in which a value stands. Null and objects need none. Any other value
        # without a hole, such as a deeply nested array, is fixed in the literals.
        members_with_holes = restoring_pushed_lines.members_of_holes(members)
        self.has_fixed_values = len(members_with_holes) < sum(member.kind not in _WITHOUT_VALUE for member in members)
        self.literals = literals
        self.json_types = [member.kind for member in members_with_holes]
        self.names = [".".join(member.path) for member in members_with_holes]
        self.keys = list(map(member_start, self.names))
        self.latest: _ValueLocations | None = None
        self._fillings: dict[tuple[Hole | Clock, ...], _ValueLocations] = {}

    def member(self, index: int, value: str) -> str:
        """How the encoded fields have a value under its own name."""
        return (
            f'{self.keys[index]}"{value}",'
            if self.json_types[index] is JsonType.STRING
            else f"{self.keys[index]}{value},"
        )

    def hole(self, index: int, value: str, text: str, encoded: str) -> Hole:
        """Find where the line's value at `index` is stored, and return the placeholder (*hole*) that says so.

        `value` is spelled as in the line. `text` is the record's stored text, and `encoded` are its fields as JSON with
        commas for the outer braces, so that each member appears as `,"name":value,`. Hole.REMAINDER means that the
        value is in neither, and must be stored separately.
        """
        key = self.keys[index]
        json_type = self.json_types[index]
        if json_type is JsonType.ARRAY:  # a field holds an array as a text of JSON
            stored = canonical(f"[{value}]")
            return Hole.ARRAY if f"{key}{stored}," in encoded else Hole.REMAINDER
        if "\\" in value and RARE_ESCAPE.search(value):  # encoding the stored value would not give this spelling
            return Hole.REMAINDER

        # Try the places in order: a field of that name, the text (perhaps without a final line break), a renamed field.
        member = self.member(index, value)
        if member in encoded:
            return Hole.FIELD
        if json_type is JsonType.STRING:
            escaped_text = restoring_pushed_lines.escaped(text)
            if value.removesuffix("\\n") == escaped_text:
                return Hole.TEXT if value == escaped_text else Hole.TEXT_AND_BREAK
        if EXTRACTED in encoded:  # the field may be NAME_extracted, because a label has its name
            end_of_name = len(key) - len('":')
            if f"{member[:end_of_name]}{EXTRACTED}{member[end_of_name:]}" in encoded:
                return Hole.RENAMED
        return Hole.REMAINDER

    def filling(self, holes: Sequence[Hole | Clock]) -> _ValueLocations:
        """Return the cached or a new filling for these holes, and remember it as `latest`."""
        key = tuple(holes)
        if not (filling := self._fillings.get(key)):
            if len(self._fillings) >= CACHED_FILLINGS:
                self._fillings.clear()
            filling = self._fillings[key] = _ValueLocations(self, holes)
        self.latest = filling
        return filling


def _format_string_of_fields(structure: LineStructure, indexes: list[int]) -> str:
    """Build a format string that writes some of a JSON line's values as they appear in the stored fields.

    `indexes` selects the values. For the line `{"msg":"paid","id":7,"path":"/"}` and the indexes [1, 2], the result is
    `,"id":{1},"path":"{2}",`. Formatting it with the line's values gives `,"id":7,"path":"/",`.
    """
    marker = "\1"  # It stands for the value while braces are escaped. JSON never has it unescaped in a name.
    members = []
    for index in indexes:
        member = structure.member(index, marker).removesuffix(",")  # The next member begins with this comma.
        escaped = member.replace("{", "{{").replace("}", "}}")  # `format` must not interpret a brace in a name.
        placeholder = "{" + str(index) + "}"
        members.append(escaped.replace(marker, placeholder))
    return "".join(members) + ","


def _noted_by_signature(batch: ParsedStream, stream: StreamLabels) -> list[str]:
    """Return each record's encoded fields with its notes, or "" for a line that must be examined by itself.

    The notes restore the pushed line. The *layout* consists of a labels part and a line part, in which a *hole*
    replaces each value. The *remainder* has the digits of the timestamp that the record's time cannot give back.

    Lines with the same *signature* differ only in their values. If their timestamps are spelled alike and their labels
    are equal too, they have the same layout. It is computed once, from the first of them, which is their *sample*.
    """
    all_fields = batch.encoded
    time_holes, time_rests = _time_formats_and_leftovers(batch)

    labels_parts = _label_list_of_each(batch, stream)

    # The sample of a row is the first row with the same key. `setdefault` records that row, and returns it.
    keys = zip(batch.signatures, time_holes, labels_parts, strict=True)
    samples: dict[object, int] = {}
    sample_of_each = list(map(samples.setdefault, keys, count()))

    # Compute the notes of each sample.
    ends: dict[int, str] = {}  # by sample, the notes that replace the closing brace of the fields
    with_remainder: set[int] = set()  # the samples whose clock cannot restore all of the time
    for row in samples.values():
        checkpoint()
        line_part = _cached_template(batch, row, time_holes[row], labels_parts[row])
        if line_part:
            # Encode an object that has only the layout, and turn its opening brace into a comma.
            only_layout = _joined(",", labels_parts[row] + line_part, None)
            ends[row] = "," + only_layout.removeprefix("{")
            if batch.line_times[row] and restoring_pushed_lines.has_remainder(time_holes[row]):
                with_remainder.add(row)

    # Give each record the notes of its sample, and then its own remainder where the clock needs one.
    noted = [
        fields[:-1] + end if end and fields else ""
        for fields, end in zip(all_fields, map(ends.get, sample_of_each), strict=True)
    ]
    if with_remainder:
        for row in rows_where(map(with_remainder.__contains__, sample_of_each)):
            if noted[row]:
                noted[row] = f'{noted[row][:-1]},"{REMAINDER}":"{time_rests[row]}"}}'  # a time needs no escapes
    return noted


def _label_list_of_each(batch: ParsedStream, stream: StreamLabels) -> list[str]:
    """Return for each record the list of its Loki labels and metadata, such as `app pod;trace_id;`.

    This list begins the hidden field from which the pushed line is restored. It is the same for all records if none has
    metadata, and all have the stream's labels unchanged at the end of their fields.
    """
    has_metadata = any(map(attrgetter("metadata"), batch.pushes))
    if not has_metadata and stream.ends_each(batch.encoded):
        return [stream.usual_part] * len(batch.encoded)
    return list(map(stream.labels_part, map(with_commas, batch.encoded), batch.pushes))


def _time_formats_and_leftovers(batch: ParsedStream) -> tuple[list[Hole | Clock], Sequence[str]]:
    """Work out how to restore each line's original timestamp from its record's time.

    Return two lists with an item per line:

    - The timestamp's format (a `Clock`), or Hole.REMAINDER if no format reproduces it.
    - The text that must be stored as well: any digits that the format cannot reproduce, or the whole timestamp if
      there is no format.
    """
    timestamps = _times_as_texts(batch.line_times)

    # Start with no format for any line. Then look for one in each group of timestamps that are written alike.
    all_formats: list[Hole | Clock] = [Hole.REMAINDER] * len(timestamps)
    all_leftovers = list(timestamps)
    for rows in rows_by_notation(timestamps):
        found_clocks, leftovers = rebuild_line_timestamps.find_alike(picked(timestamps, rows), picked(batch.ns(), rows))
        formats = [clock or Hole.REMAINDER for clock in found_clocks]

        # Usually one group has all rows.
        if len(rows) == len(timestamps):
            return formats, leftovers
        list(map(all_formats.__setitem__, rows, formats))  # assigns each row without a loop in Python
        list(map(all_leftovers.__setitem__, rows, leftovers))
    return all_formats, all_leftovers


def _times_as_texts(times: list[Any]) -> list[str]:
    """Convert the timestamps that were decoded as numbers back to text, so that 1795507200 becomes "1795507200"."""
    if set(map(type, times)) == {str}:
        return times
    # A number with an unusual spelling, such as a final 0 after the point, has that spelling in its attribute `text`.
    return [time if type(time) is str else getattr(time, "text", None) or repr(time) for time in times]


def _cached_template(batch: ParsedStream, row: int, time_placeholder: Hole | Clock, labels_part: str) -> str:
    """Return the template of the JSON line at `row`: the line with a placeholder in place of each value.

    For example, `{"msg":"paid","id":7}` gives an abbreviated form of `{"msg":"$t","id":$f}`, where `$t` stands for the
    stored text and `$f` for a field. Lines that differ only in their values have the same *signature*, and share a
    template, which is cached across requests. Return "" if this line cannot share one.

    `labels_part`, the list of the line's labels, is only part of the cache's key.
    """
    signature_items = batch.signatures[row]
    if not signature_items:
        return ""
    # The first items of the signature describe the line. The others describe its fields, but can be compared only
    # within one batch, so the key has `signature_of(fields)` instead.
    signature = LineSignature._make(signature_items[: len(LineSignature._fields)])
    cache_key = signature, signature_of(batch.fields[row]), time_placeholder, labels_part
    template = _template_cache.get(cache_key)
    if template is not None:
        return template

    template = _template_of_signature(batch, row, signature, time_placeholder)
    if len(_template_cache) >= CACHED_SIGNATURES:
        _template_cache.clear()
    characters = len(batch.pushes[row].line) + len(batch.encoded[row]) + len(labels_part)
    if characters < CACHED_CHARACTERS:  # The cache counts only entries, so this bounds its memory.
        _template_cache[cache_key] = template
    return template


def _template_of_signature(batch: ParsedStream, row: int, signature: LineSignature, time_hole: Hole | Clock) -> str:
    """Compute from one row the line part of the layout that all lines with its signature share.

    Return "" if they cannot share one, because where a value is stored depends on that value.
    """
    structure, values = split_line(batch.pushes[row].line)
    if not structure or structure.has_fixed_values:  # A value, such as a deeply nested array, has no hole.
        return ""

    # An array is stored without spaces between its items, so it cannot restore a line that has them.
    if JsonType.ARRAY in structure.json_types and signature.separator != ",":
        return ""

    # Each value must be stored where its name alone implies: as the record's time, as the text, or as a field.
    encoded = with_commas(batch.encoded[row])
    holes: list[Hole | Clock] = []
    for index, (name, value) in enumerate(zip(structure.names, values, strict=True)):
        hole = structure.hole(index, value, batch.texts[row], encoded)
        expected = (Hole.TEXT,) if name == signature.text_name else (Hole.FIELD, Hole.RENAMED, Hole.ARRAY)
        if name == signature.time_name:
            holes.append(time_hole)
        elif hole in expected:
            holes.append(hole)
        else:  # such as the number 1.50
            return ""
    return structure.filling(holes).line_part


def _line_part(line: str, time_ns: int | None, text: str, encoded: str) -> tuple[str, str | None]:
    """Return a pushed line with a placeholder (a *hole*) for each value, and its *remainder* or None.

    `{"msg":"paid","id":7,"total":1.50}` gives an abbreviated form of `{"msg":"$t","id":$f,"total":$r}`, and `1.50`. The
    value of `$t` is the stored `text`, that of `$f` is in the stored fields, and that of `$r` is in neither, so it goes
    into the remainder.

    `encoded` are the fields as JSON with commas for the outer braces. `time_ns` is the record's own time, from which a
    timestamp can be spelled again, or None if its id has the time of arrival.
    """
    structure, values = split_line(line)
    if not structure:
        return _plain_note(line, text)

    # The previous line with this structure probably had the same holes (its *filling*). Verifying those is faster than
    # searching for each value.
    latest = structure.latest
    has_rare_escape = "\\" in line and RARE_ESCAPE.search(line)
    if (
        latest
        and time_ns is not None
        and not has_rare_escape
        and latest.try_apply_to(structure, values, time_ns, text, encoded)
    ):
        return latest.line_part, latest.remainder(values)

    # Otherwise search for each value.
    holes: list[Hole | Clock] = [structure.hole(index, value, text, encoded) for index, value in enumerate(values)]
    if time_ns is not None:  # a value that is stored nowhere may be the record's time
        for index, hole in enumerate(holes):
            if hole is Hole.REMAINDER and (clock_and_rest := rebuild_line_timestamps.find(values[index], time_ns)):
                holes[index], values[index] = clock_and_rest
    filling = structure.filling(holes)
    return filling.line_part, filling.remainder(values)


def split_line(line: str) -> tuple[LineStructure | None, list[str]]:
    """Split a JSON line into its structure and its values. The structure is None unless it is a regular object.

    The *structure* is the text around the values: `{"msg":"paid","id":7}` has `{"msg":"…","id":…}`, and the values
    `paid` and `7`.
    """
    if not line.lstrip().startswith("{"):
        return None, []

    # The parts come in threes: `{"id":7}` gives `{"id`, `":` and `7`, and then `}`.
    parts = _VALUE.split(line, MOST_HOLES + 1)
    values = parts[2::3]
    del parts[2::3]
    if len(values) > MOST_HOLES:
        return None, []
    is_short = len(line) < CACHED_CHARACTERS or sum(map(len, parts)) < CACHED_CHARACTERS
    structure = _cached_structure(tuple(parts)) if is_short else _structure(tuple(parts))
    return structure, values


def _plain_note(line: str, text: str) -> tuple[str, str | None]:
    """Return the line part and the remainder for a line that is not JSON.

    The line is either the stored text (`$t`), perhaps followed by line breaks, or it becomes the remainder (`$r`).
    """
    if line == text:
        return "$t", None
    if line.startswith(text) and not line[len(text) :].strip("\r\n"):
        return restoring_pushed_lines.encode_line(["", line[len(text) :]], [Hole.TEXT]), None
    return "$r", line


def _structure(parts: tuple[str, ...]) -> LineStructure | None:
    """Describe a JSON line, given the pieces of text around its values. Return None unless they form regular JSON.

    `parts` alternate between the text up to the end of a name, and the punctuation between that name and its value. For
    `{"id":7,"msg":"paid"}`, they are `{"id`, `":`, `,"msg`, `":"` and `"}`.
    """
    checkpoint()

    # Join each text with its punctuation, which gives all that stands between two values. The last text has none.
    up_to_names = parts[::2]
    separators = (*parts[1::2], "")
    literals = [text + separator for text, separator in zip(up_to_names, separators, strict=True)]

    # Parse a sample line with these literals, to learn the name and the type of each value.
    members = restoring_pushed_lines.sample_members(literals)
    return None if members is None else LineStructure(literals, members)


_cached_structure = functools.lru_cache(maxsize=512)(_structure)


def _as_texts(labels: Mapping[str, Any]) -> dict[str, str]:
    """The labels with their values as texts. As in Loki, an empty one does not exist."""
    texts = {}
    for name, value in labels.items():
        text = value if isinstance(value, str) else line_of(value)
        if name and text and value is not None:
            texts[as_unicode(name)] = as_unicode(text)
    return texts


def _metadata_of(push: Push) -> dict[str, str]:
    metadata = _as_texts(push.metadata)
    if level := metadata.get(DETECTED_LEVEL):
        metadata[DETECTED_LEVEL] = restoring_pushed_lines.LOKI_LEVELS.get(level.lower(), level)
    return metadata


def _is_stored_as_it_is(metadata: Mapping[str, Any], encoded: str) -> bool:
    """Check whether the encoded fields start with exactly this metadata, so that the layout needs only its names.

    Metadata that `_metadata_of` would convert or leave out does not qualify.
    """
    # The layout leaves out empty values, and respells `detected_level` as Loki does. A name that begins with a comma
    # cannot be searched for reliably.
    for name, value in metadata.items():
        if type(value) is not str or not value or name[:1] in ("", ","):
            return False
        if name == DETECTED_LEVEL and restoring_pushed_lines.LOKI_LEVELS.get(value.lower(), value) != value:
            return False
    try:
        return encoded.startswith(f",{encode(metadata).decode()[1:-1]},")
    except UnicodeEncodeError:
        return False


def _sent_labels(labels: Mapping[str, str], encoded: str) -> tuple[SentLabel, ...]:
    """Describe labels for the layout: by name if the encoded fields have the same value, else as (name, value)."""
    if len(labels) > MOST_FIELDS:  # most of these cannot be fields, and searching for each would be slow
        return tuple(labels.items())
    return tuple(
        name if f"{member_start(name)}{canonical(value)}," in encoded else (name, value)
        for name, value in labels.items()
    )


def _joined(encoded: str, layout: str, remainder: str | None) -> str:
    """Fields from `with_commas` as a JSON object again, with the layout and the remainder as its last members."""
    end = "}" if remainder is None else f',"{REMAINDER}":{encode(remainder).decode()}}}'
    return f'{{{encoded[1:]}"{LAYOUT}":{encode(layout).decode()}{end}'


def _within_limit(labels_part: str, line: str, fields: str) -> tuple[str, str]:
    """Return the text and the fields, with notes, of a record that was too large for its usual notes.

    Its fields are truncated to make room. A line that fits into a message's text becomes that text, and so stays exact.
    A longer one is truncated, so the pipeline stores it in parts instead.

    The notes are the hidden fields that restore the pushed `line`. `labels_part` is their finished list of labels.
    """
    # Encode the fields again within the room that the notes leave, with the whole line as the text.
    decoded = fields_of("{" + with_commas(fields)[1:-1] + "}")
    room = FIELDS_BYTES - text_bytes(_joined(",", labels_part, None)) - LINE_PART_BYTES
    line_as_text, shorter_fields = FieldEncoder(Limits(fields=MOST_FIELDS, fields_bytes=room)).encode_one(line, decoded)
    encoded = with_commas(shorter_fields)

    # The line part `$t` says that the line is simply the stored text.
    return line_as_text, _joined(encoded, labels_part + "$t", None)


def _fitting(all_labels: Mapping[str, str], all_metadata: Mapping[str, str]) -> tuple[Pairs, Pairs]:
    """Shrink labels and metadata until they fit into LABELS_BYTES, and return both as (name, value) lists.

    The values of the metadata are truncated first. After that, whole entries are dropped, the largest first.
    """
    labels, metadata = list(all_labels.items()), list(all_metadata.items())
    metadata_bytes = LABELS_BYTES
    while text_bytes(canonical(restoring_pushed_lines.encode_labels(labels, metadata))) > LABELS_BYTES:
        if metadata and metadata_bytes > SHORTEST_BYTES:
            metadata_bytes = max(metadata_bytes * 3 // 4, SHORTEST_BYTES)
            metadata = [(name, truncated(value, metadata_bytes)) for name, value in metadata]
        else:  # only for labels or metadata far beyond Loki's own limits
            # Drop the last quarter of the metadata, or of the labels once no metadata is left, in place.
            entries = metadata or labels
            entries.sort(key=_keep_order)
            del entries[len(entries) * 3 // 4 :]
        checkpoint()
    return labels, metadata


def _keep_order(label: tuple[str, str]) -> tuple[bool, int]:
    """Sorts the labels that can name the service first, and the others by size."""
    name, value = label
    names_service = name in (SERVICE_NAME, *LOKI_SERVICE_LABELS) and len(value) <= SHORT_CHARACTERS
    return not names_service, len(name) + len(value)
