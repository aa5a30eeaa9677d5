"""Helpers for sending response bodies, either complete (`Document`) or streamed in chunks (`stream`).

Streams can stay open for a long time, so `StreamSemaphore` limits their number.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Self

import falcon
import structlog

from common.errors import CostlyQueryError, OverloadError, ServiceError
from facade import compression_and_charsets
from facade.api import incomplete_answers
from facade.compression_and_charsets import JSON
from facade.greenlet_scheduler import connection_closed

log = structlog.get_logger()

# A stream sends a comment after this long without a message, because proxies close connections that are idle for a
# minute.
KEEP_ALIVE_S = 10.0
CHECK_INTERVAL_S = 0.5  # A stream checks this often that its client's token is still valid.
# A streamed body is sent in chunks of about this size. A page of control characters is 6 MiB of JSON.
CHUNK_BYTES = 262_144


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
        if self.open >= self.limit:
            return False
        self.open += 1
        return True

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
        """Return the next chunk, beginning with the one that was produced in advance."""
        first = self._first
        self._first = None
        # The handler has returned by now, so restore the context variable that signals a disconnect.
        token = connection_closed.set(self._closed)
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


@contextmanager
def aborting() -> Iterator[None]:
    """Convert a service error or a too costly query into ConnectionAbortedError, within a streamed response.

    The status line has already been sent, so only a broken connection can tell the client that the body is incomplete.
    """
    try:
        yield
    except (ServiceError, CostlyQueryError) as error:
        log.error("stream aborted", reason=error)  # noqa: TRY400 (no defect of ours)
        raise ConnectionAbortedError(str(error)) from error


def joined(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Concatenate small byte strings into chunks of about CHUNK_BYTES. A larger part is not split.

    This avoids many tiny writes without holding a whole page of JSON in memory.
    """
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


def send_whole(request: falcon.Request, response: falcon.Response, chunks: Generator[bytes, None, None]) -> None:
    """Join the chunks and send them as one body, gzipped if the client accepts that. HEAD gets no body.

    Unlike a stream, such a response has a Content-Length, so the connection can be reused.
    """
    chunks = incomplete_answers.marked_chunks(request, response, chunks)
    if request.method == "HEAD":
        response.stream = iter(())  # Without a stream, Falcon would claim a Content-Length of 0.
    elif compression_and_charsets.accepts(request.get_header("Accept-Encoding"), compression_and_charsets.GZIP):
        response.data = b"".join(compression_and_charsets.compressed(chunks))
        response.set_header("Content-Encoding", compression_and_charsets.GZIP)
    else:
        response.data = b"".join(chunks)


def stream(
    request: falcon.Request,
    response: falcon.Response,
    chunks: Generator[bytes, None, None],
    streams: StreamSemaphore | None,
) -> None:
    """Send the chunks as a streamed body, gzipped if the client accepts that. HEAD gets no body.

    The stream counts against the limit of `streams` until it is closed, unless `streams` is None. Raises OverloadError
    if that limit has been reached.
    """
    if request.method == "HEAD":
        response.stream = iter(())
        return
    if streams:
        streams.admit()
    chunks = incomplete_answers.marked_chunks(request, response, chunks)
    compress = compression_and_charsets.accepts(request.get_header("Accept-Encoding"), compression_and_charsets.GZIP)
    release = streams.release if streams else lambda: None
    response.stream = Stream(compression_and_charsets.compressed(chunks) if compress else chunks, release)
    if compress:  # Set this last, because an error in the first chunk is sent uncompressed.
        response.set_header("Content-Encoding", compression_and_charsets.GZIP)
