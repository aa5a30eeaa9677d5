"""The faults of the mixed workload, and the checks of single nodes that follow them. Each fault heals itself."""

import json
import threading
import time
from contextlib import contextmanager

from common import ids
from scripts.launcher import processes
from tests.chaos import convergence
from tests.chaos.mixed.ledger import Query
from tests.chaos.mixed.stage import NODES
from tests.support.clusters import quiet

OUTAGE_S = (5.0, 12.0)
DEAD_S = (0.5, 3.0)  # until a killed node is started again
AMBUSH_S = 10.0  # wait for the request that triggers a kill
AMBUSH_DELAY_S = 0.015  # longest time from that request to the kill: a few transactions
RECENT_MS = 30_000  # the part of the log that is read from a node after its restart
ARCHIVER_S = 60.0  # within which the archiver must write to a working bucket


class Faults:
    """Injects faults into a stage, one at a time.

    Args:
        stage, ledger: the cluster, and the judge of its answers.
        chance: a random.Random.
    """

    def __init__(self, stage, ledger, chance):
        self._stage, self._ledger, self._chance = stage, ledger, chance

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

    def kill_in_outage(self):
        """Kill one node while the bucket is away."""
        with self._restarting(victims := [self._chance.choice(NODES)]), self._bucket_away():
            time.sleep(self._chance.uniform(*DEAD_S))
            self._stage.cluster.kill(victims)
            time.sleep(self._chance.uniform(*DEAD_S))

    def kill_uploader(self):
        """Kill the uploader just after an upload, or just after it has found no further manifest.

        At these moments it changes its journal to match the bucket, which a kill at a random time would rarely hit.
        """
        stage, victim, delay_s = self._stage, self._stage.uploader, self._chance.uniform(0, AMBUSH_DELAY_S)
        method = self._chance.choice(["PUT", "GET", "GET", "GET"])
        process, has_written, due = stage.cluster.process(stage.node(victim)), threading.Event(), threading.Event()

        def watch(node, request):
            if node == victim and request.method == "PUT":
                has_written.set()
            is_absent = request.key not in stage.bucket.objects
            if node == victim and has_written.is_set() and request.method == method and is_absent:
                due.set()

        stage.on_request = watch
        due.wait(AMBUSH_S)
        with self._restarting([victim]):
            time.sleep(delay_s)
            process.kill()
            stage.on_request = lambda _node, _request: None
            processes.wait_until(lambda: processes.gone(process), processes.END_S)

    def await_archiver(self):
        """Wait for the next write to the bucket; False if the archiver has stopped. Clients must be writing."""
        began_s = time.monotonic()
        if processes.wait_until(lambda: self._stage.written_s > began_s, ARCHIVER_S):
            return True
        self._ledger.violate("stalled", f"nothing was written to the working bucket for {ARCHIVER_S:.0f} s")
        return False

    def read_replica(self, number, from_ms=0):
        """Read the log from one node alone, and judge each page; returns the ids."""
        stage, after, message_ids = self._stage, ids.last_id(from_ms - 1) if from_ms else "", set()
        while after is not None:
            began_s = time.monotonic()
            page = convergence.page_of(stage.cluster.transport, stage.node(number).address, after)
            messages = [{"id": e.id, "msg": e.msg, "fields": json.loads(e.fields or "{}")} for e in page.entries]
            self._ledger.page(Query(), messages, began_s, after=after, following=page.next, replica=f"node {number}")
            message_ids.update(entry.id for entry in page.entries)
            after = page.next
        return message_ids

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
            convergence.converge(self._stage.cluster)
        for number in victims:
            self.read_replica(number, from_ms)
