"""Defines `Message` and `Sent` for programs that use the client, and encodes outgoing messages as JSON."""

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from .log_record_json import text_of

BATCH_MESSAGES, BATCH_BYTES = 1_000, 1_048_576  # The limits on one request. A server stores this much within a second.
MOST_GROWTH = 8  # To keep a long entry whole, a request may grow to 8 times these limits, which a server accepts.

Value = str | int | float | bool

_PART = re.compile(rb'"threefold\.part": ?"([0-9]{1,10})/([0-9]{1,10}|\?)"')  # numbers the parts of a long entry
_OPTIONAL = ("fields", "node", "position", "truncated", "context", "topic")  # members of a message
_SCALARS = frozenset({str, int, float, bool})
_ENCODER = json.JSONEncoder(allow_nan=False, check_circular=False, separators=(",", ":"))
_encode: Callable[[object], bytes]
try:  # optional, and several times as fast
    from msgspec.json import encode as _encode
except ImportError:

    def _encode(value: object, /) -> bytes:
        return _ENCODER.encode(value).encode()


@dataclass(frozen=True, slots=True)
class Message:
    """A message that was read.

    Attributes:
        id: its id, by which messages are sorted.
        time: when it was made, in UTC.
        text: its text.
        fields: its fields by name.
        node: host:port of the node that accepted it; "" if unknown.
        position: the position after it, if it was read by position or followed; else "".
        truncated: retention removed unread messages before this one.
        context: it does not match the query, but is near a message that does.
        topic: the name of its topic.
    """

    id: str
    time: datetime
    text: str
    fields: Mapping[str, Value] = field(default_factory=dict)
    node: str = ""
    position: str = ""
    truncated: bool = False
    context: bool = False
    topic: str = "default"

    @classmethod
    def of(cls, found: Mapping[str, Any]) -> "Message":
        """The message in the JSON of a server."""
        made = datetime.fromisoformat(found["time"])
        return cls(found["id"], made, found["msg"], **{name: found[name] for name in _OPTIONAL if name in found})


@dataclass(frozen=True, slots=True)
class Sent:
    """What became of one message of `send_many`: it is stored if it has no `error`.

    Attributes:
        id: its id; "" if it was refused.
        error: why it is not stored, or may not be; "" if it is.
    """

    id: str
    error: str = ""


def message_line(key: str, text: str, fields: Mapping[str, Value] | None = None) -> bytes:
    """Encode a message with its idempotency key and fields as one line of JSON.

    The fast path handles plain texts, numbers and booleans. Otherwise each field is converted, and None is left out.
    """
    fields = fields or {}

    # The fast path encodes the fields as they are. The types must be exact, since a subclass needs converting.
    if type(text) is str and _SCALARS.issuperset(map(type, fields.values())):
        try:
            line = _encode({"msg": text, "key": key, "fields": fields})
            # No field is None here, so a null means that msgspec has met a NaN, which needs the slow path.
            if b'":null' not in line:
                return line + b"\n"
        except (ValueError, TypeError, OverflowError):  # such as a lone surrogate, or a mapping that is not a dict
            pass
    values = {name: field_value(value) for name, value in fields.items() if value is not None}
    return encoded({"msg": text, "key": key, "fields": values})


def field_value(value: object) -> Value:
    """Convert a value into one that a field can hold: a text, a finite number or a boolean.

    Lists, tuples and dictionaries become JSON texts, and anything else becomes its `str`.
    """
    if isinstance(value, str | int) or (isinstance(value, float) and math.isfinite(value)):
        return value
    if isinstance(value, list | dict | tuple):
        return json.dumps(value, default=text_of, ensure_ascii=False)
    return text_of(value)


def encoded(value: object) -> bytes:
    """A line of JSON; anything that is not a JSON value becomes text."""
    return json.dumps(value, default=text_of).encode() + b"\n"


def batches(lines: Iterable[bytes]) -> Iterator[bytes]:
    """Join lines into request bodies of at most BATCH_MESSAGES lines and about BATCH_BYTES bytes.

    A body grows beyond that rather than end among the copied parts of a long entry, which the server masks together.
    """
    batch, size, parts = list[bytes](), 0, _PartCounts()
    for line in lines:
        batch.append(line)
        size += len(line)
        if len(batch) < BATCH_MESSAGES and size < BATCH_BYTES:
            continue
        may_grow = len(batch) < MOST_GROWTH * BATCH_MESSAGES and size < MOST_GROWTH * BATCH_BYTES
        if not may_grow or parts.are_whole_entries(batch):
            yield b"".join(batch)
            batch, size, parts = [], 0, _PartCounts()
    if batch:
        yield b"".join(batch)


class _PartCounts:
    """Counts the parts of long entries in a growing batch. Their order does not matter."""

    def __init__(self) -> None:
        self._counted_lines = 0
        self._open_entries = 0  # the first parts minus the last parts
        self._missing_parts = 0  # the totals that the last parts state, minus all parts

    def are_whole_entries(self, batch: list[bytes]) -> bool:
        """Count the lines that the batch has gained, and return True if no entry in it lacks a part."""
        for number, total in _PART.findall(b"".join(batch[self._counted_lines :])):
            self._missing_parts -= 1
            if number == b"1":
                self._open_entries += 1
            if number == total:
                self._open_entries -= 1
                self._missing_parts += int(total)
        self._counted_lines = len(batch)
        return not self._open_entries and not self._missing_parts


class Lookahead(Iterator[bytes]):
    """An iterator of request bodies that can encode the next one in advance."""

    def __init__(self, bodies: Iterator[bytes]) -> None:
        self._bodies = bodies
        self._prepared: bytes | Exception | None = None

    def prepare(self) -> None:
        """Encode the next body now. Any exception, including StopIteration, is kept for `__next__`."""
        if self._prepared is None:
            try:
                self._prepared = next(self._bodies)
            except Exception as error:
                self._prepared = error

    def __next__(self) -> bytes:
        prepared, self._prepared = self._prepared, None
        if isinstance(prepared, Exception):
            raise prepared
        return prepared or next(self._bodies)
