"""Looks up positions in one source map, which a process of its own holds.

The library that reads maps is native code. A deeply nested script overflows its stack, and it cannot be interrupted or
given a memory limit. In a process, all that costs only the one map, and ending the process returns all its memory.
"""

import asyncio
import os
import socket
import subprocess
import sys
import tempfile
import weakref
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import BinaryIO, TypeVar

import msgspec
import psutil

from common.extras import install_hint
from facade.greenlet_scheduler import Scheduler
from facade.sentry.source_maps import reader_program

SILENCE_S = 60.0  # A process that needs longer for a map or a lookup is given up.
_PACKAGES_FOLDER = Path(__file__).parents[3]  # There Python finds this `facade`, whatever PYTHONPATH has.

Position = tuple[int, int]  # a line and a column of a minified script, both counted from 1
T = TypeVar("T")


class OriginalPlace(msgspec.Struct, frozen=True):
    """Where a position of a minified script comes from.

    Attributes:
        function: the function around it; "" if neither the source code nor the minified script tells.
        name: the identifier at the position, or "". In a caller's frame, that is usually the function that it calls.
        before, source, after: the text of its line and of those around it; empty if the map has no source code.
    """

    path: str
    line: int
    column: int
    function: str
    name: str
    in_app: bool
    before: list[str]
    source: str
    after: list[str]


class ReaderError(Exception):
    """The process has ended or does not answer. `status` is its exit status, which is negative for a signal."""

    def __init__(self, status: int) -> None:
        super().__init__(f"the process that reads a source map has ended with status {status}")
        self.status = status


def why_maps_cannot_be_read() -> str:
    """Say that the library for source maps is missing, and how to add it. Return "" if it is installed."""
    if find_spec("symbolic"):
        return ""
    return (
        "this host cannot apply source maps, because it lacks the Python package symbolic; "
        f"{install_hint('source-maps')}, which needs Rust on a platform without a wheel, such as Alpine"
    )


class MapReader:
    """One process of `reader_program`. A thread talks to it, so only the calling greenlet waits.

    Args:
        memory_bytes: the process ends if it needs more than this.

    Attributes:
        size_bytes: the memory that the process holds, once it has parsed the map.
    """

    def __init__(self, scheduler: Scheduler, map_json: bytes, script: bytes, memory_bytes: int) -> None:
        """Start the process, and wait until it has parsed the map. Raises ReaderError or OSError."""
        self.size_bytes = 0
        self._taken_cpu_s = 0.0
        self._scheduler = scheduler
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="source-map")
        self._socket, their_socket = socket.socketpair()
        self._socket.settimeout(SILENCE_S)
        self._answers = self._socket.makefile("rb")
        sizes = (len(map_json), len(script), memory_bytes)
        command = [sys.executable, "-c", f"from {reader_program.__name__} import main; main()", *map(str, sizes)]
        with their_socket:
            self._process = subprocess.Popen(
                command,
                cwd=_PACKAGES_FOLDER,
                env=os.environ | {"TMPDIR": tempfile.gettempdir()},
                stdin=their_socket.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        self._release = weakref.finalize(self, _release, self._process, self._answers, self._socket)
        try:
            io_error = self._in_thread(lambda: self._exchange(map_json, script), timeout_s=None).strip()
        except BaseException:
            self.close()
            raise
        if io_error:
            self.close()
            raise OSError(io_error.decode())
        with suppress(psutil.Error):
            self.size_bytes = psutil.Process(self._process.pid).memory_info().rss
        self.take_cpu_s()  # Parsing does not count as a lookup.

    def origins(self, positions: list[Position], timeout_s: float) -> list[OriginalPlace | None]:
        """Look up positions; one that the map does not cover gives None. Raises ReaderError or TimeoutError."""
        request = msgspec.json.encode(positions) + b"\n"
        answer = self._in_thread(lambda: self._exchange(request), timeout_s)
        return msgspec.json.decode(answer, type=list[OriginalPlace | None])

    def take_cpu_s(self) -> float:
        """Return the CPU time that the process has spent on lookups since the last call."""
        before_s = self._taken_cpu_s
        if self._process.returncode is None:  # Otherwise another process may have its id by now.
            with suppress(psutil.Error):
                times = psutil.Process(self._process.pid).cpu_times()
                self._taken_cpu_s = times.user + times.system
        return self._taken_cpu_s - before_s

    def close(self) -> None:
        """End the process. Lookups that are under way raise ReaderError."""
        self._process.kill()
        self._thread.submit(self._release)
        self._thread.shutdown(wait=False)

    def _in_thread(self, call: Callable[[], T], timeout_s: float | None) -> T:
        future = asyncio.wrap_future(self._thread.submit(call), loop=self._scheduler.loop)
        try:
            return self._scheduler.wait(future, timeout_s)
        finally:
            future.cancel()  # A call that nobody waits for any more leaves the thread's queue.

    def _exchange(self, *request: bytes) -> bytes:
        """Send a request, and return the line that answers it."""
        with suppress(OSError):
            for part in filter(None, request):
                self._socket.sendall(part)
            answer = self._answers.readline()
            if answer.endswith(b"\n"):
                return answer
        with suppress(subprocess.TimeoutExpired):  # Python closes the socket shortly before it exits.
            self._process.wait(1.0)
        self._process.kill()
        raise ReaderError(self._process.wait())


def _release(process: "subprocess.Popen[bytes]", answers: BinaryIO, connection: socket.socket) -> None:
    process.kill()
    process.wait()
    answers.close()
    connection.close()
