"""Runs the stages after the first Stats, and encodes the rows as pages of JSON."""

from collections import deque
from collections.abc import Callable, Iterator, Sequence

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.errors import TableLimitError
from common.protocol.messages import PAGE_BYTES, REPLY_BYTES
from common.protocol.tables import EXAMPLE_CHARACTERS, SKIPPED_COLUMNS, Skipped, Tabulated, UnreadableCell, packed_rows
from common.query.readability import lenient, unreadable_tests
from common.query.table.plan import (
    Aggregate,
    Dimension,
    Kind,
    Limit,
    Math,
    PlanNode,
    Sort,
    SortKey,
    Stats,
    TableStage,
    Where,
    conditions_of,
    sources_of,
)
from nodes.query import quantities
from nodes.query.grouping import first_rows
from nodes.query.limits import BATCH_S, ScanLimits
from nodes.query.spill import release_memory
from nodes.query.table.reducer import TableReducer
from nodes.query.table.rows import Rows, finite, has_huge, only, python_numbers
from nodes.query.table.stats import Aggregation, check_size

ROW_BYTES = REPLY_BYTES - PAGE_BYTES  # limit on one of them
STAGE_ROWS, STAGE_BYTES = 32_768, 4_000_000  # that a stage takes at once; reading numbers holds the interpreter lock
ENCODED_CELLS = 8_192  # that are encoded at once, which holds the interpreter lock


def pages_of(reducer: TableReducer, unmatched: int, limits: ScanLimits) -> list[Tabulated]:
    """The answer after a complete scan.

    Raises:
        TableLimitError: the table is too large.
        OverrunError: a condition takes too long, or `limits` were cancelled.
    """
    limits.budget.limit_s = BATCH_S
    result = _Result(reducer, limits)
    for stage in reducer.later:
        limits.budget.check()
        result.apply(stage)
    result.sort()
    kinds, remarks = reducer.schema.columns, reducer.remarks
    pages = _pages(result.table, list(kinds.values()), limits.budget.check, limits.memory.answer_bytes)
    first, *others = map(packed_rows, pages)
    skipped = [Skipped(name, values, remarks.examples[name]) for name, values in remarks.skipped.items()]
    head = Tabulated(
        rows=first,
        messages=reducer.messages,
        skipped=tuple(skipped[:SKIPPED_COLUMNS]),
        approximate=tuple(name for name in kinds if name in result.approximate),
        unmatched=unmatched,
        unreadable=result.unreadable,
        is_readable=reducer.readability.is_readable,
    )
    return [head, *(Tabulated(rows=rows) for rows in others)]


class _Result:
    """The table between two stages. It is sorted only when a stage needs the order, because most rows may be dropped.

    Attributes:
        approximate: the columns that are approximate or rounded, or are computed from such a column.
    """

    table: pa.Table
    unreadable: UnreadableCell | None = None

    def __init__(self, reducer: TableReducer, limits: ScanLimits) -> None:
        self._schema, self._remarks, self._limits = reducer.schema, reducer.remarks, limits
        self._workspace = reducer.aggregation.workspace
        self.approximate = set[str]()
        self._order: list[SortKey] = []  # that the rows should have; equal rows are in order already
        self._is_selection_approximate = False
        for stage in reducer.earlier:
            if isinstance(stage, Where):
                self._is_selection_approximate |= self._reads_approximate(stage)
            elif stage.name in self._remarks.rounded or self._reads_approximate(stage):
                self.approximate.add(stage.name)
        self._finish(reducer.aggregation)

    def apply(self, stage: TableStage) -> None:
        self.unreadable = self.unreadable or next(self._unreadable_cells(stage), None)
        self._schema.apply(stage)
        self._remarks.rounded.clear()
        if isinstance(stage, Where | Sort):
            self._is_selection_approximate |= self._reads_approximate(stage)
        match stage:
            case Sort(keys):
                self._order = [*keys, *self._order]
            case Limit(rows):
                self.sort(rows)
            case Stats(aggregates):
                if any(aggregate.function in ("first", "last") for aggregate in aggregates):
                    self.sort()
                aggregation = Aggregation(stage, self._schema.columns, self._workspace)
                for some in self._slices(consumes=True):
                    aggregation.add(aggregation.partials(some))
                self._finish(aggregation)
            case Math(name):
                if any(key.name == name for key in self._order):
                    self.sort()
                self._transform(stage)
                is_approximate = self._reads_approximate(stage) or self._is_rounded(name)
                self.approximate = self.approximate | {name} if is_approximate else self.approximate - {name}
            case Where():
                self._transform(stage)

    def sort(self, limit: int | None = None) -> None:
        """Put the rows in order, and keep the first ones."""
        limit = len(self.table) if limit is None else min(limit, len(self.table))
        if not self._order or len(self.table) < 2:  # noqa: PLR2004
            self.table, self._order = self.table[:limit], []
            return
        keys, self._order = list(dict.fromkeys(self._order)), []
        answer_bytes = self._workspace.memory.answer_bytes
        if limit < len(self.table) // 8:
            _check_answer_size(self.table.nbytes * limit // len(self.table), answer_bytes)
            first = first_rows(*_with_sort_columns(self.table, keys), limit)
            self.table = first.select(range(self.table.num_columns)).rename_columns(self.table.column_names)
            return
        _check_answer_size(self.table.nbytes, answer_bytes)  # sorting copies the rows
        self._replace(self.table.combine_chunks())
        sortable, order = _with_sort_columns(self.table, keys)
        indices = pc.sort_indices(sortable.combine_chunks(), order)[:limit]
        del sortable
        self._replace(self.table.take(indices))

    def _replace(self, table: pa.Table) -> None:
        self.table = table
        if table.nbytes > self._workspace.memory.small_bytes:
            release_memory()

    def _finish(self, aggregation: Aggregation) -> None:
        self.table = aggregation.finish()
        stats = aggregation.stats
        columns: list[Dimension | Aggregate] = [*stats.by, *stats.aggregates]
        self._order = [SortKey(dimension.name) for dimension in stats.by]
        self.approximate = aggregation.approximate | {
            column.name
            for column in columns
            if self._is_selection_approximate or self._reads_approximate(column) or self._is_rounded(column.name)
        }

    def _unreadable_cells(self, stage: TableStage) -> Iterator[UnreadableCell]:
        for condition in conditions_of(stage):
            for term, test in unreadable_tests(condition).items():
                name = str(term.subject)
                for rows in self._slices() if self._schema.columns[name] is Kind.TEXT else ():
                    if (mask := rows.meeting(test)).true_count:
                        cells = rows.columns[name].filter(pc.and_(mask, rows.meeting(lenient(condition))))
                        yield from (
                            UnreadableCell(name, term.kind, cell.as_py()[:EXAMPLE_CHARACTERS]) for cell in cells
                        )

    def _reads_approximate(self, node: PlanNode) -> bool:
        return not self.approximate.isdisjoint(sources_of(node))

    def _is_rounded(self, name: str) -> bool:
        return name in self._remarks.rounded or (self.table[name].type == pa.float64() and has_huge(self.table[name]))

    def _transform(self, stage: Math | Where) -> None:
        parts = []
        for rows in self._slices(consumes=True):
            rows.apply(stage)
            parts.append(self._workspace.keep(pa.table(rows.columns)))
        empty = dict.fromkeys(self._schema.columns, pa.nulls(0))
        self.table = pa.concat_tables(parts) if parts else pa.table(empty)
        check_size(self.table.nbytes)

    def _slices(self, *, consumes: bool = False) -> Iterator[Rows]:
        """The rows of the table. A stage that `consumes` them does not hold both its input and its output."""
        start, batches = 0, deque(_batches(self.table))
        is_large = self.table.nbytes > self._workspace.memory.resident_bytes
        if consumes:
            del self.table
        while batches:
            batch = batches.popleft()
            if is_large:
                release_memory()
            self._limits.budget.check()
            yield (rows := Rows(dict(zip(batch.column_names, batch.columns, strict=True)), self._limits.budget, start))
            self._limits.start_batch(len(batch))
            self._remarks.add(rows.remarks)
            start += len(batch)


def _batches(table: pa.Table) -> Iterator[pa.RecordBatch]:
    rows = 1 + STAGE_BYTES * len(table) // (1 + table.nbytes)
    return filter(len, table.to_batches(min(rows, STAGE_ROWS)))


def _spelled_numbers(texts: pa.Array) -> pa.Array:
    """Blanks, signs and digits all sort before ":", which rules out most other texts by their first byte."""
    return finite(quantities.numbers(only(texts, pc.less(texts, ":"))))


def _with_sort_columns(table: pa.Table, keys: Sequence[SortKey]) -> tuple[pa.Table, list[tuple[str, str]]]:
    """The table with numbers as names and maybe more columns, and the order by which Arrow sorts it like cells."""
    columns, order = table.columns, []
    for key in keys:
        cells, direction = table[key.name], "descending" if key.descending else "ascending"
        if cells.type == pa.string():
            numbers = pa.chunked_array([_spelled_numbers(batch[0]) for batch in _batches(table.select([key.name]))])
            if numbers.null_count < len(numbers):
                order.append((str(len(columns)), direction))
                columns.append(pc.if_else(cells.is_valid(), numbers.fill_null(float("inf")), numbers))
        order.append((str(table.column_names.index(key.name)), direction))
    return pa.table(columns, names=list(map(str, range(len(columns))))), order


def _check_answer_size(nbytes: int, limit_bytes: int) -> None:
    if nbytes > limit_bytes:
        raise TableLimitError(
            f"the rows have over {limit_bytes // 10**6} MB, too much to sort and send; "
            "add a stage such as | limit 1000, or raise [memory] budget_mb"
        )


def _pages(table: pa.Table, kinds: Sequence[Kind], check: Callable[[], None], limit_bytes: int) -> Iterator[bytes]:
    """At least one JSON array of rows."""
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
            _check_answer_size(total_bytes, limit_bytes)
    yield b"[%b]" % b",".join(page)


def _encoded(batch: pa.RecordBatch, kinds: Sequence[Kind]) -> Iterator[bytes]:
    """The rows as JSON without the outer brackets, in pieces that fit into a reply."""
    if len(batch) == 1 or batch.nbytes <= PAGE_BYTES:
        rows = msgspec.json.encode(list(zip(*map(_python_cells, batch.columns, kinds), strict=True)))[1:-1]
        if len(rows) <= ROW_BYTES:
            yield rows
            return
    if len(batch) == 1:
        raise TableLimitError(f"one row has over {ROW_BYTES // 10**6} MB; ask for fewer columns with long texts")
    yield from _encoded(batch[: len(batch) // 2], kinds)
    yield from _encoded(batch[len(batch) // 2 :], kinds)


def _python_cells(cells: pa.Array, kind: Kind) -> Sequence[object]:
    if kind is Kind.TIME:  # as `ids.text_of_ms` spells it
        times = pc.min_element_wise(cells.cast(pa.int64()), ids.LAST_TEXT_MS, skip_nulls=False).cast(pa.timestamp("ms"))
        cells = pc.binary_join_element_wise(pc.binary_replace_slice(times.cast(pa.string()), 10, 11, "T"), "Z", "")
    return python_numbers(cells) if kind is Kind.NUMBER else cells.to_pylist()
