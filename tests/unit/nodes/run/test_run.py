"""Tests of nodes.run: how the parts of a node are wired, and the order in which they stop. Nothing uses the network."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from common import config
from common.cluster.host_roster import Roster, RosterFile, write_roster
from common.cluster.process_cluster_id import IdFollower
from common.errors import FatalError, UnreachableError
from common.protocol.requests_and_replies import State
from common.protocol.roster_exchange import HostEntry
from common.rpc.server import IN_FLIGHT
from common.runtime import memory_budget, process_setup
from nodes.run import hazelcast_map, logging_node, messages_node
from nodes.run.logging_node import Options
from tests.support.virtual_time import in_virtual_time

ROSTER = Roster("b:5000").merged(map(HostEntry, ("a:5000", "b:5000")))


@pytest.fixture
def hosts(tmp_path):
    write_roster(tmp_path, ROSTER)
    return RosterFile(tmp_path)


@in_virtual_time
async def test_a_messages_node_follows_the_hosts_and_stops_its_alerts_before_it_leaves(monkeypatch, hosts, tmp_path):
    events, signalled = [], asyncio.Event()

    async def evaluate():
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(1)
            events.append("deliveries stored")

    async def serve(stop):
        await stop.wait()
        events.append("server stopped")

    alerts = Mock(return_value=Mock(run=evaluate, announce_restore=AsyncMock()))
    registration = Mock(deregister=lambda: events.append("deregistered"))
    parts = {
        "AlertService": alerts,
        "Registration": Mock(return_value=registration),
        "Server": Mock(return_value=Mock(serve=serve)),
        "PipelinedTransport": Mock(),
        "MessagesNode": Mock(),
    }
    for name, part in parts.items():
        monkeypatch.setattr(messages_node, name, part)
    monkeypatch.setattr(process_setup, "stop_on_signal", lambda: signalled)
    asyncio.get_running_loop().call_later(5, signalled.set)
    settings = config.Config()
    await messages_node.run(settings, IdFollower.of(settings, hosts, "b:5001"), Mock(), None, hosts, directory=tmp_path)
    assert ["deliveries stored", "deregistered", "server stopped"] == events
    registration.renew.assert_called_once()
    registration.use_registries.assert_called_with(ROSTER.registries)
    _address, discovery, _destinations = alerts.call_args.args
    assert ROSTER.registries == discovery.registries
    assert alerts.call_args.kwargs["heartbeat_s"] is None
    assert "b:5001" == parts["Registration"].call_args.kwargs["address"]
    parts["MessagesNode"].assert_called_once_with(discovery, alerts=alerts.return_value)
    parts["PipelinedTransport"].return_value.close.assert_called_once()


@in_virtual_time
async def test_a_node_prefers_its_own_member_and_feeds_the_map_only_when_it_is_ready_and_first(
    monkeypatch, hosts, tmp_path
):
    parts = SimpleNamespace(
        MapClient=Mock(),
        MessageMap=Mock(),
        FeederSupervisor=Mock(return_value=Mock(run=AsyncMock())),
        run_isolated=AsyncMock(),
    )
    for name, part in vars(parts).items():
        monkeypatch.setattr(hazelcast_map, name, part)
    settings = config.check({"storage": {"hot_minutes": 2}, "hazelcast": {"map_mb": 3}})
    options = Options("b:5002", "hazelcast", tmp_path, None, None, None, hosts)
    node, replicator = Mock(**{"state.return_value": State.READY}), Mock()
    replicator.core.in_sync.listed = [SimpleNamespace(address=address) for address in ROSTER.nodes]
    metrics, identity = Mock(), Mock()
    (old_log := tmp_path / "logs" / "hazelcast-5002.log").parent.mkdir()
    old_log.touch()
    running = hazelcast_map.run(
        settings, options, node, Mock(), metrics, journal=Mock(), replicator=replicator, identity=identity
    )
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(running, 1)
    assert ["b:5701", "a:5701"] == parts.MapClient.call_args.args[1]
    assert 2 == parts.run_isolated.call_count, "the client and the member"
    _client, _requests, _source, budget = parts.FeederSupervisor.call_args.args
    assert 3 * 2**20 == budget.size_bytes
    assert 120 == budget.age_s
    assert not old_log.exists()
    node.use_map.assert_called_once_with(
        parts.MessageMap.return_value, parts.FeederSupervisor.return_value, own_member="b:5701"
    )
    assert identity.changes.notify is parts.MapClient.return_value.on_change
    assert identity.changes.wait is parts.FeederSupervisor.call_args.kwargs["changed"]
    assert metrics.map_s.observe is parts.FeederSupervisor.call_args.kwargs["on_put"]
    assert metrics.map_s.observe is parts.MessageMap.call_args.kwargs["on_put"]
    assert hazelcast_map.quiet_abandoned_calls is asyncio.get_running_loop().get_exception_handler()
    is_feeder = parts.FeederSupervisor.call_args.kwargs["is_feeder"]
    assert not is_feeder(["a:5701", "b:5701"])
    assert is_feeder(["b:5701"])
    node.state.return_value = State.LEAVING
    assert not is_feeder(["b:5701"])


@pytest.fixture
def run_logging_node(monkeypatch, hosts, tmp_path):
    """Runs a node whose peers are all unreachable. `act` gets the signal to stop, and the arguments of the map."""

    async def serve(stop):
        await stop.wait()

    unreachable = UnreachableError("a:5002", "no connection")
    transport = Mock(
        call=AsyncMock(side_effect=unreachable),
        send=Mock(side_effect=unreachable),
        refuses=AsyncMock(return_value=False),
    )
    parts = {
        "PipelinedTransport": Mock(return_value=transport),
        "Server": Mock(return_value=Mock(serve=serve)),
        "malloc_tuning": Mock(),
        "threads": Mock(),
        "sys": Mock(),
    }
    for name, part in parts.items():
        monkeypatch.setattr(logging_node, name, part)
    for name in ("Settings", "Agreement"):
        monkeypatch.setattr(logging_node, name, Mock(wraps=getattr(logging_node, name)))
    monkeypatch.setattr(logging_node, "LEAVE_S", 0.0)

    async def run(act, **tables):
        signalled = asyncio.Event()
        monkeypatch.setattr(process_setup, "stop_on_signal", lambda: signalled)

        async def run_map(_settings, _options, node, *_others, **named):
            act(signalled, SimpleNamespace(node=node, **named))
            await asyncio.Future()

        await logging_node.run(
            config.check(tables), Options("b:5002", "embedded", tmp_path, None, None, None, hosts), run_map
        )

    return run


async def test_a_logging_node_uses_its_settings_and_its_peers_and_leaves_when_it_stops(run_logging_node):
    started = []

    def act(signalled, parts):
        started.append(parts)
        signalled.set()

    await run_logging_node(act, storage={"min_in_sync": 2, "assemble_s": 7, "retention_days": 3})
    logging_node.Settings.assert_called_once_with(assemble_s=7, min_in_sync=2, newcomer=False)
    topics, _replicator, _network, peers, _journal = logging_node.Agreement.call_args.args
    assert 3 == topics[""].retention_days
    assert ["a:5002"] == peers
    (parts,) = started
    assert ROSTER.nodes == parts.replicator.core.membership.configured
    assert parts.identity.profile.cluster_id == parts.journal.cluster.cluster_id.text != ""
    assert parts.replicator.core.left
    shares = memory_budget.shares(config.Config())
    logging_node.malloc_tuning.fit_into.assert_called_once_with(shares)
    logging_node.threads.fit_into.assert_called_once_with(shares.queries)
    assert IN_FLIGHT == logging_node.Server.call_args.kwargs["peer_in_flight"]
    assert State.LEAVING is parts.node.state()


async def test_a_logging_node_ends_when_its_replication_has_failed(run_logging_node):
    with pytest.raises(FatalError, match="replication failed"):
        await run_logging_node(lambda _signalled, parts: parts.replicator.broken.set())


async def test_a_logging_node_ends_when_its_journal_is_broken(run_logging_node):
    with pytest.raises(FatalError, match="journal cannot be used"):
        await run_logging_node(lambda _signalled, parts: parts.journal.health.broken.set())


async def test_a_logging_node_ends_with_the_error_of_its_map(run_logging_node):
    with pytest.raises(FatalError, match="no member"):
        await run_logging_node(Mock(side_effect=FatalError("no member")))
