"""The command line: `python -m nodes logging --port 5002` and `python -m nodes messages --port 5001`.

Each command imports only what it runs, which saves a third of a start. It does so before the event loop runs, because
a node that stands still for an import would be fenced.
"""

# ruff: noqa: PLC0415
import gc
import logging
import os
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import click
import structlog
import uvloop

from common import config, hostport
from common.cluster.host_roster import RosterFile
from common.cluster.process_cluster_id import IdFollower
from common.config import config_option
from common.errors import FatalError
from common.runtime import cpu_instruction_check, process_setup
from common.telemetry import logs

log = structlog.get_logger()

# pyarrow loads these optional parts if it can, which takes 20 MB. The archive has a client of its own.
UNUSED_ARROW_MODULES = ("pyarrow._azurefs", "pyarrow._gcsfs", "pyarrow._hdfs", "pyarrow._s3fs", "pyarrow.dataset")

_port = click.option("--port", type=click.IntRange(1, 65_535), required=True, help="Port to listen on.")
_host = click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")


@click.group()
def main() -> None:
    """Run one node."""
    logging.getLogger("hazelcast").setLevel(logging.ERROR)  # below that it logs each lost connection several times


@main.command("messages")
@_port
@_host
@config_option
def run_messages(port: int, host: str, path: Path) -> None:
    """Run a messages node, which counts messages and evaluates alert rules."""
    from nodes.alerts.destinations import Destinations
    from nodes.run import messages_node

    settings = config.load(path, os.environ)
    process_setup.write_as_owner_of(path.parent / settings.storage.directory)
    logs.set_shows_writes(shown=settings.logs_writes, with_texts=settings.logs.texts)
    address = _reachable(host, port)
    keys = process_setup.keyring_of(settings, path.parent, address)
    for warning in hostport.server_warnings(address, keys=keys is not None):
        log.warning(warning)
    hosts = RosterFile.of(settings, path.parent)
    destinations = Destinations(settings, path.parent, path=path)
    for problem in destinations.problems():
        log.warning(problem)
    identity, directory = IdFollower.of(settings, hosts, address), path.parent / settings.storage.directory
    _run(messages_node.run(settings, identity, destinations, keys, hosts, directory=directory))


@main.command("logging")
@_port
@_host
@config_option
@click.option("--engine", "name", type=click.Choice(["hazelcast", "embedded"]), help="Overrides [storage] engine.")
@click.option("--member", help="host:port of its Hazelcast member, for a node that is not in config.toml.")
@click.option("--metrics", help="host:port at which it serves Prometheus metrics; overrides [metrics].")
def run_logging(*, port: int, host: str, path: Path, name: str | None, member: str | None, metrics: str | None) -> None:
    """Run a logging node, which stores and reads messages, and its Hazelcast member."""
    from nodes.run import logging_node

    cpu_instruction_check.check()
    sys.modules.update(dict.fromkeys(UNUSED_ARROW_MODULES))  # type: ignore[arg-type]  # None makes an import fail
    settings, address = config.load(path, os.environ), _reachable(host, port)
    process_setup.write_as_owner_of(path.parent / settings.storage.directory)
    logs.set_shows_writes(shown=settings.logs_writes, with_texts=settings.logs.texts)
    keys = process_setup.keyring_of(settings, path.parent, address)
    for warning in hostport.server_warnings(address, keys=keys is not None):
        log.warning(warning)
    options = logging_node.Options(
        address=address,
        engine=name or settings.storage.engine,
        directory=path.parent / settings.storage.directory,
        member=member,
        metrics=metrics or config.metrics_of(settings, address),
        keys=keys,
        hosts=RosterFile.of(settings, path.parent),
        config_file=path,
    )
    if options.engine == "embedded":
        _run(logging_node.run(settings, options, logging_node.without_map))
    else:
        from nodes.run import hazelcast_map

        _run(logging_node.run(settings, options, hazelcast_map.run))


def _run(node: Coroutine[Any, Any, None]) -> None:
    gc.freeze()  # as `process_setup.entry` has done for the modules that were imported earlier
    uvloop.run(node)


def _reachable(host: str, port: int) -> str:
    """Return the host:port at which the node listens, and under which the registries list it.

    Raises:
        FatalError: the host is a wildcard, which other processes cannot connect to.
    """
    if host in hostport.EVERYWHERE:
        raise FatalError(
            f"--host {host} is not an address at which other processes can connect: give the host that they use"
        )
    return hostport.join(host, port)


if __name__ == "__main__":
    process_setup.entry("nodes", main, serves=True)()
