"""Builds the conditions for a search word or a value that looks like a number, so that `19.90` finds 19.9.

A stored number has only one spelling, that of Python, so the searched number is converted to it. Strings are never
compared by value, because the version "1.10" is not "1.1".
"""

import math
import re

from common.query.conditions.condition_tree import (
    Builtin,
    Condition,
    Contains,
    Equals,
    IsNumber,
    Or,
    Subject,
    whole_number,
)

_JSON_NUMBER = re.compile(r"(-?(?:0|[1-9][0-9]*))(\.[0-9]+)?(e[-+]?[0-9]{1,3})?")


def is_digits(text: str) -> bool:
    """True for a word that is found only as a whole number, unless it has quotes or a wildcard."""
    return text.isascii() and text.isdigit()


def word(text: str, *, is_whole: bool = False) -> Condition:
    """Return the condition for a case-folded word or phrase: a text contains it, or a numeric field equals it.

    With `is_whole`, the word consists of digits, and no other digit may touch it. Raises ValueError for thousands.
    """
    contains = whole_number(Builtin.ANY_TEXT, text) if is_whole else Contains(Builtin.ANY_TEXT, text)
    if not (number := _JSON_NUMBER.fullmatch(text)):
        return contains
    integer, fraction, exponent = number.groups("")
    spellings = _as_float(text)
    # A whole number may be stored as 5 or as 5.0. The float counts only if it is exact, because a long id would round
    # to a different number.
    if not exponent and not fraction.strip(".0"):
        spellings = (integer, *(spellings if spellings and float(text) == int(integer) else ()))
    return Or((contains, IsNumber(Builtin.ANY_TEXT, spellings))) if spellings else contains


def equality(subject: Subject, text: str) -> Condition:
    """Return the condition for `name=value`, given the case-folded value.

    It matches that exact text. For a number such as `1.50`, it also matches a numeric field that stores it as 1.5.
    """
    # Only a field, whose subject is a `str`, can hold a number. Group 1 is the integer part, so a plain integer needs
    # no other spelling.
    number = isinstance(subject, str) and _JSON_NUMBER.fullmatch(text)
    spellings = _as_float(text) if number and number[1] != text else ()
    if number and text == "-0":
        spellings = ("0",)
    equals = Equals(subject, text)
    return equals if spellings in ((), (text,)) else Or((equals, IsNumber(subject, spellings)))


def _as_float(text: str) -> tuple[str, ...]:
    """The spelling of the nearest float; none if the number is out of range."""
    value = float(text)
    return (repr(value),) if math.isfinite(value) and (value or not text.strip("-.0")) else ()
