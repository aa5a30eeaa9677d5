"""Recognises the retry of a record that is stored with other bytes, which nodes take for a conflict of keys.

Nodes compare bytes. But `/facade` compares only the text, and a record may have been stored under other limits, or by
an earlier release that parsed less. Such a retry is sent again with the stored content, so that the node replays it.

Each function `same_*` takes the retry and the stored message that has its idempotency key. If both stem from the same
record, it returns the retry with the stored content, and otherwise None. In a truncated message, the field CUT names
the values that were shortened, DROPPED counts the fields that were left out, and REST has what fitted of those.
"""

import json
import re
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from common.config import Limits
from common.formats.colours import ESCAPE
from common.formats.plain import LINE_CHARACTERS
from common.formats.prefixes import WITHOUT_COLON
from common.formats.timestamps import CLOCK_NAMES
from common.formats.wrappers import TEXT_NAMES, TIME_NAMES, unwrapped
from common.protocol.content import MESSAGE_BYTES, Message, text_bytes
from common.query.levels import level_fields
from common.query.text import NOTES, SPELLINGS
from common.times import SINCE_S
from facade.ingest.fields import CUT, DROPPED, GAP, NAMES, REST, FieldEncoder
from facade.ingest.lines import SERILOG_TIME, LineReader
from facade.ingest.records import LogRecord, Reading, line_of

OLD_DEFAULTS = Limits(fields=32, fields_bytes=4_096)
_NUMBERED = re.compile(r"_\d++(?=\.|\Z)")
_NUMERAL = re.compile(r"-?\d++(?:\.\d++)?(?:[eE][-+]?\d++)?")
_KEPT_SINCE_0_3 = re.compile(r'_\d++\\?[".]|(?:\A|[":,\[])-?\d++[.eE]|-0|"extra\.|"threefold\.|[^\0-\x7f]')
_FOREIGN = re.compile(r"[^\0-\x7f]+")
_SUFFIX = re.compile(r"(?:_extracted)++(?=\.|\Z)")

# Takes a retry and the message that owns its key, None if that cannot be read. If both stem from the same record,
# returns the retry with the content that was stored.
Reconcile = Callable[[Message, Message | None], Message | None]


def may_be_stored_differently(message: Message) -> bool:
    """False for a message that earlier releases stored in the same way by default."""
    fields = message.fields
    if _KEPT_SINCE_0_3.search(fields) or _KEPT_SINCE_0_3.search(message.msg):
        return True
    return text_bytes(fields) > OLD_DEFAULTS.fields_bytes or fields.count('":') > OLD_DEFAULTS.fields


def same_record(retry: Message, stored: Message | None) -> Message | None:
    """The retry with the stored content, if that is a truncated version of it or what 0.3.0 kept of it; else None."""
    if stored is None or _have_other_digits(retry, stored):
        return None
    as_stored = retry._replace(msg=stored.msg, fields=stored.fields)
    stored_fields = _without_notes(stored.fields)
    retry_fields = _without_notes(retry.fields)
    if _is_lossy_version(retry.msg, retry_fields, stored.msg, stored_fields):
        return as_stored

    # Otherwise the stored message must have been truncated, and all that is left of it must agree with the retry.
    cut_names = str(stored_fields.pop(CUT, ""))
    dropped = stored_fields.pop(DROPPED, 0)
    stored_fields.pop(REST, None)
    if not cut_names and not dropped:
        return None
    is_text_cut = cut_names.startswith("msg")
    if stored.msg != retry.msg and not (is_text_cut and _same_start(stored.msg, retry.msg)):
        return None

    def agrees(name: str, stored_value: object) -> bool:
        if name not in retry_fields:  # the retry may have been truncated, too
            return DROPPED in retry_fields
        if _was_stored_as(retry_fields[name], stored_value):
            return True
        return bool(cut_names) and _same_start(stored_value, retry_fields[name])

    return as_stored if all(agrees(name, value) for name, value in stored_fields.items()) else None


def same_line(retry: Message, stored: Message | None) -> Message | None:
    """Like `same_record`; the stored text may also have a final newline, which 0.0.2 kept in records of shippers."""
    text = stored.msg if stored else f"{retry.msg}\n"
    if text != retry.msg == line_of(text) and text_bytes(text) <= MESSAGE_BYTES:
        return retry._replace(msg=text)
    return same_record(retry, stored)


def same_document(retry: Message, stored: Message | None, limits: Limits) -> Message | None:
    """Like `same_record`; the stored message may also lack the fields of its line, which 4a33425 did not parse.

    Times are not compared, as in any retry: a member that was a field then may be the time of the record now.
    """
    if stored is None or _have_other_digits(retry, stored):
        return None
    encoder = FieldEncoder(limits)
    stored_fields = _without_notes(stored.fields)
    if stored.msg != retry.msg:
        # The texts differ for one known reason: the journal's MESSAGE was an array of bytes, so the whole record
        # became the text.
        if "MESSAGE" not in stored_fields or unwrapped(stored.msg)[0] != unwrapped(retry.msg)[0]:
            return same_record(retry, stored)
        del stored_fields["MESSAGE"]
    as_stored = retry._replace(msg=stored.msg, fields=stored.fields)

    # Parse the stored record as it would be parsed today, in each way that a route may do so.
    for reading, time_field in ((Reading.KEEP, "time"), (Reading.VERBATIM, "time"), (Reading.KEEP, SERILOG_TIME)):
        record = LineReader().read(LogRecord(retry.msg, stored_fields, time_field=time_field, reading=reading))
        _, fields_today = encoder.encode_one(record.text, record.fields)
        if _undated(fields_today) == _undated(retry.fields):
            return as_stored
    if _lacks_prefix(retry, stored, encoder) or _lacks_prefix(stored, retry, encoder):
        return as_stored
    if _is_crowded_version(retry.fields, _without_notes(stored.fields)) or _is_misread(retry, stored, encoder):
        return as_stored
    return same_record(retry, stored)


def same_text(retry: Message, stored: Message | None) -> Message:
    """Give a retry the stored fields, so that only texts are compared. In 0.0.2, `/facade` stored no fields."""
    return retry._replace(fields=stored.fields if stored else "")


def _without_notes(fields: str) -> dict[str, Any]:
    """Decoded fields, without the notes and the whole names, which earlier releases did not store."""
    return {name: value for name, value in json.loads(fields or "{}").items() if name not in (*NOTES, NAMES)}


def _have_other_digits(*messages: Message) -> bool:
    """True if each of two messages has a spelled number that the other lacks, although their floats may be equal."""
    notes = (json.loads(message.fields or "{}").get(SPELLINGS, "") for message in messages)
    first, second = ({*str(note).split(",")} - {""} for note in notes)
    return bool(first - second and second - first)


def _is_lossy_version(text: str, fields: dict[str, object], kept_text: str, kept: dict[str, object]) -> bool:
    """True if 0.3.0 would store a record as `kept`: with respelled numbers, and one value of a repeated name."""
    last: dict[str, object] = {}  # the fields that 0.3.0 would have kept
    for name, value in fields.items():
        plain = _NUMBERED.sub("", name)  # NAME for NAME_2
        if name not in kept and name.startswith("extra.") and name.removeprefix("extra.") in kept:
            continue  # a member of a message that its `fields` contradict
        if name in kept or not _is_repeat(name, fields):
            last[name] = value
        elif _may_be_displaced(plain) and _was_stored_as(value, kept.get(plain)):
            last[plain] = value
    return (
        last.keys() == kept.keys()
        and _was_stored_as(text, kept_text, is_text=True)
        and all(_was_stored_as(value, kept[name]) for name, value in last.items())
    )


def _is_repeat(name: str, fields: dict[str, object]) -> bool:
    """True for NAME_2 or a member of it, if NAME is a field, an object, the text or the time."""
    stems = [name[: number.start()] for number in _NUMBERED.finditer(name)]
    return any(f"{other}.".startswith(f"{stem}.") for stem in stems for other in (*fields, *TEXT_NAMES, *TIME_NAMES))


def _was_stored_as(value: object, kept: object, *, is_text: bool = False) -> bool:
    """True if an earlier release would have stored a value as `kept`.

    It replaced bytes that are not UTF-8, respelled numbers, and kept only one value of a repeated name in JSON.
    """
    if not isinstance(value, str) or value == kept:
        return type(value) is type(kept) and value == kept
    if isinstance(kept, str) and "\N{REPLACEMENT CHARACTER}" in kept:
        return _FOREIGN.sub("?", value) == _FOREIGN.sub("?", kept)
    with suppress(ValueError, RecursionError):
        if value.startswith(("[", "{")):
            return kept in (
                _one_value_each(value),
                _one_value_each(value, _may_be_displaced),
                line_of(json.loads(value)),
            )
        may_be_number = is_text or kept in ("Infinity", "-Infinity")  # in a field, "1.10" is not "1.1"
        return may_be_number and bool(_NUMERAL.fullmatch(value)) and kept == line_of(json.loads(value))
    return False


def _may_be_displaced(name: str) -> bool:
    """True for the names of levels and times, which 0.3.0 gave to their last value even if it was invalid."""
    return name in TIME_NAMES or bool(level_fields((name,)))


def _one_value_each(text: str, is_displaced: Callable[[str], bool] = lambda _name: False) -> str:
    """JSON as a plain decoder reads it, if NAME_2 stands for another NAME."""

    def without_repeats(pairs: list[tuple[str, object]]) -> dict[str, object]:
        members: dict[str, object] = {}
        for name, value in pairs:
            if (plain := _NUMBERED.sub("", name)) not in members:
                members[name] = value
            elif is_displaced(plain):
                members[plain] = value
        return members

    return line_of(json.loads(text, object_pairs_hook=without_repeats))


def _lacks_prefix(message: Message, other: Message, encoder: FieldEncoder) -> bool:
    """True if two messages differ only because the syslog prefix of their line was recognised for `other` alone.

    A prefix without a colon is recognised if an earlier line of the request has named its host. So the same line can
    give other fields in a retry that is batched differently.
    """
    prefix = WITHOUT_COLON.search(other.msg, 0, LINE_CHARACTERS)
    if not prefix:
        return False

    def fields_of_line(*known_hosts: str) -> set[tuple[str, str]]:
        reader = LineReader()
        reader.hosts.names.update(known_hosts)
        record = reader.read(LogRecord(other.msg, {}))
        _, encoded = encoder.encode_one(other.msg, record.fields)
        return _undated(encoded)

    with_host = fields_of_line(prefix["bare_host"])
    without_host = fields_of_line()
    fields = _undated(message.fields)
    other_fields = _undated(other.fields)
    only_in_message = fields - other_fields
    only_in_other = other_fields - fields
    return with_host != without_host and only_in_message <= without_host and only_in_other <= with_host


def _is_misread(retry: Message, stored: Message, encoder: FieldEncoder) -> bool:
    """True if two messages differ only in fields that their text gives, which 0.3.0 may have read wrongly."""
    text = retry.msg
    retry_fields = _undated(retry.fields)
    stored_fields = _undated(stored.fields)
    _, encoded = encoder.encode_one(text, LineReader().read(LogRecord(text, {})).fields)
    fields_of_line = _undated(encoded)

    # What only the retry has must come from its text.
    if not retry_fields - stored_fields <= fields_of_line:
        return False

    # What only the stored message has must have a name that the text can give.
    names_of_line = {name for name, _ in fields_of_line}
    if '] "' in text:  # it may have been taken for an access line
        names_of_line |= {"method", "path", "status", "bytes"}
    agreed_names = {name for name, _ in retry_fields & stored_fields}
    for name, value in stored_fields - retry_fields:
        is_from_text = name not in agreed_names and (name in names_of_line or f" {name}=" in text)
        has_colours = ESCAPE in value and value in text  # 0.4.0 kept the colours of a pair
        if not is_from_text and not has_colours:
            return False
    return True


def _is_crowded_version(fields: str, stored_fields: dict[str, object]) -> bool:
    """True if a retry's fields were truncated, perhaps for parsed ones, and otherwise agree with the stored fields."""
    retry_fields = _without_notes(fields)
    cut = retry_fields.pop(CUT, "")
    dropped = retry_fields.pop(DROPPED, 0)
    if not cut and not dropped:
        return False
    for name, value in stored_fields.items():
        if name in (CUT, DROPPED, REST) or _is_time(name, value):
            continue
        if name not in retry_fields:
            if not dropped:
                return False
        elif value != retry_fields[name] and not (cut and _same_start(value, retry_fields[name])):
            return False
    return True


def _undated(fields: str) -> set[tuple[str, str]]:
    """The fields that are no times, without the suffixes that tell equal names apart."""
    named = ((_SUFFIX.sub("", name), value) for name, value in _without_notes(fields).items())
    return {(name, line_of(value)) for name, value in named if not _is_time(name, value)}


def _is_time(name: str, value: object) -> bool:
    """False also for a number that is too small, such as a duration that is named `time`."""
    outer, dot, _ = name.partition(".")
    is_small = isinstance(value, int | float) and value < SINCE_S and not dot
    return outer in (*TIME_NAMES, *CLOCK_NAMES) and not is_small


def _same_start(first: object, second: object) -> bool:
    """True if two texts may be the same before truncation: up to any GAP, one is the start of the other."""
    if not isinstance(first, str) or not isinstance(second, str):
        return False
    first, second = first.partition(GAP)[0], second.partition(GAP)[0]
    return first.startswith(second) or second.startswith(first)
