"""Processes several parts as one batch, for a count or `stats` that reads only fields with few distinct values.

Each call to Arrow has a fixed cost, and the values of a field mostly repeat in every part of a file. With one
dictionary for many parts, each value is parsed, tested and sorted once. If the search requires a field that most
messages lack, such as a status, those messages are left out before anything is decoded.

Only whole *runs* (the files that make up one large segment) are joined. A later scan then joins the same parts,
wherever its range and its turns begin, and so `remembered_parts` can cache the result.
"""

import itertools
from collections.abc import Collection, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple, cast

import pyarrow as pa

from common.flow_control.batches import batched
from common.query.arrow.columns import without_unused
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Builtin, Condition, Subject
from common.query.grouping.group_by_dimensions import LEVEL
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.search import condition_of, search_cost, stages_of
from common.query.records.service_and_host import FROM_FIELDS
from nodes.query.evaluation import apply_search_to_batch, derived_record_values, group_by_dimensions, service_and_host
from nodes.query.evaluation.filters import spread_results
from nodes.query.reducers.base import Reducer
from nodes.query.reducers.counts import BatchSteps, CountReducer, groups_of
from nodes.query.reducers.table.reducer import TableReducer
from nodes.query.resources.scan_time_limits import ORDINARY_COST, ScanLimits
from nodes.query.scan.loop import Scan, ScannedBatch
from nodes.query.shortcut_hooks import hook, once_per_object, shortcut_for
from nodes.storage.arrow_batch_exports import Batch, FieldBatch, JoinedBatch, SparseBatch

MOST_ROWS = 1_100_000  # A large segment usually has fewer.
CELL_BYTES = 24  # Each field, dimension or aggregate takes about so much memory for a row.
LEAST_COLUMNS = 4  # With up to so many, all scans join the same parts, and so share the cached fields.

# These are computed for each part separately. In a term, the names would stand for stored fields.
_DERIVED_NAMES = {LEVEL, *FROM_FIELDS}
_DERIVED_SUBJECTS = {Builtin.LEVEL, *FROM_FIELDS.values()}


class _Inputs(NamedTuple):
    """What a reducer reads besides its search, and the number of the columns that it computes from that."""

    subjects: Collection[Subject]
    conditions: Iterable[Condition]
    columns: int


class _JoinPlan(NamedTuple):
    """The stored fields that a scan reads, and the limit on the rows of a joined batch."""

    fields: list[str]
    most_rows: int


@shortcut_for(Scan.units_of_work)
def _join(scan: Scan, batches: list[Batch]) -> list[Batch] | None:
    """Replace neighbouring batches of a portion by joined batches where possible. Decline if nothing changes.

    Each batch is usually one *part*, a section of a file. Joining the parts of one large segment into a single batch
    saves calls to Arrow, and lets them share the dictionaries of their fields.
    """
    plan = _plan_for(scan.reducer)
    if not (plan and scan.reducer.limits.allows_threads):
        return None
    search = scan.reducer.request.search
    whole_parts = {batch.index for batch in batches if batch.is_whole_part}

    def join_key(part: Batch) -> tuple[str, list[str]]:
        """Return the key by which neighbouring parts are joined: the id of their large segment, and their fields.

        The id is "" if the part must not be joined with others, and the fields are [] if it cannot be wrapped at all.
        """
        index = part.index
        if not (index and part.is_whole_part) or index.may_have_long_entries() or scan.reducer.is_summarised(index):
            return "", []
        present = [name for name in plan.fields if not index.lacks(name)]
        if not all(map(part.has_dictionary, present)):
            return "", []
        run = part.run
        # Join only if the portion has all parts of this file (the run), so that a later scan forms the same batch and
        # finds its cached result. Parts that the search rules out may be missing, because they always are.
        if run and all(
            other in whole_parts or not apply_search_to_batch.may_match(search, other) for other in run.indexes
        ):
            return run.set_id, present
        return "", present

    units: list[Batch] = []
    for (set_id, fields), neighbours in itertools.groupby(batches, join_key):
        if set_id and fields:
            # Here `max_bytes` limits the sum of the parts' weights, which are measured in rows.
            bundles = batched(
                neighbours, JoinedBatch.weight_of, max_bytes=plan.most_rows, max_items=JoinedBatch.MOST_PARTS
            )
            units += [JoinedBatch(parts, fields) for parts in bundles]
        else:
            # These parts are not joined with others. Wrap each anyway if the search requires a field that most messages
            # lack, because the wrapper lets `prepare_together` drop those early.
            units += [JoinedBatch([part], fields) if _rare_field(scan, part, fields) else part for part in neighbours]
    return None if units == batches else units


@shortcut_for(Scan.prepare)
def _prepare(scan: Scan, batch: Batch, limits: ScanLimits) -> list[ScannedBatch] | None:
    return prepare_together(scan, batch, limits) if isinstance(batch, JoinedBatch) else None


@shortcut_for(service_and_host.column)
def _sources_by_part(batch: Batch, subject: Subject) -> pa.Array | None:
    """A service or a host may come from other fields or from the text, which only the parts have."""
    stored = batch.as_stored()
    return stored.by_part(partial(service_and_host.column, subject=subject)) if isinstance(stored, FieldBatch) else None


@shortcut_for(derived_record_values.column)
def _record_values_by_part(batch: Batch, spelling: str, mask: pa.Array | None = None) -> pa.Array | None:
    """Compute a derived value such as `@record(status)` for a batch of joined parts; decline for any other batch.

    Each part may have different fields from which the value is derived, so it is computed part by part.
    """
    stored = batch.as_stored()
    if not isinstance(stored, FieldBatch):
        return None
    values = stored.by_part(partial(derived_record_values.column, spelling=spelling))
    return values if mask is None else values.filter(mask)


@hook
def prepare_together(scan: Scan, joined: JoinedBatch, limits: ScanLimits) -> list[ScannedBatch]:
    """Do the work of `Scan.prepare` for a batch of joined parts."""
    reducer = cast("CountReducer | TableReducer", scan.reducer)

    # The checks for hints about the query need each part's own index.
    for part in joined.parts:
        reducer.omissions.add(part, limits.budget)
        reducer.readability.add(part, limits.budget)
    # If the search requires a field that most messages lack, leave those out before anything is decoded. The first part
    # decides that for all, because the choice affects only the speed.
    required = _rare_field(scan, joined.parts[0], joined.columns)
    batch = SparseBatch(joined, required) if required else joined

    # Counting by steps of time needs ascending times, which only a single part has. So search all parts at once, but
    # count each by itself. ALL_MS means one step for all time.
    if isinstance(reducer, CountReducer) and reducer.request.step_ms != ALL_MS:
        mask = apply_search_to_batch.matching(batch, reducer.request.search, limits)
        if isinstance(batch, SparseBatch):
            mask = spread_results(mask, batch.mask)
        return [ScannedBatch(steps, []) for steps in _count_by_part(reducer, joined, mask)]
    return [ScannedBatch(reducer.prepare(batch, limits), [])]


def _count_by_part(reducer: CountReducer, joined: JoinedBatch, mask: pa.Array) -> Iterator[BatchSteps]:
    """Count the matches of each part by step. Only within a part do the times ascend."""
    groups = groups_of(joined, reducer.request, mask) if mask.true_count else None

    # `mask` has an element for each row of all parts, and `groups` one for each match, so each needs its own offset.
    first_row = 0
    first_match = 0
    for part in joined.parts:
        within = mask.slice(first_row, len(part))
        if within.true_count:
            part_groups = None if groups is None else groups.slice(first_match, within.true_count)
            if isinstance(part_groups, pa.DictionaryArray) and len(part_groups.dictionary) <= len(joined.parts):
                part_groups = without_unused(part_groups)  # A part may have one value, which is counted fastest.
            yield reducer.count(part, within, part_groups)
        first_row += len(part)
        first_match += within.true_count


def _rare_field(scan: Scan, part: Batch, fields: Collection[str]) -> str | None:
    """Return one of `fields` that the search requires and that most messages of the part lack, or None."""
    if not part.index:
        return None
    required = _required_fields(condition_of(scan.reducer.request.search)).intersection(fields)
    return next((name for name in sorted(required) if 2 * part.index.values(name).messages < len(part)), None)


def _required_fields(condition: Condition) -> set[str]:
    """Return the fields that a message must have to meet a condition."""
    match condition:
        case condition_tree.And(operands):
            return set().union(*map(_required_fields, operands))
        case condition_tree.Or(operands):
            return set.intersection(*map(_required_fields, operands)) if operands else set()
        case condition_tree.Not():
            return set()
    return {condition.subject} if isinstance(condition.subject, str) else set()


@once_per_object
def _plan_for(reducer: Reducer[Any]) -> _JoinPlan | None:
    """Return the fields that a scan reads and the size of its joined batches, or None if it cannot join parts.

    It cannot if it needs more than stored fields, such as the texts, or if its conditions are slow.
    """
    search = reducer.request.search
    inputs = _inputs_of(reducer)
    if not inputs or stages_of(search) or search_cost(search) + reducer.condition_cost > ORDINARY_COST:
        return None
    terms = [
        term for condition in (condition_of(search), *inputs.conditions) for term, _ in condition_tree.terms(condition)
    ]
    if any(isinstance(term, condition_tree.IsNumber) for term in terms):  # It needs the types of the values.
        return None

    # Apart from the derived values that a joined batch supports, every subject must be a stored field.
    subjects = (set(inputs.subjects) - _DERIVED_NAMES) | {term.subject for term in terms}
    subjects -= _DERIVED_SUBJECTS
    fields = [name for name in subjects if isinstance(name, str) and group_by_dimensions.is_stored_name(name)]
    if not fields or len(fields) < len(subjects):
        return None

    # Limit the rows of a joined batch by the memory that they are estimated to need.
    row_bytes = CELL_BYTES * max(inputs.columns, len(fields), LEAST_COLUMNS)
    return _JoinPlan(fields, min(MOST_ROWS, reducer.limits.memory.merged_bytes // row_bytes))


def _inputs_of(reducer: Reducer[Any]) -> _Inputs | None:
    """Return what a reducer reads besides its search, or None if it cannot work on several parts joined together.

    The rows of joined parts are not in the order of time. That suits a plain `stats` without `first` or `last`, and
    most counts.
    """
    if isinstance(reducer, TableReducer) and reducer.stats and len(reducer.scanned) == 1:
        stats = reducer.stats
        needs_order = any(aggregate.implementation().picks_row for aggregate in stats.aggregates)
        return None if needs_order else _Inputs(stats.reads(), stats.conditions(), len(stats.writes()))
    if not isinstance(reducer, CountReducer):
        return None
    request = reducer.request
    # A count with statistics by step fills its replies early, and they end inside parts. The next request would then
    # join other parts, and could not reuse the cached result.
    if request.of and request.step_ms != ALL_MS:
        return None
    stored = [*request.by, request.of] if request.of else request.by
    # In these places, a name such as `@level` means a stored field, but `_plan_for` would take it for the derived
    # value.
    if LEVEL in stored or request.of in FROM_FIELDS:
        return None
    names = [*request.group, *stored]
    return _Inputs(names, (), len(names))
