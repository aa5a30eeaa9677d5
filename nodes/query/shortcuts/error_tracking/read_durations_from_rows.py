"""Reads the durations of single rows where the stored sums by kind are too coarse for a query.

A stored *cell* sums up the rows of one group (kind, service, level and so on) in one interval of time. That is too
coarse at the edges of a range, for short steps, and for a search such as `took>2s`. This module then makes a cell of
each row. The groups still decide everything else, so only times and durations are read. For such a search, only the
rows of the cells whose maximum passes it are read.
"""

from collections.abc import Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query import functions
from common.query.arrow import columns
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.stages.extract import FirstMatch
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.shortcuts.error_tracking import stored_format
from nodes.query.shortcuts.error_tracking.counts_for_reducers import GroupAnswer, of_each, with_durations
from nodes.query.shortcuts.error_tracking.search_on_stored_groups import DurationLimit
from nodes.query.shortcuts.error_tracking.stored_format import MOST_GROUPS, KindGroups
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex

_STAGES = {place.field: stage for stage, place in stored_format.EXTRACTIONS.items()}


def limits_by_field(selection: Mapping[int, DurationLimit | None], groups: KindGroups) -> dict[str, pa.Array]:
    """Return, for each compared duration, an array with the limit of each group, or null where it has none.

    With three groups, the selection `{0: None, 2: DurationLimit("took", 2.0)}` gives `{"took": [null, null, 2.0]}`.
    """
    limits: dict[str, list[float | None]] = {}
    for group, threshold in selection.items():
        if threshold:
            if threshold.field not in limits:
                limits[threshold.field] = [None] * groups.size
            limits[threshold.field][group] = threshold.limit
    return {field: pa.array(of_groups, pa.float64()) for field, of_groups in limits.items()}


def matching_cells(part: PartIndex, answer: GroupAnswer, among: slice) -> pa.RecordBatch:
    """Return the stored cells in the slice `among` that contain a match for a search such as `took>2s`.

    A cell sums up one group in one interval of time, and has a match if its maximum duration exceeds the group's limit.
    Each result has its `group`, its number of `lines`, and a `key` that identifies its interval and group, by which
    `cells_of` finds its rows.
    """
    cells = stored_format.read_cells(part)[among]
    has_match = of_each(answer.selected, cells["group"])
    for field, limits in answer.limits.items():
        highest = stored_format.read_durations(part, field)["highest"][among]
        # The comparison is null for a group without a limit on this field, which keeps its earlier result.
        has_match = pc.coalesce(pc.greater(highest, limits.take(cells["group"])), has_match)
    stops = [interval.cell_stop for interval in answer.groups.intervals]
    keys = _cell_keys(cells["group"], stops, among.start)
    return cells.select(["group", "lines"]).append_column("key", keys).filter(has_match)


def cells_of(
    batch: Batch, first_row: int, codes: pa.Array, answer: GroupAnswer, budget: TimeBudget
) -> pa.RecordBatch | None:
    """Return a cell for each matching row of a batch, with its durations, or None if no row matches.

    A cell normally sums up many rows of one group, but here it has just one. The batch starts at `first_row` of its
    part, and `codes` has the group of each of its rows. `answer` says which groups match, and which limit, such as that
    of `took>2s`, their rows must exceed.
    """
    groups = answer.groups

    # The candidates are the rows of the selected groups, or only those in the cells that are known to have a match.
    if answer.cell_keys is None:
        is_match = of_each(answer.selected, codes)
    else:
        stops = [interval.row_stop for interval in groups.intervals]
        is_match = pc.is_in(_cell_keys(codes, stops, first_row), answer.cell_keys)

    # Where a group has a limit, read the durations of its candidates, and keep those above the limit.
    for field, limits in answer.limits.items():
        is_compared = pc.and_(is_match, limits.is_valid().take(codes))
        if is_compared.true_count:
            durations = _read(batch, is_compared, field, groups, budget)
            is_above = pc.greater(durations, limits.take(codes.filter(is_compared)))
            is_match = pc.replace_with_mask(is_match, is_compared, is_above)
    if not is_match.true_count:
        return None

    cells = stored_format.cell_for_each(codes.filter(is_match), batch.times().filter(is_match))

    # Attach each duration, reading it only for the matches that some aggregate of it counts.
    for field in answer.durations:
        counted = [given.counted for given in answer.inputs if given.duration == field]
        counted_by_any = list(map(any, zip(*counted, strict=True)))
        is_counted = pc.and_(is_match, of_each(counted_by_any, codes))
        durations = spread(_read(batch, is_counted, field, groups, budget), is_counted.filter(is_match))
        cells = with_durations(cells, field, stored_format.states_of(durations))
    return cells


def _cell_keys(codes: pa.Array, interval_stops: Sequence[int], start: int) -> pa.Array:
    """Return one integer for each of some consecutive rows or cells, which identifies its interval and its group.

    It is `interval * MOST_GROUPS + group`. `codes` has the group of each element from the position `start` on, and
    `interval_stops` has the position at which each interval of time ends.
    """
    bases = pa.arange(0, MOST_GROUPS * len(interval_stops), MOST_GROUPS)
    runs = pa.RunEndEncodedArray.from_arrays(pa.array(interval_stops, pa.int32()), bases)
    return pc.add(pc.run_end_decode(runs.slice(start, len(codes))), codes)


def _read(batch: Batch, mask: pa.Array, field: str, groups: KindGroups, budget: TimeBudget) -> pa.Array:
    """Read and parse one duration of the selected rows, from its field or by extracting it from the text."""
    if not mask.true_count:
        return pa.array([], pa.float64())
    if field in _STAGES:
        texts = FirstMatch(_STAGES[field], budget).of_columns(batch.texts_where(mask)).field(0)
    else:
        texts = batch.field_where(field, mask)

    # Parse each distinct text once, in the way that the index did: as "seconds", or else as a plain number.
    distinct = columns.plain(texts).dictionary_encode()
    function = functions.scalars()[groups.durations[field] or "number"]
    return columns.finite(function.of_columns(distinct.dictionary)).take(distinct.indices)
