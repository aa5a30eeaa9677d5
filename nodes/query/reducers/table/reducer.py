"""The reducer of table queries: runs the first stages of a query on each batch, until a stage needs all rows.

If that stage is `stats`, the scan also groups the rows: it reduces each batch to *partials*, which are groups with
states that can be merged. Otherwise it collects the rows. The remaining stages run after the scan; see
`finish_and_encode.py`.
"""

import itertools
from collections.abc import Sequence
from typing import NamedTuple, TypeGuard

import pyarrow as pa

from common import ids
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import ERROR_DIMENSIONS, And, Builtin, Condition, Pattern, Subject
from common.query.conditions.search_cost_limits import FORM_COST, cost_of
from common.query.grouping.group_by_dimensions import LEVEL, is_field, refuse_unknown
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import TIME, Kind, SortKey, Timeframe
from common.query.pipelines.pipeline_plans import Plan, schema_after
from common.query.protocol.search import stages_of
from common.query.protocol.tables import Tabulate, decoded_plan
from common.query.stages.base import RowStage, Stage
from common.query.stages.stats import Stats
from nodes.query.evaluation import apply_search_to_batch, group_by_dimensions, later_parts
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.time_buckets import PhasedSteps, Steps
from nodes.query.reducers.base import ParallelReducer
from nodes.query.reducers.table.aggregation import Aggregation, Partials
from nodes.query.reducers.table.post_scan_stages import ResultTable, TableContext
from nodes.query.reducers.table.ungrouped_rows import MessageList
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.resources.spill import Workspace
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch


class ReducedBatch(NamedTuple):
    """The matches of a batch: their number, and their partials or their rows. It has neither if no row is left."""

    messages: int
    caveats: Caveats
    partials: Partials | None = None
    rows: pa.Table | None = None


class TableReducer(ParallelReducer[Tabulate, ReducedBatch]):
    """The state of a table while its range is scanned.

    Attributes:
        scanned, later: the stages that run within the scan, and the others.
        stats: the last of the scanned stages, if it groups.
        collected: the groups or the rows so far.
        messages: the number of matches so far.
        caveats: of the stages within the scan; see `ResultTable.run`.
    """

    reads_all = True

    def __init__(self, request: Tabulate, limits: ScanLimits, workspace: Workspace) -> None:
        super().__init__(request, limits)
        self.plan = plan = decoded_plan(request.plan)

        # The leading stages that work row by row run during the scan.
        self._row_stages = [*itertools.takewhile(_is_row_stage, plan.stages)]
        self._schema = schema_after(self._row_stages)
        self.context = _context_of(request, plan, workspace)
        self.scanned: list[Stage] = [*self._row_stages]
        self.later = plan.stages[len(self.scanned) :]
        self.messages = 0
        self.caveats = Caveats()
        refuse_unknown(name for stage in plan.stages for name in stage.reads() if isinstance(name, str))

        # If `stats` comes next, it runs during the scan too. Otherwise the scan only collects rows.
        self.collected: Aggregation | MessageList
        self.stats = self.later[0] if self.later and isinstance(self.later[0], Stats) else None
        if self.stats:
            self.scanned.append(self.stats)
            self.later = self.later[1:]
            timeframe, steps, _ = self.context
            further_parts = later_parts.further_parts([*stages_of(request.search), *self.scanned])
            if further_parts:
                self.further_parts = condition_tree.Or(tuple(dict.fromkeys(further_parts.values())))
            self.collected = Aggregation(
                self.stats,
                self._schema,
                timeframe,
                workspace,
                steps.starts,
                includes_ends=plan.includes_ends,
                further_parts=further_parts,
            )
        else:
            self.collected = MessageList(self._schema, self.later, self.context)

        # For each scanned stage, list the text columns that earlier stages have made. A comparison on one of those may
        # meet a value that is not a number, which needs a warning. The scan checks the stored fields by itself.
        schemas = (schema_after(self.scanned[:count]) for count in range(len(self.scanned)))
        self._texts = [
            {name for name, column in schema.columns.items() if column.kind is Kind.TEXT} for schema in schemas
        ]
        self.tests_time = any(TIME in condition_tree.subjects(condition) for condition in self._conditions())
        self._estimate_costs()

    @hook
    def prepare(self, batch: Batch, limits: ScanLimits) -> ReducedBatch:
        """Reduce a batch, in any thread, to its partials or its rows."""
        mask = apply_search_to_batch.matching(batch, self.request.search, limits)
        rows = BatchRows(batch, mask, limits.budget, now_ms=self.context.timeframe.now_ms)
        counted = rows.counted()
        reduced = ReducedBatch(len(rows) if counted is None else counted.true_count, rows.caveats)
        # A condition looks TIME up like a field, and would find only a stored field of that name. So write the
        # messages' times into such a field first.
        if self.tests_time and len(rows):
            rows.copy({TIME: TIME})
        self.apply_stages(rows, range(len(self.scanned)))
        if not len(rows):
            return reduced
        if isinstance(self.collected, Aggregation):
            return reduced._replace(partials=self.collected.partials(rows))
        return reduced._replace(rows=self.collected.part_of(rows, limits))

    def merge(self, prepared: Sequence[ReducedBatch]) -> None:
        """Add the partials or the rows of one portion's batches to what has been collected."""
        for batch in prepared:
            self.messages += batch.messages
            self.caveats.add(batch.caveats)
            if isinstance(self.collected, Aggregation) and batch.partials:
                self.collected.add(batch.partials)
            elif isinstance(self.collected, MessageList) and batch.rows is not None:
                self.collected.add(batch.rows, self.limits)

    @property
    def nbytes(self) -> int:
        return self.collected.nbytes

    def is_large(self) -> bool:
        return self.nbytes > self.context.workspace.memory.small_bytes

    def is_heavy(self) -> bool:
        return super().is_heavy() or any(stage.cost() for stage in self.scanned)

    def places_of(self, _batch: Batch, mask: pa.Array) -> pa.Array:
        """A table has no stops, so only the number of the messages matters."""
        return pa.nulls(mask.true_count)

    def spill(self) -> None:
        """Move the state to the disk; raises TableLimitError if that is full."""
        self.collected.spill()

    @hook
    def result(self, limits: ScanLimits) -> ResultTable:
        """Return the collected groups or rows as a table, after a complete scan. Raises TableLimitError.

        A shortcut for this hook may also run some of the `later` stages, and remove them from that list.
        """
        if isinstance(self.collected, MessageList):
            self.caveats.add(self.collected.caveats)
            return self.collected.finish(limits)
        table = ResultTable(self.collected.finish(), schema_after(self.scanned), self.context, limits)

        # By default, groups are sorted by their `by` columns.
        table.order_by([SortKey(name) for name in table.schema.dimension_names()])
        self.caveats.approximate |= self.collected.approximate
        return table

    @hook
    def apply_stages(self, rows: BatchRows, indices: range) -> BatchRows:
        """Run the row stages that have these indices in `scanned`, and return the same rows."""
        for index in indices:
            stage = self.scanned[index]
            if self._texts[index] and len(rows):
                rows.note_unreadable(stage, self._texts[index])
            if isinstance(stage, RowStage) and len(rows):
                stage.apply(rows)
        return rows

    def _conditions(self) -> set[Condition]:
        return {condition for stage in self.scanned for condition in stage.conditions()}

    def _estimate_costs(self) -> None:
        """Set `cost`, `condition_cost` and `reads_texts`, by which the scan sizes its portions."""
        subjects: set[Subject] = {subject for stage in self.scanned for subject in stage.reads()}
        conditions = self._conditions()
        if isinstance(self.collected, MessageList):
            subjects.update(self.collected.subjects)
            conditions.update(self.collected.terms)
        names = [subject for subject in subjects if isinstance(subject, str)]
        # All `@pattern` terms share the masked texts of a batch, so only the first pays FORM_COST, and the others pay
        # 1.
        patterns = sum(isinstance(condition, Pattern) for condition in conditions)
        saved_by_sharing = (FORM_COST - 1) * max(patterns - 1, 0)
        self.condition_cost = cost_of(And(tuple(conditions))) - 1 - saved_by_sharing
        self.condition_cost += sum(stage.cost() for stage in self.scanned)

        # Stored fields and the level are free here. Derived dimensions have a cost, and so does every eighth aggregate
        # or column.
        aggregates = len(self.stats.aggregates) if self.stats else len(subjects)
        computed = [name for name in names if not is_field(name) and name != LEVEL]
        self.cost = group_by_dimensions.cost_of(computed) + aggregates // 8
        self.reads_texts = group_by_dimensions.reads_texts(names) or not subjects.isdisjoint(
            (Builtin.TEXT, Builtin.ANY_TEXT, *ERROR_DIMENSIONS)
        )


def _is_row_stage(stage: Stage) -> TypeGuard[RowStage]:
    return isinstance(stage, RowStage)


def _context_of(request: Tabulate, plan: Plan, workspace: Workspace) -> TableContext:
    """Return what all stages of a table share: its time range, its steps of time, and its workspace."""
    steps = PhasedSteps(plan.step_ms, plan.phases_ms) if plan.phases_ms else Steps(plan.step_ms, plan.tz)
    timeframe = Timeframe(
        from_ms=ids.time_ms(ids.following(request.after)) if request.after else None,
        to_ms=ids.time_ms(request.before) if request.before else None,
        now_ms=request.now_ms or ids.now_ms(),
        step_at=steps.at,
    )
    return TableContext(timeframe, steps, workspace)
