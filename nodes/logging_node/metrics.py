"""Collects the Prometheus metrics of a logging node, and serves them at a separate HTTP address."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Coroutine, Iterator, Mapping
from functools import cache
from typing import Any, TypeVar

import prometheus_client
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from common import hostport
from common.cluster.topic_metrics import topic_metrics
from common.errors import FatalError, ThreefoldError
from common.protocol.admin import Health, Report
from common.protocol.codec import Reply, Request
from common.protocol.requests_and_replies import Failure, State
from common.rpc.server import DirectHandler, Handler
from common.telemetry.metrics import DurationHistogram, RequestMetrics, new_registry

REPORT_S = 1.0  # timeout for the node's report; after it a scrape has only counters and histograms
SILENT_S = 3.0  # a client that sends nothing for so long is disconnected, because it holds a thread
# Upper limits of the histogram buckets; a request with a ticket is answered within about 0.6 s.
SECONDS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0)

T = TypeVar("T")
AskReport = Callable[[], Coroutine[Any, Any, Report]]
AskHealth = Callable[[], Coroutine[Any, Any, Health]]


class NodeMetrics:
    """The metrics of one node, with a registry of their own, so that several nodes may run in one process."""

    def __init__(self) -> None:
        self.registry = new_registry()
        self._state: _NodeStateCollector | None = None
        self._requests = RequestMetrics(
            counter=("threefold_node_requests", "Requests by type and outcome"),
            histogram=("threefold_node_request_duration_seconds", "Time to answer a request"),
            gauge="threefold_node_requests_in_flight",
            labels=["type", "outcome"],
            bounds_s=SECONDS,
        )
        self.commit_s = DurationHistogram(
            "threefold_journal_commit_duration_seconds",
            "Time of a commit of the journal with its flush to the disk",
            SECONDS,
        )
        self.map_s = DurationHistogram(
            "threefold_map_append_duration_seconds", "Time for the Hazelcast map to take messages", SECONDS
        )
        for collector in (self._requests, self.commit_s, self.map_s):
            self.registry.register(collector)

    def measured(self, handler: Handler) -> Handler:
        """Wrap a handler so that its requests are counted and timed."""

        async def handle(request: Request) -> Reply:
            began_s = time.perf_counter()
            reply = None
            self._requests.began()
            try:
                reply = await handler(request)
                return reply
            finally:
                self._ended(request, reply, began_s)

        return handle

    def measured_direct(self, direct: DirectHandler) -> DirectHandler:
        """Wrap a direct handler, which answers through a callback, so that its requests are counted and timed."""

        def take(request: Request, reply: Callable[[Reply], None]) -> None:
            began_s = time.perf_counter()
            self._requests.began()

            def answer(message: Reply) -> None:
                self._ended(request, message, began_s)
                reply(message)

            direct.take(request, answer)

        return DirectHandler(direct.kinds, take)

    def _ended(self, request: Request, reply: Reply | None, began_s: float) -> None:
        """Count a request with its reply, which is None if the handler raised."""
        if reply is None:
            outcome = "failed"
        elif isinstance(reply, Failure):
            outcome = str(reply.code)
        else:
            outcome = "ok"
        self._requests.ended((_type_name(type(request)), outcome), time.perf_counter() - began_s)

    def watch(
        self, report: AskReport, health: AskHealth, refused: Callable[[], Mapping[str, int]], reads: Mapping[str, int]
    ) -> None:
        """Include at each scrape the node's report and health, refused connections by reason, and reads by source."""
        self._state = _NodeStateCollector(report, health, refused, reads)
        self.registry.register(self._state)

    def count_missed(self, missed: Callable[[], int]) -> None:
        """Include at each scrape the number of messages that the map did not store in time."""
        if self._state:
            self._state.missed = missed

    @contextlib.contextmanager
    def served(self, address: str | None) -> Iterator[None]:
        """Serve scrapes at host:port, if an address is given, while the block runs.

        Raises:
            FatalError: the address cannot be bound.
        """
        if address is None:
            yield
            return
        host, port = hostport.split(address)
        try:
            server, thread = prometheus_client.start_http_server(port, host, self.registry)
        except OSError as error:
            raise FatalError(f"cannot serve metrics at {address}: {error.strerror}") from error

        # A silent client would hold a thread forever. The library has no option for a timeout, so subclass its handler.
        handler: Any = server.RequestHandlerClass
        server.RequestHandlerClass = type("TimedHandler", (handler,), {"timeout": SILENT_S})
        server.handle_error = lambda *_: None  # type: ignore[method-assign]  # no traceback for a timeout
        try:
            yield
        finally:
            server.shutdown()
            server.server_close()
            thread.join()


class _NodeStateCollector(Collector):
    """The state of a node, which is asked for at each scrape."""

    def __init__(
        self, report: AskReport, health: AskHealth, refused: Callable[[], Mapping[str, int]], reads: Mapping[str, int]
    ) -> None:
        self._report, self._health, self._refused = report, health, refused
        self._loop = asyncio.get_running_loop()
        self._reads = reads
        self.missed: Callable[[], int] | None = None

    def describe(self) -> Iterator[Metric]:
        """Describe no metrics. Otherwise registration would call `collect`, which would deadlock the event loop."""
        yield from ()

    def collect(self) -> Iterator[Metric]:
        """Yield the node's counters, and the gauges of its current state if it reports that within REPORT_S."""
        refused = CounterMetricFamily("threefold_connections_refused", "Connections refused", labels=["reason"])
        for reason, count in self._refused().items():
            refused.add_metric([reason], count)
        yield refused
        reads = CounterMetricFamily("threefold_reads", "Messages read, by the source of their texts", labels=["source"])
        for source, count in self._reads.items():
            reads.add_metric([source], count)
        yield reads
        if self.missed:
            yield CounterMetricFamily(
                "threefold_map_appends_missed", "Messages that the map did not take in time", self.missed()
            )

        # The node may not answer in time. Then the metrics that depend on its answer are left out.
        report, health = self._ask(self._report), self._ask(self._health)
        if health:
            yield GaugeMetricFamily("threefold_disk_free_bytes", "Free space for the journal", health.free_bytes)
            yield GaugeMetricFamily(
                "threefold_disk_full_seconds",
                "Time until that space is used up, if messages arrive as in the last day; +Inf: it is not",
                float("inf") if health.full_s < 0 else health.full_s,
            )
        if not report:
            return
        state = GaugeMetricFamily("threefold_node_state", "1 for the state that the node is in", labels=["state"])
        for name in State:
            state.add_metric([str(name)], float(report.state is name))
        yield state
        yield GaugeMetricFamily("threefold_node_start_time_seconds", "When it started", report.started_ms / 1_000)

        # Storage.
        yield GaugeMetricFamily("threefold_journal_messages", "Messages in the journal", report.messages)
        yield GaugeMetricFamily(
            "threefold_journal_bytes", "Size of the journal with its segments", report.journal_bytes
        )
        yield GaugeMetricFamily("threefold_segments", "Segment files", report.segments)
        yield GaugeMetricFamily("threefold_segments_damaged", "Damaged or missing segments", report.damaged_segments)
        yield GaugeMetricFamily("threefold_sealed_messages", "Messages in segments", report.sealed_messages)
        yield GaugeMetricFamily("threefold_sealed_bytes", "Size of the segments", report.sealed_bytes)
        yield GaugeMetricFamily("threefold_key_bytes", "Size of the idempotency keys", report.key_bytes)
        yield GaugeMetricFamily("threefold_erasure_bytes", "Size of the erasures", report.erasure_bytes or 0)
        yield GaugeMetricFamily(
            "threefold_journal_synced_seconds", "When it was flushed last", report.synced_ms / 1_000
        )
        yield GaugeMetricFamily(
            "threefold_replica_in_sync",
            "Listed logging nodes in its in-sync set; 0: it is in none",
            len(report.in_sync),
        )
        yield GaugeMetricFamily("threefold_replica_term", "Term of its in-sync set", report.term)
        yield GaugeMetricFamily(
            "threefold_replica_unconfirmed_records",
            "Records that it accepted and another node has not confirmed",
            report.unconfirmed,
        )

        # Topics, and the parts that only some nodes have.
        yield from topic_metrics(report.topics)
        if archive := report.archive:
            yield GaugeMetricFamily("threefold_archive_messages", "Messages in the archive", archive.messages)
            yield GaugeMetricFamily("threefold_archive_bytes", "Size of the archive", archive.size_bytes)
            yield GaugeMetricFamily("threefold_archive_lag_seconds", "Time since it had all messages", archive.lag_s)
            yield GaugeMetricFamily("threefold_archive_failing", "1 while it cannot be used", bool(archive.problem))
            yield CounterMetricFamily("threefold_archive_requests", "Requests to the bucket", archive.requests)
            yield CounterMetricFamily("threefold_archive_received_bytes", "Bytes fetched", archive.received_bytes)
        if report.engine == "hazelcast":
            yield GaugeMetricFamily("threefold_map_entries", "Messages in the map; -1: not known", report.entries)
            yield GaugeMetricFamily("threefold_hazelcast_members", "Members that it sees", len(report.members))

    def _ask(self, question: Callable[[], Coroutine[Any, Any, T]]) -> T | None:
        """Run a coroutine in the node's event loop from this thread. Return None if it fails or exceeds REPORT_S."""
        asking = asyncio.run_coroutine_threadsafe(question(), self._loop)
        try:
            return asking.result(REPORT_S)
        except (TimeoutError, ThreefoldError):
            asking.cancel()
            return None


@cache
def _type_name(request_type: type[Request]) -> str:
    return str(request_type.__struct_config__.tag)
