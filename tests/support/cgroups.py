"""A control group that limits the processor time and the memory of some processes, as a container does. Needs root."""

import contextlib
import os
import secrets
from pathlib import Path

from tests.support.waiting import eventually

ROOT = Path("/sys/fs/cgroup")
PERIOD_US = 100_000  # the default of Docker and Kubernetes


class ControlGroup:
    """New groups below those of this process, which exist while the `with` block runs."""

    def __init__(self, *, cores, memory_mb):
        self._is_v1 = (ROOT / "memory").is_dir()
        self._quota_us = int(cores * PERIOD_US)
        self._memory_bytes = memory_mb * 2**20
        name = f"threefold-{secrets.token_hex(4)}"
        self._cpu = _own_group("cpu" if self._is_v1 else "") / name
        self._memory = _own_group("memory" if self._is_v1 else "") / name

    def __enter__(self):
        for folder in {self._cpu, self._memory}:
            folder.mkdir()
        limit_file = "memory.limit_in_bytes" if self._is_v1 else "memory.max"
        (self._memory / limit_file).write_text(str(self._memory_bytes))
        # The quota alone should decide how fast the processes are, whatever else the machine does.
        weight_file = "cpu.shares" if self._is_v1 else "cpu.weight"
        (self._cpu / weight_file).write_text("10000")
        return self

    def __exit__(self, *_):
        for folder in {self._cpu, self._memory}:
            eventually(lambda folder=folder: not (folder / "cgroup.procs").read_text())
            folder.rmdir()

    def enter(self):
        """Move the calling process into the group; pass this as `preexec_fn`."""
        for folder in {self._cpu, self._memory}:
            (folder / "cgroup.procs").write_text(str(os.getpid()))

    def limit_cores(self):
        """Begin to limit the processor time. Until then, processes start at full speed."""
        if self._is_v1:
            (self._cpu / "cpu.cfs_quota_us").write_text(str(self._quota_us))
        else:
            (self._cpu / "cpu.max").write_text(f"{self._quota_us} {PERIOD_US}")

    @property
    def kills(self):
        """The number of processes that the kernel has killed for lack of memory."""
        return _counters(self._memory / ("memory.oom_control" if self._is_v1 else "memory.events"))["oom_kill"]

    @property
    def anonymous_bytes(self):
        """The memory in use that the kernel cannot take back, unlike cached files."""
        return _counters(self._memory / "memory.stat")["total_rss" if self._is_v1 else "anon"]


def is_available():
    """True if this process may create such groups."""
    with contextlib.suppress(OSError, LookupError), ControlGroup(cores=1, memory_mb=64):
        return True
    return False


def _own_group(controller):
    """The folder of this process's group for a controller of cgroup v1, or for "" of v2."""
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        if controller in controllers.split(","):
            return ROOT / controller / path.lstrip("/")
    raise LookupError(controller)


def _counters(path):
    return {name: int(value) for name, value in map(str.split, path.read_text().splitlines())}
