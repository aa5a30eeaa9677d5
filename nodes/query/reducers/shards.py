"""Keeps very many groups in shards that are merged one by one, because a merge needs several times its input."""

import functools
import itertools
from collections.abc import Callable, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from nodes.query.resources import threads
from nodes.query.resources.spill import Workspace, release_memory

SHARDS = 64  # a power of two up to 256
DIVIDED_BYTES = 8_000_000  # of rows are divided at once, or less on a small host; that takes four times as much

_MIXER = pa.scalar(0x9E3779B97F4A7C15, pa.uint64())  # moves every bit of a number into its highest byte


class Shards:
    """Rows with different keys. `merge` makes one row of those with equal keys."""

    def __init__(self, keys: Sequence[str], merge: Callable[[pa.Table], pa.Table], workspace: Workspace) -> None:
        self._keys, self._merge, self._workspace = keys, merge, workspace
        self._shards = [list[pa.Table]() for _ in range(SHARDS)]

    def absorb(self, tables: list[pa.Table]) -> pa.Table:
        """Empty a list into the shards, which frees each table as soon as possible. Returns all groups."""
        bundle_bytes = min(DIVIDED_BYTES, self._workspace.memory.merged_bytes // 2)
        threads.each(self._divide, _bundles(tables, bundle_bytes))
        threads.each(self._merge_shard, filter(None, self._shards))
        return self._all_groups()

    def spill(self) -> pa.Table:
        """Move the shards to the disk. Returns all groups."""
        for shard in filter(None, self._shards):
            shard[:] = map(self._workspace.spilled, shard)
        return self._all_groups()

    def _all_groups(self) -> pa.Table:
        return pa.concat_tables(itertools.chain(*self._shards), promote_options="default")

    def _divide(self, bundle: list[pa.Table]) -> None:
        (rows,) = _drained(bundle).combine_chunks().to_batches()
        total = functools.reduce(pc.add, (_hashes(rows[key]) for key in self._keys))
        numbers = pc.bit_wise_and(total, pa.scalar(SHARDS - 1, pa.uint8()))
        order = pc.sort_indices(numbers)
        starts = pc.search_sorted(numbers.take(order), pa.array(range(SHARDS), pa.uint8())).to_pylist()
        # In memory, each shard gets a copy that is freed with it. On the disk, one write for all shards is faster.
        spilled = None
        if self._workspace.is_spilling:
            spilled = self._workspace.spilled(pa.Table.from_batches([rows.take(order)]))
        for shard, (start, stop) in zip(self._shards, itertools.pairwise([*starts, len(rows)]), strict=True):
            if start < stop and spilled:
                shard.append(spilled[start:stop])
            elif start < stop:
                shard.append(pa.Table.from_batches([rows.take(order[start:stop])]))
        release_memory()

    def _merge_shard(self, shard: list[pa.Table]) -> None:
        shard.append(self._workspace.keep(self._merge(_drained(shard))))
        release_memory()


def _bundles(tables: list[pa.Table], bundle_bytes: int) -> Iterator[list[pa.Table]]:
    """Empty a list into lists of about some size."""
    bundle, nbytes = list[pa.Table](), 0
    while tables:
        for batch in filter(len, tables.pop().to_batches()):
            bundle.append(pa.Table.from_batches([batch]))
            nbytes += batch.nbytes
            if nbytes >= bundle_bytes:
                yield bundle
                bundle, nbytes = [], 0
    if bundle:
        yield bundle


def _drained(tables: list[pa.Table]) -> pa.Table:
    table = pa.concat_tables(tables, promote_options="default")
    tables.clear()
    return table


def _hashes(cells: pa.Array) -> pa.Array:
    """A byte that depends on the whole of each cell; 0 for null. Arrow has no hash function, but its sums wrap."""
    if cells.null_count == len(cells):
        return pa.nulls(len(cells), pa.uint8()).fill_null(0)
    if isinstance(cells, pa.DictionaryArray):
        return _hashes(cells.dictionary).take(cells.indices).fill_null(0)
    if cells.type != pa.string():
        mixed = pc.multiply(cells.cast(pa.float64(), safe=False).view(pa.uint64()), _MIXER)
        return pc.shift_right(mixed, pa.scalar(56, pa.uint64())).cast(pa.uint8()).fill_null(0)
    texts = pa.concat_arrays([pa.array(["\0"]), cells.fill_null("") if cells.null_count else cells])
    content = strings.content(texts)
    sums = pc.cumulative_sum(pa.Array.from_buffers(pa.uint8(), content.size, [None, content]))
    at_ends = sums.take(pc.subtract(pc.cumulative_sum(pc.binary_length(texts)), 1))
    return pc.subtract(at_ends[1:], at_ends[:-1])
