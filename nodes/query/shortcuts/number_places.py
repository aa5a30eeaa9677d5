"""Speeds up a search for a whole number: decodes only those row groups of the texts for which the index lists it."""

import pyarrow as pa

from common.query.conditions import condition_tree
from nodes.query.evaluation.filters import Evaluator
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts.pruning import whole_number_in
from nodes.storage.search_index_exports import TEXT_COLUMN


@shortcut_for(Evaluator.rows_to_test)
def _listed_groups(evaluator: Evaluator, term: condition_tree.Term, column: str, wanted: pa.Array) -> pa.Array | None:
    """Decline for a field: the index knows only whether its whole column has the number, which `pruning` has asked."""
    if not evaluator.index or column != TEXT_COLUMN:
        return None
    rows = evaluator.index.rows_with_number(column, whole_number_in(term))
    return None if rows is None else evaluator.batch.within_part_rows(wanted, rows)
