"""The aggregate `stddev`.

Sums of squares lose all digits if the numbers are large and close together. So a state has the squared distances from
its own mean, and states are merged by the formula of Chan, Golub and LeVeque. The mean is kept as its distance from
one of the numbers, the `origin`, because a large mean would itself be rounded.
"""

from common.query.arrow.lazy import Column, pa, pc
from common.query.functions.base import CUSTOM, Finishing, Groups, State, StateAggregate

DIGITS = 14  # significant ones of the result; further ones would depend on the order in which states are merged


class StandardDeviation(StateAggregate):
    """The standard deviation of a whole population."""

    name = "stddev"
    usage = "stddev(x)"
    summary = "the standard deviation of the numbers, as a population: 0 for a single one"
    example = "| stats mean(took), stddev(took) by host"
    foreign_names = ("stdev", "std", "stddev_pop")
    merges = dict.fromkeys(("count", "origin", "mean", "squares"), CUSTOM)

    def add(self, values: Column) -> State:
        zeros = pc.subtract(values, values)
        return {"count": pc.add(zeros, 1.0), "origin": values, "mean": zeros, "squares": zeros}

    def merge(self, states: State, groups: Groups) -> State:
        count = groups.sum(states["count"])
        origin = groups.min(states["origin"])
        means = pc.add(pc.subtract(states["origin"], groups.spread(origin)), states["mean"])
        mean = pc.divide(groups.sum(pc.multiply(means, states["count"])), count)
        distances = pc.subtract(means, groups.spread(mean))
        between = pc.multiply(pc.multiply(distances, distances), states["count"])
        squares = groups.sum(pc.add(states["squares"], between))
        return {"count": count, "origin": origin, "mean": mean, "squares": squares}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        deviations = pc.sqrt(pc.divide(state["squares"], state["count"])).to_pylist()
        return pa.array([number and float(f"{number:.{DIGITS}g}") for number in deviations], pa.float64())
