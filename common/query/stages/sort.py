"""The stage `sort`."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta

from common.query.rows import WholeTable
from common.query.schema import COLUMNS, SortKey
from common.query.stages.base import TableStage
from common.query.syntax.stages import StageParser
from common.query.tree import Subject


class Sort(TableStage, frozen=True):
    """Sorts by the order of cells. Rows with equal keys keep their order."""

    keyword = "sort"
    foreign_names = ("order",)
    usage = "sort NAME desc, …"
    summary = "sorts; equal rows keep their order"
    example = "| stats count() as n by host | sort n desc, host"
    continuations = "desc, a comma"
    only_orders = True

    keys: Annotated[tuple[SortKey, ...], Meta(min_length=1, max_length=COLUMNS)]

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        def key() -> SortKey:
            has_minus = bool(parser.take("-"))
            subject = parser.subject()
            if has_minus or parser.keyword("asc"):
                return SortKey(subject, descending=has_minus)
            return SortKey(subject, descending=parser.keyword("desc"))

        if "by" not in parser.schema.columns:
            parser.keyword("by")
        keys = parser.bracketed(key)
        if len(keys) > COLUMNS:
            parser.fail(f"sort takes at most {COLUMNS} columns", cls.example)
        parser.add(cls(keys))

    def reads(self) -> Sequence[Subject]:
        return [key.subject for key in self.keys]

    def apply(self, table: WholeTable) -> None:
        table.order_by(self.keys)
