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
from itertools import chain, groupby, repeat
from operator import itemgetter, not_
from typing import Any

from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from common.formats.line_joiner import EntryJoiner, LogEntry, shows_time
from common.formats.line_prefixes import MAY_HAVE_PREFIX
from common.formats.lines.builtin import access
from common.formats.lines.catalog import CRASH_REPORT
from common.formats.lines.compile_and_parse import first_fit
from common.formats.overwritten_lines import split_overwritten
from common.formats.sidekiq_failures import JSON_WARNING_MARKER
from common.formats.stack_trace_state_machine import is_unfinished
from common.query.levels.log_levels import level_of
from common.text import times
from facade.ingest.bulk_json_helpers import rows_where
from facade.ingest.cooperative_yielding import checkpoint, short_lists
from facade.ingest.json_decoding import DecodedLines, json_in
from facade.ingest.parsing.container_log_joining import ContainerLines, cri_line, cri_lines
from facade.ingest.parsing.csv_and_tsv import NO_RECORD, Table
from facade.ingest.parsing.fast_parsing_by_offsets import LineSlicer
from facade.ingest.parsing.indented_json import IndentedObjects
from facade.ingest.parsing.json_text_and_time_inference import Inference, Inferred
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.record_types import SHORTEST_BATCH, Dated, DecodedBatch, Item, LogRecord

_NOT_A_TITLE = re.compile(r'"?sep=.|#TYPE ')  # what Excel and PowerShell put above a header
# A time among the first members of an object, before any nested one.
_TIME_MEMBER = re.compile(r'\[?\{[^{}]{0,256}?"(?:time|@?timestamp|ts)": ?"([^"]{1,64})"')
# How Docker, Fluent Bit and Vector start the JSON around a line.
_CONTAINER_JSON_STARTS = ('{"log":"', '{"date":', '{"file":')
_VECTOR_FILE_SOURCE = re.compile(r'"source_type": ?"file"(?!, ?"timestamp")')  # Vector sorts the members.
_JSON, _CONTAINER_JSON, _CRI = "JSON", "wrapped in JSON", "CRI"  # the formats of lines that are taken together
_SYNTAX_BY_START = {'{"': _JSON, "20": _CRI}
_first_two_characters = itemgetter(slice(2))


@dataclass(slots=True)
class LineCounts:
    """The numbers of lines that are stored although they could not be read fully.

    Attributes:
        undated: they get the time of their arrival.
        broken_json: they start like JSON, and are stored as text.
        unmatched: they do not fit the format that was chosen for them.
        not_rows: the titles, units and totals of a table. Unlike the others, they are left out.
        is_not_utf8: some lines were read as Windows-1252.
        lacks_zone: some times state no zone.
        has_ambiguous_date: an early line has a date whose day could be its month.
    """

    undated: int = 0
    broken_json: int = 0
    unmatched: int = 0
    not_rows: int = 0
    is_not_utf8: bool = False
    lacks_zone: bool = False
    has_ambiguous_date: bool = False


class LogFile:
    """Takes the lines of one file in any number of steps, and yields the records that are complete.

    Args:
        inference: makes a record of each entry.
        counts: is incremented for lines that could not be read fully.
        joins_containers: the lines in Docker's and Fluent Bit's JSON are joined like those of a CRI file.
        gathers: records may come as unparsed batches, which the caller parses with `BatchReader`.
        may_be_table: one of the first lines may be a CSV header.
        is_json: the file is a JSON document, whose objects may span several lines.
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
        is_json: bool = False,
        entry_bytes: int = LONGEST_ENTRY_BYTES,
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
        self._may_yield_batches = gathers and not inference.formats.chosen
        self._may_be_csv = may_be_table
        self._csv_parser: Table | None = None
        self._json_objects = IndentedObjects(entry_bytes) if is_json else None
        self._has_started = False
        self._line_count = 0  # A line that was split at a progress bar counts once for each of its pieces.
        self._later_pieces: deque[int] = deque()  # the numbers of the waiting pieces that do not begin their line
        self._is_in_container = False  # the previous line was that of a container
        self.latest_time: object = None
        self._text_time: object = None  # `latest_time` if that record is plain text; undated lines inherit it

    @property
    def waiting_lines(self) -> int:
        """How many of the last lines a new reader needs to make the records that have not been yielded."""
        if self._csv_parser:
            return self._csv_parser.waiting_lines
        if self._json_objects and self._json_objects.waiting_lines:
            return self._json_objects.waiting_lines
        # A reader can start only at a whole line, so a line waits if one of its pieces does.
        pieces = self._waiting_pieces()
        first_waiting = self._line_count - pieces
        return pieces - sum(number > first_waiting for number in self._later_pieces)

    def _waiting_pieces(self) -> int:
        if self._is_in_container:
            return self._containers.waiting_lines
        # A plain line came last. But if an earlier container's line still lacks its last piece, all lines are needed.
        return self._line_count if self._containers.waiting_lines else self._joiner.waiting_lines

    @property
    def table(self) -> Table | None:
        """The reader of the rows, if the first lines have shown that the file is CSV."""
        return self._csv_parser

    def continue_entry(self) -> None:
        """Take the indented lines that come next for the rest of one entry, which was cut."""
        self._joiner.continue_entry()

    def add(self, lines: list[str]) -> Iterator[Item]:
        """Take the next lines. The first ones decide whether the file is a table."""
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
        if self._json_objects:
            yield from self._counted(self._records_of_json(self._json_objects.end()))
        yield from self._counted(self._records_of_values(self._containers.end()))
        yield from self.pause()
        if self._csv_parser:
            yield from self._counted(self._records_of_csv_rows(self._csv_parser.end()))

    def _read_lines(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records that these lines complete. The first call also decides whether the file is CSV."""
        if not self._has_started:
            self._has_started = True
            csv_header = self._inference.find_table(lines) if self._may_be_csv else None
            if csv_header:
                header_index, self._csv_parser = csv_header
                yield from self._records_of_titles(lines[:header_index])
                lines = lines[header_index + 1 :]
            else:
                # Find the file's first timestamp, so that the undated lines above it get that time.
                self._joiner.look_ahead(chain.from_iterable(map(split_overwritten, lines)))

        if self._csv_parser:
            for line in lines:
                checkpoint()
                yield from self._records_of_csv_rows(self._csv_parser.add(line))
        elif self._json_objects:
            for line in lines:
                yield from self._records_of_json(self._json_objects.add(line))
                if self._json_objects.waiting_lines:  # An object has begun, so no earlier entry can continue.
                    yield from self._inference.of_entries(self._joiner.flush())
        elif lines:
            for some_lines in short_lists(lines):  # Other requests may run in between.
                checkpoint()
                yield from self._read_log_lines(some_lines)

    def _read_log_lines(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for a short list of lines that are neither rows of a table nor part of a JSON document."""
        pieces = self._split_at_progress_bars(lines) if "\r" in "".join(lines) else lines
        self._line_count += len(pieces)
        for some_pieces in short_lists(pieces) if pieces is not lines else [pieces]:
            yield from self._read_by_syntax(some_pieces)

    def _split_at_progress_bars(self, lines: list[str]) -> list[str]:
        """Return the lines, with what was logged after a carriage return or a progress bar as lines of its own."""
        first_waiting = self._line_count - self._waiting_pieces()
        while self._later_pieces and self._later_pieces[0] <= first_waiting:
            self._later_pieces.popleft()

        pieces: list[str] = []
        for line in lines:
            checkpoint()
            first_number = self._line_count + len(pieces)
            # `ContainerLines` splits the text of a container's line, because each piece needs the line's prefix.
            pieces += [line] if cri_line(line) else split_overwritten(line)
            self._later_pieces += range(first_number + 1, self._line_count + len(pieces))
        return pieces

    def _records_of_json(self, objects_and_lines: Iterable[dict[str, Any] | str]) -> Iterator[Item]:
        """Yield the records for the objects of a JSON document, and for any other lines among them."""
        for object_or_line in objects_and_lines:
            checkpoint()
            if isinstance(object_or_line, str):
                yield from self._read_log_lines([object_or_line])
            else:
                yield from self._inference.of_entries(self._joiner.flush())
                yield from self._inference.of_value(object_or_line)

    def _records_of_titles(self, lines_above_header: list[str]) -> Iterator[Item]:
        """Yield a record for each line above the header of a CSV file that has a level, and so is no title.

        Titles are counted. Lines with only delimiters are not, nor are hints for programs, such as Excel's `sep=;`.
        """
        titles = (line for line in lines_above_header if line.strip(' \t,;|"') and not _NOT_A_TITLE.match(line))
        for title in titles:
            if level_of(title, {}):
                yield from self._inference.of_entries([LogEntry(title)])
            else:
                self._counts.not_rows += 1

    def _read_by_syntax(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for some lines, in order, choosing the fastest way to read each run of similar lines.

        At least SHORTEST_BATCH consecutive JSON lines, or lines of containers, are decoded together. Everything between
        such runs goes to `_read_plain_lines`.
        """
        if not self._may_yield_batches:  # The caller wants single records, or the user has chosen a line format.
            yield from self._read_plain_lines(lines)
            return

        syntaxes = self._guess_syntaxes(lines)  # A plain line has the syntax None.
        first_unread = 0
        end = 0
        for syntax, run in groupby(syntaxes):
            start = end
            end += len(list(run))
            if syntax and end - start >= SHORTEST_BATCH:
                yield from self._read_plain_lines(lines[first_unread:start])
                read_run = self._read_json_run if syntax is _JSON else self._read_container_run
                yield from read_run(lines[start:end])
                first_unread = end
        yield from self._read_plain_lines(lines[first_unread:])

    def _guess_syntaxes(self, lines: list[str]) -> list[str | None]:
        """Guess the syntax of each line from its start, without parsing it.

        For example:

            {"msg":"paid"}                          _JSON
            {"log":"paid","stream":"stdout"}        _CONTAINER_JSON, a container's line in JSON
            2026-11-24T08:00:00Z stdout F paid      _CRI, a container's line as Kubernetes stores it
            paid                                    None
        """
        syntaxes = list(map(_SYNTAX_BY_START.get, map(_first_two_characters, lines)))

        # So far, every line that starts with `{"` is _JSON. Find those among them that are _CONTAINER_JSON.
        if _JSON in syntaxes and self._joins_containers:
            for row in rows_where(map(str.startswith, lines, repeat(_CONTAINER_JSON_STARTS))):
                syntaxes[row] = _CONTAINER_JSON if _is_container_json(lines[row]) else _JSON

        # Sidekiq reports one failure in three lines of JSON, which only the joiner can put together.
        if _JSON in syntaxes:
            for row in rows_where(map(str.__contains__, lines, repeat(JSON_WARNING_MARKER))):
                syntaxes[row] = None if syntaxes[row] is _JSON else syntaxes[row]

        # So far, every line that starts like a year is _CRI. Keep those in which `stdout` or `stderr` follows the time.
        # A line that may be from an access log gets None, so that the reader of access logs sees it.
        if _CRI in syntaxes:
            syntaxes = [
                None if syntax is _CRI and (" std" not in line[20:40] or access.MARKER in line) else syntax
                for syntax, line in zip(syntaxes, lines, strict=True)
            ]
        return syntaxes

    def _read_json_run(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for a run of lines that start like JSON objects, decoding them all in one call.

        The run has at least SHORTEST_BATCH lines, so some remain if the first and the last are read separately.
        """
        # If the previous line was a container's, its entry is still open. Reading one line the slow way ends it.
        if self._is_in_container:
            yield from self._read_one_by_one(lines[:1])
            lines = lines[1:]

        # The last line may begin JSON that continues in later lines. It is then set aside, and read at the end.
        unfinished = [lines.pop()] if is_unfinished(lines[-1]) else []
        # The joiner, which merges multi-line entries, needs to see only two lines: the first ends any open entry, and
        # the last has the time that later undated lines inherit.
        for line in (lines[0], lines[-1]):
            yield from self._inference.of_entries(self._joiner.add_record(line))

        # Yield the objects in order. A line that is not valid JSON becomes a plain entry in its place.
        decoded = DecodedLines(lines)
        start = 0
        for invalid_row in decoded.invalid:
            yield from self._inference.of_values(decoded.objects[start:invalid_row])
            yield from self._inference.of_entries([LogEntry(lines[invalid_row])])
            start = invalid_row + 1
        yield from self._inference.of_values(decoded.objects[start:])
        yield from self._read_one_by_one(unfinished)

    def _read_container_run(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for consecutive lines that a container runtime wrote, parsing them all at once.

        If any of them fails to parse, all are read one by one instead.
        """
        # A run is either all JSON or all in the CRI format. Both are parsed to one object for each line.
        line_objects = DecodedLines(lines).objects if lines[0].startswith("{") else cri_lines(lines)
        if not all(line_objects):
            yield from self._read_one_by_one(lines)
            return
        # End the open plain entry first, to keep the order of the file.
        yield from self._inference.of_entries(self._joiner.flush())
        self._is_in_container = True
        yield from self._inference.of_values(self._containers.add_all(line_objects))

    def _read_plain_lines(self, lines: list[str]) -> Iterator[Item]:
        """Yield the records for plain lines. Long runs of access log lines or logfmt come as parsed batches."""
        # Batches ignore line formats, so they cannot be used if a format may apply to these lines.
        if self._inference.formats.may_apply({}, (), lines):
            yield from self._read_one_by_one(lines)
            return

        parts = self._reader.in_batches(lines) if lines else ()
        for lines_or_batch in parts:
            if not isinstance(lines_or_batch, DecodedBatch):
                yield from self._read_one_by_one(lines_or_batch)
            elif self._may_have_crash_or_format(lines_or_batch.texts):
                # The batch may contain a crash report or a line in a detected format, so parse its lines again.
                yield from self._read_one_by_one(lines_or_batch.texts)
            else:
                # End the open multi-line entry first, to keep the order of the file.
                yield from self._inference.of_entries(self._joiner.flush())
                yield lines_or_batch

    def _may_have_crash_or_format(self, lines: list[str]) -> bool:
        """True if a line has the marker of a crash report or fits a detected format. `in_batches` ignores both."""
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
        """Yield the records for lines of any kind, examining each line. This is the slow way, which always works."""
        # A *marker* is a substring that gives away a built-in line format. If one search finds none in all these lines,
        # the joiner need not search each line.
        self._joiner.may_have_markers = bool(self._inference.formats.catalog.marked("\n".join(lines)))

        # Cut the fields out of frequent lines by offset, so that they need not be parsed.
        if self._slicer and len(lines) >= SHORTEST_BATCH:
            self._slicer.slice(lines, may_have_markers=self._joiner.may_have_markers)

        # `_take_plain_entries` takes lines from `remaining` and yields plain entries. It stops early when a container's
        # entries are complete, and appends those to `container_entries`. Alternating between the two keeps the file's
        # order.
        remaining = deque(lines)
        while True:
            container_entries: list[object] = []
            yield from self._records_of_entries(self._take_plain_entries(remaining, container_entries))
            if not container_entries:
                return
            yield from self._records_of_values(container_entries)

    def _records_of_entries(self, entries: Iterator[LogEntry]) -> Iterator[Item]:
        """Yield the records for entries, each of which is a line with its continuation lines, such as a stack trace.

        If batches are allowed, a long run of entries that have a time and are not JSON becomes one DecodedBatch, which
        is faster.
        """
        for is_dated, group in groupby(entries, _is_dated_text):
            run = list(group)
            if is_dated and self._may_yield_batches and len(run) >= SHORTEST_BATCH:
                yield _batch_of_entries(run)
            else:
                yield from self._inference.of_entries(run)

    def _take_plain_entries(self, lines: deque[str], wrapped: list[object]) -> Iterator[LogEntry]:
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
            elif line.startswith(_CONTAINER_JSON_STARTS) and self._joins_containers and _is_container_json(line):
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
        """Yield the records for JSON values one at a time. Unlike `Inference.of_values`, this never makes a batch."""
        for value in values:
            yield from self._inference.of_value(value)

    @cached_property
    def _row_inference(self) -> Inference:
        inference = self._inference
        text_column = "message" if inference.msg_field else ""  # a table renames the columns of the text and the time
        return replace(inference, msg_field=text_column, time_field="", may_be_shipped=False)

    def _records_of_csv_rows(self, rows: Iterable[dict[str, object]]) -> Iterator[Inferred]:
        """Convert rows to records. `_row_inference` knows that `Table` has renamed the columns of the text and time."""
        for row in rows:
            if row is NO_RECORD:
                self._counts.not_rows += 1
            else:
                yield self._row_inference.of_object(row)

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
            # starts like JSON could not be decoded, and gets the time that it shows, or that of the last record.
            is_text = record.dated is Dated.GUESSED  # as opposed to a decoded JSON object
            if is_text and record.text.startswith(('{"', '[{"', '{ "')):
                self._counts.broken_json += 1
                record.nearby_time = self._time_in_broken_json(record.text) or self.latest_time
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

    def _time_in_broken_json(self, text: str) -> int | None:
        member = _TIME_MEMBER.match(text)
        return self._inference.timestamps.of_value(member[1]) if member else None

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


def _batch_of_entries(entries: list[LogEntry]) -> DecodedBatch:
    """Turn entries, each of which is a (text, time) pair, into a batch of records that have no fields yet."""
    texts, times_ns = map(list, zip(*entries, strict=True))
    count = len(entries)
    fields: list[Any] = [{} for _ in entries]
    return DecodedBatch(
        texts,
        fields,
        times=times_ns,
        time_fields=["time"] * count,  # the name of the field that each time came from
        keys=[""] * count,  # no idempotency keys
        dated=[Dated.GUESSED] * count,  # The times were found in plain text, and not in JSON.
    )


def _is_dated_text(entry: LogEntry) -> bool:
    return bool(entry.time_ns) and not entry.text.startswith(("{", "[{"))


def _is_container_json(line: str) -> bool:
    """True if a line that starts like one of _CONTAINER_JSON_STARTS has the line of a container, or one from Vector."""
    # `_take_plain_entries` tries a line with ` std` at this place only as CRI. The path for batches must agree.
    if " std" in line[20:40]:
        return False
    if line.startswith('{"file":'):
        return bool(_VECTOR_FILE_SOURCE.search(line))
    return '"log":"' in line or '"logtag":"' in line
