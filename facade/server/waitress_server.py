"""Runs the facade on waitress instead of the built-in server, for `[facade] server = "waitress"`.

Waitress accepts connections, parses requests and writes responses, in its own threads. `wsgi_bridge` hands each request
to the facade's loop. Waitress has no deadline for a request, no limit on its queue and no graceful shutdown, so this
module adds those between the iterations of waitress' loop.
"""

import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from importlib.metadata import version
from typing import Any

from waitress import wasyncore
from waitress.channel import HTTPChannel
from waitress.parser import HTTPRequestParser, ParsingError
from waitress.server import create_server
from waitress.task import ErrorTask, ThreadedTaskDispatcher, WSGITask

from common.errors import FatalError
from common.settings import Limits
from facade.api.route_types import PathRuleTable, Routes, route_of, unqueued_paths
from facade.greenlet_scheduler import Event, Scheduler
from facade.server.parser import Rejection
from facade.server.server import BACKLOG, CHECK_S, QUIET_S, TOO_MANY_REQUESTS
from facade.server.waitress_stream_support import WaitressHost
from facade.server.wsgi_bridge import Bridge, reject

WAITRESS = "3.0."  # the versions whose private parts this module relies on
EXEMPT_THREADS = 8  # They answer errors, health and status, which must not wait behind other requests.
# Waitress receives bodies of up to this many times the limit for a batch, because it counts the framing of chunks, too.
# The bridge applies the exact limit.
BODY_FACTOR = 2
OWN_DESCRIPTORS = 2  # Waitress counts its listening socket and its wake-up pipe as connections.
IDLE_CHECK_S = 5.0  # A server without clients wakes up only this often.


class WaitressServer:
    """Serves an application on a listening socket. Create and run it in the thread of the scheduler.

    Args:
        listening: the socket; other processes may share it.
        routes: those of the application. They say which requests wait, and the format of errors.
        requests: limit on the requests that run at once; each has a thread.

    Attributes:
        queue: the connections whose requests wait.
        refused: the number of requests that were refused because too many waited.

    Raises:
        FatalError: waitress has a version whose private parts were not tested.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        application: Callable[..., Any],
        listening: socket.socket,
        *,
        routes: Routes,
        requests: int,
        limits: Limits,
    ) -> None:
        refuse_untested(version("waitress"))
        self._scheduler = scheduler
        self._limits = limits
        self._unqueued_paths = unqueued_paths(routes)
        self._capacity = requests + limits.queued
        self._sockets: dict[int, Any] = {}  # what waitress' loop polls, by descriptor
        # Streams need no additional threads, because `requests` includes them.
        host = WaitressHost(streams=0, stalled_s=limits.stalled_s, on_address=lambda _: None)
        bridge = Bridge(
            scheduler,
            application,
            limits,
            routes=routes,
            watch_client=host.watch_client,
            loop_thread=threading.current_thread(),
        )
        self._waitress = create_server(
            bridge,
            self._sockets,
            sockets=[listening],
            backlog=BACKLOG,
            threads=requests,
            connection_limit=limits.connections + OWN_DESCRIPTORS,
            max_request_body_size=BODY_FACTOR * limits.batch_bytes,
            clear_untrusted_proxy_headers=False,  # X-Forwarded-Proto makes the session's cookie Secure
        )

        # Hook into waitress: our connections add the timeouts, and `_admit` limits the queue.
        self._waitress.channel_class = _Channel
        self._waitress.add_task = self._admit
        self._waitress.limits = limits  # for _ProblemTask
        self._waitress.routes = routes

        # Health and status get threads of their own, so that they are answered under any load.
        self._threads = self._waitress.task_dispatcher
        self._exempt_threads = ThreadedTaskDispatcher()
        self._exempt_threads.set_thread_count(EXEMPT_THREADS)
        self._channels: dict[int, _Channel] = self._waitress.active_channels
        self.queue = self._threads.queue
        self.refused = 0

    def run(self, stop: Event, *, drain_s: float, on_stop: Callable[[], object] = lambda: None) -> None:
        """Serve until `stop` is set; then call `on_stop`, and answer accepted requests for at most `drain_s`."""
        stop.then(lambda: self._scheduler.begin(on_stop))

        # Waitress' loop runs in a thread, while this one runs the handlers. `pull_trigger` wakes it when `stop` is set.
        with stop.calling(self._waitress.pull_trigger), ThreadPoolExecutor(1, "waitress") as thread:
            self._scheduler.wait(self._scheduler.loop.run_in_executor(thread, self._serve, stop, drain_s))
        self._threads.set_thread_count(0)
        self._exempt_threads.set_thread_count(0)
        wasyncore.close_all(self._sockets)

    # In waitress' threads

    def _serve(self, stop: Event, drain_s: float) -> None:
        """Run waitress' loop and check the connections' timeouts until `stop` is set, then finish open requests."""
        next_check_s = 0.0
        while not stop.is_set():
            self._poll(CHECK_S if self._channels else IDLE_CHECK_S)
            if time.monotonic() >= next_check_s:
                next_check_s = time.monotonic() + CHECK_S
                for channel in tuple(self._channels.values()):
                    channel.check(self._limits)
        self._drain(drain_s)

    def _poll(self, timeout_s: float) -> None:
        """Run one iteration of waitress' loop. Its default, select(), fails above 1,024 descriptors."""
        wasyncore.loop(timeout_s, use_poll=True, map=self._sockets, count=1)

    def _admit(self, channel: "_Channel") -> None:
        """Give the first request of a connection to a thread, queue it, or refuse it."""
        request = channel.requests[0]
        with self._threads.lock:
            is_full = self._threads.active_count + len(self.queue) >= self._capacity
        if request.error or request.path in self._unqueued_paths:
            self._exempt_threads.add_task(channel)
        elif is_full:
            # Waitress answers a request that has an error without calling the application, here with 503.
            self.refused += 1
            request.error = Rejection(HTTPStatus.SERVICE_UNAVAILABLE, TOO_MANY_REQUESTS)
            self._exempt_threads.add_task(channel)
        else:
            self._threads.add_task(channel)

    def _drain(self, drain_s: float) -> None:
        """Stop listening, and serve until no connection has been busy for QUIET_S, or until `drain_s` is over."""
        # Take the connections that the kernel still holds, because their requests may have been sent.
        for _ in range(BACKLOG):
            accepted = len(self._channels)
            self._waitress.handle_accept()
            if len(self._channels) == accepted:
                break
        wasyncore.dispatcher.close(self._waitress)  # The server's own `close` would close its wake-up pipe, too.

        ends_s = time.monotonic() + drain_s
        quiet_since_s = time.monotonic()
        while time.monotonic() < min(ends_s, quiet_since_s + QUIET_S):
            self._poll(CHECK_S)
            if any(channel.is_answering or channel.request for channel in tuple(self._channels.values())):
                quiet_since_s = time.monotonic()


class _Request(HTTPRequestParser):  # type: ignore[misc]  # waitress ships no types
    """A request that knows when it began to arrive."""

    command = path = query = ""  # Waitress sets them only if the first line is valid.

    def __init__(self, adjustments: Any) -> None:
        super().__init__(adjustments)
        self.began_s = time.monotonic()

    def parse_header(self, head: bytes) -> None:
        try:
            super().parse_header(head)
        except ValueError as error:  # as for the URL `http://[`; waitress would disconnect without a response
            raise ParsingError(str(error)) from error


class _ResponseTask(WSGITask):  # type: ignore[misc]
    """Closes its connection if the server drains, so that a busy client cannot keep the server running."""

    wrote_header: bool

    def build_response_header(self) -> Any:
        if not self.channel.server.accepting:
            self.request.headers["CONNECTION"] = "close"
        return super().build_response_header()

    def write(self, data: bytes) -> None:
        """Send a complete body in one write with its headers. Waitress would use two, and wake the client twice."""
        if self.wrote_header or len(data) != self.content_length or not self.has_body:
            super().write(data)
            return
        header_bytes = self.build_response_header()
        self.wrote_header = True
        self.content_bytes_written = len(data)
        self.channel.write_soon(header_bytes + data)


class _ProblemTask(ErrorTask):  # type: ignore[misc]
    """Answers a rejected request in the error format of its route, instead of waitress' plain text."""

    def execute(self) -> None:
        """Send the error response for the rejected request, and close the connection."""
        request = self.request
        if request.error.code == HTTPStatus.INTERNAL_SERVER_ERROR:  # The application has failed, not the request.
            super().execute()
            return

        # `reject` expects a WSGI environment, so build the part of one that it reads.
        environ = {f"HTTP_{name}": value for name, value in request.headers.items()}
        environ["CONTENT_TYPE"] = request.headers.get("CONTENT_TYPE")
        environ["PATH_INFO"] = request.path
        environ["REQUEST_METHOD"] = request.command

        server = self.channel.server
        rules = PathRuleTable(server.routes).of(request.path)
        rejection = Rejection(request.error.code, request.error.body, body_factor=min(rules.body_factor, BODY_FACTOR))
        self.status, headers, body = reject(server.routes, environ, rejection, rules.limits(server.limits))
        self.response_headers.extend(headers)
        self.set_close_on_finish()
        self.write(b"".join(body))


class _Channel(HTTPChannel):  # type: ignore[misc]
    """The connection of a client. `request` is still arriving, and `requests` are complete."""

    parser_class = _Request
    task_class = _ResponseTask
    error_task_class = _ProblemTask
    request: _Request | None

    @property
    def is_answering(self) -> bool:
        return bool(self.requests or self.writable())

    def check(self, limits: Limits) -> None:
        """Refuse a request that arrives too slowly. At the limit on connections, close this one if it is idle."""
        with self.requests_lock:
            request = self.request
            if request is None:
                is_idle = not self.is_answering and time.time() - self.last_activity > limits.receive_s
                if is_idle and self.server.in_connection_overflow:
                    self.will_close = True
                return
            if self.is_answering:  # Waitress reads nothing meanwhile, so this time does not count.
                request.began_s = time.monotonic()

            # Each received byte of the body extends the time that the request may take.
            allowed_s = limits.receive_s + request.body_bytes_received / limits.body_bytes_per_s
            if time.monotonic() - request.began_s > allowed_s:
                # Queue the request as if it were complete, but with an error, so that waitress answers it with 408.
                route = route_of(self.server.routes, request.path)
                rejection = Rejection(HTTPStatus.REQUEST_TIMEOUT).for_route(route, request.query, limits)
                request.error = request.error or rejection
                self.request = None
                self.requests.append(request)
                self.server.add_task(self)


def refuse_untested(installed: str) -> None:
    """Raise FatalError unless waitress has a version whose tasks may be subclassed as here."""
    if not installed.startswith(WAITRESS):
        raise FatalError(f"waitress {installed} is installed, and only {WAITRESS}x was tested: run `make install`")
