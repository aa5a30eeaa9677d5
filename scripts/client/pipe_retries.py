"""Lets `app | threefold send` outlast an outage, because the end of `send` would end the application too.

Nothing is read during an outage, so memory does not grow. The lines wait in the pipe, and once that is full, the
application waits as for any slow reader.
"""

import contextlib
import os
import select
import stat
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

from .backoff import Backoff
from .errors import Error, NoServerError, UnavailableError, UntrustedError
from .sending import Destination

BACKOFF = Backoff(0.2, 2.0, jitter=0.5)
RETRY_AFTER_S = 30.0  # limit on a pause that a server asks for
AFTER_END_S = 30.0  # Once the application has closed the pipe, its last lines are retried for this long.
BRIEF_S = 0.5  # A writer that ends this soon after a failed first request, such as `echo`, gets the error at once.
PIPE_BYTES = 1_048_576  # the largest pipe that Linux allows by default; an ordinary one has 64 KiB

Result = TypeVar("Result")


def stdin_is_pipe() -> bool:
    """True if stdin is a pipe or a socket, and this system can tell when its writer has ended."""
    with contextlib.suppress(AttributeError, OSError, ValueError):
        mode = os.fstat(sys.stdin.fileno()).st_mode
        return hasattr(select, "poll") and (stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode))
    return False


class PipeRetries:
    """A Destination that repeats failed requests while the pipe on stdin has a writer. Each line needs a key.

    `say` prints a line on stderr.
    """

    def __init__(self, destination: Destination, say: Callable[[str], object]) -> None:
        self._destination = destination
        self._say = say
        self._has_stored = False

    def store(
        self, lines: Iterable[bytes], *, are_records: bool = False, may_repeat: bool = True
    ) -> Iterator[dict[str, Any]]:
        """Store the lines as `Client.store` does. If it gives up, it yields the results of the last attempt first."""
        batch = list(lines)
        results: list[dict[str, Any]] = []

        def attempt() -> None:
            results.clear()
            results.extend(self._destination.store(batch, are_records=are_records, may_repeat=may_repeat))

        try:
            if batch:
                self.call(attempt)
                self._has_stored = True
        except Error:
            yield from results
            raise
        yield from results

    def call(self, request: Callable[[], Result]) -> Result:
        """Repeat a request until it succeeds. Raises its Error after a refusal, or AFTER_END_S after the pipe's end."""
        pauses = BACKOFF.pauses()
        has_warned = False
        give_up_s = None
        while True:
            try:
                result = request()
                break
            except Error as error:
                if not self._is_outage(error):
                    raise
                if not has_warned:
                    if not self._has_stored and _has_ended(BRIEF_S):
                        raise
                    _enlarge_pipe()
                    self._say(f"warning: {error}; retrying. Once the pipe is full, the program that writes to it waits")
                    has_warned = True
                if give_up_s is None and _has_ended(0):
                    give_up_s = time.monotonic() + AFTER_END_S
                if give_up_s is not None and time.monotonic() >= give_up_s:
                    raise
                time.sleep(max(next(pauses), min(getattr(error, "retry_after_s", 0.0), RETRY_AFTER_S)))
        if has_warned:
            self._say("note: the server answers again")
        return result

    def _is_outage(self, error: Error) -> bool:
        # At the start, these two mean a wrong URL or CA. Later they come from a proxy whose server is restarting.
        if isinstance(error, UntrustedError) or isinstance(error.__cause__, NoServerError):
            return self._has_stored
        return isinstance(error, UnavailableError)


def _has_ended(within_s: float) -> bool:
    """True if the writer closes stdin within this time, even if lines are left to read."""
    poll = select.poll()
    poll.register(sys.stdin.fileno(), select.POLLHUP | getattr(select, "POLLRDHUP", 0))
    return bool(poll.poll(within_s * 1_000))


def _enlarge_pipe() -> None:
    import fcntl  # noqa: PLC0415 (Windows lacks it)

    with contextlib.suppress(AttributeError, OSError):  # Only Linux can, and not for a socket.
        fcntl.fcntl(sys.stdin.fileno(), fcntl.F_SETPIPE_SZ, PIPE_BYTES)
