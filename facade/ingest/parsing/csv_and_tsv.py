"""Reads logs that were exported as CSV or TSV, one line at a time, and turns each row into an object.

    Time,Level,Message                  (the header)
    2026-11-24T08:00:00Z,warn,slow  ->  {"message": "slow", "@timestamp": <nanoseconds>, "Level": "warn"}

The `csv` module is not used, because it cannot wait for the rest of a row, and one stray quote makes it swallow the
rows that follow.
"""

import re
import time
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from typing import Self

from common.formats.lines.time_layouts import LayoutTimestamps
from common.formats.timestamps import EARLIEST_NS, ZONE_NAMES, Timestamps, is_exact, says_more, starts_with_timestamp
from common.query.levels.log_levels import NAMES, level_fields, level_of

TITLE_LINES = 10  # limit on the lines above the header
COLUMNS = 2_000  # limit on the cells of a row; the last one has the rest
ROW_CHARACTERS = 1_048_576  # a quote that is still open after these is an ordinary character
SEPARATORS = ",;\t|"
RARELY_QUOTED = "\t|"  # most writers of such files neither quote a cell nor escape its quotes
NO_RECORD: dict[str, object] = {}  # stands for a row with the totals or the units of the columns

# The usual names of columns, as `_normalised_name` spells them, in the order of precedence.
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
_TOTALS = re.compile(  # the label of such a row, and any numbers after it
    r"(?i)(?:(?:grand |sub-?)?totals?|sum|summe|gesamt(?:summe|ergebnis)?|totale|totaal|total général|итого|合计|合計)"
    r"[ :]*+[\d\s.,:%$€£()+-]*+"
)
_UNIT = re.compile(r"(?:[\[(]?(?:[$€£¥%]|EUR|USD|[nµum]?s|min|h|[kKMG]i?B|bytes|k?[gm]|°[CF]|UTC)[\])]?)?")
_QUOTED = r' *+"((?:[^"]++|"")*+)'


class Table:
    """Turns the lines below a header into objects with `message`, `@timestamp` and a member for each other column.

    Args:
        header: the line with the names of the columns.
        separator: one of SEPARATORS.
        timestamps: reads the times.
        named: the columns with the text and the time, if the user has named them.

    Attributes:
        header: the latest one. A file gets another header when its program changes the columns.
        timestamps_of: if it is set, it chooses the reader of a row's time by its cells, which may name a service.
    """

    def __init__(self, header: str, separator: str, timestamps: Timestamps, named: tuple[str, str]) -> None:
        self._timestamps = timestamps
        self._named = named
        self.timestamps_of: Callable[[dict[str, str]], Timestamps] | None = None
        self._open_lines: list[str] = []  # the lines of a row whose quoted cell has not ended
        self._characters = 0  # the size of those lines
        self.set_header(header, separator)

    def set_header(self, header: str, separator: str = "") -> None:
        """Parse a header, and find the columns that hold the text, the time, the level and the time zone."""
        self.header = header
        self._separator = separator = separator or _separator_of(header)

        escaped_separator = re.escape(separator)
        # This matches one cell. Its content is group 1 if it is quoted, and otherwise group 2.
        self._cell = re.compile(rf'{_QUOTED}" *+(?={escaped_separator}|\Z)|([^{escaped_separator}]*+)')
        # This matches a line of complete cells, followed by a quoted cell that is not closed. It uses an atomic group,
        # because before Python 3.11.5 `(...)*+` keeps the characters of a repetition that fails.
        self._ends_in_quotes = re.compile(
            rf'(?>(?:(?:{_QUOTED}" *+|(?! *")[^{escaped_separator}]*+){escaped_separator})*){_QUOTED}\Z'
        ).match
        self._names = [name.strip() for name in self._cells(header.removeprefix("# "))]

        # The index of each column that has a meaning; None if there is no such column.
        keys = list(map(_normalised_name, self._names))
        text_name, time_name = self._named
        self._text = self._names.index(text_name) if self._has_column(text_name) else _find_column(keys, _TEXTS)
        self._time = self._names.index(time_name) if self._has_column(time_name) else _find_column(keys, _TIMES)
        self._date = _find_column(keys, ("date", "day"))
        # A column with a usual name for a level needs no help: its field is read as the level anyway.
        self._level_column = None if level_fields(tuple(self._names)) else _find_column(keys, _LEVELS)
        self._zone_column = _find_column(keys, ZONE_NAMES)

        zone = None if self._time is None else _ZONE.search(self._names[self._time])
        self._zone = zone[0] if zone else ""  # as in "Time (CET)"

    @classmethod
    def find(cls, lines: Sequence[str], timestamps: Timestamps, named: tuple[str, str]) -> tuple[int, Self] | None:
        """Look for a CSV header among the first lines of a file. Return its index and its table, or None."""
        for index, line in enumerate(lines[:TITLE_LINES]):
            # JSON or a dated line shows that the log itself has begun, so no header follows.
            if line.startswith("{") or timestamps.leading(line):
                break

            # Try the line as a header. Only the file's first line may be a header without any rows below it.
            separator = _separator_of(line)
            if not _has_size_of_header(line, separator):
                continue
            table = cls(line, separator, timestamps, named)
            rows_below = lines[index + 1 : index + 1 + TITLE_LINES]
            is_first_line = index == 0
            if (rows_below or is_first_line) and table._is_header_of(rows_below):
                return index, table
        return None

    @property
    def waiting_lines(self) -> int:
        """The number of lines of the row whose quoted cell is still open."""
        return len(self._open_lines)

    def add(self, line: str) -> Iterator[dict[str, object]]:
        """Take a line without its line end, and yield the rows that it completes.

        A row goes on in the next line while a quoted cell is open. If that quote turns out to be an ordinary character,
        each of the waiting lines is a row of its own.
        """
        # If this line and the first waiting one are both rows by themselves, the open quote was an ordinary character.
        if self._open_lines and self._is_plain_row(line) and self._is_plain_row(self._open_lines[0]):
            yield from self.end()
        # A line that continues a row begins inside quotes.
        is_open = self._ends_in_quotes(f'"{line}' if self._open_lines else line)
        self._open_lines.append(line)
        self._characters += len(line) + 1
        if is_open and self._characters < ROW_CHARACTERS:
            return

        # The row is complete, or too long. `end` gives up on the quote, and yields each waiting line as a row.
        row = "\n".join(self._open_lines)
        if is_open or (len(self._open_lines) > 1 and self._has_unquoted_line_break(row)):
            yield from self.end()
        else:
            self._open_lines = []
            self._characters = 0
            yield from self._objects(row)

    def end(self) -> Iterator[dict[str, object]]:
        """Yield each line after a quote that was never closed as a row of its own."""
        lines = self._open_lines
        self._open_lines = []
        self._characters = 0
        for line in lines:
            yield from self._objects(line)

    def _has_unquoted_line_break(self, row: str) -> bool:
        unquoted_cells = (cell[2] for cell in self._matches(row))
        return any(cell and "\n" in cell for cell in unquoted_cells)

    def _has_column(self, name: str) -> bool:
        """Check for a column that the user has named. "" means that none was named, even if a header cell is empty."""
        return bool(name) and name in self._names

    def _is_header_of(self, lines: Sequence[str]) -> bool:
        """Check whether this table's header line really is a header, judging by its cells and the `lines` below it.

        All its cells must look like names. It also needs a time column with something like a time below it, or else a
        text column and a level in the first row.
        """
        if not all(map(_NAME.fullmatch, self._names)):
            return False

        # Split the lines below it into cells, skipping the blank ones.
        rows = [self._cells(line) for line in lines if line.strip(f" {self._separator}")]
        if self._text is not None and self._time is not None:
            if not rows or self._ends_in_quotes(lines[0]):
                return True  # the first time has not been read yet
            # Unquoted separators in a text may have moved the time to a later cell.
            return any(self._is_time(cell) for row in rows for cell in row[self._time :])

        # With fewer of the usual names, the first row must be complete and confirm the header.
        if not rows or len(rows[0]) < len(self._names):
            return False
        first_row = rows[0]
        if self._time is not None:
            return self._is_time(first_row[self._time])
        if self._level_column is None:
            fields = dict(zip(self._names, first_row, strict=False))
        else:
            fields = {"level": first_row[self._level_column]}
        return self._text is not None and bool(level_of("", fields))

    def _is_new_header(self, row: str, cells: list[str]) -> bool:
        """Check whether a row, which has these cells by the present header, is a header that replaces it.

        A header is not stored, so a row of words such as `info,event,created` must not be taken for one. All its cells
        must be names, and as a row it must lack a time, or a level if the table has no times. It must also repeat two
        of the present names or, in a table with times, have the usual columns of a text and a time.
        """
        separator = self._separator
        if len(cells) == 1:  # The new header may have another separator.
            separator = _separator_of(row)
            cells = row.split(separator, COLUMNS)
        elif self._time is not None and self._time < len(cells) and cells[self._time][:1].isdigit():
            return False  # This settles most rows quickly.
        names = [cell.strip(' "') for cell in (cells[0].removeprefix("# "), *cells[1:])]
        if not all(map(_NAME.fullmatch, names)) or not _has_size_of_header(row, separator):
            return False

        keys = list(map(_normalised_name, names))
        repeats_names = len(set(filter(None, keys)) & set(map(_normalised_name, self._names))) > 1
        has_usual_names = all(_find_column(keys, usual) is not None for usual in (_TEXTS, _TIMES))
        if not repeats_names and not (has_usual_names and self._time is not None and all(names)):
            return False

        fields = dict(zip(self._names, names, strict=False))  # as they would be if this were a row
        if self._time is not None:
            return not self._timestamps.of_value(fields.get(self._names[self._time], ""), EARLIEST_NS)
        if self._level_column is not None:
            fields = {"level": fields.get(self._names[self._level_column], "")}
        return not level_of("", fields)

    def _is_time(self, cell: str) -> bool:
        has_layout = isinstance(self._timestamps, LayoutTimestamps) and self._timestamps.of_value(cell)
        return bool(has_layout or _TIME.search(cell))

    def _is_plain_row(self, line: str) -> bool:
        """Check whether a line looks like a complete row if its quotes are treated as ordinary characters.

        Files with tabs or `|` are often written without any quoting, so a stray quote there must not join the following
        rows. For commas and semicolons the result is always False. A row is complete if it has a time in the right
        column or, in a table without times, if it has all columns.
        """
        if self._separator not in RARELY_QUOTED:
            return False
        cells = line.split(self._separator, COLUMNS)
        if self._time is None:
            return len(cells) >= len(self._names) and bool(cells[0].strip())  # a stack frame starts with a tab

        # The line must reach the columns of the time and of the text, and have at least two cells.
        if len(cells) <= max(self._time, self._text or 1):
            return False
        written = cells[self._time].strip(' "')
        return bool(_TIME.match(written)) or starts_with_timestamp(written)

    def _matches(self, row: str) -> Iterator[re.Match[str]]:
        """A match of `_cell` for each cell of a row. After COLUMNS cells, one last match has all the rest."""
        position = 0
        for _ in range(COLUMNS):
            if position > len(row) or not (cell := self._cell.match(row, position)):
                return
            yield cell
            position = cell.end() + 1

        # Like a match of an unquoted cell, this has its text in group 2. Group 1 can never match.
        if rest := re.compile("(?s)(?:(?!)())?(.+)").match(row, position):
            yield rest

    def _cells(self, row: str) -> list[str]:
        if '"' not in row:
            return row.split(self._separator, COLUMNS)
        return [cell[2] if cell[1] is None else cell[1].replace('""', '"') for cell in self._matches(row)]

    def _objects(self, row: str) -> Iterator[dict[str, object]]:
        """Yield the object for one row, or nothing for an empty row or a repeated header.

        The object has `message`, perhaps `@timestamp` and `level`, and a member for each other cell. If the cells may
        not line up with their columns, the whole row becomes the message, so that nothing is lost.
        """
        row = row.removeprefix("\ufeff")  # Each of several concatenated exports may have a byte order mark.
        cells = self._cells(row)
        if row == self.header or not any(map(str.strip, cells)):
            return
        if self._is_new_header(row, cells):
            self.set_header(row)
            return

        if self._has_totals_or_units(cells):
            yield NO_RECORD
            return

        # Correct a row that has too few cells, but the right number of separators.
        width = len(self._names)
        if len(cells) < width == row.count(self._separator) + 1 and "\n" not in row and self._is_plain_row(row):
            cells = row.split(self._separator)  # quotes in two cells have looked like a pair
        if len(cells) == 1:
            yield {"message": row}
            return

        # Decide whether the cells line up with the header.
        text_column = self._text
        has_surplus = any(map(str.strip, cells[width:]))  # blank cells beyond the header do no harm
        fits = len(cells) >= width and not has_surplus
        is_shifted = has_surplus  # a separator inside a value may have moved the later cells to the right
        if len(cells) > width and text_column in (None, width - 1):
            # Treat the surplus cells as one text. Either the last column is the text and has unquoted separators, or
            # the text is a column that Windows exports without a name. The cells count as shifted only if one before
            # that text looks like a split number such as 1,200, or if the row has an escaped quote.
            text_column = width if text_column is None else text_column
            neighbours = map(self._separator.join, pairwise(cells[: text_column + 1]))
            is_shifted = has_surplus and (any(map(_THOUSANDS.fullmatch, neighbours)) or '\\"' in row)
            cells[text_column:] = [self._separator.join(cells[text_column:]).rstrip(self._separator)]

        # Take out the text and the time. `values` then has the other non-empty cells, by column.
        values = {column: value for column, cell in enumerate(cells) if (value := cell.strip())}
        text = row
        if text_column in values:
            del values[text_column]
            text = cells[text_column].strip(" ")
        time_ns = self._pop_time(values)
        may_not_be_row = not fits and not time_ns and self._time is not None  # such as a line of a stack trace
        members: dict[str, object] = {"message": row if is_shifted or may_not_be_row else text}
        if time_ns:
            members["@timestamp"] = time_ns

        self._add_cells(members, values)
        yield members

    def _has_totals_or_units(self, cells: list[str]) -> bool:
        """Check for a row such as `Total,,,1200` or `,,,ms`, which has no time although its table has times."""
        if self._time is None or (self._time < len(cells) and self._is_time(cells[self._time])):
            return False
        has_text = self._text is not None and self._text < len(cells) and cells[self._text].strip()
        has_only_units = not has_text and all(_UNIT.fullmatch(cell.strip()) for cell in cells)
        return has_only_units or bool(_TOTALS.fullmatch(" ".join(cells).strip()))

    def _add_cells(self, members: dict[str, object], cells_by_column: dict[int, str]) -> None:
        """Add the cells of a CSV row to the record's `members`, in place, under the names of their columns.

        With the header `Time,Message,Port`, `{2: "80"}` adds `{"Port": 80}`.
        """
        # The level's column may have an unusual name, so a known level name (one of NAMES) is also stored as `level`.
        level = "" if self._level_column is None else cells_by_column.get(self._level_column, "")
        # NAMES also has single letters, such as `e` for error, which do not count here.
        if len(level) > 1 and level.lower() in NAMES:
            members["level"] = level

        # Columns are numbered from 1. Column 3 is called `column_3` if the header has no name for it, and gets the
        # suffix `_3` if its name is already taken.
        header_width = len(self._names)
        for column, cell in cells_by_column.items():
            name = self._names[column] if column < header_width else ""
            name = name or f"column_{column + 1}"
            while name in members:
                name += f"_{column + 1}"
            members[name] = int(cell) if _INTEGER.fullmatch(cell) else cell

    def _pop_time(self, values: dict[int, str]) -> int | None:
        """Parse the time of a row, and return it in nanoseconds since 1970, or None. `values` has the cells by column.

        The date and the time zone may be in separate columns. The cells of the date and the time are removed from
        `values`, unless they hold more than the time, or it is in the future.
        """
        if self._time not in values:
            return None
        columns = [self._time]
        if self._date in values and self._date != self._time and _CLOCK.match(values[self._time]):
            columns.insert(0, self._date)  # the column of the time has only the time of day
        written = " ".join(values[column] for column in columns)

        # Append the zone from the header or from its own column, unless the time states one or has no time of day.
        zone = self._zone
        if not zone and self._zone_column is not None:
            zone = values.get(self._zone_column, "")
        if zone and ":" in written and not is_exact(written):
            is_abbreviation = "/" not in zone and " " not in zone
            written += f" {zone.upper() if is_abbreviation else zone}"

        # Parse the time, by the rules of the row's service if there are any.
        timestamps = self._timestamps
        if self.timestamps_of:
            timestamps = self.timestamps_of({name: values.get(column, "") for column, name in enumerate(self._names)})
        time_ns = timestamps.of_value(written, EARLIEST_NS)
        if time_ns and not says_more(written) and time_ns <= time.time_ns():
            for column in columns:
                del values[column]
        return time_ns


def _separator_of(header: str) -> str:
    return max(SEPARATORS, key=header.count)


def _has_size_of_header(line: str, separator: str) -> bool:
    """A header has at least two columns, and short names."""
    return 0 < line.count(separator) < COLUMNS and len(line) < COLUMNS * 50


def _normalised_name(name: str) -> str:
    """Reduce a column's name for comparing: `Event Time [UTC]` and `event_time_utc` both give `eventtime`."""
    return re.sub(r"[\[(].*|[\W_]|utc$", "", name.lower())


def _find_column(column_names: list[str], preferred_names: Sequence[str]) -> int | None:
    """Return the index of the column named by the first of `preferred_names` that exists, or None."""
    return next((column_names.index(name) for name in preferred_names if name in column_names), None)
