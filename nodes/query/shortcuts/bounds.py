"""Skips a part of a file for a comparison such as `took>5000`, if the field's minimum and maximum both fail it.

The index of each part stores those two bounds for each numeric field.
"""

from common.query.conditions import condition_tree
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts.index_lookups import pruning_by_column_type
from nodes.storage.search_index_exports import PartIndex


@shortcut_for(pruning_by_column_type.may_pass)
def _outside_bounds(term: condition_tree.ParsingTerm, column: str, part: PartIndex) -> bool | None:
    bounds = part.entry.number_bounds.get(column)
    return False if bounds and isinstance(term, condition_tree.Compare) and not _may_compare(term, bounds) else None


def _may_compare(term: condition_tree.Compare, bounds: tuple[float, float]) -> bool:
    """Return False if no number between a field's minimum and maximum (`bounds`) passes a comparison.

    The relation is one of <, <=, > and >=, so if any number in between passes, one of the two bounds does too.
    """
    number = float(term.number)
    # Very large integers may differ although they are equal as floats, so a tie with a bound proves nothing.
    if abs(number) >= condition_tree.EXACT_FLOATS and number in bounds:
        return True
    return any(condition_tree.RELATIONS[term.relation](bound, number) for bound in bounds)
