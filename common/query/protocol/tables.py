"""Defines the request and the reply of a table query.

One node computes the whole table, and sends its rows in pages.
"""

import functools
import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Annotated, Any, ClassVar, NamedTuple, get_args

import cramjam
import msgspec
from msgspec import Meta
from msgspec.structs import replace

from common.errors import InvalidMessageError
from common.protocol import codec
from common.protocol.log_message import Vector
from common.protocol.requests_and_replies import REASON_CHARACTERS, REPLY_BYTES, BaseScan, Ticket, WireReply
from common.query.conditions.condition_tree import RECORD_SPELLINGS, Builtin, Condition, Term, Unreadable, ValueKind
from common.query.hints.result_warnings import EXAMPLE_CHARACTERS, Caveats, UnreadableValue
from common.query.pipelines.column_types import COLUMNS, Name
from common.query.pipelines.pipeline_plans import Plan, WindowPlan

PLAN_CHARACTERS = 131_072  # limit on a plan as JSON
SKIPPED_COLUMNS = 1_000  # limit on the columns whose skipped values are reported
PLAIN_BYTES = 65_536  # longer pages are compressed, because a node and a facade each hold a whole answer

Amount = Annotated[int, Meta(ge=0)]

_decode_plan: Callable[[str], Plan] = msgspec.json.Decoder(Plan | WindowPlan).decode

# In a plan, a term on `@record(status)` or its kin has this name instead of the subject's number. Stored rules have
# that form.
_SUBJECT_NAMES = {
    str(subject.value): f'"\\u0000{RECORD_SPELLINGS[subject]}"' for subject in Builtin if subject in RECORD_SPELLINGS
}
_TERM_TAGS = "|".join(str(kind.__struct_config__.tag) for kind in get_args(Condition) if issubclass(kind, Term))
_TERM_ON_RECORD_VALUE = re.compile(rf'(\["(?:{_TERM_TAGS})",)({"|".join(_SUBJECT_NAMES)})(?=,)')


class Tabulate(BaseScan, frozen=True, kw_only=True):
    """Asks a logging node for a table about the whole range. Answered by Tabulated.

    Attributes:
        plan: see `encoded_plan`.
        job: a random number that all requests for one table share. A node that does not know it starts to compute.
        ticket: if it equals `job`, a node answers PENDING while it computes. Otherwise it answers without pages.
        run, page: the `run` of the last reply, and the page wanted of it. Another computation sends its first page.
        now_ms: the result of `now()`; 0 for the node's time.
        needs_details: only a node that knows the details of kinds may answer. Any other refuses the unknown field.
    """

    newest_first: ClassVar[bool] = False

    plan: Annotated[str, Meta(max_length=PLAN_CHARACTERS)]
    job: Ticket = 0
    run: Ticket = 0
    page: Amount = 0
    now_ms: Amount = 0
    needs_details: bool = False

    def table_key(self) -> int | bytes:
        """Identify the table across retries and pages: by `job` if it is set, otherwise by the query."""
        return self.job or msgspec.msgpack.encode(replace(self, run=0, page=0, ticket=0, session=()))


class Skipped(NamedTuple):
    """The values that could not be read as numbers for the columns of one name, and one of them or ""."""

    column: Name
    values: Amount
    example: Annotated[str, Meta(max_length=EXAMPLE_CHARACTERS)] = ""


class UnreadableCell(NamedTuple):
    """A cell that a comparison on a column could not read."""

    column: Name
    kind: ValueKind
    example: Annotated[str, Meta(max_length=EXAMPLE_CHARACTERS)]


class Tabulated(WireReply, frozen=True, kw_only=True):
    """One page of a table. The plan gives its columns.

    Attributes:
        rows: a JSON array of rows, each an array of cells, or a Zstandard frame of it.
        run: a random number that names this computation. Pages of different ones do not fit together.
        refusal: the limit that the table exceeds, or "".
        pages: the page count; 0 while the node is computing. Only the first page has the attributes below.
        messages: the number of messages that the search has selected.
        skipped, approximate, unmatched, unreadable, hint: its Caveats.
        is_readable, omits_nothing, node, vector: as in BaseScanReply.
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
    hint: Annotated[str, Meta(max_length=REASON_CHARACTERS)] = ""
    is_readable: bool | None = None
    omits_nothing: bool | None = None
    node: Annotated[str, Meta(max_length=64)] = ""
    vector: Vector = ()

    @property
    def caveats(self) -> Caveats:
        """The table's warnings, such as skipped values, converted from their wire form.

        Only the first page has them.
        """
        cell = self.unreadable
        return Caveats(
            skipped=Counter({skipped.column: skipped.values for skipped in self.skipped}),
            examples={skipped.column: skipped.example for skipped in self.skipped},
            approximate=set(self.approximate),
            unmatched=self.unmatched,
            unreadable=UnreadableValue(Unreadable(cell.column, cell.kind), cell.example) if cell else None,
            hint=self.hint,
        )

    def with_caveats(self, caveats: Caveats, columns: Sequence[str]) -> "Tabulated":
        """Return this page with the table's caveats, truncated to the wire limits. `columns` are the table's."""
        skipped = [Skipped(name, values, caveats.examples[name]) for name, values in caveats.skipped.items()]
        value = caveats.unreadable
        return replace(
            self,
            skipped=tuple(skipped[:SKIPPED_COLUMNS]),
            approximate=tuple(name for name in columns if name in caveats.approximate),
            unmatched=caveats.unmatched,
            unreadable=UnreadableCell(str(value.term.subject), value.term.kind, value.example) if value else None,
            hint=caveats.hint[:REASON_CHARACTERS],
        )

    def json_rows(self) -> bytes:
        if self.rows.startswith(b"["):
            return self.rows
        return bytes(cramjam.zstd.decompress(self.rows, max_output_size=REPLY_BYTES))


class Answer(NamedTuple):
    """A whole table. Whoever shows its rows, or anything computed from them, must also pass on its `caveats`."""

    pages: Sequence[Tabulated]

    @property
    def messages(self) -> int:
        """The number of messages that the search has selected."""
        return self.pages[0].messages

    @property
    def caveats(self) -> Caveats:
        return self.pages[0].caveats

    @property
    def is_readable(self) -> bool | None:
        """As in BaseScanReply."""
        return self.pages[0].is_readable

    @property
    def omits_nothing(self) -> bool | None:
        """As in BaseScanReply."""
        return self.pages[0].omits_nothing

    @property
    def node(self) -> str:
        return self.pages[0].node

    def rows(self) -> Iterator[list[Any]]:
        """The cells of each row. Only one page is decoded at a time."""
        for page in self.pages:
            yield from msgspec.json.decode(page.json_rows())


def packed_rows(json_rows: bytes) -> bytes:
    """Encode `Tabulated.rows`: JSON, compressed with Zstandard if it is longer than PLAIN_BYTES."""
    return json_rows if len(json_rows) <= PLAIN_BYTES else bytes(cramjam.zstd.compress(json_rows, level=1))


def encoded_plan(plan: Plan) -> str:
    """The JSON that requests carry and rules store."""
    encoded = msgspec.json.encode(plan).decode()
    return _TERM_ON_RECORD_VALUE.sub(lambda term: term[1] + _SUBJECT_NAMES[term[2]], encoded)


@functools.lru_cache(maxsize=256)
def decoded_plan(encoded: str) -> Plan:
    """The plan of a request; raises InvalidMessageError if it is not valid."""
    for number, name in _SUBJECT_NAMES.items():
        encoded = re.sub(rf'(\["(?:{_TERM_TAGS})",){re.escape(name)}', rf"\g<1>{number}", encoded)
    try:
        return _decode_plan(encoded)
    except (msgspec.DecodeError, RecursionError) as error:
        raise InvalidMessageError(f"the plan of a table is not valid: {error}") from error


codec.register(Tabulate, Tabulated)
