"""Finds the few rows whose key may repeat among many that differ, such as request ids.

Arrow needs about 200 ns to make a group. Showing that no other row has the same eight bytes at one end of a text, its
*fingerprint*, takes a quarter of that, and copies no row.
"""

import functools
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from nodes.query import threads

SAMPLE_ROWS = 2_048  # tell which column and which end differ most
DISTINCT_SHARE = 0.9  # of their fingerprints must differ
SLICE_ROWS = 65_536  # that a thread takes at once
ROUNDS = 16  # each decides about three quarters of the remaining rows

_ENDS = (-8, 2**31), (0, 8)  # as slices of bytes
_MIXER = pa.scalar(0x9E3779B97F4A7C15, pa.uint64())  # odd, so that different numbers stay different


def candidates(table: pa.Table, keys: Sequence[str]) -> pa.Array | None:
    """A mask that is true at least for each row whose texts in `keys` recur; None if that may be half of the rows."""
    sizes = {
        (key, end): len(_fingerprints(table[key][-SAMPLE_ROWS:].combine_chunks(), end).unique())
        for key in keys
        for end in _ENDS
    }
    if max(sizes.values()) < DISTINCT_SHARE * min(len(table), SAMPLE_ROWS):
        return None
    key, end = max(sizes, key=sizes.__getitem__)
    slices = [rows[key] for rows in table.select([key]).to_batches(SLICE_ROWS) if len(rows)]
    return _repeated(pa.concat_arrays(threads.each(functools.partial(_fingerprints, end=end), slices)))


def _fingerprints(texts: pa.Array, end: tuple[int, int]) -> pa.Array:
    ends = pc.binary_slice((texts.fill_null("") if texts.null_count else texts).view(pa.binary()), *end)
    if ends.total_values_length < 8 * len(ends):
        ends = pc.ascii_rpad(ends.view(pa.string()), 8)
    return pc.multiply(pa.Array.from_buffers(pa.uint64(), len(ends), [None, ends.buffers()[2]]), _MIXER)


def _repeated(hashes: pa.Array) -> pa.Array | None:
    """Like `candidates`, for hashes.

    Each row writes its index into a slot of a table, and the last one owns that slot. Equal hashes meet in one slot, so
    either they all find that they equal its owner, or they all continue in the next round.
    """
    length, repeated = len(hashes), list[pa.Array]()
    rows = indices = pa.arange(0, length).cast(pa.int32(), safe=False)
    for _ in range(ROUNDS):
        bits = len(rows).bit_length()
        slots = pc.shift_right(hashes, pa.scalar(64 - bits, pa.uint64())).view(pa.int64())
        written = pc.inverse_permutation(slots, max_index=2**bits - 1, output_type=pa.int32()).buffers()[1]
        owners = pa.Array.from_buffers(pa.int32(), 2**bits, [None, written]).take(slots)  # nulls would be slow
        others = pc.indices_nonzero(pc.not_equal(owners, indices[: len(rows)]))
        owners, other_hashes = owners.take(others), hashes.take(others)
        is_equal = pc.equal(other_hashes, hashes.take(owners))
        if is_equal.true_count > length / 4:
            return None
        if is_equal.true_count:
            repeated += [rows.take(owners.filter(is_equal)), rows.take(others.filter(is_equal))]
            others, other_hashes = others.filter(pc.invert(is_equal)), other_hashes.filter(pc.invert(is_equal))
        rows, hashes = rows.take(others), pc.multiply(other_hashes, _MIXER)
        if not len(rows):
            break
    return pc.inverse_permutation(pa.concat_arrays([*repeated, rows]), max_index=length - 1).is_valid()
