"""Stores lines as messages, for `threefold send` in the full program and in the light client."""

import codecs
import itertools
import json
import os
import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Protocol

from .idempotency_keys import new_key
from .log_record_json import KEY, MSG

MESSAGE_BYTES = 65_536  # A longer line is sent as a log record, which a server stores in parts.
LINE_BYTES = 1_048_576  # So much of a line is sent. A server keeps 1,000,000 bytes, and says that it has cut the rest.


class Destination(Protocol):
    """Where lines of JSON are sent: a Client, or a dry run."""

    def store(
        self, lines: Iterable[bytes], *, are_records: bool = False, may_repeat: bool = True
    ) -> Iterator[dict[str, Any]]:
        """See `Client.store`."""


def store_lines(
    destination: Destination,
    lines: Sequence[bytes],
    fields: Mapping[str, str],
    *,
    may_repeat: bool,
    why_no_text: Callable[[bytes], str],
) -> Iterator[dict[str, Any]]:
    """Store each line as a message. Yield one result per line: its `id` and `time`, or as `message` why it failed.

    Args:
        destination: stores the messages.
        lines: the texts in UTF-8.
        fields: are added to each message.
        may_repeat: a request may be retried, so each message gets an idempotency key.
        why_no_text: returns what is wrong with the encoding of a line, such as "is not UTF-8", or else "".
    """

    def json_of(line: bytes) -> bytes:
        message: dict[str, Any] = {"msg": line.decode()}
        if fields:
            message["fields"] = dict(fields)
        if may_repeat:
            message["key"] = new_key()
        return json.dumps(message).encode() + b"\n"

    def record_of(line: bytes) -> bytes:
        record = {**fields, MSG: line.decode(), KEY: new_key()}
        return json.dumps(record, ensure_ascii=False).encode(errors="backslashreplace") + b"\n"

    for are_long, run in itertools.groupby(map(_shortened, lines), lambda line: len(line) > MESSAGE_BYTES):
        checked = [(line, why_no_text(line)) for line in run]
        valid = (record_of(line) if are_long else json_of(line) for line, reason in checked if not reason)
        results = destination.store(valid, are_records=are_long, may_repeat=may_repeat)
        # The server answers only for the valid lines, so the errors of the others are put back between its results.
        for _, reason in checked:
            yield {"message": f"the line {reason}"} if reason else next(results)


def _shortened(line: bytes) -> bytes:
    """Cut a line to LINE_BYTES, without leaving a part of a character at its end."""
    if len(line) < LINE_BYTES:
        return line
    _, complete = codecs.utf_8_decode(line[:LINE_BYTES], "replace", False)
    return line[:complete]


def file_name_note(texts: Sequence[str]) -> str:
    """What `send` prints if its texts are the names of files, whose lines were probably meant; else ""."""
    # Unlike this function, Path.is_file raises for a long text.
    if not all(os.path.isfile(text) or re.fullmatch(r"\S+\.log", text) for text in texts):  # noqa: PTH113
        return ""
    advice = f"to store the lines of the file: threefold send < {shlex.quote(texts[0])}"
    return f"note: the text {texts[0]!r} is stored; {advice}"


def failure_text(index: int, reason: str) -> str:
    """What `send` prints for a message that is not stored. `index` counts from 0."""
    return f"message {index + 1} is not stored: {reason}"


def cut_text(index: int, names: str) -> str:
    """What `send` prints for a message that is stored without its end. `index` counts from 0."""
    return f"warning: message {index + 1} is too long, so it has lost some of {names}"
