"""Warns of a data folder on a network file system, where SQLite's write-ahead log does not work reliably."""

from pathlib import Path

import psutil
import structlog

log = structlog.get_logger()

NETWORK_TYPES = ("nfs", "nfs4", "cifs", "smb3", "smbfs", "ceph", "fuse.ceph-fuse", "fuse.glusterfs", "fuse.sshfs")


def warn_if_on_network(folder: Path) -> None:
    """Log a warning if a folder is on NFS or the like. Its path must be resolved, but need not exist."""
    try:
        # Of several mounts at one path, such as autofs and then NFS, the last one is in effect.
        types = {Path(mount.mountpoint): mount.fstype for mount in psutil.disk_partitions(all=True)}
    except OSError:  # A sandbox may hide the mounts.
        return
    file_system = next((types[path] for path in (folder, *folder.parents) if path in types), "")
    if file_system in NETWORK_TYPES:
        log.warning(
            "the data folder is on NFS or another network file system, which SQLite's WAL does not support: "
            "the journal can be corrupted",
            data=str(folder),
            file_system=file_system,
            advice="stop this host, move the folder to a local disk or a block volume, and name it in --data",
        )
