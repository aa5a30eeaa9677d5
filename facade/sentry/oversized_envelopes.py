"""Shortens an envelope that is over the size limit, so that a large attachment does not cost the event beside it.

The envelope is read as a stream, and only the payloads that can be stored are held in memory.
"""

import io
import json
from collections.abc import Iterator
from typing import Any

from common.errors import RequestError
from facade.error_tracking.stored_events.lenient_value_readers import as_text
from facade.ingest.cooperative_yielding import checkpoint
from facade.sentry.envelopes import MAX_HEADER_BYTES, MAX_ITEMS, OMITTED, read_headers

_STORED_TYPES = ("event", "log", "check_in")
_SKIP_BYTES = 65_536  # An unwanted payload is read in steps of this size.
_TYPE_CHARACTERS = 40  # No known type is longer.


def shortened_envelope(pieces: Iterator[bytes], limit_bytes: int) -> bytes:
    """Return an envelope of about `limit_bytes` at most, given the decompressed pieces of a larger one.

    An item whose payload is not stored, or does not fit, is replaced by an empty one with the header OMITTED. The event
    has priority over logs and check-ins. Reading stops at a malformed header, which `parse_envelope` then reports.
    """
    stream = io.BufferedReader(_PieceReader(pieces))
    envelope_headers = stream.readline(MAX_HEADER_BYTES + 1)
    items: list[tuple[str, bytes | None]] = []  # the type, and the payload unless it is omitted
    room_bytes = limit_bytes
    has_event = False
    malformed_line = b""

    for _ in range(2 * MAX_ITEMS):  # The line break after a payload counts as a line.
        line = stream.readline(MAX_HEADER_BYTES + 1)
        if not line:
            break
        if line.isspace():
            continue
        try:
            headers, _ = read_headers(line, 0, "an item")
        except RequestError:
            malformed_line = line
            break
        item_type = as_text(headers.get("type"))[:_TYPE_CHARACTERS]
        is_first_event = item_type == "event" and not has_event
        has_event |= is_first_event
        allowed_bytes = room_bytes if item_type in _STORED_TYPES else 0
        payload = _read_payload(stream, headers.get("length"), limit_bytes if is_first_event else allowed_bytes)
        room_bytes -= len(payload or b"")
        if room_bytes < 0:  # The event needs the room of the items before it.
            items = [(earlier_type, None) for earlier_type, _ in items]
            room_bytes = limit_bytes - len(payload or b"")
        items.append((item_type, payload))
    else:
        items.append(("", None))  # This stands for the items that were not read.

    parts = [envelope_headers]
    for item_type, payload in items:
        headers = {"type": item_type, "length": len(payload or b""), OMITTED: payload is None}
        parts += [json.dumps(headers).encode(), b"\n", payload or b"", b"\n"]
    return b"".join([*parts, malformed_line])


def _read_payload(stream: "io.BufferedReader[_PieceReader]", length: object, allowed_bytes: int) -> bytes | None:
    """Consume a payload, and return it. Return None if it has over `allowed_bytes`, or if the stream ends within it.

    A payload without a valid `length` ends with its line.
    """
    if type(length) is not int or length < 0:
        line = stream.readline(allowed_bytes + 1)
        if len(line) <= allowed_bytes:
            return line
        while line and not line.endswith(b"\n"):
            line = stream.readline(_SKIP_BYTES)
        return None

    if length <= allowed_bytes:
        payload = stream.read(length)
        return payload if len(payload) == length else None
    while length and (skipped := stream.read(min(length, _SKIP_BYTES))):
        length -= len(skipped)
    return None


class _PieceReader(io.RawIOBase):
    """Reads pieces of bytes like a file, and lets other requests run between them."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._piece = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (count := self._piece.readinto(buffer)):
            checkpoint()
            piece = next(self._pieces, None)
            if piece is None:
                break
            self._piece = io.BytesIO(piece)
        return count
