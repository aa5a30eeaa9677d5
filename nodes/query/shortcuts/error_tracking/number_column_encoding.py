"""Encodes columns of numbers exactly, in a form that is small and decodes quickly. The stored kinds use it.

Most columns are small multiples of one unit, such as a second or a thousandth. Those multiples are stored as byte
*planes*: the lowest byte of each, then the second byte, and so on. Each plane is compressed by itself, because low
bytes are nearly random and high ones are not. Any other column is written as decimal text.
"""

import math
from collections.abc import Mapping
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

_WIDTH = 8  # bytes of an integer, which are little-endian on all supported processors
_DIVISORS = (1, 10**3, 10**6)
_ZSTD = pa.Codec("zstd", 1)


class _Planes(NamedTuple):
    """Each number is its integer, times `factor`, divided by `divisor`. A plane of `length` bytes is uncompressed."""

    length: int
    factor: int
    divisor: int
    planes: list[bytes]


_COLUMNS = msgspec.msgpack.Decoder(dict[str, _Planes | str]).decode


def encoded(columns: Mapping[str, pa.Array]) -> bytes:
    """Encode columns that have at least one row. A null becomes 0."""
    filled = {name: numbers.fill_null(0) for name, numbers in columns.items()}
    return msgspec.msgpack.encode({name: _as_planes(numbers) or _as_text(numbers) for name, numbers in filled.items()})


def decoded(data: bytes) -> dict[str, pa.Array]:
    """The columns as integers, floats or texts. Casting each one to its original type restores it."""
    return {
        name: _from_text(column) if isinstance(column, str) else _from_planes(column)
        for name, column in _COLUMNS(data).items()
    }


def _as_planes(numbers: pa.Array) -> _Planes | None:
    """Encode numbers as compressed byte planes, or return None if one is negative or has too many digits.

    The first plane has the lowest byte of every number, the second the next byte, and so on. So 0x0102 and 0x0103 give
    the planes 02 03 and 01 01. High bytes mostly repeat, and compress well when they are together.
    """
    # Scale floats to whole numbers, with the first divisor that restores all of them exactly.
    divisor = 1
    if numbers.type == pa.float64():
        for divisor in _DIVISORS:
            scaled = pc.round(pc.multiply(numbers, _float(divisor)))
            if pc.divide(scaled, _float(divisor)).equals(numbers):
                break
        else:
            return None
        numbers = scaled
    lowest, highest = pc.min_max(numbers).as_py().values()
    if lowest < 0 or highest >= 2**53:
        return None

    # Divide out the common factor: 2000 and 5000 become 2 and 5, with the factor 1000.
    integers = numbers.cast(pa.int64())
    factor = math.gcd(*memoryview(_bytes_of(integers)).cast("q")) or 1
    data = _bytes_of(pc.divide(integers, pa.scalar(factor, pa.int64())))

    # Keep only as many planes as the highest number has bytes. A plane stays raw unless compression shortens it.
    plane_count = math.ceil((int(highest) // factor).bit_length() / 8)
    planes = (data[byte_index::_WIDTH] for byte_index in range(plane_count))
    shortest = [min(plane, _ZSTD.compress(plane, asbytes=True), key=len) for plane in planes]
    return _Planes(len(integers), factor, divisor, shortest)


def _from_planes(column: _Planes) -> pa.Array:
    """Decode byte planes into integers, or into floats if they have a divisor."""
    length = column.length

    # Interleave the planes into 64-bit integers. A plane with one byte for each number was not compressed.
    data = bytearray(_WIDTH * length)
    for byte_index, plane in enumerate(column.planes):
        data[byte_index::_WIDTH] = plane if len(plane) == length else _ZSTD.decompress(plane, length, asbytes=True)
    numbers = pa.Array.from_buffers(pa.int64(), length, [None, pa.py_buffer(data)])
    if column.factor > 1:
        numbers = pc.multiply(numbers, pa.scalar(column.factor, pa.int64()))
    return pc.divide(numbers, _float(column.divisor)) if column.divisor > 1 else numbers


def _as_text(numbers: pa.Array) -> str:
    lists = pa.ListArray.from_arrays([0, len(numbers)], numbers.cast(pa.string()))
    return str(pc.binary_join(lists, " ")[0].as_py())


def _from_text(text: str) -> pa.Array:
    return pc.split_pattern(pa.array([text], pa.string()), " ").values


def _bytes_of(integers: pa.Array) -> bytes:
    return bytes(integers.buffers()[1].slice(_WIDTH * integers.offset, _WIDTH * len(integers)))


def _float(number: int) -> pa.Scalar:
    return pa.scalar(number, pa.float64())
