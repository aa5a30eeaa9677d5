"""Runs the blocking HTTP and SMTP clients that deliver alerts in threads, with a limit on their total time.

A socket's timeout applies to each read, so a server that sends a byte now and then would hold a thread forever. When
the time is up, the event loop therefore shuts the connection down, which ends any read or write.
"""

import asyncio
import contextlib
import os
import socket
import ssl
import threading
from collections.abc import Callable
from typing import TypeVar

from common.errors import DeliveryError

T = TypeVar("T")

THREADS = 4  # limit for one destination; a thread outlasts its attempt only while it resolves a name or connects


class DeliveryAttempt:
    """The connection of one attempt, which another thread can abort."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._lock = threading.Lock()
        self._handle: socket.socket | None = None  # a duplicate, because TLS takes over the original
        self._has_ended = False

    def connect(self, host: str, port: int, tls: ssl.SSLContext | None) -> socket.socket:
        """Open the connection, which the caller must close; raises OSError if that fails."""
        connection = socket.create_connection((host, port), self._timeout_s)

        # Keep a duplicate of the socket, through which `end` can shut the connection down from another thread. If `end`
        # was called while this was connecting, give up. An attempt may make several requests, one after another.
        with self._lock:
            if self._has_ended:
                connection.close()
                raise TimeoutError
            if self._handle:  # of an earlier request
                self._handle.close()
            self._handle = connection.dup()
        return tls.wrap_socket(connection, server_hostname=host) if tls else connection

    def end(self) -> None:
        """Shut the connection down, and prevent a later one."""
        with self._lock:
            self._has_ended = True
            if self._handle:
                with self._handle, contextlib.suppress(OSError):
                    self._handle.shutdown(socket.SHUT_RDWR)


class DeliveryLane:
    """The threads of one destination. They are daemons, so that none delays the end of the process."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(THREADS)

    async def run(self, deliver: Callable[[DeliveryAttempt], T], timeout_s: float) -> T:
        """Call `deliver` in a thread, and return its result. Raises DeliveryError if it fails or takes too long.

        `deliver` opens its connection through the DeliveryAttempt that it gets, so that a timeout can shut that down.
        The error has no cause or traceback from the thread, because those could contain secrets.
        """
        loop, attempt = asyncio.get_running_loop(), DeliveryAttempt(timeout_s)
        outcome: asyncio.Future[T | DeliveryError] = loop.create_future()
        timed_out = DeliveryError(f"no answer within {timeout_s:g} s")

        def finish(result: T | DeliveryError) -> None:
            self._free.release()
            if not outcome.done():
                outcome.set_result(result)

        def work() -> None:
            """Run in the thread: call `deliver`, and hand its result or a sanitised error to the event loop."""
            result: T | DeliveryError
            try:
                result = deliver(attempt)
            except DeliveryError as error:  # copied without its context
                result = DeliveryError(error.reason, error.retry_after_s, error.scope, error.delivered_to, error.status)
            except TimeoutError:
                result = timed_out
            except Exception as error:  # its text and traceback may have a secret
                result = DeliveryError(_reason(error))
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(finish, result)

        try:
            async with asyncio.timeout(timeout_s):
                # `_free` limits the threads of this destination. A slot is released only when its thread has finished,
                # even if this call has timed out before.
                await self._free.acquire()
                threading.Thread(target=work, name="notify", daemon=True).start()
                result = await outcome
        except TimeoutError:
            result = timed_out
        finally:
            # Shutting the connection down ends any read or write in which the thread is still blocked.
            attempt.end()
        if isinstance(result, DeliveryError):
            raise result
        return result


def _reason(error: Exception) -> str:
    """Describe an error without its text, which may quote the URL or what the server has sent."""
    match error:
        case ssl.SSLCertVerificationError():
            return f"the destination's certificate is not trusted: {error.verify_message.partition(',')[0]}"
        case ssl.SSLError():
            return f"TLS failed: {error.reason}"
        case socket.gaierror():
            return f"the name of the host cannot be resolved: {error.strerror}"
        case OSError(errno=int(number)):
            return f"the connection failed: {os.strerror(number)}"
    return f"the attempt failed: {type(error).__name__}"
