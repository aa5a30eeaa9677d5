"""Takes a label of LogQL straight from a field, where the index proves that no layout or origin changes it."""

import pyarrow as pa

from common.query.labels import Label
from common.query.text import LAYOUT
from nodes.query.evaluation import labels
from nodes.query.evaluation.pushed import subjects
from nodes.query.hooks import shortcut_for
from nodes.query.shortcuts.index import label_fields, pushed_fields
from nodes.storage.batch import Batch


@shortcut_for(subjects.column)
def _from_its_field(batch: Batch, label: Label, *_: object) -> pa.Array | None:
    stored = batch.as_stored()
    if not (label.reading and stored.index) or stored.index.lacks(LAYOUT):
        return None
    field = pushed_fields.only_source(stored.index, label)
    return stored.field(field) if field else None


@shortcut_for(labels.column)
def _without_origin(batch: Batch, label: Label) -> pa.Array | None:
    simplified = label_fields.simplified(label, batch.index) if batch.index else label
    return None if simplified == label else labels.column(batch, simplified)
