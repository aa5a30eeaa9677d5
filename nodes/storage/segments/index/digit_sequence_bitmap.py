"""A bitmap of the six-digit sequences in a part of a file, so that a search for a number can skip most parts.

For example, "1234567" sets the bits 123456 and 234567. These numbers are the *keys*. A text can contain a word only if
all keys of the word are set, wherever the word begins in a longer number. Five digits would not do, because nearly all
such sequences occur in every part. A bitmap that would take too much space is shortened, and its keys wrap around.

Where each line has a long number, such as a block id, nearly all sequences of six digits occur too. Such a part has a
bitmap of *long numbers* instead, with the sequences of seven. It also replaces the decimal grams of `id_bloom_filter`.
"""

import bisect
import math
import re
import zlib
from collections.abc import Iterable

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index.character_class_masks import (
    ByteMasks,
    array_of,
    bitmap_of,
    bits_of,
    bytes_of,
    sequence_starts,
    uint,
)
from nodes.storage.segments.index.id_bloom_filter import EVERYTHING

DIGITS, LONG_DIGITS = 6, 7
FULL_BYTES = 10**DIGITS // 8
MOST_WORD_KEYS = 16  # further ones would rule out little more, even in a nearly full bitmap
# Of a field that has only numbers, the bitmap has so many first characters, because words find only whole numbers.
NUMBER_PREFIX = DIGITS + 1
BYTES_PER_KEY = 16  # limit before compression, at which 1 in 128 absent keys seems present
BEST_COMPRESSION = 4  # The first attempt assumes that a bitmap compresses by at most this factor.
SHRINKING = 0.97  # a bitmap that is too large is shortened to take this share of the limit
FULLEST = 0.8  # a bitmap with a larger share of set bits is not worth its space
PAGE_BYTES = 8_192  # A bitmap is compressed in pages of this size, so that a look-up decompresses little.

_NO_KEYS = pa.array([], pa.int32())
_DIGIT_BITS = 0x0F0F0F0F0F0F0F0F  # turn the characters of a qword into their values
_TEN, _HUNDRED = pa.scalar(10, pa.int16()), pa.scalar(100, pa.int32())
_DECODE = msgspec.msgpack.Decoder(tuple[int, list[memoryview]]).decode  # the size of a bitmap, and its pages


def keys_in(masks: ByteMasks) -> pa.Array:
    """Return the value of every sequence of six digits in some texts, as 32-bit integers.

    For example, "1234567" gives 123456 and 234567.
    """
    if not (starts := sequence_starts(masks.digits, DIGITS)):
        return _NO_KEYS
    # Compute a six-digit number at every byte near a start, and then keep those at the starts. For the digits 123456,
    # the pairs at the bytes 0, 2 and 4 are 12, 34 and 56, and the number is (12 * 100 + 34) * 100 + 56.
    qwords, start_flags = masks.around(starts)
    digits = array_of(bytes_of(pc.bit_wise_and(qwords, uint(_DIGIT_BITS))), pa.uint8()).cast(pa.int16())
    pairs = pc.add(pc.multiply(digits[:-1], _TEN), digits[1:]).cast(pa.int32())
    numbers = pc.add(pc.multiply(pairs[:-4], _HUNDRED), pairs[2:-2])
    numbers = pc.add(pc.multiply(numbers, _HUNDRED), pairs[4:])
    return numbers.filter(bits_of(start_flags)[: len(numbers)])


def full_bitmap(keys: Iterable[pa.Array]) -> int:
    """Return the full bitmap of some results of `keys_in`."""
    joined = pa.concat_arrays([_NO_KEYS, *keys])
    return bitmap_of(joined, FULL_BYTES) if len(joined) else 0


def build(bits: int, most_bytes: int) -> bytes:
    """Compress a bitmap of all six-digit numbers, given as an integer, into a filter of at most `most_bytes`.

    If it does not fit, it is shortened, so that several numbers share a bit. Returns no bytes if no bit is set, and
    EVERYTHING, which rules nothing out, if the shortened bitmap gets too full.
    """
    if not bits:
        return b""

    # Begin with the full length, unless there are few numbers, or that could never be compressed enough.
    size = min(FULL_BYTES, BYTES_PER_KEY * bits.bit_count(), BEST_COMPRESSION * most_bytes)
    while True:
        wrapped = _wrapped(bits, size)
        fill = wrapped.bit_count() / (8 * size)
        if fill > FULLEST:
            return EVERYTHING
        if len(stored := _stored(wrapped, size)) <= most_bytes:
            return stored

        # Try again with a length that is estimated to fit, with a small margin.
        size = _shortened(size, fill, SHRINKING * most_bytes / len(stored))


def of_long_numbers(keys: Iterable[pa.Array], size: int) -> bytes:
    """Build a filter of the seven-digit sequences in some texts, in about `size` bytes or less.

    `keys` are the results of `keys_in`: the six-digit sequences, in the order in which they occur. Joining neighbours
    gives those of seven digits, without reading the texts again.
    """
    bit_count = _int32(8 * size)
    long_keys = [_NO_KEYS]
    for short_keys in keys:
        # Two consecutive keys that overlap in five digits, such as 123456 and 234567, form the seven digits 1234567.
        # Keys of different numbers rarely overlap so.
        first_five_digits = pc.divide(short_keys, _int32(10))
        leading_digit_values = pc.multiply(
            pc.divide(short_keys, _int32(10 ** (DIGITS - 1))), _int32(10 ** (DIGITS - 1))
        )

        # Of 123456, the leading digit's value is 100000. Without it, 23456 remains, which must begin the next key.
        is_continued = pc.equal(pc.subtract(short_keys, leading_digit_values)[:-1], first_five_digits[1:])
        numbers = pc.add(pc.multiply(leading_digit_values[:-1], _int32(10)), short_keys[1:]).filter(is_continued)
        # Take the numbers modulo `bit_count`, so that they wrap around in the bitmap.
        long_keys.append(pc.subtract(numbers, pc.multiply(pc.divide(numbers, bit_count), bit_count)))
    return _stored(bitmap_of(pa.concat_arrays(long_keys), size), size)


def keys_of_word(word: str, digits: int = DIGITS) -> list[int]:
    """Return the keys that a filter of sequences of so many digits has if a text contains a folded word."""
    return list(map(int, re.findall(f"(?=([0-9]{{{digits}}}))", word)[-MOST_WORD_KEYS:]))


def may_have(stored: bytes, keys: Iterable[int]) -> bool:
    """Check whether the stored filter has the bits of all `keys`, of which there must be at least one."""
    # An empty filter means that there are no numbers, and EVERYTHING that there were too many to list.
    if stored in (b"", EVERYTHING):
        return stored == EVERYTHING
    size, pages = _DECODE(stored)

    def has(key: int) -> bool:
        # The key's bit is in byte key // 8, which wraps around in a shortened bitmap. The bitmap is compressed in
        # pages, and only that page is decompressed, and only as far as that byte.
        page, place = divmod((key >> 3) % size, PAGE_BYTES)
        return bool(zlib.decompressobj().decompress(pages[page], place + 1)[place] >> (key & 7) & 1)

    return all(map(has, keys))


def _wrapped(bits: int, size: int) -> int:
    """Shorten a full bitmap to `size` bytes, so that key k sets the bit k modulo 8 * size.

    The bitmap is seen as pieces of `size` bytes. Each round ORs the upper half of the pieces into the lower half.
    """
    pieces = math.ceil(FULL_BYTES / size)
    while pieces > 1:
        pieces = math.ceil(pieces / 2)
        kept_bits = 8 * size * pieces
        bits = bits & ((1 << kept_bits) - 1) | bits >> kept_bits
    return bits


def _shortened(size: int, fill: float, share: float) -> int:
    """Estimate the length in bytes at which a bitmap compresses to `share` of its present compressed size.

    It now has `size` bytes, and the fraction `fill` of its bits is set. Wrapping it to fewer bytes makes it fuller. Its
    entropy serves as the estimate of its compressed size.
    """

    def entropy(shorter: int) -> float:
        # A bit of the shorter bitmap is unset only if all `size / shorter` bits that are folded into it were.
        unset = math.pow(1 - fill, size / shorter)
        return -shorter * sum(part * math.log2(part) for part in (unset, 1 - unset) if part)

    # The entropy grows with the length, so bisect for the greatest length that stays within the share.
    return max(1, bisect.bisect_right(range(1, size), share * entropy(size), key=entropy))


def _int32(number: int) -> pa.Scalar:
    return pa.scalar(number, pa.int32())


def _stored(bits: int, size: int) -> bytes:
    bitmap = bits.to_bytes(size, "little")
    pages = [_compressed(bitmap[start : start + PAGE_BYTES]) for start in range(0, size, PAGE_BYTES)]
    return msgspec.msgpack.encode((size, pages))


def _compressed(page: bytes) -> bytes:
    """Uses only Huffman codes: the chance repetitions that zstd finds make a bitmap larger."""
    compressor = zlib.compressobj(strategy=zlib.Z_HUFFMAN_ONLY)
    return compressor.compress(page) + compressor.flush()
