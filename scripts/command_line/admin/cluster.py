"""`threefold cluster` starts, stops, inspects and maintains a cluster on this machine.

It also runs as `python -m scripts.cluster`. The subcommands parse options and print results; the launcher's `Cluster`
does the work. A *member* is the Hazelcast process that belongs to a logging node.
"""

import contextlib
import io
import os
import shutil
import sys
import time
from collections.abc import Callable
from functools import partial, wraps
from pathlib import Path
from typing import Any

import click
from rich.table import Table

from common import config
from common.client.discovery import LOGGING
from common.client.log_client import RetryPolicy
from common.cluster.host_roster import RosterFile
from common.config import config_option
from common.data_folder import set_aside_old_data
from common.errors import FatalError, ServiceError, StoreError
from common.protocol.admin import ConfirmLimits
from common.protocol.requests_and_replies import PAGE_MESSAGES, Page, Read
from common.runtime import process_setup
from common.telemetry import logs
from facade.alerts.cluster_status_section import AlertStatusPart
from facade.status.status_collection import StatusCollector
from facade.status.topics import cluster_command
from scripts.command_line.admin.export import connected
from scripts.launcher import confirm_retention_options
from scripts.launcher.local_cluster import ENGINES, Cluster, are_equal
from scripts.launcher.prepare_java import prepare
from scripts.shared import output
from scripts.shared.click_help_group import CommandGroup
from scripts.shared.removed_host_notice import removed_host_notice
from scripts.shared.terminal import PlainConsole

DEMO = ".demo"  # a file that marks the folder of a demo, which `down` removes
TABLE_COLUMNS = 110  # maximum width of the table of `status` for addresses on one machine
ANSWER_S = 1.0  # timeout for processes on this machine, to which a command connects first
READ_POLICY = RetryPolicy(attempt_timeout_s=ANSWER_S, deadline_s=10.0)

_numbers = click.argument("numbers", type=int, nargs=-1, required=True)
_limit = click.option(
    "--limit", type=click.IntRange(1, PAGE_MESSAGES), default=50, show_default=True, help="Show at most this many."
)
_engine = click.option("--engine", type=click.Choice(ENGINES), help="Overrides [storage] engine.")


def _with_cluster(command: Callable[..., None]) -> Callable[..., None]:
    """Decorate a subcommand so that it gets an open `Cluster` as its first argument, which is closed afterwards.

    The subcommand also gains the option `--engine`, so that users can give it before or after the subcommand's name.
    The group has stored a function that opens the cluster in the context's `obj`.
    """

    @_engine
    @wraps(command)
    def run(engine: str | None, server: str | None = None, **arguments: Any) -> None:
        # `engine` and `server` are the subcommand's own options, which win over the group's.
        open_cluster = click.get_current_context().obj
        with contextlib.closing(open_cluster(engine, server)) as cluster:
            process_setup.write_as_owner_of(cluster.folder)
            command(cluster, **arguments)

    return run


def _refuse_if_run_by_serve(cluster: Cluster) -> None:
    """Raise FatalError if `threefold serve` is in charge of the processes."""
    if cluster.settings.serve.host:  # `serve` sets this in the configuration that it writes for its processes.
        raise FatalError(
            f"`threefold serve` starts and stops the processes of {cluster.folder}: stop it with Ctrl-C or SIGTERM"
        )


@click.group(cls=CommandGroup)
@config_option
@_engine
@config.server_option()
@click.pass_context
def main(context: click.Context, path: Path, engine: str | None, server: str | None = None) -> None:
    """Run a whole cluster on this machine, or maintain a cluster of `threefold serve`."""
    # In a source checkout, its own config.toml is the default. Point out a different one in the current folder.
    here = Path(config.NAME)
    if path == config.CHECKOUT and os.path.isfile(here) and not here.samefile(path):  # noqa: PTH113
        click.echo(f"note: this is the cluster of {path}; for the one in this folder, add --config {here}", err=True)
    if server and context.invoked_subcommand != "up":
        raise click.UsageError(f"--server applies to up, not to {context.invoked_subcommand}")

    # Each subcommand builds the Cluster by calling this. Its own --engine and --server win over the group's.
    context.obj = lambda later_engine, later_server: Cluster(
        path, engine=later_engine or engine, server=later_server or server, prefers_waitress=True
    )


@main.command()
@config.server_option()
@_with_cluster
def up(cluster: Cluster) -> None:
    """Start all processes that are not running. Return when the cluster is ready.

    The facade runs on waitress, unless --server or the configuration chooses a server or HTTPS.
    """
    _refuse_if_run_by_serve(cluster)
    began_s = time.monotonic()

    # Hazelcast members will be started, so find Java and download the jar first.
    if any(spec.member for spec in cluster.specs):
        prepare(click.echo)
    starts_processes = any(cluster.process(spec) is None for spec in cluster.specs)
    cluster.up(click.echo)
    if starts_processes:
        cluster.wait_for_members(click.echo)
    outcome = f"ready in {time.monotonic() - began_s:.1f} s" if starts_processes else "the cluster is up already"
    click.echo(f"{outcome}: {cluster.settings.facade.local_url}")


@main.command()
@_with_cluster
def status(cluster: Cluster) -> None:
    """Show all processes. Exit with 1 if one of them is not ready."""
    table = Table("process", "address", "pid", "state", "Hazelcast member", "members seen")
    rows = cluster.status()
    for row in rows:
        state = row.state
        if not state:
            state = "no answer" if row.pid else "down"
        members_seen = str(row.members) if row.spec.member else ""
        table.add_row(row.spec.name, row.spec.address, str(row.pid or ""), state, row.spec.member or "", members_seen)
    console = PlainConsole()
    console.width = max(console.width, TABLE_COLUMNS)  # so that addresses are never truncated, even in a file
    console.print(table)
    if any(row.pid for row in rows):
        with output.while_read():
            output.warnings(_warnings(cluster))
    sys.exit(0 if all(row.ready for row in rows) else 1)


def _warnings(cluster: Cluster) -> list[str]:
    """Collect the cluster's status and return its warnings. The list is empty if no registry answers."""
    with connected(cluster.settings, cluster.path.parent) as client:
        server_address = cluster.settings.facade.address  # The server runs on this machine, so it has the same clock.
        command_of = partial(cluster_command, cluster.settings, cluster.path)
        parts = [AlertStatusPart(client, answer_s=ANSWER_S)]
        collector = StatusCollector(client, parts=parts, own=server_address, command_of=command_of, answer_s=ANSWER_S)
        return collector.collect().warnings


@main.command()
@_limit
@_with_cluster
def received(cluster: Cluster, limit: int) -> None:
    """Show which logging node received each of the newest messages."""
    cluster.require_running_node()
    # One more message tells whether the table is complete.
    read = Read(after="", limit=min(limit + 1, PAGE_MESSAGES), newest_first=True)
    try:
        with connected(cluster.settings, cluster.path.parent) as client:
            page = client.ask(LOGGING, read, Page, policy=READ_POLICY)
    except ServiceError as error:
        raise FatalError(f"{error}; `threefold cluster status` shows the processes") from error
    numbers = {node: number for number, node in enumerate(cluster.logging_nodes(), 1)}
    table = Table("message", "logging node")
    for message in reversed(page.entries[:limit]):
        node = f"{numbers[message.node]} ({message.node})" if message.node in numbers else message.node or "unknown"
        table.add_row(message.msg, node)
    PlainConsole().print(table)
    if page.next is not None or len(page.entries) > limit:
        _note_older_rows(table.row_count)


@main.command("map")
@_limit
@_with_cluster
def show_map(cluster: Cluster, limit: int) -> None:
    """Show the newest entries of the Hazelcast map, as its members have them."""
    if cluster.engine != "hazelcast":
        raise FatalError("this cluster has no map, because it uses the embedded engine: see docs/internals/map.md")
    from nodes.hazelcast import member_name  # noqa: PLC0415 (only this command needs it)
    from nodes.hazelcast.map_contents import read_map  # noqa: PLC0415 (imports Hazelcast's client)

    # The client logs each step of its connection, which would bury the table.
    logs.configure("threefold", io.TextIOWrapper(io.BytesIO()))
    try:
        texts, members = read_map(member_name.in_use(cluster.settings), cluster.settings.hazelcast.clients)
    except StoreError as error:
        raise FatalError(f"{error}; `threefold cluster status` shows the processes") from error
    table = Table("key", "value")
    for message_id in sorted(texts)[-limit:]:
        table.add_row(message_id, texts[message_id])
    PlainConsole().print(table)
    click.echo(f"entries: {len(texts):,}; members: {', '.join(members)}")
    if len(texts) > limit:
        _note_older_rows(table.row_count)


def _note_older_rows(shown: int) -> None:
    click.echo(f"note: the table has only the newest {shown:,}; --limit shows up to {PAGE_MESSAGES:,}", err=True)


@main.command()
@_numbers
@_with_cluster
def kill(cluster: Cluster, numbers: tuple[int, ...]) -> None:
    """Kill logging nodes NUMBERS and their members at once (SIGKILL)."""
    _refuse_if_run_by_serve(cluster)
    pids = cluster.kill(numbers)
    click.echo(f"killed logging node {', '.join(map(str, numbers))} (processes {', '.join(map(str, pids))})")


@main.command()
@_numbers
@_with_cluster
def start(cluster: Cluster, numbers: tuple[int, ...]) -> None:
    """Start logging nodes NUMBERS, and wait until they are ready."""
    _refuse_if_run_by_serve(cluster)
    cluster.start(numbers, click.echo)


@main.command()
@click.argument("numbers", type=int, nargs=-1)
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@_with_cluster
def wipe(cluster: Cluster, numbers: tuple[int, ...], yes: bool) -> None:
    """Remove the journals of NUMBERS, or of all logging nodes. The nodes must be down."""
    whose = f"of logging node {', '.join(map(str, numbers))}" if numbers else "of this cluster"
    every_number = range(1, len(cluster.settings.service_ips.logging_service) + 1)

    # Name each affected folder once. A journal may be a symbolic link to another disk, so links are resolved.
    journals = [cluster.journal(number).resolve() for number in numbers or every_number]
    distinct_folders = dict.fromkeys(str(journal.parent) for journal in journals)
    where = " and ".join(distinct_folders)

    # Folders with data that was set aside earlier are not wiped, so the user is told about them.
    set_aside_folders = set_aside_old_data.folders(cluster.folder)
    if not yes:
        click.confirm(f"Remove every message {whose} in {where}?", abort=True)
    removed = cluster.wipe(numbers, lambda text: output.warnings([text]))
    click.echo(f"removed {len(removed)} file{'' if len(removed) == 1 else 's'} from {where}")
    for folder in set_aside_folders:
        click.echo(f"note: the wipe leaves the messages that were set aside in {folder.resolve()}", err=True)


@main.command()
@_with_cluster
def verify(cluster: Cluster) -> None:
    """Compare and repair the journals of all nodes. Exit with 1 if they still differ."""
    table = Table("logging node", "messages", "digest", "repaired")
    reports = cluster.verify()
    for row in reports:
        table.add_row(row.node, str(row.messages), f"{row.digest:x}", str(row.repaired))
    PlainConsole().print(table)
    click.echo("messages of the last 30 s are not compared: they may still be in flight")
    unanswered = sorted(set(cluster.logging_nodes()) - {row.node for row in reports})
    if unanswered:
        click.echo(f"warning: no answer, so not compared: {', '.join(unanswered)}", err=True)
    if not are_equal(reports):
        raise FatalError("the journals differ: run `verify` again while no records with old times arrive")


@main.command()
@_with_cluster
def compact(cluster: Cluster) -> None:
    """Seal and merge the messages of all nodes now. Return when the space is free."""
    table = Table("logging node", "MB before", "MB now", "segments")
    results = cluster.compact()
    for row in results:
        table.add_row(row.node, f"{row.before_bytes / 1e6:,.1f}", f"{row.journal_bytes / 1e6:,.1f}", str(row.segments))
    PlainConsole().print(table)
    unanswered = sorted(set(cluster.logging_nodes()) - {row.node for row in results})
    if unanswered:
        click.echo(f"warning: no answer, so not compacted: {', '.join(unanswered)}", err=True)


@main.command(
    "confirm-retention",
    epilog="\b\nExample:\n  threefold cluster confirm-retention 10.0.0.3 retention_gb=50 debug.retention_days=3",
)
@click.argument("address")
@click.argument("limits", nargs=-1)
@_with_cluster
def confirm_retention(cluster: Cluster, address: str, limits: tuple[str, ...]) -> None:
    """Confirm LIMITS of retention on behalf of the host ADDRESS, which is down.

    They count as its settings until it returns, so messages beyond them may be removed at once, permanently. `threefold
    status` prints the command when a host that is down keeps a limit from applying.
    """
    node = confirm_retention_options.node_named(address, cluster.logging_nodes())
    request = ConfirmLimits(
        host=node, limits=confirm_retention_options.parse_limits(limits, cluster.settings.all_topics)
    )
    reports = cluster.confirm_limits(request)
    click.echo(f"confirmed in the name of {node}, until it returns")
    for line in confirm_retention_options.outcome(request, reports):
        click.echo(line)


@main.command()
@_with_cluster
def down(cluster: Cluster) -> None:
    """Stop all processes. Accepted requests are answered first."""
    _refuse_if_run_by_serve(cluster)
    cluster.down()
    # The file DEMO marks the folder of a demo, which is deleted with its data.
    if (cluster.path.parent / DEMO).exists():
        shutil.rmtree(cluster.path.parent)
    click.echo("the cluster is down")


@main.command()
@click.argument("address")
@click.option("--force", is_flag=True, help="Remove it even if it is down or out of sync, at the risk of data loss.")
@_with_cluster
def remove(cluster: Cluster, address: str, force: bool) -> None:
    """Retire the host ADDRESS of `threefold serve`. Run this on any host of the cluster.

    It refuses if that host may have the only copy of a message. The host stops by itself, and keeps its data folder.
    """
    if not (hosts := RosterFile.of(cluster.settings, cluster.path.parent)):
        raise FatalError(
            "found no running `threefold serve`: run this on a host of the cluster, with its --data or --config"
        )
    client = cluster.hosts_client(hosts.roster)
    host, roster = client.remove(hosts.roster, address, force=force, min_in_sync=cluster.settings.storage.min_in_sync)
    if not client.wait_until_stopped(host):
        raise FatalError(f"{host} is removed, but it has not stopped yet: see its log")
    click.echo(f"removed {host}; remaining hosts: {', '.join(roster.active)}")
    if cluster.settings.security.keys:
        click.echo(f"note: {removed_host_notice(host)}", err=True)
    else:
        click.echo(f"note: the hosts run without --secrets, so {host} can still read, write and join again", err=True)
