"""Reads the CURVE keys with which processes authenticate each other, from the files in one folder.

`ADDRESS.pub` (host:port, or `operator` for commands) holds a public key, as 40 characters of ZeroMQ's Z85 encoding. The
process with the matching secret key is authenticated as that address. `ADDRESS.key` holds the secret key, and exists
only on the host of that process. Adding or removing a `.pub` file grants or revokes access without a restart.
"""

import functools
import stat
import string
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import structlog

from common.errors import ConfigError
from common.file_helpers import ChangeDetector, read_text, version_of

log = structlog.get_logger()

OPERATOR = "operator"  # the key name of commands, which are clients only and have no address
PUBLIC, SECRET = ".pub", ".key"
MAX_KEYS = 10_000  # public keys that are read, to bound the memory if the folder is the wrong one

KEY_CHARACTERS = 40  # length of a key in Z85, for 32 bytes

_Z85 = f"{string.digits}{string.ascii_lowercase}{string.ascii_uppercase}.-:+=^!/*?&<>()[]{{}}@%$#"  # its 85 digits


class Keyring:
    """The keys of this process, and the public keys of all processes.

    Args:
        folder: the folder with the key files.
        own: host:port at which this process serves, or OPERATOR.
        clock: the current time in seconds, from any start.

    Raises:
        ConfigError: a key of this process is missing or invalid, or other users may read its secret key.
    """

    def __init__(self, folder: Path, own: str, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._folder = folder
        self.own = own
        self.secret = _read_secret_key(folder / f"{own}{SECRET}")
        self._changes = ChangeDetector(partial(_versions, folder), clock)
        self._keys = _public_keys(folder)
        self._names = {key: name for name, key in self._keys.items()}
        if own not in self._keys:
            raise ConfigError(f"there is no valid {folder / (own + PUBLIC)}: create it with `threefold keys make`")
        self.public = self._keys[own]  # fixed, because the secret key is also read only once

    def key_of(self, name: str) -> str | None:
        """The public key of an address; None if there is none."""
        self._reload_if_changed()
        return self._keys.get(name)

    def name_of(self, key: str | None) -> str | None:
        """The address or command to which a public key belongs; None for an unknown key."""
        self._reload_if_changed()
        return self._names.get(key or "")

    def has_key_of(self, name: str) -> bool:
        return self.key_of(name) is not None

    def _reload_if_changed(self) -> None:
        """Reload the public keys if their files have changed. If the folder cannot be read, keep the old keys."""
        if not self._changes.noticed():
            return
        try:
            keys = _public_keys(self._folder)
        except OSError as error:
            log.warning(
                "cannot read the keys; keeping the previous ones", folder=str(self._folder), reason=error.strerror
            )
            return
        added, removed = keys.keys() - self._keys.keys(), self._keys.keys() - keys.keys()
        log.info("keys changed", added=sorted(added), removed=sorted(removed))
        self._keys, self._names = keys, {key: name for name, key in keys.items()}


def z85(data: bytes) -> str:
    """The Z85 text of some bytes, whose number is a multiple of four."""
    words = (int.from_bytes(data[at : at + 4]) for at in range(0, len(data), 4))
    return "".join(_Z85[word // 85**power % 85] for word in words for power in (4, 3, 2, 1, 0))


def _files(folder: Path) -> list[Path]:
    return sorted(file for file in folder.iterdir() if file.suffix == PUBLIC)[:MAX_KEYS]


def _versions(folder: Path) -> object:
    """Return a value that changes whenever a public key file does, or None if the folder cannot be read."""
    try:
        return [(file.name, version_of(file)) for file in _files(folder)]
    except OSError:
        return None


def _public_keys(folder: Path) -> dict[str, str]:
    """Read the public keys in a folder by name, logging invalid ones. Raises OSError if it cannot be listed."""
    keys = {}
    for file in _files(folder):
        try:
            key, reason = read_text(file).strip(), "it must be 40 characters of Z85"
        except (OSError, ValueError) as error:
            key, reason = "", getattr(error, "strerror", str(error))
        if _is_key(key):
            keys[file.name.removesuffix(PUBLIC)] = key
        else:
            log.warning("no valid public key in a file", file=file.name, reason=reason)
    return keys


def _read_secret_key(file: Path) -> str:
    """Read a secret key. Raises ConfigError if it is missing or invalid, or if other users may access its file."""
    try:
        mode, key = file.stat().st_mode, read_text(file).strip()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", str(error))
        raise ConfigError(
            f"cannot read the secret key {file}: {reason}; create it with `threefold keys make`"
        ) from error
    if mode & (stat.S_IRWXG | stat.S_IRWXO):
        raise ConfigError(f"others may read the secret key {file}: run `chmod 600` on it")
    if not _is_key(key):
        raise ConfigError(f"{file} has no secret key: it must be 40 characters of Z85")
    return key


def _is_key(text: str) -> bool:
    """True if a text is 40 characters of Z85, and each group of five encodes a number of at most 32 bits."""
    if len(text) != KEY_CHARACTERS or not set(text) <= set(_Z85):
        return False
    groups = (text[at : at + 5] for at in range(0, KEY_CHARACTERS, 5))
    return all(
        functools.reduce(lambda value, digit: 85 * value + _Z85.index(digit), group, 0) < 2**32 for group in groups
    )
