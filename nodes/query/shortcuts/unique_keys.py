"""Speeds up a GROUP BY in which most keys are unique, such as request ids, by grouping only the rows that may repeat.

Arrow needs about 200 ns to make a group. Showing that no other row has the same eight bytes at one end of a text, its
*fingerprint*, takes a third of that, and copies no row.
"""

import functools
import math

import pyarrow as pa
import pyarrow.compute as pc

from nodes.query.reducers.grouping import Grouping, grouped
from nodes.query.reducers.table.distinct_value_counts import ValueLists
from nodes.query.resources import threads
from nodes.query.shortcut_hooks import shortcut_for

FEW_ROWS = 10_000  # So few rows are grouped as quickly.
ROW_BYTES = 40  # Comparing the fingerprints takes about so much memory for a row.
SAMPLE_PAIRS = 32  # the pairs of equal keys that a sample is expected to have if each key occurs twice
DISTINCT_SHARE = 0.9  # a table has many groups if this share of its sample is distinct
SLICE_ROWS = 65_536  # A thread takes so many rows at once.
ROUNDS = 16  # each decides about three quarters of the remaining rows

_ENDS = (-8, 2**31), (0, 8)  # as slices of bytes
_MIXER = pa.scalar(0x9E3779B97F4A7C15, pa.uint64())  # odd, so that different numbers stay different


@shortcut_for(Grouping.merge_partials)
def _merge_repeated(grouping: Grouping, partials: list[pa.Table]) -> pa.Table | None:
    """Merge partials (tables of group keys and running totals) by grouping only the rows whose key may repeat.

    With nearly unique keys, such as request ids, most rows are already complete groups, and are passed through. Decline
    if the table is small, if many keys repeat, or if there is too little memory.
    """
    # Value lists are excluded because their merge may change even a row that is alone in its group.
    if grouping.rows <= FEW_ROWS or isinstance(grouping, ValueLists):
        return None
    workspace = grouping.workspace
    if grouping.is_sharded or workspace.is_spilling or ROW_BYTES * grouping.rows > workspace.memory.resident_bytes:
        return None
    table = pa.concat_tables(partials, promote_options="default")
    texts = [key for key in grouping.keys if table[key].type == pa.string()]
    may_repeat = _candidates(table.select(texts)) if texts else None
    if may_repeat is None:
        return None
    if not may_repeat.true_count:
        return table
    if grouping.nbytes > workspace.memory.resident_bytes:  # There is no room for a copy of the rows.
        return None
    groups = grouped(table.filter(may_repeat), grouping.keys, grouping.merges)

    # The mask may have false alarms. If no rows were actually merged, the table can stay as it is.
    if len(groups) < may_repeat.true_count:
        table = pa.concat_tables([groups, table.filter(pc.invert(may_repeat))], promote_options="default")
    return table


def _candidates(keys: pa.Table) -> pa.Array | None:
    """Return a mask that includes every row whose text keys occur again, and perhaps a few others.

    Return None if about half of the rows or more may repeat.
    """
    # A *fingerprint* is a hash of the first or the last eight bytes of a text. Equal keys have equal ones, so a row
    # with a unique fingerprint is unique. Use a sample to choose the column and the end that differ most. A pair of
    # equal keys lands in the sample with a chance of 1 / stride**2, so this stride would catch about SAMPLE_PAIRS pairs
    # if each key occurred twice.
    stride = math.isqrt(len(keys) // (2 * SAMPLE_PAIRS)) + 1
    sample = pa.concat_batches([rows.take(pa.arange(0, len(rows), stride)) for rows in keys.to_batches()])
    counts = {
        (key, end): _fingerprints(sample[key], end).value_counts().field("counts")
        for key in sample.column_names
        for end in _ENDS
    }

    # Take the choice with the most distinct fingerprints, and give up if even that has too many repeats.
    (key, end), best = max(counts.items(), key=lambda item: len(item[1]))
    if len(best) < DISTINCT_SHARE * len(sample) or pc.greater(best, 1).true_count > SAMPLE_PAIRS / 2:
        return None
    slices = [rows[key] for rows in keys.select([key]).to_batches(SLICE_ROWS) if len(rows)]
    return _repeated(pa.concat_arrays(threads.each(functools.partial(_fingerprints, end=end), slices)))


def _fingerprints(texts: pa.Array, end: tuple[int, int]) -> pa.Array:
    """Return a 64-bit hash of the first or the last eight bytes of each text. `end` is that slice of bytes."""
    ends = pc.binary_slice((texts.fill_null("") if texts.null_count else texts).view(pa.binary()), *end)

    # Pad short texts, so that each takes exactly eight bytes. The data buffer can then be read as 64-bit integers.
    if ends.total_values_length < 8 * len(ends):
        ends = pc.ascii_rpad(ends.view(pa.string()), 8)
    return pc.multiply(pa.Array.from_buffers(pa.uint64(), len(ends), [None, ends.buffers()[2]]), _MIXER)


def _repeated(hashes: pa.Array) -> pa.Array | None:
    """Return a mask that includes every hash that occurs more than once; None if over half of them do."""
    length = len(hashes)
    repeated = []
    rows = pa.arange(0, length)

    # Each round proves most hashes unique or repeated. One that only collides with a different hash is undecided, and
    # goes into the next round. `rows` has the original positions of those.
    for _ in range(ROUNDS):
        equal, undecided = _find_duplicates_once(hashes)
        if len(equal) > length / 2:
            return None
        repeated.append(rows.take(equal))
        rows = rows.take(undecided)
        hashes = pc.multiply(hashes.take(undecided), _MIXER)  # Mixing them again moves them to other buckets.
        if not len(rows):
            break
    rows = pa.concat_arrays([*repeated, rows])  # The rows that are still undecided may repeat, too.

    # Turn the row numbers into a mask. The inverse permutation is null at every other row.
    return pc.inverse_permutation(rows, max_index=length - 1, output_type=pa.int32()).is_valid()


def _find_duplicates_once(hashes: pa.Array) -> tuple[pa.Array, pa.Array]:
    """Make one pass over some hashes, and return two arrays of indices: the repeated hashes, and the undecided ones.

    Each hash falls into a bucket of a table, and the last one to do so *owns* that bucket. Any other hash in the bucket
    either equals the owner, so that both are repeated, or is undecided and needs another pass. If [7, 9, 7] all fall
    into one bucket, the indices 0 and 2 are repeated, and 1 is undecided. A hash in neither array is unique.
    """
    # The table has at least 1.5 buckets for each hash. The top bits of a hash choose its bucket.
    bits = (3 * len(hashes) // 2).bit_length()
    buckets = pc.shift_right(hashes, pa.scalar(64 - bits, pa.uint64())).view(pa.int64())
    # `inverse_permutation` writes the index of each hash into its bucket.
    _validity, owner_buffer = pc.inverse_permutation(buckets, max_index=2**bits - 1, output_type=pa.int32()).buffers()
    # Drop the validity bitmap, because nulls would slow down `take`. No empty bucket is ever read.
    owners_by_bucket = pa.Array.from_buffers(pa.int32(), 2**bits, [None, owner_buffer])

    def decide(start: int) -> tuple[pa.Array, pa.Array]:
        """Compare a slice of the hashes with the owners of their buckets; return the equal and the undecided."""
        owners = owners_by_bucket.take(buckets.slice(start, SLICE_ROWS)).cast(pa.int64(), safe=False)
        indices = pa.arange(start, start + len(owners))

        # An owner meets only itself, so skip it. If it is repeated, the hashes that equal it report it.
        non_owners = pc.indices_nonzero(pc.not_equal(owners, indices))
        owners = owners.take(non_owners)
        indices = indices.take(non_owners)
        is_equal = pc.equal(hashes.take(owners), hashes.take(indices))
        equal = pa.concat_arrays([owners.filter(is_equal), indices.filter(is_equal)])
        return equal, indices.filter(pc.invert(is_equal))

    slice_starts = range(0, len(hashes), SLICE_ROWS)
    results = threads.each(decide, slice_starts) if len(slice_starts) > 1 else [decide(0)]
    repeated_by_slice, undecided_by_slice = zip(*results, strict=True)
    return pa.concat_arrays(repeated_by_slice), pa.concat_arrays(undecided_by_slice)
