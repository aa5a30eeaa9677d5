"""Clusters whose processes are forks, as under `threefold serve`. Imports are most of the CPU time of a start.

A fork reports no exit status, and its resident memory grows as it touches its libraries.
"""

import contextlib
import json
import os
import subprocess
import sys
import threading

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
# A fork may differ from its template in the variables that start like this. No import reads them.
FREE_VARIABLES = ("THREEFOLD_", "AWS_", "PYTEST_", "PYTHON", "FACADE_URL", "XDG_STATE_HOME", "no_proxy", "NO_PROXY")
NO_ARROW_THREAD = {"JE_ARROW_MALLOC_CONF": "background_thread:false"}  # or importing pyarrow starts one


class Templates:
    """Processes of `template.py`, started on first use. Their forks die with them."""

    def __init__(self):
        self._running, self._environ, self._lock = {}, None, threading.Lock()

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

    def end(self):
        while self._running:
            with self._running.popitem()[1] as template:
                template.stdin.close()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    template.wait(background_processes.END_S)
                template.kill()


templates = Templates()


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
