"""Translates LogQL's label filters (`| app="web"`) and line filters (`|= "error"`) into our own search conditions.

Unlike in our query language, case matters in LogQL, and a missing label equals "". A *subject* is what a term tests: a
field, a label, or a built-in value such as the text.
"""

import functools
import re
from collections.abc import Callable, Iterable
from typing import Literal

import re2
from msgspec.structs import replace

from common.errors import RequestError
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import (
    EVERYTHING,
    And,
    Builtin,
    Condition,
    Contains,
    Not,
    Or,
    Regex,
    Subject,
)
from common.query.labels.host_pod_file_labels import IS_COLLECTED
from common.query.loki.logql_syntax_tree import FilterGroup, LabelFilter, LabelMatcher, LineFilter, NumberFilter
from common.query.values import number_and_unit_parsing
from common.query.values.text_normalisation import composed, folded

NOTHING = Not(EVERYTHING)

_LITERAL = r"(?:[^\\.+*?()|\[\]{}^$]|\\[ -/:-@\[-`{-~])*+"  # a regular expression that matches only itself
_MATCH_ANY_LINE = ("", ".*", "(?i)")  # as dashboards send them for an empty search box


def strict(label_filter: LabelFilter) -> LabelFilter:
    """The same filter, in which each comparison rejects a value that it cannot convert."""
    if isinstance(label_filter, FilterGroup):
        return FilterGroup(label_filter.operator, tuple(map(strict, label_filter.operands)))
    return replace(label_filter, is_strict=True) if isinstance(label_filter, NumberFilter) else label_filter


def tests_in(label_filter: LabelFilter) -> list[LabelMatcher | NumberFilter]:
    """The tests that a filter joins."""
    if isinstance(label_filter, FilterGroup):
        return [test for operand in label_filter.operands for test in tests_in(operand)]
    return [label_filter]


def label_condition(label_filter: LabelFilter, subject_of: Callable[[str], Subject | None]) -> Condition:
    """Translate a label filter, or a group of them, to a condition. Raises RequestError for an invalid expression.

    `subject_of` returns the subject for a label's name, or None if no line can have that label.
    """
    if isinstance(label_filter, FilterGroup):
        operands = tuple(label_condition(operand, subject_of) for operand in label_filter.operands)
        return And(operands) if label_filter.operator == "and" else Or(operands)
    subject = subject_of(label_filter.label)
    if subject is None:
        # No line has this label, so the result is the same for all: that of the filter on a label without a value.
        # Translate the filter for any subject (`str` keeps the name), and evaluate it on no values.
        passes_without_value = holds(label_condition(label_filter, str), lambda _: ())
        return EVERYTHING if passes_without_value else NOTHING
    if isinstance(label_filter, NumberFilter):
        return _comparison(label_filter, subject)
    condition = _whole_match(label_filter, subject)
    return _negated(condition) if label_filter.operator.startswith("!") else condition


@functools.lru_cache(maxsize=256)
def line_condition(line_filter: LineFilter, subject: Subject, stream_labels: tuple[str, ...] = ()) -> Condition:
    """Translate a line filter such as `|= "error"` to a condition on `subject`. Raises RequestError if it is invalid.

    An empty filter matches everything. With the subject ANY_TEXT, the fields are searched too, except for
    `stream_labels`, because they may have been part of the original line.
    """
    if not any(line_filter.values):
        return EVERYTHING
    search = _regex_search if line_filter.is_regex else _text_search
    condition = _any_of([search(subject, value, stream_labels) for value in line_filter.values])
    if subject is Builtin.ANY_TEXT and condition != EVERYTHING:
        # A record from our own collector is known to have had its fields in a JSON line, which can be rebuilt.
        in_text = [search(Builtin.TEXT, value, ()) for value in line_filter.values]
        in_json = [_regex(Builtin.JSON_LINE, expression) for expression in line_expressions(line_filter)]

        other_record_matches = And((Not(IS_COLLECTED), condition))
        collected_record_matches = And((IS_COLLECTED, Or((*in_text, *in_json))))
        condition = Or((other_record_matches, collected_record_matches))
    return _negated(condition) if line_filter.is_negated else condition


@functools.lru_cache(maxsize=256)
def line_expressions(line_filter: LineFilter) -> list[str]:
    """The values of a filter as RE2 expressions."""
    if not line_filter.is_regex:
        return list(map(re2.escape, line_filter.values))
    return ["(?s)." if value == ".+" else value for value in line_filter.values]  # in Loki, it also finds a line break


def matches(matcher: LabelMatcher, value: str) -> bool:
    """Whether the value of a label passes a matcher."""
    if matcher.operator in ("=", "!="):
        return (value == matcher.value) == (matcher.operator == "=")
    return holds(_condition_of(matcher), lambda _: (value,))


def matches_pushed(matcher: LabelMatcher, value: str) -> bool:
    """`matches` for a filter on a pushed line. There, as in Loki, the empty expression of a variable matches all."""
    if has_empty_expression(matcher):
        return matcher.operator == "=~"
    return matches(matcher, value)


def has_empty_expression(matcher: LabelMatcher) -> bool:
    return matcher.operator.endswith("~") and matcher.value in ("", "(?i)")


def holds(condition: Condition, values_of: Callable[[Subject], Iterable[str]]) -> bool:
    """Evaluate a condition from this module. Empty values count as missing."""
    return condition_tree.holds(
        condition, lambda term: any(term.accepts(value) for value in values_of(term.subject) if value)
    )


@functools.lru_cache(maxsize=256)
def _condition_of(matcher: LabelMatcher) -> Condition:
    return label_condition(matcher, str)


def _whole_match(matcher: LabelMatcher, subject: Subject) -> Condition:
    """Translate a matcher such as `app="web"` or `app=~"w.*"` to a condition, ignoring any negation.

    Lists of literal values, `.*` and `.+` become conditions that are cheaper than a regular expression.
    """
    # `values` has the literal values that match, as for `=~"a|b"`, or is None for a real regular expression. In LogQL,
    # a missing label equals "".
    values = _alternatives(matcher.value) if matcher.operator.endswith("~") else [matcher.value]
    if values is not None:
        nonempty_values = tuple(dict.fromkeys(filter(None, values)))
        operands: list[Condition] = []
        if nonempty_values:
            operands.append(condition_tree.OneOf(subject, nonempty_values))
        if "" in values:
            operands.append(_missing(subject))
        return _any_of(operands)
    if matcher.value == ".*":
        return EVERYTHING
    if matcher.value == ".+":
        # Containing "" means that the label exists.
        return Contains(subject, "")
    return _or_missing(_regex(subject, matcher.value, "^(?s:{})$"))


def _alternatives(expression: str) -> list[str] | None:
    """The values of a regular expression such as `(a|b)`, to which Grafana expands a variable; else None."""
    if group := re.fullmatch(r"\^?\((?:\?:)?(.*)\)\$?", expression):
        expression = group[1]
    if not re.fullmatch(rf"{_LITERAL}(?:\|{_LITERAL})*+", expression):
        return None
    return [re.sub(r"\\(.)", r"\1", value) for value in re.findall(rf"({_LITERAL})\|", f"{expression}|")]


def _text_search(subject: Subject, text: str, stream_labels: tuple[str, ...]) -> Condition:
    """Indexes answer Contains, which ignores case. The regular expression then tests what is left."""
    if not text:
        return EVERYTHING
    return And((Contains(subject, folded(text)), _regex_search(subject, re2.escape(text), stream_labels)))


def _regex_search(subject: Subject, expression: str, stream_labels: tuple[str, ...]) -> Condition:
    if expression in _MATCH_ANY_LINE:
        return EVERYTHING
    term = _regex(subject, expression)
    return (
        condition_tree.LineRegex(subject, term.pattern, stream_labels)
        if subject is Builtin.ANY_TEXT
        else _or_missing(term)
    )


def _regex(subject: Subject, expression: str, frame: str = "{}") -> Regex:
    """Build a case-sensitive Regex term, with the expression inserted into `frame`. Raises RequestError if invalid."""
    try:
        condition_tree.compiled(expression)  # the frame could make an invalid one valid
        return Regex(subject, "(?-i)" + frame.format(composed(expression)))
    except ValueError as error:
        raise RequestError(
            f'the filter {expression[:100]!r} is not valid: {error}. Regular expressions look like "5..|time.*out"'
        ) from error


def _or_missing(term: Regex) -> Condition:
    return Or((term, _missing(term.subject))) if term.accepts("") else term


def _comparison(number_filter: NumberFilter, subject: Subject) -> Condition:
    """Translate a numeric filter to a condition. A value that cannot be parsed fails every comparison, even `!=`."""
    kind, value = number_filter.kind, number_filter.value

    def term(relation: Literal["<", "<=", ">", ">="]) -> Condition:
        if kind == "number":
            return condition_tree.Compare(subject, relation, value)
        return condition_tree.CompareQuantity(
            subject, relation, kind, number_and_unit_parsing.READERS[kind](value) or 0.0
        )

    if number_filter.operator == "==":
        return And((term(">="), term("<=")))
    if number_filter.operator == "!=":
        return Or((term("<"), term(">")))
    return term(number_filter.operator)


def _missing(subject: Subject) -> Condition:
    return Not(Contains(subject, ""))


def _negated(condition: Condition) -> Condition:
    return condition.operand if isinstance(condition, Not) else Not(condition)


def _any_of(operands: list[Condition]) -> Condition:
    return operands[0] if len(operands) == 1 else Or(tuple(operands))
