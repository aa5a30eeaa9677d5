"""A Bloom filter of the IPv4, IPv6 and MAC addresses in a part of a file, so that a search for one can skip the part.

An *address* is any four groups of hexadecimal digits with three dots, or three colons, between them. A searched word
may begin in the first group and end in the last. So a filter key reaches from the last digit of the first group to one
of the first digits of the last: "110.1.2.34" has the keys "0.1.2.3" and "0.1.2.34", and the word "10.1.2.3" needs the
former.

The masks here are integers with one bit for each byte of text, and a qword is 8 bytes; see the module
`character_class_masks`.
"""

import re
from collections.abc import Sequence

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index import id_bloom_filter
from nodes.storage.segments.index.character_class_masks import (
    QWORD_BYTES,
    ByteMasks,
    bits_of,
    bytes_of,
    indices_of,
    uint,
)

LEAST_KEY_BYTES = 6  # A search does not look up shorter keys.
KEY_BYTES = 16  # Longer keys are left out of the filter.
MAX_SUFFIX_DIGITS = 4  # A key includes at most 4 digits of the address's last group.
MOST_WORD_KEYS = 32  # further ones would rule out no more
# Most parts have the same addresses, and so the same false positives. With this size, 1 in 4,000 absent keys is one.
BYTES_PER_KEY = 3
LEAST_BITS_PER_KEY = 2  # a smaller filter rules out too little

_MULTIPLIER = 0x9FB21C651E98DF25
_ADDRESS = re.compile(rb"(?=([0-9a-f]([.:])[0-9a-f]*\2[0-9a-f]*\2)([0-9a-f]{1,%d}))" % MAX_SUFFIX_DIGITS)
# For each length of a key, its bits in the first and in the second half of KEY_BYTES.
_LOW_BITS = pa.array([(256**length - 1) % 2**64 for length in range(KEY_BYTES + 1)], pa.uint64())
_HIGH_BITS = pa.array([(256**length - 1) >> 64 for length in range(KEY_BYTES + 1)], pa.uint64())


def excerpt_of(masks: ByteMasks) -> bytes:
    """Return only those stretches of the texts that may contain an address, so that `keys_in` has little to scan."""
    *_, thirds = _separators(masks)
    return bytes_of(masks.around(thirds, KEY_BYTES // QWORD_BYTES)[0]) if thirds else b""


def keys_in(excerpt: bytes) -> pa.Array:
    """Find all IP and MAC addresses in a result of `excerpt_of`, and return their filter keys as 64-bit hashes.

    A key runs from the last digit of the first group to one of the first digits of the fourth, so "110.1.2.34" has the
    keys "0.1.2.3" and "0.1.2.34". This is the vectorised counterpart of `keys_of_word`, which shows the same
    computation more simply.
    """
    # A mask is an integer with one bit for each byte of text. `<< 1` moves to the next byte, and adding `hex_digits`
    # then carries that bit to the first byte after the group of digits.
    masks = ByteMasks(pa.array([excerpt], pa.binary()))
    firsts, seconds, thirds = _separators(masks)
    if not thirds:
        return id_bloom_filter.NO_KEYS
    ends = ((thirds << 1) + masks.hex_digits) & ~masks.hex_digits  # the byte after the last group

    # List the positions of all these bytes, the *breaks*. An address is four consecutive breaks: three times the same
    # separator, of which the last is in `thirds`, and then its end.
    breaks = masks.positions(firsts | seconds | thirds | ends)
    characters = masks.bytes_at(breaks)
    is_repeated = pc.equal(characters[1:], characters[:-1])
    is_third = bits_of(masks.by_qword(thirds)).take(breaks[2:])
    first_breaks = indices_of(pc.and_(is_third, pc.and_(is_repeated[1:], is_repeated[:-1])))  # one for each address

    # A key starts one byte before the first separator. The 16 bytes from there are read as two 64-bit numbers.
    starts = pc.subtract(breaks.take(first_breaks), uint(1))
    low = masks.qwords_at(starts)
    high = masks.qwords_at(pc.add(starts, uint(QWORD_BYTES)))

    # The key's length ranges from including one digit of the last group to including all of it, up to KEY_BYTES.
    shortest = pc.add(pc.subtract(breaks[2:].take(first_breaks), starts), uint(2))
    longest = pc.min_element_wise(pc.subtract(breaks[3:].take(first_breaks), starts), uint(KEY_BYTES))

    # Each round includes one more digit of the last group, clears the bytes beyond it, and hashes the rest.
    keys = []
    for more_digits in range(MAX_SUFFIX_DIGITS):
        lengths = pc.min_element_wise(pc.add(shortest, uint(more_digits)), longest)
        hashed_high = pc.multiply(pc.bit_wise_and(high, _HIGH_BITS.take(lengths)), uint(_MULTIPLIER))
        keys.append(pc.add(pc.bit_wise_and(low, _LOW_BITS.take(lengths)), hashed_high))
    is_complete = pc.less_equal(shortest, longest)  # It is false if the last group is empty, or the key is too long.
    if is_complete.false_count:
        keys = [round_keys.filter(is_complete) for round_keys in keys]
    return pa.concat_arrays(keys)


def build(keys: pa.Array, most_bytes: int) -> bytes:
    """Build the Bloom filter for some distinct keys in at most `most_bytes`. Without keys, it is empty.

    If the keys are too many for that size, the result is EVERYTHING, a filter that rules nothing out.
    """
    if are_too_many(keys, most_bytes):
        return id_bloom_filter.EVERYTHING
    size = min(most_bytes, max(id_bloom_filter.LEAST_BYTES, BYTES_PER_KEY * len(keys)))
    return id_bloom_filter.of_size(keys, size) if len(keys) else b""


def are_too_many(keys: pa.Array, most_bytes: int) -> bool:
    """Return True if a filter for these keys, or for more, would rule out nothing."""
    return LEAST_BITS_PER_KEY * len(keys) > 8 * most_bytes


def keys_of_word(word: str) -> list[int]:
    """Return the hashed keys that the filter has if a text contains a folded word."""
    keys = [prefix + last[: end + 1] for prefix, _, last in _ADDRESS.findall(word.encode()) for end in range(len(last))]
    numbers = [int.from_bytes(key, "little") for key in keys if LEAST_KEY_BYTES <= len(key) <= KEY_BYTES]
    return [(number + (number >> 64) * _MULTIPLIER) % 2**64 for number in numbers[-MOST_WORD_KEYS:]]


def may_have(bits: bytes, keys: Sequence[int]) -> bool:
    """Return False if a filter lacks one of some keys."""
    return id_bloom_filter.may_have(bits, [(tuple(keys),)])


def _separators(masks: ByteMasks) -> tuple[int, int, int]:
    """Return three masks of the dots and colons that may be the first, the second and the third one of an address.

    A mask is an integer with one bit for each byte of text, and `<< 1` moves each bit to the next byte. A first
    separator follows a hexadecimal digit. A second one follows a first, with only digits in between, and so on.
    """
    separators, hex_digits = masks.separators, masks.hex_digits
    firsts = separators & (hex_digits << 1)
    # Adding `hex_digits` carries the bit at the start of a group of digits to the byte after that group.
    seconds = separators & ((firsts << 1) + hex_digits)
    thirds = separators & ((seconds << 1) + hex_digits)
    return firsts, seconds, thirds
