r"""Speeds up regular expression searches by caching one result for all lines that differ only in their digits.

An expression cannot tell two digits apart if each of its literals and classes matches either both or neither. A line is
*normalised* by replacing each digit with the lowest one that is alike in this way. For `took (\d+) ms`, the line `took
517 ms` becomes `took 000 ms`, but for `took (5\d+) ms` it becomes `took 500 ms`.

RE2 has no backreferences, so it finds the same groups at the same offsets in a line and in its normalised form. Only
that form is searched, and the result is cached.
"""

import re
from functools import cached_property, lru_cache
from typing import Any

import re2

CACHED_LINES = 4_096  # for all expressions together, which is about 2 MB
MAX_CACHED_BYTES = 512  # A longer line is searched itself, which bounds the memory of the cache.

Groups = tuple[tuple[str, slice], ...]  # the name and the offsets of each group that is not empty

_DIGITS = b"0123456789"
_COUNT = rb"(?:0|[1-9]\d{0,3})"  # RE2 takes braces with any other number for literal text.
_TOKEN = re.compile(
    rb"\(\?P?<\w+>|\{%b(?:,%b?)?\}" % (_COUNT, _COUNT)  # The digits in names and counts match nothing.
    + rb"|(?P<atom>\d|\\[xpP]\{[^}]*\}|\\x..|\\[pP].|\\[0-7]{1,3}|\\.|\[\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\])",
    re.DOTALL,
)
_UNUSUAL_SYNTAX = (rb"\Q", b"-[:")  # _TOKEN would misread quoted text, and a range that ends with a bracket.


class CachedSearch:
    """A compiled expression of RE2 for bytes, with the names of the groups that are wanted."""

    def __init__(self, regex: Any, names: tuple[str, ...] = (), *, is_anchored: bool = False) -> None:
        self._expression = regex.pattern
        self._search = regex.match if is_anchored else regex.search
        self._names = names

    def groups_in(self, line: bytes) -> Groups | None:
        """The groups of the first match; None if there is no match."""
        if len(line) > MAX_CACHED_BYTES:
            return self.plain_groups_in(line)
        return _cached_groups_in(self, line.translate(self._digit_table))

    def plain_groups_in(self, line: bytes) -> Groups | None:
        """Search a line without the cache. Return the name and slice of each non-empty group, or None for no match."""
        match = self._search(line)
        if not match:
            return None
        groups = []
        for number, name in enumerate(self._names, 1):
            start, end = match.span(number)
            if start < end:
                groups.append((name, slice(start, end)))
        return tuple(groups)

    @property
    def tells_digits_apart(self) -> bool:
        """False if it finds the same groups in all lines that differ only in their digits."""
        return len(set(_DIGITS.translate(self._digit_table))) > 1

    @cached_property
    def _digit_table(self) -> bytes | None:
        r"""The `bytes.translate` table that maps each digit to the lowest one that the expression treats the same.

        For `took 5\d+`, 5 stays 5 and all other digits become 0, so that many lines share one cached result. The table
        is None, which leaves lines unchanged, if the expression has syntax that _TOKEN cannot analyse.
        """
        if any(syntax in self._expression for syntax in _UNUSUAL_SYNTAX):
            return None

        # An atom is a literal, an escape or a class. Two digits are alike if each atom matches both or neither.
        digit_sets = {_digits_matching(atom) for atom in _TOKEN.findall(self._expression) if atom}
        memberships = [[digit in digits for digits in digit_sets] for digit in _DIGITS]
        first_alike = bytes(_DIGITS[memberships.index(membership)] for membership in memberships)
        return bytes.maketrans(_DIGITS, first_alike)


_cached_groups_in = lru_cache(CACHED_LINES)(CachedSearch.plain_groups_in)


@lru_cache(maxsize=512)
def _digits_matching(atom: bytes) -> bytes:
    """The digits that a literal, an escape or a class matches."""
    return b"".join(re2.findall(atom, _DIGITS))
