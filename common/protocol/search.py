"""A search as it travels from a facade to a node."""

import functools
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta

from common.errors import InvalidMessageError
from common.protocol.content import Content
from common.query.cost import cost_of
from common.query.message import DecodedMessage
from common.query.text import as_text, composed, fields_of, folded
from common.query.tree import And, Builtin, Condition, Contains, Equals

__all__ = ["NO_SEARCH", "Matcher", "Search", "as_text", "composed", "condition_of", "fields_of", "folded", "matcher"]

CONTAINS_CHARACTERS = 1_000  # limit on a text that is searched for
NAME_CHARACTERS = 128  # limit on the name of a field
FIELDS = 16  # limit on the fields of one search
TREE_CHARACTERS = 65_536  # limit on an expression tree as JSON
# The reason with which a node refuses a search as INVALID. Older facades could not decode a new code.
TOO_COSTLY = "the search takes too long for one message"

Wanted = Annotated[str, Meta(max_length=CONTAINS_CHARACTERS)]
FieldName = Annotated[str, Meta(min_length=1, max_length=NAME_CHARACTERS)]

_decode_tree = msgspec.json.Decoder(Condition).decode


class Search(NamedTuple):
    """Conditions that a message must all meet.

    Attributes:
        contains: a part of its text; "" for any text.
        fields: names of its fields, each with its value.
        tree: an expression tree as JSON, or "". Nodes before wire version 6 refuse a search that has one.
    """

    contains: Wanted = ""
    fields: Annotated[tuple[tuple[FieldName, Wanted], ...], Meta(max_length=FIELDS)] = ()
    tree: Annotated[str, Meta(max_length=TREE_CHARACTERS)] = ""

    @classmethod
    def of(cls, condition: Condition) -> "Search":
        """The search for a tree."""
        return cls(tree=msgspec.json.encode(condition).decode())

    def __bool__(self) -> bool:
        """False if there is no condition."""
        return any(self)


NO_SEARCH = Search()


@functools.lru_cache(maxsize=256)
def condition_of(search: Search) -> Condition:
    """All conditions of a search as one tree; raises InvalidMessageError if its `tree` is not valid."""
    operands: list[Condition] = [Equals(composed(name), folded(value)) for name, value in search.fields]
    if search.contains:
        operands.append(Contains(Builtin.TEXT, folded(search.contains)))
    if search.tree:
        try:
            operands.append(_decode_tree(search.tree))
        except (msgspec.DecodeError, RecursionError) as error:
            raise InvalidMessageError(f"the tree of a search is not valid: {error}") from error
    return And(tuple(operands))


@functools.lru_cache(maxsize=256)
def search_cost(search: Search) -> int:
    """The worst-case work for one byte of a message; see `common.query.cost`."""
    return cost_of(condition_of(search))


class Matcher:
    """Tests single messages against a search, as a facade does for its followers."""

    def __init__(self, search: Search) -> None:
        self._condition = condition_of(search)

    def matches(self, content: Content) -> bool:
        """True if the search finds a message."""
        return DecodedMessage(content.msg, content.fields).satisfies(self._condition)


matcher = Matcher
