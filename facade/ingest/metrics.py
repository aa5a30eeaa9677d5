"""The Prometheus metrics of ingestion."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, Metric

from common.formats.lines.catalog import FormatCatalog
from common.topics import shown_name
from facade.ingest.filters.per_topic_masks_and_drops import Filters


def dropped_records(filters: Filters) -> Iterator[Metric]:
    family = CounterMetricFamily("threefold_dropped_records", "Records that a drop query has found", labels=["topic"])
    for topic, count in filters.dropped.items():
        family.add_metric([shown_name(topic)], count)
    yield family


def unmatched_records(formats: FormatCatalog) -> Iterator[Metric]:
    family = CounterMetricFamily("threefold_unmatched_records", "Records that did not fit a format", labels=["format"])
    for name, count in formats.unmatched.items():
        family.add_metric([name], count)
    yield family
