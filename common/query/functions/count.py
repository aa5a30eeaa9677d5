"""The aggregate `count`, which counts the rows of a group, or those that have a value."""

from typing import ClassVar

from common.query.arrow.lazy_imports import Column
from common.query.functions.base import Accumulator, Finishing, SlidingAccumulator, State, StateAggregate
from common.query.pipelines.column_types import NUMBERS, ColumnType


class Counter(SlidingAccumulator):
    """Only counts its numbers."""

    def add(self, _number: float, count: int = 1) -> None:
        self.count += count

    def remove(self, _number: float, count: int = 1) -> None:
        self.count -= count

    def merge(self, other: Accumulator) -> None:
        self.count += other.count


class CountRows(StateAggregate):
    """Counts rows, or the rows that have a value."""

    name = "count"
    usage = "count(), count(x)"
    summary = "the number of rows, or of the rows that have `x`"
    example = "| stats count() as n, count() if (level>=error) as errors by host"
    foreign_names: ClassVar[tuple[str, ...]] = ("countif", "count_if")
    needs_value = False
    reads_numbers = False
    counts_rows = True
    without_values = 0
    when_quiet = 0
    merges = {"count": "sum"}
    accumulator = Counter
    sliding_accumulator = Counter

    def result_type(self, _value: ColumnType) -> ColumnType:
        return NUMBERS

    def add(self, values: Column) -> State:
        return {"count": values.is_valid()}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        return state["count"]

    def result_of(self, state: Accumulator) -> float:
        return state.count
