"""Stores the chunks of a bundle, and reads them back as one file.

They are kept in the log, so a balancer may send each request of an upload to another host. They stay after the bundle
was assembled, until their space is needed, because a tool may repeat its request.
"""

import bisect
import io
import itertools
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from common import ids
from common.client.replicated_objects import new_version
from common.errors import OverloadError, RequestError
from facade.sentry.source_maps import pieces
from facade.sentry.source_maps.catalogue import BlobEntry
from facade.sentry.source_maps.cleanup import UNFINISHED_MS
from facade.sentry.source_maps.store import MapStore

# `zipfile` reads a whole directory at once, and needs 20 times its size for the result. This fits 15,000 files.
MAX_READ_BYTES = 2 * 2**20


class LostChunkError(Exception):
    """Raised when the content of a listed chunk is gone, as after a restore."""


def store_chunks(store: MapStore, author: str, chunks: Mapping[str, bytes], deadline_s: float) -> None:
    """Store chunks, given by their SHA-1, if there is room for them before the deadline. Raises ServiceError."""
    store.catalogue.refresh()
    if not store.cleanup.wait_for_room(2 * sum(map(len, chunks.values())), deadline_s):  # once more for their maps
        raise OverloadError("older source maps are still being removed from the disk; try again", retry_after_s=5)
    store.cleanup.schedule()
    blobs = [pieces.pack(store.client, [data], digest=digest, author=author) for digest, data in chunks.items()]
    store.catalogue.write(blob.entry for blob in blobs)
    pieces.write(store.client, blobs)
    store.catalogue.write(replace(entry, state="stored", version=new_version(entry)) for entry, _ in blobs)
    store.cleanup.limit_chunks()


def missing_chunks(store: MapStore, author: str, digests: Sequence[str]) -> list[str]:
    """Return the chunks that a tool must send. If there are any, this includes those that may go meanwhile."""
    entries = {digest: store.catalogue.chunks.get((author, digest)) for digest in digests}
    if all(entries.values()):
        return []
    oldest_ms = ids.now_ms() - UNFINISHED_MS // 2
    return [
        digest
        for digest, entry in entries.items()
        if not entry or entry.is_assembled or ids.time_ms(entry.version) < oldest_ms
    ]


class ChunkedFile(io.RawIOBase):
    """Stored chunks as one seekable file, of which only a few are in memory. A read may raise LostChunkError."""

    CACHED_CHUNKS = 2  # A script and its map may lie far apart.

    def __init__(self, store: MapStore, entries: Sequence[BlobEntry]) -> None:
        self._store = store
        self._entries = entries
        self._starts = [0, *itertools.accumulate(entry.sizes[0] for entry in entries)]
        self._position = 0
        self._cache: dict[int, bytes] = {}  # by index, the least recently used first
        self.size = self._starts[-1]

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET, /) -> int:
        position = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._position, io.SEEK_END: self.size}[whence]
        if position < 0:
            raise OSError("a position lies before the start of the file")
        self._position = position
        return position

    def read(self, size: int = -1, /) -> bytes:
        end = self.size if size < 0 else min(self._position + size, self.size)
        if end - self._position > MAX_READ_BYTES:
            raise RequestError("the bundle lists too many files; upload one folder at a time")
        parts = []
        while self._position < end:
            index = bisect.bisect(self._starts, self._position) - 1
            start = self._starts[index]
            parts.append(self._chunk(index)[self._position - start : end - start])
            self._position += len(parts[-1])
        return b"".join(parts)

    def _chunk(self, index: int) -> bytes:
        data = self._cache.pop(index, None)
        if data is None:
            data = self._fetch(self._entries[index])
        self._cache[index] = data
        if len(self._cache) > self.CACHED_CHUNKS:
            del self._cache[next(iter(self._cache))]
        return data

    def _fetch(self, entry: BlobEntry) -> bytes:
        parts = pieces.read(self._store.client, entry)
        if parts is None:  # A concurrent build may have replaced the chunk by sending it again.
            self._store.catalogue.refresh()
            present = self._store.catalogue.chunks.get((entry.author, entry.digest))
            parts = pieces.read(self._store.client, present) if present else None
        if parts is None:
            raise LostChunkError
        return parts[0]
