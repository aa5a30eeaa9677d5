"""Answers the registry's requests: processes register their addresses, and clients look them up by service name.

An address is listed while its process renews its *lease*. Logging nodes are passed on to `in_sync_replicas`. No I/O.
"""

import secrets
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from msgspec import structs

from common.cluster.host_roster import Roster
from common.errors import ConfigError, InvalidMessageError, suggestion
from common.protocol import admin
from common.protocol.admin import Inspect, Leases, ListLeases, report
from common.protocol.codec import Reply, Request
from common.protocol.replication import Admit, Bootstrap, Fence, Renew
from common.protocol.requests_and_replies import (
    LEASE_S,
    Code,
    Deregister,
    Failure,
    LeaseGranted,
    Lookup,
    LookupResult,
    Ping,
    Register,
    State,
    Status,
)
from common.protocol.token_files import FileTokens, ReadTokenFile
from common.settings import CoreConfig, ServiceIps
from registry.in_sync_replicas import FIRST_RENEWALS_S, InSyncDirectory, ReplicaLease

SERVICES = tuple(ServiceIps.__struct_encode_fields__)
LOGGING = "logging-service"  # the InSyncDirectory holds the leases of this service
FIRST_LEASE_S = FIRST_RENEWALS_S  # first lease of a configured address; every live process registers within it
ADDRESSES = 1_000  # limit on the addresses of one service, to bound the memory


@dataclass(frozen=True, slots=True)
class _Lease:
    """The lease of an address: when it ends, and when it was last renewed (None: never)."""

    ends_s: float
    renewed_s: float | None = None


class Directory:
    """Answers lookups of a name: the addresses of a service, or the values of a setting.

    Args:
        services: the configured addresses by service. Except for logging nodes, each starts with a lease of
            FIRST_LEASE_S, which its node must renew.
        settings: the values of other names.
        members_follow_roster: each host of `threefold serve` starts a member of one common map.
        is_known: True for the address of a known node; other addresses are not listed.
        min_in_sync: the logging nodes' `[storage] min_in_sync`.
        clock: the current time in seconds, from any start.
        draw: returns a random number, never 0, that identifies one start of a registry.
    """

    def __init__(
        self,
        services: Mapping[str, tuple[str, ...]],
        settings: Mapping[str, tuple[str, ...]],
        *,
        members_follow_roster: bool = True,
        is_known: Callable[[str], bool] = lambda _address: True,
        min_in_sync: int = 1,
        clock: Callable[[], float] = time.monotonic,
        draw: Callable[[], int] = lambda: secrets.randbits(62) | 1,
    ) -> None:
        self.read_token_file: Callable[[], Reply] = FileTokens  # The process sets it if its host has such a file.
        self._is_known = is_known
        self._clock = clock
        self._configured = dict(services)
        self._settings = dict(settings)
        self._members_follow_roster = members_follow_roster
        self._removed: set[str] = set()  # the logging nodes of removed hosts
        self.replicas = InSyncDirectory(clock, draw, is_known=is_known, min_in_sync=min_in_sync)
        now = clock()
        self._leases = {
            name: {address: _Lease(now + FIRST_LEASE_S) for address in addresses}
            for name, addresses in services.items()
            if name != LOGGING
        }

    @classmethod
    def from_config(cls, config: CoreConfig, *, is_known: Callable[[str], bool] = lambda _address: True) -> "Directory":
        """Build a directory of the services and settings in `[service_ips]` and `[hazelcast]`."""
        return cls(
            {
                "messages-service": config.service_ips.messages_service,
                LOGGING: config.service_ips.logging_service,
                "facade": (),  # facades register so that operators can list them; nobody calls them over the wire
            },
            {
                "hazelcast-cluster-name": (config.hazelcast.cluster_name,),
                "hazelcast-clients": config.hazelcast.clients,
                "configured-logging-service": config.service_ips.logging_service,
            },
            members_follow_roster=config.hazelcast.launch and not config.hazelcast.loopback,
            is_known=is_known,
            min_in_sync=config.storage.min_in_sync,
        )

    def use_roster(self, roster: Roster) -> None:
        """Replace the configured addresses by those of the hosts of `threefold serve`."""
        self._configured |= {LOGGING: roster.nodes, "messages-service": tuple(host.messages for host in roster.hosts)}
        self._settings["configured-logging-service"] = roster.nodes
        if self._members_follow_roster:
            self._settings["hazelcast-clients"] = tuple(host.member for host in roster.hosts)
        self._removed = {host.node for host in roster.removed}

    async def handle(self, request: Request) -> Reply:
        """Answer a request; raises InvalidMessageError if a registry does not handle it."""
        if isinstance(request, Renew) and self._is_from_only_node(request):
            # On a slow host each answer may come too late, so that the node never learns the id of a new start.
            self.replicas.observe()
            request = structs.replace(request, registry=self.replicas.id)
        if isinstance(request, Renew | Fence | Admit | Bootstrap):
            return self.replicas.handle(request)
        match request:
            case Lookup(name=name):
                return self._lookup(name)
            case Register():
                return self._register(request)
            case Deregister(name=name, address=address):
                return self._deregister(name, address)
            case Ping() | Inspect():
                return self._status(request)
            case ListLeases() | ReadTokenFile():
                return self._list_leases() if isinstance(request, ListLeases) else self.read_token_file()
            case _:
                raise InvalidMessageError(f"a registry does not answer {type(request).__name__}")

    def _status(self, request: Ping | Inspect) -> Reply:
        state = State.STARTING if self.replicas.starting else State.READY
        return report("registry", state) if isinstance(request, Inspect) else Status(service="registry", state=state)

    def _lookup(self, name: str) -> Reply:
        """Return the live addresses of a service, or the values of a setting."""
        # The logging nodes come from the in-sync set. None means that this registry has not learned that yet.
        if name == LOGGING:
            listed = self.replicas.listed()
            if listed is None and self._has_irreplaceable_node():
                listed = self._configured[LOGGING]
            if listed is None:
                return Failure(
                    code=Code.STARTING, reason="this registry has just started, and is waiting for the in-sync set"
                )
            return LookupResult(name=name, values=listed)
        if name in self._leases:
            return LookupResult(name=name, values=self._listed(name))
        if name in self._settings:
            return LookupResult(name=name, values=self._settings[name])
        known = ", ".join((*self._configured, *self._settings))
        return Failure(code=Code.UNKNOWN_NAME, reason=f"unknown name {name!r}; known: {known}")

    def _has_irreplaceable_node(self) -> bool:
        """Check whether the cluster has one node, and it is listed. No other node can have replaced it meanwhile."""
        members = {member.address for member in self.replicas.in_sync.listed}
        return len(members) == 1 and members == {*self._configured.get(LOGGING, ()), *self.replicas.leases}

    def _is_from_only_node(self, renewal: Renew) -> bool:
        """Check whether a renewal comes from the cluster's only node, with the same in-sync set as its last one."""
        lease = self.replicas.leases.get(renewal.node)
        if lease is None or (lease.renew.incarnation, lease.renew.in_sync) != (renewal.incarnation, renewal.in_sync):
            return False
        members = {member.address for member in renewal.in_sync.members}
        return {renewal.node} == members == {*self._configured.get(LOGGING, ()), *self.replicas.leases}

    def _list_leases(self) -> Leases:
        leases = [lease for name in (LOGGING, *self._leases) for lease in self._leases_of(name)]
        return Leases(leases=tuple(leases[:ADDRESSES]), members=self._settings.get("hazelcast-clients", ()))

    def _leases_of(self, name: str) -> Iterator[admin.LeaseInfo]:
        """Yield the state of each address of a service for operators, beginning with the configured addresses."""
        now = self._clock()
        configured = self._configured.get(name, ())
        leases: Mapping[str, ReplicaLease | _Lease]
        if name == LOGGING:
            listed = self.replicas.listed() or ()
            leases = self.replicas.leases
        else:
            listed = self._listed(name)
            leases = self._leases[name]

        for address in dict.fromkeys([*configured, *leases]):
            lease = leases.get(address)
            alive = lease is not None and lease.ends_s > now
            if address in self._removed and address not in listed:
                continue  # the node of a removed host has left
            if not alive and name != LOGGING and address not in configured:
                continue  # nobody misses a process that only registered itself, such as a facade
            renewed_ago_s = -1.0  # never
            if lease and lease.renewed_s is not None:
                renewed_ago_s = now - lease.renewed_s
            yield admin.LeaseInfo(
                name,
                address,
                listed=address in listed,
                alive=alive,
                configured=address in configured,
                renewed_s=renewed_ago_s,
            )

    def _listed(self, name: str) -> tuple[str, ...]:
        """Return the addresses of a service whose leases are valid, or all configured ones if there is none."""
        now = self._clock()
        alive = tuple(
            address for address, lease in self._leases[name].items() if lease.ends_s > now and self._is_known(address)
        )
        return alive or tuple(filter(self._is_known, self._configured[name]))

    def _register(self, request: Register) -> Reply:
        """Grant or renew the lease of an address, after dropping the expired leases of unconfigured addresses."""
        name, address = request.name, request.address
        if name not in self._leases:
            known = ", ".join(self._leases)
            return Failure(code=Code.UNKNOWN_NAME, reason=f"nobody registers for {name!r}; known: {known}")
        leases, now = self._leases[name], self._clock()
        for lapsed in [other for other, lease in leases.items() if lease.ends_s <= now]:
            if lapsed not in self._configured[name]:
                del leases[lapsed]
        if address not in leases and len(leases) >= ADDRESSES:
            return Failure(code=Code.OVERLOADED, reason=f"{name} has {ADDRESSES} addresses already")
        leases[address] = _Lease(now + LEASE_S, now)
        return LeaseGranted(seconds=LEASE_S)

    def _deregister(self, name: str, address: str) -> Reply:
        """End the lease of an address. A configured address keeps its entry, so that operators see that it is down."""
        leases, now = self._leases.get(name, {}), self._clock()
        if address in self._configured.get(name, ()):
            leases[address] = _Lease(now)
        else:
            leases.pop(address, None)
        return LeaseGranted(seconds=0)


def parse_service_ips(text: str) -> dict[str, list[str]]:
    """Parse `logging-service 127.0.0.1:5002,logging-service 127.0.0.1:5003` into lists of addresses by service.

    Raises ConfigError if an entry does not begin with a known service.
    """
    services: dict[str, list[str]] = {}
    for item in text.split(","):
        name, _, address = item.strip().partition(" ")
        if name not in SERVICES:
            raise ConfigError(f"--service-ips: unknown service {name!r}; {suggestion(name, list(SERVICES))}")
        services.setdefault(name, []).append(address.strip())
    return services
