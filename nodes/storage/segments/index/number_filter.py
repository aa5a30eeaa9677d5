"""A bitmap of the sequences of six digits in a part: "1234567" sets the bits 123456 and 234567.

A text can contain a word only if all bits of the word are set, wherever the word begins in a longer number. Nearly all
sequences of five digits occur in every part. A bitmap that would take too much space is shortened, and wraps around.
"""

import functools
import operator
import re
import zlib
from collections.abc import Iterable

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index import excerpts
from nodes.storage.segments.index.excerpts import uint
from nodes.storage.segments.index.id_filter import EVERYTHING

DIGITS = excerpts.SHORTEST
FULL_BYTES = 10**DIGITS // 8
MOST_WORD_KEYS = 8  # further ones would rule out little more
# Of a field that has only numbers, the bitmap has so many first characters, because words find only whole numbers.
NUMBER_PREFIX = DIGITS + 1
BYTES_PER_KEY = 16  # limit before compression, at which 1 in 128 absent keys seems present
BEST_COMPRESSION = 4  # of a bitmap that is too large
SHRINKING = 0.98  # a bitmap that is too large is shortened by its excess, and then to this share
FULLEST = 0.8  # a bitmap with a larger share of set bits is not worth its space
PAGE_BYTES = 8_192  # are compressed together, so that a look-up decompresses little

_DECODE = msgspec.msgpack.Decoder(tuple[int, list[memoryview]]).decode  # the size of a bitmap, and its pages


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
    """The filter for a full bitmap, which takes at most `most_bytes`; empty if no bit is set."""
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
        pages = [_compressed(bitmap[start : start + PAGE_BYTES]) for start in range(0, size, PAGE_BYTES)]
        if len(stored := msgspec.msgpack.encode((size, pages))) <= most_bytes:
            return stored
        size = int(size * SHRINKING * most_bytes / len(stored))


def keys_of_word(word: str) -> list[int]:
    """The keys that the filter has if a text contains a folded word."""
    return list(map(int, re.findall(f"(?=([0-9]{{{DIGITS}}}))", word)[-MOST_WORD_KEYS:]))


def may_have(stored: bytes, keys: Iterable[int]) -> bool:
    """False if a filter lacks one of some keys, of which there is at least one."""
    if stored in (b"", EVERYTHING):
        return stored == EVERYTHING
    size, pages = _DECODE(stored)

    def has(key: int) -> bool:
        page, place = divmod((key >> 3) % size, PAGE_BYTES)
        return bool(zlib.decompressobj().decompress(pages[page], place + 1)[place] >> (key & 7) & 1)

    return all(map(has, keys))


def _compressed(page: bytes) -> bytes:
    """Uses only Huffman codes: the chance repetitions that zstd finds make a bitmap larger."""
    compressor = zlib.compressobj(strategy=zlib.Z_HUFFMAN_ONLY)
    return compressor.compress(page) + compressor.flush()
