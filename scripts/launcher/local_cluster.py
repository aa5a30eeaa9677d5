"""Starts, finds, queries and stops the processes of a cluster on this machine, for `threefold cluster`.

There are no pid files: processes are recognised by their command lines. Logging nodes are numbered from 1 in the order
of the configuration. A *member* is the Hazelcast process that a logging node starts, and the *facade* is the HTTP
server.
"""

import contextlib
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import pairwise, takewhile
from pathlib import Path
from typing import NamedTuple

import psutil
from msgspec import structs

from common import config, hostport, ids
from common.cluster.cluster_id_gate import BlockingGate
from common.cluster.host_roster import Roster, RosterFile
from common.cluster.process_cluster_id import IdFollower, profile_of
from common.config import data_folder_lookup
from common.data_folder import copy_detection
from common.errors import ConfigError, DisconnectedError, FatalError, PeerError, TimedOutError, UnreachableError
from common.file_helpers import explained
from common.protocol.admin import Compact, Compacted, ConfirmLimits, Report
from common.protocol.replication import Verified, Verify
from common.protocol.requests_and_replies import Ping, State, Status
from common.rpc.client import SingleTransport, ask
from common.runtime import process_setup
from common.security import curve_keyring
from nodes.storage import recovery
from scripts.launcher import background_processes, free_ports
from scripts.launcher.host_membership import HostsClient
from scripts.launcher.ping import ask_facade

Progress = Callable[[str], None]
ENGINES = ("hazelcast", "embedded")
DEFAULT_SERVER = config.Facade().server
UP_S = 120.0  # timeout of a start; 5 s measured on 2 cores, 60 s beside several other clusters
MEET_S = 45.0  # how long a launch waits for the Hazelcast members to form one cluster; it usually takes 5 s
PING_S = 0.25  # timeout of a ping on this machine
BUSY_S = 5.0  # timeout of a ping that decides whether a node is left out
# Timeouts for work that grows with the log. The connection's heartbeats notice a dead node much earlier.
VERIFY_S = 3_600.0
COMPACT_S = 86_400.0
CONFIRM_S = 60.0  # timeout of a confirmation, which waits for one commit
VERIFIED_AGE_MS = 30_000  # minimum age of messages that are compared: younger ones may be in flight
_STOP_ORDER = ("facade", "nodes logging", "nodes messages", "registry")


@dataclass(frozen=True, slots=True)
class ProcessSpec:
    """Describes one process of the cluster, whether it runs or not.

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
class ProcessStatus:
    """The state of a process: its process id (None if it is down), and its reply to a ping ("" if there is none)."""

    spec: ProcessSpec
    pid: int | None
    state: str
    members: int

    @property
    def ready(self) -> bool:
        return self.state == State.READY


class CommandLineKey(NamedTuple):
    """The parts of a command line that tell one process of a cluster from all others on this machine."""

    program: str
    host: str
    port: str
    config: str


class Cluster:
    """The processes of the cluster that config.toml describes; with the serve.toml of a host, those of that host.

    Args:
        path: the config.toml.
        environ: the environment of the processes; its settings override those of the file.
        engine: overrides `[storage] engine`; a running cluster keeps its engine.
        server: overrides `[facade] server`.
        prefers_waitress: the facade runs on waitress, unless a server or HTTPS is chosen.
        more: processes in addition to those in the file.
        within: returns a command prefix for a process, for example to run it in a network namespace.

    Attributes:
        path: the config.toml, absolute.
        settings: its content.
        engine: "hazelcast" or "embedded".
        specs: all processes, also those that do not run.
        transport: asks them, with the operator's key if there are keys.
    """

    def __init__(
        self,
        path: Path,
        *,
        environ: Mapping[str, str] = os.environ,
        engine: str | None = None,
        server: str | None = None,
        prefers_waitress: bool = False,
        more: Iterable[ProcessSpec] = (),
        within: Callable[[ProcessSpec], tuple[str, ...]] = lambda _spec: (),
    ) -> None:
        self._within = within
        self._environ = environ
        self.path = path.resolve()
        self._server = server
        self._prefers_waitress = prefers_waitress
        self.settings = config.load(self.path, config.with_server(environ, server))

        self.engine = self._running_engine(default=engine or self.settings.storage.engine)
        self.specs = (*self._all_specs(), *more)
        self._nodes = [spec for spec in self.specs if spec.name.startswith("logging-")]
        self._known: dict[CommandLineKey, psutil.Process] = {}  # by _identity
        self._started: dict[str, int] = {}  # the id of each process that was started here
        self.transport = SingleTransport(self._operator_keys())

    def _operator_keys(self) -> curve_keyring.Keyring | None:
        """Load the keys with which commands ask the processes, if there are any.

        The folder of a stopped host may have been moved or damaged, and a backup or a repair must still work on it.
        Its next start writes the keys again.
        """
        try:
            return process_setup.keyring_of(self.settings, self.path.parent, curve_keyring.OPERATOR)
        except ConfigError:
            if self.settings.serve.host and not data_folder_lookup.is_running(self.folder):
                return None
            raise

    def _running_engine(self, default: str) -> str:
        """Return the `--engine` with which the processes of this configuration run, or `default` if none does."""
        for arguments, _process in background_processes.running():
            if str(self.path) in arguments and "--engine" in arguments:
                return arguments[arguments.index("--engine") + 1]
        return default

    def up(self, progress: Progress) -> None:
        """Start all processes that do not run, and wait until all are ready.

        Raises:
            FatalError: a port is taken, a process ended or was not ready within UP_S, or another server runs than the
                one that was asked for.
        """
        self._known = self._find_all()
        self._refuse_other_server()
        self._start([spec for spec in self.specs if _identity(spec.arguments) not in self._known], progress)

    def wait_for_members(self, progress: Progress, *, timeout_s: float = MEET_S) -> None:
        """Wait until each logging node sees all Hazelcast members. A timeout is only reported, because nodes serve."""
        if self.engine != "hazelcast":
            return

        # Each logging node launches one member. If the user runs Hazelcast instead, its size is unknown.
        expected = len(self._nodes) if self.settings.hazelcast.launch else 1

        def seen() -> int:
            return min(self._status(node).members for node in self._nodes)

        if background_processes.wait_until(lambda: seen() >= expected, timeout_s):
            progress("the Hazelcast members have met")
        else:
            progress(
                f"the Hazelcast members have not met within {timeout_s:.0f} s, so reads use the disk for now: "
                f"see {self.folder / 'logs'}"
            )

    def start(self, numbers: Iterable[int], progress: Progress) -> None:
        """Start logging nodes by number, 1 to N; raises FatalError if one runs already or does not become ready."""
        specs = self._logging_specs(numbers)
        if running := [spec.name for spec in specs if self.process(spec)]:
            raise FatalError(f"{', '.join(running)} is running already")
        self._start(specs, progress)

    def kill(self, numbers: Iterable[int]) -> list[int]:
        """Kill logging nodes and their members with SIGKILL, all at once; returns the process ids.

        Raises:
            FatalError: a node does not exist or does not run; then nothing is killed.
        """
        victims = []
        for spec in self._logging_specs(numbers):
            if (process := self.process(spec)) is None:
                raise FatalError(f"{spec.name} is not running")
            victims += background_processes.tree(process)
        background_processes.end(victims, psutil.Process.kill)
        return [victim.pid for victim in victims]

    def wipe(self, numbers: Iterable[int], warn: Progress = lambda _text: None) -> list[Path]:
        """Remove the journals of logging nodes, of all nodes if `numbers` is empty; returns the removed files.

        Their erasures are kept for a later restore. `warn` is told if damage hides some.

        Raises:
            FatalError: a node runs or does not exist, a repair or restore runs, or the erasures cannot be saved;
                then nothing is removed.
        """
        specs = self._logging_specs(numbers) or self._nodes
        running = [spec.name for spec in specs if self.process(spec) or self.is_in_use(self._nodes.index(spec) + 1)]
        if running:
            how = f", with SIGTERM to the `threefold serve` of {self.folder}" if self.settings.serve.host else ""
            raise FatalError(f"{', '.join(running)} is running: stop it first{how}")
        names = sorted(journal_name(spec.address) for spec in specs)

        # Lock all journals and save all their erasures first, so that a failure removes nothing.
        with contextlib.ExitStack() as locks:
            for name in names:
                locks.enter_context(recovery.locked_for_removal(self.folder / name))
            for name in names:
                self._keep_erasures(name, warn)
            if len(specs) == len(self._nodes):
                names += recovery.EMBEDDED_FILES  # else the next start would adopt an earlier version's messages
            return [path for name in names for path in recovery.remove(self.folder / name)]

    def _keep_erasures(self, name: str, warn: Progress) -> None:
        """Before the journal file `name` is wiped, save which messages were erased, so that a restore can honour that.

        Raises FatalError if that cannot be written. If the journal is partly unreadable, it only calls `warn`.
        """
        try:
            has_kept_all = recovery.keep_erasures(self.folder / name)
        except OSError as error:
            reason = "the disk is full: free some space" if recovery.is_disk_full(error) else explained(error)
            raise FatalError(
                f"nothing was removed, because the erasures of {name} cannot be saved in "
                f"{self.folder.resolve()}: {reason}, and repeat this command"
            ) from error
        if not has_kept_all:
            warn(f"not all erasures of {name} could be kept, so a restore may bring erased messages back")

    def verify(self) -> list[Verified]:
        """Let each logging node that answers compare its journal with those of the others, and repair it.

        A repair at one node can change a node that has reported already. So if the reports differ after a repair, all
        nodes compare once more, and `repaired` is the sum of both rounds.

        Raises:
            FatalError: no node answers, or one does not finish.
        """
        request = Verify(until=ids.last_id(ids.now_ms() - VERIFIED_AGE_MS))
        gate, nodes = self._reachable_nodes()

        def compare() -> list[Verified]:
            try:
                return [ask(gate, node.address, request, Verified, timeout_s=VERIFY_S) for node in nodes]
            except PeerError as error:
                raise FatalError(f"a node could not compare its journal: {error}") from error

        first = compare()
        if are_equal(first) or not any(row.repaired for row in first):
            return first
        rounds = zip(first, compare(), strict=True)
        return [structs.replace(row, repaired=earlier.repaired + row.repaired) for earlier, row in rounds]

    def compact(self) -> list[Compacted]:
        """Let each logging node that answers seal and merge everything, one after the other.

        Raises:
            FatalError: no node answers, or one may not seal or fails.
        """
        gate, nodes = self._reachable_nodes()
        try:
            return [ask(gate, node.address, Compact(), Compacted, timeout_s=COMPACT_S) for node in nodes]
        except PeerError as error:
            raise FatalError(f"{error.address} was not compacted: {error.reason}") from error

    def confirm_limits(self, request: ConfirmLimits) -> dict[str, Report]:
        """Have each reachable logging node store retention limits on behalf of the node `request.host`, which is down.

        Returns the new report of each node by address.

        Raises:
            FatalError: that node is running, no other one answers, or one refuses or fails.
        """
        gate, nodes = self._reachable_nodes()
        if any(node.address == request.host for node in nodes):
            raise FatalError(f"{request.host} is running: change its own configuration, and restart it")
        reports = {}
        for node in nodes:
            try:
                reports[node.address] = ask(gate, node.address, request, Report, timeout_s=CONFIRM_S)
            except PeerError as error:
                reason = f"{node.address} has not stored the confirmation: {error.reason}"
                raise FatalError(f"{reason}; the command is safe to repeat") from error
        return reports

    def is_ready(self, number: int) -> bool:
        """True if a logging node serves, whoever started it."""
        (spec,) = self._logging_specs([number])

        # If this folder's host is stopped, whatever answers at its address belongs to another folder.
        if self.settings.serve.host and not self.is_in_use(number):
            return False
        try:
            return ask(self.transport, spec.address, Ping(), Status, timeout_s=BUSY_S).state is State.READY
        except PeerError:
            return False

    def is_in_use(self, number: int) -> bool:
        """Check whether a logging node is running in this data folder, ready or not.

        For `threefold serve` the folder's lock tells, even across containers. Its port would not, because a copy of the
        folder may be using it. For other nodes, the port tells.
        """
        if data_folder_lookup.is_running(self.folder):
            return True
        (spec,) = self._logging_specs([number])
        return not self.settings.serve.host and not free_ports.is_free(spec.address)

    def originals(self) -> list[copy_detection.Original]:
        """The folders of which that of this cluster is a copy."""
        return copy_detection.originals_of(self.folder, data_folder_lookup.all_known(self.path, self._environ))

    def hosts_client(self, roster: Roster) -> HostsClient:
        """A client for the hosts of `threefold serve` that calls only those of the cluster of a roster."""
        identity = IdFollower(profile_of(self.settings, roster=roster), roster)
        return HostsClient(BlockingGate(identity, self.transport), self.settings.hazelcast.cluster_name)

    def logging_nodes(self) -> tuple[str, ...]:
        """The host:port of each logging node of the cluster, also of those on the other hosts of `threefold serve`."""
        hosts = RosterFile.of(self.settings, self.path.parent)
        return hosts.roster.nodes if hosts else self.settings.service_ips.logging_service

    def require_running_node(self) -> None:
        """Raise FatalError if no logging node answers."""
        self._reachable_nodes()

    def _reachable_nodes(self) -> tuple[BlockingGate, list[ProcessSpec]]:
        """Return a transport that talks only to this cluster's processes, and the logging nodes that answer on it.

        Raises FatalError if none answers.
        """
        # The gate checks the cluster id of each process that it calls, so that another cluster at a configured address
        # is not touched. The IdFollower learns our own id from this cluster's processes.
        hosts = RosterFile.of(self.settings, self.path.parent)
        gate = BlockingGate(IdFollower.of(self.settings, hosts), self.transport)
        specs = [ProcessSpec("logging", address, ()) for address in self.logging_nodes()]
        nodes = [spec for spec in specs if self._answers(spec, BUSY_S, gate)]
        if not nodes:
            if self.settings.serve.host:
                raise FatalError(f"no logging node answers: check that `threefold serve` is running in {self.folder}")
            raise FatalError("no logging node answers: start the cluster with `up` first")
        return gate, nodes

    def status(self) -> list[ProcessStatus]:
        return [self._status(spec) for spec in self.specs]

    def all_are_ready(self) -> bool:
        """True if all processes are ready. The facade is asked last, or it would log that others do not answer."""
        return all(self._status(spec).ready for spec in self.specs)

    def end(self, specs: Iterable[ProcessSpec] | None = None) -> None:
        """Kill processes with SIGKILL; None: all."""
        running = self._find_all().values() if specs is None else filter(None, map(self.process, specs))
        background_processes.end(
            [child for process in running for child in background_processes.tree(process)], psutil.Process.kill
        )

    def down(self) -> None:
        """Stop all processes with SIGTERM, the facade first and the registry last; kill those that hang.

        Raises:
            FatalError: a process with another configuration answers at an address of the cluster.
        """
        # One after the other, so that the others confirm the last records of each.
        running = self._find_all()
        for identity in sorted(running, key=lambda identity: _STOP_ORDER.index(identity.program)):
            tree = background_processes.tree(running[identity])  # the process itself, and then its descendants

            # Let the process shut down by itself first. Then kill whatever is left of it and its children.
            background_processes.end(tree[:1], psutil.Process.terminate)
            background_processes.end(tree, psutil.Process.kill)

        # Whatever still answers at one of the addresses was started in some other way.
        others = [spec for spec in self.specs if not free_ports.is_free(spec.address) and self._answers(spec)]
        if others:
            names = ", ".join(f"{spec.name} at {spec.address}" for spec in others)
            raise FatalError(f"still running: {names}; stop them where they were started, such as in a service manager")

    def process(self, spec: ProcessSpec) -> psutil.Process | None:
        """The process with this spec; None if it does not run."""
        key = _identity(spec.arguments)
        if key not in self._known or background_processes.gone(self._known[key]):
            self._known = self._find_all()
        return self._known.get(key)

    def last_line(self, name: str) -> str:
        """The last line and path of the log of a process, and its exit status if it was started here and has ended."""
        path = self.folder / "logs" / f"{name}.log"
        lines = path.read_text(errors="replace").splitlines() if path.is_file() else []
        status = background_processes.exit_status(self._started.get(name, 0))
        ended = "" if status is None else f"exit status {status}, "
        last = lines[-1] if lines else "it wrote nothing"
        return f"{last} ({ended}see {path})"

    @property
    def folder(self) -> Path:
        """The folder of journals and logs."""
        return self.path.parent / self.settings.storage.directory

    def journal(self, number: int) -> Path:
        """The path of the journal of a logging node, 1 to N."""
        (spec,) = self._logging_specs([number])
        return self.folder / journal_name(spec.address)

    def close(self) -> None:
        """Close the sockets of this object; the processes keep running."""
        self.transport.close()

    def _all_specs(self) -> Iterable[ProcessSpec]:
        """Yield a spec for each process in the configuration: registries, messages nodes, logging nodes and facade."""
        settings, file = self.settings, ("--config", str(self.path))
        for number, address in enumerate(settings.registry.addresses, 1):
            yield ProcessSpec(f"registry-{number}", address, ("registry", *_address_options(address), *file))
        for number, address in enumerate(settings.service_ips.messages_service, 1):
            yield ProcessSpec(f"messages-{number}", address, ("nodes", "messages", *_address_options(address), *file))

        # If logging nodes launch Hazelcast, each gets the member address with its own index.
        launch = settings.hazelcast.launch and self.engine == "hazelcast"
        members = settings.hazelcast.clients if launch else ()
        for index, address in enumerate(settings.service_ips.logging_service):
            command = ("nodes", "logging", *_address_options(address), "--engine", self.engine, *file)
            yield ProcessSpec(f"logging-{index + 1}", address, command, members[index] if launch else None)

        server = self._server or self._server_without_flag()
        option = () if server == DEFAULT_SERVER and not self._server else ("--server", server)
        yield ProcessSpec("facade", settings.facade.address, ("facade", *option, *file))

    def _server_without_flag(self) -> str:
        """Return the HTTP server for a start without `--server`."""
        facade = self.settings.facade
        may_choose = self._prefers_waitress and not (facade.has_tls or facade.cluster_https)
        if may_choose and not config.is_set(self.path, self._environ, "facade", "server"):
            return "waitress"
        return facade.server

    def _refuse_other_server(self) -> None:
        """Raise FatalError if the facade runs already, but not on the server that `--server` asks for."""
        if not self._server:
            return
        for arguments, _ in background_processes.running():
            identity = _identity(arguments)
            running = dict(pairwise(arguments)).get("--server", DEFAULT_SERVER)
            if identity == _identity(("facade", "--config", str(self.path))) and running != self._server:
                raise FatalError(f"the cluster runs on the {running} server: stop it with `cluster down` first")

    def _logging_specs(self, numbers: Iterable[int]) -> list[ProcessSpec]:
        """Return the specs of the logging nodes with these numbers, counted from 1. Raises FatalError for others."""
        wanted = sorted(set(numbers))
        for number in wanted:
            if not 1 <= number <= len(self._nodes):
                raise FatalError(f"there is no logging node {number}: they are numbered 1 to {len(self._nodes)}")
        return [self._nodes[number - 1] for number in wanted]

    def _start(self, specs: list[ProcessSpec], progress: Progress) -> None:
        """Start processes that do not run, and wait until they are ready."""
        self._check_can_start(specs)

        # Start all processes before waiting for any, so that they come up in parallel.
        try:
            for spec in specs:
                log = self.folder / "logs" / f"{spec.name}.log"
                pid = background_processes.start(spec.arguments, log, environ=self._environ, within=self._within(spec))
                self._started[spec.name] = pid
                with contextlib.suppress(psutil.NoSuchProcess):
                    self._known[_identity(spec.arguments)] = psutil.Process(pid)
            for spec in specs:
                if not background_processes.wait_until(partial(self._has_started, spec), UP_S):
                    raise FatalError(f"{spec.name} is not ready after {UP_S:.0f} s: {self.last_line(spec.name)}")
                progress(f"{spec.name} at {spec.address}: ready")
        except KeyboardInterrupt:
            self.end(specs)
            progress("interrupted: the processes that were started have been stopped")
            raise

    def _check_can_start(self, specs: list[ProcessSpec]) -> None:
        """Raise FatalError if an address of these processes is in use, or if starting them could damage another folder.

        The latter applies to a copied data folder that still shares files, an archive or peers with its original. That
        check also records this folder's path in it, so that a later copy can be recognised.
        """
        advice = f"delete {self.folder / copy_detection.FILE}"
        copy_detection.check_and_record_home(self.folder.resolve(), self.settings, (), advice=advice)
        for spec in specs:
            # `member` is the address of the process's Hazelcast member, if it has one.
            for address in filter(None, (spec.address, spec.member)):
                reason = background_processes.why_taken(address)
                if reason:
                    raise FatalError(f"{spec.name} cannot start: {reason}")

    def _has_started(self, spec: ProcessSpec) -> bool:
        """True if a process is ready; raises FatalError if it has ended."""
        if (status := self._status(spec)).pid is None:
            raise FatalError(f"{spec.name} ended: {self.last_line(spec.name)}")
        return status.ready

    def _find_all(self) -> dict[CommandLineKey, psutil.Process]:
        """Find the running processes of this cluster, whoever started them, by their command lines.

        A process counts if its program, host, port and configuration (its identity) equal those of a configured one, or
        if it merely uses this config.toml. _STOP_ORDER lists the programs that make up a cluster.
        """
        specified = {_identity(spec.arguments) for spec in self.specs}
        ours = {}
        for arguments, candidate in background_processes.running():
            identity = _identity(arguments)
            is_ours = identity in specified or identity.config == str(self.path)
            if is_ours and identity.program in _STOP_ORDER:
                ours[identity] = candidate
        return ours

    def _answers(self, spec: ProcessSpec, timeout_s: float = PING_S, gate: BlockingGate | None = None) -> bool:
        """Whether a process of Threefold answers at the address of a spec; a service manager may have started it."""
        try:
            if spec.name.startswith("facade"):
                ask_facade(spec.address, "/livez", tls=self.settings.facade.has_tls)
            else:
                ask(gate or self.transport, spec.address, Ping(), Status, timeout_s=timeout_s)
        except (UnreachableError, TimedOutError, DisconnectedError, FatalError):
            return False
        except PeerError:
            pass  # a refusal is an answer
        return True

    def _status(self, spec: ProcessSpec) -> ProcessStatus:
        """Find a process, and ask it for its state. The state is "" if it is down or does not answer."""
        process = self.process(spec)
        if process is None:
            return ProcessStatus(spec, None, "", 0)
        try:
            if spec.name.startswith("facade"):
                ask_facade(spec.address, "/readyz", tls=self.settings.facade.has_tls)
                return ProcessStatus(spec, process.pid, State.READY, 0)
            status = ask(self.transport, spec.address, Ping(), Status, timeout_s=PING_S)
        except (PeerError, FatalError):
            return ProcessStatus(spec, process.pid, "", 0)
        return ProcessStatus(spec, process.pid, status.state, status.members)


def _identity(arguments: tuple[str, ...]) -> CommandLineKey:
    """Identify a process by what follows `python -m` in its command line."""
    program = takewhile(lambda argument: not argument.startswith("-"), arguments)
    value_after = dict(pairwise(arguments))
    return CommandLineKey(
        program=" ".join(program),
        host=value_after.get("--host", "127.0.0.1"),
        port=value_after.get("--port", ""),
        config=value_after.get("--config", ""),
    )


def journal_name(address: str) -> str:
    """The file name of the journal of the logging node at host:port."""
    return f"journal-{hostport.split(address)[1]}.sqlite"


def are_equal(journals: list[Verified]) -> bool:
    return len({(journal.messages, journal.digest) for journal in journals}) <= 1


def _address_options(address: str) -> tuple[str, ...]:
    host, port = hostport.split(address)
    return "--host", host, "--port", str(port)
