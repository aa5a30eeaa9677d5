"""The stage `limit`."""

from typing import Annotated

from msgspec import Meta

from common.query.rows import WholeTable
from common.query.stages.base import TableStage
from common.query.syntax.stages import StageParser


class Limit(TableStage, frozen=True):
    """Keeps the first rows of the whole table."""

    keyword = "limit"
    foreign_names = ("head",)
    usage = "limit N"
    summary = "keeps the first rows"
    example = "| stats count() as n by host | sort n desc | limit 10"
    keeps_first_rows = True

    rows: Annotated[int, Meta(ge=0, le=10**12)]

    @classmethod
    def parse(cls, parser: StageParser) -> None:
        rows = parser.take(r"[0-9]{1,12}(?![^\s|])")
        if not rows:
            parser.fail("expected the number of rows", cls.example)
        parser.add(cls(int(rows[0])))

    def apply(self, table: WholeTable) -> None:
        table.replace(table.in_order(self.rows))
