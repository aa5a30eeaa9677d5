"""Decides whether a scan can read several parts of files as one batch, which has only fields and levels."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from common.protocol.search import condition_of, search_cost, stages_of
from common.query import tree
from common.query.dimensions import LEVEL
from common.query.sources import SUBJECTS
from nodes.query.evaluation.dimensions import is_stored_name
from nodes.query.reducers.base import Reducer
from nodes.query.resources.limits import ORDINARY_COST

COLUMN_BYTES = 24  # Each field, dimension or aggregate takes about so much memory for a row.
LEAST_COLUMNS = 4  # Batches that are longer than this allows would be no faster.

# These are computed for each part singly. In a term, the names would stand for stored fields.
_DERIVED = {tree.Builtin.LEVEL, *SUBJECTS.values()}
_DERIVED_NAMES = {LEVEL, *SUBJECTS}


class JoinPlan(NamedTuple):
    """The stored fields that a scan reads, and the limit on the rows of a batch. Without fields, nothing is joined."""

    fields: Sequence[str] = ()
    rows: int = 0


def plan(reducer: Reducer[Any]) -> JoinPlan:
    search = reducer.request.search
    inputs = reducer.unordered_inputs()
    if inputs is None or stages_of(search) or search_cost(search) + reducer.condition_cost > ORDINARY_COST:
        return JoinPlan()
    subjects, conditions = inputs
    terms = [term for condition in (condition_of(search), *conditions) for term, _ in tree.terms(condition)]
    if any(isinstance(term, tree.IsNumber) for term in terms):  # It needs the types of the values.
        return JoinPlan()
    needed = (set(subjects) - _DERIVED_NAMES) | {term.subject for term in terms}
    needed -= _DERIVED
    fields = [subject for subject in needed if isinstance(subject, str) and is_stored_name(subject)]
    if len(fields) < len(needed):
        return JoinPlan()
    row_bytes = COLUMN_BYTES * max(len(subjects), len(fields), LEAST_COLUMNS)
    return JoinPlan(fields, reducer.limits.memory.merged_bytes // row_bytes)
