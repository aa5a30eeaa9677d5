"""Converts the timestamps of records, whether texts or numbers, to nanoseconds since 1970.

`ns_of` converts one value and defines the result. `ns_of_each` is a faster way to convert a whole batch.
"""

import functools
import re
from datetime import UTC, datetime
from itertools import repeat
from operator import add, itemgetter, mul
from typing import Any

import msgpack
import msgspec

from common.formats.lossless_values import Numeral
from common.text import times
from facade.ingest.bulk_json_helpers import samples_of

EARLIEST_S = 100_000_000  # 1973; a smaller number is rather an uptime, a count of days, or a date such as 20261124
# The shortcuts take only numbers whose unit is clear: seconds up to the year 2286, and nanoseconds from 2001 on.
LARGEST_S = 10**10
SMALLEST_NS = 10**18
NS_DIGITS = len(str(SMALLEST_NS))

_AS_NANOSECONDS = 2  # an option of `msgpack`
_NANOSECONDS = re.compile(r":..[.,][0-9]{6}([0-9]{1,3})")  # which `datetime` drops
_IN_UTC = re.compile(r"[-0-9]{10}.[:0-9]{8}(?:[.,][0-9]{1,9})?Z")
_after_microseconds = itemgetter(slice(len("2026-11-24T08:00:00.123456"), -1))


def ns_of_each(timestamps: list[Any]) -> list[int]:
    """`ns_of` each time, with shortcuts for what most shippers send: numbers of one unit, and RFC 3339."""
    times_ns = _of_texts(timestamps) if type(timestamps[0]) is str else _of_numbers(timestamps)
    return times_ns or list(map(ns_of, timestamps))


def ns_of(time: object) -> int:
    """Convert a timestamp to nanoseconds since 1970. Return 0 for a missing one, and -1 for an unreadable one.

    A text without an offset is taken as UTC. The unit of a number is inferred from its size.
    """
    # The most common case comes first: an integer with 19 digits is nanoseconds already.
    if type(time) is int and SMALLEST_NS <= time < 10 * SMALLEST_NS:
        return time
    try:
        if time and isinstance(time, str):
            if len(time) == NS_DIGITS and time[0] == "1" and time.isdigit() and time.isascii():  # as in Loki's JSON
                return int(time)
            return max(times.ns_of_text(time, UTC), 0)
        if time in (None, "", 0):
            return 0
        if isinstance(time, (int, float)):
            # `ns_of_number` infers the unit only from the year 2000 on. A number from 1973 to then is taken as seconds.
            return round(time * 1_000_000) * 1_000 if EARLIEST_S <= time < times.SINCE_S else times.ns_of_number(time)
    except (ValueError, OverflowError):
        pass
    return -1


def _of_numbers(timestamps: list[Any]) -> list[int] | None:
    """Convert times that are all integers of one unit, or all seconds with a fraction; None for any other list."""
    value_types = set(map(type, timestamps))
    if not value_types <= {int, float, Numeral}:
        return None
    if value_types == {int}:
        lowest = min(timestamps)
        highest = max(timestamps)
        if lowest >= SMALLEST_NS:
            return list(timestamps)
        for unit_ns in (10**3, 10**6, 10**9):  # the right unit gives all of them 19 digits as nanoseconds
            if lowest * unit_ns >= SMALLEST_NS and highest * unit_ns < 10 * SMALLEST_NS:
                return list(map(mul, timestamps, repeat(unit_ns)))
    elif int not in value_types and all(times.SINCE_S <= seconds < LARGEST_S for seconds in timestamps):
        # These are seconds with a fraction. A float of this size is precise only to microseconds, so round to those.
        return [round(seconds * 1e9 / 1_000) * 1_000 for seconds in timestamps]
    return None


def _of_texts(timestamps: list[Any]) -> list[int] | None:
    """Convert times that are all nanoseconds as digits, or all ISO 8601 with an offset; None for any other list."""
    try:
        if timestamps[0].isdigit():  # as in Loki's JSON
            return list(map(int, timestamps)) if _are_nanosecond_texts(timestamps) else None
        # MessagePack's timestamps convert them without Python code. A time without an offset comes back as a text, for
        # which the comparison below raises TypeError.
        packed = msgspec.msgpack.encode(list(map(datetime.fromisoformat, timestamps)))
        times_ns: list[int] = msgpack.unpackb(packed, timestamp=_AS_NANOSECONDS)
        if min(times_ns) < 0:
            return None
    except (TypeError, ValueError, OverflowError):
        return None

    return _with_nanosecond_digits(times_ns, timestamps)


def _are_nanosecond_texts(timestamps: list[str]) -> bool:
    """Check whether all texts are Unix times in nanoseconds: 19 digits, as in "1795507200000000000"."""
    joined = "".join(timestamps)
    if not joined.isascii() or not joined.encode().isdigit():
        return False
    # Texts of digits with equal lengths compare like their numbers.
    smallest = str(SMALLEST_NS)
    return set(map(len, timestamps)) == {len(smallest)} and min(timestamps) >= smallest


def _with_nanosecond_digits(times_ns: list[int], timestamps: list[str]) -> list[int]:
    """Restore the precision that `datetime` has dropped, because it keeps only microseconds.

    `times_ns` were converted from `timestamps`. For `2026-11-24T08:00:00.123456789Z`, this adds the missing 789 ns.
    """
    if max(map(len, timestamps)) <= len("2026-11-24T08:00:00.123456Z"):
        return times_ns
    if all(map(_IN_UTC.fullmatch, samples_of(timestamps))):  # With a final `Z`, the digits have a fixed place.
        last_digits = map(_after_microseconds, timestamps)
        dropped_ns = map(_ns_by_digits().__getitem__, last_digits)  # A table is faster than `int`.
        return list(map(add, times_ns, dropped_ns))

    # Otherwise search each timestamp for those digits.
    with_digits = zip(times_ns, map(_NANOSECONDS.search, timestamps), strict=True)
    return [time_ns + _ns_by_digits()[digits[1]] if digits else time_ns for time_ns, digits in with_digits]


@functools.cache
def _ns_by_digits() -> dict[str, int]:
    """Map the up to three digits after a timestamp's microseconds to nanoseconds: "789" to 789, and "7" to 700."""
    digits = {f"{number:03}"[:length] for number in range(1_000) for length in range(4)}
    return {text: int(text.ljust(3, "0")) for text in digits}
