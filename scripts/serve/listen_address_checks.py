"""Checks that a host can listen at its addresses, and warns about those that anybody can use."""

import socket

import structlog

from common import config, hostport
from common.cluster.host_roster import (
    https_address,
    ports_of,
)
from common.errors import FatalError
from facade import tls_settings
from scripts.launcher import background_processes, loopback_address_check

log = structlog.get_logger()


def check_listeners(settings: config.Config) -> None:
    """Raise FatalError if this host cannot listen at its addresses; it must not join a cluster then."""
    _check_cluster_https(settings)

    for address in _listen_addresses(settings):
        # Binding port 0 (any free port) checks that the address belongs to this machine. The real port is tested last.
        host, _port = hostport.split(address)
        try:
            with socket.socket(hostport.family(host)) as probe:
                probe.bind((host, 0))
        except socket.gaierror as error:
            raise FatalError(
                f"cannot listen at {host}: the name has no IPv4 address; use an IP address such as 10.0.0.1 or fd00::1"
            ) from error
        except OSError as error:
            raise FatalError(f"cannot listen at {host}: {error.strerror}; use an address of this machine") from error
        reason = background_processes.why_taken(address)
        if reason:
            raise FatalError(f"{reason}: stop that process, or choose another --port")


def warn_if_open(settings: config.Config) -> None:
    """Warn about listeners that other machines can reach without authentication, because the user asked for it."""
    nodes, http_server = loopback_address_check.resolve([settings.serve.host, settings.facade.address])
    are_nodes_exposed = not nodes.is_loopback

    # The ports of the nodes are protected by keys, and the HTTP server is protected by tokens.
    are_nodes_open = are_nodes_exposed and not settings.security.keys
    is_http_open = not http_server.is_loopback and not settings.authenticates_clients
    if is_http_open or are_nodes_open:
        missing = "keys" if settings.authenticates_clients else "keys and tokens"
        log.warning(
            f"this host listens beyond loopback without {missing}: anyone who can reach it can read and write",
            advice="start it without --insecure, and follow the advice that it prints",
        )
    if are_nodes_exposed and has_member(settings) and not settings.hazelcast.loopback:
        log.warning(
            "the Hazelcast port has no authentication: allow only the other hosts, or use `--engine embedded`",
            address=ports_of(settings.serve.host).member,
        )


def _listen_addresses(settings: config.Config) -> list[str]:
    """Return every host:port at which one of this host's processes will listen."""
    ports = ports_of(settings.serve.host)
    addresses = [ports.registry, ports.messages, ports.node, *settings.metrics.logging_service, settings.facade.address]
    if has_member(settings):
        addresses += settings.hazelcast.clients
    if settings.facade.cluster_https:
        addresses.append(https_address(settings.serve.host))
    return addresses


def _check_cluster_https(settings: config.Config) -> None:
    """Raise FatalError if `[facade] cluster_https` is set and has no valid CA or no port of its own."""
    if not settings.facade.cluster_https:
        return
    tls_settings.host_certificate(settings)  # This is called only because it raises without a valid CA.
    address = https_address(settings.serve.host)
    https_host, https_port = hostport.split(address)
    host, port = hostport.split(settings.facade.address)
    if port == https_port and host in (https_host, *hostport.EVERYWHERE):
        raise FatalError(f"[facade] cluster_https listens at {address}: give [facade] address another port")


def has_member(settings: config.Config) -> bool:
    """Check whether this host launches a Hazelcast process (a member) of its own."""
    return settings.storage.engine == "hazelcast" and settings.hazelcast.launch
