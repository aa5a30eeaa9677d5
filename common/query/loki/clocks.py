"""Spells the time of a record as its line has it, so that the line need not store it.

Storing it would take a sixth of the disk, because it differs in each line.
"""

import functools
import re
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

ISO, SPACED, EPOCH, DIGITS = STYLES = ("iso", "spaced", "epoch", "digits")
MOST_DIGITS = 6
TICK_NS = 244  # the time in an id is rounded down by up to this

_ISO = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}([T ])[0-9]{2}:[0-9]{2}:[0-9]{2}[.,0-9]*+(Z|[-+][01][0-9]:?[0-5][0-9]|)")
_NUMBER = re.compile(r"[0-9]{10}(\.?)[0-9]*+")
_ENCODED = re.compile(rf"({'|'.join(STYLES)}) ([036])(\+?) ?(Z|[-+][01][0-9]:?[0-5][0-9]|)")
_IN_ISO = re.compile(r"[-+0-9t]*\.?[0-9]*(z|[-+][0-9]*)?")  # between colons, blanks and commas
_IN_NUMBER = re.compile(r"[0-9]*\.?[0-9]*")


class Clock(NamedTuple):
    """How a line spells the time of its record.

    Attributes:
        style: ISO is `2026-11-24T08:00:00.123`, and SPACED has a blank for the T. EPOCH is `1795507200.123`, and
            DIGITS the same without the point.
        digits: of the fraction, as far as the record's time gives them: 0, 3 or 6.
        has_rest: further characters follow, which are in the remainder.
        zone: what follows last, such as `Z` or `+01:00`.
    """

    style: str
    digits: int
    has_rest: bool
    zone: str

    def __str__(self) -> str:
        return f"{self.style} {self.digits}{'+' if self.has_rest else ''} {self.zone}".rstrip()

    @classmethod
    def parse(cls, text: str) -> "Clock":
        """The inverse of `str`; raises ValueError."""
        if not (parts := _ENCODED.fullmatch(text)):
            raise ValueError("not a clock")
        return cls(parts[1], int(parts[2]), bool(parts[3]), parts[4])

    @property
    def offset_s(self) -> int:
        return _offset_s(self.zone)

    def spelled(self, time_ns: int, rest: str) -> str:
        """The value in the line, given the time in the record's id."""
        return _start(self.style, self.zone, time_ns)[: _length(self.style, self.digits)] + rest + self.zone

    def rest_of(self, value: str, time_ns: int) -> str | None:
        """The rest with which this clock spells a value; None if `find` would not give this clock."""
        start, length = _start(self.style, self.zone, time_ns), _length(self.style, self.digits)
        rest = value[length : len(value) - len(self.zone)]
        is_spelled = value == start[:length] + rest + self.zone and bool(rest) == self.has_rest
        return (
            rest
            if is_spelled and (not rest or (self.digits == MOST_DIGITS and rest.isascii() and rest.isdigit()))
            else None
        )

    def may_contain(self, word: str) -> bool:
        """False if this clock can never produce a word, which is given in lower case."""
        if self.style in (EPOCH, DIGITS):
            return bool(_IN_NUMBER.fullmatch(word))
        has_long_numbers = self.has_rest or self.digits == MOST_DIGITS
        return may_be_in_time(word) and (has_long_numbers or not re.search("[0-9]{5}", word))


def find(value: str, time_ns: int) -> tuple[Clock, str] | None:
    """The clock and the rest that spell a value, given the time in an id; None if it is not that time."""
    if iso := _ISO.fullmatch(value):
        style, zone = ISO if iso[1] == "T" else SPACED, iso[2]
    elif number := _NUMBER.fullmatch(value):
        style, zone = EPOCH if number[1] else DIGITS, ""
    else:
        return None
    start = _start(style, zone, time_ns)
    for digits in (MOST_DIGITS, 3, 0):
        length = _length(style, digits)
        if value.startswith(start[:length]):
            rest = value[length : len(value) - len(zone)]
            return Clock(style, digits, bool(rest), zone), rest
    return None


def may_be_in_time(word: str) -> bool:
    """False if no clock can produce a word. It is given in lower case, and has no colon, blank or comma."""
    return bool(_IN_ISO.fullmatch(word))


def _start(style: str, zone: str, time_ns: int) -> str:
    """The time with six digits of its fraction. Rounding up restores a time that had whole microseconds."""
    time_ms, within_ns = divmod(time_ns, 1_000_000)
    seconds, milliseconds = divmod(time_ms, 1_000)
    microseconds = 1_000 * milliseconds + min((within_ns + TICK_NS) // 1_000, 999)
    return f"{_whole_seconds(style, zone, seconds)}{microseconds:06}"


@functools.lru_cache(maxsize=1_024)
def _whole_seconds(style: str, zone: str, seconds: int) -> str:
    if style in (EPOCH, DIGITS):
        return f"{seconds:010}." if style == EPOCH else f"{seconds:010}"
    moment = datetime.fromtimestamp(0, UTC) + timedelta(seconds=seconds + _offset_s(zone))
    return moment.strftime("%Y-%m-%dT%H:%M:%S." if style == ISO else "%Y-%m-%d %H:%M:%S.")


@functools.cache
def _length(style: str, digits: int) -> int:
    seconds = len("2026-11-24T08:00:00" if style in (ISO, SPACED) else "1795507200")
    has_point = digits > 0 and style != DIGITS
    return seconds + has_point + digits


def _offset_s(zone: str) -> int:
    if zone in ("", "Z"):
        return 0
    seconds = 3_600 * int(zone[1:3]) + 60 * int(zone[-2:])
    return -seconds if zone[0] == "-" else seconds
