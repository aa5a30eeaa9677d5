"""Reads a segment file from its bytes alone, without a journal or a catalog.

Backups, repairs and the check before a deletion use it for files that no catalog lists, or that are damaged.
"""

import contextlib
import itertools
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from common.errors import DamagedError
from nodes.storage.db.segment_folder import Folder
from nodes.storage.segments import writer
from nodes.storage.segments.catalog import HISTORY, Entry, Segment
from nodes.storage.segments.file_reader import FileReader
from nodes.storage.segments.file_state_across_threads import Segments
from nodes.storage.segments.parquet.columns import stored_of
from nodes.storage.value_types import Stored


class _FileInMemory(Folder):
    """A folder in which every name has the same content."""

    def __init__(self, data: bytes) -> None:
        super().__init__(Path())
        self._data = data

    def read(self, name: str) -> bytes:  # noqa: ARG002
        return self._data

    def read_at(self, name: str, start: int, end: int) -> bytes:  # noqa: ARG002
        return self._data[start:end]

    def read_into(self, name: str, ranges: Iterable[tuple[int, int]], image: memoryview) -> bool:  # noqa: ARG002
        for start, end in ranges:
            image[start:end] = self._data[start:end]
        return True


def entry_of(name: str, data: bytes) -> Entry:
    """Return the catalog entry of an intact file, with all rows visible."""
    return writer.describe(name, data, lambda segment: _reader(segment, data).records())


def vector_of(data: bytes) -> dict[int, int]:
    """Return the highest sequence number of each origin in an intact file. It decodes only those two columns."""
    table = pq.ParquetFile(pa.BufferReader(data)).read(["origin", "sequence"], use_threads=False)
    return {
        origin.as_py(): pc.max(table["sequence"].filter(pc.equal(table["origin"], origin))).as_py()
        for origin in table["origin"].unique()
    }


def all_messages(name: str, data: bytes) -> Iterator[Stored]:
    """Every message of an intact file; raises DamagedError."""
    try:
        segment = entry_of(name, data).segment
    except (pa.ArrowException, msgspec.DecodeError, ValueError) as error:  # Its hash is right, but it is not a segment.
        raise DamagedError(f"{name} cannot be read: {error}") from error
    for records in _reader(segment, data).records():
        yield from stored_of(records)


def messages_of(segment: Segment, data: bytes) -> Iterator[Stored]:
    """Salvage the visible messages of a possibly damaged file. Row groups with a wrong checksum are skipped."""
    if len(data) < segment.size_bytes:
        return
    reader = _reader(segment, data)
    with contextlib.suppress(DamagedError):  # Without the footer, nothing can be verified.
        for start, stop in itertools.pairwise(reader.footer.starts):
            # Read one row group at a time, by hiding all other rows, so that damage in one does not end the rest.
            visible = bytes(start) + reader.visible[start:stop] + bytes(segment.length - stop)
            with contextlib.suppress(DamagedError):
                for records in reader.showing(reader.segment.showing(visible)).records():
                    yield from stored_of(records)


def _reader(segment: Segment, data: bytes) -> FileReader:
    local = segment._replace(name=segment.name.removeprefix(f"{HISTORY}/"))
    return FileReader(Segments(_FileInMemory(data)), local, {})
