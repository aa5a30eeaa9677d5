"""Partitions the rows of a large GROUP BY by a hash of their keys, so that each *shard* can be merged by itself.

A merge needs several times the memory of its input, and is twice as fast if its hash table fits the processor's cache.
"""

import functools
import itertools
from collections.abc import Callable, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import strings
from nodes.query.resources import threads
from nodes.query.resources.spill import Workspace, release_memory, release_spilled_pages

SHARDS = 64  # a power of two up to 256
DIVIDED_BYTES = 8_000_000  # Rows are divided in bundles of up to this size, which needs four times the memory.
WORD_BYTES = 8

_MIXER = pa.scalar(0x9E3779B97F4A7C15, pa.uint64())  # moves every bit of a number into its highest byte
_PADDINGS = pa.array(["\0" * (-length % WORD_BYTES) for length in range(WORD_BYTES)])


class Shards:
    """Lists of tables. All rows with equal keys are in the same list."""

    def __init__(self, keys: Sequence[str], workspace: Workspace) -> None:
        self._keys = keys
        self._workspace = workspace
        self._shards = [list[pa.Table]() for _ in range(SHARDS)]

    def absorb(self, tables: list[pa.Table]) -> None:
        """Distribute the rows of some tables among the shards. It empties the list, to free each table early."""
        bundle_bytes = min(DIVIDED_BYTES, self._workspace.memory.merged_bytes // 2)
        threads.each(self._divide, _bundles(tables, bundle_bytes))
        release_memory()

    def merged(self, merge: Callable[[pa.Table], pa.Table]) -> pa.Table:
        """Replace the rows of each shard by what `merge` makes of them. Returns the rows of all shards."""

        def merge_shard(shard: list[pa.Table]) -> None:
            shard.append(self._workspace.keep(merge(drained(shard))))
            release_spilled_pages()

        threads.each(merge_shard, filter(None, self._shards))
        release_memory()
        return self.table()

    def table(self) -> pa.Table:
        """The rows of all shards, without a copy."""
        return pa.concat_tables(itertools.chain(*self._shards), promote_options="default")

    def spill(self) -> None:
        """Move the shards to the disk; raises TableLimitError if it is full."""
        for shard in filter(None, self._shards):
            shard[:] = [self._workspace.spilled(table) for table in shard]

    def _divide(self, bundle: list[pa.Table]) -> None:
        """Sort the rows of some tables by the hash of their keys, and append each range of them to its shard."""
        (rows,) = drained(bundle).combine_chunks().to_batches()

        # A row's shard is given by the low bits of the sum of its keys' hashes. SHARDS is a power of two.
        total = functools.reduce(pc.add, (_hashes(rows[key]) for key in self._keys))
        numbers = pc.bit_wise_and(total, pa.scalar(SHARDS - 1, pa.uint8()))

        # Sort the rows by shard, and find the first row of each shard.
        order = pc.sort_indices(numbers)
        starts = pc.search_sorted(numbers.take(order), pa.array(range(SHARDS), pa.uint8())).to_pylist()
        rows = rows.take(order)
        # In memory, each shard gets a copy that is freed with it. On the disk, one write for all shards is faster.
        spilled = None
        if self._workspace.is_spilling:
            spilled = self._workspace.spilled(pa.Table.from_batches([rows]))
        for shard, (start, stop) in zip(self._shards, itertools.pairwise([*starts, len(rows)]), strict=True):
            if start >= stop:
                continue
            if spilled:
                shard.append(spilled[start:stop])
            else:
                copy = pa.concat_batches([rows[start:stop]])
                shard.append(pa.Table.from_batches([copy]))
        release_spilled_pages()


def drained(tables: list[pa.Table]) -> pa.Table:
    """Empty a list into one table. A column that some of them lack is null in their rows."""
    table = pa.concat_tables(tables, promote_options="default")
    tables.clear()
    return table


def _bundles(tables: list[pa.Table], bundle_bytes: int) -> Iterator[list[pa.Table]]:
    """Take the tables out of a list, and yield their batches in bundles of about `bundle_bytes` each."""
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


def _hashes(cells: pa.Array) -> pa.Array:
    """Return a one-byte hash of each cell, or 0 for null. Arrow has no hash function, so this multiplies."""
    if cells.type == pa.string():
        numbers = _word_sums(cells.fill_null("") if cells.null_count else cells)
    else:
        numbers = cells.cast(pa.float64(), safe=False).fill_null(0.0).view(pa.uint64())

    # Multiplying by a large odd constant mixes all bits into the highest byte, which the shift then extracts.
    return pc.shift_right(pc.multiply(numbers, _MIXER), pa.scalar(56, pa.uint64())).cast(pa.uint8())


def _word_sums(texts: pa.Array) -> pa.Array:
    """Turn each text into one integer for hashing: the sum of its bytes, read as 64-bit words.

    A text of 11 bytes is padded with zeros to 16, and gives the sum of two words. Sums may overflow and wrap around.
    """
    # Pad each text to whole words (`odd_bytes` is its length modulo WORD_BYTES), and view all bytes as integers.
    odd_bytes = pc.bit_wise_and(pc.binary_length(texts), pa.scalar(WORD_BYTES - 1, pa.int32()))
    if pc.max(odd_bytes).as_py():
        texts = pc.binary_join_element_wise(texts, _PADDINGS.take(odd_bytes), "")
    content = strings.content(texts)
    words = pa.Array.from_buffers(pa.uint64(), content.size // WORD_BYTES, [None, content])
    # The sum of a text is the difference between the running sums at its two ends.
    running = pa.concat_arrays([pa.array([0], pa.uint64()), pc.cumulative_sum(words)])
    offsets = strings.bounds(texts)
    at_bounds = running.take(pc.divide(pc.subtract(offsets, offsets[0]), pa.scalar(WORD_BYTES, pa.int32())))
    return pc.subtract(at_bounds[1:], at_bounds[:-1])
