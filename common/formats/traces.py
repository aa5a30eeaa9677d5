"""Groups the lines of a log into entries, so that a stack trace or an SQL statement is one message.

A line is *dated* if it starts with a timestamp. A *record* is a line that is complete in itself: JSON, logfmt or an
access line. A line is *flat* if it is not indented. Lines are *held* until a later line shows where they belong.

In a dated log, the undated lines continue the entry before them, whatever their language. A crash among them becomes
an entry of its own, with the same time. Records are never joined.

Without times, nothing marks the end of an entry, so a line continues it only if `_NEXT` has a transition for it. Blank
lines, and lines that may be part of a multi-line exception message, are held until a later line decides.
"""

import enum
import re
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from common.formats.colours import ESCAPE, without_colours
from common.formats.plain import SQL
from common.formats.prefixes import split_prefix
from common.formats.timestamps import Timestamps, starts_with_timestamp
from common.regex import lazy_regex

HELD_LINES = 50  # limit on the lines that are held back in a log without times
FLAT_LINES = 200  # so many undated lines in a row without indentation are a log of their own, not one entry
ENTRY_BYTES = 60_000  # a longer entry is split between lines, so that no message is truncated
DOTNET_INDENT = " " * 6  # of the text that .NET's console logger prints below the level and the category

LevelOf = Callable[[str, Mapping[str, object]], str]  # takes a text and its fields


class LogEntry(NamedTuple):
    """One or more lines, with their time in nanoseconds since 1970 if they have one."""

    text: str
    time_ns: int | None = None


class _After(enum.IntEnum):
    """What the last line of the current entry is."""

    JSON = enum.auto()  # or there is no entry: nothing continues it
    TEXT = enum.auto()
    LOGGED = enum.auto()  # a line with a time or an error level
    PYTHON_FRAME = enum.auto()
    PYTHON_ERROR = enum.auto()
    JAVA_ERROR = enum.auto()
    JAVA_FRAME = enum.auto()
    DOTNET = enum.auto()  # the level and the category that .NET's console logger prints above a text, or that text


_TRACEBACK = lazy_regex(r"(?:\s*\+ Exception Group )?(?:Traceback|Stack) \(most recent call last\):")
_CHAINED = lazy_regex("During handling of the above exception|The above exception was the direct cause")
_RAISED = lazy_regex(r"(?!(?:DEBUG|INFO|WARNING|ERROR|CRITICAL):)[^\W\d][\w.<>]*(?::|\s*$)")
_DETAIL = lazy_regex(r"\s|\[SQL: |\[parameters: |\(Background on this error|DETAIL: |HINT: ")
_GROUP_END = lazy_regex(r"    \+-{36}")
_THROWN = lazy_regex(r"(?>(?:[\w$]++\.)+)[\w$]*(?:Exception|Error|Throwable|Failure)[\w$]*(?::|\s*$)")
_UNCAUGHT = lazy_regex('Exception in thread "')
_FRAME = lazy_regex(r"\s+at (?:\S+\(|.*(?:\)|:\d+)\s*$)|at [\w$./<>]+\(|\s*\.\.\. \d+ (?:more|common frames)")
_CAUSE = lazy_regex(r"\s*(?:Caused by|Suppressed|Wrapped by): ")
_INDENTED = lazy_regex(r"\s")
_DOTNET = lazy_regex(r"(?:trce|dbug|info|warn|fail|crit): (?:\S+\[-?\d++\](?: |$)|\S.*\S\[-?\d++\]$)")
_SEVERE = lazy_regex(r"(?:WARN|WARNING|ERROR|SEVERE|CRITICAL|FATAL)\b")
_OWN_ENTRY = lazy_regex(r"\[?\d+[-/.:]\d|.{0,40}\b(?:DEBUG|INFO)\b")

_NEXT: dict[_After, dict[re.Pattern[str], _After]] = {
    _After.JSON: {},
    _After.DOTNET: {_INDENTED: _After.DOTNET},
    _After.TEXT: {_FRAME: _After.JAVA_FRAME},
    _After.LOGGED: {_TRACEBACK: _After.PYTHON_FRAME, _THROWN: _After.JAVA_ERROR, _FRAME: _After.JAVA_FRAME},
    _After.PYTHON_FRAME: {
        _GROUP_END: _After.PYTHON_ERROR,
        _INDENTED: _After.PYTHON_FRAME,
        _RAISED: _After.PYTHON_ERROR,
    },
    _After.PYTHON_ERROR: {_CHAINED: _After.LOGGED, _DETAIL: _After.PYTHON_ERROR},
    _After.JAVA_ERROR: {_FRAME: _After.JAVA_FRAME, _CAUSE: _After.JAVA_ERROR, _CHAINED: _After.LOGGED},
    _After.JAVA_FRAME: {_CAUSE: _After.JAVA_ERROR, _INDENTED: _After.JAVA_FRAME, _FRAME: _After.JAVA_FRAME},
}
_IN_ERROR = (_After.PYTHON_ERROR, _After.JAVA_ERROR)
_START_CHARACTERS = 300  # of a line are matched, which bounds the time that a pattern takes

_RECORD = lazy_regex(  # JSON, logfmt, or an access line
    r'(?:[\w.-]++ ++\| )?(?:\{\s*"|[a-z_@][\w.-]*+=(?:"(?:[^"\\]|\\.)*+"|\S*+(?<!,)) ++[\w.@-]++=)|\[\s*\{\s*"'
    r'|\S[^"]*+"[A-Z]{3,7} \S++ HTTP/[\d.]++" \d|\S++ (?:\S++ ){2,3}\[\d\d/\w{3}/\d{4}:'
)
_UNREAD_TIME = lazy_regex(  # a timestamp that is ambiguous, incomplete, or after an unknown word
    r"[\[(]?(?:[\d/.-]{5,10}[ T,_]++)?\d\d?:\d\d[:\] ]|\d{6} \d{6} |\[ *\d+\.\d{6}\] "
    r"|\S++ ++\[?\d{4}-\d\d-\d\d[T ]\d\d:|[A-Z][a-z]{2} (?:[A-Z][a-z]{2} )? ?\d\d? \d\d:\d\d"
)
_SERVICE = lazy_regex(r"[\w.-]++(?= ++\| )")  # as Docker Compose puts it before each line
_LEVELLED = lazy_regex(
    rf"\[?(?:TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|CRITICAL)[\]:\s]|<\d{{1,3}}>|{_DOTNET.pattern}"
)
_CRASH = lazy_regex(  # the first line that a runtime prints when nothing has caught an error
    r"panic: |fatal error: |SIG[A-Z]{3,4}: |thread '.*' .*(?:panicked at|overflowed)|Exception in thread "
    r"|Unhandled [Ee]xception|(?:PHP )?Fatal (?:Python )?error: |terminate called |Segmentation fault"
    r"|(?:/|[A-Z]:\\|file:|node:)\S*:\d+$|[^\s:]++:\d+:in .*: .*\([A-Z][\w:]*\)$"
)
_LOGGED_STACK = lazy_regex(rf"{_TRACEBACK.pattern}|{_THROWN.pattern}|goroutine \d|Stack trace:|#0 ")
# Any other line neither continues a line of a container, nor starts a crash.
MAY_JOIN = lazy_regex(rf"[\s\x1b]|$|at |\.\.\. |{_TRACEBACK.pattern}|{_THROWN.pattern}|{_CRASH.pattern}")


class EntryJoiner:
    """Takes lines one at a time, and returns the entries that are complete. Blank lines between entries are dropped.

    Args:
        timestamps: reads the times of lines. None if each line was dated by whoever collected it: then only stack
            traces and crashes are joined.
        time_of_record: the time of a line of JSON or logfmt, in nanoseconds since 1970, if it has one.
        level_of: derives levels, which tell the crash of an unknown runtime from the rest of an entry.
        entry_bytes: a longer entry is split between lines.

    Attributes:
        time_ns: the time of the latest dated line, which undated ones get.
        is_joining: undated lines continue the current entry, whatever they look like.
    """

    def __init__(
        self,
        timestamps: Timestamps | None,
        time_of_record: Callable[[str], int | None] = lambda _: None,
        level_of: LevelOf = lambda *_: "",
        entry_bytes: int = ENTRY_BYTES,
    ) -> None:
        self._entry_bytes = entry_bytes
        self._timestamps = timestamps
        self._time_of_record = time_of_record
        self._level_of = level_of
        self.time_ns: int | None = None
        self.is_joining = False
        self._record = ""  # the latest record, whose time is read only if an undated line follows
        self._after = _After.JSON
        self._lines: list[str] = []  # the lines that certainly belong to the current entry
        self._held: list[str] = []  # the lines after them, which may yet become entries of their own
        self._bytes = 0  # of the held lines and those of the entry
        self._flat = 0  # held lines since the last indented one

    def look_ahead(self, lines: Iterable[str]) -> None:
        """Peek at the first lines of a log, so that lines before its first timestamp get that time."""
        for line, _ in zip(lines, range(FLAT_LINES), strict=False):
            start = _start(line)
            if _DOTNET.match(start):  # a time in the lines below is a value
                return
            time_ns = self._timestamps.leading(start) if self._timestamps else None
            if time_ns or _RECORD.match(start) or shows_time(start):
                self.time_ns = time_ns or self._time_of_record(line)
                self.is_joining = self.time_ns is not None
                return

    def add(self, line: str) -> list[LogEntry]:
        """Take a line without its line end, and return the entries that it completes."""
        size = len(line) if line.isascii() else len(line.encode(errors="replace"))
        size += 1  # for the line break
        if self._bytes and self._bytes + size > self._entry_bytes:
            # The entry is full. The state outlives the flush, so that the rest of a stack trace is joined as well.
            after = self._after
            entries = self.flush()
            self._after = after
            return entries + self.add(line)
        if not line or line.isspace():
            # A blank line is kept only inside an entry, and only the next line tells whether the entry goes on.
            if self._bytes and (self.is_joining or len(self._held) < HELD_LINES):
                self._held.append(line)
                self._bytes += size
            return []
        if DOTNET_INDENT in line and self._lines and not self._held and _continues_dotnet(self._lines[0], line):
            self._lines.append(line)
            self._bytes += size
            return []
        return self._add_text(line, size)

    def flush(self) -> list[LogEntry]:
        """End the current entry, and return it with the entries that the held lines make."""
        if not self._bytes:
            return []
        if self._lines and not self._held:
            entries = [LogEntry("\n".join(self._lines), self.time_ns)]
        else:
            if self.is_joining:
                groups = _split(self._lines, self._held, self._level_of)
            else:  # no transition has claimed the held lines, so each is an entry
                groups = [self._lines, *([line] for line in self._held)]
            texts = ("\n".join(_without_blank_ends(group)) for group in groups)
            entries = [LogEntry(text, self.time_ns) for text in texts if text]
        self._lines = []
        self._held = []
        self._bytes = 0
        self._flat = 0
        self._after = _After.JSON
        return entries

    def forget_time(self) -> None:
        """Give undated lines no time until the next dated line."""
        self.time_ns, self._record = None, ""

    def _add_text(self, line: str, size: int) -> list[LogEntry]:
        """Take a line that is not blank: as a record, as the dated start of a new entry, or as an undated line."""
        # For ASCII without colours, the slice gives the result of `_start` without its calls.
        start = line[:_START_CHARACTERS] if line.isascii() and ESCAPE not in line else _start(line)
        takes_indented = self.is_joining or self._after is _After.DOTNET
        if takes_indented and start.startswith(("  ", "\t")) and self._lines and not self._lines[0][0].isspace():
            # The line is indented below the entry's first line, so a time in it is only a value.
            return self._add_undated(line, start, size)

        time_ns = None
        if self._timestamps and start[:1] != "{":
            time_ns = self._timestamps.leading(start)
        if time_ns is None:
            # The tests for single characters spare most lines the regular expressions.
            may_be_record = '"' in start or "=" in start or "[" in start
            if may_be_record and _RECORD.match(start):
                self._record = line
                entries = self.flush()
                self.is_joining = False
                return [*entries, LogEntry(line)]
            may_show_time = ":" in start or start[:1] in "[0123456789"
            if not (may_show_time and shows_time(start)):
                return self._add_undated(line, start, size)

        # A timestamp starts a new entry even if it is unreadable. That entry then has no time.
        entries = self.flush()
        self._lines = [line]
        self._bytes = size
        self._after = _After.LOGGED
        self.time_ns = time_ns
        self._record = ""
        self.is_joining = self._timestamps is not None
        return entries

    def _add_undated(self, line: str, start: str, size: int) -> list[LogEntry]:
        """Take a line that has no timestamp and is no record. `start` is its `_start`, and `size` its bytes."""
        if self._record and self._timestamps:
            # The line follows a record, whose time it inherits.
            self.time_ns = self._time_of_record(self._record) or self.time_ns
            self._record = ""
            self.is_joining = self.time_ns is not None

        entries = []
        if not self.is_joining:
            if self._timestamps or not _CRASH.match(start):
                return self._add_by_transition(line, start, size)
            # Among lines that were dated by their collector, a crash starts an entry that takes what follows.
            entries = self.flush()
            self.is_joining = True

        if _LEVELLED.match(start):  # a line that starts with a level is a new entry, although it has no time
            entries += self.flush()
            self._lines = [line]
            self._after = _After.LOGGED
            self.is_joining = self._timestamps is not None
        else:
            self._held.append(line)
            if start.startswith((" ", "\t", "#")):  # PHP starts the frames of a stack with "#"
                self._flat = 0
            else:
                self._flat += 1
        self._bytes += size

        # So many flat lines in a row are an undated log of their own. This must be decided before the entry is full.
        if self._flat >= FLAT_LINES or (self._flat > HELD_LINES and self._bytes + 2 * size > ENTRY_BYTES):
            entries += self._flush_flat_lines_singly()
        return entries

    def _flush_flat_lines_singly(self) -> list[LogEntry]:
        """End the entry before the flat lines at the end of the held ones, make an entry of each, and stop joining."""
        not_blank = [index for index, held in enumerate(self._held) if held.strip()]
        first_flat = not_blank[-self._flat]
        flat_lines = self._held[first_flat:]
        self._held = self._held[:first_flat]
        entries = self.flush()
        entries += [LogEntry(text, self.time_ns) for text in flat_lines if text.strip()]
        self.is_joining = False
        return entries

    def _add_by_transition(self, line: str, start: str, size: int) -> list[LogEntry]:
        """Take a line of a log without times. It continues the entry only if `_NEXT` allows it in this state."""
        for pattern, after in _NEXT[self._after].items():
            if pattern.match(start):
                self._lines += (*self._held, line)  # the entry goes on, so the held lines were a part of it
                self._held = []
                self._bytes += size
                self._after = after
                return []
        after = _first_line(start)
        is_in_error = self._after in _IN_ERROR
        if is_in_error and after is _After.TEXT and len(self._held) < HELD_LINES and not _OWN_ENTRY.match(start):
            # Plain text after an exception may be a further line of its message.
            self._held.append(line)
            self._bytes += size
            return []
        entries = self.flush()
        self._lines = [line]
        self._bytes = size
        self._after = after
        return entries


def shows_time(line: str) -> bool:
    """True if a line starts with something like a timestamp. It must then not inherit a neighbour's time."""
    start = _start(line)
    return bool(_UNREAD_TIME.match(start)) or (not start[:1].isspace() and starts_with_timestamp(start))


def from_logged_line(text: str) -> str:
    """The line that the program has logged, if the text is an entry of .NET's console logger; else the text itself.

    .NET prints a line with the level and the category, and perhaps a line of scopes (`=> ...`), above the logged line.
    """
    first, newline, rest = text.partition("\n")
    if not newline or not first.endswith("]") or not _DOTNET.search(_start(first)):
        return text
    lines = (split_prefix(line)[0].strip() for line in rest.split("\n", 2)[:2])
    return next((line for line in lines if not line.startswith("=> ")), text)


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


def _split(first: list[str], undated: list[str], level_of: LevelOf) -> list[list[str]]:
    """Divide a dated line and the undated lines after it into entries, each a list of lines.

    Only a flat line can start a new entry: one of another Compose service, an unrelated Python traceback, or a crash.

    Args:
        first: the lines that begin the first entry; empty if there is no dated line. This list is extended.
        undated: the lines after them.
        level_of: derives the level of a text.
    """
    head = _start(first[0]) if first else ""
    entries = [first]
    if _RECORD.match(head) or ('{"' in head and first[0].endswith("}")):
        entries.append([])  # nothing continues a record
    service = _SERVICE.match(head)
    is_first_flat = True
    has_split = False  # after a split, further signs of a crash are taken as a part of the same crash
    previous = ""  # the start of the last line that was not blank
    for index, line in enumerate(undated):
        start = _start(line).rstrip()
        if start and not start[0].isspace():
            line_service = _SERVICE.match(start)
            if line_service and (service or not first):
                starts_entry = not service or line_service[0] != service[0]
                service = line_service
            elif _TRACEBACK.match(start) and previous:
                # A traceback stays in the entry if the line before it has announced it.
                starts_entry = not _CHAINED.match(previous) and not previous.startswith("Exception in thread")
            elif has_split:
                starts_entry = False
            elif _CRASH.match(start):
                starts_entry = True
            else:
                starts_entry = is_first_flat and _is_unlogged_error(entries[-1], undated[index:], level_of)
            if starts_entry:
                entries.append([])
                has_split = True
            is_first_flat = False
        entries[-1].append(line)
        if start:
            previous = start
    return entries


def _is_unlogged_error(entry: list[str], lines: list[str], level_of: LevelOf) -> bool:
    """True if the lines report an error that the entry before them has not announced."""
    if not entry or level_of(entry[0], {}) in ("warn", "error", "fatal"):
        return False
    if _LOGGED_STACK.match(_start(lines[0])):
        return any(line.endswith(", in <module>") for line in lines[1:2])  # it has reached the top of the program
    # The lines may continue an SQL statement. `level_of` must know that, because there only a stack gives a level.
    statement = "SELECT " if SQL.search(_start(entry[0])) else ""
    return level_of(statement + "\n".join(lines), {}) in ("error", "fatal")


def _without_blank_ends(lines: list[str]) -> list[str]:
    filled = [index for index, line in enumerate(lines) if line.strip()]
    return lines[filled[0] : filled[-1] + 1] if filled else []


def _start(line: str) -> str:
    """The part of a line that patterns are matched against."""
    return without_colours(line)[:_START_CHARACTERS].replace("\N{NO-BREAK SPACE}", " ")


def _first_line(start: str) -> _After:
    """The state after the first line of an entry without a time."""
    if start.rstrip().endswith("Traceback (most recent call last):"):
        return _After.PYTHON_FRAME
    if start.lstrip().startswith("{"):
        return _After.JSON
    if _DOTNET.match(start):
        return _After.DOTNET
    if _THROWN.match(start) or _UNCAUGHT.match(start):
        return _After.JAVA_ERROR
    is_logged = _SEVERE.search(start) or start.startswith(("Exception in ", "Exception ignored "))
    return _After.LOGGED if is_logged else _After.TEXT
