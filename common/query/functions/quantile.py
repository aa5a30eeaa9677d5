"""The aggregate behind LogQL's `quantile_over_time`. It is like a percentile, but interpolates between two numbers."""

import math

from common.query.arrow.lazy_imports import Column, pa, pc
from common.query.functions.base import ListAggregate
from common.query.functions.percentile import Points, RankedGroups, SlidingPoints
from common.query.pipelines.column_types import ColumnType, Precision


class Quantile(ListAggregate):
    """The number at a share of the way from the first rank to the last. Between two ranks, it is a weighted mean.

    Its parameter is the share, from 0 to 1; the default, 0.5, is the median.
    """

    name = "quantile"
    precision = Precision.ROUNDED
    may_sketch = True
    accumulator = Points
    sliding_accumulator = SlidingPoints

    def __init__(self, parameter: str = "") -> None:
        self._share = float(parameter or "0.5")
        if not 0 <= self._share <= 1:
            raise ValueError("a quantile needs a share from 0 to 1")

    def result_of(self, state: Points | SlidingPoints) -> float:
        """Return the quantile of one state, by linear interpolation between the two nearest ranks."""
        place = self._share * (state.count - 1)
        below = math.floor(place)
        fraction = place - below
        lower = state.at_rank(below + 1)
        if not fraction:
            return lower
        return lower * (1 - fraction) + state.at_rank(below + 2) * fraction

    def is_approximate(self, state: Points | SlidingPoints) -> bool:
        """Only `result_of` settles whether the state is a sketch."""
        return state.is_sketched

    def finish(self, values: Column, weights: Column, _result: ColumnType) -> Column:
        """Return the quantile of each group, by linear interpolation between the two nearest ranks.

        `values` and `weights` have, for each group, its numbers and how often each occurred. The median of 4 numbers
        lies at place 0.5 * 3 = 1.5, counted from 0, which is halfway between the ranks 2 and 3, counted from 1.
        """
        groups = RankedGroups(values, weights)
        places = pc.multiply(pc.subtract(groups.counts, 1).cast(pa.float64()), self._share)
        below = pc.floor(places)
        fractions = pc.subtract(places, below)
        ranks = pc.add(below.cast(pa.int64()), 1)
        lower = groups.at_ranks(ranks)
        upper = groups.at_ranks(pc.min_element_wise(pc.add(ranks, 1), groups.counts))
        return pc.add(pc.multiply(lower, pc.subtract(1.0, fractions)), pc.multiply(upper, fractions))
