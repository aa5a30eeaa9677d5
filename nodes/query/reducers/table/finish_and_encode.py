"""Finishes a table query after its scan: runs the remaining stages, and encodes the rows as pages of JSON.

It also collects the *caveats*, which warn about skipped values and about columns that are approximate.
"""

from collections.abc import Callable, Iterator, Sequence

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.errors import TableLimitError
from common.protocol.requests_and_replies import PAGE_BYTES, REPLY_BYTES
from common.query.arrow import columns
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import Kind
from common.query.protocol.tables import Tabulated, packed_rows
from common.query.stages.base import Stage
from common.query.stages.stats import Stats
from nodes.query.reducers.table.post_scan_stages import ResultTable, check_answer_size
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.resources.scan_time_limits import BATCH_S, ScanLimits

ROW_BYTES = REPLY_BYTES - PAGE_BYTES  # The limit on the size of one row.
ENCODED_CELLS = 8_192  # So many cells are encoded at once, which holds the interpreter lock.


def pages_of(reducer: TableReducer, unmatched: int, limits: ScanLimits) -> list[Tabulated]:
    """Run the remaining stages after a complete scan, and return the pages of the answer.

    `unmatched` is the number of messages that did not fit a stage of the search. The first page has the caveats.

    Raises:
        TableLimitError: the table is too large.
        OverrunError: a condition takes too long, or `limits` were cancelled.
    """
    limits.budget.limit_s = BATCH_S
    table = reducer.result(limits)
    caveats = Caveats(unmatched=unmatched)
    caveats.add(reducer.caveats)

    # Track which columns are approximate: first through the stages that ran during the scan, and then through the later
    # ones as they run.
    precision = _Precision()
    for stage in reducer.scanned:
        # A number that is too large for an exact float also makes its column approximate. That can be checked only for
        # the last scanned stage, because `table` is its output.
        is_last = stage is reducer.scanned[-1]
        precision.follow(stage, reducer.caveats.approximate | (_inexact_columns(table, stage) if is_last else set()))
    for stage in reducer.later:
        stage_caveats = table.run(stage)
        caveats.add(stage_caveats)
        precision.follow(stage, stage_caveats.approximate | _inexact_columns(table, stage))

    # Sort the rows, keep the visible columns, and encode them as pages.
    shown = table.schema.shown
    caveats.approximate = precision.approximate.intersection(shown)
    rows = table.in_order().select(list(shown))
    kinds = [column.kind for column in shown.values()]
    first, *others = map(packed_rows, _pages(rows, kinds, limits.budget.check, limits.memory.answer_bytes))
    first_page = Tabulated(
        rows=first,
        messages=reducer.messages,
        is_readable=reducer.readability.holds,
        omits_nothing=reducer.omissions.holds,
    )
    return [first_page.with_caveats(caveats, list(shown)), *(Tabulated(rows=page) for page in others)]


class _Precision:
    """Follows through the stages which columns are approximate, or are computed from such a column."""

    def __init__(self) -> None:
        self.approximate: set[str] = set()
        self._has_selected = False  # an approximate column has decided which rows are left, or in what order

    def follow(self, stage: Stage, rounded: set[str]) -> None:
        """Update the set of approximate columns after a stage. `rounded` are those that it has rounded itself.

        A column that is computed from an approximate one is approximate too. So is every aggregate, once an approximate
        column has decided which rows remain.
        """
        # A stage that writes nothing, such as `where` or `sort`, selects or orders the rows by what it reads.
        if not stage.writes():
            self._has_selected |= not self.approximate.isdisjoint(stage.reads())
        affects_all = self._has_selected and isinstance(stage, Stats)
        written = {
            name
            for name in stage.writes()
            if affects_all or name in rounded or not self.approximate.isdisjoint(stage.sources_of(name))
        }

        # A column that the stage has replaced or removed loses its flag, unless the new values are approximate too.
        self.approximate = {name for name in self.approximate if not stage.changes(name)} | written


def _inexact_columns(table: ResultTable, stage: Stage) -> set[str]:
    """The columns in which a stage has written a number that is too large to be exact."""
    rows = table.in_any_order()
    return {name for name in stage.writes() if name in rows.column_names and columns.has_huge(rows[name])}


def _pages(table: pa.Table, kinds: Sequence[Kind], check: Callable[[], None], limit_bytes: int) -> Iterator[bytes]:
    """Encode a table as one or more JSON arrays of rows, each of about PAGE_BYTES.

    `check` is called regularly, and may raise to cancel. Raises TableLimitError beyond `limit_bytes` in total.
    """
    page, page_bytes, total_bytes = list[bytes](), 0, 0
    for batch in filter(len, table.to_batches(ENCODED_CELLS // len(kinds))):
        check()
        for rows in _encoded(batch, kinds):
            if page and page_bytes + len(rows) > PAGE_BYTES:
                yield b"[%b]" % b",".join(page)
                page, page_bytes = [], 0
            page.append(rows)
            page_bytes += len(rows)
            total_bytes += len(rows)
            check_answer_size(total_bytes, limit_bytes)
    yield b"[%b]" % b",".join(page)


def _encoded(batch: pa.RecordBatch, kinds: Sequence[Kind]) -> Iterator[bytes]:
    """Yield the rows as JSON without the outer brackets, and halve the batch until each piece fits into a reply."""
    if len(batch) == 1 or batch.nbytes <= PAGE_BYTES:
        rows = msgspec.json.encode(list(zip(*map(_python_cells, batch.columns, kinds), strict=True)))[1:-1]
        if len(rows) <= ROW_BYTES:
            yield rows
            return
    if len(batch) == 1:
        raise TableLimitError(f"one row exceeds {ROW_BYTES // 10**6} MB; ask for fewer columns with long texts")
    yield from _encoded(batch[: len(batch) // 2], kinds)
    yield from _encoded(batch[len(batch) // 2 :], kinds)


def _python_cells(cells: pa.Array, kind: Kind) -> Sequence[object]:
    if cells.null_count == len(cells):
        return [None] * len(cells)
    if kind is Kind.TIME:  # as `ids.text_of_ms` spells it
        times = pc.min_element_wise(cells.cast(pa.int64()), ids.LAST_TEXT_MS, skip_nulls=False).cast(pa.timestamp("ms"))
        cells = pc.binary_join_element_wise(pc.binary_replace_slice(times.cast(pa.string()), 10, 11, "T"), "Z", "")
    return columns.python_numbers(cells) if kind is Kind.NUMBER else cells.to_pylist()
