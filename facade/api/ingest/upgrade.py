"""Amends messages that nodes have refused because of an earlier release, so that they can be sent again.

Earlier releases have lower limits. While one of them runs, nodes refuse large fields. And a record that one of them has
truncated differs from its own retry, although both have the same idempotency key.
"""

import json
from collections.abc import Callable

from msgspec import structs

from common.config import Limits
from common.protocol.content import MESSAGE_BYTES, OLD_FIELDS_BYTES, Message, text_bytes
from facade.api.ingest.fields import CUT, DROPPED, GAP, FieldEncoder
from facade.api.ingest.records import line_of

OLD_DEFAULTS = Limits(fields=32, fields_bytes=4_096)

# Takes a retry and the message that owns its key, None if that cannot be read. If both stem from the same record,
# returns the retry with the content that was stored.
Reconcile = Callable[[Message, Message | None], Message | None]


def within_old_limit(message: Message, limits: Limits) -> Message:
    """The message with fields that earlier releases accept."""
    encoder = FieldEncoder(structs.replace(limits, fields_bytes=OLD_FIELDS_BYTES))
    return message._replace(fields=encoder.encode_one("", json.loads(message.fields))[1])


def may_have_been_truncated(message: Message) -> bool:
    """False for a message that earlier releases stored whole by default."""
    fields = message.fields
    return text_bytes(fields) > OLD_DEFAULTS.fields_bytes or fields.count('":') > OLD_DEFAULTS.fields or CUT in fields


def same_record(retry: Message, stored: Message | None) -> Message | None:
    """Reconcile a retry with a truncated version of itself."""
    if stored is None:
        return None
    kept, fields = json.loads(stored.fields or "{}"), json.loads(retry.fields or "{}")
    cut, dropped = str(kept.pop(CUT, "")), kept.pop(DROPPED, 0)
    matches = (
        (cut or dropped)
        and (stored.msg == retry.msg or (cut.startswith("msg") and _same_start(stored.msg, retry.msg)))
        and all(
            value == fields[name] or (cut and _same_start(value, fields[name])) if name in fields else DROPPED in fields
            for name, value in kept.items()
        )
    )
    return retry._replace(msg=stored.msg, fields=stored.fields) if matches else None


def same_line(retry: Message, stored: Message | None) -> Message | None:
    """Like `same_record`; the stored text may also have a final newline, which 0.0.2 kept in records of shippers."""
    text = stored.msg if stored else f"{retry.msg}\n"
    if text != retry.msg == line_of(text) and text_bytes(text) <= MESSAGE_BYTES:
        return retry._replace(msg=text)
    return same_record(retry, stored)


def same_text(retry: Message, stored: Message | None) -> Message:
    """Reconcile whatever the fields are: in 0.0.2, `/facade` stored none."""
    return retry._replace(fields=stored.fields if stored else "")


def _same_start(first: object, second: object) -> bool:
    if not isinstance(first, str) or not isinstance(second, str):
        return False
    first, second = first.partition(GAP)[0], second.partition(GAP)[0]
    return first.startswith(second) or second.startswith(first)
