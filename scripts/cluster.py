"""A cluster on this machine: its processes and their state, and `python -m scripts.cluster`, which runs it."""

import contextlib
import os
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial, wraps
from itertools import pairwise
from pathlib import Path
from typing import Any

import click
import psutil
from msgspec import structs
from rich.table import Table

from common import config, hostport, ids, process
from common.cluster.gate import BlockingGate
from common.cluster.identity import IdFollower, profile_of
from common.cluster.roster import Roster, RosterFile
from common.config import config_option
from common.errors import DisconnectedError, FatalError, PeerError, TimedOutError, UnreachableError
from common.protocol.admin import Compact, Compacted
from common.protocol.messages import Ping, State, Status
from common.protocol.replication import Verified, Verify
from common.rpc.client import SingleTransport, ask
from common.security import keyring
from facade.status.collector import StatusCollector
from nodes.storage.maintenance import backup
from nodes.storage.maintenance.migrations import ADOPTED, EMBEDDED
from scripts.export import connected
from scripts.launcher import ports, processes
from scripts.launcher.hosts import HostsClient
from scripts.launcher.ping import ask_facade
from scripts.prepare import prepare
from scripts.shared import output

Progress = Callable[[str], None]
ENGINES = ("hazelcast", "embedded")
UP_S = 120.0  # timeout of a start; 5 s measured on 2 cores, 60 s beside several other clusters
MEET_S = 45.0  # how long a launch waits for the Hazelcast members to form one cluster; it usually takes 5 s
PING_S = 0.25  # timeout of a ping on this machine
BUSY_S = 5.0  # timeout of a ping that decides whether a node is left out
# Timeouts for work that grows with the log. The connection's heartbeats notice a dead node much earlier.
VERIFY_S = 3_600.0
COMPACT_S = 86_400.0
VERIFIED_AGE_MS = 30_000  # minimum age of messages that are compared: younger ones may be in flight
FREED_S = 1.0  # wait for the ports of a process that was just killed: its threads end one after the other
DEMO = ".demo"  # a file that marks the folder of a demo, which `down` removes
TABLE_COLUMNS = 110  # maximum width of the table of `status` for addresses on one machine
ANSWER_S = 1.0  # timeout for processes on this machine, to which a command connects first
_STOP_ORDER = ("facade", "nodes logging", "nodes messages", "registry")


@dataclass(frozen=True, slots=True)
class Part:
    """One process of the cluster.

    Attributes:
        name: "registry-1", "messages-1", "logging-1" …, "facade".
        address: host:port at which it listens.
        arguments: the command line after `python -m`.
        member: host:port of the Hazelcast member that it starts, or None.
    """

    name: str
    address: str
    arguments: tuple[str, ...]
    member: str | None = None


@dataclass(frozen=True, slots=True)
class PartStatus:
    """The state of a part: its process id (None if it is down), and its reply to a ping ("" if there is none)."""

    part: Part
    pid: int | None
    state: str
    members: int

    @property
    def ready(self) -> bool:
        return self.state == State.READY


class Cluster:
    """The processes of the cluster that config.toml describes; with the serve.toml of a host, those of that host.

    Args:
        path: the config.toml.
        environ: the environment of the processes; its settings override those of the file.
        engine: overrides `[storage] engine`; a running cluster keeps its engine.
        more: parts in addition to those in the file.
        within: returns a command prefix for a part, for example to run it in a network namespace.

    Attributes:
        path: the config.toml, absolute.
        settings: its content.
        engine: "hazelcast" or "embedded".
        parts: all processes, also those that do not run.
        transport: asks them, with the operator's key if there are keys.
    """

    def __init__(
        self,
        path: Path,
        *,
        environ: Mapping[str, str] = os.environ,
        engine: str | None = None,
        more: Iterable[Part] = (),
        within: Callable[[Part], tuple[str, ...]] = lambda _part: (),
    ) -> None:
        self._within = within
        self._environ = environ
        self.path = path.resolve()
        self.settings = config.load(self.path, environ)
        running = [arguments for arguments, _ in processes.running() if str(self.path) in arguments]
        engines = (arguments[arguments.index("--engine") + 1] for arguments in running if "--engine" in arguments)
        self.engine = next(engines, engine or self.settings.storage.engine)
        self.parts = (*self._all_parts(), *more)
        self._known: dict[tuple[str, ...], psutil.Process] = {}  # by _identity
        self._started: dict[str, int] = {}  # the process id of each part that was started here
        self.transport = SingleTransport(process.keyring_of(self.settings, self.path.parent, keyring.OPERATOR))

    def up(self, progress: Progress) -> None:
        """Start all parts that do not run, and wait until all are ready.

        Raises:
            FatalError: a port is taken, or a process ended or was not ready within UP_S.
        """
        self._start([part for part in self.parts if self.process(part) is None], progress)

    def wait_for_members(self, progress: Progress, *, timeout_s: float = MEET_S) -> None:
        """Wait until each logging node sees all Hazelcast members. A timeout is only reported, because nodes serve."""
        if self.engine != "hazelcast":
            return
        nodes = [part for part in self.parts if part.name.startswith("logging-")]
        expected = len(nodes) if self.settings.hazelcast.launch else 1  # the size of the user's own cluster is unknown

        def seen() -> int:
            return min(self._status(node).members for node in nodes)

        if processes.wait_until(lambda: seen() >= expected, timeout_s):
            progress("the Hazelcast members have met")
        else:
            progress(
                f"the Hazelcast members have not met within {timeout_s:.0f} s, so reads use the disk for now: "
                f"see {self.folder / 'logs'}"
            )

    def start(self, numbers: Iterable[int], progress: Progress) -> None:
        """Start logging nodes by number, 1 to N; raises FatalError if one runs already or does not become ready."""
        parts = self._logging(numbers)
        if running := [part.name for part in parts if self.process(part)]:
            raise FatalError(f"{', '.join(running)} is running already")
        self._start(parts, progress)

    def kill(self, numbers: Iterable[int]) -> list[int]:
        """Kill logging nodes and their members with SIGKILL, all at once; returns the process ids.

        Raises:
            FatalError: a node does not exist or does not run; then nothing is killed.
        """
        victims = []
        for part in self._logging(numbers):
            if (process := self.process(part)) is None:
                raise FatalError(f"{part.name} is not running")
            victims += processes.tree(process)
        processes.end(victims, psutil.Process.kill)
        return [victim.pid for victim in victims]

    def wipe(self, numbers: Iterable[int]) -> list[Path]:
        """Remove the journals of logging nodes, of all nodes if `numbers` is empty; returns the removed files.

        Raises:
            FatalError: a node runs, whoever started it, or does not exist; then nothing is removed.
        """
        parts = self._logging(numbers) or [part for part in self.parts if part.name.startswith("logging-")]
        if running := [part.name for part in parts if self.process(part) or not ports.is_free(part.address)]:
            how = f", with SIGTERM to the `threefold serve` of {self.folder}" if self.settings.serve.host else ""
            raise FatalError(f"{', '.join(running)} is running: stop it first{how}")
        names = sorted(journal_name(part.address) for part in parts)
        if len(parts) == len(self.settings.service_ips.logging_service):
            names += [EMBEDDED, EMBEDDED + ADOPTED]  # else the next start would adopt an earlier version's messages
        return [path for name in names for path in backup.remove(self.folder / name)]

    def verify(self) -> list[Verified]:
        """Let each logging node that answers compare its journal with those of the others, and repair it.

        A repair at one node can change a node that has reported already. So if the reports differ after a repair, all
        nodes compare once more, and `repaired` is the sum of both rounds.

        Raises:
            FatalError: no node answers, or one does not finish.
        """
        request = Verify(until=ids.last_id(ids.now_ms() - VERIFIED_AGE_MS))
        gate, nodes = self._own_nodes()

        def compare() -> list[Verified]:
            try:
                return [ask(gate, node.address, request, Verified, timeout_s=VERIFY_S) for node in nodes]
            except PeerError as error:
                raise FatalError(f"a node could not compare its journal: {error}") from error

        first = compare()
        if _are_equal(first) or not any(row.repaired for row in first):
            return first
        rounds = zip(first, compare(), strict=True)
        return [structs.replace(row, repaired=earlier.repaired + row.repaired) for earlier, row in rounds]

    def compact(self) -> list[Compacted]:
        """Let each logging node that answers seal and merge everything, one after the other.

        Raises:
            FatalError: no node answers, or one may not seal or fails.
        """
        gate, nodes = self._own_nodes()
        try:
            return [ask(gate, node.address, Compact(), Compacted, timeout_s=COMPACT_S) for node in nodes]
        except PeerError as error:
            raise FatalError(f"{error.address} was not compacted: {error.reason}") from error

    def is_ready(self, number: int) -> bool:
        """True if a logging node serves, whoever started it."""
        (part,) = self._logging([number])
        try:
            return ask(self.transport, part.address, Ping(), Status, timeout_s=BUSY_S).state is State.READY
        except PeerError:
            return False

    def hosts_client(self, roster: Roster) -> HostsClient:
        """A client for the hosts of `threefold serve` that calls only those of the cluster of a roster."""
        identity = IdFollower(profile_of(self.settings, roster=roster), roster)
        return HostsClient(BlockingGate(identity, self.transport), self.settings.hazelcast.cluster_name)

    def logging_nodes(self) -> tuple[str, ...]:
        """The host:port of each logging node of the cluster, also of those on the other hosts of `threefold serve`."""
        hosts = RosterFile.of(self.settings, self.path.parent)
        return hosts.roster.nodes if hosts else self.settings.service_ips.logging_service

    def _own_nodes(self) -> tuple[BlockingGate, list[Part]]:
        """A transport for this cluster alone, and those of its logging nodes that answer."""
        hosts = RosterFile.of(self.settings, self.path.parent)
        gate = BlockingGate(IdFollower.of(self.settings, hosts), self.transport)
        parts = [part for part in self.parts if part.name.startswith("logging-")]
        if self.settings.serve.host:
            parts = [Part("logging", address, ()) for address in self.logging_nodes()]
        nodes = [part for part in parts if self._answers(part, BUSY_S, gate)]
        if not nodes:
            if self.settings.serve.host:
                raise FatalError(f"no logging node answers: check that `threefold serve` runs in {self.folder}")
            raise FatalError("no logging node answers: start the cluster with `up` first")
        return gate, nodes

    def status(self) -> list[PartStatus]:
        return [self._status(part) for part in self.parts]

    def end(self, parts: Iterable[Part] | None = None) -> None:
        """Kill the processes of some parts with SIGKILL; None: all."""
        found = self._find_all().values() if parts is None else filter(None, map(self.process, parts))
        processes.end([child for process in found for child in processes.tree(process)], psutil.Process.kill)

    def down(self) -> None:
        """Stop all processes with SIGTERM, the facade first and the registry last; kill those that hang.

        Raises:
            FatalError: a process with another configuration answers at an address of the cluster.
        """
        # One after the other, so that the others confirm the last records of each.
        found = self._find_all()
        for key in sorted(found, key=lambda key: _STOP_ORDER.index(key[0])):
            tree = processes.tree(found[key])
            processes.end(tree[:1], psutil.Process.terminate)
            processes.end(tree, psutil.Process.kill)
        if others := [part for part in self.parts if not ports.is_free(part.address) and self._answers(part)]:
            names = ", ".join(f"{part.name} at {part.address}" for part in others)
            raise FatalError(f"still running: {names}; stop them where they were started, such as in a service manager")

    def process(self, part: Part) -> psutil.Process | None:
        """The process of a part; None if it does not run."""
        key = _identity(part.arguments)
        if key not in self._known or processes.gone(self._known[key]):
            self._known = self._find_all()
        return self._known.get(key)

    def last_line(self, name: str) -> str:
        """The last line and path of the log of a part, and its exit status if it was started here and has ended."""
        path = self.folder / "logs" / f"{name}.log"
        lines = path.read_text(errors="replace").splitlines() if path.is_file() else []
        status = processes.exit_status(self._started.get(name, 0))
        ended = "" if status is None else f"exit status {status}, "
        return f"{lines[-1] if lines else 'it wrote nothing'} ({ended}see {path})"

    @property
    def folder(self) -> Path:
        """The folder of journals and logs."""
        return self.path.parent / self.settings.storage.directory

    def journal(self, number: int) -> Path:
        """The path of the journal of a logging node, 1 to N."""
        (part,) = self._logging([number])
        return self.folder / journal_name(part.address)

    def close(self) -> None:
        """Close the sockets of this object; the processes keep running."""
        self.transport.close()

    def _all_parts(self) -> Iterable[Part]:
        settings, file = self.settings, ("--config", str(self.path))
        for number, address in enumerate(settings.registry.addresses, 1):
            yield Part(f"registry-{number}", address, ("registry", *_at(address), *file))
        for number, address in enumerate(settings.service_ips.messages_service, 1):
            yield Part(f"messages-{number}", address, ("nodes", "messages", *_at(address), *file))
        launch = settings.hazelcast.launch and self.engine == "hazelcast"
        members = settings.hazelcast.clients if launch else ()
        for index, address in enumerate(settings.service_ips.logging_service):
            command = ("nodes", "logging", *_at(address), "--engine", self.engine, *file)
            yield Part(f"logging-{index + 1}", address, command, members[index] if launch else None)
        yield Part("facade", settings.facade.address, ("facade", *file))

    def _logging(self, numbers: Iterable[int]) -> list[Part]:
        by_name = {part.name: part for part in self.parts}
        nodes = len(self.settings.service_ips.logging_service)
        wanted = sorted(set(numbers))
        if wrong := [number for number in wanted if not 1 <= number <= nodes]:
            raise FatalError(f"there is no logging node {wrong[0]}: they are numbered 1 to {nodes}")
        return [by_name[f"logging-{number}"] for number in wanted]

    def _start(self, parts: list[Part], progress: Progress) -> None:
        """Start parts that do not run, and wait until they are ready."""
        for part in parts:
            for address in filter(None, (part.address, part.member)):
                if not processes.wait_until(partial(ports.is_free, address), FREED_S):
                    raise FatalError(f"{part.name} cannot start: {address} {processes.owner(address)}")
        try:
            self._start_now(parts, progress)
        except KeyboardInterrupt:
            self.end(parts)
            progress("interrupted: the processes that were started have been stopped")
            raise

    def _start_now(self, parts: list[Part], progress: Progress) -> None:
        for part in parts:
            log = self.folder / "logs" / f"{part.name}.log"
            pid = processes.start(part.arguments, log, environ=self._environ, within=self._within(part))
            self._started[part.name] = pid
            with contextlib.suppress(psutil.NoSuchProcess):
                self._known[_identity(part.arguments)] = psutil.Process(pid)
        for part in parts:
            ends_s = time.monotonic() + UP_S
            while not (status := self._status(part)).ready:
                if status.pid is None or time.monotonic() > ends_s:
                    what = "ended" if status.pid is None else f"is not ready after {UP_S:.0f} s"
                    raise FatalError(f"{part.name} {what}: {self.last_line(part.name)}")
                time.sleep(processes.POLL_S)
            progress(f"{part.name} at {part.address}: ready")

    def _find_all(self) -> dict[tuple[str, ...], psutil.Process]:
        """The processes of this cluster, whoever started them: those of its parts, and others with its config.toml."""
        parts = {_identity(part.arguments) for part in self.parts}
        found = {_identity(arguments): process for arguments, process in processes.running()}
        ours = {key: process for key, process in found.items() if key in parts or str(self.path) in key}
        return {key: process for key, process in ours.items() if key[0] in _STOP_ORDER}

    def _answers(self, part: Part, timeout_s: float = PING_S, gate: BlockingGate | None = None) -> bool:
        """Whether a process of Threefold answers at the address of a part; a service manager may have started it."""
        try:
            if part.name.startswith("facade"):
                ask_facade(part.address, "/livez", tls=self.settings.facade.has_tls)
            else:
                ask(gate or self.transport, part.address, Ping(), Status, timeout_s=timeout_s)
        except (UnreachableError, TimedOutError, DisconnectedError, FatalError):
            return False
        except PeerError:
            pass  # a refusal is an answer
        return True

    def _status(self, part: Part) -> PartStatus:
        process = self.process(part)
        if process is None:
            return PartStatus(part, None, "", 0)
        try:
            if part.name.startswith("facade"):
                ask_facade(part.address, "/readyz", tls=self.settings.facade.has_tls)
                return PartStatus(part, process.pid, State.READY, 0)
            status = ask(self.transport, part.address, Ping(), Status, timeout_s=PING_S)
        except (PeerError, FatalError):
            return PartStatus(part, process.pid, "", 0)
        return PartStatus(part, process.pid, status.state, status.members)


def _identity(arguments: tuple[str, ...]) -> tuple[str, ...]:
    """Identify a process by its command line: the program, its host, its port and its config.toml."""
    program = next((at for at, argument in enumerate(arguments) if argument.startswith("-")), len(arguments))
    options = dict(pairwise(arguments))
    host, port = options.get("--host", "127.0.0.1"), options.get("--port", "")
    return " ".join(arguments[:program]), host, port, options.get("--config", "")


def journal_name(address: str) -> str:
    """The file name of the journal of the logging node at host:port."""
    return f"journal-{hostport.split(address)[1]}.sqlite"


def _at(address: str) -> tuple[str, ...]:
    host, port = hostport.split(address)
    return "--host", host, "--port", str(port)


# The commands


_numbers = click.argument("numbers", type=int, nargs=-1, required=True)


_engine = click.option("--engine", type=click.Choice(ENGINES), help="Overrides [storage] engine.")


def _with_cluster(command: Callable[..., None]) -> Callable[..., None]:
    """Pass the cluster to a subcommand, which accepts `--engine` like its group."""

    @_engine
    @wraps(command)
    def run(engine: str | None, **arguments: Any) -> None:
        with contextlib.closing(click.get_current_context().obj(engine)) as cluster:
            command(cluster, **arguments)

    return run


def _refuse_served(cluster: Cluster) -> None:
    """Raise FatalError if `threefold serve` is in charge of the processes."""
    if cluster.settings.serve.host:
        raise FatalError(
            f"`threefold serve` starts and stops the processes of {cluster.folder}: stop it with Ctrl-C or SIGTERM"
        )


@click.group()
@config_option
@_engine
@click.pass_context
def main(context: click.Context, path: Path, engine: str | None) -> None:
    """Run a whole cluster on this machine, or maintain a cluster of `threefold serve`."""
    here = Path(config.NAME)
    if path == config.CHECKOUT and here.is_file() and not here.samefile(path):
        click.echo(f"note: this is the cluster of {path}; for the one in this folder, add --config {here}", err=True)
    context.obj = lambda later_engine: Cluster(path, engine=later_engine or engine)


@main.command()
@_with_cluster
def up(cluster: Cluster) -> None:
    """Start all processes that are not running. Return when the cluster is ready."""
    _refuse_served(cluster)
    began_s = time.monotonic()
    if any(part.member for part in cluster.parts):
        prepare(click.echo)
    is_new = any(cluster.process(part) is None for part in cluster.parts)
    cluster.up(click.echo)
    if is_new:
        cluster.wait_for_members(click.echo)
    what = f"ready in {time.monotonic() - began_s:.1f} s" if is_new else "the cluster is up already"
    click.echo(f"{what}: {cluster.settings.facade.local_url}")


@main.command()
@_with_cluster
def status(cluster: Cluster) -> None:
    """Show all processes. Exit with 1 if one of them is not ready."""
    table = Table("process", "address", "pid", "state", "Hazelcast member", "members seen")
    found = cluster.status()
    for row in found:
        state = row.state or ("no answer" if row.pid else "down")
        seen = str(row.members) if row.part.member else ""
        table.add_row(row.part.name, row.part.address, str(row.pid or ""), state, row.part.member or "", seen)
    console = output.PlainConsole()
    console.width = max(console.width, TABLE_COLUMNS)  # so that addresses are never truncated, even in a file
    console.print(table)
    if any(row.pid for row in found):
        with output.while_read():
            output.warnings(_warnings(cluster))
    sys.exit(0 if all(row.ready for row in found) else 1)


def _warnings(cluster: Cluster) -> list[str]:
    """The warnings of the cluster's status; empty if no registry answers."""
    with connected(cluster.settings, cluster.path.parent) as client:
        own = cluster.settings.facade.address  # it runs on this machine, and has its clock
        return StatusCollector(client, own=own, answer_s=ANSWER_S).collect().warnings


@main.command()
@_numbers
@_with_cluster
def kill(cluster: Cluster, numbers: tuple[int, ...]) -> None:
    """Kill logging nodes NUMBERS and their members at once (SIGKILL)."""
    _refuse_served(cluster)
    pids = cluster.kill(numbers)
    click.echo(f"killed logging node {', '.join(map(str, numbers))} (processes {', '.join(map(str, pids))})")


@main.command()
@_numbers
@_with_cluster
def start(cluster: Cluster, numbers: tuple[int, ...]) -> None:
    """Start logging nodes NUMBERS, and wait until they are ready."""
    _refuse_served(cluster)
    cluster.start(numbers, click.echo)


@main.command()
@click.argument("numbers", type=int, nargs=-1)
@click.option("-y", "--yes", is_flag=True, help="Do not ask for confirmation.")
@_with_cluster
def wipe(cluster: Cluster, numbers: tuple[int, ...], yes: bool) -> None:
    """Remove the journals of NUMBERS, or of all logging nodes. The nodes must be down."""
    whose = f"of logging node {', '.join(map(str, numbers))}" if numbers else "of this cluster"
    if not yes:
        click.confirm(f"Remove every message {whose} in {cluster.folder}?", abort=True)
    removed = cluster.wipe(numbers)
    click.echo(f"removed {len(removed)} file{'' if len(removed) == 1 else 's'}")


@main.command()
@_with_cluster
def verify(cluster: Cluster) -> None:
    """Compare and repair the journals of all nodes. Exit with 1 if they still differ."""
    table = Table("logging node", "messages", "digest", "repaired")
    found = cluster.verify()
    for row in found:
        table.add_row(row.node, str(row.messages), f"{row.digest:x}", str(row.repaired))
    output.PlainConsole().print(table)
    click.echo("messages of the last 30 s are not compared: they may still be in flight")
    if silent := sorted(set(cluster.logging_nodes()) - {row.node for row in found}):
        click.echo(f"warning: no answer, so not compared: {', '.join(silent)}", err=True)
    if not _are_equal(found):
        raise FatalError(
            "the journals differ: run `verify` again while no records with old times arrive, and all nodes are upgraded"
        )


def _are_equal(journals: list[Verified]) -> bool:
    return len({(journal.messages, journal.digest) for journal in journals}) <= 1


@main.command()
@_with_cluster
def compact(cluster: Cluster) -> None:
    """Seal and merge the messages of all nodes now. Return when the space is free."""
    table = Table("logging node", "MB before", "MB now", "segments")
    results = cluster.compact()
    for row in results:
        table.add_row(row.node, f"{row.before_bytes / 1e6:,.1f}", f"{row.journal_bytes / 1e6:,.1f}", str(row.segments))
    output.PlainConsole().print(table)
    if silent := sorted(set(cluster.logging_nodes()) - {row.node for row in results}):
        click.echo(f"warning: no answer, so not compacted: {', '.join(silent)}", err=True)


@main.command()
@_with_cluster
def down(cluster: Cluster) -> None:
    """Stop all processes. Accepted requests are answered first."""
    _refuse_served(cluster)
    cluster.down()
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


if __name__ == "__main__":
    process.entry("cluster", main)(**process.HELP)
