"""Computes the *headroom* of a disk: the free space that Threefold leaves to other programs."""

import shutil
from pathlib import Path

# The headroom is a share of the disk, within two limits. The lower one covers a checkpoint, a seal and a merge. The
# upper one keeps a large disk in use while it has gigabytes free.
SHARE = 1 / 50
MIN_BYTES = 128_000_000
MAX_BYTES = 1_000_000_000
SMALL_DISK_SHARE = 1 / 5  # replaces MIN_BYTES if that is less


def headroom_bytes(disk_bytes: int) -> int:
    """Return the headroom of a disk of this size."""
    least_bytes = min(MIN_BYTES, SMALL_DISK_SHARE * disk_bytes)
    return int(min(max(SHARE * disk_bytes, least_bytes), MAX_BYTES))


def usable_bytes(folder: Path) -> int:
    """Return the free space of a folder's disk beyond the headroom. Raises OSError."""
    disk = shutil.disk_usage(folder)
    return max(disk.free - headroom_bytes(disk.total), 0)
