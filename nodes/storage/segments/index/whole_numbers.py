"""Tables of the whole numbers in a part of a file, which tell a search for one where to look.

A *whole number* is a sequence of digits that no other digit touches: "ord4711-08" has 4711 and 08. Most parts have most
short numbers somewhere, so a filter that only says "present" would rule out little. A table lists the *places* of
each number. A place is one row group of the texts, which is the least that can be decoded, or the column of a field.

There are three tables, for different lengths. Each scales the hash of a number down to a *key*. Fewer possible keys
make a table smaller, but let more numbers share their places. A table is a list of (key, place) in the order of the
keys. Each key is stored as the gap to the previous one, so that an entry takes less than a byte after compression.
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
    array_of,
    bytes_of,
    gathered,
    indices_of,
    sequence_starts,
    uint,
)
from nodes.storage.segments.index.stored_format import WHOLE_NUMBERS

# Shorter numbers occur in nearly every place. The filters of ids and of digit sequences rule out longer ones.
LEAST_DIGITS, MOST_DIGITS = 4, 12
# A table has 2 ** doublings possible keys for each number. With 5, an absent number seems present in one of 32 parts.
FEWEST_DOUBLINGS, MOST_DOUBLINGS = -1, 5
ENTRY_BITS = 1  # An entry takes about this many bits, plus the bits for its place and one for each doubling.
LEAST_ENTRY_BITS = 4  # With less room for each entry, building a table is not even tried.
MOST_NUMBERS = 1_000_000  # A part with more gets no table, which limits the memory for building one.
PAGE_ENTRIES = 2_048  # The table is compressed in pages of this size, so that a look-up decompresses little.
BYTE_VALUES = 256  # A gap must be below this. So many places have a byte of their own.

_HASH_BITS = 24
_SORTED_BITS = 12  # Arrow sorts numbers of so many bits by counting, which is ten times as fast as comparing them.
_MULTIPLIER = 0x9E3779B97F4A7C15
_SHUFFLE = 61_803  # It shares no factor with 10, so multiplying by it only reorders the numbers of one length.
_EACH_BYTE = 0x0101010101010101
_INNER_NUMBER = re.compile(r"(?<=[^0-9])[0-9]+(?=[^0-9])")


class NumberPlace(NamedTuple):
    """The rows of a column from `start` to before `stop`, counted from the start of the part."""

    column: str
    start: int
    stop: int


class Lengths(NamedTuple):
    """The lengths of the numbers in one table. In a table for a single length, no two numbers share a hash."""

    least: int
    most: int

    @property
    def section(self) -> str:
        return f"{WHOLE_NUMBERS}{self.least}-{self.most}"

    @property
    def possible_hashes(self) -> int:
        return int(10**self.least if self.least == self.most else 2**_HASH_BITS)


# The tables get their room in this order. Other filters know something about longer numbers, and where there are many
# numbers, each short one occurs in most places.
TABLES = (Lengths(5, 5), Lengths(6, MOST_DIGITS), Lengths(LEAST_DIGITS, 4))


class _StoredTable(msgspec.Struct, array_like=True, gc=False):
    """The stored form. Each page has its first key, and then the compressed gaps and places of its entries."""

    possible_keys: int
    places: list[tuple[str, int, int]]
    first_keys: list[int]
    pages: list[tuple[memoryview, memoryview]]


_DECODE = msgspec.msgpack.Decoder(_StoredTable).decode


class TableBuilder:
    """Collects the whole numbers of a part, and then builds their tables."""

    def __init__(self) -> None:
        self._places: dict[NumberPlace, int] = {}
        self._qwords = [pa.array([], pa.uint64())]  # the 8 bytes that begin with each number
        self._place_bytes = bytearray()  # for each number

    def add(self, masks: ByteMasks, place: NumberPlace) -> None:
        """Collect the numbers in some values of a place."""
        # A mask has one bit for each byte of the values, and `<< 1` moves it to the next byte.
        starts = sequence_starts(masks.digits, LEAST_DIGITS)
        if not starts or len(self._place_bytes) > MOST_NUMBERS:
            return
        is_too_long = sequence_starts(starts, MOST_DIGITS + 2 - LEAST_DIGITS)
        self._qwords.append(masks.qwords_from(starts ^ (starts & (masks.digits << 1 | is_too_long))))
        place_byte = self._places.setdefault(place, len(self._places)) % BYTE_VALUES
        self._place_bytes += bytes([place_byte]) * len(self._qwords[-1])

    def sections(self, most_bytes: int) -> dict[str, bytes]:
        """Build the tables in at most `most_bytes`, by section name. One that does not fit is empty."""
        sections = {lengths.section: b"" for lengths in TABLES}
        if len(self._place_bytes) > MOST_NUMBERS:
            return sections
        digits = _leading_digits(pa.concat_arrays(self._qwords))
        place_bytes = array_of(bytes(self._place_bytes), pa.uint8())
        for lengths in TABLES:
            is_listed = _has_length(digits, lengths)
            hashes = _hashes(digits.filter(is_listed), lengths)
            entries = pc.bit_wise_or(pc.shift_left(hashes, uint(8)), place_bytes.filter(is_listed))
            sections[lengths.section] = self._table(entries.cast(pa.uint32(), safe=False), lengths, most_bytes)
            most_bytes -= len(sections[lengths.section])
        return sections

    def _table(self, entries: pa.Array, lengths: Lengths, most_bytes: int) -> bytes:
        """Encode some entries, each a hash and the byte of a place, with as many possible keys as fit."""
        if not len(entries):
            return msgspec.msgpack.encode(_StoredTable(0, [], [], []))

        # The entries were added place by place, and sorting keeps that order, so duplicates become neighbours.
        entries = _sorted_by_hash(entries)
        entries = pa.concat_arrays([entries[:1], entries[1:].filter(pc.not_equal(entries[1:], entries[:-1]))])
        if 8 * most_bytes < LEAST_ENTRY_BITS * len(entries):
            return b""
        hashes = pc.shift_right(entries, pa.scalar(8, pa.uint32())).cast(pa.uint64())
        place_bytes = bytes_of(entries.cast(pa.uint8(), safe=False))
        numbers = 1 + pc.not_equal(hashes[1:], hashes[:-1]).true_count

        # Each doubling of the possible keys takes one more bit for each number. The first attempt nearly always fits.
        spare_bits = 8 * most_bytes - len(entries) * (ENTRY_BITS + math.log2(len(self._places)))
        doublings = min(MOST_DOUBLINGS, max(FEWEST_DOUBLINGS, spare_bits / numbers))
        possible_keys = min(math.ceil(numbers * 2**doublings), lengths.possible_hashes)
        while possible_keys >= numbers * 2**FEWEST_DOUBLINGS:
            keys = pc.divide(pc.multiply(hashes, uint(possible_keys)), uint(lengths.possible_hashes))
            if len(table := self._encoded(keys, place_bytes, possible_keys)) <= most_bytes:
                return table
            possible_keys //= 2
        return b""

    def _encoded(self, keys: pa.Array, place_bytes: bytes, possible_keys: int) -> bytes:
        gaps = pc.subtract(keys[1:], keys[:-1])  # Each leads from the entry with its index to the next one.
        gap_bytes = bytes_of(gaps.cast(pa.uint8(), safe=False))

        # A page begins with the first entry of a key. One also begins after each gap that does not fit into a byte.
        starts = set(pc.search_sorted(keys, keys[::PAGE_ENTRIES]).to_pylist())
        starts |= {index + 1 for index in indices_of(pc.greater_equal(gaps, uint(BYTE_VALUES))).to_pylist()}
        table = _StoredTable(possible_keys, list(self._places), first_keys=[], pages=[])
        for start, stop in itertools.pairwise([*sorted(starts), len(keys)]):
            table.first_keys.append(keys[start].as_py())
            table.pages.append((_compressed(gap_bytes[start : stop - 1]), _compressed(place_bytes[start:stop])))
        return msgspec.msgpack.encode(table)


def table_for(digits: str) -> Lengths | None:
    """Return the table that lists the numbers of this length, if there is one."""
    return next((lengths for lengths in TABLES if lengths.least <= len(digits) <= lengths.most), None)


def inside(word: str) -> list[str]:
    """Return the listed numbers that are whole in every text that contains a word: 4711 for "order 4711, 250"."""
    return list(filter(table_for, _INNER_NUMBER.findall(word)))


def places_of(stored: bytes, lengths: Lengths, digits: str) -> list[NumberPlace]:
    """Return the places that may have a listed number, according to a table that is not empty."""
    table = _DECODE(stored)
    key = _hash(digits, lengths) * table.possible_keys // lengths.possible_hashes
    page = bisect.bisect_right(table.first_keys, key) - 1
    if page < 0:
        return []
    gaps, places = table.pages[page]
    keys = list(itertools.accumulate(_decompressed(gaps), initial=table.first_keys[page]))
    start, stop = bisect.bisect_left(keys, key), bisect.bisect_right(keys, key)
    place_bytes = set(_decompressed(places)[start:stop]) if start < stop else ()
    return [NumberPlace(*place) for byte in place_bytes for place in table.places[byte::BYTE_VALUES]]


def _hash(digits: str, lengths: Lengths) -> int:
    """Return the hash of a number. It covers the first 8 digits, and the filter of digit sequences has the others."""
    if lengths.least == lengths.most:
        return int(digits) * _SHUFFLE % lengths.possible_hashes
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


def _has_length(digits: pa.Array, lengths: Lengths) -> pa.Array:
    """Return whether each result of `_leading_digits` has one of some lengths. Its bytes beyond that are zero."""
    highest = BYTE_VALUES ** min(lengths.most, QWORD_BYTES) - 1
    is_long_enough = pc.greater_equal(digits, uint(BYTE_VALUES ** (lengths.least - 1)))
    return pc.and_(is_long_enough, pc.less_equal(digits, uint(highest)))


def _hashes(digits: pa.Array, lengths: Lengths) -> pa.Array:
    """Return `_hash` for each result of `_leading_digits`."""
    if lengths.least == lengths.most:
        # Pad each number to 8 digits. Then join neighbours to values of two digits, of four, and of all eight.
        values = pc.shift_left(digits, uint(8 * (QWORD_BYTES - lengths.least)))
        for width, value_bits in ((1, 0x0F * _EACH_BYTE), (2, 0x00FF00FF00FF00FF), (4, 0x0000FFFF0000FFFF)):
            joined = pc.multiply(pc.bit_wise_and(values, uint(value_bits)), uint((10**width << 8 * width) + 1))
            values = pc.shift_right(joined, uint(8 * width))
        shuffled, modulus = pc.multiply(values, uint(_SHUFFLE)), uint(lengths.possible_hashes)
        return pc.subtract(shuffled, pc.multiply(pc.divide(shuffled, modulus), modulus))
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
