"""Forks and supervises worker processes that share one listening socket, so that a facade can use several cores.

The default is one worker, because each batches only its own posts, and smaller batches cost the nodes more CPU time.
"""

import errno
import os
import signal
import socket
import threading
from collections.abc import Callable
from contextlib import suppress

import structlog

from common import hostport
from common.errors import FatalError
from common.runtime import process_setup
from facade.server.server import BACKLOG

log = structlog.get_logger()

# A worker that has ended is replaced after this long, so that one that fails at its start does not restart in a tight
# loop.
RESTART_S = 1.0

_STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)


def listen(host: str, port: int) -> socket.socket:
    """Open a listening socket that several processes can share. Raises FatalError if the address cannot be bound."""
    try:
        return socket.create_server((host, port), family=hostport.family(host), backlog=BACKLOG)
    except OSError as error:
        taken = error.errno == errno.EADDRINUSE
        raise FatalError(
            f"cannot listen at {hostport.join(host, port)}: {'the port is taken' if taken else error.strerror}"
        ) from error


def run(count: int, work: Callable[[], None], *, on_stop: Callable[[], object] = lambda: None) -> None:
    """Run `work` in `count` processes until SIGTERM or SIGINT; replace workers that end before that.

    On the signal, call `on_stop`, send SIGTERM to the workers and wait until they have ended. If this process dies, the
    kernel ends the workers. Call this before any thread is started, because it forks.
    """
    workers: set[int] = set()
    stopping = threading.Event()

    def stop(*_: object) -> None:
        stopping.set()
        on_stop()
        for worker in tuple(workers):
            with suppress(ProcessLookupError):  # the worker has just ended
                os.kill(worker, signal.SIGTERM)

    for signal_number in _STOP_SIGNALS:
        signal.signal(signal_number, stop)

    # Start any missing workers, and wait for one to end. After the signal, only wait until none is left.
    while workers or not stopping.is_set():
        while len(workers) < count and not stopping.is_set():
            signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)  # a worker that is being forked would miss them
            workers.add(_start(work))
            signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
        ended_pid, status = os.wait()
        workers.discard(ended_pid)
        if not stopping.is_set():
            log.error("a worker ended", pid=ended_pid, status=os.waitstatus_to_exitcode(status))
            stopping.wait(RESTART_S)


def _start(work: Callable[[], None]) -> int:
    """Fork a process that runs `work` and exits; returns its process id."""
    die_with_parent_hook = process_setup.die_with_parent()
    if worker := os.fork():
        return worker

    # Only the child gets here. It must never return into the parent's code, so it always ends in `os._exit`.
    code = 1
    try:
        if die_with_parent_hook:
            die_with_parent_hook()
        for signal_number in _STOP_SIGNALS:
            signal.signal(signal_number, signal.SIG_DFL)  # until `work` sets its own handlers
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
        work()
        code = 0
    except Exception:
        log.exception("unexpected exception in a worker")
    finally:
        os._exit(code)  # skips the exit handlers inherited from the parent
