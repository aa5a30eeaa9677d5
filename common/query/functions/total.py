"""The function `total(x)`, which gives every row the sum of a whole column, as in `math n / total(n) as share`.

A formula sees only one row, so the parser inserts a stage before it, which adds that sum as a hidden column.
"""

from collections.abc import Sequence

from common.query.arrow.lazy_imports import pa, pc
from common.query.conditions.condition_tree import Subject
from common.query.pipelines import expressions
from common.query.pipelines.column_types import TIME, ColumnType, Kind, Name, Schema
from common.query.pipelines.expressions import Aggregate, Dimension, Formula, Value
from common.query.pipelines.stage_row_interfaces import WholeTable
from common.query.stages.base import TableStage
from common.query.syntax.stage_arguments import FunctionWithSyntax, StageParser


class TotalFunction(FunctionWithSyntax):
    """The syntax of AddTotal."""

    name = "total"
    usage = "total(x)"
    summary = "the sum of `x` in all rows. With `step`, the sum within each step, unless `by` names `@time` or `bin`"
    example = "level>=error | stats count() as n by @service | math n / total(n) as share"

    def parse(self, parser: StageParser) -> Formula:
        """Parse the argument, insert the stage that computes its total, and return a reference to that column."""
        start = parser.position
        value = parser.value()
        name = parser.unused_name(f"total({parser.typed_since(start)})")

        # In a query that is repeated for each time step, each step gets its own total, so the steps' column must exist.
        step = parser.schema.step_column if parser.repeats_for_steps else None
        if parser.repeats_for_steps and parser.schema.is_grouped and not step:
            parser.fail(f"with a step, the stages before total must keep {TIME}", "| fields @time, host, n", start)
        parser.add(AddTotal(name, value, step))
        return Value(name)


class AddTotal(TableStage, frozen=True):
    """Appends a column, which the answer leaves out, with the sum of a value in all rows or in those of each `step`."""

    name: Name
    value: Value
    step: Name | None

    def reads(self) -> Sequence[Subject]:
        return [self.value.source, *filter(None, [self.step])]

    def writes(self) -> Sequence[str]:
        return (self.name,)

    def update(self, schema: Schema) -> None:
        added = expressions.type_of(self.value, schema)
        schema.columns[self.name] = ColumnType(Kind.NUMBER, added.unit, is_shown=False, precision=added.precision)

    def apply(self, table: WholeTable) -> None:
        """Sum the value over the table, or over each time step, and write that sum into every row."""
        by = [Dimension(self.step, Value(self.step))] if self.step else []
        totals = table.grouped([Aggregate(self.name, "sum", self.value)], by, consumes=False).combine_chunks()
        rows = table.in_any_order()
        if self.step:
            table.set_column(self.name, totals[self.name].take(pc.index_in(rows[self.step], totals[self.step])))
        else:
            table.set_column(self.name, pa.repeat(totals[self.name][0], len(rows)))
