"""Computes one Stats stage from partials (`nodes.query.grouping`).

The *main* grouping has a row for each group, and the states of most aggregates. `distinct` and percentiles have a
*side* grouping, with a row for each group and value. At the end, their results become states of the main one.
"""

import functools
from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal

import pyarrow as pa
import pyarrow.compute as pc

from common.errors import TableLimitError
from common.query.table.plan import TIME, Aggregate, Kind, Stats, Value
from common.query.tree import EVERYTHING, Condition
from nodes.query import filters, grouping, threads
from nodes.query.grouping import Grouping, grouped, partial_of
from nodes.query.shards import Shards
from nodes.query.spill import Workspace, release_memory
from nodes.query.table.rows import FINE_BITS, POSITION_CHARACTERS, Rows, finite, only

MAIN = "main"
FEW_POINTS = 100_000  # percentiles of up to so many different numbers stay exact on any host

Partials = dict[str, pa.Table]  # by the name of their grouping

_MERGES = {"min": "min", "max": "max", "first": "min", "last": "max"}  # all others are added up
_POINTS = {"weight": "sum", "point": "max"}  # the states of the numbers for percentiles
_ADVICE = "choose a shorter range, add a filter, or group by fewer values, such as @shape(path) instead of path"


class Aggregation:
    """The state of a Stats whose columns have some `kinds`. `step_starts` turns times into the dimension TIME.

    Attributes:
        keys, states: the generated names of the dimensions and the aggregates. Without a dimension, one key is null.
    """

    def __init__(
        self,
        stats: Stats,
        kinds: Mapping[str, Kind],
        workspace: Workspace,
        step_starts: Callable[[pa.Array], pa.Array] | None = None,
    ) -> None:
        self.stats, self.workspace, self._step_starts = stats, workspace, step_starts
        self._types = {name: pa.string() if kind is Kind.TEXT else pa.float64() for name, kind in kinds.items()}
        self.keys = [f"key{number}" for number in range(len(stats.by) or 1)]
        self.states = {f"state{number}": aggregate for number, aggregate in enumerate(stats.aggregates)}
        merges = {state: _MERGES.get(aggregate.function, "sum") for state, aggregate in self.states.items()}
        merges |= {f"{state}_size": "sum" for state in self.states}
        self._groupings = {MAIN: Grouping(self.keys, merges, workspace)}
        self._sides: dict[str, str] = {}  # the grouping of each state that has one; percentiles of one value share it
        owners: dict[object, str] = {}
        for state, aggregate in self.states.items():
            if aggregate.function in ("distinct", "percentile"):
                side = owners.setdefault((aggregate.function, aggregate.value, aggregate.condition), state)
                self._sides[state] = side
                self._groupings[side] = Grouping([*self.keys, "value"], _POINTS if aggregate.percent else {}, workspace)
        self._bucketed: set[str] = set()
        self._merged_bytes = 0
        types = [self._types[dimension.name] for dimension in stats.by] or [pa.int8()]
        self._groupings[MAIN].add(pa.table([pa.nulls(0 if stats.by else 1, kind) for kind in types], names=self.keys))

    @property
    def nbytes(self) -> int:
        return sum(groups.nbytes for groups in self._groupings.values())

    @property
    def approximate(self) -> set[str]:
        """The columns with approximate percentiles."""
        return {self.states[state].name for state, side in self._sides.items() if side in self._bucketed}

    def partials(self, rows: Rows) -> Partials:
        """Reduce at least one row, in any thread."""
        keys = self._keys_of(rows)
        partials, states, picked = Partials(), dict[str, pa.Array](), dict[str, pa.Array]()
        masks: dict[Condition, pa.Array | None] = {EVERYTHING: None}
        for state, aggregate in self.states.items():
            if aggregate.condition not in masks:
                masks[aggregate.condition] = rows.meeting(aggregate.condition)
            cells = _input_of(aggregate, rows, masks[aggregate.condition])
            if state in self._groupings:
                partials[state] = self._side_partial(keys, cells, state)
            elif aggregate.function in ("first", "last"):
                states[state], picked[state] = only(pa.arange(0, len(rows)), cells.is_valid()), cells
            elif state not in self._sides:
                states[state] = cells
            if aggregate.function == "mean":
                states[f"{state}_size"] = cells.is_valid()
        main = partial_of(keys, states, self._groupings[MAIN].merges)
        for state, cells in picked.items():  # with its position before it, the first value is the lowest
            indices = main[state].combine_chunks()
            texts = pc.binary_join_element_wise(rows.positions(indices), cells.take(indices).cast(pa.string()), "")
            main = main.set_column(main.column_names.index(state), state, texts)
        return partials | {MAIN: main}

    def add(self, partials: Partials) -> None:
        """Raises TableLimitError."""
        for name, partial in partials.items():
            self._groupings[name].add(_in_buckets(partial) if name in self._bucketed else partial)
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
        for side in [side for side, values in self._groupings.items() if values.rows]:
            for partial in grouping.slices_of(self._finish_side(side)):
                main.add(partial)
        if main.merged().nbytes <= self.workspace.memory.merged_bytes or not main.rows:
            return self._rows_of(main.merged())
        batches, results = main.merged().to_batches(), []
        del main  # each batch is freed when its rows exist
        while batches:
            results.append(self.workspace.keep(self._rows_of(pa.Table.from_batches([batches.pop()]))))
            release_memory()
        return pa.concat_tables(results)

    def _finish_side(self, side: str) -> pa.Table:
        """Consume a side grouping, and return its results as a partial of the main one."""
        percents = {state: self.states[state].percent for state, name in self._sides.items() if name == side}
        reduce = functools.partial(self._percentiles if percents[side] else self._sizes, states=percents)
        tables = [self._groupings.pop(side).merged().drop_columns("value")]
        if not percents[side]:  # the counts of slices add up
            sizes = threads.each(lambda rows: self.workspace.keep(reduce(rows)), grouping.slices_of(tables[0]))
            return pa.concat_tables(sizes)
        if tables[0].nbytes > self.workspace.memory.merged_bytes:
            return Shards(self.keys, reduce, self.workspace).absorb(tables)
        return reduce(tables[0])

    def _rows_of(self, groups: pa.Table) -> pa.Table:
        columns = {dimension.name: groups[key] for dimension, key in zip(self.stats.by, self.keys, strict=False)}
        return pa.table(columns | {column.name: self._result(groups, state) for state, column in self.states.items()})

    def _keys_of(self, rows: Rows) -> dict[str, pa.Array]:
        columns = []
        for dimension in self.stats.by:
            cells = rows.read(dimension.value, dimension.name)
            if self._step_starts and dimension.value == Value(TIME):
                cells = self._step_starts(cells.cast(pa.int64())).cast(pa.float64())
            columns.append(cells)
        return dict(zip(self.keys, columns or [pa.nulls(len(rows), pa.dictionary(pa.int8(), pa.int8()))], strict=True))

    def _side_partial(self, keys: dict[str, pa.Array], cells: pa.Array, side: str) -> pa.Table:
        if cells.null_count:
            rows = pc.indices_nonzero(cells.is_valid())
            keys, cells = {name: key.take(rows) for name, key in keys.items()}, grouping.without_nulls(cells, rows)
        keys = keys | {"value": cells}
        if not self.states[side].percent:
            return partial_of(keys, {}, {})
        partial = partial_of(keys, {"weight": cells.is_valid()}, _POINTS)
        return partial.append_column("point", partial["value"])

    def _merge(self) -> None:
        """Merge all partials, and enforce the limits. Percentiles become approximate before a table is refused."""
        for groups in self._groupings.values():
            if groups.rows:
                groups.merged()
        for name, groups in self._groupings.items():
            is_large = groups.groups > grouping.GROUPS or self.nbytes > grouping.STATE_BYTES
            if is_large and groups.rows and groups.merges is _POINTS and name not in self._bucketed:
                self._bucketed.add(name)
                self._groupings[name] = buckets = Grouping(groups.keys, _POINTS, self.workspace)
                for batch in groups.merged().to_batches():
                    buckets.add(_in_buckets(pa.Table.from_batches([batch])))
                buckets.merged()
            if self._groupings[name].rows > grouping.GROUPS:
                what = "groups" if name == MAIN else f"different values for {self.states[name].name}"
                raise TableLimitError(f"the table has over {grouping.GROUPS:,} {what}; {_ADVICE}")
        self._merged_bytes = self.nbytes
        check_size(self.nbytes)

    def _sizes(self, values: pa.Table, states: Iterable[str]) -> pa.Table:
        """The main partial that counts some rows of a side grouping."""
        sizes = values.group_by(self.keys, use_threads=False).aggregate([([], "count_all")])
        return pa.table({key: sizes[key] for key in self.keys} | dict.fromkeys(states, sizes["count_all"]))

    def _percentiles(self, points: pa.Table, states: Mapping[str, str]) -> pa.Table:
        """The keys of each group that has numbers, and a state for each percentage."""
        if len(points) > FEW_POINTS and points.nbytes > self.workspace.memory.merged_bytes:  # of a few huge groups
            self._bucketed.update(self._sides[state] for state in states)
            points = pa.concat_tables(map(self._coarse, grouping.slices_of(points)))
        lists = [("point", "list"), ("weight", "list"), ("weight", "sum")]
        groups = points.combine_chunks().sort_by("point").group_by(self.keys, use_threads=False).aggregate(lists)
        numbers, weights = (groups[name].combine_chunks().flatten() for name in ("point_list", "weight_list"))
        sizes, reached = groups["weight_sum"].combine_chunks(), pc.cumulative_sum(weights)
        earlier, result = pc.subtract(pc.cumulative_sum(sizes), sizes), groups.select(self.keys)
        for state, percent in states.items():
            numerator, denominator = (Decimal(percent) / 100).as_integer_ratio()  # floats would round a rank
            ranks = pc.divide(pc.add(pc.multiply(sizes, numerator), denominator - 1), denominator)
            places = pc.search_sorted(reached, pc.add(earlier, pc.max_element_wise(ranks, 1)))
            result = result.append_column(state, numbers.take(places))
        return result

    def _coarse(self, points: pa.Table) -> pa.Table:
        """One point for the close ones of each group."""
        with_values = points.append_column("value", points["point"])
        return grouped(_in_buckets(with_values), [*self.keys, "value"], _POINTS).drop_columns("value")

    def _result(self, table: pa.Table, state: str) -> pa.Array:
        function, kind = self.states[state].function, self._types[self.states[state].name]
        cells = table[state].combine_chunks() if state in table.column_names else pa.nulls(len(table), kind)
        if function in ("count", "distinct"):
            return cells.cast(kind).fill_null(0.0)
        if cells.null_count == len(cells):
            return pa.nulls(len(cells), kind)
        if function in ("first", "last"):
            return pc.binary_replace_slice(cells, 0, POSITION_CHARACTERS, "").cast(kind)
        return finite(pc.divide(cells, table[f"{state}_size"].combine_chunks()) if function == "mean" else cells)


def check_size(nbytes: int) -> None:
    """Raise TableLimitError if a table or its states take too much memory."""
    if nbytes > grouping.STATE_BYTES:
        raise TableLimitError(f"the groups need over {grouping.STATE_BYTES // 10**6} MB of memory or disk; {_ADVICE}")


def _input_of(aggregate: Aggregate, rows: Rows, wanted: pa.Array | None) -> pa.Array:
    """What each row adds to an aggregate: a boolean to a count, and else its cell."""
    if aggregate.value is None:
        return filters.constant(len(rows), value=True) if wanted is None else wanted
    as_numbers = aggregate.function not in ("count", "distinct", "first", "last")
    cells = rows.read(aggregate.value, aggregate.name, wanted, as_numbers=as_numbers)
    return cells.is_valid() if aggregate.function == "count" else cells


def _in_buckets(points: pa.Table) -> pa.Table:
    """Give close numbers the same key, so that the highest one stands for them."""
    buckets = pc.shift_right(points["point"].combine_chunks().view(pa.int64()), FINE_BITS)
    return points.set_column(points.column_names.index("value"), "value", buckets)
