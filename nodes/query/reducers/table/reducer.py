"""Runs the first stages of a plan on the batches of a scan, until one needs all rows.

If that is `stats`, the scan also groups the rows: it reduces each batch to *partials*, which are groups with states
that can be merged. Otherwise it collects the rows.

A `stats` that only counts may need no rows at all. The index of each part of a file has *cubes*, which count its
messages by time, level and some fields.
"""

import itertools
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple, TypeGuard

import pyarrow as pa

from common import ids
from common.protocol.search import Search, condition_of, stages_of
from common.protocol.tables import Tabulate, decoded_plan
from common.query import tree
from common.query.caveats import Caveats
from common.query.cost import FORM_COST, cost_of
from common.query.dimensions import is_field
from common.query.plan import Plan, schema_after
from common.query.schema import TIME, Kind, SortKey, Timeframe
from common.query.stages.base import RowStage, Stage
from common.query.stages.fields import SelectFields
from common.query.stages.stats import Stats, makes_steps
from common.query.steps import ALL_MS
from common.query.tree import ERROR_DIMENSIONS, EVERYTHING, And, Builtin, Condition, Pattern, Subject
from nodes.query.evaluation import dimensions, searching
from nodes.query.evaluation.rows import BatchRows
from nodes.query.evaluation.steps import PhasedSteps, Steps
from nodes.query.reducers.base import ParallelReducer
from nodes.query.reducers.table.aggregation import Aggregation, Partials
from nodes.query.reducers.table.listing import MessageList
from nodes.query.reducers.table.result import ResultTable, TableContext
from nodes.query.resources.limits import ScanLimits
from nodes.query.resources.spill import Workspace
from nodes.query.shortcuts.cubes import CubeCounter, CubeSteps, Group
from nodes.storage.batch import Batch
from nodes.storage.index import PartIndex

CUBE_CONDITIONS = 4  # counting more conditions from cubes is no faster than reading the rows

_CubeCounts = dict[Condition, CubeSteps]  # of one part


class _ReducedBatch(NamedTuple):
    """The matches of a batch: their number, and their partials or their rows. It has neither if no row is left."""

    messages: int
    caveats: Caveats
    partials: Partials | None = None
    rows: pa.Table | None = None


class TableReducer(ParallelReducer[Tabulate, _ReducedBatch | _CubeCounts]):
    """The state of a table while its range is scanned.

    Attributes:
        scanned, later: the stages that run within the scan, and the others.
        messages: the number of matches so far.
        caveats: of the stages within the scan; see `ResultTable.run`.
    """

    reads_all = True

    def __init__(self, request: Tabulate, limits: ScanLimits, workspace: Workspace) -> None:
        super().__init__(request, limits)
        plan = decoded_plan(request.plan)
        self._row_stages = [*itertools.takewhile(_is_row_stage, plan.stages)]
        self._schema = schema_after(self._row_stages)
        self._context = _context_of(request, plan, workspace)
        self.scanned: list[Stage] = [*self._row_stages]
        self.later = plan.stages[len(self.scanned) :]
        self.messages = 0
        self.caveats = Caveats()

        self._collected: Aggregation | MessageList
        self._stats = self.later[0] if self.later and isinstance(self.later[0], Stats) else None
        if self._stats:
            self.scanned.append(self._stats)
            self.later = self.later[1:]
            timeframe, steps, _ = self._context
            self._collected = Aggregation(
                self._stats, self._schema, timeframe, workspace, steps.starts, includes_ends=plan.includes_ends
            )
        else:
            self._collected = MessageList(self._schema, self.later, self._context)

        # The scan itself looks for unreadable values in the stored fields, but not in the texts that stages make.
        schemas = (schema_after(self.scanned[:count]) for count in range(len(self.scanned)))
        # So this lists those columns as they are before each stage.
        self._texts = [
            {name for name, column in schema.columns.items() if column.kind is Kind.TEXT} for schema in schemas
        ]
        self._tests_time = any(TIME in tree.subjects(condition) for condition in self._conditions())
        self._estimate_costs()
        self._cubes = self._cube_counters(plan)
        self._matches = CubeCounter(request.search, Steps(ALL_MS, "").at, ())

    def prepare(self, batch: Batch, limits: ScanLimits) -> _ReducedBatch | _CubeCounts:
        """Reduce a batch in any thread: to the counts from its cubes if possible, else to its partials or its rows."""
        if batch.index and batch.is_whole_part and self.is_summarised(batch.index):
            return {condition: counter.steps(batch.index) or [] for condition, counter in self._cubes.items()}
        if (outranked := self._count_outranked(batch)) is not None:
            return _ReducedBatch(outranked, Caveats())
        batch = batch.having(searching.required_fields(self.request.search))
        mask = searching.matching(batch, self.request.search, limits)
        rows = BatchRows(batch, mask, limits.budget, now_ms=self._context.timeframe.now_ms)
        reduced = _ReducedBatch(len(rows), rows.caveats)
        self._apply_stages(rows)
        if not len(rows):
            return reduced
        if isinstance(self._collected, Aggregation):
            return reduced._replace(partials=self._collected.partials(rows))
        return reduced._replace(rows=self._collected.part_of(rows, limits))

    def merge(self, prepared: Sequence[_ReducedBatch | _CubeCounts]) -> None:
        reduced = [batch for batch in prepared if isinstance(batch, _ReducedBatch)]
        if parts := [part for part in prepared if isinstance(part, dict)]:
            reduced.append(self._from_cubes(parts))
        for batch in reduced:
            self.messages += batch.messages
            self.caveats.add(batch.caveats)
            if isinstance(self._collected, Aggregation) and batch.partials:
                self._collected.add(batch.partials)
            elif isinstance(self._collected, MessageList) and batch.rows is not None:
                self._collected.add(batch.rows, self.limits)
        if isinstance(self._collected, MessageList):
            self._collected.update_ranking(self.limits)

    def is_summarised(self, part: PartIndex) -> bool:
        return bool(self._cubes) and all(counter.steps(part) is not None for counter in self._cubes.values())

    def unordered_inputs(self) -> tuple[Sequence[Subject], Sequence[Condition]] | None:
        stats = self._stats
        if not stats or self._row_stages or any(aggregate.implementation().picks_row for aggregate in stats.aggregates):
            return None
        return stats.reads(), stats.conditions()

    @property
    def nbytes(self) -> int:
        return self._collected.nbytes

    def is_large(self) -> bool:
        return self.nbytes > self._context.workspace.memory.small_bytes

    def is_heavy(self) -> bool:
        return super().is_heavy() or any(stage.cost() for stage in self.scanned)

    def spill(self) -> None:
        """Move the state to the disk; raises TableLimitError if that is full."""
        self._collected.spill()

    def result(self, limits: ScanLimits) -> ResultTable:
        """The table after a complete scan; raises TableLimitError."""
        if isinstance(self._collected, MessageList):
            self.caveats.add(self._collected.caveats)
            return self._collected.finish(limits)
        table = ResultTable(self._collected.finish(), schema_after(self.scanned), self._context, limits)
        table.order_by([SortKey(name) for name in table.schema.dimension_names()])
        self.caveats.approximate |= self._collected.approximate
        return table

    def _count_outranked(self, batch: Batch) -> int | None:
        """The matches of a part, if its index tells their number, and that none is among the first rows; else None."""
        ranking = self._collected.ranking if isinstance(self._collected, MessageList) else None
        if not (ranking and batch.index and batch.is_whole_part and self.request.search):
            return None
        match self.scanned:
            case []:
                source = ranking.key.subject
            case [SelectFields() as stage] if ranking.key.column in dict(stage.columns):
                source = dict(stage.columns)[ranking.key.column]
            case _:
                return None
        steps = self._matches.steps(batch.index) if ranking.rules_out(batch.index, source) else None
        return None if steps is None else sum(groups[()] for _, groups in steps)

    def _apply_stages(self, rows: BatchRows) -> None:
        """Run the row stages within the scan, and drop the rows that the ranking rules out."""
        if self._tests_time and len(rows):  # a term would otherwise test a stored field of this name
            rows.copy({TIME: TIME})
        ranking = self._collected.ranking if isinstance(self._collected, MessageList) else None
        for stage, texts in zip(self.scanned, self._texts, strict=True):
            if ranking and isinstance(stage, SelectFields) and stage is self.scanned[-1] and len(rows):
                # This stage reads all of its columns, so the ranking comes first.
                source = dict(stage.columns).get(ranking.key.column)
                if source:
                    ranking.narrow(rows, source)
                    ranking = None
            if texts and len(rows):
                rows.note_unreadable(stage, texts)
            if isinstance(stage, RowStage) and len(rows):
                stage.apply(rows)
        if ranking and len(rows):
            ranking.narrow(rows, ranking.key.subject)

    def _conditions(self) -> set[Condition]:
        return {condition for stage in self.scanned for condition in stage.conditions()}

    def _estimate_costs(self) -> None:
        """Set `cost`, `condition_cost` and `reads_texts`, by which the scan sizes its windows."""
        subjects: set[Subject] = {subject for stage in self.scanned for subject in stage.reads()}
        conditions = self._conditions()
        if isinstance(self._collected, MessageList):
            subjects.update(self._collected.subjects)
            conditions.update(self._collected.terms)
        names = [subject for subject in subjects if isinstance(subject, str)]
        # All `@pattern` terms share the forms of a batch, so only the first one pays for computing them.
        patterns = sum(isinstance(condition, Pattern) for condition in conditions)
        saved_by_sharing = (FORM_COST - 1) * max(patterns - 1, 0)
        self.condition_cost = cost_of(And(tuple(conditions))) - 1 - saved_by_sharing
        self.condition_cost += sum(stage.cost() for stage in self.scanned)
        aggregates = len(self._stats.aggregates) if self._stats else len(subjects)
        self.cost = dimensions.cost_of([name for name in names if not is_field(name)]) + aggregates // 8
        self.reads_texts = dimensions.reads_texts(names) or not subjects.isdisjoint(
            (Builtin.TEXT, Builtin.ANY_TEXT, *ERROR_DIMENSIONS)
        )

    def _cube_counters(self, plan: Plan) -> dict[Condition, CubeCounter]:
        """A counter for each condition under which `stats` counts rows; none if cubes cannot answer the table.

        `count() if (level=error)` has such a condition. EVERYTHING is always among them, because it gives the groups.
        """
        stats = self._stats
        search = self.request.search
        # A cube has only stored values, and cannot test the time of a single message.
        if not stats or self._row_stages or stages_of(search) or self._tests_time:
            return {}
        for aggregate in stats.aggregates:
            if aggregate.value is not None or not aggregate.implementation().counts_rows:
                return {}
        conditions = [*set(stats.conditions()) - {EVERYTHING}]
        conditions.append(EVERYTHING)  # last, because the others are more likely to lack a cube
        if len(conditions) > CUBE_CONDITIONS:
            return {}
        grouped_by = [dimension.value for dimension in stats.by]
        if any(value.function or isinstance(value.source, Builtin) for value in grouped_by):
            return {}

        # A counter groups by time through its steps, and by everything else through its dimensions.
        names = [str(value.source) for value in grouped_by if value.source != TIME]
        is_grouped_by_time = len(names) < len(grouped_by)
        steps = self._context.steps if is_grouped_by_time else Steps(ALL_MS, "")
        counters = {}
        for condition in conditions:
            counted = Search.of(And((condition_of(search), condition)))
            counters[condition] = CubeCounter(counted, steps.at, names, includes_ends=plan.includes_ends)
        return counters

    def _from_cubes(self, parts: Sequence[_CubeCounts]) -> _ReducedBatch:
        """Add up the counts of some parts, and convert them to the partials that reading their rows would give."""
        if not (self._stats and isinstance(self._collected, Aggregation)):
            raise TypeError("only `stats` is answered from cubes")
        # For each condition, the number of messages by the start of their step and their group.
        counts = {condition: defaultdict[tuple[int, Group], int](int) for condition in self._cubes}
        for condition, totals in counts.items():
            for part in parts:
                for begin_ms, by_group in part[condition]:
                    for group, messages in by_group.items():
                        totals[begin_ms, group] += messages

        # The partials get a row for each step and group with a match, and a key column for each dimension.
        rows = counts[EVERYTHING]
        step_starts = pa.array([begin_ms for begin_ms, _ in rows], pa.float64())
        value_columns = zip(*(group for _, group in rows), strict=True)  # It is empty if there are no rows.
        keys = []
        for dimension in self._stats.by:
            if makes_steps(dimension, self._schema):
                keys.append(step_starts)
            else:
                keys.append(pa.array(next(value_columns, ()), pa.string()))
        if not keys:  # Without `by`, all rows have the same key.
            keys = [pa.nulls(len(rows), pa.int8())]

        def counts_under(condition: Condition) -> pa.Array:
            """The count of each row; null if none of its messages meets the condition."""
            return pa.array(list(map(counts[condition].get, rows)), pa.int64())

        return _ReducedBatch(sum(rows.values()), Caveats(), self._collected.counted_partials(keys, counts_under))


def _is_row_stage(stage: Stage) -> TypeGuard[RowStage]:
    return isinstance(stage, RowStage)


def _context_of(request: Tabulate, plan: Plan, workspace: Workspace) -> TableContext:
    steps = PhasedSteps(plan.step_ms, plan.phases_ms) if plan.phases_ms else Steps(plan.step_ms, plan.tz)
    timeframe = Timeframe(
        from_ms=ids.time_ms(ids.following(request.after)) if request.after else None,
        to_ms=ids.time_ms(request.before) if request.before else None,
        now_ms=request.now_ms or ids.now_ms(),
        step_at=steps.at,
    )
    return TableContext(timeframe, steps, workspace)
