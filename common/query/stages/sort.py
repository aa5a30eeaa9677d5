"""The stage `sort`, which orders the rows of a table by some columns, as in `| sort n desc, host`."""

from collections.abc import Sequence
from typing import Annotated

from msgspec import Meta

from common.query.arrow.lazy_imports import Column, columns, pa
from common.query.conditions.condition_tree import Subject
from common.query.grouping.group_by_dimensions import LEVEL
from common.query.pipelines.column_types import COLUMNS, Kind, SortKey
from common.query.pipelines.stage_row_interfaces import WholeTable
from common.query.stages.base import TableStage
from common.query.syntax.stage_arguments import StageParser
from common.query.values import number_and_unit_parsing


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
        """Parse a list of sort keys, each `NAME`, `NAME asc`, `NAME desc` or `-NAME`, after an optional `by`."""

        def key() -> SortKey:
            has_minus = bool(parser.take("-"))
            subject = parser.subject_or_call()
            if has_minus or parser.keyword("asc"):
                return SortKey(subject, descending=has_minus)
            return SortKey(subject, descending=parser.keyword("desc"))

        # Skip the optional word `by`, unless it is the name of a column.
        if "by" not in parser.schema.columns:
            parser.keyword("by")
        keys = parser.bracketed(key)
        if len(keys) > COLUMNS:
            parser.fail(f"sort takes at most {COLUMNS} columns", cls.example)
        parser.add(cls(keys))

    def reads(self) -> Sequence[Subject]:
        return [key.subject for key in self.keys]

    def apply(self, table: WholeTable) -> None:
        first = self.keys[0]
        if not table.schema.is_grouped and table.schema.type_of(first.subject).kind is Kind.TEXT:
            table.warn(_hint_for(first, table.in_any_order()[first.column]))
        table.order_by(self.keys)


def _hint_for(key: SortKey, cells: Column) -> str:
    """Return a warning if sorting these `cells` will probably not give the order that the user expects, or else "".

    Levels, durations and sizes are sorted as texts, and texts that are mixed with numbers come after all numbers.
    """
    if key.subject == LEVEL:
        return "Levels sort by their names. To get the severe ones, filter them, as in level>=error."
    if not isinstance(key.subject, str):
        return ""
    for batch in columns.slices(pa.table([cells], names=["texts"])):
        texts = batch[0].drop_null()
        others = texts.filter(columns.spelled_numbers(texts).is_null())
        if not len(others):
            continue
        name = key.subject
        if number_and_unit_parsing.seconds(others[0].as_py()) is not None:
            return f"{name} has durations, which sort as text. To sort by their length, write sort seconds({name})."
        if number_and_unit_parsing.size(others[0].as_py()) is not None:
            return f"{name} has sizes, which sort as text. To sort by their bytes, write sort bytes({name})."
        if len(others) < len(texts):
            return f"{name} also has non-numeric values, which sort above all numbers. {name}>=0 leaves them out."
    return ""
