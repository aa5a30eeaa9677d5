"""Groups the lines of a log into entries, so that a stack trace stays with the line that logged it.

A line continues the current entry if `_NEXT` has a transition for it. Blank lines, and lines that may be part of a
multi-line exception message, are held back until a later line decides.
"""

import enum
import re
from collections.abc import Iterator
from typing import NamedTuple

from common.lines.timestamps import Timestamps

HELD_LINES = 50  # limit on the lines that are held back
ENTRY_CHARACTERS = 262_144  # an endless trace is split at this length, so that it takes bounded memory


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


_COLOUR = re.compile(r"\x1b\[[\d;]*m")
_TRACEBACK = re.compile(r"(?:\s*\+ Exception Group )?(?:Traceback|Stack) \(most recent call last\):")
_CHAINED = re.compile("During handling of the above exception|The above exception was the direct cause")
_RAISED = re.compile(r"(?!(?:DEBUG|INFO|WARNING|ERROR|CRITICAL):)[^\W\d][\w.<>]*(?::|\s*$)")
_DETAIL = re.compile(r"\s|\[SQL: |\[parameters: |\(Background on this error|DETAIL: |HINT: ")
_GROUP_END = re.compile(r"    \+-{36}")
_THROWN = re.compile(r"(?:[\w$]+\.)+[\w$]*(?:Exception|Error|Throwable|Failure)[\w$]*(?::|\s*$)")
_UNCAUGHT = re.compile('Exception in thread "')
_FRAME = re.compile(r"\s+at (?:\S+\(|.*(?:\)|:\d+)\s*$)|at [\w$./<>]+\(|\s*\.\.\. \d+ (?:more|common frames)")
_CAUSE = re.compile(r"\s*(?:Caused by|Suppressed|Wrapped by): ")
_INDENTED = re.compile(r"\s")
_SEVERE = re.compile(r"\b(?:WARN|WARNING|ERROR|SEVERE|CRITICAL|FATAL)\b|^Exception (?:in|ignored) ")
_OWN_ENTRY = re.compile(r"\[?\d+[-/.:]\d|.{0,40}\b(?:DEBUG|INFO)\b")

_NEXT: dict[_After, dict[re.Pattern[str], _After]] = {
    _After.JSON: {},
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
_START_CHARACTERS = 300  # of a line are matched, which bounds the time that a pattern takes


class EntryJoiner:
    """Takes lines one at a time, and yields the entries that are complete. Blank lines between entries are dropped."""

    def __init__(self, timestamps: Timestamps) -> None:
        self._timestamps = timestamps
        self._after = _After.JSON
        self._lines: list[str] = []
        self._characters = 0
        self._time_ns: int | None = None
        self._held: list[str] = []

    def add(self, line: str) -> Iterator[LogEntry]:
        """Take a line without its line end."""
        if not line.strip():
            if self._lines and len(self._held) < HELD_LINES:
                self._held.append(line)
            return
        start = _COLOUR.sub("", line[:_START_CHARACTERS]).replace("\N{NO-BREAK SPACE}", " ")
        time_ns = None if start.startswith("{") else self._timestamps.leading(start)
        if time_ns is None and self._characters < ENTRY_CHARACTERS:
            for pattern, after in _NEXT[self._after].items():
                if pattern.match(start):
                    self._join(*self._held, line)
                    self._after = after
                    return
        after = _first_line(start, has_time=time_ns is not None)
        if self._after in (_After.PYTHON_ERROR, _After.JAVA_ERROR):
            if after is _After.TEXT and len(self._held) < HELD_LINES and not _OWN_ENTRY.match(start):
                self._held.append(line)
                return
            if time_ns and self._time_ns:  # every entry of this log has a time, so the held lines are not entries
                self._join(*self._held)
        if after in (_After.PYTHON_FRAME, _After.JAVA_ERROR):
            time_ns = time_ns or self._time_ns  # a crash stays next to the last line before it
        yield from self.flush()
        self._lines, self._characters, self._time_ns, self._after = [line], len(line), time_ns, after

    def flush(self) -> Iterator[LogEntry]:
        """Yield what is waiting for further lines, because the input has ended or paused."""
        if self._lines:
            yield LogEntry("\n".join(self._lines).rstrip("\n"), self._time_ns)
        if self._held:
            yield from map(LogEntry, filter(str.strip, self._held))
        self._lines, self._time_ns, self._held, self._after = [], None, [], _After.JSON

    def _join(self, *lines: str) -> None:
        self._lines += lines
        self._characters += sum(map(len, lines)) + len(lines)
        self._held = []


def _first_line(start: str, *, has_time: bool) -> _After:
    """The state after the first line of an entry."""
    if start.rstrip().endswith("Traceback (most recent call last):"):
        return _After.PYTHON_FRAME
    if has_time:
        return _After.LOGGED
    if start.lstrip().startswith("{"):
        return _After.JSON
    if _THROWN.match(start) or _UNCAUGHT.match(start):
        return _After.JAVA_ERROR
    return _After.LOGGED if _SEVERE.search(start) else _After.TEXT
