"""A cluster in memory, whose parts report what a test has set."""

import msgspec

from common import config
from common.client.log_client import RetryPolicy
from common.cluster.process_cluster_id import profile_of
from common.errors import InvalidMessageError
from common.protocol.admin import ArchiveReport, Inspect, LeaseInfo, Leases, Report
from common.protocol.requests_and_replies import Lookup, State
from facade.alerts.cluster_status_section import AlertStatusPart
from facade.client.client import Client
from facade.greenlet_scheduler import Scheduler
from facade.status.status_collection import StatusCollector
from tests.support.memory_transport import MemoryTransport

NODES = ("127.0.0.1:5002", "127.0.0.1:5003", "127.0.0.1:5004")
REGISTRY, OTHER_REGISTRY, MESSAGES, FACADE = "127.0.0.1:5005", "127.0.0.1:5105", "127.0.0.1:5001", "127.0.0.1:5000"
TERM = 12
POLICY = RetryPolicy(1.0, 10.0)


class MemoryCluster:
    """Processes in memory that answer with the reports of a test.

    Attributes:
        reports: the report of each process.
        healths: what the nodes tell about their disks, and how far their clocks are ahead; nodes without are of an
            earlier version.
        leases: the leases that both registries report.
        now_s: the time, which only a test moves.
        round_trip_s: how long it takes to ask for the health of a node.
    """

    def __init__(self):
        self.leases = [LeaseInfo("logging-service", address, True, True, True, 0.1) for address in NODES]
        self.leases.append(LeaseInfo("messages-service", MESSAGES, True, True, True, 0.1))
        self.reports = {address: replica_report() for address in NODES}
        self.reports |= {one: Report(service="x", state=State.READY) for one in (REGISTRY, OTHER_REGISTRY, MESSAGES)}
        self.healths = {}
        self.now_s, self.round_trip_s = 1_000.0, 0.0
        self.transport = MemoryTransport(
            {address: self._process(address) for address in self.reports}, sleep=lambda _: None
        )
        self.client = Client(Scheduler(), self.transport, [REGISTRY, OTHER_REGISTRY], POLICY)
        clocks = {"clock": lambda: self.now_s, "now_ms": lambda: int(1_000 * self.now_s)}
        self.alert_part = AlertStatusPart(self.client, **clocks)
        self.collector = StatusCollector(self.client, parts=[self.alert_part], own=FACADE, **clocks)

    def _process(self, address):
        async def answer(request):
            if isinstance(request, Inspect):
                return self.reports[address]
            if not isinstance(request, Lookup):
                return Leases(leases=tuple(self.leases), members=("m:1", "m:2", "m:3"))
            if address not in self.healths:
                raise InvalidMessageError("a logging node does not answer Lookup")
            now_ms = int(1_000 * self.now_s + 500 * self.round_trip_s)
            self.now_s += self.round_trip_s
            health = self.healths[address]
            told = health._replace(now_ms=now_ms + health.now_ms).result()
            return msgspec.structs.replace(told, values=(*told.values, "what a later version tells"))

        return answer


def replica_report(**fields):
    """The report of a node on the embedded engine that is in sync with the others, except for the given fields."""
    well = {"state": State.READY, "engine": "embedded", "term": TERM, "in_sync": NODES}
    return Report(service="logging-service", **well | fields)


def report(tables=None, problem=None):
    """The report of a node with some settings, and with an archive if `problem` is a text."""
    counts = dict.fromkeys(("messages", "size_bytes", "copied_bytes", "waiting", "requests", "received_bytes"), 1)
    archive = None if problem is None else ArchiveReport(**counts, lag_s=0.0, problem=problem)
    profile = profile_of(config.check(tables or {}))
    return Report(service="logging-service", state=State.READY, profile=profile, archive=archive)
