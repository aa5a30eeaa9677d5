"""Parses and validates drop queries, which select the records to discard at ingestion.

A dropped record is lost, so a query that is probably a mistake, such as one that matches everything, is refused.
"""

import re
from collections.abc import Mapping

from common.errors import RequestError
from common.query import parser
from common.query.condition_tree import And, Builtin, Condition, Not, Or, Term, terms
from common.query.group_by_dimensions import ERROR_NAME, RECORD_VALUE_NAME
from common.query.pipeline_plans import StagedQuery

EXAMPLE = "path=/healthz status<400"

_QUOTED = re.compile(r'"(?:[^"\\]|\\.)*"', re.DOTALL)
_PIPE = re.compile(r"(?<!\S)\|")  # a plain search takes it for a word, and then matches nothing
# Without blanks, the test is a word that no record has. So its negation would spare none.
_UNSPACED_TEST = rf"({ERROR_NAME}(?=[=~:])|{RECORD_VALUE_NAME})(?:(!?[=~]|[<>]=?)|:)"
_NEGATED_UNSPACED_TEST = re.compile(rf"(?<![^\s(])(?:-|NOT\s*)\(*{_UNSPACED_TEST}")
_QUOTED_OR_UNSPACED_TEST = re.compile(f"{_QUOTED.pattern}|{_UNSPACED_TEST}")
_IN_EVERY_MESSAGE = (Builtin.TEXT, Builtin.ANY_TEXT, Builtin.TOPIC, Builtin.RECORD_KIND)
_UNLIKE_TEXTS = ("a", "Z", "7", "-", "two words")  # a term that accepts all of them is taken to accept any text


def parse_drop(query: str, *, has_topics: bool) -> Condition:
    """The condition of a drop query; `has_topics` is as in `parser.parse`.

    Raises:
        RequestError: the query is not understood, is empty, has stages, or matches every record.
    """
    if not query.strip():
        raise RequestError(f"an empty query would drop every record. Example: {EXAMPLE}")
    condition = parser.parse(query, has_topics=has_topics)
    if isinstance(condition, StagedQuery) or _PIPE.search(_QUOTED.sub('""', query)):
        raise RequestError(f"a drop query has no stages; quote a | to match it as a word. Example: {EXAMPLE}")
    if _always_holds(condition):
        raise RequestError(f"this query would drop every record. Example: {EXAMPLE}")
    if _NEGATED_UNSPACED_TEST.search(_QUOTED.sub('""', query)):
        return _in_both_readings(condition, query, has_topics=has_topics)
    return condition


def _in_both_readings(condition: Condition, query: str, *, has_topics: bool) -> Condition:
    """Narrow an ambiguous drop condition, so that it drops only what both of its readings match.

    Without spaces, `-@error(type)=X` negates a plain word, which matches nearly every record. The user probably meant
    `-@error(type) = X`, so that reading is parsed too and added with AND.
    """
    spaced = _QUOTED_OR_UNSPACED_TEST.sub(
        lambda match: f"{match[1]} {match[2] or '='} " if match[1] else match[0], query
    )
    try:
        meant = parser.parse(spaced, has_topics=has_topics)
    except RequestError:
        return condition
    return condition if isinstance(meant, StagedQuery) else And((condition, meant))


def _always_holds(condition: Condition) -> bool:
    """Check whether a condition evidently matches every record, like `*`, `msg~"health|"` or `a OR -a`.

    Terms that accept any text are taken to be true. Then each other term is tried as both true and false.
    """
    used = {term for term, _ in terms(condition)}

    # A term on something that every message has, such as its text, is taken to be always true if it accepts each of a
    # few very different sample texts.
    known = {term: True for term in used if term.subject in _IN_EVERY_MESSAGE and all(map(term.accepts, _UNLIKE_TEXTS))}
    if _evaluate(condition, known):
        return True
    for term in used - known.keys():
        if _evaluate(condition, known | {term: True}) and _evaluate(condition, known | {term: False}):
            return True
    return False


def _evaluate(condition: Condition, known: Mapping[Term, bool]) -> bool | None:
    """Evaluate a condition of which only some terms are `known` to be true or false.

    Return None if the result depends on an unknown term. With only `a` known to be true, `a OR b` gives True, and `a
    AND b` gives None.
    """
    match condition:
        case Not(operand):
            value = _evaluate(operand, known)
            return None if value is None else not value
        case And(operands):
            values = {_evaluate(operand, known) for operand in operands}
            if False in values:
                return False
            return None if None in values else True
        case Or(operands):
            values = {_evaluate(operand, known) for operand in operands}
            if True in values:
                return True
            return None if None in values else False
    return known.get(condition)
