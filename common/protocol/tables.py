"""The messages of table queries. One node computes a whole table, and sends its rows in pages."""

import functools
from typing import Annotated, ClassVar, NamedTuple

import cramjam
import msgspec
from msgspec import Meta

from common.errors import InvalidMessageError
from common.protocol.content import Vector
from common.protocol.messages import REASON_CHARACTERS, REPLY_BYTES, BaseScan, Ticket, WireReply
from common.query.table.plan import COLUMNS, Name, Plan
from common.query.tree import ValueKind

PLAN_CHARACTERS = 131_072  # limit on a plan as JSON
SKIPPED_COLUMNS = 1_000  # limit on the columns whose skipped values are reported
EXAMPLE_CHARACTERS = 100  # the example of a skipped value is truncated to this length
PLAIN_BYTES = 65_536  # longer pages are compressed, because a node and a facade each hold a whole answer

Amount = Annotated[int, Meta(ge=0)]

_decode_plan = msgspec.json.Decoder(Plan).decode


class Tabulate(BaseScan, frozen=True, kw_only=True):
    """Asks a logging node for a table about the whole range. Answered by Tabulated.

    Attributes:
        plan: see `encoded_plan`.
        job: a random number that all requests for one table share. A node that does not know it starts to compute.
        ticket: if it equals `job`, a node answers PENDING while it computes. Otherwise it answers without pages.
        run, page: the `run` of the last reply, and the page wanted of it. Another run answers with its first page.
    """

    newest_first: ClassVar[bool] = False

    plan: Annotated[str, Meta(max_length=PLAN_CHARACTERS)]
    job: Ticket = 0
    run: Ticket = 0
    page: Amount = 0


class Skipped(NamedTuple):
    """The values that could not be read as numbers for the columns of one name, and one of them or ""."""

    column: Name
    values: Amount
    example: Annotated[str, Meta(max_length=EXAMPLE_CHARACTERS)] = ""


class UnreadableCell(NamedTuple):
    """A cell that a comparison after the first Stats could not read."""

    column: Name
    kind: ValueKind
    example: Annotated[str, Meta(max_length=EXAMPLE_CHARACTERS)]


class Tabulated(WireReply, frozen=True, kw_only=True):
    """One page of a table. The plan gives its columns.

    Attributes:
        rows: a JSON array of rows, each an array of cells, or a Zstandard frame of it.
        run: a random number that names this computation. Pages of different runs do not fit together.
        refusal: the limit that the table exceeds, or "".
        pages: the page count; 0 while the node is computing. Only the first page has the next six attributes.
        messages: the number of messages that the search has selected.
        skipped: for each name with skipped values, also if a later stage has dropped its column.
        approximate: the columns that are, or are computed from, an approximate percentile or a number from 2**53 on.
        unmatched: the number of messages that did not fit a stage of the search.
        unreadable: the first cell that a comparison could not read.
        is_readable, node, vector: as in BaseScanReply.
    """

    rows: bytes
    run: Ticket = 0
    refusal: Annotated[str, Meta(max_length=REASON_CHARACTERS)] = ""
    pages: Amount = 1
    messages: Amount = 0
    skipped: Annotated[tuple[Skipped, ...], Meta(max_length=SKIPPED_COLUMNS)] = ()
    approximate: Annotated[tuple[Name, ...], Meta(max_length=COLUMNS)] = ()
    unmatched: Amount = 0
    unreadable: UnreadableCell | None = None
    is_readable: bool | None = None
    node: Annotated[str, Meta(max_length=64)] = ""
    vector: Vector = ()

    def json_rows(self) -> bytes:
        if self.rows.startswith(b"["):
            return self.rows
        return bytes(cramjam.zstd.decompress(self.rows, max_output_size=REPLY_BYTES))


def packed_rows(json_rows: bytes) -> bytes:
    """The attribute `rows` of a page."""
    return json_rows if len(json_rows) <= PLAIN_BYTES else bytes(cramjam.zstd.compress(json_rows, level=1))


def encoded_plan(plan: Plan) -> str:
    return msgspec.json.encode(plan).decode()


@functools.lru_cache(maxsize=256)
def decoded_plan(encoded: str) -> Plan:
    """The plan of a request; raises InvalidMessageError if it is not valid."""
    try:
        return _decode_plan(encoded)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidMessageError(f"the plan of a table is not valid: {error}") from error
