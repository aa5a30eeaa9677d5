"""Lets commands find the data folders of `threefold serve` on this machine, and tell whether a host is running.

A configuration is the user's own, and has its log beside it, or it is a *stock* one: that of a checkout, or the
packaged defaults. All stock configurations share one log, in the user's *state folder*, such as
`~/.local/state/threefold`.

A host that uses any other folder leaves a symbolic link to it in the state folder. The link's name begins with a digest
of the path of the host's configuration file.
"""

import contextlib
import fcntl
import hashlib
import os
import socket
from collections.abc import Mapping
from pathlib import Path

from common import config, hostport
from common.config.loading import NAME, SERVED, is_of_checkout
from common.errors import ConfigError
from common.runtime import file_ownership

CONFIG = SERVED
DATA = "data"  # beside a configuration: the folder of `cluster up`, unless `[storage] directory` names another
SUBFOLDER = "serve"  # of the folder of `cluster up`: the default data folder
# This file in the folder of `cluster up` says that `serve` has taken over the log that was restored there.
SERVED_HERE = "served-here"
KEYS = "serve-keys"  # the folder with the keys that a host derives from its secret
OWN_SECRET = "serve.secret"  # noqa: S105 (a file name) That secret, if the host runs without `--secrets`.
LOCK = "serve.lock"
EARLIER_LIMITS = "earlier-limits.json"  # for the logging node; see `scripts.serve.migrations.earlier_limits`
LINKS = "data-folders"  # in the state folder: a symbolic link to each data folder, named after its configuration file
STARTED_WITH = "# Digest of the path of that file: "  # a comment in CONFIG
STOCK = "stock-config"  # takes the place of a digest, for all stock configurations
CONNECT_S = 1.0  # timeout of the test whether a registry listens


def default_folder(path: Path, environ: Mapping[str, str]) -> Path:
    """Return the data folder that `threefold serve` uses without `--data`, for the configuration at `path`.

    That is `[storage] directory` if it is set, or else a folder beside the user's own configuration. A stock
    configuration uses a log that exists already, and otherwise begins one in the state folder.
    """
    directory = config.load(path, environ).storage.directory
    if config.is_set(path, environ, "storage", "directory"):
        return path.parent / directory
    if not _is_stock(path):
        return _log_below(path.parent)
    return next(iter(stock_logs(path, environ)), _log_below(config.state_folder(environ)))


def stock_logs(path: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return the existing data folders that the configuration at `path` may use, best first, if it is a stock one.

    They are below its own folder, the state folder, the working directory, or a folder where a host has run before.
    """
    if not _is_stock(path):
        return []
    state = config.state_folder(environ)
    others = [Path()]
    with contextlib.suppress(OSError):
        links = sorted((state / LINKS).iterdir(), key=lambda link: link.lstat().st_mtime, reverse=True)
        for folder in map(Path.readlink, links):
            others += [root for root in folder.parents[:2] if _log_below(root) == folder]

    # The log of a user's own configuration must not be served with other settings, such as without its tokens.
    roots = [path.parent, state, *(root for root in others if _is_stock(root / NAME))]
    existing = filter(os.path.lexists, map(_log_below, roots))
    return [*dict.fromkeys(Path(os.path.realpath(folder)) for folder in existing)]


def running_config(path: Path, environ: Mapping[str, str]) -> Path:
    """Return the serve.toml of the host that runs in the default data folder of `path`, or `path` if none runs."""
    with contextlib.suppress(ConfigError):  # the command itself reports an invalid configuration
        if is_running(folder := default_folder(path, environ)):
            return folder / CONFIG
    return path


def is_running(folder: Path) -> bool:
    """Check whether a `threefold serve` holds the lock of a data folder. It is False if the lock cannot be read."""
    try:
        with (folder / LOCK).open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


def remember(path: Path, folder: Path, environ: Mapping[str, str]) -> None:
    """Link to a data folder from the state folder, so that commands with the configuration at `path` can find it.

    A folder that every command finds anyway needs no link. Dead links are removed on the way, and errors of the file
    system are ignored.
    """
    links = config.state_folder(environ) / LINKS
    with contextlib.suppress(OSError), file_ownership.as_owner_of(links):
        obvious = _log_below(links.parent) if _is_stock(path) else default_folder(path, environ)
        if folder.resolve() != obvious.resolve():
            links.mkdir(mode=0o700, parents=True, exist_ok=True)
            for link in (link for link in links.iterdir() if not os.path.exists(link)):  # noqa: PTH110 (never raises)
                link.unlink(missing_ok=True)
            # The link is named CONFIG_DIGEST-FOLDER_DIGEST. If the configuration is reached through a symbolic link,
            # each of its paths has a digest.
            for digest in _config_digests(path):
                with contextlib.suppress(FileExistsError):
                    (links / f"{digest}-{_digest(folder.resolve())}").symlink_to(folder.resolve())


def remembered(path: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return the data folders to which `remember` has made links for the configuration at `path`."""
    links = []
    with contextlib.suppress(OSError):
        for digest in _config_digests(path):
            links += sorted((config.state_folder(environ) / LINKS).glob(f"{digest}-*"))
    return [link.resolve() for link in links]


def all_known(path: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return the folders that `remember` has linked to for any configuration, and the default folder of this one."""
    folders = []
    with contextlib.suppress(OSError, ConfigError):
        folders += sorted((config.state_folder(environ) / LINKS).glob("*"))
        folders.append(default_folder(path, environ))
    return [*dict.fromkeys(Path(os.path.realpath(folder)) for folder in folders)]


def folders_of(path: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return the readable data folders of the hosts that were started with a configuration, the default one first.

    Raises:
        ConfigError: the configuration is not valid.
    """
    folders = [default_folder(path, environ), *remembered(path, environ)]
    return [*dict.fromkeys(folder.resolve() for folder in folders if os.access(folder / CONFIG, os.R_OK))]


def table_of_last_start(folder: Path, name: str) -> Mapping[str, object]:
    """Return a table of the serve.toml that a host wrote at its last start, or {} if there is none.

    It is not validated, because another release may have written it.
    """
    try:
        table = config.tables_in(folder / CONFIG).get(name)
    except ConfigError:
        return {}
    return table if isinstance(table, dict) else {}


def started_with_line(path: Path) -> str:
    """The line of CONFIG that says that a host was started with the configuration at `path`."""
    return STARTED_WITH + " ".join(_config_digests(path))


def was_started_with(folder: Path, path: Path) -> bool:
    """Check whether the host of a data folder was last started with the configuration at `path`.

    This matters because all configurations in one directory share a default folder. A serve.toml that does not name its
    configuration matches any, and one that cannot be read matches none.
    """
    with contextlib.suppress(OSError):
        text = (folder / CONFIG).read_text("utf-8", "replace")
        return STARTED_WITH not in text or any(digest in text for digest in _config_digests(path))
    return False


def has_registry(settings: config.Config) -> bool:
    """Check whether anything listens at a configured registry address, which suggests that the cluster is running."""
    for address in settings.registry.addresses:
        with contextlib.suppress(OSError), socket.create_connection(hostport.split(address), CONNECT_S):
            return True
    return False


def _is_stock(path: Path) -> bool:
    """True for the configuration of a checkout, and for a missing one, for which the packaged defaults stand in."""
    return not os.path.lexists(path) or is_of_checkout(path)


def _log_below(root: Path) -> Path:
    """Return the data folder of `serve` below `root`. It is the folder of `cluster up` only after a take-over."""
    return root / DATA if os.path.lexists(root / DATA / SERVED_HERE) else root / DATA / SUBFOLDER


def _config_digests(path: Path) -> list[str]:
    """The digests of a configuration's path. A symbolic link also has its own, because a deployment may repoint it."""
    digests = sorted({_digest(path.resolve()), _digest(path.parent.resolve() / path.name), _digest(path.absolute())})
    return [*digests, STOCK] if _is_stock(path) else digests


def _digest(path: Path) -> str:
    return hashlib.sha256(os.fsencode(path)).hexdigest()[:16]
