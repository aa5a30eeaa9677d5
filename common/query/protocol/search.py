"""Converts between a parsed query and the `Search` value that carries it to a node or is stored in an alert rule."""

import functools

import msgspec

from common.protocol.log_message import Content
from common.protocol.search import Search
from common.query.conditions.condition_tree import (
    And,
    Builtin,
    Condition,
    Contains,
    Equals,
)
from common.query.conditions.message_matching import DecodedMessage
from common.query.conditions.search_cost_limits import cost_of
from common.query.migrations.stored_searches import decoded_tree
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.pipelines.single_message_stages import is_found
from common.query.stages.base import RowStage
from common.query.values.text_normalisation import composed, folded

# Each round of the alert evaluator uses the searches of all rules, of which there may be 1,000. A cache that is smaller
# than that would never have a hit.
CACHED_SEARCHES = 2_048


def encoded_search(query: Condition | StagedQuery) -> Search:
    """Serialize a parsed query."""
    return Search(tree=msgspec.json.encode(query).decode())


@functools.lru_cache(maxsize=CACHED_SEARCHES)
def staged_of(search: Search) -> StagedQuery:
    """Decode a `Search` into one query with all its conditions and stages, including its simple field filters.

    Raises InvalidMessageError if its `tree` is not valid.
    """
    operands: list[Condition] = [Equals(composed(name), folded(value)) for name, value in search.fields]
    if search.contains:
        operands.append(Contains(Builtin.TEXT, folded(search.contains)))
    if search.tree:
        decoded = decoded_tree(search.tree)
        if isinstance(decoded, StagedQuery):
            return StagedQuery(And((*operands, decoded.condition)), decoded.stages)
        operands.append(decoded)
    return StagedQuery(And(tuple(operands)), ())


def condition_of(search: Search) -> Condition:
    """The conditions of a search before its stages. They are about stored messages, so indexes may answer them."""
    return staged_of(search).condition


def stages_of(search: Search) -> tuple[RowStage, ...]:
    """The stages of a search, including its later filters."""
    return staged_of(search).stages


def with_condition(search: Search, condition: Condition) -> Search:
    """Narrow a search by a condition on the stored messages, which is tested before its stages."""
    staged = staged_of(search)
    both = And((staged.condition, condition))
    return encoded_search(StagedQuery(both, staged.stages) if staged.stages else both)


@functools.lru_cache(maxsize=CACHED_SEARCHES)
def search_cost(search: Search) -> int:
    """The worst-case work for one byte of a message; see `common.query.conditions.search_cost_limits`."""
    return cost_of(staged_of(search).conditions) + sum(stage.cost() for stage in stages_of(search))


class Matcher:
    """Tests single messages against a search, without pyarrow."""

    def __init__(self, search: Search) -> None:
        self._staged = staged_of(search)

    def matches(self, content: Content) -> bool:
        message = DecodedMessage(content.msg, content.fields, getattr(content, "topic", ""), getattr(content, "id", ""))
        return is_found(message, self._staged)
