"""Approximates the percentiles of very many numbers within 1 %, by merging close numbers into buckets.

A distribution is a list of different numbers, each with its *weight*: how often it occurs. If the list grows too long,
the numbers in one *bucket* are merged, and the result is a *sketch*. The highest number of a bucket stands for all, so
the maximum stays exact, and errors do not add up however often sketches are merged.
"""

import bisect
import struct
from collections.abc import Iterator, Sequence

from common.query.arrow.lazy_imports import Column, pa, pc

PERCENT = r"(100|[0-9]{1,2}(\.[0-9]{1,4})?)"  # the spelling of a percentage
BUCKET_BITS = 8  # numbers that agree in so many significant bits differ by less than 1 %
EXACT_POINTS = 100_000  # percentiles of up to so many different numbers are exact on any host

_BUCKET_MASK = -1 << (53 - BUCKET_BITS)  # clears the last bits of a float


def bucket_of(number: float) -> float:
    """The number with only its first BUCKET_BITS significant bits."""
    (bits,) = struct.unpack("q", struct.pack("d", number))
    (bucket,) = struct.unpack("d", struct.pack("q", bits & _BUCKET_MASK))
    return float(bucket)


def bucket_ends(ascending: Sequence[float]) -> Iterator[int]:
    """The place of the highest number in each bucket."""
    start = 0
    while start < len(ascending):
        start = bisect.bisect_right(ascending, bucket_of(ascending[start]), lo=start, key=bucket_of)
        yield start - 1


def buckets_of(numbers: Column) -> Column:
    """`bucket_of` for a column."""
    return pc.bit_wise_and(numbers.view(pa.int64()), _BUCKET_MASK).view(pa.float64())
