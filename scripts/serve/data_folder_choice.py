"""Chooses the data folder of `threefold serve`, taking restored backups into account.

`restore` and `serve` have different default folders. Without this check, a host could start empty next to a restored
log.
"""

import os
import shlex
from pathlib import Path

import structlog

from common import config
from common.alerts.notifications import RESTORE_MARKER
from common.config import data_folder_lookup
from common.config.loading import NAME
from common.errors import FatalError
from nodes.storage import recovery
from scripts.serve.address_validation import remembered_peers

log = structlog.get_logger()


def choose_folder(path: Path, given: Path | None, journal: str) -> Path:
    """Return the data folder: `given` (`--data`), or else the default for the configuration at `path`.

    If the default folder does not exist yet, and the default folder of `restore` has a restored log with the file name
    `journal`, that one is chosen. A warning names any other log that the user may have meant.

    Raises:
        FatalError: a restore into the folder has not finished.
    """
    default = data_folder_lookup.default_folder(path, os.environ).resolve()
    folder = given.resolve() if given else default

    # A restore writes to a staging file first. If only that exists, the restore was interrupted.
    if os.path.lexists(folder / f"{journal}{recovery.STAGING}") and not os.path.lexists(folder / journal):
        raise FatalError(
            f"a restore into {folder} has not finished: run it again with --replace. "
            f"To start with an empty log instead, delete {folder / journal}{recovery.STAGING}"
        )

    # Look for a restored log in the other folders that the user may have meant.
    restore_defaults = [default.parent] if default.name == data_folder_lookup.SUBFOLDER else []
    restore_defaults.append((path.parent / config.load(path, os.environ).storage.directory).resolve())
    for other in dict.fromkeys([*restore_defaults, default, *data_folder_lookup.remembered(path, os.environ)]):
        if other == folder or not os.path.lexists(other / RESTORE_MARKER):
            continue
        journals = [file.name for file in other.glob("journal-*.sqlite")]
        # On a new machine, `restore` and `serve` without --data can only mean the same log.
        if not given and other in restore_defaults and journals == [journal] and not default.exists():
            # This file makes later starts and commands choose the same folder.
            (other / data_folder_lookup.SERVED_HERE).touch()
            log.info("serving the restored log", data=str(other))
            return other
        if journals:
            log.warning(
                f"this host uses {folder}, and does not serve the restored log in {other}",
                advice=f"to serve that log, stop this host, and run `threefold serve --data {shlex.quote(str(other))}`",
            )

    for other in data_folder_lookup.stock_logs(path, os.environ):
        if not given and other != folder:
            _warn_of_other_log(folder, other)
    return folder


def check_no_log_is_left_behind(path: Path, folder: Path, address: str) -> None:
    """Look for a log that began without the user's configuration at `path`, if the default `folder` is new.

    A user's first config.toml moves the default folder. The earlier log is not adopted, because the file may be meant
    for another one, and its retention would delete messages. A warning names that log instead.

    Raises:
        FatalError: the host at `address` has peers in that log. If all hosts of a cluster got such a file, they would
            found an empty cluster at the same addresses, and report it as safe.
    """
    if os.path.lexists(folder) or config.is_set(path, os.environ, "storage", "directory"):
        return
    for other in data_folder_lookup.stock_logs(config.state_folder(os.environ) / NAME, os.environ):
        if remembered_peers(address, other, moved_from=""):
            raise FatalError(
                f"the log of {address} is in {other}, but with {path} the host would begin an empty one, "
                f"so it does not start. To keep the log, add --data {shlex.quote(str(other))}. "
                f"To begin an empty one, add --data {shlex.quote(str(folder))}"
            )
        _warn_of_other_log(folder, other)


def _warn_of_other_log(folder: Path, other: Path) -> None:
    log.warning(
        f"this host uses {folder}, and there is another log in {other}",
        advice=f"to serve that log, stop this host, and run `threefold serve --data {shlex.quote(str(other))}`",
    )
