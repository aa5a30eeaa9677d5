"""The syntax tree of the expressions inside stages: values, formulas such as `a / b`, and aggregates such as `sum(x)`.

These nodes are part of the plan that is sent to the logging nodes. The functions here work out which names a formula
reads, and the type and unit of its result.
"""

import math
from collections.abc import Iterator
from typing import Annotated

from msgspec import Meta

from common.query import functions
from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import EVERYTHING, Builtin, Condition, Subject, Unreadable
from common.query.functions.base import AggregateFunction, Input, ScalarFunction
from common.query.pipelines.column_types import NUMBERS, ColumnType, Kind, Name, PlanNode, Precision, Schema, Unit

_FunctionName = Annotated[str, Meta(max_length=64)]


class Value(PlanNode, frozen=True):
    """The cell that a row has under a name.

    Attributes:
        source: a name, or Builtin.TEXT for the text of a message.
        function: a scalar function of one text that is applied to the cell, such as "seconds"; or "".
    """

    source: Annotated[str, Meta(min_length=1)] | Builtin  # a label of LogQL may be longer than a Name
    function: _FunctionName = ""

    def __post_init__(self) -> None:
        if self.function and _scalar(self.function).inputs != (Input.TEXT,):
            raise ValueError(f"{self.function} does not take one text")


class Constant(PlanNode, frozen=True):
    """A number in a formula."""

    number: float


class Milliseconds(Constant, frozen=True):
    """A duration that has nothing beside it in a formula. It has the unit of times."""


class Arithmetic(PlanNode, frozen=True):
    """Applies an operator or a scalar function."""

    function: _FunctionName
    operands: "tuple[Formula, ...]"

    def __post_init__(self) -> None:
        if len(self.operands) != len(_scalar(self.function).inputs):
            raise ValueError(f"{self.function} has the wrong number of operands")


Formula = Value | Constant | Milliseconds | Arithmetic


class Aggregate(PlanNode, frozen=True):
    """A column with a function of the values in each group. It ignores absent values, and rows that fail `condition`.

    Attributes:
        value: None for empty parentheses.
        parameter: see AggregateFunction.
    """

    name: Name
    function: _FunctionName
    value: Value | None = None
    condition: Condition = EVERYTHING
    parameter: Annotated[str, Meta(max_length=64)] = ""

    def __post_init__(self) -> None:
        if self.function not in functions.aggregates():
            raise ValueError(f"there is no aggregate {self.function}")
        if self.implementation().needs_value and self.value is None:
            raise ValueError(f"{self.function} needs a value")

    def implementation(self) -> AggregateFunction:
        return functions.aggregates()[self.function](self.parameter)

    def reads(self) -> list[Subject]:
        return [*([self.value.source] if self.value else []), *condition_tree.subjects(self.condition)]

    def result_type(self, schema: Schema) -> ColumnType:
        function = self.implementation()
        value = type_of(self.value, schema) if self.value else NUMBERS
        # A count is exact, whatever it counts.
        inherited = value.precision if function.reads_numbers or function.picks_row else Precision.EXACT
        precision = max(function.precision, inherited)
        return function.result_type(value)._replace(when_quiet=function.when_quiet, precision=precision)


class Dimension(PlanNode, frozen=True):
    """A value with the name of the column that gets it."""

    name: Name
    value: Value


def parts_of(formula: Formula) -> Iterator[Formula]:
    """A formula and all formulas inside it, from left to right."""
    yield formula
    if isinstance(formula, Arithmetic):
        for operand in formula.operands:
            yield from parts_of(operand)


def subjects_of(formula: Formula) -> list[Subject]:
    """The names that a formula reads."""
    return [part.source for part in parts_of(formula) if isinstance(part, Value)]


def function_of(formula: Formula) -> ScalarFunction | None:
    """The function that computes the result of a formula; None for a plain name or a constant."""
    if isinstance(formula, Value | Arithmetic) and formula.function:
        return _scalar(formula.function)
    return None


def gives_text(formula: Formula) -> bool:
    """True if a formula ends in a function with a text as its result. All other formulas give numbers."""
    function = function_of(formula)
    return function is not None and function.result.kind is Kind.TEXT


def type_of(formula: Formula, schema: Schema) -> ColumnType:
    """Return the type and unit of a formula's result. Raises ValueError if it reads a column that does not exist."""
    function = function_of(formula)
    if function is None:
        if isinstance(formula, Value):
            return schema.type_of(formula.source)
        if isinstance(formula, Milliseconds):
            return ColumnType(Kind.NUMBER, Unit.MILLISECONDS)
        return NUMBERS
    if isinstance(formula, Arithmetic) and function.keeps_unit:
        units = {type_of(operand, schema).unit for operand in formula.operands} - {Unit.NONE}
        if len(units) == 1:
            return function.result._replace(unit=units.pop())
    return function.result


def precision_of(formula: Formula, schema: Schema) -> Precision:
    """Return the precision of a formula's result."""
    if isinstance(formula, Value):
        return schema.type_of(formula.source).precision
    if isinstance(formula, Constant):
        return Precision.EXACT
    operands = [precision_of(operand, schema) for operand in formula.operands]
    divisor = formula.operands[-1]
    if formula.function == "/" and _is_power_of_ten(divisor):
        return max(Precision.FLOAT, *operands)  # A power of ten only moves the point, as in `cents / 100`.
    return _scalar(formula.function).precision_of(operands)


def _is_power_of_ten(formula: Formula) -> bool:
    return isinstance(formula, Constant) and formula.number > 0 and math.log10(formula.number).is_integer()


def mixes_units(formula: Formula, schema: Schema) -> bool:
    """Check whether a formula combines seconds with milliseconds in an addition or a subtraction."""
    for part in parts_of(formula):
        function = function_of(part)
        if isinstance(part, Arithmetic) and function and function.keeps_unit:
            units = {type_of(operand, schema).unit for operand in part.operands}
            if units >= {Unit.SECONDS, Unit.MILLISECONDS}:
                return True
    return False


def unreadable_terms(formula: Formula, *, as_number: bool) -> Iterator[Unreadable]:
    """Yield search terms that select the values which a formula skips because it cannot parse them.

    `as_number` says that the formula's result is needed as a number, so that even a plain name must parse as one.
    """
    function = function_of(formula)
    if isinstance(formula, Value):
        if function and function.reads_as:
            yield Unreadable(formula.source, function.reads_as)
        elif as_number and not function:
            yield Unreadable(formula.source, "number")
    elif isinstance(formula, Arithmetic) and function:
        for operand, expected in zip(formula.operands, function.inputs, strict=True):
            yield from unreadable_terms(operand, as_number=expected is Input.NUMBER)


def _scalar(name: str) -> ScalarFunction:
    if name not in functions.scalars():
        raise ValueError(f"there is no function {name}")
    return functions.scalars()[name]
