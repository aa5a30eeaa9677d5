"""Converts the records of Python's `logging` into lines of JSON for `Handler`.

A record is never dropped because of its content: invalid values are converted to text, and a server stores a long
record in parts. Only what exceeds the server's limit for those is cut off.
"""

import itertools
import json
import logging
import re
import socket
from collections.abc import Mapping
from typing import Any

from .idempotency_keys import new_key

MSG, TIME, KEY = "_msg", "_time", "_key"  # the members of a line that are not fields
# These names are the handler's own, so that they never take the place of a program's `host` or `error`.
HOST, EXCEPTION_TYPE = "handler.host", "handler.exception_type"
LONGEST = 1_048_576  # characters of a text that are sent: a server keeps 1,000,000 bytes, and marks the text as cut
FIELD_CHARACTERS = 100_000  # are sent besides, which is more than a server keeps in the fields of a message
FIELDS = 1_000  # limit on the fields that are sent: a server keeps 128, and counts the others
NAME_CHARACTERS = 128  # a server keeps no more of a name
VALUE_COST = 20  # characters that each value counts for beside its text, so that LONGEST also limits their number
DEPTH = 16  # limit on nested containers
INTEGER_BITS = 14_000  # Python refuses to write over 4,300 decimal digits
# A line of syslog names its own host, which a server reads only if no field names one.
_SYSLOG_HEADER = re.compile(
    r"<\d+>|(?:[A-Z][a-z]{2} [ \d]?\d |\d{4}-\d\d-\d\dT)[\d:.Z+-]+ "
    r"(?!(?i:debug|info|warning|error|critical) )[\w.-]+ [\w./@-]+(?:\[\d+\]|:)"
)
_STANDARD = frozenset(vars(logging.LogRecord("", 0, "", 0, "", (), None))) | {"message", "asctime"}


def line_of(record: logging.LogRecord, text: str, fields: Mapping[str, object]) -> bytes:
    """Encode a log record as one line of JSON, with its formatted `text` and a new idempotency key.

    `fields` are the handler's fields for every record. The record's own `extra` overrides them.
    """
    standard = {
        MSG: text if text.strip("\r\n") else "-",  # a server skips empty lines
        TIME: record.created,
        KEY: new_key(),
        "level": text_of(record.levelname).lower(),
        "logger": record.name,
    }
    # The attributes that `logging` does not set are the caller's `extra`. One with a standard name gets a prefix.
    extra = {
        f"extra.{name}" if name in standard else name: value
        for name, value in vars(record).copy().items()
        if name not in _STANDARD and value is not None
    }

    # Add the host name, unless the text has a syslog header with its own, and the type of any exception.
    members = {**standard, **fields, **extra}
    if not _SYSLOG_HEADER.match(text):
        members.setdefault(HOST, socket.gethostname())  # It comes last, because a server keeps the first fields.
    if exception_type := _exception_type(record):
        members.setdefault(EXCEPTION_TYPE, exception_type)

    # Convert the first FIELDS members to JSON types, within a shared budget of characters.
    line = {}
    room = LONGEST + FIELD_CHARACTERS  # The characters left for all values, so that a line fits into a request.
    for name, value in itertools.islice(members.items(), FIELDS):
        # One value gets at most LONGEST of them, and a few even when the room is used up.
        share = max(min(room, LONGEST), NAME_CHARACTERS)
        converter = _Converter(share)
        line[text_of(name)[:NAME_CHARACTERS]] = converter.convert(value, ())
        room -= share - converter.room  # what the value has used
    return json.dumps(line).encode() + b"\n"


def text_of(value: object) -> str:
    """Any value as text, even if its `__str__` fails."""
    try:
        return value.decode("utf-8", "replace") if isinstance(value, bytes | bytearray) else str(value)
    except Exception:
        return f"<unprintable {type(value).__name__}>"


def _exception_type(record: logging.LogRecord) -> str:
    """The class of the logged exception as a traceback names it, such as `sqlite3.OperationalError`; or ""."""
    exception_class = record.exc_info[0] if isinstance(record.exc_info, tuple) and record.exc_info else None
    if not isinstance(exception_class, type):
        return ""
    if exception_class.__module__ in ("builtins", "__main__"):
        return exception_class.__qualname__
    return f"{exception_class.__module__}.{exception_class.__qualname__}"


class _Converter:
    """Makes one value fit for JSON, within about `room` characters."""

    def __init__(self, room: int) -> None:
        self.room = room

    def convert(self, value: object, parents: tuple[int, ...]) -> object:
        """Return a copy of `value` that has only JSON types, and deduct its size from the remaining `room`.

        A longer text loses its end. `parents` has the ids of the enclosing containers, to detect cycles.
        """
        self.room -= VALUE_COST
        value_type = type(value)  # isinstance would evaluate lazy proxies, and believe mocks

        # A huge integer becomes a hexadecimal text, because Python limits the conversion to decimal digits.
        if issubclass(value_type, int) and isinstance(value, int):
            self.room -= value.bit_length() // 3  # about its decimal digits
            return value if value.bit_length() < INTEGER_BITS else hex(value)[:LONGEST]
        if value is None or issubclass(value_type, float):
            return value

        # Anything else that is not a container becomes text. `str.__str__` bypasses the overrides of a subclass.
        if not issubclass(value_type, dict | list | tuple):
            text = str.__str__(value) if issubclass(value_type, str) else text_of(value)
            text = text[: max(self.room, VALUE_COST)]
            self.room -= len(text)
            return text
        if id(value) in parents or len(parents) == DEPTH:  # It contains itself, or is nested too deeply.
            return "..."
        try:
            return self._container(value, (*parents, id(value)))
        except Exception:  # such as a dictionary that another thread changes
            return self.convert(text_of(value), parents)

    def _container(self, value: Any, parents: tuple[int, ...]) -> object:
        """Convert the items of a dictionary, list or tuple, and drop those that come after the room is used up."""
        is_dict = isinstance(value, dict)
        items = itertools.takewhile(lambda _: self.room > 0, value.items() if is_dict else value)
        if is_dict:
            return {self.convert(text_of(name), ()): self.convert(item, parents) for name, item in items}
        return [self.convert(item, parents) for item in items]
