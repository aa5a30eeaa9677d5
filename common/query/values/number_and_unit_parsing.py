"""Parses a text as a number, a duration ("250ms") or a size ("1.5 GiB"), for comparisons and formulas in queries.

Equal quantities give equal floats whatever their unit, so `1.1s` is neither more nor less than `1100ms`.
`arrow.number_and_unit_parsing` gives the same floats for whole columns, so the patterns here are valid for both `re`
and RE2.
"""

import re

from common.formats.ansi_colours import without_colours
from common.text import durations
from common.text.durations import AMOUNT_AND_UNIT, BLANKS, DECIMAL, DURATION, NANOSECONDS, UNSIGNED, ZERO, in_any_case

__all__ = [
    "AMOUNT_AND_UNIT",
    "BLANKS",
    "DURATION",
    "GROUPED",
    "NANOSECONDS",
    "NUMBER",
    "READERS",
    "SIZE",
    "SIZE_UNITS",
    "UNSIGNED",
    "ZERO",
    "bare",
    "number",
    "seconds",
    "size",
]

NUMBER = rf"[-+]?{UNSIGNED}"  # a text that counts as a number

# For each unit of size, an exponent to append to the number, and a factor. Neither adds a rounding error.
SIZE_UNITS = dict.fromkeys(("", "b", "byte", "bytes"), ("", 1.0)) | {
    prefix + suffix: ("", 1024.0**power) if "i" in suffix else (f"e{3 * power}", 1.0)
    for power, prefix in enumerate("kmgtp", 1)
    for suffix in ("", "b", "byte", "bytes", "i", "ib")
}
# `5m` is a duration, and also a size, as Java and top write it.
SIZE = rf"[-+]?{DECIMAL} ?(?:{in_any_case(set(SIZE_UNITS) - {''})})"
# Only a size may have commas between its thousands: "200,404" may be a list, and "1,250 s" a decimal fraction.
GROUPED = r"[-+]?[1-9][0-9]{0,2}(?:,[0-9]{3})+(?:[^0-9,][^,]*)?"


def bare(text: str) -> str:
    """A value without its colours, and without the blanks around it."""
    return without_colours(text).strip(BLANKS)


def number(text: str) -> float | None:
    """The number that a text spells, or None. Like the other results here, it is infinite if it is out of range."""
    text = bare(text)
    return float(text) if re.fullmatch(NUMBER, text) else None


def seconds(text: str) -> float | None:
    """The seconds of a duration such as `250ms`, or None."""
    return durations.seconds(bare(text))


def size(text: str) -> float | None:
    """The bytes of a size such as `10MB` or `1.5 GiB`, or None. A number without a unit is in bytes."""
    text = bare(text)
    if re.fullmatch(GROUPED, text):
        text = text.replace(",", "")
    if not re.fullmatch(SIZE, text):
        return number(text)
    unit = text.lstrip("+-0123456789. ")
    exponent, factor = SIZE_UNITS[unit.lower()]
    return float(text.removesuffix(unit).rstrip() + exponent) * factor


READERS = {"number": number, "duration": seconds, "size": size}
