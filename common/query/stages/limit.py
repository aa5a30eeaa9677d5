"""The stage `limit`, which keeps the first N rows of a table, or with `by` the first N of each group."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta

from common.query.arrow.lazy_imports import pa, pc
from common.query.conditions.condition_tree import Builtin, Subject
from common.query.pipelines.column_types import COLUMNS, Name, column_name
from common.query.pipelines.stage_row_interfaces import WholeTable
from common.query.stages.base import TableStage
from common.query.syntax.stage_arguments import StageParser


class Limit(TableStage, frozen=True):
    """Keeps the first rows of the whole table."""

    keyword = "limit"
    foreign_names = ("head",)
    usage = "limit N by NAME, …"
    summary = "keeps the first rows of the table, or with `by` those of each group"
    example = "| stats count() as n by host, path | sort n desc | limit 3 by host"
    continuations = "by"
    keeps_first_rows = True

    rows: Annotated[int, Meta(ge=0, le=10**12)]

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        """Parse `N` or `N by NAME, ...`, and add a Limit or a LimitBy."""
        rows = parser.take(r"[0-9]{1,12}(?![^\s|])")
        if not rows:
            parser.fail("expected the number of rows", "| limit 10")
        if parser.keyword("by"):
            parser.add(LimitBy(int(rows[0]), parser.bracketed(parser.subject_or_call)))
        else:
            parser.add(cls(int(rows[0])))

    def apply(self, table: WholeTable) -> None:
        table.replace(table.in_order(self.rows))


class LimitBy(Limit, frozen=True):
    """Keeps the first rows of each group, in their order. The rows that lack a value are a group too."""

    by: Annotated[tuple[Name | Builtin, ...], Meta(min_length=1, max_length=COLUMNS)]

    def reads(self) -> Sequence[Subject]:
        return self.by

    def apply(self, table: WholeTable) -> None:
        """Keep the first `self.rows` rows of each group, without changing the order of the table."""
        rows = table.in_order()

        # List the row numbers of each group, take the first ones of each list, and sort them to restore the order.
        keys = {str(number): rows[column_name(subject)] for number, subject in enumerate(self.by)}
        numbered = pa.table({**keys, "row": pa.arange(0, len(rows))})
        groups = numbered.group_by(list(keys), use_threads=False).aggregate([("row", "list")])  # lists keep their order
        first = pc.list_slice(groups["row_list"].combine_chunks(), 0, min(self.rows, len(rows))).flatten()
        table.replace(rows.take(first.sort()))
