"""Writes the files of `threefold serve` in its data folder: the lock, and the effective configuration.

That configuration, serve.toml, is rewritten at each start. The host's processes and other commands read it.
"""

import contextlib
import errno
import fcntl
import os
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from common import config
from common.config.data_folder_lookup import CONFIG, LOCK, started_with_line
from common.config.notify_reloading import IGNORED_EDIT
from common.errors import FatalError
from common.file_helpers import read_text, write_private
from scripts.launcher.background_processes import wait_until
from scripts.launcher.last_good_copies import GOOD_SERVED
from scripts.shared.toml_values import toml_value

LOCK_S = 1.0  # wait for the lock, which other commands take for a moment to test it


@contextlib.contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Create the data folder, and keep other `threefold serve` commands out of it while the block runs.

    Raises:
        FatalError: it cannot be written, or is in use.
    """
    try:
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        file = (folder / LOCK).open("ab")
    except OSError as error:
        advice = "choose another folder with --data"
        if isinstance(error, PermissionError):
            advice = f"make user {os.geteuid()} its owner, or {advice}"
        raise FatalError(f"cannot write to {folder}: {error.strerror}; {advice}") from error

    def try_lock() -> bool:
        with contextlib.suppress(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return True
        return False

    with file:
        if not wait_until(try_lock, LOCK_S):
            raise FatalError(f"another `threefold serve` uses {folder}: stop it, or use --data")
        yield


def write_config(
    folder: Path, settings: config.Config, source: Path | None = None, *, has_invalid_edit: bool = False
) -> Path:
    """Write the effective configuration into the data folder, and return its path. `source` is `--config`.

    Defaults are left out, so that after a rollback the previous release finds no unused key that it does not know.
    """
    lines = ["# Written by `threefold serve` at each start. Put your settings into the file of --config instead."]
    lines.append(f"# Once the host is ready, it copies this file to {GOOD_SERVED}.")
    if source:
        lines.append(started_with_line(source))

    # The user's file was edited and is now invalid, so this copy keeps the last valid settings, and says so.
    if has_invalid_edit:
        lines.append(IGNORED_EDIT)

    # The defaults by table. Those of a [notify.NAME] table depend on the type of its destination.
    defaults = msgspec.to_builtins(config.Config())
    for name, destination in settings.notify.items():
        defaults[f"notify.{name}"] = msgspec.to_builtins(type(destination)(kind=""))  # a kind is required

    # Write each table that has a value other than its default.
    for heading, keys in config.by_heading(msgspec.to_builtins(settings)).items():
        # A table such as [topics.web] has no default. Its empty lists count as unset.
        unset = defaults.get(heading) or {key: () if value == () else "" for key, value in keys.items()}
        if changed := {key: value for key, value in keys.items() if value != unset[key]}:
            lines += ["", f"[{heading}]"]
            lines += (f"{key} = {toml_value(value).as_string()}" for key, value in changed.items())

    update(folder / CONFIG, "\n".join(lines))
    with contextlib.suppress(OSError):
        (folder / CONFIG).touch()  # `threefold config` compares its time with that of the source
    return folder / CONFIG


def absolute_files(table: Mapping[str, object], source: Path) -> dict[str, str]:
    """The keys that name files in a table of the configuration at `source`, with absolute paths."""
    return {
        key: str(source.parent.resolve() / str(file)) for key, file in table.items() if key.endswith("_file") and file
    }


def update(path: Path, text: str) -> None:
    """Write a text to a file that only its owner can read, unless the file is already private and has that text.

    If the disk has no room for a temporary file, the text is written in place. Each start repeats this, so a torn write
    is repaired.

    Raises:
        FatalError: it cannot be written.
    """
    with contextlib.suppress(OSError, ValueError):
        is_private = not path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO)
        if is_private and read_text(path).strip() == text:
            return
    try:
        write_private(path, text + "\n")
    except FatalError as error:
        is_disk_full = getattr(error.__cause__, "errno", 0) in (errno.ENOSPC, errno.EDQUOT)
        if not is_disk_full:
            raise
        try:
            path.with_name(f"{path.name}.new").unlink(missing_ok=True)  # the draft of `write_private`
            with path.open("r+", encoding="utf-8") as file:
                path.chmod(0o600)
                file.write(text + "\n")
                file.truncate()
        except OSError:
            raise FatalError(f"cannot write {path}: disk full; free some space") from error
