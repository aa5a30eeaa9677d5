"""Makes records of JSON values and log lines whose layout nobody has described, by the conventions of loggers."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import UTC
from functools import lru_cache
from typing import Any

from common.errors import RequestError, TooLargeError
from common.lines.decoding import LINE_BYTES
from common.lines.timestamps import Timestamps
from common.lines.traces import LogEntry
from facade.api.ingest.jsontext import LENIENT, SAFE_BYTES
from facade.api.ingest.records import NO_FIELDS, VALUES, LogRecord, RecordShape, line_of, record_of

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

Inferred = LogRecord | RequestError | None

_BATCH = re.compile(rf'\{{\s*"(?:{"|".join(BATCH_NAMES)})"\s*:\s*\[')
_shape = lru_cache(maxsize=256)(RecordShape)


@dataclass(frozen=True, slots=True)
class Inference:
    """Finds the text and the time of records.

    Attributes:
        timestamps: reads times without an offset or a year.
        text_names, time_names: the members in which to look.
    """

    timestamps: Timestamps = field(default_factory=Timestamps)
    text_names: tuple[str, ...] = TEXT_NAMES
    time_names: tuple[str, ...] = TIME_NAMES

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
            yield from self.of_batch(value or [""])
        elif isinstance(value, dict) and (name := self.batch_name(value)):
            yield from self.of_batch(value.pop(name) or [""], value)
        else:
            yield self.of_object(value)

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
        if isinstance(fields := value.get("fields"), dict) and value.keys().isdisjoint(fields):
            value |= value.pop("fields")  # as in Threefold's own messages, Filebeat and Rust's tracing
        time_name = next(filter(value.get, self.time_names), "")
        record = record_of(value, _shape(self.text_name(value), time_name))
        if isinstance(record, LogRecord):
            if record.time is None:
                record.time = self.timestamps.leading(record.text)
            elif isinstance(time := record.time, str) and not (time[:4].isdigit() and self.timestamps.zone is UTC):
                record.time = self.timestamps.leading(time) or time  # the pipeline assumes UTC, and needs a year
        return record

    def text_name(self, members: Mapping[str, object]) -> str:
        """The name of the member that holds the text; "" if there is none."""
        for name in self.text_names:
            if isinstance(members.get(name), str):
                return name
        return ""

    def batch_name(self, members: Mapping[str, object]) -> str:
        """The name of the array of records that an object wraps; "" if the object is itself a record."""
        if self.text_name(members) or "level" in members:
            return ""
        for name, value in members.items():
            match value:
                case [] if name in BATCH_NAMES and len(members) == 1:
                    return name
                case [dict() | str(), *_] if name in BATCH_NAMES:
                    return name
                case [dict() as first, *_] if self.text_name(first):
                    return name
        return ""


def json_in(line: str) -> Any:
    """The object or the array of objects that a line consists of; None for any other line."""
    if (line := line.strip()).startswith(("{", "[{")):
        try:
            return LENIENT.decode(line.encode(errors="replace"))
        except RequestError:
            pass
    return None
