"""The interfaces of functions.

| to add | subclass | and define |
| --- | --- | --- |
| a function of formulas, such as `abs` | ScalarFunction | `of_cells` |
| an aggregate with a small state, such as `max` | StateAggregate | `merges` or `merge`, `add` and `finish` |
| an aggregate of all values of a group, such as `values` | ListAggregate | `of_values` |

Each also sets the attributes of Function. Parsing, completion, help and the manual follow from them.

Counts and LogQL also compute in the facade, which has no pyarrow. An aggregate that they use therefore has an
`accumulator` for single numbers in its file, and a contract test compares both. Other aggregates need none.
"""

import enum
from collections.abc import Callable, Mapping, Sequence
from typing import Any, ClassVar, NamedTuple, Self

from common.query.arrow.lazy_imports import Column, columns, pa, pc
from common.query.conditions.condition_tree import EXACT_FLOATS, ValueKind
from common.query.pipelines.column_types import NUMBERS, Cell, ColumnType, Kind, Precision, Timeframe

CUSTOM = "custom"  # the kernel of the parts of a state that an aggregate merges itself

State = dict[str, Column]  # the parts of a state by their names, each with a cell for each row or group


class Function:
    """How a function is written and explained.

    Attributes:
        name: in lower case. Stored alert rules have it, so it never changes. Without one, a class is only a base.
        usage: how it is written, such as `round(x, 2)`. Without one, only programs can use the function.
        summary: its result, for the manual's table.
        example: a table query that uses it. Tests run it on sample messages; see tests/unit/common/query.
    """

    name: ClassVar[str] = ""
    usage: ClassVar[str] = ""
    summary: ClassVar[str] = ""
    example: ClassVar[str] = ""


class CellFunction:
    """Computes a cell from the cells of one row. `Rows.compute` applies it to one message or to whole columns.

    Attributes:
        result: the type of what it computes.
        reads_absent: it is also called for absent cells. Otherwise the result is absent if any argument is.
    """

    result: ColumnType = NUMBERS
    reads_absent: ClassVar[bool] = False

    def of_cells(self, *cells: Any) -> Any:
        """The result for one row: a text, a number, or None. Numbers arrive as floats."""
        raise NotImplementedError

    def of_columns(self, *arguments: Column) -> Column:
        """`of_cells` for each row. Override this with Arrow's kernels if it is too slow; a test compares both."""
        if len(arguments) == 1:  # most columns have few distinct values
            encoded = columns.plain(arguments[0]).dictionary_encode(null_encoding="encode")
            return self._row_by_row([encoded.dictionary]).take(encoded.indices)
        return self._row_by_row(arguments)

    def of_row(self, cells: Sequence[Cell]) -> Any:
        """Call `of_cells` for one row. Return None if an argument is absent, or if the arithmetic fails."""
        if None in cells and not self.reads_absent:
            return None
        try:
            result = self.of_cells(*cells)
            return float(result) if isinstance(result, int) else result
        except (ArithmeticError, ValueError):  # such as the logarithm of 0
            return None

    def _row_by_row(self, arguments: Sequence[Column]) -> Column:
        rows = zip(*(column.to_pylist() for column in arguments), strict=True)
        return pa.array(list(map(self.of_row, rows)), columns.type_of(self.result.kind))


class Input(enum.Enum):
    """What a scalar function takes as an argument."""

    NUMBER = enum.auto()  # a formula; a text is read as a number, or skipped
    TEXT = enum.auto()  # a name, or a function that gives a text


class ScalarFunction(Function, CellFunction):
    """A function of formulas, of `by`, and of the arguments of aggregates.

    Attributes:
        inputs: what it takes.
        reads_as: what it reads its text as, if other texts count as skipped.
        keeps_unit: its result is in the unit of its arguments, as for a difference of two durations.
    """

    inputs: ClassVar[tuple[Input, ...]] = (Input.NUMBER,)
    reads_as: ClassVar[ValueKind | None] = None
    keeps_unit: ClassVar[bool] = False

    def precision_of(self, operands: Sequence[Precision]) -> Precision:
        """The precision of its result, given those of its operands."""
        return max(operands, default=Precision.EXACT)


class Groups:
    """Says which group each state belongs to, for `StateAggregate.merge`. All results ignore absent cells."""

    def __init__(self, numbers: Column) -> None:
        self._numbers = numbers

    def sum(self, cells: Column) -> Column:
        return self._reduced(cells, "sum")

    def min(self, cells: Column) -> Column:
        return self._reduced(cells, "min")

    def max(self, cells: Column) -> Column:
        return self._reduced(cells, "max")

    def spread(self, of_groups: Column) -> Column:
        """For each state, the cell of its group."""
        return of_groups.take(self._numbers)

    def _reduced(self, cells: Column, kernel: str) -> Column:
        table = pa.table({"group": self._numbers, "cells": cells})
        reduced = table.group_by("group", use_threads=False).aggregate([("cells", kernel)])
        return reduced[f"cells_{kernel}"].take(pc.sort_indices(reduced["group"])).combine_chunks()


class Finishing(NamedTuple):
    """What an aggregate knows about the groups that it finishes.

    Attributes:
        length: the number of groups.
        step_starts: the start of each group's step of time; None if the groups span the whole range.
        mark_approximate: call it if a result may not be exact.
    """

    length: int
    step_starts: Column | None
    timeframe: Timeframe
    mark_approximate: Callable[[], None]


class Accumulator:
    """The state of an aggregate for one group, without Arrow. Several aggregates may share a kind of state.

    Attributes:
        count: the numbers that it has.
    """

    count = 0

    def add(self, number: float, count: int = 1) -> None:
        """Take in one number, or the `partial` result of `count` numbers."""
        raise NotImplementedError

    def merge(self, other: Self) -> None:
        """Take in all numbers of another state, which stays as it is."""
        raise NotImplementedError


class SlidingAccumulator(Accumulator):
    """A state that can also give numbers back, as a sliding window needs it."""

    def remove(self, number: float, count: int = 1) -> None:
        """Undo an `add`."""
        raise NotImplementedError


def is_huge(number: float) -> bool:
    """True if floats cannot tell integers of this size apart. Whatever reads such a number is approximate."""
    return abs(number) >= EXACT_FLOATS


class AggregateFunction(Function):
    """A function of `stats`. An instance has the `parameter` in its name, such as the 99 of `p99`.

    Attributes:
        aliases: further names that queries may use.
        foreign_names: what other tools call it. They are refused, and a suggestion has this name instead.
        needs_value: False if it may be written with empty parentheses.
        reads_numbers: its values are read as numbers. Otherwise they are passed as they are.
        without_values: its result for a group that has no values.
        when_quiet: its result for a step of time that `fill` adds.
        precision: which digits of its result are worth showing, given exact values.
        ignores_zeros: additional rows with the value 0 would hardly change its result.
        needs_range: its result depends on the length of the step or of the range.
        picks_row: its result is the value of one row, which is chosen by its position.
        counts_rows: with empty parentheses, its state is the number of rows. An index may then supply that.
        accumulator: its state for single numbers, if it has one; see `result_of`.
        sliding_accumulator: another one for sliding windows, if merging those of each window would be too slow.
        partial: the aggregate whose results its accumulator takes in, if that is not itself.
        takes_partials: False if its accumulator needs each different number instead.
    """

    aliases: ClassVar[tuple[str, ...]] = ()
    foreign_names: ClassVar[tuple[str, ...]] = ()
    needs_value: ClassVar[bool] = True
    reads_numbers: ClassVar[bool] = True
    without_values: ClassVar[float | None] = None
    when_quiet: ClassVar[float | None] = None
    precision: ClassVar[Precision] = Precision.EXACT
    ignores_zeros: ClassVar[bool] = False
    needs_range: ClassVar[bool] = False
    picks_row: ClassVar[bool] = False
    counts_rows: ClassVar[bool] = False
    accumulator: ClassVar[type[Accumulator]] = Accumulator
    sliding_accumulator: ClassVar[type[SlidingAccumulator] | None] = None
    partial: ClassVar[str] = ""
    takes_partials: ClassVar[bool] = True

    def __init__(self, parameter: str = "") -> None:
        """Raises ValueError for a parameter that it does not take."""
        if parameter:
            raise ValueError(f"{self.name} takes no parameter")

    @classmethod
    def spellings(cls) -> tuple[str, ...]:
        """The names that completion and errors suggest."""
        return (cls.name,)

    @classmethod
    def parameter_in(cls, word: str) -> str | None:
        """The parameter in a word of a query, which is in lower case; None if the word does not name this function."""
        return "" if word == cls.name or word in cls.aliases else None

    def result_type(self, value: ColumnType) -> ColumnType:
        """The type of its result, given that of its values. By default that is a number in their unit."""
        return ColumnType(Kind.NUMBER, value.unit)

    def result_of(self, state: Any) -> float:
        """Finish an accumulator that has at least one number."""
        raise NotImplementedError

    def is_approximate(self, state: Any) -> bool:  # noqa: ARG002
        """True if `result_of` may not be exact."""
        return False


class StateAggregate(AggregateFunction):
    """An aggregate that keeps a small state for each group.

    `add` turns each row into a state. The states of a group are then merged, in any order and in several rounds,
    until one is left for `finish`. A part of a state is absent (null) where it has no value yet.

    Attributes:
        merges: the parts of a state, each with the kernel that merges it: "sum", "min" or "max". That is the fastest
            way. If parts must be merged together, set their kernels to CUSTOM, and define `merge`.
        counts_values_once: `add` gets each different value of a group only once.
    """

    merges: ClassVar[Mapping[str, str]] = {}
    counts_values_once: ClassVar[bool] = False

    def add(self, values: Column) -> State:
        """The state of each single row. It may leave out parts that are absent in all rows.

        A part with booleans counts the true ones. With empty parentheses, the values are true or absent.
        """
        raise NotImplementedError

    def merge(self, states: State, groups: Groups) -> State:
        """One state for each group, from several. It gets and returns the parts whose kernel is CUSTOM."""
        raise NotImplementedError

    def finish(self, state: State, finishing: Finishing) -> Column:
        """The result of each group. A part that no row has is a column of absent numbers."""
        raise NotImplementedError


class ListAggregate(AggregateFunction):
    """An aggregate that needs all different values of a group. Each counts towards the limits of a table.

    Attributes:
        may_sketch: if there are too many numbers, close ones may be merged; see `grouping.percentile_sketch`.
    """

    may_sketch: ClassVar[bool] = False
    takes_partials = False

    def of_values(self, values: list[Any], weights: list[int]) -> Cell:
        """The result for the different values of one group, in the order of cells, and how often each occurs."""
        raise NotImplementedError

    def finish(self, values: Column, weights: Column, result: ColumnType) -> Column:
        """`of_values` for columns of lists, none of which is empty. Override it if that is too slow."""
        results = map(self.of_values, values.to_pylist(), weights.to_pylist())
        if result.kind is Kind.TEXT:
            return pa.array(results, pa.string())
        return pa.array((None if number is None else float(number) for number in results), pa.float64())
