"""The aggregate `values`, which lists the different values of a group as a JSON array."""

import json

from common.query.functions.base import ListAggregate
from common.query.pipelines.column_types import TEXTS, ColumnType, as_shown


class DifferentValues(ListAggregate):
    """Lists the different values. The result is a text with JSON, as a stored array is, so `=` finds its elements."""

    name = "values"
    usage = "values(x)"
    summary = "the different values in ascending order, as a JSON array; times are in milliseconds there"
    example = "| stats values(version) by user"
    foreign_names = ("uniq_values", "array_agg", "collect", "list", "make_set")
    reads_numbers = False

    def result_type(self, _value: ColumnType) -> ColumnType:
        return TEXTS

    def of_values(self, values: list[str | float], _weights: list[int]) -> str:
        return json.dumps(list(map(as_shown, values)), ensure_ascii=False, separators=(",", ":"))
