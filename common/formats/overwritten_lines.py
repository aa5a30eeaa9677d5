"""Finds the log lines that share a line of a file with a progress bar.

A progress bar redraws itself after a carriage return, and writes no line feed until it is done. So what the program
logs meanwhile follows a bare CR, or directly follows the bar's last character.
"""

from common.formats.ansi_colours import CODE, without_colours
from common.formats.level_words import ABBREVIATIONS, any_of
from common.formats.timestamps import MONTH, WEEKDAY, starts_with_timestamp
from common.text.lazy_regex import lazy_regex

START_CHARACTERS = 200  # of a line show whether it has its own time or level
SHORTEST_LINE = len("INFO x")  # The states of a spinner are shorter, and are not examined.

_LEVEL = f"(?:TRACE|DEBUG|INFO|NOTICE|WARNING|WARN|ERROR|SEVERE|CRITICAL|FATAL|PANIC|{any_of(ABBREVIATIONS)})"
_LEVEL_OR_RECORD = (
    rf'\[?{_LEVEL}[\[\]:\s]|\[(?i:{_LEVEL})\]|\{{ ?"[\w@.]++": ?|(?:time|ts)="?\d{{4}}-\d\d-|level=(?i:{_LEVEL})\b'
)
_CLOCK = r"\d\d:\d\d:\d\d"
_DATE_AND_CLOCK = (
    rf"[\[(]?(?:(?:19|20)\d\d[-/.]\d\d[-/.]\d\d[T ]|\d\d[-/.](?:\d\d|{MONTH})[-/.]20\d\d[ :]"
    rf"|(?:{WEEKDAY} )?(?=[A-Z]){MONTH} [ \d]\d |[IWEF]\d{{4}} |[DIWEF], \[[\d-]{{10}}T){_CLOCK}"
)
# A bar shows durations such as `[1:02:03<00:10]`, so after its start a time of day counts only before a level.
_CLOCK_AND_LEVEL = rf"\[?{_CLOCK}[\d.,]*+\]?[ |-]++\[?{_LEVEL}\b"
_OWN_START = lazy_regex(rf"{_LEVEL_OR_RECORD}|{_CLOCK_AND_LEVEL}|(?i:warning|error|fatal): |Traceback \(most")
# A bar's own text may have a date or a level too, as in "Counting ERROR lines", but only as a word or a value.
_NOT_IN_TEXT = r"(?<![A-Z_=:,\[(])(?<![\w=:,] )"
_AFTER_BAR = lazy_regex(
    rf"(?:{CODE.pattern}){{0,4}}(?:{_NOT_IN_TEXT}(?:{_DATE_AND_CLOCK}|{_LEVEL_OR_RECORD})"
    rf"|{_DATE_AND_CLOCK}.{{0,60}}?\b{_LEVEL}\b|{_CLOCK_AND_LEVEL}|Traceback \(most)"
)
_BARE_CR = lazy_regex(r"\r[^\r\n]")


def has_bare_cr(text: str) -> bool:
    """True if a carriage return in a text is not part of a line end."""
    return "\r" in text and bool(_BARE_CR.search(text))


def has_own_start(line: str) -> bool:
    """True if a line begins with a time, a level or a record, after any blanks and colours."""
    start = without_colours(line[:START_CHARACTERS]).lstrip()
    return bool(_OWN_START.match(start)) or starts_with_timestamp(start)


def split_overwritten(line: str) -> list[str]:
    """Split a line before each log line that follows a carriage return or a progress bar. The result is never empty.

    The states of a bar stay together. Blanks that only erase a bar are dropped, like any blank line.
    """
    if not has_bare_cr(line):
        return [line]
    first, *redrawn = line.split("\r")
    starts = [0]
    position = len(first) + 1
    for text in redrawn:
        if len(text) < SHORTEST_LINE:
            pass
        elif has_own_start(text):
            starts.append(position)
        elif logged := _AFTER_BAR.search(text):
            starts.append(position + logged.start())
        position += len(text) + 1
    if len(starts) == 1:
        return [line]
    pieces = (line[start:end].rstrip("\r") for start, end in zip(starts, [*starts[1:], len(line)], strict=True))
    return [piece for piece in pieces if without_colours(piece).strip()]
