"""Computes the statistics of a numeric field for a count request, such as the percentiles of `took_ms`, with Arrow.

The results go into the summaries of `common.query.reducers.counts_by_value`. The numbers of a group are kept as
*points*: each distinct number with its count as `weight`. A group with too many points becomes a *sketch*, in which a
point is a bucket of close numbers. A group's *state* has its exact sum and minimum. REST is the group of all values
that a summary does not list.
"""

import math
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import number_and_unit_parsing
from common.query.arrow.columns import compact, widened
from common.query.functions.min import Minimum
from common.query.functions.sum import Sum
from common.query.grouping import percentile_sketch
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from common.query.reducers.counts_by_value import REST, Summary
from common.query.reducers.histograms import Histogram
from common.query.reducers.numeric_statistics import Distribution
from nodes.storage.arrow_batch_exports import narrowed

WAITING_NUMBERS = 100_000  # So many numbers are collected before the equal ones of each group are counted as points.
WAITING_POINTS = 40_000  # So many points are collected before they are merged.
FEW_POINTS = 5_000  # So few points keep their duplicates, because merging them would take longer than it saves.
CELL_DIGITS = 13  # significant digits that the cells of a histogram tell apart
ROUNDING = 1e-15  # relative error of a division, by which 0.3 / 0.1 would fall into cell 2

_MERGES = {**Sum.merges, **Minimum.merges}  # the parts of the state of a group, besides its points
_POINTS = ["group", "point", "weight"]  # the columns for some equal or close numbers
_GROUPS = pa.dictionary(pa.int32(), pa.string())  # the type of the first; it is null for numbers without a group


def numbers_of(column: pa.Array) -> pa.Array:
    """Parse a dictionary array of texts into one of numbers. A value that is not a number becomes infinity."""
    numbers = number_and_unit_parsing.numbers(column.dictionary)
    numbers = numbers.fill_null(math.inf) if numbers.null_count else numbers
    return pa.DictionaryArray.from_arrays(column.indices, numbers, safe=False)


def groups(column: pa.Array, *, keeps_empty: bool = False) -> pa.Array:
    """Prepare a column's values for grouping: truncate them to VALUE_CHARACTERS, and by default turn "" into null."""
    # Usually no value is empty or too long, and nothing has to change. Of a dictionary array, check only the
    # dictionary.
    lengths = pc.min_max(pc.binary_length(getattr(column, "dictionary", column))).as_py()
    if lengths["min"] and lengths["max"] <= VALUE_CHARACTERS:
        return column
    column = column.dictionary_encode()
    values = pc.utf8_slice_codeunits(column.dictionary, 0, VALUE_CHARACTERS)
    if not keeps_empty:
        values = pc.if_else(pc.equal(values, ""), pa.scalar(None, pa.string()), values)
    return values.dictionary_encode().take(column.indices)


def add_cells(histogram: Histogram, column: pa.Array) -> None:
    """Add the finite numbers of a dictionary array to a histogram.

    They are counted in *cells*, ranges whose width is a power of ten. With a width of 10, the numbers 12, 17 and 31
    give {1: 2, 3: 1}. The width is chosen from their range and the wanted number of bins.
    """
    # Work on the distinct finite numbers and their counts.
    indices, counts = column.indices.drop_null().value_counts().flatten()
    numbers = column.dictionary.take(indices)
    is_finite = pc.is_finite(numbers)
    if not is_finite.true_count:
        return
    numbers, counts = numbers.filter(is_finite), counts.filter(is_finite)

    exponent = _cell_exponent(histogram, numbers)

    # A number's cell is floor(number / width). The nudge upwards keeps 0.3 / 0.1, which is 2.999..., in cell 3.
    scaled = pc.divide(numbers, float(f"1e{min(exponent, 308)}"))
    cells = pc.floor(pc.add(scaled, pc.multiply(pc.abs(scaled), ROUNDING))).cast(pa.int64())
    totals = (
        pa.table({"cell": cells, "count": counts}).group_by("cell", use_threads=False).aggregate([("count", "sum")])
    )
    histogram.add(exponent, zip(totals["cell"].to_pylist(), totals["count_sum"].to_pylist(), strict=True))


def _cell_exponent(histogram: Histogram, numbers: pa.Array) -> int:
    """Choose the width of the cells in which some numbers are counted for a histogram, and return its power of ten.

    Cells are finer than the histogram's final bins. For numbers from 0 to 1,000 and 20 bins, half a bin is 25 wide.
    That is rounded down to cells of 10, so the result is 1.
    """
    lowest, highest = pc.min_max(numbers).as_py().values()
    # The width is based on half a bin, or on more if the index of a cell would need over CELL_DIGITS digits.
    half_bin = (highest / 2 - lowest / 2) / histogram.bins  # Halving before subtracting avoids an overflow.
    width_for_short_indices = max(-lowest, highest) / 10**CELL_DIGITS
    width = max(half_bin, width_for_short_indices)
    # The width is 0 if all numbers are 0, and then the present cells will do.
    if not width:
        return histogram.exponent
    # Cells never become narrower than they already are.
    return max(histogram.exponent, math.floor(math.log10(width)))


def rows_of(texts: pa.Array, groups: pa.Array | None) -> pa.RecordBatch:
    """Build the input of a NumberTable: a column `number` with the parsed texts, and `group` if groups are given.

    Both are dictionary arrays with the smallest possible indices. A text that is not a number becomes infinity.
    """
    rows = {"number": numbers_of(compact(texts.dictionary_encode()))}
    if groups is not None:
        rows["group"] = groups.dictionary_encode()
    return pa.record_batch({name: narrowed(column) for name, column in rows.items()})


class NumberTable:
    """Collects the numbers of one time step by group, as points. They stay in Arrow, because Python is too slow."""

    def __init__(self) -> None:
        """Start empty. Numbers wait as raw rows, and are then counted into *points* and *states*.

        A point is (group, number, weight), such as ("web-1", 250.0, 3) for a number that occurred three times. A state
        has the exact sum and the minimum of a group.
        """
        self._skipped = 0
        self._rows: list[pa.Table] = []  # the raw rows that are not counted yet
        self._waiting = 0  # their total length
        self._point_tables: list[pa.Table] = []  # the points
        self._states: list[pa.Table] = []  # the sums and minimums by group
        self._sketched_groups: set[str | None] = set()  # the groups whose close numbers were merged into buckets
        self._limit = WAITING_POINTS  # With more points than this, their duplicates are merged.

    def exceeds(self, points: int) -> bool:
        """Check whether there are more than `points` points, which are distinct (group, number) pairs.

        The raw rows and the unmerged points only give an upper bound. Removing their duplicates is costly, so that is
        done only while the bound is over the limit.
        """
        if self._waiting and self._points() + self._waiting > points:
            self._count_waiting()
        if self._points() > points:
            self._merge()
        return self._points() > points

    def add(self, rows: pa.RecordBatch) -> None:
        """Add rows that `rows_of` has made. Those without a number are ignored."""
        numbers = rows["number"]
        if numbers.null_count == len(rows):
            return
        if numbers.null_count:
            rows = rows.take(pc.indices_nonzero(numbers.indices.is_valid()))

        # Shrink oversized dictionaries, and use one type of indices, so that the rows of all batches can be
        # concatenated.
        groups = widened(compact(rows["group"])) if "group" in rows.column_names else pa.nulls(len(rows), _GROUPS)
        self._rows.append(pa.table({"number": widened(compact(rows["number"])), "group": groups}))
        self._waiting += len(rows)
        if self._waiting > WAITING_NUMBERS:
            self._count_waiting()

    def add_to(self, summary: Summary, *, is_grouped: bool = False) -> None:
        """Add the distribution of all numbers to a summary, under the name "".

        With `is_grouped`, each group that the summary lists, such as its top ten hosts, also gets a distribution. All
        other groups share the one named REST.

        A distribution is built from *points* (each distinct number, with its count as `weight`) and a *state* (the
        exact sum and minimum). A group with too many points is *sketched*: its close numbers are merged into buckets.
        """
        if self._waiting:
            self._count_waiting()
        summary.skipped += self._skipped
        if not self._points():
            return
        points = pa.concat_tables(self._point_tables)
        states = _concatenated(self._states)
        everything = summary.numbers[""]
        if is_grouped:
            points = self._add_groups_to(summary, points, states)
            points = _as_one_group(points)
        else:
            # Reduce each column of the states by the Arrow function that merges it, such as `pc.sum` or `pc.min`.
            _add_state(everything, {part: getattr(pc, _MERGES[part])(states[part]).as_py() for part in _parts(states)})

        # The total is a sketch if any group is one. None is the name of its only group.
        sketched_overall: set[str | None] = {None} if self._sketched_groups else set()
        total = _merge_points(points, sketched_overall).select(["point", "weight"]).sort_by("point").to_pydict()
        _add_points(everything, total["point"], total["weight"], is_sketched=bool(sketched_overall))

    def _add_groups_to(self, summary: Summary, points: pa.Table, states: pa.Table) -> pa.Table:
        """Add the statistics of each group to a summary. The groups that it does not list are combined into REST.

        Args:
            summary: lists some groups, such as the top ten hosts, and gets their statistics.
            points: rows of (group, number, how often it occurred).
            states: the sums and minimums by group. They are added to the summary's overall statistics too.

        Returns:
            The points, sorted by number and with REST in place of the unlisted groups. The caller still has to add
            these to the overall statistics.
        """
        listed_groups = summary.values.counts
        # A sketched group has had so many numbers that close ones were merged. If it is not listed, REST is sketched.
        sketched: set[str | None] = {name if name in listed_groups else REST for name in self._sketched_groups}
        points = _unlisted_as_rest(points, listed_groups)
        # A single small table has duplicates only in REST, and is not worth merging.
        is_one_small_table = len(self._point_tables) <= 1 and len(points) <= percentile_sketch.EXACT_POINTS
        if sketched or not is_one_small_table:
            points = _merge_points(points, sketched)

        points = points.sort_by("point")
        _add_points_by_group(summary, points, sketched)

        for state in _merged_states(_unlisted_as_rest(states, listed_groups)).to_pylist():
            _add_state(summary.numbers[state["group"]], state)
            _add_state(summary.numbers[""], state)  # The name "" stands for all numbers.
        self._sketched_groups |= sketched
        return points

    def _points(self) -> int:
        return sum(map(len, self._point_tables))

    def _count_waiting(self) -> None:
        """Count the waiting rows into points (group, number, weight), and note the sums and minimums (the states).

        Equal rows become one point, so the more batches this covers at once, the fewer points remain.
        """
        points = _counted(pa.concat_tables(self._rows))

        # A value that is not a number has been parsed as infinity. Drop those, and count them as skipped.
        is_number = pc.is_finite(points["point"])
        if is_number.false_count:
            points = points.filter(is_number)
            self._skipped += self._waiting - pc.sum(points["weight"], min_count=0).as_py()
        self._rows, self._waiting = [], 0
        if not len(points):
            return

        # Store the sums and minimums, and then the points. Each list is merged when it has grown too large.
        state = Sum().add_repeated(points["point"], points["weight"]) | Minimum().add(points["point"])
        self._states.append(pa.table({"group": points["group"], **state}))
        if sum(map(len, self._states)) > WAITING_NUMBERS:
            self._states = [_merged_states(_concatenated(self._states))]
        self._point_tables.append(pa.Table.from_batches([points]))
        if self._points() > self._limit:
            self._merge()

    def _merge(self) -> None:
        if len(self._point_tables) > 1 or self._points() > self._limit:
            self._point_tables = [_merge_points(pa.concat_tables(self._point_tables), self._sketched_groups)]
            self._limit = self._points() + WAITING_POINTS


def _counted(rows: pa.Table) -> pa.RecordBatch:
    """Count the equal (group, number) pairs of some rows, and return a row (group, point, weight) for each.

    For example, (a, 7), (a, 7), (b, 7) gives (a, 7, 2) and (b, 7, 1). Each pair is encoded as one integer, which Arrow
    counts fastest.
    """
    numbers, groups = rows["number"].combine_chunks(), rows["group"].combine_chunks()

    # Pack each pair as group * size + number, using dictionary indices. A null group gets the index after the last.
    size = pa.scalar(len(numbers.dictionary), pa.int64())
    codes = groups.indices.fill_null(len(groups.dictionary)) if groups.null_count else groups.indices
    pairs, counts = pc.add(pc.multiply(codes, size), numbers.indices).value_counts().flatten()

    # Unpack the distinct pairs, and turn that extra index back into null.
    codes = pc.divide(pairs, size)
    values = numbers.dictionary.take(pc.subtract(pairs, pc.multiply(codes, size)))
    if groups.null_count:
        codes = pc.if_else(pc.less(codes, len(groups.dictionary)), codes, None)
    groups = pa.DictionaryArray.from_arrays(codes.cast(pa.int32()), groups.dictionary, safe=False)
    return pa.record_batch([groups, values, counts], names=_POINTS)


def _add_points_by_group(summary: Summary, points: pa.Table, sketched: Collection[str | None]) -> None:
    """Add each point (group, number, weight) to its group's distribution. Those of `sketched` are approximate."""
    lists = points.group_by("group", use_threads=False).aggregate([("point", "list"), ("weight", "list")])
    names = lists["group"].cast(pa.string()).to_pylist()  # strings convert faster
    point_lists = lists["point_list"].to_pylist()
    weight_lists = lists["weight_list"].to_pylist()
    for name, numbers, weights in zip(names, point_lists, weight_lists, strict=True):
        _add_points(summary.numbers[name], numbers, weights, is_sketched=name in sketched)


def _add_points(distribution: Distribution, numbers: list[float], weights: list[int], *, is_sketched: bool) -> None:
    distribution.points.is_sketched |= is_sketched
    distribution.points.add_all(numbers, weights)
    distribution.total.count = distribution.points.count


def _add_state(distribution: Distribution, state: Mapping[str, Any]) -> None:
    distribution.total.add_state(state)
    distribution.lowest.add(state["lowest"])


def _parts(states: pa.Table) -> list[str]:
    return [part for part in states.column_names if part in _MERGES]


def _concatenated(tables: Sequence[pa.Table]) -> pa.Table:
    """Batches may lack different parts of a state."""
    return tables[0] if len(tables) == 1 else pa.concat_tables(tables, promote_options="default")


def _merged_states(states: pa.Table) -> pa.Table:
    """Merge the sums and minimums, so that each group has one row."""
    parts = _parts(states)

    # Group by the dictionary's indices and not by the names, and attach the dictionary again afterwards.
    names = states["group"].combine_chunks()
    coded = states.select(parts).append_column("group", names.indices)
    merged = coded.group_by("group", use_threads=False).aggregate([(part, _MERGES[part]) for part in parts])
    groups = pa.DictionaryArray.from_arrays(merged["group"].combine_chunks(), names.dictionary, safe=False)
    return pa.table([groups, *merged.columns[1:]], names=["group", *parts])


def _unlisted_as_rest(table: pa.Table, listed: Collection[str]) -> pa.Table:
    """Return the same rows, but with the group REST in each row whose group is null or is not among `listed`."""
    names = table["group"].combine_chunks()
    known = pa.array([*listed, REST], pa.string())

    # `index_in` gives null for a name that is not known, and REST is at the index `len(listed)`.
    indices = pc.index_in(names.dictionary, known).take(names.indices).fill_null(len(listed))
    groups = pa.DictionaryArray.from_arrays(indices, known, safe=False)
    return table.set_column(table.column_names.index("group"), "group", groups)


def _as_one_group(points: pa.Table) -> pa.Table:
    """Put points (group, number, weight) that are sorted by number into one group, and merge the equal numbers.

    The numbers [3, 3, 7] with the weights [1, 2, 5] become [3, 7] with [3, 5]. Up to FEW_POINTS keep their duplicates,
    because merging so few takes longer than it saves.
    """
    numbers, weights = points["point"], points["weight"]
    if len(points) > FEW_POINTS:
        # Equal numbers are neighbours, so each forms a run. Take the running sum of the weights at the end of each run.
        # The differences are the weights of the runs, and `coalesce` fills in the first, which has no predecessor.
        equal = pc.run_end_encode(numbers.combine_chunks())
        reached = pc.cumulative_sum(weights.combine_chunks()).take(pc.subtract(equal.run_ends, 1))
        numbers, weights = equal.values, pc.coalesce(pc.pairwise_diff(reached), reached)
    return pa.table([pa.nulls(len(numbers), _GROUPS), numbers, weights], names=_POINTS)


def _merge_points(points: pa.Table, sketched: set[str | None]) -> pa.Table:
    """Merge the equal points (group, number, weight) of each group, and limit the size of the groups.

    A group that still has over EXACT_POINTS becomes a *sketch*, in which close numbers share one point. `sketched` has
    the names of such groups, and the new ones are added to it.
    """
    # Merging so few points would take longer than it saves.
    if len(points) <= min(FEW_POINTS, percentile_sketch.EXACT_POINTS) and not sketched:
        return points
    points = _sum_equal_points(points, sketched)
    if len(points) <= percentile_sketch.EXACT_POINTS:
        return points
    names, sizes = points["group"].combine_chunks().value_counts().flatten()
    large = names.filter(pc.greater(sizes, percentile_sketch.EXACT_POINTS)).to_pylist()
    sketched.update(large)
    # Merge again, because close numbers now count as equal in the groups that have just become sketches.
    return _sum_equal_points(points, sketched) if large else points


def _sum_equal_points(points: pa.Table, sketched: Collection[str | None]) -> pa.Table:
    """Merge the equal points (group, number, weight) of each group, by adding up their weights.

    In the `sketched` groups, all numbers in one bucket of close numbers count as equal, and the highest stands for
    them.
    """
    names = points["group"].combine_chunks()
    keys = pc.add(points["point"].combine_chunks(), 0.0)  # Adding 0.0 turns -0.0 into 0.0, so that the two are merged.
    if sketched:
        is_sketched = pc.is_in(names.cast(pa.string()), pa.array(sketched, pa.string()))
        keys = pc.if_else(is_sketched, percentile_sketch.buckets_of(keys), keys)
    table = points.set_column(0, "group", names.indices).append_column("key", keys)
    merged = table.group_by(["group", "key"], use_threads=False).aggregate([("point", "max"), ("weight", "sum")])
    groups = pa.DictionaryArray.from_arrays(merged["group"].combine_chunks(), names.dictionary, safe=False)
    return pa.table([groups, *merged.columns[2:]], names=_POINTS)
