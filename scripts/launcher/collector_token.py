"""`threefold serve --collector-token FILE`: saves a write-only token in a file, for a collector to read."""

import contextlib
from pathlib import Path

from common.errors import FatalError
from common.file_helpers import read_text, write_private
from common.security.tokens import Scope, Token, digest_of, load, new_secret, write

NAME = "serve-collector"  # not `collector`, which users may have given to a token of their own


def provide_collector_token(file: Path, token_file: Path | None) -> None:
    """Make `file` hold a token of the host's `token_file`. A valid one is kept, because a collector may be using it.

    Raises:
        FatalError: the host checks no tokens, or a file cannot be written.
    """
    if token_file is None:
        raise FatalError("--collector-token needs a host that checks tokens: add --require-token")
    stored = load(token_file)
    with contextlib.suppress(OSError, ValueError):
        saved_digest = digest_of(read_text(file).strip())
        if any(token.sha256 == saved_digest for token in stored.token):
            return
    secret = new_secret()
    write_private(file, secret + "\n")  # first, so that a wrong path changes no token
    others = [token for token in stored.token if token.name != NAME]
    write(token_file, [*others, Token(NAME, (Scope.WRITE,), digest_of(secret))], stored.position_key)
