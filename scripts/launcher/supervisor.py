"""Runs processes in the foreground, and restarts those that end. They write their logs to our standard error."""

import contextlib
import os
import select
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import structlog

from common.errors import FatalError
from common.flow_control.backoff import Backoff
from scripts.launcher.background_processes import END_S
from scripts.launcher.forking_processes import Fork, Forks

log = structlog.get_logger()

BACKOFF = Backoff(0.25, 30.0)  # before a restart
STEADY_S = 60.0  # After a process has run for this long, its backoff starts over.


@dataclass(slots=True)
class _Child:
    """A supervised program. `since_s` is when its process started or, while it has none, when the next one is due."""

    arguments: Sequence[str]
    process: Fork | subprocess.Popen[bytes] | None = None
    since_s: float = float("-inf")
    failures: int = 0  # since it last ran for STEADY_S


class SignalPause:
    """A sleep of the main thread that ends when a signal with a handler arrives. `time.sleep` would go on."""

    def __init__(self) -> None:
        self._reader, self._writer = os.pipe()
        os.set_blocking(self._writer, False)
        signal.set_wakeup_fd(self._writer, warn_on_full_buffer=False)

    def wait(self, timeout_s: float) -> None:
        """Returns at once if a signal has arrived since the last call."""
        if select.select([self._reader], [], [], timeout_s)[0]:
            os.read(self._reader, select.PIPE_BUF)

    def close(self) -> None:
        signal.set_wakeup_fd(-1)
        os.close(self._reader)
        os.close(self._writer)


class Supervisor:
    """Keeps some programs running. On Linux their processes die with this one.

    Args:
        programs: the command line after `python -m` by name, in the order of starting.
    """

    def __init__(self, programs: Mapping[str, Sequence[str]], environ: Mapping[str, str], forks: Forks) -> None:
        self._children = {name: _Child(arguments) for name, arguments in programs.items()}
        self._environ = dict(environ)
        self._forks = forks

    @property
    def all_run(self) -> bool:
        return all(child.process for child in self._children.values())

    def check(self, *, is_starting: bool = False) -> None:
        """Start the programs that are due, and schedule a restart of those that have ended; call this regularly.

        Raises:
            FatalError: a program has reported an error while `is_starting`. A restart would only repeat it.
        """
        now_s = time.monotonic()
        for name, child in self._children.items():
            # While a program has no process, `since_s` is the time at which to start it.
            if child.process is None:
                if now_s >= child.since_s:
                    self._start(name, child)
                continue
            status = child.process.poll()
            if status is None:  # It still runs.
                continue
            # A negative status means that a signal has killed it, which is worth a restart even now.
            if is_starting and status > 0:
                raise FatalError(f"{name} could not start; its error is above")
            reason = f"exit status {status}" if status >= 0 else f"signal {-status}"
            self._schedule(name, child, reason)
        if os.getpid() == 1:
            self._reap_orphans()

    def stop(self) -> None:
        """Stop all programs with SIGTERM, one after the other, the last one first."""
        for name in reversed(self._children):
            self.pause(name)

    def pause(self, name: str) -> None:
        """Stop a program with SIGTERM until `resume`."""
        child = self._children[name]

        # Without a process, `since_s` is when the next start is due, so infinity prevents a restart.
        process, child.process, child.since_s = child.process, None, float("inf")
        if process:
            process.terminate()
            try:
                process.wait(END_S)
            except subprocess.TimeoutExpired:
                log.warning("a process did not stop in time, and is killed", process=name, seconds=END_S)
                process.kill()
                process.wait()

    def resume(self, name: str) -> None:
        """Let the next `check` start a paused program."""
        self._children[name].since_s = float("-inf")

    def _reap_orphans(self) -> None:
        """Process 1 of a container inherits every orphan, which stays a zombie until its exit status is read."""
        supervised = {child.process.pid for child in self._children.values() if child.process}
        with contextlib.suppress(ChildProcessError):
            # WNOWAIT only peeks at an ended child, so that the exit status of a supervised one is not consumed.
            while (ended := os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)) is not None:
                if ended.si_pid in supervised:  # the next `check` needs its status
                    return
                os.waitpid(ended.si_pid, 0)

    def _start(self, name: str, child: _Child) -> None:
        child.since_s = time.monotonic()
        try:
            child.process = self._forks.start(child.arguments, self._environ)
        except OSError as error:
            self._schedule(name, child, f"cannot start it: {error.strerror}")

    def _schedule(self, name: str, child: _Child, reason: str) -> None:
        """Schedule the restart of a program that has ended or failed to start, with exponential backoff."""
        now_s = time.monotonic()
        if now_s - child.since_s > STEADY_S:
            child.failures = 0
        child.failures += 1
        pause_s = BACKOFF.pause_s(child.failures)
        log.warning("a process ended and will be restarted", process=name, reason=reason, pause_s=pause_s)
        child.process, child.since_s = None, now_s + pause_s
