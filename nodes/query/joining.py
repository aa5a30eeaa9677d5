"""Decides whether a scan can read several parts of files as one batch, which has only fields and levels."""

from typing import Any

from common.protocol.search import condition_of, search_cost, stages_of
from common.query import tree
from common.query.dimensions import LEVEL
from common.query.sources import SUBJECTS
from nodes.query.dimensions import is_stored_name
from nodes.query.limits import ORDINARY_COST
from nodes.query.reducers.base import Reducer

# These are computed for each part singly. In a term, the names would stand for stored fields.
_DERIVED = {tree.Builtin.LEVEL, *SUBJECTS.values()}
_DERIVED_NAMES = {LEVEL, *SUBJECTS}


def fields_of(reducer: Reducer[Any]) -> list[str]:
    """The stored fields that a scan reads; none if joined batches cannot serve it."""
    search = reducer.request.search
    inputs = reducer.unordered_inputs()
    if inputs is None or stages_of(search) or search_cost(search) + reducer.condition_cost > ORDINARY_COST:
        return []
    subjects, conditions = inputs
    terms = [term for condition in (condition_of(search), *conditions) for term, _ in tree.terms(condition)]
    if any(isinstance(term, tree.IsNumber) for term in terms):  # It needs the types of the values.
        return []
    needed = (set(subjects) - _DERIVED_NAMES) | {term.subject for term in terms}
    needed -= _DERIVED
    fields = [subject for subject in needed if isinstance(subject, str) and is_stored_name(subject)]
    return fields if len(fields) == len(needed) else []
