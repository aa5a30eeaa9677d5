"""The operators of LogQL on vectors. A vector has the value of each series at one point in time."""

import functools
import itertools
import math
import operator
from collections import defaultdict
from collections.abc import Callable, Iterable
from typing import Protocol, TypeVar

from common.query import functions
from common.query.caveats import Caveats
from common.query.functions.base import AggregateFunction
from facade.logql.syntax import BinaryOperation, LabelGrouping, VectorAggregation

INNER_SERIES = 100_000  # limit on the series of a range function

T = TypeVar("T")
Labels = frozenset[tuple[str, str]]  # the names and values that identify a series; unlike a tuple, it caches its hash
Vector = dict[Labels, float]

NO_LABELS = Labels()


class PacedLoop(Protocol):
    """Yields the items of a long loop, and lets other requests run in between."""

    def __call__(self, items: Iterable[T], /) -> Iterable[T]: ...


class Aggregator:
    """Applies an aggregation, such as `sum by (host)`, to one vector after another."""

    def __init__(self, query: VectorAggregation, paced: PacedLoop, caveats: Caveats) -> None:
        self._caveats = caveats
        self._function, self._k, self._grouping, self._paced = query.function, query.k, query.grouping, paced
        self._group_of = functools.cache(functools.partial(_group_of, query.grouping or LabelGrouping(())))

    def apply(self, vector: Vector) -> Vector:
        groups = self._groups(vector)
        if self._function in _AGGREGATES:
            aggregate = functions.aggregates()[_AGGREGATES[self._function]]()
            return {group: self._result(aggregate, members) for group, members in self._paced(groups.items())}
        return {labels: vector[labels] for members in self._paced(groups.values()) for labels in self._ranked(members)}

    def _result(self, aggregate: AggregateFunction, members: Vector) -> float:
        state = aggregate.accumulator()
        for value in self._paced(members.values()):
            state.add(value)
        if aggregate.is_approximate(state):
            self._caveats.approximate.add(self._function)
        return float(aggregate.result_of(state))

    def _groups(self, vector: Vector) -> dict[Labels, Vector]:
        if vector and not self._grouping:
            return {NO_LABELS: vector}
        groups = defaultdict[Labels, Vector](dict)
        for labels, value in self._paced(vector.items()):
            groups[self._group_of(labels)][labels] = value
        return groups

    def _ranked(self, members: Vector) -> list[Labels]:
        """The first k series, or all of them. NaN is last in both directions."""
        is_descending = self._function in ("topk", "sort_desc")
        unordered = dict.fromkeys(itertools.compress(members, map(math.isnan, members.values())))
        comparable = itertools.filterfalse(unordered.__contains__, members)
        return [*sorted(comparable, key=members.__getitem__, reverse=is_descending), *unordered][: self._k]


def of_numbers(query: BinaryOperation, left: float, right: float) -> float:
    """The result of an operator for two numbers. A comparison gives 0 or 1."""
    return float(_OPERATORS[query.operator](left, right))


def with_number(query: BinaryOperation, vector: Vector, number: float, paced: PacedLoop, *, is_left: bool) -> Vector:
    """The result of an operator for a vector, and for a number that `is_left` of it or right of it."""
    numbers = dict.fromkeys(vector, number)
    left, right = (numbers, vector) if is_left else (vector, numbers)
    return _pairwise(query, left, right, vector, paced)


def of_vectors(query: BinaryOperation, left: Vector, right: Vector, paced: PacedLoop) -> Vector:
    """The result of an operator for two vectors. Series match if all their labels are equal."""
    match query.operator:
        case "or":
            return left | {labels: value for labels, value in paced(right.items()) if labels not in left}
        case "and":
            return {labels: value for labels, value in paced(left.items()) if labels in right}
        case "unless":
            return {labels: value for labels, value in paced(left.items()) if labels not in right}
    return _pairwise(query, left, right, left, paced)


def _pairwise(query: BinaryOperation, left: Vector, right: Vector, filtered: Vector, paced: PacedLoop) -> Vector:
    """A comparison without `bool` keeps values of `filtered`; other operators compute new ones."""
    compute, matched = _OPERATORS[query.operator], filter(right.__contains__, paced(left))
    if query.operator in _COMPARISONS and not query.is_bool:
        return {labels: filtered[labels] for labels in matched if compute(left[labels], right[labels])}
    return {labels: float(compute(left[labels], right[labels])) for labels in matched}


def _group_of(grouping: LabelGrouping, labels: Labels) -> Labels:
    return frozenset(label for label in labels if (label[0] in grouping.labels) != grouping.without)


def _power(base: float, exponent: float) -> float:
    """As in IEEE 754, where Python would raise an error."""
    try:
        return math.pow(base, exponent)
    except (OverflowError, ValueError):
        if base < 0 and exponent % 1:
            return math.nan
        return math.copysign(math.inf, base) if exponent % 2 == 1 else math.inf


# The aggregate that each of LogQL's aggregations computes. The others rank series.
_AGGREGATES = {"sum": "sum", "count": "count", "avg": "mean", "min": "min", "max": "max"}
_COMPARISONS = {
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_OPERATORS: dict[str, Callable[[float, float], float]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": lambda left, right: left / right if right else math.nan,  # as in Loki; Prometheus gives an infinity
    "%": lambda left, right: math.fmod(left, right) if right and math.isfinite(left) else math.nan,
    "^": _power,
    **_COMPARISONS,
}
