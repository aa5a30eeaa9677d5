"""The aggregate `max`."""

from common.query.arrow.lazy import Column
from common.query.functions.base import Finishing, State, StateAggregate
from common.query.schema import TIMES, ColumnType, Kind


class Maximum(StateAggregate):
    """The highest number or time."""

    name = "max"
    usage = "max(x)"
    summary = "the highest number or time"
    example = "| stats max(took), max(@time) by host"
    ignores_zeros = True
    merges = {"highest": "max"}

    def result_type(self, value: ColumnType) -> ColumnType:
        return TIMES if value.kind is Kind.TIME else super().result_type(value)

    def add(self, values: Column) -> State:
        return {"highest": values}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["highest"]
