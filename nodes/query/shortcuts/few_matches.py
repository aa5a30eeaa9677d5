"""Speeds up listing the fields of a few matches, by reading their rows once instead of reading column by column.

Each read of a column has a fixed cost, which dominates if there are few rows.
"""

from collections import Counter
from collections.abc import Sequence

import pyarrow as pa

from common.query.grouping.group_by_dimensions import VALUE_CHARACTERS
from nodes.query.reducers.field_listing import CountedField, FieldReducer
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.arrow_batch_exports import Batch

FEW_MATCHES = 500  # Python counts so many values as quickly as Arrow, and a list has room for them all.


@shortcut_for(FieldReducer.count_fields)
def _count_rows(reducer: FieldReducer, names: Sequence[str], batch: Batch, mask: pa.Array) -> list[CountedField] | None:
    """Count the values of each field in Python. Decline if there are many matches, or the index has the counts."""
    # If a whole part of a file matches, its index has the counts, which is faster still.
    is_listed = batch.is_whole_part and not mask.false_count
    if reducer.request.name or is_listed or mask.true_count > FEW_MATCHES:
        return None

    # This reads the rows at once, as a list of values for each field that has a column. It is empty if the batch does
    # not support that.
    cells = batch.cells_where(mask)
    if not cells:
        return None
    fields = []
    for name in names:
        if name not in cells:  # The field has no column of its own, so count it in the usual way.
            fields += reducer.count_field(name, batch, mask)
        elif counts := Counter(value[:VALUE_CHARACTERS] for value in cells[name] if value is not None):
            fields.append(CountedField(name, counts.total(), list(counts), list(counts.values()), has_more=False))
    return fields
