"""Detects loopback addresses that would keep the hosts of a cluster from reaching each other.

Names are resolved first, because a name can hide a loopback address. On Debian, a machine's own name usually does.
"""

import socket
from collections.abc import Collection, Sequence
from concurrent import futures
from typing import NamedTuple

import structlog

from common import hostport
from common.rpc.dns_resolver import SYSTEM_RESOLVER, Resolver

log = structlog.get_logger()

LOOKUP_S = 5.0  # for all names together; one that is unknown by then may belong to a host that starts later
ADVICE = (
    "use the IP addresses at which the machines reach each other, as in --host 10.0.0.1 --peers 10.0.0.1,10.0.0.2, "
    "or give each name that address in /etc/hosts"
)


class Resolved(NamedTuple):
    """A host:port, and the IP address that it means on this machine; empty if its name has none."""

    address: str
    ip: str

    @property
    def is_loopback(self) -> bool:
        return hostport.is_loopback(hostport.join(self.ip, 1)) if self.ip else hostport.is_loopback(self.address)

    @property
    def hides_loopback(self) -> bool:
        """True if only the lookup of its name shows that it is a loopback address."""
        return self.is_loopback and not hostport.is_loopback(self.address)

    def __str__(self) -> str:
        return f"{self.address} ({self.ip} on this machine)" if self.hides_loopback else self.address


def resolve(addresses: Sequence[str], resolver: Resolver = SYSTEM_RESOLVER) -> list[Resolved]:
    """Look up the names in some host:port, all at the same time. A process listens at the first address of a name."""
    hosts = [hostport.split(address)[0] for address in addresses]
    futures.wait([resolver.refresh(host) for host in hosts if hostport.is_name(host)], LOOKUP_S)
    resolved = []
    for address, host in zip(addresses, hosts, strict=True):
        ip = host
        if hostport.is_name(host):
            ip = next(iter(resolver.known(host)), "")  # It is "" if the lookup has failed or not finished.
        resolved.append(Resolved(address, ip))
    return resolved


def why_unreachable(this_host: Resolved, peers: Sequence[Resolved], known: Collection[str] = ()) -> str:
    """Return an error text if one host has a loopback address that another could not reach; otherwise "".

    `known` are the peers with which this host has run before. Their loopback addresses are tolerated, because a wrong
    name of one of them must not keep this host down.
    """
    hosts = [this_host, *peers]
    loopback_hosts = [host for host in hosts if host.is_loopback and (host is this_host or host.address not in known)]
    for loopback in loopback_hosts:
        for other in hosts:
            if not other.is_loopback and not _may_share_machine(loopback, other):
                return f"{other} cannot reach {loopback}, which is a loopback address: {ADVICE}"
    return ""


def warn_of_loopback_names(this_host: Resolved, peers: Sequence[Resolved]) -> None:
    """Say which names mean loopback. That is right for a cluster on one machine, and a surprise for anybody else."""
    if this_host.hides_loopback:
        log.warning(
            "the name of this host means a loopback address, so no other machine can reach it",
            host=this_host.address,
            ip=this_host.ip,
            advice="for other machines, use an address such as --host 10.0.0.1, or correct the name in /etc/hosts",
        )
    for peer in peers:
        if peer.hides_loopback and not this_host.is_loopback:
            log.warning(
                "the name of another host means a loopback address", peer=peer.address, ip=peer.ip, advice=ADVICE
            )


def _may_share_machine(loopback: Resolved, other: Resolved) -> bool:
    """Check whether a host with a loopback address and another host may both be on this machine."""
    if not loopback.hides_loopback:
        return False  # An explicit loopback address among other addresses is a mistake.
    return not other.ip or _is_local(other.ip)


def _is_local(ip: str) -> bool:
    """True if an IP address belongs to this machine."""
    try:
        with socket.socket(hostport.family(ip)) as probe:
            probe.bind((ip, 0))
    except OSError:
        return False
    return True
