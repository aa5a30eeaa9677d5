"""Runs the stages of a plan up to its first Stats on the batches of a scan."""

import itertools
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa

from common.protocol.search import Search, condition_of, stages_of
from common.protocol.tables import Tabulate, decoded_plan
from common.query.cost import FORM_COST, cost_of
from common.query.dimensions import is_field
from common.query.steps import ALL_MS
from common.query.table.plan import TIME, Math, Schema, Stats, Value, Where, sources_of
from common.query.tree import EVERYTHING, And, Builtin, Condition, Pattern
from nodes.query import dimensions, filters
from nodes.query.limits import ScanLimits
from nodes.query.reducers.base import ParallelReducer
from nodes.query.reducers.cube_counts import CubeCounter, CubeSteps, Group
from nodes.query.spill import Workspace
from nodes.query.steps import PhasedSteps, Steps
from nodes.query.table.rows import MessageRows, Remarks
from nodes.query.table.stats import MAIN, Aggregation, Partials
from nodes.storage.batch import Batch
from nodes.storage.index import PartIndex

CUBE_CONDITIONS = 4  # counting more conditions from cubes is no faster than reading the rows

_CubeCounts = dict[Condition, CubeSteps]  # of one part


class _ReducedBatch(NamedTuple):
    messages: int
    partials: Partials
    remarks: Remarks


class TableReducer(ParallelReducer[Tabulate, _ReducedBatch | _CubeCounts]):
    """The state of a table while its range is scanned.

    Attributes:
        earlier, later, schema: the stages before and after the first Stats, and its columns.
        messages: the number of matches so far.
    """

    def __init__(self, request: Tabulate, limits: ScanLimits, workspace: Workspace) -> None:
        super().__init__(request, limits)
        plan, self.schema = decoded_plan(request.plan), Schema()
        self.earlier: list[Math | Where] = []
        for stage in plan.stages:
            self.schema.apply(stage)
            if not isinstance(stage, Math | Where):
                break
            self.earlier.append(stage)
        stats = next(stage for stage in plan.stages if isinstance(stage, Stats))
        self.later = plan.stages[len(self.earlier) + 1 :]
        self._is_time = [dimension.value == Value(TIME) for dimension in stats.by]
        steps = PhasedSteps(plan.step_ms, plan.phases_ms) if plan.phases_ms else Steps(plan.step_ms, plan.tz)
        self._steps = steps if any(self._is_time) else Steps(ALL_MS, "")
        self.aggregation = Aggregation(stats, self.schema.columns, workspace, self._steps.starts)
        self.messages, self.remarks = 0, Remarks()

        sources = {source for stage in (*self.earlier, stats) for source in sources_of(stage)}
        names = [source for source in sources if isinstance(source, str)]
        conditions = {node.condition for node in (*self.earlier, *stats.aggregates) if not isinstance(node, Math)}
        patterns = sum(isinstance(condition, Pattern) for condition in conditions)  # they share the forms of a batch
        self.condition_cost = cost_of(And(tuple(conditions))) - 1 - (FORM_COST - 1) * max(patterns - 1, 0)
        self.cost = dimensions.cost_of([name for name in names if not is_field(name)]) + len(stats.aggregates) // 8
        self.reads_texts = dimensions.reads_texts(names) or not sources.isdisjoint((Builtin.TEXT, Builtin.ANY_TEXT))
        self._cubes = self._cube_counters(stats)

    def prepare(self, batch: Batch, limits: ScanLimits) -> _ReducedBatch | _CubeCounts:
        if batch.index and batch.is_whole_part and self.is_summarised(batch.index):
            return {condition: counter.steps(batch.index) or [] for condition, counter in self._cubes.items()}
        rows = MessageRows(batch, filters.matching(batch, self.request.search, limits), limits.budget)
        messages = len(rows)
        for stage in self.earlier:
            if len(rows):
                rows.apply(stage)
        return _ReducedBatch(messages, self.aggregation.partials(rows) if len(rows) else {}, rows.remarks)

    def merge(self, prepared: Sequence[_ReducedBatch | _CubeCounts]) -> None:
        reduced = [batch for batch in prepared if isinstance(batch, _ReducedBatch)]
        if parts := [part for part in prepared if isinstance(part, dict)]:
            reduced.append(self._from_cubes(parts))
        for messages, partials, remarks in reduced:
            self.messages += messages
            self.remarks.add(remarks)
            self.aggregation.add(partials)

    def is_summarised(self, part: PartIndex) -> bool:
        return bool(self._cubes) and all(counter.steps(part) is not None for counter in self._cubes.values())

    def is_large(self) -> bool:
        return self.aggregation.nbytes > self.aggregation.workspace.memory.small_bytes

    def _cube_counters(self, stats: Stats) -> dict[Condition, CubeCounter]:
        """A counter for each condition of a `count()`; none if there are other aggregates."""
        search, values = self.request.search, [dimension.value for dimension in stats.by]
        conditions = [*{aggregate.condition for aggregate in stats.aggregates} - {EVERYTHING}]
        conditions.append(EVERYTHING)  # last, because the others are more likely to lack a cube
        if (
            self.earlier
            or stages_of(search)
            or len(conditions) > CUBE_CONDITIONS
            or any(aggregate.value or TIME in sources_of(aggregate) for aggregate in stats.aggregates)
            or any(value.unit or not isinstance(value.source, str) for value in values)
        ):
            return {}
        group = [str(value.source) for value in values if value.source != TIME]
        return {
            condition: CubeCounter(Search.of(And((condition_of(search), condition))), self._steps.at, group)
            for condition in conditions
        }

    def _from_cubes(self, parts: Sequence[_CubeCounts]) -> _ReducedBatch:
        counts = {condition: defaultdict[tuple[int, Group], int](int) for condition in self._cubes}
        for condition, totals in counts.items():
            for begin_ms, step in itertools.chain.from_iterable(part[condition] for part in parts):
                for group, messages in step.items():
                    totals[begin_ms, group] += messages
        groups = counts[EVERYTHING]
        texts = zip(*(group for _, group in groups), strict=True)
        times = pa.array([begin_ms for begin_ms, _ in groups], pa.float64())
        keys = [times if is_time else pa.array(next(texts, ()), pa.string()) for is_time in self._is_time]
        columns = dict(zip(self.aggregation.keys, keys or [pa.nulls(len(groups), pa.int8())], strict=True))
        for state, aggregate in self.aggregation.states.items():
            columns[state] = pa.array(list(map(counts[aggregate.condition].get, groups)), pa.int64())
        return _ReducedBatch(sum(groups.values()), {MAIN: pa.table(columns)}, Remarks())
