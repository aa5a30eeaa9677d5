"""The aggregate `mean`."""

from common.query.arrow.lazy import Column, pc
from common.query.functions.base import Finishing, State
from common.query.functions.sum import Sum


class Mean(Sum):
    """The sum, divided by the number of values."""

    name = "mean"
    usage = "mean(x), avg(x)"
    summary = "the mean of the numbers"
    example = "| stats mean(took) by host"
    aliases = ("avg",)
    foreign_names = ("average",)
    when_quiet = None
    ignores_zeros = False
    merges = {**Sum.merges, "count": "sum"}

    def add(self, values: Column) -> State:
        return {**super().add(values), "count": values.is_valid()}

    def finish(self, state: State, _finishing: Finishing) -> Column:
        """A quotient is rounded anyway, so long numbers do not make it approximate."""
        return pc.divide(self.totals(state), state["count"])
