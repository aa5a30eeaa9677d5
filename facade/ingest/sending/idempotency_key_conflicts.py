"""Recognises a retry whose record is already stored with different bytes, which nodes would take for a key conflict.

A node refuses a message if its idempotency key belongs to a message with other content. But the same record may have
been stored under other limits, or by an earlier release that parsed less. Such a retry is sent again with the stored
content, so that the node acknowledges it as a duplicate.

Each function `same_*` takes the retry and the stored message that has its key. If both stem from the same record, it
returns the retry with the stored content, and otherwise None. *Notes* are the hidden fields named `threefold.*`. In a
truncated message, the field CUT names the values that were shortened, DROPPED counts the fields that were left out, and
REST holds as much of those as fitted.
"""

import json
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from common.config import Limits
from common.formats.ansi_colours import ESCAPE
from common.formats.journalctl_output import decoded_field
from common.formats.key_value_pairs import LINE_CHARACTERS
from common.formats.line_prefixes import WITHOUT_COLON
from common.formats.lines.builtin import access
from common.formats.timestamps import CLOCK_NAMES
from common.formats.unwrap_inner_message import TIME_NAMES, unwrapped
from common.protocol.log_message import MESSAGE_BYTES, Message, text_bytes
from common.query.text_normalisation import NOTES, SPELLINGS
from common.text.times import SINCE_S
from facade.ingest.encoding.fields import CUT, DROPPED, GAP, NAMES, REST, FieldEncoder
from facade.ingest.parsing.record_text_parser import SERILOG_TIME, LineReader
from facade.ingest.record_types import LogRecord, Reading, line_of

OLD_DEFAULTS = Limits(fields=32, fields_bytes=4_096)
_EXTRACTED_SUFFIX = re.compile(r"(?:_extracted)++(?=\.|\Z)")

# Takes a retry and the message that owns its key, None if that cannot be read. If both stem from the same record,
# returns the retry with the content that was stored.
Reconcile = Callable[[Message, Message | None], Message | None]


def may_be_stored_differently(message: Message) -> bool:
    """Check whether an earlier release, with its default limits, might have stored this message with other bytes."""
    fields = message.fields
    if '"threefold.' in fields:  # it has notes, or was truncated
        return True
    return text_bytes(fields) > OLD_DEFAULTS.fields_bytes or fields.count('":') > OLD_DEFAULTS.fields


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


def same_line(retry: Message, stored: Message | None) -> Message | None:
    """Like `same_record`, but also accept a stored text with a final newline, which release 0.0.2 kept.

    If the stored message could not be read, it is assumed to have that newline.
    """
    text = stored.msg if stored else f"{retry.msg}\n"

    # The texts differ, but only by the line break that `line_of` removes.
    if text != retry.msg == line_of(text) and text_bytes(text) <= MESSAGE_BYTES:
        return retry._replace(msg=text)
    return same_record(retry, stored)


def same_document(retry: Message, stored: Message | None, limits: Limits) -> Message | None:
    """Check whether a retry is the same record as the stored message, even if another release parsed it differently.

    If so, return the retry with the stored content, which the node will acknowledge as a duplicate. Otherwise return
    None. Times are not compared, because a member that was a field then may be the time of the record now.
    """
    if stored is None or _spell_numbers_differently(retry, stored):
        return None
    encoder = FieldEncoder(limits)
    stored_fields = _with_decoded_bytes(_decode_without_hidden(stored.fields), _decode_without_hidden(retry.fields))
    if stored.msg != retry.msg:
        # Different texts have one known cause besides truncation. The journal's MESSAGE was an array of bytes, which an
        # earlier release kept as a field, with the whole record as the text.
        if "MESSAGE" not in stored_fields or unwrapped(stored.msg)[0] != unwrapped(retry.msg)[0]:
            return same_record(retry, stored)
        del stored_fields["MESSAGE"]
    as_stored = retry._replace(msg=stored.msg, fields=stored.fields)

    # Parse the stored record as it would be parsed today, in each way that a route may do so: as usual, with its text
    # left unparsed, and as a line of Serilog, where a missing level means info.
    for reading, time_field in ((Reading.KEEP, "time"), (Reading.VERBATIM, "time"), (Reading.KEEP, SERILOG_TIME)):
        record = LineReader().read(LogRecord(retry.msg, stored_fields, time_field=time_field, reading=reading))
        _, fields_today = encoder.encode_one(record.text, record.fields)
        if _fields_without_times(fields_today) == _fields_without_times(retry.fields):
            return as_stored

    # Try the other known reasons for a difference.
    if (
        _lacks_prefix(retry, stored, encoder)
        or _lacks_prefix(stored, retry, encoder)
        or _is_truncated_retry_of(retry.fields, _decode_without_hidden(stored.fields))
        or _differ_only_in_parsed_fields(retry, stored, encoder)
    ):
        return as_stored
    return same_record(retry, stored)


def same_lines(retry: Message, stored: Message | None, limits: Limits) -> Message | None:
    """Like `same_document`, for a record of the collector. If the texts differ, return the retry under a new key.

    The collector's key is the record's number within its request. If another release has joined the lines differently,
    that number stood for other lines. These lines may then not be stored yet, and a duplicate does less harm than a
    loss.
    """
    same = same_document(retry, stored, limits)
    if not same and stored and stored.msg != retry.msg:
        return retry._replace(key=f"{retry.key}~2")
    return same


def _decode_without_hidden(fields: str) -> dict[str, Any]:
    """Decode fields for comparing, without those that earlier releases did not store.

    These are the NOTES, and NAMES, which has the full form of truncated field names. CUT, DROPPED and REST stay.
    """
    return {name: value for name, value in json.loads(fields or "{}").items() if name not in (*NOTES, NAMES)}


def _with_decoded_bytes(stored_fields: dict[str, Any], retry_fields: dict[str, Any]) -> dict[str, Any]:
    """Return the stored fields, with the retry's text in place of each journal field that 0.7.0 kept as bytes.

    The journal exports a value with unprintable characters as an array such as [104, 105]. Release 0.7.0 stored that as
    it was, whereas it is now decoded to "hi". The journal's field names are in upper case.
    """
    fields = dict(stored_fields)
    for name, value in stored_fields.items():
        if name.isupper() and name in retry_fields and isinstance(value, str) and value.startswith("["):
            with suppress(ValueError, RecursionError):
                if line_of(decoded_field(json.loads(value))) == line_of(retry_fields[name]):
                    fields[name] = retry_fields[name]
    return fields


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
        return _fields_without_times(encoded)

    # Parse the line both ways. Each field that only one message has must come from that message's way.
    with_host = fields_of_line(prefix["bare_host"])
    without_host = fields_of_line()
    fields = _fields_without_times(message.fields)
    other_fields = _fields_without_times(other.fields)
    only_in_message = fields - other_fields
    only_in_other = other_fields - fields
    return with_host != without_host and only_in_message <= without_host and only_in_other <= with_host


def _differ_only_in_parsed_fields(retry: Message, stored: Message, encoder: FieldEncoder) -> bool:
    """Check whether a retry and a stored message differ only in fields that were parsed from the text.

    Releases parse differently. For example, the text `paid order=7` gives the field `order` today, but gave none in an
    earlier release. The fields are compared as sets of (name, value), without times.
    """
    text = retry.msg
    retry_fields = _fields_without_times(retry.fields)
    stored_fields = _fields_without_times(stored.fields)
    # Parse the text alone, to learn which fields it gives today.
    _, encoded = encoder.encode_one(text, LineReader().read(LogRecord(text, {})).fields)
    fields_from_text = _fields_without_times(encoded)

    # What only the retry has must come from its text.
    only_in_retry = retry_fields - stored_fields
    if not only_in_retry.issubset(fields_from_text):
        return False

    # What only the stored message has must come from the text too. An earlier release may have parsed another value, so
    # only the name is checked. If both messages agree on a field of that name, a second one is not from the text.
    names_from_text = {name for name, _ in fields_from_text}
    if access.MARKER in text:  # an earlier release may have parsed it as a line of an access log
        names_from_text |= {"method", "path", "status", "bytes"}
    agreed_names = {name for name, _ in retry_fields & stored_fields}
    for name, value in stored_fields - retry_fields:
        is_from_text = name not in agreed_names and (name in names_from_text or f" {name}=" in text)
        has_colours = ESCAPE in value and value in text  # Release 0.4.0 kept colour codes in parsed values.
        if not is_from_text and not has_colours:
            return False
    return True


def _is_truncated_retry_of(retry_json: str, stored_fields: dict[str, object]) -> bool:
    """Check whether the retry's fields were truncated, and otherwise agree with the stored fields.

    That happens when newly parsed fields have pushed a record over the limits. For example, the stored {"sql": "SELECT
    1", "rows": 1} agrees with {"sql": "SEL", CUT: "sql", DROPPED: 1}.
    """
    retry_fields = _decode_without_hidden(retry_json)

    has_cut_values = bool(retry_fields.pop(CUT, ""))
    has_dropped_fields = bool(retry_fields.pop(DROPPED, 0))
    if not has_cut_values and not has_dropped_fields:
        return False

    for name, stored_value in stored_fields.items():
        is_truncation_marker = name in (CUT, DROPPED, REST)
        if is_truncation_marker or _is_time(name, stored_value):
            continue
        if name in retry_fields:
            retry_value = retry_fields[name]
            agrees = stored_value == retry_value or (has_cut_values and _equal_up_to_cut(stored_value, retry_value))
        else:
            agrees = has_dropped_fields
        if not agrees:
            return False
    return True


def _fields_without_times(fields_json: str) -> set[tuple[str, str]]:
    """Convert a message's JSON-encoded fields to a set of (name, value as text), for comparing two messages.

    Times and hidden fields are left out, but CUT, DROPPED and REST stay. The suffix `_extracted`, which a parsed field
    gets if its name is taken, is removed: `{"user_extracted": 7}` gives `{("user", "7")}`.
    """
    pairs = ((_EXTRACTED_SUFFIX.sub("", name), value) for name, value in _decode_without_hidden(fields_json).items())
    return {(name, line_of(value)) for name, value in pairs if not _is_time(name, value)}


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
