"""Applies LogQL's aggregations, such as `sum by (host)` and `topk`, to a *vector*.

A vector maps the labels of each series to its value at one point in time.
"""

import functools
import itertools
import json
import math
from collections import defaultdict
from collections.abc import Iterable
from typing import Protocol, TypeVar

from common.query import functions
from common.query.functions.base import AggregateFunction
from common.query.hints.result_warnings import Caveats
from facade.loki.logql.metric_syntax_tree import LabelGrouping, VectorAggregation

INNER_SERIES = 100_000  # A range function has at most this many series.

T = TypeVar("T")
Labels = frozenset[tuple[str, str]]  # the names and values that identify a series; unlike a tuple, it caches its hash
Vector = dict[Labels, float]

NO_LABELS = Labels()
# `label_replace` may give several series the same labels, which an aggregation then joins. Until then, all but the
# first have a number under this name, which no query can spell.
COPY_NUMBER = "\0copy"


class PacedLoop(Protocol):
    """Yields the items of a long loop, and lets other requests run in between."""

    def __call__(self, items: Iterable[T], /) -> Iterable[T]: ...


class Aggregator:
    """Applies an aggregation, such as `sum by (host)`, to one vector after another."""

    def __init__(self, query: VectorAggregation, paced: PacedLoop, caveats: Caveats) -> None:
        self._caveats = caveats
        self._function = query.function
        self._k = query.k
        self._grouping = query.grouping
        self._paced = paced
        self._group_of = functools.cache(functools.partial(group_of, query.grouping or LabelGrouping(())))

    def apply(self, vector: Vector) -> Vector:
        """Return one series for each group, or for `topk`, `bottomk` and sorting, the chosen series in their order."""
        groups = self._groups(vector)
        if self._function in _AGGREGATES:
            aggregate = functions.aggregates()[_AGGREGATES[self._function]]()
            return {group: self._result(aggregate, members) for group, members in self._paced(groups.items())}

        # A ranking keeps the series themselves, with their labels: the best k of each group, or all of them sorted.
        return {labels: vector[labels] for members in self._paced(groups.values()) for labels in self._ranked(members)}

    def _result(self, aggregate: AggregateFunction, members: Vector) -> float:
        """Aggregate the values of one group's series, and add a caveat if the result is approximate."""
        state = aggregate.accumulator()
        for value in self._paced(members.values()):
            state.add(value)
        if aggregate.is_approximate(state):
            self._caveats.approximate.add(self._function)
        return float(aggregate.result_of(state))

    def _groups(self, vector: Vector) -> dict[Labels, Vector]:
        """Split a vector into groups by the labels of `by` or `without`. With neither, all series form one group."""
        if vector and not self._grouping:
            return {NO_LABELS: vector}
        groups = defaultdict[Labels, Vector](dict)
        for labels, value in self._paced(vector.items()):
            groups[self._group_of(labels)][labels] = value
        return groups

    def _ranked(self, members: Vector) -> list[Labels]:
        """Sort a group's series by value, and return the first k, or all for `sort`. NaN is last in both directions."""
        is_descending = self._function in ("topk", "sort_desc")
        # NaN cannot be sorted, so those series are set aside. This runs for each series at each point, hence itertools.
        with_nan = dict.fromkeys(itertools.compress(members, map(math.isnan, members.values())))
        comparable = itertools.filterfalse(with_nan.__contains__, members)
        ranked = sorted(comparable, key=members.__getitem__, reverse=is_descending)
        return [*ranked, *with_nan][: self._k]


def group_of(grouping: LabelGrouping, labels: Labels) -> Labels:
    """The group key of a series: the labels that remain after `by` or `without`."""
    visible = without_copy_number(labels)
    if grouping.without:  # as in Loki, it also removes the labels without a value
        return frozenset((name, value) for name, value in visible if value and name not in grouping.labels)
    return frozenset((name, value) for name, value in visible if name in grouping.labels)


def without_copy_number(labels: Labels) -> Labels:
    """The labels of a series as its user sees them."""
    copy_numbers = [(name, value) for name, value in labels if name == COPY_NUMBER]
    return labels.difference(copy_numbers) if copy_numbers else labels


def text_of(labels: Labels) -> str:
    """Format labels for an error message, truncating long ones."""
    pairs = (f"{name}={json.dumps(value[:100], ensure_ascii=False)}" for name, value in sorted(labels))
    return "{" + ", ".join(pairs)[:500] + "}"


# The aggregate that each of LogQL's aggregations computes. The others rank series.
_AGGREGATES = {
    "sum": "sum",
    "count": "count",
    "avg": "mean",
    "min": "min",
    "max": "max",
    "stddev": "stddev",
    "stdvar": "variance",
}
