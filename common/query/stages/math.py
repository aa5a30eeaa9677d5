"""The stage `math`, which computes a field or a column from a formula, as in `| math took / 1000 as took_s`."""

from collections.abc import Sequence

from common.query.conditions.condition_tree import Condition, Subject, Unreadable
from common.query.pipelines import expressions
from common.query.pipelines.column_types import TEXTS, ColumnType, Kind, Name, Schema
from common.query.pipelines.expressions import Formula
from common.query.pipelines.stage_row_interfaces import Rows
from common.query.stages.base import RowStage, Stage
from common.query.syntax.stage_arguments import StageParser


class Math(RowStage, frozen=True):
    """Appends a column, or replaces the one of that name in its place. On messages, it makes a field."""

    keyword = "math"
    foreign_names = ("eval",)
    usage = "math FORMULA as NAME, …"
    summary = "adds or replaces a field or column"
    example = "| math took / 1000 as took_s | stats max(took_s)"
    continuations = "an operator, as"

    name: Name
    formula: Formula

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        """Parse a list of `FORMULA as NAME`, and add one stage for each."""

        def add_one() -> None:
            if parser.take(r"(?=\w+\s*=)"):
                parser.fail("the name of the result follows the formula", cls.example)
            start = parser.position
            formula = parser.formula()
            name = parser.alias(start)
            parser.check_writable(name, start)
            parser.add(cls(name, formula))

        parser.listed(add_one)

    def reads(self) -> Sequence[Subject]:
        return expressions.subjects_of(self.formula)

    def writes(self) -> Sequence[str]:
        return (self.name,)

    def unreadable_tests(self) -> dict[Unreadable, Condition]:
        return {term: term for term in expressions.unreadable_terms(self.formula, as_number=self._gives_number)}

    def hint(self, schema: Schema, _earlier: Sequence[Stage]) -> str:
        if expressions.mixes_units(self.formula, schema):
            return f"{self.name} mixes seconds with times, which are in milliseconds. Multiply the seconds by 1000."
        return ""

    def update(self, schema: Schema) -> None:
        unit = expressions.type_of(self.formula, schema).unit
        numbers = ColumnType(Kind.NUMBER, unit, precision=expressions.precision_of(self.formula, schema))
        schema.columns[self.name] = numbers if self._gives_number else TEXTS

    def apply(self, rows: Rows) -> None:
        rows.write(self.name, rows.evaluate(self.formula, self.name, as_number=self._gives_number))

    @property
    def _gives_number(self) -> bool:
        return not expressions.gives_text(self.formula)


class Intermediate(Math, frozen=True):
    """Computes a formula that stands where a plan has only a name, as in `by floor(took)`. The answer leaves it out."""

    def update(self, schema: Schema) -> None:
        super().update(schema)
        schema.columns[self.name] = schema.columns[self.name]._replace(is_shown=False)
