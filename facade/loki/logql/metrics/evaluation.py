"""Evaluates a LogQL metric query, such as `sum by (host) (rate({app="web"}[5m]))`, and returns its series.

The query is evaluated for one point in time after another. Each subexpression yields a *vector* per point: the value of
each of its series, by their labels. So only the final result is in memory for all points at once.
"""

import itertools
import math
from collections import Counter, defaultdict
from collections.abc import Iterator
from decimal import Decimal
from typing import NamedTuple

from common.errors import QuerySizeError, RequestError
from common.query.hints.result_warnings import Caveats
from facade.loki.logql import metric_syntax_tree
from facade.loki.logql.metrics import vector_aggregations as vectors
from facade.loki.logql.metrics.operators import Combiner
from facade.loki.logql.metrics.range_functions import RangeFunction
from facade.loki.logql.metrics.relabelling import Relabeller
from facade.loki.logql.metrics.time_grid import Grid
from facade.loki.logql.metrics.vector_aggregations import NO_LABELS, Labels, Vector
from facade.loki.logql.node_access import LogSource

SERIES = 500  # A result has at most this many series.
POINT_BYTES = 90  # The objects of one point of the result take this much memory.

_SORTS = ("sort", "sort_desc")
_RANKINGS = ("topk", "bottomk", *_SORTS)  # they keep the labels of their series


class Series(NamedTuple):
    """A series of the result, with the milliseconds since 1970 and the value of each point that it has."""

    labels: dict[str, str]
    points: list[tuple[int, float]]


def evaluate(query: metric_syntax_tree.MetricQuery, grid: Grid, source: LogSource) -> list[Series]:
    """Evaluate a metric query at each point of the grid, and return its series. `source` collects any caveats.

    The series are ordered by their labels, unless the query sorts a single instant. If exact quantiles need too much
    memory, the query is evaluated again with approximate ones.

    Raises:
        RequestError: the query exceeds a limit, or its series cannot be matched as it demands.
        UnavailableError: no node has answered, or the request must end.
    """
    try:
        return _series(query, _Evaluation(grid, source, sketches=False))
    except QuerySizeError:
        if not any(map(_is_quantile, _parts_of(query))):
            raise
    # As in a table, percentiles become approximate before a query is refused.
    source.memory.start_over()
    source.caveats = Caveats()
    return _series(query, _Evaluation(grid, source, sketches=True))


def _series(query: metric_syntax_tree.MetricQuery, evaluation: "_Evaluation") -> list[Series]:
    """Evaluate a metric query at each point in time, and return its series, each with its (time, value) points.

    The evaluation yields a *vector* for each point: the value of each series, by its labels. Raises RequestError if
    there are too many series, or several with the same labels.
    """
    grid = evaluation.grid
    source = evaluation.source
    points = defaultdict[Labels, list[tuple[int, float]]](list)
    for time_ms, vector in source.paced(zip(grid.times_ms, evaluation.vectors(query, set()), strict=True)):
        source.memory.add(POINT_BYTES * min(len(vector), SERIES))
        # One series beyond the limit is enough to refuse the query.
        for labels, value in itertools.islice(vector.items(), SERIES + 1):
            points[labels].append((time_ms, value))
        if len(points) > SERIES:
            advice = "add a filter, or name fewer labels, such as sum by (host) (…)"
            raise RequestError(f"the result has over {SERIES} series; {advice}")

    for labels in points:
        _refuse_duplicate(labels)

    # As a rule, the series are ordered by their labels. A query with `sort` keeps its own order if it has one point.
    is_sorted = len(grid.times_ms) == 1 and any(map(_is_sort, _parts_of(query)))
    ordered = points if is_sorted else sorted(points, key=sorted)
    return [Series(dict(sorted(labels)), points[labels]) for labels in ordered]


def _refuse_duplicate(labels: Labels) -> None:
    """Raise RequestError if a series of the final result has the same labels as another, because of `label_replace`.

    When `label_replace` makes the labels of two series equal, a hidden label with a *copy number* keeps them apart. An
    aggregation removes that label. So if `labels` still have it, the duplicates were never merged.
    """
    visible = vectors.without_copy_number(labels)
    if visible != labels:
        advice = "aggregate them, as in sum by (host) (label_replace(…))"
        raise RequestError(f"label_replace gives several series the labels {vectors.text_of(visible)}; {advice}")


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

    def vectors(self, query: metric_syntax_tree.MetricQuery, named: set[str]) -> Iterator[Vector]:
        """Return an iterator over the query's vector at each point.

        `named` are the labels that an enclosing expression refers to, as in `by (host)`. Its series must carry these,
        even if they are ordinary fields and not stream labels.
        """
        match query:
            case metric_syntax_tree.Scalar(value) | metric_syntax_tree.Vector(value):
                return itertools.repeat({NO_LABELS: value}, len(self.grid.times_ms))
            case metric_syntax_tree.RangeAggregation("absent_over_time"):
                return self._absent(query)
            case metric_syntax_tree.RangeAggregation():
                function = RangeFunction(query, self.grid, self.source, sketches=self.sketches)
                return function.vectors(named, query.grouping)
            case metric_syntax_tree.VectorAggregation():
                return self._aggregated(query, named)
            case metric_syntax_tree.LabelReplacement():
                return map(Relabeller(query, self.source).apply, self.vectors(query.operand, named | {query.source}))
            case metric_syntax_tree.BinaryOperation():
                return self._combined(query, named)

    def _absent(self, query: metric_syntax_tree.RangeAggregation) -> Iterator[Vector]:
        """`absent_over_time`: 1 at each point whose window has no line, and no series at the others.

        The series has the labels to which the selector gives exactly one value.
        """
        selector = query.log.selector
        mentions = Counter(matcher.label for matcher in selector)
        labels = frozenset(
            (matcher.label, matcher.value)
            for matcher in selector
            if matcher.operator == "=" and matcher.value and mentions[matcher.label] == 1
        )

        # Group by no labels, so that each vector has one series if its window has any line, and is otherwise empty.
        function = RangeFunction(query, self.grid, self.source)
        ungrouped = function.vectors(set(), metric_syntax_tree.LabelGrouping(()))
        return ({} if vector else {labels: 1.0} for vector in ungrouped)

    def _aggregated(self, query: metric_syntax_tree.VectorAggregation, named: set[str]) -> Iterator[Vector]:
        """Evaluate an aggregation such as `sum by (host)`: on the nodes if possible, and otherwise in the facade.

        `named` are the labels that the enclosing expressions refer to, and that the series must therefore have.
        """
        grouping = query.grouping or metric_syntax_tree.LabelGrouping(())
        operand = query.operand
        # Some aggregations can be left to the nodes. `sum by (host) (count_over_time(...))` is just the count of lines
        # by host, for which they return far fewer rows.
        if (
            isinstance(operand, metric_syntax_tree.RangeAggregation)
            and not operand.grouping
            and operand.function != "absent_over_time"
        ):
            function = RangeFunction(operand, self.grid, self.source, sketches=self.sketches)
            if function.absorbs(query.function):
                return function.vectors(named, grouping)

        # Otherwise evaluate the operand, and aggregate here. A ranking such as `topk` returns the operand's series
        # themselves, so they need the labels of the enclosing expressions too.
        operand_labels = _grouped(named, grouping)
        if query.function in _RANKINGS:
            operand_labels = operand_labels | named
        aggregator = vectors.Aggregator(query, self.source.paced, self.source.caveats)
        return map(aggregator.apply, self.vectors(operand, operand_labels))

    def _combined(self, query: metric_syntax_tree.BinaryOperation, named: set[str]) -> Iterator[Vector]:
        """Evaluate both operands of a binary operation, and apply its operator at each point."""
        combiner = Combiner(query, self.source.paced)
        left = query.left
        right = query.right
        if isinstance(left, metric_syntax_tree.Scalar):
            return (combiner.with_number(vector, left.value, is_left=True) for vector in self.vectors(right, named))
        if isinstance(right, metric_syntax_tree.Scalar):
            return (combiner.with_number(vector, right.value, is_left=False) for vector in self.vectors(left, named))
        # A series carries an ordinary field only if the query names it. So add the labels in `group_left (...)` or
        # `group_right (...)`, which are `included`, and those in `on (...)`. `without` means `ignoring (...)`.
        named = named.union(query.matching.included)
        if not query.matching.key.without:
            named.update(query.matching.key.labels)
        return map(combiner.of_vectors, self.vectors(left, named), self.vectors(right, named))


def _grouped(labels: set[str], grouping: metric_syntax_tree.LabelGrouping | None) -> set[str]:
    """The labels of series after a grouping."""
    if grouping is None:
        return labels
    if grouping.without:
        return labels.difference(grouping.labels)
    return set(grouping.labels)


def _parts_of(query: metric_syntax_tree.MetricQuery) -> Iterator[metric_syntax_tree.MetricQuery]:
    """Yield a query and all its subexpressions, recursively."""
    yield query
    if isinstance(query, metric_syntax_tree.BinaryOperation):
        yield from _parts_of(query.left)
        yield from _parts_of(query.right)
    elif isinstance(query, metric_syntax_tree.VectorAggregation | metric_syntax_tree.LabelReplacement):
        yield from _parts_of(query.operand)


def _is_quantile(query: metric_syntax_tree.MetricQuery) -> bool:
    return isinstance(query, metric_syntax_tree.RangeAggregation) and query.quantile is not None


def _is_sort(query: metric_syntax_tree.MetricQuery) -> bool:
    return isinstance(query, metric_syntax_tree.VectorAggregation) and query.function in _SORTS
