"""Starts the processes of a host as forks of the launcher, so that they share the memory of its imports.

A new interpreter would take 25 MB for the same modules in each process. A fork is safe only while the launcher has one
thread, no socket and no lock. So the forks are made first, and each waits until it is told which program it runs.
Without a waiting fork, as for a restart, a program gets a new interpreter.
"""

import ctypes
import gc
import importlib
import multiprocessing
import os
import runpy
import signal
import struct
import subprocess
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from multiprocessing.connection import Connection
from pathlib import Path

import psutil

from common.runtime.process_setup import die_with_parent
from scripts.launcher import background_processes

# The launcher imports these only so that its forks share them. Each of the last two is used by one small program:
# importing it after the fork would copy more shared pages than the module takes.
SHARED_MODULES = (
    "uvloop",
    "common.rpc.server",
    "common.client.discovery",
    "common.client.log_client",
    "registry.host_list_gossip",
    "nodes.run.messages_node",
)
_PR_SET_NAME, _PR_SET_MM, _PR_SET_MM_MAP = 15, 35, 14  # <sys/prctl.h>


class Fork:
    """A waiting child process. Once it runs a program, it is used like a `subprocess.Popen`; raises OSError."""

    def __init__(self, bind_to_parent: Callable[[], None]) -> None:
        reader, self._writer = multiprocessing.Pipe(duplex=False)
        context = multiprocessing.get_context("fork")
        # Without `daemon`, a launcher that fails before it has stopped its forks would wait for them at its exit.
        self._process = context.Process(target=_run_when_told, args=(reader, bind_to_parent), daemon=True)
        with reader:
            self._process.start()
        self.pid = self._process.pid

    def run(self, arguments: Sequence[str], environ: Mapping[str, str]) -> None:
        """Let it run `python -m arguments`; raises OSError if it has ended."""
        with self._writer:
            self._writer.send((tuple(arguments), dict(environ)))

    def poll(self) -> int | None:
        return self._process.exitcode

    def terminate(self) -> None:
        self._process.terminate()

    def kill(self) -> None:
        self._writer.close()
        self._process.kill()

    def wait(self, timeout_s: float = background_processes.END_S) -> None:
        """Wait until the process has ended, or raise subprocess.TimeoutExpired.

        This polls, because `join` would also wait for the workers of a facade, which inherit its pipe.
        """
        if not background_processes.wait_until(lambda: self.poll() is not None, timeout_s):
            raise subprocess.TimeoutExpired(self._process.name, timeout_s)


class Forks:
    """Up to `count` waiting forks; none on other systems than Linux, or if this process is not fit to be copied."""

    def __init__(self, count: int) -> None:
        self._waiting: list[Fork] = []
        bind_to_parent = die_with_parent()
        if bind_to_parent is None or not _is_fit_to_fork():
            return
        for module in SHARED_MODULES:
            importlib.import_module(module)
        gc.freeze()  # a collection writes to each object, which would copy its page
        try:
            for _ in range(count):
                self._waiting.append(Fork(bind_to_parent))
        except OSError:
            return  # `start` reports it, if a new interpreter cannot start either

    def start(self, arguments: Sequence[str], environ: Mapping[str, str]) -> Fork | subprocess.Popen[bytes]:
        """Run `python -m arguments` in a process that dies with this one; raises OSError."""
        if not self._waiting:
            return background_processes.spawn(arguments, environ, preexec_fn=die_with_parent())
        fork = self._waiting.pop(0)
        fork.run(arguments, environ)
        return fork

    def close(self) -> None:
        """End the forks that still wait."""
        for fork in self._waiting:
            fork.kill()
        while self._waiting:
            self._waiting.pop().wait()


def _is_fit_to_fork() -> bool:
    """False if this process has threads, as for traces, or PYTHON… variables have changed how it runs code."""
    return psutil.Process().num_threads() == 1 and not sys.flags.optimize and not sys.warnoptions


def _run_when_told(reader: Connection, bind_to_parent: Callable[[], None]) -> None:
    """Run in a fork: wait until the parent sends a module and an environment, and then run that module as a program.

    The process first gets the same session, directory, stdin and command line that `background_processes.spawn` would
    give it.
    """
    # A session of its own keeps Ctrl-C from reaching this process directly. It is bound to die with the launcher.
    os.setsid()
    bind_to_parent()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    with reader:
        arguments, environ = reader.recv()
    os.chdir(background_processes.ROOT)
    with Path(os.devnull).open("rb") as nothing:
        os.dup2(nothing.fileno(), 0)

    # A fork still shows the launcher's command line in `ps`. If the kernel refuses to change that, start a new
    # interpreter after all, at the cost of the shared memory.
    command = background_processes.command_line(arguments)
    if not _show_in_proc(command, environ):
        os.execve(command[0], command, environ)  # noqa: S606 (a list, made here)
    os.environ.clear()
    os.environ.update(environ)
    sys.argv = list(arguments)
    runpy.run_module(arguments[0], run_name="__main__", alter_sys=True)


def _show_in_proc(command: Sequence[str], environ: Mapping[str, str]) -> bool:
    """Replace this process's name, command line and environment in /proc; False if the kernel refuses.

    People and commands find a process by its command line, and the launcher's environment may have the admin token.
    PR_SET_MM_MAP needs no privilege, but sets all bounds of the address space at once, so the others are repeated.
    """
    # Copy the new command line and environment into C memory. Each result is a pair of a start and an end address.
    libc = ctypes.CDLL(None)
    libc.sbrk.restype = libc.malloc.restype = ctypes.c_size_t
    arguments = _c_strings(libc, command)
    environment = _c_strings(libc, (f"{name}={value}" for name, value in environ.items()))

    # Read the present bounds. The second field is the name in parentheses, which may contain spaces, so skip it.
    after_name = Path("/proc/self/stat").read_bytes().rpartition(b")")[2]
    stat = dict(enumerate(after_name.split(), 3))  # by the numbers in proc_pid_stat(5)
    code = (int(stat[26]), int(stat[27]))  # startcode, endcode
    data = (int(stat[45]), int(stat[46]))  # start_data, end_data
    heap = (int(stat[47]), libc.sbrk(ctypes.c_ssize_t(0)))  # start_brk, and the current end of the heap
    stack = int(stat[28])  # startstack
    no_auxv = (0, 0)  # The address and size of a new auxiliary vector; with 0 it is not changed.
    same_executable = -1
    # This is the `struct prctl_mm_map` of <linux/prctl.h>.
    bounds = struct.pack("@12QIi", *code, *data, *heap, stack, *arguments, *environment, *no_auxv, same_executable)
    if libc.prctl(_PR_SET_MM, ctypes.c_ulong(_PR_SET_MM_MAP), bounds, ctypes.c_ulong(len(bounds)), ctypes.c_ulong(0)):
        return False
    libc.prctl(_PR_SET_NAME, os.fsencode(Path(command[0]).name))
    return True


def _c_strings(libc: ctypes.CDLL, texts: Iterable[str]) -> tuple[int, int]:
    """Copy texts into memory, each with a final NUL, and return its first and its end address."""
    joined = b"".join(os.fsencode(text) + b"\0" for text in texts)
    address = libc.malloc(ctypes.c_size_t(len(joined)))  # never freed, because the kernel reads it from now on
    ctypes.memmove(address, joined, len(joined))
    return address, address + len(joined)
