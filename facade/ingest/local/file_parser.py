"""Turns the lines of log files into records with times and fields, with the parser of `/v1/ingest`.

Unlike a request, an input may be endless, so its records are stored while it is read.
"""

import codecs
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from copy import copy
from dataclasses import replace
from functools import cache
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from common.formats.bytes_to_lines import text_lines
from common.formats.lines.compile_and_parse import CompiledFormat
from common.formats.lossless_values import merged
from common.formats.timestamps import EARLIEST_NS, Timestamps
from common.text import times
from common.text.bytes_to_text import UTF_8
from facade.ingest.encoding.message_maker import FUTURE_MS
from facade.ingest.parsing.ambiguous_times import TimeSettler
from facade.ingest.parsing.format_choice import FormatChoice
from facade.ingest.parsing.format_from_source_name import PATH
from facade.ingest.parsing.indented_json import is_json_document
from facade.ingest.parsing.json_text_and_time_inference import Inference
from facade.ingest.parsing.logfile import LineCounts, LogFile
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.record_types import Dated, DecodedBatch, Item, LogRecord
from facade.ingest.resent_parts import AfterItems, WaitingParts

STALE_S = 60  # when following, undated lines get the time of the last dated line for this long after it was read


class ParsedRecord(NamedTuple):
    """A record that is ready to be stored. One without a time gets that of its arrival."""

    text: str
    time: object
    fields: dict[str, Any]


class FileParser:
    """Parses the lines of log files into records, and stores these.

    Args:
        store: stores some records, and yields a result for each. A result without an `id` is a refusal.
        fields: are added to each record that lacks them.
        zone: the time zone of timestamps without an offset.
        formats: returns the choice of line formats. It may ask a server, so it is called only when a line has come.

    Attributes:
        counts: how many lines of all inputs could not be read fully.
    """

    def __init__(
        self,
        store: Callable[[Iterable[ParsedRecord]], Iterator[dict[str, Any]]],
        fields: Mapping[str, str],
        zone: times.Zone,
        formats: Callable[[], FormatChoice],
    ) -> None:
        self._store_records = store
        self._fields = fields
        self._inference = Inference(Timestamps(zone))
        self._settler = TimeSettler(self._inference.timestamps)
        self._path = ""  # of the current input, if that is a file
        self._read_bytes = 0  # of that input
        self._formats = cache(formats)
        self._header_format: CompiledFormat | None = None  # see LineReader
        self._waiting = WaitingParts()
        self._originals: list[LogRecord | None] = []  # for each waiting item: its unparsed copy, if one was kept
        self.counts = LineCounts()

    @property
    def unmatched(self) -> Mapping[str, int]:
        """For each format that was chosen, how many records do not fit it."""
        return self._inference.formats.unmatched

    def parse(
        self, chunks: Iterable[bytes], has_paused: Callable[[], bool], path: str = ""
    ) -> Iterator[dict[str, Any]]:
        """Parse one input, which arrives in chunks of bytes, store its records, and yield the result of each.

        The last record is held back, because a stack trace may follow it, until `has_paused` says that the input is
        idle. `path` is the absolute path of the input if that is a file; a format may be detected by it.

        Raises:
            RequestError: the input cannot be read as text.
        """
        # Wait for the first bytes, so that an empty input needs no request for the formats.
        remaining = iter(chunks)
        first = next((chunk for chunk in remaining if chunk), None)
        if first is None:
            return
        self._inference = replace(self._inference, formats=self._formats().within({PATH: path}))
        file: LogFile | None = None
        self._header_format = None
        self._settler = TimeSettler(self._inference.timestamps)
        self._path = path
        self._read_bytes = 0
        self._waiting, self._originals = WaitingParts(), []
        latest = None  # the time in the last dated line
        dated_at = time.monotonic()  # when that line was read
        for lines in text_lines(self._checking_utf8(self._counted(chain([first], remaining)))):
            file = file or self._file_of(lines)
            # Lines without a time inherit that of the last dated line, but not once STALE_S has passed.
            if latest and time.monotonic() - dated_at > STALE_S:
                yield from self._store(file.forget_time())
            yield from self._store(file.add(lines))
            if has_paused():
                yield from self._store(file.pause(), "pause")
            if file.latest_time != latest:  # after the pause, because a held entry has not set its time yet
                latest = file.latest_time
                dated_at = time.monotonic()
        if file:
            yield from self._store(file.end(), "end")

    def _file_of(self, first_lines: list[str]) -> LogFile:
        """Return the parser for an input. Unlike a log that grows, one that begins like indented JSON is that."""
        is_json = first_lines[0].strip() in ("{", "[") or is_json_document(first_lines, has_json_name=False)
        return LogFile(self._inference, self.counts, gathers=False, is_json=is_json)

    def _checking_utf8(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        """Pass the chunks on, and note in `counts` if they are not UTF-8. NULs show UTF-16 or a journal's export."""
        decoder = codecs.getincrementaldecoder(UTF_8)()
        for chunk in chunks:
            try:
                decoder.decode(chunk)
            except UnicodeDecodeError:
                self.counts.is_not_utf8 |= b"\0" not in chunk
            yield chunk

    def _store(self, inferred: Iterable[Item], after: AfterItems = "more") -> Iterator[dict[str, Any]]:
        """Extract times and fields from the texts of records, store the records, and yield a result for each.

        An item is a record, a batch of records, or an error. The result for an error has its text as `message`.
        """
        storable_ns = range(1, time.time_ns() + FUTURE_MS * 1_000_000)
        formats = self._inference.formats
        reader = LineReader(self._inference.timestamps, storable_ns, defaults=self._fields, formats=formats)
        reader.header_format = self._header_format

        # Read each record's line, and flatten the batches into one list.
        records: list[Item] = []
        originals: dict[int, LogRecord] = {}  # by index: the originals of records that took the time in their line
        for item in inferred:
            if isinstance(item, LogRecord):
                # A field `job` comes from the line itself, because no log shipper has added labels here.
                item.has_job_of_line = True
                # If its time is only when a shipper read the line, a time within the line replaces it. Keep a copy, in
                # case the server refuses that time.
                original = copy(item) if item.time and item.dated is Dated.SHIPPED else None
                reader.read(item)
                if original and original.time != item.time:
                    originals[len(records)] = original
            if item:
                records += item.records() if isinstance(item, DecodedBatch) else [item]
        self._header_format = reader.header_format
        written_ns, reaches_end = self._last_write()
        records = list(self._settler.settled(records, written_ns, reaches_end=reaches_end))

        # Records wait only after they were read, because `inferred` needs the time of each before it yields the next.
        self._originals += map(originals.get, range(len(records)))
        records = self._waiting.released(records, after)
        released_originals, self._originals = self._originals[: len(records)], self._originals[len(records) :]

        # Store the records, and yield their results in order, with the errors in their places. A result without an id
        # is a refusal.
        results = self._results([record for record in records if isinstance(record, LogRecord)], storable_ns)
        for record, original in zip(records, released_originals, strict=True):
            result = next(results) if isinstance(record, LogRecord) else {"message": str(record)}
            if original and "id" not in result:
                # The time in the line may be older than retention, which only the server knows. So the record is sent
                # again with the shipper's time: with the empty range, the reader accepts no time from the line.
                reader = LineReader(self._inference.timestamps, range(0), defaults=self._fields, formats=formats)
                (result,) = self._results([reader.read(original)], storable_ns)
            yield result
        yield from results  # raises the error of a batch that was not confirmed

    def _counted(self, chunks: Iterable[bytes]) -> Iterator[bytes]:
        for chunk in chunks:
            self._read_bytes += len(chunk)
            yield chunk

    def _last_write(self) -> tuple[int, bool]:
        """Return when the input was last written, and whether it is read to its end. For a pipe, that is now."""
        now_ns = time.time_ns()
        with suppress(OSError):
            if self._path and EARLIEST_NS <= (status := Path(self._path).stat()).st_mtime_ns < now_ns:
                return status.st_mtime_ns, self._read_bytes >= status.st_size
        return now_ns, True

    def _results(self, records: list[LogRecord], storable_ns: range) -> Iterator[dict[str, Any]]:
        return self._store_records(self._finished(record, storable_ns) for record in records)

    def _finished(self, record: LogRecord, storable_ns: range) -> ParsedRecord:
        """Return a record with all its fields, and with a time that can be stored.

        `storable_ns` is the range of times that the server accepts. A record whose time is outside of it gets the time
        of arrival, and keeps its own as a field.
        """
        record_time = record.time
        given = {name: value for name, value in record.fields.items() if value is not None}
        time_ns = ns_of(record.time)
        if time_ns and time_ns not in storable_ns:
            # The time is kept as a field under its original name. The server would name that field `_time`.
            given = {record.time_field or "time": record.time, **given}
            record_time = None
            self.counts.undated += 1

        # The record's own fields win over those that it shares with its batch, and these over the sender's defaults.
        if record.shared:
            given = merged(given, record.shared)
        return ParsedRecord(record.text, record_time, {**self._fields, **record.shared, **given})
