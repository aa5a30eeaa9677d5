"""Reads a label of pushed lines straight from its field, if all layouts of a batch have it there.

Shippers mostly send the same labels with every line. The layout of each single record then does not matter.
"""

import pyarrow as pa

from common.query.arrow import columns
from common.query.labels.loki_labels import DETECTED_LEVEL, Label
from common.query.loki import restoring_pushed_lines
from common.query.loki.pushed_line_expressions import Asked, decode_reading
from common.query.loki.restoring_pushed_lines import HoleSource
from common.query.values.text_normalisation import LAYOUT
from nodes.query.evaluation.loki_lines import label_values
from nodes.query.shortcut_hooks import shortcut_for
from nodes.storage.arrow_batch_exports import Batch


@shortcut_for(label_values.of_pushed)
def _from_field(batch: Batch, label: Label, mask: pa.Array, *_: object) -> pa.Array | None:
    reading = decode_reading(label.reading)
    # A record without `detected_level` gets its derived level instead.
    if reading.stages or reading.asked not in (Asked.LABEL, Asked.STREAM_LABEL) or reading.label == DETECTED_LEVEL:
        return None
    layouts = batch.field(LAYOUT)
    if not isinstance(layouts, pa.DictionaryArray) or len(layouts.dictionary) > mask.true_count:
        return None

    # The dictionary may also have the layouts of other rows, which can only make this decline.
    label_halves = {restoring_pushed_lines.halves(layout)[0] for layout in layouts.dictionary.to_pylist()}
    sources = {restoring_pushed_lines.decode_labels(half).stream.get(reading.label) for half in label_halves}
    match list(sources):
        case [HoleSource(field=field)] if (values := batch.field(field)) is not None:
            return columns.only(columns.widened(values), mask)
    return None
