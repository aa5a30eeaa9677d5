"""The aggregate `min`, which finds the lowest number or time in a group."""

import math
from typing import Self

from common.query.arrow.lazy_imports import Column
from common.query.functions.base import Accumulator, Finishing, State, StateAggregate
from common.query.pipelines.column_types import TIMES, ColumnType, Kind


class Lowest(Accumulator):
    """The lowest of its numbers. NaN, which only LogQL has, loses against any other."""

    number = math.nan

    def add(self, number: float, count: int = 1) -> None:
        self.count += count
        if number < self.number or math.isnan(self.number):
            self.number = number

    def merge(self, other: Self) -> None:
        self.add(other.number, other.count)


class Minimum(StateAggregate):
    """The lowest number or time."""

    name = "min"
    usage = "min(x)"
    summary = "the lowest number or time"
    example = "| stats min(took), min(@time) by host"
    merges = {"lowest": "min"}
    accumulator = Lowest

    def result_type(self, value: ColumnType) -> ColumnType:
        return TIMES if value.kind is Kind.TIME else super().result_type(value)

    def add(self, values: Column) -> State:
        return {"lowest": values}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["lowest"]

    def result_of(self, state: Lowest) -> float:
        return state.number
