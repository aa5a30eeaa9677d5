"""Adds Arrow columns to the summaries of `common.query.summaries`."""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.summaries import BUCKET_RATIO, EXACT_NUMBERS, VALUE_CHARACTERS, Summary, Tally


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


def add_numbers(summary: Summary, numbers: pa.Array, values: pa.Array) -> None:
    """Add each finite number to the distribution of the value beside it."""
    table = pa.table({"value": values, "number": numbers}).filter(pc.and_(pc.is_finite(numbers), values.is_valid()))
    bucket = numbers = table["number"]
    if len(table) > EXACT_NUMBERS:
        bucket = pc.floor(pc.logb(pc.abs(numbers), BUCKET_RATIO))
    buckets = (
        table.append_column("bucket", bucket)
        .append_column("sign", pc.sign(numbers))
        .group_by(["value", "sign", "bucket"], use_threads=False)
        .aggregate([("number", function) for function in ("sum", "min", "max", "count")])
    )
    members = [("number_sum", "sum"), ("number_min", "min"), ("number_max", "list"), ("number_count", "list")]
    distributions = buckets.group_by("value", use_threads=False).aggregate(members)
    for value, *distribution in zip(*distributions.to_pydict().values(), strict=True):
        summary.numbers[value].add(*distribution)
