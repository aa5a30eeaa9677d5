"""Defines the interfaces through which a stage reads and changes its data.

A stage that treats each row by itself gets `Rows`, and a stage that needs all rows, such as `sort`, gets `WholeTable`.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from typing import Any

from common.formats.lines.compile_and_parse import CompiledFormat
from common.query import functions
from common.query.arrow.lazy_imports import ArrowTable, Column
from common.query.conditions.condition_tree import Builtin, Condition, Subject
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.functions.base import CellFunction, Input
from common.query.pipelines.column_types import Schema, SortKey, Timeframe
from common.query.pipelines.expressions import Aggregate, Constant, Dimension, Formula, Value

Cells = Any  # a cell for each row. A stage only passes them on: they are an Arrow column, or the cell of one message.


class Rows(ABC):
    """Some messages, or some rows of a table.

    A node gives a stage whole batches (`nodes.query.evaluation.arrow_rows_for_stages`). A facade gives it single
    messages (`single_message_stages`), to filter a live stream and to show fields. A stage that uses only these methods
    is written once for both.

    Stages change only fields, and `format` also the level. Words, `@service`, `@host` and `@pattern` always refer to
    the stored message.

    Attributes:
        budget: pays for work that may be slow, such as a regular expression.
    """

    budget: TimeBudget

    @abstractmethod
    def read(self, subject: Subject) -> Cells:
        """The cells under any name of `pipelines.column_types`: texts, or the numbers that a stage has computed."""

    @abstractmethod
    def field(self, name: str) -> Cells:
        """The texts of a field or column. Unlike in `read`, a name such as `@host` has no special meaning."""

    @abstractmethod
    def constant(self, cell: str | float) -> Cells:
        """The same cell for each row."""

    @abstractmethod
    def compute(self, function: CellFunction, *arguments: Cells) -> Cells:
        """The result of a function for each row."""

    @abstractmethod
    def write(self, name: str, cells: Cells) -> None:
        """Add or replace a field. Rows whose cell is absent lose it."""

    @abstractmethod
    def write_present(self, name: str, texts: Cells) -> None:
        """Like `write`, but rows whose cell is absent keep what they have."""

    @abstractmethod
    def read_by_format(self, line_format: CompiledFormat, cost: int) -> None:
        """Write the fields and the level of `query_time_line_parsing`, and report the other rows as `unmatched`."""

    @abstractmethod
    def copy(self, sources: dict[str, Subject]) -> None:
        """Give each name the cells of its source, all at once. Unlike with `write`, a JSON number stays one."""

    @abstractmethod
    def remove(self, name: str) -> None:
        """Remove a field."""

    @abstractmethod
    def remove_others(self, names: Collection[str]) -> None:
        """Remove all fields except these, and except internal ones."""

    @abstractmethod
    def keep_matching(self, condition: Condition) -> None:
        """Drop the rows that do not meet a condition."""

    @abstractmethod
    def keep_present(self, cells: Cells) -> None:
        """Drop the rows whose cell is absent, for a filter that is not a condition.

        Cells that were read earlier no longer fit the rows.
        """

    @abstractmethod
    def count_unmatched(self, cells: Cells) -> None:
        """Report the rows whose cell is absent as `unmatched`."""

    def compute_from_text(self, function: CellFunction) -> Cells:
        """The result of a function for the text of each message."""
        return self.compute(function, self.read(Builtin.TEXT))

    def evaluate(self, formula: Formula, column: str, *, as_number: bool = False) -> Cells:
        """The result of a formula, which is read `as_number` if need be. Its caveats are reported for a column."""
        readings: list[tuple[Cells, Cells]] = []
        result = self._evaluated(formula, column, readings, as_number=as_number)
        self._count_skipped(column, readings)
        return result

    def _evaluated(
        self, formula: Formula, column: str, readings: list[tuple[Cells, Cells]], *, as_number: bool
    ) -> Cells:
        """Compute a formula for the rows, from its innermost operands outwards.

        Args:
            formula: a constant, a name, or a function of other formulas.
            column: the name of the result, for the caveats.
            readings: each text that is parsed as a quantity is appended to it, paired with the parsed value. The
                caller then counts the texts that could not be parsed.
            as_number: a result that is a text is converted to a number.
        """
        scalars = functions.scalars()
        if isinstance(formula, Constant):
            cells = self.constant(float(formula.number))
        elif isinstance(formula, Value) and not formula.function:
            cells = self.read(formula.source)
        else:
            function = scalars[formula.function]
            # A Value with a function is the short form of that function applied to one name.
            operands = (Value(formula.source),) if isinstance(formula, Value) else formula.operands
            arguments = []
            for operand, expected in zip(operands, function.inputs, strict=True):
                argument = self._evaluated(operand, column, readings, as_number=expected is Input.NUMBER)
                arguments.append(argument if expected is Input.NUMBER else self._as_texts(argument))
            cells = self.compute(function, *arguments)
            if function.reads_as:  # The function parses its argument, as `seconds` does.
                readings.append((arguments[0], cells))
        if as_number and self._are_texts(cells):
            numbers = self.compute(scalars["number"], cells)
            readings.append((cells, numbers))
            cells = numbers
        self._check_rounding(column, cells)
        return cells

    @abstractmethod
    def _are_texts(self, cells: Cells) -> bool: ...

    @abstractmethod
    def _as_texts(self, cells: Cells) -> Cells: ...

    @abstractmethod
    def _count_skipped(self, column: str, readings: Sequence[tuple[Cells, Cells]]) -> None:
        """Report each row once in which some text has given no number."""

    @abstractmethod
    def _check_rounding(self, column: str, cells: Cells) -> None:
        """Report the column as approximate if a number is too large for a float to tell integers apart."""


class WholeTable(ABC):
    """All rows at once, on a node. Rows are sorted only when a stage needs their order, because most may be dropped.

    The methods raise TableLimitError if the rows are too large.

    Attributes:
        schema: of the rows before the stage.
    """

    schema: Schema
    timeframe: Timeframe

    @abstractmethod
    def warn(self, hint: str) -> None:
        """Give the answer a hint. It must not quote a value, because a rule may keep it."""

    @abstractmethod
    def order_by(self, keys: Sequence[SortKey]) -> None:
        """Sort the rows. Those with equal keys keep their order."""

    @abstractmethod
    def in_order(self, limit: int | None = None) -> ArrowTable:
        """The rows, or the first of them. They may have more columns than the schema, which a stage must keep."""

    @abstractmethod
    def in_any_order(self) -> ArrowTable:
        """The rows, without the work of sorting them."""

    @abstractmethod
    def replace(self, rows: ArrowTable) -> None:
        """Continue with other rows, in their order. Their columns are plain strings, or 64-bit floats."""

    @abstractmethod
    def set_column(self, name: str, cells: Column) -> None:
        """Add or replace a column of `in_any_order`, and leave the order of the rows as it is."""

    @abstractmethod
    def grouped(self, aggregates: Sequence[Aggregate], by: Sequence[Dimension], *, consumes: bool) -> ArrowTable:
        """A row for each group, in any order. If it `consumes` the rows to save memory, `replace` must follow."""
