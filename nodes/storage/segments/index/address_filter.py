"""A Bloom filter of the IPv4, IPv6 and MAC addresses in a part.

An *address* is any four groups of hexadecimal digits with three dots, or three colons, between them. A word may begin
in the first group and end in the last. So a key reaches from the last digit of the first group to one of the first
digits of the last: "110.1.2.34" has the keys "0.1.2.3" and "0.1.2.34", and the word "10.1.2.3" needs the former.
"""

import itertools
import re
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index import excerpts, id_filter
from nodes.storage.segments.index.excerpts import is_between, uint

KEY_BYTES = 16  # longer keys are left out
LAST_DIGITS = 4  # of the last group end a key
MOST_WORD_KEYS = 32  # further ones would rule out no more
# Most parts have the same addresses, and so the same false positives. With this size, 1 in 4,000 absent keys is one.
BYTES_PER_KEY = 3
LEAST_BITS_PER_KEY = 2  # a smaller filter rules out too little

_MULTIPLIER = 0x9FB21C651E98DF25
_ADDRESS = re.compile(rb"(?=([0-9a-f]([.:])[0-9a-f]*\2[0-9a-f]*\2)([0-9a-f]{1,%d}))" % LAST_DIGITS)
# For each length of a key, its bits in the first and in the second half of KEY_BYTES.
_LOW_BITS = pa.array([(256**length - 1) % 2**64 for length in range(KEY_BYTES + 1)], pa.uint64())
_HIGH_BITS = pa.array([(256**length - 1) >> 64 for length in range(KEY_BYTES + 1)], pa.uint64())


def keys_in(excerpt: bytes) -> pa.Array:
    """The hashed keys of an excerpt."""
    data = excerpts.as_array(b"".join([b" ", excerpt, b" " * 2 * KEY_BYTES]))
    breaks = pc.indices_nonzero(pc.invert(pc.or_(is_between(data, "0", "9"), is_between(data, "a", "f"))))
    marks = data.take(breaks)
    is_separator = pc.or_(pc.equal(marks, uint(ord("."), 8)), pc.equal(marks, uint(ord(":"), 8)))
    is_repeated = pc.and_(is_separator[1:], pc.equal(marks[1:], marks[:-1]))
    firsts = pc.indices_nonzero(pc.and_(is_repeated[1:], is_repeated[:-1]))  # of three equal separators in `breaks`
    if not len(firsts):
        return pa.array([], pa.uint64())

    starts = pc.subtract(breaks.take(firsts), uint(1))
    low, high = _halves(data, starts)
    lengths = pc.subtract(breaks[2:].take(firsts), starts)  # up to the third separator
    longest = pc.min_element_wise(pc.subtract(breaks[3:].take(firsts), starts), uint(KEY_BYTES))
    keys = []
    for digits in range(1, LAST_DIGITS + 1):
        length = pc.add(lengths, uint(1 + digits))
        rows = pa.record_batch({"low": low, "high": high, "length": length}).filter(pc.less_equal(length, longest))
        end = pc.multiply(pc.bit_wise_and(rows["high"], _HIGH_BITS.take(rows["length"])), uint(_MULTIPLIER))
        keys.append(pc.add(pc.bit_wise_and(rows["low"], _LOW_BITS.take(rows["length"])), end))
    return pa.concat_arrays(keys)


def build(keys: pa.Array, most_bytes: int) -> bytes:
    """The filter for some distinct keys; empty if there are none."""
    if are_too_many(keys, most_bytes):
        return id_filter.EVERYTHING
    size = min(most_bytes, max(id_filter.LEAST_BYTES, BYTES_PER_KEY * len(keys)))
    return id_filter.of_size(keys, size) if len(keys) else b""


def are_too_many(keys: pa.Array, most_bytes: int) -> bool:
    """True if a filter for these keys, or for more, would rule out nothing."""
    return LEAST_BITS_PER_KEY * len(keys) > 8 * most_bytes


def keys_of_word(word: str) -> list[int]:
    """The hashed keys that the filter has if a text contains a folded word."""
    keys = [head + last[: end + 1] for head, _, last in _ADDRESS.findall(word.encode()) for end in range(len(last))]
    numbers = [int.from_bytes(key, "little") for key in keys if excerpts.SHORTEST <= len(key) <= KEY_BYTES]
    return [(number + (number >> 64) * _MULTIPLIER) % 2**64 for number in numbers[-MOST_WORD_KEYS:]]


def may_have(bits: bytes, keys: Sequence[int]) -> bool:
    """False if a filter lacks one of some keys."""
    return id_filter.may_have(bits, [(tuple(keys),)])


def _halves(data: pa.Array, starts: pa.Array) -> tuple[pa.Array, pa.Array]:
    """The KEY_BYTES from each start on, as two numbers. They lie in three aligned words."""
    words = pa.Array.from_buffers(pa.uint64(), len(data) // 8, data.buffers())
    places, shifts = pc.shift_right(starts, uint(3)), pc.shift_left(pc.bit_wise_and(starts, uint(7)), uint(3))
    factors = pc.shift_left(uint(2), pc.subtract(uint(63), shifts))  # Arrow ignores a shift by 64
    low, high = (
        pc.bit_wise_or(pc.shift_right(word, shifts), pc.multiply(following, factors))
        for word, following in itertools.pairwise(words[offset:].take(places) for offset in range(3))
    )
    return low, high
