"""Clusters and commands whose processes are forks. Imports are most of the CPU time of a start.

The resident memory of a fork grows as it touches its libraries. The forks of a cluster report no exit status.
"""

import contextlib
import json
import os
import shlex
import socket
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from common.errors import FatalError
from scripts.launcher import background_processes
from scripts.launcher.local_cluster import UP_S, Cluster
from tests.support.waiting import eventually

# Each kind of process has its own template, so that it has no modules of the others.
MODULES = {
    "registry": ("registry.host_list_gossip", "registry.service_directory", "common.rpc.server", "uvloop"),
    "messages": ("nodes.run.messages_node", "nodes.alerts.destinations", "uvloop"),
    "logging": (
        "nodes.run.logging_node",
        "uvloop",
        "nodes.storage.maintenance.seal.sqlite_to_segment_steps",
        "nodes.query.scan.loop",
    ),
    "facade": ("facade.worker_processes", "facade.component_wiring"),
}
ALL_MODULES = [module for modules in MODULES.values() for module in modules]
# A fork may differ from its template in the variables that start like this. No import reads them.
FREE_VARIABLES = ("THREEFOLD_", "AWS_", "PYTEST_", "PYTHON", "FACADE_URL", "XDG_STATE_HOME", "no_proxy", "NO_PROXY")
NO_ARROW_THREAD = {"JE_ARROW_MALLOC_CONF": "background_thread:false"}  # or importing pyarrow starts one


class Templates:
    """Processes of `template.py` and `program_template.py`, started on first use. Their forks die with them."""

    def __init__(self):
        self._running, self._environ, self._lock = {}, None, threading.Lock()
        self._sockets = {}  # by interpreter, the folder in which its `program_template.py` listens

    def enable(self):
        """From now on, fork the processes that have the present environment and are not measured for coverage."""
        if sys.platform == "linux":
            self._environ = _without(os.environ, (*FREE_VARIABLES, "COVERAGE_"))

    def can_fork(self, environ):
        return self._environ == _without(environ, FREE_VARIABLES)

    def fork(self, spec, environ, log):
        """Start a process, and return when it has its command line."""
        with self._lock:
            for kind in MODULES.keys() - self._running.keys():
                self._running[kind] = subprocess.Popen(
                    background_processes.command_line(["tests.support.template", *MODULES[kind]]),
                    cwd=background_processes.ROOT,
                    env=self._environ | NO_ARROW_THREAD,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    text=True,
                )
            template = self._running[spec.name.partition("-")[0]]
            print(json.dumps([spec.arguments, dict(environ), str(log)]), file=template.stdin, flush=True)
            assert template.stdout.readline(), f"the template of {spec.name} has ended"

    def python_m(self, python=sys.executable):
        """The start of a command line that acts like `python -m`, for the programs of the product.

        They are those of this checkout, unless `python` is that of an environment with the wheel. The fork gets no
        other user, limits, control group or preloaded library than this process has. The product is already imported,
        so neither another checkout in PYTHONPATH nor a variable that an import reads has an effect on it.
        """
        if not self.can_fork(os.environ):
            return [str(python), "-m"]
        with self._lock:
            if python not in self._sockets:
                self._start_program_template(python)
        return [sys.executable, "-IS", str(Path(__file__).with_name("stand_in.py")), self._address_of(python)]

    def python_m_in(self, checkout):
        """Like `python_m`, for a program that starts in the folder of this or an earlier release."""
        return self.python_m() if checkout == background_processes.ROOT else [sys.executable, "-m"]

    def fork_of(self, pid):
        """The id of the process that does the work of a process: its fork if it is a stand-in, or else its own."""
        for folder in self._sockets.values():
            with contextlib.suppress(FileNotFoundError):
                return int(Path(folder.name, str(pid)).readlink().name)
        return pid

    def end(self):
        while self._running:
            with self._running.popitem()[1] as template:
                template.stdin.close()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    template.wait(background_processes.END_S)
                template.kill()
        while self._sockets:
            self._sockets.popitem()[1].cleanup()

    def _start_program_template(self, python):
        self._sockets[python] = tempfile.TemporaryDirectory(prefix="template-")
        code = {"PYTHONPATH": str(background_processes.ROOT)} if python == sys.executable else {}
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(self._address_of(python))
            listener.listen()
            self._running[python] = subprocess.Popen(
                [python, "-P", Path(__file__).with_name("program_template.py"), str(listener.fileno()), *ALL_MODULES],
                env=self._environ | NO_ARROW_THREAD | code,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                pass_fds=[listener.fileno()],
            )
        assert self._running[python].stdout.readline(), f"the template of {python} has ended"

    def _address_of(self, python):
        return f"{self._sockets[python].name}/socket"


templates = Templates()


def write_forking_programs(folder, python=sys.executable):
    """Write `threefold` and `python` into a folder for the PATH of shell scripts. They run modules as forks."""
    python_m = shlex.join(templates.python_m(python))
    scripts = {
        "threefold": f'exec {python_m} scripts.cli "$@"',
        "python": f'[ "$1" = -m ] || exec {shlex.quote(str(python))} "$@"\nshift\nexec {python_m} "$@"',
    }
    for name, script in scripts.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o755)


class ForkedCluster(Cluster):
    """`up` and `start` fork the processes, unless a command prefix or a variable needs a new interpreter."""

    def __init__(self, path, *, environ=os.environ, within=lambda _spec: (), **options):
        super().__init__(path, environ=environ, within=within, **options)
        self._variables, self._prefix_of = environ, within

    def up(self, progress):
        missing = [spec for spec in self.specs if not self.process(spec)]
        if self._can_fork(missing):
            self._fork(missing, self.all_are_ready)
        else:
            super().up(progress)

    def start(self, numbers, progress):
        by_name = {spec.name: spec for spec in self.specs}
        nodes = [by_name[f"logging-{number}"] for number in numbers]
        if self._can_fork(nodes):
            self._fork(nodes, lambda: all(map(self.is_ready, numbers)))
        else:
            super().start(numbers, progress)

    def _can_fork(self, specs):
        return specs and not any(map(self._prefix_of, specs)) and templates.can_fork(self._variables)

    def _fork(self, missing, are_ready):
        for spec in missing:
            if reason := background_processes.why_taken(spec.address):
                raise FatalError(f"{spec.name} cannot start: {reason}")
        for folder in (self.folder, self.folder / "logs"):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for spec in missing:
            templates.fork(spec, self._variables, self.folder / f"logs/{spec.name}.log")

        def is_ready():
            for spec in missing:
                if not self.process(spec):
                    raise FatalError(f"{spec.name} ended: {self.last_line(spec.name)}")
            return are_ready()

        eventually(is_ready, timeout_s=UP_S, explain=self.status)


def _without(environ, prefixes):
    return {name: value for name, value in environ.items() if not name.startswith(prefixes)}
