"""Finds the configuration and the URL of the server on this machine, for commands that were given no URL."""

import contextlib
import os
import re
from pathlib import Path

from common import config, file_helpers
from common.config import data_folder_lookup, expanded
from common.errors import ConfigError
from scripts.shared import data_folder_selection
from scripts.shared.certificate_pinning import PinnedContext, pinned_context


def configured_facade(data: Path | str | None = None, path: Path | None = None) -> tuple[str, PinnedContext | None]:
    """Return the URL of the server on this machine, and for HTTPS a TLS context that accepts its certificate.

    `data` is the value of `--data`, which selects a host, and `path` that of `--config`.
    """
    path = data_folder_selection.served_config(path or client_config_path(), data)
    settings = config.load(path, os.environ)
    return settings.facade.local_url, pinned_context(settings, path.parent)


def client_config_path() -> Path:
    """Return the configuration file for client commands, ignoring another program's config.toml in this folder."""
    path = config_path()
    if not os.environ.get(config.CONFIG_FILE) and path == Path(config.NAME) and _is_foreign(path):
        return config.state_folder(os.environ) / config.NAME
    return path


def config_path() -> Path:
    """Return the configuration file that the environment names, or else the default one."""
    return expanded(os.environ.get(config.CONFIG_FILE) or config.default_path(os.environ))


def _is_foreign(path: Path) -> bool:
    """Check whether a config.toml belongs to another program: no host has used it, and it has none of our tables.

    The text is searched and not parsed, so that a syntax error in our own file is still reported.
    """
    with contextlib.suppress(ConfigError):
        if data_folder_lookup.folders_of(path, os.environ):  # a host has run with it
            return False
    try:
        # It matches a table's name at the start of a line, as in `[facade]`, `facade.address = …` or `facade = {…}`.
        return not re.search(
            r"""(?m)^[\s\["']*(service_ips|hazelcast|facade)[\s"']*[\].=]""", file_helpers.read_text(path)
        )
    except (OSError, ValueError):
        return True
