"""Answers the Errors, Patterns and Changes views from the counts by kind that each part's index stores.

So the work does not grow with the number of rows. In those *stored kinds* (see `__init__.py`), a
*group* has the rows of a part that agree in kind, service, level and a few fields. An *interval* is a range of time. A
*cell* has the count, the first and last time, and the durations of one group in one interval. Each row's *code* is its
group.

It serves lists of kinds, and a `stats` of counts, first and last times, and durations. The groups must decide the
search, except for thresholds on durations. If the range or a step of time cuts an interval, cells are made from the
rows' codes and times. NotStoredError means that the plain engine must read the part.

The cells of a count are reduced together with those of the other parts in the portion. Durations take more work, and
often need rows, so each part is reduced at once to a result that `remembered_parts` caches for the next scan.
"""

import bisect
import contextlib
import itertools
import operator
from typing import cast

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.protocol.search import Search
from common.query.conditions import condition_tree
from common.query.conditions.counting_entries import FIRST_OR_WHOLE
from common.query.grouping.group_by_dimensions import RECORD_KEY, RECORD_KIND, RECORD_VALUES
from common.query.grouping.time_buckets import trend_step_ms
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import TIME
from common.query.pipelines.expressions import Aggregate, Value
from common.query.protocol.search import condition_of, stages_of
from common.query.stages.stats import Stats
from common.query.stages.where import Where
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.evaluation.time_buckets import PhasedSteps, Steps
from nodes.query.reducers.base import ParallelReducer
from nodes.query.reducers.message_patterns import PatternReducer
from nodes.query.reducers.table.aggregation import MAIN
from nodes.query.reducers.table.reducer import ReducedBatch, TableReducer
from nodes.query.resources.scan_time_limits import ScanLimits
from nodes.query.scan.loop import Scan, ScannedBatch
from nodes.query.shortcut_hooks import once_per_object, shortcut_for
from nodes.query.shortcuts.error_tracking import counts_for_reducers, read_durations_from_rows, stored_format
from nodes.query.shortcuts.error_tracking.counts_for_reducers import (
    TIME_STATES,
    AggregateInput,
    GroupAnswer,
    PartCells,
    lines_in,
    of_each,
)
from nodes.query.shortcuts.error_tracking.search_on_stored_groups import (
    GroupReader,
    GroupTests,
    NotStoredError,
    Selection,
)
from nodes.query.shortcuts.error_tracking.stored_format import CellInterval, GroupValue, KindGroups
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex

FEW_ROWS = 400  # So few rows become one cell each, because grouping them would not pay.
# The durations of more rows of a part are left to the plain engine, which has threads, and whose results are cached.
MOST_ROWS = 30_000
QUICK_ROWS = 150_000  # In one turn, the durations of so many rows are read without dividing their parts among portions.

_TIME = Value(TIME)
_TREND_STEP = "trend step"


@shortcut_for(Scan.is_quick)
def _is_quick(scan: Scan, part: PartIndex) -> bool | None:
    """Report a part as quick to scan if the counts by kind in its index can answer the query; otherwise decline.

    A quick part is not divided among portions. Some answers must still read the durations of `answer.read_rows` rows,
    and one turn of the scan accepts only QUICK_ROWS of those in total.
    """
    limits = scan.reducer.limits

    # A narrowed scan needs small portions, because an earlier attempt took too long.
    if limits.is_narrowed or not (answer := _evaluate_on_groups(scan, part)):
        return None

    # This has the rows that each part has been charged in this turn, so that asking twice charges only once.
    quick_parts = _quick_parts(limits)
    if answer.read_rows and part.entry.first_id not in quick_parts:
        if sum(quick_parts.values()) + answer.read_rows > QUICK_ROWS:
            return None
        quick_parts[part.entry.first_id] = answer.read_rows
    return True


@once_per_object
def _quick_parts(_turn: ScanLimits) -> dict[str, int]:
    """The `read_rows` of the parts that count as quick in one turn of a scan, by their first ids."""
    return {}


@shortcut_for(Scan.units_of_work)
def _note_trend_step(scan: Scan, batches: list[Batch]) -> None:
    """Note for each part of a portion how long the steps of the patterns' trends will be at least.

    A trend has a limited number of steps, so matches that span a day need longer steps than those of an hour. The index
    counts by intervals of time, and the longer the steps, the more of those counts can be used as they are.

    This uses the hook only to see a whole portion, and always declines.
    """
    if not (isinstance(scan.reducer, PatternReducer) and _tests_for(scan)):
        return

    # Collect the id of the newest message of each matching group. The matches span at least these times.
    matches: list[str] = []
    for batch in batches:
        if batch.index and batch.is_whole_part and (answer := _evaluate_on_groups(scan, batch.index)):
            matches += itertools.compress(answer.groups.last_ids, answer.selected)
    step_ms = trend_step_ms(ids.time_ms(min(matches)), ids.time_ms(max(matches))) if matches else 0
    for batch in batches:
        if batch.index and batch.is_whole_part:
            batch.index.verdicts[scan, _TREND_STEP] = step_ms


@shortcut_for(Scan.is_summarised)
def _needs_no_rows(scan: Scan, part: PartIndex) -> bool | None:
    """Return True if the counts by kind in a part's index answer the scan without any row; otherwise decline.

    That is so if nothing matches. It is also so if each stored interval of time lies within one step of the query, and
    no comparison such as `took>2s` (`answer.limits`) needs the durations of single rows.
    """
    answer = _evaluate_on_groups(scan, part)
    if not answer:
        return None
    reducer = scan.reducer
    if isinstance(reducer, PatternReducer):
        steps = _trend_steps(reducer, _least_step_ms(scan, part))
    else:
        steps = _table_steps(cast("TableReducer", reducer))
    return True if answer.is_empty or (not answer.limits and _fits_steps(answer.groups, steps)) else None


@shortcut_for(Scan.compute)
def _compute_from_index(scan: Scan, batch: Batch, limits: ScanLimits) -> list[ScannedBatch] | None:
    """Compute a batch's result from the precomputed counts in its index, or return None if they cannot answer.

    The index divides the rows of a part (a section of a file) into *groups* that agree in kind, service, level and a
    few fields. A *cell* has the count and times of one group in one interval of time. `answer` says which groups match
    the search. A result may hold raw cells (PartCells), which are added up later with those of other parts.
    """
    part = batch.index
    if not part or not batch.file_rows:
        return None
    answer = _evaluate_on_groups(scan, part)
    if answer is None:  # The index lacks something that the query needs.
        return None

    # Like a plain scan, find out whether the user needs a hint about the query, even if nothing matches.
    _run_hint_checks(scan, batch, limits)
    if answer.is_empty:  # The index can answer, and shows that nothing matches.
        return []

    reducer = scan.reducer
    if isinstance(reducer, PatternReducer):
        return _results_for_patterns(scan, batch, part, answer)
    return _results_for_table(cast("TableReducer", reducer), batch, part, answer, limits)


def _results_for_patterns(scan: Scan, batch: Batch, part: PartIndex, answer: GroupAnswer) -> list[ScannedBatch] | None:
    """Compute a batch's result for a list of message kinds, or return None if the index cannot answer."""
    reducer = cast("PatternReducer", scan.reducer)

    # A dated reply names the newest message of each kind. The index has that only for the whole part, so it may lie
    # beyond a batch that ends earlier.
    ends_before_part = cast("range", batch.file_rows).stop < part.rows.stop
    if reducer.request.dated and ends_before_part:
        return None

    # The longer the steps of the trends, the fewer stored counts must be divided. For whole parts, `_note_trend_step`
    # has looked ahead at the times of their matches, and may know of a longer step than the reducer has reached so far.
    least_step_ms = _least_step_ms(scan, part) if batch.is_whole_part else reducer.step_ms
    cells = _cells_for_trends(reducer, batch, part, answer, least_step_ms)
    return [ScannedBatch(PartCells(answer, cells), unmatched=[])] if len(cells) else []


def _results_for_table(
    reducer: TableReducer, batch: Batch, part: PartIndex, answer: GroupAnswer, limits: ScanLimits
) -> list[ScannedBatch]:
    """Compute a batch's result for a table query. The index's counts are enough unless the query needs durations."""
    needs_durations = answer.durations or answer.limits  # as for `mean(took)`, or for `took>2s`
    if needs_durations:
        pieces = _results_with_durations(reducer, batch, part, answer, limits)
        return [_as_one_result(reducer, pieces)]
    cells = _cells_in(batch, part, answer, _table_steps(reducer))
    return _results_for_cells(reducer, answer, cells)


def _run_hint_checks(scan: Scan, batch: Batch, limits: ScanLimits) -> None:
    """Run the checks that a plain scan runs on each batch to find out whether the user needs a hint about the query.

    `omissions` looks for messages that a term was meant to find but misses, and `readability` for compared values that
    are not numbers. A check `holds` until its first doubt.
    """
    reducer = scan.reducer
    reducer.omissions.add(batch, limits.budget)
    if reducer.readability.holds and stages_of(reducer.request.search):
        # Proving that every compared value is readable would need all extracted values, so give up that proof.
        reducer.readability.holds = False
    reducer.readability.add(batch, limits.budget)


@shortcut_for(ParallelReducer.condensed)
def _reduce_cells(reducer: TableReducer | PatternReducer, prepared: list[object]) -> list[object] | None:
    """Convert the counts from the indexes of a portion's parts into the results that the reducer merges.

    `_compute_from_index` has left those as PartCells, because converting many parts at once is faster. Decline if there
    are none.
    """
    parts = [result for result in prepared if isinstance(result, PartCells)]
    if not parts:
        return None
    others = [result for result in prepared if not isinstance(result, PartCells)]
    # Call the hook again for the other results, which another shortcut may have prepared in a form of its own.
    return [*reducer.condensed(others), *counts_for_reducers.reduced(reducer, parts)]


def _results_with_durations(
    reducer: TableReducer, batch: Batch, part: PartIndex, answer: GroupAnswer, limits: ScanLimits
) -> list[ScannedBatch]:
    """Compute a batch's result for a table that reads durations, as in `mean(took)`, or compares them.

    The index has *cells*, with the sum and the maximum of each duration by group and interval of time. They serve for
    the intervals that lie wholly within the batch, and the rows at its two edges are read. All rows are taken from the
    file if an interval spans two steps, or if the search has a limit such as `took>2s`.
    """

    def from_rows(start: int, stop: int) -> list[ScannedBatch]:
        """Read the durations of these rows of the file, and return the result for their matches."""
        if start == stop:
            return []
        limits.start_batch(stop - start)

        # A row's code is the number of its group. Some groups do not fit a stage such as `extract`, and are unmatched.
        codes = stored_format.read_codes(part, answer.groups, range(start, stop))
        unmatched = pa.nulls(of_each(answer.unmatched, codes).true_count)  # A table needs only their number.
        piece = batch.of_rows(range(start, stop))
        matches = read_durations_from_rows.cells_of(piece, start - part.rows.start, codes, answer, limits.budget)
        return _results_for_matches(reducer, answer, matches, [unmatched])

    rows = cast("range", batch.file_rows)
    inner_rows, inner_cells = _whole_intervals(rows, part, answer.groups)
    if answer.limits or not (inner_rows and _fits_steps(answer.groups, _table_steps(reducer))):
        return from_rows(rows.start, rows.stop)
    cells = stored_format.read_cells(part)
    for field in answer.durations:
        cells = counts_for_reducers.with_durations(cells, field, stored_format.read_durations(part, field))
    return [
        *from_rows(rows.start, inner_rows.start),
        *_results_for_cells(reducer, answer, cells[inner_cells]),
        *from_rows(inner_rows.stop, rows.stop),
    ]


# Questions


@once_per_object
def _tests_for(scan: Scan) -> GroupTests | None:
    """Return a cache of test results if the counts by kind in the indexes may answer this scan, and otherwise None.

    They may answer a list of kinds without stages. They may also answer a table that begins with `stats`, and that
    groups by kind or asks for a first or last time.
    """
    reducer = scan.reducer
    stages = stages_of(reducer.request.search)
    if not apply_search_to_batch.uses_indexes(reducer.request.search):
        return None
    if isinstance(reducer, PatternReducer):
        return GroupTests() if reducer.request.kinds and not stages else None
    if not (isinstance(reducer, TableReducer) and (stats := reducer.stats)):
        return None

    # The stored counts know nothing of a stage before `stats`, nor the exact time of each message. A condition on the
    # time needs that, and so do LogQL's steps, which include their end.
    if len(reducer.scanned) > 1 or reducer.plan.includes_ends or reducer.tests_time:
        return None
    # For any other table, the shortcuts `cubes` and `joined_parts` are faster.
    has_kinds = any(dimension.value.source in (RECORD_KIND, RECORD_KEY) for dimension in stats.by)
    return GroupTests() if has_kinds or any(aggregate.value == _TIME for aggregate in stats.aggregates) else None


def _evaluate_on_groups(scan: Scan, part: PartIndex) -> GroupAnswer | None:
    """Evaluate a scan's query on the groups of rows that a part's index stores. The result is cached on the part.

    Return None if the part has no such groups, or if they lack something that the query needs.
    """
    tests = _tests_for(scan)
    if not tests:  # This shortcut does not serve the query, whatever the part contains.
        return None

    # Each scan has its own `tests` object, which therefore serves as the key of the cache.
    if tests not in part.verdicts:
        answer = None
        if groups := stored_format.read_groups(part):
            with contextlib.suppress(NotStoredError):
                answer = _evaluate(scan, part, GroupReader(part, groups, tests))
        part.verdicts[tests] = answer
    return cast("GroupAnswer | None", part.verdicts[tests])


def _evaluate(scan: Scan, part: PartIndex, reader: GroupReader) -> GroupAnswer:
    """Apply the search, the dimensions and the aggregates of a scan to the stored groups of a part.

    A group has the rows that agree in kind, service, level and a few fields. `answer.limits` has the comparisons such
    as `took>2s`, which only single rows can decide. Raises NotStoredError if the groups cannot answer.
    """
    reducer = scan.reducer
    groups = reader.groups
    # The groups lack the levels of long entries' later parts, so they can only answer a question that leaves those out.
    has_parts = part.may_have_long_entries()
    if has_parts and (reducer.counted != FIRST_OR_WHOLE or reducer.further_parts):
        raise NotStoredError
    answer = _apply_search(reducer.request.search, reader, has_parts=has_parts)
    if not any(answer.selected):
        return answer
    if isinstance(reducer, PatternReducer):
        # A list of kinds never reads single rows. With dates, it needs each group's newest id, which is not stored for
        # a part with very small groups.
        if answer.limits or (reducer.request.dated and not groups.last_ids):
            raise NotStoredError
        return answer

    reducer = cast("TableReducer", reducer)
    stats = cast("Stats", reducer.stats)
    answer = answer._replace(
        keys=[_key_of(dimension.value, reader, answer.selected) for dimension in stats.by],
        inputs=[_input_of(aggregate, reader, answer.selected) for aggregate in stats.aggregates],
    )
    return _with_read_rows(reducer, part, answer) if answer.limits or answer.durations else answer


def _with_read_rows(reducer: TableReducer, part: PartIndex, answer: GroupAnswer) -> GroupAnswer:
    """Add to an answer how many rows must be read for their durations, and in which cells they are.

    The index divides a part into *intervals* of time, and has a *cell* of totals for each group in each. An interval's
    `row_stop` and `cell_stop` say where its rows and its cells end. `answer.limits` has the comparisons such as
    `took>2s`, for which totals are not enough.

    Raises NotStoredError if the rows are too many, so that the plain engine reads the part.
    """
    request = reducer.request
    from_ms = ids.time_ms(request.after) if request.after else 0
    to_ms = ids.time_ms(request.before) if request.before else ids.HIGHEST_MS
    # These intervals overlap the range. Each is paired with the previous one, at whose end it starts.
    pairs = itertools.pairwise([CellInterval(0, 0, 0, 0), *answer.groups.intervals])
    reached = [
        (previous, interval)
        for previous, interval in pairs
        if from_ms <= interval.last_ms and interval.first_ms <= to_ms
    ]
    if not answer.limits and _fits_steps(answer.groups, _table_steps(reducer)):
        # Cells answer for whole intervals, so only the intervals at the edges of the range are read.
        cut = (
            (previous, interval)
            for previous, interval in reached
            if interval.first_ms <= from_ms or to_ms <= interval.last_ms
        )
        return answer._replace(read_rows=sum(interval.row_stop - previous.row_stop for previous, interval in cut))
    if not reached:
        return answer

    # Otherwise all rows of those intervals are read; with limits, only the rows of the cells that have a match.
    before, _ = reached[0]
    _, last = reached[-1]
    answer = answer._replace(read_rows=last.row_stop - before.row_stop)
    if answer.limits:
        cells = read_durations_from_rows.matching_cells(part, answer, slice(before.cell_stop, last.cell_stop))
        answer = answer._replace(cell_keys=cells["key"], read_rows=lines_in(cells))
    if answer.read_rows > MOST_ROWS:
        raise NotStoredError
    return answer


def _apply_search(search: Search, reader: GroupReader, *, has_parts: bool) -> GroupAnswer:
    """Apply a search to the stored groups of a part, and return which of them match and which do not fit a stage.

    A group has the rows that agree in kind, service, level and a few fields, so most terms decide all its rows at once.
    `took>2s` cannot, and is kept as a limit that the group's rows must still exceed.

    Raises NotStoredError if the groups cannot decide the search.
    """
    all_groups = range(reader.groups.size)

    # No group has a duration limit (None) at first.
    counted: Selection = dict.fromkeys(all_groups)
    if has_parts:
        counted = reader.narrowed(counted, FIRST_OR_WHOLE)
    limit_by_matching_group = reader.narrowed(counted, condition_of(search))
    unmatched = [False] * len(all_groups)
    stages = stages_of(search) if limit_by_matching_group else ()
    for stage in stages:
        if isinstance(stage, Where):
            limit_by_matching_group = reader.narrowed(limit_by_matching_group, stage.condition)
            continue

        # Any other stage must be one of the extractions of a duration that were run when the index was built. The
        # groups without that duration do not fit it. It must not follow a limit, because it would then be unknown how
        # many rows reach the stage.
        extraction = stored_format.place_of(stage)
        follows_limit = any(limit_by_matching_group.values())
        if not extraction or follows_limit:
            raise NotStoredError
        reader.extracted.add(extraction.field)
        extracted_values = reader.values(extraction.field)
        for group in limit_by_matching_group:
            if extracted_values[group] is None:
                unmatched[group] = True

    selected = [group in limit_by_matching_group for group in all_groups]
    duration_limits = read_durations_from_rows.limits_by_field(limit_by_matching_group, reader.groups)
    return GroupAnswer(reader.groups, selected, unmatched, duration_limits)


def _key_of(value: Value, reader: GroupReader, selected: list[bool]) -> list[GroupValue] | None:
    """Return each group's value of a `by` dimension, or None for the time. Raises NotStoredError if not stored."""
    if value == _TIME:
        return None
    if value.function or not isinstance(value.source, str):
        raise NotStoredError
    return reader.texts(value.source, selected)


def _input_of(aggregate: Aggregate, reader: GroupReader, selected: list[bool]) -> AggregateInput:
    """Work out which of a part's selected groups contribute to an aggregate, and which stored duration it needs.

    A group has the rows that agree in kind, service, level and a few fields. For `mean(took)`, the result says which
    groups have a readable `took`, which have an unreadable text such as "-", and that the stored sums of `took` are
    needed. For `count()`, all selected groups count.

    Raises NotStoredError unless it is a count, the first or last time, or the mean or maximum of a stored duration.
    """
    function, value = aggregate.function, aggregate.value
    reads_field = function in ("count", "mean", "max") and value != _TIME
    field = value.source if reads_field and value and isinstance(value.source, str) else None
    # The Changes view asks for several duration fields, and most parts have only one of them.
    if field is not None and reader.lacks(field):
        return AggregateInput([False] * len(selected))

    # Apply the aggregate's own condition. Plain counts and times need nothing more.
    wanted = selected
    if aggregate.condition != condition_tree.EVERYTHING:
        wanted = list(map(operator.and_, selected, reader.meeting(aggregate.condition)))
    if (function == "count" and value is None) or (function in TIME_STATES and value == _TIME):
        return AggregateInput(wanted)
    if value is None or field is None:
        raise NotStoredError

    if not any(wanted):
        return AggregateInput(wanted)

    # A group's value is None if the field is absent, True if it is present but was not kept, or else its text.
    values = [stored if is_wanted else None for stored, is_wanted in zip(reader.values(field), wanted, strict=True)]
    # For a derived value such as `@record(status)`, True leaves open whether the rows have one at all.
    if field in RECORD_VALUES and True in values:
        raise NotStoredError
    present = [stored is not None for stored in values]
    if not any(present) or (function == "count" and not value.function):
        return AggregateInput(present)

    # The aggregate needs numbers, so the stored durations must have been parsed by the same function. A group that kept
    # a text could not be parsed, and is reported as skipped.
    if reader.groups.durations.get(field) != value.function:
        raise NotStoredError
    readable = [stored is True for stored in values]
    skipped: list[GroupValue] | None = None
    if readable != present:
        skipped = [None if stored is True else stored for stored in values]
    needs_states = function != "count" and any(readable)
    return AggregateInput(readable, skipped, field if needs_states else "")


# Steps of time


def _table_steps(reducer: TableReducer) -> Steps | PhasedSteps | None:
    is_by_time = any(dimension.value == _TIME for dimension in cast("Stats", reducer.stats).by)
    return reducer.context.steps if is_by_time else None


def _least_step_ms(scan: Scan, part: PartIndex) -> int:
    return max(cast("PatternReducer", scan.reducer).step_ms, int(part.verdicts.get((scan, _TREND_STEP), 0)))


def _trend_steps(reducer: PatternReducer, step_ms: int) -> Steps | PhasedSteps | None:
    return Steps(step_ms, "") if reducer.request.dated else None


def _fits_steps(groups: KindGroups, steps: Steps | PhasedSteps | None) -> bool:
    """Check whether each stored interval of time lies within one step of the query, so that its counts can be used.

    An interval from 12:00 to 12:29 fits steps of an hour, but not steps of five minutes. `steps` is None if the query
    does not group by time.
    """
    if steps is None:
        return True
    end_ms = 0
    for first_ms, last_ms, _, _ in groups.intervals:
        if first_ms >= end_ms:
            _, end_ms = steps.at(first_ms)
        if last_ms >= end_ms:
            return False
    return True


def _cells_in(batch: Batch, part: PartIndex, answer: GroupAnswer, steps: Steps | PhasedSteps | None) -> pa.RecordBatch:
    """Return cells that cover the rows of a batch that an answer needs, and that each lie within one step of time.

    A *cell* has the count and the first and last time of one group's rows in one interval. The stored cells serve for
    the intervals that lie wholly within the batch, unless one spans two steps. All other cells are built from the rows.
    `steps` is None if the query does not group by time. The cells may also cover rows of other groups.
    """
    groups = answer.groups

    def from_rows(start: int, stop: int) -> list[pa.RecordBatch]:
        """Build cells from the groups and times of these rows of the file. The list is empty without rows."""
        if start == stop:
            return []
        codes = stored_format.read_codes(part, groups, range(start, stop))
        is_needed = of_each(list(map(operator.or_, answer.selected, answer.unmatched)), codes)
        codes = codes.filter(is_needed).cast(pa.int64())
        times = batch.of_rows(range(start, stop)).times().filter(is_needed)

        # Grouping so few rows would cost more than it saves, so each becomes a cell of its own.
        if len(times) <= FEW_ROWS:
            return [stored_format.cell_for_each(codes, times)]
        cells, _ = stored_format.cells_of(codes, times, steps.starts(times) if steps else pa.scalar(0))
        return [cells]

    rows = cast("range", batch.file_rows)
    inner_rows, inner_cells = _whole_intervals(rows, part, groups)
    if not (inner_rows and _fits_steps(groups, steps)):
        return from_rows(rows.start, rows.stop)[0]
    stored = stored_format.read_cells(part)[inner_cells]
    if inner_rows == rows:
        return stored
    return pa.concat_batches([*from_rows(rows.start, inner_rows.start), stored, *from_rows(inner_rows.stop, rows.stop)])


def _whole_intervals(rows: range, part: PartIndex, groups: KindGroups) -> tuple[range, slice]:
    """Return the rows and the cells of those stored intervals of time that lie completely within `rows`.

    If the intervals begin at the file's rows 0, 100, 200 and 300, the rows 50 to 250 contain only the interval from 100
    to 200. The range is empty if they contain none.
    """
    row_bounds = [part.rows.start, *(part.rows.start + interval.row_stop for interval in groups.intervals)]
    cell_bounds = [0, *(interval.cell_stop for interval in groups.intervals)]
    first = bisect.bisect_left(row_bounds, rows.start)
    last = bisect.bisect_right(row_bounds, rows.stop) - 1
    return range(row_bounds[first], row_bounds[last]), slice(cell_bounds[first], cell_bounds[last])


# Results


def _cells_of_groups(cells: pa.RecordBatch, wanted: list[bool]) -> pa.RecordBatch:
    """Return the cells of the wanted groups. `wanted` has a flag for each group, not for each cell."""
    return cells if all(wanted) else cells.filter(of_each(wanted, cells["group"]))


def _cells_for_trends(
    reducer: PatternReducer, batch: Batch, part: PartIndex, answer: GroupAnswer, least_step_ms: int
) -> pa.RecordBatch:
    """Return the cells (counts by group and interval of time) of the matching groups, each within one step of a trend.

    The steps of the reply will be at least `least_step_ms` long.
    """
    groups = answer.groups

    # First get the cells regardless of steps. That is enough for a request without trends.
    cells = _cells_of_groups(_cells_in(batch, part, answer, None), answer.selected)
    if not (len(cells) and reducer.request.dated):
        return cells

    # The time that these matches span may require longer steps. If a stored interval still spans two of them, or the
    # batch is only a piece of its part, get the cells again, divided at the steps.
    part_step_ms = trend_step_ms(cells["first_ms"][0].as_py(), pc.max(cells["last_ms"]).as_py())
    steps = _trend_steps(reducer, max(least_step_ms, part_step_ms))
    if batch.is_whole_part and _fits_steps(groups, steps):
        return cells
    return _cells_of_groups(_cells_in(batch, part, answer, steps), answer.selected)


def _as_one_result(reducer: TableReducer, pieces: list[ScannedBatch]) -> ScannedBatch:
    """Combine the results for several pieces of a part into the single result that the plain engine would give.

    Their numbers of messages and their warnings are added up, and their tables of groups are concatenated.
    """
    messages = 0
    caveats = Caveats()
    tables = []
    reduced_pieces = reducer.condensed([piece.result for piece in pieces])  # This turns cells into tables of groups.
    for reduced in reduced_pieces:
        messages += reduced.messages
        caveats.add(reduced.caveats)
        if reduced.partials:
            tables.append(reduced.partials[MAIN])
    partials = {MAIN: pa.concat_tables(tables, promote_options="default")} if tables else None
    unmatched = [array for piece in pieces for array in piece.unmatched]
    return ScannedBatch(ReducedBatch(messages, caveats, partials), unmatched)


def _results_for_cells(reducer: TableReducer, answer: GroupAnswer, cells: pa.RecordBatch) -> list[ScannedBatch]:
    """Return a table's results for some cells of the index, each of which counts one group of rows in one interval.

    `answer` says which groups match the search, and which did not fit one of its stages. Only the cells of the matching
    groups go into the table. Of the rows that did not fit, only the number is reported.
    """
    # The rows that did not fit a stage are not read, so an array with one null for each stands in for them.
    unmatched = [pa.nulls(lines_in(_cells_of_groups(cells, answer.unmatched)))] if any(answer.unmatched) else []
    return _results_for_matches(reducer, answer, _cells_of_groups(cells, answer.selected), unmatched)


def _results_for_matches(
    reducer: TableReducer, answer: GroupAnswer, cells: pa.RecordBatch | None, unmatched: list[pa.Array]
) -> list[ScannedBatch]:
    """Wrap the matching cells of an index as results of `Scan.compute`: one with the warnings, and one with the cells.

    A cell has the totals of one group of rows in one interval of time. Without any cell, there is only the first
    result. The arrays in `unmatched` have an element for each message that did not fit a stage of the search.
    """
    caveats = _skipped_value_caveats(cast("Stats", reducer.stats), answer, cells) if cells else Caveats()
    caveats_result = ScannedBatch(ReducedBatch(0, caveats), unmatched)
    if not cells:
        return [caveats_result]

    steps = _table_steps(reducer)
    if steps:  # The table is grouped by time, so note the start of each cell's step.
        cells = cells.append_column("step_ms", steps.starts(cells["first_ms"]))
    return [caveats_result, ScannedBatch(PartCells(answer, cells), unmatched=[])]


def _skipped_value_caveats(stats: Stats, answer: GroupAnswer, cells: pa.RecordBatch) -> Caveats:
    """Return warnings about the lines in `cells` whose value an aggregate could not read as a number.

    Each warning has the number of those lines, and the first such value, like "-", as an example.
    """
    caveats = Caveats()
    for aggregate, aggregate_input in zip(stats.aggregates, answer.inputs, strict=True):
        unreadable_text_by_group = aggregate_input.skipped
        if not unreadable_text_by_group:
            continue
        unreadable_cells = _cells_of_groups(cells, [text is not None for text in unreadable_text_by_group])
        if len(unreadable_cells):
            first_group = unreadable_cells["group"][0].as_py()
            example = unreadable_text_by_group[first_group]
            caveats.skip(aggregate.name, lines_in(unreadable_cells), example)
    return caveats
