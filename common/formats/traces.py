"""Groups the lines of a log into entries, so that a stack trace or an SQL statement is one message.

In a dated log, the lines without a time continue the entry before them, whatever their language. A crash among them
becomes an entry of its own, with the same time. Lines that are records themselves, such as JSON, are never joined.

Without times, nothing marks the end of an entry, so a line continues it only if `_NEXT` has a transition for it. Blank
lines, and lines that may be part of a multi-line exception message, are held back until a later line decides.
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
        self._lines: list[str] = []
        self._held: list[str] = []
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
        size = (len(line) if line.isascii() else len(line.encode(errors="replace"))) + 1
        if self._bytes and self._bytes + size > self._entry_bytes:
            after, entries = self._after, self.flush()
            self._after = after
            return entries + self.add(line)
        if not line or line.isspace():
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
        """The entries that are waiting for further lines, because the input has ended or paused."""
        if not self._bytes:
            return []
        if self._lines and not self._held:
            entries = [LogEntry("\n".join(self._lines), self.time_ns)]
        else:
            groups = (
                _split(self._lines, self._held, self._level_of) if self.is_joining else [self._lines, *zip(self._held)]
            )
            texts = ("\n".join(_without_blank_ends(list(group))) for group in groups)
            entries = [LogEntry(text, self.time_ns) for text in texts if text]
        self._lines, self._held, self._bytes, self._flat, self._after = [], [], 0, 0, _After.JSON
        return entries

    def forget_time(self) -> None:
        """Give undated lines no time until the next dated line."""
        self.time_ns, self._record = None, ""

    def _add_text(self, line: str, size: int) -> list[LogEntry]:
        start = line[:_START_CHARACTERS] if line.isascii() and ESCAPE not in line else _start(line)
        takes_indented = self.is_joining or self._after is _After.DOTNET
        if takes_indented and start.startswith(("  ", "\t")) and self._lines and not self._lines[0][0].isspace():
            return self._add_undated(line, start, size)  # a time in an indented line is a value
        time_ns = self._timestamps.leading(start) if self._timestamps and start[:1] != "{" else None
        if time_ns is None:
            if ('"' in start or "=" in start or "[" in start) and _RECORD.match(start):
                self._record, entries, self.is_joining = line, self.flush(), False
                return [*entries, LogEntry(line)]
            if not ((":" in start or start[:1] in "[0123456789") and shows_time(start)):
                return self._add_undated(line, start, size)
        entries = self.flush()
        self._lines, self._bytes, self._after = [line], size, _After.LOGGED
        self.time_ns, self._record, self.is_joining = time_ns, "", self._timestamps is not None
        return entries

    def _add_undated(self, line: str, start: str, size: int) -> list[LogEntry]:
        if self._record and self._timestamps:
            self.time_ns = self._time_of_record(self._record) or self.time_ns
            self._record, self.is_joining = "", self.time_ns is not None
        entries = []
        if not self.is_joining:
            if self._timestamps or not _CRASH.match(start):
                return self._add_by_transition(line, start, size)
            entries, self.is_joining = self.flush(), True
        if _LEVELLED.match(start):
            entries += self.flush()
            self._lines, self._after, self.is_joining = [line], _After.LOGGED, self._timestamps is not None
        else:
            self._held.append(line)
            self._flat = 0 if start.startswith((" ", "\t", "#")) else self._flat + 1
        self._bytes += size
        if self._flat >= FLAT_LINES or (self._flat > HELD_LINES and self._bytes + 2 * size > ENTRY_BYTES):
            first_flat = [index for index, held in enumerate(self._held) if held.strip()][-self._flat]
            self._held, flat = self._held[:first_flat], self._held[first_flat:]
            entries += (*self.flush(), *(LogEntry(text, self.time_ns) for text in flat if text.strip()))
            self.is_joining = False
        return entries

    def _add_by_transition(self, line: str, start: str, size: int) -> list[LogEntry]:
        for pattern, after in _NEXT[self._after].items():
            if pattern.match(start):
                self._lines += (*self._held, line)
                self._held, self._bytes, self._after = [], self._bytes + size, after
                return []
        after = _first_line(start)
        is_in_error = self._after in _IN_ERROR
        if is_in_error and after is _After.TEXT and len(self._held) < HELD_LINES and not _OWN_ENTRY.match(start):
            self._held.append(line)
            self._bytes += size
            return []
        entries = self.flush()
        self._lines, self._bytes, self._after = [line], size, after
        return entries


def shows_time(line: str) -> bool:
    """True if a line starts with something like a timestamp. It must then not inherit a neighbour's time."""
    start = _start(line)
    return bool(_UNREAD_TIME.match(start)) or (not start[:1].isspace() and starts_with_timestamp(start))


def from_logged_line(text: str) -> str:
    """An entry from the line on that the program has logged. .NET prints a category, and perhaps scopes, above that."""
    first, newline, rest = text.partition("\n")
    if not newline or not first.endswith("]") or not _DOTNET.search(_start(first)):
        return text
    lines = (split_prefix(line)[0].strip() for line in rest.split("\n", 2)[:2])
    return next((line for line in lines if not line.startswith("=> ")), text)


def _continues_dotnet(first: str, line: str) -> bool:
    """True if an entry of .NET and an indented line have the same prefix, as of Compose or syslog, but for its time."""
    if not first.endswith("]") or line[0].isspace():
        return False
    (header, origin), (text, other) = split_prefix(_start(first)), split_prefix(_start(line))
    return bool(_DOTNET.match(header)) and text.startswith("  ") and origin | {"time": ""} == other | {"time": ""}


def _split(first: list[str], undated: list[str], level_of: LevelOf) -> list[list[str]]:
    """Divide a dated line, if there is one, and the undated lines after it into entries."""
    head = _start(first[0]) if first else ""
    is_record = _RECORD.match(head) or ('{"' in head and first[0].endswith("}"))
    groups, service = [first, []] if is_record else [first], _SERVICE.match(head)
    is_first_flat, is_in_crash, previous = True, False, ""
    for index, line in enumerate(undated):
        if (start := _start(line).rstrip()) and not start[0].isspace():
            if (other := _SERVICE.match(start)) and (service or not first):
                is_new, service = not service or other[0] != service[0], other
            elif _TRACEBACK.match(start) and previous:
                is_new = not _CHAINED.match(previous) and not previous.startswith("Exception in thread")
            else:
                is_new = not is_in_crash and bool(
                    _CRASH.match(start) or (is_first_flat and _is_unlogged_error(groups[-1], undated[index:], level_of))
                )
            if is_new:
                groups.append([])
            is_first_flat, is_in_crash = False, is_in_crash or is_new
        groups[-1].append(line)
        previous = start or previous
    return groups


def _is_unlogged_error(entry: list[str], lines: list[str], level_of: LevelOf) -> bool:
    """True if the lines report an error that the entry before them has not announced."""
    if not entry or level_of(entry[0], {}) in ("warn", "error", "fatal"):
        return False
    if _LOGGED_STACK.match(_start(lines[0])):
        return any(line.endswith(", in <module>") for line in lines[1:2])  # it has reached the top of the program
    statement = "SELECT " if SQL.search(_start(entry[0])) else ""  # in the rest of one, only a stack gives a level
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
