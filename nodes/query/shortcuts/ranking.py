"""Speeds up top-N queries such as `sort took desc | limit 10`, by dropping rows early that cannot be among the first.

Once a scan has N rows, the last of them is the *threshold*. Few later messages reach it, and the others are dropped
before their remaining columns are read. The minimum and maximum in a part's index often show that without any read.
This only saves work: the stages still sort and limit the rows that remain.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple, Self

import pyarrow as pa
import pyarrow.compute as pc

from common import ids
from common.query.arrow import columns
from common.query.conditions.condition_tree import Contains, Subject
from common.query.grouping.time_buckets import ALL_MS
from common.query.hints.result_warnings import Caveats
from common.query.pipelines.column_types import ID, SortKey
from common.query.stages.base import Stage
from common.query.stages.fields import SelectFields
from common.query.stages.limit import Limit
from common.query.stages.sort import Sort
from nodes.query.evaluation import apply_search_to_batch
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.group_by_dimensions import is_stored_name
from nodes.query.evaluation.time_buckets import Steps
from nodes.query.reducers.base import ParallelReducer
from nodes.query.reducers.table.reducer import ReducedBatch, TableReducer
from nodes.query.reducers.table.ungrouped_rows import MessageList
from nodes.query.shortcut_hooks import once_per_object, shortcut_for, without_shortcuts
from nodes.query.shortcuts.index_lookups.precomputed_counts import CubeCounter
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import FIELD, PartIndex

MOST_ROWS = 10_000  # With a higher limit, nearly every batch has rows that reach the threshold.


class _Threshold(NamedTuple):
    """The first sort key of a row, as it is stored and as a number, and the time of that row."""

    cell: pa.Scalar
    number: float
    time_ms: int


class SortRanking:
    """The threshold of one scan. Any thread may change it, because an earlier one stays valid.

    Attributes:
        key: the first key of the sort.
        limit: the number of rows that are wanted.
    """

    def __init__(self, sort: Sort, limit: int) -> None:
        self.key = sort.keys[0]
        self._has_one_key = len(sort.keys) == 1
        self.limit = limit
        self._reaches = pc.greater_equal if self.key.descending else pc.less_equal
        self._threshold: _Threshold | None = None
        self._first_rows: pa.Table | None = None

    @classmethod
    def of(cls, stages: Sequence[Stage]) -> Self | None:
        """Return a ranking if the stages only sort by a field and then take a small limit, and otherwise None."""
        match stages:
            case [Sort() as sort, limit] | [Sort() as sort, SelectFields(), limit]:
                if type(limit) is Limit and 0 < limit.rows <= MOST_ROWS and isinstance(sort.keys[0].subject, str):
                    return cls(sort, limit.rows)
        return None

    def update(self, first_rows: pa.Table) -> None:
        """Take the threshold from the rows that the limit has kept so far, which may be in any order."""
        if first_rows is self._first_rows:
            return
        self._first_rows = first_rows
        if len(first_rows) < self.limit or self.key.column not in first_rows.column_names:
            return

        # The threshold is the row that sorts last, with ties broken by id. Only a number can serve as one.
        last = first_rows.take(pc.sort_indices(*columns.sortable(first_rows, [self.key, SortKey(ID)]))[-1:])
        cells = last[self.key.column].combine_chunks()
        number = _numbers_of(cells)[0].as_py()
        if number is not None:
            self._threshold = _Threshold(cells[0], number, ids.time_ms(last[ID][0].as_py()))

    def narrow(self, rows: BatchRows, subject: Subject) -> None:
        """Drop the rows that cannot be among the first `limit`. `subject` is the column of the first sort key.

        For `sort took desc | limit 10`, the *threshold* is the tenth highest `took` so far, or None before there are
        ten rows. A row is dropped if it does not reach that, or if ten rows of its own batch sort before it. Any thread
        may call this.
        """
        threshold = self._threshold
        if self.rules_out(rows.batch.stored.index, subject) and not rows.batch.is_changed(str(subject)):
            rows.keep_none()
            return

        # Of a dictionary column, only the distinct values are parsed. `by_row` expands a result for them to the rows.
        cells = rows.read(subject)
        is_encoded = isinstance(cells, pa.DictionaryArray)
        values = cells.dictionary if is_encoded else cells

        def by_row(of_values: pa.Array) -> pa.Array:
            return columns.looked_up(of_values, cells.indices) if is_encoded else of_values

        numbers = _numbers_of(values)
        if numbers.null_count and by_row(numbers).null_count > cells.null_count:
            # Some cells are texts that are not numbers. Drop nothing, because `sort` warns only if it sees both sorts
            # of cell.
            return
        if threshold:
            is_candidate = self._reaches(numbers, threshold.number)
            # Ties are broken by id. If this whole batch is newer than the threshold's row, an equal value loses.
            if self._has_one_key and rows.batch.time_bounds()[0] > threshold.time_ms:
                is_candidate = pc.and_(is_candidate, pc.not_equal(values, threshold.cell))
            if not is_candidate.true_count:
                rows.keep_none()
                return
            numbers = columns.only(numbers, is_candidate)

        # The batch itself may have enough rows to rule out its others.
        numbers = by_row(numbers)
        present = numbers.drop_null()
        if len(present) > self.limit:
            select = pc.top_k_unstable if self.key.descending else pc.bottom_k_unstable
            last = present[select(present, self.limit)[-1].as_py()]
            rows.keep_present(columns.only(numbers, self._reaches(numbers, last)))
        elif threshold:
            rows.keep_present(numbers)

    def rules_out(self, part: PartIndex | None, subject: Subject) -> bool:
        """True if the index shows that no stored value of a subject reaches the threshold."""
        threshold = self._threshold
        if not (threshold and part and isinstance(subject, str) and is_stored_name(subject)):
            return False
        if bounds := part.entry.number_bounds.get(FIELD + subject):
            lowest, highest = bounds
            return highest < threshold.number if self.key.descending else lowest > threshold.number

        # Rows without a value sort last, so a part without the field cannot reach the threshold either.
        return part.lacks(subject)


@shortcut_for(TableReducer.apply_stages)
def _drop_outranked(reducer: TableReducer, rows: BatchRows, indices: range) -> BatchRows | None:
    """Run the row stages of a top-N query, and drop the rows that cannot be among the first as early as possible."""
    if not (ranking := _updated_ranking(reducer)):
        return None
    # A last stage `fields` reads all its columns, so drop rows before it runs. `source` is then the original name of
    # the column that it copies to the sort key, and otherwise None.
    source = _selected_source(reducer, ranking)
    earlier = indices[:-1] if source else indices
    without_shortcuts(TableReducer.apply_stages)(reducer, rows, earlier)
    if len(rows):
        ranking.narrow(rows, source or ranking.key.subject)
    return without_shortcuts(TableReducer.apply_stages)(reducer, rows, indices[len(earlier) :])


@shortcut_for(TableReducer.prepare)
def _count_outranked(reducer: TableReducer, batch: Batch, _limits: object) -> ReducedBatch | None:
    """Skip a part of which no row can be among the first N, and only count its matches from the index.

    The answer reports the number of all matches, so even a skipped part must be counted. Decline if the part's bounds
    do not rule it out, or if its index cannot count the matches.
    """
    ranking = _updated_ranking(reducer)

    # The only stage that may run before the sort is `fields`, because any other might change or drop rows.
    if not (ranking and batch.index and batch.is_whole_part and reducer.request.search) or len(reducer.scanned) > 1:
        return None
    source = _selected_source(reducer, ranking) if reducer.scanned else ranking.key.subject
    if not (source and ranking.rules_out(batch.index, source)):
        return None
    match apply_search_to_batch.bare_condition(reducer.request.search):
        # For `took=*`, the index has the number of matches, although no cube has a field with so many values.
        case Contains(str(field), "") if is_stored_name(field) and field in batch.index.entry.fields:
            return ReducedBatch(batch.index.values(field).messages, Caveats())

    # Otherwise count from a cube, the index's table of counts. Without dimensions, its only group is ().
    steps = _match_counter(reducer).steps(batch.index)
    return None if steps is None else ReducedBatch(sum(groups[()] for _, groups in steps), Caveats())


@shortcut_for(ParallelReducer.condensed)
def _rows_together(reducer: ParallelReducer[Any, Any], prepared: list[ReducedBatch]) -> list[ReducedBatch] | None:
    """Combine the few remaining rows of a portion into one batch, because each application of the limit is slow."""
    if not (isinstance(reducer, TableReducer) and _updated_ranking(reducer)):
        return None
    tables = [batch.rows for batch in prepared if batch.rows is not None]
    if len(tables) <= 1 or sum(table.nbytes for table in tables) > reducer.limits.memory.small_bytes:
        return None

    # The original batches stay, without their rows, because they carry the counts and the warnings.
    together = ReducedBatch(0, Caveats(), rows=pa.concat_tables(tables).combine_chunks())
    return [*(batch._replace(rows=None) for batch in prepared), together]


@shortcut_for(MessageList.has_grown)
def _after_each_batch(messages: MessageList) -> bool | None:
    """Apply the limit after each batch of a top-N query, because that tightens the threshold."""
    return True if _ranking_of(messages) else None


@shortcut_for(MessageList.selected)
def _within_limit(messages: MessageList, rows: pa.Table, *_: object) -> pa.Table | None:
    ranking = _ranking_of(messages)
    return rows if ranking and len(rows) <= ranking.limit else None


@once_per_object
def _ranking_of(messages: MessageList) -> SortRanking | None:
    return SortRanking.of(messages.up_to_limit)


@once_per_object
def _match_counter(reducer: TableReducer) -> CubeCounter:
    return CubeCounter(reducer.request.search, Steps(ALL_MS, "").at, ())


def _updated_ranking(reducer: TableReducer) -> SortRanking | None:
    """Return a reducer's ranking with its threshold brought up to date, or None if it is not a top-N query."""
    messages = reducer.collected
    if not (isinstance(messages, MessageList) and (ranking := _ranking_of(messages))):
        return None
    ranking.update(messages.first_rows)  # These are the rows that the limit kept when it was last applied.
    return ranking


def _selected_source(reducer: TableReducer, ranking: SortRanking) -> Subject | None:
    """What the sort key is a copy of, if the last stage within the scan is `fields`."""
    last = reducer.scanned[-1] if reducer.scanned else None
    return dict(last.columns).get(ranking.key.column) if isinstance(last, SelectFields) else None


def _numbers_of(cells: pa.Array) -> pa.Array:
    return cells if cells.type == pa.float64() else columns.spelled_numbers(cells)
