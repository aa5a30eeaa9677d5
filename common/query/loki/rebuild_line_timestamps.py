"""Reproduces the timestamp inside a line that was pushed through Loki's API, so that it need not be stored.

That timestamp usually equals the time in the record's id. Storing it again would take a sixth of the disk, because it
differs in each line. So only its notation is stored, as a `Clock`. Any final digits that the id cannot reproduce are
stored separately, and are called the *rest*.
"""

import functools
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from operator import add
from typing import NamedTuple

ISO, SPACED, EPOCH, DIGITS = STYLES = ("iso", "spaced", "epoch", "digits")
MOST_DIGITS = 6
TICKS = 4_096  # An id divides each millisecond into this many ticks.
TICK_NS = 244  # The time in an id is rounded down by up to one tick.

_EPOCH = datetime.fromtimestamp(0, UTC).replace(tzinfo=None)
_SECONDS = [f":{second:02}." for second in range(60)]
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
        """Return the timestamp as the line had it, given the time in the record's id and the stored rest."""
        return _format_time(self.style, self.zone, time_ns)[: _length(self.style, self.digits)] + rest + self.zone

    def rest_of(self, value: str, time_ns: int) -> str | None:
        """Return the final digits of the timestamp `value` that this clock cannot reproduce from `time_ns`.

        A clock is a notation of a record's time with up to six decimals. With six, the *rest* of "08:00:00.123000789Z"
        is "789". This is a shortcut for `find`, and returns None unless `find` would certainly choose this same clock.
        """
        # The value must consist of the time as this clock spells it, any rest, and the zone.
        start = _format_time(self.style, self.zone, time_ns)
        length = _length(self.style, self.digits)
        rest = value[length : len(value) - len(self.zone)]
        if value != start[:length] + rest + self.zone or bool(rest) != self.has_rest:
            return None
        # After fewer than MOST_DIGITS, a rest may mean that a longer clock fits, which only `find` can tell.
        if rest and not (self.digits == MOST_DIGITS and rest.isascii() and rest.isdigit()):
            return None
        return rest

    def may_contain(self, word: str) -> bool:
        """False if this clock can never produce a word, which is given in lower case."""
        if self.style in (EPOCH, DIGITS):
            return bool(_IN_NUMBER.fullmatch(word))
        has_long_numbers = self.has_rest or self.digits == MOST_DIGITS
        return may_be_in_time(word) and (has_long_numbers or not re.search("[0-9]{5}", word))


def find(value: str, time_ns: int) -> tuple[Clock, str] | None:
    """Find the most precise clock that reproduces the timestamp `value` from `time_ns`, the time in a record's id.

    Returns: the clock and the rest of `value` that it cannot reproduce, or None if `value` is not that time.
    """
    style, zone = _style_and_zone(value)
    if not style:
        return None
    start = _format_time(style, zone, time_ns)
    for digits in (MOST_DIGITS, 3, 0):
        length = _length(style, digits)
        if value.startswith(start[:length]):
            rest = value[length : len(value) - len(zone)]
            return Clock(style, digits, bool(rest), zone), rest
    return None


def find_alike(values: Sequence[str], times_ns: Sequence[int]) -> tuple[list[Clock | None], Sequence[str]]:
    """Find the notation (*clock*) that reproduces each timestamp in `values` from its record's time, like `find`.

    The values must differ only in their digits before the zone. The result has the clock of each value, and its *rest*,
    the final digits that the clock cannot reproduce. A value that is not its record's time has None, and is its own
    rest.
    """
    style, zone = _style_and_zone(values[0])  # They are the same for all values, and so is the length.
    if not style:
        return [None] * len(values), values
    zone_start = len(values[0]) - len(zone)
    # The more digits a clock spells, the less must be stored. So each value gets the longest one that agrees with it.
    precisions = [digits for digits in (MOST_DIGITS, 3, 0) if _length(style, digits) <= zone_start]
    spelled_times = _format_times(style, zone, times_ns, precisions[0])
    clocks: list[Clock | None] = [None] * len(values)
    rests = list(values)
    unresolved_rows: Sequence[int] = range(len(values))
    for digits in precisions:
        length = _length(style, digits)
        clock = Clock(style, digits, has_rest=length < zone_start, zone=zone)
        if len(unresolved_rows) == len(values) and all(map(str.startswith, values, spelled_times)):
            # In the usual case, all values agree with the first clock, and the loop below is not needed.
            rests = [value[length:zone_start] for value in values] if clock.has_rest else [""] * len(values)
            return [clock] * len(values), rests
        disagreeing_rows = []
        for row in unresolved_rows:
            if values[row].startswith(spelled_times[row][:length]):
                clocks[row] = clock
                rests[row] = values[row][length:zone_start]
            else:
                disagreeing_rows.append(row)
        unresolved_rows = disagreeing_rows
    return clocks, rests


def may_be_in_time(word: str) -> bool:
    """False if no clock can produce a word. It is given in lower case, and has no colon, blank or comma."""
    return bool(_IN_ISO.fullmatch(word))


def _style_and_zone(value: str) -> tuple[str, str]:
    """The style and the zone in which a value spells a time. Both are "" for a value that is not a time."""
    if iso := _ISO.fullmatch(value):
        separator, zone = iso.groups()
        return (ISO if separator == "T" else SPACED), zone
    if number := _NUMBER.fullmatch(value):
        point = number[1]
        return (EPOCH if point else DIGITS), ""
    return "", ""


def _format_time(style: str, zone: str, time_ns: int) -> str:
    """Format a time with six decimals, at the precision that the id of a record keeps.

    With the style ISO and the zone "+01:00", a time shortly after 08:00 UTC gives "2026-11-24T09:00:00.123456". The
    zone shifts the time, but is not appended.
    """
    seconds, ns = divmod(time_ns, 1_000_000_000)
    digits_by_ms, digits_by_tick = _decimal_tables()  # decimals 1 to 3, and 4 to 6
    tick = ns % 1_000_000 * TICKS // 1_000_000  # An id divides each millisecond into TICKS ticks.
    return f"{_format_whole_seconds(style, zone, seconds)}{digits_by_ms[ns // 1_000_000]}{digits_by_tick[tick]}"


def _format_times(style: str, zone: str, times_ns: Sequence[int], decimals: int) -> list[str]:
    """Format many times like `_format_time`, but faster, and with 0, 3 or 6 decimals.

    With the style ISO and 3 decimals, a result looks like "2026-11-24T08:00:00.123". The zone is not appended.
    """
    # Format the part before the decimals, such as "2026-11-24T08:00:00.", only once for each distinct second.
    seconds = [time_ns // 1_000_000_000 for time_ns in times_ns]
    prefix_by_second = {second: _format_whole_seconds(style, zone, second) for second in set(seconds)}
    prefixes = map(prefix_by_second.__getitem__, seconds)
    if not decimals:
        return [prefix.removesuffix(".") for prefix in prefixes]

    digits_by_ms, digits_by_tick = _decimal_tables()  # decimals 1 to 3, and 4 to 6
    if decimals < MOST_DIGITS:
        return list(map(add, prefixes, [digits_by_ms[time_ns // 1_000_000 % 1_000] for time_ns in times_ns]))
    fractions_ns = [time_ns % 1_000_000_000 for time_ns in times_ns]
    return [
        f"{prefix}{digits_by_ms[ns // 1_000_000]}{digits_by_tick[ns % 1_000_000 * TICKS // 1_000_000]}"
        for prefix, ns in zip(prefixes, fractions_ns, strict=True)
    ]


@functools.cache
def _decimal_tables() -> tuple[list[str], list[str]]:
    """Return two lookup tables of three digits each: decimals 1 to 3 by millisecond, and decimals 4 to 6 by tick.

    An id rounds its time down to a tick, so 1,000 ns become tick 4, which begins at 977 ns. Adding the length of a tick
    (TICK_NS) restores the logged "001". Only the last tick would reach 1,000 that way, so it is capped.
    """
    digits = [f"{number:03}" for number in range(1_000)]
    ticks_ns = (-(-tick * 1_000_000 // TICKS) for tick in range(TICKS))  # rounded up
    return digits, [digits[min((tick_ns + TICK_NS) // 1_000, 999)] for tick_ns in ticks_ns]


def _format_whole_seconds(style: str, zone: str, seconds: int) -> str:
    """Return the part of a timestamp before its decimals, such as "2026-11-24T08:00:00.". DIGITS has no dot."""
    if style in (EPOCH, DIGITS):
        return f"{seconds:010}." if style == EPOCH else f"{seconds:010}"
    return _whole_minutes(style, zone, seconds // 60) + _SECONDS[seconds % 60]


@functools.lru_cache(maxsize=1_024)
def _whole_minutes(style: str, zone: str, minutes: int) -> str:
    moment = _EPOCH + timedelta(0, 60 * minutes + _offset_s(zone))
    return moment.isoformat("T" if style == ISO else " ", "minutes")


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
