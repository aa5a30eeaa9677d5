"""Parses the value of a label as a number, a duration or a size, for LogQL filters such as `| took > 1s`.

Loki reads values by Go's rules, which are stricter than `values.number_and_unit_parsing`: `5 ms` and `2d` are not
durations. The error messages are Go's too, because they are shown in the label `__error_details__`.
"""

import json
import math
import re
from fractions import Fraction

from common.query.loki.logql_syntax_tree import COMPARISONS, NumberFilter
from common.query.values import number_and_unit_parsing

_DECIMAL = r"(?:[0-9]++\.?+[0-9]*+|\.[0-9]++)"
_DIGITS = "[0-9]++(?:_[0-9]++)*+"
_FLOAT = re.compile(
    rf"[-+]?(?:(?:{_DIGITS}\.?+(?:{_DIGITS})?|\.{_DIGITS})(?:[eE][-+]?{_DIGITS})?|(?i:inf(?:inity)?))|(?i:nan)"
)
_HEXADECIMAL = re.compile(r"[-+]?0[xX](?:[0-9a-fA-F]++\.?+[0-9a-fA-F]*+|\.[0-9a-fA-F]++)[pP][-+]?[0-9]{1,3}")
_AMOUNT_AND_UNIT = re.compile(rf"({_DECIMAL})([^.0-9]*+)")
_NANOSECONDS = {"ns": 1, "us": 10**3, "\u00b5s": 10**3, "\u03bcs": 10**3, "ms": 10**6, "s": 10**9}
_NANOSECONDS |= {"m": 60 * 10**9, "h": 3_600 * 10**9}
_BYTES = {"": 1, "b": 1} | {
    prefix + suffix: (1_024 if "i" in suffix else 1_000) ** power
    for power, prefix in enumerate("kmgtpe", 1)
    for suffix in ("", "b", "i", "ib")
}
_LONGEST_AMOUNT = 400  # characters; longer numbers are slow to convert


def compare(number_filter: NumberFilter, text: str) -> bool:
    """Check whether a label's value passes a numeric filter. Raises ValueError if the value cannot be parsed."""
    bound = number_and_unit_parsing.READERS[number_filter.kind](number_filter.value) or 0.0
    value: float
    if number_filter.kind == "duration":
        value, bound = nanoseconds(text), round(bound * 1e9)
    elif number_filter.kind == "size":
        value, bound = size(text), int(bound)
    else:
        value = number(text)
    return bool(COMPARISONS[number_filter.operator](value, bound))


def respelled(kind: str, text: str) -> str | None:
    """Parse a value by Loki's rules, and rewrite it so that our own parsers give the same result.

    `kind` is "number", "duration" or "size". For example, the duration "1s" becomes "1000000000ns". An empty value
    gives None. One that Loki cannot parse is put in quotes, so that a table skips it and reports it.
    """
    try:
        if kind == "duration":
            return f"{nanoseconds(text)}ns"
        return repr(size(text) if kind == "size" else number(text))
    except ValueError:
        return _quoted(text) if text else None


def number(text: str) -> float:
    """Parse a number such as `-1.5e3` as Go's `ParseFloat` does. Raises ValueError with Go's message."""
    if _HEXADECIMAL.fullmatch(text):
        try:
            return float.fromhex(text)
        except OverflowError:
            raise ValueError(f"strconv.ParseFloat: parsing {_quoted(text)}: value out of range") from None
    if not _FLOAT.fullmatch(text):
        raise ValueError(f"strconv.ParseFloat: parsing {_quoted(text)}: invalid syntax")
    value = float(text)
    if math.isinf(value) and "inf" not in text.lower():
        raise ValueError(f"strconv.ParseFloat: parsing {_quoted(text)}: value out of range")
    return value


def nanoseconds(text: str) -> int:
    """The length of a duration such as `1m30s`, as Go reads it; raises ValueError with Go's reason."""
    amounts = text[1:] if text.startswith(("+", "-")) else text
    if amounts == "0":  # Only this amount needs no unit.
        return 0
    total = 0
    position = 0
    while True:  # The first round also refuses an empty text.
        part = _AMOUNT_AND_UNIT.match(amounts, position)
        if not part or len(part[1]) > _LONGEST_AMOUNT:
            raise ValueError(f"time: invalid duration {_quoted(text)}")
        amount, unit = part.groups()
        if not unit:
            raise ValueError(f"time: missing unit in duration {_quoted(text)}")
        if unit not in _NANOSECONDS:
            raise ValueError(f"time: unknown unit {_quoted(unit)} in duration {_quoted(text)}")
        exact_amount = int(amount) if amount.isdigit() else Fraction(amount)  # A float would round.
        total += int(exact_amount * _NANOSECONDS[unit])
        position = part.end()
        if position == len(amounts):
            break
    if total >= 2**63:  # Go has 64 bits for a duration.
        raise ValueError(f"time: invalid duration {_quoted(text)}")
    return -total if text.startswith("-") else total


def size(text: str) -> int:
    """The bytes of a size such as `1.5 KiB`; raises ValueError."""
    unit = text.lstrip("0123456789.,")
    amount = number(text.removesuffix(unit).replace(",", ""))
    unit = unit.strip().lower()
    if unit not in _BYTES:
        raise ValueError(f"unhandled size name: {unit}")
    if amount * _BYTES[unit] >= 2**64:
        raise ValueError(f"too large: {text}")
    return int(amount * _BYTES[unit])


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)
