"""The aggregate `min`."""

from common.query.arrow.lazy import Column
from common.query.functions.base import Finishing, State, StateAggregate
from common.query.schema import TIMES, ColumnType, Kind


class Minimum(StateAggregate):
    """The lowest number or time."""

    name = "min"
    usage = "min(x)"
    summary = "the lowest number or time"
    example = "| stats min(took), min(@time) by host"
    merges = {"lowest": "min"}

    def result_type(self, value: ColumnType) -> ColumnType:
        return TIMES if value.kind is Kind.TIME else super().result_type(value)

    def add(self, values: Column) -> State:
        return {"lowest": values}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["lowest"]
