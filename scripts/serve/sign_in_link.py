"""Makes and prints the link with which a browser signs in to a host that has no tokens.

Such a host recognises its owner by the account of a connection (`facade.auth.local_accounts`). That fails behind a
proxy, or in a browser that runs as another account. The link has an admin token for those cases. It lasts until the
host stops, and is stored nowhere.
"""

import contextlib
import os
import stat
import sys
from pathlib import Path

import click

from common import config
from common.security.tokens import LINK_DIGEST, PRINTED_PREFIX, digest_of, new_secret


def is_for_owner_only(settings: config.Config, *, is_insecure: bool) -> bool:
    """True if a host lets other accounts only send. Unless it is insecure, a host without tokens is on loopback."""
    return sys.platform == "linux" and not is_insecure and not settings.authenticates_clients


def announce(url: str) -> dict[str, str]:
    """Print the link for the host at `url`. Return the environment that tells the facade of its token."""
    secret = new_secret()
    # A browser sends the fragment neither to a server nor in Referer. PRINTED_PREFIX keeps the token out of the log if
    # this line is collected.
    advice = f"open {url.rstrip('/')}/#{PRINTED_PREFIX}{secret}"
    with contextlib.suppress(OSError):  # The owner needs no link, so a closed output must not stop the host.
        if _others_can_read_output():
            advice = "run `threefold tokens add NAME --scope admin`. The link is not printed where others can read it."
        click.echo(f"# Other accounts may only send. To sign in as one of them, or through a proxy, {advice}")
    return {LINK_DIGEST: digest_of(secret)}


def _others_can_read_output() -> bool:
    """True if stdout is systemd's journal, or a file that every account can open."""
    output = os.fstat(1)
    if os.environ.get("JOURNAL_STREAM") == f"{output.st_dev}:{output.st_ino}":
        return True
    if not stat.S_ISREG(output.st_mode) or not output.st_mode & stat.S_IROTH:
        return False
    return all(folder.stat().st_mode & stat.S_IXOTH for folder in Path("/proc/self/fd/1").resolve().parents)
