"""Validates the addresses in `--host`, `--peers`, `--founder` and `--moved-from`, and normalises them.

All hosts must spell an address in the same way, so `Logs1.example.org` becomes `logs1.example.org:5000`.
"""

import ipaddress
import os
import re
from collections.abc import Sequence
from pathlib import Path

import click

from common import hostport
from common.cluster.host_roster import (
    FILE,
    OFFSETS,
    read_roster,
)
from scripts.launcher import loopback_address_check

LOOPBACK = "127.0.0.1"
HIGHEST_FIRST_PORT = hostport.HIGHEST_PORT - max(OFFSETS)
NAME_CHARACTERS = 58  # of a host name; an address on the wire has at most 64


def own_and_peer_addresses(host: str | None, peers: str, port: int) -> tuple[str, list[str]]:
    """Parse `--host` and the comma-separated `--peers` into this host's address and the distinct ones of its peers.

    Each is host:port, with `port` as the default. Raises click.UsageError if one is invalid.
    """
    if peers and host is None:
        raise click.UsageError("--peers needs the address of this host, as in --host 10.0.0.4 --peers 10.0.0.1")
    this_host = parse_address("--host", LOOPBACK if host is None else host, port)
    peer_addresses = [parse_address("--peers", peer, port) for peer in peers.split(",") if peer.strip()]
    distinct_peers = list(dict.fromkeys(peer_addresses))
    return this_host, distinct_peers


def founder_address(text: str, peers: Sequence[str], port: int) -> str:
    """Parse the value of `--founder` into host:port. Raises click.UsageError if it is not one of the `peers`."""
    founder = parse_address("--founder", text, port)
    if founder not in peers:
        raise click.UsageError("--founder must be one of --peers, as in --peers 10.0.0.1,10.0.0.2 --founder 10.0.0.1")
    return founder


def remembered_peers(this_host: str, folder: Path, *, moved_from: str) -> list[str]:
    """Return the other hosts that the last start has stored in the data `folder`.

    `moved_from` is this host's earlier address, or "". If the folder belongs to another host, there are none:
    `stored_roster` refuses that folder later, with better advice.
    """
    # If this user may not enter the folder, `Path.exists` would raise. Locking the folder reports that.
    stored = read_roster(folder) if os.path.exists(folder / FILE) else None  # noqa: PTH110
    if stored and stored.own in (this_host, moved_from):
        return [host for host in stored.active if host != stored.own]
    return []


def check_reachable(this_host: str, peers: Sequence[str], stored_peers: Sequence[str]) -> None:
    """Raise click.UsageError if this host and its peers could not reach each other because of a loopback address.

    `peers` are those in `--peers`, and `stored_peers` those of the last start.
    """
    distinct_hosts = list(dict.fromkeys([this_host, *peers, *stored_peers]))
    resolved_own, *resolved_peers = loopback_address_check.resolve(distinct_hosts)
    reason = loopback_address_check.why_unreachable(resolved_own, resolved_peers, stored_peers)
    if reason:
        raise click.UsageError(reason)
    loopback_address_check.warn_of_loopback_names(resolved_own, resolved_peers)


def parse_address(option: str, text: str, port: int) -> str:
    """Validate and normalise the value of an address option to host:port. `port` is the default port.

    For example, "Logs1.example.org" becomes "logs1.example.org:5000". Raises click.UsageError, which names `option`.
    """
    text = text.strip().lower()
    if hostport.ADDRESS.fullmatch(text):
        host, port = hostport.split(text)
    else:
        host = text.strip("[]")

    # `is_name` is true for anything but a valid IP address, so mistyped IP addresses need a check of their own.
    is_mistyped_ip = False
    if hostport.is_name(host):
        is_mistyped_ip = bool(re.fullmatch(r"[\d.]+|.*:.*", host))  # such as 10.0.0.256 or fd00:::1
    else:
        host = str(ipaddress.ip_address(host))  # An IPv6 address has several spellings.

    address = hostport.join(host, port)
    is_valid = hostport.ADDRESS.fullmatch(address) and not is_mistyped_ip
    # A host also listens on ports at fixed offsets above this one, and those must be valid too.
    if not is_valid or port > HIGHEST_FIRST_PORT or len(host) > NAME_CHARACTERS:
        raise click.UsageError(
            f"{option} has {text[:80]!r}: expected an IP address or a name of up to {NAME_CHARACTERS} characters, "
            "such as 10.0.0.1, logs1.example.org or 10.0.0.1:5000"
        )
    if host in hostport.EVERYWHERE:
        raise click.UsageError(
            f"{option} {host} is not an address that others can connect to: use one such as 10.0.0.1. "
            "To accept HTTP on all interfaces, set THREEFOLD_FACADE__ADDRESS=0.0.0.0:5000"
        )
    return address
