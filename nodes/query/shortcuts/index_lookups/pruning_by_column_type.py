"""Uses the types and values that an index knows to rule out a column for a term that parses values.

For example, a column without arrays cannot have an element, and a column of numbers has no unreadable number.
"""

import pyarrow as pa

from common.query.conditions import condition_tree
from nodes.query.evaluation.typed_value_terms import accepted
from nodes.query.shortcut_hooks import hook
from nodes.storage.search_index_exports import FIELD, PartIndex


@hook
def may_pass(term: condition_tree.ParsingTerm, column: str, part: PartIndex) -> bool:
    """Return False if the index shows that no value of a column passes a term that parses values.

    Two types of term can be ruled out. HasElement looks inside arrays, so it needs a column with an array. Unreadable
    looks for a value that cannot be parsed, such as "n/a" for a number, so it fails if all values can be.
    """
    entry = part.entry
    bounds = entry.number_bounds.get(column)
    if isinstance(term, condition_tree.HasElement):
        # Terminal colour codes before the "[" would hide an array from the index.
        return part.may_have_colours(column) or column in entry.array_columns
    if not (isinstance(term, condition_tree.Unreadable) and column.startswith(FIELD)):
        return True

    def is_readable() -> bool:
        """Check whether the index shows that every value of the column can be parsed as the term's type."""
        # The index has bounds only for a column in which every value is a number.
        if bounds and term.kind in ("number", "size"):
            return True
        known = part.values(column.removeprefix(FIELD))
        if column not in entry.text_columns and term.kind in ("number", "size"):
            # A column without strings has only numbers and booleans. The listed values may be incomplete, but this term
            # only serves a hint, which may miss one boolean among countless numbers.
            return {"true", "false"}.isdisjoint(known.values)
        return known.is_complete and not accepted(term, pa.array(known.values, pa.string())).true_count

    # The proof is cached under this name, and an earlier scan of all rows may have supplied it.
    return not part.is_proven(f"{term.kind} in {column}", is_readable)


def confirm_readable(term: condition_tree.Unreadable, part: PartIndex) -> None:
    """Note for `may_pass` that a scan of a whole part has found no value that passes a term."""
    if isinstance(term.subject, str):
        part.confirm(f"{term.kind} in {FIELD}{term.subject}")
