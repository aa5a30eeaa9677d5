"""Computes the statistics of a numeric field for /v1/counts: count, sum, mean, min, max and percentiles.

It uses the accumulators of the same aggregates as `| stats`, so counts and tables agree.
"""

import functools
from collections.abc import Sequence
from typing import Self

from common.query import functions
from common.query.functions.base import Accumulator, AggregateFunction, is_huge
from common.query.functions.min import Lowest
from common.query.functions.percentile import Percentile, Points
from common.query.functions.sum import ExactSum

USUAL = ("count", "sum", "mean", "min", "max")  # the statistics that every response has


class Distribution:
    """The numbers of a field in one group.

    Attributes:
        total, lowest, points: their accumulators. The points always include the highest number.
    """

    def __init__(self) -> None:
        self.total = ExactSum()
        self.lowest = Lowest()
        self.points = Points()

    def add(self, total: float, lowest: float, points: Sequence[float], weights: Sequence[int]) -> None:
        """Add a batch of numbers, given as their sum, their minimum, and their distinct values with weights.

        A sum of up to 15 digits stands for exactly one decimal, so passing it as a float causes no error.
        """
        earlier = self.points.count
        self.points.add_all(points, weights)
        self.total.add(total, self.points.count - earlier)
        self.lowest.add(lowest, self.points.count - earlier)

    def merge(self, other: Self) -> None:
        self.total.merge(other.total)
        self.lowest.merge(other.lowest)
        self.points.merge(other.points)

    def thin(self, percents: Sequence[str]) -> None:
        """Keep only the points that some percentiles need. No numbers may be added afterwards."""
        if len(self.points.numbers) > len(percents):
            self.points.thin(map(_percentile, percents))

    def statistic(self, name: str) -> float:
        """One of USUAL, or a percentile such as `p99`."""
        function = _function_named(name)
        return function.result_of(self._state_for(function))

    def statistics(self, percents: Sequence[str]) -> dict[str, float]:
        """The USUAL statistics, and some percentiles."""
        return {name: self.statistic(name) for name in names_of(tuple(percents))}

    def approximate(self, percents: Sequence[str]) -> list[str]:
        """Return the names of the `statistics` that may not be exact, by the same rules as in a table."""
        names = names_of(tuple(percents))

        # If the lowest or the highest number is too large for a float to be exact, only the count is certain.
        if is_huge(self.lowest.number) or is_huge(self.points.at_rank(self.points.count)):
            return [name for name in names if _function_named(name).reads_numbers]
        # The usual case: the numbers were not reduced to buckets, and their sum was not rounded.
        if not (self.is_sketched or self.is_rounded):
            return []
        return [name for name in names if self._is_approximate(_function_named(name))]

    @property
    def is_sketched(self) -> bool:
        return self.points.is_sketched

    @property
    def is_rounded(self) -> bool:
        """True if the sum may not be exact."""
        return _function_named("sum").is_approximate(self.total)

    def _is_approximate(self, function: AggregateFunction) -> bool:
        if isinstance(function, Percentile):
            return self.is_sketched
        return function.is_approximate(self._state_for(function))

    def _state_for(self, function: AggregateFunction) -> Accumulator:
        """Return the accumulator from which an aggregate computes its result, building one for `count` and `max`."""
        accumulator_class = function.accumulator
        if accumulator_class is Points:
            return self.points
        if accumulator_class is ExactSum:
            return self.total
        if accumulator_class is Lowest:
            return self.lowest
        state = accumulator_class()  # the highest point is all that a count or a maximum needs
        state.add(self.points.at_rank(self.points.count), self.points.count)
        return state


@functools.lru_cache(maxsize=256)
def names_of(percents: tuple[str, ...]) -> tuple[str, ...]:
    """The names of the statistics of a response, without duplicates."""
    return tuple(dict.fromkeys([*USUAL, *(f"p{percent}" for percent in percents)]))


@functools.lru_cache(maxsize=256)
def _function_named(name: str) -> AggregateFunction:
    """Return the aggregate for a name such as `mean` or `p99`. Raises ValueError if there is none."""
    for function in functions.aggregates().values():
        parameter = function.parameter_in(name)
        if parameter is not None:
            return function(parameter)
    raise ValueError(f"there is no aggregate {name}")


_percentile = functools.lru_cache(maxsize=256)(Percentile)
