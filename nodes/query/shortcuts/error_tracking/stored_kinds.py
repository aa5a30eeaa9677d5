"""Takes each row's `@record(kind)` from the index instead of computing it, whatever the search is.

The index assigns each row to a *group* with the same kind; see `__init__.py`. The groups also tell
which texts contain a duration, so the patterns with which the Changes view extracts durations are applied to no others.

A part that is too small or too diverse has no groups. Errors, an error's page and a mark each scan it several times, so
the kinds that a scan has derived from its rows are cached.
"""

from collections.abc import Callable
from typing import cast

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow.columns import constant
from common.query.conditions.condition_tree import Builtin
from common.query.error_tracking import classify_record
from common.query.grouping.group_by_dimensions import RECORD_KEY
from common.query.pipelines.column_types import column_name
from common.query.stages.extract import FirstMatch
from nodes.query.evaluation.arrow_rows_for_stages import BatchRows
from nodes.query.evaluation.batch_after_stages import spread
from nodes.query.evaluation.error_tracking import message_kinds
from nodes.query.shortcut_hooks import shortcut_for
from nodes.query.shortcuts.error_tracking import stored_format
from nodes.query.shortcuts.normalised_extract import matches_among
from nodes.storage.arrow_batch_exports import Batch
from nodes.storage.search_index_exports import PartIndex

MOST_CACHED_BYTES = 2_000_000  # of one part. More would displace many cached results of other queries.

_KEYS = b"keys of kinds"  # the name of a part's cache entry


@shortcut_for(message_kinds.of_batch)
def _kinds(batch: Batch, mask: pa.Array, spell: Callable[[str], str] = classify_record.spelled) -> pa.Array | None:
    """Return the kind of each selected message from its stored group, or else through the part's cache."""
    stored = batch.as_stored()
    if not (stored.index and stored.file_rows and mask.true_count):
        return None
    groups = stored_format.read_groups(stored.index)
    if not groups:
        return message_kinds.spelled_keys(_cached_keys(stored, stored.index, stored.file_rows, mask), spell)

    # The index has each row's group as a code, and each group's key. Convert the key once for each group in use.
    used = stored_format.read_codes(stored.index, groups, stored.file_rows).filter(mask).dictionary_encode()
    all_keys = cast("list[str]", groups.values[RECORD_KEY])
    kinds = pa.array([spell(all_keys[code]) for code in used.dictionary.to_pylist()], pa.string())
    return kinds.dictionary_encode().take(used.indices)


def _cached_keys(batch: Batch, part: PartIndex, rows: range, mask: pa.Array) -> pa.Array:
    """Return the key of each selected message's kind, and derive only those that no earlier scan has derived.

    The cache has a dictionary array for the whole part, with null for the rows whose kind is still unknown.
    """
    start = rows.start - part.rows.start
    keys: pa.Array = part.recall(_KEYS)
    is_missing = mask if keys is None else pc.and_(mask, keys.slice(start, len(rows)).is_null())
    if is_missing.true_count:
        before, after = constant(start, value=False), constant(part.rows.stop - rows.stop, value=False)
        derived = spread(message_kinds.keys_of(batch, is_missing), pa.concat_arrays([before, is_missing, after]))
        keys = derived if keys is None else message_kinds.coalesced([keys, derived])
        if keys.nbytes <= MOST_CACHED_BYTES:
            part.remember(_KEYS, keys, keys.nbytes)
    used = keys.indices.slice(start, len(rows)).filter(mask).dictionary_encode()
    return pa.DictionaryArray.from_arrays(used.indices, keys.dictionary.take(used.dictionary))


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
