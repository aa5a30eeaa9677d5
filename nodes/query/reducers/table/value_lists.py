"""Collects the different values of each group, for percentiles and every other `ListAggregate`.

A partial has one row for each group: its keys, the list of its `values` in the order of cells, and the list of their
`weights`, which say how often each has occurred. That is the form which the aggregates read. So a group that lies in
one batch, as most steps of time do, is never touched again. `is_huge` marks a group that has had too many numbers for
one merge, and is a sketch since then.
"""

from collections.abc import Iterable, Mapping, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query import sketch
from common.query.arrow import columns
from common.query.schema import SortKey
from nodes.query.reducers.grouping import Grouping, grouped
from nodes.query.resources.spill import Workspace

NUMBER_BYTES = 16  # the size of a number with its weight
PIECE_SHARE = 1 / 16  # A merge unpacks about this share of `QueryMemory.merged_bytes` at once.


class ValueLists(Grouping):
    """Merges the results of `partial_of`.

    Attributes:
        may_sketch: the values are numbers, of which close ones may be merged; see `common.query.sketch`.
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
        """Merge piece by piece, because shards cannot divide the values of one group."""
        limit_bytes = self._workspace.memory.merged_bytes
        most_numbers = max(sketch.EXACT_POINTS, limit_bytes // NUMBER_BYTES)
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
            is_too_long = pc.greater(pc.list_value_length(merged["values"]), most_numbers)
            if self.may_sketch and pc.any(is_too_long).as_py():
                self.is_approximate = True
                is_huge = pc.or_(merged["is_huge"], is_too_long)
                merged = merged.drop_columns("is_huge").append_column("is_huge", is_huge)
                merged = self._merge_piece(pa.concat_batches(merged.to_batches()))
        return merged

    def _merge_piece(self, rows: pa.RecordBatch) -> pa.Table:
        finished = rows[:0]
        if not self.is_sketched:
            groups, _ = _numbered(rows.select(self.keys).columns)
            is_alone = pc.equal(groups.value_counts().field("counts"), 1).take(groups)
            is_finished = pc.and_not(is_alone, rows["is_huge"])
            if not is_finished.false_count:
                return pa.Table.from_batches([rows])
            if is_finished.true_count:
                finished = rows.filter(is_finished)
                rows = rows.filter(pc.invert(is_finished))

        groups, examples = _numbered(rows.select(self.keys).columns)
        values = rows["values"].flatten()
        group_of_value = groups.take(pc.list_parent_indices(rows["values"]))
        points = pa.table({"group": group_of_value, "value": values, "weight": rows["weights"].flatten()})
        is_huge = pc.is_in(groups.take(examples), groups.filter(rows["is_huge"]))
        if self.is_sketched or is_huge.true_count:
            is_merged = pc.or_(is_huge, self.is_sketched).take(group_of_value)
            points = points.append_column("bucket", pc.if_else(is_merged, sketch.buckets_of(values), values))
            points = grouped(points, ["group", "bucket"], {"value": "max", "weight": "sum"})
        else:
            points = grouped(points, ["group", "value"], {"weight": "sum"})
        lists = _as_lists({key: rows[key].take(examples) for key in self.keys}, points, is_huge)
        return pa.concat_tables([pa.Table.from_batches([finished]), lists]) if len(finished) else lists


def partial_of(keys: Mapping[str, pa.Array], values: pa.Array) -> pa.Table:
    """The partial of some rows. There must be at least one row, and no value may be null."""
    groups, examples = _numbered(keys.values())
    encoded = columns.plain(values).dictionary_encode()
    # A group and a value become one integer, which Arrow counts fastest.
    base = pa.scalar(len(encoded.dictionary), pa.int64())
    codes, weights = pc.add(pc.multiply(groups, base), encoded.indices).value_counts().flatten()
    values = encoded.dictionary.take(pc.remainder(codes, base))
    points = pa.table({"group": pc.divide(codes, base), "value": values, "weight": weights})
    group_keys = {name: columns.plain(key.take(examples)) for name, key in keys.items()}
    return _as_lists(group_keys, points, is_huge=pa.repeat(value=False, size=len(examples)))


def _numbered(keys: Iterable[pa.Array]) -> tuple[pa.Array, pa.Array]:
    """The number of each row's group, in the order of their first rows, and the index of one row of each group."""
    groups = None
    for key in keys:
        encoded = key.dictionary_encode()
        size = len(encoded.dictionary)
        codes = encoded.indices.cast(pa.int64()).fill_null(size)
        if groups is not None:
            codes = pc.add(pc.multiply(groups, pa.scalar(size + 1, pa.int64())), codes)
        groups = codes.dictionary_encode().indices
    return groups, pc.inverse_permutation(groups, max_index=pc.max(groups).as_py())


def _as_lists(keys: Mapping[str, pa.Array], points: pa.Table, is_huge: pa.Array) -> pa.Table:
    """A partial, given a row for each `group` and `value` with its `weight`. A group is an index into the keys."""
    points = points.combine_chunks()
    sortable, order = columns.sortable(points, [SortKey("group"), SortKey("value")])
    (rows,) = points.take(pc.sort_indices(sortable.combine_chunks(), order)).to_batches()
    offsets = pa.concat_arrays([pa.array([0], pa.int32()), pc.run_end_encode(rows["group"]).run_ends])
    values, weights = (pa.ListArray.from_arrays(offsets, rows[name]) for name in ("value", "weight"))
    return pa.table({**keys, "values": values, "weights": weights, "is_huge": is_huge})
