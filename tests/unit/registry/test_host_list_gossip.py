"""Tests of what registry.host_list_gossip answers; tests/simulation/test_hosts.py has the exchange between hosts."""

import asyncio
from dataclasses import replace
from unittest.mock import Mock

import pytest

from common.cluster.host_roster import Roster, ports_of
from common.config import Config
from common.errors import FatalError
from common.protocol.admin import ListLeases
from common.protocol.requests_and_replies import Code, Lookup
from common.protocol.roster_exchange import HostEntry, HostsShared, ShareHosts
from registry.host_list_gossip import AGREED_S, GOSSIP_S, NOTIFY_S, Gossip
from registry.service_directory import Directory
from tests.support.memory_transport import AsyncMemoryTransport
from tests.support.nodes.peers import ScriptedPeers
from tests.support.virtual_time import in_virtual_time

A, B = HostEntry("10.0.0.1:5000"), HostEntry("10.0.0.2:5000", 1)


def answers(store, *requests):
    """The replies of the registry of host A, which is alone at first."""
    gossip = Gossip(Roster(A.address, (A,)), "logs", Directory.from_config(Config()), None, store)
    return [asyncio.run(gossip.handle(request)) for request in requests]


def gossip_of(host, transport):
    """The gossip of one of the hosts A and B."""
    return Gossip(Roster(host.address, (A, B)), "logs", Directory.from_config(Config()), transport, lambda _: None)


def test_a_change_is_stored_once_and_then_used():
    """Lookups and the status name the new host, and no longer a removed one."""
    stored, join = [], ShareHosts(cluster="logs", hosts=(A, B))
    removal = ShareHosts(cluster="logs", hosts=(A, B._replace(removed=True)))
    shared, _, members, _, leases = answers(
        stored.append, join, join, Lookup(name="hazelcast-clients"), removal, ListLeases()
    )

    assert HostsShared(hosts=(A, B)) == shared
    assert [join.hosts, removal.hosts] == [roster.entries for roster in stored]
    assert ("10.0.0.1:5701", "10.0.0.2:5701") == members.values
    assert [] == [lease for lease in leases.leases if lease.address.startswith("10.0.0.2")]


@in_virtual_time
async def test_hosts_that_agree_rarely_talk_and_a_change_is_repeated_until_it_arrives():
    """Here the other host cannot be reached when the change is made."""
    other, address = gossip_of(B, None), ports_of(B.address).registry
    own = gossip_of(A, transport := AsyncMemoryTransport({address: other.handle}))
    task = asyncio.create_task(own.run())
    await asyncio.sleep(1.5 * AGREED_S)
    assert 2 == len(transport.called)
    transport.kill(address)
    await own.handle(ShareHosts(cluster="logs", hosts=(A, B, HostEntry("10.0.0.3:5000", 2, removed=True))))
    await asyncio.sleep(2.5 * GOSSIP_S)
    transport.revive(address)
    await asyncio.sleep(GOSSIP_S)
    task.cancel()

    assert 3 == len(other.roster.entries)


def test_a_change_that_cannot_be_stored_is_neither_confirmed_nor_used():
    """Otherwise a restart would undo it."""

    def full(_roster):
        raise FatalError("no space left")

    refused, roster = answers(full, ShareHosts(cluster="logs", hosts=(A, B)), ShareHosts(cluster="logs", hosts=()))

    assert Code.FAILED == refused.code
    assert (A,) == roster.hosts


@pytest.mark.parametrize(("cluster", "hosts"), [("other", (A, B)), ("logs", (B,))])
def test_another_cluster_is_refused(cluster, hosts):
    """It has another name, or no host in common."""
    stored = []
    (reply,) = answers(stored.append, ShareHosts(cluster=cluster, hosts=hosts))

    assert Code.FORBIDDEN == reply.code
    assert [] == stored


def test_of_two_hosts_that_remove_each_other_one_stays():
    """The second command is refused. After a split both removals are stored already, and this host stays."""
    without_a, without_b = (A._replace(removed=True), B), (A, B._replace(removed=True))
    requests = [(A, B), 0], [without_b, 1], [without_a, 1], [without_a, 0]
    *_, refused, merged = answers(
        [].append, *(ShareHosts(cluster="logs", hosts=hosts, keep=keep) for hosts, keep in requests)
    )

    assert Code.FORBIDDEN == refused.code
    assert (A.address,) == Roster(A.address, merged.hosts).active


@pytest.mark.parametrize(("down_s", "is_told"), [(NOTIFY_S - 5, True), (NOTIFY_S + 5, False)])
@in_virtual_time
async def test_a_removed_host_is_called_until_it_knows_but_only_for_a_minute(down_s, is_told):
    """Later its address may belong to another cluster."""
    removed, address = gossip_of(B, None), ports_of(B.address).registry
    own = gossip_of(A, transport := AsyncMemoryTransport({address: removed.handle}))
    transport.kill(address)
    await own.handle(ShareHosts(cluster="logs", hosts=(A, B._replace(removed=True))))
    task = asyncio.create_task(own.run())
    await asyncio.sleep(down_s)
    transport.revive(address)
    await asyncio.sleep(2 * GOSSIP_S)
    calls = len(transport.called)
    await asyncio.sleep(2 * GOSSIP_S)
    task.cancel()

    assert is_told == removed.roster.is_removed
    assert calls == len(transport.called)


def test_a_host_may_join_a_cluster_that_has_fewer_hosts_than_a_removal_would_have_to_keep():
    (reply,) = answers([].append, ShareHosts(cluster="logs", hosts=(A, B), keep=3))

    assert (A, B) == reply.hosts


@in_virtual_time
async def test_a_new_cluster_id_is_stored_with_the_roster_and_the_identity_learns_of_new_hosts():
    stored, identity = [], Mock()
    gossip = Gossip(
        Roster(A.address, (A,)), "logs", Directory.from_config(Config()), None, stored.append, identity=identity
    )
    identity.profile.cluster_id = "new"
    identity.on_change("new")
    assert ["new"] == [roster.cluster_id for roster in stored]

    await gossip.handle(ShareHosts(cluster="logs", hosts=(A, B)))
    identity.use_roster.assert_called_with(stored[-1])


C = HostEntry("10.0.0.3:5000", 2)


async def run_for(gossip, seconds):
    task = asyncio.create_task(gossip.run())
    await asyncio.sleep(seconds)
    task.cancel()


@in_virtual_time
async def test_the_directory_has_the_stored_roster_from_the_start():
    members = await gossip_of(A, None).handle(Lookup(name="hazelcast-clients"))

    assert ("10.0.0.1:5701", "10.0.0.2:5701") == members.values


@in_virtual_time
async def test_a_host_learns_of_a_new_one_from_an_answer_and_keeps_calling_it():
    peers = ScriptedPeers({ports_of(B.address).registry: HostsShared(hosts=(A, B, C))})
    gossip = gossip_of(A, peers)
    await run_for(gossip, 2.5 * GOSSIP_S)

    assert (A, B, C) == gossip.roster.entries
    assert 3 == peers.asked.count(ports_of(C.address).registry)


@pytest.mark.parametrize("theirs", [(A, B), (A, B, C._replace(removed=True))], ids=["no removal", "another removal"])
@in_virtual_time
async def test_a_removed_host_is_called_again_while_its_answer_lacks_its_removal(theirs):
    peers = ScriptedPeers({ports_of(B.address).registry: HostsShared(hosts=theirs)})
    gossip = gossip_of(A, peers)
    await gossip.handle(ShareHosts(cluster="logs", hosts=(A, B._replace(removed=True), C._replace(removed=True))))
    await run_for(gossip, 2.5 * GOSSIP_S)

    assert 3 == len(peers.asked)


@in_virtual_time
async def test_a_cluster_id_for_which_the_disk_had_no_room_is_stored_soon_and_then_the_host_rests():
    store, identity = Mock(), Mock()
    peers = ScriptedPeers({ports_of(B.address).registry: HostsShared(hosts=(A, B))})
    gossip = Gossip(Roster(A.address, (A, B)), "logs", Directory.from_config(Config()), peers, store, identity=identity)
    identity.profile.cluster_id = ""
    task = asyncio.create_task(gossip.run())
    await asyncio.sleep(GOSSIP_S)
    identity.profile.cluster_id, store.side_effect = "new", FatalError("no space left")
    identity.on_change("new")
    await asyncio.sleep(2.5 * GOSSIP_S)
    assert "" == gossip.roster.cluster_id

    store.side_effect = None
    await asyncio.sleep(GOSSIP_S)
    assert "new" == gossip.roster.cluster_id
    peers.asked.clear()
    await asyncio.sleep(AGREED_S / 2)
    task.cancel()
    assert [] == peers.asked


@in_virtual_time
async def test_an_answer_names_the_invited_hosts():
    roster = replace(Roster(A.address, (A,)), invited=(B.address,))
    gossip = Gossip(roster, "logs", Directory.from_config(Config()), None, Mock())

    assert (B.address,) == (await gossip.handle(ShareHosts(cluster="logs", hosts=()))).invited
