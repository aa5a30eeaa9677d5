"""Moves Arrow tables that do not fit into memory to the disk.

A spilled table is an ordinary table whose buffers are mapped from a file, so all code reads it as before. The kernel
loads its pages on demand, and drops them when memory is short. The file has no name, so it is gone with its last table,
also after a crash, and no erased value stays in it.
"""

import mmap
import os
import tempfile
import threading
import weakref
from pathlib import Path

import pyarrow as pa

from common.errors import TableLimitError
from common.runtime.disk_headroom import usable_bytes
from nodes.query.resources.memory import DEFAULT_MEMORY, QueryMemory

FILE_BYTES = 256 * 2**20  # a file is sparse, and is mapped once with this size; a larger table gets a file of its own
FREE_BYTES = 256 * 2**20  # So much of the disk is left free for the log.
ALIGNMENT = 64  # of Arrow's buffers

_mappings = weakref.WeakSet[mmap.mmap]()
_mappings_lock = threading.Lock()


class Workspace:
    """Where one query keeps its tables: in memory, until it begins to spill. Any thread may use it.

    Args:
        memory: the limits of the query.
        folder: for the files; None for the system's temporary folder.

    Attributes:
        is_spilling: set it when the tables have outgrown the memory.
    """

    def __init__(self, memory: QueryMemory = DEFAULT_MEMORY, folder: Path | None = None) -> None:
        self.memory = memory
        self.is_spilling = False
        self._folder = folder
        self._file: _MappedFile | None = None
        self._lock = threading.Lock()

    def keep(self, table: pa.Table) -> pa.Table:
        """The table itself, or its `spilled` copy once that has begun."""
        return self.spilled(table) if self.is_spilling else table

    def spilled(self, table: pa.Table) -> pa.Table:
        """Write a table to the disk, and return a copy that is mapped from there.

        Raises TableLimitError without room.
        """
        content = encoded(table)
        try:
            with self._lock:
                stored = self._store(content)
        except OSError as error:
            raise _no_room(error.strerror or str(error)) from error
        return pa.ipc.open_stream(stored).read_all()

    def _store(self, content: pa.Buffer) -> pa.Buffer:
        """Append bytes to the current file, or to a new one if it is full, and return them as a mapped buffer."""
        if usable_bytes(self._folder or Path(tempfile.gettempdir())) < FREE_BYTES + content.size:
            raise _no_room("it is nearly full")
        if self._file is None or self._file.free_bytes < content.size:
            self._file = _MappedFile(self._folder, max(FILE_BYTES, content.size))
        return self._file.append(content)


class _MappedFile:
    """A sparse temporary file of fixed size, which is written by appending and read through one memory mapping."""

    def __init__(self, folder: Path | None, size_bytes: int) -> None:
        with tempfile.TemporaryFile(dir=folder) as file:
            file.truncate(size_bytes)
            self._mapping = mmap.mmap(file.fileno(), size_bytes, access=mmap.ACCESS_READ)
            self._descriptor = os.dup(file.fileno())
        weakref.finalize(self, os.close, self._descriptor)
        with _mappings_lock:
            _mappings.add(self._mapping)
        self._end = 0

    @property
    def free_bytes(self) -> int:
        return len(self._mapping) - self._end

    def append(self, data: pa.Buffer) -> pa.Buffer:
        """Write some bytes, and return them as mapped. Writing through the mapping would crash on a full disk."""
        start, written = self._end, 0
        while written < data.size:
            written += os.pwrite(self._descriptor, data[written:], start + written)

        # Round the end up to a multiple of ALIGNMENT, so that the next buffer starts where Arrow expects it.
        self._end = start + data.size + -data.size % ALIGNMENT
        return pa.py_buffer(self._mapping).slice(start, data.size)


def encoded(table: pa.Table | pa.RecordBatch) -> pa.Buffer:
    """Some rows in Arrow's stream format. Of a slice, it has only the slice."""
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as writer:
        writer.write(table)
    return sink.getvalue()


def release_memory() -> None:
    """Give up freed memory, which the allocator would keep for its thread, and the pages of spilled tables."""
    pa.default_memory_pool().release_unused()
    release_spilled_pages()


def release_spilled_pages() -> None:
    """Hand the pages of spilled tables back to the kernel's cache, so that they do not count for this process."""
    with _mappings_lock:
        mappings = list(_mappings)
    for mapping in mappings:
        mapping.madvise(mmap.MADV_DONTNEED)


def _no_room(reason: str) -> TableLimitError:
    return TableLimitError(
        f"the groups do not fit in memory, and cannot be written to disk: {reason}; free some space, "
        "raise [memory] budget_mb, choose a shorter range, or group by fewer values"
    )
