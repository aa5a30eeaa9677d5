"""Groups a small table in one pass if a later `stats` only lists and adds up whole numbers that ascend together.

Changes packs the steps of each kind into one row this way. The plain engine would group the table once for each list.
"""

from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.expressions import Aggregate, Dimension, Value
from common.query.tree import EVERYTHING, EXACT_FLOATS
from nodes.query.hooks import shortcut_for
from nodes.query.reducers.table.result import ResultTable
from nodes.query.reducers.table.value_lists import numbered_groups

MOST_BYTES = 8_000_000  # The plain engine takes a larger table in slices, and can spill it.
MOST_SUMMAND = 10**9  # No sum of a table of that size is then rounded.


@shortcut_for(ResultTable.grouped)
def _lists(table: ResultTable, aggregates: Sequence[Aggregate], by: Sequence[Dimension], **_: bool) -> pa.Table | None:
    rows = table.in_any_order()
    if not (by and aggregates and aggregates[0].function == "values" and len(rows) and rows.nbytes <= MOST_BYTES):
        return None
    keys = {dimension.name: _column(rows, dimension.value, pa.string()) for dimension in by}
    inputs = [_integers(rows, aggregate) for aggregate in aggregates]
    if any(column is None for column in (*keys.values(), *inputs)):
        return None

    groups, examples = numbered_groups(keys.values())
    order = pc.array_sort_indices(inputs[0])
    order = order.take(pc.array_sort_indices(groups.take(order)))  # This sort is stable.
    groups = groups.take(order)
    is_same_group = pc.equal(groups[1:], groups[:-1])
    offsets = pc.search_sorted(groups, pa.arange(0, len(examples) + 1).cast(groups.type)).cast(pa.int32())

    results = {name: pc.take(key, examples) for name, key in keys.items()}
    for aggregate, column in zip(aggregates, inputs, strict=True):
        numbers = pc.take(column, order)
        if aggregate.function == "sum":
            running = pa.concat_arrays([pa.array([0], pa.int64()), pc.cumulative_sum(numbers)]).take(offsets)
            results[aggregate.name] = pc.subtract(running[1:], running[:-1]).cast(pa.float64())
        elif pc.and_(is_same_group, pc.less_equal(numbers[1:], numbers[:-1])).true_count:
            return None
        else:
            joined = pc.binary_join(pa.ListArray.from_arrays(offsets, numbers.cast(pa.string())), ",")
            results[aggregate.name] = pc.binary_join_element_wise("[", joined, "]", "")
    return pa.table(results)


def _column(rows: pa.Table, value: Value | None, wanted_type: pa.DataType) -> pa.Array | None:
    if not value or value.function or value.source not in rows.column_names or rows[value.source].type != wanted_type:
        return None
    return rows[value.source].combine_chunks()


def _integers(rows: pa.Table, aggregate: Aggregate) -> pa.Array | None:
    """The values for `values` or `sum`, if each row has a whole number."""
    if aggregate.function not in ("values", "sum") or aggregate.condition != EVERYTHING:
        return None
    numbers = _column(rows, aggregate.value, pa.float64())
    if numbers is None or numbers.null_count:
        return None
    try:
        integers = numbers.cast(pa.int64())
    except pa.ArrowInvalid:  # One has a fraction, or is too large.
        return None
    largest = max(map(abs, pc.min_max(integers).as_py().values()))
    return integers if largest < (MOST_SUMMAND if aggregate.function == "sum" else EXACT_FLOATS) else None
