"""Reads the CSV and TSV files that log tools export, one line at a time.

The `csv` module cannot wait for the rest of a row, and one stray quote makes it swallow the rows that follow.
"""

import re
import time
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Self

from common.formats.timestamps import EARLIEST_NS, ZONE_NAMES, Timestamps, is_exact, says_more, starts_with_timestamp
from common.query.levels import NAMES, level_fields, level_of

TITLE_LINES = 10  # limit on the lines above the header
COLUMNS = 2_000  # limit on the cells of a row; the last one has the rest
ROW_CHARACTERS = 1_048_576  # a quote that is still open after these is an ordinary character
SEPARATORS = ",;\t|"
RARELY_QUOTED = "\t|"  # most writers of such files neither quote a cell nor escape its quotes

# The usual names of columns, as `_key` spells them, in the order of precedence.
_TEXTS = (
    *("message", "msg", "content", "line", "log", "logmessage", "renderedmessage", "rendereddescription"),
    *("textpayload", "jsonpayloadmessage", "body", "raw", "logentry", "text", "event", "description"),
)
_TIMES = (
    *("timestamp", "time", "datetime", "dateandtime", "date", "ts", "timegenerated", "timecreated", "eventtime"),
    *("logtime", "messagetime", "generatedat", "createdat", "created", "receivedat"),
)
_LEVELS = ("status", "leveldisplayname", "entrytype", "severitylevel", "detectedlevel", "type")
_NAME = re.compile(
    r"(?:[@_#$]*+[^\W\d][\w.@/()\[\]%#-]*+"
    r"(?: [\w./()\[\]%#-]++(?:(?:(?<=UTC)\+|(?<=GMT)\+|(?<=-\d\d):)[\d:]++[\])]?)?){0,4}|#)?"
)
_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,14}")
_CLOCK = re.compile(r"\d\d?:\d\d")
_TIME = re.compile(r"\d[-/.:]\d|\d{9}")
_THOUSANDS = re.compile(r"[-+$€£]?[0-9]{1,3},[0-9]{3}(?:\.[0-9]+)?")
_ZONE = re.compile(r"(?i:utc|gmt)(?:[+-][\d:]+)?|(?<=[\[(])(?:[A-Z]{1,4}T|MSK|[A-Z][a-z]+/[\w/-]+|[+-][\d:]+)(?=[\])])")
_QUOTED = r' *+"((?:[^"]++|"")*+)'


class Table:
    """Turns the lines below a header into objects with `message`, `@timestamp` and a member for each other column.

    Args:
        header: the line with the names of the columns.
        separator: one of SEPARATORS.
        timestamps: reads the times.
        named: the columns with the text and the time, if the user has named them.
    """

    def __init__(self, header: str, separator: str, timestamps: Timestamps, named: tuple[str, str]) -> None:
        self._header, self._separator, self._timestamps = header, separator, timestamps
        mark = re.escape(separator)
        self._cell = re.compile(rf'{_QUOTED}" *+(?={mark}|\Z)|([^{mark}]*+)')
        # An atomic group, because before Python 3.11.5 `(...)*+` keeps the characters of a repetition that fails.
        self._ends_in_quotes = re.compile(rf'(?>(?:(?:{_QUOTED}" *+|(?! *")[^{mark}]*+){mark})*){_QUOTED}\Z').match
        self._names = [name.strip() for name in self._cells(header.removeprefix("# "))]
        keys = list(map(_key, self._names))
        self._text, self._time = (
            self._names.index(name) if name and name in self._names else _column(keys, usual)
            for name, usual in zip(named, (_TEXTS, _TIMES), strict=True)
        )
        self._date = _column(keys, ("date", "day"))
        self._level = None if level_fields(tuple(self._names)) else _column(keys, _LEVELS)
        zone = None if self._time is None else _ZONE.search(self._names[self._time])
        self._zone = zone[0] if zone else ""  # as in "Time (CET)"
        self._zone_column = _column(keys, ZONE_NAMES)
        self._open: list[str] = []  # the lines of a row whose quoted cell has not ended
        self._characters = 0

    @classmethod
    def find(cls, lines: Sequence[str], timestamps: Timestamps, named: tuple[str, str]) -> tuple[int, Self] | None:
        """The index of the header among the first lines of a file, and its table; None for any other log."""
        for index, line in enumerate(lines[:TITLE_LINES]):
            if line.startswith("{") or timestamps.leading(line):
                break
            separator = max(SEPARATORS, key=line.count)
            if 0 < line.count(separator) < COLUMNS and len(line) < COLUMNS * 50:
                table = cls(line, separator, timestamps, named)
                rows = lines[index + 1 : index + 1 + TITLE_LINES]
                if (rows or not index) and table._is_header_of(rows):
                    return index, table
        return None

    def add(self, line: str) -> Iterator[dict[str, object]]:
        """Take a line without its line end, and yield the row that it completes."""
        if self._open and self._is_plain_row(line) and self._is_plain_row(self._open[0]):
            yield from self.end()  # its quote was an ordinary character
        is_open = self._ends_in_quotes(f'"{line}' if self._open else line)
        self._open.append(line)
        self._characters += len(line) + 1
        if is_open and self._characters < ROW_CHARACTERS:
            return
        row = "\n".join(self._open)
        if is_open or any("\n" in (cell[2] or "") for cell in self._matches(row) if len(self._open) > 1):
            yield from self.end()
        else:
            self._open, self._characters = [], 0
            yield from self._objects(row)

    def end(self) -> Iterator[dict[str, object]]:
        """Yield each line after a quote that was never closed as a row of its own."""
        lines, self._open, self._characters = self._open, [], 0
        for line in lines:
            yield from self._objects(line)

    def _is_header_of(self, lines: Sequence[str]) -> bool:
        """A header has only names, some of them usual ones, and a row with a time or a level in its column."""
        if not all(map(_NAME.fullmatch, self._names)):
            return False
        rows = [self._cells(line) for line in lines if line.strip(f" {self._separator}")]
        if self._text is not None and self._time is not None:
            if not rows or self._ends_in_quotes(lines[0]):
                return True  # the first time has not been read yet
            return any(_TIME.search(cell) for row in rows for cell in row[self._time :])
        if not rows or len(rows[0]) < len(self._names):
            return False
        if self._time is not None:
            return bool(_TIME.search(rows[0][self._time]))
        cells = (
            dict(zip(self._names, rows[0], strict=False)) if self._level is None else {"level": rows[0][self._level]}
        )
        return self._text is not None and bool(level_of("", cells))

    def _is_plain_row(self, line: str) -> bool:
        """True if a line is a row of its own, provided that quotes mean nothing in this file."""
        if self._separator not in RARELY_QUOTED:
            return False
        cells = line.split(self._separator, COLUMNS)
        if self._time is None:
            return len(cells) >= len(self._names) and bool(cells[0].strip())  # a stack frame starts with a tab
        if len(cells) <= max(self._time, self._text or 1):
            return False
        written = cells[self._time].strip(' "')
        return bool(_TIME.match(written)) or starts_with_timestamp(written)

    def _matches(self, row: str) -> Iterator[re.Match[str]]:
        position = 0
        for _ in range(COLUMNS):
            if position > len(row) or not (cell := self._cell.match(row, position)):
                return
            yield cell
            position = cell.end() + 1
        if rest := re.compile("(?s)(?:(?!)())?(.+)").match(row, position):  # the groups of an unquoted cell
            yield rest

    def _cells(self, row: str) -> list[str]:
        if '"' not in row:
            return row.split(self._separator, COLUMNS)
        return [cell[2] if cell[1] is None else cell[1].replace('""', '"') for cell in self._matches(row)]

    def _objects(self, row: str) -> Iterator[dict[str, object]]:
        """The object of a row; none for an empty row or a repeated header. One that does not fit is its own text."""
        cells, width = self._cells(row), len(self._names)
        if row == self._header or not any(map(str.strip, cells)):
            return
        if len(cells) < width == row.count(self._separator) + 1 and "\n" not in row and self._is_plain_row(row):
            cells = row.split(self._separator)  # quotes in two cells have looked like a pair
        if len(cells) == 1:
            yield {"message": row}
            return
        text_column, fits = self._text, len(cells) >= width and not any(map(str.strip, cells[width:]))
        is_shifted = not fits and len(cells) > width
        if len(cells) > width and text_column in (None, width - 1):  # unquoted separators, or Windows' unnamed text
            text_column = text_column or (width if self._text is None else 0)
            pairs = map(self._separator.join, pairwise(cells[: text_column + 1]))
            is_shifted = is_shifted and (any(map(_THOUSANDS.fullmatch, pairs)) or '\\"' in row)
            cells[text_column:] = [self._separator.join(cells[text_column:]).rstrip(self._separator)]
        values = {index: value for index, cell in enumerate(cells) if (value := cell.strip())}
        text = cells[text_column].strip(" ") if text_column is not None and values.pop(text_column, "") else row
        time_ns = self._pop_time(values)
        may_be_other_line = not fits and not time_ns and self._time is not None
        members: dict[str, object] = {"message": row if is_shifted or may_be_other_line else text}
        if time_ns:
            members["@timestamp"] = time_ns
        if self._level in values and len(level := values[self._level]) > 1 and level.lower() in NAMES:
            members["level"] = level
        for index, value in values.items():
            name = (self._names[index] if index < width else "") or f"column_{index + 1}"
            while name in members:
                name += f"_{index + 1}"
            members[name] = int(value) if _INTEGER.fullmatch(value) else value
        yield members

    def _pop_time(self, values: dict[int, str]) -> int | None:
        """The time of a row, which may take two columns, or None. Its cells are removed if it says all that they do."""
        if self._time not in values:
            return None
        columns = [self._time]
        if self._date in values and self._date != self._time and _CLOCK.match(values[self._time]):
            columns.insert(0, self._date)
        text = " ".join(values[column] for column in columns)
        zone = self._zone or ("" if self._zone_column is None else values.get(self._zone_column, ""))
        if zone and ":" in text and not is_exact(text):
            text += f" {zone if '/' in zone or ' ' in zone else zone.upper()}"
        time_ns = self._timestamps.of_value(text, EARLIEST_NS)
        if time_ns and not says_more(text) and time_ns <= time.time_ns():
            for column in columns:
                del values[column]
        return time_ns


def _key(name: str) -> str:
    """The name of a column without case, punctuation, or a remark such as `[UTC]`."""
    return re.sub(r"[\[(].*|[\W_]|utc$", "", name.lower())


def _column(keys: list[str], usual: Sequence[str]) -> int | None:
    return next((keys.index(name) for name in usual if name in keys), None)
