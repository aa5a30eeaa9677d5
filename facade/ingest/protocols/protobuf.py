"""Reads large protobuf bodies piece by piece.

The library decodes a whole message at once, and two bytes on the wire can take a hundred in memory. So the outer levels
are split here, and the library decodes one record or a short list of them at a time.
"""

from collections.abc import Iterator
from typing import Any

from google.protobuf.message import DecodeError

from common.errors import RequestError, TooLargeError
from facade.ingest.cooperative_yielding import SLICE_ITEMS, checkpoint
from facade.ingest.record_types import RECORDS, TOO_MANY_RECORDS, TOO_MANY_VALUES, VALUES

SAFE_BYTES = 2 * VALUES  # a shorter message cannot have too many values
FIELDS = RECORDS + 16  # limit on the fields of one message: its records, and a few others
_VARINT, _LENGTH_DELIMITED = 0, 2
_FIXED_BYTES = {1: 8, 5: 4}  # by wire type
_MORE = 0x80  # set in each byte of a varint but the last
_INVALID = "the body is not valid protobuf"


def fields(raw: bytes | memoryview, *numbers: int) -> Iterator[memoryview]:
    """The length-delimited fields of a message that have one of these numbers.

    Raises:
        RequestError: the message is not valid, or (TooLargeError) has over FIELDS fields.
    """
    view = memoryview(raw)
    wanted = [number << 3 | _LENGTH_DELIMITED for number in numbers]
    for tag, start, end in _fields(view):
        if tag in wanted:
            yield view[start:end]


def pieces(raw: memoryview, most_bytes: int) -> Iterator[memoryview]:
    """Cut a message between its fields into shorter messages of the same type. Raises as `fields`.

    Each has up to SLICE_ITEMS fields within `most_bytes`, or a single longer field.
    """
    start = end = count = 0  # the bounds of the current piece, and the number of its fields
    for _, _, field_end in _fields(raw):
        if count == SLICE_ITEMS or (field_end - start > most_bytes and count):
            yield raw[start:end]
            start = end
            count = 0
        end = field_end
        count += 1
    yield raw[start:]


def decode(message_type: Any, raw: bytes | memoryview, descriptor: Any = None) -> Any:
    """Decode one message, after checking that a large one does not nest too many others.

    If `message_type` leaves nested messages encoded, pass the `descriptor` of the full type for that check.

    Raises:
        RequestError: it is not valid, or (TooLargeError) contains over VALUES messages.
    """
    if len(raw) >= SAFE_BYTES:
        _limit_nested(descriptor or message_type.DESCRIPTOR, raw)
    return decode_whole(message_type, raw)


def decode_whole(message_type: Any, raw: bytes | memoryview) -> Any:
    """One message, whose size the caller has limited; raises RequestError if it is not valid."""
    try:
        return message_type.FromString(bytes(raw))
    except DecodeError as error:
        raise RequestError(_INVALID) from error


def _fields(view: memoryview) -> Iterator[tuple[int, int, int]]:
    """The tag of each field of a message, and the start and end of its content. Raises as `fields`.

    A tag has the wire type in its lowest three bits, and the number of the field above them.
    """
    position = 0
    end = len(view)
    for count in range(FIELDS):
        if not count % 32:
            checkpoint()
        if position == end:
            return

        # Read the tag. In a varint, a byte of _MORE or above says that another byte follows.
        tag = view[position]
        if tag < _MORE:  # most tags have one byte, which spares a call
            position += 1
        else:
            tag, position = _varint(view, position)

        # The wire type says how to find the length of the content.
        wire_type = tag & 7
        if wire_type == _LENGTH_DELIMITED:
            length, position = _varint(view, position)
        elif wire_type == _VARINT:  # no caller needs its value, so it is skipped
            _, position = _varint(view, position)
            length = 0
        else:
            length = _FIXED_BYTES.get(wire_type, end)  # an unknown type gets a length that fails the check below

        # The content must lie within the message, and 0 is not a valid field number.
        start = position
        position += length
        if position > end or tag >> 3 == 0:
            raise RequestError(_INVALID)
        yield tag, start, position
    raise TooLargeError(TOO_MANY_RECORDS)


def _limit_nested(descriptor: Any, raw: bytes | memoryview) -> None:
    """Raise TooLargeError if a message contains over VALUES messages at any depth."""
    stack = [(descriptor, raw)]
    count = 0
    while stack:
        descriptor, raw = stack.pop()
        for field in descriptor.fields:
            if not field.message_type:
                continue
            for nested in fields(raw, field.number):
                count += 1
                if count > VALUES:
                    raise TooLargeError(TOO_MANY_VALUES)
                stack.append((field.message_type, nested))


def _varint(view: memoryview, position: int) -> tuple[int, int]:
    """Read a protobuf varint at `position`, and return its value and the position after it."""
    value = shift = 0
    try:
        while (byte := view[position]) >= _MORE and shift < 63:  # noqa: PLR2004 (the last of 64 bits)
            value |= (byte - _MORE) << shift
            shift += 7
            position += 1
    except IndexError as error:
        raise RequestError(_INVALID) from error
    return value | byte << shift, position + 1
