"""A real `threefold serve` that is measured, and the settings of a run."""

import os
import re
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import psutil
import urllib3

from nodes.storage.maintenance.seal.sealer import TICK_S
from nodes.storage.maintenance.seal.unsealed_backlog import MANY, PAUSE_S
from scripts.client import Client
from scripts.launcher.background_processes import end
from tests.bench.measure.usage import Stopwatch
from tests.support.served import Foreground, free_serve_address

PUSH, POST = "/loki/api/v1/push", "/v1/messages"
THREEFOLD = (sys.executable, "-m", "scripts.cli")
SETTINGS = ("THREEFOLD_", "FACADE_", "OTEL_", "PYTHON")  # prefixes of variables that change a host
SENDERS = 4
REQUEST_S = 600  # timeout of a request
COMMAND_S = 7_200  # timeout of a command, which may work on a user's large file
SETTLED_CORES = 0.1  # A host that uses less has finished its background work.
# These limit the wait for that. Sealing is quicker, but merges and new members may keep a host busy for minutes.
SEALED_A_SECOND, SETTLE_S = 10_000, 15


class WrongResultError(Exception):
    """The product has failed or given a wrong answer, so its speed means nothing."""


def check(subject, expected, actual):
    if expected != actual:
        raise WrongResultError(f"{subject}: expected {expected!r:.500}, but got {actual!r:.500}")


@dataclass(frozen=True)
class Run:
    """The settings for one run of a part.

    Attributes:
        checkout: the folder of the code that is measured.
        folder: an empty folder for data.
        scale: the factor for all amounts and durations.
        lines: the length of the log that is searched, before scaling.
    """

    checkout: Path
    folder: Path
    scale: float
    lines: int

    def scaled(self, amount):
        return max(1, round(amount * self.scale))

    @property
    def rounds(self):
        """The number of repeats of which a median is taken."""
        return min(3, self.scaled(3))

    @property
    def environ(self):
        """The environment of a command, without the user's settings."""
        environ = {name: value for name, value in os.environ.items() if not name.startswith(SETTINGS)}
        return environ | {"XDG_STATE_HOME": str(self.folder)}

    def start(self, log, *arguments):
        """Start `threefold` with arguments."""
        return Foreground([*THREEFOLD, *arguments], log, cwd=self.checkout, env=self.environ)

    def output_of(self, *arguments):
        """Run `threefold` to its end, and return its output."""
        command = self.start(self.folder / "command.out", *arguments)
        try:
            exit_code = command.process.wait(COMMAND_S)
        finally:
            command.kill()
        check(f"the exit code after {command.log.read_text()!r}", 0, exit_code)
        return command.log.read_text()


class MeasuredHost:
    """A host with a folder and an address of its own. It is killed at the end of its `with` block."""

    def __init__(self, run, name="host", *, has_secrets=False):
        self._run = run
        self._folder = run.folder / name
        self._folder.mkdir()
        self._served = None
        self._pool = urllib3.PoolManager(retries=False, timeout=REQUEST_S, maxsize=SENDERS)
        self.address = free_serve_address()
        self.url = f"http://{self.address}"
        self._secrets = self._folder / "secrets" if has_secrets else None
        self._token = ""
        if self._secrets:  # The token is the only word on its line.
            self._token = re.search(r"(?m)^\S+$", run.output_of("keys", "init", self._secrets))[0]
        self.options = ["--url", self.url, f"--token={self._token}"]  # with which a command reaches it
        self.client = self.new_client()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.client.close()
        self._pool.clear()
        kill([self])

    def new_client(self):
        """A client that hides no failure by a retry."""
        return Client(self.url, token=self._token, retry_s=0.0, proxy_loopback=False)

    def launch(self, *options, engine="embedded", config=""):
        """Start the host without waiting for it. The default engine is that of a plain installation."""
        path = self._folder / "config.toml"
        path.write_text(f"# All other settings have their defaults.\n{config}")
        options += ("--host", self.address, "--engine", engine, "--config", path, "--data", self._folder / "data")
        if self._secrets:
            options += ("--secrets", self._secrets)
        self._served = self._run.start(self._folder / "log", "serve", *options)

    def wait_until_ready(self):
        self._served.wait_for("ready")

    def start(self, config=""):
        self.launch(config=config)
        self.wait_until_ready()

    def stop(self):
        self._pool.clear()
        check("the exit code of the host", 0, self._served.stop())

    def restart(self, config=""):
        self.stop()
        self.start(config)

    @property
    def processes(self):
        if self._served is None or self._served.process.poll() is not None:
            return []
        return [psutil.Process(self._served.process.pid), *self._served.descendants()]

    def request(self, method, path, **options):
        headers = {"Content-Type": "application/json"}
        if self._token:
            headers["Authorization"] = f"Bearer {self._token}"
        response = self._pool.request(method, self.url + path, headers=headers, **options)
        if response.status not in (200, 201, 204):
            raise WrongResultError(f"{method} {path}: {response.status} {response.data[:500].decode(errors='replace')}")
        return response

    def post_all(self, path, bodies):
        """Post bodies as fast as SENDERS connections can, and return the seconds that it took."""
        bodies, lock = iter(bodies), threading.Lock()

        def next_body():
            with lock:
                return next(bodies, None)

        def send(_number):
            for body in iter(next_body, None):
                self.request("POST", path, body=body)

        began_s = time.perf_counter()
        with ThreadPoolExecutor(SENDERS) as threads:
            list(threads.map(send, range(SENDERS)))
        return time.perf_counter() - began_s

    def stored(self, query=""):
        """The number of stored records that match a query."""
        return self.client.table(f"{query} | stats count()").messages

    def compact(self):
        """Seal and merge everything, as the host does by itself with older records."""
        config = self._folder / "data/serve.toml"
        self._run.output_of("cluster", "--config", config, "compact")

    def disk_bytes(self):
        """The size of the journal and the segments, without the write-ahead log, which `compact` empties."""
        files = [*self._folder.glob("data/journal-*.sqlite"), *self._folder.glob("data/journal-*.segments/**/*")]
        check("the host has segments", expected=True, actual=any(file.suffix == ".parquet" for file in files))
        return sum(file.stat().st_size for file in files if file.is_file())


def processes_of(hosts):
    return [process for host in hosts for process in host.processes]


def kill(hosts):
    """Send SIGKILL to all processes of the hosts at once."""
    end(processes_of(hosts), psutil.Process.kill)
    processes_of(hosts)  # This collects the exit codes.


def wait_until_sealed(hosts, lines):
    """Wait until hosts have sealed the lines that they just got, because that is a part of their cost."""
    if lines < MANY:  # So few would stay in the journal for long.
        return
    time.sleep(PAUSE_S + TICK_S)
    ends_s = time.monotonic() + min(1 + lines / SEALED_A_SECOND, SETTLE_S)
    while time.monotonic() < ends_s:
        with Stopwatch(processes_of(hosts)) as used:
            time.sleep(0.5)
        if used.cores < SETTLED_CORES * len(hosts):
            return
