"""Adapts the connection of a host's own collector to a restored log, as a step of `threefold setup --refill`.

After all machines were lost, that connection comes from a backup of the settings. It names hosts that no longer exist,
and its token may be newer than the restored log.
"""

import re
import secrets
from http import HTTPStatus

from common.cluster.host_roster import https_url
from scripts.client.connection import split_urls
from scripts.client.errors import RefusedError
from scripts.installer import collector_service
from scripts.installer.join_requests import without_proxy
from scripts.machine.files_programs_systemd import Machine, SetupError
from scripts.machine.setup_plan import say
from scripts.shared.local_systemd_service import LocalHost


def reconnect_collector(machine: Machine, host: LocalHost) -> None:
    """Drop the collector's URLs of hosts that are not in the cluster, and replace its token if this host refuses it.

    This applies only to a collector that still has the configuration from `threefold invite`: it sends to this host
    among others, and trusts the cluster's CA. Any other collector is left alone.
    """
    variables = collector_service.read_variables(machine)
    roster = host.roster()
    trusts_cluster_ca = variables.get("FACADE_CA_FILE") == collector_service.CERTIFICATES
    if not roster or not trusts_cluster_ca:
        return
    facade = host.load(host.served).facade
    local_url = facade.local_url.rstrip("/")
    urls = [url.rstrip("/") for url in split_urls(variables.get("FACADE_URL", ""))]
    if not facade.cluster_https or local_url not in urls:
        return

    known_urls = {local_url, *map(https_url, roster.active)}
    remaining_urls = [url for url in urls if url in known_urls]
    dead_urls = [url for url in urls if url not in known_urls]
    if dead_urls:
        _set_variable(machine, "FACADE_URL", ",".join(remaining_urls))
        say(f"  it no longer sends to {', '.join(dead_urls)}, because the restored cluster has no such hosts")

    if _is_refused(local_url, variables.get("FACADE_TOKEN", ""), machine):
        token = host.threefold("tokens", "add", f"collector-{secrets.token_hex(3)}", "--scope", "write", "--cluster")
        _set_variable(machine, "FACADE_TOKEN", token)
        say("  it has a new token, because the restored log lacks its old one")


def _is_refused(url: str, token: str, machine: Machine) -> bool:
    """Send a test line to `url`, and return True if the server rejects `token` with status 401.

    Any other failure gives False, because a new token would not help. The collector reports such failures later.
    """
    try:
        with without_proxy():
            collector_service.send_test_line(url, token, str(machine.path(collector_service.CERTIFICATES)))
    except SetupError as error:
        return isinstance(error.__cause__, RefusedError) and error.__cause__.status == HTTPStatus.UNAUTHORIZED
    return False


def _set_variable(machine: Machine, name: str, value: str) -> None:
    """Set one variable in the collector's environment file, and keep the others."""
    others = re.sub(rf"(?m)^{name}=.*\n?", "", machine.read(collector_service.ENVIRONMENT))
    machine.write(collector_service.ENVIRONMENT, f"{name}={value}\n{others}", 0o600)
