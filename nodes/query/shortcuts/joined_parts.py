"""Groups the rows of several parts at once, for a `stats` that reads only fields with few different values.

Each call to Arrow has a fixed cost, and the values of a field mostly repeat in every part. With one dictionary for many
parts, each value is parsed and sorted once.

Only whole runs of one large segment are joined. A later scan then joins the same parts, wherever its range and its
turns begin, and so `remembered_parts` can keep the result.
"""

import itertools
from collections.abc import Sequence
from operator import attrgetter
from typing import Any, cast

import pyarrow as pa

from common.batches import batched
from common.query.arrow import columns
from common.query.caveats import Caveats
from common.query.dimensions import LEVEL
from common.query.protocol.search import stages_of
from common.query.sources import SUBJECTS
from common.query.tree import EVERYTHING
from nodes.query.evaluation import dimensions, searching
from nodes.query.evaluation.rows import BatchRows, TableRows
from nodes.query.hooks import hook, once_per_object, shortcut_for
from nodes.query.reducers.base import Reducer
from nodes.query.reducers.table.aggregation import Aggregation
from nodes.query.reducers.table.reducer import ReducedBatch, TableReducer
from nodes.query.resources.limits import ScanLimits
from nodes.query.scan.loop import Scan, ScannedBatch
from nodes.storage.batch import Batch, MessageBatch

MOST_ROWS = 600_000  # A large segment then keeps two threads busy.
CELL_BYTES = 48  # Each dimension or aggregate takes up to so much memory for a row.

_DERIVED = (LEVEL, *SUBJECTS)


class JoinedParts(MessageBatch):
    """Stands in for some whole parts until they are prepared. It has no columns of its own."""

    allows_threads = True

    def __init__(self, parts: Sequence[Batch]) -> None:
        super().__init__(())
        self.parts = parts

    def __len__(self) -> int:
        return sum(map(len, self.parts))


@shortcut_for(Scan.units_of_work)
def _join(scan: Scan, batches: list[Batch]) -> list[Batch] | None:
    names = _names_read(scan.reducer)
    limits = scan.reducer.limits
    if not (names and limits.allows_threads):
        return None

    def joinable_set(parts: list[Batch]) -> str:
        """The large segment of a run whose parts can all be joined; otherwise ""."""
        run = parts[0].run
        is_whole = run is not None and sum(map(len, parts)) == run.length
        return run.set_id if run and is_whole and all(_is_joinable(scan, part, names) for part in parts) else ""

    stats = cast("TableReducer", scan.reducer).scanned[0]
    row_bytes = CELL_BYTES * len(stats.writes())
    most_rows = min(MOST_ROWS, limits.memory.merged_bytes // row_bytes)
    units: list[Batch] = []
    by_run = [list(parts) for _, parts in itertools.groupby(batches, attrgetter("run"))]
    for set_id, runs in itertools.groupby(by_run, joinable_set):
        most_parts = len(batches) if set_id else 1
        bundles = batched(list(itertools.chain(*runs)), len, max_bytes=most_rows, max_items=most_parts)
        units += [JoinedParts(parts) if len(parts) > 1 else parts[0] for parts in bundles]
    return units if len(units) < len(batches) else None


@shortcut_for(Scan.prepare)
def _prepare(scan: Scan, batch: Batch, limits: ScanLimits) -> list[ScannedBatch] | None:
    return [prepare_together(scan, batch.parts, limits)] if isinstance(batch, JoinedParts) else None


@hook
def prepare_together(scan: Scan, parts: Sequence[Batch], limits: ScanLimits) -> ScannedBatch:
    """Search each part by itself, with its index, and group all matches at once."""
    reducer = cast("TableReducer", scan.reducer)
    names = _names_read(reducer)
    matches = []
    for part in parts:
        reducer.omissions.add(part, limits.budget)
        reducer.readability.add(part, limits.budget)
        mask = searching.matching(part, reducer.request.search, limits)
        if mask.true_count:
            matches.append(_cells_of(part, mask, names, limits))
    if not matches:
        return ScannedBatch(ReducedBatch(0, Caveats()), [])
    table = pa.concat_tables(matches).unify_dictionaries()
    rows = TableRows({name: table[name].combine_chunks() for name in names}, limits.budget)
    partials = cast("Aggregation", reducer.collected).partials(rows)
    return ScannedBatch(ReducedBatch(len(rows), rows.caveats, partials), [])


@once_per_object
def _names_read(reducer: Reducer[Any]) -> list[str]:
    """The names that the `stats` of a table reads; none if it needs more of the messages, or if its search is slow."""
    search = reducer.request.search
    if not (isinstance(reducer, TableReducer) and reducer.stats):
        return []
    if len(reducer.scanned) > 1 or stages_of(search) or searching.reads_texts(search):
        return []
    if any(each.condition != EVERYTHING or each.implementation().picks_row for each in reducer.stats.aggregates):
        return []
    subjects = set(reducer.stats.reads())
    names = [name for name in subjects if isinstance(name, str)]
    are_fields = all(name in _DERIVED or dimensions.is_stored_name(name) for name in names)
    return names if are_fields and len(names) == len(subjects) else []


def _is_joinable(scan: Scan, part: Batch, names: Sequence[str]) -> bool:
    index = part.index
    if not index or scan.reducer.is_summarised(index):
        return False
    return all(name in _DERIVED or index.lacks(name) or part.has_dictionary(name) for name in names)


def _cells_of(part: Batch, mask: pa.Array, names: Sequence[str], limits: ScanLimits) -> pa.Table:
    """Some columns of the matches, as dictionary arrays."""
    cells = part.encoded_fields([name for name in names if name not in _DERIVED])
    if mask.false_count:
        cells = {name: column.filter(mask) for name, column in cells.items()}
    for name in set(names) - set(cells):
        cells[name] = columns.widened(BatchRows(part, mask, limits.budget).read(name).dictionary_encode())
    return pa.table({name: cells[name] for name in names})
