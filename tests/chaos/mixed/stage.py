"""The cluster and the bucket of the mixed workload, and the faults that are in effect."""

import json
import math
import os
import re
import subprocess
import sys
import threading
import time
from contextlib import contextmanager
from pathlib import Path

from common.topics import DEFAULT
from scripts.launcher.background_processes import ROOT
from scripts.launcher.free_ports import write_config
from scripts.launcher.local_cluster import Cluster
from tests.support.clusters import up_until_killed
from tests.support.forking import templates
from tests.support.receiver import Receiver
from tests.support.s3 import s3_mock

NODES = (1, 2, 3)
LIMIT_BYTES = 2_000_000  # retention_gb
AUDIT, DEBUG, SCRATCH = "audit", "debug", "scratch"  # only one client writes to the last
DEBUG_BYTES, SCRATCH_BYTES = 400_000, 200_000  # retention_gb of these topics
LIMITS = {DEFAULT: LIMIT_BYTES, AUDIT: math.inf, DEBUG: DEBUG_BYTES, SCRATCH: SCRATCH_BYTES}
TOPICS = f"[topics.{AUDIT}]\nerasable = false\n" + "".join(
    f"[topics.{topic}]\nretention_gb = {LIMITS[topic] / 1e9}\n" for topic in (DEBUG, SCRATCH)
)
# Of `default`. NOISE is dropped only if it is masked first; else the checker reads a message that it has never sent.
FILTERS = """mask_fields = ["password"]\ndrop = ['"password=[masked]"']\n"""
NOISE = "probe password=hunter2 redis://:s3cret@cache"
# The same for a checkout that has built-in masks. The line is dropped only if both kinds of masks have applied.
BUILT_IN_FILTERS = """mask_secrets = true\nmask_fields = ["password"]\ndrop = ['"password=[masked]" -s3cret']\n"""
DESTINATION, DELIVERY_TIMEOUT_S = "ops", 60  # of alerts
LOCAL_BYTES = 300_000  # local_gb
SEGMENT_RECORDS = 500
LATENCY_S = (0.03, 0.1)  # of the bucket
# The workload saturates two cores, and floods its topics. So a batch may queue behind several others, each of which
# waits up to 4 s for retention. A request that makes no progress still gets a 503 after 10 s, which is a violation.
REQUEST_S = 60.0  # timeout of a request to the facade
REPORT_S = 10.0  # timeout for the report of a node, which shares its threads with the clients' reads
COMMAND_S = 240.0  # timeout of a command
RECOVERY_S = 8.0  # after an outage, until the nodes must have noticed that the bucket is back
CRASH = re.compile(r"a background task crashed|unexpected exception")  # in the log of a process


class Disturbance:
    """The periods in which one kind of fault excuses failed requests."""

    def __init__(self, aftermath_s=0.0):
        self._aftermath_s, self._until_s = aftermath_s, -math.inf

    @contextmanager
    def active(self):
        """The fault is in effect during the block, and for the aftermath."""
        self._until_s = math.inf
        try:
            yield
        finally:
            self._until_s = time.monotonic() + self._aftermath_s

    def since(self, began_s):
        """True if the fault was in effect at any time since a monotonic time."""
        return began_s < self._until_s


class Stage:
    """A cluster that runs the code of a checkout, with its bucket and the receiver of its alerts.

    Attributes:
        topics: those that all clients use.
        backup, full_backup: the folders of two backups.
        has_filters: the checkout knows FILTERS.
        overrides: NAME=VALUE for the environment of the processes that start.
        outage, failover: when the bucket is away, and when nodes are dead or not yet in sync again.
        uploader: the number of the node that last wrote to the bucket.
        written_s: when it did so, by the monotonic clock.
        objects: the names of all objects that were written to the bucket.
        may_erase: False while a fault needs a time without erasures.
        writable: an event that is cleared while a fault needs a moment without writes.
        on_request: is called with the number of a node and its request, just before the bucket answers.
    """

    def __init__(self, folder, bucket, receiver, checkout, min_in_sync, *, has_topics):
        self.receiver = receiver
        notify = f'[notify.{DESTINATION}]\nkind = "webhook"\nurl = "{receiver.url}"\ntimeout_s = {DELIVERY_TIMEOUT_S}\n'
        self.bucket, self._checkout, self.overrides = bucket, checkout, ()
        self.topics = (DEFAULT, AUDIT, DEBUG) if has_topics else (DEFAULT,)
        self.has_filters = (checkout / "facade/ingest/filters").is_dir()
        filters = BUILT_IN_FILTERS if (checkout / "facade/ingest/filters/secret_detection").is_dir() else FILTERS
        self.backup, self.full_backup = str(folder / "backup"), str(folder / "full-backup")
        own_python = checkout / ".venv/bin/python"
        self._python = str(own_python if own_python.exists() else Path(sys.executable))
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(("AWS_", "THREEFOLD_"))}
        self._environ = inherited | bucket.environ
        write_config(
            path := folder / "config.toml",
            more=f'[storage]\nengine = "embedded"\nretention_gb = {LIMIT_BYTES / 1e9}\n'
            f"segment_records = {SEGMENT_RECORDS}\nmin_in_sync = {min_in_sync}\n{filters * self.has_filters}"
            f'[archive]\nurl = "{bucket.url}"\nlocal_gb = {LOCAL_BYTES / 1e9}\ninterval_minutes = 0.2\n'
            + (TOPICS + notify)
            * has_topics,
        )
        self.cluster = Cluster(path, environ=self._environ, within=self._prefix)
        self.address = self.cluster.settings.facade.address
        self.outage, self.failover = Disturbance(RECOVERY_S), Disturbance()
        self.uploader, self.written_s = NODES[0], -math.inf
        self.objects = set()
        self.on_request, self.may_erase = lambda _node, _request: None, True
        self.writable = threading.Event()
        self.writable.set()
        bucket.hook = self._observe

    def command(self, *words, given=""):
        """Run `threefold WORDS` of the checkout; a timeout gives the exit code -1."""
        python_m = templates.python_m() if self._checkout == ROOT else [self._python, "-m"]
        command = [*python_m, "scripts.cli", "--config", str(self.cluster.path), *words]
        options = {"cwd": self._checkout, "env": self._environ, "capture_output": True, "text": True}
        try:
            return subprocess.run(command, input=given, timeout=COMMAND_S, check=False, **options)
        except subprocess.TimeoutExpired:
            return subprocess.CompletedProcess(command, -1, "", f"not done within {COMMAND_S:.0f} s")

    def node(self, number):
        """The ProcessSpec of a logging node."""
        return next(spec for spec in self.cluster.specs if spec.name == f"logging-{number}")

    def crashes(self):
        """A description of each crash that a process has logged."""
        for path in sorted((self.cluster.folder / "logs").glob("*.log")):
            with path.open(errors="replace") as log:
                for line in filter(CRASH.search, log):
                    cause = json.loads(line).get("exception", line) if line.startswith("{") else line
                    yield f"{path.stem}: {CRASH.search(line)[0]}: {str(cause).strip()[-200:]!r}"

    def _prefix(self, part):
        """Run a part in the checkout with its Python. Its access key tells the bucket who is asking."""
        swap_python = ("sh", "-c", 'shift && exec "$0" "$@"', self._python)
        return "env", f"--chdir={self._checkout}", f"AWS_ACCESS_KEY_ID={part.name}", *self.overrides, *swap_python

    def _observe(self, request):
        if sender := re.search(r"Credential=logging-(\d)", request.headers.get("Authorization", "")):
            if request.method == "PUT" and request.body:  # every node probes the bucket with an empty object
                self.uploader, self.written_s = int(sender[1]), time.monotonic()
                self.objects.add(request.key)
            self.on_request(int(sender[1]), request)


@contextmanager
def staged(folder, checkout, min_in_sync, *, has_topics):
    """A running Stage with its files in a folder. Its bucket has no latency yet."""
    with s3_mock() as bucket, Receiver() as receiver:
        stage = Stage(folder, bucket, receiver, checkout, min_in_sync, has_topics=has_topics)
        templates.enable()
        try:
            with up_until_killed(stage.cluster):
                yield stage
        finally:
            templates.end()
