"""Defines the interface that every source of logs implements, and a base class for sources that read in a thread."""

import base64
import itertools
import threading
from collections import deque
from collections.abc import Container, Iterable
from typing import Any, Generic, NamedTuple, TypeVar

SERVICE, HOST = "collector.service", "collector.host"  # `@service` and `@host` of records that name none
ENVIRONMENT = "collector.environment"  # `@record(environment)` of records that name none
ENTRY_OVERHEAD = 150  # bytes of memory for a queued entry, in addition to its content

Chunk = dict[str, Any]  # as in `POST /v1/collect`
Label = TypeVar("Label")


class Batch(NamedTuple):
    """The content of one request.

    Attributes:
        position: a JSON value that tells the source where the chunks came from.
        query: the query string, with the topic, the zone and further fields; "" for the collector's general one.
        rereads: the indexes of the chunks that the previous run may have sent too. None if the source cannot read its
            input again, so that a power cut repeats nothing.
        has_new_input: it has a file that the flushed state does not know yet.
    """

    chunks: list[Chunk]
    position: Any = None
    query: str = ""
    rereads: list[int] | None = None
    has_new_input: bool = False


class Source:
    """A source has at most one batch under way. Until that is acknowledged, `read` starts at the same position."""

    def poll(self, *, is_sending: bool) -> None:
        """Look for new input. It is also called during an outage; `is_sending` if a batch is under way."""

    def read(self, most_bytes: int, refused: Container[str] = ()) -> Batch | None:
        """The next batch, if one is due whose query string is not among the `refused`."""
        raise NotImplementedError

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:
        """Move the position past a stored batch, which may be that of the previous run."""
        raise NotImplementedError

    def withdraw(self, batch: Batch) -> None:
        """Note that a batch is no longer under way, and is not stored."""

    def is_starting(self) -> bool:
        """True until it has looked at the input that has waited for this run."""
        return False

    def is_drained(self) -> bool:
        """True if all input so far is stored."""
        raise NotImplementedError

    def query_for(self, batch: Batch) -> str:  # noqa: ARG002
        """The query string that a batch of the previous run would get now; "" for the general one."""
        return ""

    def backlog_bytes(self) -> int:
        """How much of the input that was seen is not stored yet."""
        return 0

    def close(self) -> None:
        """Release files, sockets and processes."""


class QueuedSource(Source, Generic[Label]):
    """A source whose thread queues entries, each with a label, until they take `capacity` bytes.

    `query` is the query string of its batches.
    """

    def __init__(self, capacity: int, query: str = "") -> None:
        self._capacity, self._query = capacity, query
        self._entries: deque[tuple[bytes, Label]] = deque()
        self._changed = threading.Condition()
        self._bytes = 0
        self._due = 0  # entries that were there at the last poll; later ones wait, so that batches are not tiny
        self._in_flight_count = 0

    def poll(self, *, is_sending: bool) -> None:  # noqa: ARG002
        self._due = len(self._entries)

    def read(self, most_bytes: int, refused: Container[str] = ()) -> Batch | None:
        """Return a batch of the oldest entries that fit into `most_bytes`, and at least one. They stay in the queue.

        Returns None if the query string is refused, or if the entries arrived after the last poll and do not fill a
        batch.
        """
        # `_due` counts the entries that were queued at the last poll. Newer ones wait, so that batches are not tiny.
        if self._query in refused or (self._due <= 0 and self._bytes < most_bytes):
            return None
        with self._changed:
            # Count the entries at the front of the queue whose total size fits.
            running_sizes = itertools.accumulate(len(entry) + ENTRY_OVERHEAD for entry, _ in self._entries)
            fitting = list(itertools.takewhile(lambda size: size <= most_bytes, running_sizes))
            self._in_flight_count = max(1, len(fitting))
            entries = list(itertools.islice(self._entries, self._in_flight_count))
        return self._batch(entries, most_bytes)

    def acknowledge(self, batch: Batch, results: list[dict[str, Any]]) -> None:  # noqa: ARG002
        """Remove the entries of the stored batch from the queue, and wake the thread if it is waiting for room."""
        with self._changed:
            for _ in range(self._in_flight_count):
                self._bytes -= len(self._entries.popleft()[0]) + ENTRY_OVERHEAD
            self._due, self._in_flight_count = self._due - self._in_flight_count, 0
            self._changed.notify()

    def withdraw(self, batch: Batch) -> None:  # noqa: ARG002
        self._in_flight_count = 0

    def is_drained(self) -> bool:
        return not self._entries

    def query_for(self, batch: Batch) -> str:  # noqa: ARG002
        return self._query

    def backlog_bytes(self) -> int:
        return self._bytes - ENTRY_OVERHEAD * len(self._entries)

    def _batch(self, entries: list[tuple[bytes, Label]], most_bytes: int) -> Batch:
        raise NotImplementedError

    def _put(self, entry: bytes, label: Label) -> None:
        with self._changed:
            self._entries.append((entry, label))
            self._bytes += len(entry) + ENTRY_OVERHEAD

    def _has_room(self, wait_s: float = 0.0) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: self._bytes < self._capacity, wait_s)


def entries_chunk(entries: Iterable[bytes], fields: dict[str, str]) -> Chunk:
    return {"entries": list(map(encoded, entries)), "fields": fields, "backlog": 0}


def encoded(data: bytes) -> str:
    return base64.b64encode(data).decode()
