"""Parses and formats addresses such as `127.0.0.1:5000` or `[::1]:5000`, and warns if they are open to others."""

import ipaddress
import re
import socket
from typing import Annotated

from msgspec import Meta

HIGHEST_PORT = 65_535
EVERYWHERE = ("0.0.0.0", "*", "::")  # hosts to listen on, to which nobody can connect
ADDRESS = re.compile(r"^([A-Za-z0-9._-]+|\[[0-9A-Fa-f:.]+\]):([1-9][0-9]{0,4})$")
Address = Annotated[str, Meta(pattern=ADDRESS.pattern, max_length=64, title="host:port", examples=["127.0.0.1:5000"])]
Addresses = Annotated[tuple[Address, ...], Meta(min_length=1, max_length=100)]
HostName = Annotated[  # as in a Host header, without port
    str,
    Meta(
        pattern=r"^(\*|[A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])$",
        title="a name without a port",
        examples=["logs.example.org"],
    ),
]
HostNames = Annotated[tuple[HostName, ...], Meta(max_length=100)]
Origin = Annotated[  # of a web page
    str,
    Meta(
        pattern=r"^https?://([A-Za-z0-9._-]{1,253}|\[[0-9A-Fa-f:.]{2,45}\])(:[1-9][0-9]{0,4})?$",
        title="a URL without a path",
        examples=["https://pages.example.org"],
    ),
]
Origins = Annotated[tuple[Origin, ...], Meta(max_length=100)]


def split(address: str) -> tuple[str, int]:
    """The host and the port of a `host:port`; the brackets of an IPv6 address are removed."""
    host, _, port = address.rpartition(":")
    return host.removeprefix("[").removesuffix("]"), int(port)


def join(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def family(host: str) -> socket.AddressFamily:
    """The address family of a host; that of IPv4 for names."""
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def is_name(host: str) -> bool:
    """True unless a host is an IP address."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return True
    return False


def is_loopback(address: str) -> bool:
    """Check whether only this machine can reach a host:port. Names other than localhost are not resolved."""
    host = split(address)[0]
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:  # a host name
        return host == "localhost"
    if isinstance(ip, ipaddress.IPv6Address) and ip.ipv4_mapped:  # as in ::ffff:127.0.0.1
        return ip.ipv4_mapped.is_loopback
    return ip.is_loopback


def is_public(address: str) -> bool:
    """Check whether the internet may be able to reach a host:port. Names other than localhost count as public."""
    host = split(address)[0]
    if host in EVERYWHERE:
        return True
    try:
        return ipaddress.ip_address(host).is_global
    except ValueError:
        return host != "localhost"


def local_url(address: str, *, tls: bool = False) -> str:
    """The URL at which a program on this machine reaches a facade that listens at host:port."""
    host, port = split(address)
    return f"{'https' if tls else 'http'}://{join({'0.0.0.0': '127.0.0.1', '::': '::1'}.get(host, host), port)}/"


def server_warnings(address: str, *, keys: bool) -> tuple[str, ...]:
    """Warnings about a registry or a node that listens at host:port; `keys`: whether it has CURVE keys."""
    if keys or is_loopback(address):
        return ()
    return (f"everybody who reaches {address} gets answers: [security] keys is not set",)


def member_warnings(address: str) -> tuple[str, ...]:
    """Warnings about a Hazelcast member that listens at host:port."""
    if not is_public(address):
        return ()
    return (f"the Hazelcast member at {address} has neither TLS nor authentication: only nodes may reach it",)


def facade_warnings(address: str, *, authenticates: bool) -> tuple[str, ...]:
    """Warnings about a facade that listens at host:port, unless it `authenticates` its clients."""
    if authenticates or is_loopback(address):
        return ()
    return (f"everybody who reaches {address} may read and write: [security] tokens is not set",)


def is_listening(address: str, timeout_s: float) -> bool:
    """Check whether a TCP connection to host:port succeeds within `timeout_s`."""
    try:
        socket.create_connection(split(address), timeout_s).close()
    except OSError:
        return False
    return True
