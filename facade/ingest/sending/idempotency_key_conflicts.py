"""Recognises a retry whose record is already stored with different bytes, which nodes would take for a key conflict.

A node refuses a message if its idempotency key belongs to a message with other content. But the same record may have
been stored under other limits, at another time, beside other lines, or before a mask was set. Such a retry is sent
again with the stored content, so that the node acknowledges it as a duplicate.

Each function `same_*` takes the retry and the stored message that has its key. If both stem from the same record, it
returns the retry with the stored content, and otherwise None. *Notes* are the hidden fields named `threefold.*`. In a
truncated message, the field CUT names the values that were shortened, DROPPED counts the fields that were left out, and
REST holds as much of those as fitted.
"""

import json
import re
from collections.abc import Callable
from typing import Any

from common.config import Limits
from common.formats import crash_reports
from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.line_prefixes import WITHOUT_COLON
from common.formats.timestamps import CLOCK_NAMES
from common.formats.unwrap_inner_message import TIME_NAMES
from common.protocol.log_message import Message
from common.query.levels.log_levels import ERROR
from common.query.values.text_normalisation import NOTES, SPELLINGS
from common.text.times import SINCE_S
from facade.ingest.encoding.fields import CUT, DROPPED, GAP, NAMES, REST, FieldEncoder
from facade.ingest.parsing.add_extracted_fields import without_guessed_fields
from facade.ingest.parsing.raise_level_to_error import LEVEL_NAMES
from facade.ingest.parsing.record_text_parser import LineReader
from facade.ingest.record_types import LogRecord, line_of

_EXTRACTED_SUFFIX = re.compile(r"(?:_extracted)++(?=\.|\Z)")

# Takes a retry and the message that owns its key, None if that cannot be read. If both stem from the same record,
# returns the retry with the content that was stored.
Reconcile = Callable[[Message, Message | None], Message | None]


def same_record(retry: Message, stored: Message | None) -> Message | None:
    """Check whether a retry is the same record as the message that is already stored under its idempotency key.

    It is if they differ only in hidden fields, or because the stored one was truncated to other limits. Then return the
    retry with the stored content, which the node will acknowledge as a duplicate. Otherwise return None, also if
    `stored` could not be read and is None.
    """
    if stored is None or _spell_numbers_differently(retry, stored):
        return None
    as_stored = retry._replace(msg=stored.msg, fields=stored.fields)
    stored_fields = _decode_without_hidden(stored.fields)
    retry_fields = _decode_without_hidden(retry.fields)
    if retry.msg == stored.msg and _typed(retry_fields) == _typed(stored_fields):
        return as_stored

    # Otherwise the stored message must have been truncated, and all that is left of it must agree with the retry. CUT
    # lists its shortened values ("msg" is the text), DROPPED counts its lost fields, and REST has some of those.
    cut_names = str(stored_fields.pop(CUT, ""))
    dropped = stored_fields.pop(DROPPED, 0)
    stored_fields.pop(REST, None)
    if not cut_names and not dropped:
        return None
    is_text_cut = cut_names.startswith("msg")
    if stored.msg != retry.msg and not (is_text_cut and _equal_up_to_cut(stored.msg, retry.msg)):
        return None

    def agrees(name: str, stored_value: object) -> bool:
        """Check whether a stored field equals the retry's, or differs only because of truncation."""
        if name not in retry_fields:  # the retry may have been truncated, too
            return DROPPED in retry_fields
        if type(retry_fields[name]) is type(stored_value) and retry_fields[name] == stored_value:
            return True
        return bool(cut_names) and _equal_up_to_cut(stored_value, retry_fields[name])

    return as_stored if all(agrees(name, value) for name, value in stored_fields.items()) else None


def same_key(retry: Message, stored: Message | None) -> Message | None:
    """Return the retry with the stored content, so that it counts as a duplicate whatever its own content was.

    This is for Sentry's records, where the SDK's own id identifies an event or a check-in.
    """
    return retry._replace(msg=stored.msg, fields=stored.fields) if stored else None


def same_document(retry: Message, stored: Message | None, limits: Limits) -> Message | None:
    """Like `same_record`, for a record whose text was parsed, which may give other fields in each attempt.

    Times are not compared, because a time that was in the future has stayed a field, and may now be the record's time.
    Nor are guesses, which another host may make differently. The fields of a syslog prefix may differ too; see
    `_lacks_prefix`.
    """
    if stored is None or _spell_numbers_differently(retry, stored):
        return None
    encoder = FieldEncoder(limits)
    if stored.msg == retry.msg and (
        fields_without_times(stored.fields) == fields_without_times(retry.fields)
        or _certain_fields(stored) == _certain_fields(retry)
        or _lacks_prefix(retry, stored, encoder)
        or _lacks_prefix(stored, retry, encoder)
    ):
        return retry._replace(msg=stored.msg, fields=stored.fields)
    return same_record(retry, stored)


def same_lines(retry: Message, stored: Message | None, limits: Limits) -> Message | None:
    """Like `same_document`, for a record of the collector. If the texts differ, return the retry under a new key.

    The collector's key is the record's number within its request. A facade with other line formats may have joined the
    lines differently, so that this number stood for other lines. These lines may then not be stored yet, and a
    duplicate does less harm than a loss.
    """
    same = same_document(retry, stored, limits)
    if not same and stored and stored.msg != retry.msg:
        return retry._replace(key=f"{retry.key}~2")
    return same


def same_once_masked(
    retry: Message, stored: Message | None, compare: Reconcile, masked: Callable[[Message], Message]
) -> Message | None:
    """Like `compare`, but also recognise a retry that has masks which the stored message lacks.

    `masked` applies today's masks to a stored message.
    """
    if stored and (with_masks := masked(stored)) != stored:
        same = compare(retry, with_masks)
        if same and same.key == retry.key:  # `same_lines` gives other lines a new key.
            return retry._replace(msg=stored.msg, fields=stored.fields)
    return compare(retry, stored)


def _decode_without_hidden(fields: str) -> dict[str, Any]:
    """Decode fields for comparing, without those that describe the record and are no part of it.

    These are the NOTES, and NAMES, which has the full form of truncated field names. CUT, DROPPED and REST stay.
    """
    return {name: value for name, value in json.loads(fields or "{}").items() if name not in (*NOTES, NAMES)}


def _spell_numbers_differently(retry: Message, stored: Message) -> bool:
    """Check whether two messages were sent with different spellings of a number, such as 19.90 and 19.900.

    Their decoded fields would be equal, so this compares the spellings that were recorded with them. Those may be
    incomplete or missing, so the messages differ only if each has a spelling that the other lacks.
    """
    retry_spellings = _spellings_of(retry)
    stored_spellings = _spellings_of(stored)
    only_in_retry = retry_spellings - stored_spellings
    only_in_stored = stored_spellings - retry_spellings
    return bool(only_in_retry and only_in_stored)


def _spellings_of(message: Message) -> set[str]:
    """Return the unusual spellings of a message's numbers, which its hidden field SPELLINGS lists with commas."""
    fields = json.loads(message.fields or "{}")
    listed = str(fields.get(SPELLINGS, ""))
    return set(listed.split(",")) - {""}


def _typed(fields: dict[str, object]) -> dict[str, tuple[type, object]]:
    """Fields in a form in which 1, 1.0 and true differ."""
    return {name: (type(value), value) for name, value in fields.items()}


def _lacks_prefix(message: Message, other: Message, encoder: FieldEncoder) -> bool:
    """True if two messages differ only because the syslog prefix of their line was recognised for `other` alone.

    A prefix without a colon is recognised if an earlier line of the request has named its host. So the same line can
    give other fields in a retry that is batched differently.
    """
    prefix = WITHOUT_COLON.search(other.msg, 0, LINE_CHARACTERS)
    if not prefix:
        return False

    def fields_of_line(*known_hosts: str) -> set[tuple[str, str]]:
        """Parse the line as if these hosts were known, and return its fields other than times."""
        reader = LineReader()
        reader.hosts.names.update(known_hosts)
        record = reader.read(LogRecord(other.msg, {}))
        _, encoded = encoder.encode_one(other.msg, record.fields)
        return fields_without_times(encoded)

    # Parse the line both ways. Each field that only one message has must come from that message's way.
    with_host = fields_of_line(prefix["bare_host"])
    without_host = fields_of_line()
    fields = fields_without_times(message.fields)
    other_fields = fields_without_times(other.fields)
    only_in_message = fields - other_fields
    only_in_other = other_fields - fields
    return with_host != without_host and only_in_message <= without_host and only_in_other <= with_host


def fields_without_times(fields_json: str) -> set[tuple[str, str]]:
    """Convert a message's JSON-encoded fields to a set of (name, value as text), for comparing two messages.

    Times and hidden fields are left out, but CUT, DROPPED and REST stay. The suffix `_extracted`, which a parsed field
    gets if its name is taken, is removed: `{"user_extracted": 7}` gives `{("user", "7")}`.
    """
    pairs = ((_EXTRACTED_SUFFIX.sub("", name), value) for name, value in _decode_without_hidden(fields_json).items())
    return {(name, line_of(value)) for name, value in pairs if not _is_time(name, value)}


def _certain_fields(message: Message) -> set[tuple[str, str]]:
    """Like `fields_without_times`, but also without the fields of a guessed format and the level of a crash report."""
    fields = json.dumps(without_guessed_fields(json.loads(message.fields or "{}")))
    raised_levels = {(name, ERROR) for name in LEVEL_NAMES if crash_reports.has_marker(message.msg)}
    return fields_without_times(fields) - raised_levels


def _is_time(name: str, value: object) -> bool:
    """False also for a number that is too small, such as a duration that is named `time`."""
    outer, dot, _ = name.partition(".")
    is_small = isinstance(value, int | float) and value < SINCE_S and not dot
    return outer in (*TIME_NAMES, *CLOCK_NAMES) and not is_small


def _equal_up_to_cut(first: object, second: object) -> bool:
    """Check whether two texts may be truncations of the same one, like `SEL[...]users` and `SELECT *[...]rs`.

    GAP, which is `[...]`, replaces the middle of a truncated value. Only the text before it is compared.
    """
    if not isinstance(first, str) or not isinstance(second, str):
        return False
    first, second = first.partition(GAP)[0], second.partition(GAP)[0]
    return first.startswith(second) or second.startswith(first)
