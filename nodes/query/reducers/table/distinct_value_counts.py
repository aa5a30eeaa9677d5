"""Collects the distinct values of each group with their counts, for percentiles and every other `ListAggregate`.

A *partial* has one row for each group: its keys, the sorted list of its `values`, and the list of their `weights`,
which say how often each has occurred. So the values 7, 3, 7 become values [3, 7] and weights [1, 2]. That is the form
which the aggregates read, so a group that lies in one batch, as most steps of time do, is never touched again.

A *sketch* saves memory by merging close numbers into buckets. `is_huge` flags a group that has had too many numbers for
one merge, and has been a sketch since then.
"""

from collections.abc import Iterable, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns
from common.query.grouping import percentile_sketch
from common.query.pipelines.column_types import SortKey
from nodes.query.reducers.grouping import Grouping, grouped
from nodes.query.resources.spill import Workspace

NUMBER_BYTES = 16  # the size of a number with its weight
PIECE_SHARE = 1 / 16  # A merge unpacks about this share of `QueryMemory.merged_bytes` at once.
SAMPLE_VALUES = 16_384  # So many values tell whether most of them differ.
DENSE_RANGE_FACTOR = (
    8  # Integers are sorted without comparisons if their range is at most this multiple of their number.
)


class ValueLists(Grouping):
    """Merges the results of `partial_of`.

    Attributes:
        may_sketch: the values are numbers, of which close ones may be merged; see `percentile_sketch`.
        is_sketched: close numbers are being merged in all groups.
        is_approximate: that is so in at least one group.
    """

    def __init__(self, keys: Sequence[str], workspace: Workspace, *, may_sketch: bool) -> None:
        super().__init__(keys, {}, workspace)
        self.may_sketch = may_sketch
        self.is_sketched = self.is_approximate = False

    def size(self) -> int:
        """The number of values in all groups."""
        return int(pc.sum(pc.list_value_length(self.merged()["values"])).as_py()) if self.rows else 0

    def to_sketch(self) -> None:
        """From now on, keep only the highest number of each bucket."""
        self.is_sketched = self.is_approximate = True
        self._merge_all()

    def _merge(self, partials: pa.Table) -> pa.Table:
        """Merge tables that have lists of values by group, so that each group has one row.

        A group with too many numbers is flagged `is_huge`, and becomes a *sketch*, in which close numbers share a
        bucket. The input is merged piece by piece to limit the memory, because even one group may be very large.
        """
        limit_bytes = self.workspace.memory.merged_bytes
        most_numbers = max(percentile_sketch.EXACT_POINTS, limit_bytes // NUMBER_BYTES)
        batches = partials.to_batches()
        merged = partials[:0]
        while batches:
            # A piece is larger than the result so far, so that the result is not merged again too often.
            room_bytes = max(PIECE_SHARE * limit_bytes, 3 * merged.nbytes)
            piece = merged.to_batches()
            while batches and room_bytes > 0:
                piece.append(batches.pop())
                room_bytes -= piece[-1].nbytes
            merged = self._merge_piece(pa.concat_batches(piece))

            # Flag the groups that have too many numbers, and merge again, which puts their numbers into buckets.
            is_too_long = pc.greater(pc.list_value_length(merged["values"]), most_numbers)
            if self.may_sketch and pc.any(is_too_long).as_py():
                self.is_approximate = True
                is_huge = pc.or_(merged["is_huge"], is_too_long)
                merged = merged.drop_columns("is_huge").append_column("is_huge", is_huge)
                merged = self._merge_piece(pa.concat_batches(merged.to_batches()))
        return merged

    def _merge_piece(self, rows: pa.RecordBatch) -> pa.Table:
        """Merge the rows that belong to the same group, and put the numbers of sketched groups into buckets.

        A row has a group's keys, its sorted `values`, and their counts as `weights`. Two rows of one group with the
        values [3, 7] and [7], each of weight 1, become the values [3, 7] with the weights [1, 2].

        In a *sketched* group, close numbers are merged to save memory. That applies to all groups if `is_sketched` is
        set, and otherwise to those flagged `is_huge`.
        """
        # Set aside the rows that need no work: those that are alone in their group, and need no buckets.
        finished = rows[:0]
        if not self.is_sketched:
            groups, _ = numbered_groups(rows.select(self.keys).columns)
            is_alone = pc.equal(groups.value_counts().field("counts"), 1).take(groups)
            is_finished = pc.and_not(is_alone, rows["is_huge"])
            if not is_finished.false_count:
                return pa.Table.from_batches([rows])
            if is_finished.true_count:
                finished = rows.filter(is_finished)
                rows = rows.filter(pc.invert(is_finished))

        # Flatten the lists of the others, and note each value's group. A group is huge if any of its rows is.
        groups, examples = numbered_groups(rows.select(self.keys).columns)
        values = rows["values"].flatten()
        weights = rows["weights"].flatten()
        group_of_value = groups.take(pc.list_parent_indices(rows["values"]))
        is_huge = pc.is_in(groups.take(examples), groups.filter(rows["is_huge"]))

        # In sketched groups, each bucket keeps its highest value and the sum of its weights.
        if self.is_sketched or is_huge.true_count:
            is_merged = pc.or_(is_huge, self.is_sketched).take(group_of_value)
            buckets = pc.if_else(is_merged, percentile_sketch.buckets_of(values), values)
            points = pa.table({"group": group_of_value, "bucket": buckets, "value": values, "weight": weights})
            points = grouped(points, ["group", "bucket"], {"value": "max", "weight": "sum"})
            group_of_value, values, weights = (points[name].combine_chunks() for name in ("group", "value", "weight"))

        # Build one row for each group again.
        keys = {key: rows[key].take(examples) for key in self.keys}
        lists = pa.table(keys | _as_lists(len(examples), group_of_value, values, weights) | {"is_huge": is_huge})
        return pa.concat_tables([pa.Table.from_batches([finished]), lists]) if len(finished) else lists


def partial_of(keys: Mapping[str, pa.Array], values: pa.Array) -> pa.Table:
    """Group some rows by their keys, and return a row for each group with the lists of its values and their counts.

    The values 7, 3, 7 become `values` [3, 7] and `weights` [1, 2]. There must be at least one row, and no value may be
    null. `is_huge` starts as false; a later merge sets it for a group that has too many values to stay exact.
    """
    groups, examples = numbered_groups(keys.values())
    group_keys = {name: columns.plain(key.take(examples)) for name, key in keys.items()}
    is_huge = columns.constant(len(examples), value=False)
    return pa.table(group_keys | _as_lists(len(examples), groups, values) | {"is_huge": is_huge})


def numbered_groups(keys: Iterable[pa.Array]) -> tuple[pa.Array, pa.Array]:
    """Number the distinct combinations of some key columns, in the order of their first rows.

    For example, the single column ["a", "b", "a"] gives the groups [0, 1, 0] and the example rows [2, 1].

    Returns:
        The number of each row's group, and the index of one row of each group.
    """
    groups = None
    for key in keys:
        encoded = key.dictionary_encode()
        size = len(encoded.dictionary)

        # A column that is the same in all rows separates no groups.
        if groups is not None and size + bool(encoded.null_count) == 1:
            continue

        # Null gets the code `size`. Pack the group so far and this code into one integer, and renumber from 0.
        codes = encoded.indices
        if codes.null_count:
            codes = codes.cast(pa.int32()).fill_null(size)
        if groups is not None:
            codes = pc.add(pc.multiply(groups, pa.scalar(size + 1, pa.int64())), codes)
        numbered = codes.dictionary_encode()
        groups = numbered.indices
    return groups, pc.inverse_permutation(groups, max_index=len(numbered.dictionary) - 1)


def _as_lists(count: int, groups: pa.Array, values: pa.Array, weights: pa.Array | None = None) -> dict[str, pa.Array]:
    """Build the list columns `values` and `weights` for `count` groups, given the group of each value.

    Equal values of a group are merged, and each list is sorted. The default weight is 1.
    """
    # Merge equal pairs and sort them. Floats that are mostly distinct are sorted directly, and others by their rank.
    sample = values[:SAMPLE_VALUES]
    if values.type == pa.float64() and 2 * len(sample.unique()) > len(sample):  # Ranking them would save nothing.
        weights = pa.repeat(1, len(values)) if weights is None else weights
        points = pa.table({"group": groups, "value": values, "weight": weights})
        (rows,) = grouped(points, ["group", "value"], {"weight": "sum"}).combine_chunks().to_batches()
        groups, values, weights = rows.sort_by([("group", "ascending"), ("value", "ascending")]).columns
    else:
        groups, values, weights = _points_by_rank(count, groups, values, weights)

    # The values are now sorted by group, so each list starts where its group's number first appears.
    offsets = pc.search_sorted(groups, pa.arange(0, count + 1).cast(groups.type)).cast(pa.int32())
    return {"values": pa.ListArray.from_arrays(offsets, values), "weights": pa.ListArray.from_arrays(offsets, weights)}


def _points_by_rank(
    count: int, groups: pa.Array, values: pa.Array, weights: pa.Array | None
) -> tuple[pa.Array, pa.Array, pa.Array]:
    """Sum the weights of equal (group, value) pairs, and return the groups, values and weights, sorted.

    `count` is the number of groups. Without `weights`, each pair counts once.
    """
    # Pack the group and the value's rank (its index among the sorted distinct values) into one integer, which Arrow
    # counts and sorts fastest. With 10 distinct values, group 2 and rank 3 give 23.
    distinct, ranks = _ranked(values)
    code_count = count * len(distinct)
    base = pa.scalar(len(distinct), pa.int32() if code_count < 2**31 else pa.int64())
    codes = pc.add(pc.multiply(groups, base), ranks)
    if weights is None:
        codes, weights = codes.value_counts().flatten()
    else:
        totals = grouped(pa.table({"code": codes, "weight": weights}), ["code"], {"weight": "sum"})
        codes, weights = (column.combine_chunks() for column in totals.columns)

    # Sort the distinct codes. If their range is small, put each at its own position and drop the gaps, which needs no
    # comparisons.
    if code_count <= DENSE_RANGE_FACTOR * len(codes):
        order = pc.inverse_permutation(codes, max_index=code_count - 1).drop_null()
    else:
        order = pc.array_sort_indices(codes)
    codes = codes.take(order)
    return pc.divide(codes, base), distinct.take(pc.remainder(codes, base)), weights.take(order)


def _ranked(values: pa.Array) -> tuple[pa.Array, pa.Array]:
    """Return the distinct values in the sort order of tables, and each value's index among them.

    For example, [7, 3, 7] gives [3, 7] and [1, 0, 1].
    """
    encoded = columns.compact(values.dictionary_encode())
    cells = encoded.dictionary
    if cells.type == pa.string():
        order = pc.sort_indices(*columns.sortable(pa.table({"text": cells}), [SortKey("text")]))
    else:
        order = pc.array_sort_indices(cells)
    ascending = cells.take(order).dictionary_encode()  # A dictionary may have duplicates, as from "1" and "1.0".

    # `scatter` undoes the sort, which gives the rank of each dictionary entry. Each row then looks up its own.
    return ascending.dictionary, pc.scatter(ascending.indices, order.view(pa.int64())).take(encoded.indices)
