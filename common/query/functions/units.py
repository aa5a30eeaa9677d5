"""The functions that parse a text as a quantity, such as `seconds("250ms")` and `bytes("1.5 GiB")`.

The parsers themselves are in `common.query.values.number_and_unit_parsing`.
"""

from common.query.arrow import lazy_imports
from common.query.arrow.lazy_imports import Column
from common.query.functions.base import Input, ScalarFunction
from common.query.pipelines.column_types import ColumnType, Kind, Unit
from common.query.values import number_and_unit_parsing


class Number(ScalarFunction):
    """Reads a plain number. It has no syntax, because it applies wherever a text meets arithmetic."""

    name = "number"
    inputs = (Input.TEXT,)
    reads_as = "number"

    def of_cells(self, text: str) -> float | None:
        return number_and_unit_parsing.number(text)

    def of_columns(self, texts: Column) -> Column:
        return lazy_imports.quantities.numbers(texts)


class Seconds(ScalarFunction):
    """Reads a duration."""

    name = "seconds"
    usage = "seconds(x)"
    summary = "the seconds of a duration such as `250ms` or `2m3s`; a number without a unit is skipped"
    example = "| stats p99(seconds(dur)) as slow | where slow>250ms"
    inputs = (Input.TEXT,)
    reads_as = "duration"
    result = ColumnType(Kind.NUMBER, Unit.SECONDS)

    def of_cells(self, text: str) -> float | None:
        return number_and_unit_parsing.seconds(text)

    def of_columns(self, texts: Column) -> Column:
        return lazy_imports.quantities.seconds(texts)


class Bytes(ScalarFunction):
    """Reads a size."""

    name = "bytes"
    usage = "bytes(x)"
    summary = "the bytes of a size such as `1.5 GiB` or `512`"
    example = "| stats sum(bytes(size))"
    inputs = (Input.TEXT,)
    reads_as = "size"
    result = ColumnType(Kind.NUMBER, Unit.BYTES)

    def of_cells(self, text: str) -> float | None:
        return number_and_unit_parsing.size(text)

    def of_columns(self, texts: Column) -> Column:
        return lazy_imports.quantities.sizes(texts)


class Utf8Bytes(ScalarFunction):
    """The bytes of a text in UTF-8, for LogQL's `bytes_over_time`."""

    name = "length"
    inputs = (Input.TEXT,)

    def of_cells(self, text: str) -> float:
        return len(text.encode())

    def of_columns(self, texts: Column) -> Column:
        return lazy_imports.quantities.lengths(texts)
