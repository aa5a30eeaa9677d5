"""Finds the terms of a search that may miss messages which its author wants, so that a hint can say so.

An *omission* pairs such a term with what was probably meant. There are three types:

    type    term         also meant
    source  service=web  @service=web, which also looks at other fields; the same for `host`
    level   level=error  a status of 5xx in a message without a level
    pair    user=eve     a text that contains `user=eve` or `user="eve"`

A facade searches for one message that such a term has missed, to give a hint. Nodes tell it when their scan has shown
that there is none.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple, cast

from msgspec.structs import replace

from common.query.conditions.condition_tree import (
    EVERYTHING,
    RECORD_SUBJECTS,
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
from common.query.grouping.group_by_dimensions import STATUS
from common.query.labels.loki_labels import label_of
from common.query.levels.log_levels import ERROR, INFO
from common.query.records.service_and_host import SUBJECTS
from common.query.values.text_normalisation import folded

MOST_OMISSIONS = 12  # At most this many omissions of one search are checked.
PAIR_CHARACTERS = 100  # A longer `name=value` is not looked for in texts.

SERVER_ERROR = And((Compare(RECORD_SUBJECTS[STATUS], ">=", "500"), Not(Contains(Builtin.LEVEL, ""))))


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
    """The omissions of a search, of all three kinds."""
    terms = list(_positive_terms(condition))
    return [*_of_sources(terms), *_of_levels(terms), *_of_pairs(terms)][:MOST_OMISSIONS]


def omitted_sources(condition: Condition) -> list[Omission]:
    """Only the omissions of terms on the fields `service` and `host`."""
    return list(_of_sources(list(_positive_terms(condition))))[:MOST_OMISSIONS]


def _positive_terms(condition: Condition) -> Iterator[Term]:
    """The terms that can make a message match: neither negated, nor beside something that is always true."""
    match condition:
        case And(operands) | Or(operands):
            if isinstance(condition, And) or EVERYTHING not in operands:
                for operand in operands:
                    yield from _positive_terms(operand)
        case Term() if not label_of(condition.subject):
            yield condition


def _of_sources(terms: Sequence[Term]) -> Iterator[Omission]:
    for term in terms:
        if isinstance(term, Equals | OneOf | Wildcard | Regex) and (derived := f"@{term.subject}") in SUBJECTS:
            yield Omission(term, replace(term, subject=SUBJECTS[derived]))


def _of_levels(terms: Sequence[Term]) -> Iterator[Omission]:
    """The omissions of a search for errors. One that also asks for the level info, as `level>=info` does, has none."""
    if Equals(Builtin.LEVEL, INFO) not in terms:
        for term in (Equals(Builtin.LEVEL, ERROR), Contains(Builtin.ANY_TEXT, ERROR)):
            if term in terms:
                yield Omission(term, SERVER_ERROR)


def _of_pairs(terms: Sequence[Term]) -> Iterator[Omission]:
    """Yield what a term such as `user=eve` may have missed: messages with that pair in their text instead of a field.

    There is one `Omission` for the spelling `user=eve`, and one for `user="eve"`.
    """
    for term in terms:
        if not (isinstance(term, Equals) and isinstance(term.subject, str) and term.text):
            continue
        if len(plain := f"{term.subject}={term.text}") <= PAIR_CHARACTERS:
            for pair in (plain, f'{term.subject}="{term.text}"'):
                yield Omission(term, Contains(Builtin.TEXT, folded(pair)), pair)
