"""Adds Arrow columns to the summaries of `common.query.reducers.summaries`."""

import math
from collections.abc import Collection

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import quantities
from common.query.reducers.histograms import Histogram
from common.query.reducers.summaries import BUCKET_RATIO, EXACT_NUMBERS, REST, VALUE_CHARACTERS, Summary, Tally

WAITING_NUMBERS = 100_000  # that are collected before the equal ones of each group are counted as points
WAITING_POINTS = 40_000  # that are collected before they are merged
BUCKETS = 80_000.0  # the logarithm of every positive float is within so many buckets of zero
CELL_DIGITS = 13  # significant digits that the cells of a histogram tell apart
ROUNDING = 1e-15  # relative error of a division, by which 0.3 / 0.1 would fall into cell 2

_POINTS = ["group", "sum", "min", "max", "count"]  # the columns for some close numbers
_GROUPS = pa.dictionary(pa.int32(), pa.string())  # the type of the first; it is null for numbers without a group


def numbers_of(column: pa.Array) -> pa.Array:
    """The numbers that a dictionary array spells, as another one; infinity stands for other values."""
    numbers = quantities.numbers(column.dictionary)
    numbers = numbers.fill_null(math.inf) if numbers.null_count else numbers
    return pa.DictionaryArray.from_arrays(column.indices, numbers, safe=False)


def groups(column: pa.Array, *, keeps_empty: bool = False) -> pa.Array:
    """A column with its values truncated to VALUE_CHARACTERS, and by default with null for ""."""
    lengths = pc.min_max(pc.binary_length(getattr(column, "dictionary", column))).as_py()
    if lengths["min"] and lengths["max"] <= VALUE_CHARACTERS:
        return column
    column = column.dictionary_encode()
    values = pc.utf8_slice_codeunits(column.dictionary, 0, VALUE_CHARACTERS)
    if not keeps_empty:
        values = pc.if_else(pc.equal(values, ""), pa.scalar(None, pa.string()), values)
    return values.dictionary_encode().take(column.indices)


def add_values(tally: Tally, column: pa.Array) -> None:
    """Count the values of a dictionary array."""
    counted = column.indices.drop_null().value_counts()
    if has_more := len(counted) > tally.limit:
        counted = counted.take(pc.top_k_unstable(counted.field("counts"), tally.limit))
    values = column.dictionary.take(counted.field("values")).to_pylist()
    tally.add(list(zip(values, counted.field("counts").to_pylist(), strict=True)), has_more=has_more)


def add_cells(histogram: Histogram, column: pa.Array) -> None:
    """Count the finite numbers of a dictionary array."""
    indices, counts = column.indices.drop_null().value_counts().flatten()
    numbers = column.dictionary.take(indices)
    is_finite = pc.is_finite(numbers)
    if not is_finite.true_count:
        return
    numbers, counts = numbers.filter(is_finite), counts.filter(is_finite)
    lowest, highest = pc.min_max(numbers).as_py().values()
    narrowest = max((highest / 2 - lowest / 2) / histogram.bins, max(-lowest, highest) / 10**CELL_DIGITS)
    exponent = max(histogram.exponent, math.floor(math.log10(narrowest))) if narrowest else histogram.exponent
    scaled = pc.divide(numbers, float(f"1e{min(exponent, 308)}"))
    cells = pc.floor(pc.add(scaled, pc.multiply(pc.abs(scaled), ROUNDING))).cast(pa.int64())
    totals = (
        pa.table({"cell": cells, "count": counts}).group_by("cell", use_threads=False).aggregate([("count", "sum")])
    )
    histogram.add(exponent, zip(totals["cell"].to_pylist(), totals["count_sum"].to_pylist(), strict=True))


def compact(column: pa.Array) -> pa.Array:
    """A dictionary array whose dictionary is no longer than itself, so that a short slice is cheap to work on."""
    return column.dictionary_decode().dictionary_encode() if len(column.dictionary) > len(column) else column


class NumberTable:
    """The numbers of one step with their groups, in Arrow: Python would need long for each of their many points."""

    def __init__(self) -> None:
        self._numbers: list[pa.Array] = []  # dictionary arrays that are not yet among the points
        self._groups: list[pa.Array] = []  # of those numbers
        self._waiting = 0  # their total length
        self._tables: list[pa.Table] = []  # of _POINTS
        self._limit = WAITING_POINTS

    def exceeds(self, points: int) -> bool:
        """True if it has more than so many points."""
        if self._waiting and self._points() + self._waiting > points:
            self._count_waiting()
        return self._points() > points

    def add(self, numbers: pa.Array, groups: pa.Array | None) -> None:
        """Add the finite ones of some numbers. Both are dictionary arrays, without null in their dictionaries."""
        if numbers.null_count == len(numbers):
            return
        if numbers.null_count:
            rows = pc.indices_nonzero(numbers.indices.is_valid())
            numbers, groups = numbers.take(rows), None if groups is None else groups.take(rows)
        self._numbers.append(compact(numbers))
        self._groups.append(pa.nulls(len(numbers), _GROUPS) if groups is None else compact(groups))
        self._waiting += len(numbers)
        if self._waiting > WAITING_NUMBERS:
            self._count_waiting()

    def add_to(self, summary: Summary, *, is_grouped: bool = False) -> None:
        """Add the distribution of all numbers to a summary, and those of its values and of the rest."""
        if self._waiting:
            self._count_waiting()
        if not self._points():
            return
        table = pa.concat_tables(self._tables)
        grouped = together = _merged(_with_rest(table, summary.values.counts) if is_grouped else table)
        if is_grouped:
            together = _merged(grouped.set_column(0, "group", pa.nulls(len(grouped), _GROUPS)))
            members = [("sum", "sum"), ("min", "min"), ("max", "list"), ("count", "list")]
            table = grouped.sort_by("max")  # a facade sorts these faster
            distributions = table.group_by("group", use_threads=False).aggregate(members)
            columns = distributions["group"].cast(pa.string()), *distributions.columns[1:]  # strings convert faster
            for value, *distribution in zip(*(column.to_pylist() for column in columns), strict=True):
                summary.numbers[value].add(*distribution)
        points, weights = together.select(["max", "count"]).sort_by("max").to_pydict().values()
        summary.numbers[""].add(pc.sum(together["sum"]).as_py(), pc.min(together["min"]).as_py(), points, weights)

    def _points(self) -> int:
        return sum(map(len, self._tables))

    def _count_waiting(self) -> None:
        """Make one point of the equal numbers of each group. The more batches it covers, the fewer points remain."""
        numbers, groups = pa.concat_arrays(self._numbers), pa.concat_arrays(self._groups)
        self._numbers, self._groups, self._waiting = [], [], 0
        size = pa.scalar(len(numbers.dictionary), pa.int64())
        codes = groups.indices.fill_null(len(groups.dictionary)) if groups.null_count else groups.indices
        pairs, counts = pc.add(pc.multiply(codes, size), numbers.indices).value_counts().flatten()
        codes = pc.divide(pairs, size)
        values = numbers.dictionary.take(pc.subtract(pairs, pc.multiply(codes, size)))
        if groups.null_count:
            codes = pc.if_else(pc.less(codes, len(groups.dictionary)), codes, None)
        groups = pa.DictionaryArray.from_arrays(codes.cast(pa.int32()), groups.dictionary, safe=False)
        table = pa.table([groups, pc.multiply(values, counts), values, values, counts], names=_POINTS)
        is_finite = pc.is_finite(values)
        self._tables.append(table.filter(is_finite) if is_finite.false_count else table)
        if self._points() > self._limit:
            self._tables = [_merged(pa.concat_tables(self._tables))]
            self._limit = self._points() + WAITING_POINTS


def _with_rest(points: pa.Table, listed: Collection[str]) -> pa.Table:
    """The same points, with REST as the group of those that are in no listed one."""
    names = points["group"].combine_chunks()
    known = pa.array([*listed, REST], pa.string())
    indices = pc.index_in(names.dictionary, known).take(names.indices).fill_null(len(listed))
    return points.set_column(0, "group", pa.DictionaryArray.from_arrays(indices, known, safe=False))


def _merged(points: pa.Table) -> pa.Table:
    """Merge the equal points of each group, and in a group of over EXACT_NUMBERS numbers those of each bucket.

    The points of a single `_count_waiting` in small groups are returned as they are, because few of them are equal.
    """
    names, numbers = points["group"].combine_chunks(), points["max"]
    table, keys = points.set_column(0, "group", names.indices), numbers
    has_large = are_all_large = pc.sum(points["count"], min_count=0).as_py() > EXACT_NUMBERS
    if has_large and names.null_count < len(names):
        sizes = table.group_by("group", use_threads=False).aggregate([("count", "sum")])
        large = sizes["group"].filter(pc.greater(sizes["count_sum"], EXACT_NUMBERS))
        has_large, are_all_large = len(large) > 0, len(large) == len(sizes)
    if has_large:
        logarithms = pc.max_element_wise(pc.floor(pc.logb(pc.abs(numbers), BUCKET_RATIO)), -BUCKETS)  # also of 0
        buckets = pc.multiply(pc.add(logarithms, 2 * BUCKETS), pc.sign(numbers))
        keys = buckets if are_all_large else pc.if_else(pc.is_in(names.indices, large), buckets, numbers)
    elif numbers.num_chunks == 1:
        return points
    totals = [("sum", "sum"), ("min", "min"), ("max", "max"), ("count", "sum")]
    merged = table.append_column("key", keys).group_by(["group", "key"], use_threads=False).aggregate(totals)
    groups = pa.DictionaryArray.from_arrays(merged["group"].combine_chunks(), names.dictionary, safe=False)
    return pa.table([groups, *merged.columns[2:]], names=_POINTS)
