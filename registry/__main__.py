"""Runs a registry process, for `python -m registry`."""

import asyncio
import contextlib
import os
from functools import partial
from pathlib import Path

import click
import structlog
import uvloop

from common import config, hostport
from common.cluster.cluster_id_gate import Gate
from common.cluster.host_roster import UNSTORED_SIGNAL, Roster, RosterFile, write_roster
from common.cluster.process_cluster_id import IdFollower
from common.cluster.token_file_digest import TokenDigest
from common.config import config_option
from common.errors import FatalError
from common.rpc.client import PipelinedTransport
from common.rpc.server import Server
from common.runtime import process_setup
from common.security import curve_keyring
from registry.host_list_gossip import Gossip
from registry.service_directory import Directory, parse_service_ips

log = structlog.get_logger()

OBSERVE_S = 0.25  # interval at which the in-sync directory checks its leases


@click.command()
@click.option(
    "--port", type=click.IntRange(1, 65_535), help="Port; default: that of the first of [registry] addresses."
)
@click.option("--host", help="Host to listen on; default: that of the first of [registry] addresses.")
@click.option("--service-ips", help='Addresses by service: "logging-service 127.0.0.1:5002,messages-service …".')
@config_option
def main(port: int | None, host: str | None, service_ips: str | None, path: Path) -> None:
    """Run a registry, with the addresses in config.toml or --service-ips."""
    settings = config.load(path, os.environ)
    process_setup.write_as_owner_of(path.parent / settings.storage.directory)
    if service_ips is not None:
        settings = config.with_service_ips(settings, parse_service_ips(service_ips))

    # The host and the port default to those of the first configured registry.
    first_host, first_port = hostport.split(settings.registry.addresses[0])
    address = hostport.join(host or first_host, port or first_port)
    if settings.security.keys and hostport.split(address)[0] in hostport.EVERYWHERE:
        raise FatalError(
            f"{address} cannot have a key: with keys, a registry must listen at the address that clients use"
        )
    uvloop.run(_serve(address, settings, path.parent))


async def _serve(address: str, settings: config.Config, folder: Path) -> None:
    """Assemble a registry, and answer requests until a signal stops it."""
    keys = process_setup.keyring_of(settings, folder, address)  # None if the processes talk in clear
    directory = Directory.from_config(settings, is_known=keys.has_key_of if keys else lambda _address: True)
    hosts = RosterFile.of(settings, folder)  # None unless `threefold serve` runs this registry
    identity = IdFollower.of(settings, hosts, address, is_registry=True)
    if settings.security.tokens:
        token_file = TokenDigest(folder / settings.security.tokens, is_required=bool(hosts))
        identity.token_digest = token_file.current
        directory.read_token_file = token_file.content
    # A host that has not heard of this one does not know this registry's key, but it knows that of the operator.
    transport = PipelinedTransport(
        process_setup.keyring_of(settings, folder, curve_keyring.OPERATOR) if hosts else keys
    )
    with contextlib.closing(transport):
        gate = Gate(identity, transport)
        gossip = None
        if hosts:  # the gossip handles the requests about the roster, and passes the others on to the directory
            store = partial(_store, hosts.folder)
            gossip = Gossip(hosts.roster, settings.hazelcast.cluster_name, directory, gate, store, identity=identity)
        server = Server(address, gate.guard((gossip or directory).handle), keys)
        for warning in hostport.server_warnings(address, keys=keys is not None):
            log.warning(warning)

        # Serve until a signal arrives, and then end the background tasks.
        tasks = process_setup.in_background(_observe(directory))
        if gossip:
            tasks += process_setup.in_background(gossip.run())
        await server.serve(process_setup.stop_on_signal())
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)


def _store(folder: Path, roster: Roster) -> None:
    """Write the list of hosts to the data folder.

    If that fails, signal the parent, `threefold serve`, because it cannot learn of the change from the file.
    """
    try:
        write_roster(folder, roster)
    except FatalError:
        with contextlib.suppress(OSError):
            os.kill(os.getppid(), UNSTORED_SIGNAL)
        raise


async def _observe(directory: Directory) -> None:
    """Let the in-sync directory regularly check its leases, and detect that this process was suspended."""
    while True:
        await asyncio.sleep(OBSERVE_S)
        directory.replicas.observe()


if __name__ == "__main__":
    process_setup.entry("registry", main, serves=True)()
