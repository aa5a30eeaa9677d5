"""Masks a message that has been stored before, for `threefold import --mask`.

A stored message has all its fields in one object. The masker needs them as they arrived: those of the line apart from
those of its shipper, and with the line that was pushed through Loki's API.
"""

from collections.abc import Mapping

from common import ids
from common.config import Limits
from common.protocol.content import Message
from common.query import sources
from common.query.loki import notes
from common.query.text import LAYOUT, REMAINDER, FieldValue, as_text, fields_of
from common.query.tree import Builtin
from facade.ingest.encoding.fields import FieldEncoder
from facade.ingest.filters.masking import UNNAMED, Masker, fields_as_sent
from facade.ingest.loki.layouts import LayoutWriter
from facade.ingest.loki.records import Push, PushedRecord
from facade.ingest.records import LogRecord


def masked_message(message: Message, masker: Masker, limits: Limits) -> Message:
    """The message with its secrets masked, under the same id; the message itself if it has none."""
    record = _as_arrived(message)
    masked = masker.masked(record)
    if masked == record:
        return message
    text, fields = FieldEncoder(limits).encode_one(masked.text, {**masked.shared, **masked.fields})
    if isinstance(masked, PushedRecord):  # The old notes may have a copy of the secret, so they are written anew.
        text, fields = LayoutWriter().of_record(masked, text, fields, ids.time_ns(message.id))
    return message._replace(msg=text, fields=fields)


def _as_arrived(message: Message) -> LogRecord:
    fields = fields_as_sent(message.fields)
    if LAYOUT in fields:
        push = _push_of(message)
        of_line = {
            name: value
            for name, value in fields.items()
            if name not in (LAYOUT, REMAINDER) and value != push.labels.get(name)
        }
        return PushedRecord(message.msg, of_line, shared=push.labels, push=push)

    # A field of the line is masked if its value lies within a secret. That must not hit the service that a shipper
    # has added, such as `cart` beside a token with the scope `cart:read`.
    services = [
        name for name in fields if name in sources.FIELDS[Builtin.SERVICE] and not _is_of_line(name, message.msg)
    ]
    shared = {name: fields.pop(name) for name in services}
    return LogRecord(message.msg, fields, shared=shared)


def _is_of_line(field: str, text: str) -> bool:
    return field.removeprefix("prefix.") in UNNAMED or f"{field}=" in text


def _push_of(message: Message) -> Push:
    fields = fields_of(message.fields)
    labels_part, _ = notes.halves(as_text(fields[LAYOUT]))
    stream, metadata = notes.sent_labels(labels_part)
    line = notes.restore(message.id, message.msg, fields, "").line
    return Push(line, _filled(stream, fields), _filled(metadata, fields))


def _filled(labels: Mapping[str, notes.Part], fields: Mapping[str, FieldValue]) -> dict[str, str]:
    return {name: part if isinstance(part, str) else as_text(fields.get(name, "")) for name, part in labels.items()}
