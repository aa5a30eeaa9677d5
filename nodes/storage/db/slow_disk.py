"""Finds out whether the disk of a journal is slow, and how long a flush takes, for the cluster's status.

A long write is only a suspicion, because it may be large, or may have waited for the processor. So it starts *probes*,
each of which flushes one page of a temporary file beside the journal. They go on until the disk is fast again, which
shows a recovery also on a host that writes nothing. A disk whose writes are quick is never probed.
"""

import asyncio
import contextlib
import fcntl
import os
import statistics
import tempfile
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path

# Even a hard disk flushes a page ten times as fast. Peers do not yet fence a node that is this slow, so the warning
# also covers a disk that stays in sync and delays every write.
SLOW_S = 0.1
HANGING_S = 5.0  # A probe that has run for this long is reported without waiting for its end.
PAUSE_S = 1.0  # between two probes, and between two checks for a long write
# The disk is slow while most of the latest probes were, so that one outlier neither raises nor ends the warning.
RECENT_PROBES = 5
SLOW_PROBES = 3
# In a process that is paused or short of processor time, everything takes long, but the event loop stands still, too.
# So a flush counts as slow only if the loop has woken from LEAST_TICKS short sleeps during it.
TICK_S = 0.01
LEAST_TICKS = 6
PAGE_BYTES = 4_096


def flush_file(descriptor: int) -> None:
    """Flush a file as SQLite flushes the journal. On macOS, a plain `fsync` would end in the cache of the disk."""
    if hasattr(fcntl, "F_FULLFSYNC"):
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    else:
        os.fsync(descriptor)


class DiskWatch:
    """Times the writes of a journal, and probes the disk that has `folder` after a long one, while `run` runs."""

    def __init__(self, folder: Path, flush: Callable[[int], None] = flush_file) -> None:
        self._folder = folder
        self._flush = flush
        self._write_began_s: float | None = None  # None between writes
        self._had_long_write = False  # since the last probe began
        self._probes_s: deque[float] = deque(maxlen=RECENT_PROBES)  # the flush times; 0 for those that were not slow
        self._hanging_s = 0.0

    @contextlib.contextmanager
    def write(self) -> Iterator[None]:
        """Time a block that flushes the journal. It may run in any thread, but only one runs at a time."""
        self._write_began_s = began_s = time.monotonic()
        try:
            yield
        finally:
            if time.monotonic() - began_s >= SLOW_S:
                self._had_long_write = True
            self._write_began_s = None

    def slow_flush_s(self) -> float:
        """Return how long a flush takes if the disk is slow, and otherwise 0."""
        slow_s = [seconds for seconds in self._probes_s if seconds]
        return statistics.median_low(slow_s) if len(slow_s) >= SLOW_PROBES else 0.0

    def hanging_flush_s(self) -> float:
        """Return for how long the current probe has been waiting if that is unusually long, and otherwise 0."""
        # On a disk that always takes over HANGING_S, the status should not alternate between slow and hanging.
        is_hanging = self._hanging_s >= max(HANGING_S, 2 * self.slow_flush_s())
        return self._hanging_s if is_hanging else 0.0

    async def run(self) -> None:
        """Probe the disk whenever it is suspected of being slow, until cancelled."""
        while True:
            await asyncio.sleep(PAUSE_S)
            began_s = self._write_began_s
            is_in_long_write = began_s is not None and time.monotonic() - began_s >= SLOW_S
            if is_in_long_write or self._had_long_write or any(self._probes_s):
                self._had_long_write = False
                await self.probe()

    async def probe(self) -> None:
        """Flush one page, and note how long that takes. It waits for as long as the disk hangs."""
        probe = _Probe(self._folder, self._flush)
        began_s = time.monotonic()
        try:
            probe.start()
        except RuntimeError:  # The process cannot start another thread now, which says nothing about the disk.
            return

        ticks = flush_ticks = 0
        while probe.is_alive():
            ticks += 1
            if probe.is_flushing:
                flush_ticks += 1
            if ticks > LEAST_TICKS:
                self._hanging_s = time.monotonic() - began_s
            await asyncio.sleep(TICK_S)
        self._hanging_s = 0.0

        is_slow = probe.flush_s >= SLOW_S and flush_ticks >= LEAST_TICKS
        self._probes_s.append(probe.flush_s if is_slow else 0.0)


class _Probe(threading.Thread):
    """Writes and flushes one page. It is a daemon, so that a disk that hangs does not keep the process from ending."""

    def __init__(self, folder: Path, flush: Callable[[int], None]) -> None:
        super().__init__(name="disk-probe", daemon=True)
        self._folder = folder
        self._flush = flush
        self.is_flushing = False
        self.flush_s = 0.0

    def run(self) -> None:
        # A full or failing disk is not a slow one, and the journal's own writes report it.
        with contextlib.suppress(OSError), tempfile.TemporaryFile(dir=self._folder, buffering=0) as file:
            file.write(os.urandom(PAGE_BYTES))  # A file system that compresses would not write zeros.
            began_s = time.monotonic()
            self.is_flushing = True
            self._flush(file.fileno())
            self.is_flushing = False
            self.flush_s = time.monotonic() - began_s
