"""A real cluster for tests of old data, whose settings and version can change."""

import contextlib
import json
import os
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import psutil
import urllib3

from scripts.launcher import background_processes
from scripts.launcher.free_ports import write_config
from tests.support.clusters import quiet, wait_for_all_nodes
from tests.support.commands import threefold
from tests.support.forking import ForkedCluster
from tests.support.waiting import eventually

WAIT_S = 120.0  # for anything that takes seconds on an idle machine


class HistoryCluster(ForkedCluster):
    """A cluster on the embedded engine whose settings and version a test can change. Threads may share its requests.

    Args:
        folder: where its configuration and its data are.
        nodes: the number of logging nodes.
        settings: see `configure`.

    Attributes:
        checkouts: by the name of a part, or "cli", the folder of the version that it runs instead of this one.
        environ: the environment of processes that start from now on.
        token: what its requests send as a bearer token, if anything.
    """

    def __init__(self, folder, *, nodes, **settings):
        write_config(folder / "config.toml", nodes=nodes)
        self.checkouts, self.environ, self.numbers = {}, dict(os.environ), list(range(1, nodes + 1))
        super().__init__(folder / "config.toml", engine="embedded", environ=self.environ, within=self._prefix)
        self.token = ""
        self._addresses = self.path.read_text()
        self._pools = urllib3.PoolManager(maxsize=16, timeout=WAIT_S, retries=False)
        self.configure(**settings)

    def configure(self, *, archive=None, topics=None, **storage):
        """Replace the tables [storage], [archive] and [topics.NAME], for processes that start from now on."""
        lines, named = [], {f"topics.{name}": values for name, values in (topics or {}).items()}
        for table, values in {"storage": {"assemble_s": 3} | storage, "archive": archive or {}, **named}.items():
            lines += [f"[{table}]", *(f"{name} = {json.dumps(value)}" for name, value in values.items())]
        self.path.write_text(self._addresses + "\n".join(lines) + "\n")

    def launch(self):
        """Start the parts that do not run, and wait until all nodes are in sync."""
        self.up(quiet)
        wait_for_all_nodes(self)

    def restart(self, *names):
        """Stop some parts with SIGTERM, by default all logging nodes, and start them again. That empties caches."""
        for name in names or [f"logging-{number}" for number in self.numbers]:
            background_processes.end([self._process_named(name)], psutil.Process.terminate)
        self.launch()

    def restore(self, source):
        """Kill all processes, wipe all disks, restore a backup or a bucket, and start again."""
        self.end()
        self.wipe(self.numbers)
        self.operate("restore", source)
        self.launch()

    def command(self, name, *arguments):
        """Run a command of `threefold` until it ends; in this process, unless it is that of an earlier version."""
        if "cli" not in self.checkouts:
            return threefold(name, "--config", self.path, *arguments, **self.environ)
        return subprocess.run(
            [sys.executable, "-m", "scripts.cli", name, "--config", self.path, *arguments],
            cwd=self.checkouts["cli"],
            env=self.environ,
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=False,
        )

    def operate(self, *arguments):
        """Run a command of `threefold` that must succeed, and return its output."""
        ended = self.command(*arguments)
        assert 0 == ended.returncode, ended.stderr
        return ended.stdout

    def request(self, method, path, document=None, **query):
        """The status and the JSON document of one request to the facade."""
        url = f"http://{self.settings.facade.address}{path}"
        headers = {"Authorization": f"Bearer {self.token}"} if self.token else {}
        response = self._pools.request(method, url, json=document, fields=query or None, headers=headers)
        return response.status, json.loads(response.data or "{}")

    def get(self, path, **query):
        """The document of a GET, or None after a 404. A 503 promises nothing, so it is retried."""
        ends_s = time.monotonic() + WAIT_S
        while (reply := self.request("GET", path, **query))[0] == 503 and time.monotonic() < ends_s:
            time.sleep(0.2)
        assert reply[0] in (200, 404), reply
        return reply[1] if reply[0] == 200 else None

    def pages(self, path, **query):
        """The documents of a paged read."""
        yield (page := self.get(path, **query))
        while page["next"] is not None:
            yield (page := self.get(path, **query, after=page["next"]))

    def messages(self, **query):
        """All messages that match the parameters of /v1/messages."""
        return [message for page in self.pages("/v1/messages", limit=1_000, **query) for message in page["messages"]]

    def count(self, **query):
        """The number of messages that match the parameters of /v1/counts."""
        pages = self.pages("/v1/counts", step="all", **query)
        return sum(step["messages"] for page in pages for step in page["counts"])

    def warnings(self):
        """The warnings of the status, as one text."""
        return "\n".join(self.get("/v1/cluster")["warnings"])

    def metric(self, name, number=1):
        """The value of a metric of a logging node, added up over its labels."""
        text = self._pools.request("GET", f"http://{self.settings.metrics.logging_service[number - 1]}/metrics").data
        values = [line.split()[-1] for line in text.decode().splitlines() if line.startswith((f"{name} ", f"{name}{{"))]
        assert values, f"there is no metric {name}"
        return sum(map(float, values))

    def crashes(self):
        """The log lines of all processes that report an unexpected exception."""
        lines = (line for log in self.folder.glob("logs/*.log") for line in log.read_text(errors="replace").split("\n"))
        return [line for line in lines if "crashed" in line or "unexpected exception" in line]

    def close(self):
        self._pools.clear()
        super().close()

    def _prefix(self, part):
        if part.name in self.checkouts:
            return "env", f"--chdir={self.checkouts[part.name]}"
        return ()

    def _process_named(self, name):
        return self.process(next(spec for spec in self.specs if spec.name == name))


@contextlib.contextmanager
def history_cluster(folder, *, nodes=3, checkout=None, **settings):
    """A running HistoryCluster, which is killed at the end of the block. `checkout` is an earlier version for it."""
    cluster = HistoryCluster(folder, nodes=nodes, **settings)
    if checkout:
        cluster.checkouts = dict.fromkeys(["cli", *(spec.name for spec in cluster.specs)], checkout)
    try:
        cluster.launch()
        yield cluster
    finally:
        cluster.end()
        cluster.close()


@contextlib.contextmanager
def repeating(*actions, pause_s=0.05):
    """Call each action again and again in a thread of its own during the block; their errors are raised after it."""
    stop = threading.Event()

    def repeat(action):
        action()
        while not stop.wait(pause_s):
            action()

    with ThreadPoolExecutor(len(actions)) as threads:
        futures = [threads.submit(repeat, action) for action in actions]
        try:
            yield
        finally:
            stop.set()
    for future in futures:
        future.result()


def wait_until(probe):
    """Like `eventually`, for a probe that costs the cluster some work."""
    return eventually(probe, timeout_s=WAIT_S, pause=lambda: time.sleep(0.2))
