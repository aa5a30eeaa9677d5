"""Derives the configuration of a host's processes from the user's config.toml and the options of `threefold serve`."""

import os
from pathlib import Path
from typing import Any

import msgspec
import structlog

from common import config, hostport
from common.cluster.host_roster import (
    ports_of,
)
from scripts.launcher import cluster_secret, lock_and_config_files
from scripts.serve.address_validation import LOOPBACK

log = structlog.get_logger()

# Set by this command, from the roster.
ADDRESS_KEYS = (("service_ips", "messages-service"), ("service_ips", "logging-service"), ("registry", "addresses"))


def host_settings(
    given: config.Config,
    path: Path,
    this_host: str,
    folder: Path,
    *,
    engine: str,
    secrets: Path | None,
    tokens: Path | None,
    has_own_secret: bool = False,
) -> config.Config:
    """Build the configuration for this host's processes: the user's settings with its addresses and absolute paths.

    `given` is the user's configuration, which was read from `path`. `folder` is the data folder, `secrets` is the
    folder of `--secrets`, and `tokens` is the token file to use. With `has_own_secret`, the keys are derived
    from a secret in the data folder.
    """
    listeners = ports_of(this_host)
    tables = msgspec.to_builtins(given)
    is_of_checkout = config.is_of_checkout(path)  # It is the config.toml that comes with Threefold's source code.
    _warn_of_ignored_addresses(tables, is_of_checkout=is_of_checkout)

    # Set the addresses of all processes, which derive from that of the host, and the storage.
    tables["serve"]["host"] = this_host
    # The facade reads the CA from this folder, to issue its certificate for `cluster_https`.
    tables["serve"]["secrets"] = str(secrets) if secrets and given.facade.cluster_https else ""
    tables["service_ips"] = {"messages-service": [listeners.messages], "logging-service": [listeners.node]}
    tables["registry"]["addresses"] = [listeners.registry]
    tables["metrics"]["logging-service"] = [listeners.metrics]
    if given.metrics.loopback:
        _host, metrics_port = hostport.split(listeners.metrics)
        tables["metrics"]["logging-service"] = [hostport.join(LOOPBACK, metrics_port)]
    tables["storage"] |= {"engine": engine, "directory": str(folder)}
    if given.hazelcast.launch:
        tables["hazelcast"]["hazelcast-clients"] = [ports_of(map_host(given, this_host)).member]
    if given.logs.texts and not config.is_set(path, os.environ, "logs", "writes"):
        # `[logs] writes` logs a line for each write, and `[logs] texts` adds the message's text to it. So `texts`
        # implies `writes`, unless it comes from the config.toml of a source checkout, which sets it only for a demo.
        tables["logs"]["writes"] = not is_of_checkout or "THREEFOLD_LOGS__TEXTS" in os.environ

    # The processes read this configuration from the data folder, so all paths in it must be absolute.
    for table in (tables["alerts"], *tables["notify"].values()):
        table.update(lock_and_config_files.absolute_files(table, path))
    security = {"tokens": str(tokens or "")}  # a new table, so that the admin token is written nowhere
    if secrets or has_own_secret:
        security["keys"] = str(folder / cluster_secret.KEYS)
    elif given.security.keys:
        security["keys"] = str(path.parent.resolve() / given.security.keys)
    return config.check({**tables, "security": security})


def _warn_of_ignored_addresses(tables: dict[str, Any], *, is_of_checkout: bool) -> None:
    """Warn about each of the ADDRESS_KEYS that the user has set, because `threefold serve` overrides it.

    The config.toml of a source checkout has loopback addresses for its demo cluster, which cause no warning.
    """
    defaults = msgspec.to_builtins(config.Config())
    for table, name in ADDRESS_KEYS:
        addresses = tables[table][name]
        is_for_demo = is_of_checkout and all(map(hostport.is_loopback, addresses))
        if addresses != defaults[table][name] and not is_for_demo:
            log.warning("a setting is ignored: --host, --port and --peers set the addresses", key=f"[{table}] {name}")


def operator_token_file(given: config.Config, path: Path, secrets: Path | None) -> Path | None:
    """Return the path of the token file that the operator maintains, or None if there is none.

    With `--secrets`, it is the file in that folder, which may be missing only if an admin token is configured.
    Otherwise it is `[security] tokens` in the settings `given`, relative to their config.toml at `path`.
    """
    if secrets:
        file = secrets / cluster_secret.TOKENS
        has_admin_token = given.security.admin_token or given.security.admin_token_file
        if has_admin_token and not os.path.lexists(file):
            return None
        return file
    if given.security.tokens:
        return path.parent.resolve() / given.security.tokens
    return None


def map_host(given: config.Config, this_host: str) -> str:
    """Return the base host:port from which the address of this host's Hazelcast member is derived.

    That is `this_host`, or the same port on 127.0.0.1 if `[hazelcast] loopback` is set.
    """
    _host, port = hostport.split(this_host)
    return hostport.join(LOOPBACK, port) if given.hazelcast.loopback else this_host
