"""Turns the output of `journalctl -o export` into that of `journalctl -o json`.

An empty line ends an entry. A field is a line `NAME=value`, or a line `NAME` followed by a 64-bit little-endian length,
that many bytes and a newline. Whatever does not fit is passed on as a line of text.
"""

import json
import re
from collections.abc import Iterable, Iterator

from common.formats.values import AS_WINDOWS_1252, unique

ENTRY_BYTES = 1_048_576  # a longer entry is split, and a longer field is read as lines of text
ENTRY_FIELDS = 2_048  # an entry with more fields is split; journald accepts half as many
LENGTH_BYTES = 8

is_export = re.compile(rb"\s*+(?:__CURSOR=\S++|__REALTIME_TIMESTAMP=\d++)\r?\n").match

_FIELD = re.compile(rb"([A-Z_][A-Z0-9_]{0,63})(?:=(.*))?")
_ONCE = ("__CURSOR", "__REALTIME_TIMESTAMP")  # a second one begins the next entry, even if the empty line is missing


def json_lines(chunks: Iterable[bytes]) -> Iterator[list[str]]:
    """Yield a line of JSON for each entry that is complete after a chunk."""
    reader = _ExportReader()
    for chunk in chunks:
        if lines := list(reader.add(chunk)):
            yield lines
    if lines := list(reader.add(b"\n\n", is_last=True)):
        yield lines


class _ExportReader:
    def __init__(self) -> None:
        self._rest = b""
        self._fields: list[tuple[str, str]] = []
        self._size = 0

    def add(self, chunk: bytes, *, is_last: bool = False) -> Iterator[str]:
        data, start = self._rest + chunk, 0
        while (end := data.find(b"\n", start)) >= 0:
            line = data[start:end].removesuffix(b"\r")
            name, value = field.groups() if (field := _FIELD.fullmatch(line)) else (b"", None)
            if name and value is None:
                begin = end + 1 + LENGTH_BYTES
                length = int.from_bytes(data[end + 1 : begin], "little")
                if length <= ENTRY_BYTES and begin + length >= len(data) and not is_last:
                    break
                if length <= ENTRY_BYTES and data.startswith(b"\n", begin + length):
                    end = begin + length
                    value = data[begin:end]
            if value is not None:
                yield from self._add_field(name.decode(), value)
            else:
                yield from self._end_entry()
                if line:
                    yield line.decode(errors=AS_WINDOWS_1252)
            start = end + 1
        self._rest = data[start:]
        if end < 0 and len(self._rest) > ENTRY_BYTES:
            yield from self.add(b"\n")

    def _add_field(self, name: str, value: bytes) -> Iterator[str]:
        is_next = name in _ONCE and name in dict(self._fields)
        if is_next or self._size > ENTRY_BYTES or len(self._fields) >= ENTRY_FIELDS:
            yield from self._end_entry()
        self._fields.append((name, value.decode(errors=AS_WINDOWS_1252)))
        self._size += len(value)

    def _end_entry(self) -> Iterator[str]:
        if fields := self._fields:
            self._fields, self._size = [], 0
            yield json.dumps(unique(fields), ensure_ascii=False, separators=(",", ":"))
