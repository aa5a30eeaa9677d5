"""Adds Arrow columns to the summaries of `common.query.summaries`."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.summaries import BUCKET_RATIO, EXACT_NUMBERS, VALUE_CHARACTERS, Summary, Tally

WAITING_POINTS = 40_000  # that are collected before they are merged
BUCKETS = 80_000.0  # the logarithm of every positive float is within so many buckets of zero

_POINTS = ["group", "sum", "min", "max", "count"]  # the columns for some close numbers; the group may be null


def first_of(columns: list[pa.Array]) -> pa.Array:
    """The first value that each message has in some columns, as a dictionary array."""
    first = columns[0] if len(columns) == 1 else pc.coalesce(*(column.cast(pa.string()) for column in columns))
    return first.dictionary_encode()


def groups(column: pa.Array, *, keeps_empty: bool = False) -> pa.Array:
    """A dictionary array with its values truncated to VALUE_CHARACTERS, and by default with null for ""."""
    lengths = pc.min_max(pc.binary_length(column.dictionary)).as_py()
    if lengths["min"] and lengths["max"] <= VALUE_CHARACTERS:
        return column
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


class NumberTable:
    """The numbers of one step with their groups, in Arrow: Python would need long for each of their many points."""

    def __init__(self) -> None:
        self._tables: list[pa.Table] = []  # of _POINTS
        self._limit = WAITING_POINTS

    def __len__(self) -> int:
        return sum(map(len, self._tables))

    def add(self, numbers: pa.Array, groups: pa.Array | None) -> None:
        """Add the finite ones of some numbers. Both are dictionary arrays."""
        size, is_valid = pa.scalar(len(numbers.dictionary), pa.int64()), numbers.indices.is_valid()
        indices = numbers.indices.filter(is_valid)
        if groups is not None:
            codes = groups.indices.filter(is_valid).fill_null(len(groups.dictionary))
            indices = pc.add(pc.multiply(codes, size), indices)
        pairs, counts = indices.value_counts().flatten()
        codes = pc.divide(pairs, size)
        values = numbers.dictionary.take(pc.subtract(pairs, pc.multiply(codes, size)))
        names = pa.concat_arrays([*([] if groups is None else [groups.dictionary]), pa.nulls(1, pa.string())])
        table = pa.table([names.take(codes), pc.multiply(values, counts), values, values, counts], names=_POINTS)
        self._tables.append(table.filter(pc.is_finite(values)))
        if len(self) > self._limit:
            self._tables = [_merged(pa.concat_tables(self._tables))]
            self._limit = len(self) + WAITING_POINTS

    def add_to(self, summary: Summary) -> None:
        """Add the distribution of all numbers to a summary, and that of each group."""
        if not len(self):
            return
        grouped = _merged(pa.concat_tables(self._tables))
        together = _merged(grouped.set_column(0, "group", pa.repeat("", len(grouped))))
        members = [("sum", "sum"), ("min", "min"), ("max", "list"), ("count", "list")]
        table = pa.concat_tables([together, grouped.drop_null()]).sort_by("max")  # a facade sorts these faster
        distributions = table.group_by("group", use_threads=False).aggregate(members)
        for value, *distribution in zip(*distributions.to_pydict().values(), strict=True):
            summary.numbers[value].add(*distribution)


def _merged(points: pa.Table) -> pa.Table:
    """Merge the equal points of each group, and in a group of over EXACT_NUMBERS numbers those of each bucket."""
    names, numbers = points["group"].combine_chunks().dictionary_encode("encode"), points["max"]
    table, keys = points.set_column(0, "group", names.indices), numbers
    if pc.sum(points["count"], min_count=0).as_py() > EXACT_NUMBERS:
        sizes = table.group_by("group", use_threads=False).aggregate([("count", "sum")])
        large = sizes["group"].filter(pc.greater(sizes["count_sum"], EXACT_NUMBERS))
        logarithms = pc.max_element_wise(pc.floor(pc.logb(pc.abs(numbers), BUCKET_RATIO)), -BUCKETS)  # also of 0
        buckets = pc.multiply(pc.add(logarithms, 2 * BUCKETS), pc.sign(numbers))
        keys = pc.if_else(pc.is_in(names.indices, large), buckets, numbers)
    totals = [("sum", "sum"), ("min", "min"), ("max", "max"), ("count", "sum")]
    merged = table.append_column("key", keys).group_by(["group", "key"], use_threads=False).aggregate(totals)
    return pa.table([names.dictionary.take(merged["group"]), *merged.columns[2:]], names=_POINTS)
