"""Runs the stages of a table query that follow the scan, such as `sort` or a second `stats`, on the collected rows.

The rows are in memory, or in a memory-mapped file if they were spilled to the disk. Sorting is put off for as long as
possible: `order_by` only notes the keys.
"""

from collections import deque
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import TableLimitError
from common.query.arrow import columns
from common.query.conditions.condition_tree import Subject
from common.query.grouping.group_by_dimensions import TEXT, shape_field
from common.query.hints.result_warnings import Caveats
from common.query.hints.unparsable_values import unreadable_tests
from common.query.pipelines.column_types import NOW, Schema, SortKey, Timeframe
from common.query.pipelines.expressions import Aggregate, Dimension
from common.query.pipelines.stage_row_interfaces import WholeTable
from common.query.stages.base import RowStage, Stage, TableStage
from common.query.stages.stats import Stats
from nodes.query.evaluation.arrow_rows_for_stages import TableRows
from nodes.query.evaluation.time_buckets import PhasedSteps, Steps
from nodes.query.reducers.grouping import first_rows
from nodes.query.reducers.table.aggregation import Aggregation, check_size
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.resources.spill import Workspace, release_memory


class TableContext(NamedTuple):
    """What all stages of one table share."""

    timeframe: Timeframe
    steps: Steps | PhasedSteps
    workspace: Workspace


class ResultTable(WholeTable):
    """The table between two stages.

    Attributes:
        order: that the rows should have; equal rows are in order already.
    """

    def __init__(self, rows: pa.Table, schema: Schema, context: TableContext, limits: ScanLimits) -> None:
        self.schema = schema
        self.timeframe = context.timeframe
        self.order: list[SortKey] = []
        self._rows = rows
        self._context = context
        self._memory = context.workspace.memory
        self._limits = limits
        self._caveats = Caveats()  # of the present stage

    def run(self, stage: Stage) -> Caveats:
        """Apply a stage. In its caveats, `approximate` has only the columns that the stage itself has rounded."""
        self._limits.budget.check()
        self._caveats = Caveats()
        self._look_for_unreadable(stage)
        output_schema = self.schema.copy()
        stage.advance(output_schema)
        if isinstance(stage, TableStage):
            self._add_columns(stage.reads())
            stage.apply(self)
        elif isinstance(stage, RowStage):
            self._transform(stage, output_schema)
        self.schema = output_schema
        return self._caveats

    def warn(self, hint: str) -> None:
        self._caveats.hint = self._caveats.hint or hint

    def order_by(self, keys: Sequence[SortKey]) -> None:
        self.order = [*keys, *self.order]

    def in_order(self, limit: int | None = None) -> pa.Table:
        """Return the rows in their order, or only the first `limit`. Raises TableLimitError if they are too large.

        A small limit is served without sorting the whole table.
        """
        limit = len(self._rows) if limit is None else min(limit, len(self._rows))
        if len(self._rows) < 2:  # noqa: PLR2004
            return self._rows[:limit]
        # A column without any value cannot change the order, but would be compared for all rows that tie.
        keys = [key for key in dict.fromkeys(self.order) if self._rows[key.column].null_count < len(self._rows)]
        if not keys:
            return self._rows[:limit]

        # For a small share of the rows, select the first ones without a full sort. `sortable` renames the columns, and
        # appends helpers by which texts that spell numbers sort numerically. Undo both afterwards.
        if limit < len(self._rows) // 8:
            check_answer_size(self._rows.nbytes * limit // len(self._rows), self._memory.answer_bytes)
            first = first_rows(*columns.sortable(self._rows, keys), limit)
            return first.select(range(self._rows.num_columns)).rename_columns(self._rows.column_names)

        # Otherwise sort the whole table, and keep it sorted.
        check_answer_size(self._rows.nbytes, self._memory.answer_bytes)  # sorting copies the rows
        self._set(self._rows.combine_chunks())
        sortable, order = columns.sortable(self._rows, keys)
        indices = pc.sort_indices(sortable.combine_chunks(), order)
        del sortable
        self.replace(self._rows.take(indices))
        return self._rows[:limit]

    def in_any_order(self) -> pa.Table:
        return self._rows

    def replace(self, rows: pa.Table) -> None:
        check_size(rows.nbytes)
        self._set(rows)
        self.order = []

    def set_column(self, name: str, cells: pa.Array) -> None:
        others = self._rows.select([other for other in self._rows.column_names if other != name])
        self._rows = others.append_column(name, cells)

    def grouped(self, aggregates: Sequence[Aggregate], by: Sequence[Dimension], *, consumes: bool) -> pa.Table:
        """Group the rows by some dimensions, and return a table with the aggregates of each group.

        With `consumes`, the rows are freed while they are read, so the caller must replace them.
        """
        # `first` and `last` depend on the order of the rows, so carry out any sort that was put off.
        if any(aggregate.implementation().picks_row for aggregate in aggregates):
            self.replace(self.in_order())
        stats = Stats(tuple(aggregates), tuple(by))
        aggregation = Aggregation(stats, self.schema, self.timeframe, self._context.workspace, self._step_starts)
        for rows in self._slices(consumes=consumes):
            aggregation.add(aggregation.partials(rows))
        table = aggregation.finish()
        self._caveats.approximate |= aggregation.approximate
        return table

    def _step_starts(self, times: pa.Array) -> pa.Array:
        """`Steps.starts` for times in any order."""
        ascending = times.unique().sort()
        return self._context.steps.starts(ascending).take(pc.index_in(times, ascending))

    def _set(self, rows: pa.Table) -> None:
        self._rows = rows
        if rows.nbytes > self._memory.small_bytes:
            release_memory()

    def _look_for_unreadable(self, stage: Stage) -> None:
        """Record a caveat if the stage compares a text column with a number, and a value cannot be parsed."""
        texts = {field.name for field in self._rows.schema if field.type == pa.string()}
        if any(term.subject in texts for condition in stage.conditions() for term in unreadable_tests(condition)):
            for rows in self._slices():
                rows.note_unreadable(stage, texts)

    def _add_columns(self, subjects: Sequence[Subject]) -> None:
        """Add each of these columns that the table lacks, before a stage reads them.

        One such as `@shape(path)` is computed from its field. A field that an earlier stage removed becomes all null.
        """
        for subject in subjects:
            if isinstance(subject, str) and subject not in (NOW, *self._rows.column_names):
                cells = [columns.plain(rows.read(subject)) for rows in self._slices()]
                self.set_column(subject, pa.chunked_array(cells, pa.string()))

    def _transform(self, stage: RowStage, output_schema: Schema) -> None:
        """Apply a stage that works row by row, to one slice of the table at a time."""
        # A table of messages may have a column `@shape(NAME)`. That becomes wrong if the stage changes NAME.
        outdated = []
        if self.schema.is_open:
            for name in self._rows.column_names:
                source = shape_field(name)
                if source and source != TEXT and stage.changes(source):
                    outdated.append(name)
        # Sorting is put off for as long as possible, but it must happen before one of its keys changes.
        if any(stage.changes(key.column) or key.column in outdated for key in self.order):
            self.replace(self.in_order())
        self._rows = self._rows.drop_columns(outdated)

        if not len(self._rows):  # A table without rows must still get the columns that the stage makes.
            types = {field.name: field.type for field in self._rows.schema if not stage.changes(field.name)}
            types |= {name: columns.type_of(column.kind) for name, column in output_schema.columns.items()}
            self._rows = pa.table({name: pa.nulls(0, column_type) for name, column_type in types.items()})
            return
        parts = []
        for rows in self._slices(consumes=True):
            stage.apply(rows)
            parts.append(self._context.workspace.keep(rows.to_table()))
        self._rows = pa.concat_tables(parts)
        check_size(self._rows.nbytes)

    def _slices(self, *, consumes: bool = False) -> Iterator[TableRows]:
        """Yield the table in slices, and collect the caveats that the caller's work leaves on each.

        With `consumes`, each slice is freed after its use, so a stage does not hold both its input and its output.
        """
        batches = deque(columns.slices(self._rows))
        is_large = self._rows.nbytes > self._memory.resident_bytes
        if consumes:
            del self._rows
        start = 0
        while batches:
            batch = batches.popleft()
            if is_large:
                release_memory()
            self._limits.budget.check()
            cells = dict(zip(batch.column_names, batch.columns, strict=True))
            rows = TableRows(cells, self._limits.budget, start, self.timeframe.now_ms)
            yield rows

            # Each slice gets a fresh time budget.
            self._limits.start_batch(len(batch))
            self._caveats.add(rows.caveats)
            start += len(batch)


def check_answer_size(nbytes: int, limit_bytes: int) -> None:
    if nbytes > limit_bytes:
        raise TableLimitError(
            f"the rows exceed {limit_bytes // 10**6} MB, too much to sort and send; "
            "add a stage such as | limit 1000, or raise [memory] budget_mb"
        )
