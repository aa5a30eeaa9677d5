"""The arithmetic operators of formulas: `+`, `-`, `*`, `/` and `%`. Their precedence is defined by the parser."""

import math
from collections.abc import Sequence

from common.query.arrow.lazy_imports import Column, columns, pc
from common.query.functions.base import Input, ScalarFunction
from common.query.pipelines.column_types import Precision


class _Operator(ScalarFunction):
    inputs = (Input.NUMBER, Input.NUMBER)

    def precision_of(self, operands: Sequence[Precision]) -> Precision:
        return max(Precision.FLOAT, *operands)


class Plus(_Operator):
    """Adds."""

    name = "+"
    keeps_unit = True

    def of_cells(self, left: float, right: float) -> float:
        return left + right

    def of_columns(self, left: Column, right: Column) -> Column:
        return pc.add(left, right)


class Minus(_Operator):
    """Subtracts."""

    name = "-"
    keeps_unit = True

    def of_cells(self, left: float, right: float) -> float:
        return left - right

    def of_columns(self, left: Column, right: Column) -> Column:
        return pc.subtract(left, right)


class Times(_Operator):
    """Multiplies."""

    name = "*"

    def of_cells(self, left: float, right: float) -> float:
        return left * right

    def of_columns(self, left: Column, right: Column) -> Column:
        return pc.multiply(left, right)


class Divide(_Operator):
    """Divides. A division by zero has no result."""

    name = "/"

    def precision_of(self, _operands: Sequence[Precision]) -> Precision:
        return Precision.ROUNDED

    def of_cells(self, left: float, right: float) -> float:
        return left / right

    def of_columns(self, left: Column, right: Column) -> Column:
        return pc.divide(left, _without_zeros(right))


class Remainder(_Operator):
    """The remainder of a division. It has the sign of the first operand."""

    name = "%"

    def of_cells(self, left: float, right: float) -> float:
        return math.fmod(left, right)

    def of_columns(self, left: Column, right: Column) -> Column:
        return pc.remainder(left, _without_zeros(right))


def _without_zeros(divisors: Column) -> Column:
    """Arrow would raise an error for the whole column."""
    return columns.only(divisors, pc.not_equal(divisors, 0.0))
