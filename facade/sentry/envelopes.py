"""Splits the body of a request from a Sentry SDK into its items, without decoding their payloads.

An envelope begins with a line of JSON, its headers. Each item follows as a line with its own headers, and a payload:

    {"event_id":"9ec79c33ec9942ab8353589fcb2e04dc"}
    {"type":"event","length":23}
    {"message":"disk full"}

A payload without a `length` ends at the next line break.
"""

import base64
import re
from typing import Any, NamedTuple

from common.errors import RequestError, TooLargeError
from facade import compression_and_charsets
from facade.error_tracking.stored_events.lenient_value_readers import as_text
from facade.ingest import json_decoding
from facade.ingest.cooperative_yielding import checkpoint
from facade.ingest.json_decoding import LENIENT
from facade.sentry.payload_decoding import refuse_huge_invalid_json

MAX_ITEMS = 1_000  # SDKs send a few items in an envelope, or at most 100 sessions.
MAX_HEADER_BYTES = 65_536
MAX_BASE64_EVENT_BYTES = 1_048_576  # of an event in Base64, once it is decompressed
OMITTED = "threefold.omitted"  # This header marks an item whose payload `oversized_envelopes` has left out.

_VISIBLE = re.compile(rb"\S")
_EVENT_TYPE = re.compile(rb'"type" ?: ?"event"')
_ZLIB_IN_BASE64 = (b"eA", b"eF", b"eJ", b"eN")  # the header of zlib, for each level of compression


class EnvelopeItem(NamedTuple):
    """One item. It has several `entries` only if it is a batch, such as one of spans.

    If it has an `error`, it is malformed or too large, and its payload is empty. Its type may then be "".
    """

    type: str
    payload: memoryview = memoryview(b"")
    entries: int = 1
    error: RequestError | None = None


class SentryEnvelope(NamedTuple):
    """The headers and the items of one request."""

    headers: dict[str, Any]
    items: list[EnvelopeItem]


def parse_envelope(body: bytes) -> SentryEnvelope:
    """Split the body of a request to `/envelope/`. Raises RequestError only if its first line is malformed.

    Blank lines between items are skipped. After an item whose end is unknown, or after MAX_ITEMS, only an event is
    still looked for.
    """
    headers, position = read_headers(body, 0, "the envelope")
    items: list[EnvelopeItem] = []
    while next_item := _VISIBLE.search(body, position):
        checkpoint()
        item, end = _read_item(body, next_item.start(), f"item {len(items) + 1}")
        if len(items) == MAX_ITEMS:
            item = EnvelopeItem("", error=TooLargeError(f"the envelope is over the limit of {MAX_ITEMS} items"))
            end = None
        items.append(item)
        if end is None:
            has_event = any(earlier.type == "event" for earlier in items)
            if not has_event and (event := _find_event(body, next_item.start())):
                items.append(event)
            break
        position = end
    return SentryEnvelope(headers, items)


def parse_single_event(body: bytes) -> SentryEnvelope:
    """Wrap the body of a request to `/store/`, which is one event, in an envelope.

    Raven, the predecessor of today's SDKs, may compress the event and encode it in Base64 without saying so.
    """
    if body.startswith(_ZLIB_IN_BASE64):
        try:
            compressed = base64.b64decode(body)
        except ValueError as error:
            raise RequestError(f"the event is neither JSON nor valid Base64: {error}") from error
        body = compression_and_charsets.decoded(compressed, compression_and_charsets.DEFLATE, MAX_BASE64_EVENT_BYTES)
    # The body may be a transaction (a performance trace), which gets that type so that it is declined. Reading the type
    # of huge invalid JSON could take seconds, so that is refused first.
    refuse_huge_invalid_json(body, "the event")
    declared_type = json_decoding.members(body, "type").get("type", b"")
    is_transaction = bytes(declared_type).strip() == b'"transaction"'
    return SentryEnvelope({}, [EnvelopeItem("transaction" if is_transaction else "event", memoryview(body))])


def dsn_in(start_of_body: bytes) -> str:
    """Return the DSN in the headers of an envelope, or "" if they have none or are malformed."""
    try:
        headers, _ = read_headers(start_of_body, 0, "the envelope")
    except RequestError:
        return ""
    return as_text(headers.get("dsn"))


def _read_item(body: bytes, start: int, name: str) -> tuple[EnvelopeItem, int | None]:
    """Read the item at `start`, which is a line of JSON headers followed by a payload.

    Return it with the offset of its end, or with None if it is so malformed that its end is unknown.
    """
    item_type = ""
    try:
        headers, payload_start = read_headers(body, start, name)
        item_type = headers["type"] if isinstance(headers.get("type"), str) else ""
        end = _end_of_payload(body, payload_start, headers.get("length"), name)
    except RequestError as error:
        return EnvelopeItem(item_type, error=error), None
    if not isinstance(headers.get("type"), str):
        reason = f'{name} has no type; expected headers like {{"type":"event"}}'
        return EnvelopeItem("", error=RequestError(reason)), end
    if headers.get(OMITTED):
        reason = f"the envelope is over the size limit, and {name} does not fit; send fewer or smaller items"
        return EnvelopeItem(item_type, error=TooLargeError(reason)), end

    # An item may be a batch, such as one of spans. Each of its entries takes at least one byte.
    payload = memoryview(body)[payload_start:end]
    count = headers.get("item_count", 1)
    is_plausible = type(count) is int and 0 < count <= len(payload)
    return EnvelopeItem(item_type, payload, entries=count if is_plausible else 1), end


def _find_event(body: bytes, start: int) -> EnvelopeItem | None:
    """Find the event after `start` by the text of its headers, in a body whose items cannot be told apart any more."""
    match = _EVENT_TYPE.search(body, start)
    if not match:
        return None
    item, _ = _read_item(body, body.rfind(b"\n", 0, match.start()) + 1, "the event")
    return item if item.type == "event" else None


def read_headers(body: bytes, start: int, owner: str) -> tuple[dict[str, Any], int]:
    """Decode the line of headers at `start`, and return them with the start of the next line.

    `owner` names the envelope or the item in an error message.
    """
    end = _end_of_line(body, start)
    if end - start > MAX_HEADER_BYTES:
        raise TooLargeError(f"the headers of {owner} are over the limit of {MAX_HEADER_BYTES} bytes")
    try:
        headers = LENIENT.decode(body[start:end])
    except RequestError:
        headers = None
    if not isinstance(headers, dict):
        raise RequestError(f"{owner} must begin with its headers, as a JSON object on one line")
    return headers, min(end + 1, len(body))


def _end_of_payload(body: bytes, start: int, length: object, item_name: str) -> int:
    """Return the offset at which the payload that begins at `start` ends.

    If the item's headers declare no length, the payload ends with its line. Raises RequestError if the length is wrong.
    """
    if length is None:
        return _end_of_line(body, start)
    if type(length) is not int or length < 0:
        raise RequestError(f"the length of {item_name} must be a number of bytes")
    end = start + length
    if end > len(body):
        raise RequestError(f"the envelope is truncated: {item_name} has only {len(body) - start} of its {length} bytes")
    if body[end : end + 1] not in (b"\n", b""):
        raise RequestError(f"{item_name} does not end after its length of {length} bytes")
    return end


def _end_of_line(body: bytes, start: int) -> int:
    line_break = body.find(b"\n", start)
    return len(body) if line_break < 0 else line_break
