"""Groups the lines of a log file into records, for `/v1/ingest`, the collector and `threefold send --parse`.

The rows of a CSV file go to `Table`, and the lines of containers to `ContainerLines`. All other lines go to
`EntryJoiner`, which makes an *entry* of a line and those that continue it, such as a stack trace. `Inference` then
turns each into a record. A long run of lines in one syntax takes a faster path to the same result, and becomes a
*batch*: records held as columns.
"""

import re
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import groupby, repeat
from operator import itemgetter, not_
from typing import Any

from common.formats.line_joiner import ENTRY_BYTES, EntryJoiner, LogEntry, shows_time
from common.formats.line_prefixes import MAY_HAVE_PREFIX
from common.formats.lines.builtin import access
from common.formats.lines.catalog import CRASH_REPORT
from common.formats.lines.compile_and_parse import first_fit
from common.formats.stack_trace_state_machine import is_unfinished
from common.query.log_levels import level_of
from common.text import times
from facade.ingest.bulk_json_helpers import rows_where
from facade.ingest.cooperative_yielding import checkpoint, short_lists
from facade.ingest.json_decoding import DecodedLines, json_in
from facade.ingest.parsing.fast_parsing_by_offsets import LineSlicer
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.protocols.container_log_joining import ContainerLines, cri_line, cri_lines
from facade.ingest.protocols.csv_and_tsv import Table
from facade.ingest.protocols.json_text_and_time_inference import Inference, Inferred
from facade.ingest.record_types import SHORTEST_BATCH, Dated, DecodedBatch, Item, LogRecord

_NOT_A_TITLE = re.compile(r'"?sep=.|#TYPE ')  # what Excel and PowerShell put above a header
_WRAPPERS = ('{"log":"', '{"date":')  # how Docker and Fluent Bit start the JSON around a container's line
_JSON, _WRAPPED, _CRI = "JSON", "wrapped in JSON", "CRI"  # the formats of lines that are taken together
_FORMAT_BY_START = {'{"': _JSON, "20": _CRI}
_start = itemgetter(slice(2))


@dataclass(slots=True)
class LineCounts:
    """The numbers of lines that are stored although they could not be read fully.

    Attributes:
        undated: they get the time of their arrival.
        broken_json: they start like JSON, and are stored as text.
        unmatched: they do not fit the format that was chosen for them.
    """

    undated: int = 0
    broken_json: int = 0
    unmatched: int = 0


class LogFile:
    """Takes the lines of one file in any number of steps, and yields the records that are complete.

    Args:
        inference: makes a record of each entry.
        counts: is incremented for lines that could not be read fully.
        joins_containers: the lines in Docker's and Fluent Bit's JSON are joined like those of a CRI file.
        gathers: records may come as unparsed batches, which the caller parses with `BatchReader`.
        may_be_table: one of the first lines may be a CSV header.
        entry_bytes: a longer entry is split between lines.
        slicer: cuts the fields out of frequent lines by offset, which saves time here and in the caller's reader.

    Attributes:
        latest_time: the time of the last dated record.
    """

    def __init__(
        self,
        inference: Inference,
        counts: LineCounts,
        *,
        joins_containers: bool = True,
        gathers: bool = True,
        may_be_table: bool = True,
        entry_bytes: int = ENTRY_BYTES,
        slicer: LineSlicer | None = None,
    ) -> None:
        self._slicer = slicer

        # This applies the way of reading times of a format that was chosen for the whole upload.
        self._inference = inference = inference.within({})
        self._counts = counts
        self._joins_containers = joins_containers
        self._joiner = EntryJoiner(inference.timestamps, self._time_of_record, level_of, entry_bytes, inference.formats)
        self._reader = LineReader(inference.timestamps)
        self._containers = ContainerLines(entry_bytes, inference.formats)
        self._gathers = gathers and not inference.formats.chosen
        self._may_be_table = may_be_table
        self._table: Table | None = None
        self._has_started = False
        self._line_count = 0
        self._is_in_container = False  # the previous line was that of a container
        self.latest_time: object = None
        self._text_time: object = None  # `latest_time` if that record is plain text; undated lines inherit it

    @property
    def waiting_lines(self) -> int:
        """How many of the last lines a new reader needs to make the records that have not been yielded."""
        if self._table:
            return self._table.waiting_lines
        if self._is_in_container:
            return self._containers.waiting_lines
        # A plain line came last. But if an earlier container's line still lacks its last piece, all lines are needed.
        return self._line_count if self._containers.waiting_lines else self._joiner.waiting_lines

    def continue_entry(self) -> None:
        """Take the indented lines that come next for the rest of one entry, which was cut."""
        self._joiner.continue_entry()

    def add(self, lines: list[str]) -> Iterator[Item]:
        """Take the next lines. The first ones decide whether the file is a table."""
        self._line_count += len(lines)
        return self._counted(self._read_lines(lines))

    def pause(self) -> Iterator[Item]:
        """Yield the entry that waits for further lines, because none has come for a while."""
        yield from self._counted(self._inference.of_entries(self._joiner.flush()))
        yield from self._counted(self._records_of_values(self._containers.pause()))

    def forget_time(self) -> Iterator[Item]:
        """Pause, and give later undated lines the time of their arrival."""
        yield from self.pause()
        self._joiner.forget_time()
        self.latest_time = self._text_time = None

    def end(self) -> Iterator[Item]:
        """Yield all that is left."""
        yield from self._counted(self._records_of_values(self._containers.end()))
        yield from self.pause()
        if self._table:
            yield from self._counted(self._records_of_rows(self._table.end()))

    def _read_lines(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records that these lines complete. The first call also decides whether the file is CSV."""
        if not self._has_started:
            self._has_started = True
            header = self._inference.find_table(lines) if self._may_be_table else None
            if header:
                header_index, self._table = header
                yield from self._records_of_titles(lines[:header_index])
                lines = lines[header_index + 1 :]
            else:
                # Find the file's first timestamp, so that the undated lines above it get that time.
                self._joiner.look_ahead(lines)

        if self._table:
            for line in lines:
                checkpoint()
                yield from self._records_of_rows(self._table.add(line))
        elif lines:
            for group in short_lists(lines):
                checkpoint()
                yield from self._read_by_syntax(group)

    def _records_of_titles(self, lines_above_header: list[str]) -> Iterator[Item]:
        """Yield a record for each title above the header of a CSV file. Lines of only separators are skipped."""
        titles = (line for line in lines_above_header if line.strip(' \t,;|"') and not _NOT_A_TITLE.match(line))
        yield from self._inference.of_entries(map(LogEntry, titles))

    def _read_by_syntax(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for some lines, sending long runs of JSON or container lines to their fast paths."""
        # Each line gets its syntax, or None if it is plain. The fast paths are only for a caller that accepts batches
        # (`_gathers`).
        syntaxes = self._classify(lines) if self._gathers else []

        # Walk through the runs of lines with one syntax. Short runs and plain lines are left for the general path,
        # which takes all of them up to the next long run.
        next_line = 0  # the first one that has not been taken
        end = 0
        for syntax, alike in groupby(syntaxes):
            start = end
            end += len(list(alike))
            if syntax and end - start >= SHORTEST_BATCH:
                yield from self._read_plain_lines(lines[next_line:start])
                read = self._read_json_run if syntax is _JSON else self._read_container_run
                yield from read(lines[start:end])
                next_line = end
        yield from self._read_plain_lines(lines[next_line:])

    def _classify(self, lines: list[str]) -> list[str | None]:
        """Classify each line by its first characters as _JSON, _WRAPPED (a container's line in JSON), _CRI or None."""
        syntaxes = list(map(_FORMAT_BY_START.get, map(_start, lines)))

        # A container's line in JSON starts like any other object, so it needs a closer look.
        if _JSON in syntaxes and self._joins_containers:
            for row in rows_where(map(str.startswith, lines, repeat(_WRAPPERS))):
                syntaxes[row] = _WRAPPED if _is_wrapped(lines[row]) else _JSON

        # In a CRI line, `stdout` or `stderr` follows the time. One that may be an access line is not classified,
        # because `in_batches` takes some lines with a prefix for access lines.
        if _CRI in syntaxes:
            syntaxes = [
                None if syntax is _CRI and (" std" not in line[20:40] or access.MARKER in line) else syntax
                for syntax, line in zip(syntaxes, lines, strict=True)
            ]
        return syntaxes

    def _read_json_run(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for a run of lines that start like JSON objects, decoding them all in one call.

        The *joiner* merges lines into multi-line entries. It need only be told of the first line, which ends any open
        entry, and of the last, whose time later undated lines inherit. An unfinished last line takes the general path,
        because the next lines may complete it.
        """
        # The first line takes the general path if it has to end the entry of a container.
        if self._is_in_container:
            yield from self._read_one_by_one(lines[:1])
            lines = lines[1:]

        unfinished = [lines.pop()] if is_unfinished(lines[-1]) else []
        for line in (lines[0], lines[-1]):
            yield from self._inference.of_entries(self._joiner.add_record(line))

        # Yield the objects in order. A line that is not valid JSON becomes a plain entry in its place.
        decoded = DecodedLines(lines)
        start = 0
        for row in decoded.invalid:
            yield from self._inference.of_values(decoded.objects[start:row])
            yield from self._inference.of_entries([LogEntry(lines[row])])
            start = row + 1
        yield from self._inference.of_values(decoded.objects[start:])
        yield from self._read_one_by_one(unfinished)

    def _read_container_run(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for a run of container lines. If any fails to parse, all take the general path."""
        # A run is either all JSON or all in the CRI format. Both are parsed to one object for each line.
        values = DecodedLines(lines).objects if lines[0].startswith("{") else cri_lines(lines)
        if not all(values):
            yield from self._read_one_by_one(lines)
            return
        # End the open plain entry first, to keep the order of the file.
        yield from self._inference.of_entries(self._joiner.flush())
        self._is_in_container = True
        yield from self._inference.of_values(self._containers.add_all(values))

    def _read_plain_lines(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for plain lines. Long runs of access log lines or logfmt come as parsed batches."""
        # The code for batches knows no line formats.
        if self._inference.formats.may_apply({}, (), lines):
            yield from self._read_one_by_one(lines)
            return

        # Each part is either a list of lines, or a batch that is already parsed. A batch is discarded if a guessed
        # format or a crash report may be among its lines. Otherwise the open entry above it ends first.
        parts = self._reader.in_batches(lines) if lines else ()
        for part in parts:
            if not isinstance(part, DecodedBatch):
                yield from self._read_one_by_one(part)
            elif self._inference.formats.detects and self._must_be_read_singly(part.texts):
                yield from self._read_one_by_one(part.texts)
            else:
                yield from self._inference.of_entries(self._joiner.flush())
                yield part

    def _must_be_read_singly(self, lines: list[str]) -> bool:
        """True if `detect_formats` may find something in these lines that `in_batches` has missed."""
        return CRASH_REPORT in self._inference.formats.catalog.marks("\n".join(lines)) or self._has_detected(lines)

    def _has_detected(self, lines: list[str]) -> bool:
        """True if a detected format fits one of some lines that have no colours."""
        if not any(line_format.may_fit_any(lines) for line_format in self._inference.formats.detected):
            lines = list(filter(MAY_HAVE_PREFIX.match, lines))
        return any(map(self._fits_detected, lines))

    def _fits_detected(self, line: str) -> bool:
        checkpoint()
        return bool(first_fit(self._inference.formats.detected_for(line), line, self._inference.timestamps))

    def _read_one_by_one(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for any lines, taking them one by one. This is the general path."""
        # One search in all lines for the telltale substrings of built-in formats saves a search in each line.
        self._joiner.may_have_markers = bool(self._inference.formats.catalog.marked("\n".join(lines)))

        # Cut the fields out of frequent lines by offset, so that they need not be parsed.
        if self._slicer and len(lines) >= SHORTEST_BATCH:
            self._slicer.slice(lines, may_have_markers=self._joiner.may_have_markers)

        # Alternate between plain entries and those of containers, to keep the order of the file. `_entries` consumes
        # lines until it has put a container's complete entries into `wrapped`, or no line is left.
        remaining = deque(lines)
        while True:
            wrapped: list[object] = []
            yield from self._records_of_entries(self._entries(remaining, wrapped))
            if not wrapped:
                return
            yield from self._records_of_values(wrapped)

    def _records_of_entries(self, entries: Iterator[LogEntry]) -> Iterator[Item]:
        """Yield the records for joined entries. A run of dated texts becomes one batch, if the caller accepts those."""
        for is_dated, same in groupby(entries, _is_dated_text):
            run = list(same)
            if is_dated and self._gathers and len(run) >= SHORTEST_BATCH:
                texts, times_ns = map(list, zip(*run, strict=True))
                count = len(run)
                fields: list[Any] = [{} for _ in run]
                yield DecodedBatch(
                    texts,
                    fields,
                    times=times_ns,
                    time_fields=["time"] * count,  # the name of the field that each time came from
                    keys=[""] * count,  # no idempotency keys
                    dated=[Dated.GUESSED] * count,
                )
            else:
                yield from self._inference.of_entries(run)

    def _entries(self, lines: deque[str], wrapped: list[object]) -> Iterator[LogEntry]:
        """Consume `lines`, and yield the plain entries that they complete.

        Stop as soon as entries of a container are complete, and append their objects to `wrapped`. The caller handles
        those and then calls again, which keeps the order of the file.
        """
        joiner = self._joiner
        sliced_lines = self._slicer.sliced if self._slicer else {}
        while lines:
            line = lines.popleft()
            checkpoint()
            value = None  # the object of the line, if it is that of a container
            if " std" in line[20:40]:  # in CRI, stdout or stderr follows the time
                value = cri_line(line)
            elif line.startswith(_WRAPPERS) and self._joins_containers and _is_wrapped(line):
                value = json_in(line)

            # A container's line ends the current plain entry, and a plain line ends the container's.
            if value is not None:
                yield from joiner.flush()
                self._is_in_container = True
                wrapped += self._containers.add(value)
            elif self._is_in_container:
                self._is_in_container = False
                wrapped += self._containers.pause()
                lines.appendleft(line)  # It must not overtake the container's last entry.
            elif sliced_lines and (sliced := sliced_lines.get(line)) and sliced.header:
                # The slicer already knows that this line has a time and begins an entry, which saves examining it.
                yield from joiner.add_dated(line, sliced.header, sliced.time_ns)
            else:
                yield from joiner.add(line)
            if wrapped:
                return

    def _records_of_values(self, values: Iterable[object]) -> Iterator[Inferred]:
        for value in values:
            yield from self._inference.of_value(value)

    @cached_property
    def _row_inference(self) -> Inference:
        inference = self._inference
        text_column = "message" if inference.msg_field else ""  # a table renames the columns of the text and the time
        return replace(inference, msg_field=text_column, time_field="", may_be_shipped=False)

    def _records_of_rows(self, rows: Iterable[dict[str, object]]) -> Iterator[Inferred]:
        return map(self._row_inference.of_object, rows)

    def _counted(self, records: Iterable[Item]) -> Iterator[Item]:
        """Pass the records on, offer undated ones the time of their neighbour, and count those that stay undated.

        The time of a record is known only after it was yielded, when the caller's `LineReader` has read its line.
        """
        for record in records:
            if type(record) is DecodedBatch:
                yield from self._counted_batch(record)
                continue
            if not isinstance(record, LogRecord):
                self._text_time = None
                yield record
                continue

            # `_text_time` is the time of the last dated text, which the undated lines after it may inherit. A text that
            # starts like JSON could not be decoded, and gets the time of the last record of any type.
            is_text = record.dated is Dated.GUESSED  # as opposed to a decoded JSON object
            if is_text and record.text.startswith(('{"', '[{"', '{ "')):
                self._counts.broken_json += 1
                record.nearby_time = self.latest_time
            elif is_text and record.time:
                self._text_time = record.time
            elif is_text and self._text_time and shows_time(record.text):
                self._text_time = None  # its time is unreadable, so neither it nor later lines may inherit an older one
            else:
                record.nearby_time = self._text_time
            yield record

            # The caller has now parsed the record. If that gave it another time, later lines must not inherit the old
            # one.
            if record.time:
                self.latest_time = record.time
                if record.time != self._text_time:
                    self._text_time = None
            else:
                self._counts.undated += 1

    def _counted_batch(self, batch: DecodedBatch) -> Iterator[Item]:
        """Like `_counted`, for a batch: track the latest time, and count the undated records.

        The times are examined after the batch was yielded, because the caller may change them when it parses the lines.
        """
        if batch.dated[0] is Dated.GUESSED:  # a batch of plain texts, which all have a time
            time_before_parsing = batch.times[-1]
            yield batch
            self.latest_time = batch.times[-1]

            # Later undated lines inherit the last time, unless parsing has replaced it.
            self._text_time = time_before_parsing if time_before_parsing == self.latest_time else None
            return

        # The batch holds JSON objects. Undated ones at its start may inherit `_text_time`, the time of the plain text
        # before them, so they go one by one until a dated one ends that. The rest goes at once.
        start = 0
        end = len(batch.texts)
        while self._text_time and start < end:
            checkpoint()
            yield from self._counted([batch.record(start)])
            start += 1
        if start < end:
            batch = batch.between(start, end)
            yield batch
            self.latest_time = next(filter(None, reversed(batch.times)), self.latest_time)
            self._counts.undated += sum(map(not_, batch.times))

    def _time_of_record(self, line: str) -> int | None:
        """Parse a line as a whole record, and return its time in nanoseconds, or None. The joiner uses this."""
        record = next(iter(self._inference.of_entries([LogEntry(line)])), None)
        if isinstance(record, LogRecord) and self._reader.read(record).time:
            with suppress(ValueError, OverflowError):
                return times.ns_of_text(str(record.time), self._inference.timestamps.zone)
        return None


def _is_dated_text(entry: LogEntry) -> bool:
    return bool(entry.time_ns) and not entry.text.startswith(("{", "[{"))


def _is_wrapped(line: str) -> bool:
    """True if a line that starts like one of _WRAPPERS has the line of a container."""
    return ('"log":"' in line or '"logtag":"' in line) and " std" not in line[20:40]
