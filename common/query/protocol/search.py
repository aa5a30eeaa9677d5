"""Converts between a parsed query and the `Search` value that carries it to a node or is stored in an alert rule.

It also reads the encodings of earlier releases, and writes them where it can, so that older nodes understand it.
"""

import functools
from collections.abc import Callable
from typing import Annotated

import msgspec
from msgspec import Meta, Struct

from common.errors import InvalidMessageError
from common.protocol.log_message import Content
from common.protocol.search import FieldName, Search
from common.query import array_element_terms, numeric_search_terms
from common.query.condition_tree import (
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
    Subject,
    Wildcard,
    terms,
)
from common.query.group_by_dimensions import RECORD_KIND, RECORD_VALUES
from common.query.message_matching import DecodedMessage
from common.query.pipeline_plans import SEARCH_STAGES, StagedQuery
from common.query.search_cost_limits import cost_of
from common.query.single_message_stages import is_found
from common.query.stages.base import RowStage
from common.query.stages.extract import Extract
from common.query.stages.where import Where
from common.query.text_normalisation import composed, folded


class _Extraction(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The attributes of an Extract, and the condition after it."""

    source: Subject
    pattern: str
    names: Annotated[tuple[FieldName, ...], Meta(min_length=1)]
    condition: Condition = EVERYTHING


class _Extractions(Expression, frozen=True, tag="stagedquery"):
    """The encoding of a StagedQuery that only extracts and filters. Stored rules and earlier releases have it."""

    condition: Condition
    stages: Annotated[tuple[_Extraction, ...], Meta(max_length=SEARCH_STAGES)]


class _KindQuery(StagedQuery, frozen=True, tag="pipeline with kinds"):
    """The encoding of a search that names RECORD_KIND in a stage, as in `math len(@record(kind))`. Rules store it."""


class _RecordValueQuery(StagedQuery, frozen=True, tag="pipeline with record values"):
    """The encoding of a search that names one of RECORD_VALUES in a stage. Rules store it."""


_decode_tree = msgspec.json.Decoder(Condition | StagedQuery | _KindQuery | _RecordValueQuery | _Extractions).decode


def encoded_search(query: Condition | StagedQuery) -> Search:
    """Serialize a parsed query, in the legacy encoding if that can express it, so that older nodes understand it.

    An older node would take a derived name such as `@record(release)` in a stage for an absent field, and give a wrong
    result. So such a query gets a type tag of its own, which makes that node refuse it.
    """
    if isinstance(query, StagedQuery):
        names_read = {name for stage in query.stages for name in stage.reads()}
        if not names_read.isdisjoint(RECORD_VALUES):
            tagged_query = _RecordValueQuery(query.condition, query.stages)
            return Search(tree=msgspec.json.encode(tagged_query).decode())
        if RECORD_KIND in names_read:  # `@record(kind)` has a separate tag.
            query = _KindQuery(query.condition, query.stages)

    legacy_query = _as_extractions(query)
    return Search(tree=msgspec.json.encode(legacy_query or query).decode())


def decoded_tree(tree: str) -> Condition | StagedQuery:
    """Decode the JSON of a search into a parsed query, converting the legacy encoding of stages.

    Raises ValueError or RecursionError if it is invalid.
    """
    decoded: Condition | StagedQuery | _Extractions = _decode_tree(tree)
    if not isinstance(decoded, _Extractions):
        return decoded
    stages: list[RowStage] = []
    for stage in decoded.stages:
        stages.append(Extract(stage.source, stage.pattern, stage.names))
        if stage.condition != EVERYTHING:
            stages.append(Where(stage.condition))
    return StagedQuery(decoded.condition, tuple(stages))


def _as_extractions(query: Condition | StagedQuery) -> _Extractions | None:
    """Convert a query to the legacy encoding; None unless its stages are extractions and the filters after them."""
    if not isinstance(query, StagedQuery):
        return None
    extractions: list[_Extraction] = []
    for stage in query.stages:
        if type(stage) is Extract:
            extractions.append(_Extraction(stage.source, stage.pattern, stage.names))
        elif isinstance(stage, Where) and extractions:
            # The legacy encoding attaches each filter to the extraction before it.
            earlier = extractions[-1].condition
            condition = stage.condition if earlier == EVERYTHING else And((earlier, stage.condition))
            extractions[-1] = msgspec.structs.replace(extractions[-1], condition=condition)
        else:
            return None
    return _Extractions(query.condition, tuple(extractions))


@functools.lru_cache(maxsize=256)
def staged_of(search: Search) -> StagedQuery:
    """Decode a `Search` into one query with all its conditions and stages, including its simple field filters.

    Raises InvalidMessageError if its `tree` is not valid.
    """
    operands: list[Condition] = [Equals(composed(name), folded(value)) for name, value in search.fields]
    if search.contains:
        operands.append(Contains(Builtin.TEXT, folded(search.contains)))
    if search.tree:
        try:
            decoded = rewritten(decoded_tree(search.tree), array_element_terms.from_regexes)
        except (msgspec.DecodeError, ValueError, RecursionError) as error:
            raise InvalidMessageError(f"the tree of a search is not valid: {error}") from error
        if isinstance(decoded, StagedQuery):
            return StagedQuery(And((*operands, decoded.condition)), decoded.stages)
        operands.append(decoded)
    return StagedQuery(And(tuple(operands)), ())


@functools.lru_cache(maxsize=1_024)
def upgraded_search(search: Search) -> Search:
    """Convert the stored search of an alert rule to the semantics of this release.

    Up to 0.3.0, a word did not match numbers, and `=` did not match array elements or IP addresses. Raises
    InvalidMessageError like `staged_of`.
    """
    used = terms(staged_of(search).conditions)

    # A search that has one of the newer types of terms was written by a later release, and needs no conversion.
    if not search.tree or any(isinstance(term, IsNumber | HasElement | InNetwork) for term, _ in used):
        return search
    stored = decoded_tree(search.tree)
    current = rewritten(stored, _with_numbers)
    return search if current == stored else search._replace(tree=encoded_search(current).tree)


def rewritten(query: Condition | StagedQuery, rewrite: Callable[[Condition], Condition]) -> Condition | StagedQuery:
    """A query in which `rewrite` has replaced the conditions before and after each stage."""
    return query.with_conditions(rewrite) if isinstance(query, StagedQuery) else rewrite(query)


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


def condition_of(search: Search) -> Condition:
    """The conditions of a search before its stages. They are about stored messages, so indexes may answer them."""
    return staged_of(search).condition


def stages_of(search: Search) -> tuple[RowStage, ...]:
    """The stages of a search, including its later filters."""
    return staged_of(search).stages


@functools.lru_cache(maxsize=256)
def search_cost(search: Search) -> int:
    """The worst-case work for one byte of a message; see `common.query.search_cost_limits`."""
    return cost_of(staged_of(search).conditions) + sum(stage.cost() for stage in stages_of(search))


class Matcher:
    """Tests single messages against a search, without pyarrow."""

    def __init__(self, search: Search) -> None:
        self._staged = staged_of(search)

    def matches(self, content: Content) -> bool:
        message = DecodedMessage(content.msg, content.fields, getattr(content, "topic", ""), getattr(content, "id", ""))
        return is_found(message, self._staged)
