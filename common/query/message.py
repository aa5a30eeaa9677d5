"""Applies the terms of a tree to one message in a facade: to filter a live stream, and to highlight matches.

Stored messages are never searched this way; nodes scan them by column.
"""

import itertools
import re
import unicodedata
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property

from common.query.levels import level_of
from common.query.text import FieldValue, as_text, composed, fields_of, folded
from common.query.tree import And, Builtin, Condition, Contains, Not, Or, Regex, Subject, Term, compiled, terms

SPANS = 50  # limit on the highlighted matches of one term in one value

Span = tuple[int, int]  # start and end, in code points


class DecodedMessage:
    """The text of a message, and its fields, which are decoded from JSON when they are first needed."""

    def __init__(self, text: str, fields: str) -> None:
        self._text = text
        self._encoded_fields = fields

    @cached_property
    def level(self) -> str:
        """The normalised level, or ""."""
        return level_of(self._text, self._fields)

    def satisfies(self, condition: Condition) -> bool:
        """True if the message matches."""
        match condition:
            case And(operands):
                return all(map(self.satisfies, operands))
            case Or(operands):
                return any(map(self.satisfies, operands))
            case Not(operand):
                return not self.satisfies(operand)
            case _:
                return any(map(condition.accepts, self._values(condition.subject).values()))

    def spans(self, condition: Condition) -> dict[Subject, list[Span]]:
        """Where the terms that are not negated match: sorted, disjoint spans by subject."""
        spans: dict[Subject, list[Span]] = {}
        for term, is_positive in terms(condition):
            for subject, value in self._values(term.subject).items():
                if is_positive and term.accepts(value):
                    spans.setdefault(subject, []).extend(_spans(term, value))
        return {subject: _merged(overlapping) for subject, overlapping in spans.items()}

    @cached_property
    def _fields(self) -> dict[str, FieldValue]:
        return fields_of(self._encoded_fields)

    def _values(self, subject: Subject) -> dict[Subject, str]:
        match subject:
            case Builtin.TEXT:
                return {subject: self._text}
            case Builtin.LEVEL:
                return {subject: self.level} if self.level else {}
            case Builtin.ANY_TEXT:
                values: Iterable[tuple[Subject, FieldValue]] = [(Builtin.TEXT, self._text), *self._fields.items()]
                return {name: value for name, value in values if isinstance(value, str)}
            case _:
                return {name: as_text(value) for name, value in self._fields.items() if composed(name) == subject}


def _spans(term: Term, value: str) -> Iterator[Span]:
    """The parts of a value that a term has matched."""
    match term:
        case Contains(text=text) if text:
            normalise, pattern = folded, re.compile(re.escape(text))
        case Regex():
            normalise, pattern = composed, compiled(term.expression)
        case _:
            yield 0, len(value)
            return
    normalised = normalise(value)
    sources = None if normalised == value or value.isascii() else _sources(value, normalise)
    for found in itertools.islice(pattern.finditer(normalised), SPANS):
        start, end = found.span()
        if start < end:
            yield (sources[start][0], sources[end - 1][1]) if sources else (start, end)


def _sources(value: str, normalise: Callable[[str], str]) -> list[Span]:
    """For each character of the normalised value, the letter of the original, with its accents, that it comes from."""
    starts = [index for index, character in enumerate(value) if not (index and _joins_previous(character))]
    letters = itertools.pairwise([*starts, len(value)])
    return [(start, end) for start, end in letters for _ in normalise(value[start:end])]


def _joins_previous(character: str) -> bool:
    """True for an accent, and for the vowel or final consonant of a decomposed Korean syllable."""
    return unicodedata.category(character)[0] == "M" or "\u1160" <= character <= "\u11ff"


def _merged(spans: Iterable[Span]) -> list[Span]:
    merged: list[Span] = []
    for start, end in sorted(spans):
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(end, merged[-1][1]))
        else:
            merged.append((start, end))
    return merged
