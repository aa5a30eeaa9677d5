"""Decides whether the bytes of a log are *unique*, meaning that no program would write them again at another moment.

The collector uses this to tell a copy of a log from a second run that prints the same text. Enough timestamps make a
log unique. A single time in a banner does not, nor do the few lines that two replicas print when they start in the same
second. Workers may still write unique bytes at the same moment: see `copy_detection.is_own_log`.
"""

import calendar
import math
import re
from contextlib import suppress
from weakref import WeakKeyDictionary

from .plain_or_compressed_reader import SAMPLE_BYTES, OpenFile

SEARCHED_BYTES = 65_536  # This much of a file's start is searched for times.
RECENT_S = 2 * 86_400  # a line's date is recent within this time of the last write, which allows for any zone
ENOUGH_TIMES = 8  # different times that make a log unique
ENOUGH_LINES = 50  # different lines with a time that do so, even if all have the same time

_LINE = re.compile(rb"[^\r\n]+")
_TIME = re.compile(rb"(?<!\d)(?:\d\d:\d\d:\d\d(?:[.,]\d+)?|(?:1[6-9]|2\d)\d{8}[.\d]*)")  # of the day, or since 1970
_FRACTION = rb"(?!0+(?!\d))\d{3,}"
_PRECISE_DATE = re.compile(rb"(\d{4})[-/](\d\d)[-/](\d\d)[T ]\d\d:\d\d:\d\d[.,]" + _FRACTION)
_PRECISE_EPOCH = re.compile(rb"(?<!\d)((?:1[6-9]|2\d)\d{8})\.?" + _FRACTION)
_unique_lengths = WeakKeyDictionary[OpenFile, tuple[list[int], float]]()  # with the version of the file


def is_unique(file: OpenFile, length: int) -> bool:
    """Check whether the first `length` bytes of a file have timestamps that no later run of a program would repeat."""
    # The length from which the file is unique is cached until its version (size and modification time) changes.
    version, unique_length = _unique_lengths.get(file, ([], math.inf))
    if version != file.version:
        unique_length = _unique_length(file)
        _unique_lengths[file] = file.version, unique_length
    return unique_length <= length or _ends_with_recent_time(file, length)


def has_distinctive_content(file: OpenFile) -> bool:
    """True if a file has a time or SAMPLE_BYTES of text, and is not mostly repeats."""
    start, first_bytes = file.first_sample()
    return bool(file.length() - start >= SAMPLE_BYTES or _TIME.search(first_bytes)) and not repeats_itself(file)


def repeats_itself(file: OpenFile) -> bool:
    """Check whether most of a file's first and last lines are repeats, as in a log that only ever says `ok`.

    Two such files can be equal by coincidence, so their content is not evidence that one is a copy.
    """
    start, first_bytes = file.first_sample()
    tail_start = max(start + len(first_bytes), file.length() - SAMPLE_BYTES)

    # The slices drop the lines that the edges of the two samples may have cut.
    lines = first_bytes.split(b"\n")[:-1] + file.read(tail_start, SAMPLE_BYTES).split(b"\n")[1:-1]
    file.free_decompressor()
    return 2 * len(set(lines)) < len(lines)


def _unique_length(file: OpenFile) -> float:
    """Return the length from which the start of a file is unique, or infinity if SEARCHED_BYTES are not enough.

    That length is the end of the first line up to which it has enough different timestamps or timestamped lines.
    """
    start = file.first_sample().start
    data = file.read(start, SEARCHED_BYTES)
    file.free_decompressor()

    times = set()
    precise_times = set()  # those with a date and milliseconds, of which two are enough
    timed_lines = set()
    for line_match in _LINE.finditer(data):
        line = line_match.group().replace(b"\0", b"")  # without its NULs, UTF-16 reads like ASCII
        time_match = _TIME.search(line)
        if not time_match:
            continue
        times.add(time_match.group())
        timed_lines.add(line)
        if _day_of_precise_time(line):
            precise_times.add(time_match.group())
        if len(precise_times) > 1 or len(times) >= ENOUGH_TIMES or len(timed_lines) >= ENOUGH_LINES:
            return start + line_match.end()
    return math.inf


def _ends_with_recent_time(file: OpenFile, length: int) -> bool:
    """Check whether the last line in the first `length` bytes has a precise timestamp near the file's last write.

    This makes a log unique that has only just begun. A banner may have a precise time too, but lines without one
    follow.
    """
    start = file.first_sample().start
    if not start < length <= start + SEARCHED_BYTES:
        return False
    text = file.read(start, length - start).replace(b"\0", b"")  # without its NULs, UTF-16 reads like ASCII
    _earlier_lines, _, last_line = text.rstrip().rpartition(b"\n")
    file.free_decompressor()

    # This is the line's date in seconds since 1970, or 0 unless it has a time with milliseconds or finer.
    day_s = _day_of_precise_time(last_line)
    if not day_s:  # 0 would look recent on a machine whose clock is not set, and starts in 1970
        return False
    return abs(day_s - file.mtime_ns / 10**9) <= RECENT_S


def _day_of_precise_time(line: bytes) -> int:
    """The date in seconds since 1970, if a line has one with a time in milliseconds or finer; else 0."""
    if date := _PRECISE_DATE.search(line):
        with suppress(ValueError):
            return calendar.timegm((*map(int, date.groups()), 0, 0, 0))
    return int(epoch[1]) if (epoch := _PRECISE_EPOCH.search(line)) else 0
