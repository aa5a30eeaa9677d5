"""The faults of the mixed workload, and the checks of single nodes that follow them. Each fault heals itself."""

import json
import shutil
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from common import ids
from common.errors import PeerError
from common.protocol.admin import Inspect, Report
from common.query.records.original_number_spellings import as_sent
from common.rpc.client import ask
from common.topics import shown_name
from nodes.storage.db.locking_and_opening import segments_of
from nodes.storage.db.raw_sqlite_file_parser import SECTOR_BYTES
from scripts.launcher import background_processes
from tests.chaos import convergence
from tests.chaos.checker import Query
from tests.chaos.mixed.stage import LIMIT_BYTES, NODES, REPORT_S
from tests.support.clusters import quiet

OUTAGE_S = (5.0, 12.0)
DEAD_S = (0.5, 3.0)  # until a killed node is started again
UPLOAD_S, EXPIRY_S = 10.0, 65.0  # wait for an upload; for retention, which runs once a minute
PUBLISH_S = 2.0  # until the bucket has the last erasure
HOLD_S = 2.0  # for which the bucket may delay a request; less than a node waits for it
DRAIN_S, COMMIT_S = 0.2, 1.0  # wait for the posts in flight; for the next commit of a node
RECENT_MS = 30_000  # the part of the log that is read from a node after its restart
LIMIT_S = 30.0  # within which a node that is in sync must know the limit in force
DAMAGED_BYTES = 16  # of a segment
ARCHIVER_S = 60.0  # within which the archiver must write to a working bucket


class Faults:
    """Injects faults into a stage, one at a time.

    Args:
        stage, ledger: the cluster, and the judge of its answers.
        chance: a random.Random.
        ends_s: the monotonic time after which no fault waits for its moment.
    """

    def __init__(self, stage, ledger, chance, ends_s):
        self._stage, self._ledger, self._chance, self._ends_s = stage, ledger, chance, ends_s

    def outage(self):
        """The bucket closes every connection for some seconds."""
        with self._bucket_away():
            time.sleep(self._chance.uniform(*OUTAGE_S))

    def kill(self):
        """Kill one node."""
        with self._restarting(victims := [self._chance.choice(NODES)]):
            self._stage.cluster.kill(victims)

    def kill2(self):
        """Kill two nodes at once."""
        with self._restarting(victims := self._chance.sample(NODES, 2)):
            self._stage.cluster.kill(victims)

    def damage_database(self):
        """Kill one node, delete its SQLite file or overwrite most of it, and repair it while the others serve."""
        with self._restarting(victims := [self._chance.choice(NODES)]):
            self._stage.cluster.kill(victims)
            journal = self._stage.cluster.journal(victims[0])
            if self._chance.random() < 0.25:
                journal.unlink()
            else:  # A single page might be unused, or have a newer version in the write-ahead log.
                _overwrite(journal, self._chance.choice([0, SECTOR_BYTES]), journal.stat().st_size)
            self._repair(victims[0])

    def damage_segment(self):
        """Kill one node, delete one of its segments or overwrite some bytes, and repair it while the others serve."""
        with self._restarting(victims := [self._chance.choice(NODES)]):
            self._stage.cluster.kill(victims)
            if files := sorted(segments_of(self._stage.cluster.journal(victims[0])).rglob("*.parquet")):
                file = self._chance.choice(files)
                if self._chance.random() < 0.25:
                    file.unlink()
                else:
                    start = self._chance.randrange(file.stat().st_size - DAMAGED_BYTES)
                    _overwrite(file, start, start + DAMAGED_BYTES)
            self._repair(victims[0])

    def rewind_database(self):
        """Put an older SQLite file back at one node, and start it without a repair. Its peers send what it lacks."""
        cluster, victims = self._stage.cluster, [self._chance.choice(NODES)]
        files = [Path(f"{cluster.journal(victims[0])}{suffix}") for suffix in ("", "-wal")]
        with self._restarting(victims):
            cluster.kill(victims)
            earlier = {file: file.read_bytes() if file.exists() else b"" for file in files}
        time.sleep(self._chance.uniform(*DEAD_S))
        with self._restarting(victims):
            cluster.kill(victims)
            for file, content in earlier.items():
                file.write_bytes(content)

    def mistype(self):
        """Run one node for some seconds with a hundredth of `retention_gb`. The limit of the others stays in force."""
        stage, victims = self._stage, [self._chance.choice(NODES)]
        for overrides in ([f"THREEFOLD_STORAGE__RETENTION_GB={LIMIT_BYTES / 1e11:f}"], []):
            with self._restarting(victims):
                stage.cluster.kill(victims)
                stage.overrides = overrides
            if not background_processes.wait_until(lambda: self._limit_at(victims[0]) == LIMIT_BYTES, LIMIT_S):
                self._ledger.violate("mislimited", f"node {victims[0]} applies {self._limit_at(victims[0])} bytes")
            time.sleep(self._chance.uniform(*DEAD_S))

    def kill_in_outage(self):
        """Kill one node while the bucket is away."""
        with self._restarting(victims := [self._chance.choice(NODES)]), self._bucket_away():
            time.sleep(self._chance.uniform(*DEAD_S))
            self._stage.cluster.kill(victims)
            time.sleep(self._chance.uniform(*DEAD_S))

    def kill_uploader(self):
        """Kill the uploader during an upload: the bucket gets its object or manifest, but it may not learn that."""
        victim = self._stage.uploader
        self._ambush(victim, lambda request: request.method == "PUT", UPLOAD_S)

    def kill_expiring(self):
        """Kill the uploader while it notes in its journal that expired objects have left the bucket.

        A kill at a random time would hardly ever fall between two of these transactions. While nobody erases, the sign
        for them is a manifest without a new object, which the uploader then reads back.
        """
        stage, manifests = self._stage, 0  # in a row

        def has_read_back(request):
            nonlocal manifests
            is_manifest = "/manifest/" in request.key
            if request.method == "PUT":
                manifests = manifests + 1 if is_manifest else 0
                return False
            return manifests > 1 and is_manifest and request.key not in stage.bucket.objects

        stage.may_erase = False
        time.sleep(PUBLISH_S)
        self._ambush(stage.uploader, has_read_back, EXPIRY_S)

    def await_archiver(self):
        """Wait for the next write to the bucket; False if the archiver has stopped. Clients must be writing."""
        began_s = time.monotonic()
        if background_processes.wait_until(lambda: self._stage.written_s > began_s, ARCHIVER_S):
            return True
        self._ledger.violate("stalled", f"nothing was written to the working bucket for {ARCHIVER_S:.0f} s")
        return False

    def read_replica(self, number, from_ms=0):
        """Read the log from one node alone, and judge each page; returns the ids."""
        stage, after, message_ids = self._stage, ids.last_id(from_ms - 1) if from_ms else "", set()
        while after is not None:
            began_s = time.monotonic()
            page = convergence.page_of(stage.cluster.transport, stage.node(number).address, after)
            messages = [
                {
                    "id": one.id,
                    "msg": one.msg,
                    "fields": json.loads(as_sent(one.fields or "{}")),
                    "topic": shown_name(one.topic),
                }
                for one in page.entries
            ]
            self._ledger.page(Query(), messages, began_s, after=after, following=page.next, replica=f"node {number}")
            message_ids.update(entry.id for entry in page.entries)
            after = page.next
        return message_ids

    def _repair(self, number):
        """Run `threefold repair`. It must succeed without a loss, or leave a segment to the node's next start."""
        ended = self._stage.command("repair", "--node", str(number), "--yes")
        if ended.returncode == 0 and "lost:" not in ended.stdout:
            self._ledger.note("repairs", "repaired" in ended.stdout)
        elif "fetches them from its peers" in ended.stderr:
            self._ledger.note("repairs left to peers")
        else:
            self._ledger.violate("unrepaired", f"node {number}: {ended.stdout[-1_000:]}{ended.stderr[-500:]}")

    def _limit_at(self, number):
        """The size limit of `default` that a node reports as the one in force; None if it does not answer."""
        with suppress(PeerError):
            node = self._stage.node(number).address
            return ask(self._stage.cluster.transport, node, Inspect(), Report, timeout_s=LIMIT_S).retention_bytes
        return None

    def _ambush(self, victim, is_trigger, timeout_s):
        """Wait until a request of a node to the bucket is a trigger, and kill the node at the commit that follows."""
        stage, triggered, armed = self._stage, threading.Event(), threading.Event()
        process = stage.cluster.process(stage.node(victim))

        def hold(node, request):
            if node == victim and not triggered.is_set() and is_trigger(request):
                triggered.set()
                armed.wait(HOLD_S)

        stage.on_request = hold
        if triggered.wait(min(timeout_s, max(self._ends_s - time.monotonic(), 0))):
            self._ledger.note("aimed kills")
        with self._restarting([victim]):
            stage.writable.clear()  # else the next commit would be that of a post
            try:
                time.sleep(DRAIN_S)
                with _killed_at_next_flush(process) as is_traced:
                    armed.set()
                    background_processes.wait_until(
                        lambda: background_processes.gone(process), COMMIT_S if is_traced else 0
                    )
                background_processes.end([process], psutil.Process.kill)
            finally:
                stage.on_request, stage.may_erase = lambda _node, _request: None, True
                stage.writable.set()

    @contextmanager
    def _bucket_away(self):
        with self._stage.outage.active():
            self._stage.bucket.is_down = True
            try:
                yield
            finally:
                self._stage.bucket.is_down = False

    @contextmanager
    def _restarting(self, victims):
        """The block kills some nodes. They are started again, and must then have what they missed."""
        from_ms = ids.now_ms() - RECENT_MS
        with self._stage.failover.active():
            yield
            time.sleep(self._chance.uniform(*DEAD_S))
            self._stage.cluster.start(victims, quiet)
            convergence.converge(self._stage.cluster, REPORT_S)
        for number in victims:
            self.read_replica(number, from_ms)


def _overwrite(path, start, end):
    with path.open("r+b") as file:
        file.seek(start)
        file.write(b"\xa5" * (end - start))


@contextmanager
def _killed_at_next_flush(process):
    """During the block, a flush kills the process: its commit is written, but nothing follows it.

    Yields False if strace is missing or may not trace the process.
    """
    if not shutil.which("strace"):
        yield False
        return
    command = ["strace", "-f", "-p", str(process.pid), "-o", "/dev/null", "-e", "trace=fsync,fdatasync"]
    command += ["-e", "inject=fsync,fdatasync:signal=KILL"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            yield "attached" in tracer.stderr.readline()
        finally:
            tracer.kill()
