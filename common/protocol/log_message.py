"""Defines a log message as processes exchange it, with its size limits and the canonical JSON form of its fields.

It also defines version vectors, which say how many records of each node a journal has.
"""

import json
from typing import Annotated, Any, NamedTuple, Protocol

import msgspec
from msgspec import Meta

from common.errors import InvalidMessageError
from common.topics import STORED_NAME, Topic

# Limit on the incarnations in a version vector, one for each start of a node; about 150 kB in a frame.
VECTOR_ENTRIES = 10_000
MESSAGE_BYTES = 65_536  # limit on one text in UTF-8; a log line with a long stack trace is below 10 kB
FIELDS_BYTES = 65_536  # limit on the fields of one message as JSON in UTF-8; `[limits] fields_bytes` may be lower
MOST_FIELDS = 256  # limit on the number of fields of one message; `[limits] fields` may be lower
NAME_CHARACTERS = 128  # limit on the name of a field
KEY_CHARACTERS = 255  # limit on an idempotency key

Term = Annotated[int, Meta(ge=0)]
Incarnation = Annotated[int, Meta(ge=0, le=2**63 - 1)]  # drawn at a start, and never 0; 63 bits fit SQLite's integers
Sequence = Annotated[int, Meta(ge=0)]

UUID = "[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}"
# The patterns end with `\Z`, because `$` also matches before a final newline.
MessageId = Annotated[str, Meta(pattern=rf"^{UUID}\Z")]  # a UUID in its canonical text form
Cursor = Annotated[str, Meta(pattern=rf"^({UUID})?\Z")]  # a MessageId, or "" for the position before the first message
KEY = f"({STORED_NAME} )?[!-~]{{1,{KEY_CHARACTERS}}}"  # the `key_prefix` of a topic, then visible ASCII
IdempotencyKey = Annotated[str, Meta(pattern=rf"^{KEY}\Z")]
Key = Annotated[str, Meta(pattern=rf"^({KEY})?\Z")]  # an IdempotencyKey, or "" for none
Text = Annotated[str, Meta(max_length=MESSAGE_BYTES)]
Fields = Annotated[str, Meta(max_length=FIELDS_BYTES)]  # a flat JSON object; "" for none. Facades make and read it.
FieldValue = str | int | float | bool


class VectorEntry(NamedTuple):
    """States that a journal has every record of `origin` up to and including number `upto`."""

    origin: Incarnation
    upto: Sequence


Vector = Annotated[tuple[VectorEntry, ...], Meta(max_length=VECTOR_ENTRIES)]


class Content(Protocol):
    """Anything that has the text and the fields of a message."""

    @property
    def msg(self) -> str:
        """The text."""

    @property
    def fields(self) -> str:
        """The fields; see Fields."""


class Message(NamedTuple):
    """A message.

    Attributes:
        id, msg: its id and its text.
        key: its idempotency key, only in an Append.
        node: host:port of the node that accepted it, "" if unknown; never in an Append.
        topic: see `common.topics`. A frame leaves it out if it is "".
    """

    id: MessageId
    msg: Text
    fields: Fields = ""
    key: Key = ""
    node: Annotated[str, Meta(max_length=64)] = ""
    topic: Topic = ""


def content_bytes(content: Content) -> int:
    """Return the size of a message's text and fields in bytes of UTF-8. Raises like `text_bytes`."""
    msg, fields = content.msg, content.fields
    if msg.isascii() and fields.isascii():  # A string knows this without a scan.
        return len(msg) + len(fields)
    return text_bytes(msg) + text_bytes(fields, "fields")


def text_bytes(text: str, name: str = "msg") -> int:
    """Return the length of a text in bytes of UTF-8.

    Raises:
        InvalidMessageError: the text has a lone surrogate, which UTF-8 cannot encode; the error calls it `name`.
    """
    try:
        return len(text.encode())
    except UnicodeEncodeError as error:
        raise InvalidMessageError(f"{name} is not valid Unicode text: {error.reason} at {error.start}") from error


def fields_of(fields: str) -> dict[str, FieldValue]:
    """Decode the JSON of a message's fields. Return {} for "", and for invalid JSON from a broken peer."""
    if not fields:
        return {}
    try:
        return _decode_object(fields)
    except (ValueError, RecursionError, msgspec.MsgspecError):
        pass  # `json` is several times slower, but also reads lone surrogates and numbers such as 1e999.
    try:
        decoded = json.loads(fields)
    except (ValueError, RecursionError):
        return {}
    return decoded if isinstance(decoded, dict) else {}


def raw_fields(fields: str) -> msgspec.Raw | None:
    """Return the JSON of a message's fields for msgspec to copy into a document, or None if there are none.

    The text is validated without being decoded, because invalid JSON from a broken peer would spoil the whole document.
    """
    if '"' not in fields:
        return None
    try:
        _skip_object(fields)
    except (ValueError, RecursionError, msgspec.MsgspecError):
        if not fields_of(fields):
            return None
    return msgspec.Raw(fields.encode())


def check_fields(fields: str) -> None:
    """Check the fields of a message that a client sends.

    Raises:
        InvalidMessageError: they are longer than FIELDS_BYTES, or not what `canonical` makes of a flat object.
    """
    if (length := text_bytes(fields, "fields")) > FIELDS_BYTES:
        raise InvalidMessageError(f"fields has {length} bytes of UTF-8, over the limit of {FIELDS_BYTES}")
    try:
        decoded = _decode_fields(fields)
    except msgspec.MsgspecError as error:
        raise InvalidMessageError(f"fields is not a flat JSON object: {error}") from error
    if canonical(decoded) != fields:
        raise InvalidMessageError("fields must be compact JSON, without escapes that JSON does not need")


def canonical(value: object) -> str:
    """Encode a value as the JSON in which fields are stored and searched: without spaces, and in the given order.

    Raises:
        ValueError: a number is not finite.
        RecursionError: a value is nested too deeply.
    """
    # For a flat object of simple values, msgspec gives the same text as `json`, several times faster.
    if type(value) is dict:
        for member in value.values():
            member_type = type(member)
            if not (
                member_type is str
                or member_type is int
                or member_type is bool
                or (member_type is float and is_plain_float(member))
            ):
                break
        else:
            try:
                return msgspec.json.encode(value).decode()
            except UnicodeEncodeError:
                pass
    return _ENCODER.encode(value)


def is_plain_float(number: float) -> bool:
    """True if a number is finite and written without an exponent, so that msgspec and `json` write it alike."""
    return 1e-4 <= abs(number) < 1e16 or not number  # noqa: PLR2004


_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), allow_nan=False)  # json.dumps makes one a call
_decode_object = msgspec.json.Decoder(dict[str, Any]).decode
_skip_object = msgspec.json.Decoder(msgspec.defstruct("AnyObject", [])).decode
_decode_fields = msgspec.json.Decoder(dict[str, str | int | float | bool]).decode
