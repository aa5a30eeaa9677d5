"""Runs a logging node: opens its journal, and starts replication, the server and the background jobs."""

import asyncio
import contextlib
import os
import shlex
import sys
from collections.abc import Callable, Coroutine, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import structlog

from common import config, hostport
from common.cluster.cluster_id_gate import NetworkGate
from common.cluster.host_roster import Roster, RosterFile
from common.cluster.peer_version_check import ReleaseCheckingNetwork
from common.cluster.process_cluster_id import profile_of
from common.config.data_folder_lookup import EARLIER_LIMITS
from common.config.notify_reloading import LiveConfig
from common.config.settings_shared_by_hosts import SecretSources, compared_values
from common.data_folder import copy_detection
from common.errors import FatalError
from common.hostport import is_loopback
from common.rpc.client import PipelinedTransport
from common.rpc.server import IN_FLIGHT, Server
from common.runtime import malloc_tuning, memory_budget, process_setup, resource_limits
from common.security import curve_keyring
from nodes.logging_node import archiving, maintenance
from nodes.logging_node.metrics import NodeMetrics
from nodes.logging_node.service import LoggingNode
from nodes.query import part_indexer
from nodes.query.resources import threads
from nodes.replication import snapshot_transfer
from nodes.replication.anti_entropy import AntiEntropy
from nodes.replication.cluster_id import NodeIdentity
from nodes.replication.core.effects import Settings
from nodes.replication.core.state_machine import Core
from nodes.replication.io_runtime import Replicator
from nodes.replication.permission_to_write_segments import SealingGate
from nodes.storage import recovery
from nodes.storage.journal import SqliteJournal
from nodes.storage.value_types import Retention, SegmentLimits
from nodes.topics.agreed_retention_limits import Agreement
from nodes.topics.migrations.earlier_limits import import_earlier_limits
from nodes.topics.retention import RetentionJob

if TYPE_CHECKING:
    from nodes.storage.archive import Bucket

log = structlog.get_logger()

LEAVE_S = 3.0  # limit for leaving the in-sync set; accepted records are confirmed within a fraction of it
# How long the event loop waits for the GIL on a single processor. Python's default of 5 ms is half of what a container
# with a tenth of a core may use in each 100 ms, so the loop would stall for whole periods.
SWITCH_S = 0.001

RunMap = Callable[..., Coroutine[Any, Any, None]]  # `hazelcast_map.run` or `without_map`


class Options(NamedTuple):
    """The options of one logging node; each address is a host:port."""

    address: str
    engine: str  # "hazelcast" or "embedded"
    directory: Path  # of its journal and logs
    member: str | None  # of its Hazelcast member, if that is not in the configuration
    metrics: str | None  # where Prometheus scrapes its metrics
    keys: curve_keyring.Keyring | None  # None if the processes talk in clear
    hosts: RosterFile | None = None  # set if `threefold serve` has started the node
    config_file: Path | None = None  # the node reports its current `[notify]`, which the status compares

    @property
    def journal(self) -> Path:
        return self.directory / f"journal-{hostport.split(self.address)[1]}.sqlite"


async def run(settings: config.Config, options: Options, run_map: RunMap) -> None:
    """Serve until the process is stopped.

    Raises:
        FatalError: the journal was lost, or the configuration has no Hazelcast member for this node.
    """
    shares = memory_budget.shares(settings)
    malloc_tuning.fit_into(shares)
    threads.fit_into(shares.queries)

    # With one processor, let threads switch sooner, so that background work cannot stall the event loop.
    if resource_limits.processors() == 1:
        sys.setswitchinterval(SWITCH_S)
    stopping = asyncio.create_task(process_setup.stop_on_signal().wait())
    nodes = options.hosts.roster.nodes if options.hosts else settings.service_ips.logging_service
    peers = [address for address in nodes if address != options.address]
    has_copied = False
    while not stopping.done():
        # `_serve` closes the journal when it returns. The next one opens it again, or the copy that has replaced it.
        copy = await _serve(settings, options, run_map, peers, stopping, has_copied=has_copied)
        if copy:
            source, identity = copy
            await _download(options, source, identity, stopping)
            has_copied = True


async def without_map(*_arguments: object, **_options: object) -> None:
    """Take the place of the map on the embedded engine, until this is cancelled."""
    log.info("embedded engine: messages are on disk, and there is no Hazelcast map")
    await asyncio.Future()


async def _download(options: Options, source: str, identity: NodeIdentity, stopping: "asyncio.Task[Any]") -> None:
    """Replace the closed journal with a copy of the files of the peer `source`.

    Meanwhile a small server tells callers that this node is joining. The download ends early if `stopping` is done.
    """
    with contextlib.closing(PipelinedTransport(options.keys)) as transport:
        network = NetworkGate(identity, transport)
        download, stop = (
            snapshot_transfer.Download(options.journal.resolve(), source, network, recovery),
            asyncio.Event(),
        )
        server = Server(options.address, network.guard(download.handle), options.keys)
        listening = asyncio.create_task(server.serve(stop))
        copying = asyncio.create_task(download.run())
        await asyncio.wait({stopping, copying}, return_when=asyncio.FIRST_COMPLETED)
        copying.cancel()
        stop.set()

        await asyncio.wait({listening, copying})


async def _serve(  # noqa: PLR0915 (it assembles the whole node, from top to bottom)
    settings: config.Config,
    options: Options,
    run_map: RunMap,
    peers: list[str],
    stopping: "asyncio.Task[Any]",
    *,
    has_copied: bool,
) -> tuple[str, NodeIdentity] | None:
    """Serve until the process is stopped, its journal must be reopened, or it should copy the files of a peer.

    `has_copied` says that it has just tried such a copy, so that it joins without another one.

    Returns: the address of that peer, and the identity with which to call it; None if there is nothing to copy.
    """
    storage = settings.storage
    metrics = NodeMetrics()
    async with contextlib.AsyncExitStack() as stack:
        # The journal comes first, because it has the cluster id, which every request to a peer must carry.
        bucket = await archiving.bucket_of(
            settings.archive, copy_detection.why_archive_is_read_only(options.journal.parent, settings)
        )
        journal = await asyncio.to_thread(_open_journal, settings, options, metrics, bucket)
        stack.push_async_callback(asyncio.to_thread, journal.close)
        if not peers and (name := await journal.repairs.newer_file()):  # No peer would send what it lacks.
            raise FatalError(
                f"{options.journal} is older than its segments, so reads would miss the messages of {name} and others: "
                f"run `threefold repair --data {shlex.quote(str(journal.folder))}`"
            )
        roster = options.hosts.roster if options.hosts else None
        identity = NodeIdentity(profile_of(settings, options.address, roster), journal, roster)
        live_config = LiveConfig(settings, options.config_file, os.environ)
        secrets = SecretSources(options.config_file.parent if options.config_file else Path(), os.environ)
        identity.setting_values = lambda: compared_values(live_config.current, secrets)
        transport = stack.enter_context(contextlib.closing(PipelinedTransport(options.keys)))
        releases = ReleaseCheckingNetwork(transport, identity.note_outdated)
        network = NetworkGate(identity, releases)
        await identity.establish(network)

        # Replication, and the jobs that decide together with the peers.
        limits = Settings(
            assemble_s=storage.assemble_s, min_in_sync=storage.min_in_sync, newcomer=bool(roster and roster.has_joined)
        )
        core = Core(
            options.address,
            identity.opened,
            settings.service_ips.logging_service,
            limits,
            now_s=asyncio.get_running_loop().time(),
        )
        replicator = Replicator(core, journal, network, settings.registry.addresses, on_change=identity.changes.notify)
        if options.hosts:
            stack.enter_context(_following_hosts(options.hosts, identity, replicator, peers))
        anti_entropy = AntiEntropy(replicator, journal, network)
        sealing = SealingGate(replicator, journal, network, storage.seal)
        agreement = Agreement(settings.all_topics, replicator, network, peers, journal)
        await import_earlier_limits(agreement, options.directory / EARLIER_LIMITS)
        retention = RetentionJob(journal, replicator, network, agreement, sealing)

        # The handlers of requests, and their server. Requests of replication go straight to the replicator.
        node = LoggingNode(
            options.address,
            options.engine,
            journal,
            replicator,
            anti_entropy,
            gate=sealing,
            agreement=agreement,
            retention=retention,
        )
        snapshots = snapshot_transfer.SnapshotSource(options.journal.resolve(), recovery)
        node.offer_snapshots(snapshots)
        server = Server(
            options.address,
            network.guard(metrics.measured(node.handle)),
            options.keys,
            direct=network.guard_direct(releases.guard_direct(metrics.measured_direct(replicator.direct))),
            peer_in_flight=IN_FLIGHT,
        )
        metrics.watch(node.report, node.health, lambda: server.refused, node.reads)
        stack.enter_context(metrics.served(options.metrics))
        await stack.enter_async_context(replicator.running())

        # Start the tasks. The end of `listening` or of one in `watched` ends the serving.
        stop = asyncio.Event()
        listening = asyncio.create_task(server.serve(stop))
        broken = [asyncio.create_task(event.wait()) for event in (journal.health.broken, replicator.broken)]
        map_task = asyncio.create_task(
            run_map(
                settings, options, node, network, metrics, journal=journal, replicator=replicator, identity=identity
            )
        )
        least_lag = min(snapshot_transfer.FAR_BEHIND, storage.segment_records)
        far_behind = asyncio.create_task(
            snapshot_transfer.wait_for_source(
                replicator, journal, network, sealing, least_lag=least_lag, has_copied=has_copied
            )
        )
        jobs = [
            sealing.run(),
            journal.maintenance.run_sealer(retries_s=3 * settings.facade.deadline_s),
            journal.maintenance.run_compactor(),
            snapshots.run(),
            anti_entropy.repair.run(),
            anti_entropy.run(),
            retention.run(),
            agreement.run(),
            node.uptime.run(),
            journal.health.disk.run(),
            live_config.follow(identity.use_settings),
            maintenance.scrub(journal, replicator),
            maintenance.measure_keys(journal),
            maintenance.check(journal),
            maintenance.release_idle_memory(),
        ]
        if bucket:
            jobs.append(
                archiving.run(settings.archive, bucket, journal, replicator, node, peers=peers, network=network)
            )
        cluster_id_task = asyncio.create_task(identity.run(network, lambda: core.in_sync))
        has_room_again = asyncio.create_task(journal.health.wait_for_room())  # the journal must then be reopened
        watched = [map_task, cluster_id_task, far_behind, has_room_again, *broken]
        background = [*watched, *process_setup.in_background(*jobs)]
        try:
            await asyncio.wait({stopping, listening, *watched}, return_when=asyncio.FIRST_COMPLETED)
            # Whatever the cause, leave the in-sync set in order, so that the peers need not wait for this node.
            node.leave()
            await replicator.leave(timeout_s=LEAVE_S)
            for essential in (map_task, cluster_id_task):
                if essential.done():
                    essential.result()  # these two end only with an exception, which this raises
            _require_intact(journal, replicator)
            if far_behind.done() and not stopping.done():
                return far_behind.result(), identity
            return None
        finally:
            for task in background:
                task.cancel()
            await asyncio.wait(background)
            stop.set()
            await listening


def _require_intact(journal: SqliteJournal, replicator: Replicator) -> None:
    if journal.health.broken.is_set():
        raise FatalError(f"the journal cannot be used any more: {journal.health.why}")
    if replicator.broken.is_set():
        raise FatalError("replication failed with an internal error, which is logged above; restart the node")


def _open_journal(
    settings: config.Config, options: Options, metrics: NodeMetrics, bucket: "Bucket | None"
) -> SqliteJournal:
    """Open this node's SQLite journal with the configured retention and memory limits. `bucket` is the archive."""
    storage = settings.storage
    journal = SqliteJournal(
        options.journal,
        settings.hazelcast.cluster_name,
        options.address,
        on_commit=metrics.commit_s.observe,
        retention=Retention(storage.retention_days, storage.retention_gb),
        sizes=SegmentLimits.for_segments_of(storage.segment_records)._replace(kinds=part_indexer.INDEXER),
        memory=memory_budget.shares(settings),
        remote=bucket,
        keeps_reserve=True,
    )
    journal.shares_machine = is_loopback(options.address)
    return journal


@contextlib.contextmanager
def _following_hosts(
    hosts: RosterFile, identity: NodeIdentity, replicator: Replicator, peers: list[str]
) -> Iterator[None]:
    """Watch the file that lists the cluster's hosts (the *roster*) while the block runs, and pass on each change.

    The list `peers` is changed in place, because the node's jobs hold references to it.
    """

    def use_roster(roster: Roster) -> None:
        identity.use_roster(roster)
        replicator.use_roster(roster)
        peers[:] = [node for node in roster.nodes if node != identity.profile.address]

    use_roster(hosts.roster)  # before the replicator's first step
    (task,) = process_setup.in_background(hosts.follow(use_roster))
    try:
        yield
    finally:
        task.cancel()
