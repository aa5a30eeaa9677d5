"""Defines the Prometheus metrics that a facade serves at `/metrics`, about its requests and about the cluster."""

from collections.abc import Callable, Iterable, Iterator
from functools import partial

import prometheus_client
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.openmetrics import exposition as openmetrics
from prometheus_client.registry import Collector

from common.cluster.topic_metrics import topic_metrics
from common.telemetry.metrics import RequestMetrics, gauges, new_registry
from facade.client.client import Client
from facade.status.status_collection import StatusCollector

# These are the buckets of the histogram of durations. The last one is the default deadline.
SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
METHODS = ("GET", "HEAD", "POST", "DELETE", "OPTIONS")  # all other methods share one label
TEXT = prometheus_client.CONTENT_TYPE_PLAIN_0_0_4
OPENMETRICS = openmetrics.CONTENT_TYPE_LATEST
# A client that names no format gets the first one.
FORMATS = (TEXT, prometheus_client.CONTENT_TYPE_PLAIN_1_0_0, OPENMETRICS)
_NODE_GAUGES = {
    "threefold_node_clock_ahead_seconds": (
        "How far the clock of a node is ahead of that of this server; negative: behind"
    ),
    "threefold_node_disk_free_bytes": "Free space that a node's journal may use",
    "threefold_node_disk_full_seconds": (
        "Time until that disk is full, if messages arrive as in the last day; none if it does not fill"
    ),
    "threefold_node_key_bytes": "Size of a node's idempotency keys",
    "threefold_node_erasure_bytes": "Size of a node's erasures",
}


class FacadeMetrics:
    """Counts requests; values that other objects keep are read at each scrape.

    Args:
        collector: has the last status of the cluster, and gets the duration of each request for messages.
    """

    def __init__(self, collector: StatusCollector) -> None:
        self._request_rate = collector.request_rate
        self._registry = new_registry()
        self._requests = RequestMetrics(
            counter=("threefold_http_requests", "Requests by method, route and status"),
            histogram=(
                "threefold_http_request_duration_seconds",
                "Time to answer a request; for a stream, up to its first byte",
            ),
            gauge="threefold_http_requests_in_flight",
            labels=["method", "route", "status"],
            bounds_s=SECONDS,
        )
        self._registry.register(self._requests)
        self.add(partial(_client_metrics, collector.client))
        self.add(partial(_cluster_metrics, collector))

    def add(self, metrics: Callable[[], Iterable[Metric]]) -> None:
        """Add metrics that are made at each scrape."""
        self._registry.register(_Scraped(metrics))

    def request_began(self) -> None:
        self._requests.began()

    def request_ended(self, method: str, route: str | None, status: int, seconds: float, *, in_history: bool) -> None:
        """Count an answered request; `route` is the template of its path, None for an unknown path."""
        self._requests.ended((method if method in METHODS else "other", route or "none", str(status)), seconds)
        if in_history:
            self._request_rate.record(seconds)

    def text(self, media_type: str = TEXT) -> bytes:
        """All metrics in one of FORMATS; the two versions of the text differ only in names that we do not use."""
        write = openmetrics.generate_latest if media_type == OPENMETRICS else prometheus_client.generate_latest
        return write(self._registry)


class _Scraped(Collector):
    def __init__(self, metrics: Callable[[], Iterable[Metric]]) -> None:
        self._metrics = metrics

    def collect(self) -> Iterable[Metric]:
        return self._metrics()


def _client_metrics(client: Client) -> Iterator[Metric]:
    """Yield the metrics of the cluster client: node answers and failures, registry lookups, suspects and resets."""
    answered = CounterMetricFamily("threefold_node_answers", "Answers of a node", labels=["node"])
    description = "Attempts without an answer, by reason"
    failed = CounterMetricFamily("threefold_node_failed_attempts", description, labels=["node", "reason"])
    # This is the same metric under the name that it had in an early release.
    fallbacks = CounterMetricFamily("threefold_node_fallbacks", description, labels=["node", "reason"])
    for node, counts in client.statistics.nodes.items():
        answered.add_metric([node], counts.answers)
        for reason, count in counts.failures.items():
            failed.add_metric([node, reason], count)
            fallbacks.add_metric([node, reason], count)
    lookups = CounterMetricFamily(
        "threefold_registry_lookups",
        "Lookups: answered, stale (the last good answer was used) or failed",
        labels=["outcome"],
    )
    for outcome, count in client.statistics.lookups.items():
        lookups.add_metric([outcome], count)
    yield from (answered, failed, fallbacks, lookups)
    for name in ("threefold_suspected_addresses", "threefold_suspects"):  # the second is of an early release
        yield GaugeMetricFamily(
            name,
            "Addresses that did not answer their last request, and are tried last",
            len(client.detector.suspects()),
        )
    yield CounterMetricFamily(
        "threefold_session_resets", "Resets of the session, which no logging node could serve", client.session.resets
    )


def _cluster_metrics(collector: StatusCollector) -> Iterator[Metric]:
    """Yield metrics from the last collected status: warnings, backups, each node's clock and disk, and topics."""
    values_by_node = {}
    status = collector.last  # None until the first status has been collected
    if status:
        description = "Warnings about the cluster; /v1/cluster has the sentences"
        yield GaugeMetricFamily("threefold_warnings", description, len(status.warnings))
        if status.log and status.log.backup_age_s is not None:
            description = "Time since the last whole backup of any node; absent if none is known"
            yield GaugeMetricFamily("threefold_backup_age_seconds", description, status.log.backup_age_s)
        # Each node has one value for each gauge of _NODE_GAUGES, in the same order.
        values_by_node = {
            node.address: (node.clock_ahead_s, node.free_bytes, node.full_in_s, node.key_bytes, node.erasure_bytes)
            for node in status.logging_nodes
        }
    yield from gauges(_NODE_GAUGES, "node", values_by_node)
    yield from topic_metrics(collector.topics)
    # A part is what one feature adds to the status.
    for part in collector.parts:
        yield from part.metrics()
