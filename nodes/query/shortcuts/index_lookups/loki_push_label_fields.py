"""Works out from the index of a part which stored fields give a LogQL label, for records pushed through Loki's API.

This extends `logql_label_fields`. Each pushed record has a *layout*, which tells with which labels it was sent, and
where their values are stored. A label's *reading* is the question to answer for such a record. The index may have a
*cube*, a table of counts, of the part's layouts.
"""

from collections import Counter
from collections.abc import Callable
from typing import cast

import pyarrow as pa

from common.query.conditions.condition_tree import Builtin, Subject
from common.query.labels.loki_labels import DEFAULTS, DETECTED_LEVEL, Label
from common.query.loki import restoring_pushed_lines
from common.query.loki.pushed_line_expressions import Asked, decode_reading
from common.query.loki.rebuild_line_timestamps import Clock
from common.query.loki.restoring_pushed_lines import HoleSource
from common.query.records.service_and_host import LOKI_SERVICE_LABELS, SERVICE_NAME
from common.query.values.text_normalisation import LAYOUT
from nodes.query.shortcuts.index_lookups import logql_label_fields
from nodes.storage.search_index_exports import PartIndex


def sources_in(part: PartIndex, label: Label) -> list[Subject] | None:
    """Return the fields from which a LogQL label takes its value in a part, in order of precedence.

    For a record that was pushed through Loki's API, which has the field LAYOUT, the label's `reading` defines its value
    instead, such as "`app` as it was sent" or "`status` after `| json`". Return None if stored fields alone cannot tell
    that.
    """
    if not label.reading or part.lacks(LAYOUT):
        return logql_label_fields.sources_in(part, label)
    key = sources_in, label  # Planning, pruning and counting all ask for the same labels.
    if key not in part.verdicts:
        part.verdicts[key] = _pushed_sources(part, label)
    return cast("list[Subject] | None", part.verdicts[key])


def _pushed_sources(part: PartIndex, label: Label) -> list[Subject] | None:
    # Fields can replace a reading only if it asks for this label as it was sent, and all records were pushed.
    reading = decode_reading(label.reading)
    if reading.stages or reading.label != label.name or not part.has_everywhere(LAYOUT):
        return None

    # A selector sees only the labels of the stream. Elsewhere, the structured metadata counts too.
    if reading.asked is Asked.STREAM_LABEL and label.name != DETECTED_LEVEL:
        return _sent_fields(part, label.name, lambda layout: layout.stream)
    if reading.asked is not Asked.LABEL:
        return None
    fields = _sent_fields(part, label.name, lambda layout: layout.metadata | layout.stream)
    if fields is not None and label.name == DETECTED_LEVEL:
        return [*fields, Builtin.LEVEL]  # A record that was sent without this label gets its derived level.
    return fields


def only_source(part: PartIndex, label: Label) -> str | None:
    """Return the single field from which every record of a part takes a label, or None if there is no such field."""
    is_pushed = label.reading and part.has_everywhere(LAYOUT)

    # A label that falls back to the text, or that is derived from a record's origin, is more than one field.
    if label.or_text or (not is_pushed and logql_label_fields.simplified(label, part).origin):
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

    # The table of counts by layout lists all line templates of the part. A Clock is a hole for a timestamp in one.
    named_cube = part.cube([LAYOUT])
    if not named_cube:
        return True
    field_names, cube = named_cube
    axis = 1 + field_names.index(LAYOUT)  # The first axis has the levels.
    holes: set[restoring_pushed_lines.Hole | Clock] = set()
    for layout in cube.values[axis]:
        _, line_half = restoring_pushed_lines.halves(layout)
        holes.update(source.hole for source in restoring_pushed_lines.decode_line(line_half).sources)
    return any(isinstance(hole, Clock) and hole.may_contain(reading.label) for hole in holes)


def _sent_fields(
    part: PartIndex,
    name: str,
    labels_of: Callable[[restoring_pushed_lines.LabelLayout], dict[str, restoring_pushed_lines.Part]],
) -> list[Subject] | None:
    """Return the fields that hold the label `name` as shippers sent it, for a part of only pushed records.

    A stored field `app` may come from a label, but also from `"app":"x"` in the line itself. Each record's layout tells
    which labels it was sent with. So this compares, for each field, the number of records that sent it as a label with
    the number that have it, and returns None unless they are equal.

    `labels_of` selects the labels of a layout that count, such as only those of the stream.
    """
    records_by_labels = _records_by_labels(part)
    if not records_by_labels:
        return None

    # Loki copies `service_name` from another label if it was not sent.
    candidates = (name, *LOKI_SERVICE_LABELS) if name == SERVICE_NAME else (name,)
    used_fields = set[str]()  # Those from which some record takes the label.
    records_sending = Counter[str]()  # By field: how many records have sent it as a label.
    for labels_half, count in records_by_labels.items():
        sent = labels_of(restoring_pushed_lines.decode_labels(labels_half))

        # A HoleSource says in which field the label's value is stored. A string would be the value itself.
        value = sent.get(name)
        if isinstance(value, HoleSource) and value.field in candidates:
            used_fields.add(value.field)
        elif value not in (None, DEFAULTS.get(name)):  # The value is in the layout itself, or in some other field.
            return None
        for field in candidates:
            if sent.get(field) == HoleSource(restoring_pushed_lines.Hole.FIELD, field):
                records_sending[field] += count

    for field in used_fields:
        if field not in part.entry.fields or part.values(field).messages != records_sending[field]:
            return None
    return [field for field in candidates if field in used_fields]


def _records_by_labels(part: PartIndex) -> dict[str, int]:
    """Count a part's pushed records by the set of labels that they were sent with.

    A record's layout has two halves, of which the first encodes its labels, and that is the key here. The counts come
    from the index's table of counts (cube) by layout. Return {} if it has none.
    """

    def count() -> pa.Array:
        """Sum up the cube of layouts by their label half. The result is an Arrow map, which the index can cache."""
        records = Counter[str]()
        if named_cube := part.cube([LAYOUT]):
            field_names, cube = named_cube
            axis = 1 + field_names.index(LAYOUT)  # The first axis has the levels.
            halves = [restoring_pushed_lines.halves(layout)[0] for layout in cube.values[axis]]
            for code, messages in zip(cube.codes[axis], cube.counts, strict=True):
                records[halves[code]] += messages
        return pa.array([records], pa.map_(pa.string(), pa.int64()))

    return dict(part.derived(b"records by labels", count)[0].as_py())
