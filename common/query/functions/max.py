"""The aggregate `max`, which finds the highest number or time in a group."""

import math
from typing import Self

from common.query.arrow.lazy_imports import Column
from common.query.functions.base import Accumulator, Finishing, State, StateAggregate
from common.query.pipelines.column_types import TIMES, ColumnType, Kind


class Highest(Accumulator):
    """The highest of its numbers. NaN, which only LogQL has, loses against any other."""

    number = math.nan

    def add(self, number: float, count: int = 1) -> None:
        self.count += count
        if number > self.number or math.isnan(self.number):
            self.number = number

    def merge(self, other: Self) -> None:
        self.add(other.number, other.count)


class Maximum(StateAggregate):
    """The highest number or time."""

    name = "max"
    usage = "max(x)"
    summary = "the highest number or time"
    example = "| stats max(took), max(@time) by host"
    ignores_zeros = True
    merges = {"highest": "max"}
    accumulator = Highest

    def result_type(self, value: ColumnType) -> ColumnType:
        return TIMES if value.kind is Kind.TIME else super().result_type(value)

    def add(self, values: Column) -> State:
        return {"highest": values}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["highest"]

    def result_of(self, state: Highest) -> float:
        return state.number
