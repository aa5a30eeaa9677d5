"""Returns the memory that an idle process no longer needs to the system. It does nothing without glibc on Linux.

The allocator keeps freed blocks, and the pages of a library stay mapped once they were used: 35 MB of pyarrow after one
search. Unmapped pages stay in the kernel's cache until it needs room, so the next search does not wait for the disk.
"""

import contextlib
import ctypes
import gc
import math
import mmap
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path

CHECK_S = 3.0
LEAST_INTERVAL_S = 2.5  # a shorter time says little about idleness; below CHECK_S, because timers may be early
IDLE_CORES = 0.03  # a process that has used less since the last check is idle
GROWTH_BYTES = 1_000_000  # since the last release; less is not worth another one
REMAPPED_BYTES = 10_000_000  # limit on the pages that even an idle process maps again after a release
# With a trickle of records, the rules map the same pages again each minute, so a small growth is released less often.
TRICKLE_CORES = 0.012  # An idle process that uses more is taken to receive a trickle.
TRICKLE_BYTES = 25_000_000  # replaces GROWTH_BYTES in such a process ...
TRICKLE_S = 300.0  # ... for this long after a release

_READ_ONLY_LIBRARY = re.compile(rb"(\w+)-(\w+) r-[x-]p .*\.so[.\d]*\n")  # the first line of a mapping in smaps
_CHANGED_PAGES = re.compile(rb"^(?:Anonymous|Swap): +[1-9]", re.MULTILINE)
_NEXT_MAPPING = re.compile(rb"\n(?=[0-9a-f]+-)")


class IdleMemory:
    """Releases memory when this process has grown and is idle again. Call `check` about every CHECK_S."""

    def __init__(
        self, *, clock: Callable[[], float] = time.monotonic, cpu_clock: Callable[[], float] = time.process_time
    ) -> None:
        self._clock, self._cpu_clock = clock, cpu_clock
        self._checked_s, self._cpu_s = clock(), cpu_clock()
        self._released_s = -math.inf
        self._baseline_bytes = 0  # the lowest resident size since the last release, with what an idle process needs
        self._candidates: set[range] = set()  # the mappings that were unchanged at the previous check
        self._libc = ctypes.CDLL(None) if sys.platform == "linux" else None

    def check(self) -> None:
        """Release memory if the process has been idle since the last check, and has grown since the last release.

        A release takes a few milliseconds. Otherwise this costs next to nothing.
        """
        elapsed_s = self._clock() - self._checked_s
        if elapsed_s < LEAST_INTERVAL_S or not self._libc or not hasattr(self._libc, "malloc_trim"):
            return

        # This is the average number of cores in use since the last check.
        cores = (self._cpu_clock() - self._cpu_s) / elapsed_s
        if cores < IDLE_CORES:
            # A trickle of records maps the same pages again soon after each release. So for a while after one, such a
            # process must grow by much more before the next.
            receives_trickle = cores > TRICKLE_CORES and self._clock() - self._released_s < TRICKLE_S
            with contextlib.suppress(OSError):  # a sandbox may hide /proc
                self._release_if_grown(self._libc, TRICKLE_BYTES if receives_trickle else GROWTH_BYTES)
        self._checked_s, self._cpu_s = self._clock(), self._cpu_clock()

    def _release_if_grown(self, libc: ctypes.CDLL, growth_bytes: int) -> None:
        """Unmap the unmodified pages of libraries and trim the heap, if the process has grown by `growth_bytes`."""
        resident_bytes = _resident_bytes()
        self._baseline_bytes = min(self._baseline_bytes, resident_bytes)
        if resident_bytes < self._baseline_bytes + growth_bytes:
            return
        gc.collect(0)  # Otherwise a later request would pay for visiting the new objects.
        # A library that another thread is loading looks unchanged for a moment, and unmapping would then discard its
        # relocations. So a mapping must look the same at two checks.
        unchanged = _unchanged_libraries()
        if not unchanged <= self._candidates:
            self._candidates = unchanged
            return
        self._candidates = set()
        for mapping in unchanged:
            libc.madvise(ctypes.c_void_p(mapping.start), ctypes.c_size_t(len(mapping)), mmap.MADV_DONTNEED)
        libc.malloc_trim(ctypes.c_size_t(0))

        # Even an idle process maps some pages again, which must not count as growth.
        self._baseline_bytes = _resident_bytes() + REMAPPED_BYTES
        self._released_s = self._clock()


def _resident_bytes() -> int:
    return int(Path("/proc/self/statm").read_bytes().split()[1]) * mmap.PAGESIZE


def _unchanged_libraries() -> set[range]:
    """Return the address ranges of read-only library mappings without modified pages, which are safe to discard."""
    unchanged = set()
    for mapping in _NEXT_MAPPING.split(Path("/proc/self/smaps").read_bytes()):
        library = _READ_ONLY_LIBRARY.match(mapping)
        if library and not _CHANGED_PAGES.search(mapping):
            unchanged.add(range(int(library[1], 16), int(library[2], 16)))
    return unchanged
