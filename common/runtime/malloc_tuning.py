"""Keeps glibc's allocator from holding freed memory on a small host; see mallopt(3).

By default it has an arena for each thread, and reuses large blocks. That is faster, but under a dashboard a node then
holds more than twice the memory that it uses.
"""

import ctypes
import platform

from common.runtime.memory_budget import MIB, MemoryShares

ROOMY_BYTES = 1_024 * MIB  # a node with so much working memory can afford the defaults
MAPPED_BYTES = 262_144  # a block from this size on is returned to the system when it is freed

_M_MMAP_THRESHOLD, _M_ARENA_MAX = -3, -8


def fit_into(shares: MemoryShares) -> None:
    """Configure the allocator of this process. Call it before the first thread starts."""
    if sum(shares) >= ROOMY_BYTES or platform.libc_ver()[0] != "glibc":
        return
    libc = ctypes.CDLL(None)
    libc.mallopt(_M_ARENA_MAX, 1)
    libc.mallopt(_M_MMAP_THRESHOLD, MAPPED_BYTES)
