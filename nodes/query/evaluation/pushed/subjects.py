"""The values of a label of LogQL, for batches and for the indexes of parts.

A label has two definitions. For an ordinary record, it is a stored field (`nodes.query.evaluation.labels`). A record
that was *pushed* through Loki's API has the field LAYOUT, which tells how to restore its line and its labels. For such
a record, the label's `reading` says what to compute from those. A batch may have both kinds of records.
"""

from collections import Counter
from collections.abc import Callable

import pyarrow as pa
import pyarrow.compute as pc

from common.query.arrow import columns
from common.query.cost import TimeBudget
from common.query.labels import DEFAULTS, DETECTED_LEVEL, Label
from common.query.loki import notes
from common.query.loki.clocks import Clock
from common.query.loki.notes import HoleSource
from common.query.loki.readings import Asked, PushReading, decode_reading
from common.query.sources import LOKI_SERVICE_LABELS, SERVICE_NAME
from common.query.text import LAYOUT
from common.query.tree import Builtin, Subject
from nodes.query.evaluation import json_lines, labels
from nodes.query.evaluation.pushed import pipeline
from nodes.query.evaluation.pushed.records import PushedRecords, StoredSearch
from nodes.query.evaluation.staged import StagedBatch, spread
from nodes.storage.batch import Batch
from nodes.storage.index import PartIndex


def column(
    batch: Batch, label: Label, wanted: pa.Array, budget: TimeBudget, search: StoredSearch | None = None
) -> pa.Array:
    """The value of any label for each message, with null for none. Where `wanted` is false, it is arbitrary."""
    part = batch.index if batch is batch.as_stored() and batch.is_whole_part else None
    if not (part and _is_as_sent(label)) or only_source(part, label):
        return _computed(batch, label, wanted, budget, search)

    def derive(whole: Batch) -> pa.Array:
        every_row = columns.constant(len(whole), value=True)
        return _computed(whole, label, every_row, budget, None).dictionary_encode()

    # The search for warnings reads these labels before the query does, and so does each panel of a dashboard.
    return batch.cached(label.subject, derive)


def _is_as_sent(label: Label) -> bool:
    """True for a label that needs neither the line nor a stage."""
    if label.or_text or not label.reading:
        return not label.or_text
    reading = decode_reading(label.reading)
    return not reading.stages and reading.asked in (Asked.STREAM_LABEL, Asked.LABEL)


def _computed(
    batch: Batch, label: Label, wanted: pa.Array, budget: TimeBudget, search: StoredSearch | None
) -> pa.Array:
    stored = batch.as_stored()
    plain = label._replace(reading="")

    def of_unpushed() -> pa.Array:
        if label.or_text == "rebuilt":
            return json_lines.rebuilt(stored, wanted, budget)
        if label.or_text == "error":
            return json_lines.errors(stored, wanted, budget)
        return batch.field(plain.subject) if isinstance(batch, StagedBatch) else labels.column(batch, plain)

    if not label.reading or (stored.index and stored.index.lacks(LAYOUT)):
        return of_unpushed()
    if stored.index and (field := only_source(stored.index, label)):
        return stored.field(field)
    layouts = stored.field(LAYOUT)
    if layouts is None:
        return of_unpushed()
    is_pushed = pc.and_(layouts.is_valid(), wanted)
    if not is_pushed.true_count:
        return of_unpushed()
    values = _of_pushed(stored, label, is_pushed, budget, search)
    if is_pushed.true_count == wanted.true_count:
        return values
    return labels.coalesced(values, columns.only(of_unpushed(), layouts.is_null()))


def line_bytes(batch: Batch, label: Label, wanted: pa.Array, budget: TimeBudget) -> pa.Array | None:
    """The size of each wanted value of `column`, if that has the lines as they were pushed; otherwise None."""
    if not label.reading or decode_reading(label.reading) != PushReading(Asked.LINE):
        return None
    stored = batch.as_stored()
    layouts = stored.field(LAYOUT)
    if layouts is None or not (is_pushed := pc.and_(layouts.is_valid(), wanted)).true_count:
        return None
    sizes = pa.concat_arrays([records.line_bytes() for records in PushedRecords(stored, is_pushed, budget).slices()])
    if is_pushed.true_count == wanted.true_count:
        return sizes
    others = columns.plain(column(batch, label, pc.and_not(wanted, is_pushed), budget))
    return pc.coalesce(spread(sizes, is_pushed), pc.binary_length(others)).filter(wanted)


def sources_in(part: PartIndex, label: Label) -> list[Subject] | None:
    """The fields from which a label takes its value in a part, by precedence; None if stored fields cannot tell it."""
    if not label.reading or part.lacks(LAYOUT):
        return labels.sources_in(part, label)
    # Fields can replace a reading only if it asks for this label as it was sent, and all records were pushed.
    reading = decode_reading(label.reading)
    if reading.stages or reading.label != label.name or not part.has_everywhere(LAYOUT):
        return None
    if reading.asked is Asked.STREAM_LABEL and label.name != DETECTED_LEVEL:
        return _sent_fields(part, label.name, lambda layout: layout.stream)
    if reading.asked is not Asked.LABEL:
        return None
    fields = _sent_fields(part, label.name, lambda layout: layout.metadata | layout.stream)
    if fields is not None and label.name == DETECTED_LEVEL:
        return [*fields, Builtin.LEVEL]  # A record that was sent without this label gets its derived level.
    return fields


def only_source(part: PartIndex, label: Label) -> str | None:
    """The field from which every record of a part takes a label, if there is one."""
    is_pushed = label.reading and part.has_everywhere(LAYOUT)
    if label.or_text or (not is_pushed and labels.simplified(label, part).origin):
        return None
    match sources_in(part, label):
        case [str(field)] if part.has_everywhere(field):
            return field
    return None


def may_have_value(part: PartIndex, label: Label) -> bool:
    """False if the layouts of a part show that none of its pushed records gives a label a value.

    They can show that only for the reading IN_CLOCK, which asks whether the timestamp in a line contains a word.
    """
    reading = decode_reading(label.reading)
    if reading.asked is not Asked.IN_CLOCK:
        return True
    named_cube = part.cube([LAYOUT])
    if not named_cube:
        return True
    field_names, cube = named_cube
    axis = 1 + field_names.index(LAYOUT)  # The first axis has the levels.
    holes: set[notes.Hole | Clock] = set()
    for layout in cube.values[axis]:
        _, line_half = notes.halves(layout)
        holes.update(source.hole for source in notes.decode_line(line_half).sources)
    return any(isinstance(hole, Clock) and hole.may_contain(reading.label) for hole in holes)


def _of_pushed(batch: Batch, label: Label, mask: pa.Array, budget: TimeBudget, search: StoredSearch | None) -> pa.Array:
    reading = decode_reading(label.reading)
    if reading.asked is Asked.NOTHING:
        return pa.nulls(len(batch), pa.string())
    pieces = [pipeline.read(records, reading) for records in PushedRecords(batch, mask, budget, search).slices()]
    values = pa.concat_arrays(list(map(columns.plain, pieces))) if len(pieces) > 1 else pieces[0]
    return spread(columns.widened(values), mask)


def _sent_fields(
    part: PartIndex, name: str, labels_of: Callable[[notes.LabelLayout], dict[str, notes.Part]]
) -> list[Subject] | None:
    """The fields that hold the label `name` as shippers sent it, in a part in which all records were pushed.

    A field may also come from the line itself, and is then no label. So this returns None unless the index proves that
    each record with one of these fields has sent it as a label. `labels_of` selects the labels of a layout that count.
    """
    records_by_labels = _records_by_labels(part)
    if not records_by_labels:
        return None

    # Loki copies `service_name` from another label if it was not sent.
    candidates = (name, *LOKI_SERVICE_LABELS) if name == SERVICE_NAME else (name,)
    used_fields = set[str]()  # Those from which some record takes the label.
    records_sending = Counter[str]()  # By field: how many records have sent it as a label.
    for labels_half, count in records_by_labels.items():
        sent = labels_of(notes.decode_labels(labels_half))
        value = sent.get(name)
        if isinstance(value, HoleSource) and value.field in candidates:
            used_fields.add(value.field)
        elif value not in (None, DEFAULTS.get(name)):  # The value is in the layout itself, or in some other field.
            return None
        for field in candidates:
            if sent.get(field) == HoleSource(notes.Hole.FIELD, field):
                records_sending[field] += count

    for field in used_fields:
        if field not in part.entry.fields or part.values(field).messages != records_sending[field]:
            return None
    return [field for field in candidates if field in used_fields]


def _records_by_labels(part: PartIndex) -> dict[str, int]:
    """The number of records with each first half of a layout; empty if no cube counts the layouts."""

    def count() -> pa.Array:
        records = Counter[str]()
        if named_cube := part.cube([LAYOUT]):
            field_names, cube = named_cube
            axis = 1 + field_names.index(LAYOUT)  # The first axis has the levels.
            halves = [notes.halves(layout)[0] for layout in cube.values[axis]]
            for code, messages in zip(cube.codes[axis], cube.counts, strict=True):
                records[halves[code]] += messages
        return pa.array([records], pa.map_(pa.string(), pa.int64()))

    return dict(part.derived(b"records by labels", count)[0].as_py())
