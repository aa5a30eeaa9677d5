"""Computes the `stats` stage of a table query: groups the rows, and keeps the running state of each aggregate.

It knows the aggregate functions only by their interfaces (`common.query.functions.base`). Each batch is reduced to
*partials*, which are tables of keys and states that can be merged (`nodes.query.reducers.grouping`).

The *main* grouping has a row for each group, with the states of the aggregates. An aggregate that needs the individual
values of a group also has a *side* grouping. For `distinct`, that has a row for each group and value. For percentiles
and the like, it is a `distinct_value_counts.ValueLists`. At the end, the results of the side groupings become states of
the main one.
"""

import functools
import math
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import TableLimitError
from common.query.arrow import columns
from common.query.arrow.columns import true_rows, without_nulls
from common.query.conditions.condition_tree import EVERYTHING, Condition
from common.query.functions.base import CUSTOM, AggregateFunction, Finishing, ListAggregate, State, StateAggregate
from common.query.functions.mean import Mean
from common.query.pipelines.column_types import ColumnType, Kind, Schema, Timeframe
from common.query.pipelines.expressions import Aggregate
from common.query.stages.stats import Stats, makes_steps
from nodes.query.evaluation.arrow_rows_for_stages import POSITION_CHARACTERS, BatchRows
from nodes.query.reducers import grouping
from nodes.query.reducers.grouping import CustomMerge, Grouping, partial_of
from nodes.query.reducers.table import distinct_value_counts
from nodes.query.reducers.table.distinct_value_counts import ValueLists
from nodes.query.resources import threads
from nodes.query.resources.spill import Workspace, release_memory, release_spilled_pages

MAIN = "main"
NULLS_PER_GROUP = 200  # Leaving out so many nulls pays for one more row in a partial.

Partials = dict[str, pa.Table]  # by the name of their grouping

_RESULT = "result"  # the only part of the state of a ListAggregate in the main grouping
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


class _PresentNumbers(NamedTuple):
    """The rows of a batch that have a number, with the states of the aggregates that read it."""

    keys: State
    numbers: pa.Array
    states: State


class Aggregation:
    """The state of one `stats`.

    Args:
        schema: of its input.
        step_starts: turns the times of messages into the starts of their steps.
        includes_ends: as in `common.query.pipelines.pipeline_plans.WindowPlan`.
        further_parts: the parts of long entries that some aggregates take besides those that count.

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
        further_parts: Mapping[Aggregate, Condition] | None = None,
    ) -> None:
        self.workspace = workspace
        self.keys = [f"key{number}" for number in range(len(stats.by) or 1)]
        self.approximate: set[str] = set()
        self._by = stats.by
        self._timeframe = timeframe
        self._step_starts = step_starts
        self._includes_ends = includes_ends
        self._further_parts = further_parts or {}
        self._timed = [dimension for dimension in stats.by if makes_steps(dimension, schema)]

        # Work out the columns of the result, without changing the input's schema.
        output_schema = schema.copy()
        stats.update(output_schema)
        self._step_column = output_schema.step_column
        self._outputs = _outputs_of(stats, output_schema)

        # Create the main grouping, and a side grouping for the aggregates that need individual values.
        self._groupings = {MAIN: Grouping(self.keys, _main_merges(self._outputs), workspace)}
        for output in self._outputs:
            if isinstance(output.function, ListAggregate):
                self._groupings[output.side] = ValueLists(self.keys, workspace, may_sketch=output.function.may_sketch)
            elif output.side:
                self._groupings[output.side] = Grouping([*self.keys, "value"], {}, workspace)
        self._merged_bytes = 0

        # This partial gives the keys their types. Without dimensions, it is the one row that exists for any input.
        types = [columns.type_of(output_schema.columns[dimension.name].kind) for dimension in stats.by] or [pa.int8()]
        rows = 0 if stats.by else 1
        self._groupings[MAIN].add(pa.table([pa.nulls(rows, key_type) for key_type in types], names=self.keys))

    @property
    def nbytes(self) -> int:
        return sum(groups.nbytes for groups in self._groupings.values())

    def partials(self, rows: BatchRows) -> Partials:
        """Reduce some rows, at least one, to a partial for each grouping that they contribute to.

        A *partial* is a table of group keys and *states*, which are running totals that can be merged later. For `stats
        count(), distinct(user) by host`, the MAIN partial has (host, count). `distinct` needs the individual values, so
        it has a *side* grouping, whose partial has (host, user).

        It does not change the aggregation, so any thread may call it.
        """
        keys = self._keys_of(rows)
        partials = Partials()
        states = State()
        picked = State()  # the input values of `first` and `last`
        sparse: dict[object, _PresentNumbers] = {}  # the numbers that most rows lack, which are grouped apart
        masks: dict[Condition, pa.Array | None] = {EVERYTHING: None}
        counted = rows.counted()
        for output in self._outputs:
            # Read the aggregate's values from the rows that meet its own condition. Each condition is evaluated once.
            condition = output.aggregate.condition
            if condition not in masks:
                masks[condition] = rows.meeting(condition)
            further_parts = None if counted is None else self._further_parts.get(output.aggregate)
            values = _values_of(output, rows, _each_entry_once(rows, masks[condition], counted, further_parts))
            has_values = values.null_count < len(values)

            # The values go to one of three places: a side grouping, `sparse`, or the states of the main partial.
            if output.side and has_values and output.side not in partials:  # Several aggregates may share a side.
                partials[output.side] = self._side_partial(keys, values, output.side)
            if output.side or not has_values or not isinstance(output.function, StateAggregate):
                continue
            if further_parts == EVERYTHING and isinstance(output.function, Mean):
                # The sizes of all parts are divided by the number of entries.
                entries = pc.and_(values.is_valid(), counted)
                states |= output.named(output.function.add(columns.plain(values)) | {"count": entries})
                continue
            if _is_worth_grouping_apart(output, keys, values):
                source = output.aggregate.value, condition, further_parts  # These numbers are grouped together.
                if source not in sparse:
                    present_keys, numbers = _where_present(keys, values)
                    sparse[source] = _PresentNumbers(present_keys, columns.plain(numbers), State())
                sparse[source].states.update(output.named(output.function.add(sparse[source].numbers)))
                continue
            state = output.named(
                output.function.add(columns.plain(values) if output.function.reads_numbers else values)
            )
            if output.function.picks_row:
                # `first` and `last` group the numbers of the rows instead of their values, which are looked up below.
                picked |= state
                state = {part: columns.only(pa.arange(0, len(rows)), cells.is_valid()) for part, cells in state.items()}
            states |= state

        main = partial_of(keys, states, self._groupings[MAIN].merges)
        main = _with_picked_values(main, picked, rows)

        # Append the groups of the sparse numbers as further rows. Each side has null for the other's states.
        if sparse:
            further = (
                partial_of(present.keys, present.states, self._groupings[MAIN].merges) for present in sparse.values()
            )
            main = pa.concat_tables([main, *further], promote_options="default").combine_chunks()
        return partials | {MAIN: main}

    def counted_partials(self, keys: Sequence[pa.Array], counts: Callable[[Condition], pa.Array]) -> Partials:
        """Return the partials (group keys with running totals) for groups whose rows an index has already counted.

        `counts` gives each group's number of rows that meet a condition. No aggregate may read a value.
        """
        table = dict(zip(self.keys, keys, strict=True))
        for output in self._outputs:
            if isinstance(output.function, StateAggregate):
                # Adding one dummy row reveals the names of the function's state columns. Each of them gets the counts.
                parts = output.function.add(columns.constant(1, value=True))
                table |= output.named(dict.fromkeys(parts, counts(output.aggregate.condition)))
        return {MAIN: pa.table(table)}

    def partials_of_states(self, keys: Sequence[pa.Array], states: Sequence[State], *, is_grouped: bool) -> Partials:
        """Return the partials for rows that already have a state for each aggregate.

        No aggregate may need a side grouping. `is_grouped` says that few rows have equal keys, so that grouping them
        would not pay.
        """
        named = State()
        for output, state in zip(self._outputs, states, strict=True):
            named |= output.named(state)
        named_keys = dict(zip(self.keys, keys, strict=True))
        if is_grouped:
            return {MAIN: pa.table({name: columns.plain(key) for name, key in named_keys.items()} | named)}
        return {MAIN: partial_of(named_keys, named, self._groupings[MAIN].merges)}

    def add(self, partials: Partials) -> None:
        """Add the partials of a batch, and merge or spill the state if it has grown; raises TableLimitError."""
        for name, partial in partials.items():
            self._groupings[name].add(partial)
        if not self._is_merge_due():
            return

        self._merge()
        # If the merged state still fills most of its memory, the next merge would be due after a few batches. Move it
        # to the disk instead.
        fills_memory = self.nbytes > self.workspace.memory.resident_bytes * 2 // 3
        if fills_memory and not self.workspace.is_spilling:
            self.workspace.is_spilling = True
            self.spill()

    def _is_merge_due(self) -> bool:
        """Check whether the state has grown enough for another merge, in bytes or in groups."""
        memory = self.workspace.memory
        # A merge reads all groups again, so the next is due only at about four times the size after the last one.
        # That size is `self._merged_bytes`, whereas `memory.merged_bytes` is the fixed limit on one merge.
        due_bytes = 4 * self._merged_bytes + memory.merged_bytes
        # It is due sooner if the state passes its hard limit, or the memory that it may take before spilling.
        due_bytes = min(due_bytes, grouping.STATE_BYTES + memory.merged_bytes // 2)
        if not self.workspace.is_spilling:
            due_bytes = min(due_bytes, memory.resident_bytes)
        return self.nbytes > due_bytes or any(state.groups > grouping.GROUPS for state in self._groupings.values())

    def small_partials(self, most_bytes: int) -> pa.RecordBatch | None:
        """Return the groups and their states as one batch, in which a key may repeat, if they fit into `most_bytes`.

        If they are larger, merge the repeated keys and try again. Return None if they are still too large.
        """
        main = self._groupings[MAIN]
        if main.nbytes > most_bytes:
            self._merge()
        if main.nbytes > most_bytes:
            return None
        return pa.concat_batches(main.as_one_partial().select([*self.keys, *main.merges]).to_batches())

    def spill(self) -> None:
        """Move the present state to the disk; raises TableLimitError if that is full."""
        for groups in self._groupings.values():
            groups.spill()
        release_memory()

    def finish(self) -> pa.Table:
        """Merge everything, and return the stage's result: a row for each group, in any order.

        Raises TableLimitError if there are too many groups.
        """
        self._merge()
        main = self._groupings.pop(MAIN)
        # Only the side groupings remain, which hold the individual values for aggregates such as `distinct` or a
        # percentile. Compute their results, and add those to the main grouping as further states.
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

    def _keys_of(self, rows: BatchRows) -> State:
        """Return a column for each `by` dimension of the rows. Times become the starts of their steps."""
        keys = []
        for dimension in self._by:
            if dimension.value.function:
                cells = rows.evaluate(dimension.value, dimension.name)
            else:
                cells = rows.read(dimension.value.source)
            if dimension in self._timed:
                cells = _encoded_steps(self._starts_of(cells.cast(pa.int64(), safe=False), rows))
            keys.append(cells)

        # Without `by`, a key that is null in every row puts all rows into one group.
        no_key = pa.nulls(len(rows), pa.dictionary(pa.int8(), pa.int8()))
        return dict(zip(self.keys, keys or [no_key], strict=True))

    def _starts_of(self, times: pa.Array, rows: BatchRows) -> pa.Array:
        """Return the start of each row's step (time bucket).

        With `includes_ends`, as in LogQL, a time exactly on a boundary belongs to the step before. So 12:00:00.000000
        goes into the minute from 11:59, but 12:00:00.000300 does not.
        """
        starts = self._step_starts(times)
        # Only a message's id has the fraction of its millisecond. Ids are slow to read, so read them only for the first
        # millisecond of a step, and move the rows without a fraction back by 1 ms.
        if self._includes_ends and (is_first := pc.equal(times, starts)).true_count:
            return self._step_starts(pc.subtract(times, rows.on_millisecond(is_first).cast(pa.int64())))
        return starts

    def _side_partial(self, keys: State, values: pa.Array, side: str) -> pa.Table:
        keys, values = _where_present(keys, values)
        if isinstance(self._groupings[side], ValueLists):
            return distinct_value_counts.partial_of(keys, values)
        return partial_of(keys | {"value": values}, {}, {})

    def _merge(self) -> None:
        """Merge all partials, and enforce the limits. Percentiles become approximate before a table is refused."""
        for groups in self._groupings.values():
            if groups.rows:
                groups.merged()

        # Shrink oversized value lists to sketches where that is allowed, and refuse a grouping that is still too large.
        for name, groups in self._groupings.items():
            is_large = groups.size() > grouping.GROUPS or self.nbytes > grouping.STATE_BYTES
            if isinstance(groups, ValueLists) and groups.may_sketch and groups.rows:
                if is_large and not groups.is_sketched:
                    groups.to_sketch()
                if groups.is_approximate:
                    self.approximate.update(output.aggregate.name for output in self._users_of(name))
            if is_large and groups.size() > grouping.GROUPS:
                what = "groups" if name == MAIN else f"different values for {self._users_of(name)[0].aggregate.name}"
                raise TableLimitError(f"the table has over {grouping.GROUPS:,} {what}; {_ADVICE}")
        self._merged_bytes = self.nbytes
        check_size(self.nbytes)

    def _users_of(self, side: str) -> list[_Output]:
        return [output for output in self._outputs if output.side == side]

    def _finish_side(self, side: str) -> pa.Table:
        """Remove a side grouping, and return its results as a partial of the main grouping.

        A side grouping has the individual values of each group: as sorted lists for percentiles and the like, or as
        distinct (group, value) rows for `distinct`.
        """
        values = self._groupings.pop(side)
        if isinstance(values, ValueLists):
            batches = filter(len, values.merged().to_batches())
            return pa.concat_tables(self._results_of_lists(batch, side) for batch in batches)
        # After the merge, each (group, value) occurs once. So threads can reduce separate slices without counting one
        # twice.
        reduce = functools.partial(self._states_of_values, side=side)
        return pa.concat_tables(threads.each(reduce, grouping.slices_of(values.merged())), promote_options="default")

    def _states_of_values(self, values: pa.Table, side: str) -> pa.Table:
        """Turn some (group, value) rows of a side grouping into a main partial, for aggregates such as `distinct`."""
        states = State()
        for output in self._users_of(side):
            if isinstance(output.function, StateAggregate):
                states |= output.named(output.function.add(values["value"]))
        keys = {key: values[key].combine_chunks() for key in self.keys}
        states = {part: cells.combine_chunks() for part, cells in states.items()}
        return self.workspace.keep(partial_of(keys, states, _main_merges(self._users_of(side))))

    def _results_of_lists(self, lists: pa.RecordBatch, side: str) -> pa.Table:
        """Compute aggregates such as percentiles from some groups' lists of values, and return a main partial."""
        partial = pa.Table.from_batches([lists.select(self.keys)])

        # Several aggregates, such as p50 and p99 of one field, share the lists. `weights` has the count of each value.
        for output in self._users_of(side):
            if isinstance(output.function, ListAggregate):
                results = output.function.finish(lists["values"], lists["weights"], output.result)
                partial = partial.append_column(output.prefix + _RESULT, results)
        release_spilled_pages()
        return self.workspace.keep(partial)

    def _rows_of(self, groups: pa.Table) -> pa.Table:
        """Convert merged groups into result rows: the dimensions under their names, and each aggregate's value."""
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
    """Describe each aggregate of a `stats` stage, and assign side groupings to those that need one.

    A *side grouping* keeps the individual values of each group, which `distinct` and percentiles need, while `sum`
    needs only a running total. Aggregates with the same function and values, such as several percentiles, share one.
    """
    outputs = []
    sides: dict[object, str] = {}
    for number, aggregate in enumerate(stats.aggregates):
        function = aggregate.implementation()
        side = ""
        if not isinstance(function, StateAggregate) or function.counts_values_once:
            side = sides.setdefault((aggregate.function, aggregate.value, aggregate.condition), f"side{number}")
        outputs.append(_Output(aggregate, function, output_schema.columns[aggregate.name], f"state{number}_", side))
    return outputs


def _with_picked_values(partial: pa.Table, inputs_by_column: State, rows: BatchRows) -> pa.Table:
    """Replace the row numbers that `first` or `last` has picked for each group by the values of those rows.

    `partial` has a row for each group of one batch. `inputs_by_column` maps each column that holds such row numbers to
    the aggregate's input values. Each value is prefixed with its row's position, such as the message's id. So the
    minimum or maximum of these texts is the first or last value across all batches.
    """
    for name, inputs in inputs_by_column.items():
        picked_rows = partial[name].combine_chunks()
        values = inputs.take(picked_rows).cast(pa.string())
        position_and_value = pc.binary_join_element_wise(rows.positions(picked_rows), values, "")
        partial = partial.set_column(partial.column_names.index(name), name, position_and_value)
    return partial


def _main_merges(outputs: Sequence[_Output]) -> grouping.Merges:
    """Return how each state column of these aggregates is merged in the main grouping, such as by "sum"."""
    merges: dict[str, str | CustomMerge] = {}
    for output in outputs:
        if not isinstance(output.function, StateAggregate):
            # Such a result is computed once for each group, and is null in all other rows. So "max" simply picks it.
            merges[output.prefix + _RESULT] = "max"
            continue
        custom = CustomMerge(output.prefix, output.function.merge)
        for part, kernel in output.function.merges.items():
            merges[output.prefix + part] = custom if kernel == CUSTOM else kernel
    return merges


def _each_entry_once(
    rows: BatchRows, wanted: pa.Array | None, counted: pa.Array | None, further_parts: Condition | None
) -> pa.Array | None:
    """Narrow the `wanted` rows to those that count or are among the `further_parts`. None stands for all rows."""
    if counted is None:
        return wanted
    taken = pc.or_(counted, rows.meeting(further_parts)) if further_parts else counted
    return taken if wanted is None else pc.and_(wanted, taken)


def _values_of(output: _Output, rows: BatchRows, wanted: pa.Array | None) -> pa.Array:
    """Return the input of an aggregate for each row, with null in the rows that `wanted` does not select."""
    value = output.aggregate.value

    # `count()` has no argument, so each wanted row gets a true.
    if value is None:
        return columns.true_or_null(len(rows), wanted)
    if not (value.function or output.function.reads_numbers):
        return columns.only(rows.read(value.source), wanted)

    # The fast path parses each distinct text once. It declines if a value would need a warning.
    if output.function.reads_numbers and (numbers := rows.encoded_numbers(value)) is not None:
        return columns.only(numbers, wanted)

    # An unreadable value causes a warning only if it is in a row that this aggregate uses.
    with rows.reporting_only(wanted):
        cells = rows.evaluate(value, output.aggregate.name, as_number=output.function.reads_numbers)
    return columns.only(cells, wanted)


def _encoded_steps(starts: pa.Array) -> pa.Array:
    """Convert the start of each row's step of time into a dictionary array of floats, for use as a group key.

    Equal starts are mostly neighbours. So only one value of each run is hashed, and its index is repeated afterwards.
    """
    runs = pc.run_end_encode(starts)
    steps = runs.values.cast(pa.float64()).dictionary_encode()
    indices = pc.run_end_decode(pa.RunEndEncodedArray.from_arrays(runs.run_ends, steps.indices))
    return pa.DictionaryArray.from_arrays(indices, steps.dictionary, safe=False)


def _where_present(keys: State, values: pa.Array) -> tuple[State, pa.Array]:
    """The keys and the values of the rows that have a value."""
    if not values.null_count:
        return keys, values
    rows = true_rows(values.is_valid())
    return {name: key.take(rows) for name, key in keys.items()}, without_nulls(values, rows)


def _is_worth_grouping_apart(output: _Output, keys: State, values: pa.Array) -> bool:
    """Check whether an aggregate's numbers should be grouped separately, without the rows that lack one.

    That pays if most rows lack a number and there are few groups, because Arrow is several times slower on numbers
    between nulls.
    """
    if output.function.picks_row or not output.function.reads_numbers:
        return False

    # Bound the number of groups: each key has at most its distinct values, plus null.
    sizes = [len(key.dictionary if isinstance(key, pa.DictionaryArray) else key) + 1 for key in keys.values()]
    most_groups = math.prod(sizes)

    # Over half of the values must be null, but not all. Each group costs a further row, which its nulls must pay for.
    return bool(max(len(values) / 2, NULLS_PER_GROUP * most_groups) < values.null_count < len(values))


def _result_of(output: _Output, groups: pa.Table, finishing: Finishing) -> pa.Array:
    """Compute the result column of one aggregate from its state in the merged main grouping."""
    function = output.function
    result_type = columns.type_of(output.result.kind)

    def part(name: str) -> pa.Array:
        """Return one column of the aggregate's state, with a cell for each group."""
        if output.prefix + name not in groups.column_names:  # No row has contributed to it.
            return pa.nulls(len(groups), result_type if function.picks_row or name == _RESULT else pa.float64())
        cells = groups[output.prefix + name].combine_chunks()
        # `first` and `last` keep their value behind the position of its row, by which they are merged. Remove that.
        if function.picks_row:
            return pc.binary_replace_slice(cells, 0, POSITION_CHARACTERS, "").cast(result_type)
        return cells

    if isinstance(function, StateAggregate):
        cells = function.finish({name: part(name) for name in function.merges}, finishing).cast(result_type)
    else:
        cells = part(_RESULT)

    # Infinite results and NaN become null. Some functions have a default for a group without values.
    if output.result.kind is Kind.TEXT:
        return cells
    cells = columns.finite(cells)
    return cells if function.without_values is None else cells.fill_null(float(function.without_values))
