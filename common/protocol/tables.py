"""The messages of table queries. One node computes a whole table, and sends its rows in pages."""

import functools
from typing import Annotated, ClassVar, NamedTuple

import msgspec
from msgspec import Meta

from common.errors import InvalidMessageError
from common.protocol.content import Vector
from common.protocol.messages import BaseScan, Ticket, WireReply
from common.query.table.plan import COLUMNS, Name, Plan

PLAN_CHARACTERS = 131_072  # limit on a plan as JSON
EXAMPLE_CHARACTERS = 100  # the example of a skipped value is truncated to this length

Amount = Annotated[int, Meta(ge=0)]

_decode_plan = msgspec.json.Decoder(Plan).decode


class Tabulate(BaseScan, frozen=True, kw_only=True):
    """Asks a logging node for a table about the whole range. Answered by Tabulated.

    Attributes:
        plan: see `encoded_plan`.
        result, page: ask for a later page of a table that this node has computed; 0 for a new table.
    """

    newest_first: ClassVar[bool] = False

    plan: Annotated[str, Meta(max_length=PLAN_CHARACTERS)]
    result: Ticket = 0
    page: Amount = 0


class Skipped(NamedTuple):
    """The values that could not be read as numbers for the columns of one name, and one of them or ""."""

    column: Name
    values: Amount
    example: Annotated[str, Meta(max_length=EXAMPLE_CHARACTERS)] = ""


class Tabulated(WireReply, frozen=True, kw_only=True):
    """One page of a table. The plan gives its columns.

    Attributes:
        rows: a JSON array of rows, each an array of cells, which a facade passes on without decoding it.
        result, pages: the number under which the node keeps the table for a short time, and the number of its pages.
        messages: the number of messages that the search has selected.
        skipped: for each name with skipped values, also if a later stage has dropped its column.
        approximate: the columns that are, or are computed from, an approximate percentile.
        unmatched: the number of messages that did not fit a stage of the search.
        node, vector: as in BaseScanReply.
    """

    rows: bytes
    result: Ticket = 0
    pages: Amount = 1
    messages: Amount = 0
    skipped: Annotated[tuple[Skipped, ...], Meta(max_length=1_000)] = ()
    approximate: Annotated[tuple[Name, ...], Meta(max_length=COLUMNS)] = ()
    unmatched: Amount = 0
    node: Annotated[str, Meta(max_length=64)] = ""
    vector: Vector = ()


def encoded_plan(plan: Plan) -> str:
    return msgspec.json.encode(plan).decode()


@functools.lru_cache(maxsize=256)
def decoded_plan(encoded: str) -> Plan:
    """The plan of a request; raises InvalidMessageError if it is not valid."""
    try:
        return _decode_plan(encoded)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidMessageError(f"the plan of a table is not valid: {error}") from error
