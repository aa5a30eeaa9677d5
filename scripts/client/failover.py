"""Abandons a request to a silent server as soon as another server answers a health check.

A machine that is switched off does not refuse connections, so a request to it would wait for its full timeout. The
request runs in its caller's thread, and a second thread watches it. Once the request has had its *head start*, that
thread sends health checks while the request goes on. So a slow link still works, and only one server at a time has the
request.
"""

import contextlib
import contextvars
import http.client
import queue
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from .errors import UnavailableError

HEAD_START_S = 1.0  # An attempt runs alone for this long. That is also the shortest pause between two health checks.
# The pause grows to this share of the time that a request has waited. Otherwise the checks of many waiting clients
# would take much of an overloaded server's time, and make them wait even longer.
PAUSE_SHARE = 0.5
LONGEST_PAUSE_S = 10.0
SLOW_LINK_S = 5.0  # the head start of a second attempt, after the other servers have failed
HEALTH_S = 5.0  # timeout of a health check
PROMPT_S = 0.3  # If a health check takes longer, a new connection shows whether the machine is still there.
ACCEPT_S = 1.2  # timeout of that connection; TCP repeats a lost SYN after 1 s
DISCARD_AT_CLOSE = struct.pack("ii", 1, 0)  # SO_LINGER with a timeout of 0

current_attempt: contextvars.ContextVar["Attempt | None"] = contextvars.ContextVar("attempt", default=None)


class AbandonedError(UnavailableError):
    """Raised when an attempt was abandoned. `successor` is the URL of a server that has answered, or ""."""

    successor = ""


class Attempt:
    """A context manager around one request to one server. Its connection calls `connect` and `before_sending`.

    Args:
        url: of that server.
        others: the URLs of the other servers.
        answers: sends a health check to a URL, and returns whether the server has answered.
        may_repeat: the attempt may also be abandoned after the request was sent.
        has_proxy: the connection leads to a proxy, so it says nothing about the server.

    Raises:
        AbandonedError: the attempt was abandoned.
    """

    def __init__(
        self,
        url: str,
        others: Sequence[str],
        answers: Callable[[str], bool],
        *,
        head_start_s: float,
        may_repeat: bool,
        has_proxy: bool,
    ) -> None:
        self._url = url
        self._others = others
        self._answers = answers
        self._head_start_s = head_start_s
        self._may_repeat = may_repeat
        self._has_proxy = has_proxy
        self._changed = threading.Condition()
        self._socket: socket.socket | None = None  # set once the request may have been sent
        self._has_ended = False
        self._abandoned: AbandonedError | None = None

    def __enter__(self) -> None:
        self._is_watched = _start(self._watch)
        self._token = current_attempt.set(self)

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        current_attempt.reset(self._token)
        with self._changed:
            self._has_ended = True
            self._changed.notify_all()

        # Abandoning shuts the socket down, so the request fails with some I/O error. Raise the real reason instead.
        if self._abandoned and isinstance(error, Exception):
            raise self._abandoned from None

    def connect(self, connection: http.client.HTTPConnection, connect: Callable[[], None]) -> None:
        """Run `connect` in a helper thread, and wait until it finishes or the attempt is abandoned.

        The thread is needed because nothing can interrupt a DNS lookup. If it finishes too late, it closes
        `connection`.
        """
        # The helper thread appends one item when it is done: None for success, or else the exception.
        outcomes: list[Exception | None] = []

        def work() -> None:
            outcome = None
            try:
                connect()
            except Exception as error:
                outcome = error
            with self._changed:
                outcomes.append(outcome)
                self._changed.notify_all()
                if self._has_ended:
                    connection.close()

        # No thread can be started while Python exits. Then connect in this thread, with a short timeout.
        if not (self._is_watched and _start(work)):
            self._connect_within_head_start(connection, connect)
            return
        with self._changed:
            # The wait also ends if the watching thread gives up on this server, and sets `_abandoned` to an error.
            self._changed.wait_for(lambda: outcomes or self._has_ended)
            if error := self._abandoned or outcomes.pop():
                raise error

    def before_sending(self, connection: http.client.HTTPConnection, idle_s: float) -> None:
        """Connect if necessary, and record the socket: from now on, the server may have received the request.

        `idle_s` is how long the connection has been unused. A request that cannot be abandoned later does not rely on
        an idle connection.
        """
        # Once sent, the request cannot move to another server if it must not be repeated, or if no thread watches it.
        is_final = not (self._is_watched and self._may_repeat)
        if is_final and idle_s > HEAD_START_S and not self._has_proxy:
            connection.close()  # A new connection shows whether the machine is still there.
        if connection.sock is None:
            connection.connect()
        with self._changed:
            if self._abandoned:
                raise self._abandoned
            self._socket = getattr(connection.sock, "socket", connection.sock)  # urllib3 wraps TLS within TLS.

    def _connect_within_head_start(self, connection: http.client.HTTPConnection, connect: Callable[[], None]) -> None:
        """Connect with a short timeout, and abandon the attempt if that expires. This is for when no thread can start.

        The timeout is the head start, which a server gets before others are tried. It is longer in each later round of
        attempts, so a slow link still succeeds.
        """
        usual_s = connection.timeout
        connection.timeout = self._head_start_s
        try:
            connect()
        except Exception as error:
            if isinstance(error.__cause__ or error, TimeoutError):
                self._abandon("", None)
            raise
        finally:
            connection.timeout = usual_s
        connection.sock.settimeout(usual_s)

    # The watching thread

    def _watch(self) -> None:
        """Watch the request from a second thread, and abandon it if its server is silent while another one answers.

        It looks after the head start (initially a second), and then after growing pauses. A request that was sent and
        must not be repeated is left alone.
        """
        for pause_s in _pauses(self._head_start_s):
            if self._ends_within(pause_s):
                return
            # The socket is None while the request is still connecting, when nothing can have been sent.
            request_socket = self._socket
            if request_socket and not self._may_repeat:
                return
            try:
                # The successor is the URL of a server to try instead, or "". While connecting, any server that answers
                # will do. Once the request is sent, its own server must also fail a health check.
                if request_socket:
                    successor = self._successor_if_silent(request_socket)
                else:
                    successor = self._check(self._others).first(HEALTH_S)
            except _NoThreadError:
                # Health checks need threads, and Python starts none while it exits. So give up without a successor,
                # unless the server's machine still answers a new connection.
                if not request_socket or not _is_reachable(request_socket):
                    self._abandon("", request_socket)
            else:
                if successor:
                    self._abandon(successor, request_socket)

    def _successor_if_silent(self, request_socket: socket.socket) -> str:
        """Return the URL of another server that answers a health check, if the current one does not; else "".

        `_check(urls)` starts health checks in the background. Its `first(seconds)` waits at most that long, and returns
        the URL that has answered, or "". `request_socket` is the connection to the current server.
        """
        current_check = self._check([self._url])
        if current_check.first(PROMPT_S):
            return ""

        # The answer is late. How much longer to wait depends on whether the server's machine is still up, which a new
        # connection shows. Behind a proxy, that would only test the proxy, so the wait is fixed.
        if self._has_proxy:
            grace_s = ACCEPT_S
        elif _is_reachable(request_socket):
            grace_s = HEALTH_S  # The machine runs, so its server may be just busy.
        else:
            grace_s = 0.0
        if current_check.first(grace_s) or self._has_ended:
            return ""

        began_s = time.monotonic()
        successor = self._check(self._others).first(HEALTH_S)
        # On a congested link all checks are slow, so the current server gets as long again as the other one needed.
        return "" if current_check.first(time.monotonic() - began_s) else successor

    def _check(self, urls: Sequence[str]) -> "_HealthChecks":
        return _HealthChecks(urls, self._answers)

    def _ends_within(self, seconds: float) -> bool:
        with self._changed:
            return self._changed.wait_for(lambda: self._has_ended, seconds)

    def _abandon(self, successor: str, request_socket: socket.socket | None) -> None:
        """Abort the attempt, so that its caller gets an AbandonedError that names `successor` as the next server.

        `request_socket` is the socket that the attempt had when it was found to be late, or None. Nothing happens if
        the attempt has connected or ended since then.
        """
        with self._changed:
            if self._has_ended or self._socket is not request_socket:
                return
            if request_socket:
                reason = "the server has stopped answering"
            else:
                reason = f"no connection within {self._head_start_s:g} s"
            self._abandoned = AbandonedError(reason, may_be_stored=request_socket is not None)
            self._abandoned.successor = successor
            self._has_ended = True
            self._changed.notify_all()
            if request_socket:
                with contextlib.suppress(OSError):
                    # Otherwise the kernel would still deliver the request when the machine returns.
                    request_socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, DISCARD_AT_CLOSE)
                    # This wakes the caller. The method of an SSLSocket would first switch its encryption off.
                    socket.socket.shutdown(request_socket, socket.SHUT_RDWR)


@contextlib.contextmanager
def unwatched() -> Iterator[None]:
    """Requests in this block are not part of the current attempt."""
    token = current_attempt.set(None)
    try:
        yield
    finally:
        current_attempt.reset(token)


def any_passes(urls: Sequence[str], passes: Callable[[str, float], bool], timeout_s: float) -> bool:
    """True if a server passes a check in time. `passes` gets its URL and a timeout."""
    try:
        return bool(_HealthChecks(urls, lambda url: passes(url, timeout_s)).first(timeout_s))
    except _NoThreadError:
        # No thread can be started while Python exits, so ask the servers in turn, each with its share of the time.
        return any(passes(url, timeout_s / len(urls)) for url in urls)


def _pauses(head_start_s: float) -> Iterator[float]:
    """Yield the seconds to wait before each health check of one attempt, without an end."""
    waited_s = 0.0
    while True:
        pause_s = max(head_start_s, min(PAUSE_SHARE * waited_s, LONGEST_PAUSE_S))
        yield pause_s
        waited_s += pause_s


class _NoThreadError(Exception):
    """Raised when a health check gets no thread."""


class _HealthChecks:
    """Concurrent health checks of some servers."""

    def __init__(self, urls: Sequence[str], answers: Callable[[str], bool]) -> None:
        self._answered: queue.SimpleQueue[str] = queue.SimpleQueue()

        def check(url: str) -> None:
            if answers(url):
                self._answered.put(url)

        for url in urls:
            if not _start(partial(check, url)):
                raise _NoThreadError

    def first(self, timeout_s: float) -> str:
        """The URL of the first server that answers; "" if none does in time."""
        try:
            return self._answered.get(timeout=timeout_s)
        except queue.Empty:
            return ""


def _is_reachable(request_socket: socket.socket) -> bool:
    """True if the machine at the other end of a connection answers a new one."""
    try:
        with socket.socket(request_socket.family) as probe:
            probe.settimeout(ACCEPT_S)
            probe.connect(request_socket.getpeername())
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)  # A server that stops still finishes its requests.
    return True


def _start(work: Callable[[], None]) -> bool:
    """Run a function in a new thread. False if there is none: Python 3.12 starts no thread while a program exits."""
    if sys.is_finalizing():
        return False
    context = contextvars.copy_context()  # The logging handler recognises its own requests by their context.
    try:
        threading.Thread(target=context.run, args=(work,), name="threefold-failover", daemon=True).start()
    except RuntimeError:
        return False
    return True
