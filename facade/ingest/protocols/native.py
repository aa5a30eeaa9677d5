"""Decodes and validates the bodies of Threefold's own write API, `POST /v1/messages` and the older `POST /facade`.

A body is one message as JSON or plain text, or a batch as a JSON array or NDJSON. A message looks like `{"msg": "disk
full", "fields": {"level": "error"}, "key": "order-7"}`. Unlike a shipper's record, a message whose text or `fields`
exceed a limit is refused instead of being truncated.
"""

import itertools
import math
from collections.abc import Iterator, Mapping
from operator import itemgetter
from typing import Any

from common.config import Limits
from common.errors import InvalidMessageError, MediaTypeError, RequestError, TooLargeError
from common.formats.lossless_values import Numeral, unique
from common.protocol.log_message import NAME_CHARACTERS, canonical, is_plain_float, text_bytes
from common.query.values.text_normalisation import SPELLINGS
from common.text.bytes_to_text import as_utf8, text_of
from facade.compression_and_charsets import JSON, NDJSON, TEXT, type_and_charset
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.encoding.fields import FEWEST_ROWS, exceeds, fields_json, fields_json_of_each
from facade.ingest.json_decoding import LENIENT, STRICT, JsonDialect, kind
from facade.ingest.record_types import (
    KEY,
    RECORDS,
    DecodedBatch,
    ExactBatch,
    ExactRecord,
    FinalBatch,
    Item,
    LogRecord,
    MemberNames,
    are_keys,
    json_type,
    records_of,
)

_TYPES = {
    **{name: name for name in (JSON, NDJSON, TEXT)},
    "text/json": JSON,
    **dict.fromkeys(("application/ndjson", "application/jsonl", "application/x-jsonl"), NDJSON),
    **dict.fromkeys(("application/jsonlines", "application/x-jsonlines", "application/json-seq"), NDJSON),
}
_MEMBERS, _SCALARS = {"msg", "key", "fields"}, {str, int, bool, float, Numeral}
_CURL_FLAGS = {JSON: """--json '{"msg":"..."}'""", TEXT: f"-H 'Content-Type: {TEXT}'"}


def parse_plain_post(content_type: str | None, body: bytes, limits: Limits) -> LogRecord | ExactRecord:
    """The body of `POST /facade`: `msg` is the text, and all other members become fields.

    Raises:
        MediaTypeError: the Content-Type is not JSON.
        TooLargeError: the body or the text exceeds its limit.
        RequestError: the body is not a JSON object with a non-empty string in `msg`.
    """
    _, charset = _allowed_type(content_type, (JSON,))
    value = STRICT.decode(as_utf8(_within(body, limits.body_bytes), charset))
    text = _pop_text(value, limits, hint="")  # its clients compare the error message
    return LogRecord(text, value) if value else ExactRecord(text)


def parse(
    content_type: str | None, body: bytes, limits: Limits, member_names: MemberNames | None = None
) -> LogRecord | ExactRecord | Iterator[Item]:
    """The body of `POST /v1/messages`: one record, or the items of a batch.

    One record is a JSON object or plain text. A batch is a JSON array of objects, or objects that follow each other,
    such as NDJSON. With `member_names`, each object is a record of a shipper.

    Raises:
        MediaTypeError: the Content-Type is none of these, or its charset is unknown.
        TooLargeError: the body exceeds its limit, or the text of a single message does.
        RequestError: a single message is not valid, or a batch is malformed, empty or too long.
    """
    # A shipper's records are decoded leniently, and have a different limit on their number.
    dialect = LENIENT if member_names else STRICT
    max_records = RECORDS if member_names else limits.batch_messages
    media_type, charset = _allowed_type(content_type, (JSON, NDJSON, TEXT))

    if media_type == TEXT:
        text = text_of(_within(body, limits.body_bytes), charset).removesuffix("\n").removesuffix("\r")

        # A shipper's text that is too long is truncated later, whereas in our own format it is refused.
        if member_names and text:
            return LogRecord(text, {})
        return ExactRecord(_checked_text(text, limits))

    body = as_utf8(body, charset)
    # An array is accepted even under the type NDJSON. But a first line like `[INFO] started` must not pass for one.
    is_array = kind(body) == b"[" and (media_type == JSON or b"\n" not in body.strip() or _is_array(body, dialect))
    if is_array:
        return _items(dialect.array_in_lists(body, max_records), max_records, limits, member_names)
    if media_type == NDJSON:
        return _items(dialect.lines(body, max_records), max_records, limits, member_names)

    # The body is one object, or several that follow each other. Its first two items tell which.
    items = _items(dialect.values(body), max_records, limits, member_names)
    first, *more = itertools.islice(items, 2)

    # It is a batch if there is a second item, or if the first is a blank line (None) or holds many records.
    if more or first is None or isinstance(first, DecodedBatch | ExactBatch | FinalBatch):
        return itertools.chain([first], more, items)

    # It is a single record, so its size is checked, and its error fails the whole request.
    _within(body, limits.batch_bytes if member_names else limits.body_bytes)
    if isinstance(first, RequestError):
        raise first
    return first


def key_of(header: str | None, key: str, limits: Limits) -> str:
    """The key of a single message: its own, or its `Idempotency-Key`, with or without the quotes of the IETF draft.

    Raises:
        RequestError: the header is not valid, or the two keys differ.
    """
    if header is None:
        return key
    is_quoted = len(header) > 1 and header[0] == header[-1] == '"'
    header = _checked_key(header[1:-1] if is_quoted else header, limits, "Idempotency-Key")
    if key and key != header:
        raise RequestError("Idempotency-Key and the key in the message differ; give one of them")
    return header


def _items(lists: Iterator[list[Any]], most: int, limits: Limits, member_names: MemberNames | None) -> Iterator[Item]:
    """Convert lists of decoded JSON values to records. Raises RequestError unless there are 1 to `most` values.

    With `member_names`, the values are a shipper's records. Otherwise they are messages in our own format.
    """
    count = 0
    try:
        for values in lists:
            count += len(values)
            if count > most:
                break
            if member_names:
                yield from records_of(values, member_names, limits.key_characters)
            else:
                yield from _messages(values, limits)
    except TooLargeError as error:
        # Before the first value, this error comes from the decoder's own count of the records, so report that limit.
        if count:
            raise
        raise RequestError(f"a batch has 1 to {most} messages, not more") from error
    if not 1 <= count <= most:
        raise RequestError(f"a batch has 1 to {most} messages, not {'more' if count else 0}")


def _messages(values: list[Any], limits: Limits) -> Iterator[Item]:
    """Validate values in our own message format, and yield them as one batch, or else a record or error for each."""
    if len(values) >= FEWEST_ROWS and (batch := _ordinary_messages(values, limits)):
        yield batch
        return
    for value in values:
        try:
            yield _message(value, limits)
        except RequestError as error:
            yield error


def _ordinary_messages(values: list[Any], limits: Limits) -> ExactBatch | None:
    """Validate and encode many messages at once, which is faster than `_message` for each.

    Returns None if any of them is invalid or needs more than the common case, or if only some have keys. The caller
    then takes them one by one, which also finds the error of each.
    """
    if set(map(type, values)) != {dict}:
        return None
    names = set[str]().union(*values)
    if not names <= _MEMBERS:
        return None

    # Take the messages apart into columns, validate each column as a whole, and encode the fields.
    try:
        texts = list(map(itemgetter("msg"), values))
        keys = list(map(itemgetter("key"), values)) if "key" in names else [""] * len(values)
        objects = [value.get("fields", {}) for value in values]
        has_valid_texts = all(texts) and not exceeds(texts, limits.message_bytes)
        has_valid_keys = "key" not in names or are_keys(keys, limits.key_characters)
        if not (has_valid_texts and has_valid_keys and _are_ordinary_fields(objects, limits)):
            return None
        encoded = fields_json_of_each(objects)
        if exceeds(encoded, limits.fields_bytes):
            return None
    except (KeyError, TypeError, ValueError, RecursionError):  # a member is missing, or has another type
        return None

    # A message without fields stores "" instead of an empty object.
    return ExactBatch(texts, ["" if fields == "{}" else fields for fields in encoded], keys)


def _are_ordinary_fields(objects: list[Any], limits: Limits) -> bool:
    """True if the fields of all messages are valid, and `fields_json_of_each` can encode them.

    Raises TypeError if one of the objects is not a dict.
    """
    # All values must be scalars, and all numbers must be such that the fast encoder writes them correctly.
    values = list(itertools.chain.from_iterable(map(dict.values, objects)))
    value_types = set(map(type, values))
    if not value_types <= _SCALARS:
        return False
    if float in value_types and not all(map(is_plain_float, [value for value in values if type(value) is float])):
        return False
    if Numeral in value_types and not all(math.isfinite(value) for value in values if type(value) is Numeral):
        return False

    # All names must be valid and not reserved, and no message may have too many.
    names = set[str]().union(*objects)
    if SPELLINGS in names or not all(1 <= len(name) <= NAME_CHARACTERS for name in names):
        return False
    return max(map(len, objects)) <= limits.fields


def _is_array(body: bytes, dialect: JsonDialect) -> bool:
    """Check whether a body that starts with `[` is a JSON array, rather than lines such as `[INFO] started`."""
    try:
        for _ in dialect.array(body):
            checkpoint()
    except RequestError as error:
        # An array with too many items is still an array.
        return isinstance(error, TooLargeError)
    return True


def _message(value: Any, limits: Limits) -> LogRecord | ExactRecord:
    """Validate one message, and return its record. Raises RequestError.

    If it has only `msg`, `key` and `fields`, the result is an ExactRecord, which is stored unchanged. Any other members
    become fields, and the result is then a LogRecord, which may be truncated like a shipper's.
    """
    text = _pop_text(value, limits, hint=': the text belongs in `msg`, such as {"msg":"disk full"}')
    key = _checked_key(value.pop("key"), limits, "key") if "key" in value else ""
    fields = value.pop("fields", None) or {}
    if not isinstance(fields, dict):
        raise RequestError(f"fields must be a JSON object, not {json_type(fields)}")
    encoded = _checked_fields(fields, limits) if fields else ""
    if not value:
        return ExactRecord(text, encoded, key)
    # The other members become fields, too. One that contradicts a member of `fields` is named extra.NAME.
    others = []
    for name, item in value.items():
        contradicts_field = fields.get(name) not in (None, item)
        others.append((f"extra.{name}" if contradicts_field else name, item))
    return LogRecord(text, unique([*fields.items(), *others]), key=key)


def _pop_text(value: object, limits: Limits, hint: str) -> str:
    """Remove `msg` from a decoded message, validate it, and return it. Raises RequestError.

    `hint` is appended to the error for a missing `msg`. If `value` is itself a decoding error, that is raised.
    """
    if not isinstance(value, dict):
        if isinstance(value, RequestError):
            raise value
        raise RequestError(f"the body must be a JSON object, not {json_type(value)}")
    if "msg" not in value:
        raise RequestError(f"No message provided{hint}")
    if not isinstance(text := value.pop("msg"), str):
        raise RequestError(f"msg must be a JSON string, not {json_type(text)}")
    return _checked_text(text, limits)


def _checked_text(text: str, limits: Limits) -> str:
    if not text:
        raise RequestError("No message provided")
    if (length := _utf8_bytes(text, "msg")) > limits.message_bytes:
        raise TooLargeError(f"msg has {length} bytes of UTF-8, over the limit of {limits.message_bytes}")
    return text


def _checked_key(key: object, limits: Limits, name: str) -> str:
    if not isinstance(key, str):
        raise RequestError(f"{name} must be a JSON string, not {json_type(key)}")
    if len(key) > limits.key_characters or not KEY.fullmatch(key):
        raise RequestError(f"{name} must be 1 to {limits.key_characters} visible ASCII characters, such as order-7")
    return key


def _checked_fields(fields: Mapping[str, object], limits: Limits) -> str:
    """Validate a message's fields, and return them as JSON without the nulls. Raises RequestError."""
    for name, value in fields.items():
        if not 1 <= len(name) <= NAME_CHARACTERS:
            raise RequestError(f"a field name must have 1 to {NAME_CHARACTERS} characters, not {len(name)}")
        if type(value) is str:
            continue
        if value is None:
            # Nulls are rare, so start again without them only when one turns up.
            return _checked_fields({name: value for name, value in fields.items() if value is not None}, limits)
        if not isinstance(value, (int, float)):
            raise RequestError(f"the field {name[:40]!r} must be text, a number or a boolean, not {json_type(value)}")
        if isinstance(value, float) and not math.isfinite(value):
            raise RequestError(f"the field {name[:40]!r} is not a finite number")

    if len(fields) > limits.fields:
        raise TooLargeError(f"fields has {len(fields)} members, over the limit of {limits.fields}")

    text = fields_json(fields) if fields else ""
    if SPELLINGS in text and _utf8_bytes(text, "fields") > limits.fields_bytes:
        # Leave out the hidden field with the spelling of numbers like 19.90: it must never cause a refusal.
        text = canonical(fields)
    if (length := _utf8_bytes(text, "fields")) > limits.fields_bytes:
        raise TooLargeError(f"fields has {length} bytes of JSON, over the limit of {limits.fields_bytes}")
    return text


def _utf8_bytes(text: str, name: str) -> int:
    try:
        return len(text) if text.isascii() else text_bytes(text, name)
    except InvalidMessageError as error:
        raise RequestError(str(error)) from error


def _allowed_type(content_type: str | None, allowed: tuple[str, ...]) -> tuple[str, str]:
    """The media type of a Content-Type header, and its charset; raises MediaTypeError if the type is not allowed."""
    given, charset = type_and_charset(content_type)
    if (media_type := _TYPES.get(given, "")) not in allowed:
        flags = " or ".join(_CURL_FLAGS[name] for name in allowed if name in _CURL_FLAGS)
        raise MediaTypeError(
            f"Content-Type must be {' or '.join(allowed)}, not {(content_type or 'missing')[:100]}; with curl: {flags}"
        )
    return media_type, charset


def _within(body: bytes, limit_bytes: int) -> bytes:
    """The same body; raises TooLargeError if it exceeds the limit."""
    if len(body) > limit_bytes:
        raise TooLargeError(f"the body has {len(body)} bytes, over the limit of {limit_bytes}")
    return body
