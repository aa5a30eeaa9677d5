"""What processes use: CPU time, memory and writes to the disk. This needs Linux."""

import re
import threading
import time
from contextlib import suppress
from pathlib import Path

SAMPLE_S = 0.1  # between two samples of the memory, for each process, because reading one takes 2 ms


class Stopwatch:
    """Measures processes during a `with` block. It raises an error at the end if one of them has died.

    Attributes:
        seconds, cpu_s: the length of the block, and the CPU time of all processes in it.
    """

    def __init__(self, processes):
        self._processes = processes

    def __enter__(self):
        self._cpu_before_s = cpu_s(self._processes)
        self._began_s = time.perf_counter()
        return self

    def __exit__(self, *_):
        self.seconds = time.perf_counter() - self._began_s
        self.cpu_s = cpu_s(self._processes) - self._cpu_before_s

    @property
    def cores(self):
        return self.cpu_s / self.seconds


class Meter(Stopwatch):
    """A stopwatch that also has `written_bytes`, and the highest sample of the memory in `peak_mb`."""

    def __enter__(self):
        self.peak_mb = memory_mb(self._processes)
        self._written_before = self._written()
        self._has_ended = threading.Event()
        self._sampler = threading.Thread(target=self._sample, daemon=True)
        self._sampler.start()
        return super().__enter__()

    def __exit__(self, *_):
        self._has_ended.set()
        self._sampler.join()
        self.written_bytes = self._written() - self._written_before
        super().__exit__()

    def _written(self):
        return sum(process.io_counters().write_bytes for process in self._processes)

    def _sample(self):
        while not self._has_ended.wait(SAMPLE_S * len(self._processes)):
            self.peak_mb = max(self.peak_mb, memory_mb(self._processes))


def cpu_s(processes):
    """The CPU time so far, by the clocks of clock_getcpuclockid(3). psutil counts in steps of 10 ms."""
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)


def memory_mb(processes):
    """The resident memory without pages of files, which the kernel can drop. A page of forked processes counts once."""
    kib = 0
    for process in processes:
        with suppress(ProcessLookupError, FileNotFoundError):  # It has just ended.
            rollup = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
            kib += int(re.search(r"Pss_Anon:\s*(\d+)", rollup)[1])
    return kib * 1_024 / 1e6
