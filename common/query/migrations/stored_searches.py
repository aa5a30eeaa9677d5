"""Decodes the tree of a search in any encoding that a release has written, and returns today's parsed query.

Alert rules store their search, so each earlier encoding must stay readable.
"""

import functools
from collections.abc import Callable
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from common.errors import InvalidMessageError
from common.protocol.search import FieldName, Search
from common.query.conditions import array_element_terms, numeric_search_terms
from common.query.conditions.condition_tree import (
    EVERYTHING,
    And,
    Builtin,
    Condition,
    Contains,
    Equals,
    Expression,
    HasElement,
    InNetwork,
    IsNumber,
    Not,
    Or,
    Regex,
    Subject,
    Wildcard,
    terms,
)
from common.query.pipelines.pipeline_plans import SEARCH_STAGES, StagedQuery
from common.query.stages.base import RowStage
from common.query.stages.extract import Extract
from common.query.stages.where import Where


class _Extraction(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The attributes of an Extract, and the condition after it."""

    source: Subject
    pattern: str
    names: Annotated[tuple[FieldName, ...], Meta(min_length=1)]
    condition: Condition = EVERYTHING


class _Extractions(Expression, frozen=True, tag="stagedquery"):
    """Up to 0.10.0, the encoding of a StagedQuery that only extracts and filters."""

    condition: Condition
    stages: Annotated[tuple[_Extraction, ...], Meta(max_length=SEARCH_STAGES)]


class _KindQuery(StagedQuery, frozen=True, tag="pipeline with kinds"):
    """Up to 0.10.0, the encoding of a StagedQuery that names `@record(kind)` in a stage."""


class _RecordValueQuery(StagedQuery, frozen=True, tag="pipeline with record values"):
    """Up to 0.10.0, the encoding of a StagedQuery that names a value such as `@record(release)` in a stage."""


_decode = msgspec.json.Decoder(Condition | StagedQuery | _KindQuery | _RecordValueQuery | _Extractions).decode


def decoded_tree(tree: str) -> Condition | StagedQuery:
    """Decode the JSON of a search into a parsed query. Raises InvalidMessageError if it is not valid."""
    try:
        decoded = _decode(tree)
        if isinstance(decoded, _Extractions):
            decoded = StagedQuery(decoded.condition, _stages_of(decoded))
        elif isinstance(decoded, _KindQuery | _RecordValueQuery):
            decoded = StagedQuery(decoded.condition, decoded.stages)
        return _rewritten(decoded, _from_regexes)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise InvalidMessageError(f"the tree of a search is not valid: {error}") from error


@functools.lru_cache(maxsize=1_024)
def upgraded_search(search: Search) -> Search:
    """Give the stored search of an alert rule the meaning that its query has today.

    Up to 0.3.0, a word did not match numbers, and `=` did not match array elements or IP addresses. Raises
    InvalidMessageError like `decoded_tree`.
    """
    if not search.tree:
        return search
    stored = decoded_tree(search.tree)

    # A search that has one of the newer types of terms was written by a later release, and needs no conversion.
    conditions = stored.conditions if isinstance(stored, StagedQuery) else stored
    if any(isinstance(term, IsNumber | HasElement | InNetwork) for term, _ in terms(conditions)):
        return search
    current = _rewritten(stored, _with_numbers)
    return search if current == stored else search._replace(tree=msgspec.json.encode(current).decode())


def _stages_of(extractions: _Extractions) -> tuple[RowStage, ...]:
    stages: list[RowStage] = []
    for extraction in extractions.stages:
        stages.append(Extract(extraction.source, extraction.pattern, extraction.names))
        if extraction.condition != EVERYTHING:
            stages.append(Where(extraction.condition))
    return tuple(stages)


def _rewritten(query: Condition | StagedQuery, rewrite: Callable[[Condition], Condition]) -> Condition | StagedQuery:
    """A query in which `rewrite` has replaced the conditions before and after each stage."""
    return query.with_conditions(rewrite) if isinstance(query, StagedQuery) else rewrite(query)


def _from_regexes(condition: Condition) -> Condition:
    """Replace the regular expressions by which releases up to 0.5.0 searched in arrays and networks.

    Such an expression is recognised because it stands beside the equality that it extends. Today's terms are faster,
    and also decode the rare arrays that need it.
    """
    match condition:
        case Not(operand):
            return Not(_from_regexes(operand))
        case And(operands) | Or(operands) if operands:
            for member in array_element_terms.membership_terms(operands[0]):
                operands = tuple(member if _is_regex_for(operand, member) else operand for operand in operands)
            return type(condition)(tuple(map(_from_regexes, operands)))
    return condition


def _is_regex_for(term: Condition, member: array_element_terms.Member) -> bool:
    return isinstance(term, Regex) and term.subject == member.subject and term.pattern == member.expression


def _with_numbers(condition: Condition) -> Condition:
    """Rewrite a condition of 0.3.0, so that it also matches numbers, array elements and IP addresses."""
    match condition:
        case And(operands) | Or(operands):
            return type(condition)(tuple(map(_with_numbers, operands)))
        case Not(operand):
            return Not(_with_numbers(operand))
        case Contains(Builtin.ANY_TEXT, text):
            return numeric_search_terms.word(text)
        case Equals(subject, text):
            return array_element_terms.widened(numeric_search_terms.equality(subject, text))
        case Wildcard():
            return array_element_terms.widened(condition)
    return condition
