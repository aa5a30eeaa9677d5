"""Computes the values of a LogQL label for a batch, for ordinary records and for those pushed through Loki's API.

A label has two definitions. For an ordinary record, it is a stored field (`nodes.query.evaluation.logql_labels`). A
record that was *pushed* through Loki's API has the field LAYOUT, which tells how to restore its line and its labels.
For such a record, the label's `reading` says what to compute from those. A batch may have both types of records.
"""

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns
from common.query.conditions.search_cost_limits import TimeBudget
from common.query.labels.loki_labels import Label
from common.query.loki.pushed_line_expressions import Asked, decode_reading
from common.query.values.text_normalisation import LAYOUT
from nodes.query.evaluation import logql_labels, rebuild_json_lines
from nodes.query.evaluation.batch_after_stages import StagedBatch, spread
from nodes.query.evaluation.loki_lines import logql_pipeline
from nodes.query.evaluation.loki_lines.restore_lines_and_labels import PushedRecords, StoredSearch
from nodes.query.shortcut_hooks import hook
from nodes.storage.arrow_batch_exports import Batch


def column(
    batch: Batch, label: Label, wanted: pa.Array, budget: TimeBudget, search: StoredSearch | None = None
) -> pa.Array:
    """Return a LogQL label's value for each message, with null for none. Where `wanted` is false, it is arbitrary.

    A label has two definitions. For a record that was *pushed* through Loki's API, `label.reading` says what to compute
    from its restored line, such as "`status` after `| json`". For any other record, it is usually a stored field.
    `search` evaluates a condition on stored values, which spares restoring some lines.
    """
    stored = batch.as_stored()
    plain = label._replace(reading="")

    def of_unpushed() -> pa.Array:
        """Return the label's values as they are defined for records that were not pushed."""
        # Two special labels stand for the original JSON line, and for the `__error__` that `| json` would give it.
        if label.or_text == "rebuilt":
            return rebuild_json_lines.rebuilt(stored, wanted, budget)
        if label.or_text == "error":
            return rebuild_json_lines.errors(stored, wanted, budget)
        return batch.field(plain.subject) if isinstance(batch, StagedBatch) else logql_labels.column(batch, plain)

    # Only pushed records have a layout. If no wanted record has one, the ordinary definition is enough.
    layouts = stored.field(LAYOUT) if label.reading else None
    if layouts is None:
        return of_unpushed()
    is_pushed = pc.and_(layouts.is_valid(), wanted)
    if not is_pushed.true_count:
        return of_unpushed()

    # Compute the values of the pushed records, and fill in those of any others.
    values = of_pushed(stored, label, is_pushed, budget, search)
    if is_pushed.true_count == wanted.true_count:
        return values
    return logql_labels.coalesced(values, columns.only(of_unpushed(), layouts.is_null()))


@hook
def of_pushed(batch: Batch, label: Label, mask: pa.Array, budget: TimeBudget, search: StoredSearch | None) -> pa.Array:
    """Compute a label for the pushed records that `mask` selects, with null for the batch's other messages."""
    # The reading is the question to ask of each restored line, such as "the label `status` after `| json`".
    reading = decode_reading(label.reading)
    if reading.asked is Asked.NOTHING:
        return pa.nulls(len(batch), pa.string())

    # There is usually one slice. Records with more layouts than their cache can hold are processed in several.
    pieces = [logql_pipeline.read(records, reading) for records in PushedRecords(batch, mask, budget, search).slices()]
    values = pa.concat_arrays(list(map(columns.plain, pieces))) if len(pieces) > 1 else pieces[0]
    return spread(columns.widened(values), mask)
