"""A bitmap of the sequences of six digits in a part: "1234567" sets the bits 123456 and 234567.

A text can contain a word only if all bits of the word are set, wherever the word begins in a longer number. Nearly all
sequences of five digits occur in every part. A bitmap that would take too much space is shortened, and wraps around.
"""

import functools
import operator
import re
from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index import excerpts, layout
from nodes.storage.segments.index.excerpts import uint
from nodes.storage.segments.index.id_filter import EVERYTHING

DIGITS = excerpts.SHORTEST
FULL_BYTES = 10**DIGITS // 8
MOST_WORD_KEYS = 32  # further ones would rule out no more
# Of a field that has only numbers, the bitmap has so many first characters, because words find only whole numbers.
NUMBER_PREFIX = DIGITS + 1
BYTES_PER_KEY = 32  # limit before compression, at which 1 in 256 absent keys seems present
BEST_COMPRESSION = 4  # of a bitmap that is too large
SHRINKING = 0.95  # a bitmap that is too large is shortened to at most this share
FULLEST = 0.8  # a bitmap with a larger share of set bits is not worth its space


def bits_in(excerpt: bytes) -> int:
    """The full bitmap of an excerpt."""
    if len(excerpt) < DIGITS:
        return 0
    digits = pc.subtract(excerpts.as_array(excerpt), uint(ord("0"), 8))
    is_start = excerpts.run_starts(pc.less(digits, uint(10, 8)))
    if not is_start.true_count:
        return 0
    starts, pairs = pc.indices_nonzero(is_start), pc.add(pc.multiply(digits[:-1], uint(10, 8)), digits[1:])
    keys = uint(0, 32)
    for place in range(0, DIGITS, 2):
        keys = pc.add(pc.multiply(keys, uint(100, 32)), pairs[place:].take(starts))
    is_set = pc.inverse_permutation(keys.view(pa.int32()), max_index=10**DIGITS - 1).is_valid()
    return int.from_bytes(is_set.buffers()[1][:FULL_BYTES], "little")


def build(bits: int, most_bytes: int) -> bytes:
    """The filter for a full bitmap, which takes at most `most_bytes` when it is compressed; empty if no bit is set."""
    if not bits:
        return b""
    full = bits.to_bytes(FULL_BYTES, "little")
    size = min(FULL_BYTES, BYTES_PER_KEY * bits.bit_count(), BEST_COMPRESSION * most_bytes)
    while True:
        pieces = (int.from_bytes(full[start : start + size], "little") for start in range(0, FULL_BYTES, size))
        wrapped = functools.reduce(operator.or_, pieces)
        if wrapped.bit_count() > FULLEST * 8 * size:
            return EVERYTHING
        bitmap = wrapped.to_bytes(size, "little")
        if (stored_bytes := len(layout.compressed(bitmap, layout.BITMAP_LEVEL))) <= most_bytes:
            return bitmap
        size = int(size * SHRINKING * most_bytes / stored_bytes)


def keys_of_word(word: str) -> list[int]:
    """The keys that the filter has if a text contains a folded word."""
    return list(map(int, re.findall(f"(?=([0-9]{{{DIGITS}}}))", word)[-MOST_WORD_KEYS:]))


def may_have(bitmap: bytes, keys: Iterable[int]) -> bool:
    """False if a filter lacks one of some keys."""
    return all(bitmap and bitmap[(key >> 3) % len(bitmap)] >> (key & 7) & 1 for key in keys)
