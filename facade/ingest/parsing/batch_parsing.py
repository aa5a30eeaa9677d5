"""Parses the texts of many records at once, with the same result that `record_text_parser.LineReader` gives for each.

A *batch* holds a few hundred records as one list (a column) for each attribute, and a *row* is the index of a record. A
text may have *layers*, such as a syslog prefix or JSON, and may end with *pairs* (`name=value`). *Labels* are the
fields that all records of the batch share. A line is *sliced* if its fields were already cut out at known offsets.

Some questions are answered once for the whole batch: whether a text has layers or pairs, which members of its JSON
lines hold the text and the time, and whether their other members collide with a field or a label. Most records then
need no Python code of their own. The others, which `SpecialRows` tracks, go to `LineReader` in one of two ways:

- A record is *read singly*: `LineReader.read` starts again from a copy of the unchanged record.
- A record is *unfinished*: its layers were parsed by column, and only the last steps are left to `LineReader`.

At the end, the fields of all records are encoded at once. If a record needs *repair*, because it exceeds a limit or has
an invalid name, encoding is left to `encoding.message_maker`.
"""

from collections.abc import Collection, Container, Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from itertools import filterfalse, repeat
from operator import and_, is_, not_, or_, sub
from typing import Any, NamedTuple, cast

from common.config import Limits
from common.formats.lines.catalog import has_member_marker
from common.formats.lines.compile_and_parse import first_fit
from common.formats.timestamps import Timestamps, is_exact
from common.formats.unwrap_inner_message import (
    BUSINESS_TIME_NAMES,
    DATA_NAMES,
    HOISTED_NAMES,
    TEXT_NAMES,
    TIME_NAMES,
    hoisted,
)
from common.query.levels import log_levels
from common.query.levels.log_level_from_fields import may_state
from common.query.records.service_and_host import JOB
from common.query.values.text_normalisation import EXTRACTED, RESERVED
from facade.ingest.bulk_json_helpers import (
    MemberColumn,
    Members,
    picked,
    rows_where,
    rows_with,
    samples_of,
    signature_of,
    texts_in,
    times_in,
)
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import FieldEncoder, FlatRecords, encoders
from facade.ingest.field_name_collisions import leaves_of
from facade.ingest.json_decoding import DecodedLines, json_in
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.parsing.record_text_parser import (
    ANY_TIME,
    LEVEL_HINTS,
    SAME_TIME_NS,
    SERILOG_TIME,
    LineReader,
    are_roundings,
    may_have_level,
)
from facade.ingest.parsing.record_times import ns_of_each
from facade.ingest.parsing.rows_needing_slow_path import SpecialRows, is_only_text
from facade.ingest.parsing.trailing_key_value_pairs import has_special_meaning
from facade.ingest.record_types import (
    NO_FIELDS,
    SHORTEST_BATCH,
    Dated,
    DecodedBatch,
    Item,
    LogRecord,
    ParsedBatch,
    Reading,
    line_of,
    lines_of,
)

COPIED_CHARACTERS = 1_048_576  # limit on the copies of shared fields; `MessageMaker` encodes a larger batch in steps
SLICED_SHARE = 0.75  # If more of a batch is sliced, reading the rest by column does not pay.

# The members of an object `threefold` may be hidden. In `ctx.context`, Sidekiq says that a job has failed.
NAMES_TO_COMPLETE = (*LEVEL_HINTS, *RESERVED, JOB, "threefold", "ctx.context")

ReplacedTime = tuple[str, object]  # the time that a shipper has given a record, with the name of its field


class JsonColumns(NamedTuple):
    """How the JSON lines of a batch were taken apart.

    Attributes:
        members: columns with the names in each line, and then with what stands for the names and types of its fields.
        texts, times: the members that have not become fields.
        other_rows: the rows of which this is not true, because they were read or encoded by themselves.
    """

    lines: DecodedLines
    members: list[Iterable[Hashable]]
    texts: MemberColumn
    times: MemberColumn
    other_rows: set[int]


class BatchReader(LineReader):
    """Reads batches as well as single records. `MessageMaker` must get the same limits and defaults."""

    describes_json = False  # whether `_read_json` returns JsonColumns, which takes time

    def __init__(
        self,
        limits: Limits,
        timestamps: Timestamps | None = None,
        storable_ns: Container[int] = ANY_TIME,
        defaults: Mapping[str, Any] = NO_FIELDS,
        formats: FormatChoice = AUTOMATIC,
    ) -> None:
        super().__init__(timestamps, storable_ns, limits.fields, defaults, formats)
        self._limits = limits
        self._defaults = defaults
        self._shared = NO_FIELDS  # the shared fields of the previous batch
        self._encoder: FieldEncoder | None = None  # the encoder for those fields

    def read_all(self, items: Iterable[Item]) -> Iterator[Item]:
        """Yield the items in order, with each record and batch parsed. Any other item passes through."""
        for item in items:
            if isinstance(item, LogRecord):
                yield self.read(item)
            elif isinstance(item, DecodedBatch):
                yield self.read_batch(item)
            else:
                yield item

    def parsed(self, records: LogRecord | DecodedBatch) -> LogRecord | ParsedBatch:
        """`read` or `read_batch`."""
        return self.read(records) if isinstance(records, LogRecord) else self.read_batch(records)

    def read_batch(self, decoded: DecodedBatch) -> ParsedBatch:
        """Give the records of a batch the fields, the levels and the times in their texts.

        `decoded` gets the fields and the times as well, because its protocol may date and count its lines by them.

        Most records are parsed *by column*, with operations on the whole batch. To read one *singly* is to pass it to
        `LineReader.read`, which is slower but handles every case.
        """
        if isinstance(decoded, ParsedBatch):
            return decoded
        checkpoint()
        batch = decoded.as_parsed()

        # A verbatim text must not be parsed, so "" stands in for it.
        texts_to_parse = batch.texts
        if Reading.VERBATIM in batch.readings:
            with_readings = zip(batch.texts, batch.readings, strict=True)
            texts_to_parse = ["" if reading is Reading.VERBATIM else text for text, reading in with_readings]

        # Parsing by column applies no line formats, and does not pay off for a few records.
        may_have_format = self.header_format or self._formats.may_apply(batch.shared, batch.fields, batch.texts)

        if may_have_format or len(texts_to_parse) < SHORTEST_BATCH:
            self._read_singly(batch, dict(enumerate(batch.records())))
        else:
            are_json = list(map(str.startswith, texts_to_parse, repeat('{"')))
            if any(are_json):
                self._read_json(batch, texts_to_parse, are_json)
            else:
                self._read_texts(batch, texts_to_parse)
        decoded.fields = batch.fields
        return batch

    def _read_singly(self, batch: ParsedBatch, records: dict[int, LogRecord]) -> None:
        for row in sorted(records):  # in order, because a line may teach the name of a host
            checkpoint()
            batch.put(row, self.read(records[row]))

    def _detected_rows(self, batch: ParsedBatch, texts: list[str], objects: list[Members]) -> set[int]:
        """Return the rows for which a line format may be detected, so that they must be read singly.

        `texts` are the innermost texts, and `objects` the JSON around them. Lines with a prefix need not be found here,
        because they are read singly anyway.
        """
        if not self._formats.detects:
            return set()

        # These formats are guessed from names such as a container's, in the labels or in any record of the batch.
        detected = self._of_labels(batch.shared).detected_in([*batch.fields, *objects])
        rows = set[int]()
        for row in rows_where(texts) if detected else ():
            checkpoint()

            # A text of several lines counts even without a match, because a guessed format may have joined them.
            if "\n" in texts[row] or first_fit(detected, texts[row], self._timestamps, self.hosts):
                rows.add(row)
        return rows

    def _read_texts(self, batch: ParsedBatch, texts_to_parse: list[str]) -> None:
        """Parse and encode, in place, a batch that has no JSON lines.

        Most texts are plain and need no work of their own. A record is read *singly*, by `LineReader.read`, if its text
        has a *layer* (such as a syslog prefix) or a line format, or if it is *sliced*, which means that its fields were
        already cut out at known offsets.
        """
        # Sliced lines are quick to read singly. If there are many, all records are read that way.
        sliced_rows = set(rows_where(map(self.sliced.__contains__, texts_to_parse)) if self.sliced else ())
        if len(sliced_rows) > SLICED_SHARE * len(texts_to_parse):  # `MessageMaker` encodes such a batch.
            self._read_singly(batch, dict(enumerate(batch.records())))
            return

        # Set aside the records to be read singly: the sliced ones, and those with a detected format or with layers.
        unsliced_texts = texts_to_parse
        if sliced_rows:
            unsliced_texts = ["" if row in sliced_rows else text for row, text in enumerate(texts_to_parse)]
        singles = sliced_rows | self._detected_rows(batch, unsliced_texts, [])
        special = SpecialRows(texts_to_parse, self._formats.catalog, singles)
        special.keep_originals(batch, special.layered)

        # Complete the other records that still lack a time or a level; `originals` has those that `_finish` handles.
        # Their fields then differ from the rest, so they are encoded separately.
        names = set[str]().union(*batch.fields)
        unfinished = _unfinished_rows(batch, batch.texts, names, special)
        for row in unfinished - special.originals.keys():
            checkpoint()
            record = batch.record(row)
            self.complete(record, record.text, {}, has_job_of_line=record.has_job_of_line)
            batch.put(row, record)
        special.encoded_apart |= unfinished
        self._finish(batch, self._flattened(batch, special.encoded_apart), names, special)

    def _read_json(self, batch: ParsedBatch, texts_to_parse: list[str], are_json: list[bool]) -> JsonColumns | None:
        """Parse and encode, in place, a batch in which some texts are JSON objects. Any other text counts as `{}`.

        The usual lines are handled *by column*, all at once: their text and time are taken out of their objects, and
        the other members become fields. Two sorts of rows need more:

        - *Singles* are too unusual for that. `_finish` parses them again from copies of the unchanged records.
        - *Unfinished* rows have a conflict between names, or lack a level or a time. Only their last steps are done
          singly.

        With `describes_json`, this returns how the lines were taken apart, from which Loki's API learns to restore
        them. Otherwise, or if that is not known, it returns None.
        """
        lines = DecodedLines(texts_to_parse, are_json)
        checkpoint()
        objects = lines.objects

        # Find the member with the text and the one with the time, and the records that must be read singly.
        singles = {*lines.invalid, *_rows_without_own_time(batch)}
        names_by_line = list(map(tuple, objects)) if self.describes_json else []
        names = set[str]().union(*objects)
        if not names.isdisjoint(HOISTED_NAMES):
            # `hoisted` changes the objects: it moves the members of a nested `fields` to the top, for example.
            names = set[str]().union(*map(hoisted, objects))
            names_by_line = []  # the objects no longer mirror their lines, so these get no signatures
        texts = texts_in(objects, [name for name in TEXT_NAMES if name in names])
        times = times_in(objects, [name for name in TIME_NAMES if name in names], self._timestamps)
        singles.update(texts.undecided, times.undecided)
        if not names.isdisjoint(BUSINESS_TIME_NAMES):
            # A name such as `date` or `created` may date an invoice rather than the line, which needs a closer look.
            singles.update(rows_where(map(BUSINESS_TIME_NAMES.__contains__, times.names)))

        # From here on, the texts to parse are those inside the JSON. One with layers or a detected format is read
        # singly.
        messages, texts_to_parse = _inner_texts(batch, texts, texts_to_parse, are_json)
        special = SpecialRows(texts_to_parse, self._formats.catalog)
        # The text inside JSON is always searched for layers, so there a suspicion is enough.
        suspects = filter(are_json.__getitem__, special.maybe_layered - special.layered)
        singles.update(special.layered, (row for row in suspects if not is_only_text(texts_to_parse[row])))
        singles.update(self._detected_rows(batch, texts_to_parse, objects))
        special.keep_originals(batch, singles)
        times.clear(singles)

        # Change the columns for all records. `_finish` overwrites the singles with what their originals give.
        batch.texts = _stored_texts(batch, texts, messages, are_json)
        texts.remove_from(objects)
        replaced_times = self._take_times(batch, objects, times)
        outer_fields = batch.fields
        names, unfinished = self._merge(batch, objects, replaced_times)
        unfinished |= _unfinished_rows(batch, messages, names, special)
        special.encoded_apart |= unfinished
        special.encoded_apart |= special.logfmt & replaced_times.keys()  # the replaced time must be their last field
        flat = self._flattened(batch, special.encoded_apart)
        if not flat or _may_depend_on_flattening(batch, flat.names):  # the merge by column cannot be trusted
            flat = None
            unfinished = set(range(len(objects)))

        # Merge the unfinished records again, one by one, from the fields that they had before.
        for row in unfinished - special.originals.keys():
            checkpoint()
            record = batch.record(row)
            record.fields = outer_fields[row]
            if are_json[row]:
                self._add(record, objects[row])
            if row in replaced_times:
                self._add_replaced_times(record, [replaced_times[row]])

            # A field `job` that the record did not have before came from the line, and may not name the service.
            has_job_of_line = record.has_job_of_line or JOB not in outer_fields[row]
            self.complete(record, messages[row], {}, has_job_of_line=has_job_of_line)
            batch.put(row, record)

        # Describe how the lines were taken apart, if that is wanted and still true, and encode the fields.
        parsed = None
        if flat and names_by_line:
            field_signatures = flat.signatures or [map(signature_of, _fields_to_encode(batch, special.encoded_apart))]
            parsed = JsonColumns(lines, [names_by_line, *field_signatures], texts, times, special.encoded_apart)
        self._finish(batch, flat, names, special)
        return parsed

    def _take_times(self, batch: ParsedBatch, objects: list[Members], times: MemberColumn) -> dict[int, ReplacedTime]:
        """Replace the records' times with those in their JSON objects, where the latter are better.

        A time is removed from its object if the record takes it, or has almost the same one. Any other time stays a
        member, and is cleared from `times`. `LineReader._take_members` does the same for one record.

        Returns:
            By row, the time that a record had before, if it differs enough to be kept as a field.
        """
        rows = rows_where(times.names)
        if not rows:
            return {}
        # `written`, `inner_ns`, `delays_ns` and `may_take` have an item for each of `rows`, not for each record.
        written = picked(times.values, rows)
        inner_ns = ns_of_each(written)
        outer_ns = batch.ns()  # the batch's own cache, which must change together with `batch.times`
        delays_ns = list(map(sub, picked(outer_ns, rows), inner_ns))

        # The inner time is the line's, and the outer one the record's. For Loki, the outer time stays if the inner one
        # is only its rounding, as 08:00:07 is of 08:00:07.250, because the extra digits order the stream.
        differing: Iterable[int] = range(len(rows))
        if self.keeps_precise_times:
            differing = rows_where(map(not_, are_roundings(inner_ns, delays_ns)))
        may_take = self._may_replace_times(written, inner_ns, picked(batch.dated, rows))

        # Take each time that may be taken. One that may not, and clearly differs from the record's, stays a member.
        replaced = {}
        rows_keeping_member = []
        for index in differing:
            row = rows[index]
            is_close = -SAME_TIME_NS < delays_ns[index] < SAME_TIME_NS
            if may_take[index]:
                if not is_close:
                    replaced[row] = (batch.time_fields[row] or "time", batch.times[row])
                batch.times[row] = outer_ns[row] = inner_ns[index]
                batch.time_fields[row] = times.names[row]
            elif not is_close:
                rows_keeping_member.append(row)

        times.clear(rows_keeping_member)
        times.remove_from(objects)
        return replaced

    def _may_replace_times(self, timestamps: list[Any], times_ns: list[int], time_origins: list[Dated]) -> list[bool]:
        """Decide for each JSON line whether its own timestamp may replace the current time of its record.

        It may if all of this is true:

        - The current time was only set by a log shipper (Dated.SHIPPED).
        - The timestamp is *exact*, which means that it can be read without guessing a time zone.
        - The timestamp can be stored, so it is neither expired nor in the future.

        Each list has an item per line. `times_ns` are the `timestamps` in nanoseconds.
        """
        are_dated_by_shipper = list(map(is_, time_origins, repeat(Dated.SHIPPED)))
        if not any(are_dated_by_shipper):
            return are_dated_by_shipper
        # Usually all times are valid, which is quick to show. All can be stored if the earliest and the latest can.
        storable_ns = self._storable_ns
        if _are_all_exact(timestamps) and min(times_ns) in storable_ns and max(times_ns) in storable_ns:
            return are_dated_by_shipper
        are_valid = [
            is_exact(time) and time_ns in storable_ns for time, time_ns in zip(timestamps, times_ns, strict=True)
        ]
        return list(map(and_, are_dated_by_shipper, are_valid))

    def _merge(
        self, batch: ParsedBatch, objects: list[Members], replaced_times: dict[int, ReplacedTime]
    ) -> tuple[set[str], set[int]]:
        """Add to the fields of each record the members of its JSON object, and the time that was replaced.

        *Outer* fields are those that the record already has, *inner* ones come from its line, and *labels* are shared
        by the whole batch. `replaced_times` has, by row, the name and value of a shipper's time that the line's has
        replaced.

        Returns:
            The names of all fields, and the rows with a conflict. The fields of those rows are not final: the caller
            must merge them again with `LineReader._add`.
        """
        outer = cast("list[Members]", batch.fields)
        labels = batch.shared
        outer_names = set[str]().union(*outer)
        inner_names = set[str]().union(*objects)
        names = outer_names | inner_names
        # Both ways make new dicts, so the caller still has the parts for a second merge.
        fields = list(map(or_, outer, objects) if outer_names else map(dict.copy, objects))

        # Find the conflicts: too many fields, a member named like a field or like a label, or a replaced time whose
        # name is taken.
        conflicts = set[int]()
        room = self._most_fields - len(labels)
        if len(names) > room:
            conflicts.update(row for row, merged in enumerate(fields) if len(merged) > room)
        for name in inner_names & outer_names:  # harmless only if both have the same string
            for row in rows_with(objects, name):
                value = objects[row][name]
                if type(value) is not str or value != outer[row].get(name):
                    conflicts.add(row)
        for name in (inner_names - outer_names) & labels.keys():
            # A member that contradicts a label becomes NAME_extracted, provided that no other field has that name.
            renamed = name + EXTRACTED
            is_free = renamed not in names and renamed not in labels
            conflicts.update(_resolve_label_conflicts(fields, name, labels[name], renamed if is_free else ""))
            names.add(renamed)
        for row, (name, time) in replaced_times.items():
            if name in fields[row] or name in labels:
                conflicts.add(row)
            else:
                fields[row][name] = time

        batch.fields = [*fields]
        return names, conflicts

    def _encoder_of(self, batch: ParsedBatch) -> FieldEncoder:
        if batch.shared is not self._shared or not self._encoder:
            self._shared, self._encoder = batch.shared, encoders(self._limits, self._defaults)(batch.shared)
        return self._encoder

    def _flattened(self, batch: ParsedBatch, encoded_apart: set[int]) -> FlatRecords | None:
        """The flattened result of `_fields_to_encode`; None if a record needs repair."""
        checkpoint()
        with suppress(ValueError):
            return self._encoder_of(batch).flattened(_fields_to_encode(batch, encoded_apart))
        return None

    def _finish(self, batch: ParsedBatch, flat: FlatRecords | None, names: set[str], special: SpecialRows) -> None:
        """Do the last steps for a batch: add pairs, parse the unusual records singly, and encode all fields.

        *Pairs* are the `name=value` words at the end of a text. The result goes into `batch.encoded`. That stays empty
        if a record exceeds a limit or has an invalid name; `MessageMaker` then repairs and encodes the batch later.

        Args:
            batch: the records.
            flat: their flattened fields, or None if flattening has failed.
            names: the names of all fields before they were flattened.
            special: the rows that need more than the work on columns. Its `originals` are their unchanged records, and
                `encoded_apart` are the rows for which `flat` is not valid.
        """
        # A record whose pairs can simply be appended need not be read singly after all.
        plain_pairs: dict[int, Members] = {}
        if flat and special.pairs:
            candidates = self._plain_pairs(batch, flat, names, special.pairs)
            plain_pairs = {row: pairs for row, pairs in candidates.items() if row not in special.encoded_apart}
        for row, pairs in plain_pairs.items():
            batch.fields[row] = {**batch.fields[row], **pairs}

        # Read the other special records from their originals.
        singles = {row: record for row, record in special.originals.items() if row not in plain_pairs}

        # `read` need not search these texts again for the telltale substring of a line format.
        self._texts_without_marker = special.unmarked
        self._read_singly(batch, singles)

        # Leave the encoding to `MessageMaker` if flattening failed, or if the copies of the labels would be too large.
        encoder = self._encoder_of(batch)
        if not flat or len(encoder.shared_json) * len(batch.texts) > COPIED_CHARACTERS:
            return
        # Encode all rows from `flat`, and then replace those in which it has only a placeholder or outdated fields.
        special.encoded_apart.update(singles)
        apart = sorted(special.encoded_apart)
        with suppress(ValueError):  # a record needs repair
            encoded = encoder.encode_flat(batch.texts, flat, plain_pairs)
            if apart:
                flat_apart = encoder.flattened(picked(batch.fields, apart), are_alike=False)
                encoded_apart = encoder.encode_flat([""], flat_apart)  # the size of all texts was checked above
                list(map(encoded.__setitem__, apart, encoded_apart))  # assigns each row without a loop in Python
            batch.encoded = encoded

    def _plain_pairs(
        self, batch: ParsedBatch, flat: FlatRecords, names: set[str], pairs: dict[int, Members]
    ) -> dict[int, Members]:
        """Select the rows whose `name=value` pairs can simply be appended to their record's fields.

        There must be room for them, and each name must be unused and must not pass for a level, a service or a host.
        """
        # Appending to the encoded fields is safe only if no flattened name can clash with a label or a time.
        if _may_depend_on_flattening(batch, flat.names) or not self._encoder_of(batch).is_apart_from(flat):
            return {}

        # A pair may not use a name that any record, label or default has, or one with a special meaning.
        common_fields = [*leaves_of(batch.shared), *leaves_of(self._defaults)]
        forbidden = {*names, *flat.names, *batch.shared, *(name for name, _ in common_fields)}
        forbidden.update(filterfalse(_is_plain_name, set[str]().union(*pairs.values())))

        # To be safe, the room is what the record with the most fields would have left.
        widest = max(flat.width, *map(len, batch.fields))
        room = self._most_fields - widest - len(common_fields) - len(batch.shared) - len(RESERVED)
        return {row: added for row, added in pairs.items() if len(added) <= room and forbidden.isdisjoint(added)}


def _fields_to_encode(batch: ParsedBatch, encoded_apart: set[int]) -> list[Mapping[str, Any]]:
    """Return each record's fields for encoding by column, with a stand-in for the rows that are encoded apart.

    The stand-in is the fields of an ordinary record. Without it, each rare name in those rows would become a column,
    and so take time in every record.
    """
    fields = list(batch.fields)
    stand_in = next((row_fields for row, row_fields in enumerate(fields) if row not in encoded_apart), {})
    for row in encoded_apart:
        fields[row] = stand_in
    return fields


def _are_all_exact(timestamps: list[Any]) -> bool:
    """Check whether all timestamps mean the same in every time zone. A number always does."""
    types = set(map(type, timestamps))
    if str not in types:
        return True
    if types == {str}:  # one text stands for all that differ only in their digits
        return all(map(is_exact, samples_of(timestamps)))
    return all(map(is_exact, timestamps))


def _resolve_label_conflicts(fields: list[Members], name: str, label_value: object, new_name: str) -> Iterator[int]:
    """Remove or rename, in place, the field `name` in each record's `fields`, because a label has that name too.

    With the label app=web, the field app=web is removed, and app=db gets the name `new_name`, such as `app_extracted`.
    The changes are made as the caller iterates.

    Yield the index of each record that must be parsed individually instead. Either no name is free (`new_name` is ""),
    or the comparison is doubtful, as for a float, or for the number 7 beside the label "7".
    """
    for row in rows_with(fields, name):
        value = fields[row][name]
        value_type = type(value)
        if value_type is str and value == label_value:
            del fields[row][name]
        elif new_name and value_type in (str, int) and _contradicts(str(value), label_value):
            # The dict is built again, so that the renamed field keeps its position.
            fields[row] = {new_name if other == name else other: member for other, member in fields[row].items()}
        else:
            yield row


def _contradicts(value: str, label: object) -> bool:
    return type(label) is str and value.rstrip("\r\n") != label.rstrip("\r\n")


def _rows_without_own_time(batch: ParsedBatch) -> list[int]:
    """The rows whose time is missing or only guessed."""
    if all(batch.times) and Dated.GUESSED not in batch.dated:
        return []
    return [row for row, time in enumerate(batch.times) if not time or batch.dated[row] is Dated.GUESSED]


def _inner_texts(
    batch: ParsedBatch, texts: MemberColumn, texts_to_parse: list[str], are_json: list[bool]
) -> tuple[list[str], list[str]]:
    """Return two lists: the innermost text of each record, and the same with "" where it must not be parsed further.

    The innermost text of `{"msg":"paid"}` is `paid`, and that of any other line is the whole line. `texts` has the name
    and the value of the member with each line's text; the name is "" if there is none.
    """
    if all(texts.names):  # every line is JSON with a text
        messages = to_parse = lines_of(texts.values)
    else:
        # A line without an inner text is its own message, but is parsed further only if it is not JSON.
        inside = lines_of([text or "" for text in texts.values])
        rows = zip(inside, are_json, texts_to_parse, strict=True)
        to_parse = [inner if is_json else whole for inner, is_json, whole in rows]
        messages = [inner or whole for inner, whole in zip(inside, batch.texts, strict=True)]
    if not DATA_NAMES.isdisjoint(texts.names):  # a member such as `body` may hold what a visitor has sent
        to_parse = ["" if name in DATA_NAMES else text for name, text in zip(texts.names, to_parse, strict=True)]
    return messages, to_parse


def _stored_texts(batch: ParsedBatch, texts: MemberColumn, messages: list[str], are_json: list[bool]) -> list[str]:
    """Return the text to store for each record. That is usually its item of `messages`: the text inside its JSON.

    A record with Reading.KEEP keeps its whole line. With Reading.DOCKER, a JSON object that has no text is stored as
    compact JSON. `texts.names` has the name of the member with each line's text, or "".
    """
    stored = list(messages)
    if Reading.KEEP in batch.readings:
        for row in rows_where(map(is_, batch.readings, repeat(Reading.KEEP))):
            stored[row] = batch.texts[row]
    if not all(texts.names):
        for row in rows_where(map(not_, texts.names)):
            if are_json[row] and batch.readings[row] is Reading.DOCKER:
                stored[row] = line_of(json_in(batch.texts[row]))
    return stored


@lru_cache(maxsize=1_024)
def _is_plain_name(name: str) -> bool:
    return not has_special_meaning(name) and name not in NAMES_TO_COMPLETE


def _unfinished_rows(batch: ParsedBatch, texts: list[str], names: set[str], special: SpecialRows) -> set[int]:
    """Return the rows that still need `LineReader.complete`, which finds a missing time or an unusual level.

    These are the records without a time, and those with a field that needs a closer look: one that may give the level
    (such as MongoDB's `s`), `job`, one with a reserved name, or the set of members that identifies a built-in format.
    `texts` are the innermost texts, and `names` are the field names of all records.

    This also changes records. Serilog omits the level of its info lines, and they are so frequent that the simple ones
    get level=info here, instead of being returned.
    """
    fields = cast("list[Members]", batch.fields)

    # Each test looks at the batch as a whole first, so that the rows are searched only if one of them can qualify.
    rows = set[int]()
    if not all(batch.times):
        rows.update(rows_where(map(not_, batch.times)))
    for name in names.intersection(NAMES_TO_COMPLETE):
        rows.update(rows_with(fields, name))
    if has_member_marker(names):
        rows.update(rows_where(map(has_member_marker, map(dict.keys, fields))))
    if "status" in names and str in set(map(type, map(dict.get, fields, repeat("status")))):  # Datadog's level
        rows.update(rows_where(map(may_have_level, fields)))
    if SERILOG_TIME not in batch.time_fields:
        return rows

    return _add_default_serilog_level(batch, texts, names, special, unfinished=rows)


def _add_default_serilog_level(
    batch: ParsedBatch, messages: list[str], all_field_names: set[str], special: SpecialRows, *, unfinished: set[int]
) -> set[int]:
    """Give level=info, in place, to those of Serilog's records that state no level anywhere.

    Serilog's lines have their time in `@t` and their level in `@l`, which is left out for Information. A record is not
    changed if its text or another field may state a level.

    Return the indexes of the records that must be finished one by one: those in `unfinished`, plus these doubtful ones.
    `special.logfmt` has the indexes of the records whose message is logfmt.
    """
    fields = cast("list[Members]", batch.fields)
    unfinished_rows = set(unfinished)
    rows_without_level = [
        row for row, name in enumerate(batch.time_fields) if name == SERILOG_TIME and "@l" not in fields[row]
    ]
    other_names = (all_field_names - {"@l"}) | batch.shared.keys()
    if any(map(may_state, other_names)):  # another field may state the level
        return unfinished_rows.union(rows_without_level)

    # A record whose text may name a level is unfinished. All others get the level `info` right here.
    texts_without_level = picked(messages, rows_without_level)
    doubtful_indexes = log_levels.texts_that_may_name_level(texts_without_level)
    unfinished_rows.update(rows_without_level[index] for index in doubtful_indexes)
    unfinished_rows.update(special.logfmt.intersection(rows_without_level))  # Their level is added after their pairs.
    for row in set(rows_without_level) - unfinished_rows:
        fields[row] = {**fields[row], "level": log_levels.INFO}
    return unfinished_rows


def _may_depend_on_flattening(batch: ParsedBatch, names: Collection[str]) -> bool:
    """Return True if the batch's nested fields may clash with other fields in a way that parsing by column would miss.

    Flattening turns {"pod": {"name": "a"}} into the field `pod.name`. The code for one record flattens first and adds
    the labels afterwards, so it notices a clash with a label `pod.name`. The code for a batch works in the opposite
    order, so it could give a different result. `names` are the flattened field names of the batch.
    """
    dotted = [name for name in names if "." in name]

    # A name such as `time.zone` comes from an object called `time`. If a record's timestamp is also kept as a field
    # `time`, the two clash.
    if any(name.partition(".")[0] in TIME_NAMES for name in dotted):
        return True

    # Serilog omits the level for info, so its lines have been given that level by default. But a nested member such as
    # `log.level` may state another one.
    if SERILOG_TIME in batch.time_fields and any(map(may_state, dotted)):
        return True

    # A nested field may have the same flattened name as one of the labels, which all records of the batch share.
    return any(name in dotted for name, _ in leaves_of(batch.shared))
