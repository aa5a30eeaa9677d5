"""The data folder of `threefold serve`: where it is, its lock, and the configuration that other commands find there."""

import contextlib
import fcntl
import json
import stat
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec

from common import config
from common.errors import ConfigError, FatalError
from common.files import read_text, write_private

CONFIG = "serve.toml"  # the effective configuration of the host, rewritten at each start
LOCK = "serve.lock"
LOCK_S = 1.0  # wait for the lock, which other commands take for a moment to test it
LOCK_PAUSE_S = 0.05


def default_folder(path: Path, environ: Mapping[str, str]) -> Path:
    """The data folder without `--data`: `[storage] directory` if it is set, else one that `cluster up` does not use."""
    folder = path.parent / config.load(path, environ).storage.directory
    return folder if config.is_set(path, environ, "storage", "directory") else folder / "serve"


def running_config(path: Path, environ: Mapping[str, str]) -> Path:
    """The effective configuration of a `threefold serve` that runs with this file and no `--data`; else the file."""
    with contextlib.suppress(ConfigError, OSError):  # the command itself reports an invalid configuration
        folder = default_folder(path, environ)
        with (folder / LOCK).open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return folder / CONFIG
    return path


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
        raise FatalError(f"cannot write to {folder}: {error.strerror}; choose another folder with --data") from error
    with file:
        ends_s = time.monotonic() + LOCK_S
        while True:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > ends_s:
                    raise FatalError(f"another `threefold serve` uses {folder}: stop it, or use --data") from None
                time.sleep(LOCK_PAUSE_S)
        yield


def write_config(folder: Path, settings: config.Config) -> Path:
    """Write the effective configuration into the data folder, and return its path.

    Empty settings are left out, so that after a rollback an earlier release finds no unused key that it does not know.
    """
    lines = ["# Written by `threefold serve` at each start. Put your settings into the file of --config instead."]
    for table, keys in msgspec.to_builtins(settings).items():
        lines += [
            "",
            f"[{table}]",
            *(f"{key} = {json.dumps(value, ensure_ascii=False)}" for key, value in keys.items() if value != ""),
        ]
    update(folder / CONFIG, "\n".join(lines))
    return folder / CONFIG


def update(path: Path, text: str) -> None:
    """Make a file private and give it a text. It is written only if it differs, so a restart works on a full disk.

    Raises:
        FatalError: it cannot be written.
    """
    with contextlib.suppress(OSError, ValueError):
        if not path.stat().st_mode & (stat.S_IRWXG | stat.S_IRWXO) and read_text(path).strip() == text:
            return
    write_private(path, text + "\n")
