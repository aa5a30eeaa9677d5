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

    # All ports of a host follow from its address. A Hazelcast member and the HTTPS listener are optional.
    listeners = ports_of(settings.serve.host)
    member = settings.hazelcast.clients if _has_member(settings) else ()
    https = [https_address(settings.serve.host)] if settings.facade.cluster_https else []
    for address in (
        listeners.registry,
        listeners.messages,
        listeners.node,
        *settings.metrics.logging_service,
        settings.facade.address,
        *member,
        *https,
    ):
        # Binding port 0 (any free port) checks that the address belongs to this machine. The real port is tested last.
        host = hostport.split(address)[0]
        try:
            with socket.socket(hostport.family(host)) as probe:
                probe.bind((host, 0))
        except socket.gaierror as error:
            raise FatalError(
                f"cannot listen at {host}: the name has no IPv4 address; use an IP address such as 10.0.0.1 or fd00::1"
            ) from error
        except OSError as error:
            raise FatalError(f"cannot listen at {host}: {error.strerror}; use an address of this machine") from error
        if reason := background_processes.why_taken(address):
            raise FatalError(f"{reason}: stop that process, or choose another --port")


def warn_if_open(settings: config.Config) -> None:
    """Warn about listeners that other machines can reach without authentication."""
    host, facade = loopback_address_check.resolve([settings.serve.host, settings.facade.address])
    is_exposed = not host.is_loopback  # Other machines can reach the nodes, which only keys protect.
    open_to_clients = not facade.is_loopback and not settings.authenticates_clients  # The server needs tokens.
    if open_to_clients or (is_exposed and not settings.security.keys):
        missing = "keys" if settings.authenticates_clients else "keys and tokens"
        with_secrets = "run `threefold keys init FOLDER`, copy the folder to each host, and add `--secrets FOLDER`"
        log.warning(
            f"this host listens beyond loopback without {missing}: anyone who can reach it can read and write",
            advice=with_secrets if is_exposed else "add `--require-token`",
        )
    if is_exposed and _has_member(settings) and not settings.hazelcast.loopback:
        log.warning(
            "the Hazelcast port has no authentication: allow only the other hosts, or use `--engine embedded`",
            address=ports_of(settings.serve.host).member,
        )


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


def _has_member(settings: config.Config) -> bool:
    """Check whether this host launches a Hazelcast process (a member) of its own."""
    return settings.storage.engine == "hazelcast" and settings.hazelcast.launch
