"""Tests of common.telemetry.metrics."""

from contextlib import suppress

import prometheus_client
from prometheus_client import Counter, Gauge, Histogram

from common.telemetry.metrics import RequestMetrics, Timing, new_registry, quantile
from tests.support.servers import metric_values
from tests.support.waiting import ManualClock


def test_request_metrics_are_written_like_those_of_the_library():
    """Also for a duration that equals the limit of a bucket, and for one above all limits."""
    ours, theirs, bounds_s = prometheus_client.CollectorRegistry(), prometheus_client.CollectorRegistry(), (0.001, 1.0)
    new_registry()  # switches creation times off
    requests = RequestMetrics(
        counter=("x_requests", "Counted"),
        histogram=("x_request_duration_seconds", "Timed"),
        gauge="x_requests_in_flight",
        labels=["type", "outcome"],
        bounds_s=bounds_s,
    )
    ours.register(requests)
    counter = Counter("x_requests", "Counted", ["type", "outcome"], registry=theirs)
    histogram = Histogram("x_request_duration_seconds", "Timed", ["type"], buckets=bounds_s, registry=theirs)
    Gauge("x_requests_in_flight", "Requests that are being answered", registry=theirs).inc()
    requests.began()
    for kind, outcome, seconds in [("a", "ok", 0.001), ("a", "failed", 0.5), ("b", "ok", 7.0), ("a", "ok", 0.0)]:
        requests.began()
        requests.ended((kind, outcome), seconds)
        counter.labels(kind, outcome).inc()
        histogram.labels(kind).observe(seconds)

    assert prometheus_client.generate_latest(theirs) == prometheus_client.generate_latest(ours)


def test_a_registry_has_the_figures_of_this_process():
    """CPU time, memory and descriptors, and the version of Python."""
    found = metric_values(prometheus_client.generate_latest(new_registry()).decode())

    assert found["process_cpu_seconds_total"] > 0.0
    assert found["process_resident_memory_bytes"] > 1e6
    assert found["process_open_fds"] >= 3.0
    assert [1.0] == [value for name, value in found.items() if name.startswith("python_info{")]


def test_a_counter_is_one_series_in_its_own_registry():
    """It has no time of creation, which would be one more series; two registries may use the same name."""
    first, second = new_registry(), new_registry()
    for registry, requests in ((first, 1), (second, 2)):
        Counter("requests", "Requests", registry=registry).inc(requests)
    found = metric_values(prometheus_client.generate_latest(second).decode())

    assert {"requests_total": 2.0} == {name: value for name, value in found.items() if name.startswith("requests")}


def test_a_quantile_is_one_of_the_values():
    """The share 1.0 is the largest value; without values the quantile is 0.0."""
    assert 0.0 == quantile([], 0.5)
    assert (1.0, 3.0, 4.0) == tuple(quantile([1.0, 2.0, 3.0, 4.0], share) for share in (0.0, 0.5, 1.0))


def test_a_block_is_measured_even_if_it_raises():
    """Its duration is added to its part."""
    clock = ManualClock()
    timing = Timing(clock)
    for _ in range(2):
        with suppress(OSError), timing.measured("node"):
            clock.now_s += 0.25
            raise OSError

    assert {"queue": 0.0, "registry": 0.0, "node": 0.5, "store": 0.0} == timing.spent_s


def test_the_header_has_all_parts_in_milliseconds():
    """With what the batch spent in which the request was sent."""
    batch, timing = Timing(), Timing()
    batch.add("store", 0.0015)
    timing.add("queue", 0.001)
    timing.include(batch)

    assert "queue;dur=1.000, registry;dur=0.000, node;dur=0.000, store;dur=1.500" == timing.header()
