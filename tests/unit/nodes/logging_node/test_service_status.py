"""What nodes.logging_node.service counts and reports, with a replication core and a clock that the test drives."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from common.config import TopicSettings
from common.errors import StoreError
from common.protocol.admin import ConfirmLimits, Inspect, Sealing
from common.protocol.log_message import VectorEntry
from common.protocol.requests_and_replies import Code, Ping, Read, State, Tail
from common.protocol.snapshot_transfer import ReadSnapshot, TakeSnapshot
from nodes.logging_node.service import LoggingNode
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.retention import RetentionJob
from tests.support.nodes.driven_core import A, B, C, DrivenCore, set_of
from tests.support.nodes.replicas import new_journal
from tests.support.virtual_time import in_virtual_time


def node_of(driven):
    """The service of a core, and its parts."""
    journal, replicator = new_journal(), AsyncMock(core=driven.core)
    gate = SimpleNamespace(state=Sealing.ON, reason="")
    agreement = Agreement({"": TopicSettings(retention_gb=2)}, replicator, None, [], journal)
    shared = {"gate": gate, "agreement": agreement, "now_ms": lambda: int(1_000 * driven.now_s)}
    retention = RetentionJob(journal, replicator, None, **shared)
    node = LoggingNode(B, "embedded", journal, replicator, Mock(), retention=retention, **shared)
    return SimpleNamespace(node=node, journal=journal, replicator=replicator, gate=gate)


@in_virtual_time
async def test_a_report_has_the_time_of_the_last_change_of_state_and_the_set_only_while_the_node_is_ready():
    node = node_of(driven := DrivenCore()).node
    driven.now_s = 200
    driven.registry_renews(set_of(5, B, C, joining=[A]))
    node.state()
    driven.now_s = 300
    driven.append()
    report = await node.report()
    assert 200_000 == report.since_ms
    assert (B, C) == report.in_sync
    assert 1 == report.unconfirmed

    node.leave()
    report = await node.report()
    assert 300_000 == report.since_ms
    assert () == report.in_sync


@in_virtual_time
async def test_a_report_has_the_flush_times_of_a_slow_disk():
    parts = node_of(DrivenCore())
    parts.journal.health.disk = Mock(slow_flush_s=lambda: 0.25, hanging_flush_s=lambda: 7.0)

    report = await parts.node.report()

    assert 250 == report.slow_flush_ms
    assert 7_000 == report.hanging_flush_ms


@in_virtual_time
async def test_only_finished_requests_of_clients_count_as_served_or_failed():
    parts = node_of(DrivenCore.in_sync())
    for request in (Read(after="", limit=1), Tail(journal="", after=0), Ping(), Inspect()):
        await parts.node.handle(request)
    parts.node.offer_snapshots(Mock(take=AsyncMock(side_effect=StoreError("the disk is full"))))
    with pytest.raises(StoreError):
        await parts.node.handle(TakeSnapshot())

    async def slow_read(*_bounds, **_options):
        await asyncio.sleep(60)

    parts.journal.read = slow_read
    assert Code.PENDING is (await parts.node.handle(Read(after="", limit=1, ticket=1))).code
    report = await parts.node.report()
    assert 1 == report.served
    assert 0 == report.failed


@in_virtual_time
async def test_a_node_that_offers_snapshots_takes_and_reads_them():
    node = node_of(DrivenCore.in_sync()).node
    node.offer_snapshots(source := AsyncMock())

    assert source.take.return_value is await node.handle(TakeSnapshot())
    assert source.read.return_value is await node.handle(ReadSnapshot(snapshot="name", segment="", offset=0))


@in_virtual_time
async def test_a_joiner_answers_a_ping_with_a_session_at_once_with_its_state():
    node = node_of(DrivenCore()).node

    assert State.JOINING is (await node.handle(Ping(session=(VectorEntry(7, 1),)))).state


@in_virtual_time
async def test_a_refused_confirmation_of_limits_is_not_answered_with_a_report():
    node = node_of(DrivenCore.in_sync()).node

    assert Code.FORBIDDEN is (await node.handle(ConfirmLimits(host="stranger:1", limits=()))).code


@in_virtual_time
async def test_a_report_has_the_most_urgent_reason(monkeypatch):
    parts = node_of(driven := DrivenCore())

    async def reason():
        return (await parts.node.report()).reason

    assert "registry" in await reason()
    driven.core.commit_failed("an I/O error", driven.now_s)
    assert "an I/O error" in await reason()
    monkeypatch.setattr(parts.journal.health, "why_full", lambda: "no space")
    assert "no space" in await reason()
    parts.node.leave()
    assert "" == await reason()
    parts.journal.repairs = SimpleNamespace(damaged={"one.parquet"}, strays=[], advice="run the repair")
    assert "one.parquet" in await reason()
    assert 1 == (await parts.node.report()).damaged_segments


@pytest.mark.slow
@in_virtual_time
async def test_a_report_says_why_the_node_does_not_seal_or_else_why_sealing_fails(monkeypatch):
    parts = node_of(DrivenCore.in_sync())
    monkeypatch.setattr(type(parts.journal.maintenance), "error", "no room", raising=False)
    assert "no room" == (await parts.node.report()).sealing_reason

    parts.gate.reason = "it is switched off"
    assert "it is switched off" == (await parts.node.report()).sealing_reason


@pytest.mark.slow
@in_virtual_time
async def test_a_report_has_the_sizes_of_the_journal_and_what_the_map_and_the_archive_say(monkeypatch):
    parts = node_of(driven := DrivenCore())
    driven.registry_renews(set_of(5, B))
    monkeypatch.setattr(type(parts.journal.health), "has_archive", True, raising=False)
    size = (await parts.journal.size())._replace(
        bytes=9, erasure_bytes=8, segments=7, sealed_messages=6, sealed_bytes=5, flushed_ms=4, archived_messages=3
    )
    parts.journal.size = AsyncMock(return_value=size)
    parts.node.use_archive(archiver := Mock())
    parts.node.use_map(Mock(), keeper := Mock(members=lambda: ("one", "two"), entries=lambda: 11), own_member="b:5701")
    report = await parts.node.report()

    expected = {"journal_bytes": 9, "erasure_bytes": 8, "segments": 7, "sealed_messages": 6, "sealed_bytes": 5}
    expected |= {"synced_ms": 4, "retention_bytes": 2 * 10**9, "own_member": "b:5701", "entries": 11, "reason": ""}
    expected |= {"map": keeper.report(), "archive": archiver.report(), "members": ("one", "two")}
    assert expected == {name: getattr(report, name) for name in expected}
    assert 2 == (await parts.node.handle(Ping())).members
