"""Turns JSON values of unknown structure into records, by finding their text and time under the usual names.

For example, `{"ts": 1795507200, "message": "paid", "id": 7}` becomes a record with the text `paid`, that time, and the
field `id`. An *envelope* is an object that wraps a *batch*, which is an array of records, as in
`{"host":"web-1","logs":[...]}`. A DecodedBatch holds consecutive records as one list for each attribute, and a *row* is
an index into these lists.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, reduce
from itertools import groupby
from operator import getitem, not_
from typing import Any

from common.errors import RequestError, TooLargeError
from common.formats import unwrap_inner_message
from common.formats.bytes_to_lines import LINE_BYTES
from common.formats.line_joiner import LogEntry
from common.formats.sidekiq_failures import merged_json_report
from common.formats.timestamps import Timestamps, as_time, says_more, time_in
from common.query.levels.log_levels import level_fields
from common.query.records.service_and_host import JOB, may_be_label
from facade.ingest.bulk_json_helpers import rows_where, rows_with, texts_in, times_in
from facade.ingest.json_decoding import SAFE_BYTES, json_in
from facade.ingest.parsing.csv_and_tsv import Table
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.record_types import (
    LEVEL_NAMES,
    NO_FIELDS,
    SHORTEST_BATCH,
    VALUES,
    Dated,
    DecodedBatch,
    LogRecord,
    MemberNames,
    Reading,
    is_blank,
    line_of,
    lines_of,
    pop_member,
    record_of,
)
from facade.json_nesting import MAX_NESTING

BATCH_NAMES = ("logs", "records", "Records", "events", "logEvents", "entries", "messages", "lines", "batch")
ENVELOPE_NAMES = ("data", "payload", "body", "result", "response")  # of an object that may wrap a batch
DETAIL_NAMES = ("errors", "warnings", "details", "causes", "exceptions", "violations")  # never those of a batch
ENVELOPES = 3  # limit on the objects around a batch, such as the two of {"data":{"logs":[]}}
# One of these members shows that an object comes from rsyslog's default template or a common custom one.
RSYSLOG_NAMES = frozenset(("facility", "fromhost", "programname", "syslogtag", "syslogfacility-text"))

Inferred = LogRecord | RequestError | None

_BATCH = re.compile(rf'\{{\s*"(?:{"|".join(BATCH_NAMES)})"\s*:\s*\[')
_EMPTY_LINES = ("", "\n", "\r", "\r\n")
_member_names = lru_cache(maxsize=256)(MemberNames)


@dataclass(frozen=True, slots=True)
class Inference:
    """Finds the text and the time of records. Parsing the text itself is left to `record_text_parser`.

    Attributes:
        timestamps: parses times without an offset or a year.
        msg_field, time_field: the members with the text and the time, if the user has named them; as in MemberNames.
        has_batches: a line may be a batch or a request. If not, each entry is one record, and none is an error.
        may_be_shipped: a shipper may have written the objects, so that `job` or `host` may be its label.
        formats: the format of a record may say where its time is, and how it is written.
    """

    timestamps: Timestamps = field(default_factory=Timestamps)
    msg_field: str = ""
    time_field: str = ""
    has_batches: bool = True
    may_be_shipped: bool = True
    formats: FormatChoice = AUTOMATIC

    def within(self, fields: Mapping[str, Any]) -> "Inference":
        """Return a copy for lines that all have these fields, using the line format that those fields select."""
        formats = self.formats.within(fields)
        if formats is self.formats and not formats.chosen:
            return self
        return replace(self, formats=formats, timestamps=formats.timestamps(self.timestamps))

    def find_table(self, lines: Sequence[str]) -> tuple[int, Table] | None:
        """Look for a CSV header among the first lines of a file. Return its index and its table, or None."""
        chosen = self.formats.chosen

        # A format with a pattern describes whole lines, so the user does not want them read as CSV.
        if chosen and chosen.has_pattern:
            return None
        time_field = self.time_field or (chosen.description.time_field if chosen else "")
        header = Table.find(lines, self.timestamps, (self.msg_field, time_field))

        # A row may name a service whose format says how to read its time, so the table looks that up for each row.
        if header and self.formats.is_active and not chosen:
            header[1].timestamps_of = lambda cells: self.within(cells).timestamps
        return header

    def of_entries(self, entries: Iterable[LogEntry]) -> Iterator[Inferred]:
        """Yield the records for the entries of a log file. An entry is decoded if it is JSON, and is otherwise text."""
        for text, time_ns in entries:
            value = json_in(text) if time_ns is None else None  # an entry with a time is a line of text
            if time_ns is None:
                value = merged_json_report(text) or value
            if value is not None and (self.has_batches or isinstance(value, dict)):
                yield from self.of_value(value)
                continue

            # Invalid JSON is stored as text, unless it is very long or was meant to be a batch; those are errors.
            may_be_broken_json = self.has_batches and text.startswith(("{", "[{"))
            error = _broken_json(text) if may_be_broken_json else None
            yield error or LogRecord(text, {}, time_ns, dated=Dated.GUESSED)

    def of_value(self, value: object) -> Iterator[Inferred]:
        """Yield the records in a JSON value: one record, an array of records, or an *envelope* around such an array.

        An envelope looks like `{"host": "web-1", "logs": [...]}`, and its other members become shared fields. An empty
        array counts as one blank line, [""], so that the limit on records applies to it.
        """
        has_text = type(value) is dict and type(value.get("msg") or value.get("message") or value.get("log")) is str
        if has_text or not self.has_batches:
            yield self.of_object(value)  # the usual case: an object with a text wraps nothing
        elif isinstance(value, list):
            for item in value or [""]:
                if isinstance(item, dict):
                    yield from self.of_value(item)
                else:
                    yield from self.of_batch([item])
        elif isinstance(value, dict) and (path := self.batch_path(value)):
            batch = pop_path(value, path)
            yield from self.of_batch(batch or [""], shared=value)
        else:
            # A request of OTLP or Loki that was sent here by mistake gives an error.
            yield _other_protocol(value) or self.of_object(value)

    def of_values(self, values: list[Any]) -> Iterator[Inferred | DecodedBatch]:
        """Like `of_value` for each value, but faster, yielding batches where possible. The objects are modified."""
        # The code for batches finds no nested members, and cannot take the text and the time from the same member.
        may_be_nested = "." in self.msg_field or "." in self.time_field
        time_may_be_text = self.time_field and self.time_field in (self.msg_field, *unwrap_inner_message.TEXT_NAMES)
        allows_batches = not may_be_nested and not time_may_be_text

        # Convert each long run of objects as a batch, unless a line format may apply to it.
        for value_type, group in groupby(values, type):
            same_type = list(group)
            is_batch = value_type is dict and len(same_type) >= SHORTEST_BATCH and allows_batches
            if is_batch and not self.formats.may_apply(NO_FIELDS, same_type, ()):
                yield from self._of_objects(same_type)
            else:
                for value in same_type:
                    yield from self.of_value(value)

    def _of_objects(self, objects: list[dict[str, Any]]) -> Iterator[Inferred | DecodedBatch]:
        """Convert consecutive objects to records in order: runs of common ones as batches, and others one by one.

        An object is common if it has a text that is not blank, and a time in RFC 3339, as a number, or not at all.
        """
        names = set[str]().union(*objects)
        singles = set[int]()  # the rows that go to `of_value`

        # Move the members of a nested `fields` to the top. An object that may wrap a batch is left to `of_value`.
        if not names.isdisjoint(unwrap_inner_message.HOISTED_NAMES):
            singles.update(_hoist(objects))
            names = set[str]().union(*objects)

        # Find the text and the time of each object. Leave it to `of_value` if it has no text, an unusual time, or not
        # the time that the user has named, or if its text begins with the space that rsyslog adds.
        text_names = [name for name in (self.msg_field, *unwrap_inner_message.TEXT_NAMES) if name and name in names]
        time_names = (
            [self.time_field]
            if self.time_field
            else [name for name in unwrap_inner_message.TIME_NAMES if name in names]
        )
        texts = texts_in(objects, text_names)
        times = times_in(objects, time_names, self.timestamps)
        singles.update(times.undecided)
        singles.update(rows_where(map(not_, texts.names)))
        if self.time_field:
            singles.update(rows_where(map(not_, times.names)))
        if not names.isdisjoint(RSYSLOG_NAMES):
            singles.update(rows_where(map(self._has_syslog_separator, texts.values, objects)))

        # Without its text and its time, an object is the fields of its record. The singles must stay whole.
        texts.clear(singles)
        times.clear(singles)
        texts.remove_from(objects)
        times.remove_from(objects)

        # One batch is made of all objects, with placeholders in the rows of the singles.
        count = len(objects)
        lines = lines_of([text or "" for text in texts.values] if singles else texts.values)
        batch = DecodedBatch(
            texts=lines, fields=[*objects], times=times.values, time_fields=times.names, keys=[""] * count
        )
        reading_by_name = {name: self._reading(name) for name in set(texts.names)}
        batch.readings = list(map(reading_by_name.__getitem__, texts.names))
        batch.dated = self._dated(times.names, objects, names)

        # Note where `job` is the application's own field, and not a shipper's label that names the service.
        if JOB in names:
            for row in rows_with(objects, JOB):
                batch.have_job_of_line[row] = self._is_job_of_line(objects[row][JOB])

        yield from self._in_original_order(batch, objects, singles)

    def _in_original_order(
        self, batch: DecodedBatch, objects: list[dict[str, Any]], irregular_rows: set[int]
    ) -> Iterator[Inferred | DecodedBatch]:
        """Yield the records for JSON `objects` in order, taking as many as possible from the ready-made `batch`.

        `batch` has one row for each object, but the rows in `irregular_rows` need a conversion of their own. With five
        objects and `irregular_rows={2}`, this yields rows 0 and 1 as a batch, then the records for `objects[2]`, and
        then rows 3 and 4 as a batch.
        """
        count = len(objects)
        start = 0
        for row in sorted(irregular_rows):
            if start < row:
                yield batch.between(start, row)
            yield from self.of_value(objects[row])
            start = row + 1
        if start < count:
            yield batch.between(start, count)

    def _dated(self, time_names: list[str], objects: list[dict[str, Any]], names: set[str]) -> list[Dated]:
        """Return for each object whether its time was LOGGED by the application, or added when it was SHIPPED.

        Only a shipper's time may be replaced by one inside the text. It has a name such as `@timestamp`, in an object
        without a level. `time_names` has the name of each object's time, or "", and `names` are the members of all
        objects.
        """
        # The user has named the member with the time.
        if self.time_field:
            return [Dated.LOGGED] * len(objects)
        by_name = {name: Dated.by(name, {}) if name else Dated.SHIPPED for name in set(time_names)}
        dated = list(map(by_name.__getitem__, time_names))
        if Dated.SHIPPED in by_name.values():
            logged = Dated.LOGGED  # an object with a level is an application's, whatever its time is called
            for name in names.intersection(LEVEL_NAMES):
                for row in rows_with(objects, name):
                    if time_names[row]:
                        dated[row] = logged
        return dated

    def _reading(self, text_name: str) -> Reading:
        if text_name in ("", self.msg_field) or text_name in unwrap_inner_message.DATA_NAMES:
            return Reading.VERBATIM
        return Reading.DOCKER if text_name == "log" else Reading.KEEP

    def _is_job_of_line(self, job: object) -> bool:
        return not (self.may_be_shipped and may_be_label(job))

    def of_array(self, values: list[Any]) -> Iterator[Inferred | DecodedBatch]:
        """Yield the records for the items of a top-level array. Each object in it may itself be an envelope."""
        for value_type, same_type in groupby(values, type):
            if value_type is dict:
                yield from self.of_values(list(same_type))
            else:
                for value in same_type:
                    yield from self.of_batch([value])

    def of_batch(self, values: Iterable[object], shared: Mapping[str, Any] = NO_FIELDS) -> Iterator[Inferred]:
        """Yield a record for each object or string of a batch, with its envelope's members as shared fields.

        A record without a time gets the one at the start of its text, or else that of the envelope. If all records are
        blank but the envelope has data, the envelope itself becomes a record.
        """
        envelope_time = None
        if shared:
            _, envelope_time, _ = self._find_time(dict(shared))
        are_blank = True
        for value in values:
            if isinstance(value, str):  # a line of JSON, or of text
                record = self.of_object(json_in(value) or {"msg": line_of(value)})
            else:
                record = self.of_object(value)
            if isinstance(record, LogRecord):
                record.shared = shared
                if isinstance(value, str):  # no shipper has written the members of a line, so its `job` is not a label
                    record.has_job_of_line = True
                # The envelope's time is the last resort.
                if envelope_time and not record.time:
                    record.time = self.timestamps.leading(record.text) or envelope_time
            if record is not None:
                are_blank = False
            yield record
        if are_blank and not is_blank("", shared, "log"):  # "log" makes `is_blank` treat the members as a shipper's
            yield self.of_object(dict(shared))

    def of_object(self, value: object) -> Inferred:
        """Convert one JSON object to a record: find its text and its time, and keep its other members as fields.

        Return None for a blank line, and a RequestError for a value that is not an object.
        """
        if not isinstance(value, dict):
            return record_of(value, _member_names(""))  # makes the error

        # Find the members with the time and the text. The time has two names if the date is a separate member.
        time_names, time, written = self._find_time(unwrap_inner_message.hoisted(value))
        time_name = time_names[0] if time_names else ""
        text_name = self.text_name(value) if self.msg_field else unwrap_inner_message.text_name(value)
        text = value.get(text_name)

        # Build the record from the text and the other members.
        record: Inferred
        if type(text) is str and text.strip() and not self.time_field:
            # The common case gives the same result as `record_of`, in half the time.
            fields = value.copy()
            del fields[text_name]
            if time_name:
                fields.pop(time_name, None)
            record = LogRecord(text.removesuffix("\n").removesuffix("\r"), fields, None, time_name)
        else:
            record = record_of(value, _member_names(text_name, time_name), may_be_shipped=self.may_be_shipped)
        if not isinstance(record, LogRecord):
            return record

        if self._has_syslog_separator(text, value):
            record.text = record.text.removeprefix(" ")

        # Set the time, and say where it comes from. That decides whether a time inside the text may replace it.
        record.time = time
        if self.time_field:  # the user has named it, so no time inside the text replaces it
            record.dated = Dated.LOGGED
        elif time_names:
            record.dated = Dated.by(time_name, value)

        # As a shipper's label, `job` names the service. As the application's own field, it may not.
        record.has_job_of_line = JOB in value and self._is_job_of_line(value[JOB])
        if written is not time and says_more(written):
            # There is more than a time in these members, so they are put back as fields.
            record.fields = {**record.fields, **{name: value.get(name, written) for name in time_names}}
        elif len(time_names) > 1:  # only the first has been removed so far
            record.fields = {name: member for name, member in record.fields.items() if name not in time_names}

        # Say how the text may be parsed. An empty one was replaced by the object's JSON, which must not be parsed
        # again.
        record.reading = Reading.VERBATIM if text in _EMPTY_LINES else self._reading(text_name)
        return record

    def _has_syslog_separator(self, text: object, members: Mapping[str, object]) -> bool:
        """Check whether the text of a record from rsyslog starts with a space that the program did not log.

        For the line `sshd[7]: Accepted`, rsyslog sends the text " Accepted", and that space keeps line formats from
        matching. Several spaces do not count, because they are indentation.

        The answer is False with `parse=none`, or if `members`, the record's JSON object, has none of rsyslog's property
        names.
        """
        return (
            type(text) is str
            and text.startswith(" ")
            and text[1:2] not in ("", " ")
            and not self.formats.is_verbatim
            and not RSYSLOG_NAMES.isdisjoint(members)
        )

    def text_name(self, members: Mapping[str, object]) -> str:
        """The name of the member that holds the text; "" if there is none."""
        if self.msg_field and pop_member(dict(members), self.msg_field) is not None:
            return self.msg_field
        return unwrap_inner_message.text_name(members)

    def batch_path(self, members: Mapping[str, object], depth: int = 1, *, is_strict: bool = False) -> tuple[str, ...]:
        """Return the path to the array of records that an object wraps, such as ("data", "logs"), or ().

        An array is a batch if it has a usual name, or a text in its first item. It needs both if the object may itself
        be a record: with `is_strict`, or if it has a `level`. A time is not a sign of a record, because envelopes have
        one too.
        """
        # An object with a text of its own is a record.
        if self.text_name(members):
            return ()
        if name := self._batch_name(members, is_strict=is_strict or "level" in members):
            return (name,)

        # Look inside members such as `data`, unless a level or a time shows that this object is a record. If it has
        # other members too, the evidence inside must be strict.
        is_record = not members.keys().isdisjoint(("level", *unwrap_inner_message.TIME_NAMES))
        if depth >= ENVELOPES or is_record:
            return ()
        for name, inner in members.items():
            if name in ENVELOPE_NAMES and isinstance(inner, dict):
                path = self.batch_path(inner, depth + 1, is_strict=is_strict or len(members) > 1)
                if path:
                    return (name, *path)
        return ()

    def _is_undated_record(self, members: Mapping[str, object]) -> bool:
        """True if an object has a level under any name, such as `severity`. A dated one is rather an envelope."""
        is_dated = any(map(members.get, (self.time_field, *unwrap_inner_message.TIME_NAMES)))
        return not is_dated and bool(level_fields(tuple(members)))

    def _batch_name(self, members: Mapping[str, object], *, is_strict: bool) -> str:
        """Return the name of the first member that is a *batch* (an array of records), or "".

        There are two signs of a batch: a usual name such as `logs`, and a text in its first item. Both together always
        suffice. One suffices unless `is_strict` is set, or the object looks like a record itself. Arrays such as
        `errors` (DETAIL_NAMES) are details of one record, and never count.
        """
        for name, items in members.items():
            if type(items) is not list or name in DETAIL_NAMES:
                continue
            first = items[0] if items else ""
            has_usual_name = name in BATCH_NAMES
            has_text = isinstance(first, dict) and bool(self.text_name(first))
            if has_usual_name and has_text:
                return name

            # From here on, at most one of the two signs holds.
            if is_strict or not (has_usual_name or has_text) or self._is_undated_record(members):
                continue
            if isinstance(first, dict):
                return name
            # An array of lines that is empty or blank is a batch only if the object has nothing else.
            if isinstance(first, str) and (len(members) == 1 or any(str(item).strip() for item in items)):
                return name
        return ""

    def _find_time(self, members: dict[str, Any]) -> tuple[tuple[str, ...], object, object]:
        """Find the timestamp in a JSON object, under the user's `time_field` if that is set, or else a usual name.

        Return three things:

        - The names of the members that hold it. There are two if the date and the time of day are separate members.
        - The parsed time.
        - The time as it was written.

        If none of the usual names has a time, the result is `(), None, None`.
        """
        time_parser = self.timestamps
        candidate_names: tuple[str, ...] = unwrap_inner_message.TIME_NAMES

        # The line format of the object's service may name the member with the time, and say how to read it.
        if self.formats.is_active and (line_format := self.formats.of_fields(members)):
            time_parser = line_format.timestamps(time_parser)
            if line_format.description.time_field:
                candidate_names = (line_format.description.time_field, *candidate_names)
        if self.time_field:
            # Pop from a copy, to leave `members` unchanged. A value that cannot be parsed is returned as it is.
            written_time = pop_member(members.copy(), self.time_field)
            return (self.time_field,), as_time(written_time, time_parser) or written_time, written_time
        return time_in(members, time_parser, candidate_names)


def _hoist(objects: list[dict[str, Any]]) -> Iterator[int]:
    """Apply `unwrap_inner_message.hoisted` to each object in place, except possible envelopes. Yield their rows."""
    for row, members in enumerate(objects):
        if list in map(type, members.values()) or not members.keys().isdisjoint(ENVELOPE_NAMES):
            yield row
        else:
            unwrap_inner_message.hoisted(members)


def _broken_json(text: str) -> RequestError | None:
    """Return an error for a line of invalid JSON that must not be stored as plain text, and otherwise None.

    That is so if it would be truncated, or if it is a whole batch of records.
    """
    if text.startswith(('{"', "[{")) and len(text.encode()) > SAFE_BYTES:  # it would be truncated
        limits = f"{LINE_BYTES} bytes or {VALUES} values, or nested over {MAX_NESTING} deep"
        return TooLargeError(f"a line of JSON is malformed, over the limit of {limits}")
    if _BATCH.match(text):
        return RequestError('a batch is not valid JSON like {"logs":[{"msg":"disk full"}]}')
    return None


def _other_protocol(value: object) -> RequestError | None:
    """Return an error if a value is an OTLP or Loki request, whose records would all end up in one message."""
    if isinstance(value, dict) and len(value) == 1:
        match value:
            case {"resourceLogs": list()} | {"resource_logs": list()}:
                return RequestError("this is an OTLP request; post it to /v1/logs")
            case {"streams": [{"values": list()} | {"entries": list()}, *_]}:
                return RequestError("this is a Loki push request; post it to /loki/api/v1/push")
    return None


def pop_path(members: dict[str, Any], path: tuple[str, ...]) -> Any:
    """Remove and return the nested member that these names lead to."""
    return reduce(getitem, path[:-1], members).pop(path[-1])
