"""The aggregate `stddev`, and the variance for LogQL.

Sums of squares lose all digits if the numbers are large and close together. So a state has the squared distances from
its own mean, and states are merged by the formula of Chan, Golub and LeVeque. The mean is kept as its distance from
one of the numbers, the `origin`, because a large mean would itself be rounded.
"""

import math
from typing import Self

from common.query.arrow.lazy_imports import Column, pa, pc
from common.query.functions.base import CUSTOM, Accumulator, Finishing, Groups, State, StateAggregate
from common.query.pipelines.column_types import Precision

DIGITS = 14  # significant ones of the result; further ones would depend on the order in which states are merged


class Spread(Accumulator):
    """The state of a variance in plain Python: a count, an origin, the mean relative to it, and squared distances."""

    origin = mean = squares = 0.0

    def add(self, number: float, count: int = 1) -> None:
        self._merge_state(count, number, 0.0, 0.0)

    def merge(self, other: Self) -> None:
        if other.count:
            self._merge_state(other.count, other.origin, other.mean, other.squares)

    def _merge_state(self, count: int, origin: float, mean: float, squares: float) -> None:
        """Merge the state of `count` further numbers into this one, by the formula of Chan, Golub and LeVeque.

        `origin` is one of those numbers, and `mean` is their mean relative to it, which avoids rounding a large mean.
        `squares` is the sum of their squared distances from the mean.
        """
        if not self.count:
            self.count, self.origin, self.mean, self.squares = count, origin, mean, squares
            return

        mean_difference = (origin - self.origin) + (mean - self.mean)
        added_share = count / (self.count + count)
        self.squares += squares + mean_difference * mean_difference * self.count * added_share
        self.mean += mean_difference * added_share
        self.count += count


class Variance(StateAggregate):
    """The variance of a whole population."""

    name = "variance"
    precision = Precision.ROUNDED
    merges = dict.fromkeys(("count", "origin", "mean", "squares"), CUSTOM)
    accumulator = Spread
    takes_partials = False

    def add(self, values: Column) -> State:
        zeros = pc.subtract(values, values)
        return {"count": pc.add(zeros, 1.0), "origin": values, "mean": zeros, "squares": zeros}

    def merge(self, states: State, groups: Groups) -> State:
        """Merge the partial states of each group into one.

        A state has a `count`, an `origin` (one of its numbers), its `mean` relative to that origin, which avoids
        rounding a large mean, and `squares`, the sum of the squared distances from the mean. A group's squares are
        those within its states, plus those between each state's mean and the group's mean.
        """
        count = groups.sum(states["count"])
        origin = groups.min(states["origin"])

        # `groups.spread` copies a group's value to each of its states.
        means = pc.add(pc.subtract(states["origin"], groups.spread(origin)), states["mean"])
        mean = pc.divide(groups.sum(pc.multiply(means, states["count"])), count)
        distances = pc.subtract(means, groups.spread(mean))
        between = pc.multiply(pc.multiply(distances, distances), states["count"])
        squares = groups.sum(pc.add(states["squares"], between))
        return {"count": count, "origin": origin, "mean": mean, "squares": squares}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        variances = pc.divide(state["squares"], state["count"]).to_pylist()
        return pa.array([variance and self._of_variance(variance) for variance in variances], pa.float64())

    def result_of(self, state: Spread) -> float:
        return self._of_variance(state.squares / state.count)

    def _of_variance(self, variance: float) -> float:
        return _rounded(variance)


class StandardDeviation(Variance):
    """The standard deviation of a whole population."""

    name = "stddev"
    usage = "stddev(x)"
    summary = "the standard deviation of the numbers, as a population: 0 for a single one"
    example = "| stats mean(took), stddev(took) by host"
    foreign_names = ("stdev", "std", "stddev_pop")

    def _of_variance(self, variance: float) -> float:
        return _rounded(math.sqrt(variance))


def _rounded(number: float) -> float:
    return float(f"{number:.{DIGITS}g}")
