"""Groups rows for the aggregates of one `stats`. It knows only their interfaces (`common.query.functions.base`).

Each batch is reduced to *partials* (`nodes.query.reducers.grouping`). The *main* grouping has a row for each group,
with the states of the aggregates. One that needs the different values of a group also has a *side* grouping, with a row
for each group and value. At the end, the results of the sides become states of the main grouping.
"""

import functools
from collections.abc import Callable, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import TableLimitError
from common.query import sketch
from common.query.arrow import columns
from common.query.expressions import Aggregate
from common.query.functions.base import CUSTOM, AggregateFunction, Finishing, ListAggregate, State, StateAggregate
from common.query.schema import ColumnType, Kind, Schema, SortKey, Timeframe
from common.query.stages.stats import Stats, makes_steps
from common.query.tree import EVERYTHING, Condition, Subject
from nodes.query.evaluation.rows import POSITION_CHARACTERS, BatchRows
from nodes.query.reducers import grouping
from nodes.query.reducers.grouping import CustomMerge, Grouping, grouped, partial_of
from nodes.query.reducers.shards import Shards
from nodes.query.resources import threads
from nodes.query.resources.spill import Workspace, release_memory

MAIN = "main"
SPARSE_ROWS = 8_192  # In a shorter batch, leaving out the rows without a number saves no time.

Partials = dict[str, pa.Table]  # by the name of their grouping

_RESULT = "result"  # the only part of the state of a ListAggregate in the main grouping
_WEIGHTS = {"weight": "sum"}  # the state of a value in a side grouping
_POINTS = {**_WEIGHTS, "point": "max"}  # the same for numbers that may be sketched; `value` is then their bucket
_ADVICE = "choose a shorter range, add a filter, or group by fewer values, such as @shape(path) instead of path"


class _Output(NamedTuple):
    """One aggregate of the stage.

    Attributes:
        prefix: begins the names of the parts of its state in the main grouping.
        side: the name of its side grouping; "" if it has none.
    """

    aggregate: Aggregate
    function: AggregateFunction
    result: ColumnType
    prefix: str
    side: str

    def named(self, state: State) -> State:
        return {self.prefix + part: cells for part, cells in state.items()}


class Aggregation:
    """The state of one `stats`.

    Args:
        schema: of its input.
        step_starts: turns the times of messages into the starts of their steps.
        includes_ends: as in `common.query.plan.WindowPlan`.

    Attributes:
        keys: the generated names of the dimensions. Without a dimension, one key is null.
        approximate: the columns whose results may not be exact.
    """

    def __init__(
        self,
        stats: Stats,
        schema: Schema,
        timeframe: Timeframe,
        workspace: Workspace,
        step_starts: Callable[[pa.Array], pa.Array],
        *,
        includes_ends: bool = False,
    ) -> None:
        self.workspace = workspace
        self.keys = [f"key{number}" for number in range(len(stats.by) or 1)]
        self.approximate: set[str] = set()
        self._by = stats.by
        self._timeframe = timeframe
        self._step_starts = step_starts
        self._includes_ends = includes_ends
        self._timed = [dimension for dimension in stats.by if makes_steps(dimension, schema)]

        output_schema = schema.copy()
        stats.update(output_schema)
        self._step_column = output_schema.step_column
        self._outputs = _outputs_of(stats, output_schema)
        self._number_source = _only_number_source(self._outputs)
        self._groupings = {MAIN: Grouping(self.keys, _main_merges(self._outputs), workspace)}
        for output in self._outputs:
            if output.side:
                self._groupings[output.side] = Grouping([*self.keys, "value"], _side_merges(output), workspace)
        self._sketched: set[str] = set()  # the sides whose values are buckets
        self._merged_bytes = 0

        # This partial gives the keys their types. Without dimensions, it is the one row that exists for any input.
        types = [columns.type_of(output_schema.columns[dimension.name].kind) for dimension in stats.by] or [pa.int8()]
        rows = 0 if stats.by else 1
        self._groupings[MAIN].add(pa.table([pa.nulls(rows, key_type) for key_type in types], names=self.keys))

    @property
    def nbytes(self) -> int:
        return sum(groups.nbytes for groups in self._groupings.values())

    def partials(self, rows: BatchRows) -> Partials:
        """Reduce some rows to a partial for each grouping. There must be one. It consumes them, in any thread."""
        keys = self._keys_of(rows)
        source = self._number_source
        if source is None or len(rows) < SPARSE_ROWS or 2 * rows.read(source).null_count < len(rows):
            return self._partials(rows, keys, self._outputs)

        # Most rows lack the number, as where only requests have a duration. They only count, and give the groups.
        counted = self._partials(rows, keys, [output for output in self._outputs if output.aggregate.value is None])
        kept = rows.keep_having(source)
        if not len(kept):
            return counted
        keys = {name: key.take(kept) for name, key in keys.items()}
        partials = self._partials(rows, keys, [output for output in self._outputs if output.aggregate.value])
        return partials | {MAIN: pa.concat_tables([counted[MAIN], partials[MAIN]], promote_options="default")}

    def counted_partials(self, keys: Sequence[pa.Array], counts: Callable[[Condition], pa.Array]) -> Partials:
        """The partials of groups whose rows are counted already. No aggregate may have a value."""
        table = dict(zip(self.keys, keys, strict=True))
        for output in self._outputs:
            if isinstance(output.function, StateAggregate):
                parts = output.function.add(columns.constant(1, value=True))
                table |= output.named(dict.fromkeys(parts, counts(output.aggregate.condition)))
        return {MAIN: pa.table(table)}

    def add(self, partials: Partials) -> None:
        """Add the partials of a batch, and merge or spill the state if it has grown; raises TableLimitError."""
        for name, partial in partials.items():
            self._groupings[name].add(_in_buckets(partial) if name in self._sketched else partial)
        # A merge reads all groups again, so merges become rarer as the groups grow, up to the limit.
        memory = self.workspace.memory
        due_bytes = min(4 * self._merged_bytes + memory.merged_bytes, grouping.STATE_BYTES + memory.merged_bytes // 2)
        if not self.workspace.is_spilling:
            due_bytes = min(due_bytes, memory.resident_bytes)
        if self.nbytes > due_bytes or any(groups.groups > grouping.GROUPS for groups in self._groupings.values()):
            self._merge()
            # A state near the limit would be merged again after every few batches.
            if self.nbytes > memory.resident_bytes * 2 // 3 and not self.workspace.is_spilling:
                self.workspace.is_spilling = True
                self.spill()

    def spill(self) -> None:
        """Move the present state to the disk; raises TableLimitError if that is full."""
        for groups in self._groupings.values():
            groups.spill()
        release_memory()

    def finish(self) -> pa.Table:
        """The rows, in any order. Raises TableLimitError."""
        self._merge()
        main = self._groupings.pop(MAIN)
        # Only the side groupings remain. Their results become states of the main one.
        for side in [side for side, values in self._groupings.items() if values.rows]:
            for partial in grouping.slices_of(self._finish_side(side)):
                main.add(partial)
        if main.merged().nbytes <= self.workspace.memory.merged_bytes or not main.rows:
            return self._rows_of(main.merged())

        # A large state is converted batch by batch, so that it and its rows are never both whole in memory.
        batches = main.merged().to_batches()
        del main  # each batch is freed when its rows exist
        results = []
        while batches:
            results.append(self.workspace.keep(self._rows_of(pa.Table.from_batches([batches.pop()]))))
            release_memory()
        return pa.concat_tables(results)

    def _partials(self, rows: BatchRows, keys: State, outputs: Sequence[_Output]) -> Partials:
        partials = Partials()
        states = State()
        picked = State()  # the values among which an aggregate picks by position
        masks: dict[Condition, pa.Array | None] = {EVERYTHING: None}
        for output in outputs:
            condition = output.aggregate.condition
            if condition not in masks:
                masks[condition] = rows.meeting(condition)
            values = _values_of(output, rows, masks[condition])
            if output.side and output.side not in partials:  # Several aggregates may share a side.
                partials[output.side] = self._side_partial(keys, values, output.side)
            if output.side or not isinstance(output.function, StateAggregate):
                continue
            state = output.named(output.function.add(values))
            if output.function.picks_row:
                # `first` and `last` group the numbers of the rows instead of their values, which are looked up below.
                picked |= state
                state = {part: columns.only(pa.arange(0, len(rows)), cells.is_valid()) for part, cells in state.items()}
            states |= state
        main = partial_of(keys, states, self._groupings[MAIN].merges)
        # A picked value gets the position of its row as a prefix. The lowest text of all batches is then the first.
        for part, cells in picked.items():
            indices = main[part].combine_chunks()
            texts = pc.binary_join_element_wise(rows.positions(indices), cells.take(indices).cast(pa.string()), "")
            main = main.set_column(main.column_names.index(part), part, texts)
        return partials | {MAIN: main}

    def _keys_of(self, rows: BatchRows) -> State:
        keys = []
        for dimension in self._by:
            if dimension.value.function:
                cells = rows.evaluate(dimension.value, dimension.name)
            else:
                cells = rows.read(dimension.value.source)
            if dimension in self._timed:
                cells = self._starts_of(cells.cast(pa.int64()), rows).cast(pa.float64())
            keys.append(cells)
        no_key = pa.nulls(len(rows), pa.dictionary(pa.int8(), pa.int8()))
        return dict(zip(self.keys, keys or [no_key], strict=True))

    def _starts_of(self, times: pa.Array, rows: BatchRows) -> pa.Array:
        starts = self._step_starts(times)
        # Ids are slow to read, and matter only in the first millisecond of a step.
        if self._includes_ends and pc.equal(times, starts).true_count:
            return self._step_starts(pc.subtract(times, rows.on_millisecond().cast(pa.int64())))
        return starts

    def _side_partial(self, keys: State, values: pa.Array, side: str) -> pa.Table:
        if values.null_count:
            rows = pc.indices_nonzero(values.is_valid())
            keys = {name: key.take(rows) for name, key in keys.items()}
            values = grouping.without_nulls(values, rows)
        merges = self._groupings[side].merges
        partial = partial_of(keys | {"value": values}, {"weight": values.is_valid()} if merges else {}, merges)
        return partial.append_column("point", partial["value"]) if merges is _POINTS else partial

    def _merge(self) -> None:
        """Merge all partials, and enforce the limits. Percentiles become approximate before a table is refused."""
        for groups in self._groupings.values():
            if groups.rows:
                groups.merged()
        for name, groups in self._groupings.items():
            is_large = groups.groups > grouping.GROUPS or self.nbytes > grouping.STATE_BYTES
            can_sketch = groups.merges is _POINTS and name not in self._sketched
            if is_large and groups.rows and can_sketch:
                # Replace the exact numbers by a sketch, in which close numbers share one bucket.
                self._mark_sketched(name)
                buckets = Grouping(groups.keys, _POINTS, self.workspace)
                self._groupings[name] = buckets
                for batch in groups.merged().to_batches():
                    buckets.add(_in_buckets(pa.Table.from_batches([batch])))
                buckets.merged()
            if self._groupings[name].rows > grouping.GROUPS:
                what = "groups" if name == MAIN else f"different values for {self._users_of(name)[0].aggregate.name}"
                raise TableLimitError(f"the table has over {grouping.GROUPS:,} {what}; {_ADVICE}")
        self._merged_bytes = self.nbytes
        check_size(self.nbytes)

    def _users_of(self, side: str) -> list[_Output]:
        return [output for output in self._outputs if output.side == side]

    def _mark_sketched(self, side: str) -> None:
        self._sketched.add(side)
        self.approximate.update(output.aggregate.name for output in self._users_of(side))

    def _finish_side(self, side: str) -> pa.Table:
        """Consume a side grouping, and return its results as a partial of the main one."""
        values = self._groupings.pop(side)
        tables = [values.merged().drop_columns("value") if values.merges is _POINTS else values.merged()]
        has_lists = bool(values.merges)
        del values
        if not has_lists:  # no value is in two slices, so their states can be merged
            reduce = functools.partial(self._states_of_values, side=side)
            return pa.concat_tables(threads.each(reduce, grouping.slices_of(tables[0])), promote_options="default")
        reduce = functools.partial(self._results_of_lists, side=side)
        if tables[0].nbytes > self.workspace.memory.merged_bytes:
            return Shards(self.keys, reduce, self.workspace).absorb(tables)
        return reduce(tables[0])

    def _states_of_values(self, values: pa.Table, side: str) -> pa.Table:
        """The main partial for some rows of a side grouping, for aggregates that count each value once."""
        states = State()
        for output in self._users_of(side):
            if isinstance(output.function, StateAggregate):
                states |= output.named(output.function.add(values["value"]))
        table = values.select(self.keys)
        for part, cells in states.items():
            table = table.append_column(part, cells.cast(pa.int64()) if cells.type == pa.bool_() else cells)
        return self.workspace.keep(grouped(table, self.keys, _main_merges(self._users_of(side))))

    def _results_of_lists(self, values: pa.Table, side: str) -> pa.Table:
        """The main partial for all rows that some groups have in a side grouping."""
        # Numbers that may be sketched are in the column `point`, and any other values in `value`.
        name = "point" if "point" in values.column_names else "value"
        is_huge = len(values) > sketch.EXACT_POINTS and values.nbytes > self.workspace.memory.merged_bytes
        if is_huge and name == "point":  # The caller has divided the groups already, so a few of them are huge.
            self._mark_sketched(side)
            values = pa.concat_tables(map(self._sketch_of, grouping.slices_of(values)))

        # An aggregate gets the values of each group as a sorted list, with how often each has occurred.
        values = values.combine_chunks()
        values = values.take(pc.sort_indices(*columns.sortable(values, [SortKey(name)])))
        groups = values.group_by(self.keys, use_threads=False).aggregate([(name, "list"), ("weight", "list")])
        lists = groups[f"{name}_list"].combine_chunks()
        weights = groups["weight_list"].combine_chunks()
        partial = groups.select(self.keys)
        for output in self._users_of(side):
            if isinstance(output.function, ListAggregate):
                results = output.function.finish(lists, weights, output.result)
                partial = partial.append_column(output.prefix + _RESULT, results)
        return partial

    def _sketch_of(self, points: pa.Table) -> pa.Table:
        """One point for the close ones of each group."""
        with_values = points.append_column("value", points["point"])
        return grouped(_in_buckets(with_values), [*self.keys, "value"], _POINTS).drop_columns("value")

    def _rows_of(self, groups: pa.Table) -> pa.Table:
        table = {dimension.name: groups[key] for dimension, key in zip(self._by, self.keys, strict=False)}
        step_starts = table[self._step_column].combine_chunks() if self._step_column else None
        for output in self._outputs:
            name = output.aggregate.name
            finishing = Finishing(
                len(groups), step_starts, self._timeframe, functools.partial(self.approximate.add, name)
            )
            table[name] = _result_of(output, groups, finishing)
        return pa.table(table)


def check_size(nbytes: int) -> None:
    """Raise TableLimitError if a table or its states take too much memory."""
    if nbytes > grouping.STATE_BYTES:
        raise TableLimitError(f"the groups need over {grouping.STATE_BYTES // 10**6} MB of memory or disk; {_ADVICE}")


def _outputs_of(stats: Stats, output_schema: Schema) -> list[_Output]:
    """Aggregates of one kind and of the same values, such as several percentiles, share a side grouping."""
    outputs = []
    sides: dict[object, str] = {}
    for number, aggregate in enumerate(stats.aggregates):
        function = aggregate.implementation()
        side = ""
        if not isinstance(function, StateAggregate) or function.counts_values_once:
            side = sides.setdefault((aggregate.function, aggregate.value, aggregate.condition), f"side{number}")
        outputs.append(_Output(aggregate, function, output_schema.columns[aggregate.name], f"state{number}_", side))
    return outputs


def _only_number_source(outputs: Sequence[_Output]) -> Subject | None:
    """The name whose numbers the aggregates read, if they read nothing else; otherwise None."""
    sources = set[Subject]()
    for output in outputs:
        if value := output.aggregate.value:
            if value.function or not output.function.reads_numbers:
                return None
            sources.add(value.source)
    return sources.pop() if len(sources) == 1 else None


def _main_merges(outputs: Sequence[_Output]) -> grouping.Merges:
    merges: dict[str, str | CustomMerge] = {}
    for output in outputs:
        if not isinstance(output.function, StateAggregate):
            merges[output.prefix + _RESULT] = "max"  # only one partial has it
            continue
        custom = CustomMerge(output.prefix, output.function.merge)
        for part, kernel in output.function.merges.items():
            merges[output.prefix + part] = custom if kernel == CUSTOM else kernel
    return merges


def _side_merges(output: _Output) -> grouping.Merges:
    if not isinstance(output.function, ListAggregate):
        return {}
    return _POINTS if output.function.may_sketch else _WEIGHTS


def _values_of(output: _Output, rows: BatchRows, wanted: pa.Array | None) -> pa.Array:
    """What each row gives an aggregate; null in the rows that are not wanted."""
    value = output.aggregate.value
    if value is None:
        return columns.true_or_null(len(rows), wanted)
    if not (value.function or output.function.reads_numbers):
        return columns.only(rows.read(value.source), wanted)
    with rows.reporting_only(wanted):
        cells = rows.evaluate(value, output.aggregate.name, as_number=output.function.reads_numbers)
    return columns.only(cells, wanted)


def _result_of(output: _Output, groups: pa.Table, finishing: Finishing) -> pa.Array:
    """The final column of one aggregate, given the merged main grouping."""
    function = output.function
    result_type = columns.type_of(output.result.kind)

    def part(name: str) -> pa.Array:
        """One part of the aggregate's state, for each group."""
        if output.prefix + name not in groups.column_names:  # No row has contributed to it.
            return pa.nulls(len(groups), result_type if function.picks_row or name == _RESULT else pa.float64())
        cells = groups[output.prefix + name].combine_chunks()
        if function.picks_row:  # Remove the position that `Aggregation.partials` has put before the value.
            return pc.binary_replace_slice(cells, 0, POSITION_CHARACTERS, "").cast(result_type)
        return cells

    if isinstance(function, StateAggregate):
        cells = function.finish({name: part(name) for name in function.merges}, finishing).cast(result_type)
    else:
        cells = part(_RESULT)
    if output.result.kind is Kind.TEXT:
        return cells
    cells = columns.finite(cells)
    return cells if function.without_values is None else cells.fill_null(float(function.without_values))


def _in_buckets(points: pa.Table) -> pa.Table:
    """Give close numbers the same key, so that the highest one stands for them."""
    buckets = sketch.buckets_of(points["point"].combine_chunks())
    return points.set_column(points.column_names.index("value"), "value", buckets)
