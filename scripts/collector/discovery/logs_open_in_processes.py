"""Finds the logs that running processes have open, wherever they are.

Only `setup` does this. To see the descriptors of other users' processes, the collector would need CAP_SYS_PTRACE, with
which it could also read their memory.
"""

import os
import re
import stat
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ...machine.files_programs_systemd import Machine

SAMPLE_BYTES = 4_096  # at each end of a file
STDERR = "2"

_OUR_COMMAND = re.compile(
    r"(?:[^\0]*python[\d.]*\0(?:-\w+\0)*)?(?:[^\0]*/)?threefold\0"  # the program, perhaps behind its interpreter
    r"|(?:[^\0]*\0){1,4}-m\0(?:threefold|scripts\.(?:cli|client|container|launcher|serve))[.\0]"
)
_SYSTEM_FOLDERS = ("/dev/", "/proc/", "/sys/")
_LOG_PATH = re.compile(r"(?i)/logs?/|(?:[/._-]|main|panic|error|access)logs?(?:[._-][^/]*)?$|\.(?:out|err)$")
# Redis's append-only file is text, and so are some write-ahead logs.
_DATA_PATH = re.compile(r"(?i)[/._-](?:wal|xlog|binlog|redo|aof)(?:[/._-]|$)|\.(?:pid|lock|index|sql)$")
_TABLE_PATH = re.compile(r"(?i)\.[ct]sv$")
_CONTROL_BYTE = re.compile(rb"[\x00-\x06\x0e-\x1a\x1c-\x1f]")
# A time of day, or a Unix timestamp in JSON or logfmt, as pino and zap write it
_TIME = re.compile(rb'\d\d:\d\d:\d\d|\b(?:time|timestamp|timeMillis|ts)(?:": ?"?|=)1\d{9}')


class _OpenDescriptor(NamedTuple):
    """A file descriptor of some process: its number, such as "2" for stderr, and its flags, such as O_APPEND."""

    number: str
    flags: int


def find_open_logs(machine: Machine) -> list[str]:
    """Return the paths of the text logs that programs other than Threefold have open for writing.

    Without root, only the current user's processes can be inspected.
    """
    pids = [path.removeprefix("/proc/") for path in machine.glob("/proc/[0-9]*")]
    our_pids = _our_processes(machine, pids)
    our_files = set()
    descriptors_by_path = defaultdict[str, list[_OpenDescriptor]](list)
    for pid in pids:
        for path, descriptor in _written_files(machine, pid):
            descriptors_by_path[path].append(descriptor)
            if pid in our_pids:
                our_files.add(path)
    other_files = descriptors_by_path.keys() - our_files
    return sorted(path for path in other_files if _is_log(machine, path, descriptors_by_path[path]))


def _our_processes(machine: Machine, pids: list[str]) -> set[str]:
    """Select the ids of the processes that run a Threefold command, and of their descendants, such as the nodes."""
    children = defaultdict[str, list[str]](list)
    to_visit = []
    for pid in pids:
        parent_line = re.search(r"(?m)^PPid:\s*(?P<pid>\d+)", machine.read(f"/proc/{pid}/status"))
        if parent_line:
            children[parent_line["pid"]].append(pid)
        if _OUR_COMMAND.match(machine.read(f"/proc/{pid}/cmdline")):
            to_visit.append(pid)

    # Walk down from Threefold's own commands to all their descendants.
    ours = set()
    while to_visit:
        pid = to_visit.pop()
        ours.add(pid)
        to_visit += children.pop(pid, [])
    return ours


def _written_files(machine: Machine, pid: str) -> Iterator[tuple[str, _OpenDescriptor]]:
    """Yield the path and the descriptor of each regular file that the process with this id has open for writing."""
    # Each open descriptor is a link such as /proc/42/fd/3 -> /srv/app.log. `root` is where `machine` has its "/".
    root = machine.path("/")
    for link in machine.glob(f"/proc/{pid}/fd/*"):
        with suppress(OSError, ValueError):  # It may have been closed meanwhile, or be a socket or a pipe.
            target = machine.path(link).readlink()
            path = f"/{target.relative_to(root)}"
            if path.startswith(_SYSTEM_FOLDERS) or not path.isprintable():
                continue
            number = Path(link).name
            flags = _open_flags(machine, pid, number)
            is_only_read = (flags & os.O_ACCMODE) == os.O_RDONLY
            if is_only_read:
                continue
            # Require that the path still leads to the open file. It does not if the file has been deleted, or if the
            # process runs in a container.
            status = machine.path(link).stat()
            if stat.S_ISREG(status.st_mode) and os.path.samestat(status, target.stat()):
                yield path, _OpenDescriptor(number, flags)


def _open_flags(machine: Machine, pid: str, descriptor: str) -> int:
    """Return the flags with which a process has opened a descriptor. The kernel shows them as "flags: 0102001".

    If they cannot be read, the result is O_RDONLY, so that the caller skips the descriptor.
    """
    flags_line = re.search(r"(?m)^flags:\s*([0-7]+)", machine.read(f"/proc/{pid}/fdinfo/{descriptor}"))
    return int(flags_line[1], base=8) if flags_line else os.O_RDONLY


def _is_log(machine: Machine, path: str, descriptors: list[_OpenDescriptor]) -> bool:
    """Guess whether a file that processes write to, through `descriptors`, is a text log.

    It must contain text, and show one of three signs: it is named like a log, it is the stderr of a process, or lines
    with timestamps are appended to it.
    """
    if _DATA_PATH.search(path):
        return False

    try:
        with machine.path(path).open("rb") as file:
            first_bytes = file.read(SAMPLE_BYTES)
            size = file.seek(0, os.SEEK_END)
            file.seek(max(0, size - SAMPLE_BYTES))
            last_bytes = file.read(SAMPLE_BYTES)
    except OSError:
        return False
    # A database's log may be mostly text between short binary headers, so a single control byte rules it out.
    # `copytruncate` can leave NUL bytes at the start of a real log.
    has_line_break = b"\n" in first_bytes + last_bytes
    is_binary = any(_CONTROL_BYTE.search(sample.lstrip(b"\0")) for sample in (first_bytes, last_bytes))
    if is_binary or not has_line_break:
        return False

    # It is text. Now look for a sign that it is a log.
    if _LOG_PATH.search(path) or any(descriptor.number == STDERR for descriptor in descriptors):
        return True
    if _TABLE_PATH.search(path):  # The rows of an export have times too.
        return False

    # A database opens its files for reading and writing, while a log is opened only to write or to append.
    is_appended = any(descriptor.flags & (os.O_APPEND | os.O_WRONLY) for descriptor in descriptors)
    return is_appended and bool(_TIME.search(last_bytes))
