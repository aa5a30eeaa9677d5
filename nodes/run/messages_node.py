"""Assembles a messages node, which evaluates alert rules and summarises the log, and runs it until it is stopped."""

import asyncio
from pathlib import Path

from common import config
from common.alerts.notifications import RESTORE_MARKER
from common.client.discovery import Discovery
from common.cluster.cluster_id_gate import NetworkGate
from common.cluster.host_roster import Roster, RosterFile
from common.cluster.peer_version_check import ReleaseCheckingNetwork
from common.cluster.process_cluster_id import IdFollower
from common.cluster.registry_client import Registration
from common.rpc.client import PipelinedTransport
from common.rpc.server import Server
from common.runtime import process_setup
from common.security import curve_keyring
from nodes.alerts.destinations import Destinations
from nodes.alerts.service import AlertService
from nodes.messages_node.service import MessagesNode


async def run(
    settings: config.Config,
    identity: IdFollower,
    destinations: Destinations,
    keys: curve_keyring.Keyring | None,
    hosts: RosterFile | None,
    *,
    directory: Path,
) -> None:
    """Answer requests and take part in the alerts until a signal arrives, or until the server fails."""
    signalled = process_setup.stop_on_signal()
    stop_server = asyncio.Event()

    # Connect to the cluster, and start serving requests.
    address = identity.profile.address
    transport = PipelinedTransport(keys)
    network = NetworkGate(identity, ReleaseCheckingNetwork(transport, identity.note_outdated))
    registries = settings.registry.addresses
    discovery = Discovery(network, registries)
    heartbeat_s = settings.alerts.heartbeat_s if settings.alerts.has_heartbeat else None
    alerts = AlertService(address, discovery, destinations, heartbeat_s=heartbeat_s)
    node = MessagesNode(discovery, alerts=alerts)
    serving = asyncio.create_task(Server(address, network.guard(node.handle), keys).serve(stop_server))
    registration = Registration(
        asyncio.get_running_loop(), network, registries, name="messages-service", address=address
    )

    def use_roster(roster: Roster) -> None:
        identity.use_roster(roster)
        discovery.use_roster(roster)
        registration.use_registries(roster.registries)

    # Register this node, and start the background jobs.
    registration.renew()
    announcing = alerts.announce_restore(directory / RESTORE_MARKER)
    tasks = process_setup.in_background(alerts.run(), announcing)
    if hosts:  # under `threefold serve`, the hosts may change
        tasks += process_setup.in_background(hosts.follow(use_roster))
    await asyncio.wait({asyncio.create_task(signalled.wait()), serving}, return_when=asyncio.FIRST_COMPLETED)

    # Shut down in order: end the jobs, leave the registries, and only then stop the server.
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)  # the evaluator stores its last deliveries before another node takes over
    if answers := registration.deregister():
        await asyncio.wait(answers)
    stop_server.set()
    await serving
    transport.close()
