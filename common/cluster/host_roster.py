"""Defines the *roster*, the list of hosts in a cluster that `threefold serve` runs, and reads and writes its file.

A host is named by its first port, such as `10.0.0.1:5000`, and its processes listen at fixed offsets from that port.

A roster is a state-based CRDT: merging is commutative, associative and idempotent, so hosts that have seen the same
changes have the same roster, without a leader or a majority. See nodes/replication/DESIGN.md, Changing the hosts.
"""

import asyncio
import shlex
import signal
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import NamedTuple, Never

import msgspec
import structlog

from common import hostport
from common.errors import FatalError
from common.file_helpers import flush_folder, version_of, write_private
from common.protocol.requests_and_replies import MEMBERS, ClusterIdText
from common.protocol.roster_exchange import HOST_ENTRIES, HostAddress, HostAddresses, HostEntries, HostEntry
from common.settings import CoreConfig

log = structlog.get_logger()

FILE = "hosts.json"  # in the data folder
FIRST_PORT = 5_000  # the default
UNSTORED_SIGNAL = signal.SIGURG  # from a registry that cannot write the file to its parent; ignored by default
FOLLOW_S = 0.25  # interval at which a process checks the file for changes
FOLLOW_ALONE_S = 1.0  # the same on a single host, where only the first peer that joins waits for it


class HostPorts(NamedTuple):
    """The host:port of each listener of a host."""

    facade: str
    messages: str
    node: str
    registry: str
    metrics: str
    member: str


OFFSETS = (0, 1, 2, 5, 12, 701)  # of these listeners from the first port
HTTPS_OFFSET = 443  # of the listener of `[facade] cluster_https`


def ports_of(address: str) -> HostPorts:
    """The listeners of the host whose first port is at host:port."""
    host, port = hostport.split(address)
    return HostPorts(*(hostport.join(host, port + offset) for offset in OFFSETS))


def https_address(address: str) -> str:
    """The host:port at which the host whose first port is at host:port serves HTTPS with the cluster's CA."""
    host, port = hostport.split(address)
    return hostport.join(host, port + HTTPS_OFFSET)


def https_url(address: str) -> str:
    """The URL of `https_address`, without a final slash."""
    return f"https://{https_address(address)}"


def host_of_node(node: str) -> str:
    """The address of the host whose logging node is at host:port."""
    host, port = hostport.split(node)
    return hostport.join(host, port - OFFSETS[HostPorts._fields.index("node")])


@dataclass(frozen=True, slots=True)
class Roster:
    """The hosts of a cluster, as one of them knows them.

    Attributes:
        own: the address of that host.
        entries: one for each address, in the order in which the registries are asked.
        cluster_id: the last known id of its cluster; empty until it has one.
        invited: the hosts in its `--peers` that were not in the cluster when it started.
    """

    own: HostAddress
    entries: HostEntries = ()
    cluster_id: ClusterIdText = ""
    invited: HostAddresses = ()

    @property
    def active(self) -> tuple[str, ...]:
        """The addresses of the hosts that are not removed, in order."""
        return tuple(entry.address for entry in self.entries if not entry.removed)

    @property
    def awaited(self) -> tuple[str, ...]:
        """The invited hosts that have not joined yet."""
        return tuple(host for host in self.invited if all(entry.address != host for entry in self.entries))

    @property
    def is_removed(self) -> bool:
        return any(entry.removed and entry.address == self.own for entry in self.entries)

    @property
    def has_joined(self) -> bool:
        """True if this host joined a running cluster; False if it was one of the founders."""
        return any(entry.since and entry.address == self.own for entry in self.entries)

    @property
    def hosts(self) -> tuple[HostPorts, ...]:
        """The hosts that the processes of this host use, in order. A removed host uses itself last, until it stops."""
        return tuple(map(ports_of, (*self.active, self.own) if self.is_removed else self.active))

    @property
    def removed(self) -> tuple[HostPorts, ...]:
        """The other hosts that were removed."""
        return tuple(ports_of(entry.address) for entry in self.entries if entry.removed and entry.address != self.own)

    @property
    def registries(self) -> tuple[str, ...]:
        """The host:port of each registry, in the order in which they are asked."""
        return tuple(host.registry for host in self.hosts)

    @property
    def nodes(self) -> tuple[str, ...]:
        """The host:port of each logging node."""
        return tuple(host.node for host in self.hosts)

    def overlaps(self, entries: Iterable[HostEntry]) -> bool:
        """True if the entries name a host of this roster; otherwise they describe another cluster."""
        return not {entry.address for entry in self.entries}.isdisjoint(entry.address for entry in entries)

    def merged(self, entries: Iterable[HostEntry]) -> "Roster":
        """Return a copy that also has these entries. For each address the latest join wins, and then its removal.

        Raises:
            FatalError: the result would have too many hosts.
        """
        # Entries sort by (address, since, removed), where `since` grows with each join. The dict keeps the last entry
        # of each address.
        latest = {entry.address: entry for entry in sorted((*self.entries, *entries))}
        roster = replace(self, entries=tuple(sorted(latest.values(), key=lambda entry: (entry.since, entry.address))))
        if len(roster.entries) > HOST_ENTRIES or len(roster.active) > MEMBERS:
            raise FatalError(f"a cluster has at most {MEMBERS} hosts, and {HOST_ENTRIES:,} with the removed ones")
        return roster

    def joined(self) -> "Roster":
        """A copy with this host as the last one, unless it is active already."""
        if self.own in self.active:
            return self
        return self.merged([HostEntry(self.own, max((entry.since + 1 for entry in self.entries), default=0))])

    def with_any_host(self) -> "Roster":
        """A copy in which this host stays if all are removed, as after both sides of a split removed each other."""
        return self if self.active else self.joined()

    def without(self, address: str) -> "Roster":
        """A copy in which a host is removed."""
        return self.merged(entry._replace(removed=True) for entry in self.entries if entry.address == address)


def read_roster(folder: Path) -> Roster:
    """Read the roster in a data folder. Raises FatalError if its file is missing or damaged."""
    path = folder / FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=Roster)
    except OSError as error:
        raise FatalError(f"cannot read the list of hosts {path}: {error.strerror}") from error
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise FatalError(
            f"{path} is damaged ({error}): delete it with `rm {shlex.quote(str(path))}`, and start the host again, "
            "in a cluster with --peers"
        ) from error


def write_roster(folder: Path, roster: Roster) -> None:
    """Replace the roster in a data folder atomically and durably; raises FatalError if that fails."""
    write_private(folder / FILE, msgspec.json.encode(roster).decode() + "\n")
    try:
        flush_folder(folder)
    except OSError as error:
        raise FatalError(f"cannot flush {folder}: {error.strerror}") from error


class RosterFile:
    """The roster as the processes of a host read it. Only the registry of the host writes it.

    Attributes:
        roster: the last valid content.

    Raises:
        FatalError: the file is missing or damaged.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._path = folder / FILE
        self._version = version_of(self._path)
        self.roster = read_roster(folder)

    @classmethod
    def of(cls, settings: CoreConfig, config_folder: Path) -> "RosterFile | None":
        """The file of a process that `threefold serve` has started; None if the configuration names all addresses."""
        return cls(config_folder / settings.storage.directory) if settings.serve.host else None

    def pause_s(self) -> float:
        """How long a process waits before it checks the file again."""
        return FOLLOW_ALONE_S if len(self.roster.entries) == 1 else FOLLOW_S

    def refresh(self, on_change: Callable[[Roster], object] = lambda _roster: None) -> None:
        """Read the file again if it has changed, and pass on the new roster."""
        if (version := version_of(self._path)) == self._version:
            return
        self._version = version
        try:
            self.roster = read_roster(self.folder)
        except FatalError as error:
            log.warning("keeping the last list of hosts", reason=str(error))
        else:
            on_change(self.roster)

    async def follow(self, on_change: Callable[[Roster], object]) -> Never:
        """Pass on the current roster, and then each new one, until cancelled."""
        on_change(self.roster)
        while True:
            await asyncio.sleep(self.pause_s())
            self.refresh(on_change)
