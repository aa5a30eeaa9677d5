"""Starts the Hazelcast side of a logging node: its member process, its client, and the job that fills the map."""

import asyncio
import contextlib
from collections.abc import Collection
from functools import partial

from common import config, hostport
from common.cluster.cluster_id_gate import NetworkGate
from common.protocol.requests_and_replies import State
from common.runtime import process_setup
from nodes.hazelcast import member_name
from nodes.hazelcast.background_requests import quiet_abandoned_calls
from nodes.hazelcast.client import MapClient
from nodes.hazelcast.cluster_isolation import run_isolated
from nodes.hazelcast.feeder_supervisor import FeederSupervisor, feeder_of
from nodes.hazelcast.journal_to_map_feeder import Budget, Source
from nodes.hazelcast.map import MessageMap
from nodes.hazelcast.member_process import (
    HazelcastCluster,
    cluster_of,
    find_cluster,
    keep_running,
    running_member,
)
from nodes.logging_node.metrics import NodeMetrics
from nodes.logging_node.service import LoggingNode
from nodes.replication.cluster_id import NodeIdentity
from nodes.replication.io_runtime import Replicator
from nodes.run.logging_node import Options
from nodes.storage.journal import SqliteJournal

EMPTY_S = 0.5  # An empty node gets this long to find out whether it will copy the files of a peer.


async def run(
    settings: config.Config,
    options: Options,
    node: LoggingNode,
    network: NetworkGate,
    metrics: NodeMetrics,
    *,
    journal: SqliteJournal,
    replicator: Replicator,
    identity: NodeIdentity,
) -> None:
    """Run the Hazelcast member of the node and use the map, until this is cancelled.

    Raises:
        FatalError: the configuration has no member for this node.
    """
    asyncio.get_running_loop().set_exception_handler(quiet_abandoned_calls)
    # An empty node may be about to copy a peer's files, and would then have to stop the member again.
    if not journal.opened.vector:
        await asyncio.sleep(EMPTY_S)

    # Find the members. There are three cases: a private map on loopback; the members of the hosts in the roster of
    # `threefold serve`, which may change; or a fixed list from a registry.
    launch = settings.hazelcast.launch
    hosts = options.hosts if launch else None
    if hosts and settings.hazelcast.loopback:
        [own_member] = settings.hazelcast.clients
        cluster = HazelcastCluster(
            member_name.in_use(settings), (own_member,), own_member, {options.address: own_member}
        )
        hosts = None  # This map has one member, whichever hosts come and go.
    elif hosts:
        cluster = cluster_of(hosts.roster, member_name.in_use(settings))
    else:
        registries = settings.registry.addresses
        cluster = await find_cluster(network, registries, options.address, launch=launch, member=options.member)

    def current_cluster() -> HazelcastCluster:
        return cluster_of(hosts.roster, cluster.cluster_name) if hosts else cluster

    def is_feeder(visible: Collection[str]) -> bool:
        """True if this node is the one that copies the journal into the map, given the members that are visible."""
        listed = [replica.address for replica in replicator.core.in_sync.listed]
        return node.state() is State.READY and feeder_of(current_cluster(), listed, visible) == options.address

    def members() -> list[str]:
        """The addresses at which the client tries to connect, that of this node's own member first."""
        return sorted(current_cluster().members, key=lambda member: member != cluster.own)

    async def connect() -> None:
        client.seeds = members()
        await client.run()

    # The client, and the map that the node uses through it.
    client = MapClient(cluster.cluster_name, members())
    client.on_change = identity.changes.notify
    message_map = MessageMap(client, journal, on_put=metrics.map_s.observe)
    keeper = FeederSupervisor(
        client,
        message_map.requests,
        Source(
            journal,
            confirmed=lambda: replicator.wait_until_stable(dict(replicator.core.replica.pending)),
            arrived=lambda number: replicator.until(lambda: journal.last_arrival() > number),
        ),
        Budget(settings.hazelcast.map_bytes, age_s=60 * settings.storage.hot_minutes),
        is_feeder=is_feeder,
        changed=identity.changes.wait,
        on_put=metrics.map_s.observe,
    )
    node.use_map(message_map, keeper, own_member=cluster.own or "")
    metrics.count_missed(lambda: message_map.missed)

    # `run_isolated` keeps the client and the member away from the members of other clusters, by restarting them.
    isolated = partial(run_isolated, hosts, identity)
    jobs = [keeper.run(), isolated(connect)]
    if cluster.own:  # this node starts a member of its own, as a child process
        log_path = options.directory / "logs" / f"hazelcast-{hostport.split(options.address)[1]}.log"
        with contextlib.suppress(OSError):  # Start with an empty log. If that fails, appending may still work.
            log_path.unlink()
        start = partial(
            running_member,
            address=cluster.own,
            cluster_name=cluster.cluster_name,
            heap_mb=settings.hazelcast.heap_mb,
            log_path=log_path,
        )
        jobs.append(isolated(partial(keep_running, lambda: start(members=current_cluster().members))))
    tasks = process_setup.in_background(*jobs)
    try:
        await asyncio.Future()  # never done, so this waits for the cancellation
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
