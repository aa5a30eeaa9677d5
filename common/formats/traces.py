"""The one rule for where a record begins: in files, in containers, in the journal, and among a shipper's lines.

An *entry* is the lines of one record. A *header* is a line that begins an entry whatever precedes it: it is *dated*
(starts with a timestamp), starts with a level, is JSON, logfmt or an access line, or is one of the `notices`. The
lines from one header to the next are divided into *blocks* (see `blocks`), and `_OpenEntry` decides whether each
continues the entry above it:

- A crash is an entry of its own.
- A stack trace belongs to the line that has logged it.
- Any other text continues a dated line, unless it reports something more severe.

The last two are guesses, so a drop query is tested on each of an entry's `doubtful_parts`.

A line that fits a line format is a header, too. A format with the key `start` replaces all these rules, unless
it is only detected: then its `start` makes a header, and its `continuation` makes a line part of that header's block.

With `detect_formats`, the `continuations` of some programs' errors come first: such a line is never a header.
"""

import enum
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import repeat
from typing import NamedTuple, Protocol

from common.formats import continuations, notices
from common.formats.blocks import (
    DEFAULT_GRAMMAR,
    DETECTING_GRAMMAR,
    HELD_LINES,
    Author,
    Block,
    BlockState,
    has_detached_frames,
    is_unfinished,
    may_join,
    may_name_exception,
)
from common.formats.colours import ESCAPE, without_colours
from common.formats.languages.joining import BODY, TEXT
from common.formats.lines.catalog import FormatCatalog
from common.formats.lines.matching import CompiledFormat, LineFit, first_fit, has_start
from common.formats.plain import SQL
from common.formats.prefixes import is_unmistakable, split_prefix
from common.formats.timestamps import MONTH, WEEKDAY, Timestamps, starts_with_timestamp
from common.regex import lazy_regex

FLAT_LINES = 200  # so many undated lines in a row without indentation are a log of their own, not one entry
MESSAGE_BLOCKS = 5  # limit on the blocks of an undated error above its stack trace
ENTRY_BYTES = 60_000  # a longer entry is split between lines, so that no message is truncated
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
    """What a joiner needs of `facade.ingest.parsing.choice.FormatChoice`."""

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
    PLAIN = enum.auto()  # it is no header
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
_RECORD = lazy_regex(f"(?:{_SERVICE.pattern})?(?:{_LOGFMT.pattern}|{_JSON_OR_ACCESS.pattern})")
_UNREAD_TIME = lazy_regex(  # a timestamp that is ambiguous, incomplete, or after an unknown word
    r"[\[(]?(?:[\d/.-]{5,10}[ T,_]++)?\d\d?:\d\d[:\] ]|\d{6} \d{6} |\[ *\d+\.\d{6}\] "
    r"|\S++ ++\[?\d{4}-\d\d-\d\d[T ]\d\d:|[A-Z][a-z]{2} (?:[A-Z][a-z]{2} )? ?\d\d? \d\d:\d\d"
)
_ANY_DIGITS_TIME = lazy_regex(  # These show a time whatever their digits are. The last one is Apache's.
    rf"{_UNREAD_TIME.pattern}|(?a:\[{WEEKDAY} {MONTH} \d\d \d\d:\d\d)"
)
_LEVELLED = lazy_regex(
    rf"\[?(?:TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|CRITICAL)[\]:\s]|<\d{{1,3}}>|{_DOTNET.pattern}"
)
_ERROR_WORD = lazy_regex(r"(?:ERROR|SEVERE|CRITICAL|FATAL)\b")
_ERROR_PREFIX_OR_COLOUR = lazy_regex(rf"{_ERROR_WORD.pattern}|Error|Exception|Traceback|\| |\x1b")
_MAY_SHOW_TIME = lazy_regex(r"\d(?::\d|T\d|\d{5})")  # spares most other lines the costly expressions
# The commonest headers, which are recognised without parsing a time.
_USUAL_HEADER = lazy_regex(
    rf'\{{"|{_UNREAD_TIME.pattern}|{_LEVELLED.pattern}|[IWEF]\d{{4}} \d\d:\d\d|{_RECORD.pattern}'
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
        may_have_marks: False if the caller knows that the next lines have no mark of a line format, which saves time.
    """

    def __init__(
        self,
        timestamps: Timestamps | None,
        time_of_record: Callable[[str], int | None] = lambda _: None,
        level_of: LevelOf = lambda text, _: "error" if _ERROR_WORD.search(text) else "",
        entry_bytes: int = ENTRY_BYTES,
        formats: FormatsOfLines | None = None,
    ) -> None:
        self._catalog = formats.catalog if formats else None
        self._detects = bool(formats and formats.catalog.detects)
        self._grammar = DETECTING_GRAMMAR if self._detects else DEFAULT_GRAMMAR
        self._format_of = formats.of_line if formats and formats.is_active else None
        self._detected_for = formats.detected_for if formats and formats.detects else None
        self._entry_bytes = entry_bytes
        self._timestamps = timestamps
        self._time_of_record = time_of_record
        self._level_of = level_of
        if formats and (formats.is_active or formats.detects):
            self._level_of = partial(_level_by_format, formats, level_of)
        self.may_have_marks = True
        self.time_ns: int | None = None
        self._record = ""  # the latest record, whose time is read only if an undated line follows
        self._written_ns: int | None = None  # when the first waiting line was written, if its own time is earlier
        self._notices: list[LogEntry] = []  # complete ones above the waiting lines, which a later time may yet date
        self._notice_lines = 0  # of these

        self._lines: list[str] = []  # the waiting lines, whose entries a further line may change
        self._bytes = 0  # of these
        self._head = _FirstLine.PLAIN
        self._started_by: CompiledFormat | None = None  # the detected format whose `start` the first of them matches
        self._blocks: list[Block] = []  # made only when a line that is no header follows the first
        self._service = ""  # in the prefix of Docker Compose that they all have
        self._flat = 0  # the number of single lines at the end of the blocks, below the first
        self._cut: BlockState | None = None  # the state of a block that was cut, and that the next line may continue

    @property
    def waiting_lines(self) -> int:
        """How many of the last lines have not been returned. A new joiner that starts there makes the same entries."""
        return self._notice_lines + len(self._lines)

    def look_ahead(self, lines: Iterable[str]) -> None:
        """Peek at the first lines of a log, so that lines before its first timestamp get that time."""
        for line, _ in zip(lines, range(FLAT_LINES), strict=False):
            start = _start(line)
            if _DOTNET.match(start):  # a time in the lines below is a value
                return
            time_ns = self._timestamps.leading(start) if self._timestamps else None
            if not time_ns and (fit := self._automatic_fit(line) or self._detected_fit(line)):
                time_ns = fit.written_ns
            if time_ns or _RECORD.match(start) or shows_time(start):
                self.time_ns = time_ns or self._time_of_record(line)
                if self.time_ns:  # a rotation may have cut the first entry
                    self.continue_entry()
                return

    def continue_entry(self) -> None:
        """Take the indented lines that come next for the rest of one entry, which was cut."""
        self._cut = BODY

    def add(self, line: str) -> list[LogEntry]:
        """Take a line without its line end, and return the entries that it completes."""
        size = len(line) if line.isascii() else len(line.encode(errors="replace"))
        size += 1  # for the line break
        if self._bytes and self._bytes + size > self._entry_bytes:
            cut = self._last_block().state
            entries = self.flush()
            self._cut = cut
            return entries + self.add(line)
        if not line or line.isspace():
            if self._lines:  # only the next line tells whether it is inside an entry
                self._append(line, size)
            return []

        if (self._format_of or self._detects) and (described := self._add_by_format(line, size)) is not None:
            return described
        start = _start(line)
        if self._lines and DOTNET_INDENT in line and self._is_text_of_dotnet(line):
            self._last_block().keep(len(self._lines))
            self._append(line, size)
            return []
        if self._lines and start.startswith(("  ", "\t")) and self._takes_indented():
            return self._add_undated(line, start, size)  # a time in it is only a value
        return self._add_text(line, start, size)

    def add_dated(self, line: str, header: DatedHeader, fit_ns: int | None) -> list[LogEntry]:
        """As `add` for a line of ASCII, given its `dated_header` and the time of its fit, if it has one."""
        time_ns = fit_ns if header.has_time_of_fit else (self._timestamps or _ANY_ZONE).leading(line)
        may_continue = self._started_by and not header.started_by
        if self._detects and self._lines and not may_continue:
            may_continue = self._continues_error(line)
        is_full = self._bytes + len(line) >= self._entry_bytes
        if not time_ns or may_continue or is_full or self._head is not _FirstLine.DATED:
            return self.add(line)
        entries = self.flush()
        self.time_ns = time_ns
        self._record = ""
        self._begin(line, len(line) + 1, _FirstLine.DATED)
        self._started_by = header.started_by
        return entries

    def add_record(self, line: str) -> list[LogEntry]:
        """As `add` for a line of JSON that the caller decodes itself, and that is therefore not returned."""
        is_needed = self._head in _NOTICES and self._lines and self._timestamps
        entries = self._flush_before(self._time_of_record(line) if is_needed else None)
        self._record = line
        return entries

    def flush(self) -> list[LogEntry]:
        """Return the entries of all waiting lines."""
        is_one_line = len(self._lines) == 1 and not self._blocks and not self._notices
        if is_one_line and self._head is _FirstLine.DATED and not self._written_ns:
            entries = [LogEntry(self._lines[0], self.time_ns)]  # the usual case
        else:
            entries = self._waiting_entries()
        self._lines = []
        self._bytes = 0
        self._blocks = []
        self._flat = 0
        self._cut = None
        return entries

    def forget_time(self) -> None:
        """Give undated lines no time until the next dated line."""
        self.time_ns, self._record = None, ""

    def _waiting_entries(self) -> list[LogEntry]:
        entries = self._notices
        self._notices = []
        self._notice_lines = 0
        while self._blocks and self._blocks[-1].held:
            entries += self._end_block()
        lines = self._lines
        if lines and self._head is _FirstLine.START:
            while not lines[-1].strip():
                lines.pop()
            texts = ["\n".join(lines)]
        elif self._blocks:
            groups = _grouped(self._blocks, self._level_of, is_dated=self._head is _FirstLine.DATED)
            texts = ["\n".join(lines[group[0].start : group[-1].stop]) for group in groups]
        else:
            texts = lines[:1]
        if texts and self._head is _FirstLine.RECORD:
            entries.append(LogEntry(texts.pop(0)))
        if texts and self._written_ns:
            entries.append(LogEntry(texts.pop(0), self.time_ns))
            self.time_ns = self._written_ns
            self._written_ns = None
        return entries + [LogEntry(text, self.time_ns) for text in texts]

    def _flush_before(self, next_ns: int | None) -> list[LogEntry]:
        """Flush before a line with this time. Notices take it, because the line above them may be much older."""
        if not next_ns or self._head not in _NOTICES:
            return self.flush()
        silence_ns = SILENCE_NS if self._head is _FirstLine.WARNING else 0
        return [
            LogEntry(text, next_ns if not time_ns or next_ns - time_ns > silence_ns else time_ns)
            for text, time_ns in self.flush()
        ]

    def _continues_error(self, line: str) -> bool:
        """True if a line belongs to an error that starts at the first waiting line or at the last block."""
        if continuations.continues(self._lines, line, _is_dated_or_record):
            chosen = self._format_of(line) if self._format_of else None
            table = self._catalog.configured.get(chosen.name) if chosen and self._catalog else None
            return not (table and table.start)  # The user has said where records begin.
        if len(self._blocks) > 1:
            return continuations.continues([self._lines[self._blocks[-1].start]], line, _is_dated_or_record)
        return False

    def _add_by_format(self, line: str, size: int) -> list[LogEntry] | None:
        """Add a line as an error's continuation, or by its chosen or detected formats; None if none of these apply."""
        if self._detects and self._lines and self._continues_error(line):
            self._last_block().take(len(self._lines))
            self._append(line, size)
            return []
        chosen = self._format_of(line) if self._format_of else None
        entries = self._add_described(line, size, chosen) if self._format_of else None
        if entries is None and not chosen and self._detected_for and (detected := self._detected_for(line)):
            return self._add_detected(line, size, detected)
        return entries

    def _add_described(self, line: str, size: int, chosen: CompiledFormat | None) -> list[LogEntry] | None:
        """Take a line by the format that was chosen for it; None if that leaves it to the usual rules."""
        timestamps = self._timestamps or _ANY_ZONE
        is_started = bool(self._lines) and self._head is _FirstLine.START
        only_line_above = self._lines[0] if is_started and len(self._lines) == 1 else ""
        if chosen and chosen.starts_record(line, only_line_above):
            return self._add_header(line, size, _FirstLine.START, chosen.fit(line, timestamps))
        if is_started:
            if _sender(line) not in ({}, _sender(self._lines[0])):
                return self.flush() + self.add(line)
            self._append(line, size)
            return []
        fit = chosen.fit(line, timestamps) if chosen and chosen.has_pattern else None
        # A pattern without a time may be so loose that it fits the lines of a stack trace.
        if not fit or (not fit.time_ns and self._may_be_in_trace(_start(line))):
            return None
        return self._add_header(line, size, _FirstLine.DATED if shows_time(line) else _FirstLine.LEVELLED, fit)

    def _add_detected(self, line: str, size: int, detected: tuple[CompiledFormat, ...]) -> list[LogEntry] | None:
        """Take a line by the formats that were detected for it; None if these leave it to the usual rules."""
        catalog = self._catalog
        if (
            catalog
            and catalog.configured
            and (fit := self._automatic_fit(line))
            and catalog.is_confirmed(fit.format.name)
        ):
            return None  # drops trust this record, so no guess may extend it
        timestamps = self._timestamps or _ANY_ZONE
        start = _start(line)
        started_by = self._started_by if self._lines else None
        only_line_above = self._lines[0] if started_by and len(self._lines) == 1 else ""
        for line_format in detected:
            if line_format.starts_record(line, only_line_above):
                fit = line_format.fit(line, timestamps)
                head = _FirstLine.DATED if fit or shows_time(line) else _FirstLine.LEVELLED
                entries = self._add_header(line, size, head, fit)
                self._started_by = line_format
                return entries
            if line_format.description.start or _RECORD.match(start):  # the usual rules know where the latter ends
                continue
            fit = line_format.fit(line, timestamps)
            if fit and (fit.time_ns or not (self._may_be_in_trace(start) or _is_request_notice(start))):
                return self._add_header(line, size, _FirstLine.DATED if shows_time(line) else _FirstLine.LEVELLED, fit)
        if started_by and started_by.continues_record(line) and _sender(line) == _sender(self._lines[0]):
            self._last_block().keep(len(self._lines))
            self._append(line, size)
            return []
        return None

    def _detected_fit(self, line: str) -> LineFit | None:
        detected = self._detected_for(line) if self._detected_for else ()
        return first_fit(detected, line, self._timestamps or _ANY_ZONE)

    def _may_be_in_trace(self, start: str) -> bool:
        return (
            start[:1].isspace()
            or self._grammar.starts_trace(start)
            or bool(self._blocks and self._blocks[-1].has_stack)
        )

    def _automatic_fit(self, line: str) -> LineFit | None:
        return self._catalog.automatic_fit(line, self._timestamps or _ANY_ZONE) if self._catalog else None

    def _header_fit(self, line: str) -> LineFit | None:
        """Like `_automatic_fit`, but None for the notice of a failed request if the format is only detected.

        Such a notice takes the time of the next line.
        """
        fit = self._automatic_fit(line)
        is_detected = fit and self._catalog and not self._catalog.is_confirmed(fit.format.name)
        return None if is_detected and _is_request_notice(_start(line)) else fit

    def _add_header(self, line: str, size: int, head: _FirstLine, fit: LineFit | None) -> list[LogEntry]:
        """Begin an entry with a line that a format knows."""
        time_ns = written_ns = None
        if self._timestamps and (not fit or not fit.time_ns or fit.has_prefix):
            time_ns = written_ns = self._timestamps.leading(line)
        if self._timestamps and fit and fit.time_ns and not (fit.has_prefix and time_ns):
            time_ns, written_ns = fit.time_ns, fit.written_ns
        entries = self._flush_before(written_ns)
        if time_ns or (self._timestamps and shows_time(line)):
            self.time_ns, self._record = time_ns, ""
        self._written_ns = written_ns if written_ns != time_ns else None
        self._begin(line, size, head)
        return entries

    def _add_notice(self, line: str, text: str, size: int) -> list[LogEntry]:
        """Begin an entry with a notice. In a file, the notices right above it go on waiting for the next time."""
        may_wait = self._timestamps and self._head in _NOTICES
        line_count = self.waiting_lines
        entries = self.flush()
        self._begin(line, size, _FirstLine.WARNING if notices.WARNING.match(text) else _FirstLine.REQUEST)
        if may_wait and line_count + sum(len(entry.text) for entry in entries) <= NOTICE_CHARACTERS:
            self._notices = entries
            self._notice_lines = line_count
            return []
        return entries

    def _add_text(self, line: str, start: str, size: int) -> list[LogEntry]:
        """Take a line that may be a header. `start` is its `_start`, and `size` its bytes."""
        time_ns = None
        if self._timestamps and start[:1] != "{":
            time_ns = self._timestamps.leading(start)
        if time_ns is None:
            if _RECORD.match(start):
                entries = self.add_record(line)
                if _is_complete(start):
                    return [*entries, LogEntry(line)]
                self._begin(line, size, _FirstLine.RECORD)
                return entries
            if not (_MAY_SHOW_TIME.search(start) and (_UNREAD_TIME.match(start) or starts_with_timestamp(start))):
                return self._add_undated(line, start, size)

        # A timestamp starts a new entry even if it is unreadable. That entry then has no time.
        entries = self._flush_before(time_ns)
        self.time_ns = time_ns
        self._record = ""
        self._begin(line, size, _FirstLine.DATED)
        return entries

    def _add_undated(self, line: str, start: str, size: int) -> list[LogEntry]:
        """Take a line that has no timestamp and is no record."""
        self._read_time_of_record()
        service, text = _split_service(start)
        is_levelled = bool(_LEVELLED.match(text))
        # Without a timestamp at its start, the line of a built-in format would continue a dated line above it.
        if self.may_have_marks and not is_levelled and not text[:1].isspace() and (fit := self._header_fit(line)):
            return self._add_header(line, size, _FirstLine.PLAIN, fit)
        if notices.NOTICE.match(text):
            return self._add_notice(line, text, size)
        if self._lines and not is_levelled:
            block = self._last_block()
            if self._head is _FirstLine.DATED and not self._service:  # this is rather the row of a table
                service, text = "", start
            if service in ("", self._service) and not (len(self._blocks) == 1 and _is_complete(block.first_line)):
                if not text.strip():  # it has only a prefix or colours, and must not be dropped like a blank line
                    block.keep(len(self._lines))
                elif block.offer(len(self._lines), text):
                    self._flat = self._flat if block.held else 0
                elif block.held:
                    return self._end_block() + self.add(line)
                else:
                    return self._add_block(line, text, size)
                self._append(line, size)
                return []

        cut = self._cut
        entries = self.flush()
        self._begin(line, size, _FirstLine.LEVELLED if is_levelled else _FirstLine.PLAIN)
        if cut and text[:1].isspace() and (block := self._last_block()).state is TEXT:
            block.state = cut
        return entries

    def _read_time_of_record(self) -> None:
        if self._record and self._timestamps:
            self.time_ns = self._time_of_record(self._record) or self.time_ns
            self._record = ""

    def _add_block(self, line: str, text: str, size: int) -> list[LogEntry]:
        """Take a line that begins a block. It waits with the earlier blocks if it may belong to their entry."""
        is_dated = self._head is _FirstLine.DATED
        if not is_dated and not self._may_lead_to_trace(text):
            entries = self.flush()
            self._begin(line, size, _FirstLine.PLAIN)
            return entries

        self._blocks.append(Block(len(self._lines), text, takes_indented=is_dated, grammar=self._grammar))
        self._append(line, size)
        self._flat += 1
        # So many flat lines in a row are an undated log of their own. This must be decided before the entry is full.
        if self._flat >= FLAT_LINES or (self._flat > HELD_LINES and self._bytes + 2 * size > ENTRY_BYTES):
            flat_lines = self._pop_lines(self._blocks[-self._flat].start)
            del self._blocks[-self._flat :]
            return self.flush() + [entry for flat in flat_lines for entry in self.add(flat)]
        return []

    def _may_lead_to_trace(self, text: str) -> bool:
        """True if a line below an undated one begins its stack trace, or may stand between it and that trace."""
        if len(self._blocks) > MESSAGE_BLOCKS or self._blocks[-1].has_stack or self._head is _FirstLine.WARNING:
            return False
        if self._grammar.starts_trace(text):
            return _severity(self._blocks[0], self._level_of) > _Severity.NONE
        may_be_cause = len(self._blocks) == 1 and may_name_exception(text)
        if may_be_cause and _severity(self._blocks[0], self._level_of) >= _Severity.WARNING:
            return True
        is_below_error = _ERROR_WORD.search(self._blocks[0].first_line) and not _ERROR_WORD.search(text)
        return bool(is_below_error) and len(self._blocks) < MESSAGE_BLOCKS

    def _end_block(self) -> list[LogEntry]:
        """End the last block, and take the lines that it has held again."""
        block = self._blocks[-1]
        block.end()
        return [entry for held in self._pop_lines(block.stop) for entry in self.add(held)]

    def _last_block(self) -> Block:
        if not self._blocks:
            self._service, text = _split_service(_start(self._lines[0]))
            if self._head is _FirstLine.DATED and _LOGFMT.match(text):
                self._head = _FirstLine.LEVELLED  # its message has an end, so no text continues it
            is_logged = self._head in (_FirstLine.DATED, _FirstLine.LEVELLED, _FirstLine.WARNING)
            self._blocks.append(Block(0, text, takes_indented=is_logged, grammar=self._grammar))
        return self._blocks[-1]

    def _takes_indented(self) -> bool:
        """False also if the first line is indented too, because some logs indent every line."""
        block = self._last_block()
        return block.has_stack or (block.takes_indented and not self._lines[0][0].isspace())

    def _is_text_of_dotnet(self, line: str) -> bool:
        return len(self._blocks) <= 1 and _continues_dotnet(self._lines[0], line)

    def _begin(self, line: str, size: int, head: _FirstLine) -> None:
        self._lines = [line]
        self._bytes = size
        self._head = head
        self._started_by = None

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
    """How a line begins an entry if its time is readable; None if that is not certain.

    The line has no chosen or confirmed format, and its record is read by `fit`. The result depends on the line's digits
    only through the expressions of the formats.
    """
    start = _start(line)
    if DOTNET_INDENT in line or not _ANY_DIGITS_TIME.match(start) or _RECORD.match(start):
        return None
    if fit and detected and fit.format is detected[0] and is_header_by_format(line, fit.format, timestamps):
        if fit.format.time_is_start:
            return None
        started_by = fit.format if fit.format.description.start else None
        return DatedHeader(started_by, has_time_of_fit=bool(fit.time_ns) and not fit.has_prefix)
    fits = filter(None, (line_format.fit(line, timestamps) for line_format in detected))
    if has_start(detected) or any(other.time_ns for other in fits):
        return None
    return DatedHeader(None, has_time_of_fit=False)


def is_header_by_format(line: str, line_format: CompiledFormat, timestamps: Timestamps) -> bool:
    """True if a line begins an entry whatever precedes it, given the first format that is tried for it."""
    if not line.strip() or _RECORD.match(_start(line)):
        return False
    if line_format.description.start:
        return not line_format.start_spans_lines and line_format.starts_record(line)
    fit = line_format.fit(line, timestamps)
    return bool(fit and fit.time_ns)


def are_undated_texts(lines: list[str], *, detects: bool = False) -> bool:
    """True if the lines have no times, and none has anything to do with another. False proves nothing."""
    starts = [line[:_START_CHARACTERS] for line in lines]
    grammar = DETECTING_GRAMMAR if detects else DEFAULT_GRAMMAR
    if any(map(may_join, starts, repeat(grammar))) or _ERROR_PREFIX_OR_COLOUR.search("\n".join(starts)):
        return False
    return not any(map(shows_time, filter(_MAY_SHOW_TIME.search, starts)))


def doubtful_parts(text: str, level_of: LevelOf, *, is_logged: bool = False) -> list[str]:
    """The parts of an entry that different code may have printed; only the text itself if it is certainly one.

    A line of a log is joined with what follows it by a guess, here or in a shipper. A text that does not begin like
    such a line has been logged as one message. `is_logged` says that a line format has recognised its first line.
    """
    lines = text.split("\n")
    texts = [_split_service(_start(line))[1] for line in lines]
    blocks = list(_blocks_in(texts))
    if not blocks:
        return [text]
    first = blocks[0]
    below_first = [line for line in texts[1 : first.stop] if line.strip()]
    if notices.PYTHON_WARNING.match(texts[0]) and below_first and not below_first[0][0].isspace():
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
    has_trace = has_stack or (is_logged and any(block.author is Author.CRASH for block in blocks))
    if not shows_time(lines[0]) and not (has_trace and (is_logged or severity > _Severity.NONE)):
        return [text]
    is_notice = notices.REQUEST_WITH_TRACE.match(first.first_line)  # it has no level, so its trace is only guessed
    if severity >= _Severity.WARNING and not is_notice and blocks[1].author in (Author.LOGGER, Author.PRINT):
        blocks[0].stop = blocks.pop(1).stop  # the first line has announced this trace
    return ["\n".join(lines[block.start : block.stop]) for block in blocks]


def shows_time(line: str) -> bool:
    """True if a line starts with something like a timestamp. It must then not inherit a neighbour's time."""
    start = _start(line)
    return bool(_ANY_DIGITS_TIME.match(start)) or (not start[:1].isspace() and starts_with_timestamp(start))


def continues_logged_error(entry: Sequence[str], line: str) -> bool:
    """True if a line that a process has just passed to syslog is the next one of the error in `entry`."""
    is_part = continuations.continues(entry, line, _is_dated_or_record)
    return is_part or continuations.continues_message(entry, line, _is_dated_or_record)


def from_logged_line(text: str) -> str:
    """The line that the program has logged, if the text is an entry of .NET's console logger; else the text itself.

    .NET prints a line with the level and the category, and perhaps a line of scopes (`=> ...`), above the logged line.
    """
    first, newline, rest = text.partition("\n")
    if not newline or not first.endswith("]") or not _DOTNET.search(_start(first)):
        return text
    lines = (split_prefix(line)[0].strip() for line in rest.split("\n", 2)[:2])
    return next((line for line in lines if not line.startswith("=> ")), text)


def _level_by_format(formats: FormatsOfLines, level_of: LevelOf, line: str, fields: Mapping[str, object]) -> str:
    """Like `level_of`, but a line that fits its format has the level that this finds."""
    chosen = formats.of_line(line)
    fit = first_fit([chosen] if chosen else formats.detected_for(line), line, _ANY_ZONE)
    if not fit:
        return level_of(line, fields)
    written = fit.values.get(fit.format.description.level_field or "level", "")
    return level_of(line, {"level": fit.format.level_for(written) or written})


def _sender(line: str) -> dict[str, str]:
    """The names in an unmistakable prefix of syslog or Docker Compose."""
    start = _start(line)
    prefix = split_prefix(start)[1] if is_unmistakable(start) else {}
    return {name: prefix[name] for name in ("host", "program", "container") if name in prefix}


def _continues_dotnet(first: str, line: str) -> bool:
    """True if `line` is the indented text below `first`, a header of .NET, and both have a prefix of the same source.

    The prefixes are those of Compose or syslog, and may differ in their times.
    """
    if not first.endswith("]") or line[0].isspace():
        return False
    header, header_prefix = split_prefix(_start(first))
    text, text_prefix = split_prefix(_start(line))
    if not _DOTNET.match(header) or not text.startswith("  "):
        return False
    return header_prefix | {"time": ""} == text_prefix | {"time": ""}


def _blocks_in(texts: list[str], first_index: int = 0) -> Iterator[Block]:
    stop = first_index
    for start, text in enumerate(texts):
        if start >= stop and text.strip():
            block = Block(start, text, takes_indented=True)
            for index in range(start + 1, len(texts)):
                if texts[index].strip() and not block.offer(index, texts[index]):
                    break
            stop = block.stop
            yield block


def _grouped(blocks: list[Block], level_of: LevelOf, *, is_dated: bool) -> list[list[Block]]:
    """The blocks of each entry. `is_dated` says that the first block begins with a timestamp."""
    if len(blocks) == 1:
        return [blocks]
    if not is_dated and _is_error_with_trace(blocks, level_of):
        return [blocks]
    entries = [_OpenEntry(blocks[0], _severity(blocks[0], level_of), is_dated=is_dated)]
    for block in blocks[1:]:
        severity = _severity(block, level_of)
        # Text continues the dated line, or the error right below it. Further down, the log is evidently undated.
        is_in_dated_log = is_dated and entries[-1] in entries[:2]
        if entries[-1].is_continued_by(block, severity, is_in_dated_log=is_in_dated_log):
            entries[-1].add(block)
        else:
            entries.append(_OpenEntry(block, severity, is_dated=False))
    return [entry.blocks for entry in entries]


def _is_error_with_trace(blocks: list[Block], level_of: LevelOf) -> bool:
    """True for an error, further lines of its message, and the stack trace that it has logged."""
    first, *between, last = blocks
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
        author = block.author
        if author is Author.CRASH:
            return False
        if author is Author.ANYBODY:
            # Without frames, an indented `Error: 0` is only a detail of the line above it.
            is_detail = len(self.blocks) == 1 and block.first_line.startswith("  ") and block.starts_trace
            return is_detail or (is_in_dated_log and self._takes_text(severity))
        if block.has_own_text and (self._has_stack or author is Author.PRINT):
            return False
        if self._has_stack:  # an entry has one trace, but frameworks put remarks between its frames
            return is_in_dated_log and not block.starts_trace
        return self._has_logged(author)

    def _takes_text(self, severity: _Severity) -> bool:
        first = self.blocks[0]
        if severity > max(self._severity, _Severity.LOW) and not SQL.search(first.first_line):
            return False
        # A printed trace ends with its frames, except in Python, where the lines of the message follow them.
        return self._is_dated or first.state.is_open_ended

    def _has_logged(self, author: Author) -> bool:
        """True if the first line has logged a stack trace that comes next."""
        is_adjacent = len(self.blocks) == 1
        if author is Author.TOP_LEVEL:  # in doubt it is a crash, which must not hide below a lower level
            return is_adjacent and self._severity is _Severity.ERROR
        if self._severity >= _Severity.WARNING:
            return True
        is_logfmt = _LOGFMT.match(self.blocks[0].first_line)  # such a logger would put the trace into a pair
        is_logged = self._is_dated or (self._severity is _Severity.LOW and not is_logfmt)
        return is_logged and is_adjacent and author is Author.LOGGER


def _severity(block: Block, level_of: LevelOf) -> _Severity:
    if notices.REQUEST_WITH_TRACE.match(block.first_line):
        return _Severity.ERROR
    return _SEVERITIES.get(level_of(block.first_line, {}), _Severity.LOW)


def _is_complete(start: str) -> bool:
    """True for JSON or an access line, perhaps behind a prefix. Nothing continues these."""
    is_json = '{"' in start and split_prefix(start)[0].startswith('{"')
    return bool(is_json or _JSON_OR_ACCESS.match(start)) and not is_unfinished(start)


def _is_dated_or_record(line: str) -> bool:
    return shows_time(line) or bool(_RECORD.match(_start(line)))


def _is_request_notice(start: str) -> bool:
    _, text = _split_service(start)
    return bool(notices.FAILED_REQUEST.match(text))


def _split_service(start: str) -> tuple[str, str]:
    """The service in the prefix of Docker Compose, or "", and the rest of the line."""
    prefix = _SERVICE.match(start) if "|" in start else None
    return (prefix[1], start[prefix.end() :]) if prefix else ("", start)


def _start(line: str) -> str:
    """The part of a line that patterns are matched against: it has no colours, and a long line loses its middle."""
    if ESCAPE in line or not line.isascii():
        line = without_colours(line).replace("\N{NO-BREAK SPACE}", " ")
    if len(line) > _START_CHARACTERS + _END_CHARACTERS:
        return line[:_START_CHARACTERS] + line[-_END_CHARACTERS:]
    return line
