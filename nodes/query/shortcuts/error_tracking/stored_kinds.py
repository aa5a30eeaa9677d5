"""Takes each row's `@record(kind)` from the index instead of computing it, whatever the search is.

The index assigns each row to a *group* with the same kind; see `__init__.py`. The groups also tell
which texts contain a duration, so the patterns with which the Changes view extracts durations are applied to no others.
"""

from collections.abc import Callable
from typing import cast

import pyarrow as pa
import pyarrow.compute as pc

from common.query.column_types import column_name
from common.query.condition_tree import Builtin
from common.query.error_tracking import classify_record
from common.query.group_by_dimensions import RECORD_KEY
from common.query.stages.extract import FirstMatch
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.error_tracking import message_kinds
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts.error_tracking import stored_format
from nodes.query.shortcuts.normalised_extract import matches_among
from nodes.storage.arrow_batch_exports import Batch


@shortcut_for(message_kinds.of_batch)
def _kinds(batch: Batch, mask: pa.Array, spell: Callable[[str], str] = classify_record.spelled) -> pa.Array | None:
    """Return the kind of each selected message from its stored group. Decline if the part has no stored kinds."""
    stored = batch.as_stored()
    if not (stored.index and stored.file_rows and (groups := stored_format.read_groups(stored.index))):
        return None

    # The index has each row's group as a code, and each group's key. Convert the key once for each group in use.
    used = stored_format.read_codes(stored.index, groups, stored.file_rows).filter(mask).dictionary_encode()
    all_keys = cast("list[str]", groups.values[RECORD_KEY])
    kinds = pa.array([spell(all_keys[code]) for code in used.dictionary.to_pylist()], pa.string())
    return kinds.dictionary_encode().take(used.indices)


@shortcut_for(BatchRows.compute_from_text)
def _durations(rows: BatchRows, function: object) -> pa.Array | None:
    """Run an extraction of a duration only on the rows that are known to have one; decline for any other pattern.

    A few such patterns were already run when the index was built. It stores each row's group, and for each group
    whether the pattern found a value (anything but None).
    """
    stored = rows.batch.stored
    if not (isinstance(function, FirstMatch) and (text_duration := stored_format.place_of(function.stage))):
        return None
    if not (stored.index and stored.file_rows and (groups := stored_format.read_groups(stored.index))):
        return None
    if text_duration.field not in groups.values or rows.batch.written_field(column_name(Builtin.TEXT)):
        return None
    fits = pa.array([value is not None for value in groups.values[text_duration.field]], pa.bool_())
    wanted = pc.and_(rows.batch.mask, fits.take(stored_format.read_codes(stored.index, groups, stored.file_rows)))
    return matches_among(rows, function, wanted)
