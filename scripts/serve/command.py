"""The command `threefold serve`, which runs the registry, messages node, logging node and facade of one host.

`main` lists the steps of a start. Everything that can be refused is checked before the host joins a cluster, because
joining changes the other hosts.
"""

import os
import shutil
import signal
import sys
from collections.abc import Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import click
import structlog

from common import config
from common.cluster.host_roster import (
    FILE,
    FIRST_PORT,
    OFFSETS,
    Roster,
    ports_of,
)
from common.config import config_option, data_folder_lookup, expanded
from common.config.loading import FOUNDER, INSECURE, PLAIN_HTTP
from common.data_folder import copy_detection
from common.errors import FatalError
from common.runtime import cpu_instruction_check, memory_budget, process_setup
from facade import tls_settings
from nodes.alerts.destinations import Destinations
from nodes.hazelcast import member_name
from nodes.storage import recovery
from scripts.launcher import cluster_secret as secret
from scripts.launcher import lock_and_config_files, network_file_system_warning
from scripts.launcher.admin_token import AdminToken
from scripts.launcher.collector_token import provide_collector_token
from scripts.launcher.forking_processes import Forks
from scripts.launcher.last_good_copies import LastGoodCopies
from scripts.launcher.local_cluster import ENGINES, Cluster, journal_name
from scripts.launcher.prepare_java import prepare
from scripts.launcher.reload_alert_destinations import NotifyRelay
from scripts.launcher.storage_engine_choice import choose_engine
from scripts.launcher.supervisor import Supervisor
from scripts.serve import (
    address_validation,
    listen_address_checks,
    main_loop,
    membership,
    own_secret,
    processes_config,
    sign_in_link,
)
from scripts.serve.address_validation import HIGHEST_FIRST_PORT, LOOPBACK
from scripts.serve.data_folder_choice import check_no_log_is_left_behind, choose_folder
from scripts.serve.migrations.earlier_limits import keep_earlier_limits
from scripts.serve.network_exposure import Exposure, is_loopback

log = structlog.get_logger()

# They stop in the reverse order, so the messages node can still store the state of the alert rules.
START_ORDER = ("registry", "logging", "messages", "facade")
PROCESSES = len(START_ORDER)
SECRETS_BYTES = 1 << 20  # The key files need at most this much, although each takes a whole block.
_folder = click.Path(file_okay=False, path_type=Path)


@dataclass(frozen=True, kw_only=True)
class ServeOptions:
    """The options of the command as click passes them. `path` is that of config.toml."""

    host: str | None
    peers: str
    founder: str | None = None
    moved_from: str | None = None
    take_over: bool = False
    port: int
    data: Path | None
    engine: str | None
    server: str | None = None
    secrets: Path | None
    require_token: bool | None = None
    collector_token: Path | None = None
    tls_cert: str | None = None
    tls_key: str | None = None
    plain_http: bool = False
    insecure: bool = False
    path: Path


@dataclass(frozen=True)
class StartingHost:
    """What follows from the options, once they are validated. All addresses are host:port."""

    address: str
    peers: Sequence[str]
    founder: str  # empty without --founder
    old_address: str  # empty without --moved-from
    user_settings: config.Config  # from config.toml, the environment and the options
    folder: Path
    secrets: Path | None
    cluster_secret: bytes | None  # that in `secrets`
    exposure: Exposure

    @property
    def has_own_secret(self) -> bool:
        """True if the host derives its keys from a secret in its data folder, because the user has supplied none."""
        return not (self.secrets or self.user_settings.security.keys or self.exposure.is_insecure)


@click.command()
@click.option(
    "--host", help=f"IP address or name at which other hosts and clients reach this one. Default: {LOOPBACK}."
)
@click.option(
    "--peers", default="", help="Comma-separated hosts: all hosts of a new cluster, or any running one to join."
)
@click.option(
    "--founder",
    metavar="ADDRESS",
    envvar=FOUNDER,
    help=f"The only one of --peers that may found the cluster; other new hosts wait. Default: {FOUNDER}.",
)
@click.option("--moved-from", metavar="ADDRESS", help="The earlier --host of this host, after its address has changed.")
@click.option(
    "--take-over",
    is_flag=True,
    help="Let a copied or restored data folder replace its original, with its archive and peers.",
)
@click.option(
    "--port",
    type=click.IntRange(1, HIGHEST_FIRST_PORT),
    default=FIRST_PORT,
    show_default=True,
    help=f"HTTP port; the ports {', '.join(f'+{offset}' for offset in OFFSETS[1:])} from it are used, too.",
)
@click.option(
    "--data",
    type=_folder,
    help="Data folder. Default: data/serve beside your config.toml, or in ~/.local/state/threefold.",
)
@click.option(
    "--engine",
    type=click.Choice(ENGINES),
    help="Default: [storage] engine, else hazelcast if the extra `cluster` is installed, else embedded.",
)
@config.server_option()
@click.option("--secrets", type=_folder, help="Folder made by `threefold keys init`: enables keys, tokens and HTTPS.")
@click.option(
    "--require-token/--no-require-token",
    default=None,
    help="If there is no token yet, make an admin token and print it once. Later starts keep requiring a token.",
)
@click.option(
    "--collector-token",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Keep a write-only token in this file, for a collector on the same machine.",
)
@click.option("--tls-cert", metavar="FILE", help="PEM certificate, then its chain: enables HTTPS. Reloaded on change.")
@click.option("--tls-key", metavar="FILE", help="PEM key of --tls-cert, without a passphrase.")
@click.option(
    "--plain-http",
    is_flag=True,
    envvar=PLAIN_HTTP,
    help=f"Accept tokens over plain HTTP beyond loopback, as from a proxy that ends TLS. Default: {PLAIN_HTTP}.",
)
@click.option(
    "--insecure",
    is_flag=True,
    envvar=INSECURE,
    help=f"Open all ports at --host, even those that no key, token or HTTPS protects. Default: {INSECURE}.",
)
@config_option
def main(**given_options: Any) -> None:
    """Run this host of a cluster in the foreground, until SIGTERM or Ctrl-C.

    \b
    threefold serve                                       one host, one copy
    threefold serve --secrets S --host A --peers A,B,C    on each of three new hosts
    threefold serve --secrets S --host D --peers A        add a host to a cluster
    threefold serve --secrets S --host E --moved-from D   after a change of address
    """  # noqa: D301 (click keeps the lines after a backspace character)
    cpu_instruction_check.check()

    # Fork the host's processes now, while this one has no thread, socket or lock. They wait until they are needed.
    forks = click.get_current_context().with_resource(closing(Forks(PROCESSES)))
    options = ServeOptions(**given_options)
    host = _validate(options)
    admin = _admin_token(options, host)
    copies = LastGoodCopies(host.folder, options.path)  # It reads the file now, because joining may take minutes.

    for number in main_loop.stop_signals():  # No process runs yet, so a signal can end this command at once.
        signal.signal(number, lambda *_: sys.exit(0))
    with lock_and_config_files.locked(host.folder):
        last_roster = _last_roster(host)
        settings = _checked_settings(options, host, last_roster, admin.file)

        # All checks have passed. From here on, the other hosts may be changed.
        key = _provide_secrets(settings, host)
        roster = membership.enter_cluster(settings, host.folder, host.peers, last_roster, key, founder=host.founder)
        membership.store_roster(host.folder, roster)

        _warn_of_problems(settings, host.folder)
        admin.store(settings.facade.local_url)
        if options.collector_token:
            provide_collector_token(expanded(options.collector_token), admin.file)
        data_folder_lookup.remember(options.path, host.folder, os.environ)
        _run_processes(settings, options.path, host, forks, copies, key=key)


def _user_settings(options: ServeOptions) -> config.Config:
    """Load config.toml, and apply the environment and the options that override its keys."""
    path = options.path
    environ = config.with_override(os.environ, "facade", "server", options.server)
    settings = config.load(path, environ)
    settings = tls_settings.with_files(
        settings, path.parent, {"tls_cert": options.tls_cert, "tls_key": options.tls_key}
    )
    # `[serve] host` is set only in the file that `serve` generates for its processes, never in a user's config.toml.
    if settings.serve.host:
        raise FatalError(f"{path} was written by `threefold serve`: use --data {path.parent} instead of --config")
    return settings


def _validate(options: ServeOptions) -> StartingHost:
    """Check the addresses and the configuration, choose the data folder, and read the cluster's secret.

    It has one side effect: if root runs the command, the files that it creates from now on belong to the data folder's
    owner.
    """
    port = options.port
    address, peers = address_validation.own_and_peer_addresses(options.host, options.peers, port)
    founder = address_validation.founder_address(options.founder, peers, port) if options.founder else ""
    old_address = (
        address_validation.parse_address("--moved-from", options.moved_from, port) if options.moved_from else ""
    )
    user_settings = _user_settings(options)

    data = expanded(options.data) if options.data else None
    folder = choose_folder(options.path, data, journal_name(ports_of(address).node))
    if not data:
        check_no_log_is_left_behind(options.path, folder, address)
    process_setup.write_as_owner_of(folder)
    stored_peers = address_validation.remembered_peers(address, folder, moved_from=old_address)
    address_validation.check_reachable(address, peers, stored_peers)
    network_file_system_warning.warn_if_on_network(folder)

    secrets = expanded(options.secrets).resolve() if options.secrets else None
    cluster_secret = secret.read_secret(secrets) if secrets else None
    exposure = Exposure(
        address=address,
        peers=tuple(sorted({*peers, *stored_peers} - {address, old_address})),
        folder=folder,
        has_secrets=bool(secrets),
        allows_plain_http=options.plain_http,
        is_insecure=options.insecure,
    )
    user_settings = exposure.with_safe_defaults(user_settings, partial(config.is_set, options.path, os.environ))
    return StartingHost(address, peers, founder, old_address, user_settings, folder, secrets, cluster_secret, exposure)


def _last_roster(host: StartingHost) -> Roster | None:
    """Return the list of hosts that the previous start has stored, or None at the first start."""
    roster = membership.stored_roster(host.folder, host.address, host.old_address)
    if host.old_address and not roster and not host.peers:  # Otherwise --moved-from would start a new cluster.
        raise FatalError(
            f"{host.folder} has no {FILE}: use the data folder of {host.old_address} as --data, or add --peers"
        )
    return roster


def _admin_token(options: ServeOptions, host: StartingHost) -> AdminToken:
    """Decide where the admin token comes from, such as the operator's token file or `--require-token`.

    Raises FatalError if the host would be unprotected, or if that way works only for a single host but it has peers.
    """
    token_file = processes_config.operator_token_file(host.user_settings, options.path, host.secrets)
    admin = AdminToken(host.user_settings, options.path, host.folder, token_file, require=options.require_token)
    host.exposure.check(host.user_settings, has_tokens=admin.file is not None)
    if host.exposure.peers:
        admin.check_for_several_hosts()
    return admin


def _checked_settings(
    options: ServeOptions, host: StartingHost, last_roster: Roster | None, token_file: Path | None
) -> config.Config:
    """Return the configuration for this host's processes: the user's settings, with addresses, paths and the engine.

    It raises an error if a port cannot be used, or if the data folder is a copy of another one. `last_roster` is the
    list of hosts from the previous start, or None at the first.
    """
    path, folder = options.path, host.folder
    engine = _storage_engine(options, host)
    settings = processes_config.host_settings(
        host.user_settings,
        path,
        host.address,
        folder,
        engine=engine,
        secrets=host.secrets,
        tokens=token_file,
        has_own_secret=host.has_own_secret,
    )

    # Record where the data folder is, and refuse a copy that would damage its original. A copy that joins a cluster as
    # a further host is allowed, because it is meant to share that cluster's archive.
    names_other_hosts = any(peer != host.address for peer in host.peers)
    copy_detection.check_and_record_home(
        folder,
        settings,
        data_folder_lookup.all_known(path, os.environ),
        advice="add --take-over once",
        takes_over=options.take_over,
        joins=not last_roster and names_other_hosts,
    )
    listen_address_checks.check_listeners(settings)
    if last_roster:
        keep_earlier_limits(folder, last_roster)  # before serve.toml is overwritten
    return settings


def _storage_engine(options: ServeOptions, host: StartingHost) -> str:
    """Return "hazelcast" or "embedded". `--engine` wins over the setting; without either, `choose_engine` decides."""
    settings = host.user_settings
    requested = options.engine
    if requested is None and config.is_set(options.path, os.environ, "storage", "engine"):
        requested = settings.storage.engine
    hazelcast_host = processes_config.map_host(settings, host.address)
    return choose_engine(requested, settings, host.folder, hazelcast_host, prepare_java=partial(prepare, log.info))


def _provide_secrets(settings: config.Config, host: StartingHost) -> bytes | None:
    """Write the host's own secret and the name of its map into the data folder, if it needs them.

    Returns the secret from which the keys of all hosts are derived, or None if the host derives no keys.
    """
    folder, key = host.folder, host.cluster_secret
    # A host must start on a full disk, because only then can it remove messages. So it borrows its journal's reserve.
    is_full = shutil.disk_usage(folder).free < SECRETS_BYTES
    with recovery.borrowed_reserve(folder / journal_name(ports_of(host.address).node)) if is_full else nullcontext():
        if host.has_own_secret:
            key = own_secret.provide(folder, is_on_loopback=is_loopback(host.address))
            if not (folder / secret.KEYS).exists():
                secret.write_keys(folder / secret.KEYS, key, host.address, ())
        else:
            own_secret.remove(folder)

        if listen_address_checks.has_member(settings):
            name = settings.hazelcast.cluster_name
            if key and not host.exposure.is_insecure:
                name = member_name.derived(settings, key)
            lock_and_config_files.update(folder / member_name.FILE, name)
    return key


def _warn_of_problems(settings: config.Config, folder: Path) -> None:
    """Log the problems that the operator should know of, but that must not keep the log from being served."""
    listen_address_checks.warn_if_open(settings)
    if shortage := memory_budget.why_too_small(settings):
        log.warning("the memory of this host does not suffice, so its processes may be killed", reason=shortage)
    for problem in Destinations(settings, folder).problems():
        log.warning("a destination of alerts cannot be used", reason=problem)


def _run_processes(
    settings: config.Config, path: Path, host: StartingHost, forks: Forks, copies: LastGoodCopies, *, key: bytes | None
) -> None:
    """Start the four processes, and supervise them until this host stops. `path` is the user's config.toml."""
    # The processes read the configuration that is written into the data folder, so no variable may override it.
    environ = config.without_overrides(os.environ)
    if sign_in_link.is_for_owner_only(settings, is_insecure=host.exposure.is_insecure):
        environ |= sign_in_link.announce(settings.facade.local_url)
    served_config = lock_and_config_files.write_config(host.folder, settings, path)
    with closing(Cluster(served_config, environ=environ)) as cluster:
        # A spec's name is its role in START_ORDER, possibly with a number, as in "logging-1".
        specs = sorted(cluster.specs, key=lambda spec: START_ORDER.index(spec.name.partition("-")[0]))
        supervisor = Supervisor({spec.name: spec.arguments for spec in specs}, environ, forks)
        relay = NotifyRelay(settings, host.folder, path)
        main_loop.run_until_stopped(cluster, supervisor, relay, copies, key)
