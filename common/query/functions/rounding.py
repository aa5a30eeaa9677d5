"""The functions `abs`, `floor`, `ceil` and `round`, and the internal rounding to the buckets of a sketch."""

import math
from collections.abc import Sequence

from common.query.arrow.lazy_imports import Column, pc
from common.query.functions.base import ScalarFunction
from common.query.grouping import percentile_sketch
from common.query.pipelines.column_types import Precision
from common.query.pipelines.expressions import Arithmetic, Constant, Formula
from common.query.syntax.stage_arguments import FunctionWithSyntax, StageParser


class Abs(ScalarFunction):
    """Removes the sign."""

    name = "abs"
    usage = "abs(x)"
    summary = "the number without its sign"
    example = "| math abs(took - 100) as deviation | stats max(deviation)"
    keeps_unit = True

    def of_cells(self, number: float) -> float:
        return abs(number)

    def of_columns(self, numbers: Column) -> Column:
        return pc.abs(numbers)


class _ToWholeNumber(ScalarFunction):
    def precision_of(self, _operands: Sequence[Precision]) -> Precision:
        return Precision.EXACT


class Floor(_ToWholeNumber):
    """Rounds down."""

    name = "floor"
    usage = "floor(x)"
    summary = "the number, rounded down"
    example = "| math floor(status / 100) as class | stats count() by class"
    keeps_unit = True

    def of_cells(self, number: float) -> float:
        return math.floor(number)

    def of_columns(self, numbers: Column) -> Column:
        return pc.floor(numbers)


class Ceil(_ToWholeNumber):
    """Rounds up."""

    name = "ceil"
    usage = "ceil(x)"
    summary = "the number, rounded up"
    example = "| math ceil(took / 1000) as whole_seconds | stats sum(whole_seconds)"
    keeps_unit = True

    def of_cells(self, number: float) -> float:
        return math.ceil(number)

    def of_columns(self, numbers: Column) -> Column:
        return pc.ceil(numbers)


class Round(FunctionWithSyntax, _ToWholeNumber):
    """Rounds to a whole number. The parser scales the number for further decimals."""

    name = "round"
    usage = "round(x), round(x, 2)"
    summary = (
        "the nearest whole number, or the nearest with that many decimals; halves go away from zero, "
        "but a float such as 1.005 is just below its half"
    )
    example = "| math round(took / 7, 1) as rounded | stats max(rounded)"
    keeps_unit = True

    def parse(self, parser: StageParser) -> Formula:
        """Parse the arguments of `round`. `round(x, 2)` is rewritten as `round(x * 100) / 100`."""
        number = parser.formula()
        decimals = parser.take(r"\s*,\s*([0-9])")
        if not decimals:
            return Arithmetic(self.name, (number,))
        scale = Constant(10.0 ** int(decimals[1]))
        rounded = Arithmetic(self.name, (Arithmetic("*", (number, scale)),))
        return Arithmetic("/", (rounded, scale))

    def of_cells(self, number: float) -> float:
        fraction, whole = math.modf(number)
        return whole + math.copysign(1, number) if abs(fraction) >= 1 / 2 else whole

    def of_columns(self, numbers: Column) -> Column:
        return pc.round(numbers, round_mode="half_towards_infinity")


class Coarse(ScalarFunction):
    """The bucket of a number in a sketch. LogQL groups by it, so that it can merge percentiles."""

    name = "coarse"

    def of_cells(self, number: float) -> float:
        return percentile_sketch.bucket_of(number)

    def of_columns(self, numbers: Column) -> Column:
        return percentile_sketch.buckets_of(numbers)
