"""Helpers for decoding logs without losing data that an ordinary JSON decoder would drop.

`number` keeps the spelling of a number, such as 19.90. `unique` keeps all values of a repeated name.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from common.protocol.log_message import NAME_CHARACTERS

EXACT_CHARACTERS = 16  # a float keeps any 15 digits, here with their point

Leaf = tuple[str, Any]  # a dotted name and its value


class Numeral(float):
    """A number that a float would spell differently, such as 19.90 or 1e3. `text` is what was sent."""

    __slots__ = ("text",)
    text: str


def number(text: str) -> float:
    """Parse a JSON number as a float. If `repr` would spell it differently, return a `Numeral` that keeps its text.

    It is meant for numbers that have a fraction or an exponent, and for -0.
    """
    if (
        len(text) <= EXACT_CHARACTERS
        and text[-1] != "0"
        and "e" not in text
        and "E" not in text
        and ".0000" not in text
    ):
        return float(text)  # `repr` is slow
    if repr(value := float(text)) == text:
        return value
    numeral = Numeral(value)
    numeral.text = text
    return numeral


def unique(pairs: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    """The pairs as a dict. The first value of a name keeps it, and different ones get NAME_2, NAME_3 and so on.

    None and "" do not keep a name: a later value replaces them.
    """
    given = dict(pairs)
    if len(given) == len(pairs):
        return given
    members: dict[str, Any] = {}
    last_suffixes: dict[str, int] = {}
    for name, value in pairs:
        first = members.get(name)
        if first is None or (first == "" and value is not None):
            members[name] = value
        elif value is not None and not _is_same(first, value):
            suffix = last_suffixes.get(name, 1) + 1
            while f"{name}_{suffix}" in given:  # another pair has that name
                suffix += 1
            members[f"{name}_{suffix}"] = value
            last_suffixes[name] = suffix
    return members


def leaves_of(members: Mapping[str, Any], prefix: str = "") -> Iterator[Leaf]:
    """The values other than null, with their dotted names. An object below a name that is too long is one value."""
    for name, value in members.items():
        if type(value) is dict and len(prefix) + len(name) < NAME_CHARACTERS:
            yield from leaves_of(value, f"{prefix}{name}.")
        elif value is not None:
            yield prefix + name, value


def merged(first: Mapping[str, Any], second: Mapping[str, Any]) -> dict[str, Any]:
    """The members of both, named as by `unique`."""
    return unique([*first.items(), *second.items()])


def _is_same(first: object, second: object) -> bool:
    """True for scalars that are spelled alike, such as 7 and "7", but not 1 and 1.0."""
    if isinstance(first, dict | list) or isinstance(second, dict | list):
        return first is second
    return str(getattr(first, "text", first)) == str(getattr(second, "text", second))
