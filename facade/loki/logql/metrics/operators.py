"""Applies LogQL's binary operators, such as `/`, `>` and `unless`, to the series of a metric query.

A *vector* maps the labels of each series to its value at one point in time. Series of two vectors are *partners* if
they agree on the labels that `on` or `ignoring` selects, as in PromQL.
"""

import functools
import math
import operator
from collections.abc import Callable, Iterator

from common.errors import RequestError
from common.query.loki.logql_syntax_tree import COMPARISONS
from facade.loki.logql.metric_syntax_tree import BinaryOperation
from facade.loki.logql.metrics.vector_aggregations import (
    Labels,
    PacedLoop,
    Vector,
    group_of,
    text_of,
    without_copy_number,
)


class Combiner:
    """Applies an operator, such as `/ on (host)`, to the operands of one point after another."""

    def __init__(self, query: BinaryOperation, paced: PacedLoop) -> None:
        self._operator = query.operator
        self._matching = query.matching
        self._paced = paced
        # A comparison without `bool` keeps the series for which it holds, with their own values.
        self._is_filter = query.operator in COMPARISONS and not query.is_bool
        self._key_of = functools.cache(functools.partial(group_of, query.matching.key))

    def with_number(self, vector: Vector, number: float, *, is_left: bool) -> Vector:
        """Apply the operator to a vector and a scalar. `is_left` means that the scalar is the left operand."""
        results = Vector()
        for labels, value in self._paced(vector.items()):
            result = of_numbers(self._operator, number, value) if is_left else of_numbers(self._operator, value, number)
            if not self._is_filter:
                results[labels] = result
            elif result:
                results[labels] = value
        return results

    def of_vectors(self, left: Vector, right: Vector) -> Vector:
        """Apply the operator to two vectors. Raises RequestError if their series cannot be matched unambiguously.

        A vector has the value of each series, by its labels. A series' *partner* is the one in the other vector that
        agrees with it on the labels that `on` or `ignoring` selects.
        """
        match self._operator:
            case "or":
                return left | self._selected(right, left, with_partner=False)
            case "and":
                return self._selected(left, right, with_partner=True)
            case "unless":
                return self._selected(left, right, with_partner=False)
        results = Vector()
        for labels, left_value, right_value in self._pairs(left, right):
            result = of_numbers(self._operator, left_value, right_value)

            # A comparison without `bool` is a filter: it keeps the left value if it holds, and else drops the series.
            if not self._is_filter:
                results[labels] = result
            elif result:
                results[labels] = left_value
        return results

    def _selected(self, vector: Vector, other: Vector, *, with_partner: bool) -> Vector:
        """The series of `vector` that match a series of `other`, or those that match none."""
        keys = set(map(self._key_of, self._paced(other)))
        items = self._paced(vector.items())
        return {labels: value for labels, value in items if (self._key_of(labels) in keys) == with_partner}

    def _pairs(self, left: Vector, right: Vector) -> Iterator[tuple[Labels, float, float]]:
        """Match the series of two vectors, and yield (labels of the result, left value, right value) for each match."""
        # Several series of the `many` side may share one partner on the `single` side. The left side is the many,
        # unless the query says `group_right`.
        is_swapped = self._matching.many == "right"
        if is_swapped:
            many, single = right, left
            partners = self._by_key(single, "left")
        else:
            many, single = left, right
            partners = self._by_key(single, "right")

        # `partners` maps the labels on which series are matched to the one series of that side that has them.
        seen_results = set[Labels]()
        for labels, value in self._paced(many.items()):
            key = self._key_of(labels)
            if key not in partners:
                continue
            partner = partners[key]

            # A one-to-one result has only the matched labels. With `group_left` or `group_right`, it has the series'
            # own.
            result_labels = self._joined(labels, partner) if self._matching.many else key
            if result_labels in seen_results:
                raise RequestError(f"multiple matches for labels {text_of(result_labels)}: {self._violated_rule()}")
            seen_results.add(result_labels)
            if is_swapped:
                yield result_labels, single[partner], value
            else:
                yield result_labels, value, single[partner]

    def _by_key(self, vector: Vector, side: str) -> dict[Labels, Labels]:
        """Index the series of the "one" side by their join key; raises RequestError if a key repeats."""
        series = dict[Labels, Labels]()
        for labels in self._paced(vector):
            key = self._key_of(labels)
            if key in series:
                raise RequestError(
                    f"many-to-many matching is not allowed: the {side} side of {self._operator} has several series "
                    f"for {text_of(key)}; aggregate that side, as in sum by (host) (…)"
                )
            series[key] = labels
        return series

    def _joined(self, labels: Labels, partner: Labels) -> Labels:
        """The labels of a series, with those that `group_left` or `group_right` takes from its partner."""
        included = self._matching.included
        # A label is a pair of a name and a value. The pairs are reused, because this runs for each series and point.
        kept = {label for label in without_copy_number(labels) if label[0] not in included}
        return frozenset(kept.union(label for label in partner if label[0] in included))

    def _violated_rule(self) -> str:
        """The explanation for an error about multiple matches."""
        if self._matching.many:
            return f"the results of group_{self._matching.many} must differ in a label"
        return "many-to-one matching must be explicit, as in / on (host) group_left"


def of_numbers(symbol: str, left: float, right: float) -> float:
    """The result of an operator for two numbers. A comparison gives 0 or 1."""
    return float(_OPERATORS[symbol](left, right))


def _power(base: float, exponent: float) -> float:
    """Raise `base` to `exponent`, giving NaN or an infinity as in IEEE 754 where Python would raise an error."""
    try:
        return math.pow(base, exponent)
    except (OverflowError, ValueError):
        # A negative base has no real power for a fractional exponent. Otherwise the result has overflowed, or 0 has a
        # negative exponent; only an odd exponent keeps the sign.
        if base < 0 and exponent % 1:
            return math.nan
        return math.copysign(math.inf, base) if exponent % 2 == 1 else math.inf


_OPERATORS: dict[str, Callable[[float, float], float]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": lambda left, right: left / right if right else math.nan,  # as in Loki; Prometheus gives an infinity
    "%": lambda left, right: math.fmod(left, right) if right and math.isfinite(left) else math.nan,
    "^": _power,
    **COMPARISONS,
}
