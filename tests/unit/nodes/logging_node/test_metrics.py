"""Tests of nodes.logging_node.metrics: what Prometheus scrapes from a logging node."""

import asyncio
import socket
from unittest.mock import AsyncMock

import pytest
from prometheus_client import generate_latest

from common import hostport, ids
from common.errors import FatalError, StoreError
from common.protocol.admin import ArchiveReport, Health, report
from common.protocol.log_message import Message
from common.protocol.requests_and_replies import Append, Code, Failure, Ping, State, Status
from common.rpc.server import DirectHandler
from nodes.logging_node import metrics as metrics_module
from nodes.logging_node.metrics import NodeMetrics
from scripts.launcher.free_ports import free_addresses
from tests.support.facade import NODES
from tests.support.servers import metric_values, scrape


@pytest.fixture(autouse=True)
def patient_scrapes(monkeypatch):
    """A busy machine may take longer for a report than a scrape usually waits."""
    monkeypatch.setattr(metrics_module, "REPORT_S", 60)


def test_a_node_counts_its_replies_by_outcome_and_shows_its_report(monkeypatch):
    """Refusals and errors are outcomes, too; a scrape leaves out a report that is not made in time."""
    hang, full_s = [False], [777_600]

    async def make_report():
        if hang[0]:
            await asyncio.Event().wait()
        replica = {"term": 12, "in_sync": NODES, "unconfirmed": 5}
        return report("logging-service", State.READY, engine="hazelcast", entries=7, messages=9, **replica)

    async def make_health():
        return Health(0, 5_000, full_s[0])

    async def handle(request):
        if isinstance(request, Append):
            raise StoreError("no")
        return Failure(code=Code.OVERLOADED, reason="")

    async def run():
        metrics = new_metrics()
        (address,) = free_addresses(1)
        with metrics.served(address):
            await metrics.measured(handle)(Ping())
            with pytest.raises(StoreError):
                await metrics.measured(handle)(Append(entries=(Message(ids.new_id(), ""),)))
            first = metric_values(await asyncio.to_thread(scrape, address))
            full_s[0] = -1
            assert (
                float("inf") == metric_values(await asyncio.to_thread(scrape, address))["threefold_disk_full_seconds"]
            )
            hang[0] = True
            monkeypatch.setattr(metrics_module, "REPORT_S", 0.01)
            second = metric_values(await asyncio.to_thread(scrape, address))
            with pytest.raises(FatalError, match=f"cannot serve metrics at {address}"), new_metrics().served(address):
                pass
        return first, second

    def new_metrics():
        metrics = NodeMetrics()
        metrics.watch(make_report, make_health, lambda: {"key": 2}, {})
        return metrics

    first, second = asyncio.run(run())
    assert 1.0 == first['threefold_node_requests_total{outcome="overloaded",type="ping"}']
    assert 1.0 == first['threefold_node_requests_total{outcome="failed",type="append"}']
    assert 2.0 == first['threefold_connections_refused_total{reason="key"}']
    assert 7.0 == first["threefold_map_entries"]
    assert 9.0 == first["threefold_journal_messages"]
    replica = ("in_sync", "term", "unconfirmed_records")
    assert [3.0, 12.0, 5.0] == [first[f"threefold_replica_{name}"] for name in replica]
    assert [5_000.0, 777_600.0] == [first[f"threefold_disk_{name}"] for name in ("free_bytes", "full_seconds")]
    assert "threefold_map_entries" not in second
    assert "threefold_node_requests_in_flight" in second


async def test_each_figure_of_a_node_and_its_archive_has_its_own_metric():
    counts = {"messages": 11, "size_bytes": 12, "copied_bytes": 13, "waiting": 14, "requests": 15, "received_bytes": 16}
    sizes = {"journal_bytes": 1, "segments": 2, "damaged_segments": 3, "sealed_messages": 4, "sealed_bytes": 5}
    figures = {**sizes, "key_bytes": 6, "erasure_bytes": 7, "synced_ms": 8_000, "engine": "embedded"}
    made = report(
        "logging-service", State.JOINING, archive=ArchiveReport(**counts, lag_s=17, problem="away"), **figures
    )
    metrics, replies = NodeMetrics(), []
    metrics.watch(AsyncMock(return_value=made), AsyncMock(side_effect=StoreError("no")), dict, {"disk": 9})
    metrics.count_missed(lambda: 10)
    status = Status(service="logging-service", state=State.READY)
    metrics.measured_direct(DirectHandler((Ping,), lambda _request, reply: reply(status))).take(Ping(), replies.append)

    values = metric_values((await asyncio.to_thread(generate_latest, metrics.registry)).decode())

    expected = {
        "journal_bytes": 1,
        "segments": 2,
        "segments_damaged": 3,
        "sealed_messages": 4,
        "sealed_bytes": 5,
        "key_bytes": 6,
        "erasure_bytes": 7,
        "journal_synced_seconds": 8,
        'reads_total{source="disk"}': 9,
        "map_appends_missed_total": 10,
        "archive_messages": 11,
        "archive_bytes": 12,
        "archive_requests_total": 15,
        "archive_received_bytes_total": 16,
        "archive_lag_seconds": 17,
        "archive_failing": 1,
        'node_state{state="joining"}': 1,
        'node_state{state="ready"}': 0,
        'node_requests_total{outcome="ok",type="ping"}': 1,
        "node_requests_in_flight": 0,
        "map_entries": None,
        "disk_free_bytes": None,
    }
    assert expected == {name: values.get(f"threefold_{name}") for name in expected}
    assert [status] == replies


def test_a_client_of_another_protocol_is_disconnected(monkeypatch):
    """It never completes a request line."""
    monkeypatch.setattr(metrics_module, "SILENT_S", 0.05)
    (address,) = free_addresses(1)
    with NodeMetrics().served(address), socket.create_connection(hostport.split(address), timeout=60) as connection:
        connection.sendall(b"\x00")
        assert b"" == connection.recv(1)
