"""Tests of nodes.metrics: what Prometheus scrapes from a logging node."""

import asyncio
import socket

import pytest

from common import hostport, ids
from common.errors import FatalError, StoreError
from common.protocol.admin import Health, report
from common.protocol.content import Message
from common.protocol.messages import Append, Code, Failure, Ping, State
from nodes.metrics import NodeMetrics
from scripts.launcher.ports import free_addresses
from tests.support.facade import NODES
from tests.support.servers import metric_values, scrape


def test_a_node_counts_its_replies_by_outcome_and_shows_its_report():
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


def test_a_client_of_another_protocol_is_disconnected():
    """It never completes a request line."""
    (address,) = free_addresses(1)
    with NodeMetrics().served(address), socket.create_connection(hostport.split(address), timeout=60) as connection:
        connection.sendall(b"\x00")
        assert b"" == connection.recv(1)
