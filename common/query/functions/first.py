"""The aggregate `first`, which picks the value of a group's first row that has one."""

import math
from typing import Self

from common.query.arrow.lazy_imports import Column
from common.query.functions.base import Accumulator, Finishing, State, StateAggregate
from common.query.pipelines.column_types import ColumnType


class Ends(Accumulator):
    """The first and the last of its numbers. The numbers of a merged state count as later."""

    first = last = math.nan

    def add(self, number: float, count: int = 1) -> None:
        if not self.count:
            self.first = number
        self.last = number
        self.count += count

    def merge(self, other: Self) -> None:
        if other.count:
            self.add(other.first, other.count)
            self.last = other.last


class First(StateAggregate):
    """The value of the first row that has one. As it `picks_row`, "min" and "max" compare the positions of rows."""

    name = "first"
    foreign_names = ("earliest",)
    usage = "first(x)"
    summary = "the value of the oldest message; after `stats` or `sort`, of the first row"
    example = "| stats first(msg) by host"
    reads_numbers = False
    picks_row = True
    merges = {"picked": "min"}
    accumulator = Ends

    def result_type(self, value: ColumnType) -> ColumnType:
        return ColumnType(value.kind, value.unit)

    def add(self, values: Column) -> State:
        return {"picked": values}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["picked"]

    def result_of(self, state: Ends) -> float:
        return state.first
