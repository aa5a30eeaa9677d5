"""Rebuilds the original Loki push from a stored message, so that an import can mask its line and its labels."""

from collections.abc import Mapping

from common.protocol.log_message import FieldValue, Message, fields_of
from common.query.loki import restoring_pushed_lines
from common.query.values.text_normalisation import LAYOUT, REMAINDER, as_text
from facade.ingest.record_types import LogRecord
from facade.loki.storing.pushed_record_types import Push, PushedRecord


def with_push(record: LogRecord, message: Message) -> LogRecord:
    """Return the record with the line, labels and metadata that were pushed, restored from the message's layout.

    The layout is a hidden field; see `fields_to_restore_lines`. It is removed, as are the fields that repeat a label. A
    record without a layout is returned unchanged.
    """
    if LAYOUT not in record.fields:
        return record

    # The first half of the layout lists the labels and the metadata. `_filled` looks up their values in the fields.
    stored = fields_of(message.fields)
    labels_part, _ = restoring_pushed_lines.halves(as_text(stored[LAYOUT]))
    stream, metadata = restoring_pushed_lines.sent_labels(labels_part)
    line = restoring_pushed_lines.restore(message.id, message.msg, stored, "").line
    push = Push(line, _filled(stream, stored), _filled(metadata, stored))

    # The labels become the shared fields again, so the record's own fields are the rest.
    fields = {
        name: value
        for name, value in {**record.fields, **record.shared}.items()
        if name not in (LAYOUT, REMAINDER) and value != push.labels.get(name)
    }
    return PushedRecord(record.text, fields, shared=push.labels, push=push)


def _filled(labels: Mapping[str, restoring_pushed_lines.Part], fields: Mapping[str, FieldValue]) -> dict[str, str]:
    return {name: part if isinstance(part, str) else as_text(fields.get(name, "")) for name, part in labels.items()}
