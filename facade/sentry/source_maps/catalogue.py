"""Lists the chunks and maps that are stored, in an internal topic that each facade follows.

The content of a chunk or a map is a *blob*, which `pieces` stores. Its entry passes through these states:

1. `writing` is stored before the first piece, so that the pieces can be found and erased if the upload breaks off.
2. `stored` follows the last piece, and completes the blob. A renewal repeats it with a newer version.
3. `removing` hides the blob. Its pieces stay for a moment, because another host may be reading or renewing it.
4. `removed` follows the erasure of the pieces.
"""

import asyncio
import math
from collections.abc import Iterable, Sequence
from typing import Literal

from msgspec import Struct

from common import ids
from common.client.discovery import LOGGING
from common.client.replicated_objects import CompactedTopic, ObjectKind, ObjectTable, is_mostly_outdated, stored_bytes
from common.errors import ServiceError, UnavailableError
from facade.client.client import Client
from facade.client.cluster_connection import run

TOPIC = "_source-maps"
# Busy builds remove thousands of blobs in a week. An entry that outlives its tombstone has no content any more.
TOMBSTONE_MS = 86_400_000
REREAD_S = 600.0  # All entries are read again after this time, because the log may have been restored from a backup.


class BlobEntry(Struct, frozen=True, omit_defaults=True, tag="blob"):
    """The state of one chunk or map.

    Attributes:
        name: the id of its first piece.
        version: an id. In the state `stored`, it has the time of the last upload.
        stored_bytes: the size of the compressed content.
        sizes: the size of each part of the content: of a chunk, or of a map and its script.
        digest: the SHA-1 of a chunk, or the SHA-256 of a map followed by its script.
        author: the token that has uploaded it.
        service, debug_id, file, release: only a map has these.
        is_assembled: this chunk has served its upload, so it may be removed early.
    """

    name: str
    version: str
    state: Literal["writing", "stored", "removing", "removed"]
    stored_bytes: int = 0
    sizes: tuple[int, ...] = ()
    digest: str = ""
    author: str = ""
    service: str = ""
    debug_id: str = ""
    file: str = ""
    release: str = ""
    is_assembled: bool = False


BLOBS = ObjectKind(TOPIC, BlobEntry, is_tombstone=lambda entry: entry.state == "removed", keep_ms=TOMBSTONE_MS)


class BlobCatalogue:
    """The entries as one facade knows them. Its methods raise ServiceError if no node answers.

    Attributes:
        maps: the most recently uploaded complete map for each (service, debug id).
        chunks: the same for each (author, SHA-1). So no token can assemble what another one has uploaded.
    """

    def __init__(self, client: Client) -> None:
        self.maps: dict[tuple[str, str], BlobEntry] = {}
        self.chunks: dict[tuple[str, str], BlobEntry] = {}
        self._client = client
        self._table = ObjectTable(BLOBS)
        self._topic = self._new_reader()
        self._topic_bytes = 0  # of all texts in `_table`, including outdated ones
        self._reading: asyncio.Future[None] | None = None
        self._read_began_s = -math.inf  # when the last successful read began
        self._reread_at_s = -math.inf

    @property
    def entries(self) -> list[BlobEntry]:
        """The entries of all blobs that may have pieces."""
        return [entry for entry in self._table.entries.values() if entry.state != "removed"]

    def require_newer_than(self, max_age_s: float, timeout_s: float) -> None:
        """Wait until every change that is `max_age_s` old is known. All callers share one read."""
        oldest_s = self._client.clock() - max_age_s
        ends_s = self._client.clock() + timeout_s
        try:
            while self._read_began_s <= oldest_s:
                self._client.scheduler.wait(self._shared_read(), max(ends_s - self._client.clock(), 0))
        except TimeoutError as error:
            raise UnavailableError(LOGGING, "the list of source maps was not read in time") from error

    def refresh(self) -> None:
        """Wait until every change before this call is known."""
        if self._reading and not self._reading.done():  # It may have begun before such a change.
            self._client.scheduler.wait(self._reading)
        self._client.scheduler.wait(self._shared_read())

    def write(self, entries: Iterable[BlobEntry]) -> None:
        """Store entries, and refresh."""
        if texts := list(map(BLOBS.encode, entries)):
            run(self._topic.append(texts))
            self.refresh()

    def compact_if_due(self) -> None:
        """Remove the outdated entries from the topic, if they are most of it."""
        if not self._is_mostly_outdated():
            return
        self._reread_at_s = -math.inf  # Another facade may have compacted it already.
        self.refresh()
        if self._is_mostly_outdated():
            run(self._topic.compact(self._table.prune(ids.now_ms())))
            self._reread_at_s = -math.inf

    def _is_mostly_outdated(self) -> bool:
        return is_mostly_outdated(self._topic_bytes, stored_bytes(self._table.prune(ids.now_ms())))

    def _new_reader(self) -> CompactedTopic:
        return CompactedTopic(TOPIC, self._client.connection.log, ids.now_ms)

    def _shared_read(self) -> "asyncio.Future[None]":
        """Return the running read, or start one. It has its own greenlet, so a caller's timeout wastes no work."""
        if self._reading is None or self._reading.done():
            self._reading = self._client.scheduler.started(self._read)
        return self._reading

    def _read(self) -> None:
        began_s = self._client.clock()
        is_from_beginning = began_s >= self._reread_at_s
        topic = self._new_reader() if is_from_beginning else self._topic
        table = ObjectTable(BLOBS) if is_from_beginning else self._table
        page_bytes = []

        def add(texts: Sequence[str]) -> None:
            table.add(texts)
            page_bytes.append(stored_bytes(texts))

        try:
            run(topic.read(add))
        except ServiceError:
            self._reread_at_s = -math.inf  # An outage may end with a restore.
            raise

        self._read_began_s = began_s
        if is_from_beginning:
            self._topic = topic
            self._table = table
            self._topic_bytes = 0
            self._reread_at_s = began_s + REREAD_S
        self._topic_bytes += sum(page_bytes)
        if is_from_beginning or any(page_bytes):
            stored = oldest_first(entry for entry in table.entries.values() if entry.state == "stored")
            self.maps = {(entry.service, entry.debug_id): entry for entry in stored if entry.debug_id}
            self.chunks = {(entry.author, entry.digest): entry for entry in stored if not entry.debug_id}


def oldest_first(entries: Iterable[BlobEntry]) -> list[BlobEntry]:
    return sorted(entries, key=lambda entry: entry.version)
