"""Resolves host names in background threads, and keeps the last answer.

libzmq would resolve them in its only I/O thread, where one slow lookup stalls every connection of the process.
"""

import socket
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future

import structlog

log = structlog.get_logger()

REFRESH_S = 0.2  # shortest interval between two lookups of one name


def system_lookup(name: str) -> tuple[str, ...]:
    """The IPv4 addresses of a name. Blocks; raises OSError or UnicodeError."""
    return tuple(str(answer[4][0]) for answer in socket.getaddrinfo(name, None, socket.AF_INET, socket.SOCK_STREAM))


class Resolver:
    """A cache of IP addresses that never blocks. Each name has at most one lookup running. Threads may share it.

    Args:
        lookup: returns the addresses of a name, or raises OSError.
    """

    def __init__(self, lookup: Callable[[str], tuple[str, ...]] = system_lookup) -> None:
        self._lookup = lookup
        self._lock = threading.Lock()
        self._known: dict[str, tuple[str, ...]] = {}
        self._latest: dict[str, tuple[Future[None], float]] = {}  # the last lookup of each name, and when it began
        self._failing: set[str] = set()

    def known(self, name: str) -> tuple[str, ...]:
        """The addresses from the last successful lookup of a name; empty if there was none."""
        return self._known.get(name, ())

    def refresh(self, name: str) -> Future[None]:
        """Start a lookup, unless one is running or has just run. The future completes when it succeeds or fails."""
        with self._lock:
            lookup, began_s = self._latest.get(name, (None, 0.0))
            if lookup is None or (lookup.done() and time.monotonic() - began_s >= REFRESH_S):
                lookup = Future()
                lookup.set_running_or_notify_cancel()  # it is shared, so no caller may cancel it
                # A daemon, unlike the threads of an executor: a silent name server must not delay the exit.
                threading.Thread(target=self._run, args=(name, lookup), name="resolver", daemon=True).start()
                self._latest[name] = lookup, time.monotonic()
            return lookup

    def _run(self, name: str, lookup: Future[None]) -> None:
        """Look up a name in this thread and cache the answer. After a failure, keep the old one and warn once."""
        try:
            self._known[name] = self._lookup(name)
            self._failing.discard(name)
        except (OSError, UnicodeError) as error:
            if name in self._known and name not in self._failing:
                self._failing.add(name)
                log.warning("cannot resolve a host name, keeping its last address", host=name, reason=str(error))
        finally:
            lookup.set_result(None)


SYSTEM_RESOLVER = Resolver()  # shared by all transports of a process
