"""Parses and validates drop queries, which select the records to discard at ingestion.

A dropped record is lost, so a query that is probably a mistake, such as one that matches everything, is refused.
"""

import re
from collections.abc import Mapping

from common.errors import RequestError
from common.query.conditions.condition_tree import And, Builtin, Condition, Not, Or, Term, terms
from common.query.hints.doubtful_exclusions import EXPLANATION, doubtful_exclusion
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.stages.where import Where
from common.query.syntax import parser
from common.query.syntax.split_query_text import read_pipeline

EXAMPLE = "path=/healthz status<400"

_QUOTED = re.compile(r'"(?:[^"\\]|\\.)*"', re.DOTALL)
_IN_EVERY_MESSAGE = (Builtin.TEXT, Builtin.ANY_TEXT, Builtin.TOPIC, Builtin.RECORD_KIND)
_UNLIKE_TEXTS = ("a", "Z", "7", "-", "two words")  # a term that accepts all of them is taken to accept any text


def parse_drop(query: str, *, has_topics: bool) -> Condition:
    """The condition of a drop query; `has_topics` is as in `parser.parse`.

    Raises:
        RequestError: the query is not understood, is empty, has stages other than filters, matches every record, or
            does not spare what it seems to.
    """
    if not query.strip():
        raise RequestError(f"an empty query would drop every record. Example: {EXAMPLE}")
    condition = parser.parse(query, has_topics=has_topics)
    stages = condition.stages if isinstance(condition, StagedQuery) else ()
    filters = (_QUOTED.sub('""', part.text) for part in read_pipeline(query, has_topics=has_topics).parts)
    has_unknown_stage = any(re.search(parser.UNKNOWN_STAGE, text) for text in filters)
    if has_unknown_stage or not all(isinstance(stage, Where) for stage in stages):
        raise RequestError(f"a drop query has no stages but where; quote a | to match it as a word. Example: {EXAMPLE}")
    if isinstance(condition, StagedQuery):
        condition = condition.conditions
    if _always_holds(condition):
        raise RequestError(f"this query would drop every record. Example: {EXAMPLE}")
    if term := doubtful_exclusion(query, has_topics=has_topics):
        raise RequestError(f"{term} {EXPLANATION}")
    return condition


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
