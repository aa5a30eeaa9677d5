"""Finds rare words in the joined bytes of many strings, which is ten times as fast as testing each string."""

import bisect
import ctypes
import re
from collections.abc import Iterable

import pyarrow as pa
import pyarrow.compute as pc

from common.query.words import Words
from nodes.storage.segments.arrow import strings

KEYWORD_CHARACTERS = range(3, 25)  # a shorter word rules out too little, and the beginning of a longer one is enough
HIT_VALUES = 12  # RE2 tests so many values in the time that one hit takes here
FREE_HITS = 48  # are accepted at any density, because similar messages come in bursts

# Printable ASCII without letters, and without ; < = > and `, which Unicode composition can make or consume.
_UNAFFECTED = re.compile(r"[ -:?@\[-_{-~]*")
# It needs no copy, and is 2 to 3 times as fast as bytes.find. It keeps the interpreter lock, for 0.2 ms a megabyte,
# because waiting for the lock after each hit would take longer.
_memmem = ctypes.PyDLL(None).memmem
_memmem.argtypes = ctypes.c_void_p, ctypes.c_size_t, ctypes.c_char_p, ctypes.c_size_t
_memmem.restype = ctypes.c_void_p


def containing(values: pa.Array, words: Iterable[str]) -> pa.Array | None:
    """Whether each string contains any of some non-empty words; None if they are too frequent for this method."""
    offsets, address = strings.offsets_of(values), values.buffers()[2].address
    bits, end = bytearray(len(values) // 8 + 1), offsets[-1]
    for word in map(str.encode, words):
        start, hits = offsets[0], 0
        while start < end and (hit := _memmem(address + start, end - start, word, len(word))):
            row = bisect.bisect_right(offsets, hit - address) - 1
            start, hits = offsets[row + 1], hits + 1
            if hits > FREE_HITS + row // HIT_VALUES:
                return None
            if hit - address + len(word) <= start:  # otherwise it ends in a later string
                bits[row // 8] |= 1 << row % 8
    mask = pa.Array.from_buffers(pa.bool_(), len(values), [None, pa.py_buffer(bits)])
    return pc.and_(mask, values.is_valid()) if values.null_count and mask.true_count else mask


def needs_folding(word: str) -> bool:
    """False if a text contains the word exactly when the folded text does, as for numbers and IPv4 addresses."""
    return not _UNAFFECTED.fullmatch(word)


def keywords(required: Words | str) -> tuple[str, ...]:
    """Keywords of which every matching value contains at least one; () if they would be too short to help."""
    if isinstance(required, str):
        return (required[: KEYWORD_CHARACTERS[-1]],) if len(required) >= KEYWORD_CHARACTERS[0] else ()
    choices = list(map(keywords, required.items))
    if required.needs_all:
        return max(filter(None, choices), key=lambda some: min(map(len, some)), default=())
    return tuple(word for some in choices for word in some) if all(choices) else ()
