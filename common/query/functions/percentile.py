"""The aggregates `p50`, `p99.9` and all other percentiles, and the states that collect their numbers.

A state keeps each distinct number with its *weight*, which is how often it occurred. The *rank* of a number is its
position in ascending order, counted from 1 with these repetitions. If there are too many distinct numbers, the state
becomes a *sketch*: close numbers share a bucket, and the result is approximate (see `grouping.percentile_sketch`).
"""

import bisect
import itertools
import re
from collections.abc import Iterable, Sequence
from decimal import Decimal
from operator import sub
from typing import Self

from common.query.arrow.lazy_imports import Column, pa, pc
from common.query.functions.base import Accumulator, ListAggregate, SlidingAccumulator
from common.query.grouping import percentile_sketch
from common.query.grouping.percentile_sketch import PERCENT
from common.query.pipelines.column_types import ColumnType, Precision


class Points(Accumulator):
    """Numbers with their weights. Beyond EXACT_POINTS different ones, they become a sketch.

    Attributes:
        numbers, weights: in any order and with duplicates, until they are settled.
        is_sketched: a number may stand for lower ones in its bucket.
    """

    is_sketched = False

    def __init__(self) -> None:
        self.numbers: list[float] = []
        self.weights: list[int] = []
        self._running_weights: list[int] = []  # the running total of the weights; empty until they are settled

    def add(self, number: float, count: int = 1) -> None:
        self.add_all((number,), (count,))

    def add_all(self, numbers: Sequence[float], weights: Sequence[int]) -> None:
        """Add numbers with their weights. They are sorted and merged later, or at once if there are too many."""
        self.numbers += numbers
        self.weights += weights
        self.count += sum(weights)
        self._running_weights = []
        if len(self.numbers) > 2 * percentile_sketch.EXACT_POINTS:
            self.settle()

    def merge(self, other: Self) -> None:
        self.is_sketched |= other.is_sketched
        self.add_all(other.numbers, other.weights)

    def at_rank(self, rank: int) -> float:
        if not self._running_weights:
            self.settle()
        return self.numbers[bisect.bisect_left(self._running_weights, rank)]

    def settle(self) -> None:
        """Sort the numbers and compute the running total of their weights, so that the Nth lowest can be looked up.

        A weight is how often a number occurred. Duplicates are merged, unless the numbers were already sorted and few.
        If more than EXACT_POINTS remain, they are reduced to a *sketch*, which keeps one number for each bucket of
        close ones. It does nothing if no number was added since the last call.
        """
        if self._running_weights:
            return
        ascending = sorted(self.numbers)
        was_unsorted = ascending != self.numbers  # those of one reply are sorted, and have few duplicates
        if was_unsorted:
            order = sorted(range(len(ascending)), key=self.numbers.__getitem__)
            self.weights = list(map(self.weights.__getitem__, order))
            self.numbers = ascending
        self._running_weights = list(itertools.accumulate(self.weights))
        if was_unsorted or len(self.numbers) > percentile_sketch.EXACT_POINTS:
            # Of equal numbers, keep the last, whose running weight includes the others. The dict keeps the last index.
            last_indexes = dict(zip(self.numbers, itertools.count()))
            self._keep(last_indexes.values())
        if len(self.numbers) > percentile_sketch.EXACT_POINTS or self.is_sketched:
            self.to_sketch()

    def to_sketch(self) -> None:
        """Keep only the highest number of each bucket."""
        self.settle()
        self.is_sketched = True
        self._keep(percentile_sketch.bucket_ends(self.numbers))

    def thin(self, percentiles: "Iterable[Percentile]") -> None:
        """Keep only what some percentiles and the maximum need. No numbers may be added afterwards."""
        self.settle()
        ranks = [self.count, *(percentile.rank_among(self.count) for percentile in percentiles)]
        self._keep(sorted({bisect.bisect_left(self._running_weights, rank) for rank in ranks}))

    def _keep(self, indexes: Iterable[int]) -> None:
        """Keep only the sorted numbers at the given ascending indexes.

        Each absorbs the weights of those dropped before it.
        """
        kept = list(indexes)
        self.numbers = list(map(self.numbers.__getitem__, kept))
        self._running_weights = list(map(self._running_weights.__getitem__, kept))
        self.weights = list(map(sub, self._running_weights, [0, *self._running_weights]))


class SlidingPoints(SlidingAccumulator):
    """The state of a percentile over a sliding window, to which numbers are added and from which they are removed.

    The numbers are stored by bucket, so looking up a rank needs to sort only one bucket's numbers.
    """

    def __init__(self) -> None:
        self._buckets: dict[float, dict[float, int]] = {}  # the weight of each number
        self._totals: dict[float, int] = {}  # the weight of each bucket
        self._distinct_count = 0

    @property
    def is_sketched(self) -> bool:
        return self._distinct_count > percentile_sketch.EXACT_POINTS

    def add(self, number: float, count: int = 1) -> None:
        bucket = percentile_sketch.bucket_of(number)
        weights = self._buckets.setdefault(bucket, {})
        if number not in weights:
            self._distinct_count += 1
        weights[number] = weights.get(number, 0) + count
        self._totals[bucket] = self._totals.get(bucket, 0) + count
        self.count += count

    def remove(self, number: float, count: int = 1) -> None:
        """Remove `count` occurrences of a number that was added before, and drop its bucket if that becomes empty."""
        bucket = percentile_sketch.bucket_of(number)
        weights = self._buckets[bucket]
        weights[number] -= count
        self._totals[bucket] -= count
        self.count -= count
        if not weights[number]:
            del weights[number]
            self._distinct_count -= 1
        if not weights:
            del self._buckets[bucket], self._totals[bucket]

    def at_rank(self, rank: int) -> float:
        bucket, rank_within = _at_rank(self._totals, rank)
        weights = self._buckets[bucket]
        return max(weights) if self.is_sketched else _at_rank(weights, rank_within)[0]


def _at_rank(weights: dict[float, int], rank: int) -> tuple[float, int]:
    """Find the key that has a rank (from 1), counting each key as often as its weight, and the rank within that key.

    With the weights {10: 2, 20: 3}, the sequence is 10, 10, 20, 20, 20. So rank 4 gives (20, 2).
    """
    keys = sorted(weights)
    running_weights = list(itertools.accumulate(map(weights.__getitem__, keys)))
    index = bisect.bisect_left(running_weights, rank)
    return keys[index], rank - (running_weights[index] - weights[keys[index]])


class RankedGroups:
    """Finds a rank in each group, given the columns of lists that `ListAggregate.finish` gets.

    Attributes:
        counts: the total weight of each group.
    """

    def __init__(self, values: Column, weights: Column) -> None:
        # Each group has a list of sorted numbers, and of how often each occurred (its weight). Keep one running total
        # of the weights across all groups, so that a single search finds a rank in every group. `ends` is that total at
        # each group's last number, and `_starts` the total before its first.
        self._values = values.flatten()
        self._running_weights = pc.cumulative_sum(weights.flatten())
        ends = self._running_weights.take(pc.subtract(pc.cumulative_sum(pc.list_value_length(weights)), 1))
        self._starts = pa.concat_arrays([pa.array([0], pa.int64()), ends[:-1]])
        self.counts = pc.subtract(ends, self._starts)

    def at_ranks(self, ranks: Column) -> Column:
        """The number of each group that has its rank, from 1 on."""
        return self._values.take(pc.search_sorted(self._running_weights, pc.add(self._starts, ranks)))


class Percentile(ListAggregate):
    """The lowest number that a share of all numbers does not exceed: the nearest rank, without interpolation."""

    name = "percentile"
    precision = Precision.ROUNDED
    usage = "p50(x), p99.9(x)"
    summary = "the lowest number that this percentage of the numbers does not exceed"
    example = "| stats p50(took), p99.9(took)"
    foreign_names = ("median", "quantile", "percentile", "p999")
    may_sketch = True
    accumulator = Points
    sliding_accumulator = SlidingPoints

    def __init__(self, parameter: str = "") -> None:
        if not re.fullmatch(PERCENT, parameter):
            raise ValueError("a percentile needs a percentage")
        # The share is a fraction of integers, because floats would round a rank.
        self._numerator, self._denominator = (Decimal(parameter) / 100).as_integer_ratio()

    @classmethod
    def spellings(cls) -> tuple[str, ...]:
        return ("p50", "p95", "p99")

    @classmethod
    def parameter_in(cls, word: str) -> str | None:
        return word[1:] if re.fullmatch(f"p{PERCENT}", word) else None

    def of_values(self, values: list[float], weights: list[int]) -> float:
        running_weights = list(itertools.accumulate(weights))
        return values[bisect.bisect_left(running_weights, self.rank_among(running_weights[-1]))]

    def rank_among(self, count: int) -> int:
        """Its place among so many ascending numbers, from 1 on."""
        return max((count * self._numerator + self._denominator - 1) // self._denominator, 1)

    def result_of(self, state: Points | SlidingPoints) -> float:
        return state.at_rank(self.rank_among(state.count))

    def is_approximate(self, state: Points | SlidingPoints) -> bool:
        """Only `result_of` settles whether the state is a sketch."""
        return state.is_sketched

    def finish(self, values: Column, weights: Column, _result: ColumnType) -> Column:
        """Return the percentile of each group, given its sorted numbers and how often each occurred.

        The result is the number at the rank ceil(count * share), counted from 1. The share is a fraction of integers,
        such as 99/100, because floats could round to the wrong rank.
        """
        groups = RankedGroups(values, weights)
        shares = pc.multiply(groups.counts, self._numerator)
        ranks = pc.divide(pc.add(shares, self._denominator - 1), self._denominator)
        return groups.at_ranks(pc.max_element_wise(ranks, 1))
