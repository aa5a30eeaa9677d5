"""A Bloom filter of the ids in a column, such as trace ids and UUIDs, so that a search for one can skip most files.

A *hex string* is a longest sequence of the characters 0-9 and a-f. A searched word may begin anywhere in one. So each
hex string is cut into *grams* of 8 digits from its start, and a search tries each of the 8 ways in which the word's hex
string can lie across them. That finds hex strings of 15 digits and more, and of 8 if they follow another character of
the word, as in a UUID. Other ids are found only as the whole value of a field, by their hash. Values and words are
*folded*, which means that they are in lower case.

A word that is as long as the longest value can begin only where a value does. So a whole trace id is tried in one way,
with all its 4 grams, and a column of such ids needs fewer bits for each.
"""

import functools
import re
import zlib
from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index.character_class_masks import ByteMasks, bitmap_of, sequence_starts, uint

GRAM = 8
BITS_PER_KEY = 7  # with 5 hash functions, 1 in 29 absent keys seems present
WHOLE_ID_BITS_PER_KEY = 5  # 1 in 10 absent keys seems present, and 1 in 10,000 absent ids
WHOLE_ID_GRAMS = 4  # A column of whole ids has at least this many grams in its longest value.
WHOLE_ID_SHARE = 0.99  # Its grams cover at least this share of the bytes that its values would have at that length.
LEAST_BYTES = 64
MOST_KEYS = 600_000  # a column with more, such as one of hexadecimal dumps, gets the filter EVERYTHING
EVERYTHING = b"\xff"
NO_KEYS = pa.array([], pa.uint64())

_MULTIPLIERS = (0x9E3779B97F4A7C15, 0xC2B2AE3D27D4EB4F, 0xFF51AFD7ED558CCD, 0xD6E8FEB86659FD93, 0xBF58476D1CE4E5B9)
_LETTER_BITS = 0x4040404040404040  # set in the bytes of a gram that are letters
_TWO_GRAMS = f"[0-9a-f]{{{3 * GRAM - 1}}}"  # a value with such a hex string needs no hash

Keys = tuple[int, ...]  # 64 bits each
Alternatives = tuple[Keys, ...]  # a filter must have all keys of one of them


def grams_in(masks: ByteMasks) -> pa.Array:
    """Cut each string of hexadecimal digits in some texts into *grams* of 8, and return each gram's bytes as a key.

    A remainder is dropped: "0123456789abcdef012" has the grams "01234567" and "89abcdef". The variables are bit masks
    with one bit for each byte of the texts, so `mask << n` moves n bytes forwards.
    """
    # Flag each byte that begins 8 hexadecimal digits, and then keep only the first such byte of each string.
    has_gram_ahead = sequence_starts(masks.hex_digits, GRAM)
    starts = has_gram_ahead ^ (has_gram_ahead & (has_gram_ahead << 1))
    if not starts:
        return NO_KEYS
    # Add the starts of the further grams. `reachable` flags the bytes where a gram can begin if one began `step` bytes
    # earlier in the same string. Doubling `step` doubles the grams found, so even a hex dump takes few rounds.
    step, reachable = GRAM, has_gram_ahead & (has_gram_ahead << GRAM)
    while following := (starts << step) & reachable:
        starts |= following
        reachable &= reachable << step
        step *= 2
    return masks.qwords_from(starts)


def hashes_in(folded: pa.Array) -> pa.Array:
    """Return the keys of some whole folded values; two for each, so that few absent values seem present."""
    values = folded.filter(pc.invert(pc.match_substring_regex(folded, _TWO_GRAMS))).cast(pa.binary())
    hashes = pa.array(list(map(zlib.crc32, values.to_pylist())), pa.uint64())
    return pa.concat_arrays([hashes, pc.shift_left(hashes, uint(24))])


def has_whole_ids(values: int, longest: int, grams: int) -> bool:
    """Return True if nearly all of some distinct values are ids of `longest` bytes, and those have enough grams."""
    return longest >= WHOLE_ID_GRAMS * GRAM and GRAM * grams >= WHOLE_ID_SHARE * longest * values


def is_decimal(grams: pa.Array) -> pa.Array:
    """Return whether each gram has no letter."""
    return pc.equal(pc.bit_wise_and(grams, uint(_LETTER_BITS)), uint(0))


def build(keys: pa.Array, bits_per_key: int = BITS_PER_KEY) -> bytes:
    """Return the filter for some distinct keys, or an empty result if there are none."""
    return of_size(keys, max(LEAST_BYTES, len(keys) * bits_per_key // 8)) if len(keys) else b""


def of_size(keys: pa.Array, size: int) -> bytes:
    """Build a Bloom filter of `size` bytes. Each key sets five bits, one for each multiplicative hash function."""
    length = pa.scalar(8 * size, pa.uint64())
    is_set = 0
    for multiplier in _MULTIPLIERS:
        # The high 32 bits of the product are the hash. Multiplying by the length and shifting scales it to a position.
        hashes = pc.shift_right(pc.multiply(keys, uint(multiplier)), uint(32))
        bits = pc.shift_right(pc.multiply(hashes, length), uint(32)).view(pa.int64())
        is_set |= bitmap_of(bits, size)
    return is_set.to_bytes(size, "little")


def keys_of_word(word: str, most_bytes_before: int = GRAM - 1) -> list[Alternatives]:
    """For each long hex string in a lower-case word, return the keys that the filter has if a text contains the word.

    The filter has the texts' hex strings cut into *grams* of 8 digits, counted from their start. The word may begin in
    the middle of such a string, so there is one alternative for each place where the first cut may lie. In
    "0123456789abcdef", that is "01234567" and "89abcdef", or "12345678", or "23456789", and so on. The filter must have
    all grams of at least one alternative.

    Args:
        word: the word.
        most_bytes_before: limit on the bytes that precede it in its text, from 0 to 7; 7 stands for any number.
    """
    required = []
    for match in re.finditer(b"[0-9a-f]{%d,}" % GRAM, word.encode()):
        digits = match[0][: 6 * GRAM]  # Further grams would rule out little more.
        # A shift is the number of digits before the first cut. If the word has another character before them, the
        # text's hex string begins here too, so it is 0. If the string begins k digits earlier, it is 8 - k.
        shifts = [0] if match.start() else [0, *range(GRAM - most_bytes_before, GRAM)]
        alternatives = []  # For each shift, the whole grams that then lie within these digits.
        for shift in shifts:
            starts = range(shift, len(digits) - GRAM + 1, GRAM)
            alternatives.append(tuple(int.from_bytes(digits[start : start + GRAM], "little") for start in starts))
        if all(alternatives):  # A shift without a whole gram fits any text, so the hex string then proves nothing.
            required.append(tuple(alternatives))
    return required


def without_decimal(required: Iterable[Alternatives]) -> list[Alternatives]:
    """Remove the all-decimal grams from a result of `keys_of_word`, for a filter that does not store those."""
    kept = []
    for alternatives in required:
        with_letters = tuple(tuple(key for key in keys if key & _LETTER_BITS) for keys in alternatives)
        if all(with_letters):  # an alternative without keys rules out nothing
            kept.append(with_letters)
    return kept


def keys_of_value(value: str) -> list[Alternatives]:
    """Return the keys that a filter built from `hashes_in` has for a whole folded value."""
    crc = zlib.crc32(value.encode())
    return [] if re.search(_TWO_GRAMS, value) else [((crc, crc << 24),)]


def may_have(bits: bytes, required: Iterable[Alternatives]) -> bool:
    """Return False if a filter lacks some of what is required."""
    return all(bits and _has_any(bits, alternatives) for alternatives in required)


def _has_any(bits: bytes, alternatives: Alternatives) -> bool:
    """Check whether the Bloom filter `bits` seems to contain all keys of at least one of the alternatives."""
    length = 8 * len(bits)
    for keys in alternatives:
        for hashed in _hashes(keys):
            # Scale the 32-bit hash to a position in the filter, as `of_size` does.
            bit = hashed * length >> 32
            if not bits[bit >> 3] >> (bit & 7) & 1:
                break
        else:  # All bits are set.
            return True
    return False


@functools.lru_cache(maxsize=2_048)
def _hashes(keys: Keys) -> list[int]:
    """Return the hashes of some keys, of 32 bits each. A search looks up the same ones in the filter of each part."""
    return [key * multiplier >> 32 & 0xFFFFFFFF for key in keys for multiplier in _MULTIPLIERS]
