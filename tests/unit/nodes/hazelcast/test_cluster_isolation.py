"""Tests of when a node stops its Hazelcast member; tests/cluster/test_identity.py has real members."""

import asyncio
from unittest.mock import Mock

import pytest

from common.cluster.host_roster import Roster, RosterFile, write_roster
from common.flow_control.async_change_signal import Notifier
from common.protocol.roster_exchange import HostEntry
from nodes.hazelcast import cluster_isolation
from nodes.hazelcast.cluster_isolation import STAGGER_S, RemovedHosts
from tests.support.virtual_time import in_virtual_time
from tests.support.waiting import ManualClock

A, B, C = (f"10.0.0.{number}:5000" for number in (1, 2, 3))


def test_hazelcast_stops_while_another_cluster_calls(monkeypatch):
    """And starts again afterwards."""
    monkeypatch.setattr(cluster_isolation, "WATCH_S", 0.001)
    reasons, events = iter(["", "called", "called", ""]), []

    async def main():
        restarted = asyncio.Event()

        async def work():
            events.append("start")
            if len(events) > 1:
                restarted.set()
            try:
                await asyncio.Future()
            finally:
                events.append("stop")

        task = asyncio.create_task(cluster_isolation.run_unless(lambda: next(reasons, ""), work))
        await restarted.wait()
        task.cancel()
        await asyncio.wait([task])

    asyncio.run(main())

    assert ["start", "stop", "start", "stop"] == events


@pytest.mark.parametrize(("foreign_nodes", "wait_s"), [(set(), STAGGER_S), ({"10.0.0.3:5002"}, 0)])
def test_a_member_restarts_once_after_a_removal(tmp_path, foreign_nodes, wait_s):
    """In its turn, or at once if another cluster has the address."""
    write_roster(tmp_path, Roster(B).merged(map(HostEntry, (A, B, C))))
    hosts, clock = RosterFile(tmp_path), ManualClock()
    removed = RemovedHosts(hosts, lambda: foreign_nodes, clock)
    assert "" == removed.why_restart()
    hosts.roster = hosts.roster.without(C)
    if wait_s:
        assert "" == removed.why_restart()
    clock.now_s += wait_s

    assert [True, False] == [bool(removed.why_restart()) for _ in range(2)]


@pytest.mark.parametrize("is_own", [False, True])
def test_neither_an_earlier_removal_nor_that_of_this_host_restarts_a_member(tmp_path, is_own):
    write_roster(tmp_path, Roster(A).merged(map(HostEntry, (A, B, C))).without(C))
    hosts = RosterFile(tmp_path)
    removed = RemovedHosts(hosts, set, ManualClock())
    if is_own:
        hosts.roster = hosts.roster.without(A).without(B)
    assert "" == removed.why_restart()
    assert not removed.is_waiting


@in_virtual_time
async def test_a_removal_restarts_the_work_and_a_failure_of_the_work_is_raised(tmp_path):
    write_roster(tmp_path, Roster(A).merged(map(HostEntry, (A, B))))
    hosts, identity = RosterFile(tmp_path), Mock(foreign_calls=lambda: "", foreign_nodes=set(), changes=Notifier())

    async def work():
        if hosts.roster.removed:
            raise ZeroDivisionError
        await asyncio.sleep(1)
        hosts.roster = hosts.roster.without(B)
        identity.changes.notify()
        await asyncio.Future()

    with pytest.raises(ZeroDivisionError):
        await asyncio.wait_for(cluster_isolation.run_isolated(hosts, identity, work), 60)


def test_each_removal_waits_for_the_turn_of_this_host_anew(tmp_path):
    last = "10.0.0.4:5000"
    write_roster(tmp_path, Roster(B).merged(map(HostEntry, (A, B, C, last))))
    hosts, clock = RosterFile(tmp_path), ManualClock()
    removed = RemovedHosts(hosts, set, clock)
    for host in (C, last):
        hosts.roster = hosts.roster.without(host)
        assert "" == removed.why_restart()
        clock.now_s += STAGGER_S
        assert removed.why_restart()
        assert not removed.is_waiting


@in_virtual_time
async def test_without_a_roster_only_the_calls_of_another_cluster_stop_the_work():
    identity, events = Mock(foreign_calls=lambda: "", changes=Notifier()), []

    async def work():
        try:
            await asyncio.Future()
        finally:
            await asyncio.sleep(1)
            events.append("stopped")

    task = asyncio.create_task(cluster_isolation.run_isolated(None, identity, work))
    await asyncio.sleep(5)
    assert [] == events
    identity.foreign_calls = lambda: "another cluster calls"
    identity.changes.notify()
    await asyncio.sleep(5)
    assert ["stopped"] == events
    assert task.cancel()
