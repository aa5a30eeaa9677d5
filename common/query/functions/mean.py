"""The aggregate `mean`, also called `avg`, which divides the exact sum of a group by its number of values."""

from common.query.arrow.lazy_imports import Column
from common.query.functions.base import Finishing, State
from common.query.functions.sum import ExactSum, Sum
from common.query.pipelines.column_types import Precision


class Mean(Sum):
    """The sum, divided by the number of values.

    It can lose digits if positive and negative numbers of over 15 digits cancel each other.
    """

    name = "mean"
    usage = "mean(x), avg(x)"
    summary = "the mean of the numbers"
    example = "| stats mean(took) by host"
    aliases = ("avg",)
    foreign_names = ("average",)
    when_quiet = None
    precision = Precision.ROUNDED
    ignores_zeros = False
    merges = {**Sum.merges, "count": "sum"}
    partial = "sum"

    def add(self, values: Column) -> State:
        return {**super().add(values), "count": values.is_valid()}

    def finish(self, state: State, finishing: Finishing) -> Column:
        """A quotient is rounded anyway, so long numbers do not make it approximate. Large ones can lose more digits."""
        if self.is_too_large(state):
            finishing.mark_approximate()
        return self.totals(state, state["count"])

    def result_of(self, state: ExactSum) -> float:
        return state.divided_by(state.count)

    def is_approximate(self, state: ExactSum) -> bool:
        return state.is_too_large
