"""Opens the index of a file. It needs no Parquet metadata, whose parsing takes longer than most look-ups."""

import zlib
from typing import NamedTuple

import msgspec

from nodes.storage.index import ENTRY_BYTES, OBJECT_GROWTH, IndexSource, PartIndex, ReadAt
from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.index.layout import MAGIC, TRAILER, PartEntry
from nodes.storage.segments.store import Segments

_DIRECTORY = msgspec.msgpack.Decoder(list[PartEntry]).decode


class _Directory(NamedTuple):
    start: int  # in the file
    entries: list[PartEntry]


def parts_of(segments: Segments, segment: Segment, read_at: ReadAt) -> list[PartIndex]:
    """The indexes of all parts of a file, in the order of their rows; none if it has no index."""

    def load() -> tuple[_Directory, int]:
        size = segment.size_bytes
        end = size - 8 - int.from_bytes(read_at(size - 8, size - 4), "little") - TRAILER.size
        trailer = read_at(end, end + TRAILER.size) if end > 0 else b""
        if not trailer.endswith(MAGIC):
            return _Directory(0, []), ENTRY_BYTES
        length, crc, _ = TRAILER.unpack(trailer)
        data = read_at(end - length, end) if 0 < length <= end else b""
        entries = _DIRECTORY(data) if data and zlib.crc32(data) == crc else []
        if not entries or (entries[0].first_id, entries[-1].last_id) != (segment.first_id, segment.last_id):
            raise segments.report(segment.name, "the directory of its index is damaged")
        return _Directory(end - length, entries), OBJECT_GROWTH * length

    start, entries = segments.indexes.get(segment.name, load)
    source, parts, row = IndexSource(segments, segment.name, read_at, start), [], 0
    topic = segment.topic
    for entry in entries:
        parts.append(PartIndex(source, entry, range(row, row + entry.length), topic))
        row += entry.length
    return parts
