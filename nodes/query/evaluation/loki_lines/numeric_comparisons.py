"""Evaluates LogQL's comparisons and conversions of numbers, durations and sizes on whole columns.

Values in a *usual* notation, such as `12.5` or `30ms`, are parsed with Arrow. The others are parsed in Python by
`common.query.loki.label_value_parsing`, which defines the result.
"""

from functools import partial

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns
from common.query.arrow import number_and_unit_parsing as arrow_quantities
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.loki import label_value_parsing
from common.query.loki.logql_syntax_tree import NumberFilter
from common.query.values import number_and_unit_parsing
from nodes.query.evaluation.loki_lines.restore_lines_and_labels import first_present, mapped
from nodes.query.evaluation.typed_value_terms import RELATIONS

_USUAL = {
    "number": r"^-?[0-9]{1,15}(\.[0-9]{1,20})?$",
    "duration": r"^[0-9]{1,6}((\.[0-9]{1,9})?s|(\.[0-9]{1,6})?ms|(\.[0-9]{1,3})?[uµ]s|ns|m|h)$",  # whole nanoseconds
    "size": "^[0-9]{1,15}$|^[0-9]{1,6}([kKMG]i?)?B$",
}
_READERS = {"number": arrow_quantities.numbers, "duration": arrow_quantities.seconds, "size": arrow_quantities.sizes}
_RELATIONS = {"==": pc.equal, "!=": pc.not_equal, **RELATIONS}


def compared(values: pa.Array, number_filter: NumberFilter, budget: TimeBudget) -> pa.Array:
    """Return whether each value passes a LogQL filter such as `> 2s`; null if it is missing or cannot be parsed."""
    if isinstance(values, pa.DictionaryArray) and len(values.dictionary) < len(values):
        return compared(values.dictionary, number_filter, budget).take(values.indices)

    kind = number_filter.kind
    usual, others = _split_by_notation(values, kind)
    bound = number_and_unit_parsing.READERS[kind](number_filter.value) or 0.0
    with budget:
        numbers = _READERS[kind](usual)

        # The bound for a size is truncated to whole bytes.
        results = _RELATIONS[number_filter.operator](numbers, float(int(bound)) if kind == "size" else bound)

    # Python compares the values in other notations.
    return pc.coalesce(results, mapped(others, partial(_compared, number_filter), pa.bool_(), budget))


def respelled(values: pa.Array, kind: str, budget: TimeBudget) -> pa.Array:
    """Rewrite each value in a notation that our own parsers read as the same quantity as Loki does.

    Usual values stay as they are, and the others go through `label_value_parsing.respelled`.
    """
    if isinstance(values, pa.DictionaryArray) and len(values.dictionary) < len(values):
        encoded = respelled(values.dictionary, kind, budget).dictionary_encode()
        return encoded.take(values.indices)
    usual, others = _split_by_notation(values, kind)
    return first_present(usual, mapped(others, partial(label_value_parsing.respelled, kind), pa.string(), budget))


def _split_by_notation(values: pa.Array, kind: str) -> tuple[pa.Array, pa.Array]:
    """Split a column into the values that Arrow can parse as this `kind`, and those that are left to Python.

    Both results keep the length of the column. The numbers ["12", "1e3"] give ["12", null] and [null, "1e3"].
    """
    texts = columns.plain(values)
    is_usual = pc.match_substring_regex(texts, _USUAL[kind]).fill_null(fill_value=False)
    return columns.only(texts, is_usual), columns.only(texts, pc.invert(is_usual))


def _compared(number_filter: NumberFilter, text: str) -> bool | None:
    try:
        return label_value_parsing.compare(number_filter, text)
    except ValueError:
        return None
