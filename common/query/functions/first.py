"""The aggregate `first`."""

from common.query.arrow.lazy import Column
from common.query.functions.base import Finishing, State, StateAggregate
from common.query.schema import ColumnType


class First(StateAggregate):
    """The value of the first row that has one. As it `picks_row`, "min" and "max" compare the positions of rows."""

    name = "first"
    usage = "first(x)"
    summary = "the value of the oldest message; after `stats` or `sort`, of the first row"
    example = "| stats first(msg) by host"
    reads_numbers = False
    picks_row = True
    merges = {"picked": "min"}

    def result_type(self, value: ColumnType) -> ColumnType:
        return ColumnType(value.kind, value.unit)

    def add(self, values: Column) -> State:
        return {"picked": values}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["picked"]
