"""The shared secret of a cluster, from which `threefold serve` derives the CURVE key of each process.

Every host can compute the public key of any address, so a new host needs no change on the others.
"""

import hmac
import re
import secrets
import stat
from collections.abc import Iterable
from pathlib import Path

from common.cluster.host_roster import ports_of
from common.config import data_folder_lookup
from common.errors import FatalError
from common.file_helpers import read_text, write_private
from common.rpc.sockets import public_half
from common.security.curve_keyring import OPERATOR, PUBLIC, SECRET, z85
from scripts.launcher import lock_and_config_files

FILE, TOKENS = "cluster.secret", "tokens.toml"  # in the folder of `--secrets`
KEYS = data_folder_lookup.KEYS
SECRET_BYTES = 32


def write_secret(folder: Path, name: str = FILE, secret: bytes | None = None) -> None:
    """Write a secret, by default a new one; raises FatalError if that fails."""
    write_private(folder / name, (secret or secrets.token_bytes(SECRET_BYTES)).hex() + "\n")


def read_secret(folder: Path, name: str = FILE) -> bytes:
    """The secret in a folder; raises FatalError if it is missing or invalid, or every account may read it."""
    path = folder / name
    try:
        mode, text = path.stat().st_mode, read_text(path).strip()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", str(error))
        raise FatalError(f"cannot read {path}: {reason}; `threefold keys init {folder}` creates it") from error
    if mode & stat.S_IRWXO:
        raise FatalError(f"every account may read {path}: run `chmod 600 {path}`")
    if not re.fullmatch(f"[0-9a-f]{{{2 * SECRET_BYTES}}}", text):
        raise FatalError(
            f"{path} is damaged: expected {2 * SECRET_BYTES} hexadecimal digits; copy it from another host"
        )
    return bytes.fromhex(text)


def write_keys(folder: Path, secret: bytes, this_host: str, hosts: Iterable[str]) -> None:
    """Derive the keys of all processes from the secret, write them to `folder`, and delete all other files there.

    It writes the public keys for `this_host` and `hosts`, but the secret keys only for `this_host`.

    Raises:
        FatalError: a file cannot be written.
    """
    # `wanted` has the content of each key file, by its name. A secret key is the HMAC of its owner's name, in ZeroMQ's
    # Z85 encoding.
    wanted = {}
    for host in (this_host, *hosts):
        ports = ports_of(host)
        for name in (OPERATOR, ports.facade, ports.messages, ports.node, ports.registry):
            key = z85(hmac.digest(secret, name.encode(), "sha256"))
            wanted[name + PUBLIC] = public_half(key)
            if host == this_host:
                wanted[name + SECRET] = key

    for name, key in wanted.items():
        lock_and_config_files.update(folder / name, key)
    try:
        for file in folder.iterdir():
            if file.name not in wanted:
                file.unlink()
    except OSError as error:
        raise FatalError(f"cannot remove the old key {error.filename}: {error.strerror}") from error
