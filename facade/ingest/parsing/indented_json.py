"""Reads a file that is a JSON array of records line by line, so that the collector can send it in chunks.

Only the braces are followed. The brackets and commas between the objects are skipped, so reading can begin at any
object. Lines that turn out not to be JSON are handed back, and are stored like those of any other log.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import dropwhile
from typing import Any

from facade.ingest.json_decoding import json_in

_STRING = r'"(?:[^"\\]++|\\.)*+"'
_BRACE = re.compile(rf"{_STRING}|[{{}}]")
_TOKENS = re.compile(
    rf"(?>(?:{_STRING}|[\s\[\]{{}},:]++|-?(?:\d[\d.]*+(?:[eE][+-]?\d++)?|Infinity)|true|false|null|NaN)*)"
)
_BETWEEN_OBJECTS = " \t[],}"
_COMMENT = re.compile(r"//|#|```|\s*$")  # what people put above the JSON
_START = re.compile(r'\s*+(\[)?\s*+\{\s*+"')


def is_json_document(first_lines: Sequence[str], *, has_json_name: bool) -> bool:
    """Check whether a file begins with an array of objects that spans several lines.

    A file that is named like JSON may also be an array in one line, or a series of indented objects.
    """
    lines = list(dropwhile(_COMMENT.match, first_lines[:8]))
    start = _START.match("\n".join(line[:256] for line in lines))
    if not start:
        return False
    is_array = bool(start[1])
    is_indented = "\n" in start[0].lstrip()
    if has_json_name:
        return is_array or is_indented
    return is_array and (is_indented or lines[0].rstrip().endswith(","))


class IndentedObjects:
    """Finds the objects in the lines of a JSON document. One that exceeds `most_characters` stays text."""

    def __init__(self, most_characters: int) -> None:
        self._most_characters = most_characters
        self._pieces: list[str] = []  # the lines of the object that has not ended, from its first brace on
        self._characters = 0
        self._depth = 0

    @property
    def waiting_lines(self) -> int:
        return len(self._pieces)

    def add(self, line: str) -> Iterator[dict[str, Any] | str]:
        """Take a line, and yield the objects that it completes, and the lines that belong to none."""
        starts_no_object = not self._depth and line.lstrip(_BETWEEN_OBJECTS)[:1] not in ("{", "")
        if starts_no_object or self._characters > self._most_characters or not _TOKENS.fullmatch(line):
            yield from self._as_lines()
            yield line
            return

        position = 0  # where the part of the line begins that has not been used
        for brace in _BRACE.finditer(line):
            if brace[0] == "{":
                if not self._depth:
                    yield from _stray_text(line[position : brace.start()])
                    position = brace.start()
                self._depth += 1
            elif brace[0] == "}" and self._depth:
                self._depth -= 1
                if not self._depth:
                    self._pieces.append(line[position : brace.end()])
                    position = brace.end()
                    yield from self._finish("")
        if self._depth:
            self._pieces.append(line[position:])
            self._characters += len(line) - position + 1
        else:
            yield from _stray_text(line[position:])

    def end(self) -> Iterator[dict[str, Any] | str]:
        """Yield what is left. In the layout `}, {`, the closing brace of a chunk's last object is in the next chunk."""
        if self._pieces:
            yield from self._finish("}" if len(self._pieces) > 1 else "")

    def _finish(self, closing: str) -> Iterator[dict[str, Any] | str]:
        value = json_in("".join([*self._pieces, closing]))
        lines = self._as_lines()
        yield from [value] if isinstance(value, dict) else lines

    def _as_lines(self) -> list[str]:
        """Give up the object that has not ended, and return its lines."""
        lines = self._pieces
        self._pieces = []
        self._characters = 0
        self._depth = 0
        return lines


def _stray_text(text: str) -> list[str]:
    """Return what stands between two objects, if that is more than punctuation."""
    return [text] if text.strip(_BETWEEN_OBJECTS) else []
