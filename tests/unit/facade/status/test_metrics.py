"""Tests of facade.status.metrics: what Prometheus scrapes from a facade."""

from unittest.mock import Mock

import pytest
from prometheus_client.openmetrics.parser import text_string_to_metric_families as openmetrics_families
from prometheus_client.parser import text_string_to_metric_families as text_families

from common import ids
from common.errors import KeyConflictError
from common.protocol.admin import Health, TopicReport
from common.protocol.log_message import Message
from facade.status.metrics import FacadeMetrics
from tests.support.facade import NODES, OTHER_REGISTRY, REGISTRY, MemorySystem
from tests.support.facades.status_cluster import MemoryCluster, replica_report
from tests.support.servers import metric_values


def test_labels_are_bounded():
    """All unknown paths are one series, and so are all unknown methods."""
    http = MemorySystem().http()
    for method in ("PATCH", "PUT"):
        http.simulate_request(method, "/facade")
    for path in ("/a", "/b/c", "/v1/messages/not-an-id", "/v1/messages/01a20c21-40b9-743e-8cff-65c316df4a96"):
        http.simulate_get(path)
    page = http.simulate_get("/metrics").text

    assert 'method="GET",route="none",status="404"} 2.0' in page
    assert 'method="other",route="/facade",status="405"} 2.0' in page
    assert 'route="/v1/messages/{message_id}",status="404"} 1.0' in page
    assert 'route="/v1/messages/{message_id}",status="400"} 1.0' in page


def test_failed_attempts_are_counted_by_node_and_reason():
    """An attempt at a dead node and a lookup without a registry are counted; a key conflict is no failure of a node."""
    system = MemorySystem()
    system.client.append(Message(ids.new_id(), "a"))
    system.transport.kill(NODES[0])
    system.client.append(Message(ids.new_id(), "b"))
    for registry in (REGISTRY, OTHER_REGISTRY):
        system.transport.kill(registry)
    system.client.append(Message(ids.new_id(), "c"))
    system.client.append(Message(ids.new_id(), "d", key="key"))
    with pytest.raises(KeyConflictError):
        system.client.append(Message(ids.new_id(), "e", key="key"))
    found = metric_values(system.metrics.text().decode())

    for name in ("threefold_node_failed_attempts_total", "threefold_node_fallbacks_total"):
        assert 1.0 == found[f'{name}{{node="{NODES[0]}",reason="unreachable"}}']
    assert 3.0 == found["threefold_suspected_addresses"] == found["threefold_suspects"]
    assert (2.0, 3.0) == tuple(
        found[f'threefold_registry_lookups_total{{outcome="{outcome}"}}'] for outcome in ("answered", "stale")
    )
    assert not [series for series in found if "conflict" in series]


def test_warnings_are_counted():
    """Their sentences would be a new series for each number in them; clocks and disks have metrics of their own."""
    system = MemorySystem()
    system.nodes[NODES[0]].behind_ms = 300_000
    assert "threefold_warnings" not in system.metrics.text().decode()
    system.collector.status()
    found = metric_values(system.metrics.text().decode())

    assert 1.0 == found["threefold_warnings"]
    assert -301.0 < found[f'threefold_node_clock_ahead_seconds{{node="{NODES[0]}"}}'] < -299.0
    assert 1e11 == found[f'threefold_node_disk_free_bytes{{node="{NODES[1]}"}}']


TEXT = "text/plain; version=0.0.4; charset=utf-8"
TEXT_1 = "text/plain; version=1.0.0; charset=utf-8"
OPENMETRICS = "application/openmetrics-text; version=1.0.0; charset=utf-8"
PROMETHEUS_3 = (
    "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,application/openmetrics-text;version=0.0.1;"
    "q=0.5,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2"
)


@pytest.mark.parametrize(
    ("accept", "media_type"),
    [
        (None, TEXT),
        ("*/*", TEXT),
        ("text/plain", TEXT),
        ("text/plain;version=0.0.4", TEXT),
        ("text/plain;version=1.0.0", TEXT_1),
        ("application/openmetrics-text", OPENMETRICS),
        ('application/openmetrics-text;version="1.0.0"', OPENMETRICS),
        ("application/openmetrics-text;version=9.9", TEXT),
        ("text/html, q=;;", TEXT),
        ("text/plain;version=0.0.4;q=0.9,application/openmetrics-text;version=1.0.0;q=0.1", TEXT),
        (PROMETHEUS_3, OPENMETRICS),
    ],
)
def test_a_scraper_gets_the_format_that_it_prefers(http, accept, media_type):
    """The oldest one, which all understand, if it names none that there is."""
    http.simulate_get("/facade")
    scraped = http.simulate_get("/metrics", headers={"Accept": accept} if accept else {})
    parse = openmetrics_families if media_type == OPENMETRICS else text_families
    samples = {sample.name: sample for family in parse(scraped.text) for sample in family.samples}

    assert media_type == scraped.headers["content-type"]
    assert 1.0 == samples["threefold_http_requests_total"].value
    assert scraped.text.endswith("# EOF\n") is (media_type == OPENMETRICS)


def test_each_figure_of_a_node_has_its_own_metric():
    cluster = MemoryCluster()
    cluster.healths[NODES[0]] = Health(1_000, free_bytes=2, full_s=3)
    cluster.reports[NODES[0]] = replica_report(key_bytes=4, erasure_bytes=5)
    for _ in range(6):
        cluster.client.statistics.record(NODES[0], 0.001)
    cluster.client.session.resets = 7
    cluster.collector.status()
    values = metric_values(FacadeMetrics(cluster.collector).text().decode())
    names = ("clock_ahead_seconds", "disk_free_bytes", "disk_full_seconds", "key_bytes", "erasure_bytes")
    for expected, name in enumerate((*names, "answers_total"), 1):
        assert values[f'threefold_node_{name}{{node="{NODES[0]}"}}'] == expected, name
    assert values["threefold_session_resets_total"] == 7


def test_a_request_is_in_flight_until_it_ends_and_counts_for_the_rate_only_if_it_is_about_messages(system):
    system.collector.request_rate = Mock()
    metrics = FacadeMetrics(system.collector)
    for _ in range(3):
        metrics.request_began()
    metrics.request_ended("GET", "/facade", 200, 0.5, in_history=True)
    metrics.request_ended("GET", "/livez", 200, 0.25, in_history=False)
    assert metric_values(metrics.text().decode())["threefold_http_requests_in_flight"] == 1
    system.collector.request_rate.record.assert_called_once_with(0.5)


def test_the_age_of_the_last_backup_is_a_metric_once_there_is_one():
    for backup_ms in (0, 1):
        cluster = MemoryCluster()
        cluster.reports[NODES[0]] = replica_report(backup_ms=backup_ms, topics=(TopicReport(topic=""),))
        age_s = cluster.collector.status().log.backup_age_s
        values = metric_values(FacadeMetrics(cluster.collector).text().decode())
        assert bool(backup_ms) == (age_s is not None)
        assert age_s == values.get("threefold_backup_age_seconds")
