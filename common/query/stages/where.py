"""The stage `where`, which keeps the rows that match a condition, as in `| where n>100`."""

import re
from collections.abc import Sequence

from common.query.conditions import condition_tree
from common.query.conditions.condition_tree import Condition, Subject
from common.query.pipelines.column_types import Kind, Schema
from common.query.pipelines.stage_row_interfaces import Rows
from common.query.stages.base import RowStage, Stage
from common.query.syntax.stage_arguments import StageParser
from common.query.values.text_normalisation import folded


class Where(RowStage, frozen=True):
    """Keeps the rows that meet a condition, in their order.

    On messages, it is an ordinary search. On a table, the subject of every term is a column. A term is false for an
    absent cell, and otherwise `term.passes(as_text(cell))`. The parser turns `=` on numbers into comparisons.
    """

    keyword = "where"
    aliases = ("filter",)
    foreign_names = ("having",)
    usage = "where CONDITION"
    summary = "keeps the rows that match, in the search language"
    example = "| stats count() as n by host | where n>100"

    condition: Condition

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        parser.add(cls(parser.condition()))

    def reads(self) -> Sequence[Subject]:
        return condition_tree.subjects(self.condition)

    def conditions(self) -> Sequence[Condition]:
        return (self.condition,)

    def hint(self, schema: Schema, _earlier: Sequence[Stage]) -> str:
        """Return a warning if `a=b` on a table compares with the text "b" although a column has that name, or ""."""
        texts = {folded(name) for name, column in schema.columns.items() if column.kind is Kind.TEXT}
        for term, _ in condition_tree.terms(self.condition):
            if schema.is_open or not isinstance(term, condition_tree.Equals):
                continue

            # The value may also be a function of a column, as in `a=lower(b)`.
            call = re.fullmatch(r"\w+\((.+)\)", term.text)
            if term.text in texts or (call and call[1] in texts):
                return (
                    f'{term.subject} is compared with the text "{term.text}", not with that column. '
                    "To compare two numbers, write | math a - b as d | where d=0."
                )
        return ""

    def apply(self, rows: Rows) -> None:
        rows.keep_matching(self.condition)
