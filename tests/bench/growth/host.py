"""A real `threefold serve` of one checkout and one size, and what a piece of work costs on it."""

import os
import re
import select
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from string import Template
from typing import NamedTuple

from tests.bench.measure.host import COMMAND_S, THREEFOLD, MeasuredHost, WrongResultError
from tests.bench.measure.usage import cpu_s, memory_mb

# Masks and detection are on by default, but earlier releases must be told.
CONFIG = '[storage]\nmask_secrets = true\ndetect_formats = true\n[notify.ops]\nkind = "webhook"\nurl = "{}"\n'
POLL_S = 0.02  # between two looks at the memory of a command
# The clock of another process is exact only while that process does not run, so the server gets time to fall asleep.
ASLEEP_S = 0.001
# On a busy machine, that clock may still show no time for a short request. Ratios divide by it, so it has a minimum.
LEAST_CPU_S = 1e-6


class Cost(NamedTuple):
    """The CPU time of the server and of the command, the wall-clock time, and the command's peak memory."""

    server_s: float
    command_s: float
    wall_s: float
    command_mb: float

    @property
    def cpu_s(self):
        return max(self.server_s + self.command_s, LEAST_CPU_S)


class TimedHost(MeasuredHost):
    """A host that measures the steps that are taken on it.

    Attributes:
        inputs: the lines and files that it gets.
        facts: the values that steps name as `$name`. Steps add some, such as the id of a new mark.
    """

    def __init__(self, run, inputs, webhook_url):
        super().__init__(run, has_secrets=True)
        self.inputs = inputs
        self.facts = inputs.facts | {"folder": self._folder, "data": self._folder / "data", "token": self._token}
        self.facts["turn"] = 0
        self._config = CONFIG.format(webhook_url)
        self._watched = []
        self._command_s = self._command_mb = 0.0

    def fill(self, text):
        return Template(text).safe_substitute(self.facts)

    def serve(self):
        self.start(self._config)
        self._watched = self.processes

    def stop(self):
        self._watched = []
        super().stop()

    def cost_of(self, steps):
        """Take steps. `$turn` is new each time, for names that must not repeat."""
        self.facts["turn"] += 1
        self._command_s = self._command_mb = 0.0
        before_s, began_s = cpu_s(self._watched), time.perf_counter()
        for step in steps:
            step(self)
        wall_s = time.perf_counter() - began_s
        time.sleep(ASLEEP_S)
        return Cost(cpu_s(self._watched) - before_s, self._command_s, wall_s, self._command_mb)

    def reset_peak(self):
        self._watched = self.processes
        for process in self._watched:
            Path(f"/proc/{process.pid}/clear_refs").write_text("5")

    def peak_mb(self):
        """The server's memory now, and what each of its processes has had beyond that since `reset_peak`."""
        released_mb = sum(_mb(process.pid, "VmHWM") - _mb(process.pid, "VmRSS") for process in self._watched)
        return memory_mb(self._watched) + released_mb

    def send(self, method, url, body, headers):
        """Return the response, whatever its status."""
        headers = {"Content-Type": "application/json", "Authorization": f"Bearer {self._token}"} | headers
        return self._pool.request(method, self.url + url, body=body, headers=headers)

    def execute(self, arguments, stdin):
        """Run `threefold` to its end, and return its exit code, the file with its stdout, and its stderr."""
        environ = self._run.environ | {"FACADE_URL": self.url, "FACADE_TOKEN": self._token}
        output, errors = self._folder / "stdout", self._folder / "stderr"
        with Path(stdin).open("rb") as source, output.open("wb") as stdout, errors.open("wb") as stderr:
            streams = {"stdin": source, "stdout": stdout, "stderr": stderr}
            process = subprocess.Popen([*THREEFOLD, *arguments], cwd=self._run.checkout, env=environ, **streams)
        ended, deadline_s = os.pidfd_open(process.pid), time.monotonic() + COMMAND_S
        try:
            # The peak that wait4 reports would include the memory of this process, from which the command is forked.
            while not select.select([ended], [], [], POLL_S)[0]:
                self._command_mb = max(self._command_mb, _mb(process.pid, "VmHWM"))
                if time.monotonic() > deadline_s:
                    raise WrongResultError(f"{arguments} has not ended after {COMMAND_S} s")
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        finally:
            os.close(ended)
            process.kill()
        self._command_s += usage.ru_utime + usage.ru_stime
        return process.returncode, output, errors.read_text(errors="replace")


def _mb(pid, name):
    with suppress(ProcessLookupError, FileNotFoundError):
        if match := re.search(rf"{name}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text()):
            return int(match[1]) * 1_024 / 1e6
    return 0.0  # It has just ended.
