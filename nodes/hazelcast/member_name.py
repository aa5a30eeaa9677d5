"""The cluster name that the Hazelcast members of `threefold serve` ask of their clients.

Hazelcast's community edition has no passwords, but it admits only a client that knows the cluster's name. So `serve`
derives a name from its secret, and keeps it in a file of its private data folder.
"""

import hmac
from pathlib import Path

from common.errors import FatalError
from common.file_helpers import read_text
from common.settings import CoreConfig

FILE = "map-name"
DIGITS = 32  # hexadecimal, for 128 bits


def derived(settings: CoreConfig, secret: bytes) -> str:
    """Return the name for the hosts that have this secret. It does not reveal the secret."""
    return hmac.digest(secret, f"map of {settings.hazelcast.cluster_name}".encode(), "sha256").hex()[:DIGITS]


def in_use(settings: CoreConfig) -> str:
    """Return the name with which a client reaches the map. Raises FatalError if a host's file cannot be read."""
    if not settings.serve.host or not settings.hazelcast.launch:
        return settings.hazelcast.cluster_name
    file = Path(settings.storage.directory, FILE)
    try:
        return read_text(file).strip()
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", str(error))
        raise FatalError(f"cannot read {file}: {reason}; `threefold serve` writes it at each start") from error
