"""The aggregate `sum`."""

from typing import ClassVar

from common.query.arrow.lazy import Column
from common.query.functions.base import Finishing, State, StateAggregate


class Sum(StateAggregate):
    """Adds up numbers."""

    name = "sum"
    usage = "sum(x)"
    summary = "the sum of the numbers"
    example = "| stats sum(took) by host"
    when_quiet: ClassVar[float | None] = 0
    ignores_zeros = True
    merges = {"total": "sum"}

    def add(self, values: Column) -> State:
        return {"total": values}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["total"]
