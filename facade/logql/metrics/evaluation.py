"""Evaluates a metric query point by point, so that only its result is in memory for all points at once."""

import itertools
import math
from collections import defaultdict
from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

from common.errors import QuerySizeError, RequestError
from common.query.caveats import Caveats
from facade.logql import syntax
from facade.logql.metrics import vectors
from facade.logql.metrics.grid import Grid
from facade.logql.metrics.ranges import RangeFunction
from facade.logql.metrics.vectors import NO_LABELS, Labels, Vector
from facade.logql.source import LogSource

SERIES = 500  # limit on the series of a result
POINT_BYTES = 90  # the objects of a point of the result

_RANKINGS = ("topk", "bottomk", "sort", "sort_desc")  # they keep the labels of their series


class Series(NamedTuple):
    """A series of the result, with the milliseconds since 1970 and the value of each point that it has."""

    labels: dict[str, str]
    points: list[tuple[int, float]]


def evaluate(query: syntax.MetricQuery, grid: Grid, source: LogSource) -> list[Series]:
    """The series of a query, in the order of their labels unless the query ranks them. `source` gets the caveats.

    Raises:
        RequestError: the query exceeds a limit.
        UnavailableError: no node has answered, or the request must end.
    """
    try:
        return _series(query, _Evaluation(grid, source, sketches=False))
    except QuerySizeError:
        if not _has_quantile(query):
            raise
    # As in a table, percentiles become approximate before a query is refused.
    source.memory.start_over()
    source.caveats = Caveats()
    return _series(query, _Evaluation(grid, source, sketches=True))


def _series(query: syntax.MetricQuery, evaluation: "_Evaluation") -> list[Series]:
    grid, source, _ = evaluation
    points = defaultdict[Labels, list[tuple[int, float]]](list)
    for time_ms, vector in source.paced(zip(grid.times_ms, evaluation.vectors(query, set()), strict=True)):
        source.memory.add(POINT_BYTES * min(len(vector), SERIES))
        for labels, value in itertools.islice(vector.items(), SERIES + 1):
            points[labels].append((time_ms, value))
        if len(points) > SERIES:
            advice = "add a filter, or name fewer labels, such as sum by (host) (…)"
            raise RequestError(f"the result has over {SERIES} series; {advice}")
    ordered = points if _is_ranked(query) else sorted(points, key=sorted)
    return [Series(dict(sorted(labels)), points[labels]) for labels in ordered]


def sample_text(value: float) -> str:
    """A value as Loki's API spells it, without an exponent."""
    if math.isnan(value):
        return "NaN"
    if math.isinf(value):
        return "+Inf" if value > 0 else "-Inf"
    text = repr(value)
    return f"{Decimal(text):f}" if "e" in text else text.removesuffix(".0")


class _Evaluation(NamedTuple):
    grid: Grid
    source: LogSource
    sketches: bool

    def vectors(self, query: syntax.MetricQuery, named: set[str]) -> Iterator[Vector]:
        """The vector of each point. An enclosing `by` has `named` fields, which series then have as labels."""
        operand = self._operand(query, named)
        return operand if isinstance(operand, Iterator) else self._constant(operand)

    def _operand(self, query: syntax.MetricQuery, named: set[str]) -> Iterator[Vector] | float:
        match query:
            case syntax.Scalar(value):
                return value
            case syntax.Vector(value):
                return self._constant(value)
            case syntax.RangeAggregation():
                function = RangeFunction(query, self.grid, self.source, sketches=self.sketches)
                return function.vectors(_grouped(function.stream_labels() | named, query.grouping))
            case syntax.VectorAggregation():
                return self._aggregated(query, named)
            case syntax.BinaryOperation():
                return self._combined(query, named)

    def _constant(self, value: float) -> Iterator[Vector]:
        return itertools.repeat({NO_LABELS: value}, len(self.grid.times_ms))

    def _aggregated(self, query: syntax.VectorAggregation, named: set[str]) -> Iterator[Vector]:
        grouping, operand = query.grouping or syntax.LabelGrouping(()), query.operand
        if isinstance(operand, syntax.RangeAggregation) and not operand.grouping:
            function = RangeFunction(operand, self.grid, self.source, sketches=self.sketches)
            if function.absorbs(query.function):
                return function.vectors(_grouped(function.stream_labels() | named, grouping))
        named = _grouped(named, grouping) | (named if query.function in _RANKINGS else set())
        aggregator = vectors.Aggregator(query, self.source.paced, self.source.caveats)
        return map(aggregator.apply, self.vectors(operand, named))

    def _combined(self, query: syntax.BinaryOperation, named: set[str]) -> Iterator[Vector] | float:
        left, right, paced = self._operand(query.left, named), self._operand(query.right, named), self.source.paced
        if isinstance(left, Iterator):
            if isinstance(right, Iterator):
                return (vectors.of_vectors(query, *pair, paced) for pair in zip(left, right, strict=True))
            return (vectors.with_number(query, vector, right, paced, is_left=False) for vector in left)
        if isinstance(right, Iterator):
            return (vectors.with_number(query, vector, left, paced, is_left=True) for vector in right)
        return vectors.of_numbers(query, left, right)


def _grouped(labels: set[str], grouping: syntax.LabelGrouping | None) -> set[str]:
    """The labels of series after a grouping. Explore groups by both names of the level, and expects one of them."""
    if grouping is None:
        return labels
    if grouping.without:
        return labels.difference(grouping.labels)
    return set(grouping.labels) - ({"level"} if "detected_level" in grouping.labels else set())


def _has_quantile(query: syntax.MetricQuery) -> bool:
    if isinstance(query, syntax.BinaryOperation):
        return _has_quantile(query.left) or _has_quantile(query.right)
    if isinstance(query, syntax.VectorAggregation):
        return _has_quantile(query.operand)
    return isinstance(query, syntax.RangeAggregation) and query.quantile is not None


def _is_ranked(query: syntax.MetricQuery) -> bool:
    if isinstance(query, syntax.BinaryOperation):
        return _is_ranked(query.left) or _is_ranked(query.right)
    return isinstance(query, syntax.VectorAggregation) and query.function in _RANKINGS
