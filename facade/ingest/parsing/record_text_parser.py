"""Parses the text of one log record, and gives the record the fields, the level and the time that it contains.

This step follows the decoder of every protocol. For example, the line `{"level":"warn","msg":"slow took=3s"}` gives a
record the fields `level` and `took`.

A line is read from the outside in, one *layer* at a time: the prefix of syslog or of a container runtime, JSON objects
whose text may be a line again, and finally an access log line or logfmt. Colour codes are skipped. An outer field wins,
and an inner one that contradicts it is named NAME_extracted. Only a prefix yields to the line behind it, and its field
is then named prefix.NAME. *Labels* are the fields that the record shares with others.

The `name=value` *pairs* at the end of the innermost text come next; see `trailing_key_value_pairs`. Then a built-in
line format adds its fields, if the text has its *marker* (a telltale substring) or if it is detected from the name of
the source. A *fit* is the result of matching a format against a text. A format that the user has chosen (see
`format_choice`) reads the innermost layer alone. A failed systemd unit or a runtime's crash report is raised to an
error.

The outermost layer supplies the time, unless it is a shipper, which only knows when it read the line. An inner time
then replaces it, provided that it has a usual name and a UTC offset, and can be stored. The other time becomes a field.
"""

import math
import re
from collections.abc import Container, Iterator, Mapping, Sequence
from functools import partial
from itertools import groupby, repeat
from typing import Any

from msgspec import Struct

from common.config import Limits
from common.formats import crash_reports, sidekiq_failures
from common.formats.ansi_colours import ESCAPE, without_colours
from common.formats.entry_parts import ENTRY, MOVED, PART
from common.formats.key_value_pairs import pairs_at_end
from common.formats.line_joiner import DatedHeader
from common.formats.line_prefixes import PREFIX, WITHOUT_COLON, Hosts, is_unmistakable, names_host, sender_fields
from common.formats.lines.builtin import access, iis
from common.formats.lines.builtin.access import access_line
from common.formats.lines.builtin.logfmt import STARTS_WITH_PAIR, logfmt_line
from common.formats.lines.catalog import CRASH_REPORT
from common.formats.lines.compile_and_parse import CompiledFormat, LineFit, first_fit
from common.formats.lines.format_schema import FEWEST_MEMBERS, FORMAT_FIELD
from common.formats.lossless_values import merged
from common.formats.time_zones import in_repeated_hour
from common.formats.timestamps import Timestamps, as_time, is_exact, says_more, starts_with_timestamp, time_in
from common.formats.unwrap_inner_message import (
    BUSINESS_TIME_NAMES,
    CRI,
    JSON,
    LOGFMT,
    LOGFMT_TIME_NAMES,
    PLAIN,
    TIME_NAMES,
    Layer,
    layers,
    pop_logfmt_text,
)
from common.query.levels import log_levels
from common.query.levels.log_level_from_fields import stated_by
from common.query.records.service_and_host import JOB
from common.query.values.text_normalisation import BY_NAME, EXTRACTED, GUESS_END, RESERVED
from common.text.lazy_regex import lazy_regex
from facade.ingest.cooperative_yielding import CHECKPOINT_CHARACTERS, checkpoint
from facade.ingest.encoding.fields import FEWEST_ROWS
from facade.ingest.field_name_collisions import leaves_of, name_beside
from facade.ingest.json_decoding import json_in
from facade.ingest.parsing import add_extracted_fields, raise_level_to_error, systemd_unit_failures
from facade.ingest.parsing.format_choice import AUTOMATIC, FormatChoice
from facade.ingest.parsing.format_from_source_name import NAMING_MEMBERS
from facade.ingest.parsing.record_times import ns_of
from facade.ingest.parsing.trailing_key_value_pairs import PairReader, pairs_in
from facade.ingest.record_types import NO_FIELDS, Dated, LogRecord, ParsedBatch, Reading, line_of, pop_member

ANY_TIME = range(1, 2**63)
SAME_TIME_NS = 1_000_000  # A member whose time is this close to its record's adds nothing, and is not stored.
HEADER_CHARACTERS = 40  # The priority and the time of syslog are within so many characters at the start of a line.
ZONE_NS = 15 * 3_600 * 10**9  # No zone is so far from UTC.
FEW_LEVELS = 4  # Objects are searched for dotted names down to this depth.
SERILOG_TIME = "@t"  # The name of the time in Serilog's compact format, which leaves out the level Information.

_MAY_HAVE_FIELDS = lazy_regex(
    r"(?![A-Za-z]++ [A-Za-z])"  # rules out most sentences at once
    rf"{PREFIX.pattern}(?(priority)|(?(stamp)|(?(container)|(?:\s*+\{{|{STARTS_WITH_PAIR.pattern}|stdout |stderr ))))"
    rf"|{access.UP_TO_MARKER}"
    rf"|(?=[<\d]|... [ \d])(?![^ ]++ ++(?:INFO|DEBUG|WARN|WARNING|ERROR) ){WITHOUT_COLON.pattern}",
    re.ASCII,
)
_GUESSED, _LOGGED = Dated.GUESSED, Dated.LOGGED  # Looking up a member of an enum is slow.
_MONGODB = {
    "F": log_levels.FATAL,
    "E": log_levels.ERROR,
    "W": log_levels.WARN,
    "I": log_levels.INFO,
    "D": log_levels.DEBUG,
}
_POSTGRESQL = log_levels.NAMES | {"log": log_levels.INFO}
_DATADOG = frozenset(("emergency", "alert", "critical", "error", "warn", "warning", "notice", "info", "debug"))
# For each divisor of a second, the largest power of ten in it.
_UNITS_NS: dict[int, int] = {2**twos * 5**fives: 10 ** min(twos, fives) for twos in range(10) for fives in range(10)}
LEVEL_HINTS = ("s", "error_severity", "PRIORITY", "dyno", "L", "record")


class SlicedLine(Struct, gc=False):
    """The result for a line whose fields were cut out at known offsets (*sliced*) instead of being parsed.

    Attributes:
        time_ns: the time that its format gives its record, if any.
        host: the host in its prefix, or "".
        failure_fit: for `systemd_unit_failures.FORMATS`, a fit with the values of this line, but not its time.
        header: how it begins an entry, if that is certain.
    """

    fields: dict[str, Any]
    time_ns: int | None
    host: str
    failure_fit: LineFit | None
    header: DatedHeader | None


class LineReader:
    """Parses the texts of records one at a time, and changes each record in place.

    Args:
        timestamps: parses times without an offset or a year.
        storable_ns: the times that are neither older than retention nor in the future.
        most_fields: the limit on the fields of a message.
        defaults: the fields that the sender gives to each record that lacks them.
        formats: chooses the line format of a record.

    Attributes:
        hosts: the machines that prefixes have named so far. They are recognised even in a prefix without a colon.
        header_format: in a W3C log, the format that the last `#Fields:` line has declared.
        sliced: ready results for the lines of the current file that need no parsing.
    """

    keeps_precise_times = False  # whether a shipper's time stays if the time in the line only rounds it

    def __init__(
        self,
        timestamps: Timestamps | None = None,
        storable_ns: Container[int] = ANY_TIME,
        most_fields: int = Limits().fields,
        defaults: Mapping[str, Any] = NO_FIELDS,
        formats: FormatChoice = AUTOMATIC,
    ) -> None:
        self._formats = formats
        self._texts_without_marker: Container[str] = ()  # already searched for the markers of formats
        self._chosen_format: CompiledFormat | None = None  # for the current record
        self._labels, self._formats_of_labels = NO_FIELDS, formats  # of the previous record
        self.header_format: CompiledFormat | None = None
        self._timestamps = timestamps or Timestamps()
        self._storable_ns = storable_ns
        self._most_fields = most_fields
        self.hosts = Hosts()
        self.sliced: Mapping[str, SlicedLine] = {}
        self._pairs = PairReader(most_fields, defaults)
        self._failures = systemd_unit_failures.FailureReader()
        self._replaced: list[tuple[str, object]] = []  # the times that shippers gave the current record, with names
        # The current record's line of syslog. Converting its time is put off, because an inner time may replace it.
        self._syslog_line = ""

    def in_batches(self, lines: list[str]) -> Iterator[list[str] | ParsedBatch]:
        """Yield the lines of a file in order, but each long sequence of dated access lines or logfmt as a ParsedBatch.

        Its records are already read. That takes a fraction of the time of `read`, and gives the same result. The first
        and the last line of a sequence remain lines, because their undated neighbours may belong to them.
        """
        next_line = 0  # the first one that has not been yielded
        end = 0
        for is_dated, sequence in groupby(map(self._dated_line, lines), bool):
            # In a dated sequence, each row is (fields, time, name of the time). `end` is the index after the sequence.
            rows: list[Any] = list(sequence)
            end += len(rows)
            count = len(rows) - 2  # without its first and its last line
            if is_dated and count >= FEWEST_ROWS:
                batch_end = end - 1
                batch_start = batch_end - count
                yield lines[next_line:batch_start]
                # Turn the inner rows into columns. The records have no keys.
                fields, times, time_names = map(list, zip(*rows[1:-1], strict=True))
                yield ParsedBatch(lines[batch_start:batch_end], fields, times, time_names, [""] * count)
                next_line = batch_end
        yield lines[next_line:]

    def _dated_line(self, line: str) -> tuple[dict[str, Any], object, str] | None:
        """Parse a dated access log line or logfmt line, and return its fields, its time and the time's name.

        Return None for any other line, and for one that `read` would process further: one with colours, a `job`, a
        field that may give its level, or pairs inside its message.
        """
        if ESCAPE in line:
            return None

        # Try an access log line first.
        request = access_line(line) if access.MARKER in line else None
        if request:
            fields, logged_time = request
            time = logged_time if type(logged_time) is int else as_time(logged_time, self._timestamps)

            # `read` would examine a field that may give the level, and a `job`, which could be mistaken for the
            # service.
            is_simple = time and not may_have_level(fields) and JOB not in fields
            return (fields, time, "time") if is_simple else None

        # Otherwise it must be logfmt with exactly one member for its time.
        pairs = logfmt_line(line)
        if not pairs:
            return None
        message = pop_logfmt_text(pairs)
        if JOB in pairs or ("=" in message and pairs_at_end(message)):
            return None
        time_names, time, written = time_in(pairs, self._timestamps, LOGFMT_TIME_NAMES)
        # The time's member is removed below. So it must be a single one, with no other text around its timestamp.
        if len(time_names) != 1 or may_have_level(pairs) or (written is not time and says_more(written)):
            return None
        time_name = time_names[0]
        del pairs[time_name]
        return pairs, time, time_name

    def read(self, record: LogRecord) -> LogRecord:
        """Give a record the fields, the level and the time that its line holds. Returns the same record."""
        # The fields of a frequent line of a collected file may already have been cut out at known offsets.
        if self.sliced and self._read_sliced(record):
            return record

        # The user may have chosen a line format for this upload, or for the record's service.
        chosen = self._formats.of_record(record, self.hosts) if self._formats.is_active else None
        if not chosen or record.text.isspace():
            self._read_without_format(record, detects=self._formats.detects)
            return record

        # While this record is read, the chosen format and its way of parsing times are in force.
        upload_timestamps = self._timestamps
        self._chosen_format, self._timestamps = chosen, chosen.timestamps(upload_timestamps)
        try:
            if chosen.has_pattern:
                fits = self._read_by_pattern(record, chosen)
            else:
                fits = self._read_with_corrections(record, chosen)
        finally:
            self._chosen_format, self._timestamps = None, upload_timestamps

        # Count the mismatch. A pattern that does not match has left the record unchanged, so read it by the general
        # rules.
        if not fits:
            self._formats.unmatched[chosen.name] += 1
            if chosen.has_pattern:
                self._read_without_format(record)
        return record

    def _read_sliced(self, record: LogRecord) -> bool:
        """Fill in a record from the ready result for its line, if `sliced` has one, and return whether that was done.

        `sliced` has the lines whose fields were cut out at the offsets known from a similar line. Those results assume
        a plain line of a file: a record without fields, whose time is only guessed so far, and no W3C header before it.
        """
        sliced = self.sliced.get(record.text)
        if not sliced or record.fields or not record.time or record.dated is not _GUESSED or self.header_format:
            return False
        record.fields = sliced.fields.copy()  # The same line may occur again.
        if sliced.time_ns:
            record.time, record.dated = sliced.time_ns, _LOGGED

        # Repeat the side effects of parsing: remember the host in the prefix, and check for a failed systemd unit.
        if sliced.host:
            self.hosts.learn(sliced.host, record.text)
        if sliced.failure_fit:
            self._add_unit_failure_fields(record, sliced.failure_fit)
        return True

    def _read_without_format(self, record: LogRecord, *, detects: bool = False) -> str:
        """Parse a record by the general rules, without a format that the user has chosen. Return its innermost text.

        It takes the fields of each *layer* (a syslog prefix, JSON or logfmt), and then the `name=value` *pairs* at the
        end of the text. A built-in format adds its fields too if the text has its *marker* (a telltale substring) or,
        with `detects`, if the name of the record's source suggests it. A *fit* is the result of matching a format.
        """
        text = record.text
        # A shipper's `job` names the service, but one that is parsed from the line below may be just a job's id.
        has_job_of_line = record.has_job_of_line or JOB not in record.fields
        free_text = "" if record.reading is Reading.VERBATIM else text

        # Read the layers. Afterwards `text` is the innermost text, and `free_text` the part that may end with pairs.
        # `logged_text` is the text on which to try the suggested formats.
        is_plain_text = True
        all_layers = []
        if free_text and self._has_layers(text):
            all_layers = layers(text, json_in, self.hosts, skips_colours=True)
        suggested, logged_text = self._suggest_formats(record, all_layers) if detects and free_text else ((), "")
        if all_layers:
            is_plain_text = all_layers[-1].syntax is PLAIN
            text, free_text = self._take_layers(record, all_layers)
            if len(record.text) > CHECKPOINT_CHARACTERS:
                checkpoint()
        pairs = pairs_in(free_text) if "=" in free_text else {}

        # Look for a format: first by its marker in the text, and failing that among the suggested ones.
        fit = None
        markers: Sequence[str] = ()
        if is_plain_text and free_text and (self.header_format or text not in self._texts_without_marker):
            fit, markers = self._fit_by_marker(text)
        is_confirmed = fit and self._formats.catalog.is_confirmed(fit.format.name)
        if suggested and not fit and (fit := first_fit(suggested, logged_text, self._timestamps, self.hosts)):
            pairs = add_extracted_fields.uncontradicted(pairs, fit)

        # Add the pairs, and then the fields of the format. Unless the configuration confirms that format, the hidden
        # field GUESS_END records that it is a guess, so that drop queries do not rely on it.
        self.complete(record, text, pairs, has_job_of_line=has_job_of_line)
        if fit:
            guess = BY_NAME if suggested else ""
            self._add_automatic_format(record, fit, pairs, guess=None if is_confirmed else guess)
        elif suggested and "\n" in logged_text:
            self._note_if_joined_by_guess(record, suggested, logged_text)

        # Raise a crash report to an error. The markers were searched only in plain text, so test any other text here.
        if CRASH_REPORT in markers or (
            not is_plain_text and (crash_reports.has_marker(free_text) or sidekiq_failures.MARKER in record.text)
        ):
            self._raise_level_if_crash(record, free_text)
        return text

    def _fit_by_marker(self, text: str) -> tuple[LineFit | None, Sequence[str]]:
        """Match a text against the built-in formats whose *marker* (a telltale substring) it has, or a W3C header's.

        Return the match, if there is one, and the names of all markers in the text.
        """
        checkpoint()
        markers = self._formats.catalog.marks(text)
        fit = self._fit(text, None, markers) if markers or self.header_format else None
        return fit, markers

    @staticmethod
    def _note_if_joined_by_guess(record: LogRecord, guessed_formats: Sequence[CompiledFormat], text: str) -> None:
        """Mark a record that fits no format, if one that was guessed from its source's name may have joined its lines.

        Drop queries must not rely on a guess, and the hidden field GUESS_END tells them of it.
        """
        if any(line_format.starts_record(text) for line_format in guessed_formats):
            record.fields = {**record.fields, GUESS_END: BY_NAME}

    def _suggest_formats(self, record: LogRecord, all_layers: list[Layer]) -> tuple[tuple[CompiledFormat, ...], str]:
        """Return the formats that an unparsed record's source names suggest, and the text to try them on.

        That text is what the program itself logged, without the wrappers of a container runtime or a shipper.
        """
        formats = self._of_labels(record.shared)

        # Without layers, only the labels and the record's fields can name a service, a file or an image.
        if not all_layers:
            if NAMING_MEMBERS.isdisjoint(record.fields):
                return formats.detected, record.text
            return formats.detected_in([record.fields]), record.text
        if all_layers[-1].syntax is JSON:  # the innermost object has no text, or one that a visitor may have sent
            return (), ""

        # The source may be named by the record's fields, by a wrapper's members, or by a prefix such as that of syslog.
        wrappers = _wrappers(all_layers)
        naming = [record.fields, *(layer.members for layer in wrappers)]
        naming += (sender_fields(layer.prefix) for layer in all_layers if layer.prefix)
        logged_text = wrappers[-1].message if wrappers else record.text
        return formats.detected_in(naming), logged_text

    def _of_labels(self, labels: Mapping[str, Any]) -> FormatChoice:
        """Return the choice of formats for records with these labels. The last result is cached."""
        if labels is not self._labels:
            self._labels = labels
            is_named = self._formats.detected_in([labels])
            self._formats_of_labels = self._formats.within(labels) if is_named else self._formats
        return self._formats_of_labels

    def _read_by_pattern(self, record: LogRecord, chosen: CompiledFormat) -> bool:
        """Parse a record with the pattern of its chosen format, and return whether the pattern matched.

        The pattern is applied to the text inside any container or JSON wrappers. If it does not match, the record is
        left unchanged.
        """
        all_layers = layers(record.text, json_in, self.hosts, skips_colours=True)
        wrappers = _wrappers(all_layers)
        fit = self._fit(wrappers[-1].message if wrappers else record.text, chosen)
        if not fit:
            return False

        # Read the wrappers as usual, with the format's result standing in for the innermost layer.
        has_job_of_line = record.has_job_of_line or JOB not in record.fields
        fields = add_extracted_fields.named_fields(fit)
        prefix = sender_fields(all_layers[-1].prefix) if fit.has_prefix else {}
        text, _ = self._take_layers(record, [*wrappers, Layer(PLAIN, prefix, "", fields, "")])
        self._add(record, {FORMAT_FIELD: chosen.name, **fields})

        # Use the format's time if it is better, and keep a shipper's time that it replaces as a field.
        self._replaced.clear()
        self._take_time(record, fit.time_ns, fit.written_time, Dated.LOGGED)
        self._add_replaced_times(record, self._replaced)

        self.complete(record, text, add_extracted_fields.inner_fields(fit), has_job_of_line=has_job_of_line)

        # A failed systemd unit or a runtime's crash report is raised to an error.
        self._add_unit_failure_fields(record, fit)
        if crash_reports.has_marker(text):
            self._raise_level_if_crash(record, _without_format_prefix(text, fit))
        return True

    def _read_with_corrections(self, record: LogRecord, chosen_format: CompiledFormat) -> bool:
        """Parse a record whose chosen line format has no pattern. Return whether the format fits the record.

        The general rules parse the record, and the format only corrects the level or the time, or adds fields. It does
        not fit if it specifies a time layout and the record still has no time.
        """
        text = self._read_without_format(record)

        # Name the format in the record, unless a built-in one has already matched. Then add the fields that it finds.
        self._add(record, {FORMAT_FIELD: record.fields.get(FORMAT_FIELD, chosen_format.name)})
        self._add(record, add_extracted_fields.typed_fields(chosen_format.extras_in(without_colours(text))))
        add_extracted_fields.correct_level(record, chosen_format)
        if chosen_format.description.time and not record.time:  # The format does not fit, so remove its name again.
            record.fields = {name: value for name, value in record.fields.items() if name != FORMAT_FIELD}
            return False
        return True

    def _fit(self, text: str, chosen: CompiledFormat | None, marks: Sequence[str] = ()) -> LineFit | None:
        """Match a text against the applicable line format. Return the values that it captures (a *fit*), or None.

        In a W3C log, such as that of IIS, the columns of the preceding `#Fields:` line are tried first, and a new such
        line replaces `header_format`. After that comes the `chosen` format or, if there is none, the built-in formats
        named in `marks`, whose telltale substrings the text contains.
        """
        checkpoint()
        header_format = self.header_format
        fit = None
        if header_format and (not chosen or chosen.name == header_format.name):
            fit = header_format.fit(text, self._timestamps, self.hosts)
        if not fit:
            if chosen:
                fit = chosen.fit(text, self._timestamps, self.hosts)
            else:
                fit = self._formats.catalog.automatic_fit(text, self._timestamps, self.hosts, marks)
        if fit and text.startswith(iis.HEADER):
            self.header_format = iis.HeaderFormat(fit.format, text)
        return fit

    def _add_automatic_format(
        self, record: LogRecord, fit: LineFit, pairs: Mapping[str, Any], *, guess: str | None
    ) -> None:
        """Give a record the fields and the time from a built-in line format that was detected in its text.

        A time or a level that the sender has given is kept. `fit` is the format's match, and `pairs` are the
        `name=value` fields that the record already got from its text.

        `guess` is None if the configuration confirms this format. Otherwise the format is only a guess, on which drop
        queries must not rely, and `guess` is stored in a hidden field to tell them: BY_NAME if the name of the source
        suggests a format, or else "".
        """
        # The format's time replaces only a missing or a guessed one. But if the format matched behind a prefix that
        # begins with a timestamp, such as syslog's, that time stays.
        has_guessed_time = record.dated is Dated.GUESSED and not (fit.has_prefix and starts_with_timestamp(record.text))
        if fit.time_ns and (has_guessed_time or not record.time):
            record.time = fit.time_ns
            record.dated = Dated.LOGGED

        # Add the format's fields, including those nested in a part that it has captured, but not those that the pairs
        # have already given.
        fields = add_extracted_fields.named_fields(fit)
        level = fields.pop("level", None)
        if nested_fields := add_extracted_fields.inner_fields(fit):
            fields = merged(fields, nested_fields)
        if pairs:
            fields = {name: value for name, value in fields.items() if name not in pairs}
        # This writes the format's name, the level, the fields and `guess` into the record, if it has room for them.
        self._pairs.read_of_format(record, fit.format.name, level, fields, guess=guess)
        self._add_unit_failure_fields(record, fit)

    def _add_unit_failure_fields(self, record: LogRecord, fit: LineFit) -> None:
        """Make a line that reports a failed unit or container an error, and name that unit.

        Call this for lines in their order, because `_failures` remembers earlier ones, such as "Stopping".
        """
        if fit.format.name in systemd_unit_failures.FORMATS:
            self._pairs.add_derived(record, partial(self._failures.added_fields, record.text, fit))

    def _raise_level_if_crash(self, record: LogRecord, logged_text: str) -> None:
        """Give a record the level `error` if `logged_text` is a runtime's crash report, such as a Go panic."""
        level_field_for = partial(raise_level_to_error.crash_level_field, record.text, logged_text)
        self._pairs.add_derived(record, level_field_for)

    def _has_layers(self, text: str) -> bool:
        """False if a text has no colours and no prefix, and is neither JSON, logfmt nor an access line."""
        if ESCAPE in text:
            return True
        match = _MAY_HAVE_FIELDS.match(text)
        return match is not None and (not match["bare_host"] or names_host(match, self.hosts))

    def complete(self, record: LogRecord, text: str, pairs: dict[str, Any], *, has_job_of_line: bool) -> None:
        """Finish a record whose prefix and JSON or logfmt have been read: find a missing time and level, and add pairs.

        `text` is the innermost text, and `pairs` are the `name=value` pairs at its end. `has_job_of_line` says that any
        field `job` came from the line. As a shipper's label, `job` names the service, but in a line it may be a job's
        id.
        """
        if not record.time:  # try the start of the stored text, then of the innermost text, then the neighbours
            time: object = None
            if text is not record.text:
                time = self._timestamps.leading(record.text)
            record.time = time or self._timestamps.leading(text) or record.nearby_time or record.time

        # Some loggers state the level in an unusual field, or by leaving it out.
        if may_have_level(record.fields) or record.time_field == SERILOG_TIME:
            level = _unusual_level(record, text)
            if level:
                record.fields = {**record.fields, "level": level}

        if not RESERVED.isdisjoint(record.fields):  # a line must not write our hidden fields
            reserved = RESERVED - {ENTRY, MOVED} if PART in record.fields else RESERVED  # An exported part keeps these.
            record.fields = {
                name + EXTRACTED if name in reserved else name: value for name, value in record.fields.items()
            }

        if pairs or JOB in record.fields:
            self._pairs.read(record, pairs, has_job_of_line=has_job_of_line)

        if "tid" in record.fields:  # Sidekiq names its thread so.
            self._pairs.add_derived(record, partial(raise_level_to_error.failed_job_fields, text))

        # Unless the user has chosen a format, one may be recognised by the names of the fields alone.
        if len(record.fields) >= FEWEST_MEMBERS and not self._chosen_format:
            format_of_members = self._formats.catalog.of_members(record.fields.keys())
            if format_of_members:
                self._correct_automatically(record, format_of_members)

    def _correct_automatically(self, record: LogRecord, line_format: CompiledFormat) -> None:
        """Correct the level of a JSON record whose member names identify a built-in format, if there is room.

        Unless the configuration confirms that format, the hidden field GUESS_END records that it is only a guess, so
        that drop queries do not rely on it.
        """
        # Up to these three fields are added.
        if self._pairs.has_room(record, len((FORMAT_FIELD, "levelname", GUESS_END))):
            add_extracted_fields.correct_level(record, line_format)
            if not self._formats.catalog.is_confirmed(line_format.name):
                record.fields = {**record.fields, GUESS_END: ""}

    def _take_layers(self, record: LogRecord, all_layers: list[Layer]) -> tuple[str, str]:  # noqa: C901, PLR0912 (for speed)
        """Give a record the fields and the time of each layer of its line, from the outside in.

        A *layer* is one level of wrapping, such as Docker's JSON around a line of logfmt. Its `source` is its own text
        without any prefix, and its `message` is the text inside it. The message of a JSON line may replace the record's
        text.

        Returns:
            The innermost text, and the free text whose end is to be searched for `name=value` pairs, which may be "".
        """
        line = text = record.text
        self._replaced.clear()
        for layer in all_layers:
            # A plain layer is either a line of an access log (a `request`), which has fields, or free text.
            syntax = layer.syntax
            request = access_line(layer.source.partition("\n")[0]) if syntax is PLAIN else None
            if request:
                members, logged_time = request
            else:
                members = layer.members
            is_free_text = syntax is PLAIN and not request

            # Take the fields and the time of the prefix, and then those of the layer itself.
            if layer.prefix:
                _resolve_prefix_conflicts(layer.prefix, members)
                self._take_prefix(record, layer.prefix, without_colours(text), is_before_text=is_free_text)

            if syntax is LOGFMT:
                self._take_members(record, members, LOGFMT_TIME_NAMES)
            elif syntax is JSON:
                # Only an object that is the whole line, without any prefix, is replaced by the text inside it.
                if text is line and record.reading is not Reading.KEEP and line.lstrip()[0] == "{":
                    if layer.message:
                        record.text = layer.message
                    elif record.reading is Reading.DOCKER:  # an object without a text is stored compactly
                        record.text = line_of(json_in(line))
                self._take_members(record, members, TIME_NAMES)
            elif request:
                time = logged_time if type(logged_time) is int else as_time(logged_time, self._timestamps)
                self._take_time(record, time, logged_time, Dated.LOGGED)
                self._add(record, members)
            text = layer.message or text

        # The variables of the loop now describe the innermost layer.
        if syntax is LOGFMT:
            free_text = layer.message
        elif is_free_text:
            free_text = layer.source
        else:  # an access line, or JSON, whose message may be what a visitor has sent
            free_text = ""

        # If syslog's time is still unconverted, consider it now. Times that were replaced become fields.
        if self._syslog_line:
            self._take_syslog_time(record)
        self._add_replaced_times(record, self._replaced)
        return text, free_text

    def _add_replaced_times(self, record: LogRecord, replaced: list[tuple[str, object]]) -> None:
        """Keep the replaced times as fields. This is done last, so that they displace no field of the line."""
        for name, time in replaced:
            if name in record.fields or name in record.shared:
                self._add(record, {name: time})
            else:
                record.fields = {**record.fields, name: time}

    def _take_prefix(self, record: LogRecord, prefix: dict[str, str], line: str, *, is_before_text: bool) -> None:
        """Add the time and the fields from a line's prefix, such as syslog's host and program, to the record.

        `is_before_text` says that free text follows. The prefix may then be only the start of a sentence, so its fields
        are taken only if it is unmistakable.
        """
        # Before JSON, logfmt or an access line, the prefix is certain, so its time is used. A syslog line is otherwise
        # only remembered: converting its time is put off, because an inner time may make that unnecessary.
        written = prefix.pop("time", "")
        if written and not is_before_text:
            self._take_time(record, as_time(written, self._timestamps), written, Dated.LOGGED)
        elif not record.time and "program" in prefix:
            self._take_syslog_time(record)  # first settle any such line of an outer layer
            self._syslog_line = line
        if not prefix:
            return
        if is_before_text:
            if not is_unmistakable(line, self.hosts):
                return
            if "host" in prefix:
                self.hosts.learn(prefix["host"], line)
        self._add(record, prefix)

    def _take_syslog_time(self, record: LogRecord) -> None:
        """Convert the time of the pending line of syslog now, if there is one and the record still has no time."""
        line = self._syslog_line
        self._syslog_line = ""
        if line and not record.time:
            record.time = self._timestamps.leading(line)
            record.dated = Dated.GUESSED

    def _take_members(self, record: LogRecord, members: dict[str, Any], time_names: tuple[str, ...]) -> None:
        """Add the members of a JSON or logfmt layer to the record's fields, and use their time if it is better.

        `time_names` are the names that a time may have. That member is not stored if it only repeats the record's time.
        """
        if self._chosen_format and self._chosen_format.description.time_field:
            time_names = (self._chosen_format.description.time_field, *time_names)

        # `names` are the members that hold the time. There may be several, such as a date and a time of day.
        names, time, written = time_in(members, self._timestamps, time_names)
        if names:
            # A name such as `date` may as well date an invoice. It counts only if there is no other time, not even
            # that of syslog.
            is_business_time = names[-1] in BUSINESS_TIME_NAMES
            if is_business_time and self._syslog_line:
                self._take_syslog_time(record)
            may_be_other_event = is_business_time and record.time

            # For Loki, the pushed time stays if the member has the same time with fewer digits.
            is_rounded = self._is_rounding(record, time)
            is_taken = False
            if not may_be_other_event and not is_rounded:
                is_taken = self._take_time(record, time, written, Dated.by(names[0], members))
            # The member is not stored if it says nothing beyond the record's time.
            is_same = is_taken or is_rounded or abs(ns_of(time) - ns_of(record.time)) < SAME_TIME_NS
            if is_same and (written is time or not says_more(written)):
                for name in names:
                    del members[name]
            if is_taken:
                record.time_field = names[0]
        self._add(record, members)

    def _take_time(self, record: LogRecord, time: object, written: object, dated: Dated) -> bool:
        """Replace the record's time with one from an inner layer if that is better, and return whether it was.

        A time that the application logged is never replaced. A shipper's time is replaced only by one that is *exact*
        (it means the same in every zone) and can be stored. `written` is the new time as the line spells it, and
        `dated` says where it comes from.
        """
        if not time or (record.time and record.dated is Dated.LOGGED):  # that of the application or its runtime stands
            return False

        # With a chosen format, a time without an offset is trusted if the format has a zone, or if it is so far from
        # the record's time that no zone explains it, as when a shipper reads an old file.
        if self._chosen_format and (self._chosen_format.knows_zone or _is_beyond_zones(time, record.time)):
            time = time if is_exact(written) else self._resolve_repeated_hour(record, time)
            written = ns_of(time)  # it counts as exact
        if self._syslog_line and not is_exact(written):  # the time of syslog may be the better one, so it is needed now
            self._take_syslog_time(record)

        # A shipper's time gives way only to an exact one that can be stored. It is kept as a field if it clearly
        # differs.
        if record.time and record.dated is Dated.SHIPPED:
            if not is_exact(written):
                return False
            time = time_ns = ns_of(time)
            if time_ns not in self._storable_ns:
                return False
            if self._is_rounding(record, time_ns):  # the shipper's is more precise, and orders the stream
                return False
            if abs(time_ns - ns_of(record.time)) >= SAME_TIME_NS:
                self._replaced.append((record.time_field or "time", record.time))
        elif record.time and not is_exact(written) and is_exact(record.text[:HEADER_CHARACTERS]):
            return False  # the record's time is only guessed, but the start of its line has a zone, unlike this time

        record.time = time
        record.dated = dated
        return True

    def _resolve_repeated_hour(self, record: LogRecord, time: object) -> object:
        """Return `time`, corrected if it is a local time in the hour that occurs twice when summer time ends.

        For example, 02:30 occurs twice on that night in Berlin. The time that the record already has, from a shipper or
        a syslog prefix, decides which of the two is meant.
        """
        self._take_syslog_time(record)  # The time of a syslog prefix is converted only when needed, as it is here.
        # A local time has been parsed to an int by now. A time that is still a text is in UTC, and so is unambiguous.
        if type(time) is not int or not record.time:
            return time
        if self._timestamps.ambiguous and record.dated is Dated.SHIPPED:  # That is better evidence than the order.
            self._timestamps.ambiguous.pop(time - time % (60 * 10**9), None)
        return in_repeated_hour(time, ns_of(record.time), self._timestamps.zone)

    def _is_rounding(self, record: LogRecord, time: object) -> bool:
        """True if the record's own time stays, because this one equals it but has fewer digits."""
        return self.keeps_precise_times and is_rounding(ns_of(time), ns_of(record.time))

    def _add(self, record: LogRecord, members: dict[str, Any]) -> None:
        """Add the members of a line to the fields. One that contradicts a field or a label is named NAME_extracted."""
        outer = record.fields
        labels = record.shared
        if not outer and not labels:
            record.fields = members
        elif _cannot_collide(members, {**labels, **outer}):
            record.fields = {**outer, **members}
        else:  # names may collide, which shows only when nested objects are flattened to dotted names
            labels = dict(leaves_of(labels))
            record.fields = _merged_without_collisions(outer, labels, members)
        if labels and len(record.fields) + len(labels) > self._most_fields:
            # The encoder drops the last fields, so the labels are put first.
            record.fields = {**labels, **record.fields}


def _wrappers(all_layers: list[Layer]) -> list[Layer]:
    """The layers around the text that a line format describes."""
    return [layer for layer in all_layers if layer.syntax in (CRI, JSON) and layer.message]


def _is_beyond_zones(time: object, other: object) -> bool:
    """True if two times differ by more than an unknown zone explains, as when a shipper reads an old file."""
    return bool(other) and abs(ns_of(time) - ns_of(other)) > ZONE_NS


def may_have_layers(text: str) -> bool:
    """False if `LineReader` finds no layers in a text, whichever hosts it knows."""
    return ESCAPE in text or bool(_MAY_HAVE_FIELDS.match(text))


def is_rounding(time_ns: int, precise_ns: int) -> bool:
    """`are_roundings` for one time."""
    unit_ns = _UNITS_NS[math.gcd(time_ns, 10**9)]
    return -unit_ns // 2 <= precise_ns - time_ns < unit_ns


def are_roundings(times_ns: list[int], delays_ns: list[int]) -> list[bool]:
    """Check for each time whether it may be the rounded or truncated form of a more precise time.

    That time is later by the corresponding item of `delays_ns`. For example, 08:00:07 is a rounding of any time from
    08:00:06.5 to just before 08:00:08. The precision of a time is taken from its trailing zeros, and is at most a
    second.
    """
    units_ns = map(_UNITS_NS.__getitem__, map(math.gcd, times_ns, repeat(10**9)))
    return [-unit_ns // 2 <= delay_ns < unit_ns for unit_ns, delay_ns in zip(units_ns, delays_ns, strict=True)]


def _resolve_prefix_conflicts(prefix: dict[str, Any], members: Mapping[str, Any]) -> None:
    """Where a line contradicts its prefix, the line's value keeps the name and the other becomes prefix.NAME."""
    for name in list(filter(members.__contains__, prefix)):
        if name != "time" and isinstance(value := members[name], str | int | float | list) and value != prefix[name]:
            prefix[name], prefix[f"prefix.{name}"] = value, prefix[name]


def _cannot_collide(members: Mapping[str, Any], outer: Mapping[str, Any]) -> bool:
    """Check cheaply that no member can collide with an outer field, even after flattening to dotted names.

    False means only that a collision cannot be ruled out.
    """
    if not members.keys().isdisjoint(outer):
        return False

    # A nested object gets dotted names, so {"a": {"b": 1}} collides with a name "a.b". Without equal top-level names, a
    # collision therefore takes both a nested object and a name with a dot.
    members_are_flat = dict not in map(type, members.values())
    outer_is_flat = dict not in map(type, outer.values())
    if members_are_flat:
        return outer_is_flat or "." not in "".join(members)
    return outer_is_flat and "." not in "".join(outer) and _has_no_dots(members)


def _has_no_dots(members: Mapping[str, Any], depth: int = FEW_LEVELS) -> bool:
    """True if no name has a dot, so that no two nested members become one field. False for a deep object."""
    if not depth or "." in "".join(members):
        return False
    for value in members.values():  # noqa: SIM110 (a generator takes twice as long)
        if type(value) is dict and not _has_no_dots(value, depth - 1):
            return False
    return True


def may_have_level(fields: Mapping[str, Any]) -> bool:
    status = fields.get("status")
    return (type(status) is str and status.lower() in _DATADOG) or not fields.keys().isdisjoint(LEVEL_HINTS)


def _without_format_prefix(text: str, fit: LineFit) -> str:
    """Remove the prefix, such as a time and a level, from the first line of a text. The other lines stay.

    `fit` is the match of a line format, whose value `msg` is what follows the prefix. Without that value, the text is
    returned unchanged.
    """
    after_prefix = fit.values.get("msg", "").partition("\n")[0]
    if not after_prefix:
        return text
    _first_line, line_break, lines_below = text.partition("\n")
    return after_prefix + line_break + lines_below


def _merged_without_collisions(
    record_fields: Mapping[str, Any], flat_labels: dict[str, Any], members: dict[str, Any]
) -> dict[str, Any]:
    """Return a record's fields together with the `members` that were parsed from its line, all flattened.

    A member that contradicts a field or a label is renamed, and one that repeats it is left out. For example, the field
    app=web and the member app=db give app=web and app_extracted=db. The labels are not part of the result.
    """
    fields = dict(leaves_of(record_fields))
    fields_and_labels = flat_labels | fields
    for name, value in leaves_of(members):
        stored_name = name_beside(fields_and_labels, name, value)
        # A name that is already known is returned only if it has this same value, which need not be stored twice.
        if stored_name not in fields_and_labels:
            fields[stored_name] = value
            fields_and_labels[stored_name] = value
    return fields


def _unusual_level(record: LogRecord, text: str) -> str:
    """Return the level from a logger that uses an unusual field for it, such as MongoDB's `s`.

    Return "" if there is none, or if a usual field already states the level. Names like `s` or `status` mean many
    things, so most branches also look for other fields of the same logger.
    """
    fields: Mapping[str, Any] = record.fields
    status = fields.get("status")
    level = ""
    if isinstance(status, str) and status.lower() in _DATADOG:  # Datadog
        if "method" not in fields and ("service" in fields or "ddsource" in fields):  # else it is any status
            level = log_levels.NAMES[status.lower()]
    elif isinstance(fields.get("error_severity"), str):  # PostgreSQL, which has DEBUG1 to DEBUG5
        level = _POSTGRESQL.get(fields["error_severity"].lower().rstrip("12345"), "")
    elif isinstance(fields.get("s"), str) and "c" in fields and "ctx" in fields:  # MongoDB, which has D1 to D5
        level = _MONGODB.get(fields["s"].rstrip("12345"), "")
    elif "dyno" in fields and fields.get("at") in ("info", "warning", "error"):  # Heroku's router
        level = log_levels.NAMES[fields["at"]]
    elif "M" in fields and isinstance(fields.get("L"), str):  # zap's settings for development
        level = log_levels.NAMES.get(fields["L"].lower(), "")
    elif "record" in fields and (loguru_level := pop_member(dict(fields), "record.level.name")):
        # Loguru nests its level. `pop_member` follows the dotted name, and the copy keeps the record unchanged.
        level = log_levels.NAMES.get(str(loguru_level).lower(), "")
    elif fields.get("PRIORITY") == "6":
        # The journal gives this priority, info, to all that a service prints. So any other level in the text wins.
        text_level = log_levels.level_of(text, {})
        level = "" if text_level == log_levels.INFO else text_level
    elif record.time_field == SERILOG_TIME and "@l" not in fields and not log_levels.level_of(text, {}):
        # Serilog, whose time is `@t`, leaves out its level `@l` for Information.
        level = log_levels.INFO
    is_needed = level and "level" not in fields and not stated_by({**record.shared, **fields}).is_final
    return level if is_needed else ""
