"""The values of a label whose subject has a reading, in batches and parts that may have both kinds of records."""

from collections import Counter
from collections.abc import Callable

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns
from common.query.cost import TimeBudget
from common.query.labels import DEFAULTS, DETECTED_LEVEL, SERVICE_NAME, Label
from common.query.loki import notes
from common.query.loki.clocks import Clock
from common.query.loki.notes import LOKI_SERVICE_LABELS, HoleSource
from common.query.loki.readings import Asked, decode_reading
from common.query.text import LAYOUT
from common.query.tree import Builtin, Subject
from nodes.query import labels
from nodes.query.pushed import pipeline
from nodes.query.pushed.records import PushedRecords, StoredSearch
from nodes.query.staged import StagedBatch, spread
from nodes.storage.batch import Batch
from nodes.storage.index import PartIndex


def column(
    batch: Batch, label: Label, wanted: pa.Array, budget: TimeBudget, search: StoredSearch | None = None
) -> pa.Array:
    """The value of any label for each message, with null for none. Where `wanted` is false, it is arbitrary."""
    stored = batch.stored if isinstance(batch, StagedBatch) else batch
    plain = label._replace(reading="")

    def of_others() -> pa.Array:
        return batch.field(plain.subject) if isinstance(batch, StagedBatch) else labels.column(batch, plain)

    may_have_pushed = label.reading and not (stored.index and stored.index.lacks(LAYOUT))
    if not may_have_pushed or (layouts := stored.field(LAYOUT)) is None:
        return of_others()
    is_pushed = pc.and_(layouts.is_valid(), wanted)
    if not is_pushed.true_count:
        return of_others()
    values = _of_pushed(stored, label, is_pushed, budget, search)
    if is_pushed.true_count == wanted.true_count:
        return values
    return labels.coalesced(values, columns.only(of_others(), layouts.is_null()))


def sources_in(part: PartIndex, label: Label) -> list[Subject] | None:
    """`labels.sources_in` for any label; None if no fields give its value in all messages of a part."""
    if not label.reading or part.lacks(LAYOUT):
        return labels.sources_in(part, label)
    reading = decode_reading(label.reading)
    if reading.stages or reading.label != label.name or not part.has_everywhere(LAYOUT):
        return None
    if reading.asked is Asked.STREAM_LABEL and label.name != DETECTED_LEVEL:
        return _sent_fields(part, label.name, lambda layout: layout.stream)
    if reading.asked is not Asked.LABEL:
        return None
    fields = _sent_fields(part, label.name, lambda layout: layout.metadata | layout.stream)
    return [*fields, Builtin.LEVEL] if fields is not None and label.name == DETECTED_LEVEL else fields


def may_have_value(part: PartIndex, label: Label) -> bool:
    """False if the layouts of a part show that none of its pushed records gives a label a value."""
    reading = decode_reading(label.reading)
    if reading.asked is not Asked.IN_CLOCK or not (found := part.cube([LAYOUT])):
        return True
    layouts = (notes.decode_line(notes.halves(note)[1]) for note in found[1].values[1 + found[0].index(LAYOUT)])
    holes = {source.hole for layout in layouts for source in layout.sources}
    return any(isinstance(hole, Clock) and hole.may_contain(reading.label) for hole in holes)


def _of_pushed(batch: Batch, label: Label, mask: pa.Array, budget: TimeBudget, search: StoredSearch | None) -> pa.Array:
    reading = decode_reading(label.reading)
    if reading.asked is Asked.NOTHING:
        return pa.nulls(len(batch), pa.string())
    pieces = [pipeline.read(records, reading) for records in PushedRecords(batch, mask, budget, search).slices()]
    values = pa.concat_arrays(list(map(columns.plain, pieces))) if len(pieces) > 1 else pieces[0]
    if isinstance(values, pa.DictionaryArray) and values.type.index_type != pa.int32():
        values = pa.DictionaryArray.from_arrays(values.indices.cast(pa.int32()), values.dictionary, safe=False)
    return spread(values, mask)


def _sent_fields(
    part: PartIndex, name: str, labels_of: Callable[[notes.LabelLayout], dict[str, notes.Part]]
) -> list[Subject] | None:
    """The fields that have the value of a sent label, if no record has one of them for another reason."""
    if not (found := part.cube([LAYOUT])):
        return None
    axis, cube = 1 + found[0].index(LAYOUT), found[1]
    records = Counter[int]()
    for code, count in zip(cube.codes[axis], cube.counts, strict=True):
        records[code] += count
    names = (name, *LOKI_SERVICE_LABELS) if name == SERVICE_NAME else (name,)
    used, senders = set[str](), Counter[str]()  # the fields that some record takes; how many records have sent each
    for code, count in records.items():
        sent = labels_of(notes.decode_labels(notes.halves(cube.values[axis][code])[0]))
        value = sent.get(name)
        if isinstance(value, HoleSource) and value.field in names:
            used.add(value.field)
        elif value not in (None, DEFAULTS.get(name)):
            return None
        for field in names:
            senders[field] += count * (sent.get(field) == HoleSource(notes.Hole.FIELD, field))
    if all(field in part.entry.fields and part.values(field).messages == senders[field] for field in used):
        return [field for field in names if field in used]
    return None
