"""Adds Arrow columns to the summaries of `common.query.summaries`."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.summaries import BUCKET_RATIO, EXACT_NUMBERS, VALUE_CHARACTERS, Summary, Tally

BUCKETS = 80_000.0  # the logarithm of every positive float is within so many buckets of zero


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


def finite_numbers(matches: pa.RecordBatch) -> pa.RecordBatch:
    """The rows with a finite `number`, and their `group` as a string; it is null if they have none."""
    matches = matches.filter(pc.is_finite(matches["number"]))
    has_groups = "group" in matches.column_names
    values = matches["group"].dictionary_decode() if has_groups else pa.nulls(len(matches), pa.string())
    return pa.record_batch({"group": values, "number": matches["number"]})


def add_numbers(summary: Summary, rows: pa.RecordBatch) -> None:
    """Add the result of `finite_numbers` to the distribution of all numbers, and to those of their groups."""
    numbers, values = rows["number"], rows["group"].dictionary_encode()
    logarithms = pc.max_element_wise(pc.floor(pc.logb(pc.abs(numbers), BUCKET_RATIO)), -BUCKETS)  # finite also for 0
    buckets = pc.multiply(pc.add(logarithms, 2 * BUCKETS), pc.sign(numbers))
    whole = pa.DictionaryArray.from_arrays(pa.repeat(pa.scalar(0, pa.int32()), len(rows)), [""])
    for groups in (whole, values):
        sizes = groups.indices.value_counts()
        large = sizes.field("values").filter(pc.greater(sizes.field("counts"), EXACT_NUMBERS))
        points = pc.if_else(pc.is_in(groups.indices, large), buckets, numbers)
        table = pa.table({"group": groups.indices, "point": points, "number": numbers}).drop_null()
        _add_distributions(summary, table, groups.dictionary)


def _add_distributions(summary: Summary, table: pa.Table, values: pa.Array) -> None:
    totals = [("number", function) for function in ("sum", "min", "max", "count")]
    points = table.group_by(["group", "point"], use_threads=False).aggregate(totals)
    members = [("number_sum", "sum"), ("number_min", "min"), ("number_max", "list"), ("number_count", "list")]
    distributions = points.group_by("group", use_threads=False).aggregate(members)
    named = distributions.set_column(0, "group", values.take(distributions["group"]))
    for value, *distribution in zip(*named.to_pydict().values(), strict=True):
        summary.numbers[value].add(*distribution)
