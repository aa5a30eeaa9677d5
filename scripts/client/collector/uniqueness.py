"""Says whether the bytes of a log are unique, so that no two programs would write them independently.

The times of its lines make them so. A time in a banner does not, nor do the few lines that two replicas print when they
start in the same second.
"""

import math
import re
from weakref import WeakKeyDictionary

from .content import SAMPLE_BYTES, OpenFile

SEARCHED_BYTES = 65_536  # of a file's start
ENOUGH_TIMES = 8  # different ones
ENOUGH_LINES = 50  # different ones with a time, which may all be the same

_LINE = re.compile(rb"[^\r\n]+")
_TIME = re.compile(rb"\d\d:\d\d:\d\d(?:[.,]\d+)?|(?<!\d)1[6-9]\d{8}[.\d]*")  # of the day, or since 1970
_FRACTION = re.compile(rb"(?:\d\d:\d\d:\d\d[.,]|\d{10}\.?)(?!0+$)\d{3,}")
_WORD = re.compile(rb"[a-z]{2}[:,]? ")  # a time after a word is something that the line talks about
_MONTH_OR_DAY = re.compile(rb"\b[A-Z][a-z]{2},? ")
_unique_lengths = WeakKeyDictionary[OpenFile, tuple[list[int], float]]()  # with the version of the file


def is_unique(file: OpenFile, length: int) -> bool:
    """True if the first `length` bytes of a file are unique."""
    version, unique_length = _unique_lengths.get(file, ([], math.inf))
    if version != file.version:
        unique_length = _unique_length(file)
        _unique_lengths[file] = file.version, unique_length
    return unique_length <= length


def is_remarkable(file: OpenFile) -> bool:
    """True if a file has more to it than `done`: a time, or a sample's worth of different lines."""
    start, head = file.head()
    return bool(file.length() - start >= SAMPLE_BYTES or _TIME.search(head)) and not repeats_itself(file)


def repeats_itself(file: OpenFile) -> bool:
    """True if most of its first and last lines are repeats, as in a log of `ok`."""
    start, head = file.head()
    tail_start = max(start + len(head), file.length() - SAMPLE_BYTES)
    lines = head.split(b"\n")[:-1] + file.read(tail_start, SAMPLE_BYTES).split(b"\n")[1:-1]
    file.release()
    return 2 * len(set(lines)) < len(lines)


def _unique_length(file: OpenFile) -> float:
    """The end of the first line whose own time has a fraction of a second, or with which there are enough times."""
    start = file.head()[0]
    data = file.read(start, SEARCHED_BYTES)
    file.release()
    times, timed_lines = set(), set()
    for match in _LINE.finditer(data):
        line = match[0].replace(b"\0", b"")  # UTF-16
        if time := _TIME.search(line):
            times.add(time[0])
            timed_lines.add(line)
            is_own = not _WORD.search(_MONTH_OR_DAY.sub(b"", line[: time.start()]))
            is_precise = is_own and _FRACTION.fullmatch(time[0])
            if is_precise or len(times) >= ENOUGH_TIMES or len(timed_lines) >= ENOUGH_LINES:
                return start + match.end()
    return math.inf
