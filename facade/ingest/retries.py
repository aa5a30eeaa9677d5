"""Recognises the retry of a record that is stored in another form, which nodes take for a conflict of keys.

Nodes compare bytes. But `/facade` compares only the text, and a record may have been stored under other limits, or by
an earlier release that parsed less. Such a retry is sent again with the stored content, so that the node replays it.
"""

import json
import re
from collections.abc import Callable

from common.config import Limits
from common.formats.timestamps import CLOCK_NAMES
from common.formats.wrappers import TIME_NAMES, unwrapped
from common.protocol.content import MESSAGE_BYTES, Message, text_bytes
from common.times import SINCE_S
from facade.ingest.fields import CUT, DROPPED, GAP, FieldEncoder
from facade.ingest.lines import LineReader
from facade.ingest.records import LogRecord, Reading, line_of

OLD_DEFAULTS = Limits(fields=32, fields_bytes=4_096)
_SUFFIX = re.compile(r"(?:_extracted)++(?=\.|\Z)")

# Takes a retry and the message that owns its key, None if that cannot be read. If both stem from the same record,
# returns the retry with the content that was stored.
Reconcile = Callable[[Message, Message | None], Message | None]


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


def same_document(retry: Message, stored: Message | None, limits: Limits) -> Message | None:
    """Like `same_record`; the stored message may also lack what its line holds, which 4a33425 did not read.

    Times are not compared, as in any retry: a member that was a field then may be the time of the record now.
    """
    if stored is None:
        return None
    encoder, kept = FieldEncoder(limits), json.loads(stored.fields or "{}")
    if stored.msg != retry.msg:
        if "MESSAGE" not in kept or unwrapped(stored.msg)[0] != unwrapped(retry.msg)[0]:
            return same_record(retry, stored)
        del kept["MESSAGE"]  # it was an array of bytes, so the whole record became the text
    for reading in (Reading.KEEP, Reading.VERBATIM):
        record = LineReader().read(LogRecord(retry.msg, kept, reading=reading))
        if _undated(encoder.encode_one(record.text, record.fields)[1]) == _undated(retry.fields):
            return retry._replace(msg=stored.msg, fields=stored.fields)
    if _is_crowded_version(retry.fields, json.loads(stored.fields or "{}")):
        return retry._replace(msg=stored.msg, fields=stored.fields)
    return same_record(retry, stored)


def same_text(retry: Message, stored: Message | None) -> Message:
    """Give a retry the stored fields, so that only texts are compared. In 0.0.2, `/facade` stored no fields."""
    return retry._replace(fields=stored.fields if stored else "")


def _is_crowded_version(fields: str, kept: dict[str, object]) -> bool:
    """True if `fields` were truncated, perhaps to make room for parsed ones, and otherwise agree with `kept`."""
    given = json.loads(fields or "{}")
    cut, dropped = given.pop(CUT, ""), given.pop(DROPPED, 0)
    return bool(cut or dropped) and all(
        value == given[name] or (cut and _same_start(value, given[name])) if name in given else dropped
        for name, value in kept.items()
        if name not in (CUT, DROPPED) and not _is_time(name, value)
    )


def _undated(fields: str) -> set[tuple[str, str]]:
    """The fields that are no times, without the suffixes that tell equal names apart."""
    named = ((_SUFFIX.sub("", name), value) for name, value in json.loads(fields or "{}").items())
    return {(name, line_of(value)) for name, value in named if not _is_time(name, value)}


def _is_time(name: str, value: object) -> bool:
    """False also for a number that is too small, such as a duration that is named `time`."""
    outer, dot, _ = name.partition(".")
    is_small = isinstance(value, int | float) and value < SINCE_S and not dot
    return outer in (*TIME_NAMES, *CLOCK_NAMES) and not is_small


def _same_start(first: object, second: object) -> bool:
    if not isinstance(first, str) or not isinstance(second, str):
        return False
    first, second = first.partition(GAP)[0], second.partition(GAP)[0]
    return first.startswith(second) or second.startswith(first)
