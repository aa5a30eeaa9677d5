"""A table of the whole numbers in a part of a file, which tells a search for one where to look.

A *whole number* is a sequence of digits that no other digit touches: "ord4711-08" has 4711 and 08. Most parts have most
short numbers somewhere, so a filter that only says "present" would rule out little. This table lists the *places* of
each number. A place is one row group of the texts, which is the least that can be decoded, or the column of a field.

A number is known by its hash, which is scaled down to a *key*. Fewer possible keys make the table smaller, but let more
numbers share their places. The table is a list of (key, place) in the order of the keys. Each key is stored as the gap
to the previous one, so that both take one byte before compression, and about one byte together after it.
"""

import bisect
import itertools
import math
import re
import zlib
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from nodes.storage.segments.index.character_class_masks import (
    QWORD_BYTES,
    ByteMasks,
    bytes_of,
    gathered,
    indices_of,
    sequence_starts,
    uint,
)
from nodes.storage.segments.index.stored_format import SHORT_NUMBERS, WHOLE_NUMBERS

# Shorter numbers occur in nearly every place. The filters of ids and of digit sequences rule out longer ones.
SHORT_DIGITS, MOST_DIGITS = 4, 12
# A table has 2 ** doublings possible keys for each number. With 5, an absent number seems present in one of 32 parts.
FEWEST_DOUBLINGS, MOST_DOUBLINGS = -1, 5
ENTRY_BITS = 1  # An entry takes about so many bits, besides those that tell the places apart, and those of doublings.
MOST_NUMBERS = 1_000_000  # A part with more gets no table, which limits the memory for building one.
PAGE_ENTRIES = 2_048  # The table is compressed in pages of this size, so that a look-up decompresses little.
BYTE_VALUES = 256  # A gap must be below this. Places whose numbers differ by this share their byte.

_HASH_BITS = 24
_SORTED_BITS = 12  # Arrow sorts numbers of so many bits by counting, which is ten times as fast as comparing them.
_MULTIPLIER = 0x9E3779B97F4A7C15
_EACH_BYTE = 0x0101010101010101
_INNER_NUMBER = re.compile(r"(?<=[^0-9])[0-9]+(?=[^0-9])")


class Place(NamedTuple):
    """The rows of a column from `start` to before `stop`, counted from the start of the part."""

    column: str
    start: int
    stop: int


class _Table(msgspec.Struct, array_like=True, gc=False):
    """The stored form. Each page has its first key, and then the compressed gaps and places of its entries."""

    possible_keys: int
    places: list[tuple[str, int, int]]
    first_keys: list[int]
    pages: list[tuple[memoryview, memoryview]]


_DECODE = msgspec.msgpack.Decoder(_Table).decode


class TableBuilder:
    """Collects the whole numbers of a part, and then builds their tables."""

    def __init__(self) -> None:
        self._places: dict[Place, int] = {}
        self._entries = [pa.array([], pa.uint32())]  # Each is a hash, followed by the byte of a place.
        self._is_short = [pa.array([], pa.bool_())]
        self._count = 0

    def add(self, masks: ByteMasks, place: Place) -> None:
        """Collect the numbers in some values of a place."""
        # A mask has one bit for each byte of the values, and `<< 1` moves it to the next byte.
        starts = sequence_starts(masks.digits, SHORT_DIGITS)
        if not starts or self._count > MOST_NUMBERS:
            return
        starts ^= starts & (masks.digits << 1 | sequence_starts(starts, MOST_DIGITS + 2 - SHORT_DIGITS))
        digits = _leading_digits(masks.qwords_from(starts))
        place_byte = self._places.setdefault(place, len(self._places)) % BYTE_VALUES
        entries = pc.bit_wise_or(pc.shift_left(_hashes(digits), uint(8)), uint(place_byte))
        self._entries.append(entries.cast(pa.uint32(), safe=False))
        self._is_short.append(pc.less(digits, uint(BYTE_VALUES**SHORT_DIGITS)))
        self._count += len(entries)

    def sections(self, most_bytes: int) -> dict[str, bytes]:
        """Build the tables in at most `most_bytes`, by section name. One that does not fit is empty.

        Short numbers get their table only if the others leave half of the room. Where there are many numbers, a short
        one occurs in most places, so the room serves the others better.
        """
        if self._count > MOST_NUMBERS:
            return {WHOLE_NUMBERS: b""}
        entries, is_short = pa.concat_arrays(self._entries), pa.concat_arrays(self._is_short)
        table = self._table(entries.filter(pc.invert(is_short)), most_bytes)
        if len(table) > most_bytes / 2:
            return {WHOLE_NUMBERS: table}
        return {WHOLE_NUMBERS: table, SHORT_NUMBERS: self._table(entries.filter(is_short), most_bytes - len(table))}

    def _table(self, entries: pa.Array, most_bytes: int) -> bytes:
        """Encode some entries with as many possible keys as there is room for."""
        if not len(entries):
            return msgspec.msgpack.encode(_Table(0, [], [], []))
        entries = _sorted_by_hash(entries.unique())
        hashes = pc.shift_right(entries, pa.scalar(8, pa.uint32())).cast(pa.uint64())
        place_bytes = bytes_of(entries.cast(pa.uint8(), safe=False))
        numbers = 1 + pc.not_equal(hashes[1:], hashes[:-1]).true_count

        # Each doubling of the possible keys takes one more bit for each number. The first attempt nearly always fits.
        spare_bits = 8 * most_bytes - len(entries) * (ENTRY_BITS + math.log2(len(self._places)))
        doublings = min(MOST_DOUBLINGS, max(FEWEST_DOUBLINGS, spare_bits / numbers))
        while doublings >= FEWEST_DOUBLINGS:
            table = self._encoded(hashes, place_bytes, math.ceil(numbers * 2**doublings))
            if len(table) <= most_bytes:
                return table
            doublings -= 1
        return b""

    def _encoded(self, hashes: pa.Array, place_bytes: bytes, possible_keys: int) -> bytes:
        keys = pc.shift_right(pc.multiply(hashes, uint(possible_keys)), uint(_HASH_BITS))
        gaps = pc.subtract(keys[1:], keys[:-1])  # Each leads from the entry with its index to the next one.
        gap_bytes = bytes_of(gaps.cast(pa.uint8(), safe=False))

        # A page begins with the first entry of a key. One also begins after each gap that does not fit into a byte.
        starts = set(pc.search_sorted(keys, keys[::PAGE_ENTRIES]).to_pylist())
        starts |= {index + 1 for index in indices_of(pc.greater_equal(gaps, uint(BYTE_VALUES))).to_pylist()}
        table = _Table(possible_keys, list(self._places), first_keys=[], pages=[])
        for start, stop in itertools.pairwise([*sorted(starts), len(keys)]):
            table.first_keys.append(keys[start].as_py())
            table.pages.append((_compressed(gap_bytes[start : stop - 1]), _compressed(place_bytes[start:stop])))
        return msgspec.msgpack.encode(table)


def section_of(digits: str) -> str | None:
    """Return the name of the table that lists the numbers of this length, if there is one."""
    if len(digits) == SHORT_DIGITS:
        return SHORT_NUMBERS
    return WHOLE_NUMBERS if SHORT_DIGITS < len(digits) <= MOST_DIGITS else None


def inside(word: str) -> list[str]:
    """Return the listed numbers that are whole in every text that contains a word: 4711 for "order 4711, 250"."""
    return list(filter(section_of, _INNER_NUMBER.findall(word)))


def places_of(stored: bytes, digits: str) -> list[Place]:
    """Return the places that may have a listed number, according to a table that is not empty."""
    table = _DECODE(stored)
    key = _hash(digits) * table.possible_keys >> _HASH_BITS
    page = bisect.bisect_right(table.first_keys, key) - 1
    if page < 0:
        return []
    gaps, places = table.pages[page]
    keys = list(itertools.accumulate(_decompressed(gaps), initial=table.first_keys[page]))
    start, stop = bisect.bisect_left(keys, key), bisect.bisect_right(keys, key)
    place_bytes = set(_decompressed(places)[start:stop]) if start < stop else ()
    return [Place(*place) for byte in place_bytes for place in table.places[byte::BYTE_VALUES]]


def _hash(digits: str) -> int:
    """Return the hash of a number. It covers the first 8 digits, and the filter of digit sequences has the others."""
    mixed = int.from_bytes(digits[:QWORD_BYTES].encode(), "little") * _MULTIPLIER % 2**64
    return (mixed ^ mixed >> 32) * _MULTIPLIER % 2**64 >> 64 - _HASH_BITS


def _leading_digits(qwords: pa.Array) -> pa.Array:
    """Given the 8 bytes that begin with each number, clear those that follow its last digit."""
    # The XOR turns each digit into its value. Adding 0x76 then sets the highest bit of each byte that is above 9.
    values = pc.bit_wise_xor(qwords, uint(0x30 * _EACH_BYTE))
    others = pc.bit_wise_and(pc.bit_wise_or(pc.add(values, uint(0x76 * _EACH_BYTE)), values), uint(0x80 * _EACH_BYTE))

    # Keep the bytes below the first one that is not a digit. Without one, the subtraction wraps around, and keeps all.
    first_other = pc.bit_wise_and(others, pc.negate(others))
    return pc.bit_wise_and(qwords, pc.subtract(pc.shift_right(first_other, uint(7)), uint(1)))


def _hashes(digits: pa.Array) -> pa.Array:
    """Return `_hash` for each result of `_leading_digits`."""
    mixed = pc.multiply(digits, uint(_MULTIPLIER))
    mixed = pc.multiply(pc.bit_wise_xor(mixed, pc.shift_right(mixed, uint(32))), uint(_MULTIPLIER))
    return pc.shift_right(mixed, uint(64 - _HASH_BITS))


def _sorted_by_hash(entries: pa.Array) -> pa.Array:
    """Sort by the lower half of the hash, and then by the upper half. Arrow keeps the order of equal values."""
    for shift in (8, 8 + _SORTED_BITS):
        shifted = pc.shift_right(entries, pa.scalar(shift, pa.uint32()))
        halves = pc.bit_wise_and(shifted, pa.scalar(2**_SORTED_BITS - 1, pa.uint32()))
        entries = gathered(entries, pc.array_sort_indices(halves))
    return entries


def _compressed(data: bytes) -> memoryview:
    """Compress with Huffman codes only, and without a header: random gaps have no repetitions worth looking for."""
    compressor = zlib.compressobj(wbits=-9, memLevel=6, strategy=zlib.Z_HUFFMAN_ONLY)
    return memoryview(compressor.compress(data) + compressor.flush())


def _decompressed(data: memoryview) -> bytes:
    return zlib.decompress(data, wbits=-9)
