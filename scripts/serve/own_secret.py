"""The secret from which a host without `--secrets` derives its keys, so that other accounts cannot use its nodes.

It is a file in the data folder. Hosts on loopback copy theirs from one in the user's state folder, so those that one
account starts on a machine can form a cluster without any preparation.
"""

import contextlib
import os
import tempfile
from pathlib import Path

from common import config
from common.config.data_folder_lookup import OWN_SECRET
from common.errors import FatalError
from scripts.launcher import cluster_secret


def provide(folder: Path, *, is_on_loopback: bool) -> bytes:
    """Return the secret in a data folder, after writing one if it has no valid one. Raises FatalError if that fails."""
    with contextlib.suppress(FatalError):
        return cluster_secret.read_secret(folder, OWN_SECRET)
    shared = _secret_of_account(folder.stat().st_uid) if is_on_loopback else None
    cluster_secret.write_secret(folder, OWN_SECRET, shared)
    return cluster_secret.read_secret(folder, OWN_SECRET)


def remove(folder: Path) -> None:
    """Delete the secret of a host that no longer uses it. Other commands tell by that file how it was started."""
    (folder / OWN_SECRET).unlink(missing_ok=True)


def _secret_of_account(owner: int) -> bytes | None:
    """Return the secret in the state folder, which is made if necessary. `owner` is the user id of the data folder.

    It returns None if that folder is read-only, as in a container, or if the secret belongs to another account.
    """
    state = config.state_folder(os.environ)
    with contextlib.suppress(OSError, FatalError):
        if not (state / OWN_SECRET).exists():
            state.mkdir(mode=0o700, parents=True, exist_ok=True)
            # Unlike a rename, a link never replaces the secret of a host that starts at the same moment.
            with tempfile.TemporaryDirectory(dir=state) as draft, contextlib.suppress(FileExistsError):
                cluster_secret.write_secret(Path(draft), OWN_SECRET)
                (state / OWN_SECRET).hardlink_to(Path(draft, OWN_SECRET))
        if (state / OWN_SECRET).stat().st_uid == owner:
            return cluster_secret.read_secret(state, OWN_SECRET)
    return None
