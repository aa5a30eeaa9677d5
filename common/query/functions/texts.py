"""The functions `lower` and `len`, which take a text in a formula."""

from common.query.arrow.lazy_imports import Column, columns, pa, pc, strings
from common.query.functions.base import Input, ScalarFunction
from common.query.pipelines.column_types import TEXTS


class Lower(ScalarFunction):
    """Lower case. Unlike the folding by which searches ignore case, it leaves `ß` as it is."""

    name = "lower"
    usage = "lower(x)"
    summary = "the text in lower case"
    example = "| stats count() by lower(user)"
    inputs = (Input.TEXT,)
    result = TEXTS

    def of_cells(self, text: str) -> str:
        return text.lower()

    def of_columns(self, texts: Column) -> Column:
        texts = columns.plain(texts)
        return pc.ascii_lower(texts) if strings.is_ascii(texts) else super().of_columns(texts)


class Len(ScalarFunction):
    """The number of characters, which are Unicode code points."""

    name = "len"
    usage = "len(x)"
    summary = "the number of characters in the text"
    example = "| math len(msg) as characters | stats max(characters)"
    inputs = (Input.TEXT,)

    def of_cells(self, text: str) -> float:
        return len(text)

    def of_columns(self, texts: Column) -> Column:
        return pc.utf8_length(columns.plain(texts)).cast(pa.float64())
