"""Speeds up the list of fields: takes a field's most frequent values from a part's index, if all its messages match."""

from typing import Any

import pyarrow as pa

from common.query.protocol.summary_requests import Survey
from common.query.records.service_and_host import FROM_FIELDS
from nodes.query.reducers.base import Reducer
from nodes.query.reducers.field_listing import CountedField, FieldReducer
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex, Values


@shortcut_for(FieldReducer.count_field)
def _count_listed(reducer: FieldReducer, name: str, batch: Batch, mask: pa.Array) -> list[CountedField] | None:
    """Return a field's value counts from the index. Decline unless the batch is a whole part that matches entirely."""
    if not (batch.index and batch.is_whole_part) or mask.false_count:
        return None
    if not (listed := _listed(reducer.request, batch.index, name)):
        return None
    return [CountedField(name, listed.messages, listed.values, listed.counts, listed.has_more)]


@shortcut_for(Reducer.is_summarised)
def _lists_all(reducer: Reducer[Any], part: PartIndex) -> bool | None:
    """Return True if a part's index has everything that a list of fields asks for, so that no row is read.

    Otherwise return None, which declines. The index cannot help with a search, or with a derived name like `@service`.
    """
    request = reducer.request
    if not isinstance(request, Survey) or request.search or request.name in FROM_FIELDS:
        return None
    if part.may_have_long_entries():  # The index counts each part of a long entry.
        return None
    if request.name:
        return part.lacks(request.name) or bool(_listed(request, part, request.name)) or None

    # All fields are wanted. The index lists only the values of those that have a column, and not of the overflow.
    return not part.entry.may_have_overflow or None


def _listed(request: Survey, part: PartIndex, name: str) -> Values | None:
    """Return the most frequent values of a field from a part's index, or None if they are missing or not enough."""
    if name not in part.entry.fields or request.name in FROM_FIELDS:
        return None
    values = part.values(name)

    # A request for one field wants more values than an index keeps, so the list must be complete. It also covers all
    # Unicode compositions of the name, so a name beyond ASCII may stand for several fields.
    return None if request.name and (values.has_more or not name.isascii()) else values
