"""The bodies of responses: complete documents, pages, and streams of messages as JSON or NDJSON."""

import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Self

import msgspec
import structlog

from common.errors import CostlyQueryError, OverloadError, ServiceError
from common.protocol.content import Message, content_bytes
from common.protocol.messages import PAGE_BYTES, Page
from facade.client.client import Client
from facade.coding import JSON
from facade.query.client.scans import DividedScan, Merger
from facade.query.presenter import Presenter
from facade.scheduler import connection_closed

log = structlog.get_logger()

# This replaces the text of the messages node, so that the log can still be read. Clients of GET /facade may compare it.
NO_DESCRIPTION = "messages-service is not available"
# A stream sends a comment after this long without a message, because proxies close connections that are idle for a
# minute.
KEEP_ALIVE_S = 10.0
CHECK_INTERVAL_S = 0.5  # A stream checks this often that its client's token is still valid.
# A streamed body is sent in chunks of about this size. A page of control characters is 6 MiB of JSON.
CHUNK_BYTES = 262_144
EMPTY_LINE_S = 0.25  # A search without matches sends an empty line this often, to find out whether its client has left.
SEARCH_S = 3.0  # After this long, a search answers with what it has found so far, and with a cursor to continue.


@dataclass(frozen=True, slots=True)
class Document:
    """A complete response.

    Attributes:
        etag: entity tag of the body, without quotes; "" for none.
        gzipped: the same body compressed; b"" if there is none.
    """

    body: bytes
    media_type: str = JSON
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=dict)
    etag: str = ""
    gzipped: bytes = b""


MakeDocument = Callable[[Mapping[str, Any]], Document]  # takes the parameters of path and query


class StreamSemaphore:
    """Limits how many streams are open at once.

    Attributes:
        limit: limit on the open streams.
        open: number of open streams.
    """

    def __init__(self, limit: int) -> None:
        self.limit = limit
        self.open = 0

    def acquire(self) -> bool:
        """Count one more stream; at the limit, return False and count nothing."""
        free = self.open < self.limit
        self.open += free
        return free

    def admit(self) -> None:
        """Like `acquire`, but raises OverloadError at the limit."""
        if not self.acquire():
            raise OverloadError(f"{self.limit} streams are open, which is the limit")

    def release(self) -> None:
        self.open -= 1


class Stream:
    """The body of a streamed response, as an iterator for WSGI.

    The first chunk is made at once, so that an error in it can still set the status of the response.

    Args:
        chunks: the chunks of the body.
        on_close: called once, after the last chunk was sent or the client has left.
    """

    def __init__(self, chunks: Generator[bytes, None, None], on_close: Callable[[], None]) -> None:
        self._chunks = chunks
        self._closed = connection_closed.get()
        self._on_close: Callable[[], None] | None = on_close
        try:
            self._first: bytes | None = next(chunks, b"")
        except BaseException:
            self.close()
            raise

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        first = self._first
        self._first = None
        token = connection_closed.set(self._closed)  # the handler of the request has returned
        try:
            return next(self._chunks) if first is None else first
        finally:
            connection_closed.reset(token)

    def close(self) -> None:
        """End the stream; the server always calls this."""
        self._chunks.close()
        on_close = self._on_close
        self._on_close = None
        if on_close:
            on_close()


def pages(scan: DividedScan[Page], first: Page | None = None) -> Iterator[Page]:
    """The page `first`, and the remaining pages of a scan; see `aborting` if no node answers."""
    if first:
        yield first
    with aborting():
        yield from scan


@contextmanager
def aborting() -> Iterator[None]:
    """Raise ConnectionAbortedError if no node answers in the block, or one refuses the search.

    The status has been sent, so only a broken connection shows the client that the body is incomplete.
    """
    try:
        yield
    except (ServiceError, CostlyQueryError) as error:
        log.error("stream aborted", reason=error)  # noqa: TRY400 (no defect of ours)
        raise ConnectionAbortedError(str(error)) from error


def fill_page(
    scan: DividedScan[Page],
    limit: int,
    must_end: Callable[[], bool] = lambda: False,
    *,
    clock: Callable[[], float] = time.monotonic,
) -> Page:
    """A page of a search, which is filled until it is full, everything is read, or SEARCH_S is over.

    It also ends when the client has left (`must_end`) or a later request fails, with what was found until then.

    Raises:
        UnavailableError: no node answers the first request.
    """
    merger = _PageMerger(limit)
    try:
        scan.merge(merger, SEARCH_S, must_end, clock)
    except ServiceError as error:
        if merger.cursor is None:
            raise
        log.warning("search cut short", cursor=merger.cursor, reason=error)
    return Page(entries=tuple(merger.entries), next=merger.cursor, node=merger.node)


class _PageMerger(Merger[Page]):
    """The first `limit` matches, up to about PAGE_BYTES; `node` has sent the first reply."""

    def __init__(self, limit: int) -> None:
        self.entries: list[Message] = []
        self.cursor: str | None = None
        self.node = ""
        self._limit = limit
        self._bytes = 0

    def add(self, reply: Page) -> None:
        self.cursor = reply.next
        self.node = self.node or reply.node
        for entry in reply.entries:
            self.entries.append(entry)
            self._bytes += content_bytes(entry)
            if self.is_done():
                self.cursor = entry.id
                return

    def is_done(self) -> bool:
        return len(self.entries) == self._limit or self._bytes >= PAGE_BYTES


def is_full(messages: Sequence[Message], limit: int) -> bool:
    """True if a page takes no further message."""
    return len(messages) >= limit or sum(map(content_bytes, messages)) >= PAGE_BYTES


def logs(client: Client, scan: DividedScan[Page], first: Page) -> Generator[bytes, None, None]:
    """The body of `GET /facade`: one JSON object with all texts and the text of the messages service."""
    entries = (entry for page in pages(scan, first) for entry in page.entries)
    yield b'{"logs":['
    yield from joined(
        (b"," if number else b"") + msgspec.json.encode(entry.msg) for number, entry in enumerate(entries)
    )
    yield b'],"message":' + msgspec.json.encode(_description(client)) + b"}"


def joined(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Parts as chunks of about CHUNK_BYTES, or one larger part, so that no response holds a whole page as JSON."""
    chunk = list[bytes]()
    size = 0
    for part in parts:
        chunk.append(part)
        size += len(part)
        if size >= CHUNK_BYTES:
            yield b"".join(chunk)
            chunk = []
            size = 0
    if chunk:
        yield b"".join(chunk)


def _description(client: Client) -> str:
    """The text of the messages service, or a replacement if it does not answer."""
    try:
        return client.description()
    except ServiceError as error:
        log.warning("the messages node does not answer, so its text is left out", reason=error)
        return NO_DESCRIPTION


def ndjson(
    scan: DividedScan[Page], first: Page, presenter: Presenter, *, clock: Callable[[], float] = time.monotonic
) -> Generator[bytes, None, None]:
    """The messages of a scan from its first page on, as NDJSON: one JSON object per line."""
    with scan:
        due_s = clock() + EMPTY_LINE_S
        while not first.entries and first.next and clock() < due_s:  # until the first chunk, an error sets the status
            first = next(scan)
        for page in pages(scan, first):
            if not page.entries and page.next and clock() >= due_s:
                yield b"\n"
                due_s = clock() + EMPTY_LINE_S
            yield from joined(msgspec.json.encode(body) + b"\n" for body in presenter.bodies(page.entries))
