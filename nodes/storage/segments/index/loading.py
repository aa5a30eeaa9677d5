"""Opens the search index of a segment file, and returns a `PartIndex` for each of the file's parts.

It finds the index from the end of the file without parsing the Parquet metadata, which would take longer than most
look-ups.
"""

import zlib
from typing import NamedTuple

import msgspec

from nodes.storage.segments.catalog import Segment
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.index.part_index_reader import ENTRY_BYTES, OBJECT_GROWTH, IndexSource, PartIndex, ReadAt
from nodes.storage.segments.index.stored_format import MAGIC, OLDEST_FORMAT, TRAILER, PartEntry

_PARQUET_END_BYTES = 8  # A Parquet file ends with the length of its footer in 4 bytes, and "PAR1".
_DIRECTORY = msgspec.msgpack.Decoder(list[PartEntry]).decode
_ATTRIBUTES = msgspec.msgpack.Decoder(list[list[msgspec.Raw]]).decode  # of each entry, in any format


class _Directory(NamedTuple):
    start: int  # in the file
    entries: list[PartEntry] | None  # None if the file has no index


def parts_of(segments: Segments, segment: Segment, read_at: ReadAt) -> list[PartIndex] | None:
    """Return the indexes of all parts of a file, in the order of their rows.

    The result is None if the file has no index, and empty if its index is below OLDEST_FORMAT.

    Raises:
        StoreError: the index is damaged.
    """

    def load() -> tuple[_Directory, int]:
        """Read the directory of the index. Returns it with the memory that it takes in the cache."""
        # The file ends with: the index's sections, its directory, its trailer, the Parquet footer, and its length.
        footer_end = segment.size_bytes - _PARQUET_END_BYTES
        footer_bytes = int.from_bytes(read_at(footer_end, footer_end + 4), "little")
        trailer_start = footer_end - footer_bytes - TRAILER.size
        trailer = b""
        if trailer_start > 0:
            trailer = read_at(trailer_start, trailer_start + TRAILER.size)
        if not trailer.endswith(MAGIC):
            return _Directory(start=0, entries=None), ENTRY_BYTES

        # The trailer has the size and the checksum of the directory. That must also match the ids in the catalog.
        directory_bytes, crc, _ = TRAILER.unpack(trailer)
        directory_start = trailer_start - directory_bytes
        entries = []
        if directory_bytes > 0 and directory_start >= 0:
            encoded = read_at(directory_start, trailer_start)
            if encoded and zlib.crc32(encoded) == crc:
                if any(len(attributes) < OLDEST_FORMAT for attributes in _ATTRIBUTES(encoded)):
                    return _Directory(directory_start, entries=[]), ENTRY_BYTES
                entries = _DIRECTORY(encoded)
        if not entries or entries[0].first_id != segment.first_id or entries[-1].last_id != segment.last_id:
            raise segments.report(segment.name, "the directory of its index is damaged")
        return _Directory(directory_start, entries), OBJECT_GROWTH * directory_bytes

    directory = segments.indexes.get(segment.name, load)
    if directory.entries is None:
        return None
    source = IndexSource(segments, segment.name, read_at, directory.start)
    topic = segment.topic

    # The parts follow each other, so each begins at the row where the previous one ends.
    parts = []
    first_row = 0
    for entry in directory.entries:
        parts.append(PartIndex(source, entry, range(first_row, first_row + entry.length), topic))
        first_row += entry.length
    return parts
