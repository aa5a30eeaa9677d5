"""Keeps a host of `threefold serve` from handing its log to the network.

A host beyond loopback gets the settings that `threefold invite` would write, unless the user has chosen others. If a
port would still be unprotected, the host refuses to start. No port that clients use is ever moved or given another
scheme without the user's decision, because shippers drop a batch that is refused.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from common import config, hostport
from common.cluster.host_roster import https_url
from common.config import data_folder_lookup
from common.config.loading import INSECURE, PLAIN_HTTP
from common.errors import FatalError
from scripts.launcher import loopback_address_check
from scripts.serve.address_validation import LOOPBACK

MAKE_SECRETS = """\
  threefold keys init secrets    # once; prints the admin token
  scp -rp secrets OTHER-HOST:    # to each other host
  threefold serve {options} --secrets secrets"""
# The variables come first, because they need no edit of a service's command, and do not hinder a rollback.
ALLOW_INSECURE = f"set {INSECURE}=true or add --insecure"
ALLOW_PLAIN_HTTP = f"set {PLAIN_HTTP}=true or add --plain-http"


@dataclass(frozen=True, kw_only=True)
class Exposure:
    """Where a host is going to listen, and what the user has allowed.

    Attributes:
        address: the host:port of this host.
        peers: the other hosts, from `--peers` and from the last start.
        folder: the data folder, which has the settings of the last start.
        has_secrets, allows_plain_http, is_insecure: `--secrets`, `--plain-http` and `--insecure` were given.
    """

    address: str
    peers: tuple[str, ...]
    folder: Path
    has_secrets: bool
    allows_plain_http: bool
    is_insecure: bool

    def with_safe_defaults(self, given: config.Config, is_set: Callable[[str, str], bool]) -> config.Config:
        """Return the user's settings, with values for the keys whose defaults depend on `--host`.

        `is_set` takes a table and a key, and says whether the user has chosen its value.
        """
        defaults: dict[tuple[str, str], object] = {("facade", "address"): self.address}
        if not self.is_insecure and not is_loopback(self.address):
            defaults["hazelcast", "loopback"] = True
            is_http_chosen = is_set("facade", "address") or given.facade.has_tls or self.allows_plain_http
            if self.has_secrets and not is_http_chosen and not self._had_http_on_network():
                defaults["facade", "address"] = self._local_http
                defaults["facade", "cluster_https"] = given.facade.server != "waitress"  # which has no HTTPS
                defaults["metrics", "loopback"] = True

        for (table, key), value in defaults.items():
            if not is_set(table, key):
                given = replace(given, **{table: replace(getattr(given, table), **{key: value})})
        return given

    def check(self, settings: config.Config, *, has_tokens: bool) -> None:
        """Raise FatalError with the commands that help, if others could use a port or overhear a token.

        `settings` are the result of `with_safe_defaults`.
        """
        if self.is_insecure:
            return
        facade = settings.facade
        has_keys = self.has_secrets or bool(settings.security.keys)
        is_http_exposed = not is_loopback(facade.address)
        is_http_open = is_http_exposed and not (has_tokens or settings.authenticates_clients)
        is_http_in_clear = is_http_exposed and not (facade.has_tls or self.allows_plain_http)
        is_host_exposed = not is_loopback(self.address)

        # Without `--secrets`, the processes use a secret that only the hosts of this account on this machine can have.
        are_nodes_open = bool(self.peers) and not has_keys and (is_host_exposed or self._ran_without_keys())
        if are_nodes_open:
            raise self._needs_secrets(f"anyone who reaches {self.address} could read and erase the log")
        if is_host_exposed and not has_keys and is_http_open:
            raise self._needs_secrets(f"anyone who reaches {facade.address} could read and erase the log")
        if is_http_open:
            raise FatalError(
                f"anyone who reaches {facade.address} could read and erase the log, so this host does not start. "
                "Add --require-token, and HTTPS with --tls-cert and --tls-key. "
                f"To run it unprotected, {ALLOW_INSECURE}"
            )
        if is_http_in_clear:
            raise FatalError(self._choice_for_plain_http(facade.address))

    def _needs_secrets(self, danger: str) -> FatalError:
        options = f"--host {self.address}"
        if self.peers:
            options += f" --peers {','.join(sorted([self.address, *self.peers]))}"
        text = f"{danger}, so this host does not start. To protect it, run these, with your other options:\n"
        text += MAKE_SECRETS.format(options=options)
        if not is_loopback(self.address) and not self.allows_plain_http and not self._had_http_on_network():
            text += f"\nClients then use {https_url(self.address)}, and trust secrets/cluster-ca.pem."
        text += f"\nTo run it unprotected, {ALLOW_INSECURE}."
        if self._ran_without_keys():
            text += (
                " That keeps this host as it was. Securing it takes a stop of all hosts, and changes for the clients:"
                " see docs/operate/hosts.md#secure-an-open-cluster"
            )
        return FatalError(text)

    def _choice_for_plain_http(self, http_address: str) -> str:
        https = "to serve HTTPS at that port instead, add --tls-cert FILE --tls-key FILE, and change the clients' URLs"
        if self.has_secrets and not is_loopback(self.address):
            https = (
                f"to move the clients to {https_url(self.address)}, run `threefold keys ca` with the folder of "
                "--secrets on one host, copy that folder to the others, and set [facade] cluster_https = true and "
                f'address = "{self._local_http}"'
            )
        return (
            f"tokens would travel in clear text to http://{http_address}, so this host does not start. Choose:\n"
            f"  - {https}\n"
            f"  - to keep that port as it is, as behind a proxy that ends TLS, {ALLOW_PLAIN_HTTP}\n"
            f"  - to keep every port as it is, also that of the Hazelcast map, {ALLOW_INSECURE}"
        )

    @property
    def _local_http(self) -> str:
        _host, port = hostport.split(self.address)
        return hostport.join(LOOPBACK, port)

    def _had_http_on_network(self) -> bool:
        """True if clients on other machines may be using the HTTP port of the last start."""
        address = data_folder_lookup.table_of_last_start(self.folder, "facade").get("address")
        return bool(address) and not is_loopback(str(address))

    def _ran_without_keys(self) -> bool:
        """True if the last start had no keys. Its peers have none either, and would not understand a keyed host."""
        has_run = bool(data_folder_lookup.table_of_last_start(self.folder, "serve"))
        return has_run and not data_folder_lookup.table_of_last_start(self.folder, "security").get("keys")


def is_loopback(address: str) -> bool:
    """True if only this machine can reach a host:port. A name is looked up."""
    (resolved,) = loopback_address_check.resolve([address])
    return resolved.is_loopback
