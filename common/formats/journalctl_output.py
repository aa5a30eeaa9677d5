"""Reads the output of systemd's `journalctl`: converts its export format to JSON, and decodes byte lists in its JSON.

In the output of `journalctl -o export`, an empty line ends an entry. A field is a line `NAME=value`, or a line `NAME`
followed by a 64-bit little-endian length, that many bytes and a newline. Each entry becomes one line, as `journalctl -o
json` would print it. Anything that does not fit the format is passed on as a line of text.
"""

import json
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress

from common.formats.lossless_values import unique
from common.text.bytes_to_text import AS_WINDOWS_1252

ENTRY_BYTES = 1_048_576  # a longer entry is split, and a longer field is read as lines of text
ENTRY_FIELDS = 2_048  # an entry with more fields is split; journald accepts half as many
LENGTH_BYTES = 8
ENTRY_MARKERS = ("__CURSOR", "__REALTIME_TIMESTAMP", "_BOOT_ID")  # journalctl prints these in every entry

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


def decoded_field(value: object) -> object:
    """A value of `journalctl -o json`, with a text for each list of bytes.

    A value is printed as such a list if it has a control character or is not UTF-8. A repeated field is a list of its
    values.
    """
    decoded = _decoded_bytes(value)
    return list(map(_decoded_bytes, decoded)) if isinstance(decoded, list) else decoded


def _decoded_bytes(value: object) -> object:
    """Decode a list of byte values, such as [104, 105], to a text. Any other value is returned unchanged."""
    if isinstance(value, list):
        with suppress(TypeError, ValueError):
            # A shipper may turn every JSON number into a float.
            codes = (int(code) if isinstance(code, float) and code.is_integer() else code for code in value)
            return bytes(codes).decode(errors=AS_WINDOWS_1252)
    return value


class _ExportReader:
    """Parses the export format from chunks that may end anywhere."""

    def __init__(self) -> None:
        self._rest = b""  # the incomplete field at the end of the previous chunk
        self._fields: list[tuple[str, str]] = []  # of the current entry
        self._size = 0  # the bytes of their values

    def add(self, chunk: bytes, *, is_last: bool = False) -> Iterator[str]:
        """Parse the next chunk, and yield a line of JSON for each entry that it completes.

        A line that is not a field is yielded unchanged. An incomplete field at the end is kept for the next chunk,
        unless `is_last` is set.
        """
        data = self._rest + chunk
        start = 0
        while (end := data.find(b"\n", start)) >= 0:
            line = data[start:end].removesuffix(b"\r")
            field = _FIELD.fullmatch(line)
            name, value = field.groups() if field else (b"", None)
            if name and value is None:  # a binary field: its length and its value follow this line
                value_start = end + 1 + LENGTH_BYTES
                length = int.from_bytes(data[end + 1 : value_start], "little")
                value_end = value_start + length
                if length <= ENTRY_BYTES:
                    if value_end >= len(data) and not is_last:
                        break  # the next chunk has the rest
                    if data.startswith(b"\n", value_end):
                        value = data[value_start:value_end]
                        end = value_end

            # A field joins the current entry. An empty line, or any other text, ends that entry.
            if value is not None:
                yield from self._add_field(name.decode(), value)
            else:
                yield from self._end_entry()
                if line:
                    yield line.decode(errors=AS_WINDOWS_1252)
            start = end + 1
        self._rest = data[start:]
        if end < 0 and len(self._rest) > ENTRY_BYTES:  # end an overlong line here, so that memory stays bounded
            yield from self.add(b"\n")

    def _add_field(self, name: str, value: bytes) -> Iterator[str]:
        """Add a field to the current entry.

        First yield that entry if it is full, or if the field starts the next one.
        """
        is_next = name in _ONCE and name in dict(self._fields)
        if is_next or self._size > ENTRY_BYTES or len(self._fields) >= ENTRY_FIELDS:
            yield from self._end_entry()
        self._fields.append((name, value.decode(errors=AS_WINDOWS_1252)))
        self._size += len(value)

    def _end_entry(self) -> Iterator[str]:
        if fields := self._fields:
            self._fields, self._size = [], 0
            yield json.dumps(unique(fields), ensure_ascii=False, separators=(",", ":"))
