"""Lists the stages and functions of the query language with their usage, summary and example.

The manual, the help texts and the completion of queries are generated from these lists.
"""

from typing import NamedTuple

from common.query import functions, stages
from common.query.stages.base import RowStage


class Explanation(NamedTuple):
    """One stage or function; see the attributes of Stage and Function."""

    name: str
    usage: str
    summary: str
    example: str


def row_stages() -> list[Explanation]:
    """The stages that treat each row by itself, and so also work in searches."""
    return _stages(of_rows=True)


def table_stages() -> list[Explanation]:
    """The stages that need all rows."""
    return _stages(of_rows=False)


def aggregates() -> list[Explanation]:
    """List the aggregate functions that users can write in `stats`."""
    return [
        Explanation(name, cls.usage, cls.summary, cls.example)
        for name, cls in functions.aggregates().items()
        if cls.usage
    ]


def scalars() -> list[Explanation]:
    """The functions of formulas."""
    written = [function for function in functions.scalars().values() if function.usage]
    return sorted(
        Explanation(function.name, function.usage, function.summary, function.example) for function in written
    )


def overview() -> str:
    """Three sentences that show how each stage and function is written."""
    return "\n".join(
        [
            f"Stages: {'; '.join(entry.usage for entry in table_stages() + row_stages())}.",
            f"Functions of stats: {', '.join(entry.usage for entry in aggregates())}.",
            f"Functions of values: {', '.join(entry.usage for entry in scalars())}.",
        ]
    )


def _stages(*, of_rows: bool) -> list[Explanation]:
    """List the stages that users can write: the row stages if `of_rows`, or else those that need all rows."""
    return [
        Explanation(keyword, stage.usage, stage.summary, stage.example)
        for keyword, stage in stages.by_keyword().items()
        if issubclass(stage, RowStage) == of_rows
    ]
