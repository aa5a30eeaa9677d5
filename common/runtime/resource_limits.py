"""Finds out how much memory and how many processors this process may use, taking a container's limits into account."""

import math
import os
import re
from collections.abc import Iterator
from pathlib import Path

_GROUPS = Path("/proc/self/cgroup")
_MOUNT = Path("/sys/fs/cgroup")
_MEMINFO = Path("/proc/meminfo")


def physical_bytes(meminfo: Path = _MEMINFO) -> int:
    """The memory of the machine. LXC shows its limit only in /proc/meminfo, which `sysconf` does not read."""
    if total := re.search(r"(?m)^MemTotal: +([1-9]\d*) kB", _read_or_empty(meminfo)):
        return int(total[1]) * 1_024
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def container_bytes(groups: Path = _GROUPS, mount: Path = _MOUNT) -> float:
    """Return the lowest memory limit of this process's cgroups in bytes, or infinity if there is none."""
    limits = [math.inf]
    for folder in _cgroup_folders("memory", groups, mount):
        for name in ("memory.max", "memory.high", "memory.limit_in_bytes"):  # the last one is of cgroup v1
            limits += _read_numbers(folder / name)
        # In cgroup v1, this includes the groups that a container cannot see, such as that of its ECS task.
        if inherited := re.search(r"(?m)^hierarchical_memory_limit (\d+)", _read_or_empty(folder / "memory.stat")):
            limits.append(int(inherited[1]))
    return min(limits)


def processors(groups: Path = _GROUPS, mount: Path = _MOUNT) -> int:
    """Return the number of processors that this process can use, within its CPU affinity and its cgroups' quotas.

    More threads than that would only use up a quota sooner, and then all of them would wait.
    """
    has_affinity = hasattr(os, "sched_getaffinity")
    counts = [len(os.sched_getaffinity(0)) if has_affinity else os.cpu_count() or 1]
    for folder in _cgroup_folders("cpu", groups, mount):
        quota_v1 = _read_numbers(folder / "cpu.cfs_quota_us") + _read_numbers(folder / "cpu.cfs_period_us")
        match _read_numbers(folder / "cpu.max") or quota_v1:
            # Without a limit, the quota is "max" or -1, which is not read as a number, so this does not match.
            case [quota_us, period_us]:
                counts.append(math.ceil(quota_us / period_us))
    return min(counts)


def _cgroup_folders(controller: str, groups: Path, mount: Path) -> Iterator[Path]:
    """Yield the cgroup folders of this process and of its ancestor groups, for a controller such as "memory".

    Some may not exist, because a container can have its own group mounted as the root.

    `groups` is the file that lists the groups of this process, normally /proc/self/cgroup. `mount` is the folder at
    which the hierarchy is mounted.
    """
    for line in _read_or_empty(groups).splitlines():
        # A line is "4:cpu,cpuacct:/docker/abc" in cgroup v1, or "0::/docker/abc" in v2.
        _, controllers, path = line.split(":", 2)
        is_v1 = controllers != ""  # Only v1 has a separate hierarchy for each controller.
        if is_v1 and controller not in controllers.split(","):
            continue
        root = mount / controller if is_v1 else mount
        group = Path(path.lstrip("/"))
        for folder in (group, *group.parents):
            yield root / folder


def _read_numbers(path: Path) -> list[int]:
    """Return the numbers in a cgroup file, skipping "max" and "-1", which both mean that there is no limit."""
    return [int(word) for word in _read_or_empty(path).split() if word.isdigit()]


def _read_or_empty(path: Path) -> str:
    try:
        return path.read_text()
    except OSError:  # not Linux, or no such group
        return ""
