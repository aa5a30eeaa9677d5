"""Makes records of JSON values and log lines whose layout nobody has described, by the conventions of loggers."""

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC
from functools import lru_cache, reduce
from operator import getitem
from typing import Any

from common import times
from common.errors import RequestError, TooLargeError
from common.lines.decoding import LINE_BYTES
from common.lines.timestamps import Timestamps
from common.lines.traces import LogEntry
from facade.api.ingest.jsontext import LENIENT, SAFE_BYTES
from facade.api.ingest.records import NO_FIELDS, VALUES, LogRecord, RecordShape, line_of, pop_member, record_of

# The usual names of members, in the order of precedence.
TEXT_NAMES = (
    *("message", "msg", "_msg", "log", "MESSAGE", "Message", "MSG", "Msg", "@message", "RenderedMessage", "@m"),
    *("short_message", "textPayload", "text", "line", "event", "body", "Body", "@mt", "MessageTemplate"),
)
TIME_NAMES = (
    *("@timestamp", "timestamp", "time", "ts", "_time", "Timestamp", "TimeStamp", "TIMESTAMP", "Time", "TIME", "@t"),
    *("timereported", "__REALTIME_TIMESTAMP", "ISODATE", "timeMillis", "eventTime", "time_iso8601", "time_local"),
    *("datetime", "date", "DATE", "Date", "created", "asctime", "dt", "t"),
)
BATCH_NAMES = ("logs", "records", "Records", "events", "logEvents", "entries", "messages", "lines", "batch")
WRAPPER_NAMES = ("data", "payload", "body", "result", "response")  # of an object that may wrap a batch
WRAPPERS = 3  # limit on the objects around a batch, such as the two of {"data":{"logs":[]}}

Inferred = LogRecord | RequestError | None

_BATCH = re.compile(rf'\{{\s*"(?:{"|".join(BATCH_NAMES)})"\s*:\s*\[')
_USUAL_TIME = re.compile(r"20\d\d-\d\d-\d\d[T ]\d\d:")  # the pipeline converts these by column, and assumes UTC
_SINCE_NS = times.SINCE_S * 10**9
_shape = lru_cache(maxsize=256)(RecordShape)


@dataclass(frozen=True, slots=True)
class Inference:
    """Finds the text and the time of records.

    Attributes:
        timestamps: reads times without an offset or a year.
        msg_field, time_field: the members with the text and the time, if the user has named them; as in RecordShape.
    """

    timestamps: Timestamps = field(default_factory=Timestamps)
    msg_field: str = ""
    time_field: str = ""

    def of_entries(self, entries: Iterable[LogEntry]) -> Iterator[Inferred]:
        """The records of the entries of a log file; a line that only resembles JSON is text."""
        for text, time_ns in entries:
            if time_ns is None and (value := json_in(text)) is not None:
                yield from self.of_value(value)
            elif text.startswith(('{"', "[{")) and len(text.encode()) > SAFE_BYTES:  # as text it would be truncated
                yield TooLargeError(
                    f"a line of JSON is malformed, or over the limit of {LINE_BYTES} bytes or {VALUES} values"
                )
            elif _BATCH.match(text):
                yield RequestError('a batch is not valid JSON like {"logs":[{"msg":"disk full"}]}')
            else:
                yield LogRecord(text, {}, time_ns)

    def of_value(self, value: object) -> Iterator[Inferred]:
        """The records of a JSON value: one record, an array, or an object that wraps an array.

        An empty array counts as a blank line, so that the limit on records applies to it.
        """
        if isinstance(value, list):
            yield from self.of_array(value or [""])
        elif isinstance(value, dict) and (path := self.batch_path(value)):
            yield from self.of_batch(pop_path(value, path) or [""], value)
        else:
            yield _other_protocol(value) or self.of_object(value)

    def of_array(self, values: Iterable[object]) -> Iterator[Inferred]:
        """The records of an array at the top level, whose objects may each wrap a batch."""
        for value in values:
            yield from self.of_value(value) if isinstance(value, dict) else self.of_batch([value])

    def of_batch(self, values: Iterable[object], shared: Mapping[str, Any] = NO_FIELDS) -> Iterator[Inferred]:
        """A record for each object or string, with the `shared` members of their wrapper as further fields."""
        for value in values:
            record = self.of_object(json_in(value) or {"msg": line_of(value)} if isinstance(value, str) else value)
            if isinstance(record, LogRecord):
                record.shared = shared
            yield record

    def of_object(self, value: object) -> Inferred:
        """The record of a JSON object; an error for any other value."""
        if not isinstance(value, dict):
            return record_of(value, _shape(""))
        record, text_name = self._record(value)
        if isinstance(record, LogRecord) and text_name == "log" and self.msg_field != "log":  # as Docker writes it
            record = self._expanded(record)
        if isinstance(record, LogRecord):
            record.time = record.time or self.timestamps.leading(record.text)
        return record

    def text_name(self, members: Mapping[str, object]) -> str:
        """The name of the member that holds the text; "" if there is none."""
        if self.msg_field and pop_member(dict(members), self.msg_field) is not None:
            return self.msg_field
        for name in TEXT_NAMES:
            if isinstance(members.get(name), str):
                return name
        return ""

    def batch_path(self, members: Mapping[str, object], depth: int = 1, *, is_strict: bool = False) -> tuple[str, ...]:
        """The names that lead to the array of records that an object wraps; none if the object is itself a record.

        If it `is_strict`, as beside a level, the array needs both a usual name and records with a text.
        """
        if self.text_name(members):
            return ()
        if name := self._batch_name(members, is_strict=is_strict or "level" in members):
            return (name,)
        if depth < WRAPPERS and members.keys().isdisjoint(("level", *TIME_NAMES)):
            for name, inner in members.items():
                if name in WRAPPER_NAMES and isinstance(inner, dict):
                    path = self.batch_path(inner, depth + 1, is_strict=is_strict or len(members) > 1)
                    if path:
                        return (name, *path)
        return ()

    def _batch_name(self, members: Mapping[str, object], *, is_strict: bool) -> str:
        for name, value in members.items():
            match value:
                case [dict() as first, *_] if name in BATCH_NAMES and self.text_name(first):
                    return name
                case _ if is_strict:
                    pass
                case [] if name in BATCH_NAMES and len(members) == 1:
                    return name
                case [dict() | str() as first, *_]:
                    if name in BATCH_NAMES or (isinstance(first, dict) and self.text_name(first)):
                        return name
        return ""

    def _record(self, members: dict[str, Any], *, finds_time: bool = True) -> tuple[Inferred, str]:
        """The record of an object with the time that a member holds, and the name of its text."""
        if isinstance(fields := members.get("fields"), dict) and members.keys().isdisjoint(fields):
            members |= members.pop("fields")  # as in Threefold's own messages, Filebeat and Rust's tracing
        (time_name, time), text_name = self._time(members) if finds_time else ("", None), self.text_name(members)
        record = record_of(members, _shape(text_name, time_name))
        if isinstance(record, LogRecord):
            record.time = time
        return record, text_name

    def _expanded(self, outer: LogRecord) -> Inferred:
        """If a record's text is a JSON object, parse it and merge its fields; otherwise return the record as it is.

        The outer time wins, because an inner one may lack its zone, or be the date of something else.
        """
        if not isinstance(members := json_in(outer.text), dict) or not members:
            return outer
        if not isinstance(record := self._record(members, finds_time=not outer.time)[0], LogRecord):
            return outer
        record.fields = with_extracted(dict(outer.fields), record.fields)
        if outer.time:
            record.time, record.time_field = outer.time, outer.time_field
        return record

    def _time(self, members: dict[str, Any]) -> tuple[str, object]:
        """The name and the time of the first member that holds one. A duration or a date of birth stays a field."""
        if self.time_field:
            given = pop_member(members.copy(), self.time_field)
            return self.time_field, self._as_time(given) or given
        for name in filter(members.get, TIME_NAMES):
            if time := self._as_time(members[name]):
                return name, time
        return "", None

    def _as_time(self, value: object) -> object:
        """A time as `LogRecord` takes it; None if the value is not a plausible one."""
        with suppress(ValueError, OverflowError):
            if isinstance(value, str):
                if self.timestamps.zone is UTC and _USUAL_TIME.match(value):
                    return value
                if leading_ns := self.timestamps.leading(value):
                    return leading_ns
                return time_ns if (time_ns := times.ns_of_text(value, self.timestamps.zone)) >= _SINCE_NS else None
            if isinstance(value, int | float) and times.ns_of_number(value) >= _SINCE_NS:
                return value
        return None


def _other_protocol(value: object) -> RequestError | None:
    """An error for a request of OTLP or Loki, whose records would all end up in one message."""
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


def with_extracted(
    fields: dict[str, Any], members: Mapping[str, Any], labels: Mapping[str, Any] = NO_FIELDS
) -> dict[str, Any]:
    """Add the members of a JSON line to the fields. One that contradicts a field or a label is named NAME_extracted."""
    for name, value in members.items():
        is_taken = fields.get(name, labels.get(name, value)) != value
        fields[f"{name}_extracted" if is_taken else name] = value
    return fields


def json_in(line: str) -> Any:
    """The object or the array of objects that a line consists of; None for any other line."""
    if (line := line.strip()).startswith(("{", "[{")):
        try:
            return LENIENT.decode(line.encode(errors="replace"))
        except RequestError:
            pass
    return None
