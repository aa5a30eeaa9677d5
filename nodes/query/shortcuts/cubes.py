"""Answers a count, or a `stats` that only counts, for a whole part of a file from its index, without reading rows.

A *cube* is a table of precomputed counts in the index, by time, level and the values of some fields.
`index_lookups/precomputed_counts` reads them. Their counts stay Python objects until those of a portion are added up,
because the parts of a portion mostly share their steps of time. Each shortcut here returns None if no cube can answer.
"""

import functools
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple, cast

import pyarrow as pa

from common.protocol.search import NO_SEARCH
from common.query.conditions.condition_tree import EVERYTHING, And, Builtin, Condition
from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS, characters_of, is_field, key_of
from common.query.grouping.time_buckets import ALL_MS
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import TIME, Schema
from common.query.protocol.search import condition_of, encoded_search, stages_of
from common.query.protocol.summary_requests import Count
from common.query.stages.stats import Stats, makes_steps
from nodes.query.evaluation.time_buckets import Steps
from nodes.query.reducers.base import ParallelReducer, Reducer
from nodes.query.reducers.counts import BatchSteps, CountReducer
from nodes.query.reducers.table.aggregation import Aggregation
from nodes.query.reducers.table.reducer import ReducedBatch, TableReducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.shortcut_hooks import once_per_object, shortcut_for
from nodes.query.shortcuts.index_lookups.precomputed_counts import CubeCounter, CubeSteps, Group
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex

MOST_CONDITIONS = 4  # Counting under more conditions is no faster than reading the rows.


class _PartCounts(NamedTuple):
    """The counts of a part under each condition of `_counters`."""

    by_condition: list[CubeSteps]


@shortcut_for(Reducer.is_summarised)
def _has_cubes(reducer: Reducer[Any], part: PartIndex) -> bool | None:
    return True if not _needs_numbers(reducer) and _counts_of(reducer, part) else None


@shortcut_for(CountReducer.prepare)
@shortcut_for(TableReducer.prepare)
def _prepare(reducer: Reducer[Any], batch: Batch, _limits: ScanLimits) -> _PartCounts | None:
    counts = _counts_of(reducer, batch.index) if batch.index and batch.is_whole_part else None
    return None if counts and any(counts.by_condition) and _needs_numbers(reducer) else counts


@shortcut_for(ParallelReducer.condensed)
def _sum_index_counts(reducer: CountReducer | TableReducer, batch_results: list[Any]) -> list[Any] | None:
    """Add up the results that were read from the indexes' precomputed counts, into a single result.

    Results that were computed in another way are passed on beside the sum. Return None, which declines this shortcut,
    if no result came from an index.
    """
    from_index = [result for result in batch_results if isinstance(result, _PartCounts)]
    if not from_index:
        return None
    total = _as_steps(reducer, from_index) if isinstance(reducer, CountReducer) else _as_partials(reducer, from_index)
    others = [result for result in batch_results if not isinstance(result, _PartCounts)]
    # Call the hook again for the other batches, which another shortcut may have prepared in a form of its own.
    return [*reducer.condensed(others), total]


@shortcut_for(CountReducer.count)
def _count_beside_statistics(reducer: CountReducer, batch: Batch, *_: object) -> BatchSteps | None:
    """Take a part's counts from a cube, even if its rows must still be read for the statistics of a field."""
    counts = _counts_of(reducer, batch.index) if batch.index and batch.is_whole_part else None
    return _as_steps(reducer, [counts]) if counts else None


@shortcut_for(CountReducer.encoded_starts)
def _starts_without_times(reducer: CountReducer, batch: Batch, mask: pa.Array) -> pa.RunEndEncodedArray | None:
    """Find the step (time bucket) of each match without reading any timestamp, as runs of equal starts.

    A cube, which is a table of counts in the index, tells how many rows each step has. The rows are sorted by time, so
    if two steps have 100 and 50 rows, the matches among the first 100 rows belong to the first. Return None if the
    batch is not a whole part, or no cube can tell.
    """
    if not (batch.index and batch.is_whole_part and (sizes := _step_counter(reducer).steps(batch.index))):
        return None
    starts, ends = list[int](), list[int]()
    row = total = 0
    for begin_ms, groups in sizes:
        step_rows = groups[()]  # These counts have no dimensions, and so one group.
        if matches := mask.slice(row, step_rows).true_count:
            total += matches
            starts.append(begin_ms)
            ends.append(total)
        row += step_rows
    return pa.RunEndEncodedArray.from_arrays(pa.array(ends, pa.int32()), pa.array(starts, pa.int64()))


def _needs_numbers(reducer: Reducer[Any]) -> bool:
    return isinstance(reducer.request, Count) and bool(reducer.request.of)


def _counts_of(reducer: Reducer[Any], part: PartIndex) -> _PartCounts | None:
    """Return a part's counts under each of the reducer's conditions, or None unless cubes can give them all."""
    if part.may_have_long_entries():  # A cube counts each part of a long entry.
        return None
    by_condition = []
    for counter in _counters(reducer).values():
        if (steps := counter.steps(part)) is None:
            return None
        by_condition.append(steps)
    return _PartCounts(by_condition) if by_condition else None


@once_per_object
def _step_counter(reducer: CountReducer) -> CubeCounter:
    return CubeCounter(NO_SEARCH, reducer.steps.at, ())


@once_per_object
def _counters(reducer: Reducer[Any]) -> dict[Condition, CubeCounter]:
    """Return a cube counter for each condition under which a reducer counts rows; {} if cubes cannot answer it.

    `count() if (level=error)` has such a condition. EVERYTHING is always among them, because it gives the groups.
    """
    search = reducer.request.search
    # In a Count's `by`, a name such as `@level` means a stored field, which a counter would mistake for the derived
    # value.
    if isinstance(reducer, CountReducer) and all(map(is_field, reducer.request.by)):
        return {EVERYTHING: CubeCounter(search, reducer.steps.at, reducer.names)}
    if not (isinstance(reducer, TableReducer) and (stats := reducer.stats)):
        return {}
    # A cube has only stored values, and cannot test the time of a single message.
    if len(reducer.scanned) > 1 or stages_of(search) or reducer.tests_time:
        return {}
    for aggregate in stats.aggregates:
        if aggregate.value is not None or not aggregate.implementation().counts_rows:
            return {}
    conditions = [condition for condition in dict.fromkeys(stats.conditions()) if condition != EVERYTHING]
    conditions.append(EVERYTHING)  # last, because the others are more likely to lack a cube
    grouped_by = [dimension.value for dimension in stats.by]
    is_computed = any(value.function or isinstance(value.source, Builtin) for value in grouped_by)
    if is_computed or len(conditions) > MOST_CONDITIONS:
        return {}

    # A counter groups by time through its steps, and by everything else through its dimensions.
    names = [str(value.source) for value in grouped_by if value.source != TIME]
    is_grouped_by_time = len(names) < len(grouped_by)
    steps = reducer.context.steps if is_grouped_by_time else Steps(ALL_MS, "")
    counters = {}
    for condition in conditions:
        counted = encoded_search(And((condition_of(search), condition)))
        counters[condition] = CubeCounter(counted, steps.at, names, includes_ends=reducer.plan.includes_ends)
    return counters


def _as_steps(reducer: CountReducer, parts: Sequence[_PartCounts]) -> BatchSteps:
    """Add up the counts of some parts, and return them as if they were one prepared batch of a Count request."""
    key_for = functools.cache(functools.partial(_key_of, reducer.request.group))

    # Sum the counts by step and group. A Count has only one condition, so its counts are the first entry.
    by_step: dict[int, dict[str, int]] = {}
    for part in parts:
        for begin_ms, groups in part.by_condition[0]:
            totals = by_step.setdefault(begin_ms, {})
            for group, count in groups.items():
                key = key_for(group)
                totals[key] = totals.get(key, 0) + count

    starts = sorted(by_step)
    steps = [by_step[begin_ms] for begin_ms in starts]
    messages = [sum(totals.values()) for totals in steps]
    for totals in steps:
        totals.pop("", None)  # the messages without a value
    return BatchSteps(starts, messages, steps)


def _key_of(names: Sequence[str], group: Group) -> str:
    """The key under which a count lists a group; "" for none. Without dimensions, it is the first value."""
    if names:
        return key_of(value and value[: characters_of(name)] for name, value in zip(names, group, strict=True))
    return next((value[:VALUE_CHARACTERS] for value in group if value is not None), "")


def _as_partials(reducer: TableReducer, parts: Sequence[_PartCounts]) -> ReducedBatch:
    """Add up the counts from the indexes of some parts, and convert them to what reading their rows would give.

    That is a *partial*: a table with a row for each group of the `stats`. For `stats count() by time, host`, the entry
    `{(60000, ("web-1",)): 17}` becomes the row (60000, "web-1", 17).
    """
    # For each condition, the number of messages by the start of their step and their group.
    counts = {condition: defaultdict[tuple[int, Group], int](int) for condition in _counters(reducer)}
    for part in parts:
        for totals, steps in zip(counts.values(), part.by_condition, strict=True):
            for begin_ms, by_group in steps:
                for group, messages in by_group.items():
                    totals[begin_ms, group] += messages

    # The partials get a row for each step and group with a match, and a key column for each dimension.
    rows = counts[EVERYTHING]
    step_starts = pa.array([begin_ms for begin_ms, _ in rows], pa.float64())
    value_columns = zip(*(group for _, group in rows), strict=True)  # It is empty if there are no rows.
    keys = []
    for dimension in cast("Stats", reducer.stats).by:
        if makes_steps(dimension, Schema()):
            keys.append(step_starts)
        else:
            keys.append(pa.array(next(value_columns, ()), pa.string()))
    if not keys:  # Without `by`, all rows have the same key.
        keys = [pa.nulls(len(rows), pa.int8())]

    def counts_under(condition: Condition) -> pa.Array:
        """The count of each row; null if none of its messages meets the condition."""
        return pa.array(list(map(counts[condition].get, rows)), pa.int64())

    partials = cast("Aggregation", reducer.collected).counted_partials(keys, counts_under)
    return ReducedBatch(sum(rows.values()), Caveats(), partials)
