"""Starts the processes of a cluster in the background, finds them again by their command lines, and stops them."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil

from common.errors import FatalError
from scripts.launcher import free_ports

ROOT = Path(__file__).parents[2]  # the checkout, or the folder in which pip installed the packages
PROGRAMS = ("registry", "nodes", "facade")  # what follows `python -m` in the command line of a process of a cluster
END_S = 25.0  # wait after a signal: a node drains for at most 5 s, and its member leaves within 15 s
FREED_S = 1.0  # wait for the ports of a process that was just killed: its threads end one after the other
POLL_S = 0.03  # between two checks of a process
LONGEST_POLL_S = 0.3  # the pauses of a long wait grow to this, so that checks do not slow a busy machine further


def command_line(arguments: Sequence[str]) -> list[str]:
    """The whole command line of `python -m arguments`."""
    flags = ["-E"]  # No PYTHON… variable changes it.
    if os.geteuid() == 0 and Path(__file__).stat().st_uid != 0:
        flags.append("-B")  # The installation's owner could not remove root's bytecode.
    return [sys.executable, *flags, "-m", *arguments]


def spawn(
    arguments: Sequence[str], environ: Mapping[str, str], within: Sequence[str] = (), **options: Any
) -> subprocess.Popen[bytes]:
    """Start `python -m arguments` after the command prefix `within`, with `options` of Popen; raises OSError."""
    return subprocess.Popen(
        [*within, *command_line(arguments)],
        cwd=ROOT,
        env=dict(environ),
        stdin=subprocess.DEVNULL,
        start_new_session=True,  # Ctrl-C signals only the launcher, which stops the processes in order
        **options,
    )


def start(arguments: Sequence[str], log: Path, *, environ: Mapping[str, str], within: Sequence[str] = ()) -> int:
    """`spawn` a process that outlives this one, and return its id. Its output is appended to the private file `log`.

    Raises:
        FatalError: it cannot be started, or the log cannot be written.
    """
    try:
        log.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        log.parent.mkdir(mode=0o700, exist_ok=True)
        with open(log, "ab", opener=lambda path, flags: os.open(path, flags, 0o600)) as output:
            child = spawn(arguments, environ, within, stdout=output, stderr=output)
    except OSError as error:
        raise FatalError(f"cannot start {arguments[0]} with its log in {log}: {error.strerror}") from error
    _children[child.pid] = child
    return child.pid


_children: dict[int, subprocess.Popen[bytes]] = {}  # started here; they have to be reaped


def running() -> Iterator[tuple[tuple[str, ...], psutil.Process]]:
    """Yield each running process of any Threefold cluster on this machine, as (arguments, process).

    The arguments are those after `python -m`, with `--name=value` split in two.
    """
    for process in psutil.process_iter():
        with contextlib.suppress(psutil.Error):
            command = process.cmdline()
            arguments = command[command.index("-m") + 1 :] if "-m" in command else []
            if not arguments or arguments[0] not in PROGRAMS or gone(process):
                continue
            # A process with the same command line as its parent is not a program of its own.
            parent = process.parent()
            if parent is not None and parent.cmdline() == command:
                continue  # It is a worker that a facade has forked.
            words: list[str] = []
            for argument in arguments:
                words += argument.split("=", 1) if argument.startswith("--") else [argument]
            yield tuple(words), process


def why_taken(address: str) -> str:
    """Say which process uses host:port; returns "" if the address becomes free within FREED_S."""
    return "" if wait_until(lambda: free_ports.is_free(address), FREED_S) else f"{address} {owner(address)}"


def owner(address: str) -> str:
    """Describe who listens at host:port, such as "belongs to the cluster in /srv/logs, process 4711"."""
    port = int(address.rpartition(":")[2])
    with contextlib.suppress(psutil.Error, OSError):
        for connection in psutil.net_connections("tcp"):
            # `laddr` is (host, port), or an empty tuple. The pid is None if this user may not see the process.
            if connection.pid and connection.status == psutil.CONN_LISTEN and connection.laddr[1:2] == (port,):
                return _describe_listener(psutil.Process(connection.pid))
    return "is taken by another process"


def _describe_listener(process: psutil.Process) -> str:
    """Name the cluster to which a listening process belongs, or else its program.

    The text continues a sentence about an address, as in "is taken by nginx, process 812".
    """
    for ancestor in (process, *process.parents()):  # Hazelcast's Java process is a child of a logging node.
        arguments = ancestor.cmdline()
        # Our own processes run as `python -m MODULE --config FILE`.
        if "--config" in arguments and "-m" in arguments:
            config_file = Path(arguments[arguments.index("--config") + 1])
            return f"belongs to the cluster in {config_file.parent}, process {process.pid}"
    return f"is taken by {process.name()}, process {process.pid}"


def exit_status(pid: int) -> int | None:
    """The exit status of a process that was started here and has ended (negative: the signal that ended it)."""
    return _children[pid].poll() if pid in _children else None


def tree(process: psutil.Process) -> list[psutil.Process]:
    """A process and all its descendants; only the process if it has ended meanwhile."""
    try:
        return [process, *process.children(recursive=True)]
    except psutil.NoSuchProcess:
        return [process]


def end(processes: Sequence[psutil.Process], how: Callable[[psutil.Process], None]) -> None:
    """Signal all processes with `how`, then wait until they are gone, at most END_S.

    Raises:
        FatalError: one belongs to another account.
    """
    for process in processes:
        try:
            how(process)
        except psutil.NoSuchProcess:
            pass
        except psutil.AccessDenied as error:
            raise FatalError(
                f"process {process.pid} belongs to {process.username()}: stop it as that account"
            ) from error
    wait_until(lambda: all(map(gone, processes)), END_S)

    # Reap the processes that were started here, so that they do not stay zombies.
    for child in _children.values():
        child.poll()


def wait_until(condition: Callable[[], bool], timeout_s: float) -> bool:
    """Check a condition until it holds, for at most `timeout_s`; True if it held."""
    began_s = time.monotonic()
    while not condition():
        if (waited_s := time.monotonic() - began_s) > timeout_s:
            return False

        # Poll quickly at first, and less often the longer it takes.
        time.sleep(min(POLL_S + waited_s / 20, LONGEST_POLL_S))
    return True


def gone(process: psutil.Process) -> bool:
    """True if a process has ended; a zombie counts as ended only if no other thread of it is left.

    While other threads end, the first one is a zombie already, but it cannot be reaped and its ports are still taken.
    """
    try:
        return not process.is_running() or (process.status() == psutil.STATUS_ZOMBIE and process.num_threads() == 1)
    except psutil.NoSuchProcess:
        return True
