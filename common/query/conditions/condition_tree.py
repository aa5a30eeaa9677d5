"""Defines the syntax tree of a search condition: And, Or and Not, and the *terms* that are its leaves.

A term tests one value of a message, its *subject*, and is false for a message that lacks that value. A *folded* text is
one that has been normalised so that case does not matter. The facade builds the tree, and nodes evaluate it on whole
columns (`nodes.query.evaluation.filters`). The `accepts` methods here define the result for a single value.

To add an operator, add its term here, its syntax to the parser, and its Arrow kernel to the evaluator.
"""

import enum
import functools
import itertools
import operator
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Annotated, Any, ClassVar, Literal

import re2
from msgspec import Meta, Struct

from common.formats.ansi_colours import mentions_colours, without_colours
from common.query.conditions import ip_networks, json_array_search
from common.query.grouping.group_by_dimensions import (
    BROWSER,
    ENVIRONMENT,
    ERROR_PARTS,
    RECORD_KIND,
    RELEASE,
    ROUTE,
    STATUS,
    TRACE,
    USER,
)
from common.query.values import masking_for_patterns, number_and_unit_parsing
from common.query.values.text_normalisation import composed, folded
from common.query.values.value_shapes import shape_of

NUMBER = number_and_unit_parsing.NUMBER
EXACT_FLOATS = 2**53  # from here on, different integers may be equal as floats
PATTERN_INSTRUCTIONS = 3_000  # limit on a compiled regular expression; the class of all letters takes about 1,200
RELATIONS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}

_NOTHING = r"^\b\B"  # matches no value
_NO_DIGIT_BEFORE, _NO_DIGIT_AFTER = r"(?:^|\D)", r"(?:\D|$)"  # For RE2, only 0 to 9 are digits.
_WHOLE_NUMBER = re.compile(f"{re.escape(_NO_DIGIT_BEFORE)}([0-9]+){re.escape(_NO_DIGIT_AFTER)}")


class Builtin(enum.IntEnum):
    """What a term can test besides a field."""

    TEXT = 0
    LEVEL = 1  # the normalised level
    ANY_TEXT = 2  # the text, and each field whose value is a string
    TOPIC = 3  # the name by which users know the topic
    SERVICE = 4  # this and the next are derived by `common.query.records.service_and_host`
    HOST = 5
    ANY_VALUE = 6  # the text and every field, with numbers and notes; see `common.query.loki.prefilters`
    JSON_LINE = (
        7  # only for a Regex: a collected line as its program wrote it; see `common.query.loki.rebuild_json_lines`
    )
    ERROR_TYPE = 8  # this and the next three are derived by `common.query.error_tracking.exception_dimensions`
    ERROR_FRAME = 9
    ERROR_MESSAGE = 10
    ERROR_KIND = 11
    RECORD_KIND = 12  # see `common.query.error_tracking`
    ENVIRONMENT = 13  # this and the next four are derived by `common.query.records.derived_record_values`
    RELEASE = 14
    STATUS = 15
    USER = 16
    TRACE = 17
    ERROR_CALLER = 18  # this and the next are derived like ERROR_TYPE
    ERROR_REMOTE_HOST = 19
    ROUTE = 20  # this and the next are derived by `common.query.records.derived_record_values` too
    BROWSER = 21


Subject = (
    Builtin | str
)  # a string is the composed name of a field, or stands for one of `common.query.labels.loki_labels`
ERROR_SUBJECTS = {name: Builtin[f"ERROR_{part.upper()}"] for name, part in ERROR_PARTS.items()}
ERROR_SUBJECTS[RECORD_KIND] = Builtin.RECORD_KIND  # It reads the exception too.
ERROR_DIMENSIONS: dict[Subject, str] = {subject: name for name, subject in ERROR_SUBJECTS.items()}
RECORD_SUBJECTS = {
    ENVIRONMENT: Builtin.ENVIRONMENT,
    RELEASE: Builtin.RELEASE,
    STATUS: Builtin.STATUS,
    USER: Builtin.USER,
    TRACE: Builtin.TRACE,
    ROUTE: Builtin.ROUTE,
    BROWSER: Builtin.BROWSER,
}
RECORD_SPELLINGS: dict[Subject, str] = {subject: name for name, subject in RECORD_SUBJECTS.items()}
LABEL_PREFIX = "\0label:"  # begins the subject of a label
ValueKind = Literal["number", "duration", "size", "address"]


class Expression(Struct, frozen=True, array_like=True, forbid_unknown_fields=True, tag=str.lower):
    """A node of the tree."""


class Term(Expression, frozen=True):
    """A leaf of the tree."""

    subject: Subject

    def accepts(self, value: str) -> bool:
        """True if a value, spelled by `as_text`, passes the test."""
        raise NotImplementedError

    def passes(self, stored: str) -> bool:
        """Like `accepts`, for a value as it is stored."""
        return self.accepts(without_colours(stored) if ignores_colours(self) else stored)


class Contains(Term, frozen=True):
    """The value contains `text`, which is folded. Every value contains ""."""

    text: str

    def accepts(self, value: str) -> bool:
        return self.text in folded(value)


class Equals(Term, frozen=True):
    """The whole value is `text`, which is folded."""

    text: str

    def accepts(self, value: str) -> bool:
        return self.text == folded(value)


class OneOf(Term, frozen=True):
    """The whole value is exactly one of `values`, so case matters. Only LogQL has a syntax for this term."""

    values: tuple[str, ...]

    def accepts(self, value: str) -> bool:
        return value in self.values


class IsNumber(Term, frozen=True):
    """The value is a JSON number, not a string, with one of some spellings. ANY_TEXT stands for any field."""

    spellings: Annotated[tuple[str, ...], Meta(min_length=1, max_length=2)]

    def __post_init__(self) -> None:
        if isinstance(self.subject, Builtin) and self.subject is not Builtin.ANY_TEXT:
            raise ValueError("only fields have numbers")

    def accepts(self, value: str) -> bool:
        """The caller tests the type."""
        return value in self.spellings


class Wildcard(Term, frozen=True):
    """The whole value consists of `parts`, which are folded, with anything between them."""

    parts: Annotated[tuple[str, ...], Meta(min_length=2)]

    @property
    def expression(self) -> str:
        """The equivalent regular expression."""
        return f"(?s)^{'.*'.join(map(re2.escape, self.parts))}$"

    def accepts(self, value: str) -> bool:
        """Find the parts in the folded value, each as early as possible. Many parts would make RE2 slow."""
        value = folded(value)
        prefix = self.parts[0]
        suffix = self.parts[-1]
        if not value.startswith(prefix) or not value.endswith(suffix):
            return False
        start = len(prefix)
        end = len(value) - len(suffix)
        if start > end:  # The prefix and the suffix overlap.
            return False

        for part in self.parts[1:-1]:
            index = value.find(part, start, end)
            if index < 0:
                return False
            start = index + len(part)
        return True


class WildWord(Term, frozen=True):
    """The value contains `parts`, which are folded, with anything but blanks between them: a word with a `*` inside.

    The constructor raises ValueError for a large one.
    """

    parts: Annotated[tuple[str, ...], Meta(min_length=2)]

    def __post_init__(self) -> None:
        if compiled(self.expression).programsize > PATTERN_INSTRUCTIONS:
            raise ValueError("pattern too large")

    @property
    def expression(self) -> str:
        """The equivalent regular expression."""
        return r"\S*?".join(map(re2.escape, self.parts))

    def accepts(self, value: str) -> bool:
        return bool(compiled(self.expression).search(folded(value)))


class Regex(Term, frozen=True):
    """The value contains a match of an RE2 pattern. The constructor raises ValueError for an invalid or large one."""

    pattern: str

    def __post_init__(self) -> None:
        if compiled(self.expression).programsize > PATTERN_INSTRUCTIONS:
            raise ValueError("pattern too large")

    @property
    def expression(self) -> str:
        """The pattern with its flags."""
        return f"(?i){self.pattern}"

    @property
    def digits(self) -> str:
        """The number that a term made by `whole_number` finds; "" for any other pattern."""
        return _digits_of(self.pattern)

    def accepts(self, value: str) -> bool:
        return self.digits in value and bool(compiled(self.expression).search(composed(value)))


class LineRegex(Regex, frozen=True):
    """A line filter of LogQL. Of ANY_TEXT, it skips the fields about the source; see `loki_labels.is_in_line`."""

    stream_labels: tuple[str, ...]


class ParsingTerm(Term, frozen=True):
    """A term that reads the value as a quantity, an array or an address; see the nodes' `typed_value_terms`."""


class Compare(ParsingTerm, frozen=True):
    """The value is a number, or spells one, and has a relation to `number`."""

    relation: Literal["<", "<=", ">", ">="]
    number: Annotated[str, Meta(pattern=rf"^{NUMBER}\Z")]

    def accepts(self, value: str) -> bool:
        """Compare as floats, unless they are too coarse."""
        convert = float if abs(float(self.number)) < EXACT_FLOATS else Decimal
        value = number_and_unit_parsing.bare(value)
        return bool(re.fullmatch(NUMBER, value) and RELATIONS[self.relation](convert(value), convert(self.number)))


class CompareQuantity(ParsingTerm, frozen=True):
    """The value is a duration or a size, and has a relation to `bound`, which is in seconds or bytes."""

    relation: Literal["<", "<=", ">", ">="]
    kind: Literal["duration", "size"]
    bound: float

    def accepts(self, value: str) -> bool:
        quantity = number_and_unit_parsing.READERS[self.kind](value)
        return quantity is not None and RELATIONS[self.relation](quantity, self.bound)


class HasElement(ParsingTerm, frozen=True):
    """The value is an array with an element that consists of `parts`, which are folded, with anything between them."""

    parts: Annotated[tuple[str, ...], Meta(min_length=1)]

    @property
    def expression(self) -> str:
        """The equivalent regular expression, except for the values that match `decoded`."""
        return json_array_search.having(json_array_search.element_of(self.parts)) if self.has_pattern else _NOTHING

    @property
    def decoded(self) -> str:
        """The regular expression for the values that have to be decoded."""
        return json_array_search.IRREGULAR if self.has_pattern else r"^\["

    @property
    def has_pattern(self) -> bool:
        return len(self.parts) <= json_array_search.WILDCARDS + 1

    def accepts(self, value: str) -> bool:
        if not value.startswith("["):
            return False
        return _finds(self.expression, value) or (_finds(self.decoded, value) and self.accepts_decoded(value))

    def accepts_decoded(self, value: str) -> bool:
        """Test each element. The array must also have the words by which an index finds it."""
        term = Wildcard(self.subject, self.parts) if self.parts[1:] else Equals(self.subject, self.parts[0])
        has_words = all(map(folded(value).__contains__, json_array_search.words_of(self.parts)))
        return has_words and any(map(term.accepts, json_array_search.elements(value)))


class InNetwork(ParsingTerm, frozen=True):
    """The value is an IP address in a network, or an array with one. The constructor raises ValueError."""

    decoded: ClassVar[str] = json_array_search.IRREGULAR

    network: str

    def __post_init__(self) -> None:
        if not ip_networks.parsed(self.network):
            raise ValueError("not a network")

    @property
    def expression(self) -> str:
        """The equivalent regular expression, except for the values that match `decoded`."""
        return ip_networks.expression(self.network)

    def accepts(self, value: str) -> bool:
        return _finds(self.expression, value) or (_finds(self.decoded, value) and self.accepts_decoded(value))

    def accepts_decoded(self, value: str) -> bool:
        return any(
            element.isascii() and _finds(self.expression, element) for element in json_array_search.elements(value)
        )


class Unreadable(ParsingTerm, frozen=True):
    """The value is not of a kind. This term has no syntax: it finds an example for a hint."""

    kind: ValueKind

    def accepts(self, value: str) -> bool:
        if self.kind == "address":
            return not _finds(ip_networks.expression(*ip_networks.ALL), value)
        return number_and_unit_parsing.READERS[self.kind](value) is None


class Pattern(Term, frozen=True):
    """The form of the value fits a template; see `common.query.values.masking_for_patterns`."""

    template: Annotated[str, Meta(max_length=masking_for_patterns.FORM_CHARACTERS)]

    def __post_init__(self) -> None:
        if self.subject is not Builtin.TEXT:
            raise ValueError("only texts have patterns")

    def accepts(self, value: str, error: str = "") -> bool:
        """Compute the form of a text, with the value of its message's first `root_cause_exception.ERROR_FIELDS`."""
        return masking_for_patterns.fits(
            masking_for_patterns.with_error(
                masking_for_patterns.form_of(value), error and masking_for_patterns.form_of(error)
            ),
            self.template,
        )


class HasShape(Term, frozen=True, tag="hasshape"):
    """The value has a given shape (`values.value_shapes`). Case matters, as it does for the groups of a count.

    Its syntax is `@shape(NAME)="/api/orders/*"`. The tag is the name by which nodes of all releases know the term.
    """

    shape: str

    def accepts(self, value: str) -> bool:
        return shape_of(value) == self.shape


class Not(Expression, frozen=True):
    """The operand is false."""

    operand: "Condition"


class And(Expression, frozen=True):
    """All operands are true; without operands, every message matches."""

    operands: "tuple[Condition, ...]"


class Or(Expression, frozen=True):
    """At least one operand is true."""

    operands: "tuple[Condition, ...]"


Condition = (
    Contains
    | Equals
    | OneOf
    | IsNumber
    | Wildcard
    | WildWord
    | Regex
    | LineRegex
    | Compare
    | CompareQuantity
    | HasElement
    | InNetwork
    | Unreadable
    | HasShape
    | Pattern
    | Not
    | And
    | Or
)
EVERYTHING = And(())


def whole_number(subject: Subject, digits: str) -> Regex:
    """The term for a value that has some digits where no other digit touches them. Raises ValueError for thousands.

    It is a Regex and not a class of its own, because rules and erasures are stored with their terms, and a node of any
    release must read them and find the same messages. Code that has a faster way recognises it by `Regex.digits`.
    """
    return Regex(subject, f"{_NO_DIGIT_BEFORE}{digits}{_NO_DIGIT_AFTER}")


@functools.lru_cache(maxsize=1_024)
def ignores_colours(term: Term) -> bool:
    """Check whether ANSI colour codes are removed from a value before this term tests it."""
    match term:
        case OneOf() | HasShape() | Pattern() | IsNumber():  # they find what a count has grouped, or no text at all
            return False
        case Contains(text=wanted) | Equals(text=wanted) | Regex(pattern=wanted):
            return is_read_without_colours(term.subject, wanted)
        case Wildcard(parts=parts) | WildWord(parts=parts) | HasElement(parts=parts):
            return is_read_without_colours(term.subject, "*".join(parts))
    return is_read_without_colours(term.subject, "")


def is_read_without_colours(subject: Subject, wanted: str) -> bool:
    """False for a label, which Loki compares as it was sent, and if a phrase or an expression asks for colours."""
    is_label = isinstance(subject, str) and subject.startswith(LABEL_PREFIX)
    return not is_label and subject not in (Builtin.ANY_VALUE, Builtin.JSON_LINE) and not mentions_colours(wanted)


def terms(condition: Condition, *, is_positive: bool = True) -> Iterator[tuple[Term, bool]]:
    """Yield (term, is_positive) for each leaf of a condition. `is_positive` is False under an odd number of NOTs."""
    match condition:
        case Not(operand):
            yield from terms(operand, is_positive=not is_positive)
        case And(operands) | Or(operands):
            for operand in operands:
                yield from terms(operand, is_positive=is_positive)
        case _:
            yield condition, is_positive


def subjects(condition: Condition) -> list[Subject]:
    """What the terms of a tree read."""
    return [term.subject for term, _ in terms(condition)]


def holds(condition: Condition, passes: Callable[[Term], bool]) -> bool:
    """Evaluate a tree for one row, given the results of its terms.

    `nodes.query.evaluation.filters` does so for whole batches.
    """
    if isinstance(condition, Term):
        return passes(condition)
    if isinstance(condition, Not):
        return not holds(condition.operand, passes)
    results = map(holds, condition.operands, itertools.repeat(passes))
    return all(results) if isinstance(condition, And) else any(results)


@functools.lru_cache(maxsize=128)
def compiled(expression: str, *, captures: bool = False) -> Any:
    """A compiled RE2 expression; raises ValueError with the reason if it is invalid."""
    options = re2.Options()
    options.log_errors, options.never_capture, options.max_mem = False, not captures, 1 << 20
    try:
        return re2.compile(expression, options)
    except re2.error as error:
        raise ValueError(error.args[0].decode(errors="replace").partition(":")[0]) from error


@functools.lru_cache(maxsize=1_024)
def _digits_of(pattern: str) -> str:
    number = _WHOLE_NUMBER.fullmatch(pattern)
    return number[1] if number else ""


def _finds(expression: str, value: str) -> bool:
    return bool(compiled(expression).search(folded(value)))
