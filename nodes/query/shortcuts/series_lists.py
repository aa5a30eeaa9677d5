"""Speeds up the table query that lists the counts over time of each kind of message (`time_series_query_stages`).

That query has the stages `stats`, `math` and `stats`, for which the plain engine would group by the long texts of kinds
five times. For a small table, this module computes all three in one pass, in which each group gets a number once.
"""

import functools
from typing import cast

import pyarrow as pa
import pyarrow.compute as pc
from msgspec.structs import replace

from common.analysis.changes import time_series_query_stages
from common.query.conditions.condition_tree import EXACT_FLOATS
from common.query.pipelines.expressions import Dimension, Value
from common.query.pipelines.pipeline_plans import Plan, schema_after
from common.query.stages.math import Math
from common.query.stages.stats import Stats
from common.query.syntax import parser
from nodes.query.reducers.grouping import grouped
from nodes.query.reducers.table.aggregation import Aggregation
from nodes.query.reducers.table.distinct_value_counts import numbered_groups
from nodes.query.reducers.table.post_scan_stages import ResultTable
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.shortcut_hooks import shortcut_for

MOST_BYTES = 8_000_000  # The plain engine takes a larger table in slices, and can spill it.
# The plain engine would round the counts of later steps.
MOST_STEPS = EXACT_FLOATS // time_series_query_stages.PACKING_BASE

_STAGE_COUNT = 3  # of a series: stats, math and stats
_MERGES = {"lines": "sum", "first_ms": "min", "last_ms": "max"}


@shortcut_for(TableReducer.result)
def _compute_series(reducer: TableReducer, limits: ScanLimits) -> ResultTable | None:
    """Compute the three stages of a time series (`stats`, `math`, `stats`) in one pass, instead of one by one.

    The scan has left *partials*: rows with a group's keys, a step of time, and the count and the first and last time.
    The result has one row for each group, with JSON lists of those by step, and its total as `lines`. The three stages
    are removed from `reducer.later`. Decline if the plan is not such a series, or if the table is too large.
    """
    plan = reducer.plan
    step_ms = plan.step_ms
    if not (isinstance(step_ms, int) and reducer.messages):
        return None

    first_step = time_series_query_stages.origin_of(reducer.context.timeframe.from_ms or 0, step_ms)
    final_stats = _final_stats_of_series(plan, step_ms, first_step)
    if not final_stats:
        return None
    partials = cast("Aggregation", reducer.collected).small_partials(MOST_BYTES)
    if not partials:
        return None

    # A partial has the keys, the start of the step, and then the totals. Number the steps from `first_step`.
    *keys, starts_ms = partials.columns[: -len(_MERGES)]
    totals = [column.cast(pa.int64()) for column in partials.columns[-len(_MERGES) :]]
    steps = pc.subtract(pc.divide(starts_ms.cast(pa.int64()), _int(step_ms)), _int(first_step))

    # With higher step numbers, the plain engine's floats would round the packed counts, and the answers would differ.
    if pc.max(steps).as_py() >= MOST_STEPS:
        return None

    group_numbers, example_rows = numbered_groups(keys)
    rows = {dimension.name: key.take(example_rows) for dimension, key in zip(final_stats.by, keys, strict=True)}
    cells = _merged_cells(group_numbers, steps, totals)
    rows |= _series_columns(cells, group_count=len(example_rows))

    reducer.later = plan.stages[_STAGE_COUNT:]
    table = ResultTable(pa.table(rows), schema_after(plan.stages[:_STAGE_COUNT]), reducer.context, limits)
    table.order_by(final_stats.order)
    return table


def _merged_cells(group_numbers: pa.Array, steps: pa.Array, states: list[pa.Array]) -> pa.RecordBatch:
    """Merge the rows that have the same group and step into one *cell*, and sort the cells by group and then by step.

    `states` are the columns of _MERGES. The result has those, and a `code`, which is group * MOST_STEPS + step.
    """
    codes = pc.add(pc.multiply(group_numbers, _int(MOST_STEPS)), steps)
    merged = grouped(pa.table([codes, *states], ["code", *_MERGES]), ["code"], _MERGES)
    (cells,) = merged.combine_chunks().to_batches()
    return cells.take(pc.array_sort_indices(cells["code"]))


def _series_columns(cells: pa.RecordBatch, group_count: int) -> dict[str, pa.Array]:
    """Turn the sorted cells of `_merged_cells` into the columns of the result, which has a row for each group.

    "firsts", "lasts" and "counts" are JSON arrays with an entry for each of the group's steps. "lines" is its total.
    """
    first_codes = pa.arange(0, (group_count + 1) * MOST_STEPS, MOST_STEPS)
    group_starts = pc.search_sorted(cells["code"], first_codes).cast(pa.int32())

    def json_arrays(numbers: pa.Array) -> pa.Array:
        """A JSON array for each group, as the aggregate `values` writes it."""
        joined = pc.binary_join(pa.ListArray.from_arrays(group_starts, numbers.cast(pa.string())), ",")
        return pc.binary_join_element_wise("[", joined, "]", "")

    # Each entry of "counts" packs a step and its count, as step * PACKING_BASE + count.
    steps = pc.remainder(cells["code"], _int(MOST_STEPS))
    packed_counts = pc.add(pc.multiply(steps, _int(time_series_query_stages.PACKING_BASE)), cells["lines"])

    # A group's total is the difference between the running sums at the two ends of its run.
    lines_before = pa.concat_arrays([pa.array([0], pa.int64()), pc.cumulative_sum(cells["lines"])]).take(group_starts)
    return {
        "firsts": json_arrays(cells["first_ms"]),
        "lasts": json_arrays(cells["last_ms"]),
        "counts": json_arrays(packed_counts),
        "lines": pc.subtract(lines_before[1:], lines_before[:-1]).cast(pa.float64()),
    }


def _final_stats_of_series(plan: Plan, step_ms: int, origin: int) -> Stats | None:
    """Return the third stage of a plan if the plan begins with exactly the stages of a time series, or else None.

    Those are a `stats` that counts by some dimensions and by time, a `math` that packs each step and count into one
    number, and a `stats` that lists those for each group. The dimensions must be plain values, without a function.

    `origin` is the step, counted from 1970, that gets the number 0 in the packed counts.
    """
    match plan.stages:
        case (Stats(by=(*by, _)), Math(), Stats() as listing, *_) if by:
            # The stage `math` would overwrite a dimension with the name "packed".
            if any(dimension.value.function or dimension.name == "packed" for dimension in by):
                return None
            # Build the stages that a series with these dimensions would have, and compare the plan with them.
            model = _model(step_ms, origin)
            counts, packing, lists = cast("tuple[Stats, Math, Stats]", model.stages)
            by_columns = tuple(Dimension(dimension.name, Value(dimension.name)) for dimension in by)
            expected = replace(counts, by=(*by, counts.by[-1])), packing, replace(lists, by=by_columns)
            has_plain_steps = not (plan.tz or plan.phases_ms or plan.includes_ends)
            return listing if has_plain_steps and plan.stages[:_STAGE_COUNT] == expected else None
    return None


@functools.lru_cache(maxsize=32)
def _model(step_ms: int, origin: int) -> Plan:
    """The stages of a series, with a placeholder for its dimensions."""
    return parser.parse_table(time_series_query_stages.stages("group", step_ms, origin), step_ms=step_ms).plan


def _int(number: int) -> pa.Scalar:
    return pa.scalar(number, pa.int64())
