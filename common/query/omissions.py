"""Finds the terms of a search that may leave out messages which its author wants.

A facade looks for an example, to give a hint. Nodes tell it when their scan has shown that there is none.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple, cast

from msgspec.structs import replace

from common.query.labels import label_of
from common.query.levels import ERROR, INFO
from common.query.sources import SUBJECTS
from common.query.text import folded
from common.query.tree import (
    EVERYTHING,
    And,
    Builtin,
    Compare,
    Condition,
    Contains,
    Equals,
    Not,
    OneOf,
    Or,
    Regex,
    Term,
    Wildcard,
)

MOST_OMISSIONS = 12  # limit on what one search looks for
PAIR_CHARACTERS = 100  # limit on a `name=value` that is looked for in texts

SERVER_ERROR = And((Compare("status", ">=", "500"), Compare("status", "<", "600"), Not(Contains(Builtin.LEVEL, ""))))


class Omission(NamedTuple):
    """A term of a search, and what it was probably meant to find as well.

    Attributes:
        meant: SERVER_ERROR, the same term on `@service` or `@host`, or that the text contains `pair`.
        pair: the term as a text may spell it, such as `user="eve"`; "" for the other two kinds.
    """

    term: Term
    meant: Condition
    pair: str = ""

    @property
    def missed(self) -> Condition:
        """The messages that the term was meant to find, but does not."""
        return And((self.meant, Not(cast("Condition", self.term))))


def omissions_of(condition: Condition) -> list[Omission]:
    required = list(_required_terms(condition))
    return [*_of_sources(required), *_of_levels(required), *_of_pairs(required)][:MOST_OMISSIONS]


def omitted_sources(condition: Condition) -> list[Omission]:
    """Only the omissions of terms on the fields `service` and `host`."""
    return list(_of_sources(list(_required_terms(condition))))[:MOST_OMISSIONS]


def _required_terms(condition: Condition) -> Iterator[Term]:
    """The terms that can make a message match: neither negated, nor beside something that is always true."""
    match condition:
        case And(operands) | Or(operands):
            if isinstance(condition, And) or EVERYTHING not in operands:
                for operand in operands:
                    yield from _required_terms(operand)
        case Term() if not label_of(condition.subject):
            yield condition


def _of_sources(required: Sequence[Term]) -> Iterator[Omission]:
    for term in required:
        if isinstance(term, Equals | OneOf | Wildcard | Regex) and (derived := f"@{term.subject}") in SUBJECTS:
            yield Omission(term, replace(term, subject=SUBJECTS[derived]))


def _of_levels(required: Sequence[Term]) -> Iterator[Omission]:
    """`level>=info` includes errors too, but is no search for them."""
    if Equals(Builtin.LEVEL, INFO) not in required:
        for term in (Equals(Builtin.LEVEL, ERROR), Contains(Builtin.ANY_TEXT, ERROR)):
            if term in required:
                yield Omission(term, SERVER_ERROR)


def _of_pairs(required: Sequence[Term]) -> Iterator[Omission]:
    for term in required:
        if not (isinstance(term, Equals) and isinstance(term.subject, str) and term.text):
            continue
        if len(plain := f"{term.subject}={term.text}") <= PAIR_CHARACTERS:
            for pair in (plain, f'{term.subject}="{term.text}"'):
                yield Omission(term, Contains(Builtin.TEXT, folded(pair)), pair)
