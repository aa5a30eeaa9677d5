"""The aggregates `p50`, `p99.9` and all other percentiles."""

import bisect
import itertools
import re
from decimal import Decimal

from common.query.arrow.lazy import Column, pa, pc
from common.query.functions.base import ListAggregate
from common.query.schema import ColumnType
from common.query.sketch import PERCENT


class Percentile(ListAggregate):
    """The lowest number that a share of all numbers does not exceed: the nearest rank, without interpolation."""

    name = "percentile"
    usage = "p50(x), p99.9(x)"
    summary = "the lowest number that this percentage of the numbers does not exceed"
    example = "| stats p50(took), p99.9(took)"
    foreign_names = ("median", "quantile", "percentile", "p999")
    may_sketch = True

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
        reached = list(itertools.accumulate(weights))
        rank = (reached[-1] * self._numerator + self._denominator - 1) // self._denominator
        return values[bisect.bisect_left(reached, rank)]

    def finish(self, values: Column, weights: Column, _result: ColumnType) -> Column:
        # The weights of all groups are counted through, so that one search finds the rank of each group.
        reached = pc.cumulative_sum(weights.flatten())
        ends = reached.take(pc.subtract(pc.cumulative_sum(pc.list_value_length(weights)), 1))
        starts = pa.concat_arrays([pa.array([0], pa.int64()), ends[:-1]])
        shares = pc.multiply(pc.subtract(ends, starts), self._numerator)
        ranks = pc.divide(pc.add(shares, self._denominator - 1), self._denominator)
        places = pc.search_sorted(reached, pc.add(starts, pc.max_element_wise(ranks, 1)))
        return values.flatten().take(places)
