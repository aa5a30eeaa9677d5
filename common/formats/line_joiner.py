"""Joins the lines of a log into records, so that a stack trace stays with the line that logged it.

The same rules apply to files, containers, the journal and a shipper's lines. `EntryJoiner` takes the lines one at a
time. They *wait* in it until a later line shows where their record ends.

An *entry* is the lines of one record. A *header* is a line that begins an entry whatever precedes it: it is *dated*
(starts with a timestamp), starts with a level, is JSON, logfmt or an access line, or is a runtime's warning (a
*notice*). The lines from one header to the next are divided into *blocks*, which were certainly printed together (see
`stack_trace_state_machine`). `_OpenEntry` decides whether each block continues the entry above it:

- A crash is an entry of its own.
- A stack trace belongs to the line that has logged it.
- Any other text continues a dated line, unless it reports something more severe.

The last two are guesses, so a query that drops messages is tested on each of an entry's `doubtful_parts`.

A line that a line format can parse (a *fit*) is a header too. A format with the key `start` replaces all these rules if
the user has *chosen* it for the line. If it was only *detected* from the source's name, its `start` makes a header, and
its `continuation` makes a line part of that header's block. The `multiline_errors` of some programs come first: a line
that continues one is never a header.

Many functions take `start`, the part of a line that patterns are matched against, and `size`, the line's bytes.
"""

import enum
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import repeat
from typing import NamedTuple, Protocol

from common.formats import multiline_errors, runtime_warning_patterns, sidekiq_failures
from common.formats.ansi_colours import ESCAPE, without_colours
from common.formats.entry_parts import LONGEST_ENTRY_BYTES
from common.formats.key_value_pairs import SQL
from common.formats.level_words import ABBREVIATIONS, any_of
from common.formats.line_prefixes import is_unmistakable, split_prefix
from common.formats.lines.catalog import FormatCatalog
from common.formats.lines.compile_and_parse import CompiledFormat, LineFit, first_fit, has_start
from common.formats.stack_trace_languages.line_joining_rules import BODY, TEXT
from common.formats.stack_trace_state_machine import (
    HELD_LINES,
    Author,
    Block,
    BlockState,
    has_detached_frames,
    is_unfinished,
    may_join,
    may_name_exception,
    starts_trace,
)
from common.formats.timestamps import MONTH, WEEKDAY, Timestamps, starts_with_timestamp
from common.text.lazy_regex import lazy_regex

FLAT_LINES = 200  # so many undated lines in a row without indentation are a log of their own, not one entry
MESSAGE_BLOCKS = 5  # limit on the blocks of an undated error above its stack trace
ENTRY_BYTES = 60_000  # nearly all entries are shorter, so guesses about their ends look no further
SILENCE_NS = 60 * 10**9  # a warning within a longer silence is rather the start of a new run than the end of the last
NOTICE_CHARACTERS = 8_192  # limit on the consecutive notices that wait for the time of the next line
DOTNET_INDENT = " " * 6  # of the text that .NET's console logger prints below the level and the category

LevelOf = Callable[[str, Mapping[str, object]], str]  # takes a text and its fields


class LogEntry(NamedTuple):
    """One or more lines, with their time in nanoseconds since 1970 if they have one."""

    text: str
    time_ns: int | None = None


class DatedHeader(NamedTuple):
    """How a line begins an entry: by the `start` of a format or not, and with the time of its fit or of its start."""

    started_by: CompiledFormat | None
    has_time_of_fit: bool


class FormatsOfLines(Protocol):
    """What a joiner needs of `facade.ingest.parsing.format_choice.FormatChoice`."""

    @property
    def catalog(self) -> FormatCatalog: ...

    @property
    def is_active(self) -> bool: ...

    @property
    def detects(self) -> bool: ...

    def of_line(self, line: str) -> CompiledFormat | None: ...

    def detected_for(self, line: str) -> tuple[CompiledFormat, ...]: ...


class _FirstLine(enum.Enum):
    """What the first of the waiting lines is."""

    DATED = enum.auto()
    LEVELLED = enum.auto()
    RECORD = enum.auto()  # it has its own fields, and perhaps its own time among them
    WARNING = enum.auto()  # a notice of a runtime
    REQUEST = enum.auto()  # a notice of a failed request, whose access line follows
    PLAIN = enum.auto()  # it is not a header
    START = enum.auto()  # it matches the `start` of its format, so all lines continue it until the next such line


class _Severity(enum.IntEnum):
    NONE = enum.auto()
    LOW = enum.auto()
    WARNING = enum.auto()
    ERROR = enum.auto()


_SEVERITIES = {"": _Severity.NONE, "warn": _Severity.WARNING, "error": _Severity.ERROR, "fatal": _Severity.ERROR}
_NOTICES = (_FirstLine.WARNING, _FirstLine.REQUEST)
_ANY_ZONE = Timestamps()  # for where it matters only whether a time is readable
_START_CHARACTERS = 300  # of a line are matched, which bounds the time that a pattern takes
_END_CHARACTERS = 40  # of a longer line are matched too, because they show whether it is finished

_DOTNET = lazy_regex(r"(?:trce|dbug|info|warn|fail|crit): (?:\S+\[-?\d++\](?: |$)|\S.*\S\[-?\d++\]$)")
_SERVICE = lazy_regex(r"(?![A-Z]++ )([\w.-]++) ++\|(?: |$)")  # as Docker Compose puts it before each line
_LOGFMT = lazy_regex(r'[a-z_@][\w.-]*+=(?:"(?:[^"\\]|\\.)*+"|\S*+(?<!,)) ++[\w.@-]++=')
_JSON_OR_ACCESS = lazy_regex(
    r'(?:\[\s*)?\{\s*"|\S[^"]*+"[A-Z]{3,7} \S++ HTTP/[\d.]++" \d|\S++ (?:\S++ ){2,3}\[\d\d/\w{3}/\d{4}:'
    r"|(?:GET|HEAD|POST|PUT|PATCH|DELETE) /\S*+ \d{3}\b"
)
_STRUCTURED_LINE = lazy_regex(f"(?:{_SERVICE.pattern})?(?:{_LOGFMT.pattern}|{_JSON_OR_ACCESS.pattern})")
_UNREAD_TIME = lazy_regex(  # a timestamp that is ambiguous, incomplete, or after an unknown word
    r"[\[(]?(?:[\d/.-]{5,10}[ T,_]++)?\d\d?:\d\d[:\] ]|\d{6} \d{6} |\[ *\d+\.\d{6}\] "
    r"|\S++ ++\[?\d{4}-\d\d-\d\d[T ]\d\d:|[A-Z][a-z]{2} (?:[A-Z][a-z]{2} )? ?\d\d? \d\d:\d\d"
    r"|!ENTRY \S++ \d -?\d++ \d{4}-\d\d-\d\d \d\d:"  # Eclipse's
)
_ANY_DIGITS_TIME = lazy_regex(  # These show a time whatever their digits are. The last one is Apache's.
    rf"{_UNREAD_TIME.pattern}|(?a:\[{WEEKDAY} {MONTH} \d\d \d\d:\d\d)"
)
_LEVELLED = lazy_regex(
    rf"\[?(?:TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|CRITICAL)[\]:\s]|<\d{{1,3}}>|{_DOTNET.pattern}"
    rf"|(?:INFO|WARN|{any_of(ABBREVIATIONS)})[\[ ]"  # as logrus writes them
    r"|\[(?i:trace|debug|info|notice|warn|warning|error|critical)\] "  # Without the blank, it is a section of a file.
)
_ERROR_WORD = lazy_regex(r"(?:ERROR|SEVERE|CRITICAL|FATAL)\b")
_ERROR_PREFIX_OR_COLOUR = lazy_regex(rf"{_ERROR_WORD.pattern}|Error|Exception|Traceback|\| |\x1b")
_MAY_SHOW_TIME = lazy_regex(r"\d(?::\d|T\d|\d{5})")  # spares most other lines the costly expressions
# The commonest headers, which are recognised without parsing a time.
_USUAL_HEADER = lazy_regex(
    rf'\{{"|{_UNREAD_TIME.pattern}|{_LEVELLED.pattern}|[IWEF]\d{{4}} \d\d:\d\d|{_STRUCTURED_LINE.pattern}'
)


class EntryJoiner:
    """Takes lines one at a time, and returns the entries that are complete. Blank lines between entries are dropped.

    Args:
        timestamps: reads the times of entries. None if their times are not needed; the entries are the same.
        time_of_record: the time of a line of JSON or logfmt, in nanoseconds since 1970, if it has one.
        level_of: derives the level of a line.
        entry_bytes: a longer entry is split between lines.
        formats: the line formats that may apply.

    Attributes:
        time_ns: the time of the latest dated line, which undated ones get.
        may_have_markers: False if the caller knows that the next lines have no marker of a line format, to save time.
    """

    def __init__(
        self,
        timestamps: Timestamps | None,
        time_of_record: Callable[[str], int | None] = lambda _: None,
        level_of: LevelOf = lambda text, _: "error" if _ERROR_WORD.search(text) else "",
        entry_bytes: int = LONGEST_ENTRY_BYTES,
        formats: FormatsOfLines | None = None,
    ) -> None:
        self._catalog = formats.catalog if formats else None
        self._chosen_format_of = formats.of_line if formats and formats.is_active else None
        self._detected_for = formats.detected_for if formats and formats.detects else None
        self._entry_bytes = entry_bytes
        self._timestamps = timestamps
        self._time_of_record = time_of_record
        self._level_of = level_of
        if formats and (formats.is_active or formats.detects):
            self._level_of = partial(_level_by_format, formats, level_of)
        self.may_have_markers = True
        self.time_ns: int | None = None
        self._last_record = ""  # the latest record, whose time is read only if an undated line follows
        self._written_ns: int | None = None  # when the first waiting line was written, if its own time is earlier
        self._notices: list[LogEntry] = []  # complete ones above the waiting lines, which a later time may yet date
        self._notice_lines = 0  # of these

        self._lines: list[str] = []  # the waiting lines, whose entries a further line may change
        self._bytes = 0  # of these
        self._first_line_type = _FirstLine.PLAIN
        self._entry_format: CompiledFormat | None = None  # the detected format whose `start` the first of them matches
        self._blocks: list[Block] = []  # made only when a line that is not a header follows the first
        self._service = ""  # in the prefix of Docker Compose that they all have
        self._trailing_single_lines = 0  # the number of single lines at the end of the blocks, below the first
        self._cut_block_state: BlockState | None = (
            None  # the state of a block that was cut, and that the next line may continue
        )

    @property
    def waiting_lines(self) -> int:
        """How many of the last lines have not been returned. A new joiner that starts there makes the same entries."""
        return self._notice_lines + len(self._lines)

    def look_ahead(self, lines: Iterable[str]) -> None:
        """Peek at the first lines of a log, so that the lines before its first timestamp get that time.

        It sets `time_ns` from the first line that shows a time: at its start, where a line format finds it, or in a
        field of JSON or logfmt. No lines are consumed.
        """
        for line, _ in zip(lines, range(FLAT_LINES), strict=False):
            start = _matchable_part(line)
            # .NET's console logger prints no time here, so any in the lines below is part of a message.
            if _DOTNET.match(start):
                return
            time_ns = self._timestamps.leading(start) if self._timestamps else None
            if not time_ns and (fit := self._automatic_fit(line) or self._detected_fit(line)):
                time_ns = fit.written_ns
            if time_ns or _STRUCTURED_LINE.match(start) or shows_time(start):
                self.time_ns = time_ns or self._time_of_record(line)
                # Log rotation may have cut an entry in two, so leading indented lines are kept together as its rest.
                if self.time_ns:
                    self.continue_entry()
                return

    def continue_entry(self) -> None:
        """Take the indented lines that come next for the rest of one entry, which was cut."""
        self._cut_block_state = BODY

    def add(self, line: str) -> list[LogEntry]:
        """Take a line without its line end, and return the entries (log records) that it completes.

        The line itself usually waits in `_lines` until a later one shows where its entry ends. The waiting lines are
        divided into *blocks*, runs of lines that were certainly printed together, such as a stack trace.
        """
        size = len(line) if line.isascii() else len(line.encode(errors="replace"))
        size += 1  # for the line break

        # If the line would overfill the entry, end the entry, but remember the state of the block that is cut.
        if self._bytes and self._bytes + size > self._entry_bytes:
            cut = self._last_block().state
            entries = self.flush()
            self._cut_block_state = cut
            return entries + self.add(line)
        if not line or line.isspace():
            if self._lines:  # only the next line tells whether it is inside an entry
                self._append(line, size)
            return []

        # Line formats decide first, and then the usual rules.
        if (completed := self._add_by_format(line, size)) is not None:
            return completed
        start = _matchable_part(line)

        # .NET's console logger prints its message indented below a line with the level.
        if self._lines and DOTNET_INDENT in line and self._is_text_of_dotnet(line):
            self._last_block().keep(len(self._lines))
            self._append(line, size)
            return []
        if self._lines and start.startswith(("  ", "\t")) and self._takes_indented():
            # An indented line continues the entry, even if it begins with a time.
            return self._add_undated(line, start, size)
        return self._add_text(line, start, size)

    def add_dated(self, line: str, header: DatedHeader, fit_ns: int | None) -> list[LogEntry]:
        """Add an ASCII line like `add`, but faster, because the caller knows that it has a time and begins an entry.

        `header`, from `dated_header`, says whether the line's time is `fit_ns`, the time that its line format found,
        and which format's `start` pattern it matches, if any. In every unusual case this falls back to `add`.
        """
        time_ns = fit_ns if header.has_time_of_fit else (self._timestamps or _ANY_ZONE).leading(line)

        # If a format's `start` began the waiting entry, a line that does not match `start` may continue it. So may a
        # line of a framework's multi-line error.
        may_continue = self._entry_format and not header.started_by
        if self._lines and not may_continue:
            may_continue = self._continues_error(line)
        is_full = self._bytes + len(line) >= self._entry_bytes
        if not time_ns or may_continue or is_full or self._first_line_type is not _FirstLine.DATED:
            return self.add(line)
        entries = self.flush()
        self.time_ns = time_ns
        self._last_record = ""
        self._begin(line, len(line) + 1, _FirstLine.DATED)
        self._entry_format = header.started_by
        return entries

    def add_record(self, line: str) -> list[LogEntry]:
        """Tell the joiner about a line of JSON that the caller decodes itself, and return the entries that it ends.

        The line itself is not returned. Its time is given to the undated lines that follow.
        """
        is_needed = self._first_line_type in _NOTICES and self._lines and self._timestamps
        entries = self._flush_before(self._time_of_record(line) if is_needed else None)
        self._last_record = line
        return entries

    def flush(self) -> list[LogEntry]:
        """Return the entries of all waiting lines, and start afresh. Call it at the end of the input."""
        is_one_line = len(self._lines) == 1 and not self._blocks and not self._notices
        if is_one_line and self._first_line_type is _FirstLine.DATED and not self._written_ns:
            entries = [LogEntry(self._lines[0], self.time_ns)]  # the usual case
        else:
            entries = self._waiting_entries()
        self._lines = []
        self._bytes = 0
        self._blocks = []
        self._trailing_single_lines = 0
        self._cut_block_state = None
        return entries

    def forget_time(self) -> None:
        """Give undated lines no time until the next dated line."""
        self.time_ns, self._last_record = None, ""

    def _waiting_entries(self) -> list[LogEntry]:
        """Divide the waiting lines into entries (log records), and give each its time.

        The result begins with `_notices`, the runtime warnings that were kept back to get a later line's time. A line
        of JSON or logfmt (RECORD) gets no time here, since it has its own.
        """
        entries = self._notices
        self._notices = []
        self._notice_lines = 0

        # A block, such as a stack trace, *holds* doubtful lines in case it continues after them. It did not, so those
        # lines are added again on their own.
        while self._blocks and self._blocks[-1].held:
            entries += self._end_block()

        texts = self._buffered_entry_texts()
        if texts and self._first_line_type is _FirstLine.RECORD:
            entries.append(LogEntry(texts.pop(0)))

        # Some formats log when a connection began, which is earlier than when the line was written. Only that line's
        # entry keeps the earlier time.
        if texts and self._written_ns:
            entries.append(LogEntry(texts.pop(0), self.time_ns))
            self.time_ns = self._written_ns
            self._written_ns = None
        return entries + [LogEntry(text, self.time_ns) for text in texts]

    def _buffered_entry_texts(self) -> list[str]:
        """Divide the buffered lines into log entries, and return the text of each.

        For example, an error with its stack trace, followed by an unrelated crash, gives two texts of several lines
        each.
        """
        lines = self._lines
        # If the first line matched a format's `start` pattern, all lines are one entry. Drop its trailing blank lines.
        if lines and self._first_line_type is _FirstLine.START:
            while not lines[-1].strip():
                lines.pop()
            return ["\n".join(lines)]
        if not self._blocks:  # at most one line is waiting, apart from blank ones
            return lines[:1]
        # A block is a range of lines that were printed together, such as a stack trace.
        entries = _blocks_by_entry(self._blocks, self._level_of, is_dated=self._first_line_type is _FirstLine.DATED)
        return ["\n".join(lines[blocks[0].start : blocks[-1].stop]) for blocks in entries]

    def _flush_before(self, next_ns: int | None) -> list[LogEntry]:
        """Return the entries of the waiting lines, because a line with the time `next_ns` follows.

        Undated lines normally inherit the time of the line above, which may be much older. So *notices* take `next_ns`
        instead. A notice of a failed request always does, because its access line comes next. A runtime's warning does
        only after a silence of over SILENCE_NS, when it probably belongs to the start of a new run.
        """
        if not next_ns or self._first_line_type not in _NOTICES:
            return self.flush()
        silence_ns = SILENCE_NS if self._first_line_type is _FirstLine.WARNING else 0
        return [
            LogEntry(text, next_ns if not time_ns or next_ns - time_ns > silence_ns else time_ns)
            for text, time_ns in self.flush()
        ]

    def _continues_error(self, line: str) -> bool:
        """Check whether a line is a further part of a buffered error that a framework, such as Rails, logs in pieces.

        The error may begin at the first buffered line, or at the last *block*, which is a run of lines printed
        together.
        """
        if multiline_errors.continues(self._lines, line, _is_dated_or_structured):
            chosen = self._chosen_format_of(line) if self._chosen_format_of else None
            configured = self._catalog.configured.get(chosen.name) if chosen and self._catalog else None
            # If the user's format has a `start` pattern, that alone decides where entries begin.
            has_start_pattern = configured and configured.start
            return not has_start_pattern
        if len(self._blocks) > 1:
            start_of_last_block = self._lines[self._blocks[-1].start]
            return multiline_errors.continues([start_of_last_block], line, _is_dated_or_structured)
        return False

    def _add_by_format(self, line: str, size: int) -> list[LogEntry] | None:
        """Try to add a line by the rules of line formats, and return the entries that it completes.

        It tries the continuations of frameworks' errors, then the format that the user has chosen, and then the
        detected formats. None means that the line was not added, and that the usual rules must decide.
        """
        if self._lines and self._continues_error(line):
            self._last_block().take(len(self._lines))
            self._append(line, size)
            return []
        if self._chosen_format_of:
            chosen = self._chosen_format_of(line)
            entries = self._add_by_chosen_format(line, size, chosen)
            if entries is not None or chosen:  # a chosen format rules out the detected ones
                return entries
        detected = self._detected_for(line) if self._detected_for else ()
        if detected:
            return self._add_by_detected_formats(line, size, detected)
        return None

    def _add_by_chosen_format(self, line: str, size: int, line_format: CompiledFormat | None) -> list[LogEntry] | None:
        """Add a line by the rules of the line format that the user chose for it, and return the completed log entries.

        If the format has a `start` pattern, a line that matches it begins an entry, and the following lines of the same
        sender continue that entry. Without one, each line that the format can parse begins an entry.

        `size` is the line's length in bytes. `line_format` is None if no format applies to this line, which may still
        continue an entry. The result is None if the line was not added, so that the general rules must decide.
        """
        timestamps = self._timestamps or _ANY_ZONE
        is_in_started_entry = bool(self._lines) and self._first_line_type is _FirstLine.START

        # `start` may span two lines, and its second line must not begin another entry.
        only_line_above = self._lines[0] if is_in_started_entry and len(self._lines) == 1 else ""
        if line_format and line_format.starts_record(line, only_line_above):
            return self._begin_entry(line, size, _FirstLine.START, line_format.fit(line, timestamps))
        if is_in_started_entry:
            sender = _sender(line)  # It is empty if the line has no prefix that names one.
            if sender and sender != _sender(self._lines[0]):
                return self.flush() + self.add(line)  # With the entry closed, `add` cannot reach this branch again.
            self._append(line, size)
            return []

        parsed = line_format.fit(line, timestamps) if line_format and line_format.has_pattern else None
        if not parsed:
            return None
        # A loose pattern can match a line of a stack trace by accident, so trust it there only if it has found a time.
        if not parsed.time_ns and self._may_be_in_trace(_matchable_part(line)):
            return None
        # Note whether the line has a timestamp (DATED), because plain text below it may then continue its entry.
        # LEVELLED stands for any other header here, even one without a level.
        first_line_type = _FirstLine.DATED if shows_time(line) else _FirstLine.LEVELLED
        return self._begin_entry(line, size, first_line_type, parsed)

    def _add_by_detected_formats(
        self, line: str, size: int, detected_formats: tuple[CompiledFormat, ...]
    ) -> list[LogEntry] | None:
        """Add a line by the rules of the formats guessed from its source's name, and return the completed log entries.

        A line begins an entry if it matches a format's `start` pattern, or if a format without one can parse it. It
        extends the current entry if it matches the `continuation` pattern of the format that began that entry.

        `size` is the line's length in bytes. The result is None if the line was not added, so that the general rules
        must decide.
        """
        if self._fits_confirmed_format(line):
            # The user has enabled this line's format, and may drop records by its fields. Lines that a guessed format
            # joined to it would be dropped too, so do not guess.
            return None
        timestamps = self._timestamps or _ANY_ZONE
        matchable = _matchable_part(line)
        entry_format = self._entry_format if self._lines else None

        # `start` may span two lines, and its second line must not begin another entry.
        only_line_above = self._lines[0] if entry_format and len(self._lines) == 1 else ""
        for line_format in detected_formats:
            if line_format.starts_record(line, only_line_above):
                fit = line_format.fit(line, timestamps)
                # Plain text below a DATED line may continue its entry. LEVELLED stands for any other header here.
                first_line_type = _FirstLine.DATED if fit or shows_time(line) else _FirstLine.LEVELLED
                entries = self._begin_entry(line, size, first_line_type, fit)
                self._entry_format = line_format
                return entries
            if line_format.description.start:  # Such a format begins entries only at lines that match its `start`.
                continue
            if _STRUCTURED_LINE.match(matchable):  # These are left to the general rules.
                continue
            fit = line_format.fit(line, timestamps)
            if not fit:
                continue
            # A pattern without a time may match by accident. So it is not trusted for what may be a line of a stack
            # trace, or a server's notice of a failed request.
            if not fit.time_ns and (self._may_be_in_trace(matchable) or _is_request_notice(matchable)):
                continue
            first_line_type = _FirstLine.DATED if shows_time(line) else _FirstLine.LEVELLED
            return self._begin_entry(line, size, first_line_type, fit)

        # The line begins no entry, but it may continue the current one.
        if entry_format and entry_format.continues_record(line) and _sender(line) == _sender(self._lines[0]):
            new_line_index = len(self._lines)
            self._last_block().keep(new_line_index)  # This extends the last run of related lines to the new one.
            self._append(line, size)
            return []
        return None

    def _fits_confirmed_format(self, line: str) -> bool:
        """Check whether a line is recognised by a built-in format that the user has opted in to."""
        if not self._catalog or not self._catalog.configured:
            return False
        fit = self._automatic_fit(line)
        return fit is not None and self._catalog.is_confirmed(fit.format.name)

    def _detected_fit(self, line: str) -> LineFit | None:
        detected = self._detected_for(line) if self._detected_for else ()
        return first_fit(detected, line, self._timestamps or _ANY_ZONE)

    def _may_be_in_trace(self, start: str) -> bool:
        """Check whether a line may belong to a stack trace: it is indented, starts a trace, or follows frames."""
        return start[:1].isspace() or starts_trace(start) or bool(self._blocks and self._blocks[-1].has_stack)

    def _automatic_fit(self, line: str) -> LineFit | None:
        return self._catalog.automatic_fit(line, self._timestamps or _ANY_ZONE) if self._catalog else None

    def _header_fit(self, line: str) -> LineFit | None:
        """Parse a line with the built-in format whose marker it has, to see whether it is a header.

        Django's notice of a failed request gives None, unless the user has opted in to that format. It then stays a
        notice, and takes the time of the next line.
        """
        fit = self._automatic_fit(line)
        is_detected = fit and self._catalog and not self._catalog.is_confirmed(fit.format.name)
        return None if is_detected and _is_request_notice(_matchable_part(line)) else fit

    def _begin_entry(self, line: str, size: int, first_line_type: _FirstLine, fit: LineFit | None) -> list[LogEntry]:
        """Begin a new entry with a line that a format has recognised, and return the entries that this completes.

        `fit` is what the format has parsed, if anything. The entry's time is that of the line's prefix, such as
        syslog's, or else the one in `fit`.
        """
        # `time_ns` is the entry's time, and `written_ns` is when its line was written. They differ for formats that log
        # when a connection began.
        time_ns = written_ns = None
        if self._timestamps:
            format_ns = fit.time_ns if fit else None
            has_prefix = fit and fit.has_prefix
            if has_prefix or not format_ns:
                time_ns = written_ns = self._timestamps.leading(line)
            if fit and format_ns and not time_ns:
                time_ns, written_ns = format_ns, fit.written_ns
        # An undated notice that is waiting above this line may take this line's time.
        entries = self._flush_before(written_ns)

        # Undated lines below inherit this time. If the timestamp is unreadable they get none, rather than an older one.
        # `_last_record` is an earlier record whose time has not been read yet. Clear it, or it would override this one.
        if time_ns or (self._timestamps and shows_time(line)):
            self.time_ns, self._last_record = time_ns, ""
        self._written_ns = written_ns if written_ns != time_ns else None
        self._begin(line, size, first_line_type)
        return entries

    def _add_notice(self, line: str, text: str, size: int) -> list[LogEntry]:
        """Begin a new entry with a *notice*, and return the entries that this completes.

        A notice is an undated line with a runtime's warning or a failed request. It should get the time of the next
        dated line. So if times are needed, the notices right above it are kept in `_notices` instead of being returned,
        up to NOTICE_CHARACTERS. `text` is the line without a Docker Compose prefix.
        """
        may_wait = self._timestamps and self._first_line_type in _NOTICES
        line_count = self.waiting_lines
        entries = self.flush()
        self._begin(
            line, size, _FirstLine.WARNING if runtime_warning_patterns.WARNING.match(text) else _FirstLine.REQUEST
        )
        if may_wait and line_count + sum(len(entry.text) for entry in entries) <= NOTICE_CHARACTERS:
            self._notices = entries
            self._notice_lines = line_count
            return []
        return entries

    def _add_text(self, line: str, start: str, size: int) -> list[LogEntry]:
        """Add a line by the usual rules, and return the entries that it completes.

        A line with a timestamp begins an entry, and so does a *record*: a line of JSON, logfmt or an access log. Any
        other line goes to `_add_undated`. `start` is the line without colours, and shortened if it is very long.
        """
        time_ns = None
        if self._timestamps and start[:1] != "{":
            time_ns = self._timestamps.leading(start)
        if time_ns is None:
            if _STRUCTURED_LINE.match(start):
                entries = self.add_record(line)
                # Nothing continues JSON or an access line. A logfmt line waits, because a stack trace may follow.
                if _is_complete(start) and not sidekiq_failures.may_begin_json_report(line):
                    return [*entries, LogEntry(line)]
                self._begin(line, size, _FirstLine.RECORD)
                return entries
            has_unreadable_time = _MAY_SHOW_TIME.search(start) and (
                _UNREAD_TIME.match(start) or starts_with_timestamp(start)
            )
            if not has_unreadable_time:
                return self._add_undated(line, start, size)

        # A timestamp starts a new entry even if it is unreadable. That entry then has no time.
        entries = self._flush_before(time_ns)
        self.time_ns = time_ns
        self._last_record = ""
        self._begin(line, size, _FirstLine.DATED)
        return entries

    def _add_undated(self, line: str, start: str, size: int) -> list[LogEntry]:
        """Add a line that has no timestamp and is not JSON, logfmt or an access line. Return the completed entries.

        It begins an entry if a built-in format recognises it, if it is a runtime's warning (a *notice*), or if it
        starts with a level. Otherwise, if it comes from the same Docker Compose service as the waiting lines, it
        continues their last block or begins a further one. A *block* is a run of lines that were certainly printed
        together, such as a stack trace. It may *hold* a few doubtful lines until it sees whether it continues after
        them.
        """
        self._read_time_of_record()
        service, text = _split_service(start)
        is_levelled = bool(_LEVELLED.match(text))
        # Without a timestamp at its start, the line of a built-in format would continue a dated line above it.
        if self.may_have_markers and not is_levelled and not text[:1].isspace() and (fit := self._header_fit(line)):
            return self._begin_entry(line, size, _FirstLine.PLAIN, fit)
        if runtime_warning_patterns.NOTICE.match(text):
            return self._add_notice(line, text, size)
        if self._lines and not is_levelled:
            block = self._last_block()
            # If the dated line above has no Compose prefix, `name | ...` is the row of a table, not a prefix.
            if self._first_line_type is _FirstLine.DATED and not self._service:
                service, text = "", start

            # Offer the line to the last block. If the block refuses it while holding lines, release those and try
            # again. Otherwise the line begins a further block.
            if service in ("", self._service) and not (len(self._blocks) == 1 and _is_complete(block.first_line)):
                if not text.strip():  # it has only a prefix or colours, and must not be dropped like a blank line
                    block.keep(len(self._lines))
                elif block.offer(len(self._lines), text):
                    self._trailing_single_lines = self._trailing_single_lines if block.held else 0
                elif block.held:
                    return self._end_block() + self.add(line)
                else:
                    return self._add_block(line, text, size)
                self._append(line, size)
                return []

        # The line begins a new entry. If the previous one was cut at the size limit, an indented line resumes its
        # block, so that the rest of a long stack trace stays together.
        cut = self._cut_block_state
        entries = self.flush()
        self._begin(line, size, _FirstLine.LEVELLED if is_levelled else _FirstLine.PLAIN)
        if cut and text[:1].isspace() and (block := self._last_block()).state is TEXT:
            block.state = cut
        return entries

    def _read_time_of_record(self) -> None:
        if self._last_record and self._timestamps:
            self.time_ns = self._time_of_record(self._last_record) or self.time_ns
            self._last_record = ""

    def _add_block(self, line: str, text: str, size: int) -> list[LogEntry]:
        """Add a line that does not continue the last block, and return the entries that it completes.

        A *block* is a run of lines that were certainly printed together. The line begins a new one, which waits with
        the earlier blocks if it may belong to their entry. Otherwise it begins a new entry.
        """
        is_dated = self._first_line_type is _FirstLine.DATED
        if not is_dated and not self._may_lead_to_trace(text):
            entries = self.flush()
            self._begin(line, size, _FirstLine.PLAIN)
            return entries

        self._blocks.append(Block(len(self._lines), text, takes_indented=is_dated))
        self._append(line, size)
        self._trailing_single_lines += 1
        # A long run of unrelated single lines is an undated log, not the rest of one message. This is decided early if
        # the entry is about to become unusually large.
        is_long_run = self._trailing_single_lines >= FLAT_LINES
        must_decide_early = self._trailing_single_lines > HELD_LINES and self._bytes + 2 * size > ENTRY_BYTES
        if is_long_run or must_decide_early:
            return self._split_off_single_lines()
        return []

    def _split_off_single_lines(self) -> list[LogEntry]:
        """Take a long run of unrelated lines out of the current log entry, and return the entries that this completes.

        Lines without a timestamp normally continue the timestamped line above them. But if very many follow, and none
        is connected to its neighbours as in a stack trace, they are a log of their own. So the entry ends before them,
        and they are added again as if they had just arrived.
        """
        # Each of these lines is a block by itself.
        first_single_block = self._blocks[-self._trailing_single_lines]
        single_lines = self._pop_lines(first_single_block.start)
        del self._blocks[-self._trailing_single_lines :]
        entries = self.flush()
        return entries + [entry for line in single_lines for entry in self.add(line)]

    def _may_lead_to_trace(self, text: str) -> bool:
        """Check whether a line may still belong to the undated line above it, as part of a stack trace that it logged.

        The waiting lines are divided into blocks, runs of lines printed together, and `_blocks[0]` is the logged line.
        They must have no trace yet, and must not be a runtime's warning.
        """
        if (
            len(self._blocks) > MESSAGE_BLOCKS
            or self._blocks[-1].has_stack
            or self._first_line_type is _FirstLine.WARNING
        ):
            return False

        # A line of any level may log a trace.
        if starts_trace(text):
            return _severity(self._blocks[0], self._level_of) > _Severity.NONE

        # Right below a warning or an error, a line such as `shop.Declined: no funds` may be the top of its trace.
        may_be_cause = len(self._blocks) == 1 and may_name_exception(text)
        if may_be_cause and _severity(self._blocks[0], self._level_of) >= _Severity.WARNING:
            return True

        # A few lines of an error's message may come before its trace, but not another error.
        is_below_error = _ERROR_WORD.search(self._blocks[0].first_line) and not _ERROR_WORD.search(text)
        return bool(is_below_error) and len(self._blocks) < MESSAGE_BLOCKS

    def _end_block(self) -> list[LogEntry]:
        """End the last block, and add the lines that it was holding again. Return the entries that they complete."""
        block = self._blocks[-1]
        block.end()
        return [entry for held in self._pop_lines(block.stop) for entry in self.add(held)]

    def _last_block(self) -> Block:
        """Return the last block of the waiting lines. The first block is created here, when it is first needed."""
        if not self._blocks:
            self._service, text = _split_service(_matchable_part(self._lines[0]))
            if self._first_line_type is _FirstLine.DATED and _LOGFMT.match(text):
                # A logfmt line has its whole message in a pair. So it does not count as dated, or any text below would
                # continue it.
                self._first_line_type = _FirstLine.LEVELLED
            is_logged = self._first_line_type in (_FirstLine.DATED, _FirstLine.LEVELLED, _FirstLine.WARNING)
            self._blocks.append(Block(0, text, takes_indented=is_logged))
        return self._blocks[-1]

    def _takes_indented(self) -> bool:
        """Check whether an indented line continues the last block.

        Without a stack trace it does not if the first line is indented too, because some logs indent every line.
        """
        block = self._last_block()
        return block.has_stack or (block.takes_indented and not self._lines[0][0].isspace())

    def _is_text_of_dotnet(self, line: str) -> bool:
        return len(self._blocks) <= 1 and _continues_dotnet(self._lines[0], line)

    def _begin(self, line: str, size: int, first_line_type: _FirstLine) -> None:
        self._lines = [line]
        self._bytes = size
        self._first_line_type = first_line_type
        self._entry_format = None

    def _append(self, line: str, size: int) -> None:
        self._lines.append(line)
        self._bytes += size

    def _pop_lines(self, index: int) -> list[str]:
        lines = self._lines[index:]
        del self._lines[index:]
        self._bytes -= sum(len(line.encode(errors="replace")) + 1 for line in lines)
        return lines


def are_headers(lines: Iterable[str]) -> bool:
    """True if each line certainly begins an entry. False proves nothing."""
    return all(map(_USUAL_HEADER.match, lines, repeat(0), repeat(_START_CHARACTERS)))


def dated_header(
    line: str, detected: Sequence[CompiledFormat], fit: LineFit | None, timestamps: Timestamps
) -> DatedHeader | None:
    """Work out in advance how a line with a timestamp begins an entry, for `EntryJoiner.add_dated`.

    Return None if that is not certain, so that the caller uses the slower `add`. The line must have no format that the
    user has chosen or opted in to. `detected` are the formats guessed from its source's name, and `fit` is what one of
    them has parsed. Only the formats' expressions look at the line's digits, so the caller can reuse the result for
    similar lines.
    """
    start = _matchable_part(line)
    if DOTNET_INDENT in line or not _ANY_DIGITS_TIME.match(start) or _STRUCTURED_LINE.match(start):
        return None

    # The result is certain if the first detected format makes this line a header.
    if fit and detected and fit.format is detected[0] and is_header_by_format(line, fit.format, timestamps):
        # Such a format logs when a connection began. The line then has two times, which only `add` handles.
        if fit.format.time_is_start:
            return None
        started_by = fit.format if fit.format.description.start else None
        return DatedHeader(started_by, has_time_of_fit=bool(fit.time_ns) and not fit.has_prefix)

    # Otherwise the usual rules apply, provided that no detected format has a `start` or finds a time.
    fits = filter(None, (line_format.fit(line, timestamps) for line_format in detected))
    if has_start(detected) or any(other.time_ns for other in fits):
        return None
    return DatedHeader(None, has_time_of_fit=False)


def is_header_by_format(line: str, line_format: CompiledFormat, timestamps: Timestamps) -> bool:
    """Check whether a line certainly begins an entry, given that `line_format` is the first format tried for it.

    It does if it matches the format's `start`, or, for a format without `start`, if the format finds a time in it.
    """
    if not line.strip() or _STRUCTURED_LINE.match(_matchable_part(line)):
        return False
    if line_format.description.start:
        return not line_format.start_spans_lines and line_format.starts_record(line)
    fit = line_format.fit(line, timestamps)
    return bool(fit and fit.time_ns)


def are_undated_texts(lines: list[str]) -> bool:
    """Check quickly whether no line has a time and each is an entry of its own. False only means "not sure"."""
    starts = [line[:_START_CHARACTERS] for line in lines]
    if any(map(may_join, starts)) or _ERROR_PREFIX_OR_COLOUR.search("\n".join(starts)):
        return False
    return not any(map(shows_time, filter(_MAY_SHOW_TIME.search, starts)))


def doubtful_parts(text: str, level_of: LevelOf, *, is_logged: bool = False) -> list[str]:
    """Split an entry into the parts that may have been unrelated output. Return [text] if it is certainly one message.

    Lines are joined by guesses, here or in a shipper. A query that drops messages is tested on each part, so that a
    crash is not lost because it followed a debug line. The parts are *blocks*, runs of lines that were certainly
    printed together. A text that does not begin like a line of a log has been logged as one message. `is_logged` says
    that a line format has recognised the first line.
    """
    lines = text.split("\n")
    texts = [_split_service(_matchable_part(line))[1] for line in lines]
    blocks = list(_blocks_in(texts))
    if not blocks:
        return [text]
    first = blocks[0]
    below_first = [line for line in texts[1 : first.stop] if line.strip()]
    if runtime_warning_patterns.PYTHON_WARNING.match(texts[0]) and below_first and not below_first[0][0].isspace():
        # A warning may lack its source line, so what looks like the rest of its message may be other output.
        return [lines[0], "\n".join(lines[1:])]
    severity = _severity(first, level_of)
    has_stack = any(block.has_stack for block in blocks)
    if severity < _Severity.WARNING and has_detached_frames(texts[first.start + 1 : first.stop]):
        # A printed trace may be indented, or lack a title, so that it looks like the rest of the line above it.
        first.stop = first.start + 1
        blocks = [first, *_blocks_in(texts, first.stop)]
        has_stack = True
    if len(blocks) == 1:
        return [text]

    # Split only what looks like the output of a log: a dated first line, or a logged or levelled one with a trace.
    has_trace = has_stack or (is_logged and any(block.author is Author.CRASH for block in blocks))
    begins_like_log = is_logged or severity > _Severity.NONE
    is_output_of_log = shows_time(lines[0]) or (has_trace and begins_like_log)
    if not is_output_of_log:
        return [text]
    # A server's notice of a failed request has no level of its own, so the trace below it is only a guess.
    is_notice = runtime_warning_patterns.REQUEST_WITH_TRACE.match(first.first_line)
    if severity >= _Severity.WARNING and not is_notice and blocks[1].author in (Author.LOGGER, Author.PRINT):
        # A warning or an error has logged the trace right below it, so those two blocks stay together.
        trace = blocks.pop(1)
        first.stop = trace.stop
    return ["\n".join(lines[block.start : block.stop]) for block in blocks]


def shows_time(line: str) -> bool:
    """True if a line starts with something like a timestamp. It must then not inherit a neighbour's time."""
    start = _matchable_part(line)
    return bool(_ANY_DIGITS_TIME.match(start)) or (not start[:1].isspace() and starts_with_timestamp(start))


def continues_logged_error(entry: Sequence[str], line: str) -> bool:
    """Check whether `line` continues a multi-line error that syslog has split up. `entry` has its lines so far.

    Call this only if the same process sent `line` to syslog right after those lines. The line may be a part that a
    framework logs separately, such as an Xdebug frame, or more of the error's own message.
    """
    continues_trace = multiline_errors.continues(entry, line, _is_dated_or_structured)
    return continues_trace or multiline_errors.continues_message(entry, line, _is_dated_or_structured)


def from_logged_line(text: str) -> str:
    """The line that the program has logged, if the text is an entry of .NET's console logger; else the text itself.

    .NET prints a line with the level and the category, and perhaps a line of scopes (`=> ...`), above the logged line.
    """
    first, newline, rest = text.partition("\n")
    if not newline or not first.endswith("]") or not _DOTNET.search(_matchable_part(first)):
        return text
    lines = (split_prefix(line)[0].strip() for line in rest.split("\n", 2)[:2])
    return next((line for line in lines if not line.startswith("=> ")), text)


def _level_by_format(formats: FormatsOfLines, level_of: LevelOf, line: str, fields: Mapping[str, object]) -> str:
    """Return the level of a line like `level_of`, but use the level that its line format extracts if one matches."""
    chosen = formats.of_line(line)
    fit = first_fit([chosen] if chosen else formats.detected_for(line), line, _ANY_ZONE)
    if not fit:
        level = level_of(line, fields)
        # A format that is known by its marker may have a number for a level, which only its table explains.
        if not level and not chosen and not _is_request_notice(_matchable_part(line)):
            fit = formats.catalog.automatic_fit(line, _ANY_ZONE)
        if not fit:
            return level
    written = fit.values.get(fit.format.description.level_field or "level", "")
    return level_of(line, {"level": fit.format.level_for(written) or written})


def _sender(line: str) -> dict[str, str]:
    """The names in an unmistakable prefix of syslog or Docker Compose."""
    start = _matchable_part(line)
    prefix = split_prefix(start)[1] if is_unmistakable(start) else {}
    return {name: prefix[name] for name in ("host", "program", "container") if name in prefix}


def _continues_dotnet(first: str, line: str) -> bool:
    """True if `line` is the indented text below `first`, a header of .NET, and both have a prefix of the same source.

    The prefixes are those of Compose or syslog, and may differ in their times.
    """
    if not first.endswith("]") or line[0].isspace():
        return False
    header, header_prefix = split_prefix(_matchable_part(first))
    text, text_prefix = split_prefix(_matchable_part(line))
    if not _DOTNET.match(header) or not text.startswith("  "):
        return False

    # Compare the prefixes without their times.
    return header_prefix | {"time": ""} == text_prefix | {"time": ""}


def _blocks_in(texts: list[str], first_index: int = 0) -> Iterator[Block]:
    """Divide lines into consecutive blocks, starting at `first_index`. Blank lines between blocks are skipped."""
    stop = first_index
    for start, text in enumerate(texts):
        if start >= stop and text.strip():
            block = Block(start, text, takes_indented=True)
            for index in range(start + 1, len(texts)):
                if texts[index].strip() and not block.offer(index, texts[index]):
                    break
            stop = block.stop
            yield block


def _blocks_by_entry(blocks: list[Block], level_of: LevelOf, *, is_dated: bool) -> list[list[Block]]:
    """Group the blocks between two headers into entries, and return the blocks of each entry.

    `is_dated` says that the first block begins with a timestamp.
    """
    if len(blocks) == 1:
        return [blocks]
    # Plain text does not normally continue an undated line. But between an error line and its trace, it is the rest of
    # the error's message.
    if not is_dated and _is_error_with_trace(blocks, level_of):
        return [blocks]
    entries = [_OpenEntry(blocks[0], _severity(blocks[0], level_of), is_dated=is_dated)]
    for block in blocks[1:]:
        severity = _severity(block, level_of)
        # Plain text may continue the dated line, or the entry right below it. Once a third entry has begun, the log
        # evidently does not date every entry.
        is_in_dated_log = is_dated and entries[-1] in entries[:2]
        if entries[-1].is_continued_by(block, severity, is_in_dated_log=is_in_dated_log):
            entries[-1].add(block)
        else:
            entries.append(_OpenEntry(block, severity, is_dated=False))
    return [entry.blocks for entry in entries]


def _is_error_with_trace(blocks: list[Block], level_of: LevelOf) -> bool:
    """Check whether the blocks are an error line, further lines of its message, and the trace that it logged."""
    first, *between, last = blocks

    # The last block must be a stack trace in a logger's style, and the first plain text (ANYBODY).
    if last.author is not Author.LOGGER or first.author is not Author.ANYBODY:
        return False
    is_message = all(_severity(block, level_of) is _Severity.NONE for block in between)
    return is_message and _severity(first, level_of) is _Severity.ERROR


class _OpenEntry:
    """The blocks of an entry so far. Its severity is that of the first."""

    def __init__(self, first: Block, severity: _Severity, *, is_dated: bool) -> None:
        self.blocks = [first]
        self._severity = severity
        self._is_dated = is_dated
        self._has_stack = first.author is not Author.ANYBODY

    def add(self, block: Block) -> None:
        self.blocks.append(block)
        self._has_stack |= block.has_stack

    def is_continued_by(self, block: Block, severity: _Severity, *, is_in_dated_log: bool) -> bool:
        """Check whether the next block of lines, which has the given severity, belongs to this entry.

        The block's `author` is who probably printed it: a crashing runtime (CRASH), ANYBODY for plain text, or else the
        printer of a stack trace. A crash never continues an entry. Plain text does if it is an indented detail, or if
        the log has timestamps and the text is not more severe. A stack trace does if this entry's first line has
        probably logged it.
        """
        author = block.author
        if author is Author.CRASH:
            return False
        if author is Author.ANYBODY:
            # Without frames, an indented `Error: 0` is only a detail of the line above it.
            is_detail = len(self.blocks) == 1 and block.first_line.startswith("  ") and block.starts_trace
            return is_detail or (is_in_dated_log and self._takes_text(severity))

        # A trace that begins with a message of its own is separate if the entry already has a trace, or if it looks
        # printed rather than logged.
        if block.has_own_text and (self._has_stack or author is Author.PRINT):
            return False
        if self._has_stack:  # an entry has one trace, but frameworks put remarks between its frames
            return is_in_dated_log and not block.starts_trace
        return self._has_logged(author)

    def _takes_text(self, severity: _Severity) -> bool:
        """Check whether undated text of this severity continues the entry, in a log that has timestamps.

        Text that reports something more severe than the entry is a record of its own, unless the entry is an SQL
        statement, whose lines may contain any word.
        """
        first = self.blocks[0]
        if severity > max(self._severity, _Severity.LOW) and not SQL.search(first.first_line):
            return False
        # A printed trace ends with its frames, except in Python, where the lines of the message follow them.
        return self._is_dated or first.state.is_open_ended

    def _has_logged(self, author: Author) -> bool:
        """Check whether the entry's first line probably logged the stack trace that follows it.

        `author` is the style of the trace: LOGGER as loggers print it, PRINT as `console.error` does, and TOP_LEVEL if
        it reaches the main script, which may have crashed. A warning or an error may have logged any trace. A lower
        level must be directly above a trace in a logger's style.
        """
        is_adjacent = len(self.blocks) == 1
        if author is Author.TOP_LEVEL:  # in doubt it is a crash, which must not hide below a lower level
            return is_adjacent and self._severity is _Severity.ERROR
        if self._severity >= _Severity.WARNING:
            return True
        is_logfmt = _LOGFMT.match(self.blocks[0].first_line)  # such a logger would put the trace into a pair
        is_logged = self._is_dated or (self._severity is _Severity.LOW and not is_logfmt)
        return is_logged and is_adjacent and author is Author.LOGGER


def _severity(block: Block, level_of: LevelOf) -> _Severity:
    if runtime_warning_patterns.REQUEST_WITH_TRACE.match(block.first_line):
        return _Severity.ERROR
    return _SEVERITIES.get(level_of(block.first_line, {}), _Severity.LOW)


def _is_complete(start: str) -> bool:
    """True for JSON or an access line, perhaps behind a prefix. Nothing continues these."""
    is_json = '{"' in start and split_prefix(start)[0].startswith('{"')
    return bool(is_json or _JSON_OR_ACCESS.match(start)) and not is_unfinished(start)


def _is_dated_or_structured(line: str) -> bool:
    """Check whether a line evidently begins a log entry: it has a timestamp, or is JSON, logfmt or an access line."""
    return shows_time(line) or bool(_STRUCTURED_LINE.match(_matchable_part(line)))


def _is_request_notice(start: str) -> bool:
    _, text = _split_service(start)
    return bool(runtime_warning_patterns.FAILED_REQUEST.match(text))


def _split_service(start: str) -> tuple[str, str]:
    """The service in the prefix of Docker Compose, or "", and the rest of the line."""
    prefix = _SERVICE.match(start) if "|" in start else None
    return (prefix[1], start[prefix.end() :]) if prefix else ("", start)


def _matchable_part(line: str) -> str:
    """Return a line as patterns should see it: without colours, and without its middle if it is very long."""
    if ESCAPE in line or not line.isascii():
        line = without_colours(line).replace("\N{NO-BREAK SPACE}", " ")
    if len(line) > _START_CHARACTERS + _END_CHARACTERS:
        return line[:_START_CHARACTERS] + line[-_END_CHARACTERS:]
    return line
