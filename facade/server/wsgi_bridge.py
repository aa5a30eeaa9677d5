"""Connects a threaded WSGI server, such as waitress, to the facade's single-threaded event loop.

The server's thread reads the request's body and checks the limits. The application then runs as a greenlet on the loop,
and passes its response back to that thread through a queue.
"""

import atexit
import io
import queue
import threading
from collections.abc import Callable, Iterable
from typing import Any, Self
from wsgiref.types import StartResponse, WSGIEnvironment

from common.settings import Limits
from common.telemetry import request_context
from facade import problem_details
from facade.api.route_types import PathRules, PathRuleTable, Routes, error_response
from facade.greenlet_scheduler import CONNECTION_CLOSED, Scheduler
from facade.server.parser import Rejection

CHECK_S = 0.5  # while a thread waits for the loop, it checks at this interval that its client is still there
EXIT_S = 1.0  # When the process exits, it waits this long for the loop to stop.


class Bridge:
    """A thread-safe WSGI application that runs each request of another one as a greenlet on the loop.

    Args:
        scheduler: runs the requests.
        limits: the limits on URL, headers and body.
        routes: those of the application, for the format of errors.
        watch_client: for the environment of a request, returns a function that tells whether its client has left.
        loop_thread: the thread that runs the scheduler. By default, the bridge starts one, and `close` ends it.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        application: Callable[..., Any],
        limits: Limits,
        *,
        routes: Routes,
        watch_client: Callable[[WSGIEnvironment], Callable[[], bool]],
        loop_thread: threading.Thread | None = None,
    ) -> None:
        self._scheduler = scheduler
        self._application = application
        self._limits = limits
        self._routes = routes
        self._rules = PathRuleTable(routes)
        self._watch_client = watch_client
        self._stop = scheduler.event()
        self._thread = loop_thread or threading.Thread(target=self._stop.wait, name="facade", daemon=True)
        if loop_thread is None:
            self._thread.start()
            atexit.register(self.close)

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        """Handle a WSGI request: check its limits, run the application on the loop, and wait for its response."""
        has_left = self._watch_client(environ)
        rules = self._rules.of(environ.get("PATH_INFO", ""))
        limits = rules.limits(self._limits)
        body = _read_body_within_limits(environ, limits, rules)  # in this thread, because it may wait for the client
        if isinstance(body, Rejection):
            status, headers, chunks = reject(self._routes, environ, body, limits)
            start_response(status, headers)
            return chunks
        environ = environ | {
            "wsgi.input": io.BytesIO(body),
            "CONTENT_LENGTH": str(len(body)),
        }
        exchange = Exchange(self._scheduler, self._thread, has_left)
        return exchange.start(self._application, environ, start_response)

    def replace(
        self,
        application: Callable[..., Any],
        limits: Limits,
        *,
        watch_client: Callable[[WSGIEnvironment], Callable[[], bool]],
    ) -> None:
        """Use another application and other limits for all later requests, as after a change of the configuration."""
        self._application = application
        self._limits = limits
        self._watch_client = watch_client

    def close(self) -> None:
        """Stop the loop."""
        atexit.unregister(self.close)
        self._scheduler.loop.call_soon_threadsafe(self._stop.set)
        self._thread.join(EXIT_S)


class Exchange:
    """One request on its way between a thread of the server and a greenlet, and the iterator of its streamed body.

    The greenlet makes a chunk only when the server asks for it, so the bridge buffers nothing for a slow client.
    """

    def __init__(self, scheduler: Scheduler, loop_thread: threading.Thread, has_left: Callable[[], bool]) -> None:
        self._scheduler = scheduler
        self._loop_thread = loop_thread
        self._has_left = has_left
        self._in_loop = scheduler.loop.call_soon_threadsafe
        # The queue gets the status and headers, then the chunks, then None. An exception may replace any of them.
        self._results: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self._chunk_wanted = scheduler.event()  # set when the server asks for the next chunk, or closes the stream
        self._client_left = scheduler.event()
        self._closed = False

    # In the thread of the server

    def start(
        self, application: Callable[..., Any], environ: WSGIEnvironment, start_response: StartResponse
    ) -> Iterable[bytes]:
        """Start the application on the loop, wait for its status and headers, and return the response's body.

        The body is a list if it is complete. For a stream, it is this object, which yields the chunks.
        """
        self._in_loop(self._scheduler.begin, self._run, application, environ)
        try:
            status_and_headers, whole_body = self._next_result()
            start_response(*status_and_headers)
        except BaseException:
            self.close()
            raise
        return self if whole_body is None else list(whole_body)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> bytes:
        self._in_loop(self._chunk_wanted.set)
        chunk: bytes | None = self._next_result()
        if chunk is None:
            raise StopIteration
        return chunk

    def close(self) -> None:
        """End the stream; the server always calls this."""
        self._closed = True
        self._in_loop(self._chunk_wanted.set)

    def _next_result(self) -> Any:
        """Block until the greenlet delivers the next part of the response, and return that part.

        The first part is the status with the headers. For a stream, the chunks follow, and then None. If the
        application has failed, its exception is raised here. While waiting, this tells the greenlet if the client has
        disconnected.
        """
        while self._loop_thread.is_alive():
            try:
                result = self._results.get(timeout=CHECK_S)
            except queue.Empty:
                if self._has_left():
                    self._in_loop(self._client_left.set)
                continue
            if isinstance(result, Exception):
                raise result  # the server breaks the connection, so the body does not look complete
            return result
        raise RuntimeError(
            "the server's event loop is not running: call facade.wsgi.create() after a fork, without --preload"
        )

    # In the greenlet

    def _run(self, application: Callable[..., Any], environ: WSGIEnvironment) -> None:
        """Call the application, and put its status, headers and body (or its exception) into the result queue."""
        status_and_headers: list[Any] = []
        environ[CONNECTION_CLOSED] = self._client_left
        try:
            body = application(environ, lambda status, headers: status_and_headers.extend((status, headers)))
            if isinstance(body, list):
                self._results.put((status_and_headers, body))
            else:
                # None tells the server's thread that the body is a stream, whose chunks follow one at a time.
                self._results.put((status_and_headers, None))
                self._stream(body)
        except Exception as error:
            self._results.put(error)

    def _stream(self, body: Iterable[bytes]) -> None:
        """Produce one chunk of the body each time the server's thread asks for one, until it closes the stream."""
        chunks = iter(body)
        try:
            while self._chunk_wanted.wait() and not self._closed:
                self._chunk_wanted.clear()
                self._results.put(next(chunks, None))
        finally:
            if hasattr(body, "close"):
                body.close()


def reject(
    routes: Routes, environ: WSGIEnvironment, rejection: Rejection, limits: Limits
) -> tuple[str, list[tuple[str, str]], list[bytes]]:
    """Build the WSGI status, headers and body of the error response for a rejected request."""
    context = request_context.from_headers(environ.get("HTTP_X_REQUEST_ID"), environ.get("HTTP_TRACEPARENT"))
    path = environ.get("PATH_INFO", "")
    content_type = environ.get("CONTENT_TYPE")
    with request_context.use(context):
        headers, body = error_response(routes, path, content_type, rejection.code, rejection.message(limits))
    headers += [*problem_details.SECURITY, ("X-Request-ID", context.request_id), ("Content-Length", str(len(body)))]
    chunks = [] if environ["REQUEST_METHOD"] == "HEAD" else [body]
    return f"{rejection.code} {rejection.reason}", headers, chunks


def _read_body_within_limits(environ: WSGIEnvironment, limits: Limits, rules: PathRules) -> bytes | Rejection:
    """Read the request's body, or return a Rejection if the request exceeds a limit or is incomplete."""
    url = environ.get("REQUEST_URI") or f"{environ.get('PATH_INFO', '')}?{environ.get('QUERY_STRING', '')}"
    # The server has already parsed the headers, so their size can only be estimated from the environment.
    header_bytes = sum(
        len(name) + len(value) for name, value in environ.items() if name.startswith(("HTTP_", "CONTENT_"))
    )
    if len(url) + header_bytes > limits.header_bytes:
        return Rejection(431)
    if len(url) > limits.url_bytes:
        return Rejection(414)

    length = int(environ.get("CONTENT_LENGTH") or 0)
    largest_bytes = rules.body_factor * limits.batch_bytes
    if length > largest_bytes:
        return Rejection(413, body_factor=rules.body_factor)
    # A chunked body has no length. It can be read to its end only if the server says that the input has one.
    is_chunked = not length and "HTTP_TRANSFER_ENCODING" in environ and environ.get("wsgi.input_terminated")
    most_bytes = limits.batch_bytes + 1  # One more byte shows that it is too large.
    wanted_bytes = most_bytes if is_chunked else min(length, most_bytes)
    body: bytes = environ["wsgi.input"].read(wanted_bytes)
    if len(body) < min(length, most_bytes):
        return Rejection(400, "the body is shorter than its Content-Length")
    if len(body) > largest_bytes:
        return Rejection(413, body_factor=rules.body_factor)
    return body
