"""Figures of a process: its Prometheus metrics, quantiles, and the time of a request in each part of the system."""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

import prometheus_client
from prometheus_client import CollectorRegistry
from prometheus_client.core import GaugeMetricFamily, Metric

PARTS = ("queue", "registry", "node", "store")  # of the header `Server-Timing`


def quantile(ordered: Sequence[float], share: float) -> float:
    """The quantile of ascending values; `share` is between 0 and 1. Returns 0.0 if there are no values."""
    return ordered[min(int(share * len(ordered)), len(ordered) - 1)] if ordered else 0.0


def new_registry() -> CollectorRegistry:
    """A metrics registry with the CPU time, memory, descriptors and Python version of this process."""
    # Creation times would add one more series for each counter.
    prometheus_client.disable_created_metrics()  # type: ignore[no-untyped-call]
    registry = CollectorRegistry()
    for kind in (prometheus_client.ProcessCollector, prometheus_client.PlatformCollector):
        kind(registry=registry)
    return registry


def gauges(descriptions: Mapping[str, str], label: str, rows: Mapping[str, Sequence[float | None]]) -> Iterator[Metric]:
    """A gauge for each name in `descriptions`. `rows` has their values by label value; None is left out."""
    for (name, description), *values in zip(descriptions.items(), *rows.values(), strict=True):
        family = GaugeMetricFamily(name, description, labels=[label])
        for key, value in zip(rows, values, strict=True):
            if value is not None:
                family.add_metric([key], value)
        yield family


@dataclass(slots=True)
class Timing:
    """The seconds that one request has spent in each part of the system.

    Attributes:
        clock: the current time in seconds, from any start.
        spent_s: seconds by part. `queue`: waiting for a batch; `registry`: looking up the service; `node`: all attempts
            at nodes; `store`: within the node that answered.
    """

    clock: Callable[[], float] = time.perf_counter
    spent_s: dict[str, float] = field(default_factory=dict.fromkeys(PARTS, 0.0).copy)

    def add(self, part: str, seconds: float) -> None:
        self.spent_s[part] += seconds

    def include(self, other: "Timing") -> None:
        """Add the times of the batch in which this request was sent."""
        for part, seconds in other.spent_s.items():
            self.spent_s[part] += seconds

    @contextmanager
    def measured(self, part: str) -> Iterator[None]:
        """Add the duration of the block to a part, also if the block raises."""
        began = self.clock()
        try:
            yield
        finally:
            self.add(part, self.clock() - began)

    def header(self) -> str:
        """The value of the header, in milliseconds, such as `registry;dur=0.1, node;dur=0.9, store;dur=0.6`."""
        return ", ".join(f"{part};dur={1_000 * seconds:.3f}" for part, seconds in self.spent_s.items())


def ms_since(began_s: float) -> float:
    """Milliseconds since a time of `time.perf_counter`."""
    return 1_000 * (time.perf_counter() - began_s)
