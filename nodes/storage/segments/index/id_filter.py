"""A Bloom filter of the ids in a column, which shapes leave out.

A word may begin anywhere in an id. So each run of hexadecimal digits is cut into *grams* of 8 from its start, and a
search tries each of the 8 ways in which its own run can lie across them. That finds runs of 15 digits and more, and
runs of 8 that follow another character of the word, as in a UUID. Other ids are found only as the whole value of a
field, by their hash.
"""

import re
import zlib
from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index.excerpts import as_array, uint

GRAM = 8
BITS_PER_KEY = 7  # with 5 hash functions, 1 in 29 absent keys seems present
LEAST_BYTES = 64
MOST_KEYS = 600_000  # a column with more, such as one of hexadecimal dumps, gets the filter EVERYTHING
EVERYTHING = b"\xff"

_MULTIPLIERS = (0x9E3779B97F4A7C15, 0xC2B2AE3D27D4EB4F, 0xFF51AFD7ED558CCD, 0xD6E8FEB86659FD93, 0xBF58476D1CE4E5B9)
_IS_HEX = bytes(byte in b"0123456789abcdef" for byte in range(256))
_TWO_GRAMS = f"[0-9a-f]{{{3 * GRAM - 1}}}"  # a value with such a run needs no hash

Keys = tuple[int, ...]  # 64 bits each
Alternatives = tuple[Keys, ...]  # a filter must have all keys of one of them


def grams_in(excerpt: bytes) -> pa.Array:
    """The keys of the grams in an excerpt. A run may go on into the next text, which only shifts its grams."""
    data = pa.py_buffer(excerpt)
    marks = excerpt.translate(_IS_HEX).replace(b"\1" * GRAM, b"\2" + b"\1" * (GRAM - 1))
    is_start = pc.equal(as_array(marks), uint(2, 8))
    if not is_start.true_count:
        return pa.array([], pa.uint64())
    offsets = pa.concat_arrays([pc.indices_nonzero(is_start).cast(pa.int32()), pa.array([data.size], pa.int32())])
    runs = pa.Array.from_buffers(pa.binary(), len(offsets) - 1, [None, offsets.buffers()[1], data])
    return pa.Array.from_buffers(pa.uint64(), len(runs), [None, pc.binary_slice(runs, 0, GRAM).buffers()[2]])


def hashes_in(folded: pa.Array) -> pa.Array:
    """The keys of some whole folded values; two for each, so that few absent values seem present."""
    values = folded.filter(pc.invert(pc.match_substring_regex(folded, _TWO_GRAMS))).cast(pa.binary())
    hashes = pa.array(list(map(zlib.crc32, values.to_pylist())), pa.uint64())
    return pa.concat_arrays([hashes, pc.shift_left(hashes, uint(24))])


def build(keys: Iterable[pa.Array]) -> bytes:
    """The filter for some keys; empty if there are none."""
    distinct = pa.concat_arrays(keys).unique()
    if not len(distinct):
        return b""
    return of_size(distinct, max(LEAST_BYTES, len(distinct) * BITS_PER_KEY // 8))


def of_size(keys: pa.Array, size: int) -> bytes:
    """A filter of `size` bytes for some keys."""
    is_set = pa.repeat(pa.scalar(value=False), 8 * size)
    for multiplier in _MULTIPLIERS:
        hashes = pc.shift_right(pc.multiply(keys, uint(multiplier)), uint(32))
        bits = pc.shift_right(pc.multiply(hashes, uint(8 * size)), uint(32)).cast(pa.int32())
        is_set = pc.or_(is_set, pc.inverse_permutation(bits, max_index=8 * size - 1).is_valid())
    return bytes(is_set.buffers()[1][:size])


def keys_of_word(word: str) -> list[Alternatives]:
    """For each long run in a folded word, the keys that the filter has if a text contains the word."""
    required = []
    for run in re.finditer(b"[0-9a-f]{%d,}" % GRAM, word.encode()):
        digits, shifts = run[0][: 6 * GRAM], range(1 if run.start() else GRAM)
        starts = [range(shift, len(digits) - GRAM + 1, GRAM) for shift in shifts]
        if all(starts):
            required.append(tuple(tuple(int.from_bytes(digits[i : i + GRAM], "little") for i in at) for at in starts))
    return required


def keys_of_value(value: str) -> list[Alternatives]:
    """The keys that a filter built from `hashes_in` has for a whole folded value."""
    crc = zlib.crc32(value.encode())
    return [] if re.search(_TWO_GRAMS, value) else [((crc, crc << 24),)]


def may_have(bits: bytes, required: Iterable[Alternatives]) -> bool:
    """False if a filter lacks some of what is required."""

    def has(key: int) -> bool:
        for multiplier in _MULTIPLIERS:
            bit = (key * multiplier >> 32 & 0xFFFFFFFF) * 8 * len(bits) >> 32
            if not bits[bit >> 3] >> (bit & 7) & 1:
                return False
        return True

    return all(bits and any(all(map(has, keys)) for keys in alternatives) for alternatives in required)
