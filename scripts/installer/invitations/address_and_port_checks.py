"""Chooses and validates the address at which other hosts reach this machine, and probes the ports between hosts."""

import ipaddress
import socket
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

import click
import psutil

from common import hostport
from common.cluster.cluster_id_gate import in_threads
from common.cluster.host_roster import https_address, ports_of
from scripts.machine.files_programs_systemd import SetupError
from scripts.serve.address_validation import NAME_CHARACTERS

CONNECT_S = 4.0  # It allows for two lost packets.
LOCAL_BRIDGES = ("docker", "br-", "virbr", "cni", "podman", "lxcbr", "lxdbr")  # Other machines cannot reach these.


def choose_host(*, may_ask: bool) -> str:
    """Return this machine's only IP address, or ask the user to pick one. Raises SetupError if that is not possible.

    It never guesses among several, because that might expose the host at a public address.
    """
    hosts = _local_ip_addresses(socket.AF_INET) or _local_ip_addresses(socket.AF_INET6)
    if len(hosts) == 1:
        return hosts[0]
    if hosts and may_ask and sys.stdin.isatty():
        return str(click.prompt("The address at which the others reach this host", type=click.Choice(hosts), err=True))
    example = " or ".join(f"--host {host}" for host in hosts or ["10.0.0.1"])
    raise SetupError(f"name the address at which the other machines reach this one, as in {example}")


def checked_host(text: str) -> str:
    """Validate the value of `--host`, and return it in the normalised form that `threefold serve` uses.

    Raises SetupError unless it is an address of this machine to which other machines can connect.
    """
    host = text.strip("[] ").lower()
    advice = "--host needs an IP address or a name of this machine, without a port, such as 10.0.0.1"

    # The checks take a host with a port, so they get the dummy port 1.
    if not hostport.ADDRESS.fullmatch(hostport.join(host, 1)) or len(host) > NAME_CHARACTERS:
        raise SetupError(advice)

    # Binding succeeds only for an address of this machine, and also resolves a name to its IP address.
    try:
        with socket.socket(hostport.family(host)) as probe:
            probe.bind((host, 0))
            ip = ipaddress.ip_address(probe.getsockname()[0])
    except OSError as error:
        raise SetupError(f"cannot listen at {host} ({error.strerror}): {advice}") from error
    if hostport.is_loopback(hostport.join(str(ip), 1)) or ip.is_unspecified or ip.is_multicast:
        raise SetupError(f"other machines cannot connect to {ip}: {advice}")
    return host if hostport.is_name(host) else str(ip)


def listeners_of(address: str, *, has_open_map: bool) -> list[str]:
    """The host:port of each listener that the other hosts need at the host with this address."""
    ports = ports_of(address)
    listeners = [ports.messages, ports.node, ports.registry, https_address(address)]
    return [*listeners, ports.member] if has_open_map else listeners


@contextmanager
def listening(addresses: Sequence[str]) -> Iterator[None]:
    """Accept connections while the block runs; raises SetupError if a port is taken."""
    with ExitStack() as stack:
        for address in addresses:
            host, port = hostport.split(address)
            try:
                stack.enter_context(socket.create_server((host, port), family=hostport.family(host)))
            except (OSError, OverflowError) as error:
                raise SetupError(f"cannot listen at {address}, and `ss -ltnp` shows what does: {error}") from error
        yield


def unreachable(addresses: Sequence[str]) -> list[str]:
    """The addresses that accept no connection from here. All are tried at once."""
    results = in_threads(partial(hostport.is_listening, address, CONNECT_S) for address in addresses)
    return [address for address, is_open in zip(addresses, results, strict=True) if not is_open]


def _local_ip_addresses(family: socket.AddressFamily) -> list[str]:
    """Return this machine's IP addresses of one family, except loopback, link-local and container bridges."""
    hosts = []
    for interface, addresses in psutil.net_if_addrs().items():
        if not interface.startswith(LOCAL_BRIDGES):
            ips = [ipaddress.ip_address(address.address) for address in addresses if address.family == family]
            hosts += [str(ip) for ip in ips if not ip.is_loopback and not ip.is_link_local]
    return hosts
