"""Finds out how much of a log file has survived a power cut, so that the rest of it is not stored again.

The kernel flushes a log and the collector's state independently. So a power cut may take the end of the log, but keep
the position after that end. By the time the collector starts, the program may have written other lines there.

That looks like a rewritten file, whose lines must all be stored. The two are told apart as a copy is told from another
run of a job: the bytes that have survived must be unique (see `content_uniqueness`). Without such timestamps, the file
counts as rewritten, because a repeated line does less harm than a lost one.
"""

import base64
from collections import defaultdict
from functools import cached_property

from .content_uniqueness import is_unique
from .file_streams import Stream
from .plain_or_compressed_reader import BLOCK_BYTES, OpenFile
from .state import State

EVIDENCE_BYTES = 32  # Fewer equal bytes at the start of a chunk may be a coincidence, such as a blank line or a date.


class LostEnds:
    """Compares files with what an interrupted run knew of them: their samples, and the chunks of its last requests."""

    def __init__(self, state: State) -> None:
        self._state = state

    def surviving_length(self, stream: Stream, file: OpenFile) -> int:
        """Return the end of the last line that a stream's file certainly still has, or 0 if it may be rewritten."""
        if not self._state.interruption or file.compression:
            return 0
        head = stream.head.encode("latin-1")
        length = stream.start + _common_length(head, file.read(stream.start, len(head)))

        # The samples narrow it down: the file is intact up to `length`, and differs before `limit`.
        for sample in stream.marks:
            if not sample.is_in(file):
                limit = sample.end
                break
            length = max(length, sample.end)
        else:
            return 0  # Its end is still there, so something else has changed it.

        # The chunks tell the very byte. If the state no longer has them, the lines after `length` are stored twice.
        for offset, encoded in self._sent_chunks[stream.id]:
            data = base64.b64decode(encoded)
            common = _common_length(data, file.read(offset, len(data)))
            if offset + common >= limit:
                return 0
            if offset <= length or common >= EVIDENCE_BYTES:
                length = max(length, offset + common)
            if common < len(data):
                break

        length = _line_start(file, length)
        return length if is_unique(file, length) else 0

    @cached_property
    def _sent_chunks(self) -> defaultdict[str, list[tuple[int, str]]]:
        """By the id of a stream, the offset and the Base64 of each chunk that the state remembers, the oldest first."""
        chunks = defaultdict[str, list[tuple[int, str]]](list)
        for values in self._state.history():
            request = values.get("pending")
            if request and request["source"] == "files":
                for stream_id, chunk in zip(request["position"], request["chunks"], strict=True):
                    if context := values.get(f"context {stream_id}"):
                        chunks[stream_id].append((context["offset"], chunk["data"]))
        return chunks


def _common_length(first: bytes, second: bytes) -> int:
    """Return the number of equal bytes at the start of both."""
    if first == second:
        return len(first)
    differences = (index for index, (one, other) in enumerate(zip(first, second, strict=False)) if one != other)
    return next(differences, min(len(first), len(second)))


def _line_start(file: OpenFile, offset: int) -> int:
    """Return the offset after the last line break before `offset`, or 0 if none is near."""
    block_start = max(0, offset - BLOCK_BYTES)
    index = file.read(block_start, offset - block_start).rfind(b"\n")
    return 0 if index < 0 else file.end_of_character(block_start + index + 1)
